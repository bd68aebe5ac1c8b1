"""Copies and secrets that would silently lose data, and what the audit log records about them."""

import http.client
import json
import os
import pathlib
import re
import struct
import subprocess
import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest

from harness import DISTANT_CRON, SLOW, Cluster, wait_for
from http_client import Api

STRANGER = 54329


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as made:
        yield made


def ok(cluster: Cluster, *args: Any, **options: Any) -> subprocess.CompletedProcess:
    result = cluster.nl(*args, **options)
    assert result.returncode == 0, result.stderr
    return result


def rules(text: str) -> list[str]:
    return re.findall(r"\[([a-z]+-[a-z]+)\]", text)


def refused(cluster: Cluster, rule: str, *args: Any, **options: Any) -> str:
    result = cluster.nl(args[0], "--strict", *args[1:], **options)
    assert (result.returncode, rules(result.stderr)) == (2, [rule]), result.stderr
    return result.stderr


def always_refused(cluster: Cluster, rule: str, *args: Any, **options: Any) -> str:
    result = cluster.nl(*args, **options)
    assert (result.returncode, rules(result.stderr)) == (2, [rule]), result.stderr
    return result.stderr


def write(root: pathlib.Path, *names: str) -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)


def files(root: pathlib.Path) -> list[str]:
    return sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())


def route(*paths: Any, **query: str) -> str:
    pairs = [("path", str(path)) for path in paths] + list(query.items())
    return "/v1/agents/a1/files?" + urllib.parse.urlencode(pairs)


def api(cluster: Cluster) -> Api:
    return Api(cluster, "n1")


def audited(cluster: Cluster, marker: str, count: int = 1) -> list[str]:
    def commands() -> list[str] | None:
        found = [line["command"] for line in cluster.json("audit")
                 if marker in line.get("command", "")]
        return found if len(found) >= count else None
    return wait_for(f"{marker} in the audit log", commands)


@pytest.mark.parametrize("sources, name", [
    (["x/site/deep/f", "y/site/deep/f"], "f"),
    (["x/.", "z/."], "site"),
    (["x/site", "z/site"], "site"),
])
def test_two_sources_with_one_name_copy_nothing(
        cluster: Cluster, tmp_path: pathlib.Path, sources: list[str], name: str) -> None:
    write(tmp_path, "first", "x/site/deep/f", "y/site/deep/f", "z/site")
    paths, out = [f"{tmp_path}/{path}" for path in ["first", *sources]], f"{tmp_path}/out/"
    for operands in ([*paths, f"a1:{out}"], [*paths, f"a1,a2:{out}"],
                     ["--dry-run", *paths, f"a1:{out}"], [*(f"a1:{p}" for p in paths), out]):
        result = cluster.nl("cp", *operands)
        assert result.returncode == 1 and f"both be copied to {name} in" in result.stderr
        assert files(tmp_path / "out") == []


@pytest.mark.parametrize("sources", [["y/site", "x/site"], ["y/.", "x/site"], ["y/.", "x/."]])
def test_a_later_directory_overrides_an_earlier_one_with_a_warning(
        cluster: Cluster, tmp_path: pathlib.Path, sources: list[str]) -> None:
    write(tmp_path, "y/site/f", "y/site/link", "x/site/f")
    os.link(tmp_path / "y/site/f", tmp_path / "y/site/kept")
    (tmp_path / "x/site/link").symlink_to("f")
    paths = [f"{tmp_path}/{path}" for path in sources]
    remote = [f"a1:{path}" for path in paths]
    for out, operands in (("up", [*paths, f"a1:{tmp_path}/up/"]),
                          ("down", [*remote, f"{tmp_path}/down/"])):
        assert " overrides it" in refused(cluster, "overridden-file", "cp", *operands)
        assert not (tmp_path / out).exists()
        assert rules(ok(cluster, "cp", *operands).stderr) == ["overridden-file"]
        assert [(tmp_path / out / "site" / name).read_text() for name in ("f", "link", "kept")] == [
            "x/site/f", "x/site/f", "y/site/f"]
        again = cluster.json("cp", "--strict", "--no-warn", "overridden-file", *operands)
        assert again["changed"] == 0


def test_a_pattern_with_two_matches_of_one_name_fails(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "shop/error.log", "blog/error.log")
    result = cluster.nl("cp", f"a1,a2:{tmp_path}/*/error.log", tmp_path / "out")
    assert result.returncode == 1 and "blog/error.log and " in result.stderr
    assert files(tmp_path / "out") == []
    result = cluster.nl("cp", f"a1:{tmp_path}/[bs]*/.", f"{tmp_path}/out/")
    assert result.returncode == 1 and "both be copied" in result.stderr
    reply = api(cluster).get(route(tmp_path / "*/error.log", format="tree"))
    assert reply.status == 409 and b"both be copied" in reply.body


def test_directories_merge_and_a_file_may_be_named_twice(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "x/site/deep/a", "y/site/deep/b", "x/one")
    paths = [f"{tmp_path}/{path}" for path in ("x/.", "y/site", "x/one", "x/site")]
    ok(cluster, "cp", *paths, f"a1:{tmp_path}/up/")
    ok(cluster, "cp", *(f"a1:{path}" for path in paths), f"{tmp_path}/down/")
    for side in ("up", "down"):
        assert files(tmp_path / side) == ["one", "site/deep/a", "site/deep/b"]


