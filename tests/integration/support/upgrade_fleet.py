"""Two systemd machines with packaged agents, for the tests of `nodelink agent upgrade`."""

import contextlib
import json
import pathlib
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import debian_packages
import pytest
from debian_packages import SEARCHED, TOKEN, output
from harness import BIN, ROOT, SLOW, wait_for
from machine import Machine

ADDRESSES = {"h1": "10.9.8.1", "h2": "10.9.8.2"}  # on a link between the machines' namespaces
PROGRAM, CONFIG = "/usr/bin/nodelink-agent", "/etc/nodelink/agent.conf"
GUARD = "nodelink-agent-upgrade.service"
LIMIT = f"{5 * SLOW}s"


class Fleet:
    def __init__(self, machines: dict[str, Machine], package: str, scratch: pathlib.Path) -> None:
        self.machines, self.package, self.scratch = machines, package, scratch
        self.canary, self.other = machines["h1"], machines["h2"]

    def nl(self, *args: str, check: bool = True) -> subprocess.CompletedProcess:
        env = {"NODELINK_TOKEN": TOKEN, "NODELINK_ADDR": ADDRESSES["h2"]}
        return self.other.run("nodelink", "--insecure", *args, env=env, check=check)

    def json(self, *args: str) -> Any:
        return json.loads(self.nl(*args, "-o", "json").stdout)

    def wait_for_work(self, host: str) -> None:
        """Waits until the agent runs commands and the guard service, which rolls back a failed
        upgrade, has ended."""
        unit = self.machines[host].path(f"/etc/systemd/system/{GUARD}")
        wait_for("the guard ends", lambda: not unit.exists(), 120)
        command = ("run", host, "--", "true")
        wait_for("a command", lambda: self.nl(*command, check=False).returncode == 0)

    def repack(self, change: Callable[[pathlib.Path], object]) -> str:
        """Rebuilds the agent's package after calling change(program). Returns its path on the
        client's machine."""
        tree = self.scratch / "tree"
        output("dpkg-deb", "-R", self.package, tree)
        change(tree / PROGRAM[1:])
        output("dpkg-deb", "-Znone", "--root-owner-group", "-b", tree, self.scratch / "new.deb")
        shutil.rmtree(tree)
        shutil.copy(self.scratch / "new.deb", self.other.path("/packages/new.deb"))
        return "/packages/new.deb"

    def upgrade(self, package: str, *flags: str) -> subprocess.CompletedProcess:
        return self.nl("agent", "upgrade", package, "--restore-after", LIMIT, *flags, check=False)

    def installed(self, host: str) -> str:
        """Returns the digests and modes of the files that a rollback has to restore."""
        files = f"{PROGRAM} {CONFIG} /usr/lib/systemd/system/nodelink-agent.service"
        return self.machines[host].run("sh", "-c", f"sha256sum {files}; stat -c %a {files}").stdout


def installed_dependencies(packages: dict[str, str]) -> dict[str, str]:
    """Returns the versions of the host's packages on which these packages depend."""
    fields = ",".join(output("dpkg-deb", "-f", file, "Depends") for file in packages.values())
    needed = {choice.split()[0] for choice in re.split("[,|]", fields)}
    listed = output("dpkg-query", "-W", "-f", "${db:Status-Status} ${Package} ${Version}\n")
    return {name: version for name, version in re.findall(r"(?m)^installed (\S+) (\S+)", listed)
            if name in needed}


def replace_package_database(tree: pathlib.Path, versions: dict[str, str]) -> None:
    """With the host's database, every installation would read the lists of all its files, and run
    hooks and triggers such as that of man-db."""
    for name in ("var/lib/dpkg", "var/lib/apt/lists", "etc/apt/apt.conf.d"):
        debian_packages.opaque(tree, name)
    database = tree / "var/lib/dpkg"
    for name in ("info", "updates"):
        (database / name).mkdir()
    for name in versions:
        (database / f"info/{name}.list").touch()
    (database / "status").write_text("".join(
        f"Package: {name}\nStatus: install ok installed\nVersion: {version}\n"
        "Architecture: all\nMaintainer: none\nDescription: on the host\n\n"
        for name, version in versions.items()))


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    directory = tmp_path_factory.mktemp("packages")
    packages = debian_packages.make_packages(ROOT, BIN.parent, directory, compression="none")
    dependencies = installed_dependencies(packages)
    with contextlib.ExitStack() as stack:
        machines = {}
        for name in ADDRESSES:
            tree = tmp_path_factory.mktemp(name)
            debian_packages.fill(tree, packages)
            replace_package_database(tree, dependencies)
            (tree / "etc/dpkg/dpkg.cfg.d").mkdir(parents=True)
            (tree / "etc/dpkg/dpkg.cfg.d/fast").write_text("force-unsafe-io\n")
            machines[name] = stack.enter_context(Machine(tree, [f"/{d}" for d in SEARCHED]))
        made = Fleet(machines, packages["nodelink-agent"], tmp_path_factory.mktemp("scratch"))
        peer = ("peer", "name", "eth0", "netns", made.other.first)
        output("ip", "link", "add", "eth0", "netns", made.canary.first, "type", "veth", *peer)
        for name, machine in machines.items():
            machine.run("ip", "address", "add", f"{ADDRESSES[name]}/24", "dev", "eth0")
            machine.run("ip", "link", "set", "eth0", "up")
            debian_packages.install(machine, "nodelink-agent")
            machine.path("/etc/nodelink").mkdir()
        debian_packages.install(made.other, "nodelink", "nodelinkd")
        node = debian_packages.NODE.replace("127.0.0.1", ADDRESSES["h2"])
        made.other.path("/etc/nodelink/nodelinkd.conf").write_text(node)
        secret = "/etc/nodelink/cluster.secret"
        made.other.run("sh", "-c", f"umask 77; echo s3cret of the nodes >{secret}")
        made.other.run("chown", "nodelink:", secret)
        made.other.run("systemctl", "start", "nodelinkd")
        for name, machine in machines.items():
            made.nl("agent", "token", "create", name, "--out", f"/tmp/{name}")
            shutil.copy(made.other.path(f"/tmp/{name}"), machine.path("/etc/nodelink/agent.token"))
            text = debian_packages.AGENT.replace("a1", name).replace("127.0.0.1", ADDRESSES["h2"])
            machine.path(CONFIG).write_text(text + "stable-after = 1s\n")
            machine.run("systemctl", "start", "nodelink-agent")
            made.wait_for_work(name)
        yield made


def mark(text: str) -> Callable[[pathlib.Path], object]:
    """Returns a function that appends `text` to the program, to simulate a different build."""
    return lambda program: program.write_bytes(program.read_bytes() + text.encode())


def runs_build(fleet: Fleet, host: str, text: str) -> bool:
    machine = fleet.machines[host]
    supervisor = machine.path("/var/lib/nodelink-agent/supervisor.pid").read_text().strip()
    pids = (machine.unit("nodelink-agent")["MainPID"], supervisor)
    size = str(len(text))
    return all(machine.run("tail", "-c", size, f"/proc/{p}/exe").stdout == text for p in pids)


def truncate(program: pathlib.Path) -> None:
    program.write_bytes(program.read_bytes()[: program.stat().st_size // 2])
