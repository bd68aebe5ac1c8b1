"""The benchmark of the limits calls every RPC and HTTP route successfully."""

import sys

from harness import ROOT

sys.path.insert(0, str(ROOT / "tests/bench"))

import limits_report  # noqa: E402
from limits_meter import Cost  # noqa: E402


def test_every_method_is_called() -> None:
    results = limits_report.measure(0.002, [], quiet_s=1)
    assert results.errors == []
    assert results.costs["ControlService/ListSchedules", "all pages"].longest > 0


def test_a_stall_and_fast_growth_are_reported() -> None:
    def results(longest: float, loop: float) -> limits_report.Results:
        return limits_report.Results({("GET /", ""): Cost(longest, loop, loop)}, [], 10, 20, 0)

    assert limits_report.report(results(5, 10), results(50, 150))
    assert not limits_report.report(results(5, 10), results(51, 150))
    assert not limits_report.report(results(5, 10), results(50, 151))
