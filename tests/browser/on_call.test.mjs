// The web UI in an incident: finding, reading and retrying a failure, also when other things fail.

import assert from "node:assert/strict";
import { X509Certificate, createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { release } from "node:os";
import { after, test } from "node:test";
import { barriers, browser, cluster, launch, local, nl } from "./browser.mjs";
import { DISTANT_CRON, otherCluster, picture, tab } from "./browser.mjs";

after(() => browser.close());

const SIZES = {
  desktop: { viewport: { width: 1280, height: 800 } },
  phone: { viewport: { width: 375, height: 667 }, isMobile: true, hasTouch: true },
};

/** Starts a run and waits for its end. Returns its id. */
function finished(...args) {
  const id = nl(["run", "--detach", "--batch", "100%", ...args]);
  nl(["run", "follow", id], { any: true });
  return id;
}

/** The view is accessible and no wider than the screen. */
async function checkView(page, name, size) {
  await picture(page, `${size}-${name}`, (await page.getByRole("dialog").count()) === 0);
  assert.deepEqual(await barriers(page), [], name);
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  assert.ok(width <= SIZES[size].viewport.width, `${name} is ${width} pixels wide`);
}

/** A backup that succeeded three times, and then failed on a2 and a3. */
function failedBackup(name) {
  const [script, disk] = [`${cluster.dir}/${name}`, `${cluster.dir}/${name}.disk`];
  writeFileSync(
    script,
    String.raw`printf 'copying  10%%\rcopying  55%%\r'
    if grep -qw "$NODELINK_AGENT_ID" ${disk}; then
      printf '\n\033[1;31mERROR\033[0m /var/backups: no space left on device\n'; exit 28
    fi
    printf 'copying 100%%\n\033[32mbackup complete\033[0m\n'`,
  );
  const command = `sh ${script} --full --verify`;
  const rollout = ["--batch", "1,2", "--stop-after", "3", "--timeout", "1h"];
  nl(["schedule", "add", name, "--all", "--cron", DISTANT_CRON, ...rollout, "--", command]);
  for (const full of ["", "", "", "a2 a3"]) {
    writeFileSync(disk, full);
    nl(["run", "follow", nl(["schedule", "run-now", name])], { any: true });
  }
  return { command, freeSpace: () => writeFileSync(disk, "") };
}

for (const [size, options] of Object.entries(SIZES)) {
  test(`${size}: last night's failure is found, read and retried in four clicks`, async () => {
    const name = `backup-${size}`;
    const { command, freeSpace } = failedBackup(name);
    const page = await tab("#/", options);
    let clicks = 0;
    const click = (target) => target.click().then(() => clicks++);

    const runs = page.getByRole("table", { name: "Failed runs" });
    const failed = runs.getByRole("link", { name: command });
    await failed.waitFor();
    await page.getByText("Healthy", { exact: true }).waitFor();
    const box = await failed.boundingBox();
    assert.ok(box.y + box.height <= options.viewport.height, "it is on the first screen");
    if (size === "phone") assert.ok(box.width > 300, `the command has ${box.width} pixels`);
    const strip = page.getByRole("group", { name: `Recent results of ${name}` });
    assert.deepEqual(
      await strip.getByRole("link").evaluateAll((all) => all.map((a) => a.title.split(": ")[1])),
      ["succeeded", "succeeded", "succeeded", "failed on 2 of 4 hosts"],
    );
    await checkView(page, "overview", size);
    await click(failed);

    const group = page.locator(".group").first();
    const output = group.getByRole("region", { name: "Output of a2" });
    await output.getByText("no space left on device").waitFor();
    assert.match(await group.innerText(), /^2 hosts failed\s+exit 28, identical output\s+a2, a3\s/);
    assert.equal(
      await output.textContent(),
      "copying  55%\nERROR /var/backups: no space left on device\n",
    );
    assert.equal(await output.locator(".f-1.t-b").textContent(), "ERROR");
    await page.getByRole("region", { name: "Output of a1" }).getByText("backup complete").waitFor();
    await checkView(page, "run", size);

    freeSpace();
    await click(page.getByRole("button", { name: "Retry the failed hosts" }));
    const dialog = page.getByRole("dialog", { name: "Retry the command on 2 of 4 hosts?" });
    assert.match(await dialog.innerText(), /a2, a3\s+Order\s+One host at a time[^]*Timeout\s+1 h/);
    await checkView(page, "retry", size);
    await click(dialog.getByRole("button", { name: "Retry on 2 hosts" }));
    await page.getByRole("heading", { name: "2 hosts succeeded" }).waitFor();
    await page.getByRole("region", { name: "Output of a2" }).getByText("backup complete").waitFor();
    assert.ok(clicks <= 4, `${clicks} clicks`);
    const retry = nl(["run", "show", page.url().split("/").at(-1)]);
    assert.match(retry, /retry of [^]*batches +1,2\nstop after +3\n/);

    // The retry is visible where the failure was, and each record links to the next.
    await page.getByRole("link", { name: "Overview" }).click();
    await page.getByRole("row").filter({ hasText: name }).getByText("Retry: completed").waitFor();
    await failed.click();
    await page.getByText(/^Retried .*completed/).waitFor();
    await group.getByRole("link", { name: "a3" }).click();
    const fields = page.locator("dl.fields");
    await fields.locator('a[href^="#/runs/"]').waitFor();
    await page.getByText("complete", { exact: true }).waitFor();
    await checkView(page, "task", size);
    await page.getByLabel("Show control characters").check();
    await page.getByText(String.raw`10%\x0dcopying`).waitFor();
    await fields.getByRole("link", { name, exact: true }).click();
    await page.getByRole("heading", { name: `Schedule ${name}` }).waitFor();
    await checkView(page, "schedule", size);
    await page.getByRole("link", { name: "Schedules" }).click();
    await page.getByRole("table", { name: "Schedules" }).waitFor();
    await checkView(page, "schedules", size);
    assert.deepEqual(page.problems, []);
    await page.context().close();
    nl(["schedule", "remove", name]);
  });
}

test("a viewer can read a failure but not retry it, and private output stays unread", async () => {
  nl(["user", "add", "vera", "--role", "viewer"]);
  const token = nl(["token", "create", "--user", "vera"]);
  const page = await tab(`#/runs/${finished("a[1-2]", "--", "echo broken; false")}`, { token });
  await page.getByRole("region", { name: "Output of a1" }).getByText("broken").waitFor();
  await page.getByText("Your roles do not allow a retry").waitFor();
  assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0);

  const secret = ["--private", "--", "echo $((6 * 7))x; false"];
  const id = nl(["run", "--detach", "--batch", "100%", "a[1-2]", ...secret]);
  const owner = await tab(`#/runs/${id}`);
  for (const each of [owner, page]) {
    await each.evaluate((hash) => (location.hash = hash), `#/runs/${id}`);
    await each.getByRole("heading", { name: "2 hosts failed" }).waitFor();
    await each.getByText("The output is private").waitFor();
    await each.getByRole("link", { name: "a1", exact: true }).click();
    await each.getByText("This task is private").waitFor();
  }
  assert.equal(await page.getByRole("button", { name: "Read the output" }).count(), 0);
  await owner.getByRole("button", { name: "Read the output" }).click();
  await owner.getByRole("region", { name: "Output" }).getByText("42x").waitFor();
  for (const each of [owner, page]) await each.context().close();
});

