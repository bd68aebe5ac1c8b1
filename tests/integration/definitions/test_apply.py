"""`nodelink apply` and `export`, and the same objects over HTTP."""

import json
import re

import grpc
import pytest

from definitions import EMPTY, HOURLY, KEY, Relay, apply, do, login, record, refused, run_now, send
from harness import ROOT, Cluster, sha256, stubs, wait_for
from http_client import Api
from jwt_provider import Provider

EXAMPLE = ROOT / "deploy/examples/config"


@pytest.fixture(scope="module")
def node():
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.fixture
def c(node):
    """A cluster whose configuration is empty."""
    yield node
    apply(node, EMPTY, "--prune")


# ---- the main path --------------------------------------------------------------


def test_the_example_applies_twice_with_no_change_the_second_time(c):
    plan = do(c, "apply", "-f", EXAMPLE, "--dry-run")
    assert f"create group web ({EXAMPLE}/groups.yaml:2)\n  + name: web\n" in plan
    assert c.json("export") == EMPTY
    first = do(c, "apply", "-f", EXAMPLE)
    assert first.endswith("14 created, 0 updated, 0 removed, 0 unchanged.\n")
    shown = c.json("schedule", "show", "weekly-restart")
    assert (shown["submitted_by"], shown["paused"], shown["batches"]) == ("bob", True, [1, "25%"])
    before = record(c, "nightly-report")
    second = do(c, "apply", "-f", EXAMPLE, "--prune")
    assert second == "0 created, 0 updated, 0 removed, 14 unchanged.\n"
    export = do(c, "export")
    assert apply(c, export, "--prune") == []
    assert record(c, "nightly-report") == before
    # The export also restores the configuration.
    assert len(apply(c, EMPTY, "--prune")) == 14
    assert len(apply(c, export)) == 14
    assert do(c, "export") == export


def test_a_dry_run_shows_the_differences(c):
    apply(c, "groups: [{name: g, selection: a1}, {name: old, selection: a2}]")
    done = send(c, "groups:\n- {name: g, selection: a2}", "--dry-run", "--prune")
    assert done.stdout == (
        "update group g (standard input:2)\n    name: g\n  - selection: a1\n  + selection: a2\n"
        "remove group old\n  - name: old\n  - selection: a2\n"
        "Dry run: 0 to create, 1 to update, 1 to remove, 0 unchanged.\n")
    assert [g["selection"] for g in c.json("group", "list")] == ["a1", "a2"]


def test_errors_that_only_the_cluster_finds_name_their_line(c, tmp_path):
    (tmp_path / "a.yaml").write_text("groups: [{name: valid, selection: a1}]\n")
    (tmp_path / "b.yml").write_text(
        "users:\n- name: u\n  roles: [nosuch]\n"
        "schedules:\n- name: s\n  selection: '@valid'\n  spec: {cmd: x}\n  cron: 61 * * * *\n")
    done = c.nl("apply", "-f", tmp_path)
    assert done.returncode == 2
    assert f"{tmp_path}/b.yml:3: user u: there is no role nosuch" in done.stderr
    assert f"{tmp_path}/b.yml:8: schedule s: " in done.stderr
    assert c.json("export") == EMPTY


def test_http_accepts_what_it_returns(c):
    do(c, "apply", "-f", EXAMPLE)
    api, export, before = Api(c, "n1"), do(c, "export"), record(c, "weekly-restart")
    for kind, objects in c.json("export").items():
        path = "/v1/notify-targets" if kind == "targets" else f"/v1/{kind}"
        assert apply(c, api.get(path).body.decode()) == []
        one = f"{path}/{objects[-1]['name'].replace(' ', '%20')}"
        reply = api.ask("PUT", one, api.get(one).json())
        assert reply.status == 200, reply.body
    assert (do(c, "export"), record(c, "weekly-restart")) == (export, before)


# ---- files ----------------------------------------------------------------------


def test_the_example_in_the_guide(c):
    guide = (ROOT / "docs/guides/configuration-as-code.md").read_text()
    first, second = re.findall(r"```yaml\n(.*?)```", guide, re.DOTALL)
    error = refused(c, first.replace("[backup-runner]", "[backup-runer]"))
    assert error.splitlines()[0].replace("standard input", "config/backup.yaml") in guide
    assert len(apply(c, first)) == 5
    assert "standard input:4: url_env: " in refused(c, second)


