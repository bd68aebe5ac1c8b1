"""The effect of each rollout rule, through flags, YAML and HTTP."""

import ast
import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from backups import backup, by_restore
from harness import DISTANT_CRON, SLOW, Cluster, integration_file, new_id, stubs, wait_for
from http_client import Api, Description
from reboots import boot, power_off
from rollout_fleet import WEB, Fleet, add_hosts
from run_helpers import read_until, until

YEARLY = ["--cron", DISTANT_CRON]


def states(run: dict[str, Any]) -> list[str]:
    return [host["state"] for host in run["hosts"]]


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=4) as cluster:
        add_hosts(cluster)
        yield cluster


@pytest.fixture
def f(shared: Cluster, tmp_path: Path) -> Iterator[Fleet]:
    fleet = Fleet(shared, tmp_path)
    yield fleet
    for agent in fleet.paused:
        fleet.ok("agent", "resume", agent)
    fleet.ok("apply", "-f", "-", "--prune", input="{schedules: [], jobs: [], users: [], roles: []}")
    if fleet.api.get("/v1/unfinished").json()["hosts"]:
        fleet.ok("unfinished", "clear", "*")


# ---- pick -------------------------------------------------------------------------------------


def test_pick_passes_over_hosts_that_are_down_or_paused(f: Fleet) -> None:
    f.pause("a1")
    report = f.ends(0, "run", "a[0-2],a9", "--pick", 1, "--", f.note("bill"))
    assert f.took() == ["bill a2"]
    assert (report["succeeded"], report["failed"]) == (1, 0)
    assert [task["agent"] for task in report["tasks"]] == ["a2"]
    run = f.finished(report["run"])
    assert run["state"] == "completed" and not f.failures(run["id"])
    assert [host["agent"] for host in run["hosts"] if not host.get("unused")] == ["a2"]
    assert f.nl("run", "--retry-failed", run["id"]).returncode == 0
    assert f.api.ask("POST", f"/v1/runs/{run['id']}/retry").status == 409
    assert f.took() == []


def test_pick_passes_over_a_host_at_its_capacity(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=2, agent_sets=["capacity=1"]) as cluster:
        f = Fleet(cluster, tmp_path)
        for busy, idle in (("a1", "a2"), ("a2", "a1")):
            blocker = cluster.submit(busy, "sleep 600")
            run = f.ends(0, "run", "a[1-2]", "--pick", 1, "--", f.note("bill"))["run"]
            assert f.took() == [f"bill {idle}"] and not f.failures(run)
            # Without a better host, the command waits.
            waiting = cluster.spawn("run", "a[1-2]", "--pick", 2, "--", f.note("bill"))
            f.reach(f"bill {idle}")
            f.ok("task", "cancel", blocker)
            waiting.communicate(timeout=60 * SLOW)
            assert waiting.returncode == 0 and f.took() == [f"bill {idle}", f"bill {busy}"]


def test_pick_replaces_a_failed_host_only_in_a_retry(f: Fleet) -> None:
    fails_once = f"{f.note('bill')}; ! mkdir {f.folder}/once"
    run = f.ends(1, "run", WEB, "--pick", 2, "--", fails_once)["run"]
    picked, (failure,) = f.took(), f.failures(run)
    assert len(picked) == 2 and f"bill {failure['agents']}" in picked
    f.pause(failure["agents"])
    f.retry(0, run)
    assert sorted(picked + f.took()) == ["bill a1", "bill a2", "bill a3"]
    f.nl("run", "--retry-failed", run)
    assert f.took() == []


def test_a_retry_refuses_to_pick_more_hosts(f: Fleet) -> None:
    run = f.ends(1, "run", WEB, "--pick", 1, "--", "false")["run"]
    assert "cannot pick more" in f.refused("run", "--retry-failed", run, "--pick", 2)


def test_pick_cannot_skip_busy_hosts(f: Fleet) -> None:
    add = ["schedule", "set", "s", "--all", *YEARLY, "--overlap", "skip-host"]
    assert "combined with pick" in f.refused(*add, "--pick", 1, "--", "true")
    f.release()
    release = [*add, "--job", "release", "--param", "v=7"]
    assert "step migrate: overlap 'skip-host'" in f.refused(*release)
    f.ok("job", "set", "migrate", "--on", "a1", "--", "true")
    f.ok(*release)
    pick = ["job", "edit", "migrate", "--pick", 1]
    assert "[broken-dependent]" in f.refused(*pick)
    f.ok(*pick, "--no-warn", "broken-dependent")
    assert "combined with pick" in f.refused("schedule", "run-now", "s")


