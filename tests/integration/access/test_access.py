"""Tests authorization for every gRPC method and HTTP route, with every kind of credential.

test_access_pending.py and test_access_data.py cover the other dimensions of the authorization
table."""

import contextlib
import http.client
import subprocess
import threading

import grpc
import pytest

from access_matrix import (
    DENIED, METHODS, PUBLIC, ROUTES, STRANGERS, api_as, control_as, grpc_code, http_status, spec)
from harness import SLOW, Cluster, files_below, stubs, wait_for
from http_client import Api
from people import USERS, People

OUT = {grpc.StatusCode.UNAUTHENTICATED, 401}


@pytest.fixture(scope="module")
def people():
    with Cluster(nodes=3, agents=2, agent_sets=["label=role=web"]) as cluster:
        yield People(cluster)


# ---- the table ------------------------------------------------------------------


def expected(allowed, who, agent):
    """Returns the acceptable status codes, or None if any answer other than a refusal is
    acceptable."""
    if allowed is PUBLIC:
        return None
    if who in STRANGERS:
        return OUT
    column = {"viewer": 0, "operator": 1 if agent == "a1" else 2}
    return None if who == "admin" or allowed[column[who]] else DENIED


def check(people, name, allowed, ask):
    for who in [*STRANGERS, *USERS]:
        for agent, task in people.tasks.items():
            code, wanted = ask(people.tokens[who], agent, task), expected(allowed, who, agent)
            ok = code in wanted if wanted else code not in OUT | DENIED
            assert ok, f"{name} as {who} on {agent}: {code}"


@pytest.mark.parametrize("method", METHODS)
def test_method(people, method):
    allowed, fields = METHODS[method]

    def ask(token, agent, task):
        return grpc_code(control_as(people.cluster, "n2", token), method, fields(agent, task))

    check(people, method, allowed, ask)


@pytest.mark.parametrize("route", ROUTES, ids=" ".join)
def test_route(people, route):
    allowed, request = ROUTES[route]

    def ask(token, agent, task):
        return http_status(api_as(people.cluster, "n3", token), route[0], *request(agent, task))

    check(people, route, allowed, ask)


def test_nothing_is_without_a_row(people):
    service = stubs()["control"].DESCRIPTOR.services_by_name["ControlService"]
    assert {m.name for m in service.methods} == set(METHODS)
    paths = Api(people.cluster, "n1").get("/v1/openapi.json").json()["paths"]
    verbs = {"get", "put", "post", "delete"}
    routes = {(verb.upper(), path) for path, item in paths.items() for verb in verbs & set(item)}
    assert routes == set(ROUTES)


# ---- what people see --------------------------------------------------------------


def test_a_refusal_says_which_role_lacks_what(people):
    run = people.nl("viewer", "run", "a1", "--", "true")
    assert run.returncode == 125 and "role viewer lacks run" in run.stderr, run.stderr
    run = people.nl("operator", "run", "a2", "--", "true")
    assert run.returncode == 125 and "web-ops is for agents with role=web" in run.stderr
    assert people.nl("operator", "docker", "ps", "a2").returncode == 125
    label = people.nl("operator", "agent", "label", "a2", "role=web")
    assert label.returncode == 1 and "lacks admin" in label.stderr
    assert people.nl("operator", "run", "a1", "--", "exit 7").returncode == 7


def test_lists_show_what_one_may_see(people):
    agents = people.nl("operator", "agent", "list")
    assert "a1" in agents.stdout.split() and "a2" not in agents.stdout.split(), agents.stdout
    tasks = people.nl("operator", "task", "list").stdout
    assert people.tasks["a1"] in tasks and people.tasks["a2"] not in tasks
    assert people.tasks["a2"] in people.nl("viewer", "task", "list").stdout
    token = people.tokens["operator"]
    with Api(people.cluster, "n1", token).events("/v1/events") as stream:
        hidden, shown = (people.cluster.submit(a, "true") for a in ("a2", "a1"))
        seen = set()
        for kind, _, data in stream:
            seen.add(data["id"])
            if kind == "task" and data["id"] == shown:
                break
        assert hidden not in seen and "a2" not in seen


