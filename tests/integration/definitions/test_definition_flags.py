"""Every flag of `job set` and `schedule add` stores the same definition as `edit`, YAML and HTTP,
and `edit` can remove it again. The flags are read from the help, so a new flag needs an example."""

import copy
import dataclasses
import json
import pathlib
import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest
from definitions import apply, do
from harness import DISTANT_CRON, Cluster
from http_client import Api

Fields = dict[str, Any]  # by path, such as "check.cmd"; "@" is the prefix of the command's fields
CREATE = {"job": "set", "schedule": "set"}


@dataclasses.dataclass(frozen=True)
class Example:
    flags: str
    fields: Fields  # the value None removes a field
    needs: tuple[str, ...] = ()  # the examples that this one builds on
    replaces: str = ""  # a part of the command line that the flags replace
    edit: str = ""  # the flags of `edit`, if they differ
    undo: str = ""  # the flags of `edit` that remove it; by default, --unset for each field


def flag(flags: str, fields: Fields, *needs: str, **options: str) -> tuple[str, Example]:
    return flags.split()[0], Example(flags, fields, needs, **options)


def timing(flags: str, fields: Fields) -> tuple[str, Example]:
    return flag(flags, {"every_ms": None} | fields, replaces="--every 1d", undo="--every 1d")


