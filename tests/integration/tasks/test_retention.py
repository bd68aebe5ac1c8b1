"""A busy user or schedule does not erase the history of others."""

import re

from harness import Cluster, stubs, wait_for

KIB = 1024


def ids(cluster):
    return {task["id"] for task in cluster.json("task", "list")}


def metric(cluster, name):
    request = stubs()["control"].GetMetricsRequest()
    text = cluster.control("n1").GetMetrics(request).text
    return float(re.search(rf"^{re.escape(name)} (\S+)$", text, re.M).group(1))


def test_a_schedule_loses_its_own_history_first():
    with Cluster(nodes=1, agents=2, sets=["retention-count=5"]) as cluster:
        assert cluster.nl("run", "a1", "--task-id", "mine", "--", "true").returncode == 0
        added = cluster.nl("schedule", "add", "busy", "--every", "24h", "a1,a2", "--", "true")
        assert added.returncode == 0, added.stderr
        for _ in range(5):
            started = cluster.nl("schedule", "run-now", "busy")
            assert started.returncode == 0, started.stderr
            cluster.assert_idle()
        wait_for("the history is pruned", lambda: len(ids(cluster)) == 5)
        assert "mine" in ids(cluster)

        history = cluster.json("status")["history"]
        assert 0 < history["output_ms"] <= history["tasks_ms"] < history["oldest_ms"]
        assert "\nHISTORY all tasks of the last " in cluster.nl("status").stdout
        complete = metric(cluster, 'nodelink_history_seconds{of="tasks"}')
        assert complete < metric(cluster, "nodelink_oldest_task_age_seconds")


def test_the_output_of_a_failure_outlasts_that_of_successes():
    sets, agent_sets = ["retention-output-size=1MiB"], ["spool-keep=1s", "tail-max=256KiB"]
    with Cluster(nodes=3, agents=1, sets=sets, agent_sets=agent_sets) as cluster:
        failed = cluster.submit("a1", "echo disk full; exit 1")
        cluster.wait_task(failed)
        noisy = []
        for _ in range(8):
            noisy.append(cluster.submit("a1", f"head -c {200 * KIB} /dev/urandom"))
            cluster.wait_task(noisy[-1])

        def output(task):
            return cluster.nl("task", "logs", task, text=False).stdout

        wait_for("the first success has lost its output", lambda: output(noisy[0]) == b"")
        assert output(failed) == b"disk full\n"
        assert len(output(noisy[-1])) == 200 * KIB
        assert 800 * KIB <= metric(cluster, "nodelink_tails_bytes") <= 1024 * KIB
        cluster.verify()
