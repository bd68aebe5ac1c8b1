"""What the web UI needs in an incident: grouped results, previews, retries and cluster health."""

import subprocess

import pytest

from harness import BIN, SLOW, Cluster, Evidence, new_id, wait_for
from http_client import Api
from run_api import ok, results, retry, stored_plan

ONLY_A1 = 'test "$NODELINK_AGENT_ID" = a1'


@pytest.fixture(scope="module")
def fleet():
    with Cluster(nodes=1, agents=4) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def api(fleet):
    return Api(fleet, "n1")


def started(cluster, *args, **options):
    """Runs a command that starts a run, and returns the id of that run."""
    ok(cluster, *args, **options)
    return cluster.json("run", "list", "--limit", 1)[0]["id"]


def run_to_end(cluster, api, *args):
    return results(api, started(cluster, "run", "--detach", *args))


def groups(run):
    return [(g["state"], [h["agent"] for h in g["hosts"]], g["exit_code"], g["output"])
            for g in run["groups"]]


def user(cluster, role):
    name = new_id("u")
    ok(cluster, "user", "add", name, "--role", role)
    return Api(cluster, "n1", token=ok(cluster, "token", "create", "--user", name))


# ---- results --------------------------------------------------------------------


def test_hosts_are_grouped_by_result_and_output(fleet, api):
    command = ("case $NODELINK_AGENT_ID in a1) ;; a3) echo other >&2; exit 3;; "
               "*) echo full >&2; exit 3;; esac")
    run = run_to_end(fleet, api, "--all", "--", command)
    assert groups(run) == [("succeeded", ["a1"], 0, "none"), ("failed", ["a2", "a4"], 3, "same"),
                           ("failed", ["a3"], 3, "same")]
    task = run["groups"][1]["task"]
    assert api.get(f"/v1/tasks/{task}/output?stream=stderr").body == b"full\n"
    assert fleet.task(task)["run"] == run["id"]
    failed = api.get(f"/v1/runs?failed=true&since_ms={run['finished_ms']}").json()["runs"]
    assert [r["id"] for r in failed] == [run["id"]]
    assert api.get(f"/v1/runs?since_ms={run['finished_ms'] + 1}").json()["runs"] == []


def test_groups_of_private_keyed_and_verified_runs(fleet, api):
    private = run_to_end(fleet, api, "a[1-2]", "--private", "--", "echo $NODELINK_AGENT_ID")
    assert groups(private) == [("succeeded", ["a1", "a2"], 0, "private")]
    assert private["groups"][0]["task"] is None
    keyed = run_to_end(fleet, api, "a[1-2]", "--idempotency-key", new_id(), "--", "echo same")
    assert groups(keyed) == [("succeeded", ["a1", "a2"], 0, "same")]
    assert keyed["groups"][0]["task"].startswith("key-")
    verified = run_to_end(fleet, api, "a1", "--verify", "echo sick; false",
                          "--verify-timeout", "3s", "--", "true")
    (group,) = verified["groups"]
    assert group["hosts"][0]["task"].endswith("-verify") and "verify command" in group["note"]


def test_the_number_of_groups_and_names_is_limited():
    with Cluster(nodes=1, agents=23) as cluster:
        api = Api(cluster, "n1")
        different = run_to_end(cluster, api, "--all", "--", "echo $NODELINK_AGENT_ID")
        assert [(g["count"], g["output"]) for g in different["groups"]] == (
            [(1, "same")] * 20 + [(3, "mixed")])
        (group,) = run_to_end(cluster, api, "--all", "--", "echo same")["groups"]
        assert (group["count"], len(group["hosts"])) == (23, 20)


def test_reading_from_a_cursor_is_audited(fleet, api):
    task = run_to_end(fleet, api, "a[1-2]", "--", "echo hello")["groups"][0]["task"]
    index = api.get(f"/v1/tasks/{task}").json()["index"]
    list(user(fleet, "viewer").events(f"/v1/tasks/{task}/events?cursor={index}-0.1.2.0"))
    wait_for("the audit entry", lambda: any(
        line.get("task") == task and line["verb"] == "output"
        for line in api.get("/v1/audit").json()["lines"]))


