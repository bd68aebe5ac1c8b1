"""Docker operations against a real engine, which is started here."""

import base64
import calendar
import json
import os
import select
import shutil
import signal
import subprocess
import threading
import time

import grpc
import pytest

from docker_engine import API, IMAGE, Engine, Podman, busybox, missing
from harness import ROOT, SLOW, Cluster, files_below, new_id, sha256, stubs, wait_for
from registry import RealRegistry, Registry, digest

pytestmark = pytest.mark.skipif(missing() is not None, reason=str(missing()))


@pytest.fixture(scope="module")
def engine():
    with Engine() as e:
        yield e


@pytest.fixture(scope="module")
def cluster(engine):
    sets = [f"docker-socket={engine.socket}", "docker-wait=30s", "kill-grace=3s"]
    sets.append("spool-task-max=1MiB")
    with pytest.MonkeyPatch.context() as patch:
        logins(engine).mkdir()
        patch.setenv("DOCKER_CONFIG", str(logins(engine)))
        patch.setenv("NL_PROFILE", "mine")
        patch.setenv("PATH", f"{logins(engine)}:{os.environ['PATH']}")
        # A stuck reader is never cut off, so whatever wrongly waits for one misses its deadline.
        with Cluster(nodes=3, agents=1, sets=["reader-timeout=1h"], agent_sets=sets) as c:
            yield c


def logins(engine):
    """What `docker login` leaves for the agent's user, and credential helpers."""
    return engine.dir / "logins"


def docker(cluster, *args, **kw):
    return cluster.nl("docker", *args, **kw)


# Ends when it is told to: as a container's first process a plain `sleep` would wait for the KILL.
SLEEPS = "trap exit TERM; sleep 600 & wait"


def run_args(task, *flags):
    return ["docker", "run", "a1", IMAGE, "--task-id", task, "--network", "none", *flags, "--"]


def run_detached(cluster, script, *flags):
    task = new_id()
    r = cluster.nl(*run_args(task, "--detach", *flags), "sh", "-c", script)
    assert r.returncode == 0, r.stderr
    return task


def cancel(cluster, task):
    r = cluster.nl("task", "cancel", task)
    assert r.returncode == 0, r.stderr
    assert cluster.wait_task(task)["state"] == "cancelled"


def test_run(cluster, engine):
    """Streams apart, exit code, environment, directory, bind, labels; the container stays."""
    task = new_id()
    (engine.dir / "bound").mkdir()
    (engine.dir / "bound" / "f").write_text("from the host")
    r = cluster.nl(
        *run_args(
            task, "-e", "A=b c", "-w", "/tmp", "-v", f"{engine.dir}/bound:/in:ro", "-l", "team=x",
            "--hostname", "h1", "--read-only", "--cpus", "0.5", "-u", "7",
        ),
        "sh", "-c", 'echo "$A $(pwd) $(cat /in/f) $NODELINK_TASK_ID"; id -u; echo no >&2; exit 3',
    )  # fmt: skip
    assert (r.returncode, r.stdout) == (3, f"b c /tmp from the host {task}\n7\n"), r.stderr
    assert r.stderr == "no\n"
    t = cluster.task(task)
    assert (t["state"], t["exit_code"], t["reason"]) == ("failed", 3, "exit code 3")
    (found,) = engine.containers(task)
    assert found["Names"] == [f"/nodelink-{task}-1"] and found["Labels"]["team"] == "x"
    config = engine.inspect(found["Id"])
    assert config["Config"]["Hostname"] == "h1"
    assert config["HostConfig"]["NanoCpus"] == 500_000_000
    assert config["HostConfig"]["ReadonlyRootfs"] is True
    engine.remove(found["Id"])


