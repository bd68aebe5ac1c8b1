"""A schedule names the hosts that it keeps skipping, and since when."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from harness import Cluster, new_id, wait_for
from http_client import Api
from node_control import make_leader, others
from notifications import do
from reboots import reboot, wait_hosts

NONE = {"count": 0, "since_ms": 0, "listed": []}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=3, agents=3) as cluster:
        yield cluster


@pytest.fixture
def name(c: Cluster) -> Iterator[str]:
    """A name for one schedule. Agent a2 is paused."""
    made = new_id("s")
    do(c, "agent", "pause", "a2")
    yield made
    c.nl("schedule", "remove", made)
    c.nl("agent", "resume", "a2")


def run_now(c: Cluster, name: str) -> None:
    c.nl("run", "follow", do(c, "schedule", "run-now", name).strip())


def skipped(c: Cluster, name: str) -> Any:
    return c.json("schedule", "show", name)["health"]["skipped_hosts"]


def metrics(c: Cluster) -> str:
    return Api(c, c.leader()).ask("GET", "/metrics").body.decode()


def test_a_paused_host_is_named_until_a_run_gets_there(c: Cluster, name: str) -> None:
    do(c, "schedule", "add", name, "a*", "--every", "24h", "--", "true")
    assert skipped(c, name) == NONE
    run_now(c, name)
    first = skipped(c, name)
    assert first["count"] == 1 and first["since_ms"] > 0
    assert first["listed"] == [{"agent": "a2", "reason": "paused", "since_ms": first["since_ms"]}]

    do(c, "schedule", "edit", name, "--every", "12h")
    make_leader(c, others(c, c.leader())[0])
    run_now(c, name)
    api = Api(c, c.leader())
    health = api.get(f"/v1/schedules/{name}").json()["health"]
    assert (health["state"], health["skipped_hosts"]) == ("ok", first)
    assert api.get("/v1/cluster").json()["schedules_skipping"] == 1
    assert "a2: paused, skipped since 2" in do(c, "schedule", "show", name)
    assert "ok (skipping a2)" in do(c, "schedule", "list")
    wait_for("the note", lambda: "Schedules that are skipping hosts: 1" in c.nl("status").stdout)
    wait_for("exit code 0", lambda: c.nl("status").returncode == 0)
    assert f'nodelink_schedule_skipped_hosts{{schedule="{name}"}} 1\n' in metrics(c)
    assert f'nodelink_schedule_skipping_seconds{{schedule="{name}"}} ' in metrics(c)

    do(c, "schedule", "pause", name)
    assert skipped(c, name) == first and name not in metrics(c)
    do(c, "schedule", "resume", name)
    do(c, "agent", "resume", "a2")
    assert skipped(c, name) == first
    run_now(c, name)
    assert skipped(c, name) == NONE and name not in metrics(c)


def test_a_host_leaves_the_list_with_its_label(c: Cluster, name: str) -> None:
    for agent in ("a1", "a2"):
        do(c, "agent", "label", agent, f"pool={name}")
    do(c, "schedule", "add", name, f"pool={name}", "--every", "24h", "--", "true")
    run_now(c, name)
    assert skipped(c, name)["count"] == 1
    do(c, "agent", "label", "a2", "pool=other")
    assert skipped(c, name) == NONE


def test_a_schedule_for_boots_names_the_host_that_it_waits_for(c: Cluster, name: str) -> None:
    do(c, "schedule", "add", name, "--all", "--when", "boot", "--", "true")
    for agent in ("a2", "a1"):
        reboot(c, agent)
    wait_hosts(c, name, "ok", done=1, due=1)
    assert [(h["agent"], h["reason"]) for h in skipped(c, name)["listed"]] == [("a2", "paused")]
    assert f'nodelink_schedule_skipped_hosts{{schedule="{name}"}} 1\n' in metrics(c)
    do(c, "agent", "resume", "a2")
    wait_hosts(c, name, "ok", done=2)
    assert skipped(c, name) == NONE


def test_a_user_sees_no_host_outside_the_role(c: Cluster, name: str) -> None:
    for agent in ("a1", "a2"):
        do(c, "agent", "label", agent, "team=web", f"pool={name}")
    do(c, "role", "add", name, "--verb", "view,run", "--label", "team=web")
    do(c, "user", "add", name, "--role", name)
    token = c.nl("token", "create", "--user", name).stdout.strip()
    do(c, "schedule", "add", name, f"pool={name}", "--every", "24h", "--owner", name, "--", "true")
    run_now(c, name)

    def seen() -> list[str]:
        done = c.nl("schedule", "show", name, "-o", "json", env={"NODELINK_TOKEN": token})
        assert done.returncode == 0, done.stderr
        return [h["agent"] for h in json.loads(done.stdout)["health"]["skipped_hosts"]["listed"]]

    assert seen() == ["a2"]
    do(c, "agent", "label", "a2", "team=db")
    assert seen() == []
