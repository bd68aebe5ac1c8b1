"""Tests `nodelink cp`: a copied file appears completely or not at all, even if nodes fail."""

import contextlib
import json
import os
import random
import signal
import subprocess
import threading

import pytest

from harness import BIN, SLOW, Cluster, contents_below, new_id, sha256, stubs, wait_for
from proxy import Proxy


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as c:
        yield c


@pytest.fixture
def there(cluster, tmp_path):
    """Returns a directory that serves as the remote side. The agents run on this machine."""
    folder = tmp_path / "there"
    folder.mkdir()
    return folder


def cp(cluster, *args, code=0, **kw):
    r = cluster.nl("cp", *args, **kw)
    assert r.returncode == code, r.stderr
    return r


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to set the owner of a file")
def test_both_ways(cluster, there, tmp_path):
    """Copies files, directories and pipes in both directions, and checks the destination rules and
    the reported result."""
    data = os.urandom(3_000_000)
    (tmp_path / "file").write_bytes(data)
    result = json.loads(cp(cluster, tmp_path / "file", f"a1:{there}", "-o", "json").stdout)
    assert (result["sha256"], result["bytes"], result["files"]) == (sha256(data), len(data), 1)
    assert (there / "file").read_bytes() == data
    cp(cluster, tmp_path / "file", f"a1:{there}/other", "--mode", "600", "--owner", "0:0")
    assert (there / "other").stat().st_mode & 0o7777 == 0o600
    cp(cluster, f"a2:{there}/file", f"a2:{there}/other", f"{tmp_path}/back/")
    assert (tmp_path / "back/file").read_bytes() == (tmp_path / "back/other").read_bytes() == data
    cp(cluster, tmp_path / "back", f"a3:{there}/renamed")
    assert sorted(p.name for p in (there / "renamed").iterdir()) == ["file", "other"]
    cp(cluster, "-", f"a1:{there}/piped", input="from a pipe\n")
    assert cp(cluster, f"a1:{there}/piped", "-").stdout == "from a pipe\n"


def test_mode_and_owner_of_what_is_fetched(cluster, there, tmp_path):
    """--mode and --owner also apply to downloads, so that other users cannot read a fetched
    secret."""
    (there / "secret").write_text("x")
    (there / "secret").chmod(0o755)
    asked = ["--mode", "0600", "--owner", "1:2"] if os.geteuid() == 0 else ["--mode", "0600"]
    cp(cluster, *asked, f"a1:{there}/secret", tmp_path / "one")
    cp(cluster, *asked, "--all", f":{there}/secret", tmp_path / "all")
    for file in (tmp_path / "one", *(tmp_path / f"all/a{n}/secret" for n in (1, 2, 3))):
        made = file.stat()
        assert made.st_mode & 0o7777 == 0o600
        assert os.geteuid() != 0 or (made.st_uid, made.st_gid) == (1, 2)


@pytest.mark.parametrize("agents", ["a1", "a[1-3]"])
def test_a_bad_mode_is_refused_before_anything_runs(cluster, there, tmp_path, agents):
    (tmp_path / "file").write_text("new")
    before = {t["id"] for t in cluster.json("task", "list")}
    for mode in ("u+x", "9z", "17777", "-1"):
        for args in ((tmp_path / "file", f"{agents}:{there}/"), (f"{agents}:/etc/passwd", there)):
            r = cp(cluster, *args, f"--mode={mode}", code=2)
            assert f"'{mode}' is not an octal mode such as 0644" in r.stderr
    assert {t["id"] for t in cluster.json("task", "list")} == before
    assert list(there.iterdir()) == []


