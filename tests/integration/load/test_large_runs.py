"""Large runs and many unfinished hosts: the work that they cause on a node."""

import pytest

from harness import Cluster, stubs, wait_for
from http_client import Api
from loop_probe import LoopProbe

C, R, U = (stubs()[name] for name in ("control", "runs", "unfinished"))
DRAINED = [f"a{i}" for i in range(1, 5)]
FLEET = [f"host-{i}" for i in range(4000)]
NOTHING = {"spec": {"cmd": "true"}, "no_wait": True}
WAITING = {"spec": {"cmd": "true", "wait_for_agent_ms": 600_000}}


def call_all(probe, method, requests):
    for first in range(0, len(requests), 100):
        control = probe.cluster.control("n1")
        for call in [control.ask(method, request) for request in requests[first:first + 100]]:
            call.result()


def wait_for_runs(probe):
    request = R.ListRunsRequest(active=True, limit=1)
    wait_for("the end of all runs", lambda: not probe.cluster.control("n1").ListRuns(request).runs)


def create_run(probe, **fields):
    request = R.CreateRunRequest(client_version=19, with_plan=True, **fields)
    return probe.cluster.control("n1").CreateExtendedRun(request)


def add_agents(probe, names):
    call_all(probe, "CreateAgentToken", [C.CreateAgentTokenRequest(agent_id=n) for n in names])


def cancel(probe, run_id):
    probe.cluster.control("n1").ChangeRun(R.ChangeRunRequest(run_id=run_id, verb="CANCEL"))
    wait_for_runs(probe)


def work_of(probe, action):
    with probe.measure() as work:
        action()
    return work


@pytest.fixture
def probe():
    cluster = Cluster(nodes=1, agents=len(DRAINED))
    probe = LoopProbe(cluster)
    with cluster:
        yield probe


@pytest.fixture(scope="module")
def fleet():
    """Its agents have never connected. The run `large` has failed on all of them."""
    cluster = Cluster(nodes=1, agents=0)
    probe = LoopProbe(cluster)
    with cluster:
        add_agents(probe, FLEET)
        create_run(probe, run_id="large", plan={**NOTHING, "agents": FLEET})
        wait_for_runs(probe)
        yield probe


# ---- unfinished hosts -----------------------------------------------------------


def drain(probe, services):
    """A `before` hook that fails leaves a record for each host of its batch."""
    call_all(probe, "CreateExtendedRun", [R.CreateRunRequest(client_version=19, plan={
        "agents": DRAINED, "spec": {"cmd": "true"}, "batches": [len(DRAINED)],
        "before": {"agent_id": "a1", "cmd": f"false {i}"}}) for i in services])
    wait_for_runs(probe)


def test_records_of_other_services_add_no_work(probe):
    control = probe.cluster.control("n1")
    add_agents(probe, FLEET[:100])
    related = {"spec": {"cmd": "true"}, "agents": DRAINED, "batches": [2],
               "after": {"agent_id": "a2", "cmd": "true"}}

    def use_cluster():
        cancel(probe, create_run(probe, plan={**WAITING, "agents": FLEET[:100]}).run.id)
        assert not create_run(probe, plan=related, dry_run=True).unfinished

    drain(probe, range(1))
    few = work_of(probe, use_cluster).total
    drain(probe, range(1, 100))
    assert work_of(probe, use_cluster).total < 3 * few

    listed = control.ListUnfinished(U.ListUnfinishedRequest())
    keys = [record.key for record in listed.hosts]
    assert listed.count == len(keys) >= 100 and keys == sorted(keys)
    related["after"]["agent_id"] = "a1"
    previewed = create_run(probe, plan=related, dry_run=True).unfinished
    assert [record.key for record in previewed] == keys[:100]
    cleared = control.ClearUnfinished(U.ClearUnfinishedRequest(selection="*"))
    assert [record.key for record in cleared.hosts] == keys


# ---- large runs -----------------------------------------------------------------


def test_a_selector_is_evaluated_in_slices(fleet):
    def select():
        reply = create_run(fleet, selection="host-7,host-3999", plan=NOTHING, dry_run=True)
        assert reply.run.plan.agents == ["host-7", "host-3999"]

    work = work_of(fleet, select)
    assert work.longest < work.total / 2


def test_a_sliced_selector_works_with_a_job_and_an_idempotency_key(fleet):
    fleet.cluster.control("n1").SetJob(C.SetJobRequest(job={
        "name": "j", "spec": {"cmd": "true"}, "selection": "host-399*"}))
    first, second = (create_run(fleet, run_id="keyed", idempotency_key="k", selection="*9",
                                plan={"spec": {"job": "j"}, "no_wait": True}) for _ in range(2))
    assert first.run.plan.agents == ["host-399", "host-3999"]
    assert second.existed and second.run.id == first.run.id
    wait_for_runs(fleet)


def test_a_retry_does_not_sort_the_hosts(fleet):
    request = R.GetRunRequest(run_id="large", for_retry=True)
    work = work_of(fleet, lambda: fleet.cluster.control("n1").GetRun(request))
    assert work.total < 20 * len(FLEET)


@pytest.mark.parametrize("path, count_hosts", [
    ("", lambda reply: len(reply["hosts"])),
    ("/batches", lambda reply: sum(map(len, reply["batches"]))),
    ("/results", lambda reply: sum(group["count"] for group in reply["groups"]))])
def test_the_hosts_of_a_run_are_rendered_in_slices(fleet, path, count_hosts):
    with fleet.measure() as work:
        reply = Api(fleet.cluster, "n1").get(f"/v1/runs/large{path}").json()
    assert count_hosts(reply) == len(FLEET)
    assert work.longest < 8 * len(FLEET)
