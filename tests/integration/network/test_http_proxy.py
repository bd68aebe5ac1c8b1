"""Agents and clients reach the cluster through a real HTTP proxy that allows one port."""

import base64
import os
import subprocess

import pytest
from connect_proxy import PASSWORD, PROXY_HOST, Proxy
from harness import BIN, SLOW, wait_for
from host_certificates import cluster_in, expire, runs_a_task, shown
from joined_hosts import Host
from node_setup import HOSTS, run


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("proxied")) as nodes:
        yield nodes


@pytest.fixture
def proxy(cluster, tmp_path):
    made = Proxy(tmp_path, cluster.ports[7000])
    yield made
    made.stop()


@pytest.fixture
def host(cluster, tmp_path):
    made = Host(cluster, tmp_path, "web-1")
    yield made
    made.stop()
    cluster.nodelink("agent", "delete", "web-1", "--force")


def client_env(cluster, proxy, **variables):
    env = {
        "NODELINK_ADDR": ",".join(map(cluster.address, HOSTS)),
        "NODELINK_CACERT": str(cluster.directory / "ca.pem"),
        "NODELINK_TOKEN": (cluster.directory / "admin.token").read_text().strip(),
        "NODELINK_PROXY": proxy.url,
        "NODELINK_PROXY_PASSWORD_FILE": str(proxy.password),
        "no_proxy": ",".join(HOSTS.values()),  # no_proxy must not override the proxy setting
    }
    return {**os.environ, **cluster.client_files, **env, **variables}


def client(cluster, proxy, *args, **variables):
    return run("nodelink", *args, env=client_env(cluster, proxy, **variables))


def connect(cluster, proxy, host):
    joined = host.join(cluster.token(), *proxy.flags())
    assert joined.returncode == 0, joined.stderr
    host.start()
    wait_for("a task", lambda: runs_a_task(cluster, "web-1"))


def wait_for_proxy_error(host, cause):
    def lines():
        return (host.root / "log").read_text().splitlines()

    wait_for(f"'{cause}' in the agent's log", lambda: any(
        "connection through the proxy failed" in line and cause in line for line in lines()))
    assert [line for line in lines() if "TLS connection" in line] == []


def test_a_host_joins_runs_renews_and_leaves(cluster, proxy, host):
    connect(cluster, proxy, host)
    got = client(cluster, proxy, "run", "web-1", "--", "sh", "-c", "seq 100000; env >&2")
    assert got.returncode == 0, got.stderr
    assert got.stdout == "".join(f"{n}\n" for n in range(1, 100001))

    # When the proxy stops, the agent must not fall back to a direct connection.
    proxy.stop()
    wait_for("the agent's loss", lambda: cluster.agents()["web-1"]["state"] != "connected")
    wait_for_proxy_error(host, "is unreachable")
    for command in ("renew", "leave"):
        assert run("nodelink-agent", command, "--dir", host.root / "etc").returncode == 1

    proxy.start(cluster.ports[7000])
    wait_for("the agent's return", lambda: runs_a_task(cluster, "web-1"), 60)
    expire(cluster, host)
    renewed = run("nodelink-agent", "renew", "--dir", host.root / "etc")
    assert renewed.returncode == 0, renewed.stderr
    assert shown(host.root / "etc/agent.pem")[0]["valid_now"]

    written = got.stderr + host.conf.read_text() + (host.root / "log").read_text()
    assert PASSWORD not in written
    assert base64.b64encode(f"alice:{PASSWORD}".encode()).decode() not in written
    left = host.leave()
    assert left.returncode == 0, left.stderr


@pytest.mark.parametrize("fault", ["password", "port", "stopped"])
def test_errors_name_the_proxy(cluster, proxy, host, fault):
    if fault == "password":
        proxy.password.write_text("wrong\n")
    else:
        proxy.stop()
    if fault == "port":
        proxy.start(443)
    cause = {"password": "requires a valid user and password", "stopped": "is unreachable",
             "port": "does not allow this host or port"}[fault]
    expected = f"the proxy {PROXY_HOST}:{proxy.port} {cause}"
    got = client(cluster, proxy, "whoami")
    assert got.returncode == 3 and expected in got.stderr, got.stderr
    got = host.join(cluster.token(), *proxy.flags())
    assert got.returncode == 1 and expected in got.stderr, got.stderr


def test_status_blames_the_proxy_for_a_node_that_it_denies(cluster, proxy):
    proxy.stop()
    proxy.start(cluster.ports[7000], denied_hosts=[HOSTS["n3"]])
    said = client(cluster, proxy, "status").stdout
    assert "n3 cannot be reached through the proxy" in said and "HTTP 403" in said, said
    assert "UNREACHABLE" in said and "verify" not in said and "TLS" not in said, said


def test_the_password_changes_without_a_restart(cluster, proxy, host):
    connect(cluster, proxy, host)
    proxy.stop()
    proxy.start(cluster.ports[7000], "changed")
    wait_for_proxy_error(host, "requires a valid user and password")
    proxy.password.write_text("changed\n")
    wait_for("the agent's return", lambda: runs_a_task(cluster, "web-1"), 60)
    assert host.agent.poll() is None