@pytest.mark.parametrize("overlap, change, warning", [
    ("skip-host", ["--pick", 1], "schedule s would fail: step one: overlap 'skip-host'"),
    ("replace", ["--lock", "web"], "schedule s would fail: overlap 'replace'"),
    ("forbid", ["--choice", "v=1,2"], "schedule s would fail: step one: "),
    ("forbid", ["--on", "a3"], "schedule s would fail: step one "),
    ("forbid", ["--choice", "v=2,7"], "job outer would fail with v=1, which step one does not"),
])
def test_a_change_of_a_step_warns_of_what_it_breaks(f: Fleet, overlap: str, change: list[Any],
                                                    warning: str) -> None:
    def save(*flags: Any) -> str:
        defaults = [word for flag, default in [("--on", ["--on", "a1,a2"]),
                                               ("--choice", ["--param", "v"])]
                    if flag not in flags for word in default]
        done = f.nl("job", "set", "one", *defaults, *flags, "--", "echo", "{v}")
        assert done.returncode == 0, done.stderr
        return done.stderr

    save()
    f.ok("job", "set", "outer", "--param", "v=1", "--step", "one")
    f.ok("schedule", "add", "s", "a1,a2", *YEARLY, "--overlap", overlap, "--job", "outer",
         "--param", "v=7")
    assert "would fail" not in save("--timeout", "1h")
    assert warning in save(*change, "--no-warn", "broken-dependent")
    assert "schedule s would fail" not in save(*change, "--timeout", "1h")


def test_a_plan_shows_the_values_of_parameters_but_not_of_other_variables(f: Fleet) -> None:
    f.release("-e", "KEY=hidden")
    shown = f.nl("job", "run", "release", "v=1.4.2", "--dry-run").stderr
    assert "NODELINK_PARAM_V=1.4.2" in shown and "KEY" in shown and "hidden" not in shown
    assert "NODELINK_PARAM_V=0" in f.nl("job", "run", "deploy", "--dry-run").stderr
    body = {"selection": "*", "spec": {"job": "release", "parameters": {"v": "1.4.2"}}}
    reply = f.api.ask("POST", "/v1/runs?dry-run", body)
    assert reply.status == 200 and b"hidden" not in reply.body, reply.body
    values = [plan["parameter_env"] for plan in reply.json()["plan"]["step_plans"]]
    assert values == [{"NODELINK_PARAM_V": "1.4.2"}] * 2


def test_the_task_of_a_step_runs_again_only_with_its_run(f: Fleet) -> None:
    f.release()
    task = f.ends(0, "job", "run", "release", "v=1")["tasks"][0]["id"]
    refusal = f.refused("task", "rerun", task)
    assert "--retry-failed" in refusal and "up-to-date" not in refusal


def test_pick_does_not_start_again_after_a_restore(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=2) as cluster:
        f = Fleet(cluster, tmp_path)
        f.ok("job", "set", "wait", "--on", "a2", "--", until(tmp_path / "go"))
        f.ok("job", "set", "bill", "--on", "a1,a2", "--pick", 1, "--", f.note("bill"))
        f.ok("job", "set", "both", "--step", "wait", "--step", "bill")
        run = f.ok("job", "run", "both", "--detach")
        f.ok("run", "pause", run)
        (tmp_path / "go").touch()
        cluster.wait_task(f"{run}-1")
        backup(cluster, tmp_path / "backup")
        f.pause("a1")
        f.ok("run", "resume", run)
        assert f.finished(run)["state"] == "completed" and f.took() == ["bill a2"]
        cluster.kill("n1")
        by_restore(cluster, tmp_path)
        cluster.start("n1")
        cluster.wait_healthy()
        f.ok("hold", "release")
        f.ok("run", "resume", run)
        assert states(f.finished(run))[:2] == ["succeeded", "unknown"] and f.took() == []


def test_pick_with_too_few_hosts(f: Fleet) -> None:
    done = f.nl("run", WEB, "--pick", 4, "--", f.note("bill"))
    assert done.returncode == 125 and "cannot pick 4 of 3" in done.stderr
    f.pause("a1")
    report = f.ends(1, "run", "a[1-2]", "--pick", 2, "--", f.note("bill"))
    assert (report["succeeded"], report["failed"]) == (1, 1) and f.failures(report["run"])
    assert f.took() == ["bill a2"]
    done = f.nl("run", "a[0-1]", "--pick", 1, "--wait-for-agent", "0s", "--", f.note("bill"))
    assert done.returncode == 126 and f.took() == [], done.stderr


def test_a_schedule_picks_an_available_host(f: Fleet) -> None:
    def health() -> str:
        return f.cluster.json("schedule", "show", "billing")["health"]["state"]

    f.pause("a1")
    f.cluster.schedule_soon("billing", "a[0-2]", "--pick", 1, "--", f.note("bill"))
    wait_for("the scheduled run", lambda: health() == "done")
    assert f.took() == ["bill a2"] and not f.failures("billing")
    f.pause("a2")
    f.ok("schedule", "add", "billing", "a[1-2]", *YEARLY, "--pick", 1, "--", f.note("bill"))
    f.nl("schedule", "run-now", "billing")
    wait_for("the failure", lambda: health() == "failing")
    assert f.took() == []


# ---- before and after -------------------------------------------------------------------------