def test_run_as_typed_at_docker(cluster, engine, tmp_path):
    """Volumes by name and without, variables of here, a range of ports: as the engine has them."""
    path = f"{API}/images/create?fromSrc=-&repo=nl/env&tag=t1&changes=ENV%20GONE%3Dstays"
    assert engine.ask("POST", path, busybox(), "application/x-tar")[0] == 200
    (tmp_path / "env").write_text("# two\nFILE='a b'\nHERE\n")
    task = new_id()
    flags = ["-e", "GONE", "-e", "HERE", "--env-file", tmp_path / "env", "-m", "64m"]
    flags += ["-v", f"nl-{task}:/data", "-v", "/anonymous", "-v", f"{tmp_path}:/in:ro,z"]
    flags += ["-p", "127.0.0.1:8000-8001:80-81", "-p", "9000-9010:90/udp"]
    script = 'echo "$HERE $FILE ${GONE-none}"; touch /data/x /anonymous/x; head -n 1 /in/env'
    r = cluster.nl(
        "docker", "run", "a1", "nl/env:t1", "--task-id", task, "--net", "none", *flags, "--",
        "sh", "-c", script, env={"HERE": "value of here"},
    )  # fmt: skip
    assert (r.returncode, r.stdout) == (0, "value of here 'a b' none\n# two\n"), r.stderr
    config = engine.inspect(f"nodelink-{task}-1")
    mounts = {m["Destination"]: (m["Type"], m["RW"], m.get("Name")) for m in config["Mounts"]}
    assert mounts["/data"] == ("volume", True, f"nl-{task}")
    assert mounts["/anonymous"][:2] == ("volume", True) and mounts["/in"][:2] == ("bind", False)
    assert config["HostConfig"]["Memory"] == 64 << 20
    assert config["HostConfig"]["PortBindings"] == {
        "80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8000"}],
        "81/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8001"}],
        "90/udp": [{"HostIp": "", "HostPort": "9000-9010"}],
    }
    engine.remove(f"nodelink-{task}-1")
    assert engine.ask("DELETE", f"{API}/volumes/nl-{task}")[0] == 204


def test_restarts_are_one_task(cluster, engine):
    """The task ends with the last try of the engine, and has the output of all."""
    task = new_id()
    r = cluster.nl(*run_args(task, "--restart", "on-failure:2"), "sh", "-c", "echo try; exit 3")
    assert (r.returncode, r.stdout) == (3, "try\n" * 3), r.stderr
    container = engine.inspect(f"nodelink-{task}-1")
    assert container["RestartCount"] == 2
    assert "nodelink.needs" not in container["Config"]["Labels"]
    engine.remove(container["Id"])


def test_cancel_ends_restarts(cluster, engine):
    task = run_detached(cluster, "exit 3", "--restart", "always")
    name = f"nodelink-{task}-1"

    def restarts():
        # One that is still being made is in the list, but its name isn't known yet.
        made = [c for c in engine.containers(task) if c["State"] != "created"]
        return engine.inspect(name)["RestartCount"] if made else 0

    wait_for("the engine starts it again and again", lambda: restarts() > 1)
    cancel(cluster, task)
    assert engine.inspect(name)["State"]["Running"] is False
    engine.remove(name)


def test_run_bytes_and_removal(cluster, engine):
    """P5: output of any bytes, exact; --rm leaves nothing when the result is safe."""
    task = new_id()
    script = "head -c 300000 /dev/urandom >/tmp/x; cat /tmp/x; sha256sum </tmp/x >&2; printf end"
    r = cluster.nl(*run_args(task, "--rm"), "sh", "-c", script, text=False)
    assert r.returncode == 0, r.stderr
    assert r.stdout.endswith(b"end") and len(r.stdout) == 300003
    assert sha256(r.stdout[:-3]) == r.stderr.decode().split()[0]
    assert cluster.task(task)["stdout_sha256"] == sha256(r.stdout)
    engine.wait_gone(task)


def test_run_detached_and_looked_at(cluster, engine):
    """ps, inspect, stats, logs and exec on a container that runs; then cancel."""
    task = run_detached(cluster, f"for i in 1 2 3; do echo $i; echo e$i >&2; done; {SLEEPS}")
    name = f"nodelink-{task}-1"
    wait_for("it runs", lambda: engine.running(task))
    table = docker(cluster, "ps", "a1", "--filter", f"label=nodelink.task={task}")
    assert table.returncode == 0 and table.stdout.splitlines()[0].startswith("ID ")
    assert name in table.stdout and task in table.stdout.splitlines()[1]

    def says(n):
        r = docker(cluster, "logs", "a1", name)
        return r.stdout.count("\n") == r.stderr.count("\n") == n

    wait_for("its log has all", lambda: says(3))
    r = docker(cluster, "logs", "a1", name)
    assert (r.returncode, r.stdout, r.stderr) == (0, "1\n2\n3\n", "e1\ne2\ne3\n")
    r = docker(cluster, "logs", "a1", name, "--tail", "2", "--timestamps")
    lines = (r.stdout + r.stderr).splitlines()
    assert len(lines) == 2 and all(line.startswith("20") and "T" in line for line in lines)
    assert docker(cluster, "logs", "a1", name, "--until", "1h").stdout == ""

    r = docker(cluster, "inspect", "a1", name)
    assert json.loads(r.stdout)["State"]["Running"] is True
    r = docker(cluster, "stats", "a1", name)
    assert r.returncode == 0 and "memory_stats" in json.loads(r.stdout)

    script = 'echo "$A $(pwd) $(id -u)"; echo no >&2; exit 5'
    r = docker(
        cluster, "exec", "a1", name, "-e", "A=b", "-w", "/tmp", "-u", "9", "--", "sh", "-c", script
    )
    assert (r.returncode, r.stdout, r.stderr) == (5, "b /tmp 9\n", "no\n")
    cancel(cluster, task)
    assert engine.running(task) == []


