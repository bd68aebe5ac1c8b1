"""The routes behind the web UI's logins, pages of records and rollout grid."""

import pathlib
import ssl
import time
import urllib.parse
from collections.abc import Iterator
from http.client import HTTPSConnection
from typing import Any

import pytest

from harness import Cluster, contents_below, new_id, wait_for
from http_client import Api
from newcomer import fails, ok
from oidc_provider import Provider

SECRET, PAGE = "a" * 26, "https://ui.example.org/"


@pytest.fixture(scope="module")
def running_provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    made = Provider(tmp_path_factory.mktemp("provider"), secret="not so secret")
    yield made
    made.close()


@pytest.fixture
def provider(running_provider: Provider) -> Provider:
    running_provider.reset()
    running_provider.claims = {"user": "sam@example.org", "groups": ["ops"]}
    return running_provider


@pytest.fixture(scope="module")
def cluster(running_provider: Provider) -> Iterator[Cluster]:
    sets = [*running_provider.settings(), f"jwt-keys-ca-file={running_provider.ca}"]
    with Cluster(nodes=1, agents=4, sets=sets) as made:
        ok(made.nl("role", "map", "ops", "--role", "operator"))
        yield made


@pytest.fixture
def api(cluster: Cluster) -> Api:
    return Api(cluster, "n1")


def login(cluster: Cluster, path: str, body: Any, status: int = 200) -> Any:
    reply = Api(cluster, "n1", token="").ask("POST", f"/v1/login/{path}", body)
    assert reply.status == status, reply.body
    return reply.json() if status == 200 else reply.json()["error"]["message"]


def assert_not_stored(cluster: Cluster, *secrets: str) -> None:
    stored = b"".join(contents_below(cluster.dir / "n1").values())
    assert not [secret for secret in secrets if secret.encode() in stored]


# ---- logins ---------------------------------------------------------------------


def test_an_invitation_link(cluster: Cluster) -> None:
    link = ok(cluster.nl("user", "invite", "ivy", "--role", "viewer", "--web"))
    url, code = link.split("/#/login?invite=")
    assert url == cluster.node("n1")["url"]
    body = {"code": code, "secret": SECRET}
    for wrong in ({"code": code}, {**body, "secret": "short"}, {**body, "code": code[:-1]},
                  {**body, "more": 1}, {**body, "code": 1}, "["):
        login(cluster, "invitation", wrong, 400)
    preview = login(cluster, "invitation?dry-run=true", {**body, "secret": "c" * 26})
    assert (preview["user"], preview["token_id"]) == ("ivy", "")
    wrong_code = code.replace(code.split("_")[2], "a" * len(code.split("_")[2]))
    assert "ivy" not in login(cluster, "invitation?dry-run=true", {**body, "code": wrong_code}, 401)
    made = login(cluster, "invitation", body)
    assert login(cluster, "invitation", body) == made
    assert "already used" in login(cluster, "invitation", {**body, "secret": "b" * 26}, 401)
    ivy = Api(cluster, "n1", token=f"nlu_{made['token_id']}_{SECRET}")
    assert ivy.get("/v1/whoami").json()["user"] == "ivy"
    assert ivy.ask("POST", "/v1/agents/a1/pause").status == 403
    assert ivy.ask("POST", "/v1/logout").json()["existed"]
    assert ivy.get("/v1/whoami").status == 401
    assert_not_stored(cluster, SECRET, code.split("_")[2])


