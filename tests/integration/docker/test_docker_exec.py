"""Standard input and terminals work in containers as they do on the agent's host."""

import os
import signal
import subprocess

import grpc
import pytest

from docker_engine import IMAGE, Engine, missing
from harness import (BIN, SLOW, Cluster, alive, new_id, processes_with, sha256, stubs, wait_for)
from terminal import Terminal

pytestmark = pytest.mark.skipif(missing() is not None, reason=str(missing()))

BOX = "box"


@pytest.fixture(scope="module")
def engine():
    with Engine() as e:
        yield e


@pytest.fixture(scope="module")
def cluster(engine):
    sets = [f"docker-socket={engine.socket}", "docker-wait=30s", "kill-grace=3s"]
    with Cluster(nodes=3, agents=1, agent_sets=sets) as c:
        task = new_id()
        r = c.nl("docker", "run", "a1", IMAGE, "-d", "--task-id", task, "--name", BOX, "--network",
                 "none", "--", "sh", "-c", "trap exit TERM; sleep 600 & wait")
        assert r.returncode == 0, r.stderr
        wait_for("the container runs", lambda: engine.running(task))
        c.stays_open.add(task)
        yield c


def exec_with(cluster, input, *args):
    return subprocess.run([BIN / "nodelink", "docker", "exec", *args], input=input, env=cluster.env,
                          capture_output=True, timeout=120 * SLOW)


def shell(cluster, *flags, **kw):
    """Starts a shell in the container. Returns its terminal, its task ID, and an environment entry
    that identifies its processes."""
    task = new_id()
    mark = f"MARK={task}"
    terminal = Terminal(cluster, "docker", "exec", "-it", "--task-id", task, "-e", mark, *flags,
                        "a1", BOX, "--", "sh", **kw)
    terminal.type("echo rea''dy\r")
    terminal.wait("ready\r\n")
    return terminal, task, mark


def test_standard_input(cluster):
    """Input arrives byte-exact and ends with EOF, and stdout and stderr stay separate. Without -i,
    no input is read."""
    data = os.urandom(3_000_000)
    r = exec_with(cluster, data, "-i", "a1", BOX, "--", "sh", "-c", "cat; echo no >&2; exit 3")
    assert (r.returncode, sha256(r.stdout), r.stderr) == (3, sha256(data), b"no\n")
    assert exec_with(cluster, b"", "-i", "a1", BOX, "--", "wc", "-c").stdout == b"0\n"
    r = exec_with(cluster, data, "-i", "a1", BOX, "--", "head", "-c", "3")
    assert (r.returncode, r.stdout) == (0, data[:3]), r.stderr
    assert exec_with(cluster, b"x", "a1", BOX, "--", "wc", "-c").stdout == b"0\n"
    r = exec_with(cluster, b"x", "-i", "a1", "no-such-box", "--", "cat")
    assert r.returncode == 125 and b"No such container" in r.stderr


