"""The defaults and limits that the manual states are those of the programs.

The tables of settings and flags are generated, and test_configuration_reference.py and
test_cli_texts.py compare them with the programs."""

import re

import pytest

import manual
from harness import ROOT
from help_texts import texts
from manual_flags import help_text
from manual_numbers import NUMBER, UNIT, Sources, check, evaluate, help_entry, value_of

PAGES = [str(page.relative_to(ROOT)) for page in (ROOT / "README.md", *ROOT.glob("docs/*/*.md"))]
ADVICE = "see 'The manual's numbers' in tests/README.md"
GENERATED_OR_HISTORICAL = ("/cli.md", "/configuration.md", "/upgrade-checklists.md")
# The help prints most defaults from the value that the parser uses. These are part of its text.
SPELLED_OUT = {
    "audit --since": ["DEFAULT_PERIOD_MS"],
    "bench agents --ping": ["PINGING_MAX"],
    "bench task --agents": ["AGENTS_DEFAULT"],
    "local add-node --timeout": ["local/change.c:WAIT_MS"],
    "local up --timeout": ["up.c:UP_MS"],
    "node add --timeout": ["node_change.c:CHANGE_MS", "node_change.c:WAIT_MS"],
    "notify add --group-wait": ["NL_NOTIFY_GROUP_WAIT_MS"],
    "run --check-timeout": ["NL_RUN_CHECK_MS"],
    "run --hook-timeout": ["NL_RUN_CHECK_MS"],
    "run --notify-stuck": ["NL_NOTIFY_STUCK_MS"],
    "run --reboot-timeout": ["NL_RUN_REBOOT_MS"],
    "run --retry-delay": ["NL_RUN_RETRY_DELAY_MS"],
    "run --retry-delay-max": ["NL_RUN_RETRY_DELAY_MAX_MS"],
    "run --verify-timeout": ["NL_RUN_VERIFY_MS"],
    "status --timeout": ["NL_SURVEY_MS", "cluster/status.c:WAIT_MS"],
    "whoami --timeout": ["client/calls.c:CALL_MS"],
}
WITHOUT_CONSTANT = ["run --stop-after", "schedule add --notify-after"]  # the first failure


def checked(page: str) -> tuple[list[str], str]:
    return check((ROOT / page).read_text(), dict(manual.own(page, "NUMBERS")))


def test_the_numbers_are_those_of_the_programs() -> None:
    mistakes = [f"{page}: {text}" for page in sorted(PAGES) for text in checked(page)[0]]
    assert not mistakes, "\n".join([*mistakes, ADVICE])


def test_every_limit_is_checked() -> None:
    rows = re.findall(r"(?m)^\| [^|]*\|[^|]*\|", checked("docs/reference/limits.md")[1])
    unchecked = [row for row in rows if re.search(NUMBER, row.split("|")[2])]
    assert len(rows) > 100 and not unchecked, "\n".join([*unchecked, ADVICE])


def test_every_size_and_duration_in_the_reference_is_checked() -> None:
    unchecked = []
    for page in sorted(PAGES):
        if page.startswith("docs/reference/") and not page.endswith(GENERATED_OR_HISTORICAL):
            prose = re.sub(r"(?s)```.*?```|`.*?`", "", checked(page)[1])
            unchecked += [f"{page}: {number}" for number in re.findall(NUMBER, prose)
                          if re.search(UNIT, number)]
    assert not unchecked, "\n".join([*unchecked, ADVICE])


@pytest.mark.parametrize("flag", SPELLED_OUT)
def test_a_default_that_the_help_spells_out(flag: str) -> None:
    *command, name = flag.split()
    entry = help_entry(help_text("nodelink", *command), name)
    stated = re.findall(NUMBER, entry[entry.index("(default: "):])
    assert [value_of(number) for number in stated] == [*map(evaluate, SPELLED_OUT[flag])], entry


def test_every_default_that_the_help_spells_out_is_checked() -> None:
    entries = [help_entry(help_text("nodelink", *flag.split()[:-1]), flag.split()[-1])
               for flag in [*SPELLED_OUT, *WITHOUT_CONSTANT]]
    spelled = [text for _, text in texts("tools") if re.search(r"\(default: (at least )?\d", text)]
    assert spelled
    assert [text for text in spelled if not any(text in entry for entry in entries)] == []


@pytest.mark.parametrize("text, value", [
    ("4,096", 4096), ("1.5s", 1500), ("300 ms", 300), ("10m", 600_000), ("64 KiB", 65536),
    ("ten seconds", 10_000), ("one million", 10**6), ("366 days", 366 * 86_400_000),
])
def test_a_number_is_read_with_its_unit(text: str, value: int) -> None:
    assert [value_of(found) for found in re.findall(NUMBER, f"n1 has P-256, {text}.")] == [value]


def test_an_ambiguous_or_missing_constant_is_an_error() -> None:
    for name in ("TIMEOUT_MS", "NL_NO_SUCH_LIMIT", "submit.c:NL_STATE_ID_MAX"):
        with pytest.raises(AssertionError, match="must be defined in one file"):
            evaluate(name)


@pytest.mark.parametrize("text, numbers", [
    ("The limit is 7 KiB (`tail-max`).", {}),
    ("After `election-timeout` (7 ms), a node asks for votes.", {}),
    ("`--verify-timeout`\ndefaults to 7 minutes.", {}),
    ("| Attempts | 7 |", {"| Attempts |": "NL_STATE_ATTEMPTS_MAX"}),
    ("It keeps 7 of 8.", {"It keeps": (None, "nodelinkd --backup-keep")}),
    ("| Attempts | Many |\n| Other | 100 |", {"| Attempts |": "NL_STATE_ATTEMPTS_MAX"}),
    ("It waits 10 ms.", {"It waits": r'tools/ssh/stream.c: wait_for_agent = "(\d+)s" [s]'}),
    ("It keeps 7.", {"It keeps": "nodelinkd --backup-keep + 1"}),
    ("| Tries | 100 |", {"| Attempts |": "NL_STATE_ATTEMPTS_MAX"}),
])
def test_a_planted_mistake_is_found(text: str, numbers: dict[str, Sources]) -> None:
    assert len(check(text, numbers)[0]) == 1
