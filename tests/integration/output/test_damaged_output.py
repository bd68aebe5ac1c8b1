"""Guarantee P5: a spool file that someone has changed never yields wrong bytes without an error."""

import http.client
import json
import os
import pathlib
import shutil
import subprocess
from base64 import b64decode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import Cluster, new_id, wait_for
from http_client import Api

LINES = "seq 30000"  # much more than the cluster keeps with the result
HALF = "".join(f"{i}\n" for i in range(1, 30001)).encode()
WHOLE = 2 * HALF


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1, sets=["record-sessions=true"]) as c:
        yield c


def spool_of(cluster: Cluster, task: str) -> pathlib.Path:
    return pathlib.Path(cluster.agent("a1")["dir"]) / f"spool/{task}.1/stdout"


def checksums_of(file: pathlib.Path) -> pathlib.Path:
    return file.with_suffix(".sums")


def as_of_an_older_supervisor(file: pathlib.Path) -> None:
    checksums_of(file).unlink()
    file.parent.chmod(0o700)


def empty(file: pathlib.Path) -> None:
    os.truncate(file, 0)


def empty_all(file: pathlib.Path) -> None:
    empty(file)
    empty(checksums_of(file))


def shorten(file: pathlib.Path) -> None:
    os.truncate(file, file.stat().st_size - 5)


def overwrite(file: pathlib.Path) -> None:
    with file.open("r+b") as f:
        f.seek(100)
        f.write(b"wrong")


def replace(file: pathlib.Path) -> None:
    file.unlink()
    file.write_bytes(b"x" * len(WHOLE))


def run_damaged(
    cluster: Cluster, damage: Callable[[pathlib.Path], None], during: bool, first: str = LINES
) -> str:
    """Runs a task with two halves of output, and damages its file between or after them."""
    go = cluster.dir / new_id("go")
    task = cluster.submit("a1", f"{first}; until [ -e {go} ]; do sleep 0.05; done; {first}")
    try:
        if during:
            half = subprocess.check_output(first, shell=True)
            wait_for("the first half", lambda: cluster.nl("logs", task, text=False).stdout == half)
            damage(spool_of(cluster, task))
    finally:
        go.touch()
    cluster.wait_task(task)
    if not during:
        damage(spool_of(cluster, task))
    return task


def read_checked(cluster: Cluster, task: str, whole: bytes, *flags: str) -> list[dict]:
    """Asserts that `logs` prints only true bytes, and a gap for all others. Returns the gaps."""
    r = cluster.nl("logs", task, "-o", "json", *flags)
    events = [json.loads(line) for line in r.stdout.splitlines()]
    at = int(flags[-1]) if flags else 0
    for event in events:
        if event.get("stream") == "stdout":
            data = event["data"].encode() if "data" in event else b64decode(event["data_base64"])
            assert (event["offset"], data) == (at, whole[at:at + len(data)])
            at += len(data)
        elif event.get("gap") == "stdout":
            assert event["from"] == at
            at = event["to"]
    assert at == len(whole)
    gaps = [event for event in events if "gap" in event]
    assert r.returncode == bool(gaps)
    return gaps


@pytest.mark.parametrize("during", [True, False], ids=["during", "after"])
@pytest.mark.parametrize(
    "damage", [empty, empty_all, shorten, overwrite, replace, pathlib.Path.unlink]
)
def test_only_true_bytes_are_delivered(
    cluster: Cluster, damage: Callable[[pathlib.Path], None], during: bool
) -> None:
    task = run_damaged(cluster, damage, during)
    gaps = read_checked(cluster, task, WHOLE)
    assert gaps or (damage is shorten and not during)  # the cluster has the last bytes
    read_checked(cluster, task, WHOLE, "--stdout-from", "50")


@pytest.mark.parametrize("damage", [empty, empty_all])
def test_small_output(cluster: Cluster, damage: Callable[[pathlib.Path], None]) -> None:
    """The damaged bytes must not get into the part of the output that the cluster keeps."""
    task = run_damaged(cluster, damage, True, "echo hello")
    assert read_checked(cluster, task, b"hello\nhello\n")


