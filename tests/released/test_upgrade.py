"""A rolling upgrade from a released commit to this build, while old and new clients submit tasks.

NL_RELEASE selects one commit. scripts/build-released builds its programs.
"""

import itertools
import json
import os
import pathlib
import select
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import released
from harness import BIN, DISTANT_CRON, ROOT, SLOW, Cluster, Evidence, alive, has_local_tls, wait_for
from test_supervisor_restart import check_replacement

RELEASES = [os.environ["NL_RELEASE"]] if os.environ.get("NL_RELEASE") else released.releases()
AGENTS = ("a1", "a2", "a3")


@pytest.fixture(params=RELEASES)
def old(request):
    """The directory of the released programs."""
    build = [ROOT / "scripts/build-released", request.param]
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
            # Released clients give up when a stopping node cancels the call. They report an
            # unknown outcome and tell the user to run the same command again.
            if bins != BIN and r.returncode == 127 and f"agent {agent}: CANCELLED" in r.stderr:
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
    if name in AGENTS:
        part, program = cluster.agent, "nodelink-agent"
    pid = part(name)["pid"]
    os.kill(pid, signal.SIGTERM)
    wait_for(f"{name} stops", lambda: not alive(pid))
    cluster.bin = bins
    cluster.start(name)
    assert os.path.samefile(f"/proc/{part(name)['pid']}/exe", bins / program)
    cluster.wait_healthy(60)


def upgrade_steps(cluster, old):
    """Yields (node or agent, programs) for each restart. In this order, each version leads
    followers of the other version, and agents of both versions connect to nodes of both."""
    last = cluster.leader()
    first, second = (name for name in cluster.names() if name != last)
    yield from ((first, BIN), ("a1", BIN), (second, BIN))
    while cluster.leader() == last:
        yield last, old
    yield from (("a2", BIN), (last, BIN), ("a3", BIN))


def test_rolling_upgrade_under_load(old, tmp_path):
    """Guarantees P1, P2 and P12: no task is lost, run twice or misreported, and replicas agree."""
    evidence, go = Evidence(tmp_path), tmp_path / "go"
    cluster = Cluster(tls=has_local_tls(old))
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


@pytest.mark.parametrize("old", ["018c2f4"], indirect=True)
def test_paths_of_copies_between_versions(old, tmp_path):
    """An old agent cannot expand `~`, patterns or `dir/.`, so a copy that uses them fails instead
    of taking them literally. Paths from an old client stay literal on a new agent."""
    site, target = tmp_path / "site", tmp_path / "target"
    site.mkdir()
    target.mkdir()
    for name in ("x1", "x[1]"):
        (site / name).write_text(name)
    # This path is only read. An agent that took the `~` literally would not find it.
    from_home = f"~/{'../' * 20}{site}/x1"
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        cluster.bin = BIN
        for args in (
            (f"a1:{from_home}", target),
            (f"a1:{site}/x*", target),
            (f"a1:{site}/.", target),
            (f"{site}/.", f"a1:{target}"),
            ("--all", f"{site}/.", f":{target}"),
            ("--all", f":{site}/*", target),
        ):
            r = cluster.nl("cp", *args)
            assert r.returncode == 1 and "the agent is too old" in r.stderr, (args, r.stderr)
        assert [p for p in target.rglob("*") if not p.is_dir()] == []
        r = cluster.nl("cp", f"a1:{site}/x[1]", "-")
        assert (r.returncode, r.stdout, r.stderr) == (0, "x[1]", "")
        assert cluster.nl("cp", "-r", f"{site}/", f"a1:{target}/up").returncode == 0
        assert cluster.nl("cp", f"a1:{target}/up/", target / "down").returncode == 0
        assert sorted(os.listdir(target / "down")) == ["x1", "x[1]"]
    with Cluster(nodes=1, agents=1) as cluster:
        cluster.bin = old
        assert cluster.nl("cp", f"a1:{site}/x[1]", "-").stdout == "x[1]"
        assert cluster.nl("cp", f"a1:{site}/.", target).returncode == 0
        assert sorted(os.listdir(target / "site")) == ["x1", "x[1]"]
        cluster.bin = BIN


