"""Tests the streams of a three-node cluster with independent agent and client implementations,
while agents connect, move and are replaced, and while nodes stop, freeze and die.

All tests share one cluster. Each test leaves it healthy, and the last one stops it."""

import os
import signal
import threading
import time

import grpc
import pytest

from fake_agents import C, JournalAgent, StockAgent, Watch, new_token
from harness import SLOW, Cluster, adopted, new_id, stubs, wait_for

SETS = [
    f"leaderless-grace={SLOW}s",  # longer than an election
    "unreachable-after=1s",
    "disconnect-grace=3s",
    f"agent-ping-interval={SLOW}s",  # a fake agent must answer a ping within this time
]
S = grpc.StatusCode


@pytest.fixture(scope="module")
def cluster():
    with adopted(), Cluster(agents=0, sets=SETS) as c:
        wait_all_up(c)
        yield c


# ---- client requests, sent to n1 unless the node matters


def status(cluster, node):
    """Returns the status of a node that is running or about to start. Uses wait_for_ready, because
    Python's gRPC reconnects slowly unless a call is waiting."""
    return cluster.control(node).GetStatus(C.GetStatusRequest(), wait_for_ready=True)


def submit(cluster, node, agent, cmd="true", task_id="", timeout=15, **spec):
    spec = stubs()["command"].TaskSpec(agent_id=agent, cmd=cmd, **spec)
    request = C.SubmitTaskRequest(task_id=task_id, spec=spec)
    return cluster.control(node).SubmitTask(request, timeout=timeout).task_id


def cancel(cluster, task, reason=""):
    return cluster.control("n1").CancelTask(C.CancelTaskRequest(task_id=task, reason=reason))


def task_of(cluster, task, node="n1"):
    return cluster.control(node).GetTask(C.GetTaskRequest(task_id=task)).task


def agent_of(cluster, agent, node="n1"):
    return cluster.control(node).GetAgent(C.GetAgentRequest(agent_id=agent)).agent


def refusal(call):
    with pytest.raises(grpc.RpcError) as e:
        call()
    return e.value.code(), e.value.details()


# ---- wait helpers


def wait_running(cluster, task, node="n1"):
    wait_for(f"{task} runs", lambda: task_of(cluster, task, node).state == C.TASK_RUNNING)


def wait_end(cluster, task, node="n1"):
    def ended():
        t = task_of(cluster, task, node)
        return t if t.state >= C.TASK_COMPLETED else None

    return wait_for(f"{task} has ended", ended)


def wait_gone(cluster, agent):
    wait_for(
        f"{agent} is not connected",
        lambda: agent_of(cluster, agent).connection != C.AGENT_CONNECTED,
    )


def wait_all_up(cluster):
    """Waits until every node reports a leader and all members as up."""

    def up():
        seen = [status(cluster, n) for n in cluster.names()]
        return all(s.leader_id and all(m.up for m in s.members) for s in seen)

    wait_for("all nodes are up and know a leader", up)


def wait_role(cluster, role):
    """Waits until a node has this Raft role, and returns the first such node."""

    def found():
        return next((n for n in cluster.names() if status(cluster, n).role == role), None)

    return wait_for(f"a {role}", found)


# ---- tasks, output, cancels


def test_stock_agent_serves_clients_of_every_node(cluster):
    agent = StockAgent(cluster, "s1", "n2")
    wait_for("connected", lambda: agent_of(cluster, "s1").connection == C.AGENT_CONNECTED)
    assert agent_of(cluster, "s1").node == "n2"
    for node in cluster.names():
        task = submit(cluster, node, "s1", "echo out; echo err >&2; exit 5")
        w = Watch(cluster, node, task).wait()
        assert w.out == [b"out\n", b"err\n"] and w.ended and not w.gaps(), (w.out, w.error)
        t = task_of(cluster, task, node)
        assert (t.state, t.result.exit_code, t.result.stdout_bytes) == (C.TASK_FAILED, 5, 4)
    big = submit(cluster, "n3", "s1", "head -c 700000 /dev/zero | tr '\\0' x")
    assert Watch(cluster, "n1", big).wait().out[0] == b"x" * 700000

    task = submit(cluster, "n3", "s1", "echo here; sleep 300")
    w = Watch(cluster, "n1", task)
    wait_for("output", lambda: w.out[0] == b"here\n")
    for node in cluster.names():
        now = Watch(cluster, node, task, no_follow=True).wait()
        assert now.out[0] == b"here\n" and now.ended, (now.out, now.error)
    assert cancel(cluster, task, "enough").outcome == C.CancelTaskReply.REQUESTED
    t = wait_end(cluster, task)
    assert (t.state, t.reason) == (C.TASK_CANCELLED, "enough")
    late = cancel(cluster, task)
    assert (late.outcome, late.state) == (C.CancelTaskReply.TOO_LATE, C.TASK_CANCELLED)
    timed = submit(cluster, "n1", "s1", "sleep 300", timeout_ms=300)
    assert wait_end(cluster, timed).state == C.TASK_TIMED_OUT

    assert all(r.attempt == 0 and r.epoch == 0 for r in agent.requests)
    agent.leave()
    wait_gone(cluster, "s1")


