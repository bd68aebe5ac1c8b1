"""Remote paths of a copy: home directories, `dir/.` and patterns. See also test_copy_scp.py."""

import os
import pwd
import shutil
import urllib.parse

import pytest

from harness import Cluster
from http_client import Api


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    c = Cluster(nodes=1, agents=2)
    c.home = tmp_path_factory.mktemp("homes") / "home [1]*"  # must not be read as a pattern
    c.home.mkdir()
    c.env["HOME"] = str(c.home)
    with c:
        assert c.nl("run", "a1", "--", "echo ~").stdout == f"{c.home}\n"
        yield c


@pytest.fixture
def home(cluster):
    shutil.rmtree(cluster.home, ignore_errors=True)
    (cluster.home / "logs/old").mkdir(parents=True)
    for name in ("a.log", "b.log", ".hidden.log", "old/c.log", "notes"):
        (cluster.home / "logs" / name).write_text(name)
    return cluster.home


LOGS = [".hidden.log", "a.log", "b.log", "notes", "old/c.log"]


def listing(folder):
    return sorted(str(p.relative_to(folder)) for p in folder.rglob("*") if not p.is_dir())


def cp(cluster, *args, code=0):
    r = cluster.nl("cp", *args)
    assert r.returncode == code, r.stderr
    return r


def files(*paths, **query):
    pairs = [("path", path) for path in paths] + list(query.items())
    return f"/v1/agents/a1/files?{urllib.parse.urlencode(pairs)}"


@pytest.mark.parametrize("agents", [["a1:"], ["--all", ":"]], ids=["one", "all"])
def test_upload(cluster, home, tmp_path, agents):
    *flags, remote = agents
    (tmp_path / "site/css").mkdir(parents=True)
    for name in ("site/.htaccess", "site/css/main.css", "file"):
        (tmp_path / name).write_text(name)
    cp(cluster, *flags, "-r", f"{tmp_path}/site/.", f"{remote}~/www/")
    assert listing(home / "www") == [".htaccess", "css/main.css"]
    cp(cluster, *flags, tmp_path / "file", f"{remote}~")
    assert sorted(os.listdir(home)) == ["file", "logs", "www"]


@pytest.mark.parametrize(
    "source, expected",
    [
        ("~/logs/*.log", ["a.log", "b.log"]),
        ("~/logs/.*", [".hidden.log"]),
        ("~/logs/.", LOGS),
        ("~/logs/old/..", LOGS),
        ("~", [f"logs/{name}" for name in LOGS]),
    ],
)
def test_download(cluster, home, tmp_path, source, expected):
    cp(cluster, f"a1:{source}", f"{tmp_path}/one/")
    assert listing(tmp_path / "one") == expected
    cp(cluster, "-r", "--all", f":{source}", tmp_path / "all")
    assert listing(tmp_path / "all") == [f"{a}/{name}" for a in ("a1", "a2") for name in expected]
    assert sorted(os.listdir(tmp_path)) == ["all", "one"]


def test_a_new_target_is_as_private_as_the_source(cluster, home, tmp_path):
    (home / "logs").chmod(0o700)
    cp(cluster, "a1:~/logs/.", f"{tmp_path}/new/")
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o700


def test_home_of_a_named_user(cluster, tmp_path):
    """`~user` expands to that user's home directory. To avoid writing to a real home directory, the
    test reads a temporary file through a path relative to it."""
    user = pwd.getpwuid(os.geteuid())
    if not os.path.isdir(user.pw_dir):
        pytest.skip("this user has no home directory")
    (tmp_path / "file").write_text("x")
    path = os.path.relpath(tmp_path / "file", os.path.realpath(user.pw_dir))
    assert cp(cluster, f"a1:~{user.pw_name}/{path}", "-").stdout == "x"


