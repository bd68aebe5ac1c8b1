"""Rotates an agent's token while the agent and its node are killed at each step."""

import os
import pathlib
import signal

import pytest

from harness import Cluster, new_id, wait_for

STEPS = ("made", "in place", "old one pushed out")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=1) as c:
        yield c


def make(cluster, path):
    """Creates a token as documented, and retries if the outcome is unknown."""

    def made():
        path.unlink(missing_ok=True)
        r = cluster.nl("agent", "token", "create", "a1", "--out", path)
        return r.returncode == 0

    wait_for("a new token", made)
    assert path.stat().st_mode & 0o777 == 0o600
    return path


def kill(cluster, victims):
    names = {"agent": "a1", "node": cluster.owner("a1")}
    killed = [names[v] for v in victims]
    for name in killed:
        cluster.kill(name)
    return killed


def is_refused(cluster):
    """The agent stays connected with its saved token, and reports the refused one."""
    return "token" in (cluster.json("agent", "show", "a1")["config_error"] or "")


def works(cluster):
    wait_for("the agent is connected", lambda: "a1" in cluster.owners())
    task = new_id()
    r = cluster.nl("run", "a1", "--task-id", task, "--", "echo", "here")
    assert (r.returncode, r.stdout) == (0, "here\n"), r.stderr


@pytest.mark.parametrize("victims", [("agent",), ("node",), ("agent", "node")])
@pytest.mark.parametrize("step", STEPS)
def test_it_always_gets_back_in(cluster, tmp_path, step, victims):
    works(cluster)
    used = pathlib.Path(cluster.dir, "a1", "token")
    old = used.read_text()
    new = make(cluster, tmp_path / "new")
    killed = kill(cluster, victims) if step == "made" else []
    new.replace(used)
    killed = killed or (kill(cluster, victims) if step == "in place" else [])
    # An agent has at most two tokens, so creating another one invalidates the original token.
    make(cluster, tmp_path / "next")
    killed = killed or kill(cluster, victims)
    for name in killed:
        cluster.start(name)
    works(cluster)
    cluster.wait_healthy()
    # The agent can no longer connect with the original token.
    assert used.read_text() != old
    saved = used.with_name("proven-connection")
    wait_for("the new token is saved", lambda: used.read_bytes().strip() in saved.read_bytes())
    used.write_text(old)
    cluster.kill("a1")
    cluster.start("a1")
    wait_for("it is refused", lambda: is_refused(cluster))
    (tmp_path / "next").replace(used)
    # Without SIGHUP, the agent could take a minute to reread its token.
    os.kill(cluster.agent("a1")["pid"], signal.SIGHUP)
    works(cluster)
