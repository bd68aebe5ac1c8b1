"""Hosts that join as ephemeral agents."""

import os
import pathlib
import signal
import subprocess
from typing import Any

from harness import BIN, SLOW, Cluster, wait_for


class Host:
    """A directory that stands for a host which joins by itself."""

    def __init__(self, cluster: Cluster, root: pathlib.Path) -> None:
        self.cluster, self.root = cluster, root
        self.agent: subprocess.Popen[bytes] | None = None

    def program(self, *args: Any) -> subprocess.CompletedProcess[str]:
        return subprocess.run([BIN / "nodelink-agent", *args, "--dir", self.root],
                              capture_output=True, text=True, timeout=60 * SLOW)

    def join(self, token: str, name: str) -> subprocess.CompletedProcess[str]:
        return self.program("join", self.cluster.addr("n1"), "--token", token, "--name", name,
                            "--state-dir", self.root / "state", "--no-start")

    def start(self, token: str, name: str) -> None:
        joined = self.join(token, name)
        assert joined.returncode == 0, joined.stderr
        self.agent = subprocess.Popen(
            [BIN / "nodelink-agent", "--config", self.root / "agent.conf"])
        wait_state(self.cluster, name, "connected")

    def vanish(self) -> None:
        if self.agent is not None:
            self.agent.kill()
            self.agent.wait()
            os.kill(int((self.root / "state/supervisor.pid").read_text()), signal.SIGKILL)
            self.agent = None


def wait_state(cluster: Cluster, name: str, state: str | None) -> None:
    def now() -> str | None:
        return {a["id"]: a["state"] for a in cluster.json("agent", "list")}.get(name)

    wait_for(f"{name} is {state}", lambda: now() == state)


def token(cluster: Cluster, *flags: str) -> str:
    return str(cluster.json("agent", "join-token", "--uses", "9", *flags)["token"])
