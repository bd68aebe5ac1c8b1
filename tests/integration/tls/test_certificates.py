"""Tests replacing the certificates of a running cluster: first those of the nodes, then the CA."""

import contextlib
import datetime
import functools
import json
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import ssl
import subprocess
import threading
import time

import pytest
from certified_cluster import Certified, certificates_of, cluster_in, date_in_future, issuers_of
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from disk_faults import Inject
from harness import BIN, RAFT_FLAGS, SLOW, assert_not_dropped, wait_for
from host_certificates import runs_a_task, shown
from joined_hosts import Host
from node_setup import HOSTS, run, set_up
from ports import free_ports
from private_users import powerless


@pytest.fixture
def cluster(tmp_path):
    with cluster_in(tmp_path) as nodes:
        yield nodes


@pytest.fixture
def hosts(cluster, tmp_path):
    made = [Host(cluster, tmp_path, name) for name in ("web-1", "web-2")]
    token = cluster.token("--uses", "2")
    for host in made:
        assert host.join(token).returncode == 0
        host.start()
    wait_for("agents", lambda: all(runs_a_task(cluster, h.name) for h in made))
    yield made
    for host in made:
        host.stop()
        print((host.root / "log").read_text())  # shown if the test failed


def assert_none_dropped(cluster, hosts, epochs):
    now = cluster.agents()
    for host in hosts:
        assert_not_dropped(host.root / "log", epochs[host.name], now[host.name]["epoch"])


class Shell:
    """Runs `nodelink shell` on a terminal. The remote shell's pid shows whether the session has
    survived."""

    def __init__(self, cluster, agent):
        addresses = ",".join(cluster.address(name) for name in HOSTS)
        env = {"NODELINK_ADDR": addresses, "NODELINK_CACERT": f"{cluster.directory}/ca.pem"}
        token = ["--token-file", cluster.directory / "admin.token"]
        self.terminal, other = pty.openpty()
        self.process = subprocess.Popen(
            [BIN / "nodelink", *token, "shell", agent],
            env={**os.environ, **env, **cluster.client_files},
            stdin=other,
            stdout=other,
            stderr=other,
        )
        os.close(other)
        self.said = ""
        self.pid = self.ask("opened")

    def ask(self, word):
        """Echoes `word` with the shell's pid, and returns the reply. The typed text contains empty
        quotes, so that the terminal's echo is not mistaken for the reply."""
        os.write(self.terminal, f"echo {word}''-is-$$-\n".encode())

        def answer():
            if select.select([self.terminal], [], [], 0)[0]:
                self.said += os.read(self.terminal, 65536).decode(errors="replace")
            return re.search(rf"{word}-is-(\d+)-", self.said)

        return wait_for(f"the shell to say {word}", answer)[1]

    def goes_on(self, word):
        return self.ask(word) == self.pid

    def close(self):
        os.write(self.terminal, b"exit 7\n")
        code = self.process.wait(30 * SLOW)
        os.close(self.terminal)
        return code


def follow(hosts):
    """Makes the agents check for new certificates now, instead of within twenty minutes."""
    for host in hosts:
        host.agent.send_signal(signal.SIGHUP)


def served(cluster, names=HOSTS):
    """Returns the certificate that each gRPC and HTTP port presents to a new connection."""
    ports = (cluster.ports[7000], cluster.ports[7002])
    ends = [(HOSTS[name], port) for name in names for port in ports]
    return {end: ssl.get_server_certificate(end) for end in ends}


@functools.cache
def shown_once(path, content):
    """`content` is part of the cache key, so polling starts the CLI only after the file changed."""
    return shown(path)


def issuers(host):
    """Returns the CAs that the agent trusts, and the CA that signed its issuer certificate."""
    files = (host.root / "etc" / name for name in ("agent-ca.pem", "agent.pem"))
    trusted, own = (shown_once(file, file.read_bytes()) for file in files)
    return {c["name"] for c in trusted}, own[1]["issuer"]


