"""Flags, YAML and HTTP yield the same run plan: defaults, previews, job rules, locks, retries."""

import json
import os
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from harness import DISTANT_CRON, DISTANT_MONTH, Cluster, new_id, stubs, wait_for
from http_client import Api
from run_api import ok, results, retry, stored_plan
from run_helpers import Journal, run, until

RACKS = {"a1": "r10", "a2": "r2", "a3": "r10", "a4": "r2"}
YEARLY = ["--cron", DISTANT_CRON]


@pytest.fixture(scope="module")
def fleet() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=len(RACKS)) as cluster:
        for agent, rack in RACKS.items():
            ok(cluster, "agent", "label", agent, f"rack={rack}")
        ok(cluster, "job", "set", "page", "--", "true")
        for target in ("ops", "dev"):
            ok(cluster, "notify", "add", target, "--job", "page", "--on", "a1")
        yield cluster


@pytest.fixture(scope="module")
def api(fleet: Cluster) -> Api:
    return Api(fleet, "n1", keep_alive=True)


def apply(cluster: Cluster, *flags: str, **lists: Any) -> str:
    return ok(cluster, "apply", *flags, "-f", "-", input=json.dumps(lists))


def refused(cluster: Cluster, *args: Any, **options: Any) -> str:
    done = cluster.nl(*args, **options)
    assert done.returncode != 0, done.stdout + done.stderr
    return done.stderr


def job_only(cluster: Cluster, job: str) -> dict[str, str]:
    """The environment of a user who may run only this job."""
    ok(cluster, "role", "add", job, "--verb", "run", "--job", job)
    ok(cluster, "user", "add", job, "--role", job)
    return {"NODELINK_TOKEN": ok(cluster, "token", "create", "--user", job)}


def lines(text: str) -> set[str]:
    return {" ".join(line.split()) for line in text.splitlines()}


# ---- front ends -------------------------------------------------------------------------------


def generate(seed: int) -> tuple[list[Any], dict[str, Any], dict[str, Any]]:
    """Generates a random request as CLI flags, and as the JSON of its command and of its rules."""
    rng = random.Random(seed)
    flags: list[Any] = []
    spec: dict[str, Any] = {"cmd": "false"}
    rules: dict[str, Any] = {}

    def maybe(into: dict[str, Any], *words: Any, always: bool = False, **fields: Any) -> bool:
        chosen = always or rng.random() < 0.5
        if chosen:
            flags.extend(words)
            into.update(fields)
        return chosen

    def count() -> str:
        return rng.choice(["1", "2", "3", "25%", "100%"])

    sizes, stop, n = [count() for _ in range(rng.randint(1, 3))], count(), rng.randint(1, 9)
    maybe(spec, "--cwd", "/", working_dir="/")
    maybe(spec, "-e", f"N={n}", env=[f"N={n}"])
    maybe(spec, "--as", "nobody", as_user="nobody")
    maybe(spec, "--timeout", f"{n}h", timeout_ms=n * 3600000)
    maybe(rules, "--batch", ",".join(sizes), batches=sizes)
    maybe(rules, "--batch-by", "rack", batch_by="rack")
    if maybe(rules, "--reboot", reboot=True):
        maybe(rules, "--reboot-timeout", f"{n}s", reboot_ms=n * 1000)
    if rules:
        maybe(rules, "--pause", f"{n}ms", pause_ms=n)
        maybe(rules, "--check", "true", "--check-on", "a3", check={"cmd": "true", "agent": "a3"})
    maybe(rules, "--parallel", n, parallel=n)
    maybe(rules, "--stop-after", stop, stop_after=stop)
    if maybe(rules, "--verify", "true", verify={"cmd": "true"}):
        maybe(rules, "--verify-timeout", f"{n}s", verify_ms=n * 1000)
    maybe(rules, "--notify", "ops", notify={"targets": ["ops"]})
    # The request must be a rollout, because `nodelink run -d` otherwise prints tasks, not a run.
    maybe(rules, "--lock", "front", lock="front", always=set(rules) <= {"parallel"})
    return flags, spec, rules


def without_origin(plan: Any) -> Any:
    for field in ("what", "schedule", "planned_ms", "firing", "retry_of", "retry_root", "from_job",
                  "request", "selector", "follows_failure", "service"):
        plan.ClearField(field)
    for spec in ("spec", "check", "verify"):
        if plan.HasField(spec):
            getattr(plan, spec).ClearField("job")
    return plan


