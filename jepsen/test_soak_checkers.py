"""The checkers of the soak test accept a healthy run, and find each planted defect."""

import pathlib
import sys
import typing

import pytest

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "tests/integration/support")]

import checkers  # noqa: E402
import report  # noqa: E402
import soak_checkers  # noqa: E402
import soak_scenario  # noqa: E402
from events import Event  # noqa: E402
from history import FAIL, INFO, OK, Client, History  # noqa: E402
from soak_checkers import ALLOWED, Observed  # noqa: E402

Curve = typing.Callable[[int], int]


def observed(series: str = "n1 memory_kb", curve: Curve = lambda _: 0,
             minutes: int = 120) -> Observed:
    levels = [{**dict.fromkeys(ALLOWED, 50), "seconds": 60 * minute, series: 50_000 + curve(minute)}
              for minute in range(minutes)]
    return Observed(features=["copy"], journal=[], levels=levels, filled=True, sanitized=False)


def valid(seen: Observed) -> bool | str:
    return soak_checkers.check_levels(seen)["valid"]


@pytest.mark.parametrize("series", ALLOWED)
def test_slow_growth_of_each_series_is_found(series: str) -> None:
    result = soak_checkers.check_levels(observed(series, lambda m: m * ALLOWED[series] // 40))
    assert result["valid"] is False
    assert [problem.split(" grew")[0] for problem in result["problems"]] == [series]


@pytest.mark.parametrize("curve, expected", [
    pytest.param(lambda m: 0, True, id="flat"),
    pytest.param(lambda m: 1000 * min(m, 40), True, id="warm-up"),
    pytest.param(lambda m: 90_000 * (m == 119), True, id="spike"),
    pytest.param(lambda m: 2000 * (m % 5), True, id="cycles"),
    pytest.param(lambda m: -100 * m, True, id="shrinks"),
    pytest.param(lambda m: 60 * m, False, id="1 KiB a second"),
    pytest.param(lambda m: 10**7 + 60 * m, False, id="large process"),
    pytest.param(lambda m: 2000 * (m % 5) + 100 * m, False, id="rising cycles"),
    pytest.param(lambda m: 4000 * (m > 105), False, id="late step"),
])
def test_shapes(curve: Curve, expected: bool) -> None:
    assert valid(observed(curve=curve)) is expected


@pytest.mark.parametrize("minutes", [0, 5, 15])
def test_a_short_run_does_not_pass(minutes: int) -> None:
    assert valid(observed(minutes=minutes)) == "unknown"


def test_a_run_without_full_histories_does_not_pass() -> None:
    seen = observed()
    seen["filled"] = False
    assert valid(seen) == "unknown"


@pytest.mark.parametrize("series", ALLOWED)
def test_sanitizers_excuse_only_memory(series: str) -> None:
    seen = observed(series, lambda m: 1000 * m)
    seen["sanitized"] = True
    assert valid(seen) is ("memory" in series)


def test_unknown_and_empty_files_are_measured(tmp_path: pathlib.Path) -> None:
    (tmp_path / "a1").mkdir()
    for name in "journal", "agent.log", "stray", "another":
        (tmp_path / "a1" / name).touch()
    assert soak_scenario.disk_level(tmp_path / "a1") == {
        "a1 journal_kb": 4, "a1 spool_kb": 0, "a1 other_kb": 8}


@pytest.mark.parametrize("journal, ended, problems", [
    (["t 1 k@a1", "u 1 k@a2"], "tu", []),
    (["t 1 k@a1", "t 1 k@a2"], "t", ["t: started 2 times"]),
    (["t 1 k@a1", "u 1 k@a1"], "tu", ["k@a1: started 2 times"]),
    (["t 1 k@a1"], "", ["t: ended 0 times"]),
    (["t 1 k@a1"], "tt", ["t: ended 2 times"]),
])
def test_commands(journal: list[str], ended: str, problems: list[str]) -> None:
    seen = observed()
    seen["journal"] = journal
    events = [Event("task", "", task, "completed") for task in ended]
    assert soak_checkers.check_commands(seen, events).get("problems", []) == problems


@pytest.mark.parametrize("patient, interrupted, expected", [
    ([OK, OK, INFO], [INFO] * 5, True),
    ([OK, INFO], [INFO], False),
    ([], [OK], False),
    ([OK], [], False),
    ([OK, OK, FAIL], [INFO], False),
    ([OK], [INFO, FAIL], False),
])
def test_features(patient: list[str], interrupted: list[str], expected: bool) -> None:
    client = Client(History())
    for i, end in enumerate(patient + interrupted):
        client.invoke("copy", task="copy-1")
        client.end(end, "copy", task="copy-1", text="", interrupted=i >= len(patient))
    assert soak_checkers.check_features(observed(), client.history.ops)["valid"] is expected


def test_a_stored_run_is_judged_with_these_checkers(tmp_path: pathlib.Path) -> None:
    store = report.Store(tmp_path, "soak")
    store.raw(checkers.Run(events=[], soak=dict(observed(curve=lambda m: 100 * m))))
    assert "n1 memory_kb grew" in report.summary(checkers.judge(report.load(store.dir)))
