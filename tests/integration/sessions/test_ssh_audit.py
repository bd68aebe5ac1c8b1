"""What the audit log records of a `nodelink ssh` command line."""

import pathlib

import pytest

from harness import Cluster, new_id, stubs, wait_for
from ssh_helpers import assert_nothing_is_kept, cluster_at_home, streams, succeeds


def commands(cluster: Cluster, count: int) -> list[str]:
    def found() -> list[str]:
        entries = [x for x in cluster.json("audit") if x["event"] == "task_submit"]
        return [x.get("command", "") for x in entries] if len(entries) == count else []

    return list(wait_for(f"{count} audit entries", found))


@pytest.mark.parametrize("sets", [[], ["audit-ssh-commands=true", "audit-commands=false"]])
def test_a_shortened_line_has_its_length(tmp_path: pathlib.Path, sets: list[str]) -> None:
    secret = new_id("secret")
    with cluster_at_home(tmp_path, nodes=1, agents=1, sets=sets) as c:
        for line in "true", f"true ; : {secret}", f"X={secret} true":
            succeeds(c, "nodelink-ssh", "a1", line)
        assert commands(c, 3) == ([""] * 3 if sets else [
            "(ssh) true", f"(ssh) true [private command line of {9 + len(secret)} bytes]",
            f"(ssh) [private command line of {7 + len(secret)} bytes]"])
        assert_nothing_is_kept(c, secret.encode())


def test_whole_lines_are_only_in_the_audit_log(tmp_path: pathlib.Path) -> None:
    secret, messages = new_id("secret"), stubs()["control"]
    with cluster_at_home(tmp_path, nodes=1, agents=1, sets=["audit-ssh-commands=true"]) as c:
        succeeds(c, "nodelink-ssh", "a1", f"true ; : {secret}")
        request = messages.GetTaskRequest(task_id=streams(c, "ssh")[0]["id"])
        task = c.control("n1").GetTask(request).task
        assert secret.encode() not in task.SerializeToString()
        # A released client sends no ssh_line. An ssh_line that does not match the task's command is
        # not recorded.
        for line in b"", b"false ; true":
            request = messages.SubmitTaskRequest(spec=task.spec, ssh_line=line)
            submitted = c.control("n1").SubmitInputTask(request).task_id
            c.nl("task", "cancel", submitted)
        assert commands(c, 3) == [
            f"(ssh) true ; : {secret}", *["(ssh) true [private command line]"] * 2]
        wait_for("the end of the tasks", lambda: not c.open_work())
