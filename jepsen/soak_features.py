"""The operations of the soak test. Each uses one feature as a user would, and checks its result.

An operation raises AssertionError for a wrong result, and GaveUp for a failure that a fault or an
interrupted client can explain."""

import contextlib
import dataclasses
import hashlib
import http.client
import json
import os
import pathlib
import pty
import random
import select
import signal
import socket
import subprocess
import threading
import time
import typing

from harness import BIN, SLOW, Cluster, alive, wait_for
from http_client import Api, Refused
from soak_plants import start_twice
from webhooks import Receiver

AGENTS = ("a1", "a2", "a3")
HANG_S = 120
UPLOAD_BYTES = 70_000
CRASHES = {-signal.SIGABRT, -signal.SIGSEGV, -signal.SIGBUS, -signal.SIGILL, -signal.SIGFPE}
INTERRUPTIONS = ([signal.SIGKILL], [signal.SIGINT], [signal.SIGINT, signal.SIGINT],
                 [signal.SIGTERM], [signal.SIGHUP], [signal.SIGSTOP, signal.SIGCONT],
                 [signal.SIGSTOP, signal.SIGKILL])


class GaveUp(Exception):
    pass


@dataclasses.dataclass
class Site:
    """The things that all operations share."""

    cluster: Cluster
    receiver: Receiver
    echo: str  # the address of a server that returns its input
    journal: pathlib.Path
    double_start: bool  # a planted defect

    def command(self, key: str, rest: str = "true") -> str:
        """A shell command that records its start. It may run once on each host for this key."""
        text = (f'echo "$NODELINK_TASK_ID $NODELINK_ATTEMPT {key}@$NODELINK_AGENT_ID" '
                f">>{self.journal}; {rest}")
        return start_twice(text) if self.double_start else text

    def hosts_of(self, key: str) -> list[str]:
        parts = self.journal.read_text().split(f" {key}@")[1:]
        return sorted(part.partition("\n")[0] for part in parts)


