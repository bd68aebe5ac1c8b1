"""Builds and runs a tier of tests. scripts/test calls it and documents the options.

Tests that start clusters mostly wait. They run first, many at a time, while later builds and lint
use the remaining processor time at a low priority.
"""

import argparse
import collections
import contextlib
import dataclasses
import fcntl
import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import line_coverage
import processes
import tree
from results import ROOT, SKIPPED, Results, lists

CLUSTERS = ("integration", "jepsen", "browser")
FAILPOINTS = "failpoints"  # the label of cluster tests that need a build with fail points
BASIC, CI, FULL = ("basic",), ("ci",), ("full",)  # tiers, which are also ctest labels
BASIC_RECORD = ROOT / "build/basic-tier.json"
RECORD = ROOT / "build/checked-tiers.json"
LAST_RUN = ROOT / "build/last-run.json"
TIMES = ROOT / "build/test-times.txt"
SELECTING = {"-R", "--tests-regex", "-L", "--label-regex"}
RELEASE_ONLY = ("release_only", "style")
REPEAT_SECONDS = 2
LINT_SKIPPED = 77
# Variables that make a test runner or a linter omit tests, assertions or parts of its report.
IGNORED_VARIABLES = re.compile(r"PYTEST_.*|PYTHONOPTIMIZE|CMOCKA_.*|SHELLCHECK_OPTS")
# Linux can share the processors between sessions first (autogroups, sched(7)), and each node is a
# session. So this command gets a session of its own, and lowers that session's priority too.
LOWEST_PRIORITY = ["sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec "$@"', "sh",
                   "nice", "-n", "19"]
OUTPUT_BYTES = 1 << 26  # ctest cuts longer output, which names the cases of a unit test


@dataclasses.dataclass(frozen=True)
class Stage:
    """The tests of some tiers in one build, without those that have a label in `without`."""

    preset: str
    tiers: tuple[str, ...]
    without: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()  # build targets; empty builds all
    # Parallel ctest job slots for each CPU core. nl_test in cmake/NodelinkHelpers.cmake sets how
    # many slots a test takes.
    slots_per_core: int = 6

    def build(self) -> list[str]:
        return ["scripts/build", self.preset, *self.targets]

    def has(self, labels: set[str]) -> bool:
        return bool(labels & set(self.tiers)) and not labels & {*self.without, "lint"}


def basic_stages(asan_units: bool) -> list[Stage]:
    """The clusters need only the quickstart's programs, so the first results come at once."""
    clusters = Stage("release", BASIC, ("unit", "sim"), ("system_tests",), slots_per_core=4)
    if not asan_units:
        return [clusters, Stage("release", BASIC, CLUSTERS, ("unit_tests", "sim"), 9)]
    return [clusters, Stage("release", BASIC, (*CLUSTERS, "unit"), ("sim",)),
            Stage("asan", BASIC, (*CLUSTERS, "sim"), ("unit_tests",), 9)]


def ci_stages(tiers: tuple[str, ...]) -> list[Stage]:
    return [
        # A cluster that waits for the processor still sends heartbeats and is polled, so start only
        # as many as keep it busy.
        Stage("release", tiers, ("unit", "fuzz", FAILPOINTS), ("system_tests", "sim"), 4),
        Stage("asan", tiers, (*RELEASE_ONLY, *CLUSTERS, "sim"), ("unit_tests", "corpus_tests"), 9),
    ]


def stages_of(options: argparse.Namespace, selects: bool) -> list[Stage]:
    """`selects` is true if ctest options name tests, which can then be of any tier that CI runs."""
    everything = BASIC + CI + FULL
    tiers = everything if options.full else BASIC + CI
    if options.slow:
        return [Stage("release", FULL)]
    if options.coverage:
        targets = ("system_tests", "unit_tests", "corpus_tests", "sim")
        return [Stage("coverage", tiers, ("style",), targets, 4)]
    if options.grpc_current:
        programs = ("system_tests", "unit_tests", "sim")
        return [Stage("grpc-current", tiers if selects else BASIC, ("style",), programs, 4)]
    if options.tsan_only:
        # Fault runs and drills keep their pace, and do not recover if they lack processor time.
        return [Stage("tsan", everything, (*RELEASE_ONLY, "sim", "fuzz"), slots_per_core=3)]
    if options.asan_only:
        return [Stage("asan", everything, RELEASE_ONLY)]
    if options.quick:
        return [Stage("release", tiers, (*CLUSTERS, FAILPOINTS, "sim"))]
    if options.release_only:
        return [Stage("release", tiers)]
    if options.full:
        return [Stage("release", tiers), Stage("asan", tiers, RELEASE_ONLY)]
    if options.rest:
        return ci_stages(CI)
    if selects and not options.asan_units:
        return ci_stages(tiers)
    return basic_stages(options.asan_units)


