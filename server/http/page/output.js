// Displays the output of a task. It is drawn a few times a second, and only the end is kept.

import { bytes, errorNote, fill, h, shown } from "./dom.js";
import { readStream, saveFile } from "./download.js";
import { Log, WEIGHT_MAX } from "./log.js";
import { PLAIN } from "./sgr.js";

const TAIL = 256 << 10; // bytes of each stream that are fetched of a task that has ended
const PIECES_MAX = 20000; // kept for switching to the view with control characters
const PAINT_MS = 60;

/** @param {string} text */
const fromBase64 = (text) => Uint8Array.from(atob(text), (c) => c.charCodeAt(0));

/** The bytes of an event `output`. @param {any} data */
export const pieceOf = ({ data, data_base64 }) =>
  data_base64 === undefined ? new TextEncoder().encode(data) : fromBase64(data_base64);

/**
 * The cursor near the end of a finished task's long output, or "" for all of it.
 * @param {any} task @param {number} [tail]  bytes of each stream
 */
export function tailOf(task, tail = TAIL) {
  const skip = [task.stdout_bytes, task.stderr_bytes].map((n) => Math.max(0, n - tail));
  return task.finished_ms && skip[0] + skip[1] > 0
    ? `${task.index}-0.${task.attempt}.${skip[0]}.${skip[1]}`
    : "";
}

/** @param {import("./sgr.js").Look} look */
function spanOf({ fg, bg, flags }) {
  const span = document.createElement("span");
  const turned = flags.includes("r");
  const [front, back] = turned ? [bg ?? "back", fg ?? "front"] : [fg, bg];
  const names = [...flags].filter((f) => f !== "r").map((f) => "t-" + f);
  if (typeof front === "string" && front.startsWith("rgb")) span.style.color = front;
  else if (front !== null) names.push(`f-${front}`);
  if (typeof back === "string" && back.startsWith("rgb")) span.style.backgroundColor = back;
  else if (back !== null) names.push(`b-${back}`);
  span.className = names.join(" ");
  return span;
}

/**
 * @param {string} id  of the task @param {() => string[]} streamsOf
 * @param {HTMLElement} said @param {AbortSignal} signal
 */
export function saveButton(id, streamsOf, said, signal) {
  async function save() {
    const streams = streamsOf();
    const [first, second] = await Promise.all(streams.map((one) => readStream(id, one, signal)));
    const rest = second?.blob.size > 0 ? ["\n==> stderr <==\n", second.blob] : [];
    saveFile(second ? `${id}.txt` : `${id}.${streams[0]}.txt`, [first.blob, ...rest]);
    const missing = [...first.missing, ...(second?.missing ?? [])];
    if (missing.length > 0) fill(said, `The file is incomplete. ${missing.join("; ")}`);
  }
  const onclick = () => save().catch((error) => fill(said, errorNote(error)));
  return h("button", { onclick }, "Save");
}

/** @param {HTMLElement} element @param {import("./log.js").Line} line */
function drawLine(element, line) {
  element.replaceChildren(
    ...line.runs.map(({ text, look }) => {
      if (look === PLAIN) return shown(text, true);
      const span = spanOf(look);
      span.append(shown(text, true));
      return span;
    }),
  );
}

