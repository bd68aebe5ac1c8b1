"""`add`, `set`, `edit` and `secret rotate` change only what was meant, and report it."""

import concurrent.futures
import json
import pathlib
from collections.abc import Iterator
from typing import Any

import pytest
from backups import backup, by_restore
from definitions import EMPTY, HOURLY, Relay, apply, do, login, record, refused, run_now, told
from harness import Cluster, stubs, wait_for
from http_client import Api

WEBHOOK = {"name": "t", "kind": "webhook", "url": "http://127.0.0.1:1/", "key": "whsec_" + 32 * "A"}


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.fixture
def c(node: Cluster) -> Iterator[Cluster]:
    yield node
    apply(node, EMPTY, "--prune")


def changes(c: Cluster, *args: Any, **options: Any) -> dict[str, Any]:
    """Runs the command and returns the new value of each field that it reports as changed."""
    reply = json.loads(do(c, "-o", "json", *args, **options))
    return {change["field"]: change["after"] for change in reply["changes"]}


def operator(c: Cluster, name: str) -> dict[str, Any]:
    do(c, "user", "add", name, "--role", "operator")
    return login(c, name)


def test_replacing_reports_each_changed_field(c: Cluster) -> None:
    add = ["schedule", "set", "s", "a1", "--every", "1h", "--"]
    assert told(c, *add, "id") == "Created schedule s.\n"
    assert told(c, *add, "id") == "The schedule s is unchanged.\n"
    do(c, "schedule", "pause", "s")
    assert told(c, *add, "true") == (
        'Changed schedule s:\n  spec.cmd: "id" -> "true"\nIt is paused.\n')
    assert record(c, "s").paused
    assert told(c, "role", "add", "r", "--verb", "run") == (
        "Created role r.\nIt applies to all hosts.\nIt allows all commands.\n")
    do(c, "user", "add", "Ann@x.org", "--role", "r,viewer")
    assert changes(c, "user", "set", "ann@x.org", "--role", "r") == {"roles": ["r"]}
    invite = ["user", "invite", "ann@x.org"]
    assert 'roles: ["r"] -> ["viewer"]' in told(c, *invite, "--role", "viewer")
    assert "roles" not in told(c, *invite)


def test_editing_never_gains_the_rights_of_the_owner(c: Cluster) -> None:
    ann, bob = operator(c, "ann"), operator(c, "bob")
    add = ["schedule", "set", "s", "a1", "--every", "1h"]
    do(c, *add, "--", "true", **ann)
    assert "--owner" in told(c, *add, "--", "id", code=1, **bob)
    assert "--owner" in told(c, "schedule", "edit", "s", "--", "id", code=1, **bob)
    assert changes(c, *add, "--", "id") == {"spec.cmd": "id"}
    # Even an administrator cannot edit a schedule to do something that its owner may not do.
    assert "not allowed" in told(c, "schedule", "edit", "s", "--as", "root", code=1)
    assert changes(c, *add, "--owner", "bob", "--", "id", **bob) == {"owner": "bob"}
    assert "administrator" in told(c, "schedule", "edit", "s", "--owner", "ann", code=1, **bob)
    told(c, "job", "edit", "j", "--about", "x", code=1, **bob)


def test_filters_ignore_the_case_of_an_address(c: Cluster) -> None:
    tasks = {name: do(c, "run", "a1", "--detach", "--", "true", **operator(c, name)).strip()
             for name in ("Cy@X.org", "Cy")}

    def audited(name: str) -> list[str]:
        return [line["task"] for line in c.json("audit", "--user", name) if "task" in line]

    wait_for("the audit entry", lambda: audited("Cy"))
    users = {"cy@x.ORG": "Cy@X.org", "Cy@X.org": "Cy@X.org", "Cy": "Cy", "cy": ""}
    for name, user in users.items():
        expected = [tasks[user]] if user else []
        listed = Api(c, "n1").get(f"/v1/tasks?submitted_by={name}").json()["tasks"]
        assert [task["id"] for task in listed] == expected
        assert audited(name) == expected


