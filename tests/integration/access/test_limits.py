"""Rate limits: a refusal names the limit and says when to retry."""

import os
import pathlib
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from harness import SLOW, Cluster, new_id, stubs, wait_for
from http_client import Api
from prometheus import figures

LIMITS = {"submits": 2, "reads": 20, "connections": 3, "agent-connections": 0, "agent-submits": 0}


def settings(**changed):
    limits = {**LIMITS, **{k.replace("_", "-"): v for k, v in changed.items()}}
    return "".join(f"limit-{name} = {rate}\n" for name, rate in limits.items())


class Limited:
    """A one-node cluster where ann and bob have all permissions but are rate limited."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.config = cluster.dir / "n1" / "nodelinkd.conf"
        self.plain = self.config.read_text()
        self.set()
        self.tokens = {name: self.user(name) for name in ("ann", "bob")}

    def set(self, **changed):
        """Changes the limits and reloads the node's configuration without a restart."""
        loaded = self.reloads()
        self.config.write_text(self.plain + "\n" + settings(**changed))
        os.kill(self.cluster.node("n1")["pid"], signal.SIGHUP)
        wait_for("the reload", lambda: self.reloads() > loaded)

    def reloads(self):
        return sum(f.read_text(errors="replace").count("configuration reloaded")
                   for f in self.cluster.log_files())

    def user(self, name):
        assert self.cluster.nl("user", "add", name, "--role", "admin").returncode == 0
        return self.cluster.nl("token", "create", "--user", name).stdout.strip()

    def api(self, name):
        return Api(self.cluster, "n1", self.tokens[name])

    def refusals(self, what):
        page = figures(self.cluster.node("n1"))
        return page[f'nodelink_rejections_total{{reason="limit_{what}"}}']


@pytest.fixture(scope="module")
def limited():
    with Cluster(nodes=1, agents=2) as cluster:
        yield Limited(cluster)


def until_refused(ask, most=200):
    """Repeats `ask` until status 429. Returns the number of earlier replies and the refusal."""
    for n in range(most):
        reply = ask()
        if reply.status == 429:
            return n, reply
    raise AssertionError(f"{most} were let in")


def submit(api):
    return api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "true", "id": new_id("lim")})


def test_over_http(limited):
    before = limited.refusals("submits")
    n, reply = until_refused(lambda: submit(limited.api("ann")))
    error = reply.json()["error"]
    assert n >= 2 and reply.headers["Retry-After"] == "1"
    assert error["code"] == "RESOURCE_EXHAUSTED" and error["message"].startswith("failed: limit-")
    for word in ("limit-submits", "n1", "user ann", "submit 2 tasks", "nothing was done"):
        assert word in error["message"], error
    assert limited.refusals("submits") > before
    # The limit affects neither other users nor requests that cancel work.
    assert submit(limited.api("bob")).status == 201
    assert limited.api("ann").ask("DELETE", "/v1/tasks/none").status == 404
    # Tokens from the configuration file are exempt.
    assert submit(Api(limited.cluster, "n1")).status == 201
    wait_for("the next one", lambda: submit(limited.api("ann")).status == 201, every=0.2)


def test_over_grpc(limited):
    """A gRPC refusal reports its retry delay as gRFC A6 (client retries) specifies, so the retry
    policy of any gRPC client honors the delay."""
    control, channel = limited.cluster.stub("n1", token=limited.tokens["bob"])
    request = stubs()["control"].GetAgentRequest(agent_id="a1")
    with channel, pytest.raises(grpc.RpcError) as error:
        for _ in range(500):
            control.GetAgent(request)
    assert error.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert re.match(r"failed: limit-reads .* 20 times a second", error.value.details())
    told = dict(error.value.trailing_metadata())["grpc-retry-pushback-ms"]
    assert 1 <= int(told) <= 1000


def test_a_retry_policy_waits_as_told(limited):
    policy = ('{"methodConfig":[{"name":[{}],"retryPolicy":{"maxAttempts":5,"initialBackoff":'
              '"86400s","maxBackoff":"86400s","backoffMultiplier":1,'
              '"retryableStatusCodes":["RESOURCE_EXHAUSTED"]}}]}')
    options = [("grpc.service_config", policy), ("grpc.enable_retries", 1)]
    control, channel = limited.cluster.stub("n1", token=limited.tokens["ann"], options=options)
    request = stubs()["control"].GetAgentRequest(agent_id="a1")
    begin = time.monotonic()
    with channel:
        for _ in range(60):
            control.GetAgent(request)
    assert time.monotonic() - begin > 1.5


