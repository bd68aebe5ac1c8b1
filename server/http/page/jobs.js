// #/jobs : commands that were saved by a name. #/jobs/NAME : a run of one.
// #/jobs/NAME/edit : its editor.

import { Refusal, get } from "./api.js";
import { runForm } from "./begin.js";
import { fields, h, hostList, place } from "./dom.js";
import { editJob } from "./edit.js";
import { span } from "./plan.js";
import { table } from "./table.js";
import { commandOf } from "./tasks.js";
import { may } from "./who.js";

/** @type {import("./main.js").View} */
export async function jobs(page) {
  const rows = table(
    "Jobs",
    [
      {
        name: "Job",
        sorted: "ascending",
        of: (j) => (may("run") ? h("a", { href: place("jobs", j.name) }, j.name) : j.name),
      },
      { name: "Description", of: (j) => j.about },
      {
        name: "Command",
        look: "clip",
        of: (j) => h("span", { class: "mono", title: commandOf(j) }, commandOf(j)),
      },
      { name: "Agents", look: "wide", of: (j) => hostList(j.selection || "any agent") },
    ],
    () => [
      "No saved jobs are available to you. An administrator can create one with ",
      h("code", {}, "nodelink job set"),
      ".",
    ],
    (j) => j.name,
  );
  rows.show((await get("/v1/jobs", page.signal)).jobs);
  return {
    title: "Jobs",
    body: [h("div", { class: "head" }, h("h1", { tabindex: "-1" }, "Jobs")), rows.node],
  };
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
function safetyRules(j) {
  const command = (/** @type {any} */ spec) =>
    spec && h("code", {}, spec.script ?? commandOf(spec));
  const rules = [
    ["Allowed hosts", j.selection && hostList(j.selection)],
    ["Batches", j.batches?.join(", ")],
    ["Batch by label", j.batch_by],
    ["At most at a time", j.parallel],
    ["Failures that stop it", j.stop_after],
    ["Between batches", j.ask ? "Wait until resumed" : j.pause_ms && `Wait ${span(j.pause_ms)}`],
    ["Check between batches", command(j.check)],
    ["Health check", command(j.verify)],
    ["Reboot", j.reboot && "Wait for each host to return"],
    ["Lock", j.lock],
    ["Time limit", j.timeout_ms && span(j.timeout_ms)],
  ].filter(([, value]) => value);
  const none = h("span", { class: "soft" }, "This job has no rules.");
  return h("div", {}, h("h2", {}, "Safety rules"), rules.length > 0 ? fields(rules) : none);
}

/** @type {import("./main.js").View} */
export async function job(page) {
  const name = page.path[1];
  if (page.path[2] === "edit") return editJob(page);
  const all = (await get("/v1/jobs", page.signal)).jobs;
  const saved = all.find((/** @type {any} */ j) => j.name === name);
  if (!saved) throw new Refusal(404, { message: `No job named ${name} is available to you.` });
  /** @type {[string, any][]} */
  const inputs = saved.parameters.map((/** @type {any} */ p) => [p.name, parameterField(p)]);
  const values = () => inputs.map(([key, field]) => [key, field.value]);
  return runForm(page, {
    title: `Run ${name}`,
    timeout: "the timeout of the job applies",
    rules: "If empty, the rules of the job apply.",
    actions: may("admin") && h("a", { class: "button", href: place("jobs", name, "edit") }, "Edit"),
    only: saved.selection,
    fields: [
      h("div", {}, saved.about && [saved.about, ": "], h("code", {}, commandOf(saved))),
      inputs.map(([key, field]) => h("label", {}, key, field)),
      safetyRules(saved),
    ],
    spec: () => ({ job: name, parameters: Object.fromEntries(values()) }),
  });
}