def test_every_field_and_verb_is_described(c):
    page = (ROOT / "docs/reference/definitions.md").read_text()
    schemas = Api(c, "n1").get("/v1/openapi.json").json()["components"]["schemas"]
    for name in "GroupDefinition JobDefinition RoleDefinition UserDefinition MappingDefinition "\
                "ScheduleRequest".split():
        for field, schema in schemas[name]["properties"].items():
            of_task = name == "JobDefinition" and field in schemas["Submit"]["properties"]
            assert schema.get("readOnly") or of_task or f"`{field}`" in page, (name, field)
    verbs = schemas["RoleDefinition"]["properties"]["verbs"]["items"]["enum"]
    assert verbs == Api(c, "n1").get("/v1/roles/admin").json()["verbs"]


def test_directories(c, tmp_path):
    def error(path=tmp_path):
        done = c.nl("apply", "-f", path, "--prune")
        assert done.returncode == 2, done
        return done.stderr

    assert "no file named *.yaml" in error()
    assert f"{tmp_path}/nosuch: " in error(tmp_path / "nosuch")
    assert "the input is empty" in refused(c, "# nothing\n", "--prune")
    for name, text in [(".github/ci.yml", "on: push"), ("notes.txt", ": :"),
                       ("x/y/a.YAML", "groups: [{name: g, selection: a1}]")]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text, encoding="utf-8-sig")
    assert do(c, "apply", "-f", tmp_path).startswith("created group g\n")
    (tmp_path / "z.yaml").write_text("\ngroups: [{name: g, selection: a2}]")
    assert f"z.yaml:2: group g is already defined at {tmp_path}/x/y/a.YAML:1" in error()
    (tmp_path / "x/gone.yaml").symlink_to("nowhere")
    assert "x/gone.yaml: No such file" in error()


@pytest.mark.parametrize("fields, error", [
    ({"timezone": "Mars/Olympus"}, "knows no time zone"),
    ({"selection": "@nosuch"}, "@nosuch"),
    ({"spec": {"job": "nosuch"}}, "no job is called nosuch"),
    ({"spec": {"job": "j", "parameters": {"p": "c"}}}, "p must be one of a, b"),
    ({"check": {"agent": "nosuch", "cmd": "true"}, "batches": [1]}, "no agent is called nosuch"),
    ({"notify": {"targets": ["nosuch"]}}, "no notification target is called 'nosuch'"),
    ({"owner": "nosuch"}, "there is no user nosuch"),
    ({"spec": {"cmd": "true", "secrets": {"names": ["pw"]}}}, "schedule add --secret"),
])
def test_an_invalid_schedule_stops_the_objects_before_it(c, fields, error):
    parameter = {"name": "p", "choices": ["a", "b"]}
    job = {"name": "j", "argv": ["echo", "{p}"], "parameters": [parameter]}
    text = json.dumps({"jobs": [job], "schedules": [{**HOURLY, **fields}]}, indent=1)
    line = [x.startswith(f'   "{next(iter(fields))}"') for x in text.splitlines()].index(True) + 1
    stderr = refused(c, text)
    assert f"standard input:{line}: schedule s: " in stderr and error in stderr


def test_limits_count_the_objects_of_the_same_file(c):
    groups = [{"name": f"g{i}", "selection": "a1"} for i in range(1001)]
    assert "group g1000: the limit of 1000 is reached" in refused(c, {"groups": groups})
    jobs = [{"name": f"j{i}", "cmd": "x" * 60000} for i in range(80)]
    assert "larger than 4 MiB" in refused(c, {"jobs": jobs})


# ---- schedules ------------------------------------------------------------------


def test_what_the_command_line_made_is_exported_and_kept(c, tmp_path):
    (tmp_path / "pw").write_text("hunter2")
    do(c, "user", "add", "ann", "--role", "operator")
    ann, add = login(c, "ann"), ["schedule", "add", "--every", "1h"]
    do(c, *add, "secret", "a1", "--secret", f"pw={tmp_path}/pw", "--", "sh", "-c",
       'cat "$NODELINK_SECRETS/pw"', **ann)
    do(c, *add, "small", "a1", "--", "-",
       input="#!/bin/bash -e\necho ${BASH_VERSION:+bash}\n", **ann)
    do(c, *add, "large", "a1", "--", "-", input="echo large\n" + "# filler\n" * 20000, **ann)
    do(c, *add, "rollout", "*", "--batch", "1,50%", "--check", "true", "--check-on", "a1",
       "--verify", "true", "--wait-for-agent", "0s", "--overlap", "skip-host", "-e", "A=no",
       "--", "false")
    c.schedule_soon("once", "a1", "--", "true")
    wait_for("its run", lambda: c.json("schedule", "show", "once")["health"]["state"] == "done")
    do(c, "schedule", "pause", "rollout")
    names = ["large", "once", "rollout", "secret", "small"]
    before = [record(c, name) for name in names]
    assert apply(c, do(c, "export"), "--prune") == []
    assert apply(c, {"schedules": [c.json("schedule", "show", name) for name in names]}) == []
    assert [record(c, name) for name in names] == before

    export = c.json("export", "schedules")
    large, _, _, secret, small = export["schedules"]
    assert secret["spec"]["secrets"] == {"names": ["pw"]}
    assert "#!/bin/bash" in small["spec"]["script"]
    for schedule in large, secret, small:
        schedule["every_ms"] *= 2
    assert len(apply(c, export)) == 3 and apply(c, export) == []
    assert [run_now(c, s) for s in ("large", "secret", "small")] == ["large\n", "hunter2", "bash\n"]
    secret["spec"]["env"] = ["A=b"]
    large["spec"]["argv"][-1] = "/bin/bash"
    stderr = refused(c, export)
    assert "encrypted for another command" in stderr and "no uploaded script" in stderr


