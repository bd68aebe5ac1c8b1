"""Older clients and nodes with requests whose rules they do not know."""

import pytest

import released
from harness import BIN, Cluster, wait_for
from rollout_fleet import Fleet, add_hosts
from upgrading import old, restart  # noqa: F401


@pytest.mark.parametrize("old", ["acedf23"], indirect=True)
def test_an_old_client_does_not_drop_newer_rules(old, tmp_path):  # noqa: F811
    def refused(*args):
        done = released.call(old / "nodelink", *args, env=c.env)
        assert done.returncode != 0 and f.took() == [], (args, done.stderr)
        return done.stderr

    with Cluster(nodes=1, agents=4) as c:
        f = Fleet(c, tmp_path)
        add_hosts(c)
        f.breaks("up", "a1")
        for flags in (["--pick", "1"], f.hooks(), ["--reboot-if", "true"]):
            run = f.ends(1, "run", "a1,a9", *flags, "--", f.note("up"))["run"]
            f.ok("job", "set", "up", "--on", "role=web", *flags, "--", f.note("up"))
            f.took()
            assert "upgrade nodelink" in refused("run", "--retry-failed", run)
            assert "upgrade nodelink" in refused("job", "run", "up")
            assert "upgrade nodelink" in refused("job", "run", "up", "a2")

        f.release()
        f.breaks("deploy", "a2")
        run = f.ends(1, "job", "run", "release", "v=7")["run"]
        f.took()
        assert "upgrade nodelink" in refused("job", "run", "release", "*", "v=7")
        refused("run", "--retry-failed", run)

        # Its retry of a run without such rules works, and starts with the failed check.
        check = f.breaks("check", "a4")
        run = f.ends(1, "run", "a[2-3]", "--batch", 1, "--check", f.note("check"), "--check-on",
                     "a4", "--", f.note("up"))["run"]
        check.unlink()
        f.took()
        done = released.call(old / "nodelink", "run", "--retry-failed", run, env=c.env)
        assert done.returncode == 0 and f.took() == ["check a4", "up a3"], done.stderr


@pytest.mark.parametrize("old", ["7b52d3c"], indirect=True)
def test_an_old_node_does_not_revoke_the_newest_token(old):  # noqa: F811
    cluster = Cluster(nodes=3, agents=1)
    cluster.bin = old
    with cluster as c:
        assert c.nl("agent", "token", "create", "a1", "--out", c.dir / "a1/token").returncode == 0
        restart(c, "n1", BIN)
        c.bin = BIN
        for node in ("n1", "n2"):
            done = c.nl("agent", "token", "revoke", "a1", "--old", "--addr", c.addr(node))
            assert done.returncode == 1 and "upgrade" in done.stderr.lower(), done
        assert c.json("agent", "show", "a1")["has_token"]
        for node in ("n2", "n3"):
            restart(c, node, BIN)
        wait_for("the revocation", lambda: "Revoked" in c.nl(
            "agent", "token", "revoke", "a1", "--old").stdout)
        c.verify()
