// Reads all stored output of a task, and saves it as a file.

import { Refusal, ask } from "./api.js";

const SILENCE_MS = 25000;
const BREAKS_MAX = 3; // in a row, without new bytes

/**
 * @typedef {object} Output
 * @property {Blob} blob  with a remark in the place of each missing part
 * @property {string[]} missing  those remarks
 */

/**
 * Continues after a gap, and on another node after a break.
 * @param {string} id  of the task @param {string} stream @param {AbortSignal} signal
 * @param {number} [attempt]  0: the latest
 * @returns {Promise<Output>}
 */
export async function readStream(id, stream, signal, attempt = 0) {
  /** @type {BlobPart[]} */
  const parts = [];
  const missing = [];
  let [offset, breaks] = [0, 0];

  async function readRest() {
    const silent = new AbortController();
    const query = `stream=${stream}&offset=${offset}&attempt=${attempt}`;
    const options = { raw: true, signal: AbortSignal.any([signal, silent.signal]) };
    const reply = await ask("GET", `/v1/tasks/${encodeURIComponent(id)}/output?${query}`, options);
    attempt ||= Number(reply.headers.get("Nodelink-Attempt"));
    for (const reader = reply.body.getReader(); ; breaks = 0) {
      const timer = setTimeout(() => silent.abort(), SILENCE_MS);
      const { done, value } = await reader.read().finally(() => clearTimeout(timer));
      if (done) return;
      parts.push(new Blob([value])); // the browser can move a blob to disk
      offset += value.length;
    }
  }

  for (;;) {
    try {
      await readRest();
      break;
    } catch (/** @type {any} */ error) {
      if (signal.aborted || (error instanceof Refusal && error.status !== 410)) throw error;
      if (error.status !== 410) {
        if (++breaks < BREAKS_MAX) continue;
        throw new Error(`the ${stream} of task ${id} was interrupted several times`);
      }
      missing.push(`${stream}: ${error.message}`);
      parts.push(`${offset > 0 ? "\n" : ""}[${missing.at(-1)}]\n`);
      const next = Number(/offset=(\d+)/.exec(error.hint)?.[1]);
      if (!(next > offset)) break;
      offset = next;
    }
  }
  return { blob: new Blob(parts), missing };
}

/** @param {string} name @param {BlobPart[]} parts */
export function saveFile(name, parts) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(parts));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60000);
}
