"""A session's output is throttled only by the client that types into it."""

import os
import threading
import time

import pytest

from harness import Cluster, files_below, wait_for
from terminal import Terminal

KIB = 1024
# How far output can run ahead of the screen: the client's flow control window, one read of the
# supervisor, and the buffer of the client's terminal.
AHEAD_MAX = (256 + 64 + 128) * KIB


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=1) as c:
        yield c


class SlowTerminal(Terminal):
    """A terminal that reads at most 1 MB per second, and nothing while the `reads` event is
    clear."""

    def __init__(self, *args, **kw):
        self.reads = threading.Event()
        self.reads.set()
        super().__init__(*args, **kw)

    def _read(self):
        while self.reads.wait():
            try:
                data = os.read(self.master, 65536)
            except OSError:
                return
            self.text += data
            time.sleep(len(data) / 1e6)

    def close(self):
        self.reads.set()
        super().close()


def shell(cluster, *args, kind=SlowTerminal, **kw):
    terminal = kind(cluster, "run", "-it", *args, "a1", "--", "sh", **kw)
    return terminal, terminal.ask("echo $NODELINK_TASK_ID")


def produced(cluster, task):
    (spool,) = files_below(cluster.agent("a1")["dir"], f"{task}.1/stdout")
    return spool.stat().st_size


def end(cluster, task):
    cluster.nl("session", "kill", task)
    cluster.wait_task(task)


def test_ctrl_c_ends_a_flood(cluster):
    other = next(name for name in cluster.names() if name != cluster.owner("a1"))
    terminal, task = shell(cluster, "--addr", cluster.addr(other))
    with terminal:
        terminal.type("yes\r")

        def shown_much():
            assert produced(cluster, task) - len(terminal.text) <= AHEAD_MAX
            return len(terminal.text) > 1024 * KIB

        wait_for("1 MiB of output", shown_much)
        terminal.type("\x03")
        terminal.wait("^C")
        assert terminal.ask("echo back") == "back"
        terminal.type("exit 3\r")
        assert terminal.end() == 3


@pytest.mark.parametrize("fate", ["stalls", "dies"])
def test_a_client_cannot_hold_a_session_for_good(cluster, tmp_path, fate):
    terminal, task = shell(cluster)
    with terminal:
        terminal.reads.clear()
        terminal.type(f"head -c 2M /dev/zero; touch {tmp_path}/done\r")
        wait_for("a full window", lambda: produced(cluster, task) >= 224 * KIB)
        if fate == "dies":
            terminal.process.kill()
        wait_for("the end of the command", (tmp_path / "done").exists)
        if fate == "stalls":  # a stalled client must not lose any output
            terminal.reads.set()
            assert terminal.ask("echo back") == "back"
            assert terminal.text.count(0) == 2048 * KIB
    end(cluster, task)


def test_an_attached_client_takes_over(cluster):
    """The new client's flow control window starts at the offset where it attaches, and its
    acknowledgments do not change the terminal's size."""
    first, task = shell(cluster, kind=Terminal, columns=90)
    with first:
        first.type("head -c 1M /dev/zero; seq 100; echo $((6 * 7))x\r")
        first.wait("42x")
        with SlowTerminal(cluster, "attach", task, columns=70) as second:
            first.wait("also attached")
            second.wait("42x")
            start = produced(cluster, task)
            first.type("head -c 200K /dev/zero; echo $((7 * 7))x; sleep 0.2; stty size\r")
            first.wait("40 90")
            second.wait("40 90")
            second.type("yes\r")

            def shown_much():
                assert produced(cluster, task) - start - len(second.text) <= AHEAD_MAX
                return len(second.text) > 1536 * KIB

            wait_for("1.5 MiB of output", shown_much)
    end(cluster, task)
