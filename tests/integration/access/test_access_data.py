"""Every route to a task's data, for each kind of task; private tasks; names that are reused.

The other dimensions of the authorization table are in test_access.py and test_access_pending.py.
"""

import hashlib
import re

import grpc
import pytest

from access_matrix import DENIED, METHODS, ROUTES, api_as, control_as, grpc_code, http_status
from fake_agents import new_token
from harness import Cluster, contents_below, new_id, stubs, wait_for
from http_client import Api
from people import People

# The roles of the readers to test, in addition to `owner`, who submits every task, and the admin
# token from the configuration file.
ROLES = {
    "watcher": ["--verb", "view"],
    "getter": ["--verb", "get"],
    "putter": ["--verb", "put"],
    "sheller": ["--verb", "shell"],
    "other-host": ["--verb", "output,shell,put,get", "--label", "role=db"],
    "job-only": ["--verb", "run", "--job", "none"],
}
FULL = {"owner", "operator", "admin", "settings"}
OUTPUT = FULL | {"viewer"}
SEES = (OUTPUT | set(ROLES)) - {"other-host", "job-only"}


@pytest.fixture(scope="module")
def people():
    sets = ["record-sessions=true"]
    with Cluster(nodes=1, agents=2, sets=sets, agent_sets=["docker=off"]) as cluster:
        people = People(cluster)
        for name, flags in ROLES.items():
            people.do("role", "add", name, *flags)
            people.tokens[name] = people.user(name, name)
        people.tokens["owner"] = people.user("owner", "admin")
        people.tokens["settings"] = cluster.env["NODELINK_TOKEN"]
        yield people


def submit(people, who, **spec):
    control = control_as(people.cluster, "n1", people.tokens[who])
    request = stubs()["control"].SubmitTaskRequest(spec=dict({"agent_id": "a1"}, **spec))
    task = control.SubmitInputTask(request, timeout=20).task_id
    people.cluster.wait_task(task)
    return task


def session(people):
    return submit(people, "owner", cmd="echo data", terminal={})


def builtin(name, *argv, **more):
    return dict(builtin=name, argv=argv, **more)


# For each kind of task: its spec, and who may read its output. The tasks need not succeed.
KINDS = {
    "command": (lambda p: {"cmd": "echo data"}, OUTPUT),
    "input": (lambda p: {"cmd": "echo data", "input": True}, OUTPUT),
    "terminal": (lambda p: {"cmd": "echo data", "terminal": {}}, OUTPUT),
    "docker": (lambda p: {"docker": {"inspect": {"container": new_id()}}}, OUTPUT),
    "private_output": (lambda p: {"cmd": "echo data", "private_output": True}, {"owner"}),
    "send": (lambda p: builtin("send", "--none"), FULL | {"getter"}),
    "receive": (lambda p: builtin("receive", "--none"), FULL | {"putter"}),
    "recording": (lambda p: builtin("recording", session(p), "1"), FULL | {"sheller"}),
    "connect": (
        lambda p: builtin("connect", "/refused", input=True, private_output=True), {"owner"}),
    "as_user": (lambda p: builtin("send", "--none", as_user=new_id()), FULL - {"operator"}),
}
# Fields of a spec that have no effect on who may read the task's data.
NEUTRAL_FIELDS = set(
    """agent_id cmd argv env working_dir timeout_ms kill_grace_ms labels wait_for_agent_ms attempts
    retry_on start_by_ms start_within_ms finish_by_ms finish_within_ms retry_delay_ms
    retry_delay_max_ms unattended_ms upload submitted_by submitted_as submitter_id run run_place
    bounds secrets traceparent tracestate job job_parameters after_boot_id allow_paused shell login
    no_warn""".split()
)


def by_grpc(method, fields):
    def ask(people, who, task):
        code = grpc_code(control_as(people.cluster, "n1", people.tokens[who]), method, fields(task))
        assert code in DENIED | {grpc.StatusCode.OK, grpc.StatusCode.FAILED_PRECONDITION}, code
        return code not in DENIED

    return ask


