"""Compares how commands end under OpenSSH and nodelink-ssh. The guide lists the differences."""

import contextlib
import os
import pathlib
import pty
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from harness import DEFAULT_SIGNALS, ROOT, SLOW, Cluster, alive, wait_for
from ssh_helpers import cluster_at_home, streams

sys.path.insert(0, str(ROOT / "tests/bench"))

# Remote commands use this loop to wait for the file `go`. The test also creates the file when it
# fails, so that no command keeps waiting.
WAIT = "until [ -e go ]; do sleep 0.05; done"


class Client(contextlib.ExitStack):
    """Runs one remote command in a directory of its own."""

    def __init__(self, command: list[Any], env: dict[str, str], directory: pathlib.Path) -> None:
        super().__init__()
        self.command, self.env, self.dir = command, env, directory
        directory.mkdir()
        self.callback(self.go)

    def start(self, script: str, *flags: str, **files: int) -> None:
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.process = self.enter_context(subprocess.Popen(
            [*DEFAULT_SIGNALS, *self.command, *flags, f"cd {self.dir}; echo $$ > main; {script}"],
            env=self.env, bufsize=0, **(pipes | files)))
        self.callback(self.process.terminate)

    def terminal(self) -> tuple[int, int]:
        ends = pty.openpty()
        for fd in ends:
            self.callback(os.close, fd)
        return ends

    def read(self, name: str) -> str:
        path = self.dir / name
        return wait_for(name, lambda: path.exists() and path.read_text().strip())

    def wait_until_gone(self, name: str = "main") -> None:
        pid = int(self.read(name))
        wait_for(f"the end of {name}", lambda: not alive(pid))

    def go(self) -> None:
        (self.dir / "go").touch()

    def leave(self, number: int) -> None:
        self.process.send_signal(number)
        assert self.process.wait(60 * SLOW) != 0

    def result(self) -> tuple[int, bytes, bytes]:
        out, err = self.process.communicate(timeout=60 * SLOW)
        return self.process.returncode, out, err


Both = Callable[[Callable[[Client], Any]], list[Any]]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_at_home(tmp_path_factory.mktemp("home"), nodes=1, agents=1) as c:
        yield c


@pytest.fixture(scope="module")
def openssh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Any]]:
    from benchmark import Sshd

    with Sshd(tmp_path_factory.mktemp("sshd") / "keys") as sshd:
        yield sshd.command("-oKexAlgorithms=curve25519-sha256")


@pytest.fixture
def ours(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Client]:
    with Client(["nodelink-ssh", "a1"], cluster.env, tmp_path / "nodelink") as client:
        yield client
    wait_for("the task to end", lambda: not cluster.open_work())


@pytest.fixture
def both(ours: Client, openssh: list[Any], tmp_path: pathlib.Path) -> Iterator[Both]:
    """Provides a function that runs a scenario with ssh and nodelink-ssh, and returns both
    results."""
    with Client(openssh, ours.env, tmp_path / "openssh") as theirs:
        yield lambda scenario: [scenario(theirs), scenario(ours)]


@pytest.mark.parametrize("script, expected", [
    ("echo out; exit 3", (3, b"out\n")),
    ("echo out; kill -TERM $$", (255, b"out\n")),
    (f"({WAIT}) >/dev/null 2>&1 & echo out", (0, b"out\n")),
])
def test_the_command_ends(both: Both, script: str, expected: tuple[int, bytes]) -> None:
    def scenario(c: Client) -> tuple[int, bytes]:
        c.start(script)
        return c.result()[:2]

    assert both(scenario) == [expected] * 2


@pytest.mark.parametrize("fd", [1, 2])
def test_output_is_delivered_until_the_last_writer_closes(both: Both, fd: int) -> None:
    """Late output arrives, although ordinary tasks stop reading 2 s after the main process
    exits."""
    size = 12 << 20
    script = f"(exec {3 - fd}>&-; sleep 2.5; head -c {size} /dev/zero >&{fd}) & exit 4"
    both(lambda c: c.start(script))
    assert [(r[0], len(r[fd])) for r in both(Client.result)] == [(4, size)] * 2


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGINT, signal.SIGTERM])
def test_a_signal_only_closes_the_pipes(both: Both, number: int) -> None:
    def scenario(c: Client) -> list[str]:
        c.start(f"({WAIT}; echo done > job) & cat; "
                "(while sleep 0.05; do echo; done); echo $? > writer")
        assert c.process.stdout.read(1)
        c.leave(number)
        c.wait_until_gone()
        c.go()
        return [c.read("writer"), c.read("job")]

    assert both(scenario) == [[str(128 + signal.SIGPIPE), "done"]] * 2
    assert both(lambda c: c.process.returncode) == [255, 128 + number]


