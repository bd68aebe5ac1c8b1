"""Programs tell errors apart by their codes, whatever the messages contain. The module's cluster
also serves small checks of the audit log and the metrics."""

import ctypes
import json
import os
import pathlib
import subprocess
import urllib.parse
from collections.abc import Iterator

import grpc
import pytest

from harness import BIN, SLOW, Cluster, files_below, stubs, wait_for
from http_client import Api

IN_OPEN = 0x20


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as made:
        yield made


def copy_status(cluster: Cluster, method: str, path: object, **query: str) -> int:
    url = "/v1/agents/a1/files?" + urllib.parse.urlencode({"path": path, **query})
    return Api(cluster, "n1").ask(method, url, b"body" if method == "PUT" else None).status


def test_the_name_of_a_file_does_not_choose_the_status(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    for name in ("No such file or directory", "Permission denied", "No space left on device"):
        (tmp_path / name).mkdir()
        os.mkfifo(tmp_path / name / "pipe")
        assert copy_status(cluster, "PUT", tmp_path / name) == 409
        assert copy_status(cluster, "GET", tmp_path / name / "pipe") == 409
        assert copy_status(cluster, "GET", tmp_path / name / "pipe", format="tree") == 409


def test_the_cause_of_a_failed_copy_chooses_the_status(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").touch()
    for path in (tmp_path / "missing/x", tmp_path / "file/x", "~no-such-user/x"):
        assert copy_status(cluster, "PUT", path) == 404, path
        assert copy_status(cluster, "GET", path) == 404, path
        assert copy_status(cluster, "GET", path, format="tree") == 404, path


def test_the_agent_reports_the_cause_without_confusing_released_clients(
        tmp_path: pathlib.Path) -> None:
    def agent(*args: object, stream: bytes = b"") -> bytes:
        drop = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
        command = [*(drop if os.geteuid() == 0 else []), BIN / "nodelink-agent", *args]
        return subprocess.run(command, input=stream, capture_output=True, check=False).stdout

    # Released clients take any object for the totals, and with --key any line for the position.
    assert json.loads(agent("receive", "--", tmp_path / "missing/x")) == "not-found"
    assert agent("receive", "--key", "a" * 26, "--", tmp_path / "missing/x") == b""
    (tmp_path / "file").touch()
    (tmp_path / "read-only").mkdir(0o555)
    stream = agent("send", "--", tmp_path / "file")
    totals = json.loads(agent("receive", "--", tmp_path / "read-only", stream=stream))
    assert (totals["files"], totals["cause"]) == (0, "denied")
    (tmp_path / "file").chmod(0)
    assert b"file: Permission denied\0denied" in agent("send", "--", tmp_path / "file")


def test_a_failed_call_reports_its_reason(cluster: Cluster) -> None:
    def reason(*metadata: tuple[str, str]) -> str:
        with cluster.channel("n1") as channel, pytest.raises(grpc.RpcError) as failed:
            stubs()["control_grpc"].ControlServiceStub(channel).GetStatus(
                stubs()["control"].GetStatusRequest(), timeout=30 * SLOW, metadata=metadata)
        return dict(failed.value.trailing_metadata())["nodelink-reason"]

    token = ("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}")
    assert reason() == "no-token"
    assert reason(("authorization", "Bearer wrong")) == "other"
    assert reason(token, ("nodelink-to-node", "12345")) == "forward-failed"
    assert reason(token, ("nodelink-forwarded-for", "127.0.0.1:1")) == "peer-refused"


def test_the_audit_log_shows_percentages(cluster: Cluster) -> None:
    done = cluster.nl("run", "a*", "--batch", "1,100%", "--stop-after", "50%", "--", "true")
    assert done.returncode == 0, done.stderr

    def entries() -> list[str]:
        lines = Api(cluster, "n1").get("/v1/audit").body.decode().replace(" ", "")
        return [part for part in lines.split('"args"') if '"batches"' in part]

    for entry in wait_for("the run's audit entry", entries):
        assert '"batches":[1,"100%"]' in entry and '"failures_max":"50%"' in entry


def test_metrics_read_a_private_key_only_after_a_change(cluster: Cluster) -> None:
    keys = [cluster.dir / "n1/node.key", *files_below(cluster.dir, "issuer.key")]
    assert len(keys) > 1
    libc = ctypes.CDLL(None)
    watch = libc.inotify_init1(os.O_NONBLOCK)
    assert all(libc.inotify_add_watch(watch, bytes(key), IN_OPEN) > 0 for key in keys)

    def issuer_expiry() -> int:
        # Unlike /metrics, this call never answers from a cached page.
        text = cluster.control("n1").GetMetrics(stubs()["control"].GetMetricsRequest()).text
        return int(text.split('{certificate="issuer"} ')[1].split()[0])

    with open(watch, "rb", buffering=0) as events:
        def scrapes_without_keys() -> bool:
            events.read()
            return issuer_expiry() > 0 and not events.read()

        wait_for("a scrape that opens no key", scrapes_without_keys)
    good = keys[1].read_bytes()
    keys[1].write_bytes(keys[0].read_bytes())
    assert issuer_expiry() == 0
    keys[1].write_bytes(good)
    assert issuer_expiry() > 0
