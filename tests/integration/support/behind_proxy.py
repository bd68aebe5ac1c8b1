"""A cluster whose nodes are firewalled behind a proxy of docs/guides/proxies.md. Needs root.

While the cluster is up, the calling thread is in a private network namespace, together with the
proxy, the agents and every process that the test starts. Each node has a namespace of its own. The
firewall silently drops connections to the nodes, except from processes of the group INSIDE."""

import contextlib
import ctypes
import os
import pathlib
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import types
from collections.abc import Iterator

from harness import BIN, RAFT_TIMING, ROOT, SLOW, Cluster, alive, wait_for
from http_client import Api
from proxy_guide import HEADINGS, NAME, proxy_command

sys.path.append(str(ROOT / "jepsen"))

import spaces  # noqa: E402
from network import GRPC, HTTP, Network, sh  # noqa: E402

KINDS = tuple(HEADINGS)
INSIDE = 64999
NODES = ("n1", "n2", "n3")
# The proxy does not know the spare host, on which tests add nodes.
HOSTS = {"n1": "10.77.0.1", "n2": "10.77.0.2", "n3": "10.77.0.3", "spare": "10.77.0.4"}
FIREWALL = f"""table ip firewall {{
    chain output {{
        type filter hook output priority 0;
        ip daddr 10.77.0.0/24 tcp flags syn meta skgid != {INSIDE} drop
    }}
}}
"""
REFUSAL = f"""table ip refusal {{
    chain output {{
        type filter hook output priority 0;
        ip daddr 10.77.0.0/24 meta skgid {INSIDE} meta l4proto tcp reject with tcp reset
    }}
}}
"""
impossible = spaces.impossible


def processes_in(namespaces: set[str]) -> list[int]:
    found = []
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(OSError):
            if pid != os.getpid() and os.readlink(f"/proc/{pid}/ns/net") in namespaces:
                found.append(pid)
    return found


