"""The phases of the soak test: fill the histories, then alternate between load and measurement."""

import argparse
import collections
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import random
import shlex
import shutil
import socketserver
import statistics
import threading
import time
import traceback
import typing

import checkers
import connections
import events
import nemesis
import observe
import report
import runner
import soak_plants
import workload
from harness import OPEN, SANITIZED, SLOW, Cluster, Timeout, preload, stubs, wait_for
from history import FAIL, INFO, OK, Client, History
from http_client import Api
from soak_checkers import ALLOWED, Level, Observed
from soak_features import FEATURES, HANG_S, GaveUp, Site, User
from webhooks import Receiver

ROUND_S, FAULT_EVERY_S, FAULT_S = 30, 10, 3
FILL_BATCH = 1024
# Only retention is shortened, and optional features are turned on.
NODE_SETTINGS = ["retention-time=60s", "retention-failed-time=60s", "audit-max=1MiB",
                 "record-sessions=true", "backup-every=1m", "backup-keep=2"]
AGENT_SETTINGS = ["spool-keep=60s", "docker=off"]


def make_cluster(plants: list[str], nodes: int, agents: int, sets: list[str], _: list[str],
                 keep: bool) -> Cluster:
    cluster = Cluster(nodes, agents, sets + NODE_SETTINGS, AGENT_SETTINGS, keep)
    if "leak" in plants:
        directory = cluster.dir.parent  # the run's own temporary directory
        cluster.env |= preload(directory, soak_plants.LEAK)
    return cluster


class KillOtherNode(nemesis.KillNode):
    def choose(self) -> tuple[str, str, int]:
        victim = super().choose()
        return self.choose() if victim[0] == "n1" else victim


class KillOtherLink(nemesis.KillLink):
    def choose(self) -> tuple[str, str, int]:
        victim = super().choose()
        return self.choose() if victim[0] == "a1" else victim


def make_faults(cluster: Cluster, history: History, seed: str) -> nemesis.Faults:
    kinds: list[list[type]] = [[KillOtherNode, nemesis.PauseNode],
                               [KillOtherLink, nemesis.PauseLink]]
    if connections.possible():
        kinds.append([nemesis.Cut])
    lanes = [[kind(cluster, seed, FAULT_S) for kind in lane] for lane in kinds]
    return nemesis.Faults(history, seed, FAULT_EVERY_S, lanes)


class Echo(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            while data := self.request.recv(65536):
                self.request.sendall(data)


def must(cluster: Cluster, *args: object) -> None:
    r = cluster.nl(*args)
    assert r.returncode == 0, f"{args}: {r.stderr}"


@contextlib.contextmanager
def open_site(cluster: Cluster, double_start: bool) -> typing.Iterator[Site]:
    with Receiver() as receiver, socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo) as echo:
        echo.daemon_threads = True
        threading.Thread(target=echo.serve_forever, daemon=True).start()
        site = Site(cluster, receiver, f"127.0.0.1:{echo.server_address[1]}",
                    cluster.dir / "feature-journal", double_start)
        site.journal.touch()
        for name, text in ("url", receiver.url), ("key", receiver.key):
            (cluster.dir / name).touch(0o600)
            (cluster.dir / name).write_text(text)
        (cluster.dir / "n1/backups").mkdir(0o700)
        with open(cluster.dir / "n1/nodelinkd.conf", "a") as conf:  # the first reload applies it
            conf.write(f"backup-dir = {cluster.dir}/n1/backups\n")
        must(cluster, "notify", "add", "hook", "--kind", "webhook", "--group-wait", "1s",
             "--url-file", cluster.dir / "url", "--key-file", cluster.dir / "key",
             "--watch-agents", "--watch-nodes")
        must(cluster, "job", "set", "tick", "--as-agent-user", "--on", "a*", "--pick", 1, "--",
             site.command("$NODELINK_TASK_ID", 'echo "<$EDIT>"'))
        must(cluster, "schedule", "add", "tick", "a*", "--every", "5s", "--job", "tick")
        must(cluster, "schedule", "add", "welcome", "role=guest", "--when", "join", "--",
             site.command("welcome"))
        try:
            yield site
        finally:
            echo.shutdown()


def open_tasks(cluster: Cluster) -> list:
    states = [f"TASK_{state.upper()}" for state in OPEN]
    request = stubs()["control"].ListTasksRequest(states=states, limit=1000)
    return list(cluster.control("n1").ListTasks(request).tasks)


