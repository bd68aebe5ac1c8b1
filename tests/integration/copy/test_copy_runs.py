"""`nodelink cp` to or from several agents is managed by the cluster as a run."""

import json
import os
import signal
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, files_below, preload, wait_for
from mock_node import MockNode

AGENTS = ["a1", "a2", "a3"]
KILL_CHILDREN = """
#include <signal.h>
int execvp(const char *file, char *const argv[]) { return raise(SIGKILL); }
"""
NO_FORK = """
#include <errno.h>
int fork(void) { errno = EAGAIN; return -1; }
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=3) as c:
        yield c


@pytest.fixture
def source(tmp_path):
    path = tmp_path / "source"
    path.write_text("content")
    return path


def runs_of(cluster, tmp_path):
    return [r for r in cluster.json("run", "list") if str(tmp_path) in json.dumps(r)]


def wait_run(cluster, tmp_path, state):
    [run] = wait_for(f"a run that is {state}",
                     lambda: [r for r in runs_of(cluster, tmp_path) if r["state"] == state])
    return run["id"]


def fetched(directory):
    return {p.parent.name: p.read_text() for p in directory.glob("*/source")}


def outcomes(result):
    return [copy["outcome"] for copy in result["copies"]]


def test_upload_continues_without_its_client(cluster, source, tmp_path):
    target = tmp_path / "target"
    with cluster.spawn("cp", "--all", "--batch", "1,100%", "--pause", "ask", source,
                       f":{target}") as client:
        run = wait_run(cluster, tmp_path, "paused")
        client.kill()
    target.unlink()
    assert cluster.nl("run", "resume", run).returncode == 0
    r = cluster.nl("run", "follow", run)
    assert r.returncode == 0 and "3 of 3 succeeded" in r.stderr, r.stderr
    assert target.read_text() == "content"


def test_upload_stops_and_is_retried(cluster, source, tmp_path):
    target = tmp_path / "missing/target"
    result = cluster.json("cp", "--all", "--batch", "1", "--stop-after", "1", source, f":{target}")
    assert outcomes(result) == ["failed", "not_started", "not_started"]
    run = wait_run(cluster, tmp_path, "stopped")
    target.parent.mkdir()
    source.unlink()
    r = cluster.nl("run", "--retry-failed", run)
    assert r.returncode == 0, r.stderr
    assert target.read_text() == "content"


def test_both_directions_are_in_the_history(cluster, source, tmp_path):
    assert cluster.json("cp", "--all", source, f":{tmp_path}/target")["succeeded"] == 3
    assert cluster.json("cp", "--all", f":{source}", tmp_path / "here")["succeeded"] == 3
    assert fetched(tmp_path / "here") == dict.fromkeys(AGENTS, "content")
    wait_for("two finished runs",
             lambda: [r["state"] for r in runs_of(cluster, tmp_path)] == ["completed"] * 2)


def test_fetch_in_batches(cluster, source, tmp_path):
    here = tmp_path / "here"
    with cluster.spawn("cp", "--all", "--batch", "1,100%", "--pause", "ask", f":{source}",
                       here) as client:
        run = wait_run(cluster, tmp_path, "paused")
        wait_for("the first file", lambda: fetched(here) == {"a1": "content"})
        assert cluster.nl("run", "resume", run).returncode == 0
        _, errors = client.communicate(timeout=60 * SLOW)
        assert client.returncode == 0, errors
    assert fetched(here) == dict.fromkeys(AGENTS, "content")
    r = cluster.nl("run", "follow", run)
    assert r.returncode == 0 and "content" not in r.stdout


def test_fetch_of_a_missing_file_stops_the_run(cluster, tmp_path):
    r = cluster.nl("cp", "--all", "--batch", "1", "--stop-after", "1", f":{tmp_path}/missing",
                   tmp_path / "here", "-o", "json")
    assert r.returncode == 1 and "No such file" in r.stderr
    assert outcomes(json.loads(r.stdout)) == ["failed", "not_begun", "not_begun"]
    r = cluster.nl("run", "--retry-failed", wait_run(cluster, tmp_path, "stopped"))
    assert r.returncode == 2 and "nodelink cp" in r.stderr


def test_interrupt_cancels_a_fetch(cluster, source, tmp_path):
    with cluster.spawn("cp", "--all", "--batch", "1", "--pause", "ask", f":{source}",
                       tmp_path / "here") as client:
        wait_run(cluster, tmp_path, "paused")
        client.send_signal(signal.SIGINT)
        client.communicate(timeout=60 * SLOW)
        assert client.returncode != 0
    wait_run(cluster, tmp_path, "cancelled")


def test_interrupt_stops_a_fetch_midway(cluster, tmp_path):
    (tmp_path / "source").write_bytes(os.urandom(1 << 20) * 64)
    with MockNode(cluster, stalled={"WatchTask": 1 << 20}) as node:
        client = cluster.spawn("cp", "--all", *node.flags, "--batch", "1", "--pause", "ask",
                               "-o", "json", f":{tmp_path}/source", tmp_path / "here")
        wait_for("a partial file", lambda: node.waiting and files_below(tmp_path / "here"))
        client.send_signal(signal.SIGINT)
        wait_for("the child process cancels its task", lambda: "CancelTask" in node.called)
        node.resume.set()
        out, err = client.communicate(timeout=60 * SLOW)
    result = json.loads(out)
    assert client.returncode == 1 and result["succeeded"] == 0, err
    assert not files_below(tmp_path / "here")
    wait_run(cluster, tmp_path, "cancelled")


def test_a_fetch_fails_if_its_processes_cannot_start(cluster, source, tmp_path):
    # With an existing target directory, each task waits for a request from its process.
    (tmp_path / "here/a1").mkdir(parents=True)
    r = cluster.nl("cp", "--all", f":{source}", tmp_path / "here", "-o", "json",
                   env=preload(tmp_path, NO_FORK))
    assert r.returncode == 1 and outcomes(json.loads(r.stdout)) == ["failed"] * 3, r.stderr
    assert all(f"{agent} | can't start a process: " in r.stderr for agent in AGENTS), r.stderr
    assert not fetched(tmp_path / "here")
    wait_for("the tasks end", lambda: not cluster.open_work())
    assert runs_of(cluster, tmp_path)[0]["agents"]["succeeded"] == 0


@pytest.mark.parametrize("pace, others", [([], "completed"), (["--parallel=1"], "completed"),
                                          (["--batch=1", "--stop-after=1"], "not_begun")])
def test_a_local_error_ends_the_task_of_its_host(cluster, source, tmp_path, pace, others):
    # The directory makes each task wait for a request from its process.
    (tmp_path / "here/a2").mkdir(parents=True)
    (tmp_path / "here/a1").write_text("not a directory")
    r = cluster.nl("cp", "--all", *pace, f":{source}", tmp_path / "here", "-o", "json")
    assert r.returncode == 1 and "Not a directory" in r.stderr, r.stderr
    assert outcomes(json.loads(r.stdout)) == ["failed", others, others]
    wait_for("the tasks end", lambda: not cluster.open_work())


def test_interrupt_cancels_the_tasks_of_a_dry_run(cluster, source, tmp_path):
    assert cluster.nl("agent", "pause", "a1").returncode == 0
    try:
        client = cluster.spawn("cp", "--all", "--dry-run", "--parallel", "1", "--wait-for-agent",
                               "1h", source, f":{tmp_path}/target")
        wait_for("the first task", lambda: cluster.json("task", "list", "--state", "pending"))
        client.send_signal(signal.SIGINT)
        err = client.communicate(timeout=60 * SLOW)[1]
    finally:
        assert cluster.nl("agent", "resume", "a1").returncode == 0
    assert client.returncode == 130 and b"cancelled; nothing was done" in err, err
    tasks = [t for t in cluster.json("task", "list") if str(tmp_path) in t["cmd"]]
    assert [(t["agent"], t["state"]) for t in tasks] == [("a1", "cancelled")]


def test_interrupt_during_the_comparison_copies_nothing(cluster, source, tmp_path):
    """Before a large upload, the client asks one agent which files it has. If that agent does not
    answer, the client also asks the next one."""
    source.write_bytes(os.urandom(2 << 20))
    with MockNode(cluster, stalled={"WatchTask": 0}) as node:
        client = cluster.spawn("cp", "--all", *node.flags, source, f":{tmp_path}/target")
        wait_for("a second agent is asked", lambda: len({
            t["agent"] for t in cluster.json("task", "list") if str(tmp_path) in t["cmd"]}) > 1)
        client.send_signal(signal.SIGINT)
        err = client.communicate(timeout=60 * SLOW)[1]
    assert client.returncode == 130 and b"cancelled; nothing was done" in err, err
    assert not runs_of(cluster, tmp_path) and not (tmp_path / "target").exists()


@pytest.mark.parametrize("direction", ["to", "from"])
def test_a_paused_agent_fails_the_copy(cluster, source, tmp_path, direction):
    paths = [source, f":{tmp_path}/target"] if direction == "to" else [f":{source}", tmp_path / "h"]
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        r = cluster.nl("cp", "--all", *paths, "-o", "json")
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    assert r.returncode == 1 and "paused" in r.stdout + r.stderr
    assert json.loads(r.stdout)["succeeded"] == 2


@pytest.mark.parametrize("kill, number", [
    (os.kill, signal.SIGHUP), (os.killpg, signal.SIGHUP), (os.killpg, signal.SIGKILL)])
def test_killed_fetch_resumes(cluster, tmp_path, kill, number):
    data = os.urandom(1 << 20) * 32
    (tmp_path / "source").write_bytes(data)
    args = ["cp", "a[1-2]:" + str(tmp_path / "source"), tmp_path / "here", "--parallel", "1"]
    with MockNode(cluster, stalled={"WatchTask": len(data) // 2}) as node:
        with cluster.spawn(*args, *node.flags, start_new_session=True) as client:
            try:
                wait_for("recorded progress", lambda: any(
                    p.stat().st_size for p in tmp_path.glob("here/a1/..nodelink-*")))
            finally:
                kill(client.pid, number)
            errors = client.communicate(timeout=60 * SLOW)[1]
    if number == signal.SIGHUP:
        assert client.returncode == 129, errors
        # After a hangup, the client waits for the cancellation to be stored, but not for the agent.
        assert runs_of(cluster, tmp_path)[0]["state"] in ("cancelling", "cancelled"), errors
        wait_run(cluster, tmp_path, "cancelled")
        wait_for("the tasks end", lambda: not cluster.open_work())
    result = cluster.json(*args)
    assert result["succeeded"] == 2
    assert [copy["resumed"] > 0 for copy in result["copies"]] == [True, False]
    assert all((tmp_path / "here" / a / "source").read_bytes() == data for a in AGENTS[:2])


def test_batches_need_several_agents(cluster, source):
    r = cluster.nl("cp", "--batch", "1", source, f"a1:{source}.copy")
    assert r.returncode == 2 and "several agents" in r.stderr


@pytest.mark.parametrize("hosts", ["a1", "a1,a2"])
def test_a_file_size_limit_is_reported(cluster, source, tmp_path, hosts):
    source.write_bytes(os.urandom(4 << 20))
    copy = subprocess.run(
        ["prlimit", f"--fsize={1 << 20}", BIN / "nodelink", "cp", f"{hosts}:{source}",
         f"{tmp_path}/here/"], env=cluster.env, capture_output=True, text=True, timeout=60 * SLOW)
    errors = copy.stderr
    assert copy.returncode == 1, errors
    assert errors.count("File too large") == len(hosts.split(",")), errors
    assert not files_below(tmp_path / "here", "source")
    wait_for("the tasks end", lambda: not cluster.open_work())


def test_a_fetch_reports_that_its_process_was_killed(cluster, source, tmp_path):
    r = cluster.nl("cp", "--all", f":{source}", tmp_path / "here",
                   env=preload(tmp_path, KILL_CHILDREN))
    assert r.returncode == 1 and r.stderr.count("ended with signal 9") == len(AGENTS), r.stderr
    wait_for("the tasks end", lambda: not cluster.open_work())