def by_http(path):
    def ask(people, who, task):
        api = api_as(people.cluster, "n1", people.tokens[who])
        status = http_status(api, "GET", path % task, None)
        assert status in (200, 403), status
        return status == 200

    return ask


def listed(people, who, task):
    tasks = api_as(people.cluster, "n1", people.tokens[who]).get("/v1/tasks").json()["tasks"]
    return task in {t["id"] for t in tasks}


OUTPUT_ROUTES = {
    "WatchTask": by_grpc("WatchTask", lambda t: {"task_id": t, "output": True}),
    "SendInput": by_grpc(
        "SendInput", lambda t: {"open": {"task_id": t, "writer": "w", "watch": True}}
    ),
    "/v1/tasks/{id}/output": by_http("/v1/tasks/%s/output"),
    "/v1/tasks/{id}/events": by_http("/v1/tasks/%s/events"),
}
RECORD_ROUTES = {
    "GetTask": by_grpc("GetTask", lambda t: {"task_id": t}),
    "SubmitTasks": by_grpc("SubmitTasks", lambda t: {"task_id": t, "report_end": True}),
    "ListTasks": listed,
    "/v1/tasks/{id}": by_http("/v1/tasks/%s"),
    "/v1/tasks": listed,
}
# Methods that name a task and return none of its data.
OTHER_METHODS = {"SubmitTask", "SubmitInputTask", "CancelTask"}


@pytest.mark.parametrize("kind", KINDS)
def test_task_data(people, kind):
    spec, readers = KINDS[kind]
    task = submit(people, "owner", **spec(people))
    for routes, allowed in (OUTPUT_ROUTES, readers), (RECORD_ROUTES, SEES):
        for route, ask in routes.items():
            got = {who for who in OUTPUT | set(ROLES) if ask(people, who, task)}
            assert got == allowed, f"{route} of a {kind} task"


def test_every_kind_and_route_has_a_row(people):
    messages = stubs()["control"]
    fields = set(messages.Task.DESCRIPTOR.fields_by_name["spec"].message_type.fields_by_name)
    with pytest.raises(grpc.RpcError) as error:
        submit(people, "owner", **builtin("unknown", "x"))
    builtins = set(re.findall(r"\w+", error.value.details().split("must be", 1)[1])) - {"or"}
    assert (fields - NEUTRAL_FIELDS - {"builtin"}) | builtins | {"command"} == set(KINDS)
    methods = {name for name in METHODS if re.search("Task|Input", name)} - OTHER_METHODS
    paths = {path for verb, path in ROUTES if verb == "GET" and path.startswith("/v1/tasks")}
    assert methods | paths == set(OUTPUT_ROUTES) | set(RECORD_ROUTES)


def results_by_grpc(people, who, run, task):
    """Returns the task's result from each method, and that of its first attempt."""
    messages = stubs()["control"]
    control, channel = people.cluster.stub("n1", token=people.tokens[who])
    with channel:
        ends = control.SubmitTasks(
            iter([messages.SubmitTaskRequest(task_id=task, report_end=True)]), timeout=30)
        events = control.WatchRun(messages.WatchRunRequest(run_id=run, tasks=True), timeout=30)
        records = [
            control.GetTask(messages.GetTaskRequest(task_id=task), timeout=30).task,
            control.ListTasks(messages.ListTasksRequest(id_prefix=task), timeout=30).tasks[0],
            next(control.WatchTask(messages.WatchTaskRequest(task_id=task), timeout=30)).task,
            next(end.task for reply in ends for end in reply.ends.tasks),
            next(host.task for event in events for host in event.hosts if host.task.id == task),
        ]
    return [record.result for record in records + [records[0].earlier.attempts[0]]]


