"""An upload lasts for as long as a run, a schedule or a task needs it."""

import os

import pytest

from harness import Cluster, alive, open_files, wait_for, with_enough_time
from node_control import data_dir

needs_failpoints = pytest.mark.skipif(os.environ.get("NL_FAILPOINTS") != "ON",
                                      reason="needs a build with failpoints")
PADDING = "# padding\n" * 20_000


def script(journal, rest="true"):
    return f"echo $NODELINK_AGENT_ID >>{journal}\n{PADDING}{rest}\n"


def ok(cluster, *args, **kw):
    r = cluster.nl(*args, **kw)
    assert r.returncode == 0, r.stdout + r.stderr
    return r.stdout.strip()


def stored(cluster, node):
    return sorted((data_dir(cluster, node) / "uploads").glob("*@*"))


def wait_stored(cluster, count):
    wait_for(f"{count} uploads on every node",
             lambda: all(len(stored(cluster, n)) == count for n in cluster.names()))


def paused_rollout(cluster, journal):
    run = ok(cluster, "run", "--all", "--batch", "1", "--pause", "ask", "--detach", "--", "-",
             input=script(journal))
    wait_for("the pause", lambda: cluster.json("run", "show", run)["state"] == "paused")
    return run


def finish(cluster, run, journal):
    ok(cluster, "run", "resume", run)
    ok(cluster, "run", "follow", run)
    assert journal.read_text().split() == ["a1", "a2"]


def open_uploads(cluster):
    found = []
    for node in cluster.config()["nodes"]:
        assert alive(node["pid"])
        found += open_files(node["pid"]).values()
    return [path for path in found if "/uploads/" in path]


def test_an_unused_upload_holds_no_descriptor(tmp_path):
    """The nodes close an upload's file while a rollout is paused, and open it again for the second
    host."""
    with Cluster(agents=2) as cluster:
        run = paused_rollout(cluster, tmp_path / "journal")
        wait_stored(cluster, 1)
        wait_for("closed uploads", lambda: not open_uploads(cluster))
        finish(cluster, run, tmp_path / "journal")
        ok(cluster, "cp", "--all", "-", f":{tmp_path}/copy", input="data")
        wait_for("closed uploads", lambda: not open_uploads(cluster))
        assert all(stored(cluster, node) for node in cluster.names())


def test_restarts_damage_and_a_lost_node(tmp_path):
    """An upload survives a restart of all nodes in which one node's copy is damaged and another's
    is missing, followed by the loss of the only node that had a good copy."""
    with Cluster(agents=2) as cluster:
        run = paused_rollout(cluster, tmp_path / "journal")
        wait_stored(cluster, 1)
        good, damaged, empty = cluster.names()
        for node in cluster.names():
            cluster.kill(node)
        [copy] = stored(cluster, damaged)
        content = copy.read_bytes()
        copy.write_bytes(content[:-2] + b"x\n")
        stored(cluster, empty)[0].unlink()
        leftover = copy.with_name(".partial-abcdef")
        leftover.touch()
        for node in cluster.names():
            cluster.start(node)

        def repaired(node):
            try:
                return [path.read_bytes() for path in stored(cluster, node)] == [content]
            except FileNotFoundError:
                return False

        wait_for("both are repaired", lambda: repaired(damaged) and repaired(empty))
        assert not leftover.exists()
        cluster.wait_healthy()
        cluster.kill(good)
        wait_for("the agents move", lambda: len(set(cluster.owners().items()) - {
            ("a1", good), ("a2", good)}) == 2, 60)
        finish(cluster, run, tmp_path / "journal")


def test_needed_upload_is_not_evicted(tmp_path):
    """An upload that a run still needs is not evicted, and survives a clean stop of its node."""
    with Cluster(nodes=1, agents=2, sets=["uploads-max=1MiB"]) as cluster:
        run = paused_rollout(cluster, tmp_path / "journal")
        pid = cluster.node("n1")["pid"]
        cluster.terminate("n1")
        wait_for("the node stops", lambda: not alive(pid))
        cluster.start("n1")
        cluster.wait_healthy()
        for i in range(6):
            ok(cluster, "run", "a1", "--", "-", input=script(tmp_path / "other", f"# {i}"))
        r = with_enough_time(
            lambda limit: cluster.nl("run", "a1", "--patience", limit, "--", "-",
                                     input=PADDING * 5),
            lambda r: r.returncode == 0 or "uploads-max" in r.stderr)
        assert "uploads-max" in r.stderr
        finish(cluster, run, tmp_path / "journal")


@pytest.fixture(scope="module")
def impatient():
    """A cluster whose nodes delete an unneeded upload immediately instead of after ten minutes."""
    cluster = Cluster(nodes=1, agents=2)
    cluster.env["NODELINK_FAILPOINTS"] = "uploads.expire=error"
    with cluster:
        yield cluster


def outlast_expiry(cluster):
    """Creates a new upload and waits until it expires. By then, older uploads have also expired
    unless they are still needed."""
    before = stored(cluster, "n1")
    ok(cluster, "run", "a1", "--", "-", input=PADDING)
    wait_for("the newer upload expires", lambda: set(stored(cluster, "n1")) <= set(before))
    assert stored(cluster, "n1") == before


@needs_failpoints
def test_long_pause(impatient, tmp_path):
    run = paused_rollout(impatient, tmp_path / "journal")
    outlast_expiry(impatient)
    finish(impatient, run, tmp_path / "journal")
    wait_stored(impatient, 0)


@needs_failpoints
def test_pending_task(impatient, tmp_path):
    ok(impatient, "agent", "pause", "a2")
    task = ok(impatient, "run", "a2", "--detach", "--wait-for-agent", "1h", "--", "-",
              input=script(tmp_path / "journal"))
    outlast_expiry(impatient)
    ok(impatient, "agent", "resume", "a2")
    assert impatient.wait_task(task)["state"] == "completed"
    wait_stored(impatient, 0)


@needs_failpoints
def test_schedule(impatient, tmp_path):
    ok(impatient, "schedule", "add", "long", "a2", "--every", "1d", "--", "-",
       input=script(tmp_path / "journal"))
    outlast_expiry(impatient)
    ok(impatient, "run", "follow", ok(impatient, "schedule", "run-now", "long"))
    assert (tmp_path / "journal").read_text() == "a2\n"
    ok(impatient, "schedule", "remove", "long")
    wait_stored(impatient, 0)


@needs_failpoints
def test_job(impatient, tmp_path):
    ok(impatient, "job", "set", "long", "--on", "a2", "--", "-", input=script(tmp_path / "journal"))
    outlast_expiry(impatient)
    ok(impatient, "job", "run", "long")
    assert (tmp_path / "journal").read_text() == "a2\n"
    ok(impatient, "job", "remove", "long")
    wait_stored(impatient, 0)


@needs_failpoints
def test_retry_of_a_failed_run(impatient, tmp_path):
    text = script(tmp_path / "journal", f"test $NODELINK_AGENT_ID = a1 -o -e {tmp_path}/fixed")
    run = ok(impatient, "run", "--all", "--batch", "1", "--detach", "--", "-", input=text)
    assert impatient.nl("run", "follow", run).returncode == 1
    outlast_expiry(impatient)
    (tmp_path / "fixed").touch()
    ok(impatient, "run", "--retry-failed", run)
    assert (tmp_path / "journal").read_text().split() == ["a1", "a2", "a2"]
