"""Upgrades running clusters of released programs, which scripts/build-released builds."""

import pathlib
import re
import shutil

import pytest

import released
import upgrading
from harness import BIN, Cluster, Evidence, has_local_tls, wait_for
from supervisor_replacement import check_replacement
from upgrading import (AGENTS, check_rolling_upgrade, restart, stop_and_upgrade_nodes,
                       upgrade_agents, version_of)

old = upgrading.old


def test_rolling_upgrade_and_rollback_under_load(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """Guarantees P1, P2 and P12: no task is lost, run twice or misreported, and replicas agree."""
    check_rolling_upgrade(old, tmp_path)


@pytest.mark.parametrize("old", released.releases(), indirect=True)
def test_nodes_are_stopped_and_upgraded(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """Guarantees P1, P2 and P12 for the procedure that every release supports. One task has ended
    before the upgrade, one ends while the nodes are down, and one ends after the upgrade."""
    def submit(agent: str, code: int) -> str:
        script = (f"echo before; until [ -e {tmp_path}/end-{agent} ]; do sleep 0.2; done; "
                  f"echo after; exit {code}")
        task = cluster.submit(agent, evidence.command(agent, script))
        cluster.wait_task(task, states={"running"})
        return task

    evidence = Evidence(tmp_path)
    cluster = Cluster(tls=has_local_tls(old))
    cluster.bin = old
    with cluster:
        tasks = [submit(agent, code) for code, agent in enumerate(AGENTS)]
        (tmp_path / "end-a1").touch()
        cluster.wait_task(tasks[0])
        stop_and_upgrade_nodes(cluster, meanwhile=(tmp_path / "end-a2").touch)
        cluster.wait_task(tasks[1])
        assert cluster.task(tasks[2])["state"] == "running"
        r = cluster.nl("run", "--all", "--no-prefix", "--", "echo old")
        assert (r.returncode, r.stdout) == (0, "old\n" * len(AGENTS)), r.stderr

        restart(cluster, "a3", BIN)
        (tmp_path / "end-a3").touch()
        cluster.wait_task(tasks[2])
        upgrade_agents(cluster)
        for code, task in enumerate(tasks):
            assert cluster.task(task)["exit_code"] == code
            assert cluster.nl("task", "logs", task).stdout == "before\nafter\n"
        assert evidence.starts() == dict.fromkeys(AGENTS, 1)
        r = cluster.nl("run", "a1", "--as", "nobody", "-i", "--", "cat", input="new")
        assert (r.returncode, r.stdout) == (0, "new"), r.stderr
        cluster.verify()


def test_downgrade_with_the_backup(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    backup = tmp_path / "before-upgrade.backup"
    cluster = Cluster(agents=1)
    cluster.bin = old
    with cluster:
        task = cluster.submit("a1", "exit 3")
        cluster.wait_task(task)
        assert cluster.nl("backup", backup).returncode == 0
        for name in (*cluster.names(), "a1"):
            restart(cluster, name, BIN)
        for name in cluster.names():
            cluster.kill(name)
        cluster.bin = old
        flags: list[str] = []
        for name in cluster.names():
            shutil.rmtree(cluster.dir / name / "data")
            r = released.call(old / "nodelinkd", "restore", backup,
                              "--config", cluster.dir / name / "nodelinkd.conf", *flags)
            assert r.returncode == 0, r.stdout + r.stderr
            flags = flags or re.findall(r"--incarnation \w+", r.stdout + r.stderr)[0].split()
            cluster.start(name)
        wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0, 60)
        assert cluster.task(task)["exit_code"] == 3
        cluster.verify()


def test_released_supervisor_is_replaced(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """The released supervisor is replaced without losing a task. After a downgrade, the released
    agent works with the journal that the new supervisor wrote."""
    with Cluster(nodes=1, agents=1) as cluster:
        restart(cluster, "a1", old)
        cluster.bin = BIN
        # This build has the number of the last release until that number is raised. The supervisor
        # is replaced in both cases, because the link process compares the program files.
        then, now = (version_of(bins).partition("+")[0] for bins in (old, BIN))
        for operator, selects in (("<", then != now), ("=", then == now)):
            r = cluster.nl("run", f".version{operator}{now}", "--dry-run")
            assert (r.returncode, r.stdout) == ((0, "a1\n") if selects else (126, "")), r
        assert check_replacement(cluster, tmp_path, BIN) == version_of(old)
        restart(cluster, "a1", old)
        wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)
