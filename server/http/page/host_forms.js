// #/new/host : the command that adds a host. #/agents/ID/labels : the labels of one.

import { ask, get } from "./api.js";
import { labelLinks } from "./agents.js";
import { count, fill, h, leaveFor, place, when } from "./dom.js";
import {
  NUMBER,
  TEXT,
  actionForm,
  copyBox,
  folded,
  formView,
  inputFor,
  labelled,
  requireAdmin,
  rowList,
  valueOf,
} from "./form.js";

/** @type {import("./form.js").Type} */
export const HOURS = { ...NUMBER, read: (text) => Number(text) * 3600000 };

/** @param {Record<string, string>} labels */
function labelRows(labels) {
  const rows = rowList("label", Object.entries(labels), (saved) => {
    const key = inputFor(TEXT, saved?.[0], { required: true });
    const value = inputFor(TEXT, saved?.[1]);
    const shownFirst = value.value; // an input drops line breaks
    const valueNow = () => (saved && value.value === shownFirst ? saved[1] : value.value.trim());
    return {
      fields: [labelled("Key", key), labelled("Value", value)],
      read: () => [key.value.trim(), valueNow()],
    };
  });
  function read() {
    const all = new Map();
    for (const [key, value] of rows.read()) {
      if (all.has(key)) throw { message: `The key ${key} appears twice`, hint: "remove one" };
      all.set(key, value);
    }
    return all;
  }
  return { node: rows.node, read };
}

/** Replaces a form with its new secret. @param {HTMLElement} box @param {any} parts */
export function showOnce(box, parts) {
  fill(box, parts);
  box.querySelector("button")?.focus();
}

/** @type {import("./main.js").View} */
export async function addHost() {
  requireAdmin("add hosts");
  const labels = labelRows({});
  const [uses, valid] = [inputFor(NUMBER), inputFor(HOURS)];
  async function create() {
    const body = {
      labels: Object.fromEntries(labels.read()),
      uses: valueOf(uses, NUMBER),
      valid_ms: valueOf(valid, HOURS),
    };
    const { command, expires_ms: expires } = await ask("POST", "/v1/join-tokens", { body });
    showOnce(box, [
      h("p", {}, "Install the nodelink-agent package on the host. Then run this there as root:"),
      copyBox(command, "command"),
      h(
        "div",
        { class: "note" },
        `The command is shown only once. Keep it private. It works for `,
        [count(body.uses ?? 1, "host"), ", and expires ", when(expires), "."],
      ),
      h("p", {}, "If the host reaches the nodes through a proxy, use the proxy's address instead."),
      h("p", {}, h("a", { href: place("agents") }, "View the hosts")),
    ]);
  }
  const form = actionForm(
    create,
    "Create the join command",
    place("agents"),
    h("p", {}, "A host joins the cluster with one command. Labels help you select it later."),
    labels.node,
    folded(
      "More hosts, or more time",
      labelled("Number of hosts", uses, "If empty, one."),
      labelled("Hours until the command expires", valid, "If empty, one."),
    ),
  );
  const box = h("div", { class: "narrow" }, form);
  return formView("Add a host", box);
}

/** Those that the cluster has set, and the host's own. @param {string} url @param {any} signal */
async function readLabels(url, signal) {
  const { labels, label_sources: sources } = (await get(url, signal)).agent;
  const from = (/** @type {boolean} */ host) =>
    new Map(Object.entries(labels).filter(([key]) => (sources[key] === "agent") === host));
  return [from(false), from(true)];
}

/** @type {import("./main.js").View} */
export async function labelHost({ path: [, id], signal }) {
  requireAdmin("label hosts");
  const url = `/v1/agents/${encodeURIComponent(id)}`;
  const [before, own] = await readLabels(url, signal);
  const rows = labelRows(Object.fromEntries(before));

  // Only the differences are sent, so that a colleague's change of another label stays.
  async function save() {
    const now = rows.read();
    const changed = [...now].filter(([key, value]) => before.get(key) !== value);
    const remove = [...before.keys()].filter((key) => !now.has(key));
    const keys = [...changed.map(([key]) => key), ...remove];
    const [stored] = await readLabels(url, signal);
    const newer = keys.find((key) => ![before.get(key), now.get(key)].includes(stored.get(key)));
    if (newer)
      throw { message: `Someone else has changed the label ${newer}`, hint: "reload this page" };
    const body = { labels: Object.fromEntries(changed), remove };
    if (keys.length > 0) await ask("POST", `${url}/labels`, { body });
    leaveFor(signal, place("agents", id), true);
  }
  const ownText = "Set by the host itself, unless a label above has the same key: ";
  return formView(
    `Labels of ${id}`,
    actionForm(
      save,
      "Save the labels",
      place("agents", id),
      h("p", {}, "Labels decide which jobs, schedules and roles apply to this host."),
      rows.node,
      own.size > 0 && h("div", {}, ownText, labelLinks(Object.fromEntries(own))),
    ),
  );
}
