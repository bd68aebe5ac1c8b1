"""Status, metrics and lists do a bounded amount of work in one loop iteration, and a page does not
cost more because other pages exist."""

import base64
import collections.abc
import re
import typing

import pytest

from harness import Cluster, Control, stubs, wait_for
from http_client import Api
from loop_probe import LoopProbe, Work
from ports import free_port

A, C, F, N, R = (stubs()[name] for name in ("access", "control", "failures", "notify", "runs"))
FEW, MANY = 1000, 4000  # schedules
HOSTS = 6000  # more than one slice of a decision about a schedule
SKIPPING = 150

Message = typing.Any


class Site:
    def __init__(self, cluster: Cluster, probe: LoopProbe) -> None:
        self.cluster, self.probe = cluster, probe
        self.admin = cluster.control("n1")
        self.page_with_few = Work()

    def each(self, method: str, requests: collections.abc.Iterable[Message]) -> None:
        pending = list(requests)
        for first in range(0, len(pending), 200):
            for call in [self.admin.ask(method, r, 120) for r in pending[first:first + 200]]:
                call.result()

    def set_schedule(self, name: str, selection: str, **spec: str) -> None:
        self.admin.SetSchedule(schedule(name, selection, **spec))

    def label(self, agent: str, team: str) -> None:
        self.admin.LabelAgent(C.LabelAgentRequest(
            agent_id=agent, labels=[{"key": "team", "value": team}]))

    def set_role(self, name: str, team: str) -> None:
        self.admin.ChangeAccess(A.ChangeAccessRequest(set_role={
            "name": name, "verbs": ["view"], "labels": [{"key": "team", "value": team}]}))

    def member_of(self, team: str) -> Control:
        self.set_role(team, team)
        self.admin.ChangeAccess(A.ChangeAccessRequest(set_user={"name": team, "roles": [team]}))
        token = self.admin.CreateUserToken(A.CreateUserTokenRequest(user=team)).token
        return self.cluster.stub("n1", token)[0]

    def work(self, request: str) -> Work:
        """The least of three tries, because periodic work may fall into one."""
        tries = []
        for _ in range(3):
            with self.probe.measure() as work:
                REQUESTS[request](self)
            tries.append(work)
        return Work(min(w.longest for w in tries), min(w.total for w in tries))


REQUESTS: dict[str, typing.Callable[[Site], object]] = {
    "status": lambda site: site.admin.GetStatus(C.GetStatusRequest()),
    "metrics": lambda site: site.admin.GetMetrics(C.GetMetricsRequest()),
    "whole list": lambda site: site.admin.ListSchedules(R.ListSchedulesRequest()),
    "page": lambda site: site.admin.ListSchedules(R.ListSchedulesRequest(page_size=100)),
}


def schedule(name: str, selection: str, minute: int = 0, **spec: str) -> Message:
    return R.SetScheduleRequest(schedule={"name": name, "cron": f"{minute} 0 29 2 *",
                                          "selection": selection,
                                          "plan": {"spec": spec or {"cmd": "true"}}})


def names(control: Control, **fields: object) -> list[str]:
    request, found = R.ListSchedulesRequest(**fields), []
    while True:
        reply = control.ListSchedules(request, timeout=120)
        found += [record.name for record in reply.schedules]
        if not reply.next_page_token:
            return found
        request.page_token = reply.next_page_token


@pytest.fixture(scope="module")
def site() -> collections.abc.Iterator[Site]:
    cluster = Cluster(nodes=1, agents=1)
    probe = LoopProbe(cluster)
    with cluster:
        made = Site(cluster, probe)
        made.admin.CreateAgentToken(C.CreateAgentTokenRequest(agent_id="paused"))
        made.admin.PauseAgent(C.PauseAgentRequest(agent_id="paused", reason="repair"))
        made.each("SetSchedule", (schedule(f"s{i}", "paused", i % 60) for i in range(FEW)))
        made.each("ChangeSchedule", (R.ChangeScheduleRequest(name=f"s{i}", run_id=f"now{i}")
                                     for i in range(SKIPPING)))
        made.page_with_few = made.work("page")
        made.each("SetSchedule", (schedule(f"s{i}", "paused", i % 60) for i in range(FEW, MANY)))
        hosts = [f"h{i}" for i in range(HOSTS)]
        made.each("CreateAgentToken", (C.CreateAgentTokenRequest(agent_id=h) for h in hosts))
        made.each("LabelAgent", (C.LabelAgentRequest(
            agent_id=h, labels=[{"key": "team", "value": "red"}]) for h in hosts))
        yield made


