// Edits a job or a schedule. Fields that the user does not touch are written back as they were
// read, and the node reports the differences before anything is saved.

import { ask, get } from "./api.js";
import { batchesOf, optional } from "./begin.js";
import { commandText, isUploadedScript, scriptOf, setScript } from "./command.js";
import { confirmed, errorNote, fields, fill, h, place, shown } from "./dom.js";
import { warningNotes } from "./plan.js";

/**
 * @typedef {object} Type
 * @property {(value: any) => string} show
 * @property {(text: string) => any} read  undefined removes the field
 * @property {string} [tag] @property {Record<string, any>} [attributes]
 */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {(string | number)[]} path  in the definition
 * @property {"script" | "args"} [part]  the field is this part of the script at `path`
 * @property {Type} [type] @property {string} [hint] @property {boolean} [required]
 * @property {[string, string]} [unset]  the confirmation that removing it needs, and a warning
 * @property {string[]} [removes]  the keys of the definition that an empty text removes
 */

/** @type {Type} */
const TEXT = { show: String, read: (text) => text.trim() || undefined };
/** @type {Type} */
const CODE = { show: String, read: (text) => text, tag: "textarea", attributes: { rows: 5 } };
/** @type {Type} */
const LIST = { show: (list) => list.join(", "), read: batchesOf };
/** @type {Type} */
const NUMBER = {
  show: (n) => (n ? String(n) : ""),
  read: (text) => Number(text) || undefined,
  attributes: { type: "number", min: 1 },
};
/** @type {Type} */
const SECONDS = {
  show: (ms) => (ms ? String(ms / 1000) : ""),
  read: (text) => (Number(text) > 0 ? Math.max(1, Math.round(Number(text) * 1000)) : undefined),
  attributes: { type: "number", min: 0, step: "any" },
};
/** @type {Type} */
const LINES = { ...CODE, show: (argv) => argv.join("\n"), read: (t) => t.trimEnd().split("\n") };
/** @type {Type} */
const ARGUMENTS = { ...LINES, read: (text) => (text.trim() ? LINES.read(text) : []) };
/** @type {Type} */
const JSON_LIST = { ...CODE, show: (list) => JSON.stringify(list), read: (t) => JSON.parse(t) };

/** @param {string[]} words @param {Type} lines @param {string} what  starts the hint */
function wordsInput(words, lines, what) {
  const simple = words.every((word) => /^.*\S$/.test(word));
  const hint = `${what}, ${simple ? "one on each line" : "as a JSON list"}.`;
  return { type: simple ? lines : JSON_LIST, hint };
}

/**
 * @param {any} spec @param {string[]} at  its path @param {string} name
 * @param {string[]} [removes]  makes the command optional
 * @returns {Field[]}
 */
function commandFields(spec, at, name, removes) {
  if (isUploadedScript(spec)) return [];
  const field = { name, required: !removes, removes, type: CODE };
  const args = scriptOf(spec)?.args;
  if (args) {
    /** @type {Field} */
    const script = { ...field, path: at, part: "script", hint: "A script." };
    if (args.length === 0) return [script];
    const input = wordsInput(args, ARGUMENTS, "The arguments of the script");
    const label = name === "Command" ? "Arguments" : `${name}: arguments`;
    return [script, { name: label, path: at, part: "args", ...input }];
  }
  const shell = spec.shell || (spec.login ? "the account's shell" : "/bin/sh");
  if (!spec.argv?.length) return [{ ...field, path: [...at, "cmd"], hint: `Runs in ${shell}.` }];
  const input = wordsInput(spec.argv, LINES, "The program and its arguments");
  return [{ ...field, path: [...at, "argv"], ...input }];
}

const VERIFY = ["verify", "verify_ms"];

/** @param {string[]} at  the path of the command @returns {Field[]} */
const shellFields = (at) => [
  { name: "Shell", path: [...at, "shell"], hint: "For example bash. If empty, /bin/sh." },
];

/** @param {string[]} at @returns {Field} */
const silencedField = (at) => ({
  name: "Warnings to turn off",
  path: [...at, "no_warn"],
  type: LIST,
  hint: "The names of rules, such as wide-selector.",
});

/** @type {Field} */
const LOCK = { name: "Lock", path: ["lock"], hint: "Only one run with this lock can be active." };
const HOOKS = { before: "Before each batch", after: "After each batch", reboot_if: "Reboot if" };

