"""A long network link on loopback: a TCP proxy that delays every byte, with unlimited bandwidth."""

import contextlib
import queue
import socket
import threading
import time


class DelayProxy(contextlib.AbstractContextManager):
    """Connections to `address` reach `target` ("host:port") with a round trip of `seconds`."""

    def __init__(self, target, seconds):
        host, port = target.rsplit(":", 1)
        self.target, self.seconds = (host, int(port)), seconds
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self.port = self.listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.sockets = []
        self.flowing = threading.Event()  # while it is clear, the proxy delivers nothing
        self.flowing.set()
        self.received = {"up": 0, "down": 0}  # bytes; "up" is towards the target
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                self._connect(self.listener.accept()[0])

    def _connect(self, near):
        try:
            far = socket.create_connection(self.target)
        except OSError:
            near.close()
            return
        self.sockets += [near, far]
        for source, sink, direction in ((near, far, "up"), (far, near, "down")):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            line = queue.SimpleQueue()
            threading.Thread(target=self._read, args=(source, line, direction), daemon=True).start()
            threading.Thread(target=self._write, args=(sink, line), daemon=True).start()

    def _read(self, source, line, direction):
        with contextlib.suppress(OSError):
            while data := source.recv(256 * 1024):
                self.received[direction] += len(data)
                line.put((time.monotonic() + self.seconds / 2, data))
        line.put((time.monotonic() + self.seconds / 2, b""))

    def _write(self, sink, line):
        with contextlib.suppress(OSError):
            while True:
                due, data = line.get()
                time.sleep(max(0, due - time.monotonic()))
                self.flowing.wait()
                if not data:
                    sink.shutdown(socket.SHUT_WR)
                    return
                sink.sendall(data)

    def __exit__(self, *_):
        self.flowing.set()
        for s in [self.listener, *self.sockets]:
            with contextlib.suppress(OSError):
                s.shutdown(socket.SHUT_RDWR)
            s.close()