@pytest.mark.parametrize("ending", ["pipe", "terminal", "escape"])
def test_nohup_and_setsid_jobs_survive(both: Both, ending: str) -> None:
    def scenario(c: Client) -> list[str]:
        tools = ("nohup", "setsid")
        script = "".join(f"{tool} sh -c 'echo 1 > {tool}.began; {WAIT}; echo done > {tool}' "
                         ">/dev/null 2>&1 & " for tool in tools) + "head -n 1 > line; cat"
        if ending == "pipe":
            c.start(script, stdin=subprocess.PIPE)
            keys = c.process.stdin.fileno()
        else:
            keys, slave = c.terminal()
            c.start(script, "-t", stdin=slave, stdout=slave)
        for tool in tools:
            c.read(f"{tool}.began")
        os.write(keys, b"1\n")
        c.read("line")
        if ending == "escape":
            os.write(keys, b"\r~.")
            assert c.process.wait(60 * SLOW) == 255
        else:
            c.leave(signal.SIGHUP)
        c.wait_until_gone()
        c.go()
        return [c.read(tool) for tool in tools]

    assert both(scenario) == [["done"] * 2] * 2


@pytest.mark.parametrize("typed", [True, False])
def test_only_ssh_passes_truncated_input_off_as_complete(both: Both, typed: bool) -> None:
    """Guarantee P22 (truncated input is never complete): when the client is terminated, ssh gives
    the command a normal end of input, but nodelink-ssh does not. Keyboard input never counts as
    truncated."""
    def scenario(c: Client) -> bool:
        keys, slave = c.terminal()
        c.start("cat && touch complete", stdin=slave if typed else subprocess.PIPE)
        for _ in range(2):
            os.write(keys if typed else c.process.stdin.fileno(), b"\n")
            assert c.process.stdout.read(1)
        c.leave(signal.SIGTERM)
        c.wait_until_gone()
        return (c.dir / "complete").exists()

    assert both(scenario) == [True, typed]


def test_only_ssh_reports_success_after_the_reader_has_left(both: Both) -> None:
    def scenario(c: Client) -> tuple[int, str]:
        c.start("cat; yes; echo $? > writer")
        assert c.process.stdout.read(1)
        c.process.stdout.close()
        return c.process.wait(60 * SLOW), c.read("writer")

    assert both(scenario) == [(0, "141"), (255, "141")]


def test_a_command_that_has_closed_its_input_is_left_running(both: Both) -> None:
    def scenario(c: Client) -> str:
        with open("/dev/zero", "rb") as endless:
            c.start(f"head -c 1 >/dev/null; exec <&-; echo; {WAIT}; echo done > job",
                    stdin=endless.fileno())
        assert c.process.stdout.read(1)
        c.leave(signal.SIGTERM)
        c.go()
        return c.read("job")

    assert both(scenario) == ["done"] * 2


@pytest.mark.parametrize("hang_up", [True, False])
def test_a_cancel_still_ends_every_process(cluster: Cluster, ours: Client, hang_up: bool) -> None:
    """Guarantee P6 (a cancel stops all processes), after a hangup or while waiting for output."""
    ours.start(f"cat; setsid sh -c 'echo $$ > job; {WAIT}' & {'wait' if hang_up else 'exit 0'}")
    ours.read("job")
    if hang_up:
        ours.leave(signal.SIGHUP)
    else:
        ours.wait_until_gone()
    task, = wait_for("the task", lambda: streams(cluster, "ssh", "--state", "running"))
    assert cluster.nl("task", "cancel", task["id"]).returncode == 0
    ours.wait_until_gone("job")
    assert ours.result()[0] != 0


def test_a_shared_terminal_outlives_its_first_client(cluster: Cluster, ours: Client) -> None:
    screen, slave = ours.terminal()
    ours.start("head -n 1 > first; head -n 1 > second", "-t", stdin=slave, stdout=slave)
    task, = wait_for("the task", lambda: streams(cluster, "ssh", "--state", "running"))
    keys, slave = ours.terminal()
    other = ours.enter_context(subprocess.Popen(
        ["nodelink", "attach", task["id"]], env=cluster.env, stdin=slave, stdout=slave))
    ours.callback(other.terminate)
    # Wait for the notice that another client has attached.
    assert select.select([ours.process.stderr], [], [], 60 * SLOW)[0]
    os.write(screen, b"1\n")
    ours.read("first")
    ours.leave(signal.SIGHUP)
    os.write(keys, b"2\n")
    assert ours.read("second") == "2" and other.wait(60 * SLOW) == 0


def test_a_suspended_client_continues(both: Both) -> None:
    """The client continues after a suspension that is longer than both the node's keepalive timeout
    and the client's own retry limit."""
    def suspend(c: Client) -> None:
        c.start(f"echo; {WAIT}; seq 3000000; cat; exit 5", stdin=subprocess.PIPE)
        assert c.process.stdout.read(1)
        c.process.send_signal(signal.SIGSTOP)
        c.callback(c.process.send_signal, signal.SIGCONT)
        c.go()

    both(suspend)
    time.sleep(int(os.environ.get("NL_SUSPEND_SECONDS", 100)))
    both(lambda c: c.process.send_signal(signal.SIGCONT))
    theirs, mine = both(Client.result)
    assert (mine[0], mine[2]) == (5, b"") and hash(mine) == hash(theirs)
