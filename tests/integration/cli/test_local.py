"""`nodelink local`: the cluster for trials and drills that scripts rely on."""

import json
import os
import re
import signal
import stat
import subprocess

import pytest
from harness import BIN, SLOW, Cluster, alive, processes_with, wait_for
from ports import free_port


def state_of(pid):
    with open(f"/proc/{pid}/stat") as f:
        return f.read().rsplit(")", 1)[1].split()[0]


def test_files_and_life():
    with Cluster(nodes=3, agents=2) as c:
        config = json.loads((c.dir / "cluster.json").read_text())
        assert [n["name"] for n in config["nodes"]] == ["n1", "n2", "n3"]
        assert [a["id"] for a in config["agents"]] == ["a1", "a2"]
        for n in config["nodes"]:
            assert {"name", "id", "grpc", "raft", "http", "pid", "dir"} <= set(n) and alive(
                n["pid"]
            )
        for a in config["agents"]:
            assert {"id", "pid", "supervisor_pid", "token_file", "dir"} <= set(a)
            assert alive(a["pid"]) and alive(a["supervisor_pid"])
            assert stat.S_IMODE(os.stat(a["token_file"]).st_mode) == 0o600
        assert stat.S_IMODE(os.stat(c.dir / "env").st_mode) == 0o600
        assert c.env["NODELINK_ADDR"] == ",".join(n["grpc"] for n in config["nodes"])

        assert c.local("status").returncode == 0
        supervisor = config["agents"][0]["supervisor_pid"]
        os.kill(supervisor, signal.SIGSTOP)
        wait_for("the supervisor stands still", lambda: state_of(supervisor) == "T")
        assert c.local("status").returncode == 1
        os.kill(supervisor, signal.SIGCONT)
        c.kill("n2")
        assert not alive(config["nodes"][1]["pid"])
        assert c.local("status").returncode == 1
        c.start("n2")
        assert c.local("pause", "n1").returncode == 0
        wait_for("n1 stands still", lambda: state_of(c.node("n1")["pid"]) == "T")
        assert c.local("resume", "n1").returncode == 0
        c.kill("a1")
        assert not alive(config["agents"][0]["pid"]) and alive(
            config["agents"][0]["supervisor_pid"]
        )
        c.start("a1")
        c.kill("a2", "--supervisor")
        assert not alive(config["agents"][1]["supervisor_pid"])
        c.wait_healthy()
        assert c.nl("run", "a2", "--", "true").returncode == 0

        pids = [n["pid"] for n in c.config()["nodes"]]
        pids += [p for a in c.config()["agents"] for p in (a["pid"], a["supervisor_pid"])]
        assert c.local("down").returncode == 0
        wait_for("all ended", lambda: not any(alive(p) for p in pids))
        assert c.local("down").returncode == 0  # again: nothing to do, no error
        c.up()  # the same directory: starts again with its data
        c.wait_healthy()
        assert c.nl("run", "a1", "--", "true").returncode == 0

        # Also when the cluster does not know its agents any more.
        assert c.nl("agent", "delete", "a1", "--force").returncode == 0
        assert c.nl("agent", "token", "revoke", "a2").returncode == 0
        assert c.local("down").returncode == 0
        c.up()
        assert c.nl("run", "a1,a2", "--", "true").returncode == 0


def test_nodes_are_added_and_removed():
    """1, 3, and 1 again; then the only one is replaced."""
    with Cluster(nodes=1, agents=1, sets=["retention-count=77"]) as c:
        for name in ("n2", "n3"):
            r = c.local("add-node", "-o", "json")
            assert r.returncode == 0, r.stderr
            assert json.loads(r.stdout)["name"] == name
        assert c.names() == ["n1", "n2", "n3"]
        c.wait_healthy()
        status = c.status()
        assert {n["name"]: n["role"] for n in status["nodes"]}.keys() == {"n1", "n2", "n3"}
        assert "retention-count = 77" in (c.dir / "n3/nodelinkd.conf").read_text()
        env = (c.dir / "env").read_text()
        assert all(n["grpc"] in env for n in c.config()["nodes"])
        c.kill("n3")
        c.start("n3")
        c.wait_healthy()
        for name in ("n1", "n2"):
            pid = c.node(name)["pid"]
            r = c.local("remove-node", name)
            assert r.returncode == 0 and f"{name} is removed" in r.stdout, r.stderr
            assert not alive(pid)
        r = c.local("remove-node", "n3")
        assert r.returncode == 1 and "the only voter" in r.stderr
        r = c.local("add-node", "--replaces", "n3")
        assert r.returncode == 0, r.stderr
        assert c.names() == ["n4"]
        assert c.local("remove-node", "n3").returncode == 2
        c.env["NODELINK_ADDR"] = c.addr("n4")  # as DIR/env has it now
        assert [n["name"] for n in c.status()["nodes"]] == ["n4"]


