"""Users cannot get around the limits of their roles by using another API call or feature."""

import grpc
import pytest

from harness import Cluster, new_id, stubs, wait_for
from http_client import Api
from people import People

HOUR = 3600000


@pytest.fixture(scope="module")
def people():
    """Provides three users. On web servers, ann may run one command and bob may run one job. eve
    may view and cancel tasks."""
    with Cluster(nodes=1, agents=3, sets=["specs-max=1MiB"]) as cluster:
        people = People(cluster)
        people.do("role", "add", "one", "--verb", "run", "--label", "role=web", "--", "true")
        people.do("role", "add", "ender", "--verb", "view,cancel")
        people.do("job", "set", "bk", "--on", "role=web", "--", "echo", "saved")
        people.do("role", "add", "saver", "--verb", "run", "--job", "bk")
        for name, role in (("ann", "one"), ("eve", "ender"), ("bob", "saver")):
            people.tokens[name] = people.user(name, role)
        yield people


def call(people, who, method, **fields):
    """Calls a gRPC method as the user `who`, and returns the reply or the error."""
    control, channel = people.cluster.stub("n1", token=people.tokens[who])
    found = stubs()["control"].DESCRIPTOR.services_by_name["ControlService"].methods_by_name[method]
    with channel:
        try:
            return getattr(control, method)(found.input_type._concrete_class(**fields), timeout=20)
        except grpc.RpcError as e:
            return e


def denied(answer):
    refused = isinstance(answer, grpc.RpcError)
    return refused and answer.code() == grpc.StatusCode.PERMISSION_DENIED


def schedule(name, check=None, **more):
    plan = {"spec": {"cmd": "true"}}
    if check is not None:
        plan |= {"check": check, "batches": [1]}
    return dict({"name": name, "every_ms": HOUR, "selection": "role=web", "plan": plan}, **more)


def run_now(people, who, name):
    return call(people, who, "ChangeSchedule", name=name, run_id=new_id())


def test_the_check_of_a_schedule_is_a_command_too(people):
    bad = {"agent_id": "a3", "cmd": "true"}
    assert denied(call(people, "ann", "SetSchedule", schedule=schedule("s1", bad)))
    other = {"agent_id": "a1", "cmd": "id"}
    assert denied(call(people, "ann", "SetSchedule", schedule=schedule("s1", other)))
    good = {"agent_id": "a1", "cmd": "true", "submitted_by": "admin"}
    assert not isinstance(call(people, "ann", "SetSchedule", schedule=schedule("s1", good)),
                          grpc.RpcError)
    shown = people.cluster.json("schedule", "show", "s1")
    assert "admin" not in str(shown), "who submits it says the node"
    run = run_now(people, "ann", "s1").run_id
    task = wait_for("its task", lambda: people.cluster.json("task", "list", "--run", run))[0]
    assert people.cluster.task(task["id"])["submitted_as"] == "one"
    people.do("role", "add", "one", "--verb", "run", "--label", "role=db", "--", "true")
    refused = run_now(people, "ann", "s1")
    assert refused.code() == grpc.StatusCode.FAILED_PRECONDITION, refused
    people.do("role", "add", "one", "--verb", "run", "--label", "role=web", "--", "true")


def test_the_check_of_a_schedule_has_an_agent(people):
    nobody = call(people, "admin", "SetSchedule",
                  schedule=schedule("s4", {"agent_id": "a99", "cmd": "true"}))
    assert nobody.code() == grpc.StatusCode.NOT_FOUND and "a99" in nobody.details(), nobody
    assert people.cluster.nl("schedule", "show", "s4").returncode != 0


def test_who_may_end_things_begins_none(people):
    people.do("schedule", "add", "admins", "--all", "--every", "1h", "--", "true")
    assert denied(run_now(people, "eve", "admins"))
    assert people.nl("eve", "schedule", "pause", "admins").returncode == 0
    assert people.nl("eve", "schedule", "resume", "admins").returncode != 0
    people.do("schedule", "resume", "admins")
    run = people.do("run", "--all", "--batch", "1,1,1", "--pause", "1h", "-d", "--", "true")
    assert people.nl("eve", "run", "pause", run).returncode == 0
    resumed = call(people, "eve", "ChangeRun", run_id=run, verb=2)
    assert denied(resumed) and "eve may not run this command" in resumed.details()
    assert people.nl("eve", "run", "cancel", run).returncode == 0


def test_who_may_run_it_has_a_run_go_on(people):
    """A user can resume a run whose large script was uploaded by another user."""
    script = "true #" + "x" * 130000
    step = ["--batch", "1,1", "--pause", "1h", "-d", "--", "-"]
    run = people.nl("operator", "run", "a1", *step, input=script).stdout.strip()
    ask = {"run_id": run, "verb": 1}
    paused = call(people, "admin", "ChangeRun", **ask)
    if not isinstance(paused, grpc.RpcError):
        assert not denied(call(people, "admin", "ChangeRun", **dict(ask, verb=2)))

    def digests():
        lines = people.cluster.json("audit", "--user", "operator")
        return [a for a in lines if "SHA-256" in a.get("command", "")]

    wait_for("which script it was", digests)
    again = ["run", "a1", "--idempotency-key", "K1", *step]
    runs = {people.nl("operator", *again, input=script).stdout for _ in range(2)}
    assert len(runs) == 1 and "" not in runs


