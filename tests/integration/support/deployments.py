"""A load balancer made of files, for the tests of what follows a failed deployment."""

import subprocess
from pathlib import Path

from harness import Cluster, wait_for

WEB = "a1,a2,a3,a4"
HOOK_HOST = "a5"


class Balancer:
    """A file in `out` stands for a drained host. Each command adds a line to the journal. The file
    `fail-ROLE-HOST` makes it fail, and `hold-ROLE-HOST` makes it wait."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        (folder / "out").mkdir()
        (folder / "journal").touch()

    def command(self, role: str, value: str = "") -> str:
        return (f"cd {self.folder}; echo {role} $NODELINK_AGENT_ID {value} >>journal; "
                f"while [ -e hold-{role}-$NODELINK_AGENT_ID ]; do sleep 0.1; done; "
                f"test ! -e fail-{role}-$NODELINK_AGENT_ID")

    def hooks(self) -> list[str]:
        hosts, start = "$NODELINK_BATCH_HOSTS", f"cd {self.folder}/out"
        return ["--hooks-on", HOOK_HOST,
                "--before", f"{start}; echo drain {hosts} >>../journal; touch {hosts}",
                "--after", f"{start}; test ! -e ../fail-after || exit 1; "
                           f"echo ready {hosts} >>../journal; rm -f {hosts}"]

    def set(self, *names: str) -> None:
        for name in names:
            (self.folder / name).touch()

    def unset(self, *names: str) -> None:
        for name in names:
            (self.folder / name).unlink()

    def out(self) -> list[str]:
        return sorted(path.name for path in (self.folder / "out").iterdir())

    def lines(self, *roles: str) -> list[str]:
        lines = (self.folder / "journal").read_text().splitlines()
        return [line for line in lines if not roles or line.split()[0] in roles]

    def forget(self) -> None:
        (self.folder / "journal").write_text("")

    def wait_for(self, line: str) -> None:
        wait_for(line, lambda: line in self.lines())

    def nl(self, *args: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        result: subprocess.CompletedProcess[str] = self.cluster.nl(*args)
        assert result.returncode == code, result
        return result

    def start(self, *args: str) -> str:
        at = args.index("--") if "--" in args else len(args)
        return self.nl(*args[:at], "--detach", *args[at:]).stdout.strip()

    def fail(self, *args: str) -> str:
        """Starts a run, waits until it has failed, and returns its ID."""
        run = self.start(*args)
        assert self.cluster.nl("run", "follow", run).returncode != 0
        return run
