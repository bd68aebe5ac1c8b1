"""Runs one cell of jepsen/matrix: one fault, injected repeatedly into one cluster. Do not run it
directly, because it relies on the private namespaces that jepsen/matrix creates."""

import argparse
import functools
import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "tests/integration/support")]
sys.dont_write_bytecode = True

import disks  # noqa: E402
import faults  # noqa: E402
import nemesis  # noqa: E402
import runner  # noqa: E402
import spaces  # noqa: E402
from harness import Cluster  # noqa: E402
from history import History  # noqa: E402
from hosts import Hosts  # noqa: E402
from fault_rounds import Rounds  # noqa: E402
from old_nodes import RECOVERED, SEARCH_S, Recovered  # noqa: E402


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--fault", required=True)
    add("--nodes", type=int, required=True)
    add("--seconds", type=float, required=True, help="of rounds")
    add("--fault-seconds", type=float, required=True)
    add("--seed", type=int, required=True)
    add("--rate", type=float, required=True)
    add("--store", type=pathlib.Path, required=True)
    add("--set", action="append", default=[])
    add("--plaintext", action="store_true")
    add("--without", action="append", default=[], help="faults that can't be done here")
    args = parser.parse_args()
    # The run lasts as long as its fault rounds take, so `minutes` is set to a minimum.
    args.minutes, args.tasks, args.agents = runner.QUIET_S / 60, None, 3
    args.concurrency, args.readers = 200, 40  # many clients may block on a partitioned host
    args.retention, args.events = 100_000, True
    # Detect even short stalls of the test machine. Some faults may delay writes by only one
    # election, so an unnoticed stall would fail the check.
    args.standstill_s = 0.3
    return args


Nemesis = Rounds | nemesis.Faults


def rounds(cluster: Hosts, history: History, args: argparse.Namespace) -> Nemesis:
    fault = faults.FAULTS[args.fault](cluster, args.seed, args.fault_seconds)
    return Rounds(cluster, history, fault, args.seconds)


def at_random(cluster: Cluster, history: History, args: argparse.Namespace) -> Nemesis:
    """Injects all faults at random times. The number of faults that fit into the run is unknown, so
    the run does not require each fault to occur."""
    seconds = args.fault_seconds
    lanes = [
        [f(cluster, args.seed, seconds) for f in lane if f.name not in args.without]
        for lane in faults.LANES
    ]
    return nemesis.Faults(history, args.seed, 1.5 * seconds + 1, lanes, due=False)


def main() -> int:
    args = arguments()
    args.set = [*faults.sets(args.fault), *args.set]
    needs = faults.needs(args.fault)
    kind = Recovered if RECOVERED in needs else Hosts
    if RECOVERED in needs:
        # All hosts are cut off, so every client blocks after its submission. Others must go on.
        args.concurrency += round(args.rate * max(args.fault_seconds, SEARCH_S))
    hosts = functools.partial(kind, needs=needs, tls=not args.plaintext)
    make = rounds
    if args.fault == faults.ALL:
        args.minutes, make = args.seconds / 60, at_random
    name = f"{args.fault}-{args.nodes}"
    return runner.run(name, args, make, hosts)


if __name__ == "__main__":
    spaces.as_first_process(main, disks.resume_all)
