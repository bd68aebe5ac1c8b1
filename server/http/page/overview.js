// #/ : the cluster's health, its active runs, its recent failures and its nodes.

import { activeRuns } from "./active.js";
import { advice, blockedNotes } from "./advice.js";
import { blockedNodes, get, getFromAll, learnNodes, needsReload } from "./api.js";
import { badge, duration, errorNote, fill, follow, h, place, whole } from "./dom.js";
import { failures } from "./failures.js";
import { alone, keepFresh } from "./live.js";
import { runButton } from "./runs.js";
import { table } from "./table.js";

const LAG_MAX = 1000; // log entries; beyond that it shows
const ASK_MS = 5000; // nothing tells when a node dies
/** @type {Record<string, [string, string]>} */
const HEALTH = {
  healthy: ["ok", "Healthy"],
  degraded: ["degraded", "Degraded"],
  "no-quorum": ["no quorum", "No quorum"],
};

/** @param {number} n @param {string} what @param {string} href @param {string} [look] */
function figure(n, what, href, look) {
  return h("a", { href, class: n > 0 && look }, h("b", {}, whole(n)), h("span", {}, what));
}

/** @param {any} view */
function figures({ agents: a, tasks: t }) {
  const tasks = (/** @type {string[]} */ ...state) => place("tasks", { state });
  return h(
    "div",
    { class: "figures" },
    figure(a.connected, "hosts connected", place("agents")),
    figure(
      a.disconnected + a.unreachable + a.lost,
      "hosts disconnected",
      place("agents", { state: ["disconnected", "unreachable", "lost"] }),
      "warn",
    ),
    figure(t.running, "tasks running", tasks("running")),
    figure(t.pending + t.dispatched, "tasks waiting", tasks("pending", "dispatched")),
    figure(t.unknown, "outcome unknown", tasks("unknown"), "warn"),
    figure(t.terminal, "tasks finished", place("tasks")),
  );
}

/** Whole minutes: less changes all the time. @param {number} ms */
function upFor(ms) {
  if (ms < 60000) return "< 1 min";
  return duration(Math.floor(ms / 60000) * 60000).replace(/ 0 s$/, "");
}

function nodesTable() {
  const known = (/** @type {any} */ value) => value ?? "\u2013";
  return table(
    "Nodes",
    [
      { name: "Node", of: (n) => h("b", {}, n.name), look: "tight" },
      { name: "State", of: (n) => badge(n.state, n.state.replace("-", " ")), look: "tight" },
      { name: "Role", of: (n) => n.role },
      {
        name: "Lag",
        look: "number",
        of: (n) => (n.lag > LAG_MAX ? h("b", {}, n.lag) : known(n.lag)),
      },
      { name: "Hosts", look: "number", of: (n) => known(n.agents) },
      { name: "Uptime", look: "number wide", of: (n) => known(n.up) },
      { name: "Version", look: "wide", of: (n) => known(n.version) },
      { name: "Address", of: (n) => h("span", { class: "mono" }, n.address), look: "wide" },
    ],
    () => "No nodes are known.",
    (n) => n.name,
  );
}

/** @param {any} n  a node of /v1/status or /v1/cluster @param {string | null} leader */
const nodeRow = (n, leader) => ({
  name: n.name,
  address: n.address,
  state: n.state ?? "checking",
  role: n.role !== "voter" ? n.role : n.name === leader ? "leader" : "\u2013",
  lag: n.lag,
  agents: n.version ? n.agents : null,
  version: n.version,
  up: n.version ? upFor(n.uptime_ms) : null,
});

/**
 * A node without a quorum may be the one that is cut off, so another node may know better.
 * @param {AbortSignal} signal
 */
async function readStatus(signal) {
  const status = await get("/v1/status", signal);
  if (status.health !== "no-quorum") return status;
  const { replies } = await getFromAll("/v1/status", signal).catch(() => ({ replies: [] }));
  return replies.find((reply) => reply.health !== "no-quorum") ?? status;
}

/** @type {import("./main.js").View} */
export async function overview(page) {
  const title = h("h1", { tabindex: "-1" });
  const health = h("span", {}, badge("checking", "Checking\u2026"));
  const actions = h("div", { class: "actions" });
  const [top, blocked, counts] = [h("div"), h("div"), h("div")];
  const nodes = nodesTable();
  /** @type {any} */
  let status = null;
  const failed = failures(page.signal, () => status);
  const active = activeRuns(page.signal, () => status);

  /** @param {any[]} all  nodes of /v1/status */
  async function showBlocked(all) {
    const urls = await blockedNodes(all.filter((n) => n.state === "ok").map((n) => n.http_url));
    const some = all.filter((n) => urls.includes(n.http_url));
    follow(blocked, [urls, urls.map(needsReload)], () => blockedNotes(some));
  }

  /** @param {any} reply */
  function showStatus(reply) {
    const changed = (/** @type {(s: any) => any} */ of) =>
      JSON.stringify(of(reply)) !== JSON.stringify(of(status));
    const outdated = changed((s) => [s.health === "no-quorum", s.notifications]);
    const notes = advice((status = reply));
    learnNodes(status.nodes.map((/** @type {any} */ n) => n.http_url));
    follow(
      top,
      notes.map((note) => note.map((part) => part.textContent || part)),
      () => notes.map(([look, ...text]) => h("div", { class: `note ${look}` }, text)),
    );
    fill(health, badge(...HEALTH[status.health]));
    follow(counts, [status.agents, status.tasks], () => figures(status));
    nodes.show(status.nodes.map((/** @type {any} */ n) => nodeRow(n, status.leader)));
    showBlocked(status.nodes);
    if (outdated) failed.refresh();
  }

  /** @param {any} error */
  function showUnknown(error) {
    fill(health, badge("unknown", "Status unknown"));
    // If no node responds, the banner above the page explains why.
    follow(top, error.message, () => error.status !== 0 && errorNote(error));
    follow(blocked, [], () => null);
    nodes.show(
      status.nodes.map((/** @type {any} */ { name, address }) =>
        nodeRow({ name, address, role: "\u2013", state: "unknown" }, null),
      ),
    );
  }

  // This node's own view comes at once. The status takes seconds if another node hangs.
  status = await get("/v1/cluster", page.signal);
  learnNodes(status.nodes.map((/** @type {any} */ n) => n.http_url));
  fill(title, status.cluster || "Cluster");
  fill(actions, runButton(""));
  fill(counts, figures(status));
  nodes.show(status.nodes.map((/** @type {any} */ n) => nodeRow(n, status.leader)));

  const refreshStatus = alone(() => readStatus(page.signal).then(showStatus, showUnknown));
  const refreshFailures = alone(failed.refresh);
  const refreshActive = alone(active.refresh);
  const refresh = async () => {
    await Promise.all([refreshStatus(), refreshFailures(), refreshActive()]);
  };
  refresh();
  keepFresh(page.signal, refreshStatus);
  keepFresh(page.signal, refreshFailures, ({ data }) => /failed|timed_out/.test(data.state));
  keepFresh(page.signal, refreshActive, ({ event }) => event !== "agent");
  page.every(ASK_MS, refresh);
  return {
    title: "Overview",
    body: [
      h("div", { class: "head" }, title, health, actions),
      top,
      counts,
      active.node,
      failed.node,
      h("h2", {}, "Nodes"),
      blocked,
      nodes.node,
    ],
  };
}
