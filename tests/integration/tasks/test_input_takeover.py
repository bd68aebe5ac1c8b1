"""Standard input that is opened while a node takes over the task's agent."""

import os
import queue
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from harness import SLOW, new_id, stubs

ROUNDS, CLIENTS_PER_NODE = 6, 6


def open_input(control, task, writer):
    """Opens the task's input. Retries without a pause, so that a call arrives after the agent has
    registered on a new node but before that node has taken over the task. Every call must be
    answered."""
    messages, deadline = stubs()["task"], time.monotonic() + 30 * SLOW
    while time.monotonic() < deadline:
        requests = queue.SimpleQueue()
        requests.put(messages.InputRequest(open={"task_id": task, "writer": writer, "watch": True}))
        call = control.SendInput(iter(requests.get, None), timeout=10)
        try:
            if next(call).end == messages.InputTaken.OPEN:
                return
        except grpc.RpcError as error:
            assert error.code() in (grpc.StatusCode.ABORTED, grpc.StatusCode.UNAVAILABLE), error
        finally:
            call.cancel()
            requests.put(None)
    raise AssertionError(f"the input of {task} could not be opened")


def stutter(pids):
    """Stops each node for a moment, so that it handles several events in one turn of its loop."""
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
        time.sleep(0.01)
        os.kill(pid, signal.SIGCONT)


def test_input_is_answered_during_a_takeover(cluster):
    task, spec = new_id(), {"agent_id": "a1", "argv": ["cat"], "input": True}
    cluster.control("n1").SubmitTask(stubs()["control"].SubmitTaskRequest(task_id=task, spec=spec))
    cluster.wait_task(task, states=("running",))
    for _ in range(ROUNDS):
        owner = cluster.owner("a1")
        others = [cluster.control(n) for n in cluster.names() if n != owner] * CLIENTS_PER_NODE
        cluster_pids = [cluster.node(n)["pid"] for n in cluster.names() if n != owner]
        agent = cluster.agent("a1")["pid"]
        os.kill(agent, signal.SIGSTOP)  # so that the clients are retrying before it reconnects
        try:
            cluster.kill(owner)
            with ThreadPoolExecutor(len(others)) as pool:
                opened = [pool.submit(open_input, control, task, f"w{n}")
                          for n, control in enumerate(others)]
                os.kill(agent, signal.SIGCONT)
                while not all(future.done() for future in opened):
                    stutter(cluster_pids)
                for future in opened:
                    future.result()
        finally:
            os.kill(agent, signal.SIGCONT)
        cluster.start(owner)
        cluster.wait_healthy()
