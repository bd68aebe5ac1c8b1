"""Restarts nodes that exit by themselves, exactly when the shipped systemd unit would."""

import re
import threading

from harness import ROOT, stubs, wait_for
from hosts import Hosts

UNIT = dict(re.findall(r"(?m)^(\w+)=(.*)$", (ROOT / "deploy/nodelinkd.service.in").read_text()))
CLEAN = (0, -1, -2, -13, -15)  # exit code 0, SIGHUP, SIGINT, SIGPIPE, SIGTERM: systemd.service(5)


def restarts(code: int) -> bool:
    """Returns whether systemd restarts after this exit code (or negative signal number)."""
    wanted = {"always": True, "on-failure": code not in CLEAN}[UNIT["Restart"]]
    return wanted and str(code) not in UNIT["RestartPreventExitStatus"].split()


class Units:
    """Restarts nodes as systemd would, during a fault that may make them exit. A node that exits at
    any other time indicates a defect."""

    def __init__(self, cluster: Hosts, nodes: list[str]) -> None:
        self.cluster = cluster
        self.exits: list[str] = []
        self.over = threading.Event()
        self.threads = {
            n: threading.Thread(target=self._supervise, args=(n,), daemon=True) for n in nodes
        }
        for thread in self.threads.values():
            thread.start()

    def _supervise(self, node: str) -> None:
        while not self.over.wait(0.1):
            if (code := self.cluster.processes[node].poll()) is None:
                continue
            self.exits.append(f"{node}:{code}")
            if not restarts(code) or self.over.wait(float(UNIT["RestartSec"].removesuffix("s"))):
                return
            self.cluster.start(node)

    def close(self) -> str:
        """Waits until each node answers or has stopped permanently. Returns the names and exit
        codes of the nodes that exited."""

        def settled(node: str) -> bool:
            given_up = not self.threads[node].is_alive()
            request = stubs()["control"].GetStatusRequest()
            return given_up or bool(self.cluster.control(node).GetStatus(request, timeout=2))

        try:
            wait_for("the nodes answer", lambda: all(map(settled, self.threads)))
        finally:
            self.over.set()
            for thread in self.threads.values():
                thread.join()
        return " ".join(self.exits)
