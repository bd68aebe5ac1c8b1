"""Input sent to a task over HTTP arrives exactly once and in order, through any node."""

import threading

import pytest

from harness import Cluster, new_id, wait_for
from http_client import Api, Description, Follower, Refused

KEYS = 400


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=1) as c:
        yield c


class Typist(Follower):
    """Follows the task and types into it, as the web page does."""

    def __init__(self, cluster, task, watch=False):
        self.task, self.writer = task, new_id("w")
        self.said, self.sent, self.opened, self.sizes = b"", 0, 0, 0
        self.lock = threading.Lock()
        self.refused = 0
        flags = "&watch=true" if watch else ""
        super().__init__(cluster, f"/v1/tasks/{task}/events?writer={self.writer}{flags}")
        self.senders = {node: Api(cluster, node, keep_alive=True) for node in self.nodes}

    def input(self):
        """Returns the data of the latest `input` event, or None."""
        told = [data for event, _, data in list(self.events) if event == "input"]
        return told[-1] if told else None

    def send(self, **query):
        """Sends the pending input in one request. Returns False if it must be retried later."""
        told = self.input()
        if told is None or told["state"] != "open":
            return False
        if told["opened"] != self.opened or self.connects != self.connected:
            self.sent, self.opened, self.connected = told["taken"], told["opened"], self.connects
        piece = self.said[self.sent : told["limit"]]
        path = f"/v1/tasks/{self.task}/input?writer={self.writer}&offset={self.sent}"
        path += "".join(f"&{k}={v}" for k, v in query.items())
        try:
            status = self.senders[self.node].ask("POST", path, piece).status
        except OSError:
            return False
        self.refused += status != 200
        if status == 200:
            self.sent += len(piece)
        return status == 200

    connected = 0

    def type(self, data):
        self.said += data
        wait_for("it is sent", self.send)

    def resize(self, columns, rows):
        self.sizes += 1
        wait_for("the size is sent", lambda: self.send(columns=columns, rows=rows, size=self.sizes))


def start(cluster, cmd, **spec):
    terminal = {"columns": 90, "rows": 30, "term": "xterm-256color"}
    body = dict({"agent": "a1", "cmd": cmd, "terminal": terminal}, **spec)
    reply = Api(cluster, "n1").ask("POST", "/v1/tasks", body)
    assert reply.status == 201, reply.body
    assert cluster.task(reply.json()["id"])["terminal"] is True
    return reply.json()["id"]


def test_keys_and_sizes(cluster):
    task = start(cluster, "stty -echo; stty size; read x; echo got $x; stty size; cat")
    typist = Typist(cluster, task)
    wait_for("the terminal begins with its size", lambda: b"30 90\r\n" in typist.output())
    typist.resize(100, 40)
    typist.type("schl\u00fcssel\n".encode())
    wait_for("it answers", lambda: b"got schl\xc3\xbcssel\r\n40 100\r\n" in typist.output())
    typist.type(b"\x04")
    wait_for("it ends", typist.done.is_set)
    assert typist.events[-1][2]["state"] == "completed"
    for event, _, data in typist.events:
        if event == "input":
            Description.of(typist.apis["n1"]).validate(data, "Input")


def test_who_else_is_there_is_shown(cluster):
    task = start(cluster, "cat")
    one = Typist(cluster, task)
    wait_for("one is there", one.input)
    other = Typist(cluster, task, watch=True)
    wait_for("it is told", lambda: one.input()["others"])
    wait_for("the other is told", lambda: (told := other.input()) and told["others"])
    assert one.input()["others"] == [{"who": "administrator (web)", "watches": True}]
    assert other.input()["others"] == [{"who": "administrator (web)", "watches": False}]
    one.type(b"\x04")
    wait_for("it ends", one.done.is_set)


def test_each_key_once_though_nodes_die(cluster):
    task = start(cluster, "stty raw -echo; echo ready; exec head -c %d" % (KEYS * 4))
    typist = Typist(cluster, task)
    wait_for("it begins", lambda: b"ready" in typist.output())
    for i in range(KEYS):
        typist.type(b"%03d." % i)
        if i in (KEYS // 4, KEYS // 2):
            victim = typist.node
            cluster.kill(victim)
            wait_for("another node serves", lambda: typist.node != victim)
            cluster.start(victim)
            cluster.wait_healthy()

    def rest():
        told = typist.input()
        if typist.done.is_set() or (told and told["taken"] >= len(typist.said)):
            return True
        typist.send()
        return False

    wait_for("all of it is taken", rest)
    wait_for("it ends", typist.done.is_set)
    typed = typist.output().split(b"ready")[1].lstrip()
    assert typed == b"".join(b"%03d." % i for i in range(KEYS))


def test_standard_input_and_its_end(cluster):
    body = {"agent": "a1", "cmd": "cat; echo over", "input": True}
    task = Api(cluster, "n1").ask("POST", "/v1/tasks", body).json()["id"]
    typist = Typist(cluster, task)
    typist.type(b"one\x00\xff")
    wait_for("its end is sent", lambda: typist.send(end="true"))
    wait_for("it ends", typist.done.is_set)
    assert typist.output() == b"one\x00\xffover\n"


def test_nobody_else_may_use_a_writers_name(cluster):
    task = start(cluster, "cat")
    typist = Typist(cluster, task)
    wait_for("it is there", lambda: typist.input() and typist.input()["state"] == "open")
    for token, path, status in (
        (None, f"/v1/tasks/{task}/input?writer={new_id()}", 404),
        (None, f"/v1/tasks/none/input?writer={typist.writer}", 404),
        ("wrong", f"/v1/tasks/{task}/input?writer={typist.writer}", 401),
        (None, f"/v1/tasks/{task}/input?writer={typist.writer}&columns=99999&rows=1", 400),
    ):
        api = Api(cluster, typist.node, token)
        assert api.ask("POST", path, b"x").status == status, path
    with pytest.raises(Refused) as e:
        Api(cluster, "n1").events(f"/v1/tasks/{task}/events?writer=a/b")
    assert e.value.status == 400
    typist.type(b"\x04")
    wait_for("it ends", typist.done.is_set)