def fill(cluster: Cluster) -> None:
    """Fills the two histories that no setting shortens: the nodes' events, and the tasks that a1
    remembers. The batches are small, because memory left over from a burst could hide a leak."""
    def run_batch(*flags: object) -> None:
        must(cluster, "bench", "task", "--stream", "--clients", 32, "--count", FILL_BATCH,
             "--warmup", 0, "--duration", "1h", *flags)

    def add_events_until_full() -> bool:
        run_batch("--agents", 1)  # a simulated agent is cheaper
        with Api(cluster, "n1").events("/v1/events?cursor=0-0") as stream:
            return next(iter(stream))[0] == "gap"

    for _ in range(0, runner.REMEMBERED, FILL_BATCH):
        run_batch("--agent", "a1", "--", "/bin/true")
    wait_for("a full history of events", add_events_until_full, 900, every=0)
    must(cluster, "agent", "delete", "-f", "bench-agent-0")


def process_level(name: str, pid: int) -> Level:
    """Memory includes swap, but not program code. Memory files hold the output of streams."""
    process = pathlib.Path(f"/proc/{pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    memory = sum(int(status[field].split()[0]) for field in ("RssAnon", "VmSwap"))
    fds, files = list((process / "fd").iterdir()), 0
    for fd in fds:
        with contextlib.suppress(FileNotFoundError):
            files += fd.stat().st_blocks // 2 if os.readlink(fd).startswith("/memfd:") else 0
    return {f"{name} memory_kb": memory, f"{name} memfd_kb": files, f"{name} fds": len(fds),
            f"{name} threads": int(status["Threads"])}


def disk_level(top: pathlib.Path) -> Level:
    """Empty files count as one block. The logs are left out, because they are standard error."""
    parts = ("raft", "audit", "uploads", "backups", "journal", "spool", "other")
    sizes = {part: 0 for part in parts if f"{top.name} {part}_kb" in ALLOWED}
    for directory, directories, files in os.walk(top):
        for path in (pathlib.Path(directory, name) for name in directories + files):
            relative = str(path.relative_to(top)).removeprefix("data/")
            part = next((part for part in sizes if relative.startswith(part)), "other")
            with contextlib.suppress(FileNotFoundError):
                sizes[part] += 0 if path.suffix == ".log" else max(4, path.lstat().st_blocks // 2)
    return {f"{top.name} {part}_kb": size for part, size in sizes.items()}


class Rounds:
    """Runs the features under faults, and measures n1 and a1 after each round."""

    def __init__(self, site: Site, history: History, args: argparse.Namespace,
                 prefix: str) -> None:
        self.site, self.cluster, self.history, self.args = site, site.cluster, history, args
        self.prefix, self.numbers = prefix, itertools.count()
        self.faults: list[nemesis.Faults] = []
        self.work = self.cluster.dir / "work"
        agent = self.cluster.agent("a1")
        self.pids = {"n1": self.cluster.node("n1")["pid"], "a1.link": agent["pid"],
                     "a1.supervisor": agent["supervisor_pid"]}

    def down(self) -> set[str]:
        return self.faults[-1].down if self.faults else set()

    def _operate(self, feature: typing.Callable[[User], None]) -> None:
        client, key = Client(self.history), f"{feature.__name__}-{next(self.numbers)}"
        user = User(self.site, key, self.args.seed, self.work / key)
        user.dir.mkdir(parents=True)
        client.invoke(feature.__name__, task=key)
        try:
            feature(user)
            end, text = OK, ""
        except GaveUp as error:
            end, text = INFO, str(error)
        except Exception:
            end, text = FAIL, traceback.format_exc(limit=-1)
        client.end(end, feature.__name__, task=key, text=text, interrupted=user.interrupted)

    def load(self, faults: nemesis.Faults) -> None:
        """Each feature has one client at a time, and all features overlap."""
        began = time.monotonic()
        count = round(ROUND_S * self.args.rate / len(FEATURES))

        def repeat(feature: typing.Callable[[User], None]) -> None:
            rng = random.Random(f"{self.args.seed} {len(self.faults)} {feature.__name__}")
            for due in sorted(rng.uniform(0, ROUND_S) for _ in range(count)):
                time.sleep(max(0, began + due - time.monotonic()))
                self._operate(feature)

        self.faults.append(faults)
        faults.start()
        with concurrent.futures.ThreadPoolExecutor(len(FEATURES)) as pool:
            results = pool.map(repeat, FEATURES)
            time.sleep(ROUND_S)
            faults.stop()
            list(results)

    def settle(self) -> None:
        """Commands and shells must end by themselves. The stream of a killed cp, ssh or forward
        client would wait ten minutes for that client, so it is cancelled."""
        def ended() -> bool:
            left = [t for t in open_tasks(self.cluster) if not t.id.startswith(self.prefix)]
            for task in left:
                if "journal" not in str(task.spec) and not task.spec.HasField("terminal"):
                    self.cluster.nl("task", "cancel", task.id)
            return not left

        self.cluster.wait_healthy(runner.RECOVER_S)
        try:
            wait_for("the round's tasks end", ended, HANG_S, every=0.5)
        except Timeout as error:
            raise Timeout(f"{error}: {open_tasks(self.cluster)[-3:]}") from None
        shutil.rmtree(self.work, ignore_errors=True)

    def measure(self) -> Level:
        """The plain tasks continue, so this takes the median of several samples."""
        samples = []
        for _ in range(7):
            time.sleep(0.3)
            sample = disk_level(self.cluster.dir / "n1") | disk_level(self.cluster.dir / "a1")
            for name, pid in self.pids.items():
                sample |= process_level(name, pid)
            samples.append(sample)
        return {series: statistics.median_low(s[series] for s in samples) for series in ALLOWED}


def phases(cluster: Cluster, args: argparse.Namespace, new_faults: typing.Callable,
           store: report.Store) -> dict:
    if not args.no_fill:
        store.say("filling the histories")
        fill(cluster)
    history, journal = History(), cluster.dir / "journal"
    journal.touch()
    prefix = f"{workload.TIMED.prefix}{args.seed}-"
    double_start = "double-start" in args.plant

    def command(task: str) -> list[str]:
        argv = [str(runner.TASK), str(journal), task]
        return ["sh", "-c", soak_plants.start_twice(shlex.join(argv))] if double_start else argv

    tasks = workload.Tasks(cluster, history, command, args.rate, args.seed, read_rate=args.rate)
    tasks.recent = collections.deque(maxlen=10)  # older tasks may have expired
    changes = events.Changes(cluster, from_start=False)
    wait_for("the event stream", lambda: changes.connects)
    run, levels = checkers.Run(gap_limit_s=10.0 * SLOW), []
    with open_site(cluster, double_start) as site:
        rounds = Rounds(site, history, args, prefix)
        watcher = observe.Observer(cluster, rounds.down, task_every=5, prefix=prefix)
        watcher.start()
        tasks.start()
        begin, seconds = time.monotonic_ns(), 0
        try:
            while seconds < args.minutes * 60:
                rounds.load(new_faults(cluster, history, f"{args.seed} {len(rounds.faults)}"))
                rounds.settle()
                seconds = (time.monotonic_ns() - begin) // 10**9
                levels.append({"seconds": seconds, **rounds.measure()})
                store.say(report.plain(levels[-1]))
            must(cluster, "schedule", "pause", "tick")
            rounds.settle()
            assert any((cluster.dir / "n1/backups").iterdir()), "n1 wrote no periodic backup"
        except (AssertionError, OSError) as error:  # OSError: a measured process has exited
            run.not_recovered = str(error)
        run.loaded = (begin, time.monotonic_ns())
        tasks.stop()
    runner.final_reads(cluster, run, store.say, prefix)
    watcher.stop()
    runner.collect(run, history, journal, tasks, None, watcher)
    run.log_findings = cluster.sanitizer_reports()[:4000]
    run.took_effect = collections.Counter()
    for faults in rounds.faults:
        run.took_effect.update(faults.took_effect)
        run.harness_errors += faults.errors
    starts = site.journal.read_text().splitlines()
    changes.finish({*checkers.acknowledged(run), *(line.split()[0] for line in starts)})
    run.events = changes.seen()
    run.soak = dict(Observed(features=[feature.__name__ for feature in FEATURES], journal=starts,
                             levels=levels, filled=not args.no_fill, sanitized=SANITIZED))
    store.raw(run)
    return checkers.judge(run)
