// Filters: what is in them stands in the address, so that a view can be kept and passed on.

import { count, fill, h, place } from "./dom.js";

const TYPING_MS = 250;

/**
 * @typedef {object} Filter
 * @property {string} key    in the address
 * @property {string} name   for people
 * @property {string} [type]  of the input
 * @property {string} [hint]
 * @property {string} [pattern]  of the whole value; what is half typed is not asked for
 * @property {Record<string, string>} [choices]  value: name
 */

/** @param {Filter} filter @param {string[]} values */
function options(filter, values) {
  const choices = { ...filter.choices };
  const value = values.join(" ");
  if (!(value in choices)) choices[value] = values.join(" or ").replaceAll("_", " ");
  return Object.entries(choices).map(([v, name]) =>
    h("option", { value: v, selected: v === value }, name),
  );
}

/** @type {Filter} */
export const LABEL = { key: "label", name: "Label", hint: "key=value", pattern: "[^=]+=.*" };

/**
 * @param {import("./main.js").Page} page @param {Filter[]} filters
 */
export function search(page, filters) {
  const said = h("span", { class: "count", role: "status" });
  const inputs = filters.map((f) =>
    h(f.choices ? "select" : "input", {
      name: f.key,
      type: f.choices ? null : f.type || "text",
      placeholder: f.hint,
      title: f.pattern && f.hint,
      pattern: f.pattern,
      autocomplete: "off",
      spellcheck: f.choices ? null : "false",
    }),
  );

  function apply() {
    if (page.signal.aborted || !node.checkValidity()) return;
    const query = Object.fromEntries(
      filters.map((f, i) => [
        f.key,
        f.choices ? inputs[i].value.split(" ") : inputs[i].value.trim(),
      ]),
    );
    location.replace(place(...page.path, query));
  }
  let timer = 0;
  const soon = () => {
    clearTimeout(timer);
    timer = setTimeout(apply, TYPING_MS);
  };
  /** As the address says. */
  function read() {
    filters.forEach((f, i) => {
      if (f.choices) fill(inputs[i], options(f, page.query.getAll(f.key)));
      else if (inputs[i] !== document.activeElement) inputs[i].value = page.query.get(f.key) || "";
    });
  }
  read();
  const node = h(
    "form",
    {
      class: "filters",
      role: "search",
      oninput: soon,
      onsubmit: (/** @type {Event} */ e) => {
        e.preventDefault();
        apply();
      },
    },
    filters.map((f, i) => h("label", {}, f.name, inputs[i])),
    said,
  );

  return {
    node,
    read,
    /** @param {number} n @param {boolean} more  than these @param {string} what */
    counted(n, more, what) {
      const text = (more ? "more than " : "") + count(n, what);
      if (said.textContent !== text) fill(said, text);
    },
  };
}

/**
 * @param {import("./main.js").Page} page @param {string} next  its token, or ""
 * @param {string} first @param {string} on  what the links say
 */
export function pager(page, next, first, on) {
  /** @param {string} at */
  const to = (at) => {
    const query = Object.fromEntries([...page.query.keys()].map((k) => [k, page.query.getAll(k)]));
    return place(...page.path, { ...query, page: at });
  };
  return [
    page.query.has("page") && h("a", { class: "button", href: to("") }, first),
    next && h("a", { class: "button", href: to(next) }, on),
  ];
}
