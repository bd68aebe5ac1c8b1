// #/runs/ID : one run with its results, and the buttons to pause, cancel or retry it.

import { ask, get, newId } from "./api.js";
import { readable } from "./command.js";
import {
  confirmed,
  count,
  duration,
  elapsed,
  errorNote,
  fields,
  fill,
  fixedButton,
  follow,
  h,
  hostList,
  leaveFor,
  notices,
  place,
  someOf,
  when,
  whole,
} from "./dom.js";
import { holdNote } from "./hold.js";
import { hostsText, ifPlan, planFields, planText, stepsText } from "./plan.js";
import { results } from "./results.js";
import { rollout } from "./rollout.js";
import { reasonText } from "./run_model.js";
import { followRetries, followRun } from "./run_stream.js";
import { jobLink, runBadge, runName, scheduleLink, summary } from "./runs.js";
import { table } from "./table.js";
import { taskColumns } from "./tasks.js";
import { may, mayCancel } from "./who.js";

const TITLE = 200; // characters
const TASKS = 100;
const UNUSED_NAMED = 100;

/** @param {any} r */
const titleOf = (r) => runName(r).slice(0, TITLE);
/** @param {any} r */
const hostCount = (r) => Object.values(r.agents).reduce((a, b) => a + b, 0);

/** @param {any[]} retries  newest first */
const retryNotes = (retries) =>
  retries.map((retry) =>
    h(
      "div",
      { class: "note" },
      h("a", { href: place("runs", retry.id) }, "Retried"),
      [" ", when(retry.created_ms), retry.submitted_by && ` by ${retry.submitted_by}`, ": "],
      [runBadge(retry), ` (${summary(retry)})`],
    ),
  );

/** @param {any[]} hosts  that `pick` did not need */
const unusedHosts = (hosts) =>
  hosts.length > 0 &&
  h(
    "details",
    {},
    h("summary", {}, `${count(hosts.length, "host")} not picked`),
    someOf(
      hosts.slice(0, UNUSED_NAMED).map(({ agent, note }) => (note ? `${agent} (${note})` : agent)),
      hosts.length,
    ),
  );

/** @param {any} r @param {import("./run_model.js").RunModel} model */
function details(r, { plan, hosts }) {
  const steps = stepsText(plan, hosts);
  const hidden = !steps && (r.job || r.cmd.length > TITLE); // not part of the title
  const general = fields([
    ["Command", hidden ? h("code", {}, readable(r.cmd)) : ""],
    ["Selector", hostList(r.selection || "a list of hosts")],
    ["Hosts", steps ? "" : whole(hostCount(r))],
    ["Duration", r.finished_ms ? duration(r.finished_ms - r.created_ms) : elapsed(r.created_ms)],
    ["Current batch", r.batch > 1 && !r.finished_ms ? r.batch : ""],
    ...planFields({ ...plan, job: plan.job && jobLink(plan.job) }, hosts.length),
    ["ID", h("code", {}, r.id)],
  ]);
  return [steps, general];
}

/** @param {any} r */
const origin = (r) =>
  h(
    "p",
    {},
    `${summary(r)}. Started `,
    when(r.created_ms),
    r.schedule && [" by schedule ", scheduleLink(r.schedule)],
    !r.schedule && r.submitted_by && ` by ${r.submitted_by}`,
    r.retry_of && [" as a retry of ", h("a", { href: place("runs", r.retry_of) }, titleOf(r))],
    ".",
  );

/** Who approved, paused, resumed or cancelled the run. @param {any} r */
function actionList({ actions = [], actions_omitted: omitted }) {
  const item = (/** @type {any} */ { action, batch, user, time_ms: ms }) =>
    h(
      "li",
      {},
      `${user || "administrator"} ${action} ${batch ? `batch ${whole(batch)}` : "the run"}, `,
      when(ms),
    );
  const earlier = omitted > 0 && h("li", {}, `${whole(omitted)} earlier actions are not kept.`);
  const list = h("ul", { class: "history" }, earlier, actions.map(item));
  return actions.length > 0 && [h("h2", {}, "Approvals and interruptions"), list];
}

