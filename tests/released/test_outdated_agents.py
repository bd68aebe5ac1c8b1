"""An agent older than 0.5.0 finishes its work, and then runs only plain commands."""

import pathlib

import pytest

import upgrading
from harness import BIN, Cluster, wait_for
from upgrading import restart, stop_and_upgrade_nodes, version_of

old = upgrading.old

NOT_PLAIN = (["--as", "nobody"], ["--memory", "100M"], ["--shell", "bash"], ["--login"], ["-i"])


def check_outdated(cluster: Cluster, outdated: bool) -> None:
    wait_for("the count", lambda: cluster.status()["agents"]["outdated"] == int(outdated))
    assert [agent["outdated"] for agent in cluster.json("agent", "list")] == [outdated]
    for command in (["agent", "list"], ["agent", "show", "a1"], ["status"]):
        r = cluster.nl(*command)
        assert r.returncode == 0 and ("outdated" in r.stdout) == outdated, r


def check_refusals(cluster: Cluster, tmp_path: pathlib.Path, reason: str) -> None:
    trace, source = tmp_path / "trace", tmp_path / "source"
    source.write_text("data")
    for flags in NOT_PLAIN:
        r = cluster.nl("run", "a1", *flags, "--", f"touch {trace}", input="")
        assert r.returncode != 0 and reason in r.stderr, r
    for paths in ([source, f"a1:{trace}"], [f"a1:{source}", trace]):
        r = cluster.nl("cp", *paths)
        assert r.returncode != 0 and reason in r.stderr, r
    assert not trace.exists()


def check_plain_commands(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    options = ["--env", "A=1", "--cwd", tmp_path, "--timeout", "1m", "--attempts", "2"]
    r = cluster.nl("run", "a1", *options, "--", "echo $A $PWD")
    assert (r.returncode, r.stdout) == (0, f"1 {tmp_path}\n"), r
    r = cluster.nl("run", "--all", "--batch", "1", "--verify", "true", "--", "true")
    assert r.returncode == 0, r


@pytest.mark.parametrize("old", ["9907cef", "7b52d3c"], indirect=True)
def test_outdated_agent_until_its_upgrade(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    release = version_of(old).partition("+")[0]
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old

    def start(name: str) -> str:
        wait = f"until [ -e {tmp_path / name} ]; do sleep 0.1; done"
        task = cluster.submit("a1", f"echo before; {wait}; echo after")
        cluster.wait_task(task, states={"running"})
        return task

    def finish(name: str, task: str) -> None:
        (tmp_path / name).touch()
        assert cluster.wait_task(task)["state"] == "completed"
        assert cluster.nl("task", "logs", task).stdout == "before\nafter\n"

    with cluster:
        first, second = start("first"), start("second")
        stop_and_upgrade_nodes(cluster)
        check_outdated(cluster, True)
        finish("first", first)
        check_plain_commands(cluster, tmp_path)
        check_refusals(cluster, tmp_path, f"agent a1 runs {release}")

        # The second task keeps the old supervisor. That of 0.4.0 has the current protocol.
        restart(cluster, "a1", BIN)
        check_outdated(cluster, False)
        assert cluster.json("agent", "show", "a1")["restart_pending"]
        check_plain_commands(cluster, tmp_path)
        if release != "0.4.0":
            check_refusals(cluster, tmp_path, "its old supervisor accepts only plain commands")

        finish("second", second)
        wait_for("the new supervisor",
                 lambda: not cluster.json("agent", "show", "a1")["restart_pending"], 60)
        assert cluster.nl("run", "a1", "-i", "--", "cat", input="text").stdout == "text"
