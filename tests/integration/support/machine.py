"""A container-like test machine: systemd as process 1 in new namespaces, on top of the host's
files.

Its root is an overlay of the test's files over the host's root file system, and its writes stay in
memory. It has its own processes, mounts, network, host name and control group, and cannot change
kernel settings. It ends with the process that started it."""

import functools
import os
import pathlib
import secrets
import shutil
import subprocess
import threading

from harness import wait_for

SYSTEMD = "/lib/systemd/systemd"
TOOLS = ("unshare", "nsenter", "setpriv", "mount", "pivot_root", "ip", "systemctl", SYSTEMD)
SPACES = "unshare --mount --uts --ipc --net --pid --fork --kill-child".split()
# Capabilities that affect the whole host even from inside a namespace. The test machine drops them.
FORBIDDEN = "sys_boot sys_module sys_rawio sys_time syslog wake_alarm block_suspend mac_admin"
# The systemd targets that a service needs. None of the host's other units are started.
TARGETS = "sysinit basic multi-user network-online shutdown".split()

TRIAL = """
mount -t tmpfs t /mnt
mkdir /mnt/a /mnt/b /mnt/c
mount -t overlay -o lowerdir=/,upperdir=/mnt/a,workdir=/mnt/b t /mnt/c
mount -t cgroup2 t /mnt/c/mnt"""

# Arguments: the directory to overlay on the host's files, a terminal, and the program to run.
BOOT = """
tree=$1 terminal=$2; shift 2
mount -t tmpfs -o mode=755 machine /mnt
cd /mnt
mkdir upper work root
cp -a "$tree" tree  # no layer may lie in another one
mount -t overlay -o "lowerdir=/mnt/tree:/,upperdir=/mnt/upper,workdir=/mnt/work" machine root
cd root
mount -t proc -o nosuid,nodev,noexec proc proc
for i in sys sysrq-trigger irq bus; do
    [ ! -e proc/$i ] || { mount --bind proc/$i proc/$i; mount -o remount,bind,ro proc/$i; }
done
mount -t sysfs -o ro,nosuid,nodev,noexec sysfs sys
mount -t cgroup2 -o nosuid,nodev,noexec cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 dev dev
for i in null zero full random urandom tty; do
    touch dev/$i
    mount --bind /dev/$i dev/$i
done
touch dev/console
mount --bind "$terminal" dev/console
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=1777 tmp tmp
pivot_root . mnt
umount -l /mnt
mount --make-rshared /
exec "$@"
"""


def own_group():
    """Returns the path of this process's control group, or None if cgroup v2 is not mounted."""
    lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
    path = next((line[3:] for line in lines if line.startswith("0::")), None)
    for line in pathlib.Path("/proc/self/mountinfo").read_text().splitlines():
        words = line.split()
        if path is not None and words[words.index("-") + 1] == "cgroup2":
            return pathlib.Path(words[4] + path)
    return None


@functools.cache
def impossible():
    """Returns why a test machine cannot run on this host, or an empty string if it can."""
    if os.geteuid() != 0:
        return "not root"
    if lacking := [t for t in TOOLS if not shutil.which(t)]:
        return f"not installed: {', '.join(lacking)}"
    group = own_group()
    if group is None or not os.access(group, os.W_OK):
        return "no cgroup v2 that can be written"
    r = subprocess.run([*SPACES, "sh", "-ec", TRIAL], capture_output=True, text=True)
    return "" if r.returncode == 0 else f"no namespaces here: {r.stderr.strip()}"


class Machine:
    """A running test machine. `tree` holds the files to overlay on the host's, with its services in
    /units."""

    def __init__(self, tree, search):
        self.tree = tree
        self.unit_path = ":".join(["/units", *search])
        self.said = b""  # systemd's console output
        self.group = own_group() / f"nodelink-{secrets.token_hex(6)}"
        for name in TARGETS:
            shutil.copy(f"/lib/systemd/system/{name}.target", tree / "units")

    def __enter__(self):
        self.group.mkdir()
        try:
            self._boot()
        except BaseException:
            print(self.said.decode(errors="replace"))
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if hasattr(self, "process"):
            self.process.kill()  # also kills every process in the machine
            self.process.wait()
        wait_for("no process is left", lambda: "populated 0" in self._events())
        for path, _, _ in os.walk(self.group, topdown=False):
            os.rmdir(path)

    def _events(self):
        return (self.group / "cgroup.events").read_text()

    def _boot(self):
        master, slave = os.openpty()
        env = {
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
            "container": "nodelink",
            "SYSTEMD_UNIT_PATH": self.unit_path,
            "SYSTEMD_GENERATOR_PATH": "/units/none",
            "SYSTEMD_ENVIRONMENT_GENERATOR_PATH": "/units/none",
            "SYSTEMD_LOG_TARGET": "console",
        }
        # Only the machine's first process moves into the control group, which becomes the root of
        # the new cgroup namespace.
        enter = ["sh", "-ec", 'echo 0 >"$0/cgroup.procs"; exec unshare --cgroup "$@"', self.group]
        bounds = ",".join(f"-{name}" for name in FORBIDDEN.split())
        boot = ["sh", "-ec", BOOT, "boot", self.tree, os.ttyname(slave)]
        systemd = ["setpriv", "--bounding-set", bounds, SYSTEMD, "--unit=multi-user.target"]
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *SPACES, *enter, *boot, *systemd],
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=slave,
            stderr=slave,
        )
        os.close(slave)
        threading.Thread(target=self._listen, args=(master,), daemon=True).start()
        wait_for("systemd answers", self._answers)

    def _listen(self, master):
        try:
            while data := os.read(master, 4096):
                self.said += data
        except OSError:
            os.close(master)  # the machine's last process has closed the terminal

    def _answers(self):
        assert self.process.poll() is None, self.said.decode()
        children = f"/proc/{self.process.pid}/task/{self.process.pid}/children"
        self.first = pathlib.Path(children).read_text().strip()
        # Wait for systemd's socket. Until it exists, the namespaces may still show the host's
        # files.
        booted = self.first and os.path.exists(f"/proc/{self.first}/root/run/systemd/private")
        return booted and self.run("systemctl", "show", check=False).returncode == 0

    def enter(self):
        """Returns the prefix of a command line that runs as root in the test machine."""
        spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]
        return ["nsenter", "--target", self.first, *spaces]

    def run(self, *argv, check=True, env=None):
        """Runs a command as root in the test machine."""
        argv = [*self.enter(), *argv]
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **(env or {})}
        r = subprocess.run(
            argv, capture_output=True, text=True, env=environment, stdin=subprocess.DEVNULL
        )
        assert not check or r.returncode == 0, f"{argv}: {r.returncode} {r.stdout}{r.stderr}"
        return r

    def path(self, name):
        """Returns the path through which the host can access a file in the test machine."""
        return pathlib.Path(f"/proc/{self.first}/root{name}")

    def unit(self, name):
        """Returns the unit's systemd properties, such as {"ActiveState": "active", ...}."""
        lines = self.run("systemctl", "show", name).stdout.splitlines()
        return dict(line.split("=", 1) for line in lines if "=" in line)
