"""The part `fleet` of scripts/bench-peers: tens of thousands of simulated agents on five nodes."""

import pathlib
import statistics
import time
import typing

from benchmark import Cluster, cpu_seconds, memory_mb
from storms import GROUP_SIZE, Agents

NODES = 5
# All nodes and agents share the processors, so these settings relax the timing. On two cores, the
# default pings alone use all processor time, and a burst of connections delays a node for longer
# than the default election timeout.
SETTINGS = ["agent-ping-interval=30s", "election-timeout=2s", "leaderless-grace=20s",
            "node-down-after=10s"]
RUN_MAX = 50_000  # agents in one run
IDLE_S = 30

Peers = typing.Any


def seconds_of(cluster: Cluster, *args: object) -> float:
    began = time.monotonic()
    cluster.run(*args)
    return time.monotonic() - began


def idle(peers: Peers, pids: list[int], empty_mb: float) -> None:
    before = sum(map(cpu_seconds, pids))
    time.sleep(IDLE_S)  # the measured period
    used = sum(map(cpu_seconds, pids)) - before
    peers.note("idle, processor use of a node", 100 * used / IDLE_S / NODES, unit=" %")
    full_mb = statistics.mean(map(memory_mb, pids))
    peers.note("idle, memory of a node", full_mb, unit=" MiB")
    peers.note("idle, memory of a node without agents", empty_mb, unit=" MiB")


def commands(peers: Peers, cluster: Cluster, pids: list[int]) -> None:
    for name, args in (("status", ["status"]), ("agent list", ["agent", "list"]),
                       ("run on one agent", ["run", "bench-g0-0", "--", "true"])):
        peers.note(name, statistics.median(seconds_of(cluster, *args) for _ in range(3)), unit=" s")
    count = min(peers.o.fleet, RUN_MAX)
    groups = ",".join(f"bench-g{group}-*" for group in range(-(-count // GROUP_SIZE)))
    before = sum(map(cpu_seconds, pids))
    seconds = seconds_of(cluster, "run", groups, "--parallel", 1000, "--", "true")
    peers.note(f"run on {count} agents", seconds, unit=" s")
    peers.note("that run, processor time of a node",
               (sum(map(cpu_seconds, pids)) - before) / NODES, unit=" s")


def lose_leader(peers: Peers, cluster: Cluster, agents: Agents) -> None:
    leader, term = cluster.leader(), cluster.status()["term"]
    began = time.monotonic()
    cluster.kill(leader)
    agents.wait_for_all("agents")
    peers.note("leader kill until all agents are connected", time.monotonic() - began, unit=" s")
    peers.note("elections meanwhile", cluster.status()["term"] - term)
    peak = max(memory_mb(cluster.node(n)["pid"], "VmHWM") for n in cluster.nodes if n != leader)
    peers.note("highest memory of a node", peak, unit=" MiB")
    began = time.monotonic()
    cluster.restart(leader)
    peers.note("restart of that node", time.monotonic() - began, unit=" s")


def measure(peers: Peers) -> None:
    cluster = peers.cluster(share=False, nodes=NODES, sets=SETTINGS)
    with cluster, Agents(peers.o.bin, cluster) as agents:
        pids = cluster.pids()
        empty_mb = statistics.mean(map(memory_mb, pids))
        began, term = time.monotonic(), cluster.status()["term"]
        agents.connect(peers.o.fleet, list(cluster.nodes), "--no-standby")
        peers.note(f"{peers.o.fleet} agents created and connected", time.monotonic() - began,
                   unit=" s")
        idle(peers, pids, empty_mb)
        commands(peers, cluster, pids)
        peers.note("elections so far", cluster.status()["term"] - term)
        lose_leader(peers, cluster, agents)
        files = pathlib.Path(cluster.node(cluster.leader())["dir"]).rglob("*")
        peers.note("files of a node", sum(f.stat().st_size for f in files if f.is_file()) / 2**20,
                   unit=" MiB")
