"""The outcome of every rule, in every front end that can express its mistake.

A request is a shell line, a file for `nodelink apply` or an HTTP request. The web UI uses HTTP.
Each request is a test of its own, in which DIR is a new folder with FILES, ID is a new name, and
RUN is the content of DIR/run. Other files test the variants of each rule."""

import dataclasses
import enum
import json
import os
import re
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from definitions import do
from harness import BIN, DISTANT_CRON, ROOT, SLOW, Cluster, new_id, wait_for
from http_client import Api

Fields = dict[str, Any]


class Yaml(NamedTuple):
    """A file with one object, which is called ID."""

    kind: str
    fields: Fields


class Http(NamedTuple):
    method: str
    path: str
    body: Fields | str | None = None  # a string names the file in DIR that is uploaded


Request = str | Yaml | Http


class Outcome(enum.Enum):
    WORKS = "works"  # does what the user meant, without a message
    FAILS = "fails"  # is an error that has no override
    REFUSED = "refused"  # changes nothing, unless no_warn lists the rule
    WARNS = "warns"  # runs, except in strict mode


WORKS, FAILS, REFUSED, WARNS = Outcome


@dataclasses.dataclass(frozen=True)
class Row:
    rule: str
    outcome: Outcome
    requests: Sequence[Request]
    given: Sequence[Request] = ()
    then: str = ""  # a shell line that succeeds if the request had the right effect
    error: str = ""  # a part of the message, for FAILS
    dry_run: bool = False  # the override is only previewed
    cluster: str = "cluster"  # the name of a fixture


FILES = {"old": "old\n", "password": "secret\n", "site/index": "new\n", "site/.env": "key\n",
         "base/conf": "base\n", "prod/conf": "prod\n", "www/site/index": "old\n"}
YEARLY = f"--cron '{DISTANT_CRON}'"
READS = 'cat "$NODELINK_SECRETS/db"'


def saved(kind: str, line: str, fields: Fields) -> list[Request]:
    """Saves the same object in each front end."""
    return [f"nodelink {line}", Yaml(kind, fields), Http("PUT", f"/v1/{kind}s/ID", fields)]


def job(flags: str, **fields: Any) -> list[Request]:
    return saved("job", f"job set ID {flags}", fields)


def schedule(hosts: str, flags: str, **spec: Any) -> list[Request]:
    return saved("schedule", f"schedule add ID '{hosts}' {YEARLY} {flags}",
                 {"selection": hosts, "cron": DISTANT_CRON, "spec": spec})


def task(flags: str, **spec: Any) -> list[Request]:
    return [f"nodelink run a1 {flags}", Http("POST", "/v1/tasks", {"agent": "a1", **spec})]


def rollout(hosts: str, flags: str = "", **rules: Any) -> list[Request]:
    return [f"nodelink run '{hosts}' {flags} -- true",
            Http("POST", "/v1/runs", {"selection": hosts, "spec": {"cmd": "true"}, **rules})]


def command(flags: str, **spec: Any) -> list[Request]:
    """Runs a command, and saves it as a job."""
    return task(flags, **spec) + job(flags, **spec)


def selector(rule: str, hosts: str) -> list[Row]:
    return [Row(rule, REFUSED, [*rollout(hosts), *schedule(hosts, "-- true", cmd="true"),
                                *job(f"--on '{hosts}' -- true", selection=hosts, cmd="true")]),
            Row(rule, REFUSED, saved("group", f"group set ID '{hosts}'", {"selection": hosts}),
                then="nodelink run @ID -- true")]


def upload(file: str, query: str) -> Http:
    return Http("PUT", f"/v1/agents/a1/files?path={query}", file)


def archive(source: str) -> str:
    return f"nodelink-agent send -- {source} >DIR/tree"


def interpreted(rule: str, text: str) -> list[Row]:
    """The right interpreter creates DIR/right, and does not create DIR/wrong."""
    effect = "test -e DIR/right && test ! -e DIR/wrong"
    return [Row(rule, WORKS, task(f"-- '{text}'", cmd=text), then=effect),
            Row(rule, WORKS, job(f"-- '{text}'", cmd=text),
                then=f"nodelink job run ID a1 && {effect}")]


def deployment(version: int) -> Http:
    return Http("POST", "/v1/runs", {"id": f"ID-{version}", "selection": "a1", "lock": "ID",
                                     "spec": {"cmd": f"echo {version} >DIR/version"}})


