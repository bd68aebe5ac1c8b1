"""A cluster whose agent a1 keeps its state directory on a small file system of its own."""

import contextlib
import errno
import itertools
import os
import pathlib
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from harness import Cluster

MIB = 1 << 20
RESERVE = 64 * MIB


@contextlib.contextmanager
def cluster_with_disk(size: int, **settings: Any) -> Iterator[Cluster]:
    cluster = Cluster(agents=1, **settings)
    cluster.env.update(HOME=str(cluster.dir), SHELL="/bin/sh")
    disk = cluster.dir / "a1"
    disk.mkdir()
    options = f"size={size},nr_inodes=1000,mode=700"
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", options, "disk", disk]).returncode == 0
    try:
        if not mounted:
            pytest.skip("needs permission to mount a file system")
        with cluster:
            yield cluster
    finally:
        subprocess.run(["umount", "-l", disk], check=mounted)
        if not cluster.keep:
            disk.rmdir()
            cluster.dir.rmdir()


def free_bytes(cluster: Cluster) -> int:
    fs = os.statvfs(cluster.dir / "a1")
    return fs.f_bavail * fs.f_frsize


def fill(cluster: Cluster, leave: int = 0) -> pathlib.Path:
    """Fills the agent's disk until `leave` bytes are free. With 0, also uses up all inodes. Returns
    the directory to delete afterwards."""
    junk = cluster.dir / "a1/junk"
    junk.mkdir(exist_ok=True)
    try:
        with open(junk / "big", "ab", buffering=0) as file:
            while (excess := free_bytes(cluster) - leave) > 0:
                file.write(bytes(min(excess, MIB)))
        for i in itertools.count() if leave == 0 else ():
            (junk / str(i)).touch()
    except OSError as error:
        assert error.errno == errno.ENOSPC
    return junk
