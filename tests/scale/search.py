#!/usr/bin/python3
"""How long `nodelink task list` takes with filters over many ended tasks, and what it costs others.

    search.py WORK_DIR TASKS BIN_DIR [BIN_DIR...]

    search.py /tmp/search 1000000 before/bin build/release/bin

Of each folder of programs a cluster of one node is planted with the same tasks (plant.py); then
they take turns, so that what else the machine does hits all of them. A time is that of the command,
less that of a list which needs no search. `turn`: the longest turn of the node's loop meanwhile.
WORK_DIR is made and removed.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
sys.dont_write_bytecode = True
import plant  # noqa: E402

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


def nodelink(bin_dir, env, *args):
    program = os.path.join(bin_dir, "nodelink")
    return subprocess.run([program, *args], env=env, check=True, capture_output=True,
                          text=True).stdout


def environment(folder):
    env = dict(os.environ)
    with open(os.path.join(folder, "env"), encoding="utf-8") as f:
        for line in f:
            if line.startswith("export NODELINK_"):
                key, value = line.removeprefix("export ").strip().split("=", 1)
                env[key] = value
    return env


def planted(bin_dir, folder, snapshot, index):
    where = ["--dir", folder]
    up = ["local", "up", "--nodes", "1", "--agents", "0", "--timeout", "300s", *where]
    nodelink(bin_dir, None, *up)
    nodelink(bin_dir, None, "local", "down", *where)
    plant.plant_all(folder, snapshot, index)
    nodelink(bin_dir, None, *up)
    return environment(folder)


def turn_ms(bin_dir, env):
    status = json.loads(nodelink(bin_dir, env, "status", "-o", "json"))
    return max(node.get("loop_lag_us") or 0 for node in status["nodes"]) / 1000


def once(bin_dir, env, filters):
    begin = time.monotonic()
    nodelink(bin_dir, env, "task", "list", "--limit", "50", "--timeout", "60s", *filters)
    return (time.monotonic() - begin) * 1000


def measure(clusters):
    for name, filters in LISTS.items():
        took = {bin_dir: [] for bin_dir in clusters}
        for _ in range(ROUNDS):
            for bin_dir, env in clusters.items():
                took[bin_dir].append(once(bin_dir, env, filters) - once(bin_dir, env, []))
        for bin_dir, times in took.items():
            turn = turn_ms(bin_dir, clusters[bin_dir])
            print(f"{name:16} {bin_dir:32} p50 {statistics.median(times):8.1f} ms   "
                  f"least {min(times):8.1f} ms   turn {turn:6.1f} ms", flush=True)


def main():
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    work, tasks, bins = sys.argv[1], sys.argv[2], sys.argv[3:]
    os.makedirs(work)
    snapshot = os.path.join(work, "snapshot")
    clusters = {}
    try:
        made = [os.path.join(bins[-1], "bench_state"), tasks, snapshot]
        index = int(subprocess.run(made, check=True, stdout=subprocess.PIPE).stdout)
        for i, bin_dir in enumerate(bins):
            folder = os.path.join(work, str(i))
            clusters[bin_dir] = planted(bin_dir, folder, snapshot, index)
        measure(clusters)
    finally:
        for i, bin_dir in enumerate(bins):
            where = os.path.join(work, str(i))
            program = os.path.join(bin_dir, "nodelink")
            subprocess.run([program, "local", "down", "--dir", where], check=False)
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
