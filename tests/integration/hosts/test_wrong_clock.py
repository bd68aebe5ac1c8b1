"""A host with a slow clock joins and works, and every program names a wrong clock."""

import calendar
import contextlib
import json
import os
import pathlib
import shutil
import ssl
import struct
import subprocess
import time
from collections.abc import Iterator

import pytest
from cryptography import x509
from harness import BIN, ROOT, SLOW, preload, wait_for
from joined_hosts import Host, http_status, join_token
from node_hosts import Nodes
from node_setup import run

DAY_S = 86400
SHIM = ROOT / "jepsen/clock.c"


class Clock:
    """The wall clock of the programs that get `env`. It can be set while they run."""

    def __init__(self, directory: pathlib.Path, days: float) -> None:
        self.file = directory / "offset"
        self.file.touch()
        self.shift(days)
        shim = preload(directory, "#define _GNU_SOURCE\n" + SHIM.read_text())
        self.env = {**shim, "CLOCK_FILE": str(self.file)}

    def shift(self, days: float) -> None:
        with open(self.file, "r+b") as file:
            file.write(struct.pack("q", round(days * DAY_S)))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with contextlib.closing(Nodes(tmp_path_factory.mktemp("clock"))) as cluster:
        yield cluster


@pytest.fixture
def host(nodes: Nodes, tmp_path: pathlib.Path) -> Iterator[Host]:
    made = Host(nodes, tmp_path, "web-1")
    yield made
    made.stop()
    nodes.nodelink("agent", "delete", "web-1", "--force")


def join(host: Host, token: str, clock: Clock) -> subprocess.CompletedProcess[str]:
    return run("nodelink-agent", *host.command(token), env={**os.environ, **clock.env})


def start(host: Host, clock: Clock) -> None:
    command = [BIN / "nodelink-agent", "--config", host.conf, "--supervisor-idle-exit", "1s"]
    with open(host.root / "log", "a") as log:
        host.agent = subprocess.Popen(
            [*command, "--backoff-cap", "1s"],
            stdout=log,
            stderr=log,
            env={**os.environ, **clock.env},
        )


def run_a_command(nodes: Nodes) -> None:
    assert nodes.ok("run", "web-1", "--wait-for-agent", f"{30 * SLOW}s", "--", "echo in") == "in\n"


def wait_logged(host: Host, text: str) -> None:
    wait_for(f"the agent logs {text}", lambda: text in (host.root / "log").read_text())


def test_a_slow_clock_is_named_until_it_is_set(
    nodes: Nodes, host: Host, tmp_path: pathlib.Path
) -> None:
    clock = Clock(tmp_path, -3650)
    joined = join(host, join_token(nodes), clock)
    assert joined.returncode == 0, joined.stderr
    start(host, clock)
    run_a_command(nodes)
    wait_logged(host, "this host's clock is wrong")
    wait_logged(host, "3650d00h behind")

    text = nodes.ok("status")
    assert "HEALTHY" in text and "wrong clock: web-1 (3650d00h behind)" in text
    assert "This host's clock" not in text
    web = http_status(nodes, (nodes.directory / "admin.token").read_text())
    assert "web-1 (3650d00h behind)" in " ".join(web["warnings"])
    for seen in (nodes.json("status"), web):
        found = [(c["name"], round(c["offset_ms"] / 1000 / DAY_S)) for c in seen["wrong_clocks"]]
        assert found == [("web-1", -3650)]

    nodes.ok("role", "add", "db", "--verb", "view", "--label", "role=db")
    nodes.ok("user", "add", "ann", "--role", "db")
    viewer = nodes.ok("token", "create", "--user", "ann")
    assert "web-1" not in json.dumps(http_status(nodes, viewer))

    client = run("nodelink", "status", env={**nodes.env, **clock.env})
    assert client.returncode == 0 and "This host's clock is 3650d00h behind" in client.stdout

    clock.shift(0)
    wait_for("the note to disappear", lambda: nodes.json("status")["wrong_clocks"] == [])


def test_a_fast_clock_is_named_and_expired_certificates_are_refused(
    nodes: Nodes, host: Host, tmp_path: pathlib.Path
) -> None:
    clock, token = Clock(tmp_path, 1000), join_token(nodes)
    client = run("nodelink", "status", env={**nodes.env, **clock.env})
    for result, code in ((client, 3), (join(host, token, clock), 1)):
        assert result.returncode == code, result
        assert "expired on" in result.stderr and "this host's clock shows" in result.stderr

    assert host.join(token).returncode == 0
    start(host, clock)
    wait_logged(host, "this host's clock shows")
    assert nodes.json("agent", "show", "web-1")["state"] != "connected"
    clock.shift(0)
    run_a_command(nodes)


