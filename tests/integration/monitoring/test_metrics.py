"""/metrics of nodes and agents, health in all its forms, what the log says and never says."""

import json
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.request

import grpc
import pytest
from disk_faults import Inject
from fake_agents import JournalAgent
from harness import ROOT, Cluster, new_id, stubs, wait_for
from http_client import Api, Description
from node_control import log_of, page
from ports import free_port
from prometheus import check_page, fetch, samples

BASIC = (
    "nodelink_connected_agents",
    "nodelink_messages_received_total",
    "nodelink_messages_sent_total",
    "nodelink_connection_failures_total",
    "nodelink_stream_errors_total",
)


@pytest.fixture(scope="module")
def world():
    """Three nodes; one agent that shows its own page."""
    address = f"127.0.0.1:{free_port()}"
    agent_sets = (f"http-listen={address}", "backoff-start=100ms", "backoff-cap=300ms")
    # A standby would tell the agent to leave a node that stalls briefly, in the middle of a test.
    agent_sets += ("standby=false",)
    with Cluster(nodes=3, agents=1, sets=("log-format=json",), agent_sets=agent_sets) as c:
        c.agent_http = address
        yield c


def http(cluster, name):
    return cluster.node(name)["url"]


def total(cluster, sample):
    return sum(page(cluster, n).get(sample, 0) for n in cluster.names())


# ---- figures -------------------------------------------------------------------


def test_pages_are_clean_and_name_nobody(world):
    task = world.submit("a1", "echo", "hello")
    world.wait_task(task)
    for name in world.names():
        text = fetch(http(world, name), "/metrics")[1]
        check_page(text)
        assert all(basic in samples(text) for basic in BASIC)
        assert task not in text and '"a1"' not in text
    text = fetch(world.agent_http, "/metrics")[1]
    check_page(text)
    assert all(basic in samples(text) for basic in BASIC[1:])
    assert task not in text and "nodelink_agent_connected 1" in text


def test_figures_follow_what_happens(world):
    owner = world.owner("a1")
    at = ("--addr", world.addr(owner))  # another node may apply a result before the owner does
    world.nl("task", "list", *at)
    before = page(world, owner)
    world.nl("run", "a1", *at, "--", "sh", "-c", "seq 20000; exit 0")
    world.nl("run", "a1", *at, "--", "false")
    after = page(world, owner)

    def rise(sample):
        return after[sample] - before[sample]

    assert after["nodelink_connected_agents"] == 1
    assert rise('nodelink_tasks_finished_total{state="completed"}') == 1
    assert rise('nodelink_tasks_finished_total{state="failed"}') == 1
    assert rise('nodelink_tasks{state="completed"}') == 1
    assert rise("nodelink_dispatch_seconds_count") == 2
    assert rise("nodelink_messages_sent_total") >= 2
    assert rise("nodelink_messages_received_total") >= 4
    assert rise("nodelink_raft_applied_index") > 0

    def leader_page():
        shown = page(world, world.leader())
        leads = shown['nodelink_raft_role{role="leader"}'] == 1
        return leads and shown["nodelink_raft_voters_heard"] == 3 and shown

    leader = wait_for("a leader that hears all voters", leader_page)
    assert leader["nodelink_raft_commit_seconds_count"] > 0
    assert all(page(world, n)["nodelink_raft_fsync_seconds_count"] > 0 for n in world.names())


def test_refusals_are_counted_by_reason(world):
    m = stubs()
    node = world.names()[0]
    before = page(world, node)
    stub, channel = world.stub(node)
    wrong, other = world.stub(node, token="wrong-token-of-a-stranger")
    with channel, other:
        for agent, cmd in (("nobody", "true"), ("a1", "")):
            spec = m["command"].TaskSpec(agent_id=agent, cmd=cmd)
            with pytest.raises(grpc.RpcError):
                stub.SubmitTask(m["control"].SubmitTaskRequest(spec=spec))
        with pytest.raises(grpc.RpcError):
            wrong.GetStatus(m["control"].GetStatusRequest())
        streams = (
            m["task_grpc"]
            .TaskServiceStub(channel)
            .StreamTasks(
                iter(()), metadata=(("agent_id", "a1"), ("agent_token", "not-it")), timeout=20
            )
        )
        with pytest.raises(grpc.RpcError):
            next(streams)
    after = page(world, node)
    for reason in ("no_agent", "invalid", "unauthenticated", "agent_token"):
        sample = f'nodelink_rejections_total{{reason="{reason}"}}'
        assert after[sample] == before[sample] + 1, reason
    sample = "nodelink_connection_failures_total"
    assert after[sample] == before[sample] + 1
    calls = 'nodelink_rpc_calls_total{method="nodelink.v1.ControlService/SubmitTask",code="%s"}'
    assert after[calls % "NOT_FOUND"] >= 1 and after[calls % "INVALID_ARGUMENT"] >= 1


