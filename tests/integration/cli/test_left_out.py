"""Lists, tables, JSON output and notifications report what they cut or leave out."""

import json
import re

import pytest

from fake_agents import new_token
from harness import DISTANT_CRON, DISTANT_MONTH, Cluster, stubs, wait_for
from http_client import Api
from webhooks import Receiver

C, M = stubs()["control"], stubs()["command"]
TASKS, AGENTS, RUNS, NAMED = 1001, 1001, 1001, 101  # more than any page or default limit

# Lists with --limit, and their default. 0 shows all.
LIMITED = {"task list": 100, "run list": 50, "notify history": 50, "audit": 1000, "agent list": 0}
# Lists without a limit, and the least number of entries that the fixture creates for each.
COMPLETE = {"failures": RUNS, "schedule list": NAMED, "job list": NAMED, "group list": NAMED,
            "role list": NAMED, "user list": NAMED, "token list": NAMED, "role mappings": NAMED,
            "agent join-token list": NAMED, "notify list": 1, "node list": 1}
# Lists that this file does not fill.
NOT_FILLED = {
    "session list": "uses the pages of task list, without a limit",
    "hold list": "needs a restored cluster; it prints a note beyond 10,000 entries",
    "unfinished list": "prints a note beyond 10,000 entries",
    "group show": "uses the pages of agent list, without a limit",
    "local status": "prints a local file",
    "cluster list": "prints a local file",
    "docker ps": "prints the whole reply of the engine",
    "docker images": "prints the whole reply of the engine",
}
LONG = "€" * 150  # three bytes and one column each


def do(cluster, *args, code=0, **options):
    done = cluster.nl(*args, **options)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def call_all(control, method, requests):
    for start in range(0, len(requests), 50):
        for future in [control.ask(method, r, timeout=60) for r in requests[start:start + 50]]:
            future.result()


def failing_run(name, targets=()):
    """The run fails at once and starts no process, because its agent is not connected."""
    plan = M.RunPlan(spec=M.TaskSpec(cmd=name), agents=["away-0"], no_wait=True)
    if targets:
        plan.notify.targets.extend(targets)
    return C.CreateRunRequest(run_id=name, plan=plan)


def named_objects():
    names = [f"x{i}" for i in range(NAMED)]
    return {
        "groups": [{"name": n, "selection": "a1"} for n in names],
        "jobs": [{"name": n, "cmd": "true"} for n in names],
        "roles": [{"name": n, "verbs": ["view"]} for n in names],
        "users": [{"name": n, "roles": ["viewer"]} for n in names],
        "mappings": [{"name": n, "roles": ["viewer"]} for n in names],
        "schedules": [{"name": n, "cron": DISTANT_CRON, "selection": "a1", "paused": True,
                       "spec": {"cmd": "true"}} for n in names],
    }


@pytest.fixture(scope="module")
def full():
    with Cluster(nodes=1, agents=3) as c, Receiver() as receiver:
        control = c.control("n1")
        call_all(control, "CreateAgentToken",
                 [C.CreateAgentTokenRequest(agent_id=f"away-{i}") for i in range(AGENTS)])
        do(c, "apply", "-f", "-", input=json.dumps(named_objects()))
        receiver.answers(503)  # a target keeps only 20 delivered messages
        add_target(c, "down", "webhook", receiver)
        call_all(control, "CreateExtendedRun",
                 [failing_run(f"r{i}", ["down"] if i < NAMED else []) for i in range(RUNS)])
        spec = M.TaskSpec(agent_id="away-1", cmd="true", wait_for_agent_ms=600_000)
        ids = [f"t{i}" for i in range(TASKS)]
        call_all(control, "SubmitTask", [C.SubmitTaskRequest(task_id=i, spec=spec) for i in ids])
        call_all(control, "CancelTask", [C.CancelTaskRequest(task_id=i) for i in ids])
        call_all(control, "CreateJoinToken", [C.CreateJoinTokenRequest()] * NAMED)
        call_all(control, "CreateUserToken",
                 [stubs()["access"].CreateUserTokenRequest(user=f"x{i}") for i in range(NAMED)])
        yield c


def add_target(cluster, name, kind, receiver, *flags):
    key = cluster.dir / f"{name}.key"
    key.write_text(receiver.key)
    signed = ["--key-file", key] if kind == "webhook" else []
    do(cluster, "notify", "add", name, "--kind", kind, "--url-file", "-", *signed, *flags,
       input=receiver.url)


