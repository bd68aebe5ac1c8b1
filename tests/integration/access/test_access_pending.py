"""Rights that change while work is pending: every kind of deferred work, every kind of change.

The other dimensions of the authorization table are in test_access.py and test_access_data.py.
"""

import json

import pytest

from access_matrix import api_as
from harness import TERMINAL, Cluster, new_id, stubs, wait_for
from http_client import Api
from people import People


@pytest.fixture(scope="module")
def people():
    """Yields the users of a cluster in which each agent runs one task at a time."""
    with Cluster(nodes=1, agents=2, agent_sets=["capacity=1"]) as cluster:
        yield People(cluster)


class Case:
    """One test case, with a new user whose role covers only the agents that have this case's unique
    label. Setup and polling use the APIs, because starting the CLI costs far more."""

    def __init__(self, people, directory):
        self.people, self.cluster, self.do = people, people.cluster, people.do
        self.name = new_id("u")
        self.evidence, self.gate = directory / "started", directory / "gate"
        self.command = f"touch {self.evidence}"
        self.wait = f"until [ -e {self.gate} ]; do sleep 0.05; done"
        self.api = api_as(self.cluster, "n1", self.cluster.env["NODELINK_TOKEN"])
        self.control = self.cluster.control("n1")
        labels = [{"key": "team", "value": self.name}]
        for agent in ("a1", "a2"):
            request = stubs()["control"].LabelAgentRequest(agent_id=agent, labels=labels)
            self.control.LabelAgent(request)
        self.create("roles", verbs=["run", "cancel", "output"], labels={"team": self.name})
        self.add_user()

    def create(self, kind, **fields):
        reply = self.api.ask("PUT", f"/v1/{kind}/{self.name}", fields)
        assert reply.json().get("result") == "created", reply.body

    def set_role(self, *more, verbs="run,cancel,output"):
        label = f"team={self.name}"
        self.do("role", "add", self.name, "--verb", verbs, "--label", label, *more)

    def add_user(self):
        self.create("users", roles=[self.name])
        request = stubs()["control"].CreateUserTokenRequest(user=self.name)
        self.people.tokens[self.name] = self.control.CreateUserToken(request).token

    def nl(self, *args):
        done = self.people.nl(self.name, *args)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def wait_task(self, task, states):
        def reached():
            shown = self.api.get(f"/v1/tasks/{task}").json()
            return shown.get("state") in states and shown

        return wait_for(f"task {task} in {states}", reached, 60)

    def task_reason(self, task):
        return self.wait_task(task, TERMINAL)["reason"]

    def show_run(self, run):
        return self.api.get(f"/v1/runs/{run}").json()

    def run_reason(self, run):
        def ended():
            shown = self.show_run(run)
            return shown["finished_ms"] and shown

        return wait_for(f"the end of run {run}", ended)["reason"]

    def wait_running(self, task):
        self.wait_task(task, ["running"])


# ---- kinds of pending work --------------------------------------------------------
#
# Each one leaves work for a2 pending, yields for the change, lets the work continue, and yields
# the reason that the cluster reports once it has dealt with it.


def later_batch(c):
    command = f'if [ "$NODELINK_AGENT_ID" = a1 ]; then {c.wait}; else {c.command}; fi'
    run = c.nl("run", "a1,a2", "--batch", "1", "-d", "--", command)
    c.wait_running(f"{run}-1")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def check(c):
    flags = ["--batch", "1", "--check", c.command, "--check-on", "a2"]
    run = c.nl("run", "a1,a2", *flags, "-d", "--", c.wait)
    c.wait_running(f"{run}-1")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def verify(c):
    plan = {"agents": ["a2"], "spec": {"cmd": c.wait}, "verify": {"cmd": c.command}}
    run = Api(c.cluster, "n1", c.people.tokens[c.name]).ask("POST", "/v1/runs", plan).json()["id"]
    c.wait_running(f"{run}-1")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def before(c):
    hook = f'[ "$NODELINK_BATCH_HOSTS" = a1 ] || {c.command}'
    run = c.nl("run", "a1,a2", "--before", hook, "--hooks-on", "a2", "-d", "--", c.wait)
    c.wait_running(f"{run}-1")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def after(c):
    run = c.nl("run", "a1", "--after", c.command, "--hooks-on", "a2", "-d", "--", c.wait)
    c.wait_running(f"{run}-1")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def reboot_if(c):
    condition = f'if [ "$NODELINK_AGENT_ID" = a1 ]; then {c.wait}; else {c.command}; fi; exit 1'
    run = c.nl("run", "a1,a2", "--reboot-if", condition, "-d", "--", "true")
    c.wait_running(f"{run}-1-if")
    yield
    c.gate.touch()
    yield c.run_reason(run)


def resume(c):
    command = f'[ "$NODELINK_AGENT_ID" = a1 ] || {c.command}'
    run = c.nl("run", "a1,a2", "--batch", "1", "--pause", "ask", "-d", "--", command)
    wait_for("its pause", lambda: c.show_run(run)["state"] == "paused")
    yield
    resumed = c.cluster.nl("run", "resume", run)
    # The removal of its owner has already ended the run.
    if resumed.returncode != 0 and "was removed" not in resumed.stderr:
        c.do("run", "cancel", run)
    yield resumed.stderr + c.run_reason(run)


def retry(c):
    command = f"if [ -e {c.gate}.2 ]; then {c.command}; else touch {c.gate}.2; {c.wait}; exit 1; fi"
    task = c.nl("run", "a2", "--attempts", "2", "--retry-delay", "0s", "-d", "--", command)
    c.wait_running(task)
    yield
    c.gate.touch()
    yield c.task_reason(task)


