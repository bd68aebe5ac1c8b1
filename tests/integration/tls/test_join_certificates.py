"""Joining hosts get certificates, even if the nodes require mutual TLS (`tls-client-auth`)."""

import contextlib
import datetime
import json
import os
import pathlib
import re
import signal
import socket
import ssl
import subprocess
import time

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from clock_shift import AHEAD
from harness import BIN, SLOW, assert_not_dropped, preload, stubs, wait_for
from host_certificates import cluster_in, expire, runs_a_task, shown
from joined_hosts import Cluster, Host
from node_setup import HOSTS, init, run
from openssl_certs import make_ca, make_cert, openssl
from ports import free_ports


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("certificates")) as nodes:
        yield nodes


@pytest.fixture
def host(cluster, tmp_path):
    made = Host(cluster, tmp_path, "web-1")
    yield made
    made.stop()
    cluster.nodelink("agent", "delete", "web-1", "--force")


# ---- a host --------------------------------------------------------------------


def test_one_line_is_enough(cluster, host):
    got = host.join(cluster.token())
    assert got.returncode == 0, got.stderr
    own, issuer = shown(host.root / "etc/agent.pem")
    assert own["name"] == "CN = agent web-1" and own["clients_only"] and not own["ca"]
    assert issuer["clients_only"] and issuer["ca"] and issuer["issuer"] == "CN = prod CA"
    assert {p.stat().st_mode & 0o077 for p in host.root.glob("etc/agent.*")} == {0}
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"))
    left = host.leave()
    assert left.returncode == 0, left.stderr
    assert list((host.root / "etc").iterdir()) == []


def test_it_is_renewed_by_hand(cluster, host):
    assert host.join(cluster.token()).returncode == 0
    etc = host.root / "etc"
    key, conf = (etc / "agent.key").read_text(), host.conf.read_text()
    expire(cluster, host)
    assert not shown(etc / "agent.pem")[0]["valid_now"]
    got = run("nodelink-agent", "renew", "--dir", etc)
    assert got.returncode == 0 and "agent web-1 has a new certificate" in got.stdout, got.stderr
    assert shown(etc / "agent.pem")[0]["valid_now"]
    assert ((etc / "agent.key").read_text(), host.conf.read_text()) == (key, conf)
    # Renewal requires the agent's token, so revoking the token prevents it.
    assert cluster.nodelink("agent", "token", "revoke", "web-1").returncode == 0
    before = (etc / "agent.pem").read_text()
    got = run("nodelink-agent", "renew", "--dir", etc)
    assert got.returncode == 1 and "no agent web-1 with this token" in got.stderr
    assert (etc / "agent.pem").read_text() == before


def test_it_leaves_with_one_that_has_expired(cluster, host):
    assert host.join(cluster.token()).returncode == 0
    expire(cluster, host)
    left = host.leave()
    assert left.returncode == 0 and "web-1" not in cluster.agents(), left.stderr


def test_the_agent_renews_it(cluster, host):
    """The agent renews its expired certificate, which no node accepts."""
    assert host.join(cluster.token()).returncode == 0
    expire(cluster, host)
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"), 60)
    assert shown(host.root / "etc/agent.pem")[0]["valid_now"]
    assert "certificate renewed" in (host.root / "log").read_text()


def test_it_asks_where_the_agent_connects(cluster, host):
    """`renew` and `leave` contact the nodes that the agent has learned about, even if its
    configuration names no live node. This happens when the nodes were replaced after the join."""
    assert host.join(cluster.token()).returncode == 0
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"))
    host.stop()
    text = host.conf.read_text()
    servers = re.search(r"^servers = .*$", text, re.M)[0]
    host.conf.write_text(text.replace(servers, f"servers = 127.0.0.1:{free_ports(1)}"))
    renew = ["nodelink-agent", "renew", "--dir", host.conf.parent]
    assert run(*renew, "--if-due").returncode == 4
    got = run(*renew)
    assert got.returncode == 0, got.stderr
    learned = host.conf.read_text()
    host.conf.write_text(learned + "servers-only = true\n")
    got = run(*renew, "--if-due")
    assert got.returncode == 1 and "no node answers: 127.0.0.1:" in got.stderr, got
    host.conf.write_text(learned)
    left = host.leave()
    assert left.returncode == 0, left.stderr


