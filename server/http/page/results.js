// The hosts of a run, grouped by result. Each group shows its output once.

import { events, get } from "./api.js";
import { badge, bytes, count, errorNote, fill, follow, h, place, someOf } from "./dom.js";
import { outputBox, tailOf } from "./output.js";
import { ORDER, hostState } from "./runs.js";
import { outcome } from "./tasks.js";

const TAIL = 16 << 10; // bytes of each stream; the cluster keeps this much without the agent
const LOADED = 10; // outputs that load without a click
const READERS = 2; // browsers open only six connections to a node
const READ_MS = 20000;
const UNFINISHED = "These hosts came first, because an earlier run did not finish there.";
const RESUMED = "The command succeeded in an earlier run and was not repeated.";

/** @type {Record<string, string>} */
const INSTEAD_OF_OUTPUT = {
  running: "Select a host to open its task.",
  private: "The output is private. Only its submitter can read it, once, by selecting a host.",
  hidden: "Your roles do not allow you to read this output.",
  secret:
    "The output may contain a secret. The run's owner and administrators can read it by " +
    "selecting a host.",
  pruned: "The task records and their output are no longer kept.",
  unknown: "No result was reported. The command may have run, so check the host.",
  mixed: "These hosts have different outputs. Select a host to read its output.",
};

/**
 * Fetches an output that the run's events did not include.
 * @param {string} id  of the task @param {HTMLElement} parent @param {AbortSignal} signal
 */
async function readOutput(id, parent, signal) {
  const path = `/v1/tasks/${encodeURIComponent(id)}`;
  const limit = AbortSignal.any([signal, AbortSignal.timeout(READ_MS)]);
  const task = await get(path, limit);
  const box = outputBox(`Output of ${task.agent}`);
  const cursor = tailOf(task, TAIL);
  if (cursor) box.remark(`[Last ${bytes(TAIL)} shown. Select a host to see more.]`);
  fill(parent, box.node);
  for await (const e of events(`${path}/events`, cursor, limit, () => {}))
    if (e.event === "output" || e.event === "gap") box.add(e);
  limit.throwIfAborted();
  box.end();
}

/** @param {any} content  from the run's events @param {string} agent */
function wholeOutput(content, agent) {
  const box = outputBox(`Output of ${agent}`);
  for (const stream of ["stdout", "stderr"]) {
    const data = { stream, data: content[stream], data_base64: content[`${stream}_base64`] };
    if (data.data || data.data_base64) box.add({ event: "output", data });
  }
  box.end();
  return box.node;
}

/** @param {any} group @param {any} run */
function heading(group, run) {
  const ended = outcome(group);
  const reason = group.reason === `exit code ${group.exit_code}` ? "" : group.reason;
  const state = group.state === "unknown" ? "with unknown outcome" : hostState(group.state, run);
  const same = group.output === "same" && group.count > 1;
  const hosts = group.hosts.map((/** @type {any} */ { agent, task }) =>
    h("a", { href: task ? place("tasks", task) : place("agents", agent) }, agent),
  );
  return [
    h(
      "h3",
      {},
      group.step && `${group.step}:`,
      badge(group.state, `${count(group.count, "host")} ${state}`),
      h("span", { class: "soft" }, [ended, same && "identical output"].filter(Boolean).join(", ")),
    ),
    h("div", { class: "hosts" }, someOf(hosts, group.count)),
    group.unfinished && h("div", { class: "soft" }, group.resumed ? RESUMED : UNFINISHED),
    [group.note, reason, !group.late_result && INSTEAD_OF_OUTPUT[group.output]].map(
      (text) => text && h("div", { class: "soft" }, text),
    ),
    group.output === "none" && ended && h("div", { class: "soft" }, "No output."),
  ];
}

/** @param {AbortSignal} signal */
export function results(signal) {
  const loading = h("div", { class: "soft" }, "Loading the results\u2026");
  const node = h("div", {}, loading);
  /** @type {Map<string, {section: HTMLElement, head: HTMLElement}>} */
  let known = new Map();
  /** @type {{task: string, parent: HTMLElement}[]} */
  const queue = [];
  /** The sections that loaded their output without a click. @type {WeakSet<HTMLElement>} */
  const automatic = new WeakSet();
  let reading = 0;

  async function work() {
    reading++;
    for (let next; !signal.aborted && (next = queue.shift()); ) {
      const { task, parent } = next;
      await readOutput(task, parent, signal).catch((error) => {
        const late = { message: "The output did not arrive in time." };
        parent.querySelector(".loading")?.remove();
        parent.append(errorNote(error.name === "TimeoutError" ? late : error));
        const again = h("button", { onclick: () => load(task, parent) }, "Try again");
        if (error.status !== 403) parent.append(again);
      });
    }
    reading--;
  }

  /** @param {string} task @param {HTMLElement} parent */
  function load(task, parent) {
    fill(parent, h("div", { class: "soft loading" }, "Loading the output\u2026"));
    queue.push({ task, parent });
    if (reading < READERS) work();
  }

  /** @param {any} group @param {any} content @param {boolean} now  show it without a click */
  function create(group, content, now) {
    const [head, text] = [h("div"), h("div")];
    const section = h("div", { class: "group" }, head, text);
    const open = () =>
      content ? fill(text, wholeOutput(content, group.agent)) : load(group.task, text);
    if (group.task && now) {
      automatic.add(section);
      open();
    } else if (group.task) fill(text, h("button", { onclick: open }, "Show the output"));
    return { section, head };
  }

  /** @param {import("./run_model.js").RunModel} model */
  function show(model) {
    if (!model.loaded) return;
    loading.remove();
    const run = model.run;
    const next = new Map();
    let loaded = 0;
    for (const group of model.groups(ORDER)) {
      const key = `${group.hosts[0].agent} ${group.task} ${group.key}`;
      const entry = known.get(key) ?? create(group, model.content(group), loaded < LOADED);
      if (automatic.has(entry.section)) loaded++;
      follow(entry.head, [group, run.finished_ms], () => heading(group, run));
      next.set(key, entry);
    }
    for (const [key, { section }] of known) if (!next.has(key)) section.remove();
    known = next;
    // Moving a section would reset the scroll position of its output.
    [...next.values()].forEach(({ section }, i) => {
      if (node.children[i] !== section) node.insertBefore(section, node.children[i] ?? null);
    });
    queue.splice(0, queue.length, ...queue.filter(({ parent }) => node.contains(parent)));
  }
  return { node, show };
}