class BehindProxy(Cluster):
    """Three nodes from `nodelinkd init`, and agents that have joined through the proxy. The client
    knows only the proxy's address. Use it in the main thread."""

    strict = False  # see proxy_command

    def __init__(self, kind, agents=2, sets=(), agent_sets=(), binaries=BIN):
        super().__init__()
        self.kind, self.bin = kind, pathlib.Path(binaries)
        self.agent_names = [f"a{i + 1}" for i in range(agents)]
        self.address = f"{NAME}:{GRPC if kind == 'tcp' else 443}"
        self.url = f"https://{NAME}"
        self.ca = self.dir / "prod/ca.pem"
        self.sets = [f"http-public-url={self.url}", *sets]
        if SLOW > 1:
            self.sets += [f"{key}={value}" for key, value in RAFT_TIMING.items()]
        self.agent_sets = agent_sets
        self.env = {k: v for k, v in self.env.items()
                    if not k.startswith(("NODELINK", "XDG_")) and not k.lower().endswith("_proxy")}
        self.env["PATH"] = f"{self.bin}:{self.env['PATH']}"
        self.processes, self.namespaces, self.home = {}, set(), None

    # ---- start and stop

    def up(self):
        self._enter_private_network()
        members = [f"--node={name}={HOSTS[name]}" for name in NODES]
        self.must("nodelinkd", "init", "--name", "prod", *members)
        self.token = (self.dir / "prod/admin.token").read_text().strip()
        for name in NODES:
            self.set_up_node(name, name)
        self.must("nodelink", "status", "--wait", "healthy", "--timeout", f"{60 * SLOW}s",
                  group=INSIDE)
        self._point_client_at_proxy()
        self.start_proxy()
        for name in self.agent_names:
            self.join(name)
        wait_for("the agents connect", lambda: len(self.owners()) == len(self.agent_names))
        Cluster.started.add(self)

    def _enter_private_network(self):
        self.home = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        if ctypes.CDLL(None, use_errno=True).unshare(spaces.CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "unshare")
        self.namespaces.add(os.readlink("/proc/thread-self/ns/net"))
        self.net = Network({})
        for name, address in HOSTS.items():
            self.net.add(name, address)
            self.namespaces.add(os.readlink(self.net.spaces[name]))
        sh("nft", "-f", "-", text=FIREWALL)

    def _point_client_at_proxy(self):
        contexts = self.dir / ".config/nodelink/clusters"
        shutil.copytree(contexts / "prod", contexts / "direct")  # for the group INSIDE
        (contexts / "prod/members").unlink(missing_ok=True)
        path = contexts / "prod/cluster.conf"
        lines = [line for line in path.read_text().splitlines()
                 if not line.startswith(("addresses", "tls-server-name"))]
        lines.append(f"addresses = {self.address}")
        if self.kind == "tcp":
            lines.append("tls-server-name = nodelink")
        path.write_text("\n".join(lines) + "\n")

    def local(self, *args, timeout=60):
        """Cluster.close calls this. Only this cluster's processes are in its namespaces."""
        assert args == ("down",), f"{args} needs a cluster of `nodelink local up`"
        if self.home is not None:
            spaces.enter(f"/proc/self/fd/{self.home}")
            os.close(self.home)
            self.home = None

        def all_killed():
            left = processes_in(self.namespaces)
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return not any(map(alive, left))

        wait_for("the cluster's processes end", all_killed)
        for process in [*self.processes.values(), *(self.net.holders if self.namespaces else [])]:
            process.wait()
        return subprocess.CompletedProcess(args, 0, "", "")

    # ---- processes

    def must(self, *argv, **options) -> str:
        r = subprocess.run([str(word) for word in argv], env=self.env, cwd=self.dir, text=True,
                           stdin=subprocess.DEVNULL, capture_output=True, timeout=120 * SLOW,
                           **options)
        assert r.returncode == 0, f"{argv}: exit {r.returncode}: {r.stdout}{r.stderr}"
        return r.stdout.strip()

    def _start(self, name, argv, **options):
        with open(self.dir / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                [str(word) for word in argv], env=self.env, stdin=subprocess.DEVNULL, stdout=log,
                stderr=log, start_new_session=True, **options)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def start(self, name, host=None):
        argv = ["nodelinkd", "--config", self.dir / name / "nodelinkd.conf"]
        self._start(name, [*self.net.inside(host or name), *argv, *(f"--{s}" for s in self.sets)])

    def set_up_node(self, name, host):
        """Installs prod/NAME.node on the host, and starts the node."""
        self.must(*self.net.inside(host), "nodelinkd", "setup", f"prod/{name}.node", "--user=root",
                  "--dir", self.dir / name, "--data-dir", self.dir / f"{name}.data", "--no-start")
        self.start(name, host)

    def start_proxy(self):
        """Also restarts the proxy, with a certificate from the current CA."""
        prod = self.dir / "prod"
        self.must("sh", "-ec", f"cd prod; nodelink cert issue lb {NAME} --replace; "
                  "cat lb.pem lb.key >proxy.pem")
        if "proxy" in self.processes:
            self.kill("proxy")
        nodes = [(f"{HOSTS[name]}:{GRPC}", f"{HOSTS[name]}:{HTTP}") for name in NODES]
        command = proxy_command(self.kind, prod, nodes, 443, needs_sni=True, strict=self.strict)
        self._start("proxy", command, group=INSIDE)

        def listens():
            assert self.processes["proxy"].poll() is None, (self.dir / "proxy.log").read_text()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", 443)) == 0

        wait_for("the proxy listens", listens)

    def join(self, name):
        token = self.must("nodelink", "agent", "join-token")
        self.must("nodelink-agent", "join", self.address, "--token", token, "--name", name,
                  "--dir", self.dir / name, "--state-dir", self.dir / name / "state", "--no-start")
        self.start_agent(name)

    def start_agent(self, name):
        argv = ["nodelink-agent", "--config", self.dir / name / "agent.conf"]
        self._start(name, [*argv, *(f"--{s}" for s in self.agent_sets)])

    @contextlib.contextmanager
    def without_power(self, node: str) -> Iterator[None]:
        """The node's host sends nothing, not even a TCP reset, until the block ends."""
        self.net.unplug(node)
        self.kill(node)
        try:
            yield
        finally:
            self.net.plug_in(node)
            self.start(node)

    @contextlib.contextmanager
    def refusing_the_proxy(self) -> Iterator[None]:
        """Each packet from the proxy to a node gets a TCP reset, until the block ends."""
        sh("nft", "-f", "-", text=REFUSAL)
        try:
            yield
        finally:
            sh("nft", "delete", "table", "ip", "refusal")

    # ---- for harness.Cluster

    def config(self):
        nodes = [{"name": name, "grpc": f"{HOSTS[name]}:{GRPC}", "http": f"{HOSTS[name]}:{HTTP}",
                  "pid": self.processes[name].pid} for name in NODES]
        return {"nodes": nodes, "agents": [{"id": name} for name in self.agent_names]}

    def log_files(self):
        return sorted(self.dir.glob("*.log"))

    def api(self, address=f"{NAME}:443") -> Api:
        """The HTTP API, by default through the proxy."""
        context = ssl.create_default_context(cafile=self.ca)
        context.check_hostname = self.kind != "tcp"  # the nodes' certificates lack its name
        view = types.SimpleNamespace(node=lambda _: {"http": address}, tls=context)
        return Api(view, address, self.token)

    def metrics_of_running_nodes(self) -> list[str]:
        def read(name):
            with contextlib.closing(self.api(self.node(name)["http"]).connect(20)) as connection:
                connection.request("GET", "/metrics")
                return connection.getresponse().read().decode()

        texts = []
        for name in NODES:
            with contextlib.suppress(OSError):
                texts.append(self.net.call_inside(name, lambda: read(name)))
        return texts
