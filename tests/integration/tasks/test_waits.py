"""Idle or unwatched work blocks nobody, and every wait has a stated reason."""

import contextlib
import socket
import subprocess

import pytest
from harness import SLOW, new_id, wait_for
from ssh_helpers import ask, cluster_at_home, forwarding, reverse, serving
from terminal import Terminal

CAPACITY = 3
LIMITS = ["spool-task-max=1MiB", "spool-total-max=2MiB"]
FULL = f"a1 is running its maximum of {CAPACITY} tasks"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """tasks-max is the capacity here, so that the supervisor's own limit is tested too."""
    sets = [f"tasks-max={CAPACITY}", "spool-full=wait", *LIMITS]
    with cluster_at_home(tmp_path_factory.mktemp("home"), nodes=3, agents=1, agent_sets=sets) as c:
        yield c


@contextlib.contextmanager
def submitted(cluster, *commands, options=()):
    """Yields the ids of detached tasks, and cancels all open work at the end."""
    try:
        yield [cluster.submit("a1", command, options=options) for command in commands]
    finally:
        states = [word for s in ("pending", "dispatched", "running") for word in ("--state", s)]
        if left := [task["id"] for task in cluster.json("task", "list", *states)]:
            cluster.nl("task", "cancel", *left)
        wait_for("the tasks to end", lambda: not cluster.open_work())


@contextlib.contextmanager
def client(cluster, log, *args, stdout=subprocess.DEVNULL):
    """Yields the process, whose standard error goes to the file `log`."""
    with log.open("w") as file, subprocess.Popen(
            ["nodelink", *map(str, args)], env=cluster.env, stdin=subprocess.DEVNULL,
            stdout=stdout, stderr=file) as process:
        try:
            yield process
        finally:
            process.kill()


def says(log, text):
    wait_for(f"'{text}' in {log.name}", lambda: text in log.read_text())


def waits(cluster, task, kind, node=None):
    def found():
        wait = cluster.task(task, node and cluster.addr(node))["wait"]
        return wait if wait and wait["kind"] == kind else None

    return wait_for(f"{task} to wait for {kind}", found, every=0.5)


def test_every_client_and_node_names_a_full_host(cluster, tmp_path):
    (tmp_path / "source").write_text("data")
    commands = {"run": ["run", "a1", "--", "true"], "ssh": ["ssh", "a1", "true"],
                "cp": ["cp", tmp_path / "source", f"a1:{tmp_path}/copy"],
                "forward": ["forward", "a1", f"{tmp_path}/socket:localhost:1"]}
    with submitted(cluster, *["sleep 600"] * CAPACITY, "true") as (*busy, queued), \
            contextlib.ExitStack() as stack:
        clients = {name: stack.enter_context(client(cluster, tmp_path / name, *args))
                   for name, args in commands.items()}
        connection = stack.enter_context(socket.socket(socket.AF_UNIX))
        wait_for("the forward", lambda: connection.connect_ex(f"{tmp_path}/socket") == 0)
        for name in commands:
            says(tmp_path / name, FULL)
        for node in cluster.config()["nodes"]:
            wait = waits(cluster, queued, "capacity", node["name"])
            assert FULL in wait["text"] and "tasks-max" in wait["next"] and wait["since_ms"] > 0
        assert FULL in cluster.nl("task", "show", queued).stdout
        cluster.nl("task", "cancel", *busy)
        assert [clients[name].wait(60 * SLOW) for name in ("run", "ssh", "cp")] == [0, 0, 0]
        assert cluster.wait_task(queued)["wait"] is None


