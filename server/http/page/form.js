// The parts of forms. A form for a definition writes back only the fields that the user has
// changed, so all others keep their values, also those that it does not show.

import { batchesOf, optional } from "./begin.js";
import { errorNote, fill, h, shown } from "./dom.js";
import { may } from "./who.js";

/**
 * @typedef {object} Type
 * @property {(value: any) => string} show
 * @property {(text: string) => any} read  gets no empty text
 * @property {string} [tag] @property {Record<string, any>} [attributes]
 */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string[]} path  in the definition
 * @property {Type} [type] @property {string} [hint] @property {boolean} [required]
 * @property {Record<string, string>} [choices]  value: name
 * @property {string} [initial]  a suggestion for an empty field
 * @property {[string, string]} [unset]  the confirmation that removing it needs, and a warning
 * @property {string[]} [removes]  the keys of the definition that an empty text removes
 */
/**
 * @typedef {object} Draft
 * @property {any} body  the definition to save
 * @property {string[]} warnings
 * @property {string[]} removed  keys that are deleted after all fields have been written
 */

/** @type {Type} */
export const TEXT = { show: String, read: (text) => text.trim() };
/** @type {Type} */
export const CHECK = { show: (on) => (on ? "on" : ""), read: () => true };
/** @type {Type} */
export const NUMBER = {
  show: (n) => (n ? String(n) : ""),
  read: Number,
  attributes: { type: "number", min: 1 },
};
/** @type {Type} */
export const SECONDS = {
  show: (ms) => (ms ? String(ms / 1000) : ""),
  read: (text) => (Number(text) > 0 ? Math.max(1, Math.round(Number(text) * 1000)) : undefined),
  attributes: { type: "number", min: 0, step: "any" },
};
/** @type {Type} */
export const LIST = { show: (list) => list.join(", "), read: batchesOf };
/** @type {Type} */
const LINES = {
  show: (list) => list.join("\n"),
  read: (text) => text.trimEnd().split("\n"),
  tag: "textarea",
  attributes: { rows: 3 },
};

/** @param {string} text */
function readJsonList(text) {
  try {
    return JSON.parse(text);
  } catch {
    throw new Error(`${text.slice(0, 60)} is not a JSON list`);
  }
}

/**
 * The type and the hint for a list. It becomes JSON if separators would change its words.
 * @param {string[]} words @param {string} what  starts the hint @param {boolean} [commas]
 */
export function listInput(words, what, commas = false) {
  const type = commas ? LIST : LINES;
  if (words.every((word) => (commas ? /^[^,\s]([^,\r\n]*[^,\s])?$/ : /^.*\S$/).test(word)))
    return { type, hint: `${what}, ${commas ? "separated by commas" : "one on each line"}.` };
  const json = { ...type, show: JSON.stringify, read: readJsonList };
  return { type: json, hint: `${what}, as a JSON list.` };
}

let inputs = 0;

/** @param {Type} [type] @param {any} [value] @param {Record<string, any>} [attributes] */
export function inputFor(type = TEXT, value = null, attributes = {}) {
  const common = { name: `field-${++inputs}`, autocomplete: "off", spellcheck: "false" };
  if (type === CHECK) return h("input", { ...common, type: "checkbox", checked: Boolean(value) });
  const input = h(type.tag ?? "input", { ...common, ...type.attributes, ...attributes });
  input.value = value === null ? "" : type.show(value);
  return input;
}

/** @param {Record<string, string>} choices @param {string} value @param {boolean} [required] */
export function selectFor(choices, value, required = false) {
  const options = Object.entries({ ...choices, [value]: choices[value] ?? value }).map(
    ([key, name]) => h("option", { value: key, selected: key === value }, name),
  );
  return h("select", { name: `field-${++inputs}`, required }, options);
}

/** @param {string} name @param {any} input @param {string} [hint] */
export function labelled(name, input, hint) {
  if (input.type === "checkbox") return h("label", { class: "row" }, input, name);
  return hint ? optional(name, input, hint) : h("label", {}, name, input);
}

/** A field in a part of the form that does not apply is empty. @param {any} input */
export function textOf(input) {
  if (input.matches(":disabled") || (input.type === "checkbox" && !input.checked)) return "";
  return input.value.trim() ? input.value : "";
}

/** The value of a field, or undefined if it is empty. @param {any} input @param {Type} [type] */
export const valueOf = (input, type = TEXT) =>
  textOf(input) ? type.read(textOf(input)) : undefined;

/** @param {any} object @param {string[]} path */
export const valueAt = (object, path) => path.reduce((inner, key) => inner?.[key], object);
/** As valueAt, but creates missing objects. @param {any} object @param {string[]} path */
export const objectAt = (object, path) => path.reduce((inner, key) => (inner[key] ??= {}), object);

/** A section that starts open only if it has values. @param {string} title @param {...any} parts */
export function folded(title, ...parts) {
  const node = h("details", {}, h("summary", {}, title), h("div", { class: "stack" }, parts));
  const values = [...node.querySelectorAll("input, textarea, select")].map(textOf);
  node.open = values.some(Boolean);
  node.addEventListener("invalid", () => (node.open = true), true);
  return node;
}

/**
 * A list whose rows the user can add and remove.
 * @template T
 * @param {string} what  "parameter" @param {any[]} items
 * @param {(item: any) => {fields: any, read: () => T}} makeRow  gets null for a new row
 */
