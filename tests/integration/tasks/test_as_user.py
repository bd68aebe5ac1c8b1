"""Tests tasks that run as another user of the host (--as): their identity, their privileges, and
who may request them."""

import grp
import os
import pwd
import shutil
import subprocess
import tempfile

import grpc
import pytest

from harness import Cluster, alive, new_id, processes_with, stubs, wait_for
from private_users import PrivateCluster, wrapper

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture(scope="module")
def user():
    """A user with a home directory, known only to the agents of the cluster below."""
    home = tempfile.mkdtemp(prefix="nl-home-")
    uid = max(p.pw_uid for p in pwd.getpwall() if p.pw_uid < 60000) + 1000
    os.chown(home, uid, -1)
    yield pwd.struct_passwd(("nlt", "x", uid, grp.getgrnam("daemon").gr_gid, "", home, "/bin/bash"))
    shutil.rmtree(home)


@pytest.fixture(scope="module")
def c(user, tmp_path_factory):
    passwd = "".join(":".join(map(str, p)) + "\n" for p in [*pwd.getpwall(), user])
    joined = {"games": [user.pw_name], "www-data": [user.pw_name]}
    group = "".join(f"{g.gr_name}:x:{g.gr_gid}:{','.join(g.gr_mem + joined.get(g.gr_name, []))}\n"
                    for g in grp.getgrall())
    program = wrapper(tmp_path_factory.mktemp("users"), passwd, group)
    with PrivateCluster(program, agents=2) as cluster:
        yield cluster


def run(cluster, *args, **kw):
    r = cluster.nl("run", *args, **kw)
    assert r.returncode == 0, r.stderr
    return r.stdout


def test_who_it_is(c, user):
    """The task has the user's uid, gid and groups, and cannot regain root."""
    out = run(c, "a1", "--as", user.pw_name, "--", "grep -E '^(Uid|Gid|Groups|Cap[A-Z][a-z]+)' "
              "/proc/self/status")
    status = dict(line.split(":", 1) for line in out.splitlines())
    assert status["Uid"].split() == [str(user.pw_uid)] * 4
    assert status["Gid"].split() == [str(user.pw_gid)] * 4
    wanted = {grp.getgrnam(g).gr_gid for g in ("daemon", "games", "www-data")}
    assert {int(g) for g in status["Groups"].split()} == wanted
    assert int(status["CapEff"], 16) == int(status["CapPrm"], 16) == int(status["CapAmb"], 16) == 0


def test_its_environment_and_home(c, user):
    """The task gets the user's environment instead of the agent's. Variables in the request are
    added."""
    out = run(c, "a1", "--as", user.pw_name, "-e", "A=b", "--", "env; pwd; umask")
    env = dict(line.split("=", 1) for line in out.splitlines() if "=" in line)
    assert env["HOME"] == user.pw_dir and env["SHELL"] == "/bin/bash" and env["A"] == "b"
    assert env["USER"] == env["LOGNAME"] == user.pw_name and "TMPDIR" not in env
    assert env["PATH"] == "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    assert out.splitlines()[-2:] == [user.pw_dir, "0022"]
    # The user "nobody" has no home directory, so the task starts in /.
    assert run(c, "a1", "--as", "nobody", "--", "pwd") == "/\n"


def test_its_files_and_output(c, user):
    """The user owns the files that the task creates. The task can open /dev/stdout, but cannot read
    the agent's files."""
    state = c.dir / "a1"
    out = run(c, "a1", "--as", user.pw_name, "--",
              f"echo x >made; echo out >/dev/stdout; echo err >/dev/stderr; ls {state} 2>&1; :")
    made = os.stat(f"{user.pw_dir}/made")
    assert (made.st_uid, made.st_gid) == (user.pw_uid, user.pw_gid)
    assert out.startswith("out\n") and "Permission denied" in out


def test_its_secrets(c, user, tmp_path):
    """Secret files belong to the user, and no other user can read them."""
    (tmp_path / "key").write_text("open sesame")
    out = run(c, "a1", "--as", user.pw_name, "--secret", f"key={tmp_path / 'key'}", "--",
              "stat -c '%U %a' $NODELINK_SECRETS/key; cat $NODELINK_SECRETS/key")
    assert out == f"{user.pw_name} 400\nopen sesame"


def test_terminal(c, user):
    """The user owns both the login shell and its terminal."""
    out = run(c, "a1", "-t", "--as", user.pw_name, "--", "echo x >/dev/tty; stat -c %U $(tty)")
    assert out.replace("\r", "").splitlines() == ["x", user.pw_name]


