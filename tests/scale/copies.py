#!/usr/bin/python3
"""Tests sessions, standard input and copies at full size while nodes are killed.

    tests/scale/copies.py build/release/bin [DIR] [--only NAME,...] [--peers]

Takes about five minutes and 25 GB of space in DIR (default: a temporary directory). Prints a line
for each test, and exits with 1 if any failed. --peers compares copies with scp and clush, using a
private sshd on loopback (needs openssh-server and clustershell).
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "bench"))
from benchmark import Cluster, Sshd
from terminal import Terminal

GIB = 1 << 30
MIB = 1 << 20


def digest(path: pathlib.Path) -> str:
    sha = hashlib.sha256()
    with open(path, "rb") as f:
        while data := f.read(8 * MIB):
            sha.update(data)
    return sha.hexdigest()


def random_file(path: pathlib.Path, size: int) -> pathlib.Path:
    with open(path, "wb") as f:
        while f.tell() < size:
            f.write(os.urandom(min(16 * MIB, size - f.tell())))
    return path


def resident(pid: int) -> int:
    try:
        text = pathlib.Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError:
        return 0
    return next((int(line.split()[1]) * 1024 for line in text.splitlines()
                 if line.startswith("VmRSS")), 0)


class Memory(threading.Thread):
    """Tracks the peak resident memory of any of the given processes."""

    def __init__(self, pids: list[int]) -> None:
        super().__init__(daemon=True)
        self.pids, self.most, self.over = pids, 0, threading.Event()
        self.start()

    def run(self) -> None:
        while not self.over.wait(0.05):
            self.most = max([self.most, *map(resident, self.pids)])

    def end(self) -> str:
        self.over.set()
        self.join()
        return f"{self.most / MIB:.0f} MiB at most in a process"


class Wire:
    """A proxy between the client and the nodes that counts the bytes in both directions."""

    def __init__(self, targets: list[str]) -> None:
        self.sent = 0
        self.addresses = [self.listen(t) for t in targets]

    def listen(self, target: str) -> str:
        server = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.accept, args=(server, target), daemon=True).start()
        return f"127.0.0.1:{server.getsockname()[1]}"

    def accept(self, server: socket.socket, target: str) -> None:
        while True:
            client, _ = server.accept()
            host, port = target.rsplit(":", 1)
            try:
                node = socket.create_connection((host, int(port)))
            except OSError:
                client.close()
                continue
            for a, b in ((client, node), (node, client)):
                threading.Thread(target=self.pump, args=(a, b), daemon=True).start()

    def pump(self, a: socket.socket, b: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := a.recv(MIB):
                b.sendall(data)
                self.sent += len(data)
        for s in (a, b):
            with contextlib.suppress(OSError):
                s.shutdown(socket.SHUT_RDWR)


def kill_owner(cluster: Any) -> None:
    victim = cluster.owner("a1")
    cluster.kill(victim)
    cluster.start(victim)
    cluster.wait_healthy(60)


def processes(cluster: Any) -> list[int]:
    config = cluster.config()
    return [p["pid"] for p in config["nodes"] + config["agents"]]


# ---- the runs: each returns what it measured, or raises ---------------------


def terminal_output(cluster: Any, _dir: pathlib.Path) -> str:
    """Prints two million lines in a terminal while the agent's node is killed."""
    want = hashlib.sha256("".join(f"{i}\r\n" for i in range(1, 2000001)).encode()).hexdigest()
    with Terminal(cluster, "run", "-it", "a1", "--", "seq", "1", "2000000",
                  program=cluster.bin / "nodelink") as t:
        t.wait("100000\r\n", 60)
        kill_owner(cluster)
        assert t.end(300) == 0
        text = t.text
    shown = re.sub(rb"\r\nnodelink: [^\r]*\r\n", b"", text)  # Remove the client's own notices.
    assert hashlib.sha256(shown).hexdigest() == want, len(shown)
    return f"{len(shown)} bytes, the same"


