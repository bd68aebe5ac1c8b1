"""`apply` shows what its changes do, reports only true results, and accepts every export."""

import json
import pathlib
import typing
from collections.abc import Iterator

import pytest

from definitions import EMPTY, HOURLY, KEY, apply, do, login, record, refused, run_now, send
from harness import Cluster, sha256, stubs, wait_for
from jwt_provider import Provider

Json = dict[str, typing.Any]


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3, agent_sets=["label=own=yes"]) as cluster:
        do(cluster, "agent", "label", "a1,a2", "env=prod")
        do(cluster, "agent", "label", "a2,a3", "rack=r1")
        yield cluster


@pytest.fixture
def c(node: Cluster) -> Iterator[Cluster]:
    yield node
    apply(node, EMPTY, "--prune")


def plan(c: Cluster, config: Json, *flags: str, **options: typing.Any) -> tuple[list[str], str]:
    """Returns the effects and the warnings of a dry run."""
    done = send(c, config, "--dry-run", "-o", "json", *flags, **options)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    effects = [f"{x['kind']} {x['name']} {x['text']}" for x in result["effects"]]
    return effects, "\n".join(result["warnings"])


# ---- effects --------------------------------------------------------------------


def test_a_changed_group_shows_the_hosts_of_unchanged_objects(c: Cluster) -> None:
    apply(c, {"groups": [{"name": "g", "selection": "a1"}],
              "jobs": [{"name": "j", "cmd": "true", "selection": "@g"}],
              "schedules": [dict(HOURLY, selection="@g"), dict(HOURLY, name="other")]})
    done = send(c, {"groups": [{"name": "g", "selection": "rack=r1"}]})
    assert (done.stdout, done.stderr) == (
        "updated group g\nEffects:\n"
        "  job j gains 2 hosts: a2, a3\n  job j loses 1 host: a1\n"
        "  schedule s gains 2 hosts: a2, a3\n  schedule s loses 1 host: a1\n"
        "0 created, 1 updated, 0 removed, 0 unchanged.\n", "")


def test_the_index_finds_the_hosts_of_every_kind_of_selector(c: Cluster) -> None:
    hosts = {"*": "123", "a2": "2", "a": "", "a[1-2],a3,a1": "123", "a?": "123", "*3": "3",
             "a[2-3]*": "23", "b*": "", "env=prod": "12", "env=prod,rack=r1": "2", "own=yes": "123",
             "env=prod,env=test,a3": "123", "*,&rack=r1": "23", "a1,a2,&rack=r1": "2",
             "*,!env=prod": "3", "@g": "23", "@g,a1,!a2": "13", "env=prod,&@g": "2",
             ".cpus>=1": "123", "rack=r1,.cpus>=1": "23", "a1,&.cpus>=1": "1", "env=none": ""}
    effects, _ = plan(c, {"groups": [{"name": "g", "selection": "rack=r1"}], "schedules": [
        dict(HOURLY, name=f"s{i}", selection=text,
             spec={"cmd": "true", "no_warn": ["wide-selector", "unknown-exclusion"]})
        for i, text in enumerate(hosts)]})
    found = {x.split()[1]: x.split(": ")[1].replace("a", "").replace(", ", "") for x in effects}
    assert {text: found.get(f"s{i}", "") for i, text in enumerate(hosts)} == hosts


def test_schedules_with_one_selector_keep_their_own_hosts(c: Cluster) -> None:
    effects, _ = plan(c, {
        "jobs": [{"name": "j", "cmd": "true", "selection": "a3"}],
        "roles": [{"name": "prod", "verbs": ["run"], "labels": {"env": "prod"}},
                  {"name": "rack", "verbs": ["run"], "labels": {"rack": "r1"},
                   "host_users": ["x"]}],
        "users": [{"name": "u", "roles": ["prod"]}, {"name": "v", "roles": ["prod", "rack"]}],
        "schedules": [dict(HOURLY, name="all"), dict(HOURLY, name="job", spec={"job": "j"}),
                      dict(HOURLY, name="u", owner="u"), dict(HOURLY, name="v", owner="v"),
                      dict(HOURLY, name="x", owner="v", spec={"cmd": "true", "as_user": "x"}),
                      dict(HOURLY, name="y", owner="v", verify={"cmd": "true", "as_user": "x"})]})
    assert {x.split()[1]: x.split(": ")[1] for x in effects if x.startswith("schedule")} == {
        "all": "a1, a2, a3", "job": "a3", "u": "a1, a2", "v": "a1, a2, a3", "x": "a2, a3",
        "y": "a2, a3"}


