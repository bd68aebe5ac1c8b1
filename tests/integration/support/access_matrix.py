"""Every gRPC method and HTTP route, with a request and the users who may send it."""

import functools

import grpc
from harness import RECONNECT, new_id, stubs
from http_client import Api

DENIED = {grpc.StatusCode.PERMISSION_DENIED, 403}
STRANGERS = ["none", "wrong", "forged", "expired", "revoked", "agent's"]
#
# Administrators may do everything. Each tuple says whether a request is allowed for: a viewer, a
# web server operator on a web server, and that operator on another host.
ANYBODY, READERS, OPERATORS = (1, 1, 1), (1, 1, 0), (0, 1, 0)
SOMEWHERE, VIEWERS, ADMINS = (0, 1, 1), (1, 0, 0), (0, 0, 0)
HOURLY = {"name": "x", "every_ms": 3600000, "selection": "*", "plan": {"spec": {"cmd": "true"}}}
PUBLIC = None
FILE = "files?path=/etc/hostname"
NODE, DRY = {"raft_address": "localhost:1", "grpc_address": "localhost:2"}, "?dry-run=true"
SCHEDULE, EACH_HOUR = "/v1/schedules/", {"every_ms": 3600000, "selection": "*",
                                         "spec": {"cmd": "true"}}
