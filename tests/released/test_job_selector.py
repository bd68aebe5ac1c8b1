"""This client's job selectors on the nodes of earlier releases."""

import pathlib
import subprocess

import pytest
from harness import BIN, ROOT, Cluster


def released_cluster(release: str, agents: int) -> Cluster:
    build = [str(ROOT / "scripts/build-released"), release]
    done = subprocess.run(build, stdout=subprocess.PIPE, text=True, check=True)
    cluster = Cluster(nodes=1, agents=agents)
    cluster.bin = pathlib.Path(done.stdout.strip())
    return cluster


@pytest.mark.parametrize("release", ["acedf23", "9907cef"])
def test_a_named_host_outside_the_job_is_refused(release: str, tmp_path: pathlib.Path) -> None:
    with released_cluster(release, agents=3) as cluster:
        saved = cluster.nl("job", "set", "web", "--on", "a1,a2", "--", "touch", tmp_path / "ran")
        assert saved.returncode == 0, saved
        cluster.bin = BIN
        refused = cluster.nl("job", "run", "web", "a3,a1*")
        assert refused.returncode == 125 and "not for a3" in refused.stderr, refused
        assert not (tmp_path / "ran").exists()
        for selector, hosts in (("a1,a2*", ["a1", "a2"]), ("a*,!a2", ["a1"])):
            tasks = cluster.json("job", "run", "web", selector)["tasks"]
            assert [task["agent"] for task in tasks] == hosts


def test_a_rule_that_a_node_does_not_know_is_not_stored() -> None:
    with released_cluster("7b52d3c", agents=1) as cluster:
        cluster.bin = BIN
        for command in (["group", "set", "g", "*,!x"], ["job", "set", "j", "--", "true"]):
            rules = ["--no-warn", "unknown-exclusion", "--no-warn", "wide-selector"]
            saved = cluster.nl(*command[:2], *rules, *command[2:])
            assert saved.returncode == 0, saved
        exported = cluster.nl("export").stdout
        assert exported.count("wide-selector") == 2 and "unknown-exclusion" not in exported
        file = cluster.dir / "definitions.yaml"
        file.write_text(exported.replace("wide-selector", "unknown-exclusion"))
        refused = cluster.nl("apply", "-f", file)
        assert refused.returncode != 0 and "this rule in --no-warn" in refused.stderr, refused


def test_a_retry_warns_of_a_later_run_that_the_node_ignores(tmp_path: pathlib.Path) -> None:
    with released_cluster("7b52d3c", agents=2) as cluster:
        cluster.bin = BIN
        fixed, ran = tmp_path / "fixed", tmp_path / "ran"
        command = f"test -e {fixed} && echo >>{ran}"
        saved = cluster.nl("job", "set", "web", "--on", "a1,a2", "--", command)
        assert saved.returncode == 0, saved
        assert cluster.nl("job", "run", "web").returncode == 1
        retry = ["run", "--retry-failed", cluster.json("run", "list")[0]["id"]]
        assert "outdated-retry" not in cluster.nl(*retry, "--dry-run").stderr

        fixed.touch()
        assert cluster.nl("job", "run", "web").returncode == 0
        ran.unlink()
        refused = cluster.nl(*retry, "--strict")
        assert refused.returncode == 2 and "outdated-retry" in refused.stderr, refused
        assert not ran.exists()
        warned = cluster.nl(*retry)
        assert warned.returncode == 0 and "outdated-retry" in warned.stderr, warned
        assert ran.read_text() == "\n\n"
