// The main path of the web UI at one address. ctest runs it behind each proxy (NL_PROXY).

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { browser, cluster, nl, tab } from "./browser.mjs";

after(() => browser.close());

const button = (page, name) => page.getByRole("button", { name });
const heading = (page, name) => page.getByRole("heading", { name, exact: true });

async function open(link) {
  const { origin, hash } = new URL(link);
  const page = await tab(hash, { url: origin, token: "" });
  page.on("request", (request) => {
    if (cluster.proxy && new URL(request.url()).origin !== cluster.proxy)
      page.problems.push(`${request.url()} bypasses the proxy`);
  });
  page.visit = (path) => page.evaluate((to) => (location.hash = to), path);
  return page;
}

test("the link of nodelink ui signs in", async () => {
  const page = await open(nl(["ui", "--print"]));
  await heading(page, "Nodes").waitFor();
  await page.context().close();
});

test("an invited user runs a command, uses a terminal and reads the audit log", async () => {
  const page = await open(nl(["user", "invite", "ivy", "--role", "admin", "--web"]));
  await button(page, "Accept the invitation").click();
  await button(page, "Sign out").waitFor();

  const go = `${cluster.dir}/main-path-go`;
  await page.visit("#/run?on=a1,a2");
  await page
    .getByLabel("Command", { exact: true })
    .fill(`echo $((6 * 7)) so far; until [ -e ${go} ]; do sleep 0.2; done`);
  await button(page, "Preview").click();
  await button(page, "Run on 2 hosts").click();
  await page.getByRole("region", { name: /^Live output/ }).getByText("42 so far").waitFor();
  writeFileSync(go, "");
  await page.locator(".head").getByText("completed").waitFor();

  await page.visit("#/agents/a1");
  await button(page, "Open a terminal").click();
  const screen = page.getByRole("region", { name: "Screen" });
  await screen.filter({ hasText: /[$#%>] / }).waitFor();
  await page.keyboard.type("echo $((6 * 7))typed\n");
  await screen.filter({ hasText: "42typed" }).waitFor();
  await page.keyboard.type("exit 3\n");
  await page.locator(".head").filter({ hasText: "exit 3" }).waitFor();

  await page.visit("#/activity");
  await heading(page, "Audit log").waitFor();
  await page.locator("tbody tr").filter({ hasText: "ivy" }).first().waitFor();
  assert.equal(await page.getByText(/did not respond/).count(), 0);
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

/** Drops all packets of the node's host while `action` runs. */
async function whileSilent(node, action) {
  const nft = (rules) =>
    execFileSync("nsenter", [`--net=${cluster.namespaces[node]}`, "nft", rules]);
  const chain = (hook) => `chain ${hook} { type filter hook ${hook} priority 0; policy drop; };`;
  nft(`table inet silent { ${chain("input")} ${chain("output")} }`);
  try {
    await action();
  } finally {
    nft("delete table inet silent");
  }
}

if (cluster.proxy) {
  test("output continues when a node loses power", async () => {
    const file = `${cluster.dir}/main-path-lines`;
    writeFileSync(file, "start\n");
    const task = nl(["run", "a1", "--detach", "--", "tail", "-n", "+1", "-f", file]);
    const page = await tab(`#/tasks/${task}`);
    const output = page.getByRole("region", { name: "Output" });
    await output.getByText("start").waitFor();
    // Each node fails in turn, because the proxy chooses which one serves the page.
    for (const node of Object.keys(cluster.nodes)) {
      await whileSilent(node, async () => {
        appendFileSync(file, `without-${node}\n`);
        await output.getByText(`without-${node}`).waitFor({ timeout: 180_000 });
      });
      nl(["status", "--wait", "healthy", "--timeout", "3m"]);
    }
    assert.match(await output.innerText(), /start\s+without-n1\s+without-n2\s+without-n3/);
    await page.context().close();
  });
}
