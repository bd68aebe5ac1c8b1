"""Messages from a Docker engine, a proxy's refusals and the trace context are passed on."""

import http.server
import json
import re
import secrets
import socketserver
import struct
import tempfile
import threading

import pytest
from collector import Collector
from harness import SLOW, Cluster, new_id, stubs, wait_for
from http_client import Api

PASSWORD = "correct-horse"
DISCARDED = "no memory cgroup, so the limit was discarded"
DAMAGED = "Error grabbing logs: unexpected EOF"


def frame(stream, text):
    return struct.pack(">BxxxI", stream, len(text)) + text.encode()


class EngineHandler(http.server.BaseHTTPRequestHandler):
    """A Docker engine with one container. A real one cannot be made to send these messages."""

    def log_message(self, *_):
        pass

    def answer(self, status, body=b""):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body if isinstance(body, bytes) else json.dumps(body).encode())

    def inspection(self):
        e = self.server
        running = e.started.is_set() and not e.ended.is_set()
        status = "running" if running else "exited"
        state = {"Status": status, "Running": running, "ExitCode": e.exit_code, "Error": e.error,
                 "StartedAt": "2026-01-01T00:00:00Z", "FinishedAt": "2026-01-01T00:00:01Z"}
        return {"Id": "c1", "Name": "/c", "State": state, "Config": {"Labels": e.labels},
                "HostConfig": {"LogConfig": {"Type": "local"}}}

    def output(self, follows):
        e = self.server
        self.answer(200)
        e.started.wait(60 * SLOW)
        self.wfile.write(e.output)
        if follows and not e.ends_when_attached:
            e.ended.wait(60 * SLOW)
        if e.ended.is_set():
            self.wfile.write(e.last_output)

    def route(self):
        e = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        path = re.sub(r"^/v[0-9.]+/|^/|\?.*", "", self.path)
        if path == "version":
            self.answer(200, {"ApiVersion": "1.41"})
        elif path == "containers/json":
            self.answer(200, [{"Id": "c1"}] if e.labels else [])
        elif path == "containers/create":
            e.labels = json.loads(body)["Labels"]
            self.answer(201, {"Id": "c1", "Warnings": e.warnings})
        elif path == "images/create":
            self.answer(200, "".join(json.dumps(line) + "\r\n" for line in e.pull).encode())
        elif path == "exec/c1/json":
            self.answer(200, {"Running": False, "ExitCode": e.exit_code})
        elif path.endswith("/json"):
            self.answer(200, self.inspection())
        elif path.endswith("/exec"):
            self.answer(201, {"Id": "c1"})
        elif path.endswith("/attach") and e.attach_error:
            self.answer(500, {"message": e.attach_error})
        elif path.endswith("/attach") and e.ends_when_attached:
            e.ended.set()
            self.answer(200, e.last_output)
        elif path.endswith(("/attach", "/logs")) or path == "exec/c1/start":
            self.output(follows="follow=0" not in self.path)
        else:
            if path.endswith("/start"):
                e.started.set()
            self.answer(204)

    do_GET = do_POST = do_DELETE = route


class Engine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def reset(self):
        self.labels, self.warnings, self.pull = {}, None, []
        self.output, self.last_output = frame(1, "out\n") + frame(2, "err\n"), b""
        self.exit_code, self.error, self.attach_error = 0, "", ""
        self.ends_when_attached = False
        self.started, self.ended = threading.Event(), threading.Event()
        self.ended.set()

    def handle_error(self, *_):
        """Ignores the connections of a killed agent."""


class ProxyHandler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def refuse(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.send_response(self.server.status)
        self.send_header("Content-Length", 0)
        self.end_headers()

    do_CONNECT = do_POST = refuse


def serve(server):
    with server:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def shared_engine():
    with tempfile.TemporaryDirectory() as directory:
        yield from serve(Engine(f"{directory}/engine.sock", EngineHandler))


@pytest.fixture
def engine(shared_engine):
    shared_engine.reset()
    return shared_engine


@pytest.fixture(scope="module")
def proxy():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), ProxyHandler)
    server.status, server.address = 403, f"127.0.0.1:{server.server_port}"
    yield from serve(server)


@pytest.fixture(scope="module")
def collector():
    with Collector() as c:
        yield c


def without_proxies(env):
    return {name: value for name, value in env.items() if not name.lower().endswith("_proxy")}


