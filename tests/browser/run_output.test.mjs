// Searching and downloading the output of a run: large, missing, private, and of 1,000 hosts.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { browser, cluster, downloaded, flaws, local, nl, otherCluster, tab } from "./browser.mjs";
import { grep } from "../../server/http/page/grep.js";
import { eventually } from "./terminal.mjs";

afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
after(() => browser.close());

const signal = new AbortController().signal;

function finishedRun(on, command, ...flags) {
  const run = nl(["run", on, "--batch", "4", "--detach", ...flags, "--", command]);
  if (!flags.includes("--private")) nl(["run", "follow", run], { any: true });
  return run;
}
const status = (page, text) => page.getByRole("status").getByText(text).waitFor();
const download = (page) =>
  downloaded(page, () => page.getByRole("button", { name: "Download all output" }).click());

test("a search is for text, and ignores case, colors and the limits of pieces", async () => {
  const found = async (text, ...pieces) => {
    const { count, lines } = await grep(new Blob(pieces), text, signal);
    return [count, lines.map(({ number, match }) => `${number} ${match}`)];
  };
  assert.deepEqual(await found("a.(", "ax(\n\x1b[31mA\x1b[0m.(\r\n"), [1, ["2 A.("]]);
  const [start, end] = [Buffer.from("\u00c4").subarray(0, 1), Buffer.from("\u00c4").subarray(1)];
  assert.deepEqual(await found("x\u00e4", "\nx", start, end), [1, ["2 x\u00c4"]]);
  const long = "-".repeat(3 << 20);
  assert.deepEqual(await found("end", long, "en", "d", long, "end\nend"), [2, ["1 end", "2 end"]]);
  const [count, lines] = await found("y", "y\n".repeat(1000));
  assert.deepEqual([count, lines.length], [1000, 20]);
});

test("equal large outputs are read once, and a node's death loses nothing", async () => {
  const run = finishedRun("a1,a2,a3", "seq 200000");
  const page = await tab(`#/runs/${run}/output`);
  await page.getByLabel("Output contains").waitFor();
  const reads = [];
  page.on("response", (r) => r.url().includes("/output?") && r.ok() && reads.push(r.url()));
  local("kill", "n1");
  try {
    nl(["status", "--wait", "quorum"], { any: true });
    for (const agent of ["a1", "a2", "a3"]) nl(["run", agent, "--", "true"]); // it has reconnected
    await page.getByLabel("Output contains").fill("199999");
    await page.keyboard.press("Enter");
    await status(page, "3 lines match, on 3 hosts.");
  } finally {
    local("start", "n1");
    nl(["status", "--wait", "healthy"]);
  }
  const all = Array.from({ length: 200000 }, (_, i) => `${i + 1}\n`).join("");
  assert.equal((await download(page)).split(all).length, 4);
  assert.equal(reads.length, 1);
});

test("private output stays unread, and an unfinished run says so", async () => {
  const run = finishedRun("a1,a2", "echo $((6 * 7))x", "--private");
  const page = await tab(`#/runs/${run}/output?text=42x`);
  await page.getByText("The output is private (2 hosts): a1, a2").waitFor();
  assert.match(nl(["run", "follow", run]), /42x/);

  const open = nl(["run", "a1,a2", "--batch", "1", "--detach", "--", "echo so far; sleep 600"]);
  await page.goto(`${cluster.nodes.n1}/#/runs/${open}`);
  await page.getByRole("region", { name: "Live output" }).getByText("so far").waitFor();
  await page.goto(`${cluster.nodes.n1}/#/runs/${open}/output?text=far`);
  await status(page, "1 line matches, on 1 host.");
  await page.getByText("The run has not finished").waitFor();
  nl(["run", "cancel", open]);
});

test("output that is no longer available is named on the page and in the file", async () => {
  const run = finishedRun("a3,a4", "echo first; seq -f $NODELINK_AGENT_ID-%g 50000; echo last");
  local("kill", "a4");
  const page = await tab(`#/runs/${run}/output?text=first`);
  await status(page, "1 line matches, on 1 host.");
  await page.getByText(/The host is not connected.*\(1 host\): a4/).waitFor();
  nl(["agent", "delete", "a4", "--force"]);
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByText(/Output is no longer available .*\(1 host\): a4/).waitFor();
  assert.deepEqual(await flaws(page, "run-output-missing"), []);
  const [, ofA4] = (await download(page)).split("==> a4");
  assert.match(ofA4, /\[stdout: bytes 0 to \d+ are no longer available[^]*a4-50000\nlast\n/);
});

test("a search says if tasks beside the failed one may have been deleted", async () => {
  const size = ["--nodes", "1", "--agents", "1"];
  const brief = otherCluster("brief", ...size, "--set", "retention-time=1s");
  try {
    const flags = "--verify false --verify-timeout 1s --detach";
    const run = brief.sh(`nodelink run a1 ${flags} -- echo needle`);
    brief.sh(`nodelink run follow ${run} || true`);
    await eventually(() => assert.throws(() => brief.sh(`nodelink task show ${run}-1`)));
    const { url, token } = brief;
    const page = await tab(`#/runs/${run}/output?text=needle`, { url, token });
    await status(page, "No line matches");
    await page.getByText("The cluster has deleted tasks").waitFor();
    assert.match(await download(page), /^\[The cluster has deleted tasks/m);
  } finally {
    brief.local("down");
  }
});

test("1,000 hosts with different outputs need few requests and elements", async () => {
  const hosts = Array.from({ length: 1000 }, (_, index) => ({
    ...{ agent: `web-${index}`, index, task: `big-${index + 1}`, state: "succeeded" },
    ...{ output: "same", stdout_sha256: `sum${index}`, stderr_sha256: "none" },
    content: { stdout: `${"fine\n".repeat(200)}error ${index}\n`, stderr: "" },
  }));
  const tasks = hosts.map(({ agent, task, content }) => ({
    ...{ agent, id: task, state: "completed", exit_code: 0, attempt: 1, dispatched_ms: 1 },
    ...{ stdout_bytes: content.stdout.length, stderr_bytes: 0 },
  }));
  const run = { id: "big", cmd: "./check", state: "completed", finished_ms: 2, agents: {} };
  const plan = { plan: {}, agents: hosts.map(({ agent }) => agent) };
  const body = Object.entries({ plan, run, hosts: { hosts }, end: run })
    .map(([name, data]) => `event: ${name}\nid: 1\ndata: ${JSON.stringify(data)}\n\n`)
    .join("");
  const page = await tab("#/runs");
  await page.route(/runs\/big\/results/, (route) => route.fulfill({ json: run }));
  await page.route(/runs\/big\/events/, (route) => route.fulfill({ body }));
  await page.route(/tasks\?run=big/, (route) => route.fulfill({ json: { tasks, next_page: "" } }));
  await page.goto(`${cluster.nodes.n1}/#/runs/big/output?text=error`);
  await status(page, "1,000 lines match, on 1,000 hosts.");
  assert.equal(await page.locator(".note").count(), 0); // no task was read by itself
  assert.equal(await page.locator(".group").count(), 50);
  await page.getByRole("button", { name: "Show more" }).click();
  await page.locator(".group").nth(99).waitFor();
  assert.equal((await download(page)).match(/^error \d+$/gm).length, 1000);
});
