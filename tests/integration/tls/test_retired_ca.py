"""A leaked CA key is replaced from every state of a rotation, and a retired CA stays retired."""

import contextlib
import datetime
import http.client
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
from collections.abc import Callable, Iterator

import pytest
from certified_cluster import Certified, cluster_in
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from harness import SLOW, wait_for
from host_certificates import runs_a_task
from joined_hosts import Host
from node_setup import HOSTS, run, set_up
from node_setup import settings  # noqa: F401


@pytest.fixture
def cluster(tmp_path: pathlib.Path) -> Iterator[Certified]:
    with cluster_in(tmp_path) as nodes:
        yield nodes


def rotate(cluster: Certified, *flags: object, code: int = 0) -> str:
    done = cluster.cert("rotate-ca", "--dir", cluster.directory, *flags)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def first_step(cluster: Certified) -> None:
    assert "Both CAs are trusted" in rotate(cluster, "--again")
    cluster.issue_admin("--replace")


def second_step(cluster: Certified) -> None:
    assert "Only the new CA is trusted" in rotate(cluster, "--overlap", "0s")


def restart(cluster: Certified, name: str) -> None:
    if name in cluster.running:
        cluster.kill(name)
    cluster.launch(name)


def copy_ca(cluster: Certified, name: str) -> pathlib.Path:
    """Copies the cluster directory, and issues a client certificate from the copy."""
    copy = cluster.directory.with_name(name)
    copy.mkdir()
    for file in (*cluster.directory.glob("ca*"), *cluster.directory.glob("*.node")):
        shutil.copy(file, copy)
    ca = ["--ca", copy / "ca.pem", "--ca-key", copy / "ca.key"]
    made = run("nodelink", "cert", "issue", "holder", "--dir", copy, *ca)
    assert made.returncode == 0, made.stderr
    return copy


def grpc_accepts(cluster: Certified, name: str, copy: pathlib.Path) -> bool:
    """Whether a client with the CA and the certificate in `copy` can call the node."""
    env = {"NODELINK_ADDR": cluster.address(name), "NODELINK_CACERT": f"{copy}/ca.pem",
           "NODELINK_CLIENT_CERT": f"{copy}/holder.pem",
           "NODELINK_CLIENT_KEY": f"{copy}/holder.key"}
    # The client retries a refused call until its timeout.
    flags = ["--token-file", cluster.directory / "admin.token", "--timeout", f"{300 * SLOW:.0f}ms"]

    def answer() -> subprocess.CompletedProcess | None:
        done = run("nodelink", *flags, "whoami", env={**os.environ, **env})
        return done if done.returncode == 0 or "certificate" in done.stderr else None

    return wait_for("an answer", answer).returncode == 0


def http_accepts(cluster: Certified, name: str, copy: pathlib.Path) -> bool:
    tls = ssl.create_default_context(cafile=copy / "ca.pem")
    tls.load_cert_chain(copy / "holder.pem", copy / "holder.key")
    connection = http.client.HTTPSConnection(
        HOSTS[name], cluster.ports[7002], timeout=30 * SLOW, context=tls)
    with contextlib.closing(connection):
        connection.request("GET", "/healthz")
        response = connection.getresponse()
        assert response.status == 200 or b"certificate" in response.read()
        return response.status == 200


def trusted_by(cluster: Certified, copy: pathlib.Path) -> set[str]:
    """Returns the running nodes that accept the client certificate in `copy` on any port."""
    return {name for name in cluster.running
            if http_accepts(cluster, name, copy) | grpc_accepts(cluster, name, copy)}


# ---- the procedure for a leaked key


@contextlib.contextmanager
def refusing_certificates(cluster: Certified, *names: str) -> Iterator[None]:
    """A file in place of its store keeps a node from installing certificates."""
    stores = [cluster.directory / name / "data.tls" for name in names]
    for store in stores:
        store.touch(exist_ok=False)
    yield
    for store in stores:
        store.unlink()


def no_node_updated(cluster: Certified) -> None:
    with refusing_certificates(cluster, *HOSTS):
        rotate(cluster, "--again", code=1)


def some_nodes_updated(cluster: Certified) -> None:
    with refusing_certificates(cluster, "n2"):
        rotate(cluster, "--again", code=1)


