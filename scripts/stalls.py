#!/usr/bin/python3
"""Run a command and stall its processes and its disk at random times, to find flaky tests.

A processor stall freezes the command's own control group, which leaves SIGSTOP and SIGCONT to the
tests. A disk stall freezes a private file system, which is the command's TMPDIR. Nothing else on
the machine is stalled. The exit code is the command's.
"""

import argparse
import contextlib
import datetime
import fcntl
import os
import pathlib
import random
import secrets
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

import processes

FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
DISK_BYTES = 32 << 30  # sparse

# Cleans up at the end of its input, so also after SIGKILL. $1 is the mount point, and $2 is the
# control group or empty. A killed test cannot thaw a file system that it mounted below $1.
GUARD = """
cat
exec 2>/dev/null
findmnt -Rnr -o SOURCE,TARGET -M "$1" | while read -r source target; do
    case $source in /dev/loop*) fsfreeze --unfreeze "$target" ;; esac
done
if [ -d "$2" ]; then
    echo 0 >"$2/cgroup.freeze"
    echo 1 >"$2/cgroup.kill"
    for _ in $(seq 100); do
        find "$2" -depth -type d -delete && break
        sleep 0.1
    done
fi
umount --lazy "$1"
rm -f "$1/image"
rmdir "$1" && [ ! -d "$2" ]
"""


def log(text: str) -> None:
    print(f"stalls: {text}", file=sys.stderr, flush=True)


def own_group() -> pathlib.Path | None:
    """Returns this process's control group (v2), if processes can be moved to groups below it."""
    lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line[3:] for line in lines if line.startswith("0::")), None)
    for words in map(str.split, pathlib.Path("/proc/self/mounts").read_text().splitlines()):
        if own and words[2] == "cgroup2" and os.access(f"{words[1]}{own}/cgroup.procs", os.W_OK):
            return pathlib.Path(words[1] + own)
    return None


