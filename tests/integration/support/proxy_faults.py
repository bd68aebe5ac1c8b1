"""Checks of how the configurations of docs/guides/proxies.md behave when nodes fail."""

import contextlib
import json
import subprocess

from behind_proxy import HOSTS, NODES, BehindProxy
from harness import SLOW, wait_for


def curl(cluster: BehindProxy, path: str, *options: str) -> list[str]:
    name = "nodelink" if cluster.kind == "tcp" else "localhost"
    return ["curl", "-sS", "--noproxy", "*", "--max-time", str(60 * SLOW), "--cacert",
            str(cluster.ca), "--connect-to", "::localhost:443", *options, f"https://{name}{path}"]


def health(cluster: BehindProxy, address: str = "localhost:443") -> str:
    """Returns the health from GET /v1/status, or else the HTTP status, or "closed"."""
    api = cluster.api(address)
    try:
        with contextlib.closing(api.connect(60 * SLOW)) as connection:
            connection.request("GET", "/v1/status", headers=api.headers())
            response = connection.getresponse()
            return json.load(response)["health"] if response.status == 200 else str(response.status)
    except OSError:
        return "closed"


def check_log_has_no_tokens(cluster: BehindProxy) -> None:
    def logs() -> str:
        paths = [cluster.dir / "proxy.log", *cluster.dir.glob("prod/access.log")]
        return "".join(path.read_text() for path in paths)

    start = len((cluster.dir / "proxy.log").read_text())
    with cluster.refusing_the_proxy():
        cluster.kill("a1")
        cluster.start_agent("a1")
        request = curl(cluster, f"/v1/events?access_token={cluster.token}", "--fail")
        assert subprocess.run(request, capture_output=True).returncode != 0
        if cluster.kind in ("caddy", "nginx"):  # HAProxy logs no requests
            wait_for("the proxy logs the agent's request",
                     lambda: "/nodelink.v1.TaskService/" in logs()[start:], 60)
    wait_for("the proxy uses the nodes", lambda: health(cluster) == "healthy", 60)
    wait_for("the agent runs commands", lambda: cluster.nl(
        "run", "a1", f"--wait-for-agent={20 * SLOW}s", "--", "true").returncode == 0, 60)
    assert cluster.token not in logs()
    assert (cluster.dir / "a1/agent.token").read_text().strip() not in logs()


def check_incomplete_output(cluster: BehindProxy) -> None:
    go = cluster.dir / "finish-output"
    task = cluster.submit("a1", f"echo first; until [ -e {go} ]; do sleep 0.05; done; echo last")
    request = curl(cluster, f"/v1/tasks/{task}/output?follow=true", "--no-buffer", "--fail",
                   f"-HAuthorization: Bearer {cluster.token}")
    with subprocess.Popen(request, stdout=subprocess.PIPE) as reader:
        assert reader.stdout.readline() == b"first\n"
        for node in NODES:
            cluster.kill(node)
        rest = reader.stdout.read()
    go.touch()
    for node in NODES:
        cluster.start(node)
    cluster.wait_healthy(60)
    wait_for("the proxy uses the nodes", lambda: health(cluster) == "healthy", 60)
    cluster.wait_task(task)

    assert rest == b""
    if cluster.kind == "caddy" and subprocess.check_output(["caddy", "version"]).startswith(b"2.6"):
        assert reader.returncode == 0, "the guide says that this version hides the error"
    else:
        assert reader.returncode != 0
    # The guide's check for clients behind such a proxy.
    assert cluster.api().get(f"/v1/tasks/{task}").json()["stdout_bytes"] == len("first\nlast\n")
    assert cluster.api().get(f"/v1/tasks/{task}/output?offset=6").body == b"last\n"


def check_status_with_an_isolated_node(cluster: BehindProxy) -> None:
    def own_view() -> str:
        return cluster.net.call_inside("n3", lambda: health(cluster, f"{HOSTS['n3']}:7002"))

    links = [pair for other in ("n1", "n2") for pair in (("n3", other), (other, "n3"))]
    cluster.net.block("cut", links)
    try:
        wait_for("n3 sees no quorum", lambda: own_view() == "no-quorum", 60)
        if cluster.kind == "nginx":
            wait_for("nginx asks n3", lambda: health(cluster) == "no-quorum", 60)
            return
        # A proxy that ignores readiness passes this with a probability of (2/3)^20.
        wait_for("the proxy avoids n3", lambda: burst_of_statuses(cluster) == {"degraded"}, 60)
    finally:
        cluster.net.unblock("cut", links)
        cluster.wait_healthy(60)


def burst_of_statuses(cluster: BehindProxy) -> set[str]:
    request = curl(cluster, "/v1/status", f"-HAuthorization: Bearer {cluster.token}")
    readers = [subprocess.Popen(request, stdout=subprocess.PIPE) for _ in range(20)]
    return {json.loads(reader.communicate()[0] or "{}").get("health") for reader in readers}


def check_burst_shares_connections(cluster: BehindProxy) -> None:
    """A proxy without connections must not open one for each request of a burst."""
    cluster.start_proxy()
    message = cluster.dir / "empty-message"
    message.write_bytes(bytes(5))
    request = curl(cluster, "/grpc.health.v1.Health/Check#[1-600]", "--parallel",
                   "--parallel-max", "100", "-Hcontent-type: application/grpc", "-Hte: trailers",
                   "--data-binary", f"@{message}", "--write-out", "<%{http_code}>")
    assert subprocess.run(request, capture_output=True).stdout.count(b"<200>") == 600
