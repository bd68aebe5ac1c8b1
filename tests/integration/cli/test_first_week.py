"""Commands that new users typically try either work or report the cause of the failure."""

import contextlib
import hashlib
import json
import os
import pathlib
import pwd
import re
import signal
import subprocess
import sys

import pytest

from harness import BIN, SANITIZED, SLOW, Cluster, alive, new_id, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def small():
    with Cluster(nodes=1, agents=3, agent_sets=["supervisor-idle-exit=4s"]) as c:
        yield c


def nl(cluster, *args, text=None, env=None, **kw):
    return subprocess.run(
        [BIN / "nodelink", *args],
        input=text,
        env=dict(cluster.env, **(env or {})),
        capture_output=True,
        timeout=30 * SLOW,
        **kw,
    )


# ---- the world of a task ------------------------------------------------------


def test_a_task_has_the_world_of_a_login(small):
    """Tasks get HOME, USER and LOGNAME although systemd does not set them for the agent. A variable
    that was set explicitly is kept."""
    user = pwd.getpwuid(os.geteuid())
    systemd = Cluster(nodes=1, agents=1)
    for name in ("HOME", "USER", "LOGNAME"):
        systemd.env.pop(name, None)
    systemd.env["SHELL"] = "/bin/sh"
    with systemd as c:
        r = nl(c, "run", "a1", "--", "echo $HOME $USER $LOGNAME $SHELL")
    expected = f"{user.pw_dir} {user.pw_name} {user.pw_name} /bin/sh\n"
    assert r.stdout.decode() == expected, r


SCRIPTS = [
    (b"#!/bin/bash\n[[ 1 == 1 ]] && echo yes || echo no\n", b"yes\n", 0),
    (b"#!/usr/bin/env -S bash -e\nfalse\necho went on\n", b"", 1),
    (b"#!/bin/sh -e\nfalse\necho went on\n", b"", 1),
    (b"#! /usr/bin/perl -w \nprint 6 * 7, qq(\\n);\nexit 5;\n", b"42\n", 5),
    (b"\xef\xbb\xbfecho marked\n", b"marked\n", 0),
    (b"echo one\r\ncd /tmp\r\npwd\r\n", b"one\n/tmp\n", 0),
    (b"echo no first line; exit 3", b"no first line\n", 3),
    (b"#!/no/such/program\n", b"", 127),
]


@pytest.mark.parametrize("script,out,code", SCRIPTS)
def test_a_script_is_run_as_the_kernel_would(small, script, out, code):
    r = nl(small, "run", "a1", "--", "-", text=script)
    assert (r.stdout, r.returncode) == (out, code), r
    assert (b"Windows line endings" in r.stderr) == (b"\r\n" in script), r


def test_input_that_nobody_read_is_said(small):
    unread = b"[ignored-input]"

    def errors(text, *flags):
        """Fills the pipe first, because the client does not wait for input before its check."""
        reader, writer = os.pipe()
        os.write(writer, text)
        os.close(writer)
        with open(reader) as stdin:
            return nl(small, "run", *flags, "a1", "--", "./import", stdin=stdin).stderr

    assert unread in errors(b"a dump\n")
    assert unread not in errors(b"a dump\n", "-n")
    assert unread not in errors(b"")


@contextlib.contextmanager
def agent_after(cluster, agent_id, prelude, *flags):
    """Restarts the agent from a Python wrapper that first executes `prelude`."""
    agent = cluster.agent(agent_id)
    argv = pathlib.Path(f"/proc/{agent['pid']}/cmdline").read_bytes().split(b"\0")[:-1]
    for pid in (agent["pid"], agent["supervisor_pid"]):
        os.kill(pid, signal.SIGKILL)
        wait_for(f"{pid} has ended", lambda: not alive(pid))
    modules = "import ctypes, os, signal, socket, sys"
    script = f"{modules}; {prelude}; os.execv(sys.argv[1], sys.argv[1:])"
    command = [sys.executable, "-c", script, *argv, *flags]
    again = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        again.send_signal(signal.SIGQUIT)  # SIGQUIT also stops the supervisor
        again.wait(20 * SLOW)
        cluster.start(agent_id)


