"""`nodelinkd recover` rebuilds the cluster from one node's data after most nodes are lost."""

import json
import os
import pty
import re
import shutil
import subprocess

from disk_faults import SmallDisk, needs_mount
from harness import BIN, SLOW, Cluster, Evidence, asan_options, wait_for
from node_control import config_of, data_dir, digest


def recover(cluster, name, *flags, code=0, **kw):
    r = subprocess.run([BIN / "nodelinkd", "recover", "--config", config_of(cluster, name),
                        *map(str, flags)], env=cluster.env, capture_output=True, text=True,
                       check=False, timeout=60 * SLOW, stdin=subprocess.DEVNULL, **kw)
    assert r.returncode == code, r.stdout + r.stderr
    return r.stdout + r.stderr


def look(cluster, name, *flags):
    return json.loads(recover(cluster, name, "--dry-run", "-o", "json", *flags))


def run_some(cluster, first, last):
    for i in range(first, last):
        assert cluster.nl("run", "a1", "--task-id", f"t{i}", "--", f"echo {i}").stdout == f"{i}\n"


def ended(cluster, last):
    """Checks that the first `last` tasks (t0, t1, ...) completed with the right output."""
    for i in range(last):
        assert cluster.wait_task(f"t{i}")["state"] == "completed"
        assert cluster.nl("task", "logs", f"t{i}").stdout == f"{i}\n"


def line_for(said, flag):
    """Returns the --others value from the command that `recover` printed for the next host."""
    return re.search(rf"nodelinkd recover {flag}--config \S+ --others (\S+)", said).group(1)


def test_two_of_three_are_lost(tmp_path):
    """Recovery keeps every acknowledged task and does not restart a running one. A data directory
    from before the recovery cannot rejoin."""
    with Cluster(agents=2) as cluster:
        run_some(cluster, 0, 8)
        evidence, go = Evidence(tmp_path), tmp_path / "go"
        wait = f"until [ -e {go} ]; do sleep 0.1; done"
        slow = cluster.submit("a2", evidence.command("slow", wait))
        cluster.wait_task(slow, states={"running"})
        survivor = cluster.leader()
        lost = [n for n in cluster.names() if n != survivor]
        assert "stop the node first" in recover(cluster, survivor, "--dry-run", code=1)
        for name in [*lost, survivor]:
            cluster.kill(name)
        kept = shutil.copytree(data_dir(cluster, lost[0]), tmp_path / "kept")
        for name in lost:
            shutil.rmtree(data_dir(cluster, name))

        before = digest(data_dir(cluster, survivor))
        found = look(cluster, survivor)
        assert (found["node"], found["newest"], found["problem"]) == (survivor, survivor, "")
        assert (found["agents"], found["tasks"], found["tasks_open"]) == (2, 9, 1)
        assert [m["name"] for m in found["members"]] == cluster.names()
        assert "--yes" in recover(cluster, survivor, code=2)
        assert digest(data_dir(cluster, survivor)) == before

        said = recover(cluster, survivor, "--yes")
        old = re.search(r"old files are in (\S+);", said).group(1)
        assert os.path.exists(f"{old}/identity") and "nodelinkd rejoin" in said
        for again in range(2):  # a second start must work too
            cluster.start(survivor)
            wait_for("the agents are back", lambda: cluster.owners().keys() == {"a1", "a2"}, 60)
            ended(cluster, 8 + again)
            run_some(cluster, 8 + again, 9 + again)
            cluster.kill(survivor)
            after = digest(data_dir(cluster, survivor))
            assert "start it, nothing is lost" in recover(cluster, survivor, "--yes", code=1)
            assert digest(data_dir(cluster, survivor)) == after
        cluster.start(survivor)
        go.touch()
        assert cluster.wait_task(slow)["state"] == "completed"
        assert evidence.starts() == {"slow": 1}

        shutil.copytree(kept, data_dir(cluster, lost[0]))
        cluster.start(lost[0])
        logs = [data_dir(cluster, n).parent / "nodelinkd.log" for n in (survivor, lost[0])]
        wait_for("it is refused", lambda: any("to another restore" in p.read_text() for p in logs))
        run_some(cluster, 10, 11)

        cluster.kill(lost[0])
        shutil.rmtree(data_dir(cluster, lost[0]))
        for name in lost:
            r = subprocess.run([BIN / "nodelinkd", "rejoin", "--yes", "--config",
                                config_of(cluster, name)], env=cluster.env, capture_output=True,
                               text=True, check=False, timeout=60 * SLOW)
            assert r.returncode == 0, r.stdout + r.stderr
            cluster.start(name)
        wait_for("all have a vote", lambda: [n["role"] for n in cluster.json("node", "list")] ==
                 ["voter"] * 3, 60)
        cluster.wait_healthy(60)
        cluster.kill(survivor)  # the other nodes must now have all the data
        ended(cluster, 11)


