"""A request that succeeds for each HTTP route, and valid values for parameters and fields.

The routes, parameters and fields come from the release. variables.py defines the $VARIABLES."""

from typing import Any, NamedTuple

HOUR_MS = 3_600_000
# Submitted work is for an agent that never connects, so no field can have an effect on a host.
WAITING = {"cmd": "true", "wait_for_agent_ms": HOUR_MS}
HOOK = {"cmd": "true", "agent": "offline"}


class Form(NamedTuple):
    subject: str = ""  # replaces the parameter in the path; the default is in SUBJECTS
    body: Any = None
    query: dict[str, Any] = {}
    token: str = "$TOKEN"


# An existing object of each collection.
SUBJECTS = {"tasks": "$TASK", "agents": "a2", "runs": "$RUN", "schedules": "$SCHEDULE",
            "nodes": "$SPARE_NODE", "jobs": "$JOB", "groups": "$GROUP", "roles": "$ROLE",
            "notify-targets": "$TARGET", "users": "$USER", "mappings": "$MAPPING"}
# The other routes need no more than a subject.
FORMS = {
    "POST /v1/tasks": Form(body={"agent": "offline", **WAITING}),
    "DELETE /v1/tasks/{id}": Form("$OPEN_TASK"),
    "POST /v1/tasks/{id}/input": Form("$ATTACHED_SESSION", "text", {"writer": "writer"}),
    "GET /v1/agents/{id}/files": Form(query={"path": "$FILE"}),
    "PUT /v1/agents/{id}/files": Form(body="text", query={"path": "$DIR/new"}),
    "POST /v1/runs": Form(body={"selection": "offline", "spec": WAITING}),
    "POST /v1/runs/{id}/retry": Form("$FAILED_RUN"),
    "POST /v1/runs/{id}/pause": Form("$RUNNING_RUN"),
    "POST /v1/runs/{id}/resume": Form("$PAUSED_RUN"),
    "POST /v1/runs/{id}/cancel": Form("$PAUSED_RUN"),
    "PUT /v1/schedules/{name}": Form("new", {
        "every_ms": 24_000 * HOUR_MS, "selection": "offline", "spec": {"cmd": "true"}}),
    "POST /v1/nodes": Form(body={
        "name": "$ID", "raft_address": "127.0.0.1:$PORT3", "grpc_address": "127.0.0.1:$PORT4"}),
    "PUT /v1/nodes/{name}": Form(body={
        "raft_address": "127.0.0.1:$PORT", "grpc_address": "127.0.0.1:$PORT2"}),
    "POST /v1/nodes/{name}/lead": Form("n1"),
    "PUT /v1/jobs/{name}": Form("new", {"cmd": "true", "selection": "a1"}),
    "POST /v1/jobs/{name}/run": Form("$OFFLINE_JOB", {
        "agent": "offline", "wait_for_agent_ms": HOUR_MS}),
    "PUT /v1/groups/{name}": Form("new", {"selection": "a1"}),
    "PUT /v1/notify-targets/{name}": Form("new", {
        "kind": "webhook", "url": "https://127.0.0.1:$PORT/hook", "key": "$KEY"}),
    "PUT /v1/roles/{name}": Form("new", {"verbs": ["run"]}),
    "PUT /v1/users/{name}": Form("new", {"roles": ["viewer"]}),
    "PUT /v1/mappings/{name}": Form("new", {"roles": ["viewer"]}),
    "POST /v1/login/invitation": Form(body={"code": "$INVITATION", "secret": "a" * 26}),
    "POST /v1/login/code": Form(body={"code": "$LOGIN_CODE"}),
    "POST /v1/agents/{id}/labels": Form("$SPARE_AGENT", {"labels": {"role": "web"}}),
    "POST /v1/join-tokens": Form(body={}),
    "POST /v1/invitations": Form(body={"user": "new", "roles": ["viewer"]}),
    "POST /v1/logout": Form(token="$USER_TOKEN"),
    "POST /v1/unfinished/clear": Form(query={"selection": "$UNFINISHED_HOST"}),
}
EXCLUDED = dict.fromkeys(("POST /v1/login/sso/begin", "POST /v1/login/sso"),
                         "it needs an identity provider")
ENDLESS = {"GET /v1/events"}  # only the status is compared
# These start a task, although their method is GET.
NOT_READING = {"GET /v1/agents/{id}/files"}

# Valid values by name, where the schema does not give one.
VALUES: dict[str, Any] = {
    "id": "$ID", "agent": "offline", "agents": ["offline"], "selection": "a1", "name": "new",
    "cmd": "true", "argv": ["true"], "script": "#!/bin/sh\ntrue\n", "env": ["KEY=value"],
    "working_dir": "$DIR", "shell": "/bin/sh", "as_user": "nobody", "as": "nobody",
    "host_users": ["nobody"], "label": ["role=web"], "no_warn": ["wide-selector"],
    "no-warn": "wide-selector", "job": "$OTHER_JOB", "jobs": ["$OTHER_JOB"],
    "steps": ["$OTHER_JOB"], "run": "$RUN", "retry_of": "$RUN", "schedule": "$SCHEDULE",
    "target": "$TARGET", "targets": ["$TARGET"], "user": "$USER", "verb": "run",
    "owner": "$USER", "submitted_by": "$USER", "cron": "$DISTANT_CRON", "timezone": "UTC",
    "batches": [1], "stop_after": 1,
    "forward_targets": ["127.0.0.1:$PORT"], "replaces": "$SPARE_NODE", "mode": "600",
    "access_token": "$TOKEN", "if-revision": "$REVISION", "if-plan": "0123456789abcdef",
    "min-index": 1, "attempt": 1, "if-pause": 1,
    **dict.fromkeys(("at_ms", "start_by_ms", "finish_by_ms", "until_ms"), 4_070_908_800_000),
}
# The smallest valid value of the objects that cannot be empty.
OBJECTS: dict[str, dict[str, Any]] = {
    "check": HOOK, "before": HOOK, "after": HOOK, "verify": {"cmd": "true"},
    "reboot_if": {"cmd": "true"}, "notify": {"targets": ["$TARGET"]}, "run": {"image": "image"},
    "logs": {"container": "web"}, "exec": {"container": "web", "command": ["true"]},
    **dict.fromkeys("start stop restart kill pause unpause remove inspect stats".split(),
                    {"container": "web"}),
}
# The field of the form that another field replaces.
REPLACES = {**dict.fromkeys(("cron", "at_ms", "when"), "every_ms"), "agents": "selection",
            **dict.fromkeys(("argv", "script", "docker", "job", "steps"), "cmd")}
# The read would wait for an index that never comes.
WITHOUT_LADDER = {"min-index"}
