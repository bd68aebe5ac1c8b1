"""Lost data and changed addresses in a cluster that still has nodes of 0.4.0."""

import shutil

import pytest

import node_hosts
from harness import wait_for
from upgrading import old  # noqa: F401

NAMES = ("n1", "n2", "n3")
pytestmark = pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)


@pytest.fixture
def start_old(old, monkeypatch):  # noqa: F811
    def start(nodes, name):
        with monkeypatch.context() as patch:
            patch.setattr(node_hosts, "BIN", old)
            nodes.start(name)

    return start


@pytest.fixture
def nodes(old, tmp_path, monkeypatch):  # noqa: F811
    with monkeypatch.context() as patch:
        patch.setattr(node_hosts, "BIN", old)
        nodes = node_hosts.Nodes(tmp_path, NAMES)
    yield nodes
    nodes.close()


def test_an_empty_node_does_not_elect_an_outdated_old_one(nodes, start_old):
    nodes.kill("n3")
    wait_for("a quorum", lambda: nodes.nodelink("user", "list").returncode == 0)
    nodes.ok("user", "add", "ann", "--role", "viewer")
    nodes.kill("n1")
    nodes.kill("n2")
    shutil.rmtree(nodes.data("n1"))
    with open(nodes.conf("n1"), "a") as conf:
        conf.write("bootstrap = true\n")
    nodes.start("n1")
    start_old(nodes, "n3")
    wait_for("the refusal", lambda: nodes.log("n1").count("not voting") >= 2)
    start_old(nodes, "n2")
    assert nodes.ends("n1") == 3 and "nodelinkd rejoin" in nodes.log("n1")
    wait_for("the user", lambda: "ann" in nodes.nodelink("user", "list").stdout)


def test_upgraded_nodes_refuse_an_empty_node(nodes):
    for name in NAMES:
        nodes.kill(name)
        nodes.start(name)
    file = nodes.data("n2") / "directories"
    wait_for("n2 knows n1", lambda: file.exists() and "\n1 " in file.read_text())
    for name in NAMES:
        nodes.kill(name)
    shutil.rmtree(nodes.data("n1"))
    with open(nodes.conf("n1"), "a") as conf:
        conf.write("bootstrap = true\n")
    nodes.start("n1")
    nodes.start("n2")
    assert nodes.ends("n1") == 3 and "a different data directory" in nodes.log("n1")


def test_a_known_node_can_be_downgraded_and_upgraded_again(nodes, start_old):
    for name in NAMES:
        nodes.kill(name)
        nodes.start(name)
    wait_for("n2 knows n1", lambda: (nodes.data("n2") / "directories").exists()
             and "\n1 " in (nodes.data("n2") / "directories").read_text())
    for start in (start_old, node_hosts.Nodes.start):
        nodes.kill("n1")
        start(nodes, "n1")
        nodes.ok("status", "--wait", "healthy", "--timeout", "60s")


def test_an_old_leader_stores_changed_addresses(nodes):
    nodes.add("n4")
    nodes.ok("node", "remove", "n4")
    nodes.ends("n4")
    nodes.kill("n1")
    before, text = nodes.places["n1"].split(":"), nodes.conf("n1").read_text()
    for was, port in zip(before[1:], nodes.place("n1").split(":")[1:]):
        text = text.replace(f":{was}", f":{port}")
    nodes.conf("n1").write_text(text)
    nodes.start("n1")
    wait_for("the new address",
             lambda: nodes.address("n1") in nodes.nodelink("node", "list").stdout)
    nodes.ok("status", "--wait", "healthy", "--timeout", "60s")
