"""Hosts that come and go: selectors for their state, ephemeral agents, and runs at join or boot."""

import pathlib
import re
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from ephemeral_hosts import Host, token, wait_state
from harness import BIN, ROOT, SLOW, Cluster, wait_for
from http_client import Api
from notifications import do
from reboots import boot, power_off

Start = Callable[[str, str], Host]


def selected(cluster: Cluster, selector: str) -> list[str]:
    """Returns the agents that match the selector, and checks that the CLI and HTTP API agree."""
    found = [agent["id"] for agent in cluster.json("agent", "list", selector)]
    quoted = "".join(f"%{byte:02x}" for byte in selector.encode())
    listed = Api(cluster, "n1").get(f"/v1/agents?selection={quoted}").json()["agents"]
    assert sorted(agent["id"] for agent in listed) == sorted(found)
    return sorted(found)


def runs(cluster: Cluster, schedule: str, count: int) -> list[dict[str, Any]]:
    """Waits until `count` runs of the schedule have ended, and returns them oldest first."""
    def ended() -> list[dict[str, Any]]:
        found = cluster.json("run", "list", "--schedule", schedule)
        return found if len(found) >= count and all(r["finished_ms"] for r in found) else []

    return [cluster.json("run", "show", r["id"]) for r in wait_for("the runs", ended)[::-1]]


def marks(run: dict[str, Any]) -> dict[str, str]:
    return {host["agent"]: host["state"] for host in run["hosts"]}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1, sets=[f"disconnect-grace={2 * SLOW}s"]) as cluster:
        yield cluster


@pytest.fixture
def start(c: Cluster, tmp_path: pathlib.Path) -> Iterator[Start]:
    hosts, names = [], set()

    def start_host(join_token: str, name: str) -> Host:
        hosts.append(Host(c, tmp_path / str(len(hosts))))  # short, for the socket's path
        names.add(name)
        hosts[-1].start(join_token, name)
        return hosts[-1]

    yield start_host
    for host in hosts:
        host.vanish()
    c.nl("agent", "delete", "--force", *names)


def test_selectors_for_state_and_time_offline(c: Cluster, start: Start, tmp_path: Any) -> None:
    start(token(c), "old").vanish()
    wait_state(c, "old", "lost")
    assert selected(c, ".state=connected") == selected(c, ".offline<1s") == ["a1"]
    assert selected(c, ".state=lost") == selected(c, ".offline>1s,.offline<1h") == ["old"]
    assert do(c, "run", "*,!.state=lost", "--", "echo hi").startswith("a1 | hi\n")
    do(c, "agent", "label", "a1", "role=web")
    (tmp_path / "secret").write_text("s3")
    do(c, "run", "role=web,.state=connected", "--secret", f"key={tmp_path}/secret", "--", "true")
    do(c, "schedule", "add", "up", ".state=connected", "--every", "1h", "--", "true")
    do(c, "schedule", "run-now", "up")
    assert marks(runs(c, "up", 1)[0]) == {"a1": "succeeded"}
    do(c, "schedule", "remove", "up")
    assert ".offline needs" in do(c, "agent", "delete", ".offline>1", code=2)
    assert do(c, "agent", "delete", ".offline>1s") == "agent old is deleted\n"


def test_a_vanished_host_stops_no_rollout_and_gets_a_successor(c: Cluster, start: Start) -> None:
    pool = token(c, "--label", "pool=x", "--ephemeral", "1h")
    assert 3600000 in [t["ephemeral_ms"] for t in c.json("agent", "join-token", "list")]
    first = start(pool, "x1")
    start(pool, "x2")
    assert "deleted after being lost for 1h" in do(c, "agent", "show", "x1")
    do(c, "agent", "label", "x1", "later=1")
    do(c, "schedule", "add", "canary", "pool=x", "--every", "1h", "--batch", "1", "--stop-after",
       "1", "--", "true")
    first.vanish()
    wait_for("x1 is away", lambda: c.json("agent", "show", "x1")["state"] != "connected")
    # The run selects x1 and skips it, unless x1 has already been marked as lost.
    do(c, "schedule", "run-now", "canary")
    run, = runs(c, "canary", 1)
    assert run["state"] == "completed" and {"x1": "skipped"} | marks(run) == {
        "x1": "skipped", "x2": "succeeded"}
    assert c.json("schedule", "show", "canary")["health"]["state"] == "ok"
    do(c, "schedule", "remove", "canary")

    wait_state(c, "x1", "lost")
    assert selected(c, "pool=x") == ["x2"] and selected(c, "pool=x,.state=lost") == ["x1"]
    do(c, "run", "pool=x", "--batch", "1", "--stop-after", "1", "--", "true")
    start(pool, "x1")
    assert c.json("agent", "show", "x1")["labels"] == {"pool": "x"}
    refused = first.join(pool, "x1")
    assert refused.returncode == 1 and "agent x1 already exists" in refused.stderr


