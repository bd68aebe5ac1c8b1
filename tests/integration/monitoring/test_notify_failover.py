"""Notifications survive the death of the leader at every step, and report lost agents and nodes."""

import os

import pytest

from crash import world
from harness import Evidence, alive, new_id, wait_for
from notifications import YEARLY, add_webhook, do, wait_status
from webhooks import Receiver

# The delivery steps of a notification, in order. The names with a dot are failpoints.
STEPS = ["running", "notify.before_start", "notify.before_send", "request", "notify.before_result",
         "backoff"]


@pytest.fixture(scope="module")
def w():
    with world(nodes=3, agents=1) as made:
        yield made


def restart(w, name):
    w.cluster.start(name)
    w.wait_healthy()


def kill_leader_at(w, step, receiver, target, started, proceed):
    """Runs the schedule once. Returns the id of the run and the name of the killed node."""
    leader, run = wait_for("a leader", w.leader), new_id("r")
    pid = w.node_pid(leader)

    def kill_before_answering(request):
        receiver.answers(204)
        w.kill(pid)
        return 0, {}

    if "." in step:
        w.points.arm(step, "kill")
    elif step == "request":
        receiver.answer = kill_before_answering
    elif step == "backoff":
        receiver.answers(503)
    w.on(leader).ChangeSchedule(w.pb.ChangeScheduleRequest(name=target, run_id=run))
    wait_for("the command starts", started.exists)
    if step == "running":
        w.kill(pid)
    started.unlink()
    proceed.touch()
    if step == "backoff":
        wait_status(w.cluster, target, state="failing")
        w.kill(pid)
        receiver.answers(204)
    wait_for("the leader dies", lambda: not alive(pid))
    w.points.disarm()
    return run, leader


@pytest.mark.parametrize("step", STEPS)
def test_failure_and_recovery_arrive(w, step, tmp_path):
    if "." in step and os.environ.get("NL_FAILPOINTS") != "ON":
        pytest.skip("needs a build with failpoints")
    started, proceed, fixed = (tmp_path / name for name in ("started", "proceed", "fixed"))
    command = f"touch {started}; until rm {proceed}; do sleep 0.02; done; test -e {fixed}"
    expected = []
    with Receiver() as receiver:
        target = add_webhook(w.cluster, receiver, tmp_path)
        do(w.cluster, "schedule", "add", target, "a1", *YEARLY, "--notify", target, "--", command)
        for event in ("schedule.failed", "schedule.recovered"):
            run, killed = kill_leader_at(w, step, receiver, target, started, proceed)
            expected.append((event, run))
            receiver.wait(len(expected))
            restart(w, killed)
            wait_status(w.cluster, target, pending=0, delivered_total=len(expected))
            fixed.touch()
        assert [(e["type"], e["data"]["run"]) for e in receiver.events()] == expected
        if step in ("request", "notify.before_result", "backoff"):
            assert len(receiver.requests) >= 4
    w.cluster.verify()


def test_the_next_leader_waits_for_a_running_job(w, tmp_path):
    cluster, evidence, proceed = w.cluster, Evidence(tmp_path), tmp_path / "proceed"
    do(cluster, "job", "set", "page", "--",
       evidence.command("page", f"until [ -e {proceed} ]; do sleep 0.02; done"))
    do(cluster, "notify", "add", "pager", "--job", "page", "--on", "a1")
    do(cluster, "run", "a1", "--notify", "pager", "--", "false", code=1)
    wait_for("the job starts", evidence.starts)
    leader = wait_for("a leader", w.leader)
    w.kill(w.node_pid(leader))
    restart(w, leader)
    proceed.touch()
    wait_status(cluster, "pager", pending=0, delivered_total=1)
    assert evidence.starts() == {"page": 1}


def test_a_lost_leader_and_a_lost_agent_are_reported(tmp_path):
    sets = ["unreachable-after=1s", "disconnect-grace=2s"]
    with world(nodes=3, agents=1, sets=sets) as w, Receiver() as receiver:
        def seen(kind):
            return [e["data"] for e in receiver.events() if e["type"] == kind]

        add_webhook(w.cluster, receiver, tmp_path, "--watch-agents", "--watch-nodes",
                    "--group-wait", "100ms")
        leader = wait_for("a leader", w.leader)
        w.cluster.kill("a1")
        w.cluster.kill(leader)
        wait_for("both losses", lambda: seen("agent.lost") and seen("node.lost"))
        assert seen("agent.lost")[0]["text"] == "1 agent is lost (a1)"
        assert f"Node {leader} is down" in [data["text"] for data in seen("node.lost")]
        w.cluster.start(leader)
        w.cluster.start("a1")
        wait_for("both recoveries", lambda: seen("agent.recovered") and leader in [
            data["node"] for data in seen("node.recovered")])
        assert seen("agent.recovered")[0]["agents"] == ["a1"]
