"""A cluster on loopback for tests, evidence that commands write themselves, conditions."""

import atexit
import compileall
import contextlib
import ctypes
import functools
import hashlib
import http.client
import importlib
import json
import os
import pathlib
import re
import shutil
import signal
import ssl
import stat
import subprocess
import sys
import tempfile
import threading
import time
import uuid

import grpc

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
sys.path.append(str(ROOT / "tests"))

from ports import free_ports  # noqa: E402

# An idle Python channel reads its socket only at this interval. At the default of 5 s, it can miss
# the 3 s in which a node expects the answer to a keepalive ping, and its next call then fails.
os.environ.setdefault("GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS", "500")
# Otherwise grpcio restarts that poller in a forked child. Before the exec, it can find its
# descriptors closed, and writes an error to the standard error of the program under test.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# Even so, grpcio can deadlock in fork(). Start a program through a wrapper such as this one, and
# not with preexec_fn, so that Python uses vfork(). The tests may have inherited ignored signals.
DEFAULT_SIGNALS = ["/usr/bin/env", "--default-signal=HUP,INT"]

BIN = pathlib.Path(os.environ.get("NL_BIN", ROOT / "build/release/bin"))
SANITIZED = bool(os.environ.get("NL_SANITIZE"))
# Factor for deadlines and Raft timeouts. conftest.py sets NL_SLOW, because tests share the machine
# with compilers and other tests. Benchmarks and fault runs keep the product's defaults.
SLOW = max(4 if SANITIZED else 1, int(os.environ.get("NL_SLOW", 1)))
RAFT_TIMING = {"election-timeout": f"{300 * SLOW}ms", "heartbeat": f"{50 * SLOW}ms"}
RAFT_FLAGS = [word for key, value in RAFT_TIMING.items() for word in (f"--{key}", value)]
TERMINAL = {"completed", "failed", "timed_out", "cancelled"}
OPEN = ("pending", "dispatched", "running", "unknown")
# The first is also the time that a connection may take: a busy machine is slow.
RECONNECT = [
    ("grpc.min_reconnect_backoff_ms", 3000),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 300),
]
PR_SET_CHILD_SUBREAPER = 36
POLL_SECONDS = 0.05
# For a schedule that must not be due during a test: once a year, about six months from now.
DISTANT_MONTH = (time.gmtime().tm_mon + 5) % 12 + 1
DISTANT_CRON = f"0 0 1 {DISTANT_MONTH} *"
TCP_LISTEN = "0A"  # the state in /proc/net/tcp


class Timeout(AssertionError):
    pass


class Unavailable(AssertionError):
    """A command found no node, or no leader, before its own time limit."""


def wait_for(what, condition, seconds=30, every=POLL_SECONDS):
    """Calls condition until it returns something true, which is returned. It is also called again
    if a gRPC call in it fails, or if Cluster.json cannot reach the cluster.

    A slow condition, such as one that starts the CLI, is polled less often, so that it does not
    take the processor from the work it waits for. An `every` below the default turns this off."""
    deadline = time.monotonic() + seconds * SLOW
    while True:
        began = time.monotonic()
        try:
            value, error = condition(), ""
        except grpc.RpcError as e:
            value, error = None, f": {e.code()} {e.details()}"
        except Unavailable as e:
            value, error = None, f": {e}"
        if value:
            return value
        if time.monotonic() > deadline:
            raise Timeout(f"not within {seconds * SLOW} s: {what}{error}")
        backoff = min(2 * (time.monotonic() - began), 1) if every >= POLL_SECONDS else 0
        time.sleep(max(every, backoff))


def with_enough_time(run, was_enough, seconds=1):
    """Calls run("1s") for a command that is meant to wait out a short time limit. If a stall used
    up the time before the node had answered, it raises the limit. Returns the last result."""
    for factor in (1, 4, 16):
        result = run(f"{seconds * factor}s")
        if was_enough(result):
            break
    return result


def files_below(directory, name="*"):
    """The files with a matching name. Unlike rglob, this tolerates directories that disappear, as
    the spools of a running agent do."""
    found = (pathlib.Path(d, f) for d, _, names in os.walk(directory) for f in names)
    return sorted(p for p in found if p.match(name))


def contents_below(directory):
    """The bytes of each file by path. Starts again if a file is renamed or deleted meanwhile."""
    def read():
        try:
            files = (p for p in files_below(directory) if stat.S_ISREG(p.lstat().st_mode))
            return [{p: p.read_bytes() for p in files}]
        except FileNotFoundError:
            return None

    return wait_for(f"reading the files in {directory}", read)[0]


