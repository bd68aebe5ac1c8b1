"""Tests which agents a selector matches in every command, and how the output of many agents is
shown."""

import json
import os
import signal
import stat
import subprocess

import pytest

from docker_engine import IMAGE, Engine, missing
from fake_agents import StockAgent, new_token
from harness import BIN, ROOT, SANITIZED, SLOW, Cluster, Evidence, sha256, wait_for

MIB = 1 << 20
INI = """# all of them
a1 ansible_host=127.0.0.1

[web]
a[2:3] x='1 2'

[web:vars]
ntp=a6
"""
YAML = """all:
  hosts:
    a1: {ansible_host: 127.0.0.1}
  children:
    web:
      hosts:
        a[2:3]:
      vars: {ntp: a6}
"""


@pytest.fixture(scope="module")
def cluster():
    """Yields a cluster with agents a1-a6. a1-a3 have role=web, a1 has zone=eu, and a4 has role=db.
    db:1 has a token but never connected, and a9 is retired."""
    with Cluster(agents=6) as c:
        for agent, labels in (("a[1-3]", ["role=web"]), ("a1", ["zone=eu"]), ("a4", ["role=db"])):
            assert c.nl("agent", "label", agent, *labels).returncode == 0
        new_token(c, "db:1")
        new_token(c, "a9")
        assert c.nl("agent", "token", "revoke", "a9").returncode == 0
        yield c


def dry(cluster, *args, **kw):
    r = cluster.nl(*args, "--dry-run", **kw)
    return " ".join(r.stdout.split()) if r.returncode == 0 else f"{r.returncode} {r.stderr}"


@pytest.mark.parametrize(
    "selection, agents",
    [
        ("a[1-3],!a2", "a1 a3"),
        ("role=web,&zone=eu", "a1"),
        ("role=web,zone=eu", "a1"),
        ("role=web,role=db", "a1 a2 a3 a4"),
        ("*,!role=web", "a4 a5 a6 db:1"),
        ("db:1", "db:1"),
        ("a[5-6],db*", "a5 a6 db:1"),
        ("a9", "a9"),
    ],
)
def test_same_everywhere(cluster, tmp_path, selection, agents):
    (tmp_path / "file").touch()
    assert dry(cluster, "run", selection) == agents
    assert dry(cluster, "docker", "ps", selection) == agents
    copy = cluster.nl("cp", "--dry-run", tmp_path / "file", f"{selection}:/nowhere/")
    is_offline = agents in ("db:1", "a9")
    assert (copy.returncode, copy.stdout.split()) == (int(is_offline), agents.split()), copy.stderr
    assert dry(cluster, "agent", "delete", selection) == agents
    assert dry(cluster, "agent", "label", selection, "x=y") == agents
    assert " ".join(a["id"] for a in cluster.json("agent", "list", selection)) == agents
    shown = json.loads(cluster.nl("agent", "show", f"{selection},!none*", "-o", "json").stdout)
    assert " ".join(a["id"] for a in shown) == agents


def test_flags(cluster, tmp_path):
    assert dry(cluster, "run", "--all") == "a1 a2 a3 a4 a5 a6 db:1"
    assert dry(cluster, "run", "--all", "!a*") == "db:1"
    assert dry(cluster, "run", "-l", "role=web,zone=eu") == "a1"
    assert dry(cluster, "run", "-l", "role=web", "-l", "role=db") == "a1 a2 a3 a4"
    assert dry(cluster, "run", "-l", "role=web", "!a1") == "a2 a3"
    assert dry(cluster, "run", "a*", "-l", "role=web") == "a1 a2 a3"
    assert dry(cluster, "run", "a2") == "a2"
    assert "combine it only with" in dry(cluster, "run", "--all", "a*")
    assert cluster.json("run", "a[1-2]", "--dry-run") == {
        "outcome": "dry_run",
        "agents": ["a1", "a2"],
    }
    listed = cluster.json("agent", "list", "-l", "role=web", "-l", "role=db")
    assert [a["id"] for a in listed] == ["a1", "a2", "a3", "a4"]
    assert cluster.json("agent", "list", "-l", "role=none") == []


