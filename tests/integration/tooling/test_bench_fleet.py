"""The simulated agents of `nodelink bench agents`, and the benchmarks' check of their tasks."""

import os
import pathlib
import signal
import sys
import typing

import pytest
from harness import BIN, ROOT, wait_for

sys.path.append(str(ROOT / "tests/bench"))

import benchmark
import fleet_rig
import storms

AGENTS = 12


@pytest.fixture(scope="module")
def nodes() -> typing.Iterator[benchmark.Cluster]:
    with benchmark.Cluster(BIN, tls=True, sets=storms.SETTINGS) as cluster:
        yield cluster


def test_the_audit_finds_lost_and_repeated_tasks() -> None:
    runs = [{"id": "r", "agents": {"succeeded": 3, "unknown": 0}},
            {"id": "s", "agents": {"succeeded": 1, "unknown": 1}}]
    lines = ["r-1 1 a", "r-2 1 b", "r-2 2 b", "s-1 1 a", "s-2 1 b", "other-1 1 a"]
    assert fleet_rig.audit(runs, lines) == fleet_rig.Audit(tasks=5, lost=2, repeated=1)


def test_an_unwritable_executions_file_is_refused(nodes: benchmark.Cluster,
                                                  tmp_path: pathlib.Path) -> None:
    r = nodes.nl("bench", "agents", "--executions", tmp_path / "missing/file")
    assert r.returncode == 1 and f"cannot write {tmp_path}/missing/file" in r.stderr


def test_agents_leave_a_silent_node_and_count_the_time_to_notice_it(
        nodes: benchmark.Cluster, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "executions"
    with storms.Agents(BIN, nodes) as agents:
        agents.connect(AGENTS, list(nodes.nodes), "--no-standby", "--executions", str(path))
        victim = nodes.owner("bench-g0-0")
        others = ",".join(address for name, address in nodes.nodes.items() if name != victim)

        def have_left() -> bool:
            listed = nodes.json("agent", "list", "--addr", others)
            return sum(a["state"] == "connected" and a["node"] != victim for a in listed) == AGENTS

        os.kill(nodes.node(victim)["pid"], signal.SIGSTOP)
        try:
            wait_for("all agents on the other nodes", have_left, 60)
        finally:
            os.kill(nodes.node(victim)["pid"], signal.SIGCONT)
        nodes.wait_healthy()
        nodes.run("run", "bench-*", "--", "true")
        wait_for("the executions", lambda: path.read_text().count("\n") >= AGENTS)
        report = agents.reports()[0]
    assert report["away"]["max_us"] >= 2_250_000  # the delay that a heartbeat may have
    assert report["executions"] == AGENTS
    runs = nodes.json("run", "list")
    assert fleet_rig.audit(runs, path.read_text().splitlines()) == fleet_rig.Audit(tasks=AGENTS)
