"""The test tooling itself: tiers, the runner's summary, the idle check and dependency groups."""

import ast
import collections
import json
import os
import pathlib
import re
import runpy
import shutil
import signal
import subprocess
import sys
from xml.sax.saxutils import escape

import pytest

import calls
import lists
from harness import BIN, ROOT, SLOW, Cluster, alive, integration_file, wait_for
from http_client import Api

REPORT = """<testsuite>
<testcase name="good" status="run"><system-out>3 passed, 2 deselected</system-out></testcase>
<testcase name="bad" status="fail"><failure message=""/></testcase>
<testcase name="no_root" status="notrun"><skipped message="SKIP_RETURN_CODE=77"/>
<system-out>needs root</system-out></testcase>
<testcase name="unbuilt" status="notrun"><skipped message="Unable to find executable"/></testcase>
</testsuite>"""
CMOCKA = """[==========] tests: Running 2 test(s).
[ RUN      ] works
a log line without its end[       OK ] works
[ RUN      ] needs_root
[  SKIPPED ] needs_root
[  PASSED  ] 1 test(s).
[  SKIPPED ] tests: 1 test(s), listed below:
[  SKIPPED ] needs_root
"""
SLOW_REASONS = {"long sweep", "packages", "virtual machines", "fault matrix"}


@pytest.fixture
def results(tmp_path, monkeypatch):
    monkeypatch.setattr(lists, "ALLOWED_SKIPS", tmp_path / "allowed-skips.txt")
    lists.ALLOWED_SKIPS.touch()
    return runpy.run_path(str(ROOT / "scripts/results.py"))["Results"]()


def add_entry(results, reports: pathlib.Path, name: str, output: str, status: str = "run",
              build: str = "release") -> None:
    (reports / "ctest.xml").write_text(
        f'<testsuite><testcase name="{name}" status="{status}">'
        f"<system-out>{escape(output)}</system-out></testcase></testsuite>")
    results.read(build, reports, int(status != "run"))


