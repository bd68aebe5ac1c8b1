// Loads xterm.js, and adapts it to this page and to output from hosts that may be hostile.

import { ask } from "./api.js";
import { h } from "./dom.js";

const SCROLLBACK = 2000; // lines
const SCROLLBAR = 14; // pixels
const COLUMNS_MAX = 1000;
const ROWS_MAX = 500;
const REPEATS_MAX = 9999;
const COLORS = ["Black", "Red", "Green", "Yellow", "Blue", "Magenta", "Cyan", "White"];
const EMOJI = /\p{Emoji_Presentation}/u;
const CONTROL_CHARACTERS = /(?![\t\n\r])\p{Cc}/gu;
const CONTROL_KEYS = { " ": 0, "@": 0, 2: 0, "[": 27, "\\": 28, "]": 29, "^": 30, _: 31, "/": 31 };
const EDITING_KEYS = { Insert: 2, PageUp: 5, PageDown: 6 };
const SHIFT_KEY_CODE = 16;

/** @typedef {{columns: number, rows: number}} Size */

/** The script from ../bundle-xterm defines global names. @type {any} */
const library = globalThis;

/** Takes the place of <style>, which the content security policy blocks. */
class TerminalStyle extends HTMLElement {
  sheet = new CSSStyleSheet();
  /** @param {string} text */
  set textContent(text) {
    this.sheet.replaceSync(text);
  }
  connectedCallback() {
    document.adoptedStyleSheets.push(this.sheet);
  }
  disconnectedCallback() {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((s) => s !== this.sheet);
  }
}

/** Any node can serve the script. The browser runs it only if its hash is in the page's policy. */
export async function loadEmulator() {
  if (!library.Terminal) {
    const text = await ask("GET", "/xterm.js", { text: true });
    document.head.append(Object.assign(h("script"), { text }));
  }
  if (!library.Terminal)
    throw { message: "the node has another version of the terminal", hint: "reload this page" };
  if (customElements.get("terminal-style")) return;
  customElements.define("terminal-style", TerminalStyle);
  document.head.append(Object.assign(h("terminal-style"), { textContent: library.xtermStyle }));
}

/** The font and the colors that style.css gives to output. @param {HTMLElement} box */
function appearance(box) {
  const { color, backgroundColor, fontFamily, fontSize } = getComputedStyle(box);
  const theme = { foreground: color, cursor: color, background: backgroundColor };
  for (let i = 0; i < 16; i++) {
    const sample = box.appendChild(h("span", { class: `f-${i}` }));
    const name = i < 8 ? COLORS[i].toLowerCase() : "bright" + COLORS[i - 8];
    theme[name] = getComputedStyle(sample).color;
    sample.remove();
  }
  return { theme, fontFamily, fontSize: parseFloat(fontSize) };
}

/** Uses the widths of Unicode 11. Newer emoji are wide too, as in glibc. @param {any} term */
function setWidths(term) {
  function register(/** @type {any} */ table) {
    const known = table.wcwidth;
    table.wcwidth = (/** @type {number} */ c) =>
      c >= 0x1f300 && c < 0x20000 && EMOJI.test(String.fromCodePoint(c)) ? 2 : known(c);
    term.unicode.register(table);
    term.unicode.activeVersion = table.version;
  }
  new library.Unicode11Addon.Unicode11Addon().activate({ unicode: { register } });
}

/** A handler that returns true discards its sequence. @param {any} parser */
function restrictOutput(parser) {
  for (const code of [8, 52]) parser.registerOscHandler(code, () => true); // links, clipboard
  // xterm.js repeats these operations up to 2^31 times, which would freeze the page.
  for (const final of "bILMSTZ")
    parser.registerCsiHandler({ final }, (/** @type {number[]} */ [n]) => n > REPEATS_MAX);
}

/**
 * The input for a key that xterm.js ignores, strips of a modifier, or reads as on a US keyboard.
 * @param {KeyboardEvent} e @returns {string} "" leaves the key to xterm.js
 */
