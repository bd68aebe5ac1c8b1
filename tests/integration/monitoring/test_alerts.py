"""Each shipped alert fires on a real cluster when its condition is made, and only then; and every
expression of the shipped dashboard finds something there."""

import json
import os
import re
import shutil
import signal
import subprocess
import time

import pytest
from clone import Clone
from disk_faults import MIB, Inject, SmallDisk, needs_mount
from harness import BIN, ROOT, Cluster, Timeout, wait_for
from node_control import data_dir
from openssl_certs import make_ca, make_cert, openssl
from ports import free_port
from prometheus import Prometheus

WATCHES_MAX = 5
DASHBOARD = ROOT / "deploy/grafana/nodelink.json"
# A stalled process changes these series. With the shortened rules, that rightly raises an alert or
# interrupts one.
STALL_SERIES = (
    "up",
    "nodelink_raft_role",
    "nodelink_raft_voters_heard",
    "nodelink_failures_tolerated",
    "nodelink_peer_link_broken",
    'nodelink_schedules{state="late"}',
    'nodelink_agent_transitions_total{to="unreachable"}',
)


class TlsNode:
    """One node with certificates, a cluster of its own."""

    def __init__(self, directory):
        self.dir = directory
        make_ca(directory, "ca")
        make_cert(directory, "n1")
        self.http = f"127.0.0.1:{free_port()}"
        grpc, raft = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        (directory / "secret").write_text("0123456789abcdef0123456789abcdef\n")
        os.chmod(directory / "secret", 0o600)
        (directory / "conf").write_text(
            f"node-id = 1\nnode-name = n1\ncluster-name = tls\ndata-dir = {directory}/data\n"
            f"members = n1/1/{raft}/{grpc}\nbootstrap = true\nhttp-listen = {self.http}\n"
            f"cluster-secret-file = {directory}/secret\nadmin-token-sha256 = {'0' * 64}\n"
            f"tls-ca-file = {directory}/ca.pem\ntls-cert-file = {directory}/n1.pem\n"
            f"tls-key-file = {directory}/n1.key\n"
        )

    def __enter__(self):
        self.log = open(self.dir / "log", "w")
        self.process = subprocess.Popen(
            [BIN / "nodelinkd", "--config", self.dir / "conf"], stderr=self.log
        )
        return self

    def __exit__(self, kind, value, trace):
        self.process.terminate()
        self.process.wait(30)
        self.log.close()

    def certify(self, days):
        """New certificates as a rotation would put them there."""
        pem, new = self.dir / "ca.pem", self.dir / "ca.new"
        openssl("x509", "-in", pem, "-signkey", self.dir / "ca.key", "-days", days, "-out", new)
        new.rename(pem)
        make_cert(self.dir, "n1", days=days)


class World:
    def __init__(self, cluster, tls, prometheus):
        self.cluster, self.tls, self.prometheus = cluster, tls, prometheus

    def http(self, name):
        return self.cluster.node(name)["http"]

    def wait_scraped(self):
        """All nodes have answered a scrape that started after this call."""
        fresh = f"up == 1 and timestamp(up) > {time.time()}"
        wait_for("all are scraped", lambda: len(self.prometheus.query(fresh)) == 4)
        self.wait_evaluation()

    def wait_evaluation(self):
        last = self.prometheus.evaluated()
        wait_for("the next evaluation", lambda: self.prometheus.evaluated() != last)

    def disturbed(self, since):
        """Whether the raw series show a stall or restart that can affect alerts after `since`."""
        window = int(time.monotonic() - since) + 5
        return any(self.prometheus.query(f"changes({s}[{window}s]) > 0") for s in STALL_SERIES)

    def firing(self):
        """Leaves out NodelinkFsyncSlow for a node that measured a slow write among fast ones. On a
        busy machine a write can wait for the processor, and on an idle node that one write is the
        99th percentile."""
        alerts = self.prometheus.firing()
        fast = 'nodelink_raft_fsync_seconds_bucket{le="0.1"}'
        slow = f"nodelink_raft_fsync_seconds_count - ignoring(le) ({fast} > 0)"
        found = self.prometheus.query(f"max_over_time(({slow})[20s:500ms]) > 0")
        return alerts - {("NodelinkFsyncSlow", labels["instance"]) for labels, _ in found}

    def expect(self, *alerts, seconds=30):
        """Exactly these alerts fire for three consecutive evaluations. A change in between fails
        the test, unless the raw series show a cause. Then the count starts again."""
        want = set(alerts)

        def steady():
            since = time.monotonic()
            if self.firing() != want:
                return False
            for _ in range(2):
                self.wait_evaluation()
                if (found := self.firing()) != want:
                    assert self.disturbed(since), f"not only {want}: {found}"
                    return False
            return True

        try:
            wait_for(f"firing: {want}", steady, seconds)
        except Timeout as e:
            raise AssertionError(f"{e}; but fire: {self.prometheus.firing()}") from None


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    sets = (f"watches-max={WATCHES_MAX}", "unreachable-after=3s", "disconnect-grace=600s")
    agent_sets = ("backoff-start=100ms", "backoff-cap=300ms")
    directory = tmp_path_factory.mktemp("tls")
    # In memory: on a disk that other tests keep busy, the alert for a slow disk would rightly fire.
    with Cluster(nodes=3, agents=3, sets=sets, agent_sets=agent_sets, under="/dev/shm") as cluster:
        with TlsNode(directory) as tls:
            tls.certify(365)
            jobs = {
                "nodelink": ([n["http"] for n in cluster.config()["nodes"]], "https"),
                "nodelink-cluster-tls": ([tls.http], "https"),
            }
            with Prometheus(jobs) as prometheus:
                yield World(cluster, tls, prometheus)


