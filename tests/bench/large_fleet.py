"""The part `fleet` of scripts/bench-peers: tens of thousands of simulated agents on five nodes."""

import contextlib
import pathlib
import signal
import statistics
import time
import typing

from benchmark import Cluster, cpu_seconds, wait_for

NODES = 5
# Agents per client process. Each one needs a file descriptor, and the client's statically linked
# gRPC searches a list of all open operations whenever one completes.
GROUP_SIZE = 2_500
# All nodes and agents share the processors. On two cores, the default pings alone use them up, and
# a burst of connections delays a node for longer than the default election timeout.
SETTINGS = ["agent-ping-interval=30s", "election-timeout=2s", "leaderless-grace=20s",
            "node-down-after=10s"]
RUN_MAX = 50_000  # agents in one run
IDLE_S = 30

Peers = typing.Any


def memory_mb(pid: int, field: str = "VmRSS") -> float:
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) / 1024


def wait_connected(cluster: Cluster, count: int, without: str | None = None,
                   client: typing.Any = None) -> None:
    """Counts the streams that the nodes hold, so agents of a dead node do not count."""
    def connected() -> bool:
        if client is not None and client.poll() is not None:
            raise SystemExit(f"nodelink bench agents failed: {client.stderr.read()}")
        nodes = cluster.status().get("nodes", [])
        return sum(n.get("agents") or 0 for n in nodes if n["name"] != without) >= count

    wait_for(f"{count} connected agents", connected, 120, 0.5)


def connect(cluster: Cluster, stack: contextlib.ExitStack, total: int) -> None:
    for group, first in enumerate(range(0, total, GROUP_SIZE)):
        count = min(GROUP_SIZE, total - first)
        process = cluster.spawn(
            "bench", "agents", "--agents", count, "--group", f"g{group}", "--hold", "1h",
            "--addr", ",".join(cluster.nodes.values()), "-o", "json")
        stack.callback(process.communicate)
        stack.callback(process.send_signal, signal.SIGKILL)  # the cluster is discarded as well
        wait_connected(cluster, first + count, client=process)
        print(f"  {first + count} agents connected", flush=True)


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


def lose_leader(peers: Peers, cluster: Cluster) -> None:
    leader, term = cluster.leader(), cluster.status()["term"]
    began = time.monotonic()
    cluster.kill(leader)
    wait_connected(cluster, peers.o.fleet, without=leader)
    peers.note("leader kill until all agents are connected", time.monotonic() - began, unit=" s")
    peers.note("elections meanwhile", cluster.status()["term"] - term)
    peak = max(memory_mb(cluster.node(n)["pid"], "VmHWM") for n in cluster.nodes if n != leader)
    peers.note("highest memory of a node", peak, unit=" MiB")
    began = time.monotonic()
    cluster.restart(leader)
    peers.note("restart of that node", time.monotonic() - began, unit=" s")


def measure(peers: Peers) -> None:
    cluster = peers.cluster(share=False, nodes=NODES, sets=SETTINGS)
    with cluster, contextlib.ExitStack() as clients:
        pids = cluster.pids()
        empty_mb = statistics.mean(map(memory_mb, pids))
        began, term = time.monotonic(), cluster.status()["term"]
        connect(cluster, clients, peers.o.fleet)
        peers.note(f"{peers.o.fleet} agents created and connected", time.monotonic() - began,
                   unit=" s")
        idle(peers, pids, empty_mb)
        commands(peers, cluster, pids)
        peers.note("elections so far", cluster.status()["term"] - term)
        lose_leader(peers, cluster)
        files = pathlib.Path(cluster.node(cluster.leader())["dir"]).rglob("*")
        peers.note("files of a node", sum(f.stat().st_size for f in files if f.is_file()) / 2**20,
                   unit=" MiB")
