"""The Debian packages built by scripts/package: their contents, installation and removal."""

import json
import os
import re
import shutil
import subprocess

import pytest

import debian_packages
from debian_packages import (
    AGENT, NAMES, NODE, SEARCHED, TOKEN, UNITS, dpkg, fill, install, output, with_version)
from harness import BIN, TERMINAL, wait_for
from machine import Machine, impossible

packages = debian_packages.packages
FILES = {
    "nodelink": """bin/nodelink share/man/man1/nodelink.1.gz share/doc/nodelink/README.md
        share/doc/nodelink/guides/rollouts.md share/doc/nodelink/reference/limits.md
        share/doc/nodelink/html/index.html share/doc/nodelink/html/guides/troubleshooting.html
        share/doc/nodelink/html/assets/search-text.js share/doc/nodelink/html/CHANGELOG.html
        share/bash-completion/completions/nodelink share/nodelink/proto/nodelink/v1/task.proto
        bin/nodelink-inventory share/man/man1/nodelink-inventory.1.gz""",
    "nodelinkd": """bin/nodelinkd share/man/man8/nodelinkd.8.gz lib/systemd/system/nodelinkd.service
        share/doc/nodelinkd/examples/nodelinkd.conf.example share/nodelink/grafana/nodelink.json
        share/nodelink/prometheus/nodelink.rules.yml""",
    "nodelink-agent": """bin/nodelink-agent bin/nodelink-docker share/man/man8/nodelink-agent.8.gz
        lib/systemd/system/nodelink-agent.service share/man/man8/nodelink-docker.8.gz
        share/doc/nodelink-agent/examples/nodelink-agent.conf.example""",
}


@pytest.mark.parametrize("name", NAMES)
def test_contents(packages, name):
    held = {line.split()[5] for line in output("dpkg-deb", "-c", packages[name]).splitlines()}
    doc = [f"share/doc/{name}/{file}" for file in ("changelog.gz", "copyright")]
    assert {f"./usr/{file}" for file in [*FILES[name].split(), *doc]} <= held
    depends = output("dpkg-deb", "-f", packages[name], "Depends")
    assert "libc6 (>=" in depends
    assert ("libgrpc" in depends) == (name == "nodelinkd")
    # procps provides /bin/kill, which the systemd units use to reload. tzdata provides the time
    # zones for schedules.
    assert ("procps" in depends.strip().split(", ")) == (name != "nodelink")
    assert ("tzdata" in depends.strip().split(", ")) == (name != "nodelink-agent")


@pytest.mark.parametrize("name", ["nodelink", "nodelink-agent"])
def test_notices_of_linked_libraries(packages, name, tmp_path):
    output("dpkg-deb", "-x", packages[name], tmp_path)
    text = (tmp_path / f"usr/share/doc/{name}/copyright").read_text()
    listed = set(re.findall(r"(?m)^======== (\S+)", text))
    assert {"libgrpc-dev", "libssl-dev", "libuv1-dev", "uthash-dev"} <= listed
    assert "libstdc++" in text
    assert ("mkdocs-material" in listed) == (name == "nodelink")


def test_lintian(packages):
    if not shutil.which("lintian"):
        pytest.skip("lintian is not installed")
    assert output("lintian", "--allow-root", "--fail-on=error,warning", *packages.values()) == ""


