"""Every field of every definition is changed, emptied and omitted through flags, YAML and HTTP.

Each edit must be either reported as a change or refused, and must change no other field. Removing a
restriction must require an explicit confirmation. The list of fields comes from the node's
schemas."""

import copy
import dataclasses
import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from harness import Cluster
from http_client import Api
from test_apply import KEY, apply, do, send

Fields = dict[str, Any]
OMIT = object()
FUTURE_MS = 4102444800000


@dataclasses.dataclass(frozen=True)
class Row:
    old: Any
    new: Any
    # Other fields that this field requires. The value OMIT removes a field of the base object.
    needs: Fields = dataclasses.field(default_factory=dict)
    omitted: str = "removed"  # The result of omitting the field: "removed", "refused" or "kept".
    new_needs: Fields = dataclasses.field(default_factory=dict)
    # The fields that an edit must set to confirm the removal of this field.
    confirmation: Fields = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(frozen=True)
class Special:
    """A field that cannot be set to this value, or that is accepted but not stored."""

    value: Any
    accepted: bool = False
    needs: Fields = dataclasses.field(default_factory=dict)


def required(old: Any, new: Any, needs: Fields | None = None) -> Row:
    return Row(old, new, needs or {}, "refused")


def command_rows(at: str, needs: Fields, guarded: bool) -> dict[str, Row | Special]:
    """Returns the rows for a command's fields. `guarded` means that the command belongs to a job,
    which other users run."""
    alone = needs | {at + "cmd": OMIT, at + "timeout_ms": 9000}
    retries = needs | {at + "attempts": 3}
    as_agent, shared = ({"as_agent_user": True}, {"shared_output": True}) if guarded else ({}, {})
    rows: dict[str, Row | Special] = {
        "cmd": required("echo a", "echo b", alone),
        "argv": required(["echo", "a"], ["echo", "b"], alone),
        "script": required("#!/bin/bash\necho a\n", "#!/bin/bash\necho b\n", alone),
        "env": Row(["A=1"], ["A=2", "B=3"], needs),
        "working_dir": Row("/a", "/b", needs),
        "labels": Row({"a": "1"}, {"a": "2"}, needs),
        "as_user": Row("ann", "bob", needs, confirmation=as_agent),
        "private": Row(True, False, needs, confirmation=shared),
        "attempts": Row(2, 3, needs),
        "retry_on": Row(["exit"], ["signal"], retries),
        "retry_delay_ms": Row(1000, 2000, retries),
        "retry_delay_max_ms": Row(5000, 6000, retries | {at + "retry_delay_ms": 1000}),
        "bounds.memory_bytes": Row(1 << 30, 1 << 31, needs),
        "bounds.cpu_millis": Row(1000, 2000, needs),
        "bounds.processes": Row(10, 20, needs),
        "secrets.names": Special(["db"]),  # test_edits.py sets them with their values
        "secrets.sealed": Special("AAAA"),
    }
    for name in ("timeout", "kill_grace", "wait_for_agent", "start_within", "finish_within"):
        rows[name + "_ms"] = Row(60000, 120000, needs)
    if at:
        rows |= {
            "start_by_ms": Row(FUTURE_MS, FUTURE_MS + 1000, needs),
            "finish_by_ms": Row(FUTURE_MS, FUTURE_MS + 1000, needs),
            "docker": Row({"pull": {"image": "a"}}, {"pull": {"image": "b"}},
                          needs | {at + "cmd": OMIT, at + "timeout_ms": 9000}, "refused"),
            "input": Special(True),
            "allow_paused": Special(True),
            "terminal": Special({"columns": 80}),
            "unattended_ms": Special(1000),
            "builtin": Special("receive"),
        }
    return {at + name: row for name, row in rows.items()}