def test_a_failed_host_is_put_back_only_by_a_successful_retry(f: Fleet) -> None:
    broken = f.breaks("up", "a2")
    rules = ["--batch", 2, "--parallel", 1, *f.hooks()]
    run = f.ends(1, "run", WEB, *rules, "--", f.note("up"))["run"]
    assert f.took() == ["out a1 a2", "up a1", "up a2", "in a1"]
    assert states(f.finished(run)) == ["succeeded", "failed", "waiting"]
    f.retry(1, run)
    assert f.took() == ["out a2", "up a2"]
    broken.unlink()
    assert f.post(None, f"/v1/runs/{run}/retry")["state"] == "completed"
    assert f.took() == ["out a2", "up a2", "in a2", "out a3", "up a3", "in a3"]


@pytest.mark.parametrize("hook, name, journal", [
    ("out", "before", ["out a1"]), ("in", "after", ["out a1", "up a1", "in a1"])])
def test_a_failed_hook_stops_the_run(f: Fleet, hook: str, name: str, journal: list[str]) -> None:
    f.breaks(hook, "a4")
    report = f.ends(1, "run", WEB, *f.hooks(), "--", f.note("up"))
    run = f.finished(report["run"])
    assert f.took() == journal and report["succeeded"] == 0
    assert run["state"] == "stopped" and f"{run['id']}-{name}-1" in run["reason"]
    assert f"the {name} command did not" in run["hosts"][0]["note"] and f.failures(run["id"])


def test_a_hook_has_a_time_limit(f: Fleet) -> None:
    report = f.ends(1, "run", WEB, "--hooks-on", "a4", "--before", "sleep 3600", "--hook-timeout",
                    "100ms", "--", f.note("up"))
    assert "before command" in f.finished(report["run"])["reason"] and f.took() == []


def test_ctrl_c_leaves_the_batch_out_of_service(f: Fleet) -> None:
    client = f.cluster.spawn("run", WEB, "-o", "json", "--batch", 2, "--parallel", 1, *f.hooks(),
                             "--", f"{f.note('up')}; sleep 3600")
    f.reach("up a1")
    client.send_signal(signal.SIGINT)
    report = json.loads(client.communicate(timeout=60 * SLOW)[0])
    run = f.finished(report["run"])
    assert client.returncode != 0 and run["state"] == "cancelled"
    assert f.took() == ["out a1 a2", "up a1"]
    assert "left out of service" in run["hosts"][1]["note"]
    assert "still out of service" in f.refused("run", "follow", report["run"])


def test_http_takes_the_rules_and_describes_the_results(f: Fleet) -> None:
    body = {"selection": "role=web", "spec": {"cmd": f.note("up")},
            "before": {"cmd": f.note("out", "$NODELINK_BATCH_HOSTS"), "agent": "a4"},
            "after": {"cmd": f.note("in", "$NODELINK_AGENT_ID $NODELINK_BATCH_HOSTS")},
            "reboot_if": {"cmd": "false"}}
    plan = f.api.ask("POST", "/v1/runs?dry-run=true", body).json()["plan"]
    assert (plan["after"]["agent"], plan["batch_sizes"], plan["stop_after"]) == ("a4", [1], 1)
    del body["reboot_if"]
    f.post(body | {"selection": "a1"})
    assert f.took() == ["out a1", "up a1", "in a4 a1"]
    run = f.post({"selection": "a[0-1],a9", "spec": body["spec"], "pick": 1})["id"]
    assert f.took() == ["up a1"]
    groups = f.api.get(f"/v1/runs/{run}/results").json()["groups"]
    assert sum(group["count"] for group in groups if group.get("unused")) == 2
    assert f.api.get(f"/v1/runs/{run}/batches").status == 200


# ---- reboot-if --------------------------------------------------------------------------------


def test_reboot_if_reboots_only_the_hosts_that_need_it(f: Fleet) -> None:
    f.breaks("needs", "a1")
    client = f.cluster.spawn("run", "a[1-2]", "-o", "json", "--reboot-if", f.note("needs"),
                             *f.hooks(), "--", f.note("reboot"))
    f.reach("reboot a2")
    run = f.cluster.json("run", "list")[0]["id"]
    assert f.cluster.wait_task(f"{run}-2")["state"] == "completed"
    power_off(f.cluster, "a2")
    assert "in a2" not in f.journal.read_text()
    boot(f.cluster, "a2")
    report = json.loads(client.communicate(timeout=60 * SLOW)[0])
    assert client.returncode == 0 and "needs no reboot" in report["tasks"][0]["note"]
    assert f.took() == ["needs a1", "needs a2", "out a2", "reboot a2", "in a2"]


def test_a_broken_reboot_condition_is_a_failure(f: Fleet) -> None:
    report = f.ends(1, "run", WEB, "--reboot-if", "exit 2", "--", f.note("reboot"))
    assert "did not exit with 0 or 1" in report["tasks"][0]["note"] and f.took() == []
    assert states(f.finished(report["run"])) == ["failed", "waiting", "waiting"]


