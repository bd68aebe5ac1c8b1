"""The figures of scripts/bench-peers: their goals, and their comparison with a baseline."""

import collections
import dataclasses
import enum
import math
import statistics
from collections.abc import Sequence

TOLERANCE = 1.05
EXIT_REGRESSION, EXIT_INCONCLUSIVE = 3, 4
# The 95th percentile of Student's t distribution, for at least this many degrees of freedom.
T_95 = {1: 6.314, 2: 2.920, 3: 2.353, 4: 2.132, 5: 2.015, 6: 1.943, 7: 1.895, 8: 1.860, 9: 1.833,
        11: 1.796, 14: 1.761, 19: 1.729, 29: 1.699}

Goal = tuple[float, bool]  # a limit, and whether it is an upper limit


class Better(enum.Enum):
    LOWER = enum.auto()
    HIGHER = enum.auto()
    NEITHER = enum.auto()  # the figure is not compared


class Verdict(enum.Enum):
    OK = "ok"
    INCONCLUSIVE = "inconclusive"
    REGRESSION = "REGRESSION"


def meets(value: float, goal: Goal) -> bool:
    return value <= goal[0] if goal[1] else value >= goal[0]


def show(value: float, unit: str) -> str:
    return f"{value:{'.0f' if value >= 1000 else '.3g'}}{unit}"


def show_goal(value: float, goal: Goal, unit: str) -> str:
    verdict = "met" if meets(value, goal) else "not met"
    return f"goal {'<=' if goal[1] else '>='} {goal[0]:g}{unit}: {verdict}"


def compare_ratios(ours: Sequence[float], baseline: Sequence[float],
                   better: Better) -> tuple[Verdict, str]:
    """Compares positive values that were measured in pairs, by the geometric mean of their ratios.
    A regression is worse than the tolerance on average, and worse than the baseline beyond the
    noise. A figure is only ok if it is within the tolerance despite the noise."""
    logs = [math.log(a / b) for a, b in zip(ours, baseline, strict=True)]
    mean = statistics.fmean(logs)
    text = f"ratio {math.exp(mean):.3f}"
    if len(logs) < 2:
        return Verdict.INCONCLUSIVE, f"{text}, but one round does not show the noise"
    t = T_95[max(degrees for degrees in T_95 if degrees < len(logs))]
    noise = t * statistics.stdev(logs) / math.sqrt(len(logs))
    text += f" ({math.exp(mean - noise):.3f} to {math.exp(mean + noise):.3f}, {len(logs)} rounds)"
    loss = mean if better is Better.LOWER else -mean
    if loss + noise <= math.log(TOLERANCE):
        return Verdict.OK, text
    if loss > math.log(TOLERANCE) and loss > noise:
        return Verdict.REGRESSION, text
    return Verdict.INCONCLUSIVE, text


def compare_misses(ours: Sequence[float], baseline: Sequence[float],
                   goal: Goal) -> tuple[Verdict, str]:
    """Compares counts that may be zero, such as lost tasks, by how often they miss their goal."""
    missed, before = (sum(not meets(value, goal) for value in side) for side in (ours, baseline))
    text = f"missed its goal in {missed} of {len(ours)} rounds, the baseline in {before}"
    if missed == len(ours) and before == 0:
        return Verdict.REGRESSION, text
    if missed <= before and sum(ours) <= sum(baseline) or missed == 0:
        return Verdict.OK, text
    return Verdict.INCONCLUSIVE, text


