"""Unauthenticated connections cost a node little memory and do not delay authenticated clients,
whatever they send or leave unfinished.

NL_STRANGERS_SECONDS=30 sets how long each kind of traffic lasts. NL_STRANGERS_DELAY=0.1 also limits
the extra latency of an authenticated call, in seconds. That needs a quiet machine:
scripts/bench-strangers."""

import os
import pathlib
import threading
import time

import grpc
import pytest

from harness import SANITIZED, SLOW, Cluster, asan_options, stubs, wait_for
from http2_client import PREFACE, SETTINGS, Connection, frame
from http_client import Api
from strangers import MIB, SOURCE, Strangers

MORE_MAX = (256 if SANITIZED else 64) * MIB
DELAY_MAX = float(os.environ.get("NL_STRANGERS_DELAY", "inf"))
SECONDS = float(os.environ.get("NL_STRANGERS_SECONDS", 12 if SANITIZED else 3))


def rss(pid):
    text = pathlib.Path(f"/proc/{pid}/status").read_text()
    return next(int(x.split()[1]) for x in text.splitlines() if x.startswith("VmRSS")) * 1024


class Client:
    """An authenticated client that uses gRPC and HTTP, on both existing and new connections."""

    def __init__(self, cluster):
        self.cluster, self.pid = cluster, cluster.node("n1")["pid"]
        self.stub, self.channel = cluster.stub("n1")
        self.api = Api(cluster, "n1")
        self.http = self.api.connect(10)
        self.longest = {}

    def grpc(self, stub):
        stub.ListAgents(stubs()["control"].ListAgentsRequest(), timeout=10 * SLOW)

    def new_grpc(self):
        stub, channel = self.cluster.stub("n1", options=[("grpc.use_local_subchannel_pool", 1)])
        self.grpc(stub)
        channel.close()

    def get(self, connection):
        connection.request("GET", "/v1/agents", headers=self.api.headers())
        reply = connection.getresponse()
        assert reply.status == 200, reply.read()
        reply.read()

    def new_http(self):
        connection = self.api.connect(10)
        self.get(connection)
        connection.close()

    def ask(self):
        for name, call in (("grpc", lambda: self.grpc(self.stub)), ("new grpc", self.new_grpc),
                           ("http", lambda: self.get(self.http)), ("new http", self.new_http)):
            begin = time.monotonic()
            call()
            self.longest[name] = max(self.longest.get(name, 0), time.monotonic() - begin)

    def close(self):
        self.channel.close()
        self.http.close()


class Witness(threading.Thread):
    """Alternates calls between a node with unauthenticated traffic and an idle node, so that other
    load on the machine delays both equally."""

    def __init__(self, cluster, calm):
        super().__init__()
        self.client, self.calm = Client(cluster), Client(calm)
        for client in (self.client, self.calm):
            client.ask()
            client.longest = {}
        self.before, self.most, self.errors = rss(self.client.pid), 0, []
        self.over = threading.Event()

    def run(self):
        while not self.over.wait(0.02):
            try:
                self.client.ask()
                self.calm.ask()
            except (OSError, AssertionError, grpc.RpcError) as e:
                self.errors.append(repr(e))
                return
            self.most = max(self.most, rss(self.client.pid))

    def delays(self):
        """Returns, for each kind of call, the longest latency minus that of the idle node."""
        calm = max(self.calm.longest.values())
        return {name: round(wait - calm, 3) for name, wait in self.client.longest.items()}

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.join()
        self.client.close()
        self.calm.close()


@pytest.fixture
def cluster(monkeypatch):
    # By default, ASan holds back 256 MiB of freed memory, which would count as the node's own.
    monkeypatch.setenv("ASAN_OPTIONS", asan_options("quarantine_size_mb=16"))
    with Cluster(nodes=1, agents=1, tls=False) as c:
        yield c


@pytest.fixture(scope="module")
def calm():
    with Cluster(nodes=1, agents=1, tls=False) as c:
        yield c


@pytest.mark.parametrize("kind, count, bytes_min", [
    ("submits", 50, 2 * MIB),
    ("made-up-tokens", 50, 2 * MIB),
    ("agents", 50, 2 * MIB),
    ("health", 50, 2 * MIB),
    ("garbage", 50, 2 * MIB),
    ("trickle", 5000, 1000),
    ("http-silent", 5000, 0),
    ("http-heads", 5000, MIB),
    ("http-trickle", 5000, 1000),
    ("http-bodies", 1000, MIB),
    ("http-unread", 1000, MIB),
    ("http-metrics", 500, MIB // 10),
    ("http-bad-tokens", 500, MIB),
    ("http-made-up-tokens", 500, MIB // 10),
    ("http-made-up-bodies", 500, MIB),
])
def test_what_strangers_send(cluster, calm, kind, count, bytes_min):
    address = cluster.node("n1")["http"] if kind.startswith("http") else cluster.addr("n1")
    epoch = cluster.json("agent", "show", "a1")["epoch"]
    with Witness(cluster, calm) as witness:
        made, sent = Strangers(kind, address, count, SECONDS).wait()
    more = witness.most - witness.before
    print(f"{kind}: {made} connections, {sent / MIB:.1f} MiB sent, {more / MIB:.1f} MiB more, "
          f"waits of {witness.client.longest}, without strangers {witness.calm.longest}")
    assert witness.errors == []
    assert made >= count and sent >= bytes_min
    assert more < MORE_MAX, (witness.before, witness.most)
    assert max(witness.delays().values()) <= DELAY_MAX, witness.delays()
    assert cluster.json("agent", "show", "a1")["epoch"] == epoch


def test_strangers_who_say_nothing(cluster, calm):
    """With too many silent connections, the node closes the oldest ones and logs the reason."""
    log = pathlib.Path(cluster.node("n1")["dir"]) / "nodelinkd.log"
    with Witness(cluster, calm) as witness:
        silent = [Connection(cluster.addr("n1"), SOURCE) for _ in range(3000)]
        for c in silent:
            c.out = memoryview(PREFACE + frame(SETTINGS))
            c.step()

        def some_are_closed():
            for c in silent:
                c.step()
            return sum(not c.open for c in silent) > 1000

        wait_for("the first ones are closed", some_are_closed, 9)
    for c in silent:
        c.close()
    assert witness.most - witness.before < MORE_MAX, (witness.before, witness.most)
    assert witness.errors == []
    assert "unauthenticated clients" in log.read_text()
