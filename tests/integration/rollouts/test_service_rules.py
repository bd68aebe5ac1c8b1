"""A deployment protects its service, whichever job or schedule comes next."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from deployments import HOOK_HOST, WEB, Balancer
from harness import Cluster, wait_for
from http_client import Api

VERSION = '"$NODELINK_PARAM_VERSION"'
# A healthy host must pass despite a stall. An unhealthy one fails after 3 s, because its fourth
# attempt would start too late.
VERIFY_TIMEOUT = ["--verify-timeout", "7s"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=5) as c:
        yield c


@pytest.fixture
def lb(cluster: Cluster, tmp_path: Path) -> Iterator[Balancer]:
    yield Balancer(cluster, tmp_path)
    cluster.nl("unfinished", "clear", "*")
    cluster.nl("agent", "resume", WEB)


def job_of(lb: Balancer) -> str:
    """A name for this test alone, because the runs of a job affect each other."""
    return "deploy-" + lb.folder.name[-30:].strip("_")


def verify(lb: Balancer) -> list[str]:
    return ["--verify", lb.command("verify"), *VERIFY_TIMEOUT]


def save_deploy(lb: Balancer, *rules: str, batch: str = "2") -> str:
    lb.nl("job", "set", job_of(lb), "--on", WEB, "--batch", batch, "--param", "version=1",
          *lb.hooks(), *rules, "--", lb.command("deploy", VERSION))
    return job_of(lb)


def break_hosts(lb: Balancer, role: str, *hosts: str, args: tuple[str, ...] = ()) -> str:
    lb.set(*(f"fail-{role}-{host}" for host in hosts))
    run = lb.fail("job", "run", job_of(lb), *args)
    assert lb.out() == sorted(hosts)
    lb.forget()
    return run


def restart(lb: Balancer, *rules: str, code: int = 0, hosts: str = WEB) -> str:
    lb.nl("job", "set", "restart", "--on", WEB, *lb.hooks(), *rules, "--", lb.command("restart"))
    done = lb.nl("job", "run", "restart", hosts, code=code)
    return done.stdout + done.stderr


def unfinished(lb: Balancer) -> list[str]:
    return sorted({host["agent"] for host in lb.cluster.json("unfinished", "list")["hosts"]})


def token_of(lb: Balancer, user: str, role: str) -> dict[str, str]:
    lb.nl("user", "add", user, "--role", role)
    return {"NODELINK_TOKEN": lb.nl("token", "create", "--user", user).stdout.strip()}


# ---- hosts that are out of service count against the batch ----


def test_excluded_hosts_count_against_the_batch(lb: Balancer) -> None:
    job = save_deploy(lb)
    break_hosts(lb, "deploy", "a1", "a2")
    preview = lb.nl("job", "run", job, "a3,a4", "--dry-run").stderr
    assert "2 other hosts are out of service" in preview
    assert "batch 1       a3\nbatch 2       a4\n" in preview
    over_http = Api(lb.cluster, "n1").ask(
        "POST", "/v1/runs?dry-run=true", {"selection": "a3,a4", "spec": {"job": job}}).json()
    assert over_http["plan"]["unavailable"] == 2

    done = lb.nl("job", "run", job, "a3,a4", "--strict")
    assert lb.lines("drain", "ready") == ["drain a3", "ready a3", "drain a4", "ready a4"]
    assert "does not select these unfinished hosts" in done.stderr


def test_a_run_tells_why_its_batch_is_smaller(lb: Balancer) -> None:
    job = save_deploy(lb, "--stop-after", "100%")
    lb.set("fail-deploy-a1", "hold-deploy-a3")
    client = lb.cluster.spawn("job", "run", job, text=True)
    lb.wait_for("deploy a3 1")
    run = lb.cluster.json("run", "list")[0]
    assert run["reduced_from"] == 2
    assert "batch 2 has fewer than 2 hosts" in lb.nl("run", "show", run["id"]).stdout
    assert any("batches are smaller than planned" in line for line in client.stderr)
    lb.unset("hold-deploy-a3")
    client.communicate(timeout=30)
    assert lb.lines("drain") == ["drain a1 a2", "drain a3", "drain a4"]


def test_another_job_counts_the_drained_host(lb: Balancer) -> None:
    save_deploy(lb)
    break_hosts(lb, "deploy", "a1")
    assert "out of service: a1" in restart(lb, "--batch", "3", hosts="a2,a3,a4")
    assert lb.lines("drain") == ["drain a2 a3", "drain a4"]


def test_an_active_run_counts_too(lb: Balancer) -> None:
    job = save_deploy(lb)
    lb.set("hold-deploy-a1")
    run = lb.start("job", "run", job, "a1")
    lb.wait_for("deploy a1 1")
    restart(lb, "--batch", "2", hosts="a3,a4")
    lb.unset("hold-deploy-a1")
    lb.nl("run", "follow", run)
    assert lb.lines("drain") == ["drain a1", "drain a3", "drain a4"]


def test_a_paused_host_counts_and_does_not_stop_the_run(lb: Balancer) -> None:
    job = save_deploy(lb)
    break_hosts(lb, "deploy", "a1")
    lb.nl("agent", "pause", "a1")
    run = lb.fail("job", "run", job)
    assert lb.lines("drain") == ["drain a2", "drain a3", "drain a4"]
    assert lb.cluster.json("run", "show", run)["verdict"] == "partial"
    assert unfinished(lb) == lb.out() == ["a1"]


def test_draining_the_last_host_is_refused(lb: Balancer) -> None:
    job = save_deploy(lb, batch="3")
    break_hosts(lb, "deploy", "a1", "a2", "a3")
    assert "[last-host]" in lb.nl("job", "run", job, "a4", "--dry-run", code=125).stderr
    assert "drains a4, the last host" in lb.nl("job", "run", job, "a4", code=2).stderr
    reply = Api(lb.cluster, "n1").ask("POST", "/v1/runs", {"selection": "a4", "spec": {"job": job}})
    assert reply.status == 400 and "[last-host]" in json.dumps(reply.json())
    assert lb.lines() == []
    quiet = lb.nl("job", "run", job, "a4", "--strict", "--no-warn", "last-host")
    assert "last-host" not in quiet.stderr

    lb.unset("fail-deploy-a1")
    lb.nl("job", "run", job, "a1", "--strict")
    lb.nl("job", "run", job, "a4", "--strict")


def test_a_restart_that_cannot_return_the_others_drains_the_last_host(lb: Balancer) -> None:
    save_deploy(lb, batch="3")
    break_hosts(lb, "deploy", "a1", "a2", "a3")
    lb.nl("job", "set", "restart", "--on", WEB, *lb.hooks(), "--", "true")
    assert "drains a4, the last host" in lb.nl("job", "run", "restart", code=2).stderr


def test_deploying_host_by_host_is_no_mistake(lb: Balancer) -> None:
    lb.set("fail-deploy-a1")
    lb.fail("run", "a1", *lb.hooks(), "--", lb.command("deploy"))
    lb.nl("run", "a2", "--strict", *lb.hooks(), "--", lb.command("deploy"))


def test_one_selected_host_is_not_the_last_one(lb: Balancer) -> None:
    lb.set("fail-deploy-a1")
    lb.fail("run", WEB, *lb.hooks(), "--", lb.command("deploy"))
    lb.nl("run", "a4", "--strict", *lb.hooks(), "--", lb.command("deploy"))


# ---- only a good host returns ----


def test_a_restart_repeats_the_failed_check(lb: Balancer) -> None:
    save_deploy(lb, *verify(lb))
    break_hosts(lb, "verify", "a1")
    text = restart(lb, code=1)
    assert "still fails the health check of another deployment (task " in text
    assert "-1-recheck)" in text
    assert lb.lines("restart") == [f"restart a{n}" for n in (1, 2, 3, 4)]
    assert unfinished(lb) == lb.out() == ["a1"]
    restart(lb, code=1)
    assert lb.out() == ["a1"]

    lb.unset("fail-verify-a1")
    lb.forget()
    restart(lb)
    assert lb.lines()[:4] == ["drain a1", "restart a1", "verify a1", "ready a1"]
    assert lb.lines("verify") == ["verify a1"] and unfinished(lb) == lb.out() == []


def test_a_weaker_check_is_not_enough(lb: Balancer) -> None:
    save_deploy(lb, *verify(lb))
    break_hosts(lb, "verify", "a1")
    restart(lb, "--verify", "true", code=1)
    assert lb.out() == ["a1"]


def test_the_recheck_keeps_its_parameters(lb: Balancer) -> None:
    save_deploy(lb, "--verify", lb.command("verify", VERSION), *VERIFY_TIMEOUT)
    break_hosts(lb, "verify", "a1", args=("version=7",))
    lb.unset("fail-verify-a1")
    restart(lb, "--param", "version=other", "--check", f"true {VERSION}")
    assert lb.lines("verify") == ["verify a1 7"]


def test_a_command_line_with_the_same_hooks_repeats_the_check(lb: Balancer) -> None:
    lb.set("fail-verify-a1")
    failed = lb.fail("run", WEB, *lb.hooks(), *verify(lb), "--", "true")
    again = lb.fail("run", "a1", *lb.hooks(), "--", "echo restart")
    lb.nl("run", "--retry-failed", again, code=1)
    assert lb.out() == ["a1"]
    lb.nl("run", "--retry-failed", failed, "--unset", "verify")
    assert unfinished(lb) == lb.out() == []


def test_a_half_updated_host_needs_a_repair(lb: Balancer) -> None:
    job = save_deploy(lb)
    break_hosts(lb, "deploy", "a1")
    text = restart(lb, code=1)
    assert "Another deployment has left these hosts unfinished: a1." in text
    assert "--retry-failed" not in text
    lb.set("fail-restart-a1")
    restart(lb, code=1)
    assert lb.out() == ["a1"]
    lb.unset("fail-deploy-a1")
    lb.nl("job", "run", job)
    assert unfinished(lb) == lb.out() == []


def test_a_verified_host_returns_with_any_job(lb: Balancer) -> None:
    job = save_deploy(lb, *verify(lb))
    lb.set("fail-after")
    lb.fail("job", "run", job)
    lb.unset("fail-after")
    lb.forget()
    restart(lb)
    assert lb.lines("verify") == [] and unfinished(lb) == lb.out() == []


def test_the_recheck_has_only_the_rights_of_its_author(lb: Balancer) -> None:
    job = save_deploy(lb, *verify(lb))
    lb.set("fail-verify-a1")
    assert lb.cluster.nl("job", "run", job, env=token_of(lb, "ann", "operator")).returncode == 1
    task = restart(lb, code=1).split("(task ")[1].split(")")[0]
    assert lb.cluster.task(task)["submitted_by"] == "ann"

    lb.nl("user", "remove", "ann")
    lb.unset("fail-verify-a1")
    lb.forget()
    assert "kept out of service" in restart(lb, code=1)
    assert lb.lines("verify") == [] and lb.out() == ["a1"] and len(lb.lines("restart")) == 4


def test_an_earlier_step_leaves_the_host_to_the_step_that_broke_it(lb: Balancer) -> None:
    job = save_deploy(lb, *verify(lb))
    lb.nl("job", "set", "configure", "--on", WEB, *lb.hooks(), "--", lb.command("configure"))
    lb.nl("job", "set", "both", "--step", "configure", "--step", job)
    break_hosts(lb, "verify", "a1")
    lb.unset("fail-verify-a1")
    lb.nl("job", "run", "both")
    assert [line for line in lb.lines() if "a1" in line] == [
        "drain a1", "configure a1", "drain a1", "deploy a1 1", "verify a1", "ready a1"]
    assert unfinished(lb) == lb.out() == []


def test_each_pool_has_its_own_record(lb: Balancer) -> None:
    hook = 'true "$NODELINK_PARAM_POOL"'
    lb.nl("job", "set", "pools", "--on", "a1", "--param", "pool=blue", "--param", "version=1",
          "--hooks-on", HOOK_HOST, "--before", hook, "--after", f"{hook} {VERSION}",
          "--", lb.command("deploy"))
    lb.set("fail-deploy-a1")
    lb.fail("job", "run", "pools")
    lb.unset("fail-deploy-a1")
    lb.nl("job", "run", "pools", "pool=green")
    assert unfinished(lb) == ["a1"]
    lb.nl("job", "run", "pools", "pool=blue", "version=2")
    assert unfinished(lb) == []


def test_a_broken_host_is_chosen_last(lb: Balancer) -> None:
    save_deploy(lb)
    break_hosts(lb, "deploy", "a1")
    lb.nl("run", WEB, "--pick", "1", "--", lb.command("migrate"))
    lb.nl("run", "a1,a2", "--batch", "1", "--check", lb.command("check"), "--", "true")
    lb.nl("agent", "pause", "a2")
    lb.nl("run", "a1,a2", "--pick", "1", "--", lb.command("migrate"))
    assert lb.lines() == ["migrate a2", "check a2", "migrate a1"]


# ---- older never replaces newer ----


def test_a_retry_does_not_undo_a_later_run(lb: Balancer) -> None:
    job, api = save_deploy(lb), Api(lb.cluster, "n1")
    old = break_hosts(lb, "deploy", "a3", args=("version=2",))
    lb.unset("fail-deploy-a3")
    newer = lb.start("job", "run", job, "version=3")
    lb.nl("run", "follow", newer)
    lb.forget()

    refusal = f"would undo the later run {newer} on a3"
    assert refusal in lb.nl("run", "--retry-failed", old, code=125).stderr
    assert refusal in lb.nl("run", "--retry-failed", old, "--dry-run", code=125).stderr
    for query in ("", "?dry-run=true"):
        reply = api.ask("POST", f"/v1/runs/{old}/retry{query}")
        assert reply.status == 400 and refusal in json.dumps(reply.json())
    assert lb.lines() == []

    left = f"leaves a1, a2, a4 on the version of the later run {newer}"
    preview = api.ask("POST", f"/v1/runs/{old}/retry?dry-run=true&overwrite-newer=true").json()
    assert [(w["rule"], left in w["text"]) for w in preview["warnings"]] == [
        ("mixed-versions", True)]
    assert left in lb.nl("run", "--retry-failed", old, "--overwrite-newer", "--strict").stderr
    assert lb.lines("deploy") == ["deploy a3 2"]


def test_a_retry_does_not_undo_a_run_that_its_user_cannot_see(lb: Balancer) -> None:
    job = save_deploy(lb)
    lb.nl("role", "add", "job-only", "--verb", "run", "--job", job)
    env = token_of(lb, "pipeline", "job-only")
    lb.set("fail-deploy-a3")
    old = lb.cluster.nl("job", "run", job, "version=2", "--detach", env=env).stdout.strip()
    lb.nl("run", "follow", old, code=1)
    lb.unset("fail-deploy-a3")
    lb.nl("job", "run", job, "version=3")
    lb.forget()

    retry = lb.cluster.nl("run", "--retry-failed", old, env=env)
    assert retry.returncode == 125 and "would undo a later run on a3" in retry.stderr
    assert lb.lines() == []


def test_a_later_run_of_the_same_version_does_not_refuse_a_retry(lb: Balancer) -> None:
    job = save_deploy(lb)
    old = break_hosts(lb, "deploy", "a3")
    lb.unset("fail-deploy-a3")
    lb.nl("job", "run", job, "version=3")
    lb.nl("job", "run", job, "version=1")
    lb.nl("schedule", "add", "nightly", WEB, "--every", "24h", *lb.hooks(), "--", "true")
    lb.nl("run", "follow", lb.nl("schedule", "run-now", "nightly").stdout.strip())
    lb.nl("schedule", "remove", "nightly")
    assert "warning" not in lb.nl("run", "--retry-failed", old).stderr


def test_a_retry_warns_of_a_rollback_job_and_of_other_hosts(lb: Balancer) -> None:
    job = save_deploy(lb)
    old = break_hosts(lb, "deploy", "a3", args=("a3",))
    restart(lb, "--verify", "true")
    preview = ["run", "--retry-failed", old, "--dry-run", "--strict"]
    assert "undoes it if it was a rollback" in lb.nl(*preview).stderr
    lb.nl("job", "run", job, "a1", "version=3")
    assert "leaves a1 on the version" in lb.nl(*preview).stderr


def test_a_retry_does_not_bring_back_an_old_secret(lb: Balancer) -> None:
    (lb.folder / "password").write_text("first-value")
    rotate = ["run", WEB, "--lock", "rotate", "--secret", f"P={lb.folder}/password", "--",
              lb.command("rotate")]
    lb.set("fail-rotate-a2")
    old = lb.fail(*rotate)
    lb.unset("fail-rotate-a2")
    (lb.folder / "password").write_text("second-value")
    lb.nl(*rotate)
    assert "would undo" in lb.nl("run", "--retry-failed", old, code=125).stderr


def test_expired_history_does_not_hide_a_later_run(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=2, sets=["retention-time=1s"]) as c:
        lb = Balancer(c, tmp_path)
        lb.nl("job", "set", "plain", "--param", "version", "--", lb.command("deploy", VERSION))
        rollout = ["job", "run", "plain", "a1,a2", "--batch", "1"]

        def let_expire(*args: str) -> None:
            task = lb.start(*args)
            wait_for("an expired task", lambda: c.nl("task", "show", task).returncode != 0)

        lb.set("fail-deploy-a2")
        old = lb.fail(*rollout, "version=2")
        lb.unset("fail-deploy-a2")
        let_expire("job", "run", "plain", "a2", "version=3")
        assert "have expired" in lb.nl("run", "--retry-failed", old, "--dry-run").stderr
        lb.nl("job", "run", "plain", "a1", "--batch", "1", "version=4")
        lb.nl(*rollout, "version=5")
        let_expire("run", "a1", "--", "true")
        assert "would undo" in lb.nl("run", "--retry-failed", old, code=125).stderr


@pytest.mark.parametrize("kind", ["hooks", "lock"])
def test_a_command_line_is_protected_too(lb: Balancer, kind: str) -> None:
    rules = lb.hooks() if kind == "hooks" else ["--lock", "plain"]
    lb.set("fail-deploy-a4")
    old = lb.fail("run", WEB, *rules, "--", lb.command("deploy", "2"))
    lb.unset("fail-deploy-a4")
    lb.nl("run", WEB, *rules, "--", lb.command("deploy", "3"))
    assert "would undo" in lb.nl("run", "--retry-failed", old, code=125).stderr


def test_a_single_task_of_the_job_is_protected(lb: Balancer) -> None:
    lb.nl("job", "set", "plain", "--param", "version", "--", lb.command("deploy", VERSION))
    lb.set("fail-deploy-a2")
    old = lb.fail("job", "run", "plain", "a1,a2", "--batch", "1", "version=2")
    lb.unset("fail-deploy-a2")
    lb.nl("job", "run", "plain", "a2", "version=3")
    assert "would undo a later run on a2" in lb.nl("run", "--retry-failed", old, code=125).stderr


def test_a_lost_migration_puts_its_lock_in_doubt(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=2, sets=["disconnect-grace=2s", "unreachable-after=1s"]) as c:
        lb = Balancer(c, tmp_path)
        migrate = ["run", "a1,a2", "--pick", "1", "--lock", "db"]
        lb.set("hold-migrate-a1")
        first = lb.start(*migrate, "--", lb.command("migrate"))
        lb.wait_for("migrate a1")
        c.kill("a1")
        wait_for("the end of the run", lambda: c.json("run", "show", first)["finished_ms"])
        refused = lb.nl(*migrate, "--", "true", code=2).stderr
        assert f"run {first} may still be running on a1" in refused and "[lock-in-doubt]" in refused
        lb.nl("run", "a2", "--lock", "other", "--strict", "--", "true")
        lb.nl("run", "cancel", first)
        lb.nl(*migrate, "--", "true")
        lb.unset("hold-migrate-a1")
        c.start("a1")
