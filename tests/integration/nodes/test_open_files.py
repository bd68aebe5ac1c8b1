"""A node whose limit on open files is too low for its connection settings."""

import re
import subprocess

from harness import BIN, Cluster, wait_for
from http_client import Api

OPEN_FILES = 400
# The node reserves 100 of the 400 descriptors for files and 100 for HTTP. Of the other 200, it
# reserves 25 for clients, which leaves 175 for agents.
AGENTS_MAX = 175


def test_too_many_agents_leave_room_for_files_and_clients():
    with Cluster(nodes=1, agents=0) as c:
        c.kill("n1")
        subprocess.run(["prlimit", f"--nofile={OPEN_FILES}", BIN / "nodelink", "local", "start",
                        "n1", "--dir", c.dir], env=c.env, check=True)
        c.wait_healthy()
        fleet = c.spawn("bench", "agents", "--agents", 2 * OPEN_FILES, "--rate", 100,
                        "--hold", "1h")
        try:
            def refusals():
                text = Api(c, "n1").get("/metrics").body.decode()
                return int(re.search(r'reason="agents_max"\} (\d+)', text)[1])

            wait_for("agents are refused", lambda: refusals() >= OPEN_FILES - AGENTS_MAX)
            wait_for("a client's change", lambda: c.nl("group", "set", "g", "x*").returncode == 0)
        finally:
            fleet.kill()
            fleet.communicate()
        wait_for("its audit entry", lambda: "SetGroup g" in c.nl("audit").stdout)
        log = (c.dir / "n1/nodelinkd.log").read_text()
        assert f"open_files={OPEN_FILES} agents={AGENTS_MAX} " in log
        assert "Too many open files" not in log
