"""Nodes notice that another node has failed, and tell its agents on their standby connections."""

import os
import signal
from collections.abc import Iterator

import pytest

import partition
from harness import SLOW, Cluster, stubs, wait_for
from standby_agents import SWITCH, log, wait_standbys

HINT = "the other nodes have lost contact with this node"
# The long ping interval leaves the hint as the first sign of a failure. The election timeout, which
# is also the silence after which a node is gone, tolerates a busy machine.
SETS = [
    "agent-ping-interval=1m",
    f"election-timeout={SLOW}s",
    "leaderless-grace=10m",
    "rebalance-after=0",
]
Lab = tuple[Cluster, partition.Net]


@pytest.fixture(scope="module")
def module_lab() -> Iterator[Lab]:
    cluster, net = partition.cluster_with_net(agents=1, sets=SETS)
    try:
        yield cluster, net
    finally:
        net.heal()
        cluster.close()
        net.close()


@pytest.fixture
def lab(module_lab: Lab) -> Iterator[Lab]:
    cluster, net = module_lab
    wait_for("no gone node", lambda: not any(gone(cluster, n) for n in cluster.names()))
    wait_standbys(cluster, 1)
    yield cluster, net
    net.heal()


def members(cluster: Cluster, node: str) -> list:
    request = stubs()["control"].GetStatusRequest()
    return list(cluster.control(node).GetStatus(request, timeout=10).members)


def gone(cluster: Cluster, node: str) -> set[str]:
    """Returns the nodes that `node` considers gone."""
    return {m.name for m in members(cluster, node) if m.gone}


def wait_silence(cluster: Cluster, node: str, peers: list[str]) -> None:
    """Waits until `node` has not heard the peers for twice the time after which a node is gone."""

    def silent() -> bool:
        seen = [m.last_seen_ms for m in members(cluster, node) if m.name in peers]
        return min(seen) > 2000 * SLOW

    wait_for("the silence", silent)


def test_an_agent_leaves_a_silent_node_on_the_hint(lab: Lab) -> None:
    """The node is a follower, so the leader marks it down before it counts as gone."""
    cluster, _ = lab
    owner, before = cluster.owner("a1"), log(cluster, "a1")
    leader = next(name for name in cluster.names() if name != owner)
    wait_for("the transfer", lambda: cluster.nl("node", "lead", leader).returncode == 0)
    pid = cluster.node(owner)["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_for("the takeover", lambda: log(cluster, "a1").count(SWITCH) > before.count(SWITCH))
        for line in (HINT, "the node does not respond"):
            assert log(cluster, "a1").count(line) > before.count(line)
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for("the registration", lambda: cluster.owner("a1") != owner)
    assert cluster.nl("run", "a1", "--", "true").returncode == 0


def test_one_cut_link_makes_no_node_gone(lab: Lab) -> None:
    cluster, net = lab
    net.cut(("n1", "n2"), ("n2", "n1"))
    wait_silence(cluster, "n1", ["n2"])
    wait_for("no gone node", lambda: not any(gone(cluster, n) for n in cluster.names()))


def test_an_isolated_node_accuses_nobody(lab: Lab) -> None:
    cluster, net = lab
    net.isolate("n3")
    wait_silence(cluster, "n3", ["n1", "n2"])
    assert gone(cluster, "n3") == set()
    wait_for("the verdict", lambda: gone(cluster, "n1") == gone(cluster, "n2") == {"n3"})
