"""Schedule health: failures are visible, and missed times and clock jumps are handled."""

import struct

import pytest

from harness import Cluster, new_id, preload, wait_for
from http_client import Api

HOUR = 3600


@pytest.fixture(scope="module")
def fleet():
    with Cluster(nodes=1, agents=3) as cluster:
        yield cluster


@pytest.fixture
def add(fleet):
    names = []

    def add_schedule(*args, name=None):
        name = name or new_id("s")
        names.append(name)
        done = fleet.nl("schedule", "set", name, *args)
        assert done.returncode == 0, done.stderr
        return name, done.stderr

    yield add_schedule
    for name in names:
        fleet.nl("schedule", "remove", name)
    for run in fleet.json("run", "list", "--state", "running"):
        fleet.nl("run", "cancel", run["id"])


def health(cluster, name):
    return cluster.json("schedule", "show", name)["health"]


def wait_health(cluster, name, state):
    return wait_for(f"{name} is {state}",
                    lambda: (h := health(cluster, name))["state"] == state and h)


def lines(path):
    return path.read_text().split() if path.exists() else []


def test_a_selector_that_matches_nothing(fleet, add):
    name, said = add("role=wbe", "--every", "1s", "--", "true")
    assert "no agent" in said and "role=wbe" in said
    wait_for("two failures", lambda: health(fleet, name)["consecutive_failures"] >= 2)
    assert "failing: no agent matches" in fleet.nl("schedule", "list").stdout
    assert "no agent matches" in fleet.nl("schedule", "show", name).stdout
    wait_for("the status", lambda: "failing or late: 1" in fleet.nl("status").stdout)
    metrics = Api(fleet, "n1").ask("GET", "/metrics").body.decode()
    assert 'nodelink_schedules{state="failed"} 1\n' in metrics
    assert 'nodelink_schedules{state="ok"} 0\n' in metrics
    assert f'nodelink_schedule_consecutive_failures{{schedule="{name}"}}' in metrics
    assert fleet.nl("agent", "label", "a1", "role=wbe").returncode == 0
    recovered = wait_health(fleet, name, "ok")
    assert recovered["consecutive_failures"] == 0 and recovered["last_success_ms"] > 0


def test_a_removed_group_and_a_removed_job(fleet, add):
    assert fleet.nl("group", "set", "web", "a1").returncode == 0
    assert fleet.nl("job", "set", "tidy", "--", "true").returncode == 0
    by_group, _ = add("@web", "--every", "1s", "--", "true")
    by_job, _ = add("a2", "--every", "1s", "--job", "tidy")
    for kind, name, schedule in (("group", "web", by_group), ("job", "tidy", by_job)):
        done = fleet.nl(kind, "remove", name)
        assert done.returncode == 1 and f"schedule {schedule}" in done.stderr
        assert fleet.nl(kind, "remove", name, "--no-warn", "broken-dependent").returncode == 0
    wait_for("the group is named", lambda: "web" in health(fleet, by_group)["reason"])
    wait_for("the job is named", lambda: "tidy" in health(fleet, by_job)["reason"])


def test_only_paused_agents_and_a_failed_single_time(fleet, add):
    assert fleet.nl("agent", "pause", "a3").returncode == 0
    nowhere, _ = add("a3", "--every", "1s", "--", "true")
    once = new_id("s")
    try:
        fleet.schedule_soon(once, "a1", "--", "false")
        assert "paused" in wait_health(fleet, nowhere, "failing")["reason"]
        assert wait_health(fleet, once, "failing")["last_result"] == "failed"
    finally:
        fleet.nl("schedule", "remove", once)
        fleet.nl("agent", "resume", "a3")


@pytest.mark.parametrize("overlap", ["forbid", "skip-host"])
def test_a_hung_host(fleet, add, tmp_path, overlap):
    ran = tmp_path / "ran"
    command = f'echo $NODELINK_AGENT_ID >> {ran}; [ "$NODELINK_AGENT_ID" != a1 ] || sleep 600'
    name, _ = add("a[1-2]", "--every", "1s", "--overlap", overlap, "--", command)
    wait_for("three failures", lambda: health(fleet, name)["consecutive_failures"] >= 3)
    wait_for("a1 has started", lambda: "a1" in lines(ran))
    assert lines(ran).count("a1") == 1
    if overlap == "forbid":
        assert "still active" in health(fleet, name)["reason"] and lines(ran).count("a2") <= 1
    else:
        wait_for("a2 continues", lambda: lines(ran).count("a2") >= 3)
        assert "busy" in health(fleet, name)["reason"]


def test_an_agent_that_is_paused_while_its_task_waits(fleet, add, tmp_path):
    ran = tmp_path / "ran"
    fleet.kill("a2")
    wait_for("a2 is disconnected", lambda: "a2" not in fleet.owners())
    try:
        add("a[1-2]", "--every", "1s", "--", f"echo x >> {ran}")
        wait_for("the first run", lambda: lines(ran))
        assert fleet.nl("agent", "pause", "a2").returncode == 0
        wait_for("later runs", lambda: len(lines(ran)) >= 3)
    finally:
        fleet.nl("agent", "resume", "a2")
        fleet.start("a2")


