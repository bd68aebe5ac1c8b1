"""`join` and `leave` with the packaged unit, under a real systemd (machine.py)."""

import shutil

import pytest
from debian_packages import SEARCHED, opaque
from harness import BIN, ROOT, SLOW, wait_for
from machine import Machine, impossible
from systemd_units import write

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

HOME = {"HOME": "/root"}
CREDENTIALS = "/etc/nodelink/agent-credentials"


@pytest.fixture
def machine(tmp_path):
    tmp_path.chmod(0o755)
    for name in (*SEARCHED, "etc/nodelink", "var/lib/nodelink-agent"):
        opaque(tmp_path, name)
    for name in ("units", "usr/bin"):
        (tmp_path / name).mkdir()
    for program in ("nodelink", "nodelinkd", "nodelink-agent"):
        shutil.copy(BIN / program, tmp_path / "usr/bin")
    unit = (ROOT / "deploy/nodelink-agent.service.in").read_text()
    unit = unit.replace("@NL_BIN_DIR@", "/usr/bin")
    write(tmp_path, f"{SEARCHED[1]}/nodelink-agent.service", unit)
    with open("/etc/passwd") as known:
        write(tmp_path, "etc/passwd", known.read() + "deploy:x:902:902::/nonexistent:/bin/sh\n")
    with Machine(tmp_path, [f"/{name}" for name in SEARCHED]) as made:
        yield made
        print(made.said.decode(errors="replace"))


def test_the_service_follows_each_join(machine):
    def sh(line):
        return machine.run("sh", "-ec", f"cd /root; {line}", env=HOME).stdout

    def join(flags=""):
        return sh(f"nodelink-agent join 127.0.0.1 --token $(nodelink agent join-token) {flags}")

    def run(agent, command):
        return sh(f"nodelink run {agent} --wait-for-agent {30 * SLOW}s -- '{command}'").strip()

    sh("ip link set lo up; hostname web; nodelinkd init --name prod --node n1=127.0.0.1; "
       "nodelinkd setup prod/n1.node --user root --no-start; "
       "nodelinkd --config /etc/nodelink/nodelinkd.conf >node.log 2>&1 & "
       f"nodelink status --wait healthy --timeout {30 * SLOW}s")
    joined = join()
    assert "running and enabled" in joined and "is connected to the cluster" in joined
    assert sh("nodelink run web -- id -un").strip() == "root"  # without waiting for the agent
    assert "is connected to the cluster" in join("--user deploy")
    assert run("web", "id -un") == "deploy"
    assert "new certificate" in run("web", f"nodelink-agent renew --dir {CREDENTIALS}")
    sh("systemctl reload nodelink-agent")
    pid = machine.unit("nodelink-agent")["MainPID"]
    assert "nothing was changed" in join("--user deploy")
    assert machine.unit("nodelink-agent")["MainPID"] == pid

    # The cluster accepts the host's token, but the service sends another one.
    drop_in = "/etc/systemd/system/nodelink-agent.service.d/token.conf"
    sh("install -o deploy -m 600 /dev/null /run/wrong; echo nla_wrong >/run/wrong; "
       "printf '[Service]\\nExecStart=\\nExecStart=/usr/bin/nodelink-agent --token-file "
       f"/run/wrong --config /etc/nodelink/agent.conf\\n' >{drop_in}; "
       "systemctl daemon-reload; systemctl stop nodelink-agent")
    assert "is connected to the cluster" in join()  # with its saved settings
    sh("systemctl stop nodelink-agent; rm /var/lib/nodelink-agent/proven-connection")
    refused = join("2>&1 || echo exit code $?")
    assert "the cluster refuses it: " in refused and "exit code 1" in refused, refused
    assert "running and enabled" not in refused
    sh(f"rm {drop_in}; systemctl daemon-reload")
    assert "is connected to the cluster" in join()

    # A copy of the files on another machine, where the service has started before `join` runs.
    state = "/var/lib/nodelink-agent"
    supervisor = sh(f"cat {state}/supervisor.pid").strip()
    sh(f"systemctl stop nodelink-agent; kill {supervisor} || true")  # it may have exited
    wait_for("the supervisor exits", lambda: machine.run(
        "test", "-e", f"/proc/{supervisor}/exe", check=False).returncode != 0)
    sh(f"cp -a {state} /var/lib/copy; rm -r {state}; mv /var/lib/copy {state}; hostname db; "
       "systemctl start nodelink-agent")
    assert "It was a copy of agent web" in join("--name db")
    assert run("db", "echo $NODELINK_AGENT_ID $(id -un)") == "db deploy"

    sh("nodelink-agent leave")
    unit = machine.unit("nodelink-agent")
    assert (unit["ActiveState"], unit["UnitFileState"]) == ("inactive", "disabled")
    assert not unit.get("User")
    assert not list(machine.path("/etc/nodelink").glob("agent*"))
