"""Many connections from different addresses arrive at once, and the nodes admit them in turn."""

import contextlib
import os
import resource
import signal
import socket
import ssl
import sys
import typing

import pytest
from harness import BIN, ROOT, SANITIZED, SLOW, Cluster, Evidence, wait_for
from prometheus import figures

sys.path.append(str(ROOT / "tests/bench"))

import benchmark
import storms

CLOSED, QUEUED = "nodelink_strangers_closed_total", "nodelink_connections_queued"
# With rare heartbeats, a stalled test machine does not make simulated agents leave their node.
PATIENT = ["agent-ping-interval=60s"]


def client_hello() -> bytes:
    context, out = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    context.set_alpn_protocols(["h2"])
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), out, server_hostname="nodelink").do_handshake()
    return out.read()


@contextlib.contextmanager
def idle_callers(cluster: Cluster, name: str, first_bytes: bytes) -> typing.Iterator[None]:
    """Opens 3,000 connections from different addresses, each sending only `first_bytes`."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    host, port = cluster.addr(name).split(":")
    with contextlib.ExitStack() as stack:
        for i in range(3000):
            source = (f"127.1.{i // 250}.{i % 250 + 1}", 0)
            caller = socket.create_connection((host, int(port)), source_address=source)
            stack.enter_context(caller).sendall(first_bytes)
        wait_for("a queue", lambda: figures(cluster.node(name))[QUEUED] > 1000)
        yield


def test_the_agents_of_a_killed_node_need_one_handshake_each() -> None:
    # If all of these handshakes ran at once, they would exceed the memory limit for unauthenticated
    # connections.
    count = 700
    with benchmark.Cluster(BIN, tls=True, sets=storms.SETTINGS + PATIENT) as c:
        with storms.Agents(BIN, c) as agents:
            victim, survivor = c.followers()
            empty_mb = benchmark.memory_mb(c.node(victim)["pid"])
            agents.connect(count, [victim, survivor], "--first", "--no-standby")
            kb_each = (benchmark.memory_mb(c.node(victim)["pid"]) - empty_mb) * 1024 / count
            assert SANITIZED or kb_each < 100
            wait_for("all registered", lambda: len(c.owners()) == count)
            c.kill(victim)
            wait_for("all back", lambda: list(c.owners().values()) == [survivor] * count, 60)
            assert len({a["address"].split(":")[0] for a in c.json("agent", "list")}) == count
            assert figures(c.node(survivor))[CLOSED] == 0
            assert 0 < agents.reports()[0]["reconnect_handshakes"] <= 1.5 * count


def test_simulated_agents_take_over_on_their_standbys() -> None:
    with benchmark.Cluster(BIN, tls=True, sets=PATIENT) as c, storms.Agents(BIN, c) as agents:
        agents.connect(20, c.followers(), "--first", "--check")
        agents.wait_for_all("standbys")
        c.kill(c.followers()[0])
        wait_for("a task on each",
                 lambda: [t["state"] for t in c.json("task", "list")] == ["completed"] * 20)
        report = agents.reports()[0]
        assert (report["outage"]["count"], report["reconnect_handshakes"]) == (20, 0)


def test_a_node_without_a_leader_saves_its_handshakes() -> None:
    with benchmark.Cluster(BIN, tls=True) as c, storms.Agents(BIN, c) as agents:
        agents.connect(1000, list(c.nodes), "--no-standby")
        for name in c.nodes:
            c.kill(name)
        c.start("n1")
        wait_for("a backlog", lambda: "new connections are queued" in c.logs())
        wait_for("retries", lambda: figures(c.node("n1"))["nodelink_uptime_seconds"] > 8)
        assert c.status()["nodes"][0]["agents"] == 0
        seen = figures(c.node("n1"))
        refused = sum(value for name, value in seen.items() if '"not_ready"' in name)
        assert 0 < refused < 300 + 25 * seen["nodelink_uptime_seconds"]
        c.start("n2")
        agents.wait_for_all("agents")


@pytest.mark.parametrize("first_bytes", [
    pytest.param(b"", id="silent"),
    pytest.param(b"\x16", id="one-byte"),
    pytest.param(client_hello(), id="hello"),
])
def test_idle_callers_keep_nobody_out(first_bytes: bytes) -> None:
    """All agents connect although idle connections fill the node's queue. With their short connect
    timeout, some agents give up while they are queued, and try again."""
    timing = [f"connect-timeout={50 * SLOW}ms", "backoff-cap=1s"]
    with Cluster(nodes=1, agents=6, agent_sets=timing) as c:
        evidence, done = Evidence(c.dir), c.dir / "done"
        task = c.submit("a1", evidence.command("t", f"until [ -e {done} ]; do sleep 0.1; done"))
        c.wait_task(task, states={"running"})
        with contextlib.ExitStack() as paused:
            for agent in c.config()["agents"]:
                os.kill(agent["pid"], signal.SIGSTOP)
                paused.callback(os.kill, agent["pid"], signal.SIGCONT)
            c.kill("n1")
            c.start("n1")
            wait_for("the node", lambda: storms.status(c).get("leader"))
            with idle_callers(c, "n1", first_bytes):
                paused.close()
                wait_for("all agents", lambda: storms.total(c.status(), "agents") == 6)
                assert first_bytes[1:] == b"" or figures(c.node("n1"))[QUEUED] > 0
                done.touch()
                assert c.wait_task(task)["state"] == "completed"
        assert evidence.starts() == {"t": 1}


def test_no_agent_is_lost_while_a_follower_has_a_backlog() -> None:
    with Cluster(agents=1, sets=["unreachable-after=500ms", "disconnect-grace=2s"]) as c:
        follower = min(set(c.names()) - {c.leader()})
        with idle_callers(c, follower, client_hello()):
            wait_for("the backlog", lambda: "new connections are queued" in c.logs())
            c.kill("a1")
            # The follower needs longer than disconnect-grace to close 400 stalled handshakes. The
            # agent must not be marked as lost during that time, because it could be waiting in the
            # queue.
            closed = figures(c.node(follower))[CLOSED]
            wait_for("closed handshakes", lambda: figures(c.node(follower))[CLOSED] > closed + 400)
            assert c.json("agent", "show", "a1")["state"] == "unreachable"
        wait_for("the loss", lambda: c.json("agent", "show", "a1")["state"] == "lost")
        assert "block it" not in c.logs()


def test_commands_ask_for_priority() -> None:
    with Cluster(nodes=1, agents=0) as c, socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30 * SLOW)
        with c.spawn("status", "--addr", f"127.0.0.1:{listener.getsockname()[1]}") as client:
            with listener.accept()[0] as connection:
                hello = connection.recv(1024)
            client.kill()
        assert b"nodelink-priority" in hello
