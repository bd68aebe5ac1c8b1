"""Fake agents and an output reader that tests control. They use python3-grpcio and share no code
with nodelink."""

import dataclasses
import hashlib
import os
import queue
import signal
import subprocess
import threading
import time

import grpc

from harness import SLOW, stubs, wait_for

C, T = stubs()["control"], stubs()["task"]
STREAMS = ("stdout", "stderr")
READ_MAX = 256 << 10  # the most output bytes in one WatchTask event


def new_token(cluster, agent_id, node="n1"):
    request = C.CreateAgentTokenRequest(agent_id=agent_id)
    return cluster.control(node).CreateAgentToken(request).token


class FakeAgent:
    """An agent's stream to one node. A thread passes each incoming message to `handle`."""

    names = ("agent_id", "agent_token")  # metadata keys; tests may use hyphens instead

    def __init__(self, cluster, agent_id, token=None):
        self.cluster, self.agent_id = cluster, agent_id
        self.token = token or new_token(cluster, agent_id)
        self.lock = threading.RLock()

    def open(self, node, *metadata):
        self.out, self.status = queue.Queue(), None  # status: (code, details) of the stream's end
        self.channel = self.cluster.channel(node)
        service = stubs()["task_grpc"].TaskServiceStub(self.channel)
        who = zip(self.names, (self.agent_id, self.token))
        stream = service.StreamTasks(iter(self.out.get, None), metadata=(*who, *metadata))
        threading.Thread(target=self.serve, args=(stream, self.out), daemon=True).start()

    def say(self, **fields):
        self.out.put(T.TaskResponse(agent_id=self.agent_id, **fields))

    def serve(self, stream, out):
        status = (grpc.StatusCode.OK, "")
        try:
            for request in stream:
                with self.lock:
                    if self.out is out:  # ignore messages from an earlier stream
                        self.handle(request)
        except grpc.RpcError as e:
            status = (e.code(), e.details())
        with self.lock:
            if self.out is out:
                self.status = status


