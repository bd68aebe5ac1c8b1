"""`nodelink login` with an OpenID Connect provider, and roles from its groups."""

import hashlib
import json
import os
import re
import socket
import subprocess
import urllib.parse
import uuid

import grpc
import pytest

import sso_fixtures
from connect_proxy import PROXY_HOST, Proxy
from harness import SLOW, Cluster, stubs, wait_for
from newcomer import fails, finish, ok, words
from oidc_provider import CLIENT
from sso_fixtures import user_of
from terminal import Terminal

running_provider = sso_fixtures.running_provider
ann = sso_fixtures.ann
PENDING = 400, {"error": "authorization_pending"}


@pytest.fixture
def provider(running_provider):
    running_provider.reset()
    running_provider.claims = {"user": f"{uuid.uuid4().hex}@example.org", "groups": ["Site Ops"]}
    return running_provider


@pytest.fixture(scope="module")
def cluster(running_provider):
    sets = [*running_provider.settings(), f"jwt-audience={CLIENT}"]
    with Cluster(nodes=1, agents=1, sets=sets) as made:
        ok(made.nl("role", "map", "Site Ops", "--role", "operator"))
        made.line = ok(made.nl("user", "invite", "--sso"))
        yield made


def test_from_nothing_to_a_first_command(cluster, provider, ann):
    provider.claims["groups"] = ["everyone", "Site Ops"]
    done = ann.paste(cluster.line)
    assert done.returncode == 0 and "(operator) until " in done.stderr, done.stderr
    assert ok(ann.nl("run", "a1", "--", "echo", "hello")) == "hello"
    user = user_of(cluster, provider)
    assert (user["sso"], user["sso_groups"], user["roles"]) == (True, ["Site Ops"], ["operator"])
    (line,) = [x for x in cluster.json("audit", "--user", user["user"]) if x["verb"] == "login"]
    assert (line["event"], line["args"]["groups"]) == ("sso_login", ["Site Ops"])
    assert line["args"]["valid_ms"] == 12 * 3600 * 1000

    # Later logins need no arguments. Without a browser they use the device flow.
    first = ann.token()
    ok(ann.nl("logout"))
    done = ann.nl("login", BROWSER="")
    assert done.returncode == 0 and "WDJB-MJHT" in done.stderr, done.stderr
    assert ann.token() != first and ok(ann.nl("whoami")) == f"{user['user']} (operator)"


# ---- roles ------------------------------------------------------------------------


def test_roles_users_and_mappings_are_shown_and_removed(cluster):
    ok(cluster.nl("role", "add", "deployer", "--verb", "run"))
    ok(cluster.nl("role", "map", "release", "--role", "deployer"))
    ok(cluster.nl("user", "set", "dora", "--role", "deployer"))
    assert "deployer" in ok(cluster.nl("role", "list"))
    assert cluster.json("role", "show", "deployer")["verbs"] == ["run"]
    assert cluster.json("user", "show", "dora")["roles"] == ["deployer"]
    ok(cluster.nl("role", "mapping", "edit", "release", "--role", "viewer"))
    assert cluster.json("role", "mapping", "show", "release")["roles"] == ["viewer"]
    assert cluster.nl("role", "remove", "deployer").returncode == 1
    ok(cluster.nl("user", "remove", "dora"))
    ok(cluster.nl("role", "remove", "deployer"))
    assert "deployer" not in ok(cluster.nl("role", "list"))
    ok(cluster.nl("role", "unmap", "release"))


