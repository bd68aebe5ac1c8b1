"""Finds the numbers that the manual states, and their values in the programs.

An entry of a page's NUMBERS maps a phrase to the sources of the numbers that follow it.
A source is one of these:

- An expression of C constants, such as "NL_STATE_ATTEMPTS_MAX" or "submit.c:LABELS_MAX + 1".
- A command line that ends with a flag, such as "nodelinkd --specs-max", for that flag's default.
  Further sources can follow after " + ".
- For a value without a name, a file and a regular expression: "dir/file.c: limit = (.*);". Several
  groups are multiplied. A suffix such as " [s]" gives the unit in the file, and " [%]" marks a
  fraction that the page states as a percentage.
- None, which skips a number.

Durations are compared in milliseconds, and sizes in bytes."""

import functools
import math
import re
from collections.abc import Iterator

from harness import ROOT
from manual_flags import help_text

Sources = str | None | tuple[str | None, ...]

UNITS = {"ms": 1, "s": 1000, "second": 1000, "m": 60_000, "min": 60_000, "minute": 60_000,
         "h": 3_600_000, "hour": 3_600_000, "d": 86_400_000, "day": 86_400_000,
         "week": 604_800_000, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "million": 1_000_000}
WORDS = {"one": 1, "two": 2, "three": 3, "five": 5, "ten": 10}  # only with a unit
UNIT = rf"(?:{'|'.join(UNITS)})s?\b"
NUMBER = (rf"(?<![\w.,/-])(?:\d+(?:,\d{{3}})*(?:\.\d+)?|(?:{'|'.join(WORDS)})(?= {UNIT}))"
          rf"(?: ?{UNIT})?(?![\w/])")
# The ways to state the default of a setting or flag that need no entry in NUMBERS
NAME = r"`(?P<name>(?:--)?[a-z][a-z0-9-]*)`"
VALUE = rf"`?(?P<value>{NUMBER})`?"
STATED_DEFAULTS = [re.compile(pattern) for pattern in (
    rf"{VALUE}(?: each| by default)? \({NAME}[,)]",
    rf"{NAME} \((?:default:? |by default,? )?{VALUE}(?: by default)?\)",
    rf"{NAME},? (?:which )?defaults to {VALUE}",
    rf"{NAME},? (?:which )?(?:is )?{VALUE} by default",
)]
CONSTANT = re.compile(r"(?:([\w/]+\.[ch]):)?\b([A-Z][A-Z0-9_]+)\b")


def value_of(number: str) -> float:
    match = re.fullmatch(r"([\d,.]+|[a-z]+(?= )) ?([A-Za-z]*)", number)
    assert match, number
    amount = WORDS.get(match[1]) or float(match[1].replace(",", ""))
    return amount * (UNITS.get(match[2]) or UNITS.get(match[2].removesuffix("s"), 1))


@functools.cache
def definitions() -> dict[str, dict[str, str]]:
    """For each macro, enumerator and static constant: its expression in each file that has one."""
    found: dict[str, dict[str, str]] = {}
    for folder in ("agent", "cluster", "common", "server", "tools"):
        for path in (ROOT / folder).rglob("*.[ch]"):
            text = re.sub(r"//.*", "", path.read_text())
            for match in re.finditer(r"#define ([A-Z]\w+) +(.+)|\b([A-Z]\w+) = ([^,;}\n]+)", text):
                found.setdefault(match[1] or match[3], {})[str(path)] = match[2] or match[4]
    return found


def evaluate(expression: str, inside: str = "") -> int:
    """The value of a C expression. A constant of the file `inside` takes precedence."""
    def constant(match: re.Match[str]) -> str:
        files = definitions().get(match[2], {})
        chosen = [file for file in files if file.endswith(f"/{match[1]}" if match[1] else "")]
        chosen = [inside] if inside in chosen else chosen
        assert len(chosen) == 1, f"{match[0]} must be defined in one file, not in {chosen}"
        return str(evaluate(files[chosen[0]], chosen[0]))

    plain = re.sub(r"\((?:size_t|uint\d+_t)\)|(?<=\d)[uU][lL]*\b", "", expression)
    plain = CONSTANT.sub(constant, plain).replace("/", "//")
    assert re.fullmatch(r"[\d ()<*/+-]+", plain), f"cannot evaluate {expression}"
    return int(eval(plain))