def test_a_pause_stays_unless_the_file_sets_it(c):
    def paused(**fields):
        config = {"schedules": [{**HOURLY, **fields}]}
        apply(c, config)
        assert apply(c, config) == []
        return record(c, "s").paused

    assert not paused()
    run_now(c, "s")
    first = record(c, "s")
    assert not paused(parallel=1)
    assert record(c, "s").next_ms == first.next_ms
    do(c, "schedule", "pause", "s")
    assert paused(parallel=1) and paused(parallel=2) and paused(every_ms=7200000)
    assert not paused(paused=False)
    assert paused(paused=True) and not paused(paused=False) and paused(paused=True, parallel=3)
    assert record(c, "s").last_success_ms == first.last_success_ms > 0


def test_a_schedule_runs_with_the_permissions_of_its_owner(c):
    do(c, "agent", "label", "a2", "role=web")
    access = {"roles": [{"name": "web", "verbs": ["run"], "labels": {"role": "web"}}],
              "users": [{"name": "ann", "roles": ["web"]}, {"name": "boss", "roles": ["admin"]},
                        {"name": "eve", "roles": ["viewer"]}]}
    assert "eve may not run" in refused(
        c, {**access, "schedules": [dict(HOURLY, owner="eve")]}, code=1)
    apply(c, {**access, "schedules": [dict(HOURLY, owner="ann")]})
    # When an administrator edits ann's schedule, it must still run only on the hosts that ann may
    # use.
    boss = login(c, "boss")
    apply(c, {"schedules": [dict(HOURLY, spec={"cmd": "echo edited"})]}, **boss)
    api = Api(c, "n1", boss["env"]["NODELINK_TOKEN"])
    assert api.ask("PUT", "/v1/schedules/s", dict(api.get("/v1/schedules/s").json(), parallel=1))\
        .status == 200
    assert run_now(c, "s") == "edited\n"
    assert [h["agent"] for h in c.json("run", "show", record(c, "s").last_run)["hosts"]] == ["a2"]
    entries = [x for x in c.json("audit", "--user", "boss") if x.get("event") == "schedule_set"]
    assert [(x["args"]["owner"], x["role"]) for x in entries] == [("ann", "admin")] * 2

    done = send(c, {"users": access["users"][1:]}, "--prune")
    assert done.returncode == 0 and "schedule s will stop: its owner, user ann" in done.stderr
    apply(c, access)
    assert "user ann, was removed" in refused(c, {"schedules": [HOURLY]})
    assert apply(c, {"schedules": [dict(HOURLY, owner="boss")]}) == ["update schedule s"]


def test_reverting_the_removal_of_an_owner_restarts_the_schedule(c):
    ann = {"users": [{"name": "ann", "roles": ["operator"]}]}
    hers = {"schedules": [dict(HOURLY, owner="ann", spec={"cmd": "echo back"})]}
    apply(c, {**ann, **hers})
    assert apply(c, {"users": []}, "--prune") == ["remove user ann"]
    assert "there is no user ann" in refused(c, hers)
    apply(c, ann)
    # The schedule's owner was removed, and a new user has the same name. Applying an export, or
    # sending a GET result back, must not transfer the schedule to that new user.
    exported, api = do(c, "export"), Api(c, "n1")
    assert "owner_removed: true" in exported and apply(c, exported) == []
    assert api.ask("PUT", "/v1/schedules/s", api.get("/v1/schedules/s").json()).status == 200
    assert record(c, "s").owner_removed
    for copy in (exported.replace("echo back", "echo edited"), exported.replace(": s\n", ": t\n")):
        assert "delete the field owner_removed" in refused(c, copy)
    assert apply(c, hers) == ["update schedule s"]
    assert run_now(c, "s") == "back\n"
    assert apply(c, hers) == []
    assert "delete the field owner_removed" in refused(c, exported)


