"""Reads the project's Markdown pages: their code blocks, headings and links."""

import dataclasses
import functools
import importlib
import re
import shlex
import subprocess
import textwrap
from collections.abc import Iterator
from typing import Any

from harness import ROOT

FENCE = re.compile(r"^( *)```(\w*)\n(.*?)^\1```$", re.S | re.M)
NOT_SOURCE = {"build", "node_modules"}
GUIDES = [ROOT / "README.md", *sorted(ROOT.glob("docs/g*/*.md"))]
REFERENCE = sorted(ROOT.glob("docs/reference/*.md"))
SHELLS = ("sh", "bash", "shell")
EXPANSION = re.compile(r"""'[^']*'|\\.|\$\([^()]*\)|\$\{\w+\}|\$\w+""")
WARNING = re.compile(r"^(?:nodelink[\w -]*: warning|Warning): .*", re.M)
OUTPUT = "text"  # the language of a block that shows the output of the commands above it


@dataclasses.dataclass(frozen=True)
class Code:
    """A fenced block, one command of a shell block, or inline code (without a language)."""

    page: str
    line: int
    language: str
    text: str

    def __str__(self):
        return f"{self.page}:{self.line}"


def pages():
    """Every Markdown file of the source tree. Works without git, as in a source archive."""
    folders, found = [ROOT], []
    while folders:
        for path in sorted(folders.pop().iterdir()):
            hidden = path.name.startswith(".") and path.name != ".ci"
            if hidden or path.is_symlink() or path.name in NOT_SOURCE:
                continue
            if path.is_dir():
                folders.append(path)
            elif path.suffix == ".md":
                found.append(path)
    return found


def blocks(text, language):
    return [textwrap.dedent(m[3]) for m in FENCE.finditer(text) if m[2] == language]


def code_blocks(page, text=None):
    """The fenced blocks of a page. `text` replaces the page's file."""
    text = (ROOT / page).read_text() if text is None else text
    return [Code(page, text.count("\n", 0, m.start(3)) + 1, m[2], textwrap.dedent(m[3]))
            for m in FENCE.finditer(text)]


def runnable_pages() -> list[str]:
    """The guides, and the reference pages that show output."""
    chosen = GUIDES + [page for page in REFERENCE if blocks(page.read_text(), OUTPUT)]
    return [str(page.relative_to(ROOT)) for page in chosen]


def short_name(page: str) -> str:
    """The name of a page's test, and of its file in manual_pages."""
    stem = re.sub(r"\W", "_", page.split("/")[-1].removesuffix(".md").lower())
    folder = re.search(r"docs/(reference|internals)/", page)
    return f"{folder[1]}_{stem}" if folder else stem


def own(page: str, name: str) -> Any:
    """A variable of the page's file in manual_pages, or an empty list."""
    module = short_name(page)
    if not (ROOT / f"tests/integration/support/manual_pages/{module}.py").exists():
        return []
    return getattr(importlib.import_module(f"manual_pages.{module}"), name, [])


def replace_blocks(text: str, contents: dict[int, str]) -> str:
    """Returns the page with new contents for the blocks that start at the given lines."""
    def replace(match: re.Match[str]) -> str:
        content = contents.get(text.count("\n", 0, match.start(3)) + 1)
        if content is None:
            return match[0]
        return textwrap.indent(f"```{match[2]}\n{content}```", match[1])

    return FENCE.sub(replace, text)


def inline_code(page, text=None):
    text = (ROOT / page).read_text() if text is None else text
    prose = FENCE.sub(lambda m: "\n" * m[0].count("\n"), text)
    return [Code(page, prose.count("\n", 0, m.start()) + 1, "", " ".join(m[1].split()))
            for m in re.finditer(r"`([^`]+)`", prose)]


def is_complete(script):
    if script.endswith("\\\n"):
        return False
    done = subprocess.run(["bash", "-n"], input=script, capture_output=True, text=True)
    return done.returncode == 0 and not done.stderr  # an open here-document is only a warning


