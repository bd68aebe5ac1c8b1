"""The part of scripts/bench-peers that compares `nodelink forward` with `ssh -L`."""

import contextlib
import functools
import glob
import os
import re
import resource
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

from benchmark import Sshd, free_port, wait_for
from streams import in_turns, median_ratio

RESPONSE = b"HTTP/1.0 200 OK\r\n\r\nhello"
WEB_SERVER = f"""
import asyncio, sys
class Page(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport
    def data_received(self, _):
        self.transport.write({RESPONSE!r})
        self.transport.close()
loop = asyncio.new_event_loop()
loop.run_until_complete(loop.create_server(Page, "127.0.0.1", int(sys.argv[1]), backlog=4096))
loop.run_forever()
"""


@contextlib.contextmanager
def listening(command: Callable[[int], list[Any]], **options: Any) -> Iterator[int]:
    """Runs command(port) until the block ends. The context's value is the port."""
    def accepts() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port = free_port()
    with subprocess.Popen(command(port), stdout=subprocess.DEVNULL, **options) as process:
        try:
            wait_for(f"port {port}", accepts)
            yield port
        finally:
            process.terminate()


@contextlib.contextmanager
def postgres(programs: str) -> Iterator[int]:
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(dir="/tmp") as data:
        shutil.chown(data, user or os.geteuid())
        subprocess.run([f"{programs}/initdb", "-N", "-U", "postgres", data], user=user, cwd=data,
                       check=True, capture_output=True)
        server = [f"{programs}/postgres", "-F", "-D", data, "-k", data, "-h", "127.0.0.1"]
        with listening(lambda port: [*server, f"-p{port}"], user=user, cwd=data,
                       stderr=subprocess.DEVNULL) as port:
            wait_for("pgbench's tables", lambda: pgbench(port, "-i").returncode == 0)
            yield port


def pgbench(port: int, *flags: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["pgbench", "-h127.0.0.1", f"-p{port}", "-Upostgres", *flags, "postgres"],
                          capture_output=True, text=True)


def query_ms(clients: int, port: int) -> float:
    done = pgbench(port, "-n", "-S", f"-c{clients}", "-t1000")
    done.check_returncode()
    return float(re.findall(r"latency average = ([\d.]+)", done.stdout)[0])


def requests_ms(count: int, port: int) -> float:
    """Returns the milliseconds that `count` HTTP requests take, each on its own connection. A
    connection reset raises an exception."""
    start = time.monotonic()
    connections = [socket.create_connection(("127.0.0.1", port), 60) for _ in range(count)]
    for connection in connections:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
    for connection in connections:
        with connection, connection.makefile("rb") as response:
            assert response.read() == RESPONSE
    return 1000 * (time.monotonic() - start)


def forwarding(peers: Any) -> None:
    peers.need("ssh", "pgbench")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        sshd = stack.enter_context(Sshd(peers.dir / "forward-ssh"))
        cluster = stack.enter_context(peers.cluster(agents=1, tls=True))

        def forward(target: int) -> dict[str, int]:
            def command(side: str, port: int) -> list[Any]:
                flags = ["-L", f"127.0.0.1:{port}:127.0.0.1:{target}"]
                if side == "ssh":  # ssh turns off Nagle's algorithm only if it has a terminal
                    return sshd.command(*flags, "-ntt", "sleep 3600")
                return [cluster.bin / "nodelink", "forward", "a1", *flags]

            return {side: stack.enter_context(
                listening(functools.partial(command, side), env=cluster.env))
                for side in ("nodelink", "ssh")}

        def compare(name: str, measure: Callable[[int, int], float], count: int,
                    ports: dict[str, int], rounds: int, limit: int = 0) -> None:
            times = in_turns(rounds, {side: functools.partial(measure, count, port)
                                      for side, port in ports.items()})
            for side, values in times.items():
                peers.note(f"{name}, {side}", statistics.median(values), unit=" ms")
            peers.note(f"{name}, time relative to ssh", median_ratio(*times.values()),
                       (limit, True) if limit else None)

        rounds = peers.o.rounds
        web = forward(stack.enter_context(
            listening(lambda port: [sys.executable, "-c", WEB_SERVER, str(port)])))
        compare("one request", requests_ms, 1, web, 10 * rounds)
        compare("260 requests at once", requests_ms, 260, web, rounds, 3)
        peers.note("1,000 requests at once, none reset", requests_ms(1000, web["nodelink"]),
                   unit=" ms")
        database = forward(stack.enter_context(
            postgres(max(glob.glob("/usr/lib/postgresql/*/bin")))))
        for clients in (1, 8):
            compare(f"pgbench -S -c{clients}", query_ms, clients, database, rounds, 2)