def node_down_in_first_step(cluster: Certified) -> None:
    cluster.kill("n3")
    rotate(cluster, "--again", code=1)


def node_down_in_second_step(cluster: Certified) -> None:
    first_step(cluster)
    cluster.kill("n3")
    rotate(cluster, "--overlap", "0s", code=1)


def second_step_partly_done(cluster: Certified) -> None:
    node_down_in_second_step(cluster)
    restart(cluster, "n3")
    cluster.healthy()


def directory_from_between_the_steps(cluster: Certified) -> None:
    first_step(cluster)
    between = copy_ca(cluster, "between")
    second_step(cluster)
    for file in between.glob("ca*"):
        shutil.copy(file, cluster.directory)


def interrupt_renames(cluster: Certified, renamed: list[str]) -> None:
    """Returns the directory to the moment at which only the files `renamed` were in place."""
    for ending in {"key", "pem"} - set(renamed):
        (cluster.directory / f"ca.{ending}").rename(cluster.directory / f"ca-new.{ending}")
        shutil.copy(cluster.directory / f"ca-old.{ending}", cluster.directory / f"ca.{ending}")


def before_the_old_ca_is_saved(cluster: Certified) -> None:
    interrupt_renames(cluster, [])
    (cluster.directory / "ca-old.pem").unlink()


def next_key_half_written(cluster: Certified) -> None:
    """A second `--again` was killed after its first file."""
    shutil.copy(cluster.directory / "admin.key", cluster.directory / "ca-new.key")


Step = Callable[[Certified], object]
# The steps that lead to each state. The keys leak at the start and after each cluster command.
STATES: dict[str, tuple[Step, Step | None]] = {
    "no-rotation": (lambda _: None, None),
    "new-files-written": (no_node_updated, before_the_old_ca_is_saved),
    "old-ca-saved": (no_node_updated, lambda c: interrupt_renames(c, [])),
    "only-key-renamed": (no_node_updated, lambda c: interrupt_renames(c, ["key"])),
    "no-node-updated": (no_node_updated, None),
    "some-nodes-updated": (some_nodes_updated, None),
    "node-down-in-first-step": (node_down_in_first_step, None),
    "first-step-complete": (first_step, None),
    "second-replacement-interrupted": (first_step, next_key_half_written),
    "node-down-in-second-step": (node_down_in_second_step, None),
    "second-step-partly-done": (second_step_partly_done, None),
    "directory-from-between-the-steps": (directory_from_between_the_steps, None),
}


@pytest.mark.parametrize("reach,interrupt", STATES.values(), ids=STATES)
def test_a_leaked_key_ends_untrusted(
    cluster: Certified, reach: Step, interrupt: Step | None
) -> None:
    """Both the old and the new key have leaked. The procedure fails while a node is down."""
    old = copy_ca(cluster, "old")
    reach(cluster)
    new = copy_ca(cluster, "new")
    assert trusted_by(cluster, new) == set(cluster.running)
    if interrupt is not None:
        interrupt(cluster)
    if "n3" not in cluster.running:
        for flags in (["--again"], ["--overlap", "0s"]):
            assert "n3 has no new certificates" in rotate(cluster, *flags, code=1)
        restart(cluster, "n3")
        cluster.healthy()
    first_step(cluster)
    second_step(cluster)
    assert trusted_by(cluster, old) == trusted_by(cluster, new) == set()
    assert not list(cluster.directory.glob("ca-*"))
    cluster.healthy()


def test_the_procedure_fails_with_an_outdated_directory(cluster: Certified) -> None:
    def assert_refused(outdated: pathlib.Path) -> None:
        for flags in (["--again"], ["--overlap", "0s"]):
            done = cluster.cert("rotate-ca", "--dir", outdated, *flags)
            assert done.returncode == 1 and "is outdated" in done.stderr, done

    before = copy_ca(cluster, "before")
    first_step(cluster)
    assert_refused(before)
    between = copy_ca(cluster, "between")
    for step in first_step, second_step:
        step(cluster)
        assert_refused(before)
        assert_refused(between)