# ---- permissions and pruning ----------------------------------------------------


def test_users_who_are_not_administrators(c):
    theirs = dict(HOURLY, name="theirs", owner="other")
    apply(c, {"roles": [{"name": "r", "verbs": ["run"], "labels": {"no": "agent"}}],
              "users": [{"name": "op", "roles": ["operator"]}, {"name": "low", "roles": ["r"]},
                        {"name": "other", "roles": ["operator"]}],
              "groups": [{"name": "g", "selection": "a1"}], "schedules": [theirs]})
    op, low = login(c, "op"), login(c, "low")
    for user in op, low:
        export = c.nl("export", **user)
        assert "not an administrator" in export.stderr and "users:" not in export.stdout
        assert apply(c, export.stdout, "--prune", **user) == []
        assert apply(c, {"schedules": [HOURLY]}, **user) == ["create schedule s"]
        assert apply(c, {"schedules": []}, "--prune", **user) == ["remove schedule s"]
    assert "other users are not pruned" in send(c, {"schedules": []}, "--prune", **op).stderr
    assert "has taken the name" in refused(c, {"schedules": [dict(HOURLY, name="theirs")]}, **low)
    for config in ({"schedules": [HOURLY], "groups": [{"name": "g", "selection": "a2"}]},
                   {"schedules": [dict(theirs, parallel=1)]},
                   {"schedules": [dict(HOURLY, owner="")]}, {"users": []}):
        assert "not allowed" in refused(c, config, code=1, **op)
    api = Api(c, "n1", op["env"]["NODELINK_TOKEN"])
    shown = api.get("/v1/schedules/theirs").json()
    assert api.ask("PUT", "/v1/schedules/theirs", shown).status == 200
    assert api.ask("PUT", "/v1/schedules/theirs", dict(shown, parallel=1)).status == 403
    wait_for("the refusals", lambda: sum(
        "only an administrator" in str(x) for x in c.json("audit", "--user", "op")))
    assert apply(c, {"schedules": [dict(theirs, owner="op")]}, **op) == ["update schedule theirs"]


def test_the_caller_is_not_locked_out(c):
    role, me = {"name": "root", "verbs": ["admin"]}, {"name": "me", "roles": ["root"]}
    apply(c, {"roles": [role], "users": [me]})
    mine = login(c, "me")
    # Each configuration would take the admin permission from the caller. The third does so only
    # temporarily, because roles are changed before users, but it is refused too.
    for config in ({"users": []}, {"users": [dict(me, roles=["viewer"])]},
                   {"roles": [dict(role, verbs=["view"])], "users": [dict(me, roles=["admin"])]}):
        assert "take the admin permission from you" in refused(c, config, "--prune", **mine)
    assert apply(c, {"roles": [], "users": [dict(me, roles=["admin"])]}, "--prune", **mine) == [
        "update user me", "remove role root"]


def test_single_sign_on_users_are_neither_exported_nor_pruned(tmp_path):
    provider = Provider(tmp_path)
    sets = ["jwt-issuer=https://id", "jwt-client-id=nodelink", f"jwt-keys-file={provider.file}"]
    mappings = {"mappings": [{"name": "ops", "roles": ["admin"]}]}
    with Cluster(nodes=1, agents=1, sets=sets) as c, c.channel("n1") as channel:
        apply(c, mappings)
        secret = "s" * 26
        request = stubs()["login"].ExchangeIdTokenRequest(
            id_token=provider.token(sub="ann", groups=["ops"]),
            token_sha256=bytes.fromhex(sha256(secret.encode())))
        reply = stubs()["login_grpc"].LoginServiceStub(channel).ExchangeIdToken(request)
        ann = {"env": {"NODELINK_TOKEN": f"nlu_{reply.token_id}_{secret}"}}
        assert c.json("export") == {**EMPTY, **mappings}
        assert apply(c, {**EMPTY, **mappings}, "--prune", **ann) == []
        assert "take the admin permission from you" in refused(c, EMPTY, "--prune", **ann)
        api = Api(c, "n1")
        assert api.ask("PUT", "/v1/users/ann", api.get("/v1/users/ann").json()).status == 400
        done = send(c, {"users": [{"name": "ann", "roles": ["admin"]}]})
        assert "1 updated" in done.stdout and "was created by single sign-on" in done.stderr
        assert "sso" not in api.get("/v1/users/ann").json()