class Background:
    """Runs commands one after the other at a low priority, each with a log file."""

    def __init__(self) -> None:
        self.pool = ThreadPoolExecutor(1)
        self.lock = threading.Lock()
        self.process: subprocess.Popen[bytes] | None = None
        self.stopped = False

    def add(self, name: str, command: list[str], idle: bool = False) -> "Future[tuple[int, str]]":
        """Queues a command. The returned future yields its exit code and output. An `idle` command
        gets almost only the processor time that the tests leave."""
        priority = LOWEST_PRIORITY if idle else ["nice", "-n", "15"]
        return self.pool.submit(self.run, ROOT / f"build/{name}.log", [*priority, *command], idle)

    def run(self, log: pathlib.Path, command: list[str], idle: bool) -> tuple[int, str]:
        with self.lock, log.open("wb") as file:
            if self.stopped:
                return 1, ""
            self.process = process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=file, stderr=subprocess.STDOUT,
                start_new_session=idle, process_group=None if idle else 0)
        return process.wait(), log.read_text(errors="replace")

    def stop(self) -> None:
        with self.lock, contextlib.suppress(ProcessLookupError):
            self.stopped = True
            if self.process and self.process.returncode is None:
                os.killpg(self.process.pid, signal.SIGTERM)
        self.pool.shutdown()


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


def with_exclusions(labels: tuple[str, ...], arguments: list[str]) -> list[str]:
    """Merges the labels with the user's -LE options. Given several such options, ctest excludes
    only the tests that match all of them."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--label-exclude", action="append", default=[])
    options, others = parser.parse_known_args(
        ["--label-exclude" if word == "-LE" else word for word in arguments])
    return ["-LE", "|".join([f"^({'|'.join(labels)})$", *options.label_exclude]), *others]


def entries_of(preset: str) -> dict[str, set[str]]:
    """The labels of each ctest entry."""
    listing = subprocess.run(ctest(preset, "--show-only=json-v1"), capture_output=True)
    entries = {}
    for test in json.loads(listing.stdout or "{}").get("tests", []):
        properties = {p["name"]: p["value"] for p in test.get("properties", [])}
        entries[test["name"]] = set(properties.get("LABELS", []))
    return entries


def shard_of(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([1-9]\d*)/([1-9]\d*)", text)
    if not found or int(found[1]) > int(found[2]):
        raise argparse.ArgumentTypeError(f"'{text}' is not I/N with I from 1 to N, such as 2/3")
    return int(found[1]), int(found[2])


def other_shards(stage: Stage, shard: tuple[int, int]) -> list[str]:
    """The ctest options that leave out the entries of the other shards."""
    number, count = shard
    names = sorted(name for name, labels in entries_of(stage.preset).items() if stage.has(labels))
    others = [name for place, name in enumerate(names) if place % count != number - 1]
    return ["-E", f"^({'|'.join(others)})$"]


def run_tests(stage: Stage, options: argparse.Namespace, arguments: list[str],
              results: Results) -> None:
    reports = ROOT / f"build/{stage.preset}/reports"
    shutil.rmtree(reports, ignore_errors=True)
    reports.mkdir()
    command = ctest(
        stage.preset, "--output-on-failure", "--output-junit", str(reports / "ctest.xml"),
        "--test-output-size-passed", str(OUTPUT_BYTES), "--test-output-size-failed",
        str(OUTPUT_BYTES), "--no-tests=" + ("ignore" if arguments else "error"),
        "-j", str(stage.slots_per_core * len(os.sched_getaffinity(0))),
        "-L", f"^({'|'.join(stage.tiers)})$",
        *with_exclusions((*stage.without, "lint"), arguments))
    if options.shard:
        command += other_shards(stage, options.shard)
    if options.stalls:
        seed = ["--seed", os.environ["NL_SEED"]] if os.environ.get("NL_SEED") else []
        command = [sys.executable, "-B", "scripts/stalls.py", *seed, *command]
    results.read(stage.preset, reports, processes.run(command, NL_TIERS=",".join(stage.tiers)))


def print_left_out(stages: list[Stage], linted: bool) -> None:
    entries = entries_of(stages[0].preset)
    tiers = {tier for stage in stages for tier in stage.tiers}

    def count(tier: str) -> int:
        return sum(tier in labels for labels in entries.values())

    print("Left out of this run (tests/tiers.txt):")
    if "ci" not in tiers:
        print(f"  the tier ci (entries: {count('ci')}), with Docker, proxies, the web UI, earlier "
              "releases and ASan;\n    .ci/run installs their tools and runs them")
    if "full" not in tiers:
        print(f"  the tier full (entries: {count('full')}), with long sweeps, packages and the "
              "fault matrix;\n    scripts/test --full runs them")
    print("  most cluster tests under ASan and ThreadSanitizer, fuzzing and the other release "
          "checks;\n    scripts/test-parts runs them")
    if not linted:
        print("Lint did not run; .ci/run runs it.")


def print_times(results: Results) -> None:
    lines = [f"{seconds:6.1f} {name}"
             for name, seconds in collections.Counter(results.seconds).most_common()]
    TIMES.write_text("".join(f"{line}\n" for line in lines))
    print(f"The tests took {sum(results.seconds.values()):.0f} s of processor time. "
          f"{TIMES.relative_to(ROOT)} lists all entries:", *lines[:8], sep="\n")


def source_version() -> str:
    """A digest of the source. Other files at the top, such as a log of this run, do not count."""
    digest = hashlib.sha256()
    for name in tree.files(ROOT, lambda name: "/" in name or name.startswith("CMake")):
        if (ROOT / name).is_file():
            digest.update(f"{name}\0".encode() + (ROOT / name).read_bytes())
    return digest.hexdigest()


def remember_failures(stages: list[Stage], results: Results) -> None:
    """ctest's own list would lose the failures of the first stage that uses a build."""
    failed = {re.split("[/ ]", name)[0] for name in results.failed}
    entries = {name for stage in stages for name in entries_of(stage.preset)} - {"lint"}
    LAST_RUN.write_text(json.dumps({"stages": [dataclasses.astuple(stage) for stage in stages],
                                    "failed": sorted(failed & entries)}))


