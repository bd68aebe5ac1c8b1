"""The parts `fleet` and `fleet-limit` of scripts/bench-peers: tens of thousands of simulated agents
on nodes with TLS, standbys and default settings."""

import argparse
import contextlib
import os
import signal
import statistics
import subprocess
import time
import typing

import nats_peer
from benchmark import percentile
from fleet_rig import Fleet, Period, Repeater
from harness import Timeout
from scorecard import Better

PLAN = "1000:run 10000:idle,run,nats 20000:schedule,overload,kill"
STEPS = ("idle", "run", "nats", "schedule", "overload", "kill")
RUN_MAX = 50_000  # agents in one run
NONE = (0, True)

Peers = typing.Any
Plan = list[tuple[int, list[str]]]


def parse_plan(text: str) -> Plan:
    plan: Plan = []
    for stage in text.split():
        size, _, names = stage.partition(":")
        steps = names.split(",")
        if not size.isdigit() or int(size) <= (plan[-1][0] if plan else 0):
            raise argparse.ArgumentTypeError(f"{stage}: give growing sizes, as in '{PLAN}'")
        if not set(steps) <= set(STEPS):
            raise argparse.ArgumentTypeError(f"{stage}: the steps are {', '.join(STEPS)}")
        plan.append((int(size), steps))
    return plan


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("the parts fleet and fleet-limit").add_argument
    add("--fleet", type=parse_plan, default=PLAN, metavar="PLAN",
        help="the sizes that the fleet grows to, and the steps at each (%(default)s)")
    add("--fleet-nodes", type=int, default=3)
    add("--idle-seconds", type=int, default=30)
    add("--settle-seconds", type=int, default=10, help="pause before a measurement of idle nodes")
    add("--schedule-seconds", type=int, default=60, help="the interval of the schedule")
    add("--schedule-runs", type=int, default=10)
    add("--overload-seconds", type=int, default=60)
    add("--overload-factor", type=float, default=2, help="work submitted / work the nodes can do")
    add("--limit-nodes", type=int, default=5)
    add("--limit-sizes", type=int, nargs="+", default=range(20_000, 100_001, 10_000), metavar="N")


