"""Every subcommand and service works when only a proxy is reachable, for each configuration in
docs/guides/proxies.md."""

import contextlib
import os
import re
import runpy
import socket
import subprocess
import threading
import time

import pytest

import docker_engine
import proxy_faults
from behind_proxy import HOSTS, KINDS, NODES, BehindProxy, impossible
from harness import BIN, ROOT, SLOW, Timeout, wait_for
from main_paths import EXEMPT, SCENARIOS, lines_of
from newcomer import Newcomer, ok
from registry import Registry
from terminal import Terminal

TABLES = runpy.run_path(str(ROOT / "scripts/check-tier"))


@pytest.fixture(scope="module", params=KINDS)
def cluster(request):
    if why := impossible():
        pytest.skip(why)
    c = BehindProxy(request.param, sets=["record-sessions=true"])
    c.strict = True
    c.agent_sets = [f"docker-socket={c.dir}/docker.sock"]
    c.env |= {"PROXY": c.address, "IDLE": f"--no-start --state-dir {c.dir}/unused"}
    with c:
        yield c


class Steps(contextlib.ExitStack):
    """Runs the lines of a scenario. The public methods are the steps that need Python."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster

    def _problem(self, command, pattern):
        r = subprocess.run(["bash", "-o", "pipefail", "-ec", command], env=self.cluster.env,
                           cwd=self.cluster.dir, stdin=subprocess.DEVNULL, capture_output=True,
                           text=True, errors="replace", timeout=120 * SLOW)
        if r.returncode == 0 and re.search(pattern, r.stdout, re.MULTILINE):
            return ""
        return f"{command} => {pattern}\nexit {r.returncode}\n{r.stdout}{r.stderr}"

    def _run(self, line):
        if line.startswith("@ "):
            name, *arguments = line[2:].split()
            getattr(self, name)(*arguments)
            return
        command, _, pattern = line.removeprefix("~ ").partition(" => ")
        if line.startswith("~ "):
            with contextlib.suppress(Timeout):
                wait_for(line, lambda: not self._problem(command, pattern), 60, every=0.5)
                return
        problem = self._problem(command, pattern)
        assert not problem, problem

    def __call__(self, scenario):
        for line in lines_of(scenario):
            began = time.monotonic()
            self._run(line)
            print(f"{time.monotonic() - began:5.1f} s  {line}")

    def terminal(self, *command):
        """Types into the session of this command, and leaves it open."""
        script = f"cd {self.cluster.dir}; exec {' '.join(command)}"
        terminal = self.enter_context(Terminal(self.cluster, "-c", script, program="bash"))
        terminal.wait_raw()
        terminal.type(f"echo {command[1]}-$((6 * 7))\r")
        terminal.wait(f"{command[1]}-42")

    def greeter(self, port):
        server = self.enter_context(socket.create_server(("127.0.0.1", int(port))))

        def greet():
            with contextlib.suppress(OSError), server.accept()[0] as connection:
                connection.sendall(b"greetings\n")

        threading.Thread(target=greet, daemon=True).start()

    def http_transfer(self):
        """More than a proxy accepts by default, in both directions."""
        api, data = self.cluster.api(), os.urandom(3_000_000)
        route = f"/v1/agents/a1/files?path={self.cluster.dir}/by-http"
        assert api.ask("PUT", route, data).status < 300
        assert api.get(route).body == data

    def docker(self):
        engine = self.enter_context(docker_engine.Engine())
        registry = self.enter_context(Registry(docker_engine.busybox()))
        (self.cluster.dir / "docker.sock").symlink_to(engine.socket)
        (self.cluster.dir / "image").write_text(f"{registry.address}/busybox:t1")

    def set_up_node(self, name):
        if name in self.cluster.processes:
            self.cluster.kill(name)
        self.cluster.set_up_node(name, "spare")

    def restart_proxy(self):
        self.cluster.start_proxy()


def test_every_subcommand_has_a_scenario():
    table = TABLES["subcommands"](BIN)
    text = "\n".join(line.partition(" => ")[0] for name in SCENARIOS for line in lines_of(name))
    calls = re.findall(r"\bnodelink(?:-agent)?(?: [a-z][a-z-]*)+", text)
    tested = {TABLES["subcommand_of"](call.split(), table) for call in calls}
    exempt = {start: {c for c in table if c[:len(start.split())] == tuple(start.split())}
              for start in EXEMPT}
    assert all(exempt.values()), "EXEMPT names a subcommand that does not exist"
    missing = sorted(" ".join(c) for c in table.difference(tested, *exempt.values()))
    assert not missing, "add these subcommands to a scenario in main_paths.py"


def test_only_the_proxy_reaches_the_nodes(cluster):
    for name in NODES:
        with pytest.raises(TimeoutError):
            socket.create_connection((HOSTS[name], 7000), timeout=0.3)


def ask_with_curl(cluster, method, request):
    """grpcio is no option, because its threads can be in another network namespace."""
    name = "nodelink" if cluster.kind == "tcp" else "localhost"
    headers = ["content-type: application/grpc", "te: trailers",
               f"authorization: Bearer {cluster.token}"]
    frame = len(request).to_bytes(5, "big") + request
    return subprocess.run(
        ["curl", "-sS", "--http2", "--dump-header", "-", "--cacert", cluster.ca, "--data-binary",
         "@-", "--connect-to", f"::{cluster.address}", *(f"-H{header}" for header in headers),
         f"https://{name}/{method}"], input=frame, env=cluster.env, timeout=60 * SLOW,
        stdout=subprocess.PIPE).stdout


def call_with_curl(cluster, method, request):
    reply = ask_with_curl(cluster, method, request)
    assert b"grpc-status: 0" in reply, reply


def test_every_service_is_served(cluster, tmp_path):
    """The fixture has called the other services, and can reach them only through the proxy."""
    ok(Newcomer(tmp_path / "eve").paste(ok(cluster.nl("user", "invite", "eve", "--role=viewer"))))
    call_with_curl(cluster, "grpc.health.v1.Health/Check", b"")
    list_services = b"\x3a\x00"
    call_with_curl(cluster, "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
                   list_services)
    cluster.kill("a2")  # the nodes count a stream when it ends
    cluster.start_agent("a2")
    services = {method.partition("/")[0] for method in TABLES["rpcs"]()}
    services.remove("nodelink.v1.PeerService")

    def missing():
        text = "".join(cluster.metrics_of_running_nodes())
        return services - set(re.findall(r'rpc_calls_total\{method="([^"/]+)/.*\} [1-9]', text))

    with contextlib.suppress(Timeout):
        wait_for("calls of all services", lambda: not missing())
    assert not missing(), "call these services in this test"
    ok(cluster.nl("run", "a2", f"--wait-for-agent={60 * SLOW}s", "--", "true"))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_main_path(cluster, scenario):
    with Steps(cluster) as run:
        run(scenario)


def test_streams_continue_when_a_node_loses_power(cluster):
    """Each node fails in turn, so each stream loses its node whichever the proxy has chosen."""
    c, ticks = cluster, cluster.dir / "ticks"
    ticks.write_text("0\n")
    with contextlib.ExitStack() as stack:
        task = c.submit("a1", "tail", "-n", "+1", "-f", ticks)
        stack.callback(c.nl, "task", "cancel", task)
        follower = stack.enter_context(Terminal(c, "task", "logs", "-f", task))
        shell = stack.enter_context(Terminal(c, "shell", "a2"))
        shell.wait_raw()
        assert shell.ask("echo start") == "start" and follower.wait("0\r\n")
        for i, node in enumerate(NODES, 1):
            with c.without_power(node):
                with open(ticks, "a") as file:
                    file.write(f"{i}\n")
                follower.wait(f"\n{i}\r\n", 60)
                assert shell.ask(f"echo {node}", 60) == node
            c.wait_healthy(60)
        assert re.findall(rb"^(\d)\r$", follower.text, re.M) == [b"0", b"1", b"2", b"3"]
        shell.type("exit\r")
        assert shell.end() == 0


def test_nodes_are_used_again_after_failures(cluster):
    """By default, nginx avoids a node for 10 s after one failure, and beyond that for as long as
    its trial requests are streams that stay open."""
    def statuses():
        health = b"grpc-status: 0" in ask_with_curl(cluster, "grpc.health.v1.Health/Check", b"")
        try:
            with contextlib.closing(cluster.api().connect(20)) as connection:
                connection.request("GET", "/healthz")
                return health, connection.getresponse().status == 200
        except OSError:
            return health, False

    with cluster.refusing_the_proxy():
        assert statuses() == (False, False)
    if cluster.kind == "nginx":  # the other proxies wait for their next health check
        assert statuses() == (True, True)
    wait_for("the proxy uses the nodes", lambda: all(statuses()))
    cluster.wait_healthy(60)


def test_a_stream_that_gives_up_names_the_proxy(cluster):
    """The stream also tries the members' own addresses, and one of them is usually the last."""
    task = cluster.submit("a1", "echo started; exec sleep 3600")
    with Terminal(cluster, "task", "logs", "-f", task, "--patience=1s") as follower:
        follower.wait("started")
        cluster.kill("proxy")
        try:
            follower.wait("next: ", 60)
        finally:
            cluster.start_proxy()
            cluster.wait_healthy(60)
            cluster.nl("task", "cancel", task)
    assert re.search(f"lost track of task .*{cluster.address}", follower.text.decode())
    cluster.wait_task(task)


def test_tokens_stay_out_of_the_log(cluster: BehindProxy) -> None:
    proxy_faults.check_log_has_no_tokens(cluster)


def test_incomplete_output_is_detected(cluster: BehindProxy) -> None:
    proxy_faults.check_incomplete_output(cluster)


def test_status_with_an_isolated_node(cluster: BehindProxy) -> None:
    proxy_faults.check_status_with_an_isolated_node(cluster)


def test_status_explains_a_lost_quorum(cluster):
    for node in NODES[1:]:
        cluster.kill(node)
    try:
        if cluster.kind in ("haproxy", "tcp"):
            wait_for("no node is ready", lambda: "'nodelink-http' has no server available"
                     in (cluster.dir / "proxy.log").read_text())
        wait_for("the diagnosis", lambda: "quorum" in cluster.nl("status").stdout.lower(), 60)
        expected = {"haproxy": "503", "tcp": "closed"}.get(cluster.kind, "no-quorum")
        wait_for(expected, lambda: proxy_faults.health(cluster) == expected, 60)
    finally:
        for node in NODES[1:]:
            cluster.start(node)
    cluster.wait_healthy(60)