@pytest.fixture(scope="module")
def cluster(shared_engine, proxy, collector):
    trace = f"trace-endpoint={collector.endpoint}"
    sets = [trace, "jwt-issuer=https://127.0.0.1:1", "jwt-keys-url=https://127.0.0.1:1/keys",
            "jwt-client-id=nodelink"]
    made = Cluster(nodes=1, agents=1, sets=sets,
                   agent_sets=[trace, f"docker-socket={shared_engine.server_address}"])
    made.env = without_proxies(made.env)
    made.env["https_proxy"] = f"http://alice:{PASSWORD}@{proxy.address}"
    with made:
        yield made


# ---- Docker


def docker(cluster, verb, *args):
    task = new_id()
    return cluster.nl("docker", verb, "a1", "c1", "--task-id", task, *args), cluster.task(task)


def test_warnings_reach_the_user_and_the_record(cluster, engine):
    engine.warnings = [DISCARDED, "two\nlines"]
    engine.pull = [{"status": "Pulling"}, {"status": "[DEPRECATION NOTICE] old format"}]
    r, task = docker(cluster, "run", "--pull", "always")
    texts = ("[DEPRECATION NOTICE] old format", DISCARDED, "two lines")
    expected = [f"WARNING: {text}" for text in texts]
    assert (r.returncode, r.stdout, r.stderr.splitlines()) == (0, "out\n", [*expected, "err"])
    assert (task["state"], task["docker_note"]) == ("completed", "; ".join(expected))
    assert DISCARDED in cluster.nl("task", "show", task["id"]).stdout


def test_warnings_with_a_selector_and_json(cluster, engine):
    engine.warnings = [DISCARDED]
    r = cluster.nl("docker", "run", "a*", "c1", "-o", "json")
    assert r.returncode == 0 and r.stdout.count(DISCARDED) == 2, r.stdout  # stderr and docker_note


def test_the_record_of_a_private_task_has_the_warnings(cluster, engine):
    engine.warnings = [DISCARDED]
    request = stubs()["control"].SubmitTaskRequest(task_id=new_id())
    request.spec.agent_id, request.spec.private_output = "a1", True
    request.spec.docker.run.image = "c1"
    cluster.control("n1").SubmitTask(request, timeout=20 * SLOW)
    cluster.wait_task(request.task_id)
    task = cluster.task(request.task_id)
    assert task["private"] and task["docker_note"] == f"WARNING: {DISCARDED}"


def test_many_warnings_are_cut_visibly(cluster, engine):
    engine.warnings, engine.exit_code = [f"{i} {'ä' * 200}" for i in range(9)], 3
    r, task = docker(cluster, "run")
    assert r.returncode == 3 and "further warnings of the Docker engine were omitted" in r.stderr
    assert task["reason"].startswith("the command exited with code 3; WARNING: 0 ä")
    assert task["reason"].endswith("ä...") and task["docker_note"] == ""


@pytest.mark.parametrize("hosts", ["a1", "a1*"])
def test_a_detached_run_waits_for_the_start(cluster, engine, hosts):
    args = ["docker", "run", hosts, "image", "--detach"]
    engine.attach_error = "no room"
    r = cluster.nl(*args)
    assert r.returncode == (1 if hosts == "a1" else 125) and "no room" in r.stderr, r
    engine.reset()
    engine.ended.clear()
    try:
        r = cluster.nl(*args)
        assert r.returncode == 0 and engine.started.is_set(), r
        assert cluster.task(r.stdout.split()[-1])["state"] == "running"
    finally:
        engine.ended.set()
    cluster.wait_task(r.stdout.split()[-1])


def test_warnings_of_a_detached_container_survive_the_supervisor(cluster, engine):
    """The output resumes at the right byte although the engine's log lacks the warning."""
    engine.warnings, engine.last_output = [DISCARDED], frame(2, "last\n")
    engine.ended.clear()
    _, task = docker(cluster, "run", "--detach")
    before = f"WARNING: {DISCARDED}\nerr\n"
    try:
        wait_for("the warning", lambda: cluster.nl("logs", task["id"]).stderr == before)
        cluster.kill("a1", "--supervisor")
    finally:
        engine.ended.set()
    cluster.wait_task(task["id"])
    assert cluster.task(task["id"])["docker_note"] == f"WARNING: {DISCARDED}"
    r = cluster.nl("logs", task["id"])
    assert (r.stdout, r.stderr) == ("out\n", before + "last\n")