KEYED = "nodelink run a1 --lock ID --idempotency-key ID-{0} -- 'echo {0} >DIR/version'"
WITH_SECRET = [f"nodelink job set ID --on a1 --secret db=DIR/password -- '{READS}'"]
SCHEDULED = ["nodelink job set ID -- true",
             f"nodelink schedule add ID a1 {YEARLY} --overlap replace --job ID"]
# Version 2 has failed on a2, and version 3 has then succeeded on both hosts.
OVERTAKEN = ["nodelink job set ID --on a1,a2 --batch 1 --param v -- 'test ! -e "
             "DIR/broken-$NODELINK_AGENT_ID && echo \"$NODELINK_PARAM_V\" >DIR/$NODELINK_AGENT_ID'",
             "touch DIR/broken-a2 && nodelink job run ID v=2 --detach >DIR/run",
             "! nodelink run follow RUN && rm DIR/broken-a2", "nodelink job run ID v=3"]
VERSIONS = 'test "$(cat DIR/a1) $(cat DIR/a2)" = "{}"'
ROTATE = 'nodelink cert rotate-ca --dir "$(dirname "$NODELINK_CACERT")"'
WITH_V = [{"name": "v"}]

TABLE = [
    # ---- commands
    *interpreted("bash-syntax", "[[ -e / ]] || touch DIR/wrong; touch DIR/right"),
    Row("bash-syntax", REFUSED,
        command("--shell sh -- 'false &>/dev/null'", shell="sh", cmd="false &>/dev/null")),
    Row("bash-syntax", WARNS, job("--shell sh -- 'id |& cat'", shell="sh", cmd="id |& cat")),
    *interpreted("ignored-interpreter",
                 "#!/bin/bash -u\ntouch DIR/right; (: $UNSET; touch DIR/wrong); true"),
    Row("cron-escape", REFUSED, task(r"-- date '+\%u'", argv=["date", r"+\%u"])),
    # A job, schedule or group keeps its override, or else it could not start.
    Row("cron-escape", REFUSED, job(r"-- date '+\%u'", argv=["date", r"+\%u"]),
        then="nodelink job run ID a1"),
    Row("cron-escape", REFUSED, schedule("a1", r"-- date '+\%u'", argv=["date", r"+\%u"]),
        then="nodelink run follow $(nodelink schedule run-now ID)"),
    Row("cron-escape", WARNS, job(r"-- backup 'db-\%Y'", argv=["backup", r"db-\%Y"])),
    Row("empty-value", REFUSED, command("-- rm -rf DIR//site", argv=["rm", "-rf", "DIR//site"])),
    Row("empty-value", WARNS, command("-- ls DIR//site", argv=["ls", "DIR//site"])),
    Row("empty-value", FAILS, command("--cwd '' -- true", working_dir="", cmd="true"),
        error="empty"),
    Row("line-endings", REFUSED, command("-- 'true a\r\ntrue'", cmd="true a\r\ntrue")),
    Row("no-shell", REFUSED, command("-- rm -f 'DIR/site/*'", argv=["rm", "-f", "DIR/site/*"])),
    Row("no-shell", WARNS, command("-- echo '$HOME'", argv=["echo", "$HOME"])),
    # These two are only saved, because they must never run.
    Row("forced-reboot", REFUSED, job("--reboot -- 'reboot -f'", reboot=True, cmd="reboot -f")),
    Row("soft-reboot", REFUSED,
        job("--reboot -- 'systemctl soft-reboot'", reboot=True, cmd="systemctl soft-reboot")),

    # ---- parameters
    Row("empty-value", REFUSED,
        ["nodelink job run ID a1 v=",
         Http("POST", "/v1/jobs/ID/run", {"agent": "a1", "parameters": {"v": ""}}),
         *schedule("a1", "--job ID --param v=", job="ID", parameters={"v": ""})],
        given=["nodelink job set ID --param v -- echo {v}"]),
    Row("parameter-as-code", REFUSED,
        job("--param v -- python3 -c 'print({v})'", parameters=WITH_V,
            argv=["python3", "-c", "print({v})"])),
    Row("parameter-as-code", WARNS,
        job("""--param v -- 'case $1 in a) eval "$NODELINK_PARAM_V";; esac'""", parameters=WITH_V,
            cmd='case $1 in a) eval "$NODELINK_PARAM_V";; esac')),
    Row("parameter-spelling", REFUSED,
        job("--param v -- deploy '{{v}}'", parameters=WITH_V, argv=["deploy", "{{v}}"])),
    Row("parameter-spelling", WARNS,
        job("""--param v -- 'sed "s/{{v}}/$NODELINK_PARAM_V/" f'""", parameters=WITH_V,
            cmd='sed "s/{{v}}/$NODELINK_PARAM_V/" f')),
    Row("unquoted-parameter", WARNS,
        job("--param v -- 'ls $NODELINK_PARAM_V'", parameters=WITH_V, cmd="ls $NODELINK_PARAM_V")),

    # ---- secrets. Only the client sees their values, so YAML and HTTP can only keep stored ones.
    Row("empty-secret", REFUSED, ["nodelink run a1 --secret db=/dev/null -- true",
                                  "nodelink job set ID --on a1 --secret db=/dev/null -- true"]),
    Row("secret-variable", REFUSED,
        ["nodelink run a1 --secret DB=DIR/password -- 'echo $DB'",
         "nodelink job set ID --on a1 --secret DB=DIR/password -- 'echo $DB'"]),
    Row("secret-variable", REFUSED,
        job("--on a1 -- 'echo $DB'", selection="a1", cmd="echo $DB"),
        given=["nodelink job set ID --on a1 --secret DB=DIR/password --no-warn secret-variable "
               "-- 'echo $DB'"]),
    Row("lost-secrets", WORKS,
        job(f"--on a1 --timeout 1h -- '{READS}'", selection="a1", timeout_ms=3600000, cmd=READS),
        given=WITH_SECRET, then='test "$(nodelink job run ID)" = secret'),
    Row("lost-secrets", REFUSED, job("--on a1 -- id", selection="a1", cmd="id"), given=WITH_SECRET),
    Row("missing-secrets", REFUSED,
        job(f"--on a1 --verify '{READS}' -- '{READS}'", selection="a1", cmd=READS,
            verify={"cmd": READS}), given=WITH_SECRET),
    Row("missing-secrets", WARNS, job(f"--on a1,a2 -- '{READS}'", selection="a1,a2", cmd=READS),
        given=WITH_SECRET),

    # ---- selectors
    *selector("wide-selector", "a1,role=db"),
    *selector("unknown-exclusion", "a*,!a-2"),

    # ---- definitions
    Row("broken-dependent", REFUSED,
        saved("group", "group set ID role=no", {"selection": "role=no"}),
        given=["nodelink group set ID a1", f"nodelink schedule add ID @ID {YEARLY} -- true"]),
    Row("broken-dependent", REFUSED, ["nodelink job remove ID", Http("DELETE", "/v1/jobs/ID")],
        given=SCHEDULED),
    # `apply` can change both objects together, so it has no override for a missing one.
    Row("broken-dependent", FAILS, ["echo 'jobs: []' | nodelink apply -f - --prune"],
        given=SCHEDULED, error="nothing was changed"),
    Row("broken-dependent", WARNS, saved("group", "group set ID role=no", {"selection": "role=no"}),
        given=["nodelink group set ID a1", "nodelink schedule add ID @ID --when boot -- true"]),
    Row("schedule-conflict", REFUSED, job("--lock ID -- true", lock="ID", cmd="true"),
        given=SCHEDULED),
    Row("ignored-timezone", REFUSED,
        schedule("a1", "--env TZ=Asia/Tokyo -- true", env=["TZ=Asia/Tokyo"], cmd="true")),
    Row("lost-limit", REFUSED, job("--batch 1 -- true", batches=[1], cmd="true"),
        given=["nodelink job set ID --batch 1 --verify true -- true"]),
    Row("lost-limit", WARNS, job("-- true", cmd="true"),
        given=["nodelink job set ID --verify true -- true"]),
    Row("no-effect", REFUSED,
        [*job("--pause 1s -- true", pause_ms=1000, cmd="true"),
         Http("POST", "/v1/runs", {"selection": "a*", "spec": {"cmd": "true"}, "pause_ms": 1000})]),
    Row("no-effect", FAILS, ["nodelink run 'a*' --pause 1s -- true"], error="--batch is missing"),
    # Only `apply` reads folders.
    Row("skipped-file", REFUSED, ["nodelink apply -f DIR/base --prune"], dry_run=True,
        given=["nodelink user add ID --role viewer", "echo 'users: []' >DIR/base/main.yaml",
               "echo 'users: [{name: ID, roles: [viewer]}]' >DIR/base/more.yaml.off"]),
    Row("skipped-file", WARNS, ["nodelink apply -f DIR/base --prune"],
        given=["nodelink user add ID --role viewer", "echo 'users: []' >DIR/base/main.yaml",
               "echo 'users: [{name: ID, roles: [viewer]}]' >DIR/base/main.yaml.bak"]),

    # ---- rollouts. All but the first depend on the hosts or on earlier runs, so not on a file.
    Row("unchecked-canary", WARNS, rollout("a*", "--batch 1,100%", batches=[1, "100%"])
        + job("--batch 1,100% -- true", batches=[1, "100%"], cmd="true")),
    Row("single-batch", WARNS, rollout("a*", "--stop-after 1", stop_after=1)),
    Row("outdated-key", REFUSED, [KEYED.format(1)], given=[KEYED.format(1), KEYED.format(2)]),
    Row("outdated-key", REFUSED, [deployment(1)], given=[deployment(1), deployment(2)]),
    Row("outdated-retry", FAILS,
        ["nodelink run --retry-failed RUN", Http("POST", "/v1/runs/RUN/retry")],
        given=OVERTAKEN, error="would undo the later run"),
    Row("mixed-versions", WARNS,
        ["nodelink run --retry-failed RUN --overwrite-newer",
         Http("POST", "/v1/runs/RUN/retry?overwrite-newer=true")],
        given=OVERTAKEN, then=VERSIONS.format("3 2")),
    Row("last-host", REFUSED,
        ["nodelink job run ID a2", Http("POST", "/v1/jobs/ID/run", {"selection": "a2"})],
        given=["nodelink job set ID --on a1,a2 --hooks-on a3 --before 'echo drain ID' "
               "--after 'echo ready ID' -- 'test $NODELINK_AGENT_ID = a2'",
               "! nodelink job run ID a1"]),
    Row("lock-in-doubt", REFUSED, rollout("a2", "--lock db", lock="db"), cluster="lost_migration"),

    # ---- copies. A definition cannot copy, and HTTP takes one source and no patterns.
    Row("directory-owner", WORKS,
        ["nodelink cp -p DIR/site/. a1:DIR/www", upload("tree", "DIR/www&format=tree&preserve")],
        given=["chown -R 12345 DIR/site", archive("DIR/site/.")],
        then='test "$(stat -c %u DIR/www) $(stat -c %u DIR/www/index)" = "0 12345"'),
    Row("empty-input", REFUSED,
        ["true | nodelink cp - a1:DIR/old", "true | nodelink run -i a1 -- 'cat >DIR/old'",
         upload("empty", "DIR/old")], given=["touch DIR/empty"]),
    Row("literal-target", REFUSED,
        ["nodelink cp DIR/old 'a1:DIR/app-*/'", upload("tree", "DIR/app-*/&format=tree")],
        given=[archive("DIR/old")]),
    Row("nested-copy", WORKS,
        ["nodelink cp DIR/site a1:DIR/app", upload("tree", "DIR/app&format=tree")],
        given=["nodelink cp DIR/site a1:DIR/app", "echo newer >DIR/site/index",
               archive("DIR/site")],
        then="grep newer DIR/app/index && test ! -e DIR/app/site"),
    Row("nested-copy", REFUSED,
        ["nodelink cp DIR/site a1:DIR/www/site", upload("tree", "DIR/www/site&format=tree")],
        given=[archive("DIR/site")]),
    Row("nested-copy", WARNS, ["nodelink cp DIR/site/ a1:DIR/www/site/"]),
    Row("no-effect", REFUSED, ["nodelink cp --exclude /.env DIR/site a1:DIR/www/"]),
    Row("overridden-file", WARNS, ["nodelink cp DIR/base/. DIR/prod/. a1:DIR/www/"],
        then="grep prod DIR/www/conf"),

    # ---- mistakes that only a command line, its input or its environment can have
    Row("early-rotation", FAILS, [ROTATE], given=[f"{ROTATE} --again"],
        error="the old CA was not removed"),
    Row("ignored-input", REFUSED, ["nodelink run a1 -- 'cat >DIR/old' <DIR/password"]),
    Row("ignored-input", WARNS, ["nodelink run a1 -- DIR/import <DIR/password"],
        given=["ln -s /bin/true DIR/import"]),
    Row("impossible-time", FAILS, ["nodelink task list --since 1h --until 2h"], error="swap them"),
    Row("label-list", WORKS, ["nodelink agent label a3 rack=ID,row=ID"],
        then="test \"$(nodelink run 'rack=ID,&row=ID' --dry-run)\" = a3"),
    Row("missing-unit", REFUSED, ["nodelink schedule edit ID --every 600000"],
        given=["nodelink schedule add ID a1 --every 100d -- true"]),
    Row("no-effect", WARNS, ["nodelink run a1,a2 --keep 1m -- true"]),
    Row("repeated-flag", WORKS,
        ["nodelink run --hosts-from DIR/1 --hosts-from DIR/2 -- 'touch DIR/$NODELINK_AGENT_ID'"],
        given=["echo a1 >DIR/1; echo a2 >DIR/2"], then="test -e DIR/a1 && test -e DIR/a2"),
    Row("repeated-flag", REFUSED, ["nodelink run a1 --lock ID-a --lock ID-b -- true"]),
    Row("task-label", REFUSED, ["nodelink run a1 --label role=db -- true"]),
    Row("unknown-variable", REFUSED,
        ["unset NODELINK_ADDR; XDG_CONFIG_HOME=~/ID NODELINK_CLUSTR=test nodelink run a1 -- true"],
        given=["mkdir -p ~/ID/nodelink/clusters/prod",
               'echo "addresses = $NODELINK_ADDR" >~/ID/nodelink/clusters/prod/cluster.conf']),
    Row("unknown-variable", WARNS, ["NODELINK_STRCT=1 nodelink run a1 -- true"]),
]


