"""An agent of the last release runs commands with /bin/sh, and must still not skip a guard."""

import json
import pathlib

import released
import upgrading
from harness import BIN, Cluster, wait_for

old = upgrading.old
GUARD, SCRIPT = "[[ -e / ]] && exit 3; echo ran", "#!/bin/bash -e\nfalse\necho ran"


def test_the_client_refuses_what_an_older_cluster_would_misread(old: pathlib.Path) -> None:
    cluster = Cluster(nodes=3, agents=2)
    cluster.bin = old

    def new(*args: str):
        return released.call(BIN / "nodelink", *args, env=cluster.env)

    def assert_refused(*args: str) -> None:
        done = new(*args)
        assert (done.returncode != 0, done.stdout) == (True, ""), args
        assert "[bash-syntax]" in done.stderr and "--shell bash" in done.stderr, done.stderr

    with cluster:
        assert cluster.nl("job", "set", "stored", "--", GUARD).returncode == 0
        for command in (GUARD, SCRIPT, "source /dev/null; echo ran"):
            assert_refused("run", "a1", "--", command)
        assert_refused("run", "a1,a2", "--", GUARD)
        assert_refused("run", "a1,a2", "--dry-run", "--", GUARD)
        assert_refused("run", "a1,a2", "--verify", SCRIPT, "--", "echo ran")
        assert_refused("job", "set", "other", "--", GUARD)
        assert_refused("job", "edit", "stored", "--", f"{GUARD} again")
        (cluster.dir / "job.json").write_text(json.dumps({"jobs": [{"name": "j", "cmd": GUARD}]}))
        assert_refused("apply", "-f", str(cluster.dir / "job.json"))
        assert_refused("job", "run", "stored", "a1")
        assert new("run", "a1", "--shell", "bash", "--", GUARD).returncode == 3
        assert new("run", "a1", "--no-warn", "bash-syntax", "--", GUARD).stdout == "ran\n"
        assert new("run", "a1", "--", "#!/bin/sh\necho ran").stdout == "ran\n"
        assert new("run", "a1,a2", "--verify", "[[ -e / ]]", "--", "true").returncode == 0

        upgrading.restart(cluster, "n1", BIN)
        assert_refused("run", "a1", "--", GUARD)


def test_a_rollout_does_not_start_with_a_hook_that_cannot_run(
        old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    drained = tmp_path / "drained"
    drain = ("--batch", "1", "--hooks-on", "a3", "--before", f"touch {drained}")
    cluster = Cluster(nodes=1, agents=3)
    cluster.bin = old
    with cluster:
        upgrading.restart(cluster, "n1", BIN)
        cluster.nl("job", "set", "j", *drain, "--after", SCRIPT, "--", "true")
        for args in (("run", "a1,a2", *drain, "--after", SCRIPT, "--", "true"),
                     ("run", "a1,a2", *drain, "--after", "true", "--verify", SCRIPT, "--", "true"),
                     ("run", "a1,a2", *drain, "--after", "true", "--", SCRIPT),
                     ("job", "run", "j", "a1,a2")):
            refused = cluster.nl(*args)
            assert refused.returncode != 0 and "upgrade the agent" in refused.stderr, args
        cluster.nl("schedule", "add", "s", "a1,a2", "--every", "1s", "--job", "j")
        wait_for("the schedule reports the refusal",
                 lambda: "upgrade the agent" in cluster.nl("schedule", "show", "s").stdout)
        assert not drained.exists()


def test_an_older_agent_skips_no_guard(old: pathlib.Path) -> None:
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        upgrading.restart(cluster, "n1", BIN)
        assert cluster.nl("run", "a1", "--wait-for-agent", "1m", "--", GUARD).returncode == 3
        assert cluster.nl("run", "a1", "--secret", "s=-", "--", GUARD, input="x").returncode == 3
        refused = cluster.nl("run", "a1", "--", SCRIPT)
        assert (refused.returncode, refused.stdout) == (125, "")
        assert "upgrade the agent" in refused.stderr

        upgrading.upgrade_agents(cluster)
        done = cluster.nl("run", "a1", "--", SCRIPT)
        assert (done.returncode, done.stdout) == (1, "")
