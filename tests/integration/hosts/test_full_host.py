"""Guarantee P11 (disk faults): a host with a full disk can be repaired, and task output does not
fill the disk."""

import os
import pathlib
import resource
import shutil
import signal
import subprocess
from collections.abc import Iterator

import pytest
from harness import Cluster, Evidence, alive, files_below, new_id, wait_for
from host_disk import MIB, RESERVE, cluster_with_disk, fill, free_bytes
from http_client import Api


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with cluster_with_disk(100 * MIB, nodes=1) as c:
        yield c


def stop_agent(cluster: Cluster, how: int = signal.SIGTERM) -> None:
    supervisor = int((cluster.dir / "a1/lock").read_text())
    cluster.kill("a1")
    os.kill(supervisor, how)
    wait_for("the supervisor's exit", lambda: not alive(supervisor))


def disk_low(cluster: Cluster) -> bool:
    return cluster.json("agent", "show", "a1")["disk_low"]


def test_repair_after_restarts(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    evidence = Evidence(tmp_path)
    assert not disk_low(cluster)
    for how in (signal.SIGTERM, signal.SIGKILL):
        fill(cluster)
        stop_agent(cluster, how)
        junk = fill(cluster)  # also use up the space that the agent released
        cluster.start("a1")
        fill(cluster)
        done = cluster.nl("run", "a1", "--", evidence.command(how.name, "echo ok"))
        assert (done.returncode, done.stdout) == (0, "ok\n"), done.stderr
    assert evidence.starts() == {"SIGTERM": 1, "SIGKILL": 1}
    assert disk_low(cluster)
    assert "low on space" in cluster.nl("agent", "show", "a1").stdout
    assert "low on disk space: 1 (a1)" in cluster.nl("status").stdout
    assert b"\nnodelink_agents_disk_low 1\n" in Api(cluster, "n1").get("/metrics").body
    done = cluster.nl("run", "a1", "-t", "--", f"echo before; rm -r {junk}; echo after")
    assert (done.returncode, done.stdout.split()) == (0, ["before", "after"]), done.stderr
    assert not junk.exists()


def test_the_warning_follows_the_disk(cluster: Cluster) -> None:
    junk = fill(cluster, RESERVE // 2)
    wait_for("the warning", lambda: disk_low(cluster))
    shutil.rmtree(junk)
    wait_for("its end", lambda: not disk_low(cluster))


def test_output_leaves_the_reserve_and_streams_leave_the_disk(cluster: Cluster) -> None:
    command = f"head -c {60 * MIB} /dev/zero"
    assert len(cluster.nl("ssh", "a1", command, text=False).stdout) == 60 * MIB
    assert not files_below(cluster.dir / "a1/spool")
    failed = cluster.submit("a1", "seq 300000; exit 1")
    cluster.wait_task(failed)
    assert len(cluster.nl("run", "a1", "--", command, text=False).stdout) == 60 * MIB
    assert free_bytes(cluster) > RESERVE - MIB
    assert len(cluster.nl("logs", failed).stdout.split()) == 300000


def test_a_failure_outlasts_spool_keep_and_a_restart() -> None:
    with Cluster(nodes=1, agents=1, agent_sets=["spool-keep=1s"]) as cluster:
        failed = cluster.submit("a1", "seq 100000; exit 1")
        cluster.wait_task(failed)
        stop_agent(cluster)
        cluster.start("a1")
        succeeded = cluster.submit("a1", "seq 100000")
        wait_for("the expiry", lambda: "are gone" in cluster.nl("logs", succeeded).stderr)
        assert len(cluster.nl("logs", failed).stdout.split()) == 100000


def test_unread_private_output_survives_a_restart(cluster: Cluster) -> None:
    tasks = {n: cluster.submit("a1", f"seq {n}", options=["--private"]) for n in (2000000, 10)}
    for task in tasks.values():
        cluster.wait_task(task)
    tasks[20] = cluster.submit("a1", "seq 20", options=["--private"])
    cluster.wait_task(tasks[20])
    stop_agent(cluster)
    cluster.start("a1")
    for n, task in tasks.items():
        exact = cluster.nl("logs", task).stdout == "".join(f"{i + 1}\n" for i in range(n))
        assert exact, n


def test_an_unattended_command_ends_and_records_its_loss(cluster: Cluster) -> None:
    fill(cluster)
    task = cluster.wait_task(cluster.submit("a1", f"head -c {20 * MIB} /dev/zero"), 120)
    logs = cluster.nl("logs", task["id"])
    assert task["output_lost"] and task["output_lost_bytes"] + len(logs.stdout) == 20 * MIB
    assert f"bytes 0 to {task['output_lost_bytes']} are gone" in logs.stderr


def test_output_that_fits_nowhere_fails_the_client(cluster: Cluster) -> None:
    supervisor = int((cluster.dir / "a1/lock").read_text())
    resource.prlimit(supervisor, resource.RLIMIT_FSIZE, (4 * MIB, 4 * MIB))
    task = new_id()
    done = cluster.nl("run", "a1", "--task-id", task, "--", f"head -c {6 * MIB} /dev/zero")
    missing = 6 * MIB - len(done.stdout)
    assert done.returncode == 1 and f"{missing} bytes are missing" in done.stderr
    assert cluster.task(task)["output_lost_bytes"] == missing
    assert f"{missing} bytes of output" in cluster.nl("task", "show", task).stdout
    assert "are gone" in cluster.nl("logs", task).stderr


@pytest.mark.parametrize("private", [False, True])
def test_a_blocked_background_writer_fails_the_client(cluster: Cluster, private: bool) -> None:
    if not private:
        fill(cluster)
    task = new_id()
    args = ["run", "a1", "--task-id", task, *(["--private"] if private else [])]
    args += ["--", f"head -c {200 * MIB} /dev/zero & sleep 1"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [cluster.bin / "nodelink", *args],
        env=cluster.env,
        stdin=subprocess.DEVNULL,
        stdout=pipe,
        stderr=pipe,
    ) as client:
        record = cluster.wait_task(task)
        stdout, stderr = client.communicate()
    assert len(stdout) == record["stdout_bytes"] < 200 * MIB
    assert client.returncode == 1 and b"its size is unknown" in stderr, stderr
    assert record["output_lost"]
    assert "a background process" in cluster.nl("task", "show", task).stdout


def test_output_that_is_lost_with_the_supervisor_is_reported(
    cluster: Cluster, tmp_path: pathlib.Path
) -> None:
    def start(*options: str, then: str = "") -> str:
        task = cluster.submit("a1", f"seq 1000; {then} exec sleep 600", options=options)
        wait_for("its output", lambda: cluster.nl("logs", task).stdout.endswith("1000\n"))
        return str(task)

    on_disk, private = start(), start("--private")
    go = tmp_path / "go"
    partly = start(then=f"until [ -e {go} ]; do sleep 0.1; done; seq 9000;")
    fill(cluster)
    in_memory = start()
    go.touch()
    wait_for("more output", lambda: cluster.nl("logs", partly).stdout.endswith("9000\n"))
    stop_agent(cluster, signal.SIGKILL)
    cluster.start("a1")
    for task in (private, in_memory):
        assert cluster.wait_task(task)["output_lost"]
        assert "from byte 0 on is no longer available" in cluster.nl("logs", task).stderr
        assert "from byte 9 on is no" in cluster.nl("logs", task, "--from", 9).stderr
        assert Api(cluster, "n1").get(f"/v1/tasks/{task}/output").status == 410
    assert cluster.wait_task(partly)["output_lost"]
    tail = cluster.nl("logs", partly, "--tail", 1)
    assert len(tail.stdout.split()) == 1 and "its size is unknown" in tail.stderr
    assert not cluster.wait_task(on_disk)["output_lost"]
    logs = cluster.nl("logs", on_disk)
    assert (len(logs.stdout.split()), logs.stderr) == (1000, "")
