"""Each shape of a company's CA, and of its node certificates, works or is refused before anything
changes."""

import dataclasses
import ipaddress
import json
import pathlib
import shutil
import signal
from collections.abc import Callable, Iterator

import pytest
from company_ca import (CLIENT, HOST, NODES, SERVER, Certificate, Company, make_ca, make_leaf,
                        permits, usages)
from cryptography import x509
from harness import BIN, SLOW, contents_below, wait_for
from ports import free_ports


def team(*extensions: x509.ExtensionType, pathlen: int | None = None,
         root_pathlen: int | None = None, key: str = "p256") -> Certificate:
    root = make_ca("Root", pathlen=root_pathlen, key=key)
    return make_ca("Team", root, *extensions, pathlen=pathlen, key=key)


def without_chain(certificate: Certificate) -> Certificate:
    certificate.chain = certificate.pem
    return certificate


def with_key_inside(ca: Certificate) -> Certificate:
    ca.chain += ca.key_pem
    return ca


# ---- CAs whose key is given to `init` -----------------------------------------------


@dataclasses.dataclass
class Shape:
    make: Callable[[], Certificate]
    signs_cas: bool = True  # both the nodes' issuers and a rotation need one more level of CAs


LOCAL_NET = x509.IPAddress(ipaddress.ip_network("127.0.0.0/8"))
SHAPES = {
    "intermediate": Shape(team),
    "intermediate-pathlen-0": Shape(lambda: team(pathlen=0), signs_cas=False),
    "name-constraints": Shape(lambda: team(permits(x509.DNSName(HOST), LOCAL_NET))),
}
MORE_SHAPES = {
    "root": Shape(lambda: make_ca("Root")),
    "root-pathlen-0": Shape(lambda: make_ca("Root", pathlen=0), signs_cas=False),
    "root-pathlen-1": Shape(lambda: make_ca("Root", pathlen=1)),
    "intermediate-pathlen-1": Shape(lambda: team(pathlen=1)),
    "pathlen-of-the-root": Shape(lambda: team(root_pathlen=1), signs_cas=False),
    "two-intermediates": Shape(lambda: make_ca("Project", team())),
    "excluded-names": Shape(lambda: team(x509.NameConstraints(None, [x509.DNSName("nodelink")]))),
    "both-usages": Shape(lambda: team(usages(SERVER, CLIENT))),
    "rsa": Shape(lambda: team(key="rsa2048")),
    "p384": Shape(lambda: team(key="p384")),
    "ed25519": Shape(lambda: team(key="ed25519")),
    "key-in-the-certificate-file": Shape(lambda: with_key_inside(team())),
}
ORGANIZATION = x509.DirectoryName(x509.Name.from_rfc4514_string("O=Example"))
REFUSED_CAS: dict[str, tuple[Callable[[], Certificate], str]] = {
    "server-only": (lambda: team(usages(SERVER)), "not valid for clientAuth: its CA's (CN = Team)"),
    "client-only": (lambda: team(usages(CLIENT)), "not valid for serverAuth: its CA's (CN = Team)"),
    "other-names": (lambda: team(permits(x509.DNSName("example.org"))), "name constraints"),
    "other-subjects": (lambda: team(permits(ORGANIZATION)), "name constraints"),
    "beyond-pathlen": (lambda: team(root_pathlen=0), "pathlen"),
    "root-missing": (lambda: without_chain(team()), "including the root"),
    "root-expired": (lambda: make_ca("Team", make_ca("Root", days=-1)), "CN = Root, which expired"),
}


@pytest.fixture
def company(tmp_path: pathlib.Path) -> Iterator[Company]:
    c = Company(tmp_path)
    yield c
    c.close()


def issue_client_certificate(c: Company) -> None:
    c.ok("nodelink", "cert", "issue", "admin", "--ca", c.dir / "ca.pem", "--ca-key",
         c.dir / "ca.key", "--dir", c.root, "--replace")
    c.env["NODELINK_CLIENT_CERT"] = str(c.root / "admin.pem")
    c.env["NODELINK_CLIENT_KEY"] = str(c.root / "admin.key")


