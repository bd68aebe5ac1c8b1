"""`nodelink agent upgrade` on a host whose agent is a released one."""

import pathlib
import shutil

import pytest

from harness import BIN
from machine import impossible
from upgrade_fleet import PROGRAM, Fleet, fleet, mark, runs_build, truncate  # noqa: F401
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
