"""A cluster of one release, which is returned to its first state after each case."""

import json
import os
import pathlib
import subprocess
from typing import Any
from urllib.parse import quote

from api_description import ApiDescription
from harness import OPEN, SLOW, Cluster, wait_for
from http_client import Api
from ports import free_ports

AGENTS = ("a1", "a2")
OFFLINE = "offline"  # an agent that never connects
# The collections of definitions, and the field that lists them. Users of an object come first.
DEFINITIONS = {"schedules": "schedules", "mappings": "mappings", "users": "users", "roles": "roles",
               "notify-targets": "targets", "jobs": "jobs", "groups": "groups"}
# Timers must not change anything during a case, even if the machine stalls.
NODE_SETTINGS = ["record-sessions=true", "agent-ping-interval=10m", "unreachable-after=1d",
                 "disconnect-grace=1d", "leaderless-grace=1d"]
SPARE_PORTS = 12
COMMAND_SECONDS = 40


def settings_variables(home: pathlib.Path) -> dict[str, str]:
    """The variables that keep a program away from the settings of the user and the machine."""
    return {"HOME": str(home), "XDG_CONFIG_HOME": str(home / ".config"),
            "XDG_CACHE_HOME": str(home / ".cache"), "TMPDIR": str(home),
            "NODELINKD_CONFIG": str(home / "nodelinkd.conf")}


class Throwaway(Cluster):
    """It has one node, so that no election can change a result."""

    def __init__(self, programs: pathlib.Path) -> None:
        super().__init__(nodes=1, agents=len(AGENTS), sets=NODE_SETTINGS)
        self.bin = programs
        # Docker operations and resource limits fail, instead of using the machine's.
        for setting in (f"docker-socket={self.dir}/no-docker", f"task-group={self.dir}/no-cgroup",
                        "docker-wait=1ms"):
            self.args += ["--agent-set", setting]
        # No display, browser, proxy or credential is inherited.
        self.env = {key: value for key, value in os.environ.items() if key.endswith("SAN_OPTIONS")}
        self.env |= {"PATH": "/usr/bin:/bin", "TZ": "UTC", "HOME": str(self.dir)}
        self.spare_port = free_ports(SPARE_PORTS)

    def up(self) -> None:
        super().up()
        self.api = Api(self, "n1", keep_alive=True)
        self.must("agent", "token", "create", OFFLINE, "--out", self.dir / "offline.token")
        self.must("agent", "label", "a1", "role=web", "rack=r1")
        self.first_state = self.state()
        self.reset_index = 0

    def nl(self, *args: Any, timeout: float = 60, **_: Any) -> subprocess.CompletedProcess[str]:
        """Agents inherit the directory, and run commands in it."""
        return self.execute(["nodelink", *map(str, args)], self.dir, {}, timeout=timeout)

    def execute(self, words: list[str], directory: pathlib.Path, env: dict[str, str],
                stdin: str | None = None,
                timeout: float = COMMAND_SECONDS) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.bin / words[0], *words[1:]], cwd=directory, env=self.env | env, input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None, capture_output=True,
            errors="replace", timeout=timeout * SLOW, start_new_session=True)

    def must(self, *args: Any) -> str:
        done = self.nl(*args)
        assert done.returncode == 0, f"{args}: exit code {done.returncode}: {done.stderr}"
        return done.stdout

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        with self.api.request(method, path, body) as response:
            return response.status, json.loads(response.read())

    def call(self, method: str, path: str, body: Any = None) -> Any:
        status, reply = self.ask(method, path, body)
        assert status < 400, f"{method} {path}: status {status}: {reply}"
        return reply

    def read(self, path: str) -> Any:
        """The only node is never out of date, and a stale read needs no write to the disk."""
        return self.call("GET", f"/v1/{path}{'&' if '?' in path else '?'}stale=true")

    def description(self) -> ApiDescription:
        return ApiDescription(self.call("GET", "/v1/openapi.json"))

    def definitions(self) -> dict[str, dict[str, Any]]:
        return {f"{collection}/{item['name']}": item for collection, key in DEFINITIONS.items()
                for item in self.read(collection)[key]}

    def agents(self) -> dict[str, dict[str, Any]]:
        return {agent["id"]: agent for agent in self.read("agents")["agents"]}

    def state(self) -> dict[str, dict[str, Any]]:
        agents = {f"agents/{name}": {key: agent[key] for key in ("labels", "paused")}
                  for name, agent in self.agents().items()}
        return self.definitions() | agents

    def changes(self) -> dict[str, dict[str, Any]]:
        """The definitions and agent settings that differ from those of a new cluster."""
        state = self.state() if self.has_changed() else {}
        return {path: item for path, item in state.items() if item != self.first_state.get(path)}

    def delete_definitions(self, paths: list[str]) -> None:
        while paths:
            in_use = [path for path in paths
                      if self.ask("DELETE", f"/v1/{quote(path)}")[0] >= 400]
            assert in_use != paths, f"cannot delete {paths}"
            paths = in_use

    def cancel_work(self) -> bool:
        """Returns whether the cluster was idle."""
        runs = self.read("runs?active=true")["runs"]
        for run in runs:
            self.ask("POST", f"/v1/runs/{run['id']}/cancel")
        tasks = self.read("tasks?" + "&".join(f"state={state}" for state in OPEN))["tasks"]
        for task in tasks:
            self.ask("DELETE", f"/v1/tasks/{task['id']}")
        return not runs and not tasks

    def has_changed(self) -> bool:
        """Whether the log has grown since the last reset. Most invalid requests never reach it."""
        return self.read("groups")["index"] != self.reset_index

    def reset(self) -> None:
        """Only the history of tasks, runs and tokens remains."""
        if not self.has_changed():
            return
        self.delete_definitions([key for key in self.definitions() if key not in self.first_state])
        wait_for("an idle cluster", self.cancel_work, every=0.005)
        status, unfinished = self.ask("GET", "/v1/unfinished?stale=true")
        if status == 200 and unfinished["hosts"]:  # 0.3.0 has no such route
            self.call("POST", "/v1/unfinished/clear?selection=*")
        for name, agent in self.agents().items():
            if name not in (*AGENTS, OFFLINE):
                self.must("agent", "delete", "--force", name)
            elif agent["paused"]:
                self.call("POST", f"/v1/agents/{name}/resume")
        for node in self.call("GET", "/v1/nodes")["nodes"]:
            if node["name"] != "n1":
                self.call("DELETE", f"/v1/nodes/{node['name']}")
        self.reset_index = self.read("groups")["index"]
