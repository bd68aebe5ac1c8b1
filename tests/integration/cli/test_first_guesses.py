"""What users of ssh, cron and Ansible type first either works or gets an exact hint."""

import datetime
import json
import os
import pathlib
import pty
import select
import subprocess
import zoneinfo
from collections.abc import Iterator

import pytest
from harness import Cluster, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=3) as c:
        ok(c, "agent", "label", "a[1-2]", "role=web", "note=$(id)")
        ok(c, "group", "set", "front", "a1")
        ok(c, "job", "set", "deploy", "--choice", "env=prod,test", "--param", "version", "--",
           "echo", "{env}", "{version}")
        yield c


def ok(cluster: Cluster, *args, **options) -> subprocess.CompletedProcess:
    done = cluster.nl(*args, **options)
    assert done.returncode == 0, done
    return done


def zone_near_noon() -> zoneinfo.ZoneInfo:
    """Returns a time zone in which no day ends during the test."""
    behind = datetime.datetime.now(datetime.timezone.utc).hour - 12
    return zoneinfo.ZoneInfo(f"Etc/GMT{behind:+d}")


def test_filters_take_days_and_times_of_day(cluster: Cluster) -> None:
    env = {"TZ": zone_near_noon().key}
    run = json.loads(cluster.nl(*"run a[1-2] --batch 1 -o json -- false".split()).stdout)["run"]
    for command in (["task", "list"], ["run", "list"], ["failures"], ["audit"]):
        def finds(*period: str) -> bool:
            return run in ok(cluster, *command, *period, "-o", "json", env=env).stdout

        assert finds("--since", "today") and not finds("--since", "tomorrow"), command
        if command[0] in ("task", "audit"):
            assert finds("--since", "09:00", "--until", "17:00"), command
            assert not finds("--since", "yesterday", "--until", "today"), command


def test_schedules_and_deadlines_take_a_time_of_day(cluster: Cluster) -> None:
    zone = zone_near_noon()
    env = {"TZ": zone.key}

    def moment(hour: int, days: int = 0) -> int:
        today = datetime.datetime.now(zone).replace(hour=hour, minute=0, second=0, microsecond=0)
        return int((today + datetime.timedelta(days=days)).timestamp()) * 1000

    add = ["schedule", "set", "once", "a1", "-o", "json", "--at"]
    assert json.loads(ok(cluster, *add, "23:00", "--", "id", env=env).stdout)["next_ms"] == [
        moment(23)]
    ok(cluster, "schedule", "edit", "once", "--at", "06:00", "--timezone", zone.key,
       env={"TZ": "UTC-3:30"})
    assert cluster.json("schedule", "show", "once")["at_ms"] == moment(6, days=1)
    done = cluster.nl(*add, "tomorrow", "--", "id")
    assert done.returncode == 2 and "'tomorrow 06:00'" in done.stderr, done

    task = json.loads(ok(cluster, "run", "a1", "--start-by", "23:00", "--finish-by",
                         "tomorrow 06:00", "-o", "json", "--", "id", env=env).stdout)
    assert task["start_deadline_ms"] == moment(23)
    assert task["finish_deadline_ms"] == moment(6, days=1)
    done = cluster.nl("run", "a1", "--start-by", "06:00", "--", "id", env=env)
    assert done.returncode == 2 and "has passed; for the next day, write" in done.stderr, done


def test_a_period_that_ends_before_it_starts_is_reported(cluster: Cluster) -> None:
    for command in ["task", "list"], ["audit"]:
        done = cluster.nl(*command, "--since", "1h", "--until", "2h")
        assert done.returncode == 2 and "swap them" in done.stderr, done.stderr


def test_a_value_that_is_not_utf8_is_refused(cluster: Cluster) -> None:
    latin1 = os.fsdecode(b"caf\xe9")
    yearly = ["schedule", "set", "latin1", "a1", "--cron", "@yearly", "--job", "deploy"]
    for command in (["job", "run", "deploy", "a1", "env=test", f"version={latin1}"],
                    [*yearly, "--param", "env=test", "--param", f"version={latin1}"],
                    ["agent", "label", "a1", f"site={latin1}"],
                    ["cp", f"a1:/nonexistent/{latin1}", "-"],
                    ["cp", __file__, f"a1:/nonexistent/{latin1}"],
                    ["agent", "join-token", "--label", f"site={latin1}"]):
        done = cluster.nl(*command)
        assert done.returncode != 0 and "is not UTF-8" in done.stderr, (command, done.stderr)


