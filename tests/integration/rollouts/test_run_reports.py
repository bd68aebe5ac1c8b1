"""What the summary, the JSON report and the logs of a rollout tell about its hosts."""

import re

import pytest
from harness import Cluster, wait_for, with_enough_time
from rollout_fleet import Fleet


@pytest.fixture(scope="module", name="cluster")
def shared_cluster():
    with Cluster(nodes=1, agents=4) as cluster:
        yield cluster


@pytest.fixture(name="f")
def fleet(cluster, tmp_path):
    yield Fleet(cluster, tmp_path)
    cluster.nl("unfinished", "clear", "*")


def results(report):
    return [(task["outcome"], task["state"], task["exit_code"]) for task in report["tasks"]]


def test_a_continued_host_has_a_state_and_an_exit_code(f):
    broken = f.breaks("in", "a4")
    run = f.ends(1, "run", "a1", "--batch", "1", *f.hooks(), "--", "true")["run"]
    broken.unlink()
    retry = f.retry(0, run)
    assert retry["tasks"][0]["id"] is None
    for report in (retry, f.ends(0, "run", "follow", retry["run"])):
        assert results(report) == [("completed", "completed", 0)]
    groups = f.api.get(f"/v1/runs/{retry['run']}/results").json()["groups"]
    assert [(group["state"], group["exit_code"]) for group in groups] == [("succeeded", 0)]


def test_a_host_that_needs_no_reboot_has_them_too(f):
    report = f.ends(0, "run", "a1", "--reboot-if", "false", "--", "true")
    assert results(report) == [("completed", "completed", 0)]


def test_a_host_that_did_not_start_has_neither(f):
    report = f.ends(1, "run", "a1,a2", "--batch", "1", "--stop-after", "1", "--", "false")
    assert results(report) == [("failed", "failed", 1), ("not_started", None, None)]


def test_a_host_whose_task_was_pruned_has_them_too(tmp_path):
    with Cluster(nodes=1, agents=2, sets=["retention-count=1"]) as cluster:
        f = Fleet(cluster, tmp_path)
        run = f.ends(0, "run", "--all", "--batch", "1", "--", "true")["run"]
        f.ok("run", "a1", "--", "true")
        wait_for("pruning", lambda: f.nl("task", "show", f"{run}-1").returncode != 0)
        pruned = results(f.ends(1, "run", "follow", run))
        assert pruned[0] == ("incomplete", "completed", 0)
        assert pruned[1] in (pruned[0], ("completed", "completed", 0))
        logs = f.nl("logs", run)
        assert logs.returncode == 1 and "tasks have expired" in logs.stderr


def test_logs_prints_the_tasks_in_the_order_of_their_start(f):
    run = f.ends(0, "run", "a1,a2", "--batch", "1", "--hooks-on", "a4", "--before", "echo before",
                 "--after", "echo after", "--verify", "echo verify", "--", "echo command")["run"]
    words = [line.split()[-1] for line in f.ok("logs", run).splitlines()]
    assert words == ["before", "command", "verify", "after"] * 2


def test_a_failed_verify_suggests_its_output_and_a_rollback(f):
    flags = ["run", "a1,a2", "--batch", "1", "--verify", "echo unwell; false",
             "--verify-timeout"]

    def suggested_output(said):
        return f.nl("logs", re.search(r"Next: .* nodelink logs (\S+)", said)[1])

    said = with_enough_time(lambda limit: f.refused(*flags, limit, "--", "true"),
                            lambda said: suggested_output(said).stdout)
    assert "roll back" in said and "--retry-failed" in said
    logs = suggested_output(said)
    assert logs.returncode == 0 and "unwell" in logs.stdout, logs
    said = f.refused(*flags, "1s", "--", "false")
    assert "Next: fix the cause" in said and "roll back" not in said
