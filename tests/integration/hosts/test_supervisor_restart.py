"""An agent's supervisor is replaced as docs/guides/upgrades.md and hosts.md describe."""

import pathlib
import shutil

from harness import BIN, Cluster, wait_for
from manual import read
from supervisor_replacement import check_replacement, restart_agent_with


def test_outdated_supervisor_is_replaced_when_idle(tmp_path: pathlib.Path) -> None:
    new = tmp_path / "bin"
    new.mkdir()
    for program in ("nodelink", "nodelink-agent"):
        shutil.copy(BIN / program, new)
    with Cluster(nodes=1, agents=1) as cluster:
        version = check_replacement(cluster, tmp_path, new)
        assert cluster.nl("run", f".version={version}", "--dry-run").stdout == "a1\n"
        assert cluster.nl("run", ".version<0.2", "--dry-run").returncode == 126


def test_when_the_supervisor_is_replaced(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1) as cluster:
        pid_file = pathlib.Path(cluster.agent("a1")["dir"]) / "supervisor.pid"

        def supervisor() -> int:
            """The pid of the supervisor, once it accepts tasks."""
            wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)
            return int(pid_file.read_text())

        def start_task(go: pathlib.Path) -> str:
            task = cluster.submit("a1", f"until [ -e {go} ]; do sleep 0.1; done")
            cluster.wait_task(task, states={"running"})
            return task

        # Restarting the agent during a task keeps the supervisor if program and settings are
        # unchanged.
        first = supervisor()
        task = start_task(tmp_path / "first")
        restart_agent_with(cluster, BIN)
        assert supervisor() == first
        (tmp_path / "first").touch()
        assert cluster.wait_task(task)["state"] == "completed"
        assert supervisor() == first

        # A task sends SIGTERM to the supervisor, which then lets running tasks finish and refuses
        # new ones.
        task = start_task(tmp_path / "second")
        stop = read("hosts", "^kill .*supervisor.pid",
                    {"/var/lib/nodelink-agent/supervisor.pid": str(pid_file)})
        assert cluster.nl("run", "a1", "--", stop).returncode == 0
        refused = cluster.nl("run", "a1", "--", "true")
        assert refused.returncode == 125 and "the agent is stopping" in refused.stderr
        (tmp_path / "second").touch()
        assert cluster.wait_task(task)["state"] == "completed"
        second = supervisor()
        assert second != first

        # The task that sends SIGTERM to the supervisor succeeds, even if it is the last running
        # task.
        assert cluster.nl("run", "a1", "--", stop).returncode == 0
        third = supervisor()
        assert third != second

        restart_agent_with(cluster, BIN)
        assert supervisor() != third