def test_the_life_of_a_container(cluster, engine):
    """stop, start, restart, pause, unpause, kill, rm: each does what the engine then says."""
    task = run_detached(cluster, "trap 'exit 7' TERM; echo on; while :; do sleep 0.1; done")
    name = f"nodelink-{task}-1"
    wait_for("it runs", lambda: engine.running(task))
    wait_for("the trap", lambda: cluster.nl("task", "logs", task).stdout == "on\n")

    def state():
        return engine.inspect(name)["State"]

    def do(verb, *flags, code=0):
        r = docker(cluster, verb, "a1", name, *flags)
        assert r.returncode == code, (verb, r.stderr)
        return state()

    assert do("pause")["Paused"] is True
    assert do("unpause")["Paused"] is False
    assert do("stop", "--time", "10s")["ExitCode"] == 7
    ended = cluster.wait_task(task)
    assert (ended["state"], ended["exit_code"]) == ("failed", 7)
    assert do("stop")["Running"] is False  # a second time changes nothing
    started = do("start")["StartedAt"]
    assert do("restart", "--time", "1s")["StartedAt"] != started
    assert do("kill", "--signal", "9")["ExitCode"] == 137
    r = docker(cluster, "kill", "a1", name)
    assert r.returncode == 125 and "is not running" in r.stderr, r.stderr
    assert docker(cluster, "rm", "a1", name).returncode == 0
    assert engine.containers(task) == []


def test_zero_is_at_once():
    """A grace period of 0 is not "unset": the defaults here are an hour, and TERM is ignored."""
    script = "trap '' TERM; echo on; while :; do sleep 0.1; done"
    with Engine() as engine:
        sets = [f"docker-socket={engine.socket}", "docker-wait=30s", "kill-grace=1h"]
        with Cluster(nodes=1, agents=1, agent_sets=sets) as cluster:
            spec = {"Image": IMAGE, "Cmd": ["sh", "-c", script], "StopTimeout": 3600,
                    "HostConfig": {"NetworkMode": "none"}}
            status, answer = engine.ask("POST", f"{API}/containers/create?name=deaf", spec)
            assert status == 201, answer
            assert engine.ask("POST", f"{API}/containers/deaf/start")[0] == 204
            for verb, log in (("restart", "on\n"), ("stop", "on\non\n")):
                wait_for("the trap", lambda: docker(cluster, "logs", "a1", "deaf").stdout == log)
                assert docker(cluster, verb, "a1", "deaf", "-t", "0").returncode == 0
            assert engine.inspect("deaf")["State"]["ExitCode"] == 137
            task = run_detached(cluster, script, "--kill-grace", "0s")
            wait_for("the trap", lambda: cluster.nl("task", "logs", task).stdout == "on\n")
            cancel(cluster, task)


@pytest.mark.parametrize("flags", [["--tail", "0"], ["--since", "0s"]], ids=" ".join)
def test_logs_of_nothing_old(cluster, engine, flags):
    task = run_detached(cluster, "trap exit TERM; echo old; while :; do sleep 0.2; echo new; done")
    name = f"nodelink-{task}-1"
    wait_for("it says so", lambda: "new" in cluster.nl("task", "logs", task).stdout)
    assert "old" not in docker(cluster, "logs", "a1", name, *flags).stdout
    p = cluster.spawn("docker", "logs", "a1", name, "-f", *flags)
    assert p.stdout.readline() == b"new\n"
    cancel(cluster, task)
    p.communicate(timeout=30 * SLOW)


def test_images_and_pull(cluster, engine):
    """From a registry: with progress; a run pulls what is missing, or says that it may not."""
    with Registry(busybox()) as registry:
        image = f"{registry.address}/nl/pulled:t1"
        r = cluster.nl("docker", "run", "a1", image, "--pull", "never", "--", "true")
        assert r.returncode == 125 and "pull policy is never" in r.stderr, r.stderr
        r = docker(cluster, "pull", "a1", image)
        assert r.returncode == 0 and "Pull complete" in r.stdout, r.stdout + r.stderr
        assert image in docker(cluster, "images", "a1").stdout
        other = f"{registry.address}/nl/other:t1"
        r = docker(cluster, "run", "a1", other, "--network", "none", "--rm", "--", "echo", "hi")
        assert (r.returncode, r.stdout) == (0, "hi\n"), r.stderr
        for args in (["pull", "a1", image + "x"], ["run", "a1", image + "x", "--", "true"]):
            r = docker(cluster, *args)
            assert r.returncode in (1, 125) and "manifest unknown" in r.stderr, (args, r.stderr)


