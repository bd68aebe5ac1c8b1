"""Server-sent events: cursors good on every node, through kill -9 of the one that serves."""

import http.client
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest

from backups import backup, by_recovery, by_restore
from event_page import Page
from event_streams import LINES, follow_up, kills, submit
from harness import ROOT, SANITIZED, SLOW, Cluster, sha256, wait_for
from http_client import Api, Description, Follower, Refused, check_versions, url_token
from node_control import data_dir


@pytest.fixture(scope="module")
def api(shared):
    return Api(shared, "n1", keep_alive=True)


def whole(api, path, last_id=None):
    with api.events(path, last_id) as stream:
        return list(stream)


def lines(n):
    return b"".join(b"line %d\n" % i for i in range(n))


# ---- tests with their own cluster, first so that the shared one does not idle beside them ----


def test_a_reload_reaches_readers_that_stand_still():
    """reader-timeout, as for watches over gRPC."""
    with Cluster(nodes=1, agents=1, sets=["reader-timeout=1h"]) as c:
        api = Api(c, "n1", keep_alive=True)
        conf = next(pathlib.Path(c.node("n1")["dir"]).rglob("nodelinkd.conf"))
        text = re.sub(r"reader-timeout = \S+", "reader-timeout = 1s", conf.read_text())
        conf.write_text(text)
        os.kill(c.node("n1")["pid"], signal.SIGHUP)
        task = submit(api, "yes 0123456789abcdef | head -c 30000000", agent="a1")
        s = api.socket()
        s.sendall(
            f"GET /v1/tasks/{task}/events HTTP/1.1\r\nHost: x\r\n"
            f"Authorization: Bearer {api.token}\r\n\r\n".encode()
        )
        assert s.recv(12) == b"HTTP/1.1 200"
        wait_for("cut off", lambda: b"nodelink_http_streams 0\n" in api.get("/metrics").body, 15)
        s.close()


def test_a_node_that_stops_is_not_the_end_of_a_task(cluster):
    """What it had not told to the end is seen to be incomplete, and says why. The events of
    everything have no end that could be missing."""
    api = Api(cluster, "n1")
    task = submit(api, "echo on; sleep 600", agent="a2")
    paths = (f"/v1/tasks/{task}/events", f"/v1/tasks/{task}/output?follow=true", "/v1/events")
    streams = [api.events(path) for path in paths]
    assert all(stream.response.readline() for stream in streams)
    cluster.terminate("n1")
    for stream in streams[:2]:
        with pytest.raises(http.client.IncompleteRead) as e:
            stream.response.read()
        if stream is streams[0]:
            assert b": failed: this node is stopping; continue on another node\n" in e.value.partial
    streams[2].response.read()


def test_followers_through_kills(cluster):
    """kill -9 of the serving node, again and again: no gap, no duplicate, the same end."""
    n = 2 if SANITIZED else 4
    seconds = 10 * n
    task = submit(Api(cluster, "n1"), LINES % (seconds * 20 * SLOW, 0.05))
    one = Follower(cluster, f"/v1/tasks/{task}/events")
    everything = Follower(cluster, "/v1/events")
    wait_for("both read", lambda: one.events and everything.connects)
    kills(cluster, one, n, one.done.is_set)
    Api(cluster, cluster.leader()).ask("DELETE", f"/v1/tasks/{task}")
    assert one.done.wait(60 * SLOW), one.events[-3:]
    one.check()
    end = one.events[-1][2]
    assert end["state"] in ("cancelled", "completed") and one.connects > n
    assert sha256(one.output()) == end["stdout_sha256"]
    check_versions(one.events)
    follow_up(cluster, everything, task)


