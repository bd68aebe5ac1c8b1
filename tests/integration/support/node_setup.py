"""Runs `nodelinkd init` and `nodelinkd setup` for hosts that are directories."""

import getpass
import os
import signal
import subprocess

import pytest
from harness import BIN, RAFT_FLAGS, SLOW
from ports import free_ports

HOSTS = {"n1": "127.0.0.1", "n2": "127.0.0.2", "n3": "127.0.0.3"}


@pytest.fixture(autouse=True)
def settings(tmp_path_factory, monkeypatch):
    """Provides an empty configuration directory for the nodelink client."""
    home = tmp_path_factory.mktemp("home")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home))
    for name in [n for n in os.environ if n.startswith("NODELINK_")]:
        monkeypatch.delenv(name)
    return home / "nodelink"


def run(program, *args, **kw):
    command = [BIN / program, *map(str, args)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120 * SLOW, **kw)


def start_node(programs, conf, log, *flags):
    """Starts a node in its own session, as `local up` does. Where Linux schedules by session, the
    node would otherwise split one share of the processor with the clients of all running tests."""
    return subprocess.Popen([programs / "nodelinkd", "--config", conf, *flags], stdout=log,
                            stderr=log, start_new_session=True)


def init(directory, *more, **kw):
    nodes = [a for name, host in HOSTS.items() for a in ("--node", f"{name}={host}")]
    return run("nodelinkd", "init", "--name", "prod", *nodes, "--dir", directory, *more, **kw)


def set_up(directory, name, *more):
    where = directory / name
    dirs = ["--dir", where / "etc", "--data-dir", where / "data", "--user", getpass.getuser()]
    return run("nodelinkd", "setup", directory / f"{name}.node", *dirs, *more)


class Nodes:
    """The nodes created by `nodelinkd init`, each set up in its own subdirectory."""

    def __init__(self, directory, settings):
        self.directory, self.running = directory, {}
        self.ports = {7000 + i: free_ports(3) + i for i in range(3)}
        self.change_ports(settings / "clusters/prod/cluster.conf")
        for name in HOSTS:
            made = set_up(directory, name)
            assert made.returncode == 0, made.stderr
            assert f"nodelinkd --config {directory / name}/etc/nodelinkd.conf" in made.stdout

    def change_ports(self, conf):
        text = conf.read_text()
        for usual, port in self.ports.items():
            text = text.replace(f":{usual}", f":{port}")
        conf.write_text(text)

    def start(self, name):
        conf = self.directory / name / "etc/nodelinkd.conf"
        self.change_ports(conf)
        assert run("nodelinkd", "validate", conf).stdout == "OK\n"
        self.launch(name)

    def launch(self, name):
        conf = self.directory / name / "etc/nodelinkd.conf"
        # Rebalancing would reconnect an agent in the middle of any test that takes half a minute.
        flags = [*RAFT_FLAGS, "--rebalance-after", "0"]
        with open(self.directory / f"{name}.log", "a") as log:
            self.running[name] = start_node(BIN, conf, log, *flags)

    def kill(self, name):
        self.running[name].send_signal(signal.SIGKILL)
        self.running.pop(name).wait()

    def close(self):
        for name in list(self.running):
            self.kill(name)


@pytest.fixture
def nodes(tmp_path, settings):
    made = init(tmp_path / "prod")
    assert made.returncode == 0, made.stderr
    assert "    nodelink status --wait healthy\n" in made.stdout
    nodes = Nodes(tmp_path / "prod", settings)
    yield nodes
    nodes.close()