/** The box that displays the events `output` and `gap`. @param {string} name */
export function outputBox(name) {
  const box = h("pre", { class: "output log", tabindex: "0", role: "region", "aria-label": name });
  const cutNote = h("span", { class: "said" }, "[Earlier lines are not shown.]");
  /** @type {Record<string, TextDecoder>} */
  const decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  /** @type {Map<import("./log.js").Line, {element: HTMLElement, version: number}>} */
  const drawn = new Map();
  /** @type {[string, string][]} */
  const pieces = [];
  let log = new Log();
  let [length, painting, attempt] = [0, 0, 0];
  let [ever, dropped, over] = [false, false, false];

  function paint() {
    clearTimeout(painting);
    painting = 0;
    const atEnd = box.scrollTop + box.clientHeight >= box.scrollHeight - 30;
    const lines = log.current();
    for (const [line, { element }] of drawn) {
      if (line === lines[0]) break;
      element.remove();
      drawn.delete(line);
    }
    for (const line of lines) {
      let entry = drawn.get(line);
      if (!entry) {
        entry = { element: box.appendChild(h("span", { class: line.kind })), version: -1 };
        drawn.set(line, entry);
      }
      if (entry.version !== line.version) drawLine(entry.element, line);
      entry.version = line.version;
    }
    if (log.cut) box.prepend(cutNote);
    else cutNote.remove();
    if (atEnd) box.scrollTop = box.scrollHeight;
  }

  /** @param {string} kind @param {string} text */
  function put(kind, text) {
    log.write(kind, text);
    pieces.push([kind, text]);
    length += text.length;
    while (pieces.length > PIECES_MAX || length > WEIGHT_MAX) {
      length -= pieces.shift()?.[1].length ?? 0;
      dropped = true;
    }
    painting ||= setTimeout(paint, PAINT_MS);
  }

  /** @param {any} e */
  function add({ event, data }) {
    if (data.attempt && attempt && data.attempt !== attempt) {
      put("said", `\u2014 attempt ${data.attempt} \u2014`);
    }
    attempt = data.attempt || attempt;
    if (!data.stream) return;
    ever = true;
    if (event !== "gap")
      put(data.stream, decoders[data.stream].decode(pieceOf(data), { stream: true }));
    else if (data.to === undefined)
      put("said", `[the rest of ${data.stream} is no longer available: ${data.reason}]`);
    else
      put("said", `[${data.to - data.from} bytes of ${data.stream} are missing: ${data.reason}]`);
  }

  return {
    node: box,
    add,
    /** @param {string} text */
    remark: (text) => put("said", text),
    /** @param {boolean} raw  show control characters instead of applying them */
    setRaw(raw) {
      log = new Log(raw);
      log.cut = dropped;
      for (const [kind, text] of pieces) log.write(kind, text);
      if (over) log.end();
      paint();
    },
    end() {
      if (!ever) put("said", "No output.");
      over = true;
      log.end();
      paint();
    },
  };
}

/** The status of a stream of events. @param {boolean} live @param {any} [problem] */
export function streamStatus(live, problem) {
  if (problem) return errorNote(problem);
  return live ? "live" : "reconnecting \u2026";
}

/** The output section of a task. @param {string} id @param {AbortSignal} signal */
export function output(id, signal) {
  const said = h("span", { class: "soft", role: "status" });
  const box = outputBox("Output");
  const which = h(
    "select",
    { "aria-label": "Streams", onchange: () => (box.node.className = "output log " + which.value) },
    h("option", { value: "" }, "stdout and stderr"),
    h("option", { value: "only-stdout" }, "stdout only"),
    h("option", { value: "only-stderr" }, "stderr only"),
  );
  const raw = h("input", { type: "checkbox", onchange: () => box.setRaw(raw.checked) });
  const streamsOf = () => (which.value ? [which.value.replace("only-", "")] : ["stdout", "stderr"]);

  return {
    node: h(
      "section",
      {},
      h(
        "div",
        { class: "bar" },
        h("h2", {}, "Output"),
        said,
        h(
          "div",
          { class: "right" },
          h("label", { class: "row" }, raw, "Show control characters"),
          which,
          saveButton(id, streamsOf, said, signal),
        ),
      ),
      box.node,
    ),
    add: box.add,
    /** Where to begin: of a long one that has ended, near its end. @param {any} task */
    begin(task) {
      const at = tailOf(task);
      if (at) box.remark(`[Last ${bytes(TAIL)} shown. \u201cSave\u201d downloads it all.]`);
      return at;
    },
    query: "",
    visits: 0,
    /** @param {boolean} live @param {string} from @param {any} [problem] */
    live: (live, from, problem) => fill(said, streamStatus(live, problem)),
    ended() {
      box.end(); // it is not complete before all of it stands there
      fill(said, "complete");
    },
    /** @param {any} error */
    failed: (error) => fill(said, errorNote(error)),
  };
}
