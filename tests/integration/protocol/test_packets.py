"""The packet budget of a short command in a large fleet (docs/internals/streams.md)."""

import random
import re
import subprocess
import time

from harness import Cluster, wait_for
from standby_agents import SETS, add_agent_records, wait_standbys

BUDGET = 10
AGENTS = 4  # of each kind
# Longer than a normal heartbeat interval, after which a task could still cause a message.
WINDOW_S = 2.6
# An agent reports its standby, and so gets slow heartbeats, only after three idle heartbeats. The
# time varies, so that the samples do not keep meeting the same heartbeat.
IDLE_S = (7, 9)
FLEET = 3000  # slow heartbeats are then 15 s apart, so most samples contain none
ARGUMENT = "x" * 1000  # its size shows which connections have carried the task

Counters = dict[tuple[str, str], tuple[int, int]]


def read_counters(cluster: Cluster, simulator: int) -> Counters:
    """Maps (kind, connection) to its packets in both directions and its received bytes."""
    nodes = " or ".join(f"dport = :{cluster.addr(n).split(':')[1]}" for n in cluster.names())
    text = subprocess.check_output(["ss", "-HOtinp", "state", "established", nodes], text=True)
    counters = {}
    for line in text.splitlines():
        if f"pid={simulator}," in line:
            kind = "simulated"
        elif '"nodelink-agent"' in line:
            kind = "real"
        else:
            continue
        value = {key: int(n) for key, n in re.findall(r"\b(\w+):(\d+)", line)}
        counters[kind, " ".join(line.split()[2:4])] = (
            value["segs_in"] + value["segs_out"], value.get("bytes_received", 0))
    return counters


def test_a_short_command_keeps_to_its_budget_on_real_and_simulated_agents() -> None:
    """A heartbeat or a busy machine adds packets to a sample, so the smallest one counts."""
    samples: dict[str, list[int]] = {"real": [], "simulated": []}

    def within_budget() -> bool:
        time.sleep(random.uniform(*IDLE_S))
        before = read_counters(cluster, simulator.pid)
        r = cluster.nl("run", "a?,bench-*", "--parallel", "2", "-b", "--", "true", ARGUMENT)
        assert r.returncode == 0, r.stderr
        time.sleep(WINDOW_S)
        for key, (packets, received) in read_counters(cluster, simulator.pid).items():
            if key in before and received - before[key][1] >= len(ARGUMENT):
                samples[key[0]].append(packets - before[key][0])
        print(samples)
        return all(counts and min(counts) <= BUDGET for counts in samples.values())

    with Cluster(agents=AGENTS, sets=SETS) as cluster:
        with cluster.spawn("bench", "agents", "--agents", AGENTS, "--hold", "1h",
                           "--ping", "1h") as simulator:
            try:
                wait_standbys(cluster, 2 * AGENTS)
                add_agent_records(cluster, FLEET)
                wait_for(f"a task with at most {BUDGET} packets", within_budget, 300)
            finally:
                simulator.kill()
