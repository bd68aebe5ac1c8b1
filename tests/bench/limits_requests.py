"""The requests of scripts/bench-limits. Each function covers one kind of record over gRPC and HTTP,
with the largest valid request where size matters, and removes what it has added."""

import base64
import contextlib
import http.client
import os
import queue
import ssl
import time
import typing
import urllib.parse

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

import limits_fill as fill
from benchmark import free_ports, wait_for
from fake_agents import JournalAgent
from harness import stubs
from limits_fill import A, C, DAY_MS, N, R, host, labels
from limits_meter import TIMEOUT_S, Failed, Meter
from oidc_provider import Provider

F, J, L, T, U = (stubs()[name] for name in ("failures", "join", "login", "task", "unfinished"))
KIB, MIB = 1 << 10, 1 << 20
SECRET = "a" * 26
MOST_LABELS = labels(**{f"key{i}": "v" * 256 for i in range(60)})
LARGEST_SPEC = {"cmd": "true #" + "x" * 120 * KIB, "env": ["FILL=" + "x" * 110 * KIB],
                "labels": MOST_LABELS}
WAITING_SPEC = {"cmd": "true", "wait_for_agent_ms": DAY_MS}


def widest_selector() -> str:
    """The most terms that are not names. The last one selects the hosts of the largest run."""
    terms = [f"*-x{i}" if i % 2 else f"!rack=x{i}" for i in range(198)]
    return ",".join([*terms, "!paused-*", "team=red"])


def idle(m: Meter) -> None:
    with m.measure("no request", "5 s"):
        time.sleep(5)


def tasks(m: Meter) -> None:
    for method in ("SubmitTask", "SubmitInputTask"):
        task = m.call(method, C.SubmitTaskRequest(
            spec={**LARGEST_SPEC, "agent_id": host(1), "wait_for_agent_ms": DAY_MS})).task_id
        m.read("GetTask", C.GetTaskRequest(task_id=task, owners=True))
        m.get("/v1/tasks/{id}", task)
        m.call("CancelTask", C.CancelTaskRequest(task_id=task, reason="r" * KIB))
    again = m.http("POST /v1/tasks/{id}/rerun", task)["id"]
    m.http("DELETE /v1/tasks/{id}", again)
    m.http("POST /v1/tasks", body={**LARGEST_SPEC, "labels": {}, "agent": "a1"})
    m.http("POST /v1/jobs/{name}/run", "job0", body={"agent": "a1"})
    with m.measure("ControlService/SubmitTasks", "1,024 in progress"):
        requests = [C.SubmitTaskRequest(task_id=m.new_id("t"), report_end=True, spec={
            "agent_id": f"bench-g0-{i % min(m.sizes.connected, 500)}", "cmd": "true"})
            for i in range(1024)]
        refused = [reply for reply in m.admin.SubmitTasks(iter(requests), TIMEOUT_S) if reply.code]
        assert not refused, refused[0]
    with m.measure("PeerService/Link", "a write through a follower"):
        m.cluster.control(m.other_node(m.node)).SubmitTask(
            C.SubmitTaskRequest(spec={**LARGEST_SPEC, "agent_id": "a1"}))
    m.read("ListTasks", C.ListTasksRequest(limit=1000))
    m.read("ListTasks", C.ListTasksRequest(limit=1000, command="no such"), "no match")
    m.read("ListTasks", C.ListTasksRequest(labels=labels(no="such")), "no label")
    m.get("/v1/tasks", limit=1000)


