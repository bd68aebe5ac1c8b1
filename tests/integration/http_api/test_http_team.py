"""What the web UI needs to set up a team: hosts, labels, invitations, YAML, and who did what."""

import pathlib
import shlex
import subprocess
import typing
from collections.abc import Iterator

import pytest

from harness import BIN, Cluster, wait_for
from http_client import Api, Description


@pytest.fixture(scope="module")
def team() -> Iterator[Cluster]:
    with Cluster(nodes=3, agents=3, sets=["snapshot-threshold=16"]) as cluster:
        cluster.wait_healthy()
        yield cluster


def ask(api: Api, method: str, path: str, body: object = None, status: int = 200) -> typing.Any:
    reply = api.ask(method, path, body)
    assert reply.status == status, reply.body
    Description.of(api).check_reply(method, path, reply)
    return reply.json()


def user(cluster: Cluster, name: str, role: str) -> Api:
    cluster.json("user", "add", name, "--role", role)
    return Api(cluster, "n2", token=cluster.json("token", "create", "--user", name)["token"])


def audit(api: Api, query: str) -> typing.Any:
    return ask(api, "GET", f"/v1/audit?merge=true&{query}")["lines"]


def test_the_join_command_adds_a_host(team: Cluster, tmp_path: pathlib.Path) -> None:
    api = user(team, "ada", "admin")
    created = ask(api, "POST", "/v1/join-tokens", {"labels": {"role": "db"}, "uses": 2})
    program, *words = shlex.split(created["command"])
    assert sorted(words[1].split(",")) == sorted(team.addr(name) for name in team.names())
    subprocess.run([BIN / program, *words, "--name", "db-1", "--dir", tmp_path / "etc",
                    "--state-dir", tmp_path / "state", "--no-start"], check=True, timeout=60)
    assert ask(api, "GET", "/v1/agents/db-1")["agent"]["labels"] == {"role": "db"}
    (line,) = wait_for("the audit entry", lambda: audit(api, "user=ada&reads=false"))
    assert (line["event"], line["args"]["uses"]) == ("join_token_create", 2)
    assert created["token"].split("_")[2] not in str(line)
    team.json("agent", "delete", "db-1")


def test_labels_are_set_and_removed(team: Cluster) -> None:
    api = Api(team, "n3")
    ask(api, "POST", "/v1/agents/a1/labels", {"labels": {"rack": "7", "zone": "a b,c=d"}})
    ask(api, "POST", "/v1/agents/a1/labels", {"remove": ["rack"]})
    assert ask(api, "GET", "/v1/agents/a1")["agent"]["labels"] == {"zone": "a b,c=d"}
    ask(api, "POST", "/v1/agents/nobody/labels", {"remove": ["rack"]}, 404)


def test_an_invitation_signs_in(team: Cluster) -> None:
    body = {"user": "ivy", "roles": ["viewer"]}
    created = ask(Api(team, "n1"), "POST", "/v1/invitations", body)
    assert created["result"] == "created"
    assert created["link"] == f"{team.node('n1')['url']}/#/login?invite={created['code']}"
    login = {"code": created["code"], "secret": "a" * 26}
    assert ask(Api(team, "n2", token=""), "POST", "/v1/login/invitation", login)["user"] == "ivy"


@pytest.mark.parametrize("path, body", [
    ("/v1/join-tokens", {"use": 1}),
    ("/v1/join-tokens", {"uses": -1}),
    ("/v1/join-tokens", {"uses": 100001}),
    ("/v1/join-tokens", []),
    ("/v1/join-tokens?dry-run=true", {}),
    ("/v1/agents/a1/labels", {"agent_id": "a2"}),
    ("/v1/agents/a1/labels", {"labels": {"a b": "c"}}),
    ("/v1/invitations", {"user": "a b", "roles": ["viewer"]}),
    ("/v1/invitations", {"user": "x", "roles": "viewer"}),
    ("/v1/jobs/x?yaml=perhaps", {"cmd": "true"}),
])
def test_wrong_requests_are_refused(team: Cluster, path: str, body: object) -> None:
    assert Api(team, "n1").ask("PUT" if "jobs" in path else "POST", path, body).status == 400


@pytest.mark.parametrize("path, body", [
    ("/v1/jobs/yaml", {"cmd": "echo 'no'\necho: #", "about": "no", "batches": [1, "50%"]}),
    ("/v1/schedules/yaml", {"cron": "0 0 29 2 *", "selection": "*", "spec": {"argv": ["010"]}}),
])
def test_yaml_is_the_same_definition(team: Cluster, path: str, body: object) -> None:
    api = Api(team, "n1")
    assert "yaml" not in ask(api, "PUT", f"{path}?dry-run=true&yaml=false", body)
    text = ask(api, "PUT", f"{path}?dry-run=true&yaml=true", body)["yaml"]
    assert team.nl("apply", "-f", "-", input=text).returncode == 0
    assert ask(api, "PUT", f"{path}?dry-run=true", body)["result"] == "unchanged"
    ask(api, "DELETE", path)


def test_the_audit_filter_finds_the_names_that_are_shown(team: Cluster) -> None:
    api = Api(team, "n1")
    ask(user(team, "otto", "operator"), "POST", "/v1/runs?dry-run=true",
        {"selection": "a1", "spec": {"cmd": "true"}})
    wait_for("the preview's entry", lambda: audit(api, "user=otto"))
    assert audit(api, "user=otto&reads=false") == []
    lines = team.json("audit", "--user", "(admin-token)")
    assert any("otto" in line.get("command", "") for line in lines)
    assert all(line["user"] == "" and "actor" not in line for line in lines)


def test_a_run_remembers_who_changed_it(team: Cluster) -> None:
    admin, bob, eve = Api(team, "n1"), user(team, "bob", "operator"), user(team, "eve", "viewer")
    body = {"id": "who", "selection": "a*", "batches": [1, 2], "ask": True,
            "spec": {"cmd": '[ "$NODELINK_AGENT_ID" = a1 ] || sleep 600'}}
    ask(admin, "POST", "/v1/runs", body, 201)

    def run(api: Api = eve) -> typing.Any:
        return ask(api, "GET", "/v1/runs/who")

    wait_for("the end of the first batch", lambda: run()["awaits_approval"])
    assert "actions" not in run()
    ask(eve, "POST", "/v1/runs/who/resume", status=403)
    for api, verb in ((bob, "resume"), (admin, "pause"), (bob, "pause"), (admin, "resume")):
        ask(api, "POST", f"/v1/runs/who/{verb}")  # the second pause changes nothing
    assert [(a["action"], a["user"], a.get("batch")) for a in run()["actions"]] == [
        ("approved", "bob", 2), ("paused", "", None), ("resumed", "", None)]
    assert "by bob (batch 2)" in team.nl("run", "show", "who").stdout

    for verb in ["pause", "resume"] * 20 + ["cancel"]:
        ask(bob, "POST", f"/v1/runs/who/{verb}")
    final = wait_for("the end of the run", lambda: run()["finished_ms"] and run())
    assert (len(final["actions"]), final["actions_omitted"]) == (32, 12)
    assert final["actions"][-1]["action"] == "cancelled"
    assert "actions" not in ask(eve, "GET", "/v1/runs")["runs"][0]
    team.kill("n3")
    team.start("n3")  # it loads a snapshot
    team.wait_healthy()
    assert run(Api(team, "n3"))["actions"] == final["actions"]
    team.verify()
