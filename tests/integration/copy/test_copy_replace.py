"""Replacing a file with `nodelink cp` never changes who can read it."""

import os
import pathlib
import pwd
import shutil
import struct
import tempfile

import pytest

from harness import Cluster

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
NOBODY = pwd.getpwnam("nobody")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


@pytest.fixture
def home():
    """A directory with the source file `new`, in which every user may write."""
    path = pathlib.Path(tempfile.mkdtemp(prefix="nl-replace-"))
    path.chmod(0o777)
    (path / "new").write_text("new")
    (path / "new").chmod(0o644)
    yield path
    shutil.rmtree(path)


def cp(cluster, way, source, target, *flags, code=0):
    sides = (source, f"a1:{target}") if way == "up" else (f"a1:{source}", target)
    r = cluster.nl("cp", *flags, *sides)
    assert r.returncode == code, r.stderr
    return r.stderr


def old_file(path, mode, owner=None):
    path.write_text("old content")
    if owner is not None:
        os.chown(path, *owner)
    path.chmod(mode)
    return path


def set_acl(path, name, owner, user, group, mask, other):
    """Sets an ACL on the file. `user` holds the permission bits for UID 4321."""
    entries = [(0x01, owner, -1), (0x02, user, 4321), (0x04, group, -1), (0x10, mask, -1),
               (0x20, other, -1)]
    try:
        os.setxattr(path, name, struct.pack("<I", 2) + b"".join(
            struct.pack("<HHi", *entry) for entry in entries))
    except OSError as e:
        pytest.skip(f"no ACLs on this file system: {e}")


def access(path):
    st = path.stat()
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return st.st_uid, st.st_gid, st.st_mode & 0o7777, attributes


@pytest.mark.parametrize("way", ["up", "down"])
def test_a_named_link_is_written_through(cluster, home, way):
    (home / "real").mkdir()
    private = old_file(home / "real/conf", 0o600)
    (home / "real/second").symlink_to("conf")
    (home / "link").symlink_to("real/second")
    cp(cluster, way, home / "new", home / "link")
    assert (home / "link").is_symlink() and (home / "real/second").is_symlink()
    assert private.read_text() == "new" and access(private)[2] == 0o600

    (home / "dangling").symlink_to(home / "real/created")
    cp(cluster, way, home / "new", home / "dangling")
    assert (home / "real/created").read_text() == "new"

    os.mkfifo(home / "real/fifo")
    for name, to, cause in [("loop", "loop", "Too many levels"), ("lost", "no/dir", "No such file"),
                            *([("special", "real/fifo", "a FIFO")] if way == "up" else [])]:
        (home / name).symlink_to(to)
        errors = cp(cluster, way, home / "new", home / name, code=1)
        assert f"{home / name}: {cause}" in errors and (home / name).is_symlink()
    assert not list(home.rglob("*.nodelink-*"))


def test_a_link_in_the_target_directory(cluster, home):
    """A download refuses to write through a symbolic link, because an agent may have created the
    link in an earlier download. An upload follows the link."""
    private = old_file(home / "private", 0o600)
    (home / "dir").mkdir()
    (home / "dir/new").symlink_to("../private")
    assert "is a symbolic link" in cp(cluster, "down", home / "new", home / "dir", code=1)
    assert private.read_text() == "old content"
    cp(cluster, "up", home / "new", home / "dir")
    assert private.read_text() == "new" and (home / "dir/new").is_symlink()


@pytest.mark.parametrize("way", ["up", "down"])
@pytest.mark.parametrize("source, target", [("site", "out"), ("site/.", "out/site")])
def test_a_link_inside_a_tree_is_not_followed(cluster, home, way, source, target):
    private = old_file(home / "private", 0o600)
    (home / "site").mkdir()
    (home / "new").rename(home / "site/conf")
    (home / "out/site").mkdir(parents=True)
    (home / "out/site/conf").symlink_to(private)
    cp(cluster, way, f"{home}/{source}", home / target)
    made = home / "out/site/conf"
    assert private.read_text() == "old content"
    assert not made.is_symlink() and made.read_text() == "new" and access(made)[2] == 0o600