def test_setting_it_again_keeps_its_time_and_its_pause(fleet, add):
    name, _ = add("a1", "--every", "1h", "--", "true")

    def set_again(command):
        add("a1", "--every", "1h", "--", command, name=name)
        return fleet.json("schedule", "show", name)

    first = fleet.json("schedule", "show", name)["next_ms"]
    assert set_again("true")["next_ms"] == first
    assert set_again("echo changed")["next_ms"] == first
    assert fleet.nl("schedule", "pause", name).returncode == 0
    assert set_again("echo changed")["paused"]
    assert set_again("echo changed again")["paused"]


def test_an_unchanged_long_script_stays_paused(fleet, add):
    name, _ = add("a1", "--every", "1h", "--", "true")
    script = "true\n" + "# padding\n" * 20000
    for paused in (False, True):
        done = fleet.nl("schedule", "set", name, "a1", "--every", "1h", "--", "-", input=script)
        assert done.returncode == 0, done.stderr
        assert fleet.json("schedule", "show", name)["paused"] == paused
        fleet.nl("schedule", "pause", name)


# ---- clocks -----------------------------------------------------------------------------------

SHIFTED = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile long long *seconds;

__attribute__((constructor)) static void map_shift(void) {
    int fd = (int)syscall(SYS_openat, AT_FDCWD, getenv("CLOCK_SHIFT"), O_RDONLY);
    seconds = mmap(NULL, sizeof *seconds, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
}

int clock_gettime(clockid_t id, struct timespec *ts) {
    int rv = (int)syscall(SYS_clock_gettime, id, ts);
    ts->tv_sec += id == CLOCK_REALTIME && seconds != NULL ? *seconds : 0;
    return rv;
}
"""


class Clocks:
    """The wall clocks of all nodes, which can be moved while the nodes run."""

    def __init__(self, cluster):
        self.cluster, self.file = cluster, cluster.dir / "shift"
        self.file.write_bytes(bytes(8))
        self.restart()

    def shift(self, seconds):
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", seconds))

    def restart(self, seconds=0):
        cluster = self.cluster
        env = preload(cluster.dir, SHIFTED) | {"CLOCK_SHIFT": str(self.file)}
        for name in cluster.names():
            cluster.kill(name)
        self.shift(seconds)
        for name in cluster.names():
            done = cluster.nl("local", "start", name, "--dir", cluster.dir, env=env)
            assert done.returncode == 0, done.stderr
        cluster.wait_healthy()


def test_every_missed_time_runs(tmp_path):
    ran = tmp_path / "ran"
    with Cluster(nodes=1, agents=1) as cluster:
        clocks = Clocks(cluster)
        cluster.nl("schedule", "add", "hourly", "a1", "--every", "1h", "--missed", "all", "--",
                   f"echo begin >> {ran}; sleep 0.2; echo end >> {ran}")
        clocks.restart(5 * HOUR + 100)
        wait_for("five runs", lambda: lines(ran).count("end") >= 5)
        wait_health(cluster, "hourly", "ok")
        assert lines(ran) == ["begin", "end"] * 5


def test_a_hung_host_does_not_stop_the_missed_times_of_the_others(tmp_path):
    ran = tmp_path / "ran"
    command = f'echo $NODELINK_AGENT_ID >> {ran}; [ "$NODELINK_AGENT_ID" != a1 ] || sleep 600'
    with Cluster(nodes=1, agents=2) as cluster:
        clocks = Clocks(cluster)
        cluster.nl("schedule", "add", "hourly", "--all", "--every", "1h", "--missed", "all",
                   "--overlap", "skip-host", "--", command)
        clocks.restart(2 * HOUR + 100)
        wait_for("the first missed time", lambda: sorted(lines(ran)) == ["a1", "a2"])
        cluster.wait_task(cluster.json("run", "list")[0]["id"] + "-2")
        clocks.shift(3 * HOUR + 200)
        wait_for("the other two", lambda: sorted(lines(ran)) == ["a1", "a2", "a2", "a2"])


def test_the_cluster_recovers_when_all_clocks_return(tmp_path):
    with Cluster(nodes=3, agents=2) as cluster:
        clocks = Clocks(cluster)
        for name, every in (("often", "1s"), ("daily", "24h")):
            cluster.nl("schedule", "add", name, "a1", "--every", every, "--", "true")
        due_ms = cluster.json("schedule", "show", "daily")["next_ms"]
        clocks.shift(30 * 24 * HOUR)
        wait_health(cluster, "daily", "ok")
        cluster.nl("schedule", "add", "young", "a1", "--every", "1h", "--", "true")
        # This task's next attempt is still in the future when the clocks are set back.
        go = tmp_path / "go"
        retried = cluster.submit("a2", f"[ -e {go} ]",
                                 options=["--attempts", "100", "--retry-delay-max", "1s"])
        wait_for("a second attempt", lambda: cluster.task(retried)["attempt"] > 1)
        clocks.shift(0)
        go.touch()
        assert cluster.wait_task(retried)["state"] == "completed"
        paused = cluster.nl("run", "--all", "--batch", "1", "--pause", "1s", "--", "true")
        assert paused.returncode == 0
        wait_for("it fires at the present time",
                 lambda: cluster.json("schedule", "show", "often")["last_ms"] < due_ms - HOUR * 1000
                 and health(cluster, "often")["last_success_ms"] < due_ms)
        assert cluster.json("schedule", "show", "young")["next_ms"] < due_ms
        # The daily schedule already fired for tomorrow during the clock jump, so it skips that day.
        assert cluster.json("schedule", "show", "daily")["next_ms"] == due_ms + 24 * HOUR * 1000
        assert len(cluster.json("run", "list", "--schedule", "daily")) == 1
        cluster.verify()
