"""A cluster that requires client certificates, and the certificates of its hosts."""

import contextlib
import json
import os

from joined_hosts import Cluster
from node_setup import HOSTS, init, run
from openssl_certs import backdate, openssl


class Strict(Cluster):
    """A cluster whose nodes require a client certificate for everything except joining."""

    def start(self, name):
        conf = self.directory / name / "etc/nodelinkd.conf"
        if "tls-client-auth" not in conf.read_text():
            conf.write_text(conf.read_text() + "tls-client-auth = true\n")
        super().start(name)

    def issue(self, name, *more):
        """Issues a certificate from the cluster's CA into the directory that `init` created."""
        ca = ["--ca", self.directory / "ca.pem", "--ca-key", self.directory / "ca.key"]
        made = run("nodelink", "cert", "issue", name, "--dir", self.directory, *ca, *more)
        assert made.returncode == 0, made.stderr

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()


@contextlib.contextmanager
def cluster_in(root):
    made = init(root / "prod", env={**os.environ, "XDG_CONFIG_HOME": str(root)})
    assert made.returncode == 0, made.stderr
    nodes = Strict(root / "prod", root / "nodelink")
    try:
        nodes.issue("admin")
        files = {"CERT": "admin.pem", "KEY": "admin.key"}
        nodes.client_files = {f"NODELINK_CLIENT_{k}": f"{root}/prod/{v}" for k, v in files.items()}
        for name in HOSTS:
            nodes.start(name)
        status = nodes.nodelink("status", "--wait", "healthy", "--timeout", "30s")
        assert status.returncode == 0, status.stderr + status.stdout
        yield nodes
    finally:
        nodes.close()


def shown(path):
    return json.loads(run("nodelink", "cert", "show", path, "-o", "json").stdout)


def runs_a_task(cluster, agent):
    return cluster.nodelink("run", agent, "--", "true").returncode == 0


def expire(cluster, host):
    """Gives the host a certificate for the same key that expired yesterday."""
    etc, issuer = host.root / "etc", cluster.directory / "n2/etc/issuer"
    openssl("req", "-new", "-key", etc / "agent.key", "-subj", "/CN=agent", "-out", etc / "csr")
    signer = ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key", "-set_serial", "7"]
    openssl("x509", "-req", "-in", etc / "csr", *signer, "-out", etc / "agent.pem")
    backdate(etc / "agent.pem", issuer.with_suffix(".key"))
    (etc / "csr").unlink()
    with open(etc / "agent.pem", "a") as pem:
        pem.write(issuer.with_suffix(".pem").read_text())
