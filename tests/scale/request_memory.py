#!/usr/bin/python3
"""Measures a node's memory with specs-max full of long commands, and with many short commands.

    NL_BIN=build/release/bin tests/scale/request_memory.py

One node runs with TLS and default settings, once for each command length. The commands are random
text, which a snapshot cannot compress. The node needs about 1 GiB of memory.
"""

import itertools
import pathlib
import re
import secrets
import sys
import threading

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "integration/support"))
from harness import Cluster, stubs

TASKS_MAX = 200_000
ABSENT_AGENTS = 25  # enough to stay below the limit of unfinished tasks for each agent
DAY_MS = 86_400_000


def fill(cluster: Cluster, length: int) -> int:
    """Returns how many tasks the node accepted."""
    full = threading.Event()

    def requests():
        for i in itertools.takewhile(lambda _: not full.is_set(), range(TASKS_MAX)):
            spec = stubs()["command"].TaskSpec(
                agent_id=f"away{i % ABSENT_AGENTS}", wait_for_agent_ms=DAY_MS,
                cmd=secrets.token_urlsafe(length)[:length])
            yield stubs()["control"].SubmitTaskRequest(task_id=secrets.token_hex(13), spec=spec)

    accepted = 0
    for reply in cluster.control("n1").SubmitTasks(requests(), timeout=3600):
        if reply.code == 0:
            accepted += 1
        else:
            assert "specs-max" in reply.error, reply
            full.set()
    return accepted


def memory_mib(cluster: Cluster, field: str) -> int:
    status = pathlib.Path(f"/proc/{cluster.node('n1')['pid']}/status").read_text()
    return int(re.findall(rf"{field}:\s+(\d+)", status)[0]) // 1024


def measure(length: int) -> None:
    with Cluster(nodes=1, agents=0) as cluster:
        for i in range(ABSENT_AGENTS):
            assert cluster.nl("agent", "token", "create", f"away{i}").returncode == 0
        empty = memory_mib(cluster, "VmRSS")
        tasks = fill(cluster, length)
        filled = memory_mib(cluster, "VmRSS")
        # A backup makes the node write a snapshot.
        backup = cluster.nl("backup", str(cluster.dir / "backup"), timeout=600)
        assert backup.returncode == 0, backup
        print(f"{tasks} commands of {length} bytes: from {empty} to {filled} MiB, "
              f"peak with a snapshot {memory_mib(cluster, 'VmHWM')} MiB", flush=True)


if __name__ == "__main__":
    for command_length in 100_000, 20:
        measure(command_length)
