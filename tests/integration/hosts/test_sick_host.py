"""Guarantees P2 and P11: a host in trouble lets an administrator in, reports its results, and names
the cause. The table crosses host conditions with a command, a script, a shell and a restart."""

import contextlib
import pathlib
import re
import resource
import signal
from collections.abc import Iterator

import pytest
from harness import SLOW, Cluster, Evidence, wait_for
from http_client import Api
from sick_host import Host, host_with, memory_group, oom_kills, run
from terminal import Terminal

READ_ONLY = "the file system is read-only"
FROZEN = "the disk is frozen or does not respond"
LOW = "low on disk space: 1 (a1)"


def do(cluster: Cluster, *args: str, **more) -> str:
    done = cluster.nl(*args, **more)
    assert done.returncode == 0, done.stderr
    return done.stdout


def operator(cluster: Cluster) -> dict[str, str]:
    do(cluster, "role", "add", "runner", "--verb", "run,output")
    do(cluster, "user", "set", "olga", "--role", "runner")
    return {"NODELINK_TOKEN": do(cluster, "token", "create", "--user", "olga").strip()}


def check_shell(cluster: Cluster) -> None:
    with Terminal(cluster, "shell", "a1") as terminal:
        terminal.wait_raw()
        assert terminal.ask("echo $((6 * 7))") == "42"
        terminal.type("exit 3\r")
        assert terminal.end() == 3


def check_work(cluster: Cluster, tmpdir: pathlib.Path) -> None:
    assert do(cluster, "run", "a1", "--", "seq 100000").split()[-1] == "100000"
    for padding in (0, 200_000):  # a large script is uploaded
        script = f"#!/usr/bin/awk -f\n#{'x' * padding}\nBEGIN {{ print 6 * 7 }}\n"
        assert do(cluster, "run", "a1", "-e", f"TMPDIR={tmpdir}", "-", input=script) == "42\n"
    check_shell(cluster)


def wait_for_status(cluster: Cluster, text: str) -> None:
    wait_for(f"{text!r} in the status", lambda: text in cluster.nl("status").stdout, 120, 0.5)


@contextlib.contextmanager
def damaged(host: Host, condition: str) -> Iterator[None]:
    if condition == "read-only":
        host.abort()
    elif condition == "full":
        host.fill()
    with host.frozen() if condition == "frozen" else contextlib.nullcontext():
        yield


@pytest.mark.parametrize("kind, condition, cause", [
    pytest.param("ext4", "full", LOW, id="full-ext4"),
    pytest.param("xfs", "full", LOW, id="full-xfs"),
    pytest.param("ext4", "read-only", READ_ONLY, id="read-only"),
    pytest.param("ext4", "frozen", FROZEN, id="frozen-ext4"),
    pytest.param("xfs", "frozen", FROZEN, id="frozen-xfs"),
])
def test_disk(tmp_path: pathlib.Path, kind: str, condition: str, cause: str) -> None:
    with host_with(kind, tmp_path / "image") as host:
        cluster, user = host.cluster, operator(host.cluster)
        with damaged(host, condition):
            wait_for_status(cluster, cause)
            check_work(cluster, host.disk / "tmp")
            done = cluster.nl("run", "a1", "--", "true", env=user)
            if condition == "full":  # the journal has a reserve
                assert done.returncode == 0, done.stderr
            else:
                assert done.returncode != 0 and cause in done.stderr, done.stderr
            host.kill("link.pid", signal.SIGTERM)
            if condition != "frozen":  # there, the supervisor stays
                wait_for("the supervisor's exit", lambda: host.holder("lock") is None)
            if condition == "full":
                host.fill()
            host.start()
            check_work(cluster, host.disk / "tmp")
            wait_for_status(cluster, cause)


def restart(cluster: Cluster) -> None:
    cluster.kill("a1")
    Host(cluster).start()


