"""A machine that was cloned with its agent: same id, same token, a copy of the state directory."""

import pathlib
import subprocess

from harness import BIN, copy_live, wait_for

# Short backoff settings, so that a refused agent tries again often enough for a test.
QUICK_AGENTS = ("backoff-start=100ms", "backoff-cap=300ms")


class Clone:
    def __init__(self, cluster, agent):
        self.cluster, self.agent = cluster, cluster.agent(agent)
        self.dir = cluster.dir / f"{agent}-clone"
        self.state_dir, self.link = None, None

    def __enter__(self):
        copy_live(pathlib.Path(self.agent["dir"]), self.dir)
        (self.dir / "supervisor.pid").unlink()  # that pid would not exist on another machine
        return self

    def __exit__(self, kind, value, trace):
        self.stop()

    def start(self, agent_id, token_file=None, state_dir=None):
        """Starts the clone's agent. By default it uses the original's token and the copied state
        directory."""
        self.state_dir = pathlib.Path(state_dir or self.dir)
        servers = ",".join(n["grpc"] for n in self.cluster.config()["nodes"])
        flags = [f for s in QUICK_AGENTS for f in ("--" + s.split("=")[0], s.split("=")[1])]
        with open(self.dir / "clone.log", "a") as log:
            self.link = subprocess.Popen(
                [BIN / "nodelink-agent", self.cluster.agent_tls_flag, "--agent-id", agent_id]
                + [*flags, "--token-file", token_file or self.agent["token_file"]]
                + ["--servers", servers, "--state-dir", self.state_dir],
                stderr=log,
            )

    def log(self):
        return (self.dir / "clone.log").read_text()

    def stop(self):
        """Stops the link process, and waits for it to stop the supervisor."""
        if self.link is not None:
            self.link.terminate()
            self.link.wait(30)
            self.link = None
            pid_file = self.state_dir / "supervisor.pid"
            wait_for("the clone's supervisor has ended", lambda: not pid_file.exists())
