"""Hints that need a cluster, and the names that tables show."""

import json
import pathlib
from collections.abc import Iterator

import pytest
from harness import DISTANT_CRON, Cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as c:
        yield c


def test_an_id_of_the_wrong_kind_is_named(cluster: Cluster) -> None:
    task = cluster.submit("a1", "true")
    run = cluster.submit("a1", "sleep 600", options=["--batch", "1"])
    assert cluster.nl("schedule", "add", "yearly", "a1", "--cron", DISTANT_CRON, "--", "id").stdout
    for args, code, problem, instead in [
        (["task", "cancel", run], 1, f"{run} is a run, not a task", f"run cancel {run}"),
        (["task", "cancel", run[:7]], 1, f"{run} is a run", f"run cancel {run}"),
        (["task", "cancel", "missing", run], 1, f"{run} is a run", f"run cancel {run}"),
        (["task", "show", run], 1, "is a run", f"run show {run}"),
        (["task", "rerun", run], 125, "is a run", f"run --retry-failed {run}"),
        (["run", "cancel", task], 1, "is a task, not a run", f"task cancel {task}"),
        (["run", "--retry-failed", task], 125, "is a task", f"task rerun {task}"),
        (["logs", "yearly"], 1, "is a schedule, not a task or a run", "schedule logs yearly"),
        (["run", "pause", "a1"], 1, "a1 is an agent", "agent pause a1"),
    ]:
        done = cluster.nl(*args)
        assert done.returncode == code and problem in done.stderr, done
        assert f"next: nodelink {instead}\n" in done.stderr, done
    error = json.loads(cluster.nl("task", "show", run, "-o", "json").stderr)
    assert (error["code"], error["next"]) == ("NOT_FOUND", f"nodelink run show {run}")
    assert "never submitted" in cluster.nl("task", "show", "missing").stderr
    assert "lost in a restore" in cluster.nl("logs", "--follow", "missing").stderr
    assert cluster.json("run", "show", run)["state"] == "running"
    assert cluster.nl("run", "cancel", run).returncode == 0


def test_a_guessed_subcommand_of_run_gets_a_hint(cluster: Cluster) -> None:
    for args, hint in [(["stop", "k3x7qa"], "use: nodelink run cancel RUN"),
                       (["logs", "k3x7qa"], "use: nodelink logs RUN"),
                       (["a1", "uptime"], "put -- before")]:
        done = cluster.nl("run", *args)
        assert done.returncode == 2 and hint in done.stderr, done
    assert "agent stop is not known" in cluster.nl("run", "stop", "--", "true").stderr


def test_audit_refuses_a_selector_and_takes_a_time_range(cluster: Cluster) -> None:
    for selector in ("a1,a2", "a*", "role=web"):
        done = cluster.nl("audit", "--agent", selector)
        assert done.returncode == 2 and "name one agent" in done.stderr, done
    for word in ("first", "second"):
        assert cluster.nl("run", "a1", "--", f"sleep 1 # {word}").returncode == 0

    def times(*args: str) -> dict[str, str]:
        lines = cluster.json("audit", "--agent", "a1", *args)
        return {line["command"]: line["time"] for line in lines
                if line.get("command", "").startswith("sleep 1 #")}

    middle = times()["sleep 1 # second"]
    assert list(times("--until", middle)) == ["sleep 1 # first"]
    assert list(times("--since", middle)) == ["sleep 1 # second"]
    assert len(times("--since", "1h", "--until", "0s")) == 2
    assert cluster.nl("audit", "--since", "1h", "--until", "2h").returncode == 2


def test_a_backup_can_still_be_named_like_a_verb(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    assert cluster.nl("backup", tmp_path / "list").returncode == 0
    assert (tmp_path / "list").stat().st_size > 0


def test_tables_show_no_internal_names(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    assert cluster.nl("cp", "--mode", "0600", __file__, f"a*:{tmp_path}/f").returncode == 0
    assert cluster.nl("cp", "a1:/missing", tmp_path).returncode == 1
    task = cluster.json("task", "list", "-n", "1")[0]
    run = cluster.json("run", "list")[0]["id"]
    assert task["cmd"] == "(send) --size -- /missing"
    put, get = "(copy to host) --mode 0600 /", "(copy from host) /missing"
    for args, wanted in [(["task", "list"], [put, get]), (["task", "show", task["id"]], [get]),
                         (["run", "list"], [put]), (["run", "show", run], [put]),
                         (["failures"], [get]), (["audit"], [put, get, "(admin-token)"])]:
        text = cluster.nl(*args).stdout
        assert all(part in text for part in wanted), text
        assert not any(part in text for part in ("--size", "--sums", "(send)", "(settings)")), text


def test_guesses_from_other_tools_name_the_right_command(cluster: Cluster) -> None:
    for guess, hint in [
        ("agent drain a1", "use: nodelink agent pause AGENTS"),
        ("secret set password", "use: nodelink run AGENTS --secret NAME=FILE"),
        ("run a1 --serial 1 -- id", "use --batch SIZES"),
        ("run a1 --script deploy.sh", "use -- - ARG... < SCRIPT"),
        ("user add alice --hosts role=web", "nodelink role add --label"),
        ("role add web --allow run", "use --verb VERB"),
        ("role add web --verb run --agents role=web", "use --label KEY=VALUE"),
    ]:
        done = cluster.nl(*guess.split())
        assert done.returncode == 2 and hint in done.stderr, done
