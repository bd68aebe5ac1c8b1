"""--allow-paused: an administrator works on a host that is paused for maintenance."""

import pathlib
import re
import subprocess
from collections.abc import Iterator

import pytest
from harness import Cluster, wait_for
from http_client import Api
from people import People

Result = subprocess.CompletedProcess[str]


@pytest.fixture(scope="module")
def people() -> Iterator[People]:
    with Cluster(nodes=1, agents=2) as cluster:
        made = People(cluster)
        made.do("agent", "pause", "a1", "--reason", "new disk")
        yield made


def admin(people: People, *args: object, **kw: str) -> Result:
    done: Result = people.nl("admin", *args, **kw)
    assert done.returncode == 0, done
    return done


def test_only_the_task_with_the_override_starts(people: People) -> None:
    queued = admin(people, "run", "a1", "-d", "--wait-for-agent", "1h", "--", "true")
    assert "a1 is paused (new disk)" in queued.stderr and "--allow-paused" in queued.stderr
    done = admin(people, "run", "a1", "--allow-paused", "--task-id", "fix", "--", "echo fixed")
    assert (done.stdout, done.stderr) == ("fixed\n", "")
    assert people.cluster.task("fix")["allow_paused"] is True
    assert people.cluster.task(queued.stdout.strip())["state"] == "pending"
    people.do("task", "cancel", queued.stdout.strip())
    assert people.cluster.nl("task", "rerun", "fix", "--wait-for-agent", "0s").returncode == 126


def test_every_attempt_starts(people: People) -> None:
    admin(people, "run", "a1,a2", "--allow-paused", "--attempts", "2", "--retry-delay", "1ms",
          "--", "test $NODELINK_ATTEMPT = 2")


def test_a_waiting_override_starts_when_the_agent_reconnects(people: People) -> None:
    cluster = people.cluster
    cluster.kill("a1")
    wait_for("a1 is gone", lambda: cluster.json("agent", "show", "a1")["state"] != "connected")
    refused = cluster.nl("run", "a1", "--allow-paused", "--wait-for-agent", "0s", "--", "true")
    assert refused.returncode == 126 and "paused" not in refused.stderr, refused
    task = cluster.submit("a1", "true", options=["--allow-paused", "--wait-for-agent", "5m"])
    cluster.start("a1")
    assert cluster.wait_task(task)["state"] == "completed"


@pytest.mark.parametrize("args", [
    ("shell", "a1"), ("cp", __file__, "a1:/dev/null/x"), ("run", "a1", "--", "true"),
    ("run", "a1", "-d", "--", "true"), ("docker", "ps", "a1")])
def test_without_it_the_error_names_the_pause_and_the_flag(
        people: People, args: tuple[str, ...]) -> None:
    done = people.nl("admin", *args, input="")
    assert done.returncode == 126 and "is paused (new disk)" in done.stderr, done
    assert "--allow-paused" in done.stderr


def test_no_task_waits_unless_it_was_asked_to(people: People) -> None:
    cluster = people.cluster
    reply = Api(cluster, "n1").ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "true"})
    assert reply.status == 409 and b"is paused (new disk)" in reply.body, reply.body
    done = cluster.nl("run", "a1,a2", "-d", "--", "true")
    assert done.returncode == 1 and "skipped: the agent is paused" in done.stderr, done
    assert not cluster.json("task", "list", "-a", "a1", "-s", "pending")


def test_shell_ssh_and_cp(people: People, tmp_path: pathlib.Path) -> None:
    admin(people, "shell", "a1", "--allow-paused",
          input=f"unset HISTFILE; echo shell >{tmp_path}/f; exit\n")
    for flag in ("--allow-paused", "-oAllowPaused=yes"):
        assert admin(people, "ssh", flag, "a1", f"cat {tmp_path}/f", input="").stdout == "shell\n"
    for source, target in [("{}/f", "a1:{}/g"), ("a1:{}/g", "{}/h"), ("{}/h", "a[1-1]:{}/i"),
                           ("a[1-2]:{}/i", "{}/all/")]:
        admin(people, "cp", "--allow-paused", source.format(tmp_path),
              target.format(tmp_path))
    assert (tmp_path / "all/a1/i").read_text() == "shell\n"


def test_a_rollout_and_its_health_checks(people: People) -> None:
    done = admin(people, "run", "a1,a2", "--allow-paused", "--batch", "1", "--verify", "true",
                 "--check", "true", "--", "echo in")
    assert "a1 | in" in done.stdout


def test_a_retry_reaches_skipped_hosts_only_on_request(people: People) -> None:
    people.do("job", "set", "hello", "--", "echo", "hello")
    assert people.nl("admin", "job", "run", "hello", "a1,a2").returncode == 1
    skipped = people.cluster.json("run", "list")[0]["id"]
    assert "a1 | hello" in admin(people, "run", "--retry-failed", skipped, "--allow-paused").stdout
    assert admin(people, "job", "run", "hello", "a1", "--allow-paused").stdout == "hello\n"

    assert people.nl("admin", "run", "a1,a2", "--allow-paused", "--", "false").returncode == 1
    again = people.nl("admin", "run", "--retry-failed", people.cluster.json("run", "list")[0]["id"])
    assert "skipped: the agent is paused" in again.stderr, again


@pytest.mark.parametrize("more", [(), ("--batch", "1")], ids=["task", "run"])
def test_it_needs_the_admin_permission(people: People, more: tuple[str, ...]) -> None:
    done = people.nl("operator", "run", "a1", "--allow-paused", *more, "--", "true")
    assert done.returncode == 125 and "role web-ops lacks admin" in done.stderr, done


def test_the_audit_log_shows_it(people: People) -> None:
    admin(people, "run", "a1", "--allow-paused", "--", "echo one")
    admin(people, "run", "a1", "--allow-paused", "--batch", "1", "--", "echo two")
    admin(people, "run", "a2", "--", "echo three")

    def marks() -> list[bool] | None:
        lines = people.do("audit", "--user", "admin").splitlines()
        found = [line for line in lines if re.search("echo (one|two|three)", line)]
        return ["[allow-paused]" in line for line in found] if len(found) == 4 else None

    assert wait_for("the audit lines", marks) == [True, True, True, False]


def test_http_takes_it_for_a_task_but_no_definition_stores_it(
        people: People, tmp_path: pathlib.Path) -> None:
    cluster = people.cluster
    body = {"agent": "a1", "cmd": "true", "allow_paused": True}
    task = Api(cluster, "n1").ask("POST", "/v1/tasks", body).json()["id"]
    assert cluster.wait_task(task)["state"] == "completed"
    for text in ["jobs: [{name: j, cmd: id, allow_paused: true}]",
                 "schedules: [{name: s, cron: '0 2 * * *', selection: a1,"
                 " spec: {cmd: id, allow_paused: true}}]"]:
        (tmp_path / "c.yaml").write_text(text)
        done = cluster.nl("apply", "-f", tmp_path / "c.yaml")
        assert done.returncode != 0 and "allow_paused" in done.stderr, done
    assert "cannot be saved" in done.stderr
