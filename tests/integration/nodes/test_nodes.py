"""Nodes are added, removed, replaced and moved while an agent is connected and tasks run. Each host
is simulated by a directory and free local ports."""

import json
import os
import pty
import shutil
import subprocess

import pytest
from disk_faults import MIB, SmallDisk, needs_mount
from harness import BIN, SLOW, Cluster, Evidence, wait_for
from http_client import Api
from node_hosts import QUICK, Http, Nodes
from node_setup import run
from ports import free_ports


@pytest.fixture
def nodes(tmp_path):
    nodes = Nodes(tmp_path)
    yield nodes
    nodes.close()


def test_grows_and_shrinks(nodes, tmp_path):
    """Resizes the cluster 1 -> 3 -> 5 -> 3 and removes the original node. One task runs throughout,
    and others start and finish."""
    for name in ["n2", "n3", "n4", "n5"]:
        nodes.place(name)
    nodes.start_agent()
    evidence, go = Evidence(tmp_path), tmp_path / "go"
    wait = f"until [ -e {go} ]; do sleep 0.1; done; echo through"
    task = nodes.ok("run", "-d", "a1", "--", evidence.command("long", wait)).strip()

    def work(key):
        assert nodes.ok("run", "a1", "--", evidence.command(key, "echo done")) == "done\n"

    for i, name in enumerate(["n2", "n3", "n4", "n5"]):
        said = nodes.add(name)
        assert said["even"] == (i % 2 == 0)
        work(f"with-{name}")
    for name in ["n1", "n2"]:
        removed = nodes.json("node", "remove", name)
        assert removed["removed"] and removed["stopped"]
        nodes.ends(name)
        work(f"without-{name}")
    assert {n["role"] for n in nodes.list().values()} == {"voter"} and len(nodes.list()) == 3
    go.touch()
    assert nodes.ok("logs", "-f", task) == "through\n"
    assert set(evidence.starts().values()) == {1} and len(evidence.starts()) == 7
    nodes.ok("cluster", "verify")
    # A removed node refuses to start until its host is set up as a new node.
    nodes.start("n1")
    assert nodes.ends("n1") != 0 and "was removed from the cluster" in nodes.log("n1")
    said = nodes.json("node", "add", f"n1={nodes.places['n1']}", "--dir", nodes.directory)
    assert "move the directory away" in nodes.set_up("n1", code=1)
    shutil.move(nodes.data("n1"), nodes.root / "n1/old")
    nodes.join("n1", said)
    assert len(nodes.list()) == 4
    nodes.ok("cluster", "verify")


def test_replaces(nodes):
    """Replaces a dead node with another machine, and the live leader with a node of the same
    name."""
    nodes.add("n2")
    nodes.add("n3")
    old = nodes.list()["n3"]["id"]
    nodes.kill("n3")
    said = nodes.json("node", "replace", "n3", f"n4={nodes.place('n4')}", "--dir", nodes.directory)
    assert said["replaces"] == "n3" and not said["even"]
    nodes.join("n4", said)
    assert set(nodes.list()) == {"n1", "n2", "n4"} and said["id"] > old

    nodes.ok("node", "lead", "n2")
    assert nodes.list()["n2"]["leads"]
    said = nodes.json("node", "replace", "n2", f"n2={nodes.place('n2')}", "--dir", nodes.directory)
    # The old n2 still writes to its directory, so the new one needs another.
    nodes.join("n2", said, host="new-n2")
    nodes.ends("n2")
    assert {n["id"] for n in nodes.list().values()} == {1, nodes.list()["n4"]["id"], said["id"]}
    nodes.ok("cluster", "verify")


def test_a_backup_of_replaced_nodes(nodes):
    """Restores a cluster in which a node was replaced. A node's configuration file lists the
    members at the time it joined, whereas the backup lists the latest members."""
    nodes.add("n2")
    nodes.add("n3")
    nodes.kill("n3")
    said = nodes.json("node", "replace", "n3", f"n4={nodes.place('n4')}", "--dir", nodes.directory)
    nodes.join("n4", said)
    nodes.ok("user", "add", "kept", "--role", "viewer")
    nodes.ok("backup", nodes.root / "backup")
    names = sorted(nodes.list())
    for name in names:
        nodes.kill(name)
        shutil.rmtree(nodes.data(name))

    def restore(name, *flags):
        return run("nodelinkd", "restore", nodes.root / "backup", "--config", nodes.conf(name),
                   *flags)

    refused = restore("n1")
    assert refused.returncode == 1 and "--members-of backup" in refused.stderr, refused
    assert "were n1, n2, n4, the settings name n1" in refused.stderr
    said = restore("n1", "--members-of", "backup").stdout
    more = said.split("--incarnation ")[1].split("\n")[0].split()
    assert more[1:] == ["--members-of", "backup"]
    for name in names[1:]:
        assert restore(name, "--incarnation", *more).returncode == 0
    for name in names:
        nodes.start(name)
    nodes.ok("status", "--wait", "healthy", "--timeout", "30s")
    assert sorted(nodes.list()) == names and "kept" in nodes.ok("user", "list")
    nodes.ok("cluster", "verify")


