"""A repeated flag adds up, overrides a limit, or is refused."""

import pathlib
from collections.abc import Iterator

import pytest

from definitions import do
from harness import Cluster


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.mark.parametrize("line", [
    "job set twice --on a1 --on a2 -- true",
    "run a1 --as ann --as bob -- true",
    "run a1 --lock a --lock b -- true",
    "run a* --batch 1 --batch 100% -- true",
    "run a* --pick 1 --pick 2 -- true",
    "run a1 --verify #!/bin/false --verify true -- true",
    "schedule add twice a1 --every 100d --every 200d -- true",
    "schedule add twice a1 --at 2098-01-01 --at 2099-01-01 -- true",
    "--addr 127.0.0.1:1 --addr 127.0.0.1:2 ssh a1 true",
])
def test_a_conflict_is_refused(c: Cluster, line: str) -> None:
    done = c.nl(*line.split())
    assert done.returncode == 2 and "[repeated-flag]" in done.stderr, done.stderr


def test_a_conflict_can_be_accepted_and_no_value_is_printed(c: Cluster) -> None:
    run = ["run", "a1", "--cwd", "/s3cret", "--cwd", "/", "--", "pwd"]
    refused = c.nl(*run)
    assert refused.returncode == 2 and "--cwd" in refused.stderr and "s3cret" not in refused.stderr
    assert c.nl("--no-warn", "repeated-flag", *run).stdout == "/\n"


def test_a_download_accepts_a_conflict_for_all_hosts(c: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").touch()
    copy = ["cp", "--all", "--mode", "600", "--mode", "640", f":{tmp_path}/file", tmp_path / "to"]
    assert c.nl(*copy).returncode == 2
    do(c, *copy, "--strict", "--no-warn", "repeated-flag")


def test_a_read_only_warns_unless_a_filter_conflicts(c: Cluster) -> None:
    done = c.nl("task", "list", "--strict", "--since", "1h", "--since", "2h")
    assert done.returncode == 0 and "[repeated-flag]" in done.stderr, done.stderr
    assert c.nl("task", "list", "--by", "ann", "--by", "bob").returncode == 2


def test_the_last_limit_wins(c: Cluster) -> None:
    done = c.nl("--strict", "-o", "json", "run", "a1", "-o", "table", "--timeout", "1ms",
                "--timeout=2m", "--", "echo done")
    assert (done.returncode, done.stdout, done.stderr) == (0, "done\n", "")


def test_host_lists_add_up(c: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "hosts").write_text("a1\n")
    lists = ["--hosts-from", "-", "--hosts-from", tmp_path / "hosts"]
    assert c.nl("run", *lists, "--dry-run", "--", "true", input="a2\n").stdout == "a1\na2\n"
    assert c.nl("run", *lists, "--", "-", input="a2\n").returncode == 2


def test_all_checks_must_pass(c: Cluster, tmp_path: pathlib.Path) -> None:
    rollout = ["run", "a1,a2", "--strict", "--batch", "1"]
    do(c, *rollout, "--verify", f"touch {tmp_path}/one; exit 0 # done",
       "--verify", f"(touch {tmp_path}/two)", "--", "true")
    assert {path.name for path in tmp_path.iterdir()} == {"one", "two"}
    for first, second in [("false", "false; true"), ("true", "false")]:
        failed = c.nl(*rollout, "--check", first, "--check", second, "--", "true")
        assert failed.returncode not in (0, 2), failed.stderr
    for verb, command in [("set", ["--", "true"]), ("edit", [])]:
        do(c, "job", verb, "checked", "--verify", f"./{verb}", "--verify", "./b", *command)
        assert c.json("job", "show", "checked")["verify"]["cmd"] == f"( ./{verb} ) && ( ./b )"


def test_an_impossible_time_is_refused(c: Cluster) -> None:
    silent = ["--no-warn", "impossible-time"]
    done = c.nl("task", "list", *silent, "--since", "1h", "--until", "2h")
    assert done.returncode == 2 and "swap them" in done.stderr, done.stderr
    done = c.nl("schedule", "add", "gap", "a1", *silent, "--at", "2037-03-29 02:30", "--", "true",
                env={"TZ": "Europe/Berlin"})
    assert done.returncode == 2 and "skips this time" in done.stderr, done.stderr