def join(c: Company) -> None:
    token = c.ok("nodelink", "agent", "join-token").strip()
    c.ok("nodelink-agent", "join", f"{HOST}:{c.ports['n1'] + 1}", "--token", token, "--name", "a1",
         "--dir", c.root / "a1", "--state-dir", c.root / "a1/state", "--no-start")


def assert_all_reconnect(c: Company) -> None:
    """Restarts the nodes. The host was offline, and knows only the CA from its last contact."""
    c.restart(*NODES)
    c.wait_healthy()
    renew = ["renew", "--dir", c.root / "a1", "--if-due"]
    wait_for("the host's CA", lambda: c.run("nodelink-agent", *renew).returncode in (0, 4), 60)
    c.spawn("a1", BIN / "nodelink-agent", "--config", c.root / "a1/agent.conf")
    c.ok("nodelink", "run", "a1", "--wait-for-agent", f"{30 * SLOW}s", "--", "true")
    c.stop("a1")


def certificate_files(c: Company) -> object:
    folders = [c.dir, *(c.root / name / "data.tls" for name in NODES)]
    return [{path: path.read_bytes() for path in folder.iterdir()} for folder in folders]


def rotate(c: Company) -> None:
    command = ["cert", "rotate-ca", "--dir", c.dir]
    assert "Both CAs are trusted" in c.ok("nodelink", *command)
    issue_client_certificate(c)
    assert "Only the new CA is trusted" in c.ok("nodelink", *command, "--overlap", "0s")


def replace_intermediate(c: Company, ca: Certificate) -> None:
    """`rotate-ca` changes nothing, and its advice works."""
    before = certificate_files(c)
    refused = c.run("nodelink", "cert", "rotate-ca", "--dir", c.dir)
    assert refused.returncode == 1 and "hosts would be locked out" in refused.stderr, refused
    assert "pathlen" in refused.stderr and "nodelink cert renew" in refused.stderr, refused
    assert certificate_files(c) == before
    if ca.parent is not None:
        make_ca("Next team", ca.parent, pathlen=0).save(c.dir / "ca")
        c.ok("nodelink", "cert", "renew", "--dir", c.dir)
        for pem in c.served("n1"):
            issuer = x509.load_pem_x509_certificate(pem.encode()).issuer
            assert issuer.rfc4514_string() == "CN=Next team"


def go_through_life(c: Company, shape: Shape) -> None:
    ca = shape.make()
    made = c.init(ca)
    assert made.returncode == 0, made
    assert ("will not receive certificates" in made.stderr) != shape.signs_cas, made
    secret = ca.key_pem.splitlines()[1].encode()
    assert not any(secret in content for content in contents_below(c.dir).values())
    shutil.copy(c.root / "company.key", c.dir / "ca.key")
    c.set_up()
    issue_client_certificate(c)
    for name in NODES:
        if shape.signs_cas:
            c.conf(name).write_text(c.conf(name).read_text() + "tls-client-auth = true\n")
        valid = c.run("nodelinkd", "validate", c.conf(name))
        assert (valid.returncode, valid.stderr) == (0, ""), valid
    c.restart(*NODES)
    c.wait_healthy()
    join(c)

    c.ok("nodelink", "cert", "renew", "--dir", c.dir)
    assert_all_reconnect(c)
    if shape.signs_cas:
        rotate(c)
    else:
        replace_intermediate(c, ca)
    assert_all_reconnect(c)


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_ca_shapes(company: Company, shape: Shape) -> None:
    go_through_life(company, shape)


@pytest.mark.parametrize("shape", MORE_SHAPES.values(), ids=MORE_SHAPES)
def test_more_ca_shapes(company: Company, shape: Shape) -> None:
    go_through_life(company, shape)


@pytest.mark.parametrize("lists_root", [True, False])
def test_a_rotation_retires_the_root_of_an_intermediate(company: Company, lists_root: bool) -> None:
    """The root would make the intermediate's key trusted, whether or not ca.pem lists it."""
    ca = team()
    assert company.init(ca).returncode == 0
    shutil.copy(company.root / "company.key", company.dir / "ca.key")
    company.set_up()
    company.restart(*NODES)
    company.wait_healthy()
    if not lists_root:
        (company.dir / "ca.pem").write_text(ca.pem)

    def trusted() -> set[str]:
        shown = json.loads(company.ok("nodelink", "cert", "show", "-o", "json"))
        return {cert["name"] for cert in shown if cert["file"] == "n1: CA"}

    command = ["nodelink", "cert", "rotate-ca", "--dir", company.dir]
    company.ok(*command)
    assert trusted() == {"CN = Root", "CN = Team", "CN = Team 2"}
    assert "Only the new CA is trusted" in company.ok(*command, "--overlap", "0s")
    (company.root / "n1/ca.pem").write_text(ca.chain + "# edited\n")
    company.restart("n1")
    company.wait_healthy()
    assert trusted() == {"CN = Team 2"}


