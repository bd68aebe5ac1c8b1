"""Checks deployments behind HAProxy: no run makes the service worse, and retries finish the job.

The evidence is one journal, to which HAProxy, the commands and the operator append. The cluster
contributes only the client's answers. The checker is a pure function of the observations.

    begin ACTION VERSION HOST...    the operator starts a run on these hosts, or else on all
    cancel                          the operator has cancelled the run
    rival refused|accepted          the operator has tried a second run, which does not wait
    mixed HOST...                   the warning `mixed-versions` has named these hosts
    refused REASON CODE             the client has exited without a run
    unfinished HOST...              `unfinished list` names these hosts after the run
    exit CODE RUN HOST...           the run has ended; `show stat` lists these hosts as out
    pause|resume HOST               the operator has paused or resumed an agent
    queued VERSION                  a release has started to wait for the lock
    killed|frozen VERSION           the operator has killed or stopped its client
    failover                        the leader was killed while releases waited
    delay SECONDS                   the lock was free for this long before a waiter took it
    dismissed VERSION CODE          the client of a waiter has exited without a run
    calm                            no more faults follow
    migrate|deploy HOST VERSION     a command of the job `release` starts
    migrated|deployed HOST VERSION  it has succeeded
    configure|restart HOST          the command of the second job or of the schedule starts
    failed COMMAND HOST             a command, a health check or a hook has failed
    verified|probed HOST            the health check of `release` or of `configure` has succeeded
    drain|ready HOST...             a hook starts
    readied HOST...                 the hook --after has succeeded
    ... Server web/HOST ...         HAProxy has changed the state of a server

The actions `release`, `rollback` and `risky` (on the last host) start the job `release`. The
actions `retry` and `overwrite` (with --overwrite-newer) retry the latest release of VERSION. The
actions `configure` and `restart` start the second job and the schedule, and ignore VERSION.
"""

import collections
import dataclasses
import re
import typing

from verdicts import verdict

Json = dict[str, typing.Any]

HAPROXY_LINE = re.compile(r"Server web/(\S+) (enters drain state|is UP)")
BATCH_SIZE = 2
REFUSED = "125"
MAX_DELAY_S = 20  # a silent waiter keeps its place for 6 s, and elections add to that
RETRIES = ("retry", "overwrite")
MAINTENANCE = ("configure", "restart")
# A test in which one of these never happened proves too little.
EVENTS = (
    "successful release",
    "successful retry",
    "failed migrate",
    "failed deploy",
    "failed verify",
    "cancel with a host out",
    "refusal by the lock",
    "retry with a host out",
    "rollback with a later batch out",
    "batch with an unselected host out",
    "batch with a paused host out",
    "refusal to drain the last host",
    "batch after a failed recheck",
    "return after a recheck",
    "restart after a failed command",
    "return of an unchanged host",
    "refusal of an old retry",
    "successful overwrite",
    "warning about mixed versions",
    "start in order after a failover",
    "refusal while others wait",
    "start behind a killed waiter",
    "refusal of an overtaken waiter",
)


@dataclasses.dataclass
class Observed:
    batches: list[list[str]]  # the web hosts, in the order of a run that finds all in service
    journal: list[str]
    requests: dict[str, int]  # the number of answers with each HTTP status or error
    faults: dict[str, int]  # how often each kind of fault took effect
    errors: list[str]  # of the harness and of the processes


def names(hosts: typing.Iterable[str]) -> str:
    return ", ".join(sorted(hosts))


class Release:
    """A run of the job `release` and its retries."""

    def __init__(self, version: str, hosts: set[str]) -> None:
        self.version, self.hosts = version, hosts
        self.migration = ""
        self.pending = set(hosts)  # the hosts of the next retry
        self.contested: set[str] = set()  # a later release of another version selected these hosts
        self.newer: set[str] = set()  # and succeeded on these


class Run:
    def __init__(self, action: str, hosts: set[str], release: Release | None = None) -> None:
        self.action, self.hosts, self.release = action, hosts, release
        self.check = "verify" if release else {"configure": "probe"}.get(action)
        self.cancelled = False
        self.batch: tuple[str, ...] = ()
        self.started: set[tuple[str, str]] = set()
        self.readied: set[str] = set()
        # The run has done its own work on these hosts, which another deployment has broken. They
        # may stay out of service without stopping the run.
        self.excused: set[str] = set()
        self.failed_rechecks: set[str] = set()
        self.passed_rechecks: set[str] = set()
        self.mixed: set[str] = set()
        # What the cluster must answer to a retry.
        self.newer = set(release.newer) if release and action == "retry" else set()


