"""The last release stores objects with mistakes. After the upgrade, none of them does harm or stops
silently, and `node upgrade-check` has announced each difference."""

import json
import pathlib
import shlex
import subprocess
import time
from typing import Any

import released
import upgrading
from harness import BIN, DISTANT_CRON, Cluster, wait_for, with_enough_time
from http_client import Api
from notifications import add_webhook, do, wait_event
from webhooks import Receiver

old = upgrading.old
YEARLY = ("--cron", DISTANT_CRON)
ESCAPED = 'date "+\\%Y"'
GUARD = '[[ -n x ]] && echo bash'
WIDE = "a1,role=web"


def new_client(cluster: Cluster, *args: str) -> subprocess.CompletedProcess[str]:
    done: subprocess.CompletedProcess[str] = released.call(BIN / "nodelink", *args, env=cluster.env)
    return done


def check(cluster: Cluster) -> dict[str, Any]:
    """Returns the entries of `node upgrade-check` by object."""
    def read() -> Any:
        done = new_client(cluster, "node", "upgrade-check", "-o", "json")
        result = json.loads(done.stdout)
        assert (done.returncode == 0) == result["ok"]
        refusals = any(entry["refused"] for entry in result["stored"] or [])
        assert not (refusals and result["ok"])
        return result if result["ok"] or refusals else None

    return {f"{e['kind']} {e['name']}": e for e in wait_for("the check", read)["stored"]}


def paste(cluster: Cluster, command: str) -> None:
    done = new_client(cluster, *shlex.split(command)[1:])
    assert done.returncode == 0, (command, done.stderr)


def store_objects(cluster: Cluster, gate: pathlib.Path) -> None:
    do(cluster, "agent", "label", "a1,a2", "role=web")
    for name in "fixed", "kept", "escaped":
        do(cluster, "job", "set", name, "--on", "a1", "--", ESCAPED)
    do(cluster, "job", "set", "meant", "--on", "a1", "--no-warn", "cron-escape", "--", ESCAPED)
    do(cluster, "job", "set", "code", "--on", "a1", "--param", "n=1", "--",
       "python3", "-c", "print({n})")
    do(cluster, "job", "set", "gated", "--on", "a1", "--batch", "1", "--",
       f"test -e {gate} && {ESCAPED}")
    do(cluster, "job", "set", "value", "--param", "v", "--", "echo", "{v}")
    do(cluster, "schedule", "add", "empty", "a1", *YEARLY, "--job", "value", "--param", "v=")
    do(cluster, "job", "set", "echo", "--on", "a1", "--", "echo 'a\\tb'")
    do(cluster, "job", "set", "steps", "--step", "escaped")
    do(cluster, "job", "set", "guard", "--on", "a1", "--", GUARD)
    do(cluster, "job", "set", "shebang", "--on", "a1", "--", "#!/bin/sh -e\nfalse\ntrue")
    do(cluster, "group", "set", "wide", WIDE)
    do(cluster, "group", "set", "misspelled", "*,!a-2")
    do(cluster, "job", "set", "wide", "--on", WIDE, "--", "true")
    do(cluster, "job", "set", "on-group", "--on", "@wide", "--", "true")
    do(cluster, "schedule", "add", "typo", "*,!a-2", *YEARLY, "--", "true")
    do(cluster, "schedule", "add", "of-job", "a1", "--every", "1s", "--job", "escaped",
       "--overlap", "allow", "--notify", "hook")
    do(cluster, "schedule", "add", "at-boot", "a1", "--when", "boot", "--job", "escaped")
    do(cluster, "schedule", "add", "deleted", "*,!a7", *YEARLY, "--", "true")
    do(cluster, "schedule", "add", "zone", "a1", *YEARLY, "--env", "TZ=Asia/Tokyo", "--", "true")


def store_overdue_schedule(cluster: Cluster) -> None:
    """The last release refuses to edit such a schedule, so the check must not ask for that."""
    def save(at: str) -> Any:
        do(cluster, "schedule", "set", "overdue", WIDE, *YEARLY, "--", "true")
        do(cluster, "schedule", "pause", "overdue")
        return cluster.nl("schedule", "edit", "overdue", "--at", at)

    assert with_enough_time(save, lambda done: "in the past" not in done.stderr).returncode == 0
    due_ms = cluster.json("schedule", "show", "overdue")["at_ms"]
    wait_for("its time passes", lambda: time.time() * 1000 > due_ms, 300)
    assert "in the past" in cluster.nl("schedule", "resume", "overdue").stderr


