// Collects the output of all tasks of a run, including its hooks and checks. Equal outputs are read
// once, and small ones arrive with the run's events.

import { events, get } from "./api.js";
import { now } from "./dom.js";
import { readStream } from "./download.js";
import { pieceOf } from "./output.js";
import { RunModel } from "./run_model.js";
import { ENDED } from "./tasks.js";

export const STREAMS = ["stdout", "stderr"];
const READERS = 3; // browsers open only six connections to a node
const PAGE = 1000;
const EXTRAS = ["before", "after", "check", "verify", "reboot_if", "reboot_within_ms"];
const EMPTY = { blob: new Blob(), missing: [] };

// Without their byte ranges, hosts with the same cause share one notice.
const RANGE = /^.*?(available|unknown): /;
const GONE = "Output is no longer available";
const PRIVATE = "The output is private";
const SECRET = "The output may contain a secret, so only its owner and administrators can read it";
const HIDDEN = "Your roles do not allow you to read the output";
const PRUNED = "The tasks are no longer kept, or your roles do not allow you to see them";
const UNFINISHED = "The command has not ended, so its output may be incomplete";
const OLD_RUN =
  "The cluster has deleted tasks from the time of this run, so the output of some " +
  "commands, hooks or checks may be missing.";
const ACTIVE_RUN = "The run has not finished, so more output may follow.";

/**
 * The output of one attempt of a task.
 * @typedef {object} Entry
 * @property {string} agent
 * @property {any} task  null if the cluster has none
 * @property {number} attempt  0: the latest
 * @property {Record<string, Blob>} blobs  by stream
 * @property {boolean} [gaps]  lines are missing, so the others have no known numbers
 * @property {string[]} problems  why something is missing
 */

/** @param {string} id @param {AbortSignal} signal */
async function readModel(id, signal) {
  const model = new RunModel();
  const path = `/v1/runs/${encodeURIComponent(id)}/events?output=all`;
  for await (const e of events(path, "", signal, () => {})) {
    model.apply(e);
    if (model.loaded && !model.run.finished_ms) break;
  }
  signal.throwIfAborted();
  return model;
}

/** Oldest first. @param {string} id @param {RunModel} model @param {AbortSignal} signal */
async function readTasks(id, model, signal) {
  const tasks = new Map();
  const query = new URLSearchParams({ run: id, brief: "true", limit: String(PAGE), page: "" });
  do {
    const reply = await get("/v1/tasks?" + query, signal);
    for (const task of reply.tasks) tasks.set(task.id, task);
    query.set("page", reply.next_page);
  } while (query.get("page"));
  // A task that several runs share by its key is not listed as part of any.
  for (const { task, step, stdout_sha256, stderr_sha256 } of model.hosts.filter((h) => h.task)) {
    const record = tasks.get(task) ?? (await get(`/v1/tasks/${encodeURIComponent(task)}`, signal));
    tasks.set(task, { ...record, step, stdout_sha256, stderr_sha256 }); // a brief list lacks these
  }
  const { compare } = new Intl.Collator("en", { numeric: true });
  return [...tasks.values()].sort((a, b) => a.created_ms - b.created_ms || compare(a.id, b.id));
}

/** @param {RunModel} model @param {any[]} tasks @returns {Entry[]} */
function entriesOf(model, tasks) {
  /** @param {any} task @param {number} attempt */
  const entry = (task, attempt) => ({ agent: task.agent, task, attempt, blobs: {}, problems: [] });
  const attempts = (/** @type {any} */ task) =>
    Array.from({ length: task.attempt || 1 }, (_, i) => entry(task, (i + 1) % (task.attempt || 1)));
  const gone = model.hosts.filter((host) => host.output === "pruned");
  return [
    ...tasks.flatMap(attempts),
    ...gone.map(({ agent }) => ({ agent, task: null, attempt: 0, blobs: {}, problems: [PRUNED] })),
  ];
}

/**
 * Whether the cluster may have deleted tasks that the run's hosts do not name, such as hooks.
 * @param {RunModel} model @param {AbortSignal} signal
 */
async function mayLackTasks({ plan, run }, signal) {
  const hasExtras = (/** @type {any} */ p) => EXTRAS.some((key) => p[key]);
  if (![plan, ...(plan.step_plans ?? [])].some(hasExtras)) return false;
  const kept = (await get("/v1/cluster", signal)).history?.tasks_ms;
  return !kept || now() - kept > run.created_ms;
}

/** @param {string} id  of the run @param {AbortSignal} signal */
export function runTexts(id, signal) {
  /** By digest. @type {Map<string, Promise<import("./download.js").Output | null>>} */
  const known = new Map();

  /** @param {Entry} entry @param {string} stream @param {RunModel} model */
  async function outputOf({ task, attempt }, stream, model) {
    const digest = attempt === 0 && task[`${stream}_sha256`];
    const counted = task.exit_code !== null && !task.secret_in_output;
    if (attempt === 0 && (counted ? task[`${stream}_bytes`] === 0 : !task.dispatched_ms))
      return EMPTY;
    const equal = known.has(digest) && (await known.get(digest));
    if (equal && equal.missing.length === 0) return equal;
    const content = digest && model.content({ ...task, output: "same" });
    const inline = content && { data: content[stream], data_base64: content[`${stream}_base64`] };
    const read = inline
      ? Promise.resolve({ blob: new Blob([pieceOf(inline)]), missing: [] })
      : readStream(task.id, stream, signal, attempt);
    if (digest) known.set(digest, read.catch(() => null));
    return read;
  }

  /** @param {Entry} entry @param {RunModel} model */
  async function fillIn(entry, model) {
    const { task, problems } = entry;
    if (!task) return;
    if (task.private) return void problems.push(PRIVATE); // reading would delete it
    if (task.dispatched_ms && !ENDED.includes(task.state)) problems.push(UNFINISHED);
    for (const stream of STREAMS) {
      try {
        const { blob, missing } = await outputOf(entry, stream, model);
        entry.blobs[stream] = blob;
        entry.gaps ||= missing.length > 0;
        for (const text of missing) problems.push(`${GONE} (${text.replace(RANGE, "")})`);
      } catch (/** @type {any} */ error) {
        if (signal.aborted || [0, 401, 503].includes(error.status)) throw error;
        if (error.status === 403) problems.push(task.secret_in_output ? SECRET : HIDDEN);
        else problems.push(error.status === 404 ? PRUNED : error.message);
      }
    }
    entry.problems = [...new Set(problems)];
  }

  /** @param {(done: number, total: number) => void} progress */
  return async function collect(progress) {
    const model = await readModel(id, signal);
    const entries = entriesOf(model, await readTasks(id, model, signal));
    let [next, done, failed] = [0, 0, false];
    async function work() {
      while (next < entries.length && !failed) {
        await fillIn(entries[next++], model).catch((error) => {
          failed = true;
          throw error;
        });
        if (!failed) progress(++done, entries.length);
      }
    }
    await Promise.all(Array.from({ length: READERS }, work));
    const remarks = [
      (await mayLackTasks(model, signal)) && OLD_RUN,
      !model.run.finished_ms && ACTIVE_RUN,
    ].filter(Boolean);
    return { run: model.run, entries, remarks };
  };
}
