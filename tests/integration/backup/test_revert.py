"""Guarantee P21 (a restore starts nothing by itself): nodes that are reverted to a disk snapshot
repeat no work, and catch up."""

import pathlib
import shutil
import subprocess

from backups import saved_before_its_time
from harness import SLOW, Cluster, Evidence, alive, wait_for
from node_control import data_dir, log_of, others
from run_helpers import show, wait_run


def snapshot(cluster: Cluster, name: str) -> None:
    data = data_dir(cluster, name)
    shutil.rmtree(data.with_name("snapshot"), ignore_errors=True)
    cluster.local("pause", name)
    shutil.copytree(data, data.with_name("snapshot"))
    cluster.local("resume", name)


def revert(cluster: Cluster, name: str) -> None:
    data = data_dir(cluster, name)
    cluster.kill(name)
    shutil.rmtree(data)
    data.with_name("snapshot").rename(data)
    cluster.start(name)


def held(cluster: Cluster, kind: str) -> set[str]:
    return {work["id"] for work in cluster.json("hold", "list")["held"] if work["kind"] == kind}


def test_rollout_is_held_and_not_repeated(evidence: Evidence, tmp_path: pathlib.Path) -> None:
    gate = tmp_path / "gate"
    with Cluster(nodes=1, agents=3) as cluster:
        command = evidence.command(
            "$NODELINK_AGENT_ID",
            f"until [ $NODELINK_AGENT_ID != a3 -o -e {gate} ]; do sleep 0.05; done; echo done")
        cluster.kill("a1")
        r = cluster.nl("run", "--all", "--batch", "1", "--wait-for-agent", "1h", "--detach",
                       "--", command)
        assert r.returncode == 0, r.stderr
        run = r.stdout.strip()
        snapshot(cluster, "n1")
        cluster.start("a1")
        wait_for("the last step runs", lambda: "a3" in evidence.starts())
        # Restart a2 too, so that it must read the work done since the snapshot from its journal on
        # disk.
        cluster.kill("a2")
        revert(cluster, "n1")
        cluster.start("a2")
        wait_for("all report it", lambda: held(cluster, "agent") == {"a1", "a2", "a3"})
        assert show(cluster, run)["held"]
        assert "revert of the nodes" in cluster.nl("status").stdout
        assert "Were the nodes reverted?" in log_of(cluster, "n1")
        assert cluster.nl("run", "--all", "--", "true").returncode == 0  # new work is not held
        assert cluster.task(f"{run}-1")["held"] and alive(evidence.pid("a3"))

        cluster.json("hold", "release")
        wait_for("the last step", lambda: cluster.nl("task", "show", f"{run}-3").returncode == 0)
        gate.touch()
        wait_run(cluster, run, "completed")
        assert evidence.starts() == {"a1": 1, "a2": 1, "a3": 1}
        assert cluster.nl("task", "logs", f"{run}-2").stdout == "done\n"
        assert cluster.json("hold", "list")["count"] == 0


def test_one_time_schedule_runs_once(evidence: Evidence) -> None:
    with Cluster(nodes=1, agents=2) as cluster:
        def completed() -> list[dict]:
            return cluster.json("run", "list", "--schedule", once, "--state", "completed")

        once = saved_before_its_time(cluster, evidence, lambda: snapshot(cluster, "n1"))
        wait_for("it runs", completed)
        revert(cluster, "n1")
        wait_for("its task is held", lambda: held(cluster, "task"))
        assert held(cluster, "agent") == {"a1"} and not held(cluster, "run")
        cluster.json("hold", "release")
        wait_for("the earlier result is recorded", completed)
        assert evidence.starts() == {once: 1}


def test_follower_catches_up() -> None:
    with Cluster(agents=1, sets=["election-timeout=3s"]) as cluster:
        leader = cluster.leader()
        follower = others(cluster, leader)[0]
        snapshot(cluster, follower)
        cluster.wait_task(cluster.submit("a1", "true"))
        cluster.verify()
        revert(cluster, follower)
        cluster.wait_healthy()
        cluster.verify()
        assert "a node lost entries" in log_of(cluster, leader)
        assert cluster.json("hold", "list")["count"] == 0


def test_waiting_client_reports_the_hold(tmp_path: pathlib.Path) -> None:
    errors = tmp_path / "stderr"
    with Cluster(nodes=1, agents=1) as cluster, errors.open("w") as stderr:
        snapshot(cluster, "n1")
        cluster.wait_task(cluster.submit("a1", "true"))
        cluster.kill("a1")
        revert(cluster, "n1")
        client = subprocess.Popen(
            [cluster.bin / "nodelink", "run", "a1", "--wait-for-agent", "1h", "--", "true"],
            env=cluster.env, stdin=subprocess.DEVNULL, stderr=stderr)
        try:
            wait_for("the task waits", lambda: cluster.json("task", "list"))
            cluster.start("a1")
            wait_for("the client reports it", lambda: "is on hold" in errors.read_text())
            cluster.json("hold", "release")
            assert client.wait(timeout=30 * SLOW) == 0
        finally:
            client.kill()
            client.wait()


def test_client_that_saw_lost_data_names_the_revert() -> None:
    with Cluster(nodes=1, agents=1) as cluster:
        snapshot(cluster, "n1")
        # Add more Raft log entries than the node writes by itself after the revert, so that the
        # client has seen a higher index than the reverted node has.
        for _ in range(20):
            cluster.wait_task(cluster.submit("a1", "true"))
        client = cluster.spawn("run", "a1", "--", "echo started; sleep 600", bufsize=0)
        try:
            assert client.stdout.readline() == b"started\n"
            revert(cluster, "n1")
            stderr = client.communicate(timeout=90 * SLOW)[1].decode()
        finally:
            client.kill()
        assert client.returncode == 127, stderr
        assert "reverted or restored" in stderr and "no quorum" not in stderr, stderr
