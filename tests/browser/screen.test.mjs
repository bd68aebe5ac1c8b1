// The exact output and input of the web terminal, with a program that the test controls.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { browser, flaws, local, nl, picture, tab } from "./browser.mjs";
import { CLIPBOARD, click, closeAll, eventually, paste, pointAt } from "./terminal.mjs";
import { rawSession, rows, screen, viewerToken } from "./terminal.mjs";

afterEach(closeAll);
after(() => browser.close());

const WINDOW = 64 << 10; // OUTPUT_WINDOW of typing.js
const token = viewerToken();

const CASES = {
  "lines and tabs": ["a\tb\r\nc\n\bd", ["a       b", "c", "d"]],
  "wraps behind the last column only": ["123456789012\r\nx", ["123456789012", "x"]],
  "goes on in the next line": ["1234567890123", ["123456789012", "3"]],
  scrolls: ["1\r\n2\r\n3\r\n4\r\n5", ["2", "3", "4", "5"]],
  "scrolls a region": ["1\r\n2\r\n3\r\n4\x1b[2;3r\x1b[3;1H\n5", ["1", "3", "5", "4"]],
  "scrolls back": ["1\r\n2\r\n3\r\n4\x1b[H\x1bM0", ["0", "1", "2", "3"]],
  "moves and erases": ["abcdef\x1b[3D\x1b[K\x1b[2;5Hx\x1b[1Ky\x1b[H\x1b[1X", [" bc", "     y"]],
  "inserts and deletes": ["abcdef\x1b[1;3H\x1b[2@\x1b[1;1H\x1b[1P", ["b  cdef"]],
  "inserts and deletes lines": ["1\r\n2\r\n3\x1b[2;1H\x1b[L\x1b[1;1H\x1b[M", ["", "2", "3"]],
  "the other screen, and back": ["ab\x1b[?1049h\x1b[2J\x1b[Hxy\x1b[?1049lc", ["abc"]],
  "wide ones take two": ["\u6f22\u5b57a\x1b[1;2Hb", [" b\u5b57a"]],
  "accents stay with their letter": ["e\u0301a", ["e\u0301a"]],
  "lines of the graphics set": ["\x1b(0lqk\x1b(Bq", ["\u250c\u2500\u2510q"]],
  repeats: ["a\x1b[3b", ["aaaa"]],
  "titles and unknown strings are no text": [
    "\x1b]0;t\x07a\x1bPq#1\x1b\\b\x1b]8;;u\x1b\\c",
    ["abc"],
  ],
  "an unknown sequence is no text": ["a\x1b[>4;2m\x1b[=1ub\x1b[12;3$zc", ["abc"]],
  "a sequence that is broken off": ["\x1b[31\x18a\x1b[3\x1b[1mb", ["ab"]],
  "numbers beyond the screen": ["\x1b[999;999Hx\x1b[999A\x1b[999Dy", ["y", "", "", "           x"]],
};
test("escape sequences and colors", async () => {
  const session = await rawSession({ columns: 12, rows: 4 });
  const page = await session.open({ token });
  for (const [name, [text, lines]] of Object.entries(CASES)) {
    await session.show("\x1bc", page);
    session.print("\x1bc" + text);
    const expected = [...lines, "", "", ""].slice(0, 4);
    await eventually(async () => assert.deepEqual(await rows(page), expected, name));
  }
  await session.show("\x1bc\x1b[1;31ma\x1b[38;5;196mb\x1b[38;2;1;2;3mc\x1b[m", page);
  const colors = await page
    .locator(".xterm-rows > div")
    .first()
    .evaluate((row) => [...row.children].map((span) => getComputedStyle(span).color));
  assert.deepEqual(colors, ["rgb(255, 123, 114)", "rgb(255, 0, 0)", "rgb(1, 2, 3)"]);
});

test("a character survives a write that ends in its middle", async () => {
  const session = await rawSession();
  const page = await session.open({ token });
  const dash = Buffer.from("\u2014");
  for (const at of [1, 2]) {
    session.print(Buffer.concat([Buffer.from(`\r\nsplit${at}`), dash.subarray(0, at)]));
    await screen(page, new RegExp(`split${at}`));
    session.print(Buffer.concat([dash.subarray(at), Buffer.from("end")]));
    await screen(page, new RegExp(`split${at}\u2014end`));
  }
});

