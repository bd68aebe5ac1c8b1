"""Checks the commands and flags that a page mentions against the programs' help."""

import functools
import re
import shlex
import subprocess

import manual
from harness import BIN

FLAG = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
SHORT_FLAG = re.compile(r"(?<![\w-])-([A-Za-z])\b")
CALL = re.compile(r"(?:^|[|(;&'\"] *|^ *[-$] +|(?:=\S+|sudo|exec|do|then|ssh \S+) +)"
                  r"(nodelink(?:d|-agent)? +\S.*)", re.M)
# The flags of other programs, and the internal --survey that the task list shows.
OTHER_FLAGS = """--build --cacert --component --init --install --kill-whom --live-restore --mount
    --nogpgcheck --now --on-active --only --password-file --survey --target --to"""


@functools.cache
def help_text(program, *command):
    """Returns None if the program has no such command."""
    if program != "nodelink" and command in (("validate",), ("drain",)):  # no help of their own
        command = ()
    argv = [BIN / program, *command, "--help"]
    done = subprocess.run(argv, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    return done.stdout if done.returncode == 0 else None


@functools.cache
def all_flags():
    texts = [subprocess.check_output([BIN / "nodelink", "manual"], text=True), OTHER_FLAGS]
    for program in ("nodelinkd", "nodelink-agent"):
        names = re.findall(rf"(?m)^  {program} ([a-z]+)\b", help_text(program))
        texts += [help_text(program), *(help_text(program, name) for name in names)]
    return set(FLAG.findall("\n".join(texts)))


def calls(text):
    """The words of each call of a nodelink program in `text`, up to --."""
    text = text.replace("\\\n", " ")
    position = 0
    while match := CALL.search(text, position):
        position = match.start(1) + 1
        lexer = shlex.shlex(match[1], posix=True, punctuation_chars=True)
        lexer.whitespace_split, lexer.commenters = True, ""
        words = []
        try:
            for word in lexer:
                if word in ("--", "#") or (word and word[0] in "|;&<>()" and len(word) < 3):
                    break
                words.append(word)
        except ValueError:  # the quote that ends the argument of ssh or sh
            words.append(lexer.token.strip())
        yield words


def wrong_words(program, *rest):
    while rest[2:] and rest[0] in ("--cluster", "--token-file", "--addr"):
        rest = rest[2:] + rest[:2]
    names = re.match(r"(?:[a-z][a-z-]* ){0,3}", " ".join(rest) + " ")[0].split()
    if program != "nodelink":
        names = names[:1]
    if names[:1] == ["ssh"]:  # it takes the flags of OpenSSH
        return []
    for length in range(min(1, len(names)), len(names) + 1):
        text = help_text(program, *names[:length])
        if text is None:
            return [names[length - 1]]
    wrong = [w for w in rest if FLAG.match(w) and FLAG.match(w)[0] not in FLAG.findall(text)]
    letters = set(SHORT_FLAG.findall(text))
    return wrong + [w for w in rest if re.fullmatch("-[A-Za-z]+", w) and set(w[1:]) - letters]


def mistakes(page, text=None):
    """Lists the commands and flags that do not exist. `text` replaces the page's file."""
    text = (manual.ROOT / page).read_text() if text is None else text
    found = {}
    codes = manual.inline_code(page, text)
    for block in manual.code_blocks(page, text):
        if block.language in manual.SHELLS:
            codes += manual.commands(block)
        elif block.language not in ("", "text"):
            codes.append(block)
    for code in codes:
        for words in calls(code.text):
            for word in wrong_words(*words):
                found[word] = f"{code}: {word} is not in the help of: {' '.join(words[:3])}"
    for number, line in enumerate(text.splitlines(), 1):
        for flag in set(FLAG.findall(line)) - all_flags():
            found.setdefault(flag, f"{page}:{number}: no nodelink program has {flag}; if another "
                                   "program has it, add it to OTHER_FLAGS in manual_flags.py")
    return list(found.values())
