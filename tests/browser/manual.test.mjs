// The HTML manual of scripts/build-site, opened from files as from the package.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, readdirSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { browser, picture } from "./browser.mjs";

const dir = mkdtempSync(`${tmpdir()}/nl-site-`);
const top = `${pathToFileURL(dir)}/`;
execFileSync("../../scripts/build-site", [dir]);
after(async () => {
  await browser.close();
  rmSync(dir, { recursive: true });
});

/** Fails the test if a script fails, or if the page asks for anything but a file of the site. */
async function open(t, path, options = {}) {
  const context = await browser.newContext({ offline: true, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(30_000 * process.env.NL_SLOW);
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("requestfailed", (request) => {
    // Leaving a page aborts the request for its icon.
    const { errorText } = request.failure();
    if (errorText !== "net::ERR_ABORTED") problems.push(`${request.url()}: ${errorText}`);
  });
  page.on("request", (request) => request.url().startsWith(top) || problems.push(request.url()));
  t.after(async () => {
    await context.close();
    assert.deepEqual(problems, []);
  });
  await page.goto(top + path);
  return page;
}

test("every page loads only files of the site", async (t) => {
  const page = await open(t, "index.html");
  const paths = ["getting-started", "guides", "reference", "internals"].flatMap((folder) =>
    readdirSync(`${dir}/${folder}`).map((name) => `${folder}/${name}`),
  );
  for (const path of ["CHANGELOG.html", ...paths.filter((name) => name.endsWith(".html"))]) {
    await page.goto(top + path);
    assert.equal(await page.locator("article h1").count(), 1, path);
  }
});

test("a search by keyboard leads to the section", async (t) => {
  const page = await open(t, "reference/limits.html");
  await page.keyboard.press("/");
  await page.keyboard.type("Which platforms are supported?");
  await page.locator("#found li:first-child strong", { hasText: "Supported platforms" }).waitFor();
  await picture(page, "manual-search", false);
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await page.waitForURL(`${top}getting-started/install.html#supported-platforms`);
  assert.match(await page.locator(":target").textContent(), /^Supported platforms/);

  for (const text of ['<img src="x" onerror="qqq"> ( [ \\', "constructor __proto__", "?"]) {
    await page.fill("#search input", text);
  }
  await page.fill("#search input", "qqqqq");
  await page.getByText("Nothing found").waitFor();
  await page.keyboard.press("Escape");
  await page.locator("#found").waitFor({ state: "hidden" });
});

test("questions in ordinary words find their answers", async (t) => {
  const page = await open(t, "index.html");
  const find = async (question) => {
    await page.fill("#search input", question);
    return page.locator("#found a").evaluateAll((links) => links.map((link) => link.href));
  };
  await find("install");
  await page.locator("#found a").first().waitFor(); // later searches need not load anything
  const lines = readFileSync("manual-questions.txt", "utf8").trim().split("\n").slice(1);
  const [notFirst, missed, generated] = [[], [], []];
  for (const [question, pattern] of lines.map((line) => line.split(" | "))) {
    const urls = (await find(question)).slice(0, 3);
    const place = urls.findIndex((url) => new RegExp(pattern).test(url.slice(top.length)));
    if (place !== 0) notFirst.push(question);
    if (place < 0) missed.push(question);
    if (/\/(cli|configuration)\.html/.test(urls[0])) generated.push(question);
  }
  // The margins let authors rename a few sections.
  assert.ok(notFirst.length <= lines.length * 0.25, notFirst.join("\n"));
  assert.ok(missed.length <= lines.length * 0.1, missed.join("\n"));
  assert.ok(generated.length <= 2, generated.join("\n"));
  assert.ok((await find("--snapshot-trailing")).some((url) => url.includes("/configuration.html")));
});

for (const [name, options] of Object.entries({
  light: { viewport: { width: 1400, height: 900 } },
  dark: { viewport: { width: 1400, height: 900 }, colorScheme: "dark" },
  phone: { viewport: { width: 390, height: 800 } },
})) {
  test(`a page and its search fit the window and are readable: ${name}`, async (t) => {
    const page = await open(t, "guides/compose.html", options);
    await picture(page, `manual-${name}`, false);
    await page.fill("#search input", "restore a backup");
    await page.locator("#found a").first().waitFor();
    await picture(page, `manual-${name}-search`, false);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    const path = createRequire(import.meta.url).resolve("axe-core/axe.min.js");
    await page.addScriptTag({ path });
    const { violations } = await page.evaluate(() => axe.run("#search", { preload: false }));
    assert.deepEqual(violations.map(({ id }) => id), []);
  });
}
