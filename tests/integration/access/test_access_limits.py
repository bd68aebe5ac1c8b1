"""Labels that a host declares itself grant nothing, limited users cannot interfere with others,
and the command that is shown is the one that ran."""

import datetime
import time

import pytest

from harness import SLOW, Cluster, new_id, wait_for
from http_client import Api
from people import People

FIX = "nodelink agent label a2 role=web"


@pytest.fixture(scope="module")
def people():
    """Both agents declare role=web. The cluster has assigned it to a1 only."""
    sets = ["label=role=web", "label=rack=7"]
    with Cluster(nodes=1, agents=2, agent_sets=sets) as cluster:
        people = People(cluster)
        people.do("job", "set", "web", "--on", "role=web", "--timeout", "1m", "--", "echo", "job")
        people.do("job", "set", "anywhere", "--", "echo", "job")
        people.do("job", "set", "hidden", "--", "echo", "hidden")
        people.do("role", "add", "jobs", "--verb", "run", "--job", "web", "--job", "anywhere")
        people.tokens["bob"] = people.user("bob", "jobs")
        yield people


def post(people, who, path, body):
    return Api(people.cluster, "n1", people.tokens[who]).ask("POST", path, body)


def newest_task(people):
    return people.cluster.json("task", "list", "-n", "1")[0]["id"]


def hosts_of(people, run):
    def ended():
        shown = people.cluster.json("run", "show", run)
        return shown["finished_ms"] and shown

    return {host["agent"]: host["state"] for host in wait_for(f"run {run}", ended)["hosts"]}


# ---- labels -----------------------------------------------------------------------


def test_the_source_of_each_label_is_shown(people):
    sources = [people.cluster.json("agent", "show", a)["label_sources"] for a in ("a1", "a2")]
    assert sources == [{"role": "cluster", "rack": "agent"}, {"role": "agent", "rack": "agent"}]
    shown = people.do("agent", "show", "a1")
    assert "role (by the cluster)" in shown and "rack (by the agent itself)" in shown


@pytest.mark.parametrize(
    "how",
    [
        ["run", "role=web"],
        ["run", "-l", "role=web"],
        ["run", "a*,&role=web", "--batch", "1"],
        ["run", "@webs"],
        ["schedule", "add", "s", "role=web", "--every", "1h"],
    ],
    ids=" ".join,
)
def test_a_declared_label_gets_no_secret(people, how):
    people.do("group", "set", "webs", "role=web")
    before = newest_task(people)
    done = people.cluster.nl(*how, "--secret", "db=-", "--", "true", input="password")
    assert done.returncode != 0 and FIX in done.stderr and "rack" not in done.stderr, done
    assert newest_task(people) == before


@pytest.mark.parametrize("selector, n", [("role=web,!a2", 1), ("a*", 2), ("a2,role=web", 2)])
def test_names_and_assigned_labels_get_the_secret(people, selector, n):
    command = 'cat "$NODELINK_SECRETS/db"; echo'
    done = people.cluster.nl("run", selector, "--no-warn", "wide-selector", "--secret", "db=-",
                             "--", command, input="password")
    assert done.returncode == 0 and done.stdout.count("password") == n, done


def test_a_declared_label_still_selects(people):
    assert people.do("run", "role=web", "--", "echo plain").count("plain") == 2
    assert people.nl("admin", "job", "run", "web").stdout.count("job") == 2


def test_a_declared_label_gets_no_job_of_a_job_only_role(people):
    for args in ["web"], ["web", "a2"], ["anywhere", "role=web"]:
        done = people.nl("bob", "job", "run", *args)
        assert done.returncode == 125 and FIX in done.stderr, done
    for selector, job in ("*", "web"), ("role=web", "anywhere"):
        reply = post(people, "bob", "/v1/runs", {"selection": selector, "spec": {"job": job}})
        assert reply.status == 403 and FIX in reply.body.decode()
    for args in ["web", "a1"], ["anywhere", "a2"]:
        assert people.nl("bob", "job", "run", *args).stdout == "job\n"


def test_a_schedule_leaves_out_a_host_with_a_declared_label(people):
    def fire(selector):
        add = ["schedule", "set", "bobs", selector, "--every", "1h", "--job", "anywhere"]
        assert people.nl("bob", *add).returncode == 0
        return people.nl("bob", "schedule", "run-now", "bobs")

    assert hosts_of(people, fire("role=web").stdout.strip()) == {"a1": "succeeded"}
    assert FIX in fire("role=web,!a1").stderr
    people.do("schedule", "remove", "bobs")


# ---- limited users ----------------------------------------------------------------


