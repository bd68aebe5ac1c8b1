// The terminal of a task: what it shows, as text on the page, and the keys that go there.

import { ask, newId } from "./api.js";
import { errorNote, fill, h, now, place, shown } from "./dom.js";
import { codeOf } from "./keys.js";
import { pieceOf, saveButton, tailOf } from "./output.js";
import { Screen } from "./screen.js";
import { typing } from "./typing.js";
import { may } from "./who.js";

const KEPT = 2000; // lines above the screen
const PAINT_MS = 30;
const REPLAY_MS = 1000; // what a program asked before that has its answer from others
const VISITS_MS = 240000; // of a hidden tab: the shell ends when nobody was there for 10 minutes
const BRACKETS = ["\x1b[200~", "\x1b[201~"];

/** Columns and rows of a terminal that fits there. @param {Element} text  a `pre` of terminals */
function fitting(text) {
  const line = h("div", {}, h("span", {}, "M".repeat(50)));
  text.append(line);
  const { width } = line.firstChild.getBoundingClientRect();
  const { height } = line.getBoundingClientRect();
  line.remove();
  const style = getComputedStyle(text);
  const room = text.clientWidth - parseFloat(style.paddingLeft) - parseFloat(style.paddingRight);
  return {
    columns: Math.max(20, Math.min(300, Math.floor((50 * room) / (width || 1)))),
    rows: Math.max(10, Math.min(100, Math.floor((0.65 * innerHeight) / (height || 1)))),
  };
}

/** A button that begins a login shell on an agent. @param {string} agent @param {Element} said */
export function shellButton(agent, said) {
  async function begin() {
    const text = h("pre", { class: "output terminal" });
    said.after(text);
    const terminal = { ...fitting(text), term: "xterm-256color", login: true };
    text.remove();
    const body = { agent, id: newId("web"), cmd: "(login shell)", terminal };
    try {
      location.hash = place("tasks", (await ask("POST", "/v1/tasks", { body })).id);
    } catch (error) {
      fill(said, errorNote(error));
    }
  }
  return may("shell") && h("button", { onclick: begin }, "Open a terminal");
}

/** @param {import("./screen.js").Look} look */
function spanOf({ fg, bg, flags }, cursor = false) {
  const span = document.createElement("span");
  const turned = flags.includes("r") !== cursor;
  const [front, back] = turned ? [bg ?? "back", fg ?? "front"] : [fg, bg];
  const names = [...flags].filter((f) => f !== "r").map((f) => "t-" + f);
  if (typeof front === "string" && front.startsWith("rgb")) span.style.color = front;
  else if (front !== null) names.push(`f-${front}`);
  if (typeof back === "string" && back.startsWith("rgb")) span.style.backgroundColor = back;
  else if (back !== null) names.push(`b-${back}`);
  span.className = names.join(" ");
  return span;
}

/** @param {import("./screen.js").Look} look */
const isPlain = ({ bg, flags }) => bg === null && !/[ru]/.test(flags);

/** @param {import("./screen.js").Cell[]} cells @param {number} cursor  -1: elsewhere */
function lineOf(cells, cursor = -1) {
  const line = document.createElement("div");
  /** @type {any} */
  let last = null;
  let end = cells.length; // blanks behind it would be copied, too
  while (end > cursor + 1 && cells[end - 1].text === " " && isPlain(cells[end - 1].look)) end--;
  for (let x = 0; x < end; x++) {
    const { text, look } = cells[x];
    if (!last || last.look !== look || x === cursor || x === cursor + 1) {
      last = { look, span: spanOf(look, x === cursor) };
      line.append(last.span);
    }
    last.span.append(shown(text));
  }
  line.normalize();
  return line;
}

