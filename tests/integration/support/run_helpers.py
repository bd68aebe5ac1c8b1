"""Starts runs, follows them, and reads what their commands recorded."""

import json
from typing import Any

import grpc
from harness import stubs, wait_for
from mock_node import MockNode


class Journal:
    """A file in which the test commands record when and on which agent they start and end."""

    def __init__(self, directory):
        self.file = directory / "journal"
        self.file.touch()

    def command(self, rest="true"):
        say = 'echo "$(date +%s%N) {} $NODELINK_AGENT_ID" >> ' + str(self.file)
        return f"{say.format('begin')}; ({rest}); c=$?; {say.format('end')}; exit $c"

    def lines(self, word):
        found = (line.split() for line in self.file.read_text().splitlines())
        return {agent: int(time) for time, what, agent in found if what == word}

    def begun(self):
        names = [line.split()[2] for line in self.file.read_text().splitlines() if "begin" in line]
        assert len(names) == len(set(names)), names  # no agent started twice
        return set(names)


def show(cluster, run):
    return cluster.json("run", "show", run)


def states(cluster, run):
    return {host["agent"]: host["state"] for host in show(cluster, run)["hosts"]}


def wait_run(cluster, run, state):
    """Waits until the run has ended or paused, and checks that it is in `state`."""
    ends = {"completed", "failed", "stopped", "cancelled", "paused"}
    seen = wait_for("it ends", lambda: (r := show(cluster, run))["state"] in ends and r)
    assert seen["state"] == state, seen


def begin(cluster, *args, rest="true", journal):
    done = cluster.nl("run", *args, "--detach", "--", journal.command(rest))
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def run(cluster, *args):
    """Runs `nodelink run`. Returns the exit code, the JSON report and its tasks by agent."""
    done = cluster.nl("run", "-o", "json", *args)
    report = json.loads(done.stdout)
    return done.returncode, report, {task["agent"]: task for task in report["tasks"]}


def until(path):
    return f"until [ -e {path} ]; do sleep 0.05; done"


def read_until(process, text):
    said = ""
    while text not in said:
        line = process.stderr.readline()
        assert line, f"the client ended without saying {text!r}: {said}"
        said += line.decode() if isinstance(line, bytes) else line
    return said


class OversizedNode(MockNode):
    """Adds a made-up agent to each list of agents. Its name alone is too large for a run, so the
    client submits the tasks itself. Select it with "big=1". Its task never starts."""

    AGENT = "z" * (2 << 20)

    def service(self, details: Any) -> Any:
        handler = super().service(details)
        if not details.method.endswith("/ListAgents"):
            return handler
        agent = stubs()["control"].ListAgentsReply(agents=[
            {"id": self.AGENT, "has_token": True, "labels": [{"key": "big", "value": "1"}]}])
        return grpc.stream_stream_rpc_method_handler(lambda requests, context: (
            reply + agent.SerializeToString()
            for reply in handler.stream_stream(requests, context)))
