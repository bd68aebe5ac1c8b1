"""Ends a run in each possible way, reads its result through every interface, and retries it."""

import functools
import re
import shlex
from collections.abc import Iterator
from typing import NamedTuple

from cases import Case, Results, command_line
from harness import wait_for, with_enough_time
from observations import Observation
from scene import Scene
from variables import wait_until

# A command fails until this directory exists.
FIXED = "test -e $DIR/fixed"
HANGS = f"{FIXED} || {{ touch $DIR/started; exec sleep 3600; }}"
ROLLOUT = "a1,a2 --batch 1"
SHORT, LONG = "$LIMIT", "1h"  # a time limit that is meant to expire, and its value after the fix
# All work has ended, so these fields do not depend on timing.
EXACT = ("outcome", "verdict", "state", "exit", "exit_code", "succeeded", "failed")
# The subcommands and routes that read a result.
READERS = {"run": (("run show", "run follow"), ("", "/results", "/batches", "/events")),
           "task": (("task show", "task logs --follow"), ("", "/events"))}


class Ending(NamedTuple):
    start: str  # the words after `nodelink`
    prepare: tuple[str, ...] = ()
    # If this is set, the work is detached, and this command ends it. $KIND is run or task.
    interrupt: str = ""


# Each of these ends one task, and a run on two hosts.
TASK_ENDINGS = {
    "success": Ending("-- 'echo out; echo err >&2'"),
    "exit code": Ending(f"-- '{FIXED} || exit 3'"),
    "signal": Ending(f"-- '{FIXED} || kill -KILL $$'"),
    "timeout": Ending(f"--timeout {SHORT} -- '{HANGS}'"),
    "no start": Ending("--cwd $DIR/fixed -- true"),
    "last attempt": Ending(f"--attempts 2 --retry-delay 10ms -- '{FIXED}'"),
    "binary output": Ending("-- printf '\\377'"),
    "cancelled": Ending(f"-- '{HANGS}'", interrupt="$KIND cancel $WORK"),
}
ENDINGS = {
    **{f"{name}, {size}": ending._replace(start=f"run {hosts} {ending.start}")
       for name, ending in TASK_ENDINGS.items()
       for size, hosts in (("one host", "a1"), ("rollout", ROLLOUT))},
    "lost supervisor": Ending(f"run a1 --batch 1 -- '{HANGS}'",
                              interrupt="local kill a1 --supervisor --dir $CLUSTER"),
    "failure without batches": Ending(f"run a1,a2 -- '{FIXED}'"),
    "stop rule": Ending(f"run {ROLLOUT} --stop-after 1 -- '{FIXED}'"),
    "failed verify": Ending(f"run {ROLLOUT} --verify '{HANGS}' --verify-timeout {SHORT} -- true"),
    "failed check": Ending(f"run {ROLLOUT} --check '{FIXED}' --check-on a1 -- true"),
    "failed before hook": Ending(f"run {ROLLOUT} --before '{FIXED}' --hooks-on a1 -- true"),
    "failed after hook": Ending(f"run {ROLLOUT} --after '{FIXED}' --hooks-on a1 -- true"),
    "failure between hooks": Ending(
        f"run {ROLLOUT} --before true --after true --hooks-on a1 -- '{FIXED}'"),
    "no reboot needed": Ending(f"run {ROLLOUT} --reboot-if false -- true"),
    "picked host": Ending(f"run a1,offline --pick 1 -- '{FIXED}'"),
    "offline, one host": Ending("run offline -- true"),
    "offline, rollout": Ending("run a1,offline --batch 1 -- true"),
    "unknown host": Ending("run unknown -- true"),
    "no matching host": Ending("run role=none -- true"),
    "paused host": Ending("run a1,a2 -- true", ("agent pause a2",)),
    "missed deadline": Ending("run a2 --start-by 1s -- true", ("agent pause a2",)),
    "lock in use": Ending(f"run {ROLLOUT} --lock lock -- true",
                          ("run a2 --lock lock --detach -- sleep 3600",)),
    "repeated request": Ending("run a1,a2 --idempotency-key $ID -- true",
                               ("run a1,a2 --idempotency-key $ID -- true",)),
    "failed step": Ending("job run steps", (
        "job set first --on a1 -- true", f"job set second --on a2 -- '{FIXED}'",
        "job set steps --step first --step second")),
}


class Observer:
    def __init__(self, scene: Scene, name: str) -> None:
        self.scene, self.name = scene, name
        self.results: Results = {}

    def keep(self, label: str, seen: Observation) -> None:
        seen.exact = EXACT
        self.results[f"{label} # {self.name}"] = seen

    def command(self, line: str) -> Observation:
        words = ["nodelink", *shlex.split(line)]
        words.insert(words.index("--") if "--" in words else len(words), "--output=json")
        seen = self.scene.command(words)
        self.keep(command_line(words), seen)
        return seen

    def start(self, line: str) -> None:
        """Sets $KIND and $WORK. $KIND is empty if the cluster has refused the work."""
        reply = self.command(line).documents.get("stdout", {})
        kind = "run" if reply.get("run") else "task" if reply.get("state") else ""
        self.scene.values |= {"KIND": kind, "WORK": reply.get("run") or reply.get("id")}

    def interrupt(self, ending: Ending) -> None:
        self.start(ending.start.replace("run", "run --detach", 1))
        self.results.clear()  # the state of detached work depends on timing
        wait_for("the start of the command", (self.scene.dir / "started").exists)
        wait_until(self.scene, "tasks?state=running", lambda reply: reply["tasks"])
        self.scene.must(f"nodelink {ending.interrupt}")

    def expire(self, ending: Ending) -> None:
        """A limit that expires before the command has started is another kind of ending."""
        def start(limit: str) -> None:
            self.scene.cluster.reset()
            self.scene.values["LIMIT"] = limit
            self.start(ending.start)

        with_enough_time(start, lambda _: (self.scene.dir / "started").exists())

    def read(self) -> None:
        if not (kind := self.scene.values["KIND"]):
            return
        wait_until(self.scene, f"{kind}s/$WORK", lambda reply: reply["finished_ms"])
        commands, routes = READERS[kind]
        for line in commands:
            self.command(f"{line} $WORK")
        for path in (f"/v1/{kind}s/$WORK{route}" for route in routes):
            self.keep(f"GET {path}", self.scene.request("GET", path))


def observe(name: str, ending: Ending, scene: Scene) -> Results:
    observer = Observer(scene, name)
    for line in ending.prepare:
        scene.must(f"nodelink {line}")
    if ending.interrupt:
        observer.interrupt(ending)
    elif SHORT in ending.start:
        observer.expire(ending)
    else:
        observer.start(ending.start)
    observer.read()
    if scene.values["KIND"] == "run":
        (scene.dir / "fixed").mkdir()
        observer.name += ", retry"
        longer = [f"{flag} {LONG}" for flag in re.findall(rf"(\S+) \{SHORT}", ending.start)]
        retry = " ".join(["run --retry-failed $WORK", *longer])
        observer.command(f"{retry} --dry-run")
        observer.start(retry)
        observer.read()
    return observer.results


def generate() -> Iterator[Case]:
    for title, ending in ENDINGS.items():
        name = f"ending: {title}"
        yield Case(name, "ending", "ending", name, functools.partial(observe, name, ending))