def test_images_has_a_line_for_each_name(cluster, engine):
    """As `docker images`; one that says no time of its making has none."""
    with Registry(busybox()) as registry:
        name = f"{registry.address}/nl/names"
        by_digest = f"{registry.address}/nl/digest@{digest(registry.manifest)}"
        for image in (f"{name}:t1", by_digest):
            r = docker(cluster, "pull", "a1", image)
            assert r.returncode == 0, r.stderr
        status, answer = engine.ask("POST", f"{API}/images/{name}:t1/tag?repo={name}&tag=t2")
        assert status == 201, answer
    r = docker(cluster, "images", "a1")
    rows = {row.split()[0]: row.split()[1:] for row in r.stdout.splitlines()}
    assert rows[f"{name}:t1"] == rows[f"{name}:t2"] == rows[by_digest], r.stdout
    assert f"{name}@{digest(registry.manifest)}" not in rows
    assert rows[by_digest][1] == "-" and rows[IMAGE][1].startswith("20"), r.stdout
    r = docker(cluster, "images", "a1", "--digests")
    rows = {row.split()[0]: row.split()[1] for row in r.stdout.splitlines()}
    wanted = digest(registry.manifest)
    assert rows[f"{name}:t1"] == rows[f"{name}:t2"] == rows[by_digest] == wanted, r.stdout
    assert rows[IMAGE] == "-", r.stdout
    r = docker(cluster, "images", "a1", f"{name}:t2")
    assert f"{name}:t2" in r.stdout and IMAGE not in r.stdout, r.stdout


def test_pull_with_the_login_of_the_host(cluster, engine):
    """From config.json and from a credential helper; the secret stays there."""
    secret = "s3cret-of-the-host"
    encoded = base64.b64encode(f"me:{secret}".encode()).decode()
    config = logins(engine) / "config.json"
    helper = logins(engine) / "docker-credential-nl"
    with Registry(busybox(), login=f"me:{secret}") as registry:
        image = f"{registry.address}/nl/private"
        for verb in ("pull", "run"):
            r = docker(cluster, verb, "a1", f"{image}:t1")
            assert r.returncode in (1, 125) and "no basic auth credentials" in r.stderr, r.stderr
            assert f"{config} has no login for {registry.address}" in r.stderr, r.stderr
        config.write_text(json.dumps({"auths": {registry.address: {"auth": encoded}}}))
        r = docker(cluster, "pull", "a1", f"{image}1:t1")
        assert r.returncode == 0, r.stderr
        r = docker(cluster, "run", "a1", f"{image}2:t1", "--network", "none", "--", "echo", "hi")
        assert (r.returncode, r.stdout) == (0, "hi\n"), r.stderr
        answer = json.dumps({"ServerURL": "", "Username": "me", "Secret": secret})
        # As helpers of clouds do it finds by a variable of its own what it may tell.
        asked = f"\"$NL_PROFILE $1 $(cat)\" = 'mine get {registry.address}'"
        helper.write_text(f"#!/bin/sh\n[ {asked} ] && echo '{answer}'\n")
        helper.chmod(0o755)
        config.write_text(json.dumps({"credHelpers": {registry.address: "nl"}}))
        r = docker(cluster, "pull", "a1", f"{image}3:t1")
        assert r.returncode == 0, r.stderr
    config.unlink()
    r = subprocess.run(["grep", "-rlE", f"{secret}|{encoded}", cluster.dir], capture_output=True)
    assert r.stdout == b"", r.stdout


def test_json_has_what_the_engine_says(cluster, engine):
    """Whole objects, beside the fields that programs read already."""
    task = run_detached(cluster, SLEEPS)
    name = f"nodelink-{task}-1"
    wait_for("it runs", lambda: engine.running(task))
    (one,) = engine.containers(task)
    listed = cluster.json("docker", "ps", "a1", "-f", f"label=nodelink.task={task}")
    (found,) = listed["objects"]
    assert found == dict(one, Status=found["Status"])
    assert json.loads(listed["stdout"]) == found and listed["exit"] == 0
    (inspected,) = cluster.json("docker", "inspect", "a1", name)["objects"]
    assert inspected == engine.inspect(name)
    images = cluster.json("docker", "images", "a1")["objects"]
    wanted = json.loads(engine.ask("GET", f"{API}/images/json")[1])
    # The engine has no order for those of the same second.
    assert sorted(images, key=str) == sorted(wanted, key=str)
    assert cluster.json("docker", "ps", "a1", "-f", "label=nl-none")["objects"] == []
    assert cluster.json("docker", "inspect", "a1", "no-such-box")["objects"] is None
    r = docker(cluster, "ps", "a1", "-aqf", f"label=nodelink.task={task}")
    assert r.stdout == one["Id"][:12] + "\n", r.stdout
    cancel(cluster, task)


