// #/new/job and #/jobs/NAME/edit : the form for a job.

import { ask, get } from "./api.js";
import { selection } from "./begin.js";
import { confirmed, errorNote, fill, h, leaveFor, place } from "./dom.js";
import { editor, readDefinition, urlOfDefinition } from "./edit.js";
import {
  CHECK,
  TEXT,
  definitionForm,
  inputFor,
  labelled,
  listInput,
  requireAdmin,
  rowList,
  selectFor,
  valueOf,
} from "./form.js";
import { commandFields, otherFields, rolloutFields, settingFields } from "./work_fields.js";

/** @param {any} saved  a parameter, or null */
function parameterRow(saved) {
  const { name, default: fallback, choices } = saved ?? { name: "", default: null, choices: [] };
  const list = listInput(choices, "If empty, any value is allowed. Otherwise the values", true);
  const [key, value] = [inputFor(TEXT, name, { required: true }), inputFor(TEXT, fallback)];
  const [needed, allowed] = [inputFor(CHECK, fallback === null), inputFor(list.type, choices)];
  const shownFirst = value.value; // an input drops line breaks
  value.addEventListener("input", () => (needed.checked = false));
  needed.addEventListener("input", () => needed.checked && (value.value = ""));
  const fallbackNow = () => (value.value === shownFirst ? (fallback ?? "") : value.value);
  return {
    fields: [
      labelled("Parameter name", key),
      labelled("Default", value),
      labelled("Required", needed),
      labelled("Choices", allowed, list.hint),
    ],
    read: () => ({
      ...saved,
      name: key.value.trim(),
      default: needed.checked ? null : fallbackNow(),
      choices: valueOf(allowed, list.type) ?? [],
    }),
  };
}

/** @param {import("./form.js").Form} form */
function parameterFields({ definition, control }) {
  /** @type {any[]} */
  const before = definition.parameters ?? [];
  const rows = rowList("parameter", before, parameterRow);
  control(rows.read, ({ body, warnings }) => {
    body.parameters = rows.read();
    for (const { name, choices } of body.parameters) {
      if (choices.length > 0 || !before.find((p) => p.name === name)?.choices.length) continue;
      body.all_values = true;
      warnings.push(`The parameter ${name} will accept any value.`);
    }
  });
  const hint =
    'A shell line or script reads the parameter version as "$NODELINK_PARAM_VERSION". ' +
    "In arguments, write {version}.";
  return h("div", {}, h("h2", {}, "Parameters"), h("p", { class: "soft" }, hint), rows.node);
}

/** @param {import("./form.js").Form} form @param {any[]} jobs  those that can be steps */
function stepFields({ definition, control }, jobs) {
  const choices = Object.fromEntries([["", ""], ...jobs.map(({ name }) => [name, name])]);
  const rows = rowList("step", definition.steps ?? [], (name) => {
    const select = selectFor(choices, name ?? "", true);
    return { fields: labelled("Job of this step", select), read: () => select.value };
  });
  control(rows.read, ({ body }) => (body.steps = rows.read()));
  const hint = "The steps run in this order. Each has the hosts and rules of its own job.";
  return h("div", {}, h("h2", {}, "Steps"), h("p", { class: "soft" }, hint), rows.node);
}

/** @param {string} name @param {AbortSignal} signal */
async function readJob(name, signal) {
  const job = await readDefinition("job", name, signal);
  // The node reports a script for another interpreter as the arguments that run it.
  const isScript = job.argv?.[3] === "script" && job.argv[4] === job.cmd;
  if (isScript) job.script = job.cmd;
  if (isScript || job.steps?.length > 0) for (const key of ["cmd", "argv"]) delete job[key];
  return job;
}

/** @param {string} name @param {AbortSignal} signal @param {HTMLElement} said */
function removeButton(name, signal, said) {
  async function remove() {
    fill(said);
    const text = "Runs in progress continue. You cannot undo this.";
    if (!(await confirmed(signal, `Remove job ${name}?`, text, "Remove job"))) return;
    await ask("DELETE", urlOfDefinition("job", name));
    leaveFor(signal, place("jobs"), true);
  }
  const onclick = () => remove().catch((error) => fill(said, errorNote(error)));
  return h("button", { class: "danger", onclick }, "Remove\u2026");
}

/** @type {import("./main.js").View} */
export async function jobForm(page) {
  requireAdmin("create and edit jobs");
  const name = page.path[0] === "new" ? "" : page.path[1];
  const [job, { jobs }] = await Promise.all([
    name ? readJob(name, page.signal) : {},
    get("/v1/jobs", page.signal),
  ]);
  const form = definitionForm(job);
  const kinds = { command: "A command", steps: "Other jobs, as steps" };
  const kind = selectFor(kinds, job.steps?.length > 0 ? "steps" : "command");
  const hasCommand = () => kind.value === "command";
  const hosts = selection(page.signal, job.selection, "Allowed hosts", "If empty, any host. ");
  const anyHost = "The job will be allowed on all hosts.";
  form.bind({ path: ["selection"], unset: ["all_hosts", anyHost] }, hosts.input);
  const others = jobs.filter((/** @type {any} */ j) => j.name !== name && !j.steps?.length);
  const said = h("div");
  const parts = [
    said,
    form.field({ name: "Description", path: ["about"] }),
    labelled("The job runs", kind),
    form.only(hasCommand, hosts.node, commandFields(form, [], "Command")),
    form.only(() => !hasCommand(), stepFields(form, others)),
    parameterFields(form),
    form.only(hasCommand, rolloutFields(form), settingFields(form, [])),
    otherFields(form, [], hasCommand),
  ];
  const addressOf = (/** @type {string} */ one) => (one ? place("jobs", one) : place("jobs"));
  const actions = name && removeButton(name, page.signal, said);
  return editor(page, { kind: "job", name, form, parts, addressOf, actions });
}