@pytest.mark.parametrize("go_back, nodes", [(by_restore, 1), (by_recovery, 3)])
def test_a_cursor_from_before_a_restore_gets_a_gap(tmp_path, go_back, nodes):
    with Cluster(nodes=nodes, agents=1) as c:
        def first_event(cursor, path="/v1/events"):
            with Api(c, "n1").events(f"{path}?cursor={cursor}") as stream:
                return next(iter(stream))

        def events_of_task(cursor):
            with Api(c, "n1").events(f"{task_path}?cursor={cursor}") as stream:
                return list(stream)

        task_path = f"/v1/tasks/{c.submit('a1', 'echo kept')}/events"
        assert events_of_task("")[-1][0] == "end"
        backup(c, tmp_path / "backup")
        c.kill("n1")
        shutil.copytree(data_dir(c, "n1"), tmp_path / "data")
        c.start("n1")
        c.wait_healthy()
        for running in c.names(), ["n1"]:  # the second cursors are from a restored cluster
            event, old, _ = first_event("0-0")
            assert event != "gap" and re.fullmatch(r"\d+-\d+", old)
            old_of_task = first_event("", task_path)[1]
            lost = c.submit("a1", "true")
            for name in running:
                c.kill(name)
            go_back(c, tmp_path)
            c.start("n1")
            wait_for("a1 runs commands", lambda: c.nl("run", "a1", "--", "true").returncode == 0)
            for digits in "", "1000000":  # behind and ahead of the restored log
                event, resumed, gap = first_event(digits + old)
                assert (event, gap["from"], gap["to"]) == ("gap", digits + old, resumed)
                assert "restored" in gap["reason"]
                assert c.nl("run", "a1", "--", "true").returncode == 0
                assert first_event(resumed)[0] != "gap"

                names, cursors, data = zip(*events_of_task(digits + old_of_task))
                assert names == ("gap", "task", "output", "end")
                assert "restored" in data[0]["reason"] and data[2]["data"] == "kept\n"
                for cursor in cursors[:-1]:
                    assert first_event(cursor, task_path)[0] != "gap"
                with pytest.raises(Refused, match="404.*lost in a restore"):
                    first_event(digits + old_of_task, f"/v1/tasks/{lost}/events")


@pytest.mark.skipif(SANITIZED, reason="70,000 changes take minutes")
def test_a_cursor_older_than_what_is_remembered():
    """Never silent: a gap with its ends, then on from the oldest change, or the record as it is."""
    with Cluster(nodes=1, agents=1) as cluster:
        api = Api(cluster, "n1")
        task = submit(api, "sleep 1; echo x")
        with api.events(f"/v1/tasks/{task}/events") as stream:
            events = list(stream)
        first, before_end = events[0][1], events[-2][1]
        # Without a warm-up: on a quiet machine all is done within a second, a busy one gets time.
        args = ("--stream", "--clients", 256, "--count", 34000, "--warmup", 0, "--duration", 180)
        r = cluster.nl("bench", "submit", *args, timeout=200)
        assert r.returncode == 0, r.stderr
        with api.events("/v1/events", "1-1") as stream:
            (gap, at, what), (event, cursor, data) = (e for _, e in zip(range(2), stream))
            assert (gap, event) == ("gap", "task") and what["from"] == "1-1" and what["to"] == at
            assert f"{data['index']}-{data['sequence']}" == cursor
        again = whole(api, f"/v1/tasks/{task}/events", first)
        assert [e for e, _, _ in again] == ["gap", "task", "output", "end"]
        assert again[1][2]["state"] == "completed" and again[2][2]["data"] == "x\n"
        assert [e for e, _, _ in whole(api, f"/v1/tasks/{task}/events", before_end)][-1] == "end"


@pytest.mark.skipif(SANITIZED, reason="a browser beside sanitized nodes is too slow")
@pytest.mark.skipif(not shutil.which("chromium"), reason="no chromium here")
def test_a_browser_through_kills():
    """The same with EventSource itself, in headless Chromium."""
    with Cluster(agents=1, sets=["http-allow-origin=*"]) as cluster:
        task = submit(Api(cluster, "n1"), LINES % (600 * SLOW, 0.05))  # outlasts both kills
        with Page(cluster, task) as page:
            wait_for("the page reads", lambda: len(page.events) > 5, 60)
            kills(cluster, page, 2, page.done.is_set)
            Api(cluster, cluster.leader()).ask("DELETE", f"/v1/tasks/{task}")
            assert page.done.wait(60 * SLOW), page.events[-3:]
            page.check()
            end = page.events[-1][2]
            assert sha256(page.output()) == end["stdout_sha256"]
            check_versions(page.events)
            assert page.connects > 2


