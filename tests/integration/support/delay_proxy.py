"""Simulates a high-latency link on loopback, with a TCP proxy that delays every byte and has
unlimited bandwidth."""

import contextlib
import queue
import signal
import socket
import subprocess
import threading
import time

from harness import wait_for


class DelayProxy(contextlib.AbstractContextManager):
    """Connections to `address` reach `target` ("host:port") with a round trip of `seconds`."""

    def __init__(self, target, seconds):
        host, port = target.rsplit(":", 1)
        self.target, self.seconds = (host, int(port)), seconds
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self.port = self.listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.sockets = []
        self.lock = threading.Lock()
        # The bytes currently in flight, and their peak. "up" is towards the target.
        self.in_flight, self.peak = {"up": 0, "down": 0}, {"up": 0, "down": 0}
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
            for work, end in ((self._read, source), (self._write, sink)):
                threading.Thread(target=work, args=(end, line, direction), daemon=True).start()

    def _count(self, direction, size):
        with self.lock:
            self.in_flight[direction] += size
            self.peak[direction] = max(self.peak[direction], self.in_flight[direction])

    def _read(self, source, line, direction):
        with contextlib.suppress(OSError):
            while data := source.recv(256 * 1024):
                self._count(direction, len(data))
                line.put((time.monotonic() + self.seconds / 2, data))
        line.put((time.monotonic() + self.seconds / 2, b""))

    def _write(self, sink, line, direction):
        with contextlib.suppress(OSError):
            while True:
                due, data = line.get()
                time.sleep(max(0, due - time.monotonic()))
                self._count(direction, -len(data))
                if not data:
                    # the peer of `sink` gets a reset if it writes again
                    sink.shutdown(socket.SHUT_RDWR)
                    return
                sink.sendall(data)

    def __exit__(self, *_):
        for s in [self.listener, *self.sockets]:
            with contextlib.suppress(OSError):
                s.shutdown(socket.SHUT_RDWR)
            s.close()


@contextlib.contextmanager
def far_agent(cluster, name, node, seconds):
    """Runs one more agent, which reaches `node` through the DelayProxy that this yields."""
    home = cluster.dir / name
    home.mkdir()
    made = cluster.nl("agent", "token", "create", name, "--out", home / "token")
    assert made.returncode == 0, made.stderr
    with DelayProxy(cluster.addr(node), seconds) as proxy, open(home / "link.log", "w") as log:
        link = subprocess.Popen(
            [cluster.bin / "nodelink-agent", cluster.agent_tls_flag, "--agent-id", name]
            + ["--servers-only", "--servers", proxy.address, "--token-file", home / "token"]
            + ["--state-dir", home / "state"], stderr=log)
        try:
            wait_for(f"agent {name}", lambda: cluster.owners().get(name))
            yield proxy
        finally:
            link.send_signal(signal.SIGQUIT)  # also ends its tasks and its supervisor
            link.wait(60)
