"""Tests `nodelink cp --all`: the client uploads the data once, and each agent receives it from its
own node."""

import errno
import json
import os
import re
import signal
import subprocess
from pathlib import Path

import grpc
import pytest

from fake_agents import C, JournalAgent, T
from harness import BIN, SANITIZED, SLOW, Cluster, preload, sha256, wait_for, with_enough_time
from node_control import data_dir
from terminal import Terminal

MIB = 1 << 20


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=6, sets=["uploads-max=100MiB"]) as c:
        yield c


def cp(cluster, *args, code=0, **kw):
    r = cluster.nl("cp", "--all", *args, "-o", "json", timeout=120, **kw)
    assert r.returncode == code, r.stderr
    return json.loads(r.stdout) if r.stdout else r


def copies_at(cluster, node, size):
    """Returns how many uploads of about `size` bytes the node stores."""
    count = 0
    for file in (data_dir(cluster, node) / "uploads").glob("*"):
        try:
            count += 0 <= file.stat().st_size - size < MIB
        except FileNotFoundError:
            pass  # renamed or deleted meanwhile
    return count


class Memory:
    """Tracks how far each node's peak memory has grown since this object was created."""

    def __init__(self, cluster):
        self.pids = [cluster.node(n)["pid"] for n in cluster.names()]
        for pid in self.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        self.before = [self._read(pid) for pid in self.pids]

    @staticmethod
    def _read(pid):
        line = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
        return int(line[1]) * 1024

    def grown(self):
        return [self._read(pid) - before for pid, before in zip(self.pids, self.before)]


def stop_agents(cluster, agents, sig):
    for agent in agents:
        os.kill(cluster.agent(agent)["pid"], sig)


def test_each_has_it(cluster, tmp_path):
    """Every agent receives the same bytes, from a file or a pipe, and skipped files are reported
    for each agent."""
    data = os.urandom(5_000_000)
    (tmp_path / "file").write_bytes(data)
    result = cp(cluster, tmp_path / "file", f":{tmp_path}/there/")
    assert (result["succeeded"], result["failed"]) == (6, 0)
    assert {c["sha256"] for c in result["copies"]} == {sha256(data)}
    assert (tmp_path / "there/file").read_bytes() == data
    cp(cluster, "-", f":{tmp_path}/there/piped", input="from a pipe")
    assert (tmp_path / "there/piped").read_text() == "from a pipe"
    result = cp(cluster, tmp_path / "file", f":{tmp_path}/no/such/folder", code=1)
    assert result["failed"] == 6
    assert all("No such file" in c["stderr"] for c in result["copies"])


def test_what_is_shown(cluster, tmp_path):
    """In both directions, the progress display shows bytes, rate, time left and finished hosts, and
    the digests are shown at the end."""
    data = os.urandom(MIB) * 40
    (tmp_path / "file").write_bytes(data)
    (tmp_path / "folder").mkdir()
    for name in ("x", "y"):
        (tmp_path / "folder" / name).write_text(name)
    for source, target, phase in [(tmp_path / "file", f":{tmp_path}/there/", "running"),
                                  (f":{tmp_path}/file", tmp_path / "here", "running")]:
        with Terminal(cluster, "cp", "--all", source, target) as t:
            assert t.end(120) == 0
            text = t.text.decode()
        assert re.search(rf"\d of 6 done, 0 failed, \d {phase}: [0-9.]+MiB of 240.0MiB, [0-9]+%, "
                         r"[0-9.]+MiB/s, \S+ left", text), text
        assert sha256(data) in text
    r = cluster.nl("cp", "--all", tmp_path / "folder", f":{tmp_path}/there/")
    for name in ("x", "y"):
        assert f"{sha256(name.encode())}  folder/{name}\n" in r.stderr


def test_nobody_to_copy_to(cluster, tmp_path):
    """If no agent matches, the error is reported before anything is sent, in both directions."""
    (tmp_path / "file").write_text("x")
    for args in ((tmp_path / "file", ":/x/"), (":/x", tmp_path / "there")):
        r = cluster.nl("cp", "--label", "no=such", *args)
        assert r.returncode == 126 and "no agent matches" in r.stderr, r


