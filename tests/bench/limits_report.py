"""Runs the requests of scripts/bench-limits on one cluster, and compares two such runs."""

import contextlib
import dataclasses
import pathlib
import tempfile
import time

import grpc

from benchmark import Cluster, percentile  # first, because it extends the module path
import harness
import limits_requests
import storms
from fleet_rig import Repeater
from limits_fill import Sizes, fill_definitions, fill_fleet
from limits_meter import Cost, Failed, Meter, defined_methods
from loop_probe import LoopProbe
from oidc_provider import Provider

LONGEST_MS = 50  # a sixth of the election timeout
GROWTH_MAX = 15
# Heartbeats and the probe's own commands cost up to this much during a request.
NOISE_MS = 2
SCHEDULE_LIST_MS = 90
NEVER_RUN = "short commands, before any run"  # the case of that target
SLOWDOWN_MAX = 5
PROBE_EVERY_S = 0.25
QUIET_S = 25


@dataclasses.dataclass
class Results:
    costs: dict[tuple[str, str], Cost]
    errors: list[str]
    quiet_p99_ms: float
    busy_p99_ms: float
    elections: int


class ProbedCluster(Cluster):
    def up(self) -> None:
        self.probe = LoopProbe(self, count_calls=False)
        super().up()


def probe_commands(cluster: Cluster) -> Repeater:
    return Repeater(cluster, PROBE_EVERY_S, "run", "a1", "--", "true")


def send_requests(meter: Meter, provider: Provider, only: list[str]) -> list[str]:
    """Returns the errors."""
    errors = []
    for group in limits_requests.GROUPS:
        if only and group.__name__ not in only:
            continue
        began = time.monotonic()
        try:
            group(meter, *[provider] * (group is limits_requests.single_sign_on))
        except (Failed, AssertionError, grpc.RpcError) as error:
            errors.append(f"{group.__name__}: {error}")
        print(f"  {group.__name__}: {time.monotonic() - began:.0f} s", flush=True)
    if not only:
        missing = defined_methods(meter.api()) - {name for name, _ in meter.costs}
        errors += [f"{name} was not called" for name in sorted(missing)]
    return errors


def measure(fraction: float, only: list[str], quiet_s: float = QUIET_S) -> Results:
    sizes = Sizes().scaled(fraction)
    with contextlib.ExitStack() as stack:
        provider = Provider(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(provider.close)
        cluster = stack.enter_context(ProbedCluster(
            harness.BIN, agents=1, tls=True,
            sets=[*provider.settings(), f"jwt-keys-ca-file={provider.ca}"]))
        print(f"Filling a cluster to {fraction:g} times the limits", flush=True)
        costs: dict[tuple[str, str], Cost] = {}
        fill_definitions(cluster, sizes)
        limits_requests.list_schedules(Meter(cluster, cluster.probe, sizes, costs), NEVER_RUN)
        fill_fleet(cluster, sizes, stack.enter_context(storms.Agents(cluster.bin, cluster)))
        meter = Meter(cluster, cluster.probe, sizes, costs)
        with probe_commands(cluster) as quiet:
            time.sleep(quiet_s)
        print("Sending requests", flush=True)
        term = cluster.status()["term"]
        with probe_commands(cluster) as busy:
            errors = send_requests(meter, provider, only)
        errors += [f"run a1 -- true: {failure}" for failure in set(busy.failures)]
        return Results(meter.costs, errors, percentile(quiet.seconds, 99) * 1000,
                       percentile(busy.seconds, 99) * 1000, cluster.status()["term"] - term)


def print_costs(small: Results, large: Results) -> tuple[int, int]:
    """Returns how many requests exceed the longest iteration, and how many the growth."""
    row = "{:78} {:>7} {:>7} {:>8} {:>8} {:>6} {:>8} {:>8} {}"
    print("\nProcessor time in ms of the busiest node, at a tenth of the limits and at the limits")
    print(f"{'':78} {'longest turn':>15} {'event loop':>17} {'':6} {'all threads':>17}")
    print(row.format("request", "tenth", "limits", "tenth", "limits", "growth", "tenth", "limits",
                     ""))
    stalls = growths = 0
    for (name, case), full in large.costs.items():
        tenth = small.costs.get((name, case), full)
        growth = full.loop / max(tenth.loop, NOISE_MS)
        marks = ["STALL"] * (full.longest > LONGEST_MS) + ["GROWTH"] * (growth > GROWTH_MAX)
        stalls += "STALL" in marks
        growths += "GROWTH" in marks
        figures = (tenth.longest, full.longest, tenth.loop, full.loop, growth, tenth.process,
                   full.process)
        title = name.removeprefix("ControlService/") + f" ({case.strip(', ')})" * (case != "")
        print(row.format(title, *(f"{figure:.1f}" for figure in figures), " ".join(marks)))
    return stalls, growths


def report(small: Results, large: Results) -> bool:
    """Returns whether all targets are met."""
    stalls, growths = print_costs(small, large)
    slowdown = large.busy_p99_ms / large.quiet_p99_ms
    targets = [
        (f"requests with a loop iteration above {LONGEST_MS} ms: {stalls} of {len(large.costs)}",
         stalls == 0),
        (f"requests that cost more than {GROWTH_MAX} times as much as at a tenth: {growths}",
         growths == 0),
        (f"p99 of `run a1 -- true`: {large.busy_p99_ms:.0f} ms, {slowdown:.1f} times its quiet "
         f"value (at most {SLOWDOWN_MAX})", slowdown <= SLOWDOWN_MAX),
        (f"elections: {large.elections}", large.elections == 0)]
    if listing := large.costs.get(("nodelink schedule list", NEVER_RUN)):
        targets.append((f"`schedule list`: {listing.loop:.0f} ms (at most {SCHEDULE_LIST_MS})",
                        listing.loop <= SCHEDULE_LIST_MS))
    targets += [(error, False) for error in small.errors + large.errors]
    print()
    for text, met in targets:
        print(f"{'met    ' if met else 'NOT MET'} {text}")
    return all(met for _, met in targets)
