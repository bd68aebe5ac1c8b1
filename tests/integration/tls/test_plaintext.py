"""The main paths of a cluster with the `insecure` setting. Other tests use TLS."""

import os
import pathlib
import select
import socket
from collections.abc import Iterator

import pytest

import garbage
from harness import Cluster, Evidence, wait_for
from http_client import Api
from newcomer import Newcomer, ok


@pytest.fixture(scope="module")
def plain() -> Iterator[Cluster]:
    with Cluster(agents=2, tls=False) as cluster:
        yield cluster


def test_http_and_login(plain: Cluster, tmp_path: pathlib.Path) -> None:
    api, ann = Api(plain, "n1"), Newcomer(tmp_path / "ann")
    assert api.url.startswith("http://")
    wait_for("readiness", lambda: api.get("/readyz").status == 200)
    assert api.url in [n["http_url"] for n in api.get("/v1/cluster").json()["nodes"]]
    ok(ann.paste(ok(plain.nl("user", "invite", "ann", "--role", "operator"))))
    assert ok(ann.nl("run", "a1", "--", "echo hello")) == "hello"


def test_garbage_reaches_the_parsers(plain: Cluster) -> None:
    """With TLS, the handshake rejects garbage before it can reach the protocol parsers."""
    garbage.check_garbage_on_the_ports(plain)


def test_copy_through_every_node(plain: Cluster, tmp_path: pathlib.Path) -> None:
    data = os.urandom(1 << 20)
    (tmp_path / "file").write_bytes(data)
    for node in plain.names():
        copy, remote = ["cp", "--addr", plain.addr(node)], f"a1:{tmp_path}/{node}"
        ok(plain.nl(*copy, tmp_path / "file", remote))
        assert plain.nl(*copy, remote, "-", text=False).stdout == data


def test_task_survives_its_node(plain: Cluster, evidence: Evidence, tmp_path: pathlib.Path) -> None:
    """P2, P9."""
    script = f"echo before; until [ -e {tmp_path}/go ]; do sleep 0.1; done; echo after"
    task = plain.submit("a1", evidence.command("task", script))
    wait_for("the start", evidence.starts)
    owner = plain.owner("a1")
    plain.kill(owner)
    (tmp_path / "go").touch()
    assert plain.wait_task(task)["state"] == "completed"
    assert ok(plain.nl("task", "logs", task)) == "before\nafter"
    assert evidence.starts() == {"task": 1}
    plain.start(owner)
    plain.wait_healthy()
    plain.verify()


def off_loopback(address: str) -> str:
    """Another spelling of a local address, which the client does not count as loopback."""
    return address.replace("127.0.0.1", "[::ffff:127.0.0.1]")


def test_a_token_leaves_loopback_only_with_insecure(plain: Cluster, tmp_path: pathlib.Path) -> None:
    node = plain.addr("n1")
    code = plain.json("user", "invite", "bob", "--role", "viewer")["code"]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        other = off_loopback(f"127.0.0.1:{listener.getsockname()[1]}")
        for env in ({"NODELINK_ADDR": f"{other},{node}"}, {"NODELINK_PROXY": f"http://{other}"}):
            for command in (["whoami"], ["status"], ["ui"], ["version"], ["ssh", "a1", "true"],
                            ["login", "--invite", code]):
                done = plain.nl(*command, env=env | {"XDG_CONFIG_HOME": str(tmp_path)})
                assert done.returncode != 0 and "add --insecure" in done.stderr, done
        assert select.select([listener], [], [], 0)[0] == [], "the client connected"
    ok(plain.nl("whoami", "--addr", off_loopback(node), "--insecure"))
    allowed = {"NODELINK_ADDR": off_loopback(node), "NODELINK_INSECURE": "true"}
    ok(plain.nl("ssh", "a1", "true", env=allowed))
    ok(plain.nl("login", "--invite", code, env=allowed | {"XDG_CONFIG_HOME": str(tmp_path)}))
    ok(plain.nl("whoami", "--addr", node.replace("127.0.0.1", "localhost")))


def test_a_cached_address_gets_no_token(plain: Cluster, tmp_path: pathlib.Path) -> None:
    cy = Newcomer(tmp_path / "cy")
    ok(cy.paste(ok(plain.nl("user", "invite", "cy", "--role", "viewer"))))
    ok(cy.nl("whoami"))
    [members] = cy.config.glob("clusters/*/members")
    members.write_text(off_loopback(members.read_text()))
    members.with_name("cluster.conf").write_text(
        "addresses = 127.0.0.1:1\ntoken-file = login.token\n")
    assert cy.nl("whoami", "--timeout", "1s").returncode == 3
    assert ok(cy.nl("whoami", "--insecure")) == "cy (viewer)"