@pytest.mark.parametrize("old", ["a35e927"], indirect=True)
def test_plans_between_versions(old):
    """Older nodes never ignore a rule, and stored schedules keep their behavior."""
    def hosts_changed(*start):
        run = cluster.nl(*start).stdout.strip()
        cluster.nl("run", "follow", run)
        return cluster.json("run", "show", run)["agents"]["failed"]

    def apply(**lists):
        return cluster.nl("apply", "-f", "-", input=json.dumps(lists))

    sick = ["--batch", "1", "--verify", "false", "--verify-timeout", "200ms"]
    paused = ["schedule", "add", "paused", "*", "--cron", DISTANT_CRON, "--job", "j", *sick]
    schedules = [{"name": name, "cron": DISTANT_CRON, "selection": "*", "spec": {name: value},
                  "batches": [1], "verify": {"cmd": "false"}, "verify_ms": 200}
                 for name, value in (("cmd", "true"), ("job", "j"))]
    cluster = Cluster(nodes=2, agents=2)
    cluster.bin = old
    with cluster:
        assert apply(jobs=[{"name": "j", "cmd": "true"}], schedules=schedules).returncode == 0
        assert cluster.nl(*paused).returncode == 0
        cluster.nl("schedule", "pause", "paused")
        cluster.bin = BIN
        for node in cluster.names():
            assert hosts_changed("run", "*", "-d", *sick, "--", "true") == 1
            for r in (cluster.nl("run", "*", "--lock", "x", "--", "true"),
                      cluster.nl("job", "set", "j", "--batch", "1", "--", "true"),
                      apply(jobs=[{"name": "j", "cmd": "true", "batches": [1]}])):
                assert r.returncode != 0 and "upgrade all nodes" in r.stderr, r.stderr
            restart(cluster, node, BIN)
            cluster.verify()
        r = apply(schedules=schedules)
        assert "2 unchanged" in r.stdout and "does not stop the rollout" in r.stderr, r
        for name in ("cmd", "job"):
            assert "set stop_after" in cluster.json("schedule", "show", name)["warning"]
            assert hosts_changed("schedule", "run-now", name) == 2
        assert cluster.nl(*paused).returncode == 0
        assert cluster.json("schedule", "show", "paused")["paused"]
        cluster.nl("job", "set", "j", "--lock", "x", "--", "true")
        assert hosts_changed("schedule", "run-now", "job") == 1
        for agents in ("a1", "*"):
            r = released.call(old / "nodelink", "job", "run", "j", agents, env=cluster.env)
            assert r.returncode == 125 and "rollout rules" in r.stderr, r.stderr
        cluster.verify()


def test_released_supervisor_is_replaced(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """The released supervisor is replaced without losing a task. After a downgrade, the released
    agent works with the journal that the new supervisor wrote."""
    cluster = Cluster(nodes=1, agents=1, tls=has_local_tls(old))
    with cluster:
        restart(cluster, "a1", old)
        cluster.bin = BIN
        # This build has the number of the last release until that number is raised. The supervisor
        # is replaced in both cases, because the link process compares the program files.
        then, now = (version_of(bins).partition("+")[0] for bins in (old, BIN))
        for operator, selects in (("<", then != now), ("=", then == now)):
            r = cluster.nl("run", f".version{operator}{now}", "--dry-run")
            assert (r.returncode, r.stdout) == ((0, "a1\n") if selects else (126, "")), r
        assert check_replacement(cluster, tmp_path, BIN) == version_of(old)
        restart(cluster, "a1", old)
        wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)


def half_closed_run(cluster, bins, agent):
    """Starts a command that closes its output and then copies its input to standard error."""
    command = [bins / "nodelink", "run", "-i", agent, "--", "printf 1; exec >&-; cat >&2"]
    process = subprocess.Popen(command, env=cluster.env, bufsize=0, stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert process.stdout.read(1) == b"1"
    return process


@pytest.mark.parametrize("old", ["018c2f4"], indirect=True)
def test_facts_streams_and_forwarding_between_versions(old):
    """Tests three agents: a1 has a new link process and an old supervisor, a2 has both old, and a3
    has both new."""
    def facts():
        return {a["id"]: a["facts"] is not None for a in cluster.json("agent", "list")}

    def streams_work():
        for bins, agent in itertools.product((old, BIN), AGENTS):
            with half_closed_run(cluster, bins, agent) as process:
                assert process.communicate(b"2", timeout=60 * SLOW) == (b"", b"2")
            assert process.returncode == 0

    cluster = Cluster(nodes=2, sets=["rebalance-after=1s"])
    cluster.bin = old
    with cluster:
        # Keep the old supervisor of a1 busy, because the new link process would replace an idle
        # one.
        busy = cluster.submit("a1", "sleep 3600")
        cluster.wait_task(busy, states={"running"})
        cluster.kill("a1")
        cluster.bin = BIN
        cluster.start("a1")
        restart(cluster, "a3", BIN)
        for agent, bins in (("a1", old), ("a3", BIN)):
            pid = int(next((cluster.dir / agent).rglob("supervisor.pid")).read_text())
            assert os.path.samefile(f"/proc/{pid}/exe", bins / "nodelink-agent")
        restart(cluster, "n1", BIN)
        streams_work()
        assert facts() == dict.fromkeys(AGENTS, False)
        r = cluster.nl("run", "*,!.os=none", "--", "true")
        assert r.returncode == 126 and "host facts are not known" in r.stderr, r.stderr
        r = cluster.nl("schedule", "add", "s", "*,!.os=none", "--every", "1h", "--", "true")
        assert r.returncode != 0, r.stdout
        cluster.verify()

        restart(cluster, "n2", BIN)
        wait_for("the facts", lambda: facts() == {"a1": True, "a2": False, "a3": True}, 60)
        assert cluster.nl("run", "*,!.os=none", "--dry-run").stdout == "a1\na3\n"
        streams_work()
        with half_closed_run(cluster, BIN, "a3") as process:
            assert select.select([process.stdout], [], [], 60 * SLOW)[0], "no end of file"
            assert process.communicate(b"2", timeout=60 * SLOW) == (b"", b"2")
        for agent in ("a1", "a2"):
            r = cluster.nl("forward", agent, "--stdio", cluster.addr("n1"))
            assert (r.returncode, r.stdout) == (255, ""), r
            assert f"agent {agent} does not support port forwarding" in r.stderr, r.stderr
        cluster.verify()
