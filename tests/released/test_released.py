"""Programs written against a release work with this build, and its stored data can be opened."""

import json
import re

import pytest

import lists
import released
import versions
from harness import BIN, ROOT
from released import HERE, call

RELEASES = released.releases()

# Maps (release, command) to the reason why its result has changed. Fixing a wrong result does not
# break compatibility, and each such command has its own test for the correct result.
CORRECTED = {}


@pytest.fixture(scope="module", params=RELEASES)
def release(request):
    return request.param


@pytest.fixture(scope="module")
def env(release, tmp_path_factory):
    with released.running(release, tmp_path_factory.mktemp("released")) as env:
        yield env


def flags(*command):
    return set(re.findall(r"(?<![\w-])--([a-z][a-z0-9-]*)", call(*command, "--help").stdout))


def test_what_is_gone_is_seen():
    then = {"id": None, "agents": [{"id": None, "state": None}]}
    more = {"id": 1, "agents": [{"id": 2, "state": 3, "new": 4}], "new": 5}
    assert released.lacks(then, more) == []
    assert released.lacks(then, {"agents": [{"state": 3}]}) == ["id", "agents.id"]
    proto = "message A { oneof b { string c = 1; } enum D { E = 0; } }"
    assert released.fields(proto) == {("A", "c"): (1, "string"), ("A.D", "E"): (0, "value")}


def test_ci_upgrades_from_the_last_two_releases():
    cases = [f"test_rolling_upgrade_under_load[{commit}]" for commit in RELEASES]
    tiers = dict(zip(RELEASES, lists.tiers_of("released_upgrade", cases)))
    in_ci = {commit for commit, tier in tiers.items() if tier == "ci"}
    assert in_ci == set(list(versions.COMMITS.values())[:2])


def test_commands_and_settings(release):
    known, gone = released.read(release, "interface.json"), []
    for command, names in known["commands"].items():
        have = flags(BIN / "nodelink", *command.split())
        gone += [f"nodelink {command} {n}" for n in names if n.removeprefix("--") not in have]
    for program, names in known["settings"].items():
        have = flags(BIN / program)
        gone += [f"{program}: {n}" for n in names if n not in have]
    assert known["commands"] and known["settings"] and not gone


def test_messages(release):
    now = {}
    for file in (ROOT / "proto/nodelink/v1").glob("*.proto"):
        now |= released.fields(file.read_text())
    for file in (HERE / release / "proto").glob("*.proto"):
        then = released.fields(file.read_text())
        assert then and {k: now.get(k) for k in then} == then, file.name


def test_tasks_are_there(release, env):
    for old in released.read(release, "tasks.json"):
        reply = call("nodelink", "task", "show", old["id"], "-o", "json", env=env)
        assert reply.returncode == 0, reply.stderr
        now = json.loads(reply.stdout)
        assert {k: now.get(k) for k in old} == old
    assert call("nodelink", "logs", "released-ok", env=env).stdout == "out\n"


def test_ids_are_remembered_and_agents_work(env):
    def run(*words):
        return call("nodelink", "run", *words, env=env)

    again = run("a1", "--task-id", "released-ok", "--", "echo out; echo err >&2")
    assert (again.returncode, again.stdout) == (0, "out\n")
    assert run("a1", "--task-id", "released-ok", "--", "echo other").returncode == 125
    new = run("--label", "role=web", "--", "echo new")
    assert (new.returncode, new.stdout.count("new")) == (0, 2), new.stderr
    assert call("nodelink", "cluster", "verify", env=env).returncode == 0


def test_commands_answer_as_they_did(release, env):
    differences = {}
    for command, then in released.read(release, "behaviour.json").items():
        now = released.answer(command, env)
        same = now["exit"] == then["exit"] and now.get("stdout") == then.get("stdout")
        if "json" in then:
            same = now["exit"] == then["exit"] and "json" in now
            same = same and not released.lacks(then["json"], now["json"])
        if not same and (release, command) not in CORRECTED:
            differences[command] = (then, now)
    assert not differences


def test_routes(release, env):
    spec = json.loads(call("curl", "-sf", f"{env['NODELINK_HTTP']}/v1/openapi.json").stdout)
    for path, methods in released.read(release, "interface.json")["routes"].items():
        for method, names in methods.items():
            now = spec["paths"][path][method].get("parameters", [])
            have = {p.get("name") or p["$ref"].rsplit("/", 1)[-1] for p in now}
            assert set(names) <= have, f"{method} {path}"
