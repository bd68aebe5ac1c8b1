"""SubmitTasks: many submits on one stream, each with an answer of its own."""

import os
import signal

import grpc
import pytest

from harness import Cluster, new_id
from submit_stream import Stream

OK, INVALID, NOT_FOUND, EXISTS = 0, 3, 5, 6


@pytest.fixture
def cluster():
    """Not shared: the tests leave thousands of tasks waiting for the agent `absent`."""
    with Cluster(nodes=3, agents=1) as c:
        assert c.nl("agent", "token", "create", "absent").returncode == 0
        yield c


def other_than_leader(cluster):
    leader = cluster.leader()
    return next(n for n in cluster.names() if n != leader)


def test_each_request_has_its_answer(cluster):
    """P1, P8, P13: the same outcomes as SubmitTask's, one answer for each request."""
    node = other_than_leader(cluster)
    s = Stream(cluster, node)
    ids = [new_id() for _ in range(3000)]
    for task_id in ids:
        s.submit(task_id, agent="absent", wait_ms=600000)
    s.wait(len(ids))
    assert sorted(s.answers) == sorted(ids)
    assert all(len(a) == 1 and a[0].code == OK for a in s.answers.values())
    assert max(a[0].reply.header.index for a in s.answers.values()) > 0
    for task_id in (ids[0], ids[-1]):
        assert cluster.task(task_id)["state"] == "pending"

    s.submit(ids[0], agent="absent", wait_ms=600000)  # again: the same task
    s.wait(len(ids) + 1)
    assert s.answers[ids[0]][1].code == OK and s.answers[ids[0]][1].reply.existed
    s.submit(ids[0], agent="absent", cmd="false", wait_ms=600000)
    s.wait(len(ids) + 2)
    assert s.answers[ids[0]][2].code == EXISTS
    s.submit("unknown-agent-task", agent="nobody")
    s.submit("no-command", cmd="")
    s.submit("", cmd="true")
    s.wait(len(ids) + 5)
    assert s.answers["unknown-agent-task"][0].code == NOT_FOUND
    assert s.answers["no-command"][0].code == INVALID and s.answers["no-command"][0].error
    assert s.answers[""][0].code == INVALID
    # The stream survives all of that; a task on it runs like any other.
    good = new_id()
    s.submit(good, cmd="exit 3")
    s.wait(len(ids) + 6)
    assert s.answers[good][0].code == OK
    assert cluster.wait_task(good)["exit_code"] == 3
    s.end()
    assert s.call.code() == grpc.StatusCode.OK


def test_half_close_waits_for_answers(cluster):
    s = Stream(cluster, cluster.leader())
    ids = [new_id() for _ in range(500)]
    for task_id in ids:
        s.submit(task_id, agent="absent", wait_ms=600000)
    s.end()  # right behind the last request
    assert sorted(s.answers) == sorted(ids)


def test_credential(cluster):
    s = Stream(cluster, cluster.leader(), token="wrong")
    s.thread.join(30)
    assert s.error.code() == grpc.StatusCode.UNAUTHENTICATED


def test_cancelled_stream_leaves_the_node_well(cluster):
    """What was under way happens or not; the node goes on. Nothing is freed too early (ASan)."""
    node = other_than_leader(cluster)
    for _ in range(20):
        s = Stream(cluster, node)
        ids = [new_id() for _ in range(200)]
        for task_id in ids:
            s.submit(task_id, agent="absent", wait_ms=600000)
        s.wait(1)
        s.call.cancel()
        s.requests.put(None)
        s.thread.join(30)
        s.channel.close()
    last = Stream(cluster, node)
    last.submit(new_id(), agent="absent", wait_ms=600000)
    last.wait(1)
    last.end()
    cluster.verify()


def test_node_stops_under_a_stream(cluster):
    """A node that stops ends the stream at once and says what that means. Last: it stops a node."""
    node = other_than_leader(cluster)
    s = Stream(cluster, node)
    s.submit(new_id(), agent="absent", wait_ms=600000)
    s.wait(1)
    pid = cluster.node(node)["pid"]
    os.kill(pid, signal.SIGTERM)
    s.thread.join(30)
    assert s.error.code() == grpc.StatusCode.UNAVAILABLE
    assert s.error.details().startswith("unknown: ")
    s.requests.put(None)
