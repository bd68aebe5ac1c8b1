"""A group is a named set of agents that can be used wherever a selector is accepted."""

import pytest

from harness import Cluster, wait_for


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=4) as cluster:
        do(cluster, "agent", "label", "a3,a4", "role=db")
        do(cluster, "group", "set", "front", "a[1-2]")
        do(cluster, "group", "set", "back", "role=db,!a4")
        yield cluster


def do(cluster, *args):
    done = cluster.nl(*args)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize("selection, agents", [
    ("@front", "a1 a2"),
    ("@back", "a3"),
    ("@front,@back", "a1 a2 a3"),
    ("*,!@front", "a3 a4"),
    ("a[2-4],&@front", "a2"),
    ("@front,!a1", "a2"),
])
def test_it_is_a_term_like_others(cluster, selection, agents):
    assert do(cluster, "run", selection, "--dry-run").split() == agents.split()
    if selection == "@front":
        assert do(cluster, "run", selection, "-b", "--", "echo hi").splitlines()[-1] == "hi"
        assert do(cluster, "group", "show", "front").split() == agents.split()


@pytest.mark.parametrize("args, why", [
    (["run", "@none", "--", "true"], "there is no group none"),
    (["run", "*,!@none", "--", "true"], "there is no group none"),
    (["group", "set", "all", "@front,a3"], "a group cannot contain other groups"),
    (["group", "set", "none", "!a1"], "only excludes agents"),
    (["group", "set", "-- x", "a1"], ""),
    (["group", "set", "a/b", "a1"], "a name must have 1 to 64"),
    (["group", "show", "none"], "there is no group none"),
    (["schedule", "add", "s", "@none", "--every", "1h", "--", "true"], "there is no group none"),
    (["job", "set", "j", "--on", "@none", "--", "true"], "there is no group none"),
])
def test_what_is_refused(cluster, args, why):
    done = cluster.nl(*args)
    assert done.returncode != 0 and why in done.stderr, done
    assert [g["name"] for g in cluster.json("group", "list")] == ["back", "front"]


def test_others_take_it_too(cluster, tmp_path):
    (tmp_path / "file").write_text("x")
    done = cluster.nl("cp", str(tmp_path / "file"), f"@front:{tmp_path}/copy")
    assert done.returncode == 0, done.stderr
    do(cluster, "agent", "pause", "@front", "--reason", "test")
    paused = {a["id"] for a in cluster.json("agent", "list") if a["paused"]}
    assert paused == {"a1", "a2"}
    do(cluster, "agent", "resume", "@front")


def test_a_schedule_asks_each_time(cluster):
    do(cluster, "group", "set", "later", "a1")
    do(cluster, "schedule", "add", "hourly", "@later", "--every", "1h", "--", "true")
    do(cluster, "group", "set", "later", "a2")
    run = do(cluster, "schedule", "run-now", "hourly")
    hosts = cluster.json("run", "show", run)["hosts"]
    assert [host["agent"] for host in hosts] == ["a2"]
    do(cluster, "schedule", "set", "hourly", "@later", "--every", "1s", "--", "true")
    do(cluster, "group", "remove", "later", "--no-warn", "broken-dependent")
    wait_for("it is said", lambda: "no group later" in
             cluster.json("schedule", "show", "hourly")["last_reason"])
    do(cluster, "schedule", "remove", "hourly")


def test_an_agent_that_is_gone_keeps_nobody(cluster):
    do(cluster, "group", "set", "some", "a1,a99")
    assert do(cluster, "run", "@some", "--dry-run").split() == ["a1"]
    do(cluster, "group", "remove", "some")


def test_it_outlives_the_leader(cluster):
    cluster.kill(cluster.leader())
    groups = {g["name"]: g["selection"] for g in cluster.json("group", "list")}
    assert groups == {"front": "a[1-2]", "back": "role=db,!a4"}
