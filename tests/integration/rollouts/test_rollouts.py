"""Rollouts combined with paused agents, retries, lost quorum, pruning, deadlines and reboots."""

import json
import os
import signal
import subprocess

import pytest

from harness import BIN, SLOW, Cluster, new_id, wait_for, with_enough_time
from http_client import Api
from reboots import boot, power_off
from run_helpers import Journal, begin, read_until, run, show, states, until, wait_run

FLEET = ["a1", "a2", "a3", "a4"]


@pytest.fixture(scope="module")
def fleet():
    with Cluster(nodes=1, agents=len(FLEET)) as cluster:
        yield cluster


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path)


@pytest.fixture
def pause(fleet):
    paused = []

    def pause_agent(agent):
        paused.append(agent)
        assert fleet.nl("agent", "pause", agent).returncode == 0

    yield pause_agent
    for agent in paused:
        fleet.nl("agent", "resume", agent)


# ---- one engine -------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["secret", "key", "no-wait"])
def test_a_run_continues_when_its_client_is_killed(fleet, journal, tmp_path, kind):
    secret, go = tmp_path / "secret", tmp_path / "go"
    secret.write_text("value")
    flags, rest = {
        "secret": (["--secret", f"k={secret}"], 'grep -q value "$NODELINK_SECRETS/k"'),
        "key": (["--idempotency-key", new_id()], "true"),
        "no-wait": (["--wait-for-agent", "0s"], "true"),
    }[kind]
    command = journal.command(f"{until(go)}; {rest}")
    client = fleet.spawn("run", "--all", "--parallel", "1", *flags, "--", command)
    wait_for("the first host", journal.begun)
    client.kill()
    client.communicate()
    assert journal.begun() == {"a1"}
    go.touch()
    wait_run(fleet, fleet.json("run", "list")[0]["id"], "completed")
    assert journal.begun() == set(FLEET)


def test_a_key_names_the_task_on_each_agent_across_runs(fleet, journal, tmp_path):
    go = tmp_path / "go"
    args = ["--idempotency-key", new_id(), "--", journal.command(until(go))]
    first = fleet.nl("run", "a1", "--detach", *args).stdout.strip()
    listed = fleet.nl("run", "a[1-2]", "--detach", *args).stdout.splitlines()
    assert listed[0] == f"a1 {first}" and len(listed) == 2
    go.touch()
    code, _, tasks = run(fleet, "--all", *args)
    assert code == 0 and tasks["a1"]["id"] == first
    assert fleet.nl("run", "a4", *args).returncode == 0
    assert journal.begun() == set(FLEET)  # each agent started exactly once
    code, _, tasks = run(fleet, "a[1-2]", *args[:-1], "echo other")
    assert code == 125 and "already has this id or key" in tasks["a1"]["note"]


def test_a_detached_run_queues_for_a_paused_agent(fleet, journal, pause):
    pause("a1")
    done = fleet.nl("run", "a[1-2]", "--detach", "--wait-for-agent", "1h", "--", journal.command())
    tasks = dict(line.split() for line in done.stdout.splitlines())
    assert done.returncode == 0 and fleet.task(tasks["a1"])["state"] == "pending"
    assert fleet.nl("agent", "resume", "a1").returncode == 0
    assert [fleet.wait_task(task)["state"] for task in tasks.values()] == ["completed"] * 2


def test_secrets_for_more_agents_than_one_group(tmp_path):
    """The client encrypts secrets separately for each group of agents. Two agents in different
    groups fail at first, and are retried without supplying the secret again."""
    secret, fixed = tmp_path / "secret", tmp_path / "fixed"
    secret.write_text("value")
    command = ('grep -q value "$NODELINK_SECRETS/k" && '
               f"case $NODELINK_AGENT_ID in a7|a101) [ -e {fixed} ];; esac")
    with Cluster(nodes=1, agents=101) as cluster:
        # --batch-by orders the hosts by rack, so a91 to a101 move to the front. Each host must
        # still get the secret that was encrypted for it.
        cluster.nl("agent", "label", "a[1-90]", "rack=2")
        cluster.nl("agent", "label", "a[91-101]", "rack=1")
        _, first, _ = run(cluster, "--all", "--secret", f"k={secret}", "--batch-by", "rack",
                          "--verify", 'grep -q value "$NODELINK_SECRETS/k"', "--stop-after", "100%",
                          "--", command)
        assert first["succeeded"] == 99
        fixed.touch()
        code, _, tasks = run(cluster, "--retry-failed", first["run"])
        assert code == 0 and set(tasks) == {"a7", "a101"}


