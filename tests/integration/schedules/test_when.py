"""Schedules that run at boot follow each host, and a job cannot change against its schedules."""

import json
import pathlib
import re
from collections.abc import Iterator
from typing import Any

import pytest
from harness import Cluster, new_id
from http_client import Api
from notifications import add_webhook, do, drain, wait_event
from reboots import reboot, wait_hosts
from webhooks import Receiver


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.fixture
def name(c: Cluster) -> Iterator[str]:
    """A name for one schedule and its job."""
    made = new_id("s")
    yield made
    c.nl("schedule", "remove", made)


def test_a_paused_host_holds_up_nobody_and_gets_one_turn(
    c: Cluster, name: str, tmp_path: pathlib.Path
) -> None:
    log = tmp_path / "log"
    do(c, "schedule", "add", name, "--all", "--when", "boot", "--lock", name, "--",
       f"echo $NODELINK_AGENT_ID >>{log}")
    do(c, "agent", "pause", "a1")
    for agent in ("a1", "a1", "a2"):
        reboot(c, agent)
    shown = wait_hosts(c, name, "ok", done=1, due=1)
    assert "a1: due: the agent is paused" in do(c, "schedule", "show", name)
    assert Api(c, "n1").get(f"/v1/schedules/{name}").json()["host_states"] == shown["host_states"]
    do(c, "agent", "resume", "a1")
    wait_hosts(c, name, "ok", done=2)
    assert log.read_text().split() == ["a2", "a1"]


def test_health_and_notifications_follow_the_hosts(
    c: Cluster, name: str, tmp_path: pathlib.Path
) -> None:
    (tmp_path / "a2").touch()
    with Receiver() as receiver:
        target = add_webhook(c, receiver, tmp_path)
        do(c, "schedule", "add", name, "--all", "--when", "boot", "--notify", target, "--",
           f"test -e {tmp_path}/$NODELINK_AGENT_ID")
        reboot(c, "a1")
        wait_event(receiver, "schedule.failed")
        reboot(c, "a2")
        [host] = wait_hosts(c, name, "failing", done=1, failed=1)["host_states"]["listed"]
        assert (host["agent"], host["state"], host["reason"]) == ("a1", "failed", "exit code 1")
        assert re.search(rf"{name} .* it has failed on 1 host", do(c, "failures"))
        (tmp_path / "a1").touch()
        do(c, "run", "--retry-failed", host["run"])
        wait_hosts(c, name, "ok", done=2)
        assert drain(c, receiver, target) == [
            "schedule.failed", "schedule.recovered", "run.recovered"]
        (tmp_path / "a1").unlink()
        do(c, "schedule", "run-now", name)
        wait_hosts(c, name, "failing", done=1, failed=1)
        do(c, "schedule", "set", name, "*,!a1", "--when", "boot", "--", "true")
        wait_hosts(c, name, "ok", done=1)


def test_a_job_that_no_longer_fits_is_reported_and_its_hosts_stay_due(
    c: Cluster, name: str
) -> None:
    do(c, "job", "set", name, "-p", "old", "--", "echo", "{old}")
    do(c, "schedule", "add", name, "a1", "--when", "boot", "--job", name, "-p", "old=1")
    said = do(c, "job", "set", name, "-p", "new", "--no-warn", "broken-dependent",
              "--", "echo", "{new}")
    assert said.count(f"schedule {name} would fail") == 1
    reboot(c, "a1")
    assert "old" in wait_hosts(c, name, "failing", due=1)["health"]["reason"]
    do(c, "schedule", "set", name, "a1", "--when", "boot", "--job", name, "-p", "new=1")
    wait_hosts(c, name, "ok", done=1)


@pytest.mark.parametrize("timing, flags, rule, words", [
    (["--when", "boot"], ["--reboot"], {"reboot": True}, "start itself again"),
    (["--every", "1h", "--overlap", "replace"], ["--lock", "l"], {"lock": "l"}, "use 'forbid'"),
])
def test_a_job_cannot_gain_a_rule_that_its_schedule_may_not_have(
    c: Cluster, name: str, timing: list[str], flags: list[str], rule: dict[str, Any], words: str
) -> None:
    do(c, "job", "set", name, "--", "true")
    do(c, "schedule", "add", name, "a1", *timing, "--job", name)
    before = do(c, "job", "show", name)
    job = {"name": name, "cmd": "true", **rule}
    assert words in do(c, "job", "set", name, *flags, "--", "true", code=1)
    [(field, value)] = rule.items()
    assert words in do(c, "job", "edit", name, "--set", f"{field}={value}".lower(), code=1)
    assert words in do(c, "apply", "-f", "-", input=json.dumps({"jobs": [job]}), code=2)
    assert do(c, "job", "show", name) == before
    hourly = {"name": name, "selection": "a1", "every_ms": 3600000, "spec": {"job": name}}
    do(c, "apply", "-f", "-", input=json.dumps({"jobs": [job], "schedules": [hourly]}))
