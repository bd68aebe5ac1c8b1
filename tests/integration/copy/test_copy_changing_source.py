"""A source that changes during a copy (P16). Each test holds the process that reads the source in
the middle of the file. A preloaded library holds the client, and a full pipe holds the agent."""

import concurrent.futures
import contextlib
import fcntl
import http.client
import json
import os
import pathlib
import random
import signal
import ssl
import subprocess
import urllib.parse

import pytest

from harness import Cluster, preload, sha256, wait_for
from http_client import Api

SMALL = 700_000
LARGE = 2 << 20  # more than the pipe of a task can hold
RESUMED = 9 << 20
OLD = b"the good old file\n"
CHANGED = b"it was changed while it was read"

# The first read at or after the offset $HOLD_AT creates the file $HELD, and waits until it is gone.
GATE = r"""
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *data, size_t len, off64_t offset) {
    static int done;
    if (!done && offset >= atoll(getenv("HOLD_AT"))) {
        done = 1;
        close(creat(getenv("HELD"), 0600));
        while (access(getenv("HELD"), F_OK) == 0) {
            usleep(2000);
        }
    }
    return syscall(SYS_pread64, fd, data, len, offset);
}

ssize_t pread(int fd, void *data, size_t len, off_t offset) {
    return pread64(fd, data, len, offset);
}
"""

HARMFUL = ["truncate", "rewrite_with_old_mtime", "rewrite_longer"]
CHANGES = ["truncate", "rewrite_with_old_mtime", "grow", "replace", "delete"]
ALL_CHANGES = CHANGES + ["rewrite_longer", "grow_with_new_end"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=2) as c:
        yield c


@pytest.fixture(scope="module")
def gate(tmp_path_factory):
    return preload(tmp_path_factory.mktemp("gate"), GATE)


def find_sender(path):
    """Returns the /proc directory of the agent's process that sends this path."""
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            argv = (process / "cmdline").read_bytes().split(b"\0")
            if b"send" in argv and os.fsencode(path) in argv:
                return process
    raise AssertionError(f"no process sends {path}")


def proc_number(file, key):
    return int(file.read_text().split(f"{key}:")[1].split()[0])


