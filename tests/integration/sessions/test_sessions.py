"""Terminal sessions and standard input stay byte-exact through failovers. The agent, not the
client, keeps a session alive."""

import os
import pwd
import re
import signal
import subprocess

import pytest

from harness import BIN, ROOT, SLOW, Cluster, alive, new_id, processes_with, sha256, wait_for
from terminal import Terminal

PROMPT = "$ "


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as c:
        yield c


def shell(cluster, agent="a1", *args, **kw):
    """Opens a login shell with a known prompt. Returns its terminal and session ID."""
    terminal = Terminal(cluster, "shell", agent, "--env", "PS1=$ ", *args, **kw)
    terminal.type("PS1='$ '; echo ready\r")
    terminal.wait("ready\r\n")
    return terminal, terminal.ask("echo $NODELINK_TASK_ID")


def restart(cluster, node):
    cluster.start(node)
    cluster.wait_healthy(60)


@pytest.mark.skipif(not pwd.getpwuid(os.getuid()).pw_shell.endswith("/bash"),
                    reason="needs an account whose login shell is bash")
def test_shell(cluster):
    """`nodelink shell` starts a login shell with the client's terminal size and type."""
    terminal, task = shell(cluster, rows=33, columns=111)
    with terminal:
        assert terminal.ask("stty size") == "33 111"
        assert terminal.ask("echo $TERM") == "xterm-256color"
        assert terminal.ask("shopt login_shell").split() == ["login_shell", "on"]
        assert terminal.ask("pwd") == os.path.realpath(pwd.getpwuid(os.getuid()).pw_dir)
        assert terminal.ask("stty -a | grep -o .iutf8") == " iutf8"
        assert not terminal.is_restored()
        listed = cluster.json("session", "list")
        assert [t["id"] for t in listed] == [task]
        terminal.type("exit 7\r")
        assert terminal.end() == 7
        assert terminal.is_restored()
    assert cluster.task(task)["exit_code"] == 7
    assert cluster.json("session", "list") == []


def test_size_is_there_from_the_start(cluster):
    """The size must be set before the program starts, because programs query it immediately."""
    with Terminal(cluster, "run", "-it", "a1", "--", "stty", "size", rows=17, columns=63) as t:
        assert t.end() == 0
        assert t.text == b"17 63\r\n"


def test_output_through_a_kill(cluster):
    """Terminal output is complete even if the node that relays it is killed."""
    want = "".join(f"{i}\r\n" for i in range(1, 200001)).encode()
    terminal = Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c",
                        "seq 1 100000; sleep 1; seq 100001 200000")
    with terminal:
        terminal.wait("50000\r\n")
        victim = cluster.owner("a1")
        cluster.kill(victim)
        assert terminal.end(60) == 0
    shown = re.sub(rb"\r\nnodelink: [^\r]*\r\n", b"", terminal.text)
    assert sha256(shown) == sha256(want), (len(shown), len(want))
    restart(cluster, victim)


def test_keys_through_kills(cluster):
    """Every keystroke arrives once and in order, whichever node is killed during typing."""
    terminal = Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c",
                        "stty raw -echo; echo go; head -c 60000 | sha256sum")
    keys = "".join(f"{i:05}\r" for i in range(10000)).encode()
    with terminal:
        terminal.wait("go\n")
        for at in range(0, 60000, 20000):
            terminal.type(keys[at:at + 10000])
            victim = cluster.owner("a1")
            cluster.kill(victim)
            terminal.type(keys[at + 10000:at + 20000])
            restart(cluster, victim)
        terminal.wait(sha256(keys))
        assert terminal.end(60) == 0


def test_size_after_an_outage(cluster):
    """The latest window size is applied, even if it changed while all nodes were unreachable."""
    terminal, task = shell(cluster)
    with terminal:
        for node in cluster.names():
            cluster.local("pause", node)
        terminal.resize(21, 77)
        terminal.process.send_signal(signal.SIGWINCH)
        for node in cluster.names():
            cluster.local("resume", node)
        wait_for("the new size", lambda: terminal.ask("stty size") == "21 77", 60)
        terminal.type("exit\r")
        assert terminal.end() == 0