# ---- health --------------------------------------------------------------------


def health_stub(channel):
    """grpc.health.v1 as any client has it."""
    if not hasattr(health_stub, "modules"):
        from grpc_tools import protoc

        out = tempfile.mkdtemp(prefix="nl-health-")
        args = ["protoc", f"-I{ROOT / 'proto'}", f"--python_out={out}", f"--grpc_python_out={out}"]
        assert protoc.main(args + ["grpc/health/v1/health.proto"]) == 0
        # "grpc" is a package of its own already: its path is made longer.
        grpc.__path__.append(f"{out}/grpc")
        sys.path.insert(0, out)
        from grpc.health.v1 import health_pb2, health_pb2_grpc

        health_stub.modules = health_pb2, health_pb2_grpc
    pb2, pb2_grpc = health_stub.modules
    return pb2, pb2_grpc.HealthStub(channel)


class Watch:
    """Follows the health of one service."""

    def __init__(self, channel, service):
        pb2, stub = health_stub(channel)
        self.seen = []
        self.call = stub.Watch(pb2.HealthCheckRequest(service=service))
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        try:
            for reply in self.call:
                self.seen.append(reply.status)
        except grpc.RpcError:
            pass


def test_ready_and_health_report(world):
    for name in world.names():
        _, text = wait_for(f"{name} is ready",
                           lambda: (a := fetch(http(world, name), "/readyz"))[0] == 200 and a)
        checks = json.loads(text)["checks"]
        assert set(checks) == {"grpc_port", "raft_port", "quorum", "disk"}
    report = json.loads(fetch(http(world, world.owner("a1")), "/v1/health")[1])
    assert report["status"] == "ok" and report["connected_agents"] == 1
    assert report["total_connections"] >= 1 and report["uptime"] > 0


def test_ready_says_that_the_disk_fails(world):
    name = world.names()[0]
    # What it writes can't be put in place of a folder: the disk's refusal, without harm to the log.
    conf = next(pathlib.Path(world.node(name)["dir"]).glob("*.conf")).read_text()
    data = next(l.split("=")[1].strip() for l in conf.splitlines() if l.startswith("data-dir"))
    probe = pathlib.Path(data) / "readyz"
    probe.unlink(missing_ok=True)
    probe.mkdir()

    def answer():
        return fetch(http(world, name), "/readyz")

    def only_the_disk_fails():  # a stall can make the other checks fail for a moment
        status, text = answer()
        checks = json.loads(text)["checks"]
        return (status == 503 and "data directory" in checks["disk"]
                and checks["quorum"] == checks["grpc_port"] == checks["raft_port"] == "ok")

    wait_for("only the disk check fails", only_the_disk_fails)
    shutil.rmtree(probe)
    wait_for("ready again", lambda: answer()[0] == 200)


def test_ready_says_that_its_ports_do_not_answer(world):
    name = world.names()[0]

    def checks():
        status, text = fetch(http(world, name), "/readyz")
        return status, json.loads(text)["checks"]

    def refused():
        status, found = checks()
        return status == 503 and all("refused" in found[k] for k in ("grpc_port", "raft_port"))

    with Inject(world.node(name)["pid"], "connect:error=ECONNREFUSED"):
        wait_for("not ready", refused)
    wait_for("ready again", lambda: checks()[0] == 200)


def test_health_without_a_quorum(world):
    pb2, _ = health_stub(grpc.insecure_channel("127.0.0.1:1"))
    serving, not_serving = 1, 2
    name = world.owner("a1")
    others = [n for n in world.names() if n != name]
    assert fetch(world.agent_http, "/healthz")[0] == 200
    with world.channel(name) as channel:
        tasks = Watch(channel, "nodelink.v1.TaskService")
        control = Watch(channel, "nodelink.v1.ControlService")
        # The last word counts: a slow machine may lose its leader, and say so, in between.
        wait_for("first words", lambda: tasks.seen[-1:] == [serving] == control.seen)
        for n in others:
            world.kill(n)
        wait_for("tasks are not served", lambda: tasks.seen[-1] == not_serving)
        assert control.seen == [serving]  # it answers: reads that may be stale, and refusals

        def not_ready():
            status, text = fetch(http(world, name), "/readyz")
            return status == 503 and json.loads(text)["checks"]["quorum"] != "ok"

        wait_for("not ready", not_ready)
        assert fetch(http(world, name), "/healthz")[0] == 200  # alive all the same
        wait_for("degraded", lambda: json.loads(fetch(http(world, name), "/v1/health")[1])["status"]
                 == "degraded")
        wait_for("agent unhealthy", lambda: fetch(world.agent_http, "/healthz")[0] == 503)
        assert "nodelink_agent_connected 0" in fetch(world.agent_http, "/metrics")[1]
        for n in others:
            world.start(n)
        world.wait_healthy()
        wait_for("tasks are served", lambda: tasks.seen[-1] == serving)
    wait_for("agent healthy", lambda: fetch(world.agent_http, "/healthz")[0] == 200)
    stub_pb2, stub = health_stub(world.channel(name))
    for service in ("", "nodelink.v1.TaskService", "nodelink.v1.PeerService"):
        assert stub.Check(stub_pb2.HealthCheckRequest(service=service)).status == serving
    with pytest.raises(grpc.RpcError) as e:
        stub.Check(stub_pb2.HealthCheckRequest(service="nodelink.v1.Nothing"))
    assert e.value.code() == grpc.StatusCode.NOT_FOUND


