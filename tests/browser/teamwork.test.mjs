// Fifteen everyday tasks of a team that has only browsers. Nothing here uses the client after the
// first sign-in. The tests build on each other.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import {
  DISTANT_CRON,
  browser,
  cluster,
  downloaded,
  flaws,
  nl,
  reviewAndSave,
  tab,
  unfold,
} from "./browser.mjs";

const FIXED = `${cluster.dir}/fixed`;
const HOST_DIR = `${cluster.dir}/new-host`;
const DEPLOY =
  'echo "installing $NODELINK_PARAM_VERSION"; ' +
  `[ "$NODELINK_AGENT_ID" != a3 ] || [ -e ${FIXED} ] || { echo "Disk full" >&2; exit 28; }`;

let [ada, bob, agent] = [];
const button = (page, name) => page.getByRole("button", { name });
const link = (page, name) => page.getByRole("link", { name, exact: true });
const field = (page, name) => page.getByLabel(name, { exact: true });
const heading = (page, name) => page.getByRole("heading", { name, exact: true });
const go = (page, name) => page.getByRole("navigation").getByRole("link", { name }).click();
const clean = async (page, name) => assert.deepEqual(await flaws(page, name), []);

async function accept(invitation, user) {
  const { origin, hash } = new URL(invitation);
  const permissions = ["clipboard-read", "clipboard-write"];
  const page = await tab(hash, { url: origin, token: "", permissions });
  await button(page, "Accept the invitation").click();
  await page.locator(".who").getByText(user).waitFor();
  await heading(page, "Nodes").waitFor();
  return page;
}

async function copied(page, what) {
  await button(page, `Copy the ${what}`).click();
  await page.getByText("Copied.").waitFor();
  return page.evaluate(() => navigator.clipboard.readText());
}

before(async () => {
  ada = await accept(nl(["user", "invite", "ada", "--role", "admin", "--web"]), "ada");
});
after(async () => {
  agent?.kill();
  await browser.close();
});

test("invite a colleague", async () => {
  await go(ada, "Users");
  await ada.getByRole("row", { name: /ada admin/ }).waitFor();
  await clean(ada, "users");
  await link(ada, "Invite a colleague").click();
  await field(ada, "User name").fill("bob");
  await ada.getByLabel(/^operator:/).check();
  await clean(ada, "invite");
  await button(ada, "Create the invitation").click();
  const invitation = await copied(ada, "link");
  await clean(ada, "invite-link");
  await link(ada, "View the users").click();
  await ada.getByRole("row", { name: /bob operator/ }).waitFor();
  await ada.goBack();
  await field(ada, "User name").waitFor();
  assert.doesNotMatch(await ada.content(), /nli_[a-z2-7]{26}/); // it is shown only once
  bob = await accept(invitation, "bob");
});

test("add and label a host", async () => {
  await go(ada, "Hosts");
  await link(ada, "Add a host").click();
  await button(ada, "Add a label").click();
  await field(ada, "Key").fill("role");
  await field(ada, "Value").fill("db");
  await clean(ada, "add-host");
  await button(ada, "Create the join command").click();
  const command = await copied(ada, "command");
  await clean(ada, "add-host-command");
  const flags = `--name db-1 --dir ${HOST_DIR}/etc --state-dir ${HOST_DIR}/state --no-start`;
  execFileSync("sh", ["-c", `${command} ${flags}`], { stdio: "pipe" });
  const config = ["--config", `${HOST_DIR}/etc/agent.conf`];
  agent = spawn(`${cluster.nodelink}-agent`, config, { stdio: "ignore" });
  await link(ada, "View the hosts").click();
  await ada.getByRole("row", { name: /db-1 connected.*role=db/ }).waitFor();

  await link(ada, "db-1").click();
  await link(ada, "Edit labels").click();
  await button(ada, "Remove label").click();
  await button(ada, "Add a label").click();
  await field(ada, "Key").fill("tier");
  await field(ada, "Value").fill("gold");
  await clean(ada, "labels");
  await button(ada, "Save the labels").click();
  await link(ada, "tier=gold").waitFor();
  assert.equal(await link(ada, "role=db").count(), 0);
  await clean(ada, "host");
});

