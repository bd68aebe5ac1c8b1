"""Token files, request bodies and values are accepted as editors and other systems save them."""

import json
import pathlib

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


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be"])
def test_token_file_of_the_agent(encoding: str) -> None:
    with Cluster(nodes=1, agents=1) as c:
        before = c.json("agent", "show", "a1")["epoch"]
        assert c.local("kill", "a1").returncode == 0
        path = c.dir / "a1" / "token"
        path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
        assert c.local("start", "a1").returncode == 0
        wait_for("a1 to connect again", lambda: c.json("agent", "show", "a1")["epoch"] > before)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text, command", [
    ("groups: []\n", "apply -f {}"),
    ("a1\n", "run --hosts-from {} -- true"),
    ("A=1\n", "run a1 --env-file {} -- true"),
    ("A=1\n", "docker run a1 --env-file {} busybox"),
    ("@daily true\n", "schedule import {} a1 --as ann --timezone UTC"),
])
def test_input_in_utf_16_is_refused(cluster: Cluster, tmp_path: pathlib.Path, text: str,
                                    command: str, encoding: str) -> None:
    path = tmp_path / "input"
    path.write_text(text, encoding=encoding)
    r = cluster.nl(*(word.format(path) for word in command.split()))
    assert r.returncode == 2 and str(path) in r.stderr and "save it as UTF-8" in r.stderr, r


def test_cluster_secret_with_any_bytes_keeps_its_value() -> None:
    """Only the bytes before the first NUL count, so the two nodes have the same secret."""
    secret = b"\xef\xbb\xbf" + b"\xff\xfe" * 8
    with Cluster(nodes=2, agents=0) as c:
        for name, data in ("n1", secret + b"\0more"), ("n2", secret + b"\r\n"):
            c.kill(name)
            (c.dir / "secret").write_bytes(data)
            c.start(name)
        c.wait_healthy()
        assert "the secret ends at a NUL byte" in c.logs(lines=1000)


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
    def label(*words):
        r = cluster.nl("agent", "label", "a1", *words)
        assert r.returncode == 0 and "warning" not in r.stderr, r
        return cluster.json("agent", "show", "a1")["labels"]

    wanted = {"role": "web", "owners": "ann,bob", "rack": "7", "note": "a; b=c"}
    assert wanted.items() <= label("role=web,owners=ann,bob, rack=7", "note=a; b=c").items()
    changed = label("role-,rack=8,owners-")
    assert changed["rack"] == "8" and not {"role", "owners"} & changed.keys()