def run_pytest(entry: str, reports: pathlib.Path, *arguments: object,
               tiers: str = "basic,ci") -> subprocess.CompletedProcess:
    command = [sys.executable, "-B", ROOT / "tests/run_pytest.py", entry, reports, *arguments]
    return subprocess.run(command, env=dict(os.environ, NL_TIERS=tiers, NL_BIN=str(BIN)),
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def add_pytest_entry(results, folder: pathlib.Path, source: str, *options: str) -> None:
    (folder / "test_some.py").write_text(f"import os, threading, pytest\n{source}\n")
    r = run_pytest("some", folder, *options, folder / "test_some.py")
    add_entry(results, folder, "some", r.stdout, "run" if r.returncode == 0 else "fail")


def ctest_commands() -> dict[str, list[str]]:
    listing = subprocess.check_output(["ctest", "--test-dir", BIN.parent, "--show-only=json-v1"])
    return {test["name"]: test.get("command", []) for test in json.loads(listing)["tests"]}


def source_files(pattern: str) -> list[pathlib.Path]:
    tree = runpy.run_path(str(ROOT / "scripts/tree.py"))
    return [ROOT / name for name in tree["files"](ROOT, re.compile(pattern).fullmatch)]


def test_the_summary_names_every_failure(results, tmp_path, capsys):
    (tmp_path / "ctest.xml").write_text(REPORT)
    (tmp_path / "good.xml").write_text('<testsuite><testcase name="test_a"/></testsuite>')
    (tmp_path / "good.expected.json").write_text('["test_a"]')
    results.read("asan", tmp_path, 8)
    results.read("tsan", tmp_path / "absent", 1)
    lists.ALLOWED_SKIPS.write_text("reason: CI is not root\nno_root\n")
    assert results.finish(strict=True) == 1 and results.deselected == 2
    assert capsys.readouterr().out.splitlines() == [
        "SKIPPED: no_root: CI is not root",
        "FAILED: bad (asan)",
        "FAILED: unbuilt (asan)",
        "FAILED: ctest (tsan) exited with 1",
        "1 passed, 3 failed, 1 skipped",
    ]


def test_the_summary_gives_the_reason_of_a_pytest_failure(results, tmp_path):
    add_pytest_entry(results, tmp_path, "def test_a(): raise OSError('no\\nroom' + '!' * 9000)")
    [line] = results.failed
    assert line.startswith("some/test_a (release): OSError: no room!") and len(line) < 1000


def test_a_run_without_tests_fails(results):
    assert results.finish(strict=False) == 1


def test_each_skipped_pytest_case_is_counted(results, tmp_path):
    add_pytest_entry(results, tmp_path, """
@pytest.mark.parametrize('n', [1, 2])
def test_half(n): n == 1 or pytest.skip('no tool')
@pytest.mark.xfail
def test_expected(): assert False
class TestA:
    def test_twin(self): pass
class TestB:
    def test_twin(self): pytest.skip('no \\x1btwin')""")
    assert results.passed == {"some", "some/test_half[1]", "some/test_twin"}
    skipped = results.skipped()
    assert skipped.pop("some/test_twin") in ("no twin", "no #x1Btwin")  # pytest 7, pytest 8
    assert skipped == {"some/test_half[2]": "no tool", "some/test_expected": "pytest.xfail"}


def test_a_skipped_file_is_a_skip_and_no_failure(results, tmp_path):
    add_pytest_entry(results, tmp_path, "pytest.importorskip('absent')")
    assert (results.passed, results.failed, len(results.skipped())) == (set(), [], 1)


@pytest.mark.parametrize("source", [
    "os._exit(0)",
    "def test_b(): os._exit(0)",
    "def test_b(): pytest.exit('no tool', returncode=0)",
    "def test_b(): t = threading.Thread(target=lambda: 1 / 0); t.start(); t.join()",
    "class TestB:\n    def __init__(self): pass\n    def test_b(self): assert False",
    "def test_b(): return 1 == 2",
], ids=["import", "exit", "pytest.exit", "thread", "class", "return"])
def test_a_pytest_failure_cannot_hide(results, tmp_path, source):
    add_pytest_entry(results, tmp_path, f"def test_a(): pass\n{source}")
    assert results.failed and "some" not in results.passed


@pytest.mark.parametrize("parts", [2, 5])
def test_parts_run_each_case_once_and_at_the_same_time(results, tmp_path, parts):
    """The first case ends only after the second has begun."""
    add_pytest_entry(results, tmp_path, f"""
import pathlib, subprocess, time
LOG = pathlib.Path("{tmp_path}/log")
@pytest.mark.timeout({60 * SLOW})
@pytest.mark.parametrize("word", ["completion bash", "completion zsh", "manual"])
def test_a(word):
    subprocess.run(["{BIN}/nodelink", *word.split()], check=True)
    with LOG.open("a") as log:
        log.write(word + "\\n")
    while "zsh" not in LOG.read_text():
        time.sleep(0.05)""", f"--parts={parts}")
    words = ["completion bash", "completion zsh", "manual"]
    assert sorted((tmp_path / "log").read_text().splitlines()) == words
    assert (results.count, results.failed) == (3, [])
    assert sorted(" ".join(call[1:]) for call in results.calls["commands"]) == words


@pytest.mark.parametrize("source", [
    "os._exit(0)", "def test_b(): os._exit(0)", "def test_b(): assert False, '\\x1b'",
    "def test_b(): os.kill(os.getpid(), 9)"], ids=["import", "exit", "assertion", "killed"])
def test_a_failure_of_one_part_cannot_hide(results, tmp_path, source):
    add_pytest_entry(results, tmp_path, f"def test_a(): pass\n{source}", "--parts=2")
    assert results.failed and "some" not in results.passed


@pytest.mark.parametrize("output", [
    "[ RUN      ] exits\n", "[ RUN      ] b\n[  FAILED  ] b\n", "[  FAILED  ] GROUP TEARDOWN\n",
    "✔ /tests/empty.test.mjs (1.5ms)\n"], ids=["exit", "ignored", "teardown", "empty"])
def test_a_failure_counts_although_the_program_exits_with_0(results, tmp_path, output):
    add_entry(results, tmp_path, "unit", f"[       OK ] works\n{output}")
    assert len(results.failed) == 1 and "unit" not in results.passed


@pytest.mark.parametrize("listed, strict, code", [
    ("", True, 1), ("", False, 0), ("unit/other", True, 1), ("unit/needs_*", True, 0)])
def test_ci_fails_on_a_skip_that_is_not_listed(results, tmp_path, capsys, listed, strict, code):
    lists.ALLOWED_SKIPS.write_text(f"reason: no root\n{listed}\n")
    add_entry(results, tmp_path, "unit", CMOCKA)
    assert results.finish(strict) == code
    assert capsys.readouterr().out.endswith(f"1 passed, {code} failed, 1 skipped\n")


def test_a_case_that_passes_in_another_build_is_not_skipped(results, tmp_path):
    add_entry(results, tmp_path, "unit", CMOCKA)
    add_entry(results, tmp_path, "unit", "[       OK ] needs_root\n", build="asan")
    assert results.skipped() == {} and results.finish(strict=True) == 0


def test_cases_of_nodes_test_runner_are_counted(results, tmp_path):
    (tmp_path / "a.test.mjs").write_text(
        'import { test } from "node:test";\n'
        'test("works", () => {});\ntest.skip("skipped", () => {});\n'
        'test("later", (t) => t.skip("no tool"));\ntest.todo("planned");\n')
    output = subprocess.check_output(
        ["node", "--test", "--test-reporter", "spec", tmp_path / "a.test.mjs"], text=True)
    add_entry(results, tmp_path, "browser", output)
    assert results.passed == {"browser", "browser/works"}
    assert results.skipped().keys() == {"browser/skipped", "browser/later", "browser/planned"}


def test_a_crash_after_the_last_case_fails(results, tmp_path):
    add_entry(results, tmp_path, "unit", "[       OK ] works\n", status="fail")
    assert results.failed == ["unit (release)"] and "unit" not in results.passed


def test_a_listed_name_needs_a_reason(tmp_path):
    (tmp_path / "list").write_text("# comment\nunit/case\n")
    with pytest.raises(ValueError, match="list:2: 'unit/case' has no reason"):
        lists.read(tmp_path / "list")


def test_only_some_kinds_of_tests_may_be_slow():
    reasons = {reason for _, tier, reason in lists.rows(lists.TIERS) if tier == "full"}
    assert reasons <= SLOW_REASONS


def test_the_first_matching_line_gives_the_tier(tmp_path, monkeypatch):
    monkeypatch.setattr(lists, "TIERS", tmp_path / "tiers.txt")
    lists.TIERS.write_text("tier: full\nreason: r\na/long[*\ntier: basic\nreason: r\na\nb/main\n")
    assert lists.tiers_of("a", ["long[1]", "short"]) == ["full", "basic"]
    assert lists.tiers_of("b", ["main[1]", "main_too"]) == ["basic", "ci"]
    for text in "tier: basic\ntier: full\n", "tier: quick\n", "reason: r\na\n":
        lists.TIERS.write_text(text)
        with pytest.raises(ValueError, match="tiers.txt:"):
            lists.read(lists.TIERS)


def test_cmake_labels_each_entry_with_the_tiers_of_its_cases():
    listing = subprocess.check_output(["ctest", "--test-dir", BIN.parent, "--show-only=json-v1"])
    patterns = [pattern.partition("/") for pattern in lists.read(lists.TIERS)]
    for test in json.loads(listing)["tests"]:
        [labels] = [p["value"] for p in test["properties"] if p["name"] == "LABELS"]
        cases = [case for entry, _, case in patterns if lists.matches(entry, test["name"])]
        expected = lists.tiers_of(test["name"], [*cases, "unlisted"])
        assert set(labels) & set(lists.TIER_NAMES) == set(expected), test["name"]


@pytest.mark.parametrize("path", [lists.TIERS, lists.ALLOWED_SKIPS], ids=lambda path: path.name)
def test_listed_entries_exist(path):
    """tests/run_pytest.py checks the names of cases."""
    commands = ctest_commands() | {"test_raft_fixes_unpatched": []}  # built only with --full
    for pattern in lists.read(path):
        entry, _, case = pattern.partition("/")
        assert any(lists.matches(entry, name) for name in commands), pattern
        if case and path == lists.TIERS:
            assert all(str(ROOT / "tests/run_pytest.py") in command
                       for name, command in commands.items() if lists.matches(entry, name)), pattern


def test_a_listed_case_must_exist(tmp_path):
    r = run_pytest("integration_build", tmp_path, "--collect-only",
                   integration_file("test_docs.py"))
    assert r.returncode != 0 and "tiers.txt: no test matches integration_build/" in r.stdout


def test_only_the_default_tier_leaves_out_slow_tests(tmp_path):
    def collected(tiers):
        r = run_pytest("integration_build", tmp_path, "--collect-only",
                       integration_file("test_build.py"), tiers=tiers)
        return set(re.findall(r"::(\w+)", r.stdout))

    default = collected("basic,ci")
    listed = {name.partition("/")[2] for name in lists.read(lists.TIERS)
              if name.startswith("integration_build/")}
    assert default and listed and collected("") - default == listed == collected("full")


def test_every_python_test_can_run():
    arguments = {word for command in ctest_commands().values() for word in command}
    # A part of --full runs this whole directory, without ctest.
    assert '"$root/tests/guests"' in (ROOT / "scripts/test-guests").read_text()
    assert '"scripts/test-guests"' in (ROOT / "scripts/test-parts").read_text()
    arguments |= {str(path) for path in (ROOT / "tests/guests").glob("test_*.py")}
    for path in source_files(r"(tests|jepsen)/(.*/)?(test_[^/]*|[^/]*_test)\.py"):
        assert str(path) in arguments, f"no ctest entry runs {path}"
        names = collections.Counter(
            node.name for node in ast.parse(path.read_text()).body if hasattr(node, "name"))
        assert [name for name, count in names.items() if count > 1] == [], path


def test_no_file_imports_a_test_file():
    """A test file must be free to change without breaking another."""
    paths = source_files(r"(tests|jepsen)/.*\.py|(scripts|jepsen)/[\w.-]+")
    statement = re.compile(r"^ *(?:from|import) test_\w+.*", re.MULTILINE)
    found = [f"{path}: {line}" for path in paths for line in statement.findall(path.read_text())]
    assert len(paths) > 300 and found == [], "move what they share into a module of its own"


def test_no_browser_test_ends_its_process():
    """Node's test runner does not report the tests after such an exit."""
    for path in source_files(r"tests/browser/.*\.test\.mjs"):
        assert "process.exit" not in path.read_text(), path


def test_no_header_hides_another():
    """Ninja does not notice a new header that is found before the one it knows."""
    for path in source_files(r".*\.[ch]"):
        for name in re.findall(r'^#include "(.*)"', path.read_text(), re.MULTILINE):
            assert not ((path.parent / name).exists() and (ROOT / name).exists()), (path, name)


@pytest.fixture
def runner(tmp_path):
    """Starts a copy of the runner whose only ctest entry is the given shell command."""
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "scripts/build").write_text("#!/bin/sh\n")
    for folder in ("tests", "build/release"):
        (tmp_path / folder).mkdir(parents=True)
    for name in ("junit.py", "lists.py", "allowed-skips.txt", "tiers.txt"):
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")

    def start(command: str, *options: str, mode: str = "--quick", more: str = "",
              **env: str) -> subprocess.Popen:
        (tmp_path / "build/release/CTestTestfile.cmake").write_text(
            f"add_test(one /bin/sh -c [=[{command}]=])\n"
            'set_tests_properties(one PROPERTIES LABELS "ci;style")\n'
            "add_test(slow /bin/false)\nset_tests_properties(slow PROPERTIES LABELS full)\n" + more)
        script = tmp_path / "scripts/tiers.py"
        return subprocess.Popen([sys.executable, "-B", script, *mode.split(), *options],
                                env=dict(os.environ, **env), stdout=subprocess.PIPE,
                                stderr=subprocess.STDOUT, text=True)

    return start


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_lets_its_tests_clean_up(runner, tmp_path, number):
    first = runner(f"cd {tmp_path}; trap 'sleep 0.3; touch cleaned; exit' INT; touch started; "
                   "while sleep 0.1; do :; done")
    try:
        wait_for("the test starts", (tmp_path / "started").exists)
        second = runner("true")
        assert "another scripts/test is running" in second.communicate()[0]
        assert second.returncode == 1
    finally:
        first.send_signal(number)
    assert first.wait(timeout=60 * SLOW) == 128 + number
    assert (tmp_path / "cleaned").exists()


