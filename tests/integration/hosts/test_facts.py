"""Host facts: what agents report, where it is shown, and selecting by it."""

import json
import os
import pathlib
import platform
import re
import time

import grpc
import pytest
from fake_agents import JournalAgent
from harness import Cluster, wait_for
from http_client import Api

DAY_MS = 86_400_000
HOSTILE = "{{ 7 * 7 }}\x1b[2J\nstate <b>"


def facts(**changes):
    values = dict(os="plan9", os_version="4.10", kernel="0.9.1-2", arch="mips", cpus=100_000,
                  sh="rc", memory_bytes=1 << 50, boot_ms=int(time.time() * 1000) - 9000 * DAY_MS)
    return values | changes


def connect(agent, reported):
    agent.hello = {"facts": reported}
    return agent.join("n1")


@pytest.fixture(scope="module")
def cluster():
    """Yields a cluster with the real agent a1 and two fake agents. `big` reports the result of
    facts(), and `old` reports no facts."""
    with Cluster(nodes=1, agents=1) as c:
        fakes = [connect(JournalAgent(c, "big"), facts()), connect(JournalAgent(c, "old"), None)]
        yield c
        for agent in fakes:
            agent.leave()


@pytest.fixture
def extra(cluster):
    agent = JournalAgent(cluster, "extra")
    yield agent
    agent.leave()
    assert cluster.nl("agent", "delete", "extra", "--force").returncode == 0


def selected(cluster, selector):
    done = cluster.nl("run", selector, "--dry-run", "--no-warn", "wide-selector")
    return done.stdout.split(), done.stderr


def inventory(cluster):
    return json.loads(cluster.nl("agent", "list", "-o", "ansible").stdout)["_meta"]["hostvars"]


def test_an_agent_reports_its_host(cluster):
    def number(path, name):
        return int(re.search(rf"^{name}:?\s+(\d+)", pathlib.Path(path).read_text(), re.M)[1])

    system, got = platform.freedesktop_os_release(), cluster.json("agent", "show", "a1")["facts"]
    assert got == {
        "os": system["ID"], "os_version": system.get("VERSION_ID", ""),
        "kernel": os.uname().release, "arch": os.uname().machine, "cpus": os.cpu_count(),
        "sh": os.path.basename(os.path.realpath("/bin/sh")),
        "memory_bytes": number("/proc/meminfo", "MemTotal") * 1024,
        "boot_ms": pytest.approx(number("/proc/stat", "btime") * 1000, abs=5000)}
    listed = {a["id"]: a["facts"] for a in Api(cluster, "n1").get("/v1/agents").json()["agents"]}
    assert listed["a1"] == got and listed["old"] is None
    assert inventory(cluster)["a1"]["nodelink_facts"]["cpus"] == got["cpus"]
    assert inventory(cluster)["old"]["nodelink_facts"] == {}
    assert ("os         plan9\nos_version 4.10\nkernel     0.9.1-2\narch       mips\n"
            "cpus       100000\nmemory     1048576.0 GiB\nbooted     20"
            ) in cluster.nl("agent", "show", "big").stdout


@pytest.mark.parametrize("selector, expected", [
    (".os=plan9", ["big"]),
    (".cpus<100000", ["a1"]),
    (".uptime>8999d,.uptime<9001d", ["big"]),
    (f".kernel={os.uname().release}", ["a1"]),
    ("*,!.memory>1000G", ["a1"]),
    ("old,.os_version>4.9,.arch=mips", ["big", "old"]),
])
def test_the_client_and_the_node_select_the_same_agents(cluster, selector, expected):
    chosen, said = selected(cluster, selector)
    assert chosen == expected
    assert ("host facts are not known: old." in said) == ("old" not in expected), said
    query = "".join(f"%{byte:02x}" for byte in selector.encode())
    listed = Api(cluster, "n1").get(f"/v1/agents?selection={query}").json()["agents"]
    assert [agent["id"] for agent in listed] == expected


def test_groups_and_schedules_select_by_facts(cluster, tmp_path):
    assert cluster.nl("group", "set", "small", ".cpus<100000").returncode == 0
    assert selected(cluster, "*,!@small")[0] == ["big"]
    added = cluster.nl("schedule", "add", "s", "@small", "--every", "1s", "--",
                       f"touch {tmp_path}/$NODELINK_AGENT_ID")
    assert added.returncode == 0, added.stderr
    wait_for("the schedule's run", (tmp_path / "a1").exists)
    assert cluster.nl("schedule", "delete", "s").returncode == 0
    assert {task["agent"] for task in cluster.json("task", "list")} == {"a1"}


def test_facts_attract_no_secrets_and_grant_no_rights(cluster):
    def as_user(name, *role):
        for command in (["role", "add", name, *role], ["user", "add", name, "--role", name]):
            assert cluster.nl(*command).returncode == 0
        return {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", name).stdout.strip()}

    refusal = "agent a1 matches only by host facts"
    for selector in (".cpus<100000", "a1,!.os=plan9", "a1,&.cpus>0"):
        done = cluster.nl("run", selector, "--secret", "key=-", "--", "true", input="x")
        assert done.returncode != 0 and refusal in done.stderr, done.stderr
    # The node checks a job's own selector, whichever agent the client names.
    assert cluster.nl("job", "set", "j", "--on", ".cpus<100000", "--", "true").returncode == 0
    assert cluster.nl("job", "run", "j").returncode == 0
    done = cluster.nl("job", "run", "j", "a1", env=as_user("jobs", "--verb", "run", "--job", "j"))
    assert done.returncode != 0 and refusal in done.stderr, done.stderr
    assert cluster.nl("role", "add", "r", "--verb", "run", "--label", ".os=plan9").returncode != 0


def test_each_registration_replaces_the_facts(cluster, extra):
    """Facts change after a reboot into another kernel, and vanish after an agent downgrade."""
    for reported in (facts(), facts(kernel="1.0", cpus=2, boot_ms=1000), None, facts()):
        connect(extra, reported)
        assert cluster.json("agent", "show", "extra")["facts"] == reported
        extra.leave()
    assert cluster.json("agent", "show", "extra")["epoch"] == 4


def test_hostile_facts_stay_text(cluster, extra):
    connect(extra, facts(os=HOSTILE, kernel="x" * 64))
    assert cluster.json("agent", "show", "extra")["facts"]["os"] == HOSTILE
    shown = cluster.nl("agent", "show", "extra").stdout
    assert "\x1b" not in shown and len(re.findall("^state", shown, re.M)) == 1, shown
    assert inventory(cluster)["extra"]["nodelink_facts"]["os"] == {"__ansible_unsafe": HOSTILE}


@pytest.mark.parametrize("fact", [
    *({name: "x" * 65} for name in ("os", "os_version", "kernel", "arch", "sh")),
    {"memory_bytes": 1 << 63}, {"boot_ms": 1 << 63},
])
def test_oversized_facts_are_refused(extra, fact):
    extra.hello = {"facts": fact}
    extra.connect("n1")
    code, why = wait_for("the refusal", lambda: extra.status)
    assert code == grpc.StatusCode.INVALID_ARGUMENT and "host fact" in why