def test_the_newest_of_several():
    """Two of five nodes survive. `recover` on one survivor prints a command to run on the other,
    and that command names the survivor with the newest log."""
    with Cluster(nodes=5, agents=1) as cluster:
        run_some(cluster, 0, 2)
        leader = cluster.leader()
        older, *lost = [n for n in cluster.names() if n != leader]
        cluster.kill(older)
        run_some(cluster, 2, 4)
        for name in [*lost, leader]:
            cluster.kill(name)
        # The result is the same whichever survivor is examined first.
        line = line_for(recover(cluster, older, "--dry-run"), "--dry-run ")
        said = recover(cluster, leader, "--dry-run", "--others", line)
        assert f"on {leader}:" in said and line_for(said, "").startswith(line + ",")
        line = line_for(recover(cluster, leader, "--dry-run"), "--dry-run ")
        said = recover(cluster, older, "--dry-run", "--others", line)
        assert f"{leader} has the newer log" in said and f"on {leader}:" in said
        assert f"{leader} has the newer log" in recover(cluster, older, "--yes", "--others", line,
                                                        code=1)
        # With a third survivor there is a quorum, so recovery is refused.
        line = line_for(said, "--dry-run ")
        said = recover(cluster, lost[0], "--dry-run", "--others", line)
        assert "3 of 5 voters survive" in said and "start them all" in said
        assert "start them all" in recover(cluster, lost[0], "--yes", "--others", line, code=1)

        recover(cluster, leader, "--yes", "--others", line)
        now = look(cluster, leader)["survivors"][0]
        line = f"{leader}={now['term']}.{now['index']}.{now['incarnation']}"
        said = recover(cluster, older, "--yes", "--others", line, code=1)
        assert "already recovered or restored" in said and "nodelinkd rejoin" in said
        cluster.start(leader)
        ended(cluster, 4)


def test_asks_on_a_terminal():
    """`recover` asks for confirmation. Run as root, it keeps the files owned by the node's user."""
    with Cluster(agents=0) as cluster:
        names = cluster.names()
        for name in names:
            cluster.kill(name)
        folder = data_dir(cluster, names[0])
        owner = 65534 if os.geteuid() == 0 else os.geteuid()
        for path in (cluster.dir, folder.parent):
            path.chmod(0o755)
        for path in (folder, *folder.rglob("*")):
            os.chown(path, owner, -1)
        # LeakSanitizer cannot inspect a process that has changed its user.
        cluster.env["ASAN_OPTIONS"] = asan_options("detect_leaks=0")
        for answer, code in [("no", 1), ("y", 0)]:
            ours, theirs = pty.openpty()
            os.write(ours, f"{answer}\n".encode())
            r = subprocess.run([BIN / "nodelinkd", "recover", "--config",
                                config_of(cluster, names[0])], env=cluster.env, stdin=theirs,
                               capture_output=True, text=True, check=False, timeout=60 * SLOW)
            os.close(ours)
            os.close(theirs)
            assert r.returncode == code, r.stderr
            assert "becomes the only voter" in r.stdout and "[y/N]" in r.stderr
        assert {p.stat().st_uid for p in (folder, *folder.rglob("*"))} == {owner}


def test_what_is_damaged_is_refused():
    with Cluster(agents=1) as cluster:
        run_some(cluster, 0, 3)
        name = cluster.names()[0]
        for n in cluster.names():
            cluster.kill(n)
        raft = data_dir(cluster, name) / "raft"
        segment = next(p for p in sorted(raft.iterdir())
                       if re.match(r"open-|\d+-\d+$", p.name) and p.read_bytes()[:1] == b"\1")
        content = bytearray(segment.read_bytes())
        content[100] ^= 1
        segment.write_bytes(content)
        said = recover(cluster, name, "--dry-run", code=1)
        assert str(raft) in said and "segment" in said and "another survivor" in said
        assert said == recover(cluster, name, "--yes", code=1)
        shutil.rmtree(data_dir(cluster, name))
        assert "holds no node's data" in recover(cluster, name, "--dry-run", code=1)
        assert not data_dir(cluster, name).exists()
        for flags, words in [(["what"], "--config FILE"), (["--others", "n1"], "--others"),
                             (["-o", "yaml"], "format is json"), (["--no-such"], "no-such")]:
            assert words in recover(cluster, name, *flags, code=2)


@needs_mount
def test_disk_full():
    """On a full disk, `recover` leaves the old directory intact. It succeeds once there is
    space."""
    with Cluster(agents=1) as cluster:
        run_some(cluster, 0, 3)
        name = cluster.leader()
        for n in cluster.names():
            cluster.kill(n)
        data = data_dir(cluster, name)
        old = data.rename(data.with_name("data.old"))
        data.mkdir(mode=0o700)
        with SmallDisk(data, 64) as disk:
            subprocess.run(["cp", "-a", f"{old}/.", data], check=True)
            before = digest(data)
            disk.leave(128 * 1024)
            assert look(cluster, name)["tasks"] == 3
            assert "No space left on device" in recover(cluster, name, "--yes", code=1)
            disk.clear()
            assert digest(data) == before
            recover(cluster, name, "--yes")
            cluster.start(name)
            wait_for("the agent is back", lambda: cluster.owners().keys() == {"a1"}, 60)
            ended(cluster, 3)
            cluster.kill(name)