@dataclasses.dataclass
class Figure:
    goal: Goal | None = None
    unit: str = ""
    better: Better = Better.NEITHER
    # By round. A round without a finite value has failed.
    ours: dict[int, float] = dataclasses.field(default_factory=dict)
    baseline: dict[int, float] = dataclasses.field(default_factory=dict)

    def compare(self) -> tuple[Verdict, str]:
        rounds = sorted(self.ours | self.baseline)
        ours, baseline = ([side.get(i, math.nan) for i in rounds]
                          for side in (self.ours, self.baseline))
        if not all(map(math.isfinite, baseline)):
            return Verdict.INCONCLUSIVE, "the baseline has no result in some rounds"
        if not all(map(math.isfinite, ours)):
            return Verdict.REGRESSION, "only the baseline has a result in every round"
        medians = " / ".join(show(statistics.median(side), self.unit) for side in (ours, baseline))
        if self.goal and (self.goal[0] == 0 or min(ours + baseline) <= 0):
            verdict, text = compare_misses(ours, baseline, self.goal)
        elif min(ours + baseline) <= 0:
            verdict, text = Verdict.INCONCLUSIVE, "too small to measure"
        else:
            verdict, text = compare_ratios(ours, baseline, self.better)
        return verdict, f"{medians}, {text}"


class Scorecard:
    def __init__(self, has_baseline: bool) -> None:
        self.has_baseline = has_baseline
        self.parts: dict[str, dict[str, Figure]] = {}  # those that were started
        self.finished: set[str] = set()

    def figure(self, part: str, name: str, goal: Goal | None = None, unit: str = "",
               better: Better | None = None) -> Figure:
        """By default, a figure is compared with the baseline if it has a goal."""
        if better is None and goal:
            better = Better.LOWER if goal[1] else Better.HIGHER
        new = Figure(goal, unit, better or Better.NEITHER)
        return self.parts.setdefault(part, {}).setdefault(name, new)

    def comparisons(self) -> list[tuple[Verdict, str]]:
        found = []
        for part, figures in self.parts.items():
            main = {name: f for name, f in figures.items() if f.better is not Better.NEITHER}
            if part not in self.finished or not main:
                found.append((Verdict.INCONCLUSIVE, f"{part}: the part failed or was skipped"))
                continue
            for name, figure in main.items():
                verdict, text = figure.compare()
                found.append((verdict, f"{part}: {name}: {text}"))
        return found if self.has_baseline else []

    def medians(self) -> dict[str, float]:
        return {name: statistics.median(figure.ours.values()) for figures in self.parts.values()
                for name, figure in figures.items() if figure.ours}

    def goal_lines(self) -> list[str]:
        goals, unmet = 0, []
        for part, figures in self.parts.items():
            for name, figure in figures.items():
                if not figure.goal or not figure.ours:
                    continue
                goals += 1
                # One lost task matters, so a goal of zero must be met in every round.
                pick = max if figure.goal[0] == 0 else statistics.median
                if not meets(value := pick(figure.ours.values()), figure.goal):
                    unmet.append(f"  {part}: {name}: {show(value, figure.unit)} "
                                 f"({show_goal(value, figure.goal, figure.unit)})")
        return [f"Goals: {goals - len(unmet)} of {goals} met", *unmet] if goals else []

    def summary(self) -> list[str]:
        if not self.has_baseline:
            return [*self.goal_lines(), "No baseline was measured, so regressions do not show."]
        found = self.comparisons()
        counts = collections.Counter(verdict for verdict, _ in found)
        return [*self.goal_lines(),
                "This build / baseline, with the 90% confidence interval of the ratio:",
                *(f"  {verdict.value:12} {text}" for verdict in Verdict
                  for other, text in found if other is verdict),
                f"Regressions: {counts[Verdict.REGRESSION]}; inconclusive: "
                f"{counts[Verdict.INCONCLUSIVE]}; at most {TOLERANCE - 1:.0%} worse than the "
                f"baseline: {counts[Verdict.OK]}"]

    def exit_code(self) -> int:
        verdicts = {verdict for verdict, _ in self.comparisons()}
        if Verdict.REGRESSION in verdicts:
            return EXIT_REGRESSION
        return EXIT_INCONCLUSIVE if Verdict.INCONCLUSIVE in verdicts else 0
