"""`nodelink cp --exclude` leaves out the same names as rsync."""

import os
import pathlib
import random
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from harness import BIN, Cluster

NAMES = [".git/config", "a/.git", "a/b/a/x.log", "a/b/c", "a/x.log", "a/site/b", "b/a/b/c", "ab",
         "x.log", ".log", "c/d/e/F1", "q?", "q\\r", "qr", "a,b", "]", "-", "é", "s p",
         "n" * 200 + "/" + "m" * 40]
PATTERNS = [
    ".git", ".git/", "/.git", "/site", "site", "site/", "/site/a", "/a", "/a/", "a/b", "a/b/",
    "b/c", "*.log", "/*.log", "/*/x.log", "*/x.log", "a/*", "a/*/c",
    "*", "*/", "**", "***", "a**", "**c",
    "**/a", "/**/a", "a/**", "a/**/c", "a/**/x.log", "**/b/**", "a/***", "/a/***", "ab/***", "a***",
    "link/", "link", "link/***", "?", "??", "a?b", "q\\?", "q\\r", "q\\r*", "q\\\\r*", "[a-b]",
    "[!a-b]", "[^a]b", "[]]", "[a-]", "[\\]]", "[b-a]", "a[!x]b", "[[:upper:]][[:digit:]]",
    "[[:punct:]]", "[[:a]", "a,b", "s p", "--", "n" * 200 + "/*m", "?" * 63 + "*n/m*",
]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as made:
        yield made


@pytest.fixture(name="site")
def make_site(tmp_path: pathlib.Path) -> pathlib.Path:
    root = tmp_path / "site"
    for name in NAMES:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()
    (root / "link").symlink_to("a")
    return root


def listing(root: pathlib.Path) -> list[str]:
    return sorted(str(path.relative_to(root)) for path in root.rglob("*"))


def rsync(source: str, *patterns: str) -> list[str]:
    flags = [f"--exclude={pattern}" for pattern in patterns]
    out = subprocess.run(["rsync", "-r8", "--list-only", *flags, source], check=True,
                         capture_output=True, text=True, timeout=60).stdout
    names = [line.split(None, 4)[4] for line in out.splitlines()]
    return sorted(name for name in names if name != ".")


def sent(source: str, pattern: str) -> list[str]:
    """Returns the names in the agent's stream (common/tree/README.md)."""
    command = [str(BIN / "nodelink-agent"), "send", "--expand", "--exclude", pattern, "--", source]
    data = subprocess.run(command, check=True, capture_output=True, timeout=60).stdout[8:]
    names = []
    while data:
        if data[0] in b"dflh":
            names.append(data[39:39 + int.from_bytes(data[37:39], "little")].decode())
        data = data[5 + int.from_bytes(data[1:5], "little"):]
    if source.endswith(("/", "/.")):  # rsync lists only the contents
        return sorted(name.split("/", 1)[1] for name in names[1:])
    return sorted(names)


def ok(cluster: Cluster, *args: Any) -> str:
    result = cluster.nl("cp", "--strict", *args)
    assert result.returncode == 0, result.stderr
    return str(result.stderr)


def test_patterns_match_as_in_rsync(site: pathlib.Path) -> None:
    chance = random.Random(1)
    parts = ["a", "b", "c", "*", "**", "***", "?", "[ab]", "*.log", "a*", "**b", "site"]
    generated = [chance.choice(["", "/"]) + "/".join(chance.choices(parts, k=chance.randint(1, 3)))
                 + chance.choice(["", "", "/"]) for _ in range(40)]

    def compare(pattern: str) -> None:
        for source in (str(site), f"{site}/.", f"{site}/"):
            assert sent(source, pattern) == rsync(source, pattern), (pattern, source)

    with ThreadPoolExecutor(6) as pool:  # rsync sleeps for most of its time
        list(pool.map(compare, PATTERNS + generated))


def test_many_stars_do_not_slow_down_matching(tmp_path: pathlib.Path) -> None:
    deep = tmp_path.joinpath("top", *["a" * 250] * 12)
    deep.mkdir(parents=True)
    assert len(sent(f"{tmp_path}/top", "**a" * 84 + "b")) == 13


