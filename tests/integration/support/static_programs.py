"""Helpers for the statically linked programs, and root file systems that simulate hosts of other
distributions."""

import contextlib
import fcntl
import functools
import json
import os
import shutil
import signal
import socket
import socketserver
import struct
import subprocess
import tempfile
import threading

import pytest
from harness import BIN, ROOT, SLOW
from prometheus import fetch

STATIC = BIN.parent / "static"
PROGRAMS = ("nodelink", "nodelink-agent", "nodelink-docker")


def output(*argv, **options):
    r = subprocess.run(list(map(str, argv)), capture_output=True, text=True, **options)
    assert r.returncode == 0, f"{argv}: {r.stdout}{r.stderr}"
    return r.stdout


def query_rpm(*args):
    with tempfile.TemporaryDirectory() as database:  # rpm's default database is in the user's home
        return output("rpm", "--dbpath", database, "--query", "--package", *args)


@functools.cache
def link():
    """Links the static programs, under the lock of scripts/build."""
    with open(f"{BIN.parent}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        output("cmake", "--build", BIN.parent, "--target", "static_programs")


def bin_directory(directory):
    """Fills a directory for Cluster.bin with the static programs and the normal node."""
    link()
    for program in PROGRAMS:
        shutil.copy(STATIC / program, directory)
    (directory / "nodelinkd").symlink_to(BIN / "nodelinkd")
    return directory


def check_metrics_endpoint(port):
    status, text = fetch(f"127.0.0.1:{port}", "/metrics")
    assert status == 200 and "\nnodelink_agent_connected 1\n" in text
    # libmicrohttpd rejects the invalid HTTP version before nodelink sees the request. nodelink
    # overrides the library's error function, so the reply must still be JSON.
    with socket.create_connection(("127.0.0.1", port), timeout=30 * SLOW) as connection:
        connection.sendall(b"GET /metrics HTTP/9.9\r\n\r\n")
        head, body = connection.makefile("rb").read().split(b"\r\n\r\n")
    assert b" 505 " in head and "HTTP version" in json.loads(body)["error"]["message"]


# ---- roots ---------------------------------------------------------------------------

ENTER = """
cd "$0"
mount -t proc proc proc
for device in null urandom; do mount --bind /dev/$device dev/$device; done
exec chroot . "$@"
"""
NAMESPACES = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]


@functools.cache
def roots_impossible():
    """The reason why this machine cannot run programs in another root, or an empty string."""
    if os.geteuid() != 0:
        return "not root"
    trial = [*NAMESPACES, "--mount-proc", "true"]
    return subprocess.run(trial, capture_output=True, text=True).stderr.strip()


class Root:
    """A root file system that holds busybox and the unpacked archives. Its programs share this
    machine's network."""

    def __init__(self, path, archives):
        self.path = path
        for name in ("bin", "dev", "etc", "proc", "tmp", "usr/bin", "usr/local"):
            (path / name).mkdir(parents=True)
        (path / "tmp").chmod(0o1777)
        for device in ("null", "urandom"):
            (path / "dev" / device).touch()
        shutil.copy(shutil.which("busybox"), path / "bin")
        for name in set(output("busybox", "--list").split()) - {"busybox"}:
            (path / "bin" / name).symlink_to("busybox")
        for archive in archives:
            output("tar", "-C", path / "usr/local", "-xzf", archive)

    def write(self, name, text, mode=0o644):
        file = self.path / name.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def command(self, *argv, env=None):
        variables = {"PATH": "/usr/local/bin:/usr/bin:/bin", **(env or {})}
        assignments = [f"{name}={value}" for name, value in variables.items()]
        return [*NAMESPACES, "sh", "-ec", ENTER, self.path, "/bin/env", "-i", *assignments, *argv]

    def run(self, *argv, env=None):
        return output(*self.command(*argv, env=env), timeout=60 * SLOW, stdin=subprocess.DEVNULL)

    @contextlib.contextmanager
    def running(self, *argv, env=None, under=()):
        """Runs the command for the duration of the block, then ends all processes that it
        started."""
        command = [*under, *self.command(*argv, env=env)]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def old_glibc():
    """Returns the files of glibc 2.28, as in RHEL 8, from conda-forge. Skips the test if they are
    unavailable."""
    prefix = ROOT / ".deps/glibc-2.28"
    files = prefix / "x86_64-conda-linux-gnu/sysroot"
    if os.uname().machine != "x86_64":
        pytest.skip("the glibc 2.28 package is for x86-64")
    if not (prefix / "complete").exists():
        if not shutil.which("micromamba"):
            pytest.skip("micromamba is not installed, so glibc 2.28 cannot be downloaded")
        shutil.rmtree(prefix, ignore_errors=True)
        r = subprocess.run(
            ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--no-deps",
             "--override-channels", "--channel", "conda-forge", "sysroot_linux-64=2.28"],
            capture_output=True, text=True)
        if r.returncode != 0:
            pytest.skip(f"micromamba could not download glibc 2.28: {r.stderr[-300:]}")
        (prefix / "complete").touch()
    return files


# ---- DNS -----------------------------------------------------------------------------


@contextlib.contextmanager
def name_server(name):
    """A DNS server on loopback that resolves one name to 127.0.0.1. Yields its own address."""
    known = b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"

    def handle(request, peer, _):
        query, sock = request
        end = query.index(b"\0", 12) + 1
        question, exists = query[12 : end + 4], query[12:end].lower() == known
        is_ipv4 = exists and query[end : end + 2] == b"\0\1"
        header = query[:2] + struct.pack("!5H", 0x8180 if exists else 0x8183, 1, is_ipv4, 0, 0)
        record = struct.pack("!3HIH4B", 0xC00C, 1, 1, 60, 4, 127, 0, 0, 1)
        sock.sendto(header + question + record * is_ipv4, peer)

    # resolv.conf cannot name a port, so each test process uses another address.
    address = "127.{}.{}.{}".format(*(os.getpid() + (128 << 16)).to_bytes(3, "big"))
    with socketserver.UDPServer((address, 53), handle) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield address
        finally:
            server.shutdown()
