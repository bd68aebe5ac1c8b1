// The views with thousands of simulated agents.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { DISTANT_CRON, browser, flaws, otherCluster, tab } from "./browser.mjs";

const AGENTS = Number(process.env.NL_FLEET ?? 5000);
const GROUP = 500; // agents that connect together
const ROW_MAX = 200; // pixels

const fleet = otherCluster("fleet", "--nodes", "1", "--agents", "1");
let bench;
after(async () => {
  bench?.kill("SIGKILL");
  fleet.local("down");
  await browser.close();
});

async function ask(path, body) {
  const headers = { Authorization: `Bearer ${fleet.token}` };
  const options = { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) };
  const reply = await fetch(fleet.url + path, options);
  assert.ok(reply.ok, `${path}: ${reply.status}`);
  return reply.json();
}

/** The previous group disconnects. It is killed, because it would otherwise revoke its tokens. */
async function connect(group) {
  bench?.kill("SIGKILL");
  const flags = `--agents ${GROUP} --group ${group} --hold 1h --no-standby --timeout 2m`;
  const script = `. "$0/env"; exec nodelink bench agents ${flags}`;
  bench = spawn("sh", ["-c", script, fleet.dir], { stdio: "ignore" });
  const connected = `/v1/agents?search=bench-${group}-&state=connected&count=true&limit=1`;
  while ((await ask(connected)).total < GROUP) {
    assert.equal(bench.exitCode, null, "the simulated agents could not connect");
    await setTimeout(500);
  }
}

before(async () => {
  for (let n = GROUP; n < AGENTS; n += GROUP) await connect(`away${n}`);
  await connect("app");
  fleet.sh(`
    nodelink job set deploy --on '*' --batch 1,5%,50% -- true
    nodelink schedule add nightly --all --cron '${DISTANT_CRON}' --job deploy
  `);
  await ask("/v1/runs", { id: "gone", selection: "*", spec: { cmd: "uptime" }, no_wait: true });
  while (!(await ask("/v1/runs/gone/results")).finished_ms) await setTimeout(500);
  await ask("/v1/runs", { id: "rolling", selection: "*", spec: { job: "deploy" }, ask: true });
});

const open = (hash) => tab(hash, { url: fleet.url, token: fleet.token });

const VIEWS = {
  overview: ["#/", "Failed runs in the last 24 hours"],
  agents: ["#/agents", "Hosts"],
  tasks: ["#/tasks", "Tasks"],
  runs: ["#/runs", "Runs"],
  failed: ["#/runs/gone", "Progress"],
  rollout: ["#/runs/rolling", "Progress"],
  failures: ["#/failures", "Failures"],
  job: ["#/jobs/deploy", "Plan"],
  schedules: ["#/schedules", "Schedules"],
  audit: ["#/activity?run-tasks=false", "Audit log"],
};
for (const [name, [hash, heading]] of Object.entries(VIEWS)) {
  test(`fleet, ${name}: usable on a desktop and on a phone`, async () => {
    const page = await open(hash);
    await page.getByRole("heading", { name: heading, exact: true }).waitFor();
    if (name === "job") await page.getByText(/ and [\d,]+ more/).nth(1).waitFor();
    const tallest = await page.evaluate(() =>
      Math.max(0, ...[...document.querySelectorAll("tr")].map((row) => row.offsetHeight)),
    );
    assert.ok(tallest < ROW_MAX, `a row is ${tallest} pixels tall`);
    assert.deepEqual(await flaws(page, `fleet-${name}`), []);
    await page.context().close();
  });
}

test("fleet: the audit log has pages and a time range", async () => {
  const page = await open("#/activity");
  const rows = page.locator("tbody tr");
  const links = () => page.locator("td.sentence a").evaluateAll((all) => all.map((a) => a.hash));
  await rows.nth(99).waitFor();
  assert.equal(await page.getByText("Records may be missing").count(), 0);
  const first = await links();
  await page.getByRole("link", { name: "Older" }).click();
  await page.getByRole("link", { name: "Newest" }).waitFor();
  const second = await links();
  assert.ok(first.length > 0 && second.length > 0 && !second.some((l) => first.includes(l)));
  await page.getByLabel("Tasks of runs").selectOption("Hide");
  await page.getByText(`and ${(AGENTS - 2).toLocaleString("en")} more`).first().waitFor();
  await page.getByLabel("Until").fill("2020-01-01T00:00");
  await page.getByText("No records match").waitFor();
  assert.ok(!page.url().includes("page="));
  await page.context().close();
});
