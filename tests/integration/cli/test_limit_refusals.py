"""A refusal at a limit names the limit, and advises waiting only if that helps. A dry run refuses
what the real command refuses."""

import pathlib
import subprocess
from collections.abc import Callable, Iterator
from typing import NamedTuple

import grpc
import pytest

from harness import SLOW, Cluster, stubs
from http_client import Api

KIB, MIB = 1 << 10, 1 << 20
WAIT = "wait a moment and try again"
TRUE = ["--", "true"]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("limits")


@pytest.fixture(scope="module")
def small() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2, sets=["specs-max=1MiB", "uploads-max=1MiB"]) as cluster:
        assert cluster.nl("job", "set", "j", "--param", "p", "--", "echo", "{p}").returncode == 0
        yield cluster


def each(flag: str, value: str, count: int) -> list[str]:
    return [word for i in range(count) for word in (flag, value.format(i))]


def file_of(size: int, files: pathlib.Path) -> str:
    path = files / f"size{size}"
    path.write_bytes(b"x" * size)
    return str(path)


def assert_names_limit(r: subprocess.CompletedProcess[str], code: int, text: str) -> None:
    assert r.returncode == code and text in r.stderr, r.stderr
    assert "try again" not in r.stderr.lower() and "unexpected" not in r.stderr, r.stderr


class Limit(NamedTuple):
    value: int
    command: Callable[[int, pathlib.Path], list[str]]  # for a number or size
    code: int
    text: str


# Each of these commands has --dry-run.
LIMITS = {
    "task labels": Limit(64, lambda n, _: ["run", "a1", *each("--label", "k{}=v", n), *TRUE],
                         125, "at most 64 are allowed"),
    "label value": Limit(256, lambda n, _: ["run", "a1", "--label", "k=" + "v" * n, *TRUE],
                         125, "values at most 256 bytes"),
    "attempts": Limit(100, lambda n, _: ["run", "a1", "--attempts", str(n), *TRUE],
                      2, "between 1 and 100"),
    "retry delay": Limit(
        24, lambda n, _: ["run", "a1", "--attempts", "2", "--retry-delay", f"{n}h", *TRUE],
        2, "up to 24h"),
    "secrets": Limit(
        64, lambda n, d: ["run", "a1", *each("--secret", "s{}=" + file_of(1, d), n), *TRUE],
        2, "at most 64 secrets"),
    "size of secrets": Limit(
        64 * KIB, lambda n, d: ["run", "a*", "--lock", "l", "--secret=s=" + file_of(n, d), *TRUE],
        2, "exceed 64 KiB"),
    "parameter": Limit(4 * KIB, lambda n, _: ["job", "run", "j", "a1", "p=" + "v" * n],
                       125, "4096"),
    "batch sizes": Limit(1000, lambda n, _: ["run", "a*", "--batch", ",".join("1" * n), *TRUE],
                         2, "at most 1000 sizes"),
    "parallel": Limit(2**32 - 1, lambda n, _: ["run", "a*", "--parallel", str(n), *TRUE],
                      2, "at most 4294967295"),
    "lock name": Limit(64, lambda n, _: ["run", "a*", "--lock", "l" * n, *TRUE],
                       125, "at most 64 characters"),
    "verify timeout": Limit(
        24, lambda n, _: ["run", "a1", "--verify", "true", "--verify-timeout", f"{n}h", *TRUE],
        125, "at most a day"),
    "pattern": Limit(512, lambda n, _: ["run", "a" + "*" * (n - 1), *TRUE],
                     2, "at most 512 characters"),
    "patterns": Limit(200, lambda n, _: ["run", ",".join(["a*"] * n), *TRUE],
                      2, "more than 200 patterns"),
    "agent labels": Limit(64, lambda n, _: ["agent", "label", "a2", *[f"k{i}=v" for i in range(n)]],
                          2, "at most 64 labels"),
    "excludes": Limit(
        100, lambda n, d: ["cp", *each("--exclude", "e{}", n), file_of(1, d), f"a1:{d}/copy"],
        2, "at most 100 patterns"),
    "parallel copies": Limit(
        2**32 - 1, lambda n, d: ["cp", "--parallel", str(n), file_of(1, d), f"a*:{d}/copy"],
        2, "at most 4294967295"),
}


def with_dry_run(command: list[str]) -> list[str]:
    at = command.index("--") if "--" in command else len(command)
    return [*command[:at], "--dry-run", *command[at:]]


@pytest.mark.parametrize("name", LIMITS)
def test_at_the_limit_and_above(small: Cluster, files: pathlib.Path, name: str) -> None:
    limit = LIMITS[name]
    fits, exceeds = limit.command(limit.value, files), limit.command(limit.value + 1, files)
    for command in (with_dry_run(fits), fits):
        r = small.nl(*command)
        assert r.returncode == 0, r.stderr
    for command in (with_dry_run(exceeds), exceeds):
        assert_names_limit(small.nl(*command), limit.code, limit.text)


