// The hosts of a run by batch, and the output of one of them while it runs.

import { events, get } from "./api.js";
import { badge, count, errorNote, fill, follow, h, place, whole } from "./dom.js";
import { outputBox, streamStatus, tailOf } from "./output.js";
import { ORDER, hostState, summary } from "./runs.js";

const ROWS_MAX = 12; // with more batches, the finished ones share a row, and so do the later ones
const NAMED_MAX = 48; // a larger row is a map, and names only hosts that need attention
const NOTABLE_MAX = 12;
const DENSE = 500;
const QUIET = ["succeeded", "waiting"];

/** @typedef {{first: number, last: number, hosts: any[], phase: string}} Row */

/** @param {any[]} hosts */
function phaseOf(hosts) {
  if (hosts.every((host) => host.state === "waiting")) return "later";
  return hosts.some((host) => ["running", "waiting"].includes(host.state)) ? "open" : "finished";
}

/** @param {import("./run_model.js").RunModel} model */
function rowsOf({ batches, hosts: all, used }) {
  const counts = used === all ? null : new Set(used);
  /** @type {Row[]} */
  const rows = [];
  let start = 0;
  batches.forEach((size, i) => {
    const hosts = all.slice(start, (start += size)).filter((host) => counts?.has(host) ?? true);
    if (hosts.length === 0) return;
    const [phase, previous] = [phaseOf(hosts), rows.at(-1)];
    const alike = previous?.phase === phase && previous.hosts[0].step === hosts[0].step;
    if (batches.length > ROWS_MAX && previous && alike) {
      previous.last = i + 1;
      for (const host of hosts) previous.hosts.push(host);
    } else rows.push({ first: i + 1, last: i + 1, hosts, phase });
  });
  return rows;
}

/** @param {any} host @param {any} run */
const describe = (host, run) =>
  `${host.agent}: ${hostState(host.state, run)}${host.note && ` (${host.note})`}`;

/** @typedef {(host: any) => void} Select */

/** @param {any} host @param {any} run @param {Select} select */
function chip(host, run, select) {
  const title = describe(host, run);
  const common = { class: `host ${host.state}`, title };
  const name = badge(host.state, host.agent);
  return host.task
    ? h("button", { ...common, "aria-label": title, onclick: () => select(host) }, name)
    : h("span", { ...common, role: "img", "aria-label": title }, name);
}

/** A square for each host. An update touches only the changed ones. @param {Select} select */
function hostMap(select) {
  /** @type {HTMLElement[]} */
  const cells = [];
  /** @type {any[]} */
  let drawn = [];
  /** @type {any} */
  let current = null;
  const hostAt = (/** @type {any} */ event) => drawn[cells.indexOf(event.target)];
  const node = h("div", {
    role: "img",
    onclick: (/** @type {any} */ event) => hostAt(event) && select(hostAt(event)),
    onmouseover: (/** @type {any} */ event) => {
      if (hostAt(event)) event.target.title = describe(hostAt(event), current);
    },
  });

  /** @param {any[]} hosts @param {any} run @param {string} label */
  function show(hosts, run, label) {
    node.className = hosts.length > DENSE ? "map dense" : "map";
    node.hidden = hosts.length === 0;
    node.setAttribute("aria-label", label);
    for (const cell of cells.splice(hosts.length)) cell.remove();
    hosts.forEach(({ state }, i) => {
      cells[i] ??= node.appendChild(document.createElement("i"));
      if (drawn[i]?.state !== state) cells[i].className = state;
    });
    [drawn, current] = [hosts, run];
  }
  return { node, show };
}