def last_failures() -> tuple[list[Stage], list[str]]:
    """The stages of the previous run, and the ctest options that select its failed entries."""
    last = json.loads(LAST_RUN.read_text()) if LAST_RUN.exists() else {}
    if not last.get("failed"):
        sys.exit("test: no test failed in the previous run; run again without --rerun-failed")
    stages = [Stage(preset, tuple(tiers), tuple(without), tuple(targets), slots)
              for preset, tiers, without, targets, slots in last["stages"]]
    return stages, ["-R", f"^({'|'.join(last['failed'])})$"]


def run_checks(checks: list[list[str]], results: Results, lenient: bool) -> None:
    """Runs scripts that compare the record of this run with what has to be tested."""
    results.write(RECORD, "")
    for script, *arguments in checks:
        check = subprocess.run([f"scripts/{script}", "build/release", "--ran", RECORD, *arguments],
                               stdout=subprocess.PIPE, text=True)
        print(check.stdout, end="", flush=True)
        if check.returncode == 0:
            results.step(script, True)
        elif not lenient:  # the summary repeats the problems, because CI may show only its end
            results.step("\n".join([script, *check.stdout.splitlines()[-10:]]), False)


def check_basic_tier(results: Results, strict: bool) -> None:
    """Checks that the run tested every guarantee on a real cluster."""
    lenient = not strict and any(name.startswith(CLUSTERS) for name in results.unlisted_skips())
    run_checks([["check-promises", "--clusters"]], results, lenient)


def check_both_tiers(results: Results, strict: bool) -> None:
    """Checks that this run and the basic one together tested every guarantee and feature."""
    stages = basic_stages(asan_units=True) + ci_stages(CI)
    for name, labels in entries_of("release").items():
        for tier in sorted(labels & {*BASIC, *CI}):
            count = sum(stage.has(labels) for stage in stages if tier in stage.tiers)
            if count != 1 and name != "lint":
                results.failed.append(f"{name} runs {count} times in the tier {tier} because of "
                                      "its labels; change them")
    # Without root, for example, the Docker tests are skipped. Outside CI, that is only a warning.
    lenient = not strict and bool(results.unlisted_skips())
    run_checks([["check-promises"], ["check-tier"]], results, lenient)


