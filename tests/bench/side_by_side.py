"""The parts `latency` and `fleet-run` of scripts/bench-peers. Each keeps a cluster of this build
and one of the baseline running, and alternates between them every few seconds. This resolves much
smaller differences than a repetition of a whole part does."""

import collections
import contextlib
import statistics
import typing

from fleet_rig import Fleet
from large_fleet import Trial

Peers = typing.Any
Side = typing.TypeVar("Side")


def in_order(sides: dict[str, Side], round_: int) -> list[tuple[str, Side]]:
    return list(sides.items())[::-1 if round_ % 2 else 1]


def latency_round(peers: Peers, round_: int) -> dict[tuple[str, str], float]:
    """Returns milliseconds by role and build. The clusters are new, because two clusters of one
    build differ too."""
    samples = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        clusters = {build: stack.enter_context(peers.cluster(binaries=binaries))
                    for build, binaries in in_order(peers.builds(), round_)}
        for cluster in clusters.values():
            cluster.bench("submit", "--count", 200, "--warmup", 0)
        for half, role in enumerate(("leader", "follower", "follower", "leader")):
            for build, cluster in in_order(clusters, half // 2):
                node = cluster.leader() if role == "leader" else cluster.followers()[0]
                result = cluster.bench("submit", "--clients", 1, "--warmup", 0, "--addr",
                                       cluster.nodes[node], "--duration", f"{peers.o.seconds}s")
                samples[role, build].append(result["p50_us"] / 1000)
    return {key: statistics.fmean(values) for key, values in sorted(samples.items())}


def latency(peers: Peers) -> None:
    for round_ in range(peers.o.rounds):
        for (role, build), ms in latency_round(peers, round_).items():
            peers.note_round(build, round_, f"submit p50, {role}", ms, " ms")


def fleet_run(peers: Peers) -> None:
    size = peers.o.run_agents
    with contextlib.ExitStack() as stack:
        trials = {}
        for build, binaries in peers.builds().items():
            fleet = stack.enter_context(Fleet(peers.cluster(share=False, binaries=binaries)))
            print(f"  {build}: {fleet.grow(size)} of {size} agents have a standby", flush=True)
            trials[build] = Trial(peers, fleet, size)
            trials[build].run_on_all()  # to warm up
        for round_ in range(peers.o.rounds):
            for build, trial in in_order(trials, round_):
                peers.note_round(build, round_, f"run on {size} agents", trial.run_on_all(), " s")
