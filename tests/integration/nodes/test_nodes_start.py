"""Under a real systemd (machine.py), `nodelinkd rejoin` and `nodelinkd setup` (with a file from
`nodelink node move`) stop and start the service as needed."""

import pytest
from harness import wait_for
from machine import impossible
from systemd_node import ADDRESS, init, is_healthy, machine, run, set_up, state
from systemd_units import PREFIX

__all__ = ["machine"]  # the fixture

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())


def start_beside(machine, name):
    """Starts another node on the same machine, without a systemd service."""
    dirs = ["--dir", f"/etc/{name}", "--data-dir", f"/var/lib/{name}", "--user", "root"]
    made = run(machine, "nodelinkd", "setup", f"/root/prod/{name}.node", *dirs)
    assert made.returncode == 0, made.stderr
    line = f"setsid {PREFIX}/bin/nodelinkd --config /etc/{name}/nodelinkd.conf >/run/{name} 2>&1 &"
    machine.run("sh", "-c", line)


def owners(machine, path):
    return set(machine.run("find", path, "-printf", "%u\n").stdout.split())


def freeze(machine):
    pid = machine.unit("nodelinkd")["MainPID"]
    machine.run("systemctl", "kill", "--signal=STOP", "nodelinkd")
    running = f"grep -L 'State:.T' /proc/{pid}/task/*/status"
    wait_for("all threads to stop", lambda: run(machine, "sh", "-c", running).stdout == "")


def test_comes_back_and_moves(machine):
    others = {f"n{i}": f"{ADDRESS}:7{i}01:7{i}00:7{i}02" for i in (2, 3)}
    init(machine, *(f"--node={name}={place}" for name, place in others.items()))
    for name in others:
        start_beside(machine, name)
    assert set_up(machine).returncode == 0 and is_healthy(machine)

    # The other nodes know that the node of a reinstalled server has lost its votes.
    reinstall = "systemctl disable --now nodelinkd; rm -r /etc/nodelink/* /var/lib/nodelinkd/*"
    machine.run("sh", "-ec", reinstall)
    made = set_up(machine)
    if made.returncode == 0:  # on a loaded machine, the other nodes may answer too late
        assert "waiting for other nodes" in made.stdout, made
        wait_for("the node's exit", lambda: state(machine)[1] == "failed")
        made = set_up(machine)
    assert made.returncode == 1 and "nodelinkd rejoin" in made.stderr, made
    assert "is running" not in made.stdout
    machine.run("sh", "-c", "rm -r /var/lib/nodelinkd/*")
    again = run(machine, "nodelinkd", "rejoin")
    assert again.returncode == 0 and is_healthy(machine), again

    # systemd keeps restarting the failing node, which must not interfere with `rejoin`.
    freeze(machine)  # a running node could create a file again
    machine.run("sh", "-c", "rm -r /var/lib/nodelinkd/*")
    machine.run("systemctl", "kill", "--signal=KILL", "nodelinkd")
    wait_for("it doesn't start any more", lambda: machine.unit("nodelinkd")["NRestarts"] != "0")
    again = run(machine, "nodelinkd", "rejoin")
    assert again.returncode == 0 and "node n1 is running" in again.stdout, again
    assert state(machine) == ("enabled", "active") and is_healthy(machine)
    assert owners(machine, "/var/lib/nodelinkd") == {"nodelink"}

    moved = run(machine, "nodelink", "node", "move", f"n1={ADDRESS}:7401:7400:7402", "--dir",
                "/root/prod")
    assert moved.returncode == 0 and "nodelinkd setup n1.node" in moved.stdout, moved
    before = machine.unit("nodelinkd")["MainPID"]
    made = set_up(machine)
    assert made.returncode == 0 and "node n1 is running" in made.stdout, made
    assert machine.unit("nodelinkd")["MainPID"] != before and is_healthy(machine)
    assert owners(machine, "/var/lib/nodelinkd") == {"nodelink"}


def test_setup_reports_that_the_other_nodes_refuse_it(machine):
    init(machine, f"--node=n2={ADDRESS}:7201:7200:7202", f"--node=n3={ADDRESS}:7301:7300:7302")
    start_beside(machine, "n2")
    assert set_up(machine, "--no-start").returncode == 0
    machine.run("sh", "-c", "printf %064d 0 >/etc/nodelink/cluster.secret")

    def refusal():
        made = set_up(machine)
        assert made.returncode == 1 or "waiting for other nodes" in made.stdout, made
        return made.returncode == 1 and made.stderr

    assert "refused by the other nodes: n2 has another cluster secret" in wait_for(
        "the refusal", refusal)
