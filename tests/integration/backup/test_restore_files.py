"""`nodelinkd restore --dir` and `setup` bring a lost cluster back on empty servers, as
docs/guides/backup.md describes."""

import hashlib
import json
import re
import shlex
import shutil
import subprocess
import tarfile

import manual
import pytest
from disk_faults import needs_mount
from harness import BIN, ROOT, SLOW, wait_for
from node_hosts import Nodes
from node_setup import run
from webhooks import Receiver

PATIENCE = f"{60 * SLOW}s"
SETTINGS = "retention-time = 48h\nrecord-sessions = true\n"


def private(path, text):
    path.write_text(text)
    path.chmod(0o600)
    return path


def documented_restore():
    """Without --node, as the guide says for servers that have the old addresses."""
    return shlex.split(manual.read("backup", "^nodelinkd restore .*--node").split(" --node")[0])


def node_file(path):
    return json.loads(path.read_bytes().split(b"\0")[0])


def rewrite_header(source, target, change):
    magic, head, rest = source.read_bytes().split(b"\n", 2)
    content = b"\n".join([magic, json.dumps(change(json.loads(head))).encode(), rest[:-32]])
    target.write_bytes(content + hashlib.sha256(content).digest())
    return target


def as_released(head):
    """The header of a backup of version 0.2.0."""
    later = ("settings", "local_settings", "secret_check", "tls", "certificate", "ca", "http_url")
    head["members"] = [{k: v for k, v in m.items() if k not in later} for m in head["members"]]
    return {k: v for k, v in head.items() if k not in later}


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    """A stopped cluster that grew from n1 to n1 and n2, and whose CA was rotated. It left a backup
    and a copy of the cluster directory from before, during and after the rotation."""
    nodes = Nodes(tmp_path_factory.mktemp("lost"))
    root = nodes.root

    def keep(stage):
        nodes.ok("backup", root / f"{stage}.backup", "--addr", nodes.address("n1"))
        shutil.copytree(nodes.directory, root / stage)

    with Receiver() as nodes.receiver:
        try:
            conf = re.sub(r"(?m)^leave-orphans.*\n", "", nodes.conf("n1").read_text())
            headers = private(root / "headers", "Authorization: x\n")
            nodes.conf("n1").write_text(f"{conf}{SETTINGS}trace-headers-file = {headers}\n")
            nodes.kill("n1")
            nodes.start("n1")
            nodes.ok("status", "--wait", "healthy", "--timeout", PATIENCE)
            nodes.add("n2")
            nodes.start_agent()
            nodes.ok("notify", "add", "ops", "--kind", "webhook",
                     "--url-file", private(root / "url", nodes.receiver.url),
                     "--key-file", private(root / "key", nodes.receiver.key))
            invitation = nodes.ok("user", "invite", "ann", "--role", "viewer")
            login = shlex.split(re.search(r"nodelink (login .*)", invitation)[1])
            done = run("nodelink", *login, env={**nodes.env, "XDG_CONFIG_HOME": str(root / "ann")})
            assert done.returncode == 0, done.stderr
            keep("before")
            rotate = ("cert", "rotate-ca", "--dir", nodes.directory, "--yes")
            nodes.ok(*rotate, "--again")
            keep("during")
            nodes.ok(*rotate, "--overlap", "0s")
            renewed = run("nodelink-agent", "renew", "--dir", root / "a1/etc")
            assert renewed.returncode == 0, renewed.stderr
            private(root / "join.token", nodes.ok("agent", "join-token"))
            keep("after")
        finally:
            nodes.close()
        yield nodes


