"""Colleagues see and stop each other's runs and schedules, and gain none of the owner's rights."""

import json

import pytest

from harness import DISTANT_CRON, Cluster, new_id, stubs, wait_for
from http_client import Api

YEARLY = ["--cron", DISTANT_CRON]
DB = ["--label", "role=db"]
ROLES = {
    "ci": ["--verb", "output,run,cancel", "--as", "root", *DB],
    "mate": ["--verb", "output,run,cancel", *DB],
    "oncall": ["--verb", "view,cancel", *DB],
    "watcher": ["--verb", "view", *DB],
    "fixed": ["--verb", "run", "--job", "deploy", *DB],
    "deployer": ["--verb", "run,cancel", "--job", "deploy", *DB],
    "web": ["--verb", "output,run,cancel", "--label", "role=web"],
}


class Team:
    """Agents a1 and a2 belong to the database team, and a3 to the web team."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.tokens = {"admin": None}
        self.do("admin", "agent", "label", "a1,a2", "role=db")
        self.do("admin", "agent", "label", "a3", "role=web")
        self.do("admin", "job", "set", "deploy", "--on", "role=db", "--lock", "deploy",
                "--batch", "1", "--", "true")
        for name, flags in ROLES.items():
            self.do("admin", "role", "add", name, *flags)
            self.add_user(name, name)

    def add_user(self, name, role):
        self.do("admin", "user", "add", name, "--role", role)
        self.tokens[name] = self.do("admin", "token", "create", "--user", name)

    def nl(self, user, *args, **options):
        env = {"NODELINK_TOKEN": self.tokens[user]} if self.tokens[user] else None
        return self.cluster.nl(*args, env=env, **options)

    def do(self, user, *args, **options):
        done = self.nl(user, *args, **options)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def refused(self, user, *args, **options):
        done = self.nl(user, *args, **options)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def api(self, user):
        token = self.tokens[user]
        return Api(self.cluster, "n1", token) if token else Api(self.cluster, "n1")

    def post(self, user, path):
        return self.api(user).ask("POST", path).status

    def viewers(self, kind, name):
        """Returns who can show the run or schedule, and checks that their lists agree."""
        found = set()
        for user in ROLES:
            api = self.api(user)
            status = api.get(f"/v1/{kind}/{name}").status
            listed = [x.get("id", x.get("name")) for x in api.get(f"/v1/{kind}").json()[kind]]
            assert status == (200 if name in listed else 404), user
            if status == 200:
                found.add(user)
        return found

    def failures(self, user, name):
        listed = self.api(user).get("/v1/failures").json()["failures"]
        return {f["agents"] for f in listed if f["id"] == name}

    def wait_run(self, run, state):
        def reached():
            shown = self.api("admin").get(f"/v1/runs/{run}").json()
            return shown["state"] == state and (state == "paused" or shown["finished_ms"]) and shown

        return wait_for(f"run {run} is {state}", reached)

    def paused_run(self, user, hosts, *flags):
        run = self.do(user, "run", hosts, "--batch", "1", "--pause", "ask", "-d", *flags, "--",
                      "echo text")
        self.wait_run(run, "paused")
        return run

    def cancel(self, user, run):
        self.do(user, "run", "cancel", run)
        return self.wait_run(run, "cancelled")

    def schedule(self, user, selector, *flags):
        name = new_id("s")
        command = [] if "--job" in flags else ["--", "true"]
        self.do(user, "schedule", "set", name, selector, *YEARLY, *flags, *command)
        return name

    def add_db_host(self, name):
        self.do("admin", "agent", "token", "create", name)
        self.do("admin", "agent", "label", name, "role=db")


DB_TEAM = {"ci", "mate", "oncall", "watcher", "deployer"}


@pytest.fixture(scope="module")
def shared():
    with Cluster(nodes=1, agents=3) as cluster:
        yield Team(cluster)


@pytest.fixture
def t(shared):
    yield shared
    shared.do("admin", "apply", "-f", "-", "--prune", input="schedules: []")


def test_a_run_is_visible_with_all_of_its_hosts(t):
    for hosts, flags, viewers in [
        ("a1,a2", [], DB_TEAM),
        ("a1,a3", [], set()),
        ("a1,a2", ["--check", "true", "--check-on", "a3"], set()),
    ]:
        run = t.paused_run("admin", hosts, *flags)
        assert t.viewers("runs", run) == viewers
        assert t.post("web", f"/v1/runs/{run}/cancel") == 404
        assert t.post("oncall", f"/v1/runs/{run}/pause") == (200 if viewers else 404)
        t.cancel("admin", run)


def test_stopping_needs_cancel_and_resuming_needs_the_command(t):
    run = t.paused_run("ci", "role=db", "--as", "root")
    assert "lack the cancel permission" in t.refused("watcher", "run", "cancel", run)
    assert "lacks run" in t.refused("oncall", "run", "resume", run)
    assert "lacks the host's user root" in t.refused("mate", "run", "resume", run)
    assert t.post("deployer", f"/v1/runs/{run}/resume") == 403
    assert t.cancel("oncall", run)["reason"] == "requested by a user (oncall)"
    assert "lacks the host's user root" in t.refused("mate", "run", "--retry-failed", run)

    run = t.paused_run("ci", "role=db")
    t.do("mate", "run", "resume", run)
    assert t.wait_run(run, "completed")["submitted_by"] == "ci"


def test_a_retry_belongs_to_the_colleague(t):
    run = t.paused_run("ci", "role=db")
    t.cancel("ci", run)
    assert t.post("oncall", f"/v1/runs/{run}/retry") == 403
    stolen = {"agents": ["a3"], "spec": {"cmd": "true"}, "retry_of": run}
    assert t.api("web").ask("POST", "/v1/runs", stolen).status in (400, 403)
    retry = t.do("mate", "run", "--retry-failed", run, "-d")
    assert t.wait_run(retry, "completed")["submitted_by"] == "mate"


def test_output_keeps_its_own_rules(t):
    for flags, readers in [([], {"mate"}), (["--private"], set())]:
        run = t.do("ci", "run", "role=db", "--batch", "1", "-d", *flags, "--", "printf te; echo xt")
        t.wait_run(run, "completed")
        for user in "mate", "oncall":
            assert ("text" in t.nl(user, "run", "follow", run).stdout) == (user in readers)
            groups = t.api(user).get(f"/v1/runs/{run}/results").json()["groups"]
            assert ({g["output"] for g in groups} == {"same"}) == (user in readers)


def test_a_follower_is_dropped_when_a_host_leaves_the_team(t):
    run = t.paused_run("admin", "a1,a2")
    with t.api("watcher").events(f"/v1/runs/{run}/events", None, timeout=60) as stream:
        events = (name for name, _, _ in stream)
        assert next(events) != "refused"
        t.do("admin", "agent", "label", "a2", "role=other")
        try:
            assert "refused" in events
        finally:
            t.do("admin", "agent", "label", "a2", "role=db")
    t.cancel("admin", run)


def test_deleted_hosts_do_not_count_and_pass_nothing_on(t):
    t.add_db_host("gone")
    run = t.paused_run("ci", "a1,gone")
    t.do("admin", "agent", "delete", "gone", "--force")
    t.cancel("oncall", run)

    t.do("admin", "agent", "token", "create", "old")
    run = t.paused_run("admin", "a3,old")
    t.do("admin", "agent", "delete", "old", "--force")
    t.add_db_host("old")
    t.cancel("admin", run)
    assert t.viewers("runs", run) == {"web"} and t.failures("oncall", run) == set()
    t.do("admin", "agent", "delete", "old", "--force")


def test_a_schedule_is_visible_with_all_hosts_that_it_can_reach(t):
    for owner, selector, flags, viewers in [
        ("admin", "role=db", [], DB_TEAM),
        ("ci", "*", [], DB_TEAM),
        ("admin", "*", ["--job", "deploy"], DB_TEAM),
        ("admin", "*", [], set()),
        ("admin", "a1,a3", [], set()),
        # Only a1 matches now, but facts change.
        ("admin", "a1,.os=plan9", ["--no-warn", "wide-selector"], set()),
        ("admin", "role=db", ["--batch", "1", "--check", "true", "--check-on", "a3"], set()),
        ("admin", "role=none", [], set()),
    ]:
        name = t.schedule(owner, selector, *flags)
        assert t.viewers("schedules", name) == viewers, (selector, flags)
        assert t.post("oncall", f"/v1/schedules/{name}/pause") == (200 if viewers else 404)


def save_release(t, *flags):
    t.do("admin", "job", "set", "roll", "--on", "role=db", "--batch", "1", "--pause", "ask", *flags,
         "--no-warn", "lost-limit", "--", "true")
    t.do("admin", "job", "set", "release", "--step", "roll")


def test_a_team_stops_its_release_without_access_to_the_host_of_the_hooks(t):
    save_release(t, "--hooks-on", "a3", "--before", "printf te; echo xt", "--after", "true")
    name = t.schedule("admin", "*", "--job", "release")
    run = t.do("admin", "schedule", "run-now", name)
    t.wait_run(run, "paused")
    assert t.viewers("runs", run) == t.viewers("schedules", name) == DB_TEAM

    tasks = t.api("admin").get("/v1/tasks?agent=a3&job=release").json()["tasks"]
    hook = next(task["id"] for task in tasks if "printf" in task["cmd"])
    assert t.do("admin", "logs", hook) == "text"
    t.refused("mate", "logs", hook)
    assert t.api("mate").get(f"/v1/tasks/{hook}").status in (403, 404)
    assert "text" not in t.nl("mate", "logs", run).stdout
    assert t.post("mate", f"/v1/runs/{run}/resume") == 403

    t.cancel("oncall", run)
    t.do("oncall", "schedule", "pause", name)
    assert t.post("mate", f"/v1/runs/{run}/retry") == 403
    for action in "resume", "run-now":
        assert t.post("mate", f"/v1/schedules/{name}/{action}") == 403


def test_the_check_of_a_step_counts_for_a_schedule_as_for_its_runs(t):
    save_release(t, "--check", "true", "--check-on", "a3")
    name = t.schedule("admin", "role=db", "--job", "release")
    run = t.do("admin", "schedule", "run-now", name)
    seen = t.viewers("runs", run), t.viewers("schedules", name)
    t.cancel("admin", run)
    assert seen == (set(), set())
    assert t.post("oncall", f"/v1/schedules/{name}/pause") == 404


def test_a_colleague_pauses_and_starts_a_schedule_but_cannot_change_it(t):
    name, as_root = t.schedule("ci", "role=db"), t.schedule("ci", "role=db", "--as", "root")
    assert "lack the cancel permission" in t.refused("watcher", "schedule", "pause", name)
    t.do("oncall", "schedule", "pause", name)
    for action in "resume", "run-now":
        assert t.post("oncall", f"/v1/schedules/{name}/{action}") == 403
        assert t.post("mate", f"/v1/schedules/{as_root}/{action}") == 403
    t.do("mate", "schedule", "resume", name)
    run = t.do("mate", "schedule", "run-now", name)
    assert t.wait_run(run, "completed")["submitted_by"] == "ci"

    before = t.do("admin", "export", "schedules")
    for change in (["remove", name], ["edit", name, "--", "id"],
                   ["add", name, "a1", *YEARLY, "--owner", "mate", "--", "id"]):
        assert "you can pause it" in t.refused("mate", "schedule", *change)
    export = json.loads(t.do("mate", "export", "schedules", "-o", "json"))
    t.do("mate", "apply", "-f", "-", "--prune", input="schedules: []")
    t.do("mate", "apply", "-f", "-", input=json.dumps(export))
    assert t.do("admin", "export", "schedules") == before
    for schedule in export["schedules"]:
        schedule["paused"] = True
    t.do("oncall", "apply", "-f", "-", input=json.dumps(export))
    assert t.api("ci").get(f"/v1/schedules/{name}").json()["paused"]


def test_a_job_only_colleague_cannot_start_looser_rules(t):
    loose = t.schedule("admin", "role=db", "--job", "deploy", "--batch", "100%")
    assert "may only tighten" in t.refused("deployer", "schedule", "run-now", loose)
    plain = t.schedule("admin", "role=db", "--job", "deploy")
    t.wait_run(t.do("deployer", "schedule", "run-now", plain), "completed")


def test_a_colleague_needs_the_host_user_of_each_step_of_a_schedule(t):
    t.do("admin", "role", "add", "anywhere", "--verb", "run,cancel")
    t.add_user("anywhere", "anywhere")
    for name, flags, status in ("plain", [], 201), ("privileged", ["--as", "root"], 403):
        t.do("admin", "job", "set", f"{name}-step", "--on", "a1", *flags, "--", "true")
        t.do("admin", "job", "set", name, "--step", f"{name}-step")
        schedule = t.schedule("admin", "a1", "--job", name)
        assert t.post("anywhere", f"/v1/schedules/{schedule}/run-now") == status


def test_batches_by_label_loosen_the_default_batch_of_a_job_with_hooks(t):
    t.do("admin", "job", "set", "drain", "--on", "role=db", "--before", "true", "--hooks-on", "a1",
         "--", "true")
    t.do("admin", "role", "add", "drainer", "--verb", "run", "--job", "drain")
    t.add_user("drainer", "drainer")
    by_label = ["job", "run", "drain", "--batch-by", "role"]
    assert "loosens or replaces 'batches'" in t.refused("drainer", *by_label)
    t.do("admin", *by_label)


def test_the_lock_of_a_step_excludes_replacing_the_run_of_a_schedule(t):
    t.do("admin", "job", "set", "locked-step", "--on", "a1", "--lock", "step", "--", "true")
    t.do("admin", "job", "set", "locked", "--step", "locked-step")
    add = ["schedule", "add", new_id("s"), "a1", *YEARLY, "--job", "locked", "--overlap", "replace"]
    assert "cannot be combined with a lock" in t.refused("admin", *add)


def test_a_dry_run_with_the_id_of_a_hidden_run_shows_nothing_of_it(t):
    run = t.do("ci", "run", "role=db", "--verify", "true not-for-web", "-d", "--", "true")
    t.wait_run(run, "completed")
    request = stubs()["control"].CreateRunRequest(
        run_id=run, dry_run=True, plan={"agents": ["a3"], "spec": {"cmd": "true"}})
    control, channel = t.cluster.stub("n1", t.tokens["web"])
    with channel:
        shown = str(control.CreateRun(request))
    assert "a3" in shown and "not-for-web" not in shown and "role=db" not in shown


def test_failures_show_the_hosts_of_the_team(t):
    holder = t.paused_run("admin", "a1,a2,a3", "--lock", "busy")
    names = {key: new_id("s") for key in ("db", "all", "web")}
    for key, owner, selector in ("db", "ci", "role=db"), ("all", "admin", "*"), ("web", "web", "*"):
        t.do(owner, "schedule", "add", names[key], selector, "--every", "1s", "--lock", "busy",
             "--", "true")
    wait_for("the skipped runs", lambda: all(t.failures("admin", n) for n in names.values()))
    for name in names.values():
        t.do("admin", "schedule", "pause", name)
    t.cancel("admin", holder)
    assert names["db"] in t.do("oncall", "failures")
    assert [t.failures("oncall", n) for n in names.values()] == [{"role=db"}, {"a[1-2]"}, set()]
    assert [t.failures("web", n) for n in names.values()] == [set(), {"a3"}, {"*"}]
    assert not any(t.failures("fixed", n) for n in names.values())
    t.do("admin", "schedule", "remove", names["db"])
    assert t.failures("oncall", names["db"]) == {"role=db"}

    t.refused("admin", "run", "a1,a2,a3", "--batch", "1", "--stop-after", "1", "--", "false")
    run = t.api("admin").get("/v1/runs?limit=1").json()["runs"][0]["id"]
    assert [t.failures(user, run) for user in ("admin", "oncall", "web")] == [
        {"a1", "a[2-3]"}, {"a1", "a2"}, {"a3"}]


def test_a_list_that_takes_several_passes_is_complete(t):
    schedules = [{"name": f"s{i}", "cron": YEARLY[1], "spec": {"cmd": "true"},
                  "selection": f"a{i % 3 + 1},!other{i}"} for i in range(1200)]
    t.do("admin", "apply", "-f", "-", "--no-warn", "unknown-exclusion",
         input=json.dumps({"schedules": schedules}))
    listed = t.api("web").get("/v1/schedules").json()["schedules"]
    assert sorted(s["name"] for s in listed) == sorted(f"s{i}" for i in range(2, 1200, 3))


def test_a_removed_user_leaves_no_lock_and_a_schedule_for_the_team(t):
    t.add_user("leaver", "mate")
    run, name = t.paused_run("leaver", "role=db", "--lock", "db"), t.schedule("leaver", "role=db")
    t.do("admin", "user", "remove", "leaver")
    assert "was removed" in t.wait_run(run, "stopped")["reason"]
    t.do("mate", "run", "a1", "--lock", "db", "--", "true")
    assert t.api("mate").get(f"/v1/schedules/{name}").json()["owner_removed"]
    health = t.api("mate").get(f"/v1/schedules/{name}").json()["health"]
    assert health["state"] == "failing" and "owner was removed" in health["reason"]
    assert "was removed" in t.refused("mate", "schedule", "run-now", name)
    t.refused("web", "schedule", "add", name, "a3", *YEARLY, "--", "true")
    t.do("mate", "schedule", "set", name, "role=db", *YEARLY, "--", "true")
    assert t.api("mate").get(f"/v1/schedules/{name}").json()["submitted_by"] == "mate"
    assert t.api("mate").get(f"/v1/schedules/{name}").json()["health"]["state"] != "failing"


def test_the_lock_of_a_job_is_reserved_for_its_team(t):
    for start in ["run", "a3"], ["schedule", "add", "squat", "a3", *YEARLY]:
        stderr = t.refused("web", *start, "--lock", "deploy", "--", "true")
        assert "lock deploy belongs to a saved job" in stderr
    t.do("mate", "run", "a1", "--lock", "deploy", "--", "true")
    t.do("fixed", "job", "run", "deploy")


def test_a_stored_schedule_keeps_a_lock_that_a_job_reserves(t):
    add = ["schedule", "set", "dump", "a3", *YEARLY, "--lock"]
    t.do("web", *add, "shared", "--", "false")
    t.do("admin", "job", "set", "release", "--on", "role=db", "--lock", "shared", "--", "true")
    run = t.do("web", "schedule", "run-now", "dump")
    t.refused("web", "run", "follow", run)
    t.do("web", "run", "--retry-failed", run, "--", "true")
    t.do("web", *add, "shared", "--", "true")
    assert "belongs to a saved job" in t.api("web").get("/v1/schedules/dump").json()["warning"]
    assert "belongs to a saved job" in t.refused("web", *add, "deploy", "--", "true")


def test_two_teams_use_the_same_idempotency_key(t, tmp_path):
    key, journal, secret = new_id(), tmp_path / "journal", tmp_path / "secret"
    secret.write_text("value")
    command = ["--idempotency-key", key, "--secret", f"pw={secret}", "-o", "json", "--",
               f"echo $NODELINK_AGENT_ID >>{journal}"]

    def run(user, hosts):
        return json.loads(t.do(user, "run", hosts, "--batch", "1", *command))

    first = [run("web", "a3"), run("ci", "a1,a2")]
    again = [run("web", "a3"), run("ci", "a1,a2")]
    assert first[1]["run"] == first[0]["run"] + ".2"
    assert [(r["run"], r["replayed"]) for r in again] == [(r["run"], True) for r in first]
    # On the same hosts, the key still prevents a second run.
    assert "another run has this id" in t.refused("mate", "run", "a2", "--batch", "1", *command)
    assert first[1]["run"] in t.refused("ci", "run", "a1,a2", *command)
    assert journal.read_text().split() == ["a3", "a1", "a2"]


@pytest.mark.parametrize("hosts", ["a1", "a1,a2"])
def test_a_key_does_not_run_again_when_a_lock_or_job_rule_is_added(t, tmp_path, hosts):
    journal, job = tmp_path / "journal", new_id("job")
    command = ["--", f"echo $NODELINK_AGENT_ID >>{journal}"]
    plain = ["run", hosts, "--idempotency-key", new_id()]
    t.do("ci", *plain, *command)
    assert "idempotency key" in t.refused("ci", *plain, "--lock", "db", *command)
    of_job = ["job", "run", job, hosts, "--idempotency-key", new_id()]
    t.do("admin", "job", "set", job, *command)
    t.do("ci", *of_job)
    t.do("admin", "job", "set", job, "--batch", "1", command[0], command[1] + " # changed")
    assert "idempotency key" in t.refused("ci", *of_job)
    assert sorted(journal.read_text().split()) == sorted(2 * hosts.split(","))


def test_an_export_can_be_applied_without_its_incomplete_schedules(t, tmp_path):
    (tmp_path / "secret").write_text("value")
    add_secret = ["schedule", "add", "secret", "a1", *YEARLY, "--secret", f"pw={tmp_path}/secret",
                  "--", "true"]
    t.do("admin", *add_secret)
    t.do("admin", "schedule", "add", "large", "a1", *YEARLY, "--", "-",
         input="true\n" + "# padding\n" * 20000)
    plain = t.schedule("admin", "a1")
    export = t.do("admin", "export", "schedules")
    t.do("admin", "apply", "-f", "-", "--prune", input="schedules: []")

    assert "--skip-incomplete" in t.refused("admin", "apply", "-f", "-", input=export)
    apply = ["admin", "apply", "-f", "-", "--skip-incomplete", "--prune"]
    done = t.nl(*apply, input=export)
    assert done.returncode == 0, done.stderr
    assert "schedule secret is skipped" in done.stderr and "large is skipped" in done.stderr
    assert [s["name"] for s in t.cluster.json("schedule", "list")] == [plain]
    t.do("admin", *add_secret)
    assert "schedule secret" not in t.nl(*apply, input=export).stderr
    assert {s["name"] for s in t.cluster.json("schedule", "list")} == {plain, "secret"}