# ---- previews and retries -------------------------------------------------------


def test_a_dry_run_reports_the_plan_and_starts_nothing(fleet, api):
    body = {"id": new_id(), "selection": "*", "spec": {"cmd": "true", "env": ["KEY=hidden"]},
            "batches": [1, "50%"], "stop_after": "10%"}
    ok(fleet, "agent", "pause", "a2")
    try:
        reply = api.ask("POST", "/v1/runs?dry-run=true", body)
    finally:
        ok(fleet, "agent", "resume", "a2")
    plan = reply.json()["plan"]
    assert (plan["batch_sizes"], plan["stop_after"], plan["env"]) == ([1, 2], 1, ["KEY"])
    assert b"hidden" not in reply.body
    assert reply.json()["hosts"] == [
        {"agent": f"a{i}", "state": "connected", "paused": i == 2} for i in range(1, 5)]
    assert api.get(f"/v1/runs/{body['id']}").status == 404
    assert user(fleet, "viewer").ask("POST", "/v1/runs?dry-run=true", body).status == 403


ROLLOUT = ["--batch", "1,50%", "--stop-after", "2", "--parallel", "1", "--pause", "10ms",
           "--check", "true", "--verify", "true", "--timeout", "1h", "--cwd", "/", "-e", "A=1",
           "--finish-by", "1h", "--kill-grace", "3s", "--notify", "ops"]


@pytest.mark.parametrize("kind", ["rollout", "job", "secret", "script"])
def test_a_retry_is_the_same_as_retry_failed(fleet, api, tmp_path, kind):
    file = tmp_path / "file"
    file.write_text("secret")
    script = f"{ONLY_A1}\n" + "# long enough to be uploaded\n" * 10000
    if kind == "job":
        ok(fleet, "job", "set", "picky", "--param", "who=a1", "--",
           "sh", "-c", 'test "$NODELINK_AGENT_ID" = "$0"', "{who}")
    if kind == "rollout":
        ok(fleet, "job", "set", "page", "--", "true")
        ok(fleet, "notify", "add", "ops", "--job", "page", "--on", "a1")
    args = {"rollout": ["run", "--detach", "--all", *ROLLOUT, "--", ONLY_A1],
            "job": ["job", "run", "picky", "*", "--detach"],
            "secret": ["run", "--detach", "--all", "--secret", f"KEY={file}", "--", ONLY_A1],
            "script": ["run", "--detach", "--all", "--", "-"]}[kind]
    first = results(api, started(fleet, *args, input=script if kind == "script" else None))
    by_cli = results(api, ok(fleet, "run", "--retry-failed", first["id"], "--detach"))
    name = new_id()
    assert [retry(api, first, f"id={name}").status for _ in range(2)] == [201, 200]
    assert results(api, name)["agents"] == by_cli["agents"]
    plan = stored_plan(fleet, name)
    assert plan == stored_plan(fleet, by_cli["id"])
    assert (list(plan.agents), plan.retry_of) == (["a2", "a3", "a4"], first["id"])
    retries = api.get(f"/v1/runs?retry_of={first['id']}").json()["runs"]
    assert {r["id"] for r in retries} == {name, by_cli["id"]}


def test_retries_that_are_refused(fleet, api):
    good = run_to_end(fleet, api, "a[1-2]", "--", "true")
    assert b"nothing to retry" in retry(api, good).body
    bad = run_to_end(fleet, api, "a[1-2]", "--", "false")
    assert retry(user(fleet, "viewer"), bad).status == 403
    active = {"id": started(fleet, "run", "--detach", "a[1-2]", "--", "sleep 600")}
    reply = retry(api, active)
    ok(fleet, "run", "cancel", active["id"])
    assert reply.status == 409 and b"still active" in reply.body