def test_an_uploaded_script_survives_edits(c: Cluster) -> None:
    script = "echo {}\n" + "# padding\n" * 20000
    add = ["schedule", "set", "s", "a1", "--every", "1h", "--", "-"]
    do(c, *add, input=script.format("first"), **operator(c, "ann"))
    assert "owner" not in changes(c, *add, input=script.format("second"))
    assert changes(c, "schedule", "edit", "s", "--every", "2h") == {"every_ms": 7200000}
    assert run_now(c, "s") == "second\n"
    do(c, "schedule", "edit", "s", "--", "echo third")
    assert run_now(c, "s") == "third\n"


def test_edit_changes_only_the_given_fields(c: Cluster) -> None:
    do(c, "schedule", "add", "s", "a1", "--every", "1h", "-e", "A=1", "-e", "B=2",
       "--verify", "true", "--", "echo", "a")
    due = record(c, "s").next_ms

    def edit(*args: str, **options: Any) -> dict[str, Any]:
        return changes(c, "schedule", "edit", "s", *args, **options)

    assert edit("-e", "A=3") == {"spec.env": ["A=3", "B=2"]}
    limits = ["--cpus", "1.5", "--memory", "1G"]
    assert edit("--overlap", "skip-host", *limits, "--batch", "1,50%") == {
        "overlap": "skip_host", "spec.bounds.cpu_millis": 1500,
        "spec.bounds.memory_bytes": 1 << 30, "batches": [1, "50%"]}
    assert edit("--pause", "1m") == {"pause_ms": 60000}
    assert edit("--pause", "ask") == {"pause_ms": None, "ask": True}
    assert edit("--", "-", input="#!/bin/bash\nid\n") == {
        "spec.argv": None, "spec.script": "#!/bin/bash\nid\n"}
    assert edit("--on", "a2", "--dry-run") == {"selection": "a2"}
    assert record(c, "s").next_ms == due and record(c, "s").schedule.selection == "a1"
    assert edit("--at", "2100-01-01 01:00", "--timezone", "UTC+1") == {
        "every_ms": None, "at_ms": 4102444800000, "timezone": "UTC+1"}
    assert edit("--cron", "0 3 * * *") == {"at_ms": None, "cron": "0 3 * * *"}
    assert "\ncron: 0 3 * * *\n" in do(c, "schedule", "show", "s", "--definition")
    for args, error in [([], "name a field"), (["--lock", ""], "--unset lock"),
                        (["--set", "nosuch=1"], "no field"), (["--set", "name=t"], "cannot be"),
                        (["--unset", "health"], "cannot be"), (["--every", "x"], "duration")]:
        assert error in told(c, "schedule", "edit", "s", *args, code=2)
    assert "no role is called r" in told(c, "role", "edit", "r", "--verb", "view", code=1)


def test_edit_keeps_other_labels_and_parameters(c: Cluster) -> None:
    do(c, "role", "add", "r", "--verb", "view", "--label", "a.b=1,c=2")
    assert changes(c, "role", "edit", "r", "--label", "a.b=3") == {"labels.a.b": "3"}
    assert changes(c, "role", "edit", "r", "--unset", "labels.c") == {"labels.c": None}
    assert "--all-hosts" in told(c, "role", "edit", "r", "--unset", "labels.a.b", code=1)
    do(c, "job", "set", "j", "--choice", "p=1,2", "--param", "q", "--", "echo", "{p}", "{q}")
    assert changes(c, "job", "edit", "j", "--param", "p=2", "--choice", "q=3") == {"parameters": [
        {"name": "q", "choices": ["3"]}, {"name": "p", "default": "2", "choices": ["1", "2"]}]}


def test_a_new_kind_of_target_reports_the_secrets_that_it_deletes(c: Cluster) -> None:
    apply(c, {"jobs": [{"name": "j", "cmd": "true"}], "targets": [WEBHOOK]})
    slack = {"name": "t", "kind": "slack", "url": WEBHOOK["url"]}
    plan = c.nl("apply", "-f", "-", "--dry-run", input=json.dumps({"targets": [slack]}))
    assert "target t will lose its stored signing key" in plan.stderr
    assert "new secret" not in plan.stdout
    to_job = ["notify", "add", "t", "--job", "j", "--on", "a1"]
    job = {"kind": "job", "job": "j", "selection": "a1"}
    assert changes(c, *to_job) == job | {"url": None, "key": None}
    apply(c, {"targets": [WEBHOOK]})
    assert changes(c, "notify", "edit", "t", "--kind", "slack") == {"kind": "slack", "key": None}
    assert changes(c, *to_job) == job | {"url": None}


