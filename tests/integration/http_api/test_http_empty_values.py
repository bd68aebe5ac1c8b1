"""No route ignores a part of a request, or takes an empty value for the default.

The routes come from the API's description, so a new one is covered too."""

import json
import re

import pytest

from harness import DISTANT_CRON, Cluster, wait_for
from http_client import Api

TASK = {"agent": "a1", "cmd": "true"}
RUN = {"selection": "a1", "spec": {"cmd": "true"}}
SCHEDULE = dict(RUN, cron=DISTANT_CRON)
JOB = {"cmd": "true", "selection": "a1", "as_user": "nobody"}


def wait_until_idle(api):
    wait_for("the runs end", lambda: not api.get("/v1/runs?active=true").json()["runs"])
    tasks = "/v1/tasks?state=pending&state=dispatched&state=running"
    wait_for("the tasks end", lambda: not api.get(tasks).json()["tasks"])


@pytest.fixture(scope="module")
def prepared():
    """A task, a failed run, a job and a schedule, all named x."""
    with Cluster(nodes=1, agents=1) as cluster:
        api = Api(cluster, "n1", keep_alive=True)
        for method, path, body in [
            ("POST", "/v1/tasks", dict(TASK, id="x")),
            ("POST", "/v1/runs", dict(RUN, id="x", spec={"cmd": "false"})),
            ("PUT", "/v1/jobs/x", JOB),
            ("PUT", "/v1/schedules/x", SCHEDULE),
        ]:
            assert api.ask(method, path, body).status < 300
        wait_until_idle(api)
        api.cluster = cluster
        yield api


@pytest.fixture
def api(prepared):
    yield prepared
    wait_until_idle(prepared)


def operations(api):
    for path, methods in api.get("/v1/openapi.json").json()["paths"].items():
        for method, operation in methods.items():
            if method in ("get", "put", "post", "delete"):
                yield method.upper(), path, operation


def status_of(api, method, path, body=None, headers=None):
    with api.request(method, path, body, headers) as response:
        if response.headers["Content-Type"] == "application/json":
            response.read()
        return response.status


def test_an_empty_name_in_the_path_is_not_found(api):
    for method, path, _ in operations(api):
        if "{" in path:
            assert status_of(api, method, re.sub(r"\{\w+\}", "", path)) == 404, (method, path)


# ---- query parameters ---------------------------------------------------------

AS_IF_OMITTED = {"page", "cursor"}
ADDRESSES = {"raft_address": "127.0.0.1:1", "grpc_address": "127.0.0.1:2"}
BODIES = {
    "/v1/tasks": TASK, "/v1/runs": RUN, "/v1/schedules/{name}": SCHEDULE, "/v1/jobs/{name}": JOB,
    "/v1/groups/{name}": {"selection": "a1"}, "/v1/roles/{name}": {"verbs": ["view"]},
    "/v1/users/{name}": {"roles": ["viewer"]}, "/v1/mappings/{name}": {"roles": ["viewer"]},
    "/v1/notify-targets/{name}": {"kind": "slack", "url": "http://127.0.0.1:1/"},
    "/v1/nodes": dict(ADDRESSES, name="x"), "/v1/nodes/{name}": ADDRESSES,
    "/v1/login/invitation": {"code": "x", "secret": "x"}, "/v1/login/code": {"code": "x"},
    "/v1/login/sso/begin": {"redirect_uri": "x"},
    "/v1/login/sso": {"code": "x", "verifier": "x", "redirect_uri": "x", "secret": "x"},
}


def target_of(path):
    return re.sub(r"\{\w+\}", "a1" if path.startswith("/v1/agents") else "x", path)


def body_of(path, operation):
    return BODIES.get(path, {}) if "requestBody" in operation else None


def refusal(api, method, path, body=None, headers=None):
    with api.request(method, path, body, headers) as response:
        assert response.status == 400, (method, path, response.status)
        return json.loads(response.read())["error"]["message"]


def test_every_empty_parameter(api):
    for method, path, operation in operations(api):
        for name in (p["name"] for p in operation.get("parameters", []) if p["in"] == "query"):
            request = method, f"{target_of(path)}?{name}=", body_of(path, operation)
            if name in AS_IF_OMITTED:
                assert status_of(api, *request) == 200, request
            else:
                assert name in refusal(api, *request), request


def test_every_route_refuses_an_unknown_parameter(api):
    for method, path, operation in operations(api):
        request = method, f"{target_of(path)}?surplus=1", body_of(path, operation)
        if path in ("/", "/healthz", "/readyz", "/v1/health", "/metrics"):
            assert status_of(api, *request) == 200, request
        else:
            assert "surplus" in refusal(api, *request), request


def test_every_route_refuses_an_unknown_field_or_body(api):
    for method, path, operation in operations(api):
        content = operation.get("requestBody", {}).get("content")
        if content is None:
            for body in ({"dry_run": True}, "dry_run=true", "{} x"):
                assert "takes no body" in refusal(api, method, target_of(path), body)
        elif "application/json" in content:
            body = dict(BODIES.get(path, {}), surplus=1)
            assert "surplus" in refusal(api, method, target_of(path), body), (method, path)
    assert status_of(api, "POST", "/v1/agents/a1/resume", " { }\n") == 200


