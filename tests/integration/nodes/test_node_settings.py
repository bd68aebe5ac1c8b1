"""A new node matches the cluster, and status reports differing settings and failing backups."""

import contextlib
import re

import pytest
from harness import sha256, wait_for
from node_hosts import Nodes
from node_setup import run


@pytest.fixture
def nodes(tmp_path):
    with contextlib.closing(Nodes(tmp_path)) as cluster:
        yield cluster


def restart_with(nodes, name, settings):
    nodes.kill(name)
    old = [x for x in nodes.conf(name).read_text().splitlines() if x.split(" ")[0] not in settings]
    nodes.conf(name).write_text("\n".join(old + [f"{k} = {v}" for k, v in settings.items()]))
    nodes.start(name)
    nodes.ok("status", "--wait", "healthy")


def secret_file(path, text):
    path.touch(0o600)
    path.write_text(text)
    return path


def test_a_node_added_by_a_user_matches_the_cluster(nodes, tmp_path):
    store = tmp_path / "the #1 store"
    store.mkdir()
    restart_with(nodes, "n1", {"backup-dir": f'"{store}"', "retention-time": "90m",
                               "audit-max": "3MiB", "leave-orphans": "yes",
                               "agent-ping-interval": "5s", "strict": "true"})
    nodes.ok("user", "add", "ann", "--role", "admin")
    token = nodes.ok("token", "create", "--user", "ann").strip()
    ann = ("--token-file", secret_file(tmp_path / "ann", token))
    add = ("node", "add", f"n2={nodes.place('n2')}", "--dir", nodes.directory, *ann)

    retired = secret_file(tmp_path / "retired", "0" * 64)
    assert "not the one that the nodes use" in nodes.refused(*add, "--secret-file", retired)
    assert list(nodes.list()) == ["n1"]
    assert "retention-time = 90m" in nodes.json(*add, "--dry-run")["plan"]
    nodes.join("n2", nodes.json(*add))
    assert sha256(token.encode()) not in nodes.conf("n2").read_text()
    assert f'backup-dir = "{store}"' in nodes.conf("n2").read_text()
    assert "agent-ping-interval = 5s" in nodes.conf("n2").read_text()
    assert "strict = true" in nodes.conf("n2").read_text()
    assert "differ" not in nodes.ok("status", "--wait", "healthy")

    admin = sha256((nodes.directory / "admin.token").read_bytes().strip())
    restart_with(nodes, "n2", {"admin-token-sha256": f"{admin} {sha256(token.encode())}",
                               "retention-time": "24h", "backup-keep": 2})
    expected = "between n1 and n2: admin-token-sha256, retention-time, backup-keep."
    assert expected in nodes.ok("status", "--wait", "healthy", *ann)
    nodes.ok("user", "remove", "ann")
    on_n2 = ("user", "list", "--cluster", "prod", "--addr", nodes.address("n2"))
    nodes.ok(*on_n2)
    assert "wrong token" in nodes.refused(*on_n2, *ann)


def test_status_names_a_node_that_missed_a_token_rotation(nodes):
    added = nodes.json("node", "add", f"n2={nodes.place('n2')}", "--dir", nodes.directory)
    nodes.join("n2", added)
    nodes.kill("n2")
    retired = f"admin-token-sha256 = {sha256(b'retired')}"
    nodes.conf("n2").write_text(
        re.sub(r"(?m)^admin-token-sha256 .*", retired, nodes.conf("n2").read_text()))
    nodes.start("n2")
    expected = "n2 rejects this token (wrong token)"
    wait_for("the note", lambda: expected in nodes.nodelink("status").stdout)


def test_status_shows_failing_backups_until_one_succeeds(nodes, tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    restart_with(nodes, "n1", {"backup-dir": store, "backup-every": "1s"})
    wait_for("a backup", lambda: "\nBACKUP 2" in nodes.ok("status"))
    store.rename(tmp_path / "gone")
    failing = "Automatic backups of n1 are failing: No such file or directory"
    wait_for("the failure", lambda: failing in nodes.ok("status"))
    store.mkdir()
    wait_for("the repair", lambda: "failing" not in nodes.ok("status"))


def test_setup_ignores_the_umask(nodes, tmp_path):
    etc, data = tmp_path / "etc/nodelink", tmp_path / "var/data"
    r = run("nodelinkd", "setup", nodes.directory / "n1.node", "--dir", etc, "--data-dir", data,
            "--user", "root", "--no-start", umask=0o077)
    assert r.returncode == 0, r.stderr
    modes = [p.stat().st_mode & 0o777 for p in (etc.parent, etc, data.parent, data)]
    assert modes == [0o755, 0o755, 0o755, 0o700]
