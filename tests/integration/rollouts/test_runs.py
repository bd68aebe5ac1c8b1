"""Runs on many agents: batches, stop conditions, and progress without a connected client."""

import contextlib
import json
import select
import signal

import pytest

from harness import BIN, SLOW, Cluster, new_id, wait_for
from proxy import Proxy
from run_helpers import Journal, OversizedNode, begin, show, states, wait_run

AGENTS = 8
FLEET = [f"a{n + 1}" for n in range(AGENTS)]
ALL = f"a[1-{AGENTS}]"
UNION = ("--no-warn", "wide-selector")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=AGENTS) as cluster:
        yield cluster


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path)


def test_batches_in_order(cluster, journal):
    command = journal.command("sleep 0.2; echo hi")
    done = cluster.nl("run", ALL, "--batch", "1,25%,100%", "--", command)
    assert done.returncode == 0, done.stderr
    assert sorted(done.stdout.splitlines()) == sorted(f"{a} | hi" for a in FLEET)
    begins, ends = journal.lines("begin"), journal.lines("end")
    batches = [FLEET[:1], FLEET[1:3], FLEET[3:]]
    for before, after in zip(batches, batches[1:]):
        assert max(ends[a] for a in before) < min(begins[a] for a in after)


def test_the_first_failure_stops_it(cluster, journal):
    fails = journal.command('[ "$NODELINK_AGENT_ID" != a2 ]')
    done = cluster.nl("run", "a[1-4]", "--batch", "1", "--stop-after", "1", "--", fails)
    assert done.returncode == 1
    assert journal.begun() == {"a1", "a2"}
    assert "stopped: it did not succeed on 1 of 4 agents" in done.stderr
    run = cluster.json("run", "list", "-n", "1")[0]["id"]
    assert states(cluster, run) == {
        "a1": "succeeded",
        "a2": "failed",
        "a3": "waiting",
        "a4": "waiting",
    }
    # A retry selects only agents that did not succeed, and defaults to the original command.
    journal.file.write_text("")
    again = cluster.nl("run", "--retry-failed", run, "--dry-run")
    assert again.stdout.split() == ["a2", "a3", "a4"]
    done = cluster.nl("run", "--retry-failed", run, "--", journal.command())
    assert done.returncode == 0, done.stderr
    assert journal.begun() == {"a2", "a3", "a4"}


def test_the_same_key_is_the_same_run(cluster, journal, tmp_path):
    """Repeating a command with the same key follows the existing run, although its secrets are
    sealed again. A different command with that key is refused."""
    (tmp_path / "pw").write_text("open sesame")
    args = ["run", "a[1-2]", "--idempotency-key", new_id("key"), "--batch", "1,100%",
            "--secret", f"pw={tmp_path / 'pw'}"]
    command = journal.command("cat $NODELINK_SECRETS/pw")
    for _ in range(2):
        done = cluster.nl(*args, "--", command)
        assert done.returncode == 0, done.stderr
        assert sorted(done.stdout.splitlines()) == [f"{a} | open sesame" for a in ("a1", "a2")]
    done = cluster.nl(*args, "-d", "-o", "json", "--", command)
    said = json.loads(done.stdout)
    assert (said["outcome"], said["existed"]) == ("submitted", True)
    assert show(cluster, said["run"])["state"] == "completed"
    assert journal.begun() == {"a1", "a2"}
    done = cluster.nl(*args, "--", journal.command("true"))
    assert done.returncode == 125 and f"run show {said['run']}" in done.stderr, done.stderr
    assert journal.begun() == {"a1", "a2"}


