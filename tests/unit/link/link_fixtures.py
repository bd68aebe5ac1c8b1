"""The fixtures of the tests that start a real agent."""

import pytest
from peer import Agent, Node


@pytest.fixture
def cleanup():
    """Objects with close or stop, ended in reverse order; the agent's log is shown on failure."""
    things = []
    yield things
    for thing in reversed(things):
        if isinstance(thing, Agent):
            print(thing.log())
            thing.close()
        else:
            thing.stop()


@pytest.fixture
def one(tmp_path, cleanup):
    """A node, an agent on it, and their stream."""
    node = Node()
    cleanup.append(node)
    agent = Agent(tmp_path, [node.address])
    cleanup.append(agent)
    return node, agent, node.wait_stream()