def test_the_second_step_includes_a_node_that_fell_behind(cluster: Certified) -> None:
    old = copy_ca(cluster, "old")
    first_step(cluster)
    shutil.rmtree(cluster.directory / "n2/data.tls")
    second_step(cluster)
    assert trusted_by(cluster, old) == set()


def test_repeating_the_first_step_locks_nobody_out(
    cluster: Certified, tmp_path: pathlib.Path
) -> None:
    """A client and an offline host keep their first CA and their first certificate."""
    host = Host(cluster, tmp_path, "web-1")
    assert host.join(cluster.token()).returncode == 0
    old = copy_ca(cluster, "old")
    for _ in range(4):
        assert "Both CAs are trusted" in rotate(cluster, "--again")
    assert "finish the rotation with --overlap 0s" in rotate(cluster, "--again", code=1)
    assert trusted_by(cluster, old) == set(HOSTS)
    assert grpc_accepts(cluster, "n1", old)
    cluster.issue_admin("--replace")
    finished = rotate(cluster, "--again", "--overlap", "0s")
    assert "Only the new CA is trusted" in finished and "ca.key was not replaced" in finished
    assert trusted_by(cluster, old) == set()
    host.start()
    try:
        wait_for("the agent", lambda: runs_a_task(cluster, host.name), 60)
    finally:
        host.stop()


def test_an_early_second_step_fails(cluster: Certified) -> None:
    first_step(cluster)
    for flags in ([], ["--no-warn", "early-rotation"]):
        assert "the old CA was not removed" in rotate(cluster, *flags, code=1)
    assert json.loads(rotate(cluster, "-o", "json", code=1))["outcome"] == "failed"
    assert "Only the new CA is trusted" in rotate(cluster, "--strict", "--overlap", "0s")


# ---- a retired CA stays retired


def reissued(copy: pathlib.Path) -> str:
    """Returns another certificate for the key and name of the CA in `copy`."""
    ca = x509.load_pem_x509_certificate((copy / "ca.pem").read_bytes())
    key = load_pem_private_key((copy / "ca.key").read_bytes(), None)
    builder = x509.CertificateBuilder(
        ca.issuer, ca.subject, ca.public_key(), x509.random_serial_number(),
        datetime.datetime(2020, 1, 1), datetime.datetime(2090, 1, 1))
    for extension in ca.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


def reload(cluster: Certified, name: str) -> str:
    log = cluster.directory / f"{name}.log"
    start = len(log.read_text())
    cluster.running[name].send_signal(signal.SIGHUP)
    wait_for("the reload", lambda: "TLS files" in log.read_text()[start:])
    return log.read_text()[start:]


def test_no_ca_file_brings_a_retired_ca_back(cluster: Certified, tmp_path: pathlib.Path) -> None:
    retired = []
    for name in "first", "second":
        retired.append(copy_ca(cluster, name))
        first_step(cluster)
        second_step(cluster)
    current = copy_ca(cluster, "current")
    assert run("nodelink", "cert", "init", tmp_path / "other").returncode == 0
    first, second, new, other = (
        (d / "ca.pem").read_text() for d in (*retired, current, tmp_path / "other"))
    etc = cluster.directory / "n2/etc"

    def check() -> None:
        cluster.healthy()
        for accepts in http_accepts, grpc_accepts:
            assert [ca for ca in (*retired, current) if accepts(cluster, "n2", ca)] == [current]

    for text in (first + "# edited\n", second, new + first, reissued(retired[0]) + new,
                 first + second + other):
        (etc / "ca.pem").write_text(text)
        assert "TLS files reloaded" in reload(cluster, "n2")
        check()
    listed = {ca["name"] for ca in cluster.certificates()["n2: CA"]}
    assert listed == {"CN = prod CA 3", "CN = nodelink CA"}
    restart(cluster, "n2")
    check()

    (etc / "elsewhere.pem").write_text(first)
    conf = etc / "nodelinkd.conf"
    conf.write_text(conf.read_text().replace("/ca.pem", "/elsewhere.pem"))
    restart(cluster, "n2")
    check()
    assert cluster.cert("renew", "--dir", cluster.directory).returncode == 0
    check()