@pytest.mark.parametrize("command, check", [
    ("[ $NODELINK_AGENT_ID = a1 ]", "true"),
    ("true", "false"),
])
def test_a_key_is_taken_while_a_failed_run_outlives_its_tasks(journal, command, check):
    args = ["run", "a[1-2]", "--idempotency-key", "k", "--batch", "1", "--check", check,
            "--", journal.command(command)]
    with Cluster(nodes=1, agents=2, sets=["retention-time=3s"]) as cluster:
        run = json.loads(cluster.nl("run", "-d", "-o", "json", *args[1:]).stdout)["run"]
        assert cluster.nl("run", "follow", run).returncode == 1
        wait_for("its first task", lambda: cluster.nl("task", "show", f"{run}-1").returncode)
        begun = journal.begun()
        again = cluster.nl(*args)
        assert again.returncode == 1 and run in again.stderr, again.stderr
        assert "a1" in begun and journal.begun() == begun


def test_a_key_is_taken_while_a_failed_task_outlives_its_run():
    args = ["run", "a1", "--idempotency-key", "k", "--reboot-if", "false", "--", "true"]
    with Cluster(nodes=1, agents=1, sets=["retention-time=3s"]) as cluster:
        run = json.loads(cluster.nl("run", "-d", "-o", "json", *args[1:]).stdout)["run"]
        wait_for("the run is forgotten", lambda: "no run" in cluster.nl("run", "show", run).stderr)
        again = cluster.nl(*args)
        assert again.returncode == 125, again.stderr
        assert f"task {run}-1-if still exists" in again.stderr


def test_it_waits_for_a_word_and_can_be_cancelled(cluster, journal):
    run = begin(cluster, "a[1-3]", "--batch", "1", "--pause", "ask", journal=journal)
    wait_run(cluster, run, "paused")
    assert states(cluster, run) == {"a1": "succeeded", "a2": "waiting", "a3": "waiting"}
    assert cluster.nl("run", "resume", run).returncode == 0
    wait_for("the second", lambda: states(cluster, run)["a2"] == "succeeded")
    wait_run(cluster, run, "paused")
    assert cluster.nl("run", "cancel", run).returncode == 0
    wait_run(cluster, run, "cancelled")
    assert journal.begun() == {"a1", "a2"}
    late = cluster.nl("run", "resume", run)
    assert late.returncode == 1 and "already finished" in late.stderr


def test_a_check_between_batches(cluster, journal, tmp_path):
    sign = tmp_path / "sick"
    check = ["--check", f"! [ -e {sign} ]", "--check-on", "a8"]
    rest = f'[ "$NODELINK_AGENT_ID" != a2 ] || touch {sign}'
    run = begin(cluster, "a[1-3]", "--batch", "1", *check, rest=rest, journal=journal)
    wait_run(cluster, run, "stopped")
    assert journal.begun() == {"a1", "a2"}
    assert "the check after batch 2" in show(cluster, run)["reason"]


def test_a_rollout_that_restarts_the_agents(cluster, journal):
    """The task restarts its own agent, as a package upgrade does."""
    words = [f"{BIN}/nodelink local {verb} $NODELINK_AGENT_ID --dir {cluster.dir}"
             for verb in ("kill", "start")]
    before = {name: cluster.agent(name)["pid"] for name in FLEET}
    run = begin(cluster, ALL, "--batch", "1,100%", rest=" && ".join(words), journal=journal)
    wait_run(cluster, run, "completed")
    assert journal.begun() == set(FLEET)
    assert set(states(cluster, run).values()) == {"succeeded"}
    assert all(cluster.agent(name)["pid"] != before[name] for name in FLEET)
    cluster.wait_healthy()


def test_who_is_away_is_a_group_of_its_own(cluster, journal):
    """Disconnected agents are reported as not reached, separately from failures and successes."""
    for name in ("a9", "a10"):
        token = cluster.nl("agent", "token", "create", name)
        assert token.returncode == 0
    done = cluster.nl("run", "a[8-10]", "--batch", "3", "-o", "json", "--", journal.command())
    assert done.returncode == 1
    result = json.loads(done.stdout)
    assert {t["agent"]: t["outcome"] for t in result["tasks"]} == {
        "a8": "completed",
        "a9": "not_started",
        "a10": "not_started",
    }
    counts = show(cluster, result["run"])["agents"]
    assert (counts["succeeded"], counts["not_reached"], counts["failed"]) == (1, 2, 0)


