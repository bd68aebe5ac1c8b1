"""Copies, output and standard input use the full bandwidth of a high-latency link, within a memory
budget."""

import contextlib
import os
import subprocess

import pytest

from delay_proxy import DelayProxy, far_agent
from harness import Cluster, new_id, sha256, wait_for
from prometheus import figures

MIB = 1 << 20
ROUND_TRIP = 0.2
ENDLESS_OUTPUT = "cat /dev/zero"
ENDLESS_INPUT = "cat >/dev/null"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=1, agent_sets=["spool-task-max=16MiB"]) as c:
        yield c


def granted(cluster):
    nodes = map(cluster.node, cluster.names())
    return sum(figures(node)["nodelink_transfer_window_bytes"] for node in nodes)


def other_node(cluster, agent):
    return next(name for name in cluster.names() if name != cluster.owner(agent))


@contextlib.contextmanager
def streaming(cluster, *args):
    """A nodelink command with endless input, whose output is discarded."""
    with open("/dev/zero", "rb") as zeros:
        client = subprocess.Popen([cluster.bin / "nodelink", *args], env=cluster.env, stdin=zeros,
                                  stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        client.kill()
        client.wait()


def assert_fills(cluster, link, direction, agent, address, *command):
    task = new_id()
    with streaming(cluster, "run", "--addr", address, "--task-id", task, agent, *command):
        wait_for("1 MiB in flight", lambda: link.peak[direction] >= MIB)
        wait_for("a grant from the budget", lambda: granted(cluster) > 0)
    cluster.nl("task", "cancel", task)
    cluster.wait_task(task)
    wait_for("the return of the grant", lambda: granted(cluster) == 0)


@pytest.mark.parametrize("direction, command", [("down", ["--", ENDLESS_OUTPUT]),
                                                ("up", ["-i", "--", ENDLESS_INPUT])])
def test_far_client(cluster, direction, command):
    with DelayProxy(cluster.addr(other_node(cluster, "a1")), ROUND_TRIP) as link:
        assert_fills(cluster, link, direction, "a1", link.address, *command)


def test_far_agent(cluster):
    with far_agent(cluster, "far", "n1", ROUND_TRIP) as link:
        assert_fills(cluster, link, "up", "far", cluster.addr("n1"), "--", ENDLESS_OUTPUT)
        assert_fills(cluster, link, "down", "far", cluster.addr("n1"), "-i", "--", ENDLESS_INPUT)
    assert cluster.nl("agent", "delete", "far").returncode == 0


def test_upload_of_a_far_client(cluster, tmp_path):
    with DelayProxy(cluster.addr("n1"), ROUND_TRIP) as link:
        with streaming(cluster, "cp", "--addr", link.address, "--all", "-", f":{tmp_path}/copy"):
            wait_for("1 MiB in flight", lambda: link.peak["up"] >= MIB)
    wait_for("the return of the grant", lambda: granted(cluster) == 0)


def test_without_a_budget(tmp_path):
    """With transfer-memory-max=0, every stream keeps its smallest flow-control window, and must
    still arrive complete through two nodes. The agent's spool holds only part of the output, so the
    agent must be told how much the reader has consumed."""
    data = os.urandom(4 * MIB)
    with Cluster(agents=1, sets=["transfer-memory-max=0"],
                 agent_sets=["spool-task-max=1MiB"]) as cluster:
        with DelayProxy(cluster.addr(other_node(cluster, "a1")), 0.02) as link:
            r = cluster.nl("run", "--addr", link.address, "-i", "a1", "--", "cat", input=data,
                           text=False)
            assert r.returncode == 0 and sha256(r.stdout) == sha256(data), r.stderr
            r = cluster.nl("cp", "--addr", link.address, "--all", "-", f":{tmp_path}/copy",
                           input=data, text=False)
            assert r.returncode == 0 and (tmp_path / "copy").read_bytes() == data, r.stderr
            assert link.peak["up"] < 0.6 * MIB  # the window plus one message
