"""File uploads and downloads over HTTP either complete or fail visibly."""

import http.client
import os
import re
import threading
import urllib.parse
import urllib.request

import pytest

from harness import TERMINAL, Cluster, alive, new_id, sha256, stubs, wait_for
from http_client import Api


@pytest.fixture(scope="module")
def cluster():
    # With a small output spool on the agent, a task that reads a large file has to wait for the
    # HTTP client.
    with Cluster(nodes=3, agents=3, agent_sets=["spool-task-max=4MiB"]) as c:
        c.kill("a3")
        yield c


@pytest.fixture
def offline(cluster):
    """Returns an agent that has been disconnected for longer than an agent needs to move to another
    node."""
    ask = stubs()["control"].GetAgentRequest(agent_id="a3")
    wait_for("a3 is away", lambda: cluster.control("n1").GetAgent(ask).agent.away_ms > 3000)
    return "a3"


@pytest.fixture
def api(cluster):
    return Api(cluster, "n1")


@pytest.fixture
def there(tmp_path):
    """A folder on the agents' host, which is the machine that runs the test."""
    folder = tmp_path / "there"
    folder.mkdir()
    return folder


def files(agent, *paths, **query):
    pairs = [("path", path) for path in paths] + list(query.items())
    return f"/v1/agents/{agent}/files?{urllib.parse.urlencode(pairs)}"


@pytest.mark.parametrize("size", [0, 5, 70_000, 30_000_000])
def test_there_and_back(cluster, there, size):
    """Transfers work through every node, including nodes that the agent is not connected to."""
    data = os.urandom(size)
    for name in cluster.names() if size < 1_000_000 else cluster.names()[:1]:
        api = Api(cluster, name)
        put = api.ask("PUT", files("a1", there / name), data, timeout=60)
        assert put.status == 201, put.body
        result = put.json()
        assert (result["bytes"], result["sha256"], result["files"]) == (size, sha256(data), 1)
        assert cluster.task(result["id"])["state"] == "completed"
        assert (there / name).read_bytes() == data
        assert (there / name).stat().st_mode & 0o7777 == 0o600
        back = api.get(files("a1", there / name), timeout=60)
        assert back.status == 200 and back.body == data
        known = size <= 65536
        assert back.headers["Content-Length"] == (str(size) if known else None)
        assert back.headers["Nodelink-Sha256"] == (sha256(data) if known else None)
        cluster.wait_task(back.headers["Nodelink-Task"], states={"completed"})
    assert len(list(there.iterdir())) == (3 if size < 1_000_000 else 1)


def test_the_digest_comes_behind_a_long_file(api, there):
    data = os.urandom(300_000)
    (there / "file").write_bytes(data)
    request = f"GET {files('a1', there / 'file')} HTTP/1.1\r\nHost: x\r\n"
    with api.socket() as s:
        s.sendall(f"{request}Authorization: Bearer {api.token}\r\n\r\n".encode())
        out = b""
        while not out.endswith(b"\r\n\r\n") or b"\r\n0\r\n" not in out:
            out += s.recv(65536)
    assert out.endswith(f"\r\n0\r\nNodelink-Sha256: {sha256(data)}\r\n\r\n".encode())


def test_mode_owner_and_what_is_replaced(api, there):
    path = there / "a name, with: all & that?"
    assert api.ask("PUT", files("a1", path, mode="0644", owner="0:0"), b"one").status == 201
    assert path.stat().st_mode & 0o7777 == 0o644
    assert api.ask("PUT", files("a1", path), b"two").status == 201
    assert path.stat().st_mode & 0o7777 == 0o644 and path.read_text() == "two"


def test_again_under_the_same_id(api, there):
    """A client that lost the reply repeats the request, and gets the same task and reply."""
    task = new_id("put")
    first = api.ask("PUT", files("a1", there / "file", id=task), b"once")
    assert first.status == 201 and first.json()["id"] == task
    (there / "file").unlink()
    again = api.ask("PUT", files("a1", there / "file", id=task), b"once")
    assert again.status == 200, again.body
    replay = {"existed": True, "replayed": True,
              "first_submitted_ms": api.get(f"/v1/tasks/{task}").json()["created_ms"]}
    assert dict(again.json(), index=0) == dict(first.json(), index=0, **replay)
    assert not (there / "file").exists()
    assert api.ask("PUT", files("a1", there / "file", id=task), b"twice").status == 409
    assert not (there / "file").exists()