SHARED = [
    flag("--timeout 90", {"@timeout_ms": 90000}),
    flag("--env A=1 -e B=2,3", {"@env": ["A=1", "B=2,3"]}),
    flag("--env-file DIR/env -e B=3", {"@env": ["A=1", "B=3"]}),
    flag("--cwd /srv", {"@working_dir": "/srv"}),
    flag("--shell bash", {"@shell": "bash"}),
    flag("--login", {"@login": True}),
    flag("--memory 1.5g", {"@bounds.memory_bytes": 3 << 29}),
    flag("--cpus 1.5", {"@bounds.cpu_millis": 1500}),
    flag("--processes 20", {"@bounds.processes": 20}),
    flag("--attempts 3", {"@attempts": 3, "@retry_delay_ms": 1000, "@retry_delay_max_ms": 60000},
         undo="--unset @attempts"),
    flag("--pick 1", {"pick": 1}),
    flag("--parallel 2", {"parallel": 2}),
    flag("--batch 1,10%", {"batches": [1, "10%"]}),
    flag("--batch-by zone", {"batch_by": "zone"}),
    flag("--lock deploy", {"lock": "deploy"}),
    flag("--pause 5m", {"pause_ms": 300000}, "--batch"),
    flag("--pause=ask", {"ask": True}, "--batch"),
    flag("--stop-after 10%", {"stop_after": "10%"}),
    flag("--stop-after=999999", {"stop_after": 50000}),
    flag("--check true", {"check.cmd": "true"}, "--batch"),
    flag("--check-on a1", {"check.agent": "a1"}, "--batch", "--check"),
    flag("--check-timeout 1m", {"check.timeout_ms": 60000}, "--batch", "--check"),
    flag("--hooks-on a1 --before true", {"before.cmd": "true", "before.agent": "a1"}),
    flag("--before id --hooks-on a1", {"before.cmd": "id", "before.agent": "a1"}),
    flag("--after id --hooks-on a1", {"after.cmd": "id", "after.agent": "a1"}),
    flag("--hook-timeout 1m", {"before.timeout_ms": 60000, "after.timeout_ms": 60000},
         "--before", "--after"),
    flag("--verify true", {"verify.cmd": "true"}),
    flag("--verify-timeout 1m", {"verify_ms": 60000}, "--verify"),
    flag("--reboot", {"reboot": True}),
    flag("--reboot-if true", {"reboot_if.cmd": "true"}),
    flag("--reboot-timeout 1m", {"reboot_ms": 60000}, "--reboot"),
    flag("--notify t", {"notify.targets": ["t"]}),
    flag("--notify-stuck 2h", {"notify.stuck_ms": 7200000}, "--notify"),
    flag("--notify-output", {"notify.output": True}, "--notify"),
    flag("--notify-no-recovery", {"notify.no_recovery": True}, "--notify"),
    flag("--no-warn no-shell", {"@no_warn": ["no-shell"]}),
]
EXAMPLES = {
    "job": dict(SHARED + [
        flag("--on a1", {"selection": "a1"}, undo="--unset selection --all-hosts"),
        flag("--as ann", {"as_user": "ann"}, undo="--unset as_user --as-agent-user"),
        flag("--about text", {"about": "text"}),
        flag("--kill-grace 0", {"kill_grace_ms": 1}),
        flag("--param v=1 -- echo {v}",
             {"parameters": [{"name": "v", "default": "1"}], "argv": ["echo", "{v}"], "cmd": None},
             replaces="-- true", undo="--unset parameters -- true"),
        flag("--choice v=a,b -- echo {v}",
             {"parameters": [{"name": "v", "choices": ["a", "b"]}], "argv": ["echo", "{v}"],
              "cmd": None}, replaces="-- true", undo="--unset parameters --all-values -- true"),
        flag("--step j --step k", {"steps": ["j", "k"], "cmd": None}, replaces="-- true",
             edit="--step j --step k --unset cmd", undo="--unset steps -- true"),
    ]),
    "schedule": dict(SHARED + [
        timing(f"--cron '{DISTANT_CRON}'", {"cron": DISTANT_CRON}),
        timing("--cron=@reboot", {"when": "boot"}),
        timing("--every 2d", {"every_ms": 172800000}),
        timing("--at 2100-01-01T00:00:00Z", {"at_ms": 4102444800000}),
        timing("--when join", {"when": "join"}),
        flag("--timezone UTC+2", {"timezone": "UTC+2"}),
        flag("--missed skip", {"missed": "skip"}),
        flag("--overlap skip-host", {"overlap": "skip_host"}),
        flag("--label a=1", {"selection": "a1,&a=1"}, edit="--on a1,&a=1", undo="--on a1"),
        flag("--all", {"selection": "*"}, replaces="a1", edit="--on *", undo="--on a1"),
        flag("--as ann", {"@as_user": "ann"}),
        flag("--owner ann", {"owner": "ann"}, replaces="--owner admin2", undo="--owner admin2"),
        flag("--job p", {"@job": "p", "@cmd": None}, replaces="-- true", undo="-- true"),
        flag("--param v=a,b", {"@parameters.v": "a,b"}, "--job"),
        flag("--wait-for-agent 1m", {"@wait_for_agent_ms": 60000}),
        flag("--wait-for-agent=0s", {"no_wait": True}),
        flag("--notify-after 3", {"notify.after": 3}, "--notify"),
        flag("--notify-once", {"notify.once": True}, "--notify"),
    ]),
}
BASE = {
    "job": Example("-- true", {"cmd": "true"}),
    "schedule": Example(
        "a1 --every 1d --owner admin2 -- true",
        {"selection": "a1", "every_ms": 86400000, "owner": "admin2", "@cmd": "true"}),
}
# Each confirmation, the restriction that it removes, and the fields that remain.
ECHO = {"argv": ["echo", "{v}"], "parameters": [{"name": "v"}]}
CONFIRMATIONS: dict[str, Fields] = {
    "--all-hosts": {"selection": "a1"},
    "--all-values": {"parameters": [{"name": "v", "choices": ["a"]}]},
    "--as-agent-user": {"as_user": "ann"},
    "--shared-output": {"private": True},
}
OTHER_FLAGS = {"job": {"--secret", *CONFIRMATIONS}, "schedule": {"--secret", "--dry-run"}}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as cluster:
        do(cluster, "agent", "label", "a1", "zone=1")
        apply(cluster, {
            "jobs": [{"name": "j", "cmd": "true", "selection": "a1"},
                     {"name": "k", "cmd": "true", "selection": "a1"},
                     {"name": "p", **ECHO, "parameters": [{"name": "v", "default": "1"}]}],
            "targets": [{"name": "t", "kind": "job", "job": "j", "selection": "a1"}],
            "users": [{"name": name, "roles": ["admin"]} for name in ("ann", "admin2")]})
        yield cluster


