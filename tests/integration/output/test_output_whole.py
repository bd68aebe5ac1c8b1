"""Guarantee P5 (output is byte-exact): tests every way to read output against every fault. Each
reader gets the exact bytes or a report of the loss.

All readers pause at a random offset, the fault happens, and they continue. NL_SEED selects the
data, the offsets and the nodes."""

import base64
import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import random
import shutil
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import BinaryIO

import pytest
from harness import SLOW, Cluster, files_below, new_id, wait_for
from host_disk import MIB, RESERVE, cluster_with_disk, fill
from http_client import Api

SEED = int(os.environ.get("NL_SEED", 1))


@dataclasses.dataclass
class Reader:
    stream: BinaryIO
    complaint: Callable[[], str]  # returns the reader's error or warning, or ""
    resumes: bool = True  # reconnects by itself if its node dies or disconnects it
    decode: Callable[[bytes], bytes] = bytes
    data: bytes = b""
    broken: str = ""  # an HTTP response was aborted before the reader stopped

    def begin(self, size: int) -> None:
        try:
            self.data += self.stream.read(size)
        except (http.client.HTTPException, ConnectionError) as error:
            self.broken = repr(error)

    def finish(self) -> str:
        if self.broken:
            return self.broken
        try:
            self.data = self.decode(self.data + self.stream.read())
        except (http.client.HTTPException, ConnectionError, EOFError) as error:
            return repr(error)
        return self.complaint()


def output_of_events(body: bytes) -> bytes:
    if b"event: gap" in body or b"event: end" not in body:
        raise EOFError("a gap event, or no end event")
    events = [json.loads(line[5:]) for line in body.split(b"\n") if line.startswith(b"data:")]
    return b"".join(e["data"].encode() for e in events if e.get("stream") == "stdout")


