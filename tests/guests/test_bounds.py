"""Resource limits, with the packaged unit or, for an older systemd, the unit from the guide."""

import re

from guest import Guest
from harness import ROOT
from lab import NAME, WAIT, Lab

OWN_GROUP = "cd /sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)"
USE_64_MIB = "head -c 64M /dev/zero | tail | wc -c"


def enable_resource_limits(lab: Lab) -> Guest:
    lab.up()
    guest = lab.new_guest()
    guest.sh(f"{lab.join_command()} --no-start")
    if int(guest.sh("systemctl --version").split()[1]) < 254:
        guide = (ROOT / "docs/guides/hosts.md").read_text()
        unit = re.search(r"(?ms)^# (\S+/nodelink-tasks.service)$.*?^WantedBy.*?$", guide)
        setting = re.search(r"task-group = /[\w/.-]+", guide)
        assert unit and setting, "the guide no longer shows the unit for resource limits"
        guest.sh(f"cat >{unit[1]} <<'END'\n{unit[0]}\nEND\nsystemctl start nodelink-tasks\n"
                 f"echo '{setting[0]}' >>/etc/nodelink/agent.conf")
    guest.sh("systemctl start nodelink-agent")
    lab.wait_for_host("connected")
    return guest


def expect(lab: Lab, options: str, command: str, code: int, pattern: str) -> None:
    result = lab.nl("run", NAME, "--wait-for-agent", WAIT, *options.split(), "--", command)
    printed = result.stdout + result.stderr
    assert result.returncode == code and re.search(pattern, printed, re.S), (result, pattern)


def test_limits_are_enforced(lab: Lab) -> None:
    enable_resource_limits(lab)
    expect(lab, "--memory 128M", USE_64_MIB, 0, "67108864")
    expect(lab, "--memory 16M", USE_64_MIB, 137, "over its memory limit")
    assert "over its memory limit" in lab.do("failures")
    expect(lab, "--memory 16M --as nobody", USE_64_MIB, 137, "over its memory limit")
    expect(lab, "--memory 16M --as nobody --shell sh", f"{OWN_GROUP}; echo max >memory.max",
           2, "Permission denied")
    expect(lab, "--processes 4 --shell sh", "for i in 1 2 3 4 5; do sleep 5 & done; wait",
           2, "its limit of 4 processes")
    expect(lab, "--cpus 0.2",
           f"{OWN_GROUP}; timeout 3 sh -c 'while :; do :; done'; cat cpu.max cpu.stat",
           0, "20000 100000.*nr_throttled [1-9]")

    restart = "systemctl daemon-reload; systemctl restart nodelink-agent && echo restarted"
    expect(lab, "--memory 32M", f"{restart}; {USE_64_MIB}", 137, "restarted.*over its memory limit")
    expect(lab, "--memory 16M", USE_64_MIB, 137, "over its memory limit")
    expect(lab, "--processes 9", f"{OWN_GROUP}; ls -d ../task-* | wc -l", 0, "^1$")


def test_a_host_without_memory_is_not_blamed_on_the_limit(lab: Lab) -> None:
    guest = enable_resource_limits(lab)
    agent = "systemctl show -P MainPID nodelink-agent"
    pid = guest.sh(agent)
    expect(lab, "--memory 4G", "exec tail /dev/zero", 137, "the host ran out of memory")
    failures = lab.do("failures")
    assert "the host ran out of memory" in failures and "its memory limit" not in failures
    assert guest.sh(agent) == pid
    lab.assert_runs_on(guest, "afterwards")
