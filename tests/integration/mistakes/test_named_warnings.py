"""Every warning has a rule, which strict mode refuses and --no-warn turns off."""

import json
import pathlib
import re
from collections.abc import Iterator
from typing import Any

import pytest

import manual
from definitions import EMPTY, apply, do, send
from harness import DISTANT_CRON, ROOT, Cluster
from http_client import Api

# These label a message as a warning only if it names a rule. The last passes on those of Docker.
LABELS = {"tools/core/warnings.c": 2, "server/control/config/edit_report.c": 1,
          "agent/docker/op_remarks.c": 2}
LABEL = re.compile(r"""["`](?:[^"`\n]*\W)?warning:|field\(\w+, "warning"|\["Warning",""", re.I)
READS = 'cat "$NODELINK_SECRETS/db"'
YEARLY = ["--cron", DISTANT_CRON]


def test_only_a_rule_prints_a_warning() -> None:
    found = {}
    for folder in ("agent", "cluster", "common", "server", "tools"):
        for path in (ROOT / folder).rglob("*"):
            if path.suffix in (".c", ".h", ".js") and "node_modules" not in path.parts:
                code = re.sub(r"(?m)(^|\s)//.*", "", path.read_text())
                if labels := LABEL.findall(code):
                    found[str(path.relative_to(ROOT))] = len(labels)
    assert found == LABELS, "add a rule (common/mistakes/README.md), or print a note"


@pytest.fixture(scope="module", params=["--strict", "strict = true"])
def node(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster whose attribute `flags` completes strict mode."""
    by_flag = request.param == "--strict"
    with Cluster(nodes=1, agents=2, sets=[] if by_flag else ["strict=true"]) as cluster:
        cluster.flags = ["--strict"] if by_flag else []
        yield cluster


@pytest.fixture
def c(node: Cluster) -> Iterator[Cluster]:
    do(node, "group", "set", "g", "a1")
    do(node, "job", "set", "j", "--on", "@g", "--secret", "db=-", "--", READS, input="password")
    do(node, "job", "set", "plain", "--verify", "true", "--", "true")
    do(node, "schedule", "add", "s", "a1", *YEARLY, "--job", "plain")
    do(node, "schedule", "add", "once", "a1", "--at", "2099-01-01T00:00:00Z", "--", "true")
    yield node
    apply(node, EMPTY, "--prune", *node.flags)


def rules(text: str) -> set[str]:
    return set(re.findall(r"\[([a-z]+-[a-z]+)\]", text))


def check_rule(c: Cluster, rule: str, args: list[Any], **options: Any) -> None:
    def run(*flags: str) -> Any:
        end = args.index("--") if "--" in args else len(args)
        return c.nl(*args[:end], *flags, *args[end:], **options)

    before = do(c, "export")
    refused = run(*c.flags)
    assert refused.returncode != 0 and "Nothing was done" in refused.stderr, refused
    assert rules(refused.stderr) == {rule} and do(c, "export") == before
    if c.flags and "strict mode is on" not in refused.stderr:
        assert run().returncode != 0 and do(c, "export") == before
    elif c.flags and args[1] in ("edit", "-f"):
        warned = run("--dry-run")
        assert warned.returncode == 0 and manual.WARNING.search(warned.stderr), warned
        assert manual.unexpected_warnings(warned.stderr, f"[{rule}]") == []
    allowed = run(*c.flags, "--no-warn", rule)
    assert allowed.returncode == 0 and not manual.WARNING.search(allowed.stderr), allowed


@pytest.mark.parametrize("rule, args", [
    ("lost-secrets", ["job", "set", "j", "--on", "@g", "--", READS + "; id"]),
    ("missing-secrets", ["group", "set", "g", "a1,a2"]),
    ("missing-secrets", ["job", "edit", "j", "--verify", READS]),
    ("lost-limit", ["job", "edit", "plain", "--unset", "verify"]),
    ("broken-dependent", ["job", "edit", "plain", "-p", "x", "--", "echo", "{x}"]),
    ("broken-dependent", ["job", "remove", "plain"]),
    ("broken-dependent", ["group", "remove", "g"]),
    ("no-effect", ["schedule", "edit", "once", "--timezone", "UTC+3"]),
    ("no-effect", ["schedule", "edit", "s", "--unset", "paused"]),
    ("empty-value", ["run", "a1", "--env-file", "/dev/null", "--", "true"]),
])
def test_flags(c: Cluster, rule: str, args: list[str]) -> None:
    check_rule(c, rule, args)
    if rule not in ("no-effect", "empty-value"):
        assert rule not in do(c, "export"), "the rule must apply to the next change again"


def test_the_input_and_the_environment(c: Cluster) -> None:
    script = 'true\ntrue "$HOME"\r\n'
    refused = c.nl("run", "a1", *c.flags, "--", "-", input=script)
    assert (refused.returncode, rules(refused.stderr)) == (2, {"line-endings"})
    do(c, "run", "a1", *c.flags, "--no-warn", "line-endings", "--", "-", input=script)
    check_rule(c, "unknown-variable", ["run", "a1", "--", "true"], env={"NODELINK_STRCT": "1"})


def test_yaml_and_http_keep_the_secrets(c: Cluster, tmp_path: pathlib.Path) -> None:
    job = {"name": "j", "selection": "@g", "cmd": READS + "; id"}
    api, query = Api(c, "n1"), "?strict=true" if c.flags else "?strict=false"
    refused = api.ask("PUT", f"/v1/jobs/j{query}", job)
    assert refused.status == 400 and rules(refused.json()["error"]["message"]) == {"lost-secrets"}
    allowed = api.ask("PUT", f"/v1/jobs/j{query}&dry-run=true", job | {"no_warn": ["lost-secrets"]})
    assert allowed.json()["notes"][0].startswith("Note: job j will lose its stored secrets: db")
    assert api.ask("PUT", "/v1/jobs/j?dry-run=true", job).status == 400
    assert api.ask("DELETE", "/v1/groups/g").status == 400
    assert "password" in do(c, "job", "run", "j")
    (tmp_path / "j.yaml").write_text(json.dumps({"jobs": [job]}))
    check_rule(c, "lost-secrets", ["apply", "-f", tmp_path / "j.yaml"])


def test_intended_changes_only_cause_notes(c: Cluster) -> None:
    role = {"name": "r", "verbs": ["view", "run"]}
    owned = {"name": "o", "owner": "ann", "cron": DISTANT_CRON, "selection": "a1",
             "spec": {"cmd": "true"}}
    apply(c, {"roles": [role], "users": [{"name": "ann", "roles": ["r"]}], "schedules": [owned]})
    narrowed = role | {"labels": {"team": "none"}}
    for done in (c.nl("role", "edit", "r", "--label", "team=none", "--dry-run", *c.flags),
                 send(c, {"roles": [narrowed]}, *c.flags),
                 send(c, EMPTY, "--prune", "--dry-run", *c.flags),
                 c.nl("job", "edit", "j", "--unset", "secrets", *c.flags)):
        assert done.returncode == 0 and "note: " in done.stderr.lower(), done
        assert not manual.WARNING.search(done.stderr)
