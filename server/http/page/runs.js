// #/runs : commands on many agents.

import { get } from "./api.js";
import { badge, fill, h, place, when, whole } from "./dom.js";
import { keepFresh, latest } from "./live.js";
import { TIME_RANGE, pager, parameters, search } from "./search.js";
import { table } from "./table.js";
import { may, onlyJobs } from "./who.js";

/** The states of hosts. Those that need attention come first. */
export const ORDER = [
  "failed",
  "timed_out",
  "unknown",
  "not_reached",
  "running",
  "waiting",
  "cancelled",
  "skipped",
  "succeeded",
];

/** @param {string} state  of a host @param {any} r  its run */
export const hostState = (state, r) =>
  r.finished_ms > 0 && state === "waiting" ? "not started" : state.replaceAll("_", " ");

/** "1 failed, 12 succeeded". @param {any} r */
export const summary = (r) =>
  ORDER.filter((s) => r.agents[s] > 0)
    .map((s) => `${whole(r.agents[s])} ${hostState(s, r)}`)
    .join(", ");

export const runBadge = (/** @type {any} */ r) =>
  r.held ? badge("held", "on hold") : badge(r.state);

export const scheduleLink = (/** @type {string} */ name) =>
  h("a", { href: place("schedule", name) }, name);

/** @type {import("./table.js").Column[]} */
export const RUN_COLUMNS = [
  {
    name: "Command",
    look: "clip",
    of: (r) => h("a", { href: place("runs", r.id), class: "mono", title: r.cmd }, r.cmd || r.id),
  },
  { name: "State", look: "tight", of: runBadge },
  { name: "Hosts", of: summary },
  { name: "Started", look: "tight", sorted: "descending", of: (r) => when(r.created_ms) },
  {
    name: "Started by",
    of: (r) => [
      r.schedule ? ["schedule ", scheduleLink(r.schedule)] : r.submitted_by || "administrator",
      r.retry_of && " (retry)",
    ],
  },
];

/** @param {string} on  a selector */
export function runButton(on, text = "Run a command\u2026") {
  if (onlyJobs()) return h("a", { class: "button main", href: place("jobs") }, "Run a job\u2026");
  return may("run") && h("a", { class: "button main", href: place("run", { on }) }, text);
}

/** @type {import("./main.js").View} */
export async function runs(page) {
  const rows = table("Runs", RUN_COLUMNS, () =>
    page.query.size > 0 ? "No runs match. Remove a filter." : ["No runs yet. ", runButton("*")],
  );
  const form = search(page, [
    { key: "failed", name: "Result", choices: { "": "Any", true: "Failed" } },
    { key: "schedule", name: "Schedule" },
    ...TIME_RANGE,
  ]);
  const more = h("div", { class: "more" });
  const refresh = latest(
    () => get("/v1/runs?" + parameters(page.query), page.signal),
    (reply) => {
      rows.show(reply.runs);
      fill(more, pager(page, reply.next_page, "Newest", "Older"));
    },
  );
  await refresh();
  keepFresh(page.signal, refresh, (change) => change.event !== "agent");
  return {
    title: "Runs",
    body: [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, "Runs"),
        h("div", { class: "actions" }, runButton("*")),
      ),
      form.node,
      rows.node,
      more,
    ],
    update: async () => {
      form.read();
      await refresh();
    },
  };
}
