"""Crosses the histories of a host with `join`, `leave` and a plain start. No command may run on the
wrong machine, and no other host may be harmed."""

import contextlib
import json
import os
import pathlib
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile

import pytest
from harness import SLOW, wait_for
from host_site import ACTIONS, WAIT, open_site
from node_hosts import Nodes
from node_setup import run

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="not root")


@pytest.fixture(scope="module")
def site():
    with open_site() as made:
        with open(made.nodes.conf("n1"), "a") as conf:
            conf.write(f"disconnect-grace = {2 * SLOW}s\n")
        made.restart_node(lambda: None)
        yield made


@pytest.fixture(scope="module")
def original(site):
    return site.host("original")


@pytest.fixture
def unharmed(site, original):
    """Checks after the test that the connected host `original` is still the same agent."""
    created = site.agents()["original"]["created_ms"]
    yield
    original.assert_is("original")
    assert site.agents()["original"]["created_ms"] == created


# ---- the table -----------------------------------------------------------------


@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("name", ["renamed", "same host name"])
def test_cloned(site, original, unharmed, name, action):
    """Only the cluster can recognize the copy that has the same host name."""
    copy = original.copy("original" if name == "same host name" else "copy")
    if action == "leave":
        assert "is a copy" in copy.call("leave")
        copy.assert_has_left()
        return
    copy.start()
    copy.wait_logged("is a copy of")
    if action == "start":
        original.assert_is("original")
        copy.switch_off()
        return
    assert "--name" in copy.join("--name", "original", code=1)
    assert "It was a copy of agent original" in copy.join()
    copy.agent.wait(30 * SLOW)
    copy.start()
    copy.assert_is("original-2" if name == "same host name" else "copy")
    for file in ("etc/agent.token", "etc/agent.key", "state/journal_id", "state/secrets.key"):
        assert (copy.root / file).read_bytes() != (original.root / file).read_bytes()
    copy.switch_off()


@pytest.mark.parametrize("action", ACTIONS)
def test_reimaged(site, unharmed, action):
    name = f"reimaged-{action}"
    site.host(name).switch_off()
    site.nodes.ok("agent", "label", name, "role=db")
    site.wait_offline(name)
    new = site.machine(name)
    if action == "join":
        assert f"agent delete {name}" in new.join("--name", name, code=1)
        said = new.join()
        assert f"the agent {name}-2 " in said and f"`nodelink agent delete {name}`" in said
        new.start()
        new.assert_is(f"{name}-2")
        assert site.agents()[f"{name}-2"]["labels"] == {}
    elif action == "leave":
        assert "Is this host an agent?" in new.call("leave", "--force", code=1)
    else:
        new.start()
        assert new.agent.wait(30 * SLOW) == 2
    assert site.agents()[name]["labels"] == {"role": "db"}
    assert site.agents()[name]["state"] != "connected"


@pytest.fixture(scope="module")
def expired(site):
    token = site.nodes.ok("agent", "join-token", "--uses", "4", "--ephemeral", "1s").strip()
    site.nodes.ok("schedule", "add", "setup", "expired-*", "--when", "join", "--", "true")
    made = {action: site.host(f"expired-{action}", token) for action in (*ACTIONS, "deleted")}
    site.nodes.ok("agent", "label", "expired-*", "rack=7")

    def done():
        return site.nodes.json("schedule", "show", "setup")["host_states"]["done"] == len(made)

    wait_for("the setup of each host", done, every=0.2)
    for machine in made.values():
        machine.switch_off()
    wait_for("the expiry", lambda: not {m.name for m in made.values()} & set(site.agents()),
             every=0.5)
    return made


@pytest.mark.parametrize("action", [*ACTIONS, "deleted"])
def test_expired(site, expired, unharmed, action):
    host = expired[action]
    setups = site.nodes.json("run", "list", "--schedule", "setup")
    if action == "leave":
        host.call("leave")
        host.assert_has_left()
        assert "is not known" in site.nodes.refused("agent", "delete", host.name)
        return
    if action == "deleted":
        site.nodes.ok("agent", "delete", host.name)
        host.start()
        site.wait_refused(host.name)
        host.switch_off()
        assert host.name not in site.agents()
        return
    if action == "join":
        assert "already the agent" in host.join()
    host.start()
    host.assert_is(host.name)
    agent = site.agents()[host.name]
    assert (agent["labels"], agent["ephemeral_ms"]) == ({"rack": "7"}, 1000)
    assert len(site.nodes.json("run", "list", "--schedule", "setup")) == len(setups)


