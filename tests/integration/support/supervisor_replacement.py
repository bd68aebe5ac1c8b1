"""Replaces an agent's supervisor as docs/guides/upgrades.md describes."""

import os
import pathlib
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import Cluster, Evidence, alive, wait_for


def restart_agent_with(cluster: Cluster, bins: pathlib.Path) -> None:
    link = cluster.agent("a1")["pid"]
    os.kill(link, signal.SIGTERM)
    wait_for("the link process exits", lambda: not alive(link))
    cluster.bin = bins
    cluster.start("a1")


def check_replacement(cluster: Cluster, tmp_path: pathlib.Path, new: pathlib.Path) -> str:
    """Switches a1 to the programs in `new` while a task runs. No task may fail or run twice
    (guarantees P1 and P2). Returns the version that was shown for the old supervisor."""
    pid_file = pathlib.Path(cluster.agent("a1")["dir"]) / "supervisor.pid"
    old, go, evidence = int(pid_file.read_text()), tmp_path / "go", Evidence(tmp_path)
    task = cluster.submit("a1", f"echo before; until [ -e {go} ]; do sleep 0.1; done; echo after")
    cluster.wait_task(task, states={"running"})
    restart_agent_with(cluster, new)

    def agent() -> dict:
        return cluster.json("agent", "show", "a1")

    wait_for("the pending restart", lambda: agent()["restart_pending"])
    version = agent()["supervisor_version"]
    row = cluster.nl("agent", "list", f".supervisor_version={version}").stdout.splitlines()[1]
    assert row.split()[-5:] == [agent()["version"], version, "-", "restart", "pending"]
    assert "restart    pending" in cluster.nl("agent", "show", "a1").stdout
    assert cluster.nl("run", "a1", "--", "true").returncode == 0
    assert int(pid_file.read_text()) == old

    stop = threading.Event()

    def client(number: int) -> list[str]:
        keys: list[str] = []
        while not stop.is_set():
            keys.append(f"c{number}-{len(keys)}")
            r = cluster.nl("run", "a1", "--", evidence.command(keys[-1], "echo ran"))
            assert (r.returncode, r.stdout) == (0, "ran\n"), r.stderr
        return keys

    with ThreadPoolExecutor(2) as pool:
        clients = [pool.submit(client, number) for number in range(2)]
        try:
            wait_for("load", lambda: len(evidence.starts()) > 2)
            go.touch()
            wait_for("the new supervisor", lambda: not agent()["restart_pending"], 60)
        finally:
            stop.set()
    assert evidence.starts() == {key: 1 for c in clients for key in c.result()}
    wait_for("the old supervisor has exited", lambda: not alive(old))
    assert os.path.samefile(f"/proc/{int(pid_file.read_text())}/exe", new / "nodelink-agent")
    assert agent()["supervisor_version"] == agent()["version"] and agent()["shared_by"] == []
    assert cluster.wait_task(task)["state"] == "completed"
    assert cluster.nl("task", "logs", task).stdout == "before\nafter\n"
    return version