@pytest.mark.parametrize("make,words", REFUSED_CAS.values(), ids=REFUSED_CAS)
def test_init_refuses(company: Company, make: Callable[[], Certificate], words: str) -> None:
    refused = company.init(make())
    assert refused.returncode == 1 and words in refused.stderr, refused
    assert sorted(p.name for p in company.root.iterdir()) == ["company.key", "company.pem"]


def test_status_warns_of_a_root_that_expires_before_its_intermediate(company: Company) -> None:
    assert company.init(make_ca("Team", make_ca("Root", days=5))).returncode == 0
    company.set_up()
    company.restart(*NODES)
    company.wait_note("CA's certificate expires")


def test_cert_issue_refuses(company: Company) -> None:
    team(usages(SERVER)).save(company.root / "ca")
    refused = company.run("nodelink", "cert", "issue", "n1", HOST, "--dir", company.root, "--ca",
                          company.root / "ca.pem", "--ca-key", company.root / "ca.key")
    assert refused.returncode == 1 and "not valid for clientAuth" in refused.stderr, refused
    assert not list(company.root.glob("n1.*"))


# ---- node certificates that the company issues itself ---------------------------------

CA = team()
BOTH = usages(SERVER, CLIENT)
LEAVES: dict[str, Callable[[], Certificate]] = {
    "both-usages": lambda: make_leaf(CA, BOTH),
    "rsa-without-usages": lambda: make_leaf(CA, key="rsa2048"),
}
REFUSED_LEAVES: dict[str, tuple[Callable[[], Certificate], str]] = {
    "server-only": (lambda: make_leaf(CA, usages(SERVER)), "not valid for clientAuth: its key"),
    "client-only": (lambda: make_leaf(CA, usages(CLIENT)), "not valid for serverAuth: its key"),
    "other-host": (lambda: make_leaf(CA, host="far.example"), f"does not name {HOST}"),
    "other-ca": (lambda: make_leaf(make_ca("Other")), "is not from the CA in"),
    "chain-missing": (lambda: without_chain(make_leaf(make_ca("Sub", CA))), "lacks an inter"),
    "expired": (lambda: make_leaf(CA, days=-1), "expired on"),
}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    c = Company(tmp_path_factory.mktemp("company"))
    try:
        assert c.init(CA).returncode == 0
        c.set_up()
        for name in NODES:
            make_leaf(CA, BOTH).save(c.root / name / "node")
        c.restart(*NODES)
        c.wait_healthy()
        yield c
    finally:
        c.close()


@pytest.fixture
def cluster(running: Company) -> Iterator[Company]:
    """Gives n1 a good certificate again after each test."""
    yield running
    make_leaf(CA, BOTH).save(running.root / "n1/node")
    assert "TLS files reloaded" in running.reload("n1")
    running.wait_healthy()


def add_node(c: Company, *flags: object) -> tuple[int, str]:
    port = free_ports(3)
    done = c.run("nodelink", "node", "add", f"n3={HOST}:{port}:{port + 1}:{port + 2}", "--dir",
                 c.dir, *flags)
    assert not (c.dir / "n3.node").exists() and "n3" not in c.ok("nodelink", "node", "list")
    return done.returncode, done.stderr


@pytest.mark.parametrize("make", LEAVES.values(), ids=LEAVES)
def test_renewal_works(cluster: Company, make: Callable[[], Certificate]) -> None:
    leaf = make()
    leaf.save(cluster.root / "n1/node")
    assert cluster.ok("nodelinkd", "validate", cluster.conf("n1")) == "OK\n"
    assert "TLS files reloaded" in cluster.reload("n1")
    assert cluster.served("n1") == {leaf.pem}
    refused = cluster.run("nodelink", "cert", "rotate-ca", "--dir", cluster.dir)
    assert refused.returncode == 1 and "ca.key does not exist" in refused.stderr, refused
    cluster.restart("n1")
    cluster.wait_healthy()


