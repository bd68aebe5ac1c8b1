"""A node's certificates and data directory from an older release keep their protection."""

import pathlib
import shutil

import pytest

import node_hosts
import node_setup
import upgrading
from certified_cluster import cluster_in, issuers_of
from harness import wait_for

old = upgrading.old
NAMES = ("n1", "n2", "n3")


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_an_upgraded_node_knows_the_cas_that_it_retired_before(
    old: pathlib.Path, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_setup, "BIN", old)
    with cluster_in(tmp_path) as cluster:
        for flags in (["--again"], ["--overlap", "0s"]) * 2:
            done = cluster.cert("rotate-ca", "--dir", cluster.directory, *flags)
            assert done.returncode == 0, done.stderr
            cluster.issue_admin("--replace")
        file = cluster.directory / "n2/etc/ca.pem"
        file.write_text(file.read_text() + "# edited\n")
        assert "CN = prod CA" in issuers_of(cluster, "n2")

        monkeypatch.undo()
        for name in NAMES:
            cluster.kill(name)
        for name in NAMES:
            cluster.start(name)
        cluster.healthy()
        assert issuers_of(cluster, "n2") == {"CN = prod CA 3"}


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_upgraded_nodes_refuse_an_empty_node(
    old: pathlib.Path, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(node_hosts, "BIN", old)
        nodes = node_hosts.Nodes(tmp_path, NAMES)
    try:
        for name in NAMES:
            nodes.kill(name)
        for name in NAMES:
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
    finally:
        nodes.close()
