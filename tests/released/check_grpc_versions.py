"""Programs that were built with different gRPC libraries work in one cluster.

Only scripts/test-grpc-current runs this file. NL_BIN has the programs with current gRPC, and
NL_DEFAULT_BIN those with the default library.
"""

import os
import pathlib

import upgrading
from harness import BIN, ROOT, Cluster

DEFAULT_BIN = pathlib.Path(os.environ.get("NL_DEFAULT_BIN", ROOT / "build/release/bin"))


def test_each_program_reports_its_library() -> None:
    cluster = Cluster(agents=0)
    cluster.bin = DEFAULT_BIN
    with cluster:
        upgrading.restart(cluster, "n2", BIN)
        report = cluster.json("version")
        assert report["client_grpc_version"] == "1.83"
        assert {node["name"]: node["grpc_version"] for node in report["nodes"]} == {
            "n1": "1.51", "n2": "1.83", "n3": "1.51"}
        assert "grpc-version=1.83" in cluster.logs(lines=100_000)


def test_the_library_is_replaced_under_load(tmp_path: pathlib.Path) -> None:
    """Clients of both builds run tasks while each node and agent changes its build."""
    upgrading.check_rolling_upgrade(DEFAULT_BIN, tmp_path)
