"""MkDocs calls these functions. They derive the navigation, render the pages as GitHub does, check
the links and write the text for the search."""

import html
import json
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import pygments
from markdown_it import MarkdownIt
from markdown_it.token import Token
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File
from mkdocs.structure.toc import AnchorLink, TableOfContents
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_name

ROOT = Path(__file__).resolve().parents[2]
INDEX, CHANGELOG = "docs/README.md", "CHANGELOG.md"
HIGHLIGHTED = ("sh", "ini", "json", "nginx", "python", "yaml")
# The search multiplies a page's scores by the first factor that matches its path.
WEIGHTS = {"docs/reference/cli.md": 0.55, "docs/reference/configuration.md": 0.7, INDEX: 0,
           "docs/reference/": 0.88, "docs/internals/": 0.65, CHANGELOG: 0.6,
           "docs/guides/compose.md": 0.85, "docs/getting-started/tutorial.md": 0.9, "": 1}

# All paths are relative to the top of the source tree.
site_files: dict[str, File] = {}
descriptions: dict[str, str] = {}
link_texts: dict[str, set[str]] = {}  # what other pages call a section, by its URL in the site
anchors: dict[str, set[str]] = {}
anchor_links: list[tuple[str, str, str]] = []  # the linking page, the target and the anchor
search_pages: list[dict[str, Any]] = []
problems: list[str] = []


def render_fence(_renderer: Any, tokens: list[Token], index: int, *_: Any) -> str:
    code, language = tokens[index].content, tokens[index].info.strip()
    text = html.escape(code)
    if language in HIGHLIGHTED:
        text = pygments.highlight(code, get_lexer_by_name(language), HtmlFormatter(nowrap=True))
    kind = "output" if language == "text" else "input"
    return f'<div class="highlight {kind}"><pre><code>{text}</code></pre></div>\n'


# MkDocs's own parser differs from GitHub's, for example in nested lists and in tables.
MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
MARKDOWN.add_render_rule("fence", render_fence)
MARKDOWN.add_render_rule("table_open", lambda *_: '<div class="table" tabindex="0"><table>\n')
MARKDOWN.add_render_rule("table_close", lambda *_: "</table></div>\n")


def plain(tokens: list[Token] | None) -> str:
    return "".join(" " if token.type.endswith("break") else token.content
                   for token in tokens or [] if token.type != "html_inline")


def links(inline: Token) -> Iterator[tuple[Token, list[Token], Token]]:
    """Each link's opening token, the tokens of its text, and its closing token."""
    children, start = inline.children or [], 0
    for index, token in enumerate(children):
        if token.type == "link_open":
            start = index
        elif token.type == "link_close":
            yield children[start], children[start + 1:index], token


def resolve(page: str, link: str) -> tuple[str, str]:
    path, _, anchor = unquote(link).partition("#")
    return posixpath.normpath(posixpath.join(page, "..", path)) if path else page, anchor


def source_of(file: File) -> str:
    return Path(file.abs_src_path).resolve().relative_to(ROOT).as_posix()


# ---- navigation ------------------------------------------------------------------------


def read_index() -> Iterator[tuple[tuple[str, ...], str, str]]:
    """The headings above each link in the tables of the index, its text and its target."""
    tokens = MARKDOWN.parse((ROOT / INDEX).read_text())
    headings: tuple[str, ...] = ()
    row: list[Token] = []
    for before, token in zip(tokens, tokens[1:]):
        if before.type == "heading_open" and before.tag != "h1":
            headings = (*headings[:int(before.tag[1]) - 2], plain(token.children))
        elif before.type == "td_open":
            row.append(token)
        elif token.type == "tr_close":
            unlinked = " ".join(plain(cell.children) for cell in row if not any(links(cell)))
            for opening, text, _ in (link for cell in row for link in links(cell)):
                target = resolve(INDEX, str(opening.attrs["href"]))[0]
                descriptions.setdefault(target, f"{plain(text)}. {unlinked}")
                yield headings, plain(text), target
            row = []


def on_files(files: Any, config: Any) -> Any:
    for file in list(files):
        if file.src_uri.startswith("assets/"):
            # The site needs none of the theme's scripts, and so none of their libraries.
            if re.search(r"^assets/javascripts/|\.map$", file.src_uri):
                files.remove(file)
        else:
            site_files[source_of(file)] = file
    if (ROOT / CHANGELOG).exists():
        site_files[CHANGELOG] = File(CHANGELOG, str(ROOT), config.site_dir, False)
        files.append(site_files[CHANGELOG])
    config.theme.static_templates.clear()  # 404.html and the sitemap need a web server

    unlisted = {path for path in site_files if path.endswith(".md")} - {INDEX}
    config.nav = [{"Contents": "README.md"}]
    for headings, title, target in [*read_index(), ((), "Changelog", CHANGELOG)]:
        if target in unlisted:
            unlisted.remove(target)
            section = config.nav
            for heading in headings:
                if not section or heading not in section[-1]:
                    section.append({heading: []})
                section = section[-1][heading]
            section.append({title: site_files[target].src_uri})
    problems.extend(f"{page}: no table in {INDEX} links to this page" for page in sorted(unlisted))
    return files


