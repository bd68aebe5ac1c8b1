"""A schedule that runs at boot, during and after the upgrade from feature version 16."""

import pytest

from harness import BIN, Cluster, wait_for
from notifications import do
from reboots import reboot, wait_hosts
from upgrading import old, restart  # noqa: F401


@pytest.mark.parametrize("old", ["acedf23"], indirect=True)
def test_the_upgrade_frees_the_hosts_behind_a_paused_one(old, tmp_path):  # noqa: F811
    log = tmp_path / "log"
    log.touch()

    def runs():
        return c.json("run", "list", "--schedule", "up")

    c = Cluster(nodes=3, agents=2)
    c.bin = old
    with c:
        do(c, "schedule", "add", "up", "--all", "--when", "boot", "--lock", "up", "--",
           f"echo $NODELINK_AGENT_ID >>{log}")
        last = c.leader()
        for node in c.names():
            if node != last:
                restart(c, node, BIN)
        while c.leader() == last:
            restart(c, last, old)
        # A new leader must propose commands that the old node applies in the same way.
        reboot(c, "a2")
        wait_for("the run on a2", lambda: [run for run in runs() if run["finished_ms"]])
        do(c, "agent", "pause", "a1")
        reboot(c, "a1")
        wait_for("the run that waits for a1", lambda: len(runs()) == 2)
        reboot(c, "a2")
        c.verify()
        restart(c, last, BIN)
        wait_for("a2's second turn", lambda: log.read_text().split() == ["a2", "a2"])
        wait_hosts(c, "up", "ok", done=1, due=1)
        do(c, "agent", "resume", "a1")
        wait_hosts(c, "up", "ok", done=2)
        assert log.read_text().split() == ["a2", "a2", "a1"]
        c.verify()
