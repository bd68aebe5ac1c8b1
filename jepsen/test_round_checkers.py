"""Tests that the round checkers accept a fault's expected effects and find each deliberately added
defect. The tests use synthetic data and need no cluster or clock."""

import dataclasses
import json
import os
import pathlib
import subprocess
import sys
import time

import pytest

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "tests/integration/support")]

import checkers  # noqa: E402
import clocks  # noqa: E402
import delay  # noqa: E402
import example_run  # noqa: E402
import faults  # noqa: E402
import names  # noqa: E402
import report  # noqa: E402
import table  # noqa: E402
from checkers import Run  # noqa: E402
from events import Event  # noqa: E402
from evidence import Line  # noqa: E402
from harness import SANITIZED  # noqa: E402
from history import INVOKE, OK, Op  # noqa: E402
from round_checkers import CHECKERS  # noqa: E402
from fault_rounds import Round, Status  # noqa: E402

S = 1_000_000_000
BEGIN, HIT, HEALED, END = 100 * S, 103 * S, 133 * S, 140 * S
NODES, AGENTS = ["n1", "n2", "n3"], ["a1", "a2", "a3"]


def ticks(silent_s: float = 0) -> list[int]:
    return [t for t in range(BEGIN, END, S // 5) if not HIT < t < HIT + silent_s * S]


def a_round(**changes) -> Round:
    good = Round(
        fault="leader-cut",
        victim="n1",
        begin=BEGIN,
        hit=HIT,
        healed=HEALED,
        end=END,
        cut_off=["n1"],
        away=["a1"],
        health="degraded",
        stall_s=2.5,
        agents_back_s=1.5,
        healthy_s=1.0,
        moves={"a1": 1, "a2": 0},
        moves_max=1,
        streams={"a2": {"n1": ticks(silent_s=3), "n2": ticks()}},
        stream_s=8,
    )
    return dataclasses.replace(good, **changes)


def good_run() -> Run:
    """Builds a valid run of ten tasks a second, in which n1 and a1 are idle during the fault."""
    run = Run(rounds=[a_round()], events=[])
    for i in range(400):
        at, task = BEGIN + i * S // 10, f"t{i}"
        there = HIT < at < HEALED
        node, agent = NODES[i % 3], AGENTS[i % 3]
        fields = {"task": task, "node": "n2" if there and node == "n1" else node, "agent": agent}
        run.ops.append(Op(i, INVOKE, "submit", fields, at))
        run.ops.append(Op(i, OK, "submit", fields, at + 1))
        if not (there and agent == "a1"):
            run.journal.append(Line("start", task, 1, i, at + 2))
        for n, state in enumerate(("pending", "completed")):
            run.events.append(Event("task", f"{i + 1}-{n}", task, state))
    for second in range(40):
        at = BEGIN + second * S
        health = "degraded" if HIT + 2 * S < at < HEALED else "healthy"
        run.statuses.append(Status(at, at + S // 10, health, 3, "leader n2"))
    return run


def judged(run: Run) -> dict[str, object]:
    return {name: check(run)["valid"] for name, check in CHECKERS.items()}


def test_what_the_fault_explains_is_valid():
    assert judged(good_run()) == dict.fromkeys(CHECKERS, True)


# ---- planted defects ---------------------------------------------------------------


def no_writes_for_a_while(run):
    run.ops = [op for op in run.ops if not HIT < op.time < HIT + 3 * S]


def a_node_that_is_not_cut_off_serves_nothing(run):
    run.ops = [op for op in run.ops if op.value["node"] != "n3" or op.time < HIT]


def a_node_serves_nothing_after_healing(run):
    run.rounds = [a_round(cut_off=[], end=HEALED + 60 * S)]


def an_agent_that_is_not_away_starts_nothing(run):
    agent = {op.value["task"]: op.value["agent"] for op in run.ops}
    run.journal = [x for x in run.journal if agent[x.task] != "a2" or x.time < HIT]


def an_agent_never_starts_again(run):
    run.rounds = [a_round(end=HEALED + 100 * S)]


def agents_are_not_back(run):
    run.rounds.append(a_round(agents_back_s=None))


def never_healthy(run):
    run.rounds.append(a_round(healthy_s=None))


def agents_are_back_late(run):
    run.rounds.append(a_round(agents_back_s=80.0))


def output_pauses_through_one_node(run):
    run.rounds = [a_round(streams={"a2": {"n1": ticks(), "n2": ticks(silent_s=9)}})]


def output_never_resumes(run):
    run.rounds = [a_round(streams={"a2": {"n1": ticks(silent_s=1000)}})]


def an_agent_moves_again(run):
    run.rounds.append(a_round(moves={"a1": 1, "a2": 2}))


def an_agent_is_lost(run):
    run.statuses[20] = dataclasses.replace(run.statuses[20], lost=1)


def an_agent_obeys_old_nodes(run):
    run.rounds.append(a_round(misled=["a3"]))


def old_nodes_are_not_reported(run):
    run.rounds.append(a_round(unreported=True))


def resets_cause_an_election(run):
    run.rounds = [a_round(elections=1, elections_max=0)]


def status_knows_nothing_of_the_fault(run):
    run.statuses = [dataclasses.replace(s, health="healthy") for s in run.statuses]


def status_promises_too_much(run):
    run.rounds = [a_round(health=None, tolerates=0)]
    run.statuses = [dataclasses.replace(s, tolerates=0) for s in run.statuses]
    assert CHECKERS["status"](run)["valid"] is True
    run.statuses[20] = dataclasses.replace(run.statuses[20], tolerates=1)


def status_does_not_answer(run):
    run.statuses[20] = dataclasses.replace(run.statuses[20], health="none")


def an_end_is_not_told(run):
    run.events = [e for e in run.events if (e.task, e.state) != ("t7", "completed")]


def an_end_is_told_twice(run):
    run.events.append(Event("task", "999-0", "t7", "completed"))


def an_event_comes_twice(run):
    run.events.insert(9, run.events[8])


def events_are_out_of_order(run):
    run.events[8], run.events[9] = run.events[9], run.events[8]


def a_gap_is_told(run):
    run.events.append(Event("gap", "999-0", "", ""))


PLANTED = [
    (no_writes_for_a_while, "serving"),
    (a_node_that_is_not_cut_off_serves_nothing, "serving"),
    (a_node_serves_nothing_after_healing, "serving"),
    (an_agent_that_is_not_away_starts_nothing, "idle"),
    (an_agent_never_starts_again, "idle"),
    (agents_are_not_back, "back"),
    (never_healthy, "back"),
    (agents_are_back_late, "back"),
    (output_pauses_through_one_node, "streams"),
    (output_never_resumes, "streams"),
    (an_agent_moves_again, "moves"),
    (an_agent_is_lost, "moves"),
    (an_agent_obeys_old_nodes, "old-nodes"),
    (old_nodes_are_not_reported, "old-nodes"),
    (resets_cause_an_election, "elections"),
    (status_knows_nothing_of_the_fault, "status"),
    (status_promises_too_much, "status"),
    (status_does_not_answer, "status"),
    (an_end_is_not_told, "events"),
    (an_end_is_told_twice, "events"),
    (an_event_comes_twice, "events"),
    (events_are_out_of_order, "events"),
    (a_gap_is_told, "events"),
]


@pytest.mark.parametrize("plant,checker", PLANTED, ids=[p.__name__ for p, _ in PLANTED])
def test_planted_defect_is_found(plant, checker):
    run = good_run()
    plant(run)
    assert judged(run)[checker] is False
    assert checkers.CHECKERS[checker] is CHECKERS[checker]


def test_time_that_stood_still_is_no_gap():
    run = good_run()
    no_writes_for_a_while(run)
    run.standstills = [(HIT, HIT + 2 * S)]
    assert judged(run)["serving"] is True


def test_streams_and_moves_are_measured_without_a_limit():
    run = good_run()
    streams = {"a1": {"n1": ticks(silent_s=20)}}
    run.rounds = [a_round(streams=streams, stream_s=None, moves={"a1": 5}, moves_max=None)]
    assert CHECKERS["streams"](run) == {"valid": True, "longest_pause_s": 20}
    assert CHECKERS["moves"](run) == {"valid": True, "most_moves": 5}


def test_output_that_nobody_read_proves_nothing():
    run = good_run()
    run.rounds = [a_round(streams={})]
    assert judged(run)["streams"] == "unknown"


def test_a_host_is_unusable_only_while_it_runs_nothing_that_was_asked_for():
    def unusable_s(run):
        return CHECKERS["idle"](run)["unusable_s"]

    run = good_run()
    assert unusable_s(run) == pytest.approx(30, abs=0.4)
    run.standstills = [(HIT + S, HIT + 11 * S)]
    assert unusable_s(run) == pytest.approx(20, abs=0.4)
    # Nobody asks a1 during the fault, and one task of a2 is late while its others run.
    run.ops = [op for op in run.ops if op.value["agent"] != "a1" or not HIT < op.time < HEALED]
    run.journal = [dataclasses.replace(x, time=END) if x.task == "t1" else x for x in run.journal]
    assert unusable_s(run) == pytest.approx(0.3)


def test_a_host_that_never_returns_is_unusable_until_the_end():
    run = good_run()
    run.journal = [x for x in run.journal if x.time < HIT]
    assert CHECKERS["idle"](run)["unusable_s"] == pytest.approx((END - HIT) / S, abs=0.4)


def test_a_stored_run_is_judged_the_same(tmp_path):
    plants = [no_writes_for_a_while, an_end_is_not_told, output_never_resumes, an_agent_is_lost]
    for plant in (lambda run: None, *plants):
        run = good_run()
        plant(run)
        store = report.Store(tmp_path, plant.__name__)
        store.raw(run)
        assert judged(report.load(store.dir)) == judged(run)


CASES = [([], 1, False), (["a1"], 1, True), (["a1"], 2, False)]


@pytest.mark.parametrize("lost,starts,valid", CASES)
def test_a_lost_agent_explains_tasks_that_failed_with_it(lost, starts, valid):
    run = example_run.good_run()
    run.ops = [dataclasses.replace(op, value={**op.value, "agent": "a1"}) for op in run.ops]
    example_run._ends_everywhere(run, state="failed", exit_code=0, stdout_size=0, stdout_sha="")
    example_run.command_never_ended(run)
    run.journal += [Line("start", "t1", 1, 999, 130 * example_run.MS)] * (starts - 1)
    run.lost_agents = lost
    assert checkers.judge(run)["valid"] is valid


@pytest.mark.parametrize("lost,valid", [([], False), (["a1"], True), (["a2"], False)])
def test_a_lost_agent_explains_output_that_nobody_has(lost, valid):
    run = example_run.good_run()
    run.ops = [dataclasses.replace(op, value={**op.value, "agent": "a1"}) for op in run.ops]
    gap = ["the agent is lost, so its output is unavailable"]
    example_run.change(run.ops, checkers.OK, "watch", "t1", gaps=gap, skips=["stdout: 7"])
    run.lost_agents = lost
    assert checkers.judge(run)["valid"] is valid


# ---- the table ---------------------------------------------------------------------


def test_rows_and_their_verdict(tmp_path):
    results = {
        "valid": False,
        "run": {"valid": True, "faults": {"ring": 5, "mended": 5}},
        "one-end": {"valid": True, "acknowledged": 70},
        "tasks": {"valid": False, "lost": 1, "twice": 2, "corrupted": 3, "different": 4},
        "gaps": {"valid": True, "submit": {"longest_gap_s": 1.26}},
        "idle": {"valid": True, "unusable_s": 3.71},
        "streams": {"valid": True, "longest_pause_s": 4.02},
        "moves": {"valid": True, "most_moves": 2},
        "back": {"valid": False, "rounds": 5, "agents_back_s": None, "problems": ["never"]},
    }
    (tmp_path / "1").mkdir()
    (tmp_path / "1/results.json").write_text(json.dumps(results))
    bad = table.read("ring", 3, tmp_path)
    assert bad.cells() == "ring 3 5 70 1 2 7 1.3 3.7 4.0 2 - BROKEN".split()
    good, nothing = table.Row("ring", 5, True), table.read("ring", 3, tmp_path / "none")
    assert "back: never" in table.text([good, bad])
    assert table.markdown([bad]).splitlines()[2].startswith("| ring | 3 | 5 | 70 |")
    for rows, valid in (
        ([good], True),
        ([good, bad, nothing], False),
        ([good, nothing], "unknown"),
        ([], "unknown"),
    ):
        assert table.valid(rows) == valid


# ---- parts -------------------------------------------------------------------------


def test_every_fault_is_explained_and_has_a_name_of_its_own():
    known = [f for lane in [*faults.LANES, faults.ALONE] for f in lane]
    assert len(faults.FAULTS) == len(known) and all(faults.EXPLAINED.values())
    assert all(f.keeps_majority for lane in faults.LANES for f in lane)


def test_names_are_answered():
    def asked(name: str, kind: int = 1) -> bytes:
        labels = b"".join(bytes([len(w)]) + w.encode() for w in name.split("."))
        return b"\x12\x34\x01\x00\x00\x01" + bytes(6) + labels + bytes([0, 0, kind, 0, 1])

    known = {"n1": "10.77.0.1"}
    good = names.reply(asked("n1.nodes"), known)
    assert good.startswith(b"\x12\x34\x85\x80\x00\x01\x00\x01") and good.endswith(b"\x0aM\x00\x01")
    no_such_kind = names.reply(asked("n1.nodes", 28), known)  # the name has no AAAA record
    assert no_such_kind[2:8] == b"\x85\x80\x00\x01\x00\x00"
    assert names.reply(asked("n9.nodes"), known)[3] & 15 == 3  # no such name


def test_numbers_of_held_packets_are_read():
    def told(kind: int, number: int) -> bytes:
        header = delay.attribute(delay.PACKET_HDR, number.to_bytes(4, "big") + bytes(3))
        return delay.message(kind, delay.attribute(9, b"x") + header)

    data = told(delay.PACKET, 7) + told(delay.CONFIG, 8) + told(delay.PACKET, 300)
    assert delay.numbers(data) == [7, 300]


@pytest.mark.skipif(SANITIZED, reason="a sanitizer wants to be loaded first")
def test_a_clock_is_shifted_while_it_runs(tmp_path):
    clock = clocks.Clocks(tmp_path)
    environment = {**os.environ, **clock.environment("n1")}
    script = "import time; [print(time.time(), flush=True) for _ in iter(input, 'end')]"
    argv, pipe = ["/usr/bin/python3", "-c", script], subprocess.PIPE
    with subprocess.Popen(argv, env=environment, stdin=pipe, stdout=pipe, text=True) as process:
        for shift in (0, 3600, -3600, 0):
            clock.shift("n1", shift)
            process.stdin.write("\n")
            process.stdin.flush()
            apart = float(process.stdout.readline()) - time.time()
            assert apart == pytest.approx(shift, abs=60)
        process.communicate("end\n")