def test_an_agent_whose_parent_ignored_its_children(small):
    """Regression test: with an inherited, ignored SIGCHLD, task exits were never reported."""
    with agent_after(small, "a3", "signal.signal(signal.SIGCHLD, signal.SIG_IGN)"):
        assert nl(small, "run", "a3", "--", "exit 7").returncode == 7


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives a host its name")
def test_names_and_labels_of_another_character_set(small):
    """Nodes accept only UTF-8, and a host name in another encoding must not lock the agent out."""
    clone_newuts = 0x04000000
    named = (
        f"assert ctypes.CDLL(None).unshare({clone_newuts}) == 0; "
        "socket.sethostname(bytes([0x62, 0xfc, 0x72, 0x6f]))"
    )
    epoch = small.json("agent", "show", "a2")["epoch"]
    with agent_after(small, "a2", named, b"--label", b"site=M\xfcnchen"):
        wait_for("it is back", lambda: small.json("agent", "show", "a2")["epoch"] > epoch)
        shown = small.json("agent", "show", "a2")
        assert shown["hostname"] == "b?ro" and shown["labels"]["site"] == "M?nchen", shown
        task = small.submit("a2", "sleep 60")
        cancelled = nl(small, "task", "cancel", task, "--reason", b"\xfcberholt")
        assert cancelled.returncode == 0, cancelled
        assert "?berholt" in small.wait_task(task)["reason"]


# ---- what a command leaves in the background ------------------------------------


def leave_writer(cluster, agent, folder):
    """Leaves a background process that waits for the file `go`, writes more than a pipe holds, and
    then creates the file `done`."""
    task, go, done = new_id("left"), folder / "go", folder / "done"
    writes = f"head -c 5000000 /dev/zero; head -c 5000000 /dev/zero >&2; touch {done}"
    command = f"(until [ -e {go} ]; do sleep 0.05; done; {writes}) & echo started"
    r = nl(cluster, "run", agent, "--task-id", task, "--", command)
    assert (r.returncode, r.stdout) == (0, b"started\n"), r
    return task, go, done


def supervisor_of(cluster, agent):
    return int((pathlib.Path(cluster.agent(agent)["dir"]) / "supervisor.pid").read_text())


def reader_under(supervisor):
    """Returns the PID of the nodelink-drain process, which reads background output, or 0."""
    command = ["pgrep", "-P", str(supervisor), "-x", "nodelink-drain"]
    return int(subprocess.run(command, capture_output=True).stdout or 0)


def test_what_is_left_in_the_background_writes_on(small, tmp_path):
    task, go, done = leave_writer(small, "a1", tmp_path)
    reader = wait_for("it is read", lambda: reader_under(supervisor_of(small, "a1")))
    left = small.task(task)["processes_left"]
    assert left in (1, 2)  # the shell, and usually its sleep child
    assert f"\nleft       {left} process".encode() in nl(small, "task", "show", task).stdout
    go.touch()
    wait_for("it wrote all", done.exists)
    wait_for("nothing is left to read", lambda: not alive(reader))
    assert small.task(task)["stdout_bytes"] == len("started\n")


def test_a_command_that_leaves_nothing(small):
    r = nl(small, "run", "a1", "-o", "json", "--", "sleep 0.1 & (sleep 0.2; echo late) & wait")
    result = json.loads(r.stdout)
    assert (result["processes_left"], result["output_complete"]) == (0, True)
    assert b"\nleft " not in nl(small, "task", "show", result["id"]).stdout


@pytest.mark.parametrize("how", ["upgrade", "idle"])
def test_what_is_left_outlives_the_agent(small, tmp_path, how):
    """A task's background process can still write after both agent processes have exited. They exit
    during an upgrade, or when the link process is killed and the supervisor exits after a delay."""
    _, go, done = leave_writer(small, "a2", tmp_path)
    link, supervisor = small.agent("a2")["pid"], supervisor_of(small, "a2")
    reader = wait_for("it is read", lambda: reader_under(supervisor))
    os.kill(link, signal.SIGTERM if how == "upgrade" else signal.SIGKILL)
    for pid in (link, supervisor):
        wait_for(f"{pid} has ended", lambda: not alive(pid))
    small.start("a2")
    go.touch()
    wait_for("it wrote all", done.exists)
    wait_for("nothing is left to read", lambda: not alive(reader))
    assert nl(small, "run", "a2", "--", "exit 7").returncode == 7


