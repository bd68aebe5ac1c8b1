"""The exchange of a CI job's JWT behind a load balancer. A scripted balancer decides which calls
reach a node that is cut off from the others."""

import base64
import collections
import pathlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from subprocess import CompletedProcess

import grpc
import pytest

from harness import stubs
from newcomer import Newcomer, fails, ok

CLAIMS = b'{"iss":"https://ci.example.org","sub":"job","exp":99999999999}'
JWT = "eyJhbGciOiJFUzI1NiJ9." + base64.urlsafe_b64encode(CLAIMS).decode().rstrip("=") + ".c2ln"
NEEDS_EXCHANGE = "the token is valid, but it must be exchanged; run nodelink login"


class Balancer(grpc.GenericRpcHandler):
    """`silent` counts the calls of each method that wait until their deadline."""

    def __init__(self) -> None:
        self.messages = stubs()
        self.silent: collections.Counter[str] = collections.Counter()
        self.exchange_error = ""
        self.server = grpc.server(ThreadPoolExecutor(16), handlers=[self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        method = details.method.rpartition("/")[2]
        return grpc.unary_unary_rpc_method_handler(lambda _, context: self.answer(method, context))

    def answer(self, method: str, context: grpc.ServicerContext) -> bytes:
        if self.silent[method] > 0:
            self.silent[method] -= 1
            while context.is_active():
                time.sleep(0.05)
        if method in ("GetLoginInfo", "Logout"):
            return b""
        if method == "ExchangeIdToken":
            if self.exchange_error:
                context.abort(grpc.StatusCode.PERMISSION_DENIED, self.exchange_error)
            return self.messages["login"].LoginReply(token_id="t" * 26).SerializeToString()
        if "nlu_" not in dict(context.invocation_metadata()).get("authorization", ""):
            context.abort(grpc.StatusCode.UNAUTHENTICATED, NEEDS_EXCHANGE)
        if method == "WhoAmI":
            return self.messages["access"].WhoAmIReply(
                user="job", feature_version=19).SerializeToString()
        members = [{"id": 1, "name": "n1", "grpc_address": "127.0.0.1:1", "gone": True}]
        return self.messages["control"].GetStatusReply(
            quorum=True, grpc_address="127.0.0.1:2", rules=19, members=members).SerializeToString()

    def run(self, folder: pathlib.Path, *args: str) -> CompletedProcess[str]:
        return Newcomer(folder / "job", NODELINK_ADDR=self.address, NODELINK_TOKEN=JWT).nl(*args)


@pytest.fixture
def balancer() -> Iterator[Balancer]:
    made = Balancer()
    yield made
    made.server.stop(0)


@pytest.mark.parametrize("method", ["WhoAmI", "GetLoginInfo", "ExchangeIdToken"])
def test_every_step_leaves_a_silent_node(
    balancer: Balancer, tmp_path: pathlib.Path, method: str
) -> None:
    balancer.silent[method] = 1
    done = balancer.run(tmp_path, "whoami")
    assert ok(done).startswith("job") and done.stderr == ""


def test_a_refused_exchange_is_the_error(balancer: Balancer, tmp_path: pathlib.Path) -> None:
    balancer.exchange_error = "user job has no role"
    done = balancer.run(tmp_path, "whoami")
    fails(done, "user job has no role (the token could not be exchanged)")
    assert NEEDS_EXCHANGE not in done.stderr
