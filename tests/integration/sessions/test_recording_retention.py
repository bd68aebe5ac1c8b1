"""Session recordings have their own retention, and outlive their task's record."""

import os
import pathlib
import signal

import pytest

from harness import Cluster, alive, wait_for

RECORD = "record-sessions=true"


def record(cluster: Cluster) -> str:
    done = cluster.nl("run", "a1", "-t", "--task-id", "s1", "--", "echo R-$((6 * 7))", input="")
    assert done.returncode == 0, done.stderr
    return "s1"


def is_recorded(cluster: Cluster, session: str, *flags: str) -> bool:
    done = cluster.nl("session", "recording", session, *flags)
    return done.returncode == 0 and "R-42" in done.stdout


def wait_ordinary_output_expires(cluster: Cluster) -> None:
    task = cluster.submit("a1", "seq 100000")
    wait_for("the expiry", lambda: "are gone" in cluster.nl("logs", task).stderr)


def add_user(cluster: Cluster, folder: pathlib.Path) -> pathlib.Path:
    """Returns the token file of a user who may open shells and read output."""
    cluster.nl("role", "add", "reader", "--verb", "view,run,shell,output")
    assert cluster.nl("user", "add", "ann", "--role", "reader").returncode == 0
    token = folder / "token"
    token.touch(0o600)
    token.write_text(cluster.nl("token", "create", "--user", "ann").stdout)
    return token


def test_a_recording_outlasts_spool_keep_and_a_restart() -> None:
    with Cluster(nodes=1, agents=1, sets=[RECORD], agent_sets=["spool-keep=1s"]) as cluster:
        session = record(cluster)
        wait_ordinary_output_expires(cluster)
        assert is_recorded(cluster, session)
        supervisor = int((cluster.dir / "a1/lock").read_text())
        cluster.kill("a1")
        os.kill(supervisor, signal.SIGKILL)
        wait_for("the supervisor's exit", lambda: not alive(supervisor))
        cluster.start("a1")
        wait_ordinary_output_expires(cluster)
        assert is_recorded(cluster, session)


def test_a_recording_expires() -> None:
    agent_sets = ["spool-keep=1s", "recording-keep=2s"]
    with Cluster(nodes=1, agents=1, sets=[RECORD], agent_sets=agent_sets) as cluster:
        session = record(cluster)
        wait_for("the expiry",
                 lambda: "it was deleted" in cluster.nl("session", "recording", session).stderr)


def test_a_full_spool_loses_ordinary_output_first() -> None:
    agent_sets = ["spool-task-max=4MiB", "spool-total-max=4MiB"]
    with Cluster(nodes=1, agents=1, sets=[RECORD], agent_sets=agent_sets) as cluster:
        session = record(cluster)
        tasks = [cluster.wait_task(cluster.submit("a1", "seq 200000"))["id"] for _ in range(6)]
        assert "are gone" in cluster.nl("logs", tasks[0]).stderr
        assert len(cluster.nl("run", "a1", "--", "seq 3000000").stdout.split()) == 3000000
        assert is_recorded(cluster, session)


def test_only_administrators_read_a_recording_whose_task_has_expired(tmp_path) -> None:
    with Cluster(nodes=1, agents=1, sets=[RECORD, "retention-time=2s"]) as cluster:
        session = record(cluster)
        wait_for("the task expires", lambda: cluster.nl("task", "show", session).returncode != 0)
        assert "pass --agent" in cluster.nl("session", "recording", session).stderr
        (entry,) = [e for e in cluster.json("audit", "--agent", "a1") if e.get("verb") == "shell"]
        assert is_recorded(cluster, entry["task"], "--agent", entry["agent"])

        token = add_user(cluster, tmp_path)
        done = cluster.nl("session", "recording", session, "--agent", "a1", "--token-file", token)
        assert done.returncode != 0 and "ask an administrator" in done.stderr
        assert done.stdout == ""


@pytest.mark.parametrize("agent, flags", [("a1", []), ("a1", ["-t"]), ("a2", ["-t"])])
def test_a_reused_id_neither_reveals_nor_destroys_a_recording(
        tmp_path: pathlib.Path, agent: str, flags: list[str]) -> None:
    with Cluster(nodes=1, agents=2, sets=[RECORD, "retention-time=2s"]) as cluster:
        session, ann = record(cluster), ["--token-file", add_user(cluster, tmp_path)]
        wait_for("the task expires", lambda: cluster.nl("task", "show", session).returncode != 0)
        done = cluster.nl("run", agent, *ann, *flags, "--task-id", session, "--", "echo new",
                          input="")
        if agent == "a1":
            assert done.returncode == 125 and "use another ID" in done.stderr, done.stderr
            assert done.stdout == ""
        assert not is_recorded(cluster, session, "--agent", "a1", *ann)
        assert "R-42" not in cluster.nl("logs", session, *ann).stdout
        # A task on another host hides the recording until that task expires.
        wait_for("the recording", lambda: is_recorded(cluster, session, "--agent", "a1"))


def test_other_users_cannot_read_an_administrators_download(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1, sets=[RECORD]) as cluster:
        token = add_user(cluster, tmp_path)
        assert not is_recorded(cluster, "expired", "--agent", "a1")
        (download,) = cluster.json("task", "list")
        done = cluster.nl("logs", download["id"], "--token-file", token)
        assert done.returncode != 0 and "may contain a secret" in done.stderr
