"""The servers of the manual, as test machines (machine.py) on a network of their own."""

import concurrent.futures
import contextlib
import dataclasses
import fcntl
import os
import select
import struct
import subprocess
import termios
import time

from harness import SLOW, wait_for
from machine import Machine
from manual_files import ADDRESSES, WORK

NODES = ("n1", "n2", "n3")
HOSTS = {"web-1": "role=web zone=eu rack=a", "web-2": "role=web zone=eu rack=b",
         "db-1": "role=db zone=eu rack=a", "lb-1": "role=lb"}
PATIENCE = 60 * SLOW
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root",
               "USER": "root", "TERM": "xterm", "LC_ALL": "C.UTF-8", "PAGER": "cat"}
# Each command gets a new shell, which continues where the machine's previous shell ended.
SHELL = f"""
if [ -e /run/shell ]; then . /run/shell; else mkdir -p {WORK}; cd {WORK}; fi
trap '{{ export -p; alias -p; umask -p; printf "cd %q\\n" "$PWD"; }} >/run/shell' EXIT
trap : INT
shopt -s expand_aliases
set -ae -o pipefail
eval "$0"
"""
WIPE = """
units='nodelinkd nodelink-agent guests.slice docker tinyproxy nodelink-tasks'
systemctl kill --signal=KILL $units 2>/dev/null || true
systemctl stop $units 2>/dev/null || true
rm -rf /etc/nodelink /var/lib/nodelink* /var/lib/guests /run/nginx-*.conf
mkdir /etc/nodelink
: >/var/log/services.txt
if rm -r /etc/systemd/system/* 2>/dev/null; then systemctl daemon-reload; fi
"""


@dataclasses.dataclass
class Result:
    code: int | None  # None if the command did not end
    output: str