def rollout_rows(guarded: bool) -> dict[str, Row | Special]:
    check = {"check.cmd": "true", "check.agent": "a1", "batches": [1]}
    verify = {"verify.cmd": "true", "stop_after": 2}
    reboot = {"reboot": True, "stop_after": 2, "batches": [2]}
    notify = {"notify.targets": ["t1"]}
    return command_rows("check.", check, guarded) | command_rows("verify.", verify, guarded) | {
        "check.agent": Row("a1", "a2", check, "removed" if guarded else "refused"),
        "verify.attempts": Special(2),
        "verify.retry_on": Special(["exit"]),
        "verify.retry_delay_ms": Special(1000),
        "verify.retry_delay_max_ms": Special(1000),
        "verify.job": Special("j1"),
        "verify.parameters": Special({"p": "1"}),
        "batches": Row([1], [2, "50%"]),
        "batch_by": Row("zone", "rack"),
        "stop_after": Row(2, "10%"),
        "parallel": Row(2, 3),
        "pause_ms": Row(1000, 2000, {"batches": [1]}),
        "ask": Row(True, False, {"batches": [1]}),
        "verify_ms": Row(60000, 120000, verify),
        "reboot": Row(True, False, reboot),
        "reboot_ms": Row(60000, 120000, reboot),
        "no_wait": Row(True, False),
        "wait_paused": Row(True, False),
        "lock": Row("a", "b"),
        "notify.targets": required(["t1"], ["t2"], {"notify.no_recovery": True}),
        "notify.no_recovery": Row(True, False, notify),
        "notify.stuck_ms": Row(600000, 1200000, notify),
        "notify.after": Row(2, 3, notify),
        "notify.once": Row(True, False, notify),
    }


@dataclasses.dataclass(frozen=True)
class Kind:
    route: str
    schema: str
    command: str
    base: Fields
    replace: list[str]  # the command line that saves `base`
    rows: dict[str, Row | Special]


