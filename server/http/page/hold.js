// #/hold : the work and the notification targets that a restore or recovery put on hold.

import { ask, get } from "./api.js";
import { readable } from "./command.js";
import { confirmed, count, errorNote, fill, follow, h, place } from "./dom.js";
import { table } from "./table.js";
import { may } from "./who.js";

const POLL_MS = 3000; // a release sends no event for runs and schedules
const ROWS = 500;

/** The text for a note on another view. @param {string} what  such as "This run is" */
export const holdText = (what) => [
  `${what} on hold after a restore, recovery or revert. `,
  may("admin")
    ? h("a", { href: place("hold") }, "Review the held work")
    : "Ask an administrator to review the held work.",
];

/** @param {string} what */
export const holdNote = (what) => h("div", { class: "note warn" }, holdText(what));

/** The kinds that have a page. @type {Record<string, string>} */
const PAGES = { run: "runs", task: "tasks", schedule: "schedule" };

/** @param {{kind: string, id: string, cmd: string}} work */
function linkTo({ kind, id, cmd }) {
  const text = (kind !== "schedule" && readable(cmd)?.slice(0, 60)) || id;
  return kind in PAGES ? h("a", { href: place(PAGES[kind], id), title: id }, text) : id;
}

const heldTable = () =>
  table(
    "Work on hold",
    [
      { name: "Type", look: "tight", of: (w) => w.kind },
      { name: "Name", of: linkTo },
      { name: "Hosts", look: "wide", of: (w) => w.agents },
      {
        name: "Command",
        look: "clip",
        of: (w) => h("span", { class: "mono", title: readable(w.cmd) }, readable(w.cmd)),
      },
    ],
    () => "Nothing is on hold.",
    (w) => `${w.kind} ${w.id}`,
  );

/** @param {any} reply */
const remarks = ({ count: total, untracked, node }) => [
  total > ROWS &&
    h("p", { class: "soft" }, `Showing ${ROWS} of ${count(total, "item")}. `, [
      "For more, run ",
      h("code", {}, "nodelink hold list"),
      ".",
    ]),
  untracked.length > 0 &&
    h(
      "div",
      { class: "note warn" },
      `Hosts connected to ${node} are running ${count(untracked.length, "task")} that the `,
      "cluster has no record of. To list them for all nodes, run ",
      h("code", {}, "nodelink hold list"),
      ".",
    ),
];

/** @type {import("./main.js").View} */
export async function hold(page) {
  const [said, rest] = [h("div"), h("div")];
  const actions = h("div", { class: "actions" });
  const rows = heldTable();

  /** @param {number} total */
  async function release(total) {
    const warning = "Held work may already have run after the backup was made. It will start now.";
    const title = `Release ${count(total, "item")} on hold?`;
    if (!(await confirmed(page.signal, title, warning, "Release the hold"))) return;
    try {
      await ask("POST", "/v1/hold/release");
      fill(said);
      await refresh();
    } catch (error) {
      fill(said, errorNote(error));
    }
  }

  async function refresh() {
    const reply = await get("/v1/hold", page.signal);
    const total = reply.count;
    rows.show(reply.held.slice(0, ROWS));
    follow(rest, [total, reply.untracked.length, reply.node], () => remarks(reply));
    follow(
      actions,
      total,
      () =>
        total > 0 &&
        h("button", { class: "main", onclick: () => release(total) }, "Release all\u2026"),
    );
  }

  // Each listing adds an entry to the audit log, so only the counts are polled.
  let listed = "";
  async function refreshIfChanged() {
    const { node, held, tasks_untracked } = await get("/v1/cluster", page.signal);
    const counts = `${node} ${held} ${tasks_untracked}`;
    if (counts !== listed) await refresh();
    listed = counts;
  }
  await refreshIfChanged();
  page.every(POLL_MS, refreshIfChanged);
  return {
    title: "Work on hold",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Work on hold"), actions),
      h(
        "p",
        { class: "soft" },
        "After a restore or revert, the cluster does not know what ran in the meantime. ",
        "Cancel or remove anything that must not run again, then release the rest.",
      ),
      said,
      rows.node,
      rest,
    ],
  };
}