def test_a_client_that_hangs_up_leaves_it(cluster, journal):
    args = ["run", "a[1-4]", "--batch", "1", "--", journal.command("sleep 0.3")]
    with contextlib.closing(cluster.spawn(*args).stdout):
        wait_for("it began", journal.begun)
        run = cluster.json("run", "list", "-n", "1")[0]["id"]
    wait_run(cluster, run, "completed")
    assert journal.begun() == set(FLEET[:4])
    follow = cluster.nl("run", "follow", run)
    assert follow.returncode == 0 and "4 of 4 succeeded" in follow.stderr


def test_ctrl_c_cancels_it(cluster, journal):
    process = cluster.spawn("run", "a[1-4]", "--batch", "1", "--", journal.command("sleep 60"))
    wait_for("it began", journal.begun)
    process.send_signal(signal.SIGTERM)
    process.communicate()
    assert process.returncode == 1
    run = cluster.json("run", "list", "-n", "1")[0]["id"]
    assert show(cluster, run)["state"] == "cancelled"
    assert journal.begun() == {"a1"}


@pytest.mark.parametrize("flags", [[], ["--detach"]])
def test_ctrl_c_before_the_cluster_has_answered(cluster, journal, flags):
    with Proxy(cluster.addr("n1")) as slow:
        # Slow, but fast enough for the TLS handshake to finish within the connect timeout.
        slow.rate = 2000
        process = cluster.spawn("run", "a[1-4]", "--batch", "1", "--addr", slow.address, *flags,
                                "--", journal.command("sleep 60"))
        wait_for("it began", journal.begun)
        process.send_signal(signal.SIGTERM)
        slow.rate = None
        said = process.communicate()[0].decode()
    run = cluster.json("run", "list", "-n", "1")[0]["id"]
    if flags and run in said:  # the node's reply arrived before the test's interrupt
        assert cluster.nl("run", "cancel", run).returncode == 0
    else:
        assert process.returncode == 1
    wait_run(cluster, run, "cancelled")
    assert journal.begun() == {"a1"}


def wait_for_message(client, text):
    wait_for(f"{text} on stderr", lambda: (
        select.select([client.stderr], [], [], 0)[0] and text in client.stderr.readline()))


def outcomes(result):
    return {task["agent"]: task["outcome"] for task in result["tasks"]
            if task["agent"] != OversizedNode.AGENT}


def test_the_client_continues_after_agents_that_cannot_start(cluster, journal):
    """If a run is too large for the cluster, the client submits the tasks itself."""
    key = ["--idempotency-key", new_id("key")]
    assert cluster.nl("run", "a1,a4", *key, "--", "true").returncode == 0
    assert cluster.nl("agent", "token", "create", "a11").returncode == 0
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        with OversizedNode(cluster) as node:
            done = cluster.nl("run", "a[1-3],a11,big=1", *UNION, *node.flags,
                              *key, "--parallel", "1",
                              "--wait-for-agent", "0", "--", journal.command())
        assert not cluster.open_work()  # no task waits to start later
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    assert done.returncode == 1 and "1 of 5 succeeded" in done.stderr, done.stderr
    assert "cannot take over this run because it is too large" in done.stderr
    rows = {line.split()[0]: line for line in done.stderr.splitlines() if line}
    for agent, cause in ("a1", "used for another request"), ("a2", "paused"), ("a11", "offline"):
        assert "not_started" in rows[agent] and cause in rows[agent], done.stderr
    assert journal.begun() == {"a3"}


