"""Logging in needs all nodes upgraded, and released clients can use its result."""

import pytest

import released
from harness import BIN, Cluster
from newcomer import Newcomer, fails, ok
from upgrading import old, restart  # noqa: F401


@pytest.mark.parametrize("old", ["018c2f4"], indirect=True)
def test_invitations_wait_for_the_last_node(old, tmp_path):  # noqa: F811
    ann, cluster = Newcomer(tmp_path / "ann"), Cluster(agents=0)
    invite = ["user", "invite", "ann", "--role", "viewer"]
    cluster.bin = old
    with cluster:
        for name in ("n1", "n2"):
            restart(cluster, name, BIN)
        new, last = ["--addr", cluster.addr("n1")], cluster.addr("n3")
        fails(cluster.nl(*invite, *new), "node n3 (version")
        fails(cluster.nl("role", "map", "ops", "--role", "admin", *new), "node n3 (version")
        fails(cluster.nl(*invite, "--addr", last), "upgrade all nodes")
        fails(ann.nl("login", last, "--ca-file", cluster.ca), "upgrade all nodes")
        assert cluster.json("user", "list") == []

        restart(cluster, "n3", BIN)
        ok(ann.paste(ok(cluster.nl(*invite))))
        assert ok(released.call(old / "nodelink", "whoami", env=ann.env)) == "ann (viewer)"
        cluster.verify()