def test_a_backup_from_before_a_replacement(nodes):
    """Only n3 knows the current members, and nodes with different lists could elect two leaders."""
    nodes.add("n2")
    nodes.ok("backup", nodes.root / "backup")
    nodes.join("n3", nodes.json("node", "replace", "n2", f"n3={nodes.place('n3')}", "--dir",
                                nodes.directory))
    nodes.ends("n2")
    members = ["{name}/{id}/{raft_address}/{grpc_address}".format(**node)
               for node in nodes.json("node", "list")]
    for name in ("n1", "n3"):
        nodes.kill(name)
        shutil.rmtree(nodes.data(name))

    def restore(name, *flags):
        return run("nodelinkd", "restore", nodes.root / "backup", "--config", nodes.conf(name),
                   *flags)

    def incarnation(done):
        return ["--incarnation", done.stdout.split("--incarnation ")[1].split()[0]]

    refused = restore("n3", *incarnation(restore("n1", "--members-of", "backup")))
    assert refused.returncode == 1 and "with other members than n" in refused.stderr, refused
    assert not (nodes.data("n3") / "identity").exists()

    shutil.rmtree(nodes.data("n1"))
    first = restore("n1", "--members-of", "settings", "--members", ",".join(members))
    second = restore("n3", *incarnation(first), "--members", ",".join(reversed(members)))
    assert second.returncode == 0, second.stderr


def test_a_new_machine_with_the_old_name_and_address(nodes):
    nodes.add("n2")
    nodes.add("n3")
    nodes.kill("n3")
    shutil.rmtree(nodes.root / "n3")
    same = ["node", "replace", "n3", f"n3={nodes.places['n3']}", "--dir", nodes.directory]
    wait_for("n3 counts as dead", lambda: nodes.nodelink(*same, "--dry-run").returncode == 0)
    waiting = subprocess.Popen(
        [BIN / "nodelink", *map(str, same), "--wait"], env=nodes.env, stdout=subprocess.PIPE,
        stderr=subprocess.PIPE, stdin=subprocess.DEVNULL, text=True)
    assert waiting.stdout.readline().startswith("On 127.0.0.1, with its own file")
    assert waiting.poll() is None
    # The old n3 and its replacement are now both members, with the same address. The configuration
    # of n4 must list that address only once.
    nodes.add("n4")
    nodes.set_up("n3")
    nodes.start("n3")
    _, said = waiting.communicate(timeout=60 * SLOW)
    assert waiting.returncode == 0 and "n3 is a voter" in said
    assert len(nodes.list()) == 4 and nodes.list()["n3"]["replaces"] is None


def test_moves(nodes):
    """A moved node keeps its data and custom settings. Only its addresses change."""
    nodes.add("n2")
    nodes.add("n3")
    with open(nodes.conf("n2"), "a") as conf:
        conf.write("# mine\nretention-time = 5h\n")
    id = nodes.list()["n2"]["id"]
    identity = (nodes.data("n2") / "identity").read_text()
    said = nodes.json("node", "move", f"n2={nodes.place('n2')}", "--dir", nodes.directory)
    assert said["id"] == id and nodes.list()["n2"]["grpc_address"] == nodes.address("n2")
    assert "n2 is running; stop it" in nodes.set_up("n2", said["file"], code=1)
    # The node must log that it was moved, both immediately and after a restart at its old address.
    for _ in range(2):
        wait_for("its log says why nobody connects to it",
                 lambda: "this node was moved" in nodes.log("n2"))
        nodes.kill("n2")
        (nodes.root / "n2/log").unlink()
        nodes.start("n2")
    nodes.kill("n2")
    nodes.set_up("n2", said["file"])
    text = nodes.conf("n2").read_text()
    assert "# mine\nretention-time = 5h\n" in text and text.count("members = ") == 1
    nodes.start("n2")
    nodes.wait_voter("n2", id)
    assert (nodes.data("n2") / "identity").read_text() == identity
    nodes.ok("status", "--wait", "healthy")
    nodes.kill("n3")  # a running node could create a file again
    shutil.rmtree(nodes.data("n3"))
    shutil.copy(said["file"], nodes.directory / "n3.node")
    assert "holds no data" in nodes.set_up("n3", code=1)