def test_output_after_the_damage_is_readable(cluster: Cluster) -> None:
    (gap,) = read_checked(cluster, run_damaged(cluster, empty, True), WHOLE)
    assert gap["from"] == 0 and len(HALF) <= gap["to"] <= len(HALF) + 4096


def test_a_hole_without_checksums(cluster: Cluster) -> None:
    """An older supervisor writes no checksums. Zeros that the task wrote are still output."""
    task = run_damaged(cluster, empty, True)
    as_of_an_older_supervisor(spool_of(cluster, task))
    assert read_checked(cluster, task, WHOLE, "--stdout-from", "50")
    zeros = "head -c 100000 /dev/zero"
    task = run_damaged(cluster, as_of_an_older_supervisor, False, zeros)
    assert not read_checked(cluster, task, bytes(200000))


@pytest.mark.parametrize("remove", [empty, pathlib.Path.unlink])
def test_missing_checksums_are_damage(
    cluster: Cluster, remove: Callable[[pathlib.Path], None]
) -> None:
    task = run_damaged(cluster, overwrite, False)
    remove(checksums_of(spool_of(cluster, task)))
    assert read_checked(cluster, task, WHOLE, "--stdout-from", "50")
    r = cluster.nl("logs", task, "--tail", "59990")
    assert r.returncode == 1 and "wrong" not in r.stdout, r.stderr
    part = Api(cluster, "n1").get(f"/v1/tasks/{task}/output?offset=90&limit=30")
    assert b"wrong" not in part.body


@pytest.mark.parametrize("level", [0, 1], ids=["task", "spool"])
def test_a_removed_directory_is_created_again(cluster: Cluster, level: int) -> None:
    task = run_damaged(cluster, lambda file: shutil.rmtree(file.parents[level]), True)
    assert [(gap["from"], gap["to"]) for gap in read_checked(cluster, task, WHOLE)] == [
        (0, len(HALF))]
    later = run_damaged(cluster, lambda file: file.stat(), False)
    assert not read_checked(cluster, later, WHOLE)


def test_the_node_checks_the_digest(cluster: Cluster) -> None:
    """Without checksums, the agent sends the wrong bytes, as an older agent does."""
    task = run_damaged(cluster, overwrite, False)
    as_of_an_older_supervisor(spool_of(cluster, task))
    for flags in ((), ("-f",)):
        r = cluster.nl("logs", task, *flags)
        assert r.returncode == 1 and "does not match its recorded SHA-256" in r.stderr, r.stderr
    api = Api(cluster, cluster.names()[0])
    with pytest.raises((http.client.HTTPException, ConnectionError)):
        api.get(f"/v1/tasks/{task}/output")
    with api.events(f"/v1/tasks/{task}/events") as events:
        gaps = [data["reason"] for kind, _, data in events if kind == "gap"]
    assert gaps and all("does not match its recorded SHA-256" in reason for reason in gaps)


def test_the_end_of_the_source_does_not_hide_the_damage(cluster: Cluster) -> None:
    """The agent's end of output can arrive between the node's check and its report. That happens in
    a few of a thousand concurrent reads."""
    task = run_damaged(cluster, overwrite, False)
    as_of_an_older_supervisor(spool_of(cluster, task))
    api = Api(cluster, cluster.names()[0])

    def read(_: int) -> None:
        with pytest.raises((http.client.HTTPException, ConnectionError)):
            api.get(f"/v1/tasks/{task}/output")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(read, range(500)))


@pytest.mark.parametrize("damage", [empty, overwrite])
def test_recording(cluster: Cluster, damage: Callable[[pathlib.Path], None]) -> None:
    task = new_id()
    assert cluster.nl("run", "a1", "-t", "--task-id", task, "--", "seq 200").returncode == 0
    assert cluster.nl("session", "recording", task).returncode == 0
    damage(spool_of(cluster, task))
    r = cluster.nl("session", "recording", task)
    assert r.returncode == 1 and "wrong" not in r.stdout, r.stderr
