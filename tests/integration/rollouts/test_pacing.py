"""Large runs are paced, and a stalled node is not mistaken for a failed one."""

import contextlib
import json
import os
import signal
from collections.abc import Iterator

import pytest

from harness import Cluster, wait_for

HOSTS = 330  # more than one Raft command starts, and more than 100 for each node
# No timeout ends a stream while a test has stopped a process.
TIMEOUTS = ["agent-ping-interval", "node-down-after", "leaderless-grace", "disconnect-grace"]
SETS = [f"{name}=10m" for name in TIMEOUTS] + ["standbys-max=0"]
Fleet = tuple[Cluster, int]


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.fixture(scope="module")
def module_fleet() -> Iterator[Fleet]:
    with Cluster(agents=0, sets=SETS) as c:
        agents = c.spawn("bench", "agents", "--agents", HOSTS, "--hold", "30m")
        try:
            yield c, agents.pid
        finally:
            agents.kill()
            agents.communicate()


@pytest.fixture
def fleet(module_fleet: Fleet) -> Fleet:
    c, _ = module_fleet
    wait_for("the agents", lambda: c.status()["agents"]["connected"] == HOSTS, 120, every=0.3)
    return module_fleet


def test_silent_hosts_do_not_use_up_the_window(fleet: Fleet) -> None:
    """Two runs start on all hosts although none answers. Both succeed when the hosts continue."""
    c, pid = fleet
    start = ("run", "bench-*", "--detach", "--wait-for-agent=10m", "-o", "json", "--", "true")

    def counts(state: str) -> list[int]:
        return [c.json("run", "show", run)["agents"][state] for run in runs]

    with stopped(pid):
        runs = [json.loads(c.nl(*start).stdout)["run"] for _ in range(2)]
        wait_for("all tasks", lambda: counts("running") == [HOSTS, HOSTS], 120, every=0.3)
    wait_for("all results", lambda: counts("succeeded") == [HOSTS, HOSTS], 120, every=0.3)


def test_a_stalled_node_gets_more_time(fleet: Fleet) -> None:
    """The other nodes see that its host still acknowledges their packets."""
    c, _ = fleet
    leader = c.leader()
    node = next(name for name in c.names() if name != leader)

    def notices() -> int:
        lines = [line for path in c.log_files() for line in path.read_text().splitlines()]
        return sum("may only be busy" in line and f"node={node}" in line for line in lines)

    before = notices()
    with stopped(c.node(node)["pid"]):
        wait_for("the log line", lambda: notices() > before, 120)
