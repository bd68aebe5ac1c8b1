"""`nodelink forward`: connections to ports and sockets of a host, all of them on loopback."""

import contextlib
import http.server
import os
import resource
import socket
import struct
import subprocess
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import ROOT, SLOW, new_id, wait_for
from ssh_helpers import (
    ask, assert_nothing_is_kept, cluster_at_home, connect, forwarding, no_fault, node_killed,
    read_all, reverse, run, running, serving, streams, succeeds)

sys.path.insert(0, str(ROOT / "tests/bench"))


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def cluster(home):
    targets = f"forward-targets=loopback,{home}/allowed"
    with cluster_at_home(home, nodes=3, agents=1, agent_sets=[targets]) as c:
        yield c


def test_ports_and_sockets_carry_many_connections(cluster, home, tmp_path):
    marker, local = new_id("data").encode(), tmp_path / "local"
    with serving(reverse) as (_, port), serving(reverse, home / "allowed"):
        specs = (f"0:localhost:{port}", f"{local}:{home}/allowed", f"127.0.0.1:0:{home}/allowed")
        with forwarding(cluster, *specs) as (*addresses, _), ThreadPoolExecutor(6) as pool:
            assert local.stat().st_mode & 0o777 == 0o600
            sent = [marker + os.urandom(n * 70_000) for n in range(6)]
            assert list(pool.map(ask, addresses * 2, sent)) == [data[::-1] for data in sent]
    assert_nothing_is_kept(cluster, marker)
    assert not local.exists() and cluster.json("task", "list") == []
    assert streams(cluster, "forward")[0]["cmd"].startswith("(connect) ")


def test_the_target_can_close_its_direction_first(cluster):
    heard = []

    def greet_then_listen(connection):
        connection.sendall(b"hello")
        connection.shutdown(socket.SHUT_WR)
        heard.append(read_all(connection))

    with serving(greet_then_listen) as (_, port):
        with forwarding(cluster, f"0:127.0.0.1:{port}") as (address, _):
            with connect(address) as connection:
                assert read_all(connection) == b"hello"
                connection.sendall(b"still open")
            assert wait_for("the target", lambda: heard) == [b"still open"]


def test_a_failure_resets_both_ends(cluster):
    ends = []

    def listen(connection):
        connection.sendall(b"!")
        try:
            ends.append(read_all(connection))
        except ConnectionResetError as error:
            ends.append(error)

    with serving(listen) as (_, port), forwarding(cluster, f"0:localhost:{port}") as (address, _):
        with connect(address) as connection, pytest.raises(ConnectionResetError):
            connection.recv(1)
            cluster.nl("task", "cancel", streams(cluster, "forward")[0]["id"])
            read_all(connection)
        assert isinstance(wait_for("the target", lambda: ends)[0], ConnectionResetError)


@contextlib.contextmanager
def pairs(cluster, **more):
    """Yields a function that opens a forwarded connection and returns both of its ends."""
    with socket.create_server(("127.0.0.1", 0)) as server, contextlib.ExitStack() as stack:
        def pair():
            near = stack.enter_context(connect(address))
            far = stack.enter_context(server.accept()[0])
            far.settimeout(60 * SLOW)
            return near, far

        server.settimeout(60 * SLOW)
        with forwarding(cluster, f"0:127.0.0.1:{server.getsockname()[1]}", **more) as (address, _):
            yield pair
        wait_for("the tunnel to end", lambda: not cluster.open_work())


def test_a_thousand_connections_share_one_task(cluster):
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    before = len(streams(cluster, "forward"))
    with pairs(cluster) as pair:
        ends = [pair() for _ in range(1000)]
        for sender in (0, 1):
            for n, both in enumerate(ends):
                both[sender].sendall(b"%d" % n)
                both[sender].shutdown(socket.SHUT_WR)
            assert [int(read_all(both[1 - sender])) for both in ends] == list(range(1000))
    assert len(streams(cluster, "forward")) == before + 1


def test_connections_beyond_the_limit_wait(cluster):
    with serving(reverse) as (_, port), contextlib.ExitStack() as stack:
        address, _ = stack.enter_context(
            forwarding(cluster, f"0:localhost:{port}", wrapper=["prlimit", "--nofile=132"]))
        connections = [stack.enter_context(connect(address)) for _ in range(150)]
        for connection in connections:
            connection.sendall(b"ab")
            connection.shutdown(socket.SHUT_WR)
        assert {read_all(connection) for connection in connections} == {b"ba"}


@pytest.mark.parametrize("sender", [0, 1])
def test_a_stalled_or_reset_connection_does_not_affect_others(cluster, sender):
    data = os.urandom(32 << 20)
    with pairs(cluster) as pair, ThreadPoolExecutor(1) as pool:
        stalled, sent = pair(), 0
        stalled[sender].settimeout(0.3)
        with pytest.raises(TimeoutError):
            while sent < len(data):
                sent += stalled[sender].send(data[sent : sent + 65536])
        other = pair()
        other[sender].sendall(b"!")
        assert other[1 - sender].recv(1) == b"!"
        other[sender].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        other[sender].close()
        with pytest.raises(ConnectionResetError):
            other[1 - sender].recv(1)
        received = pool.submit(read_all, stalled[1 - sender])
        stalled[sender].settimeout(60 * SLOW)
        stalled[sender].sendall(data[sent:])
        stalled[sender].close()
        assert hash(received.result()) == hash(data)


