"""Input for many hosts, variables for labels and parameters, and --env-file."""

import json
import os
import pty
import signal
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, new_id, sha256, stubs, wait_for
from node_control import data_dir

HOSTS = ["a1", "a2", "a3"]
SAVE = "cat >$NODELINK_AGENT_ID"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=3, sets=["uploads-max=24MiB"],
                 agent_sets=["label=declared=yes"]) as c:
        ok(c, "agent", "label", "a1", "rack.id=r 1", "a.b=1", "a-b=2")
        ok(c, "agent", "label", "a2", "rack.id=r2")
        yield c


def ok(cluster, *args, **kw):
    r = cluster.nl(*args, **kw)
    assert r.returncode == 0, r.stderr
    return r


def refused(cluster, code, text, *args, **kw):
    r = cluster.nl(*args, **kw)
    assert (r.returncode, text in r.stderr) == (code, True), r.stderr
    return r


def saved(directory):
    return {f.name: f.read_text() for f in directory.iterdir()}


def start(cluster, directory, stdin, *flags, **options):
    return subprocess.Popen([BIN / "nodelink", "run", "--all", "-i", "--cwd", directory, *flags,
                             "--", SAVE], env=cluster.env, stdin=stdin, stdout=subprocess.PIPE,
                            stderr=subprocess.PIPE, bufsize=0, **options)


def wait_uploaded(cluster, data):
    def stored():
        files = [f for n in ("n1", "n2", "n3") for f in data_dir(cluster, n).glob("uploads/*")]
        try:
            return any(f.stat().st_size == len(data) and f.read_bytes() == data for f in files)
        except FileNotFoundError:
            return False
    wait_for("a node has the first part", stored)


def last_run(cluster):
    return cluster.json("run", "list")[0]["id"]


# ---- input

def test_each_host_gets_all_input(cluster):
    data = os.urandom(17 << 20)  # more than the client buffers
    r = ok(cluster, "run", "--all", "-i", "-b", "--", "sha256sum", input=data, text=False)
    assert r.stdout.count(sha256(data).encode()) == 1 and b"a[1-3]" in r.stdout
    assert b"stored on the nodes" in r.stderr


def test_empty_and_unread_input(cluster):
    r = ok(cluster, "run", "--all", "-i", "--no-prefix", "--", "wc", "-c", input="")
    assert r.stdout.split() == ["0"] * 3
    r = ok(cluster, "run", "a[1]", "-i", "-o", "json", "--", "true", input="x" * (1 << 20))
    assert json.loads(r.stdout)["outcome"] == "completed"


def test_detached_rollout_and_its_checks(cluster, tmp_path):
    empty = 'test -z "$(cat)"'
    run = ok(cluster, "run", "--all", "-i", "-d", "--batch", "1", "--verify", empty, "--check",
             empty, "--cwd", tmp_path, "--", SAVE, input="new\n").stdout.strip()
    wait_for("the run ends", lambda: cluster.json("run", "show", run)["finished_ms"])
    assert saved(tmp_path) == dict.fromkeys(HOSTS, "new\n")
    assert "nothing to do" in ok(cluster, "run", "--retry-failed", run).stderr


def test_slow_pipe(cluster, tmp_path):
    first = new_id().encode()
    with start(cluster, tmp_path, subprocess.PIPE) as client:
        client.stdin.write(first)
        wait_uploaded(cluster, first)
        assert saved(tmp_path) == {}
        client.communicate(b" rest", timeout=30 * SLOW)
    assert client.returncode == 0
    assert saved(tmp_path) == dict.fromkeys(HOSTS, f"{first.decode()} rest")


def test_interrupted_upload_starts_nothing(cluster, tmp_path):
    """P22: Ctrl-C also ends the producer, and a read error is not the end of the input."""
    for closes in (False, True):
        first = new_id().encode()
        with start(cluster, tmp_path, subprocess.PIPE) as client:
            client.stdin.write(first)
            wait_uploaded(cluster, first)
            client.send_signal(signal.SIGINT)
            if closes:
                client.stdin.close()
            assert client.wait(30 * SLOW) == 130
    unreadable = os.open(tmp_path, os.O_RDONLY)
    with start(cluster, tmp_path, unreadable) as client:
        os.close(unreadable)
        assert b"Is a directory" in client.communicate(timeout=30 * SLOW)[1]
    assert (client.returncode, saved(tmp_path)) == (125, {})


def test_input_over_the_limit(cluster, tmp_path):
    with open("/dev/zero") as zeros, start(cluster, tmp_path, zeros, "--patience", "1h") as client:
        assert b"uploads-max" in client.communicate(timeout=60 * SLOW)[1]
    assert (client.returncode, saved(tmp_path)) == (125, {})