/** Failed tasks are kept longer than their run. @param {import("./main.js").Page} page */
async function withoutRecord(page, /** @type {any} */ error) {
  if (error.status !== 404) throw error;
  const id = page.path[1];
  const query = new URLSearchParams({ run: id, brief: "true", limit: String(TASKS) });
  const { tasks } = await get("/v1/tasks?" + query, page.signal);
  if (tasks.length === 0) throw error;
  const rows = table("Remaining tasks", taskColumns({}), () => "");
  rows.show(tasks);
  return {
    title: "Run",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, `Run ${id}`)),
      h(
        "div",
        { class: "note warn" },
        "The record of this run is no longer kept, or your roles do not allow you to see it. It ",
        "cannot be retried as a whole. These tasks remain, and the run may have had others.",
      ),
      rows.node,
      h("p", {}, h("a", { href: place("tasks", { run: id }) }, "View and filter these tasks")),
    ],
  };
}

/** @type {import("./main.js").View} */
export async function run(page) {
  const id = page.path[1];
  const path = `/v1/runs/${encodeURIComponent(id)}`;
  const retryId = newId("web"); // repeating the request after an error starts no second run
  const [body, top, status, who, more] = [h("div"), h("div"), h("div"), h("div"), h("div")];
  const [next, said] = [h("div"), notices()];
  const { reporting } = said;
  const head = h("div", { class: "head" }, h("h1", { tabindex: "-1" }, `Run ${id}`));
  const unused = h("div");
  const failed = new AbortController();
  const signal = AbortSignal.any([page.signal, failed.signal]);
  const groups = results(signal);
  const progress = rollout(signal);
  /** @type {any} */
  let current = null;
  /** @type {any[]} */
  let retries = [];

  const pause = reporting(() => ask("POST", `${path}/pause`));
  const cancel = reporting(async () => {
    const title = `Cancel the run of ${titleOf(current)}?`;
    const text = "No further tasks will start. Running tasks receive SIGTERM, then SIGKILL.";
    if (await confirmed(signal, title, text, "Cancel the run", "Keep running"))
      await ask("POST", `${path}/cancel`);
  });

  /** Ends only the pause that `r` is in, however often the request arrives. @param {any} r */
  const resume = (r) =>
    reporting(async () => {
      // A stored run that began under an earlier feature version does not number its pauses.
      const query = r.pause ? `?if-pause=${r.pause}` : "";
      const { changed } = await ask("POST", `${path}/resume${query}`, { once: !r.pause });
      const text = "The run has already left that pause. No further batch was approved.";
      if (!changed) said.show(h("div", { class: "note", role: "status" }, text));
    });

  /** It is far from Pause, so that a late click there cannot start a batch. @param {any} r */
  function resumeButton(r) {
    if (r.finished_ms || r.state !== "paused" || !mayCancel(r) || !may("run")) return null;
    // The second click of a double click could hit the button for the next batch.
    const onclick = (/** @type {MouseEvent} */ e) => e.detail > 1 || resume(r)();
    const text = r.awaits_approval ? `Resume with batch ${whole(r.batch + 1)}` : "Resume";
    return h("p", {}, h("button", { class: "main", onclick }, text));
  }

  /** @param {boolean} unknown  include the hosts whose outcome is unknown */
  const retry = (unknown) =>
    reporting(async () => {
      const request = `${path}/retry?id=${retryId}&unknown=${unknown}`;
      const dryRun = ask("POST", `${request}&dry-run=true`);
      const [preview] = await Promise.all([dryRun, listRetries()]);
      const hosts = hostsText(preview);
      const open = count(current.agents.unknown, "host");
      const warnings = [
        retries.length > 0 && `This run was already retried (${summary(retries[0])}).`,
        current.agents.unknown > 0 &&
          (unknown
            ? `The command may already have run on ${open} with an unknown outcome.`
            : `This leaves out ${open} with an unknown outcome.`),
        preview.plan.cmd !== current.cmd && "The job's command has changed since this run.",
      ];
      const text = [
        planText(preview),
        warnings.map((warning) => warning && h("div", { class: "note warn" }, warning)),
        current.schedule &&
          h("p", { class: "soft" }, "A retry does not change the health of the schedule."),
      ];
      const part = `${preview.hosts.length} of ${count(hostCount(current), "host")}`;
      const where = preview.plan.pick || preview.plan.step_plans ? hosts : part;
      const title = `Retry ${current.job || "the command"} on ${where}?`;
      if (!(await confirmed(signal, title, text, `Retry on ${hosts}`))) return;
      const started = await ask("POST", `${request}&${ifPlan(preview)}`);
      leaveFor(signal, place("runs", started.id));
    });

  /** @param {any} r */
  function buttons(r) {
    if (!r.finished_ms)
      return (
        mayCancel(r) && [
          fixedButton("Pause", r.state !== "paused", pause),
          h("button", { class: "danger", onclick: cancel }, "Cancel\u2026"),
        ]
      );
    if (r.agents.succeeded === hostCount(r)) return null;
    if (!may("run")) return h("span", { class: "soft" }, "Your roles do not allow a retry.");
    return [
      r.agents.succeeded + r.agents.unknown < hostCount(r) &&
        h("button", { class: "main", onclick: retry(false) }, "Retry the failed hosts\u2026"),
      r.agents.unknown > 0 &&
        h("button", { onclick: retry(true) }, "Retry, including unknown outcomes\u2026"),
    ];
  }

  function showTop() {
    const r = current;
    if (!r) return;
    const done = r.finished_ms && r.agents; // the retry buttons depend on the final counts
    const state = [r.state, r.verdict, r.held, r.pause, r.awaits_approval && r.batch, done];
    said.about(state);
    // While only the numbers change, the buttons stay in place, so that no click is lost.
    follow(head, state, () => [
      h("h1", { tabindex: "-1", class: "mono" }, titleOf(r)),
      runBadge(r),
      h("div", { class: "actions" }, buttons(r)),
    ]);
    follow(top, [r, retries], () => [
      origin(r),
      r.held && holdNote("This run is"),
      !r.held && r.reason && h("div", { class: "note warn" }, reasonText(r)),
      r.wait && h("div", { class: "note" }, `Waiting: ${r.wait.text}`),
      retryNotes(retries),
    ]);
    follow(next, state, () => resumeButton(r));
    follow(who, [r.actions], () => actionList(r));
  }

  /** @param {import("./run_model.js").RunModel} model */
  function show(model) {
    current = model.counted;
    const left = model.hosts.filter((host) => host.unused);
    showTop();
    follow(more, current, () => details(current, model));
    follow(unused, left.length, () => unusedHosts(left));
    groups.show(model);
    progress.show(model);
  }

  /** The run is gone, or the user may no longer see it. @param {any} error */
  function lost(error) {
    failed.abort();
    // Unlike a stream, a request with a revoked token leads to the sign-in form.
    if (error.status === 401) get("/v1/whoami", page.signal).catch(() => {});
    fill(body, h("h1", { tabindex: "-1" }, `Run ${id}`), errorNote(error));
    withoutRecord(page, error).then(
      (view) => fill(body, view.body),
      () => {},
    );
  }

  /** @param {any} [problem] */
  const interrupted = (problem) =>
    follow(status, [problem?.message], () => problem && errorNote(problem));
  const listRetries = followRetries(id, signal, (list) => {
    retries = list;
    showTop();
  });
  const links = [
    h("a", { class: "button", href: place("runs", id, "output") }, "Search or download the output"),
    h("a", { href: place("tasks", { run: id }) }, "View all tasks"),
  ];
  const right = h("div", { class: "right" }, links);
  const bar = h("div", { class: "bar" }, h("h2", {}, "Results"), right);
  const last = [who, h("h2", {}, "Details"), more];
  fill(body, head, top, next, status, said.node, progress.node, bar, groups.node, unused, last);
  try {
    await listRetries(); // fails with the reason if no node can answer, while a stream would wait
    await followRun(id, signal, { show, interrupted, lost });
  } catch (error) {
    failed.abort();
    return withoutRecord(page, error);
  }
  return { title: `Run: ${current ? runName(current).slice(0, 60) : id}`, body };
}
