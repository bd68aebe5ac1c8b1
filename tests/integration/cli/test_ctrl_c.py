"""Ctrl-C at a terminal stops the command, its work on the hosts, and the script that called it."""

import contextlib
import fcntl
import json
import os
import pathlib
import re
import select
import signal
import socket
import subprocess
import types

import grpc
import pytest

from harness import BIN, SLOW, alive, files_below, new_id, wait_for
from help_texts import subcommands
from mock_node import MockNode
from ssh_helpers import cluster_at_home
from terminal import Terminal

CANNOT_WAIT = {
    "cert init": "only writes local files",
    "cert issue": "only writes local files",
    "cluster list": "only reads the user's configuration",
    "cluster use": "only changes the user's configuration",
    "completion": "prints a fixed text",
    "manual": "prints a fixed text",
}
# The arguments of the commands for which the usage line is not enough.
ARGUMENTS = {
    "agent label": "x a=b",
    "agent upgrade": "package.deb x",
    "apply": "-f group.yaml",
    "backup": "backup",
    "can": "run",
    "cert renew": "--dir ca",
    "cert rotate-ca": "--dir ca --again",
    "cert show": "<(: >started; sleep 1000)",
    "cp": "hosts x:/x",
    "drill": "--watch 1h",
    "forward": "x --stdio localhost:1",
    "group edit": "x --on y",
    "job edit": "x -- true",
    "job run": "x y",
    "login": "$NODELINK_ADDR",
    "logout": "--cluster saved",
    "notify add": "x --job y --on z",
    "notify edit": "x --watch-nodes",
    "role add": "x --verb read",
    "role edit": "x --verb read",
    "role map": "x --role y",
    "role mapping edit": "x --role y",
    "schedule add": "x y --every 1h -- true",
    "schedule edit": "x -- true",
    "schedule import": "<(: >started; sleep 1000) x --as root --timezone UTC",
    "secret rotate": "x hosts --schedule y",
    "task cancel": "x",
    "token create": "--user x",
    "user add": "x --role y",
    "user edit": "x --role y",
    "user invite": "x",
    "user link": "x --subject y",
}
WORK = '"touch $PWD/started; sleep 1000"'
# A pipe holds less than 200 KiB, so the upload has started when `head` ends.
UNFINISHED = "<(head -c 200k /dev/zero; : >started; sleep 1000)"


class Script(Terminal):
    """A bash loop over two hosts in a terminal. The file `next` shows that it continued."""

    def __init__(self, env, directory, command, before=""):
        self.dir, self.command = directory, command
        (directory / "hosts").write_text("a1\na2\n")
        for name in ("started", "next"):
            (directory / name).unlink(missing_ok=True)
        script = f"cd {directory}; {before}\nwhile read host; do {command}; : >next; done <hosts"
        super().__init__(types.SimpleNamespace(env=env), "-c", script, program="bash")

    def has(self, name):
        return (self.dir / name).exists()

    def client(self):
        """The process ID of the running nodelink, or None."""
        pid = self.process.pid
        with contextlib.suppress(OSError):
            for child in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                if os.path.samefile(f"/proc/{child}/exe", BIN / "nodelink"):
                    return int(child)

    def press_when(self, waits):
        wait_for(f"{self.command} to wait", lambda: self.has("next") or waits(), every=0.01)
        assert not self.has("next"), f"{self.command} did not wait: {self.text[:500]}"
        start = len(self.text)
        self.type("\x03")
        # The terminal sends the signal before it echoes the key.
        wait_for("the echo of Ctrl-C", lambda: b"^C" in self.text[start:], every=0.005)

    def press_when_started(self):
        self.press_when(lambda: self.has("started"))

    def assert_stops(self):
        wait_for(f"{self.command} to end",
                 lambda: self.process.poll() is not None or self.has("next"), every=0.01)
        assert not self.has("next"), f"the loop continued after {self.command}: {self.text[-500:]}"
        assert self.process.returncode in (-signal.SIGINT, 128 + signal.SIGINT), self.text

    def close(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        super().close()


# ---- every subcommand ----


def has_caller(listener):
    return select.select([listener], [], [], 0)[0]


def sleeps(pid):
    return pid and pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] == "S"


