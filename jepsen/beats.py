"""P17: of a schedule that fires each second, every time has exactly one run, whatever dies then."""

import collections
import datetime

TIME = "%Y%m%dT%H%M%SZ"


def planned(task: str) -> tuple[str, int]:
    """Schedule and second of a task's id: NAME-TIME-1."""
    name, time, _ = task.rsplit("-", 2)
    at = datetime.datetime.strptime(time, TIME).replace(tzinfo=datetime.timezone.utc)
    return name, int(at.timestamp())


def problems(journal: list[str], every_s: int = 1) -> list[str]:
    """What is wrong with the ids that the commands wrote, in any order: a time twice, or none at a
    time between the first and the last one."""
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
