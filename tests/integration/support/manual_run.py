"""Runs the code blocks of a page with its rules, and checks the output that the page shows."""

import contextlib
import functools
import os
import re
import shlex
import time

import manual
import manual_output
from harness import ROOT, Timeout, wait_for
from manual import Code
from manual_flags import calls
from manual_rules import RULES, Rule
from manual_site import Site

# 1 writes the real output into the stale blocks of the pages, and "all" into every block.
UPDATE = os.environ.get("NL_UPDATE_MANUAL", "")
SETTLE_SECONDS = 2
EXITS = re.compile(r"\s# .*\b[Ee]xits with (\d+)[^\n]*\Z")
# Commands that change nothing. They are repeated until the cluster has reached the shown state.
READS = re.compile(r"nodelink (--cluster \S+ )?(status|failures|audit|logs|whoami|"
                   r"[a-z]+( join-token)? (list|show|status|history|logs))( |$)")
ADVICE = """
Fix the page or the program. If the example needs a file, another machine, a value for a placeholder
or typed input, add a rule to tests/integration/support/manual_pages/{name}.py:
    Rule({pattern!r}, before="touch FILE")
If it cannot run in the tests, give the rule reason="..." instead. See tests/README.md."""
STALE = """{block}: the page does not show the real output:
{difference}

The real output was:
{output}
If the program is right, run this test with NL_UPDATE_MANUAL=1 to update the page."""


@functools.cache
def rule_for(code):
    """Combines the rules that match. Later rules take precedence, and their steps run later."""
    exits = EXITS.search(code.text) if code.language == "sh" else None
    combined = Rule("")
    for rule in [*RULES, *manual.own(code.page, "RULES")]:
        if rule.matches(code):
            combined = combined.merged(rule)
    return combined.merged(Rule("", codes=(int(exits[1]),))) if exits else combined


def parts(block):
    return manual.commands(block) if block.language in manual.SHELLS else [block]


def reason(block):
    """Why the block does not run. A block runs completely or not at all."""
    return next(filter(None, (rule_for(code).reason for code in parts(block))), None)


def shown_output(blocks: list[Code]) -> dict[Code, Code]:
    """Maps each command block that runs to the output block that follows it."""
    return {block: after for block, after in zip(blocks, blocks[1:])
            if block.language in manual.SHELLS and after.language == manual.OUTPUT
            and not reason(block) and not reason(after)}


def unchecked_output(page: str, text: str | None = None) -> list[Code]:
    """The blocks that look like output, but that no run checks. A reference page can use blocks
    without a language for syntax."""
    blocks = manual.code_blocks(page, text)
    languages = {manual.OUTPUT, "console", *([] if "/reference/" in page else [""])}
    checked = shown_output(blocks).values()
    return [b for b in blocks if b.language in languages and b not in checked and not reason(b)]


def take_steps(site, machine, steps, code):
    for step in steps:
        if isinstance(step, str):
            site.sh(machine, step)
        else:
            step(site, code)


def filled(site, code, rule, values):
    """Replaces the placeholders. Each value is computed once for the page."""
    def value(source):
        if source not in values:
            values[source] = site.value(source) if isinstance(source, str) else source(site, code)
        return values[source]

    text = code.text
    for placeholder, source in reversed(rule.fill.items()):
        text = re.sub(placeholder, lambda _: value(source), text)
    return text


def run_code(site, code, values):
    """Returns the script that ran. Its output is the last one of site.outputs."""
    rule = rule_for(code)
    machine = rule.on or "desk"
    script = filled(site, code, rule, values)
    take_steps(site, machine, rule.before, code)
    if code.language != "sh":
        assert rule.check, "no rule checks this kind of block; add one with check= or reason="
        site.write(machine, "/run/block", script)
        script = rule.check
    results = []

    def succeeds():
        results.append(done := site.run(machine, script, rule.keys))
        return done.code in (rule.codes or (0,)) and all(t in done.output for t in rule.shows)

    try:
        good = wait_for("success", succeeds, 60) if rule.repeat else succeeds()
    except Timeout:
        good = False
    done = results[-1]
    ending = "did not end" if done.code is None else f"exited with {done.code}"
    missing = "".join(f", without printing {t!r}" for t in rule.shows if t not in done.output)
    assert good, f"on {machine}, it {ending}{missing}:\n{done.output[-3000:]}"
    unexpected = manual.unexpected_warnings(done.output, site.shown)
    assert not unexpected, f"it printed a warning that the page does not show: {unexpected}"
    site.outputs.append(done.output)
    take_steps(site, machine, rule.after, code)
    return script


