"""The node resolves a selector, so its cost does not grow with the size of the fleet."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Cluster, stubs

FLEET = 2100  # three pages of ListAgents


@pytest.fixture(scope="module")
def cluster():
    """a1 and a2 are connected. h0000 to h2099 are known but have never connected."""
    with Cluster(nodes=1, agents=2) as c:
        control, request = c.control("n1"), stubs()["control"].CreateAgentTokenRequest
        with ThreadPoolExecutor(32) as pool:
            requests = [request(agent_id=f"h{i:04}") for i in range(FLEET)]
            list(pool.map(control.CreateAgentToken, requests))
        assert c.nl("agent", "label", "h2001", "role=web").returncode == 0
        assert c.nl("agent", "delete", "h0007").returncode == 0
        yield c


def select(cluster, *args):
    """Returns the result of a dry run, and the number of Raft log entries that it added."""
    control, request = cluster.control("n1"), stubs()["control"].GetStatusRequest()
    before = control.GetStatus(request).commit
    done = cluster.nl("run", "--dry-run", *args, "--", "true")
    return done, control.GetStatus(request).commit - before


@pytest.mark.parametrize(
    "selector, agents",
    [("a1,a2", ["a1", "a2"]), ("role=web", ["h2001"]), ("h200?,&role=web,!h0001", ["h2001"])],
)
def test_a_small_selection_takes_one_read(cluster, selector, agents):
    done, entries = select(cluster, selector)
    assert (done.returncode, done.stdout.split()) == (0, agents)
    assert "matches no agent" not in done.stderr
    assert entries == select(cluster, "--all")[1] - 2


def test_a_large_selection_spans_pages(cluster):
    expected = [f"h{i:04}" for i in range(100, FLEET)]
    for selector in ("h[0100-2099]", "h*,!h00*"):
        assert select(cluster, selector)[0].stdout.split() == expected


def test_unknown_names_and_idle_terms_are_reported(cluster):
    assert "no agent is called h0007" in select(cluster, "a1,h0007")[0].stderr
    assert "no agent is called x, and 1 more" in select(cluster, "x,y")[0].stderr
    assert "'db*' matches no agent" in select(cluster, "a1,!db*,!h*")[0].stderr


def test_the_node_lists_only_the_named_agents(cluster):
    messages = stubs()["control"]

    def listed(text):
        request = messages.ListAgentsRequest(selector=messages.Selector(texts=[text]))
        return [agent.id for agent in cluster.control("n1").ListAgents(request).agents]

    assert listed("a2,h0007,h2099,nobody") == ["a2", "h2099"]
    assert len(listed("not [valid")) == 1000