def test_roles_and_schedules_follow_the_groups(cluster, provider, ann):
    def fires():
        return cluster.nl("schedule", "run-now", "hers")

    def run_to_end():
        ok(cluster.nl("run", "follow", ok(fires())))

    provider.claims["groups"] = ["dev"]
    fails(ann.paste(cluster.line), "has no role")
    wait_for("the refusal in the audit log", lambda: [
        x for x in cluster.json("audit", "--user", provider.claims["user"])
        if "has no role" in x.get("refused", "")])
    ok(cluster.nl("role", "add", "runner", "--verb", "run"))
    ok(cluster.nl("role", "map", "dev", "--role", "runner,viewer"))
    assert {"group": "dev", "roles": ["runner", "viewer"]} in cluster.json("role", "mappings")
    fails(cluster.nl("role", "remove", "runner"), "in use by a group mapping")
    provider.claims["groups"] = "dev"  # a single group need not be a list
    ok(ann.paste(cluster.line))
    ok(ann.nl("schedule", "add", "hers", "a1", "--every", "24h", "--", "true"))
    ok(ann.nl("logout"))
    run_to_end()  # the schedule outlives the token

    # A changed mapping applies without a login.
    ok(ann.nl("login"))
    ok(cluster.nl("role", "map", "dev", "--role", "viewer"))
    assert ok(ann.nl("whoami")).endswith("(viewer)")
    fails(fires(), "no longer allowed")
    ok(cluster.nl("role", "map", "dev", "--role", "runner"))

    # The user leaves the group, so her next login removes her roles and tokens.
    provider.claims["groups"] = ["other"]
    fails(ann.nl("login"), "none of the user's groups is mapped")
    fails(ann.nl("whoami"), "revoked")
    fails(fires(), "no longer allowed")
    audit = cluster.json("audit", "--user", provider.claims["user"])
    assert "no group has a role" in [x.get("result") for x in audit if x.get("failed")]

    # When the user rejoins the group, she still owns the schedule.
    provider.claims["groups"] = ["dev"]
    ok(ann.nl("login"))
    run_to_end()
    ok(cluster.nl("role", "unmap", "dev"))
    fails(ann.nl("whoami"), "revoked")
    assert user_of(cluster, provider)["roles"] == []

    # A removed user who logs in again is a new user, and does not own the old schedule.
    ok(cluster.nl("user", "remove", provider.claims["user"]))
    provider.claims["groups"] = ["Site Ops"]
    ok(ann.nl("login"))
    fails(fires(), "was removed")
    ok(cluster.nl("schedule", "remove", "hers"))


def test_users_that_an_administrator_added_keep_their_roles(cluster, provider, ann):
    name = provider.claims["user"]
    ok(ann.paste(cluster.line))
    direct = {"NODELINK_TOKEN": provider.id_token(user=name)}
    fails(cluster.nl("whoami", env=direct), "run nodelink login")
    ok(cluster.nl("user", "set", name, "--role", "viewer"))
    assert ok(cluster.nl("whoami", env=direct)) == f"{name} (viewer)"
    for claims in ({"groups": ["Site Ops"]}, {"_claim_names": {"groups": "src1"}}):
        provider.claims = {"user": name.upper(), **claims}
        result = ann.json("login")
        assert (result["user"], result["roles"]) == (name, ["viewer"])


def test_many_groups(cluster, provider, ann):
    """Microsoft Entra lists up to 200 groups in a token. For a user with more groups, it sends only
    a reference to the list, and the login fails."""
    guids = [str(uuid.uuid4()) for _ in range(300)]
    provider.claims["groups"] = [*guids[:199], "Site Ops"]
    ok(ann.paste(cluster.line))
    provider.claims["groups"] = guids
    fails(ann.nl("login"), "more than 15000 bytes")
    provider.claims.update(groups=None, _claim_names={"groups": "src1"})
    fails(ann.nl("login"), "in too many")
    # Neither failed login removes the user's roles.
    assert ok(ann.nl("whoami")).endswith("(operator)")


# ---- the exchange -----------------------------------------------------------------


def test_an_id_token_is_exchanged_once(cluster, provider):
    with open(cluster.env["NODELINK_CACERT"], "rb") as ca:
        channel = grpc.secure_channel(cluster.addr("n1"), grpc.ssl_channel_credentials(ca.read()))
    service, messages = stubs()["login_grpc"].LoginServiceStub(channel), stubs()["login"]

    def exchange(token, secret):
        return service.ExchangeIdToken(messages.ExchangeIdTokenRequest(
            id_token=token, token_sha256=hashlib.sha256(secret).digest()), timeout=30 * SLOW)

    with channel:
        token = provider.id_token(**provider.claims)
        # A retry of the same exchange, as after a lost reply, gets the same result.
        assert exchange(token, b"a") == exchange(token, b"a")
        with pytest.raises(grpc.RpcError, match="already used"):
            exchange(token, b"b")
        for _ in range(20):
            exchange(provider.id_token(**provider.claims), os.urandom(8))
    assert user_of(cluster, provider)["tokens"] == 16


