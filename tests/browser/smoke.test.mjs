// The shortest path through the web UI.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { browser, nl, tab } from "./browser.mjs";

after(() => browser.close());

test("lists a task and shows its output", async () => {
  nl(["run", "a1", "--task-id", "smoke", "--", "echo $((6 * 7)) is the output"]);
  const page = await tab("#/tasks");
  await page.locator('a[href$="#/tasks/smoke"]').first().click();
  await page.getByRole("region", { name: "Output" }).getByText("42 is the output").waitFor();
  assert.deepEqual(page.problems, []);
});

test("shows why a task waits, until it runs", async () => {
  nl(["agent", "pause", "a1", "--reason", "new disk"]);
  let page;
  try {
    nl(["run", "a1", "--detach", "--task-id", "waiting", "--wait-for-agent=1h", "--", "true"]);
    page = await tab("#/tasks/waiting");
    await page.getByText("Waiting: a1 is paused (new disk)").waitFor();
  } finally {
    nl(["agent", "resume", "a1"]);
  }
  await page.getByText("Waiting: a1").waitFor({ state: "detached" });
  assert.deepEqual(page.problems, []);
});

test("a schedule names the host that it skips", async () => {
  nl(["agent", "pause", "a2"]);
  try {
    nl(["schedule", "add", "skips", "a1,a2", "--every", "24h", "--", "true"]);
    nl(["schedule", "run-now", "skips"]);
    const page = await tab("#/schedule/skips");
    await page.getByText("Skipping 1 host").waitFor();
    await page.getByText("a2: paused, first skipped").waitFor();
    assert.deepEqual(page.problems, []);
  } finally {
    nl(["agent", "resume", "a2"]);
    nl(["schedule", "remove", "skips"]);
  }
});

test("the list of agents reports refused hosts", async () => {
  const page = await tab("#/tasks");
  await page.route("**/v1/agents?*", async (route) => {
    const json = { agents: [], next_page: "", total: 0, warnings: ["<b>web-1</b> is refused"] };
    await route.fulfill({ json });
  });
  await page.evaluate(() => (location.hash = "#/agents"));
  await page.getByText("<b>web-1</b> is refused").waitFor();
  assert.deepEqual(page.problems, []);
});

test("an outdated agent is marked in the list and on its page", async () => {
  const page = await tab("#/tasks");
  await page.route(/\/v1\/agents(\?|\/a1$)/, async (route) => {
    const json = await (await route.fetch()).json();
    const agent = json.agent ?? json.agents.find((a) => a.id === "a1");
    Object.assign(agent, { outdated: true, version: "0.4.0" });
    await route.fulfill({ json });
  });
  await page.evaluate(() => (location.hash = "#/agents"));
  await page.getByRole("row").filter({ hasText: "(outdated)" }).getByText("a1").click();
  await page.getByText("The agent is outdated (version 0.4.0)").waitFor();
  assert.deepEqual(page.problems, []);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
