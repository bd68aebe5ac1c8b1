"""WatchRun, and how `nodelink` follows a run with it."""

import contextlib
import signal

import grpc
import pytest

from harness import Cluster, new_id, stubs, wait_for
from mock_node import MockNode
from people import People

FLEET = 300  # more hosts than one event holds
BEGUN, SUCCEEDED, FAILED, LOST = 1, 2, 3, 6
# a1 prints a little, a2 prints too much for the stream, and a3 fails without output.
MIXED = 'case $NODELINK_AGENT_ID in a1) echo out; echo err >&2;; a2) seq 20000;; *) exit 3;; esac'
SEQUENCE = "".join(f"{i}\n" for i in range(1, 20001))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=3, sets=["reader-timeout=2s"], agent_sets=["docker=off"]) as c:
        yield c


@pytest.fixture(scope="module")
def people(cluster):
    return People(cluster)


@pytest.fixture(scope="module")
def fleet_run(cluster):
    """A finished run on simulated agents. Its tasks have 32 KB specs."""
    agents = cluster.spawn("bench", "agents", "--agents", FLEET, "--hold", "1h")
    try:
        wait_for("the agents", lambda: len(cluster.owners()) == FLEET + 3, 90, every=0.5)
        result = cluster.nl("run", "bench-*", "-b", "--", "true #" + "x" * 32000, timeout=120)
        assert f"{FLEET} of {FLEET} succeeded" in result.stderr, result.stderr
    finally:
        agents.send_signal(signal.SIGINT)
        agents.communicate(timeout=120)
    return cluster.json("run", "list")[0]["id"]


def create(cluster, cmd, agents=("a1", "a2", "a3"), spec=None, **plan):
    plan.update(agents=agents, spec=dict(spec or {}, cmd=cmd))
    request = stubs()["control"].DESCRIPTOR.services_by_name["ControlService"].methods_by_name[
        "CreateRun"].input_type._concrete_class(run_id=new_id("r"), plan=plan)
    return cluster.control("n1").CreateExtendedRun(request).run.id


@contextlib.contextmanager
def watching(cluster, run, node="n1", token=None, options=(), **fields):
    control, channel = cluster.stub(node, token=token, options=options)
    fields = {"tasks": True, "output": True, **fields}
    with channel:
        yield control.WatchRun(stubs()["control"].WatchRunRequest(run_id=run, **fields), timeout=90)


def watch(cluster, run, **more):
    with watching(cluster, run, **more) as events:
        return list(events)


def ended_hosts(events):
    hosts = [host for event in events for host in event.hosts if host.HasField("task")]
    assert len({host.index for host in hosts}) == len(hosts), "each task is sent once"
    return {host.index: host for host in hosts}


def error_of(events):
    with pytest.raises(grpc.RpcError) as error:
        list(events)
    return error.value


def wait_until(path):
    return f"until [ -e {path} ]; do sleep 0.1; done"


def test_results_and_small_outputs(cluster):
    run = create(cluster, MIXED, parallel=1)
    events = watch(cluster, run, node="n2")
    marks = bytearray(events[0].run.marks)
    for event in events:
        for host in event.hosts:
            marks[host.index] = host.mark
        if event.HasField("run"):
            assert list(event.run.counts) == [marks.count(mark) for mark in range(9)]
    assert list(marks) == [SUCCEEDED, SUCCEEDED, FAILED]
    assert [event.end for event in events] == [False] * (len(events) - 1) + [True]
    hosts = ended_hosts(events)
    assert [(hosts[i].has_output, hosts[i].stdout, hosts[i].stderr) for i in range(3)] == [
        (True, b"out\n", b"err\n"), (False, b"", b""), (True, b"", b"")]
    assert hosts[2].task.result.exit_code == 3 and hosts[2].task_id == f"{run}-3"
    assert not hosts[0].task.HasField("spec") and not events[0].run.HasField("plan")

    resumed = watch(cluster, run, node="n3", received=bytes([0b101]), with_plan=True, output=False)
    assert list(ended_hosts(resumed)) == [1] and resumed[0].run.plan.spec.cmd == MIXED
    assert ended_hosts(resumed)[1].task.spec.agent_id == "a2"
    assert ended_hosts(watch(cluster, run, tasks=False)) == {}


def test_the_task_is_sent_before_its_host_is_verified(cluster, tmp_path):
    verify = {"cmd": wait_until(tmp_path / "go")}
    run = create(cluster, "echo done", agents=["a1"], verify=verify)
    with watching(cluster, run) as events:
        host = next(host for event in events for host in event.hosts if host.HasField("task"))
        assert (host.mark, host.task.id, host.stdout) == (BEGUN, f"{run}-1", b"done\n")
        (tmp_path / "go").touch()
        rest = list(events)
    assert rest[-1].hosts[-1].mark == SUCCEEDED and ended_hosts(rest) == {}