def test_all_are_replaced_and_nothing_is_dropped(cluster, hosts, tmp_path):
    task = cluster.nodelink("run", "-d", "web-2", "--", "sleep 600").stdout.strip()
    shell = Shell(cluster, "web-1")
    epochs = {name: a["epoch"] for name, a in cluster.agents().items()}
    before = served(cluster)

    renewed = cluster.cert("renew", "--dir", cluster.directory)
    assert renewed.returncode == 0, renewed.stderr
    assert renewed.stdout.count("has certificates until") == 3
    after = served(cluster)
    assert all(before[end] != after[end] for end in before)
    assert shell.goes_on("renewed")

    rotate, token = ["rotate-ca", "--dir", cluster.directory], cluster.token("--uses", "2")
    early = cluster.cert(*rotate)
    assert early.returncode == 1 and "--again" in early.stderr, early.stderr
    moved = cluster.cert(*rotate, "--again")
    assert moved.returncode == 0 and "Both CAs are trusted." in moved.stdout, moved.stderr
    assert shell.goes_on("two-CAs")
    between = cluster.token()
    joined = Host(cluster, tmp_path, "web-3").join(token)  # the token names the old CA
    assert joined.returncode == 0, joined.stderr
    early = cluster.cert(*rotate)
    assert early.returncode == 1 and "the overlap lasts until" in early.stderr, early.stderr
    follow(hosts)
    both = ({"CN = prod CA", "CN = prod CA 2"}, "CN = prod CA 2")
    wait_for("agents with new certificates", lambda: [issuers(h) for h in hosts] == [both] * 2)

    cluster.issue_admin("--replace")
    dropped = cluster.cert(*rotate, "--overlap", "0s")
    assert dropped.returncode == 0, dropped.stderr
    assert "Only the new CA is trusted." in dropped.stdout, dropped.stderr
    for name, certs in cluster.certificates().items():
        if name.endswith("CA"):
            assert [c["name"] for c in certs] == ["CN = prod CA 2"], name
    follow(hosts)
    new = ({"CN = prod CA 2"}, "CN = prod CA 2")
    wait_for("agents without the old CA", lambda: [issuers(h) for h in hosts] == [new] * 2)

    assert "Join tokens created before the first step no longer work" in dropped.stdout
    refused = Host(cluster, tmp_path, "web-5").join(token)
    assert refused.returncode == 1 and "did not join" in refused.stderr, refused.stderr
    joined = Host(cluster, tmp_path, "web-4").join(between)
    assert joined.returncode == 0, joined.stderr

    # No existing connection was dropped, and new connections are accepted.
    assert shell.goes_on("one-CA")
    assert_none_dropped(cluster, hosts, epochs)
    assert shell.close() == 7
    shown_task = json.loads(cluster.nodelink("task", "show", task, "-o", "json").stdout)
    assert shown_task["state"] == "running" and shown_task["attempt"] == 1, shown_task
    for name in HOSTS:
        cluster.kill(name)
        cluster.start(name)
        cluster.healthy()
    wait_for("agents", lambda: all(runs_a_task(cluster, h.name) for h in hosts))
    assert cluster.nodelink("task", "cancel", task).returncode == 0


