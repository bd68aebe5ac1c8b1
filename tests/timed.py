"""Runs a command and records the processor time of everything that it started.

    timed.py REPORT COMMAND...

REPORT gets the seconds. The exit status is the command's.
"""

import ctypes
import os
import resource
import signal
import sys

PR_SET_CHILD_SUBREAPER = 36


def run(command: list[str]) -> int:
    """Returns the wait status. Daemons become children of this process, so their time counts."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # Ctrl-C reaches the whole process group, and the command decides when it has cleaned up.
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, lambda *_: None)
    child = os.posix_spawnp(command[0], command, os.environ,
                            setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))  # Python ignores these
    while True:
        pid, status = os.wait()
        if pid == child:
            return status


def main(report: str, *command: str) -> int:
    code = os.waitstatus_to_exitcode(run(list(command)))
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    os.makedirs(os.path.dirname(report), exist_ok=True)
    with open(report, "w") as file:
        print(f"{usage.ru_utime + usage.ru_stime:.2f}", file=file)
    if code < 0:
        print(f"{command[0]}: {signal.strsignal(-code)}", file=sys.stderr)
        return 128 - code
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
