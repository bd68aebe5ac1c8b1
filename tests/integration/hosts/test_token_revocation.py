"""The security guide's procedures for an agent's token and for a leaked join token."""

import pathlib
import re
import subprocess

import grpc

from fake_agents import JournalAgent
from harness import ROOT, Cluster, Evidence, wait_for
from joined_hosts import Cluster as JoinCluster
from joined_hosts import Host, cluster  # noqa: F401: a fixture


def test_old_token_is_revoked_while_a_task_runs(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=3, agents=1) as c:
        evidence, gate, file = Evidence(tmp_path), tmp_path / "gate", c.dir / "a1/token"
        assert not c.json("agent", "token", "revoke", "a1", "--old")["existed"]
        command = evidence.command("job", f"until [ -e {gate} ]; do sleep 0.1; done; echo done")
        task = c.nl("run", "a1", "--detach", "--", command).stdout.strip()
        evidence.pid("job")
        epoch = c.json("agent", "show", "a1")["epoch"]

        assert c.nl("agent", "token", "create", "a1", "--out", file).returncode == 0
        assert c.json("agent", "token", "revoke", "a1", "--old")["existed"]
        wait_for("a new connection", lambda: c.json("agent", "show", "a1")["epoch"] > epoch)
        gate.touch()
        done = c.nl("logs", "-f", task)
        assert (done.returncode, done.stdout, evidence.starts()) == (0, "done\n", {"job": 1})

        # Repeating the command never revokes the only token.
        assert not c.json("agent", "token", "revoke", "a1", "--old")["existed"]
        assert c.nl("run", "a1", "--", "echo here").stdout == "here\n"
        assert c.nl("agent", "token", "revoke", "nosuch", "--old").returncode == 1
        changes = [x["args"] for x in c.json("audit") if x["event"] == "agent_token_revoke"]
        assert changes and all(args["keep_newest"] for args in changes)
        c.verify()


def test_old_token_no_longer_connects() -> None:
    with Cluster(nodes=1, agents=0) as c:
        thief = JournalAgent(c, "r1").join("n1")
        assert c.nl("agent", "token", "create", "r1").returncode == 0
        assert c.nl("agent", "token", "revoke", "r1", "--old").returncode == 0
        again = thief.twin().connect("n1")
        for agent in (thief, again):
            assert wait_for("the refusal", lambda: agent.status)[0] == (
                grpc.StatusCode.UNAUTHENTICATED)
            agent.leave()


def test_the_guide_finds_the_hosts_of_a_leaked_join_token(
        cluster: JoinCluster, tmp_path: pathlib.Path) -> None:  # noqa: F811
    leaked, other = (cluster.nodelink("agent", "join-token", "--uses", "5").stdout.strip()
                     for _ in range(2))
    for name, token in (("intruder", leaked), ("ours", other)):
        assert Host(cluster, tmp_path, name).join(token).returncode == 0
    assert cluster.nodelink("agent", "join-token", "revoke", leaked).returncode == 0
    assert Host(cluster, tmp_path, "late").join(leaked).returncode != 0

    query = re.search(r"jq -r '(.*?agent_join.*?)'", (ROOT / "docs/guides/security.md").read_text())
    assert query
    audit = cluster.nodelink("audit", "--since", "30d", "-o", "json").stdout
    found = subprocess.check_output(["jq", "-r", query[1].replace("ID", leaked.split("_")[1])],
                                    input=audit, text=True)
    assert found == "intruder\n"
