"""Builds released programs, and upgrades a cluster of them under load."""

import itertools
import os
import pathlib
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import released
from harness import BIN, ROOT, SLOW, Cluster, Evidence, alive, wait_for
from versions import LAST_COMMIT

AGENTS = ("a1", "a2", "a3")


@pytest.fixture
def old(request):
    """The directory of the last release's programs, or of the commit in an indirect parameter."""
    build = [ROOT / "scripts/build-released", getattr(request, "param", LAST_COMMIT)]
    done = subprocess.run(build, stdout=subprocess.PIPE, text=True, check=True)
    return pathlib.Path(done.stdout.strip())


def version_of(bins: pathlib.Path) -> str:
    return released.call(bins / "nodelink-agent", "--version").stdout.split()[1]


class Load:
    """One client for each version and agent. Each runs tasks one after the other."""

    def __init__(self, cluster, evidence, versions):
        self.env, self.evidence = cluster.env, evidence
        self.stopping = threading.Event()
        self.finished = {(bins, agent): [] for bins in versions for agent in AGENTS}
        self.pool = ThreadPoolExecutor(len(self.finished))
        self.clients = [self.pool.submit(self.client, i, *k) for i, k in enumerate(self.finished)]

    def client(self, number, bins, agent):
        for n in itertools.count():
            if self.stopping.wait(0.1):
                return
            task, patience = f"c{number}-{n}", f"{30 * SLOW}s"
            command = self.evidence.command(task, f"echo {task}; exit {n % 3}")
            args = ["run", agent, "--task-id", task, "--wait-for-agent", patience, "--", command]
            r = released.call(bins / "nodelink", *args, env=self.env)
            assert (r.returncode, r.stdout) == (n % 3, f"{task}\n"), f"{bins}: {task}: {r.stderr}"
            self.finished[bins, agent].append((task, n % 3))

    def wait_for_progress(self):
        """Waits until every client has finished tasks that it submitted after this call."""
        goals = {key: len(tasks) + 3 for key, tasks in self.finished.items()}

        def reached():
            for client in self.clients:
                if client.done():
                    client.result()
            return all(len(self.finished[key]) >= goal for key, goal in goals.items())

        wait_for("progress of every client", reached, 60)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.stopping.set()
        self.pool.shutdown()
        for client in self.clients if kind is None else ():
            client.result()


def restart(cluster, name, bins):
    """Gracefully stops a node or an agent's link process, and starts it with the programs in
    `bins`."""
    part, program = cluster.node, "nodelinkd"
    if name not in cluster.names():
        part, program = cluster.agent, "nodelink-agent"
    pid = part(name)["pid"]
    os.kill(pid, signal.SIGTERM)
    wait_for(f"{name} stops", lambda: not alive(pid))
    cluster.bin = bins
    cluster.start(name)
    assert os.path.samefile(f"/proc/{part(name)['pid']}/exe", bins / program)
    cluster.wait_healthy(60)


def stop_and_upgrade_nodes(cluster, meanwhile=lambda: None):
    """Upgrades from a release before the last one. The agents keep running."""
    pids = [cluster.node(name)["pid"] for name in cluster.names()]
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    wait_for("all nodes stop", lambda: not any(map(alive, pids)), 60)
    meanwhile()
    cluster.bin = BIN
    for name in cluster.names():
        cluster.start(name)
    cluster.wait_healthy(60)


def upgrade_agents(cluster):
    """Also waits for the new supervisors, so the hosts must be idle."""
    for agent in cluster.config()["agents"]:
        restart(cluster, agent["id"], BIN)
    wait_for("new supervisors", lambda: all(
        agent["supervisor_version"] == agent["version"] and not agent["restart_pending"]
        for agent in cluster.json("agent", "list")), 60)


def upgrade_steps(cluster, old):
    """Yields (node or agent, programs) for each restart. The upgrade is rolled back once, at the
    last moment when that needs no backup. In this order, each version leads followers of the other
    version, and agents of both versions connect to nodes of both."""
    last = cluster.leader()
    first, second = (name for name in cluster.names() if name != last)
    yield from ((first, BIN), ("a1", BIN), (second, BIN))
    while cluster.leader() == last:
        yield last, old
    yield from ((first, old), ("a1", old), (second, old))
    yield from ((first, BIN), ("a2", BIN), (second, BIN), (last, BIN), ("a1", BIN), ("a3", BIN))


def check_rolling_upgrade(old, tmp_path):
    evidence, go = Evidence(tmp_path), tmp_path / "go"
    cluster = Cluster()
    cluster.bin = old
    with cluster:
        script = f"echo before; until [ -e {go} ]; do sleep 0.2; done; echo after"
        spanning = {a: cluster.submit(a, evidence.command(a, script)) for a in AGENTS}
        with Load(cluster, evidence, (old, BIN)) as load:
            load.wait_for_progress()
            for name, bins in upgrade_steps(cluster, old):
                print(f"restarting {name} with {bins}")
                restart(cluster, name, bins)
                load.wait_for_progress()
        go.touch()
        for task in spanning.values():
            assert cluster.wait_task(task)["state"] == "completed"
            assert cluster.nl("task", "logs", task).stdout == "before\nafter\n"
        exits = dict(itertools.chain(*load.finished.values()))
        assert evidence.starts() == dict.fromkeys([*exits, *AGENTS], 1)
        stored = {t["id"]: t["exit_code"] for t in cluster.json("task", "list", "--limit", 0)}
        assert stored == exits | dict.fromkeys(spanning.values(), 0)
        cluster.verify()
        print(f"{len(exits)} tasks ran during the upgrade")
