"""`run --secret` makes the values available to the task and to nothing else."""

import base64
import json
import os
import pathlib
import signal

import pytest
from http_client import Api
from harness import SANITIZED, alive, new_id, stubs, wait_for

HOLD = 'while [ ! -e "$GO" ]; do sleep 0.05; done'


@pytest.fixture
def value(tmp_path):
    """Provides a unique secret text and the file that contains it."""
    text = f"hunter2-{new_id('x')}{new_id('y')}"
    (tmp_path / "value").write_text(text + "\n")
    return text, tmp_path / "value"


def places_with(text, folder):
    """Returns the files under `folder` and the processes that contain the text, whether plain, in
    hex or in base64."""
    wanted = [text.encode(), text.encode().hex().encode()]
    wanted += [base64.b64encode(text.encode()[i:-3])[4:-4] for i in range(3)]
    files = [pathlib.Path(d, f) for d, _, names in os.walk(folder) for f in names]
    for pid in filter(str.isdigit, os.listdir("/proc")):
        files += [pathlib.Path("/proc", pid, f) for f in ("cmdline", "environ")]
    found = []
    for path in files:
        try:
            data = path.read_bytes() if not path.is_socket() else b""
        except (FileNotFoundError, PermissionError, ProcessLookupError):
            continue
        if any(w in data for w in wanted):
            found.append(str(path))
    return found


def memory_has(pid, text):
    """Returns whether a core dump or a debugger could find the text in the process's memory."""
    with open(f"/proc/{pid}/maps") as maps, open(f"/proc/{pid}/mem", "rb", 0) as memory:
        for line in maps:
            area, mode = line.split()[:2]
            start, end = (int(x, 16) for x in area.split("-"))
            if "r" not in mode or "[v" in line:
                continue
            try:
                memory.seek(start)
                if text.encode() in memory.read(end - start):
                    return True
            except OSError:
                pass
    return False


def supervisor(cluster, agent):
    return int((pathlib.Path(cluster.agent(agent)["dir"]) / "supervisor.pid").read_text())


def kill_agent(cluster, agent):
    cluster.kill(agent)
    os.kill(supervisor(cluster, agent), signal.SIGKILL)
    wait_for("the node's notice", lambda: agent not in cluster.owners())


def held(cluster, agent, value, tmp_path, *options):
    """Starts a task with a secret that then waits. Returns its ID, its secrets directory, and the
    file that releases it."""
    go, place = tmp_path / new_id("go"), tmp_path / new_id("place")
    command = f'echo "$NODELINK_SECRETS" > {place}.new; mv {place}.new {place}; GO={go}; {HOLD}'
    command += '; cat "$NODELINK_SECRETS/pw"'
    task = cluster.submit(agent, command, options=["--secret", f"pw={value[1]}", *options])
    wait_for("the task's start", place.exists)
    return task, pathlib.Path(place.read_text().strip()), go


def test_the_command_reads_what_was_given(shared, tmp_path):
    """The command reads each secret byte-exact, from files that only its user can access."""
    given = {"empty": b"", "zeros": b"a\0\0b\n", "large": os.urandom(64 * 1024 - 5)}
    options = ["--no-warn", "empty-secret"]
    for name, data in given.items():
        (tmp_path / name).write_bytes(data)
        options += ["--secret", f"{name}={tmp_path / name}"]
    out = tmp_path / "out"
    out.mkdir()
    command = f'cp "$NODELINK_SECRETS"/* {out} && cd "$NODELINK_SECRETS" && stat -c "%a %u %n" . *'
    r = shared.nl("run", "a1", *options, "--", f'{command}; pwd; stat -f -c "%T" .')
    assert r.returncode == 0, r.stderr
    *modes, place, kind = r.stdout.splitlines()
    me = os.geteuid()
    assert modes == [f"700 {me} .", *(f"400 {me} {n}" for n in sorted(given))]
    assert kind in ("tmpfs", "ramfs")
    assert {p.name: p.read_bytes() for p in out.iterdir()} == given
    assert not os.path.exists(place), "still there after the task"


def test_it_is_nowhere_else(cluster, value, tmp_path):
    text, path = value
    assert places_with(text, tmp_path) == [str(path)], "the search finds nothing"
    task, place, go = held(cluster, "a1", value, tmp_path)
    assert (place / "pw").read_text() == text + "\n"
    assert places_with(text, cluster.dir) == []
    if not SANITIZED:  # a sanitizer's allocator keeps freed memory
        assert not memory_has(supervisor(cluster, "a1"), text)
    assert cluster.task(task)["secrets"] == ["pw"]
    shown = cluster.nl("task", "show", task).stdout
    assert "pw" in shown and text not in shown
    assert text not in cluster.nl("audit").stdout
    # Positive control: once the task prints the secret, the search must find it.
    go.touch()
    assert cluster.wait_task(task)["state"] == "completed"
    assert not place.exists()
    assert places_with(text, cluster.dir) != []