def test_a_replaced_host_leaves_without_its_successor(c: Cluster, start: Start) -> None:
    pool = token(c, "--ephemeral", "1h")
    replaced = start(pool, "twin")
    replaced.vanish()
    wait_state(c, "twin", "lost")
    second = start(pool, "twin")
    left = replaced.program("leave")
    assert left.returncode == 0 and "twin stays in the cluster" in left.stderr, left.stderr
    assert not (replaced.root / "agent.conf").exists()
    do(c, "run", "twin", "--", "true")

    second.vanish()
    do(c, "agent", "delete", "--force", "twin")
    start(pool, "twin")  # a wrong token must not reveal that this agent is ephemeral
    refused = second.program("leave")
    assert refused.returncode == 1 and "--force" in refused.stderr
    forced = second.program("leave", "--force")
    assert forced.returncode == 0 and "stays in the cluster" in forced.stderr
    assert not (second.root / "agent.conf").exists()
    do(c, "run", "twin", "--", "true")


def test_the_state_flag_finds_a_lost_ephemeral_agent(c: Cluster, start: Start) -> None:
    start(token(c, "--label", "pool=y", "--ephemeral", "1h"), "y1").vanish()
    wait_state(c, "y1", "lost")
    for selector in ("pool=y", "y*", "*,!a1"):
        assert [a["id"] for a in c.json("agent", "list", selector, "--state", "lost")] == ["y1"]
    assert c.json("agent", "list", "*,!y*", "--state", "lost") == []


def test_a_lost_host_is_deleted_and_can_join_again(c: Cluster, start: Start) -> None:
    assert "30 days" in do(c, "agent", "join-token", "--ephemeral", "31d", code=1)
    assert "greater than 0" in do(c, "agent", "join-token", "--ephemeral", "0s", code=2)
    pool = token(c, "--ephemeral", "1s")
    kept, host = start(pool, "kept"), start(pool, "brief")
    do(c, "agent", "pause", "kept")
    kept.vanish()
    wait_state(c, "kept", "lost")
    host.vanish()
    # Restart the only node. As the new leader, it must also handle an agent that was lost before.
    c.kill("n1")
    c.start("n1")
    c.wait_healthy(agents=["a1"])
    wait_state(c, "brief", None)
    assert c.json("agent", "show", "kept")["state"] == "lost"
    do(c, "agent", "resume", "kept")
    wait_state(c, "kept", None)
    lines = c.json("audit")
    assert ("cluster", "brief") in [
        (x.get("actor"), x.get("agent")) for x in lines if x["event"] == "agent_delete"]

    host.start(pool, "brief")
    do(c, "run", "brief", "--", "true")
    assert "deleted after being lost for 1s" in do(c, "agent", "show", "brief")
    assert kept.program("leave").returncode == 0


def test_join_adds_its_nodes_if_the_agent_would_use_others(c: Cluster, start: Start) -> None:
    join_token = token(c)
    host = start(join_token, "moved")
    host.vanish()
    assert host.join(join_token, "moved").returncode == 0
    conf = host.root / "agent.conf"
    conf.write_text(re.sub(r"(?m)^servers = .*", "servers = 127.0.0.1:1\nservers-only = true",
                           conf.read_text()))
    host.start(join_token, "moved")
    assert f"servers = {c.addr('n1')}, 127.0.0.1:1\n" in conf.read_text()


def test_join_can_be_repeated_after_its_node_is_gone(c: Cluster, start: Start) -> None:
    join_token = token(c)
    host = start(join_token, "stays")
    host.vanish()
    conf = host.root / "agent.conf"
    conf.write_text(re.sub(r"(?m)^servers = .*", "servers = 127.0.0.1:1", conf.read_text()))
    again = host.program("join", "127.0.0.1:1", "--token", join_token, "--no-start")
    assert again.returncode == 0 and "already the agent stays" in again.stdout, again.stderr
    unknown = host.program("join", "127.0.0.1:2", "--token", join_token, "--no-start")
    assert unknown.returncode == 1 and "cannot connect" in unknown.stderr


