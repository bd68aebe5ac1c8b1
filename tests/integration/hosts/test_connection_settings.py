"""No edit of an agent's connection settings or credentials locks its host out."""

import os
import pathlib
import shlex
import shutil
import signal
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator

import pytest

from certified_cluster import Certified, cluster_in
from harness import BIN, SLOW, wait_for
from joined_hosts import Host
from node_setup import HOSTS
from openssl_certs import make_ca, make_cert
from ports import free_port

FAILS = "new connection settings do not work"
SECRET = "nla_" + "q" * 26

Join = Callable[[str], Host]


def setting(key: str, value: str) -> str:
    return f"sed -i '/^{key} *=/d' agent.conf; echo '{key} = {value}' >>agent.conf"


# The host's name, the edit in its configuration directory, and a part of the reported cause.
MISTAKES = {
    "token": (f"echo {SECRET} >agent.token", "token"),
    "token-mode": ("chmod 644 agent.token", "token-file: "),
    "token-path": (setting("token-file", SECRET), "token-file: "),
    "name": (setting("tls-server-name", SECRET), "its certificate does not name"),
    "ca": (": >agent-ca.pem", "tls-ca-file: "),
    "cert": ("cp ../../other.pem agent.pem; cp ../../other.key agent.key", "client certificate"),
    "key": ("chmod 644 agent.key", "tls-key-file: "),
    "servers": (setting("servers", "127.0.0.1:1"), "servers: no node can be reached"),
    "list": (setting("servers-file", "/absent.txt"), "servers-file: "),
    "proxy": (setting("proxy", "http://127.0.0.1:1"), "the proxy 127.0.0.1:1 is unreachable"),
    "password": (setting("proxy", "http://me@127.0.0.1:1") + ";"
                 + setting("proxy-password-file", "/absent"), "password file"),
    "insecure": ("sed -i '/^tls-/d' agent.conf;" + setting("insecure", "true"), "it uses TLS"),
}


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Certified]:
    with cluster_in(tmp_path_factory.mktemp("c")) as started:
        yield started


@pytest.fixture
def join(cluster: Certified, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Join]:
    root, hosts = tmp_path_factory.mktemp("h"), []
    make_ca(root, "ca")
    make_cert(root, "other")

    def join_and_start(name: str) -> Host:
        host = Host(cluster, root, name)
        hosts.append(host)
        assert host.join(cluster.token()).returncode == 0
        with host.conf.open("a") as conf:
            conf.write("backoff-start = 100ms\nbackoff-cap = 2s\n")
        shutil.copytree(host.root / "etc", host.root / "good")
        host.start()
        wait_for("its saved settings", (host.root / "state/proven-connection").exists)
        return host

    yield join_and_start
    for host in hosts:
        host.stop()
        print(host.name, (host.root / "log").read_text())


def push(host: Host, edit: str) -> None:
    """Edits the host's files and reloads its agent, through the cluster."""
    command = f"cd {shlex.quote(str(host.root))}/etc; {edit}; kill -HUP $(cat ../state/link.pid)"
    done = host.cluster.nodelink("run", host.name, "--wait-for-agent", f"{60 * SLOW}s", "--",
                                 command)
    assert done.returncode == 0, done.stderr


def errors(cluster: Certified) -> dict[str, str]:
    return {name: agent["config_error"] for name, agent in cluster.agents().items()}


def restart(cluster: Certified, hosts: list[Host]) -> None:
    for host in hosts:
        host.stop()
    for name in HOSTS:
        cluster.kill(name)
    for name in HOSTS:
        cluster.start(name)
    cluster.healthy()
    for host in hosts:
        host.start()


def test_a_wrong_value_of_each_kind_is_reported_and_repaired(cluster: Certified,
                                                             join: Join) -> None:
    def wait_for_causes(causes: dict[str, str]) -> None:
        def reported() -> bool:
            found = errors(cluster)
            return all(cause in found[name] and found[name].startswith(FAILS) ==
                       ("restart the agent" not in cause) for name, cause in causes.items())
        wait_for("every cause", reported, 60)

    hosts = [join(name) for name in MISTAKES]
    for host in hosts:
        push(host, MISTAKES[host.name][0])
    causes = {name: cause for name, (_, cause) in MISTAKES.items()}
    wait_for_causes({**causes, "insecure": "insecure: not applied by a reload; restart the agent"})
    status = " ".join(cluster.nodelink("status").stdout.split())
    assert f"agent ca: {FAILS}" in status and f"Hosts whose {FAILS}: {len(hosts) - 1}." in status
    assert "need a restart of the agent to apply a setting: 1 (insecure)" in status
    assert causes["proxy"] in cluster.nodelink("agent", "list", "proxy").stdout

    restart(cluster, hosts)
    wait_for_causes(causes)
    logs = "".join((host.root / "log").read_text() for host in hosts)
    assert SECRET not in logs + str(errors(cluster))
    for host in hosts:
        push(host, "cp -p ../good/* .")
    wait_for("every repair", lambda: not any(errors(cluster).values()), 60)