def test_a_boolean_without_a_value_is_true(api):
    assert api.ask("POST", "/v1/runs?dry-run", RUN).json()["dry_run"] is True


# ---- Idempotency-Key and no-warn ----------------------------------------------


def has_parameter(operation, name):
    return any(p["name"] == name for p in operation.get("parameters", []))


def task_ids(api):
    wait_until_idle(api)
    return {task["id"] for task in api.get("/v1/tasks?limit=1000").json()["tasks"]}


def test_every_route_that_creates_work_honors_the_key(api, tmp_path):
    for method, path, operation in operations(api):
        if "201" not in operation["responses"] and not has_parameter(operation, "Idempotency-Key"):
            continue
        assert has_parameter(operation, "Idempotency-Key"), (method, path)
        target, body = target_of(path), body_of(path, operation)
        if path.endswith("/files"):
            target, body = f"{target}?path={tmp_path}/file", "text"
        key = {"Idempotency-Key": f'"any text: {path}"'}
        before = task_ids(api)
        assert api.ask(method, target, body, key).status in (200, 201), path
        after = task_ids(api)
        assert api.ask(method, target, body, key).status == 200, path
        assert before < after == task_ids(api), path
        assert "empty" in refusal(api, method, target, body, {"Idempotency-Key": ""})
        assert "only one" in refusal(api, method, f"{target_of(path)}?id=y", body, key)


def test_a_key_is_never_ignored(api):
    key = {"Idempotency-Key": "k"}
    assert "only one" in refusal(api, "POST", "/v1/tasks", dict(TASK, id="y"), key)
    for path in ("/v1/join-tokens", "/v1/invitations", "/v1/runs/x/resume"):
        assert "remove the header" in refusal(api, "POST", path, {}, key)
    assert api.ask("POST", "/v1/tasks", TASK, key).status == 201
    assert api.ask("POST", "/v1/tasks", dict(TASK, cmd="false"), key).status == 409


def test_a_key_belongs_to_one_request(api, tmp_path):
    assert api.ask("PUT", "/v1/schedules/other", SCHEDULE).status == 200
    requests = [
        ("POST", "/v1/tasks", dict(TASK, cmd="echo task")),
        ("POST", "/v1/tasks/x/rerun", None),
        ("PUT", f"/v1/agents/a1/files?path={tmp_path}/file", "text"),
        ("POST", "/v1/jobs/x/run", {"agent": "a1"}),
        ("POST", "/v1/jobs/x/run", None),
        ("POST", "/v1/runs", RUN),
        ("POST", "/v1/schedules/x/run-now", None),
        ("POST", "/v1/schedules/other/run-now", None),
    ]
    for number, first in enumerate(requests):
        key = {"Idempotency-Key": f"first-{number}"}
        assert api.ask(*first, key).status == 201, first
        before = task_ids(api)
        for second in requests:
            reply = api.ask(*second, key)
            assert reply.status == (200 if second == first else 409), (first, second, reply.body)
        assert task_ids(api) == before, first


def test_an_id_does_not_replay_or_repeat_other_work(api):
    reply = api.ask("POST", "/v1/schedules/x/run-now?id=x")
    assert reply.status == 409 and b"did not start" in reply.body, reply.body
    assert api.ask("POST", "/v1/jobs/x/run", {"id": "once", "agent": "a1"}).status == 201
    assert api.ask("POST", "/v1/jobs/x/run", {"id": "once"}).status == 409


def test_two_keys_are_refused(api):
    # Header names ignore case, so the client sends both.
    for first in ("one", "one      ", "two"):
        keys = {"Idempotency-Key": first, "idempotency-key": "two"}
        assert "more than once" in refusal(api, "POST", "/v1/tasks", TASK, keys)
    assert api.ask("POST", "/v1/tasks", TASK, {"Idempotency-Key": "one,two "}).status == 201


def test_a_condition_on_a_change_is_refused(api):
    before = api.get("/v1/jobs/x").json()["revision"]
    for name in ("If-Match", "If-None-Match", "If-Unmodified-Since"):
        for method, body in (("PUT", {"cmd": "false"}), ("DELETE", None)):
            assert "if-revision" in refusal(api, method, "/v1/jobs/x", body, {name: "*"})
        assert api.get("/v1/jobs/x", headers={name: "*"}).json()["revision"] == before


def test_users_have_separate_keys(api):
    key = {"Idempotency-Key": "shared"}
    assert api.ask("PUT", "/v1/users/ann", {"roles": ["admin"]}).status == 200
    token = api.cluster.nl("token", "create", "--user", "ann").stdout.strip()
    for client in (api, Api(api.cluster, "n1", token=token)):
        assert client.ask("POST", "/v1/tasks", TASK, key).status == 201