def test_a_refused_agent_renews_at_once(cluster: Certified, hosts: list[Host]) -> None:
    """An agent renews its certificate as soon as the nodes refuse it. The test removes the old CA
    between two of the agent's regular certificate checks, as an operator would after a key leak."""
    # Wait past the agent's first check, which occurs up to 4 s after its start and logs nothing.
    time.sleep(5 * SLOW)
    # A check that failed is repeated. Between the two steps, it would prevent the refusal.
    with contextlib.ExitStack() as suspended:
        for host in hosts:
            host.agent.send_signal(signal.SIGSTOP)
            suspended.callback(host.agent.send_signal, signal.SIGCONT)
        begun = cluster.cert("rotate-ca", "--dir", cluster.directory, "--again")
        assert begun.returncode == 0, begun.stderr
        cluster.issue_admin("--replace")
        dropped = cluster.cert("rotate-ca", "--dir", cluster.directory, "--overlap", "0s")
    assert "Only the new CA is trusted." in dropped.stdout, dropped.stdout + dropped.stderr
    for name in HOSTS:
        cluster.kill(name)
    for name in HOSTS:
        cluster.start(name)
    cluster.healthy()
    new = ({"CN = prod CA 2"}, "CN = prod CA 2")
    wait_for("new certificates", lambda: [issuers(h) for h in hosts] == [new] * 2, 60)
    wait_for("agents", lambda: all(runs_a_task(cluster, h.name) for h in hosts), 60)


def test_who_was_away_comes_back(cluster, hosts, tmp_path):
    """Three parties recover after missing two CA rotations: an agent whose certificate is no longer
    trusted, a client that knows only the first CA, and a client whose saved context follows the new
    CA."""
    away = hosts[1]
    away.agent.terminate()
    away.agent.wait(30 * SLOW)
    task = cluster.nodelink("run", "-d", "web-1", "--", "sleep 600").stdout.strip()
    first = (cluster.directory / "ca.pem").read_bytes()
    for _ in range(2):
        begun = cluster.cert("rotate-ca", "--dir", cluster.directory, "--again")
        assert begun.returncode == 0, begun.stderr
        cluster.issue_admin("--replace")
        dropped = cluster.cert("rotate-ca", "--dir", cluster.directory, "--overlap", "0s")
        assert "Only the new CA is trusted." in dropped.stdout, dropped.stdout + dropped.stderr
    away.start()
    wait_for("the agent", lambda: runs_a_task(cluster, "web-2"), 60)
    assert issuers(away) == ({"CN = prod CA 3"}, "CN = prod CA 3")
    (cluster.directory / "ca.pem").write_bytes(first)
    assert cluster.nodelink("task", "cancel", task).returncode == 0

    known = tmp_path / "nodelink/clusters/prod"
    env = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path), **cluster.client_files}
    assert "CLUSTER prod" in run("nodelink", "status", env=env).stdout
    assert [c["name"] for c in shown(known / "ca.pem")] == ["CN = prod CA 3"]
    # On a busy machine, a node can miss the short deadline of `status`.
    wait_for("every node answers", lambda: run("nodelink", "status", env=env).returncode == 0)


def test_the_rotating_client_adopts_the_new_ca(cluster: Certified, tmp_path: pathlib.Path) -> None:
    env = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path), **cluster.client_files}
    rotate = ["nodelink", "cert", "rotate-ca", "--dir", cluster.directory]
    begun = run(*rotate, "--again", env=env)
    assert begun.returncode == 0, begun.stderr
    cluster.issue_admin("--replace")
    dropped = run(*rotate, "--overlap", "0s", env=env)
    assert dropped.returncode == 0, dropped.stderr
    cluster.healthy()

    def trusts_only_the_new_ca() -> bool:
        run("nodelink", "status", env=env)
        trusted = shown(tmp_path / "nodelink/clusters/prod/ca.pem")
        return [ca["name"] for ca in trusted] == ["CN = prod CA 2"]

    wait_for("the client to adopt the new CA", trusts_only_the_new_ca)


