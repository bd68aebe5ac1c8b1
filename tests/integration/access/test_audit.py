"""The audit log records every change with its actor, arguments and outcome, and survives the loss
of a node."""

import json
import os
import uuid

import grpc
import pytest

from harness import Cluster, contents_below, files_below, sha256, stubs, wait_for
from http_client import Api
from jwt_provider import Provider

# Raft log commands that no client requests. They produce no audit line, except node_remove and
# clock_rewind.
INTERNAL = {
    "noop", "node_up", "node_down", "agent_register", "agent_disconnect", "agent_timeout",
    "task_start", "task_finish", "task_unknown", "task_expire", "task_prune", "user_token_use",
    "run_step", "node_remove", "clock_rewind", "notify_attempt", "node_report", "task_waits",
    "lock_wait",
}
# The services of the methods that are not in ControlService. These methods take their credential
# from the request, not from the caller's token.
SERVICES = {"Join": "join", "RedeemInvitation": "login", "ExchangeIdToken": "login"}
BUSY = {"spec": {"cmd": "sleep 600"}, "agents": ["a1"]}
HOURLY = {"name": "s1", "every_ms": 3600000, "selection": "a1", "plan": {"spec": {"cmd": "true"}}}
RACK = [{"key": "rack", "value": "7"}]
TASK = {"agent_id": "a1", "cmd": "sleep 600", "env": ["COLOR=hidden-value"]}


def join_request(made, **fields):
    _, token_id, secret = made["CreateJoinToken"].token.split("_")[:3]
    return dict(token_id=token_id, secret=secret, token_sha256=os.urandom(32), **fields)


def redeem_request(made, invitation="CreateInvitation", **fields):
    _, invitation_id, secret = made[invitation].code.split("_")[:3]
    return dict(id=invitation_id, secret=secret, token_sha256=bytes(32), **fields)


def exchange_request(made):
    return {"id_token": made["id_token"], "token_sha256": os.urandom(32)}


