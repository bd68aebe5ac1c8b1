"""What the real agent reports about a running task after its supervisor is killed."""

import os
import signal

from harness import alive, wait_for
from link_fixtures import cleanup, one  # noqa: F401
from peer import pb


def test_supervisor_killed_in_the_middle(one, tmp_path):  # noqa: F811
    """Its task is lost and does not run again. The link starts another supervisor."""
    _, agent, stream = one
    stream.run("t", f"trap '' TERM; echo run >> {tmp_path}/runs; sleep 1000", kill_grace_ms=300)
    pid = stream.wait_started("t").pid
    wait_for("the command", (tmp_path / "runs").exists)
    os.kill(agent.supervisor_pid(), signal.SIGKILL)
    assert stream.wait_final("t").result.kind == pb.TaskResult.LOST
    wait_for("the end of what is left", lambda: not alive(pid))
    stream.run("u", "exit 5")
    assert stream.wait_final("u").result.exit_code == 5
    assert (tmp_path / "runs").read_text() == "run\n"


def test_a_task_of_a_killed_supervisor_is_uncertain_until_it_ends(one, tmp_path):  # noqa: F811
    _, agent, stream = one
    command = (f"trap '' TERM; touch {tmp_path}/ready; "
               f"until [ -e {tmp_path}/end ]; do sleep 0.1; done")
    stream.run("t", command, kill_grace_ms=3_600_000)

    def reports() -> list[str]:
        return [r.WhichOneof("control") for r in list(stream.responses) if r.task_id == "t"]

    try:
        stream.wait_started("t")
        wait_for("the command", (tmp_path / "ready").exists)
        os.kill(agent.supervisor_pid(), signal.SIGKILL)
        wait_for("the report", lambda: reports() == ["started", "uncertain"])
    finally:
        (tmp_path / "end").touch()
    assert stream.wait_final("t").result.kind == pb.TaskResult.LOST
    assert reports() == ["started", "uncertain", "result"]