def check_unknown_host(site, host, action):
    """Checks a host whose cluster has no agent with its name."""
    if action == "leave":
        host.call("leave")
        host.assert_has_left()
        return
    host.start()
    if action == "start":
        site.wait_refused(host.name)
        host.switch_off()
        assert host.name not in site.agents()
        return
    journal = (host.state / "journal_id").read_text()
    assert "again" in host.join()
    host.assert_is(host.name)
    assert (host.state / "journal_id").read_text() == journal


@pytest.mark.parametrize("action", ACTIONS)
def test_deleted(site, unharmed, action):
    host = site.host(f"deleted-{action}")
    host.switch_off()
    site.nodes.ok("agent", "delete", "--force", host.name)
    check_unknown_host(site, host, action)


@pytest.fixture(scope="module")
def newer(site, original):
    backup = site.root / "backup"
    site.nodes.ok("backup", backup)
    made = site.hosts("newer")

    def restore():
        shutil.rmtree(site.nodes.data("n1"))
        r = run("nodelinkd", "restore", backup, "--config", site.nodes.conf("n1"))
        assert r.returncode == 0, r

    site.restart_node(restore)
    return made


@pytest.mark.parametrize("action", ACTIONS)
def test_newer_than_a_restored_backup(site, newer, unharmed, action):
    check_unknown_host(site, newer[action], action)


@pytest.fixture(scope="module")
def rebuilt():
    """Yields hosts of a cluster whose address now belongs to a new cluster with another CA. That
    cluster has its own agent with the name of each host."""
    with open_site() as site:
        made = site.hosts("rebuilt")
        made["join"].start()
        site.nodes.ok("run", "rebuilt-join", WAIT, "--task-id", "t1", "--", "echo old")
        site.nodes.ok("run", "rebuilt-join", "--detach", "--",
                      f"cd {site.mount}; touch runs; until [ -e go ]; do sleep 0.2; done; "
                      "echo output; touch ended")
        wait_for("the task", (made["join"].root / "runs").exists)
        old = site.nodes
        old.close()

        class SameAddress(Nodes):
            def place(self, name):
                self.places[name] = old.places[name]
                return self.places[name]

        site.nodes = SameAddress(site.root / "second")
        yield site, made


@pytest.mark.parametrize("action", ACTIONS)
def test_cluster_rebuilt(rebuilt, action):
    site, host = rebuilt[0], rebuilt[1][action]
    namesake = site.host(host.name)
    if action == "join":
        # /proc/locks can omit the supervisor's lock while other processes release theirs.
        (host.root / "locks").touch()
        assert "tasks of the previous agent still run" in host.join()
        (host.root / "locks").unlink()
        host.agent.wait(30 * SLOW)
        host.start()
        agent = f"{host.name}-2"
        host.assert_is(agent)
        # The old journal would answer this id with the old result.
        assert site.nodes.ok("run", agent, "--task-id", "t1", "--", "echo new") == "new\n"
        (host.root / "go").touch()
        wait_for("the end of the old task", (host.root / "ended").exists)
    elif action == "leave":
        assert "--force" in host.call("leave", code=1)
        assert "did not confirm" in host.call("leave", "--force")
        host.assert_has_left()
    else:
        host.start()
        host.wait_logged("connect failed")
    namesake.assert_is(host.name)


# ---- other histories -----------------------------------------------------------


def test_an_image_whose_agent_never_connected(site):
    """Each copy runs the image's own join line at every boot."""
    image = site.machine("image")
    token = site.nodes.ok("agent", "join-token", "--uses", "2").strip()
    image.join("--label", "built=here", token=token)
    with open(image.conf, "a") as conf:
        conf.write("task-users = nobody\n")
    copy = image.copy("from-image")
    assert "the agent from-image " in copy.join("--name", "from-image", token=token)
    assert "nothing was changed" in copy.join("--name", "from-image", token=token)
    assert "task-users = nobody" in copy.conf.read_text()
    assert "built=here" not in copy.conf.read_text()
    assert "nothing was changed" in image.join(token=token)


def test_a_new_machine_id_or_a_lost_configuration_keeps_the_identity(site):
    host = site.host("steady")
    host.id = secrets.token_hex(16)
    (host.root / "id").write_text(host.id + "\n")
    assert "nothing was changed" in host.join()
    host.conf.unlink()
    assert "another agent" in host.join(code=1)
    host.switch_off()
    assert "the agent steady of" in host.join()
    host.start()
    host.assert_is("steady")