def test_gained_permissions(c: Cluster) -> None:
    role = {"name": "r", "verbs": ["run"], "labels": {"env": "prod"}, "jobs": ["a", "b"]}
    apply(c, {"roles": [role], "users": [{"name": "u", "roles": ["r"]}],
              "mappings": [{"name": "m", "roles": ["r"]}]})
    for change, gain in [
        ({"jobs": ["a"]}, None),
        ({"labels": {"env": "prod", "rack": "r1"}}, None),
        ({"jobs": ["a", "c"]}, "run on hosts with env=prod (role r; jobs a, c)"),
        ({"jobs": [], "all_commands": True},
         "view, run on hosts with env=prod (role r; any command)"),
        ({"argv": ["id", "-u"]}, "run on hosts with env=prod (role r; jobs a, b; command id -u)"),
        ({"labels": {}, "all_hosts": True}, "run on all hosts (role r; jobs a, b)"),
        ({"labels": {"env": "test"}}, "run on hosts with env=test (role r; jobs a, b)"),
        ({"host_users": ["x"]}, "run on hosts with env=prod (role r; jobs a, b; also as x)"),
        ({"verbs": ["run", "cancel"]}, "view, cancel on hosts with env=prod (role r; jobs a, b)"),
    ]:
        expected = [f"user u gains {gain}", f"mapping m gains {gain}"] if gain else []
        assert plan(c, {"roles": [role | change]})[0] == expected
    apply(c, {"users": [{"name": "u", "roles": ["operator"]}]})
    assert plan(c, {"users": [{"name": "u", "roles": ["viewer", "r"]}]})[0] == []
    effect, = plan(c, {"users": [{"name": "u", "roles": ["admin"]}]})[0]
    assert "admin on all hosts (role admin" in effect


def test_schedules_that_can_no_longer_run(c: Cluster) -> None:
    group, job = {"name": "g", "selection": "a1"}, {"name": "j", "cmd": "true", "selection": "a*"}
    role = {"name": "r", "verbs": ["run"], "labels": {"env": "prod"}}
    apply(c, {"groups": [group], "jobs": [job], "roles": [role],
              "users": [{"name": "u", "roles": ["r"]}],
              "schedules": [dict(HOURLY, selection="@g", owner="u", spec={"job": "j"})]})
    for config, why in [({"groups": [group | {"selection": "env=prd"}]}, "no agent matches"),
                        ({"jobs": [job | {"selection": "a2"}]}, "no agent matches"),
                        ({"roles": [role | {"labels": {"rack": "r1"}}]}, "no agent matches"),
                        ({"jobs": [job | {"batch_by": "rack"}]}, "agent a1 has no label 'rack'")]:
        said = f"schedule s will not be able to run: {why}"
        assert said in (plan(c, config)[1] if "roles" in config else refused(c, config))
    assert plan(c, {"jobs": [job | {"selection": "own=yes"}]})[1] == ""
    assert plan(c, {"groups": [group | {"selection": "a2"}]})[1] == ""


def test_secrets(c: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "pw").write_text("hunter2")
    do(c, "schedule", "add", "s", "a1,a2", "--every", "1h", "--secret", f"pw={tmp_path}/pw", "--",
       "true")
    schedule, = c.json("export", "schedules")["schedules"]
    apply(c, {"schedules": [schedule | {"selection": "a1"}], "targets": [
        {"name": "t", "kind": "webhook", "url": "http://127.0.0.1:1/", "key": KEY}]})
    assert plan(c, {"schedules": [schedule]})[1] == ""
    _, warnings = plan(c, {"schedules": [schedule | {"selection": "a*"}]})
    assert "schedule s will fail on hosts that cannot decrypt its secrets: a3;" in warnings
    other = dict(HOURLY, spec={"cmd": "id", "no_warn": ["lost-secrets"]})
    for schedules in [], [other]:
        _, warnings = plan(c, {"schedules": schedules, "targets": []}, "--prune")
        assert "schedule s will lose its stored secrets: pw;" in warnings
        assert "target t will lose its stored URL" in warnings


def test_a_limited_user_sees_only_the_effects_on_own_schedules_and_hosts(c: Cluster) -> None:
    apply(c, {"roles": [{"name": "r", "verbs": ["run"], "labels": {"rack": "r1"}}],
              "users": [{"name": "u", "roles": ["r"]}], "schedules": [dict(HOURLY, name="other")]})
    assert plan(c, {"schedules": [HOURLY]}, **login(c, "u")) == (
        ["schedule s gains 2 hosts: a2, a3"], "")


# ---- "unchanged" is true --------------------------------------------------------


def test_fields_beside_the_job_of_an_existing_schedule_are_refused(c: Cluster) -> None:
    apply(c, {"jobs": [{"name": "j", "cmd": "true"}],
              "schedules": [dict(HOURLY, spec={"job": "j"})]})
    for field in {"as_user": "nobody"}, {"private": True}, {"timeout_ms": 5000}, {"env": ["A=b"]}:
        config = {"schedules": [dict(HOURLY, spec={"job": "j", **field})]}
        assert "may specify only the job" in refused(c, config)


