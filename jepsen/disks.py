"""A small loop-mounted ext4 disk for each host, which can fill up, be slow, stall or lose power."""

import contextlib
import fcntl
import os
import pathlib
import secrets
import struct
import subprocess
import tempfile
import time
import typing

from harness import wait_for
from network import sh

SIZE = "200M"
STORAGE = "shared-storage"
FS_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2  # linux/fs.h: ext4 drops all unsynced data
BLKIO = pathlib.Path("/sys/fs/cgroup/blkio")  # the cgroup v1 block I/O controller
# Shell commands that test whether this machine can create a loop-mounted disk.
TRIAL = """
mount -t tmpfs none /mnt
truncate -s 8M /mnt/image
mkfs.ext4 -q /mnt/image
mkdir /mnt/disk
mount -o loop /mnt/image /mnt/disk"""


def resume_all() -> None:
    """Unfreezes the disks that an interrupted test left frozen. A process that waits for a frozen
    disk cannot be killed."""
    for storage in pathlib.Path(tempfile.gettempdir()).glob(f"*/{STORAGE}/data"):
        if storage.is_mount():
            subprocess.run(["fsfreeze", "--unfreeze", storage], capture_output=True, check=False)


class Disks:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.sharing: list[str] = []

    def share(self, names: list[str]) -> None:
        """Puts these hosts' disks on a shared backing disk that can stall. Call before add()."""
        (self.directory / STORAGE).mkdir()
        self.add(STORAGE, "2G")
        self.sharing = names

    def _image(self, name: str) -> pathlib.Path:
        directory = self.mount_point(STORAGE) if name in self.sharing else self.directory
        return directory / f"{name}.img"

    def mount_point(self, name: str) -> pathlib.Path:
        return self.directory / name / "data"

    def add(self, name: str, size: str = SIZE) -> None:
        image = self._image(name)
        sh("truncate", "-s", size, image)
        sh("mkfs.ext4", "-q", "-m", "0", image)
        self.mount_point(name).mkdir()
        self._mount(name)

    def _mount(self, name: str) -> None:
        sh("mount", "-o", "loop", self._image(name), self.mount_point(name))

    # ---- full

    def free(self, name: str) -> int:
        """Returns the number of free bytes on the host's disk."""
        v = os.statvfs(self.mount_point(name))
        return v.f_bavail * v.f_frsize

    def fill(self, name: str, leave: int) -> None:
        """Fills the host's disk until `leave` bytes are free. If `leave` is 0, no free block
        remains."""
        filler = self.mount_point(name) / "filler"
        with open(filler, "ab", buffering=0) as f:
            os.posix_fallocate(f.fileno(), 0, max(4096, self.free(name) - max(leave, 1 << 20)))
            f.seek(0, os.SEEK_END)
            with contextlib.suppress(OSError):
                while leave == 0:
                    f.write(bytes(4096))

    def clear(self, name: str) -> None:
        (self.mount_point(name) / "filler").unlink()

    # ---- slow

    @contextlib.contextmanager
    def slow(self, name: str, pid: int, writes: int) -> typing.Iterator[pathlib.Path]:
        """Limits the process to `writes` writes per second, and yields its control group."""
        device = sh("findmnt", "-no", "MAJ:MIN", self.mount_point(name)).strip()
        group = BLKIO / f"nodelink-{secrets.token_hex(6)}"
        group.mkdir()
        limit = group / "blkio.throttle.write_iops_device"
        try:
            limit.write_text(f"{device} {writes}")
            (group / "cgroup.procs").write_text(str(pid))
            yield group
        finally:
            limit.write_text(f"{device} 0")
            for left in (group / "cgroup.procs").read_text().split():
                (BLKIO / "cgroup.procs").write_text(left)
            wait_for("the group is empty", lambda: not (group / "cgroup.procs").read_text(), 10)
            group.rmdir()

    def time_of_writes(self, name: str, group: pathlib.Path, count: int) -> float:
        """Returns the seconds that `count` synced writes take in this control group."""
        probe, begin = self.mount_point(name) / "probe", time.monotonic()
        words = f'echo $$ >"$0"; exec dd if=/dev/zero of="$1" bs=4k count={count} oflag=dsync'
        sh("sh", "-c", words, group / "cgroup.procs", probe)
        probe.unlink()
        return time.monotonic() - begin

    # ---- stalled

    def stall(self) -> bool:
        """Freezes the shared storage. Returns whether a synced write hangs on each of its disks."""
        assert self.mount_point(STORAGE).is_mount(), "this would freeze the machine's own disk"
        sh("fsfreeze", "--freeze", self.mount_point(STORAGE))
        dd = ["dd", "if=/dev/zero", "count=1", "oflag=dsync", "status=none"]
        self.probes = [
            subprocess.Popen([*dd, f"of={self.mount_point(name)}/probe"]) for name in self.sharing
        ]
        time.sleep(1)
        return all(probe.poll() is None for probe in self.probes)

    def resume(self) -> None:
        sh("fsfreeze", "--unfreeze", self.mount_point(STORAGE))
        assert all(probe.wait(60) == 0 for probe in self.probes), "a stalled write failed"

    # ---- power

    def power_off(self, name: str) -> bool:
        """Simulates power loss: unsynced data is lost and further writes fail. Returns whether the
        disk now rejects writes."""
        fd = os.open(self.mount_point(name), os.O_RDONLY)
        try:
            fcntl.ioctl(fd, FS_IOC_SHUTDOWN, struct.pack("=I", WITHOUT_FLUSH))
        finally:
            os.close(fd)
        try:
            (self.mount_point(name) / "probe").write_bytes(b"x")
        except OSError:
            return True
        return False

    def power_on(self, name: str) -> None:
        """Mounts the disk again after power_off(). No process may still run on the host."""

        def unmounted() -> bool:
            with contextlib.suppress(OSError):
                sh("umount", self.mount_point(name))
                return True
            return False

        wait_for(f"the disk of {name} is free", unmounted, 10)
        self._mount(name)
