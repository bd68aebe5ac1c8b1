"""Runs the cells of jepsen/matrix, several at a time, each in its own namespaces. A cell is one
fault on one cluster size. The cells share a total time budget."""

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
AROUND_S = 20  # a cell's time outside its rounds: start, quiet period, final reads, stop


@dataclasses.dataclass(frozen=True)
class Cell:
    fault: str
    nodes: int

    @property
    def name(self) -> str:
        return f"{self.fault}-{self.nodes}"

    def slots(self, jobs: int) -> int:
        """Returns how many of the parallel job slots this cell occupies."""
        return jobs if self.fault != faults.ALL and faults.FAULTS[self.fault].exclusive else 1


class Cells:
    """Runs cells. `options` are the cell.py options for every cell; `seconds` is the total time."""

    def __init__(
        self, cells: list[Cell], options: list[str], store: pathlib.Path, seconds: float, jobs: int
    ) -> None:
        self.cells, self.options, self.store, self.jobs = cells, options, store, jobs
        self.end = time.monotonic() + seconds
        self.left = sum(cell.slots(jobs) for cell in cells)
        self.lock = threading.Lock()

    def run(self, say: typing.Callable[[table.Row], None]) -> list[table.Row]:
        """Returns the rows in cell order, and passes each row to `say` as soon as it is known."""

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
        """Returns how many seconds of fault rounds the next cell gets from the remaining time
        budget."""
        with self.lock:
            turns = max(1.0, self.left / self.jobs)
            self.left -= cell.slots(self.jobs)
        return max(1.0, (self.end - time.monotonic()) / turns - AROUND_S)

    def _one(self, cell: Cell) -> table.Row:
        argv = ["/usr/bin/python3", str(HERE / "cell.py"), "--fault", cell.fault, *self.options]
        argv += ["--nodes", str(cell.nodes), "--seconds", f"{self._share(cell):.1f}"]
        argv += ["--store", str(self.store)]
        # A killed cell cannot delete its temporary files, so give it a directory to delete here.
        with tempfile.TemporaryDirectory(prefix="nl-") as directory:
            with open(self.store / f"{cell.name}.log", "w") as log:
                spaces.run(argv, log, {**os.environ, "TMPDIR": directory})
        return table.read(cell.fault, cell.nodes, self.store / cell.name)
