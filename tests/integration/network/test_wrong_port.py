"""A client that is aimed at a server without HTTP/2 names that cause."""

import http.server
import pathlib
import ssl
import subprocess
import threading

import pytest

from harness import BIN, SLOW, Cluster
from openssl_certs import make_ca, make_cert


def assert_names_the_cause(r: "subprocess.CompletedProcess[str]", address: str) -> None:
    assert r.returncode == 3, r
    assert f"can't connect to {address}: it does not support HTTP/2" in r.stderr
    assert "use the port of the node's grpc-address" in r.stderr


@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plaintext"])
def test_the_web_port(tls: bool) -> None:
    with Cluster(nodes=1, agents=0, tls=tls) as cluster:
        address = cluster.node("n1")["http"]
        assert_names_the_cause(cluster.nl("agent", "list", "--addr", address), address)


def test_an_https_proxy(tmp_path: pathlib.Path) -> None:
    make_ca(tmp_path, "ca")
    make_cert(tmp_path, "proxy")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "proxy.pem", tmp_path / "proxy.key")
    context.set_alpn_protocols(["http/1.1"])
    handler = http.server.BaseHTTPRequestHandler
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        env = {"HOME": str(tmp_path), "NODELINK_CACERT": str(tmp_path / "ca.pem"),
               "NODELINK_TOKEN": "unused"}
        r = subprocess.run([BIN / "nodelink", "agent", "list", "--addr", address], env=env,
                           capture_output=True, text=True, timeout=60 * SLOW)
        server.shutdown()
    assert_names_the_cause(r, address)
