"""Runs that wait for a lock start in the order of their arrival."""

import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from deployments import Balancer
from harness import Cluster, stubs, wait_for

Client = subprocess.Popen[str]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, agents=1) as c:
        yield c


@pytest.fixture
def lb(cluster: Cluster, tmp_path: Path) -> Balancer:
    """A run holds the lock `web` until the test calls release."""
    balancer = Balancer(cluster, tmp_path)
    balancer.set("hold-first-a1")
    balancer.start("run", "a1", "--lock", "web", "--", balancer.command("first"))
    balancer.wait_for("first a1")
    return balancer


def release(lb: Balancer) -> None:
    lb.unset("hold-first-a1")
    wait_for("a free lock",
             lambda: all(run["finished_ms"] for run in lb.cluster.json("run", "list")))


def join(lb: Balancer, version: int, limit: str = "2m") -> Client:
    client: Client = lb.cluster.spawn("run", "a1", "--lock", "web", "--wait-for-lock", limit, "--",
                                      lb.command("deploy", str(version)), text=True)
    assert client.stderr is not None and "waiting: lock web" in client.stderr.readline()
    return client


def finish(client: Client, code: int = 0) -> str:
    _, errors = client.communicate(timeout=90)
    assert client.returncode == code, errors
    return errors


def versions(lb: Balancer) -> list[int]:
    return [int(line.split()[2]) for line in lb.lines("deploy")]


def test_the_order_survives_the_leader(lb: Balancer) -> None:
    clients = [join(lb, version) for version in range(1, 6)]
    leader = lb.cluster.leader()
    lb.cluster.kill(leader)
    lb.unset("hold-first-a1")
    for client in clients:
        finish(client)
    lb.cluster.start(leader)
    lb.cluster.wait_healthy()
    assert versions(lb) == [1, 2, 3, 4, 5]


def test_a_killed_waiter_does_not_block_the_others(lb: Balancer) -> None:
    gone, last = [join(lb, 1), join(lb, 2)], join(lb, 3)
    for client in gone:
        client.kill()
        client.communicate()
    lb.unset("hold-first-a1")
    finish(last)
    assert versions(lb) == [3]


def test_a_waiter_that_was_overtaken_does_not_start(lb: Balancer) -> None:
    sleeper, later = join(lb, 1), join(lb, 2)
    sleeper.send_signal(signal.SIGSTOP)
    try:
        lb.unset("hold-first-a1")
        finish(later)
    finally:
        sleeper.send_signal(signal.SIGCONT)
    assert "a later run has overtaken it" in finish(sleeper, 125)
    assert versions(lb) == [2]


def test_a_waiter_that_gives_up_frees_its_place_at_once(lb: Balancer) -> None:
    finish(join(lb, 1, "1s"), 125)
    interrupted = join(lb, 2)
    interrupted.terminate()
    interrupted.communicate(timeout=30)
    release(lb)
    lb.nl("run", "a1", "--lock", "web", "--", "true")
    assert versions(lb) == []


def ask_for_lock(cluster: Cluster, run_id: str) -> bool:
    """Asks once, as a program of an earlier release does. Returns whether the run has started."""
    request = stubs()["runs"].CreateRunRequest(
        run_id=run_id, wait_for_lock=True,
        plan={"agents": ["a1"], "lock": "web", "spec": {"cmd": "true"}})
    return bool(cluster.control("n1").CreateExtendedRun(request).HasField("run"))


def test_a_run_that_does_not_wait_cannot_overtake(lb: Balancer) -> None:
    lb.set("hold-deploy-a1")
    waiter = join(lb, 1)
    lb.unset("hold-first-a1")

    def is_deploying() -> bool:
        assert "lock web is" in lb.nl("run", "a1", "--lock", "web", "--", "true", code=125).stderr
        return versions(lb) == [1]

    wait_for("the waiting run", is_deploying)
    lb.unset("hold-deploy-a1")
    finish(waiter)


def test_a_program_that_changes_its_run_id_does_not_wait_behind_itself(lb: Balancer) -> None:
    assert not any(ask_for_lock(lb.cluster, f"try-{n}") for n in range(3))
    release(lb)
    assert ask_for_lock(lb.cluster, "try-last")
    lb.nl("run", "follow", "try-last")
