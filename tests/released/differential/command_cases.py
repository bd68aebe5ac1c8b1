"""Generates command lines from the flag tables of a release."""

import dataclasses
import shlex
from collections.abc import Iterator
from typing import TYPE_CHECKING

import command_forms as forms
from cases import Case, Results, command_line
from flag_values import Values, boundaries, values_of
from release import Flag, Release

if TYPE_CHECKING:
    from scene import Scene


@dataclasses.dataclass
class Form:
    command: str
    table: dict[str, Flag]
    operands: list[str]
    flags: dict[str, list[str]]  # the words of each flag
    pinned: set[str]
    tail: list[str]  # from -- on

    @classmethod
    def parse(cls, command: str, table: dict[str, Flag], text: str) -> "Form":
        form = cls(command, table, [], {}, set(), [])
        words = iter(shlex.split(text))
        for word in words:
            name = word.removeprefix("--").removesuffix("!")
            if word == "--":
                form.tail = [word, *words]
            elif word.startswith("--"):
                takes_value = name not in table or table[name].placeholder
                form.flags[name] = [f"--{name}", *([next(words)] if takes_value else [])]
                if word.endswith("!"):
                    form.pinned.add(name)
            else:
                form.operands.append(word)
        output = table.get("output")
        if output and output.is_global and command not in forms.WITHOUT_JSON:
            form.flags["output"] = ["-o", "json"]
        return form

    def values(self, flag: Flag) -> Values:
        values = values_of(self.command, flag)
        if values is None:
            raise ValueError(f"{self.command} --{flag.name} {flag.placeholder} has no values; "
                             "add safe ones to flag_values.py")
        if flag.name in self.flags and not values.ladder and flag.name != "output":
            return values._replace(valid=self.flags[flag.name][1])
        return values

    def valid(self, flag: Flag) -> list[str]:
        return [f"--{flag.name}", *([self.values(flag).valid] if flag.placeholder else [])]

    def words(self, name: str = "", given: list[str] | None = None, alone: bool = False) -> list:
        """The command line in which the flag has these words."""
        added = {name: given or []}
        while given and not alone and (name := forms.NEEDS.get(name, "")) in self.table:
            if name in added or name in self.flags:
                break
            added[name] = self.valid(self.table[name])
        replaced = {other for group in forms.ALTERNATIVES if given and group & added.keys()
                    for other in group}
        flags = {key: words for key, words in self.flags.items() if key not in replaced} | added
        if given and forms.DRY_RUN_ONLY & added.keys() and self.command not in forms.STORING:
            flags["dry-run"] = ["--dry-run"]
        words = [word for words in flags.values() for word in words]
        operands = [word for word in self.operands
                    if not (word.startswith("a1") and given and forms.SELECTING & added.keys())]
        return [*self.command.split(), *operands, *words, *self.tail]


def spellings(form: Form, flag: Flag) -> Iterator[tuple[str, list[str]]]:
    """Yields each kind of case, with the words for the flag."""
    name = f"--{flag.name}"
    yield "absent", []
    yield "valid", form.valid(flag)
    if flag.letter:
        yield "valid", [f"-{flag.letter}", *form.valid(flag)[1:]]
    if not flag.placeholder:
        yield from (("invalid", [f"{name}=maybe"]), ("empty", [f"{name}="]),
                    ("repeated", [name, name]))
        return
    values = form.values(flag)
    if "|" in flag.placeholder:
        yield from (("valid", [name, choice]) for choice in flag.placeholder.split("|"))
    yield "invalid", [name, values.invalid]
    if flag.name not in forms.NEVER_EMPTY:
        yield "empty", [name, ""]
    yield "repeated", [name, values.valid, name, values.other or values.valid]
    if form.command not in forms.SMALL_NUMBERS:
        yield from (("boundary", [name, value]) for value in boundaries(flag, values))
    if values.ladder == "duration" and form.command in forms.STORING:
        yield "boundary", [name, "0"]


def variants(form: Form, is_first: bool) -> Iterator[tuple[str, str, list[str]]]:
    """Yields the kind, the flag and the words of each command line."""
    yield "valid" if form.command in forms.ANSWER_NO else "base", "", form.words()
    if form.command in forms.WITHOUT_JSON:
        return
    for name, flag in form.table.items():
        if name in form.pinned or f"{form.command} --{name}" in forms.EXCLUDED:
            continue
        if flag.is_global and not (is_first and form.command in forms.GLOBAL_FLAG_COMMANDS):
            if name == "output":
                yield "absent", name, form.words(name)
            elif name == "strict":
                yield "valid", name, form.words(name, form.valid(flag))
        elif is_first:
            for kind, words in spellings(form, flag):
                yield kind, name, form.words(name, words)
            yield "absent", name, form.words(name, form.valid(flag), alone=True)
        else:
            yield "valid", name, form.words(name, form.valid(flag))


def make_case(command: str, kind: str, flag: str, words: list[str]) -> Case:
    name, words_of_name = command_line(words), command.split()
    reads = words_of_name[-1] in forms.READING and words_of_name[1] not in ("docker", "local")

    def run(scene: "Scene") -> Results:
        seen = scene.answered(words, forms.STDIN.get(command), forms.NO_ANSWER.get(command))
        return {name: seen if reads else scene.add_stored(seen)}

    return Case(name, "command", kind, f"{command} --{flag}" if flag else command, run, reads)


def generate(release: Release) -> Iterator[Case]:
    for command in release.subcommands():
        if command in forms.EXCLUDED:
            continue
        if command not in forms.FORMS:
            raise ValueError(f"{command} has no cases; add it to command_forms.py")
        texts = forms.FORMS[command]
        for index, text in enumerate([texts] if isinstance(texts, str) else texts):
            form = Form.parse(command, release.flags(command), text)
            for kind, flag, words in variants(form, index == 0):
                yield make_case(command, kind, flag, words)