CONFIRMS = Special(True, accepted=True)
JOB_TARGET = {"kind": "job", "job": "j1", "selection": "a1", "url": OMIT, "key": OMIT}
OF_JOB = {"spec.cmd": OMIT, "spec.job": "j1"}
CRON = {"every_ms": OMIT, "cron": "0 2 1 1 *"}
KINDS = {
    "groups": Kind(
        "groups", "GroupDefinition", "group", {"selection": "a1"}, ["set", "x", "a1"], {
            "selection": required("a2", "a*"),
        }),
    "users": Kind(
        "users", "UserDefinition", "user", {"roles": ["viewer"]},
        ["add", "x", "--role", "viewer"], {
            "roles": required(["viewer", "operator"], ["operator"]),
            "sso": Special(True),
        }),
    "mappings": Kind(
        "mappings", "MappingDefinition", "role mapping", {"roles": ["viewer"]}, [], {
            "roles": required(["viewer", "operator"], ["operator"]),
        }),
    "roles": Kind(
        "roles", "RoleDefinition", "role", {"verbs": ["run"]},
        ["add", "x", "--verb", "run"], {
            "verbs": required(["view", "run"], ["view"]),
            "labels": Row({"team": "a"}, {"team": "b"}, confirmation={"all_hosts": True}),
            "host_users": Row(["ann"], ["bob"]),
            "argv": Row(["id", "-u"], ["id", "-g"], confirmation={"all_commands": True}),
            "jobs": Row(["j1"], ["j2"], confirmation={"all_commands": True}),
            "forward_targets": Row(["db:1"], ["db:2"], {"verbs": ["forward"]},
                                   confirmation={"forward_targets": ["loopback"]}),
            "all_hosts": CONFIRMS,
            "all_commands": CONFIRMS,
        }),
    "targets": Kind(
        "notify-targets", "NotifyTargetRequest", "notify",
        {"kind": "webhook", "url": "https://127.0.0.1:1/a", "key": KEY},
        ["add", "x", "--kind", "webhook"], {
            "kind": Row("webhook", "slack", omitted="refused", new_needs={"key": OMIT}),
            "url": Row("https://127.0.0.1:1/a", "https://127.0.0.1:1/b", omitted="kept"),
            "key": Row(KEY, KEY.replace("A", "B"), omitted="kept"),
            "ca": Row("CA", "CA\n"),  # with_ca() substitutes a real certificate
            "job": required("j1", "j2", JOB_TARGET),
            "selection": required("a1", "a2", JOB_TARGET),
            "watch_agents": Row(True, False),
            "agent_labels": Row({"no": "host"}, {"no": "agent"}, {"watch_agents": True}),
            "watch_nodes": Row(True, False),
            "group_wait_ms": Row(1000, 2000, {"watch_nodes": True}),
        }),
    "jobs": Kind(
        "jobs", "JobDefinition", "job", {"cmd": "true"}, ["set", "x", "--", "true"],
        command_rows("", {}, True) | rollout_rows(True) | {
            "about": Row("a", "b"),
            "selection": Row("a1", "a2", confirmation={"all_hosts": True}),
            "parameters": Row([{"name": "p"}], [{"name": "p", "choices": ["1"]}],
                              {"cmd": OMIT, "argv": ["echo", "{p}"]}),
            "all_hosts": CONFIRMS,
            "all_values": CONFIRMS,  # see test_edits.py
            "as_agent_user": CONFIRMS,
            "shared_output": CONFIRMS,
        }),
    "schedules": Kind(
        "schedules", "ScheduleRequest", "schedule",
        {"every_ms": 86400000, "selection": "a1", "spec.cmd": "true"},
        ["add", "x", "a1", "--every", "24h", "--", "true"],
        command_rows("spec.", {}, False) | rollout_rows(False) | {
            "cron": required("0 2 1 1 *", "0 3 1 1 *", CRON),
            "timezone": Row("UTC+1", "UTC+2", CRON),
            "every_ms": required(36000000, 72000000),
            "at_ms": required(FUTURE_MS, FUTURE_MS + 1000, {"every_ms": OMIT}),
            "when": required("join", "boot", {"every_ms": OMIT}),
            "selection": required("a2", "a*"),
            "missed": Row("skip", "all"),
            "overlap": Row("allow", "skip_host"),
            "spec.job": required("j1", "j2", OF_JOB),
            "spec.parameters": Row({"p": "1"}, {"p": "2"}, OF_JOB | {"spec.job": "with-p"}),
            "retry_of": Row("r1", "r2"),
            "owner": Row("u1", "u2", omitted="kept"),
            "owner_removed": Special(True, needs={"owner": "u1"}),
            "paused": Row(True, False, omitted="kept"),
        }),
}
# These nested objects are tested as one field, instead of one field for each key.
WHOLE = ("labels", "agent_labels", "parameters", "docker", "terminal")
SECRETS = {"url", "key"}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        do(cluster, "agent", "label", "a1", "zone=1", "rack=1")
        apply(cluster, {
            "jobs": [{"name": "j1", "cmd": "true"}, {"name": "j2", "cmd": "true"},
                     {"name": "with-p", "argv": ["echo", "{p}"],
                      "parameters": [{"name": "p", "default": "0"}]}],
            "targets": [{"name": t, "kind": "job", "job": "j1", "selection": "a1"}
                        for t in ("t1", "t2")],
            "users": [{"name": u, "roles": ["admin"]} for u in ("u1", "u2")]})
        yield cluster


def flat(definition: Fields | None, at: str = "") -> Fields:
    found = {}
    for key, value in (definition or {}).items():
        if isinstance(value, dict) and value and key not in WHOLE:
            found |= flat(value, f"{at}{key}.")
        elif key not in ("name", "revision"):
            found[at + key] = value
    return found


