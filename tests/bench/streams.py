"""The benchmarks of scripts/bench-peers that measure streams: high-latency links, keystrokes,
Ctrl-C and memory use."""

import contextlib
import functools
import os
import pathlib
import pty
import select
import signal
import statistics
import subprocess
import sys
import threading
import time

from benchmark import Sshd, percentile, wait_for
from delay_proxy import DelayProxy, far_agent
from harness import alive, preload
from scorecard import Better

ROUND_TRIP = 0.05
LINK_BYTES = 64 << 20
COPIES, COPY_BYTES = 100, 16 << 20
SLOW_DISK = """
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int fd) { usleep(30000); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { usleep(30000); return syscall(SYS_fdatasync, fd); }
"""


def seconds_of(command, env, source="/dev/null"):
    with open(source, "rb") as stdin:
        start = time.monotonic()
        subprocess.run(command, env=env, stdin=stdin, stdout=subprocess.DEVNULL, check=True)
    return time.monotonic() - start


def in_turns(rounds, sides):
    """Calls every function in `sides` once per round, reversing the order each round. Returns the
    results by name."""
    results = {name: [] for name in sides}
    for i in range(rounds):
        for name in list(sides)[:: 1 if i % 2 == 0 else -1]:
            results[name].append(sides[name]())
    return results


def median_ratio(ours, theirs):
    return statistics.median(a / b for a, b in zip(ours, theirs))


def random_file(path, size):
    path.write_bytes(os.urandom(size))
    return path


def long_link(peers):
    """Times whole commands, including their handshakes, while either the client or the agent is
    behind a high-latency link."""
    peers.need("ssh", "scp")
    file, copy = random_file(peers.dir / "far", LINK_BYTES), peers.dir / "far-copy"
    with contextlib.ExitStack() as stack:
        sshd = stack.enter_context(Sshd(peers.dir / "far-ssh"))
        cluster = stack.enter_context(peers.cluster(agents=1))
        node = cluster.owner("a1")
        to_sshd = stack.enter_context(DelayProxy(f"127.0.0.1:{sshd.port}", ROUND_TRIP))
        to_node = stack.enter_context(DelayProxy(cluster.addr(node), ROUND_TRIP))
        stack.enter_context(far_agent(cluster, "far", node, ROUND_TRIP))
        ssh = ["-F", sshd.config, "-o", f"Port={to_sshd.port}"]
        commands = {"ssh": {
            "cp": ["scp", *ssh, file, f"host1:{copy}"],
            "output": ["ssh", *ssh, "host1", f"cat {file}"],
            "input": ["ssh", *ssh, "host1", "cat >/dev/null"]}}
        for who, address, agent in (("client", to_node.address, "a1"),
                                    ("agent", cluster.addr(node), "far")):
            nodelink = [cluster.bin / "nodelink", "--addr", address]
            commands[who] = {
                "cp": [*nodelink, "cp", file, f"{agent}:{copy}"],
                "output": [*nodelink, "run", agent, "--", f"cat {file}"],
                "input": [*nodelink, "run", "-i", agent, "--", "cat >/dev/null"]}

        def rate(who, kind):
            copy.unlink(missing_ok=True)
            source = file if kind == "input" else "/dev/null"
            seconds = seconds_of(commands[who][kind], cluster.env, source)
            if kind == "cp" and copy.read_bytes() != file.read_bytes():
                sys.exit(f"bench-peers: the copy of {who} differs")
            return LINK_BYTES / 1e6 / seconds

        for kind in commands["ssh"]:
            sides = {who: functools.partial(rate, who, kind) for who in commands}
            rates = in_turns(min(peers.o.rounds, 2), sides)
            peers.note(f"{kind} at 50 ms, ssh", statistics.median(rates["ssh"]), None, " MB/s")
            for who in ("client", "agent"):
                name = f"{kind} at 50 ms, far {who}"
                peers.note(name, statistics.median(rates[who]), None, " MB/s")
                peers.note(f"{name} / ssh", median_ratio(rates[who], rates["ssh"]), (0.9, False))


def echo_ms(command, env, seconds):
    """Sends lines through `cat` one at a time, and returns each round-trip time."""
    process = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                               bufsize=0)
    times, until = [], None
    while until is None or time.monotonic() < until:
        start = time.monotonic()
        process.stdin.write(b"ping\n")
        if process.stdout.read(5) != b"ping\n":
            sys.exit("bench-peers: cat did not return its input")
        times.append((time.monotonic() - start) * 1000)
        until = until or time.monotonic() + seconds
    process.communicate()
    return times[1:]  # the first time includes starting the command


