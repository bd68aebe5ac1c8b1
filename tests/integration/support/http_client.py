"""The HTTP API for tests: requests, raw bytes, and readers of server-sent events that move on."""

import base64
import contextlib
import functools
import http.client
import json
import pathlib
import select
import socket
import ssl
import threading
import time
import weakref

from harness import SLOW

REUSE_SECONDS = 5  # far below the 30 s after which a node closes an idle connection


class Reply:
    def __init__(self, response, body):
        self.status, self.headers, self.body = response.status, response.headers, body

    def json(self):
        return json.loads(self.body)


class IdleConnections:
    """Connections that can take another request. Several threads may share them."""

    def __init__(self):
        self.entries = []
        weakref.finalize(self, self.close_all, self.entries)

    @staticmethod
    def close_all(entries):
        for connection, _ in entries:
            connection.close()

    def put(self, connection, last_used):
        self.entries.append((connection, last_used))

    def take(self, timeout):
        """Returns a recently used connection that the node has not closed, or None."""
        while True:
            try:
                connection, last_used = self.entries.pop()
            except IndexError:
                return None
            closed = select.poll()
            closed.register(connection.sock, select.POLLIN)
            if time.monotonic() - last_used < REUSE_SECONDS and not closed.poll(0):
                connection.sock.settimeout(timeout * SLOW)
                return connection
            connection.close()


class Api:
    """One node's API. Every JSON reply is checked against the description that the node serves.

    keep_alive=True reuses connections, because a TLS handshake costs ten times as much as a
    request. Do not use it in tests of connections, certificates or the shutdown of a node."""

    def __init__(self, cluster, node, token=None, keep_alive=False):
        self.host, port = cluster.node(node)["http"].rsplit(":", 1)
        self.port = int(port)
        self.token = cluster.env["NODELINK_TOKEN"] if token is None else token
        self.tls = getattr(cluster, "tls", None)  # an ssl.SSLContext, if it speaks TLS
        self.url = f"{'https' if self.tls else 'http'}://{self.host}:{self.port}"
        self.idle = IdleConnections() if keep_alive else None

    def connect(self, timeout):
        if self.tls is None:
            return http.client.HTTPConnection(self.host, self.port, timeout=timeout * SLOW)
        where = {"timeout": timeout * SLOW, "context": self.tls}
        return http.client.HTTPSConnection(self.host, self.port, **where)

    def socket(self, timeout: float = 20) -> socket.socket:
        """A connection on which the test writes HTTP itself."""
        connection = self.connect(timeout)
        connection.connect()
        return connection.sock

    def headers(self, more=None):
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        return dict(headers, **(more or {}))

    @contextlib.contextmanager
    def request(self, method, path, body=None, headers=None, timeout=20):
        """Yields the response unread and unchecked."""
        connection = (self.idle and self.idle.take(timeout)) or self.connect(timeout)
        began, reusable = time.monotonic(), False
        try:
            data = json.dumps(body) if isinstance(body, (dict, list)) else body
            connection.request(method, path, body=data, headers=self.headers(headers))
            response = connection.getresponse()
            yield response
            reusable = self.idle and response.isclosed() and not response.will_close
        finally:
            if reusable:
                self.idle.put(connection, began)
            else:
                connection.close()

    def ask(self, method, path, body=None, headers=None, timeout=20):
        with self.request(method, path, body, headers, timeout) as response:
            reply = Reply(response, response.read())
        Description.of(self).check_reply(method, path, reply)
        return reply

    def get(self, path, **kw):
        return self.ask("GET", path, **kw)

    def raw(self, data, timeout=10):
        """Sends bytes as they are, reads until the server closes."""
        with self.socket(timeout) as s:
            # The server may answer and close before it has read everything.
            with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                s.sendall(data)
            out = b""
            try:
                while piece := s.recv(65536):
                    out += piece
            except (ConnectionResetError, ssl.SSLEOFError):
                pass  # of one who sent more than was read
        return out

    def events(self, path, last_id=None, timeout=20):
        return EventStream(self, path, last_id, timeout)


# ---- the description ----------------------------------------------------------

SCHEMAS = "#/components/schemas/"


