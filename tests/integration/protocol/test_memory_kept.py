"""Finished work leaves little memory behind. jepsen/soak checks this with all features."""

import pathlib
import re

from harness import SANITIZED, Cluster, new_id, stubs

TASKS = 200


def memory_kb(pid: int) -> int:
    return int(re.findall(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[0])


def run_with_input(cluster: Cluster, count: int) -> None:
    messages, node = stubs()["control"], cluster.control("n1")
    spec = stubs()["command"].TaskSpec(agent_id="a1", argv=["true"], input=True)
    for _ in range(count):
        task = new_id()
        node.SubmitTask(messages.SubmitTaskRequest(task_id=task, spec=spec))
        assert list(node.WatchTask(messages.WatchTaskRequest(task_id=task)))[-1].end


def test_snapshots_and_inputs_are_not_kept() -> None:
    """A remembered task takes 3 KiB in the supervisor, and its input would add 5 KiB. On two
    cores, a node could keep the buffers of a snapshot in each of 16 malloc arenas."""
    with Cluster(nodes=1, agents=1, sets=["snapshot-threshold=16"]) as cluster:
        pids = cluster.node("n1")["pid"], cluster.agent("a1")["supervisor_pid"]
        run_with_input(cluster, 10)
        before = {pid: memory_kb(pid) for pid in pids}
        run_with_input(cluster, TASKS)
        node, supervisor = (memory_kb(pid) - before[pid] for pid in pids)
        print(f"the node grew by {node} KiB, and the supervisor by {supervisor} KiB")
        if not SANITIZED:  # sanitizers hold back freed memory
            assert node < 10 * 1024
            assert supervisor < 6 * TASKS
