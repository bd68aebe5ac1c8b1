"""Task tracing: the trace context passes from the client to the command, spans reach the collector,
and the export never delays a task."""

import secrets
import time

import grpc
import pytest
from collector import Collector
from harness import Cluster, alive, new_id, wait_for
from http_client import Api
from prometheus import figures


@pytest.fixture(scope="module")
def collector():
    with Collector() as c:
        yield c


@pytest.fixture(scope="module")
def world(collector):
    sets = (f"trace-endpoint={collector.endpoint}",)
    c = Cluster(nodes=3, agents=2, sets=sets)
    c.env["OTEL_EXPORTER_OTLP_TIMEOUT"] = "0"  # a hanging export never ends
    with c:
        yield c


def new_parent(sampled=True):
    """Returns a new trace ID and span ID, and the environment that passes them to the client."""
    trace, span = secrets.token_hex(16), secrets.token_hex(8)
    return trace, span, {"TRACEPARENT": f"00-{trace}-{span}-0{int(sampled)}"}


def figure(world, sample):
    return sum(figures(world.node(n)).get(sample, 0) for n in world.names())


def test_one_trace_from_the_client_to_the_command(world, collector):
    trace, span, env = new_parent()
    command = ("run", "a1", "--idempotency-key", new_id(), "--")
    command += ("sleep 0.2; echo $TRACEPARENT; exit 3",)
    owner = world.owner("a1")
    r = world.nl(*command, env=env)
    assert r.returncode == 3, r.stderr
    (attempt,) = wait_for("the attempt", lambda: collector.of(trace, "attempt"))
    (submit,) = wait_for("the submit", lambda: collector.of(trace, "submit"))
    (commit,) = collector.of(trace, "commit")
    assert submit.parent == span and submit.kind == 2 and not submit.failed
    assert submit.attributes["rpc.method"].startswith("nodelink.v1.ControlService/Submit")
    assert commit.parent == attempt.parent == submit.id
    assert r.stdout == f"00-{trace}-{attempt.id}-01\n"
    assert attempt.attributes["process.exit.code"] == 3 and attempt.failed
    assert 0.2 <= attempt.end - attempt.start < 10
    assert attempt.node in (owner, world.owner("a1"))  # they differ if a node has stalled
    # A repeated submission through another node exports the same submit span, in case the first
    # node could not export it.
    at = world.addr(next(n for n in world.names() if n != submit.node))
    again = world.nl(*command[:-2], "--addr", at, *command[-2:], env=env)
    assert (again.returncode, again.stdout) == (3, r.stdout)
    wait_for("the second try", lambda: len(collector.of(trace, "submit")) == 2)
    assert {s.id for s in collector.of(trace, "submit")} == {submit.id}
    # A repeated submission with another trace ID still refers to the same task.
    other, _, env = new_parent()
    again = world.nl(*command, env=env)
    assert (again.returncode, again.stdout) == (3, r.stdout)
    assert wait_for("the second submit", lambda: collector.of(other))
    assert not collector.of(other, "attempt")


def test_agents_tell_too_and_over_grpc():
    """The agent's span is part of the attempt's trace, and a refused export is sent again."""
    with Collector("grpc") as collector:
        collector.answers = [grpc.StatusCode.UNAVAILABLE]
        sets = (f"trace-endpoint={collector.endpoint}",)
        with Cluster(nodes=1, agents=1, sets=sets, agent_sets=sets) as world:
            trace, _, env = new_parent()
            r = world.nl("run", "a1", "--", "sleep 0.2; exit 3", env=env)
            assert r.returncode == 3, r.stderr
            (process,) = wait_for("the agent's word", lambda: collector.of(trace, "process"))
            (attempt,) = wait_for("the node's word", lambda: collector.of(trace, "attempt"))
            assert process.parent == attempt.id and process.node == "a1" and process.failed
            assert process.attributes["process.exit.code"] == 3
            assert process.attributes["process.pid"] == attempt.attributes["process.pid"]
            assert 0.2 <= process.end - process.start < 10
            assert collector.answers == []
            exported = 'nodelink_trace_spans_total{result="exported"}'
            wait_for("it is counted", lambda: figure(world, exported) >= 3)


def test_what_is_no_trace_begins_a_new_one(world, collector):
    seen = set()
    for bad in ("", "00-0-0-01", f"00-{'0' * 32}-{'1' * 16}-01", f"ff-{'1' * 32}-{'1' * 16}-01"):
        r = world.nl("run", "a1", "--", "echo $TRACEPARENT", env={"TRACEPARENT": bad})
        version, trace, span, flags = r.stdout.strip().split("-")
        assert (version, flags) == ("00", "01") and trace not in ("0" * 32, "1" * 32)
        seen.add(trace)
        (submit,) = wait_for("its submit", lambda: collector.of(trace, "submit"))
        assert submit.parent is None
    assert len(seen) == 4


