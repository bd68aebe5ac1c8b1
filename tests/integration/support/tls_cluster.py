"""A TLS cluster whose certificates come from the openssl command."""

import atexit
import contextlib
import functools
import hashlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

from harness import BIN, RAFT_TIMING, SLOW, TERMINAL, wait_for
from openssl_certs import make_ca, make_cert
from ports import free_port

TOKEN = "a token for tests"
NODES = ("n1", "n2", "n3")


@functools.cache
def certificates(names):
    """A directory with two CAs and what the first one signed, made once."""
    made = pathlib.Path(tempfile.mkdtemp(prefix="nl-certificates-"))
    atexit.register(shutil.rmtree, made, True)
    for ca in ("ca", "other"):
        make_ca(made, ca)
    for name in names:
        make_cert(made, name)
    return made


class TlsCluster:
    """Three nodes and some agents; every connection has TLS and both ends show a certificate."""

    def __init__(self, agents=("a1", "a2")):
        self.first_agents = agents
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="nl-tls-"))
        self.processes = {}
        self.ports = {n: (free_port(), free_port()) for n in NODES}
        self.settings = {n: {} for n in NODES}
        self.http = free_port()
        self.settings["n1"]["http-listen"] = f"127.0.0.1:{self.http}"
        self.make_certificates((*NODES, "a1", "a2", "client"))
        self.write_secret("secret", "a secret that the nodes share, long enough")
        self.env = dict(
            os.environ,
            NODELINK_ADDR=",".join(self.addr(n) for n in NODES),
            NODELINK_TOKEN=TOKEN,
            NODELINK_CACERT=str(self.dir / "ca.pem"),
            NODELINK_CLIENT_CERT=str(self.dir / "client.pem"),
            NODELINK_CLIENT_KEY=str(self.dir / "client.key"),
        )

    def make_certificates(self, names):
        shutil.copytree(certificates(names), self.dir, dirs_exist_ok=True)

    def __enter__(self):
        try:
            for n in NODES:
                self.start_node(n)
            self.wait_healthy()
            for a in self.first_agents:
                self.start_agent(a)
            return self
        except BaseException:
            self.__exit__(True, None, None)
            raise

    def __exit__(self, kind, value, trace):
        if kind:
            for log in sorted(self.dir.glob("*.log")):
                tail = log.read_text(errors="replace").splitlines()[-40:]
                print(f"---- {log.name}", *tail, sep="\n")
        for name in reversed(list(self.processes)):
            self.stop(name, gently=name not in NODES)
        shutil.rmtree(self.dir, ignore_errors=True)

    # ---- settings

    def write_secret(self, name, text):
        path = self.dir / name
        path.write_text(text + "\n")
        path.chmod(0o600)
        return path

    def addr(self, node):
        return f"127.0.0.1:{self.ports[node][1]}"

    def tls(self, name, ca="ca"):
        files = {"tls-ca-file": f"{ca}.pem", "tls-cert-file": f"{name}.pem"}
        files["tls-key-file"] = f"{name}.key"
        return {key: self.dir / file for key, file in files.items()}

    def write_config(self, node):
        members = [
            f"{n}/{i + 1}/127.0.0.1:{self.ports[n][0]}/{self.addr(n)}" for i, n in enumerate(NODES)
        ]
        settings = {
            "node-id": NODES.index(node) + 1,
            "data-dir": self.dir / node,
            "members": ", ".join(members),
            "bootstrap": "true",
            "cluster-secret-file": self.dir / "secret",
            "admin-token-sha256": hashlib.sha256(TOKEN.encode()).hexdigest(),
            "tls-client-auth": "true",
            **RAFT_TIMING,
            **self.tls(node),
            **self.settings[node],
        }
        conf = self.dir / f"{node}.conf"
        lines = [f"{key} = {value}\n" for key, value in settings.items() if value is not None]
        conf.write_text("".join(lines))
        return conf

    # ---- processes

    def spawn(self, name, *args):
        with open(self.dir / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                list(map(str, args)), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def start_node(self, node):
        self.spawn(node, BIN / "nodelinkd", "--config", self.write_config(node))

    def servers(self, agent):
        return self.env["NODELINK_ADDR"]

    def start_agent(self, agent):
        token = self.nl("agent", "token", "create", agent).stdout.strip()
        files = [x for key, file in self.tls(agent).items() for x in (f"--{key}", file)]
        args = ["--agent-id", agent, "--token-file", self.write_secret(f"{agent}.token", token)]
        where = ["--servers", self.servers(agent), "--state-dir", self.dir / agent]
        self.spawn(agent, BIN / "nodelink-agent", *args, *where, *files)
        self.wait_connected(agent)

    def signal(self, name, number):
        self.processes[name].send_signal(number)

    def stop(self, name, gently=True):
        process = self.processes.pop(name)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.send_signal(signal.SIGCONT)
            if gently:
                process.terminate()
                process.wait(20 * SLOW)
        process.kill()
        return process.wait()

    def log(self, name):
        return (self.dir / f"{name}.log").read_text(errors="replace")

    def wait_log(self, name, *words, after=0, seconds=20):
        def found():
            lines = self.log(name)[after:].splitlines()
            return next((line for line in lines if all(w in line for w in words)), None)

        return wait_for(f"{words} in the log of {name}", found, seconds)

    # ---- the command line

    def nl(self, *args, env=(), check=True):
        r = subprocess.run(
            [BIN / "nodelink", *map(str, args)],
            env={**self.env, **dict(env)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60 * SLOW,
        )
        assert r.returncode == 0 or not check, (args, r.stdout, r.stderr)
        return r

    def wait_healthy(self):
        wait_for("health", lambda: self.nl("status", check=False).returncode == 0)

    def agent(self, agent):
        r = self.nl("agent", "show", agent, "-o", "json", check=False)
        return json.loads(r.stdout) if r.returncode == 0 else {}

    def wait_connected(self, agent):
        wait_for(f"{agent}", lambda: self.agent(agent).get("state") == "connected")

    def wait_ended(self, task):
        def ended():
            r = self.nl("task", "show", task, "-o", "json", check=False)
            t = json.loads(r.stdout) if r.returncode == 0 else {}
            return t if t.get("state") in TERMINAL else None

        return wait_for(f"the end of {task}", ended, 60)

    def node_status(self, node):
        nodes = json.loads(self.nl("status", "-o", "json", check=False).stdout)["nodes"]
        return next(n for n in nodes if n["name"] == node)
