"""Runs deploy/compose on a Docker engine that has a network namespace of its own."""

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from docker_engine import API, Engine
from harness import RAFT_TIMING, ROOT, SLOW, wait_for

# Debian's Compose, unless NL_COMPOSE names another program. Docker's own packages have a plugin.
COMPOSE = shutil.which(os.environ.get("NL_COMPOSE", "docker-compose"),
                       path=os.environ["PATH"] + ":/usr/libexec/docker/cli-plugins")
NODES = {"n1": 7002, "n2": 7012, "n3": 7022}
AGENTS = ("a1", "a2")
# Debian 12 has no `docker compose`, and its docker-compose needs -T without a terminal. The
# engine can then reorder the two output streams, so they are merged inside the container.
PRELUDE = """
docker() {
    case "$1 $2 $3" in
        "compose exec "[a-z]*) "$COMPOSE" exec -T "$3" sh -c 'exec "$@" 2>&1' - "${@:4}" ;;
        compose*) "$COMPOSE" "${@:2}" ;;
        *) command docker "$@" ;;
    esac
}
"""


class IsolatedEngine(Engine):
    """Its bridges and published ports are not in the machine's network, and cannot reach it."""

    def __init__(self) -> None:
        super().__init__("--dns=127.0.0.1")
        self.holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout and self.holder.stdout.readline() == b"up\n"
        self.enter = ["nsenter", f"--net=/proc/{self.holder.pid}/ns/net"]

    def _popen(self, name: str, *args: Any, **options: Any) -> subprocess.Popen:
        return super()._popen(name, *args, before=self.enter, **options)

    def ask(self, *args: Any, **options: Any) -> tuple[int, bytes]:
        return super().ask(*args, timeout=60 * SLOW, **options)

    def import_image(self) -> None:
        """The engine starts without any image."""

    def restart(self) -> None:
        self.stop()
        (self.dir / "containerd.sock").unlink(missing_ok=True)
        self.start_containerd()
        self.start()

    @contextlib.contextmanager
    def online(self) -> Iterator[None]:
        """Moves the engine into the machine's network, where a build with `--network host` reaches
        the package mirrors. The engine creates no bridge and changes no firewall rule there."""
        isolated = self.enter, self.flags
        self.enter, self.flags = [], ()
        try:
            self.restart()
            yield
        finally:
            self.enter, self.flags = isolated
            self.restart()

    def close(self) -> None:
        try:
            super().close()
        finally:
            self.holder.communicate()


class Project:
    """A copy of deploy/compose below `home`, which stands for the source checkout."""

    def __init__(self, engine: IsolatedEngine, home: Path) -> None:
        self.engine, self.home, self.dir = engine, home, home / "deploy/compose"
        self.env = {"PATH": os.environ["PATH"], "HOME": str(home), "DOCKER_HOST": engine.host(),
                    "COMPOSE": str(COMPOSE), "COMPOSE_HTTP_TIMEOUT": str(120 * SLOW)}
        shutil.copytree(ROOT / "deploy/compose", self.dir, dirs_exist_ok=True)
        self.use_subnet("10.201.0.0/24")

    def use_subnet(self, subnet: str) -> None:
        """Also gives the nodes the Raft timeouts that all tests use."""
        timing = {"NODELINKD_" + key.upper().replace("-", "_"): value
                  for key, value in RAFT_TIMING.items()}
        (self.dir / "compose.override.yaml").write_text(json.dumps({
            "services": {node: {"environment": timing} for node in NODES},
            "networks": {"default": {"ipam": {"config": [{"subnet": subnet}]}}}}))

    def run(self, *command: Any, check: bool = True,
            timeout: int = 120) -> subprocess.CompletedProcess[str]:
        done = subprocess.run([*self.engine.enter, *map(str, command)], cwd=self.dir, env=self.env,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=timeout * SLOW)
        assert done.returncode == 0 or not check, f"{command}:\n{done.stdout}{done.stderr}"
        return done

    def shell(self, script: str) -> str:
        return self.run("bash", "-ec", f"{PRELUDE}exec 2>&1\n{script}").stdout

    def compose(self, *args: str) -> str:
        return self.run(COMPOSE, *args).stdout

    def containers(self) -> dict[str, str]:
        """Maps each service to the ID of its container."""
        return {c["Labels"]["com.docker.compose.service"]: c["Id"]
                for c in self.engine.containers() if "com.docker.compose.service" in c["Labels"]}

    def docker(self, verb: str, *services: str) -> str:
        containers = self.containers()
        done = self.run("docker", verb, *(containers[service] for service in services))
        return done.stdout + done.stderr

    def inspect(self, service: str) -> dict[str, Any]:
        return self.engine.inspect(self.containers()[service])

    def volumes(self) -> dict[str, Path]:
        listed = json.loads(self.engine.ask("GET", f"{API}/volumes")[1])["Volumes"] or []
        return {v["Name"].removeprefix("nodelink_"): Path(v["Mountpoint"]) for v in listed}

    def execute(self, service: str, *command: str,
                check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.run("docker", "exec", self.containers()[service], *command, check=check)

    def nodelink(self, *args: str) -> str:
        return self.execute("admin", "nodelink", *args).stdout

    def read(self, *args: str) -> Any:
        """The JSON output of a command, which is repeated until it succeeds."""
        def attempt() -> str:
            done = self.execute("admin", "nodelink", *args, "-o", "json", check=False)
            return done.stdout if done.returncode == 0 else ""

        return json.loads(wait_for(f"nodelink {' '.join(args)}", attempt, 60))

    def passes_health_check(self, service: str) -> bool:
        """Runs the image's check now, instead of waiting for the engine's next one."""
        check = self.inspect(service)["Config"]["Healthcheck"]["Test"][1:]
        return self.execute(service, *check, check=False).returncode == 0

    def wait_until_ready(self) -> None:
        for service in (*NODES, *AGENTS):
            wait_for(f"{service} is healthy", lambda: self.passes_health_check(service), 60)
        wait_for("the samples", lambda: self.inspect("samples")["State"]["Status"] == "exited", 60)
        assert self.inspect("samples")["State"]["ExitCode"] == 0, self.docker("logs", "samples")

    def wait_for_health(self, status: str, *services: str) -> None:
        for service in services:
            wait_for(f"{service} is {status}",
                     lambda: self.inspect(service)["State"]["Health"]["Status"] == status, 60)

    def logs(self) -> str:
        return "".join(f"---- {name}\n{self.docker('logs', name)}" for name in self.containers())


def assert_both_agents_work(project: Project) -> None:
    project.wait_until_ready()
    assert [(a["id"], a["copies"], a["previous_machine"]) for a in project.read("agent", "list")
            ] == [(agent, [], None) for agent in AGENTS]
    assert [project.nodelink("run", agent, "--", "hostname") for agent in AGENTS] == [
        f"{agent}\n" for agent in AGENTS]