def test_no_warn_in_the_query(api):
    for method, path, operation in operations(api):
        if has_parameter(operation, "no-warn"):
            target = f"{target_of(path)}?no-warn=nothing"
            assert "no-warn" in refusal(api, method, target, body_of(path, operation))
    spec = {"argv": ["echo", "a", "|", "cat"]}
    for path, body in (("/v1/tasks", dict(TASK, **spec)), ("/v1/runs", dict(RUN, spec=spec))):
        assert "no-shell" in refusal(api, "POST", f"{path}?strict=true", body)
        assert api.ask("POST", f"{path}?strict=true&no-warn=no-shell", body).status == 201


def test_no_warn_on_a_removal(api):
    assert api.ask("PUT", "/v1/jobs/needed", {"cmd": "true"}).status == 200
    schedule = dict(SCHEDULE, spec={"job": "needed"})
    assert api.ask("PUT", "/v1/schedules/needs", schedule).status == 200
    assert "broken-dependent" in refusal(api, "DELETE", "/v1/jobs/needed")
    assert api.ask("DELETE", "/v1/jobs/needed?no-warn=broken-dependent").status == 200


# ---- saved jobs ---------------------------------------------------------------


def test_a_job_starts_with_its_rules(api):
    for name, job in {
        "ruled": {"argv": ["echo", "{v}"], "parameters": [{"name": "v"}], "selection": "a*",
                  "batches": [1], "lock": "deploy"},
        "stepped": {"steps": ["x"]},
        "anywhere": {"cmd": "true"},
    }.items():
        assert api.ask("PUT", f"/v1/jobs/{name}", job).status == 200
    values = {"parameters": {"v": "1"}}
    for name, body, kind in [
        ("ruled", values, "runs"),
        ("ruled", dict(values, agent="a1"), "runs"),
        ("stepped", None, "runs"),
        ("anywhere", {"selection": "a1"}, "runs"),
        ("anywhere", {"agent": "a1"}, "tasks"),
    ]:
        path = f"/v1/jobs/{name}/run"
        assert len(api.ask("POST", f"{path}?dry-run=true", body).json()["hosts"]) == 1
        reply = api.ask("POST", path, body)
        assert reply.status == 201 and reply.headers["Location"].startswith(f"/v1/{kind}/")
        wait_until_idle(api)
        if name == "ruled":
            plan = api.get(reply.headers["Location"] + "/results").json()["plan"]
            assert (plan["lock"], plan["cmd"]) == ("deploy", "echo 1")
    assert "no default agents" in refusal(api, "POST", "/v1/jobs/anywhere/run")
    assert "no job is called" in refusal(api, "POST", "/v1/jobs/none/run")
    assert "combined" in refusal(api, "POST", "/v1/jobs/x/run", {"agent": "a1", "selection": "*"})
    assert "defines the command" in refusal(api, "POST", "/v1/jobs/x/run", {"cmd": "id"})


# ---- bodies and headers -------------------------------------------------------


@pytest.mark.parametrize("method, path, body, fields, status", [
    ("POST", "/v1/tasks", TASK, "agent cmd idempotency_key", 400),
    ("POST", "/v1/tasks", TASK, "id job as_user shell working_dir", 400),
    ("POST", "/v1/runs", RUN, "selection idempotency_key", 400),
    ("POST", "/v1/runs", RUN, "id lock retry_of batch_by", 400),
    ("POST", "/v1/runs", {"spec": {"job": "x"}}, "selection", 400),
    ("POST", "/v1/jobs/x/run", {}, "agent selection", 400),
    ("PUT", "/v1/jobs/x", JOB, "name cmd as_user lock", 400),
    ("PUT", "/v1/jobs/x", JOB, "selection", 409),
    ("PUT", "/v1/groups/x", {}, "selection", 400),
    ("PUT", "/v1/schedules/x", SCHEDULE, "name selection cron lock", 400),
    ("PUT", "/v1/schedules/x", SCHEDULE, "timezone owner", 200),
])
def test_body_fields(api, method, path, body, fields, status):
    for field in fields.split():
        assert api.ask(method, path, dict(body, **{field: ""})).status == status, field


@pytest.mark.parametrize("header, value, status", [
    ("Authorization", "", 401),
    ("Authorization", "Bearer ", 401),
    *((name, "", 200) for name in ("Last-Event-ID", "X-Request-Id", "traceparent", "tracestate")),
])
def test_headers(api, header, value, status):
    assert status_of(api, "GET", "/v1/tasks/x/events", headers={header: value}) == status


def test_an_empty_token_in_the_query_is_refused(api):
    anonymous = Api(api.cluster, "n1", token="")
    assert status_of(anonymous, "GET", "/v1/tasks/x/events?access_token=") == 401


def test_watch_requires_a_writer(api):
    assert "writer" in refusal(api, "GET", "/v1/tasks/x/events?watch=true")
    assert status_of(api, "GET", "/v1/tasks/x/events?watch=maybe&writer=w") == 400
