"""CLI behavior that new users meet: disconnected agents, log endings, labels and many agents."""

import json
import os
import pty
import signal
import subprocess
import time

import pytest

from harness import BIN, SLOW, Cluster, alive, new_id, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def small():
    with Cluster(nodes=1, agents=3, agent_sets=["label=os=linux,zone=a"]) as c:
        yield c


@pytest.fixture
def away(small):
    """Keeps agent a3 disconnected for longer than an agent needs to move to another node."""
    small.kill("a3")

    def gone():
        agent = small.json("agent", "show", "a3")
        return agent["state"] != "connected" and agent

    since = wait_for("a3 is away", gone)["disconnected_ms"]
    wait_for("it is away for a second", lambda: time.time() * 1000 - since > 1000)
    yield "a3"
    if not alive(small.agent("a3")["pid"]):
        small.start("a3")
    small.wait_healthy()


# ---- an agent that is away -------------------------------------------------------


def test_an_agent_that_is_away_is_said_at_once(small, away):
    run = small.spawn("run", away, "--", "echo back")
    line = run.stderr.readline().decode()
    assert line.startswith("nodelink: a3 has been disconnected for "), line
    assert ", waiting up to " in line, line
    small.start(away)
    out, err = run.communicate(timeout=30 * SLOW)
    assert (run.returncode, out, err) == (0, b"back\n", b"")
    # The CLI prints no notice for a connected agent.
    r = small.nl("run", away, "--", "sleep 0.1")
    assert (r.returncode, r.stderr) == (0, "")


def test_not_waiting_for_an_agent(small, away):
    task = new_id("now")
    r = small.nl("run", away, "--wait-for-agent", "0s", "--task-id", task, "--", "true", timeout=10)
    assert r.returncode == 126 and "a3 is not connected now; nothing was run" in r.stderr, r
    assert small.task(task)["state"] == "cancelled" and small.task(task)["started_ms"] == 0
    r = small.nl("run", away, "--wait-for-agent", "0s", "-d", "-o", "json", "--", "true")
    assert r.returncode == 126 and json.loads(r.stdout)["outcome"] == "not_started", r
    r = small.nl("run", "--all", "--wait-for-agent", "0s", "--", "echo here", timeout=10)
    assert sorted(r.stdout.splitlines()) == ["a1 | here", "a2 | here"], r
    assert r.returncode == 1 and "not reached: the agent is not connected" in r.stderr, r
    # Resubmitting a pending task with --wait-for-agent 0s must leave that task pending.
    waiting = small.submit(away, "true")
    again = ["run", away, "--wait-for-agent", "0s", "--task-id", waiting, "-d", "--", "true"]
    assert small.nl(*again, timeout=10).returncode == 0
    assert small.task(waiting)["state"] == "pending"
    assert small.nl("run", "a1", "--wait-for-agent", "0", "--", "exit 5").returncode == 5
    assert small.nl("run", "a1", "--wait-for-agent", "soon", "--", "true").returncode == 2


# ---- logs --------------------------------------------------------------------------


def test_an_end_with_127_is_explained(small):
    def follow(task, *flags):
        r = small.nl("logs", "-f", task, *flags, timeout=30)
        assert r.returncode == 127 and "next: nodelink " in r.stderr and task in r.stderr, r
        return r.stderr

    absent = new_id("absent")
    small.nl("run", "a1", "--task-id", absent, "--", "exit 127")
    assert "itself exited with code 127" in follow(absent)

    lost = small.submit("a2", "echo begun; sleep 600")
    small.wait_task(lost, states={"running"})
    small.kill("a2", "--supervisor")
    assert "unknown: the outcome of task" in follow(lost)


