"""`apply` changes everything at once, and no edit removes a restriction by omission."""

import json
import os
import pathlib

import grpc
import pytest
from crash import Points
from definitions import HOURLY, Relay, apply, do, refused, send
from harness import Cluster, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def c():
    cluster = Cluster(nodes=3, agents=1)
    cluster.points = Points(cluster.dir / "failpoints")
    cluster.env["NODELINK_FAILPOINT_DIR"] = str(cluster.points.dir)
    with cluster:
        yield cluster


def version(n):
    return {"groups": [{"name": f"g{n}", "selection": "a1"}],
            "jobs": [{"name": "j", "cmd": f"echo {n}", "selection": f"@g{n}"}],
            "schedules": [dict(HOURLY, name=f"s{n}", selection=f"@g{n}", spec={"job": "j"})]}


def test_all_changes_share_one_log_entry_and_have_their_own_audit_records(c):
    def records():
        lines = c.json("audit")
        found = [x for x in lines if x.get("event") in ("group_set", "job_set", "schedule_set")]
        return len(found) == 3 and found

    apply(c, version(0))
    found = wait_for("three audit records", records)
    assert len({x["index"] for x in found}) == 1 and len({x["id"] for x in found}) == 3
    c.verify()


@pytest.mark.parametrize("kind, flags, restriction, field", [
    ("role", ["--verb", "run"], {"jobs": ["j"]}, "all_commands"),
    ("role", ["--verb", "run"], {"argv": ["id"]}, "all_commands"),
    ("role", ["--verb", "run"], {"labels": {"team": "a"}}, "all_hosts"),
    ("job", ["--", "true"], {"selection": "a1"}, "all_hosts"),
])
def test_removing_a_restriction_needs_a_confirmation(c, kind, flags, restriction, field):
    (key, value), = restriction.items()
    kinds, flag = f"{kind}s", "--" + field.replace("_", "-")
    bare = {"name": key, **({"verbs": ["run"]} if kind == "role" else {"cmd": "true"})}
    command = (kind, "add" if kind == "role" else "set", key)
    apply(c, {kinds: [bare | restriction]})
    for wider in (bare, bare | {key: type(value)()}):
        assert field in refused(c, {kinds: [wider]})
        assert field in Api(c, "n1").ask("PUT", f"/v1/{kinds}/{key}", wider).body.decode()
    assert flag in c.nl(*command, *flags).stderr
    assert apply(c, {kinds: [bare | restriction]}) == []
    assert apply(c, {kinds: [bare | {field: True}]}) == [f"update {kind} {key}"]
    assert "cannot be combined" in refused(c, {kinds: [bare | restriction | {field: True}]})
    apply(c, {kinds: [bare | restriction]})
    do(c, *command, flag, *flags)
    assert apply(c, {kinds: [bare | restriction]}) == [f"update {kind} {key}"]


@pytest.mark.parametrize("victim", ["client", "leader"])
def test_a_failure_at_each_request_leaves_the_old_or_the_new_configuration(c, victim):
    exports, calls, killed = [], [], []
    for n in (1, 2):
        apply(c, version(n), "--prune")
        exports.append(do(c, "export"))

    def fault(method, _):
        calls.append(method)
        if victim == "leader" and len(calls) == step:
            killed.append(c.leader())
            c.kill(killed[0])
        return victim == "client" and len(calls) >= step and (grpc.StatusCode.INTERNAL, "cut")

    for step in range(1, 30):
        apply(c, version(1), "--prune")
        calls.clear()
        with Relay(c, fault) as flags:
            done = send(c, version(2), "--prune", *flags)
        if killed:
            c.start(killed.pop())
            c.wait_healthy()
        assert do(c, "export") in (exports[1:] if done.returncode == 0 else exports), calls
        if len(calls) < step:
            break
    assert done.returncode == 0 and calls[-1] == "ApplyChanges"
    c.verify()


@pytest.mark.skipif(os.environ.get("NL_FAILPOINTS") != "ON", reason="needs a build with failpoints")
@pytest.mark.parametrize("victim", ["client", "leader"])
@pytest.mark.parametrize("step", ["config.checked", "raft.append", "config.committed"])
def test_a_kill_inside_the_write_leaves_the_old_or_the_new_configuration(
        c: Cluster, step: str, victim: str, tmp_path: pathlib.Path) -> None:
    """The client or the leader is killed at one of three points: after the leader has validated the
    changes, while it writes its Raft log, or before it replies."""
    exports = {}
    for n in (2, 1):
        apply(c, version(n), "--prune")
        exports[n] = do(c, "export")
    leader, path = c.leader(), tmp_path / "new.yaml"
    path.write_text(json.dumps(version(2)))
    # Always pause the leader after validation first, so that its next write to the Raft log is this
    # batch of changes.
    c.points.arm("config.checked")
    flags = ["--prune", "--addr", c.addr(leader), "--timeout", "10s"]
    with c.spawn("apply", "-f", path, *flags) as client:
        try:
            c.points.wait("config.checked")
            if step != "config.checked":
                c.points.arm(step)
                c.points.go_on("config.checked")
                c.points.wait(step)
            if victim == "client":
                client.kill()
            else:
                c.kill(leader)
        finally:
            c.points.disarm()
        if victim == "leader":
            c.start(leader)
        client.communicate()
    c.wait_healthy()
    is_new = client.returncode == 0 or step == "config.committed"
    for name in c.names():
        found = do(c, "export", "--addr", c.addr(name))
        assert found in ([exports[2]] if is_new else exports.values())
        is_new = found == exports[2]
    apply(c, version(2), "--prune")
    assert do(c, "export") == exports[2]
    c.verify()
