"""A TLS cluster that is known by host names, while its name servers fail."""

import contextlib
import ctypes
import os
import socket
import socketserver
import struct
import subprocess
import threading

import pytest
from disk_faults import needs_mount
from harness import BIN, SLOW, files_below, wait_for, with_enough_time
from node_hosts import Nodes

pytestmark = needs_mount
CLONE_NEWNS = 0x20000


class NameServers:
    """Two name servers on loopback."""

    def __init__(self):
        # resolv.conf cannot name a port, so each test process uses its own addresses.
        self.addresses = [
            "127.{}.{}.{}".format(*(os.getpid() + (first << 16)).to_bytes(3, "big"))
            for first in (64, 128)
        ]
        self.records = {"n1": ["127.0.0.1"], "n2": ["127.0.0.1"]}
        self.silent = []
        self.delay = 0

    def handle(self, request, peer, server):
        query, sock = request
        if server.server_address[0] in self.silent:
            return
        end = query.index(b"\0", 12) + 5
        kind, ips = query[end - 3], self.records.get(query[13:15].decode(), [])
        family = socket.AF_INET if kind == 1 else socket.AF_INET6
        found = [socket.inet_pton(family, ip) for ip in ips if (":" in ip) == (kind != 1)]
        reply = query[:2] + struct.pack("!5H", 0x8180 if ips else 0x8183, 1, len(found), 0, 0)
        reply += query[12:end]
        reply += b"".join(struct.pack("!3HIH", 0xC00C, kind, 1, 1, len(ip)) + ip for ip in found)
        threading.Event().wait(self.delay)
        sock.sendto(reply, peer)


@pytest.fixture
def dns(tmp_path):
    """Provides the test's name servers. The resolver options make an unanswered lookup hang for
    five minutes."""
    servers, conf = NameServers(), tmp_path / "resolv.conf"
    lines = [f"nameserver {address}" for address in servers.addresses]
    conf.write_text("\n".join([*lines, "options timeout:30 attempts:5", ""]))
    assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "--bind", conf, "/etc/resolv.conf"], check=True)
    with contextlib.ExitStack() as stack:
        stack.callback(subprocess.run, ["umount", "-l", "/etc/resolv.conf"], check=True)
        for address in servers.addresses:
            server = socketserver.ThreadingUDPServer((address, 53), servers.handle)
            stack.enter_context(server)
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            stack.callback(server.shutdown)
        yield servers


class NamedNodes(Nodes):
    def place(self, name):
        self.places[name] = super().place(name).replace("127.0.0.1", f"{name}.test")
        return self.places[name]

    def stop(self):
        processes = [self.agent, *self.running.values()]
        for process in processes:
            process.terminate()
        assert [process.wait(20 * SLOW) for process in processes] == [0] * len(processes)

    def start_all(self):
        for name in list(self.running):
            self.start(name)
        with open(self.root / "restarted-agent.log", "a") as log:
            self.agent = subprocess.Popen(self.agent.args, stdout=log, stderr=log)

    def forget_addresses(self):
        for path in files_below(self.root, "dns.cache"):
            path.unlink()

    def assert_works(self):
        self.ok("status", "--wait", "healthy", "--timeout", f"{20 * SLOW}s")
        (agent,) = self.json("agent", "list")
        wait = ("--wait-for-agent", f"{20 * SLOW}s")
        assert self.ok("run", agent["id"], *wait, "--", "echo works") == "works\n"


@pytest.fixture
def nodes(dns, tmp_path):
    cluster = NamedNodes(tmp_path)
    try:
        cluster.start_agent()
        yield cluster
    finally:
        cluster.close()


