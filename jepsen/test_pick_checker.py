"""The checker of schedules with --pick accepts a good history and rejects each planted defect."""

import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from pick_checker import Observed, Schedule, check_picks  # noqa: E402

FIRST_S = 1797914930
DUE = 8
# The run IDs of the good history, by what happened.
PLAIN, SPARE, FAILED, LOST_RAN, LOST, UNREACHED, SKIPPED, LAST = (
    f"a-b-20261222T04485{i}Z" for i in range(DUE)
)
PASSED_OVER = {"state": "skipped", "unused": True, "note": "passed over: the host could not start"}
NOT_PICKED = {"state": "skipped", "unused": True, "note": "not picked"}


def make_run(run_id, *hosts):
    fields = [{"state": host} if isinstance(host, str) else host for host in hosts]
    return {
        "id": run_id,
        "state": "completed" if "succeeded" in hosts else "failed",
        "finished_ms": 1,
        "hosts": [
            {"agent": f"a{i}", "note": "", "late_result": "", **host}
            for i, host in enumerate(fields, 1)
        ],
    }


def failure(name, agents, kind="run"):
    return {"kind": kind, "id": name, "agents": agents}


def good():
    return Observed(
        schedules=[Schedule("a-b", FIRST_S, FIRST_S + DUE - 1, may_skip=True)],
        journal=[
            f"{PLAIN}-1 a1",
            f"{SPARE}-2 a2",
            f"{FAILED}-1 a1",
            f"{LOST_RAN}-1 a1",
            f"{LAST}-1 a1",
        ],
        runs=[
            make_run(PLAIN, "succeeded", NOT_PICKED),
            make_run(SPARE, PASSED_OVER, "succeeded"),
            make_run(FAILED, "failed", NOT_PICKED),
            make_run(LOST_RAN, "unknown", NOT_PICKED),
            make_run(LOST, "unknown", NOT_PICKED),
            make_run(UNREACHED, PASSED_OVER, "not_reached"),
            make_run(LAST, "succeeded", NOT_PICKED),
        ],
        failures=[
            *(failure(run_id, "a1") for run_id in (FAILED, LOST_RAN, LOST)),
            failure(UNREACHED, "a2"),
            failure("a-b", "a1,a2", "schedule"),
        ],
        faults={"kill-host": 2, "leader-cut": 1},
        errors=[],
    )


def run_of(seen, run_id):
    return next(run for run in seen.runs if run["id"] == run_id)


def without(items, name):
    items[:] = [item for item in items if item["id"] != name]


def test_a_good_history_is_valid_and_counted():
    assert check_picks(good(), DUE) == {
        "valid": True,
        "due": 8,
        "ran_once": 5,
        "ran_twice": 0,
        "reported_without_running": 3,
        "not_reported": 0,
        "unknown": 2,
        "unknown_and_ran": 1,
        "failed": 1,
        "without_run": 1,
        "passed_over": 2,
        "ran_on_spare": 1,
    }


def start(line):
    return lambda seen: seen.journal.append(line)


def no_start(line):
    return lambda seen: seen.journal.remove(line)


def no_record(name):
    return lambda seen: without(seen.failures, name)


def change_run(run_id, **fields):
    return lambda seen: run_of(seen, run_id).update(fields)


def change_host(run_id, i, **fields):
    return lambda seen: run_of(seen, run_id)["hosts"][i].update(fields)


def due_time_vanishes(seen):
    without(seen.runs, LAST)
    seen.journal.remove(f"{LAST}-1 a1")


def no_spare_is_used(seen):
    run_of(seen, SPARE)["hosts"][0].update(NOT_PICKED)


DEFECTS = [
    (start(f"{PLAIN}-1 a1"), f"{PLAIN} ran 2 times, on a1, a1"),
    (start(f"{SPARE}-1 a1"), f"{SPARE} ran 2 times, on a2, a1"),
    (start(f"{FAILED}-2 a2"), f"{FAILED} ran 2 times"),
    (start(f"{LOST_RAN}-2 a2"), f"{LOST_RAN} ran 2 times"),
    (start(f"{LOST}-2 a2"), f"{LOST} ran on a2, which is reported as unused"),
    (start(f"{UNREACHED}-1 a1"), f"{UNREACHED} ran on a1, which is reported as unused"),
    (start(f"{UNREACHED}-2 a2"), f"{UNREACHED} ran on a2, which is reported as not_reached"),
    (start(f"{SKIPPED}-1 a1"), f"{SKIPPED} ran, but the cluster has no such run"),
    (start(f"{PLAIN}.2-1 a1"), f"{PLAIN}.2 belongs to no due time"),
    (lambda seen: seen.runs.append(make_run("c-1", "failed")), "c-1 belongs to no due time"),
    (no_start(f"{PLAIN}-1 a1"), f"{PLAIN} is reported as succeeded on a1, but did not run"),
    (change_host(LOST, 0, late_result="succeeded"), f"{LOST} is reported as succeeded on a1"),
    (no_record(LOST), f"{LOST} did not run and was not reported"),
    (no_record(UNREACHED), f"{UNREACHED} did not run and was not reported"),
    (no_record(LOST_RAN), f"{LOST_RAN} ended as unknown on a1, but has no failure record"),
    (lambda seen: seen.failures[0].update(agents="a2"), f"{FAILED} ended as failed on a1, but"),
    (no_record("a-b"), f"{SKIPPED} did not run and was not reported"),
    (due_time_vanishes, f"{LAST} did not run and was not reported"),
    (lambda seen: setattr(seen.schedules[0], "may_skip", False), f"{SKIPPED} did not run and"),
    (lambda seen: seen.failures.append(seen.failures[-1]), "reports 1 skipped times too many"),
    (change_run(LOST, finished_ms=0), f"{LOST} has not finished"),
    (change_run(UNREACHED, state="completed"), f"{UNREACHED} is completed, although"),
    (change_run(SPARE, state="failed"), f"{SPARE} is failed, although"),
    (change_host(LOST, 1, unused=False), f"{LOST} has a result on 2 hosts"),
    (change_host(UNREACHED, 1, unused=True), f"{UNREACHED} has a result on 0 hosts"),
    (no_spare_is_used, "no command ran on a spare host"),
    (lambda seen: seen.faults.update({"lose-host": 0}), "no lose-host took effect"),
    (lambda seen: seen.faults.clear(), "no fault took effect"),
    (lambda seen: seen.errors.append("kill-host: Timeout"), "kill-host: Timeout"),
]


@pytest.mark.parametrize("plant, problem", DEFECTS, ids=range(len(DEFECTS)))
def test_each_defect_is_found(plant, problem):
    seen = good()
    plant(seen)
    result = check_picks(seen, DUE)
    assert result["valid"] is False
    assert any(problem in found for found in result["problems"]), result["problems"]


def test_too_few_due_times_are_invalid():
    assert check_picks(good(), DUE + 1)["problems"] == ["only 8 of 9 times were due"]
