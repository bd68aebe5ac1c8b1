"""An interrupted `nodelink cp` resumes when the same command runs again. A proxy between the client
and its node counts the transferred bytes and can stall the transfer at any byte."""

import functools
import hashlib
import json
import os
import re
import signal
import subprocess
import threading

import pytest

from harness import BIN, SLOW, Cluster, new_id, sha256, stubs, wait_for
from proxy import Proxy
from terminal import Terminal

SIZE = 60_000_000
# An upper bound on the size of the one message that is lost when the proxy interrupts a copy.
IN_TRANSIT = 1_300_000
# A copy can be resumed once 4 MiB have been written, and this is safely beyond that point.
RESUMABLE = 7_500_000
# The sender handles a hole in steps of 64 MiB, so this takes more than one step.
HOLE = 65 << 20
CLEAR = b"\r\x1b[K"


@functools.cache
def random_pool():
    return os.urandom(SIZE)


def noise(size, number=0):
    """Returns random bytes, which are generated only once. Each `number` selects different ones."""
    assert (number + 1) * size <= SIZE
    return random_pool()[number * size:(number + 1) * size]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, agents=1) as c:
        yield c


@pytest.fixture
def folders(tmp_path):
    """Returns a local and a remote directory. Both are on this machine."""
    (tmp_path / "here").mkdir()
    (tmp_path / "there").mkdir()
    return tmp_path / "here", tmp_path / "there"


def sides(way, here, there):
    """Returns the `cp` arguments for the file `big`, its source path and its destination path."""
    if way == "up":
        return (here / "big", f"a1:{there}/"), here / "big", there / "big"
    return (f"a1:{there}/big", f"{here}/"), there / "big", here / "big"


def landed(made):
    """Returns the bytes in the destination directory, including temporary files. With a slow disk,
    this is much less than the proxy has forwarded."""
    total = 0
    for folder, _, names in os.walk(made.parent):
        for name in names:
            try:
                total += os.stat(os.path.join(folder, name)).st_size
            except FileNotFoundError:
                pass  # the temporary file was renamed meanwhile
    return total


def kill_at(cluster, way, args, at, made, how=signal.SIGKILL):
    """Kills a copy once `at` bytes were transferred and written. Returns the transferred bytes."""
    before = landed(made)
    with Proxy(cluster.addr("n1")) as proxy:
        proxy.limit[way] = at
        p = subprocess.Popen([BIN / "nodelink", "cp", "--addr", proxy.address, *map(str, args)],
                             env=cluster.env, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE)
        wait_for("it is there", lambda: proxy.bytes[way] >= at
                 and landed(made) >= before + at - IN_TRANSIT, 60, every=0.01)
        if how == signal.SIGINT:
            proxy.limit.clear()
        p.send_signal(how)
        p.communicate(timeout=30 * SLOW)
        return proxy.bytes[way]


def copy(cluster, way, args, code=0):
    """Runs a copy. Returns its JSON result and the number of transferred bytes."""
    with Proxy(cluster.addr("n1")) as proxy:
        r = cluster.nl("cp", "--addr", proxy.address, "-o", "json", *args)
        assert r.returncode == code, r.stderr
        return json.loads(r.stdout), proxy.bytes[way]


def left_over(*folders):
    return [f"{where}/{name}" for f in folders for where, dirs, files in os.walk(f)
            for name in dirs + files if ".nodelink-" in name]


def running(cluster):
    return [t for t in cluster.json("task", "list") if t["state"] == "running"]