def test_digests_need_the_permission_to_read_the_output(people):
    spec = {"cmd": "echo $NODELINK_AGENT_ID; echo err >&2; exit 1", "attempts": 2,
            "retry_on": ["exit"], "retry_delay_ms": 1}
    run = Api(people.cluster, "n1", people.tokens["owner"]).ask(
        "POST", "/v1/runs", {"agents": ["a1", "a2"], "spec": spec}).json()["id"]
    real = hashlib.sha256(b"a1\n").digest(), hashlib.sha256(b"err\n").digest()
    # The viewer comes second, to show that hiding the digests does not change the state.
    for who, digests, groups in [
        ("watcher", (bytes(32), bytes(32)), [("hidden", 2)]),
        ("viewer", real, [("same", 1), ("same", 1)]),
    ]:
        api = Api(people.cluster, "n1", people.tokens[who])
        with api.events(f"/v1/runs/{run}/events", None, timeout=60) as stream:
            hosts = {host["agent"]: host for name, _, data in stream if name == "hosts"
                     for host in data["hosts"]}
        task = hosts["a1"]["task"]
        shown = real[0].hex() if who == "viewer" else None
        assert hosts["a1"].get("stdout_sha256") == shown
        assert api.get(f"/v1/tasks/{task}").json()["stdout_sha256"] == shown
        found = api.get(f"/v1/runs/{run}/results").json()["groups"]
        assert [(group["output"], group["count"]) for group in found] == groups
        for result in results_by_grpc(people, who, run, task):
            assert (result.stdout_sha256, result.stderr_sha256) == digests, who


def test_a_fetched_file_needs_the_permission_to_fetch(people, tmp_path):
    (tmp_path / "file").write_text("only-for-root")
    people.tokens["fetcher"] = people.user("fetcher", "getter")
    assert people.nl("fetcher", "cp", f"a1:{tmp_path}/file", tmp_path / "copy").returncode == 0
    task = people.cluster.json("task", "list", "-n", "1")[0]["id"]
    assert b"only-for-root" in people.nl("getter", "task", "logs", task, text=False).stdout
    people.do("user", "set", "fetcher", "--role", "viewer")
    refused = people.nl("fetcher", "task", "logs", task)
    assert refused.stdout == "" and "role viewer lacks get" in refused.stderr, refused


def test_a_recording_is_of_a_session_that_one_may_read(people):
    recording = builtin("recording", session(people), "1")
    private = submit(people, "owner", cmd="echo data", private_output=True)
    for who, spec in [
        ("viewer", recording),
        ("sheller", recording),
        ("admin", dict(recording, agent_id="a2")),
        ("settings", builtin("recording", private, "1")),
    ]:
        with pytest.raises(grpc.RpcError) as error:
            submit(people, who, **spec)
        assert error.value.code() in DENIED, who
    plan = {"spec": recording}
    hourly = {"name": "r", "every_ms": 3600000, "selection": "a1", "plan": plan}
    control, channel = people.cluster.stub("n1", token=people.tokens["admin"])
    with channel:
        for method, fields in [
            ("CreateRun", {"plan": dict(plan, agents=["a1"])}),
            ("SetSchedule", {"schedule": hourly}),
        ]:
            assert grpc_code(control, method, fields) == grpc.StatusCode.INVALID_ARGUMENT


# ---- private tasks ----------------------------------------------------------------


def files_with(directory, data):
    return [file for file, content in contents_below(directory).items() if data in content]


