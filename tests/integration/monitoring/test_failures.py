"""Hosts that change under waiting work, failure records, and early or grouped notifications."""

import json
import pathlib
import re
import subprocess
import time
from collections.abc import Iterator

import pytest

from harness import SLOW, Cluster, new_id, stubs, wait_for
from http_client import Api
from mock_node import MockNode
from notifications import YEARLY, add_webhook, do, run_schedule, wait_status
from ssh_helpers import reverse, serving
from webhooks import Receiver


@pytest.fixture(scope="module")
def fleet() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2, sets=["http-public-url=https://ui.example"]) as cluster:
        yield cluster


def team(cluster: Cluster, agents: str, verbs: str = "run") -> dict[str, str]:
    """Gives the agents to a new team, and returns the environment of its user."""
    name = new_id("team")
    do(cluster, "agent", "label", agents, f"team={name}")
    do(cluster, "role", "add", name, "--verb", verbs, "--label", f"team={name}")
    do(cluster, "user", "add", name, "--role", name)
    return {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", name).stdout.strip()}


def failures(cluster: Cluster, of: str, env: dict[str, str] | None = None) -> dict[str, str]:
    return {f["agents"]: f["reason"] for f in cluster.json("failures", env=env) if f["id"] == of}


def test_a_rollout_and_its_retry_leave_out_a_relabelled_host(
        fleet: Cluster, tmp_path: pathlib.Path) -> None:
    do(fleet, "agent", "label", "a1,a2", "role=scratch")
    run = fleet.submit("role=scratch", f"touch {tmp_path}/$NODELINK_AGENT_ID",
                       options=["--batch", "1", "--pause", "ask"])
    wait_for("the pause", lambda: fleet.json("run", "show", run)["state"] == "paused")
    do(fleet, "agent", "label", "a2", "role=db")
    do(fleet, "run", "resume", run)
    assert fleet.nl("run", "follow", run).returncode != 0
    assert "no longer matches" in failures(fleet, run)["a2"]
    assert "resumed" not in do(fleet, "run", "show", run).replace("until it is resumed", "")
    retry = fleet.nl("run", "--retry-failed", run)
    assert retry.returncode == 0 and "nothing to do" in retry.stderr and "a2" in retry.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["a1"]


@pytest.mark.parametrize("selector", [
    "--all !role=db", "--all &role=scratch", "--label role=scratch !a9*",
    "--hosts-from - !role=db"])
def test_a_selector_that_only_narrows_is_checked_again(
        fleet: Cluster, tmp_path: pathlib.Path, selector: str) -> None:
    do(fleet, "agent", "label", "a1,a2", "role=scratch")
    run = fleet.nl("run", *selector.split(), "--batch", "1", "--pause", "ask", "--detach", "--",
                   f"touch {tmp_path}/$NODELINK_AGENT_ID", input="a1\na2\n").stdout.strip()
    wait_for("the pause", lambda: fleet.json("run", "show", run)["state"] == "paused")
    do(fleet, "agent", "label", "a2", "role=db")
    do(fleet, "run", "resume", run)
    assert fleet.nl("run", "follow", run).returncode != 0
    assert "no longer matches" in failures(fleet, run)["a2"]
    assert [path.name for path in tmp_path.iterdir()] == ["a1"]


def test_a_task_with_an_idempotency_key_is_checked_again(
        fleet: Cluster, tmp_path: pathlib.Path) -> None:
    do(fleet, "agent", "label", "a1,a2", "role=scratch")
    do(fleet, "agent", "pause", "a2")
    do(fleet, "run", "role=scratch", "--idempotency-key", new_id("key"), "--detach",
       "--wait-for-agent", "1h", "--", f"touch {tmp_path}/$NODELINK_AGENT_ID")
    run = fleet.json("run", "list")[0]["id"]
    do(fleet, "agent", "label", "a2", "role=db")
    do(fleet, "agent", "resume", "a2")
    assert fleet.nl("run", "follow", run).returncode != 0
    assert "no longer matches" in failures(fleet, run)["a2"]
    assert [path.name for path in tmp_path.iterdir()] == ["a1"]


def test_a_schedule_reports_named_hosts_that_it_cannot_use(
        fleet: Cluster, tmp_path: pathlib.Path) -> None:
    with Receiver() as receiver:
        target, owner = add_webhook(fleet, receiver, tmp_path), team(fleet, "a1,a2")
        for name, selector in ("named", "a[1-4],!a4"), ("any", "a*"):
            do(fleet, "schedule", "add", name, selector, *YEARLY, "--notify", target, "--", "true",
               env=owner)
        team(fleet, "a1")
        run_schedule(fleet, "any")
        run = run_schedule(fleet, "named")
        (event,) = receiver.wait(1)
    assert event["data"]["text"].endswith("(a1: permission denied; a3: no such agent)")
    assert event["data"]["url"] == f"https://ui.example/#/runs/{run}"
    assert fleet.json("run", "show", run)["agents"]["succeeded"] == 1
    assert {s["name"]: s["health"]["state"] for s in fleet.json("schedule", "list")} == {
        "named": "failing", "any": "ok"}
    assert {"a1", "a3"} <= failures(fleet, "named", owner).keys()


def test_a_team_sees_the_failures_of_its_own_hosts(fleet: Cluster) -> None:
    do(fleet, "agent", "token", "create", "ghost")
    viewer = team(fleet, "a1,ghost", "view")
    do(fleet, "run", "a1,a2,ghost", "--", "exit 3", code=1)
    run = fleet.json("run", "list")[0]["id"]
    assert failures(fleet, run)["a[1-2]"] == "exit code 3"
    assert failures(fleet, run, viewer).keys() == {"a1", "ghost"}
    do(fleet, "agent", "delete", "ghost", "--force")
    do(fleet, "agent", "token", "create", "ghost")
    assert failures(fleet, run, team(fleet, "ghost", "view")) == {}

    api = Api(fleet, "n1")
    first = api.get("/v1/failures?limit=2").json()
    rest = api.get(f"/v1/failures?page={first['next_page']}").json()
    assert first["failures"] + rest["failures"] == api.get("/v1/failures").json()["failures"]
    assert len(first["failures"]) == 2 and first["complete_after_ms"] == 0
    assert api.get("/v1/failures?page=x").status == 400


@pytest.mark.parametrize("kind", ["ssh", "shell", "forward"])
def test_a_stream_closes_when_its_host_leaves_the_role(fleet: Cluster, kind: str) -> None:
    user = team(fleet, "a1", "run,shell,forward")
    with serving(reverse) as (_, port):
        args = {"ssh": ["ssh", "a1", "cat"], "shell": ["ssh", "-tt", "a1", "cat"],
                "forward": ["forward", "a1", "--stdio", f"localhost:{port}"]}[kind]
        with subprocess.Popen([fleet.bin / "nodelink", *args], env=fleet.env | user,
                              stdin=subprocess.PIPE) as client:
            try:
                (task,) = wait_for("it runs", lambda: fleet.json("task", "list", "--state=running"))
                team(fleet, "a1")
                assert client.wait(30 * SLOW) != 0
            finally:
                client.kill()
        assert "no longer allowed" in fleet.wait_task(task["id"], 20)["reason"]


def test_a_job_that_waits_for_a_free_slot_is_checked_again(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1, agent_sets=["capacity=1"]) as cluster:
        do(cluster, "agent", "label", "a1", "role=scratch")
        do(cluster, "job", "set", "wipe", "--on", "role=scratch", "--", f"touch {tmp_path}/wiped")
        blocker = cluster.submit("a1", "sleep 600")
        do(cluster, "job", "run", "wipe", "a1", "--detach")
        waiting = cluster.json("task", "list")[0]["id"]
        do(cluster, "agent", "label", "a1", "role=db")
        cluster.nl("task", "cancel", blocker)
        assert "no longer matches" in cluster.wait_task(waiting)["reason"]
        assert not (tmp_path / "wiped").exists()


def test_expired_records_make_the_period_incomplete() -> None:
    sets = ["retention-time=1s", "retention-failed-time=1s"]
    with Cluster(nodes=1, agents=1, sets=sets) as cluster:
        assert "No failures" in do(cluster, "failures")
        cluster.submit("a1", "false")
        wait_for("the expiry", lambda: "incomplete" in do(cluster, "failures"))
        assert "No failures" not in do(cluster, "failures")


def test_failures_from_before_the_first_record_are_listed(fleet: Cluster) -> None:
    """The client builds the list from runs and tasks, and lists each failure once."""
    mark = new_id("mark")
    fleet.nl("run", "a1,a2", "--batch", "1", "--stop-after", "1", "--", f"exit 3 # {mark} rollout")
    fleet.nl("run", "a1,a2", "--idempotency-key", mark, "--",
             f"test $NODELINK_AGENT_ID = a1 # {mark} keyed")
    fleet.nl("run", "a1", "--", f"exit 4 # {mark} single")
    do(fleet, "run", "a1,a2", "--", f"true # {mark} succeeded")
    upgraded_ms = int(time.time() + 3600) * 1000
    reply = stubs()["failures"].ListFailuresReply(recorded_after_ms=upgraded_ms,
                                                  complete_after_ms=upgraded_ms)
    with MockNode(fleet, answers={"ListFailures": reply.SerializeToString()}) as node:
        done = fleet.nl("failures", *node.flags, "-o", "json")
    assert done.returncode == 0 and "predate an upgrade" in done.stderr, done.stderr
    rows = [row for row in json.loads(done.stdout) if mark in row["cmd"]]
    assert [(r["cmd"].split()[-1], r["kind"], r["agents"], r["result"]) for r in rows] == [
        ("single", "task", "a1", "failed"),
        ("keyed", "run", "a2", "failed"),
        ("rollout", "run", "a1", "failed"),
        ("rollout", "run", "a2", "not_started")]
    assert rows[-1]["reason"] == fleet.json("run", "show", rows[-1]["id"])["reason"] != ""


def test_a_hung_host_does_not_hide_failures(fleet: Cluster, tmp_path: pathlib.Path) -> None:
    with Receiver() as receiver:
        run = fleet.submit("a1,a2", '[ $NODELINK_AGENT_ID = a2 ] && sleep 600', options=[
            "--notify", add_webhook(fleet, receiver, tmp_path), "--notify-stuck", "15s"])
        receiver.wait(2)
        do(fleet, "run", "cancel", run)
        events = receiver.wait(3)
        assert [(e["type"], e["data"]["agents"], e["data"]["causes"]) for e in events] == [
            ("run.failing", ["a1"], ["exit code 1"]), ("run.stuck", ["a2"], ["still running"]),
            ("run.failed", ["a1"], ["exit code 1"])]


def test_slack_messages_are_grouped_and_its_errors_shown(fleet: Cluster) -> None:
    with Receiver() as receiver:
        do(fleet, "notify", "add", "chat", "--kind", "slack", "--url-file", "-", input=receiver.url)
        runs = [fleet.submit("a1", f"exit {code}", options=["--notify", "chat"])
                for code in [3] * 15 + [4]]

        def texts() -> str:
            return "".join(request.json["text"] for request in receiver.requests)

        wait_for("every run is named", lambda: all(run in texts() for run in runs))
        wait_status(fleet, "chat", pending=0)
        assert len(receiver.requests) < len(runs)
        assert re.search(r"\d+ rollouts failed: .* \(a1: exit code 3\)", texts())
        assert f"(a1: exit code 4)\nhttps://ui.example/#/runs/{runs[-1]}" in texts()

        receiver.answers(410)
        assert receiver.secret not in do(fleet, "notify", "test", "chat", code=1)
        receiver.reply = "channel_is_archived"
        assert receiver.reply in do(fleet, "notify", "test", "chat", code=1)