def test_a_cluster_that_is_gone_is_said(small):
    task = small.submit("a1", "sleep 600")
    pid = small.node("n1")["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        r = small.nl("logs", "-f", task, "--patience", "1s", timeout=30)
    finally:
        os.kill(pid, signal.SIGCONT)
    assert r.returncode == 127 and "lost track of task" in r.stderr and "next: " in r.stderr, r
    small.nl("task", "cancel", task)


LINES = "seq 1 {n}; seq 1 9 | sed s/^/e/ >&2; printf {end}"


@pytest.mark.parametrize("n,end", [(0, "''"), (3, "last"), (200000, "''"), (200000, "last")])
def test_the_last_lines(small, tmp_path, n, end):
    task = new_id("tail")
    whole = small.nl("run", "a1", "--task-id", task, "--", LINES.format(n=n, end=end)).stdout
    (tmp_path / "out").write_text(whole)
    for lines in (0, 1, 2, 5, 30000, 199999, 1000000):
        command = ["tail", "-n", str(lines), tmp_path / "out"]
        wanted = subprocess.run(command, capture_output=True, text=True).stdout
        r = small.nl("logs", task, "--tail", lines)
        assert (r.returncode, r.stdout == wanted) == (0, True), (lines, len(r.stdout), len(wanted))
        first = 10 - min(lines, 9)
        assert r.stderr.splitlines() == [f"e{i}" for i in range(first, 10)]


def test_the_last_lines_of_what_runs(small, tmp_path):
    go = tmp_path / "go"
    command = f"seq 1 50; printf part; until [ -e {go} ]; do sleep 0.05; done; echo ly; exit 4"
    task = small.submit("a1", command)
    ready = ["logs", task]
    wait_for("it has written", lambda: small.nl(*ready).stdout.endswith("part"))
    assert small.nl("task", "logs", task, "-n", 3).stdout == "49\n50\npart"
    follower = small.spawn("logs", "-f", task, "--tail", "2")
    assert follower.stdout.read(7) == b"50\npart"
    go.touch()
    assert follower.communicate(timeout=20 * SLOW)[0] == b"ly\n" and follower.returncode == 4
    assert small.nl("logs", task, "--tail", "x").returncode == 2


def test_nothing_of_what_was_there_before(small):
    task = small.submit("a1", "echo old; while :; do sleep 0.1; echo new; done")
    wait_for("it has written", lambda: "new" in small.nl("logs", task).stdout)
    follower = small.spawn("logs", "-f", task, "--tail", "0")
    assert follower.stdout.readline() == b"new\n"
    assert small.nl("task", "cancel", task).returncode == 0
    assert b"old" not in follower.communicate(timeout=30 * SLOW)[0]


def test_both_streams_in_the_order_of_writing(small, tmp_path):
    """stdout and stderr appear in the order in which they were written, even for a reader that
    starts afterwards."""
    words = [f"{s}{i}" for i in (1, 2, 3, 4) for s in ("out", "err")]
    # The order across two pipes is lost unless the agent reads each line before the next one.
    say = f"say() {{ echo $1; until [ -e {tmp_path}/$1 ]; do sleep 0.05; done; }}"
    pairs = "for i in 1 2 3 4; do say out$i; say err$i >&2; done"
    task = small.submit("a1", f"{say}; {pairs}; sleep 600")
    for word in words:
        wait_for(word, lambda: word in (r := small.nl("logs", task)).stdout + r.stderr)
        (tmp_path / word).touch()
    command = [BIN / "nodelink", "logs", task]
    r = subprocess.run(command, env=small.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    small.nl("task", "cancel", task)
    assert r.stdout.decode().split() == words


# ---- labels ------------------------------------------------------------------------


def test_labels_of_a_task(small):
    task, mark = new_id("labelled"), new_id()
    small.nl("run", "a1", "--task-id", task, "-l", "note=a,b", "-l", f"mark={mark}", "--", "true")
    small.nl("run", "a1", "--label", f"mark={mark}", "--", "true")
    shown = small.nl("task", "show", task).stdout.splitlines()
    assert [line.split()[1] for line in shown if line.startswith("label ")] == [
        "note=a,b", f"mark={mark}"
    ]  # fmt: skip
    assert small.task(task)["labels"] == {"note": "a,b", "mark": mark}
    assert len(small.json("task", "list", "--label", f"mark={mark}")) == 2
    both = small.json("task", "list", "--label", f"mark={mark}", "-l", "note=a,b", "--limit", 1)
    assert [t["id"] for t in both] == [task]
    assert small.nl("task", "list", "--label", "mark").returncode == 2
    reply = Api(small, "n1").get(f"/v1/tasks?label=mark={mark}&label=note=a,b").json()
    assert [t["id"] for t in reply["tasks"]] == [task]


def test_agents_chosen_by_two_labels(small):
    r = small.nl("run", "-l", "os=linux,zone=a", "--", "true")
    assert r.returncode == 0 and "3 of 3 succeeded" in r.stderr, r
    assert len(small.json("agent", "list", "-l", "zone=a,os=linux")) == 3
    assert small.json("agent", "list", "-l", "os=linux,zone=b") == []
    assert small.nl("run", "-l", "os=linux,zone", "--", "true").returncode == 2


# ---- many agents -------------------------------------------------------------------


def on_terminal(cluster, *args):
    """Runs nodelink with a terminal as its standard output, and returns what it prints."""
    ours, theirs = pty.openpty()
    command = [BIN / "nodelink", *args]
    run = subprocess.Popen(command, env=cluster.env, stdin=subprocess.DEVNULL, stdout=theirs,
                           stderr=subprocess.DEVNULL)  # fmt: skip
    os.close(theirs)
    text = b""
    try:
        while piece := os.read(ours, 65536):
            text += piece
    except OSError:  # a terminal reports EOF as an error
        pass
    os.close(ours)
    assert run.wait(20 * SLOW) == 0
    return text.replace(b"\r\n", b"\n").decode()


def test_progress_bars_and_colours_of_many(small):
    bar = r"printf '10%%\r20%%\r\033[K30%%\ndone\r\n'"
    r = small.nl("run", "--all", "--", bar, text=False)
    of_a1 = [line for line in r.stdout.split(b"\n") if line.startswith(b"a1")]
    assert of_a1 == [b"a1 | 10%\ra1 | 20%\r\x1b[Ka1 | 30%", b"a1 | done\r"]
    colour = r"printf '\033[31mred\nplain\n'"
    assert "\x1b[0m" not in small.nl("run", "--all", "--", colour).stdout
    assert "a1 | \x1b[31mred\x1b[0m\n" in on_terminal(small, "run", "--all", "--", colour)