def test_the_code_of_nodelink_ui(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    ok(cluster.nl("user", "set", "uma", "--role", "viewer"))
    token = ok(cluster.nl("token", "create", "--user", "uma"))
    uma = {"NODELINK_TOKEN": token}
    codes = [ok(cluster.nl("ui", "--print", env=uma)).split("code=")[1] for _ in range(5)]
    login(cluster, "code", {"code": codes[0]}, 401)  # the fifth code replaced the first
    assert login(cluster, "code", {"code": codes[1]}) == {"token": token}
    assert "already used" in login(cluster, "code", {"code": codes[1]}, 401)
    assert "has expired" in login(cluster, "code", {"code": f"nlb_99_{SECRET}"}, 401)

    browser, opened = tmp_path / "browser", tmp_path / "opened"
    browser.write_text(f'#!/bin/sh\necho "$1" >{opened}.new; mv {opened}.new {opened}\n')
    browser.chmod(0o700)
    assert ok(cluster.nl("ui", env={**uma, "BROWSER": str(browser)})) == ""
    wait_for("the browser", opened.exists)
    assert "/#/login?code=nlb_" in opened.read_text() and token not in opened.read_text()

    ok(cluster.nl("token", "revoke", token))
    assert "revoked" in login(cluster, "code", {"code": codes[4]}, 401)
    fails(cluster.nl("ui", env=uma), "revoked")
    lines = cluster.json("audit", "--user", "uma")
    commands = [line["command"] for line in lines if "refused" not in line]
    assert (commands.count("CreateBrowserCode"), commands.count("RedeemBrowserCode")) == (6, 1)
    assert_not_stored(cluster, token.split("_")[2], *codes)


def visit(cluster: Cluster, provider: Provider) -> dict[str, str]:
    """Signs in at the identity provider as a browser would. Returns the request body that completes
    the login on the node."""
    begun = login(cluster, "sso/begin", {"redirect_uri": PAGE})
    context = ssl.create_default_context(cafile=provider.ca)
    connection = HTTPSConnection("127.0.0.1", provider.port, context=context)
    connection.request("GET", begun["url"].removeprefix(provider.url))
    page, query = connection.getresponse().headers["Location"].split("?")
    connection.close()
    fields = dict(urllib.parse.parse_qsl(query))
    assert (page, fields["state"]) == (PAGE, begun["state"])
    return {"code": fields["code"], "issuer": fields["iss"], "verifier": begun["verifier"],
            "redirect_uri": PAGE, "secret": SECRET}


def test_single_sign_on(cluster: Cluster, provider: Provider) -> None:
    assert Api(cluster, "n1", token="").get("/v1/login").json()["single_sign_on"]
    made = login(cluster, "sso", visit(cluster, provider))
    sam = Api(cluster, "n1", token=f"nlu_{made['token_id']}_{SECRET}").get("/v1/whoami").json()
    assert (sam["user"], sam["roles"], sam["only_jobs"]) == ("sam@example.org", ["operator"], False)


def test_single_sign_on_that_fails(cluster: Cluster, provider: Provider) -> None:
    def finish(status: int, **changes: str) -> str:
        return str(login(cluster, "sso", {**visit(cluster, provider), **changes}, status))

    assert "invalid_grant" in finish(409, verifier="v" * 43)
    assert "wrong iss" in finish(401, issuer="https://other.example.org")
    assert "malformed" in finish(400, verifier="")
    provider.claims["groups"] = ["others"]
    assert "has no role" in finish(403)
    provider.claims["nonce"] = "another"
    assert "wrong nonce" in finish(401)
    provider.tokens = {"id_token": None}
    assert "no ID token" in finish(409)
    login(cluster, "sso/begin", {"redirect_uri": "javascript:1"}, 400)
    for endpoint in ("javascript:1", None):
        provider.metadata = {"authorization_endpoint": endpoint}
        assert "authorization endpoint" in login(cluster, "sso/begin", {"redirect_uri": PAGE}, 409)


# ---- records and batches ----------------------------------------------------------


def run_to_end(api: Api, cmd: str, **rules: Any) -> str:
    run = new_id("run")
    body = {"id": run, "selection": "a*", "spec": {"cmd": cmd}, **rules}
    assert api.ask("POST", "/v1/runs", body).status == 201
    wait_for("the end of the run", lambda: api.get(f"/v1/runs/{run}").json()["finished_ms"])
    return run


def test_pages_of_the_audit_log_have_every_record_once(api: Api) -> None:
    run_to_end(api, "true")  # creates audit records with the same time and index
    until = f"/v1/audit?until_ms={int(time.time() * 1000)}"
    whole = api.get(f"{until}&limit=1000").json()
    assert (whole["gaps"], whole["next_page"]) == ([], "")
    lines: list[Any] = []
    page = ""
    while page or not lines:
        reply = api.get(f"{until}&limit=3&page={page}").json()
        lines, page = reply["lines"] + lines, reply["next_page"]
    assert lines == whole["lines"]
    others = [line for line in lines if line.get("event") != "task_create"]
    assert api.get(f"{until}&limit=1000&run-tasks=false").json()["lines"] == others != lines
    assert api.get("/v1/audit?page=x").status == 400


def test_time_ranges(api: Api) -> None:
    run = run_to_end(api, "false")
    for path, key, field in (("runs", "runs", "created_ms"), ("failures", "failures", "time_ms")):
        newest = api.get(f"/v1/{path}").json()[key][0]
        assert newest["id"] == run
        assert newest in api.get(f"/v1/{path}?until_ms={newest[field] + 1}").json()[key]
        assert newest not in api.get(f"/v1/{path}?until_ms={newest[field]}").json()[key]


def test_batches_are_those_that_the_run_used(api: Api) -> None:
    def batches(cmd: str) -> list[list[str]]:
        run = run_to_end(api, cmd, batches=[1, 2])
        found = api.get(f"/v1/runs/{run}/batches").json()["batches"]
        assert len(found) == api.get(f"/v1/runs/{run}").json()["batch"]
        return [[host["agent"] for host in batch] for batch in found]

    assert batches("true") == [["a1"], ["a2", "a3"], ["a4"]]
    assert batches('test "$NODELINK_AGENT_ID" != a1') == [["a1"], ["a2"], ["a3", "a4"]]
    assert api.ask("POST", "/v1/agents/a1/pause").json()["changed"]
    assert api.get("/v1/agents/a1").json()["agent"]["paused"] == "maintenance"
    assert batches("true") == [["a1", "a2"], ["a3", "a4"]]
    assert api.ask("POST", "/v1/agents/a1/resume").json()["changed"]
    assert api.ask("POST", "/v1/agents/nobody/pause").status == 404