# ---- steps ------------------------------------------------------------------------------------

RELEASED = ["migrate a1 7", "deploy a1 7", "deploy a2 7"]


def test_steps_share_parameters_and_one_result(f: Fleet) -> None:
    f.release()
    report = f.ends(0, "job", "run", "release", "v=7")
    assert f.took() == RELEASED
    places = [("migrate", "a1"), ("deploy", "a1"), ("deploy", "a2")]
    assert [(task["step"], task["agent"]) for task in report["tasks"]] == places
    results = f.api.get(f"/v1/runs/{report['run']}/results").json()
    assert [(p["step"], p["hosts"]) for p in results["plan"]["step_plans"]] == [
        ("migrate", 2), ("deploy", 2)]
    assert {group["step"] for group in results["groups"]} == {"migrate", "deploy"}
    with f.api.events(f"/v1/runs/{report['run']}/events") as events:
        hosts = [host for name, _, data in events if name == "hosts" for host in data["hosts"]]
    for host in hosts:
        Description.of(f.api).validate(host, "RunHost")
    assert [(host["step"], host["agent"]) for host in hosts if not host.get("unused")] == places

    f.ok("job", "run", "release", "v=7", "--output-dir", f.folder / "out")
    assert {p.name: p.read_text() for p in (f.folder / "out").iterdir()} == {
        "migrate@a1": "", "deploy@a1": "new\n", "deploy@a2": "new\n"}


def test_a_job_only_user_retries_at_the_failed_step(f: Fleet) -> None:
    f.release()
    f.ok("role", "add", "releases", "--verb", "run", "--job", "release")
    f.ok("user", "add", "dana", "--role", "releases")
    dana = {"NODELINK_TOKEN": f.ok("token", "create", "--user", "dana")}
    f.refused("job", "run", "migrate", "v=7", env=dana)
    migration, host = f.breaks("migrate", "a1"), f.breaks("deploy", "a2")
    run = f.ends(1, "job", "run", "release", "v=7", env=dana)["run"]
    assert f.took() == RELEASED[:1]
    migration.unlink()
    f.retry(1, run, env=dana)
    assert f.took() == RELEASED
    host.unlink()
    assert "takes no command" in f.refused("run", "--retry-failed", run, "--", "true")
    f.ok("job", "set", "release", "--param", "v", "--step", "deploy", "--step", "migrate")
    assert "same steps" in f.refused("run", "--retry-failed", run, env=dana)
    f.release()
    f.retry(0, run, env=dana)
    assert f.took() == RELEASED[2:]


def test_a_step_with_an_unknown_outcome_is_repeated_only_on_request(f: Fleet) -> None:
    f.release()
    f.ok("job", "set", "migrate", "--on", "role=web", "--pick", 1, "--",
         f"{f.note('migrate')}; {until(f.folder / 'go')}")
    run = f.ok("job", "run", "release", "v=7", "--detach")
    host = wait_for("the migration", lambda: f.journal.read_text().split())[1]
    power_off(f.cluster, host)
    f.cluster.start(host)
    assert "unknown" in states(f.finished(run))
    (f.folder / "go").touch()
    assert "--retry-unknown" in f.refused("run", "--retry-failed", run)
    assert "is unknown" in f.api.ask("POST", f"/v1/runs/{run}/retry").body.decode()
    assert f.took() == [f"migrate {host}"]
    f.retry(0, run, "--retry-unknown")
    migration, *rest = f.took()
    assert migration.startswith("migrate") and rest == RELEASED[1:]


def test_the_lock_of_a_step_covers_the_whole_job(f: Fleet) -> None:
    f.release("--lock", "web")
    f.ok("job", "set", "migrate", "--on", "a1", "--", until(f.folder / "go"))
    run = f.ok("job", "run", "release", "v=7", "--detach")
    assert run in f.refused("job", "run", "deploy")
    (f.folder / "go").touch()
    assert f.finished(run)["state"] == "completed" and f.took() == RELEASED[1:]
    assert "one lock" in f.refused("job", "edit", "release", "--lock", "other")


def test_no_step_follows_one_that_skipped_a_host(f: Fleet) -> None:
    f.release()
    f.ok("job", "set", "migrate", "--on", "a1,a2", "--", f.note("migrate"))
    f.ok("schedule", "add", "nightly", "--all", *YEARLY, "--job", "release", "--param", "v=7")
    f.pause("a2")
    run = f.finished(f.ok("schedule", "run-now", "nightly"))
    assert (run["state"], run["reason"]) == ("stopped", "step migrate was skipped on 1 of 2 agents")
    assert f.took() == ["migrate a1"] and f.failures(run["id"])
    f.ok("agent", "resume", "a2")
    f.retry(0, run["id"])
    assert f.took() == ["migrate a2", *RELEASED[1:]]


