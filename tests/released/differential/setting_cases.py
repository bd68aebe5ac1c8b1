"""Generates configuration files from the settings of a release's daemons, for `validate`."""

import pathlib
import re
from collections.abc import Iterator

from cases import Case, Results
from flag_values import INVALID
from release import Flag, Release
from scene import Scene

CONFIGS = {"nodelinkd": "NODE_CONFIG", "nodelink-agent": "AGENT_CONFIG"}
VALID = {"": "true", "N": "100", "TIME": "1s", "SIZE": "1MiB"}
LADDERS = {"N": ("-1", "0", str(2**64)), "TIME": ("0", "36500d"), "SIZE": ("0", "1024T")}


def variants(setting: Flag) -> Iterator[tuple[str, list[str]]]:
    """Yields each kind of case, with the values of the setting's lines."""
    valid = setting.attribute("default") or VALID.get(setting.placeholder, "text")
    yield "absent", []
    yield from (("valid", [valid]), ("invalid", [INVALID]), ("empty", [""]),
                ("repeated", [valid, valid]))
    values = list(LADDERS.get(setting.placeholder, ()))
    for attribute, step in (("min", -1), ("max", 1)):
        if limit := re.fullmatch(r"(\d+)(\w*)", setting.attribute(attribute)):
            values += [limit[0], f"{int(limit[1]) + step}{limit[2]}"]
    yield from (("boundary", [value]) for value in values)


def make_case(program: str, key: str, kind: str, values: list[str]) -> Case:
    lines = [f"{key} = {value}" for value in values]
    change = f"with {'; '.join(lines)}".strip() if lines else f"without {key}"
    name = f"{program} validate ${CONFIGS[program]} # {change}"

    def run(scene: Scene) -> Results:
        path = pathlib.Path(scene.value(CONFIGS[program]))
        kept = [line for line in path.read_text().splitlines() if not line.startswith(f"{key} =")]
        path.write_text("".join(scene.expand(f"{line}\n") for line in kept + lines))
        return {name: scene.command([program, "validate", str(path)])}

    return Case(name, "setting", kind, f"{program} {key}", run)


def generate(release: Release) -> Iterator[Case]:
    for program in CONFIGS:
        for key, setting in release.flags(program).items():
            for kind, values in variants(setting):
                yield make_case(program, key, kind, values)
