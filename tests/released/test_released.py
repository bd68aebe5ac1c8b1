"""The stored data of every release opens whole, and programs that were written against the last
release work with this build."""

import json
import re

import pytest

import breaks
import lists
import released
from harness import BIN, ROOT
from released import HERE, call
from versions import LAST, LAST_COMMIT

RELEASES = released.releases()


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


def test_ci_builds_only_two_releases():
    cases = [f"test_nodes_are_stopped_and_upgraded[{commit}]" for commit in RELEASES]
    tiers = dict(zip(RELEASES, lists.tiers_of("released_upgrade", cases)))
    in_ci = {commit for commit, tier in tiers.items() if tier == "ci"}
    assert LAST_COMMIT in in_ci and len(in_ci) == 2


def test_each_break_is_in_the_changelog():
    unreleased = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {LAST}\n")[0]
    text = " ".join(unreleased.replace("`", "").split())
    assert [item.place for item in breaks.read() if item.entry not in text] == []


def test_a_break_excuses_only_its_own_difference(tmp_path):
    path = tmp_path / "breaks.txt"
    path.write_text("# a comment\n\nnodelink run: no --old # a\nnodelink run * => * # b\n"
                    "integration_copy/test_c # c\n")
    assert [(item.kind, item.entry) for item in breaks.read(path=path)] == list(
        zip(breaks.Kind, "abc"))
    gone = ["nodelink run: no --old any more", "nodelink run: no --other any more"]
    assert breaks.unexcused(gone, path) == gone[1:]


@pytest.mark.parametrize("line", ["nodelink run: no --old", "nodelink run: no --old # ", "n # a"])
def test_a_break_needs_a_difference_and_an_entry(line, tmp_path):
    (tmp_path / "breaks.txt").write_text(line)
    with pytest.raises(ValueError, match="breaks.txt:1"):
        breaks.read(path=tmp_path / "breaks.txt")


def test_commands_and_settings():
    known, gone = released.read(LAST_COMMIT, "interface.json"), []
    for command, names in known["commands"].items():
        have = flags(BIN / "nodelink", *command.split())
        gone += [f"nodelink {command}: no {name} any more" for name in names
                 if name.removeprefix("--") not in have]
    for program, names in known["settings"].items():
        have = flags(BIN / program)
        gone += [f"{program}: no setting {name} any more" for name in names if name not in have]
    assert known["commands"] and known["settings"] and not breaks.unexcused(gone)


def test_messages():
    now, changed = {}, []
    for file in (ROOT / "proto/nodelink/v1").glob("*.proto"):
        now |= released.fields(file.read_text())
    files = list((HERE / LAST_COMMIT / "proto").glob("*.proto"))
    for file in files:
        then = released.fields(file.read_text())
        assert then, file.name
        changed += [f"{file.name}: {'.'.join(key)} was {value}, is {now.get(key)}"
                    for key, value in then.items() if now.get(key) != value]
    assert files and not breaks.unexcused(changed)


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


def differences_of(command, then, now):
    if now["exit"] != then["exit"]:
        yield f"{command}: exit code was {then['exit']}, is {now['exit']}"
    if "json" not in then:
        if now.get("stdout") != then["stdout"]:
            yield f"{command}: printed {then['stdout']!r}, now {now.get('stdout')!r}"
    elif "json" not in now or released.lacks(then["json"], now["json"]):
        yield f"{command}: JSON without {released.lacks(then['json'], now.get('json'))}"


def test_commands_answer_as_they_did(release, env):
    differences = []
    for command, then in released.read(release, "behaviour.json").items():
        differences += differences_of(command, then, released.answer(command, env))
    assert not breaks.unexcused(differences)


@pytest.mark.parametrize("release", [LAST_COMMIT], indirect=True)
def test_routes(release, env):
    spec = json.loads(call("curl", "-sf", f"{env['NODELINK_HTTP']}/v1/openapi.json").stdout)
    gone = []
    for path, methods in released.read(release, "interface.json")["routes"].items():
        for method, names in methods.items():
            now = spec["paths"].get(path, {}).get(method)
            if now is None:
                gone.append(f"HTTP: no {method} {path} any more")
                continue
            have = {p.get("name") or p["$ref"].rsplit("/", 1)[-1]
                    for p in now.get("parameters", [])}
            gone += [f"HTTP: {method} {path} without {name}" for name in names if name not in have]
    assert not breaks.unexcused(gone)
