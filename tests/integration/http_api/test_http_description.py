"""The HTTP API accepts the same fields as gRPC, and /v1/openapi.json describes them."""

import pytest
from google.protobuf import json_format

from harness import Cluster, new_id, stubs
from http_client import Api, Description


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    # Use a Docker socket that does not exist, so that no real engine runs these operations.
    nowhere = tmp_path_factory.mktemp("docker") / "none"
    with Cluster(nodes=1, agents=1, agent_sets=[f"docker-socket={nowhere}"]) as cluster:
        api = Api(cluster, "n1")
        api.control = cluster.control("n1")
        yield api


METHODS = {"get", "put", "post", "delete"}

# ---- submits ------------------------------------------------------------------


OVER_GRPC_ONLY = {
    "nodelink.v1.SubmitTaskRequest.report_end": "of a stream of submits",
    "nodelink.v1.SubmitTaskRequest.ssh_line": "of ssh streams, which HTTP does not offer",
    "nodelink.v1.SubmitTaskRequest.strict": "a query parameter, not a field of the body",
    "nodelink.v1.TaskSpec.upload": "over HTTP the body of PUT .../files",
    "nodelink.v1.TaskSpec.submitted_by": "the node says it",
    "nodelink.v1.TaskSpec.submitted_as": "the node says it",
    "nodelink.v1.TaskSpec.job": "needs a saved job: test_jobs.py",
    "nodelink.v1.TaskSpec.job_parameters": "needs a saved job: test_jobs.py",
    "nodelink.v1.TaskSpec.traceparent": "over HTTP a header",
    "nodelink.v1.TaskSpec.tracestate": "over HTTP a header",
    "nodelink.v1.TaskSpec.submitter_id": "set by the node",
    "nodelink.v1.TaskSpec.after_boot_id": "set by a rollout that reboots",
    "nodelink.v1.TaskSpec.run": "the state says it",
    "nodelink.v1.TaskSpec.run_place": "the state says it",
}

# Together, these JSON bodies set every remaining request field to a non-default value.
LIMITS = {
    "labels": {"a": "b"},
    "timeout_ms": 60000,
    "kill_grace_ms": 1000,
    "wait_for_agent_ms": 60000,
    "attempts": 3,
    "retry_on": ["exit", "not_started"],
    "retry_delay_ms": 10,
    "retry_delay_max_ms": 20,
    "start_by_ms": 4102444800000,
    "start_within_ms": 60000,
    "finish_by_ms": 4102444800000,
    "finish_within_ms": 60000,
}
RUN = {
    "image": "busybox",
    "command": ["true"],
    "entrypoint": ["/bin/sh"],
    "env": ["A=b"],
    "working_dir": "/",
    "user": "nobody",
    "name": "cc",
    "binds": ["/tmp:/t:ro"],
    "ports": ["80"],
    "network": "none",
    "memory_bytes": 1 << 30,
    "cpu_millis": 500,
    "pull": "never",
    "auto_remove": True,
    "labels": {"a": "b", "nodelink.needs": "restart,log_driver"},
    "read_only": True,
    "hostname": "h",
    "restart": "unless-stopped",
    "log_driver": "json-file",
    "log_opts": ["max-size=1m"],
}
C = {"container": "cc"}
LIST = {"all": True, "filters": ["label=a=b"]}
OPERATIONS = [
    ("run", RUN),
    ("start", C),
    ("stop", dict(C, timeout_ms=1000)),
    ("restart", dict(C, timeout_ms=1000)),
    ("kill", dict(C, signal="TERM")),
    ("pause", C),
    ("unpause", C),
    ("remove", dict(C, force=True, volumes=True)),
    ("list", LIST),
    ("inspect", C),
    ("logs", dict(C, follow=True, since_ms=1, until_ms=2, tail=3, timestamps=True, only_new=True)),
    ("exec", dict(C, command=["x"], env=["A=b"], working_dir="/", user="u", privileged=True)),
    ("pull", {"image": "busybox"}),
    ("images", LIST),
    ("stats", dict(C, stream=True)),
    ("events", {"since_ms": 1, "until_ms": 2, "filters": ["type=container"]}),
]
BOUNDS = {"memory_bytes": 1 << 30, "cpu_millis": 500, "processes": 100}
SUBMITS = [
    dict(LIMITS, cmd="true", env=["A=b"], working_dir="/", as_user="nobody", bounds=BOUNDS),
    {"argv": ["/bin/true"], "private": True, "allow_paused": True},
    {"cmd": "true", "shell": "bash", "login": True, "no_warn": ["bash-syntax"]},
    *({"docker": {verb: fields}} for verb, fields in OPERATIONS),
    {"docker": {"run": {"image": "busybox"}, "detached": True}},
    {"cmd": "true", "input": True, "unattended_ms": 1000},
    {"cmd": "true", "secrets": {"names": ["a"], "sealed": "MIENBgsqhkiG9w0BCRABFw=="}},
    {"cmd": "copy", "builtin": "send", "argv": ["/nothing"]},
    {"cmd": "shell", "terminal": {"login": True, "term": "xterm", "columns": 80, "rows": 24}},
]


