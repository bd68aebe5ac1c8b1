"""A command never sees end of file on input that was cut short."""

import contextlib
import os
import pathlib
import signal
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, alive, new_id, processes_with, sha256, stubs, wait_for

COMMIT = "cat >part && mv part final"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


@contextlib.contextmanager
def feeding(cluster, directory, command, *flags, **options):
    """Yields the client and the task id once the command has received the first half."""
    task = new_id()
    with subprocess.Popen([BIN / "nodelink", "run", "-i", "a1", "--task-id", task, "--cwd",
                           directory, *flags, "--", command], env=cluster.env, bufsize=0,
                          stdin=subprocess.PIPE, stderr=subprocess.PIPE, **options) as client:
        try:
            client.stdin.write(b"first")
            part = directory / "part"
            wait_for("the first half", lambda: part.exists() and part.read_text() == "first")
            yield client, task
        finally:
            client.kill()
    cluster.wait_task(task)


def wait_gone(task):
    wait_for("the task's processes end", lambda: not processes_with(f"NODELINK_TASK_ID={task}"))


def guards(cluster):
    pid = (cluster.dir / "a1/supervisor.pid").read_text().strip()
    with open(f"/proc/{pid}/task/{pid}/children") as f:
        children = f.read().split()
    found = []
    for child in children:
        with contextlib.suppress(OSError), open(f"/proc/{child}/cmdline") as f:
            found += [int(child)] if "input-guard" in f.read() else []
    return found


def only_guard(cluster):
    """A new guard needs time to start, and the guard of an earlier task needs time to exit."""
    return wait_for("one guard", lambda: len(found := guards(cluster)) == 1 and found[0])


def test_complete_input_ends_the_guard(cluster, tmp_path):
    with feeding(cluster, tmp_path, COMMIT) as (client, task):
        only_guard(cluster)
        _, errors = client.communicate(b" second", timeout=30 * SLOW)
        assert (client.returncode, errors) == (0, b"")
    assert (tmp_path / "final").read_text() == "first second"
    wait_for("the guard ends", lambda: not guards(cluster))


def test_supervisor_killed(cluster, tmp_path):
    """If the supervisor is killed, the input guard process must kill the command before it sees end
    of file. The test pauses the link process, so that no new supervisor can do that instead."""
    link = cluster.agent("a1")["pid"]
    with feeding(cluster, tmp_path, f"trap '' TERM HUP; {COMMIT}") as (client, task):
        guard = only_guard(cluster)
        os.kill(link, signal.SIGSTOP)
        try:
            cluster.kill("a1", "--supervisor")
            wait_gone(task)
            wait_for("the guard ends", lambda: not alive(guard))
        finally:
            os.kill(link, signal.SIGCONT)
        assert client.wait(60 * SLOW) != 0
    assert not (tmp_path / "final").exists()
    cluster.wait_healthy()


def test_supervisor_killed_with_a_reader_in_another_session(cluster, tmp_path):
    with feeding(cluster, tmp_path, f"setsid -w sh -c '{COMMIT}'") as (client, task):
        cluster.kill("a1", "--supervisor")
        assert client.wait(60 * SLOW) != 0
        wait_gone(task)
    assert not (tmp_path / "final").exists()
    cluster.wait_healthy()


def test_link_killed(cluster, tmp_path):
    with feeding(cluster, tmp_path, COMMIT) as (client, _):
        cluster.kill("a1")
        cluster.start("a1")
        cluster.wait_healthy()
        assert not (tmp_path / "final").exists()
        client.communicate(b" second", timeout=60 * SLOW)
        assert client.returncode == 0
    assert (tmp_path / "final").read_text() == "first second"


def test_client_killed(cluster, tmp_path):
    with feeding(cluster, tmp_path, COMMIT, "--keep", "1s") as (client, task):
        client.kill()
        assert cluster.wait_task(task)["state"] != "completed"
    wait_gone(task)
    assert not (tmp_path / "final").exists()


