// The terminal of a task: connects the emulator to the session's output and input.

import { ask, newId } from "./api.js";
import { confirmed, errorNote, fill, follow, h, place } from "./dom.js";
import { emulator, loadEmulator } from "./emulator.js";
import { pieceOf, saveButton, streamStatus, tailOf } from "./output.js";
import { playback } from "./playback.js";
import { typing } from "./typing.js";
import { may } from "./who.js";

const VISITS_MS = 240000; // of a hidden tab: the shell ends when nobody was there for 10 minutes
const ATTACH_MS = 3000; // how long output waits for the agent to report the session's size
const SECRET = "the output may contain a secret"; // starts the reason of such a gap
const LATE = "waiting for the node \u2026";
const RESIZE_MS = 100;
const RETRY_MS = 2000;
const REPORT = /^\x1b\[[IO<]/; // of the focus or the mouse
const ENDED = "\x18\x1b[?25;1000l"; // hides the cursor and releases the mouse

/** The session that this page has just started. No other terminal has answered its queries. */
let justStarted = "";

/** The size of a terminal that fits below this element. @param {Element} element */
function sizeBelow(element) {
  const box = h("div", { class: "output screen" });
  element.after(box);
  const screen = emulator(box, null);
  const size = screen.fitting();
  screen.close();
  box.remove();
  return size;
}

/**
 * A button that starts a login shell on a host.
 * @param {{id: string, paused?: string}} host @param {import("./dom.js").Notices} said
 * @param {AbortSignal} signal
 */
export function shellButton({ id: agent, paused }, said, signal) {
  async function begin() {
    // Without the override, the shell would wait and start unattended when the host is resumed.
    if (paused && !may("admin")) {
      const message = `${agent} is paused (${paused}), so it starts no terminal`;
      throw { message, hint: "ask an administrator to resume it" };
    }
    const title = `Override the pause of ${agent}?`;
    const notice = `${agent} is paused (${paused}). The audit log records the override.`;
    if (paused && !(await confirmed(signal, title, notice, "Open anyway"))) return;
    await loadEmulator();
    if (signal.aborted) return;
    const terminal = { ...sizeBelow(said.node), term: "xterm-256color", login: true };
    const body = { agent, id: newId("web"), cmd: "(login shell)", terminal };
    if (paused) Object.assign(body, { allow_paused: true });
    justStarted = (await ask("POST", "/v1/tasks", { body })).id;
    location.hash = place("tasks", justStarted);
  }
  return may("shell") && h("button", { onclick: said.reporting(begin) }, "Open a terminal");
}

/**
 * As `output` of output.js.
 * @param {string} path @param {any} task @param {AbortSignal} signal  closes the terminal
 * @param {(() => void) | null} join  makes it read-only; called when the user wants to type
 */
export function terminal(path, task, signal, join) {
  const writer = newId("web");
  const keys = typing(path, writer, (late) => {
    if (said.textContent === (late ? "live" : LATE)) fill(said, late ? LATE : "live");
  });
  const attaches = !task.finished_ms;
  const types = attaches && may("shell") && !join;
  const readOnly = h(
    "div",
    { class: "note", hidden: types || task.finished_ms > 0 },
    `Read-only: this session belongs to ${task.submitted_by || "the administrator"}. `,
    may("shell") && h("button", { onclick: join }, "Type in this session"),
  );
  const withheld = h("div", { class: "note", hidden: true });
  const said = h("span", { class: "soft", role: "status" });
  const recording = h("strong");
  const others = h("span", { class: "soft" });
  const box = h("div", {
    class: "output screen",
    autofocus: types,
    tabindex: "0",
    role: "region",
    "aria-label": "Screen",
  });
  const save = saveButton(task.id, () => ["stdout"], said, signal);
  /** @type {ReturnType<typeof emulator>} */
  let screen;
  /** @type {ReturnType<typeof playback>} */
  let player;
  // Programs send queries to their terminal. An answer to an old query would reach whatever reads
  // the input now, so only the output from this offset on is answered.
  let answersFrom = types && justStarted === task.id ? 0 : Infinity;
  let call = ""; // the attachment that the offset belongs to
  /** The other clients that can type. @type {string[]} */
  let writers = [];
  justStarted = "";
  let active = false; // this page typed last
  let from = "";
  let interrupted = false; // the status shows why a node can't serve this terminal
  /** The events `output` that wait for the session's size. @type {any[] | null} */
  let held = attaches ? [] : null;
  let sized = false; // the agent reports the session's size
  let fit = { columns: 0, rows: 0 };
  let [holding, resizing, position] = [0, 0, 0];

  /** @param {string | Uint8Array} input */
  function send(input) {
    // During a replay, the program that asked for reports may have ended long ago.
    const replaying = position < answersFrom && answersFrom < Infinity;
    if (!replaying || (typeof input === "string" && !REPORT.test(input))) keys.say(input);
  }

  /** @param {number} end @param {string} answers */
  function written(end, answers) {
    position = end;
    if (answers) keys.say(answers);
    if (types) requestAnimationFrame(() => keys.shown(end)); // xterm.js draws in the same frame
  }

  function resize() {
    const size = screen.fitting();
    if (signal.aborted || (size.columns === fit.columns && size.rows === fit.rows)) return;
    fit = size;
    if (!sized) screen.resize(fit);
    if (types) keys.resize(fit.columns, fit.rows);
  }

  /** Repeats the download of the emulator while the nodes are unreachable or overloaded. */
  async function load() {
    while (!signal.aborted) {
      try {
        return await loadEmulator();
      } catch (/** @type {any} */ error) {
        if (![0, 429, 503].includes(error.status)) throw error;
        error.passing = false; // or any successful request would remove the note
        follow(said, error.message, () => [errorNote(error)]);
        await new Promise((next) => setTimeout(next, RETRY_MS));
      }
    }
  }

  async function open() {
    await load();
    while (!box.isConnected && !signal.aborted) await new Promise((next) => setTimeout(next));
    signal.throwIfAborted();
    screen = emulator(box, types ? { send, leave: () => save.focus() } : null);
    player = playback(screen, written);
    resize();
    const watcher = new ResizeObserver(() => {
      clearTimeout(resizing);
      resizing = setTimeout(resize, RESIZE_MS);
    });
    watcher.observe(box);
    if (types) box.addEventListener("focus", screen.focus);
    if (document.activeElement === box) screen.focus();
    signal.addEventListener("abort", () => {
      clearTimeout(holding);
      watcher.disconnect();
      player.stop();
      player.drained().then(screen.close);
    });
  }

  function release() {
    clearTimeout(holding);
    held?.forEach(write);
    held = null;
  }

  /** @param {any} data */
  function heard(data) {
    keys.told(data, from);
    if (types && data.state === "open" && call !== `${from} ${data.opened}`) {
      // Without an offset, no query is known to be new.
      if (call || answersFrom !== 0) answersFrom = data.output_offset ?? Infinity;
      call = `${from} ${data.opened}`;
    }
    if (data.state !== "open" && call) answersFrom = Infinity;
    writers = data.others.flatMap((/** @type {any} */ o) => (o.watches ? [] : [o.who]));
    active = data.active === true;
    if (data.recorded) fill(recording, "This session is recorded.");
    const sizes = data.sizes?.filter((/** @type {any} */ s) => s.columns > 0 && s.rows > 0);
    if (sizes?.length > 0) {
      sized = true;
      player.setSizes(sizes);
    }
    if (data.state !== "away") release();
    const names = data.others.map(
      (/** @type {any} */ o) => o.who + (o.watches ? " (read-only)" : ""),
    );
    fill(others, names.length > 0 && ["also attached: ", names.join(", ")]);
    if (data.state === "away" && interrupted) return;
    if (data.state === "away") fill(said, "the host is reconnecting \u2026");
    else if (data.state === "open") fill(said, "live");
    else if (data.message) fill(said, data.message);
  }

  // A second answer would count as typed. A real terminal always answers. If only pages are
  // attached, the one that typed last does.
  const hasTurn = () =>
    writers.length === 0 || (active && writers.every((who) => who.endsWith("(web)")));

  /** @param {any} data  of an event `output` */
  function write(data) {
    const bytes = pieceOf(data);
    const old = Math.max(0, Math.min(bytes.length, answersFrom - data.offset));
    player.add({ offset: data.offset, bytes: bytes.subarray(0, old) });
    player.add({ offset: data.offset + old, bytes: bytes.subarray(old), answer: hasTurn() });
  }

  return {
    node: h(
      "section",
      {},
      h(
        "div",
        { class: "bar" },
        h("h2", {}, `Terminal on ${task.agent}`),
        said,
        recording,
        others,
        h("div", { class: "right" }, save),
      ),
      readOnly,
      withheld,
      box,
    ),
    /** @param {any} e */
    add({ event, data }) {
      if (event === "input") heard(data);
      else if (event === "gap" && data.reason?.startsWith(SECRET)) {
        fill(withheld, `Output is missing: ${data.reason}.`);
        withheld.hidden = false;
      } else if (event === "gap") {
        if (data.stream && types) keys.resize(fit.columns, fit.rows, true);
      } else if (!held) write(data);
      else if (held.push(data) === 1) holding = setTimeout(release, ATTACH_MS);
      return player.room();
    },
    open,
    begin: tailOf,
    query: attaches ? `?writer=${writer}&watch=${!types}` : "",
    focus: () => box.focus(),
    visits: types ? VISITS_MS : 0,
    /** @param {boolean} live @param {string} node @param {any} [problem] */
    live(live, node, problem) {
      from = node;
      interrupted = Boolean(problem);
      if (!live) {
        keys.lost();
        [answersFrom, call] = [Infinity, ""];
        if (attaches) held ??= [];
      }
      fill(said, streamStatus(live, problem));
    },
    async ended() {
      release();
      screen.makeReadOnly();
      await player.drained();
      if (signal.aborted) return;
      await screen.write(ENDED);
      box.removeEventListener("focus", screen.focus);
      readOnly.remove();
      fill(others);
      fill(said, "ended");
    },
    /** @param {any} error */
    failed: (error) => fill(said, errorNote(error)),
  };
}
