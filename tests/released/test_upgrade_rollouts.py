"""Rollouts of release 0.3.0 after a rolling upgrade."""

import pathlib
import subprocess

from deployments import WEB, Balancer
from harness import BIN, ROOT, Cluster
from upgrading import restart


def test_rollouts_of_the_last_release_finish(tmp_path: pathlib.Path) -> None:
    build = [str(ROOT / "scripts/build-released"), "9907cef"]
    done = subprocess.run(build, stdout=subprocess.PIPE, text=True, check=True)
    cluster = Cluster(nodes=3, agents=5)
    cluster.bin = old = pathlib.Path(done.stdout.strip())
    with cluster:
        sites = {}
        for name in ("retried", "rolled-back", "active"):
            (tmp_path / name).mkdir()
            lb = sites[name] = Balancer(cluster, tmp_path / name)
            # Another hook host keeps the three services unrelated.
            hooks = ["--hooks-on", f"a{len(sites)}", *lb.hooks()[2:]]
            lb.nl("job", "set", f"migrate-{name}", "--on", WEB, "--pick", "1", "--",
                  lb.command("migrate"))
            lb.nl("job", "set", f"deploy-{name}", "--on", WEB, "--batch", "2", *hooks, "--verify",
                  lb.command("verify"), "--", lb.command("deploy"))
            lb.nl("job", "set", name, "--step", f"migrate-{name}", "--step", f"deploy-{name}")
            lb.set("hold-deploy-a2" if name == "active" else "fail-deploy-a3")
        retried, rolled_back, active = sites.values()
        failed = retried.fail("job", "run", "retried")
        rolled_back.fail("job", "run", "rolled-back")
        run = active.start("job", "run", "active")
        active.wait_for("deploy a2")

        for node in ("n1", "n2"):
            restart(cluster, node, BIN)
        cluster.bin = BIN
        early = cluster.nl("unfinished", "list", "--addr", cluster.addr("n1"))
        assert early.returncode != 0 and "until every node" in early.stderr, early
        restart(cluster, "n3", BIN)
        cluster.bin = old  # the client of the last release follows the node's order
        for lb in (retried, rolled_back):
            lb.unset("fail-deploy-a3")
            lb.forget()
        retried.nl("run", "--retry-failed", failed)
        assert retried.lines() == ["drain a3", "deploy a3", "verify a3", "ready a3"]
        rolled_back.nl("job", "run", "deploy-rolled-back")
        assert rolled_back.lines("drain") == ["drain a3", "drain a1 a2", "drain a4"]

        active.set("fail-deploy-a4")
        active.unset("hold-deploy-a2")
        active.nl("run", "follow", run, code=1)
        assert sorted(active.lines("migrate", "deploy")) == [
            "deploy a1", "deploy a2", "deploy a3", "deploy a4", "migrate a1"]
        active.unset("fail-deploy-a4")
        active.forget()
        active.nl("job", "run", "active")
        assert active.lines("drain") == ["drain a4", "drain a1 a2", "drain a3"]
        assert [lb.out() for lb in sites.values()] == [[], [], []]
        cluster.bin = BIN
        cluster.verify()
