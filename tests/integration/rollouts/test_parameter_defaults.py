"""A run keeps the parameter defaults with which it started."""

import pytest
from harness import Cluster, new_id, wait_for
from rollout_fleet import Fleet
from run_helpers import until, wait_run


@pytest.fixture(scope="module", name="cluster")
def shared_cluster():
    with Cluster(nodes=1, agents=3) as cluster:
        yield cluster


@pytest.fixture(name="f")
def fleet(cluster, tmp_path):
    f = Fleet(cluster, tmp_path)
    # The job's text does not name the variable; only this program reads it.
    (tmp_path / "tool").write_text(
        f"#!/bin/sh\necho $1 $NODELINK_PARAM_DIR >>{f.journal}\n{until(tmp_path / 'go')}\n"
        f"test ! -e {tmp_path}/$1.$NODELINK_AGENT_ID\n")
    (tmp_path / "tool").chmod(0o755)
    yield f
    (tmp_path / "go").touch()
    cluster.nl("unfinished", "clear", "*")


def save(f, job, default):
    tool = f.folder / "tool"
    f.ok("job", "set", job, "--on", "a1,a2", "--batch", "1", "--param", f"dir={default}",
         "--hooks-on", "a3", "--before", f"{tool} before", "--after", f"{tool} after",
         "--verify", f"{tool} verify", "--", tool, "command", "{dir}")


def expected(value):
    return [f"{role} {value}" for role in ("before", "command", "verify", "after")]


@pytest.mark.parametrize("change", ["edit", "remove"])
def test_a_run_keeps_its_defaults(f, change):
    job = new_id()
    save(f, job, "old")
    run = f.ok("job", "run", job, "--detach")
    f.reach("before old")
    if change == "edit":
        save(f, job, "new")
    else:
        f.ok("job", "remove", job)
    (f.folder / "go").touch()
    wait_run(f.cluster, run, "completed")
    assert f.took() == expected("old") * 2
    assert f.cluster.json("run", "show", run)["parameters"] == {}


def test_each_run_of_a_schedule_keeps_the_defaults_of_its_start(f):
    job = new_id()
    save(f, job, "saved")
    f.ok("schedule", "add", job, "a1,a2", "--every", "24h", "--job", job)
    save(f, job, "old")
    f.ok("schedule", "run-now", job)
    f.reach("before old")
    save(f, job, "new")
    (f.folder / "go").touch()
    run = wait_for("its run", lambda: f.cluster.json("schedule", "show", job)["last_run"])
    wait_run(f.cluster, run, "completed")
    assert f.took() == expected("old") * 2


def test_a_repeat_matches_and_a_retry_gets_the_current_defaults(f):
    job = new_id()
    (f.folder / "go").touch()
    save(f, job, "old")
    broken = f.breaks("command", "a2")
    run = f.ends(1, "job", "run", job, "--idempotency-key", job)["run"]
    assert f.ends(1, "job", "run", job, "--idempotency-key", job)["replayed"]
    broken.unlink()
    save(f, job, "new")
    f.took()
    f.retry(0, run)
    assert f.took() == expected("new")


def save_steps(f, job, default, second='"$NODELINK_PARAM_FLAG"'):
    flag = ["--param", f"flag={default}"]
    f.ok("job", "set", f"{job}-1", "--on", "a1", *flag, "--", "/bin/echo", "--x={flag}")
    f.ok("job", "set", f"{job}-2", "--on", "a2", *flag, "--",
         f"echo {second} >>{f.journal}; test ! -e {f.folder}/second.a2")
    f.ok("job", "set", job, *flag, "--step", f"{job}-1", "--step", f"{job}-2")


def test_a_retry_accepts_a_kept_default_that_starts_with_a_dash(f):
    job = new_id()
    save_steps(f, job, "-old")
    broken = f.breaks("second", "a2")
    run = f.ends(1, "job", "run", job)["run"]
    save_steps(f, job, "-new")
    again = f.retry(1, run)["run"]
    broken.unlink()
    f.retry(0, again, "--idempotency-key", job)
    assert f.retry(0, again, "--idempotency-key", job)["replayed"]
    assert f.took() == ["-old"] * 3


def test_a_kept_value_of_a_user_is_still_checked(f):
    job = new_id()
    save_steps(f, job, "default")
    f.breaks("second", "a2")
    run = f.ends(1, "job", "run", job, "flag=two words")["run"]
    save_steps(f, job, "default", second="$NODELINK_PARAM_FLAG")
    assert "can't contain spaces" in f.refused("run", "--retry-failed", run)
