"""Names in the Ansible inventory never send a play to the wrong host unnoticed."""

import json
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from harness import ROOT, SLOW, Cluster

SHADOWS = ["role_db", "all", "localhost", "::1"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as c:
        commands = [["label", "a1", "role=db", "site=東京", "env=prod-eu"],
                    ["label", "a2", "site=大阪", "env=prod.eu"]]
        for command in commands + [["token", "create", name] for name in SHADOWS]:
            done = c.nl("agent", *command)
            assert done.returncode == 0, done.stderr
        yield c


def list_hosts(cluster: Cluster, home: pathlib.Path, pattern: str,
               **env: str) -> subprocess.CompletedProcess:
    command = ["ansible", "-i", cluster.bin / "nodelink-inventory", pattern, "--list-hosts"]
    env = dict(cluster.env, LC_ALL="C.UTF-8", ANSIBLE_HOME=str(home), **env)
    return subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True,
                          text=True, errors="replace", timeout=120 * SLOW)


def test_a_host_cannot_take_the_name_of_a_group(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    done = list_hosts(cluster, tmp_path, "role_db,site_大阪,agent@all")
    assert done.stdout.split()[2:] == ["a1", "a2", "agent@all"], done.stdout + done.stderr
    # The group keeps its name even while the filter leaves it empty.
    done = cluster.nl("agent", "list", "-o", "ansible", "--state", "never_connected")
    inventory = json.loads(done.stdout)
    hosts = {name: host["ansible_host"] for name, host in inventory["_meta"]["hostvars"].items()}
    assert hosts == {f"agent@{name}": name for name in SHADOWS}
    assert sorted(inventory["nodelink"]["hosts"]) == sorted(hosts) and "role_db" not in inventory
    assert done.stderr.count("agent role_db is listed as agent@role_db") == 1


def test_labels_that_share_a_group_are_reported(cluster: Cluster) -> None:
    done = cluster.nl("agent", "list", "a[1-2]", "-o", "ansible")
    inventory = json.loads(done.stdout)
    assert inventory["site_東京"]["hosts"] == ["a1"] and inventory["site_大阪"]["hosts"] == ["a2"]
    assert inventory["site_______"]["hosts"] == inventory["env_prod_eu"]["hosts"] == ["a1", "a2"]
    (warning,) = done.stderr.splitlines()
    assert "'env=prod-eu' and 'env=prod.eu' share the group env_prod_eu" in warning


def test_the_guide_makes_ansible_fail_without_a_cluster(cluster: Cluster,
                                                        tmp_path: pathlib.Path) -> None:
    words = (ROOT / "docs/guides/ansible.md").read_text().split()
    name, value = words[words.index("export") + 1].split("=")
    done = list_hosts(cluster, tmp_path, "role_db", NODELINK_TOKEN="wrong", **{name: value})
    assert done.returncode != 0 and "hosts (" not in done.stdout, done.stdout + done.stderr
