"""Tests `nodelink cp --all`: the client uploads the data once, and each agent receives it from its
own node."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from harness import BIN, SANITIZED, SLOW, Cluster, sha256, wait_for
from terminal import Terminal
from test_start import data_dir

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
    r = cp(cluster, tmp_path / "large", f":{tmp_path}/there/", "--patience", "1s", code=1)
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
    p = subprocess.Popen([BIN / "nodelink", "cp", "--all", tmp_path / "file",
                          f":{tmp_path}/there/", "-o", "json"], env=env,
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
