"""How scripts/bench-peers tells a regression from noise and from an unmet goal."""

import math
import random
import sys

import pytest
from harness import ROOT

sys.path.append(str(ROOT / "tests/bench"))

from scorecard import Better, Figure, Goal, Scorecard, Verdict, compare_ratios

OK, INCONCLUSIVE, REGRESSION = Verdict
LOWER, HIGHER, NEITHER = Better


def verdict(ours: list[float], baseline: list[float], better: Better = LOWER,
            goal: Goal | None = None) -> Verdict:
    return Figure(goal, "", better, dict(enumerate(ours)), dict(enumerate(baseline))).compare()[0]


@pytest.mark.parametrize("ours, better, expected", [
    ([100, 101, 99], LOWER, OK),
    ([104, 104.1, 103.9], LOWER, OK),
    ([106, 106.1, 105.9], LOWER, REGRESSION),
    ([50, 60, 40], LOWER, OK),
    ([50, 60, 40], HIGHER, REGRESSION),
    ([150, 160, 140], HIGHER, OK),
    ([80, 100, 120], LOWER, INCONCLUSIVE),  # noise could hide a regression
    ([90, 110, 140], LOWER, INCONCLUSIVE),  # noise could explain the loss
    ([102, 104, 106], LOWER, INCONCLUSIVE),  # slower, but perhaps within the tolerance
    ([200], LOWER, INCONCLUSIVE),
    ([100], LOWER, INCONCLUSIVE),
])
def test_verdicts(ours: list[float], better: Better, expected: Verdict) -> None:
    assert verdict(ours, [100] * len(ours), better) is expected


def test_noise_that_affects_both_builds_cancels_out() -> None:
    baseline = [100.0, 300, 50, 200]
    assert verdict(baseline, baseline) is OK
    assert verdict([1.1 * value for value in baseline], baseline) is REGRESSION


def test_the_ratio_and_its_interval() -> None:
    assert compare_ratios([1, 2, 4], [1, 1, 1], LOWER)[1] == (
        "ratio 2.000 (0.622 to 6.435, 3 rounds)")


def test_wrong_verdicts_are_rare() -> None:
    noise = random.Random(1)

    def count(wanted: Verdict, factor: float) -> int:
        return sum(verdict([factor * noise.lognormvariate(0, 0.1) for _ in range(5)], [1] * 5)
                   is wanted for _ in range(1000))

    assert count(REGRESSION, 1) < 70
    assert count(OK, 1.051) < 70
    assert count(REGRESSION, 1.3) > 950


def test_a_round_without_a_result() -> None:
    assert verdict([1, math.inf], [1, 1]) is REGRESSION
    assert verdict([1], [1, 1]) is REGRESSION
    assert verdict([1, 1], [1, math.inf]) is INCONCLUSIVE
    assert verdict([1, 1], []) is INCONCLUSIVE


@pytest.mark.parametrize("ours, baseline, expected", [
    ([0, 0], [0, 0], OK), ([0, 0], [0, 1], OK), ([2, 2], [2, 3], OK), ([1, 1], [0, 0], REGRESSION),
    ([0, 1], [0, 0], INCONCLUSIVE), ([9, 9], [1, 1], INCONCLUSIVE)])
def test_counts(ours: list[float], baseline: list[float], expected: Verdict) -> None:
    assert verdict(ours, baseline, goal=(0, True)) is expected


def card_of(*rounds: list[float], has_baseline: bool = True) -> Scorecard:
    """Has one figure for each list. The baseline measures 10, and the goal is 5."""
    card = Scorecard(has_baseline)
    for i, values in enumerate(rounds):
        figure = card.figure("part", f"figure {i}", (5, True), " ms")
        figure.ours = dict(enumerate(values))
        figure.baseline = dict.fromkeys(figure.ours, 10)
    card.finished.add("part")
    return card


def test_an_unmet_goal_is_not_a_regression() -> None:
    card = card_of([10, 10], [4, 4])
    assert card.summary()[:2] == ["Goals: 1 of 2 met",
                                  "  part: figure 0: 10 ms (goal <= 5 ms: not met)"]
    assert "REGRESSION" not in "".join(card.summary())
    assert card.exit_code() == 0


def test_the_worst_verdict_decides_the_exit_code() -> None:
    assert card_of([10, 10], [5, 20]).exit_code() == 4
    card = card_of([12, 12], [10, 10], [5, 20])
    assert card.exit_code() == 3
    assert card.summary()[-2:] == [
        "  REGRESSION   part: figure 0: 12 ms / 10 ms, ratio 1.200 (1.200 to 1.200, 2 rounds)",
        "Regressions: 1; inconclusive: 1; at most 5% worse than the baseline: 1"]


def test_a_skipped_or_failed_part_does_not_pass() -> None:
    skipped, failed = card_of([10, 10]), card_of([10, 10])
    skipped.parts["other"] = {}
    skipped.finished.add("other")
    failed.finished.clear()
    assert skipped.exit_code() == failed.exit_code() == 4


def test_only_main_figures_are_compared() -> None:
    card = card_of([10, 10])
    for figure in (card.figure("part", "detail"),
                   card.figure("part", "growth", (2, True), better=NEITHER)):
        figure.ours, figure.baseline = {0: 9, 1: 9}, {0: 1, 1: 1}
    assert card.exit_code() == 0


def test_without_a_baseline_nothing_is_compared() -> None:
    card = card_of([99, 99], has_baseline=False)
    assert card.exit_code() == 0 and "No baseline" in card.summary()[-1]
