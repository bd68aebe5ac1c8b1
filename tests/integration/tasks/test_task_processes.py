"""Tests that an attempt is over only when all its processes are, and that no others are killed."""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import tempfile

import pytest

from harness import SLOW, Cluster, alive, wait_for
from private_users import PrivateCluster

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

# Each starts the command `{}` as an orphan with its own session and without the task's variables.
ESCAPES = {
    "su": "su -l -s /bin/sh nobody -c '{} >/dev/null 2>&1 &' 2>/dev/null",
    "setsid": "(env -i setsid {} >/dev/null 2>&1 &)",
    "deaf": "(trap '' TERM HUP; env -i setsid {} >/dev/null 2>&1 &)",
}
# These stay in the task's session.
BACKGROUND = {"plain": "({} &)", "nohup": "(nohup {} &)", "redirected": "({} >/dev/null 2>&1 &)"}


class Workers:
    """Background processes that record their pids in a directory which every user can write."""

    def __init__(self):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="nl-workers-"))
        self.dir.chmod(0o777)
        (self.dir / "worker").write_text(
            'echo $$ >"$1.new" && mv "$1.new" "$1.pid" && exec sleep 600\n')
        (self.dir / "worker").chmod(0o644)

    def start(self, name, how="setsid"):
        """Returns a command line that starts a worker and waits until it runs."""
        line = (ESCAPES | BACKGROUND)[how].format(f"/bin/sh {self.dir}/worker {self.dir}/{name}")
        comm = f"/proc/$(cat {self.dir}/{name}.pid 2>/dev/null)/comm"
        return f"{line}; until grep -qs sleep {comm}; do sleep 0.05; done"

    def pid(self, name):
        file = self.dir / f"{name}.pid"
        wait_for(f"worker {name} starts", file.exists)
        return int(file.read_text())

    def retried(self, how="setsid", end="kill -9 $$"):
        """Returns a command whose first attempt leaves the worker `first`, and fails once the file
        `fail` exists. Later attempts fail if that worker still runs."""
        return (f"if [ $NODELINK_ATTEMPT = 1 ]; then {self.start('first', how)}; "
                f"until [ -e {self.dir}/fail ]; do sleep 0.05; done; {end}; fi; "
                f"touch {self.dir}/again; "
                f"! grep -qs sleep /proc/$(cat {self.dir}/first.pid)/cmdline")

    def close(self):
        for file in self.dir.glob("*.pid"):
            with contextlib.suppress(OSError):
                pid = int(file.read_text())
                if pathlib.Path(f"/proc/{pid}/cmdline").read_bytes() == b"sleep\x00600\x00":
                    os.kill(pid, signal.SIGKILL)
        shutil.rmtree(self.dir)


@pytest.fixture
def workers():
    with contextlib.closing(Workers()) as w:
        yield w


@pytest.fixture(scope="module")
def c():
    with Cluster(nodes=1, agents=1, agent_sets=["kill-grace=200ms"]) as cluster:
        yield cluster


def parent(pid):
    return int(pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[1])


def kill_supervisor(cluster):
    os.kill(int((cluster.dir / "a1/supervisor.pid").read_text()), signal.SIGKILL)


def cancel(cluster, task):
    cluster.nl("task", "cancel", task)
    return cluster.wait_task(task)


def run_and_cancel(cluster, workers, line, worker, *options):
    """Cancels a command once its worker runs, and returns the result that `run` prints."""
    line = f"echo $NODELINK_TASK_ID >{workers.dir}/id; {line}"
    client = cluster.spawn("run", "a1", "-o", "json", *options, "--", line)
    try:
        comm = pathlib.Path(f"/proc/{workers.pid(worker)}/comm")
        wait_for("the worker sleeps", lambda: comm.read_text() == "sleep\n")
        cancel(cluster, (workers.dir / "id").read_text().strip())
        return json.loads(client.communicate(timeout=30 * SLOW)[0])
    finally:
        client.kill()
        client.wait()


def test_a_cancel_ends_its_own_processes_only(c, workers):
    """P6. The daemon of a successful task and the orphan of a running task both survive."""
    assert c.nl("run", "a1", "--", workers.start("daemon", "su")).returncode == 0
    task = c.submit("a1", "; ".join(workers.start(how, how) for how in ESCAPES) + "; sleep 600")
    other = c.submit("a1", workers.start("other") + "; sleep 600")
    pids = [workers.pid(how) for how in ESCAPES]
    spared = [workers.pid("daemon"), workers.pid("other")]
    result = cancel(c, task)
    assert (result["state"], result["processes_left"]) == ("cancelled", 0)
    assert not any(map(alive, pids)) and all(map(alive, spared))
    cancel(c, other)
    assert alive(workers.pid("daemon")) and not alive(workers.pid("other"))


