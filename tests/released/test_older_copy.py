"""An agent of 0.5.0 matches exclude patterns against the source's name too, and finds no miss."""

import pathlib

import pytest

import upgrading
from harness import BIN, Cluster

old = upgrading.old


@pytest.mark.parametrize("old", ["80b870f"], indirect=True)
def test_an_older_agent_leaks_no_excluded_file(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    site, out = tmp_path / "site", tmp_path / "out"
    site.mkdir()
    for name in (".env", "index.html"):
        (site / name).touch()
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = old
    with cluster:
        upgrading.restart(cluster, "n1", BIN)
        cluster.bin = BIN
        for pattern, end, code, message in (
                ("/.env", "/", 1, "upgrade the agent, or end the source with '/.'"),
                ("/site/.env", "/.", 1, "write '/.env' [no-effect]"),
                ("*/.env", "/", 0, ""),
                ("/.env", "/.", 0, "")):
            result = cluster.nl("cp", "--wait-for-agent", "1m", "--exclude", pattern,
                                f"a1:{site}{end}", f"{out}/")
            assert result.returncode == code and message in result.stderr, result.stderr
            assert not list(out.rglob(".env"))
        assert (out / "index.html").exists() and (out / "site/index.html").exists()