def test_no_capacity() -> None:
    with Cluster(nodes=1, agents=1, agent_sets=["capacity=1"]) as cluster:
        busy = cluster.submit("a1", "sleep 600")
        cluster.wait_task(busy, states=["running"])
        script = do(cluster, "run", "a1", "--detach", "-", input="#!/usr/bin/awk -f\nBEGIN {}\n")
        queued = [cluster.submit("a1", "true"), script.strip()]
        for _ in range(2):
            wait_for_status(cluster, "waiting for capacity on a1")
            assert [cluster.task(task)["wait"]["kind"] for task in queued] == ["capacity"] * 2
            check_shell(cluster)
            restart(cluster)
        do(cluster, "task", "cancel", busy)
        assert [cluster.wait_task(task)["exit_code"] for task in queued] == [0, 0]


def test_no_memory(tmp_path: pathlib.Path) -> None:
    """Each process of the task is smaller than the agent's processes."""
    hog = "for i in $(seq 45); do dd if=/dev/zero bs=5M count=1 | sleep 600 & done; wait"
    with memory_group(150 << 20) as group, Cluster(nodes=1, agents=1) as cluster:
        host = Host(cluster)
        agent = [host.holder("link.pid"), host.holder("lock")]
        for pid in agent:
            (group / "cgroup.procs").write_text(str(pid))
        task = cluster.submit("a1", hog)
        wait_for("the kernel to kill a process", lambda: oom_kills(group) > 0, 60)
        check_work(cluster, tmp_path)
        assert [host.holder("link.pid"), host.holder("lock")] == agent
        restart(cluster)
        check_work(cluster, tmp_path)
        cluster.nl("task", "cancel", task)
        cluster.wait_task(task)


def test_a_host_that_cannot_create_a_process() -> None:
    """The limit on processes does not apply to root, so the supervisor runs out of descriptors."""
    cause = "can't create a process: Too many open files"
    with Cluster(nodes=1, agents=1) as cluster:
        assert cluster.nl("run", "a1", "--cwd", "/nonexistent", "--", "true").returncode == 125
        assert not re.search(r"\ba1\b", cluster.nl("status").stdout)
        do(cluster, "role", "add", "other", "--verb", "run", "--label", "role=other")
        do(cluster, "user", "set", "olga", "--role", "other")
        user = {"NODELINK_TOKEN": do(cluster, "token", "create", "--user", "olga").strip()}
        supervisor = Host(cluster).holder("lock")
        limits = resource.prlimit(supervisor, resource.RLIMIT_NOFILE)
        resource.prlimit(supervisor, resource.RLIMIT_NOFILE, (3, limits[1]))
        done = cluster.nl("run", "a1", "--", "true")
        resource.prlimit(supervisor, resource.RLIMIT_NOFILE, limits)
        assert done.returncode == 125 and cause in done.stderr, done.stderr
        note = f"agent a1 could not start its last task: {cause}"
        assert note in cluster.nl("status").stdout
        assert note.encode() in Api(cluster, "n1").get("/v1/status").body
        assert not re.search(r"\ba1\b", do(cluster, "status", env=user))
        do(cluster, "run", "a1", "--", "true")
        assert note not in cluster.nl("status").stdout


def test_a_freeze_under_running_tasks_and_the_thaw(tmp_path: pathlib.Path) -> None:
    evidence = Evidence(tmp_path)
    with host_with("ext4", tmp_path / "image", log_on_disk=True) as host:
        cluster, user = host.cluster, operator(host.cluster)
        wait = f"echo before; until [ -e {tmp_path}/go ]; do sleep 0.1; done; echo after; exit 5"
        running = cluster.submit("a1", evidence.command("running", wait))
        evidence.pid("running")
        with host.frozen():
            (tmp_path / "go").touch()
            first = do(cluster, "run", "a1", "--", evidence.command("first", "echo in"), timeout=90)
            assert first == "in\n"
            assert cluster.wait_task(running)["exit_code"] == 5
            assert cluster.nl("logs", running).stdout == "before\nafter\n"
            late = cluster.submit("a1", "sleep 600", options=["--timeout", "100ms"])
            assert cluster.wait_task(late)["state"] == "timed_out"
            check_reports(host, FROZEN)
            check_schedule_fails(cluster, FROZEN)
        wait_for("the recovery", lambda: host.shown()["disk_error"] == "", every=0.5)
        assert "journal" not in cluster.nl("status").stdout
        do(cluster, "run", "a1", "--", evidence.command("user"), env=user)
    assert evidence.starts() == {"running": 1, "first": 1, "user": 1}