@functools.cache
def commands(block):
    """Splits a shell block as a shell would. A loop or a pipeline is one command."""
    found, pending = [], ""
    for number, line in enumerate(block.text.splitlines(keepends=True), block.line):
        if not pending:
            if not line.strip() or line.lstrip().startswith("#"):
                continue
            first = number
        pending += line
        if is_complete(pending):
            found.append(Code(block.page, first, "sh", pending.rstrip()))
            pending = ""
    assert not pending, f"{block.page}:{first}: bash cannot parse this command:\n{pending}"
    return found


def one_line(script):
    """Joins continued lines, and removes a comment at the end."""
    return " ".join(re.sub(r"\s+# [^\n]*\Z", "", script.replace("\\\n", " ")).split())


@functools.cache
def snippets(page):
    found = [code.text for code in inline_code(page)]
    for block in code_blocks(page):
        is_shell = block.language in SHELLS
        found += [c.text for c in commands(block)] if is_shell else block.text.splitlines()
    return list(dict.fromkeys(map(one_line, found)))


def read(guide, pattern, replacements=None):
    """The one command, setting or inline code of a guide that contains `pattern`. `replacements`
    maps the guide's names and addresses to those of the test."""
    page = f"docs/guides/{guide}.md"
    found = [text for text in snippets(page) if re.search(pattern, text)]
    assert len(found) == 1, f"{page} must have one example that matches {pattern}, not {found}"
    if not replacements:
        return found[0]
    return re.sub("|".join(map(re.escape, replacements)), lambda m: replacements[m[0]], found[0])


def shell_blocks(page, heading=None):
    """The shell examples of a page, starting at `heading` if one is given."""
    text = (ROOT / page).read_text()
    return blocks(text[text.index(f"# {heading}\n"):] if heading else text, "sh")


def anchors(text):
    """The anchors that GitHub creates for the headings. A repeated heading gets a number."""
    found = set()
    for heading in re.findall(r"^#{1,6} +(.*)$", FENCE.sub("", text), re.M):
        plain = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).strip().lower()
        name = base = re.sub(r"[^\w\- ]", "", plain).replace(" ", "-")
        number = 0
        while name in found:
            number += 1
            name = f"{base}-{number}"
        found.add(name)
    return found


def links(text):
    """The targets of inline links, images and link definitions outside code."""
    prose = re.sub(r"`[^`]*`", "code", FENCE.sub("", text))
    inline = re.findall(r"\]\(([^)\s]+)(?: +\"[^\"]*\")?\)", prose)
    return inline + re.findall(r"^\[[^\]]+\]: +(\S+)$", prose, re.M)


def broken_links(page):
    """Links to a missing file or heading. Links to other sites are not followed."""
    broken = []
    for link in links(page.read_text()):
        if re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = page.parent / name if name else page
        if not target.exists():
            broken.append(link)
        elif anchor and (target.suffix != ".md" or anchor not in anchors(target.read_text())):
            broken.append(link)
    return broken


def command_lines(text: str) -> Iterator[tuple[list[str], bool]]:
    """The words of each nodelink command, and whether its input is redirected."""
    for line in "".join(blocks(text, "sh")).replace("\\\n", " ").splitlines():
        line = EXPANSION.sub(lambda m: "value" if m[0][0] == "$" else m[0], line)
        match = re.search(r"(^|[|(;&] *|=\S+ )nodelink (.*)", line)
        if not match or line.count("'") % 2:
            continue
        words, redirected = [], match[1].strip() == "|"
        lexer = shlex.shlex(re.sub(r"(?<= )'([|&;<>]+)'", r"QUOTED\\\1", match[2]), posix=True,
                            punctuation_chars=True)
        lexer.whitespace_split = True
        for word in lexer:
            if not word.strip("|;&<>()") and word:
                redirected = redirected or word.startswith("<")
                break
            words.append(word.removeprefix("QUOTED"))
        yield words, redirected


def unexpected_warnings(output: str, shown: str) -> list[str]:
    """The warnings in `output` that name no rule, or a rule that `shown` does not name."""
    def is_shown(line: str) -> bool:
        rule = re.search(r"\[[a-z-]+\]$", line.rstrip())
        return rule is not None and rule[0] in shown

    return [line for line in WARNING.findall(output) if not is_shown(line)]
