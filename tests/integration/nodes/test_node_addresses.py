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


def issue_certificate(nodes: Nodes, name: str) -> None:
    authority = ["--ca", nodes.directory / "ca.pem", "--ca-key", nodes.directory / "ca.key"]
    nodes.ok("cert", "issue", name, NEW_HOSTS[name], "--replace", "--dir", nodes.directory,
             *authority)
    for suffix in (".pem", ".key"):
        shutil.copyfile(nodes.directory / f"{name}{suffix}",
                        nodes.conf(name).parent / f"node{suffix}")


def configure_addresses(nodes: Nodes, name: str) -> None:
    """Writes the current places of all nodes into the configuration file of one node."""
    members = []
    for number, member in enumerate(NEW_HOSTS, start=1):
        host, raft, grpc, _ = nodes.places[member].split(":")
        members.append(f"{member}/{number}/{host}:{raft}/{host}:{grpc}")
    host, _, _, http = nodes.places[name].split(":")
    set_value(nodes.conf(name), "members", ",".join(members))
    set_value(nodes.conf(name), "http-listen", f"{host}:{http}")


def change_membership(nodes: Nodes) -> None:
    nodes.add("n4")
    nodes.ok("node", "remove", "n4")
    nodes.ends("n4")


def wait_listed(nodes: Nodes, *names: str) -> None:
    def is_listed() -> bool:
        done = nodes.nodelink("node", "list")
        return done.returncode == 0 and all(nodes.address(n) in done.stdout for n in names)

    wait_for("the member list has the new addresses", is_listed)


def point_client_at_nodes(nodes: Nodes) -> None:
    addresses = ",".join(map(nodes.address, NEW_HOSTS))
    set_value(nodes.root / "config/nodelink/clusters/prod/cluster.conf", "addresses", addresses)


@pytest.mark.parametrize("membership_changed", [False, True])
def test_all_nodes_at_once(nodes: Nodes, membership_changed: bool) -> None:
    if membership_changed:
        change_membership(nodes)
    # Renew the certificates before the move. The renewed ones must not override those that are
    # issued later for the new addresses.
    nodes.ok("cert", "renew", "--dir", nodes.directory)

    old = [nodes.address(name) for name in NEW_HOSTS]
    for name in NEW_HOSTS:
        renumber(nodes, name)
    new = [nodes.address(name) for name in NEW_HOSTS]
    set_value(nodes.root / "a1/etc/agent.conf", "servers", ",".join(old + new))
    nodes.agent.send_signal(signal.SIGHUP)
    for name in NEW_HOSTS:
        nodes.running[name].terminate()
        nodes.ends(name)

    for name in NEW_HOSTS:
        issue_certificate(nodes, name)
        configure_addresses(nodes, name)
        nodes.start(name)
    point_client_at_nodes(nodes)

    wait_listed(nodes, *NEW_HOSTS)
    check_works_at_new_addresses(nodes)
    assert ("this node was moved" in nodes.log("n1")) == membership_changed
    nodes.ok("cert", "renew", "--dir", nodes.directory)


def test_a_node_that_starts_late_finds_the_readdressed_nodes(nodes: Nodes) -> None:
    """Its log has none of the new addresses, and it has a new id that `members` does not show."""
    nodes.kill("n3")
    shutil.rmtree(nodes.data("n3"))
    done = run("nodelinkd", "rejoin", "--config", nodes.conf("n3"), "--yes")
    assert done.returncode == 0, done.stderr
    nodes.start("n3")
    wait_for("the old id is removed", lambda: len(nodes.json("node", "list")) == 3)
    wait_healthy(nodes)
    for name in NEW_HOSTS:
        nodes.kill(name)
        renumber(nodes, name)
    for name in NEW_HOSTS:
        issue_certificate(nodes, name)
        configure_addresses(nodes, name)
    point_client_at_nodes(nodes)
    nodes.start("n1")
    nodes.start("n2")
    wait_listed(nodes, "n1", "n2")
    for name in ("n1", "n2"):
        nodes.kill(name)
        nodes.start(name)
    nodes.start("n3")
    wait_listed(nodes, "n3")
    wait_healthy(nodes)


def test_one_node_is_readdressed_only_in_its_own_file(nodes: Nodes) -> None:
    change_membership(nodes)
    nodes.kill("n2")
    renumber(nodes, "n2")
    issue_certificate(nodes, "n2")
    configure_addresses(nodes, "n2")
    nodes.start("n2")
    wait_listed(nodes, "n2")
    wait_healthy(nodes)


def test_an_outdated_members_setting_does_not_undo_a_move(nodes: Nodes) -> None:
    renumber(nodes, "n2")
    nodes.ok("node", "move", f"n2={nodes.places['n2']}", "--dir", nodes.directory)
    wait_for("n2 knows of its move", lambda: "expect it at another address" in nodes.log("n2"))
    for name in NEW_HOSTS:
        nodes.kill(name)
    boot = (nodes.data("n2") / "boot").read_text()
    for name in NEW_HOSTS:
        nodes.start(name)
    wait_for("n2 is accepted", lambda: (nodes.data("n2") / "boot").read_text() != boot)
    nodes.kill("n2")
    nodes.set_up("n2")
    for name in ("n1", "n3"):
        nodes.kill(name)
    for name in NEW_HOSTS:
        nodes.start(name)
    wait_healthy(nodes)
    wait_listed(nodes, "n2")
    assert "in its configuration file" not in nodes.log("n2")
