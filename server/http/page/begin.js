// #/run : a command on a selection of hosts. Nothing begins before it was shown where.

import { ask, get, newId } from "./api.js";
import { confirmed, count, errorNote, fill, h, leaveFor, place } from "./dom.js";
import { latest } from "./live.js";
import { hostsText, ifPlan, planText } from "./plan.js";

const NAMED = 8;
const TYPING_MS = 250;
const PLAN_MS = 600;
const SELECTOR_HINT = "Names, patterns (web-*), labels (role=db), exclusions (!web-3), * for all.";

/** What a selection stands for now. @param {string} on @param {AbortSignal} [signal] */
async function chosen(on, signal) {
  const query = new URLSearchParams({ selection: on, count: "true", limit: String(NAMED) });
  const reply = await get("/v1/agents?" + query, signal);
  const names = reply.agents.map((/** @type {any} */ a) => a.id);
  const rest = reply.total - names.length;
  return { total: reply.total, text: names.join(", ") + (rest > 0 ? ` and ${rest} more` : "") };
}

/**
 * A field for a selector, and below it the hosts that match.
 * @param {AbortSignal} signal @param {string} [ifEmpty]  starts the hint of an optional field
 */
export function selection(signal, value = "", name = "Target hosts", ifEmpty = "") {
  const said = h("span", { class: "soft", role: "status" });
  const input = h("input", {
    name: "selection",
    value,
    required: !ifEmpty,
    spellcheck: "false",
    autocomplete: "off",
  });
  let timer = 0;
  const look = latest(
    async () => {
      const on = input.value.trim();
      if (!on) return ifEmpty + SELECTOR_HINT;
      try {
        const { total, text } = await chosen(on, signal);
        return total === 0 ? "No hosts match." : `${count(total, "host")}: ${text}`;
      } catch (/** @type {any} */ error) {
        return error.message;
      }
    },
    (text) => fill(said, text),
  );
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(look, TYPING_MS);
  });
  look();
  return { node: h("div", {}, h("label", {}, name, input), said), input };
}

/** "1, 10%, 50%" as the API takes it. @param {string} text */
export const batchesOf = (text) =>
  text
    .split(",")
    .map((t) => t.trim())
    .filter(Boolean);

/**
 * What a form runs.
 * @typedef {object} Work
 * @property {string} title
 * @property {any} fields  where it is typed
 * @property {() => any} spec  as the API takes it
 * @property {string} [timeout]  what holds if none is given
 * @property {string} [rules]  the hint for empty rollout fields; the form then shows its plan
 * @property {any} [actions]  buttons beside the title
 * @property {string} [only]  the agents that it is for
 * @property {boolean} [fixed]  the user can change neither the agents nor the rules
 * @property {any} [above] @property {any} [below]  more content around the form
 */

/** @type {import("./main.js").View} */
export async function begin(page) {
  const command = h("textarea", {
    name: "command",
    rows: "4",
    required: true,
    spellcheck: "false",
  });
  const options = commandOptions();
  return runForm(page, {
    title: "Run a command",
    fields: [h("label", {}, "Command", command), options.node],
    spec: () => ({ cmd: command.value, ...options.spec() }),
  });
}

/** The field with which a user accepts what the node has refused as a likely mistake. */
export function silencedRules() {
  const input = h("input", { name: "no-warn", autocomplete: "off", spellcheck: "false" });
  return {
    node: optional("Warnings to turn off", input, "The names of rules, such as wide-selector."),
    spec: () => (input.value.trim() ? { no_warn: batchesOf(input.value) } : {}),
  };
}

/** The fields that choose the shell of a command, and that turn off warnings about it. */
function commandOptions() {
  const shell = h("input", { name: "shell", autocomplete: "off", spellcheck: "false" });
  const silenced = silencedRules();
  const login = h(
    "select",
    { name: "login" },
    h("option", { value: "" }, "That of the agent"),
    h("option", { value: "login" }, "That of a login"),
  );
  const node = h(
    "details",
    {},
    h("summary", {}, "Shell options (the default is bash)"),
    h(
      "div",
      { class: "stack" },
      optional("Shell", shell, "For example zsh."),
      h("label", {}, "Environment", login),
      silenced.node,
    ),
  );
  const spec = () => ({
    ...(shell.value.trim() && { shell: shell.value.trim() }),
    ...(login.value && { login: true }),
    ...silenced.spec(),
  });
  return { node, spec };
}

