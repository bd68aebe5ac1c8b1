"""A job or schedule takes the scripts that `run` takes."""

import json
from collections.abc import Iterator

import pytest

from harness import DISTANT_CRON, DISTANT_MONTH, Cluster, wait_for
from http_client import Api

SIZE = 120 << 10


def script(start: str) -> str:
    """Quotes are the worst case, because a quoted command line needs four bytes for each."""
    end = "\necho finished\n"
    return start + "# " + "'" * (SIZE - len(start) - len(end) - 2) + end


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as started:
        yield started


def ok(cluster: Cluster, *args: str, input: str | None = None) -> str:
    done = cluster.nl(*args, input=input)
    assert done.returncode == 0, done.stderr[:2000]
    return done.stdout.strip()


@pytest.mark.parametrize("text", [script(""), script("#!/bin/bash\n")], ids=["sh", "bash"])
def test_every_front_end_saves_the_largest_script(cluster: Cluster, text: str) -> None:
    job = {"selection": "a1,a2", "script": text}
    schedule = {"selection": "a1", "cron": DISTANT_CRON, "spec": {"script": text}}
    assert "finished" in ok(cluster, "run", "a1", "-", input=text)
    ok(cluster, "job", "set", "flags", "--on", "a1,a2", "--", "-", input=text)
    ok(cluster, "schedule", "set", "flags", "a1", "--cron", DISTANT_CRON, "--", "-", input=text)
    ok(cluster, "apply", "-f", "-", input=json.dumps(
        {"jobs": [job | {"name": "file"}], "schedules": [schedule | {"name": "file"}]}))
    for path, body in ("/v1/jobs/http", job), ("/v1/schedules/http", schedule):
        assert Api(cluster, "n1").ask("PUT", path, body).status < 300
    ok(cluster, "job", "set", "steps", "--step", "flags", "--step", "file")
    ok(cluster, "schedule", "add", "job", "a1", "--cron", DISTANT_CRON, "--job", "http")
    for name in "flags", "file", "http", "steps":
        assert "finished" in ok(cluster, "job", "run", name)
    assert "finished" in ok(cluster, "job", "run", "flags", "a1")
    for name in "flags", "file", "http", "job":
        assert "finished" in ok(cluster, "run", "follow", ok(cluster, "schedule", "run-now", name))
    ok(cluster, "apply", "-f", "-", input=ok(cluster, "export"))


def test_the_largest_script_takes_parameters(cluster: Cluster) -> None:
    text = script('#!/bin/bash\necho "got $NODELINK_PARAM_V"\n')
    ok(cluster, "job", "set", "p", "--on", "a1", "--param", "v", "--", "-", input=text)
    ok(cluster, "job", "edit", "p", "--timeout", "1h")
    ok(cluster, "apply", "-f", "-", input=ok(cluster, "export"))
    assert "got 7" in ok(cluster, "job", "run", "p", "v=7")
    wait_for("the audit entry", lambda: "NODELINK_PARAM_V" in ok(cluster, "audit"))


def test_steps_must_fit_into_one_run(cluster: Cluster) -> None:
    ok(cluster, "job", "set", "big", "--on", "a1", "--", "-", input=script("#!/bin/bash\n"))
    done = cluster.nl("job", "set", "many", *["--step", "big"] * 20)
    assert done.returncode != 0 and "exceed the 2 MiB of one run" in done.stderr


@pytest.mark.parametrize("line,error", [
    ("echo {v}", "{v} is not replaced"),
    ("echo $NODELINK_PARAM_DIR", "no such parameter"),
    ('v=$NODELINK_PARAM_V; echo ${v} "${NODELINK_PARAM_DIR:-/tmp}"', None)])
def test_the_parameters_of_an_uploaded_script_are_checked(cluster: Cluster, line: str,
                                                          error: str | None) -> None:
    text = f"#!/bin/bash\n{line}\n" + ": one line of a long script\n" * 5000
    ok(cluster, "job", "set", "large", "--on", "a1", "--choice", "v=1,2", "--", "echo", "{v}")
    for args in ["set", "large", "--on", "a1", "--choice", "v=1,2"], ["edit", "large"]:
        done = cluster.nl("job", *args, "--", "-", input=text)
        assert done.returncode == (2 if error else 0) and (error or "") in done.stderr, done.stderr
    if error is None:
        assert "2 /tmp" in ok(cluster, "job", "run", "large", "v=2")
        task = ok(cluster, "job", "run", "large", "a1", "v=1", "--detach")
        ok(cluster, "logs", "-f", task)
        assert "use nodelink job run" in cluster.nl("task", "rerun", task).stderr


def test_a_job_keeps_and_shares_an_uploaded_script(cluster: Cluster) -> None:
    text = '#!/bin/bash\necho "got $1"\n' + ": one line of a long script\n" * 20000
    ok(cluster, "job", "set", "up", "--on", "a1,a2", "--param", "v=1", "--", "-", "{v}", input=text)
    ok(cluster, "job", "set", "last", "--on", "a1", "--", "true")
    ok(cluster, "job", "set", "outer", "--param", "v=2", "--step", "up", "--step", "last")
    ok(cluster, "job", "edit", "up", "--timeout", "1h")
    ok(cluster, "apply", "-f", "-", input=ok(cluster, "export").replace("3600000", "7200000"))
    ok(cluster, "schedule", "add", "up", "a1", "--cron", DISTANT_CRON, "--job", "up")
    ok(cluster, "schedule", "edit", "up", "--cron", f"0 0 2 {DISTANT_MONTH} *")
    assert "got 1" in ok(cluster, "run", "follow", ok(cluster, "schedule", "run-now", "up"))
    shown = Api(cluster, "n1").get("/v1/jobs/up").json()
    assert shown.pop("input")  # released clients drop this field in an edit
    assert Api(cluster, "n1").ask("PUT", "/v1/jobs/up", shown | {"about": "x"}).status == 200
    ok(cluster, "role", "add", "starter", "--verb", "run", "--job", "up", "--job", "outer")
    ok(cluster, "user", "add", "starter", "--role", "starter")
    env = {"NODELINK_TOKEN": ok(cluster, "token", "create", "--user", "starter")}
    for args in ["up"], ["up", "a1"], ["outer"]:
        done = cluster.nl("job", "run", *args, "v=7", env=env)
        assert done.returncode == 0 and "got 7" in done.stdout, done.stderr