def test_a_node_that_moves_without_its_configuration_inherits_the_settings(nodes: Nodes) -> None:
    nodes.kill("n1")
    with open(nodes.conf("n1"), "a") as conf:
        conf.write("retention-time = 5h\n")
    nodes.start("n1")
    nodes.ok("status", "--wait", "healthy")
    nodes.add("n2")
    nodes.add("n3")
    moved = nodes.json("node", "move", f"n2={nodes.place('n2')}", "--dir", nodes.directory)
    nodes.kill("n2")
    nodes.conf("n2").unlink()
    nodes.set_up("n2", moved["file"])
    assert "retention-time = 5h\n" in nodes.conf("n2").read_text()
    nodes.start("n2")
    nodes.wait_voter("n2", moved["id"])


def test_says_what_it_will_do(nodes):
    """The command prints its plan, requires confirmation, and refuses harmful changes."""
    place = f"n2={nodes.place('n2')}"
    said = nodes.nodelink("node", "add", place, "--dir", nodes.directory, "--dry-run")
    assert said.returncode == 0 and "will join prod" in said.stderr and said.stdout == ""
    assert "will have 2 voters" in said.stderr
    assert set(nodes.list()) == {"n1"} and not (nodes.directory / "n2.node").exists()

    assert "n1 is the only voter" in nodes.refused("node", "remove", "n1")
    assert "the nodes are n1" in nodes.refused("node", "remove", "n7")
    assert "the nodes are n1" in nodes.refused("node", "lead", "n7")
    assert "the nodes are n1" in nodes.refused(
        "node", "replace", "n7", place, "--dir", nodes.directory)
    assert "n1 is a member already" in nodes.refused(
        "node", "add", f"n1={nodes.place('x')}", "--dir", nodes.directory)
    assert "n1 already uses one of these addresses" in nodes.refused(
        "node", "add", f"n2={nodes.places['n1']}", "--dir", nodes.directory)
    assert "is running at these addresses" in nodes.refused(
        "node", "replace", "n1", f"n1={nodes.places['n1']}", "--dir", nodes.directory)
    assert "NAME=HOST" in nodes.refused("node", "add", "n2", code=2)
    assert "--secret-file" in nodes.refused("node", "add", place, "--dir", nodes.root)
    (nodes.directory / "ca.key").rename(nodes.directory / "elsewhere")
    assert "--ca-key" in nodes.refused("node", "add", place, "--dir", nodes.directory)
    more = ["--dir", nodes.directory, "--ca-key", nodes.directory / "elsewhere"]
    first = nodes.json("node", "add", place, *more)
    again = nodes.json("node", "add", place, *more)
    # The repeated command reports the same change.
    assert first["even"] and again == dict(first, even=False)
    assert nodes.list()["n2"]["role"] == "spare"
    assert "no vote" in nodes.refused("node", "lead", "n2")
    nodes.ok("node", "remove", "n2")
    assert set(nodes.list()) == {"n1"}


def test_asks_on_a_terminal(nodes):
    place = f"n2={nodes.place('n2')}"
    command = [BIN / "nodelink", "node", "add", place, "--dir", nodes.directory]
    for answer, code in ((b"n\n", 1), (b"y\n", 0)):
        ours, theirs = pty.openpty()
        at = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
        adding = subprocess.Popen(command, env=nodes.env, **at)
        os.close(theirs)
        said = b""
        while not said.endswith(b"[y/N] "):
            said += os.read(ours, 4096)
        assert b"will join prod" in said and set(nodes.list()) == {"n1"}
        os.write(ours, answer)
        assert adding.wait(30 * SLOW) == code
        os.close(ours)
    assert set(nodes.list()) == {"n1", "n2"}


