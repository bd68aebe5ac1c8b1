"""Builds and runs a tier of tests. scripts/test calls it and documents the options.

Tests that start clusters mostly wait. They run first, many at a time, while later builds and lint
use the remaining processor time at a low priority.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from xml.etree import ElementTree

ROOT = pathlib.Path(__file__).resolve().parent.parent
CLUSTERS = ("integration", "jepsen", "browser", "stop")
RELEASE_ONLY = ("release_only", "style")
FUZZ_SECONDS = 20
LINT_SKIPPED = 77


@dataclasses.dataclass(frozen=True)
class Stage:
    """The tests of one build, without those that have one of the labels in `without`."""

    preset: str
    without: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()  # build targets; empty builds all
    # Parallel ctest job slots for each CPU core. nl_test in cmake/NodelinkHelpers.cmake sets how
    # many slots a test takes.
    slots_per_core: int = 6

    def build(self) -> list[str]:
        return ["scripts/build", self.preset, *self.targets]


def stages_of(options: argparse.Namespace) -> list[Stage]:
    slow = () if options.full else ("full",)
    if options.tsan_only:
        return [Stage("tsan", (*RELEASE_ONLY, "sim", "fuzz"))]
    if options.asan_only:
        return [Stage("asan", RELEASE_ONLY)]
    if options.quick:
        return [Stage("release", (*CLUSTERS, "sim", "full"))]
    if options.release_only:
        return [Stage("release", slow)]
    if options.full:
        return [Stage("release"), Stage("asan", RELEASE_ONLY)]
    return [
        # A cluster that waits for the processor still sends heartbeats and is polled. Start fewer,
        # and leave the spare time to the ASan build and lint.
        Stage("release", ("unit", "fuzz", "full"), ("system_tests",), slots_per_core=4),
        Stage("asan", (*RELEASE_ONLY, *CLUSTERS, "sim", "full"), ("unit_tests",)),
    ]


class Background:
    """Runs commands one after the other at a low priority, each with a log file."""

    def __init__(self) -> None:
        self.pool = ThreadPoolExecutor(1)
        self.lock = threading.Lock()
        self.process: subprocess.Popen[bytes] | None = None
        self.stopped = False

    def add(self, name: str, command: list[str]) -> "Future[tuple[int, str]]":
        """Queues a command. The returned future yields its exit code and output."""
        return self.pool.submit(self.run, ROOT / f"build/{name}.log", command)

    def run(self, log: pathlib.Path, command: list[str]) -> tuple[int, str]:
        with self.lock, log.open("wb") as file:
            if self.stopped:
                return 1, ""
            self.process = process = subprocess.Popen(
                ["nice", "-n", "15", *command], stdin=subprocess.DEVNULL, stdout=file,
                stderr=subprocess.STDOUT, process_group=0)
        return process.wait(), log.read_text(errors="replace")

    def stop(self) -> None:
        with self.lock, contextlib.suppress(ProcessLookupError):
            self.stopped = True
            if self.process and self.process.returncode is None:
                os.killpg(self.process.pid, signal.SIGTERM)
        self.pool.shutdown()


class Results:
    """Counts ctest entries and the steps outside ctest."""

    def __init__(self) -> None:
        self.passed = 0
        self.failed: list[str] = []
        self.skipped: list[str] = []
        self.seconds: dict[str, float] = {}
        self.deselected = 0

    def step(self, name: str, succeeded: bool) -> None:
        if succeeded:
            self.passed += 1
        else:
            self.failed.append(name)

    def read(self, preset: str, report: pathlib.Path, code: int) -> None:
        """Adds the JUnit report of a ctest run that exited with `code`."""
        failed_before = len(self.failed)
        for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
            name, skip = f"{case.get('name')} ({preset})", case.find("skipped")
            self.seconds[name] = float(case.get("time", "0"))
            counts = re.findall(r"(\d+) deselected", case.findtext("system-out", ""))
            self.deselected += sum(map(int, counts))
            # ctest also reports a test whose program is missing as skipped.
            if skip is not None and skip.get("message", "").startswith("SKIP_"):
                self.skipped.append(name)
            else:
                self.step(name, case.get("status") == "run")
        if code != 0 and len(self.failed) == failed_before:
            self.failed.append(f"ctest ({preset}) exited with {code}")

    def finish(self) -> int:
        if not self.passed and not self.failed:
            self.failed.append("no test was run")
        if self.skipped:
            print("Skipped, because this build or machine cannot run them:")
            print(f"  {', '.join(self.skipped)}")
        for name in self.failed:
            print(f"FAILED: {name}")
        print(f"{self.passed} passed, {len(self.failed)} failed")
        return 1 if self.failed else 0


def ctest(preset: str, *arguments: str) -> list[str]:
    return ["ctest", "--test-dir", f"build/{preset}", *arguments]


def unknown_arguments(arguments: list[str]) -> list[str]:
    """The words that are neither a ctest option nor its value. ctest 3.25 ignores them."""
    usage = subprocess.check_output(["ctest", "--help"], text=True)
    known = re.findall(r"(?<![\w-])--?[A-Za-z][\w.-]*", usage)
    unknown = []
    for previous, word in zip(["", *arguments], arguments):
        is_option = word.partition("=")[0] in known or re.fullmatch(r"-j\d+", word)
        is_value = previous in known and not word.startswith("-")
        if not is_option and not is_value:
            unknown.append(word)
    return unknown


def run_tests(stage: Stage, arguments: list[str], results: Results) -> None:
    report = ROOT / f"build/{stage.preset}/tests.xml"
    report.unlink(missing_ok=True)
    command = ctest(
        stage.preset, "--output-on-failure", "--output-junit", str(report),
        "--test-output-size-passed", "65536", "--no-tests=" + ("ignore" if arguments else "error"),
        "-j", str(stage.slots_per_core * len(os.sched_getaffinity(0))),
        "-LE", f"^({'|'.join((*stage.without, 'lint'))})$", *arguments)
    env = dict(os.environ, NL_TIER="default" if "full" in stage.without else "full")
    results.read(stage.preset, report, subprocess.run(command, env=env).returncode)


def entries_left_out(stages: list[Stage]) -> dict[str, list[str]]:
    """The ctest entries that no stage runs, by their first label."""
    kinds, selected = {}, set()
    for stage in stages:
        listing = subprocess.run(ctest(stage.preset, "--show-only=json-v1"), capture_output=True)
        for test in json.loads(listing.stdout or "{}").get("tests", []):
            properties = {p["name"]: p["value"] for p in test.get("properties", [])}
            labels = properties.get("LABELS", [])
            kinds[test["name"]] = min(set(labels) - {"full", "release_only"}, default="other")
            if not set(labels) & set(stage.without):
                selected.add(test["name"])
    left = collections.defaultdict(list)
    for name in sorted(kinds.keys() - selected):
        left[kinds[name]].append(name)
    return left


def print_left_out(stages: list[Stage], is_default: bool, deselected: int) -> None:
    print("Left out of this run; scripts/test --full runs them:")
    for kind, names in sorted(entries_left_out(stages).items()):
        print(f"  {kind}: {', '.join(names)}")
    if deselected:
        print(f"  {deselected} slow tests in other files (tests/integration/slow-tests.txt)")
    if is_default:
        print("  the unit tests without sanitizers, and the cluster tests under ASan")
        print("  fuzzing, and clang-tidy's path analysis at full depth")
    else:
        print("  the tests of the other builds, and fuzzing")


def run(options: argparse.Namespace, arguments: list[str], background: Background) -> int:
    began, results, stages = time.monotonic(), Results(), stages_of(options)
    everything = options.full and len(stages) > 1

    def announce(what: str) -> None:
        print(f"test: [{time.monotonic() - began:.0f} s] {what}", flush=True)

    builds = {s: background.add(f"{s.preset}.build", s.build()) for s in stages[1:]}
    lint, fuzz = None, everything and not arguments
    for stage in stages:
        announce(f"building {stage.preset}")
        if stage in builds:
            code, output = builds[stage].result()
            built = code == 0
            print("" if built else output, end="", flush=True)
        else:
            built = subprocess.run(stage.build()).returncode == 0
        if not built:
            results.failed.append(f"the {stage.preset} build")
            continue
        if stage.preset == "release" and not arguments and not options.quick:
            depth = [] if options.full else ["--shallow"]
            lint = background.add("lint", ["scripts/lint", *depth, "build/release"])
        if fuzz and stage is stages[0]:
            background.add("fuzz.build", ["scripts/build", "fuzz", "fuzz_targets"])
        announce(f"testing {stage.preset}")
        run_tests(stage, arguments, results)
    if fuzz:
        announce("fuzzing")
        results.step("fuzzing", subprocess.run(["scripts/fuzz", str(FUZZ_SECONDS)]).returncode == 0)
    if lint:
        announce("waiting for lint")
        code, output = lint.result()
        print(output, end="")
        if code == LINT_SKIPPED:
            results.skipped.append("lint")
        else:
            results.step("lint", code == 0)
    announce("done; the slowest tests, in seconds:")
    for name, seconds in collections.Counter(results.seconds).most_common(8):
        print(f"  {seconds:4.0f} {name}")
    if not everything:
        print_left_out(stages, len(stages) > 1, results.deselected)
    if not lint:
        print("Lint did not run; scripts/test without options runs it.")
    return results.finish()


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test", add_help=False, allow_abbrev=False)
    for names in (("quick", "full"), ("release-only", "asan-only", "tsan-only")):
        group = parser.add_mutually_exclusive_group()
        for name in names:
            group.add_argument(f"--{name}", action="store_true")
    options, arguments = parser.parse_known_args()
    if unknown := unknown_arguments(arguments):
        parser.error(f"unknown argument '{unknown[0]}'; select tests with -R PATTERN")
    os.chdir(ROOT)
    os.makedirs("build", exist_ok=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    background = Background()
    try:
        return run(options, arguments, background)
    except KeyboardInterrupt:
        return 130
    finally:
        background.stop()


if __name__ == "__main__":
    sys.exit(main())
