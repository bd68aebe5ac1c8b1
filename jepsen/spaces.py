"""Runs a program and its descendants in new network, mount and process namespaces.

When the program exits for any reason, the kernel kills every process in the namespaces and removes
their interfaces, rules, queues and mounts."""

import contextlib
import ctypes
import functools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import typing

TOOLS = ("unshare", "nsenter", "ip", "tc", "nft", "iptables", "mount", "mkfs.ext4")
NEW = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SKIPPED = 77  # the exit code if this machine cannot create the namespaces
CLONE_NEWNET = 0x40000000
# Shell commands that test for the kernel features that every run needs. Their error output names
# what is missing.
TRIAL = """
ip link add br0 type bridge
ip link add t1 type veth peer name t2
nft 'add table bridge t; add chain bridge t c { type filter hook forward priority 0; }'
"""


@functools.cache
def tried(commands: str, spaces: tuple[str, ...] = ("unshare", "--net", "--mount")) -> str:
    """Runs shell commands in new namespaces. Returns their error text, or "" on success."""
    r = subprocess.run([*spaces, "sh", "-ec", commands], capture_output=True, text=True)
    return "" if r.returncode == 0 else r.stderr.strip() or f"fails: {commands}"


def impossible() -> str:
    """Returns why this machine cannot create the namespaces, or "" if it can."""
    if os.geteuid() != 0:
        return "not root"
    if lacking := [t for t in TOOLS if not shutil.which(t)]:
        return f"not installed: {', '.join(lacking)}"
    said = tried(TRIAL, tuple(NEW))
    return f"no namespaces here: {said}" if said else ""


def run(argv: list[str], log: typing.IO[str], env: dict[str, str]) -> int:
    """Runs a program in new namespaces. The program must start with as_first_process()."""
    pipe = subprocess.PIPE
    argv = [*NEW, *argv]
    with subprocess.Popen(argv, stdin=pipe, stdout=log, stderr=log, env=env) as p:
        return p.wait()


def run_again_inside() -> int:
    """Runs this program again in new namespaces, with the flag --inside and its own temporary
    directory. Returns its exit code, or SKIPPED."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if why := impossible():
        print(f"skipped: {why}")
        return SKIPPED
    with tempfile.TemporaryDirectory(prefix="nl-") as directory:
        argv = [sys.executable, *sys.argv, "--inside"]
        return run(argv, sys.stdout, {**os.environ, "TMPDIR": directory})


def as_first_process(
    main: typing.Callable[[], int], cleanup: typing.Callable[[], None] = lambda: None
) -> typing.NoReturn:
    """Acts as process 1: runs `main` in a child and reaps orphans. Exits when standard input
    closes, which ends every process in these namespaces."""
    child = os.fork()
    if child == 0:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os._exit(main())

    def end(code: int) -> typing.NoReturn:
        try:
            cleanup()
        finally:
            os._exit(code)

    signal.signal(signal.SIGINT, lambda *_: end(1))
    threading.Thread(target=lambda: (os.read(0, 1), end(1)), daemon=True).start()
    while True:
        with contextlib.suppress(InterruptedError):
            pid, status = os.wait()
            if pid == child:
                end(os.waitstatus_to_exitcode(status) & 0xFF)


def enter(space: str) -> None:
    """Moves the calling thread into this network namespace."""
    fd = os.open(space, os.O_RDONLY | os.O_CLOEXEC)
    try:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(fd, CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"setns {space}")
    finally:
        os.close(fd)
