"""nodelinkd under TLS: what is refused, what is taken, files that change; and its signals."""

import hashlib
import http.client
import json
import re
import signal
import socket
import ssl
import subprocess

import grpc
import pytest

from harness import BIN, ROOT, SLOW, Control, alive, stubs, wait_for
from openssl_certs import make_cert, openssl
from tls_cluster import NODES, TOKEN, TlsCluster


# ---- a cluster with TLS --------------------------------------------------------


class ManualCluster(TlsCluster):
    """With certificates as docs/guides/nodes.md makes them."""

    def make_certificates(self, names):
        page = (ROOT / "docs/guides/nodes.md").read_text().split("a cluster manually\n", 1)[1]
        once, each = re.split(r"(?m)^# For each node.*\n", re.split("```(?:sh)?", page)[1])
        each = each.replace("10.0.0.1", "127.0.0.1")
        script = once + "".join(re.sub(r"\bn1\b", name, each) for name in names)
        subprocess.run(["bash", "-euc", script], cwd=self.dir, check=True, capture_output=True)


@pytest.fixture
def cluster(request):
    """A fresh cluster. It has only a1, unless the test is decorated with `with_agents`."""
    with TlsCluster(getattr(request.function, "agents", ["a1"])) as c:
        yield c


def with_agents(*agents):
    def decorate(test):
        test.agents = agents
        return test

    return decorate


# ---- who is let in -------------------------------------------------------------


def test_client_with_two_addresses():
    """It goes to the second node when the first is gone; and strict checkers take what the manual
    makes."""
    with ManualCluster(agents=()) as cluster:
        for name in NODES:
            names = ["-verify_hostname", "nodelink", cluster.dir / f"{name}.pem"]
            openssl("verify", "-x509_strict", "-CAfile", cluster.dir / "ca.pem", *names)
        files = [(cluster.dir / f).read_bytes() for f in ("ca.pem", "client.key", "client.pem")]
        target = "ipv4:" + ",".join(cluster.addr(n) for n in NODES[:2])
        options = [("grpc.ssl_target_name_override", "nodelink")]
        m = stubs()
        with grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options) as channel:
            client = Control(m["control_grpc"].ControlServiceStub(channel), TOKEN)
            request = m["control"].GetStatusRequest()
            first = client.GetStatus(request, wait_for_ready=True).name
            cluster.stop(first)
            second = client.GetStatus(request, wait_for_ready=True).name
            assert {first, second} == set(NODES[:2])


def refused_node(cluster, settings, words, own_words):
    """n3 comes back with these settings: it stays out, and both sides say why."""
    cluster.stop("n3")
    seen, own = len(cluster.log("n1")), len(cluster.log("n3"))
    cluster.settings["n3"] = settings
    cluster.start_node("n3")
    cluster.wait_log("n1", "connection refused", *words, after=seen)
    cluster.wait_log("n3", "connection refused", *own_words, after=own)
    assert cluster.nl("run", "a1", "--", "true").returncode == 0
    wait_for("degraded", lambda: cluster.nl("status", check=False).returncode == 1)
    cluster.stop("n3")
    cluster.settings["n3"] = {}
    cluster.start_node("n3")
    cluster.wait_healthy()


def test_node_of_another_ca(cluster):
    make_cert(cluster.dir, "stranger", ca="other")
    refused_node(
        cluster,
        cluster.tls("stranger", ca="other"),
        ["certificate"],  # who connects looks first; the other side hears that it was refused
        ["not from the CA in our tls-ca-file"],
    )


def test_node_without_tls(cluster):
    refused_node(
        cluster,
        {"insecure": "true", "tls-client-auth": None, **dict.fromkeys(cluster.tls("n3"))},
        ["does not use TLS"],
        ["uses TLS, but this node does not"],
    )


@with_agents()
def test_certificate_of_another_host(cluster):
    """The others would refuse it: the node says so and doesn't start."""
    cluster.stop("n3")
    make_cert(cluster.dir, "far", names="DNS:far.example")
    cluster.settings["n3"] = cluster.tls("far")
    cluster.start_node("n3")
    assert cluster.processes.pop("n3").wait(20 * SLOW) == 1
    assert "does not name 127.0.0.1, the host of this node's raft address" in cluster.log("n3")


