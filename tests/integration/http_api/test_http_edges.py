"""The HTTP API at its limits: lost output, refused watches, readers that left, large events."""

import contextlib
import http.client
import pathlib
import re
import socket
import ssl
import time

import pytest

from harness import SLOW, Cluster, adopted, stubs, wait_for
from http_client import Api
from prometheus import figures

WATCHES = CONNECTIONS = 16
READERS = 15  # the others stay for short requests


@pytest.fixture(scope="module")
def api():
    sets = [f"watches-max={WATCHES}", f"http-connections-max={CONNECTIONS}"]
    sets.append("retention-failed-time=1s")  # the host keeps the output of failures that long
    with Cluster(nodes=1, agents=1, sets=sets, agent_sets=["spool-keep=1s"]) as c:
        api = Api(c, "n1")
        api.cluster = c
        yield api


def submit(api, cmd="", **spec):
    reply = api.ask("POST", "/v1/tasks", dict({"agent": "a1", "cmd": cmd}, **spec))
    assert reply.status == 201, reply.body
    return reply.json()["id"]


def state(api, task):
    return api.get(f"/v1/tasks/{task}").json()["state"]


def open_readers(api, task, n):
    """Sockets that have the head of /output?follow=true."""
    request = f"GET /v1/tasks/{task}/output?follow=true HTTP/1.1\r\nHost: x\r\n"
    request += f"Authorization: Bearer {api.token}\r\n\r\n"
    readers = []
    for _ in range(n):  # one at a time: the node closes a crowd that has not authenticated
        readers.append(s := api.socket())
        s.sendall(request.encode())
        assert s.recv(12) == b"HTTP/1.1 200"
    return readers


def figure(api, name):
    return figures({"url": api.url}).get(name, 0)


def streams(api):
    return figure(api, "nodelink_http_streams")


def test_output_that_is_gone(api):
    """410 with the place to go on at, also to one who follows; the node lives."""
    task = submit(api, "echo hello; exit 1", attempts=2)
    wait_for("it ended", lambda: state(api, task) == "failed")
    path = f"/v1/tasks/{task}/output?attempt=1"
    gone = wait_for(
        "its spool is gone", lambda: (r := api.get(path)).status == 410 and r, 20, every=0.2
    )
    assert gone.json()["error"]["hint"] == "continue at offset=6"
    assert api.get(f"{path}&follow=true").status == 410
    assert api.get(f"{path}&offset=6").body == b""
    assert api.get("/healthz").status == 200


def test_readers_that_left_a_silent_task(api):
    """They give their places back although nothing is written to them."""
    task = submit(api, "sleep 600")
    for _ in range(2):
        for s in open_readers(api, task, READERS):
            s.close()
        wait_for("found gone", lambda: streams(api) == 0, 10, every=0.2)
    api.ask("DELETE", f"/v1/tasks/{task}")


def test_readers_leave_room_for_who_watches_the_node(api):
    """Else a load balancer would take a node with many readers for dead."""
    task = submit(api, "sleep 600")
    readers = open_readers(api, task, READERS)
    wait_for("ready", lambda: api.get("/readyz", timeout=5).status == 200)
    for path in ("/metrics", f"/v1/tasks/{task}"):
        assert api.get(path, timeout=5).status == 200
    for path in ("/v1/events", f"/v1/tasks/{task}/events", f"/v1/tasks/{task}/output"):
        refused = api.get(path, timeout=5)
        assert refused.status == 429 and refused.headers["Retry-After"] == "1"
    for s in readers:
        s.close()
    wait_for("a place", lambda: api.get(f"/v1/tasks/{task}/output").status == 200, 10, every=0.2)
    api.ask("DELETE", f"/v1/tasks/{task}")


def test_an_event_source_is_asked_to_come_back(api):
    """After an error it never would. Programs, and pages that ask by themselves, get the error; the
    figures have it in any case."""
    programs = {"Accept": "text/event-stream"}
    pages = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0"}
    event_source = programs | pages
    assert api.get("/v1/tasks/none/events", headers=event_source).status == 404
    task = submit(api, "sleep 600")
    readers = open_readers(api, task, READERS)
    refused = 'nodelink_http_answers_total{route="/v1/events",code="4xx"}'
    before = figure(api, refused)
    with pytest.raises(http.client.IncompleteRead) as e:
        api.get("/v1/events", headers=event_source)
    assert re.fullmatch(rb"retry: \d+\n: failed: .* limit of open streams\n\n", e.value.partial)
    for headers in (programs, pages):
        assert api.get("/v1/events", headers=headers).status == 429
    assert figure(api, refused) == before + 3
    for s in readers:
        s.close()
    wait_for("found gone", lambda: streams(api) == 0, 10, every=0.2)
    api.ask("DELETE", f"/v1/tasks/{task}")


