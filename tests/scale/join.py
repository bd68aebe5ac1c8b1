#!/usr/bin/python3
"""Measures how long a new node takes to receive a large state and become a voter.

    join.py BIN_DIR WORK_DIR [TASKS]

    join.py build/release/bin /tmp/scale       # a million tasks; about two minutes

A three-node cluster is filled with TASKS finished tasks, and a fourth node joins while a client
submits tasks. Exits with 1 if the join takes a minute, or if any node's event loop is blocked for
more than 20 ms. WORK_DIR is created and removed.
"""

import argparse
import os
import shutil
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
sys.dont_write_bytecode = True
import measure  # noqa: E402

JOIN_S_MAX = 60
LAG_MS_MAX = 20


def join(cluster: measure.Cluster) -> tuple[float, float]:
    """Returns the seconds until the new node is a voter, and the longest event loop turn in ms."""
    lag = measure.Lag(cluster)
    load = threading.Thread(target=cluster.bench, args=(1, JOIN_S_MAX // 2))
    with lag:
        load.start()
        begin = time.monotonic()
        cluster.local("add-node", "--timeout", "240s")
        took = time.monotonic() - begin
    load.join()
    measure.say(f"it has a vote after {took:.1f} s; longest turns: {lag}")
    return took, max(lag.max_ms.values())


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("bin_dir")
    parser.add_argument("work_dir")
    parser.add_argument("tasks", nargs="?", type=int, default=1000000)
    args = parser.parse_args()
    os.makedirs(args.work_dir)
    try:
        cluster, _, _ = measure.planted(os.path.abspath(args.bin_dir), args.work_dir, args.tasks)
        with cluster:
            took, lag = join(cluster)
            cluster.run("cluster", "verify", "--timeout", "60s")
    finally:
        shutil.rmtree(args.work_dir)
    met = [
        measure.judge(f"a node joins with {args.tasks} tasks", took, JOIN_S_MAX, " s"),
        measure.judge("longest turn of a loop meanwhile", lag, LAG_MS_MAX, " ms"),
    ]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
