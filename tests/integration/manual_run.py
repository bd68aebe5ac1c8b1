"""Runs the code blocks of a page, with the rules of manual_rules.py."""

import functools
import re
import shlex

import manual
from harness import Timeout, wait_for
from manual_flags import calls
from manual_rules import RULES, Rule

OUTPUT = ("", "text")  # languages of blocks that are neither commands nor configuration
# After these commands, removing the users, jobs and schedules does not restore the cluster.
CHANGES = re.compile(r"nodelink (cert|node (?!upgrade-check)|agent (?!list|show|join-token))|"
                     r"^ssh .*(nodelink|systemctl)")
READS = re.compile(r"^journalctl|^systemctl status| validate ")  # on a node or host
ADVICE = """
Fix the page or the program. If the example needs a file, another machine, a value for a placeholder
or typed input, add a rule to tests/integration/manual_rules.py:
    Rule({pattern!r}, {page!r}, before="touch FILE")
If it cannot run in the tests, give the rule reason="..." instead. See tests/README.md."""


@functools.cache
def rule_for(code):
    """Combines the rules that match. Later rules take precedence, and their steps run later."""
    combined = Rule("")
    for rule in RULES:
        if rule.matches(code):
            combined = combined.merged(rule)
    return combined


def parts(block):
    return manual.commands(block) if block.language in manual.SHELLS else [block]


def reason(block):
    """Why the block does not run. A block runs completely or not at all."""
    return next(filter(None, (rule_for(code).reason for code in parts(block))), None)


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
    rule = rule_for(code)
    machine = rule.on or "desk"
    site.changed |= machine != "desk" and not READS.search(rule.check or code.text)
    site.changed |= bool(CHANGES.search(code.text))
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
    site.last_output = done.output
    take_steps(site, machine, rule.after, code)


def parse_only(site, code):
    """The client parses all flags and their values before it prints the help."""
    for words in calls(code.text):
        if words[0] == "nodelink" and words[1] != "ssh":
            site.sh("desk", shlex.join([*words, "--help"]))


def run_page(site, page, text=None):
    """Returns the command blocks of which every command ran. `text` replaces the page's file."""
    blocks = [b for b in manual.code_blocks(page, text) if b.language not in OUTPUT]
    if not blocks:
        return []
    first = next((block.text for block in blocks if not reason(block)), "")
    site.reset(with_cluster="nodelinkd init" not in first)
    ran, values = [], {}
    for block in blocks:
        runs = not reason(block)
        for code in parts(block):
            try:
                if runs:
                    run_code(site, code, values)
                else:
                    parse_only(site, code)
            except AssertionError as error:
                site.changed = True
                print(site.logs())
                start = " ".join(code.text.split()[:3])
                advice = ADVICE.format(pattern=re.escape(start).replace("\\ ", " "),
                                       page=page.split("/")[-1].removesuffix(".md"))
                raise AssertionError(f"{code}: {code.text}\n{error}\n{advice}") from None
        if runs and block.language in manual.SHELLS:
            ran.append(block)
    return ran
