// The overview's lists of what needs attention: schedules, runs, tasks and notifications.
// #/failures : all failure records.

import { get } from "./api.js";
import { readable } from "./command.js";
import { badge, count, duration, errorNote, fill, h, hostList, now, place, when } from "./dom.js";
import { keepFresh, latest } from "./live.js";
import { RUN_COLUMNS, runBadge, summary } from "./runs.js";
import { SCHEDULE_COLUMNS } from "./schedules.js";
import { TIME_RANGE, pager, parameters, search } from "./search.js";
import { table } from "./table.js";
import { taskColumns } from "./tasks.js";

const DAY_MS = 86400000;
const ROWS = 10;
const RUNS_READ = 500;
const FAILED_TASKS = "/v1/tasks?state=failed&state=timed_out&brief=true&limit=100";

/** Without a quorum, a node can only report what it knew last. @param {any} status */
export const needsStale = (status) => status.health === "no-quorum" || status.quorum === false;

/**
 * A heading and a table, hidden while there is nothing to list.
 * @param {string} title @param {import("./table.js").Column[]} columns
 * @param {string} all  the address of the full list, or "" @param {(row: any) => string} [key]
 */
export function section(title, columns, all, key) {
  const rows = table(title, columns, () => "", key);
  const [body, rest] = [h("div"), h("p", { class: "soft", hidden: true })];
  const link = all && h("a", { class: "right", href: all }, "View all");
  const bar = h("div", { class: "bar" }, h("h2", {}, title), link);
  const node = h("div", { hidden: true }, bar, body, rest);
  return {
    node,
    /**
     * @param {PromiseSettledResult<any>} read @param {() => any[]} records  called if it succeeded
     * @param {boolean} [cut]  the reply was not the whole list
     */
    show(read, records, cut = false) {
      const list = read.status === "fulfilled" ? records() : [];
      node.hidden = read.status === "fulfilled" && list.length === 0;
      rest.hidden = list.length <= ROWS && !cut;
      fill(rest, cut ? "There are more." : `${list.length - ROWS} more are not shown.`);
      rows.show(list.slice(0, ROWS));
      if (read.status === "rejected") fill(body, errorNote(read.reason));
      else if (body.firstChild !== rows.node) fill(body, rows.node);
    },
  };
}

/**
 * Keeps the newest run of each schedule, so that a frequent one does not hide the others, and adds
 * the latest retry of each run. @param {any[]} failed @param {any[]} retries  both newest first
 */
function failedRuns(failed, retries) {
  const retryOf = new Map(retries.toReversed().map((r) => [r.retry_of, r]));
  const rows = new Map();
  for (const run of failed) {
    const key = run.schedule ? `schedule ${run.schedule}` : run.id;
    if (rows.has(key)) rows.get(key).earlier++;
    else rows.set(key, { ...run, earlier: 0, retry: retryOf.get(run.id) });
  }
  return [...rows.values()];
}

/** @type {import("./table.js").Column[]} */
const FAILED_RUN_COLUMNS = RUN_COLUMNS.map((column) => {
  const retried = (/** @type {any} */ { retry }) =>
    retry && [
      h("a", { class: "inline", href: place("runs", retry.id) }, "Retry"),
      ": ",
      runBadge(retry),
      retry.agents.skipped > 0 && ` (${summary(retry)})`,
    ];
  const earlier = (/** @type {any} */ r) =>
    r.earlier > 0 &&
    h(
      "a",
      { href: place("runs", { failed: true, schedule: r.schedule }) },
      count(r.earlier, "earlier failure"),
    );
  const extra = { Hosts: retried, "Started by": earlier }[column.name];
  return { ...column, of: (r) => [column.of(r), extra?.(r) && h("div", {}, extra(r))] };
});

/** @type {import("./table.js").Column[]} */
const TARGET_COLUMNS = [
  { name: "Target", look: "lead", of: (t) => h("b", {}, t.name) },
  { name: "State", look: "tight", of: (t) => badge(t.status.state) },
  { name: "Waiting", look: "number", labelled: true, of: (t) => t.status.pending },
  { name: "Not delivered", look: "number", labelled: true, of: (t) => t.status.failed },
  { name: "Last tried", look: "tight", labelled: true, of: (t) => when(t.status.last_attempt_ms) },
  {
    name: "Error and next step",
    look: "prose full",
    of: (t) => [
      t.status.error,
      h("div", { class: "soft" }, "Run ", h("code", {}, `nodelink notify show ${t.name}`)),
    ],
  },
];

/** @type {Record<string, string>} */
const VIEW_OF = { run: "runs", task: "tasks", schedule: "schedule" };
/** @param {any} f  a failure record */
function commandLink({ kind, id, job, cmd }) {
  const text = h("code", { title: readable(cmd) }, job ? `job ${job}` : readable(cmd) || id);
  return VIEW_OF[kind] ? h("a", { href: place(VIEW_OF[kind], id) }, text) : text;
}
const sourceOf = (/** @type {any} */ { kind, id }) =>
  kind === "run" || kind === "task" ? `a ${kind}` : `${kind} ${id}`;
const bySequence = (/** @type {any} */ f) => `${f.sequence}`;
const lateBadge = (/** @type {any} */ { late_result: late }) =>
  late && h("div", { class: "soft" }, late === "running" ? "still " : "late result: ", badge(late));

/** @type {import("./table.js").Column[]} */
const RECORD_COLUMNS = [
  { name: "Hosts", of: (f) => hostList(f.agents) },
  { name: "Result", look: "tight", of: (f) => [badge(f.result), lateBadge(f)] },
  { name: "Command", look: "clip", of: commandLink },
  { name: "Reason", look: "prose", of: (f) => f.reason },
  { name: "Part of", labelled: true, of: sourceOf },
  { name: "Time", look: "tight", labelled: true, of: (f) => when(f.time_ms) },
];

