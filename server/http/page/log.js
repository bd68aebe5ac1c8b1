// Turns the output of a command into lines of colored text. Pure.
//
// Colors, carriage returns, backspaces and erasing within a line take effect. Nothing can change a
// finished line. Titles, links and mode switches are dropped. Every other control character stays
// in the text, and `shown` makes it visible.

import { PLAIN, applySgr } from "./sgr.js";

export const LINES_MAX = 10000;
export const COLUMNS_MAX = 16384; // a longer line continues in the next one
export const RUNS_MAX = 512; // changes of color in one line
export const WEIGHT_MAX = 1 << 20; // characters of all lines; a change of color counts as several
const RUN_WEIGHT = 32;
const PARAMETERS_MAX = 32;

// Each pattern limits its length, so a sequence that never ends cannot swallow the output.
const CSI = /\x1b\[([<=>?]?)([\d;:]{0,128})([@-~])/y;
const DROPPED = /\x1b(?:\][^\x00-\x1f]{0,2048}(?:\x07|\x1b\\)|[()][0AB]|[=>])/y;
const INCOMPLETE = /\x1b(?:\[[<=>?]?[\d;:]{0,128}|\][^\x00-\x1f]{0,2048}\x1b?|[()])?$/y;
const TEXT = /[^\x08\n\r\x1b]+/y;

/**
 * @typedef {import("./sgr.js").Look} Look
 * @typedef {object} Line
 * @property {string} kind  "stdout", "stderr", or "said" for a remark of this page
 * @property {{text: string, look: Look}[]} runs
 * @property {number} weight
 * @property {number} version  increases whenever `runs` changes
 */

/** @param {RegExp} pattern @param {string} text @param {number} at */
function matchAt(pattern, text, at) {
  pattern.lastIndex = at;
  return pattern.exec(text);
}

/** @param {Look} a @param {Look} b */
const sameLook = (a, b) => a === b || (a.fg === b.fg && a.bg === b.bg && a.flags === b.flags);

/** One stream, with its unfinished line. */
class Stream {
  /** @param {Log} log @param {string} kind */
  constructor(log, kind) {
    this.log = log;
    this.kind = kind;
    this.look = PLAIN;
    this.pending = ""; // the start of a sequence that the next piece may complete
    /** @type {Line | null} */
    this.line = null;
    /** @type {string[]} */
    this.characters = [];
    /** @type {Look[]} */
    this.looks = [];
    this.column = 0;
    this.changed = false;
  }

  /** @param {string} piece */
  write(piece) {
    const text = this.pending + piece;
    this.pending = "";
    for (let at = 0; at < text.length; ) {
      const c = text[at];
      const plain = matchAt(TEXT, text, at)?.[0];
      if (plain) this.put(plain);
      else if (c === "\n") this.close("\n");
      else if (this.log.raw) this.put(c);
      else if (c === "\r") this.column = 0;
      else if (c === "\b") this.column = Math.max(0, this.column - 1);
      else {
        at += this.escape(text, at);
        continue;
      }
      at += plain ? plain.length : 1;
    }
  }

  /** @param {string} text @param {number} at @returns {number} how many characters it used */
  escape(text, at) {
    const csi = matchAt(CSI, text, at);
    if (csi && this.apply(csi[1], csi[2], csi[3])) return csi[0].length;
    const dropped = matchAt(DROPPED, text, at);
    if (dropped) return dropped[0].length;
    if (matchAt(INCOMPLETE, text, at)) {
      this.pending = text.slice(at);
      return this.pending.length;
    }
    this.put("\x1b");
    return 1;
  }

  /** @param {string} mark @param {string} numbers @param {string} verb @returns {boolean} known */
  apply(mark, numbers, verb) {
    const n = parseInt(numbers) || 0;
    if (mark) return mark === "?" && (verb === "h" || verb === "l");
    if (verb === "m") {
      const look = applySgr(this.look, numbers.split(";", PARAMETERS_MAX));
      this.look = look.flags.includes("h") ? { ...look, flags: look.flags.replace("h", "") } : look;
    } else if (verb === "G") this.column = Math.min(Math.max(0, n - 1), this.characters.length);
    else if (verb === "K") {
      if (n !== 0) this.column = 0;
      this.characters.length = this.looks.length = this.column;
      this.changed = true;
    } else return false;
    return true;
  }

  /** @param {string} text */
  put(text) {
    for (const c of text) {
      if (this.column === COLUMNS_MAX) this.close("");
      this.line ??= this.log.add(this.kind);
      this.characters[this.column] = c;
      this.looks[this.column++] = this.look;
      this.changed = true;
    }
  }

  /** Copies the characters into the line. @param {string} end */
  store(end) {
    if (!this.line || !(this.changed || end)) return;
    const { characters, looks } = this;
    const runs = [];
    for (let from = 0, to = 0; from < characters.length; from = to) {
      const full = runs.length === RUNS_MAX - 1;
      while (to < characters.length && (full || sameLook(looks[from], looks[to]))) to++;
      runs.push({ text: characters.slice(from, to).join(""), look: full ? PLAIN : looks[from] });
    }
    if (runs.at(-1)?.look === PLAIN) runs[runs.length - 1].text += end;
    else if (end) runs.push({ text: end, look: PLAIN });
    this.log.set(this.line, runs);
    this.changed = false;
  }

  /** @param {string} end */
  close(end) {
    if (end) this.line ??= this.log.add(this.kind);
    this.store(end);
    this.line = null;
    this.characters.length = this.looks.length = this.column = 0;
  }

  /** No more of this text follows. */
  end() {
    this.put(this.pending);
    this.pending = "";
    this.look = PLAIN;
    this.close("");
  }
}

export class Log {
  /** @param {boolean} [raw]  only line feeds take effect */
  constructor(raw = false) {
    this.raw = raw;
    /** @type {Line[]} */
    this.lines = [];
    this.weight = 0;
    this.cut = false; // earlier lines were dropped
    /** @type {Record<string, Stream>} */
    this.streams = { stdout: new Stream(this, "stdout"), stderr: new Stream(this, "stderr") };
  }

  /** @param {string} kind  "stdout", "stderr" or "said" @param {string} text */
  write(kind, text) {
    if (kind === "said") {
      this.end();
      this.set(this.add(kind), [{ text: text + "\n", look: PLAIN }]);
    } else this.streams[kind].write(text);
    this.trim();
  }

  end() {
    for (const stream of Object.values(this.streams)) stream.end();
  }

  /** The lines to display now. */
  current() {
    for (const stream of Object.values(this.streams)) stream.store("");
    this.trim();
    return this.lines;
  }

  /** @param {string} kind @returns {Line} */
  add(kind) {
    const line = { kind, runs: [], weight: 0, version: 0 };
    this.lines.push(line);
    return line;
  }

  /** @param {Line} line @param {Line["runs"]} runs */
  set(line, runs) {
    const weight = runs.reduce((sum, run) => sum + run.text.length + RUN_WEIGHT, 0);
    this.weight += weight - line.weight;
    Object.assign(line, { runs, weight, version: line.version + 1 });
  }

  trim() {
    let n = 0;
    while (this.lines.length - n > LINES_MAX || this.weight > WEIGHT_MAX) {
      const line = this.lines[n++];
      this.weight -= line.weight;
      const stream = this.streams[line.kind];
      if (stream?.line === line) {
        stream.line = null; // its next character starts a new line
        stream.close("");
      }
    }
    this.lines.splice(0, n);
    this.cut ||= n > 0;
  }
}
