"""Ordinary events in a host's life do not cost it its name (P26). test_state_identity_model has
the orders of events, and test_host_histories the copies."""

import os
import re
import shutil
from collections.abc import Iterator

import pytest
from harness import SLOW, wait_for
from host_site import Machine, Site, open_site

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="not root")


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with open_site() as made:
        with open(made.nodes.conf("n1"), "a") as conf:
            conf.write(f"disconnect-grace = {2 * SLOW}s\n")
        made.restart_node(lambda: None)
        yield made


def migrate(old: Machine) -> Machine:
    """Returns a machine with the files, the host name and the machine ID of `old`."""
    old.switch_off()
    new = old.copy(old.name)
    new.id = old.id
    shutil.copy(old.root / "id", new.root / "id")
    (new.root / "successor").touch()
    return new


def runs_on_successor(site: Site, agent: str) -> bool:
    names = site.nodes.ok("run", agent, f"--wait-for-agent={30 * SLOW}s", "--", f"ls {site.mount}")
    return "successor" in names.split()


def test_the_old_machine_waits_until_its_successor_is_lost(site: Site) -> None:
    old = site.host("moved")
    new = migrate(old)
    new.start()
    assert runs_on_successor(site, "moved")
    old.start()
    old.wait_logged("another machine has replaced this one as agent moved")
    wait_for("the note", lambda: "had this name earlier" in site.nodes.ok("agent", "show", "moved"),
             every=0.3)
    assert runs_on_successor(site, "moved")
    new.switch_off()
    site.wait_offline("moved")
    assert not runs_on_successor(site, "moved")
    old.switch_off()


@pytest.mark.parametrize("cluster", ["knows", "forgot"])
def test_join_does_not_add_up_a_rename_and_a_migration(site: Site, cluster: str) -> None:
    old = site.host(cluster)
    old.switch_off()
    old.name += "-renamed"
    old.start()
    old.assert_is(cluster)
    new = migrate(old)
    site.wait_offline(cluster)
    if cluster == "forgot":
        site.nodes.ok("agent", "delete", "--force", cluster)
    said = new.join()
    assert re.search(rf"the agent {cluster}[ ;]", said) and "copy" not in said, said


def test_the_steps_for_a_reinstalled_host_keep_its_labels(site: Site) -> None:
    site.host("reinstalled").switch_off()
    site.nodes.ok("agent", "label", "reinstalled", "role=db")
    site.wait_offline("reinstalled")
    new = site.machine("reinstalled")
    said = new.join()
    assert "`nodelink agent token create reinstalled`" in said and "deletes those labels" in said
    assert f"{site.mount}/etc/agent.token" in said
    new.call("leave")
    file = new.root / "etc/agent.token"
    file.touch(0o600)
    file.write_text(site.nodes.ok("agent", "token", "create", "reinstalled"))
    assert "the agent reinstalled of" in new.join()
    new.start()
    new.assert_is("reinstalled")
    assert site.agents()["reinstalled"]["labels"] == {"role": "db"}
    assert "reinstalled-2" not in site.agents()
    new.switch_off()


@pytest.mark.parametrize("action", ["join", "leave"])
def test_a_copy_that_has_departed_is_not_offered(site: Site, action: str) -> None:
    name = f"cloned-{action}"
    host = site.host(name)
    copy = host.copy(name)
    copy.start()
    advice = f"agent accept {name} --machine 2"
    wait_for("the advice", lambda: advice in site.nodes.nodelink("status").stdout, every=0.3)
    copy.wait_logged("is a copy of")
    if action == "join":
        copy.join()
    else:
        copy.call("leave")
    wait_for("no copy", lambda: not site.agents()[name]["copies"], every=0.3)
    assert advice not in site.nodes.nodelink("status").stdout
    assert "under its own name" in site.nodes.refused("agent", "accept", name, "--machine", "2")
    host.assert_is(name)
    host.switch_off()


@pytest.mark.skipif(not os.path.isfile("/etc/machine-id"), reason="no /etc/machine-id")
def test_a_recreated_container_keeps_its_name_but_a_clone_does_not(site: Site) -> None:
    host = site.machine("container")
    host.join()
    for name in ("0123456789ab", "ba9876543210", "container"):
        host.start_as_container(name)
        host.assert_is("container")
    host.start_as_container("clone")
    host.wait_logged("but another host name")
    site.wait_offline("container")
    site.nodes.ok("agent", "accept", "container")
    host.assert_is("container")
    host.switch_off()


def test_a_moved_host_without_a_valid_certificate_can_be_accepted() -> None:
    with open_site() as strict:
        nodes = strict.nodes
        old = strict.host("img")
        old.switch_off()
        ca = ["--ca", nodes.directory / "ca.pem", "--ca-key", nodes.directory / "ca.key"]
        nodes.ok("cert", "issue", "admin", "--dir", nodes.directory, *ca)
        nodes.env["NODELINK_CLIENT_CERT"] = str(nodes.directory / "admin.pem")
        nodes.env["NODELINK_CLIENT_KEY"] = str(nodes.directory / "admin.key")
        with open(nodes.conf("n1"), "a") as conf:
            conf.write("tls-client-auth = true\n")
        strict.restart_node(lambda: None)
        strict.wait_offline("img")

        new, clone = old.copy("renamed"), old.copy("clone")
        certificate = new.root / "etc/agent.pem"
        certificate.unlink()
        assert "`nodelink agent accept img`" in new.call("renew", code=1)
        advice = "agent accept img --machine 2"
        wait_for("the advice", lambda: advice in nodes.nodelink("status").stdout, every=0.3)
        assert "machine 2, renamed" in nodes.ok("agent", "show", "img")
        new.call("renew", code=1)
        assert not certificate.exists()

        nodes.ok("agent", "accept", "img")
        clone.call("renew", code=1)
        new.call("renew")
        new.start()
        new.assert_is("img")
