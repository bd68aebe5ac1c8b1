"""Tests `nodelink backup` and `nodelinkd restore`, for a whole cluster and for a single node."""

import os
import re
import shutil
import subprocess

import pytest

from backups import backup, restore, set_aside, try_restore
from harness import BIN, Cluster, Evidence, wait_for
from node_control import config_of, data_dir


@pytest.fixture
def cluster():
    with Cluster(agents=1) as c:
        yield c


def run_some(cluster, first, last):
    for i in range(first, last):
        assert cluster.nl("run", "a1", "--task-id", f"t{i}", "--", f"echo {i}").stdout == f"{i}\n"


def test_begins_anew(cluster, tmp_path):
    """A cluster can be restored from any node's backup. A task that ended after the backup does not
    run again, and a data directory from before the restore cannot rejoin."""
    names = cluster.names()
    run_some(cluster, 0, 5)
    evidence, go = Evidence(tmp_path), tmp_path / "go"
    slow = cluster.submit("a1", evidence.command("slow", f"until [ -e {go} ]; do sleep 0.1; done"))
    cluster.wait_task(slow, states={"running"})
    files = [backup(cluster, tmp_path / f"{n}.backup", n) for n in names]
    run_some(cluster, 5, 6)
    go.touch()
    assert cluster.wait_task(slow)["state"] == "completed"
    # The agent keeps the result until it is acknowledged. A later task follows the acknowledgment.
    assert cluster.nl("run", "a1", "--", "true").returncode == 0
    for name in names:
        cluster.kill(name)
    assert "holds the data of a node" in restore(cluster, names[0], files[0], code=1)
    set_aside(cluster, *names)
    said = restore(cluster, names[0], files[1])
    flag = said.split("--incarnation ")[1].split()[0]
    restore(cluster, names[1], files[1], "--incarnation", flag)
    shutil.copytree(data_dir(cluster, names[2]).with_suffix(".old"), data_dir(cluster, names[2]))
    for name in names:
        cluster.start(name)
    assert cluster.wait_task("t4")["state"] == "completed"
    assert cluster.nl("task", "show", "t5").returncode == 1
    # The task `slow` was running at the time of the backup and ended later, so its agent no longer
    # has a record of it. The restored cluster must not start it again.
    assert "no record" in cluster.wait_task(slow)["reason"]
    assert evidence.starts() == {"slow": 1}
    log = data_dir(cluster, names[2]).parent / "nodelinkd.log"
    wait_for("it is refused", lambda: "to another restore" in log.read_text())
    status = wait_for("a quorum", lambda: (
        (s := cluster.status())["health"] in ("healthy", "degraded") and s))
    assert status["health"] == "degraded"
    cluster.kill(names[2])
    shutil.rmtree(data_dir(cluster, names[2]))
    restore(cluster, names[2], files[1], "--incarnation", flag)
    cluster.start(names[2])
    cluster.wait_healthy(60)
    run_some(cluster, 5, 7)
    cluster.verify()


def test_begins_anew_after_a_rejoin(cluster, tmp_path):
    """A cluster can be restored after a node lost its disk and rejoined under a new ID. The restore
    uses the old ID, which is still in the node's configuration file."""
    names = cluster.names()
    lost = next(n for n in names if n != cluster.leader())
    cluster.kill(lost)
    shutil.rmtree(data_dir(cluster, lost))
    r = subprocess.run([BIN / "nodelinkd", "rejoin", "--yes", "--config", config_of(cluster, lost)],
                       env=cluster.env, capture_output=True, text=True, check=False)
    assert r.returncode == 0, r.stdout + r.stderr
    cluster.record_calls()
    cluster.start(lost)
    wait_for("it has a vote", lambda: [n["role"] for n in cluster.json("node", "list")] ==
             ["voter"] * 3, 60)
    cluster.wait_healthy(60)
    run_some(cluster, 0, 2)
    file = backup(cluster, tmp_path / "backup")
    for name in names:
        cluster.kill(name)
    set_aside(cluster, *names)
    said = restore(cluster, names[0], file)
    flag = said.split("--incarnation ")[1].split()[0]
    for name in names[1:]:
        restore(cluster, name, file, "--incarnation", flag)
    for name in names:
        cluster.start(name)
    cluster.wait_healthy(60)
    r = cluster.nl("run", "a1", "--addr", cluster.addr(lost), "--", "echo back")
    assert r.stdout == "back\n", r.stderr
    cluster.verify()