@pytest.mark.parametrize("way", ["up", "down"])
def test_goes_on(cluster, folders, way):
    """A copy that is killed twice resends almost nothing. Repeating the finished copy sends no file
    content."""
    args, source, made = sides(way, *folders)
    data = noise(SIZE)
    source.write_bytes(data)
    sent = kill_at(cluster, way, args, SIZE // 2, made)
    sent += kill_at(cluster, way, args, SIZE // 4, made)
    assert not made.exists()
    result, rest = copy(cluster, way, args)
    assert sent + rest < 1.05 * SIZE, (sent, rest)
    assert result["sha256"] == sha256(data) and result["bytes"] == SIZE
    assert result["resumed"] > 0.6 * SIZE
    assert made.read_bytes() == data
    assert not left_over(*folders)
    if way == "up":  # the killed upload's task on the agent must end
        wait_for("nothing runs", lambda: not running(cluster))
    result, again = copy(cluster, way, args)
    assert again < SIZE / 100 and (result["resumed"], result["unchanged"]) == (0, 1)


@pytest.mark.parametrize("way", ["up", "down"])
def test_after_a_lost_network(cluster, folders, way):
    """A copy that gave up after a network failure can also be resumed."""
    args, source, made = sides(way, *folders)
    data = noise(SIZE // 2)
    source.write_bytes(data)
    with Proxy(cluster.addr("n1")) as proxy:
        proxy.limit[way] = SIZE // 4
        p = cluster.spawn("cp", "--addr", proxy.address, "--patience", f"{SLOW}s", *args)
        wait_for("it is there", lambda: landed(made) >= 0.9 * SIZE // 4, every=0.01)
        proxy.cut()
        p.communicate(timeout=60 * SLOW)
        assert p.returncode == 127
    result, _ = copy(cluster, way, args)
    assert result["resumed"] > 0.4 * len(data) and made.read_bytes() == data
    assert not left_over(*folders)


@pytest.mark.parametrize("way", ["up", "down"])
def test_others_begin_anew(cluster, folders, way):
    """A copy starts from the beginning if the source changed or the user cancelled the last
    copy."""
    args, source, made = sides(way, *folders)
    source.write_bytes(noise(SIZE // 3))
    kill_at(cluster, way, args, RESUMABLE, made)
    data = noise(SIZE // 3, 1)
    source.write_bytes(data)
    result, _ = copy(cluster, way, args)
    assert result["resumed"] == 0 and made.read_bytes() == data
    made.unlink()
    kill_at(cluster, way, args, RESUMABLE, made, signal.SIGINT)
    wait_for("it is cleaned up", lambda: not left_over(*folders) and not running(cluster))
    result, _ = copy(cluster, way, args)
    assert result["resumed"] == 0 and made.read_bytes() == data


@pytest.mark.parametrize("way", ["up", "down"])
def test_two_at_once(cluster, folders, way):
    """A second identical copy command must not resume a copy that is still in progress."""
    args, source, made = sides(way, *folders)
    data = noise(2 * RESUMABLE)
    source.write_bytes(data)
    with Proxy(cluster.addr("n1")) as proxy:
        proxy.limit[way] = RESUMABLE
        p = subprocess.Popen([BIN / "nodelink", "cp", "--addr", proxy.address, "-o", "json",
                              *map(str, args)], env=cluster.env, stdin=subprocess.DEVNULL,
                             stdout=subprocess.PIPE)
        wait_for("it is there", lambda: proxy.bytes[way] >= RESUMABLE, every=0.01)
        result, _ = copy(cluster, way, args)
        assert result["resumed"] == 0 and made.read_bytes() == data
        made.unlink()
        proxy.limit.clear()
        out, _ = p.communicate(timeout=60 * SLOW)
    assert p.returncode == 0 and json.loads(out)["resumed"] == 0
    assert made.read_bytes() == data and not left_over(*folders)


@pytest.mark.parametrize("way", ["up", "down"])
def test_a_folder_goes_on(cluster, folders, way):
    args, source, made = sides(way, *folders)
    for i in range(12):
        (source / f"{i}").mkdir(parents=True)
        (source / f"{i}/large").write_bytes(noise(SIZE // 12, i))
        for k in range(20):
            (source / f"{i}/{k}").write_text(f"{i} {k}")
    sent = kill_at(cluster, way, args, int(SIZE * 0.7), made)
    result, rest = copy(cluster, way, args)
    assert result["files"] == 12 * 21 and result["resumed"] > 0.3 * SIZE
    assert sent + rest < 1.5 * SIZE
    assert subprocess.run(["diff", "-r", source, made]).returncode == 0
    # A file that was deleted from the destination after the interruption is copied again.
    subprocess.run(["rm", "-r", made], check=True)
    kill_at(cluster, way, args, int(SIZE * 0.7), made)
    for large in list(made.rglob("large"))[:1]:
        large.unlink()
    copy(cluster, way, args)
    assert subprocess.run(["diff", "-r", source, made]).returncode == 0
    assert not left_over(*folders)


@pytest.mark.parametrize("way", ["up", "down"])
def test_holes(cluster, folders, way):
    """Holes are neither sent nor written, but they count in the hash."""
    args, source, made = sides(way, *folders)
    data = noise(1 << 20)
    size = 2 * HOLE + len(data)
    with open(source, "wb") as f:
        f.truncate(size)
        f.seek(HOLE)
        f.write(data)
    result, sent = copy(cluster, way, args)
    assert sent < 2 << 20 and made.stat().st_size == size
    assert made.stat().st_blocks <= source.stat().st_blocks + 64
    want = hashlib.sha256()
    for part in (bytes(HOLE), data, bytes(HOLE)):
        want.update(part)
    assert result["sha256"] == want.hexdigest()


@pytest.mark.parametrize("way", ["up", "down"])
def test_progress(cluster, folders, way):
    """Progress is one redrawn line, shown only on a terminal. The line is erased before each
    message and at the end."""
    args, source, made = sides(way, *folders)
    source.write_bytes(noise(SIZE // 4))
    with Proxy(cluster.addr("n1")) as proxy:
        proxy.rate = SIZE // 10
        with Terminal(cluster, "cp", "--addr", proxy.address, *args) as t:
            t.wait("%, ")
            t.wait("left")
            assert t.end(60) == 0
            text = t.text
        assert re.search(rb"(to|from) a1: [0-9.]+MiB of 14.3MiB, [0-9]+%, [0-9.]+MiB/s, \S+ left",
                         text)
        draws = text.split(CLEAR)
        assert draws[0] == b"" and all(b"\n" not in d for d in draws[1:-1])
        assert len(draws) < 5 * 60
        last = draws[-1]
        assert last.count(b"\n") == 1 and b"1 file, 14.3MiB in" in last, text[-500:]
        r = cluster.nl("cp", *args)
        assert (r.stdout, r.stderr) == ("", "")


@pytest.mark.parametrize("way", ["up", "down"])
def test_messages_take_its_place(cluster, folders, way):
    """Errors about files that cannot be copied are printed while the progress line is shown."""
    args, source, _ = sides(way, *folders)
    source.mkdir()
    for i in range(6):
        (source / f"file{i}").write_bytes(noise(SIZE // 24, i))
        os.mkfifo(source / f"pipe{i}")
    with Proxy(cluster.addr("n1")) as proxy:
        proxy.rate = SIZE // 10
        with Terminal(cluster, "cp", "--addr", proxy.address, *args) as t:
            assert t.end(60) == 1
            lines = [line.split(CLEAR)[-1] for line in t.text.split(b"\r\n")]
    assert t.text.count(b"%, ") > 2
    assert len(lines) == 14 and lines[-1] == b"" and b"6 files" in lines[6], lines
    assert all(re.fullmatch(rb"[0-9a-f]{64}  big/file\d", line) for line in lines[7:-1]), lines
    for line in lines[:6]:
        assert re.fullmatch(rb"nodelink: a1: (on the sending host: )?/\S+/big/pipe\d: "
                            rb"no file, folder or link", line), lines


def test_those_that_ended_slow_nobody(cluster, folders):
    """The agent divides its 4 MiB input window among its running tasks. Finished tasks must release
    their share."""
    here, there = folders
    (here / "big").write_text("small")
    # If 17 finished tasks kept their shares, the next task would get 1/18 of 4 MiB, which is less
    # than the node's initial window.
    for _ in range(17):
        copy(cluster, "up", (here / "big", f"a1:{there}/"))
    m, task = stubs(), new_id()
    control = cluster.control("n1")
    spec = m["command"].TaskSpec(agent_id="a1", argv=["cat"], input=True)
    control.SubmitTask(m["control"].SubmitTaskRequest(task_id=task, spec=spec))
    asked = m["task"].InputRequest(open=m["task"].InputOpen(task_id=task, writer="w"))
    over = threading.Event()

    def says():
        yield asked
        over.wait(30)

    try:
        wait_for("it has all of it",
                 lambda: next(control.SendInput(says())).limit == 256 << 10)
    finally:
        over.set()
        cluster.nl("task", "cancel", task)