def strict(schema, part=False):
    """The schema without room for fields that it doesn't name: later versions may add some, but
    this one has to describe all that it sends. part: of an allOf, so others may name more."""
    if isinstance(schema, list):
        return [strict(s, part) for s in schema]
    if not isinstance(schema, dict):
        return schema
    changed = {k: strict(v, part=k == "allOf") for k, v in schema.items()}
    if changed.get("additionalProperties") is True:
        del changed["additionalProperties"]
    of_fields = {"$ref", "allOf", "properties"} & set(schema)
    if not part and of_fields:
        changed["unevaluatedProperties"] = False
    return changed


class Description:
    """What a node says of its API at /v1/openapi.json."""

    served = None  # one for all: every node of this build serves the same

    def __init__(self, document):
        self.document = document
        self.paths = document["paths"]
        schemas = document["components"]["schemas"]
        # Not strict by themselves: they are parts of others.
        self.schemas = {name: strict(schema, part=True) for name, schema in schemas.items()}
        self.validators = {}  # by the JSON text of the schema

    @classmethod
    def of(cls, api):
        if cls.served is None:
            connection = api.connect(20)
            connection.request("GET", "/v1/openapi.json")
            cls.served = cls(json.loads(connection.getresponse().read()))
            connection.close()
        return cls.served

    def operation(self, method, path):
        """The operation that this is, or None."""
        parts = path.split("?")[0].split("/")
        for pattern, item in self.paths.items():
            wanted = pattern.split("/")
            if len(parts) == len(wanted) and all(
                w == p or (w.startswith("{") and p) for w, p in zip(wanted, parts)
            ):
                return item.get("get" if method == "HEAD" else method.lower())
        return None

    def response(self, operation, status):
        """What is said of this status, or None."""
        responses = operation["responses"]
        for key in (str(status), f"{status // 100}XX", "default"):
            if key in responses:
                return self.resolve(responses[key])
        return None

    def resolve(self, part):
        """What a $ref stands for; anything else is itself."""
        if "$ref" not in part:
            return part
        found = self.document
        for name in part["$ref"].removeprefix("#/").split("/"):
            found = found[name]
        return found

    def validate(self, value, schema):
        """schema: one of a reply, or the name of one in components/schemas."""
        if isinstance(schema, str):
            schema = {"$ref": f"{SCHEMAS}{schema}"}
        key = json.dumps(schema)
        if key not in self.validators:
            # References are into the whole document.
            document = dict(strict(schema), components={"schemas": self.schemas})
            self.validators[key] = self.validator_class(document, format_checker=None)
        self.validators[key].validate(value)

    def declared_fields(self, schema):
        """The fields that the schema validates unconditionally."""
        parts = list(schema.get("allOf", ()))
        if "$ref" in schema:
            parts.append(self.schemas[schema["$ref"].removeprefix(SCHEMAS)])
        return set(schema.get("properties", ())).union(*map(self.declared_fields, parts))

    @functools.cached_property
    def validator_class(self):
        """Accepts the same values as Draft202012Validator. That class validates an object again to
        find its unevaluated fields, which doubles the work at each level of nesting."""
        import jsonschema

        standard = jsonschema.Draft202012Validator

        def reference(validator, target, value, _):
            return validator.descend(value, self.schemas[target.removeprefix(SCHEMAS)])

        def unevaluated(validator, allowed, value, schema):
            if isinstance(value, dict) and not value.keys() <= self.declared_fields(schema):
                check = standard.VALIDATORS["unevaluatedProperties"]
                yield from check(validator, allowed, value, schema)

        keywords = {"$ref": reference, "unevaluatedProperties": unevaluated}
        return jsonschema.validators.extend(standard, keywords)

    def check_reply(self, method, path, reply):
        """Every reply is one that is announced; every error is the same JSON."""
        if reply.status >= 400 and method != "HEAD":
            assert reply.headers["Content-Type"] == "application/json", reply.headers
            if path != "/readyz":
                self.validate(reply.json(), "Error")
        found = self.operation(method, path)
        if found is None or method == "HEAD":
            return
        announced = self.response(found, reply.status)
        assert announced is not None, f"{method} {path}: {reply.status} is not announced"
        content = announced.get("content", {})
        kind = (reply.headers["Content-Type"] or "").split(";")[0]
        if content:
            assert kind in content, f"{method} {path}: {kind}"
        if kind == "application/json":
            self.validate(reply.json(), content[kind]["schema"])