test("keys, the mouse and a bracketed paste", async () => {
  const session = await rawSession();
  const page = await session.open(CLIPBOARD);
  const keys = {
    "Control+c": "\x03",
    "Control+Space": "\0",
    ArrowUp: "\x1b[A",
    "Control+ArrowLeft": "\x1b[1;5D",
    F5: "\x1b[15~",
    "Alt+b": "\x1bb",
    "Shift+Tab": "\x1b[Z",
    "Meta+c": "",
    "Control+Shift+C": "",
    "Control+/": "\x1f",
    "Control+Shift+^": "\x1e",
    "Control+Shift+_": "\x1f",
    "Control+2": "\0",
    "Control+Alt+]": "\x1b\x1d",
    "Control+Alt+h": "\x1b\b",
    "Alt+Tab": "\x1b\t",
    "Alt+Insert": "\x1b[2;3~",
    "Alt+PageUp": "\x1b[5;3~",
    "Control+Shift+PageDown": "\x1b[6;6~",
    Backspace: "\x7f",
  };
  for (const key of Object.keys(keys)) await page.keyboard.press(key);
  await session.received(Object.values(keys).join(""));

  await session.show("\x1b[?1;1000;2004h\x1b[2;110H\x1b[32mX\x1b[m", page);
  await page.keyboard.press("ArrowUp");
  await paste(page, "a\r\nb\x1b[201~\x03\x04\x1a\x1c\x7f\x9b\tc\n");
  await session.received("\x1bOA\x1b[200~a\rb[201~\tc\r\x1b[201~");
  await pointAt(page, "X");
  await click(page);
  await session.received(Buffer.from('\x1b[M \x8e"\x1b[M#\x8e"', "latin1"));
});

test("characters that a Mac types with Option reach the host", async () => {
  const context = await browser.newContext();
  await context.addInitScript(() =>
    Object.defineProperty(navigator, "platform", { value: "MacIntel" }),
  );
  const session = await rawSession();
  const devtools = await context.newCDPSession(await session.open({ context }));
  // Option+7 and Option+L on a German keyboard.
  for (const [key, code, windowsVirtualKeyCode] of [
    ["|", "Digit7", 55],
    ["@", "KeyL", 76],
  ]) {
    const event = { key, code, windowsVirtualKeyCode, modifiers: 1 };
    await devtools.send("Input.dispatchKeyEvent", { ...event, type: "keyDown", text: key });
    await devtools.send("Input.dispatchKeyEvent", { ...event, type: "keyUp" });
  }
  await session.received("|@");
});

test("Ctrl and Alt follow a German keyboard on Windows", async () => {
  const context = await browser.newContext();
  await context.addInitScript(() =>
    Object.defineProperty(navigator, "platform", { value: "Win32" }),
  );
  const session = await rawSession();
  const devtools = await context.newCDPSession(await session.open({ context }));
  const [alt, control, shift] = [1, 2, 8];
  for (const [key, windowsVirtualKeyCode, modifiers, text] of [
    ["#", 191, alt],
    ["/", 55, control | shift],
    ["@", 81, control | alt, "@"],
  ]) {
    const event = { key, windowsVirtualKeyCode, modifiers };
    await devtools.send("Input.dispatchKeyEvent", { ...event, type: "keyDown", text });
    await devtools.send("Input.dispatchKeyEvent", { ...event, type: "keyUp" });
  }
  await session.received("\x1b#\x1f@");
});

test("inserted text arrives after the terminal has missed the release of a key", async () => {
  const session = await rawSession();
  const page = await session.open();
  async function insert(before = "") {
    await page.locator(".screen").click();
    await page.keyboard.insertText("\u{1f600}");
    await session.received(before + "\u{1f600}");
  }
  await page.keyboard.press("Control+.");
  await insert();
  // xterm.js handles the first at keydown, and the second at keypress.
  for (const key of ["a", "A"]) {
    await page.keyboard.down(key);
    await page.getByRole("heading", { level: 1 }).click();
    await page.keyboard.up(key);
    await insert(key);
  }
  await page.keyboard.down("Meta"); // an emoji picker takes the rest of its shortcut
  await insert();
});