def check_announcement(cluster: Cluster) -> None:
    entries = check(cluster)
    assert {name: e["cause"] for name, e in entries.items() if e["refused"]} == {
        "group misspelled": None, "group wide": None, "job code": None, "job escaped": None,
        "job fixed": None, "job kept": None, "job on-group": "group wide",
        "job steps": "job escaped", "schedule at-boot": "job escaped",
        "schedule of-job": "job escaped", "schedule typo": None, "schedule empty": None,
        "job gated": None, "job wide": None}
    assert {name for name, e in entries.items() if not e["refused"]} == {
        "job echo", "job guard", "job shebang"}
    text = new_client(cluster, "node", "upgrade-check")
    assert text.returncode == 1 and entries["job fixed"]["correct"] in text.stdout, text.stdout
    paste(cluster, entries["job fixed"]["correct"])
    kept = {"job kept", "job shebang", "job echo"}
    for name in kept:
        paste(cluster, entries[name]["keep"])
    assert entries.keys() - check(cluster).keys() == {"job fixed", *kept}


def check_refusals(cluster: Cluster) -> None:
    for rule, command in (
            ("cron-escape", "job run escaped"),
            ("cron-escape", "job run escaped --no-warn cron-escape"),
            ("cron-escape", "job run steps"),
            ("parameter-as-code", "job run code --no-warn parameter-as-code"),
            ("wide-selector", "job run wide"),
            ("wide-selector", "job run on-group"),
            ("wide-selector", "run @wide -- true"),
            ("unknown-exclusion", "run @misspelled -- true"),
            ("empty-value", "schedule run-now empty"),
            ("unknown-exclusion", "schedule run-now typo")):
        done = cluster.nl(*command.split())
        assert done.returncode != 0 and f"[{rule}]" in done.stderr, (command, done)
        assert done.stdout == "" and " edit " in done.stderr, (command, done)
    reply = Api(cluster, "n1").ask("POST", "/v1/runs",
                                   {"selection": "@wide", "spec": {"cmd": "true"}})
    assert reply.status == 400 and b"group wide has a mistake" in reply.body, reply.body


def test_stored_mistakes(old: pathlib.Path, tmp_path: pathlib.Path) -> None:
    cluster, gate = Cluster(nodes=3, agents=2), tmp_path / "gate"
    cluster.bin = old
    with cluster, Receiver() as receiver:
        add_webhook(cluster, receiver, tmp_path, name="hook")
        store_objects(cluster, gate)
        store_overdue_schedule(cluster)
        failed = cluster.nl("job", "run", "gated", "--detach").stdout.strip()
        do(cluster, "run", "follow", failed, code=1)
        check_announcement(cluster)

        upgrading.stop_and_upgrade_nodes(cluster)
        wait_event(receiver, "schedule.failed", "job escaped has a mistake")
        assert cluster.json("schedule", "show", "of-job")["health"]["state"] == "failing"
        check_refusals(cluster)
        do(cluster, "schedule", "edit", "overdue", "--no-warn", "wide-selector")
        assert "[wide-selector]" in do(cluster, "job", "show", "wide")
        for job in "escaped", "wide":
            do(cluster, "job", "edit", job, "--strict", "--timeout", "1h")
        gate.touch()
        do(cluster, "run", "--retry-failed", failed)
        assert "\\" not in do(cluster, "job", "run", "fixed")
        for job in "kept", "meant":
            assert "\\" in do(cluster, "job", "run", job)
        do(cluster, "run", "@wide", "--no-warn", "wide-selector", "--", "true")
        for schedule in "deleted", "zone":
            do(cluster, "run", "follow", cluster.nl("schedule", "run-now", schedule).stdout.strip())

        for entry in check(cluster).values():
            if entry["refused"] and entry["cause"] is None:
                paste(cluster, entry["correct"] or entry["keep"])
        assert list(check(cluster)) == ["job guard"]
        wait_event(receiver, "schedule.recovered")
        assert cluster.json("schedule", "show", "typo")["selection"] == "*,!a2"
        do(cluster, "run", "follow", cluster.nl("schedule", "run-now", "empty").stdout.strip())
        do(cluster, "job", "run", "steps")
        do(cluster, "job", "run", "on-group")
