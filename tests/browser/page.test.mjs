// The page as people use it, on a real cluster.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import {
  DISTANT_CRON,
  barriers,
  browser,
  cluster,
  local,
  nl,
  reviewAndSave,
  tab,
} from "./browser.mjs";

const HOSTILE = "<img src=x onerror=globalThis.hacked=1>";
let failed;

before(() => {
  nl(["run", "a1", "--", "echo backing up; echo no space left >&2; exit 3"], { any: true });
  nl(["run", "a1", "--", "true"]);
  failed = JSON.parse(nl(["task", "list", "--state", "failed", "-o", "json"]))[0].id;
});
// A tab that stayed open would redraw itself after every change that a later test makes.
afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
after(() => browser.close());

test("signs in with a token, and says what is wrong with another one", async () => {
  const page = await tab("#/tasks", { token: "" });
  await page.getByRole("heading", { name: "Sign in" }).waitFor(); // other tabs are asked first
  assert.deepEqual(await barriers(page), []);
  await page.getByLabel("Token").fill("wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").filter({ hasText: /token/ }).waitFor();
  await page.getByLabel("Token").fill(cluster.token);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Tasks" }).waitFor();
  assert.ok(!page.url().includes(cluster.token));
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("Token").waitFor();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  assert.deepEqual(page.problems, []);
});

test("comes with a policy that lets nothing in, compressed or not", async () => {
  for (const coding of ["gzip", "identity"]) {
    const reply = await fetch(cluster.nodes.n1 + "/", { headers: { "Accept-Encoding": coding } });
    assert.equal(reply.headers.get("content-encoding"), coding === "gzip" ? "gzip" : null);
    assert.match(await reply.text(), /<\/html>\s*$/);
    const policy = reply.headers.get("content-security-policy");
    assert.match(policy, /default-src 'none'/);
    assert.doesNotMatch(policy, /unsafe|\*/);
  }
});

nl([
  ...["job", "set", "greet", "--on", "a[1-2]", "--about", "Says <b>hello</b>"],
  ...["--param", "who=world", "--choice", "how=hello,bye", "--", "echo", "{how}", "{who}"],
]);

const VIEWS = {
  overview: ["#/", "Nodes"],
  agents: ["#/agents", "Hosts"],
  agent: ["#/agents/a1", "a1"],
  tasks: ["#/tasks", "Tasks"],
  task: [() => `#/tasks/${failed}`, "Output"],
  runs: ["#/runs", "Runs"],
  failures: ["#/failures", "Failures"],
  begin: ["#/run?on=a1", "Run a command"],
  jobs: ["#/jobs", "Jobs"],
  job: ["#/jobs/greet", "Run greet"],
  schedules: ["#/schedules", "Schedules"],
  schedule: ["#/schedules/new", "New schedule"],
  activity: ["#/activity", "Audit log"],
  hold: ["#/hold", "Work on hold"],
};
for (const [name, [hash, heading]] of Object.entries(VIEWS)) {
  test(`${name}: no barriers, light, dark and on a phone`, async () => {
    const page = await tab(typeof hash === "string" ? hash : hash());
    await page.getByRole("heading", { name: heading, exact: true }).waitFor();
    assert.deepEqual(await barriers(page), []);
    await page.emulateMedia({ colorScheme: "dark" });
    assert.deepEqual(await barriers(page, ["color-contrast"]), []);
    await page.setViewportSize({ width: 360, height: 700 });
    assert.deepEqual(await barriers(page, ["color-contrast", "target-size"]), []);
    const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(wide <= 0, `it is ${wide} pixels too wide`);
    assert.deepEqual(page.problems, []);
  });
}

test("what commands say is text, and what would hide it is visible", async () => {
  const id = nl([
    "run",
    "a2",
    "--detach",
    "--label",
    `x=${HOSTILE}`,
    "--",
    `printf '\\033[2J${HOSTILE}\\342\\200\\256txt\\n'; printf 'a\\342\\200\\250b\\342\\200\\251c'; : '${HOSTILE}'`,
  ]);
  const page = await tab(`#/tasks/${id}`);
  const output = page.getByRole("region", { name: "Output" });
  await output.filter({ hasText: `\\x1b[2J${HOSTILE}\\u202etxt` }).waitFor();
  await output.filter({ hasText: "a\\u2028b\\u2029c" }).waitFor();
  for (const hash of [
    "#/",
    "#/tasks",
    "#/agents/a2",
    `#/tasks?command=${encodeURIComponent(HOSTILE)}`,
  ]) {
    await page.goto(`${cluster.nodes.n1}/${hash}`);
    await page.getByRole("heading", { level: 1 }).first().waitFor();
  }
  await page.getByText(HOSTILE).first().waitFor();
  assert.equal(await page.locator("img").count(), 0);
  assert.equal(await page.evaluate(() => globalThis.hacked), undefined);
  assert.deepEqual(page.problems, []);
});

