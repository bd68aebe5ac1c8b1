// #/tasks : tasks, filtered by the nodes.

import { get } from "./api.js";
import { commandText } from "./command.js";
import { badge, duration, elapsed, fill, h, place, when } from "./dom.js";
import { keepFresh, latest } from "./live.js";
import { LABEL, TIME_RANGE, pager, parameters, search } from "./search.js";
import { table } from "./table.js";

export const ENDED = ["completed", "failed", "timed_out", "cancelled"];

/** "exit 3", "signal 9": how it ended. @param {any} t */
export function outcome(t) {
  if (t.signal) return `signal ${t.signal}`;
  return t.exit_code === null ? "" : `exit ${t.exit_code}`;
}

/** How long it ran, or has run. @param {any} t */
export function took(t) {
  if (t.started_ms && t.state === "running") return elapsed(t.started_ms);
  return t.started_ms && t.finished_ms >= t.started_ms
    ? duration(t.finished_ms - t.started_ms)
    : "\u2013";
}

/** @param {any} t */
export const commandOf = (t) => commandText(t) || "\u2013";

/** The command follows the name of a job, to tell its steps and hooks apart. @param {any} t */
function commandCell(t) {
  const command = commandOf(t);
  const link = { href: place("tasks", t.id), class: "mono", title: command };
  if (!t.job) return h("a", link, command);
  return [
    h("span", { class: "soft" }, "job "),
    h("a", link, t.job),
    h("span", { class: "soft mono" }, ` ${command}`),
  ];
}

/** @param {{agent?: boolean}} without */
export function taskColumns(without) {
  const columns = [
    {
      name: "Command",
      look: "clip",
      of: commandCell,
    },
    {
      name: "State",
      look: "tight",
      of: (/** @type {any} */ t) => [badge(t.state), " ", h("span", { class: "soft" }, outcome(t))],
    },
    {
      name: "Host",
      look: "",
      of: (/** @type {any} */ t) => h("a", { href: place("agents", t.agent) }, t.agent),
    },
    {
      name: "Submitted",
      look: "tight",
      sorted: /** @type {const} */ ("descending"),
      of: (/** @type {any} */ t) => when(t.created_ms),
    },
    { name: "Duration", look: "tight number wide", of: took },
    {
      name: "Submitted by",
      look: "wide",
      of: (/** @type {any} */ t) => t.submitted_by || "\u2013",
    },
  ];
  return columns.filter((c) => !(without.agent && c.name === "Host"));
}

const STATES = {
  "": "Any",
  failed: "Failed",
  running: "Running",
  pending: "Waiting",
  completed: "Completed",
  timed_out: "Timed out",
  cancelled: "Cancelled",
  unknown: "Unknown",
};

/** The words of the address as those of the API. @param {URLSearchParams} query */
function request(query) {
  const to = parameters(query);
  to.set("brief", "true");
  if (to.has("by")) to.set("submitted_by", to.get("by") ?? "");
  to.delete("by");
  return "/v1/tasks?" + to;
}

/** @type {import("./main.js").View} */
export async function tasks(page) {
  const rows = table("Tasks", taskColumns({}), () =>
    page.query.size > 0
      ? "No tasks match. Remove a filter or choose a longer period."
      : ["No tasks yet. ", h("a", { href: place("run") }, "Run a command"), "."],
  );
  const more = h("div", { class: "more" });
  const form = search(page, [
    { key: "command", name: "Command contains", type: "search" },
    { key: "state", name: "State", choices: STATES },
    { key: "agent", name: "Host" },
    { key: "by", name: "Submitted by" },
    { key: "run", name: "Run ID" },
    LABEL,
    ...TIME_RANGE,
  ]);

  const refresh = latest(
    () => get(request(page.query), page.signal),
    (reply) => {
      rows.show(reply.tasks);
      form.counted(reply.tasks.length, reply.next_page !== "", "task");
      fill(more, pager(page, reply.next_page, "Newest", "Older"));
    },
  );
  await refresh();
  keepFresh(page.signal, refresh, (change) => change.event !== "agent");
  return {
    title: "Tasks",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Tasks")),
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