@pytest.mark.parametrize("form", ["to one", "to many", "from one", "from many"])
def test_every_form_of_copy_excludes(cluster: Cluster, site: pathlib.Path, form: str) -> None:
    patterns = [".git/", "*.log", "/site/c/***", "a,b", "--"]
    flags = [f"--exclude={pattern}" for pattern in patterns]
    out = site.parent / "out"
    hosts = "a1" if form.endswith("one") else "a1*"
    operands = [str(site), f"{hosts}:{out}/"]
    if form.startswith("from"):
        operands = [f"{hosts}:{site}", f"{out}/"]
    if form == "from many":
        out /= "a1"
    os.mkfifo(site / "pipe.log")
    (site / "ab").write_bytes(b"x" * (2 << 20))
    os.link(site / "x.log", site / "hard")
    preview = ok(cluster, "--dry-run", *flags, *operands)
    assert "site/ab" in preview and "x.log" not in preview and not out.exists()
    ok(cluster, *flags, *operands)
    assert listing(out) == rsync(str(site), *patterns)
    (out / "site/x.log").write_text("kept")
    assert "up to date" in ok(cluster, "--dry-run", *flags, *operands)
    ok(cluster, *flags, *operands)
    assert (out / "site/x.log").read_text() == "kept"


def test_excluded_names_do_not_clash_or_get_listed(cluster: Cluster, site: pathlib.Path) -> None:
    other, out = site.parent / "other", site.parent / "out"
    other.mkdir()
    for name in (".git", "x.log"):
        (other / name).touch()
    flags = ["--exclude", ".git", "--exclude", "*.log"]
    for operands in ([f"a1:{site}/.", f"a1:{other}/.", f"{out}/"],
                     [f"{site}/.", f"{other}/.", f"a1:{out}/"]):
        ok(cluster, *flags, *operands)
        assert listing(out) == rsync(f"{site}/.", ".git", "*.log")
        shutil.rmtree(out)
    tasks = cluster.nl("task", "list", "-o", "json").stdout
    assert f"{out}/ < " in tasks and ".git/" not in tasks.split(f"{out}/ < ")[1].split('"')[0]


def test_invalid_and_useless_patterns_are_reported(cluster: Cluster, site: pathlib.Path) -> None:
    out = site.parent / "out"
    operands = [f"a1:{site}/", f"{out}/"]
    for pattern in ("", "/", "./a", "a//b", "[a", "[[:no:]]", "*\\", "+ a", "- a", "!", "a" * 256):
        result = cluster.nl("cp", "--exclude", pattern, *operands)
        assert result.returncode == 2 and "--exclude" in result.stderr, pattern
    most = [f"--exclude={i:03}{'?' * 252}" for i in range(100)]
    assert "at most 100" in cluster.nl("cp", *most, "--exclude=a", *operands).stderr
    for pattern, slash in (("/.git", ""), ("/*.log", ""), (f"{site}/.git", ""),
                           (f"{site}/.git", "/"), ("/site/.git", "/"), ("site/.git", "/")):
        for pair in ([f"a1:{site}{slash}", f"{out}/"], [f"{site}{slash}", f"a1:{out}/"]):
            result = cluster.nl("cp", "--exclude", pattern, *pair)
            assert result.returncode == 2 and "[no-effect]" in result.stderr, (pattern, pair)
    for args in (["--exclude", ".env", "-", f"a1:{out}"], ["--mode", "600", f"a1:{site}/ab", "-"]):
        result = cluster.nl("cp", *args, input="data")
        assert result.returncode == 2 and "[no-effect]" in result.stderr, args
    assert not out.exists()
    ok(cluster, *most, *operands)
    assert listing(out) == rsync(str(site))