def interrupt_while_it_waits(env, directory, name, arguments):
    """A listener that never answers makes a command wait. `local` waits for its lock instead."""
    local = name.startswith("local ")
    command = f"nodelink {name} {'--dir .' if local else ''} {arguments}"
    with socket.create_server(("127.0.0.1", 0)) as node:
        address = "127.0.0.1:%d" % node.getsockname()[1]
        saved = directory / ".config/nodelink/clusters/saved"
        saved.mkdir(parents=True, exist_ok=True)
        token = saved / "login.token"
        token.touch(0o600)
        token.write_text("x")
        (saved / "cluster.conf").write_text(f"addresses = {address}\ntoken-file = {token}\n")
        env = dict(env, NODELINK_ADDR=address)
        with Script(env, directory, command) as script:
            if local:
                script.press_when(lambda: sleeps(script.client()))
            else:
                script.press_when(lambda: script.has("started") or has_caller(node))
            node.close()  # a command that handles Ctrl-C now fails with an exit code of its own
            script.assert_stops()


def test_every_subcommand_stops_the_loop(tmp_path):
    commands = subcommands()
    assert CANNOT_WAIT.keys() | ARGUMENTS.keys() <= commands.keys()
    env = {k: v for k, v in os.environ.items() if not k.startswith(("NODELINK", "XDG"))}
    env.update(HOME=str(tmp_path), PATH=f"{BIN}:{env['PATH']}", NODELINK_TOKEN="x")
    (tmp_path / "group.yaml").write_text("groups:\n  - {name: x, selection: y}\n")
    (tmp_path / "package.deb").write_text("!<arch>\ndebian-binary   ")
    subprocess.run(["nodelink", "cert", "init", "ca"], cwd=tmp_path, env=env, check=True,
                   capture_output=True)
    failures = []
    with open(tmp_path / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name in sorted(commands.keys() - CANNOT_WAIT.keys()):
            try:
                interrupt_while_it_waits(env, tmp_path, name, ARGUMENTS.get(name, commands[name]))
            except AssertionError as error:
                failures.append(str(error).partition("\n")[0])
    assert not failures, "\n".join(failures)


# ---- real work ----


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    with cluster_at_home(home, nodes=1, agents=2, agent_sets=[f"docker-socket={home}/d"]) as c:
        c.docker_socket = home / "d"
        yield c


@pytest.mark.parametrize("command", [
    f"nodelink run $host -- {WORK}",
    f"nodelink run $host -o json -- - <<<{WORK} | cat",
    f"nodelink run $host -t -- {WORK}",
    f"nodelink shell $host <<<{WORK}",
    f"nodelink run a1,a2 -- {WORK}",
    f"nodelink run a1,a2 --batch 1 -- {WORK}",
    f"nodelink job set slow -- {WORK}; nodelink job run slow $host",
    'nodelink run $host --task-id once -- "mkdir $PWD/once && exit; "' + WORK
    + "; nodelink task rerun once",
    'nodelink ssh $host "touch $PWD/started; cat" < <(sleep 1000)',
    'nodelink-ssh $host "touch $PWD/started; cat" < <(sleep 1000)',
    'nodelink-rsync --rsync-path "touch $PWD/started; cat >/dev/null; :" hosts $host:$PWD/copy',
    "nodelink forward $host -L 0:localhost:1 > >(read; : >started)",
    f"nodelink cp - $host:$PWD/copy < {UNFINISHED}",
    f"nodelink cp - a1,a2:$PWD/copy < {UNFINISHED}",
    f'nodelink run a1,a2 -i -- "cat >$PWD/copy" < {UNFINISHED}',
], ids=lambda command: re.sub(r"\W+", "_", command.replace(WORK, ""))[9:50])
def test_the_work_and_the_loop_stop(cluster, tmp_path, command):
    with Script(cluster.env, tmp_path, command) as script:
        script.press_when_started()
        script.assert_stops()
    wait_for("the work to end", lambda: not cluster.open_work())
    assert not script.has("copy")


def start_and_watch(cluster, directory, hosts, follows):
    """Starts work that ends when the file `go` exists. Returns a command that only watches it."""
    start = f"nodelink run {hosts} --idempotency-key {new_id('key')}"
    work = f"'echo; until [ -e {directory}/go ]; do sleep 0.05; done; : >>{directory}/done'"
    started = subprocess.check_output(f"{start} -d -- {work}", shell=True, env=cluster.env,
                                      text=True, stdin=subprocess.DEVNULL)
    watch = f"nodelink run follow {started.strip()}" if follows else f"{start} -- {work}"
    return f"{watch} </dev/null > >(trap '' INT; read; : >started; cat)"


WATCHERS = [("a1,a2 --batch 1", True), ("a1,a2 --batch 1", False), ("a1,a2", False), ("a1", False)]


@pytest.mark.parametrize("hosts, follows", WATCHERS)
def test_a_watcher_stops_the_loop_but_not_the_work(cluster, tmp_path, hosts, follows):
    command = start_and_watch(cluster, tmp_path, hosts, follows)
    with Script(cluster.env, tmp_path, command) as script:
        script.press_when_started()
        script.assert_stops()
        hint = wait_for("the hint", lambda: re.search(rb"nodelink (\w+) cancel (\S+)", script.text))
        assert not script.has("succeeded")
    (tmp_path / "go").touch()
    wait_for("the work to end", lambda: not cluster.open_work())
    assert cluster.json(hint[1].decode(), "show", hint[2].decode())["state"] == "completed"


@pytest.mark.parametrize("hosts, follows", WATCHERS)
def test_a_signal_from_a_program_cancels_watched_work(cluster, tmp_path, hosts, follows):
    command = start_and_watch(cluster, tmp_path, hosts, follows) + "; exit"
    with Script(cluster.env, tmp_path, command) as script:
        wait_for("the output", lambda: script.has("started"))
        os.kill(script.client(), signal.SIGINT)
        script.end()
    wait_for("the work to end", lambda: not cluster.open_work())
    assert not script.has("done")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("command", [
    f"nodelink run a1 -- {WORK}",
    f"nodelink run a1,a2 -- {WORK}",
    f"nodelink run a1,a2 --batch 1 -- {WORK}",
    "nodelink cp - a1:$PWD/copy < <(head -c 200k /dev/zero; : >started;"
    " until [ -e go ]; do sleep 0.05; done)",
], ids=["one", "many", "rollout", "copy"])
def test_a_hangup_does_not_abandon_the_cancel(cluster, tmp_path, command, number):
    """The client is stopped meanwhile, so it receives both signals before it can send anything."""
    with Script(cluster.env, tmp_path, f"{command}; exit $?") as script:
        wait_for("the work", lambda: script.has("started") and cluster.open_work())
        client = script.client()
        for each in (signal.SIGSTOP, number, signal.SIGHUP, signal.SIGCONT):
            os.kill(client, each)
        wait_for("the work to end", lambda: not cluster.open_work())
        (tmp_path / "go").touch()
        assert script.end() != 128 + signal.SIGHUP
    assert not script.has("copy")


@pytest.mark.parametrize("hosts", ["a1", "a[1]"])
def test_a_copy_does_not_wait_for_a_silent_pipe_after_a_signal(cluster, tmp_path, hosts):
    command = [cluster.bin / "nodelink", "cp", "-", f"{hosts}:{tmp_path}/copy"]
    with subprocess.Popen(command, env=cluster.env, stdin=subprocess.PIPE) as client:
        client.stdin.write(bytes(1 << 20))  # more than a pipe holds, so the copy has started
        client.stdin.flush()
        client.terminate()
        assert client.wait(30 * SLOW) != 0
    wait_for("the work to end", lambda: not cluster.open_work())
    assert not (tmp_path / "copy").exists()


@pytest.mark.parametrize("command", [
    "bench submit --duration 1h --clients 1 --agents 1",
    "bench task --duration 1h --clients 1 --agent a1 -- true",
    "bench watch --duration 1h --clients 1 --tasks 1",
    "bench agents --hold 1h --agents 1 --group held",
    "drill --watch 1h",  # it succeeds after Ctrl-C
])
def test_a_measurement_stops_the_loop(cluster, tmp_path, command):
    def activity():
        if "--hold" in command:
            return "bench-held" in cluster.nl("agent", "list").stdout
        return [task["id"] for task in cluster.json("task", "list", "-n", "1")]

    before = activity()
    with Script(cluster.env, tmp_path, f"nodelink {command}") as script:
        script.press_when(lambda: activity() != before)
        script.assert_stops()


@pytest.mark.parametrize("kind", ["submit --clients 64 --agents 4", "watch --clients 8 --tasks 8"])
def test_an_interrupted_measurement_finishes_its_tasks(cluster, kind):
    """Otherwise they become unknown when the simulated agents leave, and later count as failed."""
    def newest():
        return [task["id"] for task in cluster.json("task", "list", "-n", "1")]

    before = newest()
    bench = cluster.spawn("bench", *kind.split(), "--duration", "1h")
    wait_for("its first tasks", lambda: newest() != before)
    bench.send_signal(signal.SIGINT)
    bench.communicate(timeout=60 * SLOW)
    cluster.assert_idle()


def test_a_docker_operation_stops_the_loop(cluster, tmp_path):
    with socket.socket(socket.AF_UNIX) as engine:
        engine.bind(str(cluster.docker_socket))
        engine.listen()
        with Script(cluster.env, tmp_path, "nodelink docker events $host") as script:
            script.press_when(lambda: has_caller(engine))
            script.assert_stops()
            script.wait("cancelling task")


@pytest.mark.parametrize("source", ["a1", "a1,a2"])
def test_a_download_deletes_its_partial_files(cluster, tmp_path, source):
    """A download from several hosts has a child process for each."""
    (tmp_path / "source").write_bytes(os.urandom(1 << 20) * 16)
    (tmp_path / "here").mkdir()
    hosts = source.count(",") + 1
    with MockNode(cluster, stalled={"WatchTask": 1 << 20}) as node:
        command = f"nodelink cp {' '.join(node.flags)} {source}:$PWD/source here"
        with Script(cluster.env, tmp_path, command) as script:
            script.press_when(
                lambda: len(node.waiting) >= hosts and len(files_below(tmp_path / "here")) >= hosts)
            wait_for("the cancel requests", lambda: node.called.count("CancelTask") >= hosts)
            node.resume.set()
            script.assert_stops()
    assert not files_below(tmp_path / "here")


def test_the_result_is_complete_even_if_the_command_succeeds(cluster, tmp_path):
    with MockNode(cluster, stalled={"WatchTask": 0}) as node:
        command = f"nodelink run $host {' '.join(node.flags)} -o json -- echo done >result"
        with Script(cluster.env, tmp_path, command) as script:
            script.press_when(lambda: node.waiting and not cluster.open_work())
            node.resume.set()
            script.assert_stops()
    result = json.loads((tmp_path / "result").read_text())
    assert (result["exit_code"], result["stdout"]) == (0, "done\n")


class RateLimitedNode(MockNode):
    """Tells the client to wait and then repeat each request that starts work."""

    refusals = 0

    def service(self, details):
        def refuse(request, context):
            self.refusals += 1
            context.set_trailing_metadata([("grpc-retry-pushback-ms", "50")])
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "failed: too many tasks")

        if re.search(r"/(Submit\w*Task|Create\w*Run)$", details.method):
            return grpc.unary_unary_rpc_method_handler(refuse)
        return super().service(details)