def test_agent_without_libmicrohttpd(tmp_path):
    """The agent needs libmicrohttpd only for its metrics page. The test simulates a missing library
    with an empty file."""
    (tmp_path / "libmicrohttpd.so.12").touch()
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text("t")
    dirs = [f"--token-file={tmp_path}/token", f"--state-dir={tmp_path}/a1"]
    to = ["--agent-id=a1", "--servers=127.0.0.1:1", "--insecure", "--http-listen=127.0.0.1:0"]
    r = subprocess.run(
        [BIN / "nodelink-agent", *dirs, *to, "--supervisor-idle-exit=1s"],
        env={**os.environ, "LD_LIBRARY_PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert r.returncode == 1 and "install libmicrohttpd" in r.stderr, r.stderr


# ---- on a machine --------------------------------------------------------------------


@pytest.fixture(scope="module")
def machine(packages, tmp_path_factory):
    if impossible():
        pytest.skip(impossible())
    tree = tmp_path_factory.mktemp("machine")
    fill(tree, packages)
    for name, file in packages.items():
        shutil.copy(with_version(file, "9.0", tree), tree / f"packages/{name}-later.deb")
    with Machine(tree, [f"/{name}" for name in SEARCHED]) as m:
        yield m
        print(m.said.decode(errors="replace"), m.run("systemctl", "status", check=False).stdout)


def nl(machine, *args):
    return machine.run("nodelink", *args, env={"NODELINK_TOKEN": TOKEN}).stdout


COMPLETE = """
. /usr/share/bash-completion/completions/nodelink
COMP_WORDS=(nodelink "$@") COMP_CWORD=$#
_nodelink
echo "${COMPREPLY[@]}"
"""


def complete(machine, *words):
    """Returns bash's completions for the last word, and checks that no error is printed."""
    r = machine.run("bash", "-c", COMPLETE, "-", *words, env={"NODELINK_TOKEN": TOKEN})
    assert r.stderr == ""
    return r.stdout.split()


def active(machine, unit):
    return machine.unit(unit)["ActiveState"]


def start(machine):
    """Configures and starts a node and an agent, with settings like those that setup writes."""
    etc = machine.path("/etc/nodelink")
    etc.mkdir()
    (etc / "nodelinkd.conf").write_text(NODE)
    (etc / "cluster.secret").touch(0o600)
    (etc / "cluster.secret").write_text("s3cret of the nodes\n")
    machine.run("chown", "nodelink:", "/etc/nodelink/cluster.secret")
    machine.run("systemctl", "start", "nodelinkd")
    nl(machine, "agent", "token", "create", "a1", "--out", "/etc/nodelink/agent.token")
    (etc / "agent.conf").write_text(AGENT)
    machine.run("systemctl", "start", "nodelink-agent")


def start_task(machine, name):
    """Starts a task that runs until /tmp/NAME.end exists, and returns its PID."""
    command = f"echo $$ >/tmp/{name}; until [ -e /tmp/{name}.end ]; do sleep 0.1; done; echo $$"
    nl(machine, "run", "a1", "--wait-for-agent", "30s", "--task-id", name, "-d", "--", command)
    path = machine.path(f"/tmp/{name}")
    return wait_for(f"{name} runs", lambda: path.exists() and path.read_text().strip())


def end_task(machine, name):
    """Lets a task from start_task() finish, and returns its output."""
    machine.path(f"/tmp/{name}.end").touch()

    def ended():
        return json.loads(nl(machine, "task", "show", name, "-o", "json"))["state"] in TERMINAL

    wait_for(f"{name} has ended", ended)
    return nl(machine, "task", "logs", name).strip()


def test_life(machine):
    """The packages are installed, set up, upgraded, removed, reinstalled and purged."""
    install(machine, *NAMES)
    for unit in UNITS:
        state = machine.unit(unit)
        assert (state["ActiveState"], state["UnitFileState"]) == ("inactive", "enabled")
        # As at boot, starting an unconfigured service must not fail.
        machine.run("systemctl", "start", unit)
        assert active(machine, unit) == "inactive"
    assert complete(machine, "task", "show", "") == []

    start(machine)
    process = start_task(machine, "upgraded")
    assert complete(machine, "task", "show", "") == ["upgraded"]
    verbs = {"cancel", "follow", "list", "pause", "resume", "show"}
    assert set(complete(machine, "run", "")) == verbs | {"a1"}
    assert "timed_out" in complete(machine, "task", "list", "--state", "")
    before = {unit: machine.unit(unit)["MainPID"] for unit in UNITS}
    install(machine, *(f"{name}-later" for name in NAMES))
    for unit in UNITS:
        assert active(machine, unit) == "active"
        assert machine.unit(unit)["MainPID"] != before[unit]
    nl(machine, "status", "--wait", "healthy")
    assert end_task(machine, "upgraded") == process

    machine.run("systemctl", "stop", "nodelinkd")
    install(machine, "nodelinkd-later")
    # An upgrade must not start a service that the operator stopped.
    assert active(machine, "nodelinkd") == "inactive"
    machine.run("systemctl", "start", "nodelinkd")
    nl(machine, "status", "--wait", "healthy")

    process = start_task(machine, "kept")
    assert "its tasks go on" in dpkg(machine, "--remove", "nodelink-agent")
    machine.run("kill", "-0", process)
    install(machine, "nodelink-agent")
    assert end_task(machine, "kept") == process

    process = start_task(machine, "purged")
    dpkg(machine, "--purge", "nodelink-agent")
    assert not machine.path(f"/proc/{process}").exists()
    assert not machine.path("/var/lib/nodelink-agent").exists()
    left = sorted(os.listdir(machine.path("/etc/nodelink")))
    assert left == ["cluster.secret", "nodelinkd.conf"]
    assert active(machine, "nodelinkd") == "active"

    dpkg(machine, "--purge", "nodelinkd", "nodelink")
    assert not machine.path("/etc/nodelink").exists()
    assert not machine.path("/var/lib/nodelinkd").exists()
    machine.run("id", "nodelink")
