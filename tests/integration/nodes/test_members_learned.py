"""Agents and clients still find the cluster after all its nodes have been replaced one by one."""

import contextlib
import os
import re
import subprocess
import time

import pytest

from fake_agents import JournalAgent, StockAgent
from harness import (BIN, RECONNECT, SLOW, Cluster, Control, alive, assert_not_dropped,
                     files_below, stubs, wait_for)
from names import NAME, Name, impossible
from node_control import config_of
from openssl_certs import make_cert
from ports import free_ports

C = stubs()["control"]
CHANGE = C.ChangeNodeRequest


class Growing:
    """A cluster that can add nodes beyond those created by `nodelink local up`."""

    def __init__(self, **made):
        self.cluster = cluster = Cluster(sets=["drain-timeout=1s"], **made).__enter__()
        self.addresses = {name: cluster.addr(name) for name in cluster.names()}
        self.processes = {}

    def control(self, name):
        channel = self.cluster.channel(self.addresses[name], RECONNECT)
        stub = stubs()["control_grpc"].ControlServiceStub(channel)
        return Control(stub, self.cluster.env["NODELINK_TOKEN"])

    def members(self, name):
        """Returns {name: member} as seen by the given node."""
        status = self.control(name).GetStatus(C.GetStatusRequest(), wait_for_ready=True)
        return {m.name: m for m in status.members}

    def add(self, name, asked, rpc=None, **fields):
        """Adds and starts a new node, and waits until it is a voter."""
        first = free_ports(3)
        raft, free, http = (f"127.0.0.1:{port}" for port in range(first, first + 3))
        rpc = rpc or free
        change = CHANGE(verb=CHANGE.ADD, node=name, raft_address=raft, grpc_address=rpc, **fields)
        made = self.control(asked).ChangeNode(change, timeout=60)
        known = self.members(asked)[asked]
        self.addresses[name] = rpc
        self.start(name, made, (raft, rpc, http), known)
        wait_for(f"{name} votes", lambda: self.members(name)[name].role == "voter", 60)

    def start(self, name, made, addresses, known):
        """Starts a new node in join mode. It is configured with its own ID and only one existing
        member."""
        raft, rpc, http = addresses
        home = self.cluster.dir / name
        data = home / "data"
        (data / "raft").mkdir(parents=True)
        identity = f"format 2\ncluster local\nnode {made.id}\nstate joining\n"
        if made.incarnation:
            identity += f"incarnation {made.incarnation}\n"
        (data / "identity").write_text(identity)
        settings = {
            "node-id": made.id,
            "node-name": name,
            "data-dir": data,
            "raft-address": raft,
            "grpc-address": rpc,
            "http-listen": http,
            "members": f"{known.name}/{known.id}/{known.raft_address}/{known.grpc_address},"
            f"{name}/{made.id}/{raft}/{rpc}",
        }
        text = config_of(self.cluster, "n1").read_text()
        for key, value in settings.items():
            text, n = re.subn(f"(?m)^{key} = .*$", f"{key} = {value}", text)
            assert n == 1, key
        (home / "nodelinkd.conf").write_text(text)
        with open(home / "nodelinkd.log", "wb") as log:
            args = [BIN / "nodelinkd", "--config", home / "nodelinkd.conf"]
            self.processes[name] = subprocess.Popen(args, stdout=log, stderr=log)

    def replace(self, old, new, asked):
        """Replaces a node, and waits until the old node's process exits by itself."""
        pid = self.cluster.node(old)["pid"]
        self.add(new, asked, replaces=old)
        wait_for(f"{old} is removed", lambda: old not in self.members(new), 60)
        wait_for(f"{old} ends", lambda: not alive(pid), 60)

    def __enter__(self):
        return self

    def __exit__(self, *why):
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(30 * SLOW)
            process.kill()
            process.wait()
        self.cluster.__exit__(*why)


def cached(cluster):
    """Returns the node addresses that the agent has cached on its disk."""
    (path,) = files_below(cluster.dir / "a1", "servers.cache")
    return {line[7:] for line in path.read_text().splitlines() if line.startswith("server ")}


class Client:
    """A CLI user whose configuration names only the three original nodes."""

    def __init__(self, cluster, home):
        self.cluster, self.env = cluster, {"XDG_CONFIG_HOME": str(home)}
        self.entry = home / "nodelink/clusters/prod"
        self.entry.mkdir(parents=True)
        self.conf = f"addresses = {cluster.env['NODELINK_ADDR']}\ntoken-file = token\n"
        self.conf += f"ca-file = {cluster.ca}\n"
        (self.entry / "cluster.conf").write_text(self.conf)
        (self.entry / "token").write_text(cluster.env["NODELINK_TOKEN"])
        (self.entry / "token").chmod(0o600)

    def run(self, *args):
        return self.cluster.nl("--cluster", "prod", *args, env=self.env)

    def tomorrow(self):
        """Makes the client's member cache more than a day old."""
        then = time.time() - 25 * 3600
        os.utime(self.entry / "members", (then, then))

    def learned(self):
        line = re.search("(?m)^addresses = (.*)$", (self.entry / "members").read_text())
        return set(line[1].split(", "))