def test_output_of_a_running_task_is_the_same_at_every_node(cluster):
    """Guarantee P5 (output is exact): the output is the same when followed from the start, read as
    a snapshot, or read from an offset after the task has ended."""
    agent = JournalAgent(cluster, "j1", new_token(cluster, "j1", "n3")).join("n1")
    task = submit(cluster, "n2", "j1")
    wait_running(cluster, task)
    assert task_of(cluster, task).pid == 4711
    watches = [Watch(cluster, n, task) for n in cluster.names()]
    agent.write(task, b"hello ")
    wait_for("output everywhere", lambda: all(w.out[0] == b"hello " for w in watches))
    agent.write(task, b"e", 1)
    # Simulate a slow agent. A read without follow must still return all output so far.
    agent.pause_s = 0.6
    for now in [Watch(cluster, n, task, no_follow=True) for n in cluster.names()]:
        assert now.wait().out == [b"hello ", b"e"] and now.ended, (now.out, now.error)
    agent.pause_s = 0
    agent.write(task, b"e" * 2999999, 1)
    agent.write(task, b"world")
    agent.finish(task)
    for w in watches:
        w.wait()
        assert (w.out[0], w.out[1] == b"e" * 3000000) == (b"hello world", True) and w.ended
        assert w.states()[-1] == C.TASK_COMPLETED and not w.gaps()
    wait_for("acknowledged", lambda: agent.acks == [task])
    late = Watch(cluster, "n2", task, offsets=(6, 2999999)).wait()
    assert late.out == [b"world", b"e"] and late.ended
    agent.leave()
    wait_gone(cluster, "j1")
    nobody = Watch(cluster, "n2", task, no_follow=True).wait()
    assert nobody.error and nobody.error[0] == S.UNAVAILABLE, nobody.error


def test_full_agent_gets_no_more_and_what_waits_can_be_cancelled(cluster):
    agent = JournalAgent(cluster, "c1", capacity=2).join("n2")
    tasks = [submit(cluster, node, "c1") for node in ("n1", "n2", "n3", "n1", "n2")]
    wait_for("two started", lambda: len(agent.starts) == 2)
    reply = cancel(cluster, tasks[3])
    assert reply.outcome in (C.CancelTaskReply.REQUESTED, C.CancelTaskReply.CANCELLED)
    # The task is cancelled even though the agent has no free capacity.
    assert wait_end(cluster, tasks[3]).state == C.TASK_CANCELLED
    rest = [t for t in tasks if t != tasks[3]]

    def all_finished():
        jobs = dict(agent.jobs)  # finishing one starts the next
        for task, job in jobs.items():
            if not job.result:
                agent.finish(task)
        return len(jobs) >= len(rest)

    wait_for("each has had its turn", all_finished)
    for task in rest:
        wait_end(cluster, task)
    assert sorted(agent.starts) == sorted(rest)
    agent.leave()


def test_refusals_say_why(cluster):
    new_token(cluster, "never")
    assert refusal(lambda: submit(cluster, "n2", "nobody"))[0] == S.NOT_FOUND
    assert refusal(lambda: submit(cluster, "n2", "a b"))[0] == S.INVALID_ARGUMENT
    assert refusal(lambda: submit(cluster, "n2", "never", env=["X"]))[0] == S.INVALID_ARGUMENT
    assert refusal(lambda: submit(cluster, "n2", "never"))[0] == S.FAILED_PRECONDITION
    assert refusal(lambda: task_of(cluster, new_id(), "n2"))[0] == S.NOT_FOUND


