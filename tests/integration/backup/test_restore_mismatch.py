"""Nodes that were restored from different backups never form one cluster."""

import re
import shutil

import pytest

from backups import backup, restore
from harness import Cluster, wait_for
from node_control import data_dir


@pytest.fixture
def stopped(tmp_path):
    """Provides a stopped cluster without data, and an older and a newer backup of it."""
    with Cluster(agents=0) as cluster:
        old = backup(cluster, tmp_path / "old")
        add_users(cluster, "before", 8)
        new = backup(cluster, tmp_path / "new")
        for name in cluster.names():
            cluster.kill(name)
            shutil.rmtree(data_dir(cluster, name))
        yield cluster, old, new


def add_users(cluster, prefix, count):
    for i in range(count):
        r = cluster.nl("user", "add", f"{prefix}{i}", "--role", "viewer")
        assert r.returncode == 0, r.stderr


def log_of(cluster, name):
    return (data_dir(cluster, name).parent / "nodelinkd.log").read_text()


def identity(cluster, name):
    return data_dir(cluster, name) / "identity"


def stored_incarnation(cluster, name):
    return re.search(r"incarnation\W+(\w+)", identity(cluster, name).read_text())[1]


def test_other_backup_is_refused(stopped):
    cluster, old, new = stopped
    printed = restore(cluster, "n1", old).split("--incarnation ")[1].split()[0]
    stored = stored_incarnation(cluster, "n1")
    # An incarnation ID identifies one restore. Earlier versions store it exactly as printed. This
    # version stores another form, so that nodes restored by the two versions do not match.
    assert printed != stored
    for node, given in (("n2", printed), ("n3", stored)):
        assert "is not the backup" in restore(cluster, node, new, "--incarnation", given, code=1)
        assert not identity(cluster, node).exists()
        assert "not identify" not in restore(cluster, node, old, "--incarnation", given)
        assert stored_incarnation(cluster, node) == stored


def test_chosen_incarnation_and_diverged_log(stopped):
    cluster, old, new = stopped
    for name, file in (("n1", old), ("n2", old), ("n3", new)):
        assert "does not identify" in restore(cluster, name, file, "--incarnation", "drill")
        cluster.start(name)
    wait_for("n3 is refused", lambda: "to another restore" in log_of(cluster, "n3"))
    cluster.kill("n3")
    add_users(cluster, "after", 15)

    # Simulate an earlier version, which admitted a node that was restored from another backup, by
    # giving n3 the incarnation ID of n1. n3 must stop with an explanation instead of crashing.
    path = identity(cluster, "n3")
    path.write_text(path.read_text().replace(stored_incarnation(cluster, "n3"),
                                             stored_incarnation(cluster, "n1")))
    cluster.local("start", "n3")
    wait_for("n3 stops", lambda: "different backup" in log_of(cluster, "n3"))
    assert "double free" not in log_of(cluster, "n3")
