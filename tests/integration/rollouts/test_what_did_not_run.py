"""nodelink reports results that it only replays, and hosts that a default limit holds back."""

import contextlib
import json
import pathlib
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import grpc
import pytest
from harness import DISTANT_CRON, SLOW, Cluster, Evidence, new_id, stubs, wait_for
from http_client import Api
from mock_node import MockNode
from run_helpers import OversizedNode


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2, agent_sets=["capacity=3"]) as c:
        yield c


def stamp(ms: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ms // 1000))


def merged(cluster: Cluster, *args: str) -> tuple[int, list[str]]:
    """Returns the exit code, and the lines of stdout and stderr in the order of their output."""
    done = subprocess.run([cluster.bin / "nodelink", *args], env=cluster.env, text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, timeout=60 * SLOW)
    return done.returncode, done.stdout.splitlines()


def replay_of(result: dict[str, Any]) -> tuple[Any, Any]:
    return result.get("replayed"), result.get("first_submitted_ms")


# ---- replays


@pytest.mark.parametrize("first, second", [([], ["--batch", "1"]), (["--batch", "1"], [])])
def test_a_key_covers_plain_runs_and_rollouts(
        cluster: Cluster, evidence: Evidence, first: list[str], second: list[str]) -> None:
    args, command = ["run", "a1", "--idempotency-key", new_id()], evidence.command("k")
    assert cluster.nl(*args, *first, "--", command).returncode == 0
    again = cluster.nl(*args, *second, "--", command)
    assert again.returncode == 125 and "use another key" in again.stderr
    assert evidence.starts() == {"k": 1}
    assert cluster.nl(*args, *second, "--", "true").returncode == 0


@pytest.mark.parametrize("hosts, code", [("a2", 0), ("a[2]", 0), ("a1,a2", 125)])
def test_the_key_of_a_rollout_blocks_only_its_own_hosts(
        cluster: Cluster, hosts: str, code: int) -> None:
    rest = ["--idempotency-key", new_id(), "--", "true"]
    assert cluster.nl("run", "a1", "--batch", "1", *rest).returncode == 0
    assert cluster.nl("run", hosts, *rest).returncode == code


def test_a_replay_says_that_its_input_is_unused(cluster: Cluster) -> None:
    args = ["run", "a1", "-i", "--idempotency-key", new_id(), "--", "cat"]
    assert cluster.nl(*args, input="one").stderr == ""
    again = cluster.nl(*args, input="two")
    assert again.stdout == "one" and "the new input is not compared" in again.stderr


@pytest.mark.parametrize("flag", ["--task-id", "--idempotency-key"])
def test_a_replay_on_one_host(cluster: Cluster, evidence: Evidence, flag: str) -> None:
    args = ["run", "a1", flag, new_id()]
    command = ["--", evidence.command("k", "echo out; exit 3")]
    first = json.loads(cluster.nl(*args, "-o", "json", *command).stdout)
    assert replay_of(first) == (None, None)

    code, (before, output, after) = merged(cluster, *args, *command)
    assert (code, output) == (3, "out") and flag in before
    assert all("replayed" in line and stamp(first["created_ms"]) in line
               for line in (before, after))
    detached = cluster.nl(*args, "-d", *command)
    assert detached.stdout == first["id"] + "\n" and "replayed" in detached.stderr
    for more in ([], ["-d"]):
        done = cluster.nl(*args, *more, "-o", "json", *command)
        assert replay_of(json.loads(done.stdout)) == (True, first["created_ms"])
        assert done.stderr == ""
    assert evidence.starts() == {"k": 1}


@pytest.mark.parametrize("mode", ["lines", "-b", "-d", "json", "json -d", "without a run"])
def test_only_some_hosts_are_replayed(cluster: Cluster, mode: str) -> None:
    rest = ["--idempotency-key", new_id(), "--", "echo out"]
    created = json.loads(cluster.nl("run", "a1", "-o", "json", *rest).stdout)["created_ms"]
    if mode.startswith("json"):
        done = cluster.nl("run", "a1,a2", "-o", *mode.split(), *rest)
        result = json.loads(done.stdout)
        assert replay_of(result) == (True, created) and result["replayed_hosts"] == 1
        assert [replay_of(task) for task in result["tasks"]] == [(True, created), (None, None)]
        return
    if mode == "without a run":
        with OversizedNode(cluster) as node:
            code, lines = merged(cluster, "run", "a1,a2,big=1", "--no-warn", "wide-selector",
                                 *node.flags, *rest)
    else:
        code, lines = merged(cluster, "run", "a1,a2", *([mode] if "-" in mode else []), *rest)
    notes = [i for i, line in enumerate(lines) if "replayed" in line]
    status, hosts = (1, 3) if mode == "without a run" else (0, 2)
    assert code == status and f"1 of {hosts} hosts (a1)" in lines[-1], lines
    assert all(stamp(created) in lines[i] for i in notes), lines
    assert not any(re.search(r"\ba2\b", lines[i]) for i in notes), lines
    assert notes[0] < next(i for i, line in enumerate(lines) if line.startswith("a1") or
                           line == "out"), lines


def test_a_replayed_rollout_of_a_job(cluster: Cluster, evidence: Evidence) -> None:
    job = new_id("job")
    command = evidence.command("k", "echo out")
    assert cluster.nl("job", "set", job, "--on", "a*", "--batch", 1, "--", command).returncode == 0
    args = ["job", "run", job, "--idempotency-key", new_id()]
    first = cluster.json(*args)
    assert [replay_of(x) for x in (first, *first["tasks"])] == [(None, None)] * 3
    created = cluster.json("run", "show", first["run"])["created_ms"]

    code, lines = merged(cluster, *args)
    assert code == 0 and "a2 | out" in lines
    for line in (lines[0], lines[-1]):
        assert "replayed" in line and first["run"] in line and stamp(created) in line, lines
    again = cluster.json(*args)
    assert [replay_of(x) for x in (again, *again["tasks"])] == [(True, created)] * 3
    assert replay_of(cluster.json(*args, "-d")) == (True, created)
    assert "replayed" in cluster.nl(*args, "-d").stderr
    assert "replayed" not in cluster.nl("run", "follow", first["run"]).stderr
    assert evidence.starts() == {"k": 2}


def test_http_reports_a_replay(cluster: Cluster) -> None:
    api = Api(cluster, "n1")
    for path, body in [("/v1/tasks", {"agent": "a1", "cmd": "true"}),
                       ("/v1/runs", {"agents": ["a1"], "spec": {"cmd": "true"}})]:
        name = new_id()
        first, again = (api.ask("POST", path, {"id": name, **body}) for _ in range(2))
        assert first.status == 201 and replay_of(first.json()) == (None, None), first.body
        assert replay_of(again.json()) == (True, api.get(f"{path}/{name}").json()["created_ms"])


class RewritingNode(MockNode):
    """Passes each reply to a submission through `rewrite(reply, context)`."""

    def __init__(self, cluster: Cluster, rewrite: Callable[[bytes, Any], bytes]) -> None:
        super().__init__(cluster)
        self.rewrite = rewrite

    def service(self, details: Any) -> Any:
        handler = super().service(details)
        if not details.method.rpartition("/")[2].startswith(("Submit", "Create")):
            return handler
        return grpc.stream_stream_rpc_method_handler(lambda requests, context: (
            self.rewrite(reply, context) for reply in handler.stream_stream(requests, context)))


@pytest.mark.parametrize("hosts", ["a1", "a1,a2", "a1,a2 --batch 1"])
def test_the_retry_after_a_lost_reply_is_no_replay(cluster: Cluster, hosts: str) -> None:
    replies = []

    def lose_the_first(reply: bytes, context: Any) -> bytes:
        replies.append(reply)
        if len(replies) == 1:
            context.abort(grpc.StatusCode.UNAVAILABLE, "Socket closed")
        return reply

    with RewritingNode(cluster, lose_the_first) as node:
        done = cluster.nl("run", *hosts.split(), *node.flags, "--idempotency-key", new_id(), "--",
                          "echo out")
    assert done.returncode == 0 and len(replies) == 2, done
    assert "out" in done.stdout and "replayed" not in done.stderr


# ---- default limits


@contextlib.contextmanager
def running(cluster: Cluster, log: pathlib.Path, *args: Any) -> Iterator[None]:
    """Runs nodelink with its stderr in `log`, and cancels its work at the end."""
    with log.open("w") as file, subprocess.Popen(
            [cluster.bin / "nodelink", *map(str, args)], env=cluster.env, stderr=file,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def notes(log: pathlib.Path) -> list[str]:
    return [line for line in log.read_text().splitlines() if "note" in line]


def test_a_full_agent_is_reported(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    one, many = tmp_path / "one", tmp_path / "many"
    busy = [cluster.submit("a1", "sleep 600") for _ in range(3)]
    with running(cluster, one, "run", "a1", "-o", "json", "--", "true"), \
            running(cluster, many, "run", "a1,a2", "--", "true"):
        wait_for("the notes", lambda: notes(one) and notes(many))
        assert cluster.nl("task", "cancel", *busy).returncode == 0
    (of_one,), (of_many,) = notes(one), notes(many)
    assert "a1 is running its maximum of 3 tasks" in json.loads(of_one)["note"]
    assert "1 of 2 hosts" in of_many and "(a1)" in of_many
    assert "capacity" in of_one and "capacity" in of_many


def test_default_limits_are_reported(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    """The hosts never connect, so each of their tasks waits as a command that never ends does."""
    wait = ["--wait-for-agent", "1h"]
    source = tmp_path / "file"
    source.write_text("data")
    cases: dict[str, tuple[list[Any], list[str]]] = {
        "typed": (["run", "h*", *wait, "--parallel", 50, "--", "true"], []),
        "typed-batch": (["run", "a2,h*", "--reboot", "--batch", 1, "--", "sleep 600"], []),
        "typed-cp": (["cp", *wait, "--parallel", 32, source, f"h*:{tmp_path}/copy"], []),
        "run": (["run", "h*", *wait, "--", "true"], ["2 of 52 hosts have not", "--parallel"]),
        "json": (["run", "h*", *wait, "-o", "json", "--", "true"], ['{"note": "2 of 52 hosts']),
        "batch": (["run", "h*", *wait, "--batch", "100%", "--", "true"],
                  ["the output of 2 of 52 hosts", "--parallel"]),
        "docker": (["docker", "ps", "h*", *wait], ["the output of 2 of 52 hosts", "--parallel"]),
        "reboot": (["run", "a1,h*", "--reboot", "--", "sleep 600"], ["52 of 53 hosts", "--batch"]),
        "cp": (["cp", *wait, source, f"h*:{tmp_path}/copy"], ["20 of 52 hosts", "--parallel"]),
    }
    for i in range(52):
        cluster.control("n1").CreateAgentToken(
            stubs()["control"].CreateAgentTokenRequest(agent_id=f"h{i}"))
    with contextlib.ExitStack() as stack:
        for name, (args, _) in cases.items():
            stack.enter_context(running(cluster, tmp_path / name, *args))
        wait_for("the notes", lambda: all(
            notes(tmp_path / name) for name, (_, parts) in cases.items() if parts))
    for name, (_, parts) in cases.items():
        found = notes(tmp_path / name)
        assert len(found) == bool(parts) and all(part in found[0] for part in parts), (name, found)
        assert "cancelling" in (tmp_path / name).read_text(), name


# ---- schedules


def test_a_schedule_shows_the_current_command_of_its_job(cluster: Cluster) -> None:
    for args in (("job", "set", "moving", "--", "echo old"),
                 ("schedule", "add", "moving", "a1", "--cron", DISTANT_CRON, "--job", "moving"),
                 ("job", "edit", "moving", "--", "echo new")):
        assert cluster.nl(*args).returncode == 0
    assert cluster.json("schedule", "show", "moving")["cmd"] == "echo new"
    for shown in (cluster.nl("schedule", "show", "moving"), cluster.nl("schedule", "list")):
        assert "echo new" in shown.stdout and "echo old" not in shown.stdout
    assert cluster.nl("schedule", "edit", "moving", "--cron", "0 0 2 1 *").returncode == 0
    assert cluster.nl("schedule", "remove", "moving").returncode == 0


def test_a_key_does_not_repeat_what_a_retry_has_run(
    cluster: Cluster, tmp_path: pathlib.Path
) -> None:
    ran, go = tmp_path / "ran", tmp_path / "go"
    cmd = f"echo $NODELINK_AGENT_ID >>{ran}; until [ -e {go} ]; do sleep 0.1; done"
    keyed = ("run", "a1,a2", "--parallel", "1", "--idempotency-key", new_id(), "--", cmd)
    first = cluster.spawn(*keyed)
    wait_for("the first host", lambda: ran.exists() and ran.read_text())
    run = cluster.json("run", "list")[0]["id"]
    assert cluster.nl("run", "cancel", run).returncode == 0
    first.communicate(timeout=60 * SLOW)
    wait_for("the end of the run", lambda: cluster.json("run", "list")[0]["finished_ms"])
    go.touch()
    retry = cluster.nl("run", "--retry-failed", run)
    assert retry.returncode == 0, retry.stderr

    again = cluster.nl(*keyed)
    assert again.returncode == 125 and "already sent the command to a2" in again.stderr, again
    assert ran.read_text().count("a2") == 1
