"""Runs the cells of jepsen/matrix, some at a time, each in namespaces of its own, so that the time
for all of them is used and not exceeded."""

import concurrent.futures
import dataclasses
import os
import pathlib
import tempfile
import threading
import time
import typing

import faults
import spaces
import table

HERE = pathlib.Path(__file__).resolve().parent
AROUND_S = 20  # what a cell takes beside its rounds: start, quiet, final reads, stop


@dataclasses.dataclass(frozen=True)
class Cell:
    fault: str
    nodes: int

    @property
    def name(self) -> str:
        return f"{self.fault}-{self.nodes}"

    def slots(self, jobs: int) -> int:
        """How many of the parallel jobs it occupies."""
        return jobs if self.fault != faults.ALL and faults.FAULTS[self.fault].exclusive else 1


class Cells:
    """options: those of cell.py that are the same for all. seconds: for all cells together."""

    def __init__(
        self, cells: list[Cell], options: list[str], store: pathlib.Path, seconds: float, jobs: int
    ) -> None:
        self.cells, self.options, self.store, self.jobs = cells, options, store, jobs
        self.end = time.monotonic() + seconds
        self.left = sum(cell.slots(jobs) for cell in cells)
        self.lock = threading.Lock()

    def run(self, say: typing.Callable[[table.Row], None]) -> list[table.Row]:
        """In the order of the cells; says each row as soon as it is known."""

        def one(cell: Cell) -> table.Row:
            row = self._one(cell)
            say(row)
            return row

        rows = {cell: one(cell) for cell in self.cells if cell.slots(self.jobs) > 1}
        others = [cell for cell in self.cells if cell not in rows]
        with concurrent.futures.ThreadPoolExecutor(self.jobs) as pool:
            rows.update(zip(others, pool.map(one, others)))
        return [rows[cell] for cell in self.cells]

    def _share(self, cell: Cell) -> float:
        """Seconds of rounds for the next cell: those that begin at once share what is left."""
        with self.lock:
            turns = max(1.0, self.left / self.jobs)
            self.left -= cell.slots(self.jobs)
        return max(1.0, (self.end - time.monotonic()) / turns - AROUND_S)

    def _one(self, cell: Cell) -> table.Row:
        argv = ["/usr/bin/python3", str(HERE / "cell.py"), "--fault", cell.fault, *self.options]
        argv += ["--nodes", str(cell.nodes), "--seconds", f"{self._share(cell):.1f}"]
        argv += ["--store", str(self.store)]
        # A cell that is killed leaves its files: they go here.
        with tempfile.TemporaryDirectory(prefix="nl-") as directory:
            with open(self.store / f"{cell.name}.log", "w") as log:
                spaces.run(argv, log, {**os.environ, "TMPDIR": directory})
        return table.read(cell.fault, cell.nodes, self.store / cell.name)