@pytest.mark.parametrize("text", [INI, YAML, "a1 a2\na3\n", "a[1-3]"])
def test_hosts_from(cluster, tmp_path, text):
    (tmp_path / "hosts").write_text(text)
    assert dry(cluster, "run", "--hosts-from", tmp_path / "hosts") == "a1 a2 a3"
    assert dry(cluster, "run", "--hosts-from", "-", "!a1", input=text) == "a2 a3"
    assert dry(cluster, "run", "--hosts-from", "-", "-l", "zone=eu", input=text) == "a1"
    assert dry(cluster, "run", "--hosts-from", "-", "a[3-5]", input=text) == "a3"
    if "web" in text:
        assert dry(cluster, "run", "--hosts-from", "-", "@web,!a3", input=text) == "a2"
        assert "no group wbe" in dry(cluster, "run", "--hosts-from", "-", "@wbe", input=text)


@pytest.mark.parametrize(
    "typed, shown", [("a1,db", "a1,db:1"), ("'db", "db:1"), ("'*,!db", "*,!db:1"), ("db", "db:1")]
)
def test_completion(cluster, typed, shown):
    """Shell completion completes the last term of a selector, including after an opening quote."""
    source = """source "$0"; COMP_WORDS=(nodelink run "$1") COMP_CWORD=2
    _nodelink; echo "${COMPREPLY[@]}" """
    script = ROOT / "deploy/completions/nodelink.bash"
    r = subprocess.run(
        ["bash", "-c", source, script, typed], env=cluster.env, capture_output=True, text=True
    )
    assert r.stdout == f"{shown}\n", r


def test_refusals(cluster, tmp_path):
    """Nothing runs unless the whole selector is valid and every name is known."""
    evidence = Evidence(tmp_path)

    def refused(code, text, *args, **kw):
        r = cluster.nl("run", *args, "--", evidence.command("x"), **kw)
        assert r.returncode == code and text in r.stderr, r

    refused(126, "no agent is called a77", "a1,a77")
    refused(126, "no agent is called a77", "a*,!a77")
    refused(126, "a77, and 2 more", "a[1-2],a[77-79]")
    refused(126, "did you mean", "a1,db:2")
    refused(126, "no agent matches", "a1,&role=db")
    refused(126, "no agent matches", "x*")
    refused(126, "no agent matches", "--label", "role=none")
    refused(2, "character 6: 3-1 runs backwards", "a1,a[3-1]")
    refused(2, "'*,!a2'", "!a2")
    refused(2, "there is no group web", "@web")
    refused(2, "lists no agents", "--hosts-from", "-", "-l", "role=web", input="")
    refused(2, "not found", "--hosts-from", tmp_path / "none")
    refused(2, "line 2", "--hosts-from", "-", input="a1\na*\n")
    refused(2, "-t is for one agent", "a*", "-t")
    assert cluster.nl("agent", "list", "a1,a77").returncode == 1
    assert cluster.nl("agent", "delete", "a5,a77").returncode == 1
    assert not evidence.starts()
    r = cluster.nl("run", "a1,!x*", "--", "true")
    assert r.returncode == 0 and "'x*' matches no agent" in r.stderr


def test_runs_there_only(cluster, tmp_path):
    evidence = Evidence(tmp_path)
    r = cluster.nl("run", "a[1-6],!a[2-5]", "--", evidence.command("$NODELINK_AGENT_ID"))
    assert r.returncode == 0 and "2 of 2 succeeded" in r.stderr, r
    assert evidence.starts() == {"a1": 1, "a6": 1}
    tasks = cluster.json("task", "list", "--agent", "a[1-6],!a[2-5]", "--limit", 2)
    assert {t["agent"] for t in tasks} == {"a1", "a6"}
    assert all(str(tmp_path) in t["cmd"] for t in tasks)


def test_one_agent_as_released(cluster):
    """With a single agent name, --label labels the task instead of selecting agents, and the output
    has the single-task format of earlier releases."""
    one = json.loads(cluster.nl(
        "run", "a5", "--label", "mark=x", "-o", "json", "--", "echo here").stdout)
    assert (one["labels"], one["stdout"]) == ({"mark": "x"}, "here\n")
    two = cluster.json("task", "list", "-l", "mark=x", "-l", "mark=y")
    assert [t["id"] for t in two] == [one["id"]]