def test_a_timeout_and_a_cancel_during_the_wait_for_a_write(tmp_path: pathlib.Path) -> None:
    """Left alone, both commands would finish just before the supervisor stops waiting."""
    evidence = Evidence(tmp_path)
    work = f"until [ -e {tmp_path}/go ]; do sleep 0.1; done; sleep 9; touch {tmp_path}/finished"
    with host_with("ext4", tmp_path / "image") as host:
        cluster = host.cluster
        cancelled = cluster.submit("a1", evidence.command("cancelled", work))
        pids = [evidence.pid("cancelled")]
        late = cluster.submit("a1", evidence.command("late", f"trap '' TERM; {work}"),
                              options=["--timeout", "3s", "--kill-grace", "200ms"])
        pids.append(evidence.pid("late"))
        with host.frozen():
            writer = cluster.submit("a1", "true")
            (tmp_path / "go").touch()
            do(cluster, "task", "cancel", cancelled)
            wait_for("the end of both commands",
                     lambda: not any(pathlib.Path(f"/proc/{pid}").exists() for pid in pids))
        assert not (tmp_path / "finished").exists()
        assert cluster.wait_task(late)["state"] == "timed_out"
        assert cluster.wait_task(cancelled)["state"] == "cancelled"
        assert cluster.wait_task(writer)["state"] == "completed"


def check_reports(host: Host, cause: str) -> None:
    cluster, api = host.cluster, Api(host.cluster, "n1")
    assert f"agent a1 can't write its journal: {cause}" in cluster.nl("status").stdout
    assert cause in do(cluster, "agent", "list") and cause in do(cluster, "agent", "show", "a1")
    assert cause.encode() in api.get("/v1/agents/a1").body
    assert b"\nnodelink_agents_disk_error 1\n" in api.get("/metrics").body


def check_schedule_fails(cluster: Cluster, cause: str) -> None:
    """Even an administrator's schedule needs the journal."""
    cluster.schedule_soon("once", "a1", "--", "true")
    wait_for("the failure", lambda: cause in cluster.nl("failures", "-o", "json").stdout, every=0.5)


def test_two_agents_on_read_only_disks_find_their_own_supervisors(tmp_path: pathlib.Path) -> None:
    """On new file systems, their lock files usually have the same inode number."""
    (tmp_path / "other").mkdir()
    with host_with("ext4", tmp_path / "image") as one, \
            host_with("ext4", tmp_path / "other/image") as other:
        for host in (one, other):
            host.abort()
            host.kill("link.pid")
            host.kill("lock")
            host.start()
        for host in (one, other):
            supervisor = do(host.cluster, "run", "a1", "--", "ps -o ppid= -p $PPID")
            assert int(supervisor) == host.holder("lock")


def test_a_task_without_the_journal_is_not_started_again(tmp_path: pathlib.Path) -> None:
    """The command kills both agent processes, so the cluster may not even learn of its start."""
    evidence = Evidence(tmp_path)
    with host_with("ext4", tmp_path / "image") as host:
        host.abort()
        wait_for_status(host.cluster, READ_ONLY)
        kill = f"kill -KILL {host.holder('link.pid')} {host.holder('lock')}"
        task = host.cluster.submit("a1", f"{kill}; {evidence.command('once')}")
        evidence.pid("once")
        wait_for("the agent's end", lambda: not host.holder("lock") and not host.holder("link.pid"))
        host.start()
        ended = host.cluster.wait_task(task)
        assert ended["state"] == "failed" and "journal" in ended["reason"], ended
        check_shell(host.cluster)
    assert evidence.starts() == {"once": 1}


def test_an_immutable_state_directory(tmp_path: pathlib.Path) -> None:
    with host_with("ext4", tmp_path / "image") as host:
        files = [file for file in host.disk.iterdir() if file.is_file() and not file.is_symlink()]
        run("chattr", "+i", host.disk, host.disk / "spool", *files)
        for _ in range(2):
            assert do(host.cluster, "run", "a1", "--", "echo in") == "in\n"
            wait_for_status(host.cluster, "Operation not permitted")
            host.kill("link.pid")
            host.kill("lock")
            host.start()
        run("chattr", "-i", host.disk, host.disk / "spool", *files)
        wait_for("the recovery", lambda: host.shown()["disk_error"] == "", every=0.5)


