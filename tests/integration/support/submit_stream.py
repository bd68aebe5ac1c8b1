"""A client of the RPC SubmitTasks."""

import queue
import threading

import grpc
from harness import stubs, wait_for


class Stream:
    """Requests go out as they are put; answers are collected."""

    def __init__(self, cluster, node, token=None):
        m = stubs()
        self.pb = m["control"]
        self.command = m["command"]
        self.channel = cluster.channel(node)
        stub = m["control_grpc"].ControlServiceStub(self.channel)
        token = cluster.env["NODELINK_TOKEN"] if token is None else token
        self.requests = queue.SimpleQueue()
        self.call = stub.SubmitTasks(
            iter(self.requests.get, None), metadata=(("authorization", f"Bearer {token}"),)
        )
        self.answers = {}
        self.count = 0
        self.error = None
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        try:
            for answer in self.call:
                self.answers.setdefault(answer.task_id, []).append(answer)
                self.count += 1
        except grpc.RpcError as e:
            self.error = e

    def submit(self, task_id, agent="a1", cmd="true", wait_ms=0):
        spec = self.command.TaskSpec(agent_id=agent, cmd=cmd, wait_for_agent_ms=wait_ms)
        self.requests.put(self.pb.SubmitTaskRequest(task_id=task_id, spec=spec))

    def wait(self, n, seconds=60):
        wait_for(f"{n} answers, {self.count} came", lambda: self.count >= n, seconds)

    def end(self):
        self.requests.put(None)
        self.thread.join(30)
        assert not self.thread.is_alive()
        self.channel.close()
        assert self.error is None, self.error