def test_a_daemon_that_a_test_leaves_is_killed(runner, tmp_path):
    run = runner(f"setsid -w sh -c 'sleep 600 & echo $! >{tmp_path}/pid' >/dev/null 2>&1")
    assert "killed a process that a test left" in run.communicate()[0]
    wait_for("its end", lambda: not alive(int((tmp_path / "pid").read_text())))


def test_an_excluded_label_adds_to_those_of_the_tier(runner):
    assert runner("true", "-LE", "none").communicate()[0].endswith("0 failed, 0 skipped\n")


def test_a_run_of_one_build_only_warns_about_a_skip(runner):
    run = runner("echo '[       OK ] a'; echo '[  SKIPPED ] b'", NL_WERROR="ON")
    output = run.communicate()[0]
    assert "Warning: 1 skipped" in output and output.endswith("1 passed, 0 failed, 1 skipped\n")
    assert run.returncode == 0


def logging_entries(log: pathlib.Path, build: str, **labels: str) -> str:
    """ctest entries that write their name, their build and the selected tiers to the log."""
    return "".join(
        f'add_test({name} /bin/sh -c [=[echo {name} {build} $NL_TIERS >>{log}]=])\n'
        f'set_tests_properties({name} PROPERTIES LABELS "{text}")\n'
        for name, text in labels.items())