class Object:
    """The job or schedule named x."""

    def __init__(self, c: Cluster, kind: str, directory: pathlib.Path) -> None:
        self.c, self.kind, self.directory = c, kind, directory
        self.api, self.path = Api(c, "n1"), f"/v1/{kind}s/x"
        self.prefix = "spec." if kind == "schedule" else ""
        self.delete()

    def delete(self) -> None:
        assert self.api.ask("DELETE", self.path).status in (200, 204, 404)

    def stored(self) -> Fields:
        definition: Fields = self.c.json(self.kind, "show", "x", "--definition")
        return {key: value for key, value in definition.items() if key != "revision"}

    def command(self, verb: str, flags: str, **options: Any) -> Fields:
        flags = flags.replace("DIR", str(self.directory)).replace("unset @", "unset " + self.prefix)
        do(self.c, self.kind, verb, "x", *shlex.split(flags), **options)
        return self.stored()

    def create(self, examples: list[Example]) -> Fields:
        line = ""
        for example in examples:
            line = line.replace(example.replaces, "", 1)
            flags, dashes, command = line.partition("-- ")
            line = f"{flags} {example.flags} {dashes}{command}"
        return self.command(CREATE[self.kind], line)

    def definition(self, examples: list[Example]) -> Fields:
        result: Fields = {"name": "x"}
        for path, value in [item for example in examples for item in example.fields.items()]:
            *parents, key = path.replace("@", self.prefix).split(".")
            parent = result
            for name in parents:
                parent = parent.setdefault(name, {})
            parent[key] = copy.deepcopy(value)
            if value is None:
                del parent[key]
        return result

    def yaml(self, definition: Fields) -> Fields:
        apply(self.c, {f"{self.kind}s": [definition]})
        return self.stored()

    def http(self, definition: Fields) -> Fields:
        reply = self.api.ask("PUT", self.path, definition)
        assert reply.status in (200, 201), reply.body
        return self.stored()


def flags_in_help(c: Cluster, *command: str) -> set[str]:
    return set(re.findall(r"^  (?:-\w, )?(--[\w-]+)", do(c, *command, "--help"), re.MULTILINE))


@pytest.mark.parametrize("kind", CREATE)
def test_every_flag_has_an_example(c: Cluster, kind: str) -> None:
    global_flags = flags_in_help(c, "job", "list") - {"--no-warn", "--timeout"}
    tested = {name.split("=")[0] for name in EXAMPLES[kind]} | OTHER_FLAGS[kind]
    assert flags_in_help(c, kind, CREATE[kind]) - global_flags == tested
    only_edit = flags_in_help(c, kind, "edit") - global_flags - tested
    assert only_edit <= {"--set", "--unset", "--if-revision", "--dry-run", "--on"}


@pytest.mark.parametrize("kind, name", [(kind, name) for kind in CREATE for name in EXAMPLES[kind]])
def test_every_front_end_stores_the_same(
    c: Cluster, tmp_path: pathlib.Path, kind: str, name: str
) -> None:
    (tmp_path / "env").write_text("A=1\nB=2\n")
    x, example = Object(c, kind, tmp_path), EXAMPLES[kind][name]
    start = [BASE[kind], *(EXAMPLES[kind][needed] for needed in example.needs)]
    expected = x.definition([*start, example])
    assert x.create([*start, example]) == expected
    undo = example.undo or " ".join(f"--unset {path}" for path in example.fields)
    assert x.command("edit", f"--no-warn lost-limit {undo}") == x.definition(start)
    assert x.command("edit", example.edit or example.flags) == expected
    for front_end in (x.yaml, x.http):
        x.delete()
        assert front_end(expected) == expected


@pytest.mark.parametrize("name", CONFIRMATIONS)
def test_every_front_end_confirms_a_removal(c: Cluster, tmp_path: pathlib.Path, name: str) -> None:
    x, [field] = Object(c, "job", tmp_path), CONFIRMATIONS[name]
    free: Fields = {"name": "x", **ECHO}
    confirmed = free | {name[2:].replace("-", "_"): True}
    for remove in [
        lambda: x.command("set", f"{name} -p v -- echo {{v}}"),
        lambda: x.command("edit", f"{name} --unset {field} -p v"),
        lambda: x.yaml(confirmed),
        lambda: x.http(confirmed),
    ]:
        assert x.http(free | CONFIRMATIONS[name]) != free
        assert remove() == free


