// A colleague who has only a browser: signing in, a canary deployment, and routine changes.

import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { browser, cluster, flaws, nl, tab, unfold } from "./browser.mjs";

after(() => browser.close());

const json = (...args) => JSON.parse(nl([...args, "-o", "json"]));
const button = (page, name) => page.getByRole("button", { name });
const save = (page) => page.getByRole("button", { name: "Save", exact: true });
const heading = (page, name) => page.getByRole("heading", { name, exact: true });
const GO = `${cluster.dir}/go-on`;

nl([
  ...["job", "set", "deploy", "--on", "a*", "--about", "Deploy a version", "--param", "version"],
  ...["--batch", "1,2", "--pause", "ask", "--lock", "web", "--verify", "true", "--", "sh", "-c"],
  ...[`echo "installing $1"; until [ -e ${GO} ]; do sleep 0.2; done`, "sh", "{version}"],
]);
nl(["role", "add", "deployer", "--verb", "run", "--job", "deploy"]);
nl(["role", "map", "release", "--role", "deployer"]);

/** A tab without a token. `seen` collects all addresses that it shows or requests. */
async function stranger(link, context) {
  const { origin, hash } = new URL(link);
  const page = await tab(hash, { url: origin, token: "", context });
  page.seen = [];
  page.on("request", (request) => page.seen.push(request.url()));
  page.on("framenavigated", (frame) => page.seen.push(frame.url()));
  return page;
}
const tokenOf = (page) => page.evaluate(() => sessionStorage.getItem("token"));
const accepted = async (token) =>
  (await fetch(`${cluster.nodes.n1}/v1/whoami`, { headers: { Authorization: `Bearer ${token}` } }))
    .ok;

async function deploy(page, user, check = async () => {}) {
  rmSync(GO, { force: true });
  await heading(page, "Jobs").waitFor();
  await page.getByRole("link", { name: "deploy" }).click();
  await page.getByText("Wait until resumed").waitFor();
  await page.getByLabel("version").fill("1.4");
  await page.getByText("3 batches of 1, 2 and 1 hosts").waitFor();
  await check("job");
  await button(page, "Preview").click();
  await button(page, "Run on 4 hosts").click();

  const live = page.getByRole("region", { name: "Live output (a1)" });
  await live.getByText("installing 1.4").waitFor();
  assert.deepEqual(await page.locator(".chips").allTextContents(), ["a1", "a2a3", "a4"]);
  await button(page, "a1: running").waitFor();
  await button(page, "Cancel").waitFor();
  await check("canary");
  writeFileSync(GO, "");
  for (const host of ["a1", "a3"]) {
    await button(page, `${host}: succeeded`).waitFor();
    await page.getByText("waits to be resumed").waitFor();
    await button(page, "Resume").click();
  }
  await page.locator(".head").getByText("completed").waitFor();
  const [run] = json("run", "list");
  assert.deepEqual([run.submitted_by, run.agents.succeeded], [user, 4]);
  const secret = (await tokenOf(page)).split("_")[2];
  assert.ok(page.seen.length > 0 && !page.seen.some((url) => url.includes(secret)));
  assert.deepEqual(page.problems, []);
}

test("from an invitation link to a finished canary deployment", async () => {
  const link = nl(["user", "invite", "ivy", "--role", "deployer", "--web"]);
  const context = await browser.newContext();
  const page = await stranger(link, context);
  await button(page, "Accept the invitation").waitFor();
  const found = await flaws(page, "invitation");
  await button(page, "Accept the invitation").click();
  await deploy(page, "ivy", async (name) => found.push(...(await flaws(page, name))));
  assert.deepEqual(found, []);
  const token = await tokenOf(page);
  await page.close();

  const nextDay = await stranger(new URL(link).origin, context);
  await nextDay.getByRole("link", { name: "Run a job" }).waitFor();
  await heading(nextDay, "Nodes").waitFor();
  await button(nextDay, "Sign out").click();
  await nextDay.getByRole("dialog").getByRole("button", { name: "Sign out" }).click();
  await nextDay.getByLabel("Token").fill(link);
  assert.equal(await nextDay.evaluate(() => localStorage.length + sessionStorage.length), 0);
  assert.equal(await accepted(token), false);
  await nextDay.keyboard.press("Enter");
  await nextDay.getByRole("alert").getByText(/invitation is not known.*new invitation/).waitFor();

  await nextDay.getByLabel("Token").fill(nl(["user", "invite", "ivy"])); // the whole command
  await nextDay.keyboard.press("Enter");
  await heading(nextDay, "Jobs").waitFor();
  await context.close();
});

