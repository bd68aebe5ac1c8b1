"""A reader of output follows a task from one attempt to the next."""

from fake_agents import C, JournalAgent, Watch
from harness import Cluster, stubs, wait_for


class SlowToEnd(JournalAgent):
    """A fake agent whose tasks fail, and which never reports the end of their output."""

    def say_result(self, task):
        self.jobs[task].result.exit_code = 1
        super().say_result(task)

    def say_end(self, *_, **__):
        pass


def test_the_source_of_an_attempt_is_closed_before_the_next_one():
    """All bytes of an attempt can arrive before its end-of-output message. An output source that
    stayed open would deliver into the next attempt, or crash the node."""
    with Cluster(nodes=1, agents=0) as cluster:
        agent = SlowToEnd(cluster, "slow").join("n1")
        spec = stubs()["command"].TaskSpec(agent_id="slow", cmd="false", attempts=2)
        task = cluster.control("n1").SubmitTask(C.SubmitTaskRequest(spec=spec)).task_id
        wait_for("the start", lambda: agent.starts)
        watch = Watch(cluster, "n1", task)
        (source,) = wait_for("a reader", lambda: list(agent.readers))
        agent.write(task, b"first\n")
        wait_for("the output", lambda: watch.out[0] == b"first\n")
        agent.finish(task)
        wait_for("the source is closed", lambda: source not in agent.readers, 5)
        watch.call.cancel()
        agent.leave()
