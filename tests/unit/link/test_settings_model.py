"""A seeded model of the agent's connection settings, held against the real program.

Each step edits a setting or a file, or rotates a credential, and then reloads or restarts the agent
or restarts its server. The model predicts where the agent is connected, with which token, and what
it reports. The servers record every token that they receive. NL_SEED selects other steps."""

import base64
import dataclasses
import os
import pathlib
import random
import select
import signal
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Iterator

import grpc
import pytest
from peer import AGENT, Epochs, Node, Stream, sup

from harness import SLOW, wait_for
from openssl_certs import make_ca, make_cert
from ports import free_ports

STEPS = 45
SEEDS = [int(os.environ["NL_SEED"])] if "NL_SEED" in os.environ else [1, 2]
FAILS = "new connection settings do not work"
CAS = ["ca1", "ca2", "ca3"]
FILES = {"token-file": "token", "tls-ca-file": "ca", "tls-cert-file": "cert",
         "tls-key-file": "key", "proxy-password-file": "password"}


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    directory = tmp_path_factory.mktemp("pki")
    for ca in CAS:
        make_ca(directory, ca)
        make_cert(directory, f"server-{ca}", ca)
    for name, ca in (("client", "ca1"), ("renewed", "ca1"), ("stranger", "ca2")):
        make_cert(directory, name, ca)
    return directory


class Server(Node):
    """A cluster of one node. With a CA, it requires a client certificate from ca1."""

    def __init__(self, world: "World", name: str, port: int, ca: str | None) -> None:
        self.world, self.ca, self.peers = world, ca, set()
        names = (f"server-{ca}.key", f"server-{ca}.pem", "ca1.pem")
        tls = ca and [(world.pki / name).read_bytes() for name in names]
        super().__init__(name, world.epochs, port, tls=tls, ping_interval_ms=10000)

    def StreamTasks(self, responses: Iterator, context: grpc.ServicerContext) -> Iterator:
        token = dict(context.invocation_metadata())["agent-token"]
        if context.peer() not in self.peers:  # an open connection has already carried the token
            self.peers.add(context.peer())
            self.world.sent.append((token, self.ca))
        if token not in self.world.tokens[self.name]:
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "bad token")
        self.token = token
        return super().StreamTasks(responses, context)

    def newest_stream(self) -> Stream | None:
        return next((s for s in reversed(self.streams) if s.welcomed and s.is_open()), None)


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        head = b""
        while (line := self.rfile.readline()).strip():
            head += line
        if base64.b64encode(f"me:{self.server.password}".encode()) not in head:
            self.wfile.write(b"HTTP/1.1 407 Who are you\r\n\r\n")
            return
        try:
            port = int(head.split()[1].rpartition(b":")[2])
            with socket.create_connection(("127.0.0.1", port)) as target:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                other = {self.request: target, target: self.request}
                while data := (ready := select.select(other, [], [])[0][0]).recv(65536):
                    other[ready].sendall(data)
        except OSError:
            pass


@dataclasses.dataclass(frozen=True)
class Profile:
    """None stands for a file that cannot be used."""
    servers: str
    insecure: bool
    name: str
    proxy: str
    token: str | None
    ca: frozenset | None
    cert: str | None
    key: str | None
    password: str | None
    extra: tuple