def test_cut_off_at_any_moment(cluster):
    """Repeating the same `rotate-ca` command resumes the rotation, after the command was killed or
    a node was missing."""
    line = ["--token-file", cluster.directory / "admin.token", "cert", "rotate-ca", "--again"]
    addresses = ",".join(cluster.address(name) for name in HOSTS)
    env = {"NODELINK_ADDR": addresses, "NODELINK_CACERT": f"{cluster.directory}/ca.pem"}
    env = {**os.environ, **env, **cluster.client_files}
    for part in range(1, 8):
        command = [BIN / "nodelink", *line, "--dir", cluster.directory]
        with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL) as rotating:
            with contextlib.suppress(subprocess.TimeoutExpired):
                # Kill the command at a different point each time. The test does not depend on the
                # exact delay.
                rotating.wait(0.03 * part)
            rotating.kill()
        cluster.healthy()
    cluster.kill("n3")
    missing = cluster.cert("rotate-ca", "--dir", cluster.directory, "--again", "--overlap", "0s")
    assert missing.returncode == 1 and "n3 has no new certificates" in missing.stderr
    assert "then run the same command again" in missing.stderr
    assert any(c["name"] == "CN = prod CA" for c in shown(cluster.directory / "ca.pem"))
    cluster.start("n3")
    cluster.healthy()
    rotate = ["rotate-ca", "--dir", cluster.directory, "--overlap", "0s"]
    wait_for("the end", lambda: "Only the new CA is trusted." in cluster.cert(*rotate).stdout)
    cluster.issue_admin("--replace")
    cluster.healthy()
    assert not list(cluster.directory.glob("ca-*"))


def test_a_renewal_includes_a_node_that_misses_a_handshake(cluster: Certified) -> None:
    name = max(set(HOSTS) - {cluster.leader()})
    before, node = serials(cluster, name), cluster.running[name]
    resume = threading.Timer(4, node.send_signal, [signal.SIGCONT])  # a handshake may take 2 s
    node.send_signal(signal.SIGSTOP)
    resume.start()
    renewal = cluster.cert("renew", "--dir", cluster.directory)
    resume.join()
    assert renewal.returncode == 0, renewal.stderr
    wait_for("the new certificate", lambda: not serials(cluster, name) & before)


def test_a_node_that_dies_during_a_renewal_has_an_unknown_outcome(cluster: Certified) -> None:
    name = max(set(HOSTS) - {cluster.leader()})
    renew = functools.partial(cluster.cert, "renew", "--dir", cluster.directory)
    assert renew().returncode == 0
    (store,) = (cluster.directory / name).rglob("*.tls")
    before = serials(cluster, name)
    # The third file is the issuer's, so the node has stored its own certificate by then.
    with Inject(cluster.running[name].pid, "/^renameat:signal=KILL:when=3", paths=[store]):
        unknown = renew("-o", "json")
    assert unknown.returncode == 1, unknown.stderr
    assert f"{name} may have installed the new certificates" in unknown.stderr
    assert "no new certificates" not in unknown.stderr
    assert json.loads(unknown.stderr.splitlines()[-1])["outcome"] == "unknown"
    refused = cluster.cert("rotate-ca", "--dir", cluster.directory, "-o", "json")  # too new
    assert json.loads(refused.stderr.splitlines()[-1])["outcome"] == "failed"
    cluster.kill(name)
    cluster.start(name)
    cluster.healthy()
    assert not serials(cluster, name) & before
    assert renew().returncode == 0


def in_turn(cluster, name):
    """Issues two consecutive certificates for the node's key, as the CA does in advance. The second
    becomes valid soon. Returns their serial numbers."""
    etc, now = cluster.directory / name / "etc", datetime.datetime.utcnow()
    old = x509.load_pem_x509_certificate((etc / "node.pem").read_bytes())
    signer = x509.load_pem_x509_certificate((cluster.directory / "ca.pem").read_bytes())
    key = load_pem_private_key((cluster.directory / "ca.key").read_bytes(), None)
    made = []
    for since in (-60, 8):
        builder = x509.CertificateBuilder(
            signer.subject,
            old.subject,
            old.public_key(),
            x509.random_serial_number(),
            now + datetime.timedelta(seconds=since),
            now + datetime.timedelta(seconds=since + 3600),
        )
        for extension in old.extensions:
            builder = builder.add_extension(extension.value, extension.critical)
        made.append(builder.sign(key, hashes.SHA256()))
    pem = b"".join(c.public_bytes(Encoding.PEM) for c in [*made, signer])
    (etc / "node.pem").write_bytes(pem)
    return [c.serial_number for c in made]


