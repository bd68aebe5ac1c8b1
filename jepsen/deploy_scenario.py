"""Chooses what the operator does behind HAProxy while nodes are killed.

Random steps mix releases, a second job and a schedule. Stories are short sequences of steps that
reach the situations which random steps would rarely reach.
"""

import argparse
import dataclasses
import json
import random
import subprocess
import threading
import traceback
import typing

import history
import nemesis
import new_cluster
import report
from deploy_checker import Checker, Observed, check_deployments
from deploy_guide import WEB
from deploy_operator import RUN_S, Operator, Step
from deploy_site import Site
from harness import SLOW, Cluster

BATCHES = [WEB[:2], WEB[2:]]
DOWN_S = 1.5
EXTRA_RUNS = 100  # how many more runs may follow until each kind of event has occurred
STEPS_BETWEEN_STORIES = 20  # after every story has run once
# The first retry may only find out that the command of an interrupted run left its host unhealthy.
FINAL_RETRIES = 2
# What happens in a run, and in which command. See deploy_site.PRELUDE.
TROUBLES = (
    *(("fail", command) for command in ("migrate", "deploy", "verify", "ready")),
    *(("hold", command) for command in ("migrate", "drain", "deploy", "verify", "ready")),
    *[("none", "")] * 3,
)
MAINTENANCE = (
    *(("configure", trouble, "configure") for trouble in ("fail", "hold", "cure")),
    ("configure", "hold", "drain"),
    ("configure", "none", ""),
    *[("restart", "cure", "restart"), ("restart", "none", "")] * 2,
)
AFTER_FAILURE = ("retry", "retry", "rollback", "rollback", "release")

Item = typing.TypeVar("Item")
Steps = typing.Iterator[Step]


class KillNode(nemesis.KillNode):
    """The workload also kills leaders, so the kills take turns to keep a majority."""

    turn = threading.Lock()

    def hit(self) -> nemesis.Done:
        assert self.turn.acquire(timeout=RUN_S * SLOW), "the last killed node did not restart"
        return super().hit()

    def heal(self) -> nemesis.Done | None:
        try:
            return super().heal()
        finally:
            self.turn.release()


class KillLeader(KillNode):
    name = "kill-leader"

    def choose(self) -> tuple[str, str, int]:
        leader = self.cluster.leader()
        return leader, leader, self.cluster.node(leader)["pid"]


def shuffled(rng: random.Random, items: typing.Sequence[Item]) -> typing.Iterator[Item]:
    """Yields each item once in a random order, then starts again."""
    while True:
        yield from rng.sample(items, len(items))


def victims(rng: random.Random, command: str) -> list[str]:
    """Returns one host or a whole batch. The migration may run on any host."""
    if command in ("", "migrate"):
        return WEB if command else []
    batch = rng.choice(BATCHES)
    return rng.choice([batch, [rng.choice(batch)]])