@pytest.mark.skipif(SANITIZED, reason="a browser beside sanitized nodes is too slow")
@pytest.mark.skipif(not shutil.which("chromium"), reason="no chromium here")
def test_a_browser_outlasts_the_loss_of_the_quorum():
    """EventSource by itself: a refusal as others get it would be its end."""
    with Cluster(agents=1, sets=["http-allow-origin=*"]) as cluster:
        task = submit(Api(cluster, "n1"), "echo on; sleep 600")
        token = url_token(cluster)
        cluster.kill("n2")
        cluster.kill("n3")
        lost = time.monotonic()
        with Page(cluster, task, alone=True, token=token) as page:
            wait_for("n1 has no answer, for 20 s",
                     lambda: page.errors and time.monotonic() - lost > 20, 60)
            cluster.start("n2")
            cluster.start("n3")
            wait_for("the page reads", lambda: page.events or 2 in page.errors, 60)
            assert 2 not in page.errors
            assert page.events[0][0] == "task"


@pytest.mark.skipif(SANITIZED, reason="a browser beside sanitized nodes is too slow")
@pytest.mark.skipif(not shutil.which("chromium"), reason="no chromium here")
def test_a_page_sends_and_reads_our_headers():
    """Of another origin it may name its request, and see where the task is."""
    with Cluster(nodes=1, agents=1, sets=["http-allow-origin=*"]) as cluster:
        task = submit(Api(cluster, "n1"))
        with Page(cluster, task, submit={"agent": "a1", "cmd": "true", "id": "of-a-page"}) as page:
            reply = lambda: [data for event, _, data in page.events if event == "reply"]
            headers = wait_for("the page has its reply", reply, 60)[0]
    assert headers["location"] == "/v1/tasks/of-a-page"
    assert headers["nodelink-node"] == "n1" and int(headers["nodelink-index"]) > 0


# ---- tests with the shared cluster ----


def test_a_task_from_its_submit_to_its_end(shared, api):
    task = submit(api, LINES % (5, 0.05) + "; echo err >&2; exit 3", agent="a2")
    events = whole(api, f"/v1/tasks/{task}/events")
    for event, _, data in events:
        name = {"task": "Task", "end": "Task", "state": "Change", "output": "Output"}[event]
        Description.of(api).validate(data, name)
    assert events[0][0] == "task" and events[-1][0] == "end"
    assert events[-1][2]["exit_code"] == 3 and events[-1][1].endswith(".end")
    out = "".join(d["data"] for e, _, d in events if e == "output" and d["stream"] == "stdout")
    assert out.encode() == lines(5) and sha256(out.encode()) == events[-1][2]["stdout_sha256"]
    check_versions(events)
    # Behind the end there is nothing: an EventSource stops at 204.
    with pytest.raises(Refused) as e:
        api.events(f"/v1/tasks/{task}/events", events[-1][1])
    assert e.value.status == 204


def test_every_cursor_resumes_on_every_node(shared, api):
    """From each id of the first reading, on each node: exactly the rest."""
    task = submit(api, LINES % (8, 0.05), agent="a3")
    events = whole(api, f"/v1/tasks/{task}/events")

    def data_of(some):
        return [(e, d) for e, _, d in some if e in ("state", "end")], b"".join(
            d["data"].encode() for e, _, d in some if e == "output"
        )

    for n, (_, cursor, _) in enumerate(events[:-1]):
        for node in shared.names():
            rest = whole(Api(shared, node), f"/v1/tasks/{task}/events", cursor)
            assert data_of(rest) == data_of(events[n + 1 :]), (cursor, node)


