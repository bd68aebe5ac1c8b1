"""`join` exits with 0 only if the host can connect to the cluster that the command names."""

import contextlib
import subprocess

import pytest
from harness import BIN, SLOW
from joined_hosts import Host
from node_hosts import Nodes


@pytest.fixture
def nodes(tmp_path):
    with contextlib.closing(Nodes(tmp_path)) as cluster:
        yield cluster


def token_of(nodes):
    return nodes.ok("agent", "join-token").strip()


def test_a_deleted_agent_can_take_another_name(nodes, tmp_path):
    host = Host(nodes, tmp_path, "web-1")
    assert host.join(token_of(nodes)).returncode == 0
    nodes.ok("agent", "delete", "web-1")
    host.name = "web-2"
    r = host.join(token_of(nodes))
    assert r.returncode == 0 and "previous identity, agent web-1" in r.stdout, r
    host.name = "web-3"
    r = host.join(token_of(nodes))
    assert r.returncode == 0 and "--name was ignored" in r.stderr, r
    assert [agent["id"] for agent in nodes.json("agent", "list")] == ["web-2"]


def test_an_agent_of_another_cluster_is_left_unchanged(nodes, tmp_path):
    host = Host(nodes, tmp_path, "web-1")
    assert host.join(token_of(nodes)).returncode == 0
    with contextlib.closing(Nodes(tmp_path / "other")) as other:
        r = host.join(token_of(other), server=other.address("n1"))
        assert r.returncode == 1 and "another cluster" in r.stderr, r
    assert host.join(token_of(nodes)).returncode == 0


def test_wait_for_a_cluster_that_starts_later(nodes, tmp_path):
    host, token = Host(nodes, tmp_path, "web-1"), token_of(nodes)
    nodes.kill("n1")
    assert host.join(token, "--wait", "100ms").returncode == 1
    command = [BIN / "nodelink-agent", *host.command(token, "--wait", f"{60 * SLOW}s")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as join:
        assert "waiting for the cluster" in join.stderr.readline()
        nodes.start("n1")
        assert join.wait() == 0
    assert [agent["id"] for agent in nodes.json("agent", "list")] == ["web-1"]