def test_unset_reports_that_a_secret_stays(c: Cluster) -> None:
    apply(c, {"targets": [WEBHOOK]})
    assert "does not delete the stored key" in told(c, "notify", "edit", "t", "--unset", "key",
                                                    code=2)


def test_job_edit_refuses_to_break_other_objects(c: Cluster) -> None:
    apply(c, {"jobs": [{"name": "j", "cmd": "true"}],
              "targets": [{"name": "t", "kind": "job", "job": "j", "selection": "a1"}],
              "schedules": [dict(HOURLY, name="s", spec={"job": "j"})]})
    assert "warning" not in told(c, "job", "edit", "j", "--about", "text")
    assert "target t would fail" in told(c, "job", "edit", "j", "--lock", "l", "--dry-run", code=1)
    said = told(c, "job", "edit", "j", "-p", "x", "--no-warn", "broken-dependent",
                "--", "echo", "{x}")
    assert "schedule s would fail" in said


def test_a_parameter_loses_its_choices_only_on_request(c: Cluster) -> None:
    free = {"name": "j", "argv": ["echo", "{p}"], "parameters": [{"name": "p"}]}
    command = ["job", "set", "j", "--param", "p"]
    apply(c, {"jobs": [free | {"parameters": [{"name": "p", "choices": ["1"]}]}]})
    assert "all_values" in refused(c, {"jobs": [free]})
    assert b"all_values" in Api(c, "n1").ask("PUT", "/v1/jobs/j", free).body
    assert "--all-values" in told(c, *command, "--", "echo", "{p}", code=1)
    assert changes(c, *command, "--all-values", "--", "echo", "{p}") == {
        "parameters": [{"name": "p"}]}


def test_an_edit_is_refused_if_the_object_changed_after_it_was_read(c: Cluster) -> None:
    do(c, "job", "set", "j", "--", "true")

    def interfere(method: str, _: bytes) -> None:
        if method == "SetJob":
            do(c, "job", "edit", "j", "--about", "theirs")

    with Relay(c, interfere) as flags:
        error = told(c, "job", "edit", "j", "--cwd", "/", *flags, code=1)
    assert "changed after it was read" in error
    shown = c.json("job", "show", "j", "--definition")
    assert (shown["about"], shown.get("working_dir")) == ("theirs", None)
    edit = ["job", "edit", "j", "--cwd", "/", "--if-revision", shown["revision"]]
    assert changes(c, *edit) == {"working_dir": "/"}
    assert changes(c, *edit) == {}  # a repeat, as after a lost reply, changes nothing


@pytest.mark.parametrize("route, one, two", [
    ("groups", {"selection": "a1"}, {"selection": "a2"}),
    ("jobs", {"cmd": "a"}, {"cmd": "b"}),
    ("roles", {"verbs": ["view"]}, {"verbs": ["run"]}),
    ("users", {"roles": ["viewer"]}, {"roles": ["operator"]}),
    ("mappings", {"roles": ["viewer"]}, {"roles": ["operator"]}),
    ("schedules", HOURLY, HOURLY | {"selection": "a1"}),
    ("notify-targets", {"kind": "slack", "url": "https://127.0.0.1:1"},
     {"kind": "slack", "group_wait_ms": 1000, "watch_nodes": True}),
])
def test_put_takes_a_revision_and_a_dry_run(c: Cluster, route: str, one: Any, two: Any) -> None:
    api, path = Api(c, "n1"), f"/v1/{route}/s"
    assert api.ask("PUT", path + "?dry-run=true", one).json()["result"] == "created"
    assert api.get(path).status == 404
    assert api.ask("PUT", path + "?if-revision=none", one).json()["result"] == "created"
    read = api.get(path).json()
    assert api.ask("PUT", path, read).json()["result"] == "unchanged"
    assert api.ask("PUT", path + "?if-revision=none", two).status == 409
    assert api.ask("PUT", path + "?if-revision=", two).status == 400
    assert api.ask("PUT", path + "?dry-run=true", two).json()["result"] == "changed"
    guarded = f"{path}?if-revision={read['revision']}"
    assert api.ask("PUT", guarded, two).json()["result"] == "changed"
    assert api.ask("PUT", guarded, one).status == 409
    api.ask("DELETE", path)
    assert b"removed after" in api.ask("PUT", guarded, one).body