def help_entry(help_page: str, flag: str) -> str:
    """A flag's part of the output of --help, on one line. Empty if there is no such flag."""
    entry = re.search(rf"(?m)^ {{2,6}}(?:-\w, )?{flag}(?![\w-]).*(?:\n {{7,}}.*)*", help_page)
    return " ".join(entry[0].split()) if entry else ""


def default_in(help_page: str, flag: str) -> float | None:
    """The numeric default of a flag in the output of --help, if it has one."""
    found = re.search(rf"[Dd]efault:? ({NUMBER})", help_entry(help_page, flag))
    return value_of(found[1]) if found else None


def value_in_file(file: str, pattern: str) -> float:
    scale = 1
    if unit := re.search(r" \[(\w+|%)\]$", pattern):
        pattern, scale = pattern[:unit.start()], 100 if unit[1] == "%" else UNITS[unit[1]]
    found = list(re.finditer(pattern, (ROOT / file).read_text()))
    assert len(found) == 1, f"{pattern} must match once in {file}, not {len(found)} times"
    factors = [float(text) if "." in text else evaluate(text, str(ROOT / file))
               for text in found[0].groups()]
    return round(scale * math.prod(factors), 6)


def source_value(source: str) -> float | None:
    file, _, pattern = source.partition(": ")
    if pattern:
        return value_in_file(file, pattern)
    if not source.startswith("nodelink"):
        return evaluate(source)
    if " + " in source:
        return sum(source_value(part) or 0 for part in source.split(" + "))
    *command, flag = source.split()
    return default_in(help_text(*command), flag)


@functools.cache
def defaults_of(name: str) -> set[float]:
    """The numeric defaults of a setting, or of a client flag in all commands that have it."""
    if not name.startswith("--"):
        found = {default_in(help_text(p), f"--{name}") for p in ("nodelinkd", "nodelink-agent")}
        return {value for value in found if value is not None}
    reference = (ROOT / "docs/reference/cli.md").read_text()  # test_cli_texts.py keeps it current
    lines = "\n".join(re.findall(rf"(?m)^- `(?:-\w, )?{name}[ `].*", reference))
    return {value_of(number) for number in re.findall(rf"default: (?:at least )?({NUMBER})", lines)}


def flowed(text: str) -> str:
    """Joins the lines of each paragraph, and removes the targets of links."""
    return re.sub(r"(?<=[^\n|])\n *(?=[^\n|-])", " ", re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text))


def stated_defaults(text: str) -> Iterator[re.Match[str]]:
    for pattern in STATED_DEFAULTS:
        yield from (match for match in pattern.finditer(text) if defaults_of(match["name"]))


def check(page_text: str, numbers: dict[str, Sources]) -> tuple[list[str], str]:
    """Returns the mistakes of a page, and its flowed text with the checked numbers blanked out."""
    text = flowed(page_text)
    mistakes, checked = [], []
    for match in stated_defaults(text):
        checked.append(match.span("value"))
        if value_of(match["value"]) not in (real := defaults_of(match["name"])):
            mistakes.append(f"'{match[0]}': the program has {' or '.join(map(shown, real))}")
    for phrase, given in numbers.items():
        sources = given if isinstance(given, tuple) else (given,)
        if phrase not in text:
            mistakes.append(f"'{phrase}' is in NUMBERS, but not on the page")
        for place in re.finditer(re.escape(phrase) + "(.*)", text):
            found = list(re.compile(NUMBER).finditer(text, *place.span(1)))
            if len(found) < len(sources):
                mistakes.append(f"'{phrase}' must be followed by {len(sources)} numbers")
            for number, source in zip(found, sources):
                checked.append(number.span())
                if source and value_of(number[0]) != (value := source_value(source)):
                    mistakes.append(f"'{phrase}': the page has {number[0]}, "
                                    f"but {source} is {shown(value)}")
    for start, end in checked:
        text = text[:start] + "#" * (end - start) + text[end:]
    return mistakes, text


def shown(value: float | None) -> str:
    return "not a number" if value is None else f"{value:,.0f}"
