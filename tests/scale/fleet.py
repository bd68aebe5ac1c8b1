#!/usr/bin/python3
"""Benchmarks nodelink with many agents and schedules, and the cost of TLS and tracing.

    tests/scale/fleet.py build/release/bin [--only many,instant,schedules,return,tls,traces]

many: `run --all -- true` on 200 agents, alternating with clush (and ansible, if installed), which
    use a private sshd on loopback. Needs root, clustershell and openssh-server.
instant: the same command on 5,000 agents that answer immediately.
schedules: the cost of 10,000 schedules on an otherwise idle cluster.
return: how long 2,000 TLS agents take to reconnect after their node dies.
tls: submits through the leader, alternating between TLS on every link and no TLS.
traces: submits per second of 64 clients, with all submits traced and with none traced.
"""

from __future__ import annotations

import argparse
import contextlib
import http.server
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "bench"))
from benchmark import Sshd, cpu_seconds
from harness import DISTANT_MONTH, Cluster, stubs, wait_for

ROUNDS = 3
# Pairs of runs in each comparison. With only 40, the median ratio varies by 0.02 between
# repetitions.
PAIRS = 160
IDLE_S = 30


def took(command: list[str], env: dict[str, str]) -> float:
    begun = time.monotonic()
    done = subprocess.run(command, env=env, check=False, stdout=subprocess.DEVNULL,
                          stderr=subprocess.PIPE, timeout=600)
    assert done.returncode == 0, (command, done.returncode, done.stderr[-2000:])
    return time.monotonic() - begun


@contextlib.contextmanager
def somebody(folder: pathlib.Path, config: pathlib.Path) -> Iterator[None]:
    """Creates a temporary user for ssh logins. It has no shell startup files, which could be
    slow."""
    name = f"nlf{os.getpid()}"
    home = folder / "home"
    home.mkdir()
    subprocess.run(["useradd", "-M", "-s", "/bin/sh", "-d", home, "-p", "*", name], check=True)
    shutil.chown(home, name)
    for path in (folder, folder / "ssh"):
        path.chmod(0o711)
    config.write_text(config.read_text() + f"  User {name}\n")
    try:
        yield
    finally:
        subprocess.run(["userdel", name], check=False, stderr=subprocess.DEVNULL)


def many(cluster: Any, folder: pathlib.Path) -> str:
    n = len(cluster.config()["agents"])
    hosts = folder / "hosts"
    hosts.write_text("".join(f"host{i}\n" for i in range(1, n + 1)))
    with Sshd(folder / "ssh") as sshd, somebody(folder, sshd.config):
        config = sshd.config
        runs = {
            "nodelink": [str(cluster.bin / "nodelink"), "run", "--all", "--", "true"],
            "clush": ["clush", "-q", "-o", f"-F {config}", "-w", f"host[1-{n}]", "true"],
        }
        if shutil.which("ansible"):
            runs["ansible"] = ["ansible", "-i", str(hosts), "all", "-a", "true",
                               "--ssh-common-args", f"-F {config}"]
        seconds: dict[str, list[float]] = {name: [] for name in runs}
        for _ in range(ROUNDS):
            for name, command in runs.items():
                seconds[name].append(took(command, cluster.env))
    ours = statistics.median(seconds["nodelink"])
    return f"{n} agents in {ours:.2f} s" + "".join(
        f"; {name} {statistics.median(s):.1f} s, {statistics.median(s) / ours:.0f} times as long"
        for name, s in seconds.items() if name != "nodelink")


def bench_agents(cluster: Any, n: int, *args: str) -> subprocess.Popen[str]:
    process = cluster.spawn("bench", "agents", "-n", str(n), "--check", *args, "-o", "json")
    wait_for("the agents", lambda: cluster.status()["agents"]["connected"] > n, 120, every=0.5)
    assert isinstance(process, subprocess.Popen)
    return process


def instant(cluster: Any, _: pathlib.Path) -> str:
    process = bench_agents(cluster, 5000, "--hold", "60s")
    command = [str(cluster.bin / "nodelink"), "run", "--all", "--parallel", "1000", "--", "true"]
    seconds = [took(command, cluster.env) for _ in range(ROUNDS)]
    process.terminate()
    process.wait()
    return f"5000 agents in {statistics.median(seconds):.2f} s"


