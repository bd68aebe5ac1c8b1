"""A secret that a task prints reaches only the task's owner and administrators."""

import json
import os
import pathlib
import signal
import subprocess

import pytest
from harness import SLOW, Cluster, contents_below, new_id, wait_for
from http_client import Api
from notifications import add_webhook
from people import People
from webhooks import Receiver

WITHHELD = "may contain a secret, so only the task's owner and administrators can read it"
PW = '"$NODELINK_SECRETS/pw"'


class Secret:
    """A unique value, in a file that ends with a newline."""

    def __init__(self, folder):
        self.text = f"hunter2-{new_id('x')}{new_id('y')}"
        (folder / "pw").write_text(self.text + "\n")
        (folder / "other").write_text("never-printed")
        self.flags = ["--secret", f"other={folder / 'other'}", "--secret", f"pw={folder / 'pw'}"]


@pytest.fixture
def secret(tmp_path):
    return Secret(tmp_path)


@pytest.fixture(scope="module")
def people(shared):
    return People(shared)


def submit(people, secret, command, *flags):
    """Starts a task that the user `operator` owns."""
    r = people.nl("operator", "run", "a1", "--detach", *secret.flags, *flags, "--", command)
    assert r.returncode == 0, r.stderr
    return r.stdout.strip()


def api_of(people, user, node="n1"):
    return Api(people.cluster, node, people.tokens[user])


def wait_until(path):
    return f"while [ ! -e {path} ]; do sleep 0.05; done"


def follow(people, user, task, path):
    """Starts `logs -f`, which writes both streams to a file."""
    env = dict(people.cluster.env, NODELINK_TOKEN=people.tokens[user])
    with path.open("wb") as out:
        return subprocess.Popen([people.cluster.bin / "nodelink", "logs", "-f", task], env=env,
                                stdin=subprocess.DEVNULL, stdout=out, stderr=out)


def read_events(events, until):
    """Returns the output and the reasons of the gaps, as soon as they contain `until`."""
    text = ""
    for kind, _, data in events:
        if kind in ("output", "gap"):
            text += data.get("data") or data["reason"]
        if until in text:
            return text
    raise AssertionError(f"no {until!r} in {text!r}")


def assert_withheld(r, secret):
    assert (r.returncode, r.stdout) == (1, ""), r.stderr
    assert WITHHELD in r.stderr and secret.text not in r.stderr


@pytest.mark.parametrize("stream", ["stdout", "stderr"])
def test_only_the_owner_and_administrators_read_it(shared, people, secret, stream):
    task = submit(people, secret, f'echo "pw=$(cat {PW});" >&{1 if stream == "stdout" else 2}')
    record, whole = shared.wait_task(task), f"pw={secret.text};\n"
    assert record["secret_in_output"] and record[f"{stream}_bytes"] == len(whole)
    assert record["stdout_sha256"] is None and record["stderr_sha256"] is None
    assert "may contain a secret" in people.nl("viewer", "task", "show", task).stdout
    path = f"/v1/tasks/{task}/output?stream={stream}"
    for node in shared.names():
        for user in ("operator", "admin"):
            r = people.nl(user, "logs", task, "--addr", shared.addr(node))
            assert (r.returncode, getattr(r, stream)) == (0, whole)
            assert api_of(people, user, node).get(path).body == whole.encode()
        assert_withheld(people.nl("viewer", "logs", task, "--addr", shared.addr(node)), secret)
        for offset in (0, 6):
            reply = api_of(people, "viewer", node).get(f"{path}&offset={offset}")
            assert reply.status == 403 and WITHHELD in reply.body.decode()
    for flags in (["--from", 6], ["--tail", 1]):
        assert_withheld(people.nl("viewer", "logs", task, *flags), secret)
    r = people.nl("viewer", "logs", task, "-o", "json")
    assert WITHHELD in r.stdout and secret.text not in r.stdout


def test_the_cluster_stores_and_sends_none_of_it(shared, people, secret, tmp_path):
    with Receiver() as receiver:
        flags = ["--notify", add_webhook(shared, receiver, tmp_path), "--notify-output"]
        r = shared.nl("run", "a1,a2", *secret.flags, *flags, "--", f"cat {PW}; exit 3")
        assert r.stdout.count(secret.text) == 2, r.stderr
        data = receiver.wait(1)[0]["data"]
    assert data["outputs"] == ["[output omitted: it may contain a secret]"] * 2
    people.do("backup", tmp_path / "backup")
    stored = [(tmp_path / "backup").read_bytes(), people.do("audit").encode()]
    for node in shared.names():
        stored += contents_below(pathlib.Path(shared.node(node)["dir"])).values()
    assert not any(secret.text.encode() in data for data in stored)
    r = people.nl("viewer", "run", "follow", data["run"])
    assert WITHHELD in r.stderr and secret.text not in r.stdout + r.stderr
    groups = api_of(people, "viewer").get(f"/v1/runs/{data['run']}/results").json()["groups"]
    assert [group["output"] for group in groups] == ["secret"]


