// #/activity : the audit log. All nodes are asked, because a node may lack records. The view does
// not refresh by itself, because reading the log is recorded too.

import { getFromAll } from "./api.js";
import { badge, count, errorNote, fill, h, place, when } from "./dom.js";
import { latest } from "./live.js";
import { search } from "./search.js";
import { table } from "./table.js";

const LINES = 200;

/** @param {any} l  a record */
const detailsOf = (l) =>
  [l.command || l.task, l.args && JSON.stringify(l.args)].filter(Boolean).join(" ");

/** @param {any} l  a record */
function outcomeOf(l) {
  const times = l.count > 1 && ` (${l.count} times)`;
  if (l.refused) return [h("b", {}, "refused"), times, ": ", l.refused];
  if (l.failed || l.error) return [h("b", {}, "failed"), ": ", l.error || l.result];
  if (l.outcome) return [badge(l.outcome), "exit_code" in l && ` exit ${l.exit_code}`];
  return l.result || "allowed";
}

/** Each record once; a copy with the task's outcome wins. @param {any[]} replies */
function merged(replies) {
  const records = new Map();
  for (const l of replies.flatMap((r) => r.lines)) {
    const key = l.id ?? JSON.stringify(l); // earlier versions write no id
    if (!records.get(key)?.outcome) records.set(key, l);
  }
  return [...records.values()].sort((a, b) => b.time_ms - a.time_ms);
}

/** @param {any[]} replies @param {number} failed */
function warnings(replies, failed) {
  // Records are missing only if every node has a gap at that time.
  const overlap = (/** @type {any} */ a, /** @type {any} */ b) =>
    a.kind === b.kind && a.from_ms <= b.to_ms && b.from_ms <= a.to_ms;
  const gapsOf = (/** @type {any} */ reply) => /** @type {any[]} */ (reply.gaps ?? []);
  const shared = replies
    .flatMap(gapsOf)
    .filter((gap) => replies.every((r) => gapsOf(r).some((other) => overlap(gap, other))));
  const reasons = new Set(shared.map((gap) => gap.reason));
  return [
    failed > 0 && `${count(failed, "node")} did not respond, so this list may be incomplete.`,
    reasons.size > 0 && `Records may be missing: ${[...reasons].join("; ")}.`,
  ].map((text) => text && h("div", { class: "note warn" }, text));
}

/** @type {import("./main.js").View} */
export async function activity(page) {
  const said = h("div");
  const rows = table(
    "Audit log",
    [
      { name: "Time", look: "tight", sorted: "descending", of: (l) => when(l.time_ms) },
      { name: "User", of: (l) => l.user || l.actor || "administrator" },
      { name: "Action", look: "tight", of: (l) => l.verb },
      {
        name: "Details",
        look: "clip",
        of: (l) =>
          l.task && !l.refused && !l.failed // such a request may have created no task
            ? h(
                "a",
                {
                  class: "mono",
                  title: l.command,
                  href: place(l.agents ? "runs" : "tasks", l.task),
                },
                l.command || l.task,
              )
            : h("span", { class: "mono", title: detailsOf(l) }, detailsOf(l) || "\u2013"),
      },
      {
        name: "Agent",
        of: (l) =>
          l.agent ? h("a", { href: place("agents", l.agent) }, l.agent) : l.agents || "\u2013",
      },
      { name: "Outcome", of: outcomeOf },
      { name: "Source", look: "wide", of: (l) => l.from || "\u2013" },
    ],
    () => "No records match.",
    (l) => JSON.stringify(l),
  );
  const form = search(page, [
    { key: "user", name: "User" },
    { key: "agent", name: "Agent" },
  ]);

  const refresh = latest(
    () => {
      const query = new URLSearchParams([...page.query, ["limit", String(LINES)]]);
      return getFromAll("/v1/audit?" + query, page.signal);
    },
    ({ replies, failed }) => {
      const newest = merged(replies).slice(0, LINES);
      rows.show(newest);
      form.counted(newest.length, newest.length === LINES, "record");
      fill(said, warnings(replies, failed));
    },
  );
  const again = () => refresh().catch((error) => fill(said, errorNote(error)));
  await refresh();
  return {
    title: "Audit log",
    body: [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, "Audit log"),
        h("div", { class: "actions" }, h("button", { onclick: again }, "Refresh")),
      ),
      said,
      form.node,
      rows.node,
    ],
    update: async () => {
      form.read();
      await refresh();
    },
  };
}