TARGET = "/v1/notify-targets/none"
ROUTES = {
    ("POST", "/v1/tasks"): (OPERATORS, lambda a, t: ("/v1/tasks", {"agent": a, "cmd": "true"})),
    ("GET", "/v1/tasks"): (ANYBODY, lambda a, t: ("/v1/tasks", None)),
    ("GET", "/v1/tasks/{id}"): (READERS, lambda a, t: (f"/v1/tasks/{t}", None)),
    ("DELETE", "/v1/tasks/{id}"): (OPERATORS, lambda a, t: (f"/v1/tasks/{t}", None)),
    ("POST", "/v1/tasks/{id}/rerun"): (OPERATORS, lambda a, t: (f"/v1/tasks/{t}/rerun", None)),
    ("GET", "/v1/tasks/{id}/output"): (READERS, lambda a, t: (f"/v1/tasks/{t}/output", None)),
    ("GET", "/v1/tasks/{id}/events"): (READERS, lambda a, t: (f"/v1/tasks/{t}/events", None)),
    ("POST", "/v1/tasks/{id}/input"): (
        ANYBODY, lambda a, t: (f"/v1/tasks/{t}/input?writer=nobody", None)),
    ("GET", "/v1/events"): (ANYBODY, lambda a, t: ("/v1/events", None)),
    ("GET", "/v1/agents"): (ANYBODY, lambda a, t: ("/v1/agents", None)),
    ("GET", "/v1/agents/{id}"): (READERS, lambda a, t: (f"/v1/agents/{a}", None)),
    ("GET", "/v1/agents/{id}/files"): (OPERATORS, lambda a, t: (f"/v1/agents/{a}/{FILE}", None)),
    ("PUT", "/v1/agents/{id}/files"): (
        OPERATORS,
        lambda a, t: (f"/v1/agents/{a}/files?path=/dev/shm/{new_id('nl-access')}/none", "x"),
    ),
    ("POST", "/v1/agents/{id}/pause"): (ADMINS, lambda a, t: ("/v1/agents/nobody/pause", {})),
    ("POST", "/v1/agents/{id}/resume"): (ADMINS, lambda a, t: ("/v1/agents/nobody/resume", None)),
    ("POST", "/v1/agents/{id}/labels"): (ADMINS, lambda a, t: ("/v1/agents/nobody/labels", {})),
    ("POST", "/v1/join-tokens"): (ADMINS, lambda a, t: ("/v1/join-tokens", {})),
    ("POST", "/v1/invitations"): (ADMINS, lambda a, t: ("/v1/invitations", {"user": "nobody"})),
    ("GET", "/v1/failures"): (ANYBODY, lambda a, t: ("/v1/failures", None)),
    ("GET", "/v1/runs"): (ANYBODY, lambda a, t: ("/v1/runs", None)),
    ("POST", "/v1/runs"): (
        OPERATORS, lambda a, t: ("/v1/runs", {"agents": [a], "spec": {"cmd": "true"}}),
    ),
    ("GET", "/v1/runs/{id}"): (ANYBODY, lambda a, t: ("/v1/runs/none", None)),
    ("GET", "/v1/runs/{id}/results"): (ANYBODY, lambda a, t: ("/v1/runs/none/results", None)),
    ("GET", "/v1/runs/{id}/events"): (ANYBODY, lambda a, t: ("/v1/runs/none/events", None)),
    ("GET", "/v1/runs/{id}/batches"): (ANYBODY, lambda a, t: ("/v1/runs/none/batches", None)),
    ("POST", "/v1/runs/{id}/retry"): (ANYBODY, lambda a, t: ("/v1/runs/none/retry", None)),
    ("POST", "/v1/runs/{id}/pause"): (ANYBODY, lambda a, t: ("/v1/runs/none/pause", None)),
    ("POST", "/v1/runs/{id}/resume"): (ANYBODY, lambda a, t: ("/v1/runs/none/resume", None)),
    ("POST", "/v1/runs/{id}/cancel"): (ANYBODY, lambda a, t: ("/v1/runs/none/cancel", None)),
    ("GET", "/v1/schedules"): (ANYBODY, lambda a, t: ("/v1/schedules", None)),
    ("GET", "/v1/schedules/{name}"): (ANYBODY, lambda a, t: (f"{SCHEDULE}none", None)),
    ("PUT", "/v1/schedules/{name}"): (SOMEWHERE, lambda a, t: (f"{SCHEDULE}x{DRY}", EACH_HOUR)),
    ("DELETE", "/v1/schedules/{name}"): (ANYBODY, lambda a, t: (f"{SCHEDULE}none", None)),
    ("POST", "/v1/schedules/{name}/pause"): (ANYBODY, lambda a, t: (f"{SCHEDULE}x/pause", None)),
    ("POST", "/v1/schedules/{name}/resume"): (ANYBODY, lambda a, t: (f"{SCHEDULE}x/resume", None)),
    ("POST", "/v1/schedules/{name}/run-now"): (
        ANYBODY, lambda a, t: (f"{SCHEDULE}none/run-now", None),
    ),
    ("GET", "/v1/whoami"): (ANYBODY, lambda a, t: ("/v1/whoami?verb=admin", None)),
    ("GET", "/v1/notify-targets"): (ANYBODY, lambda a, t: ("/v1/notify-targets", None)),
    ("GET", "/v1/notify-targets/{name}"): (ANYBODY, lambda a, t: (TARGET, None)),
    ("PUT", "/v1/notify-targets/{name}"): (ADMINS, lambda a, t: (TARGET + DRY, {"kind": "slack"})),
    ("DELETE", "/v1/notify-targets/{name}"): (ADMINS, lambda a, t: (TARGET, None)),
    ("POST", "/v1/notify-targets/{name}/test"): (ADMINS, lambda a, t: (f"{TARGET}/test", None)),
    ("POST", "/v1/notify-targets/{name}/retry"): (ADMINS, lambda a, t: (f"{TARGET}/retry", None)),
    ("POST", "/v1/notify-targets/{name}/clear"): (ADMINS, lambda a, t: (f"{TARGET}/clear", None)),
    ("GET", "/v1/notifications"): (VIEWERS, lambda a, t: ("/v1/notifications", None)),
    ("GET", "/v1/unfinished"): (ANYBODY, lambda a, t: ("/v1/unfinished", None)),
    ("POST", "/v1/unfinished/clear"): (
        ANYBODY, lambda a, t: ("/v1/unfinished/clear?selection=nobody", {})),
    ("GET", "/v1/hold"): (ADMINS, lambda a, t: ("/v1/hold", None)),
    ("POST", "/v1/hold/release"): (ADMINS, lambda a, t: ("/v1/hold/release", {})),
    ("GET", "/v1/audit"): (ADMINS, lambda a, t: ("/v1/audit?limit=1", None)),
    ("GET", "/v1/jobs"): (ANYBODY, lambda a, t: ("/v1/jobs", None)),
    ("POST", "/v1/jobs/{name}/run"): (
        ANYBODY, lambda a, t: ("/v1/jobs/none/run", {"agent": a})),
    ("GET", "/v1/groups"): (ANYBODY, lambda a, t: ("/v1/groups", None)),
    ("GET", "/v1/status"): (ANYBODY, lambda a, t: ("/v1/status", None)),
    ("GET", "/v1/jobs/{name}"): (ANYBODY, lambda a, t: ("/v1/jobs/none", None)),
    ("PUT", "/v1/jobs/{name}"): (ADMINS, lambda a, t: ("/v1/jobs/-", {"cmd": "true"})),
    ("DELETE", "/v1/jobs/{name}"): (ADMINS, lambda a, t: ("/v1/jobs/none", None)),
    ("GET", "/v1/groups/{name}"): (ANYBODY, lambda a, t: ("/v1/groups/none", None)),
    ("PUT", "/v1/groups/{name}"): (ADMINS, lambda a, t: ("/v1/groups/-", {"selection": "*"})),
    ("DELETE", "/v1/groups/{name}"): (ADMINS, lambda a, t: ("/v1/groups/none", None)),
    ("GET", "/v1/roles"): (ADMINS, lambda a, t: ("/v1/roles", None)),
    ("GET", "/v1/roles/{name}"): (ADMINS, lambda a, t: ("/v1/roles/none", None)),
    ("PUT", "/v1/roles/{name}"): (ADMINS, lambda a, t: ("/v1/roles/-", {"verbs": ["view"]})),
    ("DELETE", "/v1/roles/{name}"): (ADMINS, lambda a, t: ("/v1/roles/none", None)),
    ("GET", "/v1/users"): (ADMINS, lambda a, t: ("/v1/users", None)),
    ("GET", "/v1/users/{name}"): (ADMINS, lambda a, t: ("/v1/users/none", None)),
    ("PUT", "/v1/users/{name}"): (ADMINS, lambda a, t: ("/v1/users/none", {"roles": ["none"]})),
    ("DELETE", "/v1/users/{name}"): (ADMINS, lambda a, t: ("/v1/users/none", None)),
    ("GET", "/v1/mappings"): (ADMINS, lambda a, t: ("/v1/mappings", None)),
    ("GET", "/v1/mappings/{name}"): (ADMINS, lambda a, t: ("/v1/mappings/none", None)),
    ("PUT", "/v1/mappings/{name}"): (
        ADMINS, lambda a, t: ("/v1/mappings/none", {"roles": ["none"]})),
    ("DELETE", "/v1/mappings/{name}"): (ADMINS, lambda a, t: ("/v1/mappings/none", None)),
    ("GET", "/v1/cluster"): (ANYBODY, lambda a, t: ("/v1/cluster", None)),
    ("GET", "/v1/nodes"): (ANYBODY, lambda a, t: ("/v1/nodes", None)),
    ("POST", "/v1/nodes"): (ADMINS, lambda a, t: (f"/v1/nodes{DRY}", dict(NODE, name="x"))),
    ("PUT", "/v1/nodes/{name}"): (ADMINS, lambda a, t: (f"/v1/nodes/x{DRY}", NODE)),
    ("DELETE", "/v1/nodes/{name}"): (ADMINS, lambda a, t: (f"/v1/nodes/x{DRY}", None)),
    ("POST", "/v1/nodes/{name}/lead"): (ADMINS, lambda a, t: (f"/v1/nodes/x/lead{DRY}", None)),
    # The unknown parameter makes the logout fail after authorization, so the token stays valid.
    ("POST", "/v1/login-codes"): (ANYBODY, lambda a, t: ("/v1/login-codes", None)),
    ("POST", "/v1/logout"): (ANYBODY, lambda a, t: ("/v1/logout?unknown=1", None)),
    ("GET", "/v1/login"): (PUBLIC, lambda a, t: ("/v1/login", None)),
    ("POST", "/v1/login/invitation"): (PUBLIC, lambda a, t: ("/v1/login/invitation", {})),
    ("POST", "/v1/login/sso/begin"): (PUBLIC, lambda a, t: ("/v1/login/sso/begin", {})),
    ("POST", "/v1/login/sso"): (PUBLIC, lambda a, t: ("/v1/login/sso", {})),
    ("POST", "/v1/login/code"): (PUBLIC, lambda a, t: ("/v1/login/code", {})),
    ("GET", "/xterm.js"): (ANYBODY, lambda a, t: ("/xterm.js", None)),
    ("GET", "/"): (PUBLIC, lambda a, t: ("/", None)),
    ("GET", "/v1/openapi.json"): (PUBLIC, lambda a, t: ("/v1/openapi.json", None)),
    ("GET", "/healthz"): (PUBLIC, lambda a, t: ("/healthz", None)),
    ("GET", "/readyz"): (PUBLIC, lambda a, t: ("/readyz", None)),
    ("GET", "/v1/health"): (PUBLIC, lambda a, t: ("/v1/health", None)),
    ("GET", "/metrics"): (PUBLIC, lambda a, t: ("/metrics", None)),
}


