"""Tests `nodelink agent upgrade` on two systemd machines. h1 is upgraded first, as the canary. h2
also runs the node."""

import contextlib
import json
import pathlib
import shutil
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import upgrade_fleet
from debian_packages import output
from harness import BIN, SLOW, wait_for
from machine import Machine, impossible
from upgrade_fleet import CONFIG, GUARD, PROGRAM, Fleet, mark, runs_build, truncate

fleet = upgrade_fleet.fleet

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

WORK = "/var/lib/nodelink-agent/upgrade/current"
CANNOT_CONNECT = """#!/bin/sh
[ "$1" = --version ] || set -- "$@" --servers 127.0.0.1:1 --servers-only
rm -f /var/lib/nodelink-agent/proven-connection
exec /usr/bin/nodelink-agent.real "$@"
"""
EXITS_AT_ONCE = '#!/bin/sh\n[ "$1" = --version ] && echo nodelink-agent 9.0 || exit 2\n'
RPM = """Name: nodelink-agent
Version: 9
Release: 1
Summary: test
License: none
AutoReqProv: no
%global __os_install_post %{nil}
%description
%install
install -D %{program} %{buildroot}/usr/bin/nodelink-agent
%files
/usr/bin/nodelink-agent
"""


def test_upgrade_under_a_task(fleet: Fleet) -> None:
    release = fleet.canary.run(PROGRAM, "--version").stdout.split()[1].partition("+")[0]
    wait = "until [ -e /tmp/end ]; do sleep 0.5; done"
    fleet.nl("run", "h2", "--task-id", "long", "-d", "--", wait)
    r = fleet.upgrade(fleet.repack(mark("second build")), "--all", "-o", "json")
    assert r.returncode == 0, r.stdout + r.stderr
    assert json.loads(r.stdout)["succeeded"] == 2 and f"upgraded from {release}" in r.stdout
    assert runs_build(fleet, "h1", "second build")
    assert not fleet.canary.path(f"{WORK}/../package.deb").exists()
    assert fleet.canary.unit(GUARD)["LoadState"] == "not-found"

    assert fleet.json("agent", "show", "h2")["restart_pending"]
    fleet.other.path("/tmp/end").touch()
    wait_for("the new supervisor", lambda: not fleet.json("agent", "show", "h2")["restart_pending"])
    assert runs_build(fleet, "h2", "second build")
    wait_for("the task", lambda: fleet.json("task", "show", "long")["state"] == "completed")


def exit_at_once(program: pathlib.Path) -> None:
    program.write_text(EXITS_AT_ONCE)


def never_connect(program: pathlib.Path) -> None:
    shutil.copy(program, f"{program}.real")
    program.write_text(CANNOT_CONNECT)


@pytest.mark.parametrize("damage, reason", [
    (truncate, "the new program does not run"),
    (exit_at_once, "version 9.0 did not connect"),
    (never_connect, "did not connect"),
])
def test_bad_program_stops_at_the_canary(
    fleet: Fleet, damage: Callable[[pathlib.Path], None], reason: str
) -> None:
    before, other = fleet.installed("h1"), fleet.other.unit("nodelink-agent")["MainPID"]
    r = fleet.upgrade(fleet.repack(damage), "--all")
    print(r.stdout, r.stderr)
    assert r.returncode == 1 and "0 of 2 succeeded" in r.stderr
    fleet.wait_for_work("h1")
    assert reason in fleet.canary.path(f"{WORK}/log").read_text()
    assert fleet.installed("h1") == before
    assert fleet.other.unit("nodelink-agent")["MainPID"] == other


