"""Generates unauthenticated traffic for a node.

It is a separate process, so that its work does not delay the test's authenticated client, whose
latency is measured.

    /usr/bin/python3 tests/integration/support/strangers.py KIND ADDRESS [--count 50] [--seconds 5]

Prints the number of connections made and the bytes sent.
"""

import argparse
import contextlib
import json
import socket
import subprocess
import sys
import time

from http2_client import SETTINGS, ZEROS, Connection, frame, keep_busy

MIB = 1024 * 1024
# These clients use their own source address, so that per-address limits do not affect the test's
# other clients.
SOURCE = "127.0.0.66"


def unfinished(path, size, calls=4, metadata=()):
    """Returns a factory for connections whose calls never finish their message. They send as much
    as flow control allows."""
    def make(address):
        connection = Connection(address, SOURCE)
        for _ in range(calls):
            connection.begin(path, size, metadata)
        return connection
    return make


class Garbage(Connection):
    """Sends frames of an unknown type, which HTTP/2 requires the server to ignore."""

    def _more(self):
        self.out = memoryview(frame(0xbb, 0, 0, ZEROS[:16384]))


class Trickle(Connection):
    """Sends a frame about twice a second, and never starts a call."""

    said = 0.0

    def _more(self):
        if time.monotonic() - self.said > 0.4:
            self.said = time.monotonic()
            self.out = memoryview(frame(SETTINGS))


class Http:
    """An HTTP client that sends `first`, then repeats `again` every `every` seconds. It reads the
    replies only if `reads` is set."""

    def __init__(self, address, first, again=b"", every=0.0, reads=False):
        host, port = address.rsplit(":", 1)
        self.socket = socket.socket()
        if not reads:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.socket.settimeout(10)
        self.socket.bind((SOURCE, 0))
        self.socket.connect((host, int(port)))
        self.socket.setblocking(False)
        self.out, self.again, self.every, self.reads = memoryview(first), again, every, reads
        self.due, self.sent, self.open = 0.0, 0, True

    def close(self):
        self.open = False
        self.socket.close()

    def _read(self):
        """Reads replies, or only peeks if `reads` is not set, which still detects that the server
        has closed the connection."""
        flags = 0 if self.reads else socket.MSG_PEEK
        while self.open:
            data = self.socket.recv(65536 if self.reads else 1, flags)
            if not data:
                self.close()
            elif not self.reads:
                return

    def step(self):
        try:
            with contextlib.suppress(BlockingIOError):
                self._read()
            with contextlib.suppress(BlockingIOError):
                while self.open:
                    now = time.monotonic()
                    if not self.out and self.again and now >= self.due:
                        self.out, self.due = memoryview(self.again), now + self.every
                    if not self.out:
                        return
                    n = self.socket.send(self.out)
                    self.sent += n
                    self.out = self.out[n:]
                    if self.every:
                        return
        except OSError:
            self.close()


def get(path, more=b""):
    return b"GET %s HTTP/1.1\r\nHost: node\r\n%s\r\n" % (path, more)


HEAD = b"GET /healthz HTTP/1.1\r\nHost: node\r\n" + b"x: y\r\n" * 2000
BODY = get(b"/healthz", b"Content-Length: %d\r\n" % MIB) + bytes(MIB - 1)
# A fake token in the format of a user token, so a node cannot reject it at once.
MADE_UP = "Bearer nlu_" + "a" * 26 + "_" + "b" * 26
AS_USER = b"Authorization: %s\r\n" % MADE_UP.encode()
SUBMIT = b"POST /v1/tasks HTTP/1.1\r\nHost: node\r\n%sContent-Length: %d\r\n\r\n" % (AS_USER, MIB)

KINDS = {
    # gRPC
    "submits": unfinished("/nodelink.v1.ControlService/SubmitTask", 4 * MIB),
    "agents": unfinished("/nodelink.v1.TaskService/StreamTasks", 4 * MIB),
    "made-up-tokens": unfinished("/nodelink.v1.ControlService/SubmitTask", 4 * MIB,
                                 metadata={"authorization": MADE_UP}),
    # The health check needs no credential, and gRPC lets a message announce any length.
    "health": unfinished("/grpc.health.v1.Health/Check", 1024 * MIB),
    "garbage": lambda a: Garbage(a, SOURCE),
    "trickle": lambda a: Trickle(a, SOURCE),
    # HTTP
    "http-silent": lambda a: Http(a, b""),
    "http-heads": lambda a: Http(a, HEAD),
    "http-trickle": lambda a: Http(a, HEAD[:40], b"x: y\r\n", every=0.4),
    "http-bodies": lambda a: Http(a, BODY),
    "http-unread": lambda a: Http(a, get(b"/v1/openapi.json") * 100 + get(b"/metrics") * 100),
    "http-metrics": lambda a: Http(a, b"", get(b"/metrics"), reads=True),
    "http-bad-tokens": lambda a: Http(
        a, b"", get(b"/v1/tasks", b"Authorization: Bearer " + b"x" * 8000 + b"\r\n"), reads=True),
    "http-made-up-tokens": lambda a: Http(a, b"", get(b"/v1/tasks", AS_USER), reads=True),
    "http-made-up-bodies": lambda a: Http(a, SUBMIT + bytes(MIB - 1)),
}


class Strangers:
    """Runs `count` unauthenticated clients of one kind in a separate process for `seconds`."""

    def __init__(self, kind, address, count, seconds):
        self.process = subprocess.Popen(
            [sys.executable, __file__, kind, address, f"--count={count}", f"--seconds={seconds}"],
            stdout=subprocess.PIPE)

    def wait(self):
        """Waits for the process to end. Returns the number of connections made and the bytes
        sent."""
        out, _ = self.process.communicate()
        assert self.process.returncode == 0
        return json.loads(out)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("address", help="of a node that you started: HOST:PORT")
    parser.add_argument("--count", type=int, default=50, help="connections at a time")
    parser.add_argument("--seconds", type=float, default=5)
    args = parser.parse_args()
    make = KINDS[args.kind]
    print(json.dumps(keep_busy(lambda: make(args.address), args.count, args.seconds)))


if __name__ == "__main__":
    main()
