"""An excluded name that no agent has is refused wherever a selector is given."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from harness import DISTANT_CRON, Cluster, stubs
from http_client import Api
from people import People

RULE = "unknown-exclusion"
TYPO = "a*,!a-2"
SUGGESTION = f"if you meant a2, write '!a2' [{RULE}]"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as made:
        ok(made, "agent", "label", "a1", "team=blue")
        ok(made, "group", "set", "front", "a1")
        yield made


def ok(cluster: Cluster, *args: Any, **options: Any) -> subprocess.CompletedProcess:
    result = cluster.nl(*args, **options)
    assert result.returncode == 0, result.stderr
    return result


def enroll(cluster: Cluster, name: str) -> None:
    control, channel = cluster.stub("n1")
    with channel:
        control.CreateAgentToken(stubs()["control"].CreateAgentTokenRequest(agent_id=name))


def saving(kind: str, name: str, selector: str, *flags: str) -> list[str]:
    return {"group": ["group", "set", name, selector, *flags],
            "job": ["job", "set", name, "--on", selector, *flags, "--", "true"],
            "schedule": ["schedule", "set", name, selector, "--cron", DISTANT_CRON, *flags,
                         "--", "true"]}[kind]


def definition(kind: str, name: str, selector: str) -> dict[str, Any]:
    more = {"group": {}, "job": {"cmd": "true"},
            "schedule": {"cron": DISTANT_CRON, "spec": {"cmd": "true"}}}[kind]
    return {"name": name, "selection": selector, **more}


@pytest.mark.parametrize("kind", ["group", "job", "schedule"])
def test_flags(cluster: Cluster, kind: str) -> None:
    refused = cluster.nl(*saving(kind, "typo", TYPO))
    assert refused.returncode != 0 and SUGGESTION in refused.stderr, refused.stderr
    assert cluster.nl(kind, "show", "typo").returncode != 0
    # The name of a deleted host may stay, but no new one may hide behind it.
    enroll(cluster, "gone")
    ok(cluster, *saving(kind, "typo", "a*,!gone"))
    ok(cluster, "agent", "delete", "gone")
    shown = json.loads(ok(cluster, kind, "edit", "typo", "--on", "*,!gone", "-o", "json").stdout)
    assert [w["rule"] for w in shown["warnings"]] == [RULE]
    refused = cluster.nl(kind, "edit", "typo", "--on", "*,!gone,!b1")
    assert refused.returncode != 0 and "no agent is called b1" in refused.stderr
    silenced = saving(kind, "meant", TYPO, "--strict", "--no-warn", RULE)
    assert RULE not in ok(cluster, *silenced).stderr


@pytest.mark.parametrize("kind", ["group", "job", "schedule"])
def test_files_and_http(cluster: Cluster, kind: str) -> None:
    text = json.dumps({f"{kind}s": [definition(kind, "filed", TYPO)]})
    refused = cluster.nl("apply", "-f", "-", input=text)
    assert refused.returncode == 2 and refused.stderr.count(SUGGESTION) == 1, refused.stderr
    api, path, body = Api(cluster, "n1"), f"/v1/{kind}s/put", definition(kind, "put", TYPO)
    reply = api.ask("PUT", path, body)
    assert reply.status == 400 and SUGGESTION in reply.body.decode()
    body.get("spec", body)["no_warn"] = [RULE]
    reply = api.ask("PUT", path, body)
    assert reply.status == 200 and "warnings" not in reply.json()


@pytest.mark.parametrize("selector", [
    "a*,!a2", "a*,!x*", "*,!team=red", "*,!@front", "a[1-3],!a3", "role=not-joined,!web-7"])
def test_correct_selectors_are_silent(cluster: Cluster, selector: str) -> None:
    assert "warning" not in ok(cluster, *saving("job", "fine", selector, "--strict")).stderr
    text = json.dumps({"jobs": [definition("job", "fine-filed", selector)]})
    assert RULE not in ok(cluster, "apply", "--strict", "-f", "-", input=text).stderr


def test_suggestions(cluster: Cluster) -> None:
    for name, fix in ("front", "'!@front'"), ("blue", "'!team=blue'"), ("zzz", "correct or remove"):
        assert fix in cluster.nl(*saving("group", "guess", f"*,!{name}")).stderr


def test_a_group_of_the_same_file(cluster: Cluster) -> None:
    text = json.dumps({"groups": [definition("group", "fresh", "a*")],
                       "jobs": [definition("job", "on-fresh", "@fresh,!a-2")]})
    assert SUGGESTION in cluster.nl("apply", "--dry-run", "-f", "-", input=text).stderr


def test_runs(cluster: Cluster) -> None:
    refused = cluster.nl("run", TYPO, "--", "true")
    assert refused.returncode == 126 and RULE in refused.stderr and "mean a2?" in refused.stderr
    assert ok(cluster, "run", TYPO, "--no-warn", RULE, "--dry-run").stdout.split() == ["a1", "a2"]
    assert cluster.nl("run", "a1,a-2", "--no-warn", RULE, "--dry-run").returncode == 126
    api, body = Api(cluster, "n1"), {"selection": TYPO, "spec": {"cmd": "true"}}
    reply = api.ask("POST", "/v1/runs", body)
    assert reply.status == 400 and SUGGESTION in reply.body.decode()
    body = {"selection": TYPO, "spec": {"cmd": "true", "no_warn": [RULE]}}
    assert api.ask("POST", "/v1/runs", body).status < 300
    ok(cluster, *saving("job", "later", TYPO, "--no-warn", RULE))
    ok(cluster, "job", "run", "later")
    body = {"selection": TYPO, "spec": {"job": "later"}}
    assert api.ask("POST", "/v1/runs", body).status < 300
    ok(cluster, *saving("job", "plain", "a*"))
    ok(cluster, "job", "run", "plain", TYPO, "--no-warn", RULE)


@pytest.mark.parametrize("selector, hosts", [
    ("!old", "a1 a2"), ("!ol*", "a1 a2"), ("!@legacy", "a1"), ("@web,!old", "a1"),
    ("@web,!@legacy", "a1"), ("a*,!old", "a1 a2"), ("@web", None), ("a*,!olt", None)])
def test_an_inventory_host_without_an_agent(cluster: Cluster, selector: str,
                                            hosts: str | None) -> None:
    result = cluster.nl("run", "--hosts-from", "-", selector, "--dry-run",
                        input="[web]\na1\nold\n[legacy]\na2\nold\n")
    expected = (126, []) if hosts is None else (0, hosts.split())
    assert (result.returncode, result.stdout.split()) == expected, result.stderr


def test_definitions_outlive_an_excluded_host(cluster: Cluster) -> None:
    enroll(cluster, "leaving")
    for kind in "group", "schedule":
        assert RULE not in ok(cluster, *saving(kind, "stays", "*,!leaving", "--strict")).stderr
    ok(cluster, "agent", "delete", "leaving")
    assert RULE not in ok(cluster, "run", "@stays", "--strict", "--", "true").stderr
    ok(cluster, "run", "follow", ok(cluster, "schedule", "run-now", "stays").stdout.strip())
    assert RULE in ok(cluster, "schedule", "edit", "stays", "--cron", "@yearly", "--strict").stderr


def test_a_hidden_host_is_like_an_unknown_one(cluster: Cluster) -> None:
    people = People(cluster)
    people.do("role", "add", "blue", "--verb", "run", "--verb", "view", "--label", "team=blue")
    api = Api(cluster, "n1", people.user("bea", "blue"))

    def warning(name: str) -> str:
        body = definition("schedule", "hers", f"*,!{name}")
        reply = api.ask("PUT", "/v1/schedules/hers?dry-run=true", body)
        assert reply.status == 400 and RULE in reply.body.decode(), reply.body
        return json.dumps(reply.json()["error"]["message"])

    assert warning("a2").replace("a2", "a9") == warning("a9")
    assert "a2" not in warning("a-2")
