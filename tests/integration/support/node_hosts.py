"""A cluster from `nodelinkd init` whose nodes a test can add, remove and replace."""

import json
import os
import pathlib
import signal
import ssl
import subprocess

from harness import BIN, RAFT_FLAGS, SLOW, wait_for
from node_setup import run, start_node
from ports import free_ports

QUICK = ["--set", "node-down-after=1s", "--set", "rebalance-after=1s"]


class Nodes:
    """A cluster that `nodelinkd init` creates with one node, n1, and an agent."""

    def __init__(self, root, names=("n1",), stopped=()):
        self.root, self.directory, self.running, self.agent = root, root / "prod", {}, None
        self.places = {}
        env = {**os.environ, "XDG_CONFIG_HOME": str(root / "config")}
        self.env = {k: v for k, v in env.items() if not k.startswith("NODELINK_")}
        first = [f"--node={name}={self.place(name)}" for name in names]
        args = ["--name", "prod", *first, "--dir", self.directory]
        made = run("nodelinkd", "init", *args, env=self.env)
        assert made.returncode == 0, made.stderr
        try:
            for name in names:
                self.set_up(name)
                if name not in stopped:
                    self.start(name)
            if stopped:
                wait_for("a quorum", lambda: self.nodelink("agent", "list").returncode == 0)
            else:
                self.ok("status", "--wait", "healthy", "--timeout", "30s")
        except BaseException:
            self.close()
            raise

    # ---- hosts

    def place(self, name):
        """Allocates and returns a new address with three free ports for the node."""
        first = free_ports(3)
        self.places[name] = f"127.0.0.1:{first + 1}:{first}:{first + 2}"
        return self.places[name]

    def address(self, name):
        host, _, grpc, _ = self.places[name].split(":")
        return f"{host}:{grpc}"

    def data(self, name):
        return self.root / name / "data"

    def conf(self, name):
        return self.root / name / "etc/nodelinkd.conf"

    def set_up(self, name, file=None, code=0):
        dirs = ["--dir", self.conf(name).parent, "--data-dir", self.data(name), "--user", "root"]
        made = run("nodelinkd", "setup", file or self.directory / f"{name}.node", *dirs)
        assert made.returncode == code, made.stdout + made.stderr
        return made.stderr

    def start(self, name):
        with open(self.root / name / "log", "a") as log:
            self.running[name] = start_node(BIN, self.conf(name), log, *RAFT_FLAGS)

    def kill(self, name):
        self.running[name].send_signal(signal.SIGKILL)
        self.running.pop(name).wait()

    def ends(self, name):
        """Waits for the node to exit by itself, as after its removal. Returns its exit code."""
        return self.running.pop(name).wait(30 * SLOW)

    def log(self, name):
        return (self.root / name / "log").read_text()

    # ---- the command line

    def nodelink(self, *args, **kw):
        return run("nodelink", *args, env=self.env, **kw)

    def ok(self, *args):
        r = self.nodelink(*args)
        assert r.returncode == 0, f"{args}\n{r.stdout}\n{r.stderr}"
        return r.stdout

    def refused(self, *args, code=1):
        r = self.nodelink(*args)
        assert r.returncode == code, (args, r.stdout, r.stderr)
        return r.stderr

    def json(self, *args):
        return json.loads(self.ok(*args, "-o", "json"))

    def list(self):
        return {n["name"]: n for n in self.json("node", "list")}

    def add(self, name, *more):
        """Runs `nodelink node add`, then sets up the node as the command's output instructs."""
        place = self.places.get(name) or self.place(name)
        said = self.json("node", "add", f"{name}={place}", "--dir", self.directory, *QUICK, *more)
        self.join(name, said)
        return said

    def join(self, name, said, host=None):
        assert said["command"] == f"nodelinkd setup {name}.node"
        assert pathlib.Path(said["file"]).stat().st_mode & 0o777 == 0o600
        self.set_up(host or name, said["file"])
        self.start(host or name)
        self.wait_voter(name, said["id"])

    def wait_voter(self, name, id):
        def is_voter():
            node = self.list().get(name, {})
            return (node.get("id"), node.get("role"), node.get("up"), node.get("replaces")) == (
                id, "voter", True, None)

        wait_for(f"{name} has a vote", is_voter, every=0.2)

    def start_agent(self):
        """Starts an agent that knows all node addresses allocated so far."""
        token = self.ok("agent", "join-token").strip()
        servers = ",".join(map(self.address, self.places))
        etc, state = self.root / "a1/etc", self.root / "a1/state"
        made = run("nodelink-agent", "join", servers, "--token", token, "--name", "a1",
                   "--dir", etc, "--state-dir", state)
        assert made.returncode == 0, made.stderr
        with open(self.root / "a1/log", "a") as log:
            self.agent = subprocess.Popen(
                [BIN / "nodelink-agent", "--config", etc / "agent.conf",
                 "--supervisor-idle-exit", "1s"], stdout=log, stderr=log)
        there = ["run", "a1", "--", "true"]
        wait_for("the agent is there", lambda: self.nodelink(*there).returncode == 0)

    def close(self):
        if self.agent is not None:
            self.agent.send_signal(signal.SIGQUIT)
            self.agent.wait(30 * SLOW)
        for name in list(self.running):
            self.kill(name)


class Http:
    """Adapts `Nodes` to the cluster interface that http_client.Api expects."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.env = {"NODELINK_TOKEN": (nodes.directory / "admin.token").read_text().strip()}
        self.tls = ssl.create_default_context(cafile=nodes.directory / "ca.pem")

    def node(self, name):
        host, _, _, http = self.nodes.places[name].split(":")
        return {"http": f"{host}:{http}"}