def test_copies(cluster, tmp_path):
    (tmp_path / "file").write_text("text")
    r = cluster.json("cp", tmp_path / "file", f"a[1-3],!a2:{tmp_path}/there/")
    assert [c["agent"] for c in r["copies"]] == ["a1", "a3"]
    r = cluster.nl("cp", f"role=web:{tmp_path}/there/file", tmp_path / "got")
    assert r.returncode == 0, r.stderr
    assert sorted(p.name for p in (tmp_path / "got").iterdir()) == ["a1", "a2", "a3"]
    # A local path that looks like a selector is still treated as a local path.
    (tmp_path / "x=1:y").write_text("mine")
    r = cluster.nl("cp", tmp_path / "x=1:y", f"a1:{tmp_path}/alone")
    assert r.returncode == 0 and (tmp_path / "alone").read_text() == "mine"


SAY = 'case $NODELINK_AGENT_ID in a3) echo other; echo bad >&2; exit 3;; *) echo same;; esac'
RULE = "---------------\n"


def test_gathered(cluster):
    r = cluster.nl("run", "a*", "-b", "--", SAY)
    assert r.returncode == 1
    assert r.stdout == (
        f"{RULE}a[1-2,4-6] (5)\n{RULE}same\n{RULE}a3: exit code 3\n{RULE}other\n"
    )
    assert f"{RULE}a3: exit code 3\n{RULE}bad\n" in r.stderr
    assert "5 of 6 succeeded" in r.stderr and "a1 " not in r.stderr
    r = cluster.nl("run", "a[1-2]", "-b", "--", "true")
    assert r.stdout == f"{RULE}a[1-2] (2): no output\n{RULE}"
    r = cluster.nl("run", "a2", "-b", "--", "printf x")  # output without a final newline
    assert r.stdout == f"{RULE}a2\n{RULE}x\n"


def test_differences(cluster):
    r = cluster.nl("run", "a*", "--diff", "--", SAY)
    assert r.stdout.startswith(
        "--- a[1-2,4-6] (5)\n+++ a3: exit code 3\n@@ -1 +1 @@\n-same\n+other\n"
    )
    assert "+bad\n" in r.stdout
    r = cluster.nl("run", "a*", "--diff", "--", "uname -r")
    assert (r.returncode, r.stdout) == (0, "") and "all 6 agents printed the same" in r.stderr


@pytest.mark.parametrize("flag", ["-b", "--diff"])
def test_nobody_reads(cluster, flag):
    """If stdout is closed early, the client exits with 141 and prints no error about it, as it does
    for a single agent."""
    p = cluster.spawn("run", "a*", flag, "--", "seq 100000; echo $NODELINK_AGENT_ID")
    assert p.stdout.readline()
    p.stdout.close()
    errors = p.stderr.read().decode()
    assert p.wait(30 * SLOW) == 141 and errors == "6 of 6 succeeded\n", errors


def test_json(cluster):
    r = cluster.nl("run", "a*", "-o", "json", "--", SAY)
    result = json.loads(r.stdout)
    assert (r.returncode, result["succeeded"], result["failed"]) == (1, 5, 1)
    said = {t["agent"]: (t["stdout"], t["stderr"], t["exit"]) for t in result["tasks"]}
    assert said.pop("a3") == ("other\n", "bad\n", 3)
    assert set(said.values()) == {("same\n", "", 0)} and len(said) == 5
    assert all(t["output_complete"] for t in result["tasks"])


def test_files(cluster, tmp_path):
    folder = tmp_path / "made" / "here"
    folder.mkdir(parents=True)
    (folder / "a1@partial").write_text("of an earlier run")
    (folder / "a1@stderr").write_text("of an earlier run")
    victim = tmp_path / "victim"
    victim.write_text("stays")
    (folder / "a2").symlink_to(victim)
    r = cluster.nl("run", "a*", "--output-dir", folder, "--", SAY)
    assert r.returncode == 1 and r.stdout == "" and f"output is in {folder}" in r.stderr
    found = {p.name: p.read_text() for p in folder.iterdir()}
    assert found.pop("a3") == "other\n" and found.pop("a3@stderr") == "bad\n"
    assert found == {f"a{i}": "same\n" for i in (1, 2, 4, 5, 6)}
    assert {stat.S_IMODE(p.lstat().st_mode) for p in folder.iterdir()} == {0o600}
    assert victim.read_text() == "stays"
    r = cluster.nl("run", "a*", "--output-dir", victim, "--", "true")
    assert r.returncode == 2 and str(victim) in r.stderr