class Answer(NamedTuple):
    ok: bool
    text: str  # the client's standard error, or the body of the response

    def rules(self) -> set[str]:
        return set(re.findall(r'(?:\[|add --no-warn |"rule":")([a-z]+(?:-[a-z]+)+)', self.text))


def as_words(options: dict[str, str]) -> list[str]:
    """Flags and query parameters have the same spelling."""
    return [f"{name.replace('_', '-')}={value}".removesuffix("=true")
            for name, value in options.items()]


class User:
    """Sends the requests of one test."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder, self.name = cluster, folder, new_id()
        self.api = Api(cluster, "n1", keep_alive=True)
        for name, text in FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)

    def fill(self, text: str) -> str:
        if "RUN" in text:
            text = text.replace("RUN", (self.folder / "run").read_text().strip())
        return re.sub(r"\bID\b", self.name, text).replace("DIR", str(self.folder))

    def send(self, request: Request, **options: str) -> Answer:
        """The options are no_warn, strict and dry_run. Returns when the work has ended."""
        if isinstance(request, Http):
            return self.send_http(request, options)
        definitions = ""
        if isinstance(request, Yaml):
            fields = json.loads(self.fill(json.dumps({"name": "ID", **request.fields})))
            if rule := options.pop("no_warn", None):
                fields.get("spec", fields)["no_warn"] = [rule]
            request, definitions = "nodelink apply -f -", json.dumps({f"{request.kind}s": [fields]})
        flags = "".join(f" --{option}" for option in as_words(options))
        line = re.sub(r" -- |$", lambda end: flags + end[0], self.fill(request), count=1)
        done = subprocess.run(
            ["sh", "-c", line], capture_output=True, text=True, timeout=60 * SLOW,
            env=self.cluster.env | {"PATH": f"{BIN}:{os.environ['PATH']}"},
            **({"input": definitions} if definitions else {"stdin": subprocess.DEVNULL}))
        return Answer(done.returncode == 0, done.stderr)

    def send_http(self, request: Http, options: dict[str, str]) -> Answer:
        path = self.fill(request.path)
        for option in as_words(options):
            path += ("&" if "?" in path else "?") + option
        body = None
        if isinstance(request.body, str):
            body = (self.folder / request.body).read_bytes()
        elif request.body is not None:
            body = self.fill(json.dumps(request.body)).encode()
        reply = self.api.ask(request.method, path, body)
        assert reply.status < 300 or reply.status == 400, reply.body
        if reply.status == 201 and request.method == "POST":
            wait_for("an idle cluster", self.cluster.is_surely_idle)
        return Answer(reply.status < 300, reply.body.decode())

    def read(self, path: str) -> Any:
        with self.api.request("GET", f"/v1/{path}") as response:
            assert response.status in (200, 404)
            return json.load(response)

    def state(self) -> Fields:
        """A revision changes with the exported definition, and costs far less than an export."""
        revisions = {kind: self.read(f"{kind}/{self.name}").get("revision")
                     for kind in ("groups", "jobs", "schedules", "users")}
        # Even a refused copy inspects its target in a task.
        tasks = [task["id"] for task in self.read("tasks?limit=5")["tasks"]
                 if "--survey" not in task["cmd"]]
        runs = [run["id"] for run in self.read("runs?limit=1")["runs"]]
        files = {path: path.is_file() and path.read_bytes() for path in self.folder.rglob("*")}
        return {**revisions, "newest task": tasks[:1], "newest run": runs, "files": files}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3) as c:
        do(c, "agent", "label", "a1", "role=web")
        do(c, "agent", "label", "a2", "role=db")
        yield c


@pytest.fixture(scope="module")
def lost_migration() -> Iterator[Cluster]:
    """The run that held the lock db was lost with a1. The short times would let a stall fail the
    tasks of other tests, so this is a second cluster."""
    with Cluster(nodes=1, agents=2, sets=["disconnect-grace=2s", "unreachable-after=1s"]) as c:
        started = c.dir / "started"
        run = c.submit("a1", f"touch {started}; while [ -e {started} ]; do sleep 0.1; done",
                       options=["--lock", "db"])
        wait_for("the migration", started.exists)
        c.kill("a1")
        wait_for("the end of the run", lambda: c.json("run", "show", run)["finished_ms"])
        started.unlink()
        yield c


def rules_in_source() -> tuple[set[str], set[str]]:
    """Returns the current rules and the deleted ones."""
    source = (ROOT / "common/mistakes/mistakes.c").read_text()
    current, deleted = (re.search(rf"{name}\[\w*\] = {{(.*?)}};", source, re.S)
                        for name in ("RULE_NAMES", "DELETED_RULES"))
    assert current and deleted
    return set(re.findall(r'"(.+?)"', current[1])), set(re.findall(r'"(.+?)"', deleted[1]))


CURRENT, DELETED = rules_in_source()


def test_the_table_agrees_with_the_source_and_the_reference() -> None:
    assert {row.rule for row in TABLE} == CURRENT | DELETED
    tested: dict[str, set[Outcome]] = {}
    for row in TABLE:
        if row.outcome in (REFUSED, WARNS):
            tested.setdefault(row.rule, set()).add(row.outcome)
    assert set(tested) == CURRENT

    documented = []
    for section in (ROOT / "docs/reference/warnings.md").read_text().split("\n## "):
        outcome = {"Refused": REFUSED, "Warnings": WARNS}.get(section.split("\n")[0])
        for cell in re.findall(r"(?m)^\| (`.*?) \|", section):
            documented += [(rule, {outcome, WARNS} if star else {outcome})
                           for rule, star in re.findall(r"`(.+?)`(\*?)", cell)]
    assert dict(documented) == tested and len(documented) == len(tested)


def cases() -> Iterator[Any]:
    for row in TABLE:
        needs_root = pytest.mark.skipif(row.rule == "directory-owner" and os.geteuid() != 0,
                                        reason="needs root")
        for sent in row.requests:
            front_end = "flags" if isinstance(sent, str) else type(sent).__name__.lower()
            yield pytest.param(row, sent, id=f"{row.rule}-{row.outcome.value}-{front_end}",
                               marks=needs_root)


@pytest.mark.parametrize("row, sent", cases())
def test_outcome(row: Row, sent: Request, request: pytest.FixtureRequest, tmp_path: Path) -> None:
    user = User(request.getfixturevalue(row.cluster), tmp_path)

    def accepted(step: Request, **options: str) -> set[str]:
        answer = user.send(step, **options)
        assert answer.ok, (step, answer.text)
        return answer.rules()

    def rejected(**options: str) -> Answer:
        answer = user.send(sent, **options)
        assert not answer.ok and user.state() == before, answer.text
        return answer

    for step in row.given:
        accepted(step)
    before = user.state()
    if row.outcome == WORKS:
        # A script that still turns off a deleted rule must keep working.
        assert accepted(sent, **({"no_warn": row.rule} if row.rule in DELETED else {})) == set()
    elif row.outcome == FAILS:
        assert row.error in rejected().text and row.error in rejected(no_warn=row.rule).text
    elif row.outcome == REFUSED:
        answer = rejected()
        assert answer.rules() == {row.rule} and "strict mode" not in answer.text, answer.text
        preview = {"dry_run": "true"} if row.dry_run else {}
        assert accepted(sent, no_warn=row.rule, **preview) == set()
    else:
        # Strict mode lets a retry finish its run, so the HTTP route has no such parameter.
        is_retry = row.rule == "mixed-versions"
        if not is_retry:
            assert rejected(strict="true").rules() == {row.rule}
        strict = {"strict": "true"} if is_retry and not isinstance(sent, Http) else {}
        assert accepted(sent, **strict) == {row.rule} and user.state() != before
    if row.then:
        accepted(row.then)
