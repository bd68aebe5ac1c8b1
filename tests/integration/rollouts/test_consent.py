"""A start or a resume applies only to the plan or the pause that was shown, and only once. A job
shows its results."""

import json
import pathlib
import re
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from harness import Cluster, new_id, wait_for
from http_client import Api
from mock_node import MockNode


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3) as c:
        yield c


@pytest.fixture(scope="module")
def api(cluster: Cluster) -> Api:
    return Api(cluster, "n1")


def ok(cluster: Cluster, *args: Any, **kw: Any) -> str:
    done = cluster.nl(*args, **kw)
    assert done.returncode == 0, done.stderr
    return str(done.stdout).strip()


def reaches(api: Api, run: str, **wanted: Any) -> Any:
    def shown() -> Any:
        record = api.get(f"/v1/runs/{run}").json()
        return record if wanted.items() <= record.items() else None

    return wait_for(f"run {run} has {wanted}", shown)


def canary(cluster: Cluster, api: Api) -> str:
    run = ok(cluster, "run", "--all", "--batch", 1, "--pause", "ask", "-d", "--", "true")
    reaches(api, run, pause=1, awaits_approval=True)
    return run


def digest_of(cluster: Cluster, *args: Any, **kw: Any) -> str:
    done = cluster.nl(*args, **kw)
    assert done.returncode == 0, done.stderr
    return "".join(re.findall(r"^plan digest +(\w+)$", done.stderr, re.M))


def assert_plan_changed(reply: Any) -> None:
    assert reply.status == 409 and b"differ from the preview" in reply.body, reply.body


# ---- resuming


def test_a_numbered_resume_ends_only_its_pause(cluster: Cluster, api: Api) -> None:
    run = canary(cluster, api)
    resume = f"/v1/runs/{run}/resume?if-pause="
    assert [api.ask("POST", resume + n).status for n in ("2", "0", "")] == [409, 400, 400]
    assert [r["id"] for r in api.get("/v1/runs?active=true").json()["runs"]] == [run]
    assert api.ask("POST", resume + "1").json()["changed"]
    reaches(api, run, pause=2, batch=2)
    assert not api.ask("POST", resume + "1").json()["changed"]
    assert "already left that pause" in ok(cluster, "run", "resume", run, "--if-pause", 1)
    assert cluster.nl("run", "resume", run, "--if-pause", "").returncode == 2
    assert api.get(f"/v1/runs/{run}").json()["agents"]["waiting"] == 1

    assert f"nodelink run resume {run} --if-pause 2\n" in ok(cluster, "run", "show", run)
    with cluster.spawn("run", "follow", run) as follower:
        notice = next(line for line in follower.stderr if "is paused" in str(line))
        ok(cluster, "run", "resume", run, "--if-pause", 2)
        follower.communicate(timeout=120)
    assert f"nodelink run resume {run} --if-pause 2" in str(notice)
    reaches(api, run, state="completed", pause=0, awaits_approval=False)
    assert not api.ask("POST", resume + "2").json()["changed"]
    assert api.get("/v1/runs?active=true").json()["runs"] == []


class ForgetfulNode(MockNode):
    """Loses the reply to the first ChangeRun, after the run has reached its next pause."""

    def __init__(self, cluster: Cluster, api: Api, run: str) -> None:
        super().__init__(cluster)
        self.wait_for_next_pause = lambda: reaches(api, run, state="paused", batch=2)
        self.changes = 0

    def pass_on(self, reply: bytes, context: Any) -> bytes:
        self.changes += 1
        if self.changes == 1:
            self.wait_for_next_pause()
            context.abort(grpc.StatusCode.UNAVAILABLE, "Socket closed")
        return reply

    def service(self, details: Any) -> Any:
        handler = super().service(details)
        if not details.method.endswith("/ChangeRun"):
            return handler
        return grpc.stream_stream_rpc_method_handler(lambda requests, context: (
            self.pass_on(reply, context) for reply in handler.stream_stream(requests, context)))


def test_a_plain_resume_approves_one_batch_after_a_lost_reply(cluster: Cluster, api: Api) -> None:
    run = canary(cluster, api)
    with ForgetfulNode(cluster, api, run) as node:
        ok(cluster, "--timeout", "2m", "run", "resume", run, *node.flags)
    shown = api.get(f"/v1/runs/{run}").json()
    assert node.changes >= 2 and (shown["state"], shown["batch"]) == ("paused", 2)
    ok(cluster, "run", "cancel", run)


# ---- starting


