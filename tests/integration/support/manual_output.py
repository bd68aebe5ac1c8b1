"""Compares the output that a page shows with the output of a real run. Does no I/O.

Both texts are normalized in the same way: values that differ between runs become placeholders, and
lines whose order depends on timing become a Group. In the page, `...` stands for any text."""

import dataclasses
import difflib
import functools
import re
from collections.abc import Sequence

OMITTED = "..."
NODE = r"(?<![\w.-])(?:n\d|10\.[01]\.0\.[1-9])(?![\w-]|\.\d)"
VALUES = [(re.compile(pattern), placeholder) for pattern, placeholder in [
    (r"\d\d:\d\d:\d\d up .*load average: .*", "<uptime>"),
    (r"\b(nl[a-z]_)\w{20,}", r"\1<token>"),
    (r"(?<![a-z0-9])[a-z2-7]{26}(?![a-z0-9])", "<id>"),
    (r"\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d)?(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?)?", "<time>"),
    (r"(?<!\d)\d{8}[T-]\d{6}Z?", "<time>"),
    (r"\b(?:[0-9A-Fa-f]{2}:){7,}[0-9A-Fa-f]{2}\b", "<digest>"),
    (r"\b\d\d:\d\d:\d\d(?:\.\d+)?Z?", "<time>"),
    (r"\b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? (?=<time>)", ""),
    (r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "<digest>"),
    (r"(?<![\d.])\d+\.\d+\.\d+(?:[+-][\w.+-]*\w)?(?!\.?\d)", "<version>"),
    (r"\b(?:[0-9a-f]{12,}|(?<=incarnation )[0-9a-f]{8,})\b", "<digest>"),
    (r"(?<![\w.-])(?:\d+(?:\.\d+)?(?:us|ms|[smhd]))+\b", "<duration>"),
    (r"\b\d+(?:\.\d+)? (?:ms|seconds?|minutes?|hours?|days?)\b", "<duration>"),
    (r"\b\d+(?:\.\d+)? ?(?:[KMGT]i?B|bytes?)\b", "<size>"),
    (r"\b(127\.0\.0\.1|localhost):\d{5}\b", r"\1:<port>"),
    (r"(?<=\d\.\d\.\d\.)(\d+):[3-6]\d{4}\b", r"\1:<port>"),  # the client's end of a connection
    (r"(?i)\b(term|index|entry|epoch|revision|pid|process)([ =:]+)\d+\b", r"\1\2<number>"),
    (r"(--others )\d[\d:.,/-]*", r"\1<position>"),
    (r'("\w*(?:_ms|_us|_bytes|index|term|epoch|revision|pid)": ?)\d+', r"\1<number>"),
    (r", last seen <duration> ago", ""),  # a new leader may never have heard from the node
    (r"\d+ with standby", "<number> with standby"),
    (NODE, "<node>"),
]]
# The columns whose values differ between runs. The second set applies to tables of nodes.
COLUMNS = set("""APPLIED COMMIT DIGEST DISK-FREE EPOCH FSYNC-p99 LAG LAST-SEEN MATCH NODE PID SEEN
    SIZE TERM TIME TOOK UP-FOR""".split())
NODE_COLUMNS = COLUMNS - {"NODE"} | {"AGENTS", "TASKS", "LEADS"}
HEADER = re.compile(r"[A-Z][A-Z0-9-]*(?:p99)?(?: +[A-Z][A-Z0-9-]*(?:p99)?)+")
# Lines that a command prints only if something takes a moment. They count if the page shows them.
NOTICE = re.compile("|".join([
    r"nodelink: \S+: (verifying|waiting for (the|its) .*)$",
    r"nodelink: (note: )?(retrying for up to |waiting: )",
    r"nodelink: \S+ has (never been connected|been disconnected for .*), waiting ",
    r"nodelink: (note: )?(\S+: )?the (task (waits|has not been sent|was sent to)|leader delays) ",
    r"nodelink: the command on \S+ is blocked, ",
    r"nodelink: note: (\d+ of \d+ hosts have not started|the output of .* is delayed), because ",
    r"nodelink: batch \d+ is done; the next one starts at ",
    r"\[?nodelink: agent \S+ is unreachable; waiting for news ",
    r"HISTORY all tasks of the last ",
    r"pid +\d+$",  # `task show`: the agent does not report the start of a short command
]))
# `nodelinkd setup` waits only briefly for the other nodes, and prints either line or none.
OPTIONAL = re.compile(r"The (cluster has accepted the node\.$|node is waiting for other nodes\b)")
HOST_LINE = re.compile(r"(?:nodelink: [\w.@-]*\d[\w.@-]*:|[\w.@:-]+ +\|)(?= |$)")
ESCAPE = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z]|\][^\x07]*\x07)")


@dataclasses.dataclass
class Group:
    """Lines that can come in any order, except that each host's own lines keep theirs."""

    kind: str  # "hosts", "rows" or "notes"
    lines: list[str]
    partial: bool = False  # the page omits some of the lines


def visible_lines(output: str) -> list[str]:
    """The lines as a terminal leaves them, without empty lines at either end."""
    lines = [line.rstrip("\r").rpartition("\r")[2].rstrip()
             for line in ESCAPE.sub("", output).split("\n")]
    return "\n".join(lines).strip("\n").splitlines()


def masked(text: str, varies: Sequence[str] = ()) -> str:
    for expression in varies:
        text = re.sub(expression, "<varies>", text)
    if re.match(r"TASKS +\d+ running", text):
        text = re.sub(r"\d+", "<number>", text)
    for pattern, placeholder in VALUES:
        text = pattern.sub(placeholder, text)
    return " ".join(text.split())


