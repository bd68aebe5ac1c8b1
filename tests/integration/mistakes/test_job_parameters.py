"""The uses and values of a job's parameters that the cluster accepts and refuses."""

import json
import pathlib
from collections.abc import Iterator

import pytest

from harness import DISTANT_CRON, Cluster
from http_client import Api

PYTHON = ('#!/usr/bin/python3\nimport os\nv = os.environ["NODELINK_PARAM_V"] + "!"\n'
          'print(f"app-{v}")\n')
SCRIPTS = {
    "bash": '#!/bin/bash\nv="$NODELINK_PARAM_V!"\necho "app-${v}"\n',
    "python": PYTHON,
    "large-python": PYTHON + "# padding\n" * 13000,
}


@pytest.fixture(scope="module")
def c() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as cluster:
        yield cluster


def ok(c: Cluster, *args: str | pathlib.Path, stdin: str = "") -> str:
    done = c.nl(*args, input=stdin) if stdin else c.nl(*args)
    assert done.returncode == 0, done.stderr
    return str(done.stdout)


def refusal(c: Cluster, *args: str, stdin: str = "") -> str:
    done = c.nl(*args, input=stdin) if stdin else c.nl(*args)
    assert done.returncode != 0, done.stdout
    return str(done.stderr)


def test_an_empty_value_is_refused_in_every_front_end(c: Cluster) -> None:
    ok(c, "job", "set", "prune", "--on", "a1", "--param", "v=1", "--", "echo", "/releases/{v}")
    spec = {"job": "prune", "parameters": {"v": ""}}
    schedule = {"cron": DISTANT_CRON, "selection": "a1", "spec": spec}
    add = ["schedule", "add", "s", "a1", "--cron", DISTANT_CRON, "--job", "prune", "--param", "v="]
    assert "[empty-value]" in refusal(c, "job", "run", "prune", "v=")
    assert "[empty-value]" in refusal(c, *add)
    file = json.dumps({"schedules": [schedule | {"name": "s"}]})
    assert "[empty-value]" in refusal(c, "apply", "-f", "-", stdin=file)
    for method, path, body in (("POST", "/v1/tasks", spec | {"agent": "a1"}),
                               ("POST", "/v1/runs", {"selection": "a1", "spec": spec}),
                               ("PUT", "/v1/schedules/s", schedule)):
        reply = Api(c, "n1").ask(method, path, body)
        assert reply.status == 400 and "[empty-value]" in reply.json()["error"]["message"]
    assert "/releases/" not in ok(c, "task", "list")

    assert ok(c, "job", "run", "prune", "v=", "--no-warn", "empty-value") == "/releases/\n"
    ok(c, *add, "--no-warn", "empty-value")
    assert "/releases/" in ok(c, "run", "follow", ok(c, "schedule", "run-now", "s").strip())


def test_a_retry_keeps_an_intended_empty_value(c: Cluster) -> None:
    ok(c, "job", "set", "fail", "--on", "a1", "--batch", "1", "--param", "v", "--", "false", "{v}")
    run = ok(c, "job", "run", "fail", "v=", "--no-warn", "empty-value", "--detach").strip()
    refusal(c, "run", "follow", run)
    ok(c, "run", "--retry-failed", run, "--detach")


def test_an_empty_default_allows_an_empty_value(c: Cluster) -> None:
    ok(c, "job", "set", "inner", "--on", "a1", "--param", "v", "--", "echo", "[{v}]")
    ok(c, "job", "set", "outer", "--param", "v=", "--step", "inner")
    assert "[]" in ok(c, "job", "run", "outer")
    ok(c, "schedule", "add", "outer", "a1", "--cron", DISTANT_CRON, "--job", "outer", "-p", "v=")


def test_only_the_author_allows_a_value_in_code(c: Cluster) -> None:
    save = ["job", "set", "double", "--on", "a1", "--param", "n"]
    command = ["/usr/bin/python3", "-c", "print(2 * {n})"]
    job = {"argv": command, "parameters": [{"name": "n"}]}
    reply = Api(c, "n1").ask("PUT", "/v1/jobs/double", job)
    assert reply.status == 400 and "[parameter-as-code]" in reply.json()["error"]["message"]
    ok(c, *save, "--no-warn", "parameter-as-code", "--", *command)
    assert ok(c, "job", "run", "double", "n=2") == "4\n"


def test_an_installed_script_reads_a_parameter(c: Cluster, tmp_path: pathlib.Path) -> None:
    script = tmp_path / "deploy"
    script.write_text('#!/bin/sh\necho "got $NODELINK_PARAM_V"\n')
    script.chmod(0o755)
    save = ["job", "set", "installed", "--on", "a1", "--param", "v=1"]
    ok(c, *save, "--strict", "--", script)
    assert ok(c, "job", "run", "installed") == "got 1\n"
    assert ok(c, "job", "run", "installed", "v=a b") == "got a b\n"
    ok(c, *save, "--secret", "db=-", "--", script, stdin="password")
    assert ok(c, "job", "run", "installed", "v=2") == "got 2\n"
    assert "has secrets, so v" in refusal(c, "job", "run", "installed", "v=../x")


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_has_a_variable_with_the_name_of_a_parameter(c: Cluster, name: str) -> None:
    ok(c, "job", "set", name, "--on", "a1", "--param", "v", "--strict", "--", "-",
       stdin=SCRIPTS[name])
    assert ok(c, "job", "run", name, "v=1.4") == "app-1.4!\n"


def test_a_parameter_in_the_selector_is_refused(c: Cluster) -> None:
    assert "not replaced in the selector" in refusal(
        c, "job", "set", "env", "--on", "env={env}", "--choice", "env=a,b", "--", "echo", "{env}")
