"""`nodelink cp` sends and replaces only what has changed, and --dry-run reports that."""

import json
import os
import re
import subprocess

import pytest

from harness import Cluster, wait_for
from proxy import Proxy

FILES, SIZE = 12, 150_000
ENTRIES = FILES + 3  # the regular files, plus an empty file and two links
WAYS = ["up", "down", "up to many", "down from many"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=2) as c:
        yield c


@pytest.fixture
def site(tmp_path):
    path = tmp_path / "site"
    (path / "sub").mkdir(parents=True)
    for i in range(FILES):
        (path / f"sub/{i}").write_bytes(os.urandom(SIZE))
    (path / "empty").touch()
    (path / "link").symlink_to("sub/0")
    os.link(path / "sub/0", path / "hard")
    return path


class Copy:
    """Copies `site` through a proxy that counts the bytes. The agents share one file system, so
    a copy to both of them has one target, which they write in turn."""

    def __init__(self, cluster, way, site):
        self.cluster, self.direction, out = cluster, way.split()[0], site.parent / "out"
        agents = "a[1-2]" if "many" in way else "a1"
        self.args = [site, f"{agents}:{out}/"] if self.direction == "up" else [
            f"{agents}:{site}", f"{out}/"]
        self.args += ["--parallel", "1"] if way == "up to many" else []
        self.made = out / "a1/site" if way == "down from many" else out / "site"

    def __call__(self, *flags, code=0):
        """Runs the copy, and returns the result of the first agent."""
        with Proxy(self.cluster.addr("n1")) as proxy:
            r = self.cluster.nl("cp", "--addr", proxy.address, "-o", "json", *flags, *self.args)
            assert r.returncode == code, r.stderr
            self.sent, self.result = proxy.bytes[self.direction], json.loads(r.stdout)
        return self.result.get("copies", [self.result])[0]

    def counts(self, *flags):
        result = self(*flags)
        return result["changed"], result["unchanged"]


def snapshot(directory):
    """Returns a value that changes after any write, rename or attribute change in the directory."""
    return {p: (p.lstat().st_ino, p.lstat().st_ctime_ns) for p in directory.rglob("*")
            if p.is_symlink() or not p.is_dir()}


def flip_byte(path):
    """Changes the content, but neither the size nor the modification time."""
    st = path.stat()
    with open(path, "r+b") as f:
        last = f.read()[-1]
        f.seek(-1, os.SEEK_END)
        f.write(bytes([last ^ 1]))
    os.utime(path, ns=(st.st_atime_ns, st.st_mtime_ns))


def assert_same(a, b):
    assert subprocess.run(["diff", "-r", "--no-dereference", a, b]).returncode == 0


@pytest.mark.parametrize("way", WAYS)
def test_only_changes_are_sent(cluster, site, way):
    copy = Copy(cluster, way, site)
    assert copy.counts("-p") == (ENTRIES, 0) and copy.sent > FILES * SIZE
    before = snapshot(copy.made)
    assert copy.counts("-p") == (0, ENTRIES) and copy.sent < SIZE
    assert snapshot(copy.made) == before

    flip_byte(site / "sub/1")
    flip_byte(copy.made / "sub/2")
    (copy.made / "sub/3").unlink()
    (site / "sub/4").chmod(0o600)
    os.utime(site / "sub/5", (1000, 1000))
    assert copy.counts("-p") == (5, ENTRIES - 5)
    assert 3 * SIZE < copy.sent < 5 * SIZE
    assert_same(site, copy.made)
    assert (copy.made / "sub/4").stat().st_mode & 0o777 == 0o600
    assert (copy.made / "sub/5").stat().st_mtime == 1000
    if way == "up to many":
        assert [c["changed"] for c in copy.result["copies"]] == [5, 0]


@pytest.mark.parametrize("way", WAYS)
def test_dry_run(cluster, site, tmp_path, way):
    copy = Copy(cluster, way, site)
    assert copy.counts("--dry-run") == (ENTRIES, 0) and copy.sent < SIZE
    assert copy.result["outcome"] == "dry_run" and copy.result["agents"][0] == "a1"
    assert not (tmp_path / "out").exists()

    copy()
    flip_byte(copy.made / "sub/0")
    (site / "added").mkdir()
    before = snapshot(tmp_path)
    check = copy("--dry-run")
    assert (check["changed"], check["unchanged"], check["changed_folders"]) == (2, ENTRIES - 2, 1)
    assert sorted(check["changes"]) == [f"{copy.made}/{n}" for n in ("added/", "hard", "sub/0")]
    r = cluster.nl("cp", "--dry-run", *copy.args)
    assert r.stdout.split() == copy.result["agents"]
    assert f"a1 | would change {copy.made}/sub/0\n" in r.stderr
    assert re.search(rf"(?m)^a1 +would change +2 +{ENTRIES - 2}", r.stderr), r.stderr
    assert snapshot(tmp_path) == before and not (copy.made / "added").exists()
    assert copy.counts() == (2, ENTRIES - 2)