def test_a_dry_run_finds_what_the_state_machine_refuses(c: Cluster) -> None:
    reply = Api(c, "n1").ask("PUT", "/v1/users/u?dry-run=true", {"roles": ["nosuch"]})
    assert reply.status == 404 and b"no role nosuch" in reply.body


def test_concurrent_requests_see_their_real_predecessor(c: Cluster) -> None:
    api = Api(c, "n1")

    def put_all(query: str, first: int) -> list[Any]:
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            return list(pool.map(
                lambda n: api.ask("PUT", "/v1/groups/g" + query, {"selection": f"h{n}"}),
                range(first, first + 8)))

    api.ask("PUT", "/v1/groups/g", {"selection": "h"})
    assert len({r.json()["changes"][0]["before"] for r in put_all("", 0)}) == 8
    revision = api.get("/v1/groups/g").json()["revision"]
    assert sorted(r.status for r in put_all(f"?if-revision={revision}", 8)) == [200] + 7 * [409]


def test_rotation_changes_only_the_secret(c: Cluster, tmp_path: pathlib.Path) -> None:
    for name in ("old", "new", "other"):
        (tmp_path / name).write_text(name)
    show = 'cat "$NODELINK_SECRETS"/*'
    add = ["--every", "1h", "--secret", f"db={tmp_path}/old"]
    other = ["--secret", f"x={tmp_path}/other"]
    ann, bob = operator(c, "ann"), operator(c, "bob")
    verify = ["--verify", 'grep -q new "$NODELINK_SECRETS/db"']
    do(c, "schedule", "add", "one", "a1", *add, *verify, "--", show, **ann)
    do(c, "schedule", "add", "two", "a1", *add, *other, "--", show, **ann)
    do(c, "schedule", "add", "bobs", "a1", *add, "--", show, **bob)
    do(c, "schedule", "pause", "one")
    export, before = do(c, "export"), {name: record(c, name) for name in ("one", "two", "bobs")}
    rotate = ["secret", "rotate", "db", tmp_path / "new"]
    assert "--schedule or --owner" in told(c, *rotate, code=2)
    assert "--secret x=FILE" in told(c, *rotate, "--owner", "ann", code=2)
    assert "no schedule nosuch" in told(c, *rotate, "--schedule", "nosuch", code=1)
    assert "has the secret x;" in told(c, *rotate, "--schedule", "one", *other, code=2)
    both = ["--schedule", "bobs", "--schedule", "one"]
    assert "administrator" in told(c, *rotate, *both, code=1, **bob)
    assert "two" in do(c, *rotate, "--owner", "ann", *other, "--dry-run")
    assert before == {name: record(c, name) for name in before}

    result = c.json(*rotate, "--owner", "ann", *other)["schedules"]
    assert {s["name"]: [change["field"] for change in s["changes"]] for s in result} == {
        "one": ["spec.secrets", "verify.secrets"], "two": ["spec.secrets"]}
    assert do(c, "export") == export and record(c, "two").next_ms == before["two"].next_ms
    assert [run_now(c, name) for name in before] == ["new", "newother", "old"]
    # The run succeeded, so the schedule's --verify command also received the rotated secret.
    assert c.json("schedule", "show", "one")["health"]["last_success_ms"] > 0

    edit = ["schedule", "edit", "two"]
    assert changes(c, *edit, "--every", "2h") == {"every_ms": 7200000}
    assert "--secret" in told(c, *edit, "--", show + "; true", code=1)
    assert "--secret db=FILE" in told(c, *edit, *other, code=2)
    do(c, *edit, "--unset", "spec.secrets", *other, "--", show + "; echo")
    assert run_now(c, "two") == "other\n"
    assert changes(c, *edit, "--unset", "spec.secrets") == {"spec.secrets.names": None}


