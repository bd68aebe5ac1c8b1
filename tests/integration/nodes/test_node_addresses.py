"""The procedures under "Change the addresses of all nodes" in docs/guides/nodes.md, with TLS."""

import pathlib
import re
import shutil
import signal
from collections.abc import Iterator

import pytest
from harness import SLOW, Evidence, wait_for
from node_hosts import Nodes
from node_setup import run

NEW_HOSTS = {"n1": "127.0.1.1", "n2": "127.0.1.2", "n3": "127.0.1.3"}


@pytest.fixture
def nodes(tmp_path: pathlib.Path) -> Iterator[Nodes]:
    nodes = Nodes(tmp_path, tuple(NEW_HOSTS))
    try:
        nodes.start_agent()
        nodes.ok("run", "a1", "--task-id", "before", "--", "echo kept")
        yield nodes
    finally:
        nodes.close()


def renumber(nodes: Nodes, name: str) -> None:
    nodes.places[name] = nodes.places[name].replace("127.0.0.1", NEW_HOSTS[name])


def set_value(file: pathlib.Path, key: str, value: str) -> None:
    text, count = re.subn(rf"(?m)^{key} = .*$", f"{key} = {value}", file.read_text())
    assert count == 1, f"{file} does not set {key}"
    file.write_text(text)


def wait_healthy(nodes: Nodes) -> None:
    nodes.ok("status", "--wait", "healthy", "--timeout", f"{60 * SLOW:.0f}s")


def check_works_at_new_addresses(nodes: Nodes) -> None:
    wait_healthy(nodes)
    hosts = {name: node["grpc_address"].split(":")[0] for name, node in nodes.list().items()}
    assert hosts == NEW_HOSTS
    assert nodes.ok("logs", "before") == "kept\n"
    assert nodes.ok("run", "a1", "--wait-for-agent", "90s", "--", "echo after") == "after\n"
    nodes.ok("cluster", "verify")


def test_one_node_at_a_time(nodes: Nodes, tmp_path: pathlib.Path) -> None:
    """Neither the agent nor the client is reconfigured, and a running task is not disturbed."""
    evidence, go = Evidence(tmp_path), tmp_path / "go"
    command = evidence.command("long", f"until [ -e {go} ]; do sleep 0.1; done; echo done")
    task = nodes.ok("run", "-d", "a1", "--", command).strip()
    for name in NEW_HOSTS:
        renumber(nodes, name)
        nodes.ok("node", "move", f"{name}={nodes.places[name]}", "--dir", nodes.directory)
        nodes.running[name].terminate()  # under systemd, `nodelinkd setup` does this
        nodes.ends(name)
        nodes.set_up(name)
        nodes.start(name)
        wait_healthy(nodes)
        assert nodes.ok("run", "a1", "--wait-for-agent", "90s", "--", "echo up") == "up\n"
    go.touch()
    assert nodes.ok("logs", "-f", task) == "done\n" and evidence.starts() == {"long": 1}
    check_works_at_new_addresses(nodes)


def restore(nodes: Nodes, backup: pathlib.Path) -> None:
    incarnation: list[str] = []
    for name in NEW_HOSTS:
        nodes.kill(name)
    for name in NEW_HOSTS:
        shutil.rmtree(nodes.data(name))
        done = run("nodelinkd", "restore", backup, "--config", nodes.conf(name), *incarnation)
        assert done.returncode == 0, done.stderr
        incarnation = incarnation or re.findall(r"(--incarnation) (\w+)", done.stdout)[0]
    for name in NEW_HOSTS:
        nodes.start(name)


@pytest.mark.parametrize("membership_changed", [False, True])
def test_all_nodes_at_once(nodes: Nodes, membership_changed: bool) -> None:
    if membership_changed:
        nodes.add("n4")
        nodes.ok("node", "remove", "n4")
        nodes.ends("n4")
    authority = ["--ca", nodes.directory / "ca.pem", "--ca-key", nodes.directory / "ca.key"]
    # Renew the certificates before the move. The renewed ones must not override those that are
    # issued later for the new addresses.
    nodes.ok("cert", "renew", "--dir", nodes.directory)

    old = [nodes.address(name) for name in NEW_HOSTS]
    for name in NEW_HOSTS:
        renumber(nodes, name)
    new = [nodes.address(name) for name in NEW_HOSTS]
    set_value(nodes.root / "a1/etc/agent.conf", "servers", ",".join(old + new))
    nodes.agent.send_signal(signal.SIGHUP)
    backup = nodes.root / "backup"
    nodes.ok("backup", backup)
    for name in NEW_HOSTS:
        nodes.running[name].terminate()
        nodes.ends(name)

    members = []
    for number, (name, host) in enumerate(NEW_HOSTS.items(), start=1):
        _, raft, grpc, _ = nodes.places[name].split(":")
        members.append(f"{name}/{number}/{host}:{raft}/{host}:{grpc}")
    for name, host in NEW_HOSTS.items():
        conf = nodes.conf(name)
        nodes.ok("cert", "issue", name, host, "--replace", "--dir", nodes.directory, *authority)
        for suffix in (".pem", ".key"):
            shutil.copyfile(nodes.directory / f"{name}{suffix}", conf.parent / f"node{suffix}")
        set_value(conf, "members", ",".join(members))
        set_value(conf, "http-listen", f"{host}:{nodes.places[name].split(':')[3]}")
        nodes.start(name)
    set_value(nodes.root / "config/nodelink/clusters/prod/cluster.conf", "addresses", ",".join(new))

    if membership_changed:
        wait_for("the log message", lambda: "this node was moved" in nodes.log("n1"))
        restore(nodes, backup)
    check_works_at_new_addresses(nodes)
    assert ("this node was moved" in nodes.log("n1")) == membership_changed
    nodes.ok("cert", "renew", "--dir", nodes.directory)