def as_protobuf(body):
    """Converts labels and enum names in an HTTP body to protobuf's JSON format."""
    if not isinstance(body, dict):
        return body
    changed = {k: as_protobuf(v) for k, v in body.items()}
    if "labels" in body:
        changed["labels"] = [{"key": k, "value": v} for k, v in body["labels"].items()]
    if "private" in body:
        changed["private_output"] = changed.pop("private")
    if "retry_on" in body:
        changed["retry_on"] = ["RETRY_ON_" + name.upper() for name in body["retry_on"]]
    if isinstance(body.get("pull"), str):
        changed["pull"] = "PULL_" + body["pull"].upper()
    return changed


def fields_of(descriptor):
    for field in descriptor.fields:
        yield field.full_name
        if field.message_type:
            yield from fields_of(field.message_type)


def fields_in(message):
    for field, value in message.ListFields():
        yield field.full_name
        if field.message_type:
            for item in value if field.label == field.LABEL_REPEATED else [value]:
                yield from fields_in(item)


def test_http_takes_what_grpc_takes(api):
    """HTTP and gRPC submits produce the same request, for every field."""
    request_type = stubs()["control"].SubmitTaskRequest
    seen = set(OVER_GRPC_ONLY)
    for body in SUBMITS:
        task = new_id("both")
        spec = dict(as_protobuf(body), agent_id="a1")
        message = json_format.ParseDict({"task_id": task, "spec": spec}, request_type())
        assert not api.control.SubmitTask(message).existed
        seen.update(fields_in(message))
        body = dict(body, id=task, agent="a1")
        Description.of(api).validate(body, "Submit")
        again = api.ask("POST", "/v1/tasks", body)
        assert again.status == 200 and again.json()["existed"], (body, again.body)
        api.control.CancelTask(stubs()["control"].CancelTaskRequest(task_id=task))
    assert set(fields_of(request_type.DESCRIPTOR)) == seen


# ---- lists ----------------------------------------------------------------------

QUERY_NAMES = {"agent_id": ["agent"], "states": ["state"], "labels": ["label"],
               "exit_codes": ["exit_code"], "page_token": ["page"], "read": ["min-index", "stale"],
               "selector": [],  # gRPC only: a hint from the CLI; HTTP has `selection`
               "id_prefix": []}  # gRPC only: the CLI completes shortened ids with it


@pytest.mark.parametrize("path, request_type", [
    ("/v1/tasks", "ListTasksRequest"),
    ("/v1/agents", "ListAgentsRequest"),
])
def test_lists_take_what_grpc_takes(api, path, request_type):
    fields = [f.name for f in getattr(stubs()["control"], request_type).DESCRIPTOR.fields]
    parameters = Description.of(api).operation("GET", path)["parameters"]
    assert ({p["name"] for p in parameters}
            == {name for field in fields for name in QUERY_NAMES.get(field, [field])})


def test_tasks_with_a_terminal(api):
    tasks = {terminal: new_id("list") for terminal in (True, False)}
    for terminal, task in tasks.items():
        options = {"terminal": {"rows": 24, "columns": 80}} if terminal else {}
        body = {"agent": "a1", "id": task, "cmd": "true", **options}
        assert api.ask("POST", "/v1/tasks", body).status == 201
    found = {t["id"] for t in api.get("/v1/tasks?sessions=true&limit=1000").json()["tasks"]}
    assert tasks[True] in found and tasks[False] not in found
    assert api.get("/v1/tasks?sessions=yes").status == 400


# ---- the description ------------------------------------------------------------


def parts_of(value, name="$"):
    """Yields every nested JSON object together with its path."""
    if isinstance(value, dict):
        yield name, value
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        if isinstance(item, (dict, list)):
            yield from parts_of(item, f"{name}.{key}")


def test_the_description_is_fit_for_generators(api):
    """Checks the main requirements of `redocly lint` and of client generators."""
    description = Description.of(api)
    document = description.document
    assert [server["url"] for server in document["servers"]] == ["/"]
    operations = [o for item in document["paths"].values() for m, o in item.items() if m in METHODS]
    names = [o["operationId"] for o in operations]
    assert len(set(names)) == len(names) > 10
    for operation in operations:
        assert operation["summary"] and {"200", "4XX"} <= set(operation["responses"])
        assert ("429" in operation["responses"]) == ("security" not in operation)
    used = set()
    for where, part in parts_of(document):
        if "integer" in part.get("type", ""):
            wide = not where.endswith((".exit_code", ".signal", ".pid"))
            assert part["format"] == ("int64" if wide else "int32"), where
        if "$ref" in part:
            assert description.resolve(part), where
            used.add(part["$ref"].removeprefix("#/components/"))
    parts = document["components"]
    assert {f"{kind}/{name}" for kind in ("schemas", "responses") for name in parts[kind]} == used


def test_health_answers_are_described(api):
    """The health replies have field-level schemas, against which each reply is validated."""
    description = Description.of(api)
    for path, field in (("/healthz", "status"), ("/readyz", "checks"), ("/v1/health", "uptime")):
        answer = description.response(description.operation("GET", path), 200)
        schema = description.resolve(answer["content"]["application/json"]["schema"])
        assert field in schema["required"] and field in api.get(path).json()
