"""Certificate authorities and certificates as a company issues them, and a cluster that uses
them."""

import datetime
import getpass
import json
import os
import pathlib
import signal
import ssl
import subprocess
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from harness import BIN, RAFT_FLAGS, SLOW, wait_for
from ports import free_ports

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
HOST = "localhost"
NODES = ("n1", "n2")
PEM = serialization.Encoding.PEM
Result = subprocess.CompletedProcess[str]


def make_key(kind: str) -> Any:
    if kind.startswith("rsa"):
        return rsa.generate_private_key(65537, int(kind[3:]))
    if kind == "ed25519":
        return ed25519.Ed25519PrivateKey.generate()
    return ec.generate_private_key(ec.SECP384R1() if kind == "p384" else ec.SECP256R1())


def usages(*oids: x509.ObjectIdentifier) -> x509.ExtendedKeyUsage:
    return x509.ExtendedKeyUsage(oids)


def permits(*names: x509.GeneralName) -> x509.NameConstraints:
    return x509.NameConstraints(list(names), None)


class Certificate:
    """A key, its certificate, and the chain up to the root."""

    def __init__(self, name: str, parent: "Certificate | None", *extensions: x509.ExtensionType,
                 key: str = "p256", days: int = 1500) -> None:
        self.key, self.parent = make_key(key), parent
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        signer, now = parent or self, datetime.datetime.now(datetime.timezone.utc)
        builder = x509.CertificateBuilder(
            signer.name, self.name, self.key.public_key(), x509.random_serial_number(),
            now - datetime.timedelta(days=100), now + datetime.timedelta(days=days))
        identifier = x509.SubjectKeyIdentifier.from_public_key(self.key.public_key())
        for extension in (*extensions, identifier):
            critical = isinstance(extension, (x509.BasicConstraints, x509.NameConstraints))
            builder = builder.add_extension(extension, critical)
        is_ed25519 = isinstance(signer.key, ed25519.Ed25519PrivateKey)
        signed = builder.sign(signer.key, None if is_ed25519 else hashes.SHA256())
        self.pem: str = signed.public_bytes(PEM).decode()
        self.chain: str = self.pem + (parent.chain if parent else "")
        self.key_pem: str = self.key.private_bytes(
            PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()

    def save(self, stem: pathlib.Path) -> None:
        stem.with_suffix(".key").touch(0o600)
        stem.with_suffix(".key").write_text(self.key_pem)
        stem.with_suffix(".pem").write_text(self.chain)


def make_ca(name: str, parent: Certificate | None = None, *extensions: x509.ExtensionType,
            pathlen: int | None = None, **options: Any) -> Certificate:
    signs = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    return Certificate(name, parent, x509.BasicConstraints(True, pathlen), signs, *extensions,
                       **options)


def make_leaf(parent: Certificate, *extensions: x509.ExtensionType, host: str = HOST,
              **options: Any) -> Certificate:
    names = x509.SubjectAlternativeName([x509.DNSName(host)])
    return Certificate("node", parent, x509.BasicConstraints(False, None), names, *extensions,
                       **options)


class Company:
    """A cluster of two nodes, so that it has a quorum only while each accepts the other."""

    def __init__(self, root: pathlib.Path) -> None:
        self.root, self.dir = root, root / "prod"
        self.ports = {name: free_ports(3) for name in NODES}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.env = {k: v for k, v in os.environ.items() if not k.startswith("NODELINK_")}
        self.env["XDG_CONFIG_HOME"] = str(root)

    def run(self, program: str, *args: object) -> Result:
        return subprocess.run([str(BIN / program), *map(str, args)], env=self.env, text=True,
                              capture_output=True, stdin=subprocess.DEVNULL, timeout=120 * SLOW)

    def ok(self, program: str, *args: object) -> str:
        done = self.run(program, *args)
        assert done.returncode == 0, done
        return done.stdout

    def init(self, ca: Certificate) -> Result:
        ca.save(self.root / "company")
        nodes = [f"--node={n}={HOST}:{p}:{p + 1}:{p + 2}" for n, p in self.ports.items()]
        files = ["--ca", self.root / "company.pem", "--ca-key", self.root / "company.key"]
        return self.run("nodelinkd", "init", "--name", "prod", "--dir", self.dir, *nodes, *files)

    def set_up(self) -> None:
        for name in NODES:
            self.ok("nodelinkd", "setup", self.dir / f"{name}.node", "--dir", self.root / name,
                    "--data-dir", self.root / name / "data", "--user", getpass.getuser(),
                    "--no-start")

    def conf(self, name: str) -> pathlib.Path:
        return self.root / name / "nodelinkd.conf"

    def log(self, name: str) -> str:
        return (self.root / f"{name}.log").read_text(errors="replace")

    def spawn(self, name: str, *command: object) -> None:
        with open(self.root / f"{name}.log", "a") as log:
            # node_setup.start_node explains why a node needs its own session.
            self.running[name] = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log,
                                                  start_new_session=name in NODES)

    def restart(self, *names: str) -> None:
        for name in names:
            self.stop(name)
            self.spawn(name, BIN / "nodelinkd", "--config", self.conf(name), *RAFT_FLAGS)

    def stop(self, name: str) -> None:
        if process := self.running.pop(name, None):
            # SIGQUIT also stops an agent's supervisor.
            process.send_signal(signal.SIGKILL if name in NODES else signal.SIGQUIT)
            process.wait(60 * SLOW)

    def close(self) -> None:
        for name in reversed(list(self.running)):
            self.stop(name)
        for log in self.root.glob("*.log"):
            print(f"---- {log.name}\n{log.read_text(errors='replace')[-4000:]}")

    def reload(self, name: str) -> str:
        """Returns what the node logs about its TLS files."""
        seen = len(self.log(name))
        self.running[name].send_signal(signal.SIGHUP)
        wait_for("the reload", lambda: "TLS files" in self.log(name)[seen:], 60)
        return self.log(name)[seen:]

    def wait_healthy(self) -> None:
        self.ok("nodelink", "status", "--wait", "healthy", "--timeout", f"{30 * SLOW}s")

    def status(self) -> Any:
        return json.loads(self.run("nodelink", "status", "-o", "json").stdout or "{}")

    def wait_note(self, *words: str) -> Any:
        """Returns the first status that has a note with all of these words."""
        def noted() -> Any:
            status = self.status()
            found = any(all(w in note for w in words) for note in status.get("notes", []))
            return status if found else None

        return wait_for(f"a note with {words}", noted, 60)

    def served(self, name: str) -> set[str]:
        """Returns the certificates that the node's gRPC and HTTP ports present."""
        return {ssl.get_server_certificate((HOST, self.ports[name] + i)) for i in (1, 2)}
