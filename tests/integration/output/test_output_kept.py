"""A task's output after its end: through any node, from any offset, while the agent keeps it, and
what is left when the agent is gone. Readers that do not read."""

import http.client
import json
import shutil
import time

import pytest

from harness import SLOW, Cluster, alive, files_below, sha256, wait_for
from http_client import Api

TAIL = 64 * 1024


def digits(n):
    """n bytes that compress badly enough and say where they are."""
    return "".join(f"{i:9d}\n" for i in range(n // 10))


def write_digits(n):
    """A shell command that writes digits(n)."""
    return f"seq 0 {n // 10 - 1} | awk '{{printf \"%9d\\n\", $1}}'"


@pytest.fixture
def kept():
    sets = [f"unreachable-after={SLOW}s", f"disconnect-grace={2 * SLOW}s", "reader-timeout=2s"]
    with Cluster(sets=sets) as c:
        yield c


def destroy(cluster, agent):
    """The agent and all it had are gone for good."""
    a = cluster.agent(agent)
    cluster.kill(agent)
    cluster.kill(agent, "--supervisor")
    wait_for("its end", lambda: not alive(a["pid"]) and not alive(a["supervisor_pid"]))
    shutil.rmtree(a["dir"])
    wait_for("lost", lambda: cluster.json("agent", "show", agent)["state"] == "lost")


def run_detached(cluster, agent, command, seconds=60):
    task = cluster.submit(agent, command)
    t = cluster.wait_task(task, seconds)
    return task, t


def check_lost(cluster, task, follower, events):
    """Nobody may take what little is left for all that there was."""
    rest = "all from byte 0 on is no longer available, and its size is unknown (the agent is lost"
    for name in cluster.names():
        r = cluster.nl("logs", task, "--addr", cluster.addr(name))
        assert (r.stdout, r.returncode) == ("", 1)
        assert f"stdout of task {task}: {rest}" in r.stderr, r.stderr
        r = cluster.nl("logs", "--tail", 3, task, "--addr", cluster.addr(name))
        assert (r.stdout, r.returncode) == ("", 1) and rest in r.stderr, r.stderr
        reply = Api(cluster, name).get(f"/v1/tasks/{task}/output")
        assert reply.status == 410, reply.body
        assert b"from byte 0 on is no longer available" in reply.body, reply.body
    lines = [json.loads(s) for s in cluster.nl("logs", task, "-o", "json").stdout.splitlines()]
    assert [(x["gap"], x["from"], "to" in x) for x in lines if "gap" in x] == [
        ("stdout", 0, False),
        ("stderr", 0, False),
    ]
    with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
        follower.read()
    told = [(event, data) for event, _, data in events if event in ("gap", "end")]
    assert [(e, d.get("stream"), d.get("from"), "to" in d) for e, d in told] == [
        ("gap", "stdout", 108894, False),
        ("gap", "stderr", 0, False),
        ("end", None, None, False),
    ]


def test_small_output_outlives_its_agent(kept):
    """All of it, byte by byte, through every node, also after the nodes were started again. What a
    task had said that had no result yet is gone, and is said to be."""
    command = "printf 'a\\000b\\377c'; echo problem >&2; exit 3"
    task, t = run_detached(kept, "a1", command)
    quiet, _ = run_detached(kept, "a1", "true")
    lost = kept.submit("a1", "seq 20000; exec sleep 60")
    wait_for("its output", lambda: len(kept.nl("logs", lost).stdout) == 108894)
    connection = Api(kept, "n1").connect(60)
    path = f"/v1/tasks/{lost}/output?follow=true"
    connection.request("GET", path, headers=Api(kept, "n1").headers())
    follower = connection.getresponse()
    assert len(follower.read(108894)) == 108894
    events = iter(Api(kept, "n2").events(f"/v1/tasks/{lost}/events", timeout=60))
    assert any(d.get("offset", 0) + len(d.get("data", "")) == 108894 for _, _, d in events)
    destroy(kept, "a1")
    kept.wait_task(lost)
    check_lost(kept, lost, follower, events)
    late = kept.submit("a1", "echo never", options=["--wait-for-agent", "100ms"])  # it never ran
    assert kept.wait_task(late)["state"] == "failed"

    def check(name):
        r = kept.nl("logs", "-f", task, "--addr", kept.addr(name), text=False)
        assert (r.stdout, r.stderr, r.returncode) == (b"a\0b\377c", b"problem\n", 3)
        r = kept.nl("logs", task, "--from", 2, "--addr", kept.addr(name), text=False)
        assert (r.stdout, r.stderr, r.returncode) == (b"b\377c", b"oblem\n", 0)
        for nothing in (quiet, late):
            r = kept.nl("logs", nothing, "--addr", kept.addr(name))
            assert (r.stdout, r.stderr, r.returncode) == ("", "", 0)
            assert Api(kept, name).get(f"/v1/tasks/{nothing}/output").status == 200

    for name in kept.names():
        check(name)
    for name in kept.names():
        kept.kill(name)
    for name in kept.names():
        kept.start(name)
    kept.wait_healthy(60, agents=["a2", "a3"])
    for name in kept.names():
        check(name)
    kept.verify()


def test_large_output_in_full_and_its_tail(kept):
    """While the agent keeps it: all of it, from any offset, through any node. When the agent is
    gone: a gap that is said, then the last 64 KiB."""
    size = 600_000
    want = digits(size)
    task, t = run_detached(kept, "a1", f"{write_digits(size)}; echo short >&2")
    assert t["stdout_sha256"] == sha256(want.encode())
    for name in kept.names():
        for offset in (0, 1, 123_456, size - 10, size):
            r = kept.nl("logs", task, "--stdout-from", offset, "--addr", kept.addr(name))
            assert r.stdout == want[offset:] and r.stderr == "short\n"
    destroy(kept, "a1")
    base = size - (TAIL - len("short\n"))
    for name in kept.names():
        r = kept.nl("logs", "-f", task, "--addr", kept.addr(name))
        assert r.stdout == want[base:] and r.returncode == 1
        assert f"bytes 0 to {base} are gone" in r.stderr and "short\n" in r.stderr
        r = kept.nl("logs", task, "--from", size - 100, "--addr", kept.addr(name))
        assert r.stdout == want[-100:] and "gone" not in r.stderr and r.returncode == 0
    lines = [json.loads(s) for s in kept.nl("logs", task, "-o", "json").stdout.splitlines()]
    gap = next(x for x in lines if "gap" in x)
    assert (gap["gap"], gap["from"], gap["to"]) == ("stdout", 0, base)
    assert "".join(x["data"] for x in lines if x.get("stream") == "stdout") == want[base:]


def test_spool_is_kept_for_a_time():
    """spool-keep over: the agent is there, its output is not; a tail of the size set is."""
    with Cluster(agents=2, agent_sets=["spool-keep=1s", "tail-max=1000"]) as c:
        want = digits(20_000)
        task, _ = run_detached(c, "a1", write_digits(20_000))
        spool = next(p for p in [c.dir / "a1"] if p.exists())

        def gone():
            return not any(task in str(p) for p in files_below(spool, "stdout"))

        wait_for("the spool is gone", gone, 30)
        r = c.nl("logs", task)
        assert r.stdout == want[-1000:], r.stderr
        assert "bytes 0 to 19000 are gone" in r.stderr


def test_follow_across_failovers(kept):
    """logs -f --from, begun while the task runs: the node asked, the owner and the leader die."""
    size = 400_000
    pieces = f"for i in 0 1 2 3 4 5 6 7; do {write_digits(size // 8)}; sleep 0.5; done; exit 5"
    want = digits(size // 8) * 8
    task = kept.submit("a2", pieces)
    wait_for("running", lambda: kept.task(task)["state"] == "running")
    owner = kept.owner("a2")
    other = next(n for n in kept.names() if n != owner)
    addresses = ",".join(kept.addr(n) for n in [other] + [n for n in kept.names() if n != other])
    p = kept.spawn("logs", "-f", task, "--from", 777, "--addr", addresses)
    first = p.stdout.read(1000)
    kept.kill(owner)
    wait_for("another owner", lambda: kept.owner("a2") != owner)
    kept.start(owner)
    kept.wait_healthy(60)
    kept.kill(other)
    out = p.stdout.read()  # not communicate: it would leave out what is buffered
    err = p.stderr.read()
    p.wait()
    kept.start(other)
    assert (first + out).decode() == want[777:], err.decode()
    assert p.returncode == 5, err.decode()
    kept.wait_healthy()


def readers_cut_off(cluster):
    texts = [p.read_text(errors="replace") for p in cluster.log_files()]
    return sum(t.count("reader cut off") for t in texts)


def test_reader_that_does_not_read(kept):
    """It is cut off, holds nobody up, and goes on where it was when it reads again."""
    size = 30_000_000
    before = readers_cut_off(kept)
    task = kept.submit("a1", f"{write_digits(size)}; exit 4")
    stuck = kept.spawn("logs", "-f", task)
    begun = time.monotonic()
    t = kept.wait_task(task, 120)  # the task is not slowed, it ends
    assert t["exit_code"] == 4
    wait_for("the reader is cut off", lambda: readers_cut_off(kept) > before, 60)
    r = kept.nl("logs", task, text=False, timeout=120)
    assert sha256(r.stdout) == t["stdout_sha256"]
    out, err = stuck.communicate(timeout=120 * SLOW)
    assert sha256(out) == t["stdout_sha256"], (len(out), err.decode()[-500:], begun)
    assert stuck.returncode == 4


def test_a_pager_that_is_read_slowly(kept):
    """The node cuts the reader off while nobody turns the page; the rest comes all the same."""
    size = 20_000_000
    task, t = run_detached(kept, "a1", write_digits(size))
    before = readers_cut_off(kept)
    logs = kept.spawn("logs", task)
    wait_for("the reader is cut off", lambda: readers_cut_off(kept) > before, 60)
    out, err = logs.communicate(timeout=60 * SLOW)
    assert (logs.returncode, err) == (0, b"")
    assert sha256(out) == t["stdout_sha256"]


def test_no_tail_if_none_is_wanted():
    with Cluster(
        nodes=1,
        agents=1,
        sets=[f"unreachable-after={SLOW}s", f"disconnect-grace={2 * SLOW}s"],
        agent_sets=["tail-max=0"],
    ) as c:
        task, _ = run_detached(c, "a1", "echo hello")
        assert c.nl("logs", task).stdout == "hello\n"
        destroy(c, "a1")
        r = c.nl("logs", task)
        assert r.stdout == "" and "bytes 0 to 6 are gone" in r.stderr


def test_an_id_that_was_forgotten_is_a_new_task():
    """P8's limit: what the cluster has pruned may be submitted again, and runs; also when the agent
    still remembers the first one."""
    with Cluster(nodes=1, agents=1, sets=["retention-count=1"]) as c:
        first = c.nl("run", "a1", "--task-id", "nightly", "--", "echo first")
        assert (first.returncode, first.stdout) == (0, "first\n")
        for _ in range(2):  # pushes it out
            assert c.nl("run", "a1", "--", "true").returncode == 0
        wait_for("it is pruned", lambda: c.nl("task", "show", "nightly").returncode == 1)
        again = c.nl("run", "a1", "--task-id", "nightly", "--", "echo second; exit 7")
        assert (again.returncode, again.stdout) == (7, "second\n")
        assert c.nl("task", "logs", "nightly").stdout == "second\n"
        c.kill("a1", "--supervisor")  # its journal has both
        assert c.nl("run", "a1", "--", "echo third").stdout == "third\n"
