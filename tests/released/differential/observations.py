"""What a program can see of one command or request, and how two releases differ in it."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

JSON_TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number",
              float: "number", type(None): "null"}
ABSENT = "absent"
# The numbers that have another type by chance. A task has no process ID if it ends before the agent
# has reported its start. The audit log prints a random salt as a string if it is large.
CHANCE_TYPES = {("pid", type(None)), ("salt", str)}


@dataclass
class Observation:
    measure: str  # "exit code" or "status"
    code: int
    # The JSON documents, by their source: stdout, stderr or body.
    documents: dict[str, Any] = field(default_factory=dict)
    # The fields whose values are compared, and not only their types. After a failure, also `code`.
    exact: tuple[str, ...] = ()
    # The definitions and requests that the cluster holds afterwards.
    stored: dict[str, Any] = field(default_factory=dict)
    message: str = ""  # for the report only, because messages may be reworded

    def succeeded(self) -> bool:
        return self.code == 0 if self.measure == "exit code" else self.code < 400


class Difference(NamedTuple):
    what: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.what}: {self.old} -> {self.new}"


def json_lines(text: str) -> list[Any]:
    found = []
    for line in text.splitlines():
        if line.startswith("{"):
            with contextlib.suppress(ValueError):
                found.append(json.loads(line))
    return found


def parse_json(text: str) -> Any:
    """Returns the document, a list for one document per line, or None for other text."""
    try:
        document = json.loads(text)
    except ValueError:
        return json_lines(text) or None
    return document if isinstance(document, (dict, list)) else None


def walk(value: Any, path: str, parent: str = "") -> Iterator[tuple[str, str, Any]]:
    """Yields the path, the parent's path and the value. All items of an array share a path."""
    yield path, parent, value
    if isinstance(value, dict):
        for key, child in value.items():
            yield from walk(child, f"{path}.{key}", path)
    elif isinstance(value, list):
        for child in value:
            yield from walk(child, f"{path}[]", path)


class Fields:
    """The types and the exact values that occur at each path."""

    def __init__(self, observation: Observation) -> None:
        self.types: dict[str, set[str]] = {"": {"object"}}
        self.values: dict[str, set[str]] = {}
        self.parents: dict[str, str] = {}
        for source, document in observation.documents.items():
            for path, parent, value in walk(document, source):
                name = path.rpartition(".")[2]
                if (name, type(value)) in CHANCE_TYPES:
                    value = 0
                self.types.setdefault(path, set()).add(JSON_TYPES[type(value)])
                self.parents[path] = parent
                if name in observation.exact or (name == "code" and not observation.succeeded()):
                    self.values.setdefault(path, set()).add(json.dumps(value))

    def can_hold(self, path: str, parent: str) -> bool:
        return ("array" if path.endswith("[]") else "object") in self.types.get(parent, ())


def either(choices: set[str]) -> str:
    return " or ".join(sorted(choices)) or ABSENT


def compare_json(old: Fields, new: Fields) -> Iterator[Difference]:
    """A new field is no difference unless it is null. The fields inside a new, lost or changed
    value are not reported again."""
    for path in sorted(old.parents.keys() | new.parents.keys()):
        was, now = old.types.get(path, set()), new.types.get(path, set())
        if not now:
            if new.can_hold(path, old.parents[path]):
                yield Difference(f"lost field {path}", either(was), ABSENT)
        elif "null" in now - was:
            if old.can_hold(path, new.parents[path]):
                yield Difference(f"new null {path}", either(was), either(now))
        elif was and now - was:
            yield Difference(f"type of {path}", either(was), either(now))
        elif was and old.values.get(path) != new.values.get(path):
            yield Difference(f"value of {path}", either(old.values[path]), either(new.values[path]))


def compare_stored(old: Any, new: Any, path: str) -> Iterator[Difference]:
    """Compares values. An object may gain fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from compare_stored(value, new[key], f"{path}.{key}")
            else:
                yield Difference(f"{path}.{key}", json.dumps(value), ABSENT)
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for was, now in zip(old, new):
            yield from compare_stored(was, now, f"{path}[]")
    elif json.dumps(old) != json.dumps(new):
        yield Difference(path, json.dumps(old), json.dumps(new))


def compare(old: Observation, new: Observation) -> list[Difference]:
    if old.code != new.code:  # all other differences would follow from this one
        return [Difference(old.measure, str(old.code), str(new.code))]
    found = list(compare_json(Fields(old), Fields(new)))
    for name in sorted(old.stored.keys() | new.stored.keys()):
        if name in old.stored and name in new.stored:
            found += compare_stored(old.stored[name], new.stored[name], f"stored {name}")
        else:
            was, now = ("present" if name in side.stored else ABSENT for side in (old, new))
            found.append(Difference(f"stored {name}", was, now))
    return found