@with_agents()
def test_status_of_a_node_that_is_not_verified(cluster):
    """It runs, so it is not down: this client can't tell more, and says why."""
    cluster.stop("n3")  # a running node would reject the certificate
    make_cert(cluster.dir, "n3", ca="other")
    seen = len(cluster.log("n3"))
    cluster.start_node("n3")
    cluster.wait_log("n3", "others may refuse this node's certificate", after=seen)
    wait_for("a leader", lambda: cluster.nl("status", check=False).returncode == 1)
    r = cluster.nl("status", "--timeout", f"{20 * SLOW}s", check=False)
    assert r.returncode == 1 and "DOWN" not in r.stdout and " down" not in r.stdout, r.stdout
    for word in ("UNREACHABLE", "n3 answers, but this client can't verify it", "not from the CA"):
        assert word in r.stdout, r.stdout
    assert "start nodelinkd there" not in r.stdout


# ---- files and settings that change --------------------------------------------


@with_agents("a1", "a2")
def test_rotation_loses_no_task(cluster):
    """All certificates are replaced under load; then every node comes back once."""
    command = "for i in $(seq 60); do echo $i; sleep 0.1; done"
    tasks = [cluster.nl("run", a, "--detach", "--", command).stdout.strip() for a in ("a1", "a2")]
    for name in (*NODES, "a1", "a2", "client"):
        make_cert(cluster.dir, name)
    for n in NODES:
        seen = len(cluster.log(n))
        cluster.signal(n, signal.SIGHUP)
        cluster.wait_log(n, "TLS files reloaded", after=seen)
    for n in NODES:
        cluster.stop(n)
        cluster.start_node(n)
        cluster.wait_healthy()
        tasks.append(cluster.nl("run", "a1", "--detach", "--", "echo done").stdout.strip())
    for task in tasks:
        assert cluster.wait_ended(task)["state"] == "completed"
    for task in tasks[:2]:
        lines = cluster.nl("task", "logs", task).stdout.splitlines()
        assert lines == [str(i + 1) for i in range(60)]


@with_agents("a1", "a2")
def test_another_ca(cluster):
    """Both CAs are trusted while the certificates change; nobody is shut out meanwhile."""

    def everywhere():
        for name in (*NODES, "a1", "a2"):
            seen = len(cluster.log(name))
            cluster.signal(name, signal.SIGHUP)
            cluster.wait_log(name, "reloaded", after=seen)

    def each_once():
        for n in NODES:
            cluster.stop(n)
            cluster.start_node(n)
            cluster.wait_healthy()
        for a in ("a1", "a2"):
            assert cluster.nl("run", a, "--", "echo here").stdout == "here\n"

    trusted = cluster.dir / "ca.pem"
    new = (cluster.dir / "other.pem").read_text()
    trusted.write_text(trusted.read_text() + new)
    everywhere()
    each_once()
    for name in (*NODES, "a1", "a2", "client"):
        make_cert(cluster.dir, name, ca="other")
    everywhere()
    each_once()
    trusted.write_text(new)
    everywhere()
    each_once()


@with_agents()
def test_hangup_reloads_settings(cluster):
    other = "another token for tests"
    asked = ("task", "list", "--addr", cluster.addr("n1"))
    env = {"NODELINK_TOKEN": other}
    assert cluster.nl(*asked, env=env, check=False).returncode != 0
    both = [hashlib.sha256(t.encode()).hexdigest() for t in (TOKEN, other)]
    cluster.settings["n1"] = {
        "admin-token-sha256": ", ".join(both),
        "log-level": "debug",
        "heartbeat": "60ms",
    }
    cluster.write_config("n1")
    cluster.signal("n1", signal.SIGHUP)
    cluster.wait_log("n1", "configuration reloaded")
    cluster.wait_log("n1", "changed, but needs a restart", "key=heartbeat")
    assert cluster.nl(*asked, env=env).returncode == 0
    # A broken file: said, and the last good one stays.
    (cluster.dir / "n1.conf").write_text("no-such-key = 1\n")
    cluster.signal("n1", signal.SIGHUP)
    assert "n1.conf:1: no such" in cluster.wait_log("n1", "configuration not reloaded")
    assert cluster.nl(*asked, env=env).returncode == 0
    assert alive(cluster.processes["n1"].pid)