def test_the_owner_gets_an_exact_dump(shared, secret, tmp_path):
    """The value lies across the start of what would be the tail."""
    dump = os.urandom(3 << 20) + secret.text.encode() + os.urandom((64 << 10) - 10)
    (tmp_path / "dump").write_bytes(dump)
    r = shared.nl("run", "a1", *secret.flags, "--", f"cat {tmp_path / 'dump'}", text=False)
    assert r.returncode == 0 and r.stdout == dump
    r = shared.nl("run", "a1,a2", *secret.flags, "--output-dir", tmp_path / "out", "--",
                  f"cat {tmp_path / 'dump'}")
    assert r.returncode == 0, r.stderr
    assert list(contents_below(tmp_path / "out").values()).count(dump) == 2
    r = shared.nl("run", "a1", "-o", "json", *secret.flags, "--", f"cat {PW}")
    record = json.loads(r.stdout)
    assert record["output_complete"] and record["stdout"] == secret.text + "\n"


def test_unreadable_output_does_not_replace_saved_files(shared, people, secret, tmp_path):
    saved = tmp_path / "saved"
    run = people.do("run", "a1,a2", "--batch", "2", "--detach", *secret.flags, "--", f"cat {PW}")
    follow_into = ["run", "follow", run.strip(), "--output-dir"]
    people.do(*follow_into, saved)
    r = people.nl("viewer", *follow_into, saved)
    assert r.returncode == 1 and "output of a2, so its earlier files" in r.stderr, r.stderr
    assert {p.name: p.read_text() for p in saved.iterdir()} == dict.fromkeys(
        ["a1", "a2"], secret.text + "\n")
    for _ in range(2):  # an empty file is not worth keeping
        assert people.nl("viewer", *follow_into, tmp_path / "new").returncode == 1


def test_a_follower_gets_no_half_of_a_value(shared, people, secret, tmp_path):
    second, end, half = tmp_path / "second", tmp_path / "end", secret.text[:12]
    task = submit(people, secret, f'printf "pw=%s" "$(head -c 12 {PW})"; {wait_until(second)}; '
                  f"tail -c +13 {PW}; {wait_until(end)}")
    seen = {user: tmp_path / user for user in ("viewer", "operator")}
    followers = [follow(people, user, task, path) for user, path in seen.items()]
    path = f"/v1/tasks/{task}/events"
    try:
        # Event streams on one node share their source, unless their rights differ.
        with api_of(people, "admin").events(path) as all_of_it:
            assert read_events(all_of_it, half) == f"pw={half}"
            with api_of(people, "viewer").events(path) as some:
                assert read_events(some, "pw=") == "pw="
                wait_for("the owner's output", lambda: half in seen["operator"].read_text())
                wait_for("the viewer's output", lambda: "pw=" in seen["viewer"].read_text())
                assert people.nl("viewer", "logs", task).stdout == "pw="
                assert people.nl("viewer", "logs", task, "--from", 5).stdout == ""
                second.touch()
                assert read_events(some, WITHHELD) == f"the output {WITHHELD}"
                with api_of(people, "viewer").events(path) as late:
                    assert read_events(late, WITHHELD) == f"the output {WITHHELD}"
            assert read_events(all_of_it, "\n") == secret.text[12:] + "\n"
        wait_for("the notice", lambda: WITHHELD in seen["viewer"].read_text())
        for node in shared.names():
            assert_withheld(people.nl("viewer", "logs", task, "--addr", shared.addr(node)), secret)
        assert_withheld(people.nl("viewer", "logs", task, "--tail", 1), secret)
    finally:
        second.touch()
        end.touch()
        codes = [follower.wait(30 * SLOW) for follower in followers]
    assert codes == [1, 0]
    assert seen["operator"].read_text() == f"pw={secret.text}\n"
    assert seen["viewer"].read_text() == f"pw=nodelink: task {task}: the output {WITHHELD}\n"


def test_output_without_a_value_stays_readable(shared, people, secret, tmp_path):
    """It ends like the start of a value, and contains a value that is too short to count."""
    (tmp_path / "pin").write_text("12345")
    task = submit(people, secret, f'printf "12345 hunter2"; {wait_until(tmp_path / "end")}',
                  "--secret", f"pin={tmp_path / 'pin'}")
    follower = follow(people, "viewer", task, tmp_path / "seen")
    try:
        wait_for("the output", lambda: (tmp_path / "seen").read_text() == "12345 ")
    finally:
        (tmp_path / "end").touch()
    assert follower.wait(30 * SLOW) == 0
    assert (tmp_path / "seen").read_text() == "12345 hunter2"
    record = shared.wait_task(task)
    assert not record["secret_in_output"] and record["stdout_sha256"] is not None
    assert people.nl("viewer", "logs", task).stdout == "12345 hunter2"


