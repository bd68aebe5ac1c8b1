"""A link and a supervisor of different versions: both keep the running tasks.

The real program has one version; the other side is written here, on the socket's own protocol.
"""

import fcntl
import os
import socket
import struct
import threading

import pytest

from harness import alive, wait_for
from peer import Agent, Node, sup

VERSION, OLDEST = 7, 1  # of agent/supervisor/client.h
RUNNING, FINISHED = 1, 2


class Frames:
    """Messages on a socket: u32 length, then the message."""

    def __init__(self, sock, kind):
        self.sock, self.kind, self.data = sock, kind, b""

    def send(self, message):
        data = message.SerializeToString()
        self.sock.sendall(struct.pack("<I", len(data)) + data)

    def receive(self):
        """The next message; None: the other side has closed it."""
        while True:
            if len(self.data) >= 4:
                (size,) = struct.unpack("<I", self.data[:4])
                if len(self.data) >= 4 + size:
                    message = self.kind.FromString(self.data[4 : 4 + size])
                    self.data = self.data[4 + size :]
                    return message
            try:
                got = self.sock.recv(65536)
            except OSError:
                got = b""
            if not got:
                return None
            self.data += got


def attach(state, version):
    """(frames, answer, first tasks): as a link of this version does it."""
    sock = socket.socket(socket.AF_UNIX)
    sock.settimeout(30)
    sock.connect(str(state / "supervisor.sock"))
    frames = Frames(sock, sup.FromSupervisor)
    frames.send(sup.ToSupervisor(attach=sup.SupAttach(version=version, pid=os.getpid())))
    answer = frames.receive()
    assert answer and answer.HasField("attached"), answer
    tasks = []
    while len(tasks) < answer.attached.tasks:
        message = frames.receive()
        assert message, "the supervisor hung up"
        if message.HasField("task"):
            tasks.append(message.task)
    return frames, answer.attached, tasks


class Supervisor:
    """One of another version, which holds the state directory as the real one does."""

    def __init__(self, state, version):
        state.mkdir(mode=0o700, exist_ok=True)
        self.version = version
        self.got = []
        self.lock = open(state / "lock", "w")
        fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self.path = state / "supervisor.sock"
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(str(self.path))
        self.listener.listen()
        self.conns = []
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            try:
                conn, _ = self.listener.accept()
            except OSError:
                return
            self.conns.append(conn)
            threading.Thread(target=self._talk, args=(conn,), daemon=True).start()

    def _talk(self, conn):
        frames = Frames(conn, sup.ToSupervisor)
        while (message := frames.receive()) is not None:
            self.got.append(message.WhichOneof("body"))
            if message.HasField("attach"):
                frames.send(
                    sup.FromSupervisor(
                        attached=sup.SupAttached(
                            version=self.version,
                            boot_id="boot",
                            journal_id="journal",
                            pid=os.getpid(),
                            tasks=1,
                        )
                    )
                )
                frames.send(
                    sup.FromSupervisor(
                        task=sup.SupTask(task_id="old", attempt=1, phase=RUNNING, pid=1)
                    )
                )

    def stop(self):
        """As if the process had ended."""
        self.path.unlink(missing_ok=True)
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.lock.close()
        for conn in self.conns:
            conn.shutdown(socket.SHUT_RDWR)
            conn.close()
        self.conns = []


@pytest.fixture
def world(tmp_path):
    """A node, and an agent on it that is not started."""
    node = Node()
    made = []

    def agent():
        made.append(Agent(tmp_path, [node.address]))
        return made[-1]

    yield node, agent
    for one in made:
        print(one.log())
        one.close()
    node.stop()


@pytest.mark.parametrize("version", [OLDEST, VERSION, VERSION + 1, VERSION + 98])
def test_supervisor_started_by_an_earlier_version(world, version):
    """A newer link is told whom it talks to, gets the tasks, and can do what that one can (P1, P2);
    who goes back to the old version finds them again."""
    node, start = world
    agent = start()
    stream = node.wait_stream()
    go = agent.directory / "go"
    stream.run("t", f"while [ ! -e {go} ]; do sleep 0.05; done; exit 6")
    pid = stream.wait_started("t").pid
    supervisor = agent.supervisor_pid()
    agent.kill()

    frames, attached, tasks = attach(agent.state, version)
    assert attached.version == VERSION
    assert [(t.task_id, t.attempt, t.phase, t.pid) for t in tasks] == [("t", 1, RUNNING, pid)]
    shell = sup.SupRun(task_id="u", attempt=1, epoch=stream.epoch)
    shell.shell.cmd = "exit 5"
    frames.send(sup.ToSupervisor(run=shell))
    seen = []
    while not (seen and seen[-1].task_id == "u" and seen[-1].phase == FINISHED):
        message = frames.receive()
        assert message, "the supervisor hung up"
        seen += [message.task] if message.HasField("task") else []
    assert seen[-1].result.exit_code == 5
    frames.sock.close()

    assert alive(pid) and agent.supervisor_pid() == supervisor
    agent.start()
    second = node.wait_stream(1)
    assert sorted(t.task_id for t in second.hello.tasks) == ["t", "u"]
    go.touch()
    assert second.wait_final("t").result.exit_code == 6


def test_supervisor_of_a_later_version(world, tmp_path):
    """Who goes back to an older agent: a supervisor serves every older link."""
    node, start = world
    supervisor = Supervisor(tmp_path / "state", VERSION + 1)
    agent = start()
    stream = node.wait_stream()
    assert [(t.task_id, t.phase) for t in stream.hello.tasks] == [("old", RUNNING)]
    stream.cancel("old")
    wait_for("the cancel", lambda: "cancel" in supervisor.got)
    agent.kill()
    supervisor.stop()