def test_too_much_is_refused(cluster, tmp_path):
    with open(tmp_path / "large", "wb") as f:
        f.write(os.urandom(MIB) * 101)
    args = (tmp_path / "large", f":{tmp_path}/there/", "-o", "json")
    r = with_enough_time(lambda limit: cluster.nl("cp", "--all", *args, "--patience", limit),
                         lambda r: r.returncode == 0 or "uploads-max" in r.stderr)
    assert r.returncode == 1, r.stderr
    assert "uploads-max" in r.stderr
    assert not (tmp_path / "there").exists()


def test_slow_agents_and_a_dead_node(cluster, tmp_path):
    """An agent that hangs blocks no other agent and uses no node memory. If the node that received
    the upload dies, the other nodes have a copy, so late agents still receive the file."""
    data = os.urandom(MIB) * 60
    (tmp_path / "file").write_bytes(data)
    first, *others = cluster.names()
    late = [a for a in ("a1", "a2", "a3", "a4", "a5", "a6") if cluster.owner(a) == first][:1]
    late = late or ["a1"]
    memory = Memory(cluster)
    stop_agents(cluster, late, signal.SIGSTOP)
    addresses = ",".join(cluster.addr(n) for n in (first, *others))
    env = {**cluster.env, "NODELINK_ADDR": addresses}
    # The stopped agent can count as disconnected before a slow upload ends.
    p = subprocess.Popen([BIN / "nodelink", "cp", "--all", "--wait-for-agent", "1h",
                          tmp_path / "file", f":{tmp_path}/there/", "-o", "json"], env=env,
                         stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        wait_for("all but one end", lambda: len(
            [t for t in cluster.json("task", "list", "--state", "completed")
             if f"{tmp_path}/there/" in t["cmd"] and "--dry-run" not in t["cmd"]]) == 5, seconds=60)
        copies = [copies_at(cluster, node, len(data)) for node in (first, *others)]
        assert max(copies) == 1 and sum(copies) >= 2, copies
        if not SANITIZED:  # sanitizer builds hold on to freed memory
            assert max(memory.grown()) < len(data) / 2
        cluster.kill(first)
    finally:
        stop_agents(cluster, late, signal.SIGCONT)
    out, errors = p.communicate(timeout=120 * SLOW)
    assert p.returncode == 0, errors
    assert {c["sha256"] for c in json.loads(out)["copies"]} == {sha256(data)}
    cluster.start(first)
    cluster.wait_healthy(60)


# ---- failures of the node's disk and of the delivery to an agent ----------------

# While the file $DISK_ERROR exists, writes to an upload fail with the errno in that file once the
# upload has reached 64 KiB.
FAILING_DISK = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pwrite64(int fd, const void *data, size_t len, off64_t offset) {
    char link[64], path[4096] = "";
    int error = 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (offset + len > 65536 && readlink(link, path, sizeof path - 1) > 0 &&
        strstr(path, "/uploads/") != NULL) {
        FILE *file = fopen(getenv("DISK_ERROR"), "re");
        if (file != NULL) {
            fscanf(file, "%d", &error);
            fclose(file);
        }
    }
    if (error != 0) {
        errno = error;
        return -1;
    }
    return syscall(SYS_pwrite64, fd, data, len, offset);
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset) {
    return pwrite64(fd, data, len, offset);
}
"""
PADDING = "# padding\n" * 100_000  # makes a script so long that the client uploads it


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    """One node with the FAILING_DISK, and one agent."""
    c = Cluster(nodes=1, agents=1)
    c.env.update(preload(tmp_path_factory.mktemp("disk"), FAILING_DISK),
                 DISK_ERROR=str(c.dir / "disk-error"))
    with c:
        yield c


@pytest.mark.parametrize("error, message", [
    (errno.ENOSPC, "the disk of node n1 is nearly full"),
    (errno.EIO, "node n1 can't write to its disk: Input/output error"),
], ids=["full", "broken"])
def test_the_disk_fails_during_an_upload(single, tmp_path, error, message):
    """The copy fails with the cause and keeps the old file. It succeeds once the disk works."""
    data = os.urandom(MIB)
    (tmp_path / "new").write_bytes(data)
    (tmp_path / "target").write_text("old")
    args = (tmp_path / "new", f":{tmp_path}/target")
    fault = Path(single.env["DISK_ERROR"])
    fault.write_text(str(error))
    try:
        r = with_enough_time(lambda limit: single.nl("cp", "--all", *args, "--patience", limit),
                             lambda r: r.returncode == 0 or message in r.stderr, seconds=SLOW)
    finally:
        fault.unlink()
    assert r.returncode == 1 and message in r.stderr, r
    assert (tmp_path / "target").read_text() == "old"
    assert cp(single, *args)["succeeded"] == 1
    assert (tmp_path / "target").read_bytes() == data


class InputAgent(JournalAgent):
    """An agent that collects its task's input. The test answers each request to open the input."""

    hello = {"input": True}

    def __init__(self, cluster, agent_id):
        super().__init__(cluster, agent_id)
        self.opens, self.cancels, self.received, self.ended = [], [], b"", False

    def on_input_open(self, request):
        self.opens.append(request.input_open)

    def on_input_data(self, request):
        piece = request.input_data
        if piece.offset != len(self.received):
            self.wrong.append(f"input at {piece.offset} after {len(self.received)} bytes")
        self.received += piece.data
        self.ended = piece.end

    def on_input_close(self, request):
        pass

    def on_task_cancel(self, request):
        self.cancels.append(request.task_id)
        self.jobs[request.task_id].result = T.TaskResult(kind=T.TaskResult.CANCELLED)
        self.say_result(request.task_id)

    def answer(self, number, **fields):
        wait_for(f"request {number} to open the input", lambda: len(self.opens) >= number)
        self.say(input_taken=T.InputTaken(sub=self.opens[number - 1].sub, **fields))


def submit_script(cluster, agent):
    r = cluster.nl("run", agent.agent_id, "--detach", "--", "-", input=PADDING)
    assert r.returncode == 0, r.stderr
    return r.stdout.strip()


def assert_delivered(cluster, agent, task, number):
    """Accepts the rest of the input after request `number`, and checks that it is complete."""

    def complete():
        agent.answer(number, taken=len(agent.received), limit=2 * MIB)
        return agent.ended

    wait_for("the end of the input", complete)
    agent.finish(task)
    assert cluster.wait_task(task)["state"] == "completed"
    assert agent.received == PADDING.encode()
    assert (agent.starts, agent.cancels) == ([task], [])
    assert len({request.writer for request in agent.opens}) == 1


def test_delivery_resumes_after_the_agent_was_unavailable(single):
    """The node continues at the offset that the agent reports, and does not restart the task."""
    agent = InputAgent(single, "resumes").join("n1")
    task = submit_script(single, agent)
    agent.answer(1, limit=5000)
    wait_for("the first bytes", lambda: len(agent.received) == 5000)
    agent.received = agent.received[:3000]  # the rest never reached the task
    agent.answer(1, end=T.InputTaken.AWAY)
    agent.answer(2, end=T.InputTaken.AWAY)
    assert_delivered(single, agent, task, 3)
    agent.leave()
    single.nl("agent", "delete", agent.agent_id, "--force")


def test_delivery_survives_a_disconnect_without_quorum():
    """The node cannot record the disconnect, so it still owns an agent that has no stream."""
    with Cluster(agents=0) as cluster:
        agent = InputAgent(cluster, "returns").join("n1")
        task = submit_script(cluster, agent)
        agent.answer(1, limit=5000)
        wait_for("the first bytes", lambda: len(agent.received) == 5000)
        others = [cluster.node(name)["pid"] for name in ("n2", "n3")]
        try:
            for pid in others:
                os.kill(pid, signal.SIGSTOP)
            agent.leave()
            with pytest.raises(grpc.RpcError):  # no write can commit
                request = C.CreateAgentTokenRequest(agent_id="other")
                cluster.control("n1").CreateAgentToken(request, timeout=1)
        finally:
            for pid in others:
                os.kill(pid, signal.SIGCONT)
        agent.join("n1")
        assert_delivered(cluster, agent, task, 2)
        agent.leave()


def test_refused_input_cancels_the_task(single):
    """The task does not wait forever for its input, and it shows the agent's reason."""
    agent = InputAgent(single, "refuses").join("n1")
    task = submit_script(single, agent)
    agent.answer(1, end=T.InputTaken.REFUSED, message="too many writers")
    shown = single.wait_task(task)
    assert (shown["state"], shown["reason"]) == ("cancelled", "too many writers")
    assert (agent.starts, agent.received) == ([task], b"")
    agent.leave()
    single.nl("agent", "delete", agent.agent_id, "--force")
