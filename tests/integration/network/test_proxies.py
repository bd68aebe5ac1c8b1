"""Agents, clients and events through real proxies, configured as docs/guides/proxies.md says."""

import signal

import pytest

from harness import assert_stayed_connected, wait_for
from proxied_cluster import PROXY_OF, Proxied


@pytest.fixture(scope="module")
def cluster():
    with Proxied() as c:
        yield c


@pytest.mark.parametrize("agent,proxy", PROXY_OF.items())
def test_agent_client_and_events(cluster, agent, proxy):
    address = cluster.servers(agent)
    cluster.wait_log(agent, "connected", address)
    # Transfer more data than nginx accepts in one request by default.
    command = "head -c 3000000 /dev/zero; echo err >&2; exit 3"
    r = cluster.nl("run", agent, "--addr", address, "--", command, check=False)
    assert (r.returncode, r.stdout, r.stderr[:4]) == (3, "\0" * 3000000, "err\n")

    # The proxy must deliver output while the command is still running.
    api, go = cluster.api(proxy), cluster.dir / f"go-{agent}"
    command = f"echo one; until [ -e {go} ]; do sleep 0.05; done; echo two"
    task = api.ask("POST", "/v1/tasks", {"agent": agent, "cmd": command}).json()["id"]
    output = api.connect(20)
    output.request("GET", f"/v1/tasks/{task}/output?follow=true", headers=api.headers())
    follower = output.getresponse()
    with api.events(f"/v1/tasks/{task}/events") as events:
        said = (data["data"] for event, _, data in events if event == "output")
        assert next(said) == "one\n" and follower.read(4) == b"one\n"
        go.touch()
        assert next(said) == "two\n" and follower.read() == b"two\n"
    output.close()
    assert_stayed_connected(cluster.log(agent))


def test_a_node_stops_behind_a_balancer(cluster):
    """HAProxy routes around a stopping node before the node refuses requests. This test must be
    last, because it leaves the node stopping."""
    api = cluster.api("haproxy")

    def others_only():
        replies = [api.get("/v1/cluster") for _ in range(6)]
        assert all(r.status == 200 for r in replies), [r.body for r in replies]
        return all(r.headers["Nodelink-Node"] != "n1" for r in replies)

    wait_for("n1 gets requests", lambda: not others_only())
    cluster.signal("n1", signal.SIGTERM)
    wait_for("all requests go to the others", others_only)
    for address in (cluster.servers("a2"), cluster.addr("n1")):
        assert cluster.nl("run", "a1", "--addr", address, "--", "echo here").stdout == "here\n"
