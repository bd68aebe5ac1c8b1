"""Checks guarantee P17 (a schedule fires once per due time): a schedule that fires every second
must have exactly one run for each second, whichever process is killed."""

import collections
import datetime

TIME = "%Y%m%dT%H%M%SZ"


def planned(task: str) -> tuple[str, int]:
    """Returns the schedule name and the due time in seconds from a task id, NAME-TIME-1."""
    name, time, _ = task.rsplit("-", 2)
    at = datetime.datetime.strptime(time, TIME).replace(tzinfo=datetime.timezone.utc)
    return name, int(at.timestamp())


def problems(journal: list[str], every_s: int = 1) -> list[str]:
    """Checks the task ids that the commands wrote, in any order. Reports each due time that ran
    twice, and each one between the first and the last that did not run."""
    times: dict[str, collections.Counter[int]] = collections.defaultdict(collections.Counter)
    for task in journal:
        name, second = planned(task)
        times[name][second] += 1
    found = []
    for name, seen in sorted(times.items()):
        found += [f"{name}: {second} has {n} runs" for second, n in sorted(seen.items()) if n > 1]
        due = range(min(seen), max(seen) + 1, every_s)
        found += [f"{name}: {second} has no run" for second in due if second not in seen]
        found += [f"{name}: {second} was not due" for second in sorted(set(seen) - set(due))]
    return found