def give(cluster, host, since, left):
    """Gives the host a certificate from a node's issuer that became valid `since` seconds ago and
    expires in `left` seconds."""
    etc, issuer = host.root / "etc", cluster.directory / "n2/etc/issuer"
    read = x509.load_pem_x509_certificate
    old = read((etc / "agent.pem").read_bytes())
    signer = read(issuer.with_suffix(".pem").read_bytes())
    key = serialization.load_pem_private_key(issuer.with_suffix(".key").read_bytes(), None)
    now = datetime.datetime.utcnow()
    new = x509.CertificateBuilder(
        signer.subject,
        old.subject,
        old.public_key(),
        x509.random_serial_number(),
        now - datetime.timedelta(seconds=since),
        now + datetime.timedelta(seconds=left),
    ).sign(key, hashes.SHA256())
    pem = new.public_bytes(serialization.Encoding.PEM) + issuer.with_suffix(".pem").read_bytes()
    (etc / "agent.pem").write_bytes(pem)


def test_one_that_counts_is_kept(cluster, host, tmp_path):
    """If the host's clock is a year ahead, a newly issued certificate appears expired. The host
    must then keep its current certificate, which is still valid."""
    assert host.join(cluster.token()).returncode == 0
    give(cluster, host, 60, 500 * 86400)
    before = (host.root / "etc/agent.pem").read_bytes()
    renew = ["nodelink-agent", "renew", "--dir", host.conf.parent]
    got = run(*renew, env={**os.environ, **preload(tmp_path, AHEAD)})
    assert got.returncode == 1 and "clocks of this host and" in got.stderr, got
    assert (host.root / "etc/agent.pem").read_bytes() == before
    assert run(*renew).returncode == 0


def test_at_two_thirds_of_its_life(cluster, host):
    """The agent renews its certificate after two thirds of its lifetime and not earlier. Renewal
    does not interrupt the agent's connection."""
    assert host.join(cluster.token()).returncode == 0
    pem = host.root / "etc/agent.pem"
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"))
    epoch = cluster.agents()["web-1"]["epoch"]
    begun = time.monotonic()
    give(cluster, host, 0, 30)
    given = pem.read_bytes()
    host.agent.send_signal(signal.SIGHUP)  # makes the agent reread the certificate
    wait_for("a new one", lambda: pem.read_bytes() != given, 40)
    assert 18 < time.monotonic() - begun
    assert_not_dropped(host.root / "log", epoch, cluster.agents()["web-1"]["epoch"])


def test_killed_while_it_renews(cluster, host):
    """Kills the renewing process, and a node that it may contact, at various points of a
    renewal."""
    assert host.join(cluster.token()).returncode == 0
    for part in range(8):
        give(cluster, host, 60, 0 if part % 2 else 10)
        renewing = subprocess.Popen([BIN / "nodelink-agent", "renew", "--dir", host.root / "etc"])
        time.sleep(0.02 * part)  # spreads the kills over the duration of a renewal
        renewing.kill()
        renewing.wait()
        if part % 4 == 3:
            cluster.kill("n1")
            assert run("nodelink-agent", "renew", "--dir", host.root / "etc").returncode == 0
            cluster.start("n1")
    give(cluster, host, 60, 0)
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"), 60)
    host.agent.kill()
    host.agent.wait()
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"), 60)


