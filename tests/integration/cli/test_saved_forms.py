"""Token files, request bodies and values are accepted as editors and other systems save them."""

import json

import pytest

from harness import Cluster, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_token_file_of_the_client(cluster, tmp_path, encoding):
    path = tmp_path / "token"
    path.touch(0o600)
    path.write_text(cluster.env["NODELINK_TOKEN"] + "\r\n", encoding=encoding)
    r = cluster.nl("agent", "list", "--token-file", path, env={"NODELINK_TOKEN": ""})
    assert r.returncode == 0 and "a1" in r.stdout, r


def test_token_file_of_the_agent(cluster):
    def epoch():
        return cluster.json("agent", "show", "a1")["epoch"]

    before = epoch()
    assert cluster.local("kill", "a1").returncode == 0
    path = cluster.dir / "a1" / "token"
    path.write_text(path.read_text(), encoding="utf-8-sig")
    assert cluster.local("start", "a1").returncode == 0
    wait_for("a1 to connect again", lambda: epoch() > before)


def test_byte_order_mark_in_the_body_of_a_node_change(cluster):
    node = {"name": "n2", "raft_address": "127.0.0.1:2", "grpc_address": "127.0.0.1:3"}
    api = Api(cluster, "n1")
    plain, marked = (
        api.ask("POST", "/v1/nodes?dry-run=true", json.dumps(node).encode(encoding))
        for encoding in ("utf-8", "utf-8-sig")
    )
    assert plain.status < 300 and marked.status == plain.status


@pytest.mark.parametrize("command", [("run", "a1"), ("docker", "run", "a1", "busybox")])
def test_cpus_below_the_minimum_of_the_kernel(cluster, command):
    r = cluster.nl(*command, "--cpus", "0.009", "--", "true")
    assert r.returncode == 2 and "between 0.01 and 1000" in r.stderr, r


def test_several_labels_in_one_argument(cluster):
    r = cluster.nl("agent", "label", "a1", "role=web; rack=7")
    assert r.returncode == 0 and "is one label" in r.stderr, r
    r = cluster.nl("agent", "label", "a1", "owners=ann,bob")
    assert r.returncode == 0 and "is one label" not in r.stderr, r
