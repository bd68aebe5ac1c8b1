"""The main path through the Caddy configuration of docs/guides/proxies.md. In the tier full,
test_behind_proxy.py runs every subcommand through it."""

import pytest

import proxy_faults
from behind_proxy import BehindProxy, impossible


def test_join_run_http_and_faults() -> None:
    if why := impossible():
        pytest.skip(why)
    with BehindProxy("caddy", agents=1) as cluster:
        r = cluster.nl("run", "a1", "--", "head -c 3000000 /dev/zero; echo err >&2; exit 3")
        assert (r.returncode, r.stdout, r.stderr[:4]) == (3, "\0" * 3000000, "err\n")

        # The proxy must deliver output while the command is still running.
        api, go = cluster.api(), cluster.dir / "go"
        task = cluster.submit("a1", f"echo one; until [ -e {go} ]; do sleep 0.05; done; echo two")
        connection = api.connect(20)
        connection.request("GET", f"/v1/tasks/{task}/output?follow=true", headers=api.headers())
        output = connection.getresponse()
        assert output.read(4) == b"one\n"
        go.touch()
        assert output.read() == b"two\n"

        connection.request("POST", "/nodelink.v1.PeerService/Link")
        assert connection.getresponse().status == 403
        connection.close()

        proxy_faults.check_burst_shares_connections(cluster)
        proxy_faults.check_status_with_an_isolated_node(cluster)
        proxy_faults.check_log_has_no_tokens(cluster)
