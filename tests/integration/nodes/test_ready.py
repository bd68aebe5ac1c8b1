"""`nodelinkd ready` reports what the node's /readyz reports."""

import os
import signal
from pathlib import Path

import pytest

from harness import Cluster, wait_for
from node_setup import Nodes, init, nodes, run, settings  # noqa: F401: two are fixtures


def ready(conf: Path, **env: str) -> str:
    done = run("nodelinkd", "ready", conf, env={**os.environ, **env})
    assert done.returncode == (0 if done.stdout == "ready\n" else 1), done
    return done.stdout + done.stderr


@pytest.mark.parametrize("setting", ["", "tls-client-auth = true\n"], ids=["tls", "mutual"])
def test_ready_needs_a_quorum(nodes: Nodes, setting: str) -> None:  # noqa: F811
    conf = nodes.directory / "n1/etc/nodelinkd.conf"
    conf.write_text(conf.read_text() + setting)
    nodes.start("n1")
    wait_for("the failing check", lambda: '"ready":false' in ready(conf))
    nodes.start("n2")
    proxy = f"http://127.0.0.3:{nodes.ports[7002]}"  # n3 is not running
    wait_for("ready, without the proxy", lambda: ready(conf, https_proxy=proxy) == "ready\n")
    nodes.kill("n2")
    wait_for("the lost quorum", lambda: '"ready":false' in ready(conf))
    nodes.kill("n1")
    assert "can't query the node at 127.0.0.1:" in ready(conf)


def test_a_foreign_or_frozen_node_is_not_ready(nodes: Nodes, tmp_path: Path) -> None:  # noqa: F811
    conf, ca = nodes.directory / "n1/etc/nodelinkd.conf", str(tmp_path / "other/ca.pem")
    assert init(tmp_path / "other", "--as", "other").returncode == 0
    nodes.start("n1")
    wait_for("the refusal", lambda: "SSL certificate" in ready(conf, NODELINKD_TLS_CA_FILE=ca))
    nodes.running["n1"].send_signal(signal.SIGSTOP)
    wait_for("the timeout", lambda: "can't query the node" in ready(conf))


def test_without_tls_or_http(tmp_path: Path) -> None:
    with Cluster(nodes=1, agents=0, tls=False) as cluster:
        conf = cluster.dir / "n1/nodelinkd.conf"
        wait_for("ready", lambda: ready(conf) == "ready\n")
        (tmp_path / "conf").write_text(conf.read_text().replace("http-listen", "# http-listen"))
        assert "set http-listen" in ready(tmp_path / "conf")
    assert str(tmp_path / "missing") in ready(tmp_path / "missing")
    assert run("nodelinkd", "ready").returncode == 2
