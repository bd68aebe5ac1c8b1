"""Status, metrics and the checks before maintenance account for the links between followers."""

import json

import pytest

import partition
from harness import wait_for
from http_client import Api
from node_control import page


@pytest.fixture(scope="module")
def net_cluster():
    cluster, net = partition.cluster_with_net(agents=0)
    try:
        yield cluster, net
    finally:
        net.heal()
        cluster.close()
        net.close()


def status(cluster, *flags):
    done = cluster.nl("status", "-o", "json", *flags)
    return done.returncode, json.loads(done.stdout or "{}")


def wait_cut(cluster, net, port, tolerates):
    """Cuts the followers from each other until status reports it. Starts again after an election.
    Returns the leader, the followers and the status."""
    cut = []

    def reported():
        code, now = status(cluster)
        if now.get("leader") is None:
            return None
        followers = [name for name in cluster.names() if name != now["leader"]]
        if followers != cut:
            cut[:] = followers
            net.heal()
            net.cut((*followers, port), (*reversed(followers), port))
        links = [{"from": a, "to": b, "raft": port == "raft", "grpc": port == "grpc"}
                 for a, b in (followers, reversed(followers))]
        quorum = {"voters": 3, "ok": 3, "tolerates": tolerates}
        if (code, now["broken_links"], now["quorum"]) == (1, links, quorum):
            return now["leader"], followers, now

    return wait_for(f"the {port} link is reported", reported, 60, every=0.5)


def test_a_blocked_raft_port_leaves_no_tolerance(net_cluster):
    cluster, net = net_cluster

    def everything_agrees():
        leader, (a, b), now = wait_cut(cluster, net, "raft", 0)
        symptom = f"{a} receives no Raft messages from {b}"
        assert any(symptom in note and "Next: " in note for note in now["notes"])
        removal = cluster.nl("node", "remove", leader, "--dry-run")
        check = cluster.nl("node", "upgrade-check")
        return all([
            status(cluster, "--addr", cluster.addr(leader))[1].get("broken_links"),
            symptom in str(Api(cluster, a).get("/v1/status").json()["warnings"]),
            page(cluster, leader).get("nodelink_failures_tolerated") == 0,
            page(cluster, a)[f'nodelink_peer_link_broken{{peer="{b}",port="raft"}}'] == 1,
            check.returncode == 1 and "links between the voters are broken" in check.stdout,
            removal.returncode != 0 and "can't reach each other" in removal.stderr,
            cluster.nl("node", "remove", a, "--dry-run").returncode == 0,
        ])

    wait_for("all reports agree", everything_agrees, 90, every=0.5)
    net.heal()
    wait_for("a failure is tolerated", lambda: any(
        page(cluster, name).get("nodelink_failures_tolerated") == 1 for name in cluster.names()))
    cluster.wait_healthy()


def test_a_blocked_grpc_port_is_reported_but_costs_no_vote(net_cluster):
    cluster, net = net_cluster
    _, (a, b), now = wait_cut(cluster, net, "grpc", 1)
    assert any(f"{a} has had no gRPC response from {b}" in note for note in now["notes"])
    net.heal()
    cluster.wait_healthy()