def test_requests_one_by_one_at_the_limit(api):
    """The last place is taken again as often as it becomes free, though all others are silent."""
    task = submit(api, "sleep 600")
    readers = open_readers(api, task, READERS)
    for _ in range(5):
        assert api.get("/healthz", timeout=3).status == 200
    for s in readers:
        s.close()
    wait_for("found gone", lambda: streams(api) == 0, 10, every=0.2)
    api.ask("DELETE", f"/v1/tasks/{task}")


def test_a_watch_that_is_refused(api):
    """A stream of events that needs one more watch than there may be ends; the node lives."""
    task = submit(api, "sleep 600")
    request = stubs()["control"].WatchTaskRequest(task_id=task)
    stub, channel = api.cluster.stub("n1")
    watches = [stub.WatchTask(request, timeout=60) for _ in range(WATCHES)]
    try:
        assert all(next(w).HasField("task") for w in watches)
        with api.events(f"/v1/tasks/{task}/events") as stream:
            assert [event for event, _, _ in stream] == ["task"]
        assert api.get("/healthz").status == 200
    finally:
        channel.close()
        api.ask("DELETE", f"/v1/tasks/{task}")


def test_a_large_task_has_its_events(api):
    """Its record alone is larger than a stream's queue."""
    task = submit(api, argv=["/bin/true", "x\n" * 50_000, "x\n" * 50_000])
    with api.events(f"/v1/tasks/{task}/events") as stream:
        events = list(stream)
    assert (events[0][0], events[-1][0]) == ("task", "end")
    assert all(cursor.count(".") >= 3 for _, cursor, _ in events), [c for _, c, _ in events]


def test_a_cursor_keeps_up_with_others(api):
    """Else a reader of a quiet task would come back to a place that nobody remembers."""
    task = submit(api, "sleep 600")
    with api.events(f"/v1/tasks/{task}/events", timeout=30) as stream:
        first = int(next(iter(stream))[1].split("-")[0])
        others = [submit(api, "true") for _ in range(10)]
        wait_for("they ended", lambda: all(state(api, t) == "completed" for t in others))
        deadline = time.monotonic() + 30 * SLOW
        while time.monotonic() < deadline:
            line = stream.response.readline().decode()
            if line.startswith("id: ") and int(line[4:].split("-")[0]) >= first + 20:
                break
        else:
            pytest.fail("the cursor stands still")
    api.ask("DELETE", f"/v1/tasks/{task}")


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3],
                         ids=lambda version: version.name)
def test_a_waiting_handshake_does_not_spin(api, version):
    """The client stops before and in the middle of each of its messages, and then continues."""
    node = api.cluster.node("n1")
    stat = pathlib.Path(f"/proc/{node['pid']}/task/{node['pid']}/stat")

    def sleeps():
        return all(stat.read_text().rpartition(") ")[2][0] == "S" for _ in range(100))

    def exchange(step):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return step()
            data = outgoing.read()
            for piece in filter(None, (data[:7], data[7:])):
                wait_for("the node's loop sleeps", sleeps)
                connection.sendall(piece)
            received = connection.recv(1 << 16)
            assert received, "the node has closed the connection"
            incoming.write(received)

    host, port = node["http"].split(":")
    context = ssl.create_default_context(cafile=api.cluster.ca)
    context.maximum_version = version
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname=host)
    with socket.create_connection((host, int(port)), 30 * SLOW) as connection:
        exchange(tls.do_handshake)
        tls.write(b"GET /healthz HTTP/1.1\r\nHost: n1\r\n\r\n")
        assert exchange(tls.read).startswith(b"HTTP/1.1 200")


def test_a_node_stops_while_a_handshake_waits():
    with adopted(), Cluster(nodes=1, agents=0) as cluster:
        host, port = cluster.node("n1")["http"].split(":")
        with socket.create_connection((host, int(port)), 30 * SLOW) as connection:
            assert Api(cluster, "n1").ask("GET", "/healthz").status == 200  # both were accepted
            cluster.terminate("n1")
            assert cluster.exit_code("n1") == 0
            assert connection.recv(1) == b""
