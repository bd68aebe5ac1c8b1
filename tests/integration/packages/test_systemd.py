"""Tests the unit files that `cmake --install` installs, under a real systemd (machine.py)."""

import hashlib
import json
import re

import pytest

from harness import ROOT, TERMINAL, wait_for
from machine import Machine, impossible
from manual import read
from systemd_units import PREFIX, install, write

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

ADDRESS = "10.9.8.7"  # the node's address, on the machine's loopback interface
TOKEN = "token-of-the-client"
NODE = f"""
cluster-name = test
node-id = 1
data-dir = /var/lib/nodelinkd
members = n1/1/{ADDRESS}:7001/{ADDRESS}:7000
bootstrap = true
admin-token-sha256 = {hashlib.sha256(TOKEN.encode()).hexdigest()}
pid-file = /run/nodelinkd/nodelinkd.pid
insecure = true
"""
AGENT = f"""
agent-id = a1
servers = {ADDRESS}:7000
state-dir = /var/lib/nodelink-agent
backoff-cap = 1s
insecure = true
"""
WITHOUT_ROOT = """[Service]
User=deploy
LoadCredential=token:/etc/nodelink/agent.token
Environment=NODELINK_AGENT_TOKEN_FILE=%d/token
"""
LIVES = """
id -un; pwd
group() { sed -n s/^0:://p /proc/self/cgroup; }
mine=/sys/fs/cgroup$(group)/mine
mkdir "$mine" && echo $$ >"$mine/cgroup.procs"
echo $$ >/tmp/pid
until [ -e /tmp/go ]; do sleep 0.1; done
echo $$; group
"""
# Make systemd's default start limit strict, so that the tests fail if a unit does not disable it.
MANAGER = "[Manager]\nDefaultStartLimitIntervalSec=1h\nDefaultStartLimitBurst=2\n"


def examples():
    """The drop-in files, including those that a guide creates with `systemctl edit`."""
    text = (ROOT / "docs/guides/nodes.md").read_text()
    found = re.findall(r"```ini\n# systemctl edit (\S+)\n(.*?)```", text, re.S)
    return {"nodelink-agent": WITHOUT_ROOT, **dict(found)}


def fill(tree):
    tree.chmod(0o755)
    install(tree)
    write(tree, "etc/nodelink/nodelinkd.conf", NODE)
    write(tree, "etc/nodelink/agent.conf", AGENT)
    write(tree, "etc/nodelink/cluster.secret", "s3cret of the nodes\n", 0o600)
    write(tree, "etc/systemd/system.conf", MANAGER)
    users = "nodelink:x:901:901::/nonexistent:/bin/false\ndeploy:x:902:902::/home/deploy:/bin/sh\n"
    with open("/etc/passwd") as known:
        write(tree, "etc/passwd", known.read() + users)
    (tree / "home/deploy").mkdir(parents=True)
    wanted = tree / "units/multi-user.target.wants"
    wanted.mkdir(parents=True)
    for unit, text in examples().items():
        write(tree, f"units/{unit}.service.d/example.conf", text)
        log = f"[Service]\nStandardOutput=append:/var/log/{unit}.log\n"
        write(tree, f"units/{unit}.service.d/log.conf", log)
        (wanted / f"{unit}.service").symlink_to(f"{PREFIX}/lib/systemd/system/{unit}.service")


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    tree = tmp_path_factory.mktemp("machine")
    fill(tree)
    with Machine(tree, [f"{PREFIX}/lib/systemd/system"]) as m:
        yield m
        # pytest shows this output only if the test failed.
        print(m.said.decode(errors="replace"), m.run("systemctl", "status", check=False).stdout)
        for log in m.path("/var/log").glob("nodelink*.log"):
            print(f"---- {log.name}", log.read_text()[-4000:], sep="\n")


def nl(machine, *args, check=True):
    env = {"NODELINK_ADDR": ADDRESS, "NODELINK_TOKEN": TOKEN}
    return machine.run(f"{PREFIX}/bin/nodelink", "--insecure", *args, env=env, check=check)


def give_address(machine):
    machine.run("ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo")

    def active():
        return machine.unit("nodelinkd")["ActiveState"] == "active"

    wait_for("the node is up", active)


