"""Shared sessions: the list of attached users, and session recordings."""

import json
import os
import pwd
import socket
import subprocess
import time

import pytest

from harness import Cluster, wait_for
from terminal import Terminal


@pytest.fixture(scope="module")
def cluster():
    with Cluster(sets=["record-sessions=true"]) as c:
        yield c


def shell(cluster, agent="a1", *args, **kw):
    """Opens a shell without a profile, which could be slow. Returns its terminal and session ID."""
    terminal = Terminal(cluster, "run", "-it", *args, agent, "--", "sh", **kw)
    return terminal, terminal.ask("echo $NODELINK_TASK_ID")


def attached(cluster, task, *args):
    """Returns the attached clients that `session list` reports for the task."""
    def answer():
        (found,) = [t for t in cluster.json("session", "list", *args) if t["id"] == task]
        return found["attached"]

    return wait_for("the agent's answer", answer)  # the client waits only 2 s for it


def row(cluster, task):
    def answer():
        lines = cluster.nl("session", "list").stdout.splitlines()
        (line,) = [x for x in lines if x.startswith(task)]
        return "?" not in line.split() and line

    return wait_for("the agent's answer", answer)


def recording(cluster, task, code=0):
    """Returns the recording's asciicast header and events, and checks that times never decrease."""
    r = cluster.nl("session", "recording", task, text=False)
    assert r.returncode == code, r.stderr
    header, *events = [json.loads(line) for line in r.stdout.decode("utf-8").splitlines()]
    assert header["version"] == 2
    times = [event[0] for event in events]
    assert times == sorted(times) and all(len(event) == 3 for event in events)
    return header, events, r


def shown(events):
    return "".join(text for _, kind, text in events if kind == "o")


def test_who_is_there(cluster):
    """Every node lists a session's clients and their activity, whichever node they connected to."""
    names = cluster.names()
    before = time.monotonic()
    first, task = shell(cluster, "a1", "--addr", cluster.addr(names[0]))
    with first:
        with Terminal(cluster, "attach", "--watch", task, "--addr", cluster.addr(names[1])):
            first.wait("(watches)")
            first.type("x")
            wait_for("the key", lambda: attached(cluster, task)["clients"][0]["typed_ms_ago"])
            for name in names:
                there = attached(cluster, task, "--addr", cluster.addr(name))
                assert [c["watches"] for c in there["clients"]] == [False, True]
                assert there["clients"][0]["typed_ms_ago"] <= (time.monotonic() - before) * 1000 + 1
                assert there["clients"][1]["typed_ms_ago"] is None
                assert there["alone_ms"] is None

            def is_shown_as_typing():  # only for 5 s after a key
                first.type("x")
                return "(types), " in row(cluster, task)

            wait_for("the typing client", is_shown_as_typing)
            assert "(watches)" in row(cluster, task)
        first.wait("nobody else is attached now")
        first.type("\r~d")
        assert first.end() == 0
    wait_for("nobody is there", lambda: attached(cluster, task)["alone_ms"])
    assert "nobody for " in row(cluster, task)
    assert attached(cluster, task)["clients"] == []
    cluster.nl("session", "kill", task)


