"""Notifications: targets, events, failed deliveries, and the secrecy of URLs and keys."""

import json
import pathlib
import re
import ssl
import threading

import pytest

from backups import backup, restore, set_aside
from harness import Cluster, contents_below, wait_for
from http_client import Api
from node_control import config_of
from notifications import YEARLY, add_webhook, do, run_schedule, status, wait_status
from openssl_certs import make_ca, make_cert
from webhooks import Receiver, new_key


@pytest.fixture(scope="module")
def one():
    with Cluster(nodes=1, agents=2, sets=["log-level=debug"]) as cluster:
        yield cluster


@pytest.fixture
def receiver():
    with Receiver() as r:
        yield r


def fail_a_run(cluster, target):
    do(cluster, "run", "a1", "--notify", target, "--", "false", code=1)


def test_a_schedule_reports_failures_and_its_recovery(one, receiver, tmp_path):
    target, fixed = add_webhook(one, receiver, tmp_path), tmp_path / "fixed"
    assert "Delivered test message" in do(one, "notify", "test", target)
    do(one, "schedule", "add", "nightly", "a1", *YEARLY, "--notify", target, "--notify-after", 2,
       "--", f"test -e {fixed}")
    assert f"{target}; after 2 failures in a row" in do(one, "schedule", "show", "nightly")
    assert Api(one, "n1").get("/v1/schedules/nightly").json()["notify"]["targets"] == [target]
    runs = [run_schedule(one, "nightly") for _ in range(2)]
    fixed.touch()
    runs.append(run_schedule(one, "nightly"))

    assert receiver.types(3) == ["test", "schedule.failed", "schedule.recovered"]
    _, failed, recovered = receiver.events()
    reason = f"run {runs[1]} failed on 1 of 1 agents"
    assert failed["data"] == {
        "cluster": one.status()["cluster"], "schedule": "nightly", "run": runs[1], "retry_of": "",
        "node": "", "reason": reason, "consecutive_failures": 2, "agent_count": 1, "agents": ["a1"],
        "text": f"Schedule nightly failed 2 times in a row: {reason} (a1: exit code 1)",
        "causes": ["exit code 1"], "url": failed["data"]["url"]}
    assert re.fullmatch(rf"https?://[^/]+/#/runs/{runs[1]}", failed["data"]["url"])
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", failed["timestamp"])
    assert recovered["data"]["run"] == runs[2]
    wait_status(one, target, state="ok", pending=0, delivered_total=3)
    assert "used by schedule nightly" in do(one, "notify", "remove", target, code=1)
    do(one, "schedule", "remove", "nightly")
    do(one, "notify", "remove", target)


def test_failed_deliveries_are_visible_and_secrets_are_not(one, receiver, tmp_path):
    target, api = add_webhook(one, receiver, tmp_path), Api(one, "n1")
    receiver.answers(410)
    fail_a_run(one, target)
    assert "HTTP status 410" in wait_status(one, target, state="failing", failed=1)["error"]
    (message,) = api.get(f"/v1/notifications?state=failed&target={target}").json()["notifications"]
    assert (message["id"], message["type"]) == (receiver.requests[0].id, "run.failed")
    assert api.get("/v1/cluster").json()["notifications"] == {
        "targets_failing": 1, "pending": 0, "failed": 1}
    assert "nodelink notify list" in one.nl("status").stdout
    metrics = api.get("/metrics").body.decode()
    assert 'nodelink_notifications{state="failed"} 1\n' in metrics
    assert 'nodelink_notify_targets{state="failing"} 1\n' in metrics

    shown = [do(one, "notify", *args) for args in (["list"], ["show", target], ["history"])]
    assert all("HTTP status 410" in text for text in shown)
    shown += [do(one, "audit"), api.get("/v1/notify-targets").body.decode()]
    stored = backup(one, tmp_path / "backup").read_bytes()
    stored += b"".join(data for p, data in contents_below(one.dir).items() if "spool" not in str(p))
    assert target.encode() in stored
    for secret in (receiver.secret, receiver.key.removeprefix("whsec_")):
        assert secret not in "".join(shown) and secret.encode() not in stored

    receiver.answers(200)
    assert one.json("notify", "retry", target)["count"] == 1
    wait_status(one, target, state="ok", failed=0, delivered_total=1)
    assert receiver.types(1) == ["run.failed"] and receiver.requests[1].id == message["id"]
    do(one, "notify", "remove", target)


