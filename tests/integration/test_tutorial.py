"""The commands of the README and of the tutorial work as written."""

import contextlib
import json
import os
import shutil
import subprocess

import pytest

import manual
from harness import BIN, ROOT, SLOW
from machine import Machine, impossible
from test_systemd import PREFIX, install, write

SERVERS = {"10.0.0.1": "n1", "10.0.0.2": "n2", "10.0.0.3": "n3",
           "10.0.0.11": "web-1", "10.0.0.12": "web-2"}
# Replacements for ssh and scp that enter a server's namespaces. They know no other address.
SSH = f"""#!/bin/sh -e
pid=$(cat "$SERVERS/${{1#root@}}"); shift
exec nsenter --target "$pid" --mount --uts --ipc --net --pid --root --wd \\
    env -i HOME=/root PATH={PREFIX}/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "cd && $*"
"""
SCP = """#!/bin/sh -e
ssh "${2%%:*}" "umask 077; cat >${2#*:}${1##*/}" <"$1"
"""


def run_script(script, cwd, env, prefix=()):
    done = subprocess.run([*prefix, "bash", "-euxo", "pipefail", "-c", script], cwd=cwd, env=env,
                          stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=240 * SLOW)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_readme(tmp_path):
    """Runs the README's example session. Its quickstart and test scripts are only checked to be
    executable, because both build the project."""
    # The last block needs real hosts, and test_ssh.py covers it.
    scripts, session, _ = manual.shell_blocks("README.md")
    for line in scripts.splitlines():
        assert os.access(ROOT / line.split()[0], os.X_OK), line
    (tmp_path / "build/release").mkdir(parents=True)
    (tmp_path / "build/release/bin").symlink_to(BIN.resolve())
    shutil.copy(ROOT / "README.md", tmp_path)
    cluster = tmp_path / "try"
    env = {**os.environ, "HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)}
    try:
        output = run_script(session.replace("/tmp/try", str(cluster)), tmp_path, env)
    finally:
        subprocess.run([BIN / "nodelink", "local", "down", "--dir", cluster], capture_output=True)
    for expected in ("load average", "a[1-3] (3)", "still working"):
        assert expected in output
    assert (cluster / "README.md").read_text() == (ROOT / "README.md").read_text()


def connect(switch, server, address):
    """Gives the server a network interface on the switch's bridge."""
    port = "port" + address.rsplit(".", 1)[1]
    enter = ["nsenter", "--target", switch.first, "--net"]
    subprocess.run([*enter, "ip", "link", "add", port, "type", "veth", "peer", "name", "eth0",
                    "netns", server.first], check=True)
    switch.run("ip", "link", "set", port, "master", "bridge0", "up")
    server.run("sh", "-ec", f"ip link set lo up; ip address add {address}/24 dev eth0; "
                            f"ip link set eth0 up; hostname {SERVERS[address]}")


@pytest.fixture
def servers(tmp_path):
    """Five machines with systemd and the programs installed, on a network of their own."""
    tree = tmp_path / "tree"
    tree.mkdir(0o755)
    install(tree)
    with open("/etc/passwd") as known:
        write(tree, "etc/passwd", known.read() + "nodelink:x:901:901::/nonexistent:/bin/false\n")
    (tree / "units").mkdir()
    units = ["/etc/systemd/system", f"{PREFIX}/lib/systemd/system"]
    with contextlib.ExitStack() as stack:
        machines = {address: stack.enter_context(Machine(tree, units)) for address in SERVERS}
        switch = stack.enter_context(Machine(tree, []))
        switch.run("sh", "-ec", "ip link add bridge0 type bridge; ip link set lo up; "
                                "ip address add 10.0.0.100/24 dev bridge0; ip link set bridge0 up")
        for address, machine in machines.items():
            connect(switch, machine, address)
            write(tmp_path, f"servers/{address}", machine.first)
        yield switch, machines


@pytest.mark.skipif(impossible() != "", reason=impossible())
def test_tutorial(servers, tmp_path):
    """Follows the tutorial from step 2. test_package.py covers step 1, which installs packages."""
    switch, machines = servers
    write(tmp_path, "bin/ssh", SSH, 0o755)
    write(tmp_path, "bin/scp", SCP, 0o755)
    env = {"HOME": str(tmp_path), "SERVERS": str(tmp_path / "servers"),
           "PATH": f"{tmp_path}/bin:{BIN.resolve()}:{os.environ['PATH']}"}
    on_network = ["nsenter", "--target", switch.first, "--net"]
    steps = manual.shell_blocks("docs/getting-started/tutorial.md", "2. Create the cluster")
    output = run_script("".join(steps), tmp_path, env, on_network)

    for expected in ("HEALTHY", "quorum 3/3", "Ann cannot run commands", "web-1 | still working",
                     "web-2 | still working", "web-2 | Managed with nodelink"):
        assert expected in output
    for address, name in SERVERS.items():
        is_host = name.startswith("web")
        assert machines[address].path("/tmp/motd").exists() == is_host
        unit = machines[address].unit("nodelink-agent" if is_host else "nodelinkd")
        assert (unit["UnitFileState"], unit["ActiveState"]) == ("enabled", "active")
    runs = run_script("nodelink run list --schedule nightly -o json", tmp_path, env, on_network)
    assert "completed" in [run["state"] for run in json.loads(runs)]
    assert (tmp_path / "nodelink-admin/prod.backup").stat().st_size > 0
    page = "curl -fsS --noproxy '*' --cacert nodelink-admin/prod/ca.pem https://10.0.0.1:7002/"
    assert "<html" in run_script(page, tmp_path, env, on_network)
