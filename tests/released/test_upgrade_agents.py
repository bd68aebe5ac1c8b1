"""`nodelink agent upgrade` on a host whose agent is a released one."""

import pathlib
import shutil

import pytest

from harness import BIN, wait_for
from machine import impossible
from upgrade_fleet import (CONFIG, PROGRAM, Fleet, fleet, mark, runs_build,  # noqa: F401
                           truncate)
from upgrading import old, version_of  # noqa: F401


@pytest.mark.skipif(impossible() != "", reason=impossible())
@pytest.mark.parametrize("old", ["a35e927"], indirect=True)
def test_released_agent_is_restored_and_then_upgraded(
    old: pathlib.Path, fleet: Fleet  # noqa: F811
) -> None:
    fleet.canary.path(PROGRAM).unlink()
    shutil.copy(old / "nodelink-agent", fleet.canary.path(PROGRAM))
    fleet.canary.run("systemctl", "restart", "nodelink-agent")
    fleet.wait_for_work("h1")

    r = fleet.upgrade(fleet.repack(truncate), ".version<0.2")
    assert r.returncode == 1 and "restored version 0.1.0" in r.stderr, r.stderr
    fleet.wait_for_work("h1")
    r = fleet.upgrade(fleet.repack(mark("new build")), ".version<0.2")
    new = version_of(BIN).partition("+")[0]
    assert r.returncode == 0 and f"upgraded from 0.1.0 to {new}" in r.stdout, r.stderr
    assert runs_build(fleet, "h1", "new build")


@pytest.mark.skipif(impossible() != "", reason=impossible())
@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_upgrade_and_rollback_keep_the_host_connected(
    old: pathlib.Path, fleet: Fleet  # noqa: F811
) -> None:
    def restart_as(bins: pathlib.Path) -> str:
        """Returns the error that the agent then reports."""
        epoch = fleet.json("agent", "show", "h1")["epoch"]
        fleet.canary.path(PROGRAM).unlink()
        shutil.copy(bins / "nodelink-agent", fleet.canary.path(PROGRAM))
        fleet.canary.run("systemctl", "restart", "nodelink-agent")
        wait_for("a new stream", lambda: fleet.json("agent", "show", "h1")["epoch"] > epoch)
        fleet.wait_for_work("h1")
        return fleet.json("agent", "show", "h1")["config_error"]

    config, state = fleet.canary.path(CONFIG), fleet.canary.path("/var/lib/nodelink-agent")
    good = config.read_text()
    assert restart_as(BIN) == ""
    config.write_text(good + "typo\n")
    assert restart_as(old) != ""  # it has read the new agent's copy

    # The released agent saves no credentials, and runs on its copy if a path is wrong.
    (state / "proven-connection").unlink()
    config.write_text(good.replace("token-file = ", "token-file = /absent"))
    assert "token-file" in restart_as(old) and "token-file" in restart_as(BIN)
    config.write_text(good)
    assert restart_as(old) == ""

    # Neither version can connect with this edit, so the rollback has to undo it.
    (state / "proven-connection").unlink()
    before, wrong = fleet.installed("h1"), good.replace(":7000", ":1") + "servers-only = true\n"
    config.write_text(wrong)
    assert fleet.upgrade(fleet.repack(mark("third build")), "h1").returncode != 0
    fleet.wait_for_work("h1")
    assert fleet.installed("h1") == before
    assert fleet.canary.path(f"{CONFIG}.rejected").read_text() == wrong

    r = fleet.upgrade(fleet.repack(mark("fourth build")), "h1")
    assert r.returncode == 0 and runs_build(fleet, "h1", "fourth build"), r.stderr
    assert restart_as(old) == ""
