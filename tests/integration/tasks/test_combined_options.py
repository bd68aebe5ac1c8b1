"""Features that must work together: secrets and traces, long scripts and searches, and more."""

import hashlib
import os
import pathlib
import shutil
import tempfile

import pytest

from harness import Cluster, wait_for

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
PARENT = f"00-{TRACE_ID}-b7ad6b7169203331-01"
FILLER = "# a line that only makes the script longer\n" * 1300


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=2) as made:
        yield made


def ok(cluster, *args, **options):
    result = cluster.nl(*args, **options)
    assert result.returncode == 0, result.stderr
    return result


@pytest.mark.parametrize("where", [["a1"], ["a1,a2"], ["a1,a2", "--batch", "1"]])
def test_a_task_with_secrets_gets_the_trace_context(cluster, where):
    result = ok(cluster, "run", *where, "--secret", "x=-", "--", "echo $TRACEPARENT $TRACESTATE",
                input="value", env=dict(cluster.env, TRACEPARENT=PARENT, TRACESTATE="a=b"))
    assert result.stdout.count(f"{PARENT} a=b\n") == where[0].count("a")


def test_a_task_with_secrets_keeps_its_own_trace_context(cluster):
    result = ok(cluster, "run", "a1", "--secret", "x=-", "--env", "TRACEPARENT=own", "--",
                "echo $TRACEPARENT ${TRACESTATE:-unset}",
                input="value", env=dict(cluster.env, TRACEPARENT=PARENT, TRACESTATE="a=b"))
    assert result.stdout == "own unset\n"


def found(cluster, text):
    return [task["id"] for task in cluster.json("task", "list", "--command", text)]


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_a_long_script_is_searched_and_audited(cluster, shell):
    script = f"#!/bin/{shell}\n{FILLER}: 'last' of {shell}\n"
    ok(cluster, "run", "a1", "--task-id", shell, "--", "-", f"for-{shell}", "two", input=script)
    for text in (f"'last' of {shell}", f"for-{shell} two"):
        assert found(cluster, text) == [shell]
    assert found(cluster, "mktemp") == []
    command = wait_for("the audit record", lambda: [
        line["command"] for line in cluster.json("audit") if line.get("task") == shell])[0]
    digest = hashlib.sha256(script.encode()).hexdigest()
    assert command.startswith(f"(script of {len(script)} bytes, SHA-256 {digest} run by /bin/")
    assert f" for-{shell} two) #!/bin/{shell}\n" in command


def test_a_long_argument_list_is_searched(cluster):
    ok(cluster, "run", "a1", "--task-id", "words", "--", "true", "ä" * 5000, "late", "words")
    assert found(cluster, "late words") == ["words"]


@pytest.fixture
def shared():
    """A directory in which the user `nobody` can write."""
    path = pathlib.Path(tempfile.mkdtemp())
    path.chmod(0o777)
    yield path
    shutil.rmtree(path)


@pytest.mark.parametrize("source, target, flags", [
    ("d/f", "new", ["--owner", "root"]),
    ("d/f", "new", ["--owner", ":root"]),
    ("d/f", "new/", ["--owner", "root"]),
    ("d/.", "", ["--owner", "root"]),
    ("d", "", ["--owner", "root", "-p"]),
])
def test_a_copy_that_cannot_set_the_owner_creates_nothing(cluster, tmp_path, shared, source, target,
                                                          flags):
    (tmp_path / "d/sub").mkdir(parents=True)
    (tmp_path / "d/f").write_text("x")
    (tmp_path / "d/sub/g").write_text("x")
    (tmp_path / "d/link").symlink_to("f")
    for dry_run in (["--dry-run"], []):
        result = cluster.nl("cp", *dry_run, "--as", "nobody", *flags, f"{tmp_path}/{source}",
                            f"a1:{shared}/{target}")
        assert result.returncode != 0 and "its owner cannot be set" in result.stderr, result.stderr
        assert os.listdir(shared) == []


def test_copy_errors_name_a_way_that_works(cluster, tmp_path):
    for name in ("site", "target", "elsewhere"):
        (tmp_path / name).mkdir()
    (tmp_path / "site/f").write_text("x")
    (tmp_path / "target/site").symlink_to("../elsewhere")
    result = cluster.nl("cp", tmp_path / "site", f"a1:{tmp_path}/target/")
    assert result.returncode == 1 and "DIRECTORY/. as the source" in result.stderr, result.stderr
    ok(cluster, "cp", f"{tmp_path}/site/.", f"a1:{tmp_path}/target/site/")
    assert os.listdir(tmp_path / "elsewhere") == ["f"]
    result = cluster.nl("cp", "/dev/stdin", f"a1:{tmp_path}/x", input="x")
    assert result.returncode == 1 and "use - as the source" in result.stderr, result.stderr


def test_a_finished_one_time_schedule(cluster, tmp_path):
    runs = tmp_path / "runs"
    cluster.schedule_soon("once", "a1", "--", f"echo first >>{runs}")
    wait_for("the run", lambda: runs.exists() and not cluster.open_work())
    ok(cluster, "schedule", "edit", "once", "--", f"echo second >>{runs}")
    assert not cluster.json("schedule", "show", "once").get("next_ms")
    result = cluster.nl("schedule", "edit", "once", "--at", "2020-01-01T00:00:00Z")
    assert result.returncode != 0 and "in the past" in result.stderr, result.stderr
    ok(cluster, "schedule", "pause", "once")
    result = cluster.nl("schedule", "resume", "once")
    assert result.returncode != 0 and "edit --at" in result.stderr and "run-now" in result.stderr
    ok(cluster, "schedule", "run-now", "once")
    wait_for("the second run", lambda: "second" in runs.read_text() and not cluster.open_work())
    assert runs.read_text() == "first\nsecond\n"