function correctedKey(e) {
  const { key, shiftKey, altKey, ctrlKey } = e;
  if (e.metaKey || e.isComposing || e.getModifierState("AltGraph")) return "";
  if (Object.hasOwn(EDITING_KEYS, key) && (altKey || (ctrlKey && shiftKey)))
    return `\x1b[${EDITING_KEYS[key]};${1 + +shiftKey + 2 * +altKey + 4 * +ctrlKey}~`;
  if (key === "Tab" && altKey && !shiftKey) return "\x1b\t";
  if (ctrlKey && altKey && !shiftKey && /^[a-z]$/i.test(key))
    return "\x1b" + String.fromCharCode(key.charCodeAt(0) & 31);
  // Option on a Mac and Ctrl+Alt on Windows type characters.
  if (altKey && navigator.platform.startsWith(ctrlKey ? "Win" : "Mac")) return "";
  if (ctrlKey && Object.hasOwn(CONTROL_KEYS, key))
    return (altKey ? "\x1b" : "") + String.fromCharCode(CONTROL_KEYS[key]);
  return altKey && !ctrlKey && key.length === 1 ? "\x1b" + key : "";
}

/** @param {any} term @param {HTMLElement} box @param {() => void} leave */
function handleKeys(term, box, leave) {
  // xterm.js drops inserted text between keydown and keyup. No keyup arrives if the focus leaves or
  // the system takes a shortcut. Releasing a key that is not a modifier would take the focus back.
  const release = () =>
    term.textarea.dispatchEvent(new KeyboardEvent("keyup", { keyCode: SHIFT_KEY_CODE }));
  term.textarea.addEventListener("blur", release);
  term.attachCustomKeyEventHandler((/** @type {KeyboardEvent} */ e) => {
    if (term.options.disableStdin) return false;
    if (e.type !== "keydown") return true;
    if (e.metaKey || e.key === "Control") release();
    const control = e.ctrlKey && !e.altKey ? e.key.toLowerCase() : "";
    if (control === "v" || (control === "c" && term.hasSelection())) return false; // clipboard
    const input = correctedKey(e);
    if (input) term.input(input);
    else if (control === ".") leave();
    else return true;
    e.preventDefault();
    return false;
  });
  function paste(/** @type {ClipboardEvent} */ e) {
    const text = e.clipboardData?.getData("text") || "";
    e.preventDefault();
    e.stopPropagation();
    // Escape or Ctrl+C could end the bracketed paste, and the rest would count as typed.
    term.paste(term.modes.bracketedPasteMode ? text.replace(CONTROL_CHARACTERS, "") : text);
  }
  box.addEventListener("paste", paste, true);
  box.addEventListener("copy", () => term.clearSelection()); // the next Ctrl+C interrupts
}

/** Whether the box can scroll up (negative) or down. @param {Element} box @param {number} delta */
const canScroll = (box, delta) =>
  (delta < 0 ? box.scrollTop : box.scrollHeight - box.clientHeight - box.scrollTop) >= 1;

/** xterm.js does not scroll on touch screens. @param {any} term @param {HTMLElement} box */
function handleSwipes(term, box) {
  let [x, y, swiping] = [0, 0, false];
  function start(/** @type {TouchEvent} */ e) {
    [x, y, swiping] = [e.touches[0].clientX, e.touches[0].clientY, false];
  }
  function move(/** @type {TouchEvent} */ e) {
    if (e.touches.length > 1 || !e.cancelable) return; // the browser zooms or scrolls
    const [dx, dy] = [x - e.touches[0].clientX, y - e.touches[0].clientY];
    const { viewportY, baseY } = term.buffer.active;
    const more = dy < 0 ? viewportY > 0 : viewportY < baseY;
    swiping ||= more && Math.abs(dy) > Math.abs(dx) && !canScroll(box, dy);
    if (!swiping) return;
    e.preventDefault();
    const height = term.element.offsetHeight / term.rows;
    const lines = Math.trunc(dy / height);
    y -= lines * height;
    term.scrollLines(lines);
  }
  box.addEventListener("touchstart", start, { passive: true });
  box.addEventListener("touchmove", move, { passive: false });
}

