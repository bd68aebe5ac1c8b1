"""The HTTP API: every route on a real cluster, replies as described, bad input, lost clients."""


import jsonschema
import pytest

from harness import new_id, wait_for
from http_client import Api, Description, url_token

STATES = {"completed", "failed", "timed_out", "cancelled"}


@pytest.fixture(scope="module")
def api(shared):
    return Api(shared, "n1", keep_alive=True)


def submit(api, cmd="true", **spec):
    reply = api.ask("POST", "/v1/tasks", dict({"agent": "a1", "cmd": cmd}, **spec))
    assert reply.status == 201, reply.body
    return reply.json()["id"]


def ended(api, task):
    def is_over():
        t = api.get(f"/v1/tasks/{task}").json()
        return t if t["state"] in STATES else None

    return wait_for(f"{task} ended", is_over)


def test_the_description_names_every_field(api):
    description = Description.of(api)
    assert description.document["openapi"].startswith("3.")
    task = ended(api, submit(api))
    description.validate(task, "TaskReply")
    for wrong in (dict(task, unheard_of=1), dict(task, state="done"), {"id": task["id"]}):
        with pytest.raises(jsonschema.ValidationError):
            description.validate(wrong, "TaskReply")


def test_submit_show_list_output(shared, api):
    task = new_id("http")
    reply = api.ask(
        "POST", "/v1/tasks", {"id": task, "agent": "a1", "cmd": "echo out; echo err >&2; exit 3"}
    )
    assert reply.status == 201 and reply.headers["Location"] == f"/v1/tasks/{task}"
    t = ended(api, task)
    assert (t["state"], t["exit_code"], t["agent"]) == ("failed", 3, "a1")
    # The same names and values as the command line's.
    of_the_read = ("index", "term", "node", "stale")
    http, cli = (
        {k: v for k, v in seen.items() if k not in of_the_read} for seen in (t, shared.task(task))
    )
    assert http == cli
    for node in shared.names():
        other = Api(shared, node)
        found = other.get("/v1/tasks?agent=a1&state=failed&limit=1000").json()["tasks"]
        assert task in [f["id"] for f in found]
        assert other.get(f"/v1/tasks/{task}/output").body == b"out\n"
        assert other.get(f"/v1/tasks/{task}/output?stream=stderr&offset=1&limit=2").body == b"rr"
        assert other.get(f"/v1/tasks/{task}/output?offset=4").body == b""


def test_the_same_id_is_the_same_task(api):
    task = new_id("http")
    assert submit(api, id=task) == task
    again = api.ask("POST", "/v1/tasks", {"id": task, "agent": "a1", "cmd": "true"})
    assert again.status == 200 and again.json()["existed"]
    other = api.ask("POST", "/v1/tasks", {"id": task, "agent": "a1", "cmd": "false"})
    assert other.status == 409 and other.json()["error"]["code"] == "ALREADY_EXISTS"


def test_cancel(api):
    task = submit(api, "sleep 60")
    wait_for("running", lambda: api.get(f"/v1/tasks/{task}").json()["state"] == "running")
    assert api.ask("DELETE", f"/v1/tasks/{task}?reason=enough").status == 202
    assert ended(api, task)["state"] == "cancelled"
    late = api.ask("DELETE", f"/v1/tasks/{task}")
    assert late.status == 409 and "too late" in late.json()["error"]["message"]


def test_output_is_followed(api):
    task = submit(api, "for i in 1 2 3 4; do echo $i; sleep 0.1; done")
    assert api.get(f"/v1/tasks/{task}/output?follow=true").body == b"1\n2\n3\n4\n"


def test_binary_output(api):
    task = submit(api, r"printf '\377\000\n'; head -c 300000 /dev/zero")
    ended(api, task)
    body = api.get(f"/v1/tasks/{task}/output").body
    assert body == b"\xff\0\n" + bytes(300000)


