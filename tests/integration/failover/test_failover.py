"""kill -9 of the leader, of the owner, of a node that is neither, and of all three in turn."""

import os
import pathlib
import random
import re
import signal
import threading
import time
from datetime import datetime

import pytest

from harness import (SLOW, Cluster, Evidence, alive, new_id, processes_with, sha256, wait_for,
                     with_enough_time)

# The commands use Perl, because a shell loop would start a process for each `sleep`.
PAUSE = "select undef, undef, undef, 0.05"


@pytest.fixture
def cluster():
    with Cluster(agents=1) as c:
        yield c


@pytest.fixture
def two_agents():
    with Cluster(agents=2) as c:
        yield c


def until_exists(path):
    return f"perl -e '{PAUSE} until -e $ARGV[0]' {path}"


def counting(n):
    command = f"perl -le '$| = 1; for (1..{n}) {{ print; {PAUSE} }}'"
    return command, "".join(f"{i}\n" for i in range(1, n + 1))


def agents_of(cluster, *names):
    """How many agents each of these nodes holds."""
    owners = list(cluster.owners().values())
    return [owners.count(n) for n in names]


def run_through_a_kill(cluster, victim, agent="a1", addr=None):
    """A command prints numbers; victim dies in the middle; output whole, one process, one start."""
    task = new_id()
    evidence = Evidence(cluster.dir)
    command, want = counting(100)
    args = ["run", agent, "--task-id", task] + (["--addr", addr] if addr else [])
    p = cluster.spawn(*args, "--", evidence.command(task, command), bufsize=0)
    first = b"".join(p.stdout.readline() for _ in range(10))
    cluster.kill(victim)
    out, err = p.communicate(timeout=60 * SLOW)
    assert (first + out).decode() == want, err.decode()
    assert p.returncode == 0, err.decode()
    assert evidence.starts()[task] == 1
    t = cluster.task(task)
    assert (t["state"], t["stdout_sha256"]) == ("completed", sha256(want.encode()))
    return task


def test_owner_dies(cluster):
    """P1, P2, P5: the task's process goes on, the new owner gets the rest."""
    victim = cluster.owner("a1")
    task = run_through_a_kill(cluster, victim)
    s = wait_for("a quorum", lambda: (r := cluster.nl("status")).returncode < 2 and r)
    assert s.returncode == 1 and victim in s.stdout
    assert cluster.owner("a1") != victim
    cluster.start(victim)
    cluster.wait_healthy()
    assert cluster.task(task, addr=cluster.addr(victim))["state"] == "completed"
    cluster.verify()


def test_leader_dies(two_agents):
    cluster = two_agents
    run_through_a_kill(cluster, cluster.leader())
    assert cluster.nl("run", "a2", "--", "true").returncode == 0


def test_node_that_serves_the_reader_dies(cluster):
    """The reader is at a node that is neither leader nor owner where there is one."""
    owner, leader = cluster.owner("a1"), cluster.leader()
    others = [n for n in cluster.names() if n not in (owner, leader)]
    serving = others[0]
    rest = [cluster.addr(n) for n in cluster.names() if n != serving]
    run_through_a_kill(cluster, serving, addr=",".join([cluster.addr(serving)] + rest))


def test_each_node_in_turn(two_agents):
    """All three die one after another under one command; each comes back before the next goes."""
    cluster = two_agents
    task = new_id()
    evidence = Evidence(cluster.dir)
    command, want = counting(400)
    args = ["run", "a1", "--task-id", task]
    p = cluster.spawn(*args, "--", evidence.command(task, command), bufsize=0)
    first = p.stdout.readline()
    for name in cluster.names():
        cluster.kill(name)
        wait_for(
            "the others serve",
            lambda: cluster.nl("run", "a2", "--timeout", "20s", "--", "true").returncode == 0,
        )
        cluster.start(name)
        cluster.wait_healthy()
    out, err = p.communicate(timeout=120 * SLOW)
    assert (first + out).decode() == want, err.decode()
    assert p.returncode == 0 and evidence.starts()[task] == 1
    cluster.verify()


