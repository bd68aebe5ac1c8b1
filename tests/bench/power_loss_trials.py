"""One cluster of the `power-loss` benchmark. Do not run it directly, because it relies on the
private namespaces that power_loss.py creates.

The argument is the file descriptor of a socket. Each JSON line on it requests a trial, and the
answer has the measured times in seconds."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
sys.path[:0] = [str(ROOT / "jepsen"), str(ROOT / "tests/integration/support")]

import spaces  # noqa: E402
from harness import wait_for  # noqa: E402
from hosts import CLIENT, Hosts  # noqa: E402
from network import sh  # noqa: E402
from terminal import Terminal  # noqa: E402

HEALTHY_RUNS, LATER_RUNS = 9, 7
KEY, KEY_EVERY_S = b"@", 0.02
PATIENCE_S = 60
# An agent that has moved within this time waits longer before it moves again, so a trial would
# depend on the one before it.
BETWEEN_TRIALS_S = 10


def login(cluster: Hosts, first: str) -> dict[str, str]:
    """Returns the environment of a new user whose configuration lists this node first. The client
    may remember what it learns about the nodes, so users share no files."""
    home = pathlib.Path(tempfile.mkdtemp(dir=cluster.dir))
    relative = "nodelink/clusters/hosts/cluster.conf"
    config = home / relative
    config.parent.mkdir(parents=True)
    shutil.copy(cluster.dir / CLIENT / relative, config)
    addresses = cluster.servers(first)
    config.write_text(re.sub(r"(?m)^addresses.*", f"addresses = {addresses}", config.read_text()))
    return {"HOME": str(home), "XDG_CONFIG_HOME": str(home)}


def run_true(cluster: Hosts, user: dict[str, str], agent: str, *flags: str) -> float:
    """Returns how long the command took. It has no timeout, which Python implements by polling."""
    argv = [cluster.bin / "nodelink", "run", agent, *flags, "--", "true"]
    began = time.monotonic()
    r = subprocess.run(argv, env=cluster.env | user, stdin=subprocess.DEVNULL, capture_output=True)
    assert r.returncode == 0, f"{argv}: exit {r.returncode}: {r.stderr!r}"
    return time.monotonic() - began


class Typist(Terminal):
    """A shell on an agent, through a given node. Types one key after another, and records the
    longest wait for an echo."""

    def __init__(self, cluster: Hosts, agent: str, node: str) -> None:
        super().__init__(cluster, "shell", agent, env=login(cluster, node))
        self.wait_raw()
        self.type("stty raw -echo; echo rea''dy; exec cat\r")
        self.wait("ready")
        sockets = sh("ss", "-Htnp", "state", "established").replace("]", "").splitlines()
        ours = "\n".join(line for line in sockets if f"pid={self.process.pid}," in line)
        assert cluster.addr(node) in ours, f"the shell on {agent} does not use {node}: {ours}"
        self.stopping = threading.Event()

    def _press(self) -> float:
        start, began = len(self.text), time.monotonic()
        self.type(KEY)
        wait_for("an echo", lambda: KEY in self.text[start:], PATIENCE_S, every=0.005)
        return time.monotonic() - began

    def longest_pause(self) -> float:
        """Types until `stopping` is set, and then one more key."""
        longest = 0.0
        while not self.stopping.wait(KEY_EVERY_S):
            longest = max(longest, self._press())
        return max(longest, self._press())

    def close(self) -> None:
        self.type("\r~.")
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(5)
        super().close()


def spread_agents(cluster: Hosts) -> None:
    """Restarts a1 until the agents are on at least two nodes."""
    while len({cluster.owner(agent) for agent in cluster.agent_names}) < 2:
        epoch = cluster.json("agent", "show", "a1")["epoch"]
        cluster.kill("a1")
        cluster.start("a1")
        wait_for("a1 returns", lambda: cluster.json("agent", "show", "a1")["epoch"] > epoch)


def prepare(cluster: Hosts, leader: bool) -> dict[str, str]:
    """Makes the node of a1 the leader or a follower. Returns the node of each agent."""
    spread_agents(cluster)
    cluster.place_leader(cluster.owner("a1"), leader)
    cluster.wait_healthy()
    cluster.wait_standbys()
    return dict(cluster.owners())


def outage(cluster: Hosts, owners: dict[str, str], delay_s: float) -> dict[str, float] | None:
    """Cuts the power of the node of a1. Returns None instead if an agent has moved meanwhile."""
    victim = owners["a1"]
    elsewhere, survivor = next((a, node) for a, node in owners.items() if node != victim)
    users = {a: login(cluster, survivor) for a, node in owners.items() if node == victim}
    with contextlib.ExitStack() as stack:
        shells = {
            "shell on": stack.enter_context(Typist(cluster, "a1", survivor)),
            "shell through": stack.enter_context(Typist(cluster, elsewhere, victim)),
        }
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(len(shells) + len(users)))
        pauses = {name: pool.submit(shell.longest_pause) for name, shell in shells.items()}
        for shell in shells.values():
            stack.callback(shell.stopping.set)
        if cluster.owners() != owners:
            return None
        time.sleep(delay_s)
        # The signal fixes the time of the fault exactly, and closes no connection.
        began = time.monotonic()
        os.kill(cluster.node(victim)["pid"], signal.SIGSTOP)
        cluster.net.unplug(victim)
        list(pool.map(lambda a: run_true(cluster, users[a], a, "--wait-for-agent", "1m"), users))
        times = {"command": time.monotonic() - began}
    return times | {name: pause.result() for name, pause in pauses.items()}


def trial(cluster: Hosts, leader: bool, delay_s: float) -> dict[str, float]:
    times = None
    while times is None:  # rebalancing may move an agent during the preparations
        owners = prepare(cluster, leader)
        victim = owners["a1"]
        user = login(cluster, victim)
        healthy = [run_true(cluster, user, "a1") for _ in range(HEALTHY_RUNS)]
        times = outage(cluster, owners, delay_s)
    times["healthy"] = statistics.median(healthy)
    times["first"] = run_true(cluster, user, "a1")
    times["later"] = statistics.median(run_true(cluster, user, "a1") for _ in range(LATER_RUNS))
    # The node's connections are closed only now, so that agents replace their standbys at once.
    cluster.net.plug_in(victim)
    cluster.kill(victim)
    cluster.start(victim)
    cluster.wait_healthy(PATIENCE_S)
    return times


def main() -> int:
    with socket.socket(fileno=int(sys.argv[1])) as connection, Hosts(mutual=False) as cluster:
        answers = connection.makefile("w")
        print("{}", file=answers, flush=True)
        rested_at = 0.0
        for line in connection.makefile("r"):
            time.sleep(max(0.0, rested_at - time.monotonic()))
            print(json.dumps(trial(cluster, **json.loads(line))), file=answers, flush=True)
            rested_at = time.monotonic() + BETWEEN_TRIALS_S
    return 0


if __name__ == "__main__":
    spaces.as_first_process(main)