# ---- canaries ---------------------------------------------------------------------------------


def test_a_paused_agent_is_no_canary(fleet, journal, pause):
    pause("a1")
    done = fleet.nl("run", "--all", "--batch", "1,100%", "--stop-after", "1", "--",
                    journal.command("false"))
    assert done.returncode == 1 and journal.begun() == {"a2"}


def test_a_cancelled_canary_stops_the_rollout(fleet, journal):
    rollout = begin(fleet, "--all", "--batch", "1,100%", "--stop-after", "1", rest="sleep 600",
                    journal=journal)
    wait_for("the canary", journal.begun)
    assert fleet.nl("task", "cancel", f"{rollout}-1").returncode == 0
    wait_run(fleet, rollout, "stopped")
    assert journal.begun() == {"a1"}


def test_failures_never_widen_a_rollout(fleet, journal):
    command = journal.command('[ "$NODELINK_AGENT_ID" != a1 ]')
    _, report, _ = run(fleet, "--all", "--batch", "1,100%", "--", command)
    begins, ends = journal.lines("begin"), journal.lines("end")
    assert ends["a1"] < begins["a2"] and ends["a2"] < min(begins["a3"], begins["a4"])
    assert show(fleet, report["run"])["batch"] == 3


# ---- retries ----------------------------------------------------------------------------------


def test_a_retry_keeps_the_settings(fleet, journal, tmp_path):
    settings = ["--batch", "1", "--stop-after", "1", "--cwd", tmp_path, "-e", "A=1", "-e", "B=2"]
    _, first, _ = run(fleet, "--all", *settings, "--timeout", "1h", "--", "false")
    again = fleet.nl("run", "--retry-failed", first["run"], "-e", "B=3", "--",
                     journal.command("echo $PWD $A $B; false"))
    assert again.returncode == 1 and again.stdout == f"a1 | {tmp_path} 1 3\n"
    assert journal.begun() == {"a1"}
    plan = [" ".join(line.split()) for line in again.stderr.splitlines()]
    for line in ("agents a[1-4]", "batches 1", "stop after 1", "timeout 1h00m"):
        assert line in plan, again.stderr
    _, _, tasks = run(fleet, "--retry-failed", first["run"], "--stop-after", "2")
    outcomes = [tasks[agent]["outcome"] for agent in FLEET]
    assert outcomes == ["failed", "failed", "not_started", "not_started"]


@pytest.mark.skipif(os.geteuid() != 0, reason="running as another user needs root")
def test_a_corrected_command_runs_as_the_same_user():
    with Cluster(nodes=1, agents=2, agent_sets=["task-users=nobody"]) as cluster:
        _, first, _ = run(cluster, "--all", "--as", "nobody", "--cwd", "/", "--", "false")
        again = cluster.nl("run", "--retry-failed", first["run"], "--no-prefix", "--", "id -un")
        assert again.stdout == "nobody\nnobody\n", again.stderr


# ---- time limits ------------------------------------------------------------------------------


def test_a_check_has_a_time_limit(fleet, journal):
    rollout = begin(fleet, "--all", "--batch", "1", "--check", "sleep 600", "--check-timeout", "1s",
                    journal=journal)
    wait_run(fleet, rollout, "stopped")
    assert journal.begun() == {"a1"}


def test_a_check_on_a_paused_agent_stops_the_rollout(fleet, journal, pause):
    pause("a4")
    rollout = begin(fleet, "a[1-2]", "--batch", "1", "--check", "true", "--check-on", "a4",
                    journal=journal)
    wait_run(fleet, rollout, "stopped")
    assert "paused" in show(fleet, rollout)["reason"] and journal.begun() == {"a1"}


def test_a_deadline_applies_to_the_whole_run(fleet, journal):
    rollout = begin(fleet, "a[1-2]", "--batch", "1", "--pause", "2s", "--start-by", "2s",
                    journal=journal)
    wait_run(fleet, rollout, "stopped")
    assert "deadline" in show(fleet, rollout)["reason"] and "a2" not in journal.begun()


