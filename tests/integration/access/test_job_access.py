"""A user who is limited to some hosts cannot read the jobs of other teams."""

import typing
from collections.abc import Iterator

import grpc
import pytest

from definitions import HOURLY, apply, do, login, send
from harness import Cluster, stubs
from http_client import Api

VALUE = "prod-only-value"
# The user's host a1 has the assigned label env=stage, and declares role=db itself.
HIDDEN = {"prod": "env=prod", "named": "a2", "fact": ".cpus>=100000", "both": "env=prod,&role=db",
          "excluded": "*,!env=stage", "nowhere": "env=none"}
SHOWN = {"anywhere": "", "all": "*", "mine": "a1", "stage": "env=stage", "group": "@stage",
         "narrowed": "env=stage,&.cpus>=1", "declared": "role=db", "any-cpu": ".cpus>=1"}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2, agent_sets=["label=role=db"]) as cluster:
        do(cluster, "agent", "label", "a1", "env=stage")
        do(cluster, "agent", "label", "a2", "env=prod")
        stage = {"verbs": ["view", "output", "run"], "labels": {"env": "stage"}}
        apply(cluster, {
            "groups": [{"name": "stage", "selection": "env=stage"}],
            "jobs": [{"name": name, "selection": selector, "cmd": "true",
                      "env": [f"DSN={VALUE}"] if name in HIDDEN else []}
                     for name, selector in (HIDDEN | SHOWN).items()],
            "roles": [{"name": "stage", **stage}, {"name": "shared", "jobs": ["prod"], **stage}],
            "users": [{"name": "dev", "roles": ["stage"]}, {"name": "guest", "roles": ["shared"]},
                      {"name": "auditor", "roles": ["stage", "viewer"]}]})
        yield cluster


def names(c: Cluster, user: dict[str, typing.Any]) -> set[str]:
    return {job["name"] for job in c.json("export", "jobs", **user)["jobs"]}


def test_lists(c: Cluster) -> None:
    dev = login(c, "dev")
    assert names(c, dev) == set(SHOWN)
    listed = Api(c, "n1", dev["env"]["NODELINK_TOKEN"]).get("/v1/jobs").json()["jobs"]
    assert {job["name"] for job in listed} == set(SHOWN)
    assert names(c, login(c, "guest")) == {"prod"}
    assert names(c, login(c, "auditor")) == set(HIDDEN | SHOWN)
    for job in SHOWN:
        do(c, "job", "run", job, "a1", **dev)


@pytest.mark.parametrize("job", HIDDEN)
def test_every_route_refuses_a_hidden_job(c: Cluster, job: str) -> None:
    dev, messages, spec = login(c, "dev"), stubs()["control"], {"job": job}
    token, why = dev["env"]["NODELINK_TOKEN"], f"job {job} is not for any host that dev may use"
    api = Api(c, "n1", token)
    for reply in (api.get(f"/v1/jobs/{job}"),
                  api.ask("POST", f"/v1/jobs/{job}/run", {"agent": "a1"}),
                  api.ask("POST", f"/v1/jobs/{job}/run"),
                  api.ask("PUT", "/v1/schedules/s", dict(HOURLY, spec=spec))):
        assert reply.status == 403 and why in reply.body.decode()
    assert why in send(c, {"schedules": [dict(HOURLY, spec=spec)]}, **dev).stderr
    control, channel = c.stub("n1", token=token)
    schedule = {"name": "s", "every_ms": 3600000, "selection": "a1", "plan": {"spec": spec}}
    with channel:
        for method, request in [
            ("CreateRun", {"plan": {"spec": spec, "agents": ["a1"]}, "dry_run": True}),
            ("CreateRun", {"plan": {"spec": spec}, "selection": "*", "with_plan": True}),
            ("SetSchedule", {"schedule": schedule, "dry_run": True}),
        ]:
            with pytest.raises(grpc.RpcError, match=why):
                getattr(control, method)(getattr(messages, f"{method}Request")(**request))


def test_a_schedule_stops_when_its_job_moves_to_another_team(c: Cluster) -> None:
    dev = login(c, "dev")
    do(c, "job", "set", "moving", "--on", "env=stage", "--", "true")
    apply(c, {"schedules": [dict(HOURLY, spec={"job": "moving"})]}, **dev)
    do(c, "job", "set", "moving", "--on", "env=prod", "--env", f"DSN={VALUE}",
       "--no-warn", "broken-dependent", "--", "true")
    assert "no run was started" in c.nl("schedule", "run-now", "s", **dev).stderr
    assert VALUE not in do(c, "export", **dev)
    do(c, "schedule", "remove", "s")
    do(c, "job", "remove", "moving")