def output_and_input(m: Meter) -> None:
    away = m.other_node(m.cluster.owner("a1"))
    control, size = m.cluster.control(away), 16 * MIB

    def submit(**spec: object) -> str:
        request = C.SubmitTaskRequest(spec={"agent_id": "a1", **spec})
        return str(control.SubmitInputTask(request).task_id)

    task = submit(cmd=f"head -c {size} /dev/zero")
    with m.measure("ControlService/WatchTask,PeerService/ReadOutput", "16 MiB"):
        events = control.WatchTask(C.WatchTaskRequest(task_id=task, output=True), TIMEOUT_S)
        assert sum(len(event.stdout) for event in events) == size
    m.get("/v1/tasks/{id}/output", task, case="16 MiB", team=False)
    m.get("/v1/tasks/{id}/events", task, case="16 MiB", team=False)

    task = submit(cmd="cat >/dev/null", input=True)
    m.cluster.wait_task(task, states=("running",))
    with m.measure("ControlService/SendInput,PeerService/SendInput"):
        requests: queue.Queue[typing.Any] = queue.Queue()
        requests.put(T.InputRequest(open={"task_id": task, "writer": "w"}))
        replies = control.SendInput(iter(requests.get, None), TIMEOUT_S)
        next(replies)
        requests.put(T.InputRequest(data={"data": bytes(256 * KIB), "end": True}))
        requests.put(None)
        list(replies)

    task = submit(cmd="cat >/dev/null", input=True)
    with m.api(node=m.other_node(m.node)).events(f"/v1/tasks/{task}/events?writer=w") as stream:
        next(kind for kind, _, _ in stream if kind == "input")
        with m.measure("PeerService/PostInput"):
            m.http("POST /v1/tasks/{id}/input", task, body=bytes(32 * KIB),
                   query={"writer": "w", "offset": 0, "end": "true"})

    with m.measure("ControlService/Upload,PeerService/KeepUpload,PeerService/ReadUpload", "16 MiB"):
        pieces = (C.UploadRequest(data=bytes(256 * KIB)) for _ in range(size // (256 * KIB)))
        replies = control.Upload(pieces, TIMEOUT_S)
        upload = next(reply.id for reply in replies if reply.whole)
        m.cluster.wait_task(submit(cmd="cat >/dev/null", input=True, upload=upload))
        replies.cancel()
    path = {"path": str(m.cluster.dir / "copied")}
    m.http("PUT /v1/agents/{id}/files", "a1", query=path, body=bytes(size), case="16 MiB")
    m.http("GET /v1/agents/{id}/files", "a1", query=path, case="16 MiB")


def events(m: Meter) -> None:
    for token, case in ((m.admin_token, ""), (m.team_token, ", team")):
        with m.api(token).events("/v1/events") as stream:
            m.admin.PauseAgent(C.PauseAgentRequest(agent_id=host(2), reason="events"))
            m.admin.PauseAgent(C.PauseAgentRequest(agent_id=host(2)))
            first = m.admin.SubmitTask(C.SubmitTaskRequest(spec={
                "agent_id": host(2), **WAITING_SPEC})).task_id
            cursor = next(cursor for _, cursor, _ in stream if cursor)
        run = m.admin.CreateRun(R.CreateRunRequest(selection="bench-*", plan={
            "spec": {"cmd": "true"}})).run.id
        m.wait_for_run(run)
        m.admin.CancelTask(C.CancelTaskRequest(task_id=first))
        with m.measure("GET /v1/events", "resume after a run" + case):
            with m.api(token).events("/v1/events", cursor, TIMEOUT_S) as stream:
                next(data for _, _, data in stream if data.get("state") == "cancelled")


def read_run(m: Meter, run: str, case: str) -> None:
    m.read("GetRun", R.GetRunRequest(run_id=run), case)
    for path in ("/v1/runs/{id}", "/v1/runs/{id}/results", "/v1/runs/{id}/batches"):
        m.get(path, run, case=case)


def largest_run(m: Meter) -> None:
    """A run on the most hosts. They are offline, so its tasks wait until it is cancelled."""
    run, hosts = m.new_id("large"), [host(i) for i in range(1, m.sizes.run_hosts)]
    plan = {"spec": WAITING_SPEC | fill.UNION, "parallel": 0}
    m.read("CreateExtendedRun", R.CreateRunRequest(
        selection=widest_selector(), plan=plan, dry_run=True), "dry run, 200 terms")
    m.read("CreateExtendedRun", R.CreateRunRequest(client_version=19, dry_run=True, plan={
        **plan, "agents": hosts, "batch_by": "rack", "verify": {"cmd": "true"}}),
        "dry run, by rack")
    with m.measure("ControlService/CreateRun", "until every host has a task"):
        m.admin.CreateRun(R.CreateRunRequest(run_id=run, plan={**plan, "agents": hosts}), TIMEOUT_S)
        request = R.GetRunRequest(run_id=run, brief=True)
        wait_for("all tasks", lambda: not m.admin.GetRun(request).run.counts[R.RUN_WAITING],
                 TIMEOUT_S, 0.2)
    read_run(m, run, "active")
    m.read("ListTasks", C.ListTasksRequest(limit=1000, run=run), "of a run")
    for verb in ("PAUSE", "RESUME"):
        m.call("ChangeRun", R.ChangeRunRequest(run_id=run, verb=verb), verb.lower(), team=True)
    m.http("POST /v1/runs/{id}/pause", run)
    m.http("POST /v1/runs/{id}/resume", run)
    with m.measure("ControlService/ChangeRun", "cancel, until the end"):
        m.admin.ChangeRun(R.ChangeRunRequest(run_id=run, verb="CANCEL"), TIMEOUT_S)
        m.wait_for_run(run)
    read_run(m, run, "ended")
    m.read("GetRun", R.GetRunRequest(run_id=run, for_retry=True), "for a retry")
    for control, case in ((m.admin, ""), (m.team, ", team")):
        with m.measure("ControlService/WatchRun", case):
            request = C.WatchRunRequest(run_id=run, tasks=True, output=True, with_plan=True)
            assert list(control.WatchRun(request, TIMEOUT_S))[-1].end
    m.get("/v1/runs/{id}/events", run, hosts="true", output="all")
    retry = m.http("POST /v1/runs/{id}/retry", run)["id"]
    m.http("POST /v1/runs/{id}/cancel", retry)
    m.wait_for_run(retry)


def runs(m: Meter) -> None:
    body = {"selection": "team=red,!paused-*", "no_wait": True, "spec": {"cmd": "true"}}
    m.http("POST /v1/runs", body=body, query={"dry-run": "true"}, case="dry run")
    with m.measure("POST /v1/runs", "until all hosts have failed"):
        m.wait_for_run(m.http("POST /v1/runs", body=body)["id"])
    with m.measure("ControlService/CreateExtendedRun", "connected hosts, until the end"):
        m.wait_for_run(m.admin.CreateExtendedRun(R.CreateRunRequest(
            selection="bench-*", client_version=19, plan={
                "spec": {"cmd": "true"}, "verify": {"cmd": "true"}, "lock": "lock",
                "batches": [m.sizes.connected]}), TIMEOUT_S).run.id)
    m.read_pages("ListRuns", R.ListRunsRequest(limit=1000))
    m.read("ListRuns", R.ListRunsRequest(job="nosuch"), "no match")
    m.read("ListRuns", R.ListRunsRequest(limit=1000, job="*", latest=True), "latest")
    m.get("/v1/runs", limit=1000)
    m.read_pages("ListFailures", F.ListFailuresRequest(limit=1000))
    m.get("/v1/failures", limit=1000)
    m.read_pages("ListHold", C.ListHoldRequest(page_size=1000), team=False)
    m.get("/v1/hold", team=False)
    m.call("ReleaseHold", C.ReleaseHoldRequest())
    m.http("POST /v1/hold/release")


def unfinished(m: Meter) -> None:
    m.read("ListUnfinished", U.ListUnfinishedRequest(), "whole")
    m.read("ListUnfinished", U.ListUnfinishedRequest(page_size=1000), "first page")
    m.read_pages("ListUnfinished", U.ListUnfinishedRequest(page_size=1000))
    m.get("/v1/unfinished")
    services = {record.service for record in m.admin.ListUnfinished(
        U.ListUnfinishedRequest(), TIMEOUT_S).hosts}
    m.call("ClearUnfinished", U.ClearUnfinishedRequest(selection="*", service=services.pop()),
           "one service")
    m.http("POST /v1/unfinished/clear", case="one host",
           query={"selection": "bench-g0-1", "service": services.pop()})


def list_schedules(m: Meter, case: str) -> None:
    for _ in range(3):
        with m.measure("nodelink schedule list", case):
            m.cluster.nl("schedule", "list", timeout=TIMEOUT_S).check_returncode()


def schedules(m: Meter) -> None:
    m.read_pages("ListSchedules", R.ListSchedulesRequest(page_size=1000))
    m.read("ListSchedules", R.ListSchedulesRequest(name="schedule4"), "one")
    m.get("/v1/schedules")
    m.get("/v1/schedules/{name}", "schedule4")
    list_schedules(m, "with large jobs and skipped hosts")
    name = m.new_id("schedule")
    for method in ("SetSchedule", "SetExtendedSchedule"):
        request = fill.schedule(m.sizes, 1, next(m.ids))
        request.schedule.name, request.schedule.selection = name, widest_selector()
        m.call(method, request, "200 terms")
    for verb in ("PAUSE", "RESUME"):
        m.call("ChangeSchedule", R.ChangeScheduleRequest(name=name, verb=verb), verb.lower())
    m.call("ChangeSchedule", R.ChangeScheduleRequest(name=name, preview=True), "preview")
    m.call("ChangeSchedule", R.ChangeScheduleRequest(name=name, verb="REMOVE"), "remove")
    m.http("PUT /v1/schedules/{name}", name, body={
        "cron": "0 0 29 2 *", "timezone": "Europe/Berlin", "selection": "team=red,!paused-*",
        "no_wait": True, "spec": {"cmd": "true"}})
    for verb in ("pause", "resume"):
        m.http(f"POST /v1/schedules/{{name}}/{verb}", name)
    run = m.new_id("now")
    with m.measure("POST /v1/schedules/{name}/run-now", "until the end"):
        m.http("POST /v1/schedules/{name}/run-now", name, query={"id": run})
        m.wait_for_run(run)
    m.http("DELETE /v1/schedules/{name}", name)


def jobs_and_groups(m: Meter) -> None:
    name, names = m.new_id("named"), ",".join(host(i) for i in range(min(5500, m.sizes.offline)))
    for job in (name, "job0"):
        m.call("SetJob", C.SetJobRequest(client_version=19, job={"name": job, "spec": {
            "cmd": fill.script(120 * KIB) + f"# {name}"}}), "new" if job == name else "in use")
    m.call("SetGroup", C.SetGroupRequest(group={"name": name, "selection": names}), "new")
    m.call("SetGroup", C.SetGroupRequest(group={
        "name": "group2", "selection": f"rack=r2,!{name}*"}), "in use")
    m.http("PUT /v1/jobs/{name}", name,
           body={"cmd": "true", "selection": widest_selector(), **fill.UNION})
    m.http("PUT /v1/groups/{name}", name, body={"selection": "team=red"})
    for kind, method in (("jobs", "ListJobs"), ("groups", "ListGroups")):
        m.read_pages(method, getattr(C, f"{method}Request")(page_size=1000))
        m.get(f"/v1/{kind}")
        m.get(f"/v1/{kind}/{{name}}", name, team=False)
        m.http(f"DELETE /v1/{kind}/{{name}}", name)


def apply(m: Meter) -> None:
    count, version = fill.below(m.sizes.schedules), next(m.ids)
    changes = [C.ConfigChange(schedule=fill.schedule(m.sizes, i, version)) for i in range(count)]
    request = C.ListChangeProblemsRequest(changes=changes[:count // 2], with_effects=True)
    for method in ("ListChangeProblems", "ApplyChanges"):
        errors = [p for p in m.call(method, request, "half of all schedules").problems if p.code]
        if errors:
            raise Failed(f"{method}: {errors[0].text}")
    users = m.admin.ListAccess(A.ListAccessRequest(), TIMEOUT_S).users
    request = C.ListChangeProblemsRequest(with_effects=True, changes=[
        {"access": {"remove_user": user.name}} for user in users if user.name != "user0"])
    for method in ("ListChangeProblems", "ApplyChanges"):
        assert not any(p.code for p in m.call(method, request, "remove all users").problems)


def access(m: Meter) -> None:
    name, roles = m.new_id("n"), [f"role{i}" for i in range(min(16, m.sizes.access // 20))]
    m.read("WhoAmI", A.WhoAmIRequest(verb="run"))
    m.get("/v1/whoami", verb="run")
    m.read("ListAccess", A.ListAccessRequest(), "whole", team=False)
    m.read_pages("ListAccess", A.ListAccessRequest(page_size=1000), team=False)
    m.call("ChangeAccess", A.ChangeAccessRequest(set_user={"name": name, "roles": roles}), "user")
    m.call("ChangeAccess", A.ChangeAccessRequest(set_role={
        "name": "role1", "verbs": ["view", "run"], "labels": labels(team=name)}), "role in use")
    m.call("CreateUserToken", A.CreateUserTokenRequest(user=name))
    bodies = {"users": {"roles": roles[:1]}, "roles": {"verbs": ["view"]},
              "mappings": {"roles": roles}}
    for kind, body in bodies.items():
        m.http(f"PUT /v1/{kind}/{{name}}", name, body=body)
        m.get(f"/v1/{kind}", team=False)
        m.get(f"/v1/{kind}/{{name}}", name, team=False)
        m.http(f"DELETE /v1/{kind}/{{name}}", name)
    m.read("ReadAudit", A.ReadAuditRequest(all_nodes=True), team=False)
    m.read("ReadAudit", A.ReadAuditRequest(all_nodes=True, user="nobody"), "no match", team=False)
    m.get("/v1/audit", team=False, limit=10_000)


def login(m: Meter) -> None:
    name, public = m.new_id("guest"), m.service("Login")

    def call(method: str, service: typing.Any = public, **fields: object) -> typing.Any:
        with m.measure(f"LoginService/{method}"):
            return getattr(service, method)(getattr(L, f"{method}Request")(**fields))

    def invite() -> str:
        request = A.CreateInvitationRequest(user=name, roles=["viewer"])
        return str(m.call("CreateInvitation", request).code)

    call("GetLoginInfo")
    m.http("GET /v1/login", token="")
    _, invitation, secret = invite().split("_")[:3]
    call("RedeemInvitation", id=invitation, secret=secret, token_sha256=os.urandom(32))
    code = m.http("POST /v1/invitations", body={"user": name})["code"]
    reply = m.http("POST /v1/login/invitation", token="", body={"code": code, "secret": SECRET})
    token = f"nlu_{reply['token_id']}_{SECRET}"
    call("RedeemBrowserCode", code=call("CreateBrowserCode", m.service("Login", token)).code)
    code = m.http("POST /v1/login-codes", token=token)["code"]
    m.http("POST /v1/login/code", token="", body={"code": code})
    m.http("POST /v1/logout", token=token)
    token = m.admin.CreateUserToken(A.CreateUserTokenRequest(user=name)).token
    call("Logout", m.service("Login", token))
    m.admin.ChangeAccess(A.ChangeAccessRequest(remove_user=name))


def single_sign_on(m: Meter, provider: Provider) -> None:
    page, public = "https://ui.example.org/", m.service("Login")
    provider.claims = {"email": m.new_id("sso") + "@example.org", "email_verified": True,
                       "groups": [f"team{i % 16}" for i in range(900)]}
    with m.measure("LoginService/ExchangeIdToken"):
        public.ExchangeIdToken(L.ExchangeIdTokenRequest(
            id_token=provider.id_token(**provider.claims), token_sha256=os.urandom(32)))
    with m.measure("LoginService/BeginSignOn"):
        public.BeginSignOn(L.BeginSignOnRequest(redirect_uri=page))
    begun = m.http("POST /v1/login/sso/begin", token="", body={"redirect_uri": page})
    browser = http.client.HTTPSConnection(
        "127.0.0.1", provider.port, context=ssl.create_default_context(cafile=provider.ca))
    with contextlib.closing(browser):
        browser.request("GET", begun["url"].removeprefix(provider.url))
        query = urllib.parse.urlsplit(browser.getresponse().headers["Location"]).query
    m.http("POST /v1/login/sso", token="", body={
        "code": dict(urllib.parse.parse_qsl(query))["code"], "redirect_uri": page,
        "verifier": begun["verifier"], "secret": SECRET})


def agents(m: Meter) -> None:
    m.read("GetAgent", C.GetAgentRequest(agent_id=host(0)))
    m.get("/v1/agents/{id}", host(0))
    m.read_pages("ListAgents", C.ListAgentsRequest(limit=2000))
    searches: dict[str, dict[str, object]] = {
        "count": {"count": True}, "search": {"search": "no such", "count": True},
        "natural order": {"natural_order": True, "count": True},
        "200 terms": {"selection": widest_selector(), "count": True},
        "range of names": {"selector": {"texts": [f"host-[0-{m.sizes.offline - 1}]"]}},
        "one rack": {"selector": {"texts": ["rack=r1"]}}}
    for case, fields in searches.items():
        m.read("ListAgents", C.ListAgentsRequest(limit=2000, **fields), case)
    m.get("/v1/agents", limit=2000, count="true", natural_order="true")
    for reason in ("repair", ""):
        m.call("PauseAgent", C.PauseAgentRequest(agent_id=host(0), reason=reason), reason)
    m.http("POST /v1/agents/{id}/pause", host(0), query={"reason": "repair"})
    m.http("POST /v1/agents/{id}/resume", host(0))
    m.call("LabelAgent", C.LabelAgentRequest(agent_id=host(0), labels=MOST_LABELS))
    m.http("POST /v1/agents/{id}/labels", host(0), body={"remove": ["no-such-key"]})
    m.call("CreateAgentToken", C.CreateAgentTokenRequest(agent_id=host(0)))
    m.call("RevokeOldAgentTokens", C.RevokeAgentTokenRequest(agent_id=host(0)))


class Machine(JournalAgent):
    def __init__(self, m: Meter, token: str, number: int) -> None:
        super().__init__(m.cluster, host(0), token)
        self.hostname = f"machine{number}"
        self.hello = {"machine": {"hostname": self.hostname, "firmware": number, "storage": number,
                                  "boot": number, "nonces": os.urandom(8)}}


def busiest_agent(m: Meter) -> None:
    """The agent with the most unfinished tasks connects, meets a copy, and is deleted."""
    token = m.admin.CreateAgentToken(C.CreateAgentTokenRequest(agent_id=host(0))).token
    with m.measure("TaskService/StreamTasks", "the most unfinished tasks"):
        first = Machine(m, token, 1).join(m.node)
        wait_for("the first tasks", lambda: first.starts)
    copy = Machine(m, token, 2).connect(m.node)
    wait_for("the refusal of the copy", lambda: copy.status)
    m.call("AcceptMachine", C.AcceptMachineRequest(agent_id=host(0), machine=2))
    first.channel.close()
    copy.channel.close()
    m.call("RevokeAgentToken", C.RevokeAgentTokenRequest(agent_id=host(0)))
    m.call("DeleteAgent", C.DeleteAgentRequest(agent_id=host(0), force=True))


def joining(m: Meter) -> None:
    unused = m.http("POST /v1/join-tokens", body={})["id"]
    m.admin.RevokeJoinToken(C.RevokeJoinTokenRequest(id=unused))
    created = m.call("CreateJoinToken", C.CreateJoinTokenRequest(labels=MOST_LABELS))
    m.read_pages("ListJoinTokens", C.ListJoinTokensRequest(page_size=1000), team=False)
    key = rsa.generate_private_key(65537, 4096)
    csr = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(
        key, hashes.SHA256()).public_bytes(Encoding.DER)
    token, digest = "nla_" + SECRET, hashes.Hash(hashes.SHA256())
    digest.update(token.encode())
    _, token_id, secret = created.token.split("_")[:3]
    service = stubs()["join_grpc"].JoinServiceStub(m.channel)
    with m.measure("JoinService/Join"):
        name = service.Join(J.JoinRequest(token_id=token_id, secret=secret, name="host", csr=csr,
                                          token_sha256=digest.finalize()), TIMEOUT_S).agent_id
    for method, request in (("CheckAgent", J.CheckAgentRequest()),
                            ("Renew", J.RenewRequest(csr=csr)), ("Leave", J.LeaveRequest())):
        with m.measure(f"JoinService/{method}"):
            getattr(service, method)(request, TIMEOUT_S,
                                     [("agent-id", name), ("agent-token", token)])
    m.call("RevokeJoinToken", C.RevokeJoinTokenRequest(id=created.id))


def notifications(m: Meter) -> None:
    name, url = m.new_id("target"), f"http://127.0.0.1:{free_ports(1)}/"
    key = "whsec_" + base64.b64encode(bytes(32)).decode()
    m.call("SetNotifyTarget", N.SetNotifyTargetRequest(
        target={"name": name, "kind": "WEBHOOK"}, url=url.encode(), key=key.encode()))
    m.http("PUT /v1/notify-targets/{name}", name, body={"kind": "webhook", "watch_nodes": True})
    m.read_pages("ListNotifyTargets", N.ListNotifyTargetsRequest(page_size=1000))
    m.get("/v1/notify-targets")
    m.get("/v1/notify-targets/{name}", "target0")
    m.read("ListNotifications", N.ListNotificationsRequest(limit=1000), "newest", team=False)
    m.read_pages("ListNotifications", N.ListNotificationsRequest(limit=5000, page_size=1000),
                 team=False)
    m.get("/v1/notifications", limit=1000, team=False)
    for verb in ("test", "retry", "clear"):
        m.http(f"POST /v1/notify-targets/{{name}}/{verb}", "target0")
    m.http("DELETE /v1/notify-targets/{name}", name)
    targets = m.admin.ListNotifyTargets(N.ListNotifyTargetsRequest()).targets
    m.call("ChangeNotifyTarget", N.ChangeNotifyTargetRequest(name=targets[-1].name, verb="REMOVE"))


def status(m: Meter) -> None:
    m.read("GetStatus", C.GetStatusRequest())
    m.read("GetMetrics", C.GetMetricsRequest())
    m.call("SetLogLevels", C.SetLogLevelsRequest(levels="info"))
    for path in ("/v1/cluster", "/v1/status", "/v1/nodes", "/v1/health", "/metrics", "/healthz",
                 "/readyz", "/", "/xterm.js", "/v1/openapi.json"):
        m.get(path, team=path == "/v1/status")
    metadata = [("authorization", f"Bearer {m.admin_token}")]
    with m.measure("Health/Check"):
        m.channel.unary_unary("/grpc.health.v1.Health/Check")(b"", TIMEOUT_S)
    with m.measure("Health/Watch"):
        watch = m.channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", TIMEOUT_S)
        next(watch)
        watch.cancel()
    with m.measure("ServerReflection/ServerReflectionInfo"):
        symbol = b"nodelink.v1.ControlService"
        call = m.channel.stream_stream(
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")
        list(call(iter([bytes([0x22, len(symbol)]) + symbol]), TIMEOUT_S, metadata))


def certificates(m: Meter) -> None:
    now = m.call("Certify", C.CertifyRequest(), "read")
    m.call("Certify", C.CertifyRequest(ca=now.ca + now.ca, certificate=now.certificate), "install")


def backup(m: Meter) -> None:
    with m.measure("ControlService/Backup"):
        assert sum(len(piece.data) for piece in m.admin.Backup(C.BackupRequest(), TIMEOUT_S)) > 0


def nodes(m: Meter) -> None:
    port, follower, dry = free_ports(2), m.other_node(m.node), {"dry-run": "true"}
    body = {"raft_address": f"127.0.0.1:{port}", "grpc_address": f"127.0.0.1:{port + 1}"}
    m.http("POST /v1/nodes", query=dry, body={"name": "n9", **body}, case="dry run")
    m.http("PUT /v1/nodes/{name}", follower, query=dry, body=body, case="dry run")
    m.http("POST /v1/nodes/{name}/lead", follower, query=dry, case="dry run")
    m.http("DELETE /v1/nodes/{name}", follower, query=dry, case="dry run")
    with m.measure("ControlService/ChangeNode,PeerService/ChangeMember", "add a node"):
        m.cluster.local("add-node", "--timeout", f"{TIMEOUT_S}s", timeout=TIMEOUT_S)


# In this order, because the last ones remove many records or change the cluster.
GROUPS: list[typing.Callable[..., None]] = [
    idle, status, tasks, output_and_input, events, agents, joining, largest_run, runs, unfinished,
    schedules, jobs_and_groups, notifications, access, login, single_sign_on, certificates, backup,
    busiest_agent, apply, nodes]