def test_the_full_files_repair_a_mistaken_prune(c: Cluster) -> None:
    users = {"users": [{"name": "ci", "roles": ["operator"]}]}
    schedules = {"schedules": [dict(HOURLY, spec={"cmd": "echo back"})]}
    apply(c, users)
    apply(c, schedules, **login(c, "ci"))
    apply(c, {"users": []}, "--prune")
    assert "schedule s is unchanged, but does not run" in plan(c, schedules)[1]
    nameless = {"schedules": [dict(schedules["schedules"][0], owner_removed=True)]}
    assert "owner_removed: it needs the field owner" in send(c, nameless).stderr
    assert apply(c, users | schedules) == ["create user ci", "update schedule s"]
    assert record(c, "s").schedule.plan.spec.submitted_by == "ci"
    assert run_now(c, "s") == "back\n"
    assert apply(c, users | schedules) == []


def test_skipped_files_are_named(c: Cluster, tmp_path: pathlib.Path) -> None:
    skipped = ["a.json", "b.yaml.txt", ".c.yaml", ".d/e.yaml", "empty.yaml"]
    for name in [*skipped, ".git/config", ".gitignore"]:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("# nothing\n")
    (tmp_path / "url").write_text("http://127.0.0.1:1/")
    (tmp_path / "key").write_text(KEY)
    (tmp_path / "t.yaml").write_text(
        "targets: [{name: t, kind: webhook, url_file: url, key_file: ./key}]")
    warnings = c.json("apply", "-f", tmp_path)["warnings"]
    assert sorted(x.split(" is skipped: ")[0] for x in warnings) == sorted(
        str(tmp_path / name.split("/")[0]) for name in skipped)


def test_a_past_time_is_stored_as_finished_only_in_a_new_schedule(c: Cluster) -> None:
    past = {"schedules": [{"name": "s", "at_ms": 1000, "selection": "a1", "spec": {"cmd": "true"}}]}
    assert "stored as finished" in plan(c, past)[1]
    assert apply(c, past) == ["create schedule s"] and apply(c, past) == []
    assert (record(c, "s").next_ms, record(c, "s").last_run) == (0, "")
    apply(c, {"schedules": [HOURLY]})
    assert "in the past" in refused(c, past)


def test_the_schedule_of_a_single_sign_on_user_moves_to_a_new_cluster(
        tmp_path: pathlib.Path) -> None:
    provider = Provider(tmp_path)
    sets = ["jwt-issuer=https://id", "jwt-client-id=nodelink", f"jwt-keys-file={provider.file}"]

    def sign_in(c: Cluster, name: str) -> Json:
        secret = "s" * 26
        request = stubs()["login"].ExchangeIdTokenRequest(
            id_token=provider.token(sub=name, groups=["ops"]),
            token_sha256=bytes.fromhex(sha256(secret.encode())))
        with c.channel("n1") as channel:
            reply = stubs()["login_grpc"].LoginServiceStub(channel).ExchangeIdToken(request)
        return {"env": {"NODELINK_TOKEN": f"nlu_{reply.token_id}_{secret}"}}

    with Cluster(nodes=1, agents=1, sets=sets) as c:
        apply(c, {"mappings": [{"name": "ops", "roles": ["operator"]}]})
        sign_in(c, "bob")
        apply(c, {"schedules": [dict(HOURLY, spec={"cmd": "echo moved"})]}, **sign_in(c, "ann"))
        export, ann = do(c, "export"), c.json("export", "users")["users"][0]
        assert ann == {"name": "ann", "sso_groups": ["ops"],
                       "identity": {"issuer": "https://id", "subject": "ann"}}
        assert "bob" not in export and apply(c, export, "--prune") == []
    with Cluster(nodes=1, agents=1, sets=sets) as c:
        assert apply(c, export) == ["create mapping ops", "create user ann", "create schedule s"]
        assert do(c, "export") == export and run_now(c, "s") == "moved\n"
        wait_for("the audit entry", lambda: any(
            x.get("event") == "user_set" and x["args"]["restore_sso"] for x in c.json("audit")))
        sign_in(c, "ann")
        assert not record(c, "s").owner_removed
        new = {"schedules": [dict(HOURLY, name="t", owner="ann")]}
        other = ann | {"identity": {"issuer": "https://id", "subject": "other"}}
        assert "another identity" in refused(c, new | {"users": [other]}, code=1)
        assert "cannot be combined" in refused(c, {"users": [ann | {"roles": ["admin"]}]})
        apply(c, {"mappings": []}, "--prune")
        assert "schedule s still cannot run" in send(c, export).stderr
        # Applying an old export does not bring back a removed user.
        do(c, "user", "remove", "ann")
        assert "there is no user ann" in refused(c, export)
        # An old export also does not give the schedule to another person who now has that user
        # name.
        apply(c, {"mappings": [{"name": "ops", "roles": ["operator"]}]})
        sign_in(c, "ann")
        do(c, "user", "link", "ann", "--subject", "successor")
        assert "another identity" in refused(c, export, code=1)
        do(c, "user", "set", "ann", "--role", "operator")
        assert "another identity" in refused(c, export, code=1)
        do(c, "user", "link", "ann", "--subject", "ann")
        assert apply(c, export) == ["update schedule s"]
