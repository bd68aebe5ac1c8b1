"""Measures how long live output pauses. A command on each agent prints lines at a steady rate, and
`nodelink task logs -f` follows each command through each node."""

import contextlib
import subprocess
import threading
import time
import typing

from harness import new_id, stubs, wait_for

if typing.TYPE_CHECKING:
    from hosts import Hosts  # hosts.py indirectly imports this module

PREFIX = "ticker"  # of the task ids; these tasks are not part of the history
TICK_S = 0.2
START_S = 60


class Tickers(contextlib.ExitStack):
    """The commands and their readers run inside the `with` block."""

    def __init__(self, cluster: "Hosts") -> None:
        super().__init__()
        self.cluster = cluster
        # When each line arrived (CLOCK_MONOTONIC ns): {agent: {the reader's first node: times}}.
        self.times: dict[str, dict[str, list[int]]] = {}

    def __enter__(self) -> "Tickers":
        try:
            for agent in self.cluster.config()["agents"]:
                task = self._submit(agent["id"])
                self.times[agent["id"]] = {n: self._follow(task, n) for n in self.cluster.names()}
            readers = [times for by_node in self.times.values() for times in by_node.values()]
            wait_for("output through each node", lambda: all(readers), START_S)
        except BaseException:
            self.close()
            raise
        return self

    def _submit(self, agent: str) -> str:
        task = new_id(PREFIX)
        stop = self.cluster.dir / f"{task}.stop"
        self.callback(stop.touch)
        script = f"until [ -e {stop} ]; do echo; sleep {TICK_S}; done"
        spec = stubs()["command"].TaskSpec(
            agent_id=agent, argv=["/bin/sh", "-c", script], wait_for_agent_ms=START_S * 1000
        )
        request = stubs()["control"].SubmitTaskRequest(task_id=task, spec=spec)
        wait_for(
            f"a ticker on {agent}",
            lambda: self.cluster.control(self.cluster.leader()).SubmitTask(request),
            START_S,
        )
        return task

    def _follow(self, task: str, node: str) -> list[int]:
        """Starts a reader. Returns the list to which it adds the arrival times."""
        times: list[int] = []
        addresses = self.cluster.servers(first=node)
        argv = self.cluster.client_command("task", "logs", "-f", task, "--addr", addresses)
        process = subprocess.Popen(
            [*argv, "--timeout", "10m"], env=self.cluster.env, stdout=subprocess.PIPE
        )

        def read(lines: typing.IO[bytes]) -> None:
            for _ in lines:
                times.append(time.monotonic_ns())

        thread = threading.Thread(target=read, args=(process.stdout,), daemon=True)
        thread.start()
        self.callback(self._end, process, thread)
        return times

    @staticmethod
    def _end(process: "subprocess.Popen[bytes]", thread: threading.Thread) -> None:
        process.kill()
        thread.join()
        process.communicate()