@pytest.mark.parametrize("make,words", REFUSED_LEAVES.values(), ids=REFUSED_LEAVES)
def test_renewal_is_refused(cluster: Company, make: Callable[[], Certificate], words: str) -> None:
    before, node = cluster.served("n1"), cluster.root / "n1/node"
    make().save(node)
    checked = cluster.run("nodelinkd", "validate", cluster.conf("n1"))
    assert checked.returncode == (0 if "expired" in words else 2), checked
    assert words in checked.stderr, checked
    logged = cluster.reload("n1")
    assert "TLS files not reloaded" in logged and words in logged, logged
    assert cluster.served("n1") == before
    status = cluster.wait_note("n1 rejected its new TLS files", f"{node}.pem", words)
    assert status["health"] != "healthy"
    code, error = add_node(cluster, "--cert", f"{node}.pem", "--key", f"{node}.key")
    assert code == 1 and words in error, error


def test_status_names_a_tls_failure_between_nodes(cluster: Company) -> None:
    make_leaf(CA, usages(SERVER)).save(cluster.root / "n1/node")
    cluster.restart("n2")  # n1 connects to it with the previous certificate
    wait_for("a quorum", lambda: cluster.run("nodelink", "agent", "list").returncode == 0, 60)
    cluster.restart("n1")
    cluster.wait_note("n1 uses a certificate that other nodes reject", "clientAuth")
    cluster.wait_note("n1 can't connect with TLS to n2", "it refuses this node's certificate")

    # A node whose certificate does not work anyway accepts any renewal.
    renewed = make_leaf(CA, usages(SERVER))
    renewed.save(cluster.root / "n1/node")
    assert "TLS files reloaded" in cluster.reload("n1")
    assert cluster.served("n1") == {renewed.pem}

    make_leaf(CA, BOTH).save(cluster.root / "n1/node")
    cluster.wait_healthy()
    wait_for("no notes", lambda: cluster.status().get("notes") == [], 60)


def test_status_names_other_rejected_files(cluster: Company) -> None:
    conf, issuer = cluster.conf("n1"), cluster.root / "n1/issuer"
    good = {p: p.read_text() for p in (conf, *issuer.parent.glob("issuer.*"))}
    conf.write_text(good[conf] + "no-such-key = 1\n")
    make_ca("Issuer", make_ca("Other"), usages(CLIENT)).save(issuer)
    try:
        assert "issuer not reloaded" in cluster.reload("n1")
        cluster.wait_note("n1 rejected its configuration file", "no such setting")
        cluster.wait_note("n1 has an unusable issuer", "issuer.pem", "is not from the CA")
    finally:
        for path, text in good.items():
            path.write_text(text)
    cluster.running["n1"].send_signal(signal.SIGHUP)
    wait_for("no notes", lambda: cluster.status().get("notes") == [], 60)


@pytest.mark.parametrize("settings,words", [
    (["no-such-key=1"], "no-such-key: no such setting"),
    (["election-timeout=soon"], "'soon' is not a duration"),
    (["heartbeat=1s", "election-timeout=1s"], "at least three heartbeats"),
    (["log-format=json", "log-format=text"], "given twice"),
    (["log-level=debug", "trace-endpoint=http://localhost:1", "trace-headers-file=/not/here"], ""),
])
def test_node_add_checks_settings(running: Company, settings: list[str], words: str) -> None:
    flags = ["--ca-key", running.root / "company.key", *(f"--set={s}" for s in settings)]
    code, error = add_node(running, *flags, *([] if words else ["--dry-run"]))
    assert code == (1 if words else 0) and words in error, error
    assert not any(" debug " in running.log(name).lower() for name in NODES)


def test_node_add_checks_the_ca(running: Company, tmp_path: pathlib.Path) -> None:
    make_ca("Other").save(tmp_path / "ca")
    code, error = add_node(running, "--ca", tmp_path / "ca.pem", "--ca-key", tmp_path / "ca.key")
    assert code == 1 and "the other nodes would reject n3" in error, error