def test_a_host_without_a_copy_is_shown_with_that_cause(c: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "pw").write_text("value")
    do(c, "group", "set", "g", "a1")
    do(c, "schedule", "add", "s", "@g", "--every", "1h", "--secret", f"db={tmp_path}/pw",
       "--", 'cat "$NODELINK_SECRETS/db"')
    do(c, "group", "edit", "g", "--on", "a1,a2")
    assert c.json("schedule", "show", "s")["hosts_without_secrets"] == ["a2"]
    assert "a2 has no copy" in do(c, "schedule", "show", "s")
    run = do(c, "schedule", "run-now", "s").strip()
    wait_for("its end", lambda: c.json("run", "show", run)["finished_ms"])
    assert "no copy of its secrets" in c.task(f"{run}-2")["reason"]
    do(c, "secret", "rotate", "db", "-", "--schedule", "s", input="new")
    assert "no copy" not in do(c, "schedule", "show", "s")
    assert run_now(c, "s", agent=2) == "new"


def test_can_gives_the_same_answer_as_job_run(c: Cluster) -> None:
    do(c, "agent", "label", "a1", "team=web")
    jobs = {"anywhere": {}, "elsewhere": {"selection": "a2"}, "as": {"as_user": "nobody"}}
    apply(c, {"jobs": [{"name": name, "argv": ["echo", name], **x} for name, x in jobs.items()],
              "roles": [{"name": "web", "verbs": ["run"], "labels": {"team": "web"}},
                        {"name": "jobs", "verbs": ["run"], "jobs": [*jobs, "missing"]},
                        {"name": "argv", "verbs": ["run"], "argv": ["echo", "anywhere"]}],
              "users": [{"name": name, "roles": [name]} for name in ("web", "jobs", "argv")]})
    for user in "web", "jobs", "argv":
        token = login(c, user)
        for job in *jobs, "missing":
            can = c.nl("can", "run", "a1", "--job", job, **token)
            run = c.nl("job", "run", job, "a1", **token)
            expected = (0, 0) if job == "anywhere" else (1, 125)
            assert (can.returncode, run.returncode) == expected, (user, job, can, run)
            # A hidden job's selector must not be revealed.
            assert user != "web" or "a2" not in can.stdout
    assert "not for a1" in c.nl("can", "run", "a1", "--job", "elsewhere").stdout
    do(c, "can", "run", "--job", "elsewhere")
    do(c, "agent", "label", "a1", "team-")


def test_no_old_secret_stays_in_a_health_check(c: Cluster) -> None:
    for name in "edited", "applied":
        do(c, "schedule", "add", name, "a1", "--every", "1h", "--secret", "db=-",
           "--verify", 'grep -q new "$NODELINK_SECRETS/db"', "--", "echo ran", input="old")
    assert changes(c, "schedule", "edit", "edited", "--unset", "spec.secrets") == {
        "spec.secrets.names": None, "verify.secrets.names": None}

    files = c.json("export", "schedules")
    del files["schedules"][0]["spec"]["secrets"]
    assert apply(c, files) == []
    assert apply(c, files, "--no-warn", "lost-secrets") == ["update schedule applied"]
    next_ms = record(c, "applied").next_ms
    do(c, "secret", "rotate", "db", "-", "--schedule", "applied", input="new")
    assert c.json("export", "schedules") == files and record(c, "applied").next_ms == next_ms
    assert run_now(c, "applied") == "ran\n"
    wait_for("a passed health check",
             lambda: c.json("schedule", "show", "applied")["health"]["last_success_ms"])


