"""The manual's commands and configuration files work, and print what the manual shows."""

import os

import pytest

import manual
from harness import ROOT
from machine import impossible
from manual_files import fill
from manual_rules import RULES
from manual_run import needs_cluster, parts, reason, run_page, runnable_blocks
from manual_site import Site

PAGES = [page for page in manual.runnable_pages() if runnable_blocks(page)]
needs_machines = pytest.mark.skipif(impossible() != "", reason=impossible())


def command_blocks(page):
    return [block for block in manual.code_blocks(page) if block.language in manual.SHELLS]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    tree = tmp_path_factory.mktemp("tree")
    return tree, fill(tree)


@pytest.fixture(scope="module")
def shared_site(files):
    """For the tests that leave the cluster as it was."""
    with Site(*files) as site:
        site.create_cluster()
        yield site


@needs_machines
@pytest.mark.parametrize("page", PAGES, ids=manual.short_name)
def test_page(files, page):
    runnable = [block for block in command_blocks(page) if not reason(block)]
    with Site(*files) as site:
        if needs_cluster(page):
            site.create_cluster(strict=manual.own(page, "STRICT") is not False)
        assert run_page(site, page) == runnable


def test_four_of_five_command_blocks_run():
    """test_page shows that every command ran in each block that has no reason."""
    blocks = [block for page in PAGES for block in command_blocks(page)]
    left_out = [f"{block}: {reason(block)}" for block in blocks if reason(block)]
    print(f"{len(blocks) - len(left_out)} of {len(blocks)} command blocks run", *left_out, sep="\n")
    assert len(blocks) > 100 and len(left_out) <= len(blocks) / 5


def test_every_reason_is_needed():
    codes = [code for page in PAGES for block in manual.code_blocks(page) for code in parts(block)]
    unused = [rule.pattern for rule in RULES if rule.reason and not any(map(rule.matches, codes))]
    assert unused == [], "delete these rules from manual_rules.py"


def test_every_rule_of_a_page_is_needed():
    pages = {manual.short_name(str(page)): str(page.relative_to(ROOT))
             for page in (ROOT / "README.md", *ROOT.glob("docs/*/*.md"))}
    for file in (ROOT / "tests/integration/support/manual_pages").glob("*.py"):
        assert file.stem in pages, f"{file} belongs to no page"
        codes = [code for block in manual.code_blocks(pages[file.stem]) for code in parts(block)]
        rules = manual.own(pages[file.stem], "RULES")
        assert [rule.pattern for rule in rules if not any(map(rule.matches, codes))] == [], file


def test_the_named_scripts_exist():
    """They build the project, so their blocks do not run here."""
    words = [code.text.split()[0] for page in PAGES for block in command_blocks(page)
             for code in parts(block)]
    scripts = {word for word in words if word.startswith("scripts/")}
    assert scripts and [name for name in scripts if not os.access(ROOT / name, os.X_OK)] == []


@needs_machines
@pytest.mark.parametrize("language, lines, expected", [
    ("sh", "nodelink whoami\nnodelink run web-1 --detatch -- true", "unknown flag --detatch"),
    ("sh", "true\nnodelink run web-1 -- false && true\ntrue", "exited with 1"),
    ("sh", "true\nnodelink run web-1 -- false | cat", "exited with 1"),
    ("sh", "scripts/package\nnodelink run web-1 --timeout soon -- true", "soon"),
    ("sh", "true\nnodelink run web-1 -- true    # exits with 1", "exited with 0"),
    ("sh", "true\nnodelink run web-1 --env A= -- true", "strict mode is on"),
    ("sh", "true\nnodelink agent list 'web-*,zone=eu'", "a warning that the page does not show"),
    ("toml", "a = 1", "no rule checks"),
    ("ini", "backup-evry = 1h", "backup-evry"),
], ids=["flag", "list", "pipeline", "block that does not run", "success", "refusal", "warning",
        "language", "setting"])
def test_a_planted_mistake_fails(shared_site, language, lines, expected):
    with pytest.raises(AssertionError) as failure:
        run_page(shared_site, "planted.md", f"# Title\n\n```{language}\n{lines}\n```\n")
    message = str(failure.value)
    assert message.startswith(f"planted.md:{5 if language == 'sh' else 4}: "), message
    assert expected in message and "manual_pages/planted.py" in message


@needs_machines
def test_stale_output_fails(shared_site):
    page = "```sh\nnodelink run web-1 -- 'echo new; exit 3'    # exits with 3\n```\n\n```text\n"
    assert run_page(shared_site, "planted.md", f"{page}new\n```\n")
    with pytest.raises(AssertionError, match=r"(?s)^planted.md:6: .*-old\n\+new.*NL_UPDATE_MANUAL"):
        run_page(shared_site, "planted.md", f"{page}old\n```\n")
