"""A node that cannot serve a stream ends it, so that the client resumes on another node."""

import contextlib
import dataclasses
import functools
import http.client
import os
import pathlib
import queue
import signal
import subprocess
from collections.abc import Callable, Iterator

import grpc
import pytest

import partition
from harness import SLOW, Cluster, contents_below, new_id, stubs, wait_for
from http_client import Api
from node_control import data_dir

AGENT = "a1"


@dataclasses.dataclass
class Scene:
    """`owner` has the agent's connection. `reader` is the node under test."""

    cluster: Cluster
    net: partition.Net
    owner: str
    reader: str
    third: str
    cleanup: contextlib.ExitStack

    def cut_reader_calls(self) -> None:
        """Waits until the reader has noticed that no other node answers its calls."""
        self.net.cut(*[(self.reader, other, "grpc") for other in (self.owner, self.third)])

        def both_unreached():
            request = stubs()["control"].GetStatusRequest()
            members = self.cluster.control(self.reader).GetStatus(request).members
            return sum(member.unreached_ms > 0 for member in members) == 2

        wait_for("the reader reaches no other node", both_unreached)

    def start_cat(self) -> str:
        control = stubs()["control"]
        spec = stubs()["command"].TaskSpec(agent_id=AGENT, argv=["cat"], input=True)
        task = new_id()
        self.cluster.control(self.owner).SubmitTask(
            control.SubmitTaskRequest(task_id=task, spec=spec))
        self.cleanup.callback(self.cluster.wait_task, task)
        self.cleanup.callback(self.cluster.nl, "task", "cancel", task)
        self.cluster.wait_task(task, states=["running"])
        return task

    def call(self, method: str, *requests: object) -> Iterator:
        """Opens a bidirectional stream on the reader, and keeps it open after `requests`."""
        waiting = queue.Queue()
        for request in requests:
            waiting.put(request)
        self.cleanup.callback(waiting.put, None)
        return getattr(self.cluster.control(self.reader), method)(iter(waiting.get, None), 60)

    def send_input(self, task: str, data: bytes) -> Iterator:
        m = stubs()["task"]
        return self.call("SendInput", m.InputRequest(open=m.InputOpen(task_id=task, writer="w")),
                         m.InputRequest(data=m.InputData(data=data)))

    def watch(self, task: str, **fields: object) -> Iterator:
        request = stubs()["control"].WatchTaskRequest(task_id=task, **fields)
        return self.cluster.control(self.reader).WatchTask(request, 60)

    def get(self, path: str) -> http.client.HTTPResponse:
        api = Api(self.cluster, self.reader)
        connection = self.cleanup.enter_context(contextlib.closing(api.connect(60)))
        connection.request("GET", path, headers=api.headers())
        response = connection.getresponse()
        assert response.status == 200
        return response

    def run_cat(self, *nodes: str) -> subprocess.Popen:
        """Starts `run -i cat` through these nodes, and waits until it has echoed a line."""
        addresses = ",".join(map(self.cluster.addr, nodes))
        process = subprocess.Popen(
            [self.cluster.bin / "nodelink", "run", AGENT, "-i", "--addr", addresses, "--", "cat"],
            env=self.cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        process.stdin.write(b"before\n")
        assert process.stdout.readline() == b"before\n"
        return process


@pytest.fixture(scope="module")
def network():
    sets = ["rebalance-after=0", f"leaderless-grace={SLOW}s"]
    cluster, net = partition.cluster_with_net(agents=1, sets=sets)
    try:
        yield cluster, net
    finally:
        net.heal()
        cluster.close()
        net.close()


def scenario(body: Callable, repeats: int = 2) -> Callable:
    """Repeats a failed test if a stall of the machine has moved the agent or caused an election.
    A test that moves the agent itself must not be repeated, because that would hide any failure."""

    def test(network, tmp_path):
        cluster, net = network

        def layout():
            cluster.wait_healthy()
            agent = cluster.json("agent", "show", AGENT)
            terms = [cluster.control(n).GetStatus(stubs()["control"].GetStatusRequest()).term
                     for n in cluster.names()]
            return agent["node"], agent["epoch"], max(terms)

        for tries_left in range(repeats, -1, -1):
            before = layout()
            leader = partition.leader_among(cluster, cluster.names())
            others = sorted(set(cluster.names()) - {before[0]}, key=lambda n: n == leader)
            try:
                with contextlib.ExitStack() as cleanup:
                    try:
                        return body(Scene(cluster, net, before[0], *others, cleanup), tmp_path)
                    finally:
                        net.heal()
            except (AssertionError, grpc.RpcError):
                if tries_left == 0 or layout() == before:
                    raise

    test.__doc__ = body.__doc__
    return test


def unavailable(stream: Iterator) -> str:
    """Reads a gRPC stream to its end, and returns the message of its UNAVAILABLE status."""
    with pytest.raises(grpc.RpcError) as error:
        list(stream)
    if error.value.code() != grpc.StatusCode.UNAVAILABLE:
        raise error.value
    return error.value.details()


def incomplete_body(response: http.client.HTTPResponse) -> bytes:
    with pytest.raises(http.client.IncompleteRead) as error:
        response.read()
    return error.value.partial


@scenario
def test_streams_end_when_the_agents_node_is_unreachable(s: Scene, tmp_path: pathlib.Path):
    task = s.start_cat()
    typed, output, states = s.send_input(task, b"hello"), s.watch(task, output=True), s.watch(task)
    assert next(e.stdout for e in output if e.stdout) == b"hello"
    next(reply for reply in typed if reply.taken == 5)
    raw, events = s.get(f"/v1/tasks/{task}/output?follow=true"), s.get(f"/v1/tasks/{task}/events")
    assert raw.read(5) == b"hello"
    client = s.run_cat(s.reader, s.third)

    s.net.cut((s.reader, s.owner, "grpc"))
    client.stdin.write(b"during\n")
    only_reader = ["--addr", s.cluster.addr(s.reader), "--patience", f"{2 * SLOW}s"]
    logs = [s.cluster.spawn("task", "logs", task, *only_reader, *f) for f in ([], ["-f"])]
    cause = f"node {s.reader} can't reach node {s.owner} at "
    message = unavailable(output)
    assert cause in message and message.endswith("resume attempt 1 at stdout 5, stderr 0")
    message = unavailable(typed)
    assert cause in message and "input offset 5" in message
    assert incomplete_body(raw) == b""
    assert f": failed: {cause}".encode() in incomplete_body(events)
    assert client.communicate(b"after\n", timeout=60 * SLOW)[0] == b"during\nafter\n"
    assert client.returncode == 0

    # New streams are refused, so a client with only this address gives up.
    assert cause in unavailable(s.send_input(task, b""))
    for process in logs:
        out, err = process.communicate(timeout=60 * SLOW)
        assert process.returncode != 0 and out == b"" and cause.encode() in err
    api, path = Api(s.cluster, s.reader), f"/v1/agents/{AGENT}/files?path={tmp_path}/file"
    for reply in (api.get(f"/v1/tasks/{task}/output"), api.get(path), api.ask("PUT", path, b"x")):
        assert reply.status == 503 and cause in reply.json()["error"]["message"]

    # The task's state, and output that the cluster stores, do not need the agent's node.
    s.cluster.nl("task", "cancel", task)
    assert list(states)[-1].end
    assert b"".join(e.stdout for e in s.watch(task, output=True)) == b"hello"


@scenario
def test_an_upload_reaches_the_agent_through_a_third_node(s: Scene, tmp_path: pathlib.Path):
    """The reader stores the only copy, because it cannot reach any other node during the upload."""
    m, data = stubs(), os.urandom(100_000)
    control = s.cluster.control(s.reader)
    s.cut_reader_calls()
    upload = control.Upload(iter([m["control"].UploadRequest(data=data)]), 60)
    s.cleanup.callback(upload.cancel)
    upload_id = next(reply.id for reply in upload if reply.whole)
    s.net.heal()
    s.net.cut((s.owner, s.reader, "grpc"))
    task = new_id()
    spec = m["command"].TaskSpec(
        agent_id=AGENT, argv=["tee", str(tmp_path / task)], input=True, upload=upload_id)
    control.SubmitTask(m["control"].SubmitTaskRequest(task_id=task, spec=spec))
    assert s.cluster.wait_task(task)["state"] == "completed"
    assert (tmp_path / task).read_bytes() == data


@scenario
def test_an_upload_gets_its_copy_when_the_other_nodes_are_back(s: Scene, _: pathlib.Path):
    """Without a copy, the failure of the reader would lose the whole upload."""
    request, piece = stubs()["control"].UploadRequest, os.urandom(10_000)
    requests = queue.Queue()
    s.cleanup.callback(requests.put, None)
    s.cut_reader_calls()
    requests.put(request(key="c" * 26, anew=True))
    upload = s.cluster.control(s.reader).Upload(iter(requests.get, None), 60)
    s.cleanup.callback(upload.cancel)
    next(upload)
    s.net.heal()

    def copied():
        requests.put(request(data=piece))
        folders = [data_dir(s.cluster, name) / "uploads" for name in (s.owner, s.third)]
        return any(piece in data for folder in folders for data in contents_below(folder).values())

    wait_for("another node has a copy", copied)


@scenario
def test_streams_end_when_the_node_has_no_leader(s: Scene, _: pathlib.Path):
    control = stubs()["control"]
    task = s.start_cat()
    states = s.watch(task)
    ends = s.call("SubmitTasks", control.SubmitTaskRequest(task_id=task, report_end=True))
    upload = s.call("Upload", control.UploadRequest(key="k" * 26))
    for stream in (states, ends, upload):
        next(stream)
    events = s.get("/v1/events")

    s.net.isolate(s.reader)
    cause = f"no quorum: node {s.reader} "
    for stream in (states, ends, upload):
        assert cause in unavailable(stream)
    assert f": failed: {cause}".encode() in incomplete_body(events)
    assert cause in unavailable(s.watch(task))
    assert cause in unavailable(s.send_input(task, b""))
    reply = Api(s.cluster, s.reader).get("/v1/events")
    assert reply.status == 503 and cause in reply.json()["error"]["message"]
    assert list(s.watch(task, stale=True, no_follow=True))[-1].end


@functools.partial(scenario, repeats=0)
def test_streams_follow_an_agent_whose_node_falls_silent(s: Scene, _: pathlib.Path):
    """The client has no other node to try. Input that the silent node holds arrives only once."""
    client = s.run_cat(s.reader)
    pid = s.cluster.node(s.owner)["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        client.stdin.write(b"during\n")
        assert client.stdout.readline() == b"during\n"
    finally:
        os.kill(pid, signal.SIGCONT)
    assert client.communicate(b"after\n", timeout=60 * SLOW)[0] == b"after\n"
    assert client.returncode == 0