class Checker:
    """Replays the journal. Each `on_` method handles the lines that start with its name."""

    def __init__(self, batches: list[list[str]], journal: list[str]) -> None:
        self.first_batch = set(batches[0])
        self.versions = {host: "" for batch in batches for host in batch}
        self.out: set[str] = set()
        self.paused: set[str] = set()
        self.unverified: set[str] = set()
        self.failed_checks: dict[str, set[str]] = {host: set() for host in self.versions}
        self.failed_commands: dict[str, set[str]] = {host: set() for host in self.versions}
        self.changed: set[str] = set()  # a command may have run there since the last --after
        # A hook that is interrupted may have changed any of its hosts, so the cluster must treat
        # them all as out of service.
        self.in_doubt: set[str] = set()
        self.spared: set[str] = set()  # the hosts that the current batch must not drain
        self.waiting: set[str] = set()  # the hosts that the run must first return to service
        self.releases: list[Release] = []
        self.run = Run("", set())  # the action is empty between runs
        self.waiters: dict[str, str] = {}  # the state of each version, in the order of arrival
        self.saw_failover: set[str] = set()  # versions
        self.calm = self.finished = False
        self.counts = collections.Counter(dict.fromkeys(("runs", *EVENTS), 0))
        self.problems: list[str] = []
        for self.line, text in enumerate(journal, 1):
            self.read(text)

    def problem(self, text: str) -> None:
        self.problems.append(f"journal line {self.line}: {text}")

    def read(self, text: str) -> None:
        if change := HAPROXY_LINE.search(text):
            (self.returned if change[2] == "is UP" else self.drained)(change[1])
            return
        event, *words = text.split()
        if handler := getattr(self, f"on_{event}", None):  # HAProxy also logs other messages
            handler(*words)

    def serving(self) -> set[str]:
        """Returns the hosts that the cluster knows to be in service."""
        return self.versions.keys() - self.out - self.in_doubt

    def missing(self) -> list[str]:
        return [event for event in EVENTS if self.counts[event] == 0]

    # ---- HAProxy ----

    def drained(self, host: str) -> None:
        if host in self.spared and self.waiting:
            self.problem(f"healthy {host} was drained while {names(self.waiting)} stayed out")
        self.out.add(host)
        if self.out == self.versions.keys():
            self.problem(f"{host} was drained although it was the last host in service")

    def returned(self, host: str) -> None:
        if host in self.unverified:
            self.problem(f"{host} returned to service unverified")
        elif failed := self.failed_checks[host]:
            self.problem(f"{host} returned to service without a recheck of {names(failed)}")
        elif self.failed_commands[host]:
            self.problem(f"{host} returned after a failed command, by a run without --verify")
        self.counts["return after a recheck"] += host in self.run.passed_rechecks
        self.out.discard(host)
        # Each defect is reported only once.
        self.failed_checks[host].clear()
        self.failed_commands[host].clear()

    # ---- the operator ----

    def on_begin(self, action: str, version: str, *hosts: str) -> None:
        selected = set(hosts or self.versions)
        if action in MAINTENANCE:
            self.run = Run(action, selected)
        elif action in RETRIES:
            release = [each for each in self.releases if each.version == version][-1]
            self.run = Run(action, set(release.pending), release)
        else:
            self.releases.append(Release(version, selected))
            self.run = Run(action, selected, self.releases[-1])
            self.leave_queue(version)
        for older in self.older_releases():
            older.contested |= self.run.hosts
        self.counts["runs"] += 1
        self.counts["retry with a host out"] += action == "retry" and bool(self.out)
        later = bool(self.out - self.first_batch)
        self.counts["rollback with a later batch out"] += action == "rollback" and later

    def older_releases(self) -> list[Release]:
        """Returns the releases of other versions that began before that of the current run."""
        if not (release := self.run.release):
            return []
        earlier = self.releases[:self.releases.index(release)]
        return [each for each in earlier if each.version != release.version]

    def on_cancel(self) -> None:
        self.run.cancelled = True
        self.in_doubt.update(self.run.batch)  # the hook --after may have been about to exit
        self.counts["cancel with a host out"] += bool(self.out)

    def on_rival(self, answer: str) -> None:
        held = bool(self.run.action)
        if answer == "refused":
            self.counts["refusal by the lock" if held else "refusal while others wait"] += 1
        elif held:
            self.problem("a second release was accepted while the lock was held")
        elif "waiting" in self.waiters.values():
            self.problem("a run that does not wait was accepted while others waited for the lock")

    def on_mixed(self, *hosts: str) -> None:
        self.run.mixed = set(hosts)

    def on_refused(self, reason: str, code: str) -> None:
        run, self.run = self.run, Run("", set())
        contested = run.hosts & run.release.contested if run.release else set()
        if reason == "last-host" and run.action == "risky" and len(self.serving()) <= 1:
            self.counts["refusal to drain the last host"] += 1
        elif reason == "overwrite-newer" and run.action == "retry" and contested:
            self.counts["refusal of an old retry"] += 1
            if code != REFUSED:
                self.problem(f"the refused retry exited with {code}")
        else:
            self.problem(f"the {run.action} was refused without cause ({reason})")

    def on_unfinished(self, *hosts: str) -> None:
        if not self.run.cancelled and (stale := self.run.readied.intersection(hosts)):
            self.problem(f"{names(stale)} returned to service but remained unfinished")

    def on_exit(self, code: str, name: str, *out: str) -> None:
        run = self.run
        if set(out) != self.out:
            self.problem(f"HAProxy lists {sorted(out)} as out, but logged {sorted(self.out)}")
        if code == "0":
            self.check_success(name, set(out))
            self.counts[f"successful {run.action}"] += 1
        if not run.cancelled:
            self.check_progress(name)
        if overwritten := run.newer & run.hosts:
            self.problem(f"{name} was accepted despite a newer version on {names(overwritten)}")
        elif unnamed := run.newer - run.mixed:
            self.problem(f"{name} did not warn about the newer version on {names(unnamed)}")
        elif run.newer:
            self.counts["warning about mixed versions"] += 1
        uniform = len(set(self.versions.values())) == 1 and not out
        self.finished = self.calm and run.action == "retry" and code == "0" and uniform
        self.run = Run("", set())

    def check_success(self, name: str, out: set[str]) -> None:
        if left := out & self.run.hosts - self.paused:
            self.problem(f"{name} exited with 0 while {names(left)} stayed out")
        if release := self.run.release:
            hosts = (release.hosts - release.contested | self.run.hosts) - self.paused
            if behind := [host for host in hosts if self.versions[host] != release.version]:
                self.problem(f"{name} exited with 0 without {release.version} on {names(behind)}")

    def check_progress(self, name: str) -> None:
        """Only a run's own failure may stop it. Paused hosts and failed rechecks may not."""
        run = self.run
        hosts = run.hosts - self.paused
        reached = {host for command, host in run.started if command == "drain"}
        migrated = not run.release or run.release.migration
        if migrated and reached <= run.readied | run.excused and (skipped := hosts - reached):
            self.problem(f"{name} stopped before {names(skipped)} without a failure of its own")
        if run.action == "restart" and (good := hosts & reached & self.out - self.changed):
            self.problem(f"{name} left {names(good)} out of service without cause")

    def on_pause(self, host: str) -> None:
        self.paused.add(host)

    def on_resume(self, host: str) -> None:
        self.paused.discard(host)

    def on_calm(self) -> None:
        self.calm = True

    # ---- releases that wait for the lock ----

    def on_queued(self, version: str) -> None:
        self.waiters[version] = "waiting"

    def on_killed(self, version: str) -> None:
        self.waiters[version] = "killed"

    def on_frozen(self, version: str) -> None:
        self.waiters[version] = "frozen"

    def on_failover(self) -> None:
        self.saw_failover.update(self.waiters)

    def on_delay(self, seconds: str) -> None:
        if float(seconds) > MAX_DELAY_S:
            self.problem(f"the lock was free for {seconds} s while releases waited")

    def leave_queue(self, version: str) -> None:
        if version not in self.waiters:
            return
        order = list(self.waiters)
        state = self.waiters.pop(version)
        if state in ("overtaken", "killed"):
            self.problem(f"{version} started although its waiter was {state}")
        for earlier in order[:order.index(version)]:
            if self.waiters[earlier] == "waiting":
                self.problem(f"{version} started before {earlier}, which had waited longer")
            elif self.waiters[earlier] == "frozen":
                self.waiters[earlier] = "overtaken"
            elif self.waiters[earlier] == "killed":
                self.counts["start behind a killed waiter"] += 1
                del self.waiters[earlier]
        others = any(self.waiters.get(other) == "waiting" for other in self.saw_failover)
        self.counts["start in order after a failover"] += version in self.saw_failover and others

    def on_dismissed(self, version: str, code: str) -> None:
        state = self.waiters.pop(version)
        if state == "overtaken" and code == REFUSED:
            self.counts["refusal of an overtaken waiter"] += 1
        else:
            self.problem(f"the client of {version} exited with {code} while it was {state}")

    # ---- commands, health checks and hooks ----

    def start(self, command: str, *hosts: str) -> None:
        if not self.run.action:
            self.problem(f"{command} started outside a run")
        for host in hosts:
            if (command, host) in self.run.started:
                self.problem(f"{command} ran twice for {host} in one run")
            self.run.started.add((command, host))

    def change(self, command: str, host: str) -> None:
        self.start(command, host)
        if host not in self.out:
            self.problem(f"{host} was changed while in service")
        if host in self.paused:
            self.problem(f"{host} was changed while paused")
        if command != "restart":
            self.unverified.add(host)
            self.failed_commands[host].discard(command)
            # A cancellation may kill the batch's other commands before they write to the journal.
            self.changed.update(self.run.batch)

    def on_migrate(self, host: str, version: str) -> None:
        self.start("migrate", "the database")
        if self.run.release and self.run.release.migration:
            self.problem(f"{host} started the migration to {version} after it had succeeded")

    def on_migrated(self, _: str, version: str) -> None:
        if self.run.release:
            self.run.release.migration = version

    def on_deploy(self, host: str, version: str) -> None:
        self.change("deploy", host)
        if not self.run.release or version != self.run.release.migration:
            self.problem(f"{version} was deployed on {host} without its migration")
        self.versions[host] = ""
        self.failed_checks[host].discard("verify")  # it applied to the previous version

    def on_deployed(self, host: str, version: str) -> None:
        self.versions[host] = version

    def on_configure(self, host: str) -> None:
        self.change("configure", host)
        self.failed_checks[host].discard("probe")

    def on_restart(self, host: str) -> None:
        self.change("restart", host)
        self.run.excused.add(host)
        self.counts["restart after a failed command"] += bool(self.failed_commands[host])

    def on_failed(self, command: str, host: str) -> None:
        self.counts[f"failed {command}"] += 1
        if command in ("deploy", "configure"):
            self.failed_commands[host].add(command)
        elif command in ("verify", "probe"):
            self.failed_checks[host].add(command)
            if command != self.run.check:
                self.run.failed_rechecks.add(host)

    def passed(self, check: str, host: str) -> None:
        self.unverified.discard(host)
        if check == self.run.check:
            self.failed_commands[host].clear()
            if self.failed_checks[host] - {check}:
                self.run.excused.add(host)
        elif check in self.failed_checks[host]:
            self.run.passed_rechecks.add(host)
        self.failed_checks[host].discard(check)

    def on_verified(self, host: str) -> None:
        if self.versions[host] or self.run.check != "verify":
            self.passed("verify", host)

    def on_probed(self, host: str) -> None:
        self.passed("probe", host)

    def on_drain(self, *hosts: str) -> None:
        run = self.run
        self.start("drain", *hosts)
        self.spared = self.versions.keys() - self.in_doubt
        self.waiting = self.out & run.hosts - self.paused - run.excused
        if healthy := self.serving().intersection(hosts):
            if len(healthy) > max(1, BATCH_SIZE - len(self.out)):
                self.problem(f"one batch drained {names(healthy)} with {names(self.out)} out")
            self.counts["batch with an unselected host out"] += bool(self.out - run.hosts)
            self.counts["batch with a paused host out"] += bool(self.out & run.hosts & self.paused)
            self.counts["batch after a failed recheck"] += bool(self.out & run.failed_rechecks)
        if run.action == "restart":
            unchanged = self.out.intersection(hosts) - self.changed
            self.counts["return of an unchanged host"] += bool(unchanged)
        run.batch = hosts
        self.in_doubt.update(hosts)

    def on_ready(self, *hosts: str) -> None:
        self.start("ready", *hosts)
        self.changed.difference_update(hosts)

    def on_readied(self, *hosts: str) -> None:
        self.in_doubt.difference_update(hosts)
        self.run.readied.update(hosts)
        if self.run.release:
            self.run.release.pending.difference_update(hosts)
        for older in self.older_releases():
            older.newer.update(hosts)


def check_deployments(seen: Observed) -> Json:
    checker = Checker(seen.batches, seen.journal)
    total = sum(seen.requests.values())
    failed = {answer: n for answer, n in seen.requests.items() if answer != "200"}
    problems = [f"{n} of {total} requests failed with {answer}" for answer, n in failed.items()]
    problems += seen.errors + checker.problems
    if not checker.finished:
        problems.append("retries did not finish the release after the faults had stopped")
    if total == 0:
        problems.append("no request was sent")
    if missing := checker.missing():
        problems.append("; ".join(f"no {event} occurred" for event in missing))
    problems += [f"no {k} took effect" for k, n in (seen.faults or {"fault": 0}).items() if n == 0]
    return verdict(problems, requests=total, **checker.counts)
