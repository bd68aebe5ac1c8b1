"""A few fields of each kind of definition are edited through flags, YAML and HTTP, with the real
client and a real cluster. tests/unit/edit checks every field in one process."""

import dataclasses
import json
from collections.abc import Iterator
from typing import Any

import pytest
from definitions import KEY, apply, do, send
from harness import DISTANT_CRON, DISTANT_MONTH, Cluster
from http_client import Api

Fields = dict[str, Any]
# The fields that an edit reported as changed, or the message with which it was refused.
Report = set[str] | str


@dataclasses.dataclass(frozen=True)
class Kind:
    route: str
    command: str
    start: Fields
    changes: Fields
    required: str  # a field that cannot be omitted
    # A field of `start` that can be omitted, and the field that must confirm this, if any.
    optional: str | None = None
    confirmation: str | None = None


KINDS = {
    "groups": Kind("groups", "group", {"selection": "a1"}, {"selection": "a*"}, "selection"),
    "users": Kind("users", "user", {"roles": ["viewer"]}, {"roles": ["operator"]}, "roles"),
    "mappings": Kind(
        "mappings", "role mapping", {"roles": ["viewer"]}, {"roles": ["operator"]}, "roles"),
    "roles": Kind(
        "roles", "role", {"verbs": ["run"], "jobs": ["j1"], "host_users": ["ann"]},
        {"jobs": ["j2"], "host_users": ["bob"]}, "verbs", "jobs", "all_commands"),
    "targets": Kind(
        "notify-targets", "notify",
        {"kind": "webhook", "url": "https://127.0.0.1:1/a", "key": KEY, "watch_agents": True},
        {"url": "https://127.0.0.1:1/b", "watch_nodes": True}, "kind", "watch_agents"),
    "jobs": Kind(
        "jobs", "job", {"cmd": "true", "as_user": "ann", "batches": [1]},
        {"as_user": "bob", "batches": [2, "50%"]}, "cmd", "as_user", "as_agent_user"),
    "schedules": Kind(
        "schedules", "schedule",
        {"cron": DISTANT_CRON, "selection": "a1", "spec": {"cmd": "true"}, "lock": "a"},
        {"cron": f"0 3 1 {DISTANT_MONTH} *", "parallel": 2}, "cron", "lock"),
}
SECRETS = {"url", "key"}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as cluster:
        apply(cluster, {"jobs": [{"name": name, "cmd": "true"} for name in ("j1", "j2")]})
        yield cluster


def differences(before: Fields, after: Fields) -> set[str]:
    return {key for key in before | after if before.get(key) != after.get(key)} - {"revision"}


class Object:
    """The object named `x` of one kind. In a set of changes, the value None omits a field."""

    def __init__(self, cluster: Cluster, kind: str) -> None:
        self.c, self.list, self.kind = cluster, kind, KINDS[kind]
        self.api, self.path = Api(cluster, "n1"), f"/v1/{self.kind.route}/x"
        self.command = self.kind.command.split()

    def definition(self, changes: Fields) -> Fields:
        fields = {"name": "x"} | self.kind.start | changes
        return {key: value for key, value in fields.items() if value is not None}

    def read(self) -> Fields:
        flags = [] if self.list in ("roles", "users", "mappings") else ["--definition"]
        return json.loads(do(self.c, *self.command, "show", "x", *flags, "-o", "json"))

    def flags(self, changes: Fields) -> Report:
        args, secret = [], None
        for key, value in changes.items():
            if value is None:
                args += ["--unset", key]
            elif key in SECRETS:
                args, secret = [*args, f"--{key}-file", "-"], value
            else:
                text = value if isinstance(value, str) else json.dumps(value)
                args += ["--set", f"{key}={text}"]
        done = self.c.nl("-o", "json", *self.command, "edit", "x", *args, input=secret)
        assert done.returncode in (0, 1, 2), done
        if done.returncode != 0:
            return done.stderr
        return {change["field"] for change in json.loads(done.stdout)["changes"]}

    def yaml(self, changes: Fields) -> Report:
        done = send(self.c, {self.list: [self.definition(changes)]}, "-o", "json")
        assert done.returncode in (0, 1, 2), done
        if done.returncode != 0:
            return done.stderr
        [step] = json.loads(done.stdout)["changes"]
        return differences(step["before"], step["after"])

    def http(self, changes: Fields) -> Report:
        reply = self.api.ask("PUT", self.path, self.definition(changes))
        assert reply.status in (200, 400, 409), reply.body
        if reply.status != 200:
            return reply.body.decode()
        return {change["field"] for change in reply.json()["changes"]}

    def edit(self, front_end: str, changes: Fields) -> Report:
        """Edits a new object, and checks the report against the stored fields."""
        created = self.api.ask("PUT", self.path, self.definition({}))
        assert created.status == 200 and created.json()["result"] == "created", created.body
        try:
            before = self.read()
            report: Report = getattr(self, front_end)(changes)
            after = self.read()
        finally:
            assert self.api.ask("DELETE", self.path).status == 200
        if isinstance(report, str):
            assert after == before, report
        else:
            assert differences(before, after) == report - SECRETS
            assert all(after.get(key) == changes[key] for key in report - SECRETS), after
        return report


@pytest.mark.parametrize("front_end", ["flags", "yaml", "http"])
@pytest.mark.parametrize("name", KINDS)
def test_an_edit_is_reported_or_refused(c: Cluster, name: str, front_end: str) -> None:
    x, kind = Object(c, name), KINDS[name]
    assert x.edit(front_end, kind.changes) == set(kind.changes)
    assert isinstance(x.edit(front_end, {kind.required: None}), str)
    if kind.optional is None:
        return
    removal: Fields = {kind.optional: None}
    if kind.confirmation is not None:
        refusal = x.edit(front_end, removal)
        assert isinstance(refusal, str) and kind.confirmation in refusal
        removal[kind.confirmation] = True
    assert x.edit(front_end, removal) == {kind.optional}
