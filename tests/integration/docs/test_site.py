"""scripts/build-site. tests/browser/manual.test.mjs tests the site and its search in Chromium."""

import re
import shutil
import subprocess
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest

import manual
from harness import ROOT, contents_below

INDEX = "# Index\n\n## Guides\n\n### Use\n\n| Page |\n|---|\n| [Second](b.md), [First](a.md) |\n"


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.loaded: list[str] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attributes: list) -> None:
        for name, value in attributes:
            if name == "id":
                self.ids.add(value)
            elif name in ("href", "src"):
                (self.links if tag == "a" else self.loaded).append(value)


def build(source: Path, site: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([source / "scripts/build-site", site], capture_output=True, text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("site")
    done = build(ROOT, directory)
    assert done.returncode == 0, done.stderr
    return directory


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A source tree with a manual of three pages."""
    for folder in "scripts", "deploy/site":
        shutil.copytree(ROOT / folder, tmp_path / folder)
    (tmp_path / "docs").mkdir()
    for name, text in ("README", INDEX), ("a", "# A\n"), ("b", "# B\n\n## A node's `disk`\n"):
        (tmp_path / f"docs/{name}.md").write_text(text)
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n\n[B](docs/b.md#a-nodes-disk)\n")
    return tmp_path


def test_the_site_has_every_page_and_no_broken_link(site: Path) -> None:
    pages = {path: Page(path) for path in site.rglob("*.html")}
    for markdown in ROOT.glob("docs/*/*.md"):
        page = pages[site / markdown.relative_to(ROOT / "docs").with_suffix(".html")]
        assert manual.anchors(markdown.read_text()) <= page.ids, markdown
    assert site / "CHANGELOG.html" in pages
    for path, page in pages.items():
        assert [url for url in page.loaded if urlsplit(url).netloc] == [], path
        for url in map(urlsplit, {*page.links, *page.loaded}):
            if not url.scheme:
                target = (path.parent / unquote(url.path)).resolve() if url.path else path
                assert target.is_file() and target.is_relative_to(site), (path, url)
                assert not url.fragment or unquote(url.fragment) in pages[target].ids, (path, url)


def test_the_theme_has_notices_and_brings_no_scripts(site: Path) -> None:
    assert {path.name for path in site.rglob("*.js")} == {"search.js", "search-text.js", "site.js"}
    notices = (site / "notices.txt").read_text()
    assert all(name in notices for name in ("Martin Donath", "Pictogrammers", "GitHub"))


def test_the_index_gives_the_navigation(source: Path) -> None:
    assert build(source, source / "site").returncode == 0
    text = " ".join(re.sub("<[^>]*>", " ", (source / "site/CHANGELOG.html").read_text()).split())
    assert re.search("Contents Guides .*Use Second First Changelog", text), text
    first = contents_below(source / "site")
    assert build(source, source / "site").returncode == 0
    assert contents_below(source / "site") == first


def test_markdown_is_rendered_as_on_github(source: Path) -> None:
    (source / "docs/a.md").write_text(
        "# A\nList:\n- one\n  1. nested\n\n| H |\n|---|\n| `a\\|b` |\n\n"
        "[A script](../scripts/build)")
    assert build(source, source / "site").returncode == 0
    text = (source / "site/a.html").read_text()
    assert re.search(r"<li>one\s*<ol>\s*<li>nested", text) and "<code>a|b</code>" in text
    assert "A script</span> (<code>scripts/build</code> in the source)" in text


@pytest.mark.parametrize("name, text, message", [
    ("a", "[x](c.md)", "docs/a.md: the link to c.md is broken"),
    ("a", "[x](b.md#disk)", "docs/a.md: docs/b.md has no section #disk"),
    ("a", "[x](../scripts/none)", "the link to ../scripts/none is broken"),
    ("a", "![x](https://example.test/x.png)", "x.png is not in docs/"),
    ("c", "", "docs/c.md: no table in docs/README.md links to this page"),
])
def test_a_mistake_fails_the_build(source: Path, name: str, text: str, message: str) -> None:
    (source / f"docs/{name}.md").write_text(f"# Title\n\n{text}\n")
    done = build(source, source / "site")
    assert done.returncode == 1 and message in done.stdout + done.stderr, done


def test_a_directory_with_other_files_is_not_emptied(source: Path) -> None:
    done = build(source, source / "scripts")
    assert done.returncode == 1 and "contains other files" in done.stderr
    assert (source / "scripts/build").exists()
