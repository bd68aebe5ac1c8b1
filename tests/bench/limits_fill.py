"""Fills a cluster to the limits of docs/reference/limits.md, or to a fraction of them."""

import base64
import collections
import dataclasses
import time
import typing

import storms
from benchmark import Cluster, free_ports, wait_for
from harness import stubs

RACK_SIZE = 50
PAUSED = 32  # as many skipped hosts as a schedule names
BATCH_MAX = 500  # hosts in a batch with hooks
IN_FLIGHT = 200
DAY_MS = 86_400_000
SPARE = 40  # records of each kind that the requests under test can add
ZONES = ("", "Europe/Berlin", "America/New_York", "Asia/Kolkata")

Message = typing.Any
A, C, M, N, R = (stubs()[name] for name in ("access", "control", "command", "notify", "runs"))
UNION = {"no_warn": ["wide-selector"]}  # the selectors add labels to names


@dataclasses.dataclass
class Sizes:
    agents: int = 100_000
    connected: int = 5000  # not a limit, but what two cores serve beside the benchmark
    run_hosts: int = 50_000
    tasks: int = 100_000  # finished
    tasks_of_agent: int = 10_000  # unfinished
    schedules: int = 20_000
    jobs: int = 1000
    groups: int = 1000
    access: int = 10_000
    join_tokens: int = 1000
    targets: int = 64
    notifications: int = 64_000
    unfinished: int = 1_000_000

    def scaled(self, fraction: float) -> "Sizes":
        return Sizes(*(max(4, int(size * fraction)) for size in dataclasses.astuple(self)))

    @property
    def racks(self) -> int:
        return max(1, self.offline // RACK_SIZE)

    @property
    def offline(self) -> int:
        return max(self.run_hosts, self.agents - self.connected - PAUSED - SPARE)


def below(limit: int) -> int:
    """Leaves room for the requests under test."""
    return max(limit - SPARE, limit // 2)


def host(number: int) -> str:
    return f"host-{number}"


def labels(**pairs: object) -> list[dict[str, str]]:
    return [{"key": key, "value": str(value)} for key, value in pairs.items()]


def selector(sizes: Sizes, i: int) -> str:
    """Every kind of term. The paused hosts are part of each selector."""
    rack, group = i % sizes.racks, i % below(sizes.groups)
    terms = (host(i % sizes.offline), f"rack=r{rack}", f"@group{group}",
             f"{host(i % sizes.offline)}*", "team=red", "*", f"rack=r{rack},!{host(rack)}")
    return f"{terms[i % len(terms)]},paused-*"


def schedule(sizes: Sizes, i: int, version: int = 0) -> Message:
    spec = {"job": f"job{i % below(sizes.jobs)}"} if i % 5 == 0 else {"cmd": f"echo {i}"}
    return R.SetScheduleRequest(client_version=19, schedule=M.Schedule(
        name=f"schedule{i}", cron=f"{(i + version) % 60} {i % 24} 29 2 *", timezone=ZONES[i % 4],
        selection=selector(sizes, i), plan={"spec": spec | UNION}))


def script(size: int) -> str:
    line = 'echo "backing up the database of a tenant" >/dev/null\n'
    return line * (size // len(line))


class Filler:
    def __init__(self, cluster: Cluster, sizes: Sizes) -> None:
        self.cluster, self.sizes = cluster, sizes
        self.control = cluster.control(cluster.leader())

    def each(self, method: str, requests: typing.Iterable[Message],
             in_flight: int = IN_FLIGHT) -> None:
        calls: collections.deque[typing.Any] = collections.deque()
        for request in requests:
            calls.append(self.control.ask(method, request, timeout=300))
            if len(calls) >= in_flight:
                calls.popleft().result()
        for call in calls:
            call.result()

    def wait_for_runs(self) -> None:
        request = R.ListRunsRequest(active=True, limit=1)
        wait_for("the end of all runs", lambda: not self.control.ListRuns(request).runs, 900, 0.2)

    def add_agents(self, names: list[str], labels_of: typing.Callable[[int], object]) -> None:
        self.each("CreateAgentToken", (C.CreateAgentTokenRequest(agent_id=name) for name in names))
        self.each("LabelAgent", (C.LabelAgentRequest(agent_id=name, labels=labels_of(i))
                                 for i, name in enumerate(names)))

    def set_jobs(self, command: str) -> None:
        self.each("SetJob", (C.SetJobRequest(client_version=19, job={
            "name": f"job{i}", "spec": {"cmd": command}}) for i in range(below(self.sizes.jobs))))

    def large_jobs(self) -> None:
        """Every fifth schedule runs one of them."""
        self.set_jobs(script(10_000))

    def definitions(self) -> None:
        sizes = self.sizes
        self.each("SetGroup", (C.SetGroupRequest(group={
            "name": f"group{i}", "selection": f"rack=r{i % sizes.racks}"})
            for i in range(below(sizes.groups))))
        self.set_jobs("true")
        self.each("SetExtendedSchedule",
                  (schedule(sizes, i) for i in range(below(sizes.schedules))))

    def access(self) -> None:
        roles = max(1, self.sizes.access // 20)
        users = max(2, (below(self.sizes.access) - 2 * roles) // 2)
        self.each("ChangeAccess", (A.ChangeAccessRequest(set_role={
            "name": f"role{i}", "verbs": ["view", "output", "run", "cancel"],
            "labels": labels(team=f"t{i}" if i > 0 else "red")}) for i in range(roles)))
        self.each("ChangeAccess", (A.ChangeAccessRequest(set_user={
            "name": f"user{i}", "roles": [f"role{i % roles}"]}) for i in range(users)))
        self.each("ChangeAccess", (A.ChangeAccessRequest(set_mapping={
            "group": f"team{i}", "roles": [f"role{i}"]}) for i in range(roles)))
        self.each("CreateUserToken",
                  (A.CreateUserTokenRequest(user=f"user{i}") for i in range(users)))
        self.each("CreateJoinToken", (C.CreateJoinTokenRequest(valid_ms=DAY_MS)
                                      for _ in range(below(self.sizes.join_tokens))))

    def skipped_hosts(self) -> None:
        """Runs every schedule once on the paused hosts. This also fills the history of runs."""
        names = [f"paused-{i}" for i in range(PAUSED)]
        self.add_agents(names, lambda _: labels(team="red"))
        self.each("PauseAgent",
                  (C.PauseAgentRequest(agent_id=name, reason="repair") for name in names))
        self.each("ChangeSchedule", (R.ChangeScheduleRequest(name=f"schedule{i}", run_id=f"now{i}")
                                     for i in range(below(self.sizes.schedules))), 50)
        self.wait_for_runs()

    def notifications(self) -> None:
        """Failed runs notify targets that never answer. This also fills the list of failures."""
        names = [f"target{i}" for i in range(self.sizes.targets - 1)]
        url, key = f"http://127.0.0.1:{free_ports(1)}/", b"whsec_" + base64.b64encode(bytes(32))
        self.each("SetNotifyTarget", (N.SetNotifyTargetRequest(
            target={"name": name, "kind": "WEBHOOK"}, url=url.encode(), key=key) for name in names))
        groups = [names[first:first + 8] for first in range(0, len(names), 8)]
        self.each("CreateExtendedRun", (R.CreateRunRequest(plan={
            "agents": [host(i % self.sizes.offline)], "no_wait": True, "spec": {"cmd": "true"},
            "notify": {"targets": groups[i % len(groups)]}})
            for i in range(self.sizes.notifications // len(groups[0]))), 50)
        self.wait_for_runs()

    def offline_agents(self) -> None:
        self.add_agents([host(i) for i in range(self.sizes.offline)], lambda i: labels(
            rack=f"r{i // RACK_SIZE}", team="red" if i < self.sizes.run_hosts else "blue",
            env="prod"))

    def finished_tasks(self) -> None:
        for i in range(-(-self.sizes.tasks // self.sizes.connected)):
            self.control.CreateRun(R.CreateRunRequest(
                run_id=f"done{i}", selection="bench-*", plan={"spec": {"cmd": "true"}}), timeout=60)
            self.wait_for_runs()

    def unfinished_hosts(self) -> None:
        """A `before` hook that fails may have drained its batch."""
        size = min(BATCH_MAX, self.sizes.connected)
        hosts = [f"bench-g0-{i}" for i in range(size)]
        count = max(2, self.sizes.unfinished // size - 2)
        for first in range(0, count, 20):
            self.each("CreateExtendedRun", (R.CreateRunRequest(
                run_id=f"drain{i}", client_version=19, plan={
                    "agents": hosts, "spec": {"cmd": f"echo {i}"}, "batches": [size],
                    "before": {"agent_id": "a1", "cmd": f"false {i}"},
                    "after": {"agent_id": "a1", "cmd": f"true {i}"}})
                for i in range(first, min(first + 20, count))), 4)
            self.wait_for_runs()

    def unfinished_tasks(self) -> None:
        spec = {"agent_id": host(0), "cmd": "true", "wait_for_agent_ms": DAY_MS}
        self.each("SubmitTask", (C.SubmitTaskRequest(task_id=f"waiting{i}", spec=spec)
                                 for i in range(below(self.sizes.tasks_of_agent))))


def run_steps(*steps: typing.Callable[[], None]) -> None:
    for step in steps:
        began = time.monotonic()
        step()
        print(f"  {step.__name__.replace('_', ' ')}: {time.monotonic() - began:.0f} s", flush=True)


def fill_definitions(cluster: Cluster, sizes: Sizes) -> None:
    filler = Filler(cluster, sizes)
    run_steps(filler.definitions, filler.access)


def fill_fleet(cluster: Cluster, sizes: Sizes, agents: storms.Agents) -> None:
    filler = Filler(cluster, sizes)

    def connected_agents() -> None:
        agents.connect(sizes.connected, list(cluster.nodes), "--rate", "500", "--timeout", "120s")

    run_steps(filler.large_jobs, filler.skipped_hosts, filler.offline_agents, filler.notifications,
              connected_agents, filler.finished_tasks, filler.unfinished_hosts,
              filler.unfinished_tasks)
