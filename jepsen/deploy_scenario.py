"""An operator releases, cancels, retries and rolls back behind HAProxy while nodes are killed."""

import argparse
import dataclasses
import json
import random
import subprocess
import traceback
import typing

import history
import nemesis
import new_cluster
import report
from deploy_checker import Checker, Observed, check_deployments
from deploy_guide import WEB
from deploy_site import FIRST_VERSION, Site
from harness import SLOW, Cluster, wait_for

BATCHES = [WEB[:2], WEB[2:]]
RUN_S = 60
DOWN_S = 1.5
EXTRA_RUNS = 100  # how many more runs may follow until each kind of event has occurred
# The first retry may only find out that the command of an interrupted run left its host unhealthy.
FINAL_RETRIES = 2
# What goes wrong in a run, and in which command. See deploy_site.PRELUDE.
TROUBLES = (
    *(("fail", command) for command in ("migrate", "deploy", "verify")),
    *(("hold", command) for command in ("migrate", "drain", "deploy", "verify", "ready")),
    *[("none", "")] * 3,
)
AFTER_FAILURE = ("retry", "retry", "rollback", "rollback", "release")

Item = typing.TypeVar("Item")


class KillLeader(nemesis.Kill):
    name = "kill-leader"

    def choose(self) -> tuple[str, str, int]:
        leader = self.cluster.leader()
        return leader, leader, self.cluster.node(leader)["pid"]


def shuffled(rng: random.Random, items: typing.Sequence[Item]) -> typing.Iterator[Item]:
    """Yields each item once in a random order, then starts again."""
    while True:
        yield from rng.sample(items, len(items))


def save_jobs(cluster: Cluster, site: Site) -> None:
    web, programs = ["--on", "role=web", "--lock", "web", "--param", "version"], site.folder
    for words in (
        ["agent", "label", ",".join(WEB), "role=web"],
        ["job", "set", "migrate", *web, "--pick", "1", "--", f"{programs}/migrate", "{version}"],
        ["job", "set", "deploy", *web, "--batch", "2", "--hooks-on", "a5",
         "--before", f"{programs}/lb drain $NODELINK_BATCH_HOSTS",
         "--after", f"{programs}/lb ready $NODELINK_BATCH_HOSTS",
         "--verify", f"{programs}/healthy", "--verify-timeout", f"{max(3, SLOW)}s",
         "--", f"{programs}/deploy", "{version}"],
        ["job", "set", "release", "--lock", "web", "--param", "version",
         "--step", "migrate", "--step", "deploy"],
    ):
        done = cluster.nl(*words)
        assert done.returncode == 0, f"{words}: {done.stderr}"


class Operator:
    """Starts one run at a time, and notes its own actions in the journal."""

    def __init__(self, cluster: Cluster, site: Site, store: report.Store) -> None:
        self.cluster, self.site, self.store = cluster, site, store
        self.runs: list[str] = []
        self.version = self.good_version = FIRST_VERSION
        self.failed = False

    def newest_run(self) -> dict[str, typing.Any]:
        def listed() -> list[typing.Any] | None:
            done = self.cluster.nl("run", "list", "-n", "1", "-o", "json")
            return json.loads(done.stdout) if done.returncode == 0 else None

        return dict(wait_for("a run", listed, RUN_S)[0])

    def interrupt(self, client: subprocess.Popen[bytes], command: str) -> None:
        """Cancels the run at the command that waits. A retry may never reach that command."""
        held = self.site.folder / "held"
        wait_for("the held command", lambda: held.exists() or client.poll() is not None, RUN_S)
        if not held.exists():
            return
        run = self.newest_run()["id"]
        if command != "verify":  # a held health check times out, which releases the lock
            rival = self.cluster.nl("job", "run", "release", "version=rival", "--detach")
            if rival.returncode == 0 or run in rival.stderr:
                self.site.note("rival", "accepted" if rival.returncode == 0 else "refused")

        def cancelled() -> bool:
            return self.cluster.nl("run", "cancel", run).returncode == 0

        wait_for(f"{run} is cancelled", lambda: cancelled() or client.poll() is not None, RUN_S)
        self.site.note("cancel")

    def follow(self, words: list[str], cancel_in: str) -> int:
        with open(self.store.dir / "client.log", "a") as log:
            print("$ nodelink", *words, file=log, flush=True)
            client = subprocess.Popen([self.cluster.bin / "nodelink", *words], env=self.cluster.env,
                                      stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            if cancel_in:
                self.interrupt(client, cancel_in)
            return client.wait(RUN_S * SLOW)
        finally:
            client.kill()
            client.wait()

    def act(self, action: str, trouble: str = "none", command: str = "",
            hosts: typing.Sequence[str] = ()) -> None:
        if action == "retry":
            words = ["run", "--retry-failed", self.runs[-1]]
        else:
            self.version = f"v{len(self.runs) + 1}" if action == "release" else self.good_version
            words = ["job", "run", "release", f"version={self.version}"]
        files = [self.site.folder / f"{command}-{host}.{trouble}" for host in hosts]
        for file in files:
            file.touch()
        self.site.note("begin", action, self.version)
        code = self.follow(words, cancel_in=command if trouble == "hold" else "")
        run = self.newest_run()["id"]
        assert run not in self.runs, f"{words} exited with {code} without a run; see client.log"
        wait_for(f"{run} ends", lambda: self.newest_run()["finished_ms"], RUN_S)
        out = self.site.out_of_service()
        self.site.note("exit", code, run, *out)
        for file in (*files, self.site.folder / "held"):
            file.unlink(missing_ok=True)
        self.runs.append(run)
        self.failed = code != 0
        if not self.failed:
            self.good_version = self.version
        planned = f", {trouble} {command} on {','.join(hosts)}" if hosts else ""
        self.store.say(f"{action} {self.version}{planned}: exit {code}, out of service: {out}")


def victims(rng: random.Random, command: str) -> list[str]:
    """Returns one host or a whole batch. The migration may run on any host."""
    if command in ("", "migrate"):
        return WEB if command else []
    batch = rng.choice(BATCHES)
    return rng.choice([batch, [rng.choice(batch)]])


def work(operator: Operator, faults: nemesis.Faults, args: argparse.Namespace) -> None:
    """Starts the requested number of runs, and continues until each kind of event has occurred."""
    rng = random.Random(args.seed)
    troubles, reactions = shuffled(rng, TROUBLES), shuffled(rng, AFTER_FAILURE)
    while len(operator.runs) < args.runs + EXTRA_RUNS and not faults.errors:
        missing = Checker(BATCHES, operator.site.journal()).missing()
        if len(operator.runs) >= args.runs and not missing and all(faults.took_effect.values()):
            break
        action = next(reactions) if operator.failed else "release"
        trouble, command = next(troubles)
        operator.act(action, trouble, command, victims(rng, command))
    operator.act("release", "fail", "deploy", BATCHES[-1])  # leaves work for the final retries


def observe(cluster: Cluster, args: argparse.Namespace, store: report.Store) -> Observed:
    site = Site(cluster.dir / "site")
    operator = Operator(cluster, site, store)
    save_jobs(cluster, site)
    lane = [kind(cluster, args.seed, DOWN_S) for kind in (nemesis.KillNode, KillLeader)]
    faults = nemesis.Faults(history.History(), args.seed, args.every, [lane])
    errors = []
    with site.running():
        try:
            faults.start()
            try:
                work(operator, faults, args)
            finally:
                faults.stop()
            cluster.wait_healthy(RUN_S)
            site.note("calm")
            for _ in range(FINAL_RETRIES):
                if operator.failed:
                    operator.act("retry")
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
