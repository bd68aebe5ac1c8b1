"""`nodelink cp --all` resumes when the client or its node dies, so no data is uploaded twice.
Proxies in front of the nodes count the bytes."""

import contextlib
import json
import os
import signal
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, sha256, wait_for
from prometheus import figures
from proxy import Proxy

# Nodes do not sync uploads of more than 64 MiB. Half of the size must also be more than the tests
# allow to be sent twice, so that an upload that starts over fails them.
SIZE = 70_000_000
RESENT_MAX = 7_500_000  # the data in transit when the copy is interrupted, and protocol overhead


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=2) as c:
        yield c


class Copy:
    """A running copy to all agents, through one proxy per node. The client tries the nodes in the
    order of `names`. The first proxy stops forwarding after `limit` bytes."""

    def __init__(self, cluster, stack, names, source, target, stdin=None, limit=None):
        self.proxies = [stack.enter_context(Proxy(cluster.addr(n))) for n in names]
        if limit:
            self.proxies[0].limit["up"] = limit
        env = {**cluster.env, "NODELINK_ADDR": ",".join(p.address for p in self.proxies)}
        self.process = subprocess.Popen(
            [BIN / "nodelink", "cp", "--all", source, f":{target}", "-o", "json"], env=env,
            stdin=stdin or subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def sent(self):
        return sum(p.bytes["up"] for p in self.proxies)

    def result(self):
        out, errors = self.process.communicate(timeout=120 * SLOW)
        assert self.process.returncode == 0, errors
        return {c["sha256"] for c in json.loads(out)["copies"]}


@pytest.fixture
def data(tmp_path):
    data = os.urandom(SIZE)
    (tmp_path / "big").write_bytes(data)
    return data


@pytest.mark.parametrize("source", ["file", "pipe"])
def test_node_dies(cluster, tmp_path, data, source):
    """The upload resumes from its copy on another node, even if the source is a pipe that cannot be
    read again."""
    first, *others = cluster.names()
    with contextlib.ExitStack() as stack:
        stdin = stack.enter_context(open(tmp_path / "big", "rb"))
        pipe = subprocess.Popen(["cat"], stdin=stdin, stdout=subprocess.PIPE)
        copy = Copy(cluster, stack, (first, *others), tmp_path / "big" if source == "file" else "-",
                    tmp_path / "there", stdin=pipe.stdout if source == "pipe" else None,
                    limit=SIZE // 2)
        pipe.stdout.close()
        wait_for("half of it is sent", lambda: copy.sent() >= SIZE // 2)
        cluster.kill(first)
        copy.proxies[0].cut()
        assert copy.result() == {sha256(data)}
        pipe.wait()
        assert SIZE < copy.sent() < SIZE + RESENT_MAX + (16 << 20 if source == "pipe" else 0)
    assert (tmp_path / "there").read_bytes() == data
    cluster.start(first)
    cluster.wait_healthy(60)


def calls_open(cluster, name):
    return figures(cluster.node(name))["nodelink_rpc_calls_open"]


def test_client_dies(cluster, tmp_path, data):
    """Repeating the command resumes the upload. If the file has changed meanwhile, the upload
    starts over."""
    node = cluster.names()[0]
    quiet = calls_open(cluster, node)
    with contextlib.ExitStack() as stack:
        def begin(limit=None):
            # With more addresses, the client would leave the node if it stalled.
            return Copy(cluster, stack, [node], tmp_path / "big", tmp_path / "there", limit=limit)

        copy = begin(limit=SIZE // 2)
        wait_for("half of it is sent", lambda: copy.sent() >= SIZE // 2)
        wait_for("the page shows the copy", lambda: calls_open(cluster, node) > quiet)
        copy.process.send_signal(signal.SIGKILL)
        copy.process.communicate()
        copy.proxies[0].limit.clear()
        wait_for("the node has all of it", lambda: copy.proxies[0].ended, every=0.01)
        wait_for("the node let it go", lambda: calls_open(cluster, node) <= quiet, every=0.01)
        again = begin()
        assert again.result() == {sha256(data)}
        assert SIZE < copy.sent() + again.sent() < SIZE + RESENT_MAX
        changed = data[::-1]
        (tmp_path / "big").write_bytes(changed)
        other = begin()
        assert other.result() == {sha256(changed)}
        assert other.sent() > SIZE
