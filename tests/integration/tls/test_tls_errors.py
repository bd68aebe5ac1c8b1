"""TLS errors of the client, agent and node name the file or host, and say what to do."""

import hashlib
import os
import pathlib
import signal
import subprocess
import tempfile

import pytest

from harness import BIN, SLOW, wait_for
from openssl_certs import backdate, make_ca, make_cert, openssl
from ports import free_port
from private_users import powerless
from tls_cluster import TOKEN

# This advice is for a node that is down, and must not appear in a TLS error.
GONE = "check that nodelinkd is running there"


# ---- certificates and files of every kind ----------------------------------------


def make_signed(directory, name, ca="ca", days=2, ext="subjectAltName=IP:127.0.0.1,DNS:localhost"):
    """Creates a signed certificate with the given extensions."""
    pem, key, request, more = (directory / f"{name}.{s}" for s in ("pem", "key", "csr", "ext"))
    base = ["req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    openssl(*base, "-subj", f"/CN={name}", "-keyout", key, "-out", request)
    more.write_text(ext + "\n")
    signer = ["-CA", directory / f"{ca}.pem", "-CAkey", directory / f"{ca}.key", "-CAcreateserial"]
    openssl("x509", "-req", "-in", request, *signer, "-days", days, "-extfile", more, "-out", pem)


def make_files(d):
    make_ca(d, "ca")
    make_ca(d, "other")
    for name in ("node", "client"):
        make_cert(d, name)
    make_cert(d, "stranger", ca="other")
    make_cert(d, "elsewhere", names="DNS:localhost,DNS:far.example")
    make_signed(d, "expired")
    backdate(d / "expired.pem", d / "ca.key")
    make_signed(d, "between", ext="basicConstraints=critical,CA:TRUE")
    make_signed(d, "leaf", ca="between")  # its file lacks the certificate of `between`
    (d / "empty.pem").touch()
    (d / "utf16.pem").write_bytes((d / "ca.pem").read_text().encode("utf-16"))
    (d / "cut.pem").write_bytes((d / "ca.pem").read_bytes()[:200])
    openssl("x509", "-in", d / "ca.pem", "-outform", "DER", "-out", d / "der.pem")
    openssl("pkey", "-in", d / "client.key", "-outform", "DER", "-out", d / "der.key")
    locked = ["-aes256", "-passout", "pass:secret", "-out", d / "locked.key"]
    openssl("pkey", "-in", d / "client.key", *locked)
    (d / "foreign.key").write_bytes((d / "client.key").read_bytes())
    for key in d.glob("*.key"):
        key.chmod(0o600)
    if os.geteuid() == 0:
        os.chown(d / "foreign.key", 65534, 65534)
    else:
        (d / "foreign.key").chmod(0)


# ---- nodes -----------------------------------------------------------------------


class Nodes:
    """Clusters of one node each, with TLS of different kinds."""

    def __init__(self, directory):
        self.dir = directory
        self.processes = {}
        self.ports = {}
        make_files(directory)
        for name, text in (("secret", "a secret that is long enough"), ("token", "a token")):
            (directory / name).touch(0o600)
            (directory / name).write_text(text + "\n")

    def write_config(self, name, cert, client_auth=False, changed=()):
        self.ports[name] = free_port()
        settings = {
            "node-id": 1,
            "node-name": name,
            "data-dir": self.dir / name,
            "bootstrap": "true",
            "raft-address": f"localhost:{free_port()}",
            "grpc-address": f"127.0.0.1:{self.ports[name]}",
            "cluster-secret-file": self.dir / "secret",
            "admin-token-sha256": hashlib.sha256(TOKEN.encode()).hexdigest(),
        }
        if cert is None:
            settings["insecure"] = "true"
        else:
            files = {"ca": "ca.pem", "cert": f"{cert}.pem", "key": f"{cert}.key", **dict(changed)}
            settings.update({f"tls-{k}-file": self.dir / file for k, file in files.items()})
            settings["tls-client-auth"] = str(client_auth).lower()
        conf = self.dir / f"{name}.conf"
        conf.write_text("".join(f"{k} = {v}\n" for k, v in settings.items()))
        return conf

    def start(self, name, cert, client_auth=False):
        conf = self.write_config(name, cert, client_auth)
        with open(self.dir / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                [BIN / "nodelinkd", "--config", conf], stdout=log, stderr=log
            )

    def log(self, name):
        return (self.dir / f"{name}.log").read_text(errors="replace")

    def stop(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def nl(self, node, *args, prefix=(), **env):
        files = {k: str(self.dir / v) for k, v in env.items()}
        env = {k: v for k, v in os.environ.items() if not k.startswith("NODELINK_")}
        env.update(files, NODELINK_ADDR=f"127.0.0.1:{self.ports[node]}", NODELINK_TOKEN=TOKEN)
        command = [*prefix, BIN / "nodelink", *args]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60 * SLOW)


@pytest.fixture(scope="module")
def nodes():
    with tempfile.TemporaryDirectory(prefix="nl-tls-") as directory:
        n = Nodes(pathlib.Path(directory))
        try:
            n.start("open", "node")
            n.start("mutual", "node", client_auth=True)
            n.start("elsewhere", "elsewhere")
            n.start("expired", "expired")
            n.start("leaf", "leaf")
            n.start("plain", None)
            for name in n.processes:
                wait_for(f"{name} is ready", lambda: " ready " in n.log(name))
            yield n
        finally:
            n.stop()


# ---- the client --------------------------------------------------------------------


def client_files(ca="ca.pem", cert=None, key=None):
    names = ("NODELINK_CACERT", "NODELINK_CLIENT_CERT", "NODELINK_CLIENT_KEY")
    return {name: file for name, file in zip(names, (ca, cert, key)) if file is not None}


BAD_FILES = {
    "no CA file": (("none.pem",), "ca", "none.pem", "does not exist"),
    "an empty one": (("empty.pem",), "ca", "empty.pem", "is empty"),
    "DER": (("der.pem",), "ca", "der.pem", "is DER, not PEM", "openssl x509 -inform DER"),
    "UTF-16": (("utf16.pem",), "ca", "utf16.pem", "as UTF-16", "plain text"),
    "cut off": (("cut.pem",), "ca", "cut.pem", "damaged certificate", "copy it again"),
    "a key as CA": (("ca.key",), "ca", "ca.key", "but a private key"),
    "no certificate": (("ca.pem", "none.pem", "client.key"), "cert", "none.pem", "does not exist"),
    "no key": (("ca.pem", "client.pem", "none.key"), "key", "none.key", "does not exist"),
    "another's key": (
        ("ca.pem", "client.pem", "stranger.key"),
        "cert", "client.pem does not belong to the private key in", "stranger.key",
    ),
    "an encrypted key": (
        ("ca.pem", "client.pem", "locked.key"), "key", "locked.key is encrypted", "openssl pkey",
    ),
    "a key in DER": (
        ("ca.pem", "client.pem", "der.key"), "key", "der.key is DER, not PEM", "openssl pkey",
    ),
    "a key of another user": (
        ("ca.pem", "client.pem", "foreign.key"), "key", "foreign.key can't be read by this user",
    ),
}  # fmt: skip


@pytest.mark.parametrize("files,setting,words", [(c[0], c[1], c[2:]) for c in BAD_FILES.values()],
                         ids=BAD_FILES)  # fmt: skip
def test_files_that_no_program_can_use(nodes, files, setting, words):
    """The client, node and agent report a bad file alike, each naming its own setting."""
    r = nodes.nl("open", "agent", "list", prefix=powerless(), **client_files(*files))
    name = {"ca": "NODELINK_CACERT", "cert": "NODELINK_CLIENT_CERT", "key": "NODELINK_CLIENT_KEY"}
    assert r.returncode == 2 and GONE not in r.stderr, r
    for word in (f"{name[setting]}: {nodes.dir}", *words):
        assert word in r.stderr, r.stderr

    changed = dict(zip(("ca", "cert", "key"), files))
    conf = nodes.write_config("bad", "node", changed=changed)
    agent = nodes.dir / "agent.conf"
    tls = "".join(f"tls-{k}-file = {nodes.dir / v}\n" for k, v in changed.items())
    agent.write_text(f"agent-id = a1\ntoken-file = {nodes.dir}/token\nservers = localhost:1\n{tls}")
    for program, file in (("nodelinkd", conf), ("nodelink-agent", agent)):
        command = [*powerless(), BIN / program, "validate", file]
        r = subprocess.run(command, capture_output=True, text=True, timeout=60 * SLOW)
        assert r.returncode == 2, (program, r)
        for word in (f"{file}:", f"tls-{setting}-file: {nodes.dir}", *words):
            assert word in r.stderr, (program, r.stderr)
    command = [*powerless(), BIN / "nodelinkd", "--config", conf]
    r = subprocess.run(command, capture_output=True, text=True, timeout=60 * SLOW)
    assert r.returncode == 1 and all(word in r.stderr for word in words), r


NODE_SAYS_NO = {
    "wrong CA": ("open", ("other.pem",), "is not from the CA in", "other.pem", "NODELINK_CACERT"),
    "plain against TLS": ("open", (None,), "uses TLS, but this side does not", "NODELINK_CACERT"),
    "TLS against plain": ("plain", ("ca.pem",), "does not use TLS", "--insecure"),
    "name not in it": (
        "elsewhere", ("ca.pem",), "does not name 127.0.0.1, only localhost, far.example",
    ),
    "expired": ("expired", ("ca.pem",), "its certificate expired on 20", "new certificate"),
    "intermediate missing": (
        "leaf", ("ca.pem",), "lacks an intermediate certificate (issuer: CN = between)",
    ),
    "no certificate": (
        "mutual", ("ca.pem",), "it requires a client certificate", "NODELINK_CLIENT_CERT",
    ),
    "expired one": (
        "mutual", ("ca.pem", "expired.pem", "expired.key"), "client certificate", "expired.pem",
        "which expired on 20",
    ),
    "one of another CA": (
        "mutual", ("ca.pem", "stranger.pem", "stranger.key"), "client certificate", "stranger.pem",
        "not from a CA that it trusts (issuer: CN = nodelink other)",
    ),
}  # fmt: skip


@pytest.mark.parametrize("node,files,words", [(c[0], c[1], c[2:]) for c in NODE_SAYS_NO.values()],
                         ids=NODE_SAYS_NO)  # fmt: skip
def test_connections_that_fail_for_tls(nodes, node, files, words):
    r = nodes.nl(node, "status", **client_files(*files))
    assert r.returncode == 3 and GONE not in r.stderr, r
    if "stranger.pem" in files and "gRPC library: 1.83" in nodes.nl(
            "open", "version", **client_files("ca.pem")).stderr:
        # Such a node does not send the names of its CAs, so the client can only suggest the cause.
        words = ("refuses the client certificate", "stranger.pem", "contains the certificate's CA")
    for word in (f"can't connect to 127.0.0.1:{nodes.ports[node]}: ", "next: ", *words):
        assert word in r.stderr, r.stderr


@pytest.mark.parametrize(
    "command,code",
    [("agent list", 3), ("task list", 3), ("run a1 -- true", 125), ("task logs x", 1)],
)
def test_every_command_says_it(nodes, command, code):
    r = nodes.nl("open", *command.split(), **client_files("other.pem"))
    assert r.returncode == code and GONE not in r.stderr, r
    assert "is not from the CA in" in r.stderr, r.stderr


def test_connections_that_fail_otherwise(nodes):
    """The client does not blame TLS when the node is down, and prints nothing when TLS works."""
    nodes.ports["nobody"] = free_port()
    r = nodes.nl("nobody", "agent", "list", **client_files())
    assert r.returncode == 3 and GONE in r.stderr and "certificate" not in r.stderr, r
    r = nodes.nl("mutual", "agent", "list", **client_files("ca.pem", "client.pem", "client.key"))
    assert r.returncode == 0 and r.stderr == "", r


# ---- the node and the agent ----------------------------------------------------------


@pytest.mark.parametrize(
    "cert,words",
    [("expired", "expired.pem expired on 20"), ("leaf", "lacks an intermediate certificate")],
)
def test_certificates_that_only_others_refuse(nodes, cert, words):
    """A node starts with a certificate that other nodes or clients may refuse, and logs a
    warning."""
    log = nodes.log(cert)
    assert words in log and "others may refuse this node's certificate" in log, log
    command = [BIN / "nodelinkd", "validate", nodes.dir / f"{cert}.conf"]
    r = subprocess.run(command, capture_output=True, text=True)
    assert (r.returncode, r.stdout) == (0, "OK\n") and words in r.stderr, r
    assert "note: " in r.stderr and "tls-cert-file: " in r.stderr, r


@pytest.mark.parametrize(
    "node,flags,words",
    [
        ("open", {"ca": "other.pem"}, "is not from the CA in"),
        ("open", {}, "uses TLS, but this side does not"),
        ("plain", {"ca": "ca.pem"}, "does not use TLS"),
        ("elsewhere", {"ca": "ca.pem"}, "does not name 127.0.0.1"),
        ("mutual", {"ca": "ca.pem"}, "requires a client certificate"),
        ("mutual", {"ca": "ca.pem", "cert": "client.pem", "key": "locked.key"}, "is encrypted"),
    ],
)
def test_agent_says_why_it_is_alone(nodes, tmp_path, node, flags, words):
    files = [x for k, file in flags.items() for x in (f"--tls-{k}-file", nodes.dir / file)]
    command = [BIN / "nodelink-agent", "--agent-id", "a1", "--token-file", nodes.dir / "token"]
    command += ["--servers", f"127.0.0.1:{nodes.ports[node]}", "--state-dir", tmp_path / "state"]
    log = tmp_path / "log"
    with open(log, "wb") as out:
        agent = subprocess.Popen([*command, *(files or ["--insecure"])], stdout=out, stderr=out)

    def said():
        lines = log.read_text(errors="replace").splitlines()
        return any(" link: " in line and words in line for line in lines)

    try:
        wait_for(words, said)
    finally:
        agent.send_signal(signal.SIGQUIT)  # SIGQUIT also stops the supervisor
        assert agent.wait(20 * SLOW) == 0, log.read_text(errors="replace")
