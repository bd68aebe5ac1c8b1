"""A collector of traces on loopback: OTLP over HTTP or gRPC, decoded by the public field numbers.
It can refuse, hang and die."""

import concurrent.futures
import http.server
import struct
import threading

import grpc

from ports import free_port


def varint(data, at):
    value = shift = 0
    while True:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        shift, at = shift + 7, at + 1
        if byte < 0x80:
            return value, at


def fields(data):
    """{field number: [value, ...]} of an encoded message."""
    found, at = {}, 0
    while at < len(data):
        tag, at = varint(data, at)
        kind = tag & 7
        if kind == 0:
            value, at = varint(data, at)
        elif kind in (1, 5):
            size = 8 if kind == 1 else 4
            value = struct.unpack("<Q" if kind == 1 else "<I", data[at : at + size])[0]
            at += size
        else:
            assert kind == 2, f"wire type {kind}"
            size, at = varint(data, at)
            value, at = data[at : at + size], at + size
            assert len(value) == size
        found.setdefault(tag >> 3, []).append(value)
    return found


def attributes(list_of_pairs):
    pairs = {}
    for data in list_of_pairs:
        pair = fields(data)
        ((kind, (value,)),) = fields(pair[2][0]).items()
        pairs[pair[1][0].decode()] = value.decode() if kind == 1 else value
    return pairs


class Span:
    def __init__(self, data, resource):
        m = fields(data)
        self.trace, self.id = m[1][0].hex(), m[2][0].hex()
        self.parent = m[4][0].hex() if 4 in m else None
        self.name, self.kind = m[5][0].decode(), m[6][0]
        self.start, self.end = m[7][0] / 1e9, m[8][0] / 1e9
        self.attributes = attributes(m.get(9, []))
        self.links = [fields(link)[2][0].hex() for link in m.get(13, [])]
        self.failed = 15 in m and fields(m[15][0]).get(3) == [2]
        self.node = resource["service.instance.id"]
        assert len(m[1][0]) == 16 and len(m[2][0]) == 8 and self.end >= self.start

    def __repr__(self):
        return f"<{self.name} {self.id} of {self.parent} {self.node} {self.attributes}>"


class Collector:
    def __init__(self, scheme="http"):
        self.port = free_port()
        self.scheme = scheme
        self.endpoint = f"{scheme}://127.0.0.1:{self.port}"
        self.spans, self.requests, self.answers = [], 0, []
        self.hang = threading.Event()  # set: nobody hangs
        self.hang.set()
        self.server = None

    def start(self):
        if self.scheme == "grpc":
            return self.start_grpc()
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                assert self.path == "/v1/traces"
                assert self.headers["Content-Type"] == "application/x-protobuf"
                body = self.rfile.read(int(self.headers["Content-Length"]))
                collector.requests += 1
                collector.hang.wait()
                status, headers = collector.answers.pop(0) if collector.answers else (200, {})
                if status == 200:
                    collector.take(body)
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            daemon_threads = True

            def handle_error(self, *_):  # a node that was killed
                pass

        self.server = Server(("127.0.0.1", self.port), Handler)
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def start_grpc(self):
        """`answers` are codes of gRPC."""

        def export(body, context):
            self.requests += 1
            self.hang.wait()
            if self.answers:
                context.abort(self.answers.pop(0), "not now")
            self.take(body)
            return b""

        method = grpc.unary_unary_rpc_method_handler(export)
        service = "opentelemetry.proto.collector.trace.v1.TraceService"
        handler = grpc.method_handlers_generic_handler(service, {"Export": method})
        self.grpc = grpc.server(concurrent.futures.ThreadPoolExecutor(8))
        self.grpc.add_generic_rpc_handlers((handler,))
        assert self.grpc.add_insecure_port(f"127.0.0.1:{self.port}") == self.port
        self.grpc.start()
        return self

    grpc = None

    def stop(self):
        if self.grpc:
            self.hang.set()
            self.grpc.stop(0).wait()
            self.grpc = None
        if self.server:
            self.hang.set()
            self.server.shutdown()
            self.server.server_close()
            self.server = None

    def take(self, body):
        for resource_spans in fields(body)[1]:
            m = fields(resource_spans)
            resource = attributes(fields(m[1][0])[1])
            assert resource["service.name"] in ("nodelinkd", "nodelink-agent")
            for scope in m[2]:
                self.spans += [Span(s, resource) for s in fields(scope)[2]]

    def of(self, trace, name=None):
        return [s for s in list(self.spans) if s.trace == trace and name in (None, s.name)]

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()
