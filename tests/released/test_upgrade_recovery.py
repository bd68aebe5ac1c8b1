"""Abandoned nodes of a release that does not report its incarnation."""

import re
import shutil

import pytest

import node_hosts
from abandoned_nodes import (
    OLD, check_old_nodes_are_refused, recover_on_n3, reported, start_old_nodes, unaware_client,
    wait_for_command)
from harness import wait_for
from released import call
from upgrading import old  # noqa: F401


@pytest.mark.parametrize("old", ["acedf23"], indirect=True)
def test_old_nodes_are_refused_and_a_downgrade_works(old, tmp_path, monkeypatch):  # noqa: F811
    backup = tmp_path / "released.backup"

    def with_release(action):
        with monkeypatch.context() as patch:
            patch.setattr(node_hosts, "BIN", old)
            return action()

    nodes = with_release(lambda: node_hosts.Nodes(tmp_path, ("n1", "n2", "n3")))
    try:
        nodes.start_agent()
        nodes.ok("backup", backup, "--addr", nodes.address("n3"))
        unaware = unaware_client(nodes)
        recover_on_n3(nodes)
        with_release(lambda: start_old_nodes(nodes))
        wait_for("status names them",
                 lambda: reported(nodes) == sorted(map(nodes.address, OLD)), 60, every=0.5)
        wait_for_command(nodes)
        nodes.kill("n3")
        check_old_nodes_are_refused(nodes, unaware)

        # The old nodes rejoin with their old version, while the agent is connected to n3.
        for name in OLD:
            nodes.kill(name)
        nodes.start("n3")
        wait_for_command(nodes)
        for name in OLD:
            shutil.rmtree(nodes.data(name))
            r = call(old / "nodelinkd", "rejoin", "--yes", "--config", nodes.conf(name))
            assert r.returncode == 0, r.stdout + r.stderr
            with_release(lambda: nodes.start(name))
            wait_for(f"{name} has a vote", lambda: nodes.list()[name]["role"] == "voter", 60)
        record = tmp_path / "a1/state/incarnation"
        wait_for("a1 accepts them again", lambda: record.read_text().endswith("abandoned \n"), 60)
        nodes.kill("n3")
        wait_for_command(nodes)

        flags = []
        for name in OLD:
            nodes.kill(name)
        for name in nodes.places:
            shutil.rmtree(nodes.data(name))
            r = call(old / "nodelinkd", "restore", backup, "--config", nodes.conf(name), *flags)
            assert r.returncode == 0, r.stdout + r.stderr
            flags = flags or re.search(r"--incarnation \w+", r.stdout)[0].split()
            with_release(lambda: nodes.start(name))
        wait_for_command(nodes)
    finally:
        nodes.close()
