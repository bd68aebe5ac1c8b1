"""Help, the manual, completion, and the commands and flags that messages recommend."""

import functools
import os
import re
import shutil
import subprocess

import pytest
from harness import BIN, ROOT
from help_texts import texts

ENV = {"PATH": f"{BIN}:{os.environ['PATH']}", "XDG_CONFIG_HOME": "/none", "LC_ALL": "C.UTF-8"}
USAGE = re.compile(r"usage: nodelink ([a-z][a-z-]*(?: [a-z][a-z-]*)*) ")
FLAG = re.compile(r"(?<![\w-])--([a-z][a-z0-9-]*)")


def nodelink(*args):
    return subprocess.run(["nodelink", *args], env=ENV, capture_output=True, text=True)


@functools.cache
def reference() -> tuple[str, dict[str, str]]:
    """Returns the introduction of the Markdown reference, and the section of each command."""
    front, *parts = re.split(r"^### nodelink (.*)$", nodelink("manual").stdout, flags=re.M)
    return front, dict(zip(parts[::2], parts[1::2]))


def described(text: str) -> dict[str, str]:
    """Returns the flags that a section describes, each with its whole line."""
    return {m[1]: m[0] for m in re.finditer(r"^- `(?:-\w, )?--([a-z0-9-]+).*", text, re.M)}


def flags_of(command: str) -> dict[str, str]:
    """Returns a command's flags and their descriptions, including those that its section links
    to."""
    sections = reference()[1]
    found = described(sections[command])
    for source, names in re.findall(r"^- As in \[`(.*?)`\]\S+ (.*)", sections[command], re.M):
        found |= {name: described(sections[source])[name] for name in FLAG.findall(names)}
    return found


@functools.cache
def commands():
    """The flags of each command, including the global ones."""
    front, sections = reference()
    return {name: set(flags_of(name)) | set(described(front)) for name in sections}


def wrong_advice(text):
    """Finds the commands and flags that do not exist in the `nodelink ...` command lines that
    `text` quotes."""
    first_words = {name.split()[0] for name in commands()} | {"logs", "help"}
    for match in re.finditer(r"(?<![\w/.-])nodelink (?=([a-z][^\n;,'`()|]*))", text):
        line = re.split(r" -- |\. | or | and | then ", match[1] + " ")[0]
        words = re.match(r"([a-z][a-z-]*\b ?){0,3}", line)[0].split()
        quoted = text[: match.start()].endswith(("'", "`", "ext: "))
        if not words or (words[0] not in first_words and not quoted):
            continue  # prose that mentions nodelink, not a command line
        usage = re.match(USAGE, nodelink(*words, "--help").stdout)
        if not usage:
            yield f"nodelink {' '.join(words)}"
        elif usage[1] in commands():
            unknown = set(FLAG.findall(line)) - commands()[usage[1]]
            yield from (f"nodelink {usage[1]} --{flag}" for flag in sorted(unknown))


def test_wrong_advice_is_recognized():
    assert not list(wrong_advice("Next: nodelink task list --state lost; nodelink is a program"))
    text = "try `nodelink frobnicate`, nodelink agent drain or nodelink whoami --all"
    assert list(wrong_advice(text)) == [
        "nodelink frobnicate",
        "nodelink agent drain",
        "nodelink whoami --all",
    ]


def test_recommended_commands_exist():
    found = texts("tools", "server", "agent", "common", "cluster")
    assert [f"{path}: {wrong}" for path, text in found for wrong in wrong_advice(text)] == []


def test_recommended_flags_exist():
    known = set().union(*commands().values(), {"version"})
    for program in (["nodelinkd", "init"], ["nodelink-agent", "join"], ["nodelink-inventory"]):
        r = subprocess.run([*program, "--help"], env=ENV, capture_output=True, text=True)
        known |= set(FLAG.findall(r.stdout))
    sentences = [(path, text) for path, text in texts("tools") if " " in text]
    assert len(sentences) > 500
    ours = [(path, re.sub(r"'ansible-inventory [^']*'", "", text)) for path, text in sentences]
    named = [(str(path), flag) for path, text in ours for flag in FLAG.findall(text)]
    assert [(path, flag) for path, flag in named if flag not in known] == []


def test_the_reference_is_up_to_date():
    page = ROOT / "docs/reference/cli.md"
    fresh = page.read_text() == nodelink("manual").stdout
    assert fresh, f"stale page; regenerate it with: {BIN}/nodelink manual > {page}"


