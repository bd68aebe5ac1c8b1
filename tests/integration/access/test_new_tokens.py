"""A token that a node does not know may have been created after the node's last update. The node
therefore rejects a token only after it has caught up with the leader, regardless of other requests
from the same address."""

import contextlib
import json
import os
import signal
import time

import grpc
import pytest

from harness import SLOW, Cluster, new_id, stubs, wait_for
from http_client import Api
from strangers import MADE_UP

WRONG = MADE_UP.split()[1]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=1) as c:
        assert c.nl("user", "add", "ann", "--role", "operator").returncode == 0
        yield c


@contextlib.contextmanager
def stopped(cluster, *names):
    pids = [cluster.node(name)["pid"] for name in names]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def behind(cluster):
    """Returns a follower that has seen many wrong tokens from this address, and another node."""
    cluster.wait_healthy()
    leader = cluster.leader()
    name = next(n for n in cluster.names() if n != leader)
    for _ in range(12):
        assert Api(cluster, name, WRONG).get("/v1/agents").status == 401
    return name, leader


def new_token(cluster, node):
    request = stubs()["control"].CreateUserTokenRequest(user="ann")
    return cluster.control(node).CreateUserToken(request).token


def test_over_grpc(cluster):
    name, other = behind(cluster)
    control, channel = cluster.stub(name)
    request = stubs()["control"].WhoAmIRequest()
    with channel:
        control.WhoAmI(request)
        with stopped(cluster, name):
            control, same = cluster.stub(name, token=new_token(cluster, other))
            reply = control.ask("WhoAmI", request)
        with same:
            assert reply.result().user == "ann"


@pytest.mark.parametrize("method", ["SubmitTask", "SubmitTasks"])
def test_on_a_connection_without_a_credential_so_far(cluster, method):
    """The node does not read the request body until it has validated the token."""
    name, other = behind(cluster)
    channel = cluster.channel(name, [("grpc.use_local_subchannel_pool", 1)])
    call = getattr(stubs()["control_grpc"].ControlServiceStub(channel), method)
    request = stubs()["control"].SubmitTaskRequest(
        task_id=new_id(), spec={"agent_id": "a1", "cmd": ": " + "x" * 30000})
    with channel:
        grpc.channel_ready_future(channel).result(30 * SLOW)
        with stopped(cluster, name):
            options = {"metadata": [("authorization", f"Bearer {new_token(cluster, other)}")],
                       "timeout": 30 * SLOW}
            replies = (call(iter([request]), **options) if method == "SubmitTasks"
                       else call.future(request, **options))
        assert list(replies) if method == "SubmitTasks" else replies.result()
    assert cluster.task(request.task_id)["submitted_by"] == "ann"


@pytest.mark.parametrize("method, path, body, status", [
    ("GET", "/v1/agents?stale=true", None, 200),
    ("GET", "/v1/events?cursor=0-0", None, 200),
    ("POST", "/v1/tasks", json.dumps({"agent": "a1", "cmd": ": " + "x" * 30000}), 201),
    ("PUT", "/v1/agents/a1/files?path={}/file", "y" * 30000, 201),
], ids=["list", "events", "submit", "file"])
def test_over_http(cluster, tmp_path, method, path, body, status):
    name, other = behind(cluster)
    with contextlib.closing(Api(cluster, name).connect(30)) as connection:
        connection.connect()
        with stopped(cluster, name):
            headers = {"Authorization": f"Bearer {new_token(cluster, other)}"}
            connection.request(method, path.format(tmp_path), body, headers)
        response = connection.getresponse()
        assert response.status == status, response.read()
    assert method != "PUT" or (tmp_path / "file").read_text() == body


def test_a_lockout_is_no_verdict_without_a_leader(cluster):
    name, _ = behind(cluster)
    with cluster.channel(name) as channel:
        def knock():
            metadata = (("agent-id", "late"), ("agent-token", "unknown"))
            stub = stubs()["task_grpc"].TaskServiceStub(channel)
            return stub.StreamTasks(iter([]), metadata=metadata, timeout=15 * SLOW)

        wait_for("the lockout", lambda: "too many wrong" in knock().details(), every=0.01)
        with stopped(cluster, *(n for n in cluster.names() if n != name)):
            call = knock()
            assert call.code() == grpc.StatusCode.UNAVAILABLE, call.details()
    cluster.wait_healthy()


def test_wrong_ones_write_little_to_the_log(cluster):
    """Wrong tokens must add few entries to the Raft log. The node catches up with the leader before
    it rejects an unknown token, and each catch-up costs one entry."""
    api, stranger = Api(cluster, "n1"), Api(cluster, "n1", WRONG)
    before, begin = api.get("/v1/agents?stale=true").json()["index"], time.monotonic()
    for _ in range(50):
        assert stranger.get("/v1/agents").status == 401
    entries = api.get("/v1/agents?stale=true").json()["index"] - before
    assert entries <= 10 + (time.monotonic() - begin) / 0.02


def test_without_a_quorum_nobody_can_tell(cluster):
    name, _ = behind(cluster)
    control, channel = cluster.stub(name, token=WRONG)
    with channel, stopped(cluster, *(n for n in cluster.names() if n != name)):
        with pytest.raises(grpc.RpcError) as error:
            control.WhoAmI(stubs()["control"].WhoAmIRequest(), timeout=8)
        assert error.value.code() == grpc.StatusCode.UNAVAILABLE
        assert "could not confirm" in error.value.details()
        reply = Api(cluster, name, WRONG).get("/v1/events?stale=true")
        assert reply.status == 503 and b"could not confirm" in reply.body