def paused_agent(c):
    c.do("agent", "pause", "a2")
    task = c.nl("run", "a2", "--wait-for-agent", "10m", "-d", "--", c.command)
    yield
    c.do("agent", "resume", "a2")
    yield c.task_reason(task)


def busy_agent(c):
    c.wait_running(c.cluster.submit("a2", c.wait))
    task = c.nl("run", "a2", "-d", "--", c.command)
    yield
    c.gate.touch()
    yield c.task_reason(task)


def queued_in_run(c):
    c.wait_running(c.cluster.submit("a2", c.wait))
    run = c.nl("run", "a2", "--batch", "1", "-d", "--", c.command)
    yield
    c.gate.touch()
    yield c.run_reason(run)


def schedule(c):
    c.nl("schedule", "add", c.name, "a2", "--every", "1h", "--", c.command)
    yield
    fired = c.cluster.nl("schedule", "run-now", c.name)
    reason = fired.stderr if fired.returncode != 0 else c.run_reason(fired.stdout.strip())
    c.do("schedule", "remove", c.name)
    yield reason


WORK = [later_batch, check, verify, resume, queued_in_run, schedule]
WORK += [before, after, reboot_if, retry, paused_agent, busy_agent]


# ---- kinds of change --------------------------------------------------------------


def remove_and_add(c):
    c.do("user", "remove", c.name)
    c.add_user()


def revoke_token(c):
    c.do("token", "revoke", c.people.tokens[c.name])


REMOVED, FORBIDDEN = ("was removed",), ("no longer allowed", "none that its owner may use")
# For each change: a function that makes it, and the reasons for which the work may be refused. None
# means that the work still starts.
CHANGES = {
    "token revoked": (revoke_token, None),
    "user removed": (lambda c: c.do("user", "remove", c.name), REMOVED),
    "name reused": (remove_and_add, REMOVED),
    "user demoted": (lambda c: c.do("user", "set", c.name, "--role", "viewer"), FORBIDDEN),
    "role narrowed": (lambda c: c.set_role("--", "true"), FORBIDDEN),
    "agent relabelled": (lambda c: c.do("agent", "label", "a2", "team=other"), FORBIDDEN),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("work", WORK, ids=lambda w: w.__name__)
def test_pending_work(people, tmp_path, work, change):
    apply, reasons = CHANGES[change]
    case = Case(people, tmp_path)
    steps = work(case)
    next(steps)
    apply(case)
    reason = next(steps)
    assert case.evidence.exists() == (reasons is None), reason
    assert reasons is None or any(r in reason for r in reasons), reason


# Every protobuf field that holds a task spec is a way to start work. This maps each such field to
# the kinds of pending work that test it.
SPEC_FIELDS = {
    "TaskSubmit.spec": [retry, paused_agent, busy_agent],
    "RunPlan.spec": [later_batch, resume, queued_in_run, schedule],
    "RunPlan.check": [check],
    "RunPlan.verify": [verify],
    "RunPlan.before": [before],
    "RunPlan.after": [after],
    "RunPlan.reboot_if": [reboot_if],
    "ScheduleFire.spec": [schedule],
    "JobSet.spec": [],  # only a template; it starts through one of the other fields
    "ScheduleRecord.current_spec": [],  # only in replies
}


def test_every_kind_of_pending_work_has_a_row():
    command = stubs()["control"].Task.DESCRIPTOR.fields_by_name["spec"].message_type.file
    found = {
        f"{message.name}.{field.name}"
        for message in command.message_types_by_name.values()
        for field in message.fields
        if field.message_type is not None and field.message_type.name == "TaskSpec"
    }
    assert found == set(SPEC_FIELDS)
    assert {work for rows in SPEC_FIELDS.values() for work in rows} == set(WORK)


def test_a_demoted_user_cannot_resume_its_own_run(people, tmp_path):
    case = Case(people, tmp_path)
    run = case.nl("run", "a1,a2", "--batch", "1", "--pause", "ask", "-d", "--", "true")
    wait_for("its pause", lambda: people.cluster.json("run", "show", run)["state"] == "paused")
    people.do("user", "set", case.name, "--role", "viewer")
    refused = people.nl(case.name, "run", "resume", run)
    assert refused.returncode == 1 and "no longer allowed" in refused.stderr, refused
    people.do("user", "set", case.name, "--role", case.name)
    case.nl("run", "resume", run)
    case.run_reason(run)
    assert people.cluster.json("run", "show", run)["state"] == "completed"


def test_the_schedule_of_a_removed_user_stays_stopped_until_it_is_taken_over(people, tmp_path):
    case = Case(people, tmp_path)
    add = ["schedule", "set", case.name, "a2", "--every", "1s", "--", case.command]
    case.nl(*add)
    wait_for("its first run", case.evidence.exists)
    removed = json.loads(people.do("user", "remove", case.name, "-o", "json"))
    assert removed["stopped_schedules"] == [case.name]
    case.add_user()

    def shown():
        return people.cluster.json("schedule", "show", case.name)

    before = wait_for("a refused firing", lambda: "removed" in (s := shown())["last_reason"] and s)
    after = wait_for("another one", lambda: (s := shown())["last_ms"] > before["last_ms"] and s)
    assert after["last_run"] == before["last_run"] and "was removed" in after["last_reason"]
    # The new user of that name is only a colleague, and sees the schedule only through a role.
    case.set_role("--", "true", verbs="run")
    assert people.nl(case.name, "schedule", "show", case.name).returncode == 1
    people.do(*add)
    wait_for("a new run", lambda: shown()["last_run"] != before["last_run"])
    people.do("schedule", "remove", case.name)