@pytest.mark.parametrize("command", [["run"], ["logs"], ["logs", "-f"], ["exec", "--", "true"]])
def test_an_error_in_the_stream_fails_the_task(cluster, engine, command):
    engine.output += frame(3, DAMAGED + "\n")
    if command != ["run"]:
        engine.started.set()
    r, task = docker(cluster, *command)
    assert (r.returncode, r.stdout, task["state"]) == (1, "out\n", "failed"), r.stderr
    assert task["reason"].endswith(DAMAGED) and r.stderr.count(DAMAGED) == 1


def test_a_container_runs_on_after_an_error_in_its_log(cluster, engine):
    engine.output += frame(3, DAMAGED + "\n")
    engine.labels, engine.last_output = {"found": "again"}, frame(1, "last\n")
    engine.started.set()
    engine.ended.clear()
    engine.ends_when_attached = True
    r, task = docker(cluster, "run")
    assert (r.returncode, r.stdout) == (1, "out\nlast\n"), r.stderr
    assert "exited with code 0" in task["reason"] and task["reason"].endswith(DAMAGED)


@pytest.mark.parametrize("command", [["pull"], ["run", "--pull", "always"]])
@pytest.mark.parametrize("line, message", [
    ({"errorDetail": {"message": "no space left"}}, "no space left"),
    ({"error": "no space left"}, "no space left"),
    ({"errorDetail": {"code": 503}}, "code 503"),
])
def test_an_error_of_a_pull_fails_the_task(cluster, engine, command, line, message):
    engine.pull = [{"status": "Pulling"}, line]
    r, task = docker(cluster, *command)
    assert r.returncode != 0 and message in r.stderr and message in task["reason"]
    assert not engine.labels, "no container is created"


@pytest.mark.parametrize("where", ["error", "attach_error"])
def test_other_errors_of_a_run_keep_their_message(cluster, engine, where):
    setattr(engine, where, "the shim died")
    r, task = docker(cluster, "run")
    assert task["state"] == "failed" and "the shim died" in task["reason"]
    assert r.returncode != 0 and "the shim died" in r.stderr


# ---- proxies

REFUSALS = [(407, "requires a valid user and password"), (403, "does not allow this host or port"),
            (400, "does not allow this host or port"), (502, "could not connect to this host")]


def add_target(cluster, tmp_path, url):
    name, file = new_id("hook"), tmp_path / "url"
    file.write_text(url + "\n")
    r = cluster.nl("notify", "add", name, "--kind", "slack", "--url-file", file)
    assert r.returncode == 0, r.stderr
    return name


def test_a_notification_names_the_proxy(cluster, proxy, tmp_path):
    name = add_target(cluster, tmp_path, "https://127.0.0.1:1/hook")
    for proxy.status, cause in REFUSALS:
        r = cluster.nl("notify", "test", name)
        said = r.stdout + r.stderr
        assert f"the proxy in https_proxy {cause} (HTTP {proxy.status})" in said
        assert r.returncode != 0 and "the receiver" not in said and PASSWORD not in said


def test_plain_http_names_a_proxy_that_intercepts(cluster, proxy, tmp_path):
    proxy.status = 407
    r = cluster.nl("notify", "test", add_target(cluster, tmp_path, f"http://{proxy.address}/hook"))
    assert r.returncode != 0 and "a proxy in front of the server" in r.stdout + r.stderr


def test_the_key_download_names_the_proxy(cluster):
    def lines():
        return [line for path in cluster.log_files() for line in path.read_text().splitlines()]

    wait_for("the node's message", lambda: any(
        "/keys" in line and "the proxy in https_proxy" in line for line in lines()))
    assert not any(PASSWORD in line for line in lines())


@pytest.mark.parametrize("status, cause", [REFUSALS[0], REFUSALS[-1]])
def test_the_client_names_the_proxy(cluster, proxy, status, cause):
    proxy.status = status
    r = cluster.nl("whoami", env={"NODELINK_PROXY": f"http://{proxy.address}"})
    assert r.returncode == 3 and f"the proxy {proxy.address} {cause} (HTTP {status})" in r.stderr