def test_labels_that_an_agent_gives_itself_open_nothing(people):
    assert people.cluster.json("agent", "show", "a2")["labels"] == {"role": "web"}
    people.do("role", "add", "own", "--verb", "run", "--label", "role=web")
    people.tokens["own"] = people.user("own", "own")
    assert people.nl("own", "run", "a1", "--", "true").returncode == 0
    assert people.nl("own", "run", "a2", "--", "true").returncode == 125


def test_who_submitted_a_task_is_said(people):
    task = people.nl("operator", "run", "a1", "--detach", "--", "true").stdout.strip()
    shown = people.cluster.wait_task(task)
    assert (shown["submitted_by"], shown["submitted_as"]) == ("operator", "web-ops")
    assert people.cluster.task(people.tasks["a1"])["submitted_by"] == ""
    # A client cannot forge the submitter of a task.
    control, channel = people.cluster.stub("n1", token=people.tokens["operator"])
    forged = spec("a1", submitted_by="admin", submitted_as="admin")
    task = control.SubmitTask(stubs()["control"].SubmitTaskRequest(**forged)).task_id
    channel.close()
    assert people.cluster.task(task)["submitted_by"] == "operator"


def test_an_exact_command(people):
    people.do("role", "add", "greet", "--verb", "run", "--", "echo", "a b")
    people.tokens["greeter"] = people.user("greeter", "greet")
    run = people.nl("greeter", "run", "a2", "--", "echo", "a b")
    # The user may also read the output of that command.
    assert (run.returncode, run.stdout) == (0, "a b\n"), run.stderr
    for other in (["echo", "a", "b"], ["echo a b"], ["echo", "a b", "; id"], ["sh", "-c", "id"]):
        run = people.nl("greeter", "run", "a2", "--", *other)
        assert run.returncode == 125 and "allows nothing but echo" in run.stderr, other
    run = people.nl("greeter", "run", "a2", "--env", "LD_PRELOAD=/x", "--", "echo", "a b")
    assert run.returncode == 125


def test_whoami_and_can(people):
    assert people.nl("operator", "whoami").stdout == "operator (web-ops)\n"
    assert "configuration" in people.cluster.nl("whoami").stdout
    yes, no = (people.nl("operator", "can", "run", a) for a in ("a1", "a2"))
    assert (yes.returncode, yes.stdout) == (0, "yes, as web-ops\n")
    assert no.returncode == 1 and "is for agents with role=web" in no.stdout
    assert people.nl("operator", "can", "run", "a1", "--as", "root").returncode == 1
    assert people.nl("admin", "can", "run", "a1", "--as", "root").returncode == 0


def is_cut_off(stream):
    """Returns whether the server ended the stream. An authorized stream never ends by itself,
    because it carries a keepalive every 10 seconds."""

    def drain():
        with contextlib.suppress(ConnectionError, http.client.HTTPException):
            list(stream)
        ended.set()

    ended = threading.Event()
    threading.Thread(target=drain, daemon=True).start()
    return wait_for("the end of the event stream", ended.is_set)


# ---- the life of a token ------------------------------------------------------------


@pytest.mark.parametrize("what", ["user remove", "role remove", "token revoke", "job remove",
                                  "group remove", "agent join-token revoke"])
def test_what_is_not_there_is_not_removed(people, what):
    done = people.cluster.nl(*what.split(), "nothing")
    assert (done.returncode, done.stdout) == (1, "") and "there is no " in done.stderr, done


def test_a_whole_token_is_revoked(people):
    """The revoke commands accept a whole token instead of an ID, because the token contains its ID.
    The secret part is never printed."""
    token, join = people.token("viewer"), people.do("agent", "join-token")
    for whole, revoke in (token, ["token"]), (join, ["agent", "join-token"]):
        said = people.do(*revoke, "revoke", whole)
        assert whole.split("_")[1] in said and whole.split("_")[2] not in said
        assert whole.split("_")[1] not in people.cluster.nl(*revoke, "list").stdout
    assert people.cluster.nl("whoami", env={"NODELINK_TOKEN": token}).returncode != 0


