"""P26: a copy of a host does not get the host's name. The copies here have the original's host
name, machine ID and kernel. test_state_machines has the other kinds of copies and restarts."""

import re
import shutil
import signal
import subprocess

import grpc
import pytest

from clone import QUICK_AGENTS, Clone
from fake_agents import JournalAgent, T
from harness import BIN, SLOW, Cluster, stubs, wait_for
from prometheus import figures

COPY = "this machine is a copy of the host of agent"
WAITS = "has to wait until that agent is lost"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(agents=2, sets=["disconnect-grace=1h"], agent_sets=QUICK_AGENTS) as c:
        yield c


def show(cluster, agent, *flags):
    return cluster.json("agent", "show", agent, *flags)


def state_dir_of(cluster, agent):
    """Runs a command, and returns the state directory of the supervisor that started it."""
    r = cluster.nl("run", agent, "--wait-for-agent", f"{30 * SLOW}s", "--",
                   r"tr '\0' ' ' </proc/$PPID/cmdline")
    assert r.returncode == 0, r.stderr
    return re.search(r"--state-dir[ =](\S+)", r.stdout)[1]


def wait_for_another(clone, text):
    before = clone.log().count(text)
    wait_for(f"the copy logs '{text}'", lambda: clone.log().count(text) > before)


def stop_original(cluster, agent):
    cluster.kill(agent)
    wait_for("the disconnection", lambda: show(cluster, agent)["state"] != "connected")


def check_reports(cluster):
    told = "is a copy of this host and is refused. Next: run `nodelink-agent join`"
    for name in cluster.names():
        wait_for(f"{name} reports the copy",
                 lambda: told in cluster.nl("agent", "show", "a1", "--addr",
                                            cluster.addr(name)).stdout)
        assert figures(cluster.node(name))["nodelink_agents_shared"] == 1
    assert any(note.startswith("agent a1: ") and told in note for note in cluster.status()["notes"])
    r = cluster.nl("agent", "list")
    assert told in r.stderr and told not in r.stdout, r
    agent = show(cluster, "a1")
    assert [(c["machine"], c["state"]) for c in agent["copies"]] == [(2, "refused")]
    assert len(agent["shared_by"]) == 2


def test_a_copy_is_refused_until_an_administrator_accepts_it(cluster):
    original = state_dir_of(cluster, "a1")
    with Clone(cluster, "a1") as clone:
        clone.start("a1")
        wait_for("the refusal", lambda: COPY in clone.log())
        assert "nodelink-agent join" in clone.log()
        check_reports(cluster)

        stop_original(cluster, "a1")
        clone.stop()
        assert (clone.dir / "copied").exists()
        clone.start("a1")
        wait_for_another(clone, COPY)
        cluster.start("a1")
        assert state_dir_of(cluster, "a1") == original
        assert not re.search(r"\bconnected\b", clone.log())

        r = cluster.nl("agent", "accept", "a1")
        assert r.returncode != 0 and "accept a1 --machine 2`" in r.stderr, r
        assert "--machine 1 undoes" in r.stderr and state_dir_of(cluster, "a1") == original
        accepted = cluster.json("agent", "accept", "a1", "--machine", 2)
        assert accepted["machine"] == 2 and accepted["changed"]
        assert state_dir_of(cluster, "a1") == str(clone.dir.resolve())
        assert not (clone.dir / "copied").exists()
        wait_for("the refusal of the original",
                 lambda: COPY in (cluster.dir / "a1/agent.log").read_text())
        r = cluster.nl("agent", "accept", "a1", "--machine", 7)
        assert r.returncode != 0 and "nodelink agent show a1" in r.stderr, r
        assert cluster.nl("agent", "accept", "a1", "--machine", 1).returncode == 0
        assert state_dir_of(cluster, "a1") == original
    cluster.verify()