def masked_row(titles: list[str], cells: list[str], varies: Sequence[str]) -> str:
    of_nodes = titles[0] == "NODE"
    result = []
    for title, cell in zip(titles, cells):
        if cell == OMITTED or (of_nodes and title == "NODE"):
            result.append(cell)
        elif title in (NODE_COLUMNS if of_nodes else COLUMNS):
            result.append(f"<{title}>")
        elif of_nodes and cell in ("leader", "follower"):
            result.append("<leader or follower>")
        else:
            result.append(masked(cell, varies))
    return " ".join(result)


def normalized(lines: list[str], varies: Sequence[str] = ()) -> list[tuple[str, str]]:
    """For each line, the kind of its group (or "") and its text with placeholders."""
    result: list[tuple[str, str]] = []
    titles: list[str] = []  # of the current table
    for line in map(str.strip, lines):
        cells = re.split(" {2,}", line, maxsplit=max(len(titles) - 1, 0))
        is_cut = 1 < len(cells) < len(titles) and cells[-1] == OMITTED
        if line == OMITTED:
            result.append(("", line))
        elif "  " in line and HEADER.fullmatch(line.removesuffix(OMITTED).rstrip()):
            titles = re.split(" {2,}", line)
            result.append(("", " ".join(titles)))
        elif HOST_LINE.match(line):
            titles = []
            result.append(("hosts", masked(line, varies)))
        elif len(cells) == len(titles) or is_cut:
            result.append(("rows", masked_row(titles, cells, varies)))
        else:
            titles = []
            result.append(("notes" if line.startswith("! ") else "", masked(line, varies)))
    return result


def grouped(lines: list[tuple[str, str]]) -> list[Group | str]:
    """Merges adjacent lines of one kind. An omission next to them makes their group partial."""
    items: list[Group | str] = []
    for kind, text in lines:
        after_omission = items[-1:] == [OMITTED]
        previous = items[-2:-1] if after_omission else items[-1:]
        group = previous[0] if previous and isinstance(previous[0], Group) else None
        if group and kind == group.kind:
            group.lines.append(text)
            if after_omission:
                items.pop()
        elif kind:
            items.append(Group(kind, [text], partial=after_omission))
        else:
            if group and text == OMITTED:
                group.partial = True
            items.append(text)
    return items


def line_matches(shown: str, real: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, shown.split(OMITTED))), real) is not None


def group_matches(shown: Group, real: Group) -> bool:
    unused = dict(enumerate(real.lines))
    latest: dict[str, int] = {}  # for each host, the position of its last matched line
    lines = shown.lines
    if shown.kind != "hosts":  # a row with an omission must not take the match of a complete row
        lines = sorted(lines, key=lambda line: OMITTED in line)
    for line in lines:
        host = line.partition(" |")[0] if shown.kind == "hosts" and " |" in line else ""
        found = [at for at, text in unused.items()
                 if at > latest.get(host, -1) and line_matches(line, text)]
        if not found:
            return False
        del unused[found[0]]
        if host:
            latest[host] = found[0]
    return shown.partial or not unused


def without_notices(shown: str, output: str) -> list[str]:
    """The lines of the output, without the notices that the page does not show."""
    wanted = [masked(line) for line in visible_lines(shown) if NOTICE.match(line)]
    kept = []
    for line in visible_lines(output):
        if NOTICE.match(line):
            match = next((text for text in wanted if line_matches(text, masked(line))), None)
            if match is None:
                continue
            wanted.remove(match)
        kept.append(line)
    return kept


def matches(shown: str, output: str, varies: Sequence[str] = ()) -> bool:
    """Whether the page's text `shown` agrees with the real output. `varies` holds regular
    expressions for further text that differs between runs."""
    ours, real = (grouped(normalized([line for line in lines if not OPTIONAL.match(line)], varies))
                  for lines in (visible_lines(shown), without_notices(shown, output)))

    def same(a: Group | str, b: Group | str) -> bool:
        if isinstance(a, Group) and isinstance(b, Group):
            return a.kind == b.kind and group_matches(a, b)
        return isinstance(a, str) and isinstance(b, str) and line_matches(a, b)

    @functools.cache
    def rest_matches(i: int, j: int) -> bool:
        if i == len(ours):
            return j == len(real)
        if ours[i] == OMITTED:
            return any(rest_matches(i + 1, k) for k in range(j, len(real) + 1))
        return j < len(real) and same(ours[i], real[j]) and rest_matches(i + 1, j + 1)

    return any(item not in (OMITTED, "") for item in ours) and rest_matches(0, 0)


def texts(lines: list[str], varies: Sequence[str]) -> list[str]:
    return [text for _, text in normalized(lines, varies)]


def updated(shown: str, output: str, varies: Sequence[str] = ()) -> str:
    """The real output as the page should show it. Keeps the page's omissions where they fit."""
    old, new = visible_lines(shown), without_notices(shown, output)
    matcher = difflib.SequenceMatcher(None, texts(old, varies), texts(new, varies), autojunk=False)
    lines = []
    for _, start, end, new_start, new_end in matcher.get_opcodes():
        is_omission = [line.strip() for line in old[start:end]] == [OMITTED]
        lines += [OMITTED] if is_omission else new[new_start:new_end]
    text = "".join(f"{line}\n" for line in lines)
    return text if matches(text, output, varies) else "".join(f"{line}\n" for line in new)


def difference(shown: str, output: str, varies: Sequence[str] = ()) -> str:
    old, new = visible_lines(shown), without_notices(shown, output)
    return "\n".join(difflib.unified_diff(texts(old, varies), texts(new, varies), "the page",
                                          "the real output", lineterm=""))