SEEDS = range(1, 31)


@pytest.mark.parametrize("seed", [int(os.environ["NL_SEED"])] if "NL_SEED" in os.environ else SEEDS)
def test_every_front_end_stores_the_same_plan(fleet: Cluster, api: Api, seed: int) -> None:
    compare_front_ends(fleet, api, *generate(seed))


def test_only_the_command_line_has_a_default_for_parallel(fleet: Cluster, api: Api) -> None:
    compare_front_ends(fleet, api, ["--lock", "front"], {"cmd": "false"}, {"lock": "front"})


def compare_front_ends(fleet: Cluster, api: Api, flags: list[Any], spec: dict[str, Any],
                       rules: dict[str, Any]) -> None:
    """The plans may differ only in the default of `parallel`. Without batches it is 50 for `run`
    and `job run`, and for retries of their runs. Schedules and HTTP have no limit by default."""
    parallel = rules.get("parallel", 0)
    has_batches = bool(rules.keys() & {"batches", "batch_by", "reboot"})
    cli_parallel = parallel if parallel or has_batches else 50
    when = {"cron": DISTANT_CRON, "selection": "*"}
    # Delete the jobs of an earlier seed, because they may have restrictions.
    for path in ("schedules/job", "schedules/yaml", "schedules/flags", "jobs/yaml", "jobs/flags"):
        api.ask("DELETE", f"/v1/{path}")
    files = {"jobs": [{"name": "yaml", **spec, **rules}],
             "schedules": [{"name": "yaml", **when, "spec": spec, **rules},
                           {"name": "job", **when, "spec": {"job": "yaml"}}]}
    apply(fleet, **files)
    assert "0 updated, 0 removed, 3 unchanged" in apply(fleet, **files)
    ok(fleet, "job", "set", "flags", *flags, "--", "false")
    ok(fleet, "schedule", "set", "flags", "*", *YEARLY, *flags, "--", "false")

    def finish(name: str) -> dict[str, Any]:
        """Unfinished hosts would come first in the next plan."""
        result = results(api, name)
        api.ask("POST", "/v1/unfinished/clear?selection=*")
        return result

    first = finish(ok(fleet, "run", "*", "-d", *flags, "--", "false"))
    expected = without_origin(stored_plan(fleet, first["id"]))
    assert expected.parallel == cli_parallel, flags
    if "verify" in rules:
        assert expected.failures_max != 0
        assert (expected.verify.as_user, expected.verify.env) == (
            spec.get("as_user", ""), spec.get("env", []))

    def same(name: str, expected_parallel: int) -> str:
        finish(name)
        expected.parallel = expected_parallel
        assert without_origin(stored_plan(fleet, name)) == expected, flags
        return name

    for body in ({"spec": spec, **rules}, {"spec": {"job": "flags"}}):
        same(api.ask("POST", "/v1/runs", {"selection": "*", **body}).json()["id"], parallel)
    for schedule in ("flags", "yaml", "job"):
        same(ok(fleet, "schedule", "run-now", schedule), parallel)
    for original in (first["id"], same(ok(fleet, "job", "run", "yaml", "*", "-d"), cli_parallel)):
        same(ok(fleet, "run", "--retry-failed", original, "-d"), cli_parallel)
        same(retry(api, {"id": original}).json()["id"], cli_parallel)


def test_a_dry_run_shows_the_plan(fleet: Cluster) -> None:
    before = fleet.json("run", "list", "--limit", 1)
    flags = ["--dry-run", "--batch", "1,100%", "--batch-by", "rack", "--as", "nobody",
             "--verify", "true", "--check", "date", "--", "uptime"]
    plan = {"batch 1 a2 (rack=r2)", "batch 2 a4 (rack=r2)", "batch 3 a[1,3] (rack=r10)",
            "as user nobody", "stop after 1", "verify true", "verify as nobody", "check on a2"}
    done = fleet.nl("run", "*", *flags)
    assert (done.returncode, done.stdout) == (0, "a1\na2\na3\na4\n")
    assert plan <= lines(done.stderr)
    done = fleet.nl("schedule", "set", "dry", "*", *YEARLY, "--check-on", "a2", *flags)
    assert plan <= lines(done.stderr)
    assert "a1 has no label 'row'" in refused(fleet, "run", "*", "--batch-by", "row", "--dry-run")
    assert fleet.json("run", "list", "--limit", 1) == before


