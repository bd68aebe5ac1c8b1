// The frame around the form of a job or schedule. The node previews the definition while the user
// types, and reports the differences before anything is saved.

import { ask, get } from "./api.js";
import { commandText, scriptOf } from "./command.js";
import { confirmed, fields, fill, h, leaveFor, shown } from "./dom.js";
import { TEXT, actionForm, copyBox, formView, inputFor, labelled } from "./form.js";
import { latest } from "./live.js";
import { warningNotes } from "./plan.js";

const TYPING_MS = 600;
const TIMES_SHOWN = 3;
const TIME_STYLE = /** @type {const} */ ({ dateStyle: "medium", timeStyle: "medium" });

/** @param {string} kind  "job" or "schedule" @param {string} name */
export const urlOfDefinition = (kind, name) => `/v1/${kind}s/${encodeURIComponent(name)}`;

/** @param {string} kind @param {string} name @param {AbortSignal} signal */
export const readDefinition = (kind, name, signal) => get(urlOfDefinition(kind, name), signal);

/** @param {string} text */
const warning = (text) => h("div", { class: "note warn" }, text);

/** @param {number} ms @param {string} [timeZone]  the default is the browser's */
function timeText(ms, timeZone) {
  try {
    const there = new Intl.DateTimeFormat("en-GB", { ...TIME_STYLE, timeZone });
    return `${there.format(ms)} (${timeZone ?? there.resolvedOptions().timeZone})`;
  } catch {
    return timeText(ms); // the nodes know a zone that this browser does not
  }
}

/** What the node remarks about a definition. @param {any} report  of a dry run @param {any} body */
export function remarks({ notes = [], next_ms: next = [], no_agents: none, warnings = [] }, body) {
  const zone = body.cron ? body.timezone || "UTC" : undefined;
  // A warning about an effect is also among the notes.
  const isNote = (/** @type {any} */ w) =>
    notes.some((/** @type {string} */ note) => note.includes(w.text));
  const line = (/** @type {number} */ ms) => [h("br"), timeText(ms, zone)];
  return [
    warningNotes(warnings.filter((/** @type {any} */ w) => !isNote(w))),
    none && warning("The selector matches no host."),
    notes.map(warning),
    next.length > 0 && h("p", {}, "Next runs:", next.slice(0, TIMES_SHOWN).map(line)),
  ];
}

/** @param {string} tag @param {string} sign @param {any} value */
function side(tag, sign, value) {
  const script = Array.isArray(value) && scriptOf({ argv: value }) && commandText({ argv: value });
  const text = script || (typeof value === "string" ? value : JSON.stringify(value));
  const element = h(tag, {}, sign, " ");
  element.append(value === null ? "(not set)" : shown(text, true));
  return element;
}

/** @param {any} report  of a dry run */
function differences({ changes = [], result }) {
  const row = (/** @type {any} */ c) => [
    c.field,
    [result !== "created" && side("del", "\u2212", c.before), side("ins", "+", c.after)],
  ];
  return h("div", { class: "changes" }, fields(changes.map(row)));
}

/**
 * @typedef {object} Subject
 * @property {string} kind  "job" or "schedule"
 * @property {string} name  "" for a new one
 * @property {import("./form.js").Form} form
 * @property {any[]} parts  of the form
 * @property {(name: string) => string} addressOf  its page, or for "" the list
 * @property {any} [actions]  buttons beside the title
 */

/** @param {import("./main.js").Page} page @param {Subject} subject */
export function editor({ signal }, { kind, name, form, parts, addressOf, actions }) {
  const nameInput = inputFor(TEXT, name, { required: true, autofocus: true });
  const nameNow = () => name || nameInput.value.trim();
  const condition = `if-revision=${encodeURIComponent(form.definition.revision ?? "none")}`;
  /** @param {any} body @param {string} query */
  const put = (body, query) => ask("PUT", `${urlOfDefinition(kind, nameNow())}?${query}`, { body });

  /** Explains a refusal that the revision has caused. @param {any} body @param {any} error */
  async function explain(body, error) {
    if (error.status !== 409) return error;
    const now = await get(urlOfDefinition(kind, nameNow()), signal).catch((e) => e);
    if (!name && now.revision)
      return { message: `The ${kind} ${nameNow()} already exists`, hint: "choose another name" };
    if (!name || now.revision === body.revision || !(now.revision || now.status === 404))
      return error;
    return {
      message: `Someone has changed or removed ${kind} ${name} since you opened it`,
      hint: "reload this page, and make your changes again",
    };
  }
  /** @param {any} body @param {string} [more] */
  const dryRun = (body, more = "") =>
    put(body, `${condition}&dry-run=true${more}`).catch(async (error) => {
      throw await explain(body, error);
    });

  const [preview, yaml] = [h("div", { role: "status" }), h("div")];
  const yamlBox = h("details", { ontoggle: () => showPreview() }, [
    h("summary", {}, "Show as YAML for nodelink apply"),
    yaml,
  ]);
  const showPreview = latest(
    async () => {
      if (node.querySelector(":invalid"))
        return [h("p", { class: "soft" }, "Fill in the required fields to see a preview.")];
      try {
        const { body, warnings } = form.read();
        const report = await dryRun(body, yamlBox.open ? "&yaml=true" : "");
        const same = report.result === "unchanged";
        const verdict = h("p", {}, same ? "No changes so far." : `The node accepts this ${kind}.`);
        return [[verdict, remarks(report, body), warnings.map(warning)], report.yaml];
      } catch (/** @type {any} */ error) {
        return [warning(error.message)];
      }
    },
    ([text, file]) => {
      fill(preview, text);
      fill(yaml, file && copyBox(file, "YAML"));
    },
  );

  async function save() {
    const { body, warnings } = form.read();
    const report = await dryRun(body);
    if (report.result === "unchanged")
      return h("div", { class: "note", role: "status" }, "Nothing has changed.");
    const text = [remarks(report, body), warnings.map(warning), differences(report)];
    const title = `${name ? "Change" : "Create"} ${kind} ${nameNow()}?`;
    if (!(await confirmed(signal, title, text, "Save"))) return;
    await put(body, condition).catch(async (error) => {
      // If a node failed before its reply, the repeated request finds its own change.
      const again = error.status === 409 && (await put(body, "dry-run=true").catch(() => null));
      if (again?.result !== "unchanged") throw await explain(body, error);
    });
    leaveFor(signal, addressOf(nameNow()), true);
  }

  const node = actionForm(
    save,
    "Review and save\u2026",
    addressOf(name),
    !name && labelled("Name", nameInput),
    parts,
    name && h("p", { class: "soft" }, "Fields that this form does not show keep their values."),
  );
  let timer = 0;
  node.addEventListener("input", () => {
    form.refresh();
    clearTimeout(timer);
    timer = setTimeout(showPreview, TYPING_MS);
  });
  signal.addEventListener("abort", () => clearTimeout(timer));
  form.start();
  showPreview();
  const aside = h("section", { "aria-label": "Preview" }, h("h2", {}, "Preview"), preview, yamlBox);
  const title = name ? `Edit ${kind} ${name}` : `New ${kind}`;
  return formView(title, h("div", { class: "editor" }, node, aside), actions);
}