test("run a command by label, and cancel the run", async () => {
  await go(bob, "Hosts");
  await link(bob, "tier=gold").click();
  await bob.locator('.actions a[href*="tier"]').click();
  await bob.getByText("1 host: db-1").waitFor();
  await field(bob, "Command").fill("echo started; sleep 600");
  await button(bob, "Preview").click();
  await button(bob, "Run on 1 host").click();
  await bob.getByRole("region", { name: "Live output (db-1)" }).getByText("started").waitFor();
  await button(bob, "Cancel").click();
  const dialog = bob.getByRole("dialog", { name: "Cancel the run of echo started; sleep 600?" });
  await dialog.getByRole("button", { name: "Cancel the run" }).click();
  await bob.getByText("bob cancelled the run").waitFor();
  await bob.locator(".head").getByText("cancelled").waitFor();
});

test("pause a host", async () => {
  await button(ada, "Pause").click();
  await field(ada, "Reason").fill("new disk");
  await ada.keyboard.press("Enter");
  await ada.getByText("Paused: new disk").waitFor();
});

test("create and edit a job", async () => {
  await go(ada, "Jobs");
  await ada.getByText("No jobs yet").waitFor();
  await link(ada, "New job").first().click();
  await field(ada, "Name").fill("deploy");
  await field(ada, "Allowed hosts").fill("a*");
  await field(ada, "Command").fill(DEPLOY);
  await button(ada, "Add a parameter").click();
  await field(ada, "Parameter name").fill("version");
  await ada.getByText("The node accepts this job").waitFor();
  await clean(ada, "new-job");
  await reviewAndSave(ada);

  await link(ada, "Edit").click();
  await heading(ada, "Edit job deploy").waitFor();
  await unfold(ada);
  await field(ada, "Batch sizes").fill("1, 3");
  await field(ada, "Wait for approval between batches").check();
  await field(ada, "Stop after this many failures").fill("4");
  await field(ada, "Before each batch").fill('echo "draining $NODELINK_BATCH_HOSTS"');
  await field(ada, "Host of the first hook").fill("a1");
  await ada.getByText("Show as YAML").click();
  await ada.getByRole("region", { name: "YAML" }).getByText("ask: true").waitFor();
  await clean(ada, "edit-job");
  await button(ada, "Review and save").click();
  await ada.getByRole("dialog", { name: "Change job deploy?" }).waitFor();
  await clean(ada, "edit-job-review");
  await ada.getByRole("dialog").getByRole("button", { name: "Save" }).click();
  await ada.getByText("Wait until resumed").waitFor();
});

test("create a schedule for a saved job", async () => {
  await link(ada, "Schedule\u2026").click();
  await field(ada, "Name").fill("nightly");
  await field(ada, "Parameter version").fill("1.0");
  await field(ada, "Cron expression").fill(DISTANT_CRON);
  assert.equal(await field(ada, "Target hosts").inputValue(), "a*");
  await ada.getByText("Next runs:").waitFor();
  await clean(ada, "new-schedule");
  await reviewAndSave(ada);
  await heading(ada, "Schedule nightly").waitFor();
  await clean(ada, "schedule");
});

test("run a job with parameters, and approve a batch", async () => {
  await go(bob, "Jobs");
  await link(bob, "deploy").click();
  await field(bob, "version").fill("2.5");
  await button(bob, "Preview").click();
  await button(bob, "Run on 4 hosts").click();
  await button(bob, "Resume with batch 2").waitFor();

  await go(ada, "Overview");
  await ada.getByRole("table", { name: "Waiting for approval" }).getByRole("link").click();
  await button(ada, "Resume with batch 2").waitFor();
  await clean(ada, "run-waits");
  await button(ada, "Resume with batch 2").click();
  await bob.getByText("ada approved batch 2").waitFor();
  await button(bob, "Retry the failed hosts").waitFor();
});