def test_a_password_is_needed_only_if_the_proxy_asks_for_one(cluster, proxy):
    anonymous = {"NODELINK_PROXY": proxy.url.replace("alice@", ""),
                 "NODELINK_PROXY_PASSWORD_FILE": ""}
    got = client(cluster, proxy, "whoami", **anonymous)
    assert got.returncode == 3 and "requires a valid user and password" in got.stderr, got.stderr
    proxy.stop()
    proxy.start(cluster.ports[7000], password=None)
    got = client(cluster, proxy, "whoami", **anonymous)
    assert got.returncode == 0, got.stderr


def test_a_missing_password_file_is_reported(cluster, proxy, host):
    proxy.password.unlink()
    expected = f"password file {proxy.password.parent}/[name not shown]: not found"
    got = client(cluster, proxy, "whoami")
    assert got.returncode == 2 and expected in got.stderr, got.stderr
    got = host.join(cluster.token(), *proxy.flags())
    assert got.returncode != 0 and expected in got.stderr, got.stderr


def test_a_stream_survives_the_death_of_the_node_behind_the_proxy(cluster, proxy, host):
    """The client and the agent are connected to the same node through the proxy, and that node is
    killed."""
    connect(cluster, proxy, host)
    node, data = cluster.agents()["web-1"]["node"], os.urandom(2 << 20)
    addresses = ",".join(map(cluster.address, sorted(HOSTS, key=lambda name: name != node)))
    with subprocess.Popen([BIN / "nodelink", "run", "-i", "web-1", "--", "cat"], bufsize=0,
                          env=client_env(cluster, proxy, NODELINK_ADDR=addresses),
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cat:
        cat.stdin.write(b"1")
        assert cat.stdout.read(1) == b"1"
        cluster.kill(node)
        try:
            assert cat.communicate(data, timeout=120 * SLOW)[0] == data
            agent = cluster.agents()["web-1"]
        finally:
            cluster.start(node)
    assert cat.returncode == 0 and agent["node"] not in (node, None)
    assert cluster.nodelink("status", "--wait", "healthy", "--timeout", "90s").returncode == 0
    proxy.stop()
    wait_for("the agent's loss", lambda: cluster.agents()["web-1"]["state"] != "connected")


def test_tls_verifies_the_name_of_the_node(cluster, proxy):
    """TLS verification must fail for the name 127.1. The proxy resolves it to the address of n1,
    but the certificate of n1 does not contain that name."""
    address = f"127.1:{cluster.ports[7000]}"
    got = client(cluster, proxy, "whoami", NODELINK_ADDR=address)
    assert got.returncode == 3 and "does not name" in got.stderr, got.stderr


def test_a_named_cluster_has_its_own_proxy(cluster, proxy, tmp_path):
    folder = tmp_path / "nodelink/clusters/far"
    folder.mkdir(parents=True)
    files = {"ca": "ca.pem", "cert": "admin.pem", "key": "admin.key", "token": "admin.token"}
    (folder / "cluster.conf").write_text(
        f"addresses = {cluster.address('n1')}\n"
        f"proxy = {proxy.url}\nproxy-password-file = ../../../password\n"
        + "".join(f"{key}-file = {cluster.directory / name}\n" for key, name in files.items())
    )
    env = {"XDG_CONFIG_HOME": str(tmp_path), "NODELINK_PROXY": "ignored with --cluster"}
    got = client(cluster, proxy, "--cluster", "far", "whoami", **env)
    assert got.returncode == 0, got.stderr
    proxy.stop()
    got = client(cluster, proxy, "--cluster", "far", "whoami", **env)
    assert got.returncode == 3 and "is unreachable" in got.stderr, got.stderr


@pytest.mark.parametrize("url, problem", [
    ("https://alice@127.0.0.9:1", "must start with http://"),
    (f"http://alice:{PASSWORD}@127.0.0.9:1", "must not contain a password"),
    ("http://alice@127.0.0.9", "is not http://[USER@]HOST:PORT"),
    ("http://alice@127.0.0.9:1/path", "is not http://[USER@]HOST:PORT"),
    ("http://alice\nproxy = x@127.0.0.9:1", "is not http://[USER@]HOST:PORT"),
    ("http://127.0.0.9:1", "both a user in the URL and a password file"),
])
def test_invalid_urls_are_refused(cluster, proxy, url, problem):
    got = client(cluster, proxy, "whoami", NODELINK_PROXY=url)
    assert got.returncode == 2 and problem in got.stderr, got.stderr
    assert PASSWORD not in got.stderr


def test_a_readable_password_file_is_refused(cluster, proxy):
    proxy.password.chmod(0o644)
    got = client(cluster, proxy, "whoami")
    assert got.returncode == 2 and f"password file {proxy.password}" in got.stderr, got.stderr


def test_simulated_agents_use_the_proxy(cluster, proxy):
    r = client(cluster, proxy, "bench", "task", "--count", "5", "--warmup", "0")
    assert r.returncode == 0, r.stderr
