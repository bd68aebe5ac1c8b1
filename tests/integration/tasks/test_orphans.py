"""What happens to running commands after an outage that is longer than disconnect-grace."""

import re
from concurrent.futures import ThreadPoolExecutor

import http_client
from harness import Cluster, Evidence, alive, wait_for

SETS = ["unreachable-after=1s", "disconnect-grace=4s", "leave-orphans=true"]


def ok(cluster, *args):
    result = cluster.nl(*args)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def late_result_of(cluster, run):
    return cluster.json("run", "show", run)["hosts"][0]["late_result"]


def test_commands_finish_after_a_long_outage():
    """P2, P3: the command continues unless it is unwanted, and its late result is shown."""
    with Cluster(nodes=1, agents=1, sets=SETS) as c:
        evidence, go = Evidence(c.dir), c.dir / "go"

        def command(key):
            return evidence.command(key, f"seq 3; while [ ! -e {go} ]; do sleep 0.5; done")

        def start_run(key, *options):
            args = ["run", "--all", "--detach", *options, "-o", "json", "--", command(key)]
            assert c.nl(*args).returncode == 0
            return next(r["id"] for r in c.json("run", "list") if r["cmd"] == command(key))

        def ended(key):
            wait_for(f"{key} has ended", lambda: not alive(evidence.pid(key)))

        kept, dropped = start_run("kept", "--lock", "db"), start_run("dropped")
        cancelled = c.submit("a1", command("cancelled"))
        again = ["--attempts", "2", "--wait-for-agent", "1h"]
        retried = c.submit("a1", command("retried"), options=again)
        for policy in ("forbid", "replace"):
            ok(c, "schedule", "add", policy, "a1", "--every", "24h", "--overlap", policy,
               "--", command(policy))
            ok(c, "schedule", "run-now", policy)
        wait_for("all have started", lambda: len(evidence.starts()) == 6)
        c.submit("a1", evidence.command("slow", "sleep 900"), options=["--timeout", "6s"])
        wait_for("the last has started", lambda: "slow" in evidence.starts())

        c.kill("a1")
        assert c.wait_task(cancelled)["reason"] == "agent disconnected"
        ok(c, "task", "cancel", cancelled)
        missed = miss_retry(c, kept)
        c.start("a1")
        wait_for("the orphan is known", lambda: late_result_of(c, kept) == "running")
        check_running_orphan_is_shown(c, f"{kept}-1")
        ok(c, "run", "cancel", dropped)
        for key in ("cancelled", "dropped", "retried", "slow"):
            ended(key)

        for refused in (["--retry-failed", kept, "--retry-unknown"],
                        ["--retry-failed", missed, "--retry-unknown"],
                        ["--all", "--lock", "db", "--", "true"]):
            result = c.nl("run", *refused)
            assert result.returncode != 0 and "still running on a1" in result.stderr, result.stderr

        check_running_orphan_is_guarded(c, f"{kept}-1")

        waiting = ok(c, "schedule", "run-now", "forbid")
        ok(c, "schedule", "run-now", "replace")
        ended("replace")
        wait_for("the replacement", lambda: evidence.starts()["replace"] == 2)
        assert evidence.starts()["forbid"] == 1 and alive(evidence.pid("forbid"))

        go.touch()
        wait_for("the late result", lambda: late_result_of(c, kept) == "succeeded")
        wait_for("the next run", lambda: c.json("run", "show", waiting)["state"] == "completed")
        assert c.wait_task(retried)["state"] == "completed"
        check_late_success_is_shown(c, kept)
        assert not c.task(f"{kept}-1")["still_running"]
        wait_for("the cancel's result", lambda: late_result_of(c, dropped) == "cancelled")
        for args in ([kept, "--retry-unknown"], [missed]):
            retry = c.nl("run", "--retry-failed", *args)
            assert retry.returncode == 0 and "succeeded late on a1" in retry.stderr, retry.stderr
        reply = http_client.Api(c, "n1").ask("POST", f"/v1/runs/{missed}/retry")
        assert reply.status == 409 and b"nothing to retry" in reply.body
        assert evidence.starts()["kept"] == 1
        rerun = c.nl("task", "rerun", f"{kept}-1")
        assert rerun.returncode == 0 and "succeeded late on a1" in rerun.stderr, rerun.stderr
        assert evidence.starts()["kept"] == 2