def test_the_two_halves_of_ci_run_each_test_once(runner, tmp_path):
    def run(mode):
        log.write_text("")
        process = runner("true", mode=mode, more=logging_entries(log, "release", **labels))
        output = process.communicate()[0]
        return process.returncode, sorted(log.read_text().splitlines()), output

    log = tmp_path / "log"
    labels = {"unit": "unit;basic", "sim": "sim;basic", "split": "integration;basic;ci",
              "crash": "failpoints;ci"}
    (tmp_path / "build/asan").mkdir()
    (tmp_path / "build/asan/CTestTestfile.cmake").write_text(logging_entries(log, "asan", **labels))
    for name in "lint", "check-promises", "check-tier":
        (tmp_path / "scripts" / name).write_text("#!/bin/sh\n")
    code, _, output = run("--rest")
    assert code == 1 and "the tier basic has not run on this source" in output

    code, ran, output = run("")
    assert (code, ran) == (0, ["sim release basic", "split release basic", "unit release basic"])
    assert "Left out of this run" in output and ".ci/run installs their tools" in output
    assert run("--asan-units")[:2] == (
        0, ["sim release basic", "split release basic", "unit asan basic"])
    code, ran, output = run("--rest")
    assert (code, ran) == (0, ["crash asan ci", "split release ci"]), output
    assert output.endswith("10 passed, 0 failed, 0 skipped\n")  # both halves, with their checks

    labels["nowhere"] = "failpoints;release_only;ci"
    code, _, output = run("--rest")
    assert code == 1 and "FAILED: nowhere runs 0 times in the tier ci" in output
    (tmp_path / "tests/new.py").touch()
    assert run("--rest")[:2] == (1, [])


