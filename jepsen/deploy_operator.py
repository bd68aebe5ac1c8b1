"""The operator of `jepsen/deployments` uses the client and notes its answers in the journal."""

import contextlib
import dataclasses
import json
import re
import signal
import subprocess
import time
import typing

import report
from deploy_checker import BATCH_SIZE, MAINTENANCE, RETRIES
from deploy_guide import WEB
from deploy_site import FIRST_VERSION, Site
from harness import DISTANT_CRON, SLOW, Cluster, wait_for

RUN_S = 60
REFUSALS = ("overwrite-newer", "last-host")


@dataclasses.dataclass
class Step:
    action: str  # see deploy_checker
    trouble: str = "none"  # the file COMMAND-VICTIM.TROUBLE exists during the run
    command: str = ""
    victims: typing.Sequence[str] = ()
    on: typing.Sequence[str] = ()  # the selected hosts; by default, all
    paused: str = ""  # a host that is paused during the run
    version: str = ""  # the release to retry; by default, the latest


def named_hosts(text: str) -> list[str]:
    """Finds the web hosts in a message, which may abbreviate them, as in a[1-2,4]."""
    hosts = set(re.findall(r"\ba\d\b", text))
    for ranges in re.findall(r"\ba\[([\d,-]+)\]", text):
        for first, last in re.findall(r"(\d)(?:-(\d))?", ranges):
            hosts.update(f"a{n}" for n in range(int(first), int(last or first) + 1))
    return sorted(hosts.intersection(WEB))