/** As `output` of output.js. @param {string} path @param {any} task */
export function terminal(path, task) {
  const writer = newId("web");
  const keys = typing(path, writer);
  const types = may("run") && !task.finished_ms;
  const said = h("span", { class: "soft", role: "status" });
  const others = h("span", { class: "soft" });
  const text = h("pre", {
    class: "output terminal",
    tabindex: "0",
    role: "region",
    "aria-label": "Screen",
  });
  const input = h("textarea", {
    class: "keys",
    "aria-label": "Terminal. Your input is sent to the host. Press Control+period to leave it.",
    autofocus: true,
    autocapitalize: "off",
    autocomplete: "off",
    spellcheck: "false",
  });
  const save = saveButton(`${path}/output`, task.id, () => "stdout", said);
  const screen = new Screen(80, 24, (answer) => answers && keys.say(answer));
  const decoder = new TextDecoder();
  /** @type {HTMLElement[]} */
  let drawn = [];
  let painting = 0;
  let answers = false;
  let over = false;
  let from = "";

  function paint() {
    painting = 0;
    const atEnd = text.scrollTop + text.clientHeight >= text.scrollHeight - 30;
    const above = screen.scrolled.splice(0).map((cells) => lineOf(cells));
    const cursor = screen.modes.cursor && !over ? screen.y : -1;
    drawn.forEach((line) => line.remove());
    drawn = screen.lines.map((cells, y) => lineOf(cells, y === cursor ? screen.x : -1));
    text.append(...above, ...drawn);
    while (text.childElementCount > KEPT + screen.rows) text.firstChild.remove();
    if (atEnd) text.scrollTop = text.scrollHeight;
  }
  const due = () => (painting = painting || setTimeout(paint, PAINT_MS));

  // ---- keys ------------------------------------------------------------------

  /** @param {string} words */
  function say(words) {
    keys.say(words);
    text.scrollTop = text.scrollHeight;
  }

  /** @param {KeyboardEvent} e */
  function press(e) {
    if (e.isComposing) return;
    if (e.ctrlKey && e.key === ".") {
      save.focus();
      e.preventDefault();
      return;
    }
    if (e.ctrlKey && e.key === "c" && String(getSelection())) return; // copies it
    if (e.ctrlKey && e.key === "v") return; // pastes
    const code = codeOf(e, screen.keys.application);
    if (code === null || e.getModifierState("AltGraph")) return;
    e.preventDefault();
    say(code);
  }

  function take() {
    if (input.value) say(input.value.replaceAll("\n", "\r"));
    input.value = "";
  }

  /** @param {ClipboardEvent} e */
  function paste(e) {
    const words = (e.clipboardData?.getData("text") || "").replace(/\r?\n/g, "\r");
    e.preventDefault();
    // What would end the brackets is left out: the rest would count as typed.
    say(screen.keys.bracketed ? BRACKETS[0] + words.replaceAll("\x1b", "") + BRACKETS[1] : words);
  }

  input.addEventListener("keydown", press);
  input.addEventListener("input", (/** @type {any} */ e) => e.isComposing || take());
  input.addEventListener("compositionend", take);
  input.addEventListener("paste", paste);
  text.addEventListener("mouseup", () => String(getSelection()) || input.focus());

  // ---- its size ----------------------------------------------------------------

  function resize() {
    const { columns, rows } = fitting(text);
    if (columns === screen.columns && rows === screen.rows) return;
    screen.resize(columns, rows);
    if (types) keys.resize(columns, rows);
    due();
  }
  const watcher = new ResizeObserver(() => text.isConnected && resize());
  watcher.observe(text);

  /** @param {any} data */
  function heard(data) {
    keys.told(data, from);
    const names = data.others.map(
      (/** @type {any} */ o) => o.who + (o.watches ? " (read-only)" : ""),
    );
    fill(others, names.length > 0 && ["also attached: ", names.join(", ")]);
    if (data.state === "away") fill(said, "the agent is reconnecting \u2026");
    else if (data.state === "open") fill(said, "live");
    else if (data.message) fill(said, data.message);
  }

  return {
    node: h(
      "section",
      {},
      h(
        "div",
        { class: "bar" },
        h("h2", {}, "Terminal"),
        said,
        others,
        h("div", { class: "right" }, save),
      ),
      h("div", { class: "screen" }, text, types && input),
    ),
    /** @param {any} e */
    add({ event, data }) {
      if (event === "input") heard(data);
      else if (event === "gap") {
        if (data.stream && types) keys.resize(screen.columns, screen.rows, true);
      } else {
        const piece = pieceOf(data);
        screen.write(decoder.decode(piece, { stream: true }));
        keys.shown(data.offset + piece.length);
        due();
      }
    },
    /** @param {any} record */
    begin(record) {
      const fresh = now() - record.created_ms < 5000;
      setTimeout(() => (answers = types), fresh ? 0 : REPLAY_MS);
      return tailOf(record);
    },
    query: types ? `?writer=${writer}` : "",
    visits: types ? VISITS_MS : 0,
    /** @param {boolean} live @param {string} node */
    live(live, node) {
      from = node;
      if (!live) keys.lost();
      fill(said, live ? "live" : "reconnecting \u2026");
    },
    ended() {
      over = true;
      watcher.disconnect();
      input.remove();
      clearTimeout(painting);
      paint();
      fill(others);
      fill(said, "ended");
    },
    /** @param {any} error */
    failed: (error) => fill(said, errorNote(error)),
  };
}
