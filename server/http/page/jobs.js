// #/jobs : commands that were saved by a name. #/jobs/NAME : a run of one.

import { Refusal, get } from "./api.js";
import { runForm } from "./begin.js";
import { h, hostList, place } from "./dom.js";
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

/** @type {import("./main.js").View} */
export async function job(page) {
  const name = page.path[1];
  const all = (await get("/v1/jobs", page.signal)).jobs;
  const saved = all.find((/** @type {any} */ j) => j.name === name);
  if (!saved) throw new Refusal(404, { message: `No job named ${name} is available to you.` });
  /** @type {[string, any][]} */
  const inputs = saved.parameters.map((/** @type {any} */ p) => [p.name, parameterField(p)]);
  const values = () => inputs.map(([key, field]) => [key, field.value]);
  return runForm(page, {
    title: `Run ${name}`,
    timeout: "the timeout of the job applies",
    rules: "If empty, the rules of the job apply. The preview shows them.",
    only: saved.selection,
    fields: [
      h("div", {}, saved.about && [saved.about, ": "], h("code", {}, commandOf(saved))),
      inputs.map(([key, field]) => h("label", {}, key, field)),
    ],
    spec: () => ({ job: name, parameters: Object.fromEntries(values()) }),
  });
}