def test_tokens_name_the_ca_that_was_read_last(cluster):
    """A node rereads its CA certificate on SIGHUP, not while it creates a join token."""
    pem = cluster.directory / "n1/etc/node.pem"
    whole = pem.read_text()
    token = ["agent", "join-token", "--addr", cluster.address("n1")]

    def hang_up():
        seen = len(cluster.log("n1"))
        cluster.running["n1"].send_signal(signal.SIGHUP)
        wait_for("HUP", lambda: "TLS files reloaded" in cluster.log("n1")[seen:])

    pem.write_text(whole.split("-----END CERTIFICATE-----\n")[0] + "-----END CERTIFICATE-----\n")
    try:
        assert cluster.nodelink(*token).returncode == 0
        hang_up()
        got = cluster.nodelink(*token)
        assert got.returncode == 1 and "doesn't have the CA's certificate" in got.stderr
    finally:
        pem.write_text(whole)
        hang_up()
    assert cluster.nodelink(*token).returncode == 0


# ---- who is kept out -------------------------------------------------------------


def channel(cluster, node="n1", **files):
    ca = (cluster.directory / "ca.pem").read_bytes()
    credentials = grpc.ssl_channel_credentials(ca, **files)
    return grpc.secure_channel(cluster.address(node), credentials)


def answer(cluster, path, request=b"", metadata=(), **files):
    """Makes a unary gRPC call and returns its status code and message."""
    with channel(cluster, **files) as c:
        try:
            c.unary_unary(path)(request, timeout=20 * SLOW, metadata=metadata)
        except grpc.RpcError as e:
            return e.code(), e.details()
    return grpc.StatusCode.OK, ""


def test_all_others_still_need_one(cluster):
    """Guarantee P14 (access needs a valid credential): only joining works without a certificate."""
    token = (cluster.directory / "admin.token").read_text().strip()
    metadata = (("authorization", f"Bearer {token}"),)
    paths = [
        "/nodelink.v1.ControlService/GetStatus",
        "/nodelink.v1.TaskService/StreamTasks",
        "/nodelink.v1.PeerService/Link",
        "/grpc.health.v1.Health/Check",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    ]
    for path in paths:
        code, text = answer(cluster, path, metadata=metadata)
        assert code == grpc.StatusCode.UNAUTHENTICATED, (path, code, text)
        assert "requires a client certificate" in text, (path, text)
    pair = [(cluster.directory / f"admin.{end}").read_bytes() for end in ("key", "pem")]
    files = {"private_key": pair[0], "certificate_chain": pair[1]}
    assert answer(cluster, paths[0], metadata=metadata, **files)[0] == grpc.StatusCode.OK
    cluster.client_files, files = {}, cluster.client_files
    try:
        got = cluster.nodelink("agent", "list")
    finally:
        cluster.client_files = files
    assert got.returncode != 0 and "NODELINK_CLIENT_CERT" in got.stderr, got.stderr


def requests(tmp_path):
    """Produces invalid certificate signing requests, each with the reason for its rejection."""
    for name, kind in (("weak", "rsa:1024"), ("good", "rsa:2048")):
        key = ["-keyout", tmp_path / f"{name}.key", "-nodes"]
        openssl("req", "-newkey", kind, *key, "-subj", "/CN=x", "-out", tmp_path / name)
    der = ["req", "-in", tmp_path / "good", "-outform", "DER", "-out", tmp_path / "der"]
    openssl(*der)
    signed = bytearray((tmp_path / "der").read_bytes())
    signed[-1] ^= 1
    return [
        (b"no request", "is not PKCS #10"),
        (b"x" * 3_000_000, "has 3000000 bytes, more than 8192"),
        ((tmp_path / "weak").read_bytes(), "neither EC P-256 nor RSA of 2048"),
        (bytes(signed), "is not signed with its own key"),
    ]