test("swiping scrolls the scrollback", async () => {
  const session = await rawSession({ columns: 20, rows: 4 });
  const viewport = { width: 400, height: 750 };
  const page = await session.open({ viewport, hasTouch: true, isMobile: true });
  await session.show(Array.from({ length: 200 }, (_, i) => i).join("\r\n"), page);
  const devtools = await page.context().newCDPSession(page);
  const touch = (type, ...touchPoints) =>
    devtools.send("Input.dispatchTouchEvent", { type, touchPoints });
  const row = await page.locator(".xterm-rows > div").nth(10).boundingBox();
  let top = Number((await rows(page))[0]);
  for (const lines of [8.5, -5.5]) {
    await touch("touchStart", { x: 150, y: row.y });
    for (const part of [0.5, 1])
      await touch("touchMove", { x: 150, y: row.y + part * lines * row.height });
    await touch("touchEnd");
    top -= Math.trunc(lines);
    await screen(page, new RegExp(`^${top}\n`));
  }
});

test("the terminal opens after a failed download of xterm.js", async () => {
  const session = await rawSession();
  const page = await session.open();
  let broken = true;
  await page.route("**/xterm.js", (route) => (broken ? route.abort() : route.continue()));
  await page.reload();
  const alert = page.locator("section .bar").getByRole("alert");
  await alert.waitFor();
  // The error stays through several retries, although the nodes answer other requests.
  const isDownload = (request) => request.url().endsWith("/xterm.js");
  for (let i = 0; i < 16; i++) await page.waitForEvent("requestfailed", isDownload);
  assert.ok(await alert.isVisible());
  broken = false;
  await screen(page, /READY/);
  await alert.waitFor({ state: "detached" });
  await page.keyboard.type("z");
  await session.received("z");
});

test("a viewer has the session's size, and scrolls in a smaller window", async () => {
  const session = await rawSession();
  const owner = await session.open();
  const small = { token, viewport: { width: 700, height: 650 } };
  const viewer = await session.open(small);
  let height = 24;
  for (const viewport of [null, { width: 1100, height: 1000 }]) {
    if (viewport) await owner.setViewportSize(viewport);
    await eventually(async () => assert.ok((await rows(owner)).length > height));
    height = (await rows(owner)).length;
    // Like a full-screen program, it writes at both ends of each row.
    let text = "\x1b[?1049h\x1b[2J";
    for (let i = 1; i <= height; i++) text += `\x1b[${i}Hleft${i}\x1b[999C\x1b[6Dright${i}`;
    await session.show(text + "\x1b[H", owner, viewer);
    await eventually(async () => assert.deepEqual(await rows(viewer), await rows(owner)));
  }
  const late = await session.open({ ...small, node: "n2" });
  await eventually(async () => assert.deepEqual(await rows(late), await rows(owner)));

  const hidden = (page) =>
    page.locator(".screen").evaluate((box) => ({
      right: box.scrollWidth - box.clientWidth - box.scrollLeft >= 1,
      below: box.scrollHeight - box.clientHeight - box.scrollTop >= 1,
    }));
  await eventually(async () => {
    assert.deepEqual(await hidden(owner), { right: false, below: false });
    assert.deepEqual(await hidden(viewer), { right: true, below: true });
  });
  await viewer.locator(".screen").hover();
  await eventually(async () => {
    await viewer.mouse.wheel(...((await hidden(viewer)).right ? [2000, 0] : [0, 2000]));
    assert.deepEqual(await hidden(viewer), { right: false, below: false });
  });
  await picture(viewer, "viewer-scrolled");
  session.print("\x1b[999H"); // the window follows the cursor
  await eventually(async () => assert.equal((await hidden(late)).below, false));
  assert.deepEqual(await flaws(viewer, "viewer"), []);
});

test("each query is answered once, with two writers, a viewer and a reload", async () => {
  const session = await rawSession();
  const [one, two] = [await session.open(), await session.open({ node: "n2" })];
  const viewer = await session.open({ token });
  const queries = "\x1b[H\x1b[6n\x1b[c\x1b[?7$p\x1b]11;?\x07\x1bP$qm\x1b\\";
  const answers = "\x1b[1;1R\x1b[?1;2c\x1b[?7;1$y\x1b]11;rgb:1111/1515/1a1a\x1b\\\x1bP1$r0m\x1b\\";
  /** The report of a new viewer also tells both pages which of them typed last. */
  async function sync() {
    const extra = await session.open({ token });
    const notes = [one, two].map((page) => page.getByText(/read-only.*read-only/));
    for (const note of notes) await note.waitFor();
    await extra.context().close();
    for (const note of notes) await note.waitFor({ state: "detached" });
  }
  for (const page of [two, one]) {
    await page.keyboard.type("a");
    await session.received("a");
    await sync();
    await session.show(queries, one, two, viewer);
    await session.received(answers);
  }
  await two.keyboard.type("b");
  await session.received("b");
  await two.context().close();
  await one.reload();
  await session.show("", one);
  await one.keyboard.type("z");
  await session.received("z");
});