test("an operator of other hosts is told why the retry is refused", async () => {
  nl(["agent", "label", "a1", "team=blue"]);
  nl(["role", "add", "blue", "--verb", "run", "--label", "team=blue"]);
  nl(["user", "add", "bob", "--role", "blue", "--role", "viewer"]);
  const token = nl(["token", "create", "--user", "bob"]);
  const page = await tab(`#/runs/${finished("a[1-2]", "--", "false")}`, { token });
  await page.getByRole("button", { name: "Retry the failed hosts" }).click();
  await page.getByRole("alert").filter({ hasText: /not allowed.*a2/ }).waitFor();
  assert.equal(await page.getByRole("dialog").count(), 0);
  await page.context().close();
});

test("an on-call user stops a colleague's work, and is offered nothing more", async () => {
  nl(["agent", "label", "a1,a2", "pager=db"]);
  nl(["role", "add", "pager", "--verb", "view,cancel", "--label", "pager=db"]);
  nl(["user", "add", "paula", "--role", "pager"]);
  nl(["schedule", "add", "vacuum", "pager=db", "--cron", DISTANT_CRON, "--", "true"]);
  const run = nl(["run", "pager=db", "--detach", "--batch", "1", "--pause", "1h", "--", "true"]);
  const token = nl(["token", "create", "--user", "paula"]);
  for (const path of ["schedule/vacuum", `runs/${run}`]) {
    const page = await tab(`#/${path}`, { token });
    const pause = page.getByRole("button", { name: "Pause" });
    await pause.click();
    await pause.waitFor({ state: "detached" });
    assert.equal(await page.getByRole("button", { name: /Resume|Run now|Remove/ }).count(), 0);
    await page.context().close();
  }
  assert.equal(JSON.parse(nl(["run", "show", run, "-o", "json"])).state, "paused");
  assert.ok(JSON.parse(nl(["schedule", "show", "vacuum", "-o", "json"])).paused);
  nl(["run", "cancel", run]);
  nl(["schedule", "remove", "vacuum"]);
});

