// Filters: what is in them stands in the address, so that a view can be kept and passed on.

import { count, fill, h, now, place } from "./dom.js";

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

const HOUR_MS = 3600000;
/** @type {Record<string, number>} */
const HOURS = { "1h": 1, "24h": 24, "7d": 7 * 24, "30d": 30 * 24 };
const TIME = "datetime-local";
/** @type {Filter[]} */
export const TIME_RANGE = [
  {
    key: "since",
    name: "Period",
    choices: {
      "": "Any time",
      "1h": "Last hour",
      "24h": "Last 24 hours",
      "7d": "Last 7 days",
      "30d": "Last 30 days",
    },
  },
  { key: "from", name: "From", type: TIME },
  { key: "until", name: "Until", type: TIME },
];

/** The filters of the address as parameters of the API. @param {URLSearchParams} query */
export function parameters(query, limit = 100) {
  const to = new URLSearchParams([...query, ["limit", String(limit)]]);
  for (const { key } of TIME_RANGE) to.delete(key);
  const hours = HOURS[query.get("since") ?? ""];
  const time = (/** @type {string} */ key) => Date.parse(query.get(key) ?? "");
  const recent = hours ? Math.floor((now() - hours * HOUR_MS) / 1000) * 1000 : 0;
  const since = Math.max(time("from") || 0, recent);
  if (since > 0) to.set("since_ms", String(since));
  if (!Number.isNaN(time("until"))) to.set("until_ms", String(Math.max(1, time("until"))));
  return to;
}

// The address has times in UTC, so that a link means the same period in every time zone.
/** @param {Filter} filter @param {string} value  of its field */
function toAddress({ type }, value) {
  return type === TIME && value ? new Date(value).toISOString().replace(":00.000Z", "Z") : value;
}
/** @param {Filter} filter @param {string} value  in the address */
function toField({ type }, value) {
  if (type !== TIME) return value;
  const date = new Date(value);
  const local = date.getTime() - date.getTimezoneOffset() * 60000;
  return Number.isNaN(local) ? "" : new Date(local).toISOString().slice(0, 16);
}

/**
 * @param {import("./main.js").Page} page @param {Filter[]} filters
 */
export function search(page, filters) {
  const said = h("span", { class: "count", role: "status" });
  const inputs = filters.map((f) =>
    h(f.choices ? "select" : "input", {
      name: f.key,
      type: f.choices ? null : f.type || "text",
      autofocus: f.type === "search" && page.query.get(f.key) === "",
      placeholder: f.hint,
      title: f.pattern && f.hint,
      pattern: f.pattern,
      max: f.type === TIME && "9999-12-31T00:00",
      autocomplete: "off",
      spellcheck: f.choices ? null : "false",
    }),
  );

  function apply() {
    if (page.signal.aborted || !node.checkValidity()) return;
    const query = Object.fromEntries(
      filters.map((f, i) => [
        f.key,
        f.choices ? inputs[i].value.split(" ") : toAddress(f, inputs[i].value.trim()),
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
      else if (inputs[i] !== document.activeElement)
        inputs[i].value = toField(f, page.query.get(f.key) || "");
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
  const link = (/** @type {string} */ at, /** @type {string} */ text) =>
    h("a", { class: "button", href: to(at), onclick: () => scrollTo(0, 0) }, text);
  return [page.query.has("page") && link("", first), next && link(next, on)];
}
