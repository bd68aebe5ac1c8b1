"""Every front end gives the same answer: about the result of a run, about the hosts of a job, and
about output that is cut inside a character."""

import base64
import json
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, new_id, wait_for
from http_client import Api

FAIL_ON_A1 = 'test "$NODELINK_AGENT_ID" != a1'
HOOKS = ["--batch", "1", "--hooks-on", "a1"]
# The job's hosts, flags and command; the verdict; the exit code of `run` and `run follow`.
# Agent a3 is paused. Agent a4 is deleted while its command runs.
ENDINGS = {
    "success": ("a1,a2", [], "true", "succeeded", 0),
    "not-needed": ("a1,a2", ["--reboot-if", "false"], "true", "succeeded", 0),
    "spares": ("a1,a2,a3", ["--pick", "1"], "true", "succeeded", 0),
    "paused-host": ("a1,a3", [], "true", "partial", 1),
    "only-paused": ("a3", ["--batch", "1"], "true", "failed", 126),
    "failure": ("a1,a2", [], FAIL_ON_A1, "failed", 1),
    "not-started": ("a1,a2", ["--cwd", "/nonexistent"], "true", "failed", 125),
    "tolerated": ("a1,a2", ["--batch", "1", "--stop-after", "2"], FAIL_ON_A1, "failed", 1),
    "timeout": ("a1,a2", ["--timeout", "100ms"], "sleep 600", "failed", 1),
    "check": ("a1,a2", ["--batch", "1", "--check", "false"], "true", "failed", 1),
    "verify": ("a1,a2", ["--verify", "false", "--verify-timeout", "100ms"], "true", "failed", 1),
    "before": ("a1,a2", [*HOOKS, "--before", "false", "--after", "true"], "true", "failed", 1),
    "after": ("a1,a2", [*HOOKS, "--before", "true", "--after", "false"], "true", "failed", 1),
    "cancel": ("a1,a2", ["--batch", "1", "--pause", "ask"], "true", "cancelled", 1),
    "unknown": ("a1,a4", [], f"{FAIL_ON_A1} || exit 0; sleep 600", "failed", 1),
}
DB = ["--label", "role=db"]
ROLES = {
    "owner": ["--verb", "run", *DB, *(f"--job={name}" for name in [*ENDINGS, "web"])],
    "colleague": ["--verb", "output,run", *DB],
    "watcher": ["--verb", "view", *DB],
    "stranger": ["--verb", "output,run", "--label", "role=web"],
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=4) as cluster:
        cluster.tokens = {"admin": None}
        do(cluster, "agent", "label", "a*", "role=db")
        do(cluster, "agent", "pause", "a3")
        for name, flags in ROLES.items():
            do(cluster, "role", "add", name, *flags)
            do(cluster, "user", "add", name, "--role", name)
            cluster.tokens[name] = do(cluster, "token", "create", "--user", name)
        yield cluster


def env_of(cluster, user):
    return {"NODELINK_TOKEN": cluster.tokens[user]} if cluster.tokens[user] else {}


def nl(cluster, user, *args):
    return cluster.nl(*args, env=env_of(cluster, user))


def do(cluster, *args, user="admin"):
    done = nl(cluster, user, *args)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def api(cluster, user="admin"):
    return Api(cluster, "n1", cluster.tokens[user])


# ---- the verdict on a run ---------------------------------------------------------


