"""A restore or recovery starts nothing by itself, and kills nothing that is newer than its data."""

import shutil
import time

import pytest

from backups import backup, by_recovery, by_restore, saved_before_its_time
from harness import Cluster, alive, wait_for, with_enough_time
from http_client import Api
from node_control import data_dir
from run_helpers import show, wait_run


def rollout(cluster, evidence, key, gate):
    command = evidence.command(f"{key}-$NODELINK_AGENT_ID",
                               f"until [ -e {gate} ]; do sleep 0.05; done")
    return cluster.nl("run", "a[1-2]", "--batch", "1", "--detach", "--", command).stdout.strip()


@pytest.mark.parametrize("go_back, nodes", [(by_restore, 1), (by_recovery, 3)])
def test_old_work_waits_and_newer_work_lives(go_back, nodes, evidence, tmp_path):
    gate, end = tmp_path / "gate", tmp_path / "end"
    with Cluster(nodes=nodes, agents=3) as cluster:
        kept, dropped = (rollout(cluster, evidence, key, gate) for key in ("kept", "dropped"))
        wait_for("both canaries", lambda: len(evidence.starts()) == 2)
        assert cluster.nl("agent", "pause", "a3").returncode == 0
        waiting = cluster.submit("a3", evidence.command("waiting"), options=["--wait-for-agent=1h"])
        for name, when in (("once", ["--at", "1h"]), ("often", ["--every", "1s"])):
            cluster.nl("schedule", "add", name, "a2", *when, "--", evidence.command(name))
        backup(cluster, tmp_path / "backup", "n1")
        cluster.kill("n1")
        shutil.copytree(data_dir(cluster, "n1"), tmp_path / "data")
        cluster.start("n1")
        cluster.wait_healthy()
        lasting = evidence.command("newer", f"until [ -e {end} ]; do sleep 0.1; done")
        newer = cluster.submit("a2", lasting)
        wait_for("it runs", lambda: "newer" in evidence.starts())
        assert cluster.nl("schedule", "remove", "often").returncode == 0
        wait_for("its runs end", lambda: not cluster.json("run", "list", "--schedule", "often",
                                                          "--state", "running"))
        for name in cluster.names():
            cluster.kill(name)
        before = evidence.starts()

        said = go_back(cluster, tmp_path)
        for text in (kept, dropped, waiting, "once", "often", "hold release", "valid again"):
            assert text in said
        cluster.start("n1")
        wait_for("the agents are back",
                 lambda: cluster.nl("run", "a[1-2]", "--", "true").returncode == 0)
        assert cluster.nl("agent", "resume", "a3").returncode == 0
        gate.touch()
        for run in (kept, dropped):
            assert cluster.wait_task(f"{run}-1")["state"] == "completed"
            assert show(cluster, run)["held"]
        # New work is not held. This command also outlasts the schedule's interval.
        assert cluster.nl("run", "--all", "--", "sleep 1.5").returncode == 0
        assert evidence.starts() == before and alive(evidence.pid("newer"))
        assert cluster.task(waiting)["held"]
        held = cluster.json("hold", "list")
        assert {kept, dropped, waiting, "once", "often"} <= {work["id"] for work in held["held"]}
        assert held["untracked"] == [{"id": newer, "agent": "a2"}]
        header, *lines = cluster.nl("hold", "list").stdout.splitlines()
        assert header.split() == ["KIND", "ID", "AGENTS", "COMMAND"]
        rows = {line.split()[1]: line.split(maxsplit=3) for line in lines}
        assert len(lines) == held["count"] + 1
        assert [rows[name][0] for name in (kept, dropped, "once")] == ["run", "run", "schedule"]
        assert rows[waiting] == ["task", waiting, "a3", evidence.command("waiting")]
        assert rows[newer][:3] == ["untracked", newer, "a2"]
        assert "running on the host" in rows[newer][3]
        assert "1 running tasks are untracked" in cluster.nl("status").stdout

        assert cluster.nl("run", "cancel", dropped).returncode == 0
        assert cluster.json("hold", "release")["released"] >= 4
        wait_run(cluster, kept, "completed")
        cluster.wait_task(waiting)
        wait_for("the schedule", lambda: evidence.starts().get("often", 0) > before.get("often", 0))
        assert cluster.json("schedule", "show", "once")["health"]["state"] == "new"
        starts = evidence.starts()
        assert starts["kept-a2"] == starts["waiting"] == starts["newer"] == 1
        assert "dropped-a2" not in starts and alive(evidence.pid("newer"))
        end.touch()
        wait_for("it is forgotten", lambda: not cluster.json("hold", "list")["untracked"])
        # The list warns about a dead node until the cluster has marked it as down.
        empty = wait_for("a complete list", lambda: (
            "did not answer" not in (r := cluster.nl("hold", "list")).stderr and r))
        assert (empty.returncode, empty.stdout, empty.stderr) == (0, "", "Nothing is on hold.\n")


