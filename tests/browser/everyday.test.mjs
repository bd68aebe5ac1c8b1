// Everyday details of the web UI: copies, scripts, invitations and the terminal's clipboard.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { DISTANT_CRON, browser, cluster, flaws, nl, reviewAndSave, tab } from "./browser.mjs";

after(() => browser.close());

const json = (...args) => JSON.parse(nl([...args, "-o", "json"]));
const button = (page, name) => page.getByRole("button", { name });
const signedInAs = (page, user) => page.locator(".who").getByText(user).waitFor();

function setJob(name, script, ...args) {
  const command = ["job", "set", name, "--on", "a1", "--param", "v", "--", "-", ...args];
  execFileSync(cluster.nodelink, command, { input: script, stdio: "pipe" });
}

test("a failed copy is shown without its internal flags", async () => {
  nl(["cp", "/etc/hostname", `a1,a2:${cluster.dir}/no/such/file`], { any: true });
  const page = await tab("#/");
  for (const view of ["", "tasks", "runs", "failures"]) {
    await page.goto(`${cluster.nodes.n1}/#/${view}`);
    await page.reload();
    await page.getByText(`(copy to host) ${cluster.dir}/no/such/file`).first().waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /\(receive\)|--sums/);
  }
  await page.context().close();
});

test("the editor shows a script and its arguments, and saves what the CLI would", async () => {
  const page = await tab("#/jobs");
  const dialog = page.getByRole("dialog");
  const [bash, env, sh] = ["#!/bin/bash", "#!/usr/bin/env -S bash -e", "# no interpreter"].map(
    (line) => `${line}\necho "$1"\n`,
  );
  setJob("edited", bash, "{v}");
  let before = [bash, "{v}"];
  for (const [script, ...args] of [
    [env, "{v}", "two words"],
    [sh, "{v}"],
    [bash, "{v}"],
  ]) {
    await page.goto(`${cluster.nodes.n1}/#/jobs/edited/edit`);
    const inputs = [page.getByLabel(/^Command/), page.getByLabel(/^Arguments/)];
    assert.deepEqual([await inputs[0].inputValue(), await inputs[1].inputValue()], before);
    before = [script, args.join("\n")];
    for (const [i, input] of inputs.entries()) await input.fill(before[i]);
    await button(page, "Review").click();
    assert.doesNotMatch(await dialog.innerText(), /mktemp|nl_n/);
    await dialog.getByRole("button", { name: "Save" }).click();
    await page.getByRole("link", { name: "Edit" }).waitFor();
    setJob("expected", script, ...args);
    assert.deepEqual(json("job", "show", "edited").argv, json("job", "show", "expected").argv);
  }
  assert.deepEqual(page.problems, []);
  await page.context().close();
});

test("an invitation names its user, and asks before it replaces a sign-in", async () => {
  nl(["job", "set", "deploy", "--on", "a1", "--", "true"]);
  nl(["role", "add", "deployer", "--verb", "run", "--job", "deploy"]);
  const { origin, hash } = new URL(nl(["user", "invite", "ivy", "--role", "deployer", "--web"]));
  const context = await browser.newContext();
  const own = await tab("#/schedules", { url: origin, context });
  await own.getByRole("link", { name: "New schedule" }).first().waitFor();

  const page = await tab(hash, { url: origin, token: "", context });
  await page.getByText("This invitation is for the user ivy.").waitFor();
  await page.getByText("This browser is signed in as administrator.").waitFor();
  assert.deepEqual(await flaws(page, "invitation-signed-in"), []);
  await button(page, "Accept the invitation").click();
  await button(page, "Cancel").click();
  await page.getByRole("link", { name: "Stay signed in" }).click();
  await signedInAs(page, "administrator");

  await page.goto(`${origin}/${hash}`);
  await button(page, "Accept the invitation").click();
  await button(page, "Replace my sign-in").click();
  await signedInAs(page, "ivy");
  await context.close();

  const late = await tab(hash, { url: origin, token: "" });
  await late.getByRole("alert").getByText("already used").waitFor();
  await late.context().close();
});

test("a user who may run only jobs can schedule only those", async () => {
  nl(["job", "set", "report", "--on", "a1", "--", "true"]);
  nl(["role", "add", "reporter", "--verb", "run", "--job", "report"]);
  nl(["user", "add", "ray", "--role", "reporter"]);
  const page = await tab("#/schedules", { token: nl(["token", "create", "--user", "ray"]) });
  await page.getByRole("link", { name: "New schedule" }).first().click();
  await page.getByLabel("Name", { exact: true }).fill("yearly-report");
  const job = page.getByRole("combobox", { name: "Job" });
  assert.deepEqual(await job.locator("option").allTextContents(), ["", "report"]);
  assert.equal(await page.getByLabel("The schedule runs").count(), 0);
  await job.selectOption("report");
  await page.getByLabel("Cron expression").fill(DISTANT_CRON);
  await reviewAndSave(page);
  await page.getByRole("heading", { name: "Schedule yearly-report" }).waitFor();
  const { owner, selection, spec } = json("schedule", "show", "yearly-report");
  assert.deepEqual([owner, selection, spec.job], ["ray", "a1", "report"]);
  await page.context().close();
});

test("a wrapped terminal line is copied as one, and Shift+Insert pastes", async () => {
  const page = await tab("#/agents/a1", { permissions: ["clipboard-read", "clipboard-write"] });
  const shows = (text) => page.locator(".terminal").filter({ hasText: text }).waitFor();
  await button(page, "Open a terminal").click();
  await shows(/[$#%>] /);
  // The long line wraps at least once in the middle of its spaces.
  const command = "clear; printf 'a%300sb\\nend%s\\n' '' $((6 * 7)); read x\n";
  await page.evaluate((text) => navigator.clipboard.writeText(text), command);
  await page.keyboard.press("Shift+Insert");
  await shows(/read x|end42/);
  await page.keyboard.press("Enter"); // a shell with bracketed paste waits for it
  await shows("end42");
  const { x, y } = await page.locator(".xterm-rows").boundingBox();
  await page.mouse.move(x + 1, y + 5);
  await page.mouse.down();
  await page.mouse.move(x + 300, y + 150);
  await page.mouse.up();
  await page.keyboard.press("Control+Insert");
  const text = await page.evaluate(() => navigator.clipboard.readText());
  assert.ok(text.includes(`a${" ".repeat(300)}b\nend42\n`), text);
  assert.deepEqual(page.problems, []);
  await page.context().close();
});