LARGE = ["--", "echo", *["x" * 50_000] * 3]
REFUSED = {
    "request": (["run", "a1", *LARGE], 125, "larger than 256 KiB"),
    "request for many": (["run", "a*", *LARGE], 125, "larger than 256 KiB"),
    "user name": (["run", "a1", "--as", "u" * 257, *TRUE], 125, "--as: at most 256 bytes"),
    "memory": (["run", "a1", "--memory", "1k", *TRUE], 125, "--memory: at least 1 MiB"),
    "agent id": (["run", "a" * 129, *TRUE], 2, "at most 128 characters"),
    "sources": (["cp", *["f"] * 10_001, "a1:"], 2, "at most 10000 sources"),
    "parameters": (["job", "run", "j", "a1", *["p=1"] * 33], 2, "at most 32 parameters"),
    "deleted agents": (["agent", "delete", *["x"] * 1001], 2, "at most 1000 arguments"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_above_the_limit(small: Cluster, name: str) -> None:
    command, code, text = REFUSED[name]
    for variant in (with_dry_run(command), command):
        assert_names_limit(small.nl(*variant), code, text)


def test_a_dry_run_refuses_a_used_key(small: Cluster) -> None:
    plain, rollout = ["run", "a1"], ["run", "a1", "--batch", "1"]
    for key, first, second in (("one", plain, rollout), ("two", rollout, plain)):
        rest = ["--idempotency-key", key, *TRUE]
        assert small.nl(*first, *rest).returncode == 0
        assert small.nl(*first, "--dry-run", *rest).returncode == 0
        for variant in ([*second, "--dry-run", *rest], [*second, *rest]):
            assert_names_limit(small.nl(*variant), 125, "this idempotency key has already")


def test_a_run_that_can_never_fit(small: Cluster) -> None:
    names, command = [f"away{i}" for i in range(11)], ": " + "x" * 100_000
    for name in names:
        assert small.nl("agent", "token", "create", name).returncode == 0
    text = f"at most {MIB} (specs-max)"
    for flags in (["--dry-run"], []):
        assert_names_limit(small.nl("run", "away*", *flags, "--", command), 125, text)
        query = "?dry-run=true" if flags else ""
        body = {"selection": "away*", "spec": {"cmd": command}}
        reply = Api(small, "n1").ask("POST", f"/v1/runs{query}", body)
        assert reply.status == 429 and "Retry-After" not in reply.headers
        assert text in reply.json()["error"]["message"] and "again" not in reply.body.decode()


def test_an_upload_that_can_never_fit(small: Cluster, files: pathlib.Path) -> None:
    """The client does not wait for room until its patience ends."""
    r = small.nl("cp", "--patience", "1h", file_of(MIB + 1, files), f"a*:{files}/large",
                 timeout=30 * SLOW)
    assert_names_limit(r, 1, f"{MIB} bytes (uploads-max)")


def test_a_message_above_the_grpc_limit(small: Cluster) -> None:
    quotes = ["'" * 100_000] * 10  # the request has each argument twice, once with shell quoting
    r = small.nl("run", "a1", "--", "echo", *quotes)
    assert_names_limit(r, 125, "at most 4 MiB")


def test_waiting_does_not_make_room_for_a_job() -> None:
    with Cluster(nodes=1, agents=0) as cluster:
        jobs = "".join(f"  - {{name: j{i}, cmd: 'true'}}\n" for i in range(1000))
        r = cluster.nl("apply", "-f", "-", input=f"jobs:\n{jobs}")
        assert r.returncode == 0, r.stderr
        assert_names_limit(cluster.nl("job", "set", "more", *TRUE), 1, "1000")
        reply = Api(cluster, "n1").ask("PUT", "/v1/jobs/more", {"cmd": "true"})
        assert reply.status == 429 and "Retry-After" not in reply.headers
        assert "1000" in reply.json()["error"]["message"] and "again" not in reply.body.decode()


def test_waiting_makes_room_for_a_run() -> None:
    with Cluster(nodes=1, agents=1) as cluster:
        control = cluster.control("n1")

        def create(size: int, dry_run: bool) -> str | None:
            # The description makes the plan large. The run pauses after its first agent.
            plan = {"agents": ["a1", "a2"], "batches": [1], "ask": True, "what": "x" * size,
                    "spec": {"cmd": "true"}}
            request = stubs()["control"].CreateRunRequest(plan=plan, dry_run=dry_run)
            try:
                control.CreateExtendedRun(request)
            except grpc.RpcError as error:
                assert error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
                return str(error.details())
            return None

        for size in [2_090_000] * 32 + [220_000]:
            assert create(size, dry_run=False) is None
        text = "10000 unfinished runs or 64 MiB"
        command = ["run", "a1", "--batch", "1", "--", ": " + "x" * 20_000]
        for dry_run in (True, False):
            assert text in str(create(20_000, dry_run))
            r = cluster.nl(*(with_dry_run(command) if dry_run else command))
            assert r.returncode == 125 and text in r.stderr and WAIT in r.stderr, r.stderr
            reply = Api(cluster, "n1").ask("POST", f"/v1/runs?dry-run={str(dry_run).lower()}",
                                           {"selection": "a1", "spec": {"cmd": command[-1]}})
            assert (reply.status, reply.headers["Retry-After"]) == (429, "1")
        assert create(10, dry_run=True) is None and create(10, dry_run=False) is None