def test_logs_from_a_time(cluster, engine):
    """As `logs --timestamps` has it, with its fraction, or in seconds since 1970."""
    task = run_detached(cluster, "echo 1; sleep 1.1; echo 2; sleep 1.1; echo 3")
    name = f"nodelink-{task}-1"
    assert cluster.wait_task(task)["state"] == "completed"
    lines = docker(cluster, "logs", "a1", name, "--timestamps").stdout.splitlines()
    times = [line.split()[0] for line in lines]
    assert len(times) == 3

    def logs(*flags):
        r = docker(cluster, "logs", "a1", name, *flags)
        assert r.returncode == 0, r.stderr
        return r.stdout.split()

    seconds = calendar.timegm(time.strptime(times[1][:19], "%Y-%m-%dT%H:%M:%S"))
    assert logs("--since", times[1]) == ["2", "3"]
    assert logs("--until", times[1]) == ["1"]
    assert logs("--since", f"{seconds}.{times[1][20:29]}") == ["2", "3"]
    assert logs("--tail", "all") == logs("--since", "0") == ["1", "2", "3"]
    engine.remove(name)


@pytest.mark.skipif(not shutil.which("docker-registry"), reason="needs Debian's docker-registry")
def test_pull_from_a_real_registry_with_a_password(cluster, engine):
    """With what `docker login` writes; without it, or with another password, nothing."""
    config = logins(engine) / "config.json"
    with RealRegistry(engine.dir / "registry") as registry:
        image = f"{registry.address}/nl/real"
        name, tag = IMAGE.split(":")
        status, answer = engine.ask("POST", f"{API}/images/{name}:{tag}/tag?repo={image}&tag=t1")
        assert status == 201, answer
        r = subprocess.run(["docker", "-H", f"unix://{engine.socket}", "login", "-u", "me",
                            "--password-stdin", registry.address], input="s3cret", text=True,
                           env=cluster.env | {"DOCKER_CONFIG": str(logins(engine))},
                           capture_output=True)  # fmt: skip
        assert r.returncode == 0, r.stderr
        r = subprocess.run(["docker", "-H", f"unix://{engine.socket}", "push", f"{image}:t1"],
                           env=cluster.env | {"DOCKER_CONFIG": str(logins(engine))},
                           capture_output=True, text=True)  # fmt: skip
        assert r.returncode == 0, r.stderr
        status, answer = engine.ask("DELETE", f"{API}/images/{image}:t1?force=1")
        assert status == 200, answer
        r = docker(cluster, "run", "a1", f"{image}:t1", "--network", "none", "--", "echo", "hi")
        assert (r.returncode, r.stdout) == (0, "hi\n"), r.stderr
        right = config.read_text()
        wrong = base64.b64encode(b"me:wrong").decode()
        for text in ("{}", json.dumps({"auths": {registry.address: {"auth": wrong}}})):
            config.write_text(text)
            r = docker(cluster, "pull", "a1", f"{image}:t1")
            assert r.returncode != 0 and "auth" in r.stderr, r.stderr
        config.write_text(right)
        assert docker(cluster, "pull", "a1", f"{image}:t1").returncode == 0
    config.unlink()


@pytest.mark.skipif(not shutil.which("podman"), reason="needs Debian's podman")
def test_podman():
    """It has no log driver `local`: what it has instead finds the rest, too."""
    local = ["--pull", "never"]
    with Podman() as podman:
        sets = [f"docker-socket={podman.socket}", "docker-wait=30s", "kill-grace=1s"]
        with Cluster(nodes=1, agents=1, agent_sets=sets) as c:
            task = new_id()
            r = c.nl(*run_args(task, *local, "--rm"), "sh", "-c", "echo out; echo err >&2; exit 3")
            assert (r.returncode, r.stdout, r.stderr) == (3, "out\n", "err\n")
            podman.wait_gone(task)
            task = new_id()
            script = "for i in $(seq 1 60); do echo $i; sleep 0.05; done; exit 4"
            p = c.spawn(*run_args(task, *local), "sh", "-c", script, bufsize=0)
            first = b"".join(p.stdout.readline() for _ in range(5))
            c.kill("a1", "--supervisor")
            out, err = p.communicate(timeout=60 * SLOW)
            assert p.returncode == 4, err
            assert [int(line) for line in (first + out).splitlines()] == list(range(1, 61))
            name = f"nodelink-{task}-1"
            assert name in c.nl("docker", "ps", "a1", "--all").stdout
            assert c.nl("docker", "logs", "a1", name).stdout.count("\n") == 60
            assert c.nl("docker", "rm", "a1", name).returncode == 0
            task = new_id()
            r = c.nl(*run_args(task, *local, "--detach"), "sleep", "600")
            wait_for("it runs", lambda: podman.running(task))
            command = ["sh", "-c", "echo in; exit 5"]
            r = c.nl("docker", "exec", "a1", f"nodelink-{task}-1", "--", *command)
            assert (r.returncode, r.stdout) == (5, "in\n"), r.stderr
            cancel(c, task)
            assert podman.running(task) == []


