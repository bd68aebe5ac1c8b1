"""--hosts-from selects the hosts that Ansible selects, or refuses the inventory."""

import json
import os
import shutil
import subprocess

import pytest

from harness import SLOW, Cluster, stubs
from inventory_cases import Case, seed_of

# These settings make Ansible fail on an invalid inventory. They also turn off variable plugins,
# which would take most of its run time.
ANSIBLE_CFG = """
[defaults]
duplicate_dict_key = ignore
vars_plugins_enabled =
[inventory]
any_unparsed_is_failed = true
"""

needs_ansible = pytest.mark.skipif(
    not shutil.which("ansible-inventory"),
    reason="ansible-core is not installed (scripts/bootstrap installs it)",
)


def add_agents(cluster, names):
    """An agent needs only a token to be selected.

    The connection is new each time, because an idle Python client does not answer keepalive pings.
    """
    control, channel = cluster.stub("n1", options=[("grpc.use_local_subchannel_pool", 1)])
    with channel:
        for name in names:
            control.CreateAgentToken(stubs()["control"].CreateAgentTokenRequest(agent_id=name))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        add_agents(c, ["a2", "a3", "db:1", "a3:22"])
        yield c


def preview(cluster, source, *selector, **kw):
    return cluster.nl("run", "--hosts-from", source, *selector, "--dry-run", **kw)


def selected(cluster, source, *selector, **kw):
    r = preview(cluster, source, *selector, **kw)
    assert r.returncode == 0 or (r.returncode == 126 and "no agent matches" in r.stderr), r
    return set(r.stdout.split())


def refusal(cluster, source, *selector, **kw):
    r = preview(cluster, source, *selector, **kw)
    assert r.returncode == 2 and not r.stdout, r
    return r.stderr


def ansible_list(sources, home):
    (home / "ansible.cfg").write_text(ANSIBLE_CFG)
    r = subprocess.run(
        ["ansible-inventory", "--list", *(f"--inventory={source}" for source in sources)],
        env={"PATH": os.environ["PATH"], "HOME": str(home), "LC_ALL": "C.UTF-8"},
        cwd=home,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60 * SLOW,
    )
    assert r.returncode == 0, r.stderr
    return r.stdout


def members(listing, group):
    entry = listing.get(group, {})
    children = (members(listing, child) for child in entry.get("children", []))
    return set(entry.get("hosts", [])).union(*children)


def compare(cluster, directory, seeds):
    sources = {seed: Case(seed).write(directory) for seed in seeds}
    output = ansible_list(sources.values(), directory)
    listing = json.loads(output)
    known = {child for entry in listing.values() for child in entry.get("children", [])}
    add_agents(cluster, members(listing, "all"))
    for seed, source in sources.items():
        hosts = {host for host in members(listing, "all") if seed_of(host) == seed}
        if not hosts:
            assert "lists no agents" in refusal(cluster, source)
            continue
        assert selected(cluster, source) == hosts, source
        for group in ["ungrouped", *Case(seed).groups]:
            expected = members(listing, group) & hosts
            if group not in known:
                assert f"no group {group}" in refusal(cluster, source, f"@{group}")
            elif group.startswith("frozen"):
                assert selected(cluster, source, f"!@{group}") == hosts - expected, source
            else:
                assert selected(cluster, source, f"@{group}") == expected, (source, group)
    for group in ["all", "ungrouped", *sorted(known)[:3]]:
        assert selected(cluster, "-", f"@{group}", input=output) == members(listing, group)


@needs_ansible
def test_same_hosts_as_ansible(cluster, tmp_path):
    compare(cluster, tmp_path, range(1, 9))


@needs_ansible
def test_same_hosts_as_ansible_with_more_seeds(cluster, tmp_path):
    """NL_SEEDS=FIRST-LAST selects other cases."""
    first, last = map(int, os.environ.get("NL_SEEDS", "9-38").split("-"))
    for start in range(first, last + 1, 10):
        compare(cluster, tmp_path, range(start, min(start + 10, last + 1)))


def test_ports_and_agent_names_with_a_colon(cluster):
    assert selected(cluster, "-", input="[web]\na1:2222\ndb:1\n") == {"a1", "db:1"}
    assert selected(cluster, "-", input="a3:22\n") == {"a3:22"}
    assert "line 2: 'a3:22' matches two agents" in refusal(cluster, "-", input="[web]\na3:22\n")
    assert selected(cluster, "-", input="[web]\n[a3]:22\na3:[22:22]\n") == {"a3", "a3:22"}


def test_groups_of_the_inventory_hide_those_of_the_cluster(cluster):
    assert cluster.nl("group", "set", "frozen", "a2").returncode == 0
    assert selected(cluster, "-", "!@frozen", input="a1\na2\n") == {"a1"}
    empty = "a1\na2\n[frozen]\n"
    assert selected(cluster, "-", "!@frozen", input=empty) == {"a1", "a2"}
    assert selected(cluster, "-", "@frozen,a1", input=empty) == {"a1"}
    assert selected(cluster, "-", "&@frozen", input=empty) == set()
    typo = "all: {hosts: {a1: , a2: }}\nfrozen: {host: a1}\n"
    message = refusal(cluster, "-", "!@frozen", input=typo)
    assert "line 2: skipping 'host'" in message and "group 'frozen' has no hosts" in message


@pytest.mark.parametrize(
    "name, create, message",
    [
        ("more.ini", lambda path: path.write_text("a2\n"), "only since version 2.19"),
        ("more.toml", lambda path: path.write_text("[web.hosts.a2]\n"), "TOML"),
        ("cloud.yml", lambda path: path.write_text("plugin: aws_ec2\n"), "plugins"),
        ("bad", lambda path: path.write_text("a2\n[web:child]\n"), "bad, line 2"),
        ("binary", lambda path: path.write_bytes(b"\x7fELF\0"), "not text"),
        ("loop", lambda path: path.symlink_to("."), "loop of symbolic links"),
        ("dangling", lambda path: path.symlink_to("nowhere"), "not found"),
        ("fifo", os.mkfifo, "not a regular file"),
    ],
)
def test_directory_with_an_unusable_file(cluster, tmp_path, name, create, message):
    (tmp_path / "hosts").write_text("a1\n")
    create(tmp_path / name)
    error = refusal(cluster, tmp_path)
    assert f"{tmp_path}/{name}" in error and message in error


def test_scripts_are_not_run(cluster, tmp_path):
    script = tmp_path / "hosts"
    script.write_text("a1\n")
    script.chmod(0o755)
    assert selected(cluster, script) == {"a1"}
    script.write_text(f"#!/bin/sh\ntouch {tmp_path}/started\n")
    assert "does not run inventory scripts" in refusal(cluster, script)
    assert not (tmp_path / "started").exists()
