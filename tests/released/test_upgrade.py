"""A rolling upgrade from a released commit to this build, while old and new clients submit tasks.

NL_RELEASE selects one commit. scripts/build-released builds its programs.
"""

import itertools
import json
import os
import pathlib
import select
import subprocess

import pytest

import released
import upgrading
from harness import BIN, DISTANT_CRON, SLOW, Cluster, has_local_tls, wait_for
from supervisor_replacement import check_replacement
from upgrading import AGENTS, check_rolling_upgrade, restart, version_of

old = upgrading.old


def test_rolling_upgrade_under_load(old, tmp_path):
    """Guarantees P1, P2 and P12: no task is lost, run twice or misreported, and replicas agree."""
    check_rolling_upgrade(old, tmp_path)


@pytest.mark.parametrize("old", ["018c2f4"], indirect=True)
def test_paths_of_copies_between_versions(old, tmp_path):
    """An old agent cannot expand `~`, patterns or `dir/.`, so a copy that uses them fails instead
    of taking them literally. Paths from an old client stay literal on a new agent."""
    site, target = tmp_path / "site", tmp_path / "target"
    site.mkdir()
    target.mkdir()
    for name in ("x1", "x[1]"):
        (site / name).write_text(name)
    # This path is only read. An agent that took the `~` literally would not find it.
    from_home = f"~/{'../' * 20}{site}/x1"
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        cluster.bin = BIN
        for args in (
            (f"a1:{from_home}", target),
            (f"a1:{site}/x*", target),
            ("--exclude", "x1", f"a1:{site}", target),
            (f"a1:{site}/.", target),
            (f"{site}/.", f"a1:{target}"),
            ("--all", f"{site}/.", f":{target}"),
            ("--all", f":{site}/*", target),
        ):
            r = cluster.nl("cp", *args)
            assert r.returncode == 1 and "the agent is too old" in r.stderr, (args, r.stderr)
        assert [p for p in target.rglob("*") if not p.is_dir()] == []
        r = cluster.nl("cp", f"a1:{site}/x[1]", "-")
        assert (r.returncode, r.stdout, r.stderr) == (0, "x[1]", "")
        assert cluster.nl("cp", "-r", f"{site}/", f"a1:{target}/up").returncode == 0
        assert cluster.nl("cp", f"a1:{target}/up/", target / "down").returncode == 0
        assert sorted(os.listdir(target / "down")) == ["x1", "x[1]"]
    with Cluster(nodes=1, agents=1) as cluster:
        cluster.bin = old
        assert cluster.nl("cp", f"a1:{site}/x[1]", "-").stdout == "x[1]"
        assert cluster.nl("cp", f"a1:{site}/.", target).returncode == 0
        assert sorted(os.listdir(target / "site")) == ["x1", "x[1]"]
        cluster.bin = BIN


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_an_old_agent_never_ignores_an_exclusion(old, tmp_path):
    site = tmp_path / "site"
    site.mkdir()
    for name in ("page", "secret"):
        (site / name).write_text(name)
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        cluster.bin = BIN
        for args in ([f"a1:{site}"], [f"a1:{site}/*"], ["--all", f":{site}"]):
            r = cluster.nl("cp", "--exclude", "secret", *args, f"{tmp_path}/down/")
            assert r.returncode == 1 and "no --exclude" in r.stderr, (args, r.stderr)
        assert [p for p in (tmp_path / "down").rglob("*") if not p.is_dir()] == []
        for name, args in (("one", [f"a1:{tmp_path}/one"]), ("all", ["--all", f":{tmp_path}/all"])):
            r = cluster.nl("cp", "--exclude", "secret", site, *args)
            assert r.returncode == 0 and os.listdir(tmp_path / name) == ["page"], r.stderr


@pytest.mark.parametrize("old", ["a35e927"], indirect=True)
def test_plans_between_versions(old):
    """Older nodes never ignore a rule, and stored schedules keep their behavior."""
    def hosts_changed(*start):
        run = cluster.nl(*start).stdout.strip()
        cluster.nl("run", "follow", run)
        return cluster.json("run", "show", run)["agents"]["failed"]

    def apply(**lists):
        return cluster.nl("apply", "-f", "-", input=json.dumps(lists))

    sick = ["--batch", "1", "--verify", "false", "--verify-timeout", "200ms"]
    paused = ["schedule", "add", "paused", "*", "--cron", DISTANT_CRON, "--job", "j", *sick]
    schedules = [{"name": name, "cron": DISTANT_CRON, "selection": "*", "spec": {name: value},
                  "batches": [1], "verify": {"cmd": "false"}, "verify_ms": 200}
                 for name, value in (("cmd", "true"), ("job", "j"))]
    cluster = Cluster(nodes=2, agents=2)
    cluster.bin = old
    with cluster:
        assert apply(jobs=[{"name": "j", "cmd": "true"}], schedules=schedules).returncode == 0
        assert cluster.nl(*paused).returncode == 0
        cluster.nl("schedule", "pause", "paused")
        cluster.bin = BIN
        for node in cluster.names():
            assert hosts_changed("run", "*", "-d", *sick, "--", "true") == 1
            for r in (cluster.nl("run", "*", "--lock", "x", "--", "true"),
                      cluster.nl("job", "set", "j", "--batch", "1", "--", "true"),
                      apply(jobs=[{"name": "j", "cmd": "true", "batches": [1]}])):
                assert r.returncode != 0 and "upgrade all nodes" in r.stderr, r.stderr
            restart(cluster, node, BIN)
            cluster.verify()
        r = apply(schedules=schedules)
        assert "2 unchanged" in r.stdout and "does not stop the rollout" in r.stderr, r
        for name in ("cmd", "job"):
            assert "set stop_after" in cluster.json("schedule", "show", name)["warning"]
            assert hosts_changed("schedule", "run-now", name) == 2
        assert cluster.nl(*paused).returncode == 0
        assert cluster.json("schedule", "show", "paused")["paused"]
        cluster.nl("job", "set", "j", "--lock", "x", "--", "true")
        assert hosts_changed("schedule", "run-now", "job") == 1
        for agents in ("a1", "*"):
            r = released.call(old / "nodelink", "job", "run", "j", agents, env=cluster.env)
            assert r.returncode == 125 and "rollout rules" in r.stderr, r.stderr
        cluster.verify()


