"""Creates a TLS cluster with `nodelinkd init`, then `nodelinkd setup` on each host. Each host is
simulated by a directory and free local ports."""

import getpass
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

import node_setup
import pytest
from harness import BIN, ROOT, preload
from node_setup import HOSTS, Nodes, init, run, set_up

settings = node_setup.settings
nodes = node_setup.nodes


def test_three_hosts_become_a_cluster(nodes):
    for name in HOSTS:
        nodes.start(name)
    status = run("nodelink", "status", "--wait", "healthy", "--timeout", "30s", "-o", "json")
    assert status.returncode == 0, status.stderr + status.stdout
    assert json.loads(status.stdout)["health"] == "healthy"

    # Repeating `setup` changes nothing for a node that has data.
    before = (nodes.directory / "n3/data/identity").read_text()
    assert set_up(nodes.directory, "n3").returncode == 0
    assert (nodes.directory / "n3/data/identity").read_text() == before

    # `setup` must refuse a node that lost its disk (tested below), because the node may have voted
    # before.
    nodes.kill("n3")
    # Repeating `setup` keeps the configuration file, which the test edited after the first setup.
    conf = (nodes.directory / "n3/etc/nodelinkd.conf").read_text()
    assert set_up(nodes.directory, "n3").returncode == 0
    assert (nodes.directory / "n3/etc/nodelinkd.conf").read_text() == conf
    shutil.rmtree(nodes.directory / "n3/data")
    again = set_up(nodes.directory, "n3")
    assert again.returncode == 1 and "lost its disk" in again.stderr
    assert not (nodes.directory / "n3/data").exists()


def test_setup_refuses_a_foreign_node_file_while_a_node_runs(nodes, tmp_path):
    for name in HOSTS:
        nodes.start(name)
    assert run("nodelink", "status", "--wait", "healthy", "--timeout", "30s").returncode == 0
    assert "already running" in set_up(nodes.directory, "n1").stdout
    where = nodes.directory / "n1"
    other = tmp_path / "other"
    made = run("nodelinkd", "init", "--name", "other", "--node", "n1=127.0.0.1", "--dir", other)
    assert made.returncode == 0, made.stderr
    dirs = ["--dir", where / "etc", "--data-dir", where / "data", "--user", getpass.getuser()]
    for file, cause in ((other / "n1.node", 'belongs to cluster "prod", not "other"'),
                        (nodes.directory / "n2.node", "belongs to node 1, not 2")):
        refused = run("nodelinkd", "setup", file, *dirs)
        assert refused.returncode == 1 and cause in refused.stderr, refused


@pytest.mark.parametrize("flags", [[], ["--strict"]])
def test_only_init_with_strict_makes_strict_nodes(tmp_path, settings, flags):
    d = tmp_path / "prod"
    assert init(d, *flags).returncode == 0
    for name in HOSTS:
        assert set_up(d, name).returncode == 0
        lines = (d / name / "etc/nodelinkd.conf").read_text().splitlines()
        assert ("strict = true" in lines) == bool(flags) and "leave-orphans = true" in lines
    # A repeated `init` writes only the missing client context, so it cannot add the setting.
    shutil.rmtree(settings)
    assert init(d, "--strict").returncode == (0 if flags else 1)


def test_a_new_cluster_lets_commands_finish_after_an_outage(tmp_path):
    d = tmp_path / "prod"
    assert init(d).returncode == 0 and set_up(d, "n1").returncode == 0
    assert "leave-orphans = true" in (d / "n1/etc/nodelinkd.conf").read_text().splitlines()


def test_files_are_for_their_owner(tmp_path):
    d = tmp_path / "prod"
    assert init(d).returncode == 0
    modes = {p.name: p.stat().st_mode & 0o777 for p in d.iterdir()}
    assert modes.pop("ca.pem") == 0o644
    assert set(modes) == {"ca.key", "admin.token", "n1.node", "n2.node", "n3.node"}
    assert set(modes.values()) == {0o600}
    strict = ["openssl", "verify", "-x509_strict", "-verify_hostname", "nodelink"]
    verified = subprocess.run(
        [*strict, "-CAfile", d / "ca.pem"],
        input=json.loads((d / "n2.node").read_text())["certificate"],
        capture_output=True,
        text=True,
    )
    assert verified.returncode == 0, verified.stderr
    assert set_up(d, "n1").returncode == 0
    assert {p.stat().st_mode & 0o077 for p in (d / "n1/etc").iterdir()} == {0}


