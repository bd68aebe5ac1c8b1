"""The configuration reference and the man pages match what the programs print with --help."""

import gzip
import re
import subprocess

import pytest

from harness import BIN, ROOT

PROGRAMS = ["nodelinkd", "nodelink-agent"]
PAGE = ROOT / "docs/reference/configuration.md"


def output(*argv):
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def commands(program):
    found = re.findall(rf"^  {program} ([a-z]+).*  [A-Z]", output(BIN / program, "--help"), re.M)
    assert "validate" in found
    return found


def flags(text):
    return set(re.findall(r"^ {2,6}(?:-\w, )?--([a-z0-9-]+)", text, re.M))


def test_the_page_is_up_to_date():
    fresh = output(ROOT / "scripts/gen-config-reference", BIN, "--stdout")
    assert PAGE.read_text() == fresh, (
        f"{PAGE.name} is stale; regenerate it with: scripts/gen-config-reference {BIN}")


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_page_lists_every_setting(program):
    chapter = PAGE.read_text().split(f"\n## {program}\n")[1].split("\n## ")[0]
    listed = set(re.findall(r"^\| `([a-z0-9-]+)`", chapter, re.M))
    assert "log-level" in listed
    assert listed == flags(output(BIN / program, "--help")) - {"dev", "help", "version"}


def test_the_page_shows_ranges_and_what_is_reloadable():
    text = PAGE.read_text()
    assert "`NODELINKD_HEARTBEAT` | duration, min 5ms, max 10s | `50ms` |" in text
    assert "`NODELINKD_SPECS_MAX` | size, min 1MiB, *reloadable* | `256MiB` |" in text


@pytest.mark.parametrize("program", PROGRAMS)
def test_every_help_has_an_example_and_fits_the_screen(program):
    for words in [[], *([command] for command in commands(program))]:
        text = output(BIN / program, *words, "--help")
        assert text.startswith(" ".join(["usage:", program, *words])), words
        assert re.search(rf"^Examples?:\n  {program} ", text, re.M), words
        assert max(map(len, text.splitlines())) <= 100, words


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_man_page_has_every_command_and_flag(program, tmp_path):
    output(ROOT / "deploy/man-page", BIN / program, "8", tmp_path / "page.gz")
    page = gzip.decompress((tmp_path / "page.gz").read_bytes()).decode().replace("\\-", "-")
    items = set(re.findall(r"^\.TP\n\\fB(?:-\w, )?--([a-z0-9-]+)", page, re.M))
    assert flags(output(BIN / program, "--help")) <= items
    for command in commands(program):
        assert f"\n.SS {program} {command}\n" in page
        assert flags(output(BIN / program, command, "--help")) <= items, command