@functools.cache
def control_as(cluster, node, token):
    """Each token has one channel, because a TLS handshake costs far more than a call."""
    control, _ = cluster.stub(node, token=token, options=RECONNECT)
    return control


@functools.cache
def api_as(cluster, node, token):
    return Api(cluster, node, token, keep_alive=True)


def spec(agent, **fields):
    return {"spec": dict({"agent_id": agent, "cmd": "true"}, **fields)}


# For each method: who may call it, and a function that builds a request from an agent and its task.
METHODS = {
    "SubmitTask": (OPERATORS, lambda a, t: spec(a)),
    "SubmitInputTask": (OPERATORS, lambda a, t: spec(a)),
    "SubmitTasks": (OPERATORS, lambda a, t: dict(spec(a), task_id=new_id())),
    "GetTask": (READERS, lambda a, t: {"task_id": t}),
    "ListTasks": (ANYBODY, lambda a, t: {}),
    "CancelTask": (OPERATORS, lambda a, t: {"task_id": t}),
    "WatchTask": (READERS, lambda a, t: {"task_id": t, "output": True}),
    "SendInput": (OPERATORS, lambda a, t: {"open": {"task_id": t, "writer": "w"}}),
    "Upload": (SOMEWHERE, lambda a, t: {"data": b"x"}),
    "CreateRun": (OPERATORS, lambda a, t: {"plan": {"spec": {"cmd": "true"}, "agents": [a]}}),
    "CreateExtendedRun": (
        OPERATORS, lambda a, t: {"plan": {"spec": {"cmd": "true"}, "agents": [a]}},
    ),
    "GetRun": (ANYBODY, lambda a, t: {"run_id": "none"}),
    "WatchRun": (ANYBODY, lambda a, t: {"run_id": "none", "tasks": True, "output": True}),
    "ListRuns": (ANYBODY, lambda a, t: {}),
    "ChangeRun": (ANYBODY, lambda a, t: {"run_id": "none", "verb": 3}),
    "SetSchedule": (SOMEWHERE, lambda a, t: {"schedule": HOURLY, "dry_run": True}),
    "SetExtendedSchedule": (SOMEWHERE, lambda a, t: {"schedule": HOURLY, "dry_run": True}),
    "ListHold": (ADMINS, lambda a, t: {}),
    "ReleaseHold": (ADMINS, lambda a, t: {}),
    "ListUnfinished": (ANYBODY, lambda a, t: {}),
    "ClearUnfinished": (ANYBODY, lambda a, t: {"selection": "nobody"}),
    "ListSchedules": (ANYBODY, lambda a, t: {}),
    "ChangeSchedule": (ANYBODY, lambda a, t: {"name": "none", "verb": 3}),
    "SetJob": (ADMINS, lambda a, t: {"job": {"name": "none"}}),
    "ListJobs": (ANYBODY, lambda a, t: {}),
    "SetGroup": (ADMINS, lambda a, t: {"group": {"name": "none"}}),
    "ListGroups": (ANYBODY, lambda a, t: {}),
    "SetNotifyTarget": (ADMINS, lambda a, t: {"target": {"name": "none"}, "dry_run": True}),
    "ChangeNotifyTarget": (ADMINS, lambda a, t: {"name": "none", "verb": "TEST"}),
    "ListNotifyTargets": (ANYBODY, lambda a, t: {}),
    "ListFailures": (ANYBODY, lambda a, t: {}),
    "ListNotifications": (VIEWERS, lambda a, t: {}),
    "ApplyChanges": (ANYBODY, lambda a, t: {}),
    "ListChangeProblems": (ANYBODY, lambda a, t: {}),
    "GetAgent": (READERS, lambda a, t: {"agent_id": a}),
    "ListAgents": (ANYBODY, lambda a, t: {}),
    "CreateAgentToken": (ADMINS, lambda a, t: {"agent_id": "spare"}),
    "RevokeOldAgentTokens": (ADMINS, lambda a, t: {"agent_id": "spare"}),
    "RevokeAgentToken": (ADMINS, lambda a, t: {"agent_id": "spare"}),
    "CreateJoinToken": (ADMINS, lambda a, t: {}),
    "ListJoinTokens": (ADMINS, lambda a, t: {}),
    "RevokeJoinToken": (ADMINS, lambda a, t: {"id": "none"}),
    "DeleteAgent": (ADMINS, lambda a, t: {"agent_id": "nobody"}),
    "AcceptMachine": (ADMINS, lambda a, t: {"agent_id": "nobody"}),
    "LabelAgent": (ADMINS, lambda a, t: {"agent_id": "nobody"}),
    "PauseAgent": (ADMINS, lambda a, t: {"agent_id": "nobody"}),
    "GetStatus": (ANYBODY, lambda a, t: {}),
    "ChangeNode": (ADMINS, lambda a, t: {"node": "none", "dry_run": True}),
    "SetLogLevels": (ADMINS, lambda a, t: {}),
    "Backup": (ADMINS, lambda a, t: {}),
    "GetMetrics": (ANYBODY, lambda a, t: {}),
    "WhoAmI": (ANYBODY, lambda a, t: {"verb": "admin"}),
    "ListAccess": (ADMINS, lambda a, t: {}),
    "ChangeAccess": (ADMINS, lambda a, t: {"remove_user": "nobody"}),
    "CreateUserToken": (ADMINS, lambda a, t: {"user": "nobody"}),
    "CreateInvitation": (ADMINS, lambda a, t: {"user": "nobody"}),
    "ReadAudit": (ADMINS, lambda a, t: {"limit": 1}),
    "Certify": (ADMINS, lambda a, t: {}),
}


def grpc_code(control, method, fields):
    """Returns the call's status code. For a submission on a stream, returns the code reported in
    its reply."""
    descriptor = stubs()["control"].DESCRIPTOR.services_by_name["ControlService"]
    found = descriptor.methods_by_name[method]
    request = found.input_type._concrete_class(**fields)
    call = getattr(control, method)
    try:
        if not found.client_streaming and not found.server_streaming:
            call(request)
            return grpc.StatusCode.OK
        replies = call(iter([request]) if found.client_streaming else request)
        first = next(replies, None)
        replies.cancel()
        code = first.code if method == "SubmitTasks" else 0
        return next(c for c in grpc.StatusCode if c.value[0] == code)
    except grpc.RpcError as e:
        return e.code()


def http_status(api, method, path, body):
    with api.request(method, path, body) as response:
        if response.length is not None:  # not a stream, so the connection can be reused
            response.read()
        return response.status
