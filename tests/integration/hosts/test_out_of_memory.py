"""When memory runs out, the kernel kills tasks before the agent, and their results say so."""

import os
import pathlib
import socket
import struct
from collections.abc import Iterator

import pytest
from harness import SLOW, Cluster, new_id, wait_for

SCORE = "cat /proc/self/oom_score_adj"
CGROUPS = pathlib.Path("/sys/fs/cgroup")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[socket.socket]:
    """Listens in place of a Docker engine."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path_factory.mktemp("engine") / "socket"))
        listener.listen()
        listener.settimeout(30 * SLOW)
        yield listener


@pytest.fixture(scope="module")
def cluster(engine: socket.socket) -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1, agent_sets=[f"docker-socket={engine.getsockname()}"]) as c:
        yield c


def score_of(pid: int) -> int:
    return int(pathlib.Path(f"/proc/{pid}/oom_score_adj").read_text())


@pytest.mark.parametrize("flags", [
    pytest.param((), id="plain"),
    pytest.param(("-t",), id="terminal"),
    pytest.param(("--as", "nobody"), id="user", marks=needs_root),
    pytest.param(("--as", "nobody", "--login"), id="login", marks=needs_root),
])
def test_tasks_rank_above_the_agent(cluster: Cluster, flags: tuple[str, ...]) -> None:
    """A task sets its score while it shares the supervisor's memory, which must not change the
    supervisor's score."""
    agent = cluster.agent("a1")
    r = cluster.nl("run", "a1", *flags, "--", SCORE)
    assert r.returncode == 0, r.stderr
    task = int(r.stdout.split()[-1])
    assert task >= 0
    assert task >= max(score_of(agent["pid"]), score_of(agent["supervisor_pid"])) + 500


def test_keepers_and_copies(cluster: Cluster) -> None:
    supervisor = score_of(cluster.agent("a1")["supervisor_pid"])
    r = cluster.nl("run", "a1", "--", "cat /proc/$PPID/comm /proc/$PPID/oom_score_adj")
    assert r.stdout.split() == ["nodelink-keeper", str(supervisor)]
    r = cluster.nl("cp", "a1:/proc/self/oom_score_adj", cluster.dir / "score")
    assert r.returncode == 0, r.stderr
    assert int((cluster.dir / "score").read_text()) >= max(0, supervisor + 500)


def test_docker_helper(cluster: Cluster, engine: socket.socket) -> None:
    """The helper has no keeper, so it is started in another way."""
    with cluster.spawn("docker", "ps", "a1") as client, engine.accept()[0] as connection:
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        helper = score_of(struct.unpack("3i", credentials)[0])
        engine.close()
        connection.close()
        client.communicate(timeout=60 * SLOW)
    assert helper >= max(0, score_of(cluster.agent("a1")["supervisor_pid"]) + 500)


@pytest.fixture
def small_group() -> Iterator[pathlib.Path]:
    """A control group with 16 MiB of memory and no swap."""
    lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
    own = [line.split(":", 2)[2] for line in lines if ":memory:" in line]
    if own:
        group = CGROUPS / f"memory{own[0]}" / new_id()
        limits = {"memory.limit_in_bytes": "16M", "memory.swappiness": "0"}
    else:
        group = CGROUPS / new_id()
        limits = {"memory.max": "16M", "memory.swap.max": "0"}
    group.mkdir()
    try:
        for name, value in limits.items():
            (group / name).write_text(value)
        yield group
    finally:
        wait_for("an empty group", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


@needs_root
@pytest.mark.parametrize("start, after", [("exec ", ""), ("", "; exit $?")])
def test_the_result_names_the_cause(
    cluster: Cluster, small_group: pathlib.Path, start: str, after: str
) -> None:
    hog = "dd if=/dev/zero of=/dev/null bs=64M count=1"
    task = new_id()
    command = f"echo $$ >{small_group}/cgroup.procs; {start}{hog}{after}"
    r = cluster.nl("run", "a1", "--task-id", task, "--", command)
    assert r.returncode == 137 and "out of memory" in r.stderr, r.stderr
    assert "out of memory" in cluster.task(task)["reason"]
