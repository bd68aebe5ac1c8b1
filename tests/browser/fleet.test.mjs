// The views with thousands of simulated agents.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { browser, flaws, otherCluster, tab } from "./browser.mjs";

const AGENTS = Number(process.env.NL_FLEET ?? 5000);
const ROW_MAX = 200; // pixels

const fleet = otherCluster("fleet", "--nodes", "1", "--agents", "1");
after(async () => {
  await browser.close();
  fleet.local("down");
});

// The simulated agents leave again, so runs do not reach them.
fleet.sh(`
  nodelink bench agents --agents ${AGENTS} --rate 500 --hold 1 --no-standby --timeout 2m
  nodelink job set deploy --on '*' --batch 1,10%,50% -- true
  nodelink schedule add nightly --all --cron '0 2 * * *' --job deploy
`);
async function start(body) {
  const headers = { Authorization: `Bearer ${fleet.token}` };
  const options = { method: "POST", headers, body: JSON.stringify(body) };
  const reply = await fetch(`${fleet.url}/v1/runs`, options);
  assert.equal(reply.status, 201, await reply.text());
}
await start({ id: "gone", selection: "bench-*", spec: { cmd: "uptime" }, no_wait: true });
await start({ id: "rolling", selection: "*", spec: { job: "deploy" }, ask: true });
await start({ id: "wide", selection: "bench-*", spec: { cmd: "df" }, batches: [150] });

const open = (hash) => tab(hash, { url: fleet.url, token: fleet.token });

const VIEWS = {
  overview: ["#/", "Failed runs in the last 24 hours"],
  agents: ["#/agents", "Agents"],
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
  const links = () => page.locator("td.clip a").evaluateAll((all) => all.map((a) => a.hash));
  await rows.nth(99).waitFor();
  assert.equal(await page.getByText("Records may be missing").count(), 0);
  const first = await links();
  await page.getByRole("link", { name: "Older" }).click();
  await page.getByRole("link", { name: "Newest" }).waitFor();
  const second = await links();
  assert.ok(first.length > 0 && second.length > 0 && !second.some((l) => first.includes(l)));
  await page.getByLabel("Until").fill("2020-01-01T00:00");
  await page.getByText("No records match").waitFor();
  assert.ok(!page.url().includes("page="));
  await page.context().close();
});
