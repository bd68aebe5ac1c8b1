"""The rules for flags and fields that do not do what they seem to do."""

import re

import pytest
from harness import DISTANT_CRON, Cluster, new_id
from rollout_fleet import Fleet


@pytest.fixture(scope="module", name="cluster")
def shared_cluster():
    with Cluster(nodes=1, agents=3) as cluster:
        assert cluster.nl("agent", "label", "a1,a2", "role=web").returncode == 0
        assert cluster.nl("agent", "label", "a3", "role=db", "disk=ssd").returncode == 0
        yield cluster


@pytest.fixture(name="f")
def fleet(cluster, tmp_path):
    return Fleet(cluster, tmp_path)


def rules(f, *args, code=0, **options):
    done = f.nl(*args, **options)
    assert done.returncode == code, done.stdout + done.stderr
    return re.findall(r"\[([a-z]+-[a-z]+)\]", done.stderr)


def expect(f, rule, *args, **options):
    """Checks that the command has this mistake and no other, or none if `rule` is None."""
    if rule is None:
        assert rules(f, "--strict", *args, **options) == []
        return
    assert rules(f, "--strict", *args, code=2, **options) == [rule]
    assert rules(f, *args, code=2 if rule == "task-label" else 0, **options) == [rule]
    assert rules(f, "--strict", "--no-warn", rule, *args, **options) == []


def http_rules(f, **body):
    reply = f.api.ask("POST", "/v1/runs?dry-run=true",
                      {"selection": "a*", "spec": {"cmd": "true"}, **body})
    assert reply.status == 200, reply.body
    return [warning["rule"] for warning in reply.json().get("warnings", [])]


@pytest.mark.parametrize("rule, line", [
    (None, "run a1 --timeout 1m --timeout 60s --cwd / --cwd / -e A=1 -e B=2 -n -n"),
    ("unchecked-canary", "run a* --batch 1,100%"),
    ("unchecked-canary", "run a* --batch 1,1,2 --pause 1ms --dry-run"),
    ("unchecked-canary", "job set canary --batch 10%,50%"),
    (None, "run a* --batch 1,100% --stop-after 100%"),
    (None, "run a* --batch 1,100% --check true"),
    (None, "run a* --batch 1,100% --verify true --dry-run"),
    (None, "run a* --batch 1,100% --pause ask --dry-run"),
    (None, "run a* --batch 2,1"),
    ("single-batch", "run a* --stop-after 1"),
    ("single-batch", "run a* --batch 3 --check false"),
    ("single-batch", "run a* --batch 100% --pause ask --dry-run"),
    (None, "run a* --stop-after 1 --parallel 1"),
    (None, "run a* --stop-after 1 --batch 5"),
    (None, "run a* --stop-after 100%"),
    (None, "run a1 --stop-after 1"),
    (None, "run a1* --batch 1 --check true"),
    (None, "run a* --batch 3 --batch-by role --check true"),
    ("task-label", "run a1 --label role=db"),
    ("task-label", "run a1 --label role=web,disk=ssd --dry-run"),
    (None, "run a1 --label ticket=42 --label note=a,b"),
    (None, "run a1 --label role=web --label role=db"),
    (None, "run a1,a3 --label role=db"),
    ("no-effect", "run a* --keep 1m"),
    (None, "run a1 -i --keep 1m"),
])
def test_flags(f, rule, line):
    expect(f, rule, *line.split(), "--", "true")


def test_a_job_does_not_store_a_rule_of_the_command_line(f):
    f.ok("job", "set", "stored", "--no-warn", "repeated-flag", "--no-warn", "unchecked-canary",
         "--", "true")
    assert f.cluster.json("job", "show", "stored")["no_warn"] == ["unchecked-canary"]


def test_an_edit_joins_batch_sizes(f):
    f.ok("job", "set", "joined", "--stop-after", 1, "--", "true")
    expect(f, None, "job", "edit", "joined", "--batch", 1, "--batch", 2)
    assert f.cluster.json("job", "show", "joined")["batches"] == [1, 2]


def test_a_copy_needs_no_stop_rule(f):
    batches = ["--all", "--batch", "1,100%"]
    expect(f, None, "run", *batches, "-i", "--", f"cat >{f.folder}/$NODELINK_AGENT_ID", input="x")
    expect(f, "unchecked-canary", "run", *batches, "-i", "--", "cat >/dev/null; true", input="x")


def test_a_saved_job_keeps_running(f):
    f.ok("job", "set", "old", "--on", "a*", "--batch", "1,100%", "--", "true")
    assert rules(f, "--strict", "job", "run", "old") == ["unchecked-canary"]
    expect(f, None, "job", "run", "old", "--stop-after", 1)
    f.ok("job", "set", "checked", "--on", "a*", "--batch", 1, "--check", "true", "--", "true")
    expect(f, None, "job", "run", "checked", "a1")


