"""A single sign-on account belongs to one person, whose claims may come from UserInfo."""

import pathlib
import uuid
from collections.abc import Iterator

import pytest

import sso_fixtures
from harness import Cluster, contents_below, wait_for
from http_client import Api
from newcomer import Newcomer, fails, ok
from oidc_provider import CLIENT, Provider

ann, running_provider = sso_fixtures.ann, sso_fixtures.running_provider


@pytest.fixture
def provider(running_provider: Provider) -> Provider:
    subject = uuid.uuid4().hex
    running_provider.reset()
    running_provider.claims = {"sub": subject, "user": f"{subject}@x.org", "groups": ["ops"]}
    return running_provider


@pytest.fixture(scope="module")
def cluster(running_provider: Provider) -> Iterator[Cluster]:
    sets = [f"jwt-audience={CLIENT}", f"jwt-keys-ca-file={running_provider.ca}"]
    with Cluster(nodes=1, agents=0, sets=running_provider.settings() + sets) as made:
        ok(made.nl("role", "map", "ops", "--role", "operator"))
        made.line = ok(made.nl("user", "invite", "--sso"))
        yield made


def test_a_reused_address(cluster: Cluster, provider: Provider, ann: Newcomer) -> None:
    name, first = provider.claims["user"], provider.claims["sub"]
    ok(cluster.nl("user", "set", name, "--role", "admin"))
    ok(ann.paste(cluster.line))
    identity = sso_fixtures.user_of(cluster, provider)["identity"]
    assert identity == {"issuer": provider.issuer, "subject": first}
    provider.claims["sub"] = "second"
    fails(ann.nl("login"), "another identity than yours (subject 'second')")
    wait_for("the audit entry", lambda: "another identity" in str(cluster.json("audit")))
    direct = {"NODELINK_TOKEN": provider.id_token(**provider.claims)}
    fails(cluster.nl("whoami", env=direct), "another identity")
    ok(ann.nl("whoami"))

    ok(cluster.nl("user", "link", name, "--subject", "second"))
    fails(ann.nl("whoami"), "revoked")
    ok(cluster.nl("whoami", env=direct))
    provider.claims["user"] = "renamed@x.org"
    assert ann.json("login")["user"] == name

    ok(cluster.nl("user", "unlink", name))
    wait_for("the audit entry", lambda: f"{name} unlink" in cluster.nl("audit").stdout)
    provider.claims.update(user=name, sub=first)
    assert ann.json("login")["roles"] == ["admin"]
    assert sso_fixtures.user_of(cluster, provider)["identity"] == identity
    fails(cluster.nl("user", "unlink", "nobody"), "no user nobody")


def test_an_address_in_another_case(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    ok(cluster.nl("user", "add", "Bob@X.org", "--role", "admin"))
    bob = {"NODELINK_TOKEN": ok(cluster.nl("token", "create", "--user", "BOB@x.org"))}
    ok(cluster.nl("user", "set", "bob@x.org", "--role", "viewer"))
    assert ok(cluster.nl("whoami", env=bob)) == "Bob@X.org (viewer)"
    assert Api(cluster, "n1").get("/v1/users/bob@x.org").json()["name"] == "Bob@X.org"
    file = tmp_path / "users.yaml"
    file.write_text("users:\n- {name: bob@x.org, roles: [operator]}\n")
    ok(cluster.nl("apply", "-f", file, "--prune"))
    assert ok(cluster.nl("whoami", env=bob)) == "Bob@X.org (operator)"
    assert cluster.json("apply", "-f", file)["unchanged"] == 1
    file.write_text(file.read_text() + "- {name: BOB@x.org, roles: [admin]}\n")
    assert "also defined as" in cluster.nl("apply", "-f", file).stderr
    ok(cluster.nl("user", "remove", "bob@x.org"))
    fails(cluster.nl("whoami", env=bob), "revoked")


def test_groups_from_userinfo(cluster: Cluster, provider: Provider, ann: Newcomer) -> None:
    subject = provider.claims["sub"]
    provider.userinfo = 200, {"sub": subject, "groups": provider.claims.pop("groups")}
    ok(ann.paste(cluster.line))
    for provider.userinfo, message in (
        ((200, {"sub": "other", "groups": ["ops"]}), "another person"),
        ((200, {"groups": ["ops"]}), "another person"),
        ((200, b"a.b.c"), "not a JSON object"),
        ((302, b""), "status 302"),
        ((503, b""), "status 503"),
    ):
        fails(ann.nl("login"), message)
    # A failed UserInfo lookup must not remove the user's roles.
    assert ok(ann.nl("whoami")).endswith("(operator)")
    provider.userinfo = 200, {"sub": subject}
    fails(ann.nl("login"), "no claim 'groups'")
    fails(ann.nl("whoami"), "revoked")
    assert not any(b"opaque" in data for data in contents_below(cluster.dir / "n1").values())


@pytest.mark.parametrize("flag", ["email_verified", "xms_edov"])
def test_an_unverified_address_is_refused_whichever_response_reports_it(
        cluster: Cluster, provider: Provider, ann: Newcomer, flag: str) -> None:
    subject, address = provider.claims["sub"], provider.claims["user"]
    provider.claims = {"sub": subject, "user": address}
    provider.userinfo = 200, {"sub": subject, "groups": ["ops"], flag: False}
    fails(ann.paste(cluster.line), "not verified")
    provider.claims = {"sub": subject, "user": ..., flag: False}
    provider.userinfo = 200, {"sub": subject, "groups": ["ops"], "email": address}
    fails(ann.paste(cluster.line), "not verified")
    provider.claims[flag] = True
    ok(ann.paste(cluster.line))


def test_when_userinfo_is_not_asked(cluster: Cluster, provider: Provider, ann: Newcomer) -> None:
    del provider.claims["groups"]
    provider.tokens = {"access_token": "two\r\nlines"}
    assert "printable ASCII" in ann.paste(cluster.line).stderr
    provider.tokens = {}
    provider.metadata = {"userinfo_endpoint": f"http://127.0.0.1:{provider.port}/userinfo"}
    fails(ann.paste(cluster.line), "not of the form https://")
    provider.metadata = {"userinfo_endpoint": None}
    fails(ann.paste(cluster.line), "no claim 'groups'")
    provider.metadata = {}  # restore the default UserInfo endpoint, which returns status 500
    ok(cluster.nl("user", "set", provider.claims["user"], "--role", "viewer"))
    ok(ann.paste(cluster.line))