def standard_input(cluster: Any, _dir: pathlib.Path) -> str:
    """Pipes 10 GB into a command, byte-exact and in bounded memory, while nodes are killed."""
    block = os.urandom(MIB)
    count = 10000
    p = subprocess.Popen([cluster.bin / "nodelink", "run", "-i", "a1", "--", "sha256sum"],
                         env=cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert p.stdin is not None and p.stdout is not None
    memory = Memory([p.pid, *processes(cluster)])
    sha = hashlib.sha256()
    begun = time.monotonic()
    for i in range(count):
        if i in (count // 10, count // 2, count * 9 // 10):
            threading.Thread(target=kill_owner, args=(cluster,)).start()
        p.stdin.write(block)
        sha.update(block)
    p.stdin.close()
    said = p.stdout.read().decode()
    assert p.wait() == 0 and said.split()[0] == sha.hexdigest(), said
    took = time.monotonic() - begun
    return f"{count / took:.0f} MiB/s, {memory.end()}"


def one_file(cluster: Any, folder: pathlib.Path) -> str:
    """Uploads and downloads 1 GiB while the agent's node is killed at 10, 50 and 90%."""
    source = random_file(folder / "big", GIB)
    want = digest(source)
    wire = Wire([cluster.addr(n) for n in cluster.names()])
    env = {**cluster.env, "NODELINK_ADDR": ",".join(wire.addresses)}
    figures = []
    for args, made in (([source, f"a1:{folder}/there"], folder / "there"),
                       ([f"a1:{folder}/there", folder / "back"], folder / "back")):
        wire.sent = 0
        p = subprocess.Popen([cluster.bin / "nodelink", "cp", *map(str, args)], env=env)
        memory = Memory([p.pid, *processes(cluster)])
        for part in (0.1, 0.5, 0.9):
            while p.poll() is None and arrived(made) < part * GIB:
                time.sleep(0.002)
                assert not made.exists() or made.stat().st_size == GIB
            kill_owner(cluster)
        assert p.wait() == 0 and digest(made) == want
        figures.append(f"{wire.sent / GIB:.3f} of its size sent, {memory.end()}")
        assert wire.sent < 1.05 * GIB
    return "there: " + "; back: ".join(figures)


def arrived(made: pathlib.Path) -> int:
    """Returns how many bytes have been written to the temporary file for `made`."""
    sizes = []
    for f in made.parent.iterdir():
        with contextlib.suppress(FileNotFoundError):
            if f.name.startswith(f".{made.name}.nodelink-"):
                sizes.append(f.stat().st_size)
    return max(sizes, default=0)


def holes(cluster: Any, folder: pathlib.Path) -> str:
    """Uploads and downloads a sparse file of 10 GiB that contains 1 MiB of data."""
    source = folder / "sparse"
    with open(source, "wb") as f:
        f.seek(5 * GIB)
        f.write(os.urandom(MIB))
        f.truncate(10 * GIB)
    begun = time.monotonic()
    for args in ([source, f"a1:{folder}/sparse-there"],
                 [f"a1:{folder}/sparse-there", folder / "sparse-back"]):
        assert cluster.nl("cp", *args, timeout=300).returncode == 0
    took = time.monotonic() - begun
    taken = [(folder / n).stat().st_blocks * 512 for n in ("sparse", "sparse-there", "sparse-back")]
    assert max(taken) < 2 * MIB, taken
    with open(folder / "sparse-back", "rb") as back, open(source, "rb") as f:
        back.seek(5 * GIB)
        f.seek(5 * GIB)
        assert back.read(MIB) == f.read(MIB)
    return f"{took:.1f} s for both ways, {max(taken) / MIB:.1f} MiB on the disk"


def to_many(cluster: Any, folder: pathlib.Path) -> str:
    """Copies 100 MB to all agents while one of them hangs."""
    source = random_file(folder / "hundred", 100 * 10**6)
    agents = [a["id"] for a in cluster.config()["agents"]]
    late = cluster.agent(agents[0])["pid"]
    nodes = [n["pid"] for n in cluster.config()["nodes"]]
    before = max(map(resident, nodes))
    os.kill(late, signal.SIGSTOP)
    begun = time.monotonic()
    memory = Memory(nodes)
    p = subprocess.Popen([cluster.bin / "nodelink", "cp", "--all", str(source), f":{folder}/all/",
                          "-o", "json"], env=cluster.env, stdout=subprocess.PIPE)
    try:
        while len(copied(cluster, folder)) < len(agents) - 1:
            time.sleep(0.5)
            assert time.monotonic() < begun + 600
        took = time.monotonic() - begun
    finally:
        os.kill(late, signal.SIGCONT)
    out, _ = p.communicate()
    assert json.loads(out)["failed"] == 0
    return (f"{len(agents) - 1} agents in {took:.1f} s while one hung; nodes: "
            f"{before / MIB:.0f} MiB before, {memory.end()}")


def copied(cluster: Any, folder: pathlib.Path) -> list[str]:
    tasks = cluster.json("task", "list", "--state", "completed", "--limit", "1000")
    return [t["id"] for t in tasks if f"{folder}/all/" in t["cmd"]]


# ---- beside others ----------------------------------------------------------


def used_by(prefixes: tuple[str, ...]) -> float:
    """Returns the CPU seconds of the running processes whose executable path has one of the
    prefixes."""
    ticks = 0
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if os.readlink(stat.parent / "exe").startswith(prefixes):
                fields = stat.read_text().rpartition(")")[2].split()
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def timed(command: list[str], env: dict[str, str], theirs: tuple[str, ...]) -> tuple[float, float]:
    """Runs the command. Returns its elapsed seconds and the CPU seconds of all processes
    involved."""
    before, children, begun = used_by(theirs), os.times(), time.monotonic()
    subprocess.run(command, env=env, check=True, stdout=subprocess.DEVNULL,
                   stderr=subprocess.DEVNULL)
    took, after = time.monotonic() - begun, os.times()
    own = after.children_user + after.children_system - (
        children.children_user + children.children_system)
    return took, used_by(theirs) - before + own


def peers(cluster: Any, folder: pathlib.Path) -> str:
    """Compares with scp (1 GB to one host) and clush (100 MB to all agents), best of three."""
    one = random_file(folder / "gigabyte", 10**9)
    many = random_file(folder / "hundred", 10**8)
    hosts = f"host[1-{len(cluster.config()['agents'])}]"
    ours = (str(cluster.bin),)
    with Sshd(folder / "ssh") as sshd:
        config = sshd.config
        runs = {
            "cp": [str(cluster.bin / "nodelink"), "cp", str(one), f"a1:{folder}/by-cp"],
            "scp": ["scp", "-q", "-F", str(config), str(one), f"host1:{folder}/by-scp"],
            "cp --all": [str(cluster.bin / "nodelink"), "cp", "--all", str(many),
                         f":{folder}/by-all"],
            "clush": ["clush", "-q", "-o", f"-F {config}", "-w", hosts, "--copy", str(many),
                      "--dest", f"{folder}/by-clush"],
        }
        best = {name: (1e9, 1e9) for name in runs}
        for _ in range(3):
            # Use new content, because the client does not upload data that the cluster already has.
            random_file(many, 10**8)
            for name, command in runs.items():
                theirs = ours if name.startswith("cp") else ("/usr/sbin/sshd", "/usr/lib/openssh")
                best[name] = min(best[name], timed(command, cluster.env, theirs))
    return "; ".join(f"{name} {took:.2f} s, {cpu:.2f} s of processors"
                     for name, (took, cpu) in best.items())


RUNS = {"terminal": (terminal_output, 3), "input": (standard_input, 3), "file": (one_file, 3),
        "holes": (holes, 3), "many": (to_many, 100)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin", type=pathlib.Path)
    parser.add_argument("dir", type=pathlib.Path, nargs="?")
    parser.add_argument("--only", default=",".join(RUNS))
    parser.add_argument("--peers", action="store_true")
    args = parser.parse_args()
    chosen = {"peers": (peers, 50)} if args.peers else {
        name: RUNS[name] for name in args.only.split(",")}
    failed = 0
    for name, (run, agents) in chosen.items():
        folder = pathlib.Path(tempfile.mkdtemp(prefix=f"nl-{name}-", dir=args.dir))
        try:
            with Cluster(args.bin, agents=agents) as cluster:
                print(f"{name}: {run(cluster, folder)}", flush=True)
        except Exception as e:  # continue with the remaining runs
            failed += 1
            print(f"{name}: FAILED: {type(e).__name__}: {e}", flush=True)
        finally:
            shutil.rmtree(folder)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
