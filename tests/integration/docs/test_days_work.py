"""The "Everyday commands" of docs/guides/running-commands.md, typed one after the other."""

import os
import subprocess

import pytest

from harness import BIN, Cluster, wait_for
from manual import shell_blocks

AGENTS = ["a1", "a2", "a3", "a4"]
NAMES = {"web-07": "a2", "db-1": "a4"}
SERVICES = """#!/bin/sh
echo "$NODELINK_AGENT_ID $*" >> {journal}
test ! -e {broken}/$NODELINK_AGENT_ID
"""
KERNEL = """#!/bin/sh
test "$NODELINK_AGENT_ID" = a3 && echo 6.2 || echo 6.1
"""
UPGRADE = """#!/bin/sh
test "$3" -ef {there}/nodelink-agent.deb || exit 100
for verb in kill start; do {program} local $verb $NODELINK_AGENT_ID --dir {cluster} || exit; done
"""


def section():
    """The commands, except the upgrade, which needs a package; test_agent_upgrade.py runs it."""
    block = shell_blocks("docs/guides/running-commands.md", "Everyday commands")[0]
    return [line for line in block.splitlines()
            if not line.startswith(("#", "nodelink agent upgrade "))]


class Fleet:
    """Three web agents and one database agent, with simulated services and kernels."""

    def __init__(self, cluster, directory):
        self.cluster, self.journal = cluster, directory / "journal"
        self.broken, self.there = directory / "broken", directory / "there"
        self.typed = []

    def type(self, start):
        """Runs the one command in the guide's section that begins with `start`."""
        line, = (text for text in section() if text.startswith(start))
        self.typed.append(line)
        command = line
        here = {**NAMES, "RUN": self.last_run(), "/tmp/": f"{self.there}/"}
        for name, mine in here.items():
            command = command.replace(name, mine)
        return subprocess.run(["bash", "-c", command], env=self.cluster.env, timeout=60,
                              cwd=self.there.parent, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True)

    def last_run(self):
        runs = self.cluster.json("run", "list")
        return runs[0]["id"] if runs else ""

    def restarted(self):
        lines = self.journal.read_text().splitlines()
        self.journal.write_text("")
        assert {line.split(" ", 1)[1] for line in lines} <= {"restart nginx"}
        return [line.split()[0] for line in lines]


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    directory = tmp_path_factory.mktemp("fleet")
    commands = directory / "bin"
    for folder in (commands, directory / "broken", directory / "there"):
        folder.mkdir()
    cluster = Cluster(agents=4)
    places = {"journal": directory / "journal", "broken": directory / "broken",
              "there": directory / "there", "program": BIN / "nodelink", "cluster": cluster.dir}
    for name, script in {"systemctl": SERVICES, "uname": KERNEL, "apt-get": UPGRADE}.items():
        (commands / name).write_text(script.format(**places))
        (commands / name).chmod(0o755)
    cluster.env["PATH"] = f"{commands}{os.pathsep}{cluster.env['PATH']}"
    with cluster:
        assert cluster.nl("agent", "label", "a1,a2,a3", "role=web").returncode == 0
        assert cluster.nl("agent", "label", "a4", "role=db").returncode == 0
        yield Fleet(cluster, directory)


def test_a_service_everywhere(fleet):
    done = fleet.type("nodelink run 'role=web,!web-07'")
    assert done.returncode == 0, done.stderr
    assert sorted(fleet.restarted()) == ["a1", "a3"]
    (fleet.broken / "a2").touch()
    done = fleet.type("nodelink run role=web")
    assert done.returncode == 1, done.stderr
    assert fleet.restarted() == ["a1", "a2"]
    (fleet.broken / "a2").unlink()
    done = fleet.type("nodelink run --retry-failed")
    assert done.returncode == 0, done.stderr
    assert sorted(fleet.restarted()) == ["a2", "a3"]


def test_looking(fleet):
    done = fleet.type("nodelink run --all --diff")
    assert done.returncode == 0, done.stderr
    assert "a3" in done.stdout and "-6.1\n+6.2" in done.stdout, done.stdout
    assert fleet.cluster.nl("run", "a4", "--", "exit 7").returncode == 7
    done = fleet.type("nodelink task list")
    assert done.returncode == 0 and "exit 7" in done.stdout, done
    done = fleet.type("nodelink failures")
    assert done.returncode == 0 and "exit 7" in done.stdout, done
    done = fleet.type("nodelink audit")
    assert done.returncode == 0 and "exit 7" in done.stdout, done


def test_at_night_and_in_maintenance(fleet):
    done = fleet.type("nodelink schedule add")
    assert done.returncode == 0, done.stderr
    schedule, = fleet.cluster.json("schedule", "list")
    assert schedule["name"] == "backup" and schedule["timezone"] == "Europe/Berlin"
    done = fleet.type("nodelink agent pause")
    assert done.returncode == 0, done.stderr
    wait_for("it is paused", lambda: fleet.cluster.json("agent", "show", "a2")["paused"])
    assert fleet.cluster.json("agent", "show", "a2")["paused"] == "new disk"


def test_a_job_for_a_colleague(fleet):
    """A user who may run only this job can run it on the job's agents."""
    done = fleet.type("nodelink job set")
    assert done.returncode == 0, done.stderr
    for command in (["role", "add", "backups", "--verb", "run", "--job", "backup"],
                    ["user", "add", "colleague", "--role", "backups"]):
        assert fleet.cluster.nl(*command).returncode == 0
    token = fleet.cluster.nl("token", "create", "--user", "colleague").stdout.strip()
    colleague = {"NODELINK_TOKEN": token}
    task = fleet.cluster.nl("job", "run", "backup", "a4", "--detach", env=colleague).stdout.strip()
    assert fleet.cluster.wait_task(task)["cmd"] == "./backup"
    assert fleet.cluster.nl("run", "a4", "--", "./backup", env=colleague).returncode == 125


def test_an_upgrade_of_all_agents(fleet):
    """An upgrade by hand succeeds although it restarts the agent that runs it."""
    assert fleet.cluster.nl("agent", "resume", "a2").returncode == 0
    before = {name: fleet.cluster.agent(name)["pid"] for name in AGENTS}
    (fleet.there.parent / "nodelink-agent.deb").write_bytes(b"new")
    package = fleet.there / "nodelink-agent.deb"
    for command in (["cp", "--all", str(fleet.there.parent / package.name), f":{fleet.there}/"],
                    ["run", "--all", "--batch", "1,100", "--stop-after", "1", "--",
                     "apt-get", "install", "-y", str(package)]):
        done = fleet.cluster.nl(*command)
        assert done.returncode == 0, done.stderr
    assert all(fleet.cluster.agent(name)["pid"] != before[name] for name in AGENTS)


def test_no_line_is_left_out(fleet):
    assert sorted(fleet.typed) == sorted(section())
