"""A node of the released version ignores unknown task fields and runs the task anyway. The client
must therefore never send such a node a task that needs standard input or runs as another host
user."""

import os
import re
import subprocess
from concurrent import futures

import grpc
import pytest

from harness import BIN, ROOT, SLOW, stubs
from ports import free_port

PROTO = ROOT / "tests/released/5ce8d33/proto/control.proto"
SERVICE = "nodelink.v1.ControlService"


class Released(grpc.GenericRpcHandler):
    """A fake node of the released version that records the calls and accepts every task."""

    def __init__(self):
        self.methods = set(re.findall(r"rpc (\w+)\(", PROTO.read_text()))
        self.called = []
        # Generate the stubs now, because doing so during a call would exceed the client's timeout.
        stubs()

    def service(self, details):
        method = details.method.rpartition("/")[2]
        self.called.append(method)
        if method not in self.methods:
            return None  # UNIMPLEMENTED
        control = stubs()["control"]
        reply = {
            "GetStatus": control.GetStatusReply(name="n7", version="0.1.0", quorum=True),
            "SubmitTask": control.SubmitTaskReply(task_id="t", state=1),
        }.get(method)
        return grpc.unary_unary_rpc_method_handler(
            lambda request, context: reply.SerializeToString()) if reply else None


@pytest.fixture
def node():
    server = grpc.server(futures.ThreadPoolExecutor(4))
    released = Released()
    server.add_generic_rpc_handlers((released,))
    released.address = f"127.0.0.1:{free_port()}"
    assert server.add_insecure_port(released.address)
    server.start()
    yield released
    server.stop(None)


def run(node, *args):
    return subprocess.run([BIN / "nodelink", "--addr", node.address, *args], input="x", text=True,
                          env=dict(os.environ, NODELINK_TOKEN="x", HOME="/nonexistent"),
                          capture_output=True, timeout=30 * SLOW)


@pytest.mark.parametrize("command", [
    ["run", "-i", "a1", "--", "cat >/a-file"],
    ["run", "-it", "a1", "--", "top"],
    ["shell", "a1"],
    ["docker", "exec", "-i", "a1", "web", "--", "cat"],
    ["cp", __file__, "a1:/tmp/"],
    ["cp", "a1:/etc/hostname", "."],
    ["run", "--as", "daemon", "a1", "--", "id"],
    ["run", "--memory", "64M", "a1", "--", "id"],
])
def test_it_gets_no_newer_task(node, command):
    """The refusal names the node, and says that nothing ran."""
    r = run(node, *command)
    assert "SubmitTask" not in node.called and "SubmitTasks" not in node.called
    assert r.returncode == 125, r.stderr
    assert "node n7 (version 0.1.0, " in r.stderr and "nothing was done" in r.stderr
    assert "upgrade node n7" in r.stderr


def test_it_gets_others(node):
    """Tasks that use only features of the released version are still submitted to the old node."""
    r = run(node, "run", "-d", "a1", "--", "true")
    assert r.returncode == 0 and "SubmitTask" in node.called, r.stderr
