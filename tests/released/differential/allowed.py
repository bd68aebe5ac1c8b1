"""Matches differences against the deliberate breaks in ../breaks.txt."""

import pathlib
import re

import breaks
from observations import Difference

DEFAULT = breaks.FILE
SEPARATOR = " => "


class Allowed:
    def __init__(self, path: pathlib.Path) -> None:
        self.patterns = {item.place: re.compile(re.escape(item.difference).replace(r"\*", ".*"))
                         for item in breaks.read(breaks.Kind.DIFFERENTIAL, path)}
        self.used: set[str] = set()

    def allows(self, command: str, difference: Difference) -> bool:
        text = f"{command}{SEPARATOR}{difference}"
        matching = {place for place, pattern in self.patterns.items() if pattern.fullmatch(text)}
        self.used |= matching
        return bool(matching)

    def unused(self) -> list[str]:
        return [f"{place} matches no difference; remove the line"
                for place in self.patterns if place not in self.used]