def test_a_selector_of_another_tool_gets_ours(cluster: Cluster) -> None:
    for guess, code, hint in [
        ("run role:web -- id", 126, "by label, write role=web\n"),
        ("run role:web,a3 -- id", 126, "by label, write role=web\n"),
        ("run team:storage -- id", 126, "write team=storage; separate several agents with commas"),
        ("run web -- id", 126, "by label, write role=web\n"),
        ("run front -- id", 126, "to select the group, write @front\n"),
        ("run a*:!a1 -- id", 2, "character 3: separate terms with commas"),
        ("group set g a*:&role=web", 1, "separate terms with commas"),
        ("agent show role:web", 1, "by label, write role=web\n"),
        ("agent pause role:web", 1, "by label, write role=web\n"),
        ("schedule add s role:web --every 1h --dry-run -- id", 0, "by label, write role=web\n"),
    ]:
        done = cluster.nl(*guess.split())
        assert done.returncode == code and hint in done.stderr, done


def test_every_front_end_explains_reboot_in_a_cron_line(cluster: Cluster) -> None:
    hint = "use --when boot (in YAML, when: boot), which also runs when a host joins"
    schedule = {"name": "boot", "selection": "a1", "cron": "@reboot", "spec": {"cmd": "id"}}
    assert hint in cluster.nl(*"schedule add boot a1 --cron @reboot -- id".split()).stderr
    document = json.dumps({"schedules": [schedule]})
    assert hint in cluster.nl("apply", "-f", "-", input=document).stderr
    reply = Api(cluster, "n1").ask("PUT", "/v1/schedules/boot", schedule)
    assert reply.status == 400 and hint in reply.json()["error"]["message"]


def test_the_hint_for_a_choice_in_an_sh_script_works(cluster: Cluster) -> None:
    save = ["job", "set", "pick", "--choice", "env=a,b", "--", "-"]
    for guess in ("{env}", "$env", "${env}"):
        done = cluster.nl(*save, input=f"#!/bin/sh\necho {guess}\n")
        assert done.returncode == 2 and 'write "$NODELINK_PARAM_ENV"' in done.stderr, done
    ok(cluster, *save, input='#!/bin/sh\necho "$NODELINK_PARAM_ENV"\n')
    assert ok(cluster, "job", "run", "pick", "a1", "env=b").stdout == "b\n"


def test_a_script_with_mixed_line_ends(cluster: Cluster) -> None:
    def run(script: bytes) -> tuple[bytes, bytes]:
        done = ok(cluster, "run", "a1", "--", "-", input=script, text=False)
        return done.stdout, done.stderr

    converted = b"nodelink: the script has Windows line endings; they were converted\n"
    assert run(b"#!/bin/sh\r\necho a\necho b\r\n") == (b"a\nb\n", converted)
    assert run(b"set -e\n\r\necho b\r\n") == (b"b\n", converted)
    assert run(b"cat <<E\na\r\nE\n") == (b"a\r\n", b"")
    refused = cluster.nl("run", "a1", "--", "-", input=b"echo a\necho b\r\n", text=False)
    assert refused.returncode == 2 and b"remove them with sed 's/\\r$//'" in refused.stderr

    job = {"name": "crlf", "script": "#!/bin/bash\r\necho a\necho b\r\n"}
    assert Api(cluster, "n1").ask("PUT", "/v1/jobs/crlf", job).status in (200, 201)
    assert ok(cluster, "job", "run", "crlf", "a1", text=False).stdout == b"a\nb\n"
    assert cluster.json("job", "show", "crlf")["cmd"] == "#!/bin/bash\necho a\necho b\n"


