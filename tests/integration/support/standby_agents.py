"""Agents with standby connections, and the large fleets that change their heartbeats."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
from harness import SLOW, Cluster, stubs, wait_for
from tls_cluster import TlsCluster

SWITCH = "switching to the standby connection"
SETS = ["rebalance-after=0", f"election-timeout={SLOW}s", "leaderless-grace=10m"]


def standbys(c: Cluster | TlsCluster) -> dict[str, int]:
    args = ("status", "-o", "json")
    r = c.nl(*args) if isinstance(c, Cluster) else c.nl(*args, check=False)
    return {n["name"]: n["standbys"] for n in json.loads(r.stdout)["nodes"] if n["standbys"]}


def wait_standbys(c: Cluster | TlsCluster, count: int) -> None:
    wait_for(f"{count} standbys", lambda: sum(standbys(c).values()) == count, 60)


def log(c: Cluster, name: str) -> str:
    return "".join(p.read_text() for p in c.log_files() if name in p.parts)


def configure(c: Cluster, key: str, value: int) -> None:
    for name in c.names():
        path = c.dir / name / "nodelinkd.conf"
        lines = [line for line in path.read_text().splitlines() if not line.startswith(key)]
        path.write_text("\n".join([*lines, f"{key} = {value}\n"]))
        os.kill(c.node(name)["pid"], signal.SIGHUP)


def add_agent_records(cluster: Cluster, count: int) -> None:
    """Agents that have never connected also count towards the size of the fleet."""
    control = cluster.control("n1")

    def create(number: int) -> bool:
        request = stubs()["control"].CreateAgentTokenRequest(agent_id=f"absent-{number}")
        try:
            return bool(control.CreateAgentToken(request, timeout=30).token)
        except grpc.RpcError:
            return False

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda n: wait_for("a token", lambda: create(n), 90), range(count)))