def test_task_of_an_agent_that_never_comes(cluster):
    """Guarantee P8 (idempotent submission): submitting twice creates one task. The task ends when
    its wait for the agent expires, and it appears in the task list."""
    new_token(cluster, "never")
    tasks = [new_id() for _ in range(4)]
    for task in tasks:
        for node in "n2", "n3":
            submit(cluster, node, "never", task_id=task, wait_for_agent_ms=600)
    other = refusal(lambda: submit(cluster, "n2", "never", "x", task_id=tasks[0]))
    assert other[0] == S.ALREADY_EXISTS
    t = wait_end(cluster, tasks[0])
    assert t.state == C.TASK_FAILED and "did not connect" in t.reason
    w = Watch(cluster, "n2", tasks[0]).wait()
    assert w.ended and w.states() == [C.TASK_FAILED]

    pages, token = [], ""
    while token or not pages:
        request = C.ListTasksRequest(limit=3, page_token=token)
        reply = cluster.control("n2").ListTasks(request)
        pages.append([t.id for t in reply.tasks])
        token = reply.next_page_token
    assert len(pages) > 1 and len(pages[0]) == 3
    seen = sum(pages, [])
    assert len(seen) == len(set(seen)) and set(tasks) <= set(seen)


# ---- agents that move


def test_newer_stream_replaces_the_older_and_a_revoked_token_ends_it(cluster):
    """P7, P14."""
    first = JournalAgent(cluster, "r1").join("n1")
    second = first.twin().join("n2")
    wait_for("the first is closed", lambda: first.status)
    assert first.status[0] == S.ABORTED and "replaced" in first.status[1]
    cluster.control("n3").RevokeAgentToken(C.RevokeAgentTokenRequest(agent_id="r1"))
    wait_for("the second is closed", lambda: second.status)
    assert second.status[0] == S.UNAUTHENTICATED
    third = second.twin().connect("n3")
    wait_for("refused", lambda: third.status)
    assert third.status[0] == S.UNAUTHENTICATED
    for agent in first, second, third:
        agent.leave()


def test_tasks_given_while_a_hello_is_on_its_way(cluster):
    """Guarantee P1 (no task is lost): while an agent's Hello to a new node is delayed, its previous
    node still dispatches tasks. Those tasks must continue although the Hello does not list them."""
    late = wait_role(cluster, "follower")
    before = next(n for n in cluster.names() if n != late)
    agent = JournalAgent(cluster, "l1").join(before)
    moved = agent.twin()
    pid = cluster.node(late)["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        moved.connect(late)
        runs, ends = [submit(cluster, before, "l1") for _ in range(2)]
        for task in runs, ends:
            wait_running(cluster, task, before)
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for("welcomed", moved.welcomed.is_set)
    moved.finish(ends)
    assert wait_end(cluster, ends).state == C.TASK_COMPLETED
    t = task_of(cluster, runs)
    assert (t.state, t.reason) == (C.TASK_RUNNING, "")
    moved.finish(runs)
    assert wait_end(cluster, runs).state == C.TASK_COMPLETED
    moved.leave()


def test_readers_wait_for_the_welcome(cluster):
    """When an agent moves, output readers on other nodes contact its new node as soon as the
    registration commits. A busy node that handles both at once must still send the Welcome to the
    agent before any output request."""
    owner = wait_role(cluster, "follower")
    agent = JournalAgent(cluster, "w1").join(owner)
    task = submit(cluster, owner, "w1")
    wait_for("started", lambda: agent.starts)
    watches = [Watch(cluster, n, task) for n in cluster.names() if n != owner for _ in range(5)]
    pid, over = cluster.node(owner)["pid"], threading.Event()

    def stutter():
        while not over.wait(0.004):
            os.kill(pid, signal.SIGSTOP)
            time.sleep(0.02)
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=stutter)
    thread.start()
    try:
        for i in range(20):
            agent.write(task, b"x")
            wait_for("all have it", lambda: all(len(w.out[0]) > i for w in watches))
            agent.leave()
            wait_for("closed", lambda: agent.status)
            agent.join(owner)
    finally:
        over.set()
        thread.join()
    agent.finish(task)
    for w in watches:
        w.wait()
    agent.leave()


# ---- nodes that stop and die


