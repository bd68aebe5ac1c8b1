"""The values that are tried for a flag. None of them names anything outside the test's directory,
and no duration is short enough to expire during a case."""

import re
from typing import NamedTuple

from release import Flag

INVALID = "[not valid $ID"  # not a host name either, so nothing looks it up
MISSING = "$DIR/missing/file"
# Limits are mostly round numbers or the range of an integer type.
NUMBERS = (-1, 0, 1, 100, 101, 1001, 65536, 2**32, 2**64)
DURATIONS = ("-1", "25h", "600000", "36500d")
SIZES = ("-1", "0", "1", "1.5G", "99999999T")
LADDERS = {"number": tuple(map(str, NUMBERS)), "duration": DURATIONS, "size": SIZES,
           "time": ("2001-01-01T00:00:00Z", "36500d", "-86400"),
           "share": ("0", "0%", "100%", "101%")}


class Values(NamedTuple):
    valid: str
    other: str = ""  # the second value of a repeated flag, if it is not the same
    invalid: str = INVALID
    ladder: str = ""


NUMBER = Values("2", "3", ladder="number")
DURATION = Values("1h", "2h", ladder="duration")
PAIR = Values("role=web", "role=db", "=")
TEXT = Values("text", "other", "$NOT_UTF8")
UNIX_USER = Values("nobody")
NO_DIGEST = "0123456789abcdef"


def path(valid: str) -> Values:
    return Values(valid, invalid=MISSING)


def address(valid: str) -> Values:
    return Values(valid, invalid="127.0.0.1:port")


