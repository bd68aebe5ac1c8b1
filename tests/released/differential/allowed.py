"""Reads the list of allowed differences. allowed-differences.txt describes the format."""

import pathlib
import re

from observations import Difference

DEFAULT = pathlib.Path(__file__).with_name("allowed-differences.txt")
SEPARATOR = " => "


class Allowed:
    def __init__(self, path: pathlib.Path) -> None:
        self.patterns: dict[str, re.Pattern[str]] = {}  # by the place and text of the line
        self.used: set[str] = set()
        reason = ""
        for number, line in enumerate(path.read_text().splitlines(), start=1):
            place = f"{path}:{number}: '{line}'"
            if line.startswith("corrects:"):
                reason = line.removeprefix("corrects:").strip()
            elif not line:
                reason = ""
            elif not line.startswith("#"):
                if not reason:
                    raise ValueError(f"{place} has no reason; add 'corrects: ...' above it")
                if SEPARATOR not in line:
                    raise ValueError(f"{place} is not COMMAND{SEPARATOR}DIFFERENCE")
                self.patterns[place] = re.compile(re.escape(line).replace(r"\*", ".*"))

    def allows(self, command: str, difference: Difference) -> bool:
        text = f"{command}{SEPARATOR}{difference}"
        matching = {place for place, pattern in self.patterns.items() if pattern.fullmatch(text)}
        self.used |= matching
        return bool(matching)

    def unused(self) -> list[str]:
        return [f"{place} matches no difference; remove the line"
                for place in self.patterns if place not in self.used]