def test_a_node_that_takes_no_more_connections_is_not_ready():
    """The kernel takes them, the node closes them: who is sent there gets nowhere."""
    with Cluster(nodes=1, agents=0, sets=["connections-max=16"]) as c:
        wait_for("ready", lambda: fetch(http(c, "n1"), "/readyz")[0] == 200)
        host, port = c.addr("n1").rsplit(":", 1)
        taken = [socket.create_connection((host, int(port))) for _ in range(16)]

        def says_why():
            status, text = fetch(http(c, "n1"), "/readyz")
            why = json.loads(text)["checks"]["grpc_port"]
            return status == 503 and "closes new connections" in why

        wait_for("not ready", says_why, 10, every=0.5)
        for s in taken:
            s.close()
        wait_for("ready again", lambda: fetch(http(c, "n1"), "/readyz")[0] == 200, every=0.5)


# ---- the log -------------------------------------------------------------------


def lines(cluster, name):
    """What the node has logged: JSON, each line of it."""
    text = (pathlib.Path(cluster.node(name)["dir"]) / "nodelinkd.log").read_text()
    return [json.loads(line) for line in text.splitlines()]


def agent_log(cluster):
    found = sorted(cluster.dir.glob("a1/*.log"))
    return "".join(p.read_text(errors="replace") for p in found)


def told(cluster, **want):
    """Lines of all nodes with these fields."""
    every = [l for n in cluster.names() for l in lines(cluster, n)]
    return [l for l in every if all(l.get(k) == v for k, v in want.items())]


def test_a_request_is_found_everywhere_by_its_id(world):
    request = f"ticket-{new_id('r')}"
    # Long enough to be told as running, too.
    env = {"NODELINK_REQUEST_ID": request}
    task = world.nl("run", "a1", "--detach", "--", "sleep", "1", env=env).stdout.strip()
    world.wait_task(task)

    def all_changes():
        found = [(l["event"], l["from"]) for l in told(world, task=task, request=request)]
        want = [("dispatched", "new"), ("running", "dispatched"), ("completed", "running")]
        return found == want

    wait_for("one line for each change of the task's state", all_changes)

    def agent_says():
        mine = [l for l in agent_log(world).splitlines() if task in l]
        return all(
            any(event in l and request in l for l in mine)
            for event in ("received", "started", "result sent")
        )

    wait_for("the agent names it, too", agent_says)


def test_an_agent_that_connects_right_after_a_start_is_logged() -> None:
    with Cluster(nodes=1, agents=0) as cluster:
        for agent in [JournalAgent(cluster, f"early-{i}") for i in range(3)]:
            def is_welcomed() -> bool:
                agent.connect("n1")
                wait_for("an answer", lambda: agent.welcomed.is_set() or agent.status, every=0.001)
                agent.leave()
                return agent.welcomed.is_set()

            cluster.kill("n1")
            cluster.start("n1")
            wait_for("the node accepts the agent", is_welcomed, every=0.01)
            line = f"agent: connected agent={agent.agent_id} "
            wait_for("its log line", lambda: line in log_of(cluster, "n1"), 10)


def test_the_end_of_what_never_ran(world):
    """No exit code is made up for it: who looks for failures by "exit 0" would miss it."""
    request = f"ticket-{new_id('n')}"
    env = {"NODELINK_REQUEST_ID": request}
    assert world.nl("run", "a1", "--cwd", "/nonexistent", "--", "true", env=env).returncode == 125
    found = wait_for("its line", lambda: told(world, event="failed", request=request))
    assert found[0]["result"] == "" and "/nonexistent" in found[0]["reason"]