def test_events_until_interrupted(cluster, engine):
    since = int(time.time())  # the client may start after the container
    p = cluster.spawn("docker", "events", "a1", "--since", since, "--filter", "type=container")
    seen = []

    def read():
        for line in p.stdout:
            seen.append(json.loads(line))

    reader = threading.Thread(target=read)
    reader.start()
    task = new_id()
    assert cluster.nl(*run_args(task, "--rm"), "true").returncode == 0
    wait_for("its end is told", lambda: ("die", task) in [of_task(e) for e in seen])
    p.send_signal(signal.SIGINT)
    assert p.wait(30 * SLOW) != 0
    reader.join()
    told = [action for action, of in map(of_task, seen) if of == task]
    assert told.index("create") < told.index("start") < told.index("die")


def test_events_of_a_past_period(cluster, engine):
    task = new_id()
    assert cluster.nl(*run_args(task, "--rm"), "true").returncode == 0
    r = cluster.nl("docker", "events", "a1", "--since", "5m", "--until", "0s")
    assert r.returncode == 0, r.stderr
    assert ("create", task) in [of_task(json.loads(line)) for line in r.stdout.splitlines()]


def of_task(event):
    return event["Action"], event["Actor"]["Attributes"].get("nodelink.task")


def test_cancel_takes_grace_and_then_kills(cluster, engine):
    """P6: one that ignores TERM is killed after the grace; --rm removes it all the same."""
    task = run_detached(cluster, "trap '' TERM; echo on; while :; do sleep 0.1; done", "--rm")
    wait_for("it says so", lambda: cluster.nl("task", "logs", task).stdout == "on\n")
    begin = time.monotonic()
    cancel(cluster, task)
    assert time.monotonic() - begin > 2.5  # kill-grace=3s
    engine.wait_gone(task)


def test_cancel_reaches_a_stopped_helper(cluster, engine):
    task = run_detached(cluster, SLEEPS.replace("sleep", "echo on; sleep"), "--kill-grace", "1h")
    wait_for("it handles TERM", lambda: cluster.nl("task", "logs", task).stdout == "on\n")
    supervisor = str(cluster.config()["agents"][0]["supervisor_pid"])
    pgrep = ["pgrep", "--newest", "--parent", supervisor, "nodelink-docker"]
    helper = int(subprocess.check_output(pgrep))
    os.kill(helper, signal.SIGSTOP)
    wait_for("it is stopped", lambda: subprocess.run([*pgrep, "--runstates", "T"]).returncode == 0)
    cancel(cluster, task)
    assert engine.running(task) == []


def test_cancel_of_an_exec_ends_its_process_only(cluster, engine):
    box = run_detached(cluster, SLEEPS)
    wait_for("it runs", lambda: engine.running(box))
    command = ["sh", "-c", "echo on; exec sleep 700"]
    task = new_id()
    p = cluster.spawn(
        "docker", "exec", "a1", f"nodelink-{box}-1", "--task-id", task, "--", *command
    )
    assert p.stdout.readline() == b"on\n"
    cancel(cluster, task)
    p.communicate(timeout=30 * SLOW)
    status, top = engine.ask("GET", f"/v1.41/containers/nodelink-{box}-1/top")
    assert status == 200 and b"sleep 600" in top and b"sleep 700" not in top
    cancel(cluster, box)


def test_cancel_of_one_whose_output_is_stuck(cluster, engine):
    """More than the spool holds and nobody reads it: the cancel does not wait for a reader."""
    task = new_id()
    script = "head -c 9000000 /dev/zero; sleep 600"
    p = cluster.spawn(*run_args(task, "--kill-grace", "1s"), "sh", "-c", script)
    wait_for("its spool is full", lambda: spooled(cluster, task) >= 1 << 20)
    cancel(cluster, task)
    assert cluster.task(task)["exit_code"] == 137 and engine.running(task) == []
    p.communicate(timeout=30 * SLOW)


# 23 MB: more than the spool and all between it and a reader hold. The lines are long because the
# engine's log costs processor time for each line.
WHOLE = b"".join(b"%09d " % i * 100 + b"\n" for i in range(23_000))