def test_what_is_wrong_is_said(api, there, offline):
    (there / "folder").mkdir()
    here = str(there)
    for method, path, status, text in [
        ("GET", files("a1", f"{here}/none"), 404, f"{here}/none: No such file or directory"),
        ("GET", files("a1", f"{here}/none", format="tree"), 404, "No such file or directory"),
        ("GET", files("a1", f"{here}/folder"), 409, "folder is a folder"),
        ("GET", files("a1", "relative"), 400, "not absolute"),
        ("GET", files("a1"), 400, "path is missing"),
        ("GET", files("a1", "/a", "/b"), 400, "format=tree"),
        ("GET", files("a1", "/a", format="zip"), 400, "neither file nor tree"),
        ("GET", files("nobody", "/etc/hosts"), 404, "nobody"),
        ("GET", files(offline, "/etc/hosts"), 409, "offline"),
        ("PUT", files("a1", f"{here}/no/such/file"), 404, "No such file or directory"),
        ("PUT", files("a1", f"{here}/folder"), 409, "a folder has this name"),
        ("PUT", files("a1", f"{here}/folder/"), 400, "does not end with the name of a file"),
        ("PUT", files("a1", f"{here}/.."), 400, "does not end with the name of a file"),
        ("PUT", files("a1"), 400, "one file"),
        ("PUT", files("a1", f"{here}/x", f"{here}/y"), 400, "one file"),
        ("PUT", files("a1", f"{here}/x", mode="rw"), 400, "not an octal mode"),
        ("PUT", files("a1", f"{here}/x", owner="nobody-here"), 409, "nobody-here"),
        ("PUT", files("a1", f"{here}/x", colour="red"), 400, "unknown parameter 'colour'"),
        ("PUT", files("a1", f"{here}/x", id="-x"), 400, "id is not valid"),
        ("PUT", files("nobody", f"{here}/x"), 404, "nobody"),
        ("PUT", files(offline, f"{here}/x"), 409, "offline"),
    ]:
        reply = api.ask(method, path, b"body" if method == "PUT" else None)
        assert (reply.status, text in reply.json()["error"]["message"]) == (status, True), (
            path, reply.body)
    # A client that reads the reply only after sending the whole body still receives it.
    assert api.ask("PUT", files("nobody", f"{here}/x"), bytes(30_000_000)).status == 404
    part = api.ask("PUT", files("a1", f"{here}/x"), b"b", {"Content-Range": "bytes 1-1/2"})
    assert part.status == 400
    assert [p.name for p in there.iterdir()] == ["folder"]


def test_folders_as_a_stream(api, there):
    (there / "a").write_text("one")
    (there / "b").write_text("two")
    reply = api.get(files("a1", there, format="tree"))
    assert reply.status == 200 and reply.body.startswith(b"nltree1\nd")
    assert b"one" in reply.body and b"two" in reply.body and reply.body.endswith(b"z\0\0\0\0")
    reply = api.get(files("a1", there / "a", there / "b", format="tree"))
    assert b"one" in reply.body and b"two" in reply.body


def test_a_stream_becomes_folders(api, there):
    """A directory tree is copied with its modes and times. A repeat with the same ID runs once."""
    (there / "a/b").mkdir(parents=True)
    for name in ("one", "two"):
        (there / "a/b" / name).write_text(name)
    (there / "a/b").chmod(0o750)
    os.utime(there / "a/b", (1e9, 1e9))
    stream = api.get(files("a1", there / "a", format="tree")).body
    query = {"format": "tree", "preserve": "true", "id": new_id("put")}
    put = api.ask("PUT", files("a2", f"{there}/to/", **query), stream)
    assert put.status == 201, put.body
    result = put.json()
    assert (result["files"], result["sha256"]) == (2, sha256(stream))
    assert {s["name"]: s["sha256"] for s in result["sums"]} == {
        f"a/b/{name}": sha256(name.encode()) for name in ("one", "two")}
    made = (there / "to/a/b").stat()
    assert (made.st_mode & 0o7777, made.st_mtime) == (0o750, 1e9)
    assert (there / "to/a/b/two").read_text() == "two"
    assert api.ask("PUT", files("a2", f"{there}/to/", **query), stream).status == 200
    assert api.ask("PUT", files("a2", f"{there}/to/", **query), stream[:-1]).status == 409
    for body, text in [(stream[:-5], "cut off"), (b"", "cut off"),
                       (b"no stream at all", "no stream of files")]:
        bad = api.ask("PUT", files("a2", f"{there}/bad/", format="tree"), body)
        assert bad.status == 409 and text in bad.body.decode(), bad.body
    assert api.ask("PUT", files("a2", f"{there}/x", preserve="true"), b"").status == 400


def head_of_put(api, path, size, *more):
    """Sends only the headers of a PUT request, and returns the socket for sending the body."""
    s = api.socket()
    lines = [f"PUT {path} HTTP/1.1", "Host: x", f"Authorization: Bearer {api.token}",
             f"Content-Length: {size}", *more]
    s.sendall("\r\n".join(lines + ["", ""]).encode())
    return s