@needs_root
def test_a_link_of_another_user_in_a_shared_directory_is_refused(cluster, home):
    private = old_file(home / "private", 0o600)
    home.chmod(0o1777)
    (home / "link").symlink_to(private)
    os.lchown(home / "link", NOBODY.pw_uid, -1)
    assert "Permission denied" in cp(cluster, "up", home / "new", home / "link", code=1)
    assert private.read_text() == "old content"


@pytest.mark.parametrize("way", ["up", "down"])
def test_acl_and_extended_attributes_are_kept(cluster, home, way):
    target = old_file(home / "target", 0o600, (1234, 77) if os.geteuid() == 0 else None)
    set_acl(target, ACCESS, 6, 6, 0, 6, 0)
    os.setxattr(target, "user.note", b"\0kept")
    before = access(target)
    cp(cluster, way, home / "new", target)
    assert target.read_text() == "new" and access(target) == before

    expected = old_file(home / "expected", 0o600)
    set_acl(expected, ACCESS, 6, 6, 0, 6, 0)
    expected.chmod(0o440)
    cp(cluster, way, home / "new", target, "--mode", "440")
    acl = access(expected)[3][ACCESS]
    assert access(target) == (*before[:2], 0o440, {**before[3], ACCESS: acl})


def test_a_default_acl_applies_only_to_new_files(cluster, home):
    (home / "dir").mkdir()
    target = old_file(home / "dir/old", 0o640)
    set_acl(home / "dir", DEFAULT, 7, 6, 0, 6, 0)
    before = access(target)
    cp(cluster, "up", home / "new", target)
    assert target.read_text() == "new" and access(target) == before
    cp(cluster, "up", home / "new", home / "dir")
    os.close(os.open(home / "dir/expected", os.O_CREAT, 0o644))
    assert access(home / "dir/new") == access(home / "dir/expected")


def test_a_hard_link_does_not_replace_a_private_file(cluster, home):
    for name in ("site", "out/site"):
        (home / name).mkdir(parents=True)
    for name in "ab":
        os.link(home / "new", home / "site" / name)
    files = [old_file(home / "out/site/a", 0o600), old_file(home / "out/site/b", 0o644)]
    cp(cluster, "up", home / "site", home / "out")
    assert [(f.read_text(), access(f)[2]) for f in files] == [("new", 0o600), ("new", 0o644)]


@needs_root
@pytest.mark.parametrize("flags", [[], ["-p"], ["--dry-run"]])
@pytest.mark.parametrize("owner", [(0, NOBODY.pw_gid), (NOBODY.pw_uid, 0)])
def test_a_file_whose_owner_cannot_be_kept_stays(cluster, home, owner, flags):
    target = old_file(home / "target", 0o660, owner)
    before = access(target)
    errors = cp(cluster, "up", home / "new", target, "--as", "nobody", *flags, code=1)
    assert f"{target}: not replaced, because its owner and group cannot be kept" in errors
    assert target.read_text() == "old content" and access(target) == before
    assert not list(home.rglob("*.nodelink-*"))


@needs_root
@pytest.mark.parametrize("mode", [0o200, 0o400])
def test_an_unprivileged_user_replaces_their_own_file(cluster, home, mode):
    target = old_file(home / "target", mode, (NOBODY.pw_uid, NOBODY.pw_gid))
    set_acl(target, ACCESS, mode >> 6, 4, 0, 4, 0)
    if mode & 0o400:
        os.setxattr(target, "user.note", b"kept")
    before = access(target)
    cp(cluster, "up", home / "new", target, "--as", "nobody")
    assert target.read_text() == "new" and access(target) == before


@needs_root
def test_preserve_as_an_unprivileged_user(cluster, home):
    (home / "site").mkdir(mode=0o750)
    (home / "site/link").symlink_to("tool")
    os.utime(old_file(home / "site/tool", 0o6751), (1000, 1000))
    for _ in range(2):
        assert cp(cluster, "up", home / "site", f"{home}/out/", "-p", "--as", "nobody") == ""
    made = home / "out/site/tool"
    assert access(made)[:3] == (NOBODY.pw_uid, NOBODY.pw_gid, 0o751)
    assert made.stat().st_mtime == 1000
    assert access(made.parent)[2] == 0o750
