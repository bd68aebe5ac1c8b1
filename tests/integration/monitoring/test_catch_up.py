"""Events that happened during an outage are reported exactly once, with their real times."""

import asyncio
import os
import pathlib
import time

import pytest

import partition
from backups import backup
from harness import SLOW, Cluster, Evidence, alive, new_id, stubs, wait_for
from node_control import page

BYTES_PER_SECOND = 1_250_000  # 10 Mbit/s
SILENCE = 'nodelink_peer_silence_seconds{peer="n3"}'


@pytest.mark.parametrize("threshold", [8192, 32], ids=["log", "snapshot"])
def test_follower_on_a_slow_link(threshold: int, monkeypatch: pytest.MonkeyPatch,
                                 tmp_path: pathlib.Path) -> None:
    sent = 0
    pump = partition.Relay._pump

    async def slow_pump(relay: partition.Relay, reader: asyncio.StreamReader,
                        writer: asyncio.StreamWriter, src: str, dst: str) -> None:
        read = reader.read

        async def slow_read(n: int) -> bytes:
            nonlocal sent
            data = await read(n)
            sent += len(data)
            await asyncio.sleep(len(data) / BYTES_PER_SECOND)
            return data

        if relay.kind == "raft" and dst == "n3":
            reader.read = slow_read
        await pump(relay, reader, writer, src, dst)

    monkeypatch.setattr(partition.Relay, "_pump", slow_pump)
    cluster, net = partition.cluster_with_net(
        agents=0, sets=[f"snapshot-threshold={threshold}", f"snapshot-trailing={threshold // 2}"])
    try:
        cluster.kill("n3")
        leader = partition.leader_among(cluster, ["n1", "n2"])
        control, _ = cluster.stub(leader)
        # Within an election timeout, the leader would still queue an early snapshot for n3.
        wait_for("the leader misses n3", lambda: page(cluster, leader)[SILENCE] > 0.4 * SLOW)
        assert cluster.nl("agent", "token", "create", "absent").returncode == 0
        for _ in range(120):
            spec = stubs()["command"].TaskSpec(
                agent_id="absent", cmd="true", wait_for_agent_ms=10**9)
            spec.env.append("X=" + os.urandom(32000).hex())
            control.SubmitTask(stubs()["control"].SubmitTaskRequest(task_id=new_id(), spec=spec))
        if threshold < 120:
            # This waits for a new snapshot. One still in progress would be sent after the last one.
            backup(cluster, tmp_path / "backup", leader)
        sent = 0
        cluster.start("n3")
        cluster.wait_healthy(60)
        cluster.verify()
        print(f"sent {sent / (120 * 64000):.2f} times the missing data")
        assert 0.5 < sent / (120 * 64000) < 1.5
    finally:
        cluster.close()
        net.close()


def test_task_times_exclude_an_outage(evidence: Evidence, tmp_path: pathlib.Path) -> None:
    gate = tmp_path / "gate"
    with Cluster(nodes=1, agents=1) as cluster:
        task = cluster.submit(
            "a1", evidence.command("t", f"until [ -e {gate} ]; do sleep .05; done"))
        wait_for("it runs", evidence.starts)
        cluster.kill("n1")
        opened_ms = int(time.time() * 1000)
        gate.touch()
        wait_for("it ends", lambda: not alive(evidence.pid("t")))
        cluster.start("n1")
        shown = cluster.wait_task(task)
        control, _ = cluster.stub("n1")
        stored = control.GetTask(stubs()["control"].GetTaskRequest(task_id=task)).task
        assert shown["started_ms"] == stored.result.started_ms <= opened_ms
        assert opened_ms <= shown["finished_ms"] == stored.result.finished_ms < stored.reported_ms
