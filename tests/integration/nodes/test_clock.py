"""One node whose clock is a year ahead neither ends nor forgets a task, and delays none."""

from clock_shift import AHEAD
from harness import Cluster, preload
from node_control import log_of, make_leader


def start_ahead(cluster, name):
    env = preload(cluster.dir, AHEAD)
    r = cluster.nl("local", "start", name, "--dir", cluster.dir, env=env)
    assert r.returncode == 0, r.stderr


def test_a_clock_that_is_a_year_ahead():
    with Cluster(nodes=3, agents=1) as cluster:
        assert cluster.nl("agent", "token", "create", "ghost").returncode == 0
        ended = cluster.submit("a1", "true")
        cluster.wait_task(ended)
        options = ["--wait-for-agent", "1h", "--start-by", "1h"]
        waits = cluster.submit("ghost", "true", options=options)
        # All at once, so that the first leader knows nobody's time at first.
        for name in cluster.names():
            cluster.kill(name)
        start_ahead(cluster, "n1")
        cluster.start("n2")
        cluster.start("n3")
        cluster.wait_healthy()
        make_leader(cluster, "n1")
        r = cluster.nl("run", "a1", "--attempts", "2", "--retry-delay", "1s", "--", "exit 3")
        assert r.returncode == 3, r.stderr
        # The leader has looked at everything by the end of one whose time is really over.
        late = ["--wait-for-agent", "1h", "--start-by", "2s"]
        cluster.wait_task(cluster.submit("ghost", "true", options=late))
        assert cluster.task(ended)["state"] == "completed"
        assert cluster.task(waits)["state"] == "pending"
        cluster.verify()
        assert "clock is wrong" in log_of(cluster, "n1")