def test_a_rerun_repeats_the_failures_of_every_stage(runner, tmp_path):
    def run(*options):
        process = runner("true", *options, mode="", more=entries)
        return re.findall(r"^FAILED: (\w+)", process.communicate()[0], re.M), process.returncode

    entries = "".join(f"add_test({name} /bin/test -e {tmp_path}/{name})\n"
                      f'set_tests_properties({name} PROPERTIES LABELS "{name};basic")\n'
                      for name in ("integration", "unit"))
    assert run("-j2") == (["integration", "unit"], 1)
    (tmp_path / "unit").touch()
    assert run("--rerun-failed") == (["integration"], 1)
    (tmp_path / "integration").touch()
    assert run("--rerun-failed") == ([], 0)
    assert run("--rerun-failed") == ([], 1)  # nothing ran


@pytest.fixture
def ci(tmp_path):
    """Starts a copy of .ci/run whose scripts/test logs its arguments and then runs a command."""
    def start(command: str, *options: str) -> subprocess.Popen:
        (tmp_path / "scripts/test").write_text(f'#!/bin/sh\necho "$*" >>log\n{command}\n')
        (tmp_path / "scripts/test").chmod(0o755)
        return subprocess.Popen(["env", "--default-signal", tmp_path / ".ci/run", *options])

    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "scripts").mkdir()
    return start


