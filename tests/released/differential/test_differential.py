"""Runs scripts/test-differential on real clusters."""

import os
import pathlib
import re
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[3]
BIN = pathlib.Path(os.environ.get("NL_BIN", ROOT / "build/release/bin"))
SAMPLE = 240


def differential(*arguments: object, programs: pathlib.Path = BIN) -> tuple[int, str]:
    done = subprocess.run([ROOT / "scripts/test-differential", *map(str, arguments)], text=True,
                          stdout=subprocess.PIPE, env=dict(os.environ, NL_BIN=str(programs)))
    print(done.stdout)
    return done.returncode, done.stdout


def commands_with(difference: str, report: str) -> str:
    group = re.search(rf"(?m)^{re.escape(difference)}\n((?:    .*\n)+)", report)
    return group[1] if group else ""


def test_a_sample_equals_the_last_release() -> None:
    code, report = differential("--sample", SAMPLE)
    assert code == 0 and f"\n{SAMPLE} cases, 0 differences" in report


def test_a_planted_change_is_found_unless_it_is_allowed(tmp_path: pathlib.Path) -> None:
    client = tmp_path / "nodelink"
    client.write_text(f"""#!/bin/sh
[ "$1 $2" != "group set" ] || set -- group set "$3" a2 -o json
[ "$1" != whoami ] || exit 1
exec {BIN.absolute()}/nodelink "$@"
""")
    client.chmod(0o755)
    allowed = tmp_path / "allowed"
    allowed.write_text("nodelink whoami * => exit code: * -> 1 # an entry\n")
    code, report = differential("--only", "group set new a1 -o json", "--allowed", allowed,
                                "--only", "whoami -o json --strict", programs=tmp_path)
    assert code == 1 and "whoami" not in report and " 0 allowed" not in report
    assert "group set new a1" in commands_with('stored groups/new.selection: "a1" -> "a2"', report)