def test_failed_deliveries_are_cleared_or_sent_again(one, receiver, tmp_path):
    target = add_webhook(one, receiver, tmp_path)
    receiver.answers(410)
    fail_a_run(one, target)
    wait_status(one, target, failed=1)
    assert one.json("notify", "clear", target)["count"] == 1
    assert status(one, target)["failed"] == 0
    fail_a_run(one, target)
    wait_status(one, target, failed=1)
    receiver.answers(200)
    assert Api(one, "n1").ask("POST", f"/v1/notify-targets/{target}/retry").json()["count"] == 1
    wait_status(one, target, state="ok", failed=0, delivered_total=1)
    cleared, failed, retried = (request.id for request in receiver.requests)
    assert cleared != failed == retried
    do(one, "notify", "remove", target)


def test_a_job_receives_the_event(one, tmp_path):
    out = tmp_path / "event"
    do(one, "job", "set", "page", "--",
       f'printf "%s\\n" "$NODELINK_EVENT_TYPE" "$NODELINK_EVENT_ID" "$NODELINK_EVENT" >{out}')
    do(one, "notify", "add", "pager", "--job", "page", "--on", "a2")
    fail_a_run(one, "pager")
    wait_status(one, "pager", delivered_total=1)
    (message,) = one.json("notify", "history", "pager")
    kind, message_id, body = out.read_text().splitlines()
    assert (kind, message_id) == ("run.failed", message["id"])
    assert json.loads(body)["data"]["agents"] == ["a1"]
    assert one.task(message["task"])["agent"] == "a2"
    do(one, "notify", "remove", "pager")


def test_the_http_api_accepts_what_it_returns(one, receiver):
    api, path = Api(one, "n1"), "/v1/notify-targets/api"

    def put(body, query=""):
        reply = api.ask("PUT", path + query, body).json()
        return {key for key in ("existed", "changed", "url_changed", "key_changed") if reply[key]}

    body = {"kind": "webhook", "url": receiver.url, "key": receiver.key, "watch_agents": True,
            "agent_labels": {"zone": "eu"}, "group_wait_ms": 5000}
    assert put(body, "?dry-run=true") == {"changed", "url_changed", "key_changed"}
    assert api.get(path).status == 404
    put(body)
    assert put(body) == put(api.get(path).json()) == {"existed"}
    second = new_key()
    assert put(dict(body, url="", key=f"{receiver.key}\n{second}")) == {
        "existed", "changed", "key_changed"}
    assert put({"kind": "webhook"}) == {"existed", "changed"}
    test = api.ask("POST", f"{path}/test").json()["id"]
    assert receiver.types(1) == ["test"]
    assert receiver.requests[0].id == test and receiver.requests[0].signed_with(second)
    assert api.ask("POST", f"{path}/clear").json()["count"] == 0
    assert [api.ask("DELETE", path).status for _ in range(2)] == [200, 404]


URL, KEY = "https://127.0.0.1/hidden", new_key()
INVALID = [
    ({}, "kind must be"),
    ({"kind": "slack"}, "needs a URL"),
    ({"kind": "slack", "url": "hidden"}, "is not of the form"),
    ({"kind": "slack", "url": "file:///hidden"}, "is not of the form"),
    ({"kind": "slack", "url": "https://127.0.0.1/hidden\nX: y"}, "is not of the form"),
    ({"kind": "slack", "url": "http://receiver.invalid/hidden"}, "does not use TLS"),
    ({"kind": "slack", "url": URL + "x" * 5000}, "1 to 4096 bytes"),
    ({"kind": "slack", "url": URL, "key": KEY}, "cannot have a key"),
    ({"kind": "slack", "url": URL, "ca": "x"}, "PEM certificates"),
    ({"kind": "slack", "url": URL, "agent_labels": {"a": "b"}}, "unless the target watches"),
    ({"kind": "slack", "url": URL, "group_wait_ms": 10**7}, "at most one hour"),
    ({"kind": "slack", "url": URL, "name": "other"}, "cannot be renamed"),
    ({"kind": "webhook", "url": URL}, "needs a signing key"),
    ({"kind": "webhook", "url": URL, "key": "whsec_hidden00"}, "24 to 64 bytes"),
    ({"kind": "webhook", "url": URL, "key": " ".join([KEY] * 3)}, "or two such keys"),
    ({"kind": "job", "job": "nosuch"}, "needs a saved job, and a selector"),
    ({"kind": "job", "job": "nosuch", "selection": "*"}, "no job is called nosuch"),
    ('{"url": "https://127.0.0.1/hidden', "not JSON"),
]


