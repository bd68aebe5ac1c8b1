"""A cluster in which each node and agent has its own simulated host: a network namespace and, on
request, a DNS name, disk, clock and certificate.

It differs from harness.Cluster only in how processes are started and stopped. For that, it emulates
the `nodelink local` subcommands that the harness calls."""

import contextlib
import functools
import hashlib
import os
import pathlib
import secrets
import signal
import ssl
import subprocess
import threading
import typing

import grpc

import names
from certificates import Certificates
from clocks import Clocks, ahead
from disks import Disks
from harness import BIN, RAFT_TIMING, SLOW, Cluster, alive, wait_for
from http_client import Api
from network import GRPC, HTTP, OUTSIDE, RAFT, Network, serve_names, sh

STOP_S = 15
CLIENT = "client"


class Hosts(Cluster):
    env: dict[str, str]

    def __init__(
        self,
        nodes: int = 3,
        agents: int = 3,
        sets: tuple[str, ...] = (),
        agent_sets: tuple[str, ...] = (),
        keep: bool | None = None,
        needs: frozenset[str] = frozenset(),
        tls: bool = True,
        mutual: bool = True,
    ) -> None:
        """`needs` may contain names, disks, shared-storage and clocks. With `mutual`, TLS requires
        certificates from clients and agents."""
        self.mutual = mutual
        self.node_names = [f"n{i + 1}" for i in range(nodes)]
        self.agent_names = [f"a{i + 1}" for i in range(agents)]
        self.addresses = {n: f"10.77.0.{i + 1}" for i, n in enumerate(self.node_names)}
        self.addresses |= {a: f"10.77.0.{i + 11}" for i, a in enumerate(self.agent_names)}
        self.net = Network(self.addresses)
        super().__init__(nodes, agents, sets, agent_sets, keep, tls=tls)
        self.sets, self.agent_sets = list(sets), list(agent_sets)
        if SLOW > 1:
            self.sets += [f"{key}={value}" for key, value in RAFT_TIMING.items()]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.starting = threading.Lock()
        self.clocks = Clocks(self.dir) if "clocks" in needs else None
        self.disks = Disks(self.dir) if "disks" in needs else None
        self.certificates = Certificates(self.dir) if tls else None
        if self.disks and "shared-storage" in needs:
            self.disks.share(self.node_names)
        self.named = "names" in needs
        if self.named:
            self.name_servers = serve_names(self.addresses, self.dir)

    # ---- files

    def _private(self, name: str, text: str) -> pathlib.Path:
        path = self.dir / name
        path.write_text(text + "\n")
        path.chmod(0o600)
        return path

    def data(self, name: str) -> pathlib.Path:
        """Returns the directory in which the node or agent keeps its state."""
        return self.dir / name / "data" / ("state" if self.disks else "")

    def _host(self, name: str) -> str:
        """Returns the DNS name or IP address by which nodes and agents reach this host."""
        return f"{name}.{names.DOMAIN}" if self.named else self.addresses[name]

    def servers(self, first: str = "") -> str:
        """Returns the nodes' addresses as clients and agents list them, with this node first."""
        ordered = sorted(self.node_names, key=lambda name: name != first)
        return ",".join(f"{self._host(n)}:{GRPC}" for n in ordered)

    def _make_host(self, name: str) -> None:
        (self.dir / name).mkdir()
        if self.disks:
            self.disks.add(name)
            self.data(name).mkdir(mode=0o700)
        if self.certificates:
            self.certificates.make(name, self.addresses[name], f"{name}.{names.DOMAIN}")

    def _configure(self, name: str, token: str) -> None:
        hosts = {n: self._host(n) for n in self.node_names}
        # The node's name and ID follow from the number in its host's name.
        members = [f"n{n[1:]}/{n[1:]}/{host}:{RAFT}/{host}:{GRPC}" for n, host in hosts.items()]
        security = {"insecure": "true"}
        if self.certificates:
            security = {"tls-client-auth": str(self.mutual).lower()}
            security |= self.certificates.settings(name)
        values = {
            "cluster-name": "hosts",
            "node-id": name[1:],
            "node-name": f"n{name[1:]}",
            "data-dir": self.data(name),
            "http-listen": f"{self.addresses[name]}:{HTTP}",
            "members": ",".join(members),
            "bootstrap": "true",
            "cluster-secret-file": self.dir / "secret",
            "admin-token-sha256": hashlib.sha256(token.encode()).hexdigest(),
            **security,
            **dict(s.split("=", 1) for s in self.sets),
        }
        text = "".join(f"{k} = {v}\n" for k, v in values.items())
        (self.dir / name / "nodelinkd.conf").write_text(text)

    def _client_tls(self, name: str) -> dict[str, str]:
        """Returns the TLS settings of an agent or a client."""
        assert self.certificates
        files = self.certificates.settings(name)
        return files if self.mutual else {"tls-ca-file": files["tls-ca-file"]}

    def _configure_client(self, token: str) -> None:
        """Saves the cluster as a login does, so that `nodelink` remembers its IP addresses."""
        entry = self.dir / CLIENT / "nodelink/clusters/hosts"
        entry.mkdir(parents=True)
        values = {"addresses": self.servers(), "token-file": self._private("admin.token", token)}
        if self.certificates:
            files = self._client_tls(CLIENT)
            values |= {key.removeprefix("tls-"): file for key, file in files.items()}
        (entry / "cluster.conf").write_text("".join(f"{k} = {v}\n" for k, v in values.items()))
        self.env |= {"XDG_CONFIG_HOME": str(self.dir / CLIENT), "NODELINK_CLUSTER": "hosts"}

    def client_command(self, *args: object) -> list[str | pathlib.Path]:
        return super().client_command(*([] if self.certificates else ["--insecure"]), *args)

    # ---- start and stop

    def up(self) -> None:
        token = secrets.token_hex(16)
        self._private("secret", secrets.token_hex(32))
        self.env = {k: v for k, v in self.env.items() if not k.startswith("NODELINK")}
        self.env["NODELINK_TOKEN"] = token
        if self.certificates:
            self.certificates.make(CLIENT, OUTSIDE, CLIENT)
        self._configure_client(token)
        for name in self.node_names + self.agent_names:
            self._make_host(name)
        for name in self.node_names:
            self._configure(name, token)
            self._start(name)
        self.wait_healthy(agents=[])
        for name in self.agent_names:
            r = self.nl("agent", "token", "create", name, "--out", self.dir / f"{name}.token")
            assert r.returncode == 0, r.stderr
            self._start(name)
        self.wait_healthy()

    def _agent_command(self, name: str) -> list[str | pathlib.Path]:
        argv = [BIN / "nodelink-agent", "--agent-id", name, "--state-dir", self.data(name)]
        argv += ["--token-file", self.dir / f"{name}.token"]
        argv += ["--servers", self.servers()]
        if self.certificates:
            argv += [f"--{k}={v}" for k, v in self._client_tls(name).items()]
        else:
            argv.append("--insecure")
        return [*argv, *(f"--{s}" for s in self.agent_sets)]

    def _start(self, name: str) -> None:
        environment = {k: v for k, v in self.env.items() if not k.startswith("NODELINK")}
        if name not in self.agent_names:
            argv = [BIN / "nodelinkd", "--config", self.dir / name / "nodelinkd.conf"]
            log = self.dir / name / "nodelinkd.log"
            environment |= self.clocks.environment(name) if self.clocks else {}
        else:
            argv, log = self._agent_command(name), self.dir / name / "agent.log"
        with open(log, "ab") as out:
            self.processes[name] = subprocess.Popen(
                [str(a) for a in (*self.net.inside(name), *argv)],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
                env=environment,
            )

    def supervisor(self, agent: str) -> int | None:
        with contextlib.suppress(OSError, ValueError, IndexError):
            return int((self.data(agent) / "supervisor.pid").read_text().split()[0])
        return None

    def _down(self) -> str:
        """Stops the agents, then their supervisors and tasks, then the nodes. Returns any
        errors."""
        problems = []
        links = {a: self.processes[a] for a in self.agent_names if a in self.processes}
        nodes = {n: self.processes[n] for n in self.node_names if n in self.processes}
        for group in (links, nodes):
            for process in group.values():
                process.send_signal(signal.SIGCONT)
                process.terminate()
            for name, process in group.items():
                try:
                    if process.wait(STOP_S * SLOW) != 0:
                        problems.append(f"{name} ended with {process.returncode}")
                except subprocess.TimeoutExpired:
                    problems.append(f"{name} did not stop within {STOP_S * SLOW} s")
            if group is links:
                problems += self._end_supervisors()
        return "; ".join(problems)

    def _end_supervisors(self) -> list[str]:
        pids = {a: pid for a in self.agent_names if (pid := self.supervisor(a))}
        for pid in pids.values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
                os.kill(pid, signal.SIGTERM)
        try:
            wait_for("supervisors end", lambda: not any(map(alive, pids.values())), STOP_S)
        except AssertionError as error:
            return [str(error)]
        return []

    # ---- emulated `nodelink local` subcommands

    def local(self, *args: str, timeout: float = 60) -> "subprocess.CompletedProcess[str]":
        (what, *words), error = args, ""
        if what == "down":
            error = self._down()
        elif what == "start":
            with self.starting:
                if self.processes[words[0]].poll() is None:
                    error = f"{words[0]} runs"
                else:
                    self._start(words[0])
        else:
            number = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP, "resume": signal.SIGCONT}
            self.processes[words[0]].send_signal(number[what])
            if what == "kill":
                self.processes[words[0]].wait(STOP_S)
        return subprocess.CompletedProcess(args, int(bool(error)), "", error)

    def start(self, name: str) -> None:
        """Returns at once, so that the next fault can hit a node that is still starting."""
        result = self.local("start", name)
        assert result.returncode == 0, result.stderr

    def signal_hosts(self, hosts: list[str], number: int) -> None:
        """Signals every process on these hosts, as nearly simultaneously as possible."""
        spaces = {os.readlink(self.net.spaces[h]) for h in hosts}
        keep = {holder.pid for holder in self.net.holders}
        for pid in (int(p) for p in os.listdir("/proc") if p.isdigit()):
            with contextlib.suppress(OSError):
                if pid not in keep and os.readlink(f"/proc/{pid}/ns/net") in spaces:
                    os.kill(pid, number)

    def kill_hosts(self, hosts: list[str]) -> None:
        self.signal_hosts(hosts, signal.SIGKILL)
        for host in hosts:
            self.processes[host].wait(STOP_S)

    # ---- node information for harness.Cluster

    def connected_nodes(self, agent: str) -> set[str]:
        """The nodes to which the agent's host has a TCP connection."""
        peers = sh(*self.net.inside(agent), "ss", "-Htn", "state", "established")
        peers = peers.replace("]", "")  # gRPC uses IPv4-mapped addresses
        return {n for n in self.node_names if self.addr(n) in peers}

    def wait_standbys(self, seconds: float = 90) -> None:
        """Waits until every agent has a standby connection."""

        def count() -> int:
            return sum(node.get("standbys") or 0 for node in self.status()["nodes"])

        wait_for("all standby connections", lambda: count() == len(self.agent_names), seconds, 0.2)

    def place_leader(self, node: str, leads: bool) -> None:
        """Transfers the leadership, if necessary, so that this node leads or does not lead."""
        target = node if leads else next(n for n in self.node_names if n != node)

        def placed() -> bool:
            if (self.leader() == node) == leads:
                return True
            self.nl("node", "lead", target)
            return False

        wait_for(f"{target} leads", placed)

    def clock_of(self, node: str) -> float:
        return ahead(Api(self, node).connect(5))

    @functools.cached_property
    def tls(self) -> ssl.SSLContext | None:
        return self.certificates.context(CLIENT) if self.certificates else None

    def credentials(self) -> grpc.ChannelCredentials:
        assert self.certificates
        return self.certificates.credentials(CLIENT)

    def config(self) -> dict[str, typing.Any]:
        """Returns the cluster's description in the format of cluster.json (`nodelink local up`)."""
        pids = {n: p.pid for n, p in self.processes.items()}
        nodes = [
            {
                "name": n,
                "grpc": f"{self.addresses[n]}:{GRPC}",
                "http": f"{self.addresses[n]}:{HTTP}",
                "pid": pids.get(n),
            }
            for n in self.node_names
        ]
        agents = [
            {"id": a, "pid": pids.get(a), "supervisor_pid": self.supervisor(a)}
            for a in self.agent_names
        ]
        return {"nodes": nodes, "agents": agents}