def test_agents_and_cluster(shared, api):
    agents = api.get("/v1/agents?limit=2").json()
    assert len(agents["agents"]) == 2 and agents["next_page"]
    more = api.get(f"/v1/agents?page={agents['next_page']}").json()
    assert [a["id"] for a in agents["agents"] + more["agents"]] == ["a1", "a2", "a3"]
    one = api.get("/v1/agents/a2").json()
    cli = shared.json("agent", "show", "a2")
    assert cli.pop("stale") is False and one["agent"] == cli
    assert api.get("/v1/agents?label=no=where").json()["agents"] == []
    cluster = api.get("/v1/cluster").json()
    assert cluster["quorum"] and len(cluster["nodes"]) == 3 and cluster["stale"]


def test_reads_never_go_back(shared, api):
    """P4: index and term in every reply; min-index holds on every node, stale is labelled."""
    reply = api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "true"})
    seen, task = reply.json()["index"], reply.json()["id"]
    assert reply.headers["Nodelink-Index"] == str(seen)
    for node in shared.names():
        other = Api(shared, node)
        r = other.get(f"/v1/tasks/{task}?stale=true&min-index={seen}")
        assert r.status == 200 and r.json()["stale"] and r.headers["Nodelink-Stale"] == "true"
        assert r.json()["index"] >= seen and r.json()["term"] >= reply.json()["term"]
        assert not other.get(f"/v1/tasks/{task}").json()["stale"]


def test_credentials(shared, api):
    """P14: nothing without the token but what is public."""
    for token in ("", "wrong", "x" * 3000):
        stranger = Api(shared, "n1", token=token)
        for path in Description.of(api).paths:
            for method in Description.of(api).paths[path]:
                if method == "parameters":
                    continue
                public = Description.of(api).paths[path][method].get("security") == []
                r = stranger.ask(
                    method.upper(),
                    path.replace("{id}", "x"),
                    body="{}" if method == "post" else None,
                )
                assert (r.status == 401) != public, (method, path, r.status)
                if not public:
                    assert r.headers["WWW-Authenticate"] == "Bearer"
    # In the address only where a browser has no other way.
    good = api.token
    assert stranger.get(f"/v1/tasks?access_token={good}").status == 401
    stranger.token = ""
    brief = url_token(shared)
    for lasting in (good, url_token(shared, "2h")):
        reply = stranger.get(f"/v1/events?access_token={lasting}")
        assert reply.status == 401 and b"within an hour" in reply.body
    assert api.get(f"/v1/events?access_token={brief}").status == 400
    with stranger.events(f"/v1/events?access_token={brief}") as stream:
        assert stream.response.status == 200


