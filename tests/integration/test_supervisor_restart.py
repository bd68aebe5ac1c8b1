"""When an agent gets a new supervisor, as docs/guides/upgrades.md and hosts.md describe it."""

import os
import pathlib
import signal

from harness import Cluster, alive, wait_for


def test_when_the_supervisor_is_replaced(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1) as cluster:
        pid_file = pathlib.Path(cluster.agent("a1")["dir"]) / "supervisor.pid"

        def supervisor() -> int:
            """The pid of the supervisor, once it accepts tasks."""
            wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)
            return int(pid_file.read_text())

        def restart_agent() -> None:
            link = cluster.agent("a1")["pid"]
            os.kill(link, signal.SIGTERM)
            wait_for("the link process exits", lambda: not alive(link))
            cluster.start("a1")

        def start_task(go: pathlib.Path) -> str:
            task = cluster.submit("a1", f"until [ -e {go} ]; do sleep 0.1; done")
            cluster.wait_task(task, states={"running"})
            return task

        # A restart under a task keeps the supervisor, also after the task has ended.
        first = supervisor()
        task = start_task(tmp_path / "first")
        restart_agent()
        assert supervisor() == first
        (tmp_path / "first").touch()
        assert cluster.wait_task(task)["state"] == "completed"
        assert supervisor() == first

        # SIGTERM from a task lets running tasks finish and refuses new ones.
        task = start_task(tmp_path / "second")
        assert cluster.nl("run", "a1", "--", f'kill -TERM "$(cat {pid_file})"').returncode == 0
        refused = cluster.nl("run", "a1", "--", "true")
        assert refused.returncode == 125 and "the agent is stopping" in refused.stderr
        (tmp_path / "second").touch()
        assert cluster.wait_task(task)["state"] == "completed"
        second = supervisor()
        assert second != first

        # The task that sends the signal succeeds even if it is the last one.
        assert cluster.nl("run", "a1", "--", f'kill -TERM "$(cat {pid_file})"').returncode == 0
        third = supervisor()
        assert third != second

        restart_agent()
        assert supervisor() != third
