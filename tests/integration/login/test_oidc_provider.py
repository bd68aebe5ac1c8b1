"""Single sign-on against npm's oidc-provider. By default, its ID tokens have only a subject."""

import pathlib
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator

import pytest

from harness import HERE, SLOW, Cluster
from newcomer import Newcomer, fails, finish, ok, words
from ports import free_port

pytestmark = pytest.mark.skipif(not shutil.which("npm"), reason="needs npm")


@pytest.fixture
def issuer(tmp_path: pathlib.Path) -> Iterator[str]:
    folder, port = shutil.copytree(HERE / "oidc", tmp_path / "oidc"), free_port()
    install = ["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline",
               "--engine-strict"]
    subprocess.run(install, cwd=folder, check=True)
    command = ["node", "provider.mjs", str(port)]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert "listening\n" in server.stdout
            yield f"http://127.0.0.1:{port}"
        finally:
            server.kill()


def log_in(person: Newcomer, line: str, account: str) -> subprocess.CompletedProcess[str]:
    browser = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
    )
    login = person.start(*words(line), "--browser", BROWSER="")
    try:
        url = next(text.strip() for text in login.stderr if text.strip().startswith("http://"))
        for form in (None, f"prompt=login&login={account}".encode(), b"prompt=consent"):
            with browser.open(url, form, timeout=30 * SLOW) as page:
                url = page.url
    except BaseException:
        login.kill()
        raise
    return finish(login)


def test_name_and_groups_come_from_userinfo(issuer: str, tmp_path: pathlib.Path) -> None:
    sets = [f"jwt-issuer={issuer}", f"jwt-keys-url={issuer}/jwks", "jwt-client-id=nodelink"]
    with Cluster(nodes=1, agents=0, sets=[*sets, "jwt-claim=email"]) as cluster:
        ok(cluster.nl("role", "map", "ops", "--role", "operator"))
        line, sam = ok(cluster.nl("user", "invite", "--sso")), Newcomer(tmp_path / "sam")
        fails(log_in(sam, line, "unverified"), "not verified")
        ok(log_in(sam, line, "first"))
        assert ok(sam.nl("whoami")) == "sam@example.org (operator)"
        fails(log_in(sam, line, "second"), "linked to another identity")