def test_edit_describes_its_flags_as_the_creating_command_does() -> None:
    assert "Set the field" not in nodelink("manual").stdout
    assert flags_of("job edit")["batch"] == flags_of("job set")["batch"]
    assert "Batch sizes" in nodelink("schedule", "edit", "--help").stdout
    # A flag that is not given keeps the stored value, so the default does not apply.
    edit, add = (flags_of(f"schedule {verb}")["check-timeout"] for verb in ("edit", "add"))
    assert add.startswith(f"{edit} (default: ")


def test_the_reference_describes_a_shared_flag_once() -> None:
    lines = [line for text in reference()[1].values() for line in described(text).values()]
    assert len(lines) > 200 and len(lines) == len(set(lines))
    assert "batch" in flags_of("job run") and "batch" not in described(reference()[1]["job run"])


def test_the_index_of_the_reference_links_to_every_command() -> None:
    front, sections = reference()
    assert re.findall(r"\[`(.*?)`\]\(#nodelink-", front) == list(sections)


def letters(text: str) -> str:
    """The text without markup, punctuation and line breaks, which differ between the formats."""
    return re.sub(r"\\f[BR]|\\\(..|\\e|[\W_]", "", text)


def test_help_man_page_and_reference_describe_the_same_flags() -> None:
    source = nodelink("manual", "--format", "man").stdout.replace("\\-", "-")
    _, *parts = re.split(r"^\.SS nodelink (.*)$", source, flags=re.M)
    for name, section in zip(parts[::2], parts[1::2]):
        expected = sorted(map(letters, flags_of(name).values()))
        in_man = re.findall(r"^\.TP\n(\\fB(?:-\w, )?--.*\n.*)", section, re.M)
        assert sorted(map(letters, in_man)) == expected, name
        table = re.search(r"^Flags:\n((?:.+\n)+)", nodelink(*name.split(), "--help").stdout, re.M)
        in_help = re.split(r"^(?=  -)", table[1], flags=re.M)[1:] if table else []
        assert sorted(map(letters, in_help)) == expected, name


def test_the_man_page_has_every_command_and_no_warnings():
    source = nodelink("manual", "--format", "man").stdout
    titles = re.findall(r"^\.SS nodelink (.*)$", source.replace("\\-", "-"), re.M)
    assert titles == list(commands()) and len(titles) > 100
    if not shutil.which("groff"):
        pytest.skip("groff is not installed")
    groff = ["groff", "-man", "-Tutf8", "-ww", "-z"]
    r = subprocess.run(groff, input=source, capture_output=True, text=True)
    assert (r.returncode, r.stderr) == (0, "")


def test_the_overview_is_short():
    lines = nodelink("--help").stdout.splitlines()
    assert len(lines) <= 47 and sum(line.endswith(":") for line in lines) >= 5


BASH = """source "$0/nodelink.bash"
COMP_LINE=$1 words=${1//:/ : }
read -ra COMP_WORDS <<<"$words"
[[ $1 == *" " ]] && COMP_WORDS+=("")
COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
_nodelink
printf '%s\\n' "${COMPREPLY[@]}"
"""
FISH = "source $argv[1]/nodelink.fish; complete -C $argv[2]"
# Zsh completes only in its line editor, so this drives an interactive shell on a terminal.
ZSH = """zmodload zsh/zpty
zpty shell zsh -f -i
zpty -w shell "autoload -U compinit; compinit -u -D; source <(nodelink completion zsh)"
zpty -w shell 'compadd() { local -a m; builtin compadd -O m "$@"; print -l -- "" "<"$^m">" }'
zpty -w shell '_done() { print END""ED }; comppostfuncs=(_done)'
zpty -w -n shell "$1"$'\\t'
zpty -r shell out '*ENDED*'
zpty -d shell
print -r -- $out | tr -d '\\r' | sed -n 's/^<\\(.*\\)>$/\\1/p'
"""


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion(shell, tmp_path):
    script = {"bash": BASH, "zsh": ZSH, "fish": FISH}[shell]
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    for typed, expected in [
        ("nodelink sch", {"schedule"}),
        ("nodelink agent token ", {"create", "revoke"}),
        ("nodelink -o json task list --sta", {"--state", "--stale"}),
        ("nodelink agent list --addr h:1 --state l", {"lost"}),
        ("nodelink status --wait ", {"healthy", "quorum"}),
    ]:
        r = subprocess.run(
            [shell, "-c", script, ROOT / "deploy/completions", typed],
            env=ENV | {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=60,
        )
        offered = {line.split("\t")[0] for line in r.stdout.splitlines()}
        assert (offered, r.stderr) == (expected, ""), typed


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_the_completion_script_is_valid(shell):
    r = nodelink("completion", shell)
    assert r.returncode == 0 and "nodelink" in r.stdout, r.stderr
    subprocess.run([shell, "-n"], input=r.stdout, text=True, check=True)
