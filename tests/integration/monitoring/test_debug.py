"""`nodelink debug` writes one archive without secrets, even if the cluster is unhealthy."""

import json
import os
import re
import secrets
import subprocess

import pytest
from debug_archive import unpack
from harness import BIN, SLOW, Cluster, wait_for
from ports import free_ports


def run(program, *args, **kw):
    command = [BIN / program, *map(str, args)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60 * SLOW, **kw)


@pytest.fixture
def host(tmp_path):
    """A host with a configured but stopped node and agent, and secrets wherever they can occur."""
    env = {n: v for n, v in os.environ.items() if not n.startswith("NODELINK_")}
    env |= {"XDG_CONFIG_HOME": str(tmp_path / "config")}
    node = ["--node", "n1=127.0.0.1", "--dir", tmp_path / "prod"]
    assert run("nodelinkd", "init", "--name", "prod", *node, env=env).returncode == 0
    entry = tmp_path / "config/nodelink/clusters/prod/cluster.conf"
    entry.write_text(entry.read_text().replace(":7000", f":{free_ports(1)}"))
    dirs = ["--dir", tmp_path / "etc", "--data-dir", tmp_path / "data", "--user", "root"]
    made = run("nodelinkd", "setup", tmp_path / "prod/n1.node", *dirs, "--no-start", env=env)
    assert made.returncode == 0, made.stderr
    return tmp_path, env


def test_no_secret_is_in_it(host):
    home, env = host
    canaries = [secrets.token_hex(32) for _ in range(7)] + ["xq7_zz"]
    (home / "etc/agent.token").write_text(canaries[0])
    env["NODELINK_TOKEN"] = canaries[1]
    conf = home / "etc/nodelinkd.conf"
    conf.write_text(
        f"# the old token was {canaries[2]}\n{conf.read_text()}log-level = debug # {canaries[3]}\n"
        f"cluster-secrt = {canaries[4]}\n{canaries[5]}\n"
    )
    agent = home / "etc/agent.conf"
    agent.write_text(
        f"agent-id = nlj_{canaries[7]}\ntoken-file = {home}/etc/agent.token\ntoken = hunter2\n"
        "trace-headers = x-team=swordfish\n"
        f"label = t={canaries[6]}\nstate-dir = /var/lib/{canaries[0]}\n"
    )
    for name in ("cluster.secret", "node.key"):
        lines = (home / "etc" / name).read_text().splitlines()
        canaries += [line for line in lines if not line.startswith("-----")]
    canaries += [(home / "prod/admin.token").read_text(), "hunter2", "swordfish"]

    out = home / "report.tar.gz"
    r = run("nodelink", "debug", "--output", out, "--settings", conf, "--settings", agent, env=env)
    assert r.returncode == 0 and r.stdout == f"{out}\n", r
    files = unpack(out)
    for canary in canaries:
        assert not [n for n, text in files.items() if canary in text], canary
        assert canary not in r.stderr
    # The archive still contains the information that helps with diagnosis.
    assert f"data-dir = {home}/data\n" in files["host/1-nodelinkd.conf"]
    assert f"token-file = {home}/etc/agent.token\n" in files["host/2-agent.conf"]
    assert "addresses = 127.0.0.1:" in files["client/cluster.conf"]
    assert "NODELINK_TOKEN is set" in files["client/about.txt"]
    assert "status.json: can't connect to 127.0.0.1" in files["missing.txt"]
    assert "status.json: can't connect to 127.0.0.1" in r.stderr


def test_wrong_settings_are_worth_a_report(host):
    home, env = host
    r = run("nodelink", "debug", "--cluster", "none", "-o", "json", env=env, cwd=home)
    assert r.returncode == 0, r.stderr
    told = json.loads(r.stdout)
    assert re.fullmatch(r"nodelink-debug-\w+\.tar\.gz", told["file"])
    assert "status.json" in [m["what"] for m in told["missing"]]
    assert "client/about.txt" in unpack(home / told["file"])
    refused = run("nodelink", "debug", "--output", home, env=env)
    assert refused.returncode == 2 and home.is_dir()


def test_with_and_without_a_quorum(tmp_path):
    with Cluster(agents=0) as c:
        out = tmp_path / "report.tar.gz"

        def report_of_a_healthy_cluster():  # a stalled node rightly makes it degraded
            assert c.nl("debug", "--output", out).returncode == 0
            files = unpack(out)
            return json.loads(files["status.json"])["health"] == "healthy" and files

        files = wait_for("a healthy cluster in the report", report_of_a_healthy_cluster)
        for name in c.names():
            assert "nodelink_tasks{" in files[f"nodes/{name}/metrics.txt"]
        c.kill("n2")
        c.kill("n3")
        r = c.nl("debug", "--output", out)
        files = unpack(out)
        assert r.returncode == 0 and json.loads(files["status.json"])["health"] == "no-quorum"
        assert "nodes/n1/metrics.txt" in files
        for name in ("n2", "n3"):
            assert f"nodes/{name}/metrics.txt: " in files["missing.txt"] and name in r.stderr