class Site:
    """New machines for one page, so that its output does not depend on other pages. `tree` has
    been filled by manual_files.fill, which returned `provider`."""

    def __init__(self, tree, provider):
        self.tree, self.provider, self.stack = tree, provider, contextlib.ExitStack()
        self.machines, self.guests = {}, set()
        self.outputs = []  # of the page's commands so far
        self.shown = ""  # the output that the page shows for the current block

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for name in ADDRESSES:
                machine = Machine(self.tree, ["/etc/systemd/system"])
                self.machines[name] = stack.enter_context(machine)
                self._connect(name)
            self.sh("desk", "mkdir -p ~/.ssh; cp -a /etc/work/. .")
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def _connect(self, name):
        desk, machine = self.machines["desk"], self.machines[name]
        if machine is desk:
            desk.run("ip", "link", "add", "eth0", "address", "02:00:00:00:00:01", "type", "bridge")
        else:
            subprocess.run(["nsenter", "--target", desk.first, "--net", "ip", "link", "add", name,
                            "master", "eth0", "up", "type", "veth", "peer", "name", "eth0",
                            "netns", machine.first], check=True)
        services = "sshd nginx" if name in HOSTS else "sshd"
        machine.run("sh", "-ec", f"hostname {name}; ip link set lo up; ip link set eth0 up; "
                    f"ip address add {ADDRESSES[name]}/8 dev eth0; systemctl start {services}")

    # ---- commands

    def run(self, name, script, keys=None):
        """Runs a script as root. With `keys`, pairs of a text to wait for and a text to type, the
        script gets a terminal."""
        argv = [*self.machines[name].enter(), "setsid", *(["--ctty"] if keys is not None else []),
                "bash", "--norc", "-c", SHELL, script]
        reader, writer = os.pipe() if keys is None else os.openpty()
        if keys is not None:
            fcntl.ioctl(writer, termios.TIOCSWINSZ, struct.pack("4H", 40, 120, 0, 0))
        process = subprocess.Popen(argv, env=ENVIRONMENT, stdout=writer, stderr=writer,
                                   stdin=subprocess.DEVNULL if keys is None else writer)
        os.close(writer)
        try:
            output = converse(process, reader, list(keys or ()))
            return Result(process.poll(), output.decode(errors="replace"))
        finally:
            process.kill()
            process.wait()
            os.close(reader)

    def sh(self, name, script):
        done = self.run(name, script)
        assert done.code == 0, f"on {name}, exit code {done.code} from: {script}\n{done.output}"
        return done.output.strip()

    def value(self, script):
        """Returns the standard output of a script on the administrator's machine."""
        return self.sh("desk", f"{{ {script}\n}} 2>/run/errors || {{ cat /run/errors; false; }}")

    def each(self, names, script):
        """Runs a script on several machines at once. It can use $HOSTNAME."""
        with concurrent.futures.ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: self.sh(name, script), names))

    def path(self, name, file):
        return self.machines[name].path(file if file.startswith("/") else f"{WORK}/{file}")

    def write(self, name, file, content):
        path = self.path(name, file)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())

    def send(self, file, name, target=None):
        """Copies a file from the administrator's machine."""
        self.write(name, target or os.path.basename(file), self.path("desk", file).read_bytes())

    def logs(self):
        files = {name: self.path(name, "/var/log/services.txt") for name in self.machines}
        tails = {name: file.read_text(errors="replace").splitlines()[-8:]
                 for name, file in files.items() if file.exists()}
        return "\n".join(f"{name}: {line}" for name, lines in tails.items() for line in lines)

    # ---- the cluster

    def wait_healthy(self):
        self.sh("desk", f"nodelink status --wait healthy --timeout {PATIENCE}s")

    def wait_for_hosts(self, selector="--all"):
        self.sh("desk", f"nodelink run {selector} --wait-for-agent {PATIENCE}s -- true")

    def wipe(self, names=(*NODES, *HOSTS)):
        """Leaves the programs installed, but not set up."""
        self.each(names, WIPE)
        if "web-1" in names:
            self.guests.clear()

    def set_up_nodes(self, names=NODES):
        for name in names:
            self.send(f"prod/{name}.node", name)
        self.each(names, "nodelinkd setup $HOSTNAME.node")

    def join_token(self, labels=""):
        flags = "".join(f" --label {label}" for label in labels.split())
        return self.value(f"nodelink agent join-token --uses 100{flags}")

    def join(self, names=tuple(HOSTS)):
        for name in names:
            self.write(name, "join.token", self.join_token(HOSTS[name]))
        self.each(names, "nodelink-agent join 10.0.0.1 --token-file join.token --wait 5m")
        self.wait_for_hosts(",".join(names))

    def add_guests(self, names, labels=""):
        """Starts more agents on web-1, for the host names that few examples use."""
        if names := [name for name in names if name not in self.guests]:
            self.guests.update(names)
            self.sh("web-1", f"""for name in {' '.join(names)}; do
                dir=/var/lib/guests/$name
                nodelink-agent join 10.0.0.1 --token {self.join_token(labels)} --name $name \\
                    --dir $dir --state-dir $dir/state --no-start --wait 5m
                systemd-run --slice guests --collect -p WorkingDirectory=/root \\
                    nodelink-agent --config $dir/agent.conf
            done""")
            self.wait_for_hosts(",".join(names))

    def create_cluster(self, strict=True):
        nodes = " ".join(f"--node {name}={ADDRESSES[name]}" for name in NODES)
        self.sh("desk", f"nodelinkd init {'--strict' * strict} --name prod {nodes} "
                        "--ca /etc/ca.pem --ca-key /etc/ca.key; "
                        "cp /etc/ca.key prod; cp prod/ca.pem .")
        self.set_up_nodes()
        self.wait_healthy()
        self.join()
        self.sh("desk", "mkdir /run/saved; cp -a ~/.config /run/saved")

    def wait_until(self, name, script):
        wait_for(f"on {name}: {script}", lambda: self.run(name, script).code == 0, 60)


def converse(process, reader, keys):
    """Reads until the process ends or the time is up. Its children may keep the output open."""
    output, seen, deadline = b"", 0, time.monotonic() + 2 * PATIENCE
    while time.monotonic() < deadline:
        ended = process.poll() is not None
        while keys and (at := output.find(keys[0][0].encode(), seen)) >= 0:
            text, typed = keys.pop(0)
            seen = at + len(text)
            os.write(reader, typed.encode())
        if select.select([reader], [], [], 0 if ended else 0.05)[0]:
            data = b""
            with contextlib.suppress(OSError):  # a terminal reports its end as an error
                data = os.read(reader, 65536)
            if not data:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(PATIENCE)
                break
            output += data
        elif ended:
            break
    return output
