// #/activity : the audit log. All nodes are asked, because a node may lack records. The view does
// not refresh by itself, because reading the log is recorded too.

import { getFromAll } from "./api.js";
import { badge, count, errorNote, fill, h, hostList, place, when } from "./dom.js";
import { latest } from "./live.js";
import { TIME_RANGE, pager, parameters, search } from "./search.js";
import { table } from "./table.js";

const DETAILS = 500; // characters

/** @param {any} l  a record */
const detailsOf = (l) =>
  [l.command || l.task, l.args && JSON.stringify(l.args)]
    .filter(Boolean)
    .join(" ")
    .slice(0, DETAILS);

/** @param {any} l  a record */
function outcomeOf(l) {
  const times = l.count > 1 && ` (${l.count} times)`;
  if (l.refused) return [h("b", {}, "refused"), times, ": ", l.refused];
  if (l.failed || l.error) return [h("b", {}, "failed"), ": ", l.error || l.result];
  if (l.outcome) return [badge(l.outcome), "exit_code" in l && ` exit ${l.exit_code}`];
  return l.result || "allowed";
}

/** Sorts as the nodes sort records. @param {string} page  TIME_MS.INDEX.ID */
const sortKey = (page) =>
  page
    .split(/[.-]/)
    .map((part) => part.padStart(20))
    .join("");
const keyOf = (/** @type {any} */ l) => sortKey(`${l.time_ms}.${l.index ?? 0}.${l.id ?? ""}`);

/**
 * Each record once, newest first; a copy with the task's outcome wins. The page ends where the
 * first reply was cut, because that node may have older records that the others lack.
 * @param {any[]} replies
 */
function merged(replies) {
  const next = replies.reduce(
    (newest, { next_page: page = "" }) => (sortKey(page) > sortKey(newest) ? page : newest),
    "",
  );
  const records = new Map();
  for (const l of replies.flatMap((r) => r.lines)) {
    const key = l.id ?? JSON.stringify(l); // earlier versions write no id
    if (keyOf(l) >= sortKey(next) && !records.get(key)?.outcome) records.set(key, l);
  }
  return { lines: [...records.values()].sort((a, b) => (keyOf(a) < keyOf(b) ? 1 : -1)), next };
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
          l.agent
            ? h("a", { href: place("agents", l.agent) }, l.agent)
            : hostList(l.agents || "\u2013"),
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
    { key: "run-tasks", name: "Tasks of runs", choices: { "": "Show", false: "Hide" } },
    ...TIME_RANGE,
  ]);
  const more = h("div", { class: "more" });

  const refresh = latest(
    () => getFromAll("/v1/audit?" + parameters(page.query), page.signal),
    ({ replies, failed }) => {
      const { lines, next } = merged(replies);
      rows.show(lines);
      rows.node.hidden = more.hidden = false;
      form.counted(lines.length, replies.some((r) => r.truncated), "record");
      fill(more, pager(page, next, "Newest", "Older"));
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
      more,
    ],
    update: async () => {
      form.read();
      await refresh().catch((error) => {
        if (error.status !== 400) throw error;
        // Keep the form, so that the user can correct the filter.
        rows.node.hidden = more.hidden = true;
        fill(said, errorNote(error));
      });
    },
  };
}
