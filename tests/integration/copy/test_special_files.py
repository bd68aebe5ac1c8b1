"""No command replaces a FIFO, a device or a link to a file descriptor. The tests create these
special files in a temporary folder. tests/unit/base/test_outfile.c covers the rules in detail."""

import os
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import SLOW, Cluster

BACKUP, GZIP, TEXT = b"nodelink", b"\x1f\x8b", b"copied text"
COMMANDS = {
    "backup": (["backup"], BACKUP),
    "debug": (["debug", "--settings", "empty.conf", "--output"], GZIP),
    "cp": (["cp", "a1:{folder}/source"], TEXT),
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


def write_to(cluster, folder, name, target, stdout=subprocess.PIPE):
    """Runs the named command with `target` as its output file. Returns the expected first bytes."""
    (folder / "source").write_bytes(TEXT)
    (folder / "empty.conf").touch()
    words, start = COMMANDS[name]
    r = subprocess.run(
        [cluster.bin / "nodelink", *(word.format(folder=folder) for word in words), target],
        cwd=folder,
        env=cluster.env,
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=subprocess.PIPE,
        timeout=60 * SLOW,
    )
    assert r.returncode == 0, r.stderr
    return start


@pytest.mark.parametrize("name", COMMANDS)
def test_a_fifo_receives_the_output(cluster, tmp_path, name):
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    reader = open(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb")
    os.set_blocking(reader.fileno(), True)
    with reader, ThreadPoolExecutor(1) as pool:
        # Keep the FIFO open, so that the reader sees EOF only after the command has ended.
        with open(fifo, "wb"):
            received = pool.submit(reader.read)
            start = write_to(cluster, tmp_path, name, fifo)
        assert received.result().startswith(start)
    assert fifo.is_fifo()


@pytest.mark.parametrize("name", COMMANDS)
def test_a_link_to_standard_output(cluster, tmp_path, name):
    """The output file is a link to /proc/self/fd/1, like /dev/stdout. The command must not mix its
    summary into the data."""
    (tmp_path / "stdout").symlink_to("/proc/self/fd/1")
    (tmp_path / "redirected").write_bytes(b"before ")
    with open(tmp_path / "redirected", "ab") as redirected:
        start = write_to(cluster, tmp_path, name, tmp_path / "stdout", stdout=redirected)
    data = (tmp_path / "redirected").read_bytes()
    assert data.startswith(b"before " + start) and str(tmp_path / "stdout").encode() not in data
    assert (tmp_path / "stdout").is_symlink()


def test_devices(cluster, tmp_path):
    try:
        os.mknod(tmp_path / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
        os.mknod(tmp_path / "full", stat.S_IFCHR | 0o600, os.makedev(1, 7))
        (tmp_path / "null").write_text("x")
    except PermissionError:
        pytest.skip("needs root and a file system that allows devices")
    for name in ("backup", "cp"):
        write_to(cluster, tmp_path, name, tmp_path / "null")
    for args in (["backup"], ["cp", f"a1:{tmp_path}/source"]):
        r = cluster.nl(*args, tmp_path / "full")
        assert r.returncode == 1 and "No space left on device" in r.stderr
    r = cluster.nl("cp", tmp_path / "source", f"a1:{tmp_path}/null")
    assert r.returncode == 1 and "device" in r.stderr
    assert (tmp_path / "null").is_char_device() and (tmp_path / "full").is_char_device()


def test_names_that_the_program_chooses(cluster, tmp_path):
    names = ["a1", "a1@partial", "a1@stderr"]
    for name in names:
        os.mkfifo(tmp_path / name)
    r = cluster.nl("run", "--all", "--output-dir", tmp_path, "--", "echo text")
    assert r.returncode != 0 and "a1" in r.stderr
    assert sorted(p.name for p in tmp_path.iterdir() if p.is_fifo()) == names