# ---- stopping ------------------------------------------------------------------


@pytest.mark.parametrize("second", [signal.SIGTERM, signal.SIGINT])
def test_second_signal_ends_a_drain(cluster, second):
    """The drain waits for an agent that doesn't answer; a second signal doesn't."""
    node = cluster.agent("a1")["node"]
    cluster.settings[node] = {"drain-timeout": "120s"}
    cluster.write_config(node)
    cluster.signal(node, signal.SIGHUP)
    cluster.wait_log(node, "configuration reloaded")
    cluster.signal("a1", signal.SIGSTOP)
    cluster.signal(node, signal.SIGTERM)
    cluster.wait_log(node, "draining")
    process = cluster.processes[node]
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(1)
    process.send_signal(second)
    assert process.wait(5 * SLOW) == 1
    assert "second signal: stopped at once" in cluster.log(node)
    assert "drained" not in cluster.log(node)
    cluster.signal("a1", signal.SIGCONT)
    cluster.wait_connected("a1")  # at another node
    assert cluster.nl("run", "a1", "--", "true").returncode == 0


# ---- tests that share a cluster ------------------------------------------------
# They come last, so that the cluster does not run during the other tests.


@pytest.fixture(scope="module")
def shared():
    """Each test must leave it healthy."""
    with TlsCluster(agents=["a1"]) as c:
        yield c


def test_mutual_tls_everywhere(shared):
    for n in NODES:
        r = shared.nl("run", "a1", "--addr", shared.addr(n), "--", f"echo through {n}")
        assert r.stdout == f"through {n}\n"
    # A client without a certificate, with one of another CA, and without TLS.
    make_cert(shared.dir, "stranger", ca="other")
    none = {"NODELINK_CLIENT_CERT": "", "NODELINK_CLIENT_KEY": ""}
    stranger = {
        "NODELINK_CLIENT_CERT": str(shared.dir / "stranger.pem"),
        "NODELINK_CLIENT_KEY": str(shared.dir / "stranger.key"),
    }
    for env, flags in ((none, ()), (stranger, ()), ({}, ("--insecure",))):
        r = shared.nl("task", "list", "--timeout", "2s", *flags, env=env, check=False)
        assert r.returncode != 0 and not r.stdout, (env, flags, r.stdout)


def ask_https(cluster, name=None, path="/v1/cluster"):
    """The status of a GET at n1, with the certificate of this name."""
    context = ssl.create_default_context(cafile=cluster.dir / "ca.pem")
    if name is not None:
        context.load_cert_chain(cluster.dir / f"{name}.pem", cluster.dir / f"{name}.key")
    connection = http.client.HTTPSConnection("127.0.0.1", cluster.http, timeout=20, context=context)
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {TOKEN}"})
        response = connection.getresponse()
        response.read()
        return response.status
    finally:
        connection.close()