def parse_only(site, code):
    """The client parses all flags and their values before it prints the help."""
    for words in calls(code.text):
        if words[0] == "nodelink" and words[1] != "ssh":
            site.sh("desk", shlex.join([*words, "--help"]))


def settled_output(site: Site, scripts: dict[Code, str], shown: Code, varies: list[str]) -> str:
    """Returns the output of a block that has just run. While it differs from the page, repeats the
    reading commands at the end of the block."""
    outputs = dict(zip(scripts, site.outputs[-len(scripts):]))
    reads: list[Code] = []
    for code in reversed(scripts):
        if not READS.match(code.text) and not rule_for(code).repeat:
            break
        reads.insert(0, code)

    def agrees() -> bool:
        return manual_output.matches(shown.text, "".join(outputs.values()), varies)

    def read_again() -> bool:
        for code in reads:
            rule = rule_for(code)
            done = site.run(rule.on or "desk", scripts[code], rule.keys)
            if done.code in (rule.codes or (0,)):
                outputs[code] = done.output
        return agrees()

    if reads and UPDATE and (UPDATE == "all" or not agrees()):
        time.sleep(SETTLE_SECONDS)  # the page cannot tell which state to wait for
        read_again()
    elif reads and not agrees():
        with contextlib.suppress(Timeout):
            wait_for("the output that the page shows", read_again, 20)
    return "".join(outputs.values())


def run_block(site: Site, block: Code, values: dict) -> dict[Code, str]:
    """Returns the script of each command that ran."""
    scripts = {}
    for code in parts(block):
        try:
            if reason(block):
                parse_only(site, code)
            else:
                scripts[code] = run_code(site, code, values)
        except AssertionError as error:
            print(site.logs())
            start = " ".join(code.text.split()[:3])
            advice = ADVICE.format(pattern=re.escape(start).replace("\\ ", " "),
                                   name=manual.short_name(code.page))
            raise AssertionError(f"{code}: {code.text}\n{error}\n{advice}") from None
    return scripts


def runnable_blocks(page: str, text: str | None = None) -> list[Code]:
    return [b for b in manual.code_blocks(page, text) if b.language not in ("", manual.OUTPUT)]


def needs_cluster(page: str) -> bool:
    """False for a page that creates its own cluster before it uses one."""
    texts = [block.text for block in runnable_blocks(page) if not reason(block)]
    return bool(texts) and "nodelinkd init" not in texts[0]


def run_page(site, page, text=None):
    """Returns the command blocks of which every command ran. `text` replaces the page's file."""
    source = (ROOT / page).read_text() if text is None else text
    shown = shown_output(manual.code_blocks(page, source))
    ran, values, stale, fresh = [], {}, [], {}
    try:
        for block in runnable_blocks(page, source):
            site.shown = shown[block].text if block in shown else ""
            scripts = run_block(site, block, values)
            if scripts and block.language in manual.SHELLS:
                ran.append(block)
            if block not in shown:
                continue
            varies = [pattern for code in scripts for pattern in rule_for(code).varies]
            old, output = shown[block], settled_output(site, scripts, shown[block], varies)
            agrees = manual_output.matches(old.text, output, varies)
            if UPDATE and text is None and output.strip() and (UPDATE == "all" or not agrees):
                fresh[old.line] = manual_output.updated(old.text, output, varies)
            elif not agrees:
                difference = manual_output.difference(old.text, output, varies)
                stale.append(STALE.format(block=old, difference=difference,
                                          output=output or "(nothing, so delete the block)"))
    finally:
        if fresh:
            assert (ROOT / page).read_text() == source, f"{page} was edited during the test"
            (ROOT / page).write_text(manual.replace_blocks(source, fresh))
    if stale:
        raise AssertionError("\n\n".join(stale))
    return ran
