"""A reader that falls behind never takes a new task or run with the same id for its own."""

import contextlib
import queue
import signal

import grpc
import pytest

from backups import backup, by_restore
from harness import SLOW, Cluster, stubs, wait_for
from http_client import Api
from run_helpers import show, wait_run

SECOND = "yes second | head -n 1000"
WINDOW = 4 << 20  # how far a node may be ahead of a reader


@pytest.fixture
def cluster():
    sets = ["retention-time=1s", "retention-failed-time=1s", "reader-timeout=10m"]
    with Cluster(nodes=1, agents=2, sets=sets) as c:
        yield c


def wait_until_pruned(cluster):
    wait_for("the records are pruned", lambda: not cluster.json("task", "list")
             and not cluster.json("run", "list"), 60)


def until_exists(path):
    return f"until [ -e {path} ]; do sleep 0.05; done"


@contextlib.contextmanager
def frozen_reader(cluster, *args):
    """Starts a client, and stops it once it has printed a line."""
    with cluster.spawn(*args, bufsize=0) as reader:
        try:
            assert b"first" in reader.stdout.readline()
            reader.send_signal(signal.SIGSTOP)
            yield reader
        finally:
            reader.kill()


def restart_node(cluster):
    cluster.kill("n1")
    cluster.start("n1")
    cluster.wait_healthy()


def assert_unknown(reader):
    reader.send_signal(signal.SIGCONT)
    output, errors = reader.communicate(timeout=30 * SLOW)
    assert b"second" not in output, output[-100:]
    assert reader.returncode == 127 and b"has its id" in errors, errors


@pytest.mark.parametrize("client", ["run", "logs"])
def test_a_reconnecting_reader_of_a_task(cluster, tmp_path, client):
    first = f"echo first; {until_exists(tmp_path / 'go')}; exit 3"
    args = ["run", "a1", "--task-id=t", "--patience=10m", "--", first]
    if client == "logs":
        args = ["logs", "-f", cluster.submit("a1", first, options=["--task-id=t"]),
                "--patience=10m"]
    with frozen_reader(cluster, *args) as reader:
        restart_node(cluster)
        (tmp_path / "go").touch()
        wait_until_pruned(cluster)
        cluster.submit("a2", f"{SECOND}; sleep 600", options=["--task-id=t"])
        assert_unknown(reader)


@pytest.mark.parametrize("client, batch", [(["run", "follow"], 1), (["logs", "-f"], 2)])
def test_a_reconnecting_reader_of_a_run(cluster, tmp_path, client, batch):
    def start(command):
        r = cluster.nl("run", "--all", f"--batch={batch}", "--idempotency-key=k", "--detach", "--",
                       command)
        assert r.returncode == 0, r.stderr
        return r.stdout.strip()

    run = start(f"echo first; {until_exists(tmp_path / 'go')}")
    with frozen_reader(cluster, *client, run, "--patience=10m") as reader:
        restart_node(cluster)
        (tmp_path / "go").touch()
        wait_until_pruned(cluster)
        assert start(f"{SECOND}; sleep 600") == run
        assert_unknown(reader)


def test_the_node_ends_the_stream_of_a_stalled_reader(cluster, tmp_path):
    """The node checked the reader's permissions only for the first task."""
    messages = stubs()["control"]
    cluster.submit("a1", f"head -c {WINDOW + (1 << 20)} /dev/zero; {until_exists(tmp_path / 'go')}",
                   options=["--task-id=t"])
    requests = queue.Queue()
    requests.put(messages.WatchTaskRequest(task_id="t", output=True, reports_progress=True))
    with cluster.channel("n1") as channel:
        watch = channel.stream_stream("/nodelink.v1.ControlService/WatchTask",
                                      messages.WatchTaskRequest.SerializeToString,
                                      messages.WatchTaskEvent.FromString)
        events = watch(iter(requests.get, None), timeout=120 * SLOW,
                       metadata=[("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}")])
        received = 0
        while received < WINDOW:
            received += len(next(events).stdout)
        (tmp_path / "go").touch()
        wait_until_pruned(cluster)
        cluster.submit("a2", f"{SECOND}; sleep 600", options=["--task-id=t"])
        requests.put(messages.WatchTaskRequest(stdout_offset=received))
        requests.put(None)
        with pytest.raises(grpc.RpcError):
            for event in events:
                assert event.task.spec.agent_id != "a2"
        assert events.code() == grpc.StatusCode.NOT_FOUND, events.details()


def test_a_cursor_of_the_earlier_task_is_refused(cluster, tmp_path):
    api = Api(cluster, "n1")
    cluster.submit("a1", f"echo first; {until_exists(tmp_path / 'go')}", options=["--task-id=t"])
    with api.events("/v1/tasks/t/events") as stream:
        _, cursor, _ = next(iter(stream))
    (tmp_path / "go").touch()
    wait_until_pruned(cluster)
    cluster.submit("a2", f"{SECOND}; sleep 600", options=["--task-id=t"])
    reply = api.get(f"/v1/tasks/t/events?cursor={cursor}")
    assert reply.status == 409 and "has its id" in reply.json()["error"]["message"]


@pytest.mark.parametrize("client", ["run follow {}", "logs -f {}", "logs -f {}-2"])
def test_a_task_that_a_restored_run_creates_again_is_the_same(tmp_path, client):
    command = ("[ $NODELINK_AGENT_ID = a1 ] && exit; "
               f"echo first; {until_exists(tmp_path / 'go')}; echo last")
    with Cluster(nodes=1, agents=2) as c:
        def start_second_task():
            assert c.nl("run", "resume", run).returncode == 0
            wait_for("the second task", lambda: c.nl("task", "show", f"{run}-2").returncode == 0)

        run = c.nl("run", "--all", "--batch=1", "--pause=ask", "-d", "--", command).stdout.strip()
        wait_for("the pause", lambda: show(c, run)["state"] == "paused")
        backup(c, tmp_path / "backup")
        start_second_task()
        with frozen_reader(c, *client.format(run).split(), "--patience=10m") as reader:
            c.kill("n1")
            by_restore(c, tmp_path)
            c.start("n1")
            wait_for("the agents", lambda: c.nl("run", "--all", "--", "true").returncode == 0)
            start_second_task()
            (tmp_path / "go").touch()
            wait_run(c, run, "completed")
            reader.send_signal(signal.SIGCONT)
            output, errors = reader.communicate(timeout=30 * SLOW)
            assert reader.returncode == 0 and output.endswith(b"last\n"), errors