def test_retries_with_lost_and_deleted_agents():
    sets = [f"unreachable-after={SLOW}s", f"disconnect-grace={2 * SLOW}s"]
    with Cluster(nodes=1, agents=3, sets=sets) as cluster:
        api = Api(cluster, "n1")
        command = 'test "$NODELINK_AGENT_ID" = a3 && sleep 600'
        name = started(cluster, "run", "--detach", "--all", "--", command)
        cluster.wait_task(f"{name}-3", states=("running",))
        cluster.kill("a3")
        run = results(api, name)
        assert groups(run) == [("failed", ["a1", "a2"], 1, "none"),
                               ("unknown", ["a3"], None, "unknown")]
        ok(cluster, "agent", "delete", "a2", "--force")

        def hosts(query):
            reply = retry(api, run, f"dry-run=true{query}").json()
            return [(h["agent"], h["state"]) for h in reply["hosts"]]

        assert hosts("") == [("a1", "connected")]
        assert hosts("&unknown=true") == [("a1", "connected"), ("a3", "lost")]
        cluster.start("a3")


def test_a_retry_does_not_repeat_an_unknown_outcome(tmp_path):
    """If the only host without a success may have run the command, a retry starts nothing."""
    sets = [f"unreachable-after={SLOW}s", f"disconnect-grace={2 * SLOW}s"]
    with Cluster(nodes=1, agents=2, sets=sets) as cluster:
        api, evidence = Api(cluster, "n1"), Evidence(tmp_path)
        command = evidence.command("$NODELINK_AGENT_ID", f"{ONLY_A1} || sleep 600")
        name = started(cluster, "run", "--detach", "--all", "--", command)
        cluster.wait_task(f"{name}-2", states=("running",))
        wait_for("both commands", lambda: len(evidence.starts()) == 2)
        cluster.kill("a2")
        run = results(api, name)
        reply = retry(api, run)
        assert reply.status == 409, reply.body
        assert b"is unknown on 1 agent, and no other agent is left to retry" in reply.body
        assert b"unknown=true" in reply.body
        assert api.get(f"/v1/runs?retry_of={name}").json()["runs"] == []
        assert evidence.starts() == {"a1": 1, "a2": 1}
        cluster.start("a2")


# ---- health ---------------------------------------------------------------------


def test_health_is_that_of_nodelink_status():
    with Cluster(agents=0) as cluster:
        api = Api(cluster, "n3")

        def both(health):
            def agreed():
                views = [cluster.status(), api.get("/v1/status").json()]
                cli, web = ((v["health"], [n["state"] for n in v["nodes"]], v["web_url"])
                            for v in views)
                return cli == web and cli[0] == health and views[1]

            return wait_for(f"both report {health}", agreed)

        healthy = both("healthy")
        assert healthy["view"]["linearizable"] and healthy["warnings"] == []
        cluster.kill("n1")
        degraded = both("degraded")
        assert degraded["web_url"] == cluster.node("n2")["url"]
        assert any(text.startswith("n1 down") for text in degraded["warnings"])
        cluster.kill("n2")
        assert any("no quorum" in text for text in both("no-quorum")["warnings"])
        cluster.start("n1")
        cluster.start("n2")
        both("healthy")


def test_status_and_init_print_the_address_of_the_web_ui(fleet, api, tmp_path):
    url = fleet.node("n1")["url"]
    assert f"WEB UI {url}/\n" in fleet.nl("status").stdout
    status = api.get("/v1/status").json()
    assert (status["health"], status["web_url"]) == ("healthy", url)

    def init(name, *nodes):
        return subprocess.run(
            [BIN / "nodelinkd", "init", "--name", name, *(f"--node={n}" for n in nodes)],
            cwd=tmp_path, env={"HOME": str(tmp_path)}, capture_output=True, text=True, check=True,
        ).stdout

    assert "https://[::1]:3/\n" in init("one", "n1=127.0.0.1:1:2", "n2=[::1]:1:2:3")
    assert "web UI" not in init("two", "n1=127.0.0.1:1:2")