/** @param {Select} select */
function batchRow(select) {
  const [head, chips, map] = [h("div"), h("div", { class: "chips" }), hostMap(select)];
  const node = h("div", { class: "batch" }, head, h("div", {}, map.node, chips));

  /** @param {Row} row @param {any} run @param {boolean} only  the run has no other batch */
  function show({ first, last, hosts, phase }, run, only) {
    /** @type {Record<string, number>} */
    const agents = {};
    for (const { state } of hosts) agents[state] = (agents[state] ?? 0) + 1;
    const text = summary({ ...run, agents, unused: 0 });
    const name =
      first === last ? `Batch ${whole(first)}` : `Batches ${whole(first)} to ${whole(last)}`;
    const { step } = hosts[0];
    const title = (step ? `${step}: ` : "") + (only ? count(hosts.length, "host") : name);
    follow(head, [title, text], () => [h("b", {}, title), h("div", { class: "soft" }, text)]);
    const large = hosts.length > NAMED_MAX;
    // An empty map would only push the output down.
    map.show(large && phase !== "later" ? hosts : [], run, text);
    const named = large
      ? ORDER.filter((state) => agents[state] > 0 && !QUIET.includes(state))
          .flatMap((state) => hosts.filter((host) => host.state === state))
          .slice(0, NOTABLE_MAX)
      : hosts;
    follow(chips, [named, run.finished_ms], () => named.map((host) => chip(host, run, select)));
  }
  return { node, show };
}

/** Follows only one task, because browsers open few connections. @param {AbortSignal} signal */
function liveOutput(signal) {
  const node = h("div");
  let stop = new AbortController();
  let following = "";

  /** @param {any} host @param {HTMLElement} said @param {AbortSignal} both */
  async function read(host, said, both) {
    const path = `/v1/tasks/${encodeURIComponent(host.task)}`;
    const task = await get(path, both);
    both.throwIfAborted();
    if (task.private) return fill(said, "The output is private."); // reading would delete it
    const box = outputBox(`Live output (${host.agent})`);
    const cursor = tailOf(task);
    if (cursor) box.remark("[Only the end is shown.]");
    node.append(box.node);
    /** @param {boolean} live @param {string} from @param {any} [problem] */
    const told = (live, from, problem) => fill(said, streamStatus(live, problem));
    for await (const e of events(`${path}/events`, cursor, both, told))
      if (e.event === "output" || e.event === "gap") box.add(e);
    box.end();
    fill(said, "ended");
  }

  /** @param {any} host  or nothing */
  function show(host) {
    if ((host?.task ?? "") === following) return;
    following = host?.task ?? "";
    stop.abort();
    stop = new AbortController();
    if (!following) return fill(node);
    const said = h("div", { class: "soft" });
    const link = h("a", { class: "right", href: place("tasks", host.task) }, "Open the task");
    fill(node, h("div", { class: "bar" }, h("h2", {}, `Watching ${host.agent}`), said, link));
    const both = AbortSignal.any([signal, stop.signal]);
    read(host, said, both).catch((error) => both.aborted || fill(said, errorNote(error)));
  }
  return { node, show };
}

/** @param {AbortSignal} signal */
export function rollout(signal) {
  const grid = h("div", { class: "batches" });
  const output = liveOutput(signal);
  const node = h("div", { hidden: true }, h("h2", {}, "Progress"), grid, output.node);
  /** @type {ReturnType<typeof batchRow>[]} */
  const views = [];
  let [watched, pinned] = [-1, false];

  /** @param {any} host */
  function select(host) {
    if (!host.task) return;
    [watched, pinned] = [host.index, true];
    output.show(host);
    output.node.scrollIntoView({ block: "nearest" });
  }

  /** Until the user selects a host, the output follows one that runs. @param {any[]} hosts */
  function watch(hosts, over = false) {
    const runs = (/** @type {any} */ host) => host?.state === "running" && host.task;
    const same = hosts.find((host) => host.index === watched);
    const host = pinned || runs(same) ? same : (hosts.find(runs) ?? (over ? null : same));
    watched = host?.index ?? -1;
    output.show(host);
  }

  /** @param {import("./run_model.js").RunModel} model */
  function show(model) {
    if (!model.loaded) return;
    const [{ run, used: hosts }, rows] = [model, rowsOf(model)];
    for (const view of views.splice(rows.length)) view.node.remove();
    rows.forEach((row, i) => {
      if (!views[i]) grid.append((views[i] = batchRow(select)).node);
      views[i].show(row, run, rows.length === 1 && row.first === row.last);
    });
    node.hidden = hosts.length <= (run.finished_ms && !pinned ? 1 : 0);
    watch(hosts, run.finished_ms > 0);
  }
  return { node, show };
}
