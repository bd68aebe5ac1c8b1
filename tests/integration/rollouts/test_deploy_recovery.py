"""After a failed deployment, the next run makes things better: rollbacks, retries and schedules."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from deployments import HOOK_HOST, WEB, Balancer
from harness import Cluster, wait_for
from http_client import Api

VERSION = '"$NODELINK_PARAM_VERSION"'
QUICK_VERIFY = ["--verify-timeout", "2s"]

NO_LIMITS = ["--no-warn", "lost-limit"]  # for replacing a job that has hooks


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=5) as c:
        yield c


@pytest.fixture
def lb(cluster: Cluster, tmp_path: Path) -> Iterator[Balancer]:
    yield Balancer(cluster, tmp_path)
    cluster.nl("unfinished", "clear", "*")


def save_deploy(lb: Balancer, *rules: str, on: str = WEB) -> None:
    lb.nl("job", "set", "deploy", "--on", on, "--batch", "2", *lb.hooks(), *rules, "--",
          lb.command("deploy"))


def fail_on_a3(lb: Balancer, *args: str) -> str:
    lb.set("fail-deploy-a3")
    run = lb.fail(*args)
    assert lb.out() == ["a3"]
    lb.unset("fail-deploy-a3")
    lb.forget()
    return run


def wait_until_paused(lb: Balancer, run: str) -> None:
    wait_for("the pause", lambda: lb.cluster.json("run", "show", run)["state"] == "paused")


def start_until_paused(lb: Balancer, *args: str) -> str:
    run = lb.start(*args)
    wait_until_paused(lb, run)
    return run


def approve_and_follow(lb: Balancer, run: str) -> None:
    lb.nl("run", "resume", run)
    lb.nl("run", "follow", run)


def health(lb: Balancer, name: str) -> str:
    lines = lb.cluster.nl("schedule", "show", name).stdout.splitlines()
    return next(line for line in lines if line.startswith("health"))


@pytest.mark.parametrize("first,second", [("job", "job"), ("plain", "plain"), ("job", "plain")])
def test_a_rollback_repairs_drained_hosts_first(lb: Balancer, first: str, second: str) -> None:
    save_deploy(lb)
    ways = {"job": ["job", "run", "deploy"],
            "plain": ["run", WEB, "--batch", "2", *lb.hooks(), "--", lb.command("deploy")]}
    fail_on_a3(lb, *ways[first])
    lb.nl(*ways[second])
    assert lb.lines("drain", "ready") == ["drain a3", "ready a3", "drain a1 a2", "ready a1 a2",
                                          "drain a4", "ready a4"]
    lb.forget()
    lb.nl(*ways[first])
    assert lb.lines("drain") == ["drain a1 a2", "drain a3 a4"], "the record was not cleared"


def test_a_repeated_request_is_the_same_run_after_its_hosts_were_repaired(lb: Balancer) -> None:
    save_deploy(lb)
    fail_on_a3(lb, "job", "run", "deploy")
    for _ in range(2):
        lb.nl("job", "run", "deploy", "--idempotency-key", "rollback")
    assert lb.lines("drain") == ["drain a3", "drain a1 a2", "drain a4"]


def test_a_run_without_after_does_not_finish_a_drained_host(lb: Balancer) -> None:
    save_deploy(lb)
    fail_on_a3(lb, "job", "run", "deploy")
    lb.nl("job", "set", "deploy", "--on", WEB, *NO_LIMITS, "--", lb.command("deploy"))
    lb.nl("job", "run", "deploy", code=1)
    lb.nl("unfinished", "clear", "a3")
    lb.nl("job", "run", "deploy")


def test_a_schedule_fails_while_a_host_of_its_job_is_out(lb: Balancer) -> None:
    save_deploy(lb)
    lb.nl("schedule", "add", "nightly", WEB, "--every", "24h", "--job", "deploy")
    try:
        lb.nl("run", "follow", lb.nl("schedule", "run-now", "nightly").stdout.strip())
        assert "ok" in health(lb, "nightly")
        run = fail_on_a3(lb, "job", "run", "deploy")
        assert "failing" in health(lb, "nightly")
        assert "unfinished: a3" in lb.cluster.nl("schedule", "show", "nightly").stdout
        lb.nl("run", "--retry-failed", run)
        assert "ok" in health(lb, "nightly")
    finally:
        lb.nl("schedule", "remove", "nightly")


@pytest.mark.parametrize("corrected", [False, True])
def test_a_retry_repeats_a_successful_command_only_if_it_has_changed(lb: Balancer,
                                                                     corrected: bool) -> None:
    lb.set("fail-after")
    run = lb.fail("run", "a1", *lb.hooks(), "--verify", lb.command("verify"), "--",
                  lb.command("deploy"))
    lb.unset("fail-after")
    lb.forget()
    lb.nl("run", "--retry-failed", run, *(["--", lb.command("fixed")] if corrected else []))
    assert lb.lines() == ["drain a1", *(["fixed a1"] if corrected else []), "verify a1", "ready a1"]


@pytest.mark.parametrize("other", ["same job", "same hooks", "same lock", "unrelated"])
def test_a_retry_repeats_a_command_that_another_run_may_have_undone(lb: Balancer,
                                                                    other: str) -> None:
    save_deploy(lb, "--lock", "web", on="a1")
    lb.set("fail-after")
    run = lb.fail("job", "run", "deploy")
    flags = {"same hooks": lb.hooks(), "same lock": ["--lock", "web"],
             "unrelated": ["--batch", "1"]}
    if other == "same job":
        lb.fail("job", "run", "deploy")
    else:
        lb.nl("run", "a1", *flags[other], "--", lb.command("undo"), code=int(other == "same hooks"))
    lb.unset("fail-after")
    lb.forget()
    preview = lb.nl("run", "--retry-failed", run, "--dry-run").stderr
    assert ("is not repeated" in preview) == (other == "unrelated")
    lb.nl("run", "--retry-failed", run)
    assert lb.lines("deploy") == ([] if other == "unrelated" else ["deploy a1"])
    assert lb.out() == []


def test_a_run_without_the_lock_does_not_hide_a_rollback(lb: Balancer) -> None:
    save_deploy(lb, on="a1")
    lb.set("fail-after")
    run = lb.fail("job", "run", "deploy", "--lock", "web")
    run = lb.fail("run", "--retry-failed", run, "--unset", "lock")
    lb.nl("run", "a1", "--lock", "web", "--", lb.command("undo"))
    lb.unset("fail-after")
    lb.nl("run", "--retry-failed", run)
    assert lb.lines("deploy", "undo") == ["deploy a1", "undo a1", "deploy a1"]


def test_a_job_repairs_its_own_hosts_before_those_of_another_job(lb: Balancer) -> None:
    save_deploy(lb)
    lb.set("fail-other-a1")
    lb.fail("run", "a1", "--hooks-on", HOOK_HOST, "--before", "true", "--after", "true", "--",
            lb.command("other"))
    lb.set("fail-deploy-a3")
    lb.fail("job", "run", "deploy", "a3,a4")
    lb.forget()
    lb.fail("job", "run", "deploy")
    assert lb.lines("drain") == ["drain a3"]


def test_a_hook_with_a_relative_path_clears_only_its_own_directory(lb: Balancer) -> None:
    for pool in ("blue", "green"):
        (lb.folder / pool).mkdir()
        (lb.folder / pool / "lb").symlink_to("/bin/true")
        lb.nl("job", "set", pool, "--on", "a1", "--cwd", str(lb.folder / pool), "--hooks-on",
              HOOK_HOST, "--before", "./lb drain", "--after", "./lb ready", "--", lb.command(pool))
    lb.set("fail-blue-a1")
    lb.fail("job", "run", "blue")
    lb.nl("job", "run", "green")
    hosts = lb.cluster.json("unfinished", "list")["hosts"]
    assert [host["agent"] for host in hosts] == ["a1"]


def test_the_user_of_a_job_with_steps_can_clear_its_hosts(lb: Balancer) -> None:
    save_deploy(lb)
    lb.nl("job", "set", "release", "--step", "deploy")
    tokens = {}
    for job in ("release", "another"):
        lb.nl("role", "add", job, "--verb", "view", "--verb", "run", "--job", job)
        lb.nl("user", "add", job, "--role", job)
        tokens[job] = {"NODELINK_TOKEN": lb.nl("token", "create", "--user", job).stdout.strip()}
    fail_on_a3(lb, "job", "run", "release")
    assert lb.cluster.nl("unfinished", "clear", "a3", env=tokens["another"]).returncode != 0
    assert lb.cluster.nl("unfinished", "clear", "a3", env=tokens["release"]).returncode == 0


def test_a_retry_repeats_the_command_of_an_unhealthy_host(lb: Balancer) -> None:
    lb.set("fail-verify-a1")
    run = lb.fail("run", "a1", "--verify", lb.command("verify"), *QUICK_VERIFY, "--",
                  lb.command("deploy"))
    lb.unset("fail-verify-a1")
    lb.nl("run", "--retry-failed", run, "--verify-timeout", "5m")
    assert lb.lines("deploy") == ["deploy a1"] * 2


def test_a_retry_drops_and_names_a_relabelled_host(lb: Balancer) -> None:
    lb.nl("agent", "label", WEB, "role=web")
    lb.nl("job", "set", "migrate", "--on", "role=web", "--pick", "1", "--", lb.command("migrate"))
    save_deploy(lb, "--parallel", "1", on="role=web")
    lb.nl("job", "set", "release", "--step", "migrate", "--step", "deploy")
    run = fail_on_a3(lb, "job", "run", "release")
    lb.nl("agent", "label", "a3", "role=spare")
    assert "a3" in lb.nl("run", "--retry-failed", run).stderr
    assert lb.lines() == ["drain a4", "deploy a4", "ready a4"]
    assert "a3" in lb.nl("run", "--retry-failed", run).stderr


def test_a_retry_fails_if_all_hosts_of_a_step_have_left(lb: Balancer) -> None:
    lb.nl("agent", "label", "a1", "canary=yes")
    lb.nl("job", "set", "canary", "--on", "canary=yes", "--", lb.command("canary"))
    lb.nl("job", "set", "rest", "--on", "a2", "--", lb.command("rest"))
    lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
    lb.set("fail-canary-a1")
    run = lb.fail("job", "run", "release")
    lb.nl("agent", "label", "a1", "canary=no")
    assert lb.cluster.nl("run", "--retry-failed", run).returncode != 0
    assert lb.lines() == ["canary a1"]


def test_a_retry_keeps_the_version_that_was_migrated(lb: Balancer) -> None:
    def save_release(default: str) -> None:
        lb.nl("job", "set", "release", "--param", f"version={default}", "--step", "migrate",
              "--step", "deploy")

    for name in ("migrate", "deploy"):
        lb.nl("job", "set", name, "--on", "a1", "--param", "version=0", *NO_LIMITS, "--",
              lb.command(name, VERSION))
    save_release("1")
    lb.set("fail-deploy-a1")
    run = lb.fail("job", "run", "release")
    body = {"agents": ["a1"], "retry_of": run,
            "spec": {"job": "release", "parameters": {"version": "2"}}}
    reply = Api(lb.cluster, "n1").ask("POST", "/v1/runs", body)
    assert reply.status == 400 and b"version=1" in reply.body, reply.body
    save_release("3")
    retry = lb.fail("run", "--retry-failed", run)
    lb.unset("fail-deploy-a1")
    lb.nl("run", "--retry-failed", retry)
    assert lb.lines() == ["migrate a1 1"] + ["deploy a1 1"] * 3


@pytest.mark.parametrize("default,deployed", [("1", "1"), ("7", "3")])
def test_a_retry_keeps_a_default_that_steps_have_shared(lb: Balancer, default: str,
                                                        deployed: str) -> None:
    def save_step(name: str, version: str) -> None:
        lb.nl("job", "set", name, "--on", "a1", "--param", f"version={version}", *NO_LIMITS, "--",
              lb.command(name, VERSION))

    save_step("migrate", "1")
    save_step("deploy", default)
    lb.nl("job", "set", "release", "--step", "migrate", "--step", "deploy")
    lb.set("fail-deploy-a1")
    run = lb.fail("job", "run", "release")
    for name in ("migrate", "deploy"):
        save_step(name, "3")
    retry = lb.fail("run", "--retry-failed", run)
    lb.unset("fail-deploy-a1")
    lb.nl("run", "--retry-failed", retry)
    assert lb.lines() == ["migrate a1 1", f"deploy a1 {default}"] + [f"deploy a1 {deployed}"] * 2


def test_the_next_step_waits_for_the_check_and_the_approval(lb: Balancer) -> None:
    lb.nl("job", "set", "canary", "--on", "a1", "--batch", "1", "--check", lb.command("check"),
          "--pause", "ask", "--", lb.command("canary"))
    lb.nl("job", "set", "rest", "--on", "a2", "--", lb.command("rest"))
    lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
    lb.set("fail-check-a1")
    run = lb.fail("job", "run", "release")
    retry = lb.fail("run", "--retry-failed", run)
    lb.unset("fail-check-a1")
    retry = start_until_paused(lb, "run", "--retry-failed", retry)
    assert lb.lines() == ["canary a1"] + ["check a1"] * 3
    approve_and_follow(lb, retry)
    assert lb.lines("rest") == ["rest a2"]

    lb.forget()
    run = start_until_paused(lb, "job", "run", "release")
    assert lb.lines() == ["canary a1", "check a1"]
    approve_and_follow(lb, run)
    assert lb.lines("rest") == ["rest a2"]


@pytest.mark.parametrize("in_program", [False, True])
def test_a_repeated_check_gets_the_parameters_of_its_step(lb: Balancer, in_program: bool) -> None:
    check = lb.command("check", VERSION)
    if in_program:  # the node cannot see that it reads the variable
        (lb.folder / "check").write_text(check)
        check = f"sh {lb.folder}/check"
    lb.nl("job", "set", "canary", "--on", "a1", "--batch", "1", "--param", "version=1", "--check",
          check, "--", "echo", "{version}")
    lb.nl("job", "set", "rest", "--on", "a2", "--param", "version=9", "--",
          lb.command("rest", VERSION))
    lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
    lb.set("fail-check-a1")
    run = lb.fail("job", "run", "release")
    lb.nl("job", "edit", "canary", "--param", "version=2")
    retry = lb.fail("run", "--retry-failed", run)
    lb.unset("fail-check-a1")
    lb.nl("run", "--retry-failed", retry)
    assert lb.lines() == ["check a1 1"] * 3 + ["rest a2 9"]


def test_a_retry_does_not_replace_a_refused_approval(lb: Balancer) -> None:
    ask = ["--batch", "1", "--pause", "ask"]
    lb.nl("job", "set", "canary", "--on", "a1", *ask, "--", lb.command("canary"))
    lb.nl("job", "set", "rest", "--on", "a2,a3", *ask, "--", lb.command("rest"))
    lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
    run = start_until_paused(lb, "job", "run", "release")
    for _ in range(2):
        lb.nl("run", "cancel", run)
        assert "pause first" in lb.nl("run", "--retry-failed", run, "--dry-run").stderr
        run = start_until_paused(lb, "run", "--retry-failed", run)
    assert lb.lines() == ["canary a1"]
    lb.nl("run", "resume", run)
    wait_until_paused(lb, run)
    assert lb.lines("rest") == ["rest a2"]
    approve_and_follow(lb, run)
    assert lb.lines("rest") == ["rest a2", "rest a3"]


def test_a_retry_repeats_a_timed_pause_between_steps(lb: Balancer) -> None:
    lb.nl("job", "set", "canary", "--on", "a1", "--batch", "1", "--check", lb.command("check"),
          "--pause", "2s", "--", "true")
    lb.nl("job", "set", "rest", "--on", "a2", "--", "true")
    lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
    lb.set("fail-check-a1")
    run = lb.fail("job", "run", "release")
    lb.unset("fail-check-a1")
    retry = lb.start("run", "--retry-failed", run)
    lb.nl("run", "follow", retry)
    tasks = {task["agent"]: task for task in lb.cluster.json("task", "list", "--run", retry)}
    assert tasks["a2"]["created_ms"] - tasks["a1"]["created_ms"] >= 2000


def test_a_retry_explains_how_to_replace_a_deleted_check_host(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=2) as cluster:
        lb = Balancer(cluster, tmp_path)
        lb.nl("job", "set", "canary", "--on", "a1", "--batch", "1", "--check", lb.command("check"),
              "--", lb.command("canary"))
        lb.nl("job", "set", "rest", "--on", "a2", "--", lb.command("rest"))
        lb.nl("job", "set", "release", "--step", "canary", "--step", "rest")
        lb.set("fail-check-a1")
        run = lb.fail("job", "run", "release")
        lb.nl("agent", "delete", "a1", "--force")
        refusal = lb.nl("run", "--retry-failed", run, code=126).stderr
        assert "--check-on" in refusal and "nodelink job edit" in refusal
        lb.nl("job", "edit", "canary", "--check-on", "a2")
        lb.nl("run", "--retry-failed", run)
        assert lb.lines() == ["canary a1", "check a1", "check a2", "rest a2"]


def test_a_changed_host_is_not_reported_as_not_started(lb: Balancer) -> None:
    lb.nl("job", "set", "deploy", "--on", "a1", "--verify", "true", *NO_LIMITS, "--",
          lb.command("deploy"))
    lb.nl("user", "add", "ci", "--role", "operator")
    token = lb.nl("token", "create", "--user", "ci").stdout.strip()
    lb.set("hold-deploy-a1")
    run = lb.cluster.nl("job", "run", "deploy", "--detach", env={"NODELINK_TOKEN": token})
    lb.wait_for("deploy a1")
    lb.nl("user", "remove", "ci")
    lb.unset("hold-deploy-a1")
    followed = lb.cluster.nl("run", "follow", run.stdout.strip())
    listed = [line for line in lb.nl("failures").stdout.splitlines() if run.stdout.strip() in line]
    for text in (followed.stderr, json.dumps(listed)):
        assert "the command ran" in text and "not started" not in text, text


@pytest.mark.parametrize("cleared", [False, True])
def test_a_retry_finishes_a_late_success_while_it_is_unfinished(tmp_path: Path,
                                                                cleared: bool) -> None:
    with Cluster(nodes=1, agents=5, sets=["disconnect-grace=5s", "leave-orphans=true"]) as c:
        lb = Balancer(c, tmp_path)
        lb.set("hold-deploy-a1")
        run = lb.start("run", "a1,a2", *lb.hooks(), "--verify", lb.command("verify"), "--",
                       lb.command("deploy"))
        lb.wait_for("deploy a1")
        c.wait_task(f"{run}-1", states=["running"])
        c.kill("a1")
        assert c.nl("run", "follow", run).returncode != 0
        refused = c.nl("run", "--retry-failed", run)
        assert refused.returncode != 0 and "a1 is out of service" in refused.stderr, refused
        lb.unset("hold-deploy-a1")
        c.start("a1")
        wait_for("the late result", lambda: c.json("task", "show", f"{run}-1").get("late_result"))
        lb.forget()
        expected = ["drain a2", "deploy a2", "verify a2", "ready a2"]
        if cleared:
            lb.nl("unfinished", "clear", "a1")
        else:
            expected[:0] = ["drain a1", "verify a1", "ready a1"]
        lb.nl("run", "--retry-failed", run)
        assert lb.lines() == expected


def test_the_record_and_the_failed_run_outlive_successful_tasks(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=5, sets=["retention-time=2s", "retention-failed-time=1h"]) as c:
        lb = Balancer(c, tmp_path)
        save_deploy(lb, "--parallel", "1")
        run = fail_on_a3(lb, "job", "run", "deploy")
        success = lb.start("run", "a1,a2", "--batch", "1", "--", "true")
        wait_for("the end of retention", lambda: c.nl("run", "show", success).returncode != 0)
        lb.nl("run", "--retry-failed", run)
        assert lb.lines("drain") == ["drain a3", "drain a4"]


def test_a_retry_of_a_job_with_a_parameter_does_not_repeat_its_command(lb: Balancer) -> None:
    lb.nl("job", "set", "deploy", "--on", "a1", "--param", "version", *lb.hooks(), "--",
          lb.command("deploy", VERSION))
    lb.set("fail-after")
    run = lb.fail("job", "run", "deploy", "version=2")
    lb.unset("fail-after")
    lb.nl("run", "--retry-failed", run)
    assert lb.lines("deploy", "ready") == ["deploy a1 2", "ready a1"]


def test_a_retry_with_a_new_secret_repeats_the_command(lb: Balancer) -> None:
    secret = ["--secret", f"s={lb.folder}/secret"]
    (lb.folder / "secret").write_text("old")
    lb.set("fail-after")
    run = lb.fail("run", "a1", *secret, *lb.hooks(), "--",
                  lb.command("deploy", '"$(cat $NODELINK_SECRETS/s)"'))
    lb.unset("fail-after")
    (lb.folder / "secret").write_text("new")
    lb.nl("run", "--retry-failed", run, *secret)
    assert lb.lines("deploy") == ["deploy a1 old", "deploy a1 new"]


def test_a_retry_warns_of_a_dropped_host_that_is_out_of_service(lb: Balancer) -> None:
    lb.nl("agent", "label", "a2,a3", "pool=blue")
    save_deploy(lb, on="pool=blue")
    run = fail_on_a3(lb, "job", "run", "deploy")
    lb.nl("agent", "label", "a3", "pool=green")
    assert "drops a3, which may still be out" in lb.nl("run", "--retry-failed", run).stderr


def test_a_retry_does_not_undo_a_rollback_that_is_older_than_other_successes(
        tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=5, sets=["retention-time=2s", "retention-failed-time=1h"]) as c:
        lb = Balancer(c, tmp_path)
        save_deploy(lb, "--param", "version=1", "--verify", f"true {VERSION}")
        lb.nl("job", "set", "migrate", "--on", "a1", "--", "true")
        lb.nl("job", "set", "release", "--param", "version", "--step", "migrate",
              "--step", "deploy")
        failed = fail_on_a3(lb, "job", "run", "release", "version=2")
        rollback = lb.start("job", "run", "deploy")
        lb.nl("run", "follow", rollback)
        later = lb.start("run", WEB, "--batch", "2", "--", "true")
        wait_for("the later run to expire", lambda: c.nl("run", "show", later).returncode != 0)
        retry = ["run", "--retry-failed", failed, "--dry-run"]
        assert f"would undo the later run {rollback} on a3" in lb.nl(*retry, code=125).stderr
        preview = lb.nl(*retry, "--overwrite-newer").stderr
        assert f"leaves a1, a2, a4 on the version of the later run {rollback}" in preview
