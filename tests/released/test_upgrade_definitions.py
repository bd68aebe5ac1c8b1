"""Definitions that need a feature version, in a cluster that still has an older node."""

import json
import pathlib
import subprocess

import pytest

from harness import BIN, DISTANT_CRON, ROOT, Cluster
from http_client import Api
from upgrading import old, restart  # noqa: F401

JOB = {"name": "j", "cmd": "true", "notify": {"targets": ["t"], "output": True}}
OUTPUT = ["--notify", "t", "--notify-output", "--", "true"]


@pytest.mark.parametrize("old", ["acedf23"], indirect=True)
def test_output_in_notifications_waits_for_the_last_node(old: pathlib.Path) -> None:  # noqa: F811
    def requests() -> list[subprocess.CompletedProcess[str]]:
        return [cluster.nl("run", "a1", *OUTPUT),
                cluster.nl("schedule", "add", "s", "a1", "--cron", DISTANT_CRON, *OUTPUT),
                cluster.nl("job", "edit", "j", "--notify", "t", "--notify-output"),
                cluster.nl("job", "set", "k", *OUTPUT),
                cluster.nl("apply", "-f", "-", input=json.dumps({"jobs": [dict(JOB, name="l")]}))]

    cluster = Cluster(nodes=2, agents=1)
    cluster.bin = old
    with cluster:
        assert cluster.nl("job", "set", "j", "--", "true").returncode == 0
        assert cluster.nl("notify", "add", "t", "--job", "j", "--on", "a1").returncode == 0
        restart(cluster, "n1", BIN)
        for r in requests():
            assert r.returncode != 0 and "upgrade all nodes" in r.stderr, r
        reply = Api(cluster, "n1").ask("PUT", "/v1/jobs/j", JOB)
        assert reply.status >= 400 and b"Upgrade that node" in reply.body, reply.body
        cluster.verify()
        restart(cluster, "n2", BIN)
        for r in requests():
            assert r.returncode == 0, r
        cluster.verify()


def test_a_large_job_waits_for_the_last_node() -> None:
    def requests() -> list[subprocess.CompletedProcess[str]]:
        job = {"name": "applied", "script": script}
        return [cluster.nl("job", "set", "large", "--", "-", input=script),
                cluster.nl("apply", "-f", "-", input=json.dumps({"jobs": [job]}))]

    script = "#!/bin/bash\n" + ": one line of a long script\n" * 2000
    build = [str(ROOT / "scripts/build-released"), "9907cef"]
    done = subprocess.run(build, stdout=subprocess.PIPE, text=True, check=True)
    cluster = Cluster(nodes=2, agents=1)
    cluster.bin = pathlib.Path(done.stdout.strip())
    with cluster:
        restart(cluster, "n1", BIN)
        for r in requests():
            assert r.returncode != 0 and "larger than 64 KiB" in r.stderr, r
        cluster.verify()
        restart(cluster, "n2", BIN)
        for r in requests():
            assert r.returncode == 0, r
        cluster.verify()