def test_host_whose_new_settings_fail_is_skipped(fleet: Fleet) -> None:
    before, config = fleet.installed("h1"), fleet.canary.path(CONFIG)
    good = config.read_text()
    config.write_text(good.replace(":7000", ":1"))
    fleet.canary.run("systemctl", "reload", "nodelink-agent")
    wait_for("the report", lambda: fleet.json("agent", "show", "h1")["config_error"])
    r = fleet.upgrade(fleet.repack(mark("third build")), "h1")
    config.write_text(good)
    fleet.canary.run("systemctl", "reload", "nodelink-agent")
    wait_for("the repair", lambda: not fleet.json("agent", "show", "h1")["config_error"])
    assert r.returncode != 0 and "skipping 1 of 1 hosts" in r.stderr, r.stderr
    assert fleet.installed("h1") == before


@pytest.mark.parametrize("event, reason", [
    ("cancel", "the cluster could not run a command"),
    ("crash", "it was interrupted"),
])
def test_unconfirmed_upgrade_is_undone(fleet: Fleet, event: str, reason: str) -> None:
    """The guard service rolls back an upgrade that was not confirmed. If the guard service crashes,
    it starts again, as it does after a reboot."""
    before, started = fleet.installed("h1"), fleet.canary.path(f"{WORK}/started")
    shutil.rmtree(fleet.canary.path(WORK), ignore_errors=True)
    package = fleet.repack(mark("unconfirmed"))
    with ThreadPoolExecutor(1) as pool:
        upgrade = pool.submit(fleet.upgrade, package, "h1")
        wait_for("the guard", started.exists)
        assert fleet.canary.unit(GUARD)["UnitFileState"] == "enabled"
        if event == "cancel":
            fleet.nl("run", "cancel", fleet.json("run", "list")[0]["id"])
        else:
            log = fleet.canary.path(f"{WORK}/install.log")
            wait_for("the installation", lambda: log.exists() and "Setting up" in log.read_text(),
                     120)
            find = ("pidof", "apt-get")
            wait_for("its end", lambda: fleet.canary.run(*find, check=False).returncode != 0, 120)
            fleet.canary.run("systemctl", "kill", "--signal=KILL", GUARD)
        assert upgrade.result().returncode != 0
    fleet.wait_for_work("h1")
    assert reason in fleet.canary.path(f"{WORK}/log").read_text()
    assert fleet.installed("h1") == before


def test_mistakes_change_nothing(fleet: Fleet) -> None:
    pid, good = fleet.canary.unit("nodelink-agent")["MainPID"], "/packages/nodelink-agent.deb"
    for args, message in {
        (good,): "no agents given",
        ("/etc/passwd", "h1"): "is not a .deb, .rpm or .tar.gz package",
        ("/packages/none", "h1"): "can't read the package",
        (good, "h1", "--batch", "0"): "expected batch sizes",
    }.items():
        r = fleet.upgrade(*args)
        assert r.returncode == 2 and message in r.stderr, r.stderr
    r = fleet.upgrade(good, "--all", "--dry-run")
    assert r.stdout == "h1\nh2\n" and "batch 2" in r.stderr, r.stderr
    r = fleet.upgrade("/packages/nodelink.deb", "h1")
    assert r.returncode == 1 and "is not a package of nodelink-agent" in r.stderr, r.stderr

    config = fleet.canary.path(CONFIG)
    text = config.read_text()
    config.write_text(text + "spool-kept = 7d\n")
    assert fleet.canary.run("systemctl", "reload", "nodelink-agent", check=False).returncode != 0
    wait_for("the report", lambda: fleet.json("agent", "show", "h1")["config_error"])
    r = fleet.upgrade(good, "h1")
    assert r.returncode == 1 and "spool-kept: no such setting" in r.stderr, r.stderr
    config.write_text(text)
    fleet.canary.run("systemctl", "reload", "nodelink-agent")
    assert fleet.canary.unit("nodelink-agent")["MainPID"] == pid


def test_self_test(tmp_path_factory: pytest.TempPathFactory) -> None:
    command = [BIN / "nodelink-agent", "selftest", tmp_path_factory.mktemp("t") / "state"]
    r = subprocess.run(command, capture_output=True, text=True, timeout=60 * SLOW)
    assert (r.returncode, r.stdout) == (0, "self-test: ok\n"), r.stderr
    r = subprocess.run(command, capture_output=True, text=True, timeout=60 * SLOW)
    assert r.returncode == 2 and "name a new directory" in r.stderr