def test_renewed_and_rotated_certificates_suit_a_slow_clock(
    nodes: Nodes, host: Host, tmp_path: pathlib.Path
) -> None:
    clock, directory = Clock(tmp_path, -3650), ["--dir", nodes.directory, "--yes"]
    assert host.join(join_token(nodes)).returncode == 0

    def renew_host() -> None:
        args = ["renew", "--dir", host.conf.parent]
        renewed = run("nodelink-agent", *args, env={**os.environ, **clock.env})
        assert renewed.returncode == 0, renewed.stderr

    nodes.ok("cert", "renew", *directory)
    renew_host()
    assert "less than a month old" in nodes.refused("cert", "rotate-ca", *directory)
    nodes.ok("cert", "rotate-ca", *directory, "--again")
    assert "the overlap lasts until" in nodes.refused("cert", "rotate-ca", *directory)
    assert "Only the new CA" in nodes.ok("cert", "rotate-ca", *directory, "--overlap", "0s")
    renew_host()  # it trusts only the old CA, so it needs the cross-signed certificate
    assert (host.conf.parent / "agent-ca.pem").read_text() == (
        nodes.directory / "ca.pem"
    ).read_text()
    start(host, clock)
    run_a_command(nodes)


def cert(nodes: Nodes, clock: Clock, *args: str) -> subprocess.CompletedProcess[str]:
    directory = ["--dir", nodes.directory, "--yes"]
    return run("nodelink", "cert", *args, *directory, env={**nodes.env, **clock.env})


def served(nodes: Nodes) -> x509.Certificate:
    host, port = nodes.address("n1").split(":")
    return x509.load_pem_x509_certificate(ssl.get_server_certificate((host, int(port))).encode())


def assert_issued_since(start: float, certificate: x509.Certificate, expires_after_s: int) -> None:
    issued = calendar.timegm(certificate.not_valid_after.timetuple()) - expires_after_s
    assert start - 5 <= issued <= time.time() + 5


@pytest.mark.parametrize("minutes", [-1000 * 24 * 60, -120, 3, 50])
def test_dates_and_the_overlap_use_the_time_of_the_cluster(
    nodes: Nodes, tmp_path: pathlib.Path, minutes: int
) -> None:
    clock, start = Clock(tmp_path, minutes * 60 / DAY_S), time.time()
    for args in (["renew"], ["rotate-ca", "--again"]):
        done = cert(nodes, clock, *args)
        assert done.returncode == 0, done.stderr
        assert ("this host's clock is" in done.stderr) == (abs(minutes) >= 5)
        assert_issued_since(start, served(nodes), 730 * DAY_S - 3600)
    ca = x509.load_pem_x509_certificate((nodes.directory / "ca.pem").read_bytes())
    assert_issued_since(start, ca, 3650 * DAY_S)
    clock.shift(0)
    assert "the overlap lasts until" in cert(nodes, clock, "rotate-ca").stderr
    assert json.loads(cert(nodes, clock, "rotate-ca", "-o", "json").stderr)["outcome"] == "failed"
    assert "Only the new CA" in cert(nodes, clock, "rotate-ca", "--overlap", "0s").stdout


def test_a_fast_clock_sets_no_dates_but_can_drop_the_old_ca(
    nodes: Nodes, tmp_path: pathlib.Path
) -> None:
    clock, before = Clock(tmp_path, 1), served(nodes)
    for args in (["renew"], ["rotate-ca", "--again"]):
        refused = cert(nodes, clock, *args)
        assert refused.returncode == 1 and "more than an hour ahead" in refused.stderr, refused
    assert served(nodes) == before and not list(nodes.directory.glob("ca-*"))

    nodes.ok("cert", "rotate-ca", "--dir", nodes.directory, "--yes", "--again")
    moved = served(nodes)
    assert "the overlap lasts until" in cert(nodes, clock, "rotate-ca").stderr
    dropped = cert(nodes, clock, "rotate-ca", "--overlap", "0s")
    assert "Only the new CA" in dropped.stdout and "this host's clock is" in dropped.stderr
    assert served(nodes).not_valid_after == moved.not_valid_after


def test_an_old_copy_of_the_directory_cannot_undo_a_rotation(
    nodes: Nodes, tmp_path: pathlib.Path
) -> None:
    copy = shutil.copytree(nodes.directory, tmp_path / "copy")
    for step in (["--again"], ["--overlap", "0s"]):
        nodes.ok("cert", "rotate-ca", "--dir", nodes.directory, "--yes", *step)
        before = served(nodes)
        for args in (["renew"], ["rotate-ca", "--again"]):
            assert "is outdated" in nodes.refused("cert", *args, "--dir", copy, "--yes")
        assert served(nodes) == before and not list(copy.glob("ca-*"))
        nodes.ok("cert", "renew", "--dir", nodes.directory, "--yes")


def test_status_advises_a_rotation_when_the_ca_is_about_to_expire(tmp_path: pathlib.Path) -> None:
    """The node's certificates expire in the same second as the CA."""
    directory = tmp_path / "prod"
    made = run("nodelink", "cert", "init", directory, "--days", "20")
    assert made.returncode == 0, made.stderr
    with contextlib.closing(Nodes(tmp_path)) as cluster:
        text = cluster.ok("status")
        assert "nodelink cert rotate-ca" in text and "cert renew" not in text
        for step in (["--again"], ["--overlap", "0s"]):
            cluster.ok("cert", "rotate-ca", "--dir", directory, "--yes", *step)
        wait_for("the note to disappear", lambda: "expires" not in cluster.ok("status"))