@pytest.mark.parametrize("agents", ["a1", "a1,a2"])
def test_a_rate_limited_request_is_not_repeated(cluster, tmp_path, agents):
    with RateLimitedNode(cluster) as node:
        command = f"nodelink run {agents} {' '.join(node.flags)} -- true"
        with Script(cluster.env, tmp_path, command) as script:
            script.press_when(lambda: node.refusals > 1)
            script.assert_stops()
            script.wait("interrupted before the cluster accepted it")


@pytest.mark.parametrize("before, command", [
    ("", "nodelink node add n2=127.0.0.1 --dir $DIR --secret-file $DIR/secret </dev/tty"),
    # An interactive shell sets -m too.
    ("set -m", "nodelink run a1,a2 --shell sh -- 'touch started; [[ -e x ]]'"),
])
def test_a_prompt_stops_the_loop(cluster, tmp_path, before, command):
    env = dict(cluster.env, DIR=str(cluster.dir))
    with Script(env, tmp_path, command, before) as script:
        script.press_when(lambda: b"[y/N]" in script.text)
        script.assert_stops()


# ---- what does not stop the script ----


def test_a_signal_from_a_program_keeps_the_exit_code(cluster, tmp_path):
    command = f"nodelink run a1,a2 --batch 1 -- {WORK}; exit $?"
    with Script(cluster.env, tmp_path, command) as script:
        wait_for("the task", lambda: script.has("started"))
        os.kill(script.client(), signal.SIGINT)
        assert script.end() == 1