def test_bad_requests_are_refused_at_once(cluster, tmp_path):
    m = stubs()["join"]
    _, token_id, secret, _ = cluster.token().split("_")
    for csr, words in requests(tmp_path):
        wanted = {"token_id": token_id, "secret": secret, "name": "bad", "csr": csr}
        request = m.JoinRequest(token_sha256=bytes(32), **wanted).SerializeToString()
        code, text = answer(cluster, "/nodelink.v1.JoinService/Join", request)
        assert code == grpc.StatusCode.INVALID_ARGUMENT and words in text, (code, text)
    tokens = json.loads(cluster.nodelink("agent", "join-token", "list", "-o", "json").stdout)
    assert [t["uses"] for t in tokens if t["id"] == token_id] == [0]
    assert "bad" not in cluster.agents()


def test_what_nodes_sign_with_makes_no_node(cluster):
    """A node's issuer key, the cluster secret and n3's address do not suffice to impersonate n3."""
    etc = cluster.directory / "n3/etc"
    issuer = ["--ca", etc / "issuer.pem", "--ca-key", etc / "issuer.key", "--dir", etc]
    made = run("nodelink", "cert", "issue", "thief", HOSTS["n3"], *issuer)
    assert made.returncode == 1 and "not valid for serverAuth" in made.stderr, made.stderr
    make_cert(etc, "thief", ca="issuer", names=f"IP:{HOSTS['n3']},DNS:nodelink")
    with open(etc / "thief.pem", "a") as chain:
        chain.write((etc / "issuer.pem").read_text())
    conf = etc / "nodelinkd.conf"
    good = conf.read_text()
    cluster.kill("n3")
    seen = len(cluster.log("n1"))
    conf.write_text(good.replace("/node.", "/thief."))
    try:
        assert run("nodelinkd", "validate", conf).returncode == 2
        cluster.launch("n3")
        for words in (
            # Logged when the impostor connects to n1.
            "its certificate is a client certificate, not a node certificate",
            "its certificate is not valid for this purpose",  # when n1 connects to the impostor
            "its certificate is an agent's or a client's, not a node's",  # PeerService
        ):
            wait_for(words, lambda: words in cluster.log("n1")[seen:])
        # n3 may have been the leader.
        status = wait_for("a quorum", lambda: (
            (r := cluster.nodelink("status", "-o", "json")).returncode in (0, 1)
            and json.loads(r.stdout)))
        assert status["health"] == "degraded", status
    finally:
        cluster.kill("n3")
        conf.write_text(good)
        cluster.start("n3")
        healthy = cluster.nodelink("status", "--wait", "healthy", "--timeout", "30s")
    assert healthy.returncode == 0, healthy.stdout


def test_a_node_keeps_what_it_can_use(cluster):
    """A node with an unusable key file refuses new certificates, and restarts with the old ones."""
    key = cluster.directory / "n3/etc/node.key"
    key.chmod(0o644)
    renewed = cluster.nodelink("cert", "renew", "--dir", cluster.directory)
    key.chmod(0o600)
    assert renewed.returncode == 1 and "gives others access" in renewed.stderr, renewed.stderr
    assert list((cluster.directory / "n2/data.tls").iterdir())
    assert not list((cluster.directory / "n3/data.tls").iterdir())
    cluster.kill("n3")
    cluster.start("n3")
    healthy = cluster.nodelink("status", "--wait", "healthy", "--timeout", "30s")
    assert healthy.returncode == 0, healthy.stdout


# ---- clusters of before ------------------------------------------------------------


