"""A fake trace collector on loopback. It accepts OTLP over HTTP or gRPC, and decodes it by the
public field numbers. Tests can make it refuse requests, hang or stop."""

import concurrent.futures
import gzip
import http.server
import ssl
import struct
import threading
import time
import types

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
    """Decodes a protobuf message into {field number: [value, ...]}."""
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


def message(*pairs):
    """Encodes (field number, value) pairs. Numbers and lengths must be below 128."""
    data = b""
    for number, value in pairs:
        if isinstance(value, int):
            data += bytes([number << 3, value])
        else:
            data += bytes([number << 3 | 2, len(value)]) + value
    return data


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
        self.state, self.flags = m.get(3, [b""])[0].decode(), m[16][0]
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
    """`answers` holds the next responses. For HTTP each is (status, headers) or (status, headers,
    body). For gRPC each is a code, (code, message, details) or the bytes of a successful response.
    `tls` is a directory made by tests/unit/rpc/make-certs; clients then need a certificate."""

    def __init__(self, scheme="http", path="/v1/traces", tls=None):
        self.path, self.tls = path, tls
        self.seen = []  # the headers, size, peer and time of each request
        self.port = free_port()
        self.scheme = scheme
        self.endpoint = f"{scheme}://127.0.0.1:{self.port}"
        self.spans, self.requests, self.answers = [], 0, []
        self.hang = threading.Event()  # requests hang while this event is cleared
        self.hang.set()
        self.server = None

    def note(self, headers, body, peer):
        headers = {name.lower(): value for name, value in headers}
        self.seen.append(
            types.SimpleNamespace(headers=headers, size=len(body), peer=peer, at=time.monotonic())
        )
        self.requests += 1

    def start(self):
        if self.scheme == "grpc":
            return self.start_grpc()
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                if collector.server is not self.server:  # stopped, but the connection was open
                    self.close_connection = True
                    return
                assert self.path == collector.path
                assert self.headers["Content-Type"] == "application/x-protobuf"
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if self.headers["Content-Encoding"] == "gzip":
                    body = gzip.decompress(body)
                collector.note(self.headers.items(), body, self.client_address)
                collector.hang.wait()
                answer = collector.answers.pop(0) if collector.answers else (200, {})
                status, headers, reply = (*answer, b"")[:3]
                if status == 200:
                    collector.take(body)
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(reply)))
                self.end_headers()
                self.wfile.write(reply)

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            daemon_threads = True

            def handle_error(self, *_):  # ignore errors from nodes that were killed
                pass

        self.server = Server(("127.0.0.1", self.port), Handler)
        if self.tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_verify_locations(self.tls / "ca.pem")
            context.load_cert_chain(self.tls / "server.pem", self.tls / "server.key")
            context.verify_mode = ssl.CERT_REQUIRED
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def start_grpc(self):
        def export(body, context):
            self.note(context.invocation_metadata(), body, context.peer())
            self.hang.wait()
            answer = self.answers.pop(0) if self.answers else b""
            if isinstance(answer, tuple):
                context.set_trailing_metadata([("grpc-status-details-bin", answer[2])])
                context.abort(*answer[:2])
            if not isinstance(answer, bytes):
                context.abort(answer, "not now")
            self.take(body)
            return answer

        method = grpc.unary_unary_rpc_method_handler(export)
        service = "opentelemetry.proto.collector.trace.v1.TraceService"
        handler = grpc.method_handlers_generic_handler(service, {"Export": method})
        self.grpc = grpc.server(concurrent.futures.ThreadPoolExecutor(8))
        self.grpc.add_generic_rpc_handlers((handler,))
        address = f"127.0.0.1:{self.port}"
        if self.tls:
            key, cert, ca = ((self.tls / n).read_bytes()
                             for n in ("server.key", "server.pem", "ca.pem"))
            credentials = grpc.ssl_server_credentials([(key, cert)], ca, require_client_auth=True)
            assert self.grpc.add_secure_port(address, credentials) == self.port
        else:
            assert self.grpc.add_insecure_port(address) == self.port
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