def user(cluster, name, role):
    assert cluster.nl("user", "add", name, "--role", role).returncode == 0
    return {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", name).stdout.strip()}


def test_users_are_named_and_refused(cluster):
    """Attached users are named even across nodes. A refusal is not reported as an unknown
    outcome."""
    alice, victor = user(cluster, "alice", "admin"), user(cluster, "victor", "viewer")
    other = next(name for name in cluster.names() if name != cluster.owner("a1"))
    first, task = shell(cluster, "a1", "--addr", cluster.addr(other), env=alice)
    with first:
        login = f"{pwd.getpwuid(os.geteuid()).pw_name}@{socket.gethostname()[:31]}"
        assert [c["who"] for c in attached(cluster, task)["clients"]] == [f"alice ({login})"]
        assert f"alice ({login})" in row(cluster, task)
        with Terminal(cluster, "attach", task, env=victor) as refused:
            assert refused.end() == 125 and refused.is_restored()
            assert f"cannot attach to session {task} on a1: ".encode() in refused.text
            assert b"attach --watch" in refused.text and b"unknown" not in refused.text
        with Terminal(cluster, "attach", "--watch", task, env=victor):
            first.wait(f"also attached: victor ({login}) (watches)")
        first.type("exit\r")
        assert first.end() == 0


def test_an_agent_that_does_not_answer(cluster):
    """`session list` does not wait for a hung agent, and still shows the other agents' answers."""
    held, one = shell(cluster, "a1")
    other, two = shell(cluster, "a2")
    with held, other:
        cluster.local("pause", "a1")
        try:
            def listed():
                found = {t["id"]: t["attached"] for t in cluster.json("session", "list")}
                return found[two] and found

            answers = wait_for("the answer of a2", listed)
            assert answers[one] is None
            assert len(answers[two]["clients"]) == 1
        finally:
            cluster.local("resume", "a1")
        wait_for("an answer", lambda: attached(cluster, one))
    for task in (one, two):
        cluster.nl("session", "kill", task)


def test_recording(cluster, tmp_path):
    """The recording survives kills of the client, node and link process. It omits input that was
    not echoed, and can be played."""
    terminal, task = shell(cluster, "a1", rows=33, columns=111)
    with terminal:
        terminal.wait("this session is recorded")
        terminal.type("stty -echo; echo ask-$((40 + 2)); read w; stty echo; echo got-$((2 + 1))\r")
        terminal.wait("ask-42\r\n")
        terminal.type("a-password\r")
        terminal.wait("got-3\r\n")
        victim = cluster.owner("a1")
        cluster.kill(victim)
        terminal.process.kill()
    with Terminal(cluster, "attach", task, rows=20, columns=70) as terminal:
        say_without_a_link(cluster, terminal, tmp_path / "go-on")
        terminal.type("printf 'half-\\303'; sleep 0.1; printf '\\244-whole\\n'\r")
        terminal.wait("half-\xe4-whole".encode())
        _, events, _ = recording(cluster, task)  # the session is still running
        assert "got-3\r\n" in shown(events)
        terminal.type("echo the-$((40 + 2))nd; exit 7\r")
        assert terminal.end() == 7
    cluster.start(victim)
    cluster.wait_healthy(60)
    header, events, r = recording(cluster, task)
    assert (header["width"], header["height"]) == (111, 33)
    assert header["env"]["TERM"] == "xterm-256color"
    assert "70x20" in [text for _, kind, text in events if kind == "r"]
    text = shown(events)
    assert text.count("unseen-2\r\n") == 1
    assert text.count("got-3\r\n") == 1 and "half-\xe4-whole\r\n" in text
    assert "the-42nd" in text and "a-password" not in text
    play(cluster, tmp_path, r.stdout, "the-42nd")


def say_without_a_link(cluster, terminal, flag):
    command = f"until [ -e {flag} ]; do sleep 0.05; done; echo unseen-$((1 + 1)); touch {flag}.said"
    terminal.type(f"echo begin; {command}\r")
    terminal.wait("begin\r\n", start=terminal.wait("echo begin"))
    cluster.kill("a1")
    flag.touch()
    wait_for("it is said", flag.with_name("go-on.said").exists)
    cluster.start("a1")


def play(cluster, folder, cast, text):
    try:
        subprocess.run(["asciinema", "--version"], capture_output=True)
    except FileNotFoundError:
        pytest.skip("what was recorded is right; no asciinema here to play it")
    (folder / "session.cast").write_bytes(cast)
    with Terminal(cluster, "play", "-i", "0.01", folder / "session.cast",
                  program="asciinema") as terminal:
        assert terminal.end() == 0
        terminal.wait(text)


def test_too_long_for_the_spool():
    """The oldest output is dropped, and the recording is clearly marked as incomplete."""
    with Cluster(nodes=1, agents=1, sets=["record-sessions=true"],
                 agent_sets=["spool-task-max=64KiB"]) as cluster:
        terminal, task = shell(cluster)
        with terminal:
            terminal.type("seq 1 60000; echo the-$((40 + 2))nd\r")
            terminal.wait("the-42nd\r\n")
            terminal.wait("the recording lacks the oldest output")
            _, events, r = recording(cluster, task, 1)
            assert b"is incomplete" in r.stderr
            assert "bytes before this are gone]" in shown(events)
            assert "\r\n60000\r\nthe-42nd\r\n" in shown(events)
            assert attached(cluster, task)["recording_lacks"]
            assert " incomplete " in row(cluster, task)
            cluster.nl("session", "kill", task)


def test_without_the_setting():
    """Without record-sessions nothing is recorded, and the error names that setting."""
    with Cluster(nodes=1, agents=1) as cluster:
        terminal, task = shell(cluster)
        with terminal:
            r = cluster.nl("session", "recording", task)
            assert r.returncode == 1 and "record-sessions" in r.stderr
            assert r.stdout == ""
            assert attached(cluster, task)["recorded"] is False
            assert b"is recorded" not in terminal.text
            cluster.nl("session", "kill", task)