test("from / to a failure, its host's other tasks and another try in six clicks", async () => {
  const page = await tab("#/");
  let clicks = 0;
  const click = (role, name) =>
    page
      .getByRole(role, { name })
      .first()
      .click()
      .then(() => clicks++);
  await click("link", /^echo backing up/);
  await page.getByRole("region", { name: "Output" }).filter({ hasText: "no space left" }).waitFor();
  await click("link", "a1");
  await page
    .getByRole("table", { name: "Tasks of a1" })
    .getByText("true", { exact: true })
    .waitFor();
  await click("link", /^echo backing up/);
  await click("button", "Run again");
  await click("button", "Start task");
  await page.waitForURL((url) => /#\/tasks\/web-/.test(url.hash));
  await page.getByText("exit 3").first().waitFor();
  assert.ok(clicks <= 6, `${clicks} clicks`);
});

test("cancels a task, but not by two clicks at the same place", async () => {
  const id = nl(["run", "a2", "--detach", "--", "sleep 600"]);
  const page = await tab(`#/tasks/${id}`);
  await page.getByText("running", { exact: true }).waitFor();
  const first = page.getByRole("button", { name: "Cancel" });
  const at = await first.boundingBox();
  await page.mouse.dblclick(at.x + at.width / 2, at.y + at.height / 2);
  const second = page.getByRole("button", { name: "Cancel the task" });
  await second.waitFor();
  assert.doesNotMatch(nl(["task", "show", id, "-o", "json"]), /"cancel_requested": ?true/);
  await second.click();
  await page.getByText("cancelled").first().waitFor();
});

test("filters on the server, and keeps them in the address", async () => {
  const page = await tab("#/agents");
  await page.getByRole("table", { name: "Hosts" }).waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("a3");
  const table = page.getByRole("table", { name: "Hosts" });
  await table.getByRole("link", { name: "a1", exact: true }).waitFor({ state: "detached" });
  await table.getByRole("link", { name: "a3", exact: true }).waitFor();
  assert.match(page.url(), /search=a3/);
  await page.reload();
  await table.getByRole("link", { name: "a3", exact: true }).waitFor();
  assert.equal(await table.getByRole("row").count(), 2);
});

test("asks for no label that is half typed, and a filter that is refused is not the end", async () => {
  const page = await tab("#/agents");
  await page.getByLabel("Label").fill("ro");
  await page.locator("input[name=label]:invalid").waitFor(); // and so the address stays
  await page.evaluate(() => (location.hash = "#/agents?label=ro"));
  await page.getByRole("heading", { name: "Request failed" }).waitFor();
  await page.evaluate(() => (location.hash = "#/agents?search=a3"));
  await page.getByRole("table", { name: "Hosts" }).getByRole("link", { name: "a3" }).waitFor();
});

test("reports a refused filter when a background refresh overtakes its request", async () => {
  const page = await tab("#/agents");
  await page.getByRole("table", { name: "Hosts" }).waitFor();
  const held = [];
  await page.route(/label=ro/, async (route) => {
    held.push(route);
    if (held.length > 1) await Promise.all(held.splice(0).map((each) => each.continue()));
  });
  const asked = page.waitForRequest(/label=ro/);
  await page.evaluate(() => (location.hash = "#/agents?label=ro"));
  await asked;
  await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  await page.getByRole("heading", { name: "Request failed" }).waitFor();
});

test("offers to run on just the agents that are listed, or not at all", async () => {
  const page = await tab("#/agents");
  const these = page.getByRole("link", { name: "Run a command on these" });
  const leads = (on) => page.locator(`.actions a[href="#/run?${new URLSearchParams({ on })}"]`);
  const go = (query) => page.evaluate((q) => (location.hash = `#/agents?${q}`), query);
  nl(["agent", "label", "a2", "page=yes"]);
  await leads("*").waitFor();
  await go("state=lost");
  await page.getByText("No hosts match").waitFor();
  assert.equal(await these.count(), 0);
  await go("label=page%3Dyes");
  await leads("page=yes").waitFor();
  await go("search=127.0.0.1"); // in no name
  await leads("a1,a2,a3,a4").waitFor();
  assert.deepEqual(page.problems, []);
});

test("drops an answer to filters that are others by now", async () => {
  const page = await tab("#/tasks");
  const table = page.getByRole("table", { name: "Tasks" });
  const succeeded = table.getByRole("link", { name: "true", exact: true });
  await succeeded.first().waitFor();
  let letGo;
  const held = new Promise((resolve) => (letGo = resolve));
  await page.route(/state=completed/, (route) => held.then(() => route.continue()));
  const asked = page.waitForRequest(/state=completed/);
  await page.evaluate(() => (location.hash = "#/tasks?state=completed"));
  await asked;
  await page.evaluate(() => (location.hash = "#/tasks?state=failed"));
  await succeeded.first().waitFor({ state: "detached" });
  const late = page.waitForResponse(/state=completed/);
  letGo();
  await (await late).finished();
  await page.evaluate(() => fetch("/").then((reply) => reply.text())); // it has been read by now
  assert.equal(await succeeded.count(), 0);
  await table.getByRole("link", { name: /^echo backing up/ }).first().waitFor();
});

test("runs a command on a selection: shows where, pauses, resumes, cancels", async () => {
  const page = await tab("#/run");
  await page.getByLabel("Target hosts").fill("a[1-3],!a2");
  await page.getByText("2 hosts: a1, a3").waitFor();
  await page.getByLabel("Command", { exact: true }).fill("sleep 600");
  assert.equal(await page.locator("[placeholder]").count(), 0); // they would look like defaults
  await page.getByRole("button", { name: "Preview" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.filter({ hasText: /All hosts at once.*does not stop the other hosts/ }).waitFor();
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await page.getByLabel("Batch sizes").fill("50%");
  await page.getByLabel("Stop after").fill("1");
  await page.getByRole("button", { name: "Preview" }).click();
  await dialog.filter({ hasText: /One host at a time.*Stop after 1 failed host/ }).waitFor();
  await page.getByRole("button", { name: "Run on 2 hosts" }).click();
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByRole("button", { name: "Resume" }).click();
  await page.getByRole("button", { name: "Pause" }).waitFor();
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("button", { name: "Cancel the run" }).click();
  await page.getByRole("button", { name: "Pause" }).waitFor({ state: "detached" });
  assert.deepEqual(page.problems, []);
});

test("who may run a job and nothing else runs it, with its parameters", async () => {
  nl(["role", "add", "greeter", "--verb", "run", "--job", "greet"]);
  nl(["user", "add", "joe", "--role", "greeter"]);
  const page = await tab("#/jobs", { token: nl(["token", "create", "--user", "joe"]) });
  await page.getByText("Says <b>hello</b>").waitFor();
  await page.getByRole("link", { name: "greet" }).click();
  await page.getByText("2 hosts: a1, a2").waitFor();
  assert.equal(await page.getByLabel("who").inputValue(), "world");
  await page.getByLabel("who").fill("$(id); x");
  await page.getByLabel("how").selectOption("bye");
  await page.getByLabel("Target hosts").fill("a*,!a1"); // the job is not for a3 and a4
  await page.getByRole("button", { name: "Preview" }).click();
  await page.getByRole("button", { name: "Run on 1 host" }).click();
  await page.getByRole("region", { name: "Output of a2" }).getByText("bye $(id); x").waitFor();
  assert.equal(await page.getByRole("link", { name: "a3" }).count(), 0);
  assert.deepEqual(page.problems, []);
});

test("sets a schedule, runs it now, removes it; the activity has it", async () => {
  const page = await tab("#/schedules/new");
  await page.getByLabel("Name", { exact: true }).fill("nightly");
  await page.getByLabel(/^Cron expression/).fill(DISTANT_CRON);
  await page.getByLabel("Time zone").fill("America/New_York");
  await page.getByLabel("Target hosts").fill("a4");
  await page.getByLabel("Command", { exact: true }).fill("echo by night");
  await page.getByText(/Next runs:.*02:30:00 \(America\/New_York\)/).waitFor();
  await reviewAndSave(page);
  await page.getByRole("button", { name: "Run now" }).click();
  await page.getByRole("button", { name: "Start run" }).click();
  await page.getByRole("region", { name: "Output of a4" }).filter({ hasText: "by night" }).waitFor();
  await page.getByRole("link", { name: "Schedules" }).click();
  await page.getByRole("button", { name: "Remove" }).click();
  await page.getByRole("button", { name: "Remove schedule" }).click();
  await page.getByText("No schedules yet").waitFor();
  await page.getByRole("link", { name: "Audit log" }).click();
  await page.getByText("Saved schedule nightly").first().waitFor();
});

test("creates a schedule that runs at boot", async () => {
  const page = await tab("#/schedules/new");
  await page.getByLabel("Name", { exact: true }).fill("mount");
  await page.getByLabel(/^Start/).selectOption("boot");
  await page.getByLabel("Time zone").waitFor({ state: "hidden" });
  await page.getByLabel("Target hosts").fill("a4");
  await page.getByLabel("Command", { exact: true }).fill("true");
  await reviewAndSave(page);
  await page.getByText("on boot").waitFor();
  nl(["schedule", "remove", "mount"]);
});

test("shows that a schedule is failing, and why", async () => {
  nl(["schedule", "add", "broken", "--every", "1s", "role=nobody", "--", "true"]);
  try {
    const page = await tab("#/");
    await page.getByText("Healthy", { exact: true }).waitFor(); // as in `nodelink status`
    const table = page.getByRole("table", { name: "Unhealthy schedules" });
    const row = table.getByRole("row").filter({ hasText: "broken" });
    await row.filter({ hasText: /failing \(\d+ failures in a row\)no agent/ }).waitFor();
    await row.filter({ hasText: "Last success: never" }).waitFor();
    await row.getByRole("img", { name: /no run started/ }).first().waitFor();
    assert.deepEqual(await barriers(page), []);
    assert.deepEqual(page.problems, []);
  } finally {
    nl(["schedule", "remove", "broken"]);
  }
});

test("after a restore, shows the work on hold and releases it", async () => {
  const dir = `${cluster.dir}/restored`;
  nl(["local", "up", "--dir", dir, "--nodes", "1", "--agents", "1"]);
  try {
    const there = (script) =>
      execFileSync("sh", ["-ec", `. "$0/env"; ${script}`, dir, cluster.nodelink], {
        encoding: "utf8",
        stdio: "pipe",
      });
    there(`"$1" schedule add yearly --cron "${DISTANT_CRON}" a1 -- true
      "$1" job set mail -- true; "$1" notify add ops --job mail --on a1
      "$1" notify add spare --job mail --on a1; "$1" backup "$0/backup"`);
    nl(["local", "kill", "n1", "--dir", dir]);
    const conf = `${dir}/n1/nodelinkd.conf`;
    rmSync(/^data-dir = (.*)/m.exec(readFileSync(conf, "utf8"))[1], { recursive: true });
    execFileSync(`${cluster.nodelink}d`, ["restore", `${dir}/backup`, "--config", conf]);
    nl(["local", "start", "n1", "--dir", dir]);
    const [url, token] = there('echo "$NODELINK_HTTP" "$NODELINK_TOKEN"').trim().split(" ");

    const page = await tab("#/", { url, token });
    await page.getByText("3 items are on hold").waitFor();
    await page.getByRole("link", { name: "Schedules", exact: true }).click();
    await page.getByText("1 schedule is on hold").waitFor();
    await page.getByRole("link", { name: "Review the held work" }).click();
    const held = page.getByRole("table", { name: "Work on hold" });
    await held.getByText("spare").waitFor();
    assert.deepEqual(await held.getByRole("link").allInnerTexts(), ["yearly"]);

    // An open tab follows changes, but does not fill the audit log with listings.
    let listings = 0;
    page.on("request", (r) => (listings += r.url().includes("/v1/hold")));
    for (let i = 0; i < 2; i++) await page.waitForResponse(/\/v1\/cluster/);
    assert.equal(listings, 0);
    there('"$1" notify remove spare');
    await held.getByText("spare").waitFor({ state: "detached" });

    await page.getByRole("button", { name: "Release all" }).click();
    await page.getByRole("button", { name: "Release the hold" }).click();
    await page.getByText("Nothing is on hold").waitFor();
    assert.equal(JSON.parse(there('"$1" schedule show yearly -o json')).paused, false);
    assert.deepEqual(page.problems, []);
  } finally {
    nl(["local", "down", "--dir", dir]);
  }
});

test("reads the output of a private task only on request", async () => {
  const id = nl(["run", "a1", "--detach", "--private", "--", "echo $((6 * 7))x"]);
  const page = await tab("#/tasks");
  const reads = [];
  page.on("request", (r) => r.url().includes(`/${id}/`) && reads.push(r.url()));
  await page.evaluate((hash) => (location.hash = hash), `#/tasks/${id}`);
  await page.locator(".head").filter({ hasText: "exit 0" }).waitFor();
  assert.deepEqual(reads, []);
  await page.getByRole("button", { name: "Read the output" }).click();
  await page.getByRole("region", { name: "Output" }).filter({ hasText: "42x" }).waitFor();
});

test("the overview does not wait for the status, and does not guess it", async () => {
  const context = await browser.newContext();
  let letGo;
  const held = new Promise((resolve) => (letGo = resolve));
  await context.route("**/v1/status", (route) => held.then(() => route.continue()));
  const page = await tab("#/", { context });
  await page.getByText("hosts connected").waitFor();
  assert.equal(await page.getByText("Healthy", { exact: true }).count(), 0);
  letGo();
  await page.getByText("Healthy", { exact: true }).waitFor();
  await context.route("**/v1/status", (route) => route.abort());
  await page.getByText("Status unknown").waitFor();
});

test("a list that is longer than the screen becomes whole", async () => {
  for (let i = 0; i < 30; i++) nl(["run", "a3", "--", "true one-of-thirty"]);
  const page = await tab("#/tasks?agent=a3");
  await page.getByRole("row").filter({ hasText: "one-of-thirty" }).nth(29).waitFor();
});

test("offers a viewer nothing that would be refused", async () => {
  nl(["user", "add", "eve", "--role", "viewer"]);
  const token = nl(["token", "create", "--user", "eve"]).split("\n").at(-1);
  const page = await tab(`#/tasks/${failed}`, { token });
  await page.getByText("eve").waitFor();
  await page.getByRole("region", { name: "Output" }).filter({ hasText: "no space left" }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Run again" }).count(), 0);
  assert.equal(await page.getByRole("link", { name: "Audit log" }).count(), 0);
  await page.goto(`${cluster.nodes.n1}/#/activity`);
  await page.getByRole("alert").waitFor();
});

test("all tabs share one stream of changes, and it moves when its tab closes", async () => {
  const context = await browser.newContext();
  const streams = new Set();
  context.on("request", (r) => new URL(r.url()).pathname === "/v1/events" && streams.add(r));
  for (const end of ["requestfinished", "requestfailed"]) context.on(end, (r) => streams.delete(r));
  const tabs = [];
  for (let i = 0; i < 3; i++) {
    tabs.push(await tab("#/tasks", { context }));
    await tabs[i].getByRole("table", { name: "Tasks" }).waitFor();
  }
  const seen = async (page, text) => {
    nl(["run", "a1", "--", `: ${text}`]);
    await page.getByRole("link", { name: `: ${text}` }).waitFor();
  };
  await seen(tabs[2], "first");
  assert.equal(streams.size, 1);
  await tabs[0].close();
  await seen(tabs[1], "second");
});

test("a hidden tab has no stream, and goes on at the same place when it is looked at", async () => {
  const go = `${cluster.dir}/go`;
  const command = `echo one; while ! [ -e ${go} ]; do sleep 0.1; done; echo two`;
  const id = nl(["run", "a3", "--detach", "--", command]);
  const page = await tab(`#/tasks/${id}`);
  const streams = new Set();
  page.on("request", (r) => r.url().includes("/events") && streams.add(r));
  for (const end of ["requestfinished", "requestfailed"]) page.on(end, (r) => streams.delete(r));
  const output = page.getByRole("region", { name: "Output" });
  await output.filter({ hasText: "one" }).waitFor();
  const look = (hidden) =>
    page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
  const gone = page.waitForEvent("requestfailed", (r) => r.url().includes(`${id}/events`));
  await look(true);
  await gone;
  assert.equal([...streams].filter((r) => r.url().includes(id)).length, 0);
  writeFileSync(go, "");
  nl(["task", "logs", id, "-f"]);
  await look(false);
  await page.getByText("complete", { exact: true }).waitFor();
  assert.equal(await output.textContent(), "one\ntwo\n");
});

test("goes on at the same place when its node is killed", async () => {
  const lines = 60;
  const id = nl([
    "run",
    "a3",
    "--detach",
    "--",
    `i=0; while [ $i -lt ${lines} ]; do echo line $i; i=$((i+1)); sleep 0.1; done`,
  ]);
  const page = await tab(`#/tasks/${id}`);
  const output = page.getByRole("region", { name: "Output" });
  await output.filter({ hasText: "line 5\n" }).waitFor();
  local("kill", "n1");
  try {
    await page.getByText("complete", { exact: true }).waitFor({ timeout: 60000 });
    const all = Array.from({ length: lines }, (_, i) => `line ${i}\n`).join("");
    assert.equal(await output.textContent(), all);
    await page.getByRole("link", { name: "Overview" }).click();
    await page.getByText(/^n1 down/).waitFor();
  } finally {
    local("start", "n1");
    nl(["status", "--wait", "healthy"]);
  }
});
