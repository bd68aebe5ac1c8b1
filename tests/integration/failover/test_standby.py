"""Standby connections between real agents and nodes."""

import contextlib
import datetime
import os
import pathlib
import signal
import socket
import subprocess
import time
from collections.abc import Iterator

import pytest

import proxied_cluster
from fake_agents import JournalAgent
from harness import (BIN, SLOW, Cluster, Evidence, assert_not_dropped, assert_stayed_connected,
                     preload, wait_for)
from openssl_certs import make_cert
from prometheus import figures
from standby_agents import SWITCH, configure, log, standbys, wait_standbys
from tls_cluster import NODES, TlsCluster

SETS = ["rebalance-after=0", f"leaderless-grace={3 * SLOW}s"]


def standby_node(c: Cluster) -> str:
    """Returns the node that holds the standby connection of the cluster's only agent."""

    def on_another_node() -> str | None:
        nodes = list(standbys(c))
        return nodes[0] if len(nodes) == 1 and nodes[0] != c.owner("a1") else None

    return wait_for("one standby, on another node than the agent's", on_another_node)


@pytest.fixture
def c() -> Iterator[Cluster]:
    with Cluster(agents=1, sets=SETS) as cluster:
        yield cluster


def test_takeover_from_a_dead_leader(c: Cluster, evidence: Evidence) -> None:
    """When its node dies, the agent switches to its standby connection to another node. The test
    deletes the token file, so that the agent cannot open a new connection instead."""
    go = c.dir / "go"
    task = c.submit("a1", evidence.command("t", f"until [ -e {go} ]; do sleep 0.05; done"))
    c.wait_task(task, states={"running"})

    def leads_with_standby() -> tuple[str, str, dict] | None:
        """The agent moves if its node stalls, so the places are checked again at the end."""
        second, first = standby_node(c), c.owner("a1")
        leads = c.nl("node", "lead", first).returncode == 0
        shown = "1 with standby" in c.nl("status").stdout
        idle = figures(c.node(second))
        same = c.owner("a1") == first and standbys(c) == {second: 1}
        return (first, second, idle) if leads and shown and same else None

    first, second, idle = wait_for("the agent's node leads", leads_with_standby)
    assert (idle["nodelink_standby_connections"], idle["nodelink_connected_agents"]) == (1, 0)
    (c.dir / "a1/token").unlink()
    c.kill(first)
    go.touch()
    assert c.wait_task(task)["state"] == "completed" and evidence.starts() == {"t": 1}
    assert c.owner("a1") == second
    after = figures(c.node(second))
    takeovers = "nodelink_standby_takeovers_total"
    assert after[takeovers] - idle[takeovers] == after["nodelink_connected_agents"] == 1
    assert after["nodelink_standby_connections"] == 0


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGSTOP])
def test_takeover_from_a_stopping_or_frozen_node(c: Cluster, how: signal.Signals) -> None:
    second, first = standby_node(c), c.owner("a1")
    before = log(c, "a1").count(SWITCH)
    os.kill(c.node(first)["pid"], how)
    wait_for("the takeover", lambda: log(c, "a1").count(SWITCH) > before)
    c.local("kill", first)
    wait_for("the registration", lambda: c.owners() == {"a1": second})
    assert standby_node(c) != first


def test_losing_the_standby_does_not_disturb_the_agent(c: Cluster) -> None:
    second, before = standby_node(c), c.json("agent", "show", "a1")
    c.kill(second)
    assert standby_node(c) != second
    epoch = c.json("agent", "show", "a1")["epoch"]
    assert_not_dropped(c.dir / "a1/agent.log", before["epoch"], epoch)


def test_rotated_and_revoked_tokens(c: Cluster) -> None:
    standby_node(c)
    before = wait_for("its log line", lambda: log(c, "a1").count("standby connection ready"))
    assert c.nl("agent", "token", "create", "a1", "--out", c.dir / "new").returncode == 0
    (c.dir / "new").replace(c.dir / "a1/token")
    assert c.nl("agent", "token", "create", "a1").returncode == 0  # invalidates the first token
    wait_for("a new standby", lambda: log(c, "a1").count("standby connection ready") > before)
    os.kill(c.agent("a1")["pid"], signal.SIGSTOP)  # the node must close the standby by itself
    assert c.nl("agent", "token", "revoke", "a1").returncode == 0
    wait_standbys(c, 0)
    os.kill(c.agent("a1")["pid"], signal.SIGCONT)
    wait_for("the agent is disconnected", lambda: c.owners() == {})


def test_the_node_setting_applies_on_reload(c: Cluster) -> None:
    standby_node(c)
    configure(c, "standbys-max", 0)
    wait_standbys(c, 0)
    configure(c, "standbys-max", 5)
    standby_node(c)
    assert_stayed_connected(log(c, "a1"))


def open_standby(agent: JournalAgent, node: str) -> JournalAgent:
    agent.open(node, ("nodelink-protocol", "1"), ("nodelink-standby", "1"))
    return agent


def refusal(agent: JournalAgent) -> str:
    details = wait_for("the end of the stream", lambda: agent.status)[1]
    agent.leave()
    return details


def streams(c: Cluster, node: str) -> float:
    return figures(c.node(node))['nodelink_queue_depth{queue="agents"}']