def test_lost_disk(cluster, tmp_path):
    """A node that lost its data directory rejoins from another node's backup, while the cluster
    keeps running."""
    run_some(cluster, 0, 3)
    early = backup(cluster, tmp_path / "early")
    leader = cluster.leader()
    lost = next(n for n in cluster.names() if n != leader)
    cluster.kill(lost)
    shutil.rmtree(data_dir(cluster, lost))
    run_some(cluster, 3, 6)
    assert "make a new backup" in restore(cluster, lost, early, "--rejoin", code=1)
    wait_for("the cluster knows that it is down", lambda: try_restore(
        cluster, lost, backup(cluster, tmp_path / "late"), "--rejoin").returncode == 0, every=0.5)
    leader = cluster.leader()  # a stall may have caused an election meanwhile
    cluster.start(lost)
    cluster.wait_healthy(60)
    assert cluster.leader() == leader
    cluster.verify()
    # The restored node counts toward the quorum, so the cluster survives the loss of another node.
    cluster.kill(leader)
    run_some(cluster, 6, 7)
    # The node loses its disk again. It has run since the early backup, so that backup lacks its
    # votes and acknowledgments. Restore the late backup instead.
    cluster.kill(lost)
    shutil.rmtree(data_dir(cluster, lost))
    restore(cluster, lost, tmp_path / "late", "--rejoin")
    cluster.start(leader)
    cluster.start(lost)
    log = data_dir(cluster, lost).parent / "nodelinkd.log"
    wait_for("it is refused", lambda: "knows a later start of this node" in log.read_text())


def test_what_is_damaged_is_refused(cluster, tmp_path):
    name = cluster.names()[0]
    whole = backup(cluster, tmp_path / "whole").read_bytes()
    piped = cluster.nl("backup", "-", text=False)
    assert piped.returncode == 0 and piped.stdout.startswith(b"nodelink-backup 1\n")
    r = cluster.nl("backup", tmp_path / "no/such/folder")
    assert r.returncode == 1 and "No such file or directory" in r.stderr
    cluster.kill(name)
    set_aside(cluster, name)
    at = len(whole) // 2
    for content, words in [(whole[:-1], "damaged or truncated"),
                           (whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1:], "damaged"),
                           (b"x" + whole, "not created by `nodelink backup`"),
                           (b"", "not created by")]:
        (tmp_path / "bad").write_bytes(content)
        assert words in restore(cluster, name, tmp_path / "bad", code=1)
        assert not data_dir(cluster, name).exists()
    assert "no such file" in restore(cluster, name, tmp_path / "none", code=1)
    assert "backup file is missing" in restore(cluster, name, "--rejoin", code=2)


def test_the_directory_stays_its_users(cluster, tmp_path):
    """If root restores a node that another user runs, the files belong to that user. If the data
    directory is gone, the owner of the cluster secret is used."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    name = cluster.names()[0]
    file = backup(cluster, tmp_path / "file")
    cluster.kill(name)
    set_aside(cluster, name)
    folder = data_dir(cluster, name)
    folder.mkdir(mode=0o700)
    for path in (cluster.dir, folder.parent):
        path.chmod(0o755)
    os.chown(folder, 65534, 65534)
    # LeakSanitizer cannot inspect a process that has changed its user.
    options = os.environ.get("ASAN_OPTIONS", "")
    cluster.env["ASAN_OPTIONS"] = f"{options}:detect_leaks=0".lstrip(":")
    restore(cluster, name, file)
    made = [folder, *folder.rglob("*")]
    assert len(made) > 6 and {p.stat().st_uid for p in made} == {65534}
    secret = re.search(r"cluster-secret-file = (.*)", config_of(cluster, name).read_text())[1]
    os.chown(secret, 65534, 65534)
    for is_there in (False, True):
        shutil.rmtree(folder)
        if is_there:
            folder.mkdir()  # the directory now belongs to root
        restore(cluster, name, file)
        made = [folder, *folder.rglob("*")]
        assert len(made) > 6 and {p.stat().st_uid for p in made} == {65534}


def test_by_the_clock(tmp_path):
    """A node writes periodic backups and keeps the latest ones, and each can be restored. A backup
    that was made while the clock was wrong does not block later ones."""
    folder = tmp_path / "backups"
    sets = [f"backup-dir={folder}", "backup-every=1s", "backup-keep=2"]
    with Cluster(nodes=1, agents=1, sets=sets) as cluster:
        log = data_dir(cluster, "n1").parent / "nodelinkd.log"
        wait_for("it says what is wrong", lambda: "backup-dir can't be read" in log.read_text())
        folder.mkdir()
        (folder / "another file").touch()
        left_over = folder / "nodelink-local-20200101T000000Z.backup.abcdef"
        left_over.touch()
        ahead = folder / "nodelink-local-20990101T000000Z.backup"
        ahead.touch()
        run_some(cluster, 0, 1)
        real = "nodelink-local-20[2-8]*.backup"
        # The backup that displaces the newest one starts after this point, so it contains t0.
        first = max(wait_for("the first", lambda: list(folder.glob(real))))
        wait_for("it is old", lambda: not first.exists())
        assert not left_over.exists()
        # The node deletes the oldest backup only after it has written a new one.
        wait_for("at most two backups", lambda: len(list(folder.glob(real))) in (1, 2))
        assert log.read_text().count("named with a future time") == 1
        ahead.unlink()
        assert (folder / "another file").exists()
        cluster.kill("n1")
        set_aside(cluster, "n1")
        restore(cluster, "n1", max(folder.glob("*.backup")))
        cluster.start("n1")
        assert cluster.wait_task("t0")["state"] == "completed"
