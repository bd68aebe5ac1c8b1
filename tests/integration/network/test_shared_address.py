"""Commands that need a particular node work through one address for all nodes.

The balancer here connects to the nodes from its own IP address. A node that logs this address has
therefore received the request through the balancer, and not directly from the client."""

import contextlib
import json
import select
import socket
import threading

import grpc
import pytest

from harness import SLOW, Cluster, stubs, wait_for
from scripted_node import HEARTBEAT_KEY, Node, hang, messages, nl, refuses, who

BALANCER_IP = "127.0.0.77"
EARLY_STATUS = bytes.fromhex("f2ffffff0f")


class Balancer:
    """A TCP balancer that passes every connection to the node at `self.to`."""

    def __init__(self, to):
        self.to = to
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                threading.Thread(target=self.relay, args=[client], daemon=True).start()

    def relay(self, client):
        host, port = self.to.split(":")
        with contextlib.suppress(OSError), client, socket.create_connection(
            (host, int(port)), source_address=(BALANCER_IP, 0)
        ) as node:
            other = {client: node, node: client}
            while True:
                for source in select.select(list(other), [], [])[0]:
                    data = source.recv(1 << 16)
                    if not data:
                        return
                    other[source].sendall(data)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=0) as c, contextlib.closing(Balancer(c.addr("n1"))) as balancer:
        c.shared = {"NODELINK_ADDR": balancer.address}
        c.ids = {m.name: m.id for m in status_of(c).members}
        yield c


def call(cluster, method, request, token=None, **metadata):
    """Calls n1. The keys of `metadata` are written without the prefix "nodelink-"."""
    pairs = [("authorization", "Bearer " + (token or cluster.env["NODELINK_TOKEN"]))]
    pairs += [("nodelink-" + key.replace("_", "-"), str(value)) for key, value in metadata.items()]
    with cluster.channel("n1") as channel:
        stub = stubs()["control_grpc"].ControlServiceStub(channel)
        reply = getattr(stub, method)(request, metadata=pairs, timeout=30 * SLOW)
        return next(reply) if isinstance(reply, grpc.Call) else reply


def status_of(cluster, **metadata):
    return call(cluster, "GetStatus", messages().GetStatusRequest(), **metadata)


def succeeds(cluster, *args):
    """Repeats the command until it succeeds, because a stalled node can make it fail."""
    def output():
        r = cluster.nl(*args, env=cluster.shared)
        return r.returncode == 0 and r.stdout + "\n"

    return wait_for(" ".join(args), output, 60)


def audit_lines(cluster, command):
    lines = json.loads(succeeds(cluster, "audit", "-o", "json"))
    return [line for line in lines if line.get("command", "").startswith(command)]


def test_the_named_node_answers_and_audits_the_client(cluster):
    assert "session=debug" in succeeds(cluster, "node", "log-level", "n3", "session=debug")
    levels = {
        name: cluster.control(name).SetLogLevels(messages().SetLogLevelsRequest()).levels
        for name in cluster.names()
    }
    assert [name for name in levels if "session=debug" in levels[name]] == ["n3"]

    def forwarded():
        lines = audit_lines(cluster, "SetLogLevels")
        return any(line["node"] == "n3" and BALANCER_IP in line.get("from", "") for line in lines)

    # A command falls back to the node's own address if forwarding fails, so it is repeated.
    wait_for("the audit line", lambda: forwarded() or not succeeds(
        cluster, "node", "log-level", "n3", "session=debug"), 60)


def test_each_node_is_listed_once_under_its_own_address(cluster):
    expected = sorted((name, cluster.addr(name)) for name in cluster.names())
    everything = ",".join([cluster.shared["NODELINK_ADDR"], *map(cluster.addr, cluster.names())])
    for addresses in (cluster.shared["NODELINK_ADDR"], everything):
        def listed():
            nodes = cluster.json("version", env={"NODELINK_ADDR": addresses})["nodes"]
            return sorted((n["name"], n["address"]) for n in nodes if n["version"]) == expected

        wait_for("all nodes", listed, 60)
    assert "HEALTHY" in succeeds(cluster, "status")
    assert "equal" in succeeds(cluster, "cluster", "verify")


def refusal(*args, **kw):
    with pytest.raises(grpc.RpcError) as error:
        call(*args, **kw)
    return error.value.code(), error.value.details()


def test_the_named_node_checks_the_callers_permissions(cluster):
    succeeds(cluster, "user", "add", "viewer", "--role", "viewer")
    token = cluster.json("token", "create", "--user", "viewer")["token"]
    request = messages().SetLogLevelsRequest(levels="raft=debug")
    wait_for("the denial", lambda: refusal(
        cluster, "SetLogLevels", request, token, to_node=cluster.ids["n2"]
    )[0] == grpc.StatusCode.PERMISSION_DENIED, 60)
    lines = wait_for("the audit line", lambda: [
        line for line in audit_lines(cluster, "SetLogLevels") if "refused" in line], 60)
    assert {(line["node"], line["user"]) for line in lines} == {("n2", "viewer")}


