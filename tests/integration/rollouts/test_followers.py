"""A signal to a client that only watches never cancels the work of another user."""

import signal
import subprocess

import pytest
from harness import Cluster, new_id, wait_for
from rollout_fleet import Fleet
from run_helpers import read_until, show, until, wait_run


@pytest.fixture(scope="module", name="cluster")
def shared_cluster():
    with Cluster(nodes=1, agents=2) as cluster:
        yield cluster


class Team(Fleet):
    """Two operators, and the admin token, which has no user."""

    def __init__(self, cluster, folder):
        super().__init__(cluster, folder)
        self.names = {who: new_id(who) for who in ("alice", "bob")}
        self.env = {"admin": {}}
        for who in self.names:
            self.add(who)
        self.command = f"echo waiting >&2; {until(folder / 'go')}"

    def add(self, who):
        self.ok("user", "add", self.names[who], "--role", "admin")
        self.env[who] = {"NODELINK_TOKEN": self.ok("token", "create", "--user", self.names[who])}

    def start(self, who, *flags):
        return self.ok("run", *flags, "--detach", "--", self.command, env=self.env[who])

    def spawn(self, who, *args):
        return subprocess.Popen(
            [self.cluster.bin / "nodelink", *args], env=self.cluster.env | self.env[who],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def interrupt(self, who, *args, number=signal.SIGTERM):
        client = self.spawn(who, *args)
        read_until(client, "waiting")
        client.send_signal(number)
        said = client.communicate(timeout=30)[1]
        assert client.returncode != 0, said
        return said

    def finish(self):
        (self.folder / "go").touch()


@pytest.fixture(name="team")
def new_team(cluster, tmp_path):
    team = Team(cluster, tmp_path)
    yield team
    team.finish()


@pytest.mark.parametrize("owner, watcher", [("alice", "bob"), ("alice", "admin"), ("admin", "bob")])
def test_no_signal_cancels_the_run_of_another_user(team, owner, watcher):
    run = team.start(owner, "--all", "--batch", "1")
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        assert f"run {run} continues" in team.interrupt(watcher, "run", "follow", run,
                                                        number=number)
    team.interrupt(watcher, "logs", "-f", run)
    team.interrupt(watcher, "logs", "-f", f"{run}-1")
    team.finish()
    wait_run(team.cluster, run, "completed")


@pytest.mark.parametrize("owner", ["alice", "admin"])
def test_sigterm_cancels_the_users_own_run(team, owner):
    run = team.start(owner, "--all", "--batch", "1")
    team.interrupt(owner, "run", "follow", run)
    wait_run(team.cluster, run, "cancelled")


def test_a_new_user_with_the_same_name_is_another_user(team):
    run = team.start("alice", "--all", "--parallel", "2", "--batch", "2")
    for task in (f"{run}-1", f"{run}-2"):
        team.cluster.wait_task(task, states=("running",))
    team.ok("user", "remove", team.names["alice"])
    team.add("alice")
    assert "only your own" in team.interrupt("alice", "run", "follow", run)
    team.finish()
    assert team.cluster.wait_task(f"{run}-1")["state"] == "completed"


def test_the_run_of_a_schedule_belongs_to_its_owner(team):
    team.ok("schedule", "add", "watched", "a1", "--every", "24h", "--", team.command,
            env=team.env["alice"])
    team.ok("schedule", "run-now", "watched", env=team.env["alice"])
    run = wait_for("its run", lambda: team.cluster.json("schedule", "show", "watched")["last_run"])
    assert "continues" in team.interrupt("bob", "run", "follow", run)
    assert show(team.cluster, run)["state"] == "running"
    team.finish()
    wait_run(team.cluster, run, "completed")
    team.ok("schedule", "remove", "watched")


@pytest.mark.parametrize("flags", [["a1"], ["--all"], ["--all", "--batch", "1"]])
def test_a_key_does_not_join_the_work_of_another_user(team, flags):
    flags = [*flags, "--idempotency-key", new_id()]
    team.start("alice", *flags)
    said = team.refused("run", *flags, "--", team.command, env=team.env["bob"], timeout=20)
    assert "waiting" not in said
    team.finish()
    team.ok("run", *flags, "--", team.command, env=team.env["alice"])


@pytest.mark.parametrize("flags", [["--watch"], []])
def test_attach_leaves_a_session_alone_when_its_output_is_closed(team, flags):
    team.command = f"until [ -e {team.folder}/go ]; do echo tick; sleep 0.1; done"
    task = team.start("alice", "a1", "-t")
    team.cluster.wait_task(task, states=("running",))
    client = team.spawn("bob", "attach", *flags, task)
    assert "tick" in client.stdout.readline()
    client.stdout.close()
    assert client.wait(timeout=30) == 141
    assert "is still running" in client.stderr.read()
    team.finish()
    assert team.cluster.wait_task(task)["state"] == "completed"
