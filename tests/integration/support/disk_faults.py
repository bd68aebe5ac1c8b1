"""Disks that fail, hang or fill up."""

import errno
import os
import pathlib
import signal
import subprocess
import tempfile

import pytest
from harness import alive, wait_for

MIB = 1024 * 1024
FAILS = (["io_submit:error=EIO"], ["io_submit: i/o error"])
# Said to be taken, and never done: what a hanging disk looks like.
HANGS = (["io_submit:retval=1"], ["takes longer than"])
needs_mount = pytest.mark.skipif(
    os.geteuid() != 0 or not os.path.exists("/dev/loop-control"),
    reason="mounting a small disk needs root and loop devices",
)


class Inject:
    """strace on a running process: `rules` as in `strace --inject=`, on `paths` only if given."""

    def __init__(self, pid, *rules, paths=()):
        calls = ",".join(r.split(":")[0] for r in rules)
        args = ["strace", "-f", "-q", "-o", "/dev/null", "-p", str(pid), "-e", f"trace={calls}"]
        for r in rules:
            args += ["-e", f"inject={r}"]
        for p in paths:
            args += ["-P", str(p)]
        self.pid, self.args = pid, args

    def __enter__(self):
        scope = pathlib.Path("/proc/sys/kernel/yama/ptrace_scope")
        if os.geteuid() != 0 and scope.exists() and scope.read_text().strip() != "0":
            pytest.skip("needs root, because the kernel restricts ptrace")
        self.process = subprocess.Popen(self.args, stderr=subprocess.PIPE)
        wait_for("strace is attached", self._attached)
        return self

    def _attached(self):
        assert self.process.poll() is None or not alive(self.pid), self.process.stderr.read()
        tasks = pathlib.Path(f"/proc/{self.pid}/task").glob("*/status")
        try:
            return all("TracerPid:\t0\n" not in t.read_text() for t in tasks)
        except (FileNotFoundError, ProcessLookupError):  # a thread has ended meanwhile
            return False

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
        self.process.wait(30)


class SmallDisk:
    """A file system of its own, mounted on an empty directory."""

    def __init__(self, directory, mib=192):
        self.dir, self.mib = pathlib.Path(directory), mib

    def __enter__(self):
        self.image = tempfile.NamedTemporaryFile(prefix="nl-disk-")
        self.image.truncate(self.mib * MIB)
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", self.image.name], check=True)
        subprocess.run(["mount", "-o", "loop", self.image.name, self.dir], check=True)
        self.dir.chmod(0o700)
        return self

    def __exit__(self, *_):
        subprocess.run(["umount", "-l", self.dir], check=True)
        self.image.close()

    def free(self):
        s = os.statvfs(self.dir)
        return s.f_bavail * s.f_bsize

    def leave(self, free):
        """Fills it but for so many bytes."""
        with open(self.dir / "ballast", "ab") as f:
            for step in (4 * MIB, 65536, 4096):
                while self.free() >= free + step and self._grow(f, step):
                    pass
        assert self.free() <= free + 65536

    @staticmethod
    def _grow(f, step):
        try:
            os.posix_fallocate(f.fileno(), os.fstat(f.fileno()).st_size, step)
            return True
        except OSError as error:
            assert error.errno == errno.ENOSPC
            return False

    def clear(self):
        (self.dir / "ballast").unlink()