class PlaintextReply(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.recv(65536)
        self.request.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")


def test_the_cause_is_found_once_a_silent_server_answers(cluster: Certified, join: Join) -> None:
    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    port = free_port()
    with Server(("127.0.0.1", port), PlaintextReply) as server:
        push(join("web"), setting("servers", f"127.0.0.1:{port}"))
        wait_for("the first cause", lambda: "no node can be reached" in errors(cluster)["web"], 60)
        threading.Thread(target=server.serve_forever).start()
        try:
            wait_for("the real cause", lambda: "does not use TLS" in errors(cluster)["web"], 60)
        finally:
            server.shutdown()


def test_a_dropped_ca_is_reported_and_not_used_again(cluster: Certified, join: Join) -> None:
    host = join("web")
    push(host, "cp ../../ca.pem agent-ca.pem")
    wait_for("the warning", lambda: "can't reconnect" in errors(cluster)["web"])
    push(host, "cp ../good/agent-ca.pem .")
    wait_for("the repair", lambda: not errors(cluster)["web"])

    host.stop()
    epoch = cluster.agents()["web"]["epoch"]
    shutil.copy(host.root / "../ca.pem", host.root / "etc/agent-ca.pem")
    (host.root / "log").write_text("")
    host.start()
    wait_for("two rounds", lambda: (host.root / "log").read_text().count("connect failed") > 6)
    assert cluster.agents()["web"]["epoch"] == epoch


def test_the_proven_settings_follow_a_ca_rotation(cluster: Certified, join: Join) -> None:
    host = join("web")
    push(host, setting("tls-server-name", "wrong"))
    wait_for("the report", lambda: errors(cluster)["web"])
    rotate = ["rotate-ca", "--dir", cluster.directory]
    assert cluster.cert(*rotate, "--again").returncode == 0

    def is_renewed() -> bool:
        host.agent.send_signal(signal.SIGHUP)  # instead of waiting for the regular check
        return "of the proven settings renewed" in (host.root / "log").read_text()
    wait_for("the renewal", is_renewed, every=1)
    cluster.issue_admin("--replace")
    assert cluster.cert(*rotate, "--overlap", "0s").returncode == 0
    restart(cluster, [host])
    push(host, "cp ../good/agent.conf .")
    wait_for("the repair", lambda: not errors(cluster)["web"])


def test_a_token_is_rotated_while_another_setting_is_wrong(cluster: Certified, join: Join) -> None:
    host = join("web")
    push(host, MISTAKES["proxy"][0])
    wait_for("the report", lambda: errors(cluster)["web"])
    token = host.root / "etc/agent.token"
    assert cluster.nodelink("agent", "token", "create", "web", "--out", token).returncode == 0
    assert cluster.nodelink("agent", "token", "revoke", "web", "--old").returncode == 0
    saved = host.root / "state/proven-connection"
    wait_for("the new token", lambda: token.read_bytes().strip() in saved.read_bytes())
    push(host, "cp ../good/agent.conf .")
    wait_for("the repair", lambda: not errors(cluster)["web"])


def test_join_does_not_take_such_a_host_from_its_cluster(
        cluster: Certified, join: Join, tmp_path_factory: pytest.TempPathFactory) -> None:
    host = join("web")
    push(host, MISTAKES["token"][0])
    wait_for("the report", lambda: errors(cluster)["web"])
    with cluster_in(tmp_path_factory.mktemp("c")) as other:
        joined = host.join(other.token(), server=other.address("n1"))
    assert joined.returncode == 1 and "of another cluster" in joined.stderr, joined.stderr
    push(host, "true")


def test_leave_uses_and_deletes_the_saved_credentials(cluster: Certified, join: Join) -> None:
    hosts = [join(name) for name in ("token", "token-path", "servers")]
    for host in hosts:
        push(host, MISTAKES[host.name][0])
    wait_for("the reports", lambda: all(errors(cluster).values()))
    for host in hosts:
        left = host.leave()
        assert left.returncode == 0, left.stderr
        assert not list((host.root / "state").glob("proven*"))
    assert cluster.agents() == {}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_clone_cannot_use_the_saved_credentials(cluster: Certified, join: Join,
                                                  tmp_path: pathlib.Path) -> None:
    """The image was made after its token file was deleted."""
    host = join("web")
    host.stop()
    wait_for("its end", lambda: not (host.root / "state/supervisor.pid").exists())
    (host.root / "etc/agent.token").unlink()
    (host.root / "state").rename(host.root / "original")
    subprocess.run(["cp", "-a", host.root / "original", host.root / "state"], check=True)
    epoch, log = cluster.agents()["web"]["epoch"], tmp_path / "log"
    with log.open("w") as stderr:
        host.agent = subprocess.Popen(
            ["unshare", "--uts", "sh", "-c", 'hostname clone; exec "$@"', "sh",
             BIN / "nodelink-agent", "--config", host.conf], stderr=stderr)
    wait_for("its failure", lambda: "token-file" in log.read_text().partition("agent started")[2])
    assert not (host.root / "state/proven-connection").exists()
    assert cluster.agents()["web"]["epoch"] == epoch


def test_saved_credentials_that_cannot_be_deleted_are_reported(cluster: Certified,
                                                               join: Join) -> None:
    host = join("web")
    host.stop()
    state = host.root / "state"
    wait_for("its end", lambda: not (state / "supervisor.pid").exists())
    saved, renewal = state / "proven-connection", state / "proven-connection.renewal"
    saved.rename(renewal)
    saved.mkdir()  # unlink fails even for root
    failure = f"{saved}: can't be deleted"
    left = host.leave()
    assert left.returncode == 0 and failure in left.stderr, left
    assert not renewal.exists() and not (state / "last-working.conf").exists()

    joined = host.join(cluster.token())
    assert joined.returncode == 1 and failure in joined.stderr, joined
    saved.rmdir()
    assert host.join(cluster.token()).returncode == 0
    host.start()
    wait_for("its saved settings", saved.exists)
