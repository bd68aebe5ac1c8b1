"""The check for likely mistakes, through flags, YAML and HTTP. The unit tests in unit/mistakes have
the details of each rule."""

import json
import os
import pathlib
import re
import shlex
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

import manual
from fake_agents import JournalAgent
from harness import BIN, DISTANT_CRON, ROOT, SLOW, Cluster
from http_client import Api, Description
from terminal import Terminal

BASH_ONLY = 'sh -c "true |& true" || true'  # a warning, because sh reports the error


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3) as made:
        ok(made, "agent", "label", "a1,a2", "role=web", "env=prod")
        ok(made, "agent", "label", "a3", "role=db", "env=prod")
        ok(made, "group", "set", "web", "role=web")
        yield made


def ok(cluster: Cluster, *args: Any, **options: Any) -> subprocess.CompletedProcess:
    result = cluster.nl(*args, **options)
    assert result.returncode == 0, result.stderr
    return result


def rules(text: str) -> list[str]:
    return re.findall(r"\[([a-z]+-[a-z]+)\]", text)


def shell(cluster: Cluster, script: str, cwd: pathlib.Path) -> subprocess.CompletedProcess:
    env = dict(cluster.env, PATH=f"{BIN}:{os.environ['PATH']}")
    return subprocess.run(["bash", "-c", script], cwd=cwd, env=env, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=60 * SLOW)


def marks(folder: pathlib.Path) -> list[str]:
    return sorted(path.name for path in folder.glob("a?"))


def touch(folder: pathlib.Path) -> str:
    return f"touch {folder}/$NODELINK_AGENT_ID"