def copy_live(source: pathlib.Path, target: pathlib.Path) -> None:
    """Copies a running program's directory. Starts again if a file is renamed or deleted
    meanwhile."""
    def copied() -> bool:
        shutil.rmtree(target, ignore_errors=True)
        return subprocess.run(["cp", "-a", source, target]).returncode == 0

    wait_for(f"a copy of {source}", copied)


def integration_file(name: str) -> pathlib.Path:
    """The path of a test file such as test_copy.py. Names are unique across the folders."""
    [path] = HERE.parent.glob(f"*/{name}")
    return path


def generated_stubs(protos: list[pathlib.Path]) -> pathlib.Path:
    """The directory with the Python code for these files. All test processes share it."""
    version = sha256(grpc.__version__.encode() + b"".join(path.read_bytes() for path in protos))
    shared = ROOT / "build/python-stubs" / version[:16]
    if shared.exists():
        return shared
    from grpc_tools import protoc

    try:
        shared.parent.mkdir(parents=True, exist_ok=True)
        out = tempfile.mkdtemp(dir=shared.parent)
    except OSError:  # a read-only checkout
        out = tempfile.mkdtemp(prefix="nl-stubs-")
    atexit.register(shutil.rmtree, out, True)
    args = ["protoc", f"-I{ROOT / 'proto'}", f"--python_out={out}", f"--grpc_python_out={out}"]
    assert protoc.main(args + [str(path) for path in protos]) == 0
    compileall.compile_dir(out, quiet=1)
    os.chmod(out, 0o755)
    with contextlib.suppress(OSError):  # another process was faster
        os.rename(out, shared)
    return shared if shared.exists() else pathlib.Path(out)


@functools.cache
def load_stubs():
    protos = sorted((ROOT / "proto/nodelink/v1").glob("*.proto"))
    sys.path.insert(0, str(generated_stubs(protos)))
    modules = {p.stem: importlib.import_module(f"nodelink.v1.{p.stem}_pb2") for p in protos}
    for name in ("control", "join", "login", "task", "peer"):
        modules[f"{name}_grpc"] = importlib.import_module(f"nodelink.v1.{name}_pb2_grpc")
    return modules


STUBS_LOCK = threading.Lock()  # the first callers may be several threads of a scripted server


def stubs():
    """The modules generated of our .proto files: stubs()["task"], stubs()["task_grpc"], ..."""
    with STUBS_LOCK:
        return load_stubs()


class Evidence:
    """A file that commands append to: one line per start, written by the command itself."""

    def __init__(self, directory):
        self.path = pathlib.Path(directory) / "evidence"
        self.path.touch()

    def command(self, key, rest="true"):
        """A shell command that first notes its start (one write, so lines don't mix)."""
        return f'printf "%s\\n" "{key} $NODELINK_ATTEMPT $$" >> {self.path}; {rest}'

    def pid(self, key):
        """Pid of the shell that the first start of key noted. A task is reported as running before
        its shell has written the line, so this waits for it."""
        wait_for(f"the start of {key}", lambda: key in self.starts())
        lines = self.path.read_text().splitlines()
        return next(int(words[2]) for words in map(str.split, lines) if words[0] == key)

    def starts(self):
        """{key: number of starts}"""
        count = {}
        for line in self.path.read_text().splitlines():
            key = line.split()[0]
            count[key] = count.get(key, 0) + 1
        return count


