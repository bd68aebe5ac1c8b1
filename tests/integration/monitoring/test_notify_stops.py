"""Whatever keeps a schedule from starting runs is reported once, with its cause."""

import os
import shutil
import subprocess

import pytest

from backups import backup, restore, set_aside
from disk_faults import needs_mount
from ephemeral_hosts import Host, token
from harness import Cluster, new_id, wait_for
from notifications import add_webhook, do, drain, wait_event
from webhooks import Receiver

OFTEN = ["--every", "1s"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1, sets=["specs-max=1MiB"]) as c:
        yield c


# Each cause adds the schedule and stops it. After the yield, it removes what is left.


def owner_removed(c, add, target):
    do(c, "user", "add", "olga", "--role", "operator")
    secret = c.nl("token", "create", "--user", "olga").stdout.strip()
    add("a1", *OFTEN, "--notify", target, "--notify-once", "--", "true",
        env={"NODELINK_TOKEN": secret})
    do(c, "user", "remove", "olga")
    yield "was removed"


def group_removed(c, add, target):
    do(c, "group", "set", "web", "a1")
    add("@web", *OFTEN, "--notify", target, "--notify-once", "--", "true")
    do(c, "group", "remove", "web", "--no-warn", "broken-dependent")
    yield "web"


def job_with_the_targets_removed(c, add, target):
    do(c, "job", "set", "tidy", "--notify", target, "--", "true")
    add("a1", "--every", "1h", "--job", "tidy")
    do(c, "job", "remove", "tidy", "--no-warn", "broken-dependent")
    yield "its job tidy was removed"


def no_host_matches(c, add, target):
    do(c, "group", "set", "db", "a1")
    add("@db", *OFTEN, "--notify", target, "--notify-once", "--", "true")
    do(c, "group", "set", "db", "nobody-*", "--no-warn", "broken-dependent")
    yield "no agent matches"


def lock_held(c, add, target):
    do(c, "run", "a1", "--lock", "deploy", "--detach", "--", "sleep 600")
    [holder] = [run for kind, run, _ in c.open_work() if kind == "run"]
    add("--all", "--when", "join", "--lock", "deploy", "--notify", target, "--notify-stuck", "1s",
        "--", "true")
    host = Host(c, c.dir / "new-host")
    try:
        host.start(token(c), "new")
        yield "wait for a lock"
    finally:
        host.vanish()
    do(c, "run", "cancel", holder)


def no_capacity(c, add, target):
    large = "sleep 600 #" + "x" * 100000
    tasks = [c.submit("a1", large) for _ in range(10)]
    add("a1", *OFTEN, "--notify", target, "--notify-stuck", "1s", "--", large)
    yield "used up specs-max"
    for task in tasks:
        do(c, "task", "cancel", task)


@pytest.mark.parametrize("cause", [owner_removed, group_removed, job_with_the_targets_removed,
                                   no_host_matches, lock_held, no_capacity])
def test_the_cause_is_reported_once(cluster, tmp_path, cause):
    name = new_id("s")

    def add(*args, **options):
        do(cluster, "schedule", "add", name, *args, **options)

    with Receiver() as receiver:
        target = add_webhook(cluster, receiver, tmp_path, "--watch-nodes")
        steps = cause(cluster, add, target)
        words = next(steps)
        [event] = wait_event(receiver, "schedule.failed", words)
        assert event["data"]["text"].endswith(f". Next: nodelink schedule show {name}")
        if cause in (lock_held, no_capacity):
            assert words in do(cluster, "schedule", "show", name)
        do(cluster, "schedule", "remove", name)
        next(steps, None)
        of_cluster = ["scheduler.blocked", "scheduler.recovered"] if cause is no_capacity else []
        assert drain(cluster, receiver, target) == ["schedule.failed", *of_cluster]
        do(cluster, "notify", "remove", target)
    wait_for("all work has ended", lambda: not cluster.open_work())


def test_a_restore_onto_a_node_without_the_time_zone(tmp_path, monkeypatch):
    zone = tmp_path / "zones/Mars/Base"
    zone.parent.mkdir(parents=True)
    shutil.copy("/usr/share/zoneinfo/UTC", zone)
    monkeypatch.setenv("TZDIR", str(tmp_path / "zones"))
    with Cluster(nodes=1, agents=1) as c, Receiver() as receiver:
        target = add_webhook(c, receiver, tmp_path, "--watch-nodes")
        do(c, "schedule", "add", "yearly", "a1", "--cron", "0 0 29 2 *", "--timezone", "Mars/Base",
           "--notify", target, "--", "true")
        file = backup(c, tmp_path / "backup")
        c.kill("n1")
        set_aside(c, "n1")
        restore(c, "n1", file)
        zone.rename(tmp_path / "zone")
        c.start("n1")
        wait_event(receiver, "hold.started", "including yearly, because the cluster was restored")
        do(c, "hold", "release")
        wait_event(receiver, "schedule.failed", "no time zone 'Mars/Base'")
        (tmp_path / "zone").rename(zone)
        wait_event(receiver, "scheduler.recovered")
        do(c, "schedule", "run-now", "yearly")
        wait_event(receiver, "schedule.recovered")
        assert [t for t in drain(c, receiver, target) if not t.startswith("node.")] == [
            "hold.started", "hold.released", "schedule.failed", "scheduler.blocked",
            "scheduler.recovered", "schedule.recovered"]


@needs_mount
def test_a_full_disk_is_reported_without_the_log(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=160m", "disk", disk], check=True)
    try:
        with Cluster(nodes=1, agents=0, under=disk) as c, Receiver() as receiver:
            add_webhook(c, receiver, tmp_path, "--watch-nodes")
            receiver.answers(503)
            with open(disk / "ballast", "wb") as ballast:
                os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(disk).free - (40 << 20))
            wait_for("a first attempt", lambda: receiver.requests)
            receiver.answers(200)
            wait_event(receiver, "scheduler.blocked", "its disk is full")
            (disk / "ballast").unlink()
            assert receiver.types(2) == ["scheduler.blocked", "scheduler.recovered"]
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)
