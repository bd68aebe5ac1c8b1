"""Runs `nodelinkd init` and `nodelinkd setup` on a machine with a real systemd."""

import json

import pytest
from machine import Machine
from systemd_units import PREFIX, install, write

ADDRESS = "10.9.8.7"
UNITS = "/lib/systemd/system"
JOURNAL = ["systemd-journald.service", "systemd-journald.socket", "systemd-journald-dev-log.socket"]


@pytest.fixture
def machine(tmp_path):
    """A machine with the node's IP address, a journal and the programs, but no configuration."""
    tree = tmp_path / "machine"
    tree.mkdir(0o755)
    install(tree)
    with open("/etc/passwd") as known:
        write(tree, "etc/passwd", known.read() + "nodelink:x:901:901::/nonexistent:/bin/false\n")
    wanted = tree / "units/sysinit.target.wants"
    wanted.mkdir(parents=True)
    (tree / "var/log/journal").mkdir(parents=True)
    for unit in JOURNAL:
        write(tree, f"units/{unit}", open(f"{UNITS}/{unit}").read())
        (wanted / unit).symlink_to(f"/units/{unit}")
    with Machine(tree, ["/etc/systemd/system", f"{PREFIX}/lib/systemd/system"]) as m:
        m.run("ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo")
        m.run("ip", "link", "set", "lo", "up")
        yield m
        print(m.said.decode(errors="replace"), m.run("systemctl", "status", check=False).stdout)


def run(machine, program, *args):
    return machine.run(f"{PREFIX}/bin/{program}", *args, env={"HOME": "/run/operator"}, check=False)


def init(machine, *more):
    node = f"--node=n1={ADDRESS}"
    made = run(machine, "nodelinkd", "init", "--name=prod", node, *more, "--dir=/root/prod")
    assert made.returncode == 0, made.stderr


def set_up(machine, *more):
    return run(machine, "nodelinkd", "setup", "/root/prod/n1.node", *more)


def is_healthy(machine):
    """Checks the cluster's health with the command from docs/guides/nodes.md."""
    status = run(machine, "nodelink", "status", "--wait", "healthy", "-o", "json")
    return status.returncode == 0 and json.loads(status.stdout)["health"] == "healthy"


def state(machine):
    unit = machine.unit("nodelinkd")
    return unit["UnitFileState"], unit["ActiveState"]
