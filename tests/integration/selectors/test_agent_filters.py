"""An agent filter either selects what it names or is refused. It never silently drops hosts."""

from collections.abc import Iterator

import pytest
from harness import Cluster, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3) as c:
        yield c


def test_session_list_takes_a_selector(cluster: Cluster) -> None:
    assert cluster.nl("agent", "label", "a1,a3", "role=web").returncode == 0
    api = Api(cluster, "n1")
    for agent in ("a1", "a2"):
        spec = {"agent": agent, "cmd": "cat", "terminal": {"columns": 80, "rows": 24}}
        assert api.ask("POST", "/v1/tasks", spec).status == 201
    cluster.submit("a3", "sleep 600")
    wait_for("running tasks", lambda: len(cluster.json("task", "list", "-s", "running")) == 3)
    for args, agents in [([], ["a1", "a2"]), (["a2"], ["a2"]), (["a3"], []),
                         (["a1,a2"], ["a1", "a2"]), (["role=web"], ["a1"]),
                         (["a*,!a1", "--stale"], ["a2"])]:
        assert sorted(t["agent"] for t in cluster.json("session", "list", *args)) == agents
    assert cluster.nl("task", "cancel", "-s", "running").returncode == 0
    wait_for("the tasks to end", lambda: not cluster.json("task", "list", "-s", "running"))
    assert cluster.json("session", "list", "a1,a2") == []


@pytest.mark.parametrize("selector", ["typo", "a1,typo", "role=typo"])
def test_session_list_reports_unknown_agents(cluster: Cluster, selector: str) -> None:
    done = cluster.nl("session", "list", selector)
    assert (done.returncode, done.stdout) == (1, "") and "agent" in done.stderr, done


@pytest.mark.parametrize("path, message", [
    ("/v1/tasks?agent=a1&agent=a2", "agent: the parameter is given twice"),
    ("/v1/audit?agent=a1&agent=a2", "agent: the parameter is given twice"),
    ("/v1/whoami?verb=run&agent=a1&agent=a2", "agent: the parameter is given twice"),
    ("/v1/notifications?state=pending&state=failed", "state: the parameter is given twice"),
    ("/v1/tasks?limit=1&limit=2", "limit: the parameter is given twice"),
    ("/v1/tasks?agent=a1,a2", "'a1,a2' is a selector"),
    ("/v1/tasks?agent=role%3Dweb", "'role=web' is a selector"),
    ("/v1/events?agent=a1&agent=a*", "'a*' is a selector"),
])
def test_http_refuses_a_filter_that_it_cannot_apply(
    cluster: Cluster, path: str, message: str
) -> None:
    reply = Api(cluster, "n1").get(path)
    assert reply.status == 400 and message in reply.json()["error"]["message"]


def test_http_still_takes_several_states(cluster: Cluster) -> None:
    for command, code in (("true", 0), ("false", 1)):
        assert cluster.nl("run", "a3", "--", command).returncode == code
    reply = Api(cluster, "n1").get("/v1/tasks?agent=a3&state=completed&state=failed")
    assert [t["cmd"] for t in reply.json()["tasks"]] == ["false", "true"]