test("find last night's failure, and compare the hosts' output", async () => {
  await go(bob, "Overview");
  const failed = bob.getByRole("table", { name: "Failed runs" });
  await failed.getByRole("link", { name: "deploy version=2.5" }).click();
  await bob.getByRole("region", { name: "Output of a3" }).getByText("Disk full").waitFor();
  await bob.getByRole("heading", { name: /3 hosts succeeded.*identical output/ }).waitFor();
  await clean(bob, "run-failed");
});

test("search a run's output, and download its log", async () => {
  await link(bob, "Search or download the output").click();
  const search = async (text, result) => {
    await field(bob, "Output contains").fill(text);
    await bob.keyboard.press("Enter");
    await bob.getByRole("status").getByText(result).waitFor();
  };
  await search("disk FULL", "1 line matches, on 1 host.");
  assert.deepEqual(await bob.locator(".group").allTextContents(), ["a3stderr 1: Disk full"]);
  await search("no such text", "No line matches in the output of 4 hosts.");
  await search("ing ", "6 lines match, on 4 hosts.");
  assert.equal(await bob.locator(".note").count(), 0);
  await clean(bob, "run-output");
  const text = await downloaded(bob, () => button(bob, "Download all output").click());
  assert.match(text, /==> a1 \(before-2\): completed, exit 0 <==\ndraining a2 a3 a4\n/);
  assert.match(text, /==> a3: failed, exit 28 <==\ninstalling 2.5\n\n.*stderr <==\nDisk full/);
  assert.equal(text.match(/installing 2\.5/g).length, 4);

  await link(bob, "a3").click();
  await bob.getByText("complete", { exact: true }).waitFor();
  const log = await downloaded(bob, () => button(bob, "Save").click());
  assert.equal(log, "installing 2.5\n\n==> stderr <==\nDisk full\n");
  await link(bob, "deploy version=2.5").click();
});

test("retry the failed hosts", async () => {
  writeFileSync(FIXED, "");
  await button(bob, "Retry the failed hosts").click();
  await button(bob, "Retry on 1 host").click();
  await bob.locator(".head").getByText("completed").waitFor();
  await bob.getByText("as a retry of deploy version=2.5").waitFor();
});

test("see who did what", async () => {
  await go(ada, "Audit log");
  for (const row of [
    "(admin-token) Invited ada with the role admin",
    "ada Invited bob with the role operator",
    "bob Accepted an invitation",
    "(host) Joined the cluster with the join token",
    "ada Changed the host's labels: set tier=gold; removed role",
    "bob Cancelled the run of echo started; sleep 600",
    "ada Paused the host (new disk)",
    "ada Saved job deploy",
    "ada Saved schedule nightly",
    "bob Started a run of job deploy",
    "bob Submitted the hook before a batch of job deploy",
    "ada Resumed the run of deploy version=2.5",
  ])
    await ada.getByRole("row", { name: row }).first().waitFor();
  assert.doesNotMatch(await ada.locator("tbody").innerText(), /[{}]"|Read the output|Previewed/);
  await clean(ada, "audit");
  await field(ada, "User").fill("(admin-token)");
  await ada.getByRole("row", { name: "ada Saved job" }).first().waitFor({ state: "detached" });
  await ada.getByRole("row", { name: "Invited ada" }).waitFor();
  await field(ada, "User").fill("ada");
  await ada.getByLabel("Reads and previews").selectOption("Show");
  await ada.getByRole("row", { name: "Previewed a request to set job deploy" }).first().waitFor();
  assert.deepEqual([...ada.problems, ...bob.problems], []);
});