def nested(fields: Fields) -> Fields:
    root: Fields = {"name": "x"}
    for path, value in fields.items():
        if value is not OMIT:
            *parents, key = path.split(".")
            place = root
            for parent in parents:
                place = place.setdefault(parent, {})
            place[key] = copy.deepcopy(value)
    return root


def differences(before: Fields, after: Fields) -> set[str]:
    return {path for path in before | after if before.get(path) != after.get(path)}


def whole(path: str) -> str:
    """Maps a reported field path to the name of its row in the test table."""
    keys = path.split(".")
    return ".".join(keys[:min((i + 1 for i, k in enumerate(keys) if k in WHOLE), default=None)])


@pytest.mark.parametrize("kind", KINDS)
def test_every_field_has_a_row(c: Cluster, kind: str) -> None:
    schemas = Api(c, "n1").get("/v1/openapi.json").json()["components"]["schemas"]

    def fields(schema: Fields, at: str) -> Iterator[str]:
        for key, inner in schema["properties"].items():
            while "$ref" in inner:
                inner = schemas[inner["$ref"].split("/")[-1]]
            if "properties" in inner and key not in WHOLE and not inner.get("readOnly"):
                yield from fields(inner, f"{at}{key}.")
            elif not inner.get("readOnly") and at + key != "name":
                yield at + key

    assert set(fields(schemas[KINDS[kind].schema], "")) == set(KINDS[kind].rows)


class Object:
    """The object named `x` of one kind. Each edit method (flags, YAML, HTTP) returns the fields
    reported as changed, or the refusal message."""

    def __init__(self, cluster: Cluster, kind: str) -> None:
        self.c, self.list, self.kind = cluster, kind, KINDS[kind]
        self.api, self.path = Api(cluster, "n1"), f"/v1/{self.kind.route}/x"
        self.command = self.kind.command.split()
        self.start: Fields = {}
        self.stored: Fields | None = None

    def read(self) -> Fields:
        flags = [] if self.list in ("roles", "users", "mappings") else ["--definition"]
        return json.loads(do(self.c, *self.command, "show", "x", *flags, "-o", "json"))

    def reset(self, start: Fields) -> Fields:
        if self.stored is None or start != self.start:
            self.api.ask("DELETE", self.path)
            reply = self.api.ask("PUT", self.path, nested(start))
            assert reply.status == 200 and reply.json()["result"] == "created", reply.body
            self.start, self.stored = start, self.read()
        return self.stored

    def run(self, *args: str, text: str | None = None) -> set[str] | str:
        done = self.c.nl("-o", "json", *args, input=text)
        assert done.returncode in (0, 1, 2), done
        if done.returncode != 0:
            return done.stderr
        return {whole(change["field"]) for change in json.loads(done.stdout)["changes"]}

    def flags(self, changes: Fields) -> set[str] | str:
        args, secret = [], None
        for path, value in changes.items():
            if value is OMIT:
                args += ["--unset", path]
            elif path in SECRETS:
                args, secret = [*args, f"--{path}-file", "-"], value
            else:
                text = value if isinstance(value, str) else json.dumps(value)
                args += ["--set", f"{path}={text}"]
        return self.run(*self.command, "edit", "x", *args, text=secret)

    def replace(self) -> set[str] | str:
        if self.list == "mappings":
            return self.run("role", "map", "x", "--role", "viewer")
        return self.run(*self.command, *self.kind.replace)

    def yaml(self, changes: Fields) -> set[str] | str:
        done = send(self.c, {self.list: [nested(self.start | changes)]}, "-o", "json")
        assert done.returncode in (0, 1, 2), done
        if done.returncode != 0:
            return done.stderr
        steps = json.loads(done.stdout)["changes"]
        return differences(flat(steps[0]["before"]), flat(steps[0]["after"])) if steps else set()

    def http(self, changes: Fields) -> set[str] | str:
        reply = self.api.ask("PUT", self.path, nested(self.start | changes))
        assert reply.status in (200, 400, 404, 409), reply.body
        if reply.status != 200:
            return reply.body.decode()
        assert reply.json()["result"] == ("changed" if reply.json()["changes"] else "unchanged")
        return {whole(change["field"]) for change in reply.json()["changes"]}

    def attempt(self, start: Fields, edit: Callable[[], set[str] | str]) -> tuple[Any, Fields]:
        """Applies an edit and verifies its report. Returns the report and the stored fields."""
        before = self.reset(start)
        reported = edit()
        after = self.read()
        if isinstance(reported, str):
            assert after == before, reported
        else:
            assert reported - SECRETS == differences(flat(before), flat(after))
            self.stored = None if reported else after
        return reported, flat(after)


