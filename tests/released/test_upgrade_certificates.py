"""Renewing the certificates of a node that runs the last release, and then upgrading that node."""

import os
import pathlib

import pytest

import node_setup
from certified_cluster import Certified, cluster_in, date_in_future, issuers_of
from upgrading import old  # noqa: F401


def check_hidden_file(cluster: Certified, name: str, setting: str, *command: str) -> None:
    """The command fails while n2's file is dated in the future, and the advice repairs that."""
    file = cluster.directory / "n2/etc" / name
    date_in_future(file, 1)
    done = cluster.cert(*command, "--dir", cluster.directory)
    assert done.returncode == 1, done.stdout
    assert f"it still uses its configured {setting}," in done.stderr
    os.utime(file, (0, 0))
    done = cluster.cert(*command, "--dir", cluster.directory)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("old", ["9907cef"], indirect=True)
def test_file_dates_do_not_hide_new_certificates_silently(
    old: pathlib.Path, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch  # noqa: F811
) -> None:
    start_node = node_setup.start_node
    monkeypatch.setattr(node_setup, "start_node", lambda _, *args: start_node(old, *args))
    with cluster_in(tmp_path) as cluster:
        etc = cluster.directory / "n2/etc"
        check_hidden_file(cluster, "node.pem", "tls-cert-file", "renew")
        check_hidden_file(cluster, "issuer.pem", "tls-issuer-cert-file", "renew")
        assert cluster.cert("rotate-ca", "--dir", cluster.directory, "--again").returncode == 0
        cluster.issue_admin("--replace")
        (etc / "ca.pem").write_text((cluster.directory / "ca.pem").read_text())
        check_hidden_file(cluster, "ca.pem", "tls-ca-file", "rotate-ca", "--overlap", "0s")

        monkeypatch.setattr(node_setup, "start_node", start_node)
        cluster.kill("n2")
        cluster.start("n2")
        cluster.healthy()
        for file in etc.glob("*.pem"):
            file.touch()
        assert issuers_of(cluster, "n2") == {"CN = prod CA 2"}


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_an_upgraded_node_knows_the_cas_that_it_retired_before(
    old: pathlib.Path, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch  # noqa: F811
) -> None:
    start_node = node_setup.start_node
    monkeypatch.setattr(node_setup, "start_node", lambda _, *args: start_node(old, *args))
    with cluster_in(tmp_path) as cluster:
        for flags in ["--again"], ["--again"], ["--overlap", "0s"]:
            done = cluster.cert("rotate-ca", "--dir", cluster.directory, *flags)
            assert done.returncode == 0, done.stderr
            cluster.issue_admin("--replace")
        file = cluster.directory / "n2/etc/ca.pem"
        file.write_text(file.read_text() + "# edited\n")
        assert "CN = prod CA" in issuers_of(cluster, "n2")

        monkeypatch.setattr(node_setup, "start_node", start_node)
        cluster.kill("n2")
        cluster.start("n2")
        cluster.healthy()
        assert issuers_of(cluster, "n2") == {"CN = prod CA 3"}
