"""An empty value, as an unset CI variable leaves it, is refused unless it has a meaning."""

import pathlib
import re
import subprocess
from collections.abc import Iterator

import pytest

from harness import BIN, Cluster
from help_texts import subcommands
from manual_flags import help_text

# The flags whose empty value has the meaning that docs/guides/warnings.md gives.
MEANINGFUL = {("job set", "about"), ("task cancel", "reason"), ("token create", "name"),
              ("session kill", "reason"), ("docker run", "entrypoint"), ("secret rotate", "owner")}
VALUE_FLAG = re.compile(r"^  +(?:-\w, )?--([a-z0-9-]+) [A-Z\[]", re.M)
GLOBAL_FLAGS = {"addr", "cluster", "token-file", "no-warn"}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


def test_no_flag_is_silently_empty(c: Cluster, tmp_path: pathlib.Path) -> None:
    tried = 0
    for command, operands in subcommands().items():
        if command.endswith(" edit") or command == "ssh":  # test_edits.py; ssh's own options
            continue
        for flag in set(VALUE_FLAG.findall(help_text("nodelink", *command.split()))):
            if flag in GLOBAL_FLAGS or flag == "escape" or (command, flag) in MEANINGFUL:
                continue
            argv = [BIN / "nodelink", *command.split(), f"--{flag}", "", *operands.split()]
            done = subprocess.run(argv, env=c.env, cwd=tmp_path, stdin=subprocess.DEVNULL,
                                  capture_output=True, text=True)
            assert done.returncode == 2 and f"--{flag}" in done.stderr, (argv, done.stderr)
            tried += 1
    assert tried > 200
    assert c.nl("task", "list", "-o", "json").stdout.strip() == "[]"


@pytest.mark.parametrize("flag", sorted(GLOBAL_FLAGS))
def test_an_empty_global_flag_is_refused(c: Cluster, flag: str) -> None:
    assert c.nl("whoami", f"--{flag}", "").returncode == 2


@pytest.mark.parametrize("hosts", [["a1"], ["a1,a2"], ["a1,a2", "--batch", "1"]])
def test_an_empty_key_runs_nothing(c: Cluster, tmp_path: pathlib.Path, hosts: list[str]) -> None:
    journal = tmp_path / "journal"
    done = c.nl("run", *hosts, "--idempotency-key", "", "--", f"touch {journal}")
    assert done.returncode == 2 and "--idempotency-key is empty" in done.stderr, done.stderr
    assert not journal.exists()


def test_an_empty_selector_is_not_all_hosts_of_a_job(c: Cluster) -> None:
    for job in (["one", "--on", "a1", "--", "true"], ["two", "--on", "a2", "--", "true"],
                ["both", "--step", "one", "--step", "two"]):
        assert c.nl("job", "set", *job).returncode == 0
        done = c.nl("job", "run", job[0], "")
        assert done.returncode == 2 and "AGENTS is empty" in done.stderr


@pytest.mark.parametrize("limit", [["--as", ""], ["--job", ""], ["--label", ""], ["--job", ","],
                                   ["--label", ","], ["--"]], ids="".join)
def test_an_empty_limit_creates_no_unlimited_role(c: Cluster, limit: list[str]) -> None:
    assert c.nl("role", "add", "limited", "--verb", "run", *limit).returncode == 2
    assert "limited" not in c.nl("role", "list").stdout


@pytest.mark.parametrize("variables, flags, problem", [
    ("CLUSTER=", "", "NODELINK_CLUSTER is empty"),
    ("ADDR=", "", "NODELINK_ADDR is empty"),
    ("TOKEN=", "", "NODELINK_TOKEN is empty"),
    ("TOKEN= CLUSTER=saved", "", "NODELINK_TOKEN is empty"),
    ("GITHUB_AUDIENCE=", "--cluster saved", "NODELINK_GITHUB_AUDIENCE is empty"),
    ("CLUSTR=staging", "", "[unknown-variable]"),
    ("ADDRESS=127.0.0.1:1", "", "[unknown-variable]"),
    ("TOKEN_FILE=/token", "", "[unknown-variable]"),
    ("CLUSTR=staging", "--no-warn unknown-variable", None),
    ("CLUSTERS=a,b", "--cluster saved", None),
    ("CLUSTER= ADDR= TOKEN=", "--cluster saved", None),
    ("ADDR= CLUSTER=saved", "", None),
    ("DIR=/srv STRCT=1", "", None),
    ("JOIN_TOKEN=x SECRETS=/run/x", "--strict", None),
])
def test_a_wrong_variable_does_not_select_a_saved_cluster(
    c: Cluster, tmp_path: pathlib.Path, variables: str, flags: str, problem: str | None
) -> None:
    env = {"XDG_CONFIG_HOME": str(tmp_path)}
    env |= dict(f"NODELINK_{variable}".split("=") for variable in variables.split())
    folder = tmp_path / "nodelink/clusters/saved"
    folder.mkdir(parents=True)
    (folder / "token").touch(0o600)
    (folder / "token").write_text(c.env["NODELINK_TOKEN"])
    (folder / "ca.pem").symlink_to(c.env["NODELINK_CACERT"])
    (folder / "cluster.conf").write_text(
        f"addresses = {c.addr('n1')}\nca-file = ca.pem\ntoken-file = token\n")
    (tmp_path / "file").touch()
    for command, refusal in [(["ssh", "a1", "true"], 255),
                             (["cp", "--all", f":{tmp_path}/file", f"{tmp_path}/copies"], 2)]:
        done = subprocess.run([BIN / "nodelink", *flags.split(), *command], env=env,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == (refusal if problem else 0), done.stderr
        assert (problem or "") in done.stderr


def test_an_empty_host_in_a_retry_is_refused(c: Cluster) -> None:
    run = c.nl("run", "a1,a2", "--batch", "1", "--detach", "--check", "true", "--check-on", "a2",
               "--", "false").stdout.strip()
    assert c.nl("run", "follow", run).returncode != 0
    retry = ["run", "--retry-failed", run, "--dry-run"]
    assert c.nl(*retry, "--check-on", "").returncode == 2
    assert c.nl(*retry, "--hooks-on", "").returncode == 2


def test_an_empty_filter_is_refused(c: Cluster) -> None:
    assert c.nl("run", "list", "--state", "").returncode == 2


def test_a_free_text_may_be_empty(c: Cluster) -> None:
    done = c.nl("job", "set", "plain", "--strict", "--about", "", "--", "true")
    assert done.returncode == 0, done.stderr


def test_a_session_does_not_start_without_its_recording(c: Cluster) -> None:
    assert c.nl("run", "a1", "-t", "--record", "", "--", "true").returncode == 2
