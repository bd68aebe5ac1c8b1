"""What the tests of `nodelink ssh` and `nodelink forward` share."""

import contextlib
import os
import signal
import socket
import socketserver
import subprocess
import threading

from harness import BIN, DEFAULT_SIGNALS, SLOW, Cluster, wait_for


@contextlib.contextmanager
def cluster_at_home(home, shell="/bin/sh", **settings):
    """Yields a cluster whose agents have `home` as their home directory, with nodelink-ssh on the
    PATH."""
    cluster = Cluster(**settings)
    cluster.env.update(HOME=str(home), SHELL=shell, PATH=f"{BIN}:{os.environ['PATH']}")
    with cluster:
        yield cluster


def run(cluster, *command, env=None, input=b"", **more):
    return subprocess.run(
        list(map(str, command)), env=dict(cluster.env, **(env or {})), input=input,
        capture_output=True, timeout=120 * SLOW, **more)


def succeeds(cluster, *command, **more):
    done = run(cluster, *command, **more)
    assert done.returncode == 0, (done.stdout[-2000:], done.stderr[-2000:])
    return done.stdout


def streams(cluster, kind, *flags):
    return cluster.json("task", "list", "--label", f"stream={kind}", *flags)


def no_fault(cluster, agent):
    return contextlib.nullcontext()


@contextlib.contextmanager
def node_killed(cluster, agent):
    """Kills the node that the agent is connected to, and restarts it when the block ends."""
    node = cluster.owner(agent)
    cluster.kill(node)
    try:
        yield
    finally:
        cluster.start(node)
        cluster.wait_healthy()


def assert_nothing_is_kept(cluster, marker):
    """Asserts that no task is still open, and that no node has stored the marker on disk."""
    wait_for("the streams to end", lambda: not cluster.open_work())
    searched = 0
    for node in cluster.config()["nodes"]:
        for folder, _, names in os.walk(node["dir"]):
            for name in names:
                with contextlib.suppress(FileNotFoundError), open(f"{folder}/{name}", "rb") as file:
                    assert marker not in file.read(), f"{folder}/{name}"
                    searched += 1
    assert searched > 0


@contextlib.contextmanager
def running(server):
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, args=(0.05,)).start()
    with server:
        try:
            yield server.server_address
        finally:
            server.shutdown()


def serving(handle, path=None):
    """Calls handle(socket) for each connection. The context's value is the address."""
    kind = socketserver.ThreadingUnixStreamServer if path else socketserver.ThreadingTCPServer

    class Server(kind):
        request_queue_size = 2048

    return running(Server(str(path) if path else ("127.0.0.1", 0), lambda s, *_: handle(s)))


def read_all(connection):
    return b"".join(iter(lambda: connection.recv(1 << 20), b""))


def reverse(connection):
    connection.sendall(read_all(connection)[::-1])


@contextlib.contextmanager
def forwarding(cluster, *specs, env=None, wrapper=()):
    """Runs `nodelink forward`. Yields the local address of each -L flag, followed by the
    process."""
    flags = [word for spec in specs for word in ("-L", spec)]
    with subprocess.Popen([*wrapper, "nodelink", "forward", "a1", *flags],
                          env=cluster.env | (env or {}), stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True) as process:
        try:
            lines = [process.stdout.readline() for _ in specs]
            assert all(lines), process.stderr.read()
            yield [line.split()[1] for line in lines] + [process]
        finally:
            process.terminate()
            said = process.communicate(timeout=60 * SLOW)[1]
    assert process.returncode == 128 + signal.SIGTERM and "Sanitizer" not in said, said


def connect(address):
    host, _, port = address.rpartition(":")
    connection = socket.socket(socket.AF_INET if host else socket.AF_UNIX)
    connection.settimeout(60 * SLOW)
    connection.connect((host, int(port)) if host else address)
    return connection


def ask(address, data):
    with connect(address) as connection:
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        return read_all(connection)


def start_cat(cluster, *command):
    process = subprocess.Popen(
        [*DEFAULT_SIGNALS, *command], env=cluster.env, bufsize=0,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    process.stdin.write(b"x")
    assert process.stdout.read(1) == b"x"
    return process
