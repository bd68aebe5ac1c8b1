"""The steps of docs/guides/nodes.md and backup.md that change data directories and members."""

import json
import re
import shutil
import time

from harness import Cluster, Evidence, wait_for
from node_control import config_of, data_dir
from ports import free_port


def stop(cluster, *names):
    for name in names:
        cluster.kill(name)


def give_directory(cluster, source, name):
    """The node gets a directory that belonged to another one, under its own number."""
    target = data_dir(cluster, name)
    if source != target:
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
    identity = target / "identity"
    text = re.sub(r"(?m)^node .*$", f"node {cluster.node(name)['id']}", identity.read_text())
    identity.write_text(text)
    (target / "boot").write_text(f"{int(time.time())}\n")


def run_some(cluster, n=20):
    for i in range(n):
        assert cluster.nl("run", "a1", "--task-id", f"t{i}", "--", f"echo {i}").stdout == f"{i}\n"


def check_tasks(cluster, n=20):
    for name in cluster.names():
        for i in range(n):
            assert cluster.task(f"t{i}", addr=cluster.addr(name))["state"] == "completed"


def test_node_that_lost_its_disk():
    with Cluster(agents=1) as cluster:
        run_some(cluster)
        leader = cluster.leader()
        lost = next(n for n in cluster.names() if n != leader)
        stop(cluster, lost)
        shutil.rmtree(data_dir(cluster, lost))
        assert cluster.nl("run", "a1", "--task-id", "t20", "--", "true").returncode == 0
        leader = cluster.leader()
        stop(cluster, leader)
        give_directory(cluster, data_dir(cluster, leader), lost)
        cluster.start(leader)
        cluster.start(lost)
        cluster.wait_healthy()
        check_tasks(cluster, 21)
        cluster.verify()
        # It counts: the cluster does without another one.
        stop(cluster, leader)
        assert cluster.nl("run", "a1", "--", "true").returncode == 0
        cluster.start(leader)
        cluster.wait_healthy()


def test_backup_of_one_node_restores_all(tmp_path):
    with Cluster(agents=1) as cluster:
        run_some(cluster)
        follower = next(n for n in cluster.names() if n != cluster.leader())
        evidence, go = Evidence(tmp_path), tmp_path / "go"
        command = evidence.command("slow", f"until [ -e {go} ]; do sleep 0.1; done")
        slow = cluster.submit("a1", command)
        wait_for("the follower has the running task",
                 lambda: cluster.task(slow, addr=cluster.addr(follower))["state"] == "running")
        stop(cluster, follower)
        shutil.copytree(data_dir(cluster, follower), tmp_path / "backup")
        cluster.start(follower)
        cluster.wait_healthy()
        assert cluster.nl("run", "a1", "--task-id", "later", "--", "true").returncode == 0
        go.touch()
        assert cluster.wait_task(slow)["state"] == "completed"

        stop(cluster, *cluster.names())
        for name in cluster.names():
            give_directory(cluster, tmp_path / "backup", name)
        for name in cluster.names():
            cluster.start(name)
        cluster.wait_healthy()
        check_tasks(cluster)
        assert cluster.nl("task", "show", "later").returncode == 1
        assert cluster.nl("run", "a1", "--", "echo on").stdout == "on\n"
        # It ended after the backup and its agent was told to forget it: not run again.
        assert "no record" in cluster.wait_task(slow)["reason"]
        assert evidence.starts() == {"slow": 1}
        cluster.verify()


def test_node_that_moves():
    """To other addresses, with its directory."""
    with Cluster(agents=1) as cluster:
        run_some(cluster, 1)
        moved = next(n for n in cluster.names() if n != cluster.leader())
        stop(cluster, moved)
        old = cluster.node(moved)["raft"]
        new = f"127.0.0.1:{free_port()}"
        for name in cluster.names():
            conf = config_of(cluster, name)
            conf.write_text(conf.read_text().replace(old, new))
        for name in cluster.names():
            if name != moved:
                stop(cluster, name)
                cluster.start(name)
                wait_for("quorum", lambda: cluster.nl("run", "a1", "--", "true").returncode == 0)
        cluster.start(moved)
        cluster.wait_healthy()
        check_tasks(cluster, 1)
        cluster.verify()


def test_another_secret():
    """Node by node: the first is alone until most have it, and status says where to look."""
    with Cluster(agents=1) as cluster:
        first, *rest = cluster.names()
        (cluster.dir / "secret").write_text("another secret that the nodes share\n")
        stop(cluster, first)
        cluster.start(first)

        def told():
            notes = cluster.status()["notes"]
            return any(first in n and "accepts neither" in n and "refused" in n for n in notes)

        wait_for("status tells why it is alone", told)
        # Raft connects on its own schedule, so its refusal can follow the one of gRPC.
        logs = [cluster.dir / n / "nodelinkd.log" for n in cluster.names()]
        wait_for("a refused Raft connection",
                 lambda: any("it does not know the secret" in log.read_text() for log in logs))
        assert cluster.nl("run", "a1", "--", "true").returncode == 0
        for name in rest:
            stop(cluster, name)
            cluster.start(name)
        cluster.wait_healthy()
        assert cluster.nl("run", "a1", "--", "true").returncode == 0


def test_who_is_restarted_next():
    with Cluster(agents=0) as cluster:

        def check():
            return cluster.nl("node", "upgrade-check", "-o", "json")

        def says_yes():
            r = check()
            return r.returncode == 0 and json.loads(r.stdout)

        told = wait_for("a node may be restarted", says_yes)
        leader = cluster.leader()
        assert told["ok"] and told["next"] in set(cluster.names()) - {leader}, told
        assert all(n["rules"] and n["version"] for n in told["nodes"]), told
        cluster.kill(told["next"])
        refused = check()
        reasons = json.loads(refused.stdout)["reasons"]
        assert refused.returncode == 1 and any(told["next"] in r for r in reasons), reasons
        cluster.start(told["next"])
        wait_for("the next one may be restarted", says_yes)
