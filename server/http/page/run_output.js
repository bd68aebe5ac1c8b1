// #/runs/ID/output : searches and downloads the output of a whole run.

import { get } from "./api.js";
import { count, errorNote, fill, h, place, someOf, whole } from "./dom.js";
import { saveFile } from "./download.js";
import { formView } from "./form.js";
import { grep } from "./grep.js";
import { STREAMS, runTexts } from "./run_texts.js";
import { runName } from "./runs.js";
import { outcome } from "./tasks.js";

/** @typedef {import("./run_texts.js").Entry} Entry */

const GROUPS_AT_ONCE = 50;
const HOSTS_NAMED = 20;
const PROBLEMS_SHOWN = 10;
const TITLE = 100; // characters
const PROGRESS_MS = 200;

/** The host, with what tells its tasks apart. @param {Entry} entry @param {any} run */
function nameOf({ agent, task, attempt }, run) {
  if (!task) return agent;
  const own = task.id.startsWith(`${run.id}-`);
  const details = [
    task.step,
    own && /[a-z].*/.exec(task.id.slice(run.id.length))?.[0], // such as "verify" or "before-2"
    task.attempt > 1 && `attempt ${attempt || task.attempt}`,
  ].filter(Boolean);
  return details.length > 0 ? `${agent} (${details.join(", ")})` : agent;
}

/** @param {Entry[]} entries @param {any} run */
function hostLinks(entries, run) {
  const link = (/** @type {Entry} */ e) =>
    h("a", { href: e.task ? place("tasks", e.task.id) : place("agents", e.agent) }, nameOf(e, run));
  return someOf(entries.slice(0, HOSTS_NAMED).map(link), entries.length);
}

/** @param {Entry[]} entries */
const hostCount = (entries) => count(new Set(entries.map(({ agent }) => agent)).size, "host");

/** @typedef {{entries: Entry[], run: any, remarks: any[]}} Collected */

/** @param {Collected} collected */
function problemNotes({ entries, run, remarks }) {
  /** @type {Map<string, Entry[]>} */
  const byText = new Map();
  for (const entry of entries)
    for (const text of entry.problems) byText.get(text)?.push(entry) ?? byText.set(text, [entry]);
  const notes = [...byText]
    .slice(0, PROBLEMS_SHOWN)
    .map(([text, some]) => [`${text} (${hostCount(some)}): `, hostLinks(some, run)]);
  if (byText.size > PROBLEMS_SHOWN) notes.push(["More output is missing. The download lists it."]);
  return [...notes, ...remarks].map((text) => h("div", { class: "note warn" }, text));
}

/** @param {Collected} collected @returns {BlobPart[]} */
function fileParts({ entries, run, remarks }) {
  const parts = entries.flatMap((entry) => {
    const { task, attempt, blobs, problems } = entry;
    const result = task && !attempt ? [task.state, outcome(task)].filter(Boolean).join(", ") : "";
    const title = [nameOf(entry, run), result].filter(Boolean).join(": ");
    return [
      `==> ${title} <==\n`,
      ...problems.map((text) => `[${text}]\n`),
      blobs.stdout ?? "",
      ...(blobs.stderr?.size > 0 ? [`\n==> ${title}, stderr <==\n`, blobs.stderr] : []),
      "\n",
    ];
  });
  return [`Run ${run.id}: ${run.state}\n`, ...remarks.map((text) => `[${text}]\n`), "\n", ...parts];
}

/** Groups the tasks with the same matches. @param {Entry[]} entries @param {string} text */
async function search(entries, text, /** @type {AbortSignal} */ signal) {
  /** @type {Map<Blob, Awaited<ReturnType<typeof grep>>>} */
  const results = new Map();
  /** @type {Map<string, {entries: Entry[], matches: any[]}>} */
  const groups = new Map();
  let total = 0;
  for (const entry of entries) {
    const matches = [];
    for (const [stream, blob] of Object.entries(entry.blobs)) {
      if (blob.size === 0) continue;
      const result = results.get(blob) ?? (await grep(blob, text, signal));
      results.set(blob, result);
      if (result.count > 0) matches.push({ stream, gaps: entry.gaps, ...result });
      total += result.count;
    }
    const key = JSON.stringify(matches);
    if (matches.length > 0 && !groups.get(key)?.entries.push(entry))
      groups.set(key, { entries: [entry], matches });
  }
  return { total, groups: [...groups.values()] };
}

