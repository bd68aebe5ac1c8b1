"""A host joins the cluster as an agent with one command, and leaves with another."""

import concurrent.futures
import json
import os
import re
import subprocess
import time
from collections.abc import Callable

import joined_hosts
import pytest
from harness import BIN, SLOW, wait_for
from joined_hosts import Cluster, Host
from node_setup import HOSTS, run

cluster = joined_hosts.cluster
TOKEN = re.compile(r"nlj_[a-z0-9]{26}_[a-z0-9]{26}_[0-9a-f]{64}\n")


@pytest.fixture
def hosts(cluster, tmp_path):
    made = []

    def make(name):
        made.append(Host(cluster, tmp_path, name))
        return made[-1]

    yield make
    for host in made:
        host.stop()


def test_one_line_makes_an_agent(cluster, hosts):
    made = cluster.nodelink("agent", "join-token", "--label", "role=web", "--uses", "2")
    assert made.returncode == 0 and TOKEN.fullmatch(made.stdout), made.stderr
    token, host = made.stdout.strip(), hosts("web-1")
    got = host.join(token, "--label", "role=db,zone=eu")
    assert got.returncode == 0 and "the agent web-1 of the cluster prod" in got.stdout, got.stderr
    assert {p.stat().st_mode & 0o077 for p in host.root.glob("etc/agent.*")} == {0}
    host.start()
    wait_for("a task", lambda: cluster.nodelink("run", "web-1", "--", "true").returncode == 0)
    # Labels assigned in the cluster override the labels that the host declares.
    assert cluster.agents()["web-1"]["labels"] == {"role": "web", "zone": "eu"}
    assert cluster.nodelink("agent", "label", "web-1", "role-", "rack=7").returncode == 0
    labels = {"role": "db", "zone": "eu", "rack": "7"}
    assert cluster.agents()["web-1"]["labels"] == labels
    assert list(json.loads(cluster.nodelink("agent", "list", "-l", "rack=7", "-o", "json").stdout))

    again = host.join(token)
    assert again.returncode == 0 and "already the agent web-1" in again.stdout
    assert cluster.tokens()[token.split("_")[1]]["uses"] == 1


def test_it_leaves(cluster, hosts):
    host = hosts("db-1")
    assert host.join(cluster.token()).returncode == 0
    host.start()
    wait_for("it is there", lambda: cluster.agents()["db-1"]["state"] == "connected")
    task = cluster.nodelink("run", "-d", "db-1", "--", "sleep", "600").stdout.strip()
    busy = host.leave()
    assert busy.returncode == 1 and "unfinished task" in busy.stderr, busy.stdout + busy.stderr
    refused = cluster.nodelink("agent", "delete", "db-1")
    assert refused.returncode == 1 and "unfinished task" in refused.stderr
    assert host.conf.exists() and cluster.agents()["db-1"]["state"] == "connected"
    assert cluster.nodelink("task", "cancel", task).returncode == 0
    saved = host.root / "state/last-working.conf"
    wait_for("the configuration is saved", saved.exists)
    wait_for("no task is left", lambda: host.leave().returncode == 0)
    host.agent.wait(30 * SLOW)
    assert list((host.root / "etc").iterdir()) == [] and not saved.exists()
    assert "db-1" not in cluster.agents()
    shown = json.loads(cluster.nodelink("task", "show", task, "-o", "json").stdout)
    assert shown["state"] == "cancelled" and shown["agent"] == "db-1"


