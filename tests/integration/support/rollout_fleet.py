"""A fleet on which a test starts the same rollout through each front end."""

import json
from pathlib import Path
from typing import Any

from harness import Cluster, wait_for
from http_client import Api

WEB = "a[1-3]"


class Fleet:
    """One test's view of the cluster. Commands append to a journal, and fail while a file named
    after them exists. a4 runs the hooks, and a0 and a9 exist but never connect."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder, self.nl = cluster, folder, cluster.nl
        self.api = Api(cluster, "n1")
        self.journal = folder / "journal"
        self.journal.touch()
        self.paused: set[str] = set()

    def note(self, what: str, detail: str = "$NODELINK_AGENT_ID") -> str:
        return (f'echo {what} "{detail}" >>{self.journal}; '
                f'test ! -e "{self.folder}/{what}.$NODELINK_AGENT_ID"')

    def hooks(self) -> list[str]:
        return ["--hooks-on", "a4", "--before", self.note("out", "$NODELINK_BATCH_HOSTS"),
                "--after", self.note("in", "$NODELINK_BATCH_HOSTS")]

    def breaks(self, what: str, agent: str) -> Path:
        (self.folder / f"{what}.{agent}").touch()
        return self.folder / f"{what}.{agent}"

    def took(self) -> list[str]:
        """Returns the journal's lines, and empties it."""
        lines = self.journal.read_text().splitlines()
        self.journal.write_text("")
        return lines

    def reach(self, line: str) -> None:
        wait_for(line, lambda: line in self.journal.read_text().splitlines())

    def ok(self, *args: Any, **options: Any) -> str:
        done = self.nl(*args, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def refused(self, *args: Any, **options: Any) -> str:
        done = self.nl(*args, **options)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def ends(self, code: int, *args: Any, **options: Any) -> dict[str, Any]:
        """Runs a command that follows a run, and returns its JSON report."""
        at = args.index("--") if "--" in args else len(args)
        done = self.nl(*args[:at], "-o", "json", *args[at:], **options)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout)

    def retry(self, code: int, run: str, *flags: str, **options: Any) -> dict[str, Any]:
        return self.ends(code, "run", "--retry-failed", run, *flags, **options)

    def finished(self, run: str) -> dict[str, Any]:
        def shown() -> dict[str, Any]:
            found = self.api.get(f"/v1/runs/{run}").json()
            return found if found["finished_ms"] else {}

        return wait_for(f"the end of {run}", shown)

    def post(self, body: dict[str, Any] | None, path: str = "/v1/runs") -> dict[str, Any]:
        reply = self.api.ask("POST", path, body)
        assert reply.status == 201, reply.body
        return self.finished(reply.json()["id"])

    def failures(self, name: str) -> list[dict[str, Any]]:
        return [f for f in self.api.get("/v1/failures").json()["failures"] if f["id"] == name]

    def pause(self, agent: str) -> None:
        self.paused.add(agent)
        self.ok("agent", "pause", agent)

    def release(self, *flags: str) -> None:
        """Saves the job `release`, with the steps `migrate` and `deploy`."""
        version = "$NODELINK_AGENT_ID $NODELINK_PARAM_V"
        self.ok("job", "set", "migrate", "--on", "a1,a9", "--pick", 1, "--param", "v", "--",
                self.note("migrate", version))
        self.ok("job", "set", "deploy", "--on", "role=web,!a3", "--param", "v=0", "--batch", 1,
                "--stop-after", 1, *flags, "--", f"echo new; {self.note('deploy', version)}")
        self.ok("job", "set", "release", "--param", "v", "--step", "migrate", "--step", "deploy")


def add_hosts(cluster: Cluster) -> None:
    assert cluster.nl("agent", "label", WEB, "role=web").returncode == 0
    for agent in ("a0", "a9"):
        assert cluster.nl("agent", "token", "create", agent).returncode == 0
