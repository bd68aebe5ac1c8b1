"""Certificates are parsed and written outside the loop of a node."""

import concurrent.futures
import datetime
import os
import pathlib
import signal
import sys
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from harness import Cluster, adopted, preload, stubs, wait_for
from loop_probe import LoopProbe

MANY = 100
# Parsing MANY certificates just once takes more library calls than this.
CALLS_MAX = 60_000

# A write to the certificate store waits while the file STORE.wait exists, and announces that with
# STORE.waiting. It fails if STORE.full exists.
SLOW_STORE = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    char *end = readlink(link, path, sizeof path - 16) > 0 ? strstr(path, ".tls/") : NULL;
    if (end != NULL) {
        while (strcpy(end, ".wait"), access(path, F_OK) == 0) {
            strcpy(end, ".waiting");
            close(open(path, O_CREAT | O_WRONLY, 0600));
            usleep(10000);
        }
        if (strcpy(end, ".full"), access(path, F_OK) == 0) {
            errno = ENOSPC;
            return -1;
        }
    }
    return syscall(SYS_fsync, fd);
}
"""


def sign(subject: x509.Name, issuer: x509.Name, key: Any, signer: Any,
         extensions: list[tuple[Any, bool]]) -> str:
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(
        issuer, subject, key, x509.random_serial_number()).not_valid_before(
            now - day).not_valid_after(now + 90 * day)
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(signer, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


def other_cas() -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.Name.from_rfc4514_string(f"CN=CA {i}") for i in range(MANY)]
    is_ca = [(x509.BasicConstraints(True, None), True)]
    return "".join(sign(name, name, key.public_key(), key, is_ca) for name in names)


def series(cluster: Cluster, length: int = MANY) -> str:
    """Returns new certificates for the key of n1, followed by the CA."""
    old = x509.load_pem_x509_certificate((cluster.dir / "n1/node.pem").read_bytes())
    ca_key = load_pem_private_key((cluster.dir / "ca.key").read_bytes(), None)
    extensions = [(e.value, e.critical) for e in old.extensions]
    certs = [sign(old.subject, old.issuer, old.public_key(), ca_key, extensions)
             for _ in range(length)]
    return "".join(certs) + (cluster.dir / "ca.pem").read_text()


def certify(cluster: Cluster, **files: str) -> Any:
    return cluster.control("n1").Certify(stubs()["control"].CertifyRequest(**files), timeout=60)


def count_logged(cluster: Cluster, text: str) -> int:
    return int((cluster.dir / "n1/nodelinkd.log").read_text().count(text))


def hang_up(cluster: Cluster) -> None:
    seen = count_logged(cluster, "configuration reloaded")
    os.kill(cluster.node("n1")["pid"], signal.SIGHUP)
    wait_for("the signal", lambda: count_logged(cluster, "configuration reloaded") > seen)


def reload(cluster: Cluster) -> None:
    seen = count_logged(cluster, "TLS files reloaded")
    hang_up(cluster)
    wait_for("the reload", lambda: count_logged(cluster, "TLS files reloaded") > seen)


def replace(file: pathlib.Path, text: str) -> None:
    file.with_suffix(".new").write_text(text)
    file.with_suffix(".new").rename(file)


def ask_status(cluster: Cluster) -> Any:
    return cluster.control("n1").GetStatus(stubs()["control"].GetStatusRequest())


# ---- the work on the loop


@pytest.fixture
def probe() -> Iterator[LoopProbe]:
    cluster = Cluster(nodes=1, agents=0)
    made = LoopProbe(cluster)
    with cluster:
        yield made


def test_installing_and_reloading(probe: LoopProbe) -> None:
    cluster, ca_file = probe.cluster, probe.cluster.dir / "n1/ca.pem"
    cas = ca_file.read_text() + other_cas()
    with probe.measure() as reloading:
        replace(ca_file, cas)
        reload(cluster)
    with probe.measure() as installing:
        renewed = series(cluster)
        assert certify(cluster, certificate=renewed, ca=cas).certificate == renewed
        assert cluster.control("n1").GetMetrics(stubs()["control"].GetMetricsRequest())
    assert max(reloading.longest, installing.longest) < CALLS_MAX


def test_noticing_a_changed_file(probe: LoopProbe) -> None:
    cluster, ca_file = probe.cluster, probe.cluster.dir / "n1/ca.pem"
    own, others = ca_file.read_text(), other_cas()
    with probe.measure() as work:
        replace(ca_file, others)
        wait_for("the rejection", lambda: ask_status(cluster).tls_rejected)
        replace(ca_file, own + others)
        wait_for("the new file", lambda: not ask_status(cluster).tls_rejected)
    assert work.longest < CALLS_MAX


def test_checking_a_new_node(probe: LoopProbe) -> None:
    messages = stubs()["control"]
    request = messages.ChangeNodeRequest(
        verb=messages.ChangeNodeRequest.MOVE, node="n1", dry_run=True, raft_address="127.0.0.9:1",
        certificate=series(probe.cluster))
    with probe.measure() as work, pytest.raises(grpc.RpcError, match="would reject n1"):
        probe.cluster.control("n1").ChangeNode(request)
    assert work.longest < CALLS_MAX


def test_connecting_to_the_other_nodes() -> None:
    cluster = Cluster(agents=0)
    probe = LoopProbe(cluster)
    with cluster:
        ca_file = cluster.dir / "n1/ca.pem"
        cluster.kill("n2")
        replace(ca_file, ca_file.read_text() + other_cas())
        reload(cluster)
        meter = os.open(probe.dir / str(cluster.node("n1")["pid"]), os.O_RDWR)
        os.pwrite(meter, bytes(8), 0)  # measure() would need all nodes
        cluster.start("n2")
        cluster.wait_healthy()
        longest = int.from_bytes(os.pread(meter, 8, 0), sys.byteorder)
        os.close(meter)
    assert longest < CALLS_MAX


# ---- a slow or full disk


@pytest.fixture
def slow(tmp_path: pathlib.Path) -> Iterator[Cluster]:
    cluster = Cluster(nodes=1, agents=0)
    cluster.env |= preload(tmp_path, SLOW_STORE)
    with adopted(), cluster:
        yield cluster


def start_blocked_install(cluster: Cluster, certificate: str) -> concurrent.futures.Future[Any]:
    (cluster.dir / "n1/data.wait").touch()
    request = stubs()["control"].CertifyRequest(certificate=certificate)
    future: concurrent.futures.Future[Any] = cluster.control("n1").ask("Certify", request, 60)
    wait_for("the write", (cluster.dir / "n1/data.waiting").exists)
    return future


def test_installs_and_reloads_wait_for_each_other(slow: Cluster) -> None:
    first, second = series(slow, 2), series(slow, 2)
    calls = [start_blocked_install(slow, first)]
    for certificate in (second, other_cas()):
        request = stubs()["control"].CertifyRequest(certificate=certificate)
        calls.append(slow.control("n1").ask("Certify", request, 60))
    hang_up(slow)
    assert slow.nl("status").returncode == 0, "the node serves new connections meanwhile"
    assert not any(call.done() for call in calls)
    (slow.dir / "n1/data.wait").unlink()
    assert [call.result().certificate for call in calls[:2]] == [first, second]
    assert "rejected the new certificates" in str(calls[2].exception())
    wait_for("the reload", lambda: count_logged(slow, "TLS files reloaded"))
    assert certify(slow).certificate == second


def test_a_full_disk_keeps_the_old_certificates(slow: Cluster) -> None:
    old, new = certify(slow, certificate=series(slow, 2)).certificate, series(slow, 2)
    (slow.dir / "n1/data.full").touch()
    with pytest.raises(grpc.RpcError, match="the disk is full"):
        certify(slow, certificate=new)
    assert certify(slow).certificate == old
    (slow.dir / "n1/data.full").unlink()
    assert certify(slow, certificate=new).certificate == new


def test_a_stopping_node_finishes_its_install(slow: Cluster) -> None:
    new = series(slow, 2)
    call = start_blocked_install(slow, new)
    hang_up(slow)
    slow.terminate("n1")
    assert call.exception() is not None
    (slow.dir / "n1/data.wait").unlink()
    assert slow.exit_code("n1") == 0
    slow.start("n1")
    slow.wait_healthy()
    assert certify(slow).certificate == new
