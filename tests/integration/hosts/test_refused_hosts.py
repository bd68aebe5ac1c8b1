"""`status` names refused hosts, and `join` repairs those that are unknown."""

import contextlib
import json
import pathlib

import grpc
import pytest
from harness import SLOW, wait_for
from joined_hosts import Host, http_status, join_token
from node_hosts import Nodes


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with contextlib.closing(Nodes(tmp_path_factory.mktemp("refused"))) as cluster:
        yield cluster


@pytest.fixture
def host(nodes, tmp_path):
    """A running agent, web-1, that retries quickly."""
    made = Host(nodes, tmp_path, "web-1")
    assert made.join(join_token(nodes)).returncode == 0
    with open(made.conf, "a") as conf:
        conf.write("backoff-cap = 1s\n")
    yield made
    made.stop()


def settings(host):
    return [line for line in host.conf.read_text().splitlines() if not line.startswith("#")]


def wait_refused(nodes, cause):
    expected = [{"name": "web-1", "address": "127.0.0.1", "cause": cause}]
    wait_for(f"status reports {cause}", lambda: nodes.json("status")["refused_agents"] == expected)


def test_a_refused_host_is_reported_and_joins_again(nodes, host):
    token_file, before = host.root / "etc/agent.token", settings(host)
    old_token = token_file.read_text()
    nodes.ok("agent", "token", "revoke", "web-1")
    host.start()
    wait_refused(nodes, "wrong_token")
    r = host.join(join_token(nodes))
    assert r.returncode == 1 and "agent web-1 already exists" in r.stderr, r

    nodes.ok("agent", "delete", "web-1")
    wait_refused(nodes, "unknown_agent")
    text = nodes.ok("status")
    assert "HEALTHY" in text and "web-1 (from 127.0.0.1)" in text and "nodelink-agent join" in text
    text = nodes.nodelink("agent", "list").stderr
    assert "web-1 (from 127.0.0.1)" in text and "nodelink-agent join" in text
    for path in ("status", "agents"):
        seen = http_status(nodes, (nodes.directory / "admin.token").read_text(), path)
        assert [agent["name"] for agent in seen["refused_agents"]] == ["web-1"]
        assert "web-1 (from 127.0.0.1)" in " ".join(seen["warnings"])

    nodes.ok("role", "add", "web", "--verb", "view", "--label", "role=web")
    nodes.ok("user", "add", "ann", "--role", "web")
    viewer = nodes.ok("token", "create", "--user", "ann")
    for path in ("status", "agents"):
        assert "web-1" not in json.dumps(http_status(nodes, viewer, path))

    revoked = join_token(nodes)
    nodes.ok("agent", "join-token", "revoke", revoked.split("_")[1])
    # These failures also trigger the lockout, which a valid join token must pass.
    for _ in range(3):
        r = host.join(revoked)
        assert r.returncode == 1 and "this host did not join" in r.stderr, r
    assert token_file.read_text() == old_token

    r = host.join(join_token(nodes))
    assert r.returncode == 0 and "the agent web-1 of the cluster prod again" in r.stdout, r
    assert token_file.read_text() != old_token and settings(host) == before
    assert nodes.ok("run", "web-1", "--wait-for-agent", f"{30 * SLOW}s", "--", "echo in") == "in\n"
    assert nodes.json("status")["refused_agents"] == []
    assert nodes.json("agent", "show", "web-1")["labels"] == {"role": "web"}


def causes(nodes: Nodes) -> dict[str, str]:
    return {host["name"]: host["cause"] for host in nodes.json("status")["refused_agents"]}


def connect_once(nodes: Nodes, metadata: dict[str, str]) -> grpc.StatusCode:
    """Opens one agent stream without a client certificate, and returns how it was refused."""
    trust = grpc.ssl_channel_credentials((nodes.directory / "ca.pem").read_bytes())
    with grpc.secure_channel(nodes.address("n1"), trust) as channel:
        stream = channel.stream_stream("/nodelink.v1.TaskService/StreamTasks")
        call = stream(iter(()), metadata=list(metadata.items()), timeout=30 * SLOW)
        return call.code()


def test_the_first_attempt_is_reported_with_its_cause(tmp_path: pathlib.Path) -> None:
    """A refused agent waits up to a minute before its second attempt."""
    with contextlib.closing(Nodes(tmp_path)) as nodes:

        def restart(settings: str) -> None:
            nodes.kill("n1")
            nodes.conf("n1").write_text(nodes.conf("n1").read_text() + settings)
            nodes.start("n1")
            nodes.ok("status", "--wait", "healthy", "--timeout", f"{30 * SLOW}s")

        refused = grpc.StatusCode.UNAUTHENTICATED
        assert connect_once(nodes, {"agent_id": "new", "agent_token": "t"}) == refused
        assert connect_once(nodes, {"agent_id": "bare"}) == refused
        assert connect_once(nodes, {"agent_id": "<b>x</b>"}) == refused
        assert causes(nodes) == {"new": "unknown_agent", "bare": "no_token"}

        nodes.start_agent()
        token = nodes.ok("agent", "token", "create", "a2").strip()
        restart("agents-max = 1\n")
        nodes.ok("run", "a1", "--wait-for-agent", f"{30 * SLOW}s", "--", "true")
        code = connect_once(nodes, {"agent_id": "a2", "agent_token": token})
        assert code == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert causes(nodes)["a2"] == "node_full"

        ca = ["--ca", nodes.directory / "ca.pem", "--ca-key", nodes.directory / "ca.key"]
        nodes.ok("cert", "issue", "admin", "--dir", nodes.directory, *ca)
        nodes.env["NODELINK_CLIENT_CERT"] = str(nodes.directory / "admin.pem")
        nodes.env["NODELINK_CLIENT_KEY"] = str(nodes.directory / "admin.key")
        restart("tls-client-auth = true\n")
        assert connect_once(nodes, {"agent_id": "a2", "agent_token": token}) == refused
        assert causes(nodes)["a2"] == "no_certificate"
        assert "nodelink-agent renew" in nodes.ok("status")
