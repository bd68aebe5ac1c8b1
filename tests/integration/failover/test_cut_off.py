"""Partial network partitions. A node that can still serve continues. A node that cannot serve
reports it and hands over its agents, and no agent is redirected to it."""

import json
import time

import pytest

import partition
from harness import SLOW, new_id, wait_for
from http_client import Api
from node_control import pin_leader

LOOKS = 3 * 2  # seconds; nodes compare their agent counts every 2 s


@pytest.fixture
def net_cluster():
    sets = ["rebalance-after=1s", "leaderless-grace=1s"]
    cluster, net = partition.cluster_with_net(agents=3, sets=sets)
    failed = True
    try:
        yield cluster, net
        failed = False
    finally:
        net.heal()
        cluster.close(failed=failed)
        net.close()


def ready(cluster, name):
    """Returns the HTTP status of /readyz and the result of its quorum check."""
    reply = Api(cluster, name).get("/readyz")
    return reply.status, reply.json()["checks"]["quorum"]


def status(cluster):
    """Returns the exit code and JSON of `nodelink status`, which must not wait for a cut-off
    node."""
    r = cluster.nl("status", "-o", "json", "--timeout", "1h")
    return r.returncode, json.loads(r.stdout)


def wait_note(cluster, health, *words):
    """Waits until `nodelink status` exits with `health` and prints a note with all `words`."""

    def said():
        code, s = status(cluster)
        return code == health and any(all(w in n for w in words) for n in s["notes"])

    wait_for(f"exit {health} with {words}", said)


def leader_and_followers(cluster):
    leader = partition.leader_among(cluster, cluster.names())
    return leader, [n for n in cluster.names() if n != leader]


def both(a, others, *kind):
    return [(x, y, *kind) for b in others for x, y in ((a, b), (b, a))]


def asked_to_move(cluster):
    """Leaves out a node that has all three agents and asks one to move. That is correct with two
    usable nodes, and happens when the other one stalls."""
    logs = [p.read_text(errors="replace") for p in cluster.log_files()]
    asked = "asking agents to move to nodes with fewer agents"
    return sum(text.count(asked) - text.count(f"{asked} agents=1 of=3") for text in logs)


def test_writes_and_reads_go_on_without_grpc(net_cluster):
    """Writes and reads still work when gRPC is blocked between the leader and its followers, as
    long as the Raft connections work."""
    cluster, net = net_cluster
    leader, followers = leader_and_followers(cluster)
    net.cut(*both(leader, followers, "grpc"))
    wait_note(cluster, 1, leader, "has had no gRPC response")
    for name in followers:
        for agent in ("a1", "a2", "a3"):
            task = new_id()
            cluster.submit(agent, "true", addr=cluster.addr(name), options=["--task-id", task])
            assert cluster.wait_task(task)["state"] == "completed"
            assert cluster.task(task, addr=cluster.addr(name))["state"] == "completed"
        assert ready(cluster, name) == (200, "ok")
    net.heal()
    cluster.wait_healthy()


@pytest.mark.parametrize("cut", ["raft", "to the leader"])
def test_node_that_cant_serve_gives_its_agents_away(net_cluster, cut):
    """A follower that cannot serve requests sends its agents to other nodes. In one case, its Raft
    connections are blocked while gRPC works. In the other, it receives from the leader, but its own
    requests do not arrive."""
    cluster, net = net_cluster
    leader, followers = leader_and_followers(cluster)
    name = followers[0]
    if cut == "raft":
        net.cut(*both(name, [leader, followers[1]], "raft"))
        cause = "no leader is known"
    else:
        pin_leader(cluster, leader, followers[1:])  # `name` could reach any other leader
        net.cut((name, leader))
        cause = f"can't reach the leader {leader}: no answer from"
    wait_for("it says that it isn't ready", lambda: ready(cluster, name)[0] == 503)
    wait_for("and why", lambda: cause in ready(cluster, name)[1])
    wait_note(cluster, 1, f"{name} ", cause)
    # The agents end up spread over both other nodes. If they all moved to the same node, that node
    # asks one of them to move again.
    others = {leader, followers[1]}
    wait_for("they are with both others", lambda: set(cluster.owners().values()) == others)
    before = asked_to_move(cluster)
    # A fixed sleep is needed, because a rebalancing check that moves no agent leaves no trace.
    time.sleep(LOOKS * SLOW)
    assert asked_to_move(cluster) == before
    net.heal()
    cluster.wait_healthy()
    wait_for("an agent comes back", lambda: name in [cluster.owner(a) for a in ("a1", "a2", "a3")])


def test_all_nodes_apart(net_cluster):
    """Every node answers clients, but no node can reach another node."""
    cluster, net = net_cluster
    names = cluster.names()
    net.cut(*[(a, b) for a in names for b in names if a != b])
    wait_note(cluster, 2, "none can reach 2 of them")
    net.heal()
    cluster.wait_healthy()