# ---- the client ----------------------------------------------------------------


@pytest.mark.parametrize(
    "number,code,state",
    [(signal.SIGTERM, 143, "cancelled"), (signal.SIGINT, 130, "cancelled"),
     (signal.SIGHUP, 129, "completed")],
)  # fmt: skip
def test_signals_of_a_run(small, tmp_path, number, code, state):
    task, go = new_id("signal"), tmp_path / "go"
    waiting = f"until [ -e {go} ]; do sleep 0.05; done"
    run = small.spawn("run", "a1", "--task-id", task, "--", waiting)
    running = ["task", "list", "--state", "running"]
    wait_for("it runs", lambda: task.encode() in nl(small, *running).stdout)
    run.send_signal(number)
    if number == signal.SIGHUP:
        assert run.wait(20 * SLOW) == code
        go.touch()
    assert run.wait(20 * SLOW) == code
    assert task.encode() in run.stderr.read()
    assert small.wait_task(task)["state"] == state


def test_lines_of_many_agents_stay_whole(small):
    r = nl(small, "run", "--all", "--no-prefix", "--", "printf a; sleep 0.1; echo b; printf end")
    assert sorted(r.stdout.split(b"\n")) == [b""] + 3 * [b"ab"] + 3 * [b"end"], r
    r = nl(small, "run", "--all", "--", "head -c 200000 /dev/zero | tr '\\0' x")
    lines = r.stdout.decode().splitlines()
    assert sorted(lines) == [f"a{n} | " + 200000 * "x" for n in (1, 2, 3)]


def test_an_agent_that_is_nearly_called_so(small):
    r = nl(small, "run", "A1", "--", "true")
    assert r.returncode == 126 and b"did you mean a1?" in r.stderr, r


def test_text_of_others_forges_no_line(small):
    task = new_id("forged")
    command = "exit 1\nstate      completed\n\x1b[2J\u202e"
    nl(small, "run", "a1", "--task-id", task, "--", command)
    shown = nl(small, "task", "show", task).stdout.decode()
    states = [line for line in shown.split("\n") if line.startswith("state ")]
    assert states == ["state      failed"] and "\x1b" not in shown and "\u202e" not in shown
    assert "\\x1b[2J\\u202e" in shown


def test_a_ca_file_that_is_none(small, tmp_path):
    der = tmp_path / "ca.der"
    der.write_bytes(bytes(range(256)))
    for path in (der, tmp_path / "missing.pem"):
        r = nl(small, "agent", "list", env={"NODELINK_CACERT": str(path)})
        assert r.returncode == 2 and path.name.encode() in r.stderr and b"memory" not in r.stderr, r


def test_a_body_as_windows_saves_it(small):
    reply = Api(small, "n1").ask("POST", "/v1/tasks", b'\xef\xbb\xbf{"agent":"a1","cmd":"true"}')
    assert reply.status == 201


# ---- settings ------------------------------------------------------------------

GOOD = {
    "cluster-name": "q", "node-id": "1", "node-name": "q1", "data-dir": "data", "bootstrap": "true",
    "grpc-address": "127.0.0.1:1", "raft-address": "127.0.0.1:2", "insecure": "true",
    "cluster-secret-file": "secret", "admin-token-sha256": 64 * "a", "log-level": "info",
}  # fmt: skip


def validate(folder, raw=None, env=None, **changed):
    values = dict(GOOD, **{k.replace("_", "-"): v for k, v in changed.items()})
    text = "".join(f"{k} = {v}\n" for k, v in values.items())
    (folder / "node.conf").write_bytes(raw(text) if raw else text.encode())
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text("s3cret\n")
    command = [BIN / "nodelinkd", "validate", "node.conf"]
    env = dict(os.environ, **(env or {}))
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)


@pytest.mark.parametrize(
    "changed",
    [
        {"insecure": "True"},
        {"data_dir": '"data"'},
        {"leaderless_grace": "1h30m"},
        {"log_level": "INFO, node=warning"},
        {"tls_ca_file": "", "tls_key_file": ""},
        {"admin_token_sha256": f"'{64 * 'a'}' {64 * 'b'},"},
        {"raw": lambda text: b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode()},
    ],
)
def test_settings_as_people_save_them(tmp_path, changed):
    r = validate(tmp_path, **changed)
    assert (r.returncode, r.stdout) == (0, "OK\n"), r


