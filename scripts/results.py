"""Collects the outcome of each test case from the reports of ctest, pytest, cmocka and Node."""

import collections
import json
import pathlib
import re
import sys
from xml.etree import ElementTree

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.append(str(ROOT / "tests"))

import junit  # noqa: E402
import lists  # noqa: E402

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"
MESSAGE_MAX = 600  # characters of a failure in the summary
CMOCKA_CASE = re.compile(r"\[ +(RUN|OK|SKIPPED|FAILED) +\] (.+)$", re.MULTILINE)
CMOCKA_TOTAL = re.compile(r"(.*: )?\d+ test\(s\)")
UNITTEST_SKIP = re.compile(r"^OK \((.*(?:skipped|expected failures)=.*)\)$", re.MULTILINE)
NODE_CASE = re.compile(r"^ *([✔✖﹣⚠]) (.*?) \([\d.]+ms\)(?: # (.*))?$", re.MULTILINE)

Case = tuple[str, str, str]  # name within its ctest entry, outcome, message


def failure_message(case: ElementTree.Element) -> str:
    messages = [child.get("message", "") for child in case if child.tag in ("failure", "error")]
    return " ".join(" ".join(messages).split())[:MESSAGE_MAX]


def pytest_cases(report: pathlib.Path, expected: list[str]) -> list[Case]:
    cases = []
    for case in junit.cases_in(report):
        name, skip = case.get("name", ""), case.find("skipped")
        if case.find("failure") is not None or case.find("error") is not None or not name:
            cases.append((name or "the run ended early", FAILED, failure_message(case)))
        elif skip is not None:
            cases.append((name, SKIPPED, skip.get("message", "") or skip.get("type", "")))
        else:
            cases.append((name, PASSED, ""))
    missing = len(expected) - len(cases)
    if missing > 0:
        cases.append((f"{missing} cases have no result", FAILED, ""))
    return cases


def cmocka_cases(output: str) -> list[Case]:
    # cmocka repeats the names of skipped and failed cases at the end.
    found = dict.fromkeys(CMOCKA_CASE.findall(output))
    outcomes = {"OK": PASSED, "SKIPPED": SKIPPED, "FAILED": FAILED}
    cases = [(name, outcomes[word], "") for word, name in found
             if word in outcomes and not CMOCKA_TOTAL.match(name)]
    ended = {name for name, _, _ in cases}
    return cases + [(name, FAILED, "") for word, name in found
                    if word == "RUN" and name not in ended]


def node_cases(output: str) -> list[Case]:
    cases = []
    for mark, name, remark in NODE_CASE.findall(output.partition("✖ failing tests:")[0]):
        if remark or mark == "﹣":
            cases.append((name, SKIPPED, remark))
        elif mark == "✔" and not name.endswith(".test.mjs"):  # a file without tests "passes"
            cases.append((name, PASSED, ""))
        else:
            cases.append((name, FAILED, ""))
    return cases


def printed_cases(output: str) -> list[Case]:
    skips = [("unittest", SKIPPED, counts) for counts in UNITTEST_SKIP.findall(output)]
    return cmocka_cases(output) + node_cases(output) + skips


