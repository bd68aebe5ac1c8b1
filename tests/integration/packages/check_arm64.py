"""Runs the arm64 packages in $NL_PACKAGES under qemu-user. scripts/package-arm64 calls this."""

import json
import os
import pathlib
import re
import signal
import ssl
import subprocess
import urllib.request

import pytest

from harness import BIN, RAFT_FLAGS, ROOT, SLOW, alive, wait_for
from joined_hosts import Cluster, Host, cluster  # noqa: F401: a fixture
from node_setup import HOSTS, init, start_node
from ports import free_port
from static_programs import check_metrics_endpoint, output, query_rpm

PACKAGES = pathlib.Path(os.environ["NL_PACKAGES"])
EMULATED = "n3"
AARCH64 = (183).to_bytes(2, "little")  # e_machine in the ELF header


def test_rpm_architecture():
    assert query_rpm("--qf", "%{ARCH} ", *PACKAGES.glob("*.rpm")) == "aarch64 " * 2


def supervisor_arguments(host: Host) -> list[str]:
    """The arguments that the native link process gives its supervisor. A link process replaces a
    supervisor that has other arguments."""
    pid_file = host.root / "state/supervisor.pid"
    with subprocess.Popen([BIN / "nodelink-agent", f"--config={host.conf}"]) as link:
        try:
            pid = int(wait_for("a supervisor", lambda: pid_file.exists() and pid_file.read_text()))
        finally:
            link.kill()
    arguments = pathlib.Path(f"/proc/{pid}/cmdline").read_text().split("\0")[1:-1]
    os.kill(pid, signal.SIGKILL)
    wait_for("the supervisor's end", lambda: not alive(pid))
    pid_file.unlink()
    return arguments


def test_the_agent_joins_and_runs_tasks(cluster, tmp_path):  # noqa: F811
    for archive in PACKAGES.glob("*-linux-arm64.tar.gz"):
        output("tar", "-C", tmp_path, "-xzf", archive)
    assert "libgrpc-dev" in (tmp_path / "share/doc/nodelink-agent/copyright").read_text()
    agent = ["qemu-aarch64", tmp_path / "bin/nodelink-agent"]
    client = ["qemu-aarch64", tmp_path / "bin/nodelink"]
    env = {"NODELINK_ADDR": cluster.address("n1"), "NODELINK_CACERT": cluster.directory / "ca.pem",
           "NODELINK_TOKEN": (cluster.directory / "admin.token").read_text().strip(),
           "HOME": tmp_path, "PATH": os.environ["PATH"]}
    host, port = Host(cluster, tmp_path, "arm"), free_port()
    output(*agent, *host.command(cluster.token()))

    # Without a binfmt handler, an emulated program cannot start another arm64 program. The test
    # therefore starts the supervisor, and the tasks are this machine's programs.
    state = host.root / "state"
    state.mkdir(0o700, exist_ok=True)
    supervisor = subprocess.Popen([*agent, *supervisor_arguments(host)])
    processes, listen = [supervisor], ["--http-listen", f"127.0.0.1:{port}"]
    try:
        wait_for("the supervisor", (state / "supervisor.pid").exists)
        processes.append(subprocess.Popen([*agent, f"--config={host.conf}", *listen]))
        keepers_parent = "read -r _ _ _ pid _ </proc/$PPID/stat; echo $pid; exit 3"
        r = subprocess.run(
            [*client, "run", "arm", "--wait-for-agent", "1m", "--", keepers_parent],
            env=env, capture_output=True, text=True, timeout=120 * SLOW)
        assert (r.returncode, r.stdout) == (3, f"{supervisor.pid}\n"), r.stderr
        check_metrics_endpoint(port)
    finally:
        for process in processes:
            process.send_signal(signal.SIGKILL)
            process.wait()


def test_the_images_contain_only_arm64_programs(tmp_path):
    archive = PACKAGES / "nodelink-images-arm64.tar"
    for image in json.loads(output("tar", "-xOf", archive, "manifest.json")):
        config = json.loads(output("tar", "-xOf", archive, image["Config"]))
        assert config["architecture"] == "arm64"
    output(ROOT / "scripts/write-images", "--unpack", archive, tmp_path)
    programs = {file.name: file for file in tmp_path.rglob("*") if not file.is_symlink()
                and file.is_file() and file.read_bytes().startswith(b"\x7fELF")}
    assert set(programs) == {
        "busybox", "tini", "nodelink", "nodelinkd", "nodelink-agent", "nodelink-docker"}
    for name, file in programs.items():
        assert file.read_bytes()[18:20] == AARCH64, name
        output("qemu-aarch64", file, "--help" if name in ("busybox", "nodelink-docker")
               else "--version")


