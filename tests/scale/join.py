#!/usr/bin/python3
"""How long a new node takes to get a large state and a vote, and what that costs the others.

    join.py BIN_DIR WORK_DIR [TASKS] [--boost]

    join.py build/release/bin /tmp/scale --boost       # a million tasks; about two minutes

A cluster of three nodes is made to hold TASKS ended tasks; a fourth one joins while a client
submits. Exits with 1 if that takes a minute, or a loop of the three was busy for more than 20 ms at
a stretch meanwhile. WORK_DIR is made and removed. --boost, which needs root: the three go before
all others, as if the one that joins and the client had machines of their own.
"""

import argparse
import json
import os
import pathlib
import shutil
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
sys.dont_write_bytecode = True
import measure  # noqa: E402

JOIN_S_MAX = 60
LAG_MS_MAX = 20


def boost(cluster: measure.Cluster) -> None:
    """No real-time class: in that the loops would wait for their own workers."""
    text = pathlib.Path(cluster.folder, "cluster.json").read_text(encoding="utf-8")
    for node in json.loads(text)["nodes"]:
        pathlib.Path(f"/proc/{node['pid']}/autogroup").write_text("-20", encoding="utf-8")
        for thread in os.listdir(f"/proc/{node['pid']}/task"):
            os.setpriority(os.PRIO_PROCESS, int(thread), -20 if int(thread) == node["pid"] else -10)
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))  # who joins has this from us


def join(cluster: measure.Cluster) -> tuple[float, float]:
    """Seconds until it has a vote, and the longest turn of the others' loops in ms."""
    lag = measure.Lag(cluster)
    load = threading.Thread(target=cluster.bench, args=(1, JOIN_S_MAX // 2))
    with lag:
        load.start()
        begin = time.monotonic()
        cluster.local("add-node", "--timeout", "240s")
        took = time.monotonic() - begin
    load.join()
    measure.say(f"it has a vote after {took:.1f} s; longest turns: {lag}")
    return took, max(ms for name, ms in lag.max_ms.items() if name in cluster.nodes)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("bin_dir")
    parser.add_argument("work_dir")
    parser.add_argument("tasks", nargs="?", type=int, default=1000000)
    parser.add_argument("--boost", action="store_true")
    args = parser.parse_args()
    os.makedirs(args.work_dir)
    try:
        cluster, _, _ = measure.planted(os.path.abspath(args.bin_dir), args.work_dir, args.tasks)
        if args.boost:
            boost(cluster)
        took, lag = join(cluster)
        cluster.run("cluster", "verify", "--timeout", "60s")
        cluster.local("down")
    finally:
        shutil.rmtree(args.work_dir)
    met = [
        measure.judge(f"a node joins with {args.tasks} tasks", took, JOIN_S_MAX, " s"),
        measure.judge("longest turn of the others' loops meanwhile", lag, LAG_MS_MAX, " ms"),
    ]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