test("from single sign-on to a finished canary deployment", async () => {
  const page = await stranger(cluster.nodes.n2);
  await page.goto(`${cluster.nodes.n2}/?code=x&state=other`);
  await page.getByRole("alert").getByText("was not started in this tab").waitFor();
  await button(page, "Use single sign-on").waitFor();
  assert.deepEqual(await flaws(page, "sign-in"), []);
  await button(page, "Use single sign-on").click();
  await deploy(page, "sam@example.org");
  assert.equal(new URL(page.url()).search, "");
  const token = await tokenOf(page);
  await button(page, "Sign out").click();
  await heading(page, "Sign in").waitFor();
  assert.equal(await accepted(token), false);
  await page.context().close();
});

test("the link of nodelink ui works once", async () => {
  const link = nl(["ui", "--print"]);
  const page = await stranger(link);
  await heading(page, "Nodes").waitFor();
  assert.equal(new URL(page.url()).hash, "#/");
  await button(page, "Sign out").click();
  await heading(page, "Sign in").waitFor();
  assert.equal(await accepted(cluster.token), true); // the command line still uses it
  await page.goto(link);
  await page.getByRole("alert").getByText(/already used.*run nodelink ui again/).waitFor();
  await page.context().close();
});

test("pauses a host, and edits a job and a schedule after showing the differences", async () => {
  const page = await tab("#/agents/a4");
  const dialog = page.getByRole("dialog");
  await button(page, "Pause").click();
  await page.getByLabel("Reason").fill("new disk");
  await button(page, "Pause the host").click();
  await page.getByText("Paused: new disk").waitFor();
  await button(page, "Resume").click();
  await button(page, "Pause").waitFor();
  assert.ok(!json("agent", "show", "a4").paused);

  nl(["job", "set", "tidy", "--on", "a1", "--env", "A=b", "--batch", "1", "--", "echo", "one two"]);
  await page.goto(`${cluster.nodes.n1}/#/jobs/tidy`);
  await page.getByRole("link", { name: "Edit" }).click();
  await button(page, "Review").click();
  await page.getByText("Nothing has changed").waitFor();
  await page.getByLabel("Command", { exact: true }).fill("echo\nthree four");
  await page.getByLabel("Allowed hosts").fill("");
  await page.getByLabel("Stop after").fill("10%");
  await page.getByLabel("Batch sizes").fill("1, 50%");
  const found = await flaws(page, "edit");
  await button(page, "Review").click();
  await dialog.filter({ hasText: /allowed on all hosts[^]*one two.*three four/ }).waitFor();
  assert.deepEqual([...found, ...(await flaws(page, "differences"))], []);
  assert.equal(json("job", "show", "tidy").selection, "a1");
  await save(page).click();
  await heading(page, "Run tidy").waitFor();
  const { argv, env, selection, batches, stop_after } = json("job", "show", "tidy");
  assert.deepEqual(
    [argv, env, selection, batches, stop_after],
    [["echo", "three four"], ["A=b"], "", [1, "50%"], "10%"],
  );

  nl(["schedule", "add", "early", "a1", "--cron", "0 2 * * *", "--job", "tidy"]);
  nl(["schedule", "pause", "early"]);
  await page.goto(`${cluster.nodes.n1}/#/schedule/early`);
  await page.getByRole("link", { name: "Edit" }).click();
  await page.getByLabel("Cron expression").fill("0 3 * * *");
  await button(page, "Review").click();
  await dialog.filter({ hasText: /0 2 \* \* \*.*0 3 \* \* \*/ }).waitFor();
  assert.deepEqual(await dialog.locator("dt").allTextContents(), ["cron"]);
  nl(["schedule", "edit", "early", "--set", "selection=a2"]); // by somebody else
  await save(page).click();
  await page.getByRole("alert").waitFor();
  await page.reload();
  await page.getByLabel("Cron expression").fill("0 3 * * *");
  await button(page, "Review").click();
  await save(page).click();
  await heading(page, "Schedule early").waitFor();
  const saved = json("schedule", "show", "early");
  assert.deepEqual([saved.cron, saved.selection, saved.paused], ["0 3 * * *", "a2", true]);
  nl(["schedule", "remove", "early"]);
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("likely mistakes are shown before a run starts or a schedule is saved", async () => {
  const page = await tab("#/run?on=a1");
  const dialog = page.getByRole("dialog");
  await page.getByLabel("Command", { exact: true }).fill("false |& cat");
  await page.getByText("Shell options").click();
  await page.getByLabel("Shell", { exact: true }).fill("sh");
  await button(page, "Preview").click();
  await dialog.filter({ hasText: /Likely mistake[^]*bash-syntax/ }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByLabel("Shell", { exact: true }).fill("bash");
  await button(page, "Preview").click();
  await dialog.filter({ hasText: /Shell\s*bash/ }).waitFor();
  assert.equal(await dialog.getByText("Likely mistake").count(), 0);
  await page.keyboard.press("Escape");
  assert.deepEqual(page.problems, []);

  nl(["job", "set", "union", "--", "true"]);
  await page.goto(`${cluster.nodes.n1}/#/jobs/union`);
  await page.getByLabel("Target hosts").fill("a1,env=prod");
  await page.getByText("'a1,&env=prod' [wide-selector]. Nothing was done").waitFor();
  await page.getByText("Accept a likely mistake").click();
  await page.getByLabel("Warnings to turn off").fill("wide-selector");
  await button(page, "Preview").click();
  await dialog.filter({ hasText: "Run union on" }).waitFor();
  await page.keyboard.press("Escape");
  nl(["job", "remove", "union"]);
  page.problems.length = 0; // the browser reports each refused request

  nl(["schedule", "add", "wide", "a1", "--cron", "0 2 * * *", "--", "ls /tmp//x"]);
  await page.goto(`${cluster.nodes.n1}/#/schedule/wide`);
  await page.getByText("empty-value").waitFor();
  await page.getByRole("link", { name: "Edit" }).click();
  await heading(page, "Edit schedule wide").waitFor();
  await unfold(page);
  await page.getByLabel("Warnings to turn off").fill("empty-value");
  await page.getByLabel("Command", { exact: true }).fill("ls /tmp//x; backup 'db-\\%u'");
  await button(page, "Review").click();
  await dialog.filter({ hasText: /Likely mistake[^]*cron-escape/ }).waitFor();
  assert.equal(await dialog.getByText("Likely mistake").count(), 1);
  nl(["schedule", "remove", "wide"]);
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("an edit changes only its field, whatever the kind of command", async () => {
  const put = (path, body) =>
    fetch(`${cluster.nodes.n1}/v1/${path}`, {
      method: "PUT",
      headers: { Authorization: `Bearer ${cluster.token}` },
      body: JSON.stringify(body),
    }).then(async (reply) => assert.ok(reply.ok, await reply.text()));
  const parameters = [{ name: "v", default: "1", choices: ["1", "2"] }];
  await put("jobs/script", { script: "#!/bin/bash\necho 1\n" });
  await put("jobs/line", { cmd: "echo 1", verify: { cmd: "true" } });
  await put("jobs/odd", { argv: ["printf", "a\nb", "", "{v}"], parameters });
  nl(["user", "add", "olga", "--role", "operator"]);
  const often = { every_ms: 3600000, selection: "a1", owner: "olga", spec: { cmd: "echo 1" } };
  await put("schedules/often", often);
  const page = await tab("#/jobs");
  for (const [path, label, text, field] of [
    ["jobs/script", "Command", "#!/bin/bash\necho 2\n", "script"],
    ["jobs/line", "Command", "echo 2", "cmd"],
    ["jobs/line", "Health check", "false", "verify.cmd"],
    ["jobs/odd", "Choices", "", "parameters"],
    ["jobs/odd", "Command", '["printf", "a\\nc", "{v}"]', "argv"],
    ["schedule/often", "Command", "echo 2", "spec.cmd"],
    ["schedule/often", "Interval in seconds", "7200", "every_ms"],
  ]) {
    await page.goto(`${cluster.nodes.n1}/#/${path}/edit`);
    await heading(page, `Edit ${path.replace(/s?\//, " ")}`).waitFor();
    await page.getByLabel(label, { exact: true }).fill(text);
    await button(page, "Review").click();
    const [dialog, alert] = [page.getByRole("dialog"), page.getByRole("alert")];
    await dialog.or(alert).waitFor();
    assert.deepEqual(await alert.or(dialog.locator("dt")).allTextContents(), [field]);
    await save(page).click();
    await page.getByRole("link", { name: "Edit" }).waitFor();
  }
  assert.equal(json("schedule", "show", "often").submitted_by, "olga");
  nl(["schedule", "remove", "often"]);
  await page.context().close();
});

test("an edit removes a health check, and warns of hosts without the secrets", async () => {
  const secret = `${cluster.dir}/schedule-secret`; // `secret` is the cluster's own
  writeFileSync(secret, "hidden", { mode: 0o600 });
  nl([
    ...["schedule", "add", "sealed", "a1", "--every", "1d", "--secret", `s=${secret}`],
    ...["--verify", "true", "--verify-timeout", "7s", "--", "true"],
  ]);
  const page = await tab("#/schedule/sealed/edit");
  await page.getByLabel("Health check").fill("");
  await page.getByLabel("Target hosts").fill("a1,a2");
  await unfold(page);
  await page.getByLabel("Timeout").fill("0.0001");
  await button(page, "Review").click();
  await page.getByRole("dialog").getByText("nodelink secret rotate").waitFor();
  await save(page).click();
  await heading(page, "Schedule sealed").waitFor();
  const saved = json("schedule", "show", "sealed");
  assert.deepEqual(
    [saved.verify, saved.verify_ms, saved.spec.timeout_ms, saved.hosts_without_secrets],
    [undefined, undefined, 1, ["a2"]],
  );

  nl(["schedule", "add", "of-job", "a1", "--every", "1d", "--job", "deploy", "-p", "version=1"]);
  await page.goto(`${cluster.nodes.n1}/#/schedule/of-job/edit`);
  await heading(page, "Edit schedule of-job").waitFor();
  await unfold(page);
  assert.equal(await page.getByLabel("Timeout").isVisible(), false); // the job defines it
  for (const name of ["sealed", "of-job"]) nl(["schedule", "remove", name]);
  await page.context().close();
});

test("only an administrator opens a terminal on a paused host", async () => {
  nl(["agent", "pause", "a4", "--reason", "new disk"]);
  nl(["user", "add", "otto", "--role", "operator"]);
  const { token } = json("token", "create", "--user", "otto");
  const operator = await tab("#/agents/a4", { token });
  await button(operator, "Open a terminal").click();
  await operator.getByRole("alert").getByText("a4 is paused (new disk)").waitFor();
  assert.deepEqual(json("task", "list", "--by", "otto"), []);
  await operator.context().close();

  const page = await tab("#/agents/a4");
  await button(page, "Open a terminal").click();
  await button(page, "Open anyway").click();
  await page.locator(".head").getByText("running").waitFor();
  nl(["task", "cancel", "--agent", "a4"]);
  nl(["agent", "resume", "a4"]);
  await page.context().close();
});

test("the audit log refuses a selector instead of showing no records", async () => {
  const page = await tab("#/activity?agent=a1");
  await page.getByLabel("Host", { exact: true }).fill("a*");
  await page.getByRole("alert").getByText("name one agent").waitFor();
  await page.locator("table").waitFor({ state: "hidden" });
  await page.getByLabel("Host", { exact: true }).fill("a2");
  await page.getByRole("link", { name: "a2", exact: true }).first().waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
  await page.context().close();
});