# Each row has an audit event, a method, a request that succeeds, the fields expected in its audit
# line, a request that fails, and the fields expected in that line. The rows run in order, and a
# request may depend on earlier replies. The event "request" is for changes that have no Raft log
# command.
ROWS = [
    ("unfinished_clear", "ClearUnfinished",
     {"selection": "a1"}, {"command": "ClearUnfinished a1", "agent": "a1"},
     {"selection": "nosuch"}, {"args": {"selection": "nosuch"}}),
    ("role_set", "ChangeAccess",
     {"set_role": {"name": "r1", "verbs": ["view"], "labels": RACK}},
     {"args": {"role": {"name": "r1", "verbs": ["view"], "labels": RACK}}},
     {"set_role": {"name": "r2", "verbs": ["fly"]}},
     {"result": "invalid", "args": {"role": {"verbs": ["fly"]}}}),
    ("user_set", "ChangeAccess",
     {"set_user": {"name": "zed", "roles": ["r1"]}}, {"args": {"user": {"roles": ["r1"]}}},
     {"set_user": {"name": "zed", "roles": ["nosuch"]}},
     {"result": "no such role", "args": {"user": {"name": "zed", "roles": ["nosuch"]}}}),
    ("user_token_create", "CreateUserToken",
     {"user": "zed", "valid_ms": 5000}, {"args": {"token": {"user": "zed"}, "valid_ms": 5000}},
     {"user": "nobody"}, {"result": "no such user", "command": "CreateUserToken nobody"}),
    ("user_invite", "CreateInvitation",
     {"user": "ivy", "roles": ["r1"]}, {"args": {"user": "ivy", "roles": ["r1"]}},
     {"user": "nobody"}, {"result": "no such user or role", "command": "CreateInvitation nobody"}),
    ("group_mapping_set", "ChangeAccess",
     {"set_mapping": {"group": "Site Ops", "roles": ["r1"]}},
     {"command": "ChangeAccess Site Ops", "args": {"mapping": {"roles": ["r1"]}}},
     {"set_mapping": {"group": "nosuch"}},
     {"result": "no such role or mapping", "command": "ChangeAccess nosuch remove"}),
    ("invitation_redeem", "RedeemInvitation",
     lambda made: redeem_request(made, token_name="laptop"),
     {"user": "ivy", "verb": "login", "args": {"token_name": "laptop"}},
     lambda made: redeem_request(made, "spare", token_name="-"),
     {"user": "ivy", "result": "invalid"}),
    ("sso_login", "ExchangeIdToken",
     exchange_request, {"user": "sam", "verb": "login", "args": {"groups": ["Site Ops"]}},
     exchange_request, {"user": "sam", "result": "ID token was already used"}),
    ("user_link", "ChangeAccess",
     {"link_user": {"user": "zed", "identity": {"subject": "7"}}},
     {"args": {"user": "zed", "identity": {"subject": "7"}}},
     {"link_user": {"user": "nobody"}}, {"result": "no such user"}),
    ("access_remove", "ChangeAccess",
     {"remove_user": "zed"}, {"args": {"user": "zed"}},
     {"remove_role": "nosuch"}, {"result": "not found", "args": {"role": "nosuch"}}),
    ("agent_token_create", "CreateAgentToken",
     {"agent_id": "spare"}, {"agent": "spare"}, {"agent_id": "-x"}, {"agent": "-x"}),
    ("agent_token_revoke", "RevokeAgentToken",
     {"agent_id": "spare"}, {"agent": "spare"}, {"agent_id": "nosuch"}, {"agent": "nosuch"}),
    ("agent_machine", "AcceptMachine",
     {"agent_id": "a1", "machine": 1}, {"agent": "a1", "args": {"machine": 1}},
     {"agent_id": "a1", "machine": 9}, {"result": "no such machine", "agent": "a1"}),
    ("agent_label", "LabelAgent",
     {"agent_id": "spare", "labels": RACK}, {"agent": "spare", "args": {"labels": RACK}},
     {"agent_id": "nosuch", "labels": RACK}, {"result": "no such agent", "agent": "nosuch"}),
    ("agent_pause", "PauseAgent",
     {"agent_id": "spare", "reason": "disk"}, {"args": {"reason": "disk"}},
     {"agent_id": "nosuch"}, {"result": "no such agent", "command": "PauseAgent resume"}),
    ("agent_delete", "DeleteAgent",
     {"agent_id": "spare"}, {"agent": "spare"}, {"agent_id": "a1"}, {"agent": "a1"}),
    ("join_token_create", "CreateJoinToken",
     {"labels": RACK, "uses": 1}, {"args": {"labels": RACK, "uses": 1}},
     {"uses": 1000000}, {"args": {"uses": 1000000}}),
    ("agent_join", "Join",
     lambda made: join_request(made, name="a1"), {"agent": "a1-2", "actor": "host"},
     lambda made: join_request(made, name="late"),
     {"agent": "late", "actor": "host", "result": "join token is used up"}),
    ("join_token_revoke", "RevokeJoinToken",
     lambda made: {"id": made["CreateJoinToken"].id}, {"verb": "admin"},
     {"id": "nosuch"}, {"args": {"id": "nosuch"}}),
    ("group_set", "SetGroup",
     {"group": {"name": "g1", "selection": "a1"}}, {"args": {"name": "g1", "selection": "a1"}},
     {"group": {"name": "nosuch"}}, {"command": "SetGroup nosuch remove"}),
    # Each step of a config_batch gets the same audit line as that change would get on its own.
    ("group_set", "ApplyChanges",
     {"changes": [{"group": {"group": {"name": "g2", "selection": "a1"}}}]},
     {"command": "SetGroup g2"}, {"changes": [{}]}, {}),
    ("job_set", "SetJob",
     {"job": {"name": "j1", "spec": {"argv": ["uname", "-r"]}}},
     {"command": "SetJob j1: uname -r"},
     {"job": {"name": "nosuch"}}, {"command": "SetJob nosuch remove"}),
    ("notify_target_set", "SetNotifyTarget",
     {"target": {"name": "ops", "kind": "SLACK"}, "url": b"http://127.0.0.1/hidden-value"},
     {"command": "SetNotifyTarget ops", "args": {"target": {"kind": "SLACK"}}},
     {"target": {"name": "bad", "kind": "SLACK"}, "url": b"hidden-value"},
     {"command": "SetNotifyTarget bad"}),
    ("notify_target_change", "ChangeNotifyTarget",
     {"name": "ops", "verb": "REMOVE"}, {"command": "ChangeNotifyTarget ops remove"},
     {"name": "nosuch", "verb": "TEST"}, {"result": "no such target"}),
    ("task_submit", "SubmitTask",
     {"task_id": "t1", "spec": TASK},
     {"task": "t1", "agent": "a1", "command": "sleep 600", "args": {"env": ["COLOR"]}},
     {"task_id": "t2", "spec": dict(TASK, agent_id="nosuch")},
     {"task": "t2", "result": "no such agent"}),
    ("task_cancel", "CancelTask",
     {"task_id": "t1", "reason": "enough"},
     {"task": "t1", "agent": "a1", "verb": "cancel", "args": {"reason": "enough"}},
     {"task_id": "nosuch"}, {"task": "nosuch"}),
    ("run_create", "CreateRun",
     {"run_id": "r1", "plan": BUSY}, {"task": "r1", "agents": "a1", "command": "sleep 600"},
     {"run_id": "r1", "plan": dict(BUSY, spec={"cmd": "id"})},
     {"result": "conflict", "command": "id"}),
    ("run_change", "ChangeRun",
     {"run_id": "r1", "verb": "CANCEL"}, {"command": "ChangeRun r1 cancel"},
     {"run_id": "nosuch", "verb": "PAUSE"}, {"args": {"run_id": "nosuch", "verb": "PAUSE"}}),
    ("schedule_set", "SetSchedule",
     {"schedule": HOURLY},
     {"command": "SetSchedule s1: true", "args": {"schedule": {"every_ms": 3600000}}},
     {"schedule": dict(HOURLY, every_ms=0, cron="x")}, {"args": {"schedule": {"cron": "x"}}}),
    # This is the request that `nodelink apply` sends.
    ("schedule_set", "SetExtendedSchedule",
     {"schedule": dict(HOURLY, name="s2"), "owner": {"user": "boss"}, "pause": "PAUSE"},
     {"args": {"owner": "boss", "pause": "PAUSE"}},
     {"schedule": HOURLY, "owner": {"user": "nobody"}}, {"args": {"owner": {"user": "nobody"}}}),
    ("schedule_fire", "ChangeSchedule",
     {"name": "s1", "run_id": "now1"}, {"schedule": "s1", "run": "now1", "agents": "a1"},
     {"name": "nosuch", "run_id": "now2"}, {"args": {"run_id": "now2"}}),
    ("schedule_change", "ChangeSchedule",
     {"name": "s1", "verb": "REMOVE"}, {"command": "ChangeSchedule s1 remove"},
     {"name": "nosuch", "verb": "PAUSE"}, {"args": {"name": "nosuch"}}),
    # There is no failing request, because ReleaseHold fails only for a missing permission. Nothing
    # is on hold here.
    ("hold_release", "ReleaseHold", {}, {"command": "ReleaseHold"}, None, None),
    ("request", "SetLogLevels",
     {"levels": "raft=warn"}, {"args": {"levels": "raft=warn"}},
     {"levels": "loud"}, {"args": {"levels": "loud"}}),
    ("request", "ChangeNode",
     {"verb": "LEAD", "node": "n2"}, {"args": {"verb": "LEAD", "node": "n2"}},
     {"verb": "REMOVE", "node": "nosuch"}, {"command": "ChangeNode nosuch"}),
]


