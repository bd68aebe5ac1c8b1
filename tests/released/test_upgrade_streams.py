"""`nodelink forward` and `nodelink ssh` work with nodes, agents and clients of the last release."""

import os
import pathlib
import signal
from concurrent.futures import ThreadPoolExecutor

from harness import BIN, SLOW, Cluster, wait_for
from ssh_helpers import ask, forwarding, reverse, serving, start_cat
from upgrading import old, restart  # noqa: F401


def check_streams(cluster: Cluster, client: pathlib.Path) -> None:
    cluster.env["PATH"] = f"{client}:{os.environ['PATH']}"
    sent = [os.urandom(size) for size in (0, 1, 100_000, 20 << 20)]
    with serving(reverse) as (_, port), forwarding(cluster, f"0:localhost:{port}") as (address, _):
        with ThreadPoolExecutor(len(sent)) as pool:
            assert all(pool.map(lambda data: ask(address, data) == data[::-1], sent))
    with start_cat(cluster, "nodelink", "ssh", "a1", "cat") as process:
        assert hash(process.communicate(sent[-1], timeout=60 * SLOW)[0]) == hash(sent[-1])
    with start_cat(cluster, "nodelink", "ssh", "a1", "cat") as process:
        process.send_signal(signal.SIGHUP)
        assert process.wait(60 * SLOW) == 128 + signal.SIGHUP
    wait_for("the tasks to end", lambda: not cluster.open_work())


def test_streams_work_at_each_step_of_an_upgrade(old: pathlib.Path) -> None:  # noqa: F811
    cluster = Cluster(agents=1)
    cluster.bin = old
    with cluster:
        check_streams(cluster, BIN)
        for name in (*cluster.names(), "a1"):
            restart(cluster, name, BIN)
            check_streams(cluster, BIN)
        cluster.verify()
    with Cluster(nodes=1, agents=1) as cluster:
        check_streams(cluster, old)