class Site(Nodes):
    """Empty servers, and an operator's machine with only a backup and the cluster directory."""

    def __init__(self, root, lost):
        self.root, self.directory, self.running, self.agent = root, root / "prod", {}, None
        self.lost, self.places = lost, dict(lost.places)
        self.env = {**lost.env, "XDG_CONFIG_HOME": str(root / "config")}
        self.use("after", "after")

    def use(self, backup, directory):
        shutil.copy(self.lost.root / f"{backup}.backup", self.root / "nodelink.backup")
        shutil.rmtree(self.directory, ignore_errors=True)
        shutil.copytree(self.lost.root / directory, self.directory)

    def restore(self, *flags, code=0):
        before = self.files()
        done = run(*documented_restore(), *flags, env=self.env, cwd=self.root)
        assert done.returncode == code, done.stdout + done.stderr
        assert code == 0 or self.files() == before
        return done.stdout + done.stderr

    def files(self):
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}

    def bring_up(self, *names):
        for name in names:
            self.set_up(name)
            self.start(name)
        check = manual.read("backup", "^nodelink status --wait")
        self.ok(*shlex.split(check)[1:], "--timeout", PATIENCE)
        assert sorted(self.list()) == sorted(names)

    def start_old_agent(self, *flags):
        with open(self.root / "agent.log", "a") as log:
            self.agent = subprocess.Popen(
                [BIN / "nodelink-agent", "--config", self.lost.root / "a1/etc/agent.conf",
                 "--supervisor-idle-exit", "1s", *flags], stdout=log, stderr=log)
        wait_for("the host is back",
                 lambda: self.nodelink("run", "a1", "--", "true").returncode == 0, every=0.3)

    def check_notifications(self):
        seen = len(self.lost.receiver.events())
        self.ok("hold", "release")
        self.ok("notify", "test", "ops")
        self.lost.receiver.wait(seen + 1)


@pytest.fixture
def site(tmp_path, lost):
    site = Site(tmp_path, lost)
    yield site
    site.close()


def test_the_documented_procedure_after_a_ca_rotation(site, lost):
    said = site.restore()
    assert "nodelinkd setup n2.node" in said and "trace-headers-file is not restored" in said
    assert said.count("note: ") == 1, said
    for name in ("n1.node", "n2.node", "n1.node.old"):
        assert (site.directory / name).stat().st_mode & 0o777 == 0o600
    site.bring_up("n1", "n2")

    site.start_old_agent()
    secret = private(site.root / "db", "sealed value")
    read = 'cat "$NODELINK_SECRETS/db" | wc -c'
    assert site.ok("run", "a1", "--secret", f"db={secret}", "--", read).strip() == "12"
    site.check_notifications()
    ann = run("nodelink", "whoami", "-o", "json",
              env={**site.env, "XDG_CONFIG_HOME": str(lost.root / "ann")})
    assert json.loads(ann.stdout)["user"] == "ann", ann.stderr
    joined = run("nodelink-agent", "join", site.address("n2"), "--name", "a2", "--token",
                 (lost.root / "join.token").read_text().strip(), "--dir", site.root / "a2/etc",
                 "--state-dir", site.root / "a2/state")
    assert joined.returncode == 0, joined.stderr

    for name in ("n1", "n2"):
        conf = site.conf(name).read_text()
        assert set(SETTINGS.splitlines()) <= set(conf.splitlines())
        assert f"http-listen = 127.0.0.1:{site.places[name].split(':')[3]}\n" in conf
        assert "\n# trace-headers-file = " in conf and "leave-orphans" not in conf
    site.set_up("n1")  # a repeated setup leaves the running node alone
    site.add("n3")
    site.ok("cert", "renew", "--dir", site.directory, "--yes")
    site.ok("cluster", "verify")


def test_a_backup_from_before_the_rotation_on_other_servers(site):
    """The host trusts only the new CA, and no node with its old owner's id exists."""
    site.use("before", "after")
    said = site.restore("--node", f"solo={site.place('solo')}")
    assert re.search("with these settings: .*retention-time", said)
    assert f"set `servers = {site.address('solo')}`" in said
    assert sorted(p.name for p in site.directory.glob("*.node")) == ["solo.node"]
    site.bring_up("solo")
    assert site.list()["solo"]["id"] > node_file(site.directory / "n2.node.old")["node_id"]
    site.start_old_agent("--servers", site.address("solo"))


def test_a_rotation_in_progress_can_be_finished(site):
    site.use("during", "during")
    site.restore("--node", f"n1={site.places['n1']}")
    site.bring_up("n1")
    site.start_old_agent()
    done = site.ok("cert", "rotate-ca", "--dir", site.directory, "--yes", "--overlap", "0s")
    assert "Only the new CA is trusted" in done


def test_five_nodes_share_one_incarnation_and_member_list(site):
    names = ["x", "n2", "y", "n1", "z"]
    site.restore(*(f"--node={name}=10.0.0.{i + 1}" for i, name in enumerate(names)))
    files = [node_file(site.directory / f"{name}.node") for name in names]
    assert len({(f["incarnation"], f["members"]) for f in files}) == 1
    assert len({f["node_id"] for f in files}) == len({f["key"] for f in files}) == 5
    assert files[3]["node_id"] == 1
    assert "used by two nodes" in site.restore("--node=a=10.0.0.1", "--node=b=10.0.0.1", code=2)