@pytest.mark.parametrize("number", ["TERM", "HUP", "INT", "QUIT", "KILL"])
def test_client_dies(cluster, number):
    """The shell survives the death of its client. Another client can attach through any node."""
    terminal, task = shell(cluster, "a2")
    with terminal:
        pid = terminal.ask("echo $$")
        terminal.process.send_signal(getattr(signal, f"SIG{number}"))
        code = terminal.end()
        assert number == "KILL" or terminal.is_restored()
        assert number not in ("TERM", "HUP") or code == 128 + getattr(signal, f"SIG{number}")
    assert alive(int(pid))
    for name in cluster.names():
        with Terminal(cluster, "attach", task, "--addr", cluster.addr(name)) as again:
            again.type("\r")
            again.wait(PROMPT)
            assert again.ask("echo $$") == pid
            again.type("\r~d")
            assert again.end() == 0
            again.wait(f"nodelink attach {task}")
            assert again.is_restored()
    assert cluster.nl("session", "kill", task).returncode == 0
    assert cluster.wait_task(task)["state"] == "cancelled"
    assert not alive(int(pid))


def test_several_clients(cluster):
    """All attached clients see the same output and each other's typing. Watchers cannot type."""
    first, task = shell(cluster, rows=30, columns=90)
    with first, Terminal(cluster, "attach", task, rows=20, columns=70) as second:
        first.wait("also attached:")
        second.type("\recho from-$((40 + 2))\r")
        first.wait("from-42\r\n")
        second.wait("from-42\r\n")
        assert second.ask("stty size") == "20 70"  # The size follows the client that typed last.
        first.wait("<20 70>")
        assert first.ask("stty size") == "30 90"
        with Terminal(cluster, "attach", "--watch", task) as third:
            first.wait("(watches)")
            third.type("echo never-$((1 + 1))\r")
            first.type("echo seen-$((2 + 1))\r")
            third.wait("seen-3\r\n")
            third.type("\r~d")
            assert third.end() == 0
        assert b"never-2" not in first.text
        first.type("exit\r")
        assert first.end() == 0 and second.end() == 0


def test_end_during_an_outage(cluster):
    """The client gets the command's exit code even if the command ended during an outage."""
    flag = cluster.dir / "go-on"
    terminal = Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c",
                        f"echo here; while [ ! -e {flag} ]; do sleep 0.1; done; echo late; exit 7")
    with terminal:
        terminal.wait("here")
        victim = cluster.owner("a1")
        cluster.kill(victim)
        flag.touch()
        assert terminal.end(60) == 7
        terminal.wait("late")
    restart(cluster, victim)


def test_background_job_and_hang_up(cluster):
    """A background job does not delay the end of a session. A session without a client ends after
    --keep, together with all its processes."""
    terminal = Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c", "sleep 300 & exit 3")
    with terminal:
        assert terminal.end(15) == 3
    terminal = Terminal(cluster, "run", "-it", "--keep", "2s", "a1", "--", "bash", "-c",
                        "trap '' TERM; echo $NODELINK_TASK_ID.; sleep 1000; sleep 1000")
    with terminal:
        end = terminal.wait(".\r\n")
        task = terminal.text[:end - 3].decode().split()[-1]
    ended = cluster.wait_task(task)
    assert ended["state"] == "cancelled"
    assert "no client was attached to its standard input for 2" in ended["reason"]
    assert not processes_with(f"NODELINK_TASK_ID={task}")


def test_escapes(cluster):
    """The escape sequence ~. ends the session, and ~~ sends one ~. With --escape none, these
    characters reach the program unchanged."""
    terminal, task = shell(cluster)
    with terminal:
        terminal.type("~~\r")
        terminal.wait("~\r\n")
        terminal.type("~.")
        assert terminal.end() == 130
        assert terminal.is_restored()
    assert cluster.wait_task(task)["state"] == "cancelled"
    with Terminal(cluster, "run", "-it", "--escape", "none", "a1", "--", "head", "-1") as terminal:
        terminal.type("~.\r")
        assert terminal.end() == 0
        terminal.wait("~.\r\n~.\r\n")  # the terminal's echo, then the program's output