REFUSED = [
    ("claims", {"aud": "another"}, "issued to another client"),
    ("claims", {"aud": [CLIENT, "another"]}, "issued to another client"),
    ("claims", {"aud": [CLIENT, "another"], "azp": "another"}, "issued to another client"),
    ("claims", {"iss": "https://other.example.org"}, "another issuer"),
    ("claims", {"lives": -100}, "has expired"),
    ("claims", {"email_verified": False}, "not verified"),
    ("claims", {"user": "Ann Smith"}, "without spaces"),
    ("claims", {"groups": None}, "no claim 'groups'"),
    ("claims", {"nonce": "of another login"}, "wrong nonce"),
    ("claims", {"nonce": None}, "wrong nonce"),
    ("tokens", {"id_token": None}, "no ID token"),
    ("tokens", {"id_token": "opaque"}, "malformed"),
    ("response", {"iss": "https://other.example.org"}, "wrong iss"),
    ("response", {"iss": None}, "wrong iss"),
    ("response", {"error": "access_denied", "error_description": "No \x1b[2J"}, "No \\x1b[2J"),
    ("metadata", {"issuer": "https://other.example.org"}, "must be identical"),
]


@pytest.mark.parametrize("part, changes, message", REFUSED)
def test_refused(cluster, provider, ann, part, changes, message):
    getattr(provider, part).update(changes)
    fails(ann.paste(cluster.line), message)
    assert user_of(cluster, provider) is None and not list(ann.config.glob("clusters/*"))


def test_a_provider_that_is_broken_or_not_trusted(cluster, provider, ann):
    fails(ann.paste(cluster.line, SSL_CERT_FILE=cluster.env["NODELINK_CACERT"]), "SSL_CERT_FILE")
    for name, url in (("token_endpoint", f"http://0.0.0.0:{provider.port}/token"),
                      ("authorization_endpoint", f"file://{provider.ca}")):
        provider.metadata = {name: url}
        fails(ann.paste(cluster.line), f"no {name} that uses HTTPS")
    for reply, message in (((503, b"down"), "HTTP status 503"), ((200, b"<html>"), "not in JSON"),
                           ((200, b" " * (2 << 20)), "too large")):
        provider.discovery = reply
        fails(ann.paste(cluster.line), message)


# ---- the browser flow -------------------------------------------------------------


def test_other_requests_do_not_end_the_wait(cluster, provider, ann):
    """Unrelated requests to the callback port do not end the login. Without a display, the client
    still uses the browser flow if the provider forbids the device flow."""
    def get(url):
        command = ["curl", "-sL", "--cacert", provider.ca, "-w", "%{http_code}", url]
        return subprocess.run(command, env=ann.env, capture_output=True, text=True).stdout[-3:]

    provider.device_error = "unauthorized_client"
    login = ann.start(*words(cluster.line), BROWSER="")
    try:
        assert "unauthorized_client" in login.stderr.readline()
        url = [login.stderr.readline() for _ in range(2)][1].strip()
        callback = urllib.parse.parse_qs(urllib.parse.urlsplit(url).query)["redirect_uri"][0]
        port = int(re.fullmatch(r"http://127\.0\.0\.1:(\d+)/callback", callback)[1])
        idle = [socket.create_connection(("127.0.0.1", port)) for _ in range(20)]
        assert get(f"http://127.0.0.1:{port}/favicon.ico") == "404"
        assert get(f"{callback}?code=x&state=of-an-earlier-login") == "400"
        assert get(f"{callback}?error=access_denied&state=%zz") == "400"
        assert get(url) == "200"
        for connection in idle:
            connection.close()
    except BaseException:
        login.kill()
        raise
    ok(finish(login))