def test_a_job_only_role_cannot_extend_the_timeout(people):
    def status(who, **times):
        reply = post(people, who, "/v1/tasks", {"agent": "a1", "job": "web", **times})
        if reply.status < 300:
            people.cluster.wait_task(reply.json()["id"])
        return reply.status

    for times in {"timeout_ms": 60001}, {"kill_grace_ms": 3600000}:
        assert status("bob", **times) == 403 and status("operator", **times) < 300
    assert status("bob", timeout_ms=60000) < 300 and status("bob", timeout_ms=30000) < 300


def test_a_job_only_role_sees_only_its_own_work(people):
    run = people.do("run", "a1,a2", "--batch", "1", "-d", "--", "echo hidden")
    hosts_of(people, run)
    people.do("schedule", "add", "admins", "a1", "--every", "1h", "--", "echo hidden")
    assert people.nl("bob", "job", "run", "web", "a1").returncode == 0
    for kind in "task", "run", "schedule", "job":
        assert "hidden" in people.nl("viewer", kind, "list", "-o", "json").stdout, kind
        listed = people.nl("bob", kind, "list", "-o", "json")
        assert listed.returncode == 0 and "hidden" not in listed.stdout, listed
    assert newest_task(people) in people.nl("bob", "task", "list", "-o", "json").stdout
    assert "a2" in people.nl("bob", "agent", "list").stdout
    people.do("schedule", "remove", "admins")


def test_taken_ids_do_not_stop_a_schedule(people):
    at = datetime.datetime.fromtimestamp(int(time.time()) + 3 * SLOW, datetime.timezone.utc)
    names = {"task": "/v1/tasks", "run": "/v1/runs"}
    ids = {name: f"{name}-{at:%Y%m%dT%H%M%SZ}" for name in names}
    task = {"id": ids["task"] + "-1", "agent": "a1", "job": "web"}
    run = {"id": ids["run"], "agents": ["a1"], "spec": {"job": "web"}}
    for name, body in ("task", task), ("run", run):
        assert post(people, "bob", names[name], body).status < 300
        people.do("schedule", "add", name, "a2", "--at", f"{at:%Y-%m-%dT%H:%M:%SZ}", "--", "true")
    for name in names:
        run = wait_for(name, lambda: people.cluster.json("schedule", "show", name)["last_run"])
        assert run.startswith(ids[name] + ".") and hosts_of(people, run) == {"a2": "succeeded"}
        people.do("schedule", "remove", name)


def test_the_ids_of_a_run_are_reserved(people):
    flags = ["--batch", "1", "--pause", "ask", "--check", "true"]
    run = people.do("run", "a1,a2", *flags, "-d", "--", "true")
    refused = people.nl("bob", "job", "run", "web", "a1", "--task-id", f"{run}-2")
    assert refused.returncode == 125, refused
    overlap = {"id": f"{run}-check", "agents": ["a1"], "spec": {"job": "web"}}
    assert post(people, "bob", "/v1/runs", overlap).status >= 400
    wait_for("its pause", lambda: people.cluster.json("run", "show", run)["state"] == "paused")
    people.do("run", "resume", run)
    assert hosts_of(people, run) == {"a1": "succeeded", "a2": "succeeded"}


# ---- what is shown ----------------------------------------------------------------


@pytest.mark.parametrize("cmd", [{"cmd": "uptime"}, {}])
def test_the_shown_command_is_the_one_that_runs(people, cmd):
    spec, shown = {"argv": ["echo", "a b"], **cmd}, "echo 'a b'"
    task = {"id": new_id(), "agent": "a1", **spec}
    for _ in range(2):  # the second request repeats the same task
        assert post(people, "operator", "/v1/tasks", task).status < 300
    assert people.cluster.wait_task(task["id"])["cmd"] == shown
    run = {"id": new_id(), "agents": ["a1"], "spec": spec}
    for _ in range(2):
        assert post(people, "operator", "/v1/runs", run).status < 300
    hosts_of(people, run["id"])
    assert people.cluster.json("run", "show", run["id"])["cmd"] == shown
    hourly = {"every_ms": 3600000, "selection": "a1", "spec": spec}
    Api(people.cluster, "n1").ask("PUT", "/v1/schedules/shown", hourly)
    assert people.cluster.json("schedule", "show", "shown")["cmd"] == shown
    people.do("schedule", "remove", "shown")


def test_a_long_command_is_whole_or_marked_as_cut(people):
    spec = {"argv": ["echo", "x" * 5000, "the-end"]}
    task = post(people, "operator", "/v1/tasks", {"agent": "a1", **spec}).json()["id"]
    assert people.cluster.wait_task(task)["cmd"].endswith("x...")
    assert "x the-end" in people.do("task", "show", task)
    people.do("schedule", "add", "long", "a1", "--every", "1h", "--", "echo", "x" * 80, "the-end")
    assert "x the-end" in people.do("schedule", "show", "long")
    assert "x..." in people.do("schedule", "list")
    people.do("schedule", "remove", "long")