/**
 * The failure records that no other list shows, for example those of pruned runs.
 * @param {any[]} records @param {Set<string>} runs @param {any[]} tasks @param {any[]} schedules
 */
function otherRecords(records, runs, tasks, schedules) {
  const shown = new Set([
    ...[...runs].map((id) => `run ${id}`),
    ...tasks.flatMap((task) => [`task ${task.id}`, `run ${task.run} ${task.agent}`]),
    ...schedules.map((one) => `schedule ${one.name} ${one.selection}`),
  ]);
  return records.filter((f) => {
    const key = `${f.kind} ${f.id} ${f.agents}`;
    return !shown.has(`${f.kind} ${f.id}`) && !shown.has(key) && shown.add(key);
  });
}

/** @param {AbortSignal} signal @param {() => any} status  the latest /v1/status or /v1/cluster */
export function failures(signal, status) {
  const byName = (/** @type {any} */ row) => row.name;
  const unhealthy = section("Unhealthy schedules", SCHEDULE_COLUMNS, place("schedules"), byName);
  const runs = section(
    "Failed runs in the last 24 hours",
    FAILED_RUN_COLUMNS,
    place("runs", { failed: true }),
  );
  const allTasks = place("tasks", { state: ["failed", "timed_out"], since: "24h" });
  const tasks = section("Other failed tasks", taskColumns({}), allTasks);
  const allRecords = place("failures", { since: "24h" });
  const records = section("Other recorded failures", RECORD_COLUMNS, allRecords, bySequence);
  const targets = section("Failed notifications", TARGET_COLUMNS, "", byName);
  const remark = h("div");

  function read() {
    const since = Math.floor((now() - DAY_MS) / 60000) * 60000;
    const stale = needsStale(status());
    const list = (/** @type {string} */ path) => get(`${path}stale=${stale}`, signal);
    const { targets_failing: failing = 0, failed = 0 } = status().notifications ?? {};
    return Promise.allSettled([
      list("/v1/schedules?"),
      list(`/v1/runs?failed=true&since_ms=${since}&limit=${RUNS_READ}&`),
      list(`/v1/runs?retry_of=*&since_ms=${since}&limit=${RUNS_READ}&`),
      list(`${FAILED_TASKS}&since_ms=${since}&`),
      failing + failed > 0 ? list("/v1/notify-targets?") : { targets: [] },
      list(`/v1/failures?since_ms=${since}&limit=${RUNS_READ}&`),
    ]);
  }

  /** @param {PromiseSettledResult<any>[]} all */
  function show(all) {
    // The banner above the page reports these errors, so the lists keep what they showed last.
    if (all.some((one) => one.status === "rejected" && [0, 503].includes(one.reason.status))) {
      fill(remark, h("p", { class: "calm" }, "The lists of failures cannot be updated now."));
      return;
    }
    const values = all.map((one) => (one.status === "fulfilled" ? one.value : null));
    const [s, r, retries, t, n, f] = values;
    const listed = new Set(r?.runs.map((/** @type {any} */ run) => run.id));
    const bad = (/** @type {any} */ one) => ["failing", "late"].includes(one.health.state);
    const undelivered = (/** @type {any} */ { status: d }) => d.state === "failing" || d.failed > 0;
    unhealthy.show(all[0], () => s.schedules.filter(bad));
    runs.show(all[1], () => failedRuns(r.runs, retries?.runs ?? []), r?.runs.length === RUNS_READ);
    const others = () => t.tasks.filter((/** @type {any} */ task) => !listed.has(task.run));
    tasks.show(all[3], others, Boolean(t?.next_page));
    targets.show(all[4], () => n.targets.filter(undelivered));
    const unwell = s?.schedules.filter(bad) ?? [];
    const rest = () => otherRecords(f.failures, listed, t?.tasks ?? [], unwell);
    records.show(all[5], rest, Boolean(f?.next_page));
    const kept = Math.max(0, now() - (f?.complete_after_ms ?? 0));
    const none = [runs, tasks, records, unhealthy].every((list) => list.node.hidden);
    fill(
      remark,
      r?.stale && h("p", { class: "calm" }, "Without a quorum, these lists may be out of date."),
      kept < DAY_MS
        ? h("p", { class: "calm" }, `Failures older than ${duration(kept)} may be missing.`)
        : none && h("p", { class: "calm" }, "Nothing failed in the last 24 hours."),
    );
  }
  return {
    node: h("div", {}, remark, runs.node, unhealthy.node, tasks.node, records.node, targets.node),
    refresh: latest(read, show),
  };
}

/** @type {import("./main.js").View} */
export async function failureList(page) {
  const rows = table("Failures", RECORD_COLUMNS, () => "No failures are recorded.", bySequence);
  const form = search(page, TIME_RANGE);
  const more = h("div", { class: "more" });
  const kept = h("div");
  const refresh = latest(
    () => get("/v1/failures?" + parameters(page.query), page.signal),
    ({ failures: list, next_page: next, complete_after_ms: complete }) => {
      const cut = complete > Number(parameters(page.query).get("since_ms"));
      rows.show(list);
      form.counted(list.length, next !== "", "failure");
      fill(more, pager(page, next, "Newest", "Older"));
      fill(kept, cut && h("p", { class: "soft" }, "May be incomplete up to ", when(complete), "."));
    },
  );
  await refresh();
  keepFresh(page.signal, refresh, ({ data }) => /failed|timed_out/.test(data.state));
  return {
    title: "Failures",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Failures")),
      form.node,
      kept,
      rows.node,
      more,
    ],
    update: async () => {
      form.read();
      await refresh();
    },
  };
}