def test_released_supervisor_is_replaced(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """The released supervisor is replaced without losing a task. After a downgrade, the released
    agent works with the journal that the new supervisor wrote."""
    cluster = Cluster(nodes=1, agents=1, tls=has_local_tls(old))
    with cluster:
        restart(cluster, "a1", old)
        cluster.bin = BIN
        # This build has the number of the last release until that number is raised. The supervisor
        # is replaced in both cases, because the link process compares the program files.
        then, now = (version_of(bins).partition("+")[0] for bins in (old, BIN))
        for operator, selects in (("<", then != now), ("=", then == now)):
            r = cluster.nl("run", f".version{operator}{now}", "--dry-run")
            assert (r.returncode, r.stdout) == ((0, "a1\n") if selects else (126, "")), r
        assert check_replacement(cluster, tmp_path, BIN) == version_of(old)
        restart(cluster, "a1", old)
        wait_for("a task", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)


def half_closed_run(cluster, bins, agent):
    """Starts a command that closes its output and then copies its input to standard error."""
    command = [bins / "nodelink", "run", "-i", agent, "--", "printf 1; exec >&-; cat >&2"]
    process = subprocess.Popen(command, env=cluster.env, bufsize=0, stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert process.stdout.read(1) == b"1"
    return process


@pytest.mark.parametrize("old", ["018c2f4"], indirect=True)
def test_facts_streams_and_forwarding_between_versions(old):
    """Tests three agents: a1 has a new link process and an old supervisor, a2 has both old, and a3
    has both new."""
    def facts():
        return {a["id"]: a["facts"] is not None for a in cluster.json("agent", "list")}

    def streams_work():
        for bins, agent in itertools.product((old, BIN), AGENTS):
            with half_closed_run(cluster, bins, agent) as process:
                assert process.communicate(b"2", timeout=60 * SLOW) == (b"", b"2")
            assert process.returncode == 0

    cluster = Cluster(nodes=2, sets=["rebalance-after=1s"])
    cluster.bin = old
    with cluster:
        # Keep the old supervisor of a1 busy, because the new link process would replace an idle
        # one.
        busy = cluster.submit("a1", "sleep 3600")
        cluster.wait_task(busy, states={"running"})
        cluster.kill("a1")
        cluster.bin = BIN
        cluster.start("a1")
        restart(cluster, "a3", BIN)
        for agent, bins in (("a1", old), ("a3", BIN)):
            pid = int(next((cluster.dir / agent).rglob("supervisor.pid")).read_text())
            assert os.path.samefile(f"/proc/{pid}/exe", bins / "nodelink-agent")
        restart(cluster, "n1", BIN)
        streams_work()
        assert facts() == dict.fromkeys(AGENTS, False)
        r = cluster.nl("run", "*,!.os=none", "--", "true")
        assert r.returncode == 126 and "host facts are not known" in r.stderr, r.stderr
        r = cluster.nl("schedule", "add", "s", "*,!.os=none", "--every", "1h", "--", "true")
        assert r.returncode != 0, r.stdout
        cluster.verify()

        restart(cluster, "n2", BIN)
        wait_for("the facts", lambda: facts() == {"a1": True, "a2": False, "a3": True}, 60)
        assert cluster.nl("run", "*,!.os=none", "--dry-run").stdout == "a1\na3\n"
        streams_work()
        with half_closed_run(cluster, BIN, "a3") as process:
            assert select.select([process.stdout], [], [], 60 * SLOW)[0], "no end of file"
            assert process.communicate(b"2", timeout=60 * SLOW) == (b"", b"2")
        for agent in ("a1", "a2"):
            r = cluster.nl("forward", agent, "--stdio", cluster.addr("n1"))
            assert (r.returncode, r.stdout) == (255, ""), r
            assert f"agent {agent} does not support port forwarding" in r.stderr, r.stderr
        cluster.verify()
