"""A backup that a released version wrote can be restored with the programs of this build."""

import json
import re
import shutil

import pytest

import released
from harness import BIN
from released import call


def restore_all_nodes(top):
    flags = []
    for node in ("n1", "n2", "n3"):
        shutil.rmtree(top / node / "data")
        config = top / node / "nodelinkd.conf"
        r = call(BIN / "nodelinkd", "restore", top / "released.backup", "--config", config, *flags)
        assert r.returncode == 0, r.stdout + r.stderr
        flags = flags or re.search(r"--incarnation \w+", r.stdout + r.stderr)[0].split()


@pytest.fixture(scope="module", params=list(filter(released.has_backup, released.releases())))
def release(request):
    return request.param


@pytest.fixture(scope="module")
def env(release, tmp_path_factory):
    where = tmp_path_factory.mktemp("restored")
    with released.running(release, where, prepare=restore_all_nodes) as env:
        yield env


def shell(env, command, code=0):
    r = call("sh", "-c", command, env=env)
    assert r.returncode == code, f"{command}: {r.stdout}{r.stderr}"
    return r.stdout


def show(env, command):
    return json.loads(shell(env, f"nodelink {command} -o json"))


def test_tasks_are_restored(release, env):
    for old in released.read(release, "tasks.json"):
        now = show(env, f"task show {old['id']}")
        assert {k: now.get(k) for k in old} == old
    shell(env, "nodelink run a1 --task-id released-ok -- echo other", code=125)


@pytest.mark.parametrize("kind, names", [
    ("user", {"ann", "bob", "cid", "late"}),
    ("role", {"front-ops", "greeter"}),
    ("group", {"front", "late"}),
    ("job", {"greet"}),
    ("schedule", {"yearly", "sealed", "paused"}),
])
def test_named_objects_are_restored(env, kind, names):
    assert names <= {item.get(kind, item.get("name")) for item in show(env, f"{kind} list")}


def test_runs_are_restored(env):
    assert show(env, "run show $(cat $NODELINK_RELEASED/ended.run)")["state"] == "completed"
    paused = show(env, "run show $(cat $NODELINK_RELEASED/paused.run)")
    assert paused["state"] == "paused"
    assert [host["state"] for host in paused["hosts"]] == ["succeeded", "waiting"]


def test_tokens_keep_their_permissions(env):
    as_user = "nodelink --token-file $NODELINK_RELEASED/{}.token ".format
    assert shell(env, as_user("ann") + "run a1 -- echo allowed") == "allowed\n"
    shell(env, as_user("ann") + "run a2 -- echo refused", code=125)
    shell(env, as_user("revoked") + "agent list", code=1)
    assert shell(env, as_user("cid") + "job run greet a1 how=bye --no-prefix") == "bye world\n"


def test_agents_work_and_replicas_agree(env):
    assert shell(env, "nodelink run --all --no-prefix -- echo new") == "new\nnew\n"
    shell(env, "nodelink cluster verify")