/** The commands around the main one that the definition has. @param {any} definition */
const hookFields = (definition) =>
  Object.entries(HOOKS)
    .filter(([key]) => definition[key])
    .flatMap(([key, name]) => commandFields(definition[key], [key], name, [key]));

/** @param {any} definition @returns {Field[]} */
const rolloutFields = ({ verify, ...definition }) => [
  { name: "Hosts to pick", path: ["pick"], type: NUMBER, hint: "If empty, all selected hosts." },
  { name: "Batch sizes", path: ["batches"], type: LIST, hint: "For example 1, 10%, 50%." },
  { name: "Stop after this many failures", path: ["stop_after"] },
  { name: "Pause between batches in seconds", path: ["pause_ms"], type: SECONDS },
  ...(verify
    ? commandFields(verify, ["verify"], "Health check", VERIFY)
    : [{ name: "Health check", path: ["verify", "cmd"], hint: "Runs on each host afterwards." }]),
  ...hookFields(definition),
  LOCK,
];

// ---- differences ---------------------------------------------------------------

/** @param {string} tag @param {string} sign @param {any} value */
function side(tag, sign, value) {
  const script = Array.isArray(value) && scriptOf({ argv: value }) && commandText({ argv: value });
  const text = script || (typeof value === "string" ? value : JSON.stringify(value));
  const element = h(tag, {}, sign, " ");
  element.append(value === null ? "(not set)" : shown(text, true));
  return element;
}

/** The content of a confirmation. @param {any} report  of a dry run */
export const changesText = ({
  changes = [],
  notes = [],
  next_ms: next = [],
  no_agents: none,
  warnings = [],
}) => [
  // A warning about an effect is also among the notes.
  warningNotes(
    warnings.filter(
      (/** @type {any} */ w) => !notes.some((/** @type {string} */ note) => note.includes(w.text)),
    ),
  ),
  h(
    "div",
    { class: "changes" },
    fields(
      changes.map((/** @type {any} */ c) => [
        c.field,
        [side("del", "\u2212", c.before), side("ins", "+", c.after)],
      ]),
    ),
  ),
  next.length > 0 && h("p", {}, "Next run: ", new Date(next[0]).toLocaleString("en-GB")),
  none && h("div", { class: "note warn" }, "The selector matches no agent."),
  notes.map((/** @type {string} */ note) => h("div", { class: "note warn" }, note)),
];

// ---- the form ------------------------------------------------------------------

/** @param {any} object @param {Field} field */
function valueOf(object, { path, part }) {
  const value = path.reduce((inner, key) => inner?.[key], object);
  return part ? scriptOf(value)?.[part] : value;
}

/** @param {any} object @param {Field} field @param {any} value */
function setValue(object, { path, part }, value) {
  if (part) {
    const spec = path.reduce((inner, key) => inner[key], object);
    if (spec) setScript(spec, { [part]: value }); // otherwise the user has removed the command
    return;
  }
  for (const key of path.slice(0, -1)) object = object[key] ??= {};
  object[path[path.length - 1]] = value;
}

/**
 * @param {string} what  "job deploy" @param {string} url @param {any} definition  with its revision
 * @param {Field[]} list @param {string} back  the address of the object's page
 */
function editor(what, url, { revision, ...definition }, list, back) {
  const said = h("div");
  const inputs = list.map((field, i) => {
    const { type = TEXT, required } = field;
    const common = { name: `field-${i}`, required, autocomplete: "off", spellcheck: "false" };
    const input = h(type.tag ?? "input", { ...common, ...type.attributes });
    const value = valueOf(definition, field);
    input.value = value === undefined || value === null ? "" : type.show(value);
    return { ...field, type, input, before: input.value };
  });

  async function save() {
    const body = structuredClone(definition);
    const warnings = [];
    for (const field of inputs) {
      const { name, type, input, before, unset, removes } = field;
      if (input.value === before) continue;
      if (removes && !input.value.trim()) {
        for (const key of removes) delete body[key];
        continue;
      }
      try {
        setValue(body, field, type.read(input.value));
      } catch {
        throw new Error(`${name}: the text is not a JSON list`);
      }
      if (unset && before && !input.value.trim()) {
        body[unset[0]] = true;
        warnings.push(h("div", { class: "note warn" }, unset[1]));
      }
    }
    const request = `${url}?if-revision=${encodeURIComponent(revision)}`;
    const report = await ask("PUT", `${request}&dry-run=true`, { body });
    if (report.result === "unchanged")
      return fill(said, h("div", { class: "note", role: "status" }, "Nothing has changed."));
    if (!(await confirmed(`Change ${what}?`, [changesText(report), warnings], "Save"))) return;
    await ask("PUT", request, { body });
    location.replace(back);
  }

  async function onsubmit(/** @type {Event} */ e) {
    e.preventDefault();
    fill(said);
    await save().catch((error) => fill(said, errorNote(error)));
    if (said.firstChild) said.scrollIntoView({ block: "nearest" });
  }
  const title = `Edit ${what}`;
  const form = h(
    "form",
    { class: "stack", onsubmit },
    inputs.map(({ name, input, hint }) =>
      hint ? optional(name, input, hint) : h("label", {}, name, input),
    ),
    h("p", { class: "soft" }, "All other fields keep their values."),
    h(
      "div",
      {},
      h("button", { class: "main" }, "Review the changes\u2026"),
      " ",
      h("a", { class: "button", href: back }, "Back"),
    ),
  );
  const head = h("div", { class: "head" }, h("h1", { tabindex: "-1" }, title));
  return { title, body: [head, said, form] };
}