BY_PLACEHOLDER = {
    **dict.fromkeys(("N", "M", "NUMBER", "OFFSET", "LINES", "CODE"), NUMBER),
    "DURATION": DURATION, "WHEN": Values("1h", "2099-01-01T00:00:00Z", ladder="time"),
    "SIZE": Values("64M", "1G", ladder="size"), "TEXT": TEXT, "NAME": Values("name", "other"),
    "CMD": Values("true", "echo other", "$NOT_UTF8"), "FILE": path("$FILE"), "DIR": path("$DIR"),
    "KEY=VALUE": PAIR, "KEY=VALUE[,...]": PAIR, "KEY[=VALUE]": PAIR, "NAME=VALUE": PAIR,
    "NAME=FILE": Values("key=$FILE", "other=$FILE", f"key={MISSING}"),
    "AGENT": Values("a1", "a2"), "AGENTS": Values("a1", "a2"), "ID": Values("$ID", "$ID-2"),
    "KEY": Values("$ID", "$ID-2"), "RUN": Values("$RUN"), "USER": Values("$USER"),
    "JOB": Values("$OTHER_JOB"), "JOB[,...]": Values("$OTHER_JOB"), "SCHEDULE": Values("$SCHEDULE"),
    "ROLE[,...]": Values("viewer", "operator"), "VERB[,...]": Values("view", "output"),
    "REVISION": Values("$REVISION"), "DIGEST": Values(NO_DIGEST), "HEX": Values(NO_DIGEST * 4),
    "LABEL": Values("rack", "zone"), "PROGRAM": Values("/bin/sh", "bash"),
    "CHARACTER": Values("%", "none"), "OCTAL": Values("600", "0644", "9"), "SUB": Values("s", "t"),
    "USER[,...]": UNIX_USER, "USER[:GROUP]": UNIX_USER, "NAME[:GROUP]": UNIX_USER,
    "URL": Values("https://127.0.0.1:$PORT"), "SIGNAL": Values("HUP", "9"),
    "POLICY": Values("always", "no"), "LINE": Values("$DISTANT_CRON"),
    "RULE": Values("wide-selector", "bash-syntax"),
}
# By the flag's name, optionally after the first word or the whole name of the subcommand.
BY_NAME = {
    "addr": address("$NODE"), "cluster": Values("$LOGIN"), "token-file": path("$TOKEN_FILE"),
    "as": UNIX_USER, "env-file": path("$ENV_FILE"), "environment": path("$ENV_FILE"),
    "hosts-from": path("$HOSTS_FILE"), "url-file": path("$URL_FILE"), "file": path("$YAML"),
    "key-file": path("$KEY_FILE"),
    # The client opens the file after it has submitted the task, so a failure would race with it.
    "record": Values("$DIR/new", invalid=""),
    "out": path("$DIR/new"), "debug output": path("$DIR/new"),
    "ca": path("$CA/ca.pem"), "ca-file": path("$CA/ca.pem"), "ca-key": path("$CA/ca.key"),
    "cert": path("$CLUSTER/n1/node.pem"), "key": path("$CLUSTER/n1/node.key"),
    "secret-file": path("$CA/secret"), "settings": path("$NODE_CONFIG"),
    "batch": Values("1", "50%", ladder="share"), "stop-after": Values("1", "50%", ladder="share"),
    "pick": Values("1", "2", ladder="number"), "attempt": Values("1", ladder="number"),
    "if-pause": Values("1", ladder="number"), "retry-on": Values("exit", "signal,timeout"),
    "retry-failed": Values("$FAILED_RUN"), "timezone": Values("Europe/Berlin", "UTC"),
    "notify": Values("$TARGET"), "job": Values("$OTHER_JOB"), "schedule": Values("$SCHEDULE"),
    "param": Values("who=you", "who=me", "="), "choice": Values("who=world,you", invalid="="),
    "set": Values("no_warn=[wide-selector]", invalid="unknown=1"), "unset": Values("no_warn"),
    "task state": Values("completed", "pending"), "agent state": Values("connected", "lost"),
    "forward-to": address("127.0.0.1:$PORT"), "volume": Values("$DIR:/data"),
    "publish": address("127.0.0.1:$PORT:80"), "filter": Values("label=a", "label=b", "="),
    "invite": Values("$INVITATION"), "login as": Values("name"), "can as": UNIX_USER,
    "token user": Values("$USER"), "audit user": Values("$USER"), "audit agent": Values("a1"),
    "bench agent": Values("a1"), "replaces": Values("n1"),
    "node set": Values("log-level=warn"), "local set": Values("log-level=warn"),
    "agent-set": Values("log-level=warn"), "nodes": Values("1"), "agents": Values("1"),
    "election-timeout": Values("2s"), "heartbeat": Values("20ms"),
    "node": Values("n1=127.0.0.1:$PORT:$PORT2:$PORT3"), "others": Values("1:1"),
    "notify set": Values("watch_nodes=true"), "notify unset": Values("group_wait_ms"),
    "user set": Values("roles=[admin]"), "role set": Values("host_users=[nobody]"),
    "schedule set": Values("paused=true", invalid="unknown=1"),
    "schedule unset": Values("spec.env"), "run unset": Values("verify", "lock"),
    "cp exclude": Values("*.log", ".git"),
    "role unset": Values("host_users"), "role mapping edit set": Values("roles=[admin]"),
    "secret secret": Values("other=$FILE", invalid=f"other={MISSING}"),
}


def values_of(command: str, flag: Flag) -> Values | None:
    words = command.split()[1:]
    for prefix in (" ".join(words) + " ", words[0] + " ", ""):
        if prefix + flag.name in BY_NAME:
            return BY_NAME[prefix + flag.name]
    if "|" in flag.placeholder:
        return Values(*flag.placeholder.split("|")[:2])
    return BY_PLACEHOLDER.get(flag.placeholder)


def boundaries(flag: Flag, values: Values) -> list[str]:
    """The ladder for the kind of value, and both sides of each number that the help states."""
    found = list(LADDERS.get(values.ladder, ()))
    if values.ladder == "number":
        stated = re.findall(r"\b\d+\b", re.sub(r"\(default.*?\)|\d+\.\d+", "", flag.text))
        found += [str(int(number) + step) for number in stated for step in (0, 1)]
    return found