@pytest.mark.parametrize("options, failing, code, ran", [
    ("", "none", 0, ["--asan-units", "--rest"]),
    ("", "--asan-units", 1, ["--asan-units", "--rest"]),
    ("", "--rest", 1, ["--asan-units", "--rest"]),
    ("-j2", "none", 0, ["--asan-units -j2", "--rest -j2"]),
    ("-R tls", "-R", 1, ["-R tls"]),
])
def test_ci_runs_both_halves(ci, tmp_path, options, failing, code, ran):
    assert ci(f'[ "$1" != {failing} ]', *options.split()).wait() == code
    assert (tmp_path / "log").read_text().splitlines() == ran


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_to_ci_stops_its_tests(ci, tmp_path, number):
    run = ci("trap 'sleep 0.3; touch cleaned; exit 1' INT TERM; touch started; "
             "while sleep 0.1; do :; done")
    wait_for("the test starts", (tmp_path / "started").exists)
    run.send_signal(number)
    assert run.wait(timeout=60 * SLOW) == 128 + number and (tmp_path / "cleaned").exists()
    assert (tmp_path / "log").read_text() == "--asan-units\n"


def test_a_merged_record_keeps_failures_and_skips(results, tmp_path):
    add_entry(results, tmp_path, "unit", CMOCKA + "[  FAILED  ] broken\n")
    results.write(tmp_path / "record", "source")
    later = type(results)()
    assert not later.merge(tmp_path / "record", "edited") and later.count == 0
    assert later.merge(tmp_path / "record", "source")
    assert (later.count, later.failed) == (1, ["unit/broken (release)"])
    assert later.skipped().keys() == {"unit/needs_root"}


def test_shards_divide_the_entries(runner, tmp_path):
    log = tmp_path / "log"
    entries = logging_entries(log, "release", **dict.fromkeys("abcde", "ci"))
    sizes = []
    for number in 1, 2, 3:
        run = runner("true", "--shard", f"{number}/3", more=entries)
        sizes.append(run.communicate()[0].splitlines()[-1])
    assert sizes == ["2 passed, 0 failed, 0 skipped"] * 3
    assert sorted(line[0] for line in log.read_text().splitlines()) == list("abcde")