def test_agent_and_client_find_nodes_that_were_replaced(tmp_path):
    with Growing(agents=1) as growing:
        replace_all(growing, tmp_path)


def replace_all(growing, home):
    cluster, at = growing.cluster, growing.addresses
    client = Client(cluster, home)
    assert client.run("task", "list").returncode == 0
    assert client.learned() == set(at.values())

    # An agent learns of added and removed nodes without reconnecting.
    epoch = cluster.json("agent", "show", "a1")["epoch"]
    owner = cluster.owner("a1")
    gone, asked = [n for n in cluster.names() if n != owner]
    growing.add("n4", asked)
    wait_for("the agent knows n4", lambda: cached(cluster) == set(at.values()))
    remove = CHANGE(verb=CHANGE.REMOVE, node=gone)
    growing.control("n4").ChangeNode(remove, timeout=60)
    del at[gone]
    wait_for(f"the agent has forgotten {gone}", lambda: cached(cluster) == set(at.values()))
    now = cluster.json("agent", "show", "a1", "--addr", at["n4"])["epoch"]
    assert_not_dropped(cluster.dir / "a1/agent.log", epoch, now)
    growing.replace(asked, "n5", "n4")
    del at[asked]
    wait_for("the agent knows n5", lambda: cached(cluster) == set(at.values()))
    client.tomorrow()
    assert client.run("task", "list").returncode == 0
    assert client.learned() == set(at.values())

    # Replace the last node in the agent's and client's configuration while the agent is down.
    cluster.kill("a1")
    growing.replace(owner, "n6", "n4")
    r = client.run("status")
    assert r.returncode == 0, r.stdout + r.stderr
    assert all(name in r.stdout for name in ("n4", "n5", "n6")) and owner not in r.stdout
    cluster.start("a1")
    wait_for("the agent is back", lambda: client.run("run", "a1", "--", "true").returncode == 0)
    wait_for("the agent knows n6", lambda: cached(cluster) == {at[n] for n in ("n4", "n5", "n6")})
    assert client.run("run", "a1", "--", "echo here").stdout == "here\n"
    assert (client.entry / "cluster.conf").read_text() == client.conf


class Listener(JournalAgent):
    """A fake agent that records the Pong messages that the node sends unprompted."""

    news = ()

    def on_pong(self, request):
        self.news = (*self.news, request)


def test_agents_that_know_nothing_of_it():
    """A member update comes in a Pong, which an agent may ignore. An agent that speaks only the
    base protocol receives no update."""
    with Growing(nodes=1, agents=0) as growing:
        cluster = growing.cluster
        earlier, stock = Listener(cluster, "e1").join("n1"), StockAgent(cluster, "s1", "n1")
        wait_for("both are connected", lambda: cluster.owners().keys() == {"e1", "s1"})
        growing.add("n2", "n1")
        news = wait_for("news", lambda: [r for r in earlier.news if r.pong.servers])
        assert [list(r.pong.servers) for r in news] == [list(growing.addresses.values())]
        assert not stock.requests
        # Both agents still run tasks on their original streams.
        cluster.submit("e1", "true", options=["--task-id", "t1"])
        wait_for("it has its task", lambda: earlier.starts == ["t1"])
        task = cluster.submit("s1", "exit 3")
        assert cluster.wait_task(task)["exit_code"] == 3
        assert [r.WhichOneof("task") for r in stock.requests] == ["shell_execute"]
        assert earlier.status is None and stock.status is None
        earlier.leave()
        stock.leave()


@pytest.mark.skipif(bool(impossible()), reason=f"no mount namespace here: {impossible()}")
def test_client_whose_name_leads_elsewhere(tmp_path):
    """The client follows a command while its only address, a DNS name, moves to another host."""
    with Growing(nodes=1, agents=1) as growing:
        cluster, name, go = growing.cluster, Name(tmp_path), tmp_path / "go"
        port = cluster.addr("n1").rsplit(":", 1)[1]
        # The node that replaces n1 will use the same certificate, so it names both addresses.
        make_cert(cluster.dir / "n1", "node", "../ca", f"IP:127.0.0.1,IP:127.0.0.2,DNS:{NAME}")
        cluster.kill("n1")
        cluster.start("n1")
        cluster.wait_healthy()
        growing.add("n2", "n1", rpc=f"127.0.0.2:{port}")
        wait_for("the agent knows n2", lambda: len(cached(cluster)) == 2)
        script = f"echo one; while [ ! -e {go} ]; do sleep 0.05; done; echo two"
        run = [BIN / "nodelink", "run", "a1", "--addr", f"{NAME}:{port}", "--", script]
        client = subprocess.Popen(
            name.command(*run), env=cluster.env, stdout=subprocess.PIPE, text=True
        )
        assert client.stdout.readline() == "one\n"
        name.lead_to("127.0.0.2")
        pid = cluster.node("n1")["pid"]
        growing.control("n2").ChangeNode(CHANGE(verb=CHANGE.REMOVE, node="n1"), timeout=60)
        wait_for("n1 ends", lambda: not alive(pid), 60)
        go.touch()
        # The client must resolve the name again sooner than gRPC would by itself (30 s).
        assert client.communicate(timeout=15 * SLOW)[0] == "two\n"
        assert client.returncode == 0