def edit_keeps_time(cluster, name, state):
    before = cluster.json("schedule", "show", name)
    done = cluster.nl("schedule", "edit", name, "--no-warn", "wide-selector")
    assert done.returncode == 0, done.stderr
    after = cluster.json("schedule", "show", name)
    assert "wide-selector" in after["spec"]["no_warn"] and after["health"]["state"] == state
    assert after["next_ms"] == before["next_ms"]


def test_an_edit_does_not_start_an_overdue_schedule(evidence):
    with Cluster(nodes=1, agents=1) as cluster:
        added = cluster.nl("schedule", "add", "p", "a1", "--at", "1h", "--", evidence.command("p"))
        assert added.returncode == 0, added.stderr
        cluster.json("schedule", "pause", "p")
        with_enough_time(lambda at: cluster.nl("schedule", "edit", "p", "--at", at),
                         lambda r: r.returncode == 0)
        due_ms = cluster.json("schedule", "show", "p")["at_ms"]
        wait_for("its time passes", lambda: time.time() * 1000 > due_ms)
        edit_keeps_time(cluster, "p", "paused")
        api = Api(cluster, "n1")
        stored = api.get("/v1/schedules/p").json()
        for change in ({"paused": False, "selection": "*"}, {"at_ms": due_ms - 1}):
            reply = api.ask("PUT", "/v1/schedules/p", stored | change)
            assert reply.status == 400 and b"in the past" in reply.body, reply.body
        assert not cluster.json("run", "list")
        assert cluster.nl("schedule", "run-now", "p").returncode == 0
        wait_for("it runs", lambda: evidence.starts() == {"p": 1})


def test_a_single_time_that_passed_is_not_fired_again(evidence, tmp_path):
    with Cluster(nodes=1, agents=1) as cluster:
        once = saved_before_its_time(
            cluster, evidence, lambda: backup(cluster, tmp_path / "backup"))
        cluster.kill("n1")
        by_restore(cluster, tmp_path)
        cluster.start("n1")
        cluster.wait_healthy()
        edit_keeps_time(cluster, once, "held")
        assert cluster.json("hold", "release")["released"] == 1
        health = wait_for("it is reported", lambda: (
            h := cluster.json("schedule", "show", once)["health"])["state"] == "failing" and h)
        assert "check whether it ran" in health["reason"] and evidence.starts() == {once: 1}


def test_the_audit_log_says_that_a_restore_lost_its_past(tmp_path):
    with Cluster(nodes=1, agents=1) as cluster:
        assert cluster.nl("run", "a1", "--", "true").returncode == 0
        backup(cluster, tmp_path / "backup")
        # Reading the audit log flushes its buffered entries. A kill right after the backup's
        # snapshot would lose them, and the node would correctly report a gap.
        assert cluster.nl("audit").returncode == 0
        cluster.kill("n1")
        cluster.start("n1")
        cluster.wait_healthy()
        assert "incomplete" not in cluster.nl("audit").stderr
        cluster.kill("n1")
        by_restore(cluster, tmp_path)
        cluster.start("n1")
        cluster.wait_healthy()
        assert "was restored from a snapshot" in cluster.nl("audit").stderr


def test_following_a_task_that_a_restore_loses_ends_as_unknown(tmp_path):
    with Cluster(nodes=1, agents=1) as cluster:
        backup(cluster, tmp_path / "backup")
        task = cluster.submit("a1", "echo started; sleep 600")
        reader = cluster.spawn("logs", "-f", task)
        assert reader.stdout.readline()
        cluster.kill("n1")
        by_restore(cluster, tmp_path)
        cluster.start("n1")
        _, errors = reader.communicate(timeout=120)
        assert reader.returncode == 127 and b"unknown: task" in errors, errors
