"""The client resets the terminal modes of the remote program when it is suspended, and sets them
again when it resumes or attaches."""

import os
import pathlib
import signal

import pytest

from harness import BIN, Cluster, wait_for
from terminal import Terminal

# This program enables the alternate screen and bracketed paste, hides the cursor, and redraws when
# the size changes.
PROGRAM = r"""
trap 'n=$((n + 1)); echo "drawn-$n $(stty size)"' WINCH
printf '\033[?1049h\033[?25l\033[?2004h'
seq 100
echo ready
while :; do sleep 0.05; done
"""
ON, OFF = ("[?1049h", "[?25l", "[?2004h"), ("[?1049l", "[?25h", "[?2004l")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


def child(pid):
    return int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text())


def asks_for_jobs(terminal, start):
    """Returns whether the shell has reported a stopped job since `start`. Bash can miss a stop that
    directly follows `bg` until it waits for another child, so an empty line is not enough."""
    terminal.type("/bin/true\r")
    return b"Stopped" in terminal.text[start:]


def wait_all(terminal, texts, start):
    return max(terminal.wait("\x1b" + text, start=start) for text in texts)


@pytest.mark.parametrize("how", ["key", "signal", "script"])
def test_suspended(cluster, tmp_path, how):
    """Suspends the client with ~^Z, with an external SIGTSTP, or inside a script, then runs fg."""
    program = tmp_path / "program"
    program.write_text(PROGRAM)
    line = f"{BIN}/nodelink run -it a1 -- sh {program}"
    if how == "script":
        line = f"sh -c '{line}; exit 7'"
    with Terminal(cluster, "--norc", "--noediting", "-i", program="bash",
                  env={"PS1": "$ "}) as terminal:
        terminal.wait("$ ")
        terminal.type(f"{line}\r")
        terminal.wait("ready\r\n")
        assert not terminal.is_restored()
        for rows in (20, 21):
            start = len(terminal.text)
            if how == "signal":
                os.kill(child(terminal.process.pid), signal.SIGTSTP)
            else:
                terminal.type("\r~\x1a")
            wait_all(terminal, OFF, start)
            terminal.wait("Stopped", start=start)
            terminal.wait("$ ", start=terminal.wait("Stopped", start=start))
            assert terminal.is_restored()
            terminal.resize(rows, 70)
            start = len(terminal.text)
            # In the background, the client must stop again without touching the terminal.
            terminal.type("bg\r")
            wait_for("stopped again", lambda: asks_for_jobs(terminal, start), every=0.1)
            assert terminal.is_restored()
            terminal.type("fg\r")
            start = wait_all(terminal, ON, start)
            terminal.wait(f"{rows} 70\r\n", start=terminal.wait("drawn-", start=start))
            assert not terminal.is_restored()
        terminal.type("\r~.")
        terminal.wait("$ ", start=wait_all(terminal, OFF, start))
        assert terminal.is_restored()


def test_attached_to(cluster, tmp_path):
    """A client that attaches later gets the terminal modes that the program set earlier."""
    program = tmp_path / "program"
    program.write_text(PROGRAM)
    with Terminal(cluster, "run", "-it", "a1", "--", "sh", program) as terminal:
        terminal.wait("ready\r\n")
        terminal.type("\r~d")
        assert terminal.end() == 0
    (task,) = [t["id"] for t in cluster.json("session", "list")]
    with Terminal(cluster, "attach", task, rows=12, columns=60) as terminal:
        on = wait_all(terminal, ON, 0)
        assert on < terminal.wait("ready\r\n")  # the modes are set before any output
        terminal.wait("12 60\r\n", start=terminal.wait("drawn-"))
        terminal.type("\r~.")
        assert terminal.end() == 130
        wait_all(terminal, OFF, on)


CURSES = """
import curses
def main(screen):
    while True:
        screen.erase()
        screen.addstr(1, 1, "the-picture")
        screen.getch()
curses.wrapper(main)
"""


def test_a_picture_is_drawn_anew(cluster):
    """Attaching must force a redraw, because curses redraws everything only after a resize."""
    with Terminal(cluster, "run", "-it", "a1", "--", "/usr/bin/python3", "-c", CURSES) as terminal:
        terminal.wait("the-picture")
        terminal.type("\r~d")
        assert terminal.end() == 0
    (task,) = [t["id"] for t in cluster.json("session", "list")]
    with Terminal(cluster, "attach", task) as terminal:
        first = terminal.wait("the-picture", start=terminal.wait("\x1b[2J"))
        terminal.wait("the-picture", start=terminal.wait("\x1b[2J", start=first))
        terminal.type("\r~.")
        assert terminal.end() == 130
