"""Saved jobs with secrets, and the effects that `set` and `edit` report."""

import json
import pathlib
from collections.abc import Iterator
from typing import Any

import pytest
from definitions import EMPTY, apply, do, login, refused, send, told
from harness import DISTANT_CRON, Cluster, stubs, wait_for
from http_client import Api

DB = '"$NODELINK_SECRETS/db"'
V = '"$NODELINK_PARAM_V"'
SECRET = ["--secret", "db=-"]
YEARLY = ["--cron", DISTANT_CRON]


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


@pytest.fixture
def c(node: Cluster) -> Iterator[Cluster]:
    yield node
    apply(node, EMPTY, "--prune")


def finish(c: Cluster, run: str) -> str:
    wait_for("the end of the run", lambda: c.json("run", "show", run.strip())["finished_ms"])
    return run.strip()


def take_lines(path: pathlib.Path) -> list[str]:
    lines = sorted(path.read_text().splitlines())
    path.unlink()
    return lines


def test_every_start_gets_the_current_secret(c: Cluster, tmp_path: pathlib.Path) -> None:
    log, ok = tmp_path / "log", tmp_path / "ok"
    do(c, "job", "set", "j", "--on", "a1", "-p", "v=d", *SECRET, "--env", "A=b",
       "--verify", f"echo verify {V} $(cat {DB}) >>{log}",
       "--", f"test -e {ok} && echo {V} $(cat {DB}) >>{log}", input="one")
    do(c, "job", "set", "all", "-p", "v", "--step", "j")
    do(c, "schedule", "add", "s", "a1", *YEARLY, "--job", "j", "-p", "v=s")
    do(c, "role", "add", "r", "--verb", "run", "--job", "j,all")
    do(c, "user", "add", "ann", "--role", "r")
    ann = login(c, "ann")
    failed = finish(c, do(c, "job", "run", "j", "v=old", "--detach", **ann))
    ok.touch()
    do(c, "job", "run", "j", **ann)
    assert take_lines(log) == ["d one", "verify d one"]
    assert "has no copy" not in told(c, "job", "show", "j", **ann)

    rotate = ["secret", "rotate", "db", "-"]
    assert "not allowed" in told(c, *rotate, "--job", "j", input="x", code=1, **ann)
    rotated = c.json(*rotate, "--schedule", "s", input="two")
    assert rotated["schedules"] == []
    assert [x["field"] for x in rotated["jobs"][0]["changes"]] == ["secrets", "verify.secrets"]
    assert "would undo the later run" in told(c, "run", "--retry-failed", failed, code=125, **ann)
    do(c, "run", "--retry-failed", failed, "--overwrite-newer", **ann)
    assert take_lines(log) == ["old two", "verify old two"]
    finish(c, do(c, "schedule", "run-now", "s"))
    assert take_lines(log) == ["s two", "verify s two"]

    do(c, *rotate, "--job", "all", input="three")
    assert apply(c, do(c, "export")) == []
    do(c, "job", "edit", "j", "--timeout", "1h")
    do(c, "job", "run", "all", "v=1.2", **ann)
    assert take_lines(log) == ["1.2 three", "verify 1.2 three"]
    for job in ("j", "all"):
        assert "has secrets, so v" in told(c, "job", "run", job, "v=a/b", code=125, **ann)


