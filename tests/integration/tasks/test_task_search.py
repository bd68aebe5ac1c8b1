"""Filters find finished tasks among thousands of others, and failed tasks are kept longer."""

import pytest

from harness import Cluster, stubs, wait_for

OTHERS = 5000


def test_behind_thousands_of_others():
    with Cluster(nodes=1, agents=1) as cluster:
        control = cluster.control("n1")
        messages = stubs()["control"]
        old = [cluster.submit("a1", f"exit {i % 3}") for i in range(9)]
        for task in old:
            cluster.wait_task(task)
        control.CreateAgentToken(messages.CreateAgentTokenRequest(agent_id="away"))
        spec = {"agent_id": "away", "cmd": "true", "wait_for_agent_ms": 3600000}
        requests = (messages.SubmitTaskRequest(task_id=f"t{i}", spec=spec) for i in range(OTHERS))
        answers = list(control.SubmitTasks(requests, timeout=60))
        assert [a.code for a in answers] == [0] * OTHERS

        def found(*filters):
            return [task["id"] for task in cluster.json("task", "list", *filters)]

        newest = old[::-1]
        assert found("--agent", "a1") == newest
        assert found("--agent", "a1", "--limit", "4") == newest[:4]
        assert found("--state", "failed") == [t for i, t in enumerate(old) if i % 3][::-1]
        assert found("--exit", "2") == old[2::3][::-1]
        assert found("--agent", "a1", "--by", "nobody") == []
        assert len(found("--agent", "away", "--limit", "4500")) == 4500
        # The filter also works across pages.
        request = messages.ListTasksRequest(agent_id="a1", limit=4)
        pages = []
        while not pages or request.page_token:
            reply = control.ListTasks(request)
            pages.append([task.id for task in reply.tasks])
            request.page_token = reply.next_page_token
        assert [task for page in pages for task in page] == newest


@pytest.mark.parametrize("failed_time, stays", [("1h", True), ("1s", False)])
def test_a_failure_is_kept_longer(failed_time, stays):
    sets = ["retention-time=1s", "retention-count=50", f"retention-failed-time={failed_time}"]
    with Cluster(nodes=1, agents=1, sets=sets) as cluster:
        bad, good = (cluster.submit("a1", command) for command in ("exit 3", "true"))

        def left():
            return {task["id"] for task in cluster.json("task", "list")}

        wait_for("the good one is forgotten", lambda: good not in left())
        if stays:
            assert cluster.wait_task(bad)["exit_code"] == 3
        else:
            wait_for("the other, too", lambda: bad not in left())