class Run:
    """One call of scripts/test."""

    def __init__(self, options: argparse.Namespace, arguments: list[str],
                 background: Background) -> None:
        self.options, self.arguments, self.background = options, arguments, background
        self.began, self.results = time.monotonic(), Results()
        selects = any(word.partition("=")[0] in SELECTING for word in arguments)
        self.stages = stages_of(options, selects)
        if options.rerun_failed:
            self.stages, selection = last_failures()
            self.arguments = [*arguments, *selection]
        self.is_whole = not self.arguments and not options.shard
        self.lint: "Future[tuple[int, str]] | None" = None

    def announce(self, what: str) -> None:
        print(f"test: [{time.monotonic() - self.began:.0f} s] {what}", flush=True)

    def test(self, stage: Stage) -> None:
        self.announce(f"testing {stage.preset}")
        if self.options.coverage:
            line_coverage.reset()
        run_tests(stage, self.options, self.arguments, self.results)
        if self.options.coverage:
            self.announce("merging the line counts")
            line_coverage.report()

    def build_and_test(self) -> None:
        first, *later = self.stages
        self.announce(f"building {first.preset}")
        built = subprocess.run(first.build()).returncode == 0
        builds = [self.background.add(f"{s.preset}.build", s.build()) for s in later]
        if built and self.is_whole and (self.options.rest or self.options.release_only):
            depth = [] if self.options.full else ["--shallow"]
            self.lint = self.background.add("lint", ["scripts/lint", *depth, "build/release"],
                                            idle=True)
        for stage, build in zip(self.stages, [None, *builds]):
            if build:
                self.announce(f"building {stage.preset}; the log is build/{stage.preset}.build.log")
                code, output = build.result()
                built = code == 0
                print("" if built else output, end="", flush=True)
            if built:
                self.test(stage)
            else:
                self.results.failed.append(f"the {stage.preset} build")

    def wait_for_lint(self) -> None:
        if not self.lint:
            return
        self.announce("waiting for lint")
        code, output = self.lint.result()
        print(output, end="")
        if code == LINT_SKIPPED:
            self.results.add("lint", SKIPPED)
        else:
            self.results.step("lint", code == 0)

    def run(self) -> int:
        strict = os.environ.get("NL_WERROR", "").upper() in ("ON", "1", "YES", "TRUE", "Y")
        is_basic = (self.is_whole and self.stages[0].tiers == BASIC
                    and not self.options.grpc_current)
        is_rest = self.is_whole and self.options.rest
        source = source_version()
        if is_basic:
            BASIC_RECORD.unlink(missing_ok=True)
        if is_rest and not self.results.merge(BASIC_RECORD, source):
            sys.exit("test: the tier basic has not run on this source; run .ci/run, or "
                     "scripts/test before scripts/test --rest")
        self.build_and_test()
        remember_failures(ci_stages(BASIC + CI) if is_rest else self.stages, self.results)
        self.wait_for_lint()
        if is_basic:
            check_basic_tier(self.results, strict)
            self.results.write(BASIC_RECORD, source)
        if is_rest:
            self.announce("checking what the tiers basic and ci ran")
            check_both_tiers(self.results, strict)
        self.announce("done")
        print_times(self.results)
        print_left_out(self.stages, self.lint is not None)
        # Other runs cannot know whether a skipped case passes in another build.
        return self.results.finish(strict and is_rest)


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(prog="scripts/test", add_help=False, allow_abbrev=False)
    alone = ("rest", "slow", "asan-units", "coverage", "grpc-current")
    builds = ("release-only", "asan-only", "tsan-only")
    for names in (("quick", "full"), alone + builds, ("stalls",)):
        group = parser.add_mutually_exclusive_group()
        for name in names:
            group.add_argument(f"--{name}", action="store_true")
    parser.add_argument("--rerun-failed", action="store_true")
    parser.add_argument("--shard", type=shard_of)
    options, arguments = parser.parse_known_args()
    for path in (lists.TIERS, lists.ALLOWED_SKIPS):
        try:
            lists.read(path)
        except ValueError as error:
            parser.error(str(error))
    for name in alone:
        if getattr(options, name.replace("-", "_")) and (options.quick or options.full):
            parser.error(f"--{name} cannot be combined with --quick or --full; select tests with "
                         "-R PATTERN")
    if options.shard and {"-E", "--exclude-regex"} & {word.partition("=")[0] for word in arguments}:
        parser.error("--shard cannot be combined with -E")
    if unknown := unknown_arguments(arguments):
        parser.error(f"unknown argument '{unknown[0]}'; select tests with -R PATTERN")
    return options, arguments


def exit_on_signals() -> None:
    """Ctrl-C can arrive twice: from the terminal, and passed on by .ci/run. Only a later signal
    ends the wait for the tests' cleanup."""
    times: list[float] = []

    def leave(number: int, _: object) -> None:
        times.append(time.monotonic())
        if len(times) == 1 or times[-1] - times[0] > REPEAT_SECONDS:
            sys.exit(128 + number)

    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
            signal.signal(number, leave)


def main() -> int:
    options, arguments = parse_arguments()
    os.chdir(ROOT)
    os.makedirs("build", exist_ok=True)
    for name in list(filter(IGNORED_VARIABLES.fullmatch, os.environ)):
        print(f"test: ignoring ${name}; select tests with -R PATTERN")
        del os.environ[name]
    exit_on_signals()
    background = Background()
    try:
        with open("build/test.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # runs would share their reports
            return Run(options, arguments, background).run()
    except BlockingIOError:
        sys.exit(f"test: another scripts/test is running in {ROOT}; wait for it to end")
    finally:
        background.stop()


if __name__ == "__main__":
    sys.exit(main())
