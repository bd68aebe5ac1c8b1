"""Hosts with a machine identity of their own, and the cluster that they join."""

import contextlib
import os
import pathlib
import secrets
import shutil
import signal
import subprocess
import tempfile
import uuid

from harness import BIN, SLOW, alive, copy_live, wait_for
from node_hosts import Nodes

ACTIONS = ("join", "leave", "start")
WAIT = f"--wait-for-agent={30 * SLOW}s"
# Arguments: the host name, the machine's files, the path where they appear, and the command.
ENTER = """hostname "$0"; mount --bind "$1" "$2"
[ ! -f "$2/locks" ] || mount --bind "$2/locks" /proc/locks
if [ -f "$2/boot" ]; then
    mount --bind "$2/boot" /proc/sys/kernel/random/boot_id
    mount -t tmpfs tmpfs /sys/class
fi
[ ! -f /etc/machine-id ] || mount --bind "$2/id" /etc/machine-id; shift 2; exec "$@" """


class Machine:
    """A host with its own host name and machine ID. All machines see their files at one path."""

    def __init__(self, site, name):
        self.site, self.name, self.agent = site, name, None
        self.root = pathlib.Path(tempfile.mkdtemp(dir=site.root))
        self.root.chmod(0o755)
        self.conf, self.state = self.root / "etc/agent.conf", self.root / "state"
        self.id = secrets.token_hex(16)
        (self.root / "id").write_text(self.id + "\n")
        self.log = self.root / "log"

    def line(self, *args, user=()):
        return ["unshare", "-um", "sh", "-ec", ENTER, self.name, self.root, self.site.mount, *user,
                self.site.program, *args]

    def call(self, *args, code=0, user=()):
        r = subprocess.run(self.line(*args, "--dir", self.site.mount / "etc", user=user),
                           capture_output=True, text=True, timeout=120 * SLOW)
        assert r.returncode == code, r
        return r.stdout + r.stderr

    def join(self, *flags, token=None, nodes=None, code=0):
        nodes = nodes or self.site.nodes
        token = token or nodes.ok("agent", "join-token").strip()
        return self.call("join", nodes.address("n1"), "--token", token, "--no-start",
                         "--state-dir", self.site.mount / "state", *flags, code=code)

    def start(self, user=()):
        flags = ["--config", self.site.mount / "etc/agent.conf", "--backoff-cap", "1s"]
        with open(self.log, "a") as log:
            self.agent = subprocess.Popen(self.line(*flags, user=user), stdout=log, stderr=log)

    def start_as_container(self, name):
        """Starts on the same disk with new names, a new boot ID, and no visible hardware."""
        self.switch_off()
        self.name, self.id = name, secrets.token_hex(16)
        (self.root / "id").write_text(self.id + "\n")
        (self.root / "boot").write_text(f"{uuid.uuid4()}\n")
        self.start()

    def switch_off(self):
        if self.agent is not None:
            self.agent.kill()
            self.agent.wait()
            self.agent = None
        for file in [*self.state.glob("lock"), *self.state.glob("*/lock")]:
            pid = int(file.read_text())
            with contextlib.suppress(OSError):
                if os.path.samefile(f"/proc/{pid}/root{self.site.mount}", self.root):
                    os.kill(pid, signal.SIGKILL)
                    wait_for("the supervisor's end", lambda: not alive(pid))

    def copy(self, name):
        made = self.site.machine(name)
        parts = [part for part in (self.root / "etc", self.state) if part.exists()]
        for part in parts:
            copy_live(part, made.root / part.name)
        return made

    def assert_is(self, agent):
        """Checks that a command for the agent runs on this machine."""
        def answer():  # an ephemeral agent is unknown until it has returned
            r = self.site.nodes.nodelink("run", agent, WAIT, "--", f"cat {self.site.mount}/id")
            return None if "is not known" in r.stderr else r

        r = wait_for(f"{agent} is known", answer)
        assert r.stdout == self.id + "\n", r

    def assert_has_left(self):
        assert list(self.conf.parent.iterdir()) == []

    def wait_logged(self, text):
        wait_for(text, lambda: text in self.log.read_text())


class Site:
    """A cluster of one node, and its machines."""

    def __init__(self, root):
        self.root, self.mount, self.machines = root, root / "host", []
        self.mount.mkdir()
        self.program = shutil.copy(BIN / "nodelink-agent", root)  # other users must reach it
        self.nodes = Nodes(root / "first")

    def machine(self, name):
        self.machines.append(Machine(self, name))
        return self.machines[-1]

    def host(self, name, token=None):
        """Returns a machine that has joined and has run a command."""
        made = self.machine(name)
        made.join(token=token)
        made.start()
        made.assert_is(name)
        return made

    def hosts(self, history, token=None):
        """Returns a switched-off host for each action."""
        made = {action: self.host(f"{history}-{action}", token) for action in ACTIONS}
        for machine in made.values():
            machine.switch_off()
        return made

    def agents(self):
        return {agent["id"]: agent for agent in self.nodes.json("agent", "list")}

    def wait_offline(self, name):
        wait_for(f"{name} is offline", lambda: self.agents()[name]["state"] != "connected")

    def wait_refused(self, name):
        wait_for(f"agent list names {name}",
                 lambda: f"{name} (from" in self.nodes.nodelink("agent", "list").stderr, every=0.3)

    def restart_node(self, change):
        self.nodes.kill("n1")
        change()
        self.nodes.start("n1")
        self.nodes.ok("status", "--wait", "healthy", "--timeout", f"{30 * SLOW}s")


@contextlib.contextmanager
def open_site():
    with tempfile.TemporaryDirectory(prefix="nl-") as root:
        os.chmod(root, 0o755)
        site = Site(pathlib.Path(root))
        try:
            yield site
        finally:
            for machine in site.machines:
                machine.switch_off()
                if machine.log.exists():
                    print(f"---- {machine.name}", machine.log.read_text()[-1500:], sep="\n")
            site.nodes.close()
