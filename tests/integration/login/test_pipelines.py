"""CI jobs that authenticate with the JWTs of their own issuers, beside single sign-on with a
confidential client for the web UI."""

import collections
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import re
import signal
import ssl
import threading
import urllib.parse

import pytest

from harness import SLOW, Cluster, contents_below, new_id, wait_for
from http_client import Api, Refused
from jwt_provider import Provider as Signer
from newcomer import Newcomer, fails, finish, ok
from oidc_provider import CLIENT, WEB_CLIENT, Provider

GITLAB, AUDIENCE = "https://gitlab.example.org", "https://nodes.example.org/?prod"
PAGE, SECRET, WEB_SECRET = "https://ui.example.org/", "a" * 26, "s3cret: a+b&c~"
LEEWAY = 60  # the nodes accept a JWT for this many seconds after its expiry


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def do_GET(self):
        status, body = self.server.issuers.answer(self.path, self.headers["Authorization"])
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())


class Issuers:
    """The single sign-on provider, GitHub Actions with its runner, and GitLab CI."""

    def __init__(self, folders):
        self.sso = Provider(folders.mktemp("sso"))
        self.github_signer = Signer(folders.mktemp("github"))
        self.gitlab_signer = Signer(folders.mktemp("gitlab"))
        self.secret_file = folders.mktemp("secret") / "web.secret"
        self.secret_file.touch(0o600)
        self.secret_file.write_text(WEB_SECRET + "\n")
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.issuers = self
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        self.runner_replies = {}  # by job: JWTs or HTTP statuses; the last one repeats
        self.requests = collections.Counter()
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        self.sso.close()

    def settings(self):
        others = (f"{self.url} audience={AUDIENCE} groups-claim=repository, {GITLAB} "
                  f"audience=prod groups-claim=project_path keys-file={self.gitlab_signer.file}")
        return [f"jwt-issuer={self.sso.issuer}", f"jwt-keys-url={self.url}/sso-keys",
                f"jwt-keys-ca-file={self.sso.ca}", f"jwt-client-id={CLIENT}", "jwt-claim=email",
                f"jwt-audience={CLIENT}", f"jwt-web-client-id={WEB_CLIENT}",
                f"jwt-web-client-secret-file={self.secret_file}", f"jwt-other-issuers={others}"]

    def answer(self, path, authorization):
        if path == "/.well-known/openid-configuration":
            return 200, json.dumps({"issuer": self.url, "jwks_uri": f"{self.url}/keys"})
        if path in ("/keys", "/sso-keys"):
            signer = self.github_signer if path == "/keys" else self.sso.signer
            return 200, signer.file.read_text()
        assert path == "/token?v=2&" + urllib.parse.urlencode({"audience": AUDIENCE})
        job = authorization.removeprefix("Bearer ")
        replies = self.runner_replies[job]
        reply = replies.pop(0) if len(replies) > 1 else replies[0]
        self.requests[job] += 1
        return (reply, "") if isinstance(reply, int) else (200, json.dumps({"value": reply}))

    def github(self, sub, **claims):
        return self.github_signer.token(**{"iss": self.url, "aud": AUDIENCE, "sub": sub, **claims})

    def gitlab(self, sub, **claims):
        return self.gitlab_signer.token(**{"iss": GITLAB, "aud": "prod", "sub": sub, **claims})

    def runner(self, *replies):
        """Returns the environment of a new GitHub Actions job."""
        job = new_id("job")
        self.runner_replies[job] = list(replies)
        return {"ACTIONS_ID_TOKEN_REQUEST_URL": f"{self.url}/token?v=2",
                "ACTIONS_ID_TOKEN_REQUEST_TOKEN": job}

    def requests_of(self, env):
        return self.requests[env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"]]


@pytest.fixture(scope="module")
def issuers(tmp_path_factory):
    with contextlib.closing(Issuers(tmp_path_factory)) as made:
        yield made


@pytest.fixture(scope="module")
def cluster(issuers):
    with Cluster(nodes=3, agents=1, sets=issuers.settings()) as made:
        ok(made.nl("role", "map", "ops", "--role", "operator"))
        for name in (f"{issuers.url}#site", f"{GITLAB}#site"):
            ok(made.nl("user", "add", name, "--role", "operator"))
        for token in (issuers.github("site"), issuers.gitlab("site")):
            await_status(made, token, 200)
        yield made


@pytest.fixture
def sso(issuers):
    issuers.sso.reset()
    issuers.sso.web_secret = WEB_SECRET
    issuers.sso.claims = {"user": "sam@example.org", "sub": "sam", "groups": ["ops"]}
    return issuers.sso


@pytest.fixture
def job(cluster, tmp_path):
    """A CI job that knows the cluster's address and CA, and has no stored token."""
    return Newcomer(tmp_path / "job", **{name: cluster.env[name]
                                         for name in ("NODELINK_ADDR", "NODELINK_CACERT")})


def await_status(cluster, token, status, nodes=None):
    def has_status(node):
        # A node closes the connection of a request whose token ends while it is under way.
        with contextlib.suppress(ConnectionResetError):
            return Api(cluster, node, token).get("/v1/whoami").status == status
        return False

    for node in nodes or cluster.names():
        wait_for(f"status {status} at {node}", lambda: has_status(node))


def waits_for(gate):
    return f"while [ ! -e {gate} ]; do sleep 0.2; done; echo deployed"


def log_in(cluster, home, token):
    """Returns a new job, and the result of its login with the JWT."""
    job = Newcomer(home / new_id())
    return job, job.nl("login", cluster.env["NODELINK_ADDR"], "--ca-file",
                       cluster.env["NODELINK_CACERT"], "--jwt-file", "-", input=token + "\n")


# ---- several issuers ------------------------------------------------------------


def test_an_issuer_reaches_only_its_own_users(cluster, issuers, job):
    github = f"{issuers.url}#site"
    assert ok(job.nl("whoami", NODELINK_TOKEN=issuers.github("site"))) == f"{github} (operator)"
    ok(cluster.nl("user", "add", "root@example.org", "--role", "admin"))
    for token, why in (
        (issuers.github("root@example.org", user="root@example.org"), "is not a user"),
        (issuers.gitlab(github), "is not a user"),
        (issuers.sso.id_token(user=github), "reserved for that issuer"),
        (issuers.gitlab("site", iss=issuers.url, aud=AUDIENCE), "not signed by"),
        (issuers.github("site", aud="prod"), "another audience"),
        (issuers.github("site", iss="https://elsewhere"), "neither jwt-issuer nor"),
        (issuers.github(None), "subject (sub) is missing"),
    ):
        fails(job.nl("whoami", NODELINK_TOKEN=token), why)


def test_mappings_from_flags_files_and_http(cluster, issuers, tmp_path):
    flags, in_file, by_http = (f"{GITLAB}#acme/{name}" for name in ("flags", "file", "http"))
    path = "/v1/mappings/" + urllib.parse.quote(by_http, safe="")
    (tmp_path / "access.yaml").write_text(f"mappings:\n  - name: {in_file}\n    roles: [viewer]\n")
    ok(cluster.nl("role", "map", flags, "--role", "viewer"))
    ok(cluster.nl("apply", "-f", tmp_path / "access.yaml"))
    api = Api(cluster, "n1")
    wait_for("the mapping", lambda: api.ask("PUT", path, {"roles": ["viewer"]}).status < 300)
    exported = ok(cluster.nl("export"))
    for name in (flags, in_file, by_http):
        assert name in exported
        project = name.split("#")[1]
        job, done = log_in(cluster, tmp_path, issuers.gitlab(project, project_path=project))
        assert done.returncode == 0, done.stderr
        assert ok(job.nl("whoami")) == f"{name} (viewer)"
    ok(cluster.nl("role", "unmap", by_http))
    await_status(cluster, job.token(), 401)


def test_an_issuer_reaches_only_its_own_groups(cluster, issuers, sso, tmp_path):
    group = f"{GITLAB}#acme/shop"
    ok(cluster.nl("role", "map", group, "--role", "operator"))
    for token in (issuers.gitlab("x", project_path="ops", groups=["ops"]),
                  issuers.github("x", repository="acme/shop", project_path="acme/shop"),
                  issuers.github("x", repository=group),
                  sso.id_token(user="x@example.org", sub="x", groups=[group, "acme/shop"])):
        fails(log_in(cluster, tmp_path, token)[1], "has no role")
    impostor = sso.id_token(user=f"{GITLAB}#site", sub="y", groups=["ops"])
    fails(log_in(cluster, tmp_path, impostor)[1], "reserved for that issuer")


def test_a_job_gets_its_first_token_from_github(cluster, issuers, job):
    env = {"NODELINK_GITHUB_AUDIENCE": AUDIENCE}
    fails(job.nl("whoami", **env), "id-token: write", code=2)
    fails(job.nl("whoami", **env, **issuers.runner(403)), "HTTP status 403", code=2)
    assert "#site " in ok(job.nl("whoami", **env, **issuers.runner(503, issuers.github("site"))))


def test_roles_from_groups_need_no_login(cluster, issuers, job):
    def audited_refusals():
        return ok(cluster.nl("audit")).count("must be exchanged")

    github = {"NODELINK_GITHUB_AUDIENCE": AUDIENCE,
              **issuers.runner(issuers.github("tag:v1", repository="acme/app"))}
    gitlab = {"NODELINK_TOKEN": issuers.gitlab("tag:v1", project_path="acme/app")}
    for issuer, env in ((issuers.url, github), (GITLAB, gitlab)):
        refused = job.nl("whoami", **env)
        fails(refused, f"its group {issuer}#acme/app has no role")
        assert "nodelink login" not in refused.stderr
        ok(cluster.nl("role", "map", f"{issuer}#acme/app", "--role", "operator"))
        assert ok(job.nl("whoami", **env)) == f"{issuer}#tag:v1 (operator)"
        assert ok(job.nl("run", "a1", "--", "echo deployed", **env)) == "deployed"
    wait_for("the revocation of the tokens", lambda: not [
        token for token in cluster.json("token", "list") if token["user"].endswith("#tag:v1")])
    assert audited_refusals() == 0
    # The same subject in a repository that has no mapping.
    fails(job.nl("whoami", NODELINK_TOKEN=issuers.gitlab("tag:v1", project_path="other/app")),
          "has no role")


def test_a_job_never_uses_a_saved_login(cluster, issuers, tmp_path):
    ok(cluster.nl("user", "add", f"{issuers.url}#docs", "--role", "viewer"))
    shared, done = log_in(cluster, tmp_path, issuers.github("site"))
    assert done.returncode == 0, done.stderr
    name = json.loads(ok(shared.nl("cluster", "list", "-o", "json")))[0]["name"]
    jwt = issuers.github("docs")

    def check_identity():
        for env in ({"NODELINK_GITHUB_AUDIENCE": AUDIENCE, **issuers.runner(jwt)},
                    {"NODELINK_TOKEN": jwt}):
            for flags in ((), ("--cluster", name)):
                assert ok(shared.nl("whoami", *flags, **env)) == f"{issuers.url}#docs (viewer)"

    check_identity()
    fails(shared.nl("whoami", NODELINK_GITHUB_AUDIENCE=AUDIENCE), "id-token: write", code=2)
    ok(shared.nl("logout"))
    check_identity()


def test_an_empty_variable_never_selects_a_saved_login(cluster, issuers, sso, tmp_path):
    shared, done = log_in(cluster, tmp_path, issuers.github("site"))
    assert done.returncode == 0, done.stderr
    person, done = log_in(cluster, tmp_path, sso.id_token(**sso.claims))
    assert done.returncode == 0, done.stderr
    name = shared.json("cluster", "list")[0]["name"]
    for variable in ("NODELINK_TOKEN", "NODELINK_GITHUB_AUDIENCE"):
        for command in (("whoami",), ("whoami", "--cluster", name), ("run", "a1", "--", "true")):
            fails(shared.nl(*command, **{variable: ""}), f"{variable} is empty", code=2)
        fails(person.nl("whoami", **{variable: ""}), f"{variable} is empty", code=2)
    assert ok(person.nl("whoami")) == "sam@example.org (operator)"
    assert "#site " in ok(shared.nl("whoami"))
    assert GITLAB in ok(shared.nl("whoami", NODELINK_TOKEN=issuers.gitlab("site"),
                                  NODELINK_GITHUB_AUDIENCE=""))


def test_a_link_to_the_web_ui_outlasts_the_command(cluster, issuers, job):
    ok(cluster.nl("role", "map", f"{GITLAB}#acme/ui", "--role", "viewer"))
    link = ok(job.nl("ui", "--print", NODELINK_TOKEN=issuers.gitlab("ui", project_path="acme/ui")))
    reply = Api(cluster, "n1", "").ask("POST", "/v1/login/code", {"code": link.split("code=")[1]})
    assert reply.status == 200, reply.body
    assert ok(job.nl("whoami", NODELINK_TOKEN=reply.json()["token"])) == f"{GITLAB}#ui (viewer)"


def test_the_types_of_a_groups_claim(cluster, issuers, sso, job, tmp_path):
    for group in (f"{GITLAB}#4711", "4711"):
        ok(cluster.nl("role", "map", group, "--role", "viewer"))
    assert "(viewer)" in ok(job.nl("whoami", NODELINK_TOKEN=issuers.gitlab("n", project_path=4711)))
    for value, kind in (([4711], "a list with values that are not strings"), (True, "a boolean"),
                        (4711.0, "a number with a fraction"), ({"id": 4711}, "an object")):
        token = issuers.gitlab("typed", project_path=value)
        for done in (job.nl("whoami", NODELINK_TOKEN=token), log_in(cluster, tmp_path, token)[1]):
            fails(done, f"its claim project_path is {kind}")
    person = sso.id_token(user="n@example.org", sub="n", groups=4711)
    fails(log_in(cluster, tmp_path, person)[1], "has no role")


def test_status_reports_a_lost_quorum_to_a_job(issuers, tmp_path):
    with Cluster(nodes=3, agents=0, sets=issuers.settings()) as c:
        ok(c.nl("role", "map", f"{GITLAB}#acme/app", "--role", "viewer"))
        job = Newcomer(tmp_path / "job", NODELINK_ADDR=c.env["NODELINK_ADDR"],
                       NODELINK_CACERT=c.env["NODELINK_CACERT"],
                       NODELINK_TOKEN=issuers.gitlab("app", project_path="acme/app", lives=3600))
        wait_for("a healthy cluster", lambda: job.nl("status").returncode == 0)
        c.kill("n2")
        c.kill("n3")
        done = wait_for("exit code 2", lambda: (r := job.nl("status")).returncode == 2 and r)
        assert "the cluster has no quorum" in done.stderr and "firewall" not in done.stderr
        c.start("n2")
        c.start("n3")
        c.wait_healthy()


def test_every_subject_has_its_own_name(cluster, issuers, job):
    def whoami(subject):
        token = issuers.gitlab(subject, project_path="acme/names")
        return ok(job.nl("whoami", NODELINK_TOKEN=token)).removesuffix(" (viewer)")

    ok(cluster.nl("role", "map", f"{GITLAB}#acme/names", "--role", "viewer"))
    longest = "x" * (255 - len(GITLAB) - 1)
    kept = ["env:a%20b", "#env", longest]
    encoded = ["env:a b", 'ref:"q"', "ref:a\\b", "ref:größe", longest + "1", longest + "2",
               "y" * 900 + "1", "y" * 900 + "2", "é" * 100]
    names = {subject: whoami(subject) for subject in kept + encoded}
    assert all(names[subject] == f"{GITLAB}#{subject}" for subject in kept)
    assert names["env:a b"] == f"{GITLAB}##env:a%20b"
    # A subject that is spelled like the name of another one.
    for subject in ("env:a b", "y" * 900 + "1"):
        imitation = names[subject].removeprefix(f"{GITLAB}#")
        names[imitation] = whoami(imitation)
    assert len(set(names.values())) == len(names)
    ok(cluster.nl("user", "add", f"{GITLAB}##env:Production%20EU", "--role", "operator"))
    assert "(operator)" in ok(job.nl("whoami", NODELINK_TOKEN=issuers.gitlab("env:Production EU")))


def test_warnings_about_names_that_can_change_hands(cluster, issuers, tmp_path):
    def warns(*args):
        done = cluster.nl(*args)
        assert done.returncode == 0, done.stderr
        return "can change hands" in done.stdout + done.stderr

    for subject, reusable in (("repo:acme/site:ref:refs/heads/a@b", True),
                              ("repo:acme@1/site@2:ref:refs/heads/main", False),
                              ("project_id:7:ref_type:branch:ref:main", False),
                              ("project_path:acme/site:ref_type:branch:ref:main", True)):
        assert warns("user", "add", f"{issuers.url}#{subject}", "--role", "viewer") == reusable
    assert warns("role", "map", f"{GITLAB}#acme/warned", "--role", "viewer")
    assert not warns("role", "map", "people", "--role", "viewer")
    file = tmp_path / "access.yaml"
    file.write_text(f"mappings:\n  - name: {GITLAB}#acme/applied\n    roles: [viewer]\n")
    assert warns("apply", "-f", file)
    assert any("use=project_id" in path.read_text() for path in cluster.log_files())


@pytest.mark.parametrize("subject, advice", [
    ("project_path:acme/a:ref_type:branch:ref:main", "starts with project_id:ID and"),
    ("job_project_path:acme/a:ref_type:branch:ref:main", "starts with job_project_id:ID and"),
    ("source_project_path:acme/a:ref_type:tag:ref:v1", "starts with source_project_id:ID and"),
    ("repo:acme/a:ref:refs/heads/main", "has the new subject")])
def test_advice_for_a_subject_does_not_admit_other_branches(cluster, subject, advice):
    done = cluster.nl("user", "add", f"{GITLAB}#{subject}", "--role", "viewer")
    assert done.returncode == 0 and advice in done.stdout + done.stderr
    assert " map " not in done.stdout + done.stderr


# ---- runs that outlast a token --------------------------------------------------


def test_github_renews_the_token_of_a_waiting_command(cluster, issuers, job, tmp_path):
    gate = tmp_path / "gate"
    ok(cluster.nl("job", "set", "deploy", "--on", "a1", "--", waits_for(gate)))
    run = ok(cluster.nl("run", "a1", "--batch", "1", "--detach", "--", waits_for(gate)))
    commands = [("run", "a1", "--", waits_for(gate)), ("job", "run", "deploy"),
                ("run", "a1", "--batch", "1", "--", waits_for(gate)), ("run", "follow", run)]
    runners = [issuers.runner(issuers.github("site")) for _ in commands]
    first = issuers.github("site", lives=4 - LEEWAY)
    started = [job.start(*command, NODELINK_TOKEN=first, **runner)
               for command, runner in zip(commands, runners)]
    try:
        wait_for("the renewals", lambda: all(map(issuers.requests_of, runners)))
    finally:
        gate.touch()
        results = [finish(process) for process in started]
    assert all("deployed" in ok(result) for result in results)


def test_a_waiting_command_replaces_its_exchanged_token(cluster, issuers, job, tmp_path):
    def sessions():
        return {token["id"] for token in cluster.json("token", "list")
                if token["user"] == f"{GITLAB}#waits"}

    gate, token = tmp_path / "gate", issuers.gitlab("waits", project_path="acme/waits", lives=3600)
    ok(cluster.nl("role", "map", f"{GITLAB}#acme/waits", "--role", "operator"))
    started = job.start("run", "a1", "--", f"touch {gate}.runs; {waits_for(gate)}",
                        NODELINK_TOKEN=token)
    try:
        wait_for("the command", (tmp_path / "gate.runs").exists)
        first = sessions()
        ok(cluster.nl("token", "revoke", *first))
        wait_for("another token", lambda: sessions() - first)
    finally:
        gate.touch()
        result = finish(started)
    assert "deployed" in ok(result)


def test_a_command_names_the_cause_of_a_lost_token(cluster, issuers, job, tmp_path):
    gate, token = tmp_path / "gate", issuers.gitlab("lost", project_path="acme/lost", lives=3600)
    ok(cluster.nl("role", "map", f"{GITLAB}#acme/lost", "--role", "operator"))
    started = job.start("run", "a1", "--", f"touch {gate}.runs; {waits_for(gate)}",
                        NODELINK_TOKEN=token)
    try:
        wait_for("the command", (tmp_path / "gate.runs").exists)
        ok(cluster.nl("role", "unmap", f"{GITLAB}#acme/lost"))
        fails(finish(started), "limit of 256 parallel commands", code=127)
    finally:
        gate.touch()


def test_a_renewal_outlasts_a_short_outage_of_the_runner(issuers, job):
    expired = issuers.github("site", lives=-2 * LEEWAY)
    runner = issuers.runner(503, 503, 503, 503, issuers.github("site"))
    assert "#site " in ok(job.nl("whoami", NODELINK_TOKEN=expired, **runner))


def test_a_renewal_keeps_the_identity_and_has_a_limit(cluster, issuers, job):
    expired = issuers.github("nobody", lives=-2 * LEEWAY)
    fails(job.nl("whoami", NODELINK_TOKEN=expired, **issuers.runner(issuers.github("site"))),
          "expired")
    runner = issuers.runner(*(issuers.github("nobody", lives=-2 * LEEWAY) for _ in range(20)))
    fails(job.nl("whoami", NODELINK_TOKEN=expired, **runner), "expired")
    assert 1 <= issuers.requests_of(runner) <= 4


def test_a_token_that_cannot_be_renewed_is_exchanged(cluster, issuers, job, tmp_path):
    """The issuer withdraws the JWT's key, which ends the JWT at a moment that the test chooses."""
    def sessions():
        return [t for t in cluster.json("token", "list") if t["user"] == f"{GITLAB}#site"]

    def replies():
        logs = "".join(path.read_text() for path in cluster.log_files())
        return len(re.findall(f'user logged in user="?{GITLAB}#site', logs))

    gate, token = tmp_path / "gate", issuers.gitlab("site", lives=170)
    started = [job.start("run", "a1", *flags, "--", waits_for(gate), NODELINK_TOKEN=token)
               for flags in ((), ("--batch", "1"))]
    try:
        wait_for("both exchanges", lambda: len(sessions()) == replies() == 2)
        issuers.gitlab_signer.rotate()
        await_status(cluster, token, 401)
    finally:
        gate.touch()
        results = [finish(process) for process in started]
    assert all("deployed" in ok(result) for result in results)
    wait_for("the revocation of both tokens", lambda: not sessions())


def test_the_event_stream_of_a_run_reports_the_expiry(cluster, issuers, tmp_path):
    gate = tmp_path / "gate"
    run = ok(cluster.nl("run", "a1", "--batch", "1", "--detach", "--", waits_for(gate)))

    def is_refused():
        api, events = Api(cluster, "n1", issuers.github("site", lives=2 - LEEWAY)), []
        with contextlib.suppress(Refused, http.client.IncompleteRead):
            with api.events(f"/v1/runs/{run}/events") as stream:
                for name, _, data in stream:
                    events.append((name, data))
        return events and events[-1][0] == "refused" and events[-1][1]["status"] == 401

    # Keepalives prevent a timeout, so end the run if the node leaves the stream open.
    deadline = threading.Timer(30 * SLOW, gate.touch)
    deadline.start()
    try:
        wait_for("a stream that ends with its refusal", is_refused)
    finally:
        deadline.cancel()
        gate.touch()
        ok(cluster.nl("run", "follow", run))


# ---- the web UI -----------------------------------------------------------------


def sign_in(cluster, sso, first="n1", second="n2"):
    """Starts a sign-in at one node, and returns the reply of the node that finishes it."""
    begun = Api(cluster, first, "").ask("POST", "/v1/login/sso/begin", {"redirect_uri": PAGE})
    assert WEB_SECRET.encode() not in begun.body
    context = ssl.create_default_context(cafile=sso.ca)
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", sso.port,
                                                        context=context)) as browser:
        browser.request("GET", begun.json()["url"].removeprefix(sso.url))
        query = urllib.parse.urlsplit(browser.getresponse().headers["Location"]).query
    body = {"code": dict(urllib.parse.parse_qsl(query))["code"], "redirect_uri": PAGE,
            "verifier": begun.json()["verifier"], "secret": SECRET}
    # As the page does, repeat the request after a 503, which an election may cause.
    api = Api(cluster, second, "")
    return wait_for("an answer", lambda: (
        reply := api.ask("POST", "/v1/login/sso", body)).status != 503 and reply)


