#!/usr/bin/python3
"""An independent gRPC client (python3-grpcio) against rpc_test_server.

    test_stock_client.py RPC_TEST_SERVER PROTO_ROOT ECHO_PROTO_DIR
"""

import contextlib
import gzip
import os
import queue
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import zlib

import grpc
from google.protobuf import descriptor_pb2
from grpc_tools import protoc

# An idle channel reads its socket only at this interval. At the default of 5 s, it can miss the
# server's keepalive ping, and its next call then fails.
os.environ.setdefault("GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS", "500")

SERVER, PROTO_ROOT, ECHO_DIR = sys.argv[1:4]
TIMEOUT = 20
WATCHES_PER_CONNECTION = 50
MESSAGE_MAX = 4 << 20


def generate(out):
    files = {
        PROTO_ROOT: ["grpc/health/v1/health.proto", "grpc/reflection/v1alpha/reflection.proto",
                     "nodelink/v1/task.proto"],
        ECHO_DIR: ["echo.proto"],
    }
    for root, names in files.items():
        if protoc.main(["protoc", f"-I{root}", f"--python_out={out}"] + names) != 0:
            raise RuntimeError("protoc failed")


GENERATED = tempfile.TemporaryDirectory()
generate(GENERATED.name)
# Generated below a folder named grpc, so not as packages: grpc is the library's name.
sys.path.insert(0, os.path.join(PROTO_ROOT, "../tests/integration/support"))
for folder in ("", "grpc/health/v1", "grpc/reflection/v1alpha", "nodelink/v1"):
    sys.path.insert(0, os.path.join(GENERATED.name, folder))
import echo_pb2  # noqa: E402
import health_pb2  # noqa: E402
import reflection_pb2  # noqa: E402
import task_pb2  # noqa: E402
from http2_client import DATA, HEADERS, Connection, frame  # noqa: E402


class Requests:
    """Iterator of requests that a test feeds."""

    def __init__(self):
        self.queue = queue.Queue()

    def send(self, message):
        self.queue.put(message)

    def close(self):
        self.queue.put(None)

    def __iter__(self):
        return iter(self.queue.get, None)


