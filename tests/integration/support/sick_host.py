"""A cluster whose agent a1 has a real file system of its own, which a test can damage."""

import contextlib
import os
import pathlib
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

from harness import Cluster, alive, new_id, wait_for

IMAGE_BYTES = {"ext4": 200 << 20, "xfs": 320 << 20}


def run(*args: Any) -> None:
    subprocess.run([str(a) for a in args], check=True)


class Host:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.disk = cluster.dir / "a1"

    def fill(self) -> None:
        """XFS returns some space after a sync, so one pass is not enough."""
        with open(self.disk / "junk", "ab", buffering=0) as junk:
            for step in (16 << 20, 1 << 20, 4096, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(junk.fileno(), os.fstat(junk.fileno()).st_size, step)
                run("sync", "-f", self.disk)

    def abort(self) -> None:
        """Makes ext4 read-only, as it does after an I/O error."""
        run("mount", "-o", "remount,abort", self.disk)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """The thaw follows the end of a pipe, so it happens even if this process is killed."""
        thaw = ["sh", "-c", 'cat; fsfreeze --unfreeze "$0"', str(self.disk)]
        with subprocess.Popen(thaw, stdin=subprocess.PIPE, start_new_session=True):
            run("fsfreeze", "--freeze", self.disk)
            yield

    def holder(self, name: str) -> int | None:
        """Returns the process that holds a lock file. The pid in the file may be outdated."""
        st = (self.disk / name).stat()
        file = f"{os.major(st.st_dev):02x}:{os.minor(st.st_dev):02x}:{st.st_ino}"
        for _ in range(5):  # one reading can omit a lock while other processes release theirs
            for words in map(str.split, pathlib.Path("/proc/locks").read_text().splitlines()):
                if words[5] == file:
                    return int(words[4])
        return None

    def kill(self, lock: str, how: int = signal.SIGKILL) -> None:
        pid = wait_for(f"a holder of {lock}", lambda: self.holder(lock))
        os.kill(pid, how)
        wait_for(f"the release of {lock}", lambda: self.holder(lock) != pid)

    def shown(self) -> dict[str, Any]:
        return self.cluster.json("agent", "show", "a1")

    def start(self) -> None:
        epoch = self.shown()["epoch"]
        link = self.cluster.agent("a1")["pid"]  # it releases its lock before it has exited
        wait_for("the exit of the link process", lambda: not alive(link))
        self.cluster.start("a1")
        wait_for("a new registration", lambda: self.shown()["epoch"] > epoch)


@contextlib.contextmanager
def host_with(kind: str, image: pathlib.Path, log_on_disk: bool = False,
              **settings: Any) -> Iterator[Host]:
    """The supervisor's log is always on the disk. `nodelink local start` opens the log of the link
    process itself, so that log must be elsewhere for a restart."""
    cluster = Cluster(nodes=1, agents=1, **settings)
    cluster.env.update(SHELL="/bin/sh")
    host = Host(cluster)
    host.disk.mkdir()
    with open(image, "wb") as file:
        file.truncate(IMAGE_BYTES[kind])
    run(f"mkfs.{kind}", "-q", image)
    run("mount", "-o", "loop,errors=remount-ro" if kind == "ext4" else "loop", image, host.disk)
    try:
        host.disk.chmod(0o700)
        (host.disk / "tmp").mkdir()
        if not log_on_disk:
            (host.disk / "agent.log").symlink_to(image.with_name("agent.log"))
        with cluster:
            try:
                yield host
            finally:
                for lock in ("link.pid", "lock"):  # `local down` goes by the pid files
                    if host.holder(lock) is not None:
                        host.kill(lock)
    finally:
        run("umount", "--lazy", host.disk)
        image.unlink()
        if not cluster.keep:
            host.disk.rmdir()
            cluster.dir.rmdir()


@contextlib.contextmanager
def memory_group(limit: int) -> Iterator[pathlib.Path]:
    """A control group, of version 1 or 2, with this much memory and no swap."""
    lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
    own = [line.split(":", 2)[2] for line in lines if ":memory:" in line]
    group = pathlib.Path("/sys/fs/cgroup", f"memory{own[0]}" if own else "", new_id())
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if own else "memory.max")).write_text(str(limit))
        (group / ("memory.swappiness" if own else "memory.swap.max")).write_text("0")
        yield group
    finally:
        wait_for("an empty group", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


def oom_kills(group: pathlib.Path) -> int:
    file = next(f for f in (group / "memory.oom_control", group / "memory.events") if f.exists())
    return int(dict(map(str.split, file.read_text().splitlines()))["oom_kill"])