# ---- verify and reboot ------------------------------------------------------------------------


def test_a_host_is_done_when_it_is_verified(fleet, journal, tmp_path):
    tried, healthy = tmp_path / "tried", tmp_path / "healthy"
    verify = f"echo >> {tried}; [ -e {healthy} ]"
    client = fleet.spawn("run", "a[1-2]", "--batch", "1", "--verify", verify, "--",
                         journal.command())
    wait_for("a second attempt", lambda: tried.exists() and len(tried.read_text()) > 1)
    assert journal.begun() == {"a1"}
    healthy.touch()
    assert client.wait(60) == 0 and journal.begun() == {"a1", "a2"}


def test_the_last_host_is_verified_too(fleet):
    def verify(limit):
        flags = ["--verify", "echo port closed; false", "--verify-timeout", limit]
        code, report, tasks = run(fleet, "a1", *flags, "--", "true")
        return code, report, tasks, fleet.nl("logs", f"{report['run']}-1-verify").stdout

    # The time limit can stop the last attempt before it has printed anything.
    code, report, tasks, output = with_enough_time(verify, lambda result: result[-1], seconds=4)
    assert output == "port closed\n"
    assert code == 1 and tasks["a1"]["outcome"] == "failed"
    assert f"task {report['run']}-1-verify" in tasks["a1"]["note"]
    assert states(fleet, report["run"]) == {"a1": "failed"}
    assert fleet.nl("run", "follow", report["run"]).returncode == 1


def test_a_rolling_reboot(journal, tmp_path):
    """On a1 the command exits before the reboot. On a2 the reboot terminates the command."""
    with Cluster(nodes=1, agents=3) as cluster:
        command = journal.command(f'[ "$NODELINK_AGENT_ID" = a1 ] || {until(tmp_path / "end")}')
        client = cluster.spawn("run", "a[1-2]", "--reboot", "--verify", "true", "--", command)
        read_until(client, "a1: waiting for the host to reboot")
        rollout = cluster.json("run", "list")[0]["id"]
        power_off(cluster, "a1")
        cluster.start("a1")  # the agent restarted, but the host did not
        cluster.wait_healthy()
        assert cluster.task(f"{rollout}-1-boot")["state"] == "pending"
        assert journal.begun() == {"a1"}
        power_off(cluster, "a1")
        boot(cluster, "a1")
        cluster.wait_task(f"{rollout}-1-verify")
        wait_for("a2 is next", lambda: "a2" in journal.begun())
        os.kill(cluster.agent("a2")["pid"], signal.SIGPWR)
        assert cluster.wait_task(f"{rollout}-2")["reason"] == "the host shut down"
        cluster.local("kill", "a2")  # it may have exited already
        boot(cluster, "a2")
        assert client.wait(60) == 0
        (tmp_path / "end").touch()
        assert states(cluster, rollout) == {"a1": "succeeded", "a2": "succeeded"}
        lines = cluster.json("audit")
        assert any(f"{rollout}-1-verify" in json.dumps(line) for line in lines)


def test_a_crash_stops_a_rolling_reboot(journal, tmp_path):
    with Cluster(nodes=1, agents=2) as cluster:
        command = journal.command(until(tmp_path / "end"))
        client = cluster.spawn("run", "--all", "--reboot", "-o", "json", "--", command)
        wait_for("a1 has begun", journal.begun)
        power_off(cluster, "a1")
        boot(cluster, "a1")
        report = json.loads(client.communicate(timeout=60 * SLOW)[0])
        assert (client.returncode, journal.begun()) == (1, {"a1"})
        assert states(cluster, report["run"]) == {"a1": "unknown", "a2": "waiting"}
        cause = report["tasks"][0]["reason"]
        assert cause.startswith("the host rebooted without an orderly shutdown")
        groups = Api(cluster, "n1").get(f"/v1/runs/{report['run']}/results").json()["groups"]
        assert ("unknown", cause) in [(group["state"], group["reason"]) for group in groups]


def test_a_host_that_stays_down_stops_a_rolling_reboot(fleet, journal):
    code, _, tasks = run(fleet, "--all", "--reboot", "--reboot-timeout", "1s", "--",
                         journal.command())
    assert code == 1 and "did not come back" in tasks["a1"]["note"]
    assert journal.begun() == {"a1"}


