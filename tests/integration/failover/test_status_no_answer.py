"""`status` reports a lost quorum only if a node does, and repeats requests that get no answer."""

import json
import os
import pathlib
import threading
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from harness import SLOW
from node_setup import run
from ports import free_ports
from scripted_node import Node, messages


class Leader(Node):
    """The only node of a cluster. `scripts` lists what its first calls of each method do."""

    def __init__(self, **scripts: list[str]) -> None:
        messages()  # loading them during a call would delay the first reply
        super().__init__("n1")
        self.scripts = scripts

    def reply(self, method: str) -> Any:
        if method != "GetStatus":
            return messages().ListAgentsReply()
        member = {"id": 1, "name": "n1", "role": "voter", "up": True, "grpc_address": self.address}
        return messages().GetStatusReply(
            node_id=1,
            name="n1",
            role="leader",
            leader_id=1,
            quorum=True,
            grpc_address=self.address,
            members=[member],
        )

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        method = details.method.rpartition("/")[2]

        def serve(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
            next(requests)
            script = self.scripts.get(method)
            action = script.pop(0) if script else "answer"
            if action == "silence":
                ended = threading.Event()
                if context.add_callback(ended.set):
                    ended.wait()
                return
            if action != "answer":
                context.abort(grpc.StatusCode.UNAVAILABLE, action)
            yield self.reply(method).SerializeToString()

        return grpc.stream_stream_rpc_method_handler(serve)


class Follower(Leader):
    """Follows a leader whose address refuses the client's connections."""

    def __init__(self, **scripts: list[str]) -> None:
        super().__init__(**scripts)
        self.leader_address = f"127.0.0.1:{free_ports(1)}"

    def reply(self, method: str) -> Any:
        reply = super().reply(method)
        if method == "GetStatus":
            reply.role, reply.leader_id = "follower", 2
            reply.members.add(
                id=2, name="n2", role="voter", up=True, grpc_address=self.leader_address
            )
        return reply


NO_QUORUM = {"ListAgents": ["failed: no quorum: node n1"] * 20}
UNSURE = "failed: no quorum: this node could not confirm that its tokens are up to date"
CASES = {
    "an isolated node does not know the token": (
        Leader, {"GetStatus": [UNSURE], "ListAgents": [UNSURE]}, 0, True),
    "a read times out once": (Leader, {"ListAgents": ["silence"]}, 0, True),
    "the node times out once": (Leader, {"GetStatus": ["silence"]}, 0, True),
    "a proxy fails once": (Leader, {"GetStatus": ["502 Bad Gateway"]}, 0, True),
    "no read is answered": (Leader, {"ListAgents": ["502 Bad Gateway"] * 20}, 1, False),
    "the leader reports it": (Leader, NO_QUORUM, 2, False),
    "only the client misses the leader": (Follower, {}, 1, True),
    "the follower misses it too": (Follower, NO_QUORUM, 2, False),
}


@pytest.mark.parametrize("kind,scripts,code,confirmed", CASES.values(), ids=CASES)
def test_exit_code(
    tmp_path: pathlib.Path,
    kind: type[Leader],
    scripts: dict[str, list[str]],
    code: int,
    confirmed: bool,
) -> None:
    node = kind(**{method: list(script) for method, script in scripts.items()})
    env = {"HOME": str(tmp_path), "NODELINK_ADDR": node.address, "NODELINK_TOKEN": "token"}
    env |= {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}
    try:
        r = run("nodelink", "status", "--timeout", f"{2 * SLOW}s", "-o", "json", env=env)
    finally:
        node.server.stop(0)
    assert r.returncode == code, r
    status = json.loads(r.stdout)
    assert status["health"] == ("healthy", "degraded", "no-quorum")[code]
    assert status["view"]["linearizable"] == confirmed
