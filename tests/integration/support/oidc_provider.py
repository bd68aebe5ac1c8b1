"""An OpenID Connect provider on loopback. It checks requests strictly, and can imitate the
peculiarities and faults of real providers."""

import base64
import hashlib
import http.server
import json
import secrets
import ssl
import subprocess
import threading
import time
import urllib.parse

from harness import BIN
from jwt_provider import Provider as Signer, b64

CLIENT, DEVICE_GRANT = "nodelink-cli", "urn:ietf:params:oauth:grant-type:device_code"
WEB_CLIENT = "nodelink web"


def fields(text):
    pairs = urllib.parse.parse_qsl(text, keep_blank_values=True)
    assert len(dict(pairs)) == len(pairs) and all(dict(pairs).values()), text
    return dict(pairs)


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self, status, body, **headers):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(data), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self):
        provider, url = self.server.provider, urllib.parse.urlsplit(self.path)
        if url.path == "/tenant/.well-known/openid-configuration":
            self.answer(*provider.discover())
        elif url.path == "/userinfo":
            assert self.headers["Authorization"] == "Bearer opaque"
            self.answer(*provider.userinfo, Location=provider.url + "/elsewhere")
        elif url.path == "/authorize":
            self.answer(302, b"", Location=provider.authorize(fields(url.query)))
        else:
            self.answer(404, b"no")

    def do_POST(self):
        assert self.headers["Content-Type"] == "application/x-www-form-urlencoded"
        form = fields(self.rfile.read(int(self.headers["Content-Length"])).decode())
        provider = self.server.provider
        if not provider.authenticates(form, self.headers["Authorization"]):
            self.answer(401, {"error": "invalid_client"})
            return
        reply = provider.start_device(form) if self.path == "/device" else provider.token(form)
        if reply is not None:  # otherwise the connection just closes
            self.answer(*reply)


class Provider:
    """The fake provider. Tests control its behavior by changing the attributes that reset()
    sets."""

    def __init__(self, folder, secret=None):
        self.signer, self.secret, self.ca = Signer(folder), secret, folder / "ca.pem"
        for args in (["init"], ["issue", "id", "127.0.0.1"]):
            subprocess.run([BIN / "nodelink", "cert", *args], cwd=folder, check=True,
                           capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(folder / "id.pem", folder / "id.key")
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        self.server.provider, self.port = self, self.server.server_address[1]
        self.url = f"https://127.0.0.1:{self.port}"
        self.issuer = f"{self.url}/tenant/"  # with a trailing slash, like Auth0's
        self.reset()
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def reset(self):
        self.claims = {}  # claims of the user who signs in
        # Overrides for the fields of each reply. A value of None removes the field.
        self.metadata, self.response, self.device, self.tokens = {}, {}, {}, {}
        self.discovery = None  # if set, sent instead of the discovery document
        self.userinfo = 500, b""
        self.web_secret = None  # if set, WEB_CLIENT is a confidential client
        self.device_error = None
        self.device_needs_pkce = False
        # The replies to token polls in the device flow, before the token is issued. None closes the
        # connection.
        self.polls = []
        self.poll_times, self.grants = [], {}

    def close(self):
        self.server.shutdown()
        self.server.server_close()

    def settings(self):
        secret = [f"jwt-public-client-secret={self.secret}"] if self.secret else []
        return [f"jwt-issuer={self.issuer}", f"jwt-client-id={CLIENT}", "jwt-claim=email",
                f"jwt-keys-file={self.signer.file}", *secret]

    def id_token(self, **claims):
        usual = {"iss": self.issuer, "aud": CLIENT, "jti": secrets.token_hex()}
        return self.signer.token(**{**usual, **claims})

    @staticmethod
    def merge(usual, changes):
        return {k: v for k, v in {**usual, **changes}.items() if v is not None}

    def discover(self):
        return self.discovery or (200, self.merge({
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.url}/authorize?policy=b2c",
            "userinfo_endpoint": f"{self.url}/userinfo",
            "token_endpoint": f"{self.url}/token",
            "device_authorization_endpoint": f"{self.url}/device",
            "authorization_response_iss_parameter_supported": True,
        }, self.metadata))

    def authenticates(self, form, authorization):
        if form["client_id"] == CLIENT or not self.web_secret:
            return (form["client_id"], form.get("client_secret")) == (CLIENT, self.secret)
        if self.metadata.get("token_endpoint_auth_methods_supported") == ["client_secret_post"]:
            return not authorization and form.get("client_secret") == self.web_secret
        pair = base64.b64decode((authorization or "").removeprefix("Basic ")).decode().split(":")
        sent = [urllib.parse.unquote_plus(part) for part in pair]
        return "client_secret" not in form and sent == [WEB_CLIENT, self.web_secret]

    def grant(self, request):
        assert "openid" in request["scope"].split(" ")
        code = "a+b/c&d=" + secrets.token_hex()
        self.grants[code] = request
        return code

    def authorize(self, query):
        assert query["response_type"] == "code"
        assert query["client_id"] in ((CLIENT, WEB_CLIENT) if self.web_secret else (CLIENT,))
        assert (query["policy"], query["code_challenge_method"]) == ("b2c", "S256")
        response = {"code": self.grant(query), "state": query["state"], "iss": self.issuer}
        text = urllib.parse.urlencode(self.merge(response, self.response))
        return f"{query['redirect_uri']}?{text}"

    def start_device(self, form):
        if self.device_error or (self.device_needs_pkce and "code_challenge_method" not in form):
            return 400, {"error": self.device_error or "invalid_request"}
        self.poll_times.append(time.monotonic())
        return 200, self.merge({
            "device_code": self.grant(form), "user_code": "WDJB-MJHT", "expires_in": 600,
            "verification_uri": f"{self.url}/activate", "interval": 1,
        }, self.device)

    def token(self, form):
        if form["grant_type"] == DEVICE_GRANT:
            self.poll_times.append(time.monotonic())
            if self.polls:
                return self.polls.pop(0)
            request = self.grants.pop(form["device_code"])
        else:
            assert form["grant_type"] == "authorization_code"
            request = self.grants.pop(form["code"])
            assert form["redirect_uri"] == request["redirect_uri"]
        verifier = form.get("code_verifier")
        assert verifier is None or 43 <= len(verifier) <= 128
        challenge = verifier and b64(hashlib.sha256(verifier.encode()).digest())
        if challenge != request.get("code_challenge"):
            return 400, {"error": "invalid_grant"}
        claims = self.merge({"nonce": request.get("nonce"), "aud": form["client_id"]}, self.claims)
        usual = {"access_token": "opaque", "token_type": "Bearer"}
        return 200, self.merge({**usual, "id_token": self.id_token(**claims)}, self.tokens)