def test_refused_before_the_body(cluster, there, offline):
    """A client that sends `Expect: 100-continue`, as curl does, is refused before it uploads."""
    api, stranger = Api(cluster, "n1"), Api(cluster, "n1", token="wrong")
    for who, agent, status in ((stranger, "a1", 401), (api, "nobody", 404), (api, offline, 409)):
        path = files(agent, there / "file")
        with head_of_put(who, path, 10**12, "Expect: 100-continue") as s:
            assert s.recv(65536).startswith(f"HTTP/1.1 {status} ".encode())
    assert stranger.get(files("a1", "/etc/hosts")).status == 401
    with head_of_put(api, files("a1", there / "file"), 2, "Expect: 100-continue") as s:
        assert s.recv(65536) == b"HTTP/1.1 100 Continue\r\n\r\n"
        s.sendall(b"ok")
        assert s.recv(65536).startswith(b"HTTP/1.1 201 ")
    assert (there / "file").read_text() == "ok"


def connections(api):
    page = api.get("/metrics").body
    return int(re.search(rb"^nodelink_http_connections (\d+)", page, re.MULTILINE)[1])


def test_a_body_that_breaks_off(cluster, api, there):
    """An aborted upload leaves no new file, and no task that waits for the remaining data."""
    (there / "file").write_text("old")
    before = {t["id"] for t in cluster.json("task", "list")}
    with head_of_put(api, files("a1", there / "file"), 10_000_000) as s:
        s.sendall(b"x" * 5_000_000)
        wait_for("it is connected", lambda: connections(api) == 2)
    wait_for("it is gone", lambda: connections(api) == 1)
    assert {t["id"] for t in cluster.json("task", "list")} == before
    assert [p.name for p in there.iterdir()] == ["file"]
    assert (there / "file").read_text() == "old"


def test_a_reader_that_goes_away(cluster, api, there):
    """The download task ends when its HTTP client disconnects."""
    (there / "large").write_bytes(bytes(80_000_000))
    connection = api.connect(20)
    connection.request("GET", files("a1", there / "large"), headers=api.headers())
    response = connection.getresponse()
    task = response.headers["Nodelink-Task"]
    assert response.read(1_000_000) == bytes(1_000_000)
    assert cluster.task(task)["state"] not in TERMINAL
    response.close()
    connection.close()
    assert cluster.wait_task(task)["state"] == "cancelled"


def test_a_file_that_shrinks_is_not_whole(cluster, api, there):
    """If a file shrinks during its download, the client must see an error, even if it treats a
    closed connection as the end of the body."""
    for more in ({}, {"Connection": "close"}):
        (there / "log").write_bytes(bytes(80_000_000))
        connection = api.connect(20)
        connection.request("GET", files("a1", there / "log"), headers=api.headers(more))
        response = connection.getresponse()
        response.read(1000)
        os.truncate(there / "log", 1000)
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            response.read()
        connection.close()


def test_no_room_on_the_node(there):
    """The node reports the lack of space immediately, even to a client that is still sending."""
    with Cluster(nodes=1, agents=1, sets=["uploads-max=4MiB"]) as cluster:
        api = Api(cluster, "n1")
        path = files("a1", there / "file")
        reply = api.ask("PUT", path, bytes(30_000_000))
        assert (reply.status, "uploads-max" in reply.body.decode()) == (507, True)
        with head_of_put(api, path, 10**12) as s:
            s.sendall(bytes(8_000_000))
            assert s.recv(65536).startswith(b"HTTP/1.1 507 ")
        assert api.ask("PUT", path, b"small").status == 201


def test_many_at_once(cluster, there):
    """Concurrent transfers do not mix up their data."""
    replies = {}

    def one(i):
        api = Api(cluster, cluster.names()[i % 3])
        data = bytes([i]) * 200_000
        put = api.ask("PUT", files("a2", there / str(i)), data, timeout=60)
        back = api.get(files("a2", there / str(i)), timeout=60)
        replies[i] = (put.status, back.status, back.body == data)

    threads = [threading.Thread(target=one, args=(i,)) for i in range(12)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert replies == {i: (201, 200, True) for i in range(12)}


def test_a_node_that_stops(cluster, there):
    """A node shuts down during transfers and leaves no partial file. This test must be last,
    because the node stays stopped."""
    (there / "large").write_bytes(bytes(80_000_000))
    api = Api(cluster, "n2")
    reader = api.connect(20)
    reader.request("GET", files("a1", there / "large"), headers=api.headers())
    response = reader.getresponse()
    with head_of_put(api, files("a1", there / "new"), 10**9) as writer:
        writer.sendall(bytes(1_000_000))
        pid = cluster.node("n2")["pid"]
        cluster.terminate("n2")
        wait_for("it has ended", lambda: not alive(pid))
    with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
        response.read()
    reader.close()
    assert [p.name for p in there.iterdir()] == ["large"]
