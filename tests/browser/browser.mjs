// A browser, tabs of the page in it, and the cluster's command line, for the tests.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

export const cluster = JSON.parse(process.env.NL_PAGE);
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const SECONDS = 7 * process.env.NL_SLOW; // for what should be there soon

/** `nodelink`; what it prints. A command's exit code other than 0 is no error with `any`. */
export function nl(args, { any = false } = {}) {
  try {
    return execFileSync(cluster.nodelink, args, { encoding: "utf8", stdio: "pipe" }).trim();
  } catch (error) {
    if (any) return String(error.stdout).trim();
    throw error;
  }
}
export const local = (...args) => nl(["local", ...args, "--dir", cluster.dir]);

/** For a schedule that must not be due during a test: once a year, about six months from now. */
export const DISTANT_CRON = `30 2 1 ${((new Date().getUTCMonth() + 6) % 12) + 1} *`;

/** Another cluster inside this one's directory, for a test that needs its own settings. */
export function otherCluster(name, ...flags) {
  const dir = `${cluster.dir}/${name}`;
  const local = (...args) => nl(["local", ...args, "--dir", dir]);
  local("up", "--timeout", "3m", ...flags);
  const sh = (script) =>
    execFileSync("sh", ["-ec", `. "$0/env"; ${script}`, dir], {
      encoding: "utf8",
      stdio: "pipe",
    }).trim();
  const [url, token] = sh('echo "$NODELINK_HTTP" "$NODELINK_TOKEN"').split(" ");
  return { dir, local, sh, url, token };
}

// For each new context, Chromium would load the popups of its address bar and a spare renderer,
// which cost more than most tests. This list replaces Playwright's, so it repeats its entries.
const UNUSED_FEATURES = `WebUIOmniboxPopup WebUIOmniboxAimPopup WebUIOmniboxFullPopup
  SpareRendererForSitePerProcess AcceptCHFrame AvoidUnnecessaryBeforeUnloadCheckSync
  DestroyProfileOnBrowserClose DialMediaRouteProvider GlobalMediaControls HttpsUpgrades LensOverlay
  MediaRouter PaintHolding ThirdPartyStoragePartitioning Translate AutoDeElevate RenderDocument`;
const FLAGS = [
  "--no-sandbox",
  "--disable-gpu",
  "--disable-software-rasterizer", // the emulated GPU, which only WebGL needs
  `--disable-features=${UNUSED_FEATURES.split(/\s+/)}`,
];

export const launch = (...args) =>
  chromium.launch({
    executablePath: process.env.CHROMIUM || "/usr/bin/chromium",
    args: [...FLAGS, ...args],
  });
// Chromium has no option to trust a CA file.
export const browser = await launch("--ignore-certificate-errors");

/** Saves a picture of the page if NL_SCREENSHOTS names a directory. */
export async function picture(page, name, fullPage = true) {
  const dir = process.env.NL_SCREENSHOTS;
  if (dir) await page.screenshot({ path: `${dir}/${name}.png`, fullPage });
}

/** A tab; `problems` are errors of its scripts and what its policy kept out. */
export async function tab(
  hash = "#/",
  { token = cluster.token, node = "n1", url = cluster.nodes[node], context, ...options } = {},
) {
  const mine = context || (await browser.newContext(options));
  const page = await mine.newPage();
  page.setDefaultTimeout(SECONDS * 1000);
  page.problems = [];
  page.on("pageerror", (e) => page.problems.push(String(e)));
  page.on("console", (m) => {
    if (m.type() === "error" && !/Failed to load resource/.test(m.text()))
      page.problems.push(m.text());
  });
  await page.addInitScript((t) => t && sessionStorage.setItem("token", t), token);
  await page.addInitScript(() =>
    new MutationObserver((_, observer) => {
      if (!document.querySelector("tbody tr")) return;
      performance.mark("first-row");
      observer.disconnect();
    }).observe(document, { childList: true, subtree: true }),
  );
  await page.goto(`${url}/${hash}`);
  return page;
}

/** Opens all folded parts of a form. */
export async function unfold(page) {
  await page.locator("main form").waitFor();
  await page.locator("form details").evaluateAll((all) => all.forEach((one) => (one.open = true)));
}

/** Saves the form of a job or schedule. */
export async function reviewAndSave(page) {
  await page.getByRole("button", { name: "Review and save" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Save" }).click();
}

/** The text of the file that `action` downloads. */
export async function downloaded(page, action) {
  const [download] = await Promise.all([page.waitForEvent("download"), action()]);
  return readFileSync(await download.path(), "utf8");
}

/** What axe-core finds, in a few words; by all of its rules, or by these. */
export async function barriers(page, rules) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe);
  // Describing and returning every element that passes would cost more than the checks.
  return page.evaluate(async (only) => {
    const runOnly = only && { runOnly: { type: "rule", values: only } };
    const { violations } = await globalThis.axe.run({ resultTypes: ["violations"], ...runOnly });
    const excerpt = (node) => node.html.slice(0, 120);
    return violations.map((v) => `${v.id}: ${v.nodes.map(excerpt).join(" | ")}`);
  }, rules);
}

/** What is wrong with the view in light, in dark and on a phone. It also takes pictures. */
export async function flaws(page, name) {
  const size = page.viewportSize();
  const found = await barriers(page);
  await picture(page, name);
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 360, height: 700 });
  found.push(...(await barriers(page, ["color-contrast", "target-size"])));
  await picture(page, `${name}-phone`);
  const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  if (wide > 0) found.push(`${wide} pixels too wide`);
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(size);
  return [...found, ...page.problems].map((text) => `${name}: ${text}`);
}
