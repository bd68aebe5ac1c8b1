// What is typed, on its way to a task: each byte once and in order, whichever node dies. The task's
// events report what it has accepted. Any node passes a piece on to the node that serves them.

import { postTo } from "./api.js";

const RESEND_MS = 300; // after a lost request
const LATE_MS = 3000;
const PIECE_MAX = 256 * 1024; // a node refuses more in one request
const OUTPUT_WINDOW = 64 * 1024; // how far the terminal may be ahead of the page

/**
 * @param {string} path  of the task @param {string} writer
 * @param {(late: boolean) => void} onDelay  the node has not accepted input for a while, or now has
 */
export function typing(path, writer, onDelay) {
  let bytes = new Uint8Array(0); // not known to be taken
  let taken = 0;
  let sent = 0;
  let limit = 0;
  let from = "";
  let call = ""; // which of them the task listens to
  let attachment = "";
  let open = false;
  let busy = false;
  let size = { columns: 0, rows: 0, size: 0, redraw: false };
  let sizeDue = false;
  let backpressure = false;
  let outputLimit = 0;
  let outputLimitSent = 0;

  async function pump() {
    if (busy || !open) return;
    const piece = bytes.subarray(sent - taken, Math.max(0, limit - taken)).subarray(0, PIECE_MAX);
    const limitDue = backpressure && outputLimit - outputLimitSent >= OUTPUT_WINDOW / 4;
    if (piece.length === 0 && !sizeDue && !limitDue) return;
    const query = new URLSearchParams({ writer, attachment, offset: String(sent) });
    if (sizeDue) Object.entries(size).forEach(([name, value]) => query.set(name, String(value)));
    if (limitDue) query.set("output_limit", String(outputLimit));
    const [mine, resized, end, allowed] = [call, sizeDue, sent + piece.length, outputLimit];
    busy = true;
    sizeDue = false;
    const timer = setTimeout(() => mine === call && onDelay(true), LATE_MS);
    const ok = await postTo(from, `${path}/input?${query}`, piece);
    clearTimeout(timer);
    if (ok) onDelay(false);
    busy = false;
    if (ok && mine === call) sent = Math.max(sent, end); // the event may have come first
    if (ok && mine === call && limitDue) outputLimitSent = allowed;
    if (!ok && resized) sizeDue = true;
    if (ok) pump();
    else setTimeout(pump, mine === call ? RESEND_MS : 0);
  }

  return {
    /** @param {string | Uint8Array} input */
    say(input) {
      const more = typeof input === "string" ? new TextEncoder().encode(input) : input;
      const all = new Uint8Array(bytes.length + more.length);
      all.set(bytes);
      all.set(more, bytes.length);
      bytes = all;
      pump();
    },
    /** @param {number} columns @param {number} rows @param {boolean} [redraw] */
    resize(columns, rows, redraw = false) {
      size = { columns, rows, size: size.size + 1, redraw };
      sizeDue = true;
      pump();
    },
    /** The page has drawn the terminal's output up to here. @param {number} offset */
    shown(offset) {
      outputLimit = Math.max(outputLimit, offset + OUTPUT_WINDOW);
      pump();
    },
    /** An event `input`. @param {any} data @param {string} node  that told it */
    told(data, node) {
      const now = `${node} ${data.opened}`;
      open = data.state === "open";
      if (!open) return;
      bytes = bytes.slice(Math.max(0, data.taken - taken));
      taken = data.taken;
      limit = data.limit;
      backpressure = data.backpressure === true;
      from = node;
      attachment = data.attachment;
      if (now !== call) {
        call = now;
        sent = taken; // what is behind it may be lost
        sizeDue = size.columns > 0;
        outputLimitSent = 0;
      }
      sent = Math.max(sent, taken);
      pump();
    },
    /** The connection is gone: what comes next is another call. */
    lost() {
      open = false;
      call = "";
    },
  };
}