def test_a_step_can_wait_for_a_paused_host(f: Fleet) -> None:
    f.release()
    step = {"name": "migrate", "selection": "a1,a2", "wait_paused": True, "cmd": f.note("migrate")}
    f.ok("apply", "-f", "-", input=json.dumps({"jobs": [step]}))
    f.ok("schedule", "add", "nightly", "--all", *YEARLY, "--job", "release", "--param", "v=7")
    f.pause("a2")
    run = f.ok("schedule", "run-now", "nightly")
    f.reach("migrate a1")
    f.ok("agent", "resume", "a2")
    assert f.finished(run)["state"] == "completed"
    assert f.took() == ["migrate a1", "migrate a2", *RELEASED[1:]]


@pytest.mark.parametrize("job", ["one", "outer"])
def test_a_retry_reports_a_changed_default(f: Fleet, job: str) -> None:
    f.ok("job", "set", "one", "--on", "a1", "--param", "v=old", "--batch", 1, "--",
         f.note("one", "$NODELINK_PARAM_V"))
    f.ok("job", "set", "outer", "--step", "one")
    broken = f.breaks("one", "a1")
    run = f.ends(1, "job", "run", job)["run"]
    assert "has changed" not in f.nl("run", "--retry-failed", run, "--dry-run").stderr
    f.ok("job", "edit", "one", "--param", "v=new")
    broken.unlink()
    for flags in (["--dry-run"], []):
        done = f.nl("run", "--retry-failed", run, *flags)
        assert "had NODELINK_PARAM_V=old, and the retry has NODELINK_PARAM_V=new" in done.stderr
        assert ("if the job now selects more hosts" in done.stderr) == (job == "outer")
    assert f.took() == ["one old", "one new"]


@pytest.mark.parametrize("job", ["one", "outer"])
def test_a_retry_reports_a_changed_default_in_an_argument(f: Fleet, job: str) -> None:
    f.ok("job", "set", "one", "--on", "a1", "--param", "v=old", "--batch", 1, "--",
         "test", "new", "=", "{v}")
    f.ok("job", "set", "outer", "--param", "v=old", "--step", "one")
    run = f.ends(1, "job", "run", job)["run"]
    assert "has changed" not in f.nl("run", "--retry-failed", run, "--dry-run").stderr
    f.ok("job", "edit", job, "--param", "v=new")
    done = f.nl("run", "--retry-failed", run)
    assert done.returncode == 0 and "the run had 'old', and the retry has 'new'" in done.stderr


def test_steps_refuse_named_hosts_that_they_would_leave_out(f: Fleet) -> None:
    f.release()
    unused = "no step of job release is for agent a3"
    assert unused in f.refused("job", "run", "release", "a[1-3]", "v=7")
    spec = {"job": "release", "parameters": {"v": "7"}}
    for hosts in ({"agents": ["a1", "a3"]}, {"selection": "a1,a3"}):
        assert unused.encode() in f.api.ask("POST", "/v1/runs", {**hosts, "spec": spec}).body
    f.ok("job", "set", "migrate", "--on", "a1,ghost", "--", f.note("migrate"))
    assert "step migrate names agent ghost" in f.refused("job", "run", "release", "v=7")
    assert f.took() == []


def test_steps_must_agree_on_notifications(f: Fleet) -> None:
    f.ok("job", "set", "page", "--", "true")
    for target in ("ops", "dba"):
        f.ok("notify", "add", target, "--job", "page", "--on", "a4")
    f.ok("job", "set", "one", "--on", "a1", "--notify", "ops", "--notify-output", "--", "true")
    both = ["job", "set", "both", "--step", "one", "--step", "two"]
    for flags in ([], ["--notify", "dba"]):
        f.ok("job", "set", "two", "--on", "a1", *flags, "--", "true")
        assert "notifies differently" in f.refused(*both)
    f.ok(*both, "--notify", "dba")
    f.ok("apply", "-f", "-", "--prune", input="{jobs: [], targets: []}")


def test_a_job_that_sends_output_cannot_have_a_private_step(f: Fleet) -> None:
    f.ok("job", "set", "page", "--", "true")
    f.ok("notify", "add", "ops", "--job", "page", "--on", "a4")
    f.ok("job", "set", "one", "--on", "a1", "--", "true")
    f.ok("job", "set", "two", "--on", "a1", "--", "true")
    f.ok("job", "edit", "two", "--set", "private=true")
    sends = ["--notify", "ops", "--notify-output"]
    refusal = f.refused("job", "set", "both", "--step", "one", "--step", "two", *sends)
    assert "its step two is private" in refusal
    f.ok("job", "set", "both", "--step", "one", *sends)
    f.ok("job", "run", "both")
    f.ok("schedule", "add", "nightly", "a1", *YEARLY, "--job", "both")
    assert "its step one is private" in f.nl("job", "edit", "one", "--set", "private=true").stderr
    f.ok("schedule", "run-now", "nightly")
    f.ok("schedule", "remove", "nightly")
    f.ok("apply", "-f", "-", "--prune", input="{jobs: [], targets: []}")


