"""Large downloads through `nodelink ssh`, which take the agent's and the client's fast paths."""

import hashlib
import random
import socket
import subprocess

import pytest
from harness import SLOW
from ssh_helpers import cluster_at_home

SIZE = (26 << 20) + 12345  # more than twice the ring in which the agent holds the output


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with cluster_at_home(tmp_path_factory.mktemp("home"), nodes=1, agents=1) as c:
        yield c


def digest_of_next(connection, size):
    digest = hashlib.sha256()
    while size > 0:
        piece = connection.recv(min(size, 50001))
        assert piece, f"{size} bytes are missing"
        digest.update(piece)
        size -= len(piece)
    return digest.hexdigest()


def test_a_download_is_exact_and_the_command_still_answers_afterwards(cluster, tmp_path):
    data = random.Random(1).randbytes(SIZE)
    (tmp_path / "data").write_bytes(data)
    line = f"cat {tmp_path}/data; read word; echo $word; cat {tmp_path}/data >&2"
    ours, theirs = socket.socketpair()
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32768)  # less than one chunk
    ours.settimeout(60 * SLOW)
    with ours, theirs, open(tmp_path / "errors", "wb") as errors, subprocess.Popen(
            [cluster.bin / "nodelink-ssh", "a1", line], env=cluster.env, stdin=theirs,
            stdout=theirs, stderr=errors) as process:
        try:
            # The end of the data must arrive although the command writes nothing more.
            assert digest_of_next(ours, SIZE) == hashlib.sha256(data).hexdigest()
            ours.sendall(b"hello\n")
            assert digest_of_next(ours, 6) == hashlib.sha256(b"hello\n").hexdigest()
            assert process.wait(timeout=60 * SLOW) == 0
        finally:
            process.kill()
    assert (tmp_path / "errors").read_bytes().count(data) == 1
