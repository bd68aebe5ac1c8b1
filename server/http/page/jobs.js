// #/jobs : commands that were saved by a name. #/jobs/NAME : a run of one.

import { Refusal, get } from "./api.js";
import { runForm, silencedRules } from "./begin.js";
import { count, fields, h, hostList, place } from "./dom.js";
import { followStarts, jobHistory, lastResult } from "./job_history.js";
import { span, stepBox } from "./plan.js";
import { table } from "./table.js";
import { commandOf } from "./tasks.js";
import { may } from "./who.js";

/** @type {import("./main.js").View} */
export async function jobs(page) {
  const add = () =>
    may("admin") && h("a", { class: "button main", href: place("new", "job") }, "New job");
  const rows = table(
    "Jobs",
    [
      {
        name: "Job",
        sorted: "ascending",
        of: (j) => (may("run") ? h("a", { href: place("jobs", j.name) }, j.name) : j.name),
      },
      { name: "Last result", look: "tight", of: (j) => (j.last ? lastResult(j.last) : "\u2013") },
      { name: "Description", of: (j) => j.about },
      {
        name: "Command",
        look: "clip",
        of: (j) => h("span", { class: "mono", title: commandOf(j) }, commandOf(j)),
      },
      {
        name: "Hosts",
        look: "wide",
        of: (j) => hostList(j.selection || (j.steps?.length ? "those of its steps" : "any host")),
      },
    ],
    () =>
      may("admin")
        ? ["No jobs yet. A job saves a command, its hosts and its rules under a name. ", add()]
        : "No saved jobs are available to you. An administrator can create one.",
    (j) => j.name,
  );
  /** @type {any[]} */
  const all = (await get("/v1/jobs", page.signal)).jobs;
  const said = h("div");
  rows.show(all);
  followStarts(page, "*", said, (starts) => {
    const lastOf = new Map(starts.toReversed().map((start) => [start.job, start]));
    rows.show(all.map((j) => ({ ...j, last: lastOf.get(j.name) })));
  });
  const actions = h("div", { class: "actions" }, add());
  const head = h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Jobs"), actions);
  return { title: "Jobs", body: [head, said, rows.node] };
}

/** @param {{default: string | null, choices: string[]}} parameter */
function parameterField({ default: given, choices }) {
  const required = given === null;
  const offered = required ? ["", ...choices] : choices;
  const options = offered.map((c) => h("option", { value: c }, c));
  const field =
    choices.length > 0
      ? h("select", { required }, options)
      : h("input", { required, spellcheck: "false", autocomplete: "off" });
  field.value = given ?? "";
  return field;
}

/** The rules as the job defines them. The plan shows their effect. @param {any} j */
function rulesOf(j) {
  const command = (/** @type {any} */ spec) =>
    spec && [h("code", {}, spec.script ?? commandOf(spec)), spec.agent && ` on ${spec.agent}`];
  return [
    ["Allowed hosts", j.selection && hostList(j.selection)],
    ["Pick", j.pick && `Any ${count(j.pick, "host")}`],
    ["Batches", j.batches?.join(", ")],
    ["Batch by label", j.batch_by],
    ["At most at a time", j.parallel],
    ["Failures that stop it", j.stop_after],
    ["Between batches", j.ask ? "Wait until resumed" : j.pause_ms && `Wait ${span(j.pause_ms)}`],
    ["Before each batch", command(j.before)],
    ["After each batch", command(j.after)],
    ["Check between batches", command(j.check)],
    ["Health check", command(j.verify)],
    ["Reboot only if", command(j.reboot_if)],
    ["Reboot", j.reboot && "Wait for each host to return"],
    ["Lock", j.lock],
    ["Time limit", j.timeout_ms && span(j.timeout_ms)],
  ].filter(([, value]) => value);
}

/** @param {any} j @param {any[]} all  the jobs that the user may see */
function safetyRules(j, all) {
  const rules = rulesOf(j);
  /** @param {string} name @param {number} i */
  const step = (name, i) => {
    const saved = all.find((other) => other.name === name);
    const command = saved && ["Command", h("code", {}, commandOf(saved))];
    return stepBox(i, name, saved && fields([command, ...rulesOf(saved)]));
  };
  const steps = j.steps?.map(step) ?? [];
  const none = steps.length === 0 && h("span", { class: "soft" }, "This job has no rules.");
  return h("div", {}, h("h2", {}, "Safety rules"), steps, rules.length > 0 ? fields(rules) : none);
}

/** @type {import("./main.js").View} */
export async function job(page) {
  const name = page.path[1];
  const all = (await get("/v1/jobs", page.signal)).jobs;
  const saved = all.find((/** @type {any} */ j) => j.name === name);
  if (!saved) throw new Refusal(404, { message: `No job named ${name} is available to you.` });
  /** @type {[string, any][]} */
  const inputs = saved.parameters.map((/** @type {any} */ p) => [p.name, parameterField(p)]);
  const values = () => inputs.map(([key, field]) => [key, field.value]);
  const scheduling = place("schedules", "new", { job: name });
  const past = jobHistory(page, name);
  const silenced = silencedRules();
  return runForm(page, {
    title: `Run ${name}`,
    timeout: "the timeout of the job applies",
    rules: "If empty, the rules of the job apply.",
    actions: [
      may("admin") && h("a", { class: "button", href: place("jobs", name, "edit") }, "Edit"),
      may("run") && h("a", { class: "button", href: scheduling }, "Schedule\u2026"),
    ],
    only: saved.selection,
    fixed: saved.steps?.length > 0,
    above: past.last,
    below: past.list,
    fields: [
      h("div", {}, saved.about && [saved.about, ": "], h("code", {}, commandOf(saved))),
      inputs.map(([key, field]) => h("label", {}, key, field)),
      safetyRules(saved, all),
      h("details", {}, h("summary", {}, "Accept a likely mistake"), silenced.node),
    ],
    spec: () => ({ job: name, parameters: Object.fromEntries(values()), ...silenced.spec() }),
  });
}