def test_init_goes_on_after_a_crash_and_never_twice(tmp_path):
    d = tmp_path / "prod"
    assert init(d).returncode == 0
    secrets = (d / "n1.node").read_text()
    again = init(d)
    assert again.returncode == 1 and "already contains the files of a cluster" in again.stderr
    assert (d / "n1.node").read_text() == secrets
    # Simulate an `init` that was killed before it wrote admin.token, its last file. Moving the file
    # away has the same effect.
    (d / "admin.token").unlink()
    ca = [(d / name).read_bytes() for name in ("ca.pem", "ca.key")]
    again = init(d)
    assert again.returncode == 0 and "has no admin.token" in again.stderr
    assert (d / "n1.node").read_text() != secrets
    assert [(d / name).read_bytes() for name in ("ca.pem", "ca.key")] == ca
    assert set_up(d, "n1").returncode == 0
    chain = ["openssl", "verify", "-CAfile", d / "ca.pem", d / "n1/etc/node.pem"]
    assert subprocess.run(chain, capture_output=True).returncode == 0


def test_init_keeps_the_ca_whose_key_was_moved_away(tmp_path):
    d = tmp_path / "prod"
    assert init(d).returncode == 0
    (d / "admin.token").unlink()
    (d / "ca.key").rename(tmp_path / "safe")
    ca = (d / "ca.pem").read_bytes()
    again = init(d)
    assert again.returncode == 1 and "put it back" in again.stderr
    assert (d / "ca.pem").read_bytes() == ca and not (d / "ca.key").exists()
    (d / "n1.node").unlink()  # as if `init` was killed before it wrote the key
    assert init(d).returncode == 0 and (d / "ca.key").exists()


KILLED = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

int renameat(int from_dir, const char *from, int to_dir, const char *to) {
    int rv = renameat2(from_dir, from, to_dir, to, 0);
    if (strcmp(to, "nodelinkd.conf") == 0) {
        raise(SIGKILL);
    }
    return rv;
}
"""


def test_setup_killed_at_its_last_file(tmp_path):
    """Root repeats a `setup` that was killed at its last file. The node's user must then be able to
    read all files."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    d = tmp_path / "prod"
    assert init(d).returncode == 0
    with tempfile.TemporaryDirectory() as host:  # unlike tmp_path, reachable by other users
        os.chmod(host, 0o755)
        dirs = ["--dir", f"{host}/etc", "--data-dir", f"{host}/data", "--user", "nobody"]
        line = ["nodelinkd", "setup", d / "n1.node", *dirs]
        killed = run(*line, env={**os.environ, **preload(tmp_path, KILLED)})
        assert killed.returncode == -signal.SIGKILL, killed.stderr
        again = run(*line)
        assert again.returncode == 0, again.stderr
        files = pathlib.Path(host, "etc").iterdir()
        assert {p.name: p.owner() for p in files if p.owner() != "nobody"} == {}
        assert pathlib.Path(host, "data.tls").owner() == "nobody"


def listed():
    """Returns the entries of `nodelink cluster list` by name."""
    shown = run("nodelink", "cluster", "list", "-o", "json")
    assert shown.returncode == 0, shown.stderr
    return {c["name"]: c for c in json.loads(shown.stdout)}


def test_init_adds_what_nodelink_knows(tmp_path, settings):
    """`init` creates a client context with copies of the files, even when repeated after an
    interruption. It never overwrites the context of another cluster."""
    assert init(tmp_path / "prod").returncode == 0
    entry = settings / "clusters/prod"
    assert {p.stat().st_mode & 0o777 for p in entry.iterdir()} == {0o600}
    token = (tmp_path / "prod/admin.token").read_text()
    assert (entry / "token").read_text() == token
    shutil.rmtree(entry)
    assert init(tmp_path / "prod").returncode == 0
    assert (entry / "token").read_text() == token

    second = init(tmp_path / "second")
    assert second.returncode == 0 and "--as OTHER-NAME" in second.stderr
    assert "--token-file" in second.stdout  # explains how to connect without a context
    assert (entry / "token").read_text() == token
    named = init(tmp_path / "second", "--as", "prod-2")
    assert named.returncode == 0 and "--cluster prod-2" in named.stdout, named.stderr
    assert {name: c["usual"] for name, c in listed().items()} == {"prod": True, "prod-2": False}
    assert listed()["prod"]["addresses"] == ",".join(f"{host}:7000" for host in HOSTS.values())

    unknown = run("nodelink", "status", "--cluster", "prd")
    assert unknown.returncode == 2 and "configured clusters are prod, prod-2" in unknown.stderr
    # Without a home directory, `init` still creates the cluster's files.
    homeless = init(tmp_path / "third", env={"PATH": os.environ["PATH"]})
    assert homeless.returncode == 0 and "--token-file" in homeless.stdout