def test_a_copy_without_its_configuration_file(site, original, unharmed):
    copy = original.copy("original")
    copy.conf.unlink()
    assert "the agent original-" in copy.join()
    assert not (copy.state / "journal").exists()


@pytest.mark.parametrize("written", ["nothing", "agent.key", "agent.conf"])
def test_an_interrupted_join_of_a_copy_yields_one_agent(site, original, unharmed, written):
    """A mount point cannot be replaced, so it stops `join` at that file."""
    name = "cut-" + written.replace(".", "-")
    copy = original.copy(name)
    blocked = {"nothing": "agent.key", "agent.key": "agent.pem", "agent.conf": "agent.token"}
    file = copy.root / "etc" / blocked[written]
    subprocess.run(["mount", "--bind", file, file], check=True)
    try:
        assert "can't be written" in copy.join("--name", name, code=1)
    finally:
        subprocess.run(["umount", file], check=True)
    copy.join("--name", name)
    copy.start()
    copy.assert_is(name)
    assert [agent for agent in site.agents() if agent.startswith(name)] == [name]
    copy.switch_off()


def test_a_restored_host_keeps_its_name_and_the_old_machine_can_not_delete_it(site):
    old = site.host("restored")
    old.switch_off()
    site.nodes.ok("agent", "label", "restored", "role=db")
    site.wait_offline("restored")
    new = old.copy("restored")
    shutil.copy(old.root / "id", new.root / "id")
    assert "already the agent restored;" in new.join()
    new.id = secrets.token_hex(16)  # only so that assert_is can tell the two apart
    (new.root / "id").write_text(new.id + "\n")
    new.start()
    new.assert_is("restored")
    assert "stays in the cluster" in old.call("leave")
    new.assert_is("restored")
    assert site.agents()["restored"]["labels"] == {"role": "db"}
    new.switch_off()


def test_a_renamed_copy_takes_over_only_when_it_is_accepted(site):
    lost = site.host("golden")
    lost.switch_off()
    wait_for("the loss", lambda: site.agents()["golden"]["state"] == "lost", every=0.3)
    copy = lost.copy("from-golden")
    copy.start()
    copy.wait_logged("but another host name")
    assert site.agents()["golden"]["state"] == "lost"
    site.nodes.ok("agent", "accept", "golden")
    copy.assert_is("golden")
    assert site.agents()["golden"]["previous_machine"]["hostname"] == "golden"
    assert "had this name until" in site.nodes.ok("agent", "show", "golden")
    wait_for("the audit line", lambda: "replaced machine 1, golden" in site.nodes.ok("audit"),
             every=0.3)
    assert "already the agent golden;" in copy.join()
    assert "stays in the cluster" not in copy.call("leave")
    assert "golden" not in site.agents() and not (copy.state / "secrets.key").exists()


def test_another_machine_does_not_pass_the_health_check_of_a_run(site):
    host = site.host("checked")
    run_id = site.nodes.ok("run", "checked", "--detach", "--verify",
                           f"touch {site.mount}/asked; ! grep -q {host.id} {site.mount}/id",
                           "--", "true").split()[0]
    wait_for("the first check", (host.root / "asked").exists)
    host.switch_off()
    copy = host.copy("checked")
    copy.start()
    copy.assert_is("checked")

    def state():
        return json.loads(site.nodes.nodelink("run", "show", run_id, "-o", "json").stdout)["state"]

    wait_for("the failure of the run", lambda: state() in ("failed", "stopped"), every=0.3)
    assert not (copy.root / "asked").exists()
    copy.switch_off()


def test_containers_from_the_image_of_a_joined_host(site):
    image = site.host("layer")
    image.switch_off()
    site.wait_offline("layer")
    container = site.machine("container")
    # The file system of the temporary folder may itself be an overlay, which can't hold changes.
    changes = pathlib.Path(tempfile.mkdtemp(dir=site.root))
    with contextlib.ExitStack() as mounts:
        def mount(*args):
            subprocess.run(["mount", *args], check=True)
            mounts.callback(subprocess.run, ["umount", "--lazy", args[-1]], check=True)

        mount("-t", "tmpfs", "changes", changes)
        for part in ("upper", "work"):
            (changes / part).mkdir()
        mount("-t", "overlay", "container", "-o",
              f"lowerdir={image.root},upperdir={changes}/upper,workdir={changes}/work",
              container.root)
        assert "It was a copy of agent layer" in container.join()
        assert "already the agent container;" in container.join()