@pytest.mark.parametrize("module, method, fields", [
    ("runs", "GetRun", {"run_id": "absent"}), ("runs", "ListRuns", {}),
    ("control", "ListTasks", {}), ("control", "ListAgents", {})],
    ids=["GetRun", "ListRuns", "ListTasks", "ListAgents"])
def test_a_token_that_ends_during_a_read_is_refused(people, module, method, fields):
    """The answer must not be an empty list or "not found", which a client would believe."""
    token = people.token("viewer")
    control, channel = people.cluster.stub("n1", token=token)
    agents = stubs()["control"].ListAgentsRequest()
    with channel:
        later = control.ListAgents(agents).header.index + 30
        request = getattr(stubs()[module], f"{method}Request")(
            read={"stale": True, "min_index": later}, **fields)
        waiting = control.ask(method, request)
        control.ListAgents(agents)  # on the same connection, so the node has admitted both
        people.do("token", "revoke", token)
        admin = people.cluster.control("n1")  # each of its reads adds a log entry
        wait_for("the log to grow", lambda: admin.ListAgents(agents).header.index >= later, every=0)
        assert waiting.code() == grpc.StatusCode.UNAUTHENTICATED, waiting.details()


def test_the_last_use_of_a_token_is_known(people):
    token = people.token("viewer", "--name", "seldom", "--expires", "1h")

    def listed():
        return next(t for t in people.cluster.json("token", "list") if t["name"] == "seldom")

    assert listed()["used_ms"] == 0 < listed()["expires_ms"]
    assert people.cluster.nl("whoami", env={"NODELINK_TOKEN": token}).returncode == 0
    wait_for("it was used", lambda: listed()["used_ms"] > 0)


