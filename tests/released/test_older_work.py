"""Rollouts and schedules that older releases have stored keep their meaning after the upgrade."""

import json
import pathlib

import pytest

import upgrading
from deployments import WEB, Balancer
from harness import BIN, DISTANT_CRON, Cluster, wait_for
from notifications import do
from reboots import reboot, wait_hosts
from upgrading import restart, stop_and_upgrade_nodes, upgrade_agents

old = upgrading.old


@pytest.mark.parametrize("old", ["9907cef", "7b52d3c"], indirect=True)
def test_rollouts_finish(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    cluster = Cluster(nodes=3, agents=5)
    cluster.bin = old
    with cluster:
        sites = {}
        for name in ("retried", "rolled-back", "active"):
            (tmp_path / name).mkdir()
            lb = sites[name] = Balancer(cluster, tmp_path / name)
            # Another hook host keeps the three services unrelated.
            hooks = ["--hooks-on", f"a{len(sites)}", *lb.hooks()[2:]]
            lb.nl("job", "set", f"migrate-{name}", "--on", WEB, "--pick", "1", "--",
                  lb.command("migrate"))
            lb.nl("job", "set", f"deploy-{name}", "--on", WEB, "--batch", "2", *hooks, "--verify",
                  lb.command("verify"), "--", lb.command("deploy"))
            lb.nl("job", "set", name, "--step", f"migrate-{name}", "--step", f"deploy-{name}")
            lb.set("hold-deploy-a2" if name == "active" else "fail-deploy-a3")
        retried, rolled_back, active = sites.values()
        failed = retried.fail("job", "run", "retried")
        rolled_back.fail("job", "run", "rolled-back")
        run = active.start("job", "run", "active")
        active.wait_for("deploy a2")
        active.wait_for("verify a1")

        stop_and_upgrade_nodes(cluster)
        for agent in cluster.config()["agents"]:
            restart(cluster, agent["id"], BIN)
        active.set("fail-deploy-a4")
        active.unset("hold-deploy-a2")
        active.nl("run", "follow", run, code=1)
        assert sorted(active.lines("migrate", "deploy")) == [
            "deploy a1", "deploy a2", "deploy a3", "deploy a4", "migrate a1"]

        for lb in (retried, rolled_back):
            lb.unset("fail-deploy-a3")
            lb.forget()
        retried.nl("run", "--retry-failed", failed)
        assert retried.lines() == ["drain a3", "deploy a3", "verify a3", "ready a3"]
        rolled_back.nl("job", "run", "deploy-rolled-back")
        assert rolled_back.lines("drain") == ["drain a3", "drain a1 a2", "drain a4"]
        active.unset("fail-deploy-a4")
        active.forget()
        active.nl("job", "run", "active")
        assert active.lines("drain") == ["drain a4", "drain a1 a2", "drain a3"]
        assert [lb.out() for lb in sites.values()] == [[], [], []]
        cluster.verify()


@pytest.mark.parametrize("old", ["a35e927"], indirect=True)
def test_schedules_keep_their_rollout_rules(old: pathlib.Path) -> None:
    def hosts_changed(*start: str) -> int:
        run = cluster.nl(*start).stdout.strip()
        cluster.nl("run", "follow", run)
        return cluster.json("run", "show", run)["agents"]["failed"]

    sick = ["--batch", "1", "--verify", "false", "--verify-timeout", "200ms"]
    paused = ["schedule", "set", "paused", "*", "--cron", DISTANT_CRON, "--job", "j", *sick]
    schedules = [{"name": name, "cron": DISTANT_CRON, "selection": "*", "spec": {name: value},
                  "batches": [1], "verify": {"cmd": "false"}, "verify_ms": 200}
                 for name, value in (("cmd", "true"), ("job", "j"))]
    cluster = Cluster(nodes=2, agents=2)
    cluster.bin = old
    with cluster:
        both = {"jobs": [{"name": "j", "cmd": "true"}], "schedules": schedules}
        assert cluster.nl("apply", "-f", "-", input=json.dumps(both)).returncode == 0
        do(cluster, *paused)
        do(cluster, "schedule", "pause", "paused")
        stop_and_upgrade_nodes(cluster)
        upgrade_agents(cluster)

        r = cluster.nl("apply", "-f", "-", input=json.dumps({"schedules": schedules}))
        assert "2 unchanged" in r.stdout and "does not stop the rollout" in r.stderr, r
        for name in ("cmd", "job"):
            assert "set stop_after" in cluster.json("schedule", "show", name)["warning"]
            assert hosts_changed("schedule", "run-now", name) == 2
        do(cluster, *paused)
        assert cluster.json("schedule", "show", "paused")["paused"]
        cluster.nl("job", "set", "j", "--lock", "x", "--", "true")
        assert hosts_changed("schedule", "run-now", "job") == 1
        cluster.verify()


@pytest.mark.parametrize("old", ["acedf23"], indirect=True)
def test_the_upgrade_frees_the_hosts_behind_a_paused_one(old: pathlib.Path,
                                                         tmp_path: pathlib.Path) -> None:
    log = tmp_path / "log"
    log.touch()

    def runs() -> list[dict]:
        return c.json("run", "list", "--schedule", "up")

    c = Cluster(nodes=3, agents=2)
    c.bin = old
    with c:
        do(c, "schedule", "add", "up", "--all", "--when", "boot", "--lock", "up", "--",
           f"echo $NODELINK_AGENT_ID >>{log}")
        reboot(c, "a2")
        wait_for("the run on a2", lambda: [run for run in runs() if run["finished_ms"]])
        do(c, "agent", "pause", "a1")
        reboot(c, "a1")
        wait_for("the run that waits for a1", lambda: len(runs()) == 2)
        reboot(c, "a2")
        stop_and_upgrade_nodes(c)
        wait_for("a2's second turn", lambda: log.read_text().split() == ["a2", "a2"])
        wait_hosts(c, "up", "ok", done=1, due=1)
        do(c, "agent", "resume", "a1")
        wait_hosts(c, "up", "ok", done=2)
        assert log.read_text().split() == ["a2", "a2", "a1"]
        c.verify()