class Cluster:
    """Nodes and agents of `nodelink local up`, with their command line and their clients."""

    bin = BIN  # the directory of the programs
    started = set()  # the clusters of this process that are up
    before_close = []  # functions that are called with each cluster while it is still up

    def __init__(self, nodes=3, agents=3, sets=(), agent_sets=(), keep=None, under=None, tls=True):
        """tls=False is for tests that are about plaintext, or that must read the wire."""
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="nl-cluster-", dir=under))
        self.keep = os.environ.get("NL_KEEP") if keep is None else keep
        base = free_ports(3 * nodes)
        self.args = ["--nodes", str(nodes), "--agents", str(agents), "--base-port", str(base)]
        self.ca = self.dir / "ca.pem" if tls else None
        self.agent_tls_flag = f"--tls-ca-file={self.ca}" if tls else "--insecure"
        if tls:
            self.args.append("--tls")
        for s in sets:
            self.args += ["--set", s]
        for s in agent_sets:
            self.args += ["--agent-set", s]
        if SLOW > 1:
            self.args += ["--timeout", f"{60 * SLOW}s"]
            if not any("election-timeout" in s for s in sets):
                self.args += RAFT_FLAGS
        # Login shells would otherwise run the real profile, and write into the real home directory.
        self.env = dict(os.environ, HOME=str(self.dir), HISTFILE=str(self.dir / "shell-history"))
        self.controls = {}
        self.stays_open = set()  # ids of tasks and runs that a module's fixture keeps on purpose

    def __enter__(self):
        try:
            self.up()
        except BaseException:
            self.close(failed=True)
            raise
        return self

    def __exit__(self, kind, value, trace):
        self.close(failed=kind is not None)

    def up(self):
        r = self.local("up", *self.args, timeout=120 * SLOW)
        assert r.returncode == 0, f"local up: {r.stdout}{r.stderr}\n{self.logs()}"
        # By a shell: what is started again from here needs the whole PATH that the file extends.
        env = subprocess.run(
            ["sh", "-c", '. "$0" && env -0', self.dir / "env"],
            env=self.env,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
        self.env = dict(entry.split("=", 1) for entry in env.stdout.split("\0") if entry)
        Cluster.started.add(self)

    def record_calls(self) -> None:
        """Records the RPCs that the nodes have served. A node forgets them when it restarts."""
        for function in Cluster.before_close:
            function(self)

    def close(self, failed=False):
        if self in Cluster.started:
            self.record_calls()
        Cluster.started.discard(self)
        if failed:
            with contextlib.suppress(BrokenPipeError):  # after Ctrl-C, ctest has already exited
                sys.stderr.write(self.logs())
        r = self.local("down", timeout=90 * SLOW)
        sanitizer = self.sanitizer_reports()
        if self.keep:
            sys.stderr.write(f"kept: {self.dir}\n")
        else:
            shutil.rmtree(self.dir, ignore_errors=True)
        if not failed:
            assert r.returncode == 0, f"local down: {r.stdout}{r.stderr}"
            assert not sanitizer, sanitizer

    def metrics_of_running_nodes(self) -> list[str]:
        """The text of /metrics from each node that answers at once."""
        texts = []
        with contextlib.suppress(OSError, ValueError, KeyError):  # a test damaged cluster.json
            for node in self.config()["nodes"]:
                if not alive(node["pid"]):
                    continue
                connection = http.client.HTTPConnection(node["http"], timeout=SLOW)
                if self.ca:
                    connection = http.client.HTTPSConnection(
                        node["http"], timeout=SLOW, context=self.tls)
                with contextlib.closing(connection):
                    with contextlib.suppress(OSError, http.client.HTTPException):
                        connection.request("GET", "/metrics")
                        texts.append(connection.getresponse().read().decode())
        return texts

    def log_files(self):
        return files_below(self.dir, "*log")

    def logs(self, lines=60):
        text = ""
        for path in self.log_files():
            tail = path.read_text(errors="replace").splitlines()[-lines:]
            text += f"---- {path.relative_to(self.dir)}\n" + "\n".join(tail) + "\n"
        return text

    def sanitizer_reports(self):
        """Lines that no healthy run prints: sanitizer findings, assertions."""
        bad = (
            "ERROR: AddressSanitizer",
            "ERROR: LeakSanitizer",
            "runtime error:",
            "WARNING: ThreadSanitizer",
            "Assertion `",
            "assertion failed",
        )
        found = ""
        for path in self.log_files():
            text = path.read_text(errors="replace")
            if any(b in text for b in bad):
                found += f"---- {path.relative_to(self.dir)}\n{text[-6000:]}\n"
        return found

    # ---- nodelink, the command line

    def client_command(self, *args):
        return [self.bin / "nodelink", *map(str, args)]

    def nl(self, *args, timeout=60, input=None, text=True, env=None):
        return subprocess.run(
            self.client_command(*args),
            env=dict(self.env, **(env or {})),
            capture_output=True,
            text=text,
            timeout=timeout * SLOW,
            **({"input": input} if input is not None else {"stdin": subprocess.DEVNULL}),
        )

    def local(self, *args, timeout=60):
        return self.nl("local", *args, "--dir", self.dir, timeout=timeout)

    def json(self, *args, **kw):
        r = self.nl(*args, "-o", "json", **kw)
        if not r.stdout.strip() and '"code": "UNAVAILABLE"' in r.stderr:
            raise Unavailable(f"{args}: exit {r.returncode}: {r.stderr}")
        assert r.stdout.strip(), f"{args}: exit {r.returncode}: {r.stderr}"
        return json.loads(r.stdout)

    def spawn(self, *args, **kw):
        """bufsize=0 to read lines before communicate: it leaves out what Python has buffered."""
        return subprocess.Popen(
            self.client_command(*args),
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            **kw,
        )

    def submit(self, agent, *command, addr=None, options=()):
        args = ["run", agent, "--detach", *options]
        if addr:
            args += ["--addr", addr]
        r = self.nl(*args, "--", *command)
        assert r.returncode == 0, r.stderr
        return r.stdout.strip()

    def schedule_soon(self, name, *args):
        """Adds a one-time schedule. The client computes the time, and the node refuses it if it has
        passed on arrival."""
        r = with_enough_time(lambda at: self.nl("schedule", "set", name, "--at", at, *args),
                             lambda r: "in the past" not in r.stderr)
        assert r.returncode == 0 and "in the past" not in r.stderr, r.stderr

    def task(self, task_id, addr=None):
        return self.json("task", "show", task_id, *(["--addr", addr] if addr else []))

    def wait_task(self, task_id, seconds=60, states=TERMINAL):
        def ended():
            r = self.nl("task", "show", task_id, "-o", "json")
            if r.returncode == 0 and (t := json.loads(r.stdout))["state"] in states:
                return t

        return wait_for(f"task {task_id} in {states}", ended, seconds, every=0.1)

    # ---- the parts

    def config(self):
        return json.loads((self.dir / "cluster.json").read_text())

    def node(self, name):
        """The node's entry in cluster.json, plus "url", the base of its HTTP API."""
        node = next(n for n in self.config()["nodes"] if n["name"] == name)
        return dict(node, url=f"{'https' if self.ca else 'http'}://{node['http']}")

    def agent(self, agent_id):
        return next(a for a in self.config()["agents"] if a["id"] == agent_id)

    def names(self):
        return [n["name"] for n in self.config()["nodes"]]

    def addr(self, name):
        return self.node(name)["grpc"]

    def status(self):
        return self.json("status")

    def leader(self):
        def known():
            s = self.status()
            return s["leader"] if s["leader"] else None

        return wait_for("a leader", known)

    def owners(self):
        """Of the agents that are connected: {id: name of the node that holds the stream}"""
        r = self.nl("agent", "list", "-o", "json")
        agents = json.loads(r.stdout) if r.returncode == 0 else []
        return {a["id"]: a["node"] for a in agents if a["state"] == "connected"}

    def owner(self, agent_id):
        return wait_for(f"{agent_id} connected", lambda: self.owners().get(agent_id))

    def kill(self, name, *flags):
        r = self.local("kill", name, *flags)
        assert r.returncode == 0, r.stderr

    def start(self, name):
        """A node listens, or has exited, when this returns. It may not have a leader yet."""
        r = self.local("start", name)
        assert r.returncode == 0, r.stderr
        if name in self.names():
            wait_until_listening(self.node(name)["pid"])

    def terminate(self, name):
        os.kill(self.node(name)["pid"], signal.SIGTERM)

    def exit_code(self, name, seconds=30):
        """Waits for the end of a node that was started inside of adopted()."""
        pid = self.node(name)["pid"]
        wait_for(f"{name} ends", lambda: not alive(pid), seconds)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def wait_healthy(self, seconds=30, agents=None):
        agents = [a["id"] for a in self.config()["agents"]] if agents is None else agents

        def healthy():
            return self.nl("status").returncode == 0 and set(agents) <= self.owners().keys()

        return wait_for("healthy, all agents connected", healthy, seconds, every=0.2)

    def is_surely_idle(self) -> bool:
        """Asks one node directly, which costs a fraction of starting the client twice. False also
        means that the node did not answer."""
        running = [node["grpc"] for node in self.config()["nodes"] if alive(node["pid"])]
        if not running or "NODELINK_TOKEN" not in self.env or "NODELINK_TLS_CERT_FILE" in self.env:
            return False
        runs = stubs()["runs"].ListRunsRequest(active=True, limit=1000)
        tasks = stubs()["control"].ListTasksRequest(
            states=[f"TASK_{state.upper()}" for state in OPEN], brief=True, limit=1000)
        control, channel = self.stub(running[0])
        with channel, contextlib.suppress(grpc.RpcError):
            runs, tasks = control.ListRuns(runs, timeout=1), control.ListTasks(tasks, timeout=1)
            more = runs.next_page_token or tasks.next_page_token
            return not more and not runs.runs and not tasks.tasks
        return False

    def open_work(self):
        """[("run" or "task", id, description)] of everything that has not finished."""
        if self.is_surely_idle():
            return []

        def listed(*args):
            r = self.nl(*args, "--limit", 0, "--timeout", f"{10 * SLOW}s", "-o", "json")
            assert r.returncode == 0, f"the cluster does not answer {args}: {r.stderr}"
            return json.loads(r.stdout)

        runs = [("run", r) for r in listed("run", "list") if not r["finished_ms"]]
        tasks = [("task", t) for t in listed("task", "list", *(f"--state={s}" for s in OPEN))]
        return [
            (kind, x["id"], f"{x['state']}: {x.get('cmd')!r:.80}")
            for kind, x in runs + tasks
            if x["id"] not in self.stays_open
        ]

    def assert_idle(self, seconds=5):
        """Fails if tasks or runs stay open, or if too many nodes are down to tell. It cleans up
        first, to protect the next test."""
        nodes = self.config()["nodes"]
        down = [n["name"] for n in nodes if not alive(n["pid"])]
        if 2 * len(down) >= len(nodes) and self.nl("task", "list", "--limit", 1).returncode != 0:
            for name in down:
                self.start(name)
            raise AssertionError(f"the test left a shared cluster without a quorum: {down} down")
        with contextlib.suppress(Timeout):
            wait_for("an idle cluster", lambda: not self.open_work(), seconds, every=0.2)
            return
        left = self.open_work()
        self.stays_open.update(name for _, name, _ in left[50:])  # too many to cancel one by one
        for kind, name, _ in left[:50]:
            self.nl(kind, "cancel", name)
        with contextlib.suppress(Timeout):
            wait_for("the cancellations", lambda: not self.open_work(), seconds, every=0.2)
        assert not left, f"the test left work open on a shared cluster: {left[:10]}"

    def verify(self):
        """P12: replicas at the same applied index hold the same state."""
        r = self.nl("cluster", "verify", timeout=60)
        assert r.returncode == 0, r.stdout + r.stderr

    @functools.cached_property
    def tls(self) -> ssl.SSLContext | None:
        """The context for HTTPS clients."""
        return ssl.create_default_context(cafile=self.ca) if self.ca else None

    def credentials(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self.ca.read_bytes())

    def channel(self, node: str, options=()) -> grpc.Channel:
        """A channel without a token to a node, given by name or as HOST:PORT."""
        address = node if ":" in node else self.addr(node)
        if not self.ca:
            return grpc.insecure_channel(address, options)
        return grpc.secure_channel(address, self.credentials(), options)

    def listen(self, server: grpc.Server) -> str:
        """Gives a mock node a port with the certificate of n1, and returns its address."""
        pair = tuple((self.dir / "n1" / name).read_bytes() for name in ("node.key", "node.pem"))
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([pair]))
        return f"127.0.0.1:{port}"

    def stub(self, name, token=None, options=()):
        """ControlService of one node by python3-grpcio, with the credential."""
        m = stubs()
        token = self.env["NODELINK_TOKEN"] if token is None else token
        channel = self.channel(name, [("grpc.max_send_message_length", -1), *options])
        return Control(m["control_grpc"].ControlServiceStub(channel), token), channel

    def control(self, name):
        """As stub, but one for all callers, which is soon there again when its node is."""
        if name not in self.controls:
            self.controls[name], _ = self.stub(name, options=RECONNECT)
        return self.controls[name]


