"""The manual agrees with the source tree and the programs: links, messages, flags and alerts."""

import itertools
import re

import pytest

import manual
from harness import ROOT
from manual import GUIDES
from manual_flags import FLAG, mistakes


def test_every_link_has_a_target():
    pages = manual.pages()
    assert {ROOT / "README.md", ROOT / "tools/copy/README.md", *GUIDES} <= set(pages)
    assert [f"{page}: {link}" for page in pages for link in manual.broken_links(page)] == []


def test_broken_links_are_found(tmp_path):
    (tmp_path / "b.md").write_text("# A node's `disk` (full)\n## Same\n## Same\n```\n# Code\n```\n")
    page = tmp_path / "a.md"
    page.write_text(
        "# Top\n[ok](b.md#a-nodes-disk-full) [ok](b.md#same-1) [`ok`](#top) [ok](https://x.test/)\n"
        "`[code](none.md)` [file](c.md) [two\nlines](b.md#same-2) ![picture](c.png)\n"
        "[comment](b.md#code) [own](#bottom)\n\n[definition]: d.md\n"
    )
    expected = ["c.md", "b.md#same-2", "c.png", "b.md#code", "#bottom", "d.md"]
    assert manual.broken_links(page) == expected


def test_the_index_lists_every_page():
    docs = ROOT / "docs"
    listed = {docs / link for link in manual.links((docs / "README.md").read_text())}
    assert set(docs.glob("*/*.md")) - listed == set()


def test_the_readme_is_short():
    assert len((ROOT / "README.md").read_text().splitlines()) <= 100


def test_every_alert_is_explained():
    rules = (ROOT / "deploy/prometheus/nodelink.rules.yml").read_text()
    guide = (ROOT / "docs/guides/monitoring.md").read_text()
    explained = re.findall(r"^\| `(Nodelink\w+)`", guide, re.M)
    assert sorted(explained) == sorted(re.findall(r"- alert: (\w+)", rules))


def test_every_alert_names_its_troubleshooting_section():
    """The monitoring guide links each alert to the same section as its runbook_url."""
    page = "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html"
    sections = manual.anchors((ROOT / "docs/guides/troubleshooting.md").read_text())
    guide = (ROOT / "docs/guides/monitoring.md").read_text()
    linked = dict(re.findall(r"^\| `(Nodelink\w+)`.*\(troubleshooting\.md#(.*?)\)", guide, re.M))
    alerts = (ROOT / "deploy/prometheus/nodelink.rules.yml").read_text().split("- alert: ")[1:]
    assert alerts
    for alert in alerts:
        name = alert.split()[0]
        assert linked.get(name) in sections, name
        assert re.findall(r'runbook_url: "(.*)"', alert) == [f"{page}#{linked[name]}"], name


def test_quoted_messages_are_in_the_source():
    """Operators search the troubleshooting page for the words on their screen."""
    folders = ("agent", "cluster", "common", "server", "tools")
    source = "".join(p.read_text() for f in folders for p in (ROOT / f).rglob("*.[ch]"))
    source = re.sub(r'"\s*\\?\s*"', "", source)  # join adjacent string literals
    guide = (ROOT / "docs/guides/troubleshooting.md").read_text()
    tables = "".join(re.findall(r"^\| Message \|.*\n((?:\|.*\n)+)", guide, re.M))
    quoted = [text for row in tables.splitlines()
              for text in re.findall(r"`([^`]+)`", row.split("|")[1])]
    assert len(quoted) > 20
    assert [text for text in quoted if text not in source] == []


def test_examples_use_existing_commands_and_flags():
    assert [text for page in GUIDES for text in mistakes(str(page.relative_to(ROOT)))] == []


def test_the_examples_that_tests_read_exist():
    """Some of those tests are slow, so this one tells the author of a page at once."""
    source = "".join(path.read_text() for path in ROOT.glob("tests/integration/*/*.py"))
    found = set(re.findall(r'(?:[ (]|manual\.)read\("([\w-]+)", r?"([^"]+)"', source))
    assert len(found) > 20
    for guide, pattern in found:
        assert manual.read(guide, pattern)


def test_a_misspelling_of_any_flag_is_found():
    """Misspells every flag of every guide, in blocks of any kind and in inline code."""
    planted = 0
    for page in GUIDES:
        numbers = itertools.count()
        text, count = FLAG.subn(lambda m: f"{m[0]}-typo{next(numbers)}", page.read_text())
        reported = "\n".join(mistakes(page.name, text))
        assert set(re.findall(r"-typo(\d+)", reported)) == set(map(str, range(count))), page
        planted += count
    assert planted > 500


@pytest.mark.parametrize("text, word", [
    ("Run `nodelink task list --since 1h --batch 2`.", "--batch"),  # only `run` has this flag
    ("Run `nodelink task\nlist -Z`.", "-Z"),
    ("Run `nodelink task lisst`.", "lisst"),
    ("Run `nodelinkd recover --name n1`.", "--name"),
    ("Add `--stop-aftr 1`.", "--stop-aftr"),
    ("```sh\nssh root@n1 'sudo nodelinkd setup n1.node --dry-run'\n```", "--dry-run"),
    ("```sh\nid=$(nodelink --cluster prod run web-1 \\\n  --uses 2 -- true)\n```", "--uses"),
    ("```yaml\nruncmd:\n  - nodelink-agent join n1 --force-it\n```", "--force-it"),
])
def test_a_mistake_is_reported_with_its_line(text, word):
    (found,) = mistakes("a.md", f"# Title\n\n{text}\n")
    assert re.match(r"a\.md:[345]: ", found) and word in found
