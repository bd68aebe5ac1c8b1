"""The export of traces follows the OTLP specification, over HTTP and gRPC."""

import pathlib
import secrets
import subprocess

import grpc
import pytest
from collector import Collector, message
from harness import ROOT, Cluster, preload, wait_for
from prometheus import figures

PROTOBUF = {"Content-Type": "application/x-protobuf"}


def spans(cluster, result):
    return figures(cluster.node("n1"))[f'nodelink_trace_spans_total{{result="{result}"}}']


def logs(cluster):
    return cluster.logs(lines=100000)


def submit(cluster):
    """Makes a node export two spans, for a task that stays pending. Returns the trace's ID."""
    trace = secrets.token_hex(16)
    r = cluster.nl("run", "idle", "--detach", "--wait-for-agent", "1h", "--", "true",
                   env={"TRACEPARENT": f"00-{trace}-{'1' * 16}-01"})
    assert r.returncode == 0, r.stderr
    return trace


def add_idle_agent(cluster):
    assert cluster.nl("agent", "token", "create", "idle").returncode == 0


def traced(agents=0, sets=(), **variables):
    cluster = Cluster(nodes=1, agents=agents, sets=sets)
    cluster.env |= {f"OTEL_EXPORTER_OTLP_{name}": str(v) for name, v in variables.items()}
    return cluster


def write_token(path):
    token = secrets.token_hex(8)
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_text(f"Authorization: Bearer {token}\n")
    new.rename(path)
    return token


@pytest.mark.parametrize("scheme", ["http", "grpc"])
def test_headers_throttling_and_partial_success(scheme, tmp_path):
    token = write_token(tmp_path / "headers")
    partial = message((1, message((1, 1), (2, f"too old for {token}".encode()))))
    retry_info = message((1, b"type.googleapis.com/google.rpc.RetryInfo"),
                         (2, message((1, message((1, 2))))))
    answers = {
        "http": [(429, {"Retry-After": "2"} | PROTOBUF, message((2, b"slow down"))),
                 (200, PROTOBUF, partial)],
        "grpc": [(grpc.StatusCode.RESOURCE_EXHAUSTED, "slow down", message((3, retry_info))),
                 partial],
    }
    with Collector(scheme) as collector:
        collector.answers = answers[scheme]
        sets = (f"trace-endpoint={collector.endpoint}", f"trace-headers-file={tmp_path}/headers")
        with traced(sets=sets, HEADERS="x-overridden=1") as cluster:
            add_idle_agent(cluster)
            trace = submit(cluster)
            wait_for("the rejected span is counted", lambda: spans(cluster, "dropped") == 1)
            assert spans(cluster, "exported") == len(collector.of(trace)) - 1
            first, second = collector.seen
            assert second.at - first.at >= 2
            assert first.headers["authorization"] == f"Bearer {token}"
            assert "x-overridden" not in first.headers
            assert first.headers["user-agent"].startswith("nodelink-OTLP-Exporter-C/")
            assert scheme == "grpc" or first.peer == second.peer  # the connection stays open

            rotated = write_token(tmp_path / "headers")
            later = submit(cluster)
            wait_for("the next request", lambda: collector.of(later))
            assert [r.headers["authorization"] for r in collector.seen[2:]] == [f"Bearer {rotated}"]
            text = logs(cluster)
            assert "slow down" in text and "too old for ****" in text
            assert token not in text and rotated not in text