def test_processor_time_includes_daemons_and_the_exit_code_stays(tmp_path):
    def timed(script):
        command = [sys.executable, ROOT / "tests/timed.py", tmp_path / "cpu", "sh", "-c", script]
        return subprocess.run(command, cwd=tmp_path).returncode

    (tmp_path / "busy.py").write_text("import time\nwhile time.process_time() < 0.3: pass\n")
    assert timed(f"(setsid {sys.executable} busy.py & echo $! >pid); "
                 "while [ -e /proc/$(cat pid) ]; do sleep 0.2; done; exit 77") == 77
    assert float((tmp_path / "cpu").read_text()) >= 0.3
    assert timed("kill -ABRT $$") == 128 + signal.SIGABRT


def test_parts_are_remembered_for_their_commit(tmp_path):
    def git(*words):
        subprocess.run(["git", "-c", "user.name=t", "-c", "user.email=t@example.com", *words],
                       cwd=tmp_path, check=True, capture_output=True)

    def parts(*words):
        r = subprocess.run([tmp_path / "scripts/test-parts", *words], capture_output=True,
                           text=True, env=dict(os.environ, NL_BIN="/other"))
        return r.returncode, re.findall(r"running ([\w-]+):", r.stdout), r.stdout

    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/test-parts", tmp_path / "scripts")
    commands = runpy.run_path(str(ROOT / "scripts/test-parts"))["PARTS"]
    for script in set(re.findall(r"scripts/[\w-]+", " ".join(commands.values()))):
        assert (ROOT / script).exists()
        (tmp_path / script).write_text(
            '#!/bin/sh\n[ -z "$NL_BIN" ] && { [ "$1" != --rest ] || [ -e build/fixed ]; }\n')
        (tmp_path / script).chmod(0o755)
    (tmp_path / ".gitignore").write_text("build\n")
    for words in ["init"], ["add", "."], ["commit", "-m", "first"]:
        git(*words)
    assert [parts()[:2] for _ in range(3)] == [(0, ["basic"]), (1, ["rest"]), (0, ["unit"])]
    assert parts("--list")[:2] == (1, [])
    (tmp_path / "build/fixed").touch()
    assert parts("--all")[:2] == (0, [*list(commands)[3:], "rest"])
    assert parts("--list")[0] == 0 and parts()[:2] == (0, [])

    (tmp_path / "edit").touch()
    assert parts("unit")[:2] == (0, ["unit"]) and parts("--list")[0] == 1
    (tmp_path / "edit").unlink()
    assert parts()[:2] == (0, ["unit"])  # the run with the edit did not count
    git("commit", "--allow-empty", "-m", "second")
    assert f"0 of {len(commands)} parts have passed" in parts("--list")[2]
    shutil.rmtree(tmp_path / ".git")
    assert parts("unit")[:2] == (0, ["unit"]) and parts("--list")[0] == 1


def test_a_skip_of_unittest_is_visible(results, tmp_path):
    add_entry(results, tmp_path, "stock", "Ran 3 tests in 0.1s\n\nOK (skipped=2)\n")
    assert results.skipped() == {"stock/unittest": "skipped=2"}


def test_the_environment_cannot_deselect_tests(runner):
    run = runner('[ -z "$PYTEST_ADDOPTS$CMOCKA_TEST_FILTER" ]',
                 PYTEST_ADDOPTS="-k none", CMOCKA_TEST_FILTER="none")
    assert run.communicate()[0].endswith("1 passed, 0 failed, 0 skipped\n")


def test_only_calls_that_succeed_are_recorded(monkeypatch):
    recorder = calls.Recorder(BIN)
    with Cluster(nodes=1, agents=0) as cluster:
        recorder.install(monkeypatch)
        for words in ("job list", "job show absent", "job set --help", "run list --absent"):
            cluster.nl(*words.split())
        Api(cluster, "n1").get("/v1/groups")
        Api(cluster, "n1").ask("PUT", "/v1/groups/g?dry-run=true", {"selection": "a1"})
        Api(cluster, "n1", token="wrong").get("/v1/roles")
        recorder.cluster_closes(cluster)
        assert recorder.commands == {("nodelink", "job", "list")}
    assert ("GET", "/v1/groups") in recorder.requests
    assert not {("GET", "/v1/roles"), ("PUT", "/v1/groups/g")} & recorder.requests
    assert ("nodelink.v1.ControlService/ListJobs", "OK") in recorder.rpcs


