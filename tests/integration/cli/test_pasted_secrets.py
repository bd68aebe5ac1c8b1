"""No error about a configuration file repeats a secret that was pasted into the file.

The keys come from the help texts, so a new setting is tested without a change here.
"""

import pathlib
import re
import signal
import subprocess
from collections.abc import Iterator

import pytest

from harness import BIN, SLOW, Cluster, wait_for
from ports import free_ports

TOKEN = "tdwpdf775oalpawxkpmcmj2wjp"
PASSWORD = "hunter2"
BASE64 = "/kX9+q2LmZ0vR7/sT4wYb8NcE1uH6g=="
VALUES = [TOKEN, PASSWORD, BASE64, f"127.0.0.1:1, a={PASSWORD} ; {TOKEN}", f"/etc/{TOKEN}.pem"]
LINES = [TOKEN, PASSWORD, BASE64, f"{TOKEN} = 1", f"{PASSWORD}=", f"= {TOKEN}", f"proxy {TOKEN}=",
         f"log-level: {PASSWORD}", f"Authorization: Bearer {TOKEN}"]
# A token is a valid name, which the program then uses and logs like any other name.
NAMES = {"agent-id", "cluster-name", "servers", "addresses"}

AGENT_TRIED = "link: (connected|connect failed|the server refused)"
TEXT = " (?:TEXT|A,B)"  # follows the key of a text or a list in the help

Settings = dict[str, object]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=0) as started:
        yield started


def assert_no_secret(output: str, case: str) -> None:
    for secret in (TOKEN, PASSWORD, BASE64[1:12]):
        assert secret not in output, f"{case}: {output}"


def run(*command: object, env: dict[str, str] | None = None) -> subprocess.CompletedProcess:
    return subprocess.run(list(map(str, command)), env=env or {}, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=30 * SLOW, check=False)


class Program:
    """A program with a valid configuration, in which one line at a time is replaced."""

    def __init__(self, name: str, file: pathlib.Path, valid: Settings,
                 needs: dict[str, Settings]) -> None:
        """`needs` has the further settings without which the program would ignore a key."""
        self.path, self.file, self.valid, self.needs = BIN / name, file, valid, needs
        self.log = file.with_name("log")

    def keys(self, kinds: str = "") -> list[str]:
        usage = run(self.path, "--help").stdout
        keys = re.findall(rf"^(?: {{6}}|  -\w, )--([\w-]+){kinds}", usage, re.MULTILINE)
        assert len(keys) > 20, usage
        return keys

    def write(self, line: str, key: str = "") -> str:
        """Writes the configuration with `line` as its last line, and returns FILE:LINE."""
        settings = self.valid | self.needs.get(key, {})
        lines = [f"{k} = {v}" for k, v in settings.items() if k != key] + [line]
        self.file.write_text("\n".join(lines) + "\n")
        return f"{self.file}:{len(lines)}"

    def start(self, until: str) -> subprocess.Popen:
        # A relative path cannot be created in /proc, so it causes an error.
        with self.log.open("w") as log:
            process = subprocess.Popen([self.path, "--config", self.file], env={}, cwd="/proc",
                                       stdout=log, stderr=log)
        try:
            wait_for(until, lambda: process.poll() is not None
                     or re.search(until, self.log.read_text()), every=0.005)
        except BaseException:
            process.kill()
            raise
        return process

    def output_of_start(self, until: str) -> str:
        process = self.start(until)
        process.kill()
        process.wait(30 * SLOW)
        return self.log.read_text()


@pytest.fixture
def agent(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Program]:
    name, token = tmp_path.name[-20:].strip("_"), tmp_path / "token"
    state, files = cluster.dir / name, cluster.dir / "n1"
    assert cluster.nl("agent", "token", "create", name, "--out", token).returncode == 0
    closed = f"127.0.0.1:{free_ports(1)}"
    valid = {"agent-id": name, "servers": cluster.addr("n1"), "token-file": token,
             "tls-ca-file": cluster.ca, "state-dir": state, "supervisor-idle-exit": "100ms",
             "stable-after": "1h"}  # without a last working configuration, errors stop a start
    yield Program("nodelink-agent", tmp_path / "agent.conf", valid, {
        "proxy-password-file": {"proxy": f"http://me@{closed}"},
        "trace-headers-file": {"trace-endpoint": f"http://{closed}"},
        "tls-cert-file": {"tls-key-file": files / "node.key"},
        "tls-key-file": {"tls-cert-file": files / "node.pem"},
    })
    wait_for("the supervisor exits", lambda: not (state / "supervisor.pid").exists())
    wait_for("its deletion", lambda: cluster.nl("agent", "delete", name).returncode == 0)


@pytest.fixture
def node(cluster: Cluster, tmp_path: pathlib.Path) -> Program:
    files, port = cluster.dir / "n1", free_ports(4)
    closed = f"http://127.0.0.1:{port + 3}"
    valid = dict(re.findall(r"^(\S+) = (.*)", (files / "nodelinkd.conf").read_text(), re.MULTILINE))
    valid |= {"data-dir": tmp_path / "data", "bootstrap": "true",
              "members": f"n1/1/127.0.0.1:{port}/127.0.0.1:{port + 1}",
              "raft-address": f"127.0.0.1:{port}", "grpc-address": f"127.0.0.1:{port + 1}",
              "http-listen": f"127.0.0.1:{port + 2}"}
    provider = {"jwt-issuer": closed, "jwt-client-id": "nodelink"}
    sign_on = provider | {"jwt-keys-url": closed}
    program = Program("nodelinkd", tmp_path / "nodelinkd.conf", valid, {})
    program.needs = {key: sign_on for key in program.keys() if key.startswith("jwt-")} | {
        "jwt-keys-file": provider,
        "backup-dir": {"backup-every": "1s"},
        "trace-headers-file": {"trace-endpoint": closed},
        "http-tls-cert-file": {"http-tls-key-file": files / "node.key"},
        "http-tls-key-file": {"http-tls-cert-file": files / "node.pem"},
    }
    return program