@pytest.mark.parametrize("stalled", [{}, {"SubmitTask": 0}], ids=["following", "submitting"])
def test_ctrl_c_cancels_the_tasks_that_the_client_submitted(cluster, journal, stalled):
    with OversizedNode(cluster, stalled=stalled) as node:
        client = cluster.spawn("run", "a[1-4],big=1", *UNION, *node.flags,
                               "--parallel", "2", "-o", "json",
                               "--", journal.command("sleep 600"), bufsize=0)
        wait_for("two tasks run", lambda: len(journal.begun()) == 2)
        client.send_signal(signal.SIGINT)
        wait_for_message(client, b"cancelling")
        node.resume.set()
        result = json.loads(client.communicate(timeout=60 * SLOW)[0])
    assert client.returncode == 1 and result["run"] is None
    assert outcomes(result) == {
        "a1": "cancelled", "a2": "cancelled", "a3": "not_started", "a4": "not_started"}
    assert [cluster.task(t["id"])["state"] for t in result["tasks"][:2]] == ["cancelled"] * 2
    assert journal.begun() == {"a1", "a2"} and not cluster.open_work()


def test_the_client_reports_a_task_that_it_could_not_cancel(cluster, journal, tmp_path):
    command = journal.command(f"until [ -e {tmp_path}/gate ]; do sleep 0.05; done")
    with OversizedNode(cluster, missing=["CancelTask"]) as node:
        client = cluster.spawn("run", "a1,a2,big=1", *UNION, *node.flags,
                               "--parallel", "1", "-o", "json",
                               "--", command, bufsize=0)
        wait_for("the first task runs", journal.begun)
        client.send_signal(signal.SIGINT)
        wait_for_message(client, b"was not cancelled")
        (tmp_path / "gate").touch()
        result = json.loads(client.communicate(timeout=60 * SLOW)[0])
    assert client.returncode == 1
    assert outcomes(result) == {"a1": "completed", "a2": "not_started"}
    assert journal.begun() == {"a1"}


def test_it_goes_on_without_client_leader_and_owner(cluster, journal):
    """The client, the leader and an agent's node are killed during a rollout. Each host must still
    run the command once, in order."""
    client = cluster.spawn("run", ALL, "--batch", "1,2", "--", journal.command("sleep 0.5"))
    wait_for("the second batch", lambda: len(journal.begun()) >= 2)
    run = cluster.json("run", "list", "-n", "1")[0]["id"]
    client.kill()
    client.communicate()
    victims = [cluster.leader()]
    cluster.kill(victims[0])
    wait_for("it goes on", lambda: len(journal.begun()) >= 4)
    cluster.start(victims[0])
    cluster.wait_healthy()
    owner = cluster.owner(FLEET[-1])
    cluster.kill(owner)
    wait_run(cluster, run, "completed")
    begins, ends = journal.lines("begin"), journal.lines("end")
    assert set(begins) == set(FLEET) == journal.begun()
    for first in range(1, AGENTS - 2, 2):
        before, after = FLEET[first : first + 2], FLEET[first + 2 : first + 4]
        assert max(ends[a] for a in before) < min(begins[a] for a in after)
    cluster.start(owner)
    cluster.wait_healthy()
    cluster.verify()


def test_an_agent_that_is_called_as_a_command(cluster):
    run = cluster.nl("run", "list", "--", "true")
    assert run.returncode == 126 and "list" in run.stderr
    run = cluster.nl("run", "--agent", "list", "--", "true")
    assert run.returncode == 126 and "list" in run.stderr


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (["--batch", "0"], "--batch 0"),
        (["--batch", "1,x"], "--batch 1,x"),
        (["--pause", "1m"], "--batch is missing"),
        (["--batch", "1", "--pause", "soon"], "--pause soon"),
        (["--stop-after", "101%"], "--stop-after 101%"),
        (["--batch", "1", "--check-on", "a1"], "--check-on"),
        (["--verify-timeout", "1m"], "needs --verify"),
        (["--reboot-timeout", "1m"], "needs --reboot"),
    ],
)
def test_what_makes_no_sense_is_said(cluster, args, why):
    done = cluster.nl("run", "*", *args, "--", "true")
    assert done.returncode == 2 and why in done.stderr, done.stderr