# ---- the client -------------------------------------------------------------------------------


def test_an_interrupt_without_quorum_is_repeated(journal):
    with Cluster(agents=2) as cluster:
        client = cluster.spawn("run", "--all", "--batch", "1", "--patience", "5m", "--",
                               journal.command("echo began; sleep 600"))
        assert b"began" in client.stdout.readline()  # the client knows that the run exists
        cluster.kill("n2")
        cluster.kill("n3")
        client.send_signal(signal.SIGTERM)
        read_until(client, "is not cancelled yet")
        cluster.start("n2")
        assert client.wait(60 * SLOW) != 0
        wait_run(cluster, cluster.json("run", "list")[0]["id"], "cancelled")
        assert journal.begun() == {"a1"}


def test_a_follower_gives_up_and_reports_the_rest_as_unknown(journal):
    with Cluster(nodes=1, agents=2) as cluster:
        client = cluster.spawn("run", "--all", "--batch", "1", "--pause", "ask", "--patience", "3s",
                               "--", journal.command())
        read_until(client, "is paused in batch 1")
        cluster.kill("n1")
        said = read_until(client, "1 of 2 succeeded")
        assert client.wait(60) == 127
        assert "cannot follow run" in said and ["a2", "unknown"] in [
            line.split()[:2] for line in said.splitlines()
        ]


def test_a_follower_exits_when_its_token_is_revoked(fleet, journal):
    assert fleet.nl("user", "add", "olga", "--role", "operator").returncode == 0
    token = fleet.json("token", "create", "--user", "olga")
    rollout = begin(fleet, "--all", "--batch", "1", "--pause", "ask", journal=journal)
    client = subprocess.Popen([BIN / "nodelink", "run", "follow", rollout],
                              env=fleet.env | {"NODELINK_TOKEN": token["token"]},
                              stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    read_until(client, "is paused in batch 1")
    assert fleet.nl("token", "revoke", token["id"]).returncode == 0
    assert client.wait(20) == 127
    assert fleet.nl("run", "cancel", rollout).returncode == 0


def test_following_a_run_whose_tasks_were_pruned():
    with Cluster(nodes=1, agents=2, sets=["retention-count=10"]) as cluster:
        _, report, _ = run(cluster, "--all", "--", "true")
        cluster.nl("bench", "task", "--agent", "a1", "--count", "30", "--warmup", "0", "--", "true")
        wait_for("they are pruned",
                 lambda: cluster.nl("task", "show", f"{report['run']}-2").returncode != 0)
        followed = cluster.nl("run", "follow", report["run"])
        assert followed.returncode == 1 and "its output is incomplete" in followed.stderr
        assert "pruned" in followed.stderr


# ---- what failed ------------------------------------------------------------------------------


def test_one_command_lists_what_failed():
    with Cluster(nodes=1, agents=2) as cluster:
        assert cluster.nl("agent", "token", "create", "ghost").returncode == 0
        _, good, _ = run(cluster, "a[1-2]", "--", "true")
        assert cluster.json("failures") == []
        cluster.schedule_soon("typo", "role=wbe", "--", "true")
        _, bad, _ = run(cluster, "a1,a2,ghost", "--timeout", f"{SLOW}s", "--",
                        '[ "$NODELINK_AGENT_ID" = a2 ] && sleep 600')
        single = cluster.submit("a1", "exit 7")
        cluster.wait_task(single)
        rows = wait_for("the schedule", lambda: len(r := cluster.json("failures")) == 5 and r)
        assert {(row["id"], row["agents"], row["result"]) for row in rows} == {
            (bad["run"], "a1", "failed"),
            (bad["run"], "a2", "timed_out"),
            (bad["run"], "ghost", "not_reached"),
            (single, "a1", "failed"),
            ("typo", "role=wbe", "failing"),
        }
        assert cluster.json("failures", "--since", "2099-01-01T00:00:00Z") == []
        assert "in the future" in cluster.nl("failures", "--since", "2099-01-01T00:00:00Z").stderr

        def listed(*flags):
            return [entry["id"] for entry in cluster.json("run", "list", *flags)]

        assert listed("--state", "failed", "--since", "1h") == [bad["run"]]
        assert listed("--state", "completed") == [good["run"]]
        assert listed("--since", "2099-01-01T00:00:00Z") == []
