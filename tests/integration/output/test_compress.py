"""Compression reduces the bytes that an agent sends over a slow link, without changing the
output."""

import os
import re
import subprocess

import pytest

from harness import Cluster, sha256

LINES = "seq 1 300000"


def sent_by(agent):
    """Returns the bytes that the agent's link process has sent, as the kernel counts them."""
    text = subprocess.run(["ss", "-tinpO"], capture_output=True, text=True, check=True).stdout
    mine = [line for line in text.splitlines() if f"pid={agent['pid']}," in line]
    return sum(int(n) for line in mine for n in re.findall(r"bytes_sent:(\d+)", line))


@pytest.fixture(scope="module", params=["false", "true"])
def cluster(request):
    with Cluster(nodes=1, agents=1, agent_sets=(f"compress={request.param}",)) as c:
        c.compress = request.param == "true"
        yield c


def test_output_is_smaller_on_the_line_and_the_same_at_its_end(cluster, tmp_path):
    expected = subprocess.run(LINES, shell=True, capture_output=True, check=True).stdout
    before = sent_by(cluster.agent("a1"))
    r = cluster.nl("run", "a1", "--", LINES, text=False)
    assert r.returncode == 0 and sha256(r.stdout) == sha256(expected)
    sent = sent_by(cluster.agent("a1")) - before
    assert sent < len(expected) / 2 if cluster.compress else sent >= len(expected), sent
    # Incompressible data also arrives unchanged.
    (tmp_path / "noise").write_bytes(os.urandom(3 << 20))
    r = cluster.nl("cp", f"a1:{tmp_path}/noise", tmp_path / "copy")
    assert r.returncode == 0, r.stderr
    assert (tmp_path / "copy").read_bytes() == (tmp_path / "noise").read_bytes()