def test_admission() -> None:
    with Cluster(agents=0, sets=[*SETS, "standbys-max=2", "agents-max=1"]) as c:
        first = open_standby(JournalAgent(c, "f1"), "n1")
        wait_standbys(c, 1)
        assert "wrong agent id or token" in refusal(open_standby(JournalAgent(c, "f1", "x"), "n1"))
        unregistered = JournalAgent(c, "f5")
        unregistered.open("n1", ("nodelink-protocol", "1"))
        wait_for("the stream", lambda: streams(c, "n1") == 1)
        time.sleep(1)  # the node checks its standbys several times a second
        assert first.status is None and c.owners() == {}
        unregistered.leave()
        wait_for("the end of the stream", lambda: streams(c, "n1") == 0)
        second = open_standby(first.twin(), "n1")
        assert "another standby" in refusal(first)
        wait_standbys(c, 1)
        other = open_standby(JournalAgent(c, "f2"), "n1")
        wait_standbys(c, 2)
        assert "standbys-max" in refusal(open_standby(JournalAgent(c, "f3"), "n1"))
        agent = JournalAgent(c, "f4")
        agent.join("n1")
        assert "agents-max" in refusal(second) and "agents-max" in refusal(other)
        assert figures(c.node("n1"))["nodelink_standbys_shed_total"] == 2
        agent.leave()


def test_standbys_make_room_for_other_connections() -> None:
    with Cluster(agents=1, sets=[*SETS, "connections-max=16"]) as c, contextlib.ExitStack() as held:
        host, port = c.addr(standby_node(c)).split(":")
        for _ in range(20):
            held.enter_context(socket.create_connection((host, int(port))))
        wait_for("the standby is closed", lambda: "near its connection limit" in log(c, "a1"))
        assert_stayed_connected(log(c, "a1"))


MEMINFO = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
FILE *fopen(const char *path, const char *mode) {
    FILE *(*real)(const char *, const char *) = dlsym(RTLD_NEXT, "fopen");
    return real(strcmp(path, "/proc/meminfo") == 0 ? "%s" : path, mode);
}
FILE *fopen64(const char *path, const char *mode) { return fopen(path, mode); }
"""


def test_low_memory(tmp_path: pathlib.Path) -> None:
    meminfo, c = tmp_path / "meminfo", Cluster(agents=1, sets=SETS)
    c.env.update(preload(tmp_path, MEMINFO % meminfo))
    with c:
        standby_node(c)
        meminfo.write_text("MemTotal: 1000000 kB\nMemAvailable: 1000 kB\n")
        wait_standbys(c, 0)
        wait_for("the reason", lambda: any("low on memory" in log(c, n) for n in c.names()))
        meminfo.unlink()
        wait_standbys(c, 1)
        assert_stayed_connected(log(c, "a1"))


def test_a_changed_ca_ends_standbys() -> None:
    c = TlsCluster()
    # An agent replaces its standby itself if its own CA file changes.
    (c.dir / "nodes-ca.pem").write_text((c.dir / "ca.pem").read_text())
    for settings in c.settings.values():
        settings["tls-ca-file"] = c.dir / "nodes-ca.pem"
    with c:
        wait_standbys(c, 2)
        with open(c.dir / "nodes-ca.pem", "a") as ca:
            ca.write((c.dir / "other.pem").read_text())
        c.wait_log("a1", "the trusted CAs have changed", seconds=40)
        wait_standbys(c, 2)


def test_an_expired_certificate_cannot_take_over() -> None:
    with TlsCluster() as c:
        make_cert(c.dir, "a3")
        end = int(time.time()) + 5 * SLOW
        date = datetime.datetime.fromtimestamp(end, datetime.timezone.utc)
        (c.dir / "index").touch()
        (c.dir / "ca.cnf").write_text(
            "[x]\ndatabase=index\nserial=serial\npolicy=p\n[p]\ncommonName=supplied\n"
        )
        sign = "openssl ca -batch -notext -config ca.cnf -name x -md sha256 -rand_serial -outdir ."
        files = "-cert ca.pem -keyfile ca.key -in a3.csr -extfile a3.ext -out a3.pem"
        command = f"{sign} {files} -enddate {date:%y%m%d%H%M%SZ}"
        subprocess.run(command.split(), cwd=c.dir, check=True)
        c.start_agent("a3")
        c.wait_log("a3", "standby connection ready")
        wait_for("the expiry", lambda: time.time() > end + 1)
        before = c.agent("a3")
        c.stop(before["node"], gently=False)
        c.wait_log("a3", "certificate of this connection has expired")
        assert wait_for("a leader", lambda: c.agent("a3"))["epoch"] == before["epoch"]


class BehindProxies(proxied_cluster.Proxied):
    def spawn(self, name: str, *args: object) -> None:
        flags = {
            BIN / "nodelink-agent": ["--servers-only"],
            # A slow election must not make the nodes send their agents away.
            BIN / "nodelinkd": ["--leaderless-grace=60s"],
        }
        super().spawn(name, *args, *flags.get(args[0], []))


def test_takeover_through_load_balancers() -> None:
    with BehindProxies() as c:
        for agent in proxied_cluster.PROXY_OF:

            def ready() -> bool:
                lines = [line for line in c.log(agent).splitlines() if "standby conn" in line]
                return bool(lines) and "ready" in lines[-1]

            wait_for("a standby", ready, 60)
            first, seen = c.agent(agent)["node"], len(c.log(agent))
            c.stop(first, gently=False)
            c.wait_log(agent, SWITCH, c.servers(agent), after=seen)
            wait_for("the move", lambda: c.agent(agent).get("node") in set(NODES) - {first})
            assert c.nl("run", agent, "--", "echo here").stdout == "here\n"
            assert "connect failed" not in c.log(agent)[seen:]
            c.start_node(first)
            c.wait_healthy()