def serials(cluster, name):
    pems = served(cluster, [name]).values()
    return {x509.load_pem_x509_certificate(pem.encode()).serial_number for pem in pems}


def test_a_node_takes_the_next_one_by_itself(cluster, hosts):
    """A node switches to its next certificate for gRPC and HTTP without a restart or a signal, and
    agent streams stay open."""
    epochs = {name: a["epoch"] for name, a in cluster.agents().items()}
    first, second = in_turn(cluster, "n1")
    assert serials(cluster, "n1") == {first}
    wait_for("the next one", lambda: serials(cluster, "n1") == {second}, every=0.5)
    assert_none_dropped(cluster, hosts, epochs)
    cluster.kill("n2")
    cluster.start("n2")  # Raft reconnects in both directions
    cluster.healthy()
    wait_for("agents", lambda: all(runs_a_task(cluster, h.name) for h in hosts))


def shell(line):
    return subprocess.run(["sh", "-c", line], capture_output=True, text=True, timeout=60 * SLOW)


def test_local_up_with_tls(tmp_path):
    """`local up --tls` uses TLS on every connection, and accepts no plaintext connection."""
    local = ["--dir", tmp_path / "try"]
    size = ["--nodes", "1", "--agents", "1", "--base-port", str(free_ports(3))]
    up = run("nodelink", "local", "up", *local, *size, "--tls")
    assert up.returncode == 0 and "https://127.0.0.1" in up.stdout, up.stderr
    try:
        script = f". {tmp_path}/try/env; {BIN}/nodelink"
        done = shell(f"{script} run a1 -- echo hi")
        assert (done.returncode, done.stdout) == (0, "hi\n"), done.stderr
        plain = shell(f"{script} status --insecure")
        assert plain.returncode == 3 and "TLS" in plain.stdout + plain.stderr, plain
    finally:
        assert run("nodelink", "local", "down", *local).returncode == 0


def rotate_fully(cluster: Certified) -> str:
    first = cluster.cert("rotate-ca", "--dir", cluster.directory, "--again")
    assert first.returncode == 0, first.stderr
    cluster.issue_admin("--replace")
    second = cluster.cert("rotate-ca", "--dir", cluster.directory, "--overlap", "0s")
    assert second.returncode == 0, second.stderr
    return second.stdout


def test_the_date_of_an_unchanged_file_does_not_undo_a_rotation(cluster: Certified) -> None:
    for file in cluster.directory.glob("n2/etc/*.pem"):
        date_in_future(file, 1)
    assert "Only the new CA is trusted." in rotate_fully(cluster)
    assert issuers_of(cluster, "n2") == {"CN = prod CA 2"}
    before = cluster.certificates()
    for file in cluster.directory.glob("n?/etc/*.pem"):
        file.write_bytes(file.read_bytes())
    cluster.kill("n3")
    cluster.start("n3")
    cluster.healthy()
    assert cluster.certificates() == before


def test_setup_uses_stored_certificates_only_with_the_data(cluster: Certified) -> None:
    rotate_fully(cluster)
    node = cluster.directory / "n2"
    cluster.kill("n2")
    shutil.rmtree(node / "etc")
    assert set_up(cluster.directory, "n2").returncode == 0
    cluster.start("n2")
    cluster.healthy()
    assert issuers_of(cluster, "n2") == {"CN = prod CA 2"}
    cluster.close()
    shutil.rmtree(node / "etc")
    shutil.rmtree(node / "data")
    stored = {file: file.read_bytes() for file in node.glob("data.tls/*.pem")}
    assert set_up(cluster.directory, "n2").returncode == 0
    assert len(stored) == 3
    assert {file: file.read_bytes() for file in node.glob("data.tls/*")} == stored


