"""A gRPC proxy in front of a real node. It can refuse or delay calls, including streaming ones."""

import concurrent.futures
import threading

import grpc


class MockNode(grpc.GenericRpcHandler):
    """Forwards calls to n1, except for the methods in `missing`, which it refuses.

    `called` lists the methods of all calls so far. A method in `stalled` maps to the number of
    reply bytes that each call delivers at once. The rest waits until `resume` is set. A method in
    `answers` maps to the packed reply that the mock gives itself.
    """

    def __init__(self, cluster, missing=(), stalled=None, answers=None):
        self.missing, self.stalled, self.answers = missing, stalled or {}, answers or {}
        self.called, self.waiting, self.resume = [], [], threading.Event()
        self.channel = cluster.channel("n1")
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(32), handlers=[self])
        self.flags = ["--addr", cluster.listen(self.server)]

    def service(self, details):
        method = details.method.rpartition("/")[2]
        self.called.append(method)
        if method in self.missing:
            return None  # UNIMPLEMENTED
        if method in self.answers:
            return grpc.unary_unary_rpc_method_handler(lambda *_: self.answers[method])

        def forward(requests, context):
            token = [x for x in details.invocation_metadata if x.key == "authorization"]
            replies = self.channel.stream_stream(details.method)(requests, metadata=token)
            context.add_callback(replies.cancel)
            size = 0
            try:
                for reply in replies:
                    size += len(reply)
                    if size > self.stalled.get(method, size) and not self.resume.is_set():
                        self.waiting.append(method)
                        self.resume.wait()
                    yield reply
            except grpc.RpcError as error:
                context.set_trailing_metadata(error.trailing_metadata() or ())
                context.abort(error.code(), error.details())

        return grpc.stream_stream_rpc_method_handler(forward)

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *_):
        self.resume.set()
        self.server.stop(None).wait()
        self.channel.close()
