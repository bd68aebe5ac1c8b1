"""Finds the files of a local cluster's nodes, starts a node, and chooses the leader."""

import hashlib
import pathlib
import re
import subprocess

import partition
from harness import BIN, SLOW, Cluster, wait_for
from prometheus import figures


def start(*args, timeout=30, **kw):
    return subprocess.run(
        [BIN / "nodelinkd", *map(str, args)],
        capture_output=True,
        text=True,
        timeout=timeout * SLOW,
        stdin=subprocess.DEVNULL,
        **kw,
    )


def config_of(cluster, name):
    return next(pathlib.Path(cluster.node(name)["dir"]).rglob("nodelinkd.conf"))


def digest(directory):
    """Names and contents of all files below, but the lock, which holds the last pid."""
    h = hashlib.sha256()
    for path in sorted(pathlib.Path(directory).rglob("*")):
        if path.is_file() and path.name != "lock" and not path.name.endswith("log"):
            h.update(str(path).encode() + path.read_bytes())
    return h.hexdigest()


def data_dir(cluster, name):
    for line in config_of(cluster, name).read_text().splitlines():
        if line.startswith("data-dir"):
            return pathlib.Path(line.split("=", 1)[1].strip())
    raise AssertionError("no data-dir")


def others(cluster, name):
    return [n for n in cluster.names() if n != name]


def log_of(cluster, name):
    return (pathlib.Path(cluster.node(name)["dir"]) / "nodelinkd.log").read_text(errors="replace")


def addresses(cluster, names):
    return ",".join(cluster.addr(n) for n in names)


def run_true(cluster, names=None):
    """A command through these nodes; another try under a new id is another task."""
    args = ["--addr", addresses(cluster, names)] if names else []
    r = cluster.nl("run", "a1", *args, "--", "true")
    return r.returncode == 0


def back_to_health(cluster, *names):
    """What was stopped starts again, and nothing was lost or doubled."""
    for name in names:
        cluster.start(name)
    cluster.wait_healthy(60)
    assert run_true(cluster)
    cluster.verify()


def make_leader(cluster, name):
    """Stops whoever else leads until this one does."""
    for _ in range(20):
        leader = partition.leader_among(cluster, cluster.names())
        if leader == name:
            return
        cluster.local("pause", leader)
        try:
            partition.leader_among(cluster, others(cluster, leader))
        finally:
            cluster.local("resume", leader)
        cluster.wait_healthy()
    raise AssertionError(f"{name} never leads")


def page(cluster, name):
    return figures(cluster.node(name))


def set_election_timeout(cluster: Cluster, name: str, timeout: str) -> None:
    """Restarts the node with this setting."""
    path = pathlib.Path(cluster.node(name)["dir"]) / "nodelinkd.conf"
    text = re.sub(r"(?m)^election-timeout.*\n", "", path.read_text())
    path.write_text(f"{text}election-timeout = {timeout}\n")
    cluster.kill(name)
    cluster.start(name)
    cluster.wait_healthy()


def pin_leader(cluster: Cluster, leader: str, followers: list[str]) -> None:
    """Keeps these followers from replacing the leader when it stalls."""
    for name in followers:
        set_election_timeout(cluster, name, "1m")
    wait_for(f"{leader} leads", lambda: cluster.nl("node", "lead", leader).returncode == 0)