@pytest.mark.parametrize("name", ["status", "metrics", "whole list"])
def test_schedules_are_visited_in_slices(site: Site, name: str) -> None:
    work = site.work(name)
    assert work.longest < 0.7 * work.total


def test_a_page_costs_the_same_with_more_schedules(site: Site) -> None:
    assert site.work("page").total < 1.2 * site.page_with_few.total


def test_a_brief_status_visits_no_schedule(site: Site) -> None:
    with site.probe.measure() as work:
        assert site.admin.GetStatus(C.GetStatusRequest(brief=True)).members
    assert work.total < MANY / 2


def test_an_idle_node_does_not_visit_its_schedules(site: Site) -> None:
    def uptime_ms() -> int:
        return int(Api(site.cluster, "n1").get("/v1/health").json()["uptime"] * 1000)

    began = uptime_ms()
    with site.probe.measure() as work:
        wait_for("two sweeps of the uploads", lambda: uptime_ms() > began + 2000, every=0.5)
    assert work.longest < MANY


def test_sliced_counts_and_lists_are_complete(site: Site) -> None:
    expected = [f"s{i}" for i in range(MANY)]
    assert names(site.admin, page_size=700) == sorted(expected)
    by_due_time = sorted(expected, key=lambda name: (int(name[1:]) % 60, name))
    assert names(site.admin) == by_due_time
    api = Api(site.cluster, "n1")
    assert [s["name"] for s in api.get("/v1/schedules", timeout=120).json()["schedules"]] == \
        by_due_time
    calls = [site.admin.ask("GetStatus", C.GetStatusRequest()) for _ in range(20)]
    assert {call.result().fleet.schedules_skipping for call in calls} == {SKIPPING}
    page = api.get("/metrics").body.decode()
    assert sum(map(int, re.findall(r"^nodelink_schedules{.*} (\d+)", page, re.M))) == MANY
    assert re.findall(r"^nodelink_schedule_skipped_hosts{.*} (\d+)", page, re.M) == ["1"] * 100


def test_a_page_of_agents_is_rendered_in_slices(site: Site) -> None:
    with site.probe.measure() as work:
        reply = Api(site.cluster, "n1").get("/v1/agents?limit=2000&natural_order=true&count=true")
    page = reply.json()
    assert [agent["id"] for agent in page["agents"]] == ["a1", *(f"h{i}" for i in range(1999))]
    assert (page["total"], page["next_page"]) == (HOSTS + 2, "h1998")
    assert work.longest < work.total / 2


def test_a_page_of_tasks_is_rendered_in_slices(site: Site) -> None:
    ids = [f"task{i:04}" for i in range(1000)]
    site.each("SubmitTask", (C.SubmitTaskRequest(task_id=task, spec={
        "agent_id": "h2", "cmd": "true", "wait_for_agent_ms": 600_000}) for task in ids))
    site.each("CancelTask", (C.CancelTaskRequest(task_id=task) for task in ids))
    with site.probe.measure() as work:
        reply = Api(site.cluster, "n1").get("/v1/tasks?limit=1000&agent=h2")
    assert sorted(task["id"] for task in reply.json()["tasks"]) == ids
    assert work.longest < 0.7 * work.total


def test_jobs_for_all_hosts_are_listed_without_an_index_of_the_hosts(site: Site) -> None:
    green = site.member_of("green")
    site.admin.SetJob(C.SetJobRequest(job={"name": "anywhere", "spec": {"cmd": "true"}}))
    with site.probe.measure() as work:
        green.ListJobs(C.ListJobsRequest(page_size=100))
    assert work.total < HOSTS


def test_a_long_cron_field_is_refused_with_its_limit(site: Site) -> None:
    reply = Api(site.cluster, "n1").ask("PUT", "/v1/schedules/long", {
        "cron": "1," * 128 + "1 * * * *", "selection": "a1", "spec": {"cmd": "true"}})
    assert reply.status == 400 and "at most 255 characters" in reply.json()["error"]["message"]


