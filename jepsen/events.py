"""Reads the stream of task events, and resumes from its cursor on another node after a failure."""

import contextlib
import dataclasses

from harness import TERMINAL, Cluster, Timeout, wait_for
from http_client import Follower

LAST_S = 20


@dataclasses.dataclass(frozen=True)
class Event:
    event: str  # task, gap
    cursor: str
    task: str
    state: str


class Changes(Follower):
    def __init__(self, cluster: Cluster, from_start: bool = True) -> None:
        super().__init__(cluster, "/v1/events?kind=task" + "&cursor=0-0" * from_start)

    def seen(self) -> list[Event]:
        found = []
        for event, cursor, data in list(self.events):
            task = data.get("id") or data.get("task") or ""
            found.append(Event(event, cursor or "", task, data.get("state", "")))
        return found

    def finish(self, tasks: set[str]) -> None:
        """Waits for the final events of these tasks, then stops reading. A timeout is ignored here,
        because a checker reports missing events later."""

        def told() -> bool:
            return tasks <= {e.task for e in self.seen() if e.state in TERMINAL}

        with contextlib.suppress(Timeout):
            wait_for("the last events", told, LAST_S, every=0.2)
        self.stopped = True