T = "/v1/tasks"
BAD = [
    ("GET", "/v1/nothing", None, 404),
    ("GET", "/v1/tasks/", None, 404),
    ("GET", "/v1/tasks/none", None, 404),
    ("GET", "/v1/tasks/none/output", None, 404),
    ("GET", "/v1/tasks/none/events", None, 404),
    ("GET", "/v1/agents/none", None, 404),
    ("DELETE", "/v1/tasks/none", None, 404),
    ("GET", "/v1/tasks/..%2f..%2fetc%2fpasswd", None, 400),
    ("GET", "/v1/tasks/%00", None, 400),
    ("GET", "/v1/tasks/%ff", None, 400),
    ("GET", "/v1/tasks/a%zz", None, 400),
    ("GET", "/v1/tasks/" + "x" * 129, None, 400),
    ("GET", "/v1/tasks/-x", None, 400),
    ("GET", "/v1/agents/a%20b", None, 400),
    ("GET", "/v1/../v1/tasks", None, 404),
    ("GET", "//v1/tasks", None, 404),
    ("GET", "/v1/tasks?limit=many", None, 400),
    ("GET", "/v1/tasks?limit=-1", None, 400),
    ("GET", "/v1/tasks?limit=1&limit=2", None, 400),
    ("GET", "/v1/tasks?state=sleeping", None, 400),
    ("GET", "/v1/tasks?page=xyz", None, 400),
    ("GET", "/v1/tasks?stale=perhaps", None, 400),
    ("GET", "/v1/tasks?min-index=x", None, 400),
    ("GET", "/v1/tasks?colour=red", None, 400),
    ("GET", "/v1/agents?label=noequals", None, 400),
    ("GET", "/v1/agents?page=%20", None, 400),
    ("GET", "/v1/events?cursor=now", None, 400),
    ("GET", "/v1/events?cursor=01-1", None, 400),
    ("GET", "/v1/events?cursor=1-1.1.0.0", None, 400),
    ("GET", "/v1/events?cursor=99999999999999999999-1", None, 400),
    ("GET", "/v1/tasks/none/events?cursor=1-1", None, 400),
    ("GET", "/v1/tasks/none/output?stream=both", None, 400),
    ("GET", "/v1/tasks/none/output?offset=-1", None, 400),
    ("GET", "/v1/tasks/none/output?limit=0", None, 400),
    ("PUT", T, "{}", 405),
    ("DELETE", T, None, 405),
    ("POST", "/v1/agents", "{}", 405),
    ("PATCH", "/v1/tasks/x", "{}", 405),
    ("POST", T, "", 400),
    ("POST", T, "{", 400),
    ("POST", T, "[]", 400),
    ("POST", T, "null", 400),
    ("POST", T, '{"agent":"a1","cmd":"true"} x', 400),
    ("POST", T, '{"agent":"a1","agent":"a1","cmd":"true"}', 400),
    ("POST", T, b'{"agent":"a1","cmd":"\xff"}', 400),
    ("POST", T, '{"agent":"a1","cmd":"\\u0000"}', 400),
    ("POST", T, '{"agent":"a1","cmd":"\\ud800"}', 400),
    ("POST", T, "[" * 100000, 400),
    ("POST", T, {"cmd": "true"}, 400),
    ("POST", T, {"agent": "a1"}, 400),
    ("POST", T, {"agent": 1, "cmd": "true"}, 400),
    ("POST", T, {"agent": "a1", "cmd": ["true"]}, 400),
    ("POST", T, {"agent": "a1", "argv": "true"}, 400),
    ("POST", T, {"agent": "a1", "argv": [1]}, 400),
    ("POST", T, {"agent": "a1", "argv": [""]}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "env": ["NOEQUALS"]}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "env": {"A": "b"}}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "timeout_ms": -1}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "timeout_ms": 1.5}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "timeout_ms": "1"}, 400),
    ("POST", T, '{"agent":"a1","cmd":"true","timeout_ms":99999999999999999999}', 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "attempts": 1000}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "attempts": 2, "retry_on": ["never"]}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "retry_delay_ms": 1}, 400),
    ("POST", T, {"agent": "a1", "docker": {}}, 400),
    ("POST", T, {"agent": "a1", "docker": "ps"}, 400),
    ("POST", T, {"agent": "a1", "docker": {"list": {"every": True}}}, 400),
    ("POST", T, {"agent": "a1", "docker": {"list": {"all": 1}}}, 400),
    ("POST", T, {"agent": "a1", "docker": {"run": {"image": "x", "pull": "once"}}}, 400),
    ("POST", T, {"agent": "a1", "docker": {"list": {}, "images": {}}}, 400),
    ("POST", T, {"agent": "a1", "agent_id": "a1", "cmd": "true"}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "labels": {"a": 1}}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "labels": {"a b": "1"}}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "working_dir": "here"}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "id": "../x"}, 400),
    ("POST", T, {"agent": "a1", "cmd": "true", "colour": "red"}, 400),
    ("POST", T, {"agent": "nobody", "cmd": "true"}, 404),
    ("POST", T, {"agent": "a1", "cmd": "x" * 300000}, 400),
    ("POST", T, "x" * 1100000, 413),
    ("POST", T + "?agent=a1", {"agent": "a1", "cmd": "true"}, 400),
]


@pytest.mark.parametrize("method,path,body,status", BAD, ids=range(len(BAD)))
def test_bad_input(api, method, path, body, status):
    reply = api.ask(method, path, body)
    assert reply.status == status, reply.body
    error = reply.json()["error"]
    assert error["code"] and error["message"]
    if status == 405:
        assert "GET" in reply.headers["Allow"] or "POST" in reply.headers["Allow"]


