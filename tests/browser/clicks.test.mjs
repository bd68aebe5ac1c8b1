// A click does what the user saw, and dialogs and notices do not outlive their subject.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import { DISTANT_CRON, browser, cluster, local, nl, tab } from "./browser.mjs";

afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
after(() => browser.close());

const json = (...args) => JSON.parse(nl([...args, "-o", "json"]));
const button = (page, name) => page.getByRole("button", { name });

async function middleOf(target) {
  const { x, y, width, height } = await target.boundingBox();
  return [x + width / 2, y + height / 2];
}
const controlAt = (page, point) =>
  page.evaluate((p) => document.elementFromPoint(...p).closest("button, a")?.textContent, point);

for (const width of [1280, 390]) {
  test(`at ${width} px, nothing takes the place or the focus of Pause`, async () => {
    const go = `${cluster.dir}/go-${width}`;
    const wait = `until [ -e ${go} ]; do sleep 0.1; done`;
    const run = nl(["run", "a1,a2", "--batch", "1", "--pause", "ask", "--detach", "--", wait]);
    nl(["schedule", "add", "yearly", "a1", "--cron", DISTANT_CRON, "--", "true"]);
    const page = await tab("#/", { viewport: { width, height: 800 } });
    for (const [path, pause] of [
      [`runs/${run}`, () => writeFileSync(go, "")],
      ["schedule/yearly", () => nl(["schedule", "pause", "yearly"])],
      ["agents/a3", () => nl(["agent", "pause", "a3"])],
    ]) {
      await page.goto(`${cluster.nodes.n1}/#/${path}`);
      const point = await middleOf(button(page, "Pause"));
      await button(page, "Pause").focus();
      pause();
      await button(page, "Resume").waitFor();
      assert.equal(await controlAt(page, point), undefined, path);
      assert.equal(await page.evaluate(() => document.activeElement.tagName), "H1", path);
    }
    nl(["run", "cancel", run]);
    nl(["schedule", "remove", "yearly"]);
    nl(["agent", "resume", "a3"]);
  });
}

test("a click is ignored if another row has just moved under the pointer", async () => {
  const add = (name, every) => nl(["schedule", "set", name, "a1", "--every", every, "--", "true"]);
  add("later", "48h");
  const page = await tab("#/schedules");
  const point = await middleOf(button(page, "Pause"));
  await page.evaluate(() => (performance.now = () => 1e9)); // the user has no time to react
  add("first", "24h");
  await page.getByRole("link", { name: "first" }).waitFor();
  assert.equal(await controlAt(page, point), "Pause");
  const requests = [];
  page.on("request", (r) => r.method() === "POST" && requests.push(new URL(r.url()).pathname));
  await page.mouse.click(...point);
  await page.evaluate(() => delete performance.now && (performance.now = () => 2e9));
  await button(page, "Pause").last().click();
  await button(page, "Resume").waitFor();
  assert.deepEqual(requests, ["/v1/schedules/later/pause"]);
  for (const name of ["first", "later"]) nl(["schedule", "remove", name]);
});

test("a dialog names its object, and does not follow the user to another view", async () => {
  const id = nl(["run", "a2", "--detach", "--", "sleep 600"]);
  const page = await tab("#/tasks");
  await page.getByRole("link", { name: "sleep 600" }).click();
  await button(page, "Cancel").click();
  const dialog = page.getByRole("dialog", { name: "Cancel the task on a2?" });
  await dialog.getByText("sleep 600").waitFor();
  await page.goBack();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.ok(!json("task", "show", id).cancel_requested);
  nl(["task", "cancel", id]);

  await page.goto(`${cluster.nodes.n1}/#/run?on=a1`);
  await page.getByLabel("Command", { exact: true }).fill("true");
  const held = new Promise((resolve) => page.route(/dry-run/, resolve));
  await button(page, "Preview").click();
  const route = await held;
  await page.getByRole("link", { name: "Hosts" }).click();
  await Promise.all([page.waitForResponse(/dry-run/).then((r) => r.finished()), route.continue()]);
  await page.getByRole("link", { name: "a4", exact: true }).click();
  await page.getByRole("heading", { name: "a4" }).waitFor();
  assert.equal(await page.getByRole("dialog").count(), 0);
});

test("a view that no node could serve appears when one responds again", async () => {
  const context = await browser.newContext();
  const streaming = context.waitForEvent("response", (r) => r.url().includes("/v1/events"));
  const page = await tab("#/agents", { context });
  await page.getByRole("table", { name: "Hosts" }).waitFor();
  await streaming; // it stays open, so its reconnection cannot reveal that the nodes are back
  await page.route("**/v1/**", (route) => route.abort());
  await page.getByRole("link", { name: "Jobs" }).click();
  await page.getByRole("heading", { name: "Request failed" }).waitFor();
  await page.unroute("**/v1/**");
  await page.getByRole("heading", { name: "Jobs" }).waitFor();
  await page.locator(".note").waitFor({ state: "detached" });
});

test("a list shows a change that overtook its first reply", async () => {
  const context = await browser.newContext();
  const streaming = context.waitForEvent("response", (r) => r.url().includes("/v1/events"));
  const page = await tab("#/tasks", { context });
  await streaming;
  await page.evaluate(() => {
    const channel = new BroadcastChannel(`changes ${sessionStorage.getItem("token")}`);
    channel.onmessage = ({ data }) => (globalThis.told ||= data.change?.data.state === "failed");
  });
  const late = async (route) => {
    const response = await route.fetch();
    nl(["run", "a1", "--", "false overtaken"], { any: true });
    while (!(await page.evaluate(() => globalThis.told))) await page.waitForTimeout(20);
    await route.fulfill({ response });
  };
  await page.route("**/v1/failures?*", late, { times: 1 });
  await page.getByRole("link", { name: "Failures" }).click();
  await page.getByRole("table", { name: "Failures" }).getByText("false overtaken").waitFor();
});

test("the key / opens a filter, also on the overview", async () => {
  const page = await tab("#/");
  await page.getByRole("heading", { name: "Nodes" }).waitFor();
  await page.keyboard.press("/");
  await page.locator("input[type=search]:focus").waitFor();
});

test("a terminal reports a frozen node, and continues on another", async () => {
  const { id } = json("agent", "list").find(({ node }) => node !== "n1");
  const page = await tab(`#/agents/${id}`);
  const shows = (text) => page.locator(".terminal").filter({ hasText: text });
  await button(page, "Open a terminal").click();
  await shows(/[$#%>] /).waitFor();
  // Without the stream's own timeout, only the unanswered input can cause the failover.
  await page.evaluate(() => {
    const start = setTimeout;
    globalThis.setTimeout = (run, ms) => start(run, ms > 20000 ? 3600000 : ms);
  });
  await page.keyboard.type("echo $((6 * 7))a\n");
  await shows("42a").waitFor();
  local("pause", "n1");
  try {
    await page.keyboard.type("echo $((6 * 7))b\n");
    await page.getByText("waiting for the node").waitFor();
    await shows("42b").waitFor({ timeout: 120000 });
  } finally {
    local("resume", "n1");
  }
});
