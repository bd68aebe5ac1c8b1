"""Builds a TLS cluster on bare machines with ten commands, and joins fifty hosts with one command
each. Then upgrades the packages of all machines under load.

Each node's machine runs its own systemd (machine.py) and is attached to one switch, which is a
network namespace. The fifty hosts are directories, and their agents run in that namespace."""

import collections
import concurrent.futures
import contextlib
import json
import re
import shutil
import signal
import subprocess

import pytest

from debian_packages import SEARCHED, dpkg, fill, packages, with_version  # noqa: F401: a fixture
from harness import BIN, HERE, SLOW, wait_for
from machine import Machine, impossible
from virtual_switch import Switch

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

NODES = {"n1": "10.66.0.1", "n2": "10.66.0.2", "n3": "10.66.0.3"}
HOSTS = 50
HOME = {"HOME": "/run/operator"}  # an operator without any client configuration


@pytest.fixture(scope="module")
def cluster(packages, tmp_path_factory):  # noqa: F811
    """Provides the switch, the machines by name, and the number of commands that setup took."""
    root = tmp_path_factory.mktemp("machines")
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(Switch())
        made = {}
        for name, address in NODES.items():
            tree = root / name
            tree.mkdir()
            fill(tree, packages)
            made[name] = stack.enter_context(Machine(tree, [f"/{s}" for s in SEARCHED]))
            switch.plug(name, made[name], address)
        yield switch, made, make_cluster(made)


def make_cluster(machines):
    """Sets up the cluster with the ten commands that an operator would type."""
    first, typed = machines["n1"], 0
    for machine in machines.values():
        dpkg(machine, "--install", "/packages/nodelinkd.deb", "/packages/nodelink.deb")
        typed += 1
    nodes = [f"--node={name}={address}" for name, address in NODES.items()]
    first.run("nodelinkd", "init", "--name=prod", *nodes, "--dir=/root/prod", env=HOME)
    typed += 1
    for name, machine in machines.items():
        if name != "n1":
            shutil.copy(first.path(f"/root/prod/{name}.node"), machine.path(f"/root/{name}.node"))
            typed += 1
        file = f"/root/{'prod/' if name == 'n1' else ''}{name}.node"
        machine.run("nodelinkd", "setup", file, env=HOME)
        typed += 1
    first.run("nodelink", "status", "--wait", "healthy", "--timeout", f"{60 * SLOW}s", env=HOME)
    return typed + 1


def join(switch, token, directory):
    """Runs `nodelink-agent join` for a host, then starts the agent as its service would."""
    dirs = ["--dir", directory / "etc", "--state-dir", directory / "state", "--no-start"]
    line = [BIN / "nodelink-agent", "join", "10.66.0.1,10.66.0.2", "--token", token, *dirs]
    joined = subprocess.run(switch.command(*line), capture_output=True, text=True)
    assert joined.returncode == 0, joined.stderr
    with open(directory / "log", "w") as log:
        agent = [BIN / "nodelink-agent", "--config", directory / "etc/agent.conf"]
        return subprocess.Popen(switch.command(*agent), stdout=log, stderr=log)


def test_from_nothing_to_fifty_hosts(cluster, tmp_path):
    switch, nodes, typed = cluster
    assert typed <= 10

    def nl(*args):
        return nodes["n1"].run("nodelink", *args, env=HOME).stdout

    token = nl("agent", "join-token", "--uses", str(HOSTS), "--label", "role=web").strip()
    directories = [tmp_path / f"host{i}" for i in range(HOSTS)]
    for directory in directories:
        directory.mkdir()
    agents = []
    try:
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            agents = list(pool.map(lambda d: join(switch, token, d), directories))

        def connected():
            return json.loads(nl("status", "-o", "json"))["agents"]["connected"] == HOSTS

        wait_for("all hosts are there", connected, 60)
        done = nl("run", "--all", "-l", "role=web", "--", "echo", "here")
        assert len(re.findall("here$", done, re.MULTILINE)) == HOSTS
    finally:
        for agent in agents:
            agent.send_signal(signal.SIGQUIT)
        for agent in agents:
            agent.wait(30 * SLOW)


# ---- upgrades ------------------------------------------------------------------------

PROGRAMS = ("nodelinkd", "nodelink", "nodelink-agent")
RATE = 50


def join_as_service(machine, token):
    """Joins with one command, and checks that the agent's service is running and enabled."""
    dpkg(machine, "--install", "/packages/nodelink-agent.deb")
    joined = machine.run("nodelink-agent", "join", "10.66.0.1,10.66.0.2", "--token", token)
    unit = machine.unit("nodelink-agent")
    assert (unit["UnitFileState"], unit["ActiveState"]) == ("enabled", "active"), joined.stdout
    return re.search(r"the agent (\S+) of", joined.stdout)[1]


def begin_load(switch, first, agents):
    prod = first.path("/root/prod")
    addresses = ",".join(f"{address}:7000" for address in NODES.values())
    arguments = [addresses, prod / "ca.pem", prod / "admin.token", ",".join(agents), RATE]
    command = switch.command("/usr/bin/python3", HERE / "load.py", *arguments)
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def upgrade_all(nodes):
    """Upgrades the nodes in the order given by `node upgrade-check` (docs/guides/upgrades.md)."""
    done = []

    def following():
        question = ["nodelink", "node", "upgrade-check", "-o", "json"]
        answer = nodes["n1"].run(*question, env=HOME, check=False)
        return answer.returncode == 0 and json.loads(answer.stdout)["next"]

    for _ in nodes:
        done.append(wait_for("the next may be restarted", following, 60))
        dpkg(nodes[done[-1]], "--install", *(f"/packages/{name}-later.deb" for name in PROGRAMS))
    assert sorted(done) == sorted(nodes)


def test_packages_are_upgraded_under_load(cluster, packages, tmp_path):  # noqa: F811
    """During the upgrade, no task is lost, runs twice or returns a wrong result."""
    switch, nodes, _ = cluster
    made = nodes["n1"].run("nodelink", "agent", "join-token", "--uses", "3", env=HOME)
    agents = [join_as_service(machine, made.stdout.strip()) for machine in nodes.values()]
    for name in PROGRAMS:
        later = with_version(packages[name], "9.0", tmp_path)
        for machine in nodes.values():
            shutil.copy(later, machine.path(f"/packages/{name}-later.deb"))
    load = begin_load(switch, nodes["n1"], agents)
    try:
        upgrade_all(nodes)
        ends = json.loads(load.communicate(timeout=300 * SLOW)[0])
    finally:
        load.kill()
    assert len(ends) > RATE
    codes = {name: int(name[1:]) % 3 for name in ends}
    right = {name: ["failed" if code else "completed", code] for name, code in codes.items()}
    assert not {name: end for name, end in ends.items() if end[:2] != right[name]}
    lines = [machine.path("/var/tmp/started").read_text() for machine in nodes.values()]
    started = collections.Counter(line.split()[0] for line in "".join(lines).splitlines())
    assert started == {name: 1 for name in ends}