def test_an_edit_that_brings_back_a_retired_ca_is_reported(
    cluster: Certified, tmp_path: pathlib.Path
) -> None:
    assert run("nodelink", "cert", "init", tmp_path / "other").returncode == 0
    other = (tmp_path / "other/ca.pem").read_text()
    rotate_fully(cluster)
    etc = cluster.directory / "n2/etc"
    retired, current = (etc / "ca.pem").read_text(), (cluster.directory / "ca.pem").read_text()
    for text, warns in (current + other, False), (current + retired, True), (retired + other, True):
        (etc / "ca.pem").write_text(text)
        done = run("nodelinkd", "validate", etc / "nodelinkd.conf")
        assert done.returncode == 0, done.stderr
        assert ("contains a retired CA" in done.stderr) == warns, done.stderr
    cluster.running["n2"].send_signal(signal.SIGHUP)
    log = cluster.directory / "n2.log"
    wait_for("the warning", lambda: "contains a retired CA" in log.read_text())
    cluster.kill("n2")
    log.unlink()
    cluster.start("n2")
    wait_for("the warning at the start", lambda: "contains a retired CA" in log.read_text())


def test_a_node_reports_a_store_that_it_cannot_read(cluster: Certified) -> None:
    rotate_fully(cluster)
    rotated = served(cluster, ["n2"])
    node, log = cluster.directory / "n2", cluster.directory / "n2.log"
    store = node / "data.tls"

    def restart_without_privileges() -> None:
        cluster.kill("n2")
        command = [*powerless(), BIN / "nodelinkd", "--config", node / "etc/nodelinkd.conf"]
        with open(log, "w") as output:
            cluster.running["n2"] = subprocess.Popen(
                [*command, *RAFT_FLAGS], stdout=output, stderr=output, start_new_session=True)

    restart_without_privileges()
    cluster.healthy()
    store.chmod(0)
    try:
        cluster.running["n2"].send_signal(signal.SIGHUP)
        wait_for("the refusal", lambda: "TLS files not reloaded" in log.read_text())
        assert served(cluster, ["n2"]) == rotated
        restart_without_privileges()
        wait_for("the warning", lambda: f"can't read {store}" in log.read_text())
    finally:
        store.chmod(0o700)
    cluster.running["n2"].send_signal(signal.SIGHUP)
    cluster.healthy()
    assert served(cluster, ["n2"]) == rotated


def test_a_rotation_reports_other_trusted_cas(cluster: Certified, tmp_path: pathlib.Path) -> None:
    other = tmp_path / "other"
    made = run("nodelink", "cert", "init", other)
    assert made.returncode == 0, made.stderr
    file = cluster.directory / "n2/etc/ca.pem"
    file.write_text(file.read_text() + (other / "ca.pem").read_text())
    result = rotate_fully(cluster)
    assert "also trusts other CAs" in result and "Only the new CA" not in result
    assert len(issuers_of(cluster, "n2")) == 2
    file.write_text((cluster.directory / "ca.pem").read_text())
    assert issuers_of(cluster, "n2") == {"CN = prod CA 2"}


def test_installed_certificates_stay_in_use_after_a_clock_correction(cluster: Certified) -> None:
    assert cluster.cert("rotate-ca", "--dir", cluster.directory, "--again").returncode == 0
    cluster.issue_admin("--replace")
    for file in (cluster.directory / "n2").rglob("*.pem"):
        date_in_future(file, 2 if file.parent.suffix == ".tls" else 1)
    done = cluster.cert("rotate-ca", "--dir", cluster.directory, "--overlap", "0s")
    assert done.returncode == 0, done.stderr
    issued_by = [{certs[0]["issuer"] for certs in certificates_of(cluster, node).values()}
                 for node in ("n1", "n2")]
    assert issued_by == [{"CN = prod CA 2"}] * 2