@pytest.mark.parametrize("kind", CREATE)
def test_only_flags_set_secrets(c: Cluster, tmp_path: pathlib.Path, kind: str) -> None:
    (tmp_path / "db").write_text("pw")
    x, secret = Object(c, kind, tmp_path), Example("--secret db=DIR/db", {"@secrets.names": ["db"]})
    start = [BASE[kind], EXAMPLES["job"]["--on"]] if kind == "job" else [BASE[kind]]
    expected = x.definition([*start, secret])
    assert x.create([*start, secret]) == x.yaml(expected) == x.http(expected) == expected
    assert x.command("edit", "--unset @secrets") == x.definition(start)
    assert x.command("edit", secret.flags) == expected


def test_edit_takes_a_large_script_as_add_does(c: Cluster, tmp_path: pathlib.Path) -> None:
    x, script = Object(c, "schedule", tmp_path), "#" * 130000 + "\necho large\n"
    added = x.command("add", "a1 --every 1d -- -", input=script)
    assert x.command("edit", "-- true") != added
    assert x.command("edit", "-- -", input=script) == added
    assert "large" in do(c, "run", "follow", do(c, "schedule", "run-now", "x").strip())


def test_an_unchanged_schedule_with_verify_gets_no_warning(c: Cluster) -> None:
    schedule = {"name": "v", "every_ms": 86400000, "selection": "a1", "spec": {"cmd": "true"},
                "verify": {"cmd": "true"}}
    for _ in range(2):
        done = c.nl("apply", "-f", "-", input=json.dumps({"schedules": [schedule]}))
        assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
        assert "note:" not in done.stderr


def test_the_first_declaration_of_a_parameter_wins(c: Cluster) -> None:
    do(c, "job", "set", "twice", "--param", "v=1", "--param", "v=2", "--", "echo", "{v}")
    assert [p["default"] for p in c.json("job", "show", "twice")["parameters"]] == ["1"]


@pytest.mark.parametrize("line", [
    *(f"{command} {flags} -- true"
      for command in ("job set bad", "schedule add bad a1 --every 1d")
      for flags in ("--attempts 101", "--verify-timeout 1m", "--reboot-timeout 1m",
                    "--processes 4294967296")),
    *(f"job set bad --step j {flags}" for flags in ("--batch 1", "--timeout 1m", "-- true")),
    "job set bad " + "".join(f"-p p{i} " for i in range(33)) + "-- true",
    "schedule add bad a1 --every 0 -- true",
], ids=lambda line: line[:50])
def test_an_invalid_command_line_exits_with_2(c: Cluster, line: str) -> None:
    done = c.nl(*line.split())
    assert done.returncode == 2, done.stderr


@pytest.mark.parametrize("name", ["--timeout", "--wait-for-agent"])
def test_a_schedule_of_a_job_suggests_only_an_edit_that_works(c: Cluster, name: str) -> None:
    do(c, "job", "set", "advised", "--", "true")
    done = c.nl("schedule", "add", "bad", "a1", "--every", "1d", "--job", "advised", name, "1h")
    assert done.returncode == 2 and name in done.stderr, done.stderr
    edit_works = c.nl("job", "edit", "advised", name, "1h").returncode == 0
    assert ("job edit" in done.stderr) == edit_works


def test_an_interval_of_zero_is_no_interval(c: Cluster) -> None:
    do(c, "schedule", "add", "zero", "a1", "--every", "0", "--cron", DISTANT_CRON, "--", "true")
    assert c.json("schedule", "show", "zero", "--definition")["cron"] == DISTANT_CRON


def test_edit_refuses_milliseconds_without_a_unit(c: Cluster, tmp_path: pathlib.Path) -> None:
    x = Object(c, "schedule", tmp_path)
    before, edit = x.create([BASE["schedule"]]), ["schedule", "edit", "x"]
    for flag_name, value in ("--every", "600000"), ("--every", "86400000"), ("--timeout", "5000"):
        done = c.nl(*edit, flag_name, value)
        assert done.returncode == 2 and "[missing-unit]" in done.stderr, done.stderr
    assert x.stored() == before
    for value in "600", "3600", "36000", "2592000", "600000s", "600000ms":
        do(c, *edit, "--every", value, "--strict")
    assert x.command("edit", "--every 900000 --strict --no-warn missing-unit") == (
        before | {"every_ms": 900000000})
