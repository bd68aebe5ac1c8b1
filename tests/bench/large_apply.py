"""The `apply` benchmark of scripts/bench-peers: thousands of objects in a cluster with many agents.

It runs with a quarter, a half and all of --objects and --agents. The full size takes 4 times as
long as the quarter if the time grows with objects + agents, and 16 times as long if it grows with
objects * agents."""

import json
import pathlib
import statistics
import time
import typing

from benchmark import Cluster
from scorecard import Better
from storms import GROUP_SIZE, SETTINGS, Agents

NAMED_MAX = 1000  # the maximum number of groups, and also of jobs
RACK_SIZE = 50
SCALES = (4, 2, 1)
# The highest accepted time ratio between the full size and a quarter. Linear growth gives 4, and
# the rest allows for noise.
GROWTH_MAX = 6

Peers = typing.Any
Json = dict[str, typing.Any]


def host(number: int) -> str:
    return f"bench-g{number // GROUP_SIZE}-{number % GROUP_SIZE}"


def label_racks(cluster: Cluster, agents: int) -> None:
    for first in range(0, agents, RACK_SIZE):
        names = ",".join(map(host, range(first, min(first + RACK_SIZE, agents))))
        cluster.run("agent", "label", names, f"rack=r{first // RACK_SIZE}", "env=prod")


def configuration(objects: int, agents: int, version: int) -> Json:
    """Returns a configuration in which half of the objects are schedules. Every object differs from
    the previous version."""
    racks = -(-agents // RACK_SIZE)
    named = max(1, min(objects // 6, NAMED_MAX))
    users = max(1, objects // 8)
    roles = max(1, objects // 24)

    def rack(i: int) -> str:
        return f"rack=r{(i + version) % racks}"

    def schedule(i: int) -> Json:
        selectors = [host((i + version) % agents), f"env=prod,{rack(i)}", f"@group{i % named}",
                     f"{host((i + version) % agents)}*", "env=prod", "*"]
        spec = {"job": f"job{i % named}"} if i % 5 == 0 else {"cmd": f"echo {i}"}
        return {"name": f"schedule{i}", "every_ms": 86_400_000 + version,
                "selection": selectors[i % len(selectors)], "spec": spec}

    return {
        "groups": [{"name": f"group{i}", "selection": f"{rack(i)},!unused{version}"}
                   for i in range(named)],
        "jobs": [{"name": f"job{i}", "cmd": f"echo {version}", "selection": "env=prod"}
                 for i in range(named)],
        "roles": [{"name": f"role{i}", "verbs": ["run"], "labels": {"team": f"t{i + version}"}}
                  for i in range(roles)],
        "users": [{"name": f"user{i}@example.org",
                   "roles": [f"role{i % roles}", ("viewer", "operator")[version % 2]]}
                  for i in range(users)],
        "schedules": [schedule(i) for i in range(objects - 2 * named - roles - users)],
    }


def apply(cluster: Cluster, path: pathlib.Path, config: Json, changes: int) -> float:
    path.write_text(json.dumps(config))
    began = time.monotonic()
    output = cluster.run("apply", "-f", path, "--prune", "-o", "json", "--timeout", "60s")
    seconds = time.monotonic() - began
    applied = sum(change["result"] == "applied" for change in json.loads(output)["changes"])
    if applied != changes:
        raise SystemExit(f"bench-peers: apply made {applied} changes instead of {changes}")
    return seconds


def measure_size(peers: Peers, objects: int, agents: int) -> dict[str, float]:
    """Returns the median duration in seconds of each kind of apply."""
    cluster, path = peers.cluster(share=False, sets=SETTINGS), peers.dir / "apply.yaml"
    first, second = (configuration(objects, agents, version) for version in (0, 1))
    steps = {"create": (first, objects), "update": (second, objects), "unchanged": (second, 0),
             "remove": ({kind: [] for kind in first}, objects)}
    seconds: dict[str, list[float]] = {name: [] for name in steps}
    with cluster, Agents(peers.bin, cluster) as fleet:
        fleet.connect(agents, list(cluster.nodes))
        label_racks(cluster, agents)
        term = cluster.status()["term"]
        for _ in range(peers.o.rounds):
            for name, (config, changes) in steps.items():
                seconds[name].append(apply(cluster, path, config, changes))
        elections = cluster.status()["term"] - term
    medians = {name: statistics.median(times) for name, times in seconds.items()}
    size = f"{objects} objects, {agents} agents"
    for name, median in medians.items():
        peers.note(f"{size}, {name}", median, unit=" s", better=Better.LOWER)
    peers.note(f"{size}, elections", elections, (0, True))
    return medians


def measure(peers: Peers) -> None:
    if min(peers.o.objects, peers.o.agents) < 10 * SCALES[0]:
        raise SystemExit(f"bench-peers: --objects and --agents must be at least {10 * SCALES[0]}")
    sizes = [measure_size(peers, peers.o.objects // scale, peers.o.agents // scale)
             for scale in SCALES]
    for name, seconds in sizes[-1].items():
        peers.note(f"{name}, full size / a quarter", seconds / sizes[0][name], (GROWTH_MAX, True),
                   better=Better.NEITHER)