def test_it_comes_through_crashes(cluster, value, tmp_path):
    """The task still gets its secret if its agent connects late, and if the agent's node, link
    process and supervisor are killed."""
    text, path = value
    kill_agent(cluster, "a1")
    options = ["--secret", f"pw={path}", "--wait-for-agent", "5m", "--attempts", "3"]
    go, place = tmp_path / "go", tmp_path / "place"
    command = f'echo "$NODELINK_SECRETS" >> {place}; GO={go}; {HOLD}; cat "$NODELINK_SECRETS/pw"'
    task = cluster.submit("a1", command, options=options)
    cluster.start("a1")
    places = wait_for("the first start", lambda: place.exists() and place.read_text().split())
    node = cluster.owner("a1")
    cluster.kill(node)
    assert (pathlib.Path(places[0]) / "pw").read_text() == text + "\n"
    cluster.start(node)
    cluster.wait_healthy()
    pid = supervisor(cluster, "a1")
    os.kill(pid, signal.SIGKILL)
    wait_for("the second start", lambda: len(place.read_text().split()) == 2, 60)
    places = place.read_text().split()
    assert not os.path.exists(places[0]), "left over from the one that died"
    go.touch()
    ended = cluster.wait_task(task)
    assert (ended["state"], ended["attempt"]) == ("completed", 2)
    assert cluster.nl("logs", task).stdout == text + "\n"
    assert not os.path.exists(places[1]) and not alive(pid)


def test_several_agents_each_have_it(shared, value):
    text, path = value
    for how in ((), ("--batch", "1,2")):
        r = shared.nl("run", "a1,a2,a3", *how, "--secret", f"pw={path}", "--",
                      'cat "$NODELINK_SECRETS/pw"')
        assert r.returncode == 0, r.stderr
        assert sorted(r.stdout.splitlines()[:3]) == [f"a{i} | {text}" for i in (1, 2, 3)]


def test_a_schedule_has_it_each_time(shared, value, tmp_path):
    text, path = value
    out = tmp_path / "out"
    args = ["schedule", "set", "nightly", "a[1-2]", "--every", "1s", "--secret", f"pw={path}"]
    r = shared.nl(*args, "--", f'cat "$NODELINK_SECRETS/pw" >> {out}')
    assert r.returncode == 0, r.stderr
    wait_for("two runs", lambda: out.exists() and out.read_text().count(text + "\n") >= 4)
    assert shared.nl("schedule", "remove", "nightly").returncode == 0
    assert text not in shared.nl("schedule", "list", "-o", "json").stdout


def test_the_same_task_again(shared, value):
    """Resubmitting the same ID yields the same task, and a rerun does not need the secret again."""
    text, path = value
    task = new_id()
    args = ["run", "a1", "--task-id", task, "--secret", f"pw={path}", "--"]
    args.append('cat "$NODELINK_SECRETS/pw"; date +%N')
    first, same = shared.nl(*args), shared.nl(*args)
    assert first.returncode == 0 and text in first.stdout, first.stderr
    assert same.stdout == first.stdout, f"it ran twice, or not: {same.stderr}"
    r = shared.nl("task", "rerun", task)
    assert r.returncode == 0 and text in r.stdout and r.stdout != first.stdout, r.stderr


def test_another_command_can_not_have_it(shared, value):
    """A user who can view a task cannot reuse its sealed secrets with another command."""
    m = stubs()["control"]
    control = shared.control(shared.names()[0])
    r = shared.nl("run", "a1", "--detach", "--secret", f"pw={value[1]}", "--", "true")
    task = r.stdout.strip()
    spec = control.GetTask(m.GetTaskRequest(task_id=task)).task.spec
    spec.cmd = 'cat "$NODELINK_SECRETS/pw"'
    mine = control.SubmitTask(m.SubmitTaskRequest(spec=spec)).task_id
    ended = shared.wait_task(mine)
    assert ended["state"] == "failed" and "sealed for another command" in ended["reason"]
    assert ended["exit_code"] is None and ended["stdout_bytes"] == 0
    spec.agent_id, spec.cmd = "a2", "true"
    ended = shared.wait_task(control.SubmitTask(m.SubmitTaskRequest(spec=spec)).task_id)
    assert ended["state"] == "failed" and "another key" in ended["reason"]