def test_an_old_join_token_does_not_undo_a_revocation(site):
    token = site.nodes.ok("agent", "join-token", "--uses", "5").strip()
    host = site.machine("revoked")
    host.join(token=token)
    site.nodes.ok("agent", "token", "revoke", "revoked")
    assert "was revoked after this join token" in host.join(token=token, code=1)
    assert "revoked-2" not in site.agents()
    assert "the agent revoked-2 " in host.join()


def test_damaged_small_files(site):
    host = site.host("damaged")
    host.switch_off()
    for name in ("journal_id", "epoch", "secrets.key", "newest-task", "servers.cache"):
        (host.state / name).write_text("")
    assert "epoch was damaged" in host.join()
    host.start()
    host.assert_is("damaged")
    host.switch_off()
    (host.root / "etc/agent.token").write_text("")
    assert "agent.token is missing or damaged" in host.join(code=1)


def test_a_host_stays_in_a_working_cluster(site, rebuilt, original, unharmed):
    before = original.conf.read_text()
    assert "of another cluster" in original.join(nodes=rebuilt[0].nodes, code=1)
    assert original.conf.read_text() == before and "original" not in rebuilt[0].agents()


def rotate_ca(nodes):
    nodes.ok("cert", "rotate-ca", "--dir", nodes.directory, "--again", "--yes")
    nodes.ok("cert", "rotate-ca", "--dir", nodes.directory, "--overlap", "0s", "--yes")
    return (nodes.directory / "ca.pem").read_text()


def test_join_adopts_the_current_ca():
    with open_site() as site:
        old_token = site.nodes.ok("agent", "join-token", "--uses", "2").strip()
        once, twice = site.machine("once"), site.machine("twice")
        for host in (once, twice):
            host.join(token=old_token)
        ca = rotate_ca(site.nodes)
        assert "were updated" in once.join()
        assert (once.root / "etc/agent-ca.pem").read_text() == ca
        assert "does not confirm its CA" in once.join(token=old_token, code=1)
        assert "nothing was changed" in twice.join(token=old_token)
        ca = rotate_ca(site.nodes)
        assert "already the agent twice" in twice.join()
        assert (twice.root / "etc/agent-ca.pem").read_text() == ca
        twice.start()
        twice.assert_is("twice")


# ---- without root --------------------------------------------------------------


def test_an_agent_without_root():
    nobody = pwd.getpwnam("nobody")
    user = ["setpriv", f"--reuid={nobody.pw_uid}", f"--regid={nobody.pw_gid}", "--clear-groups"]
    with open_site() as site:
        fresh, converted = site.machine("fresh"), site.host("converted")
        assert "has no user" in fresh.join("--user", "no-such-user", code=2)
        key = (converted.state / "secrets.key").read_text()
        for host in (fresh, converted):
            host.join("--user", "nobody")
            host.start(user)
            assert site.nodes.ok("run", host.name, WAIT, "--", "id -un") == "nobody\n"
            assert site.nodes.ok("run", host.name, "--as", "nobody", "--", "id -un") == "nobody\n"
            site.nodes.refused("run", host.name, "--as", "root", "--", "true", code=125)
            assert {file.name for file in host.conf.parent.iterdir()} == {
                "agent.conf", "agent-credentials"}
        assert (converted.state / "secrets.key").read_text() == key
        site.nodes.refused("run", "fresh", "--", f"test -w {site.mount}/etc/agent.conf")

        credentials = fresh.root / "etc/agent-credentials"
        certificate, ca = (credentials / "agent.pem").read_text(), rotate_ca(site.nodes)

        def follows():
            fresh.agent.send_signal(signal.SIGHUP)  # skips the wait for the next check
            return (credentials / "agent-ca.pem").read_text() == ca

        wait_for("the new CA", follows, every=1)
        assert (credentials / "agent.pem").read_text() != certificate
        assert "new certificate" in fresh.call("renew")

        # Root replaces the token, and `join` gives the new file to the agent's user.
        site.nodes.ok("agent", "token", "revoke", "fresh")
        (credentials / "agent.token").unlink()
        site.nodes.ok("agent", "token", "create", "fresh", "--out", credentials / "agent.token")
        assert "already the agent fresh" in fresh.join()
        fresh.assert_is("fresh")
        site.nodes.ok("agent", "delete", "--force", "fresh")
        assert "again" in fresh.join()
        fresh.assert_is("fresh")
        assert {file.lstat().st_uid for file in credentials.iterdir()} == {nobody.pw_uid}

        assert "as root" in fresh.call("leave", user=user, code=1)
        fresh.call("leave")
        fresh.assert_has_left()
        assert "fresh" not in json.dumps(site.agents())