class Workload:
    def __init__(self, operator: Operator, faults: nemesis.Faults, seed: int) -> None:
        self.operator, self.faults = operator, faults
        self.rng = rng = random.Random(seed)
        self.troubles, self.reactions = shuffled(rng, TROUBLES), shuffled(rng, AFTER_FAILURE)
        self.maintenance = shuffled(rng, MAINTENANCE)
        # Each story, with the events for which it is repeated if they are still missing.
        self.stories: dict[typing.Callable[[], Steps], tuple[str, ...]] = {
            self.failed_check: ("batch after a failed recheck", "batch with a paused host out",
                                "return after a recheck"),
            self.last_host: ("restart after a failed command", "refusal to drain the last host"),
            self.unchanged_host: ("return of an unchanged host",),
            self.old_retry: ("warning about mixed versions", "refusal of an old retry",
                             "successful overwrite"),
            self.waiters: ("start in order after a failover", "refusal while others wait",
                           "start behind a killed waiter", "refusal of an overtaken waiter"),
        }

    def state(self) -> Checker:
        return Checker(BATCHES, self.operator.site.journal())

    def is_safe(self, step: Step) -> bool:
        """A run may always drain one host, so only some runs can spare the last one in service."""
        repairs_first = step.action in ("release", "rollback") and not (step.on or step.paused)
        state = self.state()
        all_out = state.out.issuperset(step.on or WEB)
        return repairs_first or all_out or step.action == "risky" or len(state.serving()) > 1

    def random_step(self) -> None:
        rng = self.rng
        if rng.random() < 1 / 3:
            action, trouble, command = next(self.maintenance)
        else:
            action = next(self.reactions) if self.operator.failed else "release"
            trouble, command = next(self.troubles)
        step = Step(action, trouble, command, victims(rng, command))
        if action != "retry":
            out = sorted(self.state().out)
            if rng.random() < 0.4:
                step.on = sorted(rng.sample(WEB, rng.randint(1, len(WEB) - 1)))
            elif out and rng.random() < 0.25:
                step.paused = rng.choice(out)
        self.operator.act(step if self.is_safe(step) else Step("rollback"))

    def tell(self, story: typing.Callable[[], Steps]) -> None:
        """Starts with all hosts in service, and ends early if a fault has made a step unsafe."""
        if down := sorted(set(WEB) - self.state().serving()):
            self.operator.act(Step("rollback", on=down))
        if len(self.state().serving()) == len(WEB):
            for step in story():
                if not self.is_safe(step):
                    break
                self.operator.act(step)

    def failed_check(self) -> Steps:
        broken, other = self.rng.sample(WEB, 2)
        yield Step("release", "fail", "verify", [broken], on=[broken])
        yield Step("release", on=[broken, other], paused=broken)
        yield Step("configure", on=[broken, other])
        yield Step("restart", "cure", "restart", [broken], on=[broken])

    def last_host(self) -> Steps:
        pair = [self.rng.choice(batch) for batch in BATCHES]
        third, last = self.rng.sample([host for host in WEB if host not in pair], 2)
        yield Step("release", "fail", "deploy", pair, on=pair)
        yield Step("configure", "fail", "configure", [third], on=[third])
        if self.state().serving() == {last}:
            yield Step("risky", on=[last])
        yield Step("release", on=[third])
        yield Step("restart", "cure", "restart", pair, on=[pair[0], last])
        yield Step("rollback")

    def unchanged_host(self) -> Steps:
        pair = self.rng.sample(WEB, 2)
        yield Step("release", "fail", "migrate", WEB, on=pair)
        yield Step("retry", "hold", "drain", pair)
        yield Step("restart", on=pair)

    def old_retry(self) -> Steps:
        broken, done, unselected = self.rng.sample(WEB, 3)
        yield Step("release", "fail", "deploy", [broken], on=[broken, done])
        old = self.operator.version
        yield Step("release", on=[done, unselected])
        yield Step("retry", "fail", "deploy", [broken], version=old)
        yield Step("release", on=[broken])
        yield Step("retry", version=old)
        if self.operator.refused:
            yield Step("overwrite", version=old)

    def waiters(self) -> Steps:
        fates = [*self.rng.sample(("killed", "frozen", "waiting"), 3), "waiting"]
        self.operator.queue(self.rng.choice(WEB), fates, self.kill_leader)
        yield from ()

    def kill_leader(self) -> bool:
        fault = KillLeader(self.operator.cluster, 0, 0)
        killed, _ = fault.hit()
        fault.heal()
        return killed

    def work(self, runs: int) -> None:
        """Starts the requested number of runs, and continues until each event has occurred."""
        operator, stories = self.operator, shuffled(self.rng, list(self.stories))
        for _ in self.stories:
            self.tell(next(stories))
        steps = 0
        while len(operator.runs) < runs + EXTRA_RUNS and not self.faults.errors:
            steps += 1
            if len(operator.runs) >= runs:
                state = self.state()
                missing = set(state.missing()) - {"successful retry"}  # the final retries follow
                if state.problems or not missing and all(self.faults.took_effect.values()):
                    break
                for story, events in self.stories.items():
                    if missing.intersection(events):
                        self.tell(story)
            elif steps % STEPS_BETWEEN_STORIES == 0:
                self.tell(next(stories))
            self.random_step()
        operator.act(Step("release", "fail", "deploy", BATCHES[-1]))  # for the final retries


def observe(cluster: Cluster, args: argparse.Namespace, store: report.Store) -> Observed:
    site = Site(cluster.dir / "site")
    operator = Operator(cluster, site, store)
    operator.save_jobs()
    lane = [kind(cluster, args.seed, DOWN_S) for kind in (KillNode, KillLeader)]
    faults = nemesis.Faults(history.History(), args.seed, args.every, [lane])
    errors = []
    with site.running():
        try:
            faults.start()
            try:
                Workload(operator, faults, args.seed).work(args.runs)
            finally:
                faults.stop()
            cluster.wait_healthy(RUN_S)
            site.note("calm")
            for _ in range(FINAL_RETRIES):
                if operator.failed:
                    operator.act(Step("retry"))
            cluster.verify()
        except (AssertionError, subprocess.TimeoutExpired) as error:  # the journal may explain it
            store.say(traceback.format_exc())
            errors.append(str(error))
    history.write_edn(store.dir / "history.edn", faults.history.ops)
    counts = dict(faults.took_effect)
    return Observed(BATCHES, site.journal(), dict(site.requests), counts, errors + faults.errors)


def run(args: argparse.Namespace) -> int:
    store = report.Store(args.store, "deployments")
    store.say(f"seed {args.seed}, into {store.dir}")
    with Cluster(nodes=3, agents=len(WEB) + 1, sets=new_cluster.settings()) as cluster:
        try:
            seen = observe(cluster, args, store)
        finally:
            store.logs(cluster)
        (store.dir / "journal").write_text("".join(f"{line}\n" for line in seen.journal))
        (store.dir / "observed.json").write_text(json.dumps(dataclasses.asdict(seen)))
        result = {**check_deployments(seen), "faults": seen.faults}
        text = json.dumps(result, indent=1)
        (store.dir / "results.json").write_text(text + "\n")
        store.say(text)
    store.say(report.WORDS[result["valid"]])
    return report.EXIT[result["valid"]]