def test_invalid_targets_are_refused_without_quoting_secrets(one):
    api = Api(one, "n1")
    for body, message in INVALID:
        reply = api.ask("PUT", "/v1/notify-targets/bad?dry-run=true", body)
        assert reply.status == 400 and message in reply.body.decode(), (body, reply.body)
        assert b"hidden" not in reply.body
    for flag in ("--url", "--url-file"):
        assert "hidden" not in do(one, "notify", "add", "bad", "--kind", "slack", flag, URL, code=2)
    assert "hidden" not in do(one, "audit")
    unknown = "no notification target is called 'nosuch'"
    assert unknown in do(one, "run", "a1", "--notify", "nosuch", "--", "true", code=125)
    add = ["schedule", "add", "bad", "a1", *YEARLY]
    assert unknown in do(one, *add, "--notify", "nosuch", "--", "true", code=1)
    assert "--notify is missing" in do(one, *add, "--notify-once", "--", "true", code=2)


def test_a_retry_of_a_rollout_reports_the_recovery(one, receiver, tmp_path):
    target, fixed = add_webhook(one, receiver, tmp_path), tmp_path / "fixed"
    do(one, "run", "--all", "--batch", 1, "--stop-after", 1, "--notify", target, "--",
       f"test -e {fixed}", code=1)
    run = receiver.wait(1)[0]["data"]["run"]
    fixed.touch()
    do(one, "run", "--retry-failed", run)
    assert receiver.types(2) == ["run.failed", "run.recovered"]
    assert receiver.events()[1]["data"]["retry_of"] == run
    do(one, "notify", "remove", target)


def test_a_schedule_whose_owner_was_removed_is_reported_to_slack(one, receiver):
    do(one, "notify", "add", "slack", "--kind", "slack", "--url-file", "-", input=receiver.url)
    user = "<!channel>&olga"
    do(one, "user", "add", user, "--role", "operator")
    token = one.nl("token", "create", "--user", user).stdout.strip()
    do(one, "schedule", "add", "hers", "a1", "--every", "1s", "--notify", "slack", "--notify-once",
       "--", "true", env={"NODELINK_TOKEN": token})
    do(one, "user", "remove", user)
    request = wait_for("a message", lambda: receiver.requests)[0]
    assert request.json["text"].startswith(f"[{one.status()['cluster']}] Schedule hers failed: ")
    assert "user &lt;!channel&gt;&amp;olga, was removed" in request.json["text"]
    assert "webhook-signature" not in request.headers
    do(one, "schedule", "remove", "hers")
    do(one, "notify", "remove", "slack")


def test_a_silent_receiver_delays_only_its_own_messages(one, receiver, tmp_path):
    release = threading.Event()
    with Receiver() as silent:
        silent.answer = lambda request: (release.wait() and 0, {})
        stuck, working = (add_webhook(one, r, tmp_path) for r in (silent, receiver))
        try:
            for _ in range(3):
                do(one, "run", "a1", "--notify", stuck, "--notify", working, "--", "false", code=1)
            assert receiver.types(3) == ["run.failed"] * 3
            assert status(one, stuck)["pending"] == 3
        finally:
            silent.answers(429, Retry_After=3600)
            release.set()
        now = wait_status(one, stuck, error="the receiver answered with HTTP status 429")
        assert now["retry_ms"] - now["last_attempt_ms"] == 3600000
        silent.answers(307, Location=receiver.url)
        assert "redirects are not followed" in do(one, "notify", "test", stuck, code=1)
        silent.answers(200)
        do(one, "notify", "retry", stuck)
        assert silent.wait(3) == receiver.events()
    assert "no answer from the receiver" in do(one, "notify", "test", stuck, code=1)
    do(one, "notify", "remove", stuck)
    do(one, "notify", "remove", working)


