"""A node older than 0.5.0 ignores fields such as `as_user` and `dry_run`, and reports success. The
client must send it no change except a plain command, and must not show its answers."""

import pathlib
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import grpc
import pytest

from harness import Cluster, stubs
from mock_node import MockNode
from scripted_node import Node, messages, nl

READS = ("Get", "List", "WhoAmI")


class Versioned(Node):
    """Answers every call with success. `feature_version` None: it lacks the method WhoAmI."""

    def __init__(self, version: str, rules: int, feature_version: int | None, quorum: bool) -> None:
        status = messages().GetStatusReply(name="n7", version=version, rules=rules, quorum=quorum)
        self.replies = {"GetStatus": status, "WhoAmI": None}
        if feature_version is not None:
            self.replies["WhoAmI"] = stubs()["access"].WhoAmIReply(feature_version=feature_version)
        super().__init__("n7")

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        method = details.method.rpartition("/")[2]
        self.calls.append(method)
        reply = self.replies.get(method, messages().GetStatusRequest())  # an empty message
        if reply is None:
            return None
        return grpc.unary_unary_rpc_method_handler(lambda *_: reply.SerializeToString())

    def changes(self) -> list[str]:
        return [method for method in self.calls if not method.startswith(READS)]


Start = Callable[..., Versioned]


@pytest.fixture
def start() -> Iterator[Start]:
    nodes: list[Versioned] = []

    def start_node(*args: Any, quorum: bool = True) -> Versioned:
        nodes.append(Versioned(*args, quorum=quorum))
        return nodes[-1]

    yield start_node
    for node in nodes:
        node.server.stop(0)


def assert_refused(done: subprocess.CompletedProcess[str], node: Versioned, text: str) -> None:
    assert done.returncode != 0 and done.stdout == "" and node.changes() == [], (done, node.calls)
    assert f"node n7 ({node.address}) {text}" in done.stderr, done
    assert "nothing was done" in done.stderr and "upgrade the nodes" in done.stderr, done


@pytest.mark.parametrize("command", [
    ["run", "--shell", "bash", "a1", "--", "true"],
    ["run", "--as", "daemon", "a1", "--", "id"],
    ["run", "--all", "--dry-run", "--", "id"],
    ["shell", "a1"],
    ["cp", __file__, "a1:/tmp/"],
    ["group", "set", "web", "a1"],
    ["job", "set", "backup", "--", "true"],
    ["task", "cancel", "--by", "alice"],
    ["task", "list"],
    ["agent", "delete", "a1"],
    ["export"],
], ids=" ".join)
def test_an_old_node_is_refused(start: Start, tmp_path: pathlib.Path, command: list[str]) -> None:
    node = start("0.4.0", 18, 18)
    assert_refused(nl(tmp_path, [node.address], *command), node, "runs version 0.4.0")


def test_the_refusal_is_not_blamed_on_the_agent(start: Start, tmp_path: pathlib.Path) -> None:
    address = start("0.4.0", 18, 18).address
    assert nl(tmp_path, [address], "run", "--as", "daemon", "a1", "--", "id").returncode == 125


def test_the_first_release_is_refused(start: Start, tmp_path: pathlib.Path) -> None:
    node = start("0.1.0", 0, None)
    done = nl(tmp_path, [node.address], "agent", "delete", "a1")
    assert_refused(done, node, "runs version 0.1.0")


def test_a_half_upgraded_cluster_is_refused(start: Start, tmp_path: pathlib.Path) -> None:
    node = start("0.5.0", 19, 18)
    done = nl(tmp_path, [node.address], "agent", "delete", "a1")
    assert_refused(done, node, "reports that another node is older")


@pytest.mark.parametrize("feature_version, quorum", [(19, True), (1, True), (18, False)])
def test_a_supported_node_is_used(start: Start, tmp_path: pathlib.Path, feature_version: int,
                                  quorum: bool) -> None:
    """The feature version is low in a new cluster, and on a node that has not replayed its log."""
    node = start("0.5.0", 19, feature_version, quorum=quorum)
    assert nl(tmp_path, [node.address], "agent", "delete", "a1").returncode == 0
    assert node.changes() == ["DeleteAgent"] and node.calls.count("WhoAmI") == 1


def test_a_write_does_not_fail_over_to_an_old_node(start: Start, tmp_path: pathlib.Path) -> None:
    def busy(_: Node, context: grpc.ServicerContext) -> None:
        context.abort(grpc.StatusCode.UNAVAILABLE, "failed: no quorum")

    old, new = start("0.4.0", 18, 18), Node("n1", DeleteAgent=busy)
    try:
        done = nl(tmp_path, [new.address, old.address], "agent", "delete", "a1")
    finally:
        new.server.stop(0)
    assert_refused(done, old, "runs version 0.4.0")


def test_the_version_of_an_old_node_can_be_read(start: Start, tmp_path: pathlib.Path) -> None:
    done = nl(tmp_path, [start("0.4.0", 18, 18).address], "version")
    assert done.returncode == 0 and "0.4.0" in done.stdout, done


def test_reads_and_plain_commands_need_no_check_on_a_current_node() -> None:
    with Cluster(nodes=1, agents=1) as cluster, MockNode(cluster) as node:
        assert cluster.nl("task", "list", *node.flags).returncode == 0
        assert cluster.nl("run", "a1", *node.flags, "--", "true").returncode == 0
    assert {"ListTasks", "SubmitTask"} <= set(node.called) and "WhoAmI" not in node.called
