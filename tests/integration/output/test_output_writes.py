"""How `run` on many hosts writes prefixed lines."""

import select
import socket
import subprocess

from harness import Cluster


def test_lines_share_a_write_that_a_pipe_cannot_split() -> None:
    """A packet socket keeps the boundaries of the writes."""
    reader, writer = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with Cluster(nodes=1, agents=2) as cluster, reader:
        with writer:
            command = [cluster.bin / "nodelink", "run", "--all", "--",
                       "seq 20000; printf '%05000d\\nend' 0"]
            client = subprocess.Popen(command, env=cluster.env, stdin=subprocess.DEVNULL,
                                      stdout=writer)
        reader.settimeout(180)
        writes = list(iter(lambda: reader.recv(1 << 16), b""))
        client.wait()
    assert client.returncode == 0
    lines = b"".join(writes).decode().splitlines()
    for prefix in ("a1 | ", "a2 | "):
        own = [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]
        assert own == [*map(str, range(1, 20001)), "0" * 5000, "end"]
    assert len(lines) == 40004 and len(writes) < 1000
    assert all(w.endswith(b"\n") and (len(w) <= select.PIPE_BUF or w.count(b"\n") == 1)
               for w in writes)