def test_standard_input_through_a_kill(cluster):
    """The agent's node is killed while data is being piped to the command."""
    block = os.urandom(8 << 20)
    p = subprocess.Popen([BIN / "nodelink", "docker", "exec", "-i", "a1", BOX, "--", "sha256sum"],
                         env=cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    p.stdin.write(block)
    victim = cluster.owner("a1")
    cluster.kill(victim)
    p.stdin.write(block)
    out, _ = p.communicate(timeout=120 * SLOW)
    assert (p.returncode, out.decode().split()[0]) == (0, sha256(block * 2))
    cluster.start(victim)
    cluster.wait_healthy(60)


def test_terminal(cluster):
    """Checks the initial size, resizing, keystrokes, the exit code and the restored local
    terminal."""
    terminal, task, _ = shell(cluster, rows=33, columns=111)
    with terminal:
        wait_for("its size", lambda: terminal.ask("stty size") == "33 111")
        terminal.resize(21, 77)
        wait_for("the new size", lambda: terminal.ask("stty size") == "21 77")
        assert terminal.ask("tty").startswith("/dev/pts/")
        # The terminal echoes the typed line before the program starts. The empty quotes make the
        # echo differ from the program's output, which the test waits for.
        terminal.type("sh -c 'echo sl\"\"eeping; exec sleep 300'\r")
        terminal.wait("sleeping\r\n")
        terminal.type("\x03")  # Ctrl-C interrupts the remote program, not the session
        assert terminal.ask("echo $?") == "130"
        terminal.type("stty raw -echo; echo g''o; head -c 3 | tail -c 2; stty sane\r")
        start = terminal.wait("go")
        terminal.type("\x10")
        terminal.type("\x00\x11")
        terminal.wait("\x00\x11", start=start)
        assert [t["id"] for t in cluster.json("session", "list")] == [task]
        terminal.type("\rexit 7\r")
        assert terminal.end() == 7
        assert terminal.is_restored()
    assert cluster.task(task)["exit_code"] == 7


def test_a_session_outlives_its_client_and_the_link(cluster):
    """Another client can resume the shell through any node. A kill ends it inside the container."""
    terminal, task, mark = shell(cluster)
    with terminal:
        terminal.type("here=kept\r")
        assert terminal.ask("echo $here") == "kept"
        terminal.process.send_signal(signal.SIGKILL)
        terminal.end()
    cluster.kill("a1")
    cluster.start("a1")
    cluster.wait_healthy()
    for name in cluster.names():
        with Terminal(cluster, "attach", task, "--addr", cluster.addr(name), rows=30) as again:
            assert again.ask("echo $here") == "kept"
            wait_for("its size", lambda: again.ask("stty size") == "30 100")
            again.type("\r~d")
            assert again.end() == 0
    (pid,) = processes_with(mark)
    assert cluster.nl("session", "kill", task).returncode == 0
    assert cluster.wait_task(task)["state"] == "cancelled"
    assert not alive(pid)


def test_a_program_draws_anew(cluster):
    """Attaching sends SIGWINCH even if the size is unchanged, so the program redraws its screen."""
    task = new_id()
    script = """until test "$(stty size)" = "40 100"; do sleep 0.1; done
        trap 'stty size' WINCH; echo on; while true; do sleep 0.1; done"""
    with Terminal(cluster, "docker", "exec", "-it", "--task-id", task, "a1", BOX, "--", "sh", "-c",
                  script) as terminal:
        on = terminal.wait("on\r\n")
        with Terminal(cluster, "attach", task) as again:
            terminal.wait("40 100\r\n", start=on)
            again.type("\r~.")
            assert again.end() == 130


def test_nothing_is_left_without_the_supervisor(cluster):
    """If the agent's supervisor process dies, a shell in a container can no longer get input. It
    must then end, as a command on the host does."""
    terminal, task, mark = shell(cluster)
    with terminal:
        assert len(processes_with(mark)) == 1
        cluster.kill("a1", "--supervisor")
        assert terminal.end(60) == 127
        wait_for("it has ended in the container", lambda: not processes_with(mark))
    assert "supervisor lost" in cluster.task(task)["reason"]
    cluster.wait_healthy()


def test_refusals(cluster):
    """Both the CLI and the node refuse input for operations that do not support it."""
    r = cluster.nl("docker", "run", "a1", IMAGE, "-i", "--", "cat")
    assert r.returncode == 2 and "docker exec" in r.stderr
    r = cluster.nl("docker", "exec", "a1", BOX, "--record", "/tmp/x", "--", "true")
    assert r.returncode == 2 and "-t" in r.stderr
    m = stubs()
    stub, channel = cluster.stub("n1")
    run = {"image": IMAGE}
    command = {"container": BOX, "command": ["sh"]}
    with channel:
        for spec, words in [
            ({"docker": {"run": run}, "input": True}, "not for containers"),
            ({"docker": {"run": run}, "terminal": {}}, "not for containers"),
            ({"docker": {"exec": command}, "terminal": {"login": True}}, "login"),
        ]:
            request = m["control"].SubmitTaskRequest(
                task_id=new_id(), spec=m["command"].TaskSpec(agent_id="a1", **spec))
            with pytest.raises(grpc.RpcError) as e:
                stub.SubmitTask(request)
            assert e.value.code() == grpc.StatusCode.INVALID_ARGUMENT
            assert words in e.value.details()