def test_a_pattern_with_the_path_of_its_source_is_reported(
        cluster: Cluster, site: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    out = site.parent / "out"
    monkeypatch.chdir(site.parent.parent)
    relative = str(site.relative_to(site.parent.parent))
    for source, directory in ((f"{site}/.", site), (f"{relative}/.", site),
                              (f"{relative}/.", relative), (relative, relative)):
        result = cluster.nl("cp", "--exclude", f"{directory}/.git", source, f"a1:{out}")
        assert result.returncode == 2 and "[no-effect]" in result.stderr, (source, directory)
    result = cluster.nl("cp", "--exclude", f"{site}/.git", f"a1:{site}/.", out)
    assert result.returncode == 2 and "[no-effect]" in result.stderr
    assert not out.exists()

    monkeypatch.chdir(site.parent)
    ok(cluster, "--exclude", "site/.git", "--exclude", "/s*/ab", "site", f"a1:{out}")
    # This pattern matches a/site/b, but it could also mean the directory b while that exists.
    result = cluster.nl("cp", "--exclude", "site/b", "site/.", f"a1:{out}")
    assert result.returncode == 2 and "write '/b', and keep" in result.stderr, result.stderr
    shutil.rmtree(site / "b")
    ok(cluster, "--exclude", "site/b", "--exclude", "/missing", "--exclude", "site", "site/.",
       f"a1:{out}")


@pytest.mark.parametrize("source, target", [("", "a1:"), ("", "a1*:"), ("a1:", ""), ("a1*:", "")])
def test_a_final_slash_anchors_patterns_inside_the_source(
        cluster: Cluster, site: pathlib.Path, source: str, target: str) -> None:
    out = site.parent / "out"
    ok(cluster, "--exclude=/.*", "--exclude=/*.log", "--exclude=site", f"{source}{site}/",
       f"{target}{out}/")
    copied = out / "a1/site" if source == "a1*:" else out / "site"
    assert listing(copied) == rsync(f"{site}/", "/.*", "/*.log", "site")


@pytest.mark.parametrize("source, target", [("", "a1:"), ("a1:", ""), ("a1*:", "")])
@pytest.mark.parametrize("end", ["/", "/."])
def test_a_pattern_that_needs_the_name_of_its_source_is_refused(
        cluster: Cluster, site: pathlib.Path, source: str, target: str, end: str) -> None:
    out = site.parent / "out"
    operands = [f"{source}{site}{end}", f"{target}{out}/"]
    cases = {"*/x.log": "write 'x.log'", "/s*/.git/": "write '/.git/'", "s**F1": "'/c/d/e/F1'",
             "/site/ab": "write '/ab'", "site/ab": "write '/ab'"}
    for pattern, fix in cases.items():
        result = cluster.nl("cp", "--exclude", pattern, *operands)
        assert result.returncode == 2 and "[no-effect]" in result.stderr, result.stderr
        assert fix in result.stderr and not out.exists(), result.stderr

    # The top level has no "e", its "ab" is not a directory, and another pattern excludes x.log.
    patterns = ["*/e", "*/ab/", "*/x.log", "/x.log", "**/qr"]
    ok(cluster, *[f"--exclude={pattern}" for pattern in patterns], *operands)
    copied = out / ("a1" if source == "a1*:" else "") / ("site" if end == "/" else "")
    assert listing(copied) == rsync(f"{site}/", *patterns)
    ok(cluster, "--no-warn", "no-effect", "--exclude", "*/x.log", *operands)
    assert (copied / "x.log").exists()


@pytest.mark.parametrize("source, target", [("", "a1:"), ("", "a1*:"), ("a1:", ""), ("a1*:", "")])
def test_a_copy_that_excludes_everything_fails(
        cluster: Cluster, site: pathlib.Path, source: str, target: str) -> None:
    out = f"{target}{site.parent}/out/"
    for pattern, path in (("site", site), ("F?", site / "c")):
        result = cluster.nl("cp", "--exclude", pattern, f"{source}{path}", out)
        assert result.returncode == 1 and "leaves out every file" in result.stderr, result.stderr
    ok(cluster, "--no-warn", "no-effect", "--exclude", "F?", f"{source}{site}/c", out)
    (site / "c/d/e/F1").unlink()
    ok(cluster, "--exclude", "F?", f"{source}{site}/c", out)
