"""The time zone of a schedule, from the command line to its next time."""

import json
from datetime import datetime, timezone

import pytest

from harness import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


def add(cluster, *flags, env=None):
    return cluster.nl("schedule", "add", "s", "a1", "--dry-run", "-o", "json", *flags, "--", "true",
                      env=env)


@pytest.mark.parametrize("flags, utc", [
    (["--cron", "0 12 * * *", "--timezone", "UTC+2"], "10:00"),
    (["--cron", "0 12 * * *", "--timezone=-03:30"], "15:30"),
    (["--at", "2090-01-15 12:00", "--timezone", "Asia/Kolkata"], "06:30"),
    (["--at", "2090-01-15 12:00", "--timezone", "UTC+2"], "10:00"),
    (["--at", "2090-01-15T12:00Z", "--timezone", "UTC+2"], "12:00"),
])
def test_next_time(cluster, flags, utc):
    r = add(cluster, *flags)
    assert r.returncode == 0, r.stderr
    first = json.loads(r.stdout)["next_ms"][0]
    assert datetime.fromtimestamp(first / 1000, timezone.utc).strftime("%H:%M") == utc


@pytest.mark.parametrize("when", [["--cron", "@daily"], ["--at", "2090-01-15"], ["--every", "1h"]])
@pytest.mark.parametrize("zone", ["CET-1", "localtime", "UTC+24", "Europe/Nowhere"])
def test_unknown_zone_is_refused(cluster, when, zone):
    r = add(cluster, *when, "--timezone", zone)
    assert r.returncode != 0 and "time zone" in r.stdout + r.stderr


def test_skipped_time_is_refused(cluster):
    r = add(cluster, "--at", "2030-03-31 02:30", "--timezone", "Europe/Berlin")
    assert r.returncode == 2 and "skips this time" in r.stdout + r.stderr


def test_the_local_zone_follows_the_same_rules(cluster):
    berlin = {"TZ": "Europe/Berlin"}
    r = add(cluster, "--at", "2030-03-31 02:30", env=berlin)
    assert r.returncode == 2 and "skips this time" in r.stdout + r.stderr
    r = add(cluster, "--at", "2030-10-27 02:30", env=berlin)
    first = datetime(2030, 10, 27, 0, 30, tzinfo=timezone.utc)
    assert json.loads(r.stdout)["next_ms"] == [first.timestamp() * 1000]
