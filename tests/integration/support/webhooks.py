"""A receiver of webhooks on loopback. It verifies signatures without any of the product's code."""

import base64
import dataclasses
import hmac
import http.server
import json
import os
import threading
import time
import uuid

from harness import wait_for


def new_key():
    return "whsec_" + base64.b64encode(os.urandom(32)).decode()


@dataclasses.dataclass
class Request:
    path: str
    headers: dict
    body: bytes
    status: int = 0  # HTTP status of the reply, or 0 if none was sent

    @property
    def id(self):
        return self.headers["webhook-id"]

    @property
    def json(self):
        return json.loads(self.body)

    def signed_with(self, key):
        """Verifies the signature as Standard Webhooks specifies, with five minutes of tolerance."""
        stamp = self.headers["webhook-timestamp"]
        content = f"{self.id}.{stamp}.".encode() + self.body
        digest = hmac.digest(base64.b64decode(key.removeprefix("whsec_")), content, "sha256")
        signatures = self.headers["webhook-signature"].split(" ")
        fresh = abs(time.time() - int(stamp)) < 300
        return fresh and f"v1,{base64.b64encode(digest).decode()}" in signatures


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        receiver = self.server.receiver
        body = self.rfile.read(int(self.headers["Content-Length"]))
        request = Request(self.path, {k.lower(): v for k, v in self.headers.items()}, body)
        receiver.requests.append(request)
        status, headers = receiver.answer(request)
        if status:
            request.status = status
            reply = receiver.reply or self.path  # echo the path, as error pages do
            self.send_response(status)
            for name, value in {**headers, "Content-Length": len(reply)}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.encode())

    def log_message(self, *_):
        pass


class Receiver:
    """A webhook server. `answer` returns a request's reply status (0 for no reply) and headers."""

    def __init__(self, tls=None):
        self.requests, self.key, self.secret = [], new_key(), uuid.uuid4().hex
        self.reply = ""
        self.answers(204)
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.receiver = self
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        scheme = "https" if tls else "http"
        self.url = f"{scheme}://127.0.0.1:{self.server.server_port}/hook/{self.secret}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def answers(self, status, **headers):
        self.answer = lambda request: (status, {k.replace("_", "-"): v for k, v in headers.items()})

    def events(self):
        """The accepted messages in order, without duplicates. Checks every request."""
        bodies, accepted = {}, {}
        for request in list(self.requests):
            assert request.signed_with(self.key), request
            assert request.headers["content-type"] == "application/json"
            assert "." not in request.id
            assert bodies.setdefault(request.id, request.body) == request.body
            if request.status // 100 == 2:
                accepted[request.id] = request.json
        return list(accepted.values())

    def wait(self, count):
        wait_for(f"{count} messages", lambda: len(self.events()) >= count)
        return self.events()

    def types(self, count):
        return [event["type"] for event in self.wait(count)]