def test_a_check_on_nobody_begins_nothing(cluster, journal):
    args = ["run", ALL, "--batch", "1", "--check", "true", "--check-on"]
    done = cluster.nl(*args, "a99", "--", journal.command())
    assert done.returncode == 126 and "no agent is called a99" in done.stderr, done.stderr
    assert journal.begun() == set()


def test_refused_everywhere_is_no_failure_of_some(cluster):
    args = ["run", "a1,a2", "--idempotency-key", new_id("key")]
    assert cluster.nl(*args, "--detach", "--", "true").returncode == 0
    done = cluster.nl(*args, "--", "false")
    assert done.returncode == 125 and "a different task" in done.stderr, done


@pytest.mark.parametrize("agents", ["a1", "a[1-2]"])
def test_a_hangup_cancels_nothing(cluster, journal, agents, tmp_path):
    waits = f"echo began; until test -e {tmp_path}/go; do sleep 0.05; done"
    process = cluster.spawn("run", agents, "--", journal.command(waits))
    assert b"began" in process.stdout.readline()
    process.send_signal(signal.SIGHUP)
    said = process.communicate()[1].decode()
    assert process.returncode == 129 and "hangup; it is still running" in said, said
    assert "cancelled" not in said and "Ctrl-C" not in said
    (tmp_path / "go").touch()
    wait_for("it ends", lambda: set(journal.lines("end")) == journal.begun())


# ---- care of hosts, looking back ----------------------------------------------------


def test_a_host_is_taken_out_for_maintenance(cluster, journal):
    pause = cluster.nl("agent", "pause", "a3", "--reason", "new disk")
    assert pause.returncode == 0 and "0 running tasks continue" in pause.stdout, pause.stderr
    done = cluster.nl("run", "a3", "--wait-for-agent", "0s", "--", journal.command())
    assert done.returncode == 126 and "a3 is paused (new disk); nothing was run" in done.stderr
    waits = cluster.submit("a3", journal.command(), options=["--wait-for-agent", "1h"])
    done = cluster.nl("run", "a[2-4]", "--", journal.command())
    assert done.returncode == 1 and "skipped: the agent is paused" in done.stderr
    assert journal.begun() == {"a2", "a4"}
    assert cluster.json("agent", "show", "a3")["paused"] == "new disk"
    assert cluster.task(waits)["state"] == "pending"
    assert cluster.nl("agent", "resume", "a3").stdout == "a3 is resumed\n"
    assert cluster.wait_task(waits)["state"] == "completed"


def test_looking_back(cluster, journal):
    word = new_id("word")
    for agent, code in (("a1", 0), ("a2", 3), ("a3", 4)):
        cluster.nl("run", agent, "--", f": {word}; " + journal.command(f"exit {code}"))

    def found(*args):
        return {t["agent"] for t in cluster.json("task", "list", "-c", word, *args)}

    assert found() == {"a1", "a2", "a3"}
    assert found("--exit", "3", "--exit", "4") == {"a2", "a3"}
    assert found("-s", "failed", "--since", "1h", "-a", "a3") == {"a3"}
    assert found("--since", "2000-01-01 00:00", "--until", "1h") == found("--by", "nobody") == set()
    failed = cluster.json("task", "list", "-c", word, "--exit", "3")[0]
    journal.file.write_text("")
    again = cluster.nl("task", "rerun", failed["id"])
    assert again.returncode == 3 and journal.begun() == {"a2"}
    run = cluster.nl("run", "a[1-2]", "-o", "json", "--", "true")
    run = json.loads(run.stdout)["run"]
    assert {t["agent"] for t in cluster.json("task", "list", "--run", run)} == {"a1", "a2"}


# ---- schedules --------------------------------------------------------------------


