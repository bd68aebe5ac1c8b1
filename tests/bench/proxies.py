"""The part of scripts/bench-peers that compares a command through each proxy with a direct one."""

import subprocess
import sys
import time
from typing import Any

from benchmark import percentile
from behind_proxy import INSIDE, KINDS, BehindProxy, impossible
from scorecard import Better

WARM_UP = 3


def command_ms(cluster: BehindProxy, direct: bool) -> float:
    """Sets no timeout, because Python implements one by polling."""
    context, group = ("direct", INSIDE) if direct else ("prod", INSIDE - 1)
    argv = [cluster.bin / "nodelink", "--cluster", context, "run", "a1", "--", "true"]
    start = time.monotonic()
    subprocess.run(argv, env=cluster.env, stdin=subprocess.DEVNULL, group=group, check=True)
    return 1000 * (time.monotonic() - start)


def measure(peers: Any) -> None:
    """Both sides use the same cluster by turns. The agent connects through the proxy."""
    if why := impossible():
        sys.exit(f"bench-peers: the part proxies needs root and network namespaces: {why}")
    for kind in KINDS:
        with BehindProxy(kind, agents=1, binaries=peers.bin) as cluster:
            pairs = [(command_ms(cluster, True), command_ms(cluster, False))
                     for _ in range(WARM_UP + peers.o.commands)]
        direct, proxied = zip(*pairs[WARM_UP:])
        name = f"nodelink run a1 -- true, {kind}"
        for percent in (50, 99):
            peers.note(f"{name}, direct, p{percent}", percentile(direct, percent), unit=" ms")
            peers.note(f"{name}, proxied, p{percent}", percentile(proxied, percent), unit=" ms",
                       better=Better.LOWER if percent == 50 else None)
        ratio = percentile(proxied, 99) / percentile(direct, 99)
        peers.note(f"{name}, proxied / direct, p99", ratio, (2, True), better=Better.NEITHER)
