// #/tasks/ID : one task, and its output as it comes.

import { ask, events, get, newId } from "./api.js";
import {
  badge,
  bytes,
  confirmed,
  fields,
  fill,
  follow,
  h,
  leaveFor,
  notices,
  place,
  when,
} from "./dom.js";
import { labelLinks } from "./agents.js";
import { holdNote } from "./hold.js";
import { keepFresh } from "./live.js";
import { output } from "./output.js";
import { reasonText } from "./run_model.js";
import { jobLink, runName, scheduleLink } from "./runs.js";
import { terminal } from "./terminal.js";
import { may, mayCancel, userName } from "./who.js";
import { commandOf, ENDED, outcome, took } from "./tasks.js";

const TITLE = 200; // characters

/** A terminal's title starts with its host, to tell tabs apart. @param {any} t @param {number} n */
const titleOf = (t, n) => (t.terminal ? `${t.agent}: ` : "") + commandOf(t).slice(0, n);

/** A run's name and schedule, as far as known. @param {string} run @param {AbortSignal} signal */
async function originOf(run, signal) {
  try {
    const record = await get(`/v1/runs/${encodeURIComponent(run)}/results`, signal);
    return { name: runName(record), schedule: record.schedule };
  } catch (/** @type {any} */ error) {
    if (error.status !== 404) throw error;
  }
  // A schedule remembers its recent runs for longer than their records are kept.
  const { schedules } = await get("/v1/schedules", signal);
  const started = (/** @type {any} */ s) =>
    s.health.recent_results.some((/** @type {any} */ result) => result.run === run);
  return { schedule: schedules.find(started)?.name };
}

/** @param {any} t */
function lateResult({ late_result: late, attempts }) {
  const attempt = attempts > 1 ? ` of attempt ${late.attempt}` : "";
  const result = [outcome(late), late.reason].filter(Boolean).join(", ");
  return `Late result${attempt}: ${result}. It does not change the recorded result.`;
}

/** @param {any} t @param {{name?: string, schedule?: string}} origin  of its run */
function allFields(t, { name = t.job || commandOf(t), schedule }) {
  const { stdout_bytes: out, stderr_bytes: err } = t;
  return fields([
    [
      "Command",
      commandOf(t).length > TITLE || t.spec_trimmed
        ? h("code", {}, commandOf(t), t.spec_trimmed && " \u2026")
        : "",
    ],
    ["Host", h("a", { href: place("agents", t.agent) }, t.agent)],
    ["Run", t.run && h("a", { href: place("runs", t.run) }, name.slice(0, TITLE))],
    ["Job", t.job && jobLink(t.job)],
    ["Schedule", schedule && scheduleLink(schedule)],
    [
      "Submitted",
      [
        when(t.created_ms),
        t.submitted_by && ` by ${t.submitted_by}`,
        t.submitted_as && ` (${t.submitted_as})`,
      ],
    ],
    ["Started", (t.started_ms && when(t.started_ms)) || ""],
    ["Finished", (t.finished_ms && when(t.finished_ms)) || ""],
    ["Duration", took(t)],
    ["Working directory", t.working_dir],
    ["Timeout", (t.timeout_ms && `${t.timeout_ms / 1000} s`) || ""],
    ["Attempt", t.attempts > 1 ? `${t.attempt} of ${t.attempts}` : ""],
    ["Labels", Object.keys(t.labels).length > 0 ? labelLinks(t.labels) : ""],
    ["Output", ENDED.includes(t.state) ? `${bytes(out)} of stdout, ${bytes(err)} of stderr` : ""],
    ["Output", t.secret_in_output ? "May contain a secret; for owner and administrators only" : ""],
    ["Lost output", t.output_lost ? `${t.output_lost_bytes || "Some"} bytes were not stored` : ""],
    ["Docker", t.docker_note ?? ""],
    ["Background processes", t.processes_left ? `${t.processes_left} left running` : ""],
    ["Process ID", t.pid && !ENDED.includes(t.state) ? t.pid : ""],
    ["ID", h("code", {}, t.id)],
  ]);
}

/** Everything that the API tells. @param {any} t */
function raw(t) {
  return h(
    "details",
    {},
    h("summary", {}, "All fields"),
    h(
      "pre",
      { class: "output", tabindex: "0" },
      ...JSON.stringify(t, null, 1)
        .split("\n")
        .flatMap((line) => [line, document.createTextNode("\n")]),
    ),
  );
}

/** @param {any} t @param {() => void} read */
const privateNote = (t, read) =>
  h(
    "div",
    { class: "note" },
    "This task is private. Only its submitter can read the output, and the agent deletes the ",
    "output once it has been read. ",
    t.submitted_by === userName() && h("button", { onclick: read }, "Read the output"),
  );

