"""Requests that an earlier release accepted get at most a warning, unless strict mode is on."""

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
def test_a_lock_that_conflicts_with_a_schedule_is_a_warning(cluster: Cluster, how: str) -> None:
    def save(strict: bool) -> tuple[bool, str]:
        job = {"name": how, "cmd": "true", "lock": how}
        flags = ["--strict"] if strict else []
        if how == "http":
            path = f"/v1/jobs/{how}?strict={json.dumps(strict)}"
            reply = Api(cluster, "n1").ask("PUT", path, job)
            return reply.status == 200, reply.body.decode()
        if how == "file":
            done = cluster.nl("apply", *flags, "-f", "-", input=json.dumps({"jobs": [job]}))
        else:
            done = cluster.nl("job", "set", how, *flags, "--lock", how, "--", "true")
        return done.returncode == 0, done.stdout + done.stderr

    assert cluster.nl("job", "set", how, "--", "true").returncode == 0
    assert cluster.nl("schedule", "add", how, "a1", "--cron", DISTANT_CRON, "--overlap", "replace",
                      "--job", how).returncode == 0
    for strict in True, False:
        saved, text = save(strict)
        assert saved != strict and "[schedule-conflict]" in text, text
    run = cluster.nl("schedule", "run-now", how).stdout.strip()
    assert cluster.nl("run", "follow", run).returncode == 0