def followers(cluster):
    leader = cluster.leader()
    return [n for n in cluster.names() if n != leader]


def follower(cluster):
    return followers(cluster)[0]


def test_nothing_fires_on_a_healthy_cluster(world):
    world.wait_scraped()
    for agent in ("a1", "a2", "a3"):
        assert world.cluster.nl("run", agent, "--", "seq", "1000").returncode == 0
    world.expect()


# What a healthy cluster has nothing to show for, with the reason.
EMPTY = {}


def test_each_expression_of_the_dashboard_finds_something(world):
    panels = json.loads(DASHBOARD.read_text())["panels"]
    expressions = [t["expr"] for p in panels for t in p["targets"]]
    assert len(expressions) > 25
    for raw in expressions:
        expression = raw.replace("$__rate_interval", "20s").replace("$job", ".*")
        assert "$" not in expression
        found = wait_for(f"data for {raw}", lambda: world.prometheus.query(expression), 20)
        assert found, raw


def test_stat_panels_use_instant_queries():
    """With a range query, a panel would also show former leaders and outdated counts."""
    panels = [p for p in json.loads(DASHBOARD.read_text())["panels"] if p["type"] != "timeseries"]
    assert panels
    for panel in panels:
        assert all(t["instant"] and not t["range"] for t in panel["targets"]), panel["title"]


def test_names_in_rules_and_dashboard_are_on_the_page(world):
    """An expression over a name that nobody has would be silent for ever."""
    text = (ROOT / "deploy/prometheus/nodelink.rules.yml").read_text() + DASHBOARD.read_text()
    names = set(re.findall(r"\b(?:nodelink|process)_[a-z_]+[a-z]\b(?=[{\[\\ )])", text))
    assert len(names) > 20
    # It has series only while a schedule fails: test_schedule_keeps_failing checks that name.
    names.remove("nodelink_schedule_consecutive_failures")
    names.remove("nodelink_schedule_skipping_seconds")  # see schedules/test_skipped_hosts.py
    for name in sorted(names):
        wait_for(name, lambda: world.prometheus.query(f'count({{__name__="{name}"}})'))


def test_queue_near_its_bound(world):
    task = world.cluster.submit("a1", "sleep", "600")
    node = world.cluster.names()[0]
    addr = world.cluster.addr(node)
    readers = [
        world.cluster.spawn("task", "logs", task, "-f", "--addr", addr) for _ in range(WATCHES_MAX)
    ]
    world.expect(("NodelinkQueueNearBound", world.http(node), "watches"))
    for r in readers:
        r.kill()
        r.communicate()
    world.expect()
    world.cluster.nl("task", "cancel", task)


def test_schedule_keeps_failing(world):
    panels = json.loads(DASHBOARD.read_text())["panels"]
    panel = next(p for p in panels if p["title"] == "Consecutive failures by schedule")
    r = world.cluster.nl("schedule", "add", "broken", "--every", "1s", "a1", "--", "false")
    assert r.returncode == 0, r.stderr
    try:
        world.expect(("NodelinkScheduleFailed",), ("NodelinkScheduleKeepsFailing",))
        expression = panel["targets"][0]["expr"].replace("$job", ".*")
        [(labels, failures)] = wait_for("the panel", lambda: world.prometheus.query(expression))
        assert labels == {"schedule": "broken"} and failures >= 3
    finally:
        world.cluster.nl("schedule", "remove", "broken")
    world.expect()


