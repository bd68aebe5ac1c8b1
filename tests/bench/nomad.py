"""Three Nomad servers for comparisons. By default Nomad probes cloud metadata addresses and checks
for updates, so it runs only in a new network namespace that has no interface but loopback."""

import contextlib
import ctypes
import http.client
import json
import os
import pathlib
import pwd
import shutil
import socket
import ssl
import subprocess
import tempfile
import typing

from benchmark import free_ports, wait_for

CLONE_NEWNET = 0x40000000
NAMESPACE = "/proc/thread-self/ns/net"
FINGERPRINTERS = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"

_created: set[str] = set()  # the namespaces of the private_network() blocks that are running


class NotIsolated(Exception):
    pass


@contextlib.contextmanager
def private_network() -> typing.Iterator[None]:
    """Moves this thread, and the threads and processes that it starts, into a new network
    namespace. Needs root."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open(NAMESPACE, "rb") as previous:
        if libc.unshare(CLONE_NEWNET) != 0:
            cause = os.strerror(ctypes.get_errno())
            raise NotIsolated(f"cannot create a network namespace ({cause}); run as root")
        namespace = os.readlink(NAMESPACE)
        _created.add(namespace)
        try:
            path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
            subprocess.run(["ip", "link", "set", "lo", "up"], env={"PATH": path}, check=True)
            yield
        finally:
            _created.discard(namespace)
            if libc.setns(previous.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "cannot leave the network namespace")


def require_isolation() -> None:
    if os.readlink(NAMESPACE) not in _created:
        raise NotIsolated("Nomad may run only in a network namespace that this script created")
    if others := [name for _, name in socket.if_nameindex() if name != "lo"]:
        raise NotIsolated(f"Nomad's network namespace has other interfaces: {', '.join(others)}")


def client_context(ca: str | pathlib.Path | None) -> ssl.SSLContext | None:
    return ssl.create_default_context(cafile=ca) if ca else None


def request(address: str, tls: ssl.SSLContext | None, method: str, path: str, body: object = None,
            headers: dict[str, str] | None = None) -> bytes | None:
    """One HTTP request on a new connection. Returns the body of a 2xx response, or None."""
    connection = (http.client.HTTPSConnection(address, timeout=15, context=tls) if tls
                  else http.client.HTTPConnection(address, timeout=15))
    try:
        connection.request(method, path, None if body is None else json.dumps(body),
                           {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        return response.read() if response.status // 100 == 2 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


class Nomad(contextlib.AbstractContextManager["Nomad"]):
    """The servers run as the user nobody, with their data in a new directory under `parent`.
    `certificates` is a directory with ca.pem, peer.pem and peer.key, or None for plaintext."""

    def __init__(self, program: str, parent: pathlib.Path,
                 certificates: pathlib.Path | None = None) -> None:
        require_isolation()
        self.program, self.user = program, pwd.getpwnam("nobody")
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="bench-nomad-", dir=parent))
        os.chown(self.dir, self.user.pw_uid, self.user.pw_gid)
        self.tls = client_context(certificates and certificates / "ca.pem")
        self.tls_settings: dict[str, object] = {}
        if certificates:
            self.tls_settings = {"http": True, "rpc": True}
            for kind, name in {"ca": "ca.pem", "cert": "peer.pem", "key": "peer.key"}.items():
                copy = shutil.copy(certificates / name, self.dir)
                self.tls_settings[f"{kind}_file"] = copy
                os.chown(copy, self.user.pw_uid, self.user.pw_gid)
        base = free_ports(9)
        self.ports = {
            f"s{i}": {kind: base + 3 * i + j for j, kind in enumerate(("http", "rpc", "serf"))}
            for i in range(3)
        }
        self.http = {name: f"127.0.0.1:{ports['http']}" for name, ports in self.ports.items()}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> "Nomad":
        try:
            for name in self.ports:
                self._start(name)
            self._wait_healthy()
        except BaseException:
            for log in sorted(self.dir.glob("*.log")):
                print(f"---- {log.name}\n{log.read_text()[-2000:]}")
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        shutil.rmtree(self.dir, ignore_errors=True)

    def _configuration(self, name: str) -> dict[str, object]:
        peers = [f"127.0.0.1:{ports['serf']}" for ports in self.ports.values()]
        join = {"retry_join": peers, "retry_interval": "1s"}
        return {
            "name": name,
            "data_dir": str(self.dir / name),
            "bind_addr": "127.0.0.1",
            "advertise": dict.fromkeys(self.ports[name], "127.0.0.1"),
            "ports": self.ports[name],
            "tls": self.tls_settings,
            "disable_update_check": True,
            "consul": {"auto_advertise": False, "server_auto_join": False,
                       "client_auto_join": False},
            "limits": {"http_max_conns_per_client": 0},
            "server": {"enabled": True, "bootstrap_expect": 3, "server_join": join},
            "client": {"enabled": False, "network_interface": "lo",
                       "options": {"fingerprint.denylist": FINGERPRINTERS}},
        }

    def _start(self, name: str) -> None:
        require_isolation()
        path = self.dir / f"{name}.json"
        path.write_text(json.dumps(self._configuration(name)))
        path.chmod(0o644)
        with open(self.dir / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                [self.program, "agent", "-config", path],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.dir,
                env={"HOME": str(self.dir), "PATH": "/usr/bin:/bin"},
                user=self.user.pw_uid, group=self.user.pw_gid, extra_groups=[],
            )

    def _servers(self, name: str) -> list[dict[str, typing.Any]]:
        answer = request(self.http[name], self.tls, "GET", "/v1/operator/raft/configuration")
        return json.loads(answer)["Servers"] if answer else []

    def _wait_healthy(self) -> None:
        def ready(name: str) -> bool:
            assert self.processes[name].poll() is None, f"Nomad server {name} exited"
            voters = sum(server["Voter"] for server in self._servers(name))
            return voters == 3 and self.write(name)

        wait_for("three Nomad voters", lambda: all(map(ready, self.http)), 60, every=0.2)

    def version(self) -> str:
        answer = request(self.http["s0"], self.tls, "GET", "/v1/agent/self")
        return str(json.loads(answer or "")["member"]["Tags"]["build"])

    def leader(self) -> str:
        found = wait_for("a Nomad leader", lambda: [s for s in self._servers("s0") if s["Leader"]])
        return str(found[0]["Node"].split(".")[0])

    def pid(self, name: str) -> int:
        return self.processes[name].pid

    def write(self, name: str) -> bool:
        # Use a random value, because Nomad may skip a write that changes nothing.
        body = {"Items": {"value": os.urandom(8).hex()}}
        return request(self.http[name], self.tls, "PUT", "/v1/var/bench", body) is not None

    def restart(self, name: str) -> None:
        """Starts a killed server and waits until it is a voter again."""
        self.processes[name].wait()
        self._start(name)
        self._wait_healthy()
