"""A node's limits hold against oversized headers and reset streams from a caller without a token.
scripts/bench-floods measures the latency under the same inputs."""

import itertools
import socket
import struct
from collections.abc import Iterator

import pytest

from flooded_cluster import FloodedCluster
from floods import (CANCEL, CONNECTIONS, CONTINUATION, GET_STATUS, INPUTS, WATCH, connect,
                    greeting, many_headers, send_until_closed)
from harness import SANITIZED, SLOW, Cluster, asan_options, assert_not_dropped, stubs, wait_for
from http2_client import (ACK, DATA, END_HEADERS, GOAWAY, HEADERS, PING, PREFACE, RST_STREAM,
                          SETTINGS, frame, headers)
from strangers import MIB, SOURCE

END_STREAM = 1
# docs/reference/limits.md allows four times 8 MiB.
MORE_MAX = (256 if SANITIZED else 32) * MIB
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


@pytest.fixture(scope="module", params=["tls", "plain"])
def cluster(request: pytest.FixtureRequest) -> Iterator[FloodedCluster]:
    with pytest.MonkeyPatch.context() as patch:
        # ASan would otherwise hold back 256 MiB of freed memory.
        patch.setenv("ASAN_OPTIONS", asan_options("quarantine_size_mb=16"))
        # A stall of the test machine must not cause an election.
        with FloodedCluster(cap=1024 * MIB, sets=["election-timeout=4s"],
                            tls=request.param == "tls") as c:
            yield c


def serve_an_operator_during(cluster: FloodedCluster, name: str) -> None:
    """Returns when the node has closed as many connections as the flood uses at a time."""
    request = stubs()["control"].ListAgentsRequest()

    def is_closed() -> bool:
        stub, channel = cluster.stub(cluster.target, options=OWN_CONNECTION)
        with channel:
            assert len(stub.ListAgents(request).agents) == 3
        return len(flood.closed) >= CONNECTIONS

    with cluster.flood(name) as flood:
        wait_for(f"the node closes the connections with {name}", is_closed, 60)


def test_node_keeps_its_memory_agents_and_leadership(cluster: FloodedCluster) -> None:
    term, epochs = cluster.status()["term"], cluster.epochs()
    before = cluster.memory("VmRSS")
    for name in INPUTS:
        serve_an_operator_during(cluster, name)
        assert cluster.memory("VmHWM") - before < MORE_MAX, name
    assert cluster.nl("run", "a1", "--", "echo here").stdout == "here\n"
    status = cluster.status()
    assert (status["leader"], status["term"]) == (cluster.target, term)
    for agent, epoch in cluster.epochs().items():
        assert_not_dropped(cluster.dir / agent / "agent.log", epochs[agent], epoch)


class RawClient:
    def __init__(self, connection: socket.socket) -> None:
        self.connection, self.streams = connection, itertools.count(1, 2)
        connection.sendall(PREFACE + frame(SETTINGS))

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            piece = self.connection.recv(size - len(data))
            assert piece, "the node closed the connection"
            data += piece
        return data

    def is_answered(self, stream: int) -> bool:
        while True:
            head, flags, number = struct.unpack(">IBI", self._read(9))
            kind, payload = head & 255, self._read(head >> 8)
            assert kind != GOAWAY, payload
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.connection.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            if number == stream and kind in (HEADERS, RST_STREAM):
                return bool(kind == HEADERS)

    def call(self, token: str) -> None:
        """Repeats a call while the node refuses new streams."""
        block = headers(GET_STATUS, {"authorization": f"Bearer {token}"})

        def is_answered() -> bool:
            stream = next(self.streams)
            self.connection.sendall(frame(HEADERS, END_HEADERS, stream, block)
                                    + frame(DATA, END_STREAM, stream, bytes(5)))
            return self.is_answered(stream)

        wait_for("a reply", is_answered)


def connect_to(cluster: FloodedCluster) -> socket.socket:
    connection = connect(int(cluster.addr(cluster.target).split(":")[1]), cluster.ca)
    connection.settimeout(60 * SLOW)
    return connection


@pytest.fixture
def client(cluster: FloodedCluster) -> Iterator[RawClient]:
    with connect_to(cluster) as connection:
        yield RawClient(connection)


def test_connection_survives_the_rest_of_a_rejected_request(client: RawClient) -> None:
    """A client repeats such a request on the same connection after it has renewed its token. Frames
    of an unknown type stand for the request, because they need no flow control."""
    client.call("nlu_expired")
    client.connection.sendall(frame(0xbb, 0, 0, bytes(16384)) * 16)
    client.call("nlu_expired")


def test_shared_connection_survives_resets(cluster: Cluster, client: RawClient) -> None:
    """A proxy sends the calls of many clients on one connection. One valid token exempts it."""
    client.call(cluster.env["NODELINK_TOKEN"])
    for _ in range(5):
        client.connection.sendall(b"".join(
            frame(HEADERS, END_HEADERS, s, WATCH) + frame(RST_STREAM, 0, s, CANCEL)
            for s in itertools.islice(client.streams, 400)))
        client.call("nlu_expired")


def test_a_token_does_not_lift_the_limit_on_headers(cluster: FloodedCluster,
                                                    client: RawClient) -> None:
    before = cluster.memory("VmRSS")
    client.call(cluster.env["NODELINK_TOKEN"])
    assert send_until_closed(client.connection, b"", many_headers(next(client.streams))) is not None
    assert cluster.memory("VmHWM") - before < MORE_MAX


def test_the_log_names_the_sender_of_oversized_headers(cluster: FloodedCluster) -> None:
    def is_logged() -> bool:
        send_until_closed(connect_to(cluster), greeting("many-headers"), many_headers())
        log = "".join(path.read_text() for path in cluster.log_files())
        return any(SOURCE in x and "oversized request headers" in x for x in log.splitlines())

    # A current gRPC refuses these headers by itself.
    if cluster.json("version")["nodes"][0]["grpc_version"] == "1.51":
        wait_for("the log message", is_logged, 60)


def test_a_long_token_may_span_frames(client: RawClient) -> None:
    """A proxy may split the longest allowed token, and add headers of its own."""
    block = headers(GET_STATUS, {}) + b"\0\15authorization\x7f\x99\x74" + b"x" * 15000
    for stream in itertools.islice(client.streams, 50):
        client.connection.sendall(
            frame(HEADERS, 0, stream, block[:9000])
            + frame(CONTINUATION, END_HEADERS, stream, block[9000:])
            + frame(DATA, END_STREAM, stream, bytes(5)))
        assert client.is_answered(stream)