def test_https_asks_for_certificates_too(shared):
    """HTTP has the node's own certificate. P14: a token alone is not enough, for no path."""
    make_cert(shared.dir, "stranger", ca="other")
    assert ask_https(shared, "client") == 200
    assert ask_https(shared, "client", "/healthz") == 200
    for path in ("/v1/cluster", "/healthz"):
        assert ask_https(shared, None, path) == 403
        try:
            assert ask_https(shared, "stranger", path) == 403
        except (ssl.SSLError, OSError):
            pass  # refused in the handshake
    # Without TLS nobody is answered.
    with socket.create_connection(("127.0.0.1", shared.http)) as s:
        s.sendall(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        s.settimeout(10)
        try:
            assert not s.recv(1000).startswith(b"HTTP/1.1 200")
        except ConnectionResetError:
            pass


def test_https_takes_a_new_certificate(shared):
    before = ssl.get_server_certificate(("127.0.0.1", shared.http))
    make_cert(shared.dir, "n1")
    assert ask_https(shared, "client") == 200
    assert ssl.get_server_certificate(("127.0.0.1", shared.http)) != before


def test_nothing_in_clear_on_the_raft_port(shared):
    """A peer that does not use TLS is cut off, and the log says what to do."""
    seen = len(shared.log("n1"))
    with socket.create_connection(("127.0.0.1", shared.ports["n1"][0])) as s:
        s.sendall(b"nlraft1\n" + bytes(80))
        s.settimeout(10)
        assert s.recv(100) == b""
    shared.wait_log("n1", "connection refused", "does not use TLS", "configure tls-*", after=seen)
    shared.wait_healthy()


def test_key_that_others_can_read(shared):
    """Node, agent and client refuse it: file, mode and what to do are said; 0600 is taken."""
    key = shared.dir / "n3.key"
    config = shared.write_config("n3")
    for mode in (0o640, 0o604, 0o620):
        key.chmod(mode)
        for args in (["--config", config], ["validate", config]):
            r = subprocess.run([BIN / "nodelinkd", *args], capture_output=True, text=True)
            assert r.returncode == 2, r.stderr
            for word in (str(key), f"mode {mode:04o}", "chmod 600", "tls-key-file"):
                assert word in r.stderr, r.stderr
    agent = [BIN / "nodelink-agent", "--agent-id", "a9", "--state-dir", shared.dir / "a9"]
    agent += ["--token-file", shared.dir / "a1.token", "--servers", shared.env["NODELINK_ADDR"]]
    agent += [x for k, file in shared.tls("n3").items() for x in (f"--{k}", file)]
    r = subprocess.run(agent, capture_output=True, text=True, timeout=60 * SLOW)
    assert r.returncode == 2 and f"{key}: mode 0620" in r.stderr, (r.returncode, r.stderr)
    env = {"NODELINK_CLIENT_KEY": str(key), "NODELINK_CLIENT_CERT": str(shared.dir / "n3.pem")}
    r = shared.nl("task", "list", env=env, check=False)
    assert r.returncode == 2 and f"{key}: mode 0620" in r.stderr, (r.returncode, r.stderr)
    # A running node keeps the key that it has.
    seen = len(shared.log("n3"))
    shared.signal("n3", signal.SIGHUP)
    shared.wait_log("n3", "not", f"{key}: mode 0620", after=seen)
    assert shared.nl("run", "a1", "--addr", shared.addr("n3"), "--", "true").returncode == 0
    key.chmod(0o600)
    shared.stop("n3")
    shared.start_node("n3")
    shared.wait_healthy()
    assert shared.nl("task", "list", env=env).returncode == 0


def test_broken_files_are_not_taken(shared):
    seen = len(shared.log("n2"))
    good = (shared.dir / "n2.pem").read_text()
    (shared.dir / "n2.pem").write_text("half a certificate\n")
    shared.signal("n2", signal.SIGHUP)
    line = shared.wait_log("n2", "TLS files not reloaded, the old ones stay", after=seen)
    assert "n2.pem holds no PEM certificate" in line
    # New connections of both kinds are served with the old files.
    shared.stop("n3")
    shared.start_node("n3")

    def only_the_file_is_wrong():
        status = json.loads(shared.nl("status", "-o", "json", check=False).stdout)
        rejected = any(n.startswith("n2 rejected its new TLS files") for n in status["notes"])
        return rejected and status["quorum"]["ok"] == 3 and status["health"] == "degraded"

    wait_for("n3 is back", only_the_file_is_wrong)
    assert shared.nl("task", "list", "--addr", shared.addr("n2")).returncode == 0
    (shared.dir / "n2.pem").write_text(good)
    seen = len(shared.log("n2"))
    shared.signal("n2", signal.SIGHUP)
    shared.wait_log("n2", "TLS files reloaded", after=seen)
    shared.wait_healthy()