def test_every_program_restarts_and_stops_without_dns(dns, nodes):
    nodes.add("n2")
    nodes.assert_works()
    wait_for("two nodes, the agent and the client remember both names", lambda: 4 == sum(
        "n1.test" in (text := path.read_text()) and "n2.test" in text
        for path in files_below(nodes.root, "dns.cache")))
    dns.silent = dns.addresses
    nodes.stop()
    nodes.start_all()
    nodes.assert_works()
    url = f"https://127.0.0.1:{nodes.places['n1'].split(':')[3]}/readyz"
    ready = ["curl", "--noproxy", "*", "-fsk", url]
    wait_for("/readyz", lambda: subprocess.run(ready, capture_output=True).returncode == 0)
    assert "DNS does not answer; using the last known IP addresses" in nodes.log("n1")
    nodes.stop()


@pytest.mark.parametrize("trouble", ["first server silent", "slow", "both families"])
def test_no_address_is_remembered(dns, nodes, trouble):
    nodes.stop()
    nodes.forget_addresses()
    dns.silent = dns.addresses[:1] if trouble == "first server silent" else []
    dns.delay = 3 if trouble == "slow" else 0
    nodes.start_all()
    if trouble == "both families":
        nodes.assert_works()
        dns.records["n1"] = ["::1", "127.0.0.1"]
    nodes.assert_works()


@pytest.mark.parametrize("delay", [0, 0.6])
def test_a_running_agent_follows_a_node_to_its_new_address(dns, nodes, delay):
    nodes.kill("n1")
    dns.records["n1"], dns.delay = ["127.0.0.2"], delay
    (nodes.data("n1") / "dns.cache").unlink()
    port = nodes.address("n1").split(":")[1]
    lines = [x for x in nodes.conf("n1").read_text().splitlines() if "grpc-address" not in x]
    nodes.conf("n1").write_text("\n".join([*lines, f"grpc-address = n1.test:{port}", ""]))
    nodes.start("n1")
    nodes.assert_works()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", int(port)))


@pytest.mark.parametrize("trouble", ["drops packets", "accepts and is silent"])
def test_the_first_address_of_a_name_does_not_work(
    dns: NameServers, nodes: NamedNodes, trouble: str
) -> None:
    """The agent must try the next address if the first one fails. The resolver returns ::1 first,
    but the node listens only on 127.0.0.1."""
    port = int(nodes.address("n1").split(":")[1])
    with socket.socket(socket.AF_INET6) as listener, socket.socket(socket.AF_INET6) as filler:
        listener.bind(("::1", port))
        listener.listen(0 if trouble == "drops packets" else 100)
        filler.connect(("::1", port))  # a full backlog drops further attempts
        nodes.agent.terminate()
        nodes.agent.wait(20 * SLOW)
        dns.records["n1"] = ["::1", "127.0.0.1"]
        log = nodes.root / "restarted-agent.log"
        with open(log, "w") as out:
            nodes.agent = subprocess.Popen(nodes.agent.args, stdout=out, stderr=out)
        wait_for("the agent connects", lambda: "link: connected" in log.read_text(), 20)
        if trouble == "drops packets":
            assert nodes.ok("run", "a1", "--", "echo works") == "works\n"


@pytest.mark.parametrize("cause", ["no such host", "no answer from the name servers"])
@pytest.mark.parametrize("command", [["status"], ["agent", "list"]], ids=["status", "list"])
def test_errors_name_dns(dns, tmp_path, command, cause):
    dns.silent = [] if cause == "no such host" else dns.addresses
    flags = ["--addr", "n9.test", "--insecure", "--timeout"]
    env = {"HOME": str(tmp_path), "NODELINK_TOKEN": "unused"}

    def run(limit):
        return subprocess.run([BIN / "nodelink", *command, *flags, limit], env=env, text=True,
                              capture_output=True, timeout=20 * SLOW)

    # Only the name server's answer can be late. Without one, the shortest limit must name DNS too.
    r = with_enough_time(run, lambda r: dns.silent or cause in r.stdout + r.stderr)
    assert r.returncode != 0 and f"DNS lookup failed for n9.test: {cause}" in r.stdout + r.stderr, r
    assert "/etc/resolv.conf" in r.stdout + r.stderr, r
