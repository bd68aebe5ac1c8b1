"""Runs the pytest files of a ctest entry.

    run_pytest.py ENTRY REPORT_DIR PYTEST_ARGUMENT...

NL_TIERS selects the cases of some tiers, such as "basic,ci"; the default is all. It writes
ENTRY.expected.json before the first test, so that scripts/results.py notices a run that ends early.
The outcomes are in ENTRY.xml, and the calls that succeeded in ENTRY.calls.json.
"""

import json
import os
import pathlib
import sys
from collections.abc import Iterator

import pytest

import calls
import lists

OPTIONS = [
    "-q", "-rfEs", "-p", "no:cacheprovider", "-p", "pytest_timeout",
    # Each of these would otherwise let a failing test pass.
    "-W", "error::pytest.PytestUnhandledThreadExceptionWarning",
    "-W", "error::pytest.PytestUnraisableExceptionWarning",
    "-W", "error::pytest.PytestCollectionWarning",
    "-W", "error::pytest.PytestReturnNotNoneWarning",
]


class Entry:
    """A pytest plugin."""

    def __init__(self, name: str, reports: pathlib.Path, tiers: str) -> None:
        self.name, self.reports = name, reports
        self.tiers = tiers.split(",") if tiers else lists.TIER_NAMES
        self.left_out = 0  # cases of other tiers, and skipped files

    def expect(self, cases: list[str]) -> None:
        (self.reports / f"{self.name}.expected.json").write_text(json.dumps(cases))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self.left_out += report.skipped

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list) -> None:
        if "full" not in self.tiers and not self.left_out:  # a skipped file's cases are unknown
            self.check_lists([f"{self.name}/{item.name}" for item in items])
        tiers = dict(zip(items, lists.tiers_of(self.name, [item.name for item in items])))
        others = [item for item in items if tiers[item] not in self.tiers]
        items[:] = [item for item in items if tiers[item] in self.tiers]
        config.hook.pytest_deselected(items=others)
        self.left_out += len(others)
        self.expect([item.name for item in items])

    def check_lists(self, names: list[str]) -> None:
        for path in (lists.TIERS, lists.ALLOWED_SKIPS):
            for pattern in lists.read(path):
                is_ours = pattern.startswith(f"{self.name}/")
                if is_ours and not any(lists.matches(pattern, name) for name in names):
                    raise pytest.UsageError(f"{path}: no test matches {pattern}; correct the line")

    @pytest.fixture(scope="session", autouse=True)
    def recorded_calls(self) -> Iterator[None]:
        recorder = calls.Recorder(pathlib.Path(os.environ["NL_BIN"]))
        with pytest.MonkeyPatch.context() as patch:
            recorder.install(patch)
            if harness := sys.modules.get("harness"):
                patch.setattr(harness.Cluster, "before_close", [recorder.cluster_closes])
            yield
        recorder.write(self.reports / f"{self.name}.calls.json")


def cache_bytecode(directory: pathlib.Path) -> None:
    """Entries share helper modules, and pytest would otherwise rewrite their assertions again for
    each entry. The cache is outside the source tree."""
    sys.pycache_prefix = str(directory)
    sys.dont_write_bytecode = False


def main(name: str, report_dir: str, *arguments: str) -> int:
    entry = Entry(name, pathlib.Path(report_dir), os.environ.pop("NL_TIERS", ""))
    entry.reports.mkdir(exist_ok=True)
    entry.expect(["collection"])
    report = entry.reports / f"{name}.xml"
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    cache_bytecode(pathlib.Path(os.environ["NL_BIN"]).parent / "bytecode")
    code = pytest.main([*OPTIONS, f"--junitxml={report}", *arguments], plugins=[entry])
    if code == pytest.ExitCode.NO_TESTS_COLLECTED and entry.left_out:
        return 0
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