def test_copy(c, user, tmp_path):
    """Copied files belong to the user, and files that the user cannot read cannot be downloaded."""
    (tmp_path / "f").write_text("hello")
    r = c.nl("cp", "--as", user.pw_name, tmp_path / "f", f"a1:{user.pw_dir}/copied")
    assert r.returncode == 0, r.stderr
    assert os.stat(f"{user.pw_dir}/copied").st_uid == user.pw_uid
    secret = tmp_path / "secret"
    secret.write_text("x")
    secret.chmod(0o600)
    r = c.nl("cp", "--as", user.pw_name, f"a1:{secret}", tmp_path / "got")
    assert r.returncode != 0 and not (tmp_path / "got").exists()
    r = c.nl("cp", "--as", user.pw_name, "--all", f":{secret}", tmp_path / "many")
    assert r.returncode == 1 and "Permission denied" in r.stderr, r.stderr
    assert not list((tmp_path / "many").rglob("secret"))


def test_cancel_takes_all(c, user):
    """A cancel also kills processes that left the session or ignore SIGTERM."""
    mark = f"MARK=as-user-{os.getpid()}"
    task = c.submit("a1", "trap '' TERM; setsid sleep 600 & sleep 601",
                    options=["--as", user.pw_name, "-e", mark, "--kill-grace", "100ms"])
    wait_for("both", lambda: len(processes_with(mark)) >= 2)
    assert c.nl("task", "cancel", task).returncode == 0
    assert c.wait_task(task)["state"] == "cancelled"
    assert not processes_with(mark)


def test_agent_restarts_under_it(c, user):
    """The supervisor survives a restart of the link process, and the task finishes as the same
    user."""
    task = c.submit("a1", f"until [ -e {user.pw_dir}/go ]; do sleep 0.05; done; id -un",
                    options=["--as", user.pw_name])
    pid = c.wait_task(task, states=["running"])["pid"]
    c.kill("a1")
    c.start("a1")
    c.wait_healthy()
    assert alive(pid)
    open(f"{user.pw_dir}/go", "w").close()
    done = c.wait_task(task)
    assert (done["exit_code"], done["as_user"]) == (0, user.pw_name)
    assert c.nl("task", "logs", task).stdout == f"{user.pw_name}\n"
    assert f"as user    {user.pw_name}\n" in c.nl("task", "show", task).stdout


def refused(cluster, user_name, why):
    r = cluster.nl("run", "a1", "--as", user_name, "--", "id")
    assert r.returncode == 125 and r.stdout == "" and why in r.stderr, r.stderr


def test_refused_by_the_host(c):
    """If the host refuses the user, the command does not run, and the reason says what to do."""
    refused(c, "nobody-has-this-name", "is not known on this host")
    with Cluster(nodes=1, agents=1, agent_sets=["task-users=www-data"]) as strict:
        refused(strict, "nobody", "task-users")
        assert run(strict, "a1", "--as", "www-data", "--", "id -un") == "www-data\n"


def test_roles(c):
    """Only a user whose role lists the host user may use it. `nodelink can` gives the same
    answer."""
    for role, users in (("web", "www-data"), ("plain", None)):
        more = ["--as", users] if users else []
        r = c.nl("role", "add", role, "--verb", "view,output,run,cancel", *more)
        assert r.returncode == 0, r.stderr
        assert c.nl("user", "add", f"{role}-user", "--role", role).returncode == 0
        token = c.nl("token", "create", "--user", f"{role}-user").stdout.strip()
        env = {"NODELINK_TOKEN": token}
        ok = role == "web"
        r = c.nl("run", "a1", "--as", "www-data", "--", "id -un", env=env)
        assert r.returncode == (0 if ok else 125), r.stderr
        assert r.stdout == ("www-data\n" if ok else "")
        assert ok or "lacks the host's user www-data" in r.stderr
        assert c.nl("can", "run", "a1", "--as", "www-data", env=env).returncode == (not ok)
        for command in (["run", "a1"], ["run", "a*"],
                        ["schedule", "add", "x", "--every", "1h", "a1"]):
            r = c.nl(*command, "--as", "daemon", "--", "id", env=env)
            assert r.returncode != 0 and r.stdout == "", (command, r.stdout)
            assert "lacks the host's user daemon" in r.stderr, (command, r.stderr)


def say(cluster, token, task):
    """Sends one line and end-of-input to a task. Returns the final result of the call."""
    m = stubs()
    control, channel = cluster.stub("n1", token)
    wanted = m["task"].InputOpen(task_id=task, attempt=1, writer=new_id())
    data = m["task"].InputData(data=b"hello\n", end=True)
    with channel:
        return list(control.SendInput(
            m["task"].InputRequest(**part) for part in ({"open": wanted}, {"data": data})))[-1]