def test_certificates_made_by_hand(nodes):
    """With its own certificates and another node's secret, a node needs no files from `init`."""
    d, ca = nodes.root / "own", nodes.directory
    made = ["--ca", ca / "ca.pem", "--ca-key", ca / "ca.key", "--dir", d]
    d.mkdir()
    nodes.ok("cert", "issue", "n2", "127.0.0.1", *made)
    flags = ["--dir", d, "--ca", ca / "ca.pem", "--cert", d / "n2.pem", "--key", d / "n2.key"]
    secret = nodes.conf("n1").parent / "cluster.secret"
    place = f"n2={nodes.place('n2')}"
    said = nodes.json("node", "add", place, *flags, "--secret-file", secret)
    nodes.join("n2", said)


def test_without_tls(tmp_path):
    with Cluster(nodes=1, agents=1, tls=False) as cluster:
        first = free_ports(2)
        flags = ["--dir", tmp_path, "--secret-file", cluster.dir / "secret"]
        place = f"n2=127.0.0.1:{first}:{first + 1}"
        added = cluster.json("node", "add", place, *flags, "--set", "election-timeout=900ms")
        conf, data = tmp_path / "etc/nodelinkd.conf", tmp_path / "data"
        dirs = ["--dir", conf.parent, "--data-dir", data, "--user", "root"]
        made = run("nodelinkd", "setup", added["file"], *dirs)
        assert made.returncode == 0, made.stderr
        text = conf.read_text()
        assert "insecure = true\n" in text and "election-timeout = 900ms\n" in text
        node = subprocess.Popen([BIN / "nodelinkd", "--config", conf], stderr=subprocess.DEVNULL)
        try:
            wait_for("both vote", lambda: [n["role"] for n in cluster.json("node", "list")] == [
                "voter"] * 2)
            assert cluster.nl("run", "a1", "--", "true").returncode == 0
            cluster.verify()
            assert cluster.nl("node", "remove", "n2").returncode == 0
            node.wait(30 * SLOW)
        finally:
            node.kill()
            node.wait()


@needs_mount
def test_joins_with_a_full_disk(nodes):
    """A joining node with a full disk exits and logs why. It joins once space is available."""
    said = nodes.json("node", "add", f"n2={nodes.place('n2')}", "--dir", nodes.directory, *QUICK)
    nodes.data("n2").mkdir(parents=True)
    with SmallDisk(nodes.data("n2"), 96) as disk:
        nodes.set_up("n2", said["file"])
        disk.leave(3 * MIB)
        nodes.start("n2")
        assert nodes.ends("n2") == 4  # systemd would restart the node
        assert "not enough space" in nodes.log("n2")
        wait_for("the others say so", lambda: "check its log" in nodes.ok("node", "list"))
        disk.clear()
        nodes.start("n2")
        nodes.wait_voter("n2", said["id"])
        nodes.kill("n2")


def test_over_http(nodes):
    """Manages nodes over HTTP, and validates every reply against the OpenAPI description."""
    api = Api(Http(nodes), "n1")

    def names():
        return {n["name"] for n in api.get("/v1/nodes").json()["nodes"]}

    def code(method, path, body=None):
        reply = api.ask(method, path, body)
        return reply.status, reply.json().get("error", {}).get("message", "")

    wanted = {"name": "n2", "raft_address": "127.0.0.1:1", "grpc_address": "127.0.0.1:2"}
    tried = api.ask("POST", "/v1/nodes?dry-run=true", wanted)
    assert tried.status == 200 and tried.json()["even"] and names() == {"n1"}
    added = api.ask("POST", "/v1/nodes", wanted)
    assert added.status == 200 and names() == {"n1", "n2"}
    moved = api.ask("PUT", "/v1/nodes/n1", {"grpc_address": "127.0.0.1:3"})
    assert moved.status == 200 and moved.json()["id"] == 1
    node = {n["name"]: n for n in api.get("/v1/nodes").json()["nodes"]}["n1"]
    assert node["grpc_address"] == "127.0.0.1:3" and node["raft_address"] != "127.0.0.1:3"
    assert code("POST", "/v1/nodes/n1/lead") == (200, "")
    assert code("DELETE", "/v1/nodes/n2") == (200, "") and names() == {"n1"}

    status, said = code("DELETE", "/v1/nodes/n1")
    assert status == 409 and said.startswith("failed: n1 is the only voter")
    assert code("DELETE", "/v1/nodes/n2")[0] == 404
    assert code("POST", "/v1/nodes", {"name": "n2"})[0] == 400
    assert code("POST", "/v1/nodes", dict(wanted, more=1))[0] == 400
    assert code("POST", "/v1/nodes", dict(wanted, raft_address="here"))[0] == 400
    assert code("POST", "/v1/nodes", dict(wanted, raft_address="127.0.0.1:2"))[0] == 400
    assert code("PUT", "/v1/nodes/n1", "{")[0] == 400


