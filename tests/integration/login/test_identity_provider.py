"""Authentication with a token (JWT) from an identity provider."""

import http.server
import json
import ssl
import subprocess
import threading
import time

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from harness import Cluster, free_ports, stubs, wait_for
from http_client import Api
from jwt_provider import Provider, b64

SETS = ["jwt-issuer=https://id", "jwt-audience=nodelink", "jwt-claim=email"]


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    return Provider(tmp_path_factory.mktemp("provider"))


@pytest.fixture(scope="module")
def cluster(provider):
    with Cluster(nodes=1, agents=1, sets=[*SETS, f"jwt-keys-file={provider.file}"]) as c:
        assert c.nl("user", "add", "ann@example.org", "--role", "operator").returncode == 0
        yield c


def test_who_is_a_user_comes_in(cluster, provider):
    token = provider.token("ann@example.org")
    as_ann = {"NODELINK_TOKEN": token}
    assert cluster.nl("whoami", env=as_ann).stdout == "ann@example.org (operator)\n"
    assert cluster.nl("run", "a1", "--", "echo hello", env=as_ann).stdout == "hello\n"
    assert Api(cluster, "n1", token).get("/v1/agents").status == 200
    assert cluster.nl("user", "list", env=as_ann).returncode == 1


def test_a_token_in_a_url_must_expire_soon(cluster, provider):
    for lives, status in ((600, 404), (7200, 401)):
        token = provider.token("ann@example.org", lives=lives)
        reply = Api(cluster, "n1", "").get(f"/v1/tasks/none/events?access_token={token}")
        assert (reply.status, b"within an hour" in reply.body) == (status, status == 401)


def test_the_others_hear_why_not(cluster, provider):
    for token, why in (
        (provider.token("bob@example.org"), "bob@example.org is not a user of this cluster"),
        (provider.token("ann@example.org", lives=-100), "expired"),
        (provider.token("ann@example.org", aud="other"), "another audience"),
        (provider.token("ann@example.org")[:-4] + "AAAA", "signature does not match"),
        (provider.token("ann@example.org", email_verified=False), "not verified"),
        (provider.token("ann@example.org", email_verified="false"), "not verified"),
        (provider.token("ann@example.org", email_verified=None), "not verified"),
        (provider.token("ann@example.org", xms_edov=False), "not verified"),
        (provider.token("a" * 256), "longer than 255 bytes"),
        (provider.token(None), "jwt-claim"),
        (b64(b'{"alg":"HS256"}') + ".e30.AAAA", "supported algorithm"),
        (b64(b'{"alg":"RSA-OAEP","enc":"A256GCM"}') + ".AA.AA.AA.AA", "encrypted"),
        (b64(b'{"alg":"ES256","kid":"other"}') + ".e30.AAAA", "its kid is not among"),
    ):
        refused = cluster.nl("whoami", env={"NODELINK_TOKEN": token})
        assert refused.returncode == 1 and why in refused.stderr, (why, refused.stderr)


def test_subjects_of_providers_can_be_users(cluster, provider):
    for name in ("auth0|123", "repo:acme/site:ref:refs/heads/main", "o'neil+ops@example.org",
                 "ann_example.com#EXT#@t.onmicrosoft.com", "-Kx_9", "s" * 255):
        assert cluster.nl("user", "add", "--role", "operator", "--", name).returncode == 0, name
        env = {"NODELINK_TOKEN": provider.token(name, email_verified="true")}
        assert cluster.nl("run", "a1", "--", "echo hi", env=env).stdout == "hi\n"
        assert [line["user"] for line in cluster.json("audit", f"--user={name}")] == [name]
        assert len(cluster.json("task", "list", f"--by={name}")) == 1


def test_only_addresses_are_compared_without_case(cluster, provider):
    assert whoami(cluster, provider.token("Ann@Example.ORG")).stdout.startswith("ann@example.org ")
    for name in ("Kim@example.org", "KIM@example.org", "okta|Lee@x", "Max"):
        assert cluster.nl("user", "set", name, "--role", "viewer").returncode == 0
    # Names are case-insensitive, so adding KIM updated the existing user Kim.
    for name in ("KIM@example.org", "kim@example.org"):
        assert whoami(cluster, provider.token(name)).stdout.startswith("Kim@")
    for name in ("okta|lee@x", "max"):
        assert "is not a user" in whoami(cluster, provider.token(name)).stderr


def test_a_token_with_200_groups_is_accepted(cluster, provider):
    """Microsoft Entra puts at most 200 groups into a token."""
    token = provider.token("ann@example.org", groups=["0" * 36] * 200, other="x" * 2900)
    assert 14500 < len(token) <= 15000
    assert whoami(cluster, token).returncode == 0
    assert Api(cluster, "n1", token).get("/v1/agents").status == 200
    larger = provider.token("ann@example.org", other="x" * 11200)
    assert "the limit is 15000" in whoami(cluster, larger).stderr
    assert "larger than 15000 bytes" in str(Api(cluster, "n1", larger).get("/v1/agents").json())