def connect(machine):
    """Creates the agent's token, after which systemd's restarts bring the agent online."""
    give_address(machine)
    token = "/etc/nodelink/agent.token"
    if not machine.path(token).exists():
        nl(machine, "agent", "token", "create", "a1", "--out", token)
    wait_for("the agent is connected", lambda: state_of_agent(machine) == "connected")


def state_of_agent(machine):
    r = nl(machine, "agent", "show", "a1", "-o", "json", check=False)
    return json.loads(r.stdout)["state"] if r.returncode == 0 else ""


def start_task(machine, name, command):
    """Starts a detached task and waits until its command is running."""
    nl(machine, "run", "a1", "--task-id", name, "--detach", "--", f"touch /tmp/{name}; {command}")
    wait_for(f"{name} runs", machine.path(f"/tmp/{name}").exists)


def wait_ended(machine, name):
    def ended():
        task = json.loads(nl(machine, "task", "show", name, "-o", "json").stdout)
        return task if task["state"] in TERMINAL else None

    return wait_for(f"{name} has ended", ended)


def test_address_that_comes_late(machine):
    """systemd restarts the node without limit until its IP address exists."""
    wait_for("three starts", lambda: int(machine.unit("nodelinkd")["NRestarts"]) >= 2)
    assert machine.unit("nodelinkd")["ActiveState"] != "active"
    log = machine.path("/var/log/nodelinkd.log").read_text()
    assert f"can't listen on {ADDRESS}" in log and "no such address" in log, log
    give_address(machine)
    nl(machine, "status", "--wait", "healthy")


def test_agent_restarts_under_a_task(machine):
    """A task keeps its process and its own control group while the agent is stopped, started and
    restarted. It runs as the unit's user, in that user's home directory."""
    connect(machine)
    start_task(machine, "lives", LIVES)
    wait_for("its pid", lambda: machine.path("/tmp/pid").exists())
    machine.run("systemctl", "stop", "nodelink-agent")
    assert machine.unit("nodelink-agent")["ActiveState"] == "inactive"
    pid = machine.path("/tmp/pid").read_text().strip()
    below = machine.unit("nodelink-agent").get("DelegateSubgroup")  # from systemd 254 on
    group = "/system.slice/nodelink-agent.service" + (f"/{below}" if below else "")
    machine.run("kill", "-0", pid)
    machine.run("systemctl", "start", "nodelink-agent")
    machine.run("systemctl", "restart", "nodelink-agent")
    machine.run("systemctl", "reload", "nodelink-agent")
    machine.run("touch", "/tmp/go")
    assert wait_ended(machine, "lives")["state"] == "completed"
    out = nl(machine, "task", "logs", "lives").stdout
    assert out.splitlines() == ["deploy", "/home/deploy", pid, f"{group}/mine"]


def test_end_of_all_tasks(machine):
    """SIGQUIT ends all tasks, as docs/guides/hosts.md says, and systemd restarts the agent."""
    connect(machine)
    start_task(machine, "doomed", "exec sleep 1000")
    machine.run(*read("hosts", "^systemctl kill").split())
    assert wait_ended(machine, "doomed")["state"] != "completed"
    connect(machine)


def test_task_that_takes_too_much_memory(machine):
    """The kernel kills the task, and systemd leaves the agent and the other task running."""
    connect(machine)
    before = machine.unit("nodelink-agent")
    assert before["OOMPolicy"] == "continue"
    controllers = machine.path("/sys/fs/cgroup/cgroup.controllers").read_text().split()
    if "memory" not in controllers:
        pytest.skip("this machine's memory controller is not in cgroup v2, or not for this group")
    limits = ["MemoryMax=100M", "MemorySwapMax=0"]
    machine.run("systemctl", "set-property", "--runtime", "nodelink-agent", *limits)
    start_task(machine, "modest", "until [ -e /tmp/enough ]; do sleep 0.1; done")
    start_task(machine, "greedy", "exec dd if=/dev/zero of=/dev/null bs=1G count=1")
    greedy = wait_ended(machine, "greedy")
    assert (greedy["state"], greedy["signal"]) == ("failed", 9), greedy
    machine.run("touch", "/tmp/enough")
    assert wait_ended(machine, "modest")["state"] == "completed"
    after = machine.unit("nodelink-agent")
    for key in ("ActiveState", "MainPID", "NRestarts"):
        assert after[key] == before[key], key