def test_the_entry_point_of_the_guide(c: Cluster, tmp_path: pathlib.Path) -> None:
    blocks = (ROOT / "docs/guides/autoscaling.md").read_text().split("```")
    script = next(block for block in blocks if block.startswith("sh\n#!/bin/sh"))[3:]
    (tmp_path / "token").write_text(token(c, "--label", "pool=c", "--ephemeral", "1h"))
    dirs = f"--dir {tmp_path} --state-dir {tmp_path}/state"
    for usual, here in [("10.0.0.1,10.0.0.2", c.addr("n1")), ("/run/secrets/join", "token"),
                        ("/etc/nodelink", tmp_path),
                        ("--no-start", f"--no-start {dirs}")]:
        assert usual in script
        script = script.replace(usual, str(here))
    host = Host(c, tmp_path)
    host.agent = subprocess.Popen(["sh", "-c", script], cwd=tmp_path,
                                  env={"PATH": f"{BIN}:/usr/bin:/bin"})
    try:
        wait_for("a run", lambda: c.nl("run", "pool=c", "--", "true").returncode == 0)
    finally:
        host.vanish()
        c.nl("agent", "delete", "--force", "pool=c,.offline>=0s")


def test_a_schedule_runs_once_on_each_host_that_joins(c: Cluster, start: Start) -> None:
    made = Api(c, "n1").ask("PUT", "/v1/schedules/setup", {
        "when": "join", "selection": "pool=j", "spec": {"cmd": "true"}})
    assert made.status in (200, 201) and not made.json()["no_agents"], made.json()
    assert re.search(r"setup +on join .* new", do(c, "schedule", "list"))
    pool = token(c, "--label", "pool=j")
    start(token(c), "other")
    host = start(pool, "j1")
    assert [marks(run) for run in runs(c, "setup", 1)] == [{"j1": "succeeded"}]
    host.vanish()
    wait_for("j1 is away", lambda: c.json("agent", "show", "j1")["state"] != "connected")
    host.start(pool, "j1")
    start(pool, "j2")
    assert [marks(run) for run in runs(c, "setup", 2)[1:]] == [{"j2": "succeeded"}]
    assert c.json("schedule", "show", "setup")["health"]["state"] == "ok"
    assert "when: join" in do(c, "export")
    do(c, "schedule", "remove", "setup")


def test_a_host_that_is_lost_before_its_setup_gets_it_when_it_returns(
    c: Cluster, start: Start, tmp_path: pathlib.Path
) -> None:
    pool, release = token(c, "--label", "pool=k", "--ephemeral", "1h"), tmp_path / "release"
    do(c, "schedule", "add", "locked", "pool=k", "--when", "join", "--lock", "k", "--", "true")
    do(c, "run", "a1", "--lock", "k", "--detach", "--",
       f"until test -e {release}; do sleep 0.2; done")
    away = start(pool, "k1")
    start(pool, "k2")
    away.vanish()
    wait_state(c, "k1", "lost")
    release.touch()
    run, = runs(c, "locked", 1)
    assert marks(run) == {"k2": "succeeded"}
    shown = c.json("schedule", "show", "locked")
    assert shown["health"]["state"] == "ok"
    assert shown["host_states"]["listed"] == [
        {"agent": "k1", "state": "due", "reason": "the agent is not connected", "run": ""}]
    away.start(pool, "k1")
    assert marks(runs(c, "locked", 2)[1]) == {"k1": "succeeded"}
    do(c, "schedule", "remove", "locked")


def test_a_removed_owner_fails_the_schedule(c: Cluster, start: Start) -> None:
    do(c, "user", "add", "ann", "--role", "operator")
    do(c, "schedule", "add", "anns", "--all", "--when", "join", "--owner", "ann", "--", "true")
    do(c, "user", "remove", "ann")
    start(token(c), "late")
    wait_for("a failure",
             lambda: c.json("schedule", "show", "anns")["health"]["state"] == "failing")
    assert c.json("run", "list", "--schedule", "anns") == []
    do(c, "schedule", "remove", "anns")


def test_options_that_do_not_fit_when(c: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "secret").write_text("s3")
    for flags, code, message in [
            (["boot", "--every", "1h"], 2, "exactly one"), (["never"], 2, "join"),
            (["boot", "--overlap", "replace"], 1, "use a lock"),
            (["boot", "--reboot"], 1, "itself again"),
            (["join", "--secret", f"key={tmp_path}/secret"], 1, "cannot have secrets")]:
        assert message in do(c, "schedule", "add", "bad", "a1", "--when", *flags, "--", "true",
                             code=code)


def test_a_schedule_runs_once_for_each_boot_across_leaders() -> None:
    with Cluster(nodes=3, agents=2) as cluster:
        do(cluster, "job", "set", "mount", "--lock", "m", "--", "true")
        do(cluster, "schedule", "set", "up", "--all", "--when", "boot", "--job", "mount")
        power_off(cluster, "a1")
        boot(cluster, "a1")
        assert [marks(run) for run in runs(cluster, "up", 1)] == [{"a1": "succeeded"}]
        cluster.kill(cluster.leader())  # a reconnect must not count as a boot
        power_off(cluster, "a2")
        boot(cluster, "a2")
        assert [marks(run) for run in runs(cluster, "up", 2)[1:]] == [{"a2": "succeeded"}]
