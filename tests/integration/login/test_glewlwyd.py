"""Single sign-on against a real OpenID Connect provider: Debian's glewlwyd, on loopback."""

import http.client
import json
import pathlib
import re
import sqlite3
import subprocess
import urllib.parse

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from harness import SLOW, Cluster, free_ports, wait_for
from newcomer import Newcomer, fails, finish, ok, words

ROOT = pathlib.Path(__file__).resolve().parents[3] / ".deps/glewlwyd"
PROGRAM, MODULES = ROOT / "usr/bin/glewlwyd", ROOT / "usr/lib/glewlwyd"
SCHEMA = ROOT / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3"
# The database schema also sets PASSWORD for glewlwyd's administrator.
CLIENT, PASSWORD = "nodelink", "password"

pytestmark = pytest.mark.skipif(
    not PROGRAM.exists(), reason="glewlwyd is missing (scripts/bootstrap sso unpacks it)")


class Session:
    """A user signed in at the provider. Makes the API calls that the provider's pages would
    make."""

    def __init__(self, port, name):
        self.port, self.cookie = port, ""
        reply = self.call("POST", "/api/auth/", {"username": name, "password": PASSWORD})
        self.cookie = reply.getheader("Set-Cookie").split(";")[0]

    def call(self, method, path, body=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30 * SLOW)
        headers = {"Cookie": self.cookie, **({"Content-Type": "application/json"} if body else {})}
        connection.request(method, path, body and json.dumps(body), headers)
        reply = connection.getresponse()
        text = reply.read()
        connection.close()
        assert reply.status in (200, 302), (path, reply.status, text)
        return reply

    def approve(self, url):
        """Grants consent on the authorization page at `url`, and returns the URL that the provider
        redirects the browser to."""
        self.call("PUT", f"/api/auth/grant/{CLIENT}", {"scope": "openid"})
        page = urllib.parse.urlsplit(url)
        return self.call("GET", f"{page.path}?{page.query}&g_continue").getheader("Location")


def start(folder, port):
    database = sqlite3.connect(folder / "db")
    database.executescript("PRAGMA synchronous = OFF;" + SCHEMA.read_text())
    database.close()
    (folder / "conf").write_text(f"""
        port = {port}
        bind_address = "127.0.0.1"
        external_url = "http://127.0.0.1:{port}"
        login_url = "login.html"
        api_prefix = "api"
        log_mode = "console"
        log_level = "INFO"
        cookie_secure = 0
        admin_scope = "g_admin"
        profile_scope = "g_profile"
        user_module_path = "{MODULES}/user"
        client_module_path = "{MODULES}/client"
        user_auth_scheme_module_path = "{MODULES}/scheme"
        plugin_module_path = "{MODULES}/plugin"
        hash_algorithm = "SHA512"
        database = {{ type = "sqlite3"; path = "{folder}/db"; }}
    """)
    return subprocess.Popen([PROGRAM, "--config-file", folder / "conf"], env={})


def plugin(issuer):
    key = rsa.generate_private_key(65537, 2048)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8,
                                serialization.NoEncryption())
    public = key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo)
    return {"module": "oidc", "name": "oidc", "display_name": "oidc", "parameters": {
        "iss": issuer, "jwt-type": "rsa", "jwt-key-size": "256", "jwks-show": True,
        "key": private.decode(), "cert": public.decode(),
        "access-token-duration": 600, "refresh-token-duration": 600, "code-duration": 600,
        "auth-type-code-enabled": True, "auth-type-refresh-enabled": True,
        "auth-type-device-enabled": True, "device-authorization-interval": 1,
        "pkce-allowed": True, "pkce-required": True, "email-claim": "mandatory",
        "claims": [{"name": "groups", "user-property": "groups", "type": "string",
                    "mandatory": True}],
    }}


class Glewlwyd:
    def __init__(self, port):
        self.port, self.issuer = port, f"http://127.0.0.1:{port}/api/oidc"
        # glewlwyd also compares the port of a redirect URI, so the port must be fixed.
        self.redirect_uri = f"http://127.0.0.1:{port + 1}/callback"
        self.admin = wait_for("glewlwyd", self.connect)
        fields = {"groups": {"multiple": True, "read": True, "write": True}}
        self.admin.call("PUT", "/api/mod/user/database", {
            "module": "database", "name": "database", "display_name": "users", "order_rank": 0,
            "parameters": {"use-glewlwyd-connection": True, "data-format": fields}})
        self.admin.call("PUT", "/api/mod/user/database/reset")
        self.admin.call("POST", "/api/mod/plugin/", plugin(self.issuer))
        self.admin.call("POST", "/api/client/", {
            "client_id": CLIENT, "confidential": False, "enabled": True,
            "redirect_uri": [self.redirect_uri],
            "authorization_type": ["code", "device_authorization"]})

    def connect(self):
        try:
            return Session(self.port, "admin")
        except ConnectionRefusedError:
            return None

    def set_user(self, name, groups, new=True):
        user = {"username": name, "email": f"{name}@example.org", "password": PASSWORD,
                "scope": ["openid", "g_profile"], "enabled": True, "groups": groups}
        self.admin.call(*(("POST", "/api/user/") if new else ("PUT", f"/api/user/{name}")), user)
        return Session(self.port, name)


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    port = free_ports(2)
    process = start(tmp_path_factory.mktemp("glewlwyd"), port)
    try:
        yield Glewlwyd(port)
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def cluster(provider):
    made = Cluster(nodes=1, agents=1, sets=[
        f"jwt-issuer={provider.issuer}", f"jwt-keys-url={provider.issuer}/jwks",
        f"jwt-client-id={CLIENT}", f"jwt-redirect-uri={provider.redirect_uri}",
        "jwt-claim=email", "jwt-scopes=openid"])
    with made:
        ok(made.nl("role", "map", "ops", "--role", "operator"))
        yield made


def log_in(cluster, person, session, *flags):
    login = person.start(*words(ok(cluster.nl("user", "invite", "--sso"))), *flags)
    try:
        shown = login.stderr.readline() + login.stderr.readline()
        url = re.search(r"^  (http://\S+)$", shown, re.M)
        assert url, shown
        target = session.approve(url[1])
        if "--browser" in flags:
            subprocess.run(["curl", "-fsS", target], env=person.env, check=True)
    except BaseException:
        login.kill()
        raise
    return finish(login)


def test_browser_flow(cluster, provider, tmp_path):
    ann, session = Newcomer(tmp_path / "ann"), provider.set_user("ann", ["staff", "ops"])
    ok(log_in(cluster, ann, session, "--browser"))
    assert ok(ann.nl("whoami")) == "ann@example.org (operator)"
    assert ok(ann.nl("run", "a1", "--", "echo", "hello")) == "hello"

    session = provider.set_user("ann", ["staff"], new=False)
    fails(log_in(cluster, ann, session, "--browser"), "has no role")
    fails(ann.nl("whoami"), "revoked")


def test_device_flow(cluster, provider, tmp_path):
    bob = Newcomer(tmp_path / "bob")
    ok(log_in(cluster, bob, provider.set_user("bob", ["ops"])))
    assert ok(bob.nl("whoami")) == "bob@example.org (operator)"
    assert ok(bob.nl("run", "a1", "--", "echo", "hello")) == "hello"