def test_a_job_notifies_like_its_step(f: Fleet) -> None:
    f.ok("job", "set", "page", "--", f.note("page"))
    f.ok("notify", "add", "ops", "--job", "page", "--on", "a4")
    f.release("--notify", "ops")
    f.breaks("migrate", "a1")
    f.ends(1, "job", "run", "release", "v=7")
    f.reach("page a4")
    f.release()
    f.ok("notify", "remove", "ops")


def test_an_older_client_cannot_drop_a_rule_that_it_does_not_know(f: Fleet) -> None:
    f.ok("job", "set", "billing", "--on", WEB, "--pick", 1, "--", "true")
    f.ok("schedule", "add", "billing", WEB, *YEARLY, "--pick", 1, "--", "true")
    control, messages = f.cluster.control("n1"), stubs()
    job = control.ListJobs(messages["control"].ListJobsRequest()).jobs[0]
    schedule = control.ListSchedules(messages["runs"].ListSchedulesRequest()).schedules[0].schedule
    job.ClearField("rollout")
    schedule.plan.pick = 0
    for call, request in [
            (control.SetJob, messages["control"].SetJobRequest(job=job)),
            (control.SetSchedule, messages["runs"].SetScheduleRequest(schedule=schedule))]:
        with pytest.raises(grpc.RpcError, match="would drop the rule 'pick'"):
            call(request)
    f.ok("job", "set", "billing", "--on", WEB, "--", "true")
    f.ok("schedule", "set", "billing", WEB, *YEARLY, "--", "true")
    assert "pick" not in f.ok("export")


def test_steps_survive_export_and_apply(f: Fleet) -> None:
    f.release(*f.hooks())
    f.ok("job", "set", "all", "--param", "v", "--step", "migrate", "--step", "deploy")
    f.ok("job", "set", "patch", "--reboot-if", "false", "--", "false")
    f.ok("schedule", "add", "nightly", "--all", *YEARLY, "--job", "all", "--param", "v=7")
    exported = f.ok("export")
    assert exported.index("name: all") < exported.index("name: deploy")  # before its steps
    assert "release" in f.refused("apply", "-f", "-", "--prune", input=json.dumps(
        {"schedules": [], "jobs": [{"name": "release", "steps": ["migrate"]}]}))
    f.ok("apply", "-f", "-", "--prune", input="{schedules: [], jobs: []}")
    f.ok("apply", "-f", "-", input=exported)
    assert f.ok("export") == exported
    hooked = ["migrate a1 7", "out a1", "deploy a1 7", "in a1", "out a2", "deploy a2 7", "in a2"]
    assert f.finished(f.ok("schedule", "run-now", "nightly"))["state"] == "completed"
    assert f.took() == hooked
    f.post({"selection": "*", "spec": {"job": "all", "parameters": {"v": "7"}}})
    assert f.took() == hooked
    f.ok("job", "run", "patch", "a1")


# ---- locks and pauses -------------------------------------------------------------------------


def test_wait_for_lock(f: Fleet) -> None:
    lock = ["--lock", new_id("lock")]
    holder = f.ok("run", "a1", *lock, "--detach", "--",
                  f"{until(f.folder / 'go')}; {f.note('holder')}")
    done = f.nl("run", "a2", *lock, "--wait-for-lock", "100ms", "--", f.note("impatient"))
    assert done.returncode == 125 and holder in done.stderr
    interrupted, patient = (
        f.cluster.spawn("run", "a2", *lock, "--wait-for-lock", "1h", "--", f.note(name))
        for name in ("interrupted", "patient"))
    read_until(interrupted, holder)
    read_until(patient, holder)
    interrupted.send_signal(signal.SIGINT)
    interrupted.communicate(timeout=60 * SLOW)
    (f.folder / "go").touch()
    patient.communicate(timeout=60 * SLOW)
    assert interrupted.returncode != 0 and patient.returncode == 0
    assert f.took() == ["holder a1", "patient a2"]


def test_a_pause_delays_the_next_batch(f: Fleet) -> None:
    run = f.ok("run", "a[1-2]", "--batch", 1, "--pause", "500ms", "--detach", "--", "true")
    f.finished(run)
    first, second = (f.cluster.task(f"{run}-{n}") for n in (1, 2))
    assert second["created_ms"] - first["finished_ms"] >= 500


def test_no_wait_does_not_wait_for_a_disconnected_agent(f: Fleet) -> None:
    spec = {"cmd": "true", "wait_for_agent_ms": 3600_000}
    power_off(f.cluster, "a3")
    try:
        wait_for("a3 is disconnected", lambda: "a3" not in f.cluster.owners())
        assert states(f.post({"agents": ["a3"], "spec": spec, "no_wait": True})) == ["not_reached"]
        waiting = f.api.ask("POST", "/v1/runs", {"agents": ["a3"], "spec": spec}).json()["id"]
    finally:
        f.cluster.start("a3")
    assert f.finished(waiting)["state"] == "completed"


# ---- what a run keeps, and what it derives again ----------------------------------------------