def contains(whole, part):
    if isinstance(part, dict):
        return isinstance(whole, dict) and all(contains(whole.get(k), v) for k, v in part.items())
    return whole == part


def do(cluster, *args, **options):
    done = cluster.nl(*args, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def add_user(cluster, name, role):
    do(cluster, "user", "add", name, "--role", role)
    return do(cluster, "token", "create", "--user", name)


def find(cluster, part, *args):
    """Waits for the audit line that contains `part`, and asserts that there is only one."""
    found = wait_for(
        part, lambda: [x for x in cluster.json("audit", *args) if contains(x, part)], every=0.2)
    assert len(found) == 1, found
    return found[0]


def call(channel, token, method, fields):
    """Calls the method. Returns the request ID and the reply, which is None after an error."""
    module = SERVICES.get(method, "control")
    service = f"{module.title()}Service"
    kind = stubs()[module].DESCRIPTOR.services_by_name[service].methods_by_name[method].input_type
    stub = getattr(stubs()[f"{module}_grpc"], f"{service}Stub")(channel)
    request_id = uuid.uuid4().hex
    metadata = [("authorization", f"Bearer {token}"), ("nodelink-request-id", request_id)]
    try:
        request = kind._concrete_class(**fields)
        return request_id, getattr(stub, method)(request, metadata=metadata, timeout=60)
    except grpc.RpcError:
        return request_id, None


def replace(cluster, name):
    done = cluster.local("add-node", "--replaces", name, timeout=120)
    assert done.returncode == 0, done.stderr
    cluster.env["NODELINK_ADDR"] = ",".join(cluster.addr(n) for n in cluster.names())
    wait_for(f"the removal of {name}", lambda: all(
        name not in cluster.nl("node", "list", "--addr", cluster.addr(n)).stdout.split()
        for n in cluster.names()))


def test_every_kind_of_log_command_has_a_row():
    kinds = {f.name for f in stubs()["command"].Command.DESCRIPTOR.oneofs_by_name["body"].fields}
    assert kinds - {"config_batch"} == INTERNAL | {row[0] for row in ROWS} - {"request"}


def perform(cluster, token, id_token):
    """Sends the requests in ROWS to n1. Returns the expected audit fields for each request ID."""
    made, expected, viewer = {"id_token": id_token}, {}, add_user(cluster, "guest", "viewer")
    actor = {"user": "boss", "token": token.split("_")[1]}
    cluster.nl("run", "a1", "--batch", "1", "--verify", "true", "--", "false")  # now unfinished
    with cluster.channel("n1") as channel:
        spare = {"user": "ivy", "roles": ["viewer"]}
        _, made["spare"] = call(channel, token, "CreateInvitation", spare)
        for event, method, good, good_line, bad, bad_line in ROWS:
            common = {"node": "n1", **({} if method in SERVICES else actor)}
            request_id, reply = call(channel, token, method, good(made) if callable(good) else good)
            assert reply is not None, method
            made[method] = reply
            expected[request_id] = {**common, "event": event, "failed": None, **good_line}
            if bad is None:
                request_id, _ = call(channel, viewer, method, good)
                expected[request_id] = {"user": "guest", "result": None, **good_line}
                continue
            request_id, _ = call(channel, token, method, bad(made) if callable(bad) else bad)
            expected[request_id] = {**common, "failed": True, **bad_line}
    return made, expected


def test_every_change_is_found_after_its_node_was_replaced(tmp_path):
    provider = Provider(tmp_path)
    sets = ["jwt-issuer=https://id", "jwt-client-id=nodelink", f"jwt-keys-file={provider.file}"]
    with Cluster(nodes=3, agents=1, sets=sets) as cluster:
        token = add_user(cluster, "boss", "admin")
        made, expected = perform(cluster, token, provider.token(sub="sam", groups=["Site Ops"]))
        find(cluster, {"request": list(expected)[-1], "failed": True}, "--addr", cluster.addr("n2"))
        replace(cluster, "n1")

        done = cluster.nl("audit", "-o", "json")
        assert (done.returncode, done.stderr) == (0, "")
        lines = [x for x in json.loads(done.stdout) if x.get("result") != "requested"]
        wrong = []
        for request_id, part in expected.items():
            found = [x for x in lines if x.get("request") == request_id]
            if len(found) != 1 or not contains(found[0], part) or "from" not in found[0]:
                wrong.append((part, found))
        assert not wrong, "\n".join(map(str, wrong))
        find(cluster, {"event": "node_remove", "actor": "cluster"})
        secrets = ["hidden-value", token.split("_")[2], made["CreateAgentToken"].token,
                   made["CreateJoinToken"].token.split("_")[2], made["id_token"].split(".")[2],
                   made["CreateInvitation"].code.split("_")[2]]
        files = "".join(f.read_text() for f in files_below(cluster.dir, "audit*"))
        assert not [secret for secret in secrets if secret in files]

        cluster.kill("n2")
        done = cluster.nl("audit", "--user", "boss")
        assert done.returncode == 1 and "not every node answered" in done.stderr
        assert "failed: no such role" in done.stdout and "roles=nosuch" in done.stdout


@pytest.fixture(scope="module")
def single():
    with Cluster(nodes=1, agents=2) as cluster:
        cluster.ann = {"NODELINK_TOKEN": add_user(cluster, "ann", "operator")}
        yield cluster


def test_a_task_has_one_line_with_its_outcome(single):
    task = do(single, "run", "a1", "-d", "--", "printf 12345; exit 3", env=single.ann)
    line = find(single, {"task": task, "outcome": "failed"}, "--user", "ann")
    assert contains(line, {"exit_code": 3, "stdout_bytes": 5, "stderr_bytes": 0, "agent": "a1"})
    assert "exit 3 printf 12345" in " ".join(do(single, "audit").split())


def test_a_private_task_has_its_user_host_and_size_but_no_output(single):
    assert do(single, "run", "a2", "--private", "--", "echo $((6 * 7007))", env=single.ann)
    line = find(single, {"args": {"private_output": True}, "outcome": "completed"})
    assert contains(line, {"user": "ann", "agent": "a2", "stdout_bytes": 6}) and "from" in line
    assert "42042\\n" not in do(single, "audit", "-o", "json")


def test_a_run_with_an_idempotency_key_records_each_task_once(single):
    for _ in range(2):
        do(single, "run", "a1,a2", "--idempotency-key", "once", "--", "echo keyed", env=single.ann)
    ran = {"user": "ann", "event": "task_create", "command": "echo keyed", "exit_code": 0}
    wait_for(ran, lambda: sorted(
        x["agent"] for x in single.json("audit") if contains(x, ran)) == ["a1", "a2"])


def test_checks_and_firings_name_their_owner_and_host(single):
    do(single, "run", "a1,a2", "--batch", "1", "--check", "echo checked", "--", "true",
       env=single.ann)
    ran = {"user": "ann", "event": "task_create", "exit_code": 0}
    assert any(contains(x, {**ran, "command": "echo checked", "step": "check"})
               for x in single.json("audit"))
    do(single, "schedule", "add", "often", "a2", "--every", "1s", "--", "echo due", env=single.ann)
    wanted = [{**ran, "command": "echo due", "schedule": "often"},
              {"user": "ann", "event": "schedule_fire", "schedule": "often", "result": "ok"}]
    wait_for(wanted, lambda: all(
        any(contains(x, part) for x in single.json("audit", "--agent", "a2")) for part in wanted))
    do(single, "schedule", "remove", "often", env=single.ann)


def test_a_cut_command_has_a_mark(single):
    for length in (5000, 20000):
        command = ": " + "ä" * (length // 2)
        line = find(single, {"task": single.submit("a1", command)})
        data = command.encode()
        mark = f" [cut: {len(data)} bytes in total, SHA-256 {sha256(data)}]"
        assert line["command"] == (command if length == 5000 else data[:8192].decode() + mark)


def test_the_use_of_a_revoked_token_names_its_user(single):
    token = add_user(single, "gone", "viewer")
    do(single, "token", "revoke", token.split("_")[1])
    assert single.nl("whoami", env={"NODELINK_TOKEN": token}).returncode == 1
    line = find(single, {"verb": "login"}, "--user", "gone")
    assert contains(line, {"token": token.split("_")[1], "token_of": "gone", "user": ""})
    assert "revoked" in line["refused"]


def test_reads_of_the_audit_log_are_shown_on_request(single):
    def reads(lines):
        return [x for x in lines if x.get("command") == "ReadAudit" and "refused" not in x]

    single.json("audit")
    assert not reads(single.json("audit")) and reads(single.json("audit", "--audit-reads"))
    api = Api(single, "n1")
    assert not reads(api.get("/v1/audit").json()["lines"])
    assert reads(api.get("/v1/audit?audit-reads=true").json()["lines"])
    assert single.nl("audit", env=single.ann).returncode == 1
    find(single, {"command": "ReadAudit"}, "--user", "ann")


def test_a_restart_neither_repeats_nor_loses_lines():
    with Cluster(nodes=1, agents=0) as cluster:
        for n in range(3):
            do(cluster, "user", "add", f"u{n}", "--role", "viewer")
            # The kill usually happens before the node has written the audit line.
            cluster.kill("n1")
            cluster.start("n1")
            cluster.wait_healthy()
        done = cluster.nl("audit", "-o", "json")
        assert done.stderr == ""
        names = [x["args"]["user"]["name"] for x in json.loads(done.stdout) if "args" in x]
        assert names == ["u0", "u1", "u2"]


def test_refusals_are_counted_and_push_out_no_change():
    with Cluster(nodes=1, agents=0, sets=["audit-max=256KiB"]) as cluster:
        token = add_user(cluster, "eve", "viewer")
        with cluster.channel("n1") as channel:
            for _ in range(1000):
                assert call(channel, token, "ChangeAccess", {"remove_user": "x" * 200})[1] is None
        lines = cluster.json("audit", "--user", "eve")
        assert sum(x.get("count", 1) for x in lines) == 1000 and len(lines) < 100
        assert all("refused" in x for x in lines)
        find(cluster, {"command": "ChangeAccess eve"})


def test_missing_periods_are_reported():
    sets = ["snapshot-threshold=16", "snapshot-trailing=8", "audit-max=64KiB"]
    with Cluster(nodes=1, agents=0, sets=sets) as cluster:
        def change(times):
            with cluster.channel(cluster.names()[0]) as channel:
                for _ in range(times):
                    call(channel, cluster.env["NODELINK_TOKEN"], "SetGroup",
                         {"group": {"name": "g", "selection": "a1"}})

        change(60)
        assert cluster.nl("audit").stderr == ""
        replace(cluster, "n1")  # n1 is the only node, so its audit files are lost
        warning = cluster.nl("audit").stderr
        assert "the audit log is incomplete" in warning and "snapshot" in warning
        gaps = Api(cluster, "n2").get("/v1/audit").json()["gaps"]
        assert [g["kind"] for g in gaps] == ["changes"]

        wait_for("a rotation", lambda: change(50) or "audit-max" in cluster.nl("audit").stderr)
        stored = contents_below(cluster.dir / "n2")
        assert sum(len(data) for f, data in stored.items() if f.match("audit*jsonl*")) <= 64 << 10
        wait_for("a complete period", lambda: cluster.nl("audit", "--since", "1s").stderr == "")


def test_a_cancelled_command_that_exits_with_0_is_not_shown_as_a_success(single, tmp_path):
    task = single.submit("a1", f"trap 'exit 0' TERM; sleep 600 & touch {tmp_path}/up; wait")
    wait_for("the trap", (tmp_path / "up").exists)
    do(single, "task", "cancel", task)
    assert single.wait_task(task)["exit_code"] == 0
    wait_for("the outcome", lambda: "a1 cancelled trap" in " ".join(do(single, "audit").split()))