class Client:
    """A `nodelink` process. When it ends, its output is appended to client.log."""

    def __init__(self, cluster: Cluster, store: report.Store, name: str, words: list[str]) -> None:
        self.words, self.log = words, store.dir / "client.log"
        self.file = cluster.dir / f"client-{name}.log"
        with open(self.file, "w") as file:
            self.process = subprocess.Popen(cluster.client_command(*words), env=cluster.env,
                                            stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        with open(self.log, "a") as log:
            print("$ nodelink", *self.words, file=log)
            log.write(self.output())

    def output(self) -> str:
        return self.file.read_text()

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def wait(self) -> int:
        return self.process.wait(RUN_S * SLOW)


class Operator:
    """Lets one run work at a time, and notes its own actions in the journal."""

    def __init__(self, cluster: Cluster, site: Site, store: report.Store) -> None:
        self.cluster, self.site, self.store = cluster, site, store
        self.steps = 0
        self.runs: list[str] = []
        self.last_runs: dict[str, str] = {}  # of the latest release of each version
        self.version = self.good_version = FIRST_VERSION  # of the latest release
        self.failed = False  # the latest release
        self.refused = False  # the latest step
        self.rollout = ["--batch", str(BATCH_SIZE), "--hooks-on", "a5",
                        "--before", f"{site.folder}/lb drain $NODELINK_BATCH_HOSTS",
                        "--after", f"{site.folder}/lb ready $NODELINK_BATCH_HOSTS"]

    def ask(self, *words: str) -> str:
        """Repeats an idempotent command until it succeeds, and returns its output."""
        deadline = time.monotonic() + RUN_S * SLOW
        while (done := self.cluster.nl(*words)).returncode != 0:
            assert time.monotonic() < deadline, f"{words}: {done.stderr}"
            time.sleep(0.1)
        return str(done.stdout)

    def save_jobs(self) -> None:
        web, programs = ["--on", "role=web"], self.site.folder
        release = ["--lock", "web", "--param", "version"]
        rollout = [*self.rollout, "--verify-timeout", f"{max(3, SLOW)}s"]
        self.ask("agent", "label", ",".join(WEB), "role=web")
        self.ask("job", "set", "migrate", *web, *release, "--pick", "1",
                 "--", f"{programs}/migrate", "{version}")
        self.ask("job", "set", "deploy", *web, *release, *rollout,
                 "--verify", f"{programs}/healthy", "--", f"{programs}/deploy", "{version}")
        self.ask("job", "set", "release", *release, "--step", "migrate", "--step", "deploy")
        # This job has no lock, so only its hooks relate it to the others.
        self.ask("job", "set", "configure", *web, *rollout,
                 "--verify", f"{programs}/running", "--", f"{programs}/configure")
        self.save_schedule(())

    def save_schedule(self, hosts: typing.Sequence[str]) -> None:
        """The schedule has no health check, and only the operator fires it."""
        self.ask("schedule", "set", "restart", ",".join(hosts) or "role=web", "--lock", "web",
                 "--cron", DISTANT_CRON, *self.rollout, "--", f"{self.site.folder}/restart")

    def recent_runs(self) -> list[dict[str, typing.Any]]:
        return list(json.loads(self.ask("run", "list", "-n", "5", "-o", "json")))

    def try_rival(self, *words: str) -> None:
        rival = self.cluster.nl(*words)
        if rival.returncode == 0 or re.search(r"\block\b", rival.stderr):
            self.site.note("rival", "accepted" if rival.returncode == 0 else "refused")

    def interrupt(self, client: Client, step: Step) -> None:
        """Cancels the run at the command that waits. The run may never reach that command."""
        held = self.site.folder / "held"
        wait_for("the held command", lambda: held.exists() or client.has_exited(), RUN_S)
        if not held.exists():
            return
        run = self.recent_runs()[0]["id"]
        # A held health check times out, which releases the lock.
        if step.command != "verify" and step.action != "configure":
            self.try_rival("job", "run", "release", "version=rival", "--detach")

        def cancelled() -> bool:
            return self.cluster.nl("run", "cancel", run).returncode == 0

        wait_for(f"{run} is cancelled", lambda: cancelled() or client.has_exited(), RUN_S)
        self.site.note("cancel")

    def begin(self, step: Step, version: str) -> list[str]:
        """Notes the start of the step, and returns the arguments of its client."""
        self.site.note("begin", step.action, version, *step.on)
        selector = [",".join(step.on)] if step.on else []
        if step.action == "restart":
            self.save_schedule(step.on)
            fired = self.cluster.nl("schedule", "run-now", "restart")
            assert fired.returncode == 0, f"the schedule did not start: {fired.stderr}"
            return ["run", "follow", fired.stdout.strip()]
        if step.action == "configure":
            return ["job", "run", "configure", *selector]
        flags = ["--overwrite-newer"] if step.action == "overwrite" else []
        if step.action in RETRIES:
            return ["run", "--retry-failed", self.last_runs[version], *flags]
        return ["job", "run", "release", *selector, f"version={version}", *flags]

    def finish(self, step: Step, version: str, run: str, code: int) -> None:
        def has_ended() -> bool:
            return any(each["id"] == run and each["finished_ms"] for each in self.recent_runs())

        wait_for(f"{run} ends", has_ended, RUN_S)
        if step.action in MAINTENANCE:
            records = json.loads(self.ask("unfinished", "list", "-o", "json"))["hosts"]
            self.site.note("unfinished", *sorted({record["agent"] for record in records}))
        else:
            self.last_runs[version] = run
            if step.action not in RETRIES or version == self.version:
                self.version, self.failed = version, code != 0
            if code == 0:
                self.good_version = version
        out = self.site.out_of_service()
        self.site.note("exit", code, run, *out)
        self.runs.append(run)
        self.report(step, version, f"exit {code}, out of service: {out}")

    def report(self, step: Step, version: str, result: str) -> None:
        plan = f"{step.action} {version} on {','.join(step.on) or 'all'}"
        if step.victims:
            plan += f", {step.trouble} {step.command} on {','.join(step.victims)}"
        if step.paused:
            plan += f", {step.paused} paused"
        self.store.say(f"{plan}: {result}")

    def next_version(self, step: Step) -> str:
        self.steps += 1
        if step.action in MAINTENANCE:
            return "-"
        if step.action in RETRIES:
            return step.version or self.version
        return self.good_version if step.action == "rollback" else f"v{self.steps}"

    def set_paused(self, verb: str, host: str) -> None:
        if host:
            self.ask("agent", verb, host)
            self.site.note(verb, host)

    def act(self, step: Step) -> None:
        version = self.next_version(step)
        files = [self.site.folder / f"{step.command}-{on}.{step.trouble}" for on in step.victims]
        for file in files:
            file.touch()
        self.set_paused("pause", step.paused)
        with Client(self.cluster, self.store, "step", self.begin(step, version)) as client:
            if step.trouble == "hold":
                self.interrupt(client, step)
            code = client.wait()
        output, run = client.output(), self.recent_runs()[0]["id"]
        self.refused = run in self.runs
        if self.refused:
            reason = next((word for word in REFUSALS if word in output), "other")
            self.site.note("refused", reason, code)
            self.report(step, version, f"refused ({reason})")
        else:
            for warning in re.findall(r".*mixed-versions.*", output):
                self.site.note("mixed", *named_hosts(warning))
            self.finish(step, version, run, code)
        self.set_paused("resume", step.paused)
        for file in (*files, self.site.folder / "held"):
            file.unlink(missing_ok=True)

    def has_lock(self, version: str) -> bool:
        return (self.site.folder / f"{version}.arrived").exists()

    def serve_next(self, step: Step, clients: dict[str, Client]) -> None:
        """Follows the next release that takes the lock or gives up, and removes its client."""
        since = time.monotonic()

        def ready() -> list[str]:
            return [each for each in clients if self.has_lock(each) or clients[each].has_exited()]

        version = wait_for("a release takes the lock", ready, RUN_S)[0]
        client = clients.pop(version)
        if not self.has_lock(version):
            self.site.note("dismissed", version, client.wait())
            self.report(step, version, f"exit {client.wait()} without a run")
            return
        self.site.note("delay", f"{time.monotonic() - since:.1f}")
        run = self.recent_runs()[0]["id"]
        self.begin(step, version)
        (self.site.folder / f"{version}.gate").unlink()
        self.finish(step, version, run, client.wait())

    def queue(self, host: str, fates: list[str], kill_leader: typing.Callable[[], bool]) -> None:
        """Lets one release for each fate wait for the lock, and kills the leader meanwhile."""
        step = Step("release", on=[host])
        live: dict[str, Client] = {}
        frozen: dict[str, Client] = {}
        with contextlib.ExitStack() as stack:
            for fate in ("holder", *fates):
                version = self.next_version(step)
                (self.site.folder / f"{version}.gate").touch()
                words = ["job", "run", "release", host, f"version={version}",
                         "--wait-for-lock", "10m"]
                client = live[version] = Client(self.cluster, self.store, version, words)
                stack.enter_context(client)
                if fate == "holder":
                    wait_for(f"{version} takes the lock", lambda: self.has_lock(version), RUN_S)
                    continue
                wait_for(f"{version} waits", lambda: "waiting:" in client.output(), RUN_S)
                self.site.note("queued", version)
                if fate == "killed":
                    live.pop(version).process.kill()
                elif fate == "frozen":
                    frozen[version] = live.pop(version)
                    client.process.send_signal(signal.SIGSTOP)
                if fate != "waiting":
                    self.site.note(fate, version)
            if kill_leader():
                self.site.note("failover")
            while live:
                self.serve_next(step, live)
                if live:
                    self.try_rival("run", "a5", "--lock", "web", "--detach", "--", "/bin/true")
                    self.try_rival("schedule", "run-now", "restart")
            for client in frozen.values():
                client.process.send_signal(signal.SIGCONT)
            while frozen:
                self.serve_next(step, frozen)