def test_a_schedule_fires_and_stops(cluster, journal):
    done = cluster.nl(
        "schedule", "add", "beat", "a[1-2]", "--every", "1s", "--overlap", "allow", "--", "true"
    )
    assert done.returncode == 0 and done.stdout.startswith("next 20"), done.stderr
    runs = wait_for(
        "three runs", lambda: (r := cluster.json("run", "list", "--schedule", "beat"))[2:] and r
    )
    assert len({r["id"] for r in runs}) == len(runs)
    assert cluster.nl("schedule", "pause", "beat").returncode == 0
    shown = cluster.json("schedule", "show", "beat")
    assert shown["paused"] and shown["next_ms"] == 0 and shown["last_run"].startswith("beat-")
    now = cluster.nl("schedule", "run-now", "beat").stdout.strip()
    wait_run(cluster, now, "completed")
    assert cluster.nl("schedule", "remove", "beat").returncode == 0
    assert cluster.json("schedule", "list") == []


def test_times_are_shown_before_they_count(cluster):
    line = ["--cron", "30 2 * * *", "--timezone", "Europe/Berlin"]
    done = cluster.nl("schedule", "add", "x", "--all", *line, "--dry-run", "--", "true")
    assert done.returncode == 0 and len(done.stdout.splitlines()) == 5
    assert cluster.json("schedule", "list") == []


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (["--all", "--cron", "0 0 30 2 *"], "never comes"),
        (["--all", "--cron", "61 * * * *"], "not a valid minute"),
        (["--all", "--cron", "@daily", "--timezone", "Mars"], "no time zone 'Mars'"),
        (["!a1", "--cron", "@daily"], "only excludes agents"),
        (["--cron", "@daily"], "on which agents"),
        (["--all"], "give exactly one of --cron"),
    ],
)
def test_a_schedule_that_makes_no_sense(cluster, args, why):
    done = cluster.nl("schedule", "add", "x", *args, "--", "true")
    assert done.returncode != 0 and why in done.stderr, done.stderr


def test_once(cluster, tmp_path):
    """A schedule with --at fires once at the given time."""
    add = ["schedule", "set", "once", "a1", "--at"]
    done = cluster.nl(*add, "2020-01-01T00:00:00Z", "--", "true")
    assert done.returncode != 0 and "in the past" in done.stderr, done.stderr
    assert cluster.nl(*add, "1s", "--every", "1s", "--", "true").returncode == 2
    cluster.schedule_soon("once", "a1", "--", f"echo x >> {tmp_path}/beats")
    wait_for("it has run", (tmp_path / "beats").exists)
    seen, = (s for s in cluster.json("schedule", "list") if s["name"] == "once")
    assert seen["next_ms"] == 0 and seen["at_ms"] == seen["last_ms"], seen
    assert len(cluster.json("run", "list", "--schedule", "once", "-n", "0")) == 1
    assert cluster.nl("schedule", "remove", "once").returncode == 0


def test_each_time_fires_once_whoever_leads(cluster, tmp_path):
    """Each scheduled time fires exactly once, although the leader is killed repeatedly. The
    commands record each start in a file."""
    journal = tmp_path / "beats"
    journal.touch()
    add = ["schedule", "set", "tick", "a1", "--every", "1s", "--overlap", "allow"]
    say = f"echo $NODELINK_TASK_ID >> {journal}"
    assert cluster.nl(*add, "--missed", "all", "--", say).returncode == 0
    for _ in range(2):
        leader = cluster.leader()
        begun = len(journal.read_text().split())
        cluster.kill(leader)
        wait_for("it goes on", lambda: len(journal.read_text().split()) > begun + 2)
        cluster.start(leader)
        cluster.wait_healthy()
    assert cluster.nl("schedule", "pause", "tick").returncode == 0
    runs = cluster.json("run", "list", "--schedule", "tick", "-n", "0")
    wait_for("all have run", lambda: len(journal.read_text().split()) >= len(runs))
    beats = journal.read_text().split()
    assert sorted(beats) == sorted(f"{r['id']}-1" for r in runs)
    times = sorted(r["id"].removeprefix("tick-") for r in runs)
    assert len(set(times)) == len(times)
    cluster.nl("schedule", "remove", "tick")