def signers():
    """For each algorithm: its name, the public key as a JWK, and a function that signs."""
    def number(n, size=None):
        return n.to_bytes(size or (n.bit_length() + 7) // 8, "big")

    digests = {256: hashes.SHA256(), 384: hashes.SHA384(), 512: hashes.SHA512()}
    key = rsa.generate_private_key(65537, 2048)
    jwk = {"kty": "RSA", "n": b64(number(key.public_key().public_numbers().n)), "e": "AQAB"}
    for bits, h in digests.items():
        pss = padding.PSS(padding.MGF1(h), h.digest_size)
        yield f"RS{bits}", jwk, lambda text, h=h: key.sign(text, padding.PKCS1v15(), h)
        yield f"PS{bits}", jwk, lambda text, h=h, pss=pss: key.sign(text, pss, h)
    for (bits, h), curve in zip(digests.items(), (ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1())):
        own, size = ec.generate_private_key(curve), (curve.key_size + 7) // 8
        point = own.public_key().public_numbers()
        yield f"ES{bits}", {
            "kty": "EC", "crv": f"P-{curve.key_size}",
            "x": b64(number(point.x, size)), "y": b64(number(point.y, size)),
        }, lambda text, own=own, h=h, size=size: b"".join(
            number(n, size) for n in decode_dss_signature(own.sign(text, ec.ECDSA(h))))
    for curve, kind in (("Ed25519", ed25519.Ed25519PrivateKey), ("Ed448", ed448.Ed448PrivateKey)):
        own = kind.generate()
        x = b64(own.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw))
        yield "EdDSA", {"kty": "OKP", "crv": curve, "x": x}, own.sign


def test_each_algorithm_and_both_issuers_of_google(tmp_path):
    kinds, file = list(signers()), tmp_path / "keys.json"
    file.write_text(json.dumps({"keys": [
        dict(jwk, kid=str(n), alg=alg) for n, (alg, jwk, _) in enumerate(kinds)
    ] + [dict(kinds[0][1], kid="no-alg")]}))

    def token(alg, kid, sign, issuer="https://accounts.google.com"):
        body = {"iss": issuer, "aud": "nodelink", "exp": time.time() + 600, "sub": "ann"}
        text = ".".join(b64(json.dumps(p).encode()) for p in ({"alg": alg, "kid": kid}, body))
        return f"{text}.{b64(sign(text.encode()))}"

    sets = ["jwt-issuer=https://accounts.google.com", "jwt-audience=nodelink"]
    with Cluster(nodes=1, agents=0, sets=[*sets, f"jwt-keys-file={file}"]) as cluster:
        let_in(cluster, token("RS256", "no-alg", kinds[0][2], "accounts.google.com"))
        for n, (alg, _, sign) in enumerate(kinds):
            assert whoami(cluster, token(alg, str(n), sign)).returncode == 0, alg
            forged = token(alg, str(n), lambda text: sign(text + b"."))
            assert "signature does not match" in whoami(cluster, forged).stderr, alg
        # A PS256 token is refused if its key ID names a key that was published for RS256, even
        # though the RSA key is the same.
        assert "with an algorithm" in whoami(cluster, token("PS256", "0", kinds[1][2])).stderr


def test_a_renewed_token_file_keeps_a_command_going(cluster, provider, tmp_path):
    """A running command rereads its token file when its token becomes invalid. The test invalidates
    the first token by removing its user, which ends streams as an expiry does."""
    file, go = tmp_path / "token", tmp_path / "go"
    assert cluster.nl("user", "add", "pod", "--role", "viewer").returncode == 0
    file.write_text(provider.token("pod"))
    file.chmod(0o644)
    task = cluster.submit("a1", f"echo one; until [ -e {go} ]; do sleep .1; done; echo two")
    with cluster.spawn("--token-file", file, "task", "logs", "-f", task, bufsize=0) as logs:
        try:
            assert logs.stdout.readline() == b"one\n"
            file.write_text(provider.token("ann@example.org"))
            assert cluster.nl("user", "remove", "pod").returncode == 0
            wait_for("the second stream", lambda: any(
                x.get("task") == task for x in cluster.json("audit", "-u", "ann@example.org")))
        finally:
            go.touch()
        assert logs.communicate(timeout=60) == (b"two\n", b"") and logs.returncode == 0


def test_only_a_jwt_may_be_readable_by_others(cluster, provider, tmp_path):
    file, jwt = tmp_path / "token", provider.token("ann@example.org")
    for token, mode, code in ((jwt, 0o640, 0), (jwt, 0o644, 0), (jwt, 0o664, 2), (jwt, 0o646, 2),
                              (cluster.env["NODELINK_TOKEN"], 0o644, 2)):
        file.write_text(token + "\n")
        file.chmod(mode)
        assert cluster.nl("--token-file", file, "whoami").returncode == code, oct(mode)