def check_row(x: Object, path: str, row: Row, front_end: Callable[[Fields], Any]) -> None:
    start = x.kind.base | row.needs | {path: row.old}

    def attempt(changes: Fields) -> tuple[Any, Fields]:
        reported, stored = x.attempt(start, lambda: front_end(changes))
        deleted = {"key"} if changes.get("kind") == "slack" else set()
        assert isinstance(reported, str) or reported <= {path} | deleted, changes
        return reported, stored

    if row.new:  # an empty `new` is covered by the empty-value case
        reported, stored = attempt({path: row.new} | row.new_needs)
        assert path in reported and not isinstance(reported, str), reported
        assert stored.get(path) == (None if path in SECRETS else row.new)
    reported, stored = attempt({path: type(row.old)()})
    if row.confirmation or row.omitted == "refused":
        assert isinstance(reported, str)
    elif row.new is False:
        assert reported == {path}
    elif not isinstance(reported, str):
        assert path not in stored
    reported, stored = attempt({path: OMIT})
    if row.confirmation:
        assert isinstance(reported, str) and next(iter(row.confirmation)) in reported
        reported, stored = attempt({path: OMIT} | row.confirmation)
        assert reported == {path}
    elif row.omitted == "refused":
        assert isinstance(reported, str)
    else:
        assert reported == ({path} if row.omitted == "removed" else set())


def check_special(x: Object, path: str, row: Special, front_end: Callable[[Fields], Any]) -> None:
    parent = path.split(".")[0]
    sibling = x.kind.rows.get(parent + ".env")
    start = x.kind.base | row.needs | (sibling.needs if isinstance(sibling, Row) else {})
    reported, _ = x.attempt(start, lambda: front_end({path: row.value}))
    assert reported == set() if row.accepted else isinstance(reported, str), reported


def with_ca(cluster: Cluster, row: Row) -> Row:
    with open(cluster.env["NODELINK_CACERT"]) as file:
        pem = file.read()
    return Row(pem, pem + pem)


def cases() -> Iterator[Any]:
    for name, kind in KINDS.items():
        for path in kind.rows:
            quick = name in ("groups", "users", "mappings") or path in ("jobs", "cron", "as_user")
            marks = [] if quick else [pytest.mark.slow]
            yield pytest.param(name, path, id=f"{name}-{path}", marks=marks)


@pytest.mark.parametrize("kind, path", cases())
def test_a_field_is_changed_emptied_and_omitted(c: Cluster, kind: str, path: str) -> None:
    x, row = Object(c, kind), KINDS[kind].rows[path]
    if isinstance(row, Special):
        for front_end in (x.flags, x.yaml, x.http):
            check_special(x, path, row, front_end)
    else:
        row = with_ca(c, row) if path == "ca" else row
        for front_end in (x.flags, x.yaml, x.http):
            check_row(x, path, row, front_end)
        # Run `add` or `set` without the field, which also omits the fields that it requires.
        reported, _ = x.attempt(x.kind.base | row.needs | {path: row.old}, x.replace)
        assert isinstance(reported, str) == bool(row.confirmation and not row.needs) or (
            isinstance(reported, str) and "needs a URL" in reported), reported
    assert x.api.ask("DELETE", x.path).status == 200