def test_input_of_others(c):
    """A user may not send input to a task that runs as a host user that the user's role forbids. A
    user whose role allows only one command may not send input either."""
    m = stubs()["control"]
    for name, user, more in (("no-daemon", "daemon", ["--verb", "run,shell,output"]),
                             ("one-command", "", ["--verb", "run,output", "--", "uptime"])):
        assert c.nl("role", "add", name, *more).returncode == 0
        assert c.nl("user", "add", name, "--role", name).returncode == 0
        token = c.nl("token", "create", "--user", name).stdout.strip()
        spec = {"agent_id": "a1", "cmd": "cat", "input": True, "as_user": user}
        task = c.control("n1").SubmitInputTask(m.SubmitTaskRequest(spec=spec)).task_id
        c.wait_task(task, states=["running"])
        with pytest.raises(grpc.RpcError) as e:
            say(c, token, task)
        assert e.value.code() == grpc.StatusCode.PERMISSION_DENIED, e.value
        say(c, None, task)
        c.wait_task(task)
        assert c.nl("task", "logs", task).stdout == "hello\n"


def test_many_and_schedules(c):
    """Every task of a run uses the requested user, and so does a task that a schedule starts."""
    out = c.nl("run", "--all", "--no-prefix", "--as", "www-data", "--", "id -un")
    assert out.returncode == 0 and out.stdout == "www-data\n" * 2, out.stderr
    r = c.nl("schedule", "add", "s", "--every", "1s", "--as", "www-data", "a1", "--", "id -un")
    assert r.returncode == 0, r.stderr

    try:
        done = wait_for("a run of the schedule", lambda: [
            t for t in c.json("task", "list", "--state", "completed") if t["id"].startswith("s-")])
    finally:
        c.nl("schedule", "remove", "s")
    assert c.nl("task", "logs", done[0]["id"]).stdout == "www-data\n"


def test_nothing_falls_back_to_the_agents_user(c):
    """Retries and health checks run as the same host user, and the audit log records that user."""
    name = f"/tmp/nl-{os.getpid()}"
    r = c.nl("run", "a*", "--batch", "1", "--as", "daemon", "--check", f"id -un >{name}",
             "--", "false")
    assert r.returncode == 1, r.stderr
    wait_for("the check", lambda: os.path.exists(name) and open(name).read())
    with open(name) as f:
        assert f.read() == "daemon\n"
    os.unlink(name)
    task = c.submit("a1", "id -un", options=["--as", "daemon"])
    c.wait_task(task)
    assert c.nl("task", "rerun", task).stdout == "daemon\n"
    last = [line for line in c.json("audit") if line.get("task") == task]
    assert last[0]["as_user"] == "daemon"
    run_id = c.json("run", "list")[0]["id"]
    r = c.nl("run", "--retry-failed", run_id, "--as", "www-data", "--dry-run")
    assert r.returncode == 0 and "www-data" in r.stdout + r.stderr, r


def test_bad_requests(c):
    """The node rejects invalid uses of as_user at submission."""
    m = stubs()["control"]
    for spec, why in (
            (dict(cmd="id", as_user="a:b"), "not a valid user name"),
            (dict(cmd="id", as_user="x" * 257), "at most 256"),
            (dict(docker=dict(list={}), as_user="daemon"), "docker.run.user")):
        with pytest.raises(Exception) as e:
            c.control("n1").SubmitTask(m.SubmitTaskRequest(spec=dict(spec, agent_id="a1")))
        assert why in str(e.value)


def test_the_users_of_a_test_stay_private_when_the_machine_replaces_its_own(tmp_path):
    """Replacing the machine's /etc/passwd must not affect a program started through wrapper(). An
    outer mount namespace simulates the machine, so the real file is not touched."""
    for name in ("upper", "work", "inner"):
        (tmp_path / name).mkdir()
    inner = wrapper(tmp_path / "inner", "root:x:0:0::/private:/bin/sh\n")
    script = f"""
        set -e
        mount -t tmpfs machine {tmp_path}/upper && cp -a /etc/. {tmp_path}/upper
        mount --bind {tmp_path}/upper /etc
        cd {tmp_path}/work && mkfifo mounted replaced
        {inner} sh -c 'echo >mounted; cat replaced >/dev/null; getent passwd root' &
        cat mounted >/dev/null
        cp /etc/passwd /etc/passwd+ && mv /etc/passwd+ /etc/passwd
        echo >replaced
        wait"""
    r = subprocess.run(["unshare", "--mount", "sh", "-c", script], capture_output=True, text=True,
                       timeout=60)
    assert r.stdout == "root:x:0:0::/private:/bin/sh\n", r.stderr
