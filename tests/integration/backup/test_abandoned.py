"""Nodes that a restore or recovery has abandoned cannot take agents and clients back."""

import re
import shutil
import signal

import pytest
from abandoned_nodes import (
    OLD, REGISTERED, check_old_nodes_are_refused, recover_on_n3, reported, restart_agent,
    start_old_nodes, succeeds, unaware_client, wait_for_command)
from harness import SLOW, contents_below, wait_for
from http_client import Api
from node_hosts import Http, Nodes
from webhooks import Receiver


@pytest.fixture
def make_nodes(tmp_path):
    made = []

    def make(*names):
        made.append(Nodes(tmp_path, names))
        made[0].start_agent()
        return made[0]

    yield make
    for nodes in made:
        nodes.close()


@pytest.fixture
def receiver():
    with Receiver() as r:
        yield r


def last_scheduled_run(nodes):
    """The newest run of the schedule `tick` in the data of the old nodes."""
    data = b"".join(b for name in OLD for b in contents_below(nodes.data(name)).values())
    return max(re.findall(rb"tick-\d{8}T\d{6}Z", data))


def start_failing_schedule(nodes, client, receiver):
    url = nodes.root / "url"
    url.write_text(receiver.url)
    url.chmod(0o600)
    target = ["notify", "add", "ops", "--kind", "slack", "--url-file", url, "--group-wait", "1s"]
    schedule = ["schedule", "add", "tick", "a1", "--every", "1s", "--notify", "ops", "--", "false"]
    for args in (target, schedule):
        r = client(*args)
        assert r.returncode == 0, r.stderr


def test_old_nodes_return_after_a_recovery(make_nodes, receiver):
    """P21: abandoned nodes get no agent and no call, and `status` reports them."""
    nodes = make_nodes("n1", "n2", "n3")
    wait_for("n3 has the agent", lambda: nodes.nodelink(
        "agent", "show", "a1", "--addr", nodes.address("n3")).returncode == 0)
    unaware = unaware_client(nodes)
    recover_on_n3(nodes)
    context = nodes.root / "config/nodelink/clusters/prod/cluster.conf"
    all_addresses = context.read_text()
    for name in OLD:
        nodes.ok("node", "remove", name, "--yes")
    context.write_text(all_addresses)  # as on the machine of another operator
    assert reported(nodes) == []
    nodes.kill("n3")
    start_old_nodes(nodes)
    check_old_nodes_are_refused(nodes, unaware)

    # This is the way back from a rehearsal. The agent is now like one that missed the recovery.
    (nodes.root / "a1/state/incarnation").unlink()
    wait_for("a1 connects to an old node",
             lambda: any(REGISTERED in nodes.log(name) for name in OLD), 90)

    # The receiver asks for a retry, so the old nodes always have a notification to deliver.
    receiver.answers(503)
    start_failing_schedule(nodes, unaware, receiver)
    wait_for("the old nodes notify", lambda: receiver.requests, 60)

    nodes.start("n3")
    wait_for("the old nodes stop serving",
             lambda: all("stops serving" in nodes.log(name) for name in OLD), 60)
    wait_for_command(nodes)
    assert unaware("user", "add", "moved", "--role", "viewer").returncode == 0
    assert "moved" in nodes.ok("user", "list")
    addresses = sorted(map(nodes.address, OLD))
    wait_for("status names them", lambda: reported(nodes) == addresses, 60, every=0.5)
    wait_for("the text names them", lambda: "still running: " + ", ".join(addresses) in " ".join(
        nodes.nodelink("status").stdout.split()), every=0.5)
    api = Api(Http(nodes), "n3")
    wait_for("the web UI gets the warning", lambda: any(
        "still running" in text for text in api.get("/v1/status").json()["warnings"]))

    requests, last_run = len(receiver.requests), last_scheduled_run(nodes)

    # A node that joins later learns the list from n3.
    nodes.add("n4")
    wait_for("n4 finds them", lambda: nodes.log("n4").count("an abandoned node is running") >= 2)
    assert (len(receiver.requests), last_scheduled_run(nodes)) == (requests, last_run)
    for name in OLD:
        nodes.kill(name)
    wait_for("the warning disappears", lambda: reported(nodes) == [], 60, every=0.5)


def test_later_restores_and_a_rebuilt_cluster(make_nodes, tmp_path):
    """P21: the record of agents and clients excludes no later restore, and no new cluster."""
    nodes = make_nodes("n1")
    older, newer = tmp_path / "older.backup", tmp_path / "newer.backup"
    record = tmp_path / "a1/state/incarnation"

    def restore(backup):
        nodes.kill("n1")
        shutil.rmtree(nodes.data("n1"))
        succeeds("nodelinkd", "restore", backup, "--config", nodes.conf("n1"))
        nodes.start("n1")
        restart_agent(nodes)  # only to skip its backoff
        wait_for_command(nodes)

    nodes.ok("backup", older)
    restore(older)
    nodes.ok("backup", newer)
    restore(newer)
    restore(older)
    assert len(record.read_text().split("\nincarnations ")[1].splitlines()[0].split()) == 3

    nodes.kill("n1")
    nodes.agent.send_signal(signal.SIGQUIT)
    nodes.agent.wait(30 * SLOW)
    for directory in ("n1", "prod", "config", "a1/etc"):
        shutil.rmtree(tmp_path / directory)
    succeeds("nodelinkd", "init", "--name", "prod", f"--node=n1={nodes.places['n1']}",
             "--dir", nodes.directory, env=nodes.env)
    nodes.set_up("n1")
    nodes.start("n1")
    nodes.ok("status", "--wait", "healthy", "--timeout", f"{60 * SLOW:.0f}s")
    assert record.exists()
    nodes.start_agent()