class StockAgent(FakeAgent):
    """An agent that speaks only the base protocol, without extensions. It runs commands with
    /bin/sh."""

    def __init__(self, cluster, agent_id, node):
        super().__init__(cluster, agent_id)
        self.requests, self.processes, self.cancelled = [], {}, set()
        self.open(node)

    def handle(self, request):
        self.requests.append(request)
        if request.HasField("shell_execute"):
            threading.Thread(target=self.run, args=(request,), daemon=True).start()
        elif request.HasField("task_cancel"):
            self.cancelled.add(request.task_id)
            process = self.processes.get(request.task_id)
            if process:
                os.killpg(process.pid, signal.SIGTERM)

    def run(self, request):
        task = request.task_id
        process = subprocess.Popen(
            ["/bin/sh", "-c", request.shell_execute.cmd],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        self.processes[task] = process
        self.say(task_id=task, status=T.TaskResponse.IN_PROGRESS)

        def pump(name):
            while data := os.read(getattr(process, name).fileno(), 30000):
                output = T.ShellExecuteResponse(**{name: data})
                self.say(task_id=task, status=T.TaskResponse.IN_PROGRESS, shell_execute=output)

        pumps = [threading.Thread(target=pump, args=(name,)) for name in STREAMS]
        for p in pumps:
            p.start()
        for p in pumps:
            p.join()
        code = process.wait()
        self.say(
            task_id=task,
            is_final=True,
            cancelled=task in self.cancelled,
            status=T.TaskResponse.FAILURE if code else T.TaskResponse.COMPLETED,
            shell_execute=T.ShellExecuteResponse(exit_code=code),
        )

    def leave(self):
        self.out.put(None)
        self.channel.close()


@dataclasses.dataclass
class Job:
    """A task that a JournalAgent pretends to run, with its output and result."""

    out: list = dataclasses.field(default_factory=lambda: [b"", b""])
    result: T.TaskResult = None
    acked: bool = False


@dataclasses.dataclass
class Reader:
    """A node's subscription to the output of one task."""

    task: str
    at: list
    credit: int


class JournalAgent(FakeAgent):
    """An agent that speaks the protocol extensions. A job's output is a byte string that the test
    appends to. Jobs outlive the stream, so the agent can move between nodes in the middle of a
    chunk."""

    hostname = "here"
    hello = {}  # extra fields for the Hello message

    def __init__(self, cluster, agent_id, token=None, capacity=0):
        super().__init__(cluster, agent_id, token)
        self.capacity = capacity
        self.pause_s = 0  # delay before each message to a newly opened reader
        self.jobs, self.epoch, self.acks, self.starts = {}, 0, [], []
        self.drained = False
        self.wrong = []  # protocol violations that nodes have committed

    def twin(self):
        """Returns a second instance of this agent, with the same token and jobs."""
        twin = JournalAgent(self.cluster, self.agent_id, self.token, self.capacity)
        twin.epoch, twin.jobs = self.epoch, self.jobs
        return twin

    # ---- the stream

    def connect(self, node):
        with self.lock:
            self.readers, self.drained, self.welcomed = {}, False, threading.Event()
            phases = {
                task: T.TaskRef.FINISHED if job.result else T.TaskRef.RUNNING
                for task, job in self.jobs.items()
                if not job.acked
            }
            self.named = set(phases)
            self.open(node, ("nodelink-protocol", "1"))
            self.say(
                hello=T.Hello(
                    version="test",
                    boot_id="b1",
                    journal_id="j1",
                    hostname=self.hostname,
                    capacity=self.capacity,
                    last_epoch=self.epoch,
                    tasks=[T.TaskRef(task_id=t, attempt=1, phase=p) for t, p in phases.items()],
                    **self.hello,
                )
            )
        return self

    def join(self, node):
        """Connects and waits for the Welcome, retrying if the node does not accept agents yet."""

        def welcomed():
            self.connect(node)
            wait_for("an answer", lambda: self.welcomed.is_set() or self.status)
            if not self.welcomed.is_set():
                assert self.status[0] == grpc.StatusCode.UNAVAILABLE, self.status
            return self.welcomed.is_set()

        wait_for(f"{self.agent_id} joins {node}", welcomed)
        return self

    def leave(self):
        self.channel.close()
        self.out.put(None)
        assert not self.wrong, self.wrong

    # ---- messages from the node

    def handle(self, request):
        kind = request.WhichOneof("task") or request.WhichOneof("control")
        # Record a message that arrives before the Welcome as a protocol violation. Real agents
        # ignore such messages, so an early OutputOpen would never be answered.
        if kind not in ("pong", "welcome") and not self.welcomed.is_set():
            self.wrong.append(f"{kind} before the Welcome")
        getattr(self, f"on_{kind}")(request)

    def on_welcome(self, request):
        if request.welcome.epoch <= self.epoch:
            self.wrong.append(f"epoch {request.welcome.epoch} after {self.epoch}")
        self.epoch = request.welcome.epoch
        for task, job in self.jobs.items():
            if job.result and not job.acked:
                self.say_result(task)
            elif not job.result and task not in self.named:
                self.say_started(task)
        self.welcomed.set()

    def on_shell_execute(self, request):
        if request.epoch != self.epoch:
            self.wrong.append(f"a task of epoch {request.epoch} in {self.epoch}")
        if request.task_id not in self.jobs:
            self.starts.append(request.task_id)
            self.jobs[request.task_id] = Job()
        self.say_started(request.task_id)

    def on_task_cancel(self, request):
        pass  # ignore the cancel; only the test ends a job

    def on_result_ack(self, request):
        task = request.result_ack.task_id
        self.acks.append(task)
        if task in self.jobs:
            self.jobs[task].acked = True

    def on_output_open(self, request):
        o = request.output_open
        if (o.now or self.pause_s) and o.task_id in self.jobs:
            out = list(self.jobs[o.task_id].out)
            threading.Thread(target=self.show, args=(o, out), daemon=True).start()
        else:
            self.readers[o.sub] = Reader(o.task_id, [o.stdout_offset, o.stderr_offset], o.credit)
            self.pump(o.sub)

    def on_output_credit(self, request):
        credit = request.output_credit
        if credit.sub in self.readers:
            self.readers[credit.sub].credit += credit.bytes
            self.pump(credit.sub)

    def on_output_close(self, request):
        self.readers.pop(request.output_close.sub, None)

    def on_drain(self, request):
        self.drained = True

    def on_pong(self, request):
        pass  # the node sends a pong only to push its headers through proxies

    def on_ping(self, request):
        self.say(pong=T.Pong(nonce=request.ping.nonce))

    # ---- messages to the node

    def say_started(self, task):
        self.say(
            task_id=task,
            attempt=1,
            epoch=self.epoch,
            status=T.TaskResponse.IN_PROGRESS,
            started=T.TaskStarted(started_ms=1, pid=4711),
        )

    def say_result(self, task):
        self.say(
            task_id=task,
            attempt=1,
            epoch=self.epoch,
            is_final=True,
            result=self.jobs[task].result,
            status=T.TaskResponse.COMPLETED,
        )

    def say_output(self, sub, task, name, at, data, now=False):
        self.say(
            sub=sub,
            task_id=task,
            epoch=self.epoch,
            now=now,
            shell_execute=T.ShellExecuteResponse(**{name: data}),
            **{f"{name}_offset": at},
        )

    def say_end(self, sub, task, why, **fields):
        self.readers.pop(sub, None)
        self.say(sub=sub, task_id=task, output_end=T.OutputEnd(sub=sub, why=why, **fields))

    def show(self, o, out):
        """Sends the output that existed when the reader opened, one message per stream. Then sends
        the end, unless the reader follows the task."""
        for name, at, data in zip(STREAMS, (o.stdout_offset, o.stderr_offset), out):
            time.sleep(self.pause_s)
            self.say_output(o.sub, o.task_id, name, at, data[at:], o.now)
        time.sleep(self.pause_s)
        if o.now:
            self.say_end(o.sub, o.task_id, T.OutputEnd.NOW)

    def pump(self, sub):
        """Sends a reader the available output, up to its flow-control credit."""
        reader = self.readers[sub]
        job = self.jobs.get(reader.task)
        if job is None:
            self.say_end(sub, reader.task, T.OutputEnd.GONE, message="no such task")
            return
        for i, name in enumerate(STREAMS):
            while reader.at[i] < len(job.out[i]) and reader.credit > 0:
                at = reader.at[i]
                data = job.out[i][at : at + min(50000, reader.credit)]
                self.say_output(sub, reader.task, name, at, data)
                reader.at[i] += len(data)
                reader.credit -= len(data)
        if job.result and reader.at == [len(out) for out in job.out]:
            stdout, stderr = reader.at
            complete = T.OutputEnd.COMPLETE
            self.say_end(sub, reader.task, complete, stdout_bytes=stdout, stderr_bytes=stderr)

    # ---- job actions that tests trigger

    def write(self, task, data, stream=0):
        with self.lock:
            self.jobs[task].out[stream] += data
            self.pump_all(task)

    def finish(self, task):
        with self.lock:
            out = self.jobs[task].out
            self.jobs[task].result = T.TaskResult(
                kind=T.TaskResult.EXITED,
                stdout_bytes=len(out[0]),
                stderr_bytes=len(out[1]),
                stdout_sha256=hashlib.sha256(out[0]).digest(),
                stderr_sha256=hashlib.sha256(out[1]).digest(),
            )
            self.say_result(task)
            self.pump_all(task)

    def pump_all(self, task):
        for sub in [s for s, reader in self.readers.items() if reader.task == task]:
            self.pump(sub)


class Watch:
    """Collects the events of one WatchTask in a thread."""

    def __init__(self, cluster, node, task_id, offsets=(0, 0), no_follow=False):
        self.out, self.events, self.ended, self.error = [b"", b""], [], False, None
        self.offsets = list(offsets)
        request = C.WatchTaskRequest(
            task_id=task_id,
            output=True,
            stdout_offset=offsets[0],
            stderr_offset=offsets[1],
            no_follow=no_follow,
        )
        self.call = cluster.control(node).WatchTask(request, timeout=None)
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self):
        try:
            for e in self.call:
                self.events.append(e)
                self.take(0, e.stdout_offset, e.stdout)
                self.take(1, e.stderr_offset, e.stderr)
                self.ended = self.ended or e.end
        except grpc.RpcError as e:
            self.error = (e.code(), e.details())

    def take(self, stream, offset, data):
        if data:
            assert offset == self.offsets[stream], (offset, self.offsets)
            assert len(data) <= READ_MAX
            self.offsets[stream] += len(data)
            self.out[stream] += data

    def wait(self, seconds=20):
        self.thread.join(seconds * SLOW)
        assert not self.thread.is_alive(), f"watch goes on: {self.events[-2:]}"
        return self

    def states(self):
        return [e.task.state for e in self.events if e.HasField("task")]

    def gaps(self):
        return [e.gap for e in self.events if e.HasField("gap")]