def test_every_list_command_is_classified(full):
    sections = re.findall(r"^### nodelink (.*)\n((?:(?!#{2,3} ).*\n)*)", do(full, "manual").stdout,
                          re.M)
    limits = {name: int(found[1]) for name, text in sections
              if (found := re.search(r"--limit N`.*\(default: (\d+)\)", text))}
    lists = {name for name, text in sections
             if name.endswith(" list") or "--limit N`" in text or re.search(r"^List ", text, re.M)}
    assert limits == LIMITED
    assert lists == {*LIMITED, *COMPLETE, *NOT_FILLED}


@pytest.mark.parametrize("command", COMPLETE)
def test_a_list_without_a_limit_shows_everything(full, command):
    done = do(full, *command.split(), "-o", "json")
    assert len(json.loads(done.stdout)) >= COMPLETE[command] and done.stderr == ""


@pytest.mark.parametrize("command", LIMITED)
def test_a_cut_list_prints_a_note(full, command):
    limit = LIMITED[command] or 7
    args = command.split() + ([] if LIMITED[command] else ["--limit", limit])
    table, as_json = do(full, *args), do(full, *args, "-o", "json")
    assert len(table.stdout.splitlines()) - 1 == len(json.loads(as_json.stdout)) == limit
    assert "--limit" in table.stderr
    assert "--limit" in json.loads(as_json.stderr)["note"]


@pytest.mark.parametrize("args, count", [
    (["task", "list", "--agent", "away-1"], TASKS),
    (["task", "list", "--agent", "away-[1-2]"], TASKS),  # the client filters
    (["run", "list", "--state", "failed"], RUNS),
    (["agent", "list"], AGENTS + 3),
    (["agent", "list", "away-*"], AGENTS),
    (["notify", "history", "down"], NAMED),
])
def test_the_note_appears_only_if_more_entries_exist(full, args, count):
    for limit in (count - 1, count) if args[0] == "notify" else (count - 1, count, 0):
        done = do(full, *args, "--limit", limit)
        assert len(done.stdout.splitlines()) - 1 == (limit or count)
        assert ("nodelink: note: " in done.stderr) == (limit == count - 1), done.stderr


@pytest.mark.parametrize("name", ["tasks", "runs", "agents", "failures", "audit", "notifications"])
def test_a_cut_http_list_tells_that_there_is_more(full, name):
    page = Api(full, "n1").get(f"/v1/{name}").json()
    assert page["total"] > len(page[name]) if name == "notifications" else page["next_page"]


def test_apply_tells_that_it_stopped_looking_for_errors(full):
    users = [{"name": f"y{i}", "roles": ["nosuch"]} for i in range(NAMED)]
    done = do(full, "apply", "-f", "-", input=json.dumps({"users": users}), code=2)
    assert "validation stopped after 100 errors" in done.stderr


def test_a_table_marks_each_cut_cell(full):
    do(full, "group", "set", "long", ",".join(f"away-{i}" for i in range(30)))
    do(full, "role", "add", "long", "--verb", "run", "--", "echo", LONG, LONG, LONG)
    minutes = ",".join(map(str, range(60)))
    do(full, "schedule", "add", "long", "a1", "--cron", f"{minutes} 0 1 {DISTANT_MONTH} *",
       "--", "true")
    do(full, "run", "a1", "--task-id", "long", "--", f": {LONG}")
    for kind in ("group", "role", "schedule", "task"):
        assert re.search(r"^long .*[,\d€]\.\.\.", do(full, kind, "list").stdout, re.M), kind


def test_messages_are_cut_between_characters(full):
    yaml = do(full, "apply", "-f", "-", input=f"groups: [{{name: g, {LONG}: 1}}]", code=2).stderr
    assert f"'{LONG[:21]}'" in yaml
    reply = Api(full, "n1").ask("POST", "/v1/tasks", {LONG: 1})
    assert f"'{LONG[:21]}'" in reply.json()["error"]["message"]
    selector = do(full, "group", "set", "g", f"a1,{LONG}", code=1).stderr
    assert "€'" in selector and "€?" not in selector