@pytest.mark.parametrize("kind, removed, problem", [
    ("commands", ["nodelink", "run", "list"], "subcommand 'nodelink run list'"),
    ("commands", ["nodelink", "run"], "subcommand 'nodelink run'"),
    ("commands", ["nodelinkd", "recover"], "subcommand 'nodelinkd recover'"),
    ("requests", ["DELETE", "/v1/tasks/x"], "route 'DELETE /v1/tasks/{id}'"),
    ("rpcs", ["nodelink.v1.ControlService/GetRun", "OK"], "RPC 'nodelink.v1.ControlService/GetRun"),
    ("rpcs", ["nodelink.v1.PeerService/Link", "OK"], "RPC 'nodelink.v1.PeerService/Link"),
    ("passed", None, "fewer than 85%"),
])
def test_a_feature_without_a_test_fails(kind, removed, problem):
    check = runpy.run_path(str(ROOT / "scripts/check-tier"))
    record = json.loads(json.dumps({
        "commands": sorted(check["subcommands"](BIN)),
        "requests": [(m, re.sub(r"\{\w+\}", "x", path)) for m, path in check["routes"]()],
        "rpcs": [(method, code) for method in check["rpcs"]() for code in ("OK", "INTERNAL")],
        "passed": sorted(check["integration_functions"]()),
    }))
    assert list(check["problems"](BIN, record)) == []
    if removed:
        record[kind].remove(removed)
    else:
        del record[kind][::6]
    [found] = check["problems"](BIN, record)
    assert found.startswith(problem)


def test_the_coverage_report_counts_product_lines_by_folder():
    coverage = runpy.run_path(str(ROOT / "scripts/line_coverage.py"))
    counts = coverage["read_lcov"](
        f"SF:{ROOT}/agent/a.c\nDA:1,3\nDA:2,0\nDA:4,0\nDA:5,1\nDA:9,0\nend_of_record\n"
        f"SF:{ROOT}/tests/t.c\nDA:1,0\nSF:{ROOT}/tools/b.c\nDA:7,1\n")
    rows = {row.split()[0]: row.split()[1:] for row in coverage["table"](counts)}
    assert rows["agent"] == ["5", "2", "40.0%"] and rows["all"] == ["6", "3", "50.0%"]
    assert coverage["gaps"](counts) == ["   2 agent/a.c:2-4", "   1 agent/a.c:9-9"]


def test_a_leak_is_reported_and_cleaned_up():
    with Cluster(nodes=1, agents=1) as cluster:
        kept, leaked = cluster.submit("a1", "sleep 600"), cluster.submit("a1", "sleep 600")
        cluster.stays_open.add(kept)
        with pytest.raises(AssertionError, match=leaked):
            cluster.assert_idle(seconds=0.1)
        assert cluster.wait_task(leaked)["state"] == "cancelled"
        cluster.assert_idle()
        assert not cluster.task(kept)["cancel_requested"]
        cluster.kill("n1")
        with pytest.raises(AssertionError, match="without a quorum"):
            cluster.assert_idle()
        cluster.assert_idle()


def test_build_dependencies_have_no_server_browser_or_engine():
    def packages(*groups):
        command = [ROOT / "scripts/bootstrap", "--list", *groups]
        return set(subprocess.check_output(command, text=True).split())

    heavy = {"nginx", "haproxy", "prometheus", "docker-registry", "podman", "chromium"}
    assert heavy <= packages("test")
    services = {"docker.io", "containerd", "cron", "openssh-server", "systemd", "nodejs"}
    assert packages("basic") <= packages("test") and not packages("basic") & (heavy | services)
    assert "ninja-build" in packages() and not packages() & packages("test", "browser", "fuzz")
