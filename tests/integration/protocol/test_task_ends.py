"""SubmitTasks with report_end: the ends of many tasks on one stream, from any node, none lost."""

import queue
import threading

import grpc
import pytest

from harness import SLOW, Cluster, Evidence, new_id, stubs, wait_for

OK, NOT_FOUND = 0, 5


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=2) as c:
        yield c


@pytest.fixture(scope="module")
def alone():
    """One node, for what needs no others. It forgets ended tasks soon and readers sooner."""
    with Cluster(nodes=1, agents=1, sets=["retention-count=3", "reader-timeout=2s"]) as c:
        yield c


class Stream:
    """A stream of submits to one node. Reads at once unless told to wait."""

    def __init__(self, cluster, node, read=True):
        m = stubs()
        self.pb, self.command = m["control"], m["command"]
        self.channel = cluster.channel(node)
        stub = m["control_grpc"].ControlServiceStub(self.channel)
        self.requests = queue.SimpleQueue()
        self.call = stub.SubmitTasks(
            iter(self.requests.get, None),
            metadata=(("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}"),),
        )
        self.answers, self.ends, self.headers, self.error = {}, {}, [], None
        self.thread = threading.Thread(target=self._read, daemon=True)
        if read:
            self.thread.start()

    def _read(self):
        try:
            for answer in self.call:
                for end in answer.ends.tasks:
                    self.ends.setdefault(end.task_id, []).append(end)
                if answer.HasField("ends"):
                    self.headers.append(answer.ends.header)
                else:
                    self.answers.setdefault(answer.task_id, []).append(answer)
        except grpc.RpcError as e:
            self.error = e

    def submit(self, task_id, cmd, agent="a1", **spec):
        spec = self.command.TaskSpec(agent_id=agent, cmd=cmd, **spec)
        self.requests.put(self.pb.SubmitTaskRequest(task_id=task_id, spec=spec, report_end=True))

    def ask(self, task_id):
        self.requests.put(self.pb.SubmitTaskRequest(task_id=task_id, report_end=True))

    def wait_end(self, task_id, seconds=60):
        wait_for(f"the end of {task_id}", lambda: task_id in self.ends, seconds)
        return self.ends[task_id][0].task

    def finish(self):
        """Half-closes; the stream ends when all was told."""
        self.requests.put(None)
        self.thread.join(60 * SLOW)
        assert not self.thread.is_alive()
        self.channel.close()
        assert self.error is None, self.error

    def drop(self):
        self.call.cancel()
        self.requests.put(None)
        self.thread.join(30 * SLOW)
        self.channel.close()


def test_each_end_is_told_once(cluster):
    """P1: state, exit code, reason and index of each, through every node, half-closed or not."""
    pb = stubs()["control"]
    for node in cluster.names():
        s = Stream(cluster, node)
        ids = [new_id() for _ in range(300)]
        for i, task_id in enumerate(ids):
            s.submit(task_id, f"exit {i % 3}", agent=f"a{1 + i % 2}")
        killed, slow = new_id(), new_id()
        s.submit(killed, "echo out; kill -9 $$")
        s.submit(slow, "sleep 600", timeout_ms=300)
        s.finish()
        for i, task_id in enumerate(ids):
            (answer,), (end,) = s.answers[task_id], s.ends[task_id]
            assert answer.code == OK and end.code == OK
            code = i % 3
            assert end.task.state == (pb.TASK_COMPLETED if code == 0 else pb.TASK_FAILED)
            assert end.task.result.exit_code == code and end.task.attempt == 1
            assert end.task.reason == (f"exit code {code}" if code else "")
            assert not end.task.HasField("spec") and end.task.finished_ms > 0
        assert s.ends[killed][0].task.result.signal == 9
        assert s.ends[killed][0].task.result.stdout_bytes == 4
        assert s.ends[slow][0].task.state == pb.TASK_TIMED_OUT
        accepted = max(a[0].reply.header.index for a in s.answers.values())
        assert s.headers[-1].index > accepted and s.headers[-1].term > 0
        assert s.headers[-1].node == node


def test_asked_for_later_elsewhere(cluster):
    """A task that has ended, one that still runs, one that nobody knows; nothing runs again."""
    evidence = Evidence(cluster.dir)
    first, other = cluster.names()[0], cluster.names()[1]
    gate = cluster.dir / "gate"
    ended, runs = new_id(), new_id()
    s = Stream(cluster, first)
    s.submit(ended, evidence.command(ended, "exit 7"))
    s.submit(runs, evidence.command(runs, f"while [ ! -e {gate} ]; do sleep 0.05; done; exit 8"))
    assert s.wait_end(ended).result.exit_code == 7
    wait_for("both run", lambda: len(evidence.starts()) == 2)
    s.drop()

    s = Stream(cluster, other)
    nobody = new_id()
    for task_id in (ended, runs, nobody, ended):
        s.ask(task_id)
    wait_for("answers", lambda: len(s.answers.get(ended, [])) == 2 and nobody in s.answers)
    assert s.answers[ended][0].reply.existed
    assert s.answers[nobody][0].code == NOT_FOUND
    assert s.wait_end(ended).result.exit_code == 7
    assert runs not in s.ends
    gate.touch()
    assert s.wait_end(runs).result.exit_code == 8
    s.finish()
    assert len(s.ends[ended]) == 2 and nobody not in s.ends  # asked twice, told twice
    assert evidence.starts() == {ended: 1, runs: 1}