def test_an_unexpanded_target_is_reported_before_it_is_created(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "site/f")
    site, f, host = tmp_path / "site", tmp_path / "site/f", tmp_path / "host"
    host.mkdir()
    text = always_refused(cluster, "literal-target", "cp", f, f"a1:{host}/my\\ site/")
    assert "'my site'" in text
    for operands in ([f, f"a1,a2:{host}/app-*/"], [site, f"a1:{host}/$APP"],
                     ["--dry-run", f, f"a1:{host}/v[12]/"], [f"a1:{f}", f"{host}/app-?/"],
                     [f"a1,a2:{f}", f"{host}/$X"], [f"a1:{site}", f"{host}/{{a,b}}"]):
        always_refused(cluster, "literal-target", "cp", *operands)
    assert list(host.iterdir()) == []

    ok(cluster, "cp", "--no-warn", "literal-target", f, f"a1:{host}/app-*/")
    assert files(host) == ["app-*/f"]
    for operands in ([f, f"a1:{host}/app-*/"], [f, f"a1:{host}/file$"], [f"a1:{f}", f"{host}/$"],
                     ["--no-warn", "literal-target", f, f"a1:{host}/$new/"]):
        assert ok(cluster, "cp", "--strict", *operands).stderr == ""


def test_preserve_keeps_the_owner_of_existing_directories(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "overlay/top", "overlay/etc/app/conf", "host/etc/app/old", "all/a2/etc/app/old")
    overlay, host = f"{tmp_path}/overlay/.", tmp_path / "host"
    if os.geteuid() != 0:  # only root can give a directory away
        assert ok(cluster, "cp", "--strict", "-p", overlay, f"a1:{host}").stderr == ""
        return
    (tmp_path / "overlay/etc/app/new").mkdir()
    for path in ("overlay", "overlay/etc/app", "overlay/etc/app/conf", "overlay/etc/app/new"):
        os.chown(tmp_path / path, STRANGER, STRANGER)

    def check(root: pathlib.Path) -> None:
        found = [(root / name).stat() for name in ("", "etc/app", "etc/app/conf", "etc/app/new")]
        assert [(st.st_uid, st.st_gid) for st in found] == [(0, 0)] * 2 + [(STRANGER,) * 2] * 2
        (root / "etc/app/new").rmdir()

    for operands in ([overlay, f"a1:{host}"], [overlay, f"a1,a2:{host}"], [f"a1:{overlay}", host]):
        ok(cluster, "cp", "--strict", "-p", *operands)
        check(host)
    ok(cluster, "cp", "--strict", "-p", f"a1,a2:{overlay}", tmp_path / "all")
    check(tmp_path / "all/a2")
    tree = api(cluster).get(route(overlay, format="tree")).body
    assert api(cluster).ask("PUT", route(host, format="tree", preserve="true"), tree).status == 201
    check(host)
    ok(cluster, "cp", "--strict", "-p", overlay, f"a1:{tmp_path}/new/")
    assert [(tmp_path / name).stat().st_uid for name in ("new", "new/etc/app")] == [STRANGER] * 2


def test_ordinary_copies_need_one_task(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "site/f")
    ok(cluster, "cp", tmp_path / "site", f"a1:{tmp_path}/up/")
    ok(cluster, "cp", "-p", tmp_path / "site/f", f"a1:{tmp_path}/up/")
    ok(cluster, "cp", "-", f"a1:{tmp_path}/up/f", input="data")
    ok(cluster, "cp", "-p", f"a1:{tmp_path}/site/f", tmp_path / "up")
    assert len([t for t in cluster.json("task", "list") if str(tmp_path) in t["cmd"]]) == 4


@pytest.mark.parametrize("agents", ["a1", "a[1]"])
def test_standard_input_continues_after_what_the_caller_has_read(
        cluster: Cluster, tmp_path: pathlib.Path, agents: str) -> None:
    (tmp_path / "input").write_text("password\nbody\n")
    with open(tmp_path / "input", "rb", buffering=0) as file:
        file.read(len("password\n"))
        subprocess.run([cluster.bin / "nodelink", "cp", "-", f"{agents}:{tmp_path}/copy"],
                       env=cluster.env, stdin=file, check=True, timeout=60 * SLOW)
    assert (tmp_path / "copy").read_text() == "body\n"


