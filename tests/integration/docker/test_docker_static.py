"""The static nodelink-docker, whose libcurl lacks most optional libraries, with a real engine."""

import pytest
from docker_engine import IMAGE, Engine, missing
from harness import Cluster
from static_programs import bin_directory

pytestmark = pytest.mark.skipif(missing() is not None, reason=str(missing()))


def test_run(tmp_path):
    with Engine() as engine:
        cluster = Cluster(nodes=1, agents=1, agent_sets=[f"docker-socket={engine.socket}"])
        cluster.bin = bin_directory(tmp_path)
        with cluster:
            r = cluster.nl("docker", "run", "a1", IMAGE, "--network", "none", "--",
                           "sh", "-c", "echo out; exit 3")
            assert (r.returncode, r.stdout) == (3, "out\n"), r.stderr