@pytest.mark.parametrize("reader", ["none", "stuck"])
def test_a_detached_container_never_waits_for_a_reader(cluster, engine, reader):
    """The oldest output goes, and who reads it is told so; its removal doesn't wait either."""
    shared = engine.dir / f"shared-{reader}"
    shared.mkdir()
    (shared / "whole").write_bytes(WHOLE)
    script = "echo on; until [ -e /s/go ]; do sleep 0.1; done; cat /s/whole; echo >/s/said; "
    script += "sleep 600"
    task = run_detached(cluster, script, "-v", f"{shared}:/s")
    stuck = cluster.spawn("task", "logs", task, "-f") if reader == "stuck" else None
    if stuck:
        wait_for("the reader follows", lambda: select.select([stuck.stdout], [], [], 0)[0])
    (shared / "go").touch()
    wait_for("it has said all", (shared / "said").exists, 60)

    def logs():
        r = cluster.nl("task", "logs", task, text=False)
        assert r.returncode == 1 and b"are gone" in r.stderr, r.stderr
        return r.stdout if r.stdout.endswith(WHOLE[-100:]) else None  # the engine hands it on

    kept = wait_for("the engine has handed on all", logs)
    assert len(kept) <= 1 << 20 and WHOLE.endswith(kept)
    assert docker(cluster, "rm", "a1", f"nodelink-{task}-1", "--force").returncode == 0
    if stuck:
        out, err = stuck.communicate(timeout=60 * SLOW)
        assert b"are gone" in err and b"\0" not in out and WHOLE.endswith(out[-100_000:]), err


def test_a_detached_run_is_followed_by_the_same_request(cluster):
    """One task id is one task, however it is asked for."""
    task = run_detached(cluster, "echo one; sleep 1; echo two")
    r = cluster.nl(*run_args(task), "sh", "-c", "echo one; sleep 1; echo two")
    assert (r.returncode, r.stdout) == (0, "one\ntwo\n"), r.stderr
    r = cluster.nl(*run_args(task), "sh", "-c", "echo another")
    assert r.returncode == 125 and "this id was used for another request" in r.stderr, r.stderr


def test_log_driver(cluster, engine):
    """Bounded, unless somebody wants another one."""
    bound = {"max-size": "100m", "max-file": "5", "compress": "false"}
    for flags, driver, config in [
        ([], "local", bound),
        (["--log-driver=json-file", "--log-opt", "max-size=1m"], "json-file", {"max-size": "1m"}),
    ]:
        task = new_id()
        assert cluster.nl(*run_args(task, *flags), "true").returncode == 0
        (container,) = engine.containers(task)
        log = engine.inspect(container["Id"])["HostConfig"]["LogConfig"]
        assert log == {"Type": driver, "Config": config}
    # Not a driver that there isn't: the engine looks for one for 15 seconds.
    r = cluster.nl(*run_args(new_id(), "--log-driver=syslog", "--log-opt", "no-such=x"), "true")
    assert r.returncode == 125 and "no-such" in r.stderr and "syslog" in r.stderr, r.stderr


def spooled(cluster, task):
    spool = files_below(cluster.dir / "a1", f"spool/{task}*/stdout")
    return sum(path.stat().st_size for path in spool)


def test_a_container_that_was_started_again_is_left_alone(cluster, engine):
    """A supervisor that comes back sees to it that what it declared ended has; not to more."""
    task = run_detached(cluster, SLEEPS)
    wait_for("it runs", lambda: engine.running(task))
    cancel(cluster, task)
    assert docker(cluster, "start", "a1", f"nodelink-{task}-1").returncode == 0
    cluster.kill("a1", "--supervisor")
    cluster.wait_healthy()
    last = new_id()  # cleaned up behind what the supervisor found
    assert cluster.nl(*run_args(last, "--rm"), "true").returncode == 0
    engine.wait_gone(last)
    assert engine.running(task)
    assert docker(cluster, "rm", "a1", f"nodelink-{task}-1", "--force").returncode == 0


def test_timeout(cluster, engine):
    task = new_id()
    r = cluster.nl(*run_args(task, "--timeout", "1s"), "sleep", "60")
    assert r.returncode == 124 and cluster.task(task)["state"] == "timed_out"
    assert engine.running(task) == []