def test_http_has_the_same_rules(f):
    assert http_rules(f, batches=[1, "50%", "100%"]) == ["unchecked-canary"]
    assert http_rules(f, stop_after=1) == ["single-batch"]
    assert http_rules(f, spec={"cmd": "#!/bin/bash -e\ntrue"}) == []
    assert http_rules(f, spec={"script": "#!/bin/bash -e\ntrue"}, batches=[1, 2],
                      stop_after=1) == []


def test_a_strict_node_accepts_no_warn_for_a_copy(tmp_path):
    (tmp_path / "file").touch()
    with Cluster(nodes=1, agents=2, sets=["strict=true"]) as strict:
        f = Fleet(strict, tmp_path)
        copy = ["cp", "--all", "--stop-after", 1, tmp_path / "file", f":{tmp_path}/copied"]
        assert rules(f, *copy, code=2) == ["single-batch"]
        assert not (tmp_path / "copied").exists()
        assert rules(f, *copy, "--no-warn", "single-batch") == []


def test_a_retry_removes_a_setting_with_unset(f):
    lock = new_id()
    run = f.ends(1, "run", "a1,a2", "--batch", 1, "--verify", "false", "--verify-timeout", "1ms",
                 "--lock", lock, "--batch-by", "role", "--", "true")["run"]
    retry = ["run", "--retry-failed", run]
    for flag in ("verify", "lock", "batch-by", "notify"):
        assert f"--unset {flag}" in f.refused(*retry, "--dry-run", f"--{flag}", "")
    expect(f, None, *retry, "--dry-run", "--batch", "1,100%")
    expect(f, "unchecked-canary", *retry, "--dry-run", "--batch", "1,100%", "--unset", "verify")
    growing = f.ends(1, "run", "a1,a2", "--batch", "1,100%", "--verify", "true", "--", "false")
    unchecked = ["run", "--retry-failed", growing["run"], "--dry-run", "--unset", "verify"]
    expect(f, "unchecked-canary", *unchecked)
    expect(f, None, *unchecked, "--stop-after", 1)
    assert "exclude each other" in f.refused(*retry, "--unset", "verify", "--verify", "true")
    assert "cannot remove" in f.refused(*retry, "--unset", "timeout")
    assert "needs --retry-failed" in f.refused("run", "a1", "--unset", "verify", "--", "true")
    report = f.retry(0, run, "--strict", "--unset", "verify", "--unset", "batch_by", "--unset",
                     "notify")
    shown = f.ok("run", "show", report["run"])
    assert lock in shown and "false" not in shown and "role" not in shown, shown


@pytest.mark.parametrize("rule, flags, command", [
    (None, [], "#!/bin/bash\ntrue"),
    (None, [], "\n#!/bin/sh -e\ntrue"),
    (None, ["--shell", "bash"], "#!/usr/bin/env bash -e\ntrue"),
    (None, ["--verify", "#!/usr/bin/python3\ntrue"], "true"),
    ("line-endings", [], "cd /srv\r\nls"),
    (None, [], "printf 'GET /\r\n\r\n'"),
    (None, [], "#! /bin/sh \ntrue"),
    (None, ["--shell", "/bin/bash"], "#!/usr/bin/env bash\ntrue"),
    (None, [], "echo '#!/bin/bash -e'"),
    ("forced-reboot", ["--reboot"], "sync && /sbin/reboot -f 2>&1"),
    ("forced-reboot", ["--reboot"], "sudo reboot --force"),
    (None, ["--reboot"], "systemd-run --on-active=2 reboot -f"),
    (None, ["--reboot"], "(sleep 2; reboot -f) &"),
    (None, ["--reboot"], "systemctl reboot || reboot -f"),
    (None, [], "reboot -f"),
])
def test_commands(f, rule, flags, command):
    """The jobs are only saved, and select no host."""
    name = new_id()
    save = ["job", "set", name, "--on", "role=none", *flags, "--", command]
    if rule is not None:
        assert rules(f, *save, code=2) == [rule]
        save = ["--no-warn", rule, *save]
    assert rules(f, "--strict", *save) == []


@pytest.mark.parametrize("rule, flags", [
    ("ignored-timezone", ["--cron", DISTANT_CRON, "--env", "TZ=Asia/Tokyo"]),
    ("ignored-timezone", ["--cron", "@yearly", "--env", "CRON_TZ=Asia/Tokyo"]),
    (None, ["--cron", DISTANT_CRON, "--env", "TZ=Asia/Tokyo", "--timezone", "UTC"]),
    (None, ["--cron", DISTANT_CRON, "--env", "TZ=UTC"]),
    (None, ["--cron", "7 * * * *", "--env", "TZ=Asia/Tokyo"]),
    (None, ["--every", "1000d", "--env", "TZ=Asia/Tokyo"]),
])
def test_time_zones(f, rule, flags):
    add = ["schedule", "add", new_id(), "a1", *flags, "--", "true"]
    assert rules(f, *add, code=2 if rule else 0) == [rule] * bool(rule)