def test_rotation_refuses_a_health_check_with_other_secrets(c: Cluster) -> None:
    do(c, "schedule", "add", "s", "a1", "--every", "1h", "--secret", "db=-", "--verify", "true",
       "--", "true", input="old")
    schedule = record(c, "s").schedule
    schedule.plan.verify.secrets.names[:] = ["probe"]
    c.control("n1").SetExtendedSchedule(stubs()["control"].SetScheduleRequest(schedule=schedule))
    assert record(c, "s").schedule.plan.verify.secrets.names == ["probe"]
    rotate = ["secret", "rotate", "db", "-", "--schedule", "s"]
    assert "will lose its stored secrets: probe" in told(c, *rotate, input="new", code=1)
    rotate += ["--no-warn", "lost-secrets"]
    assert "verify.secrets.names would change too" in told(c, *rotate, input="new", code=1)
    assert record(c, "s").schedule.plan.verify.secrets.names == ["probe"]


def test_losing_the_own_admin_permission_is_reported(c: Cluster) -> None:
    config = {"roles": [{"name": "r", "verbs": ["admin"]}],
              "users": [{"name": "ann", "roles": ["r"]}]}
    apply(c, config)
    ann = login(c, "ann")
    assert "no longer" not in told(c, "user", "edit", "ann", "--role", "r,viewer", **ann)
    for args in (["user", "edit", "ann", "--role", "viewer"],
                 ["user", "set", "ann", "--role", "viewer"],
                 ["role", "edit", "r", "--verb", "view"], ["role", "add", "r", "--verb", "view"]):
        apply(c, config)
        assert "you no longer have the admin permission" in told(c, *args, **ann)


def test_schedule_edit_reports_flags_that_do_not_work_as_expected(c: Cluster) -> None:
    do(c, "schedule", "add", "s", "a1", "--every", "1h", "--secret", "db=-", "--", "id", input="x")
    edit = ["schedule", "edit", "s"]
    for both in (["--every", "2h", "--cron", "* * * * *"], ["--every", "1h", "--when", "boot"],
                 ["--cron", "* * * * *", "--set", "when=boot"],
                 ["--set", "spec.cmd=date", "--", "id", "-u"],
                 ["--batch", "1", "--set", "pause_ms=1000", "--set", "ask=true"]):
        assert "only one of" in told(c, *edit, *both, code=2), both
    assert "use --owner USER" in told(c, *edit, "--unset", "owner", code=2)
    assert "use --set paused=false" in told(c, *edit, "--unset", "paused", code=2)
    moved = told(c, *edit, "--on", "a1,a2")
    assert "cannot decrypt its secrets: a2;" in moved
    assert "no copy" not in told(c, *edit, "--on", "a2", "--secret", "db=-", input="x")


def test_no_definition_ends_a_hold(tmp_path: pathlib.Path) -> None:
    cases = {"same": {}, "changed": {"selection": "a1"}, "resumed": {"paused": False},
             "both": {"selection": "a1", "paused": False}, "paused": {"paused": True},
             "paused-both": {"selection": "a1", "paused": True}}
    names = [f"{way}-{case}" for way in ("http", "yaml") for case in cases] + ["add", "edit"]
    with Cluster(nodes=1, agents=1) as c:
        apply(c, {"schedules": [HOURLY | {"name": name} for name in names]})
        backup(c, tmp_path / "backup")
        c.kill("n1")
        by_restore(c, tmp_path)
        c.start("n1")
        c.wait_healthy()
        files = {"schedules": [HOURLY | new | {"name": f"yaml-{x}"} for x, new in cases.items()]}
        apply(c, files)
        assert apply(c, files) == []
        for case, new in cases.items():
            body = HOURLY | new | {"name": f"http-{case}", "owner": ""}
            reply = Api(c, "n1").ask("PUT", f"/v1/schedules/http-{case}", body)
            assert reply.json()["notes"] == ["It stays on hold."]
        do(c, "schedule", "set", "add", "a1", "--every", "2h", "--", "id")
        do(c, "schedule", "edit", "edit", "--every", "2h")
        assert {work["id"] for work in c.json("hold", "list")["held"]} == set(names)
        do(c, "hold", "release")
        assert {name for name in names if record(c, name).paused} == {
            name for name in names if "paused" in name}
