// Finds a text in output, ignoring case and colors. Pure.

const LINES_KEPT = 20;
const EXCERPT = 120; // characters on each side of a match
const LINE_MAX = 1 << 20; // a longer line is searched in parts
const TURN_MS = 20;
const ESCAPES = /\x1b\[[\d;:?]*[a-zA-Z]|\r$/g;

/** @typedef {{number: number, before: string, match: string, after: string}} Line */

/**
 * @param {Blob} blob @param {string} text @param {AbortSignal} signal
 * @returns {Promise<{count: number, lines: Line[]}>}  the number of matching lines, and the first
 */
export async function grep(blob, text, signal) {
  const pattern = new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "iu");
  const [reader, decoder] = [blob.stream().getReader(), new TextDecoder()];
  /** @type {Line[]} */
  const lines = [];
  let [count, number, matched, rest, rested] = [0, 1, 0, "", performance.now()];

  /** @param {string} raw */
  function look(raw) {
    const line = raw.replace(ESCAPES, "");
    const found = matched < number && pattern.exec(line);
    if (!found) return;
    matched = number;
    if (++count > LINES_KEPT) return;
    const [start, end] = [found.index, found.index + found[0].length];
    const from = Math.max(0, start - EXCERPT);
    const before = (from > 0 ? "\u2026" : "") + line.slice(from, start);
    const after = line.slice(end, end + EXCERPT) + (line.length > end + EXCERPT ? "\u2026" : "");
    lines.push({ number, before, match: found[0], after });
  }

  for (let done = false; !done; ) {
    signal.throwIfAborted();
    const piece = await reader.read();
    done = piece.done;
    const complete = (rest + decoder.decode(piece.value, { stream: !done })).split("\n");
    rest = complete.pop() ?? "";
    for (const line of complete) {
      look(line);
      number++;
    }
    if (done || rest.length > LINE_MAX) {
      look(rest);
      rest = rest.slice(-text.length);
    }
    if (performance.now() - rested > TURN_MS) {
      await new Promise((next) => setTimeout(next)); // lets the page handle input
      rested = performance.now();
    }
  }
  return { count, lines };
}
