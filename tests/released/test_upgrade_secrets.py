"""A printed secret stays withheld while nodes and clients of 0.4.0 take part."""

import pathlib

import pytest

import released
from harness import BIN, Cluster, contents_below, new_id, wait_for
from upgrading import old, restart  # noqa: F401


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_older_nodes_withhold_it_from_everyone(
        old: pathlib.Path, tmp_path: pathlib.Path) -> None:  # noqa: F811
    value = new_id("hunter2")
    (tmp_path / "pw").write_text(value)
    flags = ["--secret", f"pw={tmp_path / 'pw'}"]
    cluster = Cluster(agents=1, sets=["rebalance-after=0"])
    cluster.bin = old
    with cluster:
        cluster.nl("user", "add", "guest", "--role", "viewer")
        token = cluster.nl("token", "create", "--user", "guest").stdout.strip()
        supervisor = pathlib.Path(cluster.agent("a1")["dir"]) / "supervisor.pid"
        first = supervisor.read_text()
        restart(cluster, "a1", BIN)
        wait_for("a new supervisor",
                 lambda: supervisor.exists() and supervisor.read_text() != first)
        task = cluster.submit("a1", 'cat "$NODELINK_SECRETS/pw"', options=flags)
        clean = cluster.submit("a1", "echo fine", options=flags)
        for ended in (task, clean):
            cluster.wait_task(ended)
        upgraded: list[str] = []
        for name in (None, *cluster.names()):
            if name is not None:
                restart(cluster, name, BIN)
                upgraded.append(name)
            for node in cluster.names():
                at = ["--addr", cluster.addr(node)]
                guest = dict(cluster.env, NODELINK_TOKEN=token)
                for client in (old, BIN):
                    r = released.call(client / "nodelink", "logs", task, *at, env=guest)
                    assert r.stdout == "" and "may contain a secret" in r.stderr
                assert cluster.nl("logs", clean, *at, env=guest).stdout == "fine\n"
                r = cluster.nl("logs", task, *at)
                if node in upgraded and cluster.owner("a1") in upgraded:
                    assert (r.returncode, r.stdout) == (0, value)
                else:
                    assert (r.returncode, r.stdout) == (1, "") and "newer than 0.4.0" in r.stderr
            cluster.verify()
        for node in cluster.names():
            files = contents_below(pathlib.Path(cluster.node(node)["dir"]))
            assert not any(value.encode() in data for data in files.values())
        r = released.call(old / "nodelink", "run", "a1", *flags, "--", 'cat "$NODELINK_SECRETS/pw"',
                          env=cluster.env)
        assert (r.returncode, r.stdout) == (0, value)