def test_bad_requests_on_the_wire(api):
    """Not HTTP, or too much of it: a 4xx with JSON or a closed connection; others go on."""
    table = [
        (b"GET /healthz HTTP/1.1 more\r\nHost: x\r\n\r\n", b" 400 "),
        (b"GET /healthz HTTP/1.1\r\nHost x\r\n\r\n", b" 400 "),
        (b"GET /healthz HTTP/1.1\r\n\r\n", b" 400 "),
        (b"GET /healthz HTTP/7.0\r\nHost: x\r\n\r\n", b" 505 "),
        (b"GET /" + b"a" * 40000 + b" HTTP/1.1\r\nHost: x\r\n\r\n", b" 414 "),
        (b"GET /healthz HTTP/1.1\r\nHost: x\r\nX: " + b"a" * 40000 + b"\r\n\r\n", b" 431 "),
        (b"POST /v1/tasks HTTP/1.1\r\nHost: x\r\nContent-Length: ten\r\n\r\n", b" 400 "),
    ]
    for data, status in table:
        out = api.raw(data)
        if out == b"" and len(data) > 16384:
            continue
        assert status in out.split(b"\r\n")[0], (data[:60], out[:200])
        assert out.split(b"\r\n\r\n", 1)[1].startswith(b'{"error"'), out[:300]
    assert api.get("/healthz").status == 200


def test_clients_that_vanish(shared, api):
    """In the middle of a request, of a body, of a wait, of a stream: nothing is left of them."""
    task = submit(api, "sleep 1; echo done")
    head = f"Host: x\r\nAuthorization: Bearer {api.token}\r\n"
    pieces = [
        "GET /v1/ta",
        f"POST /v1/tasks HTTP/1.1\r\n{head}Content-Length: 100\r\n\r\n" + '{"agent"',
        f"GET /v1/tasks/{task} HTTP/1.1\r\n{head}\r\n",
        f"GET /v1/tasks/{task}/output?follow=true HTTP/1.1\r\n{head}\r\n",
        f"GET /v1/tasks/{task}/events HTTP/1.1\r\n{head}\r\n",
    ]
    for _ in range(20):
        for piece in pieces:
            s = api.socket()
            s.sendall(piece.encode())
            s.close()
    assert ended(api, task)["state"] == "completed"
    assert api.get(f"/v1/tasks/{task}/output").body == b"done\n"

    def all_gone():
        text = api.get("/metrics").body.decode()
        return text and api.get("/v1/cluster").status == 200

    wait_for("the node serves", all_gone)
    shared.verify()


@pytest.mark.parametrize(
    "lengths",
    ["Content-Length: 2\r\nContent-Length: 40", "Content-Length: 40\r\nTransfer-Encoding: chunked"],
)
def test_a_length_given_twice_hides_no_request(api, lengths):
    """A proxy may have read the other one: what it took for the body is not served."""
    head = f"Host: x\r\nAuthorization: Bearer {api.token}\r\n"
    body = "0\r\n\r\n" if "chunked" in lengths else "{}"
    hidden = f"GET /healthz HTTP/1.1\r\n{head}Connection: close\r\n\r\n"
    out = api.raw(f"POST /v1/tasks HTTP/1.1\r\n{head}{lengths}\r\n\r\n{body}{hidden}".encode())
    assert out.startswith(b"HTTP/1.1 400 ") and b"alive" not in out, out


def test_keep_alive_and_pipelined(api):
    head = f"Host: x\r\nAuthorization: Bearer {api.token}\r\n"
    one = f"GET /v1/agents/a1 HTTP/1.1\r\n{head}\r\n"
    last = f"GET /v1/agents/a2 HTTP/1.1\r\n{head}Connection: close\r\n\r\n"
    out = api.raw((one + one + last).encode())
    assert out.count(b"HTTP/1.1 200 OK") == 3


def test_head_and_options(api):
    head = api.ask("HEAD", "/v1/cluster")
    assert head.status == 200 and head.body == b"" and int(head.headers["Content-Length"]) > 0
    options = api.ask("OPTIONS", "/v1/tasks")
    assert options.status == 204 and options.headers["Allow"] == "POST, GET, HEAD, OPTIONS"
