// #/schedules/new and #/schedule/NAME/edit : the form for a schedule.

import { get } from "./api.js";
import { selection } from "./begin.js";
import { fill, h, place } from "./dom.js";
import { editor, readDefinition } from "./edit.js";
import { SECONDS, TEXT, definitionForm, inputFor, labelled, selectFor, textOf } from "./form.js";
import { may, onlyJobs } from "./who.js";
import { commandFields, otherFields, rolloutFields, settingFields } from "./work_fields.js";

const STARTS = {
  cron: "At set times",
  every: "At an interval",
  once: "Once",
  join: "When a host joins",
  boot: "When a host joins or boots",
};
const MISSED = { "": "Run once (default)", skip: "Skip them", all: "Run them all" };
const OVERLAP = {
  "": "Skip the new run (default)",
  allow: "Run both",
  replace: "Cancel the earlier run",
  skip_host: "Skip only the busy hosts",
};

/** @type {import("./form.js").Type} */
const LOCAL_TIME = {
  show: (ms) =>
    ms ? new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 19) : "",
  read: (text) => new Date(text).getTime(),
  attributes: { type: "datetime-local", step: "1", max: "9999-12-31T00:00" },
};

/** @param {any} schedule */
function startOf({ when, every_ms: every, at_ms: at }) {
  if (when === "join" || when === "boot") return when;
  if (every) return "every";
  return at ? "once" : "cron";
}

/** @param {import("./form.js").Form} form */
function timeFields({ definition, field, only, control }) {
  const start = selectFor(STARTS, startOf(definition));
  const trigger = () => (["join", "boot"].includes(start.value) ? start.value : undefined);
  control(trigger, ({ body }) => (body.when = trigger()));
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const hint = "Minute, hour, day, month and weekday. 30 2 * * * is every night at 02:30.";
  const required = true;
  return [
    labelled("Start", start),
    only(
      () => start.value === "cron",
      field({ name: "Cron expression", path: ["cron"], required, hint }),
      field({
        name: "Time zone",
        path: ["timezone"],
        hint: "If empty, UTC.",
        initial: definition.cron ? "" : zone,
      }),
    ),
    only(
      () => start.value === "every",
      field({ name: "Interval in seconds", path: ["every_ms"], type: SECONDS, required }),
    ),
    only(
      () => start.value === "once",
      field({ name: "Date and time", path: ["at_ms"], type: LOCAL_TIME, required, hint: zone }),
    ),
  ];
}

/** @param {any} parameter  of a job @param {string} value */
function parameterInput({ name, default: fallback = "", choices = [] }, value) {
  const required = fallback === null;
  const options = Object.fromEntries(["", ...choices].map((choice) => [choice, choice]));
  const input =
    choices.length > 0 ? selectFor(options, value, required) : inputFor(TEXT, value, { required });
  const node = labelled(`Parameter ${name}`, input, fallback ? `If empty, ${fallback}.` : "");
  return { name, input, node, before: input.value };
}

/**
 * @param {import("./form.js").Form} form @param {any[]} jobs @param {string} suggested  job
 * @param {HTMLInputElement} hosts
 */
function jobFields({ definition: { spec }, control, suggest }, jobs, suggested, hosts) {
  const names = Object.fromEntries([["", ""], ...jobs.map(({ name }) => [name, name])]);
  const select = selectFor(names, spec.job ?? "", true);
  const list = h("div", { class: "stack" });
  /** @type {ReturnType<typeof parameterInput>[]} */
  let inputs = [];
  let hostsOfJob = "";
  const saved = () => (select.value === spec.job && spec.parameters) || {};

  function showParameters() {
    const job = jobs.find(({ name }) => name === select.value);
    /** @type {any[]} */
    const declared = job?.parameters ?? [];
    const others = Object.keys(saved()).filter((key) => !declared.some((p) => p.name === key));
    inputs = [...declared, ...others.map((name) => ({ name }))].map((p) =>
      parameterInput(p, Object.hasOwn(saved(), p.name) ? saved()[p.name] : ""),
    );
    fill(list, inputs.map(({ node }) => node));
    list.hidden = inputs.length === 0;
    if (!job || hosts.value !== hostsOfJob) return; // the user has chosen the hosts
    hosts.value = hostsOfJob = job.steps?.length > 0 ? "*" : job.selection;
    hosts.dispatchEvent(new Event("input"));
  }
  select.addEventListener("input", showParameters);
  showParameters();
  suggest(() => {
    select.value ||= suggested;
    showParameters();
  });
  control(
    () => textOf(select) && [select.value, inputs.map(({ input }) => input.value)],
    ({ body }) => {
      const parameters = { ...saved() };
      for (const { name, input, before } of inputs)
        if (input.value !== before) parameters[name] = input.value || undefined;
      const used = textOf(select) !== "";
      body.spec.job = used ? select.value : undefined;
      body.spec.parameters = used ? parameters : undefined;
    },
  );
  return [labelled("Job", select), list];
}

/** @param {string} name @param {AbortSignal} signal */
async function readSchedule(name, signal) {
  // Without these fields, the schedule keeps its owner and its pause.
  const { owner, owner_removed, paused, ...rest } = await readDefinition("schedule", name, signal);
  return rest;
}

/** @type {import("./main.js").View} */
export async function scheduleForm(page) {
  const name = page.path[0] === "schedule" ? page.path[1] : "";
  if (!name && page.path[1] !== "new") throw { status: 404, message: "This page does not exist." };
  if (!may("run")) throw { status: 403, message: "Your roles do not allow you to save schedules." };
  const [schedule, { jobs }] = await Promise.all([
    name ? readSchedule(name, page.signal) : { spec: {} },
    get("/v1/jobs", page.signal),
  ]);
  const form = definitionForm(schedule);
  const { spec } = schedule;
  const suggested = page.query.get("job") ?? "";
  const startsWithJob = name ? spec.job : suggested || onlyJobs();
  const kinds = { job: "A saved job", command: "A command" };
  const kind = selectFor(kinds, startsWithJob ? "job" : "command");
  const hasCommand = () => kind.value === "command";
  const hosts = selection(page.signal, schedule.selection);
  form.bind({ path: ["selection"] }, hosts.input);
  const parts = [
    !spec.docker && !onlyJobs() && labelled("The schedule runs", kind),
    form.only(() => !hasCommand(), jobFields(form, jobs, suggested, hosts.input)),
    !spec.docker && form.only(hasCommand, commandFields(form, ["spec"], "Command")),
    hosts.node,
    timeFields(form),
    rolloutFields(form),
    form.only(hasCommand, settingFields(form, ["spec"])),
    otherFields(
      form,
      ["spec"],
      () => true,
      form.field({ name: "If runs were missed", path: ["missed"], choices: MISSED }),
      form.field({ name: "If the previous run is active", path: ["overlap"], choices: OVERLAP }),
    ),
  ];
  const addressOf = (/** @type {string} */ one) =>
    one ? place("schedule", one) : place("schedules");
  return editor(page, { kind: "schedule", name, form, parts, addressOf });
}
