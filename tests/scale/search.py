#!/usr/bin/python3
"""Measures `nodelink task list` with filters over many finished tasks, and its effect on the node.

    search.py WORK_DIR TASKS BIN_DIR [BIN_DIR...]

    search.py /tmp/search 1000000 before/bin build/release/bin

For each BIN_DIR, a one-node cluster is seeded with the same tasks (plant.py). The clusters take
turns, so that other load on the machine affects all of them. Each reported time is the command's
duration minus that of a list that needs no search. `turn` is the longest turn of the node's event
loop during the search. WORK_DIR is created and removed.
"""

import contextlib
import os
import shutil
import statistics
import sys
import tempfile
import time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
sys.dont_write_bytecode = True
from measure import Cluster, make_snapshot  # noqa: E402

ROUNDS = 15
LISTS = {
    "none": [],
    "failed": ["--state", "failed"],
    "agent": ["--agent", "host-0007"],
    "agent, failed": ["--agent", "host-0007", "--state", "failed"],
    "by ann": ["--by", "ann"],
    "no such": ["--agent", "host-0007", "--state", "running"],
    "failed, 10 min": ["--state", "failed", "--since", "10m"],
}


def once(cluster, filters):
    begin = time.monotonic()
    cluster.run("task", "list", "--limit", "50", "--timeout", "60s", *filters)
    return (time.monotonic() - begin) * 1000


def measure(clusters):
    for name, filters in LISTS.items():
        took = {bin_dir: [] for bin_dir in clusters}
        for _ in range(ROUNDS):
            for bin_dir, cluster in clusters.items():
                took[bin_dir].append(once(cluster, filters) - once(cluster, []))
        for bin_dir, times in took.items():
            turn = (clusters[bin_dir].status()["nodes"][0].get("loop_lag_us") or 0) / 1000
            print(f"{name:16} {bin_dir:32} p50 {statistics.median(times):8.1f} ms   "
                  f"least {min(times):8.1f} ms   turn {turn:6.1f} ms", flush=True)


def main():
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    work, tasks, bins = sys.argv[1], sys.argv[2], sys.argv[3:]
    os.makedirs(work)
    tempfile.tempdir = work
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, work)
        snapshot, index = make_snapshot(bins[-1], work, tasks)
        clusters = {bin_dir: stack.enter_context(Cluster(bin_dir, nodes=1)) for bin_dir in bins}
        for cluster in clusters.values():
            cluster.plant(snapshot, index)
            cluster.up()
        measure(clusters)


if __name__ == "__main__":
    main()
