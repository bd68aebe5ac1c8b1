"""The client's subcommands, and the texts in the product's source."""

import re
import subprocess

from harness import BIN, ROOT

# Values for the operands in the usage lines. Any other operand is "x".
OPERANDS = {"CONTAINER": "web", "FILE": "hosts", "NAME=HOST": "n9=127.0.0.1",
            "NODE=HOST": "n1=127.0.0.1"}
LITERAL = r'"(?:[^"\\\n]|\\.)*"'
TEXTS = re.compile(rf"//[^\n]*|'(?:[^'\\]|\\.)'|({LITERAL}(?:(?:\s|\\\n)*{LITERAL})*)")


def subcommands():
    """Maps each subcommand to the smallest arguments that its usage line allows."""
    manual = subprocess.check_output([BIN / "nodelink", "manual"], text=True)
    found = {}
    for name, usage in re.findall(r"^### nodelink (.*)\n\n.*\n\n`nodelink \1(.*)`$", manual, re.M):
        while "[" in usage:
            usage = re.sub(r"\[[^][]*\]", "", usage)
        # Required flags are not operands.
        usage = re.sub(r" (--?[a-z]\S* [A-Z]+|\(--.*?\)|TIMING|WHERE)", "", usage)
        found[name] = " ".join(w if w == "--" else OPERANDS.get(w, "x") for w in usage.split())
    table = (ROOT / "tools/core/commands.h").read_text().partition("#define NL_COMMAND_LIST")[2]
    assert len(found) == table.count("DO(")
    return found


def texts(*folders):
    """The string literals of the C sources, with adjacent ones joined."""
    for path in sorted(p for folder in folders for p in (ROOT / folder).rglob("*.[ch]")):
        for match in TEXTS.finditer(path.read_text()):
            if match[1]:
                text = "".join(part[1:-1] for part in re.findall(LITERAL, match[1]))
                yield path.relative_to(ROOT), text.replace("\\n", "\n")
