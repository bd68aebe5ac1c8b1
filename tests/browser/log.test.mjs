// How the web UI displays colors and control characters in the output of a command.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Log, COLUMNS_MAX, LINES_MAX, RUNS_MAX, WEIGHT_MAX } from "../../server/http/page/log.js";

function written(pieces, raw = false) {
  const log = new Log(raw);
  for (const piece of pieces) {
    log.write("stdout", piece);
    if (pieces.length < 1000) log.current();
  }
  log.end();
  return log;
}
const textOf = (line) => line.runs.map((run) => run.text).join("");
const linesOf = (log) => log.current().map(textOf);

const CASES = {
  "plain lines": ["a\n\nb", ["a\n", "\n", "b"]],
  "CRLF is one line break": ["a\r\nb\r\r\n", ["a\n", "b\n"]],
  "a progress bar": [" 10%\r 50%\r100%\ndone\n", ["100%\n", "done\n"]],
  "a carriage return does not erase": ["abcdef\rXY\n", ["XYcdef\n"]],
  "erasing to the end": ["abcdef\rXY\x1b[K\n", ["XY\n"]],
  "erasing the line": ["abcdef\x1b[2K\x1b[1GXY\n", ["XY\n"]],
  backspaces: ["a|\b/\b-\b\b\b\bX\n", ["X-\n"]],
  "a character beyond 16 bits is one column": ["\u{1f600}b\ra\n", ["ab\n"]],
  "colors are no text": ["\x1b[1;31ma\x1b(B\x1b[mb", ["ab"]],
  "titles, links and modes are dropped": [
    "\x1b]0;title\x07\x1b[?25la\x1b]8;;https://example.org\x1b\\b\x1b]8;;\x1b\\",
    ["ab"],
  ],
  "a finished line cannot be changed": ["a\n\x1b[1A\x1b[2Jb\x1bc", ["a\n", "\x1b[1A\x1b[2Jb\x1bc"]],
  "a title without an end hides nothing": ["\x1b]0;a\nb\n", ["\x1b]0;a\n", "b\n"]],
  "a sequence at the very end": ["a\x1b[3", ["a\x1b[3"]],
  "a column far to the right adds no padding": ["a\x1b[99999999Gb", ["ab"]],
};
for (const [name, [text, expected]] of Object.entries(CASES)) {
  test(name, () => {
    assert.deepEqual(linesOf(written([text])), expected);
    assert.deepEqual(linesOf(written([...text])), expected, "in pieces of one character");
    assert.equal(linesOf(written([text], true)).join(""), text, "with control characters shown");
  });
}

test("colors continue in the next line, and text cannot be concealed", () => {
  const [one, two] = written(["\x1b[31ma\n\x1b[8mb\x1b[0mc\n"]).current();
  const looks = (line) => line.runs.map(({ text, look }) => [text, look.fg, look.flags]);
  assert.deepEqual(looks(one)[0], ["a", 1, ""]);
  assert.deepEqual(looks(two), [
    ["b", 1, ""],
    ["c\n", null, ""],
  ]);
});

test("stdout and stderr each have their own line and color", () => {
  const log = new Log();
  log.write("stdout", "\x1b[32m10%");
  log.write("stderr", "\rwarning\n");
  log.write("stdout", "\r99%");
  assert.deepEqual(
    log.current().map((line) => [line.kind, textOf(line), line.runs[0].look.fg]),
    [
      ["stdout", "99%", 2],
      ["stderr", "warning\n", null],
    ],
  );
});

test("any output stays within the limits, and its end is kept", () => {
  const floods = ["\n", "x", "\x1b[31ma\x1b[32mb", "\x1b[31ma\n", "\x1b]0;", "\x1b[", "\x1b", "1;"];
  for (const flood of floods) {
    const piece = flood.repeat(Math.ceil((1 << 16) / flood.length));
    const log = written(["\x1b[", ...Array(17).fill(piece), "\nthe end"]);
    const lines = log.current();
    const runs = lines.flatMap((line) => line.runs);
    assert.ok(lines.length <= LINES_MAX, flood);
    assert.ok(runs.length <= WEIGHT_MAX / 32, flood);
    assert.ok(runs.reduce((sum, run) => sum + run.text.length, 0) <= WEIGHT_MAX, flood);
    assert.ok(lines.every((line) => line.runs.length <= RUNS_MAX + 1), flood);
    assert.ok(lines.every((line) => textOf(line).length <= COLUMNS_MAX + 1), flood);
    assert.equal(textOf(lines.at(-1)), "the end");
  }
});

test("a line that was dropped before its end starts again", () => {
  const log = new Log();
  log.write("stderr", "waiting");
  log.write("stdout", "x\n".repeat(LINES_MAX));
  log.write("stderr", "done\n");
  assert.equal(textOf(log.current().at(-1)), "done\n");
  assert.ok(log.cut);
});