def test_a_cluster_that_has_no_issuer_yet(tmp_path):
    """The nodes were set up from an earlier version's files. Hosts join without certificates, and
    get them once the nodes can sign."""
    made = init(tmp_path / "prod", env={**os.environ, "XDG_CONFIG_HOME": str(tmp_path)})
    assert made.returncode == 0, made.stderr
    for name in HOSTS:
        path = tmp_path / f"prod/{name}.node"
        old = {k: v for k, v in json.loads(path.read_text()).items() if "issuer" not in k}
        path.write_text(json.dumps(old))
    nodes = Cluster(tmp_path / "prod", tmp_path / "nodelink")
    host = Host(nodes, tmp_path, "old-1")
    try:
        for name in HOSTS:
            assert not list((nodes.directory / name / "etc").glob("issuer*"))
            nodes.start(name)
        status = nodes.nodelink("status", "--wait", "healthy", "--timeout", "30s")
        assert status.returncode == 0, status.stderr + status.stdout
        assert host.join(nodes.token()).returncode == 0
        names = {p.name for p in host.conf.parent.iterdir()}
        assert names == {"agent.conf", "agent.token", "agent-ca.pem"}
        renew = ["nodelink-agent", "renew", "--dir", host.conf.parent]
        got = run(*renew)
        assert got.returncode == 1 and "has no tls-issuer-cert-file" in got.stderr, got.stderr

        ca = ["--ca", nodes.directory / "ca.pem", "--ca-key", nodes.directory / "ca.key"]
        etc = nodes.directory / "n2/etc"  # n2 is not the first node that hosts contact
        made = run("nodelink", "cert", "issue", "n2-issuer", "--issuer", "--dir", etc, *ca)
        assert made.returncode == 0, made.stderr
        text = run("nodelink", "cert", "show", etc / "n2-issuer.pem").stdout
        assert "(a CA for hosts that join)" in text
        with open(etc / "nodelinkd.conf", "a") as conf:
            for end, file in (("cert", "pem"), ("key", "key")):
                conf.write(f"tls-issuer-{end}-file = {etc}/n2-issuer.{file}\n")
        nodes.kill("n2")
        nodes.start("n2")
        wait_for("a certificate", lambda: run(*renew).returncode == 0)
        assert "tls-cert-file = " in host.conf.read_text()
        late = Host(nodes, tmp_path, "late-1")
        # The host joins through n1, which cannot sign certificates, and must still get one.
        assert late.join(nodes.token()).returncode == 0
        assert "tls-cert-file = " in late.conf.read_text()
        host.start()
        wait_for("a task", lambda: runs_a_task(nodes, "old-1"))
    finally:
        host.stop()
        nodes.close()


def interrupt(process):
    """Stopping and continuing a process makes a socket call with a timeout fail with EINTR."""
    status = pathlib.Path(f"/proc/{process.pid}/status")
    for state, next_signal in ("(sleeping)", signal.SIGSTOP), ("(stopped)", signal.SIGCONT):
        wait_for(state, lambda state=state: state in status.read_text())
        process.send_signal(next_signal)


def test_join_resumes_an_interrupted_connect_and_handshake(cluster, tmp_path):
    make_ca(tmp_path, "other")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "other.pem", tmp_path / "other.key")
    port = free_ports(1)
    command = Host(cluster, tmp_path, "h").command(cluster.token(), server=f"127.0.0.1:{port}")
    with (
        socket.create_server(("127.0.0.1", port), backlog=0) as server,
        socket.create_connection(("127.0.0.1", port)),  # fills the backlog
        subprocess.Popen([BIN / "nodelink-agent", *command], stderr=subprocess.PIPE,
                         text=True) as join,
    ):
        server.settimeout(30 * SLOW)
        syn_sent = f":{port:04X} 02 "
        wait_for("the connect", lambda: syn_sent in pathlib.Path("/proc/net/tcp").read_text())
        interrupt(join)
        server.accept()[0].close()
        peer = server.accept()[0]
        assert peer.recv(1, socket.MSG_PEEK)
        interrupt(join)
        with contextlib.suppress(OSError):  # the client leaves once it has the certificate
            context.wrap_socket(peer, server_side=True).close()
        assert "from another CA" in join.communicate(timeout=60 * SLOW)[1]


def test_join_reports_a_silent_node_as_a_timeout(cluster, tmp_path):
    port = free_ports(1)
    command = Host(cluster, tmp_path, "h").command(cluster.token(), server=f"127.0.0.1:{port}")
    with socket.create_server(("127.0.0.1", port)):
        result = run("nodelink-agent", *command)
    assert result.returncode != 0 and "the TLS handshake timed out" in result.stderr, result.stderr