@pytest.mark.parametrize("scheme", ["http", "grpc"])
def test_standard_variables_with_mutual_tls(scheme, tmp_path):
    subprocess.run([ROOT / "tests/unit/rpc/make-certs", tmp_path], check=True)
    with Collector(scheme, path="/custom", tls=tmp_path) as collector, traced(
        agents=1,
        ENDPOINT="invalid, but overridden",
        TRACES_ENDPOINT=f"https://localhost:{collector.port}" + "/custom" * (scheme == "http"),
        PROTOCOL="grpc" if scheme == "grpc" else "http/protobuf",
        HEADERS="X-Team=red%20sea,x-key=hunter2",
        COMPRESSION="gzip",
        TIMEOUT="soon",
        CERTIFICATE=tmp_path / "ca.pem",
        CLIENT_CERTIFICATE=tmp_path / "agent.pem",
        CLIENT_KEY=tmp_path / "agent.key",
    ) as cluster:
        out = cluster.nl("run", "a1", "--", "env").stdout
        assert "hunter2" not in out
        trace, span = out.split("TRACEPARENT=")[1].split("-")[1:3]
        (attempt,) = wait_for("the node's span", lambda: collector.of(trace, "attempt"))
        (process,) = wait_for("the agent's span", lambda: collector.of(trace, "process"))
        assert process.parent == attempt.id == span
        for request in collector.seen:
            assert request.headers["x-team"] == "red sea" and request.headers["x-key"] == "hunter2"
            assert scheme == "grpc" or request.headers["content-encoding"] == "gzip"
        assert "OTEL_EXPORTER_OTLP_TIMEOUT" in logs(cluster) and "hunter2" not in logs(cluster)
        maps = pathlib.Path(f"/proc/{cluster.agent('a1')['pid']}/maps").read_text()
        assert ("libcurl" in maps) == (scheme == "http")


@pytest.mark.parametrize("scheme", ["http", "grpc"])
def test_an_untrusted_collector_gets_no_request(scheme, tmp_path):
    subprocess.run([ROOT / "tests/unit/rpc/make-certs", tmp_path], check=True)
    with Collector(scheme, tls=tmp_path) as collector, traced(
        sets=[f"trace-endpoint={scheme}s://localhost:{collector.port}"],
        CERTIFICATE=tmp_path / "other.pem",
        CLIENT_CERTIFICATE=tmp_path / "agent.pem",
        CLIENT_KEY=tmp_path / "agent.key",
    ) as cluster:
        add_idle_agent(cluster)
        submit(cluster)
        wait_for("the failure is logged", lambda: "trying again" in logs(cluster))
        assert collector.requests == 0


def test_redirects_stay_on_the_collector():
    with Collector() as collector, Collector() as other:
        collector.answers = [(308, {"Location": "/v1/traces"}), (200, {}),
                             (307, {"Location": f"{other.endpoint}/v1/traces"})]
        with traced(ENDPOINT=collector.endpoint, HEADERS="x-key=hunter2") as cluster:
            add_idle_agent(cluster)
            trace = submit(cluster)
            wait_for("the redirected request", lambda: collector.of(trace))
            submit(cluster)
            wait_for("the refusal", lambda: spans(cluster, "dropped") > 0)
            assert other.requests == 0 and "redirects to" in logs(cluster)


def test_a_full_queue_is_sent_in_small_requests():
    with Collector("grpc") as collector:
        collector.hang.clear()
        with traced(sets=[f"trace-endpoint={collector.endpoint}"], TIMEOUT=0) as cluster:

            def fill():
                cluster.nl("bench", "submit", "--clients", 64, "--duration", 1, "--warmup", 0)
                return spans(cluster, "dropped")

            wait_for("a full queue", fill, seconds=120)
            assert "the span queue is full" in logs(cluster)
            collector.hang.set()
            wait_for("the whole queue", lambda: sum(r.size for r in collector.seen) > 4 << 20)
            wait_for("a count", lambda: spans(cluster, "exported") == len(collector.spans) > 10000)
            assert max(r.size for r in collector.seen) <= 1 << 20
            assert "were dropped" not in logs(cluster)


NO_LIBCURL = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <string.h>
void *dlopen(const char *name, int flags) {
    void *(*next)(const char *, int) = dlsym(RTLD_NEXT, "dlopen");
    return name != NULL && strstr(name, "libcurl") ? NULL : next(name, flags);
}
"""


def test_an_agent_works_without_libcurl(tmp_path):
    with Collector() as collector:
        cluster = traced(agents=1, ENDPOINT=collector.endpoint)
        cluster.env |= preload(tmp_path, NO_LIBCURL)
        with cluster:
            assert cluster.nl("run", "a1", "--", "true").returncode == 0
            wait_for("a warning of the node and of the agent",
                     lambda: logs(cluster).count("libcurl.so.4 could not be loaded") == 2)
            assert cluster.nl("run", "a1", "--", "true").returncode == 0