test("output cannot use the clipboard, open a link, or change or freeze the page", async () => {
  const session = await rawSession();
  const page = await session.open(CLIPBOARD);
  await page.evaluate(() => navigator.clipboard.writeText("mine"));
  page.on("dialog", (dialog) => page.problems.push(dialog.message()) && dialog.dismiss());
  const state = async () => [await page.title(), page.url(), (await rows(page)).length];
  const before = await state();
  const output = [
    ...[..."bILMSTZ"].map((final) => `x\x1b[2147483647${final}`),
    "\x1b]52;c;dGhlaXJz\x07\x1b]52;c;?\x07", // write and read the clipboard
    "\x1b]0;title\x07\x1b[21t\x1b[8;5;5t", // set and read the title; resize
    "\r\n<img src=x><style>*{display:none}</style>\r\n",
    `\x1b]8;;${new URL(page.url()).origin}/healthz\x07link\x1b]8;;\x07`,
  ];
  await session.show(output.join(""), page);
  await screen(page, /<img src=x><style>/);
  await pointAt(page, "link");
  await click(page);
  await page.keyboard.type("z");
  await session.received("z");
  assert.deepEqual(await state(), before);
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "mine");
  assert.equal(page.context().pages().length, 1);
});

test("output is acknowledged only after it is drawn", async () => {
  const session = await rawSession();
  const page = await session.open();
  const limits = [];
  page.on("request", (r) => limits.push(Number(/output_limit=(\d+)/.exec(r.url())?.[1] ?? 0)));
  await page.evaluate(() => {
    const real = requestAnimationFrame;
    const resumed = new Promise((resolve) => (globalThis.resumeDrawing = resolve));
    globalThis.requestAnimationFrame = (draw) => resumed.then(() => real(draw)) && 1;
  });
  session.print("x".repeat(WINDOW / 2) + "\x1b[5n");
  await session.received("\x1b[0n"); // the page has parsed all of it
  await page.keyboard.type("z");
  await session.received("z");
  assert.ok(Math.max(...limits) <= WINDOW + "READY".length, String(limits));
  await page.evaluate(() => globalThis.resumeDrawing());
  await eventually(() => assert.ok(Math.max(...limits) >= 1.25 * WINDOW, String(limits)));
});

test("a node dies during a 340 KB paste, and another one serves xterm.js", async () => {
  const session = await rawSession();
  const page = await session.open(CLIPBOARD);
  const other = await tab("#/agents");
  await other.getByRole("link", { name: "a1", exact: true }).waitFor();
  assert.equal(await other.evaluate(() => "Terminal" in globalThis), false);
  const text = Array.from({ length: 25000 }, (_, i) => `${i}\t\u6f22\u{1f600}\n`).join("");
  // The node accepts the first part and dies before the page gets its response.
  let killed = false;
  await page.route(/\/input\?/, async (route) => {
    const body = route.request().postDataBuffer();
    if (killed || !body) return route.continue();
    killed = true;
    await route.fetch({ postData: body.subarray(0, 10001) });
    local("kill", "n1");
    await route.abort();
  });
  try {
    await paste(page, text);
    await page.keyboard.type("end");
    await session.received(text.replaceAll("\n", "\r") + "end");
    assert.ok(killed);
    await other.evaluate((id) => (location.hash = `#/tasks/${id}`), session.id);
    await screen(other, /READY/);
  } finally {
    local("start", "n1");
    nl(["status", "--wait", "healthy"]);
  }
});

test("a script that the policy does not know is not run", async () => {
  const page = await tab("#/agents/a1");
  await page.route("**/xterm.js", (route) => route.fulfill({ body: "globalThis.ran = true" }));
  await page.getByRole("button", { name: "Open a terminal" }).click();
  await page.getByRole("alert").filter({ hasText: /reload this page/i }).waitFor();
  assert.equal(await page.evaluate(() => globalThis.ran), undefined);
  await eventually(() => assert.match(page.problems.shift(), /Content Security Policy/));
});
