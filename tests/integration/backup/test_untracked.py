"""After a restore, work that the hosts did after the backup is neither repeated nor overlapped."""

import types

import pytest

from backups import backup, restore, set_aside
from harness import Cluster, alive, wait_for
from run_helpers import states, wait_run

FOREVER = "while sleep 0.2; do :; done"


def ok(cluster, *args, **kw):
    done = cluster.nl(*args, **kw)
    assert done.returncode == 0, done.stderr
    return done


def start(cluster, *args, **kw):
    return ok(cluster, "run", "--detach", *args, **kw).stdout.strip()


def untracked(cluster):
    return {task["id"] for task in cluster.json("hold", "list")["untracked"]}


def assert_unsent(cluster, task_id, agent):
    """An agent gets its tasks in order, so a later command proves that this one was passed over."""
    cluster.wait_task(task_id, states={"dispatched", "running", "completed"})
    ok(cluster, "run", agent, "--", "true")
    assert cluster.task(task_id)["state"] == "dispatched"


@pytest.fixture
def restored(evidence, tmp_path):
    step = ("--batch", "1", "--pause", "ask")
    with Cluster(nodes=3, agents=3) as c:
        locked = start(c, "a[1-2]", *step, "--lock", "deploy", "--", evidence.command(
            "locked-$NODELINK_AGENT_ID", f"[ $NODELINK_AGENT_ID = a1 ] || {FOREVER}"))
        fed = start(c, "a[1-2]", *step, "-i", "--",
                    evidence.command("fed-$NODELINK_AGENT_ID", "cat"), input="x" * 1000000)
        ok(c, "schedule", "add", "tick", "a3", "--every", "1h", "--",
           evidence.command("tick", FOREVER))
        for run in (locked, fed):
            wait_run(c, run, "paused")
        saved = backup(c, tmp_path / "backup")

        for run in (locked, fed):
            ok(c, "run", "resume", run)
        start(c, "a3", "--lock", "newer", "--", evidence.command("newer", FOREVER))
        wait_for("the input is used", lambda: states(c, fed)["a2"] == "succeeded")
        wait_for("the commands", lambda: {"locked-a2", "newer"} <= set(evidence.starts()))

        for name in c.names():
            c.kill(name)
        set_aside(c, *c.names())
        first, *others = c.names()
        incarnation = restore(c, first, saved).split("--incarnation ")[1].split()[0]
        for name in others:
            restore(c, name, saved, "--incarnation", incarnation)
        for name in c.names():
            c.start(name)
        c.wait_healthy(60)
        wait_for("the agents are back", lambda: len(untracked(c)) == 2, 60)
        yield types.SimpleNamespace(cluster=c, evidence=evidence, locked=locked, fed=fed)


def check_cancelling_a_run_stops_its_untracked_task(restored):
    c, pid = restored.cluster, restored.evidence.pid("locked-a2")
    assert alive(pid)
    ok(c, "run", "cancel", restored.locked)
    after = ok(c, "run", "a2", "--lock", "deploy", "--", f"kill -0 {pid} || echo gone")
    assert "gone" in after.stdout
    assert states(c, restored.locked) == {"a1": "succeeded", "a2": "unknown"}
    assert f"{restored.locked}-2" not in untracked(c)
    assert "unknown" in c.nl("run", "follow", restored.locked).stderr


def check_a_step_without_its_input_is_unknown(restored):
    c = restored.cluster
    ok(c, "run", "resume", restored.fed)
    wait_run(c, restored.fed, "failed")
    assert states(c, restored.fed) == {"a1": "succeeded", "a2": "unknown"}
    assert "may have run before the restore" in c.task(f"{restored.fed}-2")["reason"]
    retry = c.nl("run", "--retry-failed", restored.fed, "-i", input="x")
    assert "--retry-unknown" in retry.stderr
    assert restored.evidence.starts()["fed-a2"] == 1


def check_exclusive_work_waits_until_an_untracked_task_is_cancelled(restored):
    c, evidence = restored.cluster, restored.evidence
    newer = untracked(c).pop()
    assert "untracked tasks are still running" in ok(c, "hold", "release").stderr
    second = start(c, "a3", "--lock", "newer", "--", evidence.command("second"))
    ok(c, "schedule", "run-now", "tick")
    tick = c.json("run", "list", "--schedule", "tick")[0]["id"]
    for run in (second, tick):
        assert_unsent(c, f"{run}-1", "a3")
    assert not {"second", "tick"} & set(evidence.starts())

    elsewhere = next(name for name in c.names() if name != c.owner("a3"))
    assert "untracked task" in ok(c, "task", "cancel", newer, "--addr", c.addr(elsewhere)).stdout
    wait_run(c, second, "completed")
    assert not alive(evidence.pid("newer"))
    wait_for("the schedule", lambda: "tick" in evidence.starts())
    ok(c, "run", "cancel", tick)
    wait_run(c, tick, "cancelled")
    assert "no such task" in c.nl("task", "cancel", newer).stderr


def test_work_from_after_the_backup(restored):
    check_cancelling_a_run_stops_its_untracked_task(restored)
    check_a_step_without_its_input_is_unknown(restored)
    check_exclusive_work_waits_until_an_untracked_task_is_cancelled(restored)