def test_over_http(shared, value):
    """The HTTP API accepts secrets sealed by the CLI, encoded as base64."""
    http = Api(shared, shared.names()[0])
    r = shared.nl("run", "a1", "--detach", "--secret", f"pw={value[1]}", "--", "true")
    asked = stubs()["control"].GetTaskRequest(task_id=r.stdout.strip())
    sealed = shared.control(shared.names()[0]).GetTask(asked).task.spec.secrets.sealed
    body = {"agent": "a1", "cmd": "true", "secrets": {"names": ["pw"]}}
    for junk in ("", "!", "YQ", "YWJj", base64.b64encode(sealed[1:]).decode(), 7):
        body["secrets"]["sealed"] = junk
        reply = http.ask("POST", "/v1/tasks", body)
        assert reply.status == 400 and b"sealed" in reply.body, (junk, reply.body)
    body["secrets"]["sealed"] = base64.b64encode(sealed).decode()
    reply = http.ask("POST", "/v1/tasks", body)
    assert reply.status == 201, reply.body
    assert shared.wait_task(reply.json()["id"])["state"] == "completed"
    assert http.get(f"/v1/tasks/{reply.json()['id']}").json()["secrets"] == ["pw"]


def test_a_role_for_one_command_gives_it_none(shared, value):
    """A role limited to one command cannot pass secrets, which could change what that command
    does."""
    for args in (["role", "add", "only-id", "--verb", "run", "--verb", "output", "--", "id"],
                 ["user", "add", "bob", "--role", "only-id"]):
        r = shared.nl(*args)
        assert r.returncode == 0, r.stderr
    bob = {"NODELINK_TOKEN": shared.nl("token", "create", "--user", "bob").stdout.strip()}
    assert shared.nl("run", "a1", "--", "id", env=bob).returncode == 0
    r = shared.nl("run", "a1", "--secret", f"pw={value[1]}", "--", "id", env=bob)
    assert r.returncode == 125 and "only-id" in r.stderr, r.stderr


def test_a_new_key_says_what_to_do(cluster, value):
    """The agent loses its secrets key while the task is pending. The error explains the next
    step."""
    kill_agent(cluster, "a1")
    options = ["--secret", f"pw={value[1]}", "--wait-for-agent", "5m"]
    task = cluster.submit("a1", "true", options=options)
    (pathlib.Path(cluster.agent("a1")["dir"]) / "secrets.key").unlink()
    cluster.start("a1")
    ended = cluster.wait_task(task)
    assert ended["state"] == "failed"
    assert "another key" in ended["reason"] and "run it again with --secret" in ended["reason"]
    r = cluster.nl("run", "a1", "--secret", f"pw={value[1]}", "--", 'cat "$NODELINK_SECRETS/pw"')
    assert r.stdout == value[0] + "\n", r.stderr


def test_what_is_refused(shared, tmp_path):
    (tmp_path / "ok").write_text("x")
    (tmp_path / "large").write_bytes(b"x" * (64 * 1024 + 1))
    for options, why in (
        ([f"a/b={tmp_path / 'ok'}"], "is not NAME=FILE"),
        (["novalue"], "is not NAME=FILE"),
        ([f"a={tmp_path / 'none'}"], "No such file"),
        ([f"a={tmp_path / 'large'}"], "exceed 64 KiB"),
        ([f"a={tmp_path / 'ok'}", f"a={tmp_path / 'ok'}"], "given twice"),
        (["a=-", "b=-"], "standard input"),
    ):
        flags = [x for o in options for x in ("--secret", o)]
        r = shared.nl("run", "a1", *flags, "--", "true")
        assert r.returncode == 2 and why in r.stderr, (options, r.returncode, r.stderr)
    r = shared.nl("run", "a1", "--secret", "a=-", "--", 'cat "$NODELINK_SECRETS/a"', input="in\n")
    assert (r.returncode, r.stdout, r.stderr) == (0, "in\n", "")


def test_junk_from_clients(shared):
    m = stubs()["control"]
    control = shared.control(shared.names()[0])
    for names, sealed in ((["a"], b""), (["a"], b"junk"), ([], b"0"), (["../a"], b"0")):
        request = m.SubmitTaskRequest()
        request.spec.agent_id, request.spec.cmd = "a1", "true"
        request.spec.secrets.names.extend(names)
        request.spec.secrets.sealed = sealed
        with pytest.raises(Exception, match="secrets"):
            control.SubmitTask(request)
    assert json.loads(shared.nl("agent", "show", "a1", "-o", "json").stdout)[
        "sealing_certificate"
    ].startswith("-----BEGIN CERTIFICATE-----")