def test_http_starts_only_the_previewed_plan(cluster: Cluster, api: Api) -> None:
    def define(*flags: Any, command: str = "false") -> None:
        ok(cluster, "job", "set", "web", "--on", "a*", "--batch", 1, *flags, "--", command)

    def digest(path: str, body: Any = None) -> str:
        return str(api.ask("POST", f"{path}&dry-run=true", body).json()["plan_digest"])

    ok(cluster, "group", "set", "some", "a1")
    define()
    run = new_id("r")
    body = {"id": run, "selection": "@some", "spec": {"job": "web"}}
    start = f"/v1/runs?if-plan={digest('/v1/runs?strict=false', body)}"
    for change in (lambda: define(command="true"), lambda: define("--stop-after", 1),
                   lambda: define("--env", "A=b"),
                   lambda: ok(cluster, "group", "set", "some", "a[1-2]")):
        change()
        assert_plan_changed(api.ask("POST", start, body))
        define()
    assert api.get(f"/v1/runs/{run}").status == 404
    assert api.ask("POST", "/v1/runs?if-plan=", body).status == 400

    ok(cluster, "group", "set", "some", "a1")
    traced = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
    assert api.ask("POST", start, body, traced).status == 201
    ok(cluster, "group", "set", "some", "a[1-2]")
    assert api.ask("POST", start, body).status == 200  # a repeat, as after a lost reply
    reaches(api, run, state="failed")

    retry = f"/v1/runs/{run}/retry?id={run}.again"
    before = digest(retry)
    define(command="true")
    assert_plan_changed(api.ask("POST", f"{retry}&if-plan={before}"))
    assert api.ask("POST", f"{retry}&if-plan={digest(retry)}").status == 201
    reaches(api, f"{run}.again", state="completed")

    ok(cluster, "schedule", "add", "yearly", "@some", "--every", "365d", "--job", "web")
    now = f"/v1/schedules/yearly/run-now?id={run}.now"
    before = digest(now)
    define(command="echo other")
    assert_plan_changed(api.ask("POST", f"{now}&if-plan={before}"))
    assert api.get(f"/v1/runs/{run}.now").status == 404
    assert api.ask("POST", f"{now}&if-plan={digest(now)}").status == 201
    reaches(api, f"{run}.now", state="completed", cmd="echo other")
    ok(cluster, "schedule", "remove", "yearly")


@pytest.mark.parametrize("flags", [[], ["a1"], ["-d"], ["--batch", "1", "--verify", "true"]])
def test_the_client_starts_only_the_previewed_plan(cluster: Cluster, tmp_path: pathlib.Path,
                                                   flags: list[str]) -> None:
    def define(name: str) -> None:
        ok(cluster, "job", "set", "touch", "--on", "a[1-2]", "--", "touch", tmp_path / name)

    start = ["job", "run", "touch", *flags]
    define("shown")
    digest = digest_of(cluster, *start, "--dry-run")
    define("other")
    refused = cluster.nl(*start, "--if-plan", digest)
    assert refused.returncode == 125 and "differ from the preview" in refused.stderr
    define("shown")
    ok(cluster, *start, "--if-plan", digest)
    wait_for("the job", lambda: not cluster.open_work())
    assert [path.name for path in tmp_path.iterdir()] == ["shown"]


def test_the_digest_of_a_command_and_of_a_retry(cluster: Cluster) -> None:
    digest = digest_of(cluster, "run", "a*", "--dry-run", "--", "false")
    for hosts, command in (("a[1-2]", "false"), ("a*", "true")):
        assert cluster.nl("run", hosts, "--if-plan", digest, "--", command).returncode == 125
    assert cluster.nl("run", "a*", "--if-plan", "", "--", "true").returncode == 2
    assert digest_of(cluster, "run", "a*", "-i", "--dry-run", "--", "cat", input="") == ""
    failed = cluster.nl("run", "a*", "--if-plan", digest, "-o", "json", "--", "false")
    retry = ["run", "--retry-failed", json.loads(failed.stdout)["run"]]
    digest = digest_of(cluster, *retry, "--dry-run", "--", "true")
    ok(cluster, *retry, "--if-plan", digest, "--", "true")


def test_a_task_of_a_changed_job_is_not_run_again_unseen(cluster: Cluster, api: Api) -> None:
    ok(cluster, "job", "set", "single", "--on", "a1", "--", "true")
    task = ok(cluster, "job", "run", "single", "-d")
    rerun = f"/v1/tasks/{task}/rerun?if-unchanged=true"
    assert api.ask("POST", rerun).status == 201
    ok(cluster, "job", "set", "single", "--on", "a1", "--", "false")
    refused = api.ask("POST", rerun)
    assert refused.status == 409 and b"job single has changed" in refused.body
    wait_for("the tasks", lambda: not cluster.open_work())


# ---- the results of a job


def test_a_job_shows_its_results(cluster: Cluster, api: Api) -> None:
    for name in ("flaky", "idle"):
        ok(cluster, "job", "set", name, "--on", "a[1-2]", "--param", "v", "--", "test", "{v}",
           "=", "1")
    runs = [cluster.json("job", "run", "flaky", f"v={v}")["run"] for v in (1, 2)]
    ok(cluster, "run", "a[1-2]", "--", "true")
    listed = cluster.json("run", "list", "--job", "flaky")
    assert [(r["id"], r["job"], r["parameters"]) for r in listed] == [
        (runs[1], "flaky", {"v": "2"}), (runs[0], "flaky", {"v": "1"})]
    assert re.search(rf"^{runs[1]} .* flaky ", ok(cluster, "run", "list"), re.M)
    latest = api.get("/v1/runs?job=*&latest=true").json()["runs"]
    assert [r["id"] for r in latest if r["job"] in ("flaky", "idle", "")] == [runs[1]]
    assert re.search(r"^flaky .* failed, \S+ ago ", ok(cluster, "job", "list"), re.M)

    # On one named host, the job is a task and not a run.
    ok(cluster, "job", "run", "flaky", "a1", "v=1", "--task-id", "alone")
    tasks = api.get("/v1/tasks?job=flaky&standalone=true").json()["tasks"]
    assert [task["id"] for task in tasks] == ["alone"]
    jobs = ok(cluster, "job", "list")
    assert re.search(r"^flaky .* completed, \S+ ago ", jobs, re.M)
    assert re.search(r"^idle .*a\[1-2\] +- ", jobs, re.M)
    history = ok(cluster, "job", "show", "flaky").splitlines()[-3:]
    assert [line.split()[-1] for line in history] == ["alone", runs[1], runs[0]]
