"""Sign-in codes, input and the audit log work through any node, and below a path."""

import json
import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest

from harness import Cluster, new_id, wait_for
from http_client import Api, Follower
from newcomer import ok

NODES = ("n1", "n2", "n3")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, agents=1, sets=["http-public-url=https://ui.example/tools/nl/"]) as made:
        made.wait_healthy()
        ok(made.nl("user", "add", "vic", "--role", "operator"))
        yield made


@pytest.fixture(scope="module")
def vic(cluster: Cluster) -> str:
    return str(ok(cluster.nl("token", "create", "--user", "vic")))


def available(api: Api, method: str, path: str, body: Any = None) -> Any:
    """Repeats the request while a node is unavailable, as a client would."""
    return wait_for(path, lambda: (r := api.ask(method, path, body)).status != 503 and r)


def test_a_code_works_once_at_any_node(cluster: Cluster, vic: str) -> None:
    for creator, redeemer in (("n1", "n2"), ("n2", "n3"), ("n3", "n3")):
        made = available(Api(cluster, creator, vic), "POST", "/v1/login-codes").json()
        body = {"code": made["code"]}
        reply = available(Api(cluster, redeemer, ""), "POST", "/v1/login/code", body)
        assert reply.json() == {"token": vic}
        for node in NODES:
            reply = available(Api(cluster, node, ""), "POST", "/v1/login/code", body)
            assert reply.status == 401 and b"already used" in reply.body


def test_the_audit_log_names_the_browser_not_the_forwarding_node(cluster: Cluster) -> None:
    code = ok(cluster.nl("ui", "--print", "--addr", cluster.addr("n1"))).split("code=")[1]
    connection = Api(cluster, "n2").connect(20)
    connection.request("POST", "/v1/login/code", json.dumps({"code": code}))
    address = "%s:%d" % connection.sock.getsockname()
    assert connection.getresponse().status == 200
    connection.close()
    wait_for("the record", lambda: any(
        (line.get("command"), line.get("from")) == ("RedeemBrowserCode", address)
        for line in Api(cluster, "n1").get("/v1/audit").json()["lines"]))


@pytest.mark.parametrize("with_attachment", [True, False])
def test_input_through_each_node_in_turn(cluster: Cluster, vic: str, with_attachment: bool) -> None:
    body = {"agent": "a1", "cmd": "cat", "input": True, "id": new_id()}
    task, writer = available(Api(cluster, "n1"), "POST", "/v1/tasks", body).json()["id"], new_id()
    events = Follower(cluster, f"/v1/tasks/{task}/events?writer={writer}")
    text, posts = b"through-every-node", []

    def post(node: str, offset: int, data: bytes, token: str | None = None, **more: str) -> int:
        query = urllib.parse.urlencode({"writer": writer, "offset": offset, **more})
        return int(Api(cluster, node, token).ask("POST", f"/v1/tasks/{task}/input?{query}",
                                                 data).status)

    def latest() -> Any:
        told = [data for event, _, data in list(events.events) if event == "input"]
        return told[-1] if told and told[-1]["state"] == "open" else None

    def deliver(node: str, upto: int, **more: str) -> bool:
        if told := latest():
            more |= {"attachment": told["attachment"]} if with_attachment else {}
            posts.append(post(node, told["taken"], text[told["taken"]:upto], **more))
        return bool(told) and posts[-1] == 200

    for i, node in enumerate(NODES * 2, 1):
        wait_for(f"{node} accepts input", lambda: deliver(node, 3 * i))
    assert 404 not in posts

    attachment = wait_for("the attachment", latest)["attachment"]
    for node in NODES:
        wait_for("another user is refused", lambda: post(node, 0, b"x" * 30, vic) == 404)
        assert post(node, 0, b"x" * 30, vic, attachment=attachment) in (404, 503)
        # This piece would leave a gap, which ends the input.
        assert post(node, 99, b"x", attachment=attachment + "0") == 503
    assert post("n1", 0, b"", attachment="99-1") == 404
    for wrong in ("", "1", "-1", "0-1", "1-x", "1" * 30 + "-1"):
        assert post("n1", 0, b"", attachment=wrong) == 400

    def ended() -> bool:
        deliver("n2", len(text), end="true")
        return bool(events.done.is_set())

    wait_for("the task ends", ended)
    assert events.output() == text


def test_routes_below_the_public_path(cluster: Cluster) -> None:
    assert ok(cluster.nl("ui", "--print")).startswith("https://ui.example/tools/nl/#/login?code=")
    api = Api(cluster, "n1")

    def ask(method: str, path: str, body: Any = None) -> Any:
        connection = api.connect(20)
        connection.request(method, path, body and json.dumps(body), api.headers())
        response = connection.getresponse()
        response.read()
        connection.close()
        return response

    for path in ("/", "/tools/nl", "/tools/nl/", "/healthz", "/tools/nl/v1/cluster"):
        assert ask("GET", path).status == 200, path
    for path in ("/tools", "/tools/nlv1/cluster", "/tools/nl/tools/nl/", "/other/v1/cluster"):
        assert ask("GET", path).status == 404, path
    task = new_id()
    made = ask("POST", "/tools/nl/v1/tasks", {"id": task, "agent": "a1", "cmd": "true"})
    assert made.headers["Location"] == f"/tools/nl/v1/tasks/{task}"
    cluster.wait_task(task)
    api.token = ""
    assert ask("GET", "/tools/nl/v1/cluster").status == 401


def test_merged_audit_log_and_a_stopped_node(cluster: Cluster, vic: str) -> None:
    api = Api(cluster, "n1")

    def read(query: str, missing: list[str]) -> Any:
        def complete() -> Any:
            reply = api.get(f"/v1/audit?merge=true&{query}").json()
            return reply.get("missing_nodes") == missing and reply

        return wait_for(f"a page without {missing}", complete)

    ids = [line["id"] for line in read("limit=1000", [])["lines"]]
    assert len(ids) == len(set(ids)) > 4
    first = read("limit=2", [])
    second = read("limit=2&page=" + first["next_page"], [])
    paged = [line["id"] for line in second["lines"] + first["lines"]]
    assert first["truncated"] and len(set(paged)) == 4
    assert Api(cluster, "n2", vic).get("/v1/audit?merge=true").status == 403
    assert api.get("/v1/audit?merge=true&local=true").status == 400

    wait_for("n1 has the lines of the other nodes", lambda: set(ids) <= {
        line["id"] for line in api.get("/v1/audit?limit=1000").json()["lines"]})
    code = available(Api(cluster, "n3"), "POST", "/v1/login-codes").json()["code"]
    cluster.kill("n3")
    assert set(ids) <= {line["id"] for line in read("limit=1000", ["n3"])["lines"]}
    reply = Api(cluster, "n1", "").ask("POST", "/v1/login/code", {"code": code})
    assert reply.status == 503 and b"node n3, which created the sign-in link" in reply.body
    cluster.start("n3")
    cluster.wait_healthy()


def test_every_node_links_to_the_same_one(shared: Cluster) -> None:
    """Invitations and notifications must lead to one address, whichever node creates them."""

    def links() -> set[str]:
        invitations = (shared.nl("user", "invite", "linked", "--role", "viewer", "--web", "--addr",
                                 shared.addr(name)) for name in shared.names())
        return {done.stdout.split("/#")[0] for done in invitations}

    wait_for("links to n1", lambda: links() == {shared.node("n1")["url"]})
