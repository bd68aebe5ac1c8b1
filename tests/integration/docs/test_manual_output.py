"""The comparison of the manual's output blocks ignores what varies between runs, and no more."""

import pytest

import manual
from manual_output import matches, updated
from manual_run import unchecked_output

STATUS = """\
CLUSTER prod  HEALTHY  quorum 3/3  tolerates 1 more failure  leader n1 (term 2, for 3.8s)
NODE  ADDR           ROLE      STATE  LAST-SEEN  TERM  FSYNC-p99  AGENTS  VERSION
n1    10.0.0.1:7000  leader    ok     -          2     3.8ms      2       0.3.0+678f91e
n2    10.0.0.2:7000  follower  ok     3ms        2     -          0       0.3.0+678f91e
AGENTS 2 connected / 0 reconnecting / 0 unreachable / 0 lost   0 with standby
TASKS  0 running / 0 waiting / 0 unknown / 3 ended
WEB UI https://10.0.0.1:7002/
view: n1, linearizable, as of 08:32:06Z
"""
LATER_STATUS = """\
CLUSTER prod  HEALTHY  quorum 3/3  tolerates 1 more failure  leader n2 (term 14, for 1m02s)
NODE  ADDR           ROLE      STATE  LAST-SEEN  TERM  FSYNC-p99  AGENTS  VERSION
n1    10.0.0.1:7000  follower  ok     1.2s       14    -          1       0.4.0
n2    10.0.0.2:7000  leader    ok     -          14    950us      1       0.4.0+1234567-dirty
AGENTS 2 connected / 0 reconnecting / 0 unreachable / 0 lost   2 with standby
TASKS  0 running / 0 waiting / 0 unknown / 12 ended
HISTORY all tasks of the last 3.1s / all stored output of the last 3.1s / oldest task 2s
WEB UI https://10.0.0.2:7002/
view: n2, linearizable, as of 23:59:59Z
"""
RUN = """\
web-1 | stopping
web-1 | starting
web-2 | stopping
AGENT  STATE      EXIT  TIME  TASK                          NOTE
web-1  completed  0     5ms   gahphaduuzgqxupkx6fzccii7b-1  -
web-2  failed     3     7ms   gahphaduuzgqxupkx6fzccii7b-2  exit code 3
1 of 2 succeeded
"""
SLOW_RUN = """\
nodelink: retrying for up to 9s: no leader
nodelink: web-2 has been disconnected for 1s, waiting up to 59s more
web-1 | stopping
web-2 | stopping
nodelink: web-2: verifying
web-1 | starting
AGENT  STATE      EXIT  TIME   TASK                          NOTE
web-2  failed     3     12.5s  2w4cjhn7b7u3no5ffc7umghit4-2  exit code 3
web-1  completed  0     1m00s  2w4cjhn7b7u3no5ffc7umghit4-1  -
1 of 2 succeeded
"""
TASK = "took      9ms\ncommand   ./deploy\n"
SLOW_TASK = "took      31ms\npid       412\ncommand   ./deploy\n"


def test_every_output_block_is_checked() -> None:
    unchecked = [str(block) for page in manual.runnable_pages() for block in unchecked_output(page)]
    assert unchecked == [], "put a ```text block under a ```sh block that runs; see tests/README.md"


@pytest.mark.parametrize("before, language", [
    ("", "text"), ("```sh\nscripts/package\n```\n", "text"), ("```ini\na = 1\n```\n", "text"),
    ("```sh\ntrue\n```\n```text\na\n```\n", "text"), ("```sh\ntrue\n```\n", ""), ("", "console"),
])
def test_an_unchecked_block_is_found(before: str, language: str) -> None:
    (block,) = unchecked_output("planted.md", f"{before}\n```{language}\nmade up\n```\n")
    assert block.text == "made up\n"