# ---- the device flow --------------------------------------------------------------


def test_device_flow_of_google_and_keycloak(cluster, provider, ann):
    provider.device = {"verification_uri": None, "verification_url": "https://id.test/device",
                       "interval": "1"}
    provider.device_needs_pkce = True
    provider.polls = [(428, PENDING[1])]
    done = ann.paste(cluster.line, "--device")
    assert done.returncode == 0 and "https://id.test/device\n" in done.stderr, done.stderr


def test_polling_slows_down(cluster, provider, ann):
    """Polling slows down after a failed connection, and by 5 s on `slow_down` (RFC 8628, 3.5)."""
    provider.polls = [None, (400, {"error": "slow_down"})]
    ok(ann.paste(cluster.line, "--device"))
    times = provider.poll_times
    gaps = [later - earlier for earlier, later in zip(times, times[1:])]
    assert len(gaps) == 3 and all(gap >= least for gap, least in zip(gaps, (1, 2, 7))), gaps


@pytest.mark.parametrize("device, reply, message", [
    ({}, (400, {"error": "access_denied"}), "access_denied"),
    ({}, (400, {"error": "expired_token"}), "the code expired"),
    ({"expires_in": 2}, PENDING, "the code expired"),
    ({"user_code": None}, PENDING, "incomplete"),
])
def test_polling_stops(cluster, provider, ann, device, reply, message):
    provider.device, provider.polls = device, [reply] * 2
    fails(ann.paste(cluster.line, "--device"), message)
    assert len(provider.polls) >= 1


# ---- trust and proxies ------------------------------------------------------------


def test_without_a_fingerprint_a_person_decides(cluster, ann):
    for answer, result in (("n", "was not trusted"), ("y", "Logged in")):
        with Terminal(ann, "login", cluster.addr("n1")) as terminal:
            terminal.wait(words(cluster.line)[-1])
            terminal.type(answer + "\n")
            terminal.wait(result)
            assert terminal.process.wait(30 * SLOW) == (answer == "n")
    ok(ann.nl("login", cluster.addr("n1")))  # the CA is known now
    ok(ann.nl("login", cluster.addr("n1"), "--as", "second",
              "--ca-file", cluster.env["NODELINK_CACERT"]))


def test_the_proxy_also_leads_to_the_provider(cluster, provider, ann, tmp_path):
    ports = f"{provider.port}\nConnectPort {cluster.addr('n1').split(':')[1]}"
    proxy = Proxy(tmp_path, ports)
    try:
        ok(ann.paste(cluster.line, NODELINK_PROXY=proxy.url,
                     NODELINK_PROXY_PASSWORD_FILE=str(proxy.password)))
        wait_for("the log", lambda: f"CONNECT 127.0.0.1:{provider.port}" in proxy.log.read_text())
        without_password = f"http://{PROXY_HOST}:{proxy.port}"
        fails(ann.nl("login", https_proxy=without_password), "can't reach the identity provider")
    finally:
        proxy.stop()


def test_expiry_nested_claims_and_no_tls(provider, ann):
    sets = [*provider.settings(), "jwt-login-lifetime=1s", "jwt-groups-claim=realm_access.roles"]
    with Cluster(nodes=1, agents=0, sets=sets) as cluster:
        ok(cluster.nl("role", "map", "ops", "--role", "admin"))
        provider.claims["realm_access"] = {"roles": ["ops"]}
        done = ann.paste(ok(cluster.nl("user", "invite", "--sso")), "-o", "json")
        assert json.loads(ok(done))["roles"] == ["admin"]
        wait_for("the expiry", lambda: "expired; run nodelink login" in ann.nl("whoami").stderr)
        ok(ann.nl("login"))
        assert len(cluster.json("token", "list")) == 1
        direct = {"NODELINK_TOKEN": provider.id_token(**provider.claims)}
        fails(cluster.nl("whoami", env=direct), "accepts no JWTs directly")