def test_prune_keeps_what_is_in_use_and_kinds_without_a_list(c):
    do(c, "apply", "-f", EXAMPLE)
    for kind, error in [("groups", "job restart-nginx still uses it"),
                        ("groups", "target syslog still uses it"),
                        ("groups", "schedule nightly-report still uses it"),
                        ("jobs", "schedule weekly-restart would fail"),
                        ("jobs", "target syslog would fail"),
                        ("targets", "still uses it"), ("roles", "role web-operator is in use")]:
        assert error in refused(c, {kind: []}, "--prune")
    job = {"name": "restart-nginx", "argv": ["echo", "{p}"], "parameters": [{"name": "p"}]}
    job["all_hosts"] = True
    assert "would fail: job restart-nginx needs p=VALUE" in refused(c, {"jobs": [job]})
    done = send(c, {"mappings": []}, "--prune")
    assert done.stdout.startswith("removed mapping On-call engineers\n0 created, 0 updated, 1 rem")
    assert "schedules are not pruned (the cluster has 2)" in done.stderr


def test_the_secrets_of_a_target(c, tmp_path):
    def plan(url, *flags):
        done = c.nl("apply", "-f", tmp_path, *flags, env={"HOOK": url})
        assert "hidden" not in done.stdout + done.stderr and KEY not in done.stdout + done.stderr
        return done.stdout + done.stderr

    (tmp_path / "key").write_text(KEY + "\n")
    (tmp_path / "t.yaml").write_text(
        "targets:\n- {name: t, kind: webhook, url_env: HOOK, key_file: key}\n")
    url = "http://127.0.0.1:1/hidden"
    assert "1 created" in plan(url) and "1 unchanged" in plan(url)
    diff = plan(url + "2", "--dry-run")
    assert "+ url: '(new secret)'" in diff and "key:" not in diff
    assert "t.yaml:2: target t: " in plan("ftp://hidden")
    assert '"applied"' in plan(url + "2", "-o", "json")
    assert c.json("export", "targets") == {"targets": [{"name": "t", "kind": "webhook"}]}
    assert len(apply(c, {"targets": [{"name": "t", "kind": "webhook", "group_wait_ms": 5}]})) == 1
    assert "(new secret)" not in plan(url + "2", "--dry-run")
    entries = [x for x in c.json("audit") if x.get("command", "").startswith("SetNotifyTarget")]
    assert {(x["command"], bool(x["args"].get("dry_run"))) for x in entries[-4:]} == {
        ("SetNotifyTarget t", False), ("SetNotifyTarget (dry run) t", True)}


# ---- HTTP -----------------------------------------------------------------------


def test_http_creates_and_removes(c):
    api = Api(c, "n1")
    objects = {"groups/g": {"selection": "a1"}, "jobs/j": {"cmd": "true", "env": ["A=b"]},
               "roles/r": {"verbs": ["run"]}, "users/a%2Fb": {"roles": ["r"]},
               "mappings/%2Fops": {"roles": ["r"]}}
    for path, body in objects.items():
        assert api.get(f"/v1/{path}").status == 404
        for wrong in {}, dict(body, name="other"), dict(body, colour=1):
            assert api.ask("PUT", f"/v1/{path}", wrong).status == 400
        assert api.ask("PUT", f"/v1/{path}", body).status == 200
        assert body.items() <= api.get(f"/v1/{path}").json().items()
    assert api.ask("DELETE", "/v1/roles/r").status == 409
    apply(c, {"schedules": [dict(HOURLY, owner="a/b")]})
    for path in reversed(objects):
        reply = api.ask("DELETE", f"/v1/{path}")
        assert reply.json().get("stopped_schedules") == (["s"] if "users" in path else None)
        assert (reply.status, api.ask("DELETE", f"/v1/{path}").status) == (200, 404)


# ---- failures -------------------------------------------------------------------


@pytest.mark.parametrize("outcome, prefix, advice", [
    ("failed", "not applied", "nothing was changed"),
    ("unknown", "outcome unknown", "either all changes were applied or none")])
def test_a_failed_write_is_reported_as_it_is(c, outcome, prefix, advice):
    def fault(method, _):
        return method == "ApplyChanges" and (grpc.StatusCode.UNAVAILABLE, f"{outcome}: no quorum")

    config = {"groups": [{"name": n, "selection": "a1"} for n in ("first", "second")]}
    with Relay(c, fault) as flags:
        done = send(c, config, *flags)
    assert done.returncode == 1 and advice in done.stderr
    assert done.stdout.startswith(f"{prefix}: create group first\n{prefix}: create group second\n")
    assert apply(c, config) == ["create group first", "create group second"]