@pytest.mark.parametrize("shown, real", [
    (STATUS, LATER_STATUS),
    (RUN, SLOW_RUN),
    ("a.backup: 7.5KiB, from 10.0.0.1:7000", "a.backup: 1.0MiB, from 10.0.0.3:7000"),
    ("until 2027-01-01T08:24:44Z.", "until 2030-12-09T00:00:00Z."),
    (f"nlj_{'a' * 26}_{'0f' * 32}", f"nlj_{'7' * 26}_{'9' * 64}"),
    (f"sha256 {'0f' * 32}", f"sha256 {'12' * 32}"),
    ("n1  127.0.0.1:22218", "n1  127.0.0.1:10001"),
    ("AGENT  NODE  EPOCH\nweb-1  n1    1", "AGENT  NODE  EPOCH\nweb-1  n3    12"),
    ("a\nThe cluster has accepted the node.", "a\nThe node is waiting for other nodes: n2."),
    ("a\nThe cluster has accepted the node.", "a"),
    (TASK, SLOW_TASK),
    ("! a\n! b", "! b\n! a"),
    ("! n1 down, last seen 2.5s ago: refused", "! n1 down: refused"),
    ("done", "\x1b[32m10%\r\x1b[Kdone\x1b[0m\r\n"),
])
def test_values_that_vary_are_ignored(shown: str, real: str) -> None:
    assert matches(shown, real)


@pytest.mark.parametrize("shown, old, new", [
    (STATUS, "HEALTHY", "DEGRADED"), (STATUS, "3/3", "2/3"), (STATUS, "FSYNC-p99", "FSYNC"),
    (STATUS, "TERM  FSYNC-p99", "FSYNC-p99  TERM"), (STATUS, "VERSION", "VERSION  ZONE"),
    (STATUS, "follower  ok", "follower  DOWN"), (STATUS, "n2    ", "n3    "),
    (STATUS, "2 connected", "1 connected"), (STATUS, "view:", "! n3 down\nview:"),
    (STATUS, ":7002", ":7003"), (RUN, "failed     3", "failed     4"), (RUN, "1 of 2", "2 of 2"),
    (RUN, "exit code", "status"), (RUN, "web-2 | stopping\n", ""), (RUN, "web-2 |", "web-1 |"),
    (RUN, "stopping\nweb-1 | starting", "starting\nweb-1 | stopping"),
    (RUN, "AGENT", "nodelink: warning: careful\nAGENT"), (RUN, RUN, ""),
    (SLOW_RUN, "nodelink: web-2: verifying\n", ""),
    (SLOW_TASK, "pid       412\n", ""), (TASK, "command", "pid       -\ncommand"),
])
def test_a_change_is_found(shown: str, old: str, new: str) -> None:
    assert old in shown and matches(shown, shown)
    assert not matches(shown, shown.replace(old, new))


@pytest.mark.parametrize("shown, expected", [
    ("...\n1 of 2 succeeded", True),
    ("web-1 | stopping\n...", True),
    ("web-2 | stop...\n...\n1 of 2 ...", True),
    ("web-1 | stopping\n...\nweb-2 | stopping\n...\n1 of 2 succeeded", True),
    ("...\nAGENT  STATE  EXIT  TIME  TASK  NOTE\n...\nweb-2  failed  3  ...\n...", True),
    ("...\nAGENT  STATE  EXIT  TIME  TASK  NOTE\n...\nweb-1  failed  3  ...\n...", False),
    ("...\n2 of 2 succeeded", False),
    ("web-1 | starting\n...\nweb-1 | stopping\n...", False),
    ("1 of 2 succeeded", False),
    ("...", False),
    ("", False),
])
def test_omissions(shown: str, expected: bool) -> None:
    assert matches(shown, RUN) == matches(shown, SLOW_RUN) == expected


def test_a_rule_can_name_more_text_that_varies() -> None:
    assert not matches("used 41%", "used 7%")
    assert matches("used 41%", "used 7%", [r"\d+%"])
    assert not matches("used 41%", "free 7%", [r"\d+%"])


def test_an_update_keeps_omissions_and_drops_notices() -> None:
    assert updated("...\nc\nd\n", "a\nb\nc\ne\n") == "...\nc\ne\n"
    assert updated("", "nodelink: web-1: verifying\nok\n") == "ok\n"
    assert matches(updated("web-1 | old\n...\nold\n", SLOW_RUN), RUN)


def test_an_update_changes_only_its_block() -> None:
    page = "```text\nsame\n```\n\n1. Step\n\n   ```text\n   {}   ```\n"
    new = manual.replace_blocks(page.format("same\n"), {8: "a\n\nb\n"})
    assert new == page.format("a\n\n   b\n")