def test_each_attempt_is_judged_by_itself(shared, people, secret):
    command = f'[ "$NODELINK_ATTEMPT" = 2 ] || {{ cat {PW}; exit 1; }}; echo fine'
    task = submit(people, secret, command, "--attempts", 2, "--retry-on", "exit")
    assert shared.wait_task(task)["state"] == "completed"
    assert people.nl("viewer", "logs", task).stdout == "fine\n"
    assert_withheld(people.nl("viewer", "logs", task, "--attempt", 1), secret)
    assert people.nl("operator", "logs", task, "--attempt", 1).stdout == secret.text + "\n"


def test_a_former_administrator_stops_getting_it(people, secret, tmp_path):
    people.tokens["former"] = people.user("former", "admin")
    task = submit(people, secret, f"cat {PW}; {wait_until(tmp_path / 'go')}; cat {PW}")
    follower = follow(people, "former", task, tmp_path / "seen")
    try:
        wait_for("the output", lambda: secret.text in (tmp_path / "seen").read_text())
        people.do("user", "set", "former", "--role", "viewer")
        wait_for("the notice", lambda: WITHHELD in (tmp_path / "seen").read_text())
    finally:
        (tmp_path / "go").touch()
    assert follower.wait(30 * SLOW) == 1
    assert (tmp_path / "seen").read_text().count(secret.text) == 1


def test_terminals_and_their_recordings(secret, tmp_path):
    (tmp_path / "pw").write_text(f"first line\n{secret.text}\n")
    with Cluster(nodes=1, agents=2, sets=["record-sessions=true"]) as cluster:
        people = People(cluster)
        people.tokens["colleague"] = people.user("colleague", "web-ops")
        task = submit(people, secret, f"cat {PW}", "-t")
        assert cluster.wait_task(task)["secret_in_output"]
        assert_withheld(people.nl("colleague", "logs", task), secret)
        assert secret.text in people.nl("operator", "session", "recording", task).stdout
        r = people.nl("colleague", "session", "recording", task)
        assert r.returncode != 0 and "may contain a secret" in r.stderr
        fetched = cluster.json("task", "list", "--limit", 1)[0]["id"]
        r = people.nl("colleague", "logs", fetched)
        assert fetched != task and r.stdout == "" and "may contain a secret" in r.stderr


def test_restarts_and_a_missing_host(secret, tmp_path):
    with Cluster(nodes=1, agents=2) as cluster:
        people, state = People(cluster), pathlib.Path(cluster.agent("a1")["dir"])
        ended = submit(people, secret, f"cat {PW}")
        cluster.wait_task(ended)
        running = submit(people, secret, f"cat {PW}; {wait_until(tmp_path / 'never')}")
        wait_for("the output", lambda: secret.text in cluster.nl("logs", running).stdout)
        cluster.kill("a1")
        cluster.start("a1")
        wait_for("the agent", lambda: secret.text in cluster.nl("logs", running).stdout)
        assert_withheld(people.nl("viewer", "logs", running), secret)

        def crash():
            cluster.kill("a1")
            os.kill(int((state / "supervisor.pid").read_text()), signal.SIGKILL)
            wait_for("the node's notice", lambda: "a1" not in cluster.owners())

        crash()
        assert_withheld(people.nl("viewer", "logs", ended), secret)
        r = people.nl("operator", "logs", ended)
        assert (r.returncode, r.stdout) == (1, "") and "not connected" in r.stderr
        cluster.start("a1")
        assert cluster.wait_task(running)["secret_in_output"]
        for task in (ended, running):
            assert_withheld(people.nl("viewer", "logs", task), secret)
            assert people.nl("operator", "logs", task).stdout == secret.text + "\n"
        assert secret.text.encode() not in (state / "journal").read_bytes()

        (state / "spool" / f"{ended}.1" / "stdout").unlink()
        r = people.nl("operator", "logs", ended, "-o", "json")
        assert r.returncode == 1
        assert "only the host stored it" in json.loads(r.stdout.splitlines()[0])["reason"]


def test_logs_fails_when_the_host_has_deleted_the_only_copy(secret):
    with Cluster(nodes=1, agents=1, agent_sets=["spool-keep=1s"]) as c:
        task = c.nl("run", "a1", "--detach", *secret.flags, "--",
                    'cat "$NODELINK_SECRETS/pw"').stdout.strip()
        c.wait_task(task)

        def read_nothing():
            r = c.nl("logs", task)
            return r if r.stdout == "" else None

        r = wait_for("the deletion", read_nothing)
        assert r.returncode == 1 and "only the host stored it" in r.stderr, r.stderr
