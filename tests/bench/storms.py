"""The `owner` and `restart` benchmarks of scripts/bench-peers, in which many agents reconnect at
once."""

import contextlib
import dataclasses
import json
import os
import pathlib
import signal
import statistics
import subprocess
import time
import typing

from benchmark import Cluster, cpu_seconds, memory_mb, wait_for
from scorecard import Better

FEW_AGENTS = 500
# A trial is aborted if fewer than 10% of the agents have reconnected after this many seconds.
COLLAPSE_S = 30
GROUP_SIZE = 5_000  # agents per process; each needs up to three file descriptors
# Turn off rebalancing, which would move the agents off the node that is about to be killed.
SETTINGS = ["rebalance-after=0"]

Peers = typing.Any
Json = dict[str, typing.Any]


def status(cluster: Cluster) -> Json:
    return dict(json.loads(cluster.nl("status", "-o", "json").stdout or "{}"))


def total(state: Json, field: str) -> int:
    """Sums `field` over the nodes that answer, so the agents of a dead node do not count."""
    return sum(node.get(field) or 0 for node in state.get("nodes", []))


class Agents(contextlib.ExitStack):
    """The processes of `nodelink bench agents`."""

    def __init__(self, binaries: pathlib.Path, cluster: Cluster) -> None:
        super().__init__()
        self.program, self.cluster = binaries / "nodelink", cluster
        self.processes: list[subprocess.Popen[str]] = []
        self.count = 0

    def connect(self, count: int, nodes: list[str], *flags: str) -> None:
        addresses = ",".join(self.cluster.nodes[name] for name in nodes)
        while (size := min(GROUP_SIZE, count - self.count)) > 0:
            process = self.enter_context(subprocess.Popen(
                [self.program, "bench", "agents", "--agents", str(size), "--hold", "1h", *flags,
                 "--group", f"g{len(self.processes)}", "--addr", addresses, "-o", "json"],
                env=self.cluster.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
            self.callback(process.kill)  # no clean shutdown: the cluster is discarded too
            self.processes.append(process)
            self.count += size
            self.wait_for_all("agents")

    def wait_for_all(self, field: str) -> None:
        def reached() -> bool:
            for process in self.processes:
                if process.poll() is not None:
                    raise SystemExit(f"nodelink bench agents failed: {process.communicate()[1]}")
            return total(status(self.cluster), field) >= self.count

        wait_for(f"{self.count} {field}", reached, 180, 0.5)

    def cpu_seconds(self) -> float:
        return float(sum(cpu_seconds(process.pid) for process in self.processes))

    def reports(self) -> list[Json]:
        for process in self.processes:
            process.send_signal(signal.SIGINT)
        return [read_report(process) for process in self.processes]


def read_report(process: subprocess.Popen[str]) -> Json:
    """Returns the process's JSON report as soon as it is complete, without waiting for the process
    to revoke its tokens."""
    text = ""
    for line in process.stdout or ():
        text += line
        with contextlib.suppress(json.JSONDecodeError):
            return dict(json.loads(text))
    raise SystemExit(f"nodelink bench agents printed no report: {process.communicate()[1]}")


@dataclasses.dataclass
class Recovery:
    connected: int = 0
    seconds: float = 0
    status_calls: int = 0
    status_failures: int = 0  # status calls whose answer lacked a running node
    status_max_s: float = 0
    lost: int = 0


def watch_recovery(agents: Agents, running: int, limit_s: float) -> Recovery:
    """Calls `nodelink status` twice a second until all agents are connected."""
    seen, began = Recovery(), time.monotonic()
    while seen.connected < agents.count and seen.seconds < limit_s:
        time.sleep(0.5)
        asked = time.monotonic()
        state = status(agents.cluster)
        answers = sum(node.get("agents") is not None for node in state.get("nodes", []))
        seen.status_calls += 1
        seen.status_failures += answers < running
        seen.status_max_s = max(seen.status_max_s, time.monotonic() - asked)
        seen.connected, seen.seconds = total(state, "agents"), time.monotonic() - began
        if seen.seconds > COLLAPSE_S and seen.connected < agents.count / 10:
            break
    seen.lost = sum(log.read_text().count("agent lost") for log in agents.cluster.log_files())
    return seen


def wait_until_idle(cluster: Cluster, limit_s: int = 10) -> None:
    """Waits until the task counts have not changed for a second."""
    for _ in range(limit_s):
        before = status(cluster).get("tasks")
        time.sleep(1)
        if status(cluster).get("tasks") == before:
            return


def run_cases(peers: Peers, trial: typing.Callable[..., Json],
              cases: list[tuple[typing.Any, ...]]) -> list[Json]:
    """Runs each case on a new cluster."""
    results = []
    for case in cases:
        with peers.cluster(share=False, sets=SETTINGS) as cluster:
            with Agents(peers.bin, cluster) as agents:
                results.append(trial(peers, agents, *case))
        details = ", ".join(f"{key} {round(value, 2):g}" for key, value in results[-1].items())
        print(f"  {' '.join(map(str, case))}: {details}", flush=True)
    peers.results.setdefault(trial.__name__, []).append({"cases": cases, "results": results})
    return results


# ---- the node of all agents is killed


def kill_owner(peers: Peers, agents: Agents, count: int, role: str) -> Json:
    cluster, pids = agents.cluster, agents.cluster.pids()
    victim = cluster.leader() if role == "leader" else cluster.followers()[0]
    empty_mb = sum(map(memory_mb, pids))
    agents.connect(count, sorted(cluster.nodes, key=lambda n: n != victim), "--check", "--first")
    if "standbys" in status(cluster)["nodes"][0]:
        agents.wait_for_all("standbys")
    wait_until_idle(cluster)
    result = {"kb_per_agent": (sum(map(memory_mb, pids)) - empty_mb) * 1024 / count,
              "setup_cpu_nodes_s": sum(map(cpu_seconds, pids)),
              "setup_cpu_agents_s": agents.cpu_seconds()}
    term = status(cluster)["term"]
    os.kill(cluster.node(victim)["pid"], signal.SIGKILL)
    seen = watch_recovery(agents, len(pids) - 1, peers.o.storm_limit)
    if seen.connected >= count:
        wait_until_idle(cluster)
    result["elections"] = (status(cluster).get("term") or float("nan")) - term
    reports = agents.reports()
    if (dropped := sum(report["streams_lost"] for report in reports)) < count:
        raise SystemExit(f"only {dropped} of {count} agents were on the killed node; run it again")
    outages = [report["outage"] for report in reports]
    usable = sum(outage["count"] for outage in outages)
    p99 = max(outage["p99_us"] for outage in outages) / 1e6 if usable >= count else float("inf")
    return {"usable": usable, "usable_p99_s": p99} | result | dataclasses.asdict(seen)


def owner_kills(peers: Peers) -> None:
    roles = [("leader", "follower")[i % 2] for i in range(peers.o.owner_kills)]
    few = [result["usable_p99_s"]
           for result in run_cases(peers, kill_owner, [(FEW_AGENTS, role) for role in roles])]
    result, = run_cases(peers, kill_owner, [(peers.o.agents, "leader")])
    name, p99 = f"{peers.o.agents} agents", result["usable_p99_s"]
    peers.note(f"{FEW_AGENTS} agents usable after a kill, p99", statistics.median(few), unit=" s",
               better=Better.LOWER)
    peers.note(f"{name} usable after the leader is killed, p99", p99, unit=" s",
               better=Better.LOWER)
    peers.note(f"{name} / {FEW_AGENTS} agents, leader killed", p99 / statistics.median(few[::2]),
               (12, True), better=Better.NEITHER)
    peers.note(f"{name}, lost", result["lost"], (0, True))
    peers.note(f"{name}, elections", result["elections"], (1, True))
    peers.note(f"{name}, memory of all nodes for each", result["kb_per_agent"], (200, True), " KB")


# ---- all nodes restart


def restart_nodes(cluster: Cluster) -> None:
    for name in cluster.nodes:
        cluster.kill(name)
    for name in cluster.nodes:
        cluster.start(name)


def require_client_certificates(cluster: Cluster) -> None:
    cluster.run("cert", "issue", "client", "--dir", cluster.dir, "--ca", cluster.dir / "ca.pem",
                "--ca-key", cluster.dir / "ca.key")
    cluster.env |= {"NODELINK_CLIENT_CERT": str(cluster.dir / "client.pem"),
                    "NODELINK_CLIENT_KEY": str(cluster.dir / "client.key")}
    for node in cluster.config()["nodes"]:
        with open(pathlib.Path(node["dir"]) / "nodelinkd.conf", "a") as file:
            file.write("tls-client-auth = true\n")
    restart_nodes(cluster)
    cluster.wait_healthy()


def restart_all(peers: Peers, agents: Agents, count: int, security: str) -> Json:
    cluster = agents.cluster
    if security == "mTLS":
        require_client_certificates(cluster)
    # Turn off the agents' standby connections to a second node. They would close when the nodes
    # restart, and would be reopened only long after the measured period.
    agents.connect(count, list(cluster.nodes), "--no-standby")
    wait_until_idle(cluster)
    cpu_before = agents.cpu_seconds()
    restart_nodes(cluster)
    seen = watch_recovery(agents, len(cluster.nodes), peers.o.storm_limit)
    cpu = {"cpu_nodes_s": sum(map(cpu_seconds, cluster.pids())),
           "cpu_agents_s": agents.cpu_seconds() - cpu_before}
    handshakes = sum(report["reconnect_handshakes"] for report in agents.reports())
    return {"handshakes_each": handshakes / count} | dataclasses.asdict(seen) | cpu


def restarts(peers: Peers) -> None:
    kinds = ["plaintext"] if peers.o.plaintext else ["TLS", "mTLS"]
    count = peers.o.restart_agents
    results = run_cases(peers, restart_all, [(count, kind) for kind in kinds])
    for kind, result in zip(kinds, results):
        name = f"restart with {count} agents, {kind}"
        peers.note(f"{name}, not connected", max(0, count - result["connected"]), (0, True))
        peers.note(f"{name}, after", result["seconds"], unit=" s", better=Better.LOWER)
        peers.note(f"{name}, handshakes each", result["handshakes_each"], (1.5, True))
        peers.note(f"{name}, incomplete status answers", result["status_failures"], (0, True))
        peers.note(f"{name}, processor time of agents / nodes",
                   result["cpu_agents_s"] / result["cpu_nodes_s"], (1, True), better=Better.NEITHER)