@pytest.mark.parametrize("name, said", [("allowed", "refused"), ("other", "forward-targets")])
def test_failing_connections_are_reset_and_cost_few_tasks(cluster, home, name, said):
    before = len(streams(cluster, "forward"))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        target = f"127.0.0.1:{closed.getsockname()[1]}" if name == "allowed" else home / name
        with forwarding(cluster, f"0:{target}") as (address, process):
            for _ in range(30):
                with pytest.raises(ConnectionResetError), connect(address) as connection:
                    connection.recv(1)
            assert said in process.stderr.readline()
    assert len(streams(cluster, "forward")) < before + 10


def test_a_tunnel_is_replaced_and_ends_with_the_permission(cluster):
    for command in (["role", "add", "port", "-v", "forward"],
                    ["user", "add", "p", "--role", "port"]):
        assert cluster.nl(*command).returncode == 0
    env = {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", "p").stdout.strip()}
    with pairs(cluster, env=env) as pair:
        near, _ = pair()
        cluster.nl("task", "cancel", streams(cluster, "forward")[0]["id"])
        with pytest.raises(ConnectionResetError):
            near.recv(1)
        pair()
    with pairs(cluster, env=env) as pair:
        near, _ = pair()
        done = cluster.nl("role", "add", "port", "-v", "forward", "--forward-to", "localhost:1")
        assert done.returncode == 0, done.stderr
        with pytest.raises(ConnectionResetError):
            near.recv(1)
        cluster.nl("task", "cancel", streams(cluster, "forward")[0]["id"])


def test_the_role_and_the_agent_both_limit_the_targets(cluster, home):
    def user(name, *role):
        for command in (["role", "add", name, *role], ["user", "add", name, "--role", name]):
            assert cluster.nl(*command).returncode == 0
        return {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", name).stdout.strip()}

    def refusal(env, target):
        done = run(cluster, "nodelink", "forward", "a1", "--stdio", target, env=env)
        assert done.returncode == 255 and not done.stdout
        return done.stderr.decode()

    with serving(reverse) as (_, port):
        target = f"localhost:{port}"
        tunnel = user("tunnel", "--verb", "forward", "--forward-to", target)
        command = ["nodelink", "forward", "a1", "--stdio", target]
        assert succeeds(cluster, *command, env=tunnel, input=b"ab") == b"ba"
        assert "does not allow the target" in refusal(tunnel, f"127.0.0.1:{port}")
        assert run(cluster, "nodelink", "ssh", "a1", "true", env=tunnel).returncode == 255
    assert "Connection refused" in refusal(tunnel, target)
    assert "does not allow the target" in refusal(user("any", "-v", "forward"), f"{home}/allowed")
    assert "forward-targets" in refusal({}, f"{home}/other")
    runner = user("runner", "--verb", "run,shell")
    assert "lacks forward" in refusal(runner, target)
    assert "lacks forward" in cluster.nl("forward", "a1", "-L", f"0:{target}", env=runner).stderr
    assert f"connect {target}" in cluster.nl("audit").stdout
    assert cluster.nl("role", "add", "r", "-v", "run", "--forward-to", target).returncode == 1
    assert cluster.nl("role", "add", "r", "-v", "forward", "--forward-to", "a*:1").returncode == 1


@pytest.mark.parametrize("fault", [no_fault, node_killed])
def test_a_download_is_exact(cluster, fault):
    marker, killed = new_id("data").encode(), threading.Event()
    body = marker + os.urandom(8 << 20) + marker

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + body[: 4 << 20])
            killed.wait(120 * SLOW)
            self.wfile.write(body[4 << 20 :])

    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as (_, port):
        with forwarding(cluster, f"0:localhost:{port}") as (address, _):
            with opener.open(f"http://{address}/", timeout=60 * SLOW) as response:
                first = response.read(100_000)
                with fault(cluster, "a1"):
                    killed.set()
                    assert first + response.read() == body
    assert_nothing_is_kept(cluster, marker)


@pytest.mark.parametrize("fault", [no_fault, node_killed])
def test_ssh_itself_connects_with_the_printed_configuration(cluster, tmp_path, fault):
    from benchmark import Sshd

    data = os.urandom(4 << 20)
    with Sshd(tmp_path / "ssh") as sshd:
        config = tmp_path / "config"
        settings = sshd.config.read_text().replace("host*", "a1").replace("HostName", "#")
        config.write_text(cluster.nl("ssh-config").stdout + settings)
        with subprocess.Popen(["ssh", "-F", config, "a1", "cat; exit 7"], env=cluster.env,
                              bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as ssh:
            ssh.stdin.write(b"1")
            assert ssh.stdout.read(1) == b"1"
            with fault(cluster, "a1"):
                assert ssh.communicate(data, timeout=60 * SLOW)[0] == data
        assert ssh.returncode == 7
    # Check that no node stored the forwarded data. Search for the SSH greeting, because the rest of
    # the connection is encrypted.
    assert_nothing_is_kept(cluster, b"SSH-2.0-OpenSSH")