export function rowList(what, items, makeRow) {
  const list = h("div", { class: "stack" });
  /** @type {Map<HTMLElement, () => T>} */
  const rows = new Map();
  const changed = () => list.dispatchEvent(new Event("input", { bubbles: true }));
  /** @param {any} item */
  function addRow(item) {
    const { fields, read } = makeRow(item);
    function onclick() {
      rows.delete(row);
      row.remove();
      add.focus();
      changed();
    }
    const remove = h("button", { type: "button", onclick }, `Remove ${what}`);
    const row = list.appendChild(h("div", { class: "entry" }, fields, remove));
    rows.set(row, read);
    return row;
  }
  function onclick() {
    addRow(null).querySelector("input, select").focus();
    changed();
  }
  const add = h("button", { type: "button", onclick }, `Add a ${what}`);
  items.forEach(addRow);
  return {
    node: h("div", { class: "entries" }, list, add),
    read: () => (add.matches(":disabled") ? [] : [...rows.values()].map((read) => read())),
  };
}

/** @param {any} definition */
export function definitionForm(definition) {
  /** @type {{state: () => any, write: (draft: Draft) => void, before?: string}[]} */
  const controls = [];
  /** @type {[HTMLFieldSetElement, () => boolean][]} */
  const conditions = [];
  /** @type {(() => void)[]} */
  const suggestions = [];

  /**
   * `write` is called only if `state` differs from what it was at the start.
   * @param {() => any} state @param {(draft: Draft) => void} write
   */
  const control = (state, write) => controls.push({ state, write });
  /** What `action` fills in counts as the user's input. @param {() => void} action */
  const suggest = (action) => suggestions.push(action);

  /** Connects an input to the definition. @param {Omit<Field, "name">} f @param {any} input */
  function bind({ path, type = TEXT, initial, unset, removes = [] }, input) {
    const [parent, key] = [path.slice(0, -1), path[path.length - 1]];
    /** @param {Draft} draft */
    function write({ body, warnings, removed }) {
      const next = valueOf(input, type);
      if (next !== undefined) return void (objectAt(body, parent)[key] = next);
      delete valueAt(body, parent)?.[key];
      removed.push(...removes);
      if (!unset) return;
      body[unset[0]] = true;
      if (!input.matches(":disabled")) warnings.push(unset[1]);
    }
    control(() => textOf(input), write);
    if (initial) suggest(() => (input.value ||= initial));
  }

  /** @param {Field} f */
  function field(f) {
    const { choices, required } = f;
    const value = valueAt(definition, f.path) ?? null;
    const input = choices ? selectFor(choices, value ?? "") : inputFor(f.type, value, { required });
    bind(f, input);
    return labelled(f.name, input, f.hint);
  }

  /** Parts that apply only sometimes. @param {() => boolean} when @param {...any} parts */
  function only(when, ...parts) {
    const node = h("fieldset", { class: "stack", role: "none" }, parts);
    conditions.push([node, when]);
    return node;
  }

  function refresh() {
    for (const [node, when] of conditions) node.hidden = node.disabled = !when();
  }

  /** Call this once, when the form has all its parts. */
  function start() {
    refresh();
    for (const one of controls) one.before = JSON.stringify(one.state());
    for (const action of suggestions) action();
  }

  /** @returns {Draft} */
  function read() {
    /** @type {Draft} */
    const draft = { body: structuredClone(definition), warnings: [], removed: [] };
    for (const { state, write, before } of controls)
      if (JSON.stringify(state()) !== before) write(draft);
    for (const key of draft.removed) delete draft.body[key];
    return draft;
  }

  return { definition, control, bind, field, only, suggest, refresh, start, read };
}
/** @typedef {ReturnType<typeof definitionForm>} Form */

/**
 * A form that runs one action at a time. Its error stays until the user changes something.
 * @param {() => Promise<any>} action  may return a notice
 * @param {string} verb  on its button @param {string} back @param {...any} parts
 */
export function actionForm(action, verb, back, ...parts) {
  const said = h("div");
  let busy = false;
  async function onsubmit(/** @type {Event} */ e) {
    e.preventDefault();
    if (busy) return;
    busy = true;
    fill(said);
    const notice = await action().catch(errorNote);
    busy = false;
    if (!notice) return;
    fill(said, notice);
    said.scrollIntoView({ block: "nearest" });
  }
  const buttons = [
    h("button", { class: "main" }, verb),
    h("a", { class: "button", href: back }, "Back"),
  ];
  const footer = h("div", {}, h("div", { class: "buttons" }, buttons), said);
  return h("form", { class: "stack", onsubmit, oninput: () => fill(said) }, parts, footer);
}

/** @param {string} title @param {any} content @param {any} [actions] */
export const formView = (title, content, actions) => ({
  title,
  body: [
    h(
      "div",
      { class: "head" },
      h("h1", { tabindex: "-1" }, title),
      h("div", { class: "actions" }, actions),
    ),
    content,
  ],
});

/** @param {string} what  completes "Only administrators can" */
export function requireAdmin(what) {
  if (!may("admin")) throw { status: 403, message: `Only administrators can ${what}.` };
}

/** A text with a button that copies it. @param {string} text @param {string} what */
export function copyBox(text, what) {
  const box = h("pre", { class: "command", tabindex: "0", role: "region", "aria-label": what });
  const said = h("span", { class: "soft", role: "status" });
  box.append(shown(text, true));
  async function onclick() {
    getSelection()?.selectAllChildren(box);
    // A page without TLS has no clipboard API.
    const copied = await (navigator.clipboard?.writeText(text) ?? Promise.reject()).then(
      () => true,
      () => document.execCommand("copy"),
    );
    fill(said, copied ? "Copied." : "The browser did not allow that. Copy the selected text.");
  }
  const button = h("button", { type: "button", onclick }, `Copy the ${what}`);
  return h("div", {}, box, h("div", { class: "buttons" }, button, said));
}
