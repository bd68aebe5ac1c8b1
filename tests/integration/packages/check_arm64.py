"""Runs the arm64 archives in $NL_PACKAGES under qemu-user. scripts/package-arm64 calls this."""

import os
import pathlib
import signal
import subprocess

from harness import BIN, SLOW, alive, wait_for
from joined_hosts import Host, cluster  # noqa: F401: a fixture
from ports import free_port
from static_programs import check_metrics_endpoint, output, query_rpm

PACKAGES = pathlib.Path(os.environ["NL_PACKAGES"])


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