def refused_in_container(host: Host, args: list, prepare: Callable[[], object]) -> None:
    """The agent is process 1 of its namespace, and `args` run there after a line of input."""
    script = ('exec 3<&0; conf=$1; shift; '
              '{ read -r _ <&3; "$0" "$@" 2>&1; echo "exit $?"; kill 1; } & '
              'exec "$0" --config "$conf"')
    command = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc",
               "sh", "-c", script, BIN / "nodelink-agent", host.conf, *args]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True) as container:
        try:
            wait_for("the agent", lambda: host.cluster.agents()[host.name]["state"] == "connected")
            prepare()
            output, _ = container.communicate("\n", timeout=60 * SLOW)
        finally:
            container.kill()
    assert "this container would stop" in output and "exit 1" in output, output


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_refused_leave_in_a_container_keeps_the_agent(
        cluster: Cluster, hosts: Callable[[str], Host]) -> None:
    host = hosts("contained")
    assert host.join(cluster.token()).returncode == 0
    refused_in_container(host, ["leave", "--dir", host.conf.parent], lambda: None)
    assert "contained" in cluster.agents()
    assert host.leave().returncode == 0 and "contained" not in cluster.agents()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_refused_join_in_a_container_registers_nothing(
        cluster: Cluster, hosts: Callable[[str], Host]) -> None:
    host, token = hosts("old-name"), cluster.token("--uses", "2")
    assert host.join(token).returncode == 0
    join = ["new-name" if word == host.name else word for word in host.command(token)]
    refused_in_container(host, join, lambda: cluster.nodelink("agent", "delete", "-f", host.name))
    assert "new-name" not in cluster.agents()
    assert run("nodelink-agent", *join).returncode == 0 and "new-name" in cluster.agents()


def test_it_does_not_leave_with_a_revoked_token(cluster, hosts):
    """`leave` fails if the agent's token was revoked. If it deleted the host's files, the agent
    would stay registered, and the host could no longer remove it."""
    host = hosts("stays")
    assert host.join(cluster.token()).returncode == 0
    assert cluster.nodelink("agent", "token", "revoke", "stays").returncode == 0
    got = host.leave()
    assert got.returncode == 1 and "agent delete stays" in got.stderr, got.stdout + got.stderr
    assert host.conf.exists() and "stays" in cluster.agents()
    assert cluster.nodelink("agent", "delete", "stays").returncode == 0
    assert host.leave().returncode == 0 and not host.conf.exists()


def test_racing_hosts_of_one_name(cluster, tmp_path):
    token = cluster.token("--uses", "8")

    def join(i):
        dirs = ["--dir", tmp_path / str(i), "--state-dir", tmp_path / f"{i}.state"]
        server = cluster.address(f"n{i % 3 + 1}")
        return run("nodelink-agent", "join", server, "--token", token, *dirs)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        made = list(pool.map(join, range(8)))
    assert [m.returncode for m in made] == [0] * 8, [m.stderr for m in made]
    names = {re.search(r"the agent (\S+) of", m.stdout)[1] for m in made}
    assert len(names) == 8 and names <= set(cluster.agents())
    ninth = join(9)
    assert ninth.returncode == 1 and "was used for 8 hosts" in ninth.stderr
    assert not (tmp_path / "9/agent.conf").exists()
    deleted = cluster.nodelink("agent", "delete", *names)
    assert deleted.returncode == 0 and not names & set(cluster.agents())


def test_the_same_line_after_a_kill(cluster, hosts):
    """Repeating a join that was killed at any point results in exactly one agent."""
    host, token = hosts("edge"), cluster.token()
    begun = time.monotonic()
    assert hosts("whole").join(cluster.token()).returncode == 0
    whole = time.monotonic() - begun
    for part in range(10):
        joining = subprocess.Popen(
            [BIN / "nodelink-agent", *map(str, host.command(token))], stdout=subprocess.DEVNULL
        )
        try:
            # The timeout spreads the kills over the whole duration of a join.
            joining.wait(whole * part / 9)
        except subprocess.TimeoutExpired:
            joining.kill()
            joining.wait()
    assert host.join(token).returncode == 0
    assert {a for a in cluster.agents() if a.startswith("edge")} == {"edge"}
    assert {p.name for p in host.conf.parent.iterdir()} == {
        "agent.conf",
        "agent.token",
        "agent-ca.pem",
        "agent.pem",
        "agent.key",
    }