def test_a_retry_follows_its_job_and_keeps_its_own_flags(f: Fleet) -> None:
    f.ok("job", "set", "restart", "--on", WEB, "--", "false")
    run = f.ends(1, "job", "run", "restart", "--timeout", "17m")["run"]
    f.ok("job", "set", "restart", "--on", WEB, "--parallel", 1, "--",
         f"{f.note('begin')}; sleep 0.1; {f.note('end')}")
    report = f.retry(0, run)
    assert f.took() == [f"{what} a{n}" for n in (1, 2, 3) for what in ("begin", "end")]
    assert {task["timeout_ms"] for task in report["tasks"]} == {17 * 60_000}


def test_a_retry_gets_a_rotated_secret(f: Fleet) -> None:
    for value in ("old", "new"):
        (f.folder / value).write_text(value)
    f.ok("schedule", "add", "backup", "a1", *YEARLY, "--secret", f"db={f.folder}/old", "--",
         f"{f.note('got', '$(cat $NODELINK_SECRETS/db)')}; false")
    run = f.finished(f.ok("schedule", "run-now", "backup"))["id"]
    f.ok("secret", "rotate", "db", f.folder / "new", "--schedule", "backup", "--yes")
    f.retry(1, run)
    f.post(None, f"/v1/runs/{run}/retry")
    assert f.took() == ["got old", "got new", "got new"]


def test_a_retry_passes_the_failed_check_first(f: Fleet) -> None:
    broken = f.breaks("check", "a4")
    run = f.ends(1, "run", "a[1-2]", "--batch", 1, "--check", f.note("check"), "--check-on", "a4",
                 "--", f.note("up"))["run"]
    assert f.took() == ["up a1", "check a4"]
    assert f.nl("run", "--retry-failed", run).returncode != 0
    assert f.took() == ["check a4"]
    broken.unlink()
    f.retry(0, run)
    assert f.took() == ["check a4", "up a2"]


def test_an_inventory_group_keeps_the_label_check(f: Fleet) -> None:
    (f.folder / "hosts.ini").write_text("[web]\na1\na2\n")
    f.ok("agent", "label", WEB, "env=stage")
    run = f.ok("run", "--hosts-from", f.folder / "hosts.ini", "@web", "-l", "env=stage", "--batch",
               1, "--detach", "--", f"{f.note('up')}; {until(f.folder / 'go')}")
    f.ok("agent", "label", "a2", "env=prod")
    (f.folder / "go").touch()
    assert "no longer matches" in f.finished(run)["hosts"][1]["note"]
    assert f.took() == ["up a1"]


def test_an_exported_verify_follows_the_changed_command(f: Fleet) -> None:
    f.ok("schedule", "add", "s", "a1", *YEARLY, "--as", "olduser", "--env", "WHO=olduser",
         "--verify", f.note("verify", "$WHO"), "--", "true")
    exported = f.ok("export")
    assert exported.count("olduser") == 2
    without_user = "".join(line for line in exported.splitlines(True) if "as_user" not in line)
    f.ok("apply", "-f", "-", input=without_user.replace("olduser", "newuser"))
    run = f.finished(f.ok("schedule", "run-now", "s"))
    assert run["state"] == "completed" and f.took() == ["verify newuser"]


@pytest.mark.parametrize("rules, message", [
    ({"verify_ms": 1000}, "verify"),
    ({"reboot_ms": 1000}, "reboot"),
    ({"before": {"cmd": "true"}}, "--hooks-on"),
    ({"pick": 1, "batches": [1]}, "pick cannot be combined"),
    ({"steps": ["absent"]}, "steps"),
])
def test_a_rule_without_effect_is_refused(f: Fleet, rules: dict[str, Any], message: str) -> None:
    spec = {"cmd": f.note("up")}
    run = rules | {"selection": WEB, "spec": spec}
    for method, path, body in [("POST", "/v1/runs", run), ("PUT", "/v1/jobs/j", rules | spec),
                               ("PUT", "/v1/schedules/s", run | {"cron": DISTANT_CRON})]:
        reply = f.api.ask(method, path, body)
        assert reply.status == 400 and message in reply.body.decode(), (path, reply.body)
    assert f.took() == []


@pytest.mark.parametrize("rules, message", [
    ({"ask": True}, "no batches"),
    ({"pause_ms": 1000}, "no batches"),
    ({"check": {"cmd": "true", "agent": "a4"}}, "no batches"),
    ({"ask": True, "pause_ms": 1000, "batches": [1]}, "exclude each other"),
])
def test_a_batch_rule_without_effect_needs_no_warn(f: Fleet, rules: dict[str, Any],
                                                   message: str) -> None:
    spec, name = {"cmd": "true"}, new_id("idle")
    run = rules | {"selection": "a1", "spec": spec}
    for method, path, body in [("POST", "/v1/runs", run), ("PUT", f"/v1/jobs/{name}", rules | spec),
                               ("PUT", f"/v1/schedules/{name}", run | {"cron": DISTANT_CRON})]:
        reply = f.api.ask(method, path, body)
        assert reply.status == 400 and message in reply.body.decode(), (path, reply.body)
        meant = spec | {"no_warn": ["no-effect"]}
        reply = f.api.ask(method, path, body | ({"spec": meant} if "spec" in body else meant))
        assert reply.status < 300, (path, reply.body)
        if method == "POST":
            assert f.finished(reply.json()["id"])["state"] == "completed"
    f.ends(0, "job", "run", name, "a1", "--strict")
    assert f.finished(f.ok("schedule", "run-now", name))["state"] == "completed"