def test_a_cancel_spares_a_process_that_copied_its_environment(c, workers):
    """P6. A service such as `at` starts its jobs with the environment of their sender."""
    task = c.submit("a1", f"export -p >{workers.dir}/env; {workers.start('own')}; sleep 600")
    workers.pid("own")
    copy = f". {workers.dir}/env; sh {workers.dir}/worker {workers.dir}/copy >/dev/null 2>&1 &"
    assert c.nl("run", "a1", "--", copy).returncode == 0
    pid = workers.pid("copy")
    cancel(c, task)
    assert alive(pid)


def test_output_during_the_grace_period_is_kept(c, workers):
    """P5. The main process exits at once, and its child cleans up for more than 2 s."""
    (workers.dir / "deploy").write_text(
        "trap 'sleep 2.5; echo cleaned up; exit 1' TERM\n"
        f"sh {workers.dir}/worker {workers.dir}/deploying & wait\n")
    line = f"sh {workers.dir}/deploy; echo deployed"
    result = run_and_cancel(c, workers, line, "deploying", "--kill-grace", "1h")
    assert (result["stdout"], result["output_complete"]) == ("cleaned up\n", True)


@pytest.mark.parametrize("how", ["su", "deaf"])
def test_the_next_attempt_ends_what_a_failed_one_left(c, workers, how):
    """P2. The first attempt is killed, so even its daemons are ended."""
    (workers.dir / "fail").touch()
    r = c.nl("run", "a1", "--attempts", "2", "--retry-delay", "10ms", "--", workers.retried(how))
    assert r.returncode == 0, r.stderr


def test_a_retry_spares_only_the_daemons_of_an_attempt_that_exited(c, workers):
    """P2"""
    daemons = ["su", "setsid", "nohup", "redirected"]
    starts = "; ".join(workers.start(how, how) for how in [*daemons, "plain"])
    line = f"if [ $NODELINK_ATTEMPT = 1 ]; then {starts}; fi; [ $NODELINK_ATTEMPT = 3 ]"
    r = c.nl("run", "a1", "--attempts", "3", "--retry-delay", "10ms", "--", line)
    assert r.returncode == 0, r.stderr
    assert [how for how in [*daemons, "plain"] if alive(workers.pid(how))] == daemons


def wait_for_the_delay(cluster, task):
    wait_for("the first attempt fails", lambda: cluster.task(task)["attempt"] == 2)


BETWEEN = ["--attempts", "2", "--retry-delay", "1h", "--retry-delay-max", "1h"]


@pytest.mark.parametrize("how", ["su", "deaf"])
def test_a_cancel_between_attempts_ends_what_the_failed_one_left(c, workers, how):
    """P6. The daemon of another failed task survives."""
    assert c.nl("run", "a1", "--", workers.start("daemon") + "; exit 3").returncode == 3
    task = c.submit("a1", workers.start("first", how) + "; exit 1", options=BETWEEN)
    wait_for_the_delay(c, task)
    assert alive(workers.pid("first"))
    assert cancel(c, task)["state"] == "cancelled"
    wait_for("the worker ends", lambda: not alive(workers.pid("first")))
    assert alive(workers.pid("daemon")) and not c.task(task).get("late_results")


def test_a_deadline_between_attempts_ends_what_the_failed_one_left(c, workers):
    """P6. If the first attempt misses the deadline on a slow machine, a longer one is tried."""
    for seconds in (2, 10, 60):
        name = f"first{seconds}"
        task = c.submit("a1", workers.start(name) + "; exit 1",
                        options=[*BETWEEN, "--start-by", f"{seconds}s"])
        result = c.wait_task(task, seconds + 60)
        if result["attempt"] == 2 and (workers.dir / f"{name}.pid").exists():
            break
    assert (result["attempt"], result["reason"]) == (2, "not started by its deadline")
    wait_for("the worker ends", lambda: not alive(workers.pid(name)))


def test_cancelling_a_run_between_attempts_uses_its_grace_period(c, workers):
    """P6. The agent knows a run's task by the time of the run, and not by its own."""
    (workers.dir / "slow").write_text(
        f"trap 'sleep 0.6; touch {workers.dir}/clean; exit' TERM\n"
        f"sh {workers.dir}/worker {workers.dir}/first & wait\n")
    line = (f"echo $NODELINK_TASK_ID >{workers.dir}/id; sh {workers.dir}/slow >/dev/null 2>&1 & "
            f"until [ -e {workers.dir}/first.pid ]; do sleep 0.05; done; exit 1")
    run = c.nl("run", "a1", "--detach", "--batch", "1", *BETWEEN, "--kill-grace", "1h", "--",
               line).stdout.strip()
    pid = workers.pid("first")
    wait_for_the_delay(c, (workers.dir / "id").read_text().strip())
    assert c.nl("run", "cancel", run).returncode == 0
    wait_for("the script cleans up", (workers.dir / "clean").exists)
    assert not alive(pid)