def test_private_output_is_stored_nowhere_and_deleted_once_read(people, tmp_path):
    cluster = people.cluster
    values = {name: new_id(name) for name in ("plain", "read", "unread")}
    for name, value in values.items():
        (tmp_path / name).write_text(value)
    plain = cluster.submit("a1", f"cat {tmp_path}/plain")
    cluster.wait_task(plain)
    unread = cluster.submit("a1", f"cat {tmp_path}/unread", options=["--private"])
    cluster.wait_task(unread)
    assert cluster.nl("task", "logs", unread, "--from", "5").stdout == values["unread"][5:]
    task = new_id()
    command = f"cat {tmp_path}/read; cat {tmp_path}/read >&2"
    done = people.nl("owner", "run", "a1", "--private", "--task-id", task, "--", command)
    assert (done.returncode, done.stdout, done.stderr) == (0, values["read"], values["read"])

    shown = cluster.task(task)
    assert shown["private"] and shown["stdout_bytes"] == len(values["read"])
    assert shown["stdout_sha256"] is None and shown["stderr_sha256"] is None
    # Backups contain the replicated state, so the state must hold the output tail of the plain task
    # only.
    ask = stubs()["control"].GetTaskRequest
    tails = [cluster.control("n1").GetTask(ask(task_id=t)).task.has_tail for t in (plain, task)]
    assert tails == [True, False]
    # The plain task's output is stored in the agent's spool and in the Raft log. The private task's
    # output is in no file.
    assert len(files_with(cluster.dir, values["plain"].encode())) > 1

    assert not files_with(cluster.dir, values["read"].encode())
    # Each read of private output delays its deletion by 10 s, so poll less often than that.
    wait_for("deletion", lambda: "are gone" in people.nl("owner", "logs", task).stderr, every=11)
    # The private task `unread` still has its output, because it was never read from the start.
    assert cluster.nl("task", "logs", unread).stdout == values["unread"]


def test_nobody_else_types_into_a_private_task(people):
    spec = {"cmd": "cat", "agent": "a1", "input": True, "private": True}
    task = Api(people.cluster, "n1", people.tokens["owner"]).ask("POST", "/v1/tasks", spec)
    task = task.json()["id"]
    ask = by_grpc("SendInput", lambda t: {"open": {"task_id": t, "writer": "w"}})
    assert {who for who in FULL if ask(people, who, task)} == {"owner"}
    assert people.nl("operator", "task", "cancel", task).returncode == 0
    people.cluster.wait_task(task)


def test_private_carries_over_to_batches_jobs_and_reruns(people):
    people.do("job", "set", "dump", "--", "echo", "data")
    for args in (
        ["run", "a1,a2", "--batch", "1", "--private", "--", "echo data"],
        ["job", "run", "dump", "a1", "--private"],
    ):
        done = people.nl("owner", *args)
        assert done.returncode == 0 and "data" in done.stdout, done
        task = people.cluster.json("task", "list", "-n", "1")[0]["id"]
        again = people.nl("owner", "task", "rerun", "-d", task).stdout.strip()
        people.cluster.wait_task(again)
        for one in task, again:
            assert "is private" in people.nl("admin", "task", "logs", one).stderr
    assert people.nl("owner", "run", "a1", "--private", "-t", "--", "true").returncode == 2


# ---- a name is not an identity ----------------------------------------------------


def test_a_new_user_inherits_nothing_with_the_name(people):
    people.do("role", "add", "runner", "--verb", "run")
    people.tokens["ann"] = people.user("ann", "runner")
    read = OUTPUT_ROUTES["WatchTask"]
    tasks = [submit(people, "ann", cmd="echo data", private_output=p) for p in (False, True)]
    # adding an existing name updates the same user
    people.do("user", "set", "ann", "--role", "runner,watcher")
    assert all(read(people, "ann", task) for task in tasks)
    people.do("user", "remove", "ann")
    people.tokens["ann"] = people.user("ann", "runner")
    assert not any(read(people, "ann", task) for task in tasks)
    assert read(people, "ann", submit(people, "ann", cmd="true"))


def test_a_new_agent_does_not_open_the_tasks_of_its_predecessor(people):
    cluster, name = people.cluster, new_id("host")

    def add_task():
        new_token(cluster, name)
        task = cluster.submit(name, "true", options=["--wait-for-agent", "1h"])
        people.do("task", "cancel", task)
        return task

    old = add_task()
    people.do("agent", "delete", name, "--force")
    new = add_task()
    people.do("agent", "label", name, "role=db")
    for route, ask in {**OUTPUT_ROUTES, **RECORD_ROUTES}.items():
        assert ask(people, "other-host", new) and not ask(people, "other-host", old), route
        assert ask(people, "viewer", old), route
    people.do("agent", "delete", name, "--force")