def test_a_node_with_a_retired_certificate_names_the_cause(cluster: Certified) -> None:
    old = copy_ca(cluster, "old")
    first_step(cluster)
    second_step(cluster)
    node, cause = cluster.directory / "n2", "was issued by a CA that the cluster has retired"
    for file in node.glob("etc/*.pem"):
        file.write_text(file.read_text() + "# restored\n")
    logged = reload(cluster, "n2")
    assert "TLS files not reloaded" in logged and cause in logged and "touch -d" in logged, logged
    assert cause in cluster.nodelink("status").stdout
    assert trusted_by(cluster, old) == set()

    # Without the store, only the data directory knows about the rotation.
    cluster.kill("n2")
    shutil.rmtree(node / "data.tls")
    checked = run("nodelinkd", "validate", node / "etc/nodelinkd.conf")
    assert checked.returncode == 2 and cause in checked.stderr, checked
    log = cluster.directory / "n2.log"
    log.unlink()
    cluster.launch("n2")
    wait_for("the warning", lambda: cause in log.read_text())
    assert trusted_by(cluster, old) == set()

    ca = ["--ca", cluster.directory / "ca.pem", "--ca-key", cluster.directory / "ca.key"]
    made = run("nodelink", "cert", "issue", "node", HOSTS["n2"], "--dir", node / "etc", *ca,
               "--replace")
    assert made.returncode == 0, made.stderr
    reload(cluster, "n2")
    wait_for("n2", lambda: "n2: node" in cluster.certificates())
    assert trusted_by(cluster, old) == set()


def test_rejoin_after_a_rotation_names_the_next_step(cluster: Certified) -> None:
    """The node is then replaced from a directory that still lists the old CA."""
    old = copy_ca(cluster, "old")
    first_step(cluster)
    between = copy_ca(cluster, "between")
    second_step(cluster)
    node = cluster.directory / "n2"
    cluster.kill("n2")
    for lost in "data", "data.tls":
        shutil.rmtree(node / lost)
    refused = run("nodelinkd", "rejoin", "--config", node / "etc/nodelinkd.conf", "--yes")
    assert refused.returncode == 1 and "the cluster has retired" in refused.stderr, refused
    assert not (node / "data").exists()

    advice = refused.stderr.splitlines()[-1].split()[1:]
    outdated = cluster.nodelink(*advice, "--dir", old, "--yes")
    assert outdated.returncode == 1 and "would reject n2" in outdated.stderr, outdated
    # For a short time, the other nodes still consider n2 to be running.
    replace = [*advice, "--dir", between, "--yes"]
    wait_for("the replacement", lambda: cluster.nodelink(*replace).returncode == 0)
    shutil.copy(between / "n2.node", cluster.directory)
    assert set_up(cluster.directory, "n2").returncode == 0
    (node / "etc/ca.pem").write_text((between / "ca.pem").read_text())
    cluster.launch("n2")
    cluster.healthy()
    assert trusted_by(cluster, between) == set(HOSTS)
    assert trusted_by(cluster, old) == set()


def test_a_node_that_lost_everything_rejoins_between_the_steps(cluster: Certified) -> None:
    old = copy_ca(cluster, "old")
    first_step(cluster)
    node = cluster.directory / "n2"
    cluster.kill("n2")
    for lost in "data", "data.tls":
        shutil.rmtree(node / lost)
    rejoined = run("nodelinkd", "rejoin", "--config", node / "etc/nodelinkd.conf", "--yes")
    assert rejoined.returncode == 0, rejoined.stderr
    cluster.launch("n2")
    cluster.healthy()
    second_step(cluster)
    assert trusted_by(cluster, old) == set()


def test_a_restore_leaves_out_a_retired_ca(cluster: Certified, tmp_path: pathlib.Path) -> None:
    first_step(cluster)
    between = copy_ca(cluster, "between")
    second_step(cluster)
    saved = cluster.nodelink("backup", tmp_path / "backup")
    assert saved.returncode == 0, saved.stderr
    restored = run("nodelinkd", "restore", tmp_path / "backup", "--dir", between)
    assert restored.returncode == 0, restored.stderr
    cluster.close()
    assert set_up(between, "n1").returncode == 0
    assert (between / "n1/etc/ca.pem").read_text() == (cluster.directory / "ca.pem").read_text()
