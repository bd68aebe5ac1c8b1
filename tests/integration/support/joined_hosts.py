"""Hosts that join with `nodelink-agent join`, and the cluster that they join."""

import json
import os
import signal
import ssl
import subprocess
import urllib.request

import pytest
from harness import BIN, SLOW, wait_for
from node_setup import HOSTS, Nodes, init, run


class Host:
    """A directory that stands for a host: its settings, its state and its agent."""

    def __init__(self, cluster, root, name):
        self.cluster, self.root, self.name, self.agent = cluster, root / name, name, None
        self.conf = self.root / "etc/agent.conf"

    def command(self, token, *more, server=None):
        dirs = ["--dir", self.root / "etc", "--state-dir", self.root / "state"]
        server = server or self.cluster.address("n1")
        return ["join", server, "--token", token, "--name", self.name, *dirs, *more]

    def join(self, token, *more, **kw):
        return run("nodelink-agent", *self.command(token, *more, **kw))

    def start(self):
        with open(self.root / "log", "a") as log:
            self.agent = subprocess.Popen(
                [BIN / "nodelink-agent", "--config", self.conf, "--supervisor-idle-exit", "1s"],
                stdout=log,
                stderr=log,
            )

    def leave(self):
        return run("nodelink-agent", "leave", "--dir", self.root / "etc")

    def stop(self):
        if self.agent is not None:
            self.agent.send_signal(signal.SIGQUIT)
            self.agent.wait(30 * SLOW)


class Cluster(Nodes):
    # Environment variables with the CLI's certificate files, for nodes that require a client
    # certificate.
    client_files = {}

    def nodelink(self, *args):
        addresses = ",".join(self.address(name) for name in HOSTS)
        env = {"NODELINK_ADDR": addresses, "NODELINK_CACERT": f"{self.directory}/ca.pem"}
        token = ["--token-file", self.directory / "admin.token"]
        return run("nodelink", *token, *args, env={**os.environ, **env, **self.client_files})

    def address(self, name):
        return f"{HOSTS[name]}:{self.ports[7000]}"

    def token(self, *more):
        made = self.nodelink("agent", "join-token", *more)
        assert made.returncode == 0, made.stderr
        return made.stdout.strip()

    def tokens(self):
        """Returns the listed join tokens by ID."""
        found = self.nodelink("agent", "join-token", "list", "-o", "json")
        return {t["id"]: t for t in json.loads(found.stdout)}

    def leader(self):
        def known():
            return json.loads(self.nodelink("status", "-o", "json").stdout)["leader"]

        return wait_for("a leader", known)

    def agents(self):
        found = self.nodelink("agent", "list", "-o", "json")
        assert found.returncode == 0, found.stderr
        return {a["id"]: a for a in json.loads(found.stdout)}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    root = tmp_path_factory.mktemp("join")
    made = init(root / "prod", env={**os.environ, "XDG_CONFIG_HOME": str(root)})
    assert made.returncode == 0, made.stderr
    nodes = Cluster(root / "prod", root / "nodelink")
    for name in HOSTS:
        nodes.start(name)
    status = nodes.nodelink("status", "--wait", "healthy", "--timeout", "30s")
    assert status.returncode == 0, status.stderr + status.stdout
    yield nodes
    nodes.close()


def join_token(nodes):
    return nodes.ok("agent", "join-token", "--label", "role=web").strip()


def http_status(nodes, token, path="status"):
    host, _, _, port = nodes.places["n1"].split(":")
    request = urllib.request.Request(
        f"https://{host}:{port}/v1/{path}", headers={"Authorization": f"Bearer {token.strip()}"}
    )
    tls = ssl.create_default_context(cafile=nodes.directory / "ca.pem")
    with urllib.request.urlopen(request, context=tls, timeout=30 * SLOW) as response:
        return json.load(response)