def test_a_widening_filter_is_refused_and_stays_a_union(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    refused = cluster.nl("run", "@web,env=prod", "-o", "json", "--", touch(tmp_path))
    assert refused.returncode == 2 and "'@web,&env=prod'" in refused.stdout + refused.stderr
    preview = cluster.nl("run", "a[1-2],.cpus>=1", "--dry-run", "--", touch(tmp_path))
    assert preview.returncode == 2 and "'a[1-2],&.cpus>=1'" in preview.stderr
    assert marks(tmp_path) == []

    narrowed = ok(cluster, "run", "@web,&env=prod", "--strict", "--", touch(tmp_path))
    assert "warning" not in narrowed.stderr and marks(tmp_path) == ["a1", "a2"]
    ok(cluster, "run", "@web,env=prod", "--no-warn", "wide-selector", "--", touch(tmp_path))
    assert marks(tmp_path) == ["a1", "a2", "a3"]

    guess = ("run", "a1", "-o", "json", "--", BASH_ONLY)
    assert cluster.nl(*guess, env={"NODELINK_STRICT": "1"}).returncode == 2
    [warning] = json.loads(cluster.nl(*guess).stdout)["warnings"]
    assert warning["rule"] == "bash-syntax" and not warning["harmful"]
    union = ok(cluster, "run", "a3,role=web", "--strict", "--no-warn", "wide-selector", "--", "id")
    assert "warning" not in union.stderr


def test_other_commands_check_their_selector(cluster: Cluster) -> None:
    refused = cluster.nl("agent", "pause", "a1,.offline>30d", "--strict")
    assert (refused.returncode, rules(refused.stderr)) == (2, ["wide-selector"])
    listed = ok(cluster, "agent", "list", "a1,role=db", "--strict", "-o", "json")
    assert [(a["id"], a["paused"]) for a in json.loads(listed.stdout)] == [("a1", ""), ("a3", "")]
    assert [w["rule"] for w in json.loads(listed.stderr)["warnings"]] == ["wide-selector"]
    assert "the rules are" in cluster.nl("agent", "list", "--no-warn", "wide").stderr
    assert cluster.nl("agent", "list", env={"NODELINK_STRICT": "maybe"}).returncode == 2


@pytest.mark.parametrize("line", [
    "nodelink run --all -- 'cat >{conf}' <new",
    "nodelink run a1 --detach -- tee {conf} <new",
    "echo new | nodelink run a1 -- 'cat >{conf}'",
    "mkfifo slow; nodelink run a1 -- 'cat >{conf}' <>slow",
    "nodelink schedule add copy a1 --every 1s -- 'cat >{conf}' <new",
])
def test_input_that_cannot_arrive_is_refused(
        cluster: Cluster, tmp_path: pathlib.Path, line: str) -> None:
    (tmp_path / "new").write_text("new\n")
    (tmp_path / "conf").write_text("old\n")
    result = shell(cluster, line.format(conf=tmp_path / "conf"), tmp_path)
    assert (result.returncode, rules(result.stderr)) == (2, ["ignored-input"])
    assert (tmp_path / "conf").read_text() == "old\n"


def test_input_for_many_hosts_that_ends_late_and_empty(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "conf").write_text("old\n")
    command = [BIN / "nodelink", "run", "@web", "-i", "--strict", "--", f"cat >{tmp_path}/conf"]
    with subprocess.Popen(command, env=cluster.env, text=True, stdin=subprocess.PIPE,
                          stderr=subprocess.PIPE) as client:
        assert client.stderr and "the input is stored" in client.stderr.readline()
        assert rules(client.communicate(timeout=60 * SLOW)[1]) == ["empty-input"]
    assert client.returncode == 2 and (tmp_path / "conf").read_text() == "old\n"


def test_a_read_loop_keeps_its_input(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "hosts").write_text("a1\na2\n")
    loop = 'while read h; do nodelink run "$h" {} || exit; done'
    for script in (loop.format("--strict -- /bin/sh -c 'echo $NODELINK_AGENT_ID'") + " <hosts",
                   "cat hosts | " + loop.format("--strict -- 'echo $NODELINK_AGENT_ID'"),
                   loop.format("-n -- 'cat; echo $NODELINK_AGENT_ID'") + " <hosts"):
        result = shell(cluster, script, tmp_path)
        assert (result.returncode, result.stdout, result.stderr) == (0, "a1\na2\n", "")
    result = shell(cluster, loop.format(f"-- 'cat >{tmp_path}/out'") + " <hosts", tmp_path)
    assert (result.returncode, rules(result.stderr)) == (2, ["ignored-input"])
    assert not (tmp_path / "out").exists()


def test_only_a_person_at_a_prompt_is_asked(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    command = f"{BIN}/nodelink run a1,role=db -- {shlex.quote(touch(tmp_path))}"
    (tmp_path / "script").write_text(command + "\n")
    with Terminal(cluster, "--norc", "--noediting", "-i", program="bash") as terminal:
        def enter(line: str, answer: str | None = None) -> str:
            start = len(terminal.text)
            terminal.type(line + "; echo code=$?=$((6 * 7))\r")
            if answer is not None:
                terminal.wait("[y/N]", start=start)
                terminal.type(answer)
            terminal.wait("=42", start=start)
            return terminal.text[start:].decode()

        assert "code=2" in enter(command, "\r") and marks(tmp_path) == []
        assert "code=0" in enter(command, "y\r") and marks(tmp_path) == ["a1", "a3"]
        for line in (f"bash {tmp_path}/script", f"(set -o pipefail; {command} | cat)",
                     f"true | {command}", command.replace(" -- ", " --dry-run -- ")):
            shown = enter(line)
            assert "code=2" in shown and "[wide-selector]" in shown and "[y/N]" not in shown


def test_a_health_check_is_checked_like_its_command(cluster: Cluster) -> None:
    rollout = ("run", "@web", "--strict", "--verify", "false &>/dev/null", "--dry-run")
    refused = cluster.nl(*rollout, "--shell", "sh", "--", "true")
    assert refused.returncode == 2 and "verify: " in refused.stderr
    assert rules(refused.stderr) == ["bash-syntax"]
    ok(cluster, *rollout, "--", "true")


@pytest.mark.parametrize("flag", ["--cwd", "--verify", "--idempotency-key"])
def test_an_empty_flag_is_not_dropped_silently(cluster: Cluster, flag: str) -> None:
    refused = cluster.nl("run", "@web", flag, "", "--", "true")
    assert refused.returncode == 2 and f"{flag} is empty" in refused.stderr


def test_a_stored_definition_shows_its_warning_and_keeps_running(cluster: Cluster) -> None:
    saved = ok(cluster, "job", "set", "old", "--on", "a1", "--", BASH_ONLY)
    assert rules(saved.stderr) == ["bash-syntax"]
    assert rules(ok(cluster, "job", "show", "old").stderr) == ["bash-syntax"]
    assert len(cluster.json("job", "show", "old")["warnings"]) == 1
    assert rules(ok(cluster, "job", "run", "old", "--strict").stderr) == ["bash-syntax"]
    ok(cluster, "job", "edit", "old", "--strict", "--about", "the mistakes are not new")
    assert cluster.nl("job", "edit", "old", "--strict", "--on", "a2,env=prod").returncode == 2
    assert cluster.nl("job", "edit", "old", "--strict", "--", BASH_ONLY + "; . x").returncode == 2

    ok(cluster, "job", "edit", "old", "--on", "a1,role=db", "--no-warn", "wide-selector",
       "--no-warn", "bash-syntax")
    assert "warnings" not in cluster.json("job", "show", "old")
    ok(cluster, "schedule", "add", "union", "a1,role=db", "--cron", DISTANT_CRON, "--job", "old",
       "--no-warn", "wide-selector")
    ok(cluster, "group", "set", "union", "a1,role=db", "--no-warn", "wide-selector")
    exported = ok(cluster, "export").stdout
    again = ok(cluster, "apply", "--strict", "-f", "-", input=exported)
    assert again.stderr == "" and "0 created, 0 updated" in again.stdout
    ok(cluster, "schedule", "remove", "union")


def test_apply_names_the_line(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    file = tmp_path / "jobs.yaml"
    file.write_text("jobs:\n- name: fine\n  cmd: id\n"
                    "- name: typo\n  parameters: [{name: version}]\n"
                    "  argv: [deploy, '{{version}}']\n")
    refused = cluster.nl("apply", "-f", file, "--strict")
    assert refused.returncode == 2 and re.search(r"jobs.yaml:[46]: job typo", refused.stderr)
    assert cluster.nl("job", "show", "fine").returncode == 1
    refused = cluster.nl("apply", "-f", file, "--dry-run")
    assert (refused.returncode, rules(refused.stderr)) == (2, ["parameter-spelling"])


@pytest.mark.parametrize("name, code, expected", [
    ("more.json", 2, ["skipped-file"]), ("more.yaml.off", 2, ["skipped-file"]), ("README", 0, [])])
def test_prune_with_a_skipped_file(cluster: Cluster, tmp_path: pathlib.Path, name: str, code: int,
                                   expected: list[str]) -> None:
    ok(cluster, "user", "add", "ci", "--role", "viewer")
    (tmp_path / "users.yaml").write_text("users: [{name: ann, roles: [viewer]}]\n")
    text = '{"users": [{"name": "ci", "roles": ["viewer"]}]}' if expected else "The user ci left."
    (tmp_path / name).write_text(text)
    result = cluster.nl("apply", "-f", tmp_path, "--prune")
    assert (result.returncode, rules(result.stderr)) == (code, expected)
    assert ("ci" in [user["user"] for user in cluster.json("user", "list")]) == (code != 0)


def test_http_returns_warnings_and_refuses_on_request(cluster: Cluster) -> None:
    api = Api(cluster, "n1")
    description = Description.of(api)
    schedule = {"cron": DISTANT_CRON, "selection": "a1", "spec": {"cmd": "backup '\\%u'"}}
    for method, path, body, rule in (
        ("POST", "/v1/tasks?", {"agent": "a1", "argv": ["echo", "$HOME"]}, "no-shell"),
        ("POST", "/v1/runs?", {"selection": "a1", "spec": {"cmd": "ls /tmp//"}}, "empty-value"),
        ("POST", "/v1/runs?dry-run=true&", {"agents": ["a1"], "spec": {"cmd": BASH_ONLY}},
         "bash-syntax"),
        ("PUT", "/v1/jobs/x?dry-run=true&", {"cmd": "deploy --version="}, "empty-value"),
        ("PUT", "/v1/schedules/x?dry-run=true&", schedule, "cron-escape"),
    ):
        refused = api.ask(method, path + "strict=true", body)
        assert refused.status == 400, (path, refused.json())
        assert rules(refused.json()["error"]["message"]) == [rule]
        reply = api.ask(method, path + "strict=false", body)
        assert [w["rule"] for w in reply.json()["warnings"]] == [rule]
        description.check_reply(method, path, reply)
    unknown = api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": "id", "no_warn": ["all"]})
    assert unknown.status == 400


def test_the_cluster_setting_applies_to_every_client(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=1, sets=["strict=true"]) as strict:
        for args in (("run", "a1", "--", BASH_ONLY), ("run", "a*", "--", BASH_ONLY),
                     ("job", "set", "x", "--", BASH_ONLY), ("run", "a1", "-e", "A=", "--", "id")):
            refused = strict.nl(*args)
            assert refused.returncode != 0 and "strict mode is on" in refused.stderr
        refused = strict.nl("apply", "-f", "-", input=f"jobs: [{{name: x, cmd: '{BASH_ONLY}'}}]")
        assert refused.returncode == 2 and strict.json("job", "list") == []
        api = Api(strict, "n1")
        assert api.ask("POST", "/v1/tasks", {"agent": "a1", "cmd": BASH_ONLY}).status == 400
        assert strict.json("task", "list") == []

        ok(strict, "run", "a1", "--no-warn", "bash-syntax", "--", BASH_ONLY)
        ok(strict, "job", "set", "x", "--no-warn", "empty-value", "--env", "A=", "--", "id")
        ok(strict, "job", "run", "x", "a1")
        (tmp_path / "file").write_text("copied")
        ok(strict, "cp", tmp_path / "file", f"a1:{tmp_path}/copy")
        ok(strict, "ssh", "a1", "[[ -e / ]] || true")
        assert "strict mode" not in strict.nl("ssh", "-s", "a1", "sftp").stderr
        ok(strict, "run", "a1", "--", "-", "argument", input="#!/bin/bash\n[[ $1 ]]\n")


# ---- the manual ----------------------------------------------------------------


def as_job(words: list[str]) -> dict[str, Any]:
    """A job with the same command and checks as the words of run, job set or schedule add."""
    flags, command = words[:words.index("--")], words[words.index("--") + 1:]

    def values(flag: str) -> list[str]:
        return [value for name, value in zip(flags, flags[1:]) if name == flag]

    job: dict[str, Any] = {"argv": command} if len(command) > 1 else {"cmd": command[0]}
    job |= {key: {"cmd": cmd} for key in ("verify", "check") for cmd in values(f"--{key}")}
    job |= {"batches": [1]} if "check" in job else {}
    job |= {"shell": program for program in values("--shell")}
    names = {value.split("=")[0] for value in values("--param") + values("--choice")}
    return job | {"env": values("--env"), "login": "--login" in flags,
                  "no_warn": values("--no-warn"), "parameters": [{"name": n} for n in names]}


@pytest.fixture
def manual_cluster() -> Iterator[Cluster]:
    """A cluster with the hosts that the manual's examples exclude."""
    with Cluster(nodes=1, agents=0) as made:
        for name in ("web-1", "web-2", "web-07"):
            JournalAgent(made, name).join("n1").leave()
            ok(made, "agent", "label", name, "role=web", "zone=eu")
        yield made


def test_no_example_in_the_manual_warns(manual_cluster: Cluster) -> None:
    api = Api(manual_cluster, "n1")
    warned, checked = [], 0

    def check(page: pathlib.Path, kind: str, body: dict[str, Any]) -> None:
        nonlocal checked
        reply = api.ask("PUT", f"/v1/{kind}/example?dry-run=true", body)
        checked += 1
        if reply.status != 200 or "warnings" in reply.json():
            warned.append((page.name, body, reply.json()))

    def check_selector(page: pathlib.Path, text: str) -> None:
        check(page, "groups", {"selection": re.sub(r"@(?=[\w-])", "group-", text)})

    for page in (ROOT / "README.md", *sorted(ROOT.glob("docs/*/*.md"))):
        text = page.read_text()
        for words, redirected in manual.command_lines(text):
            flags = words[:words.index("--")] if "--" in words else words
            for before, word in zip(flags, flags[1:]):
                is_value = before.startswith("-") and before not in ("--on", "--agent")
                if "," in word and "=" in word and not is_value and "--no-warn" not in flags:
                    check_selector(page, word.split(":")[0])
            if len(flags) + 1 < len(words) and words[0] in ("run", "job", "schedule"):
                if words[len(flags) + 1] != "-":
                    check(page, "jobs", as_job(words))
                    assert not redirected or {"-i", "--secret", "--hosts-from"} & set(flags), words
        for document in yaml.safe_load_all("---\n".join(manual.blocks(text, "yaml"))):
            lists = document if isinstance(document, dict) else {}
            for item in (i for kind in ("groups", "jobs", "schedules") for i in lists.get(kind, [])
                         if isinstance(i, dict)):
                spec = item.get("spec", item)
                if "selection" in item and "no_warn" not in spec:
                    check_selector(page, item["selection"])
                if {"cmd", "argv", "script"} & set(spec):
                    fields = ("cmd", "argv", "script", "env", "shell", "login", "parameters",
                              "no_warn", "verify")
                    check(page, "jobs", {k: v for k, v in (item | spec).items() if k in fields})
    on_purpose = [("selectors.md", {"selection": "role=web,!web2"}),  # the guides show the warnings
                  ("warnings.md", {"selection": "web-*,zone=eu"})]
    assert checked > 60 and [entry[:2] for entry in warned] == on_purpose, warned