class Sandbox:
    """The control group and the file system of one command."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self.stalls: dict[str, Callable[[], contextlib.AbstractContextManager[float]]] = {}
        self.prefix = ["sh", "-c", 'exec "$@"', "stalls"]
        self.variables: dict[str, str] = {}
        self.disk = tempfile.mkdtemp(prefix="s", dir="/tmp")  # short, for the paths of sockets
        parent = own_group()
        self.group = parent / f"nodelink-stalls-{secrets.token_hex(6)}" if parent else None
        # An empty environment hides the guard from processes.kill_leftovers.
        self.guard = subprocess.Popen(
            ["sh", "-c", GUARD, "guard", self.disk, self.group or ""], stdin=subprocess.PIPE,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}, start_new_session=True)
        cleanup.callback(self.remove)
        for kind, prepare in ("processor", self.create_group), ("disk", self.create_disk):
            try:
                prepare()
            except OSError as error:
                log(f"cannot inject {kind} stalls: {error}")

    def remove(self) -> None:
        self.guard.communicate()
        if self.guard.returncode != 0:
            log(f"could not remove {self.disk} or {self.group}")

    def create_group(self) -> None:
        if self.group is None:
            raise OSError("they need root, or a writable control group (v2)")
        self.group.mkdir()
        (self.group / "cgroup.freeze").write_text("0")
        self.prefix = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(self.group)]
        self.stalls["processor"] = self.stall_processor

    def create_disk(self) -> None:
        if os.geteuid() != 0:
            raise OSError("they need root")
        image = f"{self.disk}/image"  # the mount hides it
        with open(image, "xb") as file:
            file.truncate(DISK_BYTES)
        for command in (["mkfs.ext4", "-q", "-m0", "-Elazy_itable_init,lazy_journal_init", image],
                        ["mount", "-o", "loop,discard,noinit_itable", image, self.disk]):
            result = subprocess.run(command, stderr=subprocess.PIPE, text=True)
            if result.returncode != 0:
                raise OSError(result.stderr.strip())
        os.chmod(self.disk, 0o1777)
        # Unlike the path, a descriptor cannot come to mean another file system.
        self.disk_fd = os.open(self.disk, os.O_RDONLY)
        if os.fstat(self.disk_fd).st_dev == os.stat("/tmp").st_dev:
            raise OSError(f"{self.disk} is not a separate file system")
        self.variables["TMPDIR"] = self.disk
        self.stalls["disk"] = self.stall_disk

    @contextlib.contextmanager
    def stall_processor(self) -> Iterator[float]:
        """Yields the time at which the stall started."""
        switch = pathlib.Path(f"{self.group}/cgroup.freeze")
        switch.write_text("1")
        try:
            yield time.time()
        finally:
            switch.write_text("0")

    @contextlib.contextmanager
    def stall_disk(self) -> Iterator[float]:
        """Yields the time at which the stall started."""
        # A freeze blocks writers while it flushes, so flush first to keep the stall short.
        subprocess.run(["sync", "--file-system", self.disk])
        start = time.time()
        fcntl.ioctl(self.disk_fd, FIFREEZE)
        try:
            yield start
        finally:
            fcntl.ioctl(self.disk_fd, FITHAW)


def inject(sandbox: Sandbox, args: argparse.Namespace, counts: dict[str, int],
           stop: threading.Event) -> None:
    rng = random.Random(args.seed)
    while counts and not stop.wait(rng.uniform(*args.pause)):
        kind, seconds = rng.choice(list(counts)), rng.uniform(*args.length)
        with sandbox.stalls[kind]() as start:
            counts[kind] += 1
            clock = datetime.datetime.fromtimestamp(start).time().isoformat("milliseconds")
            log(f"{clock} {kind} stall of {seconds:.1f} s")
            stop.wait(start + seconds - time.time())
        if (actual := time.time() - start) > seconds + 0.5:
            log(f"{clock} {kind} stall took {actual:.1f} s instead")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**6), metavar="N",
                        help="repeat the stalls of an earlier run (default: random)")
    # A node stops, and an agent reports a disk fault, when a write hangs for 10 s.
    parser.add_argument("--length", type=float, nargs=2, default=(0.5, 3), metavar=("MIN", "MAX"),
                        help="seconds that a stall lasts (default: 0.5 3)")
    parser.add_argument("--pause", type=float, nargs=2, default=(5, 25), metavar=("MIN", "MAX"),
                        help="seconds between stalls (default: 5 25)")
    parser.add_argument("--only", choices=("processor", "disk"), help="inject one kind of stall")
    parser.add_argument("command", nargs=argparse.REMAINDER, metavar="COMMAND...")
    args = parser.parse_args()
    if args.command[:1] == ["--"]:
        del args.command[0]
    if not args.command:
        parser.error("a command is required")
    return args


def main() -> int:
    args = parse_arguments()
    stop = threading.Event()

    def interrupt(number: int, _: object) -> None:
        stop.set()  # the command cannot clean up during a stall
        sys.exit(128 + number)

    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, interrupt)
    signal.signal(signal.SIGTSTP, lambda *_: None)  # Ctrl-Z would make a stall endless
    log(f"seed {args.seed}")
    with contextlib.ExitStack() as cleanup:
        sandbox = Sandbox(cleanup)
        counts = {kind: 0 for kind in sandbox.stalls if args.only in (None, kind)}
        if not counts:
            sys.exit("stalls: no stall can be injected, so the run would prove nothing; "
                     "run it as root")
        injector = threading.Thread(target=inject, args=(sandbox, args, counts, stop), daemon=True)
        try:
            injector.start()
            code = processes.run([*sandbox.prefix, *args.command], **sandbox.variables)
        finally:
            stop.set()
            injector.join()
            log(f"injected {counts.get('processor', 0)} processor stalls and "
                f"{counts.get('disk', 0)} disk stalls with seed {args.seed}")
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main())