@pytest.mark.parametrize("hosts", ["a1", "a1,a2"])
def test_dry_run_fails_if_the_copy_would_be_refused(cluster, site, tmp_path, hosts):
    user = f"limited-{len(hosts)}"
    cluster.json("role", "add", f"{user}-copy", "--verb", "put,get", "--label", "role=other")
    cluster.json("role", "add", f"{user}-view", "--verb", "view")
    cluster.json("user", "add", user, "--role", f"{user}-copy", "--role", f"{user}-view")
    limited = {"NODELINK_TOKEN": cluster.nl("token", "create", "--user", user).stdout.strip()}
    for args in [(site, f"{hosts}:{tmp_path}/out/"), (f"{hosts}:{site}", tmp_path / "out")]:
        for flags, env in [(["--as", "no-such-user"], {}), ([], limited)]:
            r = cluster.nl("cp", "--dry-run", *flags, *args, env=env)
            assert r.returncode == 1 and "would fail" in r.stderr, r
            assert "not checked" not in r.stderr, r


def test_dry_run_reports_problems(cluster, site, tmp_path):
    (tmp_path / "dangling").symlink_to("no/such")
    for args in [(site, f"a1:{tmp_path}/no/such/"), (f"a1:{tmp_path}/missing", tmp_path),
                 (f"a1:{site}", f"{tmp_path}/no/such/"), (f"a1,a2:{site}", tmp_path / "no/such"),
                 (site / "sub/0", f"a1:{tmp_path}/dangling"),
                 (f"a1:{site}/sub/0", tmp_path / "dangling")]:
        assert cluster.nl("cp", *args).returncode == 1, args
        r = cluster.nl("cp", "--dry-run", *args)
        assert r.returncode == 1 and "would fail" in r.stderr and "No such file" in r.stderr
    assert cluster.nl("cp", "--dry-run", f"a1:{site}/sub/0", "-").stdout == "a1\n"
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        for args in [(site, f":{tmp_path}/out/"), (f":{site}", tmp_path / "out")]:
            result = cluster.json("cp", "--all", "--dry-run", "--batch", "1", *args)
            assert [c["outcome"] for c in result["copies"]] == ["checked", "not_checked"]
            text = cluster.nl("cp", "--all", "--dry-run", *args).stderr
            assert "is paused" in text and '"error"' not in text and "any host" not in text, text
        assert "a2 | next: an administrator can add --allow-paused" in text, text
        for args in [(site, f"a2:{tmp_path}/out/"), (f"a2:{site}", tmp_path / "out")]:
            r = cluster.nl("cp", "--dry-run", *args)
            assert r.returncode == 1 and "could not check any host" in r.stderr, r
            assert "paused" in r.stderr and "did not answer" not in r.stderr, r
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    assert not (tmp_path / "out").exists()


def test_small_copies_and_pipes_leave_identical_files_alone(cluster, tmp_path):
    (tmp_path / "source").write_text("same")
    (tmp_path / "target").write_text("same")
    before = snapshot(tmp_path)
    r = cluster.nl("cp", "--all", tmp_path / "source", f":{tmp_path}/target")
    assert re.search(r"CHANGED +UNCHANGED.*\na1 +copied +\S+ +\S+ +0 +1", r.stderr), r.stderr
    assert cluster.json("cp", "-", f"a1:{tmp_path}/target", input="same")["unchanged"] == 1
    assert snapshot(tmp_path) == before


def test_a_failed_host_can_be_retried_after_a_comparison(cluster, site):
    """A paused host cannot report which files it already has. The client must therefore upload all
    files, so that a later retry on that host succeeds."""
    copy = Copy(cluster, "up to many", site)
    copy()
    earlier = {r["id"] for r in cluster.json("run", "list")}
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        copy(code=1)
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    (copy.made / "sub/1").unlink()
    [run] = {r["id"] for r in cluster.json("run", "list")} - earlier
    r = cluster.nl("run", "--retry-failed", run)
    assert r.returncode == 0, r.stderr
    assert_same(site, copy.made)


def test_a_file_that_changes_after_the_comparison_fails_the_copy(cluster, site):
    copy = Copy(cluster, "up to many", site)
    copy()
    with cluster.spawn("cp", "--batch", "1", "--pause", "ask", *copy.args, text=True) as client:
        [run] = wait_for("the pause", lambda: [
            r["id"] for r in cluster.json("run", "list") if r["state"] == "paused"])
        flip_byte(copy.made / "sub/1")
        assert cluster.nl("run", "resume", run).returncode == 0
        errors = client.communicate()[1]
    assert client.returncode == 1 and "sub/1: not copied, because it changed after" in errors
    copy()
    assert_same(site, copy.made)
