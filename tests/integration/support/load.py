"""Submits tasks at a steady rate. It is a separate process, so that a test can run it in another
network namespace.

    load.py ADDRESSES CA_FILE TOKEN_FILE AGENTS PER_SECOND [PREFIX]

Task number n has the ID <PREFIX><n>, by default t<n>. It records its start in /var/tmp/started on
its agent's host, and exits with n % 3. Each submission is retried until a node accepts it. When
standard input ends, this program stops submitting and prints the results as JSON:
{id: [state, exit code, reason]}
"""

import concurrent.futures
import json
import select
import sys
import time

import grpc
from harness import RECONNECT, SLOW, Control, stubs

PREFIX = sys.argv[6] if len(sys.argv) > 6 else "t"
COMMAND = 'echo "{task} $NODELINK_ATTEMPT" >>/var/tmp/started; exit {code}'


def connect(address, ca, token):
    options = [*RECONNECT, ("grpc.ssl_target_name_override", "nodelink")]
    channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca), options)
    return Control(stubs()["control_grpc"].ControlServiceStub(channel), token)


def insist(nodes, method, request, first=0):
    """Calls the method on each node in turn until one answers, and returns that reply."""
    deadline = time.monotonic() + 60 * SLOW
    while True:
        try:
            return getattr(nodes[first % len(nodes)], method)(request, timeout=5)
        except grpc.RpcError:
            if time.monotonic() > deadline:
                raise
        first += 1
        time.sleep(0.05)


def submit(nodes, agents, n):
    command = COMMAND.format(task=f"{PREFIX}{n}", code=n % 3)
    spec = stubs()["command"].TaskSpec(agent_id=agents[n % len(agents)], cmd=command)
    spec.wait_for_agent_ms = 60000 * SLOW
    request = stubs()["control"].SubmitTaskRequest(task_id=f"{PREFIX}{n}", spec=spec)
    insist(nodes, "SubmitTask", request, n)


def end_of(nodes, n):
    control = stubs()["control"]
    deadline = time.monotonic() + 60 * SLOW
    while True:
        task = insist(nodes, "GetTask", control.GetTaskRequest(task_id=f"{PREFIX}{n}"), n).task
        if task.state >= control.TASK_COMPLETED or time.monotonic() > deadline:
            state = control.TaskState.Name(task.state).removeprefix("TASK_").lower()
            return [state, task.result.exit_code, task.reason]
        time.sleep(0.1)


def main():
    addresses, ca_file, token_file, agents, rate = sys.argv[1:6]
    with open(ca_file, "rb") as ca, open(token_file) as token:
        files = ca.read(), token.read().strip()
    nodes = [connect(address, *files) for address in addresses.split(",")]
    begun, submits = time.monotonic(), []
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        while True:
            due = begun + len(submits) / int(rate)
            if select.select([sys.stdin], [], [], max(0, due - time.monotonic()))[0]:
                break
            submits.append(pool.submit(submit, nodes, agents.split(","), len(submits)))
        for one in submits:
            one.result()
        ends = pool.map(lambda n: end_of(nodes, n), range(len(submits)))
        json.dump({f"{PREFIX}{n}": end for n, end in enumerate(ends)}, sys.stdout)


if __name__ == "__main__":
    main()
