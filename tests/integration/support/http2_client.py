"""A minimal HTTP/2 client for connections and calls that stop halfway, which gRPC libraries cannot
produce."""

import contextlib
import socket
import struct
import time

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_HEADERS = 1, 4
WINDOW = 65535
ZEROS = bytes(256 * 1024)


def frame(kind, flags=0, stream=0, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def headers(path, metadata):
    """Encodes the headers of a gRPC request, without compression."""
    fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "node",
              "te": "trailers", "content-type": "application/grpc", **metadata}
    block = b""
    for name, value in fields.items():
        assert len(name) < 127 and len(value) < 127
        block += b"\0%c%b%c%b" % (len(name), name.encode(), len(value), value.encode())
    return block


class Connection:
    """An HTTP/2 connection that obeys flow-control windows, so that the server sees no protocol
    error."""

    def __init__(self, address, source=None):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), 10, source and (source, 0))
        self.socket.setblocking(False)
        self.out, self.input = memoryview(PREFACE + frame(SETTINGS)), b""
        self.window, self.initial, self.frame_max = WINDOW, WINDOW, 16384
        self.next, self.wanted = 1, {}  # wanted: each stream's remaining send window
        self.sent, self.open = 0, True

    def close(self):
        self.open = False
        self.socket.close()

    def begin(self, path, length, metadata=(), compressed=False):
        """Starts a gRPC call, and sends only the prefix of a message that declares `length`
        bytes."""
        stream, self.next = self.next, self.next + 2
        self.wanted[stream] = self.initial - 5
        self.window -= 5
        self.out = memoryview(
            bytes(self.out)
            + frame(HEADERS, END_HEADERS, stream, headers(path, dict(metadata)))
            + frame(DATA, 0, stream, struct.pack(">BI", compressed, length)))

    def _frame(self, kind, flags, stream, payload):
        if kind == SETTINGS and not flags & ACK:
            for at in range(0, len(payload), 6):
                name, value = struct.unpack_from(">HI", payload, at)
                if name == 4:
                    for s in self.wanted:
                        self.wanted[s] += value - self.initial
                    self.initial = value
                elif name == 5:
                    self.frame_max = value
            self.out = memoryview(bytes(self.out) + frame(SETTINGS, ACK))
        elif kind == PING and not flags & ACK:
            self.out = memoryview(bytes(self.out) + frame(PING, ACK, 0, payload))
        elif kind == WINDOW_UPDATE:
            more, = struct.unpack(">I", payload)
            if stream == 0:
                self.window += more
            elif stream in self.wanted:
                self.wanted[stream] += more
        elif kind == RST_STREAM or (kind == HEADERS and flags & 1):
            self.wanted.pop(stream, None)
        elif kind == GOAWAY:
            self.close()

    def _read(self):
        data = self.socket.recv(65536)
        if not data:
            self.close()
            return
        self.input += data
        while len(self.input) >= 9:
            head, flags, stream = struct.unpack_from(">IBI", self.input)
            end = 9 + (head >> 8)
            if len(self.input) < end:
                return
            payload, self.input = self.input[9:end], self.input[end:]
            self._frame(head & 255, flags, stream, payload)

    def _more(self):
        """Queues the next piece of a message whose stream has flow-control window left."""
        for stream, window in self.wanted.items():
            size = min(window, self.window, self.frame_max, len(ZEROS))
            if size > 0:
                self.wanted[stream] -= size
                self.window -= size
                self.out = memoryview(frame(DATA, 0, stream, ZEROS[:size]))
                return

    def step(self):
        """Reads and writes as much as possible without blocking."""
        try:
            with contextlib.suppress(BlockingIOError):
                while self.open:
                    self._read()
            with contextlib.suppress(BlockingIOError):
                while self.open:
                    if not self.out:
                        self._more()
                    if not self.out:
                        return
                    sent = self.socket.send(self.out)
                    self.sent += sent
                    self.out = self.out[sent:]
        except OSError:
            self.close()


def keep_busy(make, count, seconds):
    """Keeps `count` connections from make() open, replacing those that close. Returns the number of
    connections made and the bytes sent."""
    deadline = time.monotonic() + seconds
    made, sent, connections = 0, 0, []
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            while len(connections) < count:
                connections.append(make())
                made += 1
        before = sum(c.sent for c in connections)
        for c in connections:
            c.step()
        if before == sum(c.sent for c in connections):
            time.sleep(0.001)
        sent += sum(c.sent for c in connections if not c.open)
        connections = [c for c in connections if c.open]
    sent += sum(c.sent for c in connections)
    for c in connections:
        c.close()
    return made, sent