def test_modes_are_reset(cluster):
    """The client resets the terminal modes that a killed full-screen program left enabled."""
    command = r"printf '\033[?1049h\033[?25l\033[?2004h\033[?1000h'; exec kill -9 $$"
    with Terminal(cluster, "run", "-it", "a1", "--", "sh", "-c", command) as terminal:
        assert terminal.end() == 137
        for reset in ("[?1049l", "[?25h", "[?2004l", "[?1000l"):
            terminal.wait("\x1b" + reset)


def test_guide(cluster):
    """The first examples of the guide on files and shells do what they say."""
    text = (ROOT / "docs/guides/files-and-shells.md").read_text().split("```sh\n")[1]
    lines = [line.split("#")[0].strip() for line in text.split("```")[0].strip().splitlines()]
    assert lines[0] == "nodelink shell a1" and lines[1] == "nodelink attach SESSION"
    with Terminal(cluster, *lines[0].split()[1:]) as terminal:
        task = terminal.ask("echo $NODELINK_TASK_ID")
        terminal.type("\r~d")
        assert terminal.end() == 0
    with Terminal(cluster, "attach", task) as terminal:
        terminal.type("exit\r")
        assert terminal.end() == 0
    with Terminal(cluster, *lines[2].split()[1:]) as terminal:
        terminal.wait("load average")
        terminal.type("q")
        assert terminal.end() == 0
    for line in lines[3:]:
        r = subprocess.run(["sh", "-c", line], env=cluster.env, cwd=ROOT, capture_output=True,
                           timeout=60 * SLOW)
        assert r.returncode == 0, (line, r.stderr)
    assert len(lines) == 5


def run_with(cluster, input, *args, **kw):
    return subprocess.run([BIN / "nodelink", "run", *args], input=input, env=cluster.env,
                          capture_output=True, timeout=120 * SLOW, **kw)


@pytest.mark.parametrize("text", [b"", b"cat\nhello\n"])
def test_a_shell_ends_with_its_input(cluster, text):
    """The shell exits at EOF, even if the terminal discards an EOF while the shell starts or runs a
    command."""
    r = subprocess.run([BIN / "nodelink", "shell", "a1"], input=text, env=cluster.env,
                       capture_output=True, timeout=30 * SLOW)
    assert r.returncode == 0, r
    assert cluster.json("session", "list") == []


def test_standard_input(cluster):
    """Input arrives byte-exact and ends with EOF. Without -i, the command gets no input."""
    data = os.urandom(3_000_000)
    r = run_with(cluster, data, "-i", "a1", "--", "sha256sum")
    assert r.stdout.decode().split()[0] == sha256(data), r.stderr
    assert run_with(cluster, b"", "-i", "a1", "--", "wc", "-c").stdout == b"0\n"
    assert run_with(cluster, data, "-i", "a1", "--", "head", "-c", "3").stdout == data[:3]
    assert run_with(cluster, b"x", "-n", "a1", "--", "wc", "-c").stdout == b"0\n"
    loop = f"printf '1\\n2\\n3\\n' | while read n; do {BIN}/nodelink run a1 -- echo $n; done"
    r = subprocess.run(["sh", "-c", loop], env=cluster.env, capture_output=True, timeout=60 * SLOW)
    assert r.stdout == b"1\n2\n3\n"


def test_input_that_cannot_be_read(cluster, tmp_path):
    """A read error is not passed on as EOF, or the command would treat partial input as
    complete."""
    folder = os.open("/", os.O_RDONLY)
    command = f"cat; touch {tmp_path}/whole"
    r = subprocess.run([BIN / "nodelink", "run", "-i", "a1", "--", command], stdin=folder,
                       env=cluster.env, capture_output=True, timeout=60 * SLOW)
    os.close(folder)
    assert r.returncode != 0 and b"Is a directory" in r.stderr
    assert not (tmp_path / "whole").exists()