def end_run(cluster, ending):
    """Runs the ending's job as its owner. Returns the run's id and the client's exit code."""
    def shown():
        runs = cluster.json("run", "list", "--job", ending)
        return runs[0] if runs else {}

    with subprocess.Popen([BIN / "nodelink", "job", "run", ending, "-o", "json"],
                          env=cluster.env | env_of(cluster, "owner"), text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as client:
        try:
            if ending == "cancel":
                wait_for("the pause", lambda: shown().get("state") == "paused")
                do(cluster, "run", "cancel", shown()["id"])
            if ending == "unknown":
                wait_for("a4", lambda: cluster.json("task", "list", "-a", "a4", "-s", "running"))
                do(cluster, "agent", "delete", "a4", "--force")
            result = json.loads(client.communicate(timeout=60 * SLOW)[0])
        finally:
            client.kill()
    wait_for("the end of the run", lambda: shown()["finished_ms"])
    assert (result["outcome"] == "completed") == (client.returncode == 0)
    return result["run"], client.returncode


def answers(cluster, user, run):
    """Returns what each front end tells the user about the run."""
    show = nl(cluster, user, "run", "show", run, "-o", "json")
    reply = api(cluster, user).get(f"/v1/runs/{run}")
    listed = api(cluster, user).get("/v1/runs").json()["runs"]
    failures = json.loads(do(cluster, "failures", "-o", "json", user=user))
    return {
        "show": json.loads(show.stdout)["verdict"] if show.returncode == 0 else None,
        "http": reply.json()["verdict"] if reply.status == 200 else None,
        "http list": next((r["verdict"] for r in listed if r["id"] == run), None),
        "follow": nl(cluster, user, "run", "follow", run).returncode,
        "logs": nl(cluster, user, "logs", "-f", run).returncode,
        "failures": run in [failure["id"] for failure in failures],
    }


@pytest.mark.parametrize("ending", ENDINGS)
def test_every_front_end_gives_every_user_the_same_verdict(cluster, ending):
    hosts, flags, command, verdict, code = ENDINGS[ending]
    if ending == "after":  # the ending "before" may have left a1 drained, and a2 as the last host
        nl(cluster, "admin", "unfinished", "clear", "a1")
    do(cluster, "job", "set", ending, "--on", hosts, *flags, "--", f"echo text; {command}")
    run, exit_code = end_run(cluster, ending)
    assert exit_code == code
    expected = {"show": verdict, "http": verdict, "http list": verdict, "follow": code,
                "logs": min(code, 1), "failures": verdict == "failed"}
    for user in "admin", "owner", "colleague":
        assert answers(cluster, user, run) == expected, user
    assert answers(cluster, "watcher", run) == expected | {"logs": 1}  # who may read no output
    assert answers(cluster, "stranger", run) == {
        "show": None, "http": None, "http list": None, "follow": 1, "logs": 125, "failures": False}
    shown = do(cluster, "run", "show", run)
    assert f"verdict       {verdict}\n" in shown
    assert ending != "unknown" or "\nunknown " in shown
    if ending == "success":
        assert do(cluster, "logs", run, user="colleague") == "a1 | text\na2 | text"
        denied = nl(cluster, "watcher", "logs", run)
        assert (denied.returncode, denied.stdout) == (1, "") and "not allowed" in denied.stderr


def test_a_user_without_output_gets_true_results_and_no_comparison(cluster):
    run = do(cluster, "run", "a1,a2", "--batch", "2", "-d", "--", "sleep 0.2; echo text-$$")
    watcher, admin = (
        json.loads(do(cluster, "run", "follow", run, "-o", "json", user=user))["tasks"]
        for user in ("watcher", "admin"))
    for field in "took_ms", "state", "exit_code":
        assert [task[field] for task in watcher] == [task[field] for task in admin], field
    assert admin[0]["stdout"].strip() not in json.dumps(watcher)
    compared = nl(cluster, "watcher", "run", "follow", run, "--diff")
    assert "the output is missing" in compared.stdout and "not allowed" in compared.stderr
    assert "was not compared" in compared.stderr and "the same output" not in compared.stderr
    failed = do(cluster, "run", "a1,a2", "--batch", "2", "-d", "--", "exit 3")
    assert "exit code 3; not allowed" in nl(cluster, "watcher", "run", "follow", failed).stderr


def test_a_user_without_output_sees_that_a_retry_skipped_the_command(cluster, tmp_path):
    run = do(cluster, "run", "a1", "--hooks-on", "a2", "--after", f"test -e {tmp_path}/ok", "-d",
             "--", "true")
    assert cluster.nl("run", "follow", run).returncode == 1
    (tmp_path / "ok").touch()
    retry = do(cluster, "run", "--retry-failed", run, "-d")
    assert cluster.nl("run", "follow", retry).returncode == 0
    followed = nl(cluster, "watcher", "run", "follow", retry)
    assert "was not repeated" in followed.stderr and "not allowed" not in followed.stderr, followed


# ---- the hosts of a job -----------------------------------------------------------


@pytest.fixture(scope="module")
def web(cluster):
    do(cluster, "agent", "label", "a2,a3", "zone=eu")
    do(cluster, "job", "set", "web", "--on", "a1,a2", "--", "true")


def hosts_of(cluster, run):
    wait_for("the end of the run", lambda: cluster.json("run", "show", run)["finished_ms"])
    return [host["agent"] for host in cluster.json("run", "show", run)["hosts"]]


@pytest.mark.parametrize("user", ["admin", "owner"])
@pytest.mark.parametrize("selector, hosts", [
    ("zone=eu", ["a2"]), ("a*", ["a1", "a2"]), ("a[1-3],!a3", ["a1", "a2"]),
    ("a1,a3", None), ("a3,a1*", None),
])
def test_the_client_and_http_select_the_same_hosts(cluster, web, user, selector, hosts):
    args = ["job", "run", "web", selector]
    done = nl(cluster, user, *args, "-o", "json")
    body = {"selection": selector, "spec": {"job": "web"}}
    reply = api(cluster, user).ask("POST", "/v1/runs", body)
    if hosts is None:
        assert done.returncode == 125 and "not for a3" in done.stderr, done
        assert reply.status == 403 and b"not for a3" in reply.body
        return
    assert done.returncode == 0, done
    assert [task["agent"] for task in json.loads(done.stdout)["tasks"]] == hosts
    assert hosts_of(cluster, reply.json()["id"]) == hosts
    assert do(cluster, *args, "--dry-run", user=user).split() == hosts


def test_a_narrowed_job_keeps_its_digest_labels_and_key(cluster, web):
    args = ["job", "run", "web", "zone=eu", "--batch", "1"]
    digest = nl(cluster, "admin", *args, "--dry-run").stderr.split("plan digest")[1].split()[0]
    do(cluster, *args, "--if-plan", digest)
    narrowed = cluster.json("job", "run", "web", "!a1", "--label", "role=db")
    assert hosts_of(cluster, narrowed["run"]) == ["a2"]

    key = ["--idempotency-key", new_id()]
    do(cluster, "run", "a1", "--batch", "1", *key, "--", "true", user="colleague")
    first, again = (json.loads(do(cluster, *args, *key, "-o", "json", user="owner")) for _ in "12")
    assert first["run"] == again["run"] and again["replayed"] and "replayed" not in first


# ---- JSON -------------------------------------------------------------------------


def pieces_of(cluster, task):
    lines = [json.loads(line) for line in do(cluster, "logs", task, "-o", "json").splitlines()]
    with api(cluster).events(f"/v1/tasks/{task}/events") as events:
        sent = [data for event, _, data in events if event == "output"]
    return [line for line in lines if "stream" in line], sent


@pytest.mark.parametrize("end", [b"", b"\xe2\x9c"])
def test_json_keeps_text_that_is_cut_inside_a_character(cluster, tmp_path, end):
    text = "\u2714" * 400000  # three bytes each, so no power of two is a boundary
    (tmp_path / "text").write_bytes(text.encode() + end)
    done = cluster.nl("run", "a1", "-o", "json", "--", "cat", tmp_path / "text")
    result = json.loads(done.stdout)
    assert (result["outcome"], result["exit"]) == ("incomplete", 1)
    assert result["stdout_truncated"] and result["stdout"] == text[:2**20 // 3]
    for pieces in pieces_of(cluster, result["id"]):
        assert "".join(piece.get("data", "") for piece in pieces) == text
        offset, rest = 0, b""
        for piece in pieces:
            assert piece["offset"] == offset
            rest += base64.b64decode(piece.get("data_base64", ""))
            offset += len(piece.get("data", "").encode())
        assert rest == end


@pytest.mark.parametrize("command", [
    "task list --limit 1", "run list --limit 1", "agent list --limit 1", "agent list a1,role=db",
])
def test_json_stays_valid_if_stderr_is_merged(cluster, command):
    for _ in "12":
        do(cluster, "run", "a1,a2", "--", "true")
    args = [*command.split(), "-o", "json"]
    assert json.loads(nl(cluster, "admin", *args).stderr)
    merged = subprocess.run([BIN / "nodelink", *args], env=cluster.env, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, timeout=60 * SLOW, check=True)
    assert isinstance(json.loads(merged.stdout), list)
