"""What the tests of `nodelink ssh` and `nodelink forward` share."""

import contextlib
import os
import subprocess

from harness import BIN, SLOW, Cluster, wait_for


@contextlib.contextmanager
def cluster_at_home(home, shell="/bin/sh", **settings):
    """The agents' home directory is `home`, and nodelink-ssh is on the PATH."""
    cluster = Cluster(**settings)
    cluster.env.update(HOME=str(home), SHELL=shell, PATH=f"{BIN}:{os.environ['PATH']}")
    with cluster:
        yield cluster


def run(cluster, *command, env=None, input=b"", **more):
    return subprocess.run(
        list(map(str, command)), env=dict(cluster.env, **(env or {})), input=input,
        capture_output=True, timeout=120 * SLOW, **more)


def succeeds(cluster, *command, **more):
    done = run(cluster, *command, **more)
    assert done.returncode == 0, (done.stdout[-2000:], done.stderr[-2000:])
    return done.stdout


def streams(cluster, kind, *flags):
    return cluster.json("task", "list", "--label", f"stream={kind}", *flags)


def no_fault(cluster, agent):
    return contextlib.nullcontext()


@contextlib.contextmanager
def node_killed(cluster, agent):
    """The node that holds the agent's stream is dead inside the block."""
    node = cluster.owner(agent)
    cluster.kill(node)
    try:
        yield
    finally:
        cluster.start(node)
        cluster.wait_healthy()


def assert_nothing_is_kept(cluster, marker):
    """No task is left, and no node has stored the marker."""
    wait_for("the streams to end", lambda: not cluster.open_work())
    searched = 0
    for node in cluster.config()["nodes"]:
        for folder, _, names in os.walk(node["dir"]):
            for name in names:
                with contextlib.suppress(FileNotFoundError), open(f"{folder}/{name}", "rb") as file:
                    assert marker not in file.read(), f"{folder}/{name}"
                    searched += 1
    assert searched > 0