class Trial(contextlib.ExitStack):
    def __init__(self, cluster: Cluster, name: str, size: int):
        super().__init__()
        self.cluster, self.random = cluster, random.Random(f"{SEED} {name}")
        text = base64.b64encode(self.random.randbytes(size * 3 // 4 + self.random.randrange(MIB)))
        self.data = b"".join(text[at:at + 4000] + b"\n" for at in range(0, len(text), 4000))
        self.file = cluster.dir / "payload"
        self.file.write_bytes(self.data)
        self.readers: dict[str, Reader] = {}

    def client(self, *args: object) -> Reader:
        """Starts a CLI reader. Lost output must cause a failure, not just a warning."""
        nodes = self.cluster.names()
        addresses = map(self.cluster.addr, self.random.sample(nodes, len(nodes)))
        process = self.enter_context(subprocess.Popen(
            [self.cluster.bin / "nodelink", *map(str, args)],
            env=dict(self.cluster.env, NODELINK_ADDR=",".join(addresses)),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.callback(process.kill)
        deadline = threading.Timer(90 * SLOW, process.kill)
        deadline.start()
        self.callback(deadline.cancel)

        def complaint() -> str:
            errors = process.stderr.read().decode()
            assert process.wait() >= 0, f"{args} hung or crashed: {errors}"
            return errors if process.returncode != 0 else ""

        return Reader(process.stdout, complaint)

    def http(self, path: str) -> Reader:
        api = Api(self.cluster, self.random.choice(self.cluster.names()))
        connection = self.enter_context(contextlib.closing(api.connect(60)))
        connection.request("GET", path, headers=api.headers())
        response = connection.getresponse()
        return Reader(response, lambda: "" if response.status == 200 else "an error", resumes=False)

    def serve(self) -> str:
        """The address of a server that sends the data to one client."""
        server = self.enter_context(socketserver.TCPServer(
            ("127.0.0.1", 0), lambda connection, *_: connection.sendall(self.data)))
        threading.Thread(target=server.handle_request, daemon=True).start()
        return f"127.0.0.1:{server.server_address[1]}"

    def start_readers(self) -> None:
        cat = ("cat", self.file)
        # An agent that is short of space drops output that has no reader yet. These tasks therefore
        # stop after their first line, until their readers have received it.
        gate = self.cluster.dir / new_id("gate")
        gated = (f"head -n 1 {self.file}; until [ -e {gate} ]; do sleep 0.1; done; "
                 f"exec tail -n +2 {self.file}")
        tasks = [self.cluster.submit("a1", gated) for _ in range(3)]
        self.readers = {
            "run": self.client("run", "a1", "--", *cat),
            "run --private": self.client("run", "a1", "--private", "--", *cat),
            "run --all": self.client("run", "--all", "--", *cat),
            "logs": self.client("logs", "-f", tasks[0]),
            "ssh": self.client("ssh", "a1", *cat),
            "forward": self.client("forward", "a1", "--stdio", self.serve()),
            "cp": self.client("cp", f"a1:{self.file}", "-"),
            "HTTP output": self.http(f"/v1/tasks/{tasks[1]}/output?follow=true"),
            "HTTP events": self.http(f"/v1/tasks/{tasks[2]}/events"),
            "HTTP file": self.http(f"/v1/agents/a1/files?path={self.file}"),
        }
        self.readers["HTTP events"].decode = output_of_events
        self.readers["run --all"].decode = lambda text: b"".join(
            line.rsplit(b" ", 1)[-1] for line in text.splitlines(keepends=True))
        for name in ("logs", "HTTP output", "HTTP events"):
            self.readers[name].begin(self.data.index(b"\n"))
        gate.touch()
        for reader in self.readers.values():
            reader.begin(self.random.randrange(1, MIB))

    def check(self, must_be_exact: Callable[[Reader], bool] = lambda reader: True) -> set[str]:
        """Reads all output to its end and checks it. Returns the names of the readers that were
        told that output is missing."""
        with ThreadPoolExecutor(len(self.readers)) as pool:
            told = dict(zip(self.readers, pool.map(Reader.finish, self.readers.values())))
        for name, reader in self.readers.items():
            exact = reader.data == self.data
            assert exact or told[name], f"{name} was not told of missing output (seed {SEED})"
            if must_be_exact(reader):
                assert exact and not told[name], f"{name} lost output (seed {SEED}): {told[name]}"
        return {name for name in told if told[name]}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with cluster_with_disk(256 * MIB, nodes=3, sets=["reader-timeout=1h"]) as c:
        yield c


@pytest.mark.parametrize("free", [RESERVE + 10 * MIB, 0])
def test_small_or_full_disk(cluster: Cluster, free: int) -> None:
    with Trial(cluster, f"disk {free}", 16 * MIB) as trial:
        trial.callback(shutil.rmtree, fill(cluster, free))
        trial.start_readers()
        trial.check()


def test_killed_link_process(cluster: Cluster) -> None:
    with Trial(cluster, "link", 16 * MIB) as trial:
        trial.start_readers()
        cluster.kill("a1")
        cluster.start("a1")
        trial.check()


@pytest.mark.parametrize("full", [False, True])
def test_killed_node(cluster: Cluster, full: bool) -> None:
    with Trial(cluster, f"node {full}", 16 * MIB) as trial:
        if full:
            trial.callback(shutil.rmtree, fill(cluster))
        trial.start_readers()
        node = cluster.owner("a1")
        cluster.kill(node)
        trial.callback(cluster.wait_healthy)
        trial.callback(cluster.start, node)
        trial.check(lambda reader: reader.resumes)
    # Cancel the tasks of the HTTP readers that lost their node.
    for kind, name, _ in cluster.open_work():
        cluster.nl(kind, "cancel", name)


def test_stalled_reader() -> None:
    with cluster_with_disk(256 * MIB, nodes=1, sets=[f"reader-timeout={2 * SLOW}s"]) as cluster:
        with Trial(cluster, "stall", 6 * MIB) as trial:
            trial.start_readers()
            wait_for("disconnected readers", lambda: "reader cut off" in cluster.logs(1000))
            # Wait until the private output of a newer task is deleted. The private output that the
            # readers were reading is older, so it has then been deleted too.
            task = new_id()
            cluster.nl("run", "a1", "--private", "--task-id", task, "--", "echo hello")
            wait_for("its deletion", lambda: cluster.nl("logs", task, "--from", 1).stderr, every=11)
            trial.check(lambda reader: reader.resumes)


def test_expired_output() -> None:
    with cluster_with_disk(256 * MIB, nodes=1, agent_sets=[f"spool-keep={SLOW}s"]) as cluster:
        with Trial(cluster, "expiry", 16 * MIB) as trial:
            trial.start_readers()
            spool = pathlib.Path(cluster.dir, "a1/spool")
            wait_for("the expiry", lambda: not files_below(spool, "stdout"))
            assert {"run", "logs"} <= trial.check(lambda reader: False)
