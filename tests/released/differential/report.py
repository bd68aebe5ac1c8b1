"""Compares the outcomes of both releases, and prints the differences in groups."""

import collections
import shlex

from allowed import Allowed
from cases import Case, Outcomes
from observations import Difference, Observation, compare


def summarize(seen: Observation) -> str:
    return f"{seen.measure} {seen.code} {' '.join(seen.message.split())[:200]}".strip()


class Report:
    def __init__(self, allowed: Allowed, verbose: bool) -> None:
        self.allowed, self.verbose = allowed, verbose
        self.errors: list[str] = []
        self.counts: collections.Counter[tuple[str, str]] = collections.Counter()
        self.accepted: collections.Counter[tuple[str, str]] = collections.Counter()
        self.allowed_count = 0
        # For each difference and topic, the cases and their commands.
        self.groups: dict[Difference, dict[str, list[tuple[Case, str]]]] = {}

    def add(self, cases: list[Case], old: Outcomes, new: Outcomes) -> None:
        for case in cases:
            was, now = old[case.name], new[case.name]
            if isinstance(was, str) or isinstance(now, str):
                self.errors += [f"{case.name}\n    has no result on the {side} release: {outcome}"
                                for side, outcome in (("old", was), ("new", now))
                                if isinstance(outcome, str)]
                continue
            first = next(iter(was.values()))
            self.counts[case.source, case.kind] += 1
            self.accepted[case.source, case.kind] += first.succeeded()
            if case.kind == "base" and not first.succeeded():
                self.errors.append(f"{case.name}\n    must succeed on the old release, but gave "
                                   f"{summarize(first)}")
            for command in was | now:
                self.compare(case, command, was.get(command), now.get(command))

    def compare(self, case: Case, command: str, old: Observation | None,
                new: Observation | None) -> None:
        if old and new:
            differences = compare(old, new)
            if self.verbose:
                print(f"[{case.kind}] {command}\n    old: {summarize(old)}\n"
                      f"    new: {summarize(new)}")
        else:
            differences = [Difference("result", *("present" if seen else "absent"
                                                  for seen in (old, new)))]
        for difference in differences:
            if self.allowed.allows(command, difference):
                self.allowed_count += 1
            else:
                topics = self.groups.setdefault(difference, {})
                topics.setdefault(case.topic, []).append((case, command))

    def print(self, invocation: str) -> int:
        """Returns the exit code."""
        for difference, topics in sorted(self.groups.items()):
            print(f"\n{difference}")
            for found in topics.values():
                shown = found if self.verbose else found[:1]
                more = f"  (and {len(found) - 1} similar)" if shown != found else ""
                print("\n".join(f"    {command}{more}" for _, command in shown))
            case = next(iter(topics.values()))[0][0]
            print(f"  repeat: {invocation} --verbose --only {shlex.quote(case.name)}")
        if not self.counts:
            self.errors.append("no case ran; check --only and --sample")
        for error in self.errors:
            print(f"\nerror: {error}")
        print(f"\n{'source':8} {'kind':8} {'cases':>6}  succeeded on the old release")
        for (source, kind), count in sorted(self.counts.items()):
            print(f"{source:8} {kind:8} {count:6} {self.accepted[source, kind]:6}")
        unlisted = sum(len(found) for topics in self.groups.values() for found in topics.values())
        print(f"{self.counts.total()} cases, {unlisted} differences in {len(self.groups)} groups, "
              f"{self.allowed_count} allowed differences, {len(self.errors)} errors")
        return 1 if self.groups or self.errors else 0