def test_the_caller_chooses_the_batches_for_the_check_of_a_job(f: Fleet) -> None:
    job = {"name": "j", "selection": WEB, "cmd": f.note("up"), "check": {"cmd": "false"},
           "no_warn": ["no-effect"]}
    f.ok("apply", "-f", "-", input=json.dumps({"jobs": [job]}))
    assert "no-effect" not in f.refused("job", "run", "j", "--batch", 1)
    assert f.took() == ["up a1"]
    f.ok("job", "set", "j", "--on", WEB, "--lock", "j", "--", "true")
    assert "[no-effect]" in f.refused("job", "run", "j", "--check", "true", "--strict")


def test_the_json_of_a_schedule_has_the_defaults_that_its_export_omits(f: Fleet) -> None:
    f.ok("schedule", "add", "s", WEB, *YEARLY, "--env", "K=v", "--verify", "true", "--", "true")
    listed = [s for s in json.loads(f.ok("schedule", "list", "-o", "json")) if s["name"] == "s"]
    for shown in (json.loads(f.ok("schedule", "show", "s", "-o", "json")), listed[0],
                  f.api.get("/v1/schedules/s").json()):
        assert (shown["stop_after"], shown["verify"]["env"]) == (1, ["K=v"])
    assert f.api.ask("PUT", "/v1/schedules/s", shown).status == 200
    assert "stop_after" not in f.ok("export")


def test_flags_without_effect_are_refused(f: Fleet) -> None:
    for flags in (["--pause", "ask"], ["--check", "true"], ["--hooks-on", "a4"], ["--pick", "0"],
                  ["--hook-timeout", "1s"], ["--wait-for-lock", "1s"], ["--after", "true"]):
        assert flags[0].lstrip("-") in f.refused("run", WEB, *flags, "--", f.note("up"))
    f.release()
    assert "job with steps" in f.refused("job", "run", "release", "v=7", "--batch", 1)
    assert f.took() == []


# ---- every rule -------------------------------------------------------------------------------

# For each field, a test that fails if the cluster stores the field but ignores it.
EFFECTS = {
    "after": "run_options::test_a_failed_host_is_put_back_only_by_a_successful_retry",
    "ask": "runs::test_it_waits_for_a_word_and_can_be_cancelled",
    "batch_by": "plans::test_a_batch_stays_within_one_rack",
    "batches": "runs::test_batches_in_order",
    "before": "run_options::test_a_failed_hook_stops_the_run",
    "check": "runs::test_a_check_between_batches",
    "lock": "plans::test_a_lock_excludes_every_kind_of_start",
    "no_wait": "run_options::test_no_wait_does_not_wait_for_a_disconnected_agent",
    "notify": "notify::test_a_retry_of_a_rollout_reports_the_recovery",
    "parallel": "run_options::test_a_retry_follows_its_job_and_keeps_its_own_flags",
    "pause_ms": "run_options::test_a_pause_delays_the_next_batch",
    "pick": "run_options::test_pick_passes_over_hosts_that_are_down_or_paused",
    "reboot": "rollouts::test_a_rolling_reboot",
    "reboot_if": "run_options::test_reboot_if_reboots_only_the_hosts_that_need_it",
    "reboot_ms": "rollouts::test_a_host_that_stays_down_stops_a_rolling_reboot",
    "retry_of": "plans::test_retries_leave_out_hosts_that_were_fixed",
    "steps": "run_options::test_steps_share_parameters_and_one_result",
    "stop_after": "runs::test_the_first_failure_stops_it",
    "verify": "rollouts::test_a_host_is_done_when_it_is_verified",
    "verify_ms": "rollouts::test_the_last_host_is_verified_too",
    "wait_paused": "rollouts::test_a_detached_run_queues_for_a_paused_agent",
}


def test_every_rule_has_a_test_of_its_effect(shared: Cluster) -> None:
    """The node adds each row of NL_PLAN_FIELDS to this schema."""
    fields = Description.of(Api(shared, "n1")).schemas["RunRequest"]["properties"]
    assert set(fields) - {"id", "selection", "agents", "spec"} == set(EFFECTS)
    for file in {test.split("::")[0] for test in EFFECTS.values()}:
        module = ast.parse(integration_file(f"test_{file}.py").read_text())
        defined = {f"{file}::{n.name}" for n in module.body if isinstance(n, ast.FunctionDef)}
        assert {test for test in EFFECTS.values() if test.startswith(f"{file}::")} <= defined