/** Scrolls a screen that is larger than its box. @param {any} term @param {HTMLElement} box */
function handleScrolling(term, box) {
  function wheel(/** @type {WheelEvent} */ e) {
    const sideways = e.shiftKey || Math.abs(e.deltaX) > Math.abs(e.deltaY);
    if (sideways ? box.scrollWidth > box.clientWidth : canScroll(box, e.deltaY))
      e.stopPropagation();
  }
  box.addEventListener("wheel", wheel, { capture: true, passive: true });
  // The box follows the cursor's row, unless the user has scrolled away from it.
  let row = 0;
  term.onRender(() => {
    if (row === term.buffer.active.cursorY) return;
    row = Math.min(row, term.rows - 1);
    const height = box.scrollHeight / term.rows;
    const nearest = () =>
      within(box.scrollTop, (row + 2) * height - box.clientHeight, row * height);
    const follows = Math.abs(nearest() - box.scrollTop) < 2 * height;
    row = term.buffer.active.cursorY;
    if (follows) box.scrollTop = nearest();
  });
}

/** @param {number} n @param {number} min @param {number} max */
const within = (n, min, max) => Math.max(min, Math.min(max, Math.floor(n)));

/**
 * Opens a terminal in `box`, which must be on the page. Call loadEmulator first.
 * @param {HTMLElement} box
 * @param {{send: (input: string | Uint8Array) => void, leave: () => void} | null} user
 *   receives keys and mouse reports, and Ctrl+period; null: read-only
 */
export function emulator(box, user) {
  const term = new library.Terminal({
    ...appearance(box),
    allowProposedApi: true, // term.unicode
    altClickMovesCursor: false,
    disableStdin: !user,
    drawBoldTextInBrightColors: false,
    logLevel: "off",
    macOptionClickForcesSelection: true,
    scrollback: SCROLLBACK,
  });
  setWidths(term);
  restrictOutput(term.parser);
  term.open(box);
  handleKeys(term, box, () => user?.leave());
  handleScrolling(term, box);
  handleSwipes(term, box);
  const { offsetWidth, offsetHeight } = term.element.querySelector(".xterm-screen");
  const cell = [offsetWidth / term.cols, offsetHeight / term.rows];
  box.querySelector(".xterm-rows")?.removeAttribute("aria-hidden");
  const label = (/** @type {string} */ text) => term.textarea.setAttribute("aria-label", text);
  function makeReadOnly() {
    term.options.disableStdin = true;
    label("Terminal, read-only");
  }
  if (user) label("Terminal. Your input is sent to the host. Press Control+period to leave it.");
  else makeReadOnly();

  // xterm.js reports keys and its own answers to queries with the same event. The callback of a
  // write directly follows its parsing, so it collects the answers before the microtask can run.
  /** @type {string[]} */
  const reported = [];
  const sendKeys = () => reported.splice(0).forEach((text) => user?.send(text));
  term.onData((/** @type {string} */ text) => {
    if (reported.push(text) === 1) queueMicrotask(sendKeys);
  });
  term.onBinary((/** @type {string} */ text) =>
    user?.send(Uint8Array.from(text, (c) => c.charCodeAt(0))),
  );

  // The decoder of xterm.js 6.0.0 drops a character if a write ends after its byte 0x80.
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

  return {
    /** @param {string | Uint8Array} output @returns {Promise<string>} answers to its queries */
    write(output) {
      sendKeys();
      const text =
        typeof output === "string"
          ? decoder.decode() + output
          : decoder.decode(output, { stream: true });
      return new Promise((done) => term.write(text, () => done(reported.splice(0).join(""))));
    },
    /** @param {Size} size */
    resize: ({ columns, rows }) =>
      term.resize(within(columns, 2, COLUMNS_MAX), within(rows, 1, ROWS_MAX)),
    /** The largest size that needs no scrolling. @returns {Size} */
    fitting() {
      const style = getComputedStyle(box);
      const width = box.offsetWidth - 2 * (parseFloat(style.paddingLeft) + box.clientLeft);
      const height = box.offsetHeight - 2 * (parseFloat(style.paddingTop) + box.clientTop);
      return {
        columns: within((width - SCROLLBAR - 2) / cell[0], 20, 300),
        rows: within((height - 2) / cell[1], 10, 100),
      };
    },
    focus: () => term.focus(),
    makeReadOnly,
    close: () => term.dispose(),
  };
}
