"""Starts runs, follows them, and reads what their commands recorded."""

import json

from harness import wait_for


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
