"""The client leaves a silent node: it races connections, remembers the winner, and expects
heartbeats in its streams. Scripted nodes produce the cases that a real cluster cannot repeat."""

import contextlib
import os
import signal
import socket
import subprocess
import threading
import time

import grpc
import pytest

from harness import BIN, SLOW, Cluster, sha256, stubs, wait_for
from proxy import Proxy
from scripted_node import HEARTBEAT_KEY, Node, hang, messages, nl, refuses, who
from terminal import Terminal

HEARTBEAT = bytes.fromhex("f8ffffff0f01")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=1) as c:
        yield c


@contextlib.contextmanager
def stopped(cluster, name):
    pid = cluster.node(name)["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
    cluster.wait_healthy(60)


def starting_with(cluster, name):
    return ",".join(cluster.addr(n) for n in sorted(cluster.names(), key=lambda n: n != name))


def test_a_shell_survives_a_silent_leader(cluster):
    leader = cluster.leader()
    at = starting_with(cluster, leader)
    with Terminal(cluster, "run", "-it", "--addr", at, "a1", "--", "cat") as terminal:
        terminal.wait_raw()
        terminal.type("one\r")
        terminal.wait("one\r\n", start=terminal.wait("one\r\n"))
        with stopped(cluster, leader):
            terminal.type("two\r")
            terminal.wait("two\r\n", 60, start=terminal.wait("two\r\n", 60))
        terminal.type("\x04")
        assert terminal.end() == 0
        assert terminal.text.count(b"two\r\n") == 2


def test_an_upload_survives_a_silent_node(cluster, tmp_path):
    data = os.urandom(2 << 20)
    command = [BIN / "nodelink", "cp", "--addr", starting_with(cluster, "n2"), "-",
               f"a[1]:{tmp_path}/copy"]
    with subprocess.Popen(command, env=cluster.env, stdin=subprocess.PIPE) as client:
        client.stdin.write(data[:1 << 20])  # more than a pipe holds, so the upload has started
        client.stdin.flush()
        with stopped(cluster, "n2"):
            client.communicate(data[1 << 20:], timeout=120 * SLOW)
    assert client.returncode == 0
    assert sha256((tmp_path / "copy").read_bytes()) == sha256(data)


def test_a_node_sends_heartbeats_on_request(cluster):
    token = ("authorization", "Bearer " + cluster.env["NODELINK_TOKEN"])
    with cluster.channel("n1") as channel:
        upload = channel.stream_stream("/nodelink.v1.ControlService/Upload")
        done = threading.Event()
        call = upload(iter(done.wait, True), metadata=[token, (HEARTBEAT_KEY, "250")], timeout=60)
        try:
            assert [next(call), next(call)] == [HEARTBEAT, HEARTBEAT]
            assert dict(call.initial_metadata())[HEARTBEAT_KEY] == "250"
        finally:
            call.cancel()
            done.set()


# ---- scripted nodes


@pytest.fixture
def node():
    nodes = []
    stubs()  # loading them during a call would delay the first reply

    def start(*args, **kw):
        nodes.append(Node(*args, **kw))
        return nodes[-1]

    yield start
    for each in nodes:
        each.server.stop(0)


@pytest.fixture
def silent():
    """The address of a port that never answers a connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener, f"127.0.0.1:{listener.getsockname()[1]}"


def count_connections(listener):
    count = 0
    with contextlib.suppress(BlockingIOError):
        while True:
            listener.accept()[0].close()
            count += 1
    return count


def test_a_waiting_status_leaves_a_broken_connection_of_a_proxy(node):
    """After a reload, a proxy's old worker may answer every request on its connections with 502."""
    old_worker = node("proxy", behind=node("unused"))
    with Cluster(nodes=1, agents=0, tls=False) as cluster, Proxy(old_worker.address) as proxy:
        waiting = cluster.spawn("status", "--wait", "healthy", "--timeout", "1m", "--addr",
                                proxy.address)
        wait_for("a failed request", lambda: old_worker.calls)
        proxy.target = "127.0.0.1", int(cluster.addr("n1").rpartition(":")[2])
        out, err = waiting.communicate(timeout=120 * SLOW)
    assert waiting.returncode == 0, out + err


def test_the_winner_of_a_race_is_remembered(node, silent, tmp_path):
    listener, dead = silent
    good = node("n2", WhoAmI=who)

    def tries_the_dead_node(home=tmp_path):
        r = nl(home, [dead, good.address], "whoami")
        assert r.returncode == 0, r
        return count_connections(listener) > 0

    assert tries_the_dead_node()
    (cache,) = (tmp_path / ".cache/nodelink").iterdir()
    assert cache.read_text() == good.address + "\n"
    wait_for("a command that skips the dead node", lambda: not tries_the_dead_node())

    os.utime(cache, (0, time.time() - 600))
    assert tries_the_dead_node()
    wait_for("a command that skips the dead node", lambda: not tries_the_dead_node())

    # The token must never be sent to an address that only the cache names.
    stranger = node("stranger", WhoAmI=who)
    for text in (stranger.address + "\n", "\0" * 999):
        cache.write_text(text)
        assert tries_the_dead_node()
    assert stranger.calls == []
    assert tries_the_dead_node(home="/dev/null")
    assert "GetStatus" in good.calls  # the race, without which each command waits for a timeout


def test_a_remembered_node_that_fails_is_forgotten(node, tmp_path):
    def busy_once(node, context):
        if node.calls.count("WhoAmI") == 1:
            time.sleep(0.2)  # only a failure that has cost time is remembered
            context.abort(grpc.StatusCode.UNAVAILABLE, "failed: no quorum")
        yield from who(node, context)

    first = node("n1", WhoAmI=busy_once)
    second = node("n2", behind=first, WhoAmI=who)
    addresses = [first.address, second.address]
    assert nl(tmp_path, addresses, "whoami").returncode == 0
    (cache,) = (tmp_path / ".cache/nodelink").iterdir()
    second.server.stop(0).wait()
    assert nl(tmp_path, addresses, "whoami").returncode == 0
    assert not cache.exists()


def event(node, **fields):
    return messages().WatchTaskEvent(header={"node": node.name}, **fields)


def task(node, state="TASK_RUNNING", **fields):
    return event(node, task={"id": "t1", "state": state, "spec": {"agent_id": "a1"}}, **fields)


def finishes(node, _):
    yield task(node)
    yield event(node, stdout=b"one two")
    yield task(node, "TASK_COMPLETED", end=True)


def follow(home, *nodes):
    r = nl(home, [n.address for n in nodes], "logs", "-f", "t1", "--patience", "1m")
    assert (r.returncode, r.stdout) == (0, "one two"), r


def falls_silent(heartbeat_ms):
    def watch(node, context):
        if heartbeat_ms:
            context.send_initial_metadata([(HEARTBEAT_KEY, heartbeat_ms)])
        yield task(node)
        yield event(node, stdout=b"one ")
        hang(context)

    return watch


def test_a_call_leaves_a_node_that_is_reported_gone(node, tmp_path):
    """A backup may be silent for a minute, so only the report can end the call. The report names
    the node by its address."""

    def never(_, context):
        hang(context)
        yield from ()

    first = node("n1", Backup=never)
    second = node("n2", behind=first, gone=[{"grpc_address": first.address}], Backup=refuses)
    r = nl(tmp_path, [first.address, second.address], "backup", tmp_path / "backup")
    assert "the other nodes report that it has failed" in r.stderr, r
    assert "Backup" in second.calls


def test_a_stream_stays_on_a_slow_node_that_the_others_still_hear(node, tmp_path):
    def slow(node, context):
        context.send_initial_metadata([(HEARTBEAT_KEY, "400")])
        yield task(node)
        asked = len(second.calls)
        # Each heartbeat is late enough to cause a probe, but far from the timeout.
        while len(second.calls) < asked + 3:
            time.sleep(0.7)
            yield HEARTBEAT
        yield from finishes(node, context)

    first = node("n1", WatchTask=slow)
    second = node("n2", behind=first, gone=[{"name": "n3"}], WatchTask=finishes)
    follow(tmp_path, first, second)
    assert set(second.calls) == {"GetStatus"}


def test_a_stream_behind_one_address_resumes_on_a_new_connection(node, tmp_path):
    peers = []

    def watch(node, context):
        peers.append(context.peer())
        return (falls_silent("400") if len(peers) == 1 else finishes)(node, context)

    follow(tmp_path, node("balancer", WatchTask=watch))
    assert peers[0] != peers[1]


def test_streams_that_nodes_keep_ending_back_off(node, tmp_path):
    """The client changes nodes, and its pauses grow although every node accepts the stream."""
    tries = []

    def watch(node, context):
        tries.append((node.name, time.monotonic()))
        if len(tries) > 5:
            yield from finishes(node, context)
            return
        yield task(node)
        context.abort(grpc.StatusCode.UNAVAILABLE, "failed: the agent's node is unreachable")

    first = node("n1", WatchTask=watch)
    follow(tmp_path, first, node("n2", behind=first, WatchTask=watch))
    names, times = zip(*tries)
    assert set(names) == {"n1", "n2"}
    assert times[-1] - times[0] > 0.7


def test_a_write_that_was_sent_is_not_repeated(node, silent, tmp_path):
    """The write moves on from a node that it never reached. It then stays on the node that has
    received it, although that node is reported gone."""

    def late(_, context):
        time.sleep(1)
        context.abort(grpc.StatusCode.UNAVAILABLE, "unknown: the leader changed")

    first = node("n1", DeleteAgent=late)
    second = node("n2", behind=first, gone=[{"grpc_address": first.address}], DeleteAgent=late)
    r = nl(tmp_path, [silent[1], first.address, second.address], "agent", "delete", "a1")
    assert "the leader changed" in r.stderr, r
    assert (first.calls + second.calls).count("DeleteAgent") == 1
