"""Guarantee P11 (disk faults): the cluster recovers from temporary faults without an operator."""

import contextlib
import pathlib
import re
import tempfile

import pytest

from disk_faults import FAILS, HANGS, Inject, SmallDisk, needs_mount
from harness import ROOT, Cluster, adopted, alive, wait_for, with_enough_time
from node_control import back_to_health, config_of, start

UNIT = ROOT / "deploy" / "nodelinkd.service.in"


@pytest.mark.parametrize("rules", [FAILS[0], HANGS[0]], ids=["fail", "hang"])
def test_all_disks_at_once(rules: list[str]) -> None:
    assert "4" not in re.findall(r"RestartPreventExitStatus=(.*)", UNIT.read_text())[0].split()
    with adopted(), Cluster(agents=1) as cluster:
        task = cluster.submit("a1", "true")
        cluster.wait_task(task)
        with contextlib.ExitStack() as stack:
            pids = {name: cluster.node(name)["pid"] for name in cluster.names()}
            for pid in pids.values():
                stack.enter_context(Inject(pid, *rules))
            writer = stack.enter_context(cluster.spawn("agent", "join-token", "--timeout", "1m"))
            stack.callback(writer.kill)
            wait_for("a majority ends", lambda: sum(map(alive, pids.values())) <= 1)
            *majority, last = sorted(pids, key=lambda name: alive(pids[name]))
            assert [cluster.exit_code(name) for name in majority] == [4, 4]
            # The leader can end before it sends the entry. The last node then has nothing to write
            # until a majority is back.
            for name in majority:
                cluster.start(name)
            assert cluster.exit_code(last) == 4
        back_to_health(cluster, last)
        assert cluster.task(task)["state"] == "completed"


@needs_mount
def test_backup_on_a_full_disk(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "disk").mkdir()
    with SmallDisk(tmp_path / "disk") as disk:
        monkeypatch.setattr(tempfile, "tempdir", str(disk.dir))
        with Cluster(nodes=1, agents=0) as cluster:
            disk.leave(0)
            r = with_enough_time(
                lambda limit: cluster.nl("backup", tmp_path / "backup", "--patience", limit),
                lambda r: r.returncode == 0 or "no room" in r.stderr, seconds=2)
            assert r.returncode != 0 and "no room for a snapshot" in r.stderr, r.stderr
            assert not (tmp_path / "backup").exists()
            disk.clear()
            disk.leave(32 << 20)  # too little to accept cluster writes, but enough for a backup
            r = cluster.nl("backup", tmp_path / "backup")
            assert r.returncode == 0, r.stderr


@needs_mount
def test_start_on_a_full_disk(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "disk").mkdir()
    with SmallDisk(tmp_path / "disk") as disk:
        monkeypatch.setattr(tempfile, "tempdir", str(disk.dir))
        with Cluster(nodes=1, agents=0) as cluster:
            cluster.kill("n1")
            disk.leave(0)
            r = start("--config", config_of(cluster, "n1"))
            disk.clear()
            assert r.returncode == 4 and "stopped at once" not in r.stderr, r.stderr
            cluster.start("n1")
            cluster.wait_healthy()
