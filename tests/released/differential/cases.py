"""One generated use of the programs."""

import re
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from observations import Observation

VARIABLE = re.compile(r"\$([A-Z][A-Z0-9_]*)")
Results = dict[str, Observation]  # by the command or request
Outcomes = dict[str, Results | str]  # by the case's name; text describes why it has no results


@dataclass
class Case:
    name: str  # a command line, a request, or the name of an ending
    source: str  # command, setting, request or ending
    kind: str  # base, absent, valid, invalid, empty, repeated, boundary or ending
    topic: str  # the subcommand or route, and the flag or field
    run: Callable[[Any], Results]  # takes a scene.Scene
    reads_history: bool = False  # it changes nothing, and its result depends on earlier work


def quote(word: str) -> str:
    """A shell still expands the variables of the quoted word."""
    plain = VARIABLE.sub("x", word)
    if plain == word:
        return shlex.quote(word)
    return word if shlex.quote(plain) == plain else f'"{word}"'


def command_line(words: Iterable[str]) -> str:
    return " ".join(map(quote, words))
