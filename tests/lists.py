"""Reads tiers.txt and allowed-skips.txt.

Both name tests as ENTRY or ENTRY/CASE, where ENTRY is a ctest entry. A case with parameters can be
named with or without them. `*` matches any text. The names are grouped under lines of the form
`reason: TEXT`. In tiers.txt, those groups stand under lines of the form `tier: NAME`.
"""

import pathlib
import re
from collections.abc import Iterator

HERE = pathlib.Path(__file__).resolve().parent
TIERS = HERE / "tiers.txt"
ALLOWED_SKIPS = HERE / "allowed-skips.txt"
TIER_NAMES = ("full", "ci", "basic")  # CMake applies the lines in this order, too
UNLISTED_TIER = "ci"


def rows(path: pathlib.Path) -> Iterator[tuple[str, str, str]]:
    """Yields the pattern, the tier and the reason of each line."""
    tier = reason = ""
    for number, line in enumerate(path.read_text().splitlines(), start=1):
        if not line or line.startswith("#"):
            continue
        if line.startswith("tier:"):
            later = TIER_NAMES[TIER_NAMES.index(tier) + 1:] if tier else TIER_NAMES
            tier, reason = line.removeprefix("tier: "), ""
            if tier not in later:
                raise ValueError(f"{path}:{number}: '{line}' is not valid here; the tiers are "
                                 f"{', '.join(TIER_NAMES)}, once each and in this order")
            continue
        if line.startswith("reason:"):
            reason = line.removeprefix("reason:").strip()
            continue
        if not reason:
            raise ValueError(f"{path}:{number}: '{line}' has no reason; add 'reason: ...' above it")
        if not tier and path.name == TIERS.name:
            raise ValueError(f"{path}:{number}: '{line}' has no tier; add 'tier: ...' above it")
        if not re.fullmatch(r"[A-Za-z][\w*-]*(/\S(.*\S)?)?", line, re.ASCII):
            raise ValueError(f"{path}:{number}: '{line}' is not ENTRY or ENTRY/CASE")
        yield line, tier, reason


def read(path: pathlib.Path) -> dict[str, str]:
    """Returns the reason for each pattern."""
    return {pattern: reason for pattern, _, reason in rows(path)}


def matches(pattern: str, name: str) -> bool:
    expression = re.escape(pattern).replace(r"\*", ".*")
    forms = (name, name.partition("[")[0], name.partition("/")[0])
    return any(re.fullmatch(expression, form, re.DOTALL) for form in forms)


def reason_for(name: str, reasons: dict[str, str]) -> str | None:
    return next((reason for pattern, reason in reasons.items() if matches(pattern, name)), None)


def tiers_of(entry: str, cases: list[str]) -> list[str]:
    """The tier of each case of an entry."""
    ours = [row for row in rows(TIERS) if matches(row[0].partition("/")[0], entry)]
    return [next((tier for pattern, tier, _ in ours if matches(pattern, f"{entry}/{case}")),
                 UNLISTED_TIER) for case in cases]
