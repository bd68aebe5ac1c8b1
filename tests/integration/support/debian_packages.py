"""Builds the Debian packages, and installs them on test machines."""

import hashlib
import os
import re
import shutil
import subprocess

import pytest
from harness import BIN, ROOT

TOKEN = "token-of-the-client"
NODE = f"""
node-id = 1
data-dir = /var/lib/nodelinkd
members = n1/1/127.0.0.1:7001/127.0.0.1:7000
bootstrap = true
cluster-secret-file = /etc/nodelink/cluster.secret
admin-token-sha256 = {hashlib.sha256(TOKEN.encode()).hexdigest()}
insecure = true
"""
AGENT = """
agent-id = a1
servers = 127.0.0.1:7000
token-file = /etc/nodelink/agent.token
backoff-cap = 1s
insecure = true
"""
NAMES = ("nodelink", "nodelinkd", "nodelink-agent")
UNITS = ("nodelinkd", "nodelink-agent")
SEARCHED = ("etc/systemd/system", "usr/lib/systemd/system")


def output(*argv, **kw):
    r = subprocess.run(argv, capture_output=True, text=True, **kw)
    assert r.returncode == 0, f"{argv}: {r.stdout}{r.stderr}"
    return r.stdout


def make_packages(source, build, directory, compression="gzip"):
    """Builds the packages from the existing binaries, and returns {name: file}."""
    command = [source / "scripts/package", "--format", "deb", "--dir", directory, "--build", build]
    printed = output(*command, env={**os.environ, "COMPRESSION": compression})
    files = printed.splitlines()
    assert [os.path.basename(f).split("_")[0] for f in files] == list(NAMES)
    return dict(zip(NAMES, files))


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    return make_packages(ROOT, BIN.parent, tmp_path_factory.mktemp("packages"))


def with_version(package, version, directory):
    """Returns a copy of the package with a different version number."""
    tree = directory / "tree"
    output("dpkg-deb", "-R", package, tree)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub("(?m)^Version: .*", f"Version: {version}", control.read_text()))
    later = directory / f"later-{os.path.basename(package)}"
    output("dpkg-deb", "-Znone", "--root-owner-group", "-b", tree, later)
    shutil.rmtree(tree)
    return later


def opaque(tree, name):
    """Creates an opaque overlay directory, which hides the host's files from the test machine."""
    (tree / name).mkdir(parents=True)
    os.setxattr(tree / name, "trusted.overlay.opaque", b"y")


def fill(tree, packages):
    """Fills the test machine's overlay: hides the host's services and adds /packages."""
    tree.chmod(0o755)
    for name in (*SEARCHED, "var/lib/systemd/deb-systemd-helper-enabled"):
        opaque(tree, name)
    for name in ("units", "usr/sbin", "packages"):
        (tree / name).mkdir()
    policy = tree / "usr/sbin/policy-rc.d"
    # Allow services to start in the test machine, whatever the host's policy is.
    policy.write_text("#!/bin/sh\n")
    policy.chmod(0o755)
    for name, file in packages.items():
        shutil.copy(file, tree / f"packages/{name}.deb")


def dpkg(machine, action, *names):
    """Runs dpkg without triggers, because those of man-db take longer than everything else."""
    env = {"DEBIAN_FRONTEND": "noninteractive"}
    options = ("--no-triggers", "--force-unsafe-io")
    return machine.run("dpkg", *options, action, *names, env=env).stderr


def install(machine, *names):
    return dpkg(machine, "--install", *(f"/packages/{name}.deb" for name in names))
