"""Reads the subcommands, flags and settings of a release from the help of its programs."""

import functools
import pathlib
import re
import subprocess
from dataclasses import dataclass

DAEMONS = ("nodelinkd", "nodelink-agent")
FLAG_LINE = re.compile(r"(?:  |      )(?:-(\w), )?--([a-z0-9-]+)(?: (?!\[[a-z])(\S+))?(.*)")


@dataclass
class Flag:
    name: str
    letter: str
    placeholder: str  # empty if the flag takes no value
    text: str
    is_global: bool

    def attribute(self, name: str) -> str:
        """A daemon's help has attributes such as [min: 1]."""
        match = re.search(rf"\[{name}: (.*?)\]", self.text)
        return match[1] if match else ""


def parse_flags(text: str) -> dict[str, Flag]:
    flags: dict[str, Flag] = {}
    heading, last = "", None
    for line in text.splitlines():
        if not line.startswith(" "):
            heading, last = line, None
        elif heading.endswith(":") and (match := FLAG_LINE.fullmatch(line)):
            letter, name, placeholder, rest = match.groups("")
            last = flags[name] = Flag(name, letter, placeholder, rest, heading == "Global flags:")
        elif last:
            last.text += " " + line.strip()
    flags.pop("help", None)
    return flags


class Release:
    def __init__(self, programs: pathlib.Path) -> None:
        self.programs = programs

    def output(self, program: str, *words: str) -> str:
        return subprocess.check_output([self.programs / program, *words], text=True,
                                       stdin=subprocess.DEVNULL)

    def subcommands(self) -> list[str]:
        found = re.findall(r"(?m)^### (nodelink .*)", self.output("nodelink", "manual"))
        for program in DAEMONS:
            found += re.findall(rf"(?m)^  ({program} [a-z]+)\b", self.output(program, "--help"))
        return list(dict.fromkeys(found))

    @functools.cache
    def flags(self, command: str) -> dict[str, Flag]:
        """The flags of a daemon without a subcommand are its settings."""
        return parse_flags(self.output(*command.split(), "--help"))