@pytest.mark.parametrize("which", ["asked", "leader"])
def test_the_same_line_after_a_node_died(cluster, hosts, which):
    """If a node dies at any point of a join, a repeat yields one agent and uses the token once."""
    begun = time.monotonic()
    assert hosts(f"{which}-lives").join(cluster.token()).returncode == 0
    whole = time.monotonic() - begun
    for part in range(3):
        leader = cluster.leader()
        asked = next(name for name in HOSTS if name != leader)
        dies = asked if which == "asked" else leader
        servers = ",".join(map(cluster.address, [asked, *(n for n in HOSTS if n != asked)]))
        host, token = hosts(f"{which}-{part}"), cluster.token()
        line = [BIN / "nodelink-agent", *map(str, host.command(token, server=servers))]
        joining = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        try:
            # The timeout spreads the kills over the duration of a join.
            joining.wait(whole * (part + 1) / 4)
        except subprocess.TimeoutExpired:
            pass
        cluster.kill(dies)
        try:
            said = joining.communicate(timeout=60 * SLOW)[1].decode()
            assert joining.returncode == 0 or "did not join" in said, said
            again = host.join(token, server=servers)
            assert again.returncode == 0, again.stderr
            assert {a for a in cluster.agents() if a.startswith(host.name)} == {host.name}
            assert cluster.tokens()[token.split("_")[1]]["uses"] == 1
        finally:
            cluster.start(dies)
            healthy = cluster.nodelink("status", "--wait", "healthy", "--timeout", "30s")
        assert healthy.returncode == 0, healthy.stdout


def test_it_goes_on_when_a_node_dies(cluster, hosts):
    cluster.kill("n1")
    try:
        servers = ",".join(cluster.address(n) for n in HOSTS)
        got = hosts("late").join(cluster.token(), server=servers)
        assert got.returncode == 0, got.stderr
    finally:
        cluster.start("n1")
        healthy = cluster.nodelink("status", "--wait", "healthy", "--timeout", "30s")
    assert healthy.returncode == 0, healthy.stdout


def test_a_token_expires(cluster, hosts):
    token, host = cluster.token("--expires", "1s", "--uses", "5"), hosts("slow")
    end_ms = cluster.tokens()[token.split("_")[1]]["expires_ms"]
    wait_for("its end", lambda: time.time() * 1000 > end_ms)
    got = host.join(token)
    assert got.returncode == 1 and "the join token has expired" in got.stderr, got.stderr
    assert "agent join-token" in got.stderr and not host.conf.exists()
    assert "slow" not in cluster.agents()
    never = cluster.nodelink("agent", "join-token", "--expires", "0s")
    assert never.returncode == 2 and "--expires" in never.stderr


def test_what_keeps_a_host_out(cluster, hosts):
    host, token = hosts("x"), cluster.token()
    other = token[:-4] + ("0000" if not token.endswith("0000") else "1111")
    wrong = token.replace(token.split("_")[2], "a" * 26)
    assert cluster.nodelink("agent", "join-token", "revoke", token.split("_")[1]).returncode == 0
    for text, code, word in (
        (other, 1, "from another CA"),
        (wrong, 1, "is not known"),
        (token, 1, "was revoked"),
        ("nlj_abc", 2, "incomplete or malformed"),
    ):
        got = host.join(text)
        assert got.returncode == code and word in got.stderr, (text, got.stderr)
        assert not host.conf.exists()
    taken = hosts("taken")
    assert taken.join(cluster.token()).returncode == 0
    (taken.root / "etc").rename(taken.root / "old")
    again = taken.join(cluster.token())
    assert again.returncode == 1 and "agent delete taken" in again.stderr
    nobody = host.join(cluster.token(), server="127.0.0.1:1")
    assert nobody.returncode == 1 and "127.0.0.1:1 can't be reached" in nobody.stderr
    assert not host.conf.exists()
