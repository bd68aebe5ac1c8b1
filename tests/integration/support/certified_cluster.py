"""A cluster from `nodelinkd init` whose certificates a test can inspect and replace."""

import contextlib
import json
import os
import pathlib
import time

from joined_hosts import Cluster
from node_setup import HOSTS, init, run


class Certified(Cluster):
    """A cluster that uses TLS on every connection and requires client certificates from agents. n3
    keeps its certificate and key in one file."""

    def start(self, name):
        conf = self.directory / name / "etc/nodelinkd.conf"
        if "tls-client-auth" not in conf.read_text():
            conf.write_text(conf.read_text() + "tls-client-auth = true\n")
            if name == "n3":
                key = conf.with_name("node.key")
                with open(conf.with_name("node.pem"), "a") as pem:
                    pem.write(key.read_text())
                key.unlink()
                conf.write_text(conf.read_text().replace("/node.key", "/node.pem"))
        super().start(name)

    def cert(self, *args):
        return self.nodelink("cert", *args)

    def certificates(self):
        """Returns the output of `cert show` grouped by file: each node's own certificates, trusted
        CAs and issuer."""
        found = json.loads(self.cert("show", "-o", "json").stdout)
        return {f: [c for c in found if c["file"] == f] for f in {c["file"] for c in found}}

    def issue_admin(self, *more):
        """Issues the client certificate that these tests use for `nodelink`."""
        ca = ["--ca", self.directory / "ca.pem", "--ca-key", self.directory / "ca.key"]
        made = run("nodelink", "cert", "issue", "admin", "--dir", self.directory, *ca, *more)
        assert made.returncode == 0, made.stderr

    def healthy(self):
        status = self.nodelink("status", "--wait", "healthy", "--timeout", "30s")
        assert status.returncode == 0, status.stderr + status.stdout


@contextlib.contextmanager
def cluster_in(root):
    made = init(root / "prod", env={**os.environ, "XDG_CONFIG_HOME": str(root)})
    assert made.returncode == 0, made.stderr
    nodes = Certified(root / "prod", root / "nodelink")
    try:
        nodes.issue_admin()
        files = {"CERT": "admin.pem", "KEY": "admin.key"}
        nodes.client_files = {f"NODELINK_CLIENT_{k}": f"{root}/prod/{v}" for k, v in files.items()}
        for name in HOSTS:
            nodes.start(name)
        nodes.healthy()
        yield nodes
    finally:
        nodes.close()


def date_in_future(file: pathlib.Path, days: int) -> None:
    os.utime(file, (time.time() + days * 86400,) * 2)


def certificates_of(cluster: Certified, node: str) -> dict[str, list[dict]]:
    found = {file: certs for file, certs in cluster.certificates().items() if node in file}
    assert found
    return found


def issuers_of(cluster: Certified, node: str) -> set[str]:
    """The CAs that the node trusts, and those that issued its own certificates."""
    return {cert["issuer"] for certs in certificates_of(cluster, node).values() for cert in certs}
