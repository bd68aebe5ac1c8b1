"""Shared by the benchmarks: the integration tests' cluster, a private sshd, and statistics."""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "integration/support"))

import harness
from harness import wait_for
from ports import free_port, free_ports

__all__ = ["Cluster", "Sshd", "boost", "cpu_seconds", "free_ports", "memory_mb", "percentile",
           "wait_for"]


def boost(pids, realtime=True):
    """Gives these processes and their children priority on a shared machine. Use real-time priority
    for light loads. For loads that use all processor time, pass realtime=False, which only gives
    them a larger share."""
    policy = os.SCHED_RR if realtime else os.SCHED_OTHER
    for pid in pids:
        try:
            pathlib.Path(f"/proc/{pid}/autogroup").write_text("-12")
            for thread in os.listdir(f"/proc/{pid}/task"):
                os.sched_setscheduler(int(thread), policy, os.sched_param(int(realtime)))
        except OSError as e:
            sys.exit(f"--boost needs root and scheduling by session: {e}")


def cpu_seconds(pid, children=False):
    """Processor time of a process, optionally with the children it has waited for."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11 : 15 if children else 13])) / os.sysconf("SC_CLK_TCK")


def memory_mb(pid: int, field: str = "VmRSS") -> float:
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) / 1024


def percentile(values, percent):
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, -(-len(ordered) * percent // 100) - 1)] if ordered else 0


class Cluster(harness.Cluster):
    """A running cluster of the programs in `binaries`, with its data in tempfile's directory.
    Call close() when done, or use it in a `with` statement."""

    def __init__(self, binaries, agents=0, boosted=False, tls=False, **options):
        super().__init__(agents=agents, tls=tls, **options)
        self.bin, self.boosted = pathlib.Path(binaries).resolve(), boosted
        self.args += ["--timeout", "300s"]  # a large state takes long to load
        super().__enter__()
        self.nodes = {name: self.addr(name) for name in self.names()}
        if boosted:
            boost(self.pids())

    def __enter__(self):
        return self

    def run(self, *args, check=True):
        """Returns the output of a nodelink command. Unlike nl(), this sets no timeout, because
        Python implements a timeout by polling, which would add to the measured time."""
        process = self.spawn(*args, text=True)
        out, err = process.communicate()
        if check and process.returncode != 0:
            sys.exit(f"nodelink {' '.join(map(str, args))}: exit {process.returncode}: {out}{err}")
        return out

    def local(self, *args, timeout=360):
        r = super().local(*args, timeout=max(timeout, 360))
        assert r.returncode == 0, f"local {args}: {r.stdout}{r.stderr}"
        return r

    def bench(self, kind, *args, check=True):
        return json.loads(self.run("bench", kind, "-o", "json", *args, check=check))

    def followers(self):
        return sorted(set(self.nodes) - {self.leader()})

    def named_pids(self):
        named = {n["name"]: n["pid"] for n in self.config()["nodes"]}
        for a in self.config()["agents"]:
            named[f"{a['id']} link"] = a["pid"]
            named[f"{a['id']} supervisor"] = a["supervisor_pid"]
        return named

    def pids(self):
        return [pid for pid in self.named_pids().values() if pid]

    def restart(self, name):
        """Starts a killed node and waits until all nodes are ok."""
        self.start(name)
        if self.boosted:
            boost(self.pids())
        all_ok = ["ok"] * len(self.nodes)
        wait_for("all nodes ok",
                 lambda: [n["state"] for n in self.status().get("nodes", [])] == all_ok, 60, 0.1)


class Sshd(contextlib.AbstractContextManager):
    """An sshd on loopback with keys of its own. With `-F config`, ssh, scp and rsync reach it under
    every name that starts with "host". `settings` are lines of sshd_config that override the
    defaults, and `launcher` is a command that starts sshd."""

    def __init__(self, directory, settings="", launcher=()):
        self.dir = home = pathlib.Path(directory)
        home.mkdir(mode=0o700)
        for name in ("host", "user"):
            keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / name]
            subprocess.run(keygen, check=True)
        self.port, self.config = free_port(), home / "ssh"
        (home / "sshd").write_text(
            f"{settings}ListenAddress 127.0.0.1:{self.port}\nHostKey {home}/host\nUsePAM no\n"
            f"MaxStartups 200\nAuthorizedKeysFile {home}/user.pub\nStrictModes no\nPidFile none\n"
            "Subsystem sftp internal-sftp\n"
            f"SetEnv HOME={home}\n")  # the user's own shell startup files would slow ssh down
        self.config.write_text(
            f"Host host*\n  HostName 127.0.0.1\n  Port {self.port}\n  IdentityFile {home}/user\n"
            "  StrictHostKeyChecking no\n  UserKnownHostsFile /dev/null\n  LogLevel ERROR\n")
        if os.geteuid() == 0:
            pathlib.Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
        sshd = shutil.which("sshd", path="/usr/sbin:/usr/bin")
        with open(home / "log", "w") as log:
            self.process = subprocess.Popen(
                [*launcher, sshd, "-D", "-e", "-f", home / "sshd"], stderr=log)
        wait_for("sshd", lambda: "listening" in (home / "log").read_text())

    def cpu(self):
        """Waits until all ssh sessions have ended, and returns the processor time that they
        used."""
        children = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        wait_for("the end of an ssh session", lambda: not children.read_text().strip())
        return cpu_seconds(self.process.pid, True)

    def command(self, *args):
        return ["ssh", "-F", self.config, "host1", *args]

    def close(self):
        self.process.terminate()
        self.process.wait()

    def __exit__(self, *_):
        self.close()