def test_a_missing_home_is_not_created(cluster, home, tmp_path):
    (tmp_path / "file").write_text("x")
    shutil.rmtree(home)
    for target in ("~", "~/", "~/file"):
        cp(cluster, tmp_path / "file", f"a1:{target}", code=1)
    assert not home.exists()


def test_several_matches_need_a_directory(cluster, home, tmp_path):
    (tmp_path / "old").write_text("old")
    for target in (tmp_path / "old", tmp_path / "new", "-"):
        r = cp(cluster, "a1:~/logs/*.log", target, code=1)
        assert "a1: ~/logs/*.log: 2 names match, but the target is not a directory" in r.stderr
        assert r.stdout == ""
    assert listing(tmp_path) == ["old"] and (tmp_path / "old").read_text() == "old"
    cp(cluster, "a1:~/logs/a*", tmp_path / "old")
    assert (tmp_path / "old").read_text() == "a.log"


def test_names_that_look_like_patterns(cluster, home, tmp_path):
    names = ["report[1].pdf", r"dev-disk-by\x2dlabel.swap", "what?", "[", "back\\"]
    for name in names:
        (home / name).write_text(name)
    (home / "report1.pdf").write_text("matches the first name, but was not asked for")
    cp(cluster, *(f"a1:~/{name}" for name in names), tmp_path)
    assert listing(tmp_path) == sorted(names)


def test_errors_name_the_host_and_the_path(cluster, home, tmp_path):
    (tmp_path / "file").write_text("x")
    missing = "No such file or directory"
    for args, text in [
        ((tmp_path / "file", "a1:~/no/such"), f"nodelink: a1: {home}/no/such: {missing}"),
        ((tmp_path / "file", "a1:~no-such-user/"), "nodelink: a1: ~no-such-user/: no such user"),
        (("a1:~no-such-user/x", tmp_path), "nodelink: a1: ~no-such-user/x: no such user"),
        (("a1:~/logs/none*", tmp_path), f"nodelink: a1: {home}/logs/none*: {missing}"),
        (("--all", ":~/none", tmp_path / "all"), f"nodelink: a2: {home}/none: {missing}"),
        (("--all", tmp_path / "file", ":~/no/such"), f"{home}/no/such: {missing}"),
        (("a1:~/logs/a.log", tmp_path / "no/such"), f"nodelink: {tmp_path}/no/such: {missing}"),
    ]:
        assert text in cp(cluster, *args, code=1).stderr


def test_a_local_failure_is_not_reported_as_an_interrupt(cluster, home):
    """The client fails locally while the task is still sending, and must not report that as an
    interrupt."""
    with open(home / "logs/large", "wb") as f:
        f.truncate(1 << 34)
    r = cp(cluster, "a1:~/logs", "-", code=1)
    assert "interrupted" not in r.stderr


def test_over_http(cluster, home):
    api = Api(cluster, "n1")
    assert api.ask("PUT", files("~/put"), b"data").status == 201
    assert (home / "put").read_bytes() == api.get(files("~/put")).body == b"data"
    for number, (source, expected) in enumerate(
        [("~/logs/*.log", ["a.log", "b.log"]), ("~/logs/.", LOGS)]
    ):
        tree = api.get(files(source, format="tree"))
        assert api.ask("PUT", files(f"~/{number}/", format="tree"), tree.body).status == 201
        assert listing(home / str(number)) == expected
    for reply, status, text in [
        (api.get(files("~/logs/a*")), 404, f"a1: {home}/logs/a*: No such file"),
        (api.get(files("~/none*", format="tree")), 404, f"a1: {home}/none*: No such file"),
        (api.get(files("~no-such-user/x")), 404, "a1: ~no-such-user/x: no such user"),
        (api.ask("PUT", files("~"), b"x"), 400, "does not end with the name of a file"),
        (api.ask("PUT", files("~/."), b"x"), 400, "does not end with the name of a file"),
    ]:
        assert reply.status == status and text in reply.body.decode(), reply.body
