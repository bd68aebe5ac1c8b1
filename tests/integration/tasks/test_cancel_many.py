"""`task cancel` with several ids or with filters, and `schedule logs`."""

from collections.abc import Iterator

import pytest
from harness import DISTANT_CRON, Cluster, stubs
from people import People


@pytest.fixture(scope="module")
def people() -> Iterator[People]:
    with Cluster(nodes=1, agents=2) as cluster:
        made = People(cluster)
        made.do("agent", "pause", "a*")
        yield made


def pending(people: People) -> set[str]:
    return {t["id"] for t in people.cluster.json("task", "list", "-s", "pending", "-n", "0")}


def queue_task(people: People, agent: str, command: str) -> str:
    task: str = people.cluster.submit(agent, command, options=["--wait-for-agent", "1h"])
    return task


def test_several_ids(people: People) -> None:
    cluster = people.cluster
    one, two, three = (queue_task(people, "a1", "true") for _ in range(3))
    assert people.do("task", "cancel", one, two[:8]) == "2 tasks: 2 cancelled before starting"
    assert pending(people) == {three}
    done = cluster.nl("task", "cancel", "missing", one, three)
    assert done.returncode == 1 and "missing" in done.stderr, done
    assert done.stdout == "3 tasks: 1 cancelled before starting, 1 already ended, 1 not cancelled\n"
    outcomes = {t["id"]: t["outcome"] for t in cluster.json("task", "cancel", one, "missing")}
    assert outcomes == {one: "too_late", "missing": "failed"}


def test_filters_cancel_a_queue_of_several_pages_and_nothing_else(people: People) -> None:
    cluster = people.cluster
    kept = {queue_task(people, "a2", "runaway"), queue_task(people, "a1", "true")}
    request = stubs()["control"].SubmitTaskRequest
    control = cluster.control("n1")
    spec = {"agent_id": "a1", "cmd": "runaway", "wait_for_agent_ms": 3_600_000}
    queue = (request(task_id=f"q{i}", spec=spec) for i in range(520))
    for _ in control.SubmitTasks(queue):
        pass
    cancel = ["task", "cancel", "--agent", "a1", "--command", "runaway"]
    assert len(cluster.json(*cancel, "--dry-run")) == 520 == len(pending(people) - kept)
    assert people.do(*cancel, "--reason", "loop") == "520 tasks: 520 cancelled before starting"
    assert pending(people) == kept and "loop" in cluster.task("q0")["reason"]
    assert people.do(*cancel) == "0 tasks to cancel"
    for selector in ("none*", "role=none", "a1,!a1", "none"):
        cluster.nl("task", "cancel", "--agent", selector)
    assert pending(people) == kept
    people.do("task", "cancel", *kept)


def test_a_task_that_the_user_may_not_cancel_is_reported(people: People) -> None:
    task = queue_task(people, "a1", "true")
    done = people.nl("viewer", "task", "cancel", "--state", "pending")
    assert (done.returncode, done.stdout) == (1, "1 task: 1 not cancelled\n"), done
    assert "not allowed" in done.stderr and pending(people) == {task}
    assert people.nl("operator", "task", "cancel", "--state", "pending").returncode == 0


@pytest.mark.parametrize("args", [[], ["--dry-run"], ["--agent", ""], ["--command", ""],
                                  ["--state", "failed"], ["x", "--agent", "a1"],
                                  ["x", "--dry-run"]])
def test_an_unclear_selection_is_refused(people: People, args: list[str]) -> None:
    assert people.cluster.nl("task", "cancel", *args).returncode == 2


def test_a_repeated_filter_is_refused(people: People) -> None:
    cluster = people.cluster
    tasks = {queue_task(people, "a1", "true"), queue_task(people, "a2", "true")}
    for args in [["task", "cancel", "-a", "a1", "--agent", "a2"],
                 ["task", "cancel", "-c", "other", "-c", "true"],
                 ["task", "cancel", "--since", "1s", "--since", "1h"],
                 ["task", "list", "--by", "ann", "--by", "bob"],
                 ["run", "list", "--schedule", "x", "--schedule", "y"],
                 ["audit", "-u", "ann", "-u", "bob"]]:
        done = cluster.nl(*args)
        assert done.returncode == 2 and "is given twice" in done.stderr, done
    assert pending(people) == tasks
    people.do("task", "cancel", "-c", "true", "-c", "true")
    assert pending(people) == set()


def test_a_mistyped_agent_or_run_is_an_error(people: People) -> None:
    for flag in ("--agent", "--run"):
        for more in ([], ["--dry-run"]):
            done = people.cluster.nl("task", "cancel", flag, "typo", *more)
            assert done.returncode == 1 and "typo" in done.stderr, done
    run = people.cluster.submit("a1", "true", options=["--batch", "1"])
    assert people.do("task", "cancel", "--run", run, "--agent", "a2") == "0 tasks to cancel"


def test_schedule_logs_prints_the_latest_run(people: People) -> None:
    cluster = people.cluster
    people.do("agent", "resume", "a*")
    add = ["schedule", "set", "yearly", "a1", "--cron", DISTANT_CRON, "--"]
    people.do(*add, "echo first")
    for name, message in [("yearly", "has not started a run yet"), ("none", "no schedule")]:
        done = cluster.nl("schedule", "logs", name)
        assert done.returncode == 1 and message in done.stderr, done
    people.do("schedule", "run-now", "yearly")
    assert people.do("schedule", "logs", "yearly", "-f") == "a1 | first"
    people.do(*add, "echo one; echo two; exit 3")
    run = people.do("schedule", "run-now", "yearly")
    done = cluster.nl("schedule", "logs", "yearly", "-f")
    assert (done.returncode, done.stdout) == (1, "a1 | one\na1 | two\n") and run in done.stderr
    assert f"did not succeed on every agent; see nodelink run show {run}" in done.stderr
    assert people.do("schedule", "logs", "yearly", "--tail", "1") == "a1 | two"