def test_https_needs_a_trusted_certificate(one, tmp_path):
    make_ca(tmp_path, "ca")
    make_cert(tmp_path, "receiver")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "receiver.pem", tmp_path / "receiver.key")
    with Receiver(tls) as receiver:
        target = add_webhook(one, receiver, tmp_path)
        assert "certificate" in do(one, "notify", "test", target, code=1)
        do(one, "notify", "add", target, "--kind", "webhook", "--ca-file", tmp_path / "ca.pem")
        do(one, "notify", "test", target)
        assert receiver.types(1) == ["test"]
    do(one, "notify", "remove", target)


def test_a_failing_job_is_retried_on_another_agent_and_causes_no_loop(one, tmp_path):
    fixed = tmp_path / "fixed"
    do(one, "job", "set", "flaky", "--", f"test -e {fixed} || {{ touch {fixed}; false; }}")
    do(one, "notify", "add", "flaky", "--job", "flaky", "--on", "a*")
    for agent in ("a1", "a2"):
        do(one, "agent", "pause", agent)
    assert "no agent that may run the job" in do(one, "notify", "test", "flaky", code=1)
    for agent in ("a1", "a2"):
        do(one, "agent", "resume", agent)
    fail_a_run(one, "flaky")
    wait_status(one, "flaky", delivered_total=1, pending=0)
    assert [(m["type"], m["attempts"]) for m in one.json("notify", "history", "flaky")] == [
        ("run.failed", 2), ("test", 1)]
    lines = [x for x in one.json("audit") if x.get("job") == "flaky" and x.get("step") == "notify"]
    assert sorted((x["agent"], x["actor"]) for x in lines) == [("a1", "cluster"), ("a2", "cluster")]
    assert "target flaky would" in do(one, "job", "remove", "flaky", code=1)
    removed = one.nl("job", "remove", "flaky", "--no-warn", "broken-dependent")
    assert removed.returncode == 0 and "note: job flaky: target flaky would" in removed.stderr
    assert "no job is called flaky" in do(one, "notify", "test", "flaky", code=1)
    do(one, "notify", "remove", "flaky")


def test_a_restore_holds_messages_and_another_secret_cannot_open_the_url(receiver, tmp_path):
    with Cluster(nodes=1, agents=1) as cluster:
        receiver.answers(503)
        target = add_webhook(cluster, receiver, tmp_path)
        fail_a_run(cluster, target)
        wait_status(cluster, target, state="failing")
        file = backup(cluster, tmp_path / "backup")
        cluster.kill("n1")
        set_aside(cluster, "n1")
        config = pathlib.Path(config_of(cluster, "n1")).read_text()
        pathlib.Path(re.search(r"cluster-secret-file *= *(\S+)", config)[1]).write_text("x" * 64)
        restore(cluster, "n1", file)
        receiver.answers(200)
        cluster.start("n1")
        wait_for("the node answers", lambda: cluster.nl("notify", "list").returncode == 0)

        held = Api(cluster, "n1").get("/v1/hold").json()["held"]
        assert [(x["kind"], x["id"]) for x in held] == [("target", target)]
        assert "another cluster secret" in do(cluster, "notify", "test", target, code=1)
        assert "needs a URL, because" in do(
            cluster, "notify", "add", target, "--kind", "webhook", code=1)
        add_webhook(cluster, receiver, tmp_path, name=target)
        do(cluster, "notify", "test", target)
        wait_status(cluster, target, state="held", pending=1)
        do(cluster, "hold", "release")
        assert receiver.types(2) == ["test", "run.failed"]
        assert receiver.requests[-1].id == receiver.requests[0].id
