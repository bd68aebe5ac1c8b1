"""How the CLI and the HTTP API name unfinished hosts, and how an operator clears them."""

import json

import pytest
from harness import Cluster, wait_for
from http_client import Api


def do(cluster, *args, code=0):
    done = cluster.nl(*args)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def unfinished(cluster):
    return [host["agent"] for host in cluster.json("unfinished", "list")["hosts"]]


@pytest.fixture(scope="module", name="shared")
def shared_cluster():
    with Cluster(nodes=1, agents=4) as cluster:
        yield cluster


@pytest.fixture(name="c")
def clean_cluster(shared):
    yield shared
    shared.nl("unfinished", "clear", "*")


def break_host(c, folder, job, phase="command", agent="a2"):
    """Runs a job on a1 to a3 that fails in one phase of one host. Returns the record."""
    broken = folder / f"{phase}.{agent}"
    broken.touch()
    do(c, "job", "set", job, "--on", "a[1-3]", "--batch", "1", "--hooks-on", "a4",
       "--before", "true", "--after", f"test ! -e {folder}/after.$NODELINK_BATCH_HOSTS",
       "--", f"test ! -e {folder}/command.$NODELINK_AGENT_ID")
    assert f"still out of service: {agent}\n" in do(c, "job", "run", job, code=1)
    broken.unlink()
    (record,) = c.json("unfinished", "list")["hosts"]
    return record


def test_an_unfinished_host_is_named_until_it_is_cleared(c, tmp_path):
    api = Api(c, "n1")
    record = break_host(c, tmp_path, "named")
    assert (record["agent"], record["service"], record["drained"]) == ("a2", "job:named", True)
    assert "job:named" in do(c, "unfinished", "list")
    assert api.get(f"/v1/unfinished?run={record['run']}").json()["hosts"] == [record]
    assert "unfinished: a2." in do(c, "status")
    status = api.get("/v1/status").json()
    assert status["unfinished"] == c.json("status")["unfinished"] == {"count": 1, "agents": ["a2"]}
    assert any("unfinished: a2." in text for text in status["warnings"])
    assert "job named" in do(c, "failures")
    assert api.get("/v1/failures").json()["failures"][0]["job"] == "named"

    plan = do(c, "job", "run", "named", "--dry-run")
    assert "unfinished    a2 (first" in plan and "batch 1       a2\n" in plan
    assert "does not select these unfinished" in do(c, "job", "run", "named", "a1", "--dry-run")
    preview = api.ask("POST", f"/v1/runs/{record['run']}/retry?dry-run=true").json()
    assert preview["unfinished"] == [record] and preview["hosts"][0]["unfinished"]

    do(c, "agent", "pause", "a2")
    stopped = do(c, "job", "run", "named", code=1)
    do(c, "agent", "resume", "a2")
    assert "start first: a2" in stopped and "paused or not connected: a2." in stopped

    assert "a22 is not known" in do(c, "unfinished", "clear", "a2,a22", code=1)
    assert "nothing was cleared" in do(c, "unfinished", "clear", "a1", code=1)
    assert "nothing was cleared" in do(c, "unfinished", "clear", "a2", "--job", "nmaed", code=1)
    assert api.ask("POST", "/v1/unfinished/clear").status == 400
    assert unfinished(c) == ["a2"]
    assert "changes nothing" in do(c, "unfinished", "clear", "a2", "--job", "named")
    assert unfinished(c) == [] and "unfinished" not in do(c, "status")
    wait_for("the audit line", lambda: "ClearUnfinished a2" in do(c, "audit", "-o", "json"))


def test_a_continued_host_has_no_task(c, tmp_path):
    run = break_host(c, tmp_path, "continued", "after")["run"]
    assert "continued     a2 (" in do(c, "run", "--retry-failed", run, "--dry-run")
    done = c.nl("run", "--retry-failed", run, "-o", "json")
    assert done.returncode == 0, done.stdout + done.stderr
    report = json.loads(done.stdout)
    assert [report["tasks"][0][key] for key in ("agent", "id", "exit")] == ["a2", None, 0]
    for flags in ([], ["--gather"], ["--output-dir", tmp_path / "out"]):
        text = do(c, "run", "follow", report["run"], *flags)
        assert "not repeated" in text and "pruned" not in text and "gaps" not in text
        assert "out of service" not in text
    groups = Api(c, "n1").get(f"/v1/runs/{report['run']}/results").json()["groups"]
    assert [group["output"] for group in groups if group.get("resumed")] == ["none"]
    assert unfinished(c) == []


def test_roles_limit_what_a_user_sees_and_clears(c, tmp_path):
    def user(name, *role):
        do(c, "role", "set", name, *role)
        do(c, "user", "add", name, "--role", name)
        return Api(c, "n1", c.nl("token", "create", "--user", name).stdout.strip())

    break_host(c, tmp_path, "guarded")
    do(c, "agent", "label", "a2", "team=two")
    outsider = user("outsider", "--verb", "view", "--label", "team=other")
    neighbor = user("neighbor", "--verb", "view", "--label", "team=two")
    deployer = user("deployer", "--verb", "run", "--job", "guarded")
    clear = "/v1/unfinished/clear?selection=a2"

    assert outsider.get("/v1/unfinished").json()["count"] == 0
    assert outsider.get("/v1/status").json()["unfinished"] == {"count": 0, "agents": []}
    assert outsider.ask("POST", clear).status == 404
    (seen,) = neighbor.get("/v1/unfinished").json()["hosts"]
    assert [seen[key] for key in ("service", "run", "hook_host")] == ["", "", "(hidden)"]
    assert neighbor.ask("POST", clear).status == 403
    assert neighbor.ask("POST", clear + "&service=job:guarded").status == 404
    assert deployer.ask("POST", clear).json()["hosts"][0]["service"] == "job:guarded"
    assert unfinished(c) == []


def test_a_retry_names_the_hosts_that_have_left(c):
    for agent in ("a1", "a2", "a3"):
        do(c, "agent", "label", agent, "pool=old")
    done = c.nl("run", "pool=old", "-o", "json", "--batch", "3", "--",
                "test $NODELINK_AGENT_ID = a2")
    run = json.loads(done.stdout)["run"]
    do(c, "agent", "label", "a3", "pool=new")
    assert "dropped       a3 (" in do(c, "run", "--retry-failed", run, "--dry-run")
    do(c, "agent", "label", "a1", "pool=new")
    assert "relabelled (a1, a3)" in do(c, "run", "--retry-failed", run)
    reply = Api(c, "n1").ask("POST", f"/v1/runs/{run}/retry")
    assert reply.status == 409 and b"relabelled (a1, a3)" in reply.body


def test_a_retry_of_steps_names_what_it_keeps_and_repeats(c, tmp_path):
    gate, param = tmp_path / "gate", ["--param", "version=1"]
    do(c, "job", "set", "first", "--on", "a1", *param, "--batch", "1", "--check",
       f"test -e {gate}", "--check-on", "a4", "--", "echo $NODELINK_PARAM_VERSION")
    do(c, "job", "set", "second", "--on", "a2", *param, "--", "echo $NODELINK_PARAM_VERSION")
    do(c, "job", "set", "both", *param, "--step", "first", "--step", "second")
    run = json.loads(c.nl("job", "run", "both", "-o", "json").stdout)["run"]
    do(c, "job", "edit", "both", "--param", "version=2")
    gate.touch()
    text = do(c, "run", "--retry-failed", run)
    assert "repeat the check of step first" in text and "kept          version=1" in text
    assert "has changed" not in text