class Files:
    """A source, and a target that has old content. `expected` is what a successful copy yields."""

    def __init__(self, folder, change, size, sparse=False):
        self.change, self.size, self.random = change, size, random.Random(change)
        self.source, self.target = folder / "from" / "app", folder / "to" / "app"
        self.source.parent.mkdir()
        self.target.parent.mkdir()
        self.target.write_bytes(OLD)
        with open(self.source, "wb") as file:
            file.write(self.content(size // 4))
            file.seek(size * 3 // 4 if sparse else size // 4)
            file.write(self.content(size - file.tell()))
        self.expected = self.source.read_bytes()
        self.held = folder / "held"

    def content(self, size):
        return (self.random.randbytes(100_003) * (size // 100_003 + 1))[:size]

    def change_source(self):
        before = self.source.stat()
        if self.change in ("replace", "delete"):
            self.source.unlink()
            if self.change == "replace":
                self.source.write_bytes(self.content(SMALL))
            return
        with open(self.source, "r+b") as file:
            if self.change == "truncate":
                file.truncate(0)
            elif self.change.startswith("grow"):
                file.seek(self.size if self.change == "grow" else self.size - 1000)
                file.write(self.content(5000))
            else:
                file.write(self.content(self.size + 5000 * (self.change == "rewrite_longer")))
        if self.change == "rewrite_with_old_mtime":
            os.utime(self.source, ns=(before.st_atime_ns, before.st_mtime_ns))
        self.expected = self.source.read_bytes()

    def hold_at(self, gate, offset):
        return dict(gate, HOLD_AT=str(offset), HELD=str(self.held))

    def upload(self, cluster, gate, *args):
        """Runs `nodelink cp`, and changes the source when the client has read most of it."""
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            result = pool.submit(cluster.nl, "cp", *args, text=False,
                                 env=self.hold_at(gate, self.size * 2 // 3))
            try:
                wait_for("the client stops", lambda: self.held.exists() or result.done())
                assert self.held.exists(), result.result()
                self.change_source()
            finally:
                self.held.unlink(missing_ok=True)
            return result.result()

    def download(self, request):
        """Calls `request`, and changes the source when the agent has read a part of it. A lease
        delays the sender's open() until the supervisor, which empties its pipe, is stopped."""
        with concurrent.futures.ThreadPoolExecutor(1) as pool, open(self.source) as lease:
            fcntl.fcntl(lease, fcntl.F_SETSIG, signal.SIGURG)  # ignored, unlike SIGIO
            fcntl.fcntl(lease, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            result = pool.submit(request)
            wait_for("the open", lambda: fcntl.fcntl(lease, fcntl.F_GETLEASE) != fcntl.F_WRLCK)
            sender = find_sender(self.source)
            keeper = proc_number(sender / "status", "PPid")
            supervisor = proc_number(sender.parent / f"{keeper}/status", "PPid")
            before = proc_number(sender / "io", "rchar")
            os.kill(supervisor, signal.SIGSTOP)
            try:
                fcntl.fcntl(lease, fcntl.F_SETLEASE, fcntl.F_UNLCK)
                # Smaller reads may be of other files, such as the user database.
                wait_for("the first read",
                         lambda: proc_number(sender / "io", "rchar") >= before + 32768)
                assert proc_number(sender / "io", "rchar") - before < self.size
                self.change_source()
            finally:
                os.kill(supervisor, signal.SIGCONT)
            return result.result()

    def check(self, r, target=None):
        target = target or self.target
        if self.change in HARMFUL:
            assert r.returncode == 1 and CHANGED in r.stderr, r.stderr
            assert b"the existing file was kept" in r.stderr
            assert target.read_bytes() == OLD
        else:
            assert r.returncode == 0, r.stderr
            assert sha256(target.read_bytes()) == sha256(self.expected)
        assert not list(target.parent.glob(".*nodelink*"))


@pytest.mark.parametrize("change", ALL_CHANGES)
@pytest.mark.parametrize("kind", ["file", "sparse", "many_hosts"])
def test_upload(cluster, gate, tmp_path, kind, change):
    """P16: the target is the old file or one version of the source, as the exit code reports."""
    f = Files(tmp_path, change, SMALL, sparse=kind == "sparse")
    hosts = "a1,a2" if kind == "many_hosts" else "a1"
    f.check(f.upload(cluster, gate, f.source, f"{hosts}:{f.target}"))


@pytest.mark.parametrize("change", CHANGES)
def test_upload_of_a_tree(cluster, gate, tmp_path, change):
    """P16: the other files of the tree are copied."""
    f = Files(tmp_path, change, SMALL)
    (f.source.parent / "other").write_text("other")
    f.check(f.upload(cluster, gate, f"{f.source.parent}/.", f"a1:{f.target.parent}"))
    assert (f.target.parent / "other").read_text() == "other"


@pytest.mark.parametrize("change", CHANGES)
def test_resumed_upload(cluster, gate, tmp_path, change):
    """P16: the source changes after the second copy has verified what the first one left."""
    f = Files(tmp_path, change, RESUMED)
    args = (f.source, f"a1:{f.target}")
    with subprocess.Popen([cluster.bin / "nodelink", "cp", *args], stdin=subprocess.DEVNULL,
                          env=dict(cluster.env, **f.hold_at(gate, 5 << 20))) as first:
        try:
            wait_for("a checkpoint", lambda: f.held.exists() and any(
                p.stat().st_size > 4400_000 for p in f.target.parent.glob(".app.nodelink-*")))
        finally:
            first.kill()
    f.held.unlink()
    r = f.upload(cluster, gate, "-o", "json", *args)
    assert json.loads(r.stdout)["resumed"] > 4400_000
    f.check(r)


def download(cluster, files, *args):
    return files.download(lambda: cluster.nl("cp", *args, text=False))


@pytest.mark.parametrize("change", CHANGES)
def test_download(cluster, tmp_path, change):
    """P16."""
    f = Files(tmp_path, change, LARGE)
    f.check(download(cluster, f, f"a1:{f.source}", f.target))


@pytest.mark.parametrize("change", CHANGES)
def test_download_from_a_selector(cluster, tmp_path, change):
    """P16: a selector makes the download a run, with a directory for each host."""
    f = Files(tmp_path, change, LARGE)
    target = f.target.parent / "a1" / "app"
    target.parent.mkdir()
    target.write_bytes(OLD)
    f.check(download(cluster, f, f"a[1]:{f.source}", f"{f.target.parent}/"), target)


@pytest.mark.parametrize("change", CHANGES)
def test_download_to_standard_output(cluster, tmp_path, change):
    f = Files(tmp_path, change, LARGE)
    r = download(cluster, f, f"a1:{f.source}", "-")
    if change in HARMFUL:
        assert r.returncode == 1 and CHANGED in r.stderr and b"do not use the output" in r.stderr
    else:
        assert r.returncode == 0, r.stderr
        assert sha256(r.stdout) == sha256(f.expected)


def route(path, **query):
    return f"/v1/agents/a1/files?{urllib.parse.urlencode(dict(query, path=path))}"


def http_download(cluster, files, **query):
    return files.download(lambda: Api(cluster, "n1").get(route(files.source, **query)))


@pytest.mark.parametrize("change", CHANGES)
def test_http_download(cluster, tmp_path, change):
    f = Files(tmp_path, change, LARGE)
    if change in HARMFUL:
        with pytest.raises((http.client.IncompleteRead, ConnectionError, ssl.SSLError)):
            http_download(cluster, f)
    else:
        reply = http_download(cluster, f)
        assert (reply.status, sha256(reply.body)) == (200, sha256(f.expected))


@pytest.mark.parametrize("change", CHANGES)
def test_http_tree(cluster, tmp_path, change):
    """P16: a downloaded stream carries the failure to the host that receives it."""
    f = Files(tmp_path, change, LARGE)
    stream = http_download(cluster, f, format="tree").body
    reply = Api(cluster, "n1").ask("PUT", route(f.target, format="tree"), stream)
    if change in HARMFUL:
        assert reply.status >= 400 and CHANGED in reply.body, reply.body
        assert f.target.read_bytes() == OLD
    else:
        assert reply.status == 201, reply.body
        assert sha256(f.target.read_bytes()) == sha256(f.expected)