/** @type {import("./main.js").View} */
export async function task(page) {
  const id = page.path[1];
  const path = `/v1/tasks/${encodeURIComponent(id)}`;
  const said = notices();
  const top = h("div");
  const more = h("div");
  const command = () => h("code", {}, commandOf(current).slice(0, TITLE));

  const cancel = said.reporting(async () => {
    const title = `Cancel the task on ${current.agent}?`;
    const text = [
      h("p", {}, command()),
      "Its processes receive SIGTERM, then SIGKILL. Changes that it has made are not undone.",
    ];
    if (!(await confirmed(page.signal, title, text, "Cancel the task", "Keep running"))) return;
    await ask("DELETE", `${path}?reason=${encodeURIComponent("cancelled in the web UI")}`);
  });

  const again = said.reporting(async () => {
    const title = `Run this task again on ${current.agent}?`;
    const text = h("code", {}, commandOf(current));
    if (!(await confirmed(page.signal, title, text, "Start task"))) return;
    const condition = current.job ? "&if-unchanged=true" : "";
    const reply = await ask("POST", `${path}/rerun?id=${newId("web")}${condition}`);
    leaveFor(page.signal, place("tasks", reply.id));
  });

  /** @type {any} */
  let current = null;
  let origin = {};
  /** @param {any} t */
  function show({ index, term, node, stale, ...t }) {
    current = { ...t, index };
    const ended = ENDED.includes(t.state);
    const repeatable = may("run") && !t.terminal && !t.spec_trimmed;
    const button = !(ended ? repeatable : mayCancel(t))
      ? null
      : ended
        ? h("button", { class: "main", onclick: again }, "Run again\u2026")
        : h(
            "button",
            { class: "danger", onclick: cancel, disabled: t.cancel_requested },
            t.cancel_requested ? "Cancelling" : "Cancel\u2026",
          );
    said.about(t.state);
    follow(top, [t, origin], () => [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1", class: "mono" }, titleOf(t, TITLE)),
        badge(t.state),
        h("span", {}, outcome(t)),
        h("div", { class: "actions" }, button),
      ),
      t.held && holdNote("This task is"),
      t.wait &&
        t.wait.kind !== "hold" &&
        h(
          "div",
          { class: "note warn" },
          `Waiting: ${[t.wait.text, t.wait.next].filter(Boolean).join("; ")}`,
        ),
      t.reason &&
        t.reason !== `exit code ${t.exit_code}` &&
        h("div", { class: `note ${t.state === "completed" ? "" : "warn"}` }, reasonText(t)),
      t.still_running && h("div", { class: "note" }, "The command is still running."),
      t.late_result && h("div", { class: "note" }, lateResult(t)),
      !t.terminal && allFields(t, origin),
    ]);
    // A terminal needs the height.
    follow(more, t, () => [t.terminal && h("div", { class: "below" }, allFields(t, {})), raw(t)]);
  }

  /** The whole record, after a change. */
  const reload = async () => show(await get(path, page.signal));

  /** @param {any} text  the output or the terminal @param {AbortSignal} signal */
  async function listen(text, signal) {
    const cursor = text.begin(current);
    try {
      await text.open?.();
      const from = `${path}/events${text.query}`;
      for await (const e of events(from, cursor, signal, text.live, text.visits)) {
        if (e.event === "task" || e.event === "end") show(e.data);
        else if (e.event === "state") await reload();
        else await text.add(e);
      }
      await text.ended();
    } catch (error) {
      if (!signal.aborted) text.failed(error);
    }
  }
  await reload();
  if (current.run) {
    const found = (/** @type {any} */ known) => {
      origin = known;
      show(current);
    };
    originOf(current.run, page.signal).then(found, () => {}); // the link to the run remains
  }
  const section = h("div");
  const joined = new AbortController();
  function join() {
    joined.abort();
    const text = terminal(path, current, page.signal, null);
    fill(section, text.node);
    text.focus();
    listen(text, page.signal);
  }
  function read() {
    const signal = AbortSignal.any([page.signal, joined.signal]);
    const text = current.terminal
      ? terminal(path, current, signal, current.submitted_by === userName() ? null : join)
      : output(id, signal);
    fill(section, text.node);
    listen(text, signal);
  }
  if (current.private) {
    // Reading deletes the output, so follow only the task's state until the user asks for more.
    fill(section, privateNote(current, read));
    keepFresh(page.signal, reload, ({ data }) => data.id === id);
  } else read();
  return { title: titleOf(current, 60), body: [said.node, top, section, more] };
}