def test_standard_input_through_kills(cluster):
    """Piped input is neither lost nor duplicated when the agent's node is killed."""
    block = os.urandom(1 << 20)
    task = new_id()
    p = subprocess.Popen(
        [BIN / "nodelink", "run", "-i", "--task-id", task, "a1", "--", "sha256sum"],
        env=cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    sent = b""
    for i in range(2):
        p.stdin.write(block * 8)
        victim = cluster.owner("a1")
        cluster.kill(victim)
        p.stdin.write(block * 8)
        sent += block * 16
        restart(cluster, victim)
    out, _ = p.communicate(timeout=120 * SLOW)
    assert out.decode().split()[0] == sha256(sent)
    assert p.returncode == 0


def test_end_of_a_pipeline(cluster, tmp_path):
    """Ctrl-C also kills the pipe's writer. The command must not see that as a normal end of
    input."""
    command = f"touch {tmp_path}/began; cat >{tmp_path}/data; touch {tmp_path}/whole"
    client = subprocess.Popen([BIN / "nodelink", "run", "-i", "a1", "--", command],
                              env=cluster.env, stdin=subprocess.PIPE, stderr=subprocess.PIPE)
    client.stdin.write(b"half")
    client.stdin.flush()
    wait_for("the data comes", lambda: (tmp_path / "data").exists()
             and (tmp_path / "data").read_bytes() == b"half")
    client.send_signal(signal.SIGINT)
    client.communicate()
    assert client.returncode == 130
    assert not (tmp_path / "whole").exists()


FILLING = "# filling\n" * 50000


@pytest.mark.parametrize("first,says", [("", "sh"), ("#!/usr/bin/env -S python3 -u\n", "python3")])
def test_a_large_script(cluster, first, says):
    """A script that is too long for an argument is sent as standard input. The script's own
    commands then read empty input."""
    last = {"sh": "wc -c; exit 4\n",
            "python3": "import sys; print(len(sys.stdin.read())); sys.exit(4)\n"}[says]
    for options in ([], ["-i"]):
        r = run_with(cluster, (first + FILLING + last).encode(), *options, "a1", "--", "-")
        assert (r.stdout, r.returncode) == (b"0\n", 4), r.stderr


def test_a_large_script_on_several(cluster):
    """The script is uploaded to the cluster once, and the run then continues without the client."""
    script = (FILLING + 'echo "here-$((40 + 2))"; exit 3\n').encode()
    r = run_with(cluster, script, "--all", "--", "-")
    assert sorted(r.stdout.decode().splitlines()) == [f"a{i} | here-42" for i in (1, 2, 3)]
    assert r.returncode == 1
    r = run_with(cluster, script, "--all", "-d", "--", "-")
    assert r.returncode == 0, r.stderr
    tasks = [line.split()[1] for line in r.stdout.decode().splitlines()]
    assert [cluster.wait_task(task)["exit_code"] for task in tasks] == [3, 3, 3]


def test_a_large_script_again(cluster, tmp_path):
    """Reusing a task ID with the same script yields the same task. Another script is refused."""
    args = ["--task-id", new_id(), "a1", "--", "-"]
    script = (FILLING + f"echo once >>{tmp_path}/file; exit 3\n").encode()
    assert [run_with(cluster, script, *args).returncode for _ in range(2)] == [3, 3]
    assert (tmp_path / "file").read_text() == "once\n"
    r = run_with(cluster, script.replace(b"once", b"evil"), *args)
    assert r.returncode == 125 and b"another request" in r.stderr, r.stderr
    assert (tmp_path / "file").read_text() == "once\n"


def test_record(cluster, tmp_path):
    """asciinema can play a file written by --record."""
    path = tmp_path / "session.cast"
    with Terminal(cluster, "run", "-it", "--record", path, "a1", "--", "echo", "an-old-hat") as t:
        assert t.end() == 0
    with Terminal(cluster, "play", path, program="asciinema") as terminal:
        assert terminal.end() == 0
        terminal.wait("an-old-hat\r\n")