class Results:
    """Counts test cases. An entry without cases, and a step outside ctest, count as one."""

    def __init__(self) -> None:
        self.count = 0  # of passed cases, once for each build
        self.passed: set[str] = set()  # ENTRY and ENTRY/CASE
        self.failed: list[str] = []
        self.skips: dict[tuple[str, str], str] = {}  # the test's message, by name and build
        self.builds: dict[str, set[str]] = collections.defaultdict(set)  # in which each passed
        self.seconds: dict[str, float] = collections.defaultdict(float)  # of processor time
        self.calls: dict[str, list[list[str]]] = collections.defaultdict(list)
        self.deselected = 0

    def add(self, name: str, outcome: str, message: str = "", build: str = "") -> None:
        if outcome == PASSED:
            self.count += 1
            self.passed.add(name)
            self.builds[name].add(build)
        elif outcome == SKIPPED:
            self.skips[name, build] = message
        else:
            label = f"{name} ({build})" if build else name
            self.failed.append(f"{label}: {message}" if message else label)

    def step(self, name: str, succeeded: bool) -> None:
        self.add(name, PASSED if succeeded else FAILED)

    def read_entry(self, build: str, reports: pathlib.Path, entry: ElementTree.Element) -> None:
        name, output = entry.get("name", ""), entry.findtext("system-out", "")
        if (timed := reports / f"{name}.cpu").exists():  # from tests/timed.py
            self.seconds[f"{name} ({build})"] += float(timed.read_text() or 0)
        # ctest also reports a test whose program is missing as skipped.
        skip = entry.find("skipped")
        if skip is not None and skip.get("message", "").startswith("SKIP_"):
            self.add(name, SKIPPED, output.strip().rpartition("\n")[2], build)
            return
        if (expected := reports / f"{name}.expected.json").exists():
            cases = pytest_cases(reports / f"{name}.xml", json.loads(expected.read_text()))
            self.deselected += sum(map(int, re.findall(r"(\d+) deselected", output)))
        else:
            cases = printed_cases(output) or [("", PASSED, "")]
        outcomes = {outcome for _, outcome, _ in cases}
        if entry.get("status") != "run" and FAILED not in outcomes:
            cases = [case for case in cases if case[0]] + [("", FAILED, "")]
        elif PASSED in outcomes and FAILED not in outcomes:
            self.passed.add(name)
            self.builds[name].add(build)
        for case, outcome, message in cases:
            self.add(f"{name}/{case}" if case else name, outcome, message, build)
        if (calls := reports / f"{name}.calls.json").exists():
            for kind, recorded in json.loads(calls.read_text()).items():
                self.calls[kind] += recorded

    def read(self, build: str, reports: pathlib.Path, code: int) -> None:
        """Adds the reports of a ctest run that exited with `code`."""
        failed_before = len(self.failed)
        for entry in junit.cases_in(reports / "ctest.xml"):
            self.read_entry(build, reports, entry)
        if code != 0 and len(self.failed) == failed_before:
            self.failed.append(f"ctest ({build}) exited with {code}")

    def skipped(self) -> dict[str, str]:
        """The cases that were skipped and did not pass in another build."""
        return {name: text for (name, build), text in sorted(self.skips.items())
                if not self.builds[name] - {build}}

    def unlisted_skips(self) -> list[str]:
        allowed = lists.read(lists.ALLOWED_SKIPS)
        return [name for name in self.skipped() if not lists.reason_for(name, allowed)]

    def write(self, path: pathlib.Path, source: str) -> None:
        """Writes the record that `merge`, check-promises and check-tier read."""
        path.write_text(json.dumps({
            "source": source, "count": self.count, "passed": sorted(self.passed),
            "builds": {name: sorted(builds) for name, builds in self.builds.items()},
            "failed": self.failed, "skips": [[*key, text] for key, text in self.skips.items()],
            "seconds": self.seconds, **self.calls}, indent=0))

    def merge(self, path: pathlib.Path, source: str) -> bool:
        """Adds the record of an earlier run, if that run tested the same source."""
        record = json.loads(path.read_text()) if path.exists() else {}
        if record.pop("source", None) != source:
            return False
        self.count += record.pop("count")
        self.passed.update(record.pop("passed"))
        self.failed += record.pop("failed")
        self.skips.update({(name, build): text for name, build, text in record.pop("skips")})
        for name, builds in record.pop("builds").items():
            self.builds[name].update(builds)
        for name, seconds in record.pop("seconds").items():
            self.seconds[name] += seconds
        for kind, recorded in record.items():
            self.calls[kind] += recorded
        return True

    def finish(self, strict: bool) -> int:
        """Prints the summary and returns the exit code. With `strict`, an unlisted skip fails."""
        if not self.count and not self.failed:
            self.failed.append("no test was run")
        skipped, allowed = self.skipped(), lists.read(lists.ALLOWED_SKIPS)
        for name, message in skipped.items():
            reason = lists.reason_for(name, allowed)
            print(f"SKIPPED: {name}: {reason or message or 'no reason given'}")
        if unlisted := self.unlisted_skips():
            problem = f"{len(unlisted)} skipped cases are not listed in tests/allowed-skips.txt"
            if strict:
                self.failed.append(f"{problem}: {', '.join(unlisted[:10])}")
            else:
                print(f"Warning: {problem}. CI fails unless another build or tier passes them.")
        for name in self.failed:
            print(f"FAILED: {name}")
        print(f"{self.count} passed, {len(self.failed)} failed, {len(skipped)} skipped")
        return 1 if self.failed else 0
