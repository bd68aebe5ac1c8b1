"""Checks schedules with `--pick 1`: each due time runs at most once, and runs or is reported.

The commands' own journal decides what ran. The cluster's runs and failure records must agree with
it. The checker is a pure function of the observations."""

import collections
import dataclasses
import datetime
import typing

from beats import TIME
from verdicts import verdict

Json = dict[str, typing.Any]

NEVER_STARTED = ("waiting", "not_reached", "skipped")  # host states that invite a retry
PASSED_OVER = "passed over"  # the start of a host's note
# Each due time is counted under one of these names.
OUTCOMES = ("ran_once", "ran_twice", "reported_without_running", "not_reported")
DETAILS = ("unknown", "unknown_and_ran", "failed", "without_run", "passed_over", "ran_on_spare")


@dataclasses.dataclass
class Schedule:
    name: str
    first_s: int  # it was due every second from first_s to last_s, both included
    last_s: int
    may_skip: bool = False  # its overlap policy may start no run for a due time

    def run_ids(self) -> list[str]:
        seconds = range(self.first_s, self.last_s + 1)
        times = (datetime.datetime.fromtimestamp(s, datetime.timezone.utc) for s in seconds)
        return [f"{self.name}-{time.strftime(TIME)}" for time in times]


@dataclasses.dataclass
class Observed:
    schedules: list[Schedule]
    journal: list[str]  # "TASK AGENT" for each start of a command
    runs: list[Json]  # from GET /v1/runs/{id}
    failures: list[Json]  # from GET /v1/failures
    faults: dict[str, int]  # how often each kind of fault took effect
    errors: list[str]  # of the harness and of the processes


def starts_by_run(journal: list[str]) -> dict[str, list[str]]:
    """Returns the agents that started each run's command. A task ID is RUN-PLACE."""
    starts = collections.defaultdict(list)
    for task, agent in map(str.split, journal):
        starts[task.rpartition("-")[0]].append(agent)
    return dict(starts)


def host_problems(host: Json, started: bool, reported: bool) -> typing.Iterator[str]:
    """Compares the result of the picked host with the journal and the failure records."""
    agent, state = host["agent"], host["state"]
    if started and state in NEVER_STARTED:
        yield f"ran on {agent}, which is reported as {state}"
    if not started and "succeeded" in (state, host["late_result"]):
        yield f"is reported as succeeded on {agent}, but did not run there"
    if state != "succeeded" and not reported:
        yield f"ended as {state} on {agent}, but has no failure record"


def run_problems(run: Json, starts: list[str], reported: set[str]) -> typing.Iterator[str]:
    """`starts` and `reported` name the agents in the journal and in the run's failure records."""
    picked = [host for host in run["hosts"] if not host.get("unused")]
    if not run["finished_ms"]:
        yield "has not finished"
        return
    if len(picked) != 1:
        yield f"has a result on {len(picked)} hosts instead of one"
        return
    host = picked[0]
    for agent in sorted(set(starts) - {host["agent"]}):
        yield f"ran on {agent}, which is reported as unused"
    yield from host_problems(host, host["agent"] in starts, host["agent"] in reported)
    if (run["state"] == "completed") != (host["state"] == "succeeded"):
        yield f"is {run['state']}, although its host ended as {host['state']}"


def details_of(run: Json, starts: list[str]) -> list[str]:
    """Returns the names in DETAILS that apply to this run."""
    states = {host["state"] for host in run["hosts"]}
    passed_over = any(host["note"].startswith(PASSED_OVER) for host in run["hosts"])
    applies = {
        "unknown": "unknown" in states,
        "unknown_and_ran": "unknown" in states and bool(starts),
        "failed": "failed" in states,
        "passed_over": passed_over,
        "ran_on_spare": passed_over and bool(starts),
    }
    return [name for name, true in applies.items() if true]


class Checker:
    def __init__(self, seen: Observed) -> None:
        self.seen = seen
        self.starts = starts_by_run(seen.journal)
        self.runs = {run["id"]: run for run in seen.runs}
        self.reported = collections.defaultdict(set)
        for failure in seen.failures:
            if failure["kind"] == "run":
                self.reported[failure["id"]].add(failure["agents"])
        self.counts = collections.Counter(dict.fromkeys(("due", *OUTCOMES, *DETAILS), 0))
        self.problems = list(seen.errors)

    def count_outcome(self, run_id: str, reported: bool) -> None:
        starts = self.starts.get(run_id, [])
        if len(starts) > 1:
            self.problems.append(f"{run_id} ran {len(starts)} times, on {', '.join(starts)}")
            self.counts["ran_twice"] += 1
        elif starts:
            self.counts["ran_once"] += 1
        elif reported:
            self.counts["reported_without_running"] += 1
        else:
            self.problems.append(f"{run_id} did not run and was not reported")
            self.counts["not_reported"] += 1

    def check_run(self, run: Json) -> None:
        starts, reported = self.starts.get(run["id"], []), self.reported[run["id"]]
        self.count_outcome(run["id"], bool(reported))
        self.problems += [f"{run['id']} {p}" for p in run_problems(run, starts, reported)]
        self.counts.update(details_of(run, starts))

    def check_schedule(self, schedule: Schedule) -> None:
        """The failure record of a skipped due time does not name that time, so each record accounts
        for one due time without a run."""
        of_schedule = [f for f in self.seen.failures if f["kind"] == "schedule"]
        records = sum(f["id"] == schedule.name for f in of_schedule) if schedule.may_skip else 0
        for run_id in schedule.run_ids():
            self.counts["due"] += 1
            if run_id in self.runs:
                self.check_run(self.runs[run_id])
                continue
            if run_id in self.starts:
                self.problems.append(f"{run_id} ran, but the cluster has no such run")
            self.counts["without_run"] += 1
            self.count_outcome(run_id, records > 0)
            records -= 1
        if records > 0:
            self.problems.append(f"{schedule.name} reports {records} skipped times too many")

    def check_coverage(self, least_due: int) -> None:
        """A test that never needed a spare, or missed a kind of fault, proves too little."""
        if self.counts["due"] < least_due:
            self.problems.append(f"only {self.counts['due']} of {least_due} times were due")
        if self.counts["ran_on_spare"] == 0:
            self.problems.append("no command ran on a spare host")
        faults = self.seen.faults or {"fault": 0}
        self.problems += [f"no {kind} took effect" for kind, n in faults.items() if n == 0]


def check_picks(seen: Observed, least_due: int) -> Json:
    checker = Checker(seen)
    for schedule in seen.schedules:
        checker.check_schedule(schedule)
    due = {run_id for schedule in seen.schedules for run_id in schedule.run_ids()}
    extra = (checker.runs.keys() | checker.starts.keys()) - due
    checker.problems += [f"{run_id} belongs to no due time" for run_id in sorted(extra)]
    checker.check_coverage(least_due)
    return verdict(checker.problems, **checker.counts)
