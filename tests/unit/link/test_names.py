"""A server's host name is resolved again for each connection attempt, as its address can change."""

import pytest

from names import NAME, Name, impossible
from peer import Agent, Epochs, Node
from ports import free_port


class NamedAgent(Agent):
    """An agent with its own test host name, whose address the test can change."""

    def __init__(self, directory, servers):
        self.name = Name(directory)
        super().__init__(directory, servers)

    def start(self):
        args, self.args = self.args, self.name.command(*self.args)
        super().start()
        self.args = args


@pytest.mark.skipif(bool(impossible()), reason=f"no mount namespace here: {impossible()}")
def test_name_that_leads_to_another_host(tmp_path):
    port, epochs = free_port(), Epochs()
    first = Node("n1", epochs, port)
    agent = NamedAgent(tmp_path, [f"{NAME}:{port}"])
    try:
        first.wait_stream()
        second = Node("n2", epochs, port, host="127.0.0.2")
        agent.name.lead_to("127.0.0.2")
        first.stop()
        second.wait_stream()
        first = Node("n1", epochs, port)
        agent.name.lead_to("127.0.0.1")
        second.stop()
        stream = first.wait_stream()
        stream.run("t", "exit 3")
        assert stream.wait_final("t").result.exit_code == 3
        assert agent.process.poll() is None  # the agent never restarted
    finally:
        print(agent.log())
        agent.close()
        first.stop()
