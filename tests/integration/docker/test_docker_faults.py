"""kill -9 of link, supervisor, owner node and engine in the middle of Docker operations."""

import datetime
import os
import re

import pytest

from docker_engine import IMAGE, Engine, HeldEngine, missing
from harness import SLOW, Cluster, alive, files_below, new_id, wait_for

pytestmark = pytest.mark.skipif(missing() is not None, reason=str(missing()))

N = 60
COUNT = f"for i in $(seq 1 {N}); do echo $i; sleep 0.05; done"
# An engine that comes back after a container's end never reads what that said last.
COUNT_AND_WAIT = f"{COUNT}; while ! test -e /here/go; do sleep 0.1; done"
WHOLE = "".join(f"{i}\n" for i in range(1, N + 1))
SLEEPS = "trap exit TERM; sleep 600 & wait"  # ends when it is told to


@pytest.fixture(scope="module")
def engine():
    """Its containers outlive it, as hosts that care have it."""
    with Engine("--live-restore") as e:
        yield e


@pytest.fixture(scope="module")
def cluster(engine):
    sets = [f"docker-socket={engine.socket}", "docker-wait=30s", "kill-grace=3s"]
    with Cluster(nodes=3, agents=1, agent_sets=sets) as c:
        yield c


@pytest.fixture
def box(cluster, engine):
    """A container that another task runs, for exec and logs."""
    task = new_id("box")
    run = ["docker", "run", "a1", IMAGE, "--detach", "--task-id", task, "--network", "none"]
    assert cluster.nl(*run, "--", "sh", "-c", f"{COUNT}; {SLEEPS}").returncode == 0
    wait_for("it runs", lambda: engine.running(task))
    yield f"nodelink-{task}-1"
    cluster.nl("task", "cancel", task)
    cluster.wait_task(task)


def kill(cluster, engine, victim):
    if victim == "engine":
        engine.kill()
        engine.start()
    elif victim == "owner":
        owner = cluster.owner("a1")
        cluster.kill(owner)
        return lambda: (cluster.start(owner), cluster.wait_healthy())
    else:
        cluster.kill("a1", *(["--supervisor"] if victim == "supervisor" else []))
        if victim == "link":
            cluster.start("a1")
    return cluster.wait_healthy


def through_a_kill(cluster, engine, victim, *operation, again=lambda: None):
    """The operation is followed while the victim dies: exit code, output, task. `again` is called
    once it is back."""
    task = new_id()
    verb, *rest = operation
    # Unbuffered: communicate() does not see what a reader of lines has read ahead.
    p = cluster.spawn("docker", verb, "a1", rest[0], "--task-id", task, *rest[1:], bufsize=0)
    first = b"".join(p.stdout.readline() for _ in range(5))
    if verb == "run":  # a container can print before the engine has recorded its start
        wait_for("the recorded start", lambda: engine.running(task))
    heal = kill(cluster, engine, victim)
    again()
    out, err = p.communicate(timeout=90 * SLOW)
    heal()
    return p.returncode, (first + out).decode(), err.decode(), cluster.task(task)


def numbers(text):
    return [int(line) for line in text.splitlines()]


@pytest.mark.parametrize("victim", ["link", "owner", "supervisor", "engine"])
def test_run(cluster, engine, victim, tmp_path):
    """One container, its end is the task's, whoever dies."""
    code, out, err, task = through_a_kill(
        cluster, engine, victim, "run", IMAGE, "--network", "none", "-v", f"{tmp_path}:/here", "--",
        "sh", "-c", f"{COUNT_AND_WAIT}; exit 3", again=(tmp_path / "go").touch,
    )  # fmt: skip
    assert (code, task["state"], task["exit_code"]) == (3, "failed", 3), (err, task)
    (container,) = engine.containers(task["id"])
    assert container["State"] == "exited"
    if victim == "engine":
        # What it had read and not yet logged went with it; nothing comes twice or in another order.
        seen = numbers(out)
        assert seen == sorted(set(seen)) and seen[-1] == N and len(seen) > N - 10, out
    else:
        assert out == WHOLE
    assert task["stdout_bytes"] == len(out)


