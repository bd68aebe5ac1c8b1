"""A cluster whose leader gets the inputs of floods.py, for test_floods.py and
scripts/bench-floods."""

import pathlib
import resource
from collections.abc import Sequence

from floods import Flood
from harness import SANITIZED, Cluster, wait_for
from strangers import MIB


class FloodedCluster(Cluster):
    """Three nodes. The leader, `target`, has a memory cap and at least one of the agents."""

    def __init__(self, cap: int, sets: Sequence[str] = (), tls: bool = True) -> None:
        """The target may allocate `cap` bytes more than it has after its start."""
        super().__init__(nodes=3, agents=3, sets=sets, tls=tls)
        self.cap = cap

    def up(self) -> None:
        super().up()
        self.target = self.owner("a1")
        self.pid = self.node(self.target)["pid"]

        def leads() -> bool:
            self.nl("node", "lead", self.target, "--yes")
            return self.leader() == self.target

        wait_for("the agent's node leads", leads, 60)
        if not SANITIZED:  # sanitizers reserve terabytes
            limit = self.memory("VmData") + self.cap
            resource.prlimit(self.pid, resource.RLIMIT_DATA, (limit, limit))

    def memory(self, field: str) -> int:
        """A field of the target's /proc/PID/status, in bytes. VmHWM is the peak of VmRSS."""
        lines = pathlib.Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(x.split()[1]) for x in lines if x.startswith(f"{field}:")) * MIB // 1024

    def flood(self, name: str) -> Flood:
        return Flood(name, self.addr(self.target), self.ca)

    def epochs(self) -> dict[str, int]:
        return {name: self.json("agent", "show", name)["epoch"] for name in ("a1", "a2", "a3")}
