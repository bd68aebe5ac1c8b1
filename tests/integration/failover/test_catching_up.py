"""A node that has restarted gives no verdict from the part of its log that it has replayed."""

import time

import grpc
import pytest

from harness import SLOW, Cluster, new_id, stubs
from http_client import Api
from jwt_provider import Provider

JWT = ["jwt-issuer=https://id", "jwt-audience=nodelink", "jwt-claim=email"]


def test_a_restarted_node_waits_for_a_leader(tmp_path):
    provider, messages = Provider(tmp_path), stubs()["control"]
    with Cluster(agents=1, sets=[*JWT, f"jwt-keys-file={provider.file}"]) as cluster:
        assert cluster.nl("user", "add", "ann", "--role", "operator").returncode == 0
        for name in cluster.names():
            cluster.kill(name)
        cluster.start("n1")
        control = cluster.control("n1")
        ann, channel = cluster.stub("n1", provider.token("ann", nbf=time.time()))

        assert control.GetStatus(messages.GetStatusRequest()).not_serving
        assert Api(cluster, "n1").get("/v1/whoami?stale=true").status == 200
        for method, request in (
                (control.CreateJoinToken, messages.CreateJoinTokenRequest()),
                (control.ListAgents, messages.ListAgentsRequest(read={"stale": True}))):
            with pytest.raises(grpc.RpcError) as error:
                method(request, timeout=SLOW)
            assert error.value.code() == grpc.StatusCode.UNAVAILABLE, error.value.details()

        task = messages.SubmitTaskRequest(task_id=new_id(), spec={"agent_id": "a1", "cmd": "true"})
        with channel:
            token = control.ask("CreateJoinToken", messages.CreateJoinTokenRequest(), 30)
            who = ann.ask("WhoAmI", messages.WhoAmIRequest(), 30)
            submitted = control.SubmitTasks(iter([task]), timeout=30 * SLOW)
            cluster.start("n2")
            cluster.start("n3")
            assert token.result().token
            assert who.result().user == "ann"
            assert [reply.code for reply in submitted] == [0]
        cluster.wait_task(task.task_id)