def test_reader_and_task_go_on_when_the_owner_dies(cluster):
    """Guarantees P1 (no task is lost), P2 (at most one start) and P5 (output is exact)."""
    agent = JournalAgent(cluster, "m1").join("n3")
    task = submit(cluster, "n1", "m1")
    wait_for("started", lambda: agent.starts)
    w = Watch(cluster, "n1", task)
    agent.write(task, b"a" * 100000)
    wait_for("first part", lambda: len(w.out[0]) == 100000)
    cluster.kill("n3")
    agent.leave()
    agent.write(task, b"b" * 100000)
    agent.join("n2")
    wait_for("second part", lambda: len(w.out[0]) == 200000)
    agent.write(task, b"c")
    agent.finish(task)
    w.wait(30)
    assert w.out[0] == b"a" * 100000 + b"b" * 100000 + b"c" and not w.gaps() and w.ended
    assert agent.starts == [task]
    t = task_of(cluster, task)
    assert t.state == C.TASK_COMPLETED and t.attempt == 1
    wait_for("the node is down", lambda: not all(m.up for m in status(cluster, "n1").members))
    cluster.start("n3")
    wait_all_up(cluster)
    assert task_of(cluster, task, "n3").state == C.TASK_COMPLETED
    agent.leave()


def test_agent_whose_metadata_has_hyphens_only(cluster):
    """An agent can connect through a proxy that drops header names with underscores. The other
    tests here use underscores."""
    agent = JournalAgent(cluster, "h1")
    agent.names = ("agent-id", "agent-token")
    agent.join("n1").leave()


def test_leader_that_stops_sends_its_agents_away(cluster):
    """On SIGTERM, the leader tells its agents to move and exits with code 0. Their tasks keep
    running."""
    leader = wait_role(cluster, "leader")
    others = [n for n in cluster.names() if n != leader]
    agent = JournalAgent(cluster, "d1").join(leader)
    task = submit(cluster, leader, "d1")
    wait_for("started", lambda: agent.starts)
    cluster.terminate(leader)
    wait_for("it is told to move", lambda: agent.drained or agent.status)
    agent.leave()
    agent.join(others[0])
    agent.finish(task)
    assert wait_end(cluster, task, others[1]).state == C.TASK_COMPLETED
    assert cluster.exit_code(leader) == 0
    agent.leave()
    cluster.start(leader)
    wait_all_up(cluster)


def test_node_without_quorum_says_so(cluster):
    """Guarantees P4 (linearizable reads) and P13 (errors state the outcome): a node without a
    quorum reports that to submitters, readers and its agents."""
    def answer_to(call):
        """The node answers shortly before the call's deadline, so a stall can make it too late."""
        def in_time():
            code, text = refusal(call)
            return code != S.DEADLINE_EXCEEDED and (code, text)

        return wait_for("an answer before the deadline", in_time)

    survivor, *rest = cluster.names()
    agent = JournalAgent(cluster, "q1").join(survivor)
    for node in rest:
        cluster.kill(node)
    wait_for("no leader", lambda: not status(cluster, survivor).leader_id)
    code, text = answer_to(lambda: submit(cluster, survivor, "q1", timeout=2))
    assert code == S.UNAVAILABLE and text.startswith(("failed: no quorum", "unknown: ")), text
    get = cluster.control(survivor).GetAgent
    code, text = answer_to(lambda: get(C.GetAgentRequest(agent_id="q1"), timeout=2))
    assert code == S.UNAVAILABLE and text.startswith("failed: no quorum"), text
    reply = get(C.GetAgentRequest(agent_id="q1", read=C.ReadOptions(stale=True)))
    assert reply.header.stale and reply.agent.id == "q1"
    wait_for("the agent is sent away", lambda: agent.status)
    assert agent.status[0] == S.UNAVAILABLE
    for node in rest:
        cluster.start(node)
    wait_all_up(cluster)
    agent.join(survivor)
    agent.leave()


def test_nodes_are_equal_and_end_in_order(cluster):
    """Guarantee P12 (all nodes have the same state) holds after all tests above. This test must run
    last, because it stops all nodes of the shared cluster."""
    cluster.verify()
    cluster.started.discard(cluster)  # no later test uses it
    for node in cluster.names():
        cluster.terminate(node)
    assert [cluster.exit_code(node) for node in cluster.names()] == [0, 0, 0]