def test_a_copy_that_starts_while_the_original_is_away(cluster):
    original = state_dir_of(cluster, "a2")
    stop_original(cluster, "a2")
    with Clone(cluster, "a2") as clone:
        clone.start("a2")
        wait_for("the first refusal", lambda: WAITS in clone.log())
        assert [c["state"] for c in show(cluster, "a2")["copies"]] == ["waiting"]
        cluster.start("a2")
        wait_for("the final refusal", lambda: COPY in clone.log())
        assert state_dir_of(cluster, "a2") == original
        assert not re.search(r"\bconnected\b", clone.log())


def test_a_copy_can_not_use_the_join_service(cluster):
    host = JournalAgent(cluster, "joined")
    machine = T.Machine(hostname="here", storage=1, boot=1, nonces=bytes(range(8)))
    host.hello = {"machine": machine}
    host.join("n1")
    messages = stubs()["join"]

    def ask(method, header):
        metadata = (("agent-id", "joined"), ("agent-token", host.token))
        if header is not None:
            metadata += (("nodelink-machine", header),)
        with cluster.channel("n1") as channel:
            call = getattr(stubs()["join_grpc"].JoinServiceStub(channel), method)
            try:
                call(getattr(messages, method + "Request")(), metadata=metadata, timeout=30 * SLOW)
            except grpc.RpcError as e:
                return e.code()
        return grpc.StatusCode.OK

    def answer(method, header):
        return wait_for("an answer", lambda: (code := ask(method, header)) is not
                        grpc.StatusCode.UNAVAILABLE and [code])[0]

    copy = T.Machine(hostname="there", storage=2, boot=1).SerializeToString().hex()
    assert answer("CheckAgent", copy) == grpc.StatusCode.PERMISSION_DENIED
    assert answer("Leave", copy) == grpc.StatusCode.PERMISSION_DENIED
    assert answer("Leave", "not hex") == grpc.StatusCode.INVALID_ARGUMENT
    assert answer("Leave", None) == grpc.StatusCode.FAILED_PRECONDITION  # as from version 0.2.0
    assert show(cluster, "joined")["has_token"]
    assert answer("Leave", machine.SerializeToString().hex()) == grpc.StatusCode.OK
    host.leave()


def test_a_copy_gets_no_certificate(cluster, tmp_path):
    def agent(*args):
        return subprocess.run([BIN / "nodelink-agent", *map(str, args)], env=cluster.env,
                              capture_output=True, text=True, timeout=60 * SLOW)

    host, copy = tmp_path / "host", tmp_path / "copy"
    token = cluster.nl("agent", "join-token").stdout.strip()
    r = agent("join", cluster.addr("n1"), "--token", token, "--name", "certified", "--dir", host,
              "--state-dir", host / "state", "--no-start")
    assert r.returncode == 0, r.stderr
    link = subprocess.Popen([BIN / "nodelink-agent", "--config", host / "agent.conf"],
                            stderr=subprocess.DEVNULL)
    try:
        cluster.owner("certified")
        wait_for("the agent saves its epoch", (host / "state/epoch").exists)
        shutil.copytree(host, copy, ignore=shutil.ignore_patterns("state"))
        (copy / "state").mkdir()
        shutil.copy(host / "state/epoch", copy / "state")
        conf = copy / "agent.conf"
        conf.write_text(conf.read_text().replace(str(host), str(copy)))
        wait_for("the refusal", lambda: COPY in agent("renew", "--dir", copy).stderr)
        r = agent("renew", "--dir", host)
        assert r.returncode == 0, r.stderr
    finally:
        link.send_signal(signal.SIGQUIT)  # stops the supervisor too
        link.wait(30 * SLOW)


def test_agents_that_report_no_machine_are_only_reported(cluster):
    """Version 0.2.0 sends no Machine, so such agents still take the name from each other."""
    first = JournalAgent(cluster, "old")
    second = first.twin()
    second.hostname = "there"
    for agent in (first, second, first, second, first):
        agent.join("n1").leave()
    told = "take this id from each other"
    agent = show(cluster, "old")
    assert [host["hostname"] for host in agent["shared_by"]] == ["here", "there"]
    assert agent["copies"] == []
    assert told in cluster.nl("agent", "show", "old").stdout
    assert told in cluster.nl("agent", "list").stderr
    wait_for("the note", lambda: any(told in note for note in cluster.status()["notes"]))