# ---- server-sent events -------------------------------------------------------


def url_token(cluster, expires="1h"):
    """An administrator's token for the parameter access_token. The first node knows it."""
    api = Api(cluster, cluster.names()[0])
    assert api.ask("PUT", "/v1/users/reader", {"roles": ["admin"]}).status == 200
    created = cluster.nl("token", "create", "--user", "reader", "--expires", expires)
    assert created.returncode == 0, created.stderr
    api.token = created.stdout.strip()
    assert api.get("/v1/whoami").status == 200
    return api.token


class EventStream:
    """Iterates over (event, id, data) of one connection; `id` lines without data are kept."""

    def __init__(self, api, path, last_id=None, timeout=20):
        headers = {"Accept": "text/event-stream"}
        if last_id:
            headers["Last-Event-ID"] = last_id
        self.connection = api.connect(timeout)
        self.connection.request("GET", path, headers=api.headers(headers))
        self.response = self.connection.getresponse()
        self.last_id = last_id
        if self.response.status != 200:
            body = self.response.read()
            self.close()
            raise Refused(self.response.status, body)

    def __iter__(self):
        fields = {}
        for line in self.response:
            line = line.decode().rstrip("\n")
            if line == "":
                if "id" in fields:
                    self.last_id = fields["id"]
                if "data" in fields:
                    yield fields.get("event", "message"), fields.get("id"), json.loads(
                        fields["data"]
                    )
                fields = {}
            elif not line.startswith(":"):
                key, _, value = line.partition(":")
                fields[key] = value.removeprefix(" ")

    def close(self):
        self.connection.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Refused(Exception):
    def __init__(self, status, body):
        super().__init__(f"{status}: {body[:300]}")
        self.status = status


class Follower(threading.Thread):
    """Follows a path through the cluster: when its node is gone, the next one with the last id."""

    def __init__(self, cluster, path, nodes=None):
        super().__init__(daemon=True)
        self.cluster, self.path = cluster, path
        self.nodes = nodes or cluster.names()
        self.apis = {n: Api(cluster, n) for n in self.nodes}
        self.node = self.nodes[0]
        self.last_id = None
        self.first_id = None
        self.events = []
        self.connects = 0
        self.error = None
        self.done = threading.Event()
        self.stopped = False
        self.start()

    def run(self):
        try:
            while not self.done.is_set() and not self.stopped:
                self.follow_one()
        except Exception as e:  # told by check()
            self.error = e
            self.done.set()

    def follow_one(self):
        try:
            with self.apis[self.node].events(self.path, self.last_id, timeout=15) as stream:
                self.connects += 1
                for event, cursor, data in stream:
                    # `input` is no place of its own: it comes with the last one's id.
                    places = [c for e, c, _ in self.events[-9:] if e != "input"]
                    assert event == "input" or cursor not in places, "the same id twice"
                    self.events.append((event, cursor, data))
                    self.last_id = cursor
                    if event == "end" or self.stopped:
                        self.done.set()
                        return
                self.last_id = stream.last_id or self.last_id
        except Refused as e:
            if e.status < 500 and e.status != 429:
                raise
            time.sleep(0.05)
        except (OSError, http.client.HTTPException):
            time.sleep(0.05)
        self.node = self.nodes[(self.nodes.index(self.node) + 1) % len(self.nodes)]

    def output(self, stream="stdout"):
        """The bytes, each exactly once: the offsets say so."""
        out = b""
        for event, _, data in list(self.events):
            if event == "output" and data["stream"] == stream:
                assert data["offset"] == len(out), f"at {len(out)}: {data['offset']}"
                out += (
                    data["data"].encode()
                    if "data" in data
                    else base64.b64decode(data["data_base64"])
                )
        return out

    def check(self):
        assert self.error is None, repr(self.error)
        assert not [e for e in self.events if e[0] == "gap"], "a gap"
        return self


def check_versions(events):
    """Every change of the task exactly once: its version rises by one."""
    version = None
    for event, _, data in events:
        if event == "state":
            assert version is None or data["version"] == version + 1, (version, data)
            version = data["version"]


def page_path():
    return pathlib.Path(__file__).with_name("event_page.html")
