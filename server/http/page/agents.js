// #/agents : the hosts, filtered by the nodes. #/agents/ID : one of them.

import { ask, get } from "./api.js";
import {
  badge,
  bytes,
  confirmed,
  errorNote,
  fields,
  fill,
  fixedButton,
  follow,
  h,
  notices,
  place,
  when,
} from "./dom.js";
import { keepFresh, latest } from "./live.js";
import { LABEL, pager, search } from "./search.js";
import { runButton } from "./runs.js";
import { table } from "./table.js";
import { shellButton } from "./terminal.js";
import { taskColumns } from "./tasks.js";
import { may } from "./who.js";

const PAGE = 100;
const TASKS = 50;
const POLL_MS = 5000; // a pause or a new label sends no event

/** Each leads to all that have it. @param {Record<string, string>} labels */
export function labelLinks(labels) {
  return Object.entries(labels).map(([key, value]) =>
    h(
      "a",
      { class: "tag", href: place("agents", { label: `${key}=${value}` }) },
      `${key}=${value}`,
    ),
  );
}

/** An agent's labels, by who set them. @param {any} a */
function labelFields({ labels, label_sources: sources }) {
  if (Object.keys(labels).length === 0) return [["Labels", "none"]];
  const from = (/** @type {string} */ source) => {
    const own = Object.entries(labels).filter(([key]) => sources[key] === source);
    return own.length > 0 ? labelLinks(Object.fromEntries(own)) : "";
  };
  return [
    ["Labels set by the cluster", from("cluster")],
    ["Labels set by the host", from("agent")],
  ];
}

/** What the agent reported about its host. Stock agents report nothing. @param {any} a */
function factFields({ facts: f }) {
  if (!f) return [];
  return [
    ["Operating system", `${f.os} ${f.os_version}`.trim()],
    ["Kernel", f.kernel],
    ["Architecture", f.arch],
    ["CPUs", f.cpus || ""],
    ["Memory", f.memory_bytes ? bytes(f.memory_bytes) : ""],
    ["Booted", f.boot_ms ? when(f.boot_ms) : ""],
  ];
}

/** @param {any} a */
const sinceOf = (a) =>
  a.state === "connected" || !a.disconnected_ms ? a.connected_ms : a.disconnected_ms;

const STATES = {
  "": "Any",
  connected: "Connected",
  disconnected: "Reconnecting",
  unreachable: "Unreachable",
  lost: "Lost",
};

/**
 * The agents of a list as a selection, for a run; "": there is none that means just these. A label
 * is one by itself; of another filter that is so for their names, if all are here.
 * @param {URLSearchParams} query @param {any} reply
 */
function selected(query, reply) {
  const filters = [...query].filter(([key, value]) => key !== "page" && value);
  if (filters.length === 0) return "*";
  const [[key, value]] = filters;
  if (filters.length === 1 && key === "label" && /^[\w.:-]+=[\w.:-]+$/.test(value)) return value;
  if (reply.total !== reply.agents.length) return "";
  return reply.agents
    .filter((/** @type {any} */ a) => a.has_token) // else no pattern means it either
    .map((/** @type {any} */ a) => a.id)
    .join(",");
}

const addButton = () =>
  may("admin") && h("a", { class: "button", href: place("new", "host") }, "Add a host");