class User:
    """The client of one operation. An impatient user stops or kills the programs at random."""

    def __init__(self, site: Site, key: str, seed: int, directory: pathlib.Path) -> None:
        self.site, self.cluster, self.key, self.dir = site, site.cluster, key, directory
        self.rng = random.Random(f"{seed} {key}")
        self.agent = self.rng.choice(("a1", *AGENTS))
        self.nodes = self.rng.sample(self.cluster.names(), 3)
        self.addresses = ",".join(map(self.cluster.addr, self.nodes))
        self.data = self.rng.randbytes(self.rng.choice((1, 5000, 70_000, 1_000_000)))
        self.impatient, self.interrupted = self.rng.random() < 0.3, False

    def command(self, rest: str = "true") -> str:
        return self.site.command(self.key, f"sleep {self.rng.choice((0, 0, 0.3, 2))}; {rest}")

    def assert_ran_on(self, *agents: str) -> None:
        hosts = self.site.hosts_of(self.key)
        assert hosts == sorted(agents), f"the command ran on {hosts} instead of {agents}"

    def _interrupt(self, process: subprocess.Popen) -> None:
        time.sleep(self.rng.expovariate(self.rng.choice((2, 20))))
        for number in self.rng.choice(INTERRUPTIONS):
            self.interrupted |= process.poll() is None
            process.send_signal(number)
            time.sleep(self.rng.uniform(1, 5) if number == signal.SIGSTOP else 0.05)

    @contextlib.contextmanager
    def start(self, *args: object, program: str = "nodelink",
              stdin: int = subprocess.PIPE) -> typing.Iterator[subprocess.Popen]:
        with subprocess.Popen([str(BIN / program), *map(str, args)], start_new_session=True,
                              env=dict(self.cluster.env, NODELINK_ADDR=self.addresses), stdin=stdin,
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            if self.impatient:
                threading.Thread(target=self._interrupt, args=(process,), daemon=True).start()
            try:
                yield process
            finally:
                process.kill()
        assert process.returncode not in CRASHES, f"{args} crashed: {process.returncode}"

    def finish(self, process: subprocess.Popen, data: bytes = b"", code: int = 0) -> bytes:
        try:
            out, err = process.communicate(data, HANG_S * SLOW)
        except subprocess.TimeoutExpired as error:
            raise AssertionError(f"the client hangs: {error} {error.stderr!r}") from None
        text = f"exit code {process.returncode}: {err.decode(errors='replace')[-2000:]}"
        assert process.returncode not in CRASHES, text
        assert process.returncode != 0 or code == 0, "exit code 0 for a command that failed"
        if process.returncode != code:
            raise GaveUp(text)
        return out

    def nl(self, *args: object, data: bytes = b"", code: int = 0,
           program: str = "nodelink") -> bytes:
        with self.start(*args, program=program) as process:
            return self.finish(process, data, code)


def run(user: User) -> None:
    count, code = user.rng.choice((0, 3, 20_000)), user.rng.choice((0, 0, 7))
    command = user.command(f"seq {count}; exit {code}")
    flags = user.rng.choice(("", "--private", "--shell bash", "--timeout 1m")).split()
    if user.rng.random() < 0.3:
        out = user.nl("run", user.agent, *flags, "-", data=command.encode(), code=code)
    else:
        out = user.nl("run", user.agent, *flags, "--", command, code=code)
    assert out.decode() == "".join(f"{i + 1}\n" for i in range(count)), "wrong output"
    user.assert_ran_on(user.agent)


def secret(user: User) -> None:
    command, value = user.command('cat "$NODELINK_SECRETS/s"'), user.data[:100]
    out = user.nl("run", user.agent, "--secret", "s=-", "--", command, data=value)
    assert out == value, "wrong secret"


def rollout(user: User) -> None:
    hook = user.site.command("$NODELINK_TASK_ID")
    user.nl("run", ",".join(AGENTS), "--batch", "1,2", "--lock", user.key, "--verify", "true",
            "--hooks-on", user.agent, "--before", hook, "--after", hook, "--", user.command())
    user.assert_ran_on(*AGENTS)


def stdin(user: User) -> None:
    out = user.nl("run", user.agent, "-i", "--keep", "10s", "--", user.command("sha256sum"),
                  data=user.data)
    assert hashlib.sha256(user.data).hexdigest() in out.decode(), "wrong input"


def stdin_many(user: User) -> None:
    data = user.rng.randbytes(UPLOAD_BYTES)
    out = user.nl("run", ",".join(AGENTS), "-i", "--", user.command("sha256sum"), data=data)
    assert out.decode().count(hashlib.sha256(data).hexdigest()) == len(AGENTS), "wrong input"


def copy(user: User) -> None:
    source, there, back = (user.dir / name for name in ("source", "there", "back"))
    source.write_bytes(user.data)
    try:
        user.nl("cp", source, f"{user.agent}:{there}")
        user.nl("cp", f"{user.agent}:{there}", back)
        assert back.exists(), "the copy is missing"
    finally:  # an interrupted copy must not leave a partial file under the final name
        assert all(p.read_bytes() == user.data for p in (there, back) if p.exists()), "wrong copy"


def copy_many(user: User) -> None:
    data, there = user.rng.randbytes(UPLOAD_BYTES), f"{','.join(AGENTS)}:{user.dir}/there"
    (user.dir / "source").write_bytes(data)
    user.nl("cp", "--batch", 1, user.dir / "source", there)
    user.nl("cp", there, f"{user.dir}/back/")
    copies = [path.read_bytes() for path in user.dir.glob("back/*/there")]
    assert copies == [data] * len(AGENTS), "wrong copy"


def shell(user: User) -> None:
    near, far = pty.openpty()
    with open(near, "wb", 0) as keys, open(far, "rb", 0), \
            user.start("shell", user.agent, "--keep", "10s", stdin=far) as process:
        assert select.select([process.stdout], [], [], HANG_S * SLOW)[0], "no prompt"
        keys.write(user.command("seq 2000; exit 7").encode() + b"\r")
        assert b"\n2000\r" in user.finish(process, code=7), "the shell's output is incomplete"
    user.assert_ran_on(user.agent)


def forward(user: User) -> None:
    path, data, received = user.dir / "s", user.data[:50_000], b""
    with user.start("forward", user.agent, "-L", f"{path}:{user.site.echo}") as process:
        wait_for("the forward listens", lambda: path.exists() or process.poll() is not None, HANG_S)
        with socket.socket(socket.AF_UNIX) as s, \
                contextlib.suppress(ConnectionError, FileNotFoundError):
            s.settimeout(HANG_S * SLOW)
            s.connect(str(path))
            s.sendall(data)
            s.shutdown(socket.SHUT_WR)
            while piece := s.recv(65536):
                received += piece
    assert data.startswith(received), "wrong bytes"
    if received != data:
        raise GaveUp(f"the connection closed after {len(received)} bytes")


def ssh(user: User) -> None:
    assert user.nl("ssh", user.agent, "cat", data=user.data) == user.data, "wrong bytes"


def edit(user: User) -> None:
    """Edits a job and its schedule while the schedule fires, and then runs the job."""
    user.nl("job", "edit", "tick", "--env", f"EDIT={user.key}")
    user.nl("schedule", "edit", "tick", "--every", user.rng.choice(("4s", "5s")))
    assert f"<{user.key}>" in user.nl("job", "run", "tick").decode(), "the edit was lost"


def join(user: User) -> None:
    """A new host joins, runs the schedule with `--when join`, and leaves."""
    user.impatient = False
    token = json.loads(user.nl("agent", "join-token", "-o", "json", "--label", "role=guest",
                               "--expires", "1m", "--ephemeral", "20s"))["token"]
    state, token_file = user.dir / "s", user.dir / "join-token"
    token_file.touch(0o600)
    token_file.write_text(token)
    user.nl("join", user.addresses, "--token-file", token_file, "--name", user.key, "--no-start",
            "--dir", user.dir, "--state-dir", state, program="nodelink-agent")

    def welcomed() -> bool:
        return user.key in user.site.hosts_of("welcome") and bool(
            user.cluster.json("task", "list", "--agent", user.key, "--state", "completed"))

    with open(user.cluster.dir / "guests.log", "a") as log, subprocess.Popen(
            [BIN / "nodelink-agent", "--config", user.dir / "agent.conf", "--docker=off",
             "--supervisor-idle-exit=1s", f"--supervisor-log={log.name}"], stderr=log) as link:
        try:
            wait_for("the command of --when join", welcomed, HANG_S, every=0.5)
            supervisor = int((state / "supervisor.pid").read_text())
            user.nl("leave", "--dir", user.dir, program="nodelink-agent")
        finally:
            link.terminate()
    assert link.returncode not in CRASHES, f"the link process crashed: {link.returncode}"
    wait_for("the supervisor exits", lambda: not alive(supervisor), HANG_S)
    assert user.key not in user.cluster.owners(), "the host is still connected"


def reload(user: User) -> None:
    def hang_up(pid: int, log: pathlib.Path, message: bytes) -> None:
        before = log.read_bytes().count(message)
        os.kill(pid, signal.SIGHUP)
        wait_for(f"{message!r} in {log}", lambda: log.read_bytes().count(message) > before, HANG_S)

    cluster = user.cluster
    hang_up(cluster.node("n1")["pid"], cluster.dir / "n1/nodelinkd.log", b"configuration reloaded")
    hang_up(cluster.agent("a1")["pid"], cluster.dir / "a1/agent.log", b"settings reloaded")


def backup(user: User) -> None:
    """Restores each backup into a spare directory, which verifies its contents."""
    user.nl("backup", user.dir / "backup")
    r = subprocess.run([BIN / "nodelinkd", "restore", user.dir / "backup", "--config",
                        user.cluster.dir / "n1/nodelinkd.conf", "--data-dir", user.dir / "data"],
                       capture_output=True, text=True, timeout=HANG_S * SLOW)
    assert r.returncode == 0, f"the backup cannot be restored: {r.stderr}"


def notify(user: User) -> None:
    run_id = user.nl("run", "a*", "--pick", 1, "--notify", "hook", "--detach", "--",
                     user.command("exit 7")).strip()
    receiver = user.site.receiver
    found = wait_for(f"the notification of run {run_id!r}",
                     lambda: [r for r in receiver.requests if run_id in r.body], HANG_S, every=0.5)
    assert found[0].signed_with(receiver.key), "wrong signature"


def web(user: User) -> None:
    """Submits a task over HTTP and follows its events. An impatient user hangs up."""
    api, out = Api(user.cluster, user.nodes[0]), ""
    task = {"id": user.key, "agent": user.agent, "cmd": user.command("echo done")}
    try:
        with api.request("POST", "/v1/tasks", task) as reply:
            assert reply.status != 500, reply.read()
        with api.events(f"/v1/tasks/{user.key}/events") as stream:
            for event, _, data in stream:
                if user.impatient:
                    user.interrupted = True
                    break
                out += data["data"] if event == "output" else ""
                if event == "end":
                    assert (data["state"], out) == ("completed", "done\n"), (data, out)
                    return
    except (OSError, http.client.HTTPException, Refused) as error:
        raise GaveUp(repr(error)) from None
    raise GaveUp("the stream ended early")


def listing(user: User) -> None:
    words = user.rng.choice(("task list", "run list", "agent list", "schedule list", "session list",
                             "notify history", "audit -n 50", "export"))
    user.nl(*words.split())


FEATURES = (run, secret, rollout, stdin, stdin_many, copy, copy_many, shell, forward, ssh, edit,
            join, reload, backup, notify, web, listing)