def assert_signs_in(cluster, sso, *nodes):
    reply = sign_in(cluster, sso, *nodes)
    assert reply.status == 200, reply.body
    await_status(cluster, f"nlu_{reply.json()['token_id']}_{SECRET}", 200, ["n3"])


def test_a_web_sign_in_survives_key_rotations_at_any_node(cluster, sso):
    for first, second in (("n1", "n2"), ("n3", "n2"), ("n2", "n1")):
        sso.signer.rotate()
        assert_signs_in(cluster, sso, first, second)


def test_the_secret_of_the_web_client(cluster, issuers, sso, tmp_path):
    sso.metadata = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    assert_signs_in(cluster, sso)
    sso.web_secret = "the next secret"
    try:
        assert b"invalid_client" in sign_in(cluster, sso).body
        issuers.secret_file.write_text(sso.web_secret)
        assert_signs_in(cluster, sso)
    finally:
        issuers.secret_file.write_text(WEB_SECRET)
    stored = b"".join(contents_below(cluster.dir).values())
    assert WEB_SECRET.encode() not in stored and sso.web_secret.encode() not in stored
    # Only the node obtains the web client's ID tokens, so it accepts none from a caller.
    token = sso.id_token(aud=WEB_CLIENT, **sso.claims)
    wait_for("the refusal", lambda: "another client" in log_in(cluster, tmp_path, token)[1].stderr)


# ---- a reload -------------------------------------------------------------------


def test_removing_an_issuer_ends_its_logins(cluster, issuers, tmp_path):
    jwt = issuers.github("site")
    job, done = log_in(cluster, tmp_path, jwt)
    assert done.returncode == 0, done.stderr
    node = cluster.node("n1")
    config = pathlib.Path(node["dir"]) / "nodelinkd.conf"
    original = config.read_text()
    try:
        config.write_text(re.sub(r"(?m)^jwt-other-issuers.*$", "", original))
        os.kill(node["pid"], signal.SIGHUP)
        for token in (jwt, job.token()):
            await_status(cluster, token, 401, ["n1"])
    finally:
        config.write_text(original)
        os.kill(node["pid"], signal.SIGHUP)
    for token in (jwt, job.token()):
        await_status(cluster, token, 200)
