"""Saved jobs: a user can run a command by its name without being allowed any other command."""

import signal

import pytest

from harness import Cluster, new_id, stubs, wait_for
from http_client import Api

SAY = ["sh", "-c", 'echo "$1 $2"', "sh", "{what}", "{how}"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=3) as cluster:
        for agent in ("a1", "a2"):
            do(cluster, "agent", "label", agent, "role=db")
        do(cluster, "job", "set", "say", "--on", "role=db", "--param", "what", "--about", "greets",
           "--param", "how=loud", "--choice", "how=loud,low", "--", *SAY)
        do(cluster, "role", "add", "speaker", "--verb", "run", "--job", "say")
        do(cluster, "user", "add", "ann", "--role", "speaker")
        cluster.ann = do(cluster, "token", "create", "--user", "ann")
        yield cluster


def do(cluster, *args):
    done = cluster.nl(*args)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def tasks(cluster):
    return [task["id"] for task in cluster.json("task", "list")]


def ann(cluster, *args):
    return cluster.nl(*args, env={"NODELINK_TOKEN": cluster.ann})


def test_it_runs_on_its_agents_with_its_parameters(cluster):
    done = cluster.nl("job", "run", "say", "what=a b; id")
    assert done.returncode == 0, done.stderr
    assert sorted(done.stdout.splitlines()) == ["a1 | a b; id loud", "a2 | a b; id loud"]
    done = cluster.nl("job", "run", "say", "a2", "what=$(id)", "how=low")
    assert (done.returncode, done.stdout) == (0, "$(id) low\n"), done.stderr
    steps = ["job", "run", "say", "what=x", "--stop-after", "1", "--idempotency-key", "once", "-d"]
    assert do(cluster, *steps) == do(cluster, *steps)
    shown = cluster.json("job", "show", "say")
    assert shown["argv"] == SAY and shown["selection"] == "role=db" and shown["about"] == "greets"
    assert shown["parameters"][1] == {"name": "how", "default": "loud", "choices": ["loud", "low"]}
    assert [job["name"] for job in cluster.json("job", "list")] == ["say"]


@pytest.mark.parametrize("args, why", [
    (["say"], "job say needs what=VALUE"),
    (["say", "what=x", "how=so"], "how must be one of loud, low"),
    (["say", "what=-n"], "can't begin with '-'"),
    (["say", "a3", "what=x"], "job say is for agents 'role=db', not for a3"),
    (["say", "a[1-3]", "what=x"], "job say is for agents 'role=db', not for a3"),
    (["said", "what=x"], "no job is called said"),
])
def test_what_is_refused_was_not_run(cluster, args, why):
    before = tasks(cluster)
    done = cluster.nl("job", "run", *args)
    assert done.returncode == 125 and why in done.stderr, done
    assert tasks(cluster) == before


def test_a_misspelt_parameter_is_said(cluster):
    done = cluster.nl("job", "run", "say", "waht=x")
    assert done.returncode == 126 and "job say has no parameter waht" in done.stderr, done
    assert "no parameter" not in cluster.nl("run", "waht=x", "--", "true").stderr


def test_who_may_run_it_runs_nothing_else(cluster):
    done = ann(cluster, "job", "run", "say", "a1", "what=hello")
    assert (done.returncode, done.stdout) == (0, "hello loud\n"), done.stderr
    task = cluster.json("task", "list", "-n", "1")[0]
    assert (task["job"], task["submitted_by"], task["submitted_as"]) == ("say", "ann", "speaker")
    for command in (["run", "a1", "--", "true"], ["run", "a1,a2", "--", *SAY]):
        done = ann(cluster, *command)
        assert done.returncode == 125, done
        assert "role speaker allows nothing but job say" in done.stderr
    assert ann(cluster, "run", "a1", "-t", "--", "sh").returncode == 125
    assert ann(cluster, "job", "set", "say", "--", "id").returncode != 0
    yes, no = (ann(cluster, "can", "run", "a1", *what) for what in (["--job", "say"], ["--", "id"]))
    assert (yes.returncode, yes.stdout) == (0, "yes, as speaker\n")
    assert no.returncode == 1 and "nothing but job say" in no.stdout
    do(cluster, "job", "set", "other", "--", "id")
    done = ann(cluster, "job", "run", "other", "a1")
    assert done.returncode == 125 and "role speaker allows nothing but job say" in done.stderr
    do(cluster, "job", "remove", "other")


def test_a_role_of_some_agents_sees_its_jobs_only(cluster):
    do(cluster, "job", "set", "other", "--", "id")
    do(cluster, "role", "add", "web", "--verb", "run", "--label", "role=web", "--job", "other")
    do(cluster, "user", "add", "bob", "--role", "web")
    bob = {"NODELINK_TOKEN": do(cluster, "token", "create", "--user", "bob")}
    listed = cluster.nl("job", "list", env=bob).stdout
    assert "other" in listed and "say" not in listed
    done = cluster.nl("job", "run", "say", "a1", "what=x", env=bob)
    assert done.returncode == 125 and "role web allows nothing but job other" in done.stderr
    done = cluster.nl("job", "run", "other", "a1", env=bob)
    assert done.returncode == 125 and "role web is for agents with role=web" in done.stderr
    do(cluster, "job", "remove", "other")