def test_a_background_job_ignores_ctrl_c(cluster, tmp_path):
    work = '"touch $PWD/started; until [ -e $PWD/go ]; do sleep 0.05; done; exit 7"'
    command = f"nodelink run $host -- {work} & trap '' INT; : >ready; wait $!; exit $?"
    with Script(cluster.env, tmp_path, command) as script:
        script.press_when(lambda: script.has("started") and script.has("ready"))
        (tmp_path / "go").touch()
        assert script.end() == 7 and b"cancel" not in script.text, script.text


def test_a_script_can_still_cancel_its_background_job(cluster, tmp_path):
    command = f"nodelink run $host -- {WORK} & wait $!; exit $?"
    with Script(cluster.env, tmp_path, command) as script:
        wait_for("the task", lambda: script.has("started"))
        os.kill(script.client(), signal.SIGINT)
        assert script.end() == 130


def test_a_raw_terminal_passes_ctrl_c_to_the_remote_program(cluster, tmp_path):
    work = '''"trap 'exit 7' INT; touch $PWD/started; sleep 1000"'''
    with Script(cluster.env, tmp_path, f"nodelink run $host -t -- {work} </dev/tty; exit $?") as s:
        s.wait_raw()
        s.press_when_started()
        assert s.end() == 7


@pytest.mark.parametrize("number, code", [(signal.SIGINT, 20), (signal.SIGKILL, 137)])
def test_rsync_receives_the_signals_of_other_programs(cluster, tmp_path, number, code):
    remote = '"touch $PWD/started; until [ -e $PWD/go ]; do sleep 0.05; done; :"'
    command = f"nodelink-rsync --rsync-path {remote} hosts $host:$PWD/copy; exit $?"
    with Script(cluster.env, tmp_path, command) as script:
        wait_for("the task", lambda: script.has("started"))
        pid = script.client()
        rsync = int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text())
        os.kill(pid, number)
        assert script.end() == code
        wait_for("rsync to end", lambda: not alive(rsync))
    (tmp_path / "go").touch()