def interactive(peers):
    """Measures the round-trip time of one line of input. Then measures it again on a slow disk,
    while the agent runs other tasks."""
    peers.need("ssh")
    with Sshd(peers.dir / "echo-ssh") as sshd, peers.cluster(agents=2) as cluster:
        def echo(agent):
            address = cluster.addr(cluster.owner(agent))
            command = [cluster.bin / "nodelink", "run", "--addr", address, "-i", agent, "--", "cat"]
            return echo_ms(command, cluster.env, 2)

        def echo_beside_tasks():
            load = cluster.spawn("bench", "task", "--agent", "a2", "--clients", 2, "--duration", 3,
                                 "--warmup", 0, "--", "true")
            times = echo("a2")
            if load.communicate() and load.returncode != 0:
                sys.exit("bench-peers: the tasks on the slow disk failed")
            return times

        supervisor = cluster.agent("a2")["supervisor_pid"]
        cluster.kill("a2")
        os.kill(supervisor, signal.SIGTERM)
        wait_for("the end of the supervisor", lambda: not alive(supervisor))
        started = cluster.nl("local", "start", "a2", "--dir", cluster.dir,
                             env=preload(peers.dir, SLOW_DISK))
        assert started.returncode == 0, started.stderr
        cluster.wait_healthy()
        supervisor = int(pathlib.Path(cluster.agent("a2")["dir"], "supervisor.pid").read_text())
        maps = pathlib.Path(f"/proc/{supervisor}/maps").read_text()
        assert "preload.so" in maps, "the supervisor's disk is not slow"
        times = in_turns(min(peers.o.rounds, 3), {
            "ssh": lambda: echo_ms(sshd.command("cat"), None, 2),
            "idle": lambda: echo("a1"),
            "slow disk": echo_beside_tasks})
    times = {name: sum(rounds, []) for name, rounds in times.items()}
    p50 = {name: percentile(values, 50) for name, values in times.items()}
    peers.note("round trip through ssh, p50", p50["ssh"], None, " ms")
    peers.note("round trip through run -i, p50", p50["idle"], (1.5, True), " ms")
    name = "round trip beside tasks on a 30 ms disk"
    peers.note(f"{name}, p50", p50["slow disk"], (3, True), " ms")
    peers.note(f"{name}, p99", percentile(times["slow disk"], 99), None, " ms")
    peers.note(f"{name} / idle, p50", p50["slow disk"] / p50["idle"], (2, True),
               better=Better.NEITHER)


def prompt_seconds(command, env):
    """Returns the seconds from Ctrl-C to the next prompt, after `yes` has run for 3 s on a terminal
    that displays 1 MB per second."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.execvpe(command[0], command, env)

    def show(done):
        start, shown, last = time.monotonic(), 0, b""
        while not done(last, time.monotonic() - start):
            if select.select([terminal], [], [], 0.01)[0]:
                data = os.read(terminal, 65536)
                shown, last = shown + len(data), last[-16:] + data
                time.sleep(max(0, start + shown / 1e6 - time.monotonic()))
        return time.monotonic() - start

    def at_prompt(last, _):
        return b"PROMPT>" in last

    show(at_prompt)
    os.write(terminal, b"yes one more line of a log that never ends\r")
    show(lambda _, seconds: seconds > 3)
    os.write(terminal, b"\x03")
    seconds = show(at_prompt)
    os.write(terminal, b"exit\r")
    os.waitpid(pid, 0)
    os.close(terminal)
    return seconds


def ctrl_c(peers):
    peers.need("ssh")
    shell = "PS1='PROMPT>' HISTFILE= bash --norc"
    with Sshd(peers.dir / "flood-ssh") as sshd, peers.cluster(agents=1) as cluster:
        ours = [cluster.bin / "nodelink", "run", "-it", "a1", "--", shell]
        theirs = ["ssh", "-F", sshd.config, "-t", "host1", shell]
        times = in_turns(min(peers.o.rounds, 5), {
            "nodelink": lambda: prompt_seconds(ours, cluster.env),
            "ssh": lambda: prompt_seconds(theirs, os.environ)})
    for name, values in times.items():
        peers.note(f"prompt after Ctrl-C, {name}", statistics.median(values), None, " s")
    peers.note("prompt after Ctrl-C / ssh", median_ratio(times["nodelink"], times["ssh"]),
               (2, True))


def memory_mib(pid, field):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) / 1024


def run_together(cluster, commands, data):
    """Starts all commands, waits until each has its task or upload, then feeds them `data`."""
    clients = [subprocess.Popen([cluster.bin / "nodelink", *command], env=cluster.env,
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE)
               for command in commands]
    started = threading.Barrier(len(clients))

    def drive(client):
        if data:
            client.stdin.write(data[: 1 << 20])  # returns when the client is reading
        else:
            client.stdout.read(1)
        started.wait()
        if not data:
            time.sleep(3)  # stalled readers make the nodes buffer the most data
        client.stdin.write(data[1 << 20 :])
        client.stdin.close()
        while client.stdout.read(1 << 20):
            pass

    threads = [threading.Thread(target=drive, args=(client,)) for client in clients]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if any([client.wait() for client in clients]):
        sys.exit("bench-peers: a copy failed")


def copy_memory(peers):
    """Measures the highest peak memory of any node while 100 copies pass through one node at
    once."""
    file = random_file(peers.dir / "many", COPY_BYTES)
    # Use only half of the file, because the hosts have to sync the data to disk.
    data = file.read_bytes()[: COPY_BYTES // 2]
    kinds = {
        "to one host each": lambda i, agent: ["cp", "-", f"{agent}:{peers.dir}/many-{i}"],
        "as uploads": lambda i, agent: ["cp", "-", f"a[{agent[1:]}]:{peers.dir}/many-{i}",
                                        "-o", "json"],
        "from hosts": lambda i, agent: ["cp", f"{agent}:{file}", "-"]}
    for name, command in kinds.items():
        with peers.cluster(agents=10) as cluster:
            idle = {n["pid"]: memory_mib(n["pid"], "VmRSS") for n in cluster.config()["nodes"]}
            commands = [["--addr", cluster.addr("n1"), *command(i, f"a{i % 10 + 1}")]
                        for i in range(COPIES)]
            run_together(cluster, commands, b"" if name == "from hosts" else data)
            above = max(memory_mib(pid, "VmHWM") - before for pid, before in idle.items())
        for copy in peers.dir.glob("many-*"):
            copy.unlink()
        peers.note(f"node memory above idle, {COPIES} copies {name}", above, (256, True), " MiB")


PARTS = {"long-link": long_link, "interactive": interactive, "ctrl-c": ctrl_c,
         "copy-memory": copy_memory}