@pytest.mark.parametrize(
    "changed,words",
    [
        ({"cluster_secret_file": "not-there"}, "9: cluster-secret-file: [path not shown]: not"),
        ({"cluster_secret_file": "no.secret"}, "node.conf:9: cluster-secret-file: no.secret: not"),
        ({"cluster_secret_file": "node.conf"}, "more than one line"),
        ({"raw": lambda text: text.encode("utf-16")}, "not text in UTF-8; save it as UTF-8"),
        ({"log_level": "loud"}, "node.conf:11: log-level: is not valid; use"),
        ({"log_level": "info,sesion=debug"}, "modules are agent, audit, auth"),
        ({"tls_ca_file": "missing.pem"}, "tls-cert-file: is missing"),
    ],
)
def test_settings_that_are_wrong_name_the_place(tmp_path, changed, words):
    if changed.get("cluster_secret_file") == "node.conf":
        (tmp_path / "node.conf").touch(0o600)
    r = validate(tmp_path, **changed)
    assert r.returncode == 2 and words in r.stderr, r


def test_names_in_the_environment_that_are_nearly_right(small, tmp_path):
    env = dict(small.env, NODELINK_ADDRS=small.env["NODELINK_ADDR"], NODELINK_MINE="1")
    del env["NODELINK_ADDR"]
    r = subprocess.run([BIN / "nodelink", "agent", "list"], env=env, capture_output=True, text=True)
    notes = [line for line in r.stderr.splitlines() if "is ignored" in line]
    assert notes == ["nodelink: warning: NODELINK_ADDRS is not a known variable and is ignored; "
                     "rename it to NODELINK_ADDR, or unset it [unknown-variable]"], r

    r = validate(tmp_path, env={"NODELINKD_DATADIR": "/srv", "NODELINKD_LOG_LEVEL": "warn"})
    assert r.returncode == 0 and "NODELINKD_DATADIR in the environment is not a setting" in r.stderr


def test_every_module_of_the_log_can_be_named():
    """Every logged module must be in the module table, or its log level cannot be configured."""
    root = pathlib.Path(__file__).resolve().parents[3]
    call = re.compile(r'\bnl_log(?:_limited)?\([^";]*NL_LOG_[A-Z]+,\s*"([a-z]+)",')
    used = {
        name
        for folder in ("common", "cluster", "server", "agent")
        for path in (root / folder).rglob("*.c")
        for name in call.findall(path.read_text())
    }
    table = (root / "common/base/log.c").read_text()
    known = set(re.findall(r'\{"([a-z]+)", LEVEL_INHERIT\}', table))
    assert len(used) > 10 and used <= known, used - known


def test_a_token_whose_hash_was_made_with_a_newline(small):
    """Users commonly hash a token with `echo TOKEN | sha256sum`, which includes a newline."""
    conf = small.dir / "n1" / "nodelinkd.conf"
    old = conf.read_text()
    key = "admin-token-sha256 = "
    hashed = hashlib.sha256(b"t0ken\n").hexdigest()
    conf.write_text(old.replace(key, f"{key}{hashed}, "))
    os.kill(small.node("n1")["pid"], signal.SIGHUP)

    def exit_code(token):
        return nl(small, "agent", "list", env={"NODELINK_TOKEN": token}).returncode

    wait_for("the token is taken", lambda: exit_code("t0ken") == 0)
    assert exit_code("t0ke") == 1
    conf.write_text(old)
    os.kill(small.node("n1")["pid"], signal.SIGHUP)


@pytest.mark.skipif(SANITIZED, reason="a sanitizer's build needs its own libraries")
def test_the_command_line_starts_without_a_search_for_libraries():
    dynamic = subprocess.run(
        ["readelf", "-d", BIN / "nodelink"], capture_output=True, text=True, check=True
    )
    needed = set(re.findall(r"\(NEEDED\).*\[(.*)\]", dynamic.stdout))
    assert {"libc.so.6"} <= needed <= {"libc.so.6", "libm.so.6", "ld-linux-x86-64.so.2"}, needed
