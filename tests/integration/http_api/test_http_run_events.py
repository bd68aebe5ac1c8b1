"""GET /v1/runs/{id}/events: one resumable stream with a run's progress, results and output."""

import base64
import http.client

import pytest

from harness import Cluster, new_id, wait_for
from http_client import Api, Description, Refused

PATH = "/v1/runs/{id}/events"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=3) as started:
        started.wait_healthy()
        yield started


def ok(cluster, *args):
    done = cluster.nl(*args)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def start(cluster, command, *options):
    return ok(cluster, "run", "--detach", "a[1-3]", *(options or ["--batch=3"]), "--", command)


def gated(directory):
    """A command that ends when the directory has a file with the name of its agent."""
    return f"echo out; until [ -e {directory}/$NODELINK_AGENT_ID ]; do sleep 0.05; done"


class Reader:
    """Follows a run, validates each event, and resumes with its cursor when the stream breaks."""

    def __init__(self, cluster, run, query="", node="n1", token=None, cursor=None):
        self.api = Api(cluster, node, token)
        self.path, self.cursor = f"/v1/runs/{run}/events?{query}", cursor
        self.events, self.records, self.hosts = [], [], {}

    def until(self, condition):
        def read():
            try:
                with self.api.events(self.path, self.cursor, timeout=30) as stream:
                    return any(self.add(*event) or condition() for event in stream)
            except Refused as error:
                if error.status != 503:
                    raise
            except (OSError, http.client.HTTPException):
                pass
            return False

        wait_for("the expected event", read, seconds=60)
        return self

    def add(self, name, cursor, data):
        description = Description.of(self.api)
        content = description.paths[PATH]["get"]["responses"]["200"]["content"]
        description.validate(data, content["text/event-stream"]["schema"]["$defs"][name])
        self.cursor = cursor or self.cursor
        self.events.append((name, data))
        for host in data["hosts"] if name == "hosts" else []:
            self.records.append((host["agent"], host["state"]))
            self.hosts[host["agent"]] = host

    def to_end(self):
        return self.until(lambda: self.events[-1][0] == "end")

    def states(self):
        return {agent: host["state"] for agent, host in self.hosts.items()}

    def of(self, name):
        return [data for event, data in self.events if event == name]


def test_results_and_exact_output(cluster):
    run = start(cluster, r"""case $NODELINK_AGENT_ID in
        a1) printf 'a\n\ndata: b'; printf '\377\000' >&2; exit 3;;
        a2) seq 20000;;
        esac""", "--batch=1,2", "--stop-after=3")
    live = Reader(cluster, run, "output=all").to_end()
    assert live.events[0][0] == "plan" and live.of("plan")[0]["agents"] == ["a1", "a2", "a3"]
    api = Api(cluster, "n1")
    sizes = [b["hosts"] for b in live.of("batches")[-1]["batches"] for _ in range(b["count"])]
    assert sizes == [len(batch) for batch in api.get(f"/v1/runs/{run}/batches").json()["batches"]]
    assert live.of("end")[0]["state"] == "failed"

    later = Reader(cluster, run, "output=auto").to_end()
    assert len(later.records) == 3
    for reader in live, later:
        a1, a2, a3 = (reader.hosts[agent] for agent in ("a1", "a2", "a3"))
        assert (a1["state"], a1["exit_code"], a1["output"]) == ("failed", 3, "same")
        assert a1["content"]["stdout"] == "a\n\ndata: b"
        assert base64.b64decode(a1["content"]["stderr_base64"]) == b"\xff\0"
        assert a2["output"] == "same" and "content" not in a2
        assert api.get(f"/v1/tasks/{a2['task']}/output").body.endswith(b"\n20000\n")
        assert a3["output"] == "none" and "content" not in a3
    assert "content" not in Reader(cluster, run).to_end().hosts["a1"]
    assert [name for name, _ in Reader(cluster, run, "hosts=false").to_end().events] == [
        "run", "end"]
    assert api.get(later.path, headers={"Last-Event-ID": later.cursor}).status == 204


