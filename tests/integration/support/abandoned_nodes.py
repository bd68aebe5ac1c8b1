"""Brings back the nodes that a restore or recovery has abandoned, and checks that they are
refused."""

import json
import shutil
import subprocess

from harness import SLOW, new_id, wait_for
from node_setup import run

LEFT = "was abandoned when the cluster was restored or recovered"
REFUSED = "refused a node that a restore or recovery has abandoned"
REGISTERED = "agent's stream registered"
OLD = ("n1", "n2")


def succeeds(*args, **kw):
    r = run(*args, **kw)
    assert r.returncode == 0, r.stdout + r.stderr
    return r.stdout


def wait_for_command(nodes):
    """Runs a command on a1. An agent that comes from another incarnation may be put on hold."""
    task = new_id()

    def completed():
        nodes.nodelink("run", "-d", "a1", "--task-id", task, "--", "true")
        if '"completed"' in nodes.nodelink("task", "show", task, "-o", "json").stdout:
            return True
        nodes.nodelink("hold", "release")
        return False

    wait_for("a1 runs a command", completed, 60, every=0.5)


def restart_agent(nodes):
    nodes.agent.terminate()
    nodes.agent.wait(30 * SLOW)
    with open(nodes.root / "a1/log", "w") as log:
        nodes.agent = subprocess.Popen(nodes.agent.args, stdout=log, stderr=log)


def recover_on_n3(nodes):
    for name in list(nodes.running):
        nodes.kill(name)
    succeeds("nodelinkd", "recover", "--yes", "--config", nodes.conf("n3"))
    nodes.start("n3")
    wait_for_command(nodes)


def unaware_client(nodes):
    """Returns a function that runs `nodelink` with a context that has seen no recovery."""
    home = nodes.root / "unaware"
    shutil.copytree(nodes.root / "config", home, ignore=shutil.ignore_patterns("incarnation"))
    return lambda *args: run("nodelink", *args, env=dict(nodes.env, XDG_CONFIG_HOME=str(home)))


def reported(nodes):
    return json.loads(nodes.nodelink("status", "-o", "json").stdout or "{}").get("abandoned_nodes")


def check_old_nodes_are_refused(nodes, unaware):
    """The old nodes run and have a quorum, and the recovered node is off."""
    wait_for("the old nodes have a quorum",
             lambda: unaware("agent", "list").returncode == 0, 60, every=0.5)
    restart_agent(nodes)
    wait_for("a1 refuses both", lambda: all(
        any(REFUSED in line and nodes.address(name) in line
            for line in nodes.log("a1").splitlines()) for name in OLD), 60)
    assert str(nodes.root / "a1/state/incarnation") in nodes.log("a1")
    assert not any(REGISTERED in nodes.log(name) for name in OLD)

    def refusal():
        r = nodes.nodelink("user", "add", "late", "--role", "viewer", "--timeout", "2s")
        assert r.returncode != 0
        return LEFT in r.stderr and r.stderr

    assert "clusters/prod/incarnation" in wait_for("the client explains its refusal", refusal)
    users = unaware("user", "list")
    assert users.returncode == 0 and "late" not in users.stdout
    assert run("nodelink-agent", "renew", "--dir", nodes.root / "a1/etc").returncode == 1
    assert not any("certificate signed" in nodes.log(name) for name in OLD)


def start_old_nodes(nodes):
    for name in OLD:
        (nodes.root / name / "log").write_text("")
        nodes.start(name)