class World:
    def __init__(self, directory: pathlib.Path, pki: pathlib.Path, seed: int) -> None:
        self.dir, self.pki, self.random = directory, pki, random.Random(seed)
        self.epochs, self.sent, self.meanwhile, self.starts = Epochs(), [], set(), 0
        self.tokens = {name: [f"token-{name}"] for name in ("a", "b", "plain")}
        self.ports = {name: free_ports(1) for name in ("a", "b", "plain", "nobody")}
        self.servers = {name: Server(self, name, self.ports[name], ca)
                        for name, ca in (("a", "ca1"), ("b", "ca3"), ("plain", None))}
        self.proxy = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel)
        self.proxy.daemon_threads, self.proxy.password = True, "first"
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        self.files, self.conf, self.has_typo = {}, {}, False
        self.proven, self.home = None, None  # `home` is the server with the agent's stream
        self.move_to("a")
        self.loaded = self.last_valid = dict(self.conf)
        self.is_rejected = self.awaits_restart = False
        self.write_conf()
        self.start()

    # ---- the host ----

    def start(self) -> None:
        with open(self.dir / "log", "a") as log:
            self.agent = subprocess.Popen([AGENT, "--config", self.dir / "conf"], stderr=log)
        wait_for("its start", lambda: self.log().count("agent started") > self.starts)
        self.starts += 1

    def log(self) -> str:
        return (self.dir / "log").read_text()

    def close(self) -> None:
        self.agent.send_signal(signal.SIGCONT)
        self.agent.send_signal(signal.SIGQUIT)
        self.agent.wait(30 * SLOW)
        self.proxy.shutdown()
        self.proxy.server_close()
        for server in self.servers.values():
            server.stop()

    def write_file(self, kind: str, value: object, damage: str = "") -> None:
        text = value
        if kind == "ca":
            text = "".join((self.pki / f"{ca}.pem").read_text() for ca in sorted(value))
        elif kind in ("cert", "key"):
            text = (self.pki / f"{value}.{'pem' if kind == 'cert' else 'key'}").read_text()
        if damage == "half":
            text = text[:min(len(text) // 2, 300)]
            value = text if kind in ("token", "password") else None
        path = self.dir / kind
        path.write_text(text)
        path.chmod(0o600)
        if damage == "missing":
            path.unlink()
            value = None
        self.files[kind] = value

    def write_conf(self) -> None:
        conf = dict(self.conf)
        lines = ["agent-id = a1", f"state-dir = {self.dir}/state", "backoff-start = 50ms",
                 "backoff-cap = 200ms", "supervisor-idle-exit = 5s",
                 f"servers = 127.0.0.1:{self.ports[conf.pop('servers')]}"]
        proxy = conf.pop("proxy")
        if proxy:
            port = self.proxy.server_address[1] if proxy == "right" else self.ports["nobody"]
            lines.append(f"proxy = http://me@127.0.0.1:{port}")
        for key, value in conf.items():
            if key.startswith("tls-") and conf["insecure"] or key.startswith("proxy") and not proxy:
                continue
            if key in FILES:
                value = self.dir / (FILES[key] if value else "absent")
            if value != "":
                lines.append(f"{key} = {str(value).lower() if value in (True, False) else value}")
        (self.dir / "conf").write_text("\n".join(lines) + ("\ntls-ca-f" if self.has_typo else "\n"))

    # ---- edits ----

    def move_to(self, name: str) -> None:
        """Writes settings that work."""
        self.has_typo = False
        self.conf = {"servers": name, "insecure": name == "plain", "tls-server-name": "",
                     "proxy": self.random.choice(["", "right"]), "servers-only": False,
                     "compress": False, "connect-timeout": "3s", "welcome-timeout": "10s",
                     **dict.fromkeys(FILES, True)}
        client = self.random.choice(["client", "renewed"])
        ca = frozenset([self.servers[name].ca or "ca1", *self.random.sample(CAS, 1)])
        for kind, value in (("token", self.tokens[name][-1]), ("ca", ca), ("cert", client),
                            ("key", client), ("password", self.proxy.password)):
            self.write_file(kind, value)

    def edit_setting(self) -> str:
        choices = {"servers": list(self.ports), "insecure": [True, False],
                   "tls-server-name": ["", "localhost", "wrong"], "proxy": ["", "right", "wrong"],
                   "servers-only": [True, False], "compress": [True, False],
                   "connect-timeout": ["3s", "4s"], "welcome-timeout": ["10s", "11s"],
                   **dict.fromkeys(FILES, [True, False])}
        key = self.random.choice(list(choices))
        self.conf[key] = self.random.choice([v for v in choices[key] if v != self.conf[key]])
        return f"{key} = {self.conf[key]}"

    def edit_file(self) -> str:
        choices = {"token": ["wrong", *(tokens[-1] for tokens in self.tokens.values())],
                   "ca": [frozenset(self.random.sample(CAS, n)) for n in (1, 2, 3)],
                   "cert": ["client", "renewed", "stranger"], "key": ["client", "renewed"],
                   "password": ["wrong", self.proxy.password]}
        kind = self.random.choice(list(choices))
        value, damage = self.random.choice(choices[kind]), self.random.choice(["", "", "half",
                                                                               "missing"])
        self.write_file(kind, value, damage)
        if kind == "cert" and self.random.random() < 0.7:
            self.write_file("key", value)
        return f"file {kind}: {value} {damage}"

    def rotate(self) -> str:
        kind, name = self.random.choice(["token", "revoke", "ca", "password"]), self.proven.servers
        new = f"{kind}-{self.random.getrandbits(32)}"
        if kind == "token":
            self.tokens[name].append(new)
            self.write_file("token", new)
        elif kind == "revoke":
            del self.tokens[name][:-1]
            self.restart_server(name)
        elif kind == "ca" and self.servers[name].ca:
            self.restart_server(name, self.random.choice(CAS))
        elif kind == "password":
            self.proxy.password = new
            self.write_file("password", new)
        return f"rotate {kind}"

    def edit(self) -> str:
        choice = self.random.random()
        if choice < (0.2 if self.home else 0.7):
            name = self.random.choice([self.proven.servers] * 4 + ["a", "b", "plain"])
            self.move_to(name)
            return f"repair or move to {name}"
        if choice > 0.95:
            self.has_typo = True
            return "half-written configuration"
        return self.random.choice([self.edit_setting, self.edit_file, self.edit_file,
                                   self.rotate])()

    # ---- events ----

    def restart_server(self, name: str, ca: str | None = None) -> None:
        old = self.servers[name]
        old.stop()
        self.servers[name] = Server(self, name, old.port, ca or old.ca)
        if self.home == name:
            self.home = None

    def reload(self) -> None:
        self.agent.send_signal(signal.SIGHUP)
        self.is_rejected = self.has_typo
        if self.has_typo:
            return
        self.last_valid = dict(self.conf)
        self.awaits_restart = (self.conf["insecure"] and not self.loaded["insecure"]
                               and not self.proven.insecure)
        if not self.awaits_restart:
            self.loaded = dict(self.conf)

    def restart_agent(self) -> None:
        self.agent.kill()
        self.agent.wait(30 * SLOW)
        wait_for("the end of its stream", lambda: not any(
            server.newest_stream() for server in self.servers.values()))
        self.is_rejected, self.awaits_restart, self.home = self.has_typo, False, None
        if not self.has_typo:
            self.last_valid = dict(self.conf)
        self.loaded = dict(self.last_valid)
        self.start()

    def step(self) -> str:
        """The agent is stopped meanwhile, so that it sees only the result."""
        reloads = self.log().count(" reloaded")
        self.agent.send_signal(signal.SIGSTOP)
        what = self.edit()
        self.write_conf()
        self.meanwhile = self.permitted()  # the files count at once, the settings after a reload
        event = self.random.choice(["reload", "reload", "agent", "server", "reload and server"])
        if "server" in event:
            self.restart_server(self.home or self.proven.servers)
        if "reload" in event:
            self.reload()
        if event == "agent":
            self.restart_agent()
        self.agent.send_signal(signal.SIGCONT)
        if "reload" in event:
            wait_for("the reload", lambda: self.log().count(" reloaded") > reloads)
        return f"{what}; then {event}"

    # ---- the model ----

    def wanted(self) -> Profile:
        conf = self.loaded
        files = {kind: self.files[kind] if conf[key] else None for key, kind in FILES.items()}
        if conf["insecure"]:
            files.update(ca=frozenset(), cert="", key="")
        if not conf["proxy"]:
            files["password"] = ""
        extra = ("servers-only", "compress", "connect-timeout", "welcome-timeout")
        return Profile(conf["servers"], conf["insecure"],
                       "" if conf["insecure"] else conf["tls-server-name"], conf["proxy"],
                       extra=tuple(conf[key] for key in extra), **files)

    def fallback(self) -> Profile | None:
        wanted, proven = self.wanted(), self.proven
        if proven is None or proven.insecure and not wanted.insecure:
            return None
        return dataclasses.replace(proven, ca=proven.ca & wanted.ca) if wanted.ca else proven

    def rotated(self) -> Profile | None:
        """The fallback with the wanted token, if both lead to the same cluster."""
        wanted, old = self.wanted(), self.fallback()
        if old is None or wanted.insecure != old.insecure or wanted.token is None:
            return None
        same_name = wanted.name != "" and wanted.name == old.name
        if (wanted.servers == old.servers or same_name) and (old.insecure or wanted.ca):
            return dataclasses.replace(old, token=wanted.token)
        return None

    def works(self, p: Profile | None) -> bool:
        if p is None or None in dataclasses.astuple(p) or p.servers not in self.servers:
            return False
        ca = self.servers[p.servers].ca
        trusted = ca in p.ca and p.name != "wrong" and p.cert == p.key != "stranger"
        return ((ca is None if p.insecure else trusted) and p.token in self.tokens[p.servers]
                and (not p.proxy or p.proxy == "right" and p.password == self.proxy.password))

    def permitted(self) -> set:
        """The tokens that may be sent, each with the CA that must have verified the server."""
        return {(p.token, ca) for p in (self.wanted(), self.fallback(), self.rotated())
                if p is not None for ca in ([None] if p.insecure else p.ca or [])}

    def settle(self) -> None:
        wanted = self.wanted()
        if self.works(wanted):
            self.proven, self.home = wanted, wanted.servers
        elif self.works(self.fallback()):
            self.home = self.proven.servers
        elif self.home is None and self.works(self.rotated()):
            self.proven, self.home = self.rotated(), self.proven.servers
        if self.home is None:
            time.sleep(0.3)  # gives a forbidden connection a chance to show
            return

        def is_as_predicted() -> bool:
            stream = self.servers[self.home].newest_stream()
            if stream is None or stream.metadata["agent-token"] != self.proven.token:
                return False
            error = stream.hello.facts.config_error
            return (error.startswith(FAILS) == (wanted != self.proven)
                    and ("not of the form" in error) == self.is_rejected
                    and (self.is_rejected or ("restart the agent" in error) == self.awaits_restart)
                    and self.is_saved())
        wait_for(f"a stream to {self.home} with {self.proven}, wanted {wanted}", is_as_predicted)

    def is_saved(self) -> bool:
        """Tells two profiles apart that look alike to the server."""
        path, p = self.dir / "state/proven-connection", self.proven
        saved = sup.ConnectionProfile.FromString(path.read_bytes() if path.exists() else b"")

        def pem(*names: str) -> str:
            return "".join((self.pki / f"{name}.pem").read_text() for name in names if name)
        return ((saved.token, saved.ca, saved.cert, saved.server_name, saved.proxy_password,
                 saved.servers_only, saved.compress, f"{saved.connect_timeout_ms // 1000}s",
                 f"{saved.welcome_timeout_ms // 1000}s")
                == (p.token, pem(*sorted(p.ca)), pem(p.cert), p.name, p.password, *p.extra))


@pytest.mark.parametrize("seed", SEEDS)
def test_the_host_stays_reachable(seed: int, pki: pathlib.Path, tmp_path: pathlib.Path) -> None:
    world = World(tmp_path, pki, seed)
    try:
        world.settle()
        for number in range(STEPS):
            permitted = world.permitted()  # attempts from before the step may still arrive
            print(f"step {number}: {world.step()}")
            permitted |= world.meanwhile | world.permitted()
            world.settle()
            sent, world.sent = world.sent, []
            assert set(sent) <= permitted | world.permitted()
    finally:
        print([(s.epoch, s.metadata["agent-token"], s.hello.facts.config_error)
               for server in world.servers.values() if (s := server.newest_stream())])
        world.close()
        print(world.log()[-6000:])
