"""Runs the commands and requests of one case, in its own directory, and observes their results."""

import contextlib
import hashlib
import json
import pathlib
import re
import shlex
import shutil
import urllib.parse
from collections.abc import Callable
from typing import Any

from api_description import ApiDescription
from cases import VARIABLE
from harness import wait_for
from observations import Observation, json_lines, parse_json
from throwaway import DEFINITIONS, Throwaway, settings_variables
from variables import VARIABLES

FIRST_TIME_MS = 10**12  # larger numbers are taken for points in time
DAY_MS = 86_400_000


def stored_fields(description: ApiDescription) -> dict[str, set[str]]:
    """A definition or task consists of the fields that a request can set. The rest is status."""
    routes = {name: f"PUT /v1/{name}/{{name}}" for name in DEFINITIONS}
    routes["tasks"] = "POST /v1/tasks"
    return {name: set(description.writable(description.body(route))) - {"id"}
            for name, route in routes.items()}


class Scene:
    def __init__(self, cluster: Throwaway, name: str, fields: dict[str, set[str]]) -> None:
        self.cluster: Throwaway = cluster
        self.fields = fields
        self.id: str = "c" + hashlib.sha256(name.encode()).hexdigest()[:10]
        self.dir: pathlib.Path = cluster.dir / self.id
        self.dir.mkdir()
        self.env = settings_variables(self.dir)
        self.values: dict[str, str] = {}
        self.last_definition: str = ""  # its path, for $REVISION
        self.streams = contextlib.ExitStack()

    def close(self) -> None:
        self.streams.close()
        if (self.dir / "local/cluster.json").exists():
            self.must("nodelink local down --dir $DIR/local")
        self.cluster.reset()
        shutil.rmtree(self.dir)

    def value(self, name: str) -> str:
        """Creates the variable's object when the case first uses it."""
        if name not in self.values:
            self.values[name] = VARIABLES[name](self)
        return self.values[name]

    def expand(self, text: str, encode: Callable[[str], str] = str) -> str:
        return VARIABLE.sub(lambda match: encode(self.value(match[1])), text)

    def must(self, line: str, stdin: str | None = None) -> str:
        """Runs a command that prepares the case, and returns its output."""
        words = [self.expand(word) for word in shlex.split(line)]
        done = self.cluster.execute(words, self.dir, self.env, stdin)
        assert done.returncode == 0, f"{line}: exit code {done.returncode}: {done.stderr}"
        return done.stdout.strip()

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Sends a request that prepares the case, and returns the reply."""
        return self.cluster.call(method, self.expand(path), body and self.expand(json.dumps(body)))

    def command(self, words: list[str], stdin: str | None = None) -> Observation:
        done = self.cluster.execute([self.expand(w) for w in words], self.dir, self.env, stdin)
        seen = Observation("exit code", done.returncode, message=done.stderr)
        if (document := parse_json(done.stdout)) is not None:
            seen.documents["stdout"] = document
        for line in json_lines(done.stderr):
            if "error" in line:  # notices about waiting depend on the machine's speed
                seen.documents["stderr"] = line
        return seen

    def answered(self, words: list[str], stdin: str | None, no_answer: int | None) -> Observation:
        """Repeats the command while its exit code means that the node was too slow."""
        def attempt() -> Observation | None:
            seen = self.command(words, stdin)
            return None if seen.code == no_answer else seen

        return wait_for(f"another exit code than {no_answer}", attempt)

    def request(self, method: str, path: str, body: str | None = None,
                headers: dict[str, str] | None = None, is_endless: bool = False) -> Observation:
        path = self.expand(path, urllib.parse.quote)
        body = body and self.expand(body, lambda text: json.dumps(text)[1:-1])
        headers = {name: self.expand(text) for name, text in (headers or {}).items()}
        with self.cluster.api.request(method, path, body, headers) as response:
            text = "" if is_endless and response.status == 200 else response.read().decode("latin1")
        seen = Observation("status", response.status, message=text[:300])
        content_type = response.headers.get_content_type()
        if content_type == "application/json" and path != "/v1/openapi.json":
            seen.documents["body"] = parse_json(text)
        elif content_type == "text/event-stream":
            events = seen.documents["events"] = {}
            for event, data in re.findall(r"(?m)^event: (.*)\n(?:id: .*\n)?data: (.*)", text):
                events.setdefault(event, []).append(json.loads(data))
        return seen

    def add_stored(self, seen: Observation) -> Observation:
        """Adds all definitions, the agents' labels, and the task or run that the reply names."""
        stored = self.cluster.changes()
        reply = seen.documents.get("stdout") or seen.documents.get("body")
        work = isinstance(reply, dict) and (reply.get("run") or reply.get("id"))
        if isinstance(work, str) and re.fullmatch(r"[\w.:-]+", work):
            status, run = self.cluster.ask("GET", f"/v1/runs/{work}/results?stale=true")
            if status == 200:
                stored["run"] = run["plan"]
            elif (task := self.cluster.ask("GET", f"/v1/tasks/{work}?stale=true"))[0] == 200:
                stored["tasks/new"] = task[1]
        for path, item in stored.items():
            wanted = self.fields.get(path.partition("/")[0], item.keys())
            seen.stored[path] = self.neutral({key: item[key] for key in item if key in wanted})
        return seen

    def neutral(self, value: Any) -> Any:
        """Replaces what differs between any two clusters. Whole days are not from the clock."""
        if isinstance(value, dict):
            return {key: self.neutral(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self.neutral(item) for item in value]
        if isinstance(value, str):
            value = value.replace(str(self.dir), "$DIR").replace(str(self.cluster.dir), "$CLUSTER")
            value = re.sub(r"(?s)-----BEGIN.*", "$PEM", value)
            return re.sub(r"127\.0\.0\.1:\d+", "$ADDRESS", value)
        is_time = isinstance(value, int) and value >= FIRST_TIME_MS and value % DAY_MS
        return "$TIME" if is_time else value
