"""The benchmarks of scripts/bench-peers that kill a node. `peers` is that script's Peers object."""

import contextlib
import itertools
import json
import os
import pathlib
import queue
import re
import shutil
import signal
import statistics
import threading
import time
import typing

from benchmark import Cluster, boost, percentile, wait_for
from delay_proxy import DelayProxy
from nomad import Nomad, NotIsolated, client_context, private_network, request, require_isolation

FAR_ROUND_TRIP_MS = 150
WRITE_EVERY_S = 0.02
SETTLE_S = 1  # between kills, so that each one hits a cluster in its steady state

Peers = typing.Any


def say(text: str) -> None:
    print(text, flush=True)


def writers(cluster: Cluster, clients: int, seconds: int) -> typing.Any:
    return cluster.spawn(
        *("bench", "submit", "--clients", clients, "--duration", seconds, "--warmup", "0"),
        *("--addr", ",".join(cluster.nodes.values()), "-o", "json"),
    )


# ---- the write outage under load


def write_outage(peers: Peers) -> None:
    gaps = []
    with peers.cluster() as cluster:
        for i in range(peers.o.kills):
            leader = cluster.leader()
            process = writers(cluster, 6, 2)
            time.sleep(0.8)  # let the load start; the exact delay does not matter
            os.kill(cluster.node(leader)["pid"], signal.SIGKILL)
            result = json.loads(process.communicate()[0])
            gaps.append(result["longest_gap_us"] / 1000)
            say(f"  kill {i + 1}: {gaps[-1]:.0f} ms; {result['errors_by_code']}")
            cluster.restart(leader)
    peers.note("leader kill to acknowledged write, p50", percentile(gaps, 50), (100, True), " ms")
    peers.note("leader kill to acknowledged write, p99", percentile(gaps, 99), (200, True), " ms")
    peers.results["leader kills, ms"] = gaps


# ---- distant nodes


def spread_out(cluster: Cluster, stack: contextlib.ExitStack, seconds: float) -> None:
    """Restarts the nodes so that they reach each other through proxies with a round-trip time of
    `seconds`."""
    nodes = cluster.config()["nodes"]
    members = []
    for node in nodes:
        cluster.kill(node["name"])
        proxies = [stack.enter_context(DelayProxy(node[k], seconds)) for k in ("raft", "grpc")]
        members.append("/".join([node["name"], str(node["id"]), *(p.address for p in proxies)]))
    for node in nodes:
        path = pathlib.Path(node["dir"]) / "nodelinkd.conf"
        line = f"members = {', '.join(members)}"
        path.write_text(re.sub(r"(?m)^members.*", line, path.read_text()))
        cluster.start(node["name"])
    if cluster.boosted:
        boost(cluster.pids())
    cluster.wait_healthy()


def terms_to_replace_leader(cluster: Cluster) -> int:
    def led_by_other_than(name: str | None) -> dict[str, typing.Any] | None:
        status = cluster.status()
        return status if status["leader"] and status["leader"] != name else None

    before = wait_for("a leader", lambda: led_by_other_than(None))
    cluster.kill(before["leader"])
    after = wait_for("a new leader", lambda: led_by_other_than(before["leader"]))
    cluster.restart(before["leader"])
    return int(after["term"] - before["term"])


def far_nodes(peers: Peers) -> None:
    terms = []
    with contextlib.ExitStack() as proxies, peers.cluster() as cluster:
        spread_out(cluster, proxies, FAR_ROUND_TRIP_MS / 1000)
        with writers(cluster, 6, 3600) as load:
            try:
                for i in range(peers.o.kills):
                    time.sleep(SETTLE_S)
                    terms.append(terms_to_replace_leader(cluster))
                    say(f"  kill {i + 1}: {terms[-1]} term(s)")
                assert load.poll() is None, "the writing clients stopped"
            finally:
                load.kill()
    peers.note(f"failovers in one term at {FAR_ROUND_TRIP_MS} ms round trip",
               100 * terms.count(1) / len(terms), (95, False), " %")
    peers.results["terms per failover"] = terms


# ---- beside Nomad


def kill_to_write_ms(pid: int, survivors: list[str], write: typing.Callable[[str], bool]) -> float:
    """Kills the process, then starts a write every 20 ms, sending to each survivor in turn. Returns
    the milliseconds until the first write succeeds."""
    succeeded: queue.SimpleQueue[float] = queue.SimpleQueue()
    threads = []

    def attempt(name: str) -> None:
        if write(name):
            succeeded.put(time.monotonic())

    killed = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    for name in itertools.islice(itertools.cycle(survivors), int(30 / WRITE_EVERY_S)):
        threads.append(threading.Thread(target=attempt, args=(name,)))
        threads[-1].start()
        with contextlib.suppress(queue.Empty):
            first = succeeded.get(timeout=WRITE_EVERY_S)
            for thread in threads:
                thread.join()
            return (first - killed) * 1000
    raise SystemExit("no write succeeded within 30 s of the leader's kill")


def nodelink_failover_ms(cluster: Cluster) -> float:
    http = {node["name"]: node["http"] for node in cluster.config()["nodes"]}
    headers = {"Authorization": f"Bearer {cluster.env['NODELINK_TOKEN']}"}
    tls = client_context(cluster.env.get("NODELINK_CACERT"))

    def write(name: str) -> bool:
        body = {"agent": "a1", "cmd": "true"}
        return request(http[name], tls, "POST", "/v1/tasks", body, headers) is not None

    leader = cluster.leader()
    ms = kill_to_write_ms(cluster.node(leader)["pid"], sorted(set(http) - {leader}), write)
    cluster.restart(leader)
    return ms


def nomad_failover_ms(nomad: Nomad, boosted: bool) -> float:
    if boosted:
        boost([nomad.pid(name) for name in nomad.http])
    leader = nomad.leader()
    ms = kill_to_write_ms(nomad.pid(leader), sorted(set(nomad.http) - {leader}), nomad.write)
    nomad.restart(leader)
    return ms


def compare_with_nomad(peers: Peers, program: str) -> None:
    times: dict[str, list[float]] = {"nodelink": [], "Nomad": []}
    servers = Nomad(program, peers.dir.parent, peers.certificates)
    with servers as nomad, peers.cluster(agents=1) as cluster:
        say(f"  Nomad {nomad.version()}")
        for i in range(peers.o.rounds):
            time.sleep(SETTLE_S)
            times["nodelink"].append(nodelink_failover_ms(cluster))
            times["Nomad"].append(nomad_failover_ms(nomad, peers.o.boost))
            say(f"  kill {i + 1}: " + ", ".join(f"{k} {v[-1]:.0f} ms" for k, v in times.items()))
    medians = {name: statistics.median(values) for name, values in times.items()}
    for name, ms in medians.items():
        peers.note(f"{name}, leader kill to write over HTTP, p50", ms / 1000, None, " s")
    peers.note("failover time, Nomad / nodelink", medians["Nomad"] / medians["nodelink"],
               (20, False))
    peers.results["leader kills beside Nomad, ms"] = times


def beside_nomad(peers: Peers) -> None:
    program = shutil.which(peers.o.nomad)
    if program is None:
        say(f"  skipped: {peers.o.nomad} was not found; install it with `micromamba create -p DIR "
            "-c conda-forge nomad` and pass --nomad DIR/bin/nomad")
        return
    try:
        with private_network():
            require_isolation()
            compare_with_nomad(peers, os.path.abspath(program))
    except NotIsolated as error:
        say(f"  skipped: {error}")