def test_what_is_wrong_is_said(cluster, there, tmp_path):
    (tmp_path / "file").write_text("new")
    for args, code, text in [
        ((tmp_path / "none", f"a1:{there}/"), 1, "none: no such file or directory"),
        ((f"a1:{there}/none", tmp_path), 1, "No such file or directory"),
        ((tmp_path / "file", f"a1:{there}/no/such/folder"), 1, "No such file or directory"),
        ((tmp_path / "file", f"nobody:{there}/"), 126, "nobody"),
        ((tmp_path / "file", there), 2, "nodelink: one side must be AGENT:PATH"),
        ((f"a1:{there}", tmp_path / "x", "--owner", "nobody-here"), 1, "nobody-here"),
        ((f"a1:{there}/x", f"a2:{there}/y"), 2, "between two agents is not supported"),
        ((tmp_path / "file", f"a1:{there}/x", "--owner", "nobody-here"), 1, "nobody-here"),
    ]:
        r = cp(cluster, *args, code=code)
        assert text in r.stderr, (args, r.stderr)
    assert list(there.iterdir()) == []


def kill_link(cluster):
    """Kills and restarts the agent's link process. The process that performs the copy keeps
    running."""
    cluster.kill("a1")
    cluster.start("a1")


def kill_owner(cluster):
    victim = cluster.owner("a1")
    cluster.kill(victim)
    cluster.start(victim)


def kill_first(cluster):
    """Kills and restarts the node that the client connects to first."""
    cluster.kill("n1")
    cluster.start("n1")