def test_the_next_supervisor_ends_a_task_without_the_journal(tmp_path: pathlib.Path) -> None:
    evidence = Evidence(tmp_path)
    with host_with("ext4", tmp_path / "image") as host:
        host.abort()
        task = host.cluster.submit("a1", evidence.command("task", "exec sleep 600"))
        process = pathlib.Path(f"/proc/{evidence.pid('task')}")
        host.cluster.wait_task(task, states=["running"])
        host.kill("lock")
        assert host.cluster.wait_task(task)["state"] == "failed"
        wait_for("the command's end", lambda: not process.exists())


def test_a_state_directory_that_leaves_and_returns(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1) as cluster:
        host = Host(cluster)
        wait = f"until [ -e {tmp_path}/go ]; do sleep 0.1; done; echo after"
        running = cluster.submit("a1", wait)
        cluster.wait_task(running, states=["running"])
        away = host.disk.rename(cluster.dir / "away")
        try:
            (tmp_path / "go").touch()
            assert do(cluster, "logs", "-f", running) == "after\n"
            assert do(cluster, "run", "a1", "--", "echo in") == "in\n"
            wait_for_status(cluster, "a1 can't write its journal: the state directory is gone")
        finally:
            away.rename(host.disk)
        wait_for("the recovery", lambda: host.shown()["disk_error"] == "", every=0.5)


def test_pick_does_not_leave_a_full_host_for_one_without_a_journal() -> None:
    with Cluster(nodes=1, agents=2, agent_sets=["capacity=1"]) as cluster:
        away = (cluster.dir / "a2").rename(cluster.dir / "away")
        try:
            do(cluster, "run", "a2", "--", "true")
            wait_for_status(cluster, "a2 can't write its journal")
            blocker = cluster.submit("a1", "sleep 600")
            picked = cluster.spawn("run", "a[1-2]", "--pick", 1, "--", "echo on $NODELINK_AGENT_ID")
            wait_for("the picked task", lambda: "echo on" in do(cluster, "task", "list"))
            do(cluster, "task", "cancel", blocker)
            out, err = picked.communicate(timeout=60 * SLOW)
            assert picked.returncode == 0 and b"on a1" in out, out + err
        finally:
            away.rename(cluster.dir / "a2")


def test_a_recording_on_a_full_disk(tmp_path: pathlib.Path) -> None:
    with host_with("ext4", tmp_path / "image", sets=["record-sessions=true"]) as host:
        host.fill()
        assert "42" in do(host.cluster, "run", "a1", "-t", "--task-id", "s", "--", "echo 42")
        done = host.cluster.nl("session", "recording", "s")
        assert done.returncode == 1 and "disk" in done.stderr, done.stderr


def test_a_command_that_cannot_be_killed_says_so(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1) as cluster, \
            host_with("ext4", tmp_path / "image") as target, target.frozen():
        write = f"trap '' TERM; touch {tmp_path}/ready; echo x >{target.disk}/file"
        task = cluster.submit("a1", write, options=["--kill-grace", "1s"])
        wait_for("the command", (tmp_path / "ready").exists)
        do(cluster, "task", "cancel", task)
        wait = wait_for("the reason", lambda: cluster.task(task)["wait"], every=0.5)
        assert wait["kind"] == "kill" and "SIGKILL" in wait["text"]


def test_a_script_without_temporary_space(tmp_path: pathlib.Path) -> None:
    """The script's mktemp returns a file that is always full."""
    file, mktemp = tmp_path / "file", tmp_path / "mktemp"
    file.symlink_to("/dev/full")
    mktemp.write_text(f"#!/bin/sh\necho {file}\n")
    mktemp.chmod(0o755)
    with Cluster(nodes=1, agents=1) as cluster:
        done = cluster.nl("run", "a1", "-e", f"PATH={tmp_path}:/usr/bin:/bin", "-",
                          input="#!/usr/bin/awk -f\nBEGIN {}\n")
    assert done.returncode == 126 and "free space in /dev/shm or" in done.stderr, done.stderr
    assert not file.is_symlink()