def test_edits_keep_or_name_the_secrets(c: Cluster) -> None:
    assert "--on" in told(c, "job", "set", "j", *SECRET, "--", "true", input="x", code=2)
    do(c, "job", "set", "j", "--on", "a1", *SECRET, "--", f"cat {DB}", input="one")
    do(c, "schedule", "add", "s", "a*", *YEARLY, "--job", "j")
    assert do(c, "job", "run", "j") == "one"
    assert "job edit --secret" in told(c, "job", "edit", "j", "--", "id", code=1)
    assert "job edit j --secret" in told(c, "schedule", "edit", "s", *SECRET, input="x", code=2)
    widen = ["job", "edit", "j", "--on", "a*", "--verify", f"test -s {DB}"]
    assert "verify command gets no copy" in told(c, *widen, code=1)
    said = told(c, *widen, "--no-warn", "missing-secrets")
    assert said.count("cannot decrypt its secrets: a2") == 1
    assert "verify command gets no copy" in said
    assert c.json("job", "show", "j")["hosts_without_secrets"] == ["a2"]
    assert "secrets       db\nnote          a2 has no copy" in do(c, "job", "show", "j")

    do(c, "job", "edit", "j", *SECRET, "--batch", "1", "--", f"grep two {DB}", input="two")
    do(c, "job", "run", "j")
    shown = do(c, "schedule", "show", "s")
    assert "grep two" in shown and "batches       1" in shown and "stop after    1" in shown
    assert "no copy" not in shown

    export = do(c, "export", "jobs", "schedules")
    assert "lose its stored secrets: db" in told(c, "job", "edit", "j", "--unset", "secrets")
    apply(c, EMPTY, "--prune")
    assert "job set --secret" in refused(c, export)
    done = send(c, export, "--skip-incomplete")
    assert done.returncode == 0, done.stderr
    assert "job j is skipped" in done.stderr and "schedule s is skipped" in done.stderr

    do(c, "schedule", "add", "own", "a1", *YEARLY, *SECRET, "--", "true", input="x")
    assert "gets no copy" in told(c, "schedule", "edit", "own", "--verify", "true")


def test_a_run_keeps_its_defaults_and_a_schedule_follows_them(
    c: Cluster, tmp_path: pathlib.Path
) -> None:
    log = tmp_path / "log"
    do(c, "job", "set", "j", "--on", "a*", "-p", "v=old", *SECRET, "--", f"echo {V} >>{log}",
       input="x")
    do(c, "schedule", "add", "s", "a1", *YEARLY, "--job", "j")
    run = do(c, "job", "run", "j", "--batch", "1", "--pause", "ask", "--detach").strip()
    wait_for("the pause", lambda: c.json("run", "show", run)["state"] == "paused")
    do(c, "job", "edit", "j", "-p", "v=new")
    do(c, "run", "resume", run)
    finish(c, run)
    assert take_lines(log) == ["old", "old"]
    finish(c, do(c, "schedule", "run-now", "s"))
    assert take_lines(log) == ["new"]


def test_a_parameter_cannot_select_the_program(c: Cluster) -> None:
    def save(*args: str, code: int = 1, **options: Any) -> str:
        return told(c, "job", "set", "j", "--on", "a1", *args, code=code, **options)

    assert f"reads {V}" in save(*SECRET, "--choice", "v=a,b", "--", "echo", "{v}", input="x")
    assert "could select" in save(*SECRET, "-p", "v", "--", f"{V} {DB}", input="x")
    assert "in verify" in save(*SECRET, "-p", "v", "--verify", f"eval {V}", "--no-warn",
                               "parameter-as-code", "--", "id", input="x")
    save("-p", "v", "--", "-", input=f"#!/bin/bash\n{V} x\n", code=0)
    assert "could select" in told(c, "job", "edit", "j", *SECRET, input="x", code=1)
    save(*SECRET, "--choice", "v=/bin/cat", "--", f"{V} {DB}", input="x", code=0)
    assert do(c, "job", "run", "j", "v=/bin/cat") == "x"


