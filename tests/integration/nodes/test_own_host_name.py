"""Nodes form a cluster although /etc/hosts maps each node's own name to a loopback address."""

import pathlib
import subprocess

import pytest
from company_ca import Company
from disk_faults import needs_mount
from harness import BIN, RAFT_FLAGS, wait_for

pytestmark = needs_mount
# Each node runs in its own mount and UTS namespaces, and all share one private network namespace.
AS_MACHINE = 'mount --bind "$1" /etc/hosts && hostname "$2" && shift 2 && exec "$@"'
HOSTS = "127.0.0.1 localhost\n192.0.2.1 n1.example.org\n192.0.2.2 n2.example.org\n"


@pytest.mark.parametrize("loopback,machine,reachable", [
    ("127.0.1.1", "other", True),  # Debian and Ubuntu
    ("127.0.0.1", "n{}", True),  # cloud-init on Red Hat
    ("127.0.0.1", "other", False),  # an alias of localhost stays local
])
def test_own_name_on_loopback(tmp_path: pathlib.Path, loopback: str, machine: str,
                              reachable: bool) -> None:
    c = Company(tmp_path)
    network = subprocess.Popen(["unshare", "-n", "sh", "-c", "echo; exec cat"],
                               stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    enter = ["nsenter", f"--net=/proc/{network.pid}/ns/net"]

    def on(name: str, hosts: str, *command: object) -> list[str]:
        (tmp_path / f"{name}.hosts").write_text(hosts)
        return [*enter, "unshare", "-mu", "sh", "-c", AS_MACHINE, "sh",
                str(tmp_path / f"{name}.hosts"), machine.format(name[1:]), *map(str, command)]

    try:
        assert network.stdout is not None and network.stdout.readline() == b"\n"
        batch = "link set lo up\naddr add 192.0.2.1/32 dev lo\naddr add 192.0.2.2/32 dev lo\n"
        subprocess.run([*enter, "ip", "-batch", "-"], input=batch, text=True, check=True)
        nodes = [f"--node=n{i}=n{i}.example.org:7{i}01:7{i}00:7{i}02" for i in (1, 2)]
        c.ok("nodelinkd", "init", "--name", "prod", "--dir", c.dir, *nodes)
        c.set_up()
        for i in (1, 2):
            node = [BIN / "nodelinkd", "--config", c.conf(f"n{i}"), *RAFT_FLAGS]
            c.spawn(f"n{i}", *on(f"n{i}", HOSTS.replace(f"192.0.2.{i}", loopback), *node))
        wait_for("the ports", lambda: " serving " in c.log("n1"), 60)
        for port in (7100, 7101, 7102):
            connect = [*enter, "bash", "-c", f": </dev/tcp/192.0.2.1/{port}"]
            assert (subprocess.run(connect, capture_output=True).returncode == 0) == reachable
        if reachable:
            status = [BIN / "nodelink", "status", "--wait", "healthy", "--timeout", "2m"]
            subprocess.run(on("n9", HOSTS, *status), env=c.env, check=True)
    finally:
        c.close()
        network.communicate()