def test_empty_input_is_reported_before_it_replaces_a_file(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "dump")
    dump = tmp_path / "dump"
    for agents in ("a1", "a1,a2"):
        text = always_refused(cluster, "empty-input", "cp", "-", f"{agents}:{dump}", input="")
        assert "4 bytes" in text
        refused(cluster, "empty-input", "run", "-i", agents, "--", f"cat >{dump}", input="")
    client = api(cluster)
    connection: http.client.HTTPConnection = client.connect(20 * SLOW)
    connection.request("PUT", route(dump), iter([]), client.headers())
    response = connection.getresponse()
    assert response.status == 400 and b"[empty-input]" in response.read()
    connection.close()
    assert b"[empty-input]" in client.ask("PUT", route(dump), b"").body
    ok(cluster, "agent", "pause", "a2")
    try:
        text = always_refused(cluster, "empty-input", "cp", "-", f"a2*:{dump}", input="")
    finally:
        ok(cluster, "agent", "resume", "a2")
    assert "could not be checked" in text
    assert dump.read_text() == "dump"

    ok(cluster, "run", "--strict", "-i", "a1", "--", "wc -c", input="")
    ok(cluster, "cp", "--strict", "-", f"a1:{tmp_path}/new", input="")
    ok(cluster, "cp", "--no-warn", "empty-input", "-", f"a1:{dump}", input="")
    assert dump.read_text() == ""
    ok(cluster, "cp", "--strict", "-", f"a1:{dump}", input="")


def test_http_checks_its_target(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "site/f")
    tree = api(cluster).get(route(tmp_path / "site", format="tree")).body
    put = route(f"{tmp_path}/app-*/", format="tree")
    for query, text in (("", b"no-warn=literal-target"), ("&no-warn=x", b"unknown rule")):
        reply = api(cluster).ask("PUT", put + query, tree)
        assert reply.status == 400 and text in reply.body and not (tmp_path / "app-*").exists()
    assert api(cluster).ask("PUT", put + "&no-warn=literal-target", tree).status == 201
    assert audited(cluster, f"{tmp_path}/app-*/' < ")[-1].endswith(" < site/ site/f")
    # The node reads the names from an untrusted body.
    damaged = tree[:8] + b"f" + struct.pack("<I", 20000) + bytes(20000) + b"f" + bytes(4) + tree[8:]
    assert api(cluster).ask("PUT", route(tmp_path, format="tree"), damaged).status == 409


def test_an_empty_secret_is_no_value(cluster: Cluster) -> None:
    add = ["schedule", "add", "backup", "a1", "--cron", DISTANT_CRON, "--secret", "db=-"]
    refused(cluster, "empty-secret", "run", "a1", "--secret", "db=-", "--", "true", input="\n")
    always_refused(cluster, "empty-secret", *add, "--", "true", input="")
    assert rules(ok(cluster, *add, "--", "true", input="value\n").stderr) == []
    rotate = ["secret", "rotate", "db", "-", "--schedule", "backup", "--yes"]
    before = cluster.json("schedule", "show", "backup")
    for value in ("", "\n"):
        result = cluster.nl(*rotate, input=value)
        assert result.returncode == 2 and "--allow-empty" in result.stderr
    assert cluster.json("schedule", "show", "backup") == before
    assert rules(ok(cluster, *rotate, "--allow-empty", "--strict", input="").stderr) == []
    ok(cluster, "schedule", "remove", "backup")


def test_the_audit_log_names_copied_files(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    write(tmp_path, "it's\x1b[2J < new", "top", *(f"site/f{i}" for i in range(40)))
    ok(cluster, "cp", tmp_path / "it's\x1b[2J < new", f"a1:{tmp_path}/a < b/")
    assert audited(cluster, f"{tmp_path}/a < b/")[0].endswith("b/' < 'it'\\''s\x1b[2J < new'")
    ok(cluster, "cp", tmp_path / "site", tmp_path / "top", f"a1,a2:{tmp_path}/many/")
    for command in audited(cluster, f"{tmp_path}/many/", 3):
        assert re.search(r" < site/ top( site/f\d+){30} \(and 10 more\)$", command), command
    for status in (201, 200):
        reply = api(cluster).ask("PUT", route(tmp_path / "by-http", id="named"), b"x")
        assert reply.status == status
    assert audited(cluster, "by-http")[0].endswith(f"{tmp_path}/. < {tmp_path}/by-http")
    table = ok(cluster, "audit").stdout
    assert "\\x1b[2J < new'" in table and "\x1b" not in table and "(and 10 more)" in table


def test_the_audit_log_shows_scripts(cluster: Cluster) -> None:
    script = "#!/bin/bash\n# " + "long " * 40 + "\necho 'own-words'\n"
    ok(cluster, "run", "a1", "--", "-", "x y", input=script)
    assert audited(cluster, "own-words") == [f"(script run by /bin/bash /dev/fd/3 'x y') {script}"]
    ok(cluster, "run", "a1", "--", "-", input="#!/bin/bash\n" + "#" * 200000)
    [large] = audited(cluster, "script of 200012 bytes")
    assert re.fullmatch(r"\(script of \d+ bytes, SHA-256 \w{64}\) run by /bin/bash", large)
    ok(cluster, "job", "add", "tidy", "--", "-", input=script)
    task = next(t["id"] for t in cluster.json("task", "list") if "own-words" in t["cmd"])
    for args in (["audit"], ["task", "show", task], ["job", "show", "tidy"]):
        shown = ok(cluster, *args).stdout
        assert "echo 'own-words'" in shown and "mktemp" not in shown
    assert "mktemp" not in json.dumps(cluster.json("audit"))