# ---- pages -----------------------------------------------------------------------------


def add_anchors(source: str, tokens: list[Token]) -> TableOfContents:
    """Names the headings as GitHub does."""
    used = anchors.setdefault(source, set())
    parents = [AnchorLink("", "", 0)]
    for heading, inline in zip(tokens, tokens[1:]):
        if heading.type != "heading_open":
            continue
        title = plain(inline.children)
        name = base = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
        number = 0
        while name in used:
            name = f"{base}-{(number := number + 1)}"
        used.add(name)
        heading.attrs["id"] = name
        permalink = f'<a class="headerlink" href="#{name}" title="Link to this section">¶</a>'
        inline.children = [*(inline.children or []), Token("html_inline", "", 0, content=permalink)]
        entry = AnchorLink(html.escape(title), name, int(heading.tag[1]))
        parents = [parent for parent in parents if parent.level < entry.level]
        parents[-1].children.append(entry)
        parents.append(entry)
    return TableOfContents(parents[0].children)


def site_url(source: str, link: str) -> str | None:
    """Returns None for a file that is only in the source tree."""
    if urlsplit(link).scheme or link.startswith("//"):
        return link
    target, anchor = resolve(source, link)
    if target not in site_files:
        if target.startswith(("/", "../")) or not (ROOT / target).exists():
            problems.append(f"{source}: the link to {link} is broken")
        return None
    if anchor:
        anchor_links.append((source, target, anchor))
    return site_files[target].url_relative_to(site_files[source]) + (anchor and f"#{anchor}")


def rewrite_links(source: str, inline: Token) -> None:
    for opening, text, closing in links(inline):
        link = str(opening.attrs["href"])
        if url := site_url(source, link):
            opening.attrs["href"] = url
            target = posixpath.normpath(posixpath.join(site_files[source].url, "..", url))
            link_texts.setdefault(target, set()).add(plain(text).lower())
            continue
        path = resolve(source, link)[0]
        opening.type = closing.type = "html_inline"
        opening.content = '<span class="source" title="A file in the source tree">'
        closing.content = "</span>"
        if path != plain(text).rstrip("/"):
            closing.content += f" (<code>{html.escape(path)}</code> in the source)"
    for image in inline.children or []:
        if image.type == "image":
            url = site_url(source, str(image.attrs["src"]))
            if not url or urlsplit(url).netloc:
                problems.append(f"{source}: the picture {image.attrs['src']} is not in docs/")
            image.attrs["src"] = url or ""


def read_sections(tokens: list[Token]) -> list[dict[str, Any]]:
    """A section's passages are its paragraphs, list items, table rows and commands. The output of
    commands is left out."""
    sections: list[dict[str, Any]] = []
    headings: tuple[str, ...] = ()
    for before, token in zip([Token("", "", 0), *tokens], tokens):
        if before.type == "heading_open":
            headings = (*headings[:int(before.tag[1]) - 1], plain(token.children))
            sections.append({"anchor": before.attrs["id"], "headings": headings, "passages": []})
        elif not sections:
            continue
        elif token.type == "tr_open":
            sections[-1]["passages"].append("")
        elif before.type in ("td_open", "th_open"):
            passages = sections[-1]["passages"]
            passages[-1] += (" · " if passages[-1] else "") + plain(token.children)
        elif token.type == "inline":
            sections[-1]["passages"].append(plain(token.children))
        elif token.type == "fence" and token.info != "text":
            # A help text has a paragraph for each flag.
            parts = re.split(r"\n\n|\n(?= +-)", token.content)
            sections[-1]["passages"] += [" ".join(part.split()) for part in parts]
    return sections


def on_page_markdown(_markdown: str, **_: Any) -> str:
    return ""


def on_page_content(_html: str, page: Any, **_: Any) -> str:
    source = source_of(page.file)
    tokens = MARKDOWN.parse((ROOT / source).read_text())
    page.toc = add_anchors(source, tokens)
    search_pages.append({
        "url": page.file.url, "part": page.ancestors[-1].title if page.ancestors else "",
        "about": descriptions.get(source, ""), "sections": read_sections(tokens),
        "weight": next(weight for start, weight in WEIGHTS.items() if source.startswith(start))})
    for token in tokens:
        rewrite_links(source, token)
    return MARKDOWN.renderer.render(tokens, MARKDOWN.options, {})


def on_post_build(config: Any) -> None:
    problems.extend(f"{source}: {target} has no section #{anchor}"
                    for source, target, anchor in anchor_links if anchor not in anchors[target])
    if problems:
        raise PluginError("\n".join(["the manual has broken links:", *problems]))
    for page in search_pages:
        for section in page["sections"]:
            section["links"] = sorted(link_texts.get(f"{page['url']}#{section['anchor']}", []))
    # It is a script, because a page with a file:// URL may not fetch other files.
    pages = json.dumps([page for page in search_pages if page["weight"]], indent=0)
    Path(config.site_dir, "assets/search-text.js").write_text(f"var MANUAL = {pages};\n")