/** @type {import("./main.js").View} */
export async function agents(page) {
  const rows = table(
    "Hosts",
    [
      {
        name: "Host",
        sorted: "ascending",
        of: (a) => h("a", { href: place("agents", a.id) }, a.id),
      },
      {
        name: "State",
        look: "tight",
        of: (a) => [
          badge(a.state),
          a.paused && " (paused)",
          !!a.disk_error && " (disk error)",
          a.outdated && " (outdated)",
        ],
      },
      { name: "Since", look: "tight", of: (a) => when(sinceOf(a)) },
      { name: "Running", look: "number", of: (a) => a.tasks_running },
      { name: "Labels", look: "wide", of: (a) => labelLinks(a.labels) },
      { name: "Machine name", look: "wide", of: (a) => a.hostname },
      { name: "Version", look: "wide", of: (a) => a.version },
    ],
    () =>
      [...page.query.values()].some(Boolean)
        ? "No hosts match. Remove a filter."
        : ["No hosts yet. ", addButton() || "An administrator can add one."],
  );
  const refused = h("div", {});
  const more = h("div", { class: "more" });
  const actions = h("div", { class: "actions" });
  const form = search(page, [
    { key: "search", name: "Name contains", type: "search" },
    LABEL,
    { key: "state", name: "State", choices: STATES },
  ]);

  const refresh = latest(
    () => {
      const query = new URLSearchParams([
        ...[...page.query].filter(([, text]) => text),
        ["limit", String(PAGE)],
        ["count", "true"],
        ["natural_order", "true"],
      ]);
      return get("/v1/agents?" + query, page.signal);
    },
    (reply) => {
      rows.show(reply.agents);
      const warnings = (reply.warnings ?? []).join(" ");
      follow(refused, warnings, () => warnings && h("div", { class: "note warn" }, warnings));
      form.counted(reply.total, false, "host");
      fill(more, pager(page, reply.next_page, "First", "Next"));
      const these = selected(page.query, reply);
      follow(actions, these, () => [
        addButton(),
        these && runButton(these, "Run a command on these\u2026"),
      ]);
    },
  );
  await refresh();
  keepFresh(page.signal, refresh);
  return {
    title: "Hosts",
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Hosts"), actions),
      refused,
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

/** @param {any} a */
function warnings(a) {
  const [one, two] = a.shared_by;
  const [copy] = two ? a.copies : [];
  return [
    a.outdated &&
      h(
        "div",
        { class: "note warn" },
        `The agent is outdated (version ${a.version}), so it runs only plain commands. `,
        "Upgrade it with nodelink agent upgrade.",
      ),
    a.disk_error &&
      h(
        "div",
        { class: "note warn" },
        `The agent can't write its journal: ${a.disk_error}. Only administrators can run commands.`,
      ),
    a.disk_low &&
      h("div", { class: "note warn" }, "The disk is nearly full. Little task output is kept."),
    a.restart_pending &&
      h(
        "div",
        { class: "note warn" },
        "Restart pending. The agent replaces its supervisor when no task is running.",
      ),
    a.config_error &&
      h(
        "div",
        { class: "note warn" },
        "The agent does not use all of its configuration: ",
        a.config_error,
      ),
    a.paused &&
      h(
        "div",
        { class: "note warn" },
        "Paused: ",
        a.paused,
        ". It starts no new tasks until you resume it.",
      ),
    a.state !== "connected" &&
      h(
        "div",
        { class: "note warn" },
        "Not connected",
        a.disconnect_reason && [": ", a.disconnect_reason],
        ". Check that nodelink-agent is running on the host.",
      ),
    copy &&
      h(
        "div",
        { class: "note bad" },
        `${copy.hostname} (${copy.address}) is refused as a copy of this host. Run `,
        `nodelink-agent join on the copy, or let it replace this host with nodelink agent accept.`,
      ),
    two &&
      !copy &&
      h(
        "div",
        { class: "note bad" },
        `${one.hostname} (${one.address}) and ${two.hostname} (${two.address}) both use this `,
        "agent ID. Give one of them its own ID and state directory.",
      ),
  ];
}

/**
 * @param {any} a @param {import("./dom.js").Notices} said @param {AbortSignal} signal
 * @param {() => Promise<void>} refresh
 */
function adminButtons(a, { reporting }, signal, refresh) {
  const path = `/v1/agents/${encodeURIComponent(a.id)}`;
  const pause = reporting(async () => {
    const reason = h("input", { value: "maintenance", autocomplete: "off" });
    const text = [
      h("p", {}, "Running tasks continue. New tasks wait, and runs skip this host."),
      h("div", { class: "stack" }, h("label", {}, "Reason", reason)),
    ];
    if (!(await confirmed(signal, `Pause ${a.id}?`, text, "Pause the host"))) return;
    const why = encodeURIComponent(reason.value.trim());
    await ask("POST", `${path}/pause${why && "?reason=" + why}`);
    await refresh();
  });
  return [
    fixedButton("Pause\u2026", !a.paused, pause),
    h("a", { class: "button", href: place("agents", a.id, "labels") }, "Edit labels"),
  ];
}

/** @type {import("./main.js").View} */
export async function agent(page) {
  const id = page.path[1];
  const top = h("div");
  const said = notices();
  const rows = table(
    `Tasks of ${id}`,
    taskColumns({ agent: true }),
    () => "No tasks in the retained history.",
  );

  const where = encodeURIComponent(id);
  const resume = said.reporting(() => ask("POST", `/v1/agents/${where}/resume`).then(refresh));

  async function refresh() {
    const [reply, list] = await Promise.allSettled([
      get(`/v1/agents/${where}`, page.signal),
      get(`/v1/tasks?agent=${where}&brief=true&limit=${TASKS}`, page.signal),
    ]);
    if (list.status === "fulfilled") rows.show(list.value.tasks);
    else fill(rows.node, errorNote(list.reason));
    if (reply.status === "rejected") {
      // The tasks of a deleted agent remain in the history.
      const known = top.firstChild || (list.status === "fulfilled" && list.value.tasks.length > 0);
      if (reply.reason.status !== 404 || !known) throw reply.reason;
      follow(top, null, () => [
        h("div", { class: "head" }, h("h1", { tabindex: "-1" }, id), badge("deleted")),
        h("div", { class: "note warn" }, "This host was deleted, or you may no longer see it."),
      ]);
      return;
    }
    const a = reply.value.agent;
    said.about([a.state, a.paused]);
    follow(top, a, () => [
      h(
        "div",
        { class: "head" },
        h("h1", { tabindex: "-1" }, a.id),
        badge(a.state),
        h(
          "div",
          { class: "actions" },
          may("admin") && adminButtons(a, said, page.signal, refresh),
          shellButton(a, said, page.signal),
          runButton(a.id),
        ),
      ),
      warnings(a),
      a.paused && may("admin") && h("p", {}, h("button", { onclick: resume }, "Resume")),
      fields([
        ["Since", when(sinceOf(a))],
        ...labelFields(a),
        ["Machine", `${a.hostname} (${a.address})`],
        ...factFields(a),
        ["Connected to", a.node],
        [
          "Tasks",
          `${a.tasks_running} running, ${a.tasks_submitted} submitted, ` +
            `${a.tasks_finished} finished` +
            (a.capacity ? `; at most ${a.capacity} at once` : ""),
        ],
        ["Agent version", a.version],
        ["Supervisor version", a.supervisor_version],
      ]),
    ]);
  }
  await refresh();
  keepFresh(page.signal, refresh, ({ data }) => data.agent === id || data.id === id);
  page.every(POLL_MS, refresh);
  return {
    title: id,
    body: [
      said.node,
      top,
      h(
        "div",
        { class: "bar" },
        h("h2", {}, "Tasks"),
        h("a", { class: "right", href: place("tasks", { agent: id }) }, "View all"),
      ),
      rows.node,
    ],
  };
}