def test_retry(cluster, tmp_path):
    command = f'{SAVE}; test $NODELINK_AGENT_ID = a1'
    refused(cluster, 1, "", "run", "a1,a2", "-i", "--cwd", tmp_path, "--", command, input="one")
    run = last_run(cluster)
    (tmp_path / "a2").unlink()
    refused(cluster, 1, "", "run", "--retry-failed", run)
    assert saved(tmp_path) == {"a1": "one", "a2": "one"}
    refused(cluster, 1, "", "run", "--retry-failed", run, "-i", input="two")
    assert saved(tmp_path) == {"a1": "one", "a2": "two"}
    ok(cluster, "run", "--retry-failed", run, "--", SAVE)
    assert saved(tmp_path) == {"a1": "one", "a2": "one"}


def test_lost_input_starts_nothing(cluster, tmp_path):
    """P22: a command whose upload has expired does not even open its output file."""
    run, request = new_id("r"), stubs()["control"].CreateRunRequest()
    request.run_id = run
    request.plan.agents.append("a1")
    spec = request.plan.spec
    spec.cmd, spec.working_dir, spec.input, spec.upload = SAVE, str(tmp_path), True, "1-expired"
    cluster.control("n1").CreateExtendedRun(request)
    wait_for("the run ends", lambda: cluster.json("run", "show", run)["finished_ms"])
    r = cluster.nl("run", "--retry-failed", run)
    assert r.returncode != 0 and "no reachable node has the upload" in r.stdout + r.stderr
    assert saved(tmp_path) == {}


@pytest.mark.parametrize("flags", [(), ("--batch", "1")])
def test_idempotency_key(cluster, tmp_path, flags):
    args = ["run", "a1,a2", "-i", "--idempotency-key", new_id(), *flags, "--cwd", tmp_path, "--",
            "cat >>$NODELINK_AGENT_ID"]
    ok(cluster, *args, input="one")
    ok(cluster, *args, input="one")
    assert cluster.nl(*args, input="two").returncode != 0
    assert saved(tmp_path) == {"a1": "one", "a2": "one"}


def test_refusals(cluster, tmp_path):
    for text, *flags in (("--secret NAME=-", "--private"),
                         ("either the agents", "--hosts-from", "-"),
                         ("already used", "--secret", "key=-"), ("--attempts", "--attempts", "2"),
                         ("already used", "--env-file", "/dev/stdin")):
        refused(cluster, 2, text, "run", "a1,a2", "-i", *flags, "--", "cat", input="a1\n")
    refused(cluster, 2, "either the script", "run", "--all", "-i", "--", "-", input="true\n")
    refused(cluster, 2, "takes no input", "job", "run", "any", "-i", input="")
    r = refused(cluster, 126, "no agent matches", "run", "x=y", "-i", "--", "cat", input="")
    assert "stored" not in r.stderr
    r = ok(cluster, "run", "--all", "-i", "--batch", "2", "--dry-run", "--", "cat", input="")
    assert r.stdout.split() == HOSTS and "batch 2" in r.stderr and "stored" not in r.stderr
    master, terminal = pty.openpty()
    with open(master), open(terminal), start(cluster, tmp_path, terminal) as client:
        assert b"is a terminal" in client.communicate(timeout=30 * SLOW)[1]


# ---- labels and parameters

def test_labels(cluster, tmp_path):
    show = 'echo "$NODELINK_LABEL_RACK_ID/${NODELINK_LABEL_DECLARED:-}"'
    r = cluster.nl("run", "--all", "--", show)
    assert sorted(r.stdout.splitlines()[:2]) == ["a1 | r 1/", "a2 | r2/"]
    assert r.returncode == 1 and "no such assigned label" in r.stdout + r.stderr
    assert ok(cluster, "run", "a1", "-e", "NODELINK_LABEL_RACK_ID=x", "--", show).stdout == "x/\n"
    assert "LABEL_A_B" not in ok(cluster, "run", "a1", "--", "env").stdout
    assert "two keys" in cluster.nl("run", "a1", "--", "echo ${NODELINK_LABEL_A_B:-}").stderr
    r = ok(cluster, "run", "a2", "--secret", "key=-", "--", f'{show}; cat "$NODELINK_SECRETS/key"',
           input="secret")
    assert r.stdout == "r2/\nsecret"


