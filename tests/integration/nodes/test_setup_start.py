"""Under a real systemd (machine.py), `nodelinkd setup` starts the node, even after
interruptions."""

import pytest
import systemd_node
from debug_archive import unpack
from machine import impossible
from systemd_node import ADDRESS, init, is_healthy, run, set_up, state
from systemd_units import PREFIX

machine = systemd_node.machine

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())


def check_report(machine):
    """Checks that `nodelink debug` includes the node's settings and log, but no logged token."""
    token = machine.path("/root/prod/admin.token").read_text()
    pid = machine.unit("nodelinkd")["MainPID"]
    line = f"printf 'MESSAGE=given: %s\\nOBJECT_PID={pid}\\n' {token} | logger --journald"
    machine.run("sh", "-c", f"{line}; journalctl --sync")
    made = run(machine, "nodelink", "debug", "--output", "/root/report.tar.gz")
    assert made.returncode == 0, made
    files = unpack(machine.path("/root/report.tar.gz"))
    assert "cluster-name = prod\n" in files["host/1-nodelinkd.conf"]
    assert " serving " in files["host/nodelinkd.log"]
    assert f"given: {'*' * len(token)}\n" in files["host/nodelinkd.log"]
    assert not [name for name, text in files.items() if token in text]


def test_setup_starts_the_node(machine):
    init(machine)
    told = set_up(machine, "--no-start")
    assert told.returncode == 0 and "systemctl enable --now nodelinkd" in told.stdout, told
    assert state(machine) == ("disabled", "inactive")
    # Repeating `setup` completes it, wherever it was interrupted.
    for seconds in ("0.005", "0.02", "0.1", "0.3"):
        kill = ["timeout", "--signal=KILL", seconds]
        machine.run(*kill, f"{PREFIX}/bin/nodelinkd", "setup", "/root/prod/n1.node", check=False)
    for cut_off in ([], ["disable"], ["stop"], ["disable", "--now"]):
        if cut_off:
            machine.run("systemctl", *cut_off, "nodelinkd")
        made = set_up(machine)
        assert made.returncode == 0 and "node n1 is running" in made.stdout, made
        assert "The cluster has accepted the node." in made.stdout, made
        assert state(machine) == ("enabled", "active")
    assert is_healthy(machine)
    check_report(machine)


def test_setup_says_why_a_node_does_not_start(machine):
    """`setup` reports why the node cannot start. Other nodes that are still missing are no
    error."""
    init(machine, "--node=n2=10.9.8.8", "--node=n3=10.9.8.9")
    machine.run("ip", "address", "del", f"{ADDRESS}/32", "dev", "lo")
    made = set_up(machine)
    assert made.returncode == 1, made
    assert f"can't listen on {ADDRESS}" in made.stderr and "repeat the command" in made.stderr, made
    machine.run("ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo")
    made = set_up(machine)
    assert made.returncode == 0 and "no answer from n2, n3" in made.stdout, made
    assert state(machine) == ("enabled", "active")


def test_setup_shows_the_last_log_lines_of_this_start(machine):
    """The cause of a failed start is at the end of the log, and an earlier start is irrelevant."""
    init(machine)
    drop_in = "/etc/systemd/system/nodelinkd.service.d"
    machine.run("mkdir", "-p", drop_in)
    machine.path(f"{drop_in}/fail.conf").write_text(
        "[Service]\nRestart=no\nExecStartPre=+/bin/sh /run/fail\n")
    machine.run("systemctl", "daemon-reload")
    for printed, shown in ((range(20), range(12, 20)), (range(20, 22), range(20, 22))):
        # The journal can attribute a line to its service only while the process exists.
        script = "".join(f"echo line {i}\n" for i in printed) + "journalctl --sync\nexit 1\n"
        machine.path("/run/fail").write_text(script)
        made = set_up(machine)
        assert made.returncode == 1, made
        lines = [line for line in made.stderr.splitlines() if line.startswith("  line ")]
        assert lines == [f"  line {i}" for i in shown], made.stderr


def test_validate_warns_of_a_file_that_only_root_can_read(machine):
    init(machine)
    assert set_up(machine).returncode == 0
    validate = ["nodelinkd", "validate", "/etc/nodelink/nodelinkd.conf"]
    assert run(machine, *validate).stderr == ""
    machine.run("chown", "root", "/etc/nodelink/node.key")
    done = run(machine, *validate)
    assert done.returncode == 0 and "node.key can't be read by the user nodelink" in done.stderr