def test_what_is_open_ends_with_its_token(people):
    people.tokens["leaver"] = people.user("leaver", "operator")
    long = people.cluster.submit("a1", "sleep 1000")
    events = Api(people.cluster, "n1", people.tokens["leaver"]).events("/v1/events")
    follow = subprocess.Popen(
        [people.cluster.nl.__globals__["BIN"] / "nodelink", "task", "logs", "-f", long],
        env=dict(people.cluster.env, NODELINK_TOKEN=people.tokens["leaver"]),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    control, channel = people.cluster.stub("n2", token=people.tokens["leaver"])
    watch = control.WatchTask(stubs()["control"].WatchTaskRequest(task_id=long), timeout=None)
    assert next(watch).task.id == long
    people.do("user", "remove", "leaver")
    with pytest.raises(grpc.RpcError) as error:
        next(e for e in watch if e.end)
    assert error.value.code() == grpc.StatusCode.UNAUTHENTICATED
    channel.close()
    wait_for("the follower ends", lambda: follow.poll() is not None)
    assert b"token" in follow.communicate()[1]
    assert is_cut_off(events)
    people.do("task", "cancel", long)


def test_what_is_open_ends_when_its_token_expires(people):
    long = people.cluster.submit("a1", "sleep 1000")
    token = people.token("viewer", "--expires", f"{3 * SLOW}s")
    control, channel = people.cluster.stub("n1", token=token)
    watch = control.WatchTask(stubs()["control"].WatchTaskRequest(task_id=long), timeout=None)
    assert next(watch).task.id == long
    with pytest.raises(grpc.RpcError) as error:
        next(e for e in watch if e.end)
    assert error.value.code() == grpc.StatusCode.UNAUTHENTICATED
    channel.close()
    people.do("task", "cancel", long)


def test_a_role_that_is_taken_away_ends_what_it_allowed(people):
    people.tokens["mover"] = people.user("mover", "operator")
    long = people.cluster.submit("a2", "sleep 1000")
    control, channel = people.cluster.stub("n3", token=people.tokens["mover"])
    watch = control.WatchTask(stubs()["control"].WatchTaskRequest(task_id=long), timeout=None)
    next(watch)
    events = Api(people.cluster, "n1", people.tokens["mover"]).events(f"/v1/tasks/{long}/events")
    people.do("user", "set", "mover", "--role", "web-ops")
    with pytest.raises(grpc.RpcError):
        next(e for e in watch if e.end)
    assert is_cut_off(events)
    channel.close()
    people.do("task", "cancel", long)


def test_users_survive_a_restart_and_agree(people):
    people.cluster.kill("n2")
    people.cluster.start("n2")
    people.cluster.wait_healthy()
    people.cluster.verify()
    control, channel = people.cluster.stub("n2", token=people.tokens["viewer"])
    with channel:
        wait_for("n2", lambda: control.WhoAmI(stubs()["control"].WhoAmIRequest()).user == "viewer")


# ---- the audit ----------------------------------------------------------------------


def audit(people, *args):
    return people.cluster.json("audit", *args)


def test_the_audit_says_who_did_what(people):
    people.tokens["doer"] = people.user("doer", "web-ops")
    env = {"NODELINK_TOKEN": people.tokens["doer"], "NODELINK_REQUEST_ID": "ticket-42"}
    for name in people.cluster.names():
        args = ["run", "a1", "--addr", people.cluster.addr(name), "--", f"echo {name}"]
        assert people.cluster.nl(*args, env=env).returncode == 0
    assert people.nl("doer", "run", "a2", "--", "id").returncode == 125
    people.nl("doer", "user", "list")
    lines = wait_for("five lines", lambda: (a := audit(people, "--user", "doer"))[4:] and a)
    assert [a["node"] for a in lines[:3]] == people.cluster.names()
    first = lines[0]
    task = people.cluster.task(first["task"])
    assert (first["command"], first["verb"], first["role"]) == ("echo n1", "run", "web-ops")
    assert (first["agent"], first["request"], first["result"]) == ("a1", "ticket-42", "ok")
    assert first["index"] > 0 and task["submitted_by"] == "doer"
    assert "is for agents with role=web" in lines[3]["refused"] and lines[3]["agent"] == "a2"
    assert (lines[4]["verb"], lines[4]["command"]) == ("admin", "ListAccess")
    assert [a["agent"] for a in audit(people, "--user", "doer", "--agent", "a2")] == ["a2"]
    assert len(audit(people, "--user", "doer", "-n", "2")) == 2
    people.do("user", "set", "doer", "--role", "viewer")
    people.do("agent", "label", "a2", "rack=7")
    wanted = {("ChangeAccess doer", None), ("LabelAgent", "a2")}
    wait_for(wanted, lambda: wanted <= {(a.get("command"), a.get("agent")) for a in audit(people)})
    assert audit(people, "--user", "nobody") == []
    # JSON and newlines in a command cannot forge another user's audit line.
    people.nl("doer", "run", "a1", "--", 'echo \'"user":"nobody"}\n{"time_ms":9\'')
    assert audit(people, "--user", "nobody") == []
    assert "refused" in people.cluster.nl("audit", "--user", "doer").stdout
    for token in people.tokens.values():
        for file in files_below(people.cluster.dir, "audit.jsonl"):
            assert file.stat().st_mode & 0o077 == 0
            assert not token or token.split("_")[-1] not in file.read_text()


def test_the_log_names_the_admin_token_as_the_audit_log_does(people):
    log = "".join(path.read_text(errors="replace") for path in people.cluster.log_files())
    assert " by=(settings)" in log and "=(null)" not in log


def test_the_audit_has_what_was_answered_a_moment_ago(people):
    control, messages = people.cluster.control("n1"), stubs()["control"]
    for _ in range(10):
        task = control.SubmitTask(messages.SubmitTaskRequest(**spec("a1"))).task_id
        assert task.encode() in control.ReadAudit(messages.ReadAuditRequest(limit=5)).lines


def test_the_audit_is_bounded(tmp_path):
    with Cluster(nodes=1, agents=1, sets=["audit-max=64KiB", "audit-commands=no"]) as cluster:
        for n in range(4):
            cluster.nl("bench", "submit", "--count", "300")
            cluster.submit("a1", f"echo secret-{n}")
        # Reading the audit log flushes it, so no rotation can follow.
        assert len(cluster.json("audit", "-n", "5")) == 5
        files = files_below(cluster.dir, "audit.jsonl*")
        assert len(files) == 2 and sum(f.stat().st_size for f in files) <= 64 << 10
        assert "secret" not in "".join(f.read_text() for f in files)