def test_a_sealed_command_gets_no_parameters_of_another_job(
    c: Cluster, tmp_path: pathlib.Path
) -> None:
    log = tmp_path / "log"
    do(c, "job", "set", "j", "--on", "a1", "--choice", "v=a", *SECRET,
       "--", f'echo "${{NODELINK_PARAM_V:-unset}}" >>{log}', input="x")
    do(c, "job", "set", "other", "-p", "v", "--", "echo", "{v}")
    messages = stubs()["control"]
    control, channel = c.stub("n1")
    with channel:
        sealed = control.ListJobs(messages.ListJobsRequest(name="j")).jobs[0].spec
        spec = {"job": "other", "job_parameters": [{"key": "v", "value": "free"}]}
        plan = {"agents": ["a1"], "spec": spec, "verify": sealed}
        control.CreateExtendedRun(messages.CreateRunRequest(run_id="copied", plan=plan))
    finish(c, "copied")
    assert set(take_lines(log)) == {"unset"}


def test_lost_implied_rules_are_reported_once(c: Cluster) -> None:
    stop, batch = "will no longer stop when a host fails", "will run on more hosts at once"
    job = {"name": "j", "cmd": "true", "selection": "a*"}
    apply(c, {"jobs": [job | {"before": {"cmd": "true", "agent": "a1"}}]})
    do(c, "schedule", "add", "of-job", "a1", *YEARLY, "--job", "j")
    assert refused(c, {"jobs": [job]}).count("[lost-limit]") == 2
    assert "[lost-limit]" in told(c, "job", "edit", "j", "--unset", "before", code=1)
    assert Api(c, "n1").ask("PUT", "/v1/jobs/j", job).status == 400
    meant = ["--no-warn", "lost-limit", "--dry-run"]
    warnings = json.loads(send(c, {"jobs": [job]}, *meant, "-o", "json").stdout)["warnings"]
    assert len(warnings) == 2 and stop in warnings[0] and batch in warnings[1]
    notes = [f"Note: {text}" for text in warnings]
    assert c.json("job", "edit", "j", "--unset", "before", *meant)["notes"] == notes
    kept = ["--unset", "before", "--batch", "1", "--stop-after", "1", "--dry-run"]
    assert c.json("job", "edit", "j", *kept)["notes"] == []
    reply = Api(c, "n1").ask("PUT", "/v1/jobs/j", job | {"no_warn": ["lost-limit"]})
    assert reply.json()["notes"] == notes

    add = ["schedule", "set", "s", "a*", *YEARLY]
    do(c, *add, "--verify", "true", "--", "true")
    said = told(c, *add, "--", "true")
    assert said.count(f"schedule s {stop}") == 1 and batch not in said


def test_set_and_edit_report_hosts_and_permissions(c: Cluster) -> None:
    apply(c, {"groups": [{"name": "g", "selection": "a1"}],
              "jobs": [{"name": "j", "cmd": "true", "selection": "@g"}],
              "roles": [{"name": "r", "verbs": ["view"]}],
              "users": [{"name": "ann", "roles": ["r"]}]})
    assert c.json("group", "set", "g", "a2")["notes"] == [
        "Effect: job j gains 1 host: a2", "Effect: job j loses 1 host: a1"]
    assert "user ann gains cancel" in told(c, "role", "edit", "r", "--verb", "view,cancel")


def test_a_changed_step_names_the_job_that_breaks(c: Cluster) -> None:
    step = {"name": "step", "cmd": "true", "selection": "a1"}
    outer = {"name": "all", "steps": ["step"]}
    with_v = {"parameters": [{"name": "v"}]}
    apply(c, {"jobs": [outer, step]})
    changed = step | with_v | {"cmd": f"echo {V}"}
    assert "job all would fail: step step needs the parameter v" in refused(c, {"jobs": [changed]})
    assert "no job has that name" in refused(c, {"jobs": [outer]}, "--prune")
    assert "no job has that name" in refused(c, {"jobs": [outer | {"steps": ["other"]}]})
    said = told(c, "job", "edit", "step", "-p", "v", "--dry-run", "--", f"echo {V}", code=1)
    assert said.count("job all would fail") == 1
    apply(c, {"jobs": [outer | with_v, changed]})
    assert "job all would fail" in told(c, "job", "remove", "step", code=1)
