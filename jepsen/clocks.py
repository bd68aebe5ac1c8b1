"""Shifts the wall clocks of running processes (see clock.c) without changing the machine's
clock."""

import contextlib
import email.utils
import http.client
import pathlib
import struct
import time

from runner import TASK

LIBRARY = TASK.parent / "jepsen_clock.so"


class Clocks:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory

    def _file(self, name: str) -> pathlib.Path:
        return self.directory / f"{name}.clock"

    def shift(self, name: str, seconds: int) -> None:
        with open(self._file(name), "r+b") as f:  # write in place: processes have mapped the file
            f.write(struct.pack("=q", seconds))

    def environment(self, name: str) -> dict[str, str]:
        """Returns the environment variables that make a process use this host's shifted clock."""
        if not self._file(name).exists():
            self._file(name).write_bytes(bytes(8))
        return {
            "LD_PRELOAD": LIBRARY.name,  # no path: LD_PRELOAD would split it at a space
            "LD_LIBRARY_PATH": str(LIBRARY.parent),
            "CLOCK_FILE": str(self._file(name)),
        }


def ahead(node: http.client.HTTPConnection) -> float:
    """Returns how many seconds the node's wall clock is ahead, according to its HTTP Date
    header."""
    with contextlib.closing(node) as connection:
        connection.request("GET", "/healthz")
        date = str(connection.getresponse().headers["Date"])
    return email.utils.parsedate_to_datetime(date).timestamp() - time.time()