def test_all_changes_in_order_on_every_node(shared, api):
    start = api.get("/v1/cluster").json()["applied"]
    tasks = [submit(api, agent=f"a{i % 3 + 1}", labels={"batch": "x"}) for i in range(9)]
    ended = lambda t: api.get(f"/v1/tasks/{t}").json()["state"] == "completed"
    wait_for("all ended", lambda: all(ended(t) for t in tasks))
    readings = []
    for node in shared.names():
        seen = []
        with Api(shared, node).events(f"/v1/events?cursor={start}-0&kind=task") as stream:
            for event, cursor, data in stream:
                Description.of(api).validate(data, "Change")
                seen.append((event, cursor, data))
                if [d["state"] for _, _, d in seen].count("completed") == len(tasks):
                    break
        readings.append(seen)
    assert readings[0] == readings[1] == readings[2]
    places = [tuple(map(int, c.split("-"))) for _, c, _ in readings[0]]
    assert places == sorted(set(places))


def test_filters(shared, api):
    start = api.get("/v1/cluster").json()["applied"]
    wanted = submit(api, agent="a2", labels={"role": "x"})
    submit(api, agent="a1", labels={"role": "y"})
    submit(api, agent="a2")
    ended = lambda: api.get(f"/v1/tasks/{wanted}").json()["state"] == "completed"
    wait_for("the first has ended", ended)
    last = submit(api, agent="a3", labels={"role": "x", "last": "1"})
    for query, expected in [
        ("agent=a2&agent=a3&label=role%3Dx&state=completed", [wanted, last]),
        ("label=role%3Dx&state=completed&kind=task", [wanted, last]),
    ]:
        ids = []
        with api.events(f"/v1/events?cursor={start}-0&{query}") as stream:
            for _, _, data in stream:
                assert data["state"] == "completed"
                ids.append(data["id"])
                if data["id"] == last:
                    break
        assert ids == expected


def test_a_new_reader_has_a_cursor_at_once(shared, api):
    with api.events("/v1/events") as stream:
        assert stream.response.readline().startswith(b"id: ")
        cursor = stream.response.readline()
        assert cursor == b"\n"


def test_a_node_waits_for_what_the_cursor_saw(shared, api):
    """A cursor ahead of every node is waited for, and said to be not there yet."""
    ahead = api.get("/v1/cluster").json()["applied"] + 1_000_000
    with pytest.raises(Refused) as e:
        api.events(f"/v1/events?cursor={ahead}-1")
    assert e.value.status == 503


def test_a_reader_that_stands_still_slows_nobody(shared, api):
    task = submit(api, "yes 0123456789abcdef | head -c 30000000", agent="a1")
    s = api.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.sendall(
        f"GET /v1/tasks/{task}/events HTTP/1.1\r\nHost: x\r\n"
        f"Authorization: Bearer {api.token}\r\n\r\n".encode()
    )
    size = 0
    with api.events(f"/v1/tasks/{task}/events", timeout=60) as stream:
        for event, _, data in stream:
            if event == "output":
                assert data["offset"] == size
                size += len(data["data"])
    assert size == 30000000
    s.close()


def test_many_readers_of_one_task(shared, api):
    task = submit(api, "sleep 0.5; " + LINES % (40, 0.02), agent="a2")
    followers = [Follower(shared, f"/v1/tasks/{task}/events", ["n1"]) for _ in range(30)]
    for f in followers:
        assert f.done.wait(60 * SLOW)
        assert f.check().output() == lines(40)


def test_the_lines_of_the_guide_run_as_written(shared):
    text = (ROOT / "docs/guides/automation.md").read_text().split("## Use the HTTP API", 1)[1]
    block = text.split("```sh\n")[1].split("```")[0]
    assert len(block.strip().splitlines()) == 6
    r = subprocess.run(
        ["bash", "-euo", "pipefail", "-O", "expand_aliases", "-c", block],
        env=dict(shared.env, CURL_CA_BUNDLE=str(shared.ca)),
        capture_output=True,
        text=True,
        timeout=60 * SLOW,
    )
    assert r.returncode == 0, r.stdout + r.stderr
    assert '"outcome":"submitted"' in r.stdout and "event: end" in r.stdout
    assert "\n2\n3\n" in r.stdout and "event: agent" in r.stdout
    assert '"openapi":"3.1.0"' in r.stdout
