"""Runs the pytest files of a ctest entry.

    run_pytest.py ENTRY REPORT_DIR [--parts=N] PYTEST_ARGUMENT...

NL_TIERS selects the cases of some tiers, such as "basic,ci"; the default is all. It writes
ENTRY.expected.json before the first test, so that scripts/results.py notices a run that ends early.
The outcomes are in ENTRY.xml, and the calls that succeeded in ENTRY.calls.json.

--parts divides the cases among N processes that run at the same time. Each has its own fixtures.
"""

import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from xml.etree import ElementTree

import pytest

import calls
import junit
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

    def __init__(self, name: str, reports: pathlib.Path, tiers: str, part: str) -> None:
        self.name, self.reports = name, reports
        self.index, self.parts = map(int, part.split("/"))
        self.tiers = tiers.split(",") if tiers else lists.TIER_NAMES
        self.left_out = 0  # cases of other tiers and parts, and skipped files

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
        ours = items[self.index::self.parts]
        self.left_out += len(others) + len(items) - len(ours)
        items[:] = ours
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


def merge_reports(name: str, folders: list[pathlib.Path], reports: pathlib.Path) -> None:
    """A part that ended early has expected cases without a result, so the entry fails."""
    expected: list[str] = []
    recorded: dict[str, list[list[str]]] = {}
    for folder in folders:
        expected += json.loads((folder / f"{name}.expected.json").read_text())
        if (path := folder / f"{name}.calls.json").exists():
            for kind, made in json.loads(path.read_text()).items():
                recorded.setdefault(kind, []).extend(made)
    suite = ElementTree.Element("testsuite")
    for folder in folders:
        suite.extend(junit.cases_in(folder / f"{name}.xml"))
    ElementTree.ElementTree(suite).write(reports / f"{name}.xml")
    (reports / f"{name}.expected.json").write_text(json.dumps(expected))
    (reports / f"{name}.calls.json").write_text(json.dumps(recorded))


def run_in_parts(name: str, reports: pathlib.Path, count: int, arguments: list[str]) -> int:
    # Ctrl-C reaches the whole process group, and each part decides when it has cleaned up.
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, lambda *_: None)
    with tempfile.TemporaryDirectory(dir=reports) as top:
        folders = [pathlib.Path(top, str(index)) for index in range(count)]
        parts = []
        for index, folder in enumerate(folders):
            folder.mkdir()
            with (folder / "log").open("wb") as log:
                parts.append(subprocess.Popen(
                    [sys.executable, __file__, name, folder, *arguments], stdout=log,
                    stderr=subprocess.STDOUT, env=dict(os.environ, NL_PART=f"{index}/{count}")))
        codes = []
        for part, folder in zip(parts, folders):
            codes.append(part.wait())
            print((folder / "log").read_text(errors="replace"), end="", flush=True)
        merge_reports(name, folders, reports)
    return int(any(codes))


def main(name: str, report_dir: str, *arguments: str) -> int:
    entry = Entry(name, pathlib.Path(report_dir), os.environ.get("NL_TIERS", ""),
                  os.environ.pop("NL_PART", "0/1"))
    entry.reports.mkdir(exist_ok=True)
    entry.expect(["collection"])
    if arguments and arguments[0].startswith("--parts="):
        count = int(arguments[0].removeprefix("--parts="))
        return run_in_parts(name, entry.reports, count, list(arguments[1:]))
    os.environ.pop("NL_TIERS", None)
    report = entry.reports / f"{name}.xml"
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    cache_bytecode(pathlib.Path(os.environ["NL_BIN"]).parent / "bytecode")
    code = pytest.main([*OPTIONS, f"--junitxml={report}", *arguments], plugins=[entry])
    if code == pytest.ExitCode.NO_TESTS_COLLECTED and entry.left_out:
        return 0
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