def test_out_of_memory_is_said(cluster, engine):
    """The engine can miss a kill just after the start or just before the exit. The container
    therefore repeats it, and exits only after the engine has noticed one."""
    task = new_id()
    script = ("trap 'exit 137' USR1; while :; do head -c 200000000 /dev/zero |"
              " tail -c 190000000 >/dev/null; sleep 0.5; done")
    p = cluster.spawn(*run_args(task, "--memory", "16MiB"), "sh", "-c", script)
    container = wait_for("the container", lambda: engine.running(task))[0]["Id"]
    wait_for("the engine notices the kill", lambda: "oom" in engine.events(container))
    assert engine.ask("POST", f"{API}/containers/{container}/kill?signal=USR1")[0] == 204
    p.communicate(timeout=60 * SLOW)
    t = cluster.task(task)
    assert p.returncode == 137 and t["state"] == "failed"
    assert "out of memory" in t["reason"], t


def test_refusals_say_what_to_do(cluster, engine):
    """Each with the engine's own words or ours; nothing is left, and nothing ran."""
    holder = run_detached(cluster, SLEEPS, "--name", "taken")
    wait_for("it runs", lambda: engine.running(holder))
    for args, words in [
        (["run", "a1", IMAGE, "--name", "taken", "--", "true"], "already in use"),
        (["run", "a1", "nl/none:t1", "--pull", "never", "--", "true"], "No such image"),
        (["run", "a1", IMAGE, "--network", "none", "--", "no-such-program"], "no-such-program"),
        (["run", "a1", IMAGE, "--network", "no-such-net", "--", "true"], "no-such-net"),
        (["exec", "a1", "no-such-box", "--", "true"], "No such container"),
        (["logs", "a1", "no-such-box"], "No such container"),
        (["rm", "a1", "taken"], "top the container before"),  # in Docker 20 and 26
        (["kill", "a1", "taken", "-s", "NOSUCH"], "nvalid signal"),
    ]:
        r = docker(cluster, *args)
        assert r.returncode == 125 and words in r.stderr, (args, r.returncode, r.stderr)
    assert [c["Names"] for c in engine.containers()].count(["/taken"]) == 1
    cancel(cluster, holder)
    assert all(c["State"] != "created" for c in engine.containers())


BAD = [
    ["run", "a1", ""],
    ["run", "a1", "up/../../x y"],
    ["run", "a1", IMAGE, "--memory", "much"],
    ["run", "a1", IMAGE, "--cpus", "-1"],
    ["run", "a1", IMAGE, "-v", "./relative:/in"],
    ["run", "a1", IMAGE, "-p", "99999"],
    ["run", "a1", IMAGE, "-e", "=x"],
    ["run", "a1", IMAGE, "--env-file", "/nonexistent/file"],
    ["run", "a1", IMAGE, "--restart", "sometimes"],
    ["run", "a1", IMAGE, "-it"],
    ["run", "a1", IMAGE, "-l", "nodelink.task=x"],
    ["run", "a1", IMAGE, "--pull", "sometimes"],
    ["run", "a1", IMAGE, "--log-opt", "novalue"],
    ["run", "not an id", IMAGE],
    ["exec", "a1", "box"],
    ["stop", "a1", "../../images"],
    ["inspect", "a1", "a/b"],
    ["logs", "a1", "x?follow=1"],
    ["pull", "a1", "UPPER/case image"],
    ["images", "a1", "--filter", "novalue"],
]


@pytest.mark.parametrize("args", BAD, ids=" ".join)
def test_bad_input(cluster, args):
    """Refused where it is typed, in one sentence that names it."""
    r = docker(cluster, *args)
    assert r.returncode == 2 and r.stderr.strip() and r.stdout == "", (r.returncode, r.stderr)


def test_a_node_refuses_what_the_command_line_would(cluster):
    """The same rules for a client of its own."""
    m = stubs()
    stub, channel = cluster.stub("n1")
    with channel:
        for spec in (
            {"docker": {"stop": {"container": "../x"}}},
            {"docker": {}},
            {"cmd": "true", "docker": {"stop": {"container": "x"}}},
            {"env": ["A=b"], "docker": {"stop": {"container": "x"}}},
        ):
            request = m["control"].SubmitTaskRequest(
                task_id=new_id(), spec=m["command"].TaskSpec(agent_id="a1", **spec)
            )
            with pytest.raises(grpc.RpcError) as e:
                stub.SubmitTask(request)
            assert e.value.code() == grpc.StatusCode.INVALID_ARGUMENT, spec


def test_the_lines_of_the_guide_run_as_written(cluster):
    block = (ROOT / "docs/guides/docker.md").read_text().split("```sh\n")[1].split("```")[0]
    assert len(block.strip().splitlines()) == 6
    r = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", block],
        env=cluster.env,
        capture_output=True,
        text=True,
        timeout=60 * SLOW,
    )
    assert r.returncode == 0, r.stdout + r.stderr
    assert r.stdout.startswith("hello\nup\n") and "\nup\n" in r.stdout[9:], r.stdout
