"""Sessions and standard input while the agent is unreachable. Input arrives exactly once, the user
is notified, and a lost agent is not reported as a normal exit."""

import os
import subprocess
import time

import pytest

from harness import BIN, SLOW, Cluster, sha256, wait_for
from proxy import Proxy
from terminal import Terminal


@pytest.fixture(scope="module")
def cluster():
    with Cluster(sets=["unreachable-after=2s", "disconnect-grace=20s"]) as c:
        yield c


def restart(cluster, name):
    cluster.start(name)
    cluster.wait_healthy(60)


def test_keys_while_the_link_is_down(cluster):
    """Keys typed before, during and after a SIGKILL of the link process arrive exactly once."""
    terminal = Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c",
                        "stty raw -echo; echo go; head -c 30000 | sha256sum")
    keys = "".join(f"{i:05}\r" for i in range(5000)).encode()
    with terminal:
        terminal.wait("go\n")
        terminal.type(keys[:10000])
        cluster.kill("a1")
        terminal.type(keys[10000:20000])
        restart(cluster, "a1")
        terminal.type(keys[20000:])
        terminal.wait(sha256(keys))
        assert terminal.end(60) == 0


def test_a_pipe_while_the_link_is_down(cluster):
    """Input for `run -i` arrives byte-exact and with its EOF although the link process is
    killed."""
    data = os.urandom(6_000_000)
    client = subprocess.Popen([BIN / "nodelink", "run", "-i", "a1", "--", "sha256sum"],
                              env=cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    client.stdin.write(data[:2_000_000])
    cluster.kill("a1")
    client.stdin.write(data[2_000_000:4_000_000])
    restart(cluster, "a1")
    out, _ = client.communicate(data[4_000_000:], timeout=60 * SLOW)
    assert out.decode().split()[0] == sha256(data)
    assert client.returncode == 0


def test_it_says_so(cluster):
    """The client prints a separate line when its node dies and when the agent leaves or returns."""
    names = cluster.names()
    owner = cluster.owner("a1")
    others = [name for name in names if name != owner]
    # The second address is blocked at first, so the client stays with the first one if that stalls.
    second = Proxy(cluster.addr(others[1]))
    second.limit["up"] = 0
    at = f"{cluster.addr(others[0])},{second.address}"
    with second, Terminal(cluster, "run", "-it", "--addr", at, "a1", "--", "cat") as terminal:
        terminal.wait_raw()
        terminal.type("one\r")
        terminal.wait("one\r\none\r\n")
        cluster.kill("a1")
        terminal.wait("\r\nnodelink: agent a1 is not connected now")
        terminal.type("two\r")
        restart(cluster, "a1")
        terminal.wait("\r\nnodelink: agent a1 is connected again\r\n")
        terminal.wait("two\r\n", start=terminal.wait("two\r\n"))
        second.limit.clear()
        cluster.kill(others[0])
        terminal.wait(f"continuing through {second.address}\r\n")
        terminal.type("three\r")
        # Wait for the echo and the output separately. If the agent also used the killed node, a
        # notice can appear between them.
        terminal.wait("three\r\n", start=terminal.wait("three\r\n"))
        terminal.type("\x04")
        assert terminal.end() == 0
    restart(cluster, others[0])


def test_not_into_a_program_that_has_the_screen(cluster):
    """No notice is printed in the alternate screen, where it would corrupt the program's
    display."""
    command = r"printf '\033[?1049h'; echo here; cat; printf '\033[?1049l'"
    with Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c", command) as terminal:
        terminal.wait("here")
        cluster.kill("a1")
        wait_for("unreachable", lambda: "a1" not in cluster.owners())
        time.sleep(2 * SLOW)  # a fixed sleep, to show that no notice appears
        restart(cluster, "a1")
        terminal.type("typed\r\x04")
        assert terminal.end() == 0
        assert b"nodelink:" not in terminal.text


@pytest.mark.parametrize("command", [["run", "-it", "a3", "--", "cat"], ["shell", "a3"]])
def test_a_lost_agent(cluster, command):
    """If the agent is lost during a session, the client exits with 127 (unknown outcome). If the
    agent was already down, the client exits with a code that means that nothing started."""
    with Terminal(cluster, *command) as terminal:
        terminal.wait_raw()
        terminal.type("\recho $((40 + 2))\r")
        terminal.wait("echo $((40 + 2))\r\n")
        task = cluster.json("session", "list")[0]["id"]
        cluster.wait_task(task, states=["running"])
        cluster.kill("a3")
        assert terminal.end(90) == 127
        assert terminal.is_restored()
    if command[0] == "shell":
        with Terminal(cluster, *command) as terminal:
            assert terminal.end() in (125, 126)
    restart(cluster, "a3")