@pytest.mark.parametrize("url, cause", [
    ("http://alice:{password}@{address}", "requires a valid user and password"),
    ("http://alice:{password}@127.0.0.1:1", "is unreachable"),
    ("gopher://alice:{password}@{address}", "is unreachable"),
    ("http://alice:{password}@127.0.0.1:port", "has a malformed address"),
])
def test_login_names_the_proxy_and_not_its_password(cluster, proxy, tmp_path, url, cause):
    proxy.status = 407
    invitation = cluster.nl("user", "invite", "--sso").stdout.split()
    env = {"https_proxy": url.format(password=PASSWORD, address=proxy.address),
           "XDG_CONFIG_HOME": str(tmp_path)}
    r = cluster.nl(*invitation[invitation.index("login"):], env=env)
    assert f"the proxy in https_proxy {cause}" in r.stderr and PASSWORD not in r.stderr, r.stderr


# ---- trace context

SHOW = 'echo "${TRACEPARENT##*-} ${TRACESTATE-unset}"'


def new_parent(flags="03"):
    trace = secrets.token_hex(16)
    return trace, f"00-{trace}-{secrets.token_hex(8)}-{flags}"


def output_of(cluster, task):
    cluster.wait_task(task)
    return cluster.nl("logs", task).stdout


@pytest.mark.parametrize("how", [["a1"], ["--all", "--batch", "1"]])
def test_state_and_flags_reach_the_command_and_every_span(cluster, collector, how):
    trace, parent = new_parent("ff")
    state = f"ot=th:8,a={'1' * 200},b={'2' * 200}"
    command = ("run", *how, "--idempotency-key", new_id(), "--", SHOW)
    r = cluster.nl(*command, env={"TRACEPARENT": parent, "TRACESTATE": f" {state} ,"})
    assert r.returncode == 0 and f"03 {state}\n" in r.stdout, r.stderr
    for name in ("submit", "attempt", "process"):
        wait_for(f"the span {name}", lambda: collector.of(trace, name))
    assert {(span.state, span.flags) for span in collector.of(trace)} == {(state, 3)}
    again = cluster.nl(*command, env={"TRACEPARENT": parent, "TRACESTATE": "other=1"})
    assert again.returncode == 0 and f"03 {state}\n" in again.stdout, again.stderr


@pytest.mark.parametrize("parent, state, flags, expected", [
    (new_parent("02")[1], "a=1", [], "02 a=1"),
    ("cc" + new_parent()[1][2:] + "-more", "a=1", [], "03 a=1"),
    ("malformed", "a=1", [], "01 unset"),
    (new_parent()[1], "a=ä", [], "03 unset"),
    (new_parent()[1], "a=1", ["--env", "TRACESTATE=own=1"], "03 own=1"),
    (new_parent()[1], "a=1", ["--env", "TRACEPARENT=own"], "own unset"),
], ids=["unsampled", "later-version", "bad-parent", "bad-state", "own-state", "own-parent"])
def test_what_the_command_receives(cluster, parent, state, flags, expected):
    env = {"TRACEPARENT": parent, "TRACESTATE": state}
    r = cluster.nl("run", "a1", *flags, "--", SHOW, env=env)
    assert (r.returncode, r.stdout) == (0, expected + "\n"), r.stderr


@pytest.mark.parametrize("parents, expected", [(1, "03 a=1,b=2\n"), (0, "01 unset\n"),
                                               (2, "01 unset\n")])
def test_repeated_headers_and_metadata(cluster, parents, expected):
    pairs = [("traceparent", new_parent()[1]) for _ in range(parents)]
    pairs += [("tracestate", "a=1"), ("tracestate", "b=2")]
    api, body = Api(cluster, "n1"), json.dumps({"agent": "a1", "cmd": SHOW}).encode()
    connection = api.connect(20)
    connection.putrequest("POST", "/v1/tasks")
    for name, value in [*api.headers({"Content-Length": len(body)}).items(), *pairs]:
        connection.putheader(name, value)
    connection.endheaders(body)
    task = json.load(connection.getresponse())["id"]
    connection.close()
    assert output_of(cluster, task) == expected

    request = stubs()["control"].SubmitTaskRequest(task_id=new_id())
    request.spec.agent_id, request.spec.cmd = "a1", SHOW
    request.spec.tracestate = "without=parent"
    authorization = ("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}")
    with cluster.channel(cluster.addr("n1")) as channel:
        submit = channel.unary_unary("/nodelink.v1.ControlService/SubmitTask")
        submit(request.SerializeToString(), metadata=[authorization, *pairs], timeout=20 * SLOW)
    assert output_of(cluster, request.task_id) == expected
