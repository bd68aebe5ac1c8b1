"""A job that conflicts with its schedule is saved only on request, and the schedule still runs."""

import json
from collections.abc import Iterator

import pytest

from harness import DISTANT_CRON, Cluster
from http_client import Api


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as started:
        yield started


@pytest.mark.parametrize("how", ["flags", "file", "http"])
def test_a_lock_that_conflicts_with_a_schedule_is_refused(cluster: Cluster, how: str) -> None:
    def save(*no_warn: str) -> tuple[bool, str]:
        job = {"name": how, "cmd": "true", "lock": how, "no_warn": no_warn}
        flags = [f"--no-warn={rule}" for rule in no_warn]
        if how == "http":
            reply = Api(cluster, "n1").ask("PUT", f"/v1/jobs/{how}", job)
            return reply.status == 200, reply.body.decode()
        if how == "file":
            done = cluster.nl("apply", *flags, "-f", "-", input=json.dumps({"jobs": [job]}))
        else:
            done = cluster.nl("job", "set", how, *flags, "--lock", how, "--", "true")
        return done.returncode == 0, done.stdout + done.stderr

    assert cluster.nl("job", "set", how, "--", "true").returncode == 0
    assert cluster.nl("schedule", "add", how, "a1", "--cron", DISTANT_CRON, "--overlap", "replace",
                      "--job", how).returncode == 0
    saved, text = save()
    assert not saved and "[schedule-conflict]" in text, text
    saved, text = save("schedule-conflict")
    assert saved, text
    run = cluster.nl("schedule", "run-now", how).stdout.strip()
    assert cluster.nl("run", "follow", run).returncode == 0