@pytest.fixture(params=["agent", "node"])
def program(request: pytest.FixtureRequest) -> Program:
    return request.getfixturevalue(request.param)


def test_validate_with_a_secret_as_each_value(program: Program) -> None:
    program.write("")
    assert run(program.path, "validate", program.file).returncode == 0
    texts = program.keys(TEXT)
    for key in program.keys():
        for value in VALUES if key in texts else [TOKEN]:
            program.write(f"{key} = {value}", key)
            result = run(program.path, "validate", program.file)
            assert_no_secret(result.stdout, f"{key} = {value}")
            assert result.returncode == 0 or f"{program.file}:" in result.stdout, result.stdout


def test_validate_with_a_secret_as_a_line(program: Program) -> None:
    for line in LINES:
        place = program.write(line)
        result = run(program.path, "validate", program.file)
        assert_no_secret(result.stdout, line)
        assert result.returncode == 2 and f"{place}: " in result.stdout, result.stdout


def test_validate_with_a_secret_in_each_variable(program: Program) -> None:
    program.write("")
    for name in re.findall(r"\[env: (\w+)\]", run(program.path, "--help").stdout):
        result = run(program.path, "validate", program.file, env={name: TOKEN})
        assert_no_secret(result.stdout, name)


def test_secret_in_a_servers_file(agent: Program) -> None:
    servers = agent.file.with_name("servers")
    servers.write_text(f"\n127.0.0.1:1 {BASE64}\n")
    agent.write(f"servers-file = {servers}")
    output = run(agent.path, "validate", agent.file).stdout
    assert output == f"nodelink-agent: {servers}:2: entry 2 is not HOST:PORT\n"


def test_start_of_a_node(node: Program) -> None:
    for key in set(node.keys(TEXT)) - NAMES:
        node.write(f"{key} = {TOKEN}", key)
        until = "backup-dir can't be read" if key == "backup-dir" else "serving"
        assert_no_secret(node.output_of_start(until), key)


def test_start_of_an_agent(agent: Program) -> None:
    for key in set(agent.keys(TEXT)) - NAMES:
        agent.write(f"{key} = {TOKEN}", key)
        assert_no_secret(agent.output_of_start(AGENT_TRIED), key)


def test_reload(program: Program) -> None:
    rejected = "not reloaded"
    program.write("")
    process = program.start("link: connected|node: serving")
    try:
        for line in [*LINES, f"log-format = {TOKEN}", f"insecure = {TOKEN}"]:
            before = program.log.read_text().count(rejected)
            program.write(line)
            process.send_signal(signal.SIGHUP)
            wait_for(line, lambda: program.log.read_text().count(rejected) > before, every=0.005)
    finally:
        process.terminate()
        process.wait(30 * SLOW)
    assert_no_secret(program.log.read_text(), "reload")


def test_client(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    home, files = tmp_path / "nodelink", cluster.dir / "n1"
    (home / "clusters/prod").mkdir(parents=True)
    valid = {"addresses": cluster.addr("n1"), "ca-file": cluster.ca,
             "token-file": cluster.dir / "admin-token"}
    client = Program("nodelink", home / "clusters/prod/cluster.conf", valid, {
        "proxy-password-file": {"proxy": f"http://me@127.0.0.1:{free_ports(1)}"},
        "cert-file": {"key-file": files / "node.key"},
        "key-file": {"cert-file": files / "node.pem"},
    })

    def list_agents() -> subprocess.CompletedProcess:
        return run(client.path, "agent", "list", "--timeout", f"{SLOW}s",
                   env={"XDG_CONFIG_HOME": str(tmp_path)})

    usage = run(client.path, "cluster", "list", "--help").stdout
    keys = re.findall(r"^  ([a-z][\w-]+)  ", usage.partition("Aliases")[0], re.MULTILINE)
    assert len(keys) >= 8, usage
    (home / "nodelink.conf").write_text("cluster = prod\n")
    client.write("")
    wait_for("an answer within the short timeout", lambda: list_agents().returncode == 0)
    # Other values are valid host names for these keys.
    special = {"addresses": [BASE64, VALUES[3]], "tls-server-name": [TOKEN]}
    for key in keys:
        for value in special.get(key, VALUES):
            client.write(f"{key} = {value}", key)
            result = list_agents()
            assert_no_secret(result.stdout, f"{key} = {value}")
            assert key == "tls-server-name" or f"{client.file}:" in result.stdout, result.stdout
    for line in LINES:
        place = client.write(line)
        result = list_agents()
        assert_no_secret(result.stdout, line)
        assert result.returncode == 2 and f"{place}: " in result.stdout, result.stdout
    for line in LINES + [f"cluster = {value}" for value in VALUES]:
        (home / "nodelink.conf").write_text(f"{line}\n")
        result = list_agents()
        assert_no_secret(result.stdout, line)
        assert result.returncode == 2 and "nodelink.conf:" in result.stdout, result.stdout