@pytest.mark.parametrize("log", ["small", "none"])
def test_a_run_whose_log_is_not_whole(cluster, engine, log, tmp_path):
    """What goes on is followed and its end is told, also when the log has not all that was said."""
    flags = {
        "small": ["--log-opt", "max-size=20k", "--log-opt", "max-file=2"],
        "none": ["--log-driver", "none"],
    }[log]
    task, last = new_id(), 20000 + N
    script = (
        "seq 1 20000; until [ -e /here/go ]; do sleep 0.1; done; "
        f"for i in $(seq 20001 {last}); do echo $i; sleep 0.1; done; "
        "until [ -e /here/end ]; do sleep 0.1; done; exit 3"
    )
    p = cluster.spawn(
        "docker", "run", "a1", IMAGE, "--task-id", task, "--network", "none", *flags,
        "-v", f"{tmp_path}:/here", "--", "sh", "-c", script, bufsize=1 << 20,
    )  # fmt: skip
    seen = [int(p.stdout.readline()) for _ in range(20000)]
    if log == "small":  # the agent searches the log for its last lines
        tail = ["docker", "logs", "a1", engine.containers(task)[0]["Id"], "--tail", "1"]
        wait_for("the engine to log the burst", lambda: cluster.nl(*tail).stdout == "20000\n")
    (tmp_path / "go").touch()
    while not seen or seen[-1] < 20005:
        seen.append(int(p.stdout.readline()))
    cluster.kill("a1", "--supervisor")
    (tmp_path / "end").touch()
    seen += [int(line) for line in p.stdout]
    assert p.wait(60 * SLOW) == 3
    assert seen == sorted(set(seen)) and seen[:20005] == list(range(1, 20006))
    reason = cluster.task(task)["reason"]
    if log == "small":
        assert seen[-1] == last and len(seen) > last - 3 and "may be missing" in reason, reason
    else:
        assert "does not support reading" in reason, reason


@pytest.mark.parametrize("lag_s", [-1, 3600], ids=["engine-lags", "agent-lags"])
def test_a_truncated_log_resumes_after_the_last_line(cluster, engine, lag_s, tmp_path):
    """The agent receives a line earlier or later than the engine logs it. The time of the spool
    file stands in for that lag."""
    task = new_id()
    script = "seq 1 5000; until [ -e /here/go ]; do sleep 0.1; done; seq 5001 5010; exit 3"
    r = cluster.nl(
        "docker", "run", "a1", IMAGE, "-d", "--task-id", task, "--network", "none", "-v",
        f"{tmp_path}:/here", "--log-opt", "max-size=20k", "--log-opt", "max-file=2", "--", "sh",
        "-c", script,
    )  # fmt: skip
    assert r.returncode == 0, r.stderr
    first = "".join(f"{i}\n" for i in range(1, 5001))
    wait_for("the first lines", lambda: cluster.nl("logs", task).stdout == first)
    tail = f"/v1.41/containers/nodelink-{task}-1/logs?stdout=1&tail=1&timestamps=1"
    record = wait_for("the log", lambda: re.search(rb"(.{30}) 5000\n", engine.ask("GET", tail)[1]))
    received = datetime.datetime.fromisoformat(record[1].decode()).timestamp() + lag_s
    pids = cluster.agent("a1")
    cluster.kill("a1")
    cluster.kill("a1", "--supervisor")
    wait_for("its end", lambda: not alive(pids["pid"]) and not alive(pids["supervisor_pid"]))
    files = files_below(cluster.dir / "a1" / "spool")
    (spool,) = [f for f in files if f.read_bytes() == first.encode()]
    os.utime(spool, (received, received))
    (tmp_path / "go").touch()
    wait_for("the container's end", lambda: not engine.running(task))
    cluster.start("a1")
    cluster.wait_healthy()
    assert cluster.wait_task(task)["exit_code"] == 3
    assert cluster.nl("logs", task).stdout.split() == [str(i) for i in range(1, 5011)]