def test_shared_decisions_follow_every_change(site: Site) -> None:
    red, blue, last = site.member_of("red"), site.member_of("blue"), "h999"

    def set_group(selection: str) -> None:
        site.admin.SetGroup(C.SetGroupRequest(group={"name": "g", "selection": selection}))

    def set_job(selection: str) -> None:
        site.admin.SetJob(C.SetJobRequest(job={"name": "j", "spec": {"cmd": "true"},
                                               "selection": selection}))

    def seen(control: Control = red) -> list[str]:
        return names(control, page_size=1)

    set_group("h1")
    set_job("h1")
    site.set_schedule("z-all", "h*")
    site.set_schedule("z-group", "@g")
    site.set_schedule("z-job", "*", job="j")
    everything = ["z-all", "z-group", "z-job"]
    with site.probe.measure() as first:
        assert seen() == everything
    with site.probe.measure() as second:
        assert seen() == everything
    assert second.total < 0.8 * first.total and first.longest < first.total / 2
    assert seen(blue) == []

    site.label(last, "blue")
    assert seen() == ["z-group", "z-job"]
    set_group(last)
    assert (seen(), seen(blue)) == (["z-job"], ["z-group"])
    set_job(last)
    assert (seen(), seen(blue)) == ([], ["z-group", "z-job"])
    site.set_role("red", "blue")
    assert seen() == ["z-group", "z-job"]
    site.set_role("red", "red")
    assert seen() == []
    site.admin.RevokeAgentToken(C.RevokeAgentTokenRequest(agent_id=last))
    assert seen() == ["z-all"]
    site.admin.CreateAgentToken(C.CreateAgentTokenRequest(agent_id="h-new"))
    assert seen() == []
    site.admin.DeleteAgent(C.DeleteAgentRequest(agent_id="h-new"))
    assert seen() == ["z-all"]


def test_notifications_and_failures_are_paged_in_order(site: Site) -> None:
    targets, runs = [f"t{i}" for i in range(8)], 300
    site.each("SetNotifyTarget", (N.SetNotifyTargetRequest(
        target={"name": name, "kind": "WEBHOOK"}, url=f"http://127.0.0.1:{free_port()}/".encode(),
        key=b"whsec_" + base64.b64encode(bytes(32))) for name in targets))
    site.each("CreateExtendedRun", (R.CreateRunRequest(run_id=f"fails{i}", plan={
        "agents": ["h1"], "no_wait": True, "spec": {"cmd": "true"},
        "notify": {"targets": targets}}) for i in range(runs)))
    request = N.ListNotificationsRequest(limit=5000, page_size=1000)
    wait_for("all notifications",
             lambda: site.admin.ListNotifications(request).total == runs * len(targets))

    def listed(limit: int) -> list[tuple[int, int, str]]:
        request, found = N.ListNotificationsRequest(limit=limit, page_size=900), []
        while True:
            reply = site.admin.ListNotifications(request)
            found += [(-n.created_ms, -n.sequence, n.target) for n in reply.notifications]
            if not reply.next_page_token:
                return found
            request.page_token = reply.next_page_token

    with site.probe.measure() as work:
        listed(7)
    assert work.longest < 5 * runs * len(targets)
    everything = listed(5000)
    assert everything == sorted(set(everything)) and len(everything) == runs * len(targets)
    assert listed(1500) == everything[:1500] and listed(7) == everything[:7]

    page, failed = F.ListFailuresRequest(limit=70), []
    while True:
        reply = site.admin.ListFailures(page)
        failed += [failure.id for failure in reply.failures if failure.id.startswith("fails")]
        if not reply.next_page_token:
            break
        page.page_token = reply.next_page_token
    assert sorted(failed) == sorted(f"fails{i}" for i in range(runs))


def test_the_dry_run_of_run_now_names_an_active_run(site: Site) -> None:
    api = Api(site.cluster, "n1")
    site.set_schedule("slow", "a1", cmd="sleep 600")
    assert not api.ask("POST", "/v1/schedules/slow/run-now?dry-run").json().get("obstacle")
    assert api.ask("POST", "/v1/schedules/slow/run-now?id=first").status < 300
    obstacle = api.ask("POST", "/v1/schedules/slow/run-now?dry-run").json()["obstacle"]
    refusal = api.ask("POST", "/v1/schedules/slow/run-now")
    assert refusal.status == 409 and obstacle in refusal.json()["error"]["message"]
    site.admin.ChangeRun(R.ChangeRunRequest(run_id="first", verb="CANCEL"))
    site.admin.ChangeSchedule(R.ChangeScheduleRequest(name="slow", verb="REMOVE"))