def test_over_http_and_unsampled(world, collector):
    api = Api(world, "n1")
    traces = [new_parent(), new_parent(sampled=False)]
    tasks = []
    for _, _, env in traces:
        body = {"agent": "a1", "cmd": "echo $TRACEPARENT"}
        headers = {"traceparent": env["TRACEPARENT"]}
        tasks.append(api.ask("POST", "/v1/tasks", body, headers=headers).json()["id"])
    said = []
    for task in tasks:
        world.wait_task(task)
        said.append(world.nl("task", "logs", task).stdout.strip())
    assert [s.split("-")[1::2] for s in said] == [[traces[0][0], "01"], [traces[1][0], "00"]]
    (submit,) = wait_for("the submit", lambda: collector.of(traces[0][0], "submit"))
    assert submit.parent == traces[0][1]
    assert submit.attributes["rpc.method"] == "nodelink.v1.ControlService/SubmitTask"
    wait_for("the attempt", lambda: collector.of(traces[0][0], "attempt"))
    assert not collector.of(traces[1][0])


def test_one_trace_for_all_agents_of_a_run(world, collector):
    trace, _, env = new_parent()
    r = world.nl("run", "--all", "--batch", "1", "--", "true", env=env)
    assert r.returncode == 0, r.stdout + r.stderr
    wait_for("both attempts", lambda: len(collector.of(trace, "attempt")) == 2)


def test_attempts_are_linked_also_across_the_death_of_a_node(world, collector, tmp_path):
    """The spans of two attempts are linked even if the agent's node, which also received the
    submission, dies during the first attempt."""
    trace, _, env = new_parent()
    owner = world.owner("a2")
    gate = f"until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    command = f'test "$NODELINK_ATTEMPT" = 2 || {{ sleep 3; {gate}; exit 1; }}'
    submitted = world.nl(
        *("run", "a2", "--detach", "--attempts", "2", "--addr", world.addr(owner), "--", command),
        env=env,
    )
    task = submitted.stdout.strip()
    wait_for("the submit's span is out", lambda: collector.of(trace, "submit"))
    world.wait_task(task, states={"running"})
    world.kill(owner)
    (tmp_path / "go").touch()
    try:
        assert world.wait_task(task)["state"] == "completed"
        wait_for("both attempts", lambda: len(collector.of(trace, "attempt")) == 2)
        first, second = sorted(collector.of(trace, "attempt"), key=lambda s: s.start)
        assert second.links == [first.id] and first.failed and not second.failed
        assert first.end - first.start >= 3 and owner not in (first.node, second.node)
        (takeover,) = collector.of(trace, "takeover")
        assert takeover.links == [first.id] and takeover.attributes["nodelink.node.before"] == owner
        timing = world.json("task", "show", task, "--timing")
        assert timing["trace_id"] == trace
        assert [p["attempt"] for p in timing["phases"] if p["phase"] == "run"] == [1, 2]
        nodes = [o["node"] for o in timing["owners"]]
        assert nodes[0] == owner and nodes[-1] == first.node
        text = world.nl("task", "show", task, "--timing").stdout
        assert f"trace {trace}" in text and f"agent at {owner}" in text
    finally:
        world.start(owner)
        world.wait_healthy()


def test_a_busy_collector_gets_them_when_it_said(world, collector):
    trace, _, env = new_parent()
    collector.answers += [(503, {"Retry-After": "2"})] * 3  # one refusal for each node
    begun = time.monotonic()
    assert world.nl("run", "a1", "--", "true", env=env).returncode == 0
    wait_for("the attempt", lambda: collector.of(trace, "attempt"))
    wait_for("the submit", lambda: collector.of(trace, "submit"))
    assert time.monotonic() - begun >= 2
    assert len(collector.of(trace, "attempt")) == 1


def test_what_it_refuses_is_dropped_and_counted(world, collector):
    trace, _, env = new_parent()
    dropped = 'nodelink_trace_spans_total{result="dropped"}'
    before = figure(world, dropped)
    collector.answers += [(400, {})] * 3
    assert world.nl("run", "a1", "--", "true", env=env).returncode == 0
    wait_for("drops", lambda: figure(world, dropped) >= before + 3)
    collector.answers.clear()


def test_nobody_waits_for_a_collector_that_hangs_or_is_dead(world, collector):
    def tasks_run():
        for _ in range(10):
            assert world.nl("run", "a1", "--", "true").returncode == 0
        return True

    collector.hang.clear()
    hanging = collector.requests
    wait_for("somebody hangs", lambda: tasks_run() and collector.requests > hanging)
    tasks_run()
    collector.stop()
    tasks_run()
    assert world.nl("status").returncode == 0
    # A task that waited for its export would end only after its spans were dropped.
    trace, _, env = new_parent()
    assert world.nl("run", "a1", "--", "true", env=env).returncode == 0
    collector.start()
    wait_for("its spans", lambda: collector.of(trace, "submit") and collector.of(trace, "attempt"))


def test_a_node_stops_although_its_collector_hangs(world, collector):
    collector.hang.clear()
    before = collector.requests
    pid = world.node("n1")["pid"]
    try:
        for name in world.names():
            assert world.nl("run", "a1", "--addr", world.addr(name), "--", "true").returncode == 0
        wait_for("all hang", lambda: collector.requests >= before + 3)
        world.terminate("n1")
        wait_for("n1 ends", lambda: not alive(pid))
    finally:
        collector.hang.set()
    world.start("n1")
    world.wait_healthy()
