"""Sends oversized headers or reset streams to a test node on loopback, without a token.

It is a separate process, so that its work does not delay the test's own client. It replaces each
connection that the node closes, until its standard input ends. It prints a line for each closed
connection, with the number of bytes sent."""

import contextlib
import functools
import itertools
import os
import select
import socket
import ssl
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator

from http2_client import ACK, END_HEADERS, HEADERS, PREFACE, RST_STREAM, SETTINGS, frame, headers
from strangers import MIB, SOURCE

CONTINUATION = 9
CANCEL = struct.pack(">I", 8)
CONNECTIONS = 4
BYTES_MAX = 64 * MIB  # for each connection
GET_STATUS = "/nodelink.v1.ControlService/GetStatus"
REQUEST = headers(GET_STATUS, {})
WATCH = headers("/grpc.health.v1.Health/Watch", {})
SMALL_ENTRY = b"\x40\1x\1y"
LARGE_ENTRY = b"\x40\1x\x7f\xa1\x1e" + b"y" * 4000


def long_header() -> Iterator[bytes]:
    """One header whose value has a declared length of 256 MiB."""
    yield frame(HEADERS, 0, 1, REQUEST + b"\0\1x\x7f\x81\xff\xff\x7f")
    while True:
        yield frame(CONTINUATION, 0, 1, b"x" * 16384)


def many_headers(stream: int = 1) -> Iterator[bytes]:
    """Compressed headers of one byte each. Every frame alone is within the limit."""
    yield frame(HEADERS, 0, stream, REQUEST + SMALL_ENTRY)
    while True:
        yield frame(CONTINUATION, 0, stream, b"\xbe" * 400) * 40


def many_headers_after_a_call() -> Iterator[bytes]:
    yield frame(HEADERS, END_HEADERS, 1, WATCH)
    yield from many_headers(3)


def empty_frames_after_a_call() -> Iterator[bytes]:
    yield frame(HEADERS, END_HEADERS, 1, WATCH) + frame(HEADERS, 0, 3, REQUEST)
    while True:
        yield frame(CONTINUATION, 0, 3) * 1000


def repeated_header(entry: bytes, repeats: int) -> Iterator[bytes]:
    """Calls that stay open. The first adds `entry` to the compression table, and each further call
    repeats it in a single frame."""
    yield frame(HEADERS, END_HEADERS, 1, WATCH + entry)
    for stream in itertools.count(3, 2):
        yield frame(HEADERS, END_HEADERS, stream, WATCH + b"\xbe" * repeats)


def resets(together: int) -> Iterator[bytes]:
    """Opens `together` streams, resets them, and repeats."""
    for first in range(1, 2**30, 2 * together):
        streams = range(first, first + 2 * together, 2)
        yield b"".join([*(frame(HEADERS, END_HEADERS, s, WATCH) for s in streams),
                        *(frame(RST_STREAM, 0, s, CANCEL) for s in streams)])


INPUTS: dict[str, Callable[[], Iterator[bytes]]] = {
    "long-header": long_header,
    "many-headers": many_headers,
    "many-headers-after-a-call": many_headers_after_a_call,
    "empty-frames-after-a-call": empty_frames_after_a_call,
    "many-headers-unconfirmed": lambda: repeated_header(SMALL_ENTRY, 16000),
    "large-headers-unconfirmed": lambda: repeated_header(LARGE_ENTRY, 4000),
    "calls-with-many-headers": lambda: repeated_header(SMALL_ENTRY, 450),
    "calls-with-large-headers": lambda: repeated_header(LARGE_ENTRY, 3),
    "resets": lambda: resets(1),
    "resets-in-batches": lambda: resets(100),
}


def greeting(name: str) -> bytes:
    """gRPC 1.51 applies its own limits only after the client has confirmed its settings."""
    confirmation = b"" if name.endswith("-unconfirmed") else frame(SETTINGS, ACK)
    return PREFACE + frame(SETTINGS) + confirmation


def connect(port: int, ca: str | os.PathLike[str] | None, host: str = "127.0.0.1") -> socket.socket:
    """Uses TLS unless `ca` is None."""
    plain = socket.create_connection((host, port), 60, (SOURCE, 0))
    if ca is None:
        return plain
    return tls_context(ca).wrap_socket(plain, server_hostname="nodelink")


@functools.cache
def tls_context(ca: str | os.PathLike[str]) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca)
    context.set_alpn_protocols(["h2"])
    return context


def send_until_closed(connection: socket.socket, out: bytes, pieces: Iterator[bytes]) -> int | None:
    """Returns the number of bytes sent, or None if the node did not close the connection."""
    sent = 0
    with connection, contextlib.suppress(OSError):
        connection.setblocking(False)
        while sent < BYTES_MAX:
            readable, writable, _ = select.select([connection], [connection], [])
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if readable and not connection.recv(65536):
                    return sent
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if writable:
                    count = connection.send(out)
                    sent, out = sent + count, out[count:]
            while len(out) < 16384:
                out += next(pieces)
        return None
    return sent


class Flood(contextlib.AbstractContextManager["Flood"]):
    """`closed` has the number of bytes sent on each connection that the node has closed."""

    def __init__(self, name: str, address: str, ca: os.PathLike[str] | None) -> None:
        host, _, port = address.rpartition(":")
        assert host == "127.0.0.1", address
        self.closed: list[int] = []
        self._process = subprocess.Popen([sys.executable, "-B", __file__, name, port, ca or ""],
                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            self.closed.append(int(line))

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._reader.join()
        self._process.communicate()


def main(name: str, port: str, ca: str) -> None:
    def repeat() -> None:
        while True:
            try:
                connection = connect(int(port), ca or None)
            except OSError:
                continue
            if (sent := send_until_closed(connection, greeting(name), INPUTS[name]())) is not None:
                os.write(1, b"%d\n" % sent)

    for _ in range(CONNECTIONS):
        threading.Thread(target=repeat, daemon=True).start()
    sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
