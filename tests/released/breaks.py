"""Reads breaks.txt, the list of deliberate breaks with the last release."""

import enum
import pathlib
from typing import NamedTuple

FILE = pathlib.Path(__file__).with_name("breaks.txt")
SEPARATOR = " # "
# A shorter start of a message would excuse unrelated differences.
SHORTEST = 15


class Kind(enum.Enum):
    RECORDED = enum.auto()  # a difference from interface.json, behaviour.json or proto/
    DIFFERENTIAL = enum.auto()
    OWN_TEST = enum.auto()


class Break(NamedTuple):
    difference: str
    entry: str  # quoted from CHANGELOG.md
    place: str

    @property
    def kind(self) -> Kind:
        if self.difference.startswith("integration_"):
            return Kind.OWN_TEST
        if " => " in self.difference:
            return Kind.DIFFERENTIAL
        return Kind.RECORDED


def read(kind: Kind | None = None, path: pathlib.Path = FILE) -> list[Break]:
    found = []
    for number, line in enumerate(path.read_text().splitlines(), start=1):
        if not line or line.startswith("#"):
            continue
        place = f"{path}:{number}: '{line}'"
        difference, _, entry = line.rpartition(SEPARATOR)
        if len(difference) < SHORTEST or not entry.strip():
            raise ValueError(f"{place} is not DIFFERENCE{SEPARATOR}CHANGELOG ENTRY, with at least "
                             f"{SHORTEST} characters in DIFFERENCE")
        found.append(Break(difference, entry.strip(), place))
    return [item for item in found if kind in (None, item.kind)]


def unexcused(differences: list[str], path: pathlib.Path = FILE) -> list[str]:
    """Returns the differences from the recorded files that the list does not name."""
    starts = tuple(item.difference for item in read(Kind.RECORDED, path))
    return [difference for difference in differences if not difference.startswith(starts)]