def test_a_directory_that_does_not_belong_is_refused(site, lost):
    for backup in ("during", "after"):
        site.use(backup, "before")
        assert "was replaced before the backup was made" in site.restore(code=1)

    def other_cluster(name):
        shutil.rmtree(site.directory)
        made = run("nodelinkd", "init", "--name", name, "--node", f"n1={site.places['n1']}",
                   "--dir", site.directory, env=site.env)
        assert made.returncode == 0, made.stderr

    other_cluster("test")
    assert 'belongs to cluster "test"' in site.restore(code=1)
    other_cluster("prod")
    assert "no node file in prod matches" in site.restore(code=1)
    secret = site.directory / "n1.secret"
    private(secret, node_file(site.directory / "n1.node")["cluster_secret"])
    assert "is not the CA of" in site.restore("--secret-file", secret, code=1)
    rewrite_header(lost.root / "after.backup", site.root / "nodelink.backup", as_released)
    assert "no node file in prod matches" in site.restore(code=1)


def test_a_rotated_secret(site):
    """The node files in the directory still have the secret from before the rotation."""
    current = node_file(site.directory / "n1.node")["cluster_secret"]
    for path in site.directory.glob("*.node"):
        path.write_text(path.read_text().replace(current, "0" * 64))
    assert "--secret-file" in site.restore(code=1)
    other = private(site.root / "other.secret", "1" * 64)
    assert "Add each webhook" in site.restore("--secret-file", other)
    said = site.restore("--secret-file", private(site.root / "cluster.secret", current))
    assert "Add each webhook" not in said
    assert node_file(site.directory / "n2.node")["cluster_secret"] == current
    assert current.encode() not in (site.root / "nodelink.backup").read_bytes()
    assert b"PRIVATE KEY" not in (site.root / "nodelink.backup").read_bytes()


def test_an_older_backup_reveals_a_rotated_secret_through_its_targets(site, lost):
    rewrite_header(lost.root / "after.backup", site.root / "nodelink.backup", as_released)
    current = node_file(site.directory / "n1.node")["cluster_secret"]
    for path in site.directory.glob("*.node"):
        path.write_text(path.read_text().replace(current, "0" * 64))
    assert "--secret-file" in site.restore(code=1)
    private(site.directory / "cluster.secret", current)
    assert "Add each webhook" not in site.restore()


def test_a_backup_without_settings(site, lost):
    rewrite_header(lost.root / "after.backup", site.root / "nodelink.backup", as_released)
    said = site.restore()
    assert "contains no settings" in said and "does not record its CA" in said
    assert node_file(site.directory / "n1.node")["http_listen"].endswith(
        site.places["n1"].split(":")[3])

    bad = private(site.root / "bad.conf", "retention-time = soon\n")
    assert "bad.conf:1" in site.restore("--settings", bad, code=2)
    assert "contains no settings" not in site.restore("--settings", lost.conf("n1"))
    settings = node_file(site.directory / "n2.node")["settings"]
    assert SETTINGS in settings and "node-id" not in settings and "tls-" not in settings


@pytest.mark.parametrize("release", ["018c2f4", "a35e927", "acedf23"])
def test_the_backup_of_a_release(site, release):
    """These clusters have no TLS and no node files, so a new CA is created for them."""
    with tarfile.open(ROOT / "tests/released" / release / "data.tar.xz") as tar:
        old = {name: tar.extractfile(f"nodelink/{name}").read()
               for name in ("released.backup", "secret", "admin-token", "n1/nodelinkd.conf")}
    (site.root / "nodelink.backup").write_bytes(old["released.backup"])
    shutil.rmtree(site.directory)
    site.directory.mkdir()
    assert site.nodelink("cert", "init", cwd=site.directory).returncode == 0
    private(site.directory / "cluster.secret", old["secret"].decode())
    private(site.directory / "admin.token", old["admin-token"].decode())
    conf = private(site.root / "old.conf", old["n1/nodelinkd.conf"].decode())
    site.restore("--node", f"n1={site.place('n1')}", "--settings", conf)
    site.bring_up("n1")
    assert "ann" in site.ok("user", "list")