def test_private_and_repeated_output_needs_a_watch(cluster):
    for spec in {"private_output": True}, {"attempts": 2, "retry_on": ["RETRY_ON_EXIT"]}:
        run = create(cluster, "echo text; exit 1", agents=["a1"], spec=spec)
        host = ended_hosts(watch(cluster, run))[0]
        assert not host.has_output and host.stdout == b"", spec


def test_bad_requests(cluster):
    for run, fields, code in [("none", {}, "NOT_FOUND"),
                              ("a b", {}, "INVALID_ARGUMENT"),
                              ("none", {"received": bytes(6251)}, "INVALID_ARGUMENT")]:
        with watching(cluster, run, **fields) as events:
            assert error_of(events).code().name == code


def test_permissions_and_audit(cluster, people):
    people.do("role", "add", "sees", "--verb", "view")
    people.do("role", "add", "reads-web", "--verb", "output", "--label", "role=web")
    people.do("user", "set", "partial", "--role", "sees", "--role", "reads-web")
    run = create(cluster, "echo text")
    hosts = ended_hosts(watch(cluster, run, token=people.token("partial")))
    assert [hosts[i].stdout for i in range(3)] == [b"text\n", b"", b""]
    assert [hosts[i].has_output for i in range(3)] == [True, False, False]
    with watching(cluster, run, token=people.tokens["operator"]) as events:
        assert error_of(events).code() == grpc.StatusCode.NOT_FOUND
    watch(cluster, run)  # the owner's reads are not recorded
    watch(cluster, run, token=people.tokens["viewer"], output=False)
    watch(cluster, run, token=people.tokens["viewer"], received=b"\1")

    def reads():
        entries = cluster.json("audit", "--addr", cluster.addr("n1"))
        found = [(e.get("user"), e["role"], set(e["agents"].split(",")))
                 for e in entries if e.get("verb") == "output" and e.get("run") == run]
        return len(found) >= 2 and found

    assert wait_for("the audit entries", reads) == [
        ("partial", "reads-web", {"a1"}), ("viewer", "viewer", {"a2", "a3"})]
    assert f"a1 [run {run}]" in people.do("audit", "--addr", cluster.addr("n1"), "--agent", "a1")


def test_changed_rights_apply_to_an_open_stream(cluster, people, tmp_path):
    people.do("role", "add", "only-sees", "--verb", "view")
    people.do("role", "add", "other-hosts", "--verb", "output", "--label", "role=db")
    demoted, removed = people.user("demoted", "viewer"), people.user("removed", "viewer")
    run = create(cluster, wait_until(tmp_path / "go") + "; echo text", agents=["a1"])
    with watching(cluster, run, token=demoted) as first, \
            watching(cluster, run, token=removed) as second:
        next(first), next(second)
        people.do("user", "set", "demoted", "--role", "only-sees")
        people.do("user", "set", "removed", "--role", "other-hosts")
        assert error_of(second).code() == grpc.StatusCode.UNAUTHENTICATED
        (tmp_path / "go").touch()
        host = ended_hosts(first)[0]
    assert host.mark == SUCCEEDED and not host.has_output and host.stdout == b""


def test_batches_are_bounded(cluster, fleet_run):
    events = watch(cluster, fleet_run)
    assert [len(event.hosts) for event in events] == [256, FLEET - 256]
    events = watch(cluster, fleet_run, with_plan=True, received=b"\xff" * 35)
    assert list(ended_hosts(events)) == list(range(280, FLEET))
    assert max(event.ByteSize() for event in events[1:]) < 256 << 10


