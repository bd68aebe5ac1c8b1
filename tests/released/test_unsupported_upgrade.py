"""A rolling upgrade from 0.4.0 is not supported. It must be refused clearly, and lose nothing."""

import pathlib

import pytest
import released
from harness import BIN, Cluster, Evidence, alive, wait_for
from upgrading import old, restart  # noqa: F401

REFUSAL = "the upgrade of the cluster is not complete"


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_a_rolling_upgrade_is_refused_until_the_last_node(
        old: pathlib.Path, tmp_path: pathlib.Path) -> None:  # noqa: F811
    evidence, proceed = Evidence(tmp_path), tmp_path / "proceed"
    cluster = Cluster(nodes=3, agents=2)
    cluster.bin = old

    def upgrade(name: str) -> None:
        pid = cluster.node(name)["pid"]
        cluster.terminate(name)
        wait_for(f"{name} stops", lambda: not alive(pid))
        cluster.bin = BIN
        cluster.start(name)
        cluster.bin = old

    def answer(name: str) -> str:
        return cluster.nl("--addr", cluster.addr(name), "task", "list").stderr

    with cluster:
        check = released.call(BIN / "nodelink", "node", "upgrade-check", env=cluster.env)
        assert check.returncode == 1 and "stop all nodes" in " ".join(check.stdout.split()), check
        wait = f"until test -e {proceed}; do sleep 0.1; done; echo done"
        started = cluster.nl("run", "a1,a2", "--batch", "1", "--detach", "--",
                             evidence.command("$NODELINK_AGENT_ID", wait))
        assert started.returncode == 0, started.stderr
        wait_for("the first host starts", evidence.starts)
        for name in "n1", "n2":
            upgrade(name)
            wait_for("the refusal", lambda: REFUSAL in answer(name))
        assert "node n3 has not started" in answer("n1")
        proceed.touch()

        cluster.bin = BIN
        wait_for("the check", lambda: "n3 is next" in cluster.nl("node", "upgrade-check").stdout)
        status = cluster.nl("status")
        assert status.returncode == 1 and "n3 runs nodelink 0.4.0" in status.stdout, status
        assert cluster.nl("run", "a1", "--", evidence.command("refused")).returncode != 0

        restart(cluster, "n3", BIN)
        followed = cluster.nl("run", "follow", started.stdout.strip())
        assert (followed.returncode, followed.stdout.count("done")) == (0, 2), followed
        assert sorted(evidence.starts().items()) == [("a1", 1), ("a2", 1)]
        cluster.verify()