def rejoin(nodes, name, code=0, *more):
    r = run("nodelinkd", "rejoin", "--config", nodes.conf(name), *more)
    assert r.returncode == code, r.stdout + r.stderr
    return r.stdout + r.stderr


def lose_disk(nodes, name):
    """Kills the node and replaces its data directory with an empty file system."""
    nodes.kill(name)
    shutil.rmtree(nodes.data(name))
    (nodes.data(name) / "lost+found").mkdir(parents=True)


def test_lost_disk(nodes):
    """A node that lost its disk rejoins with one command on its host, and can do so repeatedly."""
    nodes.add("n2")
    nodes.add("n3")
    ids = [nodes.list()["n3"]["id"]]
    nodes.kill("n3")
    assert "still holds data" in rejoin(nodes, "n3", 1)
    nodes.start("n3")
    nodes.ok("status", "--wait", "healthy", "--timeout", "30s")
    for _ in range(2):
        lose_disk(nodes, "n3")
        said = rejoin(nodes, "n3")
        assert "will rejoin prod as a new member" in said
        assert f"nodelinkd --config {nodes.conf('n3')}" in said
        nodes.start("n3")
        wait_for("it has a new id", lambda: nodes.list()["n3"]["id"] not in ids, every=0.2)
        ids.append(nodes.list()["n3"]["id"])
        nodes.wait_voter("n3", ids[-1])
        assert len(nodes.list()) == 3
    nodes.ok("cluster", "verify")
    # A backup lists the current members. n3 has rejoined under a new ID, so `restore --rejoin` must
    # refuse to bring it back under the old ID in its configuration file.
    lose_disk(nodes, "n3")
    backup = nodes.root / "backup"
    nodes.ok("backup", backup)
    head = json.loads(backup.read_bytes().split(b"\n")[1])
    assert [m["id"] for m in head["members"]] == sorted(n["id"] for n in nodes.list().values())
    r = run("nodelinkd", "restore", backup, "--rejoin", "--config", nodes.conf("n3"))
    assert r.returncode == 1 and "`nodelinkd rejoin` brings this node back" in r.stderr
    nodes.ok("node", "remove", "n3")
    assert "n3 is no longer a member" in rejoin(nodes, "n3", 1)


def test_lost_disk_when_all_others_were_replaced(nodes):
    """`rejoin` fails if the node's configuration file names no other current member. The error
    message gives the command that brings the node back."""
    for name in ["n2", "n3", "n4"]:
        nodes.add(name)
    lose_disk(nodes, "n2")
    nodes.ok("node", "remove", "n1")
    nodes.ends("n1")
    said = rejoin(nodes, "n2", 1)
    assert f"{nodes.address('n1')}: " in said and "nothing was done" in said
    line = said.splitlines()[-1].split()
    assert line == ["nodelink", "node", "replace", "n2", f"n2={nodes.places['n2']}"]
    wait_for("n2 may be gone", lambda: nodes.list()["n2"]["last_seen_ms"] > 2000, every=0.2)
    nodes.join("n2", nodes.json(*line[1:], "--dir", nodes.directory, *QUICK))
    assert set(nodes.list()) == {"n2", "n3", "n4"}


def test_lost_disk_of_a_restored_cluster(nodes):
    """A node of a restored cluster can rejoin after losing its disk, although the record of the
    restore was lost with that disk."""
    backup = nodes.root / "backup"
    nodes.ok("backup", backup)
    lose_disk(nodes, "n1")
    restored = run("nodelinkd", "restore", backup, "--config", nodes.conf("n1"))
    assert restored.returncode == 0, restored.stderr
    nodes.start("n1")
    nodes.ok("status", "--wait", "healthy", "--timeout", "30s")
    assert "lists no other node" in rejoin_of_lone(nodes)
    nodes.add("n2")
    nodes.add("n3")
    lose_disk(nodes, "n2")
    rejoin(nodes, "n2")
    nodes.start("n2")
    nodes.ok("status", "--wait", "healthy", "--timeout", "30s")
    assert "incarnation" in (nodes.data("n2") / "identity").read_text()


def rejoin_of_lone(nodes):
    conf = nodes.root / "lone.conf"
    conf.write_text(nodes.conf("n1").read_text().replace(str(nodes.data("n1")), "/nowhere/at/all"))
    r = run("nodelinkd", "rejoin", "--config", conf)
    assert r.returncode == 1
    return r.stderr
