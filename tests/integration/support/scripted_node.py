"""A scripted node that answers, refuses or hangs, and a client that calls it."""

import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
from harness import BIN, SLOW, stubs

HEARTBEAT_KEY = "nodelink-heartbeat-ms"


class Node(grpc.GenericRpcHandler):
    """A node without TLS. `methods` maps a method's name to a generator of its replies. It
    cannot win a race until the node `behind` has received a call, so the order is certain."""

    def __init__(self, name, gone=(), quorum=True, behind=None, **methods):
        self.name, self.gone, self.quorum, self.methods = name, gone, quorum, methods
        self.behind, self.calls = behind, []
        self.server = grpc.server(ThreadPoolExecutor(16), handlers=[self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def status(self, context):
        if self.behind and set(self.behind.calls) <= {"GetStatus"}:
            context.abort(grpc.StatusCode.UNAVAILABLE, "failed: starting")
        members = [dict(member, gone=True) for member in self.gone]
        yield messages().GetStatusReply(quorum=self.quorum, rules=19, members=members)

    def service(self, details):
        method = details.method.rpartition("/")[2]
        replies = Node.status if method == "GetStatus" else self.methods.get(method)

        def serve(requests, context):
            next(requests)
            self.calls.append(method)
            for reply in replies(self, context):
                yield reply if isinstance(reply, bytes) else reply.SerializeToString()

        return replies and grpc.stream_stream_rpc_method_handler(serve)


def messages():
    return stubs()["control"]


def nl(home, addresses, *args):
    env = {"HOME": str(home), "NODELINK_ADDR": ",".join(addresses), "NODELINK_TOKEN": "token"}
    env |= {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}
    return subprocess.run([BIN / "nodelink", *args, "--timeout", "1m"], env=env, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, timeout=120 * SLOW)


def who(node, _):
    yield messages().WhoAmIReply(header={"node": node.name}, feature_version=19)


def hang(context):
    over = threading.Event()
    if context.add_callback(over.set):
        over.wait()


def refuses(_, context):
    context.abort(grpc.StatusCode.PERMISSION_DENIED, "no")