def idle(pids: list[int]) -> float:
    """Returns the fraction of one CPU that the processes use while idle."""
    before = sum(map(cpu_seconds, pids))
    time.sleep(IDLE_S)  # the measurement interval
    return (sum(map(cpu_seconds, pids)) - before) / IDLE_S


def schedules(cluster: Any, _: pathlib.Path) -> str:
    pids = [n["pid"] for n in cluster.config()["nodes"]]
    without = idle(pids)
    control, command = stubs()["control"], stubs()["command"]
    stub, channel = cluster.stub("n1")
    for i in range(10000):
        plan = command.RunPlan(spec=command.TaskSpec(cmd="true"), what="a1")
        stub.SetSchedule(control.SetScheduleRequest(schedule=command.Schedule(
            name=f"s{i}", cron=f"{i % 60} 3 1 {DISTANT_MONTH} *", timezone="UTC", selection="a1",
            plan=plan)))
    channel.close()
    return f"three nodes take {without:.2%} of a processor without, {idle(pids):.2%} with 10000"


def back(cluster: Any, _: pathlib.Path) -> str:
    """Kills the leader, which serves all 2,000 agents, and measures how long they take to
    reconnect."""
    leader = cluster.leader()
    names = sorted(cluster.names(), key=lambda name: name != leader)
    process = bench_agents(cluster, 2000, "--hold", "30s", "--first", "--rate", "300",
                           "--addr", ",".join(map(cluster.addr, names)))
    cluster.kill(leader)
    figures = json.loads(process.communicate(timeout=120)[0])
    usable = figures["usable"]
    return (f"{figures['streams_lost']} streams lost, {usable['count']} agents usable again after "
            f"{usable['max_us'] / 1e6:.1f} s")


def through_leader(cluster: Any, clients: int) -> dict[str, float]:
    leader = cluster.addr(cluster.leader())
    out = cluster.nl("bench", "submit", "-c", str(clients), "--duration", "1", "--warmup", "200ms",
                     "--addr", leader, "-o", "json")
    return dict(json.loads(out.stdout))


def by_turns(one: Any, other: Any, clients: int, figure: str) -> str:
    """Compares two clusters with many short runs in alternating order, because the machine's speed
    drifts by more than the clusters differ."""
    pairs = []
    for i in range(PAIRS):
        order = 1 if i % 2 else -1
        pairs.append([through_leader(c, clients)[figure] for c in (one, other)[::order]][::order])
    low, median, high = statistics.quantiles((a / b for a, b in pairs), n=4)
    with_it, without = map(statistics.median, zip(*pairs))
    return (f"{figure} {with_it:.0f}, without {without:.0f}; ratio {median:.3f}, of half of "
            f"{PAIRS} pairs {low:.2f} to {high:.2f}")


def tls(cluster: Any, _: pathlib.Path) -> str:
    with Cluster(agents=1) as plain:
        return by_turns(cluster, plain, 1, "p50_us")


class Sink(http.server.BaseHTTPRequestHandler):
    """A trace collector that decodes nothing, so that it takes no CPU time from the nodes. A real
    collector would run on other CPUs."""

    taken = 0

    def do_POST(self) -> None:
        Sink.taken += len(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(200)
        self.end_headers()


def traces(cluster: Any, _: pathlib.Path) -> str:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Sink) as sink:
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        endpoint = f"trace-endpoint=http://127.0.0.1:{sink.server_port}"
        with Cluster(agents=1, sets=[endpoint]) as traced:
            figures = by_turns(traced, cluster, 64, "ops_per_s")
        sink.shutdown()
    return f"{figures}; {Sink.taken >> 20} MiB of spans"


RUNS: dict[str, tuple[Callable[[Any, pathlib.Path], str], int]] = {
    "many": (many, 200), "instant": (instant, 1), "schedules": (schedules, 1), "return": (back, 1),
    "tls": (tls, 1), "traces": (traces, 1)}
WITH_TLS = {"return", "tls"}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin", type=pathlib.Path)
    parser.add_argument("--only", default=",".join(RUNS))
    args = parser.parse_args()
    Cluster.bin = args.bin.resolve()
    for name in args.only.split(","):
        run, agents = RUNS[name]
        with tempfile.TemporaryDirectory(prefix=f"nl-{name}-") as folder:
            cluster = Cluster(agents=agents, sets=["rebalance-after=0"] * (name == "return"),
                              tls=name in WITH_TLS)
            with cluster:
                print(f"{name}: {run(cluster, pathlib.Path(folder))}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