def test_invalid_destinations_are_refused(cluster):
    status, backup = messages().GetStatusRequest(), messages().BackupRequest()
    code, text = refusal(cluster, "GetStatus", status, to_node="n2")
    assert code == grpc.StatusCode.INVALID_ARGUMENT and "numeric ID" in text
    code, text = refusal(cluster, "GetStatus", status, to_node=987654)
    assert code == grpc.StatusCode.UNAVAILABLE and "no member has the ID 987654" in text
    code, text = refusal(cluster, "Backup", backup, to_node=cluster.ids["n2"])
    assert code == grpc.StatusCode.INVALID_ARGUMENT and "streams cannot be forwarded" in text
    # Only a node may state the client's address.
    code, text = refusal(cluster, "GetStatus", status, forwarded_for="192.0.2.1:1")
    assert code == grpc.StatusCode.UNAUTHENTICATED and "peer credential" in text


def test_a_stream_with_heartbeats_names_its_node(cluster):
    metadata = [("authorization", "Bearer " + cluster.env["NODELINK_TOKEN"]),
                (HEARTBEAT_KEY, "250")]
    done = threading.Event()
    with cluster.channel("n2") as channel:
        upload = channel.stream_stream("/nodelink.v1.ControlService/Upload")
        stream = upload(iter(done.wait, True), metadata=metadata, timeout=60 * SLOW)
        try:
            assert dict(stream.initial_metadata())["nodelink-node"] == "n2"
        finally:
            stream.cancel()
            done.set()


@pytest.mark.parametrize("token, code", [(None, "NOT_FOUND"), ("wrong", "UNAUTHENTICATED")])
def test_a_stream_repeats_its_status_in_a_message_on_request(cluster, token, code):
    """A client that does not end the call after that message still receives the trailers."""
    metadata = [("authorization", "Bearer " + (token or cluster.env["NODELINK_TOKEN"])),
                ("nodelink-early-status", "1")]
    request = messages().WatchTaskRequest(task_id="missing", stale=True).SerializeToString()
    with cluster.channel("n1") as channel:
        watch = channel.unary_stream("/nodelink.v1.ControlService/WatchTask")
        stream = watch(request, metadata=metadata, timeout=60 * SLOW)
        message = next(stream)
        with pytest.raises(grpc.RpcError) as error:
            next(stream)
    assert error.value.code().name == code
    assert message[:5] == EARLY_STATUS
    assert message[7:].decode() == f"{error.value.code().value[0]} 0 {error.value.details()}"


# ---- scripted nodes behind one address


class Shared(Node):
    """Answers like a cluster behind a proxy, in which n1 is gone."""

    def service(self, details):
        if not details.method.endswith("/GetStatus"):
            return super().service(details)
        members = [{"id": 1, "name": "n1", "grpc_address": "127.0.0.1:1", "gone": True}]
        reply = messages().GetStatusReply(quorum=True, grpc_address="127.0.0.1:2", rules=19,
                                          members=members)
        return grpc.unary_unary_rpc_method_handler(lambda *_: reply.SerializeToString())


@contextlib.contextmanager
def shared(**methods):
    stubs()
    node = Shared("balancer", **methods)
    try:
        yield node
    finally:
        node.server.stop(0)


def test_a_stream_leaves_a_failed_node_behind_the_address(tmp_path):
    def backup(node, context):
        if node.calls.count("Backup") > 1:
            refuses(node, context)
        context.send_initial_metadata([(HEARTBEAT_KEY, "400"), ("nodelink-node", "n1")])
        hang(context)
        yield from ()

    with shared(Backup=backup) as node:
        r = nl(tmp_path, [node.address], "backup", tmp_path / "backup")
    assert "the other nodes report that it has failed" in r.stderr, r
    assert node.calls.count("Backup") > 1


def test_an_unanswered_read_is_repeated_while_a_node_is_gone(tmp_path):
    def answers_later(node, context):
        if node.calls.count("WhoAmI") == 1:
            hang(context)
        yield from who(node, context)

    with shared(WhoAmI=answers_later) as node:
        r = nl(tmp_path, [node.address], "whoami")
    assert r.returncode == 0, r


def test_the_client_needs_no_trailers_after_an_early_status(tmp_path):
    def backup(_, context):
        assert ("nodelink-early-status", "1") in context.invocation_metadata()
        text = b"7 0 not for you"
        yield EARLY_STATUS + bytes([0x80 | len(text), 0]) + text
        hang(context)

    with shared(Backup=backup) as node:
        r = nl(tmp_path, [node.address], "backup", tmp_path / "backup")
    assert r.returncode == 1 and "not for you" in r.stderr, r