def test_a_log_that_was_cut_and_grew(cluster, engine, tmp_path):
    """While no agent is there. It is longer than what went out, and has another beginning."""
    task = new_id()
    steps = "while ! test -e /here/{}; do sleep 0.1; done"
    script = f"seq 1 200; {steps.format('go')}; seq 201 30000; touch /here/said; "
    script += f"{steps.format('end')}; exit 3"
    r = cluster.nl(
        "docker", "run", "a1", IMAGE, "-d", "--task-id", task, "--network", "none", "-v",
        f"{tmp_path}:/here", "--log-opt", "max-size=20k", "--log-opt", "max-file=2", "--", "sh",
        "-c", script,
    )  # fmt: skip
    assert r.returncode == 0, r.stderr
    first = "".join(f"{i}\n" for i in range(1, 201))
    wait_for("its first lines", lambda: cluster.nl("logs", task).stdout == first)
    pids = cluster.agent("a1")
    cluster.kill("a1")
    cluster.kill("a1", "--supervisor")
    wait_for("its end", lambda: not alive(pids["pid"]) and not alive(pids["supervisor_pid"]))
    (tmp_path / "go").touch()
    wait_for("it says more", (tmp_path / "said").exists)
    tail = f"/v1.41/containers/nodelink-{task}-1/logs?stdout=1&tail=1"
    wait_for("the engine has logged it", lambda: engine.ask("GET", tail)[1].endswith(b"30000\n"))
    cluster.start("a1")
    cluster.wait_healthy()
    (tmp_path / "end").touch()
    ended = cluster.wait_task(task)
    assert ended["exit_code"] == 3 and "may be missing" in ended["reason"], ended
    log = cluster.nl("docker", "logs", "a1", f"nodelink-{task}-1").stdout
    assert len(log) > len(first) and log.endswith("\n30000\n")
    assert cluster.nl("logs", task).stdout == first + log


@pytest.mark.parametrize("victim", ["link", "owner", "supervisor", "engine"])
def test_exec(cluster, engine, box, victim):
    """The engine can't find an exec again: then it is said that its end is not known."""
    survives = victim in ("link", "owner")
    ending = "exit 3" if survives else SLEEPS  # it must not end before a late kill
    code, out, err, task = through_a_kill(
        cluster, engine, victim, "exec", box, "--", "sh", "-c", f"{COUNT}; {ending}"
    )
    if survives:
        assert (code, out, task["exit_code"]) == (3, WHOLE, 3), err
    else:
        assert code == 127 and task["state"] == "failed", (code, err, task)
        assert ("supervisor lost" if victim == "supervisor" else "unknown") in task["reason"]
        assert WHOLE.startswith(out)
    assert engine.running(box.removeprefix("nodelink-").removesuffix("-1"))


@pytest.mark.parametrize("victim", ["link", "owner", "engine"])
def test_logs(cluster, engine, victim, tmp_path):
    """A log that is followed is followed on, byte by byte."""
    task = new_id("box")
    run = ["docker", "run", "a1", IMAGE, "--detach", "--task-id", task, "--network", "none"]
    run += ["-v", f"{tmp_path}:/here"]
    assert cluster.nl(*run, "--", "sh", "-c", COUNT_AND_WAIT).returncode == 0
    wait_for("it runs", lambda: engine.running(task))
    code, out, err, follower = through_a_kill(
        cluster, engine, victim, "logs", f"nodelink-{task}-1", "--follow",
        again=(tmp_path / "go").touch,
    )  # fmt: skip
    assert (code, follower["state"]) == (0, "completed"), err
    assert cluster.wait_task(task)["state"] == "completed"
    seen = numbers(out)
    assert seen == sorted(set(seen)) and seen[-1] == N
    assert victim == "engine" or out == WHOLE


