"""Selects cases, and runs each on a cluster of the old and a cluster of the new release."""

import collections
import contextlib
import http.client
import itertools
import pathlib
import random
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import command_cases
import ending_cases
import request_cases
import setting_cases
from cases import Case, Outcomes
from release import Release
from scene import Scene, stored_fields
from throwaway import Throwaway
from variables import HISTORY

CASE_ERRORS = (AssertionError, subprocess.TimeoutExpired, OSError, http.client.HTTPException,
               LookupError, ValueError)


def all_cases(old: Throwaway) -> list[Case]:
    """Where two generators produce the same name, the first one counts."""
    release = Release(old.bin)
    cases: dict[str, Case] = {}
    for case in itertools.chain(command_cases.generate(release), setting_cases.generate(release),
                                request_cases.generate(old.description()), ending_cases.generate()):
        cases.setdefault(case.name, case)
    return list(cases.values())


def sample(cases: list[Case], count: int, seed: int) -> list[Case]:
    """Takes turns between the sources and kinds of cases. A case's rank depends only on its name
    and the seed, so that new cases barely change the sample."""
    groups = collections.defaultdict(list)
    for case in sorted(cases, key=lambda case: random.Random(f"{seed} {case.name}").random()):
        groups[case.source, case.kind].append(case)
    turns = itertools.zip_longest(*(groups[key] for key in sorted(groups)))
    return [case for turn in turns for case in turn if case][:count]


class Worker:
    """Runs cases on one cluster, one after the other."""

    def __init__(self, cluster: Throwaway, fields: dict[str, set[str]], stop: threading.Event):
        self.cluster, self.fields, self.stop = cluster, fields, stop
        self.outcomes: Outcomes = {}

    def run_in_scene(self, name: str, cases: list[Case], variables: tuple[str, ...] = ()) -> None:
        with contextlib.closing(Scene(self.cluster, name, self.fields)) as scene:
            for variable in variables:
                scene.value(variable)
            for case in itertools.takewhile(lambda _: not self.stop.is_set(), cases):
                try:
                    self.outcomes[case.name] = case.run(scene)
                except CASE_ERRORS as error:
                    self.outcomes[case.name] = f"{type(error).__name__}: {error}"

    def run(self, cases: list[Case]) -> Outcomes:
        """The cases that read the history run first, while it is still known."""
        name = "history"
        try:
            if readers := [case for case in cases if case.reads_history]:
                self.run_in_scene(name, readers, HISTORY)
            for case in cases:
                if not case.reads_history and not self.stop.is_set():
                    name = case.name
                    self.run_in_scene(name, [case])
        except CASE_ERRORS as error:
            self.stop.set()
            raise RuntimeError(f"the cluster of {self.cluster.bin} is unusable after: {name}\n"
                               f"{error}") from error
        return self.outcomes


class Clusters(contextlib.ExitStack):
    """One or more clusters for each release."""

    def __init__(self) -> None:
        super().__init__()
        self.old: list[Throwaway] = []
        self.new: list[Throwaway] = []

    def start(self, programs: pathlib.Path) -> Throwaway:
        return self.enter_context(Throwaway(programs))

    def add_pairs(self, old: pathlib.Path, new: pathlib.Path, count: int) -> None:
        with ThreadPoolExecutor(2 * count) as pool:
            started = [pool.submit(self.start, programs) for programs in (old, new) * count]
        self.old += [future.result() for future in started[0::2]]
        self.new += [future.result() for future in started[1::2]]

    def run(self, cases: list[Case]) -> tuple[Outcomes, Outcomes]:
        fields = stored_fields(self.old[0].description())
        stop, pairs = threading.Event(), len(self.old)
        with ThreadPoolExecutor(2 * pairs) as pool:
            try:
                sides = [[pool.submit(Worker(cluster, fields, stop).run, cases[index::pairs])
                          for index, cluster in enumerate(side)] for side in (self.old, self.new)]
                old, new = ({name: outcome for future in side
                             for name, outcome in future.result().items()} for side in sides)
            finally:
                stop.set()
        return old, new
