// Real tables, whose rows stay where they are while what they say changes.

import { fill, h } from "./dom.js";

const FIRST_ROWS = 25; // a screen of them is drawn before the others are made

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: any) => any} of
 * @property {string} [look]   classes of its cells: tight, number, clip, prose, wide
 * @property {boolean} [labelled]  on a phone, where there is no header, its cells show its name
 * @property {"ascending" | "descending"} [sorted]  by the server
 */

/**
 * @param {string} caption  for those who can't see where it stands
 * @param {Column[]} columns
 * @param {() => any} empty  what stands there instead of no rows
 * @param {(row: any) => string} key
 */
export function table(caption, columns, empty, key = (row) => row.id) {
  const body = h("tbody");
  const head = columns.map((c) =>
    h("th", { scope: "col", class: c.look, "aria-sort": c.sorted }, c.name),
  );
  const whole = h(
    "table",
    // On a phone, each row of a table with commands becomes a card with a full line for them.
    { class: columns.some((c) => /clip|prose/.test(c.look ?? "")) && "cards" },
    h("caption", { class: "hidden-text" }, caption),
    h("thead", {}, h("tr", {}, head)),
    body,
  );
  const node = h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": caption });
  /** @type {Map<string, {text: string, row: any}>} */
  let known = new Map();

  /** @param {any} record */
  const rowOf = (record) =>
    h(
      "tr",
      {},
      columns.map((c) =>
        h("td", { class: c.look, "data-label": c.labelled && c.name }, c.of(record)),
      ),
    );

  /** @param {any[]} records */
  function draw(records) {
    const focused =
      body.contains(document.activeElement) && document.activeElement?.getAttribute("href");
    const next = new Map();
    for (const record of records) {
      const text = JSON.stringify(record);
      const old = known.get(key(record));
      next.set(key(record), old && old.text === text ? old : { text, row: rowOf(record) });
    }
    known = next;
    const rows = [...next.values()].map((entry) => entry.row);
    if (rows.length !== body.children.length || rows.some((row, i) => row !== body.children[i])) {
      body.replaceChildren(...rows);
    }
    if (focused) body.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
    const wanted = records.length > 0 ? whole : null;
    if (!wanted) fill(node, h("div", { class: "empty" }, empty()));
    else if (node.firstChild !== wanted) fill(node, wanted);
  }

  /** @type {any[] | null} */
  let newest = null;
  /** @param {any[]} records */
  function show(records) {
    const inTwo = newest === null && records.length > FIRST_ROWS;
    newest = records;
    draw(inTwo ? records.slice(0, FIRST_ROWS) : records);
    if (inTwo) requestAnimationFrame(() => setTimeout(() => draw(newest ?? [])));
  }
  return { node, show };
}