def test_client_and_producer_interrupted(cluster, tmp_path):
    """Ctrl-C ends a whole pipeline, so the client sees end of file together with the signal."""
    command = f"trap '' TERM; {COMMIT}"
    with feeding(cluster, tmp_path, command, "--kill-grace", "1s") as (client, task):
        client.send_signal(signal.SIGSTOP)
        client.send_signal(signal.SIGTERM)
        client.stdin.close()
        client.send_signal(signal.SIGCONT)
        assert cluster.wait_task(task)["state"] == "cancelled"
    assert not (tmp_path / "final").exists()


def test_only_the_main_thread_takes_signals(cluster, tmp_path):
    """The client handles signals only in its main thread. Otherwise the main thread could forward
    EOF before another thread has run the signal handler."""
    def takes_signals(thread):
        with contextlib.suppress(OSError):  # the thread has ended
            blocked = int((thread / "status").read_text().split("SigBlk:")[1].split()[0], 16)
            return not blocked >> (signal.SIGTERM - 1) & 1

    with feeding(cluster, tmp_path, COMMIT) as (client, _):
        threads = list(pathlib.Path(f"/proc/{client.pid}/task").iterdir())
        assert len(threads) > 2
        assert {t.name for t in threads if takes_signals(t)} <= {str(client.pid)}
        client.communicate(timeout=30 * SLOW)


def test_background_reader_outlives_its_task(cluster, tmp_path):
    command = f"exec 3<&0; ({COMMIT}) <&3 >/dev/null 2>&1 & until [ -s part ]; do sleep .1; done"
    with feeding(cluster, tmp_path, command) as (client, task):
        assert client.wait(30 * SLOW) == 0
    assert cluster.nl("run", "a1", "--", "true").returncode == 0
    guard = only_guard(cluster)
    readers = processes_with(f"NODELINK_TASK_ID={task}")
    assert readers and not (tmp_path / "final").exists()
    os.killpg(os.getpgid(readers[0]), signal.SIGKILL)
    wait_for("the guard ends", lambda: not alive(guard))


# ---- long scripts


def long_script(directory):
    return f"touch {directory}/ran\n" + "# padding\n" * 20_000


def script_spec(cluster, directory):
    """Runs a long script, and returns the spec that the client made for it."""
    task, script = new_id(), long_script(directory)
    r = cluster.nl("run", "a1", "--task-id", task, "--", "-", input=script)
    assert r.returncode == 0, r.stderr
    (directory / "ran").unlink()
    request = stubs()["control"].GetTaskRequest(task_id=task)
    spec = cluster.control("n1").GetTask(request).task.spec
    assert sha256(script.encode()) in spec.argv
    return spec


@pytest.mark.parametrize("damage", [lambda s: s[:100_000], lambda s: s[:-2] + "x\n"],
                         ids=["truncated", "changed"])
def test_script_is_verified(cluster, tmp_path, damage):
    """The wrapper command for a long script refuses to run a damaged script. This also protects
    hosts whose agent has no process that guards against truncated input."""
    spec = script_spec(cluster, tmp_path)
    r = subprocess.run(list(spec.argv), input=damage(long_script(tmp_path)), text=True,
                       capture_output=True, check=False)
    assert r.returncode == 126 and "was not run" in r.stderr
    assert not (tmp_path / "ran").exists()


def test_upload_lost(cluster, tmp_path):
    task, spec = new_id(), script_spec(cluster, tmp_path)
    spec.upload += "0"
    spec.argv[:] = ["sh", "-c", f"cd {tmp_path}; {COMMIT}"]
    cluster.control("n1").SubmitTask(stubs()["control"].SubmitTaskRequest(task_id=task, spec=spec))
    assert "no reachable node has the upload" in cluster.wait_task(task)["reason"]
    assert not (tmp_path / "final").exists()
