"""Many or large tasks stay cheap: stored requests, list replies and CLI memory are bounded."""

import json
import re
import subprocess

import pytest

from harness import BIN, SANITIZED, Cluster, asan_options, stubs, wait_for
from http_client import Api

LARGE = "x" * 100_000
MIB = 1024 * 1024


@pytest.fixture(scope="module")
def small():
    """A cluster that stores 1 MiB of requests, with an agent `away` that never connects."""
    with Cluster(agents=1, sets=["specs-max=1MiB"]) as c:
        assert c.nl("agent", "token", "create", "away").returncode == 0
        yield c


def request(task_id, agent, cmd):
    m = stubs()
    spec = m["command"].TaskSpec(agent_id=agent, cmd=cmd, wait_for_agent_ms=600_000)
    return m["control"].SubmitTaskRequest(task_id=task_id, spec=spec)


def submit_all(control, requests):
    """Submits the requests on one stream, and returns the replies by task ID."""
    answers = {}
    for reply in control.SubmitTasks(iter(requests), timeout=240):
        answers[reply.task_id] = reply
    return answers


def test_unfinished_tasks_have_a_bound(small):
    """A request that exceeds specs-max is refused with the sizes and changes nothing. Space becomes
    available again when a task ends."""
    wait = ["--wait-for-agent", "10m"]
    tasks = [small.submit("away", f": {i} {LARGE}", options=wait) for i in range(10)]
    args = ["run", "away", "--detach", *wait, "--task-id"]
    r = small.nl(*args, "beyond", "--", f": {LARGE}")
    assert r.returncode == 125, r
    used = int(re.search(rf"use (\d+) of at most {MIB} \(specs-max\)", r.stderr)[1])
    assert 10 * len(LARGE) < used < MIB
    assert "nothing was stored" in r.stderr and small.nl("task", "show", "beyond").returncode != 0
    api = Api(small, "n2")
    body = {"agent": "away", "cmd": LARGE, "wait_for_agent_ms": 1000}
    assert api.ask("POST", "/v1/tasks", body).status == 429
    # A repeated request needs no space, and a small request still fits.
    m = stubs()["control"]
    known = small.control("n3").GetTask(m.GetTaskRequest(task_id=tasks[0])).task
    again = m.SubmitTaskRequest(task_id=tasks[0], spec=known.spec)
    assert small.control("n3").SubmitTask(again).existed
    assert small.nl(*args, "small", "--", "true").returncode == 0
    assert small.nl("task", "cancel", tasks[0]).returncode == 0
    assert small.nl(*args, "beyond", "--", f": {LARGE}").returncode == 0
    for task in [*tasks[1:], "beyond", "small"]:
        assert small.nl("task", "cancel", task).returncode == 0


def test_requests_of_ended_tasks_go_first(small):
    """When specs-max is reached, the node discards the stored requests of the oldest finished
    tasks. The tasks and their IDs are kept."""
    control = small.control("n1")
    requests = [request(f"ended-{i}", "a1", f": {i} {LARGE}") for i in range(15)]
    for r in requests:
        control.SubmitTask(r)
        small.wait_task(r.task_id)
    get = stubs()["control"].GetTaskRequest

    def trimmed(name, i):
        return small.control(name).GetTask(get(task_id=f"ended-{i}")).task.spec_trimmed

    for name in small.names():
        wait_for("the first is trimmed", lambda: trimmed(name, 0))
        assert not trimmed(name, 14)
    first = small.task("ended-0")
    assert (first["cmd"], first["spec_trimmed"], first["exit_code"]) == ("", True, 0)
    assert "no longer kept" in small.nl("task", "show", "ended-0").stdout
    assert control.SubmitTask(requests[0]).existed
    small.verify()
    small.kill("n2")
    small.start("n2")
    small.wait_healthy()
    wait_for("trimmed as before", lambda: trimmed("n2", 0))
    assert small.control("n2").SubmitTask(requests[0]).existed
    small.verify()