class Trial:
    """The steps on one fleet. A step returns False if the fleet did not recover."""

    def __init__(self, peers: Peers, fleet: Fleet, size: int = 0) -> None:
        self.peers, self.o, self.fleet, self.size = peers, peers.o, fleet, size
        self.run_seconds: dict[int, float] = {}  # by size

    def note(self, name: str, value: float, goal: object = None, unit: str = "",
             better: Better | None = None) -> None:
        self.peers.note(f"{self.size} agents, {name}", value, goal, unit, better)

    def grow(self, size: int) -> None:
        self.size, began = size, time.monotonic()
        standbys = self.fleet.grow(size)
        self.note("setup", time.monotonic() - began, unit=" s")
        self.note("with a standby", min(100, 100 * standbys / size), unit=" %")

    def conclude(self, step: str, period: Period) -> bool:
        """Waits for the period's runs and agents, and checks the tasks."""
        settled = period.poll_until(period.is_settled, self.o.storm_limit)
        self.note(f"{step}, most agents disconnected or on a node without status",
                  period.missing_max)
        self.note(f"{step}, agents marked lost", period.lost_agents(), NONE)
        self.note(f"{step}, tasks not succeeded", sum(
            sum(run["agents"].values()) - run["agents"]["succeeded"] for run in period.runs), NONE)
        if self.fleet.records:
            audit = self.fleet.audit(period.runs)
            self.note(f"{step}, tasks checked against the agents' executions", audit.tasks)
            self.note(f"{step}, tasks lost", audit.lost, NONE)
            self.note(f"{step}, tasks repeated", audit.repeated, NONE)
        return settled

    def note_probe(self, step: str, probe: Repeater) -> float:
        p99 = float(percentile(probe.seconds, 99))
        print(f"  {step}: {len(probe.seconds)} commands on one host, median "
              f"{percentile(probe.seconds, 50) * 1000:.0f} ms", *probe.failures[:1], flush=True)
        self.note(f"{step}, command on one host, p99", p99 * 1000, unit=" ms")
        self.note(f"{step}, failed commands on one host", len(probe.failures), NONE)
        return p99

    def idle(self) -> bool:
        time.sleep(self.o.settle_seconds)
        nodes, agents = self.fleet.node_cpu_seconds(), self.fleet.agents.cpu_seconds()
        time.sleep(self.o.idle_seconds)
        percent = 100 / self.o.idle_seconds
        self.note("idle CPU", (self.fleet.node_cpu_seconds() - nodes) * percent,
                  unit=" % of a core, all nodes", better=Better.LOWER)
        self.note("idle CPU of the simulated agents",
                  (self.fleet.agents.cpu_seconds() - agents) * percent, unit=" % of a core")
        self.note("idle memory", self.fleet.node_memory_mb(), unit=" MiB, all nodes",
                  better=Better.LOWER)
        return self.fleet.missing() == 0

    def run_on_all(self) -> float:
        """Returns the seconds of `run -b -- true`, or infinity if it fails."""
        selectors = ["bench-*"]
        if self.size > RUN_MAX:
            groups = [f"bench-g{i}-*" for i in range(len(self.fleet.agents.processes))]
            selectors = [",".join(groups[i:i + 10]) for i in range(0, len(groups), 10)]
        before = self.fleet.node_cpu_seconds(), self.fleet.agents.cpu_seconds(), os.times()
        began = time.monotonic()
        for selector in selectors:
            try:
                done = self.fleet.cluster.nl("run", selector, "-b", "--", "true",
                                             timeout=self.o.storm_limit)
            except subprocess.TimeoutExpired:
                print(f"  the run did not end within {self.o.storm_limit} s", flush=True)
                return float("inf")
            if done.returncode != 0:
                print(f"  the run failed: {done.stderr[-300:]}", flush=True)
                return float("inf")
        seconds = time.monotonic() - began
        print(f"  run: {seconds:.2f} s; CPU seconds: nodes "
              f"{self.fleet.node_cpu_seconds() - before[0]:.2f}, agents "
              f"{self.fleet.agents.cpu_seconds() - before[1]:.2f}, clients "
              f"{sum(os.times()[2:4]) - sum(before[2][2:4]):.2f}", flush=True)
        return seconds

    def run(self) -> bool:
        period = Period(self.fleet)
        seconds = statistics.median(self.run_on_all() for _ in range(self.o.rounds))
        self.run_seconds[self.size] = seconds
        self.note("run", seconds, unit=" s", better=Better.LOWER)
        settled = self.conclude("run", period)
        self.note("run, elections", period.elections(), NONE)
        return settled

    @contextlib.contextmanager
    def scheduled(self) -> typing.Iterator[None]:
        """Starts the first run at once, instead of waiting for an interval."""
        cluster = self.fleet.cluster
        cluster.run("schedule", "add", "fleet", "bench-*", "--every", f"{self.o.schedule_seconds}s",
                    "--", "true")
        cluster.run("schedule", "run-now", "fleet")
        yield
        end = time.monotonic() + self.o.storm_limit
        while self.fleet.ask("schedule", "list") != [] and time.monotonic() < end:
            cluster.nl("schedule", "remove", "fleet")

    def schedule(self) -> bool:
        time.sleep(self.o.settle_seconds)
        with self.fleet.probe(every_s=0.1) as idle:
            time.sleep(self.o.idle_seconds / 2)
        idle_p99 = self.note_probe("idle", idle)
        period, wanted, shown = Period(self.fleet), self.o.schedule_runs, set()

        def all_have_finished() -> bool:
            for run in period.runs:
                if run["finished_ms"] and run["id"] not in shown:
                    shown.add(run["id"])
                    print(f"  scheduled run {len(shown)}: {run['state']} after "
                          f"{(run['finished_ms'] - run['created_ms']) / 1000:.1f} s; "
                          f"{period.elections()} elections so far", flush=True)
            return len(shown) >= wanted

        with self.fleet.probe() as probe, self.scheduled():
            period.poll_until(all_have_finished, (wanted - 0.1) * self.o.schedule_seconds)
        p99 = self.note_probe("schedule", probe)
        self.note("schedule, that p99 / idle", p99 / idle_p99, (10, True), better=Better.NEITHER)
        settled = self.conclude("schedule", period)
        self.note("schedule, runs started", len(period.runs), (wanted, False))
        self.note("schedule, elections", period.elections(), NONE)
        return settled

    def kill(self) -> bool:
        """Kills the leader when a scheduled run is about a quarter done."""
        cluster, period = self.fleet.cluster, Period(self.fleet)
        leader = cluster.leader()
        with self.fleet.probe() as probe, self.scheduled():
            done, end = 0, time.monotonic() + self.o.storm_limit
            while done < self.size / 4 and time.monotonic() < end:
                period.update_runs()
                done = sum(run["agents"]["succeeded"] for run in period.runs)
            os.kill(cluster.node(leader)["pid"], signal.SIGKILL)
            killed_at = time.monotonic()
            period.missing = 1  # until a poll proves otherwise
            self.note("kill, hosts that had finished before it", done)
            period.poll_until(period.is_settled, self.o.storm_limit)
        self.note_probe("kill", probe)
        settled = self.conclude("kill", period)
        self.note("kill, all agents connected after", period.connected_after(killed_at),
                  (30, True), " s")
        self.note("kill, elections", period.elections(), (1, True))
        if settled:
            cluster.restart(leader)
        return settled

    def overload(self) -> bool:
        """Submits detached runs on all agents faster than the nodes can finish one."""
        cluster, parallel = self.fleet.cluster, min(self.size, 1000)
        command = ("run", "bench-*", "--detach", "--parallel", parallel, "-o", "json", "--", "true")
        period = Period(self.fleet)
        cluster.run(*command)
        if not period.poll_until(period.is_settled, self.o.storm_limit):
            return False
        run_s = (period.runs[0]["finished_ms"] - period.runs[0]["created_ms"]) / 1000
        every_s = run_s / self.o.overload_factor
        print(f"  one run takes {run_s:.2f} s; submitting one every {every_s:.2f} s", flush=True)
        period = Period(self.fleet)
        with Repeater(cluster, every_s, *command) as load:
            period.poll_until(lambda: False, self.o.overload_seconds)
            ended_at = time.monotonic()
        self.note("overload, runs acknowledged", len(load.outputs))
        self.note("overload, runs refused or unanswered", len(load.failures))
        self.note("overload, runs unfinished at its end",
                  sum(not run["finished_ms"] for run in period.runs))
        settled = self.conclude("overload", period)
        listed = [run["id"] for run in period.runs]
        self.note("overload, acknowledged runs missing",
                  sum(not any(run in text for run in listed) for text in load.outputs), NONE)
        self.note("overload, all agents connected after its end", period.connected_after(ended_at),
                  (30, True), " s")
        self.note("overload, all runs finished after its end",
                  time.monotonic() - ended_at if settled else float("inf"), unit=" s")
        self.note("overload, elections", period.elections())
        return settled

    def holds(self) -> bool:
        """Whether the fleet is idle, and then runs a command everywhere, without a fault."""
        period = Period(self.fleet)
        if not self.idle():
            return False
        with self.fleet.probe() as probe:
            seconds = self.run_on_all()
        self.note("run", seconds, unit=" s")
        self.note_probe("run", probe)
        settled = self.conclude("run", period)
        self.note("elections", period.elections(), NONE)
        faults = period.elections() + period.lost_agents() + len(probe.failures)
        return settled and faults == 0 and seconds < float("inf")