@pytest.mark.parametrize("agents", ["a1", "a[1-2]"])
def test_json_output_that_is_cut_is_not_complete(full, agents):
    command = "yes €€ | tr -d '\\n' | head -c 1200000"
    result = json.loads(do(full, "run", agents, "-o", "json", "--", command, code=1).stdout)
    for task in result.get("tasks", [result]):
        assert task["outcome"] == "incomplete"
        assert task["stdout"] == "€" * ((1 << 20) // 3)
        assert (task["stdout_truncated"], task["output_complete"]) == (True, False)


def test_output_dir_renames_the_earlier_files_of_a_host_that_did_not_run(full, tmp_path):
    new_token(full, "a4")
    for name in ("a1", "a2", "a3@stderr", "a4", "a4@partial", "other"):
        (tmp_path / name).write_text("old")
    do(full, "run", "a1,a4", "--output-dir", tmp_path, "--", "echo new", code=1)
    do(full, "run", "a[1-3]", "--batch", 1, "--stop-after", 1, "--output-dir", tmp_path, "--",
       "echo new; false", code=1)
    assert {p.name: p.read_text() for p in tmp_path.iterdir()} == {
        "a1": "new\n", "other": "old", "a2@previous": "old", "a3@stderr@previous": "old",
        "a4@previous": "old", "a4@partial@previous": "old"}


def test_a_stopped_rollout_reports_the_hosts_that_never_started(full, tmp_path):
    stopped, texts = ". Stopped early: 2 hosts were never started", tmp_path / "texts"
    do(full, "job", "set", "tell", "--", f'echo "$NODELINK_EVENT_TEXT" >>{texts}')
    do(full, "notify", "add", "job", "--kind", "job", "--job", "tell", "--on", "a1")
    with Receiver() as hook, Receiver() as slack:
        add_target(full, "hook", "webhook", hook)
        add_target(full, "slack", "slack", slack)
        for stop_after in (1, 3):
            do(full, "run", "a[1-3]", "--batch", 1, "--stop-after", stop_after, "--notify", "hook",
               "--notify", "slack", "--notify", "job", "--", "false", code=1)
        early, finished = [event["data"] for event in hook.wait(2)]
        wait_for("Slack", lambda: len(slack.requests) == 2)
    assert early["not_started"] == 2 and "not_started" not in finished
    assert early["text"].endswith(f"failed on 1 of 3 agents (a1: exit code 1){stopped}")
    assert [stopped in r.json["text"] for r in slack.requests] == [True, False]
    wanted = [early["text"], finished["text"]]
    wait_for("the job", lambda: texts.exists() and texts.read_text().splitlines() == wanted)


def test_a_combined_slack_message_counts_what_it_covers(full):
    def texts():
        return [n["text"] for n in full.json("notify", "history", "chat")]

    with Receiver() as slack:
        add_target(full, "chat", "slack", slack, "--group-wait", "1h")
        control = full.control("n1")
        call_all(control, "CreateExtendedRun", [failing_run(f"s{i}", ["chat"]) for i in range(7)])
        for name in ("stop1", "stop2"):
            request = failing_run(name, ["chat"])
            request.plan.MergeFrom(M.RunPlan(agents=["a1", "a2"], batches=[1], failures_max=1))
            control.CreateExtendedRun(request)
        wait_for("the stopped rollouts", lambda: re.fullmatch(
            r"2 rollouts failed: stop1, stop2 .* 4 hosts were never started in total", texts()[0]))
        assert texts()[1].startswith("2 rollouts failed: s") and "never" not in texts()[1]
        do(full, "schedule", "add", "often", "a1", "--cron", DISTANT_CRON, "--notify", "chat", "--",
           "false")
        for _ in range(3):
            do(full, "schedule", "run-now", "often")
            full.assert_idle(30)
        assert texts()[0].endswith(". This message also covers 2 later events")


def test_a_new_time_zone_does_not_move_a_one_time_schedule_silently(full):
    kept = "keeps its time, 2099-01-01T11:00:00Z"
    at = ["--at", "2099-01-01T12:00:00"]
    do(full, "schedule", "add", "once", "a1", *at, "--timezone", "UTC+1", "--", "true")
    edit = ["schedule", "edit", "once"]
    for flags in ["--timezone", "UTC+2"], ["--set", "timezone=UTC+3"]:
        done = full.nl(*edit, *flags)
        assert done.returncode == 1 and kept in done.stderr
    definition = full.json("schedule", "show", "once", "--definition")
    reply = Api(full, "n1").ask("PUT", "/v1/schedules/once", {**definition, "timezone": "UTC+4"})
    assert kept in reply.json()["error"]["message"]
    del definition["revision"]
    config = json.dumps({"schedules": [{**definition, "timezone": "UTC+5"}]})
    done = full.nl("apply", "-f", "-", input=config)
    assert done.returncode == 2 and kept in done.stderr
    assert "keeps its time" not in do(full, *edit, "--timeout", "1m").stderr
    assert "keeps its time" not in do(full, *edit, "--timezone", "UTC+6", *at).stderr
    assert "2099-01-01T06:00:00Z" in do(full, "schedule", "show", "once").stdout