def test_slow_disk(world):
    node = follower(world.cluster)
    calls = "io_submit,fdatasync,fsync,pwritev2,pwrite64"
    rules = [f"{c}:delay_exit=150000" for c in calls.split(",")]
    expected = {("NodelinkFsyncSlow", world.http(node))}
    with Inject(world.cluster.node(node)["pid"], *rules):
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            world.cluster.nl("run", "a1", "--", "true")
            fires = world.prometheus.firing()
            if fires == expected:  # a scrape of the slowed node can time out in between
                break
        assert fires == expected
    wait_for("the alert ends", lambda: not fires & world.prometheus.firing(), 30)
    world.expect()


def test_slow_write_does_not_hide_other_alerts(world):
    """A slow write, as a busy machine causes at any time, beside the alerts that a test expects."""
    slow, down = followers(world.cluster)
    rules = [f"{c}:delay_exit=150000" for c in ("io_submit", "fdatasync", "pwritev2", "pwrite64")]
    alert = ("NodelinkFsyncSlow", world.http(slow))

    def fires():
        world.cluster.nl("run", "a1", "--", "true")
        return alert in world.prometheus.firing()

    world.cluster.kill(down)
    with Inject(world.cluster.node(slow)["pid"], *rules):
        wait_for("the alert fires", fires, 40)
        world.expect(("NodelinkNodeDown", world.http(down)), ("NodelinkQuorumAtRisk",))
    world.cluster.start(down)
    world.expect()


def test_agents_lost(world):
    pid = world.cluster.agent("a2")["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        world.expect(("NodelinkAgentsLost",), seconds=60)
    finally:
        os.kill(pid, signal.SIGCONT)
    world.cluster.wait_healthy()
    world.expect()


def test_two_hosts_under_one_id(world):
    with Clone(world.cluster, "a3") as clone:
        clone.start("a3")
        world.expect(("NodelinkAgentShared",))
    for name in world.cluster.names():  # they would remember it for minutes, in memory
        world.cluster.kill(name)
        world.cluster.start(name)
        world.cluster.wait_healthy()
    world.expect()


def test_certificate_near_its_end(world):
    world.tls.certify(5)
    http = world.tls.http
    world.expect(
        ("NodelinkCertificateExpiring", http, "ca"), ("NodelinkCertificateExpiring", http, "node")
    )
    world.tls.certify(365)
    world.expect()


def test_node_down_and_quorum_at_risk(world):
    node = follower(world.cluster)
    http = world.http(node)
    world.cluster.kill(node)
    world.expect(("NodelinkNodeDown", http), ("NodelinkQuorumAtRisk",))
    world.cluster.start(node)
    world.expect()


def test_no_leader(world):
    leader = world.cluster.leader()
    others = [n for n in world.cluster.names() if n != leader]
    down = [("NodelinkNodeDown", world.http(n)) for n in others]
    for n in others:
        world.cluster.kill(n)
    world.expect(("NodelinkNoLeader",), *down)
    world.cluster.kill(leader)
    world.expect(("NodelinkNoLeader",), *down, ("NodelinkNodeDown", world.http(leader)))
    for n in world.cluster.names():
        world.cluster.start(n)
    world.cluster.wait_healthy()


@needs_mount
def test_disk_short(world):
    """The last one: it leaves the node down, as its disk is gone."""
    cluster, node = world.cluster, follower(world.cluster)
    cluster.kill(node)
    data = data_dir(cluster, node)
    old = data.rename(data.with_name("data.old"))
    data.mkdir(mode=0o700)
    with SmallDisk(data) as disk:
        try:
            shutil.copytree(old, data, dirs_exist_ok=True)
            data.chmod(0o700)
            cluster.start(node)
            world.wait_scraped()
            world.expect()
            disk.leave(32 * MIB)
            world.expect(("NodelinkDiskShort", world.http(node)))
            r = cluster.nl("status")
            note = rf"! {node} is low on disk space: (\d+) MiB free, and a leader needs 64"
            free = re.search(note, r.stdout)
            # what was left, or less by a segment of the log that was made since
            assert r.returncode == 1 and free and 0 < int(free[1]) <= 32, r.stdout
            disk.clear()
            world.expect()
            cluster.wait_healthy()
        finally:
            cluster.kill(node)
