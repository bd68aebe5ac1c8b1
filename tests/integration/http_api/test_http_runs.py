"""The HTTP routes for runs, schedules, agent searches and the caller's identity."""

import grpc
import pytest

from harness import DISTANT_CRON, Cluster, Evidence, new_id, stubs, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def api(shared):
    return Api(shared, "n1")


def begin(api, **body):
    reply = api.ask("POST", "/v1/runs", dict({"spec": {"cmd": "true"}}, **body))
    assert reply.status == 201, reply.body
    assert reply.headers["Location"] == f"/v1/runs/{reply.json()['id']}"
    return reply.json()["id"]


def over(api, run):
    def ended():
        shown = api.get(f"/v1/runs/{run}").json()
        return shown if shown["finished_ms"] else None

    return wait_for(f"run {run} ended", ended)


def refused(reply, status, *words):
    assert reply.status == status, reply.body
    for word in words:
        assert word in reply.json()["error"]["message"], reply.body


# ---- runs -----------------------------------------------------------------------


def test_a_run_over_a_selection(shared, api):
    run = begin(api, selection="a[1-3],!a2")
    shown = over(api, run)
    assert (shown["state"], shown["selection"]) == ("completed", "a[1-3],!a2")
    succeeded = {"state": "succeeded", "note": "", "late_result": ""}
    assert shown["hosts"] == [{"agent": a, **succeeded} for a in ("a1", "a3")]
    # The HTTP reply has the same field names and values as the CLI's JSON output.
    seen = shared.json("run", "show", run)
    assert seen == {k: v for k, v in shown.items() if k in seen}
    assert run in [r["id"] for r in Api(shared, "n2").get("/v1/runs").json()["runs"]]


def test_a_run_is_begun_once(api):
    run = new_id("run")
    body = {"id": run, "selection": "a[1-2]", "spec": {"cmd": "true"}}
    assert [api.ask("POST", "/v1/runs", body).status for _ in range(2)] == [201, 200]
    refused(api.ask("POST", "/v1/runs", dict(body, selection="a1")), 409, run)
    refused(api.ask("POST", "/v1/runs", dict(body, spec={"cmd": "false"})), 409, run)


def test_batches_pause_and_stop(api):
    run = begin(api, selection="*", batches=[1, "100%"], ask=True,
                check={"agent": "a1", "cmd": "true"})
    wait_for("the first batch", lambda: api.get(f"/v1/runs/{run}").json()["state"] == "paused")
    assert api.get(f"/v1/runs/{run}").json()["agents"]["succeeded"] == 1
    resumed = api.ask("POST", f"/v1/runs/{run}/resume").json()
    assert (resumed["state"], resumed["changed"]) == ("running", True)
    assert over(api, run)["state"] == "completed"
    refused(api.ask("POST", f"/v1/runs/{run}/cancel"), 409, run, "already finished")
    run = begin(api, selection="*", batches=["1"], stop_after=1, spec={"cmd": "exit 3"})
    assert over(api, run)["state"] == "stopped"


def test_a_run_is_paused_and_cancelled(api):
    run = begin(api, agents=["a1", "a2"], parallel=1, spec={"argv": ["sleep", "600"]})
    assert api.ask("POST", f"/v1/runs/{run}/pause").json()["state"] == "paused"
    assert not api.ask("POST", f"/v1/runs/{run}/pause").json()["changed"]
    assert api.ask("POST", f"/v1/runs/{run}/cancel?reason=enough").status == 200
    assert over(api, run)["state"] == "cancelled"


@pytest.mark.parametrize("body, words", [
    ({"selection": "*"}, ["spec"]),
    ({"spec": {"cmd": "true"}}, ["no agent"]),
    ({"selection": "a1,a77", "spec": {"cmd": "true"}}, ["a77", "not known"]),
    ({"selection": "a1", "agents": ["a1"], "spec": {"cmd": "true"}}, ["either"]),
    ({"selection": "role=none", "spec": {"cmd": "true"}}, ["role=none"]),
    ({"selection": "a[1", "spec": {"cmd": "true"}}, ["a[1"]),
    ({"selection": "a1", "spec": {"cmd": "true", "agent": "a1"}}, ["spec", "agent"]),
    ({"selection": "a1", "spec": "true"}, ["spec"]),
    ({"selection": "a1", "spec": {"cmd": "true"}, "batches": ["0"]}, ["batches"]),
    ({"selection": "a1", "spec": {"cmd": "true"}, "batches": 3}, ["batches"]),
    ({"selection": "a1", "spec": {"cmd": "true"}, "stop_after": "101%"}, ["stop_after"]),
    ({"selection": "a1", "spec": {"cmd": "true"}, "batches": [1],
      "check": {"cmd": "true", "agent": "?"}},
     ["check", "agent"]),
    ({"selection": "a1", "spec": {"cmd": "true"}, "retries": 1}, ["retries"]),
])
def test_a_run_that_is_none(api, body, words):
    refused(api.ask("POST", "/v1/runs", body), 400, *words)


