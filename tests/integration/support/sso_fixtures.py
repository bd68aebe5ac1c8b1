"""The fixtures of the single sign-on tests."""

import pytest
from newcomer import Newcomer
from oidc_provider import Provider


@pytest.fixture(scope="module")
def running_provider(tmp_path_factory):
    made = Provider(tmp_path_factory.mktemp("provider"), secret="not so secret")
    yield made
    made.close()


@pytest.fixture
def ann(provider, tmp_path):
    """A new user whose browser is curl, and whom the provider signs in without a prompt."""
    browser = tmp_path / "browser"
    browser.write_text(f'#!/bin/sh\nexec curl -sL --cacert "{provider.ca}" "$1"\n')
    browser.chmod(0o755)
    return Newcomer(tmp_path / "ann", BROWSER=browser, SSL_CERT_FILE=provider.ca)


def user_of(cluster, provider):
    return next((u for u in cluster.json("user", "list") if u["user"] == provider.claims["user"]),
                None)