def pump(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def relay(listener, port, address):
    """Passes one connection on to the port, from that address, until both sides end it."""
    near, _ = listener.accept()
    far = socket.create_connection(("127.0.0.1", port), source_address=(address, 0))
    with near, far:
        back = threading.Thread(target=pump, args=(far, near))
        back.start()
        pump(near, far)
        back.join()


class CompressedCall(Connection):
    """One call whose request is already compressed. `replies` collects the response headers."""

    def __init__(self, address, encoding, body):
        super().__init__(address)
        self.body, self.replies = body, b""
        self.begin("/nltest.EchoService/Unary", len(body), {"grpc-encoding": encoding},
                   compressed=True)

    def _frame(self, kind, flags, stream, payload):
        if kind == HEADERS:
            self.replies += payload
        super()._frame(kind, flags, stream, payload)

    def _more(self):
        size = min(self.wanted.get(1, 0), self.window, self.frame_max, len(self.body))
        if size > 0:
            self.wanted[1] -= size
            self.window -= size
            piece, self.body = self.body[:size], self.body[size:]
            self.out = memoryview(frame(DATA, 0 if self.body else 1, 1, piece))  # 1: END_STREAM


class StockClient(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.server = subprocess.Popen([SERVER], stdout=subprocess.PIPE, text=True)
        cls.port = int(cls.server.stdout.readline().split()[1])
        cls.channel = grpc.insecure_channel(f"127.0.0.1:{cls.port}")

    @classmethod
    def tearDownClass(cls):
        cls.channel.close()
        cls.server.terminate()
        assert cls.server.wait(TIMEOUT) == 0
        cls.server.stdout.close()

    def unary(self, path, request, reply_type):
        call = self.channel.unary_unary(path, type(request).SerializeToString,
                                        reply_type.FromString)
        return call(request, timeout=TIMEOUT)

    def stream(self, path, requests, request_type, reply_type):
        call = self.channel.stream_stream(path, request_type.SerializeToString,
                                          reply_type.FromString)
        return call(iter(requests), timeout=TIMEOUT)

    def check(self, service):
        request = health_pb2.HealthCheckRequest(service=service)
        return self.unary("/grpc.health.v1.Health/Check", request,
                          health_pb2.HealthCheckResponse).status

    def test_unary(self):
        reply = self.unary("/nltest.EchoService/Unary", echo_pb2.Echo(text="grüß", data=b"\0\xff"),
                           echo_pb2.Echo)
        self.assertEqual((reply.text, reply.data), ("grüß", b"\0\xff"))

    def test_error(self):
        with self.assertRaises(grpc.RpcError) as caught:
            self.unary("/nltest.EchoService/Unary", echo_pb2.Echo(text="fail"), echo_pb2.Echo)
        self.assertEqual(caught.exception.code(), grpc.StatusCode.FAILED_PRECONDITION)
        self.assertEqual(caught.exception.details(), "as asked")

    def test_unknown_method(self):
        with self.assertRaises(grpc.RpcError) as caught:
            self.unary("/nltest.EchoService/Nope", echo_pb2.Echo(), echo_pb2.Echo)
        self.assertEqual(caught.exception.code(), grpc.StatusCode.UNIMPLEMENTED)

    def test_oversized_request(self):
        with self.assertRaises(grpc.RpcError) as caught:
            self.unary("/nltest.EchoService/Unary", echo_pb2.Echo(data=bytes(5 << 20)),
                       echo_pb2.Echo)
        self.assertEqual(caught.exception.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)

    def test_compressed_request(self):
        call = self.channel.unary_unary("/nltest.EchoService/Unary",
                                        echo_pb2.Echo.SerializeToString, echo_pb2.Echo.FromString)
        for compression in (grpc.Compression.Gzip, grpc.Compression.Deflate):
            reply = call(echo_pb2.Echo(text="a" * 10000), timeout=TIMEOUT, compression=compression)
            self.assertEqual(reply.text, "a" * 10000)

    def compressed(self, data, compression=grpc.Compression.Gzip):
        call = self.channel.unary_unary("/nltest.EchoService/Unary",
                                        echo_pb2.Echo.SerializeToString, echo_pb2.Echo.FromString)
        return call(echo_pb2.Echo(data=data), timeout=TIMEOUT, compression=compression)

    def memory(self, what):
        with open(f"/proc/{self.server.pid}/status", encoding="ascii") as f:
            return next(int(line.split()[1]) << 10 for line in f if line.startswith(what))

    def test_compressed_request_has_the_limit_of_a_plain_one(self):
        around = echo_pb2.Echo(data=bytes(MESSAGE_MAX - 10)).ByteSize() - (MESSAGE_MAX - 10)
        most = MESSAGE_MAX - around
        self.assertEqual(len(self.compressed(bytes(most)).data), most)
        with self.assertRaises(grpc.RpcError) as caught:
            self.compressed(bytes(most + 1))
        self.assertEqual(caught.exception.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
        self.assertRegex(caught.exception.details(), rf" \d+ bytes .* {MESSAGE_MAX} ")

    def test_compressed_request_is_not_inflated_beyond_the_limit(self):
        # grpcio answers no keepalive ping while it compresses, and on a busy machine the server
        # would close its connection. The request is therefore compressed in advance.
        request = echo_pb2.Echo(data=bytes(200 << 20)).SerializeToString()
        for encoding, compress in (("gzip", gzip.compress), ("deflate", zlib.compress)):
            body = compress(request)
            self.compressed(b"first")
            before = self.memory("VmRSS")
            call = CompressedCall(f"127.0.0.1:{self.port}", encoding, body)
            with contextlib.closing(call):
                deadline = time.monotonic() + TIMEOUT
                while call.open and call.wanted and time.monotonic() < deadline:
                    call.step()
                    time.sleep(0.01)
            self.assertIn(b"grpc-status\x018", call.replies)  # RESOURCE_EXHAUSTED
            self.assertIn(b" %d " % MESSAGE_MAX, call.replies)
            self.assertLess(self.memory("VmHWM") - before, 64 << 20)

    def test_bidi(self):
        requests = Requests()
        replies = self.stream("/nodelink.v1.TaskService/StreamTasks", requests,
                              task_pb2.TaskResponse, task_pb2.TaskRequest)
        for number in range(100):
            requests.send(task_pb2.TaskResponse(agent_id="a", task_id=str(number)))
            self.assertEqual(next(replies).task_id, str(number))
        requests.close()
        self.assertEqual(list(replies), [])
        self.assertEqual(replies.code(), grpc.StatusCode.OK)

    def test_health_check(self):
        serving = health_pb2.HealthCheckResponse.SERVING
        self.assertEqual(self.check(""), serving)
        self.assertEqual(self.check("nodelink.v1.TaskService"), serving)
        with self.assertRaises(grpc.RpcError) as caught:
            self.check("no.such.Service")
        self.assertEqual(caught.exception.code(), grpc.StatusCode.NOT_FOUND)

    def test_health_watch(self):
        call = self.channel.unary_stream("/grpc.health.v1.Health/Watch",
                                         health_pb2.HealthCheckRequest.SerializeToString,
                                         health_pb2.HealthCheckResponse.FromString)
        for service, expected in (("", health_pb2.HealthCheckResponse.SERVING),
                                  ("x", health_pb2.HealthCheckResponse.SERVICE_UNKNOWN)):
            watch = call(health_pb2.HealthCheckRequest(service=service), timeout=TIMEOUT)
            self.assertEqual(next(watch).status, expected)
            watch.cancel()
        # Echo's Unary sets the health of "toggle" by its text; see fixture.c.
        watch = call(health_pb2.HealthCheckRequest(service="toggle"), timeout=TIMEOUT)
        statuses = [next(watch).status]
        for word in ("serving", "not serving"):
            self.unary("/nltest.EchoService/Unary", echo_pb2.Echo(text=word), echo_pb2.Echo)
            statuses.append(next(watch).status)
        watch.cancel()
        self.assertEqual(statuses, [health_pb2.HealthCheckResponse.SERVICE_UNKNOWN,
                                    health_pb2.HealthCheckResponse.SERVING,
                                    health_pb2.HealthCheckResponse.NOT_SERVING])

    def watches(self, port, most):
        """Watches over connections of their own until one is refused."""
        open_ones, channels = [], []
        while len(open_ones) < most:
            if len(open_ones) % WATCHES_PER_CONNECTION == 0:
                own = [("grpc.use_local_subchannel_pool", 1)]
                channels.append(grpc.insecure_channel(f"127.0.0.1:{port}", own))
            watch = channels[-1].unary_stream("/grpc.health.v1.Health/Watch",
                                              health_pb2.HealthCheckRequest.SerializeToString,
                                              health_pb2.HealthCheckResponse.FromString)
            call = watch(health_pb2.HealthCheckRequest(), timeout=TIMEOUT * 3)
            try:
                next(call)
            except grpc.RpcError as e:
                self.assertEqual(e.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
                break
            open_ones.append(call)
        return open_ones, channels

    def test_health_watches_of_one_address_leave_room_for_others(self):
        greedy, channels = self.watches(self.port, 2000)
        self.assertGreater(len(greedy), 100)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            other = threading.Thread(target=relay, args=(listener, self.port, "127.0.0.2"))
            other.start()
            modest, more = self.watches(listener.getsockname()[1], 20)
        for channel in channels + more:
            channel.close()
        other.join()
        self.assertEqual(len(modest), 20)

    def reflect(self, **request):
        requests = Requests()
        replies = self.stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
                              requests, reflection_pb2.ServerReflectionRequest,
                              reflection_pb2.ServerReflectionResponse)
        requests.send(reflection_pb2.ServerReflectionRequest(**request))
        reply = next(replies)
        requests.close()
        self.assertEqual(list(replies), [])
        self.assertEqual(reply.original_request,
                         reflection_pb2.ServerReflectionRequest(**request))
        return reply

    def files(self, **request):
        protos = self.reflect(**request).file_descriptor_response.file_descriptor_proto
        return [descriptor_pb2.FileDescriptorProto.FromString(proto) for proto in protos]

    def test_reflection_lists_services(self):
        names = [s.name for s in self.reflect(list_services="").list_services_response.service]
        self.assertEqual(sorted(names), ["grpc.health.v1.Health",
                                         "grpc.reflection.v1alpha.ServerReflection",
                                         "nltest.EchoService", "nodelink.v1.TaskService"])

    def test_reflection_finds_symbols_with_dependencies(self):
        for symbol in ("nodelink.v1.ControlService", "nodelink.v1.ControlService.GetTask",
                       "nodelink.v1.Task", "nodelink.v1.CancelTaskReply.Outcome"):
            names = [file.name for file in self.files(file_containing_symbol=symbol)]
            self.assertEqual(names[0], "nodelink/v1/control.proto")
            self.assertEqual(sorted(names[1:]), [
                f"nodelink/v1/{name}.proto"
                for name in ("access", "command", "failures", "header", "lock_queue", "machine",
                             "notifications", "notify", "runs", "task", "unfinished", "users")])

    def test_reflection_finds_files(self):
        file, = self.files(file_by_filename="nodelink/v1/task.proto")
        self.assertEqual(file.service[0].method[0].name, "StreamTasks")

    def test_reflection_errors(self):
        for request in ({"file_by_filename": "no.proto"}, {"file_containing_symbol": "no.Symbol"},
                        {"all_extension_numbers_of_type": "no.Type"},
                        {"file_containing_extension": {"containing_type": "nodelink.v1.Task"}}):
            reply = self.reflect(**request)
            self.assertEqual(reply.error_response.error_code, grpc.StatusCode.NOT_FOUND.value[0])
        self.assertEqual(self.reflect(host="x").error_response.error_code,
                         grpc.StatusCode.INVALID_ARGUMENT.value[0])
        reply = self.reflect(all_extension_numbers_of_type="nodelink.v1.Task")
        self.assertEqual(reply.all_extension_numbers_response.base_type_name, "nodelink.v1.Task")

    def test_reflection_with_a_reader_that_waits(self):
        """More answers than the send queue holds: none is lost."""
        count = 2000
        ask = reflection_pb2.ServerReflectionRequest(
            file_containing_symbol="nodelink.v1.ControlService")
        replies = self.stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
                              [ask] * count, reflection_pb2.ServerReflectionRequest,
                              reflection_pb2.ServerReflectionResponse)
        self.assertEqual(sum(1 for _ in replies), count)


class StrangersThatDontGoOn(unittest.TestCase):
    """Nobody has shown a credential on these connections."""

    def setUp(self):
        self.server = subprocess.Popen([SERVER, "--request-ms", "300"], stdout=subprocess.PIPE,
                                       text=True)
        self.port = int(self.server.stdout.readline().split()[1])

    def tearDown(self):
        self.server.terminate()
        assert self.server.wait(TIMEOUT) == 0
        self.server.stdout.close()

    def until(self, connection, condition):
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            connection.step()
            time.sleep(0.01)

    def test_half_a_request_ends(self):
        for path in ("/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch",
                     "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"):
            connection = Connection(f"127.0.0.1:{self.port}")
            connection.begin(path, 1 << 30)
            stream, = connection.wanted
            # On a busy machine its time may be over before so much was sent, or so much be sent
            # before it is over that the connection goes.
            self.until(connection, lambda: connection.sent > 1000 or not connection.wanted)
            self.until(connection, lambda: stream not in connection.wanted or not connection.open)
            connection.close()

    def test_a_connection_without_a_call_ends(self):
        connection = Connection(f"127.0.0.1:{self.port}")
        with grpc.insecure_channel(f"127.0.0.1:{self.port}") as channel:
            watch = channel.unary_stream("/grpc.health.v1.Health/Watch",
                                         health_pb2.HealthCheckRequest.SerializeToString,
                                         health_pb2.HealthCheckResponse.FromString)
            statuses = watch(health_pb2.HealthCheckRequest())
            next(statuses)
            self.until(connection, lambda: not connection.open)
            self.assertTrue(statuses.is_active())  # this one waits for news, as it should


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1], verbosity=2)