/** @param {string} url @param {AbortSignal} signal */
async function read(url, signal) {
  const definition = await get(url, signal);
  if (!definition.revision)
    throw new Error(`Node ${definition.node} is too old to report changes. Upgrade it first.`);
  return definition;
}

/** @type {import("./main.js").View} */
export async function editJob(page) {
  const name = page.path[1];
  const url = `/v1/jobs/${encodeURIComponent(name)}`;
  const job = await read(url, page.signal);
  // The node reports a script for another interpreter as the arguments that run it.
  if (job.argv?.[3] === "script" && job.argv[4] === job.cmd)
    Object.assign(job, { script: job.cmd, cmd: undefined, argv: undefined });
  /** @param {any} p @param {number} i @returns {Field[]} */
  const parameter = (p, i) => [
    { name: `Default of ${p.name}`, path: ["parameters", i, "default"] },
    {
      name: `Choices of ${p.name}`,
      path: ["parameters", i, "choices"],
      type: LIST,
      hint: "Separated by commas. If empty, any value is allowed.",
      unset: ["all_values", `The parameter ${p.name} will accept any value.`],
    },
  ];
  const about = { name: "Description", path: ["about"] };
  if (job.steps?.length > 0) {
    const { cmd, argv, ...definition } = job; // the node derives the command from the steps
    const hint = "Saved jobs in the order in which they run, separated by commas.";
    const steps = { name: "Steps", path: ["steps"], type: LIST, required: true, hint };
    const some = [about, steps, ...job.parameters.flatMap(parameter), LOCK];
    return editor(`job ${name}`, url, definition, some, place("jobs", name));
  }
  /** @type {Field[]} */
  const list = [
    about,
    {
      name: "Allowed agents",
      path: ["selection"],
      unset: ["all_hosts", "The job will be allowed on all hosts."],
    },
    ...commandFields(job, [], "Command"),
    ...shellFields([]),
    ...job.parameters.flatMap(parameter),
    { name: "Timeout in seconds", path: ["timeout_ms"], type: SECONDS },
    ...rolloutFields(job),
    silencedField([]),
  ];
  return editor(`job ${name}`, url, job, list, place("jobs", name));
}

/** @type {import("./main.js").View} */
export async function editSchedule(page) {
  const name = page.path[1];
  const url = `/v1/schedules/${encodeURIComponent(name)}`;
  // Without these fields, the schedule keeps its owner and its pause.
  const { owner, owner_removed, paused, ...schedule } = await read(url, page.signal);
  const { spec } = schedule;
  const values = Object.keys(spec.parameters ?? {}).map((key) => ({
    name: `Parameter ${key}`,
    path: ["spec", "parameters", key],
  }));
  /** @type {any[]} */
  const list = [
    schedule.cron && [
      { name: "Cron expression", path: ["cron"], required: true },
      { name: "Time zone", path: ["timezone"], hint: "If empty, UTC." },
    ],
    schedule.every_ms && { name: "Interval in seconds", path: ["every_ms"], type: SECONDS },
    { name: "Target agents", path: ["selection"], required: true },
    spec.job ? values : !spec.docker && commandFields(spec, ["spec"], "Command"),
    !spec.job && !spec.docker && shellFields(["spec"]),
    !spec.job && { name: "Timeout in seconds", path: ["spec", "timeout_ms"], type: SECONDS },
    rolloutFields(schedule),
    silencedField(["spec"]),
  ];
  const back = place("schedule", name);
  return editor(`schedule ${name}`, url, schedule, list.flat().filter(Boolean), back);
}
