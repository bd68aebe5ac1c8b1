"""The checkers that the soak test adds. They are pure functions of the observations."""

import collections
import statistics
import typing

from events import Event
from harness import TERMINAL
from history import FAIL, OK, Op, pairs
from verdicts import verdict

# One measurement after a round: "seconds" since the load started, and a value for each series.
Level = dict[str, int]


class Observed(typing.TypedDict):
    features: list[str]
    journal: list[str]  # "TASK ATTEMPT KEY" for each start of a feature's command
    levels: list[Level]
    filled: bool  # the bounded histories were full when the load started
    sanitized: bool


# The growth that counts as noise. It depends neither on a process's size nor on the duration, so a
# longer run finds a slower leak.
ALLOWED = {
    "n1 memory_kb": 3072,
    "n1 fds": 3,
    "n1 threads": 4,  # gRPC starts some threads on demand
    "a1.link memory_kb": 1024,
    "a1.link fds": 2,
    "a1.link threads": 6,  # libuv starts four when a TLS error is first diagnosed
    "a1.supervisor memory_kb": 512,
    "a1.supervisor fds": 2,
    "a1.supervisor threads": 2,
    # These files grow and shrink in cycles, so they may differ by the size of one cycle.
    "n1 raft_kb": 4096,
    "n1 audit_kb": 1024,
    "a1 journal_kb": 8192,
    # These follow the recent load.
    "a1.supervisor memfd_kb": 2048,
    "n1 uploads_kb": 2048,
    "n1 backups_kb": 1024,
    "a1 spool_kb": 2048,
    "n1 other_kb": 32,
    "a1 other_kb": 32,
}
UPLOADS_KEPT_S = 660  # a node deletes an unused upload after ten minutes
LEVELS_MIN = 9


def check_levels(observed: Observed) -> dict:
    """Skips the first third of the run. In the rest, it compares the median of the last quarter
    with that of the first quarter, using at least three measurements for each."""
    levels, problems, unknowns, rows = observed["levels"], [], [], {}
    if not observed["filled"]:
        return verdict([], ["the histories were not filled, so growth is expected"])
    for series, allowed in ALLOWED.items():
        begin = UPLOADS_KEPT_S if series == "n1 uploads_kb" else 0
        values = [level[series] for level in levels[len(levels) // 3:] if level["seconds"] >= begin]
        if len(values) < LEVELS_MIN:
            unknowns.append(f"{series}: {len(values)} of {LEVELS_MIN} measurements; run longer")
            continue
        count = max(3, len(values) // 4)
        first, last = statistics.median_low(values[:count]), statistics.median_low(values[-count:])
        # ASan holds back freed memory. LeakSanitizer checks the processes when they exit.
        judged = not (observed["sanitized"] and series.endswith("memory_kb"))
        rows[series] = {"first": first, "last": last, "allowed": allowed if judged else "any"}
        if judged and last - first > allowed:
            problems.append(f"{series} grew from {first} to {last}, by more than {allowed}")
    return verdict(problems, unknowns, rows=rows)


def check_features(observed: Observed, ops: list[Op]) -> dict:
    """No feature gave a wrong result, and each worked for most clients that were left alone."""
    problems = []
    rows = {name: {"ok": 0, "failed": 0, "interrupted": 0} for name in observed["features"]}
    for call, end in pairs(ops):
        if call.f not in rows:
            continue
        if end is None or end.type == FAIL:
            problems.append(f"{call.value['task']}: {end.value['text'] if end else 'did not end'}")
        elif end.value["interrupted"]:
            rows[call.f]["interrupted"] += 1
        else:
            rows[call.f]["ok" if end.type == OK else "failed"] += 1
    problems += [f"{name}: {row['ok']} operations succeeded and {row['failed']} failed"
                 for name, row in rows.items() if row["ok"] <= row["failed"]]
    if not any(row["interrupted"] for row in rows.values()):
        problems.append("no client was interrupted")
    return verdict(problems, rows=rows)


def check_commands(observed: Observed, events: list[Event]) -> dict:
    """P1, P2: each command of a feature started once, and its task ended once. The key also finds
    a request that ran again under another task id."""
    lines = [line.split() for line in observed["journal"]]
    tasks = collections.Counter(task for task, _, _ in lines)
    keys = collections.Counter(key for _, _, key in lines)
    ends = collections.Counter(e.task for e in events if e.state in TERMINAL)
    problems = [f"{name}: started {n} times" for name, n in (tasks | keys).items() if n > 1]
    problems += [f"{task}: ended {ends[task]} times" for task in tasks if ends[task] != 1]
    return verdict(problems, [] if lines else ["no command started"], started=len(lines))


def judge(observed: Observed, ops: list[Op], events: list[Event]) -> dict[str, dict]:
    return {"features": check_features(observed, ops), "commands": check_commands(observed, events),
            "levels": check_levels(observed)}
