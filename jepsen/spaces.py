"""New network, mount and process namespaces for a program and all that it starts.

When the program ends, however it does, the kernel ends every process in them and removes their
interfaces, rules, queues and mounts.
"""

import contextlib
import ctypes
import functools
import os
import shutil
import signal
import subprocess
import threading
import typing

TOOLS = ("unshare", "nsenter", "ip", "tc", "nft", "iptables", "mount", "mkfs.ext4")
NEW = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SKIPPED = 77  # the exit code where they are impossible
CLONE_NEWNET = 0x40000000
# What the runs cannot do without; what the kernel lacks of it is said by these tools.
TRIAL = """
ip link add br0 type bridge
ip link add t1 type veth peer name t2
nft 'add table bridge t; add chain bridge t c { type filter hook forward priority 0; }'
"""


@functools.cache
def tried(commands: str, spaces: tuple[str, ...] = ("unshare", "--net", "--mount")) -> str:
    """What the shell says when these fail in new namespaces; empty: they don't."""
    r = subprocess.run([*spaces, "sh", "-ec", commands], capture_output=True, text=True)
    return "" if r.returncode == 0 else r.stderr.strip() or f"fails: {commands}"


def impossible() -> str:
    """Why no such namespaces can be made here; empty: they can."""
    if os.geteuid() != 0:
        return "not root"
    if lacking := [t for t in TOOLS if not shutil.which(t)]:
        return f"not installed: {', '.join(lacking)}"
    said = tried(TRIAL, tuple(NEW))
    return f"no namespaces here: {said}" if said else ""


def run(argv: list[str], log: typing.IO[str], env: dict[str, str]) -> int:
    """In new namespaces. The program has to begin with as_first_process()."""
    pipe = subprocess.PIPE
    argv = [*NEW, *argv]
    with subprocess.Popen(argv, stdin=pipe, stdout=log, stderr=log, env=env) as p:
        return p.wait()


def as_first_process(
    main: typing.Callable[[], int], cleanup: typing.Callable[[], None] = lambda: None
) -> typing.NoReturn:
    """Runs main in a child, and buries what loses its parent, as process 1 has to. When whoever
    holds the other end of its standard input ends, so does all in these namespaces."""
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
    """This thread goes on in that network namespace."""
    fd = os.open(space, os.O_RDONLY | os.O_CLOEXEC)
    try:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(fd, CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"setns {space}")
    finally:
        os.close(fd)