def test_private_output_and_the_output_of_a_health_check_are_not_included(cluster):
    private = Reader(cluster, start(cluster, "echo secret", "--private", "--batch=3"), "output=all")
    private.to_end()
    assert [(h["output"], "content" in h) for h in private.hosts.values()] == [
        ("private", False)] * 3
    run = start(cluster, "echo command", "--batch=3", "--verify=echo check; false",
                "--verify-timeout=1s", "--stop-after=3")
    Reader(cluster, run).to_end()
    for host in Reader(cluster, run, "output=all").to_end().hosts.values():
        assert host["task"].endswith("-verify") and "content" not in host, host


def test_resumes_on_another_node(cluster, tmp_path):
    run = start(cluster, gated(tmp_path))
    (tmp_path / "a2").touch()
    expected = {"a1": "running", "a2": "succeeded", "a3": "running"}
    first = Reader(cluster, run)
    first.until(lambda: first.states() == expected)

    second = Reader(cluster, run, node="n2", cursor=first.cursor)
    second.until(lambda: second.states() == {"a1": "running", "a3": "running"})
    assert second.hosts["a3"]["task"] == f"{run}-3"
    (tmp_path / "a1").touch()
    (tmp_path / "a3").touch()
    second.api = Api(cluster, "n3")
    assert second.to_end().states() == {"a1": "succeeded", "a3": "succeeded"}
    assert not second.of("plan")


def test_a_stalled_reader_of_a_large_run_misses_no_host(cluster):
    """The events exceed the socket's buffer and the node's queue. The agents do not exist."""
    api, run = Api(cluster, "n1"), new_id("large")
    agents = [f"absent-{i}-{'x' * 30}" for i in range(20000)]
    body = {"id": run, "agents": agents, "spec": {"cmd": "true"}, "no_wait": True}
    reply = api.ask("POST", "/v1/runs", body)
    assert reply.status == 201, reply.body
    Reader(cluster, run, "hosts=false").to_end()
    with api.events(f"/v1/runs/{run}/events", timeout=60) as stalled:
        with api.events(f"/v1/runs/{run}/events", timeout=60) as other:
            assert [name for name, _, _ in other][-1] == "end"
        events = list(stalled)
    hosts = [host["agent"] for name, _, data in events if name == "hosts" for host in data["hosts"]]
    assert hosts == agents and events[-1][0] == "end"
    assert events[-2][1].endswith(".0-19999")


def test_invalid_requests(cluster, tmp_path):
    run = start(cluster, gated(tmp_path))
    reader = Reader(cluster, run)
    reader.until(lambda: reader.hosts)
    index, created = reader.cursor.split("-")
    for query, status in {
        "cursor=x": 400,
        "output=yes": 400,
        "output=all&hosts=false": 400,
        f"cursor={index}-1": 409,  # of another run
        f"cursor={reader.cursor}.0-0": 409,  # that host has no result yet
        f"cursor={reader.cursor}.3-9": 409,
        f"cursor={int(index) + 10**6}-{created}.0-0": 409,  # as after a restore
    }.items():
        assert reader.api.get(reader.path + query).status == status, query
    assert reader.api.get("/v1/runs/none/events").status == 404
    ok(cluster, "run", "cancel", run)
    assert reader.to_end().of("end")[0]["state"] == "cancelled"


def test_a_change_of_roles_ends_the_stream(cluster, tmp_path):
    name = new_id("u")
    ok(cluster, "role", "add", name, "--verb", "run", "--job", "none")
    ok(cluster, "user", "set", name, "--role", "viewer")
    token = ok(cluster, "token", "create", "--user", name)
    run = start(cluster, gated(tmp_path))
    Reader(cluster, run).until(lambda: True)  # n1 now knows the token
    reader = Reader(cluster, run, token=token)

    def refused():
        if len(reader.events) == 1:
            ok(cluster, "user", "set", name, "--role", name)
        return reader.of("refused")

    try:
        reader.until(refused)
        assert reader.of("refused")[0]["status"] in (401, 403, 404) and not reader.of("end")
        assert reader.api.get(reader.path).status == 404
    finally:
        ok(cluster, "run", "cancel", run)
        Reader(cluster, run).to_end()
