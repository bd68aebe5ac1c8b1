"""Followers replace a killed leader without waiting for the election timeout."""

import pytest

from harness import Cluster, wait_for
from node_control import pin_leader


@pytest.mark.parametrize("tls", [True, False])
def test_killed_leader_is_replaced_before_the_timeout(tls: bool) -> None:
    """Guarantee P10 (bounded failover). With this timeout, a regular election would take 100 s."""
    with Cluster(agents=0, tls=tls) as cluster:
        leader = cluster.leader()
        pin_leader(cluster, leader, sorted(set(cluster.names()) - {leader}))
        assert cluster.leader() == leader
        term = cluster.status()["term"]
        cluster.kill(leader)
        wait_for("a new leader", lambda: cluster.status()["leader"] not in (None, "", leader), 20)
        assert cluster.status()["term"] == term + 1
        assert "the leader refuses connections" in cluster.logs(lines=1000)