def test_a_cancel_between_attempts_of_a_paused_agent(c, workers):
    """P6. The task is pending, so the cluster ends it without the agent's node."""
    task = c.submit("a1", workers.retried(), options=BETWEEN)
    pid = workers.pid("first")
    assert c.nl("agent", "pause", "a1").returncode == 0
    try:
        (workers.dir / "fail").touch()
        wait_for_the_delay(c, task)
        assert c.task(task)["state"] == "pending"
        cancel(c, task)
        wait_for("the worker ends", lambda: not alive(pid))
    finally:
        c.nl("agent", "resume", "a1")


def test_a_cancel_between_attempts_waits_for_a_disconnected_agent(c, workers):
    """P6"""
    task = c.submit("a1", workers.start("first") + "; exit 1", options=BETWEEN)
    wait_for_the_delay(c, task)
    c.kill("a1")
    try:
        wait_for("the agent is disconnected", lambda: "a1" not in c.owners())
        assert c.nl("task", "cancel", task).returncode == 0
        assert alive(workers.pid("first"))
    finally:
        c.start("a1")
    assert c.wait_task(task)["state"] == "cancelled"
    wait_for("the worker ends", lambda: not alive(workers.pid("first")))


def test_a_last_failed_attempt_leaves_its_daemon(c, workers):
    r = c.nl("run", "a1", "-o", "json", "--", workers.start("daemon") + "; exit 3")
    assert (r.returncode, json.loads(r.stdout)["processes_left"]) == (3, 1)
    pid = workers.pid("daemon")
    keeper = parent(pid)
    wait_for("the keeper leaves the supervisor's memory",
             lambda: b"\0keeper\0" in pathlib.Path(f"/proc/{keeper}/cmdline").read_bytes())
    os.kill(pid, signal.SIGKILL)
    wait_for("the keeper exits", lambda: not alive(keeper))


def test_a_new_supervisor_ends_the_processes_of_a_lost_task(c, workers):
    """P2"""
    task = c.submit("a1", workers.start("lost", "su") + "; sleep 600")
    pid = workers.pid("lost")
    kill_supervisor(c)
    assert "supervisor lost" in c.wait_task(task)["reason"]
    assert not alive(pid)


def test_a_new_supervisor_ends_what_a_failed_attempt_left(c, workers):
    """P2. The supervisor is replaced between the attempts."""
    task = c.submit("a1", workers.retried(), options=["--attempts", "2", "--retry-delay", "2s"])
    keeper = parent(workers.pid("first"))
    (workers.dir / "fail").touch()

    def has_failed():
        with contextlib.suppress(OSError):
            return b"\0keeper\0" in pathlib.Path(f"/proc/{keeper}/cmdline").read_bytes()
        return True

    wait_for("the first attempt fails", has_failed)
    if alive(keeper):  # on a slow machine, the second attempt has already ended it
        kill_supervisor(c)
    c.wait_task(task)
    assert not alive(workers.pid("first"))


def test_a_command_that_kills_its_keeper(c):
    """The supervisor inherits the main process, and still gets its exit code."""
    line = ("kill -9 $PPID; while [ \"$(cut -d' ' -f4 /proc/$$/stat)\" = $PPID ]; do sleep 0.05; "
            "done; exit 7")
    assert c.nl("run", "a1", "--", line).returncode == 7


def test_what_cannot_be_killed_is_reported(workers, tmp_path):
    """P2, P6. Without CAP_KILL, the agent is in the position of a non-root agent after sudo."""
    program = tmp_path / "no-kill"
    program.write_text('#!/bin/sh\nexec setpriv --bounding-set -kill "$@"\n')
    program.chmod(0o755)
    with PrivateCluster(program, agent_sets=["kill-grace=100ms"]) as c:
        writer = f"setpriv --reuid nobody sh {workers.dir}/worker {workers.dir}/writer; true"
        result = run_and_cancel(c, workers, writer, "writer")
        pid = workers.pid("writer")
        assert f"could not be killed: pid {pid} (sleep) runs as a user" in result["reason"]
        assert (result["processes_left"], result["output_complete"]) == (1, False)

        (workers.dir / "fail").touch()
        r = c.nl("run", "a1", "--attempts", "2", "--retry-delay", "10ms", "--",
                 workers.retried("su"))
        assert f"earlier attempt could not be killed: pid {workers.pid('first')}" in r.stderr
        assert r.returncode != 0 and not (workers.dir / "again").exists()