def test_a_stalled_reader_is_cut_off_and_resumes(cluster, fleet_run):
    def cut_off():
        logs = "".join(path.read_text() for path in cluster.log_files())
        return any("reader cut off" in line and fleet_run in line for line in logs.splitlines())

    small_window = [("grpc.http2.bdp_probe", 0)]
    got = []
    with watching(cluster, fleet_run, with_plan=True, options=small_window) as events:
        got.append(next(events))
        wait_for("the node gives up", cut_off, every=0.5)
        with pytest.raises(grpc.RpcError) as error:
            for event in events:
                got.append(event)
    assert error.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert not any(event.end for event in got)
    received = sum(1 << index for index in ended_hosts(got)).to_bytes(FLEET // 8 + 1, "little")
    got += watch(cluster, fleet_run, node="n2", received=received)
    assert sorted(ended_hosts(got)) == list(range(FLEET))


def test_the_client_needs_no_watch_for_each_host(cluster, fleet_run):
    with MockNode(cluster) as node:
        result = cluster.nl("run", "follow", fleet_run, *node.flags)
    assert result.returncode == 0 and f"{FLEET} of {FLEET} succeeded" in result.stderr
    # The client watches 50 hosts at a time while an event is late.
    assert "WatchRun" in node.called and node.called.count("WatchTask") < FLEET


def test_polling_gives_the_same_result_as_the_stream(cluster):
    run = create(cluster, MIXED)
    watch(cluster, run)
    results = []
    for missing in [], ["WatchRun"]:
        with MockNode(cluster, missing=missing) as node:
            result = cluster.json("run", "follow", run, *node.flags)
        assert "WatchRun" in node.called
        results.append([dict(task, took_ms=0) for task in result["tasks"]])
    assert results[0] == results[1]
    assert [task["stdout"][:100] for task in results[0]] == ["out\n", SEQUENCE[:100], ""]


def test_the_time_of_a_host_is_that_of_its_command(cluster):
    run = create(cluster, "sleep 1")
    watch(cluster, run)
    tasks = cluster.json("run", "follow", run)["tasks"]
    assert len(tasks) == 3 and all(task["took_ms"] >= 990 for task in tasks), tasks


def test_a_closed_pipe_is_reported_while_the_commands_continue(cluster, tmp_path):
    cmd = f"until [ -e {tmp_path}/go ]; do echo x; sleep 0.1; done"
    client = cluster.spawn("run", "a[1-2]", "--", cmd, bufsize=0)
    try:
        assert client.stdout.readline()
        client.stdout.close()
        assert any(b"the commands continue" in line for line in client.stderr)
    finally:
        (tmp_path / "go").touch()
    assert client.wait(180) == 141
    client.stderr.close()


def test_pruned_output_is_not_called_empty(tmp_path):
    with Cluster(nodes=1, agents=2, sets=["retention-time=4s"], agent_sets=["docker=off"]) as c:
        cmd = f"echo hi; [ $NODELINK_AGENT_ID = a1 ] || {{ {wait_until(tmp_path / 'go')}; }}"
        run = create(c, cmd, agents=["a1", "a2"])
        wait_for("a1's task is pruned", lambda: c.nl("task", "show", f"{run}-1").returncode != 0)
        with MockNode(c) as node:
            client = c.spawn("run", "follow", run, "-b", *node.flags)
            wait_for("the client follows", lambda: "WatchRun" in node.called)
            (tmp_path / "go").touch()
            out, err = client.communicate(timeout=180)
    assert b": the output is missing" in out and b"no output" not in out, (out, err)


def test_the_client_continues_on_another_node(cluster, tmp_path):
    """Also: output appears while its command is running."""
    cmd = f"echo first; {wait_until(tmp_path / 'go')}; echo last"
    addresses = ",".join(cluster.addr(name) for name in cluster.names())
    client = cluster.spawn("run", "a[1-3]", "--parallel", 1, "--addr", addresses, "--", cmd,
                           bufsize=0)
    try:
        assert client.stdout.readline() == b"a1 | first\n"
        run = cluster.json("run", "list")[0]["id"]
        with watching(cluster, run) as events:
            next(events)
            cluster.terminate("n1")
            assert error_of(events).code() == grpc.StatusCode.UNAVAILABLE
    finally:
        (tmp_path / "go").touch()
    out, err = client.communicate(timeout=180)
    assert client.returncode == 0, err
    assert out == b"a1 | last\na2 | first\na2 | last\na3 | first\na3 | last\n"


def test_late_results_and_the_limit_on_readers(tmp_path):
    sets = ["unreachable-after=1s", "disconnect-grace=2s", "leave-orphans=true", "watches-max=1"]
    with Cluster(nodes=1, agents=1, sets=sets, agent_sets=["docker=off"]) as c:
        token = c.control("n1").CreateAgentToken
        token(stubs()["control"].CreateAgentTokenRequest(agent_id="later"))
        cmd = f"touch {tmp_path}/started; {wait_until(tmp_path / 'go')}"
        run = create(c, cmd, agents=["a1", "later"], batches=[1], ask=True)
        wait_for("the command", (tmp_path / "started").exists)
        with watching(c, run) as events:
            hosts = (host for event in events for host in event.hosts)
            c.kill("a1")
            assert not next(host for host in hosts if host.mark == LOST).has_output
            with watching(c, run) as second:
                assert "watches-max" in error_of(second).details()
            c.start("a1")
            next(host for host in hosts if host.late_mark == BEGUN)
            (tmp_path / "go").touch()
            next(host for host in hosts if host.late_mark == SUCCEEDED)
        assert c.nl("run", "cancel", run).returncode == 0
