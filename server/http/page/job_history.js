// The results of saved jobs. A start of a job is a run, or a task if the job was submitted to one
// host without rollout rules.

import { get } from "./api.js";
import { badge, errorNote, fill, follow, h, place, when } from "./dom.js";
import { keepFresh, latest } from "./live.js";
import { parameterText, runBadge, startedBy, summary } from "./runs.js";
import { table } from "./table.js";

const SHOWN = 10;
const PAGE = 1000;
const POLL_MS = 5000; // a run that starts no task sends no event

/** @param {string} name  "*": the latest run of each job @param {AbortSignal} signal */
async function readStarts(name, signal) {
  const query = new URLSearchParams({ job: name, limit: String(name === "*" ? PAGE : SHOWN) });
  const [{ runs }, { tasks }] = await Promise.all([
    get(`/v1/runs?${query}&latest=${name === "*"}`, signal),
    get(`/v1/tasks?${query}&standalone=true&brief=true`, signal),
  ]);
  return [...runs, ...tasks].sort((a, b) => b.created_ms - a.created_ms);
}

/**
 * Calls `show` with the starts, newest first, now and after each change.
 * @param {import("./main.js").Page} page @param {string} name  of a job, or "*"
 * @param {HTMLElement} said  for errors @param {(starts: any[]) => void} show
 */
export function followStarts(page, name, said, show) {
  const read = latest(() => readStarts(name, page.signal), show);
  const refresh = () =>
    read().then(
      () => fill(said),
      // The banner reports 0 and 503.
      (error) => fill(said, ![0, 503].includes(error.status) && errorNote(error)),
    );
  refresh();
  keepFresh(page.signal, refresh, (change) => change.event !== "agent");
  page.every(POLL_MS, refresh);
}

/** @param {any} start */
const isRun = (start) => "agents" in start;
/** @param {any} start */
const resultLink = (start) =>
  isRun(start)
    ? h("a", { href: place("runs", start.id) }, runBadge(start))
    : h("a", { href: place("tasks", start.id) }, badge(start.state));

/** @param {any} start */
export const lastResult = (start) => [resultLink(start), " ", when(start.created_ms)];

/** @type {import("./table.js").Column[]} */
const COLUMNS = [
  { name: "Result", look: "tight", of: resultLink },
  { name: "Parameters", look: "clip", of: (s) => h("span", { class: "mono" }, parameterText(s)) },
  { name: "Hosts", of: (s) => (isRun(s) ? summary(s) : s.agent) },
  { name: "Started", look: "tight", sorted: "descending", of: (s) => when(s.created_ms) },
  { name: "Started by", of: startedBy },
];

/** @param {import("./main.js").Page} page @param {string} name */
export function jobHistory(page, name) {
  const [last, said] = [h("p"), h("div")];
  const rows = table("History", COLUMNS, () => "No recent results. Older ones are not kept.");
  followStarts(page, name, said, (starts) => {
    rows.show(starts.slice(0, SHOWN));
    follow(last, [starts[0]], () => starts[0] && ["Last result: ", lastResult(starts[0])]);
  });
  const all = h("a", { class: "right", href: place("runs", { job: name }) }, "View all runs");
  return { last, list: [h("div", { class: "bar" }, h("h2", {}, "History"), all), said, rows.node] };
}