def test_agents_are_spread_again():
    """P9: after a node was away its agents come back to it, one stream at a time, and what runs on
    them goes on."""
    with Cluster(agents=6, sets=["rebalance-after=1s"]) as cluster:
        agents = [f"a{i}" for i in range(1, 7)]

        def spread():
            return agents_of(cluster, *cluster.names()) == [2, 2, 2]

        wait_for("two agents on each node", spread, 60)
        evidence, go = Evidence(cluster.dir), cluster.dir / "go"
        command = f"{until_exists(go)}; echo end"
        tasks = {a: cluster.submit(a, evidence.command(a, command)) for a in agents}
        wait_for("all run", lambda: len(evidence.starts()) == 6)
        cluster.kill("n1")
        wait_for("n1's agents are elsewhere", lambda: sum(agents_of(cluster, "n2", "n3")) == 6)
        cluster.start("n1")
        wait_for("two agents on each node again", spread, 60)
        go.touch()
        for agent, task in tasks.items():
            assert cluster.wait_task(task)["state"] == "completed", agent
        assert evidence.starts() == {a: 1 for a in agents}
        cluster.wait_healthy()


def test_no_other_agent_moves_for_a_slow_one():
    """Who was asked to move and takes its time is not asked for again: too many would go."""
    with Cluster(agents=6, sets=["rebalance-after=1s"]) as cluster:
        agents = [f"a{i}" for i in range(1, 7)]
        pids = [cluster.agent(a)["pid"] for a in agents]
        log = cluster.dir / "n2" / "nodelinkd.log"

        def since(event, node="n2"):
            return (cluster.dir / node / "nodelinkd.log").read_text().rpartition(event)[2]

        # Until all know that n1 is dead they ask agents to move to it.
        cluster.kill("n1")
        wait_for("n1 is judged down", lambda: "node down node=n1" in log.read_text())
        wait_for("the others have three", lambda: agents_of(cluster, "n2", "n3") == [3, 3], 60)
        cluster.start("n1")
        wait_for("n1 is back", lambda: "node up node=n1" in since("node down node=n1"))
        # Not earlier: a node takes seconds to start on a busy machine, and the stream of an agent
        # that stands still ends after three or more. From then on others have to move or stay.
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        ended = "agent's stream ended"
        wait_for("the first stream ends", lambda: ended in since("node up"))
        # A stream that ends on n3 changes n2's share too. Log lines start with their time.
        lines = sorted(since("node up").splitlines()[1:] + [
            line for line in since("node up", "n3").splitlines() if ended in line])
        meanwhile = "\n".join(lines).split(ended)[0]
        asked = [(datetime.fromisoformat(at), n, of) for at, n, of in re.findall(
            r"(\S+)Z .*asking agents to move .* agents=(\d+) of=(\d+)", meanwhile)]
        # After ten seconds the node stops waiting for an agent that it asked.
        rounds = [(n, of) for at, n, of in asked if (at - asked[0][0]).total_seconds() < 10]
        assert sum(int(n) for n, _ in rounds) <= (int(rounds[0][1]) - 2 if rounds else 0)
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        wait_for("each has two", lambda: agents_of(cluster, *cluster.names()) == [2, 2, 2], 60)