/** @param {string} stream @param {number | string} number */
const lineLabel = (stream, number) => `${stream === STREAMS[0] ? "" : "stderr "}${number}: `;

/** @param {{entries: Entry[], matches: any[]}} group @param {any} run */
function groupBox({ entries, matches }, run) {
  const lines = matches.flatMap(({ stream, gaps, count: n, lines: some }) => [
    ...some.map((/** @type {import("./grep.js").Line} */ line) =>
      h(
        "span",
        { class: stream },
        h("span", { class: "said" }, lineLabel(stream, gaps ? "?" : line.number)),
        [line.before, h("mark", {}, line.match), line.after],
      ),
    ),
    n > some.length && h("span", { class: "said" }, `[${count(n - some.length, "more line")}]`),
  ]);
  const box = h("pre", { class: "output log", tabindex: "0" }, lines);
  return h("div", { class: "group" }, h("div", { class: "hosts" }, hostLinks(entries, run)), box);
}

/** @param {any[]} groups @param {any} run */
function groupList(groups, run) {
  const list = h("div");
  function onclick() {
    const from = list.children.length;
    list.append(...groups.slice(from, from + GROUPS_AT_ONCE).map((group) => groupBox(group, run)));
    more.hidden = list.children.length === groups.length;
  }
  const more = h("button", { onclick }, "Show more");
  onclick();
  return [list, more];
}

/** @type {import("./main.js").View} */
export async function runOutput(page) {
  const id = page.path[1];
  const first = await get(`/v1/runs/${encodeURIComponent(id)}/results`, page.signal);
  const collect = runTexts(id, page.signal);
  const [notes, found, status] = [h("div"), h("div"), h("p", { role: "status" })];
  const input = h("input", { type: "search", autofocus: true, spellcheck: "false" });
  let [searching, shownAt] = [new AbortController(), 0];
  /** @type {ReturnType<typeof collect> | null} */
  let collected = null;

  /** @param {number} done @param {number} total */
  function progress(done, total) {
    if (Date.now() - shownAt < PROGRESS_MS) return;
    shownAt = Date.now();
    fill(status, `Reading the output: ${whole(done)} of ${count(total, "task")}\u2026`);
  }

  async function all() {
    fill(status, "Reading the output\u2026");
    const reading = (collected ??= collect(progress));
    const result = await reading.finally(() => (collected = null));
    const { run, entries } = result;
    // What is missing now may be there next time.
    if (run.finished_ms && entries.every((e) => e.problems.length === 0)) collected = reading;
    fill(notes, problemNotes(result));
    return result;
  }

  /** @param {any} error */
  function failed(error) {
    if (error.name === "AbortError") return;
    fill(status);
    fill(notes, errorNote(error));
  }

  async function find() {
    searching.abort();
    searching = new AbortController();
    const signal = AbortSignal.any([page.signal, searching.signal]);
    const text = (input.value = page.query.get("text") ?? "");
    fill(found);
    if (!text) return fill(status);
    const { run, entries } = await all();
    signal.throwIfAborted();
    fill(status, "Searching\u2026");
    const { total, groups } = await search(entries, text, signal);
    signal.throwIfAborted();
    const where = hostCount(groups.flatMap((group) => group.entries));
    const some = `${count(total, "line matches", "lines match")}, on ${where}.`;
    fill(status, total > 0 ? some : `No line matches in the output of ${hostCount(entries)}.`);
    fill(found, groupList(groups, run));
  }

  async function download() {
    const before = status.textContent ?? "";
    const result = await all();
    saveFile(`${id}.txt`, fileParts(result));
    fill(status, before.endsWith(".") ? before : "The file is saved.");
  }

  function onsubmit(/** @type {Event} */ e) {
    e.preventDefault();
    if (input.value === page.query.get("text")) find().catch(failed);
    else location.replace(place(...page.path, { text: input.value }));
  }
  const update = async () => void find().catch(failed);
  update();
  const name = runName(first).slice(0, TITLE);
  const form = h(
    "form",
    { class: "filters", role: "search", onsubmit },
    h("label", {}, "Output contains", input),
    h("button", { class: "main" }, "Search"),
  );
  const back = h("p", {}, "Run: ", h("a", { href: place("runs", id), class: "mono" }, name));
  const save = h("button", { onclick: () => download().catch(failed) }, "Download all output");
  return { ...formView("Output of the run", [back, form, status, notes, found], save), update };
}
