"""Id prefixes, the logs of a run, agent filters, confirmations and `nodelink version`."""

import json
import re

import pytest
from harness import Cluster, wait_for, with_enough_time

VERSION = ("version", "--timeout", "30s")  # by default, a node has only 1.5 s to answer


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=2) as c:
        yield c


def ok(cluster, *args):
    r = cluster.nl(*args)
    assert r.returncode == 0, r
    return r


def first_column(r):
    return [line.split()[0] for line in r.stdout.splitlines()[1:]]


def test_a_unique_prefix_names_a_task(cluster):
    task = ok(cluster, "run", "a1", "-d", "--", "echo out; sleep 600").stdout.strip()
    assert cluster.json("task", "show", task[:6])["id"] == task
    assert cluster.json("task", "show", task[:6], "--stale")["id"] == task
    assert cluster.nl("task", "show", task[:5]).returncode == 1
    wait_for("the output", lambda: cluster.nl("logs", task[:8]).stdout == "out\n")
    assert cluster.json("task", "cancel", task[:6])["id"] == task
    assert cluster.wait_task(task)["state"] == "cancelled"


def test_a_prefix_never_picks_the_wrong_task(cluster):
    ids = ["deploy12", "abcdef" + "x" * 20, "abcdef" + "y" * 20]
    for task in ids:
        ok(cluster, "run", "a1", "--task-id", task, "--", "true")
    missing = cluster.nl("task", "rerun", "deploy1")
    assert missing.returncode == 125 and "deploy1" in missing.stderr, missing
    several = cluster.nl("task", "cancel", "abcdef")
    assert several.returncode == 2 and ids[1] in several.stderr and ids[2] in several.stderr
    assert cluster.json("task", "show", "abcdefy")["id"] == ids[2]
    ok(cluster, "run", "a1", "--task-id", "abcdefy", "--", "true")
    assert cluster.json("task", "show", "abcdefy")["id"] == "abcdefy"


def test_a_unique_prefix_names_a_token(cluster):
    token = cluster.json("agent", "join-token")["id"]
    assert token in ok(cluster, "agent", "join-token", "rm", token[:6]).stdout
    assert token not in ok(cluster, "agent", "join-token", "ls").stdout


def start_run(cluster, *args):
    return ok(cluster, "run", "a1,a2", "--batch", "1", "-d", *args).stdout.strip()


def test_logs_of_a_run(cluster):
    command = "printf 'one\\ntwo'; echo err >&2; exit 3"
    run = start_run(cluster, "--pause", "ask", "--", command)
    following = cluster.spawn("logs", "-f", run[:6], text=True)
    wait_for("the pause", lambda: cluster.json("run", "show", run[:6])["state"] == "paused")
    assert ok(cluster, "logs", run).stdout == "a1 | one\na1 | two\n"
    ok(cluster, "run", "resume", run[:6])
    out, err = following.communicate(timeout=60)
    assert out == "a1 | one\na1 | two\na2 | one\na2 | two\n"
    note = f"nodelink: run {run} did not succeed on every agent; see nodelink run show {run}\n"
    assert (following.returncode, err) == (1, "a1 | err\na2 | err\n" + note)
    assert ok(cluster, "logs", run, "--tail", "1").stdout == "a1 | two\na2 | two\n"
    assert ok(cluster, "logs", f"{run[:6]}-2").stdout == "one\ntwo"
    lines = [json.loads(x) for x in ok(cluster, "logs", run, "-o", "json").stdout.splitlines()]
    assert {(x["task"], x["agent"]) for x in lines} == {(f"{run}-1", "a1"), (f"{run}-2", "a2")}
    assert len(cluster.json("task", "list", "--run", run[:6])) == 2
    good = start_run(cluster, "--", "true")
    ok(cluster, "logs", "-f", good)
    assert cluster.nl("logs", "nothing").returncode == 1
    assert cluster.nl("logs", "-f", "nothing").returncode == 125


def test_agent_list_sorts_filters_and_shows_pauses(cluster):
    ok(cluster, "agent", "token", "create", "a10")
    ok(cluster, "agent", "pause", "a2", "--reason", "new disk")
    listed = ok(cluster, "agent", "list")
    assert first_column(listed) == ["a1", "a2", "a10"]
    assert listed.stdout.splitlines()[2].endswith("paused: new disk")
    for flags, expected in [
        (["--state", "paused"], ["a2"]),
        (["--state", "paused", "-n", "1"], ["a2"]),
        (["--state", "connected"], ["a1", "a2"]),
        (["--state", "lost"], []),
        (["-s", "never_connected,paused"], ["a2", "a10"]),
        (["-s", "connected", "a1*"], ["a1"]),
    ]:
        assert first_column(ok(cluster, "agent", "list", *flags)) == expected, flags
    ok(cluster, "agent", "unpause", "a2")
    ok(cluster, "agent", "remove", "a10")