@contextlib.contextmanager
def new_trial(peers: Peers, nodes: int) -> typing.Iterator[Trial]:
    """A fleet that fails is a result, so the benchmark continues."""
    with Fleet(peers.cluster(share=False, nodes=nodes, agents=1)) as fleet:
        try:
            yield Trial(peers, fleet)
        except (Timeout, subprocess.TimeoutExpired, SystemExit) as error:
            if isinstance(error, SystemExit) and not isinstance(error.code, str):
                raise
            print(f"the fleet failed: {error}", flush=True)


def follow(trial: Trial, plan: Plan) -> bool:
    for size, steps in plan:
        trial.grow(size)
        for step in steps:
            if step != "nats" and not getattr(trial, step)():
                print(f"the fleet did not recover from the step {step}", flush=True)
                return False
    return True


def measure_nats(peers: Peers) -> dict[int, float]:
    """Runs before the fleets, which would compete for the processors."""
    seconds = {}
    for size in (size for size, steps in peers.o.fleet if "nats" in steps):
        if not nats_peer.program() or not peers.certificates:
            print("skipped the step nats: it needs TLS and Debian's nats-server", flush=True)
            break
        rounds = nats_peer.request_seconds(size, peers.o.rounds, peers.certificates)
        print("  nats-server:", ", ".join(f"{s:.3f} s" for s in rounds), flush=True)
        seconds[size] = statistics.median(rounds)
        peers.note(f"{size} clients of nats-server, one request", seconds[size], unit=" s")
    return seconds


def measure(peers: Peers) -> None:
    nats = measure_nats(peers)
    finished = False
    with new_trial(peers, peers.o.fleet_nodes) as trial:
        finished = follow(trial, peers.o.fleet)
    peers.note("fleets that failed", int(not finished), NONE)
    for size, seconds in trial.run_seconds.items():
        name = f"{size} agents, run"
        if size // 10 in trial.run_seconds:
            peers.note(f"{name} / {size // 10} agents", seconds / trial.run_seconds[size // 10],
                       (12, True), better=Better.NEITHER)
        if size in nats:
            peers.note(f"{name} / nats-server", seconds / nats[size], (6, True))


def find_limit(peers: Peers) -> None:
    largest = 0
    with new_trial(peers, peers.o.limit_nodes) as trial:
        for size in peers.o.limit_sizes:
            trial.grow(size)
            if not trial.holds():
                break
            largest = size
    peers.note(f"largest fleet that held on {peers.o.limit_nodes} nodes", largest,
               better=Better.HIGHER)