def test_only_on_streams(cluster):
    pb, command = stubs()["control"], stubs()["command"]
    stub, channel = cluster.stub(cluster.names()[0])
    spec = command.TaskSpec(agent_id="a1", cmd="true")
    with pytest.raises(grpc.RpcError) as e:
        stub.SubmitTask(pb.SubmitTaskRequest(task_id=new_id(), spec=spec, report_end=True))
    assert e.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    channel.close()


def test_slow_reader_is_cut_off(alone):
    """Its node holds a bounded part of what it doesn't read; what it was not told it asks for."""
    task_id, n = new_id(), 6000
    s = Stream(alone, "n1")
    s.submit(task_id, "sleep 600")
    alone.wait_task(task_id, states=("running",))  # the stream submits in the background
    assert alone.nl("task", "cancel", task_id, "--reason", "x" * 1000).returncode == 0
    s.wait_end(task_id)
    s.finish()

    s = Stream(alone, "n1", read=False)
    for _ in range(n):
        s.ask(task_id)
    log = alone.dir / "n1" / "nodelinkd.log"
    wait_for("cut off", lambda: "client cut off" in log.read_text(), 60)
    s.thread.start()
    s.thread.join(30 * SLOW)
    assert s.error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert s.error.details().startswith("unknown: the client read nothing for 2000 ms")
    assert 0 < len(s.ends[task_id]) < n
    s.requests.put(None)
    s.channel.close()

    s = Stream(alone, "n1")
    s.ask(task_id)
    assert s.wait_end(task_id).reason == "x" * 1000
    s.finish()


def test_pruned(alone):
    """A task that the cluster has forgotten is not run again for being asked for."""
    evidence = Evidence(alone.dir)
    s = Stream(alone, "n1")
    ids = [new_id() for _ in range(40)]
    for task_id in ids:
        s.submit(task_id, evidence.command(task_id))
    wait_for("all ends", lambda: len(s.ends) == len(ids))

    def forgotten():
        s.answers.pop(ids[0], None)
        s.ask(ids[0])
        wait_for("an answer", lambda: ids[0] in s.answers)
        return s.answers[ids[0]][0].code == NOT_FOUND

    wait_for("the first one is forgotten", forgotten)
    s.finish()
    assert evidence.starts() == {task_id: 1 for task_id in ids}


def test_node_killed_meanwhile(cluster):
    """P1, P2: kill -9 of the node that serves the stream; the client goes on at another one. What
    was not answered is submitted again, what was is asked for by its id. Last: it kills a node."""
    evidence = Evidence(cluster.dir / "n1")
    node = next(n for n in cluster.names() if n != cluster.leader())
    other = next(n for n in cluster.names() if n != node)
    gate = cluster.dir / "kill-gate"
    waits = f"while [ ! -e {gate} ]; do sleep 0.05; done"
    commands = {}
    for i in range(240):
        rest = f"exit {i % 5}" if i % 2 else f"{waits}; exit {i % 5}"
        task_id = new_id()
        commands[task_id] = (evidence.command(task_id, rest), i % 5)
    s = Stream(cluster, node)
    for task_id, (cmd, _) in list(commands.items()):
        s.submit(task_id, cmd)
    wait_for("some answers and some ends", lambda: len(s.answers) > 60 and len(s.ends) > 10)
    cluster.kill(node)
    s.thread.join(30 * SLOW)
    assert s.error is not None
    gate.touch()

    again = Stream(cluster, other)
    for task_id, (cmd, _) in commands.items():
        if task_id not in s.answers:
            again.submit(task_id, cmd)
        elif task_id not in s.ends:
            again.ask(task_id)
    again.finish()
    assert all(a[0].code == OK for a in again.answers.values())
    for task_id, (_, code) in commands.items():
        ends = s.ends.get(task_id, []) + again.ends.get(task_id, [])
        assert [e.task.result.exit_code for e in ends] == [code], task_id
    assert evidence.starts() == {task_id: 1 for task_id in commands}
    s.requests.put(None)
    s.channel.close()
    cluster.start(node)
    cluster.wait_healthy()
    cluster.verify()
