"""Uninitialized memory can hold parts of tokens and keys, so none of it may reach a file."""

import pytest

from harness import Cluster, contents_below, wait_for

FILL = 0xAA


def test_no_file_holds_uninitialized_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    # glibc fills each allocation with this byte's complement, unless a thread's cache serves it.
    monkeypatch.setenv("GLIBC_TUNABLES",
                       f"glibc.malloc.perturb={FILL ^ 0xFF}:glibc.malloc.tcache_count=0")
    with Cluster(nodes=3, agents=1, sets=["snapshot-threshold=16"]) as cluster:
        for length in range(8):  # every amount of padding
            assert cluster.nl("run", "a1", "--", "echo", "x" * length).returncode == 0
        wait_for("a snapshot", lambda: list((cluster.dir / "n1/data/raft").glob("snapshot-*")))
        files = contents_below(cluster.dir)
        assert [path for path, data in files.items() if bytes([FILL]) * 5 in data] == []
