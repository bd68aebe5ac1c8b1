"""`nodelink drill`: faults on a local cluster under load, and a verdict that can be bad."""

import json
import os
import re
import signal
import threading

from harness import Cluster, alive, wait_for

ANY_GAP = ("--max-host-gap", "0s")  # a busy machine can stall a host for any time


def drill(cluster, *args):
    r = cluster.nl("drill", *args, *ANY_GAP, "--dir", str(cluster.dir), "-o", "json", timeout=300)
    return r.returncode, {d["drill"]: d for d in json.loads(r.stdout)}


def pending(pid, number):
    """The process was sent this signal and has not taken it."""
    with open(f"/proc/{pid}/status") as f:
        signals = next(line for line in f if line.startswith("ShdPnd:"))
    return int(signals.split()[1], 16) >> (number - 1) & 1


def test_what_a_cluster_survives():
    with Cluster(agents=3) as cluster:
        cluster.kill("n1")  # as README.md has it: the drill starts it first
        before = {n["name"]: n["pid"] for n in cluster.config()["nodes"]}
        names = ["leader-kill", "leader-silent", "link-kill", "rolling-restart"]
        code, found = drill(cluster, *names)
        assert code == 0, found
        assert list(found) == names
        for d in found.values():
            assert d["passed"] and d["acknowledged"] > 0 and d["host_gap_ms"] > 0, d
            assert (d["lost"], d["twice"], d["wrong"]) == (0, 0, 0), d
        after = {n["name"]: n["pid"] for n in cluster.config()["nodes"]}
        assert not any(alive(pid) for pid in before.values())
        assert all(alive(pid) for pid in after.values())
        cluster.wait_healthy()
        cluster.verify()


def test_nodes_come_and_go():
    """Disks are lost, most of them at once, then the nodes themselves change."""
    names = ["disk-lost", "quorum-lost", "node-add", "node-remove", "node-replace",
             "rolling-upgrade"]
    with Cluster(agents=2) as cluster:
        before = cluster.names()
        cluster.nl("schedule", "add", "daily", "a1", "--every", "24h", "--", "true")
        code, found = drill(cluster, *names)
        assert code == 0 and list(found) == names, json.dumps(found, indent=1)
        for d in found.values():
            assert d["passed"] and (d["lost"], d["twice"], d["wrong"]) == (0, 0, 0), d
        assert len(cluster.names()) == 3 and cluster.names() != before
        # As DIR/env has them now.
        cluster.env["NODELINK_ADDR"] = ",".join(cluster.addr(n) for n in cluster.names())
        cluster.wait_healthy()
        assert cluster.json("schedule", "show", "daily")["health"]["state"] == "new"  # not held
        cluster.verify()


def test_a_task_that_ran_twice_is_found():
    """The commands' own file decides; here it gets a line more, as by a second start."""
    with Cluster(agents=1) as cluster:
        evidence = cluster.dir / "drill"

        def run_again():
            wait_for("tasks ran", lambda: evidence.exists() and len(evidence.read_text()) > 8)
            with open(evidence, "a") as f:
                f.write(evidence.read_text().splitlines()[0] + "\n")
                f.write("01KCQ0000000000000000000AA 1\n")  # of an earlier drill, late

        thread = threading.Thread(target=run_again)
        thread.start()
        code, found = drill(cluster, "link-kill")
        thread.join()
        assert code == 1
        assert found["link-kill"]["twice"] == 1 and not found["link-kill"]["passed"]
        assert found["link-kill"]["example"].endswith("ran more than once")


def test_interrupted_while_a_node_stops():
    """The node is started again all the same, when the old process has left its ports."""
    with Cluster(agents=1) as cluster:
        pid = cluster.node("n1")["pid"]
        p = cluster.spawn("drill", "rolling-restart", "--dir", str(cluster.dir))
        assert b"rolling-restart" in p.stderr.readline()
        os.kill(pid, signal.SIGSTOP)
        wait_for("it is told to stop", lambda: pending(pid, signal.SIGTERM))
        p.send_signal(signal.SIGINT)
        wait_for("the drill takes it", lambda: not pending(p.pid, signal.SIGINT))
        os.kill(pid, signal.SIGCONT)
        p.communicate(timeout=120)
        cluster.wait_healthy()


def test_watch():
    """The operator breaks it."""
    with Cluster(agents=2, sets=["strict=true"]) as cluster:
        p = cluster.spawn("drill", "--watch", "6s", "--max-host-gap", "1h", "-o", "json")
        wait_for("the drill", lambda: cluster.json("task", "list", "--state", "completed"))
        cluster.kill(cluster.owner("a1"))
        out, err = p.communicate(timeout=120)
        assert p.returncode == 0, err.decode()
        (d,) = json.loads(out)
        assert d["passed"] and d["acknowledged"] > 0 and d["write_gap_ms"] > 0


def watch_while_cut_off(cluster, agents):
    """Runs a drill in which these agents are silent for more than its limit of one second."""
    links = [cluster.agent(a)["pid"] for a in agents]
    p = cluster.spawn("drill", "--watch", "1h", "--max-host-gap", "1s", "-o", "json")

    def waiting():
        tasks = cluster.json("task", "list", "--agent", agents[0], "--limit", 0)
        return [t["created_ms"] for t in tasks if not t["finished_ms"]] or [0]

    earlier = len(cluster.json("task", "list", "--limit", 0))
    try:
        wait_for("the drill", lambda: len(cluster.json("task", "list", "--limit", 0)) > earlier)
        for pid in links:
            os.kill(pid, signal.SIGSTOP)
        wait_for("tasks wait for 2 s", lambda: max(w := waiting()) - min(w) > 2000, every=0.5)
    finally:
        for pid in links:
            os.kill(pid, signal.SIGCONT)
        p.send_signal(signal.SIGINT)
    out, _ = p.communicate(timeout=300)
    return p.returncode, json.loads(out)[0]


def test_hosts_that_are_cut_off_fail_the_drill():
    """The cluster acknowledges every task, and every task runs in the end."""
    with Cluster(nodes=1, agents=2) as cluster:
        for agents in (["a2"], ["a1", "a2"]):
            cluster.wait_healthy()
            code, d = watch_while_cut_off(cluster, agents)
            assert code == 1 and not d["passed"] and d["host_gap_ms"] > 1000, d
            assert d["acknowledged"] > 0 and (d["lost"], d["wrong"]) == (0, 0), d
            assert re.match(r"host a\d could not run a command for .*--max-host-gap", d["example"])
