"""Output in notifications, and the latest result that a schedule keeps."""

import json
import pathlib
from collections.abc import Iterator

import pytest

from harness import Cluster, stubs, wait_for
from http_client import Api
from notifications import YEARLY, add_webhook, do, run_schedule, wait_status
from webhooks import Receiver

# The command line does not contain the text that it prints.
FAILS = "echo disk $((6 * 7)); echo '<!channel> full' >&2; exit 3"
OUTPUT = "disk 42\n<!channel> full"
INDENTED = "Output of a1:\n\n    disk 42\n    <!channel> full"


@pytest.fixture(scope="module")
def one() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with Receiver() as r:
        yield r


def test_each_kind_of_target_gets_the_output(
        one: Cluster, receiver: Receiver, tmp_path: pathlib.Path) -> None:
    hook, mail = add_webhook(one, receiver, tmp_path), tmp_path / "mail"
    do(one, "job", "set", "mail", "--", f'printf %s "$NODELINK_EVENT_OUTPUT" >{mail}')
    do(one, "notify", "add", "mail", "--job", "mail", "--on", "a2")
    receiver.answer = lambda request: (204 if len(receiver.requests) > 1 else 503, {})
    with Receiver() as slack:
        do(one, "notify", "add", "chat", "--kind", "slack", "--url-file", "-", input=slack.url)
        do(one, "run", "a1", "--notify", hook, "--notify", "chat", "--notify", "mail",
           "--notify-output", "--", FAILS, code=1)
        body = wait_for("a Slack message", lambda: slack.requests)[0].json
    assert body["text"].endswith("\n\n" + INDENTED.replace("<", "&lt;").replace(">", "&gt;"))
    assert not body["mrkdwn"] and not body["unfurl_links"]
    (event,) = receiver.wait(1)  # also checks that both attempts had the same body
    assert event["data"]["outputs"] == [OUTPUT] and "disk" not in event["data"]["text"]
    wait_status(one, "mail", delivered_total=1)
    assert mail.read_text() == INDENTED

    # A user who may only view finds the output neither in the history nor in the job's task.
    (message,) = one.json("notify", "history", "mail")
    assert message["data"]["outputs"] == [OUTPUT]
    do(one, "role", "set", "looks", "--verb", "view")
    do(one, "user", "add", "vera", "--role", "looks")
    token = one.nl("token", "create", "--user", "vera").stdout.strip()
    history = do(one, "notify", "history", "-o", "json", env={"NODELINK_TOKEN": token})
    assert message["id"] in history and "disk 42" not in history
    assert "disk 42" not in do(one, "audit", "-o", "json")
    stub, task, control = one.control("n1"), message["task"], stubs()["control"]
    for reply in (stub.GetTask(control.GetTaskRequest(task_id=task)),
                  stub.ListTasks(control.ListTasksRequest(id_prefix=task)),
                  list(stub.WatchTask(control.WatchTaskRequest(task_id=task)))):
        assert message["id"] in str(reply) and "disk 42" not in str(reply)


def test_a_failed_health_check_sends_its_output(
        one: Cluster, receiver: Receiver, tmp_path: pathlib.Path) -> None:
    flags = ["--notify", add_webhook(one, receiver, tmp_path), "--notify-output"]
    do(one, "run", "--all", "--batch", 1, "--check", "echo status 503; false", "--check-on", "a2",
       *flags, "--", "echo fine", code=1)
    data = receiver.wait(1)[0]["data"]
    assert (data["agents"], data["causes"]) == (["a2"], ["check failed"])
    assert data["outputs"] == ["status 503"]


def test_a_schedule_sends_output_only_if_asked_and_not_private(
        one: Cluster, receiver: Receiver, tmp_path: pathlib.Path) -> None:
    notify = ["--notify", add_webhook(one, receiver, tmp_path)]
    do(one, "job", "set", "backup", *notify, "--", FAILS)
    do(one, "schedule", "add", "nightly", "a1", *YEARLY, "--job", "backup")
    run_schedule(one, "nightly")
    do(one, "job", "edit", "backup", "--notify-output")
    run_schedule(one, "nightly")
    assert [e["data"].get("outputs") for e in receiver.wait(2)] == [None, [OUTPUT]]
    assert "output: true" in do(one, "export")

    refused = "cannot be combined with private"
    both = [*notify, "--notify-output"]
    assert refused in do(one, "run", "a1", "--private", *both, "--", "true", code=125)
    assert refused in do(one, "job", "run", "backup", "a1", "--private", code=125)
    assert refused in do(one, "job", "edit", "backup", "--set", "private=true", code=1)
    assert "--notify is missing" in do(one, "run", "a1", "--notify-output", "--", "true", code=2)

    do(one, "job", "set", "secret", "--", FAILS)
    do(one, "schedule", "add", "later", "a1", *YEARLY, "--job", "secret", *both)
    assert Api(one, "n1").get("/v1/schedules/later").json()["notify"]["output"] is True
    assert "; with output" in do(one, "schedule", "show", "later")
    do(one, "job", "edit", "secret", "--set", "private=true")
    run_schedule(one, "later")
    assert "disk 42" not in json.dumps(receiver.wait(3)[2])


def test_a_schedule_keeps_its_latest_result() -> None:
    sets = ["retention-time=1s", "retention-failed-time=1s"]
    with Cluster(nodes=1, agents=1, sets=sets, agent_sets=["spool-keep=1s"]) as cluster:
        def expired(kind: str, name: str) -> bool:
            return cluster.nl(kind, "show", name).returncode != 0

        do(cluster, "schedule", "add", "weekly", "a1", *YEARLY, "--", "seq 100000")
        old, latest = run_schedule(cluster, "weekly"), run_schedule(cluster, "weekly")
        later = cluster.submit("a1", "true")
        wait_for("older and newer records expire",
                 lambda: expired("run", old) and expired("task", later), every=0.3)
        wait_for("the agent deletes the output",
                 lambda: "a1 | 1\n" not in cluster.nl("schedule", "logs", "weekly").stdout,
                 every=0.3)
        assert cluster.json("run", "show", latest)["id"] == latest
        assert cluster.nl("schedule", "logs", "weekly").stdout.endswith("a1 | 100000\n")
        do(cluster, "schedule", "remove", "weekly")
        wait_for("the run expires",
                 lambda: expired("run", latest) and expired("task", f"{latest}-1"), every=0.3)
