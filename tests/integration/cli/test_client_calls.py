"""The calls of one command share a connection, read lists in pages, and retry by the same rules."""

import json
import signal
import time

import grpc
import pytest

from harness import Cluster, stubs, wait_for
from mock_node import MockNode

WAIT_MS = 400


@pytest.fixture(scope="module")
def one():
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


class RefusingNode(MockNode):
    """Passes the first call of one method to `refuse`, and records when each call arrives."""

    def __init__(self, cluster, method, refuse):
        super().__init__(cluster)
        self.method, self.refuse, self.times = method, refuse, []

    def service(self, details):
        if details.method.endswith("/" + self.method):
            self.times.append(time.monotonic())
            if len(self.times) == 1:
                return grpc.unary_unary_rpc_method_handler(lambda _, context: self.refuse(context))
        return super().service(details)


def limit_rate(context):
    context.set_trailing_metadata([("grpc-retry-pushback-ms", str(WAIT_MS))])
    context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "failed: too many streams")


@pytest.mark.parametrize("method, command", [
    ("Backup", ["backup", "-"]),
    ("WatchTask", ["run", "a1", "--", "true"]),
])
def test_a_stream_waits_for_a_rate_limit(one, method, command):
    with RefusingNode(one, method, limit_rate) as node:
        r = one.nl(*node.flags, *command, text=False)
    assert r.returncode == 0, r.stderr
    assert node.times[1] - node.times[0] >= WAIT_MS / 1000


def test_a_backup_renews_its_token(one, tmp_path):
    token = tmp_path / "token"
    token.touch(mode=0o600)
    token.write_text("expired")

    def replace_token(context):
        token.write_text(one.env["NODELINK_TOKEN"])
        context.abort(grpc.StatusCode.UNAUTHENTICATED, "failed: the token has expired")

    with RefusingNode(one, "Backup", replace_token) as node:
        r = one.nl("backup", tmp_path / "backup", "--token-file", token, *node.flags)
    assert r.returncode == 0, r.stderr


def test_a_refused_cancel_is_repeated(one, tmp_path):
    def refuse(context):
        context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "failed: this node is out of memory")

    started = tmp_path / "started"
    with RefusingNode(one, "CancelTask", refuse) as node:
        client = one.spawn("run", "a1", *node.flags, "--", f"touch {started}; sleep 1000")
        try:
            wait_for("the command to start", started.exists)
            client.send_signal(signal.SIGINT)
            client.communicate(timeout=30)
        finally:
            client.kill()
    assert len(node.times) == 2
    one.assert_idle()


class PagingNode(MockNode):
    """Lists one group on each page, and fails at the page `fails_at`."""

    def __init__(self, cluster, fails_at=None):
        super().__init__(cluster)
        self.fails_at, self.requests, self.peers = fails_at, [], set()

    def service(self, details):
        control = stubs()["control"]

        def list_groups(data, context):
            request = control.ListGroupsRequest.FromString(data)
            self.requests.append(request)
            self.peers.add(context.peer())
            page = int(request.page_token or 0)
            if page == self.fails_at:
                context.abort(grpc.StatusCode.PERMISSION_DENIED, "failed: the role was removed")
            return control.ListGroupsReply(
                header={"index": page + 1, "rules": 19},
                groups=[{"name": f"g{page}", "selection": "a1"}],
                next_page_token=str(page + 1) if page < 2 else "").SerializeToString()

        if details.method.endswith("/ListGroups"):
            return grpc.unary_unary_rpc_method_handler(list_groups)
        return super().service(details)


def test_pages_are_merged_and_never_get_older(one):
    with PagingNode(one) as node:
        groups = one.json("group", "list", *node.flags)
    assert [group["name"] for group in groups] == ["g0", "g1", "g2"]
    assert [request.read.min_index for request in node.requests] == [0, 1, 2]
    assert all(request.page_size > 0 for request in node.requests)
    assert len(node.peers) == 1


def test_a_failed_page_fails_the_list(one):
    with PagingNode(one, fails_at=2) as node:
        r = one.nl("group", "list", *node.flags)
    assert (r.returncode, r.stdout) == (1, "")
    assert "the role was removed" in r.stderr


def test_a_detached_run_names_the_tasks_that_do_not_exist_yet(one, tmp_path):
    command = ("run", "a1,a2", "--detach", "--parallel", "1")
    wait = f"until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    try:
        text = one.nl(*command, "--", wait)
        result = json.loads(one.nl(*command, "-o", "json", "--", wait).stdout)
    finally:
        (tmp_path / "go").touch()
    assert [line.split()[0] for line in text.stdout.splitlines()] == ["a1", "a2"]
    assert "--parallel delays 1 of these tasks" in text.stderr
    assert [task["note"] for task in result["tasks"]] == [
        "", "the task is created when it is this host's turn"]
    wait_for("the runs to end", lambda: not one.open_work())