def has_local_tls(bins: pathlib.Path) -> bool:
    """The first release cannot start a local cluster with TLS."""
    return b" --tls " in subprocess.check_output([bins / "nodelink", "local", "up", "--help"])


class Control:
    """Adds the credential and a deadline (None: without) to each call of a ControlService stub."""

    def __init__(self, stub, token):
        self._stub = stub
        self._metadata = (("authorization", f"Bearer {token}"),) if token else ()

    def __getattr__(self, method):
        call = getattr(self._stub, method)
        return lambda request, timeout=15, **options: call(
            request, timeout=timeout and timeout * SLOW, metadata=self._metadata, **options
        )

    def ask(self, method, request, timeout=15):
        """The call's future."""
        call = getattr(self._stub, method)
        return call.future(request, timeout=timeout * SLOW, metadata=self._metadata)


class JsonProcess:
    """A helper program that speaks JSON lines (stock/agent.py, stock/server.py)."""

    def __init__(self, script, *args):
        self.process = subprocess.Popen(
            ["/usr/bin/python3", HERE / "stock" / script, *map(str, args)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.events = []
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        for line in self.process.stdout:
            self.events.append(json.loads(line))

    def send(self, line):
        self.process.stdin.write((line if isinstance(line, str) else json.dumps(line)) + "\n")
        self.process.stdin.flush()

    def wait(self, seconds=20, **fields):
        def found():
            return next(
                (e for e in list(self.events) if all(e.get(k) == v for k, v in fields.items())),
                None,
            )

        try:
            return wait_for(f"event {fields}", found, seconds)
        except Timeout as e:
            raise Timeout(f"{e}; events: {self.events[-20:]}") from None

    def of(self, **fields):
        return [e for e in list(self.events) if all(e.get(k) == v for k, v in fields.items())]

    def close(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


@contextlib.contextmanager
def adopted():
    """What loses its parent meanwhile, as nodes do when `nodelink local` ends, becomes a child of
    this process: then Cluster.exit_code can be asked."""
    libc = ctypes.CDLL(None)
    libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        libc.prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def assert_not_dropped(log: pathlib.Path, epoch_before: int, epoch_now: int) -> None:
    """The agent with this log has kept its connection, unless it left a node that had stalled or
    was moved to balance the nodes."""
    lines = [line for line in log.read_text().splitlines()
             if re.search("link: (connected|disconnected|asked to move|staying on)", line)]
    moves = sum("the node does not respond" in line for line in lines)
    moves += sum("agents are spread over the nodes" in line and "staying on" not in following
                 for line, following in zip(lines, [*lines[1:], ""]))
    assert epoch_before <= epoch_now <= epoch_before + moves, lines


def assert_stayed_connected(log: str) -> None:
    """The agent with this log has never disconnected, except from a node that had stalled."""
    lines = [line for line in log.splitlines() if "disconnected" in line]
    assert all("the node does not respond" in line for line in lines), lines


def asan_options(more):
    """ASAN_OPTIONS of the test run, with these added."""
    return f"{os.environ.get('ASAN_OPTIONS', '')}:{more}".lstrip(":")


def preload(directory, source):
    """Environment of a process that has these functions, in C, instead of its libraries'."""
    library = directory / "preload.so"
    if not library.exists():
        cc = ["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", library]
        subprocess.run(cc, input=source, text=True, check=True)
    return {"LD_PRELOAD": str(library), "ASAN_OPTIONS": asan_options("verify_asan_link_order=0")}


def new_id(prefix="t"):
    return f"{prefix}-{uuid.uuid4().hex[:12]}"


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def alive(pid):
    """Also of a zombie whose other threads have not ended: they hold its ports."""
    try:
        with open(f"/proc/{pid}/stat") as f:
            fields = f.read().rsplit(")", 1)[1].split()
            return fields[0] != "Z" or int(fields[17]) > 1
    except OSError:
        return False


def open_files(pid: int) -> dict[int, str]:
    """Returns the target of each descriptor. The process may close files or exit meanwhile."""
    files = {}
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for descriptor in pathlib.Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                files[int(descriptor.name)] = os.readlink(descriptor)
    return files


def thread_names(pid: int) -> list[str]:
    """Threads may exit meanwhile."""
    names = []
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append((thread / "comm").read_text().rstrip("\n"))
    return names


def wait_until_listening(pid: int) -> None:
    """Waits until a node accepts TCP connections or has exited. On a busy disk, that takes longer
    than a client keeps trying. It does not connect, because the node would log and count that."""
    def listens() -> bool:
        process = pathlib.Path(f"/proc/{pid}")
        try:
            rows = [line.split() for table in process.glob("net/tcp*")
                    for line in table.read_text().splitlines()]
            listeners = {f"socket:[{row[9]}]" for row in rows if row[3] == TCP_LISTEN}
            return any(os.readlink(fd) in listeners for fd in (process / "fd").iterdir())
        except OSError:  # a descriptor was closed meanwhile, or the process has ended
            return False

    wait_for(f"process {pid} listens", lambda: not alive(pid) or listens())


def processes_with(marker):
    """Pids of live processes whose environment holds marker (NODELINK_TASK_ID=...)."""
    found = []
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            with contextlib.suppress(OSError):
                data = pathlib.Path(f"/proc/{entry}/environ").read_bytes()
                if marker.encode() in data.split(b"\0") and alive(entry):
                    found.append(int(entry))
    return found