def test_unavailable_hosts_are_skipped(fleet: Fleet) -> None:
    """h0 has never connected and h1 runs without root. Both come before h2."""
    unit = "/etc/systemd/system/nodelink-agent.service.d"

    def restart_canary_as(user: str) -> None:
        supervisor = fleet.canary.path("/var/lib/nodelink-agent/supervisor.pid").read_text().strip()
        fleet.canary.run("systemctl", "stop", "nodelink-agent")
        wait_for("its end", lambda: not fleet.canary.path(f"/proc/{supervisor}").exists())
        fleet.canary.run("sh", "-ec", f"""
            mkdir -p {unit}; printf '[Service]\\nUser={user}\\n' >{unit}/user.conf
            chown -R {user} /etc/nodelink /var/lib/nodelink-agent
            systemctl daemon-reload; systemctl start nodelink-agent""")
        fleet.wait_for_work("h1")

    package = fleet.repack(mark("without h0"))
    fleet.nl("agent", "token", "create", "h0", "--out", "/tmp/h0")
    restart_canary_as("nobody")
    try:
        r = fleet.upgrade(package, "--all")
    finally:
        restart_canary_as("root")
    assert r.returncode == 1 and "1 of 3 succeeded" in r.stderr, r.stderr
    assert f"nodelink agent upgrade '{package}' 'h[0-1]'" in r.stderr, r.stderr
    assert "the copy to h1 has failed" in r.stderr, r.stderr
    wait_for("the new supervisor", lambda: not fleet.json("agent", "show", "h2")["restart_pending"])
    assert runs_build(fleet, "h2", "without h0")
    agents = fleet.json("run", "list")[0]["agents"]
    assert (agents["succeeded"], agents["not_reached"], agents["failed"]) == (1, 1, 1)

    fleet.nl("agent", "pause", "h1", "--reason", "repair")
    r = fleet.upgrade(package, "h[0-1]")
    fleet.nl("agent", "resume", "h1")
    fleet.nl("agent", "delete", "h0")
    assert r.returncode == 126 and "skipping 2 of 2 hosts" in r.stderr, r.stderr
    assert "is not connected" in r.stderr and "the agent is paused" in r.stderr, r.stderr


@contextlib.contextmanager
def mounted(machine: Machine, directory: str, script: str) -> Iterator[None]:
    machine.run("sh", "-ec", script)
    try:
        yield
    finally:
        machine.run("umount", "--lazy", directory)


def make_rpm(fleet: Fleet, directory: pathlib.Path) -> str:
    program = pathlib.Path(shutil.copy(fleet.canary.path(PROGRAM), directory))
    mark("from rpm")(program)
    (directory / "spec").write_text(RPM)
    macros = (f"_topdir {directory}", f"_dbpath {directory}/db", f"program {program}",
              "_binary_payload w0.gzdio", "_build_id_links none")
    output("rpmbuild", "-bb", *(f"--define={macro}" for macro in macros), directory / "spec")
    shutil.copy(next(directory.glob("RPMS/*/*.rpm")), fleet.other.path("/packages/new.rpm"))
    return "/packages/new.rpm"


needs_rpm = pytest.mark.skipif(not shutil.which("rpmbuild"), reason="rpmbuild is not installed")


@pytest.mark.parametrize("kind", ["deb", pytest.param("rpm", marks=needs_rpm)])
def test_full_program_disk(fleet: Fleet, kind: str, tmp_path: pathlib.Path) -> None:
    package = make_rpm(fleet, tmp_path) if kind == "rpm" else fleet.repack(mark("no room"))
    before = fleet.installed("h1")
    with mounted(fleet.canary, "/usr/bin", f"""
            mkdir /run/{kind}; mount -t tmpfs -o size=1m t /run/{kind}; cd /run/{kind}; mkdir u w
            mount -t overlay -o lowerdir=/usr/bin,upperdir=u,workdir=w t /usr/bin
            systemctl restart nodelink-agent"""):
        fleet.wait_for_work("h1")
        r = fleet.upgrade(package, "h1")
        assert r.returncode == 1 and "could not be installed" in r.stderr, r.stderr
        fleet.wait_for_work("h1")
        assert fleet.installed("h1") == before
    fleet.canary.run("systemctl", "restart", "nodelink-agent")
    fleet.wait_for_work("h1")


