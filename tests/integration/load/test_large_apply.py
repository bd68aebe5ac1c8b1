"""Large changes of the configuration: their work on a node, and the limits of their size."""

import pathlib

import grpc
import pytest

from definitions import EMPTY, apply, do, login, record, refused, run_now
from harness import Cluster, stubs, wait_for
from loop_probe import LoopProbe

SCRIPT = "echo a line of a long script >/dev/null\n" * 250 + "echo finished"
LONG_JOB = {"name": "j", "argv": ["sh", "-c", SCRIPT]}


@pytest.fixture
def probe():
    cluster = Cluster(nodes=1, agents=0)
    probe = LoopProbe(cluster)
    with cluster:
        yield probe


@pytest.fixture(scope="module")
def node():
    with Cluster(nodes=1, agents=1) as cluster:
        yield cluster


@pytest.fixture
def c(node):
    yield node
    apply(node, EMPTY, "--prune")


def call_all(c, method, requests):
    kind = getattr(stubs()["control"], f"{method}Request")
    for call in [c.control("n1").ask(method, kind(**request)) for request in requests]:
        call.result()


def schedules(n, **fields):
    return [{"name": f"s{i}", "selection": "*", "cron": "0 3 29 2 *", "spec": {"cmd": "true"},
             **fields} for i in range(n)]


def work_of_apply(probe, config, *flags):
    with probe.measure() as work:
        apply(probe.cluster, config, *flags)
    return work.total


# ---- work -----------------------------------------------------------------------


def test_pruning_users_roles_and_mappings_takes_linear_work(probe):
    def prune(n):
        apply(probe.cluster, {
            "roles": [{"name": f"r{i}", "verbs": ["view"]} for i in range(n)],
            "users": [{"name": f"u{i}", "roles": ["viewer"]} for i in range(n)],
            "mappings": [{"name": f"g{i}", "roles": ["viewer"]} for i in range(n)]})
        call_all(probe.cluster, "CreateUserToken", [{"user": f"u{i}"} for i in range(n)])
        kept = [{"name": f"u{i}", "roles": ["viewer"]} for i in range(n // 2)]
        work = work_of_apply(probe, {**EMPTY, "users": kept}, "--prune")
        assert len(probe.cluster.json("token", "list")) == len(kept)
        apply(probe.cluster, EMPTY, "--prune")
        return work

    assert prune(400) < 6 * prune(100)


def test_a_new_token_does_not_examine_the_other_tokens(probe):
    def create(n):
        with probe.measure() as work:
            call_all(probe.cluster, "CreateUserToken", [{"user": "u"}] * n)
        return work.total

    apply(probe.cluster, {"users": [{"name": "u", "roles": ["viewer"]}]})
    first = create(100)
    create(800)
    assert create(100) < 2 * first


def test_a_time_zone_is_not_read_again_for_each_schedule(c):
    def bytes_read():
        return int(pathlib.Path(f"/proc/{c.node('n1')['pid']}/io").read_text().split()[1])

    def read_for(**fields):
        before = bytes_read()
        apply(c, {"schedules": schedules(400, **fields)}, "--dry-run")
        return bytes_read() - before

    size = pathlib.Path("/usr/share/zoneinfo/Europe/Berlin").stat().st_size
    assert read_for(timezone="Europe/Berlin") < read_for() + 200 * size


def test_schedules_share_the_work_on_their_hosts(probe):
    def create(first, end):
        call_all(probe.cluster, "CreateAgentToken",
                 [{"agent_id": f"h{i}"} for i in range(first, end)])
        return work_of_apply(probe, {"schedules": schedules(400)}, "--dry-run")

    few = create(0, 10)
    assert create(10, 1000) < 1.25 * few


def test_changing_a_job_does_not_copy_it_for_each_schedule(probe):
    def change(argv):
        apply(probe.cluster, {"jobs": [{"name": "j", "argv": argv}]})
        with probe.measure() as work:
            do(probe.cluster, "job", "set", "j", "--", *argv, "more")
        return work.total

    apply(probe.cluster, {"jobs": [{"name": "j", "argv": ["true"]}],
                          "schedules": schedules(300, spec={"job": "j"})})
    short = change(["echo", "word"])
    assert change(["echo"] + ["word"] * 200) < 3 * short


# ---- size -----------------------------------------------------------------------


def test_many_schedules_can_run_one_long_job(c):
    config = {"jobs": [LONG_JOB], "schedules": schedules(500, spec={"job": "j"})}
    assert len(apply(c, config)) == 501
    assert record(c, "s7").schedule.ByteSize() < 200
    assert apply(c, config) == apply(c, do(c, "export")) == []
    assert "a long script" in c.json("schedule", "show", "s7")["cmd"]
    assert run_now(c, "s7") == "finished\n"


def test_a_role_for_the_command_of_a_job_allows_its_schedule(c):
    argv = ["echo", "word" * 50]
    apply(c, {"jobs": [{"name": "j", "argv": argv}],
              "roles": [{"name": "r", "verbs": ["run"], "argv": argv}],
              "users": [{"name": "u", "roles": ["r"]}],
              "schedules": schedules(1, spec={"job": "j"}, owner="u")})
    assert run_now(c, "s0") == argv[1] + "\n"


def test_a_dry_run_refuses_changes_that_do_not_fit_into_the_log(c):
    # The request is below 4 MiB, but a stored schedule has its selector twice.
    selection = ",".join(f"{i:03}" + "h" * 96 for i in range(100))
    config = {"schedules": schedules(250, selection=selection)}
    for flags in (["--dry-run"], []):
        assert "larger than 4 MiB as the cluster stores them" in refused(c, config, *flags)


def test_a_dry_run_of_one_schedule_knows_the_limit_of_schedules():
    def request(name, **fields):
        schedule = {"name": name, "selection": "h", "every_ms": 10**10,
                    "plan": {"spec": {"cmd": "true"}}}
        return stubs()["control"].SetScheduleRequest(schedule=schedule, **fields)

    with Cluster(nodes=1, agents=0) as c:
        node = c.control("n1")
        for first in range(0, 20000, 1000):
            changes = [{"schedule": request(f"s{i}")} for i in range(first, first + 1000)]
            node.ApplyChanges(stubs()["control"].ListChangeProblemsRequest(changes=changes), 60)
        node.SetSchedule(request("s0", dry_run=True))
        for dry_run in (True, False):
            with pytest.raises(grpc.RpcError) as error:
                node.SetSchedule(request("new", dry_run=dry_run))
            assert error.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert "at most 20000 schedules" in error.value.details()


def test_pruning_users_stops_their_runs(c):
    do(c, "agent", "token", "create", "absent")
    apply(c, {"users": [{"name": name, "roles": ["operator"]} for name in ("ann", "bob")]})
    runs = []
    for name in ("ann", "bob"):
        spec = {"cmd": "true", "wait_for_agent_ms": 3600000}
        apply(c, {"schedules": schedules(1, name=name, selection="absent", owner=name, spec=spec)})
        runs.append(do(c, "schedule", "run-now", name, **login(c, name)).strip())
    assert not any(c.json("run", "show", run)["finished_ms"] for run in runs)
    apply(c, {"users": []}, "--prune")
    for run in runs:
        wait_for("the end of the run", lambda: c.json("run", "show", run)["finished_ms"])
    do(c, "agent", "delete", "absent")
