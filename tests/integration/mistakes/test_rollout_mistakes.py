"""The warning rules outdated-key and soft-reboot."""

import pytest
from harness import Cluster, new_id
from rollout_fleet import Fleet

RULE = "[outdated-key]"


@pytest.fixture(scope="module", name="cluster")
def shared_cluster():
    with Cluster(nodes=1, agents=4) as cluster:
        yield cluster


@pytest.fixture(name="f")
def fleet(cluster, tmp_path):
    return Fleet(cluster, tmp_path)


def deployer(f, kind):
    """Returns a function that deploys a version with a key, and returns what nodelink printed."""
    name = new_id()
    command = f.note("deploy", "$NODELINK_PARAM_V")
    if kind == "steps":
        for step in ("migrate", "deploy"):
            f.ok("job", "set", f"{name}-{step}", "--on", "a[1-3]", "--param", "v", "--",
                 f.note(step, "$NODELINK_PARAM_V"))
        f.ok("job", "set", name, "--param", "v", "--lock", name, "--step", f"{name}-migrate",
             "--step", f"{name}-deploy")
    elif kind in ("job", "plain job", "task"):
        f.ok("job", "set", name, "--param", "v", *(["--batch", "1"] * (kind == "job")), "--",
             command)
    flags = {"lock": ["--lock", name], "hooks": f.hooks(), "unrelated": ["--batch", "1"],
             "verify": ["--verify", f"true {name}"]}.get(kind)

    def deploy(version, key, *more, hosts="a1" if kind == "task" else "a1,a2", code=0):
        more = [hosts, "--idempotency-key", f"{name}-{key}", *more]
        if flags is None:
            done = f.nl("job", "run", name, *more, f"v={version}")
        else:
            done = f.nl("run", *more, *flags, "--", f.note("deploy", version))
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return deploy


@pytest.mark.parametrize("kind", ["job", "steps", "plain job", "task", "lock", "hooks", "verify"])
def test_a_rollback_with_an_earlier_key_is_refused(f, kind):
    deploy = deployer(f, kind)
    deploy("1", "k1")
    deploy("1", "k1", "--no-warn", "no-shell")  # still the same request
    deploy("1", "same-version")
    deploy("2", "other-host", hosts="a3")
    assert RULE not in deploy("1", "k1", "--strict")

    deploy("2", "k2")
    f.took()
    refused = 125 if kind == "task" else 2
    assert RULE in deploy("1", "k1", code=refused)
    assert RULE in deploy("1", "k1", "-o", "json", code=refused)
    assert RULE not in deploy("1", "k1", "--no-warn", "outdated-key")
    assert RULE in deploy("1", "k1", code=refused), "a replay deploys nothing"
    assert RULE not in deploy("2", "k2", "--strict")
    assert f.took() == []

    deploy("1", "k3")
    assert RULE not in deploy("1", "k1", "--strict")


def test_an_unrelated_run_is_not_reported(f):
    deploy = deployer(f, "unrelated")
    deploy("1", "k1")
    deploy("2", "k2")
    assert RULE not in deploy("1", "k1", "--strict")


def test_http_refuses_it(f):
    lock = new_id()

    def post(version, **spec):
        body = {"id": f"{lock}-v{version}", "selection": "a1", "lock": lock,
                "spec": {"cmd": f"echo {version}", **spec}}
        reply = f.api.ask("POST", "/v1/runs", body)
        f.finished(body["id"])
        return reply

    post(1)
    assert post(1).status == 200
    post(2)
    refused = post(1)
    assert refused.status == 400 and RULE.encode() in refused.body
    assert f"{lock}-v2".encode() in refused.body
    assert post(1, no_warn=["outdated-key"]).status == 200


@pytest.mark.parametrize("command, flags, refused", [
    ("systemctl soft-reboot", ["--reboot"], True),
    ("apt-get upgrade -y && sudo /bin/systemctl --no-block soft-reboot", ["--reboot"], True),
    ("systemctl start soft-reboot.target", ["--reboot-if", "true"], True),
    ("systemctl soft-reboot", ["--verify", "true"], False),
    ("systemctl status soft-reboot.target; systemctl reboot", ["--reboot"], False),
    ("echo systemctl soft-reboot", ["--reboot"], False),
])
def test_a_soft_reboot_is_refused_with_reboot(f, command, flags, refused):
    """Only previews and saves the command, which must never run."""
    for args in (["run", "a1", "--dry-run"], ["job", "set", new_id()]):
        done = f.nl(*args, *flags, "--", command)
        assert ("[soft-reboot]" in done.stderr) == refused, done.stderr
        assert done.returncode == (2 if refused else 0)
