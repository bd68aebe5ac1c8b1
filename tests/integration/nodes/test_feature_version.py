"""A cluster below the oldest supported feature version refuses requests. A new one never does."""

import pathlib
import sys
from collections.abc import Iterator

import grpc
import pytest
from harness import ROOT, Cluster, stubs, wait_for
from http_client import Api
from node_hosts import Nodes

sys.path.append(str(ROOT / "tests/released"))
import released  # noqa: E402

REFUSAL = "the upgrade of the cluster is not complete: node n3 has not started with nodelink"


@pytest.fixture
def waiting(tmp_path: pathlib.Path) -> Iterator[Cluster]:
    """The data of release 0.4.0, of which only n1 and n2 have started with this build."""
    cluster = Cluster(tls=False)
    cluster.dir.rmdir()
    cluster.dir = released.extract("7b52d3c", tmp_path)
    cluster.env = released.environment(cluster.dir, cluster.bin)
    try:
        cluster.start("n1")
        cluster.start("n2")
        for name in "n1", "n2":
            wait_for("the refusal", lambda: REFUSAL in
                     cluster.nl("--addr", cluster.addr(name), "task", "list").stderr)
        yield cluster
    finally:
        cluster.close()


def test_requests_are_refused_until_the_last_node_has_started(waiting: Cluster) -> None:
    messages = stubs()["control"]
    for command in (["run", "a1", "--", "true"], ["job", "set", "new", "--", "true"],
                    ["agent", "join-token"], ["schedule", "list"], ["logs", "released-ok"]):
        done = waiting.nl(*command)
        assert done.returncode != 0 and REFUSAL in done.stderr, done
        assert "nodelink node remove n3" in done.stderr
    with pytest.raises(grpc.RpcError) as refused:
        waiting.control("n1").CreateAgentToken(messages.CreateAgentTokenRequest(agent_id="new"))
    assert refused.value.code() == grpc.StatusCode.FAILED_PRECONDITION
    api = Api(waiting, "n2")
    for reply in api.ask("GET", "/v1/tasks"), api.ask("PUT", "/v1/jobs/new", {"cmd": "true"}):
        assert reply.json()["error"]["code"] == "FAILED_PRECONDITION", reply.body
        assert REFUSAL in reply.json()["error"]["message"]
    assert waiting.nl("run", "a1", "--", "true").returncode == 125
    ready = api.ask("GET", "/readyz")
    assert ready.status == 503 and REFUSAL.startswith(ready.json()["checks"]["quorum"]), ready.body
    assert api.ask("GET", "/v1/health").json()["status"] == "degraded"
    stranger = waiting.nl("task", "list", env={"NODELINK_TOKEN": "wrong" * 8})
    assert stranger.returncode != 0 and "n3" not in stranger.stderr, stranger

    waiting.start("n3")
    waiting.nl("status", "--wait", "healthy", "--timeout", "60s").check_returncode()
    wait_for("readiness", lambda: api.ask("GET", "/readyz").status == 200)
    done = waiting.nl("logs", "released-ok")
    assert done.stdout == "out\n", done
    assert "new" not in [job["name"] for job in waiting.json("job", "list")]
    waiting.verify()


def test_an_operator_can_remove_a_node_that_does_not_return(waiting: Cluster) -> None:
    status = waiting.nl("status")
    assert status.returncode == 1 and REFUSAL in " ".join(status.stdout.split()), status
    assert "n2" in waiting.nl("version").stdout
    assert "n3" in waiting.nl("node", "upgrade-check").stdout
    for command in (["node", "list"], ["whoami"], ["backup", waiting.dir / "before.backup"],
                    ["node", "remove", "n3", "--yes"], ["job", "set", "new", "--", "true"]):
        done = waiting.nl(*command)
        assert done.returncode == 0, done


def test_a_new_cluster_works_before_all_its_nodes_have_started(tmp_path: pathlib.Path) -> None:
    nodes = Nodes(tmp_path, ("n1", "n2", "n3"), stopped=("n3",))
    try:
        nodes.ok("job", "set", "hello", "--lock", "hello", "--", "echo hello")
        nodes.start_agent()
        assert "hello" in nodes.ok("job", "run", "hello", "a1")
        nodes.add("n4")
        nodes.ok("job", "set", "later", "--", "true")
        nodes.start("n3")
        nodes.ok("status", "--wait", "healthy", "--timeout", "60s")
        nodes.ok("cluster", "verify")
    finally:
        nodes.close()
