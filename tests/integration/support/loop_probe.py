"""Measures the work on the event loops of a cluster's nodes, with loop_probe.c.

Tests count library calls, which do not depend on the machine. Benchmarks measure processor time."""

import contextlib
import dataclasses
import mmap
import pathlib
import struct
import subprocess
import typing

from harness import Cluster, asan_options, stubs

SOURCE = pathlib.Path(__file__).resolve().parent.parent / "load/loop_probe.c"


@dataclasses.dataclass
class Work:
    """In library calls or nanoseconds. Each figure is the highest among the nodes."""

    longest: int = 0  # loop iteration
    total: int = 0


class LoopProbe:
    """Create it before the cluster starts."""

    def __init__(self, cluster: Cluster, count_calls: bool = True) -> None:
        self.cluster, self.dir = cluster, cluster.dir / "loop-probe"
        self.dir.mkdir()
        library = self.dir / "probe.so"
        unit = ["-DCOUNT_CALLS"] if count_calls else []
        subprocess.run(["cc", "-std=gnu23", "-O2", "-fno-builtin", "-shared", "-fPIC", *unit,
                        SOURCE, "-o", library], check=True)
        cluster.env.update(LD_PRELOAD=str(library), NL_LOOP_PROBE=str(self.dir),
                           ASAN_OPTIONS=asan_options("verify_asan_link_order=0"))

    def wait_until_applied(self) -> None:
        """Waits until every node has applied what is committed, and ended that iteration."""
        nodes = [self.cluster.control(name) for name in self.cluster.names()]
        request = stubs()["access"].WhoAmIRequest()  # the cheapest read
        request.read.min_index = nodes[0].WhoAmI(request, timeout=120).header.index
        request.read.stale = True
        for node in nodes * 2:  # the second call starts after the iteration that served the first
            node.WhoAmI(request, timeout=120)

    @contextlib.contextmanager
    def measure(self) -> typing.Iterator[Work]:
        """The result is filled in when the `with` block ends."""
        work = Work()
        self.wait_until_applied()
        with contextlib.ExitStack() as stack:
            meters = []
            for node in self.cluster.config()["nodes"]:
                file = stack.enter_context(open(self.dir / str(node["pid"]), "r+b"))
                meter = stack.enter_context(mmap.mmap(file.fileno(), 0))
                struct.pack_into("Q", meter, 0, 0)
                meters.append((meter, struct.unpack("QQ", meter)[1]))
            yield work
            self.wait_until_applied()
            for meter, before in meters:
                longest, total = struct.unpack("QQ", meter)
                work.longest = max(work.longest, longest)
                work.total = max(work.total, total - before)