@pytest.mark.parametrize("way", ["up", "down"])
def test_through_kills(cluster, there, tmp_path, way):
    """A process on the data path is killed at 10%, 50% and 90% of the copy. Almost nothing is sent
    twice, and a partial file never has the final name. Proxies in front of the nodes count the
    bytes."""
    size = int(os.environ.get("NL_COPY_BYTES", 300_000_000))
    with open(tmp_path / "big", "wb") as f:
        for _ in range(size // 1_000_000):
            f.write(os.urandom(1_000_000))
    made = there / "big" if way == "up" else tmp_path / "back"
    args = (tmp_path / "big", f"a1:{made}") if way == "up" else (f"a1:{tmp_path}/big", made)
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(Proxy(cluster.addr("n1")))
        others = [stack.enter_context(Proxy(cluster.addr(n), first)) for n in ("n2", "n3")]
        env = {**cluster.env, "NODELINK_ADDR": ",".join(p.address for p in (first, *others))}
        first.limit[way] = size // 10
        p = subprocess.Popen([BIN / "nodelink", "cp", *args], env=env, stderr=subprocess.PIPE)
        for at, kill in (0.1, kill_first), (0.5, kill_owner), (0.9, kill_link):
            first.limit[way] = int(at * size)
            wait_for(f"{at} of it went over", lambda: first.bytes[way] >= first.limit[way], 120)
            kill(cluster)
            assert p.poll() is None and not made.exists()
            cluster.wait_healthy(60)
        first.limit.clear()
        errors = p.communicate(timeout=120 * SLOW)[1]
        assert p.returncode == 0, errors
        assert size < first.bytes[way] < 1.05 * size
    assert subprocess.run(["cmp", made, tmp_path / "big"]).returncode == 0
    assert not [f for f in made.parent.iterdir() if ".nodelink-" in f.name]


def test_cut_off(cluster, there, tmp_path):
    """If the client is terminated, the old file remains and no partial file is left."""
    (there / "file").write_text("old")
    p = subprocess.Popen([BIN / "nodelink", "cp", "-", f"a1:{there}/file"], env=cluster.env,
                         stdin=subprocess.PIPE, stderr=subprocess.PIPE)
    p.stdin.write(b"new" * 100000)
    p.stdin.flush()
    wait_for("it begins", lambda: len(list(there.iterdir())) == 2)
    p.send_signal(signal.SIGTERM)
    p.communicate()
    assert p.returncode != 0
    wait_for("the rest is removed", lambda: len(list(there.iterdir())) == 1)
    assert (there / "file").read_text() == "old"


def test_full_disk(cluster, there, tmp_path):
    """On a full disk, the error gives the needed and the available space, and the old file
    remains."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", there], check=True)
    try:
        (there / "file").write_text("old")
        (tmp_path / "file").write_bytes(b"x" * 5_000_000)
        r = cp(cluster, tmp_path / "file", f"a1:{there}/", code=1)
        assert "needs 5000000 bytes, and the disk has" in r.stderr
        r = cp(cluster, "-", f"a1:{there}/file", code=1, input="x" * 5_000_000)
        assert "No space left on device" in r.stderr
        with open(tmp_path / "holes", "wb") as f:
            f.truncate(50_000_000)
        cp(cluster, tmp_path / "holes", f"a1:{there}/")
        assert (there / "holes").stat().st_size == 50_000_000
        (there / "holes").unlink()
        assert [f.name for f in there.iterdir()] == ["file"]
        assert (there / "file").read_text() == "old"
    finally:
        subprocess.run(["umount", "-l", there], check=True)


def test_many_agents(cluster, there, tmp_path):
    """An agent that hangs does not block the others. Downloads go into one directory per agent."""
    (tmp_path / "file").write_text("to all")
    r = cp(cluster, "--all", tmp_path / "file", f":{there}/", "-o", "json")
    assert json.loads(r.stdout)["succeeded"] == 3
    cp(cluster, "--all", f":{there}/file", tmp_path / "fetched")
    assert {p.parent.name: p.read_text() for p in (tmp_path / "fetched").glob("*/file")} == {
        "a1": "to all", "a2": "to all", "a3": "to all"}
    assert "name a directory" in cp(cluster, "--all", f":{there}/file", "-", code=2).stderr
    pid = cluster.agent("a2")["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        result = []
        thread = threading.Thread(target=lambda: result.append(
            cluster.nl("cp", "--all", f":{there}/file", tmp_path / "again", timeout=120)))
        thread.start()
        wait_for("the others end", lambda: len(list((tmp_path / "again").glob("*/file"))) == 2)
    finally:
        os.kill(pid, signal.SIGCONT)
    thread.join(120 * SLOW)
    assert len(result) == 1


def test_not_in_the_log(cluster, there, tmp_path):
    """The nodes do not store the contents of a downloaded file. Only the agent holds them
    temporarily."""
    words = {name: "".join(random.choices("abcdefghijklmnopqrstuvwxyz", k=60))
             for name in ("said", "copied")}
    for name, word in words.items():
        (there / name).write_text(word)
    assert cluster.nl("run", "a1", "--", f"cat {there}/said").stdout == words["said"]
    cp(cluster, f"a1:{there}/copied", tmp_path / "back")
    assert (tmp_path / "back").read_text() == words["copied"]
    task = next(t for t in cluster.json("task", "list") if f"{there}/copied" in t["cmd"])
    assert words["copied"].encode() in cluster.nl("task", "logs", task["id"], text=False).stdout
    kept = b"".join(data for name in cluster.names()
                    for data in contents_below(cluster.dir / name).values())
    assert words["said"].encode() in kept, "what a command says is kept, so the rest would be found"
    assert words["copied"].encode() not in kept


def test_over_grpc(cluster, there):
    """A gRPC client can copy files between hosts by piping one task's output into another task's
    input (docs/internals/protocol.md)."""
    m, control = stubs(), cluster.control("n1")

    def run(agent, **spec):
        task = new_id()
        spec = m["command"].TaskSpec(agent_id=agent, cmd="a copy", input=True, **spec)
        control.SubmitTask(m["control"].SubmitTaskRequest(task_id=task, spec=spec))
        watch = m["control"].WatchTaskRequest(task_id=task, output=True)
        return b"".join(event.stdout for event in control.WatchTask(watch))

    (there / "a/b").mkdir(parents=True)
    (there / "a/b/file").write_text("text")
    stream = run("a1", builtin="send", argv=["--", f"{there}/a"])
    pieces = [m["control"].UploadRequest(data=stream[i:i + 1000])
              for i in range(0, len(stream), 1000)]
    upload = next(control.Upload(iter(pieces)))
    assert upload.whole and upload.bytes == len(stream)
    result = run("a2", builtin="receive", argv=["--preserve", "--", f"{there}/new"],
                 upload=upload.id)
    assert json.loads(result)["sha256"] == sha256(b"text")
    assert (there / "new/b/file").read_text() == "text"
