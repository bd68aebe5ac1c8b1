"""Each value that an unset variable can leave empty has the effect that the manual describes."""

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

FILTERS = "agent command id job retry_of run schedule search selection submitted_by target user"
# The text parameters that may be empty. The route must refuse every other one.
AS_IF_OMITTED = {
    "GET": {*FILTERS.split(), "page", "cursor", "verb", "as", "access_token"},
    "POST": {"reason", "id"},
    "DELETE": {"reason"},
    "PUT": {"owner"},
}
MATCHES_NOTHING = {("/v1/events", "state"), ("/v1/events", "kind")}
BODIES = {
    "/v1/tasks": TASK, "/v1/runs": RUN, "/v1/schedules/{name}": SCHEDULE, "/v1/jobs/{name}": JOB,
    "/v1/groups/{name}": {"selection": "a1"}, "/v1/roles/{name}": {"verbs": ["view"]},
    "/v1/users/{name}": {"roles": ["viewer"]}, "/v1/mappings/{name}": {"roles": ["viewer"]},
    "/v1/notify-targets/{name}": {"kind": "slack", "url": "http://127.0.0.1:1/"},
}


def test_every_query_parameter(api, tmp_path):
    """The parameters come from the API's description, so a new one is covered too."""
    (tmp_path / "file").write_text("x")
    required = {"/v1/agents/{id}/files": f"path={tmp_path}/file",
                "/v1/unfinished/clear": "selection=a1"}
    for method, path, operation in operations(api):
        target = re.sub(r"\{\w+\}", "a1" if path.startswith("/v1/agents") else "x", path)
        body = BODIES.get(path, b"x") if method in ("PUT", "POST") else None
        for parameter in operation.get("parameters", []):
            name, other = parameter["name"], required.get(path, "")
            if parameter["in"] != "query" or parameter["schema"].get("type") == "boolean":
                continue
            query = f"{name}=" if other.partition("=")[0] in ("", name) else f"{name}=&{other}"
            status = status_of(api, method, f"{target}?{query}", body)
            case = (method, path, name, status)
            if name == "writer" and method == "POST":
                assert status == 404, case  # no stream has this writer
            elif name in AS_IF_OMITTED[method] or (path, name) in MATCHES_NOTHING:
                assert status < 300 or status == 409, case
            else:
                assert status == 400, case
            if path == "/v1/agents/{id}/pause":
                assert status_of(api, "POST", "/v1/agents/a1/resume") == 200


@pytest.mark.parametrize("key, filters", [
    ("tasks", "agent command job run submitted_by page"),
    ("runs", "job retry_of schedule page"),
    ("agents", "search selection page"),
])
def test_an_empty_filter_lists_everything(api, key, filters):
    everything = [record["id"] for record in api.get(f"/v1/{key}").json()[key]]
    for name in filters.split():
        listed = api.get(f"/v1/{key}?{name}=").json()[key]
        assert everything and [record["id"] for record in listed] == everything, name


def test_an_empty_boolean_is_true(api):
    assert api.ask("POST", "/v1/runs?dry-run=", RUN).json()["dry_run"] is True


@pytest.mark.parametrize("path, body, key", [
    ("/v1/tasks", dict(TASK, id=""), "id"),
    ("/v1/runs", dict(RUN, id=""), "id"),
    ("/v1/tasks/x/rerun?id=", None, "id"),
    ("/v1/runs/x/retry?id=", None, "id"),
    ("/v1/schedules/x/run-now?id=", None, "run"),
])
def test_an_empty_id_never_repeats_an_earlier_request(api, path, body, key):
    ids = set()
    for _ in range(2):
        reply = api.ask("POST", path, body)
        assert reply.status == 201, reply.json()
        ids.add(reply.json()[key])
        wait_until_idle(api)
    assert len(ids - {""}) == 2


# ---- bodies and headers -------------------------------------------------------


@pytest.mark.parametrize("method, path, body, fields, status", [
    ("POST", "/v1/tasks", TASK, "agent cmd idempotency_key", 400),
    ("POST", "/v1/tasks", TASK, "job as_user shell working_dir", 201),
    ("POST", "/v1/runs", RUN, "selection idempotency_key", 400),
    ("POST", "/v1/runs", RUN, "lock retry_of batch_by", 201),
    ("POST", "/v1/runs", {"spec": {"job": "x"}}, "selection", 400),
    ("POST", "/v1/jobs/x/run", {}, "agent", 400),
    ("PUT", "/v1/jobs/x", JOB, "name cmd", 400),
    ("PUT", "/v1/jobs/x", JOB, "selection as_user", 409),
    ("PUT", "/v1/groups/x", {}, "selection", 400),
    ("PUT", "/v1/schedules/x", SCHEDULE, "name selection cron", 400),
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


def test_watch_is_checked_only_for_a_writer(api):
    events = f"/v1/tasks/{api.ask('POST', '/v1/tasks', TASK).json()['id']}/events?watch=maybe"
    assert status_of(api, "GET", events) == 200
    assert status_of(api, "GET", f"{events}&writer=w") == 400