test("an open tab follows a change of roles, and a refused command links to no task", async () => {
  const give = (role) => nl(["user", "set", "rita", "--role", role]);
  give("operator");
  const token = nl(["token", "create", "--user", "rita"]);
  const page = await tab(`#/runs/${finished("a[1-2]", "--", "false")}`, { token });
  await page.getByRole("button", { name: "Retry the failed hosts" }).waitFor();

  // The tab's node may apply the change after the node that acknowledged it.
  const applied = () =>
    fetch(`${cluster.nodes.n1}/v1/whoami`, { headers: { Authorization: `Bearer ${token}` } });
  give("viewer");
  await applied();
  await page.evaluate(() => dispatchEvent(new Event("focus")));
  await page.getByText("Your roles do not allow a retry").waitFor();
  assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0);

  const refused = await fetch(`${cluster.nodes.n1}/v1/tasks`, {
    method: "POST",
    headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
    body: JSON.stringify({ id: "never-created", agent: "a1", cmd: "echo refused" }),
  });
  assert.equal(refused.status, 403);

  give("admin");
  await applied();
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByRole("link", { name: "Audit log" }).click();
  const row = page.getByRole("row").filter({ hasText: "rita" }).filter({ hasText: "refused:" });
  await row.getByText("echo refused").waitFor();
  assert.deepEqual(await row.getByRole("link").allInnerTexts(), ["a1"]);
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("the overview shows that a retry skipped a host", async () => {
  const fixed = `${cluster.dir}/skipped.fixed`;
  const id = finished("a[1-2]", "--", `test -e ${fixed}`);
  writeFileSync(fixed, "");
  nl(["agent", "pause", "a2"]);
  nl(["run", "--retry-failed", id], { any: true });
  nl(["agent", "resume", "a2"]);
  const page = await tab("#/");
  const row = page.getByRole("row").filter({ hasText: fixed });
  await row.getByText("Retry: completed, hosts skipped (1 skipped, 1 succeeded)").waitFor();
  await page.context().close();
});

test("hostile output on a run's page stays text and stays small", async () => {
  const command = String.raw`case $NODELINK_AGENT_ID in
    a1) head -c 3000000 /dev/zero | tr '\0' x;;
    a2) yes "$(printf '\033[31ma\033[42mb')" | head -n 200000;;
    a3) printf '\033]8;;javascript:alert(1)\007<img src=x>\033[8mhidden\033[999999A';;
    esac; false`;
  const page = await tab(`#/runs/${finished("a[1-3]", "--", command)}`, SIZES.phone);
  const third = page.getByRole("region", { name: "Output of a3" });
  await third.getByText("hidden").waitFor({ state: "visible" });
  assert.equal(await third.textContent(), String.raw`<img src=x>hidden\x1b[999999A`);
  await page.getByRole("region", { name: "Output of a1" }).getByText("xxxx").waitFor();
  await page.getByRole("region", { name: "Output of a2" }).locator(".b-2").first().waitFor();
  assert.equal(await page.locator("img, .output a").count(), 0);
  assert.ok((await page.locator("main").textContent()).length < 64 << 10);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= 375));
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("a run's page does not poll, survives its node, and notices lost access", async () => {
  const gate = `${cluster.dir}/gate`;
  nl(["role", "add", "narrow", "--verb", "run", "--job", "none"]);
  nl(["user", "add", "walt", "--role", "viewer"]);
  const token = nl(["token", "create", "--user", "walt"]);
  const command = `echo "<b>$NODELINK_AGENT_ID"; until [ -e ${gate}.$NODELINK_AGENT_ID ]; do
    sleep 0.1; done`;
  const id = nl(["run", "--detach", "--batch", "1", "a[1-3]", "--", command]);
  const context = await browser.newContext();
  const asked = [];
  context.on("request", (request) => asked.push(new URL(request.url()).pathname));
  const page = await tab(`#/runs/${id}`, { token, context });
  const output = (name, text) => page.getByRole("region", { name }).getByText(text).waitFor();
  try {
    await output("Live output (a1)", "<b>a1");
    writeFileSync(`${gate}.a1`, "");
    await output("Output of a1", "<b>a1");
    await output("Live output (a2)", "<b>a2");

    local("kill", "n1");
    try {
      writeFileSync(`${gate}.a2`, "");
      await page.getByRole("region", { name: "Output of a2" }).waitFor({ timeout: 120000 });
      await output("Output of a2", "<b>a2");
    } finally {
      local("start", "n1");
      nl(["status", "--wait", "healthy"]);
    }
    await page.getByRole("button", { name: "a3: running" }).waitFor();
    assert.equal(await page.getByRole("heading", { name: "1 host succeeded" }).count(), 2);
    const ofRun = asked.filter((path) => path.startsWith("/v1/runs/"));
    assert.deepEqual([...new Set(ofRun)], [`/v1/runs/${id}/events`]);

    nl(["user", "set", "walt", "--role", "narrow"]);
    await page.getByRole("alert").getByText(`no run ${id}`).waitFor();
    assert.equal(await page.locator(".group, .batch").count(), 0);
  } finally {
    nl(["run", "cancel", id]);
    await context.close();
  }
});

test("a run's page follows its retry", async () => {
  const [again, gate] = [`${cluster.dir}/retry.again`, `${cluster.dir}/retry.gate`];
  const command = `test -e ${again} && until [ -e ${gate} ]; do sleep 0.1; done`;
  const id = finished("a[1-2]", "--", command);
  writeFileSync(again, "");
  nl(["run", "--detach", "--retry-failed", id]);
  const page = await tab(`#/runs/${id}`);
  await page.getByText(/^Retried .*running/).waitFor();
  writeFileSync(gate, "");
  await page.getByText(/^Retried .*completed \(2 succeeded\)/).waitFor();
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("a run's page updates only the changed hosts among 20,000", async () => {
  const HOSTS = 20000;
  const id = finished("a1", "--", "true");
  const headers = { Authorization: `Bearer ${cluster.token}` };
  const reply = await fetch(`${cluster.nodes.n2}/v1/runs/${id}/results`, { headers });
  const { plan, groups, ...record } = await reply.json();
  const agents = Array.from({ length: HOSTS }, (_, i) => `h${i}`);
  const host = (index, more) => ({ ...groups[0], index, agent: agents[index], ...more });
  const run = (counts) => ({ ...record, finished_ms: 0, agents: { waiting: 0, ...counts } });
  const failure = (i) => host(i, { state: "failed", exit_code: 1, reason: `cause ${i}` });
  const failures = agents.slice(0, 100).map((_, i) => failure(i));
  const final = { ...record, agents: { failed: 100, succeeded: HOSTS - 100 } };
  const text = (...events) =>
    events.map(([name, data]) => `event: ${name}\nid: 1-1\ndata: ${JSON.stringify(data)}\n\n`);

  // The test writes the run's stream, so it needs no agents.
  const context = await browser.newContext();
  await context.addInitScript(() => {
    const real = fetch;
    const start = (stream) => (globalThis.stream = stream);
    globalThis.fetch = async (url, options) =>
      /runs.*events/.test(url) && !globalThis.stream
        ? new Response(new ReadableStream({ start }).pipeThrough(new TextEncoderStream()))
        : real(url, options);
  });
  const page = await tab(`#/runs/${id}`, { context });
  const send = (...events) =>
    page.evaluate((all) => globalThis.stream.enqueue(all), text(...events).join(""));
  await page.waitForFunction(() => globalThis.stream);
  await send(
    ["plan", { plan, agents }],
    ["batches", { batches: [{ hosts: HOSTS, count: 1 }] }],
    ["run", run({ succeeded: HOSTS })],
  );
  await page.getByText("Loading the results").waitFor();
  await send(["hosts", { hosts: agents.map((_, i) => host(i, { hosts: undefined })) }]);
  await page.locator("h3", { hasText: "20,000 hosts succeeded" }).waitFor();
  await page.evaluate(() => {
    globalThis.changes = 0;
    const count = (all) => (changes += all.filter((c) => c.target.tagName === "I").length);
    globalThis.cell = document.querySelector(".map i:last-child");
    new MutationObserver(count).observe(cell.parentNode, { attributes: true, subtree: true });
  });
  await send(["hosts", { hosts: failures }], ["hosts", { hosts: failures }], ["run", final]);
  await page.locator("h3", { hasText: "19,900 hosts succeeded" }).waitFor();
  assert.deepEqual(await page.evaluate(() => [changes, cell.isConnected]), [100, true]);
  assert.deepEqual((await page.locator("h3").allTextContents()).slice(19), [
    "1 host failedexit 1",
    "80 hosts failed",
    "19,900 hosts succeededexit 0",
  ]);
  assert.deepEqual(page.problems, []);
  await context.close();
});

test("the overview lists failed notifications, and an agent's page its host's facts", async () => {
  nl(["job", "set", "send-page", "--", "false"]);
  nl(["notify", "add", "pager", "--job", "send-page", "--on", "a1"]);
  try {
    nl(["notify", "test", "pager"], { any: true });
    const page = await tab("#/", SIZES.phone);
    const row = page.getByRole("table", { name: "Failed notifications" }).getByRole("row");
    await row.filter({ hasText: /pagerfailing.*nodelink notify show pager/ }).waitFor();
    await checkView(page, "notifications", "phone");
    await page.evaluate(() => (location.hash = "#/agents/a1"));
    await page.locator("dl.fields").filter({ hasText: `Kernel${release()}` }).waitFor();
    await checkView(page, "agent", "phone");
    await page.context().close();
  } finally {
    nl(["notify", "remove", "pager"]);
  }
});

test("paused, lost and deleted agents", async () => {
  const sets = ["--set", "unreachable-after=3s", "--set", "disconnect-grace=5s"];
  const other = otherCluster("agents", "--nodes", "1", "--agents", "4", ...sets);
  try {
    // Longer than the part that the cluster keeps once the agent is gone.
    const command =
      "seq 50000; echo on $NODELINK_AGENT_ID; test $NODELINK_AGENT_ID = a4 && sleep 600";
    other.sh("nodelink agent pause a2");
    const id = other.sh(`nodelink run --all --batch 4 -d -- '${command}'`);
    const page = await tab(`#/runs/${id}`, other);
    await page.getByRole("region", { name: "Output of a3" }).getByText("on a3").waitFor();
    await page.getByText("skipped: the agent is paused").waitFor();
    other.sh(`until nodelink task show ${id}-4 | grep -q '^state *running'; do sleep 0.1; done`);
    other.local("kill", "a4");
    other.sh("nodelink agent delete a3 --force");
    await page.getByText("The command may have run, so check the host").waitFor();
    await page.reload();
    await page.getByRole("region", { name: "Output of a3" }).getByText("on a3").waitFor();
    await picture(page, "desktop-agents-run");

    const dialog = page.getByRole("dialog");
    await page.getByRole("button", { name: "Retry the failed hosts" }).click();
    assert.match(
      await dialog.innerText(),
      /2 of 4 hosts[^]*Dropped\s+a3 \(deleted[^]*will be skipped: a2\s+This leaves out 1 host/,
    );
    await dialog.getByRole("button", { name: "Cancel" }).click();
    await page.getByRole("button", { name: "Retry, including unknown outcomes" }).click();
    assert.match(
      await dialog.innerText(),
      /3 of 4 hosts[^]*Not connected.*not reached: a4\s+The command may already have run on 1 host/,
    );
    await picture(page, "desktop-agents-retry", false);
    await dialog.getByRole("button", { name: "Cancel" }).click();
    await page.evaluate(() => (location.hash = "#/agents/a3"));
    await page.getByText("This host was deleted").waitFor();
    await page.getByRole("table", { name: "Tasks of a3" }).waitFor();
    assert.deepEqual(page.problems, []);
    await page.context().close();
  } finally {
    other.local("down");
  }
});

test("a run that was pruned", async () => {
  const brief = ["--set", "retention-time=2s"];
  const other = otherCluster("pruned", "--nodes", "1", "--agents", "2", ...brief);
  try {
    other.sh("nodelink agent token create ghost; nodelink run a1,ghost -- uname || true");
    other.sh("nodelink agent delete ghost --force");
    other.sh(
      `nodelink schedule add old --all --cron '${DISTANT_CRON}' -- 'echo gone wrong; false'`,
    );
    const id = other.sh("nodelink schedule run-now old");
    const open = await tab(`#/runs/${id}`, other);
    await open.getByRole("heading", { name: "2 hosts failed" }).waitFor();
    other.sh(`nodelink run follow ${id} || true; nodelink schedule run-now old`);
    // A failed run outlives a later success, although its schedule has a newer run.
    const success = other.sh("nodelink run --all --batch 2 -d -- true");
    other.sh(`timeout 90 sh -c 'while nodelink run show ${success}; do sleep 0.5; done'`);
    other.sh(`nodelink run show ${id} | grep -q failed`);
    // A run is removed before its tasks only if thousands of others displace it. Instead, the page
    // gets lists with only the latest run, and the node's answers for the run that is gone.
    async function removeRun(page) {
      await page.route(new RegExp(`/v1/runs/${id}`), (route) =>
        route.continue({ url: route.request().url().replace(id, success) }),
      );
      await page.route(/\/v1\/runs\?/, async (route) => {
        const response = await route.fetch();
        const list = await response.json();
        const runs = list.runs.filter((run) => run.schedule && run.id !== id);
        await route.fulfill({ response, json: { ...list, runs } });
      });
    }
    await removeRun(open);
    await open.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await open.getByText("The record of this run is no longer kept").waitFor();
    await open.context().close();
    const page = await tab("#/", other);
    await removeRun(page);
    await page.reload();
    await page.getByRole("table", { name: "Other failed tasks" }).waitFor();
    const recorded = page.getByRole("table", { name: "Other recorded failures" });
    await recorded.getByText("ghost").waitFor();
    assert.equal(await recorded.locator("tbody tr").count(), 1);
    const results = page.getByRole("link", { name: /failed on 2 of 2 hosts/ });
    await results.and(page.locator(`[href$="${id}"]`)).click();
    await page.getByText("The record of this run is no longer kept").waitFor();
    assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0);
    await page.getByRole("link", { name: "echo gone wrong" }).first().click();
    await page.getByRole("region", { name: "Output" }).getByText("gone wrong").waitFor();
    await page.getByRole("link", { name: "old", exact: true }).waitFor();
    assert.deepEqual(page.problems, []);
    await page.context().close();
  } finally {
    other.local("down");
  }
});

test("a browser that does not trust the CA: a stopped node, and no quorum", async () => {
  const other = otherCluster("tls", "--tls", "--agents", "2", "--election-timeout", "1500ms");
  // As if the user had accepted the certificate warning of n1 only.
  const key = new X509Certificate(readFileSync(`${other.dir}/n1/node.pem`)).publicKey;
  const pin = createHash("sha256").update(key.export({ type: "spki", format: "der" }));
  const wary = await launch(`--ignore-certificate-errors-spki-list=${pin.digest("base64")}`);
  try {
    const id = other.sh("nodelink run --all --batch 2 -d -- false");
    other.sh(`! nodelink run follow ${id}`);
    const context = await wary.newContext();
    const page = await tab("#/", { ...other, context });
    await page.getByText("Healthy", { exact: true }).waitFor();
    await page.getByText(/cannot connect to n2 or n3.*does not trust the cluster's CA/).waitFor();

    other.local("kill", "n1");
    const banner = page.locator("#trouble");
    await banner.getByText(/served this page, is not responding.*does not trust/).waitFor();
    assert.equal(await banner.getByRole("link").count(), 2);
    await page.getByText("Status unknown").waitFor();
    assert.equal(await page.getByText("No node is responding").count(), 0);
    await picture(page, "desktop-untrusted");
    other.local("start", "n1");
    await banner.getByRole("alert").waitFor({ state: "detached" });

    other.local("kill", "n2");
    await page.getByText("Degraded", { exact: true }).waitFor();
    await page.getByText(/^n2 down/).waitFor();
    other.local("kill", "n3");
    await page.getByText("No quorum", { exact: true }).waitFor();
    await page.getByText("these lists may be out of date").waitFor();
    await picture(page, "desktop-no-quorum");
    await page.reload();
    await page.getByText("No quorum", { exact: true }).waitFor();
    await page.locator(`a[href="#/runs/${id}"]`).click();
    await page.locator("main").getByRole("alert").getByText("n1 has no quorum").waitFor();
    assert.equal(await page.getByRole("button", { name: "Retry the" }).count(), 0);
    assert.deepEqual(page.problems, []);
  } finally {
    await wary.close();
    other.local("down");
  }
});

test("nodes are added and removed while a tab is open", async () => {
  const other = otherCluster("members", "--agents", "1", "--election-timeout", "1500ms");
  try {
    const page = await tab("#/", other);
    await page.getByText("Healthy", { exact: true }).waitFor();
    other.local("add-node", "--timeout", "3m");
    const note = page.getByText("cannot connect to n4");
    await note.filter({ hasText: "Next: reload the page" }).waitFor();

    other.local("remove-node", "n1", "--timeout", "3m");
    const banner = page.locator("#trouble");
    await banner.getByText("If nodes were added or removed, open another node").waitFor();
    await page.goto(await banner.getByRole("link").last().getAttribute("href"));
    await page.getByText("Healthy", { exact: true }).waitFor();
    await page.context().close();
  } finally {
    other.local("down");
  }
});
