// #/activity : the audit log. The view does not refresh by itself, because reading the log is
// recorded too.

import { get } from "./api.js";
import { sentence } from "./audit_text.js";
import { badge, count, errorNote, fields, fill, h, hostList, place, when } from "./dom.js";
import { latest } from "./live.js";
import { runName } from "./runs.js";
import { TIME_RANGE, pager, parameters, search } from "./search.js";
import { table } from "./table.js";

const RUNS_READ = 1000;
const NAME_MAX = 100; // characters

/** The name that the node's filter knows, as in `nodelink audit`. @param {any} l  a record */
const userOf = (l) => l.user || `(${l.actor || "admin-token"})`;

/** All fields of a record, when the user asks for them. @param {any} l */
function detailsOf({ args, ...l }) {
  const text = (/** @type {any} */ value) =>
    typeof value === "string" ? value : JSON.stringify(value);
  const pairs = [...Object.entries(l), ...Object.entries(args ?? {})];
  const box = h("div");
  const ontoggle = () => fill(box, fields(pairs.map(([key, value]) => [key, text(value)])));
  return h("details", { class: "folded", ontoggle }, h("summary", {}, "Details"), box);
}

/** @param {any} l  a record */
const reasonOf = (l) => (l.error || l.result)?.replace(/^failed: /, "");

/** @param {any} l  a record */
function outcomeOf(l) {
  const times = l.count > 1 && ` (${l.count} times)`;
  if (l.refused) return [h("b", {}, "refused"), times, ": ", l.refused];
  if (l.failed || l.error) return [h("b", {}, "failed"), ": ", reasonOf(l)];
  if (l.outcome) return [badge(l.outcome), "exit_code" in l && ` exit ${l.exit_code}`];
  if (/^task_(submit|create)$/.test(l.event) && l.result === "ok") return "no result yet";
  return l.result || "allowed";
}

/**
 * One node may lack records, so it merges the copies of all nodes.
 * @param {import("./main.js").Page} page
 */
async function read({ query, signal }) {
  const filters = parameters(query);
  filters.delete("reads");
  filters.set("merge", "true");
  if (!query.get("reads")) filters.set("reads", "false");
  const [reply, { runs }] = await Promise.all([
    get("/v1/audit?" + filters, signal),
    get(`/v1/runs?limit=${RUNS_READ}&stale=true`, signal).catch(() => ({ runs: [] })),
  ]);
  return { ...reply, runs };
}

/** @param {any} reply */
function warnings({ gaps = [], missing_nodes: missing = [] }) {
  const reasons = new Set(gaps.map((/** @type {any} */ gap) => gap.reason));
  return [
    missing.length > 0 &&
      `${count(missing.length, "node")} did not respond (${missing.join(", ")}), ` +
        "so this list may be incomplete.",
    reasons.size > 0 && `Records may be missing: ${[...reasons].join("; ")}.`,
  ].map((text) => text && h("div", { class: "note warn" }, text));
}

/** @type {import("./main.js").View} */
export async function activity(page) {
  const said = h("div");
  /** @type {Map<string, string>} */
  let names = new Map();
  /** @param {string} id */
  const runLink = (id) => {
    const name = names.get(id)?.slice(0, NAME_MAX);
    return h("a", { href: place("runs", id) }, name ? `the run of ${name}` : "a run");
  };
  const rows = table(
    "Audit log",
    [
      { name: "Time", look: "tight", sorted: "descending", of: (l) => when(l.time_ms) },
      { name: "User", of: userOf },
      {
        name: "Action",
        look: "prose sentence",
        of: (l) => [h("p", {}, sentence(l, runLink)), detailsOf(l)],
      },
      {
        name: "Host",
        of: (l) =>
          l.agent
            ? h("a", { href: place("agents", l.agent) }, l.agent)
            : hostList(l.agents || "\u2013"),
      },
      { name: "Outcome", of: outcomeOf },
      { name: "Source", look: "wide", of: (l) => l.from || "\u2013" },
    ],
    () => "No records match. Requests with an admin token have the user (admin-token).",
    (l) => JSON.stringify(l),
  );
  const form = search(page, [
    { key: "user", name: "User" },
    { key: "agent", name: "Host" },
    { key: "run-tasks", name: "Tasks of runs", choices: { "": "Show", false: "Hide" } },
    { key: "reads", name: "Reads and previews", choices: { "": "Hide", true: "Show" } },
    ...TIME_RANGE,
  ]);
  const more = h("div", { class: "more" });

  const refresh = latest(
    () => read(page),
    (reply) => {
      names = new Map(reply.runs.map((/** @type {any} */ r) => [r.id, runName(r)]));
      rows.show([...reply.lines].reverse());
      rows.node.hidden = more.hidden = false;
      form.counted(reply.lines.length, reply.truncated, "record");
      fill(more, pager(page, reply.next_page ?? "", "Newest", "Older"));
      fill(said, warnings(reply));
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