def test_all_nodes_at_once(two_agents):
    """The whole cluster dies and comes back: nothing is lost, a running task goes on."""
    cluster = two_agents
    evidence = Evidence(cluster.dir)
    go = cluster.dir / "go"
    done = [cluster.submit("a1", evidence.command(f"d{i}")) for i in range(5)]
    for t in done:
        cluster.wait_task(t)
    running = cluster.submit("a2", evidence.command("r", f"{until_exists(go)}; echo end"))
    wait_for("started", lambda: evidence.starts().get("r"))
    shell = evidence.pid("r")
    for name in cluster.names():
        cluster.kill(name)
    status = cluster.nl("status")
    assert status.returncode == 3, status.stdout
    for name in cluster.names():
        cluster.start(name)
    cluster.wait_healthy(60)
    assert shell in processes_with(f"NODELINK_TASK_ID={running}")
    go.touch()
    assert cluster.wait_task(running)["state"] == "completed"
    assert cluster.nl("task", "logs", running).stdout.endswith("end\n")
    assert all(cluster.task(t)["state"] == "completed" for t in done)
    assert all(n == 1 for n in evidence.starts().values())
    cluster.verify()


def test_no_quorum_is_said(cluster):
    """P10, P13: with one node of three a submit fails in time and says that nothing was done."""
    names = cluster.names()
    survivor = cluster.owner("a1")
    for name in names:
        if name != survivor:
            cluster.kill(name)
    status = with_enough_time(lambda _: cluster.nl("status"), lambda r: r.returncode != 3)
    assert status.returncode == 2, status.stdout
    # The node answers shortly before the client's deadline, so a stall can make one answer late.
    for task in new_id(), new_id(), new_id():
        r = cluster.nl("run", "a1", "--detach", "--task-id", task, "--addr", cluster.addr(survivor),
                       "--timeout", "20s", "--", "true", timeout=60)
        if r.returncode != 127 or "quorum" in r.stderr:
            break
    assert r.returncode in (125, 127) and "quorum" in r.stderr, r.stderr
    # The isolated node serves no linearizable read, but a labelled stale one.
    for name in names:
        if name != survivor:
            cluster.start(name)
    cluster.wait_healthy(60)
    if r.returncode == 125:  # "failed": it must never appear (P1, P13)
        show = cluster.nl("task", "show", task)
        assert show.returncode != 0, show.stdout
    assert cluster.nl("run", "a1", "--", "true").returncode == 0
    cluster.verify()


def test_link_of_the_agent_dies(cluster):
    """The agent's link process is killed: its task goes on in the same process."""
    task = new_id()
    evidence = Evidence(cluster.dir)
    command, want = counting(100)
    args = ["run", "a1", "--task-id", task]
    p = cluster.spawn(*args, "--", evidence.command(task, command), bufsize=0)
    first = p.stdout.readline()
    cluster.kill("a1")
    cluster.start("a1")
    out, err = p.communicate(timeout=60 * SLOW)
    assert (first + out).decode() == want, err.decode()
    assert p.returncode == 0 and evidence.starts()[task] == 1


def test_paused_owner_is_fenced(cluster):
    """P7: the owner is stopped, its agent moves on, the old owner wakes and can do no harm."""
    owner = cluster.owner("a1")
    others = ",".join(cluster.addr(n) for n in cluster.names() if n != owner)
    epoch = cluster.json("agent", "show", "a1", "--addr", others)["epoch"]
    evidence = Evidence(cluster.dir)
    go = cluster.dir / "go"
    task = cluster.submit("a1", evidence.command("x", until_exists(go)))
    wait_for("started", lambda: evidence.starts().get("x"))
    assert cluster.local("pause", owner).returncode == 0
    try:

        def moved():
            r = cluster.nl("agent", "show", "a1", "--addr", others, "-o", "json")
            import json

            return (
                r.returncode == 0
                and json.loads(r.stdout)["epoch"] > epoch
                and json.loads(r.stdout)["state"] == "connected"
            )

        wait_for("the agent is at another node", moved, 60)
    finally:
        assert cluster.local("resume", owner).returncode == 0
    go.touch()
    assert cluster.wait_task(task)["state"] == "completed"
    assert evidence.starts() == {"x": 1}
    cluster.wait_healthy()
    cluster.verify()


