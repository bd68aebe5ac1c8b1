"""The `power-loss` benchmark of scripts/bench-peers. Each trial also runs on the baseline. Each
build has its own process (power_loss_trials.py) in its own namespaces."""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import sys
import typing

from scorecard import Better

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent.parent / "jepsen"))

import spaces  # noqa: E402

OUTAGES = {
    "command": "until the node's agents run a new command",
    "shell on": "pause of a shell on one of its agents",
    "shell through": "pause of a shell through the node",
}
# The most that a command may take while the first configured node is off, in healthy times.
COMMANDS = {"first": ("first command", 10), "later": ("later commands", 1.5)}
PHASES_S = 1.0  # the faults are spread over this time after the last preparation

Peers = typing.Any
Trial = dict[str, float]  # seconds


class Side(contextlib.AbstractContextManager["Side"]):
    """The cluster of one build. It starts in the background."""

    def __init__(self, binaries: pathlib.Path, directory: pathlib.Path) -> None:
        ours, theirs = socket.socketpair()
        environment = {"NL_BIN": str(binaries.resolve()), "TMPDIR": str(directory), "NL_SLOW": "1"}
        argv = [sys.executable, "-B", str(HERE / "power_loss_trials.py"), str(theirs.fileno())]
        with ours, theirs:
            self.process = subprocess.Popen(
                [*spaces.NEW, *argv],
                stdin=subprocess.PIPE,
                env=os.environ | environment,
                pass_fds=[theirs.fileno()],
            )
            self.lines = ours.makefile("rw")

    def answer(self) -> Trial:
        line = self.lines.readline()
        if not line:
            sys.exit("bench-peers: a cluster of the part power-loss failed; see the error above")
        return dict(json.loads(line))

    def trial(self, leader: bool, delay_s: float) -> Trial:
        print(json.dumps({"leader": leader, "delay_s": delay_s}), file=self.lines, flush=True)
        return self.answer()

    def __exit__(self, *_: object) -> None:
        self.lines.close()
        self.process.communicate()  # closing its input ends every process in the namespaces


def note_trial(peers: Peers, build: str, i: int, trial: Trial) -> None:
    for key, text in OUTAGES.items():
        peers.note_round(build, i, text, trial[key], " s")
    for key, (text, limit) in COMMANDS.items():
        peers.note_round(build, i, f"{text} with the first node off / healthy",
                         trial[key] / trial["healthy"], goal=(limit, True), better=Better.NEITHER)


def run_trials(peers: Peers) -> None:
    trials: dict[str, list[Trial]] = {build: [] for build in peers.builds()}
    with contextlib.ExitStack() as stack:
        sides = {build: stack.enter_context(Side(path, peers.dir))
                 for build, path in peers.builds().items()}
        for side in sides.values():
            side.answer()
        for i in range(peers.o.owner_kills):
            leader = i % 2 == 0
            print(f"  trial {i + 1}: {'the leader' if leader else 'a follower'}", flush=True)
            for build, side in sides.items():
                trials[build].append(side.trial(leader, PHASES_S * i / peers.o.owner_kills))
                note_trial(peers, build, i, trials[build][-1])
    for key, text in OUTAGES.items():
        peers.note(f"{text}, maximum", max(t[key] for t in trials[peers.build]), unit=" s")
    peers.results["power losses, s"] = trials


def measure(peers: Peers) -> None:
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if peers.o.plaintext:
        print("  skipped: this part always uses TLS")
    elif why := spaces.impossible():
        print(f"  skipped: {why}")
    else:
        run_trials(peers)
