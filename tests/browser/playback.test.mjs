// The order of writes, size changes and answers in a terminal, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { playback } from "../../server/http/page/playback.js";

/** Its terminal logs each write with the current width, and answers it with the same text. */
function rig() {
  const [log, answers] = [[], []];
  let width = 0;
  async function write(output) {
    const text = typeof output === "string" ? "reset" : `${width}:${Buffer.from(output)}`;
    log.push(text);
    return text;
  }
  const resize = (size) => (width = size.columns);
  const player = playback({ write, resize }, (_, text) => text && answers.push(text));
  const add = (offset, text, answer) => player.add({ offset, bytes: Buffer.from(text), answer });
  return { player, add, log, answers };
}
const size = (offset, columns) => ({ offset, columns, rows: 24 });

test("output is split where the size changed, and only new output is answered", async () => {
  const { player, add, log, answers } = rig();
  player.setSizes([size(0, 80), size(2, 90)]);
  player.setSizes([size(2, 90), size(20, 70)]);
  add(0, "abc");
  add(3, "d");
  add(4, "e", true);
  add(30, "f");
  await player.drained();
  assert.deepEqual([log, answers], [["80:ab", "90:cd", "90:e", "70:f"], ["90:e"]]);
});

test("a size that arrives after its output repeats the output, but no answer", async () => {
  const { player, add, log, answers } = rig();
  player.setSizes([size(0, 80)]);
  add(0, "abc", true);
  for (let reports = 0; reports < 2; reports++) {
    player.setSizes([size(0, 80), size(2, 90)]);
    await player.drained();
  }
  assert.deepEqual([log, answers], [["80:abc", "reset", "80:ab", "90:c"], ["80:abc"]]);
});

test("long output pauses the reader, and is not kept", async () => {
  const { player, add, log } = rig();
  add(0, "x".repeat(2 << 20));
  await player.room();
  assert.equal(log.splice(0).length, 128);
  player.setSizes([size(0, 80)]);
  add(2 << 20, "y");
  await player.drained();
  assert.deepEqual(log, ["80:y"]);
});
