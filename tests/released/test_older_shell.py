"""An agent of the last release runs commands with /bin/sh, and must still not skip a guard."""

import pathlib

import upgrading
from harness import BIN, Cluster

old = upgrading.old


def test_an_older_agent_skips_no_guard(old: pathlib.Path) -> None:
    guard, script = "[[ -e / ]] && exit 3; echo ran", "#!/bin/bash -e\nfalse\necho ran"
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        upgrading.restart(cluster, "n1", BIN)
        assert cluster.nl("run", "a1", "--wait-for-agent", "1m", "--", guard).returncode == 3
        assert cluster.nl("run", "a1", "--secret", "s=-", "--", guard, input="x").returncode == 3
        refused = cluster.nl("run", "a1", "--", script)
        assert (refused.returncode, refused.stdout) == (125, "")
        assert "upgrade the agent" in refused.stderr

        upgrading.upgrade_agents(cluster)
        done = cluster.nl("run", "a1", "--", script)
        assert (done.returncode, done.stdout) == (1, "")
