// The forms: what they keep, who sees them, the keyboard, a phone, and a node that dies.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, afterEach, test } from "node:test";
import {
  DISTANT_CRON,
  browser,
  cluster,
  flaws,
  local,
  nl,
  reviewAndSave,
  tab,
  unfold,
} from "./browser.mjs";

afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
after(() => browser.close());

const PHONE = { viewport: { width: 390, height: 800 } };
const json = (...args) => JSON.parse(nl([...args, "-o", "json"]));
const withInput = (input, ...args) =>
  execFileSync(cluster.nodelink, args, { input, encoding: "utf8", stdio: "pipe" });
const exported = (kind, name) => json("export")[kind].find((one) => one.name === name);
const button = (page, name) => page.getByRole("button", { name });
const field = (page, name) => page.getByLabel(name, { exact: true });
const heading = (page, name) => page.getByRole("heading", { name, exact: true });

/** Presses Tab until the target has the focus, and then types. */
async function keys(page, target, text) {
  await target.waitFor();
  for (let i = 0; !(await target.evaluate((one) => one === document.activeElement)); i++) {
    assert.ok(i < 80, `the keyboard does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
  for (const [i, part] of text.split("\t").entries()) {
    if (i > 0) await page.keyboard.press("Tab");
    await page.keyboard.type(part);
  }
}
async function saveByKeyboard(page) {
  await keys(page, button(page, "Review and save"), "\n");
  await keys(page, page.getByRole("dialog").getByRole("button", { name: "Save" }), "\n");
}

test("an edit keeps every field that it does not change", async () => {
  const hook = { argv: ["echo", "a b"], agent: "a1", timeout_ms: 7000, env: ["H=1"] };
  const job = {
    ...{ name: "rich", selection: "a*", argv: ["echo", "{v}{empty}", " x\ny"], env: ["A=1\n2"] },
    ...{ bounds: { processes: 50 }, labels: { team: "red" }, kill_grace_ms: 1234, no_wait: true },
    ...{ batches: [1, "50%"], before: hook, verify: { script: "#!/bin/bash\ntrue\n" } },
    parameters: [
      { name: "v", default: "a,b", choices: ["a,b", " c"] },
      { name: "empty", default: "" },
    ],
  };
  withInput(JSON.stringify({ jobs: [job] }), "apply", "-f", "-");
  const long = `#!/bin/bash\n${": long\n".repeat(30000)}`;
  withInput(long, "job", "set", "long", "--on", "a1", "--", "-");
  const page = await tab("#/jobs");
  for (const name of ["rich", "long"]) {
    const before = exported("jobs", name);
    await page.goto(`${cluster.nodes.n1}/#/jobs/${name}/edit`);
    await heading(page, `Edit job ${name}`).waitFor();
    await field(page, "Description").fill("new");
    if (name === "rich") await field(page, "Default").last().fill("now");
    await reviewAndSave(page);
    await heading(page, `Run ${name}`).waitFor();
    if (name === "rich") before.parameters[1].default = "now";
    assert.deepEqual(exported("jobs", name), { ...before, about: "new" });
  }
  assert.deepEqual(page.problems, []);
});

test("the YAML of a form is what saving stores, and includes its confirmations", async () => {
  nl(["job", "set", "open", "--on", "a1", "--", "true"]);
  const page = await tab("#/jobs/open/edit");
  await field(page, "Allowed hosts").fill("");
  await field(page, "Command").fill("echo 'no: #1'\nsh -c 'echo \"<b>\" |& cat >/dev/null'");
  await page.getByText("Show as YAML").click();
  const yaml = page.getByRole("region", { name: "YAML" }).filter({ hasText: "/dev/null" });
  await page.getByRole("region", { name: "Preview" }).getByText("bash-syntax").waitFor();
  withInput(await yaml.textContent(), "apply", "-f", "-");
  assert.deepEqual(exported("jobs", "open"), {
    name: "open",
    cmd: "echo 'no: #1'\nsh -c 'echo \"<b>\" |& cat >/dev/null'",
  });
});

test("an edit does not turn a carriage return into a line feed", async () => {
  nl(["job", "set", "returns", "--on", "a1", "--", "printf 'a\rb'"]);
  const page = await tab("#/jobs/returns/edit");
  await field(page, "Command").pressSequentially(" ");
  await page.getByText("it contains carriage returns").first().waitFor();
  nl(["job", "remove", "returns"]);
});

test("saving overwrites neither a newer edit nor an existing object", async () => {
  nl(["job", "set", "shared", "--on", "a1", "--", "echo one"]);
  const page = await tab("#/jobs/shared/edit");
  await field(page, "Command").fill("echo mine");
  await button(page, "Review and save").click();
  await page.getByRole("dialog").waitFor();
  nl(["job", "edit", "shared", "--about", "theirs"]);
  await page.getByRole("dialog").getByRole("button", { name: "Save" }).click();
  await page.getByRole("alert").getByText("Someone has changed or removed job shared").waitFor();
  assert.equal(await field(page, "Command").inputValue(), "echo mine");

  await page.goto(`${cluster.nodes.n1}/#/new/job`);
  await field(page, "Name").fill("shared");
  await field(page, "Command").fill("echo new");
  await button(page, "Review and save").click();
  await page.getByRole("alert").getByText("The job shared already exists").waitFor();
  await field(page, "Name").fill("other");
  await page.getByRole("alert").waitFor({ state: "detached" });
  const { cmd, about } = exported("jobs", "shared");
  assert.deepEqual([cmd, about], ["echo one", "theirs"]);
});

test("a job changes between a command and steps, and a schedule between its kinds", async () => {
  for (const name of ["first", "second", "both"])
    nl(["job", "set", name, "--on", "a1", "--batch", "1", "--timeout", "1m", "--", "true"]);
  const page = await tab("#/jobs/both/edit");
  await page.getByLabel("The job runs").selectOption("steps");
  for (const name of ["first", "second"]) {
    await button(page, "Add a step").click();
    await page.getByLabel("Job of this step").last().selectOption(name);
  }
  assert.deepEqual(await flaws(page, "job-steps"), []);
  await reviewAndSave(page);
  await page.getByRole("link", { name: "Edit" }).click();
  assert.deepEqual(exported("jobs", "both"), { name: "both", steps: ["first", "second"] });
  await page.getByLabel("The job runs").selectOption("command");
  await page.getByLabel("Format").selectOption("argv");
  await field(page, "Command").fill("echo\ntwo words");
  await reviewAndSave(page);
  await page.getByRole("link", { name: "Edit" }).click();
  assert.deepEqual(exported("jobs", "both"), { name: "both", argv: ["echo", "two words"] });
  await button(page, "Remove\u2026").click();
  await button(page, "Remove job").click();
  await heading(page, "Jobs").waitFor();
  assert.equal(exported("jobs", "both"), undefined);

  nl(["schedule", "add", "kinds", "a1", "--cron", DISTANT_CRON, "--timeout", "1m", "--", "true"]);
  await page.goto(`${cluster.nodes.n1}/#/schedule/kinds/edit`);
  await page.getByLabel("The schedule runs").selectOption("job");
  await page.getByRole("combobox", { name: "Job", exact: true }).selectOption("first");
  await page.getByLabel(/^Start/).selectOption("every");
  await field(page, "Interval in seconds").fill("86400");
  await reviewAndSave(page);
  await heading(page, "Schedule kinds").waitFor();
  const { cron, every_ms: every, spec } = exported("schedules", "kinds");
  assert.deepEqual([cron, every, spec], [undefined, 86400000, { job: "first" }]);
  nl(["schedule", "remove", "kinds"]);
});

test("inviting an existing user asks first", async () => {
  nl(["user", "add", "vera", "--role", "viewer"]);
  const page = await tab("#/new/user");
  await field(page, "User name").fill("vera");
  await page.getByLabel(/^admin:/).check();
  await button(page, "Create the invitation").click();
  await page.getByRole("dialog").getByText("from viewer to admin").waitFor();
  await button(page, "Cancel").click();
  assert.deepEqual(exported("users", "vera").roles, ["viewer"]);

  const invite = page.getByRole("dialog").getByRole("button", { name: "Invite" });
  await button(page, "Create the invitation").click();
  await invite.waitFor();
  nl(["user", "set", "vera", "--role", "operator"]); // by somebody else
  await invite.click();
  await page.getByRole("alert").waitFor();
  assert.deepEqual(exported("users", "vera").roles, ["operator"]);
  await button(page, "Create the invitation").click();
  await invite.click();
  await button(page, "Copy the link").waitFor();
  assert.deepEqual(exported("users", "vera").roles, ["admin"]);
});

test("the form for labels does not overwrite a newer value", async () => {
  nl(["agent", "label", "a3", "role=web"]);
  const page = await tab("#/agents/a3/labels");
  await field(page, "Value").fill("mine");
  nl(["agent", "label", "a3", "role=theirs"]);
  await button(page, "Save the labels").click();
  await page.getByRole("alert").getByText("changed the label role").waitFor();
  assert.deepEqual(json("agent", "show", "a3").labels, { role: "theirs" });
});

test("a change of the format keeps the meaning of a command, or empties it", async () => {
  const page = await tab("#/new/job");
  const after = async (format) => {
    await page.getByLabel("Format").selectOption(format);
    return field(page, "Command").inputValue();
  };
  await field(page, "Command").fill("echo  --to=/a");
  assert.deepEqual([await after("argv"), await after("script")], ["echo\n--to=/a", "echo --to=/a"]);
  await field(page, "Command").fill("echo $HOME");
  await after("argv");
  await field(page, "Command").fill("echo\ntwo words");
  assert.deepEqual([await after("cmd"), await after("argv")], ["echo $HOME", "echo\ntwo words"]);
});

test("users see only the forms that they may use", async () => {
  nl(["job", "set", "seen", "--on", "a1", "--", "true"]);
  for (const role of ["viewer", "operator"]) {
    nl(["user", "add", `a-${role}`, "--role", role]);
    const page = await tab("#/", { token: nl(["token", "create", "--user", `a-${role}`]) });
    const offered = /Users|New job|Add a host|Edit|Invite/;
    const views = { agents: "Hosts", "agents/a1": "a1", jobs: "Jobs", schedules: "Schedules" };
    for (const [path, title] of Object.entries(views)) {
      await page.goto(`${cluster.nodes.n1}/#/${path}`);
      await heading(page, title).waitFor();
      assert.equal(await page.getByRole("link", { name: offered }).count(), 0);
    }
    const schedules = await page.getByRole("link", { name: "New schedule" }).count();
    assert.equal(schedules > 0, role === "operator");
    for (const path of ["new/job", "new/host", "new/user", "users", "agents/a1/labels"]) {
      await page.goto("about:blank");
      await page.goto(`${cluster.nodes.n1}/#/${path}`);
      await page.getByRole("alert").getByText("Only administrators can").waitFor();
    }
  }
});

test("every form works by keyboard on a phone, after its node has died", async () => {
  const open = async (hash, title) => {
    const page = await tab(hash, PHONE);
    await heading(page, title).waitFor();
    return page;
  };
  const job = await open("#/new/job", "New job");
  const host = await open("#/new/host", "Add a host");
  const labels = await open("#/agents/a2/labels", "Labels of a2");
  const user = await open("#/new/user", "Invite a colleague");
  const schedule = await open("#/schedules", "Schedules"); // it has not fetched the forms yet
  await keys(job, field(job, "Name"), "typed");
  local("kill", "n1");
  try {
    nl(["status", "--wait", "quorum"], { any: true });
    await keys(job, field(job, "Allowed hosts"), "a1");
    await keys(job, field(job, "Command"), 'echo "$NODELINK_PARAM_LEVEL"');
    await keys(job, button(job, "Add a parameter"), "\nlevel\thigh");
    await keys(job, job.getByText("Rollout rules"), "\n\t2");
    await saveByKeyboard(job);
    await heading(job, "Run typed").waitFor();

    await keys(schedule, schedule.getByRole("link", { name: "New schedule" }).first(), "\n");
    await keys(schedule, field(schedule, "Name"), "typed\tA s\ttyped");
    await keys(schedule, field(schedule, "Cron expression"), DISTANT_CRON);
    await unfold(schedule);
    assert.deepEqual(await flaws(schedule, "schedule-unfolded"), []);
    await saveByKeyboard(schedule);
    await heading(schedule, "Schedule typed").waitFor();

    await keys(host, button(host, "Create the join command"), "\n");
    await host.getByText(/^nodelink-agent join \S+ --token nlj_/).waitFor();
    await keys(labels, button(labels, "Add a label"), "\nrack\t7\n");
    await labels.getByRole("link", { name: "rack=7" }).waitFor();
    await keys(user, field(user, "User name"), "kim");
    await keys(user, user.getByLabel(/^viewer:/), " \n");
    await user.getByText(/#\/login\?invite=nli_/).waitFor();
    await user.getByText("Now connected to").waitFor();
  } finally {
    local("start", "n1");
    nl(["status", "--wait", "healthy"]);
  }
  await user.getByText("Now connected to").waitFor({ state: "detached" });
  const { parameters, batches } = exported("jobs", "typed");
  assert.deepEqual([parameters, batches], [[{ name: "level", default: "high" }], [2]]);
  assert.equal(exported("schedules", "typed").spec.job, "typed");
});

test("a save whose reply is lost is reported as saved", async () => {
  const page = await tab("#/new/job");
  await field(page, "Name").fill("lost-reply");
  await field(page, "Command").fill("true");
  const lose = (route) => route.fetch().then(() => route.abort());
  await page.route(/if-revision=none$/, lose, { times: 1 });
  await reviewAndSave(page);
  await heading(page, "Run lost-reply").waitFor();
});