def test_an_administrators_shell_needs_no_slot(cluster, tmp_path):
    for command in (["role", "add", "shells", "-v", "shell", "-v", "output", "-v", "view"],
                    ["user", "add", "u", "--role", "shells"]):
        assert cluster.nl(*command).returncode == 0
    user = {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", "u").stdout.strip()}
    with contextlib.ExitStack() as stack, submitted(
            cluster, *["sleep 600"] * CAPACITY, f"echo once >>{tmp_path}/ran") as (*busy, queued):
        def shell(**more):
            return stack.enter_context(Terminal(cluster, "shell", "a1", **more))

        shell(env=user).wait(FULL)
        for _ in range(4):
            admin = shell()
            admin.wait_raw()
            admin.type("echo $((6 * 7))x\n")
            admin.wait("42x")
        shell().wait(FULL)
        # The open shells take no slot from the task that they have overtaken.
        assert not (tmp_path / "ran").exists()
        cluster.nl("task", "cancel", busy[0])
        assert cluster.wait_task(queued)["state"] == "completed"
        assert (tmp_path / "ran").read_text() == "once\n"


def test_tasks_at_the_output_limit_say_so_and_block_nobody(cluster):
    size = 12 << 20  # more than the disk and a memory window hold together
    with submitted(cluster, *[f"head -c {size} /dev/zero"] * 2) as blocked:
        for task in blocked:
            assert "logs --follow" in waits(cluster, task, "output_limit")["next"]
        lines = "".join(f"{n}\n" for n in range(1, 300001))
        done = cluster.nl("run", "a1", "--", "seq 300000")
        assert done.returncode == 0 and done.stdout == lines, done.stderr
        assert len(cluster.nl("logs", "--follow", blocked[0]).stdout) == size
        assert cluster.wait_task(blocked[0])["state"] == "completed"


def test_a_stalled_reader_is_named_until_it_continues(cluster, tmp_path):
    task, size = new_id(), 24 << 20
    command = f"head -c {size} /dev/zero; sleep 600"
    with submitted(cluster), client(cluster, tmp_path / "log", "run", "a1", "--task-id", task,
                                    "--", command, stdout=subprocess.PIPE) as reader:
        reader.stdout.read(1)
        waits(cluster, task, "reader")
        assert len(reader.stdout.read(size - 1)) == size - 1
        wait_for("the wait to end", lambda: cluster.task(task)["wait"] is None, every=0.5)


def test_a_pause_and_a_retry_delay_are_stated(cluster, tmp_path):
    task, log = new_id(), tmp_path / "log"
    assert cluster.nl("agent", "pause", "a1", "--reason", "new disk").returncode == 0
    with submitted(cluster), client(cluster, log, "run", "a1", "--task-id", task, "--attempts", "2",
                                    "--retry-delay", "1h", "--wait-for-agent", "2h", "--", "false"):
        try:
            says(log, "a1 is paused (new disk)")
            waits(cluster, task, "paused")
        finally:
            cluster.nl("agent", "resume", "a1")
        says(log, "attempt 2 on a1 starts at ")
        wait = waits(cluster, task, "retry_delay")
        assert wait["until_ms"] == cluster.task(task)["not_before_ms"]
    assert log.read_text().count("is paused") == 1


def test_forwards_without_connections_use_no_capacity(cluster):
    with serving(reverse) as (_, port), \
            forwarding(cluster, *[f"0:localhost:{port}"] * CAPACITY) as (*addresses, _):
        assert [ask(address, b"ab") for address in addresses] == [b"ba"] * CAPACITY
        assert cluster.nl("run", "a1", "--", "echo ran").stdout == "ran\n"
        wait_for("the tunnels to end", lambda: not cluster.open_work(), every=0.5)
        assert ask(addresses[0], b"cd") == b"dc"


def test_a_forward_replaces_only_a_dead_socket(cluster, tmp_path):
    path, file, link = tmp_path / "socket", tmp_path / "file", tmp_path / "link"
    with serving(reverse) as (_, port):
        def refused(local):
            done = cluster.nl("forward", "a1", "-L", f"{local}:localhost:{port}")
            return done.returncode != 0 and "Address already in use" in done.stderr

        with client(cluster, tmp_path / "log", "forward", "a1", "-L", f"{path}:localhost:{port}",
                    stdout=subprocess.PIPE) as first:
            assert first.stdout.readline() and refused(path)
            assert not cluster.open_work()  # the check has opened no connection
        file.write_text("kept")
        link.symlink_to(path)
        assert refused(file) and refused(link)
        assert file.read_text() == "kept" and link.is_symlink() and path.is_socket()
        with forwarding(cluster, f"{path}:localhost:{port}"):
            assert ask(str(path), b"ab") == b"ba"
            file.replace(path)
        assert path.read_text() == "kept"


def test_ports_can_follow_the_agent(cluster, tmp_path):
    with serving(reverse) as (_, port):
        with client(cluster, tmp_path / "log", "forward", "a1", f"0:{port}",
                    stdout=subprocess.PIPE) as forward:
            assert ask(forward.stdout.readline().decode().split()[1], b"ab") == b"ba"
            forward.terminate()
            forward.wait(60 * SLOW)
        # The agent runs on this machine, so the same port is taken.
        assert f"cannot listen on 127.0.0.1:{port}" in cluster.nl("forward", "a1", port).stderr
    for wrong in (["http"], ["70000"], ["80:"], ["80", "--stdio", "localhost:1"]):
        assert cluster.nl("forward", "a1", *wrong).returncode == 2


def test_long_waits(tmp_path):
    """The defaults: an unwatched task ends with a gap, and status names a host that stays full."""
    with cluster_at_home(tmp_path, nodes=1, agents=1, agent_sets=["capacity=1", *LIMITS]) as c:
        with submitted(c, "seq 900000", "sleep 600", "true") as (unwatched, *_):
            ended = c.wait_task(unwatched, seconds=120)
            assert ended["state"] == "completed" and ended["output_lost_bytes"] > 0
            logs = c.nl("logs", unwatched)
            assert "gone" in logs.stderr and logs.stdout.endswith("\n900000\n")
            (host,) = wait_for("status", lambda: c.json("status")["full_agents"], 120, every=2)
            assert (host["name"], host["tasks_waiting"]) == ("a1", 1)
            assert "waiting for capacity on a1" in c.nl("status").stdout
        wait_for("status", lambda: not c.json("status")["full_agents"])