def test_init_with_a_ca_that_there_is(tmp_path):
    """An existing CA signs the nodes' certificates, and its key is not copied."""
    ca, key, d = tmp_path / "company.pem", tmp_path / "company.key", tmp_path / "prod"
    usage = ["-addext", "keyUsage=critical,keyCertSign,cRLSign"]
    made = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    made += ["-nodes", "-subj", "/CN=Company", "-days", "30", *usage, "-keyout", key, "-out", ca]
    subprocess.run(made, check=True, capture_output=True)
    got = init(d, "--ca", ca, "--ca-key", key)
    assert got.returncode == 0, got.stderr
    assert (d / "ca.pem").read_text() == ca.read_text()
    secret = key.read_text().splitlines()[1]
    assert not [p.name for p in d.iterdir() if secret in p.read_text()]
    nodes = Nodes(d, pathlib.Path(os.environ["XDG_CONFIG_HOME"]) / "nodelink")
    try:
        for name in HOSTS:
            nodes.start(name)
        status = run("nodelink", "status", "--wait", "healthy", "--timeout", "30s")
        assert status.returncode == 0, status.stderr + status.stdout
    finally:
        nodes.close()


def test_init_refuses_what_is_no_ca(tmp_path):
    assert init(tmp_path / "prod").returncode == 0
    node = json.loads((tmp_path / "prod/n1.node").read_text())
    (tmp_path / "node.pem").write_text(node["certificate"])
    (tmp_path / "node.key").touch(0o600)
    (tmp_path / "node.key").write_text(node["key"])
    got = init(tmp_path / "x", "--ca", tmp_path / "node.pem", "--ca-key", tmp_path / "node.key")
    assert got.returncode == 1 and "is not a CA" in got.stderr, got.stderr
    assert not (tmp_path / "x/n1.node").exists()


def test_completion_knows_the_clusters(tmp_path):
    assert init(tmp_path / "prod").returncode == 0
    source = f"""
    PATH={BIN}:$PATH; source {ROOT}/deploy/completions/nodelink.bash
    COMP_WORDS=(nodelink status --cluster p) COMP_CWORD=3
    _nodelink; echo "${{COMPREPLY[@]}}" """
    shown = subprocess.run(["bash", "-c", source], capture_output=True, text=True)
    assert shown.stdout == "prod\n", shown.stderr


@pytest.mark.parametrize(
    "args,word",
    [
        (["--node", "n1=h"], "--name"),
        (["--name", "a b", "--node", "n1=h"], "--name"),
        (["--name", "x"], "--node"),
        (["--name", "x", "--node", "n1"], "NAME=HOST"),
        (["--name", "x", "--node", "n1=10.0.0.1:7000/x"], "NAME=HOST"),
        (["--name", "x", "--node", "n1=a", "--node", "n1=b"], "two nodes"),
        (["--name", "x", "--node", "n1=a", "--node", "n2=a"], "two nodes"),
        (["--name", "x", "--node", "n1=a", "--ca", "f"], "--ca-key"),
        (["--name", "x", "--node", "n1=a", "more"], "'more'"),
        (["--name", "x", "--node", "n1=a", "--as", "../x"], "--as"),
    ],
)
def test_init_says_what_is_missing(tmp_path, args, word):
    got = run("nodelinkd", "init", *args, cwd=tmp_path)
    assert got.returncode == 2 and word in got.stderr
    assert list(tmp_path.iterdir()) == []


def test_setup_names_a_bad_file(tmp_path):
    assert init(tmp_path / "prod").returncode == 0
    whole = (tmp_path / "prod/n1.node").read_text()
    later = whole.replace('"nodelink_node_file": 2', '"nodelink_node_file": 9')
    broken = ((whole[:-9], "is incomplete"), ("", "is incomplete"), (later, "later version"))
    for text, word in broken:
        (tmp_path / "x.node").write_text(text)
        got = set_up(tmp_path, "x")
        assert got.returncode == 1 and word in got.stderr
        assert not (tmp_path / "x").exists()
