"""`nodelink agent upgrade` on a host whose agent is a released one."""

import pathlib
import shutil

import pytest

from harness import BIN, wait_for
from machine import impossible
from upgrade_fleet import CONFIG, PROGRAM, Fleet, fleet, mark, runs_build, truncate  # noqa: F401
from upgrading import old, version_of  # noqa: F401
from versions import LAST_COMMIT

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())


def install(bins: pathlib.Path, hosts: Fleet) -> None:
    epoch = hosts.json("agent", "show", "h1")["epoch"]
    hosts.canary.path(PROGRAM).unlink()
    shutil.copy(bins / "nodelink-agent", hosts.canary.path(PROGRAM))
    hosts.canary.run("systemctl", "restart", "nodelink-agent")
    wait_for("a new stream", lambda: hosts.json("agent", "show", "h1")["epoch"] > epoch)
    hosts.wait_for_work("h1")


@pytest.mark.parametrize("old", ["a35e927", "7b52d3c", LAST_COMMIT], indirect=True)
def test_released_agent_is_restored_and_then_upgraded(
    old: pathlib.Path, fleet: Fleet  # noqa: F811
) -> None:
    then, now = (version_of(bins).partition("+")[0] for bins in (old, BIN))
    install(old, fleet)

    r = fleet.upgrade(fleet.repack(truncate), "h1")
    assert r.returncode == 1 and f"restored version {then}" in r.stderr, r.stderr
    fleet.wait_for_work("h1")
    r = fleet.upgrade(fleet.repack(mark("new build")), "h1")
    assert r.returncode == 0 and f"upgraded from {then}" in r.stdout, r
    assert f" to {now}" in r.stdout and runs_build(fleet, "h1", "new build")


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_a_failed_upgrade_undoes_an_edit_that_cannot_connect(
    old: pathlib.Path, fleet: Fleet  # noqa: F811
) -> None:
    """The restored agent has no earlier settings to fall back on, so it would stay offline."""
    install(old, fleet)
    fleet.canary.path("/var/lib/nodelink-agent/proven-connection").unlink()
    config, before = fleet.canary.path(CONFIG), fleet.installed("h1")
    wrong = config.read_text().replace(":7000", ":1") + "servers-only = true\n"
    config.write_text(wrong)
    assert fleet.upgrade(fleet.repack(mark("new build")), "h1").returncode != 0
    fleet.wait_for_work("h1")
    assert fleet.installed("h1") == before
    assert fleet.canary.path(f"{CONFIG}.rejected").read_text() == wrong