def test_an_orphan_whose_record_was_pruned_can_be_found_and_stopped():
    with Cluster(agents=1, sets=[*SETS, "retention-count=1"]) as c:
        evidence = Evidence(c.dir)
        keys = {c.submit("a1", evidence.command(key, "sleep 900")): key for key in ("one", "two")}
        wait_for("both have started", lambda: len(evidence.starts()) == 2)
        c.kill("a1")
        (pruned,) = wait_for("a pruned task", lambda: [
            task for task in keys if "no task" in c.nl("task", "show", task).stderr], every=0.5)
        c.start("a1")
        wait_for("the untracked task", lambda: pruned in c.nl("hold", "list").stdout)
        assert "1 running tasks are untracked: their records were pruned" in c.nl("status").stdout
        elsewhere = "n2" if c.owner("a1") == "n1" else "n1"
        ok(c, "task", "cancel", pruned, "--addr", c.addr(elsewhere))
        wait_for("its end", lambda: not alive(evidence.pid(keys[pruned])))


def miss_retry(c, run):
    """Returns a retry that never starts on the lost host, and so leaves the outcome unknown."""
    wait_for("the run has ended", lambda: c.json("run", "show", run)["state"] == "failed")
    missed = ok(c, "run", "--retry-failed", run, "--retry-unknown", "--wait-for-agent", "1s", "-d")
    wait_for("the retry has ended", lambda: c.json("run", "show", missed)["state"] == "failed")
    for each in (run, missed):
        result = c.nl("run", "--retry-failed", each, "-d")
        assert result.returncode != 0 and "--retry-unknown" in result.stderr, result.stderr
        reply = http_client.Api(c, "n1").ask("POST", f"/v1/runs/{each}/retry")
        assert reply.status == 409 and b"unknown=true" in reply.body
    return missed


def check_running_orphan_is_guarded(c, task):
    rerun = c.nl("task", "rerun", task, "-d")
    assert rerun.returncode == 125 and "or cancel the task" in rerun.stderr, rerun.stderr
    reply = http_client.Api(c, "n1").ask("POST", f"/v1/tasks/{task}/rerun")
    assert reply.status == 409 and b"still running" in reply.body
    # The orphans are "kept", "forbid" and "replace". The second attempt of "retried" may also run.
    assert int(re.search(r"(\d+) running tasks", ok(c, "agent", "pause", "a1"))[1]) >= 3
    ok(c, "agent", "resume", "a1")


def check_running_orphan_is_shown(c, task):
    wait_for("its output", lambda: ok(c, "logs", task).endswith("1\n2\n3"))
    assert ok(c, "logs", task, "--tail", "2") == "2\n3"
    assert http_client.Api(c, "n1").get(f"/v1/tasks/{task}/output").body.endswith(b"1\n2\n3\n")
    assert "the command is still running" in ok(c, "task", "show", task)
    assert c.task(task)["still_running"]


def check_late_success_is_shown(c, run):
    shown = ok(c, "run", "show", run)
    assert "unknown       1: a1 (late result: succeeded)" in shown
    assert c.json("run", "show", run)["state"] == "failed"
    assert "agent disconnected; late result: succeeded" in ok(c, "failures")

    api = http_client.Api(c, "n1")

    def get(path):
        return api.get(path).json()

    for rows in (c.json("failures"), get("/v1/failures")["failures"]):
        found = [(f["result"], f["late_result"]) for f in rows if f["id"] == run]
        assert found == [("unknown", "succeeded")]
    assert get(f"/v1/runs/{run}")["hosts"][0]["late_result"] == "succeeded"
    group = get(f"/v1/runs/{run}/results")["groups"][0]
    assert (group["state"], group["note"]) == ("unknown", "late result: succeeded")
    cursor = None
    for _ in range(2):  # also after a resume, because the reader may have only the unknown outcome
        with api.events(f"/v1/runs/{run}/events", cursor) as stream:
            cursor, data = [event[1:] for event in stream if event[0] == "hosts"][0]
        assert data["hosts"][0]["late_result"] == "succeeded"
    assert c.nl("run", "follow", run).returncode == 1


def test_the_result_table_shows_only_what_is_known() -> None:
    with Cluster(nodes=1, agents=1, sets=SETS) as c:
        assert re.search(r"a1 +failed +127 ", c.nl("run", "--all", "--", "exit 127").stderr)

        ok(c, "agent", "pause", "a1", "--reason", "repair")
        detached = c.nl("run", "--all", "--detach", "--wait-for-agent", "1h", "--", "true")
        task = detached.stdout.split()[1]
        assert c.task(task)["state"] == "pending"
        assert re.search(r"a1 +submitted ", detached.stderr), detached.stderr

        ok(c, "agent", "resume", "a1")
        evidence = Evidence(c.dir)
        with ThreadPoolExecutor() as pool:
            run = pool.submit(c.nl, "run", "--all", "--", evidence.command("lost", "sleep 900"))
            wait_for("the command", lambda: "lost" in evidence.starts())
            c.kill("a1")
            table = run.result().stderr
        assert re.search(r"a1 +unknown +127 ", table), table
