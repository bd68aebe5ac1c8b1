"""A proxy between a client and a node that counts what goes over the wire."""

import socket
import threading
import time


class Proxy:
    """Counts the bytes in both directions. Can stop forwarding after `limit` bytes, or throttle to
    `rate` bytes per second."""

    def __init__(self, address, others=None):
        """If `others` is another Proxy, both share its byte counts and its limit."""
        host, port = address.rsplit(":", 1)
        self.target = host, int(port)
        self.server = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.server.getsockname()[1]}"
        self.bytes = others.bytes if others else {"up": 0, "down": 0}
        self.limit = others.limit if others else {}
        self.rate = None
        self.closed = False
        self.ended = 0  # connections
        self.sockets = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                client, _ = self.server.accept()
            except OSError:
                return
            try:
                node = socket.create_connection(self.target)
            except ConnectionError:  # the test has killed the node
                client.close()
                continue
            self.sockets += [client, node]
            for way, source, sink in (("up", client, node), ("down", node, client)):
                threading.Thread(target=self._pass, args=(way, source, sink), daemon=True).start()

    def _pass(self, way, source, sink):
        try:
            while data := source.recv(65536):
                while self.bytes[way] >= self.limit.get(way, 1 << 62) and not self.closed:
                    time.sleep(0.01)
                sink.sendall(data)
                self.bytes[way] += len(data)
                if self.rate:
                    time.sleep(len(data) / self.rate)
        except OSError:
            pass
        for s in (source, sink):
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
        self.ended += way == "up"

    def cut(self):
        """Closes all connections and stops accepting new ones."""
        self.server.shutdown(socket.SHUT_RDWR)
        for s in self.sockets:
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.closed = True
        self.server.close()
