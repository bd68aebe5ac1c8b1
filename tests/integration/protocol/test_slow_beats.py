"""Idle agents of a large fleet get fewer heartbeats."""

from harness import Cluster, wait_for
from standby_agents import SETS, add_agent_records, configure, log, wait_standbys

STARTED, ENDED = "slow heartbeats started", "slow heartbeats ended"
CONNECTED = "connected"  # also matches "disconnected"


def is_slow(cluster: Cluster) -> bool:
    """A new stream starts with the usual heartbeats."""
    text = log(cluster, "a1")
    return text.rfind(STARTED) > max(text.rfind(ENDED), text.rfind(CONNECTED))


def test_heartbeats_are_slow_while_an_agent_of_a_large_fleet_is_idle() -> None:
    with Cluster(agents=1, sets=SETS, agent_sets=["log-level=debug"]) as cluster:

        def count(line: str) -> int:
            return log(cluster, "a1").count(line)

        wait_standbys(cluster, 1)
        add_agent_records(cluster, 1000)
        wait_for(STARTED, lambda: count(STARTED), 90)

        started = count(STARTED)
        assert cluster.nl("run", "a1", "--", "true").returncode == 0
        wait_for("slow heartbeats after the task", lambda: count(STARTED) > started, 90)

        configure(cluster, "agent-ping-interval", "5s")
        wait_for("the explicit setting", lambda: not is_slow(cluster), 90)