def test_setup_never_destroys_old_data(site, lost):
    site.restore()
    shutil.copytree(lost.root / "n1", site.root / "n1")
    old_conf, old_key = site.conf("n1").read_text(), (site.root / "n1/etc/node.key").read_text()
    log = sorted((site.data("n1") / "raft").iterdir())
    assert "holds data that is not from this restore" in site.set_up("n1", code=1)
    (site.data("n1") / "identity").unlink()
    assert "holds data that is not from this restore" in site.set_up("n1", code=1)
    assert sorted((site.data("n1") / "raft").iterdir()) == log
    assert site.conf("n1").read_text() == old_conf

    site.data("n1").rename(site.root / "moved")
    site.set_up("n1")
    assert (site.root / "n1/etc/nodelinkd.conf.old").read_text() == old_conf
    assert (site.root / "n1/etc/node.key.old").read_text() == old_key
    assert "belongs to node 1" in site.set_up("n1", site.directory / "n2.node", code=1)
    site.conf("n1").unlink()  # as if setup had been interrupted
    site.set_up("n1")
    assert site.conf("n1").exists()

    first = shutil.copy(site.directory / "n1.node", site.root / "first.node")
    assert "replace those of an earlier restore" in site.restore()
    assert "not from this restore" in site.set_up("n1", code=1)
    shutil.rmtree(site.data("n1"))
    assert "nodelinkd rejoin" in site.set_up("n1", first, code=1)


def test_a_server_set_up_from_an_old_node_file_can_be_corrected(site):
    site.restore("--node", f"n1={site.places['n1']}", "--node", f"n2={site.places['n2']}")
    site.set_up("n1", site.directory / "n1.node.old")
    assert "not from this restore" in site.set_up("n1", code=1)
    shutil.rmtree(site.data("n1"))
    site.set_up("n1")
    incarnation = node_file(site.directory / "n2.node")["incarnation"]
    assert f"incarnation {incarnation}\n" in (site.data("n1") / "identity").read_text()


def test_a_large_or_damaged_node_file(site, lost):
    rewrite_header(lost.root / "after.backup", site.root / "nodelink.backup",
                   lambda head: {**head, "padding": "x" * (3 << 20)})
    site.restore()
    whole = (site.directory / "n1.node").read_bytes()
    with pytest.raises(ValueError):  # older versions read the whole file as JSON, so they refuse it
        json.loads(whole.decode("latin-1"))
    broken = private(site.root / "broken.node", "")
    broken.write_bytes(whole[:-1])
    assert "is incomplete" in site.set_up("n1", broken, code=1)
    broken.write_bytes(whole[:-40] + bytes(40))
    assert "SHA-256 does not match" in site.set_up("n1", broken, code=1)
    assert not site.conf("n1").exists()
    site.set_up("n1")


@needs_mount
def test_a_full_disk(site, lost):
    def resize(path, size, first=False):
        options = f"size={size}" if first else f"remount,size={size}"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)

    rewrite_header(lost.root / "after.backup", site.root / "nodelink.backup",
                   lambda head: {**head, "padding": "x" * (1 << 20)})
    site.data("n1").mkdir(parents=True)
    try:
        resize(site.directory, "1536k", first=True)  # room for one of the two files
        resize(site.data("n1"), "64k", first=True)
        shutil.copytree(lost.root / "after", site.directory, dirs_exist_ok=True)
        assert "n2.node: can't be written: No space" in site.restore(code=1)
        resize(site.directory, "8m")
        site.restore()
        assert "no room" in site.set_up("n1", code=1)
        assert not site.conf("n1").exists()
        resize(site.data("n1"), "8m")
        site.set_up("n1")
    finally:
        subprocess.run(["umount", "-l", site.directory, site.data("n1")], check=False)


def test_restoring_only_the_data_refuses_a_retired_certificate(site, lost):
    def restore(backup):
        shutil.rmtree(site.root / "data", ignore_errors=True)
        return run("nodelinkd", "restore", lost.root / f"{backup}.backup", "--config",
                   lost.conf("n1"), "--data-dir", site.root / "data", "--members-of", "backup")

    refused = restore("after")
    assert refused.returncode == 1 and "CA that the cluster has retired" in refused.stderr
    assert "--dir" in refused.stderr and not (site.root / "data").exists()
    for backup, warning in (("during", "hosts may reject"), ("before", "if the CA was rotated")):
        done = restore(backup)
        assert done.returncode == 0 and warning in done.stderr, done.stderr
    shutil.copytree(lost.root / "n1/data.tls", site.root / "data.tls")
    done = restore("after")
    assert done.returncode == 0 and "reject" not in done.stderr, done.stderr