def test_agent_lost_fails_its_tasks_and_late_results_change_nothing():
    """P2, P3: UNKNOWN, then FAILED after the grace; what comes later is kept as late."""
    with Cluster(agents=1, sets=["unreachable-after=1s", "disconnect-grace=3s"]) as cluster:
        evidence = Evidence(cluster.dir)
        go = cluster.dir / "go"
        task = cluster.submit("a1", evidence.command("x", until_exists(go)))
        wait_for("running", lambda: cluster.task(task)["state"] == "running")
        cluster.kill("a1")
        wait_for("unknown", lambda: cluster.task(task)["state"] in ("unknown", "failed"))
        t = cluster.wait_task(task)
        assert t["state"] == "failed" and "disconnected" in t["reason"]
        go.touch()
        cluster.start("a1")
        wait_for(
            "late result recorded",
            lambda: cluster.task(task)["late_results"] >= 1
            or not processes_with(f"NODELINK_TASK_ID={task}"),
        )
        again = cluster.task(task)
        assert (again["state"], again["finished_ms"], again["reason"]) == (
            t["state"],
            t["finished_ms"],
            t["reason"],
        )
        assert evidence.starts() == {"x": 1}
        cluster.owner("a1")
        assert cluster.nl("run", "a1", "--", "true").returncode == 0


def test_grace_that_is_raised_while_an_agent_is_away():
    """A reload counts for those who are away already: it is what the operator does it for."""
    sets = ["unreachable-after=1s", f"disconnect-grace={5 * SLOW}s"]
    with Cluster(nodes=1, agents=1, sets=sets) as c:
        task = c.submit("a1", "sleep 600")
        c.wait_task(task, states={"running"})
        c.kill("a1")
        c.wait_task(task, states={"unknown"})
        conf = next(pathlib.Path(c.node("n1")["dir"]).rglob("nodelinkd.conf"))
        raised = re.sub(r"disconnect-grace = \S+", "disconnect-grace = 1h", conf.read_text())
        conf.write_text(raised)
        os.kill(c.node("n1")["pid"], signal.SIGHUP)
        time.sleep(5 * SLOW + 2)  # time itself: the grace that it was before, and more
        assert c.task(task)["state"] == "unknown"


def test_node_taken_out_while_it_was_up():
    """P1: nobody saw it go and it is no member any more, yet its agents' tasks come to an end."""
    with Cluster(agents=1, sets=["unreachable-after=1s", "disconnect-grace=3s"]) as cluster:
        gone = cluster.owner("a1")
        rest = [n for n in cluster.names() if n != gone]
        task = cluster.submit("a1", "sleep 600")
        cluster.wait_task(task, states={"running"})
        pids = [cluster.node(n)["pid"] for n in cluster.names()]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        wait_for("all nodes are gone", lambda: not any(map(alive, pids)))
        cluster.kill("a1")
        for name in rest:
            conf = next(pathlib.Path(cluster.node(name)["dir"]).rglob("nodelinkd.conf"))
            text = conf.read_text()
            members = re.search(r"(?m)^members = (.*)$", text)[1]
            left = [m.strip() for m in members.split(",") if not m.strip().startswith(f"{gone}/")]
            conf.write_text(text.replace(members, ", ".join(left)))
            cluster.start(name)
        assert "disconnected" in cluster.wait_task(task)["reason"]


def test_many_agents_that_go_at_once_do_not_flood_the_log():
    """What is held back is said: docs/guides/monitoring.md."""
    with Cluster(nodes=1, agents=0, sets=["unreachable-after=1s"]) as c:
        r = c.nl("bench", "agents", "--agents", "800", "--rate", "400", "--hold", "1s")
        assert r.returncode == 0, r.stderr
        wait_for("unreachable", lambda: c.status()["agents"].get("unreachable") == 800, 20)
        log = "".join(f.read_text() for f in c.log_files())
        lines = re.findall(r"housekeeping: agent unreachable.*", log)
        assert 0 < len(lines) < 800
