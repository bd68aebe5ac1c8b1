"""No rule fires on a command of the manual, or of the last release's manual, unless the page shows
that mistake. This is much cheaper than test_manual.py: each command is only a dry run, without a
shell. Only jobs and groups are saved, because later commands need them."""

import contextlib
import pathlib
import re
import signal
import subprocess
from collections.abc import Iterator

import pytest
import yaml

import manual
from definitions import EMPTY, KINDS, apply, do
from harness import BIN, ROOT, SLOW, Cluster, wait_for
from manual_flags import help_text
from manual_site import HOSTS

LAST_RELEASE = "80b870f"
PAGE = re.compile(r"README\.md|docs/(getting-started|guides|reference)/[^/]*\.md")
RULE = re.compile(r"\[([a-z]+(?:-[a-z]+)+)\]")
COMMANDS = ("run", "cp", "job set", "job edit", "job run", "schedule add", "schedule edit",
            "group set", "agent label")
SAVED = ("job set", "group set")
OTHER_CLUSTER = {"--addr", "--cluster", "--token-file"}
FILE_FLAGS = {"--secret": "value\n", "--env-file": "A=b\n", "--hosts-from": "web-1\n"}
# The mistakes that a page shows on purpose: (the page, the rule, a part of the command).
ON_PURPOSE = {("warnings.md", "wide-selector", "web-*,zone=eu")}


def git(*args: str) -> str:
    return subprocess.check_output(["git", "-C", ROOT, *args], text=True)


def pages(commit: str | None) -> dict[str, str]:
    if commit is None:
        return {str(p.relative_to(ROOT)): p.read_text() for p in manual.GUIDES + manual.REFERENCE}
    names = git("ls-tree", "-r", "--name-only", commit, "README.md", "docs").split()
    return {name: git("show", f"{commit}:{name}") for name in names if PAGE.fullmatch(name)}


@contextlib.contextmanager
def agent(cluster: Cluster, name: str) -> Iterator[None]:
    home = cluster.dir / name
    home.mkdir()
    do(cluster, "agent", "token", "create", name, "--out", home / "token")
    link = subprocess.Popen(
        [BIN / "nodelink-agent", cluster.agent_tls_flag, "--agent-id", name, "--servers",
         cluster.addr("n1"), "--token-file", home / "token", "--state-dir", home / "state"],
        stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        link.send_signal(signal.SIGQUIT)  # also ends its supervisor
        link.wait(60)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Has the hosts of test_manual.py, and two more that the pages name."""
    hosts = HOSTS | {"web-3": "role=web zone=eu rack=a", "db-2": "role=db zone=eu rack=b"}
    with Cluster(nodes=1, agents=0) as made, contextlib.ExitStack() as stack:
        for name in hosts:
            stack.enter_context(agent(made, name))
        wait_for("the agents", lambda: all(map(made.owners().get, hosts)))
        for name, labels in hosts.items():
            do(made, "agent", "label", name, "env=prod", *labels.split())
        yield made


def confine_copy(words: list[str], folder: pathlib.Path) -> list[str]:
    """Moves the paths of `cp` into the folder, and creates the local sources."""
    result, usage = words[:1], help_text("nodelink", "cp")
    for before, word in zip(words, words[1:]):
        is_value = re.fullmatch(r"--?[\w-]+", before) and re.search(rf"{before} [A-Z]", usage)
        if word.startswith("-") or is_value:
            result.append(word)
            continue
        host, colon, path = word.rpartition(":")
        inside = f"{folder}/{'remote' if colon else 'local'}/{path.lstrip('/').replace('..', 'up')}"
        result.append(host + colon + inside)
        if not colon and word != words[-1]:
            source = pathlib.Path(inside)
            file = source if source.suffix else source / "file"
            with contextlib.suppress(OSError):  # another command has used the name differently
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text("content\n")
    return result


def with_files(words: list[str], folder: pathlib.Path) -> list[str]:
    """Replaces the files that flags name."""
    result = words[:1]
    for before, word in zip(words, words[1:]):
        if before in FILE_FLAGS:
            file = folder / before.lstrip("-")
            file.touch(0o600)
            file.write_text(FILE_FLAGS[before])
            word = f"{word.split('=')[0]}={file}" if before == "--secret" else str(file)
        result.append(word)
    return result


def examples(text: str, folder: pathlib.Path) -> Iterator[tuple[list[str], str]]:
    """The arguments and the input of each harmless call that the page's examples stand for."""
    for words, _ in manual.command_lines(text):
        name = next((c for c in COMMANDS if words[:len(c.split())] == c.split()), None)
        # Another subcommand, such as `run list`, has a help text of its own.
        is_other = name == "run" and help_text("nodelink", *words[:2]) not in (
            None, help_text("nodelink", "run"))
        if name is None or is_other or OTHER_CLUSTER & set(words):
            continue
        end = words.index("--") if "--" in words else len(words)
        flags = with_files(words[:end], folder)
        flags = confine_copy(flags, folder) if name == "cp" else flags
        if name not in SAVED and "--dry-run" not in flags:
            flags.insert(len(name.split()), "--dry-run")
        reads = "-" in words or bool({"-i", "--input"} & set(flags))
        yield flags + words[end:], "true\n" * reads
    for block in manual.blocks(text, "yaml"):
        for document in yaml.safe_load_all(block):
            if isinstance(document, dict) and set(document) <= set(KINDS):
                yield ["apply", "--dry-run", "-f", "-"], yaml.safe_dump(document)


@pytest.mark.parametrize("commit", [None, LAST_RELEASE], ids=["current", "released"])
def test_no_rule_fires(cluster: Cluster, tmp_path: pathlib.Path, commit: str | None) -> None:
    fired, shown, accepted, total = [], set(), 0, 0
    for page, text in pages(commit).items():
        calls = list(examples(text, tmp_path))
        for args, given in calls:
            stdin = {"input": given} if given else {"stdin": subprocess.DEVNULL}
            done = subprocess.run([BIN / "nodelink", *args], env=cluster.env, cwd=tmp_path,
                                  capture_output=True, text=True, timeout=60 * SLOW, **stdin)
            total, accepted = total + 1, accepted + (done.returncode == 0)
            for rule in set(RULE.findall(done.stderr)):
                known = {entry for entry in ON_PURPOSE if page.endswith(entry[0])
                         and rule == entry[1] and entry[2] in " ".join(args)}
                shown |= known
                if not known:
                    fired.append(f"{page}: nodelink {' '.join(args)}\n{done.stderr}")
        if calls:
            apply(cluster, EMPTY, "--prune")
    print(f"{total} commands were checked, and the cluster accepted {accepted}")
    assert not fired, "\n".join(fired)
    assert shown == ON_PURPOSE and accepted > 80