def test_the_id_of_a_request_over_http(world):
    request = f"ticket-{new_id('h')}"
    body = json.dumps({"agent": "a1", "cmd": "true"}).encode()
    headers = {
        "Authorization": f"Bearer {world.env['NODELINK_TOKEN']}",
        "Content-Type": "application/json",
        "X-Request-Id": request,
    }
    post = urllib.request.Request(f"{http(world, 'n1')}/v1/tasks", body, headers)
    with urllib.request.urlopen(post, timeout=20, context=world.tls) as reply:
        assert reply.status in (200, 201)
    wait_for("its end is logged under it", lambda: told(world, request=request, event="completed"))
    figures = page(world, "n1")
    assert figures['nodelink_http_answers_total{route="/v1/tasks",code="2xx"}'] >= 1
    assert fetch(http(world, "n1"), "/nothing/here")[0] in (401, 404)
    assert any(k.startswith('nodelink_http_answers_total{route="none"') for k in page(world, "n1"))


def test_every_route_has_its_own_counter(world):
    api = Api(world, "n1")
    routes = [path for path, item in Description.of(api).paths.items()
              if "get" in item and not path.endswith("/events")]
    for route in routes:
        api.get(re.sub(r"\{\w+\}", "absent", route))
    counted = " ".join(page(world, "n1"))
    assert [r for r in routes if f'nodelink_http_answers_total{{route="{r}"' not in counted] == []


def test_a_refused_request_names_its_id(world):
    request = f"ticket-{new_id('r')}"
    env = {"NODELINK_REQUEST_ID": request}
    r = world.nl("run", "nobody", "--detach", "--", "true", env=env)
    assert r.returncode != 0 and f"request: {request}" in r.stderr
    r = world.nl("run", "nobody", "--detach", "-o", "json", "--", "true", env=env)
    assert json.loads(r.stderr.splitlines()[-1])["request"] == request
    refused = told(world, event="request refused", request=request)
    assert len(refused) == 2 and refused[0]["code"] == "NOT_FOUND"


def test_levels_change_while_the_node_runs(world):
    name = world.owner("a1")
    assert world.nl("node", "log-level", name).stdout.strip() == "info"
    r = world.nl("node", "log-level", name, "session=debug,raft=warn")
    assert r.stdout.strip() == "info,session=debug,raft=warn", r.stderr
    world.nl("run", "a1", "--", "true")
    wait_for("debug lines", lambda: any(l["level"] == "debug" for l in lines(world, name)))
    assert world.nl("node", "log-level", name, "session=loud").returncode != 0
    assert world.nl("node", "log-level", "n9").returncode != 0
    r = world.nl("node", "log-level", name, "session=default,raft=default")
    assert r.stdout.strip() == "info"


def test_secrets_are_never_logged(world):
    """Tokens of clients and agents, the cluster secret, what is in a command's environment."""
    name = world.owner("a1")
    world.nl("node", "log-level", name, "debug")
    secret = f"s3cr3t-{new_id('s')}"
    task = world.submit("a1", "true", options=["--env", f"PASSWORD={secret}"])
    world.wait_task(task)
    token = world.nl("agent", "token", "create", "a9").stdout.strip()
    wrong, channel = world.stub(name, token=f"{secret}-token")
    m = stubs()
    with channel:
        with pytest.raises(grpc.RpcError):
            wrong.GetStatus(m["control"].GetStatusRequest())
    world.nl("node", "log-level", name, "info")
    secrets = [secret, token, world.env["NODELINK_TOKEN"]]
    secrets += [p.read_text().strip() for p in world.dir.glob("secret")]
    secrets += [p.read_text().strip() for p in world.dir.glob("a1/token")]
    assert len(secrets) == 5 and all(len(s) >= 16 for s in secrets)
    for path in world.log_files():
        text = path.read_text(errors="replace")
        assert text
        for s in secrets:
            assert s not in text, path


# ---- the guide -----------------------------------------------------------------


def test_the_lines_of_the_guide_run_as_written(world):
    text = (ROOT / "docs/guides/monitoring.md").read_text().split("## Use health checks", 1)[1]
    block = text.split("```sh\n")[1].split("```")[0]
    assert len(block.strip().splitlines()) == 6
    r = subprocess.run(
        ["bash", "-euo", "pipefail", "-x", "-c", block],
        cwd=ROOT,
        env=dict(world.env, CURL_CA_BUNDLE=str(world.ca)),
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert r.returncode == 0, r.stdout + r.stderr
    assert '"ready":true' in r.stdout and '"total_connections":' in r.stdout
    assert "SUCCESS: 18 rules found" in r.stdout and "session=debug,raft=warn" in r.stdout
    wait_for("the id is logged", lambda: told(world, request="ticket-42", event="completed"))
    world.nl("node", "log-level", "n1", "session=default,raft=default")
