"""Turns the counters of the coverage build into a report. scripts/test --coverage uses it."""

import collections
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
BUILD = ROOT / "build/coverage"
PROFILES = BUILD / "profiles"
FOLDERS = ("agent", "cluster", "common", "server", "tools")

Counts = dict[str, dict[int, int]]  # executions by source file and line


def programs() -> list[pathlib.Path]:
    return [path for path in sorted(BUILD.glob("bin/nodelink*")) if not path.is_symlink()]


def reset() -> None:
    """Creates the product's counter files, writable by the other users that tests switch to."""
    shutil.rmtree(PROFILES, ignore_errors=True)
    for program in programs():
        subprocess.run([program, "--version"], stdin=subprocess.DEVNULL, capture_output=True)
    for profile in PROFILES.iterdir():
        profile.chmod(0o666)


def read_lcov(text: str) -> Counts:
    counts: Counts = collections.defaultdict(dict)
    file = ""
    for line in text.splitlines():
        if line.startswith("SF:"):
            file = os.path.relpath(line.removeprefix("SF:"), ROOT)
        elif line.startswith("DA:") and file.partition("/")[0] in FOLDERS:
            number, count = line.removeprefix("DA:").split(",")[:2]
            counts[file][int(number)] = int(count)
    return counts


def table(counts: Counts) -> Iterator[str]:
    yield f"{'folder':8} {'lines':>7} {'executed':>9} {'coverage':>9}"
    for folder in (*FOLDERS, "all"):
        lines = [count for file, of_file in counts.items() for count in of_file.values()
                 if folder in ("all", file.partition("/")[0])]
        executed = sum(count > 0 for count in lines)
        yield f"{folder:8} {len(lines):7} {executed:9} {executed / max(len(lines), 1):9.1%}"


def gaps(counts: Counts) -> list[str]:
    """The ranges of lines that were never executed, longest first."""
    found: list[tuple[str, list[int]]] = []
    for file, lines in counts.items():
        in_gap = False
        for number, count in sorted(lines.items()):
            if count == 0 and not in_gap:
                found.append((file, []))
            in_gap = count == 0
            if in_gap:
                found[-1][1].append(number)
    found.sort(key=lambda gap: (-len(gap[1]), gap[0]))
    return [f"{len(lines):4} {file}:{lines[0]}-{lines[-1]}" for file, lines in found]


def report() -> None:
    merged = BUILD / "merged.profdata"
    # A test can kill a process while it creates its counter file, so skip unreadable files.
    subprocess.run(["llvm-profdata-22", "merge", "--sparse", "--failure-mode=all", "-o", merged,
                    *PROFILES.iterdir()], check=True)
    # Functions are matched by name, so the counts of unit tests apply to the programs' lines too.
    first, *others = programs()
    lcov = subprocess.check_output(
        ["llvm-cov-22", "export", "--format=lcov", "--skip-functions", f"--instr-profile={merged}",
         first, *(f"--object={program}" for program in others)], cwd=BUILD, text=True)
    counts = read_lcov(lcov)
    (BUILD / "lcov.info").write_text(lcov)
    (BUILD / "uncovered.txt").write_text("".join(f"{gap}\n" for gap in gaps(counts)))
    print("\n".join(table(counts)))
    print("Lines that no test executed are in build/coverage/uncovered.txt, and all counts in "
          "build/coverage/lcov.info.")