def test_a_brief_list_carries_no_requests(small):
    """A brief list has everything that the CLI's table shows, in far fewer bytes."""
    control = small.control("n1")
    control.SubmitTask(request("brief", "away", "echo \u00e4" + "\u00e4" * 50_000))
    m = stubs()["control"]
    whole = control.ListTasks(m.ListTasksRequest(agent_id="away", limit=1)).tasks[0]
    brief = control.ListTasks(m.ListTasksRequest(agent_id="away", limit=1, brief=True)).tasks[0]
    assert whole.ByteSize() > 100_000 and brief.ByteSize() < 400
    assert whole.spec.cmd.startswith(brief.spec.cmd) and len(brief.spec.cmd.encode()) > 100
    assert (brief.id, brief.state, brief.created_ms) == (whole.id, whole.state, whole.created_ms)
    r = small.nl("task", "list", "--agent", "away", "-n", 1)
    assert "echo \u00e4" in r.stdout and "..." in r.stdout
    assert small.json("task", "list", "--agent", "away", "-n", 1)[0]["cmd"] == whole.spec.cmd
    api = Api(small, "n1")
    assert len(api.get("/v1/tasks?agent=away&limit=1&brief=true").body) < 2000
    assert api.get("/v1/tasks?agent=away&limit=1").json()["tasks"][0]["cmd"] == whole.spec.cmd
    assert small.nl("task", "cancel", "brief").returncode == 0


def peak_mib(process):
    with open(f"/proc/{process.pid}/status") as f:
        found = re.search(r"VmHWM:\s+(\d+)", f.read())  # absent for a zombie
    return int(found[1]) / 1024 if found else 0


def read_all(process):
    """Returns the output of the process and its peak memory use in MiB."""
    out, peak = [], 0
    while piece := process.stdout.read1(65536):
        out.append(piece)
        peak = max(peak, peak_mib(process))
    assert process.wait() == 0, process.stderr.read()
    return b"".join(out), peak


def test_a_list_of_any_length_takes_little_memory():
    """The CLI streams a list of 5,000 tasks of 8 KB each, both as JSON and as a table."""
    count = 5000
    with Cluster(nodes=1, agents=1) as c:
        assert c.nl("agent", "token", "create", "away").returncode == 0
        requests = (request(f"t{i}", "away", f": {i} {'x' * 8000}") for i in range(count))
        answers = submit_all(c.control("n1"), requests)
        assert len(answers) == count and not any(a.code for a in answers.values())
        # ASan holds back freed memory and stack frames, which would count as the client's own.
        no_holding = "quarantine_size_mb=0:detect_stack_use_after_return=0"
        c.env["ASAN_OPTIONS"] = asan_options(no_holding)
        # This is more than a pipe and one read hold, so the client is alive when it is measured.
        _, least = read_all(c.spawn("task", "list", "-n", 17, "-o", "json"))
        out, peak = read_all(c.spawn("task", "list", "-n", 0, "-o", "json"))
        tasks = json.loads(out)
        assert len({t["id"] for t in tasks}) == count and all(len(t["cmd"]) > 8000 for t in tasks)
        assert peak < least + 40, (peak, least)
        out, peak = read_all(c.spawn("task", "list", "-n", 0))
        lines = out.decode().splitlines()
        assert len(lines) == count + 1 and lines[0].startswith("TASK")
        assert peak < least + 20, (peak, least)
        if not SANITIZED:  # sanitizers reserve terabytes of address space
            r = limited(c, 200_000, "task", "list", "-n", 0)
            assert r.returncode == 0 and len(r.stdout.splitlines()) == count + 1, r.stderr
            r = limited(c, 80_000, "task", "list", "-n", 0)
            assert (r.returncode, r.stdout) == (125, "") and "out of memory" in r.stderr


def limited(cluster, kib, *args):
    """Runs nodelink with its address space limited to `kib` KiB."""
    command = ["sh", "-c", f'ulimit -v {kib}; exec "$0" "$@"', BIN / "nodelink", *map(str, args)]
    return subprocess.run(command, env=cluster.env, capture_output=True, text=True, timeout=60)
