"""A node that lost its data never votes under its old id, even with `bootstrap` set."""

import pathlib
import shutil
from collections.abc import Iterator

import pytest
from harness import SLOW, Cluster, wait_for
from node_control import config_of, data_dir
from node_hosts import Nodes
from node_setup import run

THREE, FIVE = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4", "n5")


@pytest.fixture
def nodes(request: pytest.FixtureRequest, tmp_path: pathlib.Path) -> Iterator[Nodes]:
    nodes = Nodes(tmp_path, getattr(request, "param", THREE))
    try:
        for name in nodes.running:
            with open(nodes.conf(name), "a") as conf:
                conf.write("bootstrap = true\n")
        wait_acquainted(*map(nodes.data, nodes.running))
        yield nodes
    finally:
        nodes.close()


def wait_acquainted(*directories: pathlib.Path) -> None:
    def known(directory: pathlib.Path) -> int:
        lines = (directory / "directories").read_text().splitlines()
        return sum(line.split()[0].isdigit() for line in lines[:-1])

    wait_for("the nodes have stored each other's directories",
             lambda: all(known(d) >= len(directories) - 1 for d in directories))


def erase(nodes: Nodes, *names: str) -> None:
    for name in names:
        if name in nodes.running:
            nodes.kill(name)
    for name in names:
        shutil.rmtree(nodes.data(name))


def start(nodes: Nodes, *names: str) -> None:
    for name in names:
        nodes.start(name)


def wait_healthy(nodes: Nodes) -> None:
    nodes.ok("status", "--wait", "healthy", "--timeout", f"{60 * SLOW:.0f}s")


def add_agent(nodes: Nodes, name: str) -> None:
    agents(nodes)
    nodes.ok("agent", "token", "create", name)


def agents(nodes: Nodes) -> list[str]:
    wait_for("a quorum", lambda: nodes.nodelink("agent", "list").returncode == 0)
    return [agent["id"] for agent in nodes.json("agent", "list")]


def assert_refused(nodes: Nodes, name: str) -> None:
    assert nodes.ends(name) == 3
    last = nodes.log(name).splitlines()[-1]
    assert "a different data directory" in last and "nodelinkd rejoin" in last


def rejoin(nodes: Nodes, name: str) -> None:
    erase(nodes, name)
    done = run("nodelinkd", "rejoin", "--config", nodes.conf(name), "--yes")
    assert done.returncode == 0, done.stderr
    nodes.start(name)
    wait_for("the old id is removed", lambda: len(nodes.json("node", "list")) == len(nodes.places))
    wait_healthy(nodes)


@pytest.mark.parametrize("nodes", [THREE, FIVE], indirect=True, ids=["three", "five"])
def test_an_empty_node_does_not_elect_an_outdated_one(nodes: Nodes) -> None:
    names = list(nodes.running)
    current, outdated = names[1:len(names) // 2 + 1], names[len(names) // 2 + 1:]
    for name in outdated:
        nodes.kill(name)
    add_agent(nodes, "web")
    for name in current:
        nodes.kill(name)
    erase(nodes, "n1")
    start(nodes, *outdated)
    for _ in range(2):
        nodes.start("n1")
        assert_refused(nodes, "n1")
    status = nodes.nodelink("status").stdout
    assert "n1 is refused: it has lost its data" in status and "nodelinkd rejoin" in status
    start(nodes, *current)
    assert agents(nodes) == ["web"]
    rejoin(nodes, "n1")
    wait_for("no node reports the refusal", lambda: "is refused" not in nodes.ok("status"))


def test_two_empty_nodes_do_not_overwrite_the_survivor(nodes: Nodes) -> None:
    add_agent(nodes, "web")
    wait_for("n3 has the change", lambda: "web" in nodes.ok(
        "agent", "list", "--addr", nodes.address("n3")))
    nodes.kill("n3")
    erase(nodes, "n1", "n2")
    start(nodes, "n1", "n2")  # they can't tell this from a first start
    add_agent(nodes, "db")
    for _ in range(3):  # their term overtakes the survivor's
        nodes.kill("n1")
        nodes.kill("n2")
        start(nodes, "n1", "n2")
        assert agents(nodes) == ["db"]
    nodes.start("n3")
    assert_refused(nodes, "n1")
    assert_refused(nodes, "n2")
    assert "Recover from a lost quorum" in nodes.nodelink("status").stdout
    nodes.kill("n3")
    done = run("nodelinkd", "recover", "--config", nodes.conf("n3"), "--yes")
    assert done.returncode == 0, done.stderr
    nodes.start("n3")
    assert agents(nodes) == ["web"]


def test_the_right_directory_is_accepted_after_an_empty_one(nodes: Nodes) -> None:
    """As when a disk was not mounted."""
    nodes.kill("n1")
    real = nodes.data("n1").rename(nodes.root / "real")
    nodes.start("n1")
    assert nodes.ends("n1") == 3
    erase(nodes, "n1")
    real.rename(nodes.data("n1"))
    nodes.start("n1")
    wait_healthy(nodes)
    wait_for("no node reports the refusal", lambda: "is refused" not in nodes.ok("status"))


def test_a_node_may_start_for_the_first_time_much_later(nodes: Nodes) -> None:
    """It can even be needed for the quorum, and crash during its first starts."""
    erase(nodes, *THREE)
    start(nodes, "n1", "n2")
    add_agent(nodes, "web")
    wait_acquainted(nodes.data("n1"), nodes.data("n2"))
    nodes.kill("n1")
    nodes.kill("n2")
    for file in ("identity", "directories", "raft/metadata1"):
        nodes.start("n3")
        wait_for(file, (nodes.data("n3") / file).exists, every=0.001)
        nodes.kill("n3")
    start(nodes, "n2", "n3")
    assert agents(nodes) == ["web"]
    # n3 has never met n1, and knows its directory from n2.
    wait_for("n3 knows n1", lambda: "\n1 " in (nodes.data("n3") / "directories").read_text())
    nodes.kill("n2")
    erase(nodes, "n1")
    nodes.start("n1")
    assert_refused(nodes, "n1")


def test_an_empty_node_does_not_vote_for_a_node_without_records(nodes: Nodes) -> None:
    """Directories of older versions lack the file `directories`."""
    nodes.kill("n3")
    add_agent(nodes, "web")
    nodes.kill("n2")
    erase(nodes, "n1")
    for name in ("n2", "n3"):
        (nodes.data(name) / "directories").unlink()
    start(nodes, "n1", "n3")
    wait_for("the refusal", lambda: nodes.log("n1").count("not voting") >= 2)
    nodes.start("n2")
    assert agents(nodes) == ["web"]
    assert nodes.ends("n1") == 3


def test_a_damaged_record_stops_only_its_own_node(nodes: Nodes) -> None:
    nodes.kill("n1")
    file = nodes.data("n1") / "directories"
    file.write_text(file.read_text().replace("\n2 ", "\n4 "))
    nodes.start("n1")
    assert nodes.ends("n1") == 1 and "directories" in nodes.log("n1").splitlines()[-1]
    rejoin(nodes, "n1")


def test_without_tls() -> None:
    with Cluster(agents=0, tls=False) as cluster:
        data = {name: data_dir(cluster, name) for name in cluster.names()}
        wait_acquainted(*data.values())
        for name in data:
            cluster.kill(name)
        shutil.rmtree(data["n1"])
        cluster.start("n3")
        done = run("nodelinkd", "--config", config_of(cluster, "n1"), "--bootstrap")
        assert done.returncode == 3 and "a different data directory" in done.stderr