def test_our_own_client_waits(limited):
    """The CLI waits and retries when it is rate limited. A busy machine cannot start the CLI often
    enough to reach the limit, so the test uses up bob's rate with direct gRPC calls."""
    env = {"NODELINK_TOKEN": limited.tokens["bob"]}
    control, channel = limited.cluster.stub("n1", token=limited.tokens["bob"])
    make = stubs()["control"].SubmitTaskRequest
    # The refusals that the test's own calls caused. Any further refusal was the CLI's.
    expected = limited.refusals("submits")

    def use_up_rate():
        nonlocal expected
        with pytest.raises(grpc.RpcError, match="limit-submits"):
            for _ in range(200):
                control.SubmitTask(make(task_id=new_id(), spec={"agent_id": "a1", "cmd": "true"}))
        expected += 1

    def was_refused():
        client = pool.submit(limited.cluster.nl, "run", "--detach", "a1", "--", "true", env=env)
        while not client.done() and limited.refusals("submits") == expected:
            use_up_rate()
        assert client.result().returncode == 0, client.result().stderr
        return limited.refusals("submits") > expected

    with channel, ThreadPoolExecutor(1) as pool:
        use_up_rate()
        wait_for("a refusal, which the client waits out", was_refused, every=0)


def test_a_stream_of_submits_is_slowed(limited):
    control, channel = limited.cluster.stub("n1", token=limited.tokens["ann"])
    make = stubs()["control"].SubmitTaskRequest
    requests = [make(task_id=new_id("slow"), spec={"agent_id": "a1", "cmd": "true"})
                for _ in range(8)]
    begin = time.monotonic()
    with channel:
        replies = list(control.SubmitTasks(iter(requests)))
    assert [r.code for r in replies] == [0] * 8
    assert time.monotonic() - begin > 2  # the limit allows two at once, then two per second


def test_streams(limited):
    api = limited.api("bob")
    _, reply = until_refused(lambda: api.ask("GET", "/v1/tasks/none/output"))
    assert "limit-connections" in reply.json()["error"]["message"]


def test_an_agent_is_spared(limited):
    limited.set(agent_submits=1)
    api = Api(limited.cluster, "n1")
    _, reply = until_refused(lambda: submit(api))
    message = reply.json()["error"]["message"]
    assert "limit-agent-submits" in message and "agent a1 may get 1 tasks" in message
    assert limited.cluster.nl("run", "a2", "--", "true").returncode == 0
    limited.set()
    assert [submit(api).status for _ in range(5)] == [201] * 5


def test_an_agent_that_connects_too_often_comes_back(limited):
    """An agent that exceeds its connection rate limit connects later. Task reports are not rate
    limited, so a task that ends in the meantime is still reported."""
    limited.set(agent_connections=1)
    before = limited.refusals("connections")
    go = limited.cluster.dir / "go"
    command = f"while [ ! -e {go} ]; do sleep 0.1; done; exit 7"
    task = limited.cluster.submit("a2", command)
    limited.cluster.wait_task(task, states={"running"})
    agent = limited.cluster.agent("a2")
    log = pathlib.Path(agent["dir"], "agent.log")
    token = pathlib.Path(agent["token_file"]).read_text().strip()
    channel = limited.cluster.channel("n1")
    service = stubs()["task_grpc"].TaskServiceStub(channel)

    # A busy machine cannot restart the agent often enough to reach the connection rate limit, so
    # the test also opens empty streams with the agent's token.
    def log_after_a_stream():
        metadata = (("agent-id", "a2"), ("agent-token", token))
        service.StreamTasks(iter([]), metadata=metadata, timeout=10 * SLOW).code()
        return log.read_text()

    def is_refused():
        limited.cluster.kill("a2")
        known = len(log_after_a_stream())
        limited.cluster.start("a2")
        outcome = re.compile("limit-agent-connections|link: connected")
        found = wait_for("the agent's first attempt",
                         lambda: outcome.search(log_after_a_stream(), known), every=0.02)
        return found[0] == "limit-agent-connections"

    with channel:
        wait_for("a refusal", is_refused)
    assert limited.refusals("connections") > before
    go.touch()
    assert limited.cluster.wait_task(task)["exit_code"] == 7
    limited.set()


def test_none_is_no_limit(limited):
    limited.set(submits=0)
    assert [submit(limited.api("ann")).status for _ in range(30)] == [201] * 30