def test_quiet_shows_only_output_and_failures(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    def run(command: str, *flags) -> tuple[int, str, str]:
        done = cluster.nl("run", "--all", "-q", *flags, "--", command)
        return done.returncode, done.stdout, done.stderr

    on_a3 = "[ $NODELINK_AGENT_ID = a3 ] && echo found"
    line = "---------------\n"
    assert run(f"{on_a3}; true") == (0, "a3 | found\n", "")
    assert run(f"{on_a3}; true", "-b") == (0, f"{line}a3\n{line}found\n", "")
    assert run("true", "--diff", "--output-dir", tmp_path) == (0, "", "")
    assert run(on_a3) == (1, "a3 | found\n", "exit code 1: a[1-2]\n1 of 3 succeeded\n")
    assert run("[ $NODELINK_AGENT_ID = a2 ] && exit 4; exit 9") == (
        1, "", "exit code 4: a2\nexit code 9: a[1,3]\n0 of 3 succeeded\n")
    code, _, report = run("false", "--batch", "1", "--stop-after", "1")
    assert code == 1 and report.count("not_started") == 2 and "was stopped" in report, report
    assert run("true", "-o", "json")[0] == 2


def test_completion_offers_labels_parameters_and_the_hosts_of_cp(cluster: Cluster) -> None:
    """Completion gives up on a cluster that stalls, so each attempt may be repeated."""
    for typed, expected in [
        ("run a3,ro", "a3,role=web"),
        ("run note=", ""),  # a shell would execute this label's value
        ("agent list -l x=1,role=", "x=1,role=web"),
        ("agent label a3 ro", "role=web"),
        ("task list -l ro", ""),
        ("job run deploy e", "env=prod env=test"),
        ("job run deploy a1 env=prod ", "version="),
        ("job run deploy a1", "a1"),
        ("schedule add s --job deploy -p env=t", "env=test"),
        ("cp x ", ":files a1: a2: a3: @front:"),
        ("cp ./", ":files"),
        ("cp a1:/e", ""),
    ]:
        words = ["__complete", *typed.split(" ")]
        wait_for(typed, lambda: ok(cluster, *words).stdout.split() == expected.split())


INTERACTIVE = {
    "bash": (["bash", "--norc", "-i"], "source <(nodelink completion bash)"),
    "zsh": (["zsh", "-f", "-i"],
            "bindkey -e; autoload -U compinit; compinit -u -D; source <(nodelink completion zsh)"),
}
COMPLETED = {
    "run role=w": "run role=web END",
    "job run deploy ver": "job run deploy version=END",
    "job run deploy env=p": "job run deploy env=prod END",
    "cp x a2": "cp x a2:END",
    "cp a3": "cp a3END",  # the file a3.txt matches too
    "cp fil": "cp file END",
}


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_shells_insert_the_completions(cluster: Cluster, shell: str,
                                       tmp_path: pathlib.Path) -> None:
    for name in ("a3.txt", "file"):
        (tmp_path / name).touch()
    env = cluster.env | {"PATH": f"{cluster.bin}:{os.environ['PATH']}", "TERM": "xterm"}

    def fish_offers(typed: str) -> set[str]:
        script = "nodelink completion fish | source; complete -C $argv[1]"
        out = subprocess.run(["fish", "--no-config", "-c", script, f"nodelink {typed}"], env=env,
                             cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        return {line.split("\t")[0] for line in out.splitlines()}

    def after_tab(typed: str) -> str:
        result = tmp_path / "result"
        result.unlink(missing_ok=True)
        os.write(master, f"nodelink {typed}\tEND >result\x01echo \n".encode())

        def written() -> str:
            while select.select([master], [], [], 0)[0]:
                os.read(master, 65536)
            text = result.read_text() if result.exists() else ""
            return text if text.endswith("\n") else ""

        return wait_for(f"the completion of {typed}", written).removeprefix("nodelink ").strip()

    if shell == "fish":
        for typed, expected in [("run role=w", {"role=web"}), ("cp a3", {"a3:", "a3.txt"}),
                                ("job run deploy ver", {"version="})]:
            wait_for(typed, lambda: fish_offers(typed) == expected)
        return
    argv, setup = INTERACTIVE[shell]
    master, slave = pty.openpty()
    process = subprocess.Popen(["setsid", "--ctty", *argv], stdin=slave, stdout=slave, stderr=slave,
                               env=env, cwd=tmp_path)
    try:
        os.write(master, f"{setup}\n".encode())
        for typed, expected in COMPLETED.items():
            wait_for(expected, lambda: after_tab(typed) == expected)
    finally:
        process.kill()
        process.wait()
        os.close(master)
        os.close(slave)