def test_script_job_with_checks_schedule_and_retry(cluster, tmp_path):
    values = '"$NODELINK_PARAM_LEVEL $NODELINK_PARAM_MY_DIR $NODELINK_LABEL_RACK_ID"'
    script = f"#!/bin/sh\ntest -e ready && echo {values} >>log\n"
    ok(cluster, "job", "set", "backup", "--on", "a2", "--choice", "level=full,new", "--param",
       "my-dir=/a b", "--cwd", tmp_path, "--verify", f"echo verify {values} >>log", "--", "-",
       input=script)
    refused(cluster, 1, "", "job", "run", "backup", "level=full", "my-dir=$(id)")
    (tmp_path / "ready").touch()
    ok(cluster, "run", "--retry-failed", last_run(cluster))
    ok(cluster, "schedule", "add", "nightly", "a2", "--every", "24h", "--job", "backup", "--param",
       "level=new")
    ok(cluster, "schedule", "run-now", "nightly")
    wait_for("the check of the schedule", lambda: saved(tmp_path)["log"].count("\n") == 4)
    ok(cluster, "schedule", "remove", "nightly")
    assert saved(tmp_path)["log"].splitlines() == [
        "full $(id) r2", "verify full $(id) r2", "new /a b r2", "verify new /a b r2"]
    refused(cluster, 2, 'write "$NODELINK_PARAM_LEVEL"', "job", "set", "bad", "--choice",
            "level=a,b", "--", "-", input="#!/bin/sh\necho {level}\n")


def test_script_job_in_a_file_and_in_edit(cluster, tmp_path):
    script = '#!/bin/bash\necho "$NODELINK_PARAM_WHO"\n'
    job = {"name": "greet", "script": script, "parameters": [{"name": "who"}]}
    file = tmp_path / "jobs.yaml"
    file.write_text(json.dumps({"jobs": [job]}))
    ok(cluster, "apply", "-f", file)
    assert ok(cluster, "job", "run", "greet", "a1", "who=a b").stdout == "a b\n"
    ok(cluster, "job", "edit", "greet", "--", "-", input=script.replace("echo", "echo hi"))
    file.write_text(ok(cluster, "export").stdout)
    ok(cluster, "apply", "-f", file)
    assert ok(cluster, "job", "run", "greet", "a1", "who=c").stdout == "hi c\n"
    file.write_text(json.dumps({"jobs": [dict(job, script="#!/bin/bash\necho {who}\n")]}))
    r = cluster.nl("apply", "-f", file)
    assert r.returncode != 0 and "would execute its value" in r.stdout + r.stderr


def test_program_of_a_job_gets_the_parameters(cluster):
    ok(cluster, "job", "set", "plain", "--param", "a=1", "--param", "b=2", "--", "env", "X={a}{b}")
    check = 'test "$NODELINK_PARAM_A$NODELINK_PARAM_B" = 13'
    r = ok(cluster, "job", "run", "plain", "a1", "b=3", "--no-prefix", "--verify", check)
    assert {"NODELINK_PARAM_A=1", "NODELINK_PARAM_B=3", "X=13"} <= set(r.stdout.splitlines())


def test_run_keeps_its_defaults_when_the_job_changes(cluster, tmp_path):
    def save(default):
        ok(cluster, "job", "set", "deploy", "--param", f"v={default}", "--cwd", tmp_path, "--",
           'until test -e go; do sleep 0.05; done; echo "$NODELINK_PARAM_V" >$NODELINK_AGENT_ID')
    save("old")
    run = ok(cluster, "job", "run", "deploy", "a1,a2", "--batch", "1", "-d").stdout.strip()
    save("new")
    (tmp_path / "go").touch()
    wait_for("the run ends", lambda: cluster.json("run", "show", run)["finished_ms"])
    assert saved(tmp_path) == {"go": "", "a1": "old\n", "a2": "old\n"}


# ---- --env-file

def test_env_file(cluster, tmp_path):
    first, second, show = tmp_path / "first", tmp_path / "second", 'echo "$A|$B|$C"'
    first.write_bytes("# Zürich\r\nexport A='ü\u00a0x'\r\nB=1\r\nC=1\r\n".encode("utf-8-sig"))
    second.write_text("B=2\nC=2\n")
    flags = ["--env", "C=3", "--env-file", first, "--env-file", second]
    expected = "ü\u00a0x|2|3\n"
    assert ok(cluster, "run", "a1", *flags, "--", show).stdout == expected
    assert "|2|3" in ok(cluster, "shell", "a1", *flags, input=f"{show}; exit\n").stdout
    ok(cluster, "job", "set", "env", *flags, "--", show)
    assert ok(cluster, "job", "run", "env", "a1").stdout == expected
    ok(cluster, "job", "edit", "env", "--env", "B=4", "--env-file", second)
    assert ok(cluster, "job", "run", "env", "a1").stdout == "ü\u00a0x|4|2\n"
    ok(cluster, "schedule", "add", "env", "a1", "--every", "24h", *flags, "--", show)
    assert "B=2" in ok(cluster, "export").stdout
    second.write_text("")
    assert "second is empty" in ok(cluster, "run", "a1", *flags, "--", show).stderr
    second.write_text("B=2\nC=hunter$two\n")
    r = refused(cluster, 2, f"{second}: line 2: ", "run", "a1", *flags, "--", show)
    assert "hunter" not in r.stderr