def test_logs_of_which_the_beginning_is_gone(cluster, engine, tmp_path):
    """When the engine is back its log is shorter than what was read: what is new comes all the
    same."""
    task = new_id("box")
    script = f"seq 1 1000; while ! test -e /here/go; do sleep 0.1; done; seq 1001 1100; {SLEEPS}"
    run = ["docker", "run", "a1", IMAGE, "--detach", "--task-id", task, "--network", "none"]
    run += ["-v", f"{tmp_path}:/here"]
    assert cluster.nl(*run, "--", "sh", "-c", script).returncode == 0
    wait_for("it runs", lambda: engine.running(task))
    (container,) = engine.containers(task)
    p = cluster.spawn("docker", "logs", "a1", container["Id"], "--follow", bufsize=1 << 20)
    seen = [int(p.stdout.readline()) for _ in range(1000)]
    engine.kill()
    # As when it has been cut to its size, which this engine's own followers don't survive.
    log = engine.dir / "data/containers" / container["Id"] / "local-logs/container.log"
    os.truncate(log, 0)
    engine.start()
    (tmp_path / "go").touch()
    seen += [int(p.stdout.readline()) for _ in range(100)]
    assert seen == list(range(1, 1101))
    cluster.nl("task", "cancel", task)
    assert p.wait(60 * SLOW) == 1 and b"lines may be missing" in p.stderr.read()


@pytest.mark.parametrize("kind", [Engine, HeldEngine])
def test_an_engine_that_takes_its_containers_along(cluster, kind):
    """The engine's default: back again, it ends what ran under it. The task says so, and has what
    the container said until then."""
    flags = ["--rm"] if kind is Engine else []  # or its log shows what it said
    with kind() as engine:
        sets = [f"docker-socket={engine.socket}", "docker-wait=30s"]
        with Cluster(nodes=1, agents=1, agent_sets=sets) as c:
            code, out, err, task = through_a_kill(
                c, engine, "engine", "run", IMAGE, "--network", "none", *flags, "--", "sh", "-c",
                f"trap 'exit 9' TERM; {COUNT}; sleep 600 & wait",
            )  # fmt: skip
            assert code not in (0, 125) and task["state"] == "failed", (code, err, task)
            assert re.search("engine (went away|restarted|became unav)", task["reason"]), task
            seen = numbers(out)
            assert seen == sorted(set(seen))
            if flags:
                engine.wait_gone(task["id"])
            else:
                log = c.nl("docker", "logs", "a1", f"nodelink-{task['id']}-1").stdout
                assert seen[-1] == numbers(log)[-1]


@pytest.mark.parametrize("policy", ["always", "unless-stopped"])
def test_an_engine_that_starts_its_containers_again(cluster, policy):
    """With --restart the same task goes on with the same container."""
    with Engine() as engine:
        sets = [f"docker-socket={engine.socket}", "docker-wait=30s"]
        with Cluster(nodes=1, agents=1, agent_sets=sets) as c:
            task = new_id()
            r = c.nl(
                "docker", "run", "a1", IMAGE, "-d", "--task-id", task, "--network", "none",
                "--restart", policy, "--", "sh", "-c", "trap exit TERM; echo up; sleep 600 & wait",
            )  # fmt: skip
            assert r.returncode == 0, r.stderr
            for ups in ("up\n", "up\nup\n"):
                wait_for(f"it says {ups!r}", lambda: c.nl("task", "logs", task).stdout == ups, 60)
                if ups == "up\n":
                    restart(engine)
            assert len(engine.running(task)) == 1 and c.task(task)["state"] == "running"
            assert c.nl("task", "cancel", task).returncode == 0
            assert c.wait_task(task)["state"] == "cancelled" and not engine.running(task)
            restart(engine)
            assert len(engine.running(task)) == (policy == "always")


def restart(engine):
    """As `systemctl restart docker`."""
    engine.dockerd.terminate()
    engine.dockerd.wait(60 * SLOW)
    engine.start()


def test_no_engine(cluster, engine):
    """Nothing was begun, and the reason names the socket."""
    engine.dockerd.terminate()
    engine.dockerd.wait()
    try:
        r = cluster.nl("docker", "run", "a1", IMAGE, "--", "true")
        assert r.returncode == 125 and str(engine.socket) in r.stderr, r.stderr
    finally:
        engine.start()