def test_one_node_one_agent():
    with Cluster(nodes=1, agents=1) as c:
        assert c.nl("run", "a1", "--", "echo hi").stdout == "hi\n"


def test_a_directory_with_a_blank(tmp_path):
    """What it prints can be typed."""
    c = Cluster(nodes=1, agents=1)
    c.dir.rmdir()
    c.dir = tmp_path / "a b"
    with c:
        c.local("down")
        said = c.local("up", "--nodes", "1", "--agents", "1").stdout
        for what in ("next", "stop"):
            line = re.search(rf"(?m)^{what}: (.*)$", said)[1]
            r = subprocess.run(["bash", "-ec", line], env=c.env, capture_output=True, text=True)
            assert r.returncode == 0, r.stderr


def test_unknown_name_is_said():
    with Cluster(nodes=1, agents=0) as c:
        r = c.local("kill", "n9")
        assert r.returncode != 0 and "n9" in r.stderr


RESERVE_MOST_PORTS = """
import subprocess, sys
nodelink, directory = sys.argv[1:]
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
for first in range(10000, 32000, 1000):  # one process for each range, to stay below 1024 files
    subprocess.Popen([sys.executable, "-c", f'''
import signal, socket
held = [socket.socket() for port in range(990)]
for port, s in enumerate(held, {first}):
    s.bind(("127.0.0.1", port))
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
print(flush=True)
signal.pause()'''], stdout=subprocess.PIPE).stdout.readline()
subprocess.run([nodelink, "local", "up", "--dir", directory, "--nodes", "1", "--agents", "0"],
               check=True)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs namespaces")
def test_reserved_ports_are_not_chosen(tmp_path):
    """A port that is bound without a listener belongs to a server that is about to start."""
    alone = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    script = ["/usr/bin/python3", "-c", RESERVE_MOST_PORTS, BIN / "nodelink", tmp_path / "c"]
    subprocess.run([*alone, *script], check=True, timeout=120)
    node = json.loads((tmp_path / "c/cluster.json").read_text())["nodes"][0]
    assert all(int(node[k].split(":")[1]) % 1000 >= 990 for k in ("grpc", "raft", "http")), node


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("waits_for", ["nodes", "agents"])
def test_an_interrupted_start_leaves_no_processes(number, waits_for):
    # With either setting, the cluster cannot become ready before the signal.
    if waits_for == "nodes":
        c = Cluster(nodes=3, agents=1, sets=["election-timeout=60s"])
    else:
        c = Cluster(nodes=1, agents=3, agent_sets=[f"proxy=http://127.0.0.1:{free_port()}"])
    c.env["TEST_CLUSTER"] = str(c.dir)
    marker = f"TEST_CLUSTER={c.dir}"
    up = c.spawn("local", "up", "--dir", c.dir, *c.args, text=True)
    try:
        wait_for(f"the {waits_for} start", lambda: len(processes_with(marker)) > 3)
        up.send_signal(number)
        _, errors = up.communicate(timeout=60 * SLOW)
        assert not processes_with(marker)
        assert up.returncode == 128 + number and "stopping the cluster" in errors, errors
    finally:
        up.kill()
        c.close()


def test_down_finds_a_node_that_a_killed_start_did_not_record():
    with Cluster(nodes=1, agents=0) as c:
        c.kill("n1")
        before = (c.dir / "cluster.json").read_text()
        c.start("n1")
        c.wait_healthy()
        pid = c.node("n1")["pid"]
        (c.dir / "cluster.json").write_text(before)
        assert "is already running" in c.local("up", *c.args).stderr
        assert c.local("down").returncode == 0 and not alive(pid)