def test_a_run_beyond_the_limit_is_not_started(tmp_path):
    """Open runs may use 64 MiB in total. A refused run leaves nothing behind, so the same request
    succeeds when there is room again."""
    with Cluster(nodes=1, agents=1) as cluster:
        control, evidence = cluster.control("n1"), Evidence(tmp_path)
        # The description makes the plan large. The run pauses after its first agent.
        request = stubs()["control"].CreateRunRequest(
            plan={"agents": ["a1", "a2"], "batches": [1], "ask": True, "what": "x" * 2_090_000})

        def create(number):
            request.run_id = f"large{number:02}"
            request.plan.spec.cmd = evidence.command(request.run_id)
            return control.CreateRun(request)

        with pytest.raises(grpc.RpcError) as refusal:
            for number in range(40):
                create(number)
        assert refusal.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert "too many runs are in progress; nothing was done" in refusal.value.details()
        api = Api(cluster, "n1")
        assert api.get(f"/v1/runs/{request.run_id}").status == 404
        wait_for("the accepted runs", lambda: len(evidence.starts()) == number)
        assert request.run_id not in evidence.starts()
        assert api.ask("POST", "/v1/runs/large00/cancel").status == 200
        over(api, "large00")
        assert not create(number).existed
        wait_for("the repeated run", lambda: request.run_id in evidence.starts())
        assert set(evidence.starts().values()) == {1}


# ---- schedules ------------------------------------------------------------------


def test_a_schedule(shared, api):
    name, path = "http-nightly", "/v1/schedules/http-nightly"
    body = {"cron": DISTANT_CRON, "timezone": "Europe/Berlin", "selection": "a[1-2]",
            "missed": "skip", "spec": {"cmd": "true"}, "batches": [1]}
    assert len(api.ask("PUT", f"{path}?dry-run=true", body).json()["next_ms"]) == 5
    assert api.get(path).status == 404
    assert api.ask("PUT", path, body).status == 200
    assert shared.json("schedule", "show", name).items() <= api.get(path).json().items()
    assert name in [s["name"] for s in api.get("/v1/schedules").json()["schedules"]]
    assert api.ask("POST", f"{path}/pause").json()["next_ms"] == 0
    assert api.ask("POST", f"{path}/resume").json()["next_ms"] > 0
    run = new_id("now")
    reply = api.ask("POST", f"{path}/run-now?id={run}")
    assert (reply.status, reply.json()["run"]) == (201, run)
    assert over(api, run)["schedule"] == name
    assert [r["id"] for r in api.get(f"/v1/runs?schedule={name}").json()["runs"]] == [run]
    assert api.ask("DELETE", path).status == 200
    refused(api.ask("DELETE", path), 404, name)
    refused(api.ask("PUT", path, dict(body, cron="0 2 * *")), 400)
    refused(api.ask("PUT", path, dict(body, missed="never")), 400, "missed")
    refused(api.ask("PUT", path, dict(body, agents=["a1"])), 400, "agents")


# ---- tasks, agents --------------------------------------------------------------


def test_a_task_runs_again(api):
    first = api.ask("POST", "/v1/tasks", {"agent": "a2", "cmd": "echo again"}).json()["id"]
    task = new_id("again")
    replies = [api.ask("POST", f"/v1/tasks/{first}/rerun?id={task}") for _ in range(2)]
    assert [r.status for r in replies] == [201, 200]
    shown = api.get(f"/v1/tasks/{task}").json()
    assert (shown["agent"], shown["cmd"]) == ("a2", "echo again")
    assert api.ask("POST", f"/v1/tasks/{first}/rerun").json()["id"] not in (first, task)
    refused(api.ask("POST", "/v1/tasks/none/rerun"), 404, "none")
    session = api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "true", "input": True})
    refused(api.ask("POST", f"/v1/tasks/{session.json()['id']}/rerun"), 409, "input")


def found(api, query):
    reply = api.get(f"/v1/agents?count=true&{query}")
    assert reply.status == 200, reply.body
    return [a["id"] for a in reply.json()["agents"]], reply.json()["total"]


def test_agents_are_looked_for(shared, api):
    assert shared.nl("agent", "label", "a3", "rack=North-7").returncode == 0
    assert found(api, "selection=a[2-9]") == (["a2", "a3"], 2)
    assert found(api, "search=north") == (["a3"], 1)
    assert found(api, "search=A1") == (["a1"], 1)
    assert found(api, "search=rack%3Dn&label=rack=North-7") == (["a3"], 1)
    assert found(api, "state=connected&state=lost") == (["a1", "a2", "a3"], 3)
    assert found(api, "state=lost") == ([], 0)
    assert found(api, "limit=1&page=a1") == (["a2"], 3)
    assert api.get("/v1/agents?limit=1&page=a1").json()["next_page"] == "a2"
    assert api.get("/v1/agents?limit=1&page=a2").json()["next_page"] == ""
    refused(api.get("/v1/agents?state=happy"), 400, "happy")
    refused(api.get("/v1/agents?selection=a%5B1"), 400, "a[1")


# ---- people ---------------------------------------------------------------------


def test_who_am_i(shared, api):
    me = api.get("/v1/whoami").json()
    assert me["user"] == "" and "admin" in me["may_everywhere"]
    for args in (["role", "add", "north", "--verb", "view,run", "--label", "rack=North"],
                 ["user", "add", "nora", "--role", "north", "--role", "viewer"]):
        done = shared.nl(*args)
        assert done.returncode == 0, done.stderr
    token = shared.nl("token", "create", "--user", "nora").stdout.strip()
    nora = Api(shared, "n2", token)
    me = nora.get("/v1/whoami").json()
    assert (me["user"], me["roles"]) == ("nora", ["north", "viewer"])
    assert (me["may"], me["may_everywhere"]) == (["view", "output", "run"], ["view", "output"])
    asked = nora.get("/v1/whoami?verb=run&agent=a1").json()
    assert asked["allowed"] is False and "rack=North" in asked["why"]


def test_the_audit(api):
    task = api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "echo audited"}).json()["id"]

    def line():
        lines = api.get("/v1/audit?agent=a1&limit=1000").json()["lines"]
        return next((x for x in lines if x.get("task") == task), None)

    assert wait_for("its line", line)["command"] == "echo audited"
    assert api.get("/v1/audit?user=nobody").json()["lines"] == []