@needs_rpm
def test_rpm(fleet: Fleet, tmp_path: pathlib.Path) -> None:
    r = fleet.upgrade(make_rpm(fleet, tmp_path), "h1")
    assert r.returncode == 0 and runs_build(fleet, "h1", "from rpm"), r.stderr


def make_archive(
    fleet: Fleet, directory: pathlib.Path, change: Callable[[pathlib.Path], object]
) -> str:
    (directory / "bin").mkdir(exist_ok=True)
    change(pathlib.Path(shutil.copy(fleet.other.path(PROGRAM), directory / "bin")))
    with tarfile.open(fleet.other.path("/packages/new.tar.gz"), "w:gz", compresslevel=0) as archive:
        archive.add(directory / "bin/nodelink-agent", "bin/nodelink-agent")
    return "/packages/new.tar.gz"


def break_supervisor(program: pathlib.Path) -> None:
    """Changes the path of the spool to one that the supervisor cannot create."""
    data = program.read_bytes()
    assert data.count(b"%s/spool\0") == 1
    program.write_bytes(data.replace(b"%s/spool\0", b"/proc/%s\0"))


def test_archive(fleet: Fleet, tmp_path: pathlib.Path) -> None:
    package = make_archive(fleet, tmp_path, mark("from tar"))
    r = fleet.upgrade(package, "h2")
    assert r.returncode == 1 and "installs to /usr/local/bin" in r.stderr, r.stderr

    old, directory = fleet.other.path(PROGRAM).read_bytes(), fleet.other.path("/usr/local/bin")
    fleet.other.run("mount", "-t", "tmpfs", "-o", f"size={len(old) * 3 // 2}", "t",
                    "/usr/local/bin")
    fleet.other.run("cp", PROGRAM, "/usr/local/bin")
    unit = "/usr/lib/systemd/system/nodelink-agent.service"
    fleet.other.run("sed", "-i", "s,/usr/bin/nodelink,/usr/local/bin/nodelink,", unit)
    fleet.other.run("sh", "-c", "systemctl daemon-reload; systemctl restart nodelink-agent")
    fleet.wait_for_work("h2")

    def assert_restored(package: str, reason: str) -> None:
        r = fleet.upgrade(package, "h2")
        assert r.returncode == 1 and reason in r.stderr, r.stderr
        fleet.wait_for_work("h2")
        assert [file.name for file in directory.iterdir()] == ["nodelink-agent"]
        assert (directory / "nodelink-agent").read_bytes() == old

    assert_restored(package, "No space left on device")

    # The host is busy, so it keeps its old supervisor. The disk has no room for a third program.
    fleet.other.run("mount", "-o", f"remount,size={len(old) * 5 // 2}", "/usr/local/bin")
    wait = "until [ -e /tmp/idle ]; do sleep 0.5; done"
    fleet.nl("run", "h2", "--task-id", "busy", "-d", "--", wait)
    assert_restored(make_archive(fleet, tmp_path, break_supervisor), "the supervisor of version")
    fleet.other.path("/tmp/idle").touch()
    wait_for("the task", lambda: fleet.json("task", "show", "busy")["state"] == "completed")

    r = fleet.upgrade(make_archive(fleet, tmp_path, mark("from tar")), "h2")
    assert r.returncode == 0 and runs_build(fleet, "h2", "from tar"), r.stderr
    assert [file.name for file in directory.iterdir()] == ["nodelink-agent"]