def test_changes_are_confirmed(cluster):
    for args, subject in [
        (["role", "create", "readers", "--verb", "view"], "role readers"),
        (["user", "create", "ann", "--role", "readers"], "user ann"),
        (["token", "add", "--user", "ann"], "user ann"),
        (["agent", "label", "a1", "rack=4"], "agent a1"),
    ]:
        r = ok(cluster, *args)
        assert subject in r.stderr and (not r.stdout or r.stdout.strip() not in r.stderr), r
        assert ok(cluster, *args, "-o", "json").stderr == ""


def test_version(cluster):
    client = ok(cluster, "--version").stdout
    assert ok(cluster, *VERSION).stdout.startswith(client)
    report = cluster.json(*VERSION)
    assert f"nodelink {report['client']}\n" == client
    assert [(n["name"], n["version"]) for n in report["nodes"]] == [("n1", report["client"])]


def test_version_names_the_grpc_library(cluster):
    report = cluster.json(*VERSION)
    grpc = report["client_grpc_version"]
    assert grpc.startswith("1.") and [n["grpc_version"] for n in report["nodes"]] == [grpc]
    text = ok(cluster, *VERSION)
    assert text.stderr == f"gRPC library: {grpc} (this client), {grpc} (n1)\n"
    assert text.stdout.splitlines()[2].split() == ["NODE", "ADDRESS", "VERSION", "FEATURE-VERSION"]
    assert ok(cluster, "version", "--client").stdout == f"nodelink {report['client']}\n"
    assert f"grpc-version={grpc}" in cluster.logs(lines=100_000)


def test_completion_asks_the_cluster(cluster):
    ok(cluster, "group", "set", "web", "a1")

    def names():
        offered = ok(cluster, "__complete", "run", "a1,!").stdout.split()
        return [word for word in offered if "=" not in word]  # other tests leave labels behind

    # Completion gives up on a cluster that stalls for a second.
    wait_for("the names", lambda: names() == ["a1,!a1", "a1,!a2", "a1,!@web"])
    wait_for("the group", lambda: ok(cluster, "__complete", "group", "rm", "").stdout == "web\n")
    assert ok(cluster, "__complete", "run", "a1", "--", "").stdout == ""


@pytest.mark.parametrize(
    "args",
    [
        ["run", "a2", "--", "true"],
        ["shell", "a2"],
        ["cp", __file__, "a2:{}/"],
        ["cp", f"a2:{__file__}", "{}/"],
    ],
    ids=["run", "shell", "put", "get"],
)
def test_the_advice_for_an_unavailable_agent_works(cluster, tmp_path, args):
    args = [arg.format(tmp_path) for arg in args]
    ok(cluster, "agent", "pause", "a2")
    try:
        refused = cluster.nl(*args, input="")
        assert refused.returncode != 0
        advised = set(re.findall(r"--[a-z-]+", refused.stderr))
        assert advised == {"--wait-for-agent", "--allow-paused"}, refused
        end = args.index("--") if "--" in args else len(args)
        args[end:end] = ["--wait-for-agent", "1m"]
        waiting = cluster.spawn(*args)
        wait_for("the task", lambda: cluster.json("task", "list", "-a", "a2", "-s", "pending"))
    finally:
        ok(cluster, "agent", "resume", "a2")
    output = waiting.communicate(timeout=60)
    assert waiting.returncode == 0, output


@pytest.mark.parametrize("source, target", [("", "a[1-2]:"), ("a[1-2]:", "")], ids=["put", "get"])
def test_a_copy_with_several_agents_skips_paused_ones_even_when_it_may_wait(
        cluster, tmp_path, source, target):
    ok(cluster, "agent", "pause", "a2")
    r = cluster.nl("cp", source + __file__, f"{target}{tmp_path}/", "--wait-for-agent", "1m")
    ok(cluster, "agent", "resume", "a2")
    assert r.returncode == 1 and "the agent is paused" in r.stderr, r
    assert len(list(tmp_path.rglob("*.py"))) == 1


def test_verify_ignores_the_address_of_a_removed_node():
    with Cluster(nodes=3, agents=0) as c:
        addresses = ",".join(c.addr(name) for name in c.names())
        assert c.local("remove-node", "n3").returncode == 0
        report = c.json("cluster", "verify", "--addr", addresses)
        assert (report["equal"], report["not_compared"]) == (True, None)
        assert sorted(n["name"] for n in report["nodes"]) == ["n1", "n2"]
        nodes = c.json("version", "--addr", addresses)["nodes"]
        assert sorted(n["name"] for n in nodes) == ["n1", "n2"]
        c.kill("n2")
        r = with_enough_time(
            lambda limit: c.nl("cluster", "verify", "--addr", addresses, "--timeout", limit),
            lambda r: r.returncode == 0 or f"no answer from {c.addr('n2')}\n" in r.stderr)
        assert r.returncode == 3 and f"no answer from {c.addr('n2')}\n" in r.stderr, r