def test_keys_are_read_again(cluster, provider):
    old = provider.token("ann@example.org")
    control, channel = cluster.stub("n1", token=old)
    who = stubs()["control"].WhoAmIRequest()
    assert control.WhoAmI(who).user == "ann@example.org"
    provider.file.write_text("{")  # an invalid file must not discard the loaded keys
    wait_for("the node says so", lambda: "keeping the previous ones" in cluster.logs())
    assert control.WhoAmI(who).user == "ann@example.org"
    provider.rotate()
    fresh, other = cluster.stub("n1", token=provider.token("ann@example.org"))
    wait_for("the new key", lambda: fresh.WhoAmI(who).user)
    assert cluster.nl("whoami", env={"NODELINK_TOKEN": old}).returncode == 1
    channel.close()
    other.close()


class Keys(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        site = self.server
        site.asked += 1
        site.answers.wait()
        status, headers, body = site.instead or (200, {}, site.provider.file.read_bytes())
        self.send_response(status)
        for name, value in {**headers, "Transfer-Encoding": "chunked"}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body))

    def log_message(self, *_):
        pass


class Site(http.server.ThreadingHTTPServer):
    """Publishes a provider's keys over HTTPS."""

    def __init__(self, folder):
        super().__init__(("127.0.0.1", free_ports(1)), Keys)
        self.provider, self.asked, self.instead = Provider(folder), 0, None
        self.answers = threading.Event()
        self.answers.set()
        self.ca, key = folder / "site.pem", folder / "site.key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj",
                        "/CN=id", "-addext", "subjectAltName=IP:127.0.0.1", "-out", self.ca,
                        "-keyout", key], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.ca, key)
        self.socket = context.wrap_socket(self.socket, server_side=True)

    def handle_error(self, *_):
        """Ignores connection errors, because the node disconnects when it rejects a response."""

    def cluster(self, *sets, trusted=True):
        url = f"jwt-keys-url=https://127.0.0.1:{self.server_port}/keys"
        trust = [f"jwt-keys-ca-file={self.ca}"] * trusted
        cluster = Cluster(nodes=1, agents=0, sets=[*SETS, url, *trust, *sets])
        cluster.env["no_proxy"] = "127.0.0.1"
        return cluster


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as s:
        threading.Thread(target=s.serve_forever, daemon=True).start()
        yield s
        s.answers.set()
        s.shutdown()


def whoami(cluster, token):
    return cluster.nl("whoami", env={"NODELINK_TOKEN": token})


def assert_no_keys(cluster, token):
    """Asserts that a node without the provider's keys answers 503. A 401 would make the web UI
    discard the token."""
    reply = Api(cluster, "n1", token).get("/v1/agents")
    assert reply.status == 503
    assert "not loaded the identity provider's keys" in reply.json()["error"]["message"]


def let_in(cluster, token):
    assert cluster.nl("user", "set", "ann", "--role", "viewer").returncode == 0
    wait_for("the key", lambda: whoami(cluster, token).returncode == 0)


def test_an_unknown_key_is_fetched_once(site):
    with site.cluster() as cluster:
        old = site.provider.token()
        let_in(cluster, old)
        site.provider.rotate()
        begun = time.monotonic()
        assert whoami(cluster, site.provider.token()).stdout == "ann (viewer)\n"
        for _ in range(5):
            assert "not signed" in whoami(cluster, old).stderr
        assert site.asked <= 2 + (time.monotonic() - begun) // 30


def test_keys_stay_while_the_url_fails_and_go_when_withdrawn(site):
    with site.cluster("jwt-keys-every=1s") as cluster:
        old = site.provider.token()
        let_in(cluster, old)
        for site.instead, why in (
            ((503, {}, b"later"), "status 503"),
            ((302, {"Location": f"http://127.0.0.1:{site.server_port}/"}, b"."), "without https"),
            ((200, {}, b" " * (2 << 20)), "larger than 1048576 bytes"),
        ):
            wait_for(why, lambda: why in cluster.logs())
            assert whoami(cluster, old).returncode == 0
        site.provider.rotate()
        site.instead = None
        wait_for("the end of the old key", lambda: "not signed" in whoami(cluster, old).stderr)


def test_keys_of_a_server_that_is_not_trusted_are_not_taken(site):
    with site.cluster(trusted=False) as cluster:
        wait_for("the reason", lambda: "SSL certificate problem" in cluster.logs())
        assert_no_keys(cluster, site.provider.token())
        assert site.asked == 0


def test_a_silent_provider_holds_nobody_up(site):
    site.answers.clear()
    with site.cluster() as cluster:
        wait_for("the request", lambda: site.asked)
        assert cluster.nl("user", "set", "ann", "--role", "viewer").returncode == 0
        assert_no_keys(cluster, site.provider.token())
