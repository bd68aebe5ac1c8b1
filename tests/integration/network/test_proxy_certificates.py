"""Joining, renewing and logging in through a proxy that ends TLS and routes by name (SNI)."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, sha256, wait_for
from newcomer import Newcomer, fails, ok, words
from oidc_provider import CLIENT, Provider
from ports import free_port
from proxy_guide import NAME, proxy_command


@contextlib.contextmanager
def nginx(cluster, name, ca_dir, port, host=NAME):
    """Runs the guide's nginx with a certificate for `host` from the CA in `ca_dir`."""
    home = cluster.dir / name
    home.mkdir()
    ok(cluster.nl("cert", "issue", "lb", host, "--dir", home, "--ca", ca_dir / "ca.pem",
                  "--ca-key", ca_dir / "ca.key"))
    (home / "proxy.pem").write_text((home / "lb.pem").read_text() + (home / "lb.key").read_text())
    shutil.copy(cluster.ca, home)
    nodes = [(cluster.addr("n1"), cluster.node("n1")["http"])] * 3

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(proxy_command("nginx", home, nodes, port, host == NAME)) as process:
        try:
            wait_for("nginx listens", listens)
            yield f"{NAME}:{port}"
        finally:
            process.kill()


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    """Its CA also stands for a public one."""
    made = Provider(tmp_path_factory.mktemp("provider"))
    made.claims = {"user": "sam@example.org", "groups": ["ops"]}
    yield made
    made.close()


@contextlib.contextmanager
def behind_public_proxy(provider, declares):
    port = free_port()
    sets = [*provider.settings(), f"jwt-audience={CLIENT}"]
    sets += [f"public-tls-address={NAME.upper()}:{port}"] * declares
    with Cluster(nodes=1, agents=0, sets=sets) as c:
        with nginx(c, "public", provider.ca.parent, port) as c.public:
            yield c


@pytest.fixture(scope="module")
def declared(provider):
    with behind_public_proxy(provider, True) as c:
        yield c


@pytest.fixture(scope="module")
def undeclared(provider):
    with behind_public_proxy(provider, False) as c:
        yield c


class Host:
    def __init__(self, cluster, home, public_ca):
        self.cluster, self.home, self.conf = cluster, home, home / "agent.conf"
        self.env = dict(os.environ, SSL_CERT_FILE=str(public_ca))

    def agent(self, *args):
        return subprocess.run([BIN / "nodelink-agent", *args, "--dir", self.home], env=self.env,
                              capture_output=True, text=True, timeout=120 * SLOW)

    def join(self, address, token=None):
        token = token or ok(self.cluster.nl("agent", "join-token"))
        return self.agent("join", address, "--token", token, "--name", self.home.name,
                          "--state-dir", self.home / "state", "--no-start")

    def settings(self):
        return dict(line.split(" = ") for line in self.conf.read_text().splitlines()
                    if " = " in line)

    def runs_a_command(self):
        command = [BIN / "nodelink-agent", "--config", self.conf, "--supervisor-idle-exit", "1s"]
        with subprocess.Popen(command) as agent:
            try:
                wait = f"--wait-for-agent={60 * SLOW}s"
                return ok(self.cluster.nl("run", self.home.name, wait, "--", "echo", "hi")) == "hi"
            finally:
                agent.send_signal(signal.SIGQUIT)  # also stops the supervisor


def invitation(cluster, user):
    return ok(cluster.nl("user", "invite", user, "--role", "viewer"))


def test_the_name_is_sent_and_kept(undeclared, provider, tmp_path):
    c, host = undeclared, Host(undeclared, tmp_path / "named", provider.ca)
    with nginx(c, "own", c.dir, free_port()) as address:
        ok(host.join(address))
        assert "tls-server-name" not in host.settings() and "servers-only" not in host.settings()
        assert host.settings()["servers"] == f"{address}, {c.addr('n1')}"
        with open(host.conf, "a") as conf:
            conf.write("servers-only = true\n")
        host.conf.write_text(host.conf.read_text().replace(f", {c.addr('n1')}", ""))
        assert host.runs_a_command()
        fails(Host(c, tmp_path / "x", provider.ca).join(address.replace(NAME, "127.0.0.1")),
              "refused the TLS handshake")

        # An earlier login has saved the name that all nodes share, which the proxy refuses.
        ann = Newcomer(tmp_path / "ann")
        ok(ann.paste(invitation(c, "ann")))
        conf = ann.token_file().with_name("cluster.conf")
        conf.write_text(conf.read_text() + "tls-server-name = nodelink\n")
        ok(ann.nl("login", address, "--invite", words(invitation(c, "ann"))[-1]))
        assert "tls-server-name" not in conf.read_text()
        assert ann.nl("whoami", "--addr", address).returncode == 0


