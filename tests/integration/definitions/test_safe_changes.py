"""A change of a definition loses nothing and breaks nothing, unless the caller asks for that."""

import pathlib
from collections.abc import Iterator

import pytest

from definitions import EMPTY, HOURLY, Relay, apply, do, refused, run_now, send, told
from harness import Cluster
from http_client import Api

READS = 'cat "$NODELINK_SECRETS/db"'
SECRET = ["--secret", "db=-"]
EVERY = ["a1", "--every", "1h"]


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as cluster:
        yield cluster


@pytest.fixture
def c(node: Cluster) -> Iterator[Cluster]:
    yield node
    apply(node, EMPTY, "--prune")


def test_a_job_keeps_the_secrets_of_an_unchanged_command(c: Cluster) -> None:
    save, api = ["job", "set", "j", "--on", "a1", "--verify", READS], Api(c, "n1")
    job = {"name": "j", "selection": "a1", "cmd": READS, "verify": {"cmd": READS}}
    do(c, *save, *SECRET, "--", READS, input="value")
    assert apply(c, {"jobs": [job]}) == []
    assert apply(c, {"jobs": [job | {"about": "yaml"}]}) == ["update job j"]
    assert api.ask("PUT", "/v1/jobs/j", job).status == 200
    do(c, *save, "--timeout", "1h", "--", READS)
    assert "[lost-secrets]" in told(c, *save, "--", "id", code=1)
    assert "[lost-secrets]" in refused(c, {"jobs": [job | {"cmd": "id"}]})
    assert b"[lost-secrets]" in api.ask("PUT", "/v1/jobs/j", job | {"env": ["A=1"]}).body
    assert "value" in do(c, "job", "run", "j")
    do(c, "job", "edit", "j", "--unset", "secrets")
    assert "names" not in do(c, "export")


def test_a_schedule_keeps_the_secrets_of_an_unchanged_command(c: Cluster) -> None:
    schedule = HOURLY | {"selection": "a1", "spec": {"cmd": READS}, "verify": {"cmd": READS}}
    flags = ["s", *EVERY, "--verify", READS]
    for value in "old", "value":
        do(c, "schedule", "add", *flags, *SECRET, "--", READS, input=value)
    assert apply(c, {"schedules": [schedule]}) == []
    assert apply(c, {"schedules": [schedule | {"missed": "skip"}]}) == ["update schedule s"]
    assert Api(c, "n1").ask("PUT", "/v1/schedules/s", schedule).status == 200
    do(c, "schedule", "set", *flags, "--timeout", "1h", "--", READS)
    assert do(c, "export").count("names") == 2
    do(c, "job", "set", "j", "--", "true")
    assert "[lost-secrets]" in told(c, "schedule", "set", *flags, "--", "id", code=1)
    assert "[lost-secrets]" in told(c, "schedule", "set", "s", *EVERY, "--job", "j", code=1)
    assert run_now(c, "s") == "value"
    do(c, "schedule", "set", *flags, "--no-warn", "lost-secrets", "--", READS)
    assert "names" not in do(c, "export")


def test_add_does_not_replace(c: Cluster) -> None:
    for kind, same, other in [("user", ["--role", "viewer"], ["--role", "admin"]),
                              ("schedule", [*EVERY, "--", "true"], [*EVERY, "--", "id"])]:
        do(c, kind, "add", "x", *same)
        before = do(c, "export")
        assert "unchanged" in told(c, kind, "add", "x", *same)
        assert f"nodelink {kind} set" in told(c, kind, "add", "x", *other, code=1)
        assert do(c, "export") == before
        assert "Changed" in told(c, kind, "set", "x", *other)
    finished = {"name": "once", "at_ms": 1000, "selection": "a1", "spec": {"cmd": "true"}}
    apply(c, {"schedules": [finished]})
    do(c, "schedule", "add", "once", "a1", "--at", "1h", "--", "id")


def test_a_job_or_group_that_is_in_use_stays(c: Cluster) -> None:
    apply(c, {"groups": [{"name": "g", "selection": "a1"}], "jobs": [{"name": "j", "cmd": "true"}],
              "schedules": [HOURLY | {"selection": "@g", "spec": {"job": "j"}}]})
    for kind, name in ("group", "g"), ("job", "j"):
        assert "[broken-dependent]" in told(c, kind, "remove", name, code=1)
        assert Api(c, "n1").ask("DELETE", f"/v1/{kind}s/{name}").status == 400
    assert "schedule s" in told(c, "job", "remove", "j", "--no-warn", "broken-dependent")
    do(c, "schedule", "edit", "s", "--every", "2h", "--unset", "spec", "--", "true")
    do(c, "schedule", "edit", "s", "--when", "join")
    assert "[broken-dependent]" in told(c, "group", "set", "g", "role=none-yet")


@pytest.mark.parametrize("name, text, code", [
    ("more.yaml.off", "groups: [{name: g, selection: a1}]", 2),
    ("generated.yaml", "", 2),
    ("main.yaml~", "groups: [{name: g, selection: a1}]", 0),
    ("more.yaml", "# groups: [{name: g, selection: a1}]", 0),
    (".gitlab-ci.yml", "stages: [deploy]", 0),
])
def test_prune_with_a_skipped_file(c: Cluster, tmp_path: pathlib.Path, name: str, text: str,
                                   code: int) -> None:
    do(c, "group", "set", "g", "a1")
    (tmp_path / "main.yaml").write_text("groups: []")
    (tmp_path / name).write_text(text)
    assert "[skipped-file]" in told(c, "apply", "-f", tmp_path, "--prune", code=code)


@pytest.mark.parametrize("applies, code", [(3, 0), (1000, 1)])
def test_an_export_shows_one_configuration(c: Cluster, applies: int, code: int) -> None:
    def deploy(name: str) -> None:
        apply(c, {"groups": [{"name": name, "selection": "a1"}],
                  "schedules": [HOURLY | {"selection": f"@{name}"}]}, "--prune")

    def interfere(method: str, _: bytes) -> None:
        # Each reading sees the group blue and the schedule of green.
        if method in ("ListGroups", "ListSchedules") and next(count) < applies:
            deploy("blue" if method == "ListGroups" else "green")

    count = iter(range(1000))
    with Relay(c, interfere) as flags:
        done = c.nl("export", *flags)
    assert done.returncode == code and "green" not in done.stdout, done
    assert ("@blue" in done.stdout) == (code == 0)


def test_an_imported_crontab_is_accepted(c: Cluster) -> None:
    crontab = ('EMPTY=""\n@yearly find /nonexistent//cache -delete\n'
               '@yearly /bin/echo $(date "+\\\\\\%F")\n@yearly mytool report\n')
    flags = ["schedule", "import", "-", "a1", "--as", "root", "--timezone", "UTC"]
    done = send(c, do(c, *flags, input=crontab))
    assert done.returncode == 0, done.stderr
    for line in "postgres pg_dump shop", "deploy cd /srv && ./sync", "backup /usr/bin/dump":
        assert "use --system" in told(c, *flags, input=f"@yearly {line}\n", code=1)
    for line in "php /srv/cron.php", "mytool --all", "mytool >/dev/null", "certbot renew":
        do(c, *flags, input=f"@yearly {line}\n")