/**
 * An optional field. Its hint is not a placeholder, which would look like a default value.
 * @param {string} name @param {HTMLInputElement} input @param {string} hint
 */
export function optional(name, input, hint) {
  const id = `hint-${input.name}`;
  input.setAttribute("aria-describedby", id);
  return h("div", {}, h("label", {}, name, input), h("span", { class: "soft", id }, hint));
}

/** @param {import("./main.js").Page} page @param {Work} work */
export function runForm(page, work) {
  const id = newId("web"); // the same for each try: it begins once
  const on = work.fixed ? null : selection(page.signal, page.query.get("on") || work.only || "");
  const said = h("div");
  const batches = h("input", { name: "batches", autocomplete: "off" });
  const stop = h("input", { name: "stop", autocomplete: "off" });
  const timeout = h("input", { name: "timeout", type: "number", min: "1" });

  const request = () => ({
    id,
    selection: on ? on.input.value.trim() : work.only || "*",
    spec: { ...work.spec(), ...(timeout.value && { timeout_ms: Number(timeout.value) * 1000 }) },
    ...(batches.value.trim() && { batches: batchesOf(batches.value) }),
    ...(stop.value.trim() && { stop_after: stop.value.trim() }),
  });

  const plan = h("div");
  const showPlan = latest(
    async () => {
      if (!form.checkValidity()) return h("span", { class: "soft" }, "Fill in the fields above.");
      const sent = { body: request(), signal: page.signal };
      return ask("POST", "/v1/runs?dry-run=true", sent).then(planText, (error) =>
        h("div", { class: "note warn" }, error.message),
      );
    },
    (text) => fill(plan, text),
  );
  let timer = 0;
  function planSoon() {
    clearTimeout(timer);
    if (work.rules) timer = setTimeout(showPlan, PLAN_MS);
  }

  function oninput() {
    fill(said);
    planSoon();
  }

  async function start(/** @type {Event} */ e) {
    e.preventDefault();
    const body = request();
    try {
      fill(said);
      const preview = await ask("POST", "/v1/runs?dry-run=true", { body });
      const hosts = hostsText(preview);
      const title = `Run ${body.spec.job ?? "this command"} on ${hosts}?`;
      if (!(await confirmed(page.signal, title, planText(preview), `Run on ${hosts}`))) return;
      const reply = await ask("POST", `/v1/runs?${ifPlan(preview)}`, { body });
      leaveFor(page.signal, place("runs", reply.id), true);
    } catch (error) {
      fill(said, errorNote(error));
      said.scrollIntoView({ block: "nearest" });
      planSoon(); // the plan may have changed
    }
  }
  const rules = [
    optional(
      "Batch sizes",
      batches,
      work.rules ??
        "If empty, all hosts start at once. Enter sizes such as 1, 10%, 50% for a rollout.",
    ),
    optional(
      "Stop after this many failures",
      stop,
      work.rules ?? "If empty, the run continues however many hosts fail.",
    ),
    optional("Timeout in seconds", timeout, `If empty, ${work.timeout ?? "there is none"}.`),
  ];
  const foldedRules = () =>
    h(
      "details",
      {},
      h("summary", {}, "Change the rules for this run"),
      h("div", { class: "stack" }, rules),
    );
  const form = h(
    "form",
    { class: "stack", onsubmit: start, oninput },
    on?.node,
    work.fields,
    work.rules ? [!work.fixed && foldedRules(), h("div", {}, h("h2", {}, "Plan"), plan)] : rules,
    h("div", {}, h("button", { class: "main" }, "Preview\u2026")),
  );
  if (work.rules) showPlan();
  const actions = h("div", { class: "actions" }, work.actions);
  return {
    title: work.title,
    body: [
      h("div", { class: "head" }, h("h1", { tabindex: "-1" }, work.title), actions),
      work.above,
      said,
      form,
      work.below,
    ],
  };
}
