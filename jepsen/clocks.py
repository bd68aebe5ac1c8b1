"""Wall clocks of processes that can be shifted while they run (clock.c); the machine's own is left
alone."""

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
        with open(self._file(name), "r+b") as f:  # the same file: it is mapped
            f.write(struct.pack("=q", seconds))

    def environment(self, name: str) -> dict[str, str]:
        """What a process needs to live by that clock."""
        if not self._file(name).exists():
            self._file(name).write_bytes(bytes(8))
        return {
            "LD_PRELOAD": LIBRARY.name,  # a blank in its folder's name would end it
            "LD_LIBRARY_PATH": str(LIBRARY.parent),
            "CLOCK_FILE": str(self._file(name)),
        }


def ahead(node: http.client.HTTPConnection) -> float:
    """Seconds that its wall clock is ahead, by its own word."""
    with contextlib.closing(node) as connection:
        connection.request("GET", "/healthz")
        date = str(connection.getresponse().headers["Date"])
    return email.utils.parsedate_to_datetime(date).timestamp() - time.time()