def test_large_outputs(cluster, tmp_path):
    """Each agent prints 40 MiB, and three of the outputs are identical. The client keeps only a
    small part in memory at a time."""
    size = 40 * MIB
    # The agents differ in their first number, because seq is much slower with a format.
    digit = "$(case $NODELINK_AGENT_ID in a[1-3]) echo 1;; *) echo ${NODELINK_AGENT_ID#a};; esac)"
    command = f"seq {digit}000000000 9999999999 | head -c {size}"
    p = subprocess.Popen(
        [BIN / "nodelink", "run", "a*", "-b", "--output-dir", tmp_path, "--", command],
        env=cluster.env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    errors = p.stderr.read().decode()
    _, status, usage = os.wait4(p.pid, 0)
    p.returncode = os.waitstatus_to_exitcode(status)
    assert p.returncode == 0, errors
    files = {a: (tmp_path / a).read_bytes() for a in ("a1", "a2", "a3", "a4", "a5", "a6")}
    assert {len(data) for data in files.values()} == {size}
    assert len({sha256(data) for data in files.values()}) == 4
    assert SANITIZED or usage.ru_maxrss < 150 << 10, usage.ru_maxrss


def test_interrupted(cluster, tmp_path):
    """After Ctrl-C, the client shows the output received so far and lists the unfinished agents."""
    command = "echo began; test $NODELINK_AGENT_ID != a2 || exec sleep 60"
    p = cluster.spawn("run", "a[1-3]", "-b", "--", command)
    wait_for("two end", lambda: len([
        t for t in cluster.json("task", "list", "--agent", "a[1-3]", "--limit", 3)
        if t["cmd"] == command and t["state"] == "completed"]) == 2)
    (sleeper,) = cluster.json("task", "list", "--agent", "a2", "--limit", 1)
    wait_for("the output of a2", lambda: cluster.nl("logs", sleeper["id"]).stdout == "began\n")
    p.send_signal(signal.SIGINT)
    out, errors = p.communicate(timeout=30 * SLOW)
    assert p.returncode == 1
    assert out.decode() == (
        f"{RULE}a[1,3] (2)\n{RULE}began\n{RULE}a2: cancelled\n{RULE}began\n"
    )
    assert b"2 of 3 succeeded" in errors


def test_stock_agent(cluster):
    """The output of an agent that speaks only the base protocol is grouped with that of other
    agents. Such an agent reports no output totals, and this one also has a colon in its ID."""
    # Retry, because the node may have just closed the idle connection used to create the agent's
    # token.
    agent = wait_for("a stock agent", lambda: StockAgent(cluster, "x:1.y", "n1"))
    try:
        cluster.owner("x:1.y")
        r = cluster.nl("run", "a1,x:1.y", "-b", "--", "echo here")
        assert r.stdout == f"{RULE}a1,x:1.y (2)\n{RULE}here\n", r
    finally:
        agent.leave()
        wait_for("it is away", lambda: "x:1.y" not in cluster.owners())
        assert cluster.nl("agent", "delete", "x:1.y", "--force").returncode == 0


@pytest.mark.skipif(missing() is not None, reason=str(missing()))
def test_docker():
    """Docker commands work on several agents as on one. Lists are shown as one table for each
    distinct result."""
    with Engine() as engine:
        with Cluster(nodes=1, agents=2, agent_sets=[f"docker-socket={engine.socket}"]) as c:
            args = ["--rm", "--network", "none", "--", "echo", "here"]
            r = c.nl("docker", "run", "a[1-2]", IMAGE, *args)
            assert (r.returncode, sorted(r.stdout.splitlines())) == (0, ["a1 | here", "a2 | here"])
            # List a single tag, because the engine returns several tags in varying order.
            r = c.nl("docker", "images", "a*", IMAGE)
            assert r.returncode == 0, r.stderr
            assert r.stdout.startswith(f"{RULE}a[1-2] (2)\n{RULE}IMAGE ") and IMAGE in r.stdout
            r = c.nl("docker", "images", "a*", "-o", "json")
            lists = [t["objects"] for t in json.loads(r.stdout)["tasks"]]
            assert len(lists) == 2
            assert all(IMAGE in str([i["RepoTags"] for i in images]) for images in lists)
            assert c.nl("docker", "exec", "a*", "x", "-i", "--", "sh").returncode == 2