class MixedCluster(Cluster):
    """One node runs the arm64 program. All nodes keep almost no log after a snapshot."""

    def launch(self, name):
        conf = self.directory / name / "etc/nodelinkd.conf"
        programs = self.directory.parent if name == EMULATED else BIN
        with open(self.directory / f"{name}.log", "a") as log:
            self.running[name] = start_node(programs, conf, log, *RAFT_FLAGS,
                                            "--snapshot-threshold=16", "--snapshot-trailing=1")

    def ok(self, *args):
        done = self.nodelink(*args)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def get(self, name, path):
        token = (self.directory / "admin.token").read_text().strip()
        request = urllib.request.Request(f"https://{HOSTS[name]}:{self.ports[7002]}{path}",
                                         headers={"Authorization": f"Bearer {token}"})
        tls = ssl.create_default_context(cafile=self.directory / "ca.pem")
        with urllib.request.urlopen(request, context=tls, timeout=30 * SLOW) as response:
            return response.read().decode()

    def snapshots(self, name):
        metrics = self.get(name, "/metrics")
        return int(re.search(r"(?m)^nodelink_raft_snapshots_total\S* (\d+)", metrics)[1])

    def verify(self):
        self.ok("status", "--wait", "healthy", "--timeout", f"{60 * SLOW}s")
        self.ok("cluster", "verify", "--timeout", f"{60 * SLOW}s")


@pytest.fixture
def mixed(tmp_path):
    (archive,) = PACKAGES.glob("nodelinkd-*-linux-arm64.tar.gz")
    output("tar", "-C", tmp_path, "-xzf", archive)
    assert "libraft" in (tmp_path / "share/doc/nodelinkd/copyright").read_text()
    (tmp_path / "nodelinkd").write_text(
        f'#!/bin/sh\nexec qemu-aarch64 "{tmp_path}/bin/nodelinkd" "$@"\n')
    (tmp_path / "nodelinkd").chmod(0o755)
    made = init(tmp_path / "prod", env={**os.environ, "XDG_CONFIG_HOME": str(tmp_path)})
    assert made.returncode == 0, made.stderr
    nodes = MixedCluster(tmp_path / "prod", tmp_path / "nodelink")
    host = Host(nodes, tmp_path, "web-1")
    try:
        for name in HOSTS:
            nodes.start(name)
        nodes.verify()
        assert host.join(nodes.token("--label", "role=web")).returncode == 0
        host.start()
        yield nodes
    finally:
        host.stop()
        nodes.close()
        for name in HOSTS:
            print(name, (nodes.directory / f"{name}.log").read_text()[-5000:])


def work(nodes, name):
    """Stores text outside ASCII, binary output, a time zone and a rollout."""
    nodes.ok("job", "set", name, "--on", "role=web", "--batch", "1", "--verify", "true",
             "--about", "Grüße, 世界", "--", "printf '\\377\\200' | od -An -tx1; seq 2000")
    nodes.ok("schedule", "add", name, "role=web", "--job", name, "--cron", "30 2 29 2 *",
             "--timezone", "Europe/Berlin")
    assert "ff 80" in nodes.ok("job", "run", name)
    nodes.ok("run", "web-1", "--detach", "--", "head -c 5000 /dev/urandom; exit 200")


def catch_up_from_a_snapshot(nodes, leader, follower):
    """After three snapshots, the leader no longer has the log entries that the follower lacks."""
    nodes.ok("node", "lead", leader)
    nodes.kill(follower)
    before, rounds = nodes.snapshots(leader), 0
    while nodes.snapshots(leader) < before + 3:
        assert (rounds := rounds + 1) < 100
        work(nodes, f"{follower}-{rounds}")
    nodes.launch(follower)
    nodes.verify()
    assert nodes.leader() == leader


def test_the_node_works_with_native_nodes(mixed):
    assert "qemu" in os.readlink(f"/proc/{mixed.running[EMULATED].pid}/exe")
    wait_for("the agent", lambda: mixed.agents()["web-1"]["state"] == "connected")
    catch_up_from_a_snapshot(mixed, leader="n1", follower=EMULATED)
    catch_up_from_a_snapshot(mixed, leader=EMULATED, follower="n2")
    assert "<title>" in mixed.get(EMULATED, "/")
    assert "Europe/Berlin" in mixed.get(EMULATED, "/v1/schedules")

    mixed.kill(EMULATED)  # it then starts from its own snapshot and log
    work(mixed, "after-failover")
    mixed.launch(EMULATED)
    mixed.verify()
