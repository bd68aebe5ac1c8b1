"""A separate certificate for browsers: who receives it, renewal, validation and expiry."""

import datetime
import ipaddress
import os
import pathlib
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness import BIN, SLOW, Cluster, wait_for
from http_client import Api
from newcomer import ok

NAME, PEM = "n1.web.example", serialization.Encoding.PEM
USAGE = x509.oid.ExtendedKeyUsageOID


def install(folder: pathlib.Path, names: tuple[str, ...] = ("*.web.example",),
            days: tuple[int, int] = (-1, 89), usage: Any = USAGE.SERVER_AUTH,
            with_key: bool = True) -> Any:
    """Writes web.pem and web.key, and returns the certificate."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    subject = x509.Name([x509.NameAttribute(x509.oid.NameOID.COMMON_NAME, NAME)])
    start, end = (now + datetime.timedelta(days=n) for n in days)
    builder = x509.CertificateBuilder(
        subject, subject, key.public_key(), x509.random_serial_number()
    ).not_valid_before(start).not_valid_after(end)
    builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), False)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(
            [x509.IPAddress(ipaddress.ip_address(n)) if n[0].isdigit() else x509.DNSName(n)
             for n in names]), False)
    cert = builder.sign(key, hashes.SHA256())
    (folder / "web.pem").write_bytes(cert.public_bytes(PEM))
    if with_key:
        (folder / "web.key").touch(0o600)
        (folder / "web.key").write_bytes(key.private_bytes(
            PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return cert


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("web")


@pytest.fixture(scope="module")
def cluster(folder: pathlib.Path) -> Iterator[Cluster]:
    install(folder)
    sets = [f"http-tls-cert-file={folder}/web.pem", f"http-tls-key-file={folder}/web.key",
            f"http-advertise-host={NAME}"]
    with Cluster(nodes=1, agents=0, sets=sets) as made:
        yield made


def wait_for_metric(cluster: Cluster, expiry: int) -> None:
    """A node reuses its metrics page for a short time."""
    line = f'{{certificate="browser"}} {expiry}\n'
    wait_for(line, lambda: line in Api(cluster, "n1").get("/metrics").body.decode())


def presented(cluster: Cluster, name: str | None, port: str = "http") -> Any:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["http/1.1" if port == "http" else "h2"])
    address = cluster.node("n1")["http"] if port == "http" else cluster.addr("n1")
    host, number = address.rsplit(":", 1)
    with socket.create_connection((host, int(number)), 20 * SLOW) as plain:
        with context.wrap_socket(plain, server_hostname=name) as tls:
            return x509.load_der_x509_certificate(tls.getpeercert(True) or b"")


def test_only_its_names_receive_it(cluster: Cluster, folder: pathlib.Path) -> None:
    web, own = install(folder), presented(cluster, None, "grpc")
    assert presented(cluster, NAME) == presented(cluster, "N2.web.example") == web != own
    for name in (None, "nodelink", "web.example", "a.b.web.example"):
        assert presented(cluster, name) == own, name
    assert presented(cluster, NAME, "grpc") == own
    assert ok(cluster.nl("ui", "--print")).startswith(f"https://{NAME}:")
    by_address = install(folder, (Api(cluster, "n1").host,))
    assert (presented(cluster, None), presented(cluster, NAME)) == (by_address, own)


def test_an_unusable_renewal_keeps_the_old_one(cluster: Cluster, folder: pathlib.Path) -> None:
    good = install(folder)
    assert presented(cluster, NAME) == good
    for flaw in ({"with_key": False}, {"names": ()}, {"usage": USAGE.CLIENT_AUTH}):
        install(folder, **flaw)
        assert presented(cluster, NAME) == good, flaw
        wait_for_metric(cluster, 0)
    wait_for("the error", lambda: "does not belong to the private key" in cluster.logs(1000))
    assert install(folder) == presented(cluster, NAME)


def test_expiry_is_reported_when_renewal_is_overdue(cluster: Cluster, folder: pathlib.Path) -> None:
    def warns() -> bool:
        return "browser certificate expires" in cluster.nl("status").stdout

    for days, overdue in (((-80, 10), True), ((-65, 25), False)):
        end = install(folder, days=days).not_valid_after.replace(tzinfo=datetime.UTC)
        os.kill(cluster.node("n1")["pid"], signal.SIGHUP)
        wait_for("the status", lambda: warns() == overdue)
        assert ("replace its http-tls-cert-file" in cluster.nl("status").stdout) == overdue
        wait_for_metric(cluster, int(end.timestamp()))


@pytest.mark.parametrize("flaw, change, code, text", [
    ({}, {}, 0, ""),
    ({"days": (-9, -1)}, {}, 0, "web.pem expired on"),
    ({"names": ("other.example",)}, {}, 0, f"is not valid for https://{NAME}"),
    ({"names": ("other.example",)}, {"http-public-url": "https://other.example/x"}, 0, ""),
    ({"names": ()}, {}, 2, "has no subject alternative name"),
    ({"usage": USAGE.CLIENT_AUTH}, {}, 2, "is not valid for a TLS server"),
    ({}, {"http-tls-key-file": "/no.key"}, 2, "http-tls-key-file: /no.key does not"),
    ({}, {"http-tls-key-file": None}, 2, "set both"),
    ({}, {"http-listen": None}, 2, "requires http-listen"),
    ({}, {"http-advertise-host": NAME + ":443"}, 2, "omit the scheme and the port"),
])
def test_validate(cluster: Cluster, tmp_path: pathlib.Path, flaw: Any, change: Any, code: int,
                  text: str) -> None:
    install(tmp_path, **flaw)
    change = {"http-tls-cert-file": tmp_path / "web.pem",
              "http-tls-key-file": tmp_path / "web.key", **change}
    conf = (pathlib.Path(cluster.node("n1")["dir"]) / "nodelinkd.conf").read_text()
    lines = [line for line in conf.splitlines() if line.split("=")[0].strip() not in change]
    lines += [f"{key} = {value}" for key, value in change.items() if value]
    (tmp_path / "conf").write_text("\n".join(lines) + "\n")
    done = subprocess.run([BIN / "nodelinkd", "validate", tmp_path / "conf"], capture_output=True,
                          text=True, timeout=60 * SLOW)
    assert done.returncode == code and text in done.stderr, done.stderr
    assert text or not done.stderr


def test_a_backup_records_the_certificate_for_the_restore_to_report(cluster, tmp_path):
    assert cluster.nl("backup", tmp_path / "backup").returncode == 0
    assert b"http-tls-cert-file = " in (tmp_path / "backup").read_bytes()