def test_nobody_says_himself_what_a_job_is(cluster):
    """The API refuses a request that names a saved job and also sets its own command, environment
    or working directory."""
    control, channel = cluster.stub("n2", token=cluster.ann)
    messages = stubs()["control"]
    with channel:
        for fields in ({"cmd": "id"}, {"argv": ["id"]}, {"env": ["A=1"]}, {"working_dir": "/"}):
            spec = {"agent_id": "a1", "job": "say", **fields}
            parameters = [{"key": "what", "value": "x"}]
            request = messages.SubmitTaskRequest(spec={**spec, "job_parameters": parameters})
            with pytest.raises(Exception, match="defines the command"):
                control.SubmitTask(request)
        check = {"agent_id": "a1", "cmd": "id", "job": "say"}
        plan = {"spec": {"job": "say", "job_parameters": parameters}, "agents": ["a1"]}
        with pytest.raises(Exception, match="check can't be a saved job"):
            control.CreateRun(messages.CreateRunRequest(plan={**plan, "check": check}))
        stream = [messages.SubmitTaskRequest(task_id="x", spec={**check})]
        answer = next(iter(control.SubmitTasks(iter(stream))))
        assert answer.code != 0 and "saved job" in answer.error


def test_over_http(cluster):
    api = Api(cluster, "n3", cluster.ann)
    names = [job["name"] for job in api.get("/v1/jobs").json()["jobs"]]
    assert "say" in names
    body = {"agent": "a1", "parameters": {"what": "x"}, "id": new_id()}
    reply = api.ask("POST", "/v1/jobs/say/run", body)
    assert reply.status == 201, reply.body
    assert cluster.wait_task(body["id"])["job"] == "say"
    assert api.ask("POST", "/v1/jobs/say/run", body).status == 200
    assert api.ask("POST", "/v1/jobs/say/run", {"agent": "a1"}).status == 400
    assert api.ask("POST", "/v1/jobs/say/run", {**body, "cmd": "id"}).status == 400
    assert api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "id"}).status == 403
    assert api.get("/v1/groups").json()["groups"] == []


def test_a_run_over_http(cluster):
    api = Api(cluster, "n3", cluster.ann)
    spec = {"job": "say", "parameters": {"what": "to many"}}
    reply = api.ask("POST", "/v1/runs", {"selection": "a1", "spec": spec})
    assert reply.status == 201, reply.body
    assert "to many" in do(cluster, "run", "follow", reply.json()["id"])
    for wrong in ({"cmd": "id"}, {"parameters": {"other": "x"}}, {"job": "none"},
                  {"job": "", "cmd": "echo {what}"}):
        body = {"selection": "a1", "spec": {**spec, **wrong}}
        assert api.ask("POST", "/v1/runs", body).status == 400, wrong
    assert api.ask("POST", "/v1/jobs/say/run", {"agent": "a1", **spec}).status == 400


def test_again_is_the_job_as_it_is_now(cluster):
    do(cluster, "job", "set", "now", "--param", "x", "--", "echo", "old", "{x}")
    task = do(cluster, "job", "run", "now", "a1", "x=1", "--detach")
    cluster.wait_task(task)
    do(cluster, "job", "set", "now", "--param", "x", "--", "echo", "new", "{x}")
    assert do(cluster, "task", "rerun", task) == "new 1"
    do(cluster, "job", "remove", "now")
    done = cluster.nl("task", "rerun", task)
    assert done.returncode == 125 and "no job is called now" in done.stderr


def test_a_schedule_takes_it_as_it_is_then(cluster):
    do(cluster, "job", "set", "tick", "--param", "x", "--", "echo", "old", "{x}")
    do(cluster, "schedule", "add", "often", "a1", "--every", "1h", "--job", "tick", "--param",
       "x=7")
    do(cluster, "job", "set", "tick", "--param", "x", "--", "echo", "new", "{x}")
    run = do(cluster, "schedule", "run-now", "often")
    task = cluster.wait_task(f"{run}-1")
    assert (task["cmd"], task["job"]) == ("echo new 7", "tick")
    # A user whose role allows only a job cannot see other users' schedules. With the viewer role
    # too, the user sees them but may not change or run them.
    for roles, why in ("speaker,viewer", "not allowed: "), ("speaker", "no schedule is called"):
        do(cluster, "user", "set", "ann", "--role", roles)
        # The CLI prints the node's error message unchanged.
        for verb in ("run-now", "pause", "resume", "remove"):
            done = ann(cluster, "schedule", verb, "often")
            assert done.returncode == 1 and why in done.stderr, done
    do(cluster, "job", "remove", "tick", "--no-warn", "broken-dependent")
    done = cluster.nl("schedule", "run-now", "often")
    assert done.returncode != 0 and "there is no job tick any more" in done.stderr
    # If its job was removed, a schedule skips each due run and records the reason. The schedule
    # stays active.
    do(cluster, "job", "set", "tick", "--param", "x", "--", "echo", "{x}")
    do(cluster, "schedule", "set", "often", "a1", "--every", "1s", "--job", "tick", "--param",
       "x=7")
    do(cluster, "job", "remove", "tick", "--no-warn", "broken-dependent")
    wait_for("it is said", lambda: "no job tick" in
             cluster.json("schedule", "show", "often")["last_reason"])
    do(cluster, "schedule", "remove", "often")


def test_it_outlives_the_nodes(cluster):
    before = cluster.json("job", "show", "say")
    for name in ("n1", "n2", "n3"):
        cluster.kill(name)
    for name in ("n1", "n2", "n3"):
        cluster.start(name)
    cluster.wait_healthy()
    assert cluster.json("job", "show", "say") == before
    assert ann(cluster, "job", "run", "say", "a1", "what=x").stdout == "x loud\n"
    cluster.verify()


def test_an_interrupt_cancels_it(cluster):
    do(cluster, "job", "set", "wait", "--", "sleep", "100")
    run = cluster.spawn("job", "run", "wait", "a1")
    task = wait_for("it runs", lambda: next(
        (t for t in cluster.json("task", "list") if t["job"] == "wait" and t["state"] == "running"),
        None))
    run.send_signal(signal.SIGINT)
    assert run.wait(30) == 130
    assert cluster.wait_task(task["id"])["state"] == "cancelled"