def test_verify_gets_the_secrets(fleet: Cluster, api: Api, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("value")
    verify, command = 'grep value "$NODELINK_SECRETS/$K"', "test -e fixed"
    args = ["--secret", f"k={tmp_path}/secret", "-e", "K=k", "--cwd", tmp_path, "--verify", verify,
            "--", command]
    _, first, _ = run(fleet, "a1", *args)
    (tmp_path / "fixed").touch()
    ok(fleet, "run", "--retry-failed", first["run"])
    ok(fleet, "schedule", "add", "secret", "a1", *YEARLY, *args)
    ok(fleet, "schedule", "pause", "secret")
    ok(fleet, "schedule", "add", "secret", "a1", *YEARLY, *args)
    assert fleet.json("schedule", "show", "secret")["paused"]
    edited = {"name": "secret", "cron": f"0 0 2 {DISTANT_MONTH} *", "selection": "a1",
              "verify": {"cmd": verify},
              "spec": fleet.json("schedule", "show", "secret")["spec"]}
    assert "1 updated" in apply(fleet, schedules=[edited])
    assert "1 unchanged" in apply(fleet, schedules=[edited])
    assert results(api, ok(fleet, "schedule", "run-now", "secret"))["state"] == "completed"


# ---- rules of jobs ----------------------------------------------------------------------------


def test_a_job_only_user_can_only_tighten(fleet: Cluster, api: Api, tmp_path: Path) -> None:
    ok(fleet, "job", "set", "deploy", "--on", "a*", "--batch", "1,50%", "--pause", "2ms",
       "--parallel", 2, "--lock", "deploy", "--notify", "ops", "--timeout", "1h", "--cwd", tmp_path,
       "--verify", "touch $NODELINK_AGENT_ID", "--check", "touch checked", "--", "true")
    env = job_only(fleet, "deploy")
    for flags in ("--batch 2", "--batch 1,1,3", "--stop-after 2", "--pause 1ms", "--pause ask",
                  "--parallel 3", "--lock mine", "--notify dev", "--verify true", "--check true",
                  "--notify ops --notify-no-recovery", "--verify-timeout 6m"):
        for start in (["job", "run"], ["schedule", "set", "loose", "*", *YEARLY, "--job"]):
            assert "may only tighten" in refused(fleet, *start, "deploy", *flags.split(), env=env)
    user = Api(fleet, "n1", token=env["NODELINK_TOKEN"])
    single = {"agent": "a1", "job": "deploy"}
    assert b"has rollout rules" in user.ask("POST", "/v1/tasks", single).body
    assert b"may only tighten" in user.ask("POST", "/v1/jobs/deploy/run", {"batches": [2]}).body
    forged = {"agents": ["a1"], "spec": {"job": "deploy"}, "verify": {"job": "deploy", "cmd": "id"}}
    assert user.ask("POST", "/v1/runs", forged).status == 400
    assert not list(tmp_path.iterdir())
    name = ok(fleet, "job", "run", "deploy", "-d", "--batch", "25%", "--pause", "3ms",
              "--verify-timeout", "4m", "--notify", "dev", "--notify", "ops", env=env)
    assert results(api, name)["state"] == "completed"
    assert {file.name for file in tmp_path.iterdir()} == {*RACKS, "checked"}
    assert "health check" in refused(fleet, "task", "rerun", f"{name}-1-verify")
    ok(fleet, "job", "run", "deploy", "--batch", "100%")


def test_job_run_waits_for_the_verify_of_the_job(fleet: Cluster) -> None:
    ok(fleet, "job", "set", "sick", "--verify", "false", "--verify-timeout", "300ms", "--", "true")
    assert "verify command did not succeed" in refused(fleet, "job", "run", "sick", "a1")


def test_retries_and_schedules_follow_a_changed_job(fleet: Cluster, api: Api) -> None:
    ok(fleet, "job", "set", "moving", "--batch", 3, "--", "false")
    env = job_only(fleet, "moving")
    ok(fleet, "schedule", "add", "moving", "*", *YEARLY, "--job", "moving", env=env)
    ok(fleet, "schedule", "add", "two", "*", *YEARLY, "--job", "moving", "--batch", 2, env=env)
    first = results(api, ok(fleet, "job", "run", "moving", "*", "-d", env=env))
    ok(fleet, "job", "set", "moving", "--batch", 1, "--verify", "true",
       "--no-warn", "broken-dependent", "--", "true")
    for start in (["run", "-d", "--retry-failed", first["id"]], ["schedule", "run-now", "moving"]):
        done = results(api, ok(fleet, *start, env=env))
        assert (done["state"], done["plan"]["batch_sizes"]) == ("completed", [1])
    assert "may only tighten" in refused(fleet, "schedule", "run-now", "two")


def test_a_job_notifies_a_target_of_the_same_file(tmp_path: Path) -> None:
    events = tmp_path / "events"
    events.touch()
    schedule = {"name": "s", "cron": DISTANT_CRON, "selection": "*", "spec": {"job": "deploy"}}
    with Cluster(nodes=1, agents=1) as cluster:
        apply(cluster,
              jobs=[{"name": "deploy", "cmd": "false", "notify": {"targets": ["ops"]}},
                    {"name": "page", "cmd": f"echo $NODELINK_EVENT_TYPE >>{events}"}],
              targets=[{"name": "ops", "kind": "job", "job": "page", "selection": "a1"}],
              schedules=[schedule])
        assert "job deploy" in refused(cluster, "notify", "remove", "ops")
        ok(cluster, "schedule", "run-now", "s")
        wait_for("the notification", lambda: "schedule.failed" in events.read_text())
        schedule["spec"] = {"job": "deploy", "as_user": "nobody"}
        text = json.dumps({"schedules": [schedule]})
        assert "only the job" in refused(cluster, "apply", "-f", "-", input=text)
        assert "4 removed" in apply(cluster, "--prune", jobs=[], targets=[], schedules=[])


# ---- locks and batches by label ---------------------------------------------------------------


def test_a_lock_excludes_every_kind_of_start(fleet: Cluster, api: Api, tmp_path: Path) -> None:
    lock = ["--lock", "db"]
    _, failed, _ = run(fleet, "a2", *lock, "--", "false")
    ok(fleet, "job", "set", "locked", *lock, "--", "true")
    ok(fleet, "schedule", "add", "locked", "a2", *YEARLY, "--job", "locked")
    hold = ["run", "a1", *lock, "-d", "--idempotency-key", new_id(), "--", until(tmp_path / "go")]
    holder = ok(fleet, *hold)
    held = f"lock db is held by run {holder}"
    assert ok(fleet, *hold) == holder
    for start in (["run", "a2", *lock, "--", "true"], ["job", "run", "locked", "a2"],
                  ["run", "--retry-failed", failed["run"]]):
        done = fleet.nl(*start)
        assert done.returncode == 125 and held in done.stderr, done.stderr
    assert held in refused(fleet, "schedule", "run-now", "locked")
    assert held in fleet.nl("job", "run", "locked", "a2", "--dry-run").stderr
    reply = api.ask("POST", "/v1/runs", {"agents": ["a2"], "spec": {"cmd": "true"}, "lock": "db"})
    assert reply.status == 409 and held.encode() in reply.body
    assert "empty" in refused(fleet, "run", "a2", "--lock", "", "--", "true")
    ok(fleet, "run", "a2", "--lock", "other", "--", "true")
    (tmp_path / "go").touch()
    results(api, holder)
    ok(fleet, "job", "run", "locked", "a2")


def test_a_batch_stays_within_one_rack(fleet: Cluster, tmp_path: Path) -> None:
    journal = Journal(tmp_path)
    args = ["run", "*", "--batch", 3, "--batch-by", "rack", "--idempotency-key", new_id(), "--",
            journal.command("sleep 0.1; echo $NODELINK_AGENT_ID")]
    output = {f"{agent} | {agent}" for agent in RACKS}
    assert lines(ok(fleet, *args)) == output
    begins, ends = journal.lines("begin"), journal.lines("end")
    assert max(ends["a2"], ends["a4"]) < min(begins["a1"], begins["a3"])
    ok(fleet, "agent", "label", "a1", "rack=r1")
    again = fleet.nl(*args)
    ok(fleet, "agent", "label", "a1", f"rack={RACKS['a1']}")
    assert lines(again.stdout) == output and journal.begun() == set(RACKS)


# ---- retries ----------------------------------------------------------------------------------


def test_retries_leave_out_hosts_that_were_fixed(fleet: Cluster, api: Api, tmp_path: Path) -> None:
    _, first, _ = run(fleet, "a[1-3]", "--cwd", tmp_path, "--", "test -e $NODELINK_AGENT_ID")

    def fix(agent: str, of: str, *flags: str) -> tuple[str, set[str]]:
        (tmp_path / agent).touch()
        _, report, tasks = run(fleet, "--retry-failed", of, *flags)
        return report["run"], set(tasks)

    key = ["--idempotency-key", new_id()]
    second, hosts = fix("a1", first["run"], *key)
    assert fix("a1", first["run"], *key) == (second, hosts) and len(hosts) == 3
    assert fix("a2", first["run"])[1] == {"a2", "a3"}
    stale = {"agents": ["a2"], "spec": {"cmd": "true"}, "retry_of": second}
    assert b"already succeeded on a2" in api.ask("POST", "/v1/runs", stale).body
    last = ok(fleet, "run", "--retry-failed", second, "-d", "--", until("go"))
    assert f"{last}, is still active" in refused(fleet, "run", "--retry-failed", first["run"])
    (tmp_path / "go").touch()
    assert results(api, last)["agents"]["succeeded"] == 1
    assert "nothing to do" in fleet.nl("run", "--retry-failed", first["run"]).stderr
    assert b"nothing to retry" in retry(api, {"id": first["run"]}).body


def test_the_checks_of_a_retry_follow_its_command(fleet: Cluster, api: Api) -> None:
    body = {"agents": ["a1"], "spec": {"cmd": "false", "env": ["A=1"]}, "wait_paused": True,
            "verify": {"cmd": "true", "working_dir": "/"}}
    first = results(api, api.ask("POST", "/v1/runs", body).json()["id"])
    _, again, _ = run(fleet, "--retry-failed", first["id"], "-e", "A=2", "--cwd", "/usr")
    plan = stored_plan(fleet, again["run"])
    assert (plan.verify.env, plan.verify.working_dir, plan.wait_paused) == (["A=2"], "/", True)


@pytest.mark.parametrize("flag, field", [("--lock", "lock"), ("--batch-by", "batch_by")])
def test_an_older_client_cannot_drop_rules_in_a_retry(fleet: Cluster, api: Api, flag: str,
                                                      field: str) -> None:
    _, first, _ = run(fleet, "a1", flag, "rack", "--", "false")
    plan = {"agents": ["a1"], "spec": {"cmd": "false"}, "retry_of": first["run"]}
    control, channel = fleet.stub("n1")
    with channel, pytest.raises(grpc.RpcError, match=f"'{field}', which this client would drop"):
        control.CreateRun(stubs()["control"].CreateRunRequest(plan=plan))
    results(api, api.ask("POST", "/v1/runs", plan).json()["id"])
    ok(fleet, "run", "--retry-failed", first["run"], "--unset", flag[2:], "--", "true")


def test_a_retry_drops_the_host_that_left_the_job(fleet: Cluster, tmp_path: Path) -> None:
    note = "echo $NODELINK_AGENT_ID >>"
    ok(fleet, "job", "set", "narrowed", "--on", "a[1-3]", "--batch", 1, "--cwd", tmp_path,
       "--check", f"{note}checked", "--", "false")
    env = job_only(fleet, "narrowed")
    first = json.loads(fleet.nl("job", "run", "narrowed", "-o", "json", env=env).stdout)["run"]
    (tmp_path / "checked").unlink()
    ok(fleet, "job", "edit", "narrowed", "--on", "a2,a3", "--", f"{note}ran")
    retried = fleet.nl("run", "--retry-failed", first, env=env)
    assert retried.returncode == 0 and re.search(r"dropped +a1 ", retried.stderr), retried.stderr
    assert (tmp_path / "ran").read_text().split() == ["a2", "a3"]
    assert set((tmp_path / "checked").read_text().split()) == {"a2"}
    again = fleet.nl("run", "--retry-failed", first, env=env)
    assert again.returncode == 0 and "relabelled (a1)" in again.stderr, again.stderr