def test_a_host_joins_with_a_declared_public_certificate(declared, provider, tmp_path):
    host = Host(declared, tmp_path / "public", provider.ca)
    ok(host.join(declared.public))
    wanted = {"servers": declared.public, "servers-only": "true", "tls-server-name": NAME,
              "tls-ca-file": str(provider.ca)}
    assert wanted.items() <= host.settings().items()
    assert host.runs_a_command()
    assert host.agent("renew", "--if-due").returncode == 4
    assert "new certificate" in ok(host.agent("renew"))
    checked = subprocess.run([BIN / "nodelink-agent", "validate", host.conf], capture_output=True)
    assert checked.returncode == 0 and b"tls-cert-file" not in checked.stdout + checked.stderr

    ok(declared.nl("agent", "delete", "public"))
    assert "again" in ok(host.join(declared.public))
    ok(host.agent("leave"))
    assert provider.ca.exists()

    direct = Host(declared, tmp_path / "direct", provider.ca)
    ok(direct.join(declared.addr("n1")))
    assert direct.settings()["tls-ca-file"] == str(direct.home / "agent-ca.pem")


def test_users_log_in_with_a_declared_public_certificate(declared, provider, tmp_path):
    ann = Newcomer(tmp_path / "ann", SSL_CERT_FILE=provider.ca)
    line = invitation(declared, "ann")
    assert words(line)[1].lower() == declared.public
    ok(ann.paste(line))
    assert "ann" in ok(ann.nl("whoami"))

    ok(declared.nl("role", "map", "ops", "--role", "viewer"))
    browser = tmp_path / "browser"
    browser.write_text(f'#!/bin/sh\nexec curl -sL --cacert "{provider.ca}" "$1"\n')
    browser.chmod(0o755)
    sam = Newcomer(tmp_path / "sam", SSL_CERT_FILE=provider.ca, BROWSER=browser)
    ok(sam.paste(ok(declared.nl("user", "invite", "--sso"))))
    ok(sam.nl("logout"))
    ok(sam.nl("login"))
    assert "sam@example.org" in ok(sam.nl("whoami"))


def test_a_public_ca_does_not_identify_a_saved_cluster(declared, undeclared, provider, tmp_path):
    """A command that pins the public CA must not redirect the saved cluster to another one."""
    ann = Newcomer(tmp_path / "ann", SSL_CERT_FILE=provider.ca)
    ok(ann.paste(invitation(declared, "ann"), "--as", "prod"))
    der = subprocess.check_output(["openssl", "x509", "-in", provider.ca, "-outform", "DER"])
    code = words(invitation(undeclared, "ann"))[-1][:-64] + sha256(der)
    fails(ann.nl("login", undeclared.public, "--invite", code, "--as", "prod"),
          "already refers to another cluster")


def test_tokens_keep_their_pin_without_the_declaration(undeclared, provider, tmp_path):
    c = undeclared
    token = c.json("agent", "join-token")
    host = Host(c, tmp_path / "host", provider.ca)
    fails(host.join(c.public, token["token"]), "public-tls-address")
    (listed,) = [t for t in c.json("agent", "join-token", "list") if t["id"] == token["id"]]
    assert listed["uses"] == 0 and not host.conf.exists()
    bob = Newcomer(tmp_path / "bob", SSL_CERT_FILE=provider.ca)
    fails(bob.nl("login", c.public, "--invite", words(invitation(c, "bob"))[-1]),
          "public-tls-address")
    fails(bob.nl("login", c.public), "public-tls-address")


def test_a_declared_address_is_still_verified(declared, provider, tmp_path):
    fails(Host(declared, tmp_path / "a", declared.ca).join(declared.public), "this host's CAs")
    with nginx(declared, "misnamed", provider.ca.parent, free_port(), "other.example") as address:
        fails(Host(declared, tmp_path / "b", provider.ca).join(address), "hostname mismatch")
    # The token allows a public certificate only for the declared name.
    with nginx(declared, "by-ip", provider.ca.parent, free_port(), "127.0.0.1") as address:
        by_ip = address.replace(NAME, "127.0.0.1")
        fails(Host(declared, tmp_path / "c", provider.ca).join(by_ip), "only the cluster's CA")