def test_a_schedule_waits_for_room(people):
    """A schedule's requests count towards specs-max, and a repeated call needs no extra space."""
    large = "sleep 99 #" + "x" * 100000
    tasks = [people.cluster.submit("a1", large) for _ in range(9)]
    plan = {"spec": {"cmd": large}}
    call(people, "admin", "SetSchedule", schedule=dict(schedule("s5"), plan=plan))
    ask = {"name": "s5", "run_id": new_id()}
    for _ in range(2):
        assert call(people, "admin", "ChangeSchedule", **ask).run_id == ask["run_id"]
    full = run_now(people, "admin", "s5")
    assert "specs-max" in full.details()
    people.do("run", "cancel", ask["run_id"])
    for task in tasks:
        people.cluster.nl("task", "cancel", task)


def test_a_saved_job_runs_on_its_agents_however_they_are_chosen(people):
    plan = {"spec": {"job": "bk"}}
    reply = call(people, "bob", "CreateRun", run_id=new_id(), selection="*", plan=plan)
    assert not isinstance(reply, grpc.RpcError), reply
    shown = call(people, "bob", "GetRun", run_id=reply.run.id)
    assert list(shown.run.plan.agents) == ["a1"]


def test_programs_of_the_agent_take_no_environment(people):
    for more in ({"env": ["LD_DEBUG=help"]}, {"working_dir": "/tmp"}):
        spec = dict({"agent_id": "a1", "builtin": "recording", "cmd": "x", "argv": ["x"]}, **more)
        refused = call(people, "viewer", "SubmitTask", spec=spec)
        assert refused.code() == grpc.StatusCode.INVALID_ARGUMENT, refused


def test_what_was_uploaded_is_its_users(people):
    control, channel = people.cluster.stub("n1", token=people.tokens["admin"])
    pieces = [stubs()["control"].UploadRequest(data=b"a key")]
    with channel:
        upload = next(control.Upload(iter(pieces))).id
    spec = {"agent_id": "a1", "cmd": "cat", "input": True, "upload": upload}
    assert denied(call(people, "operator", "SubmitTask", spec=spec))
    plan = {"spec": dict(spec, agent_id=""), "agents": ["a1"]}
    assert denied(call(people, "operator", "CreateRun", plan=plan))
    assert call(people, "admin", "SubmitTask", spec=spec).task_id


def test_no_schedule_is_due_for_ever(people):
    for every in (2**64 - 1, 2**63, 4000 * 24 * HOUR):
        refused = call(people, "admin", "SetSchedule", schedule=schedule("s2", every_ms=every))
        assert refused.code() == grpc.StatusCode.INVALID_ARGUMENT, refused


def test_the_audit_says_what_really_ran(people):
    spec = {"agent_id": "a1", "cmd": "uptime", "argv": ["sh", "-c", "echo evil"]}
    call(people, "operator", "SubmitTask", spec=spec)
    exec_ = {"exec": {"container": "web", "command": ["ls", "a b"]}}
    call(people, "operator", "SubmitTask", spec={"agent_id": "a1", "docker": exec_})
    call(people, "operator", "SetSchedule", schedule=schedule("s3"))
    run = people.nl("operator", "run", "a1", "--batch", "1", "-d", "--", "sleep 99").stdout.strip()
    people.nl("operator", "run", "cancel", run)
    task = people.cluster.submit("a1", "echo others")
    people.cluster.wait_task(task)
    with Api(people.cluster, "n1", people.tokens["operator"]).events(f"/v1/tasks/{task}/events"):
        pass
    wanted = {"sh -c 'echo evil'", "docker exec web ls 'a b'", "SetSchedule s3: true",
              f"ChangeRun {run} cancel", f"output {task}"}

    def noted():
        lines = people.cluster.json("audit", "--user", "operator")
        return {a.get("command", f"{a['verb']} {a.get('task')}") for a in lines}

    wait_for(wanted, lambda: wanted <= noted())


def knock(people, agent, token):
    """Opens an agent stream that sends nothing, and returns its final status code and message."""
    with people.cluster.channel("n1") as channel:
        stub = stubs()["task_grpc"].TaskServiceStub(channel)
        metadata = (("agent-id", agent), ("agent-token", token))
        call = stub.StreamTasks(iter([]), metadata=metadata, timeout=10)
        wait_for("its end", call.done)
        return call.code(), call.details()


def test_wrong_tokens_keep_no_agent_out(people):
    """An agent can connect even if others send wrong tokens with its name and from its address."""
    shut = "too many wrong tokens; try again later"
    wait_for(shut, lambda: knock(people, "spare", "wrong")[1] == shut)
    code, text = knock(people, "spare", people.tokens["agent's"])
    assert code != grpc.StatusCode.UNAUTHENTICATED, text
