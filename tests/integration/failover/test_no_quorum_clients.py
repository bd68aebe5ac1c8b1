"""`drill` and an interrupted `run` while the cluster has no quorum."""

import json
import re
import signal

from harness import SLOW, Cluster, wait_for
from run_helpers import read_until

UNCHECKED = r"so ([1-9]\d*) of \1 acknowledged tasks were not checked"


def test_drills_end_and_a_cancel_is_repeated(tmp_path):
    started = tmp_path / "started"
    with Cluster(agents=1) as cluster:
        def drill(watch, within, *more):
            return cluster.spawn("drill", "--watch", watch, "--within", within, "--every", "500ms",
                                 *more, bufsize=0)

        def every_drill_has_tasks():
            ids = [t["id"].split("-") for t in cluster.json("task", "list", "--limit", 0)]
            return len({i[1] for i in ids if i[0] == "drill" and int(i[2]) >= 2}) == 2

        run = cluster.spawn("run", "a1", "--patience", "10m", "--",
                            f"touch {started}; sleep 600", bufsize=0)
        once, twice = drill("1h", "1h", "-o", "json"), drill("1h", "1h")
        clients = [run, once, twice]
        try:
            wait_for("the command", started.exists)
            wait_for("the drills", every_drill_has_tasks, every=0.5)
            timed = drill("3s", "1s")
            clients.append(timed)
            read_until(timed, "sending tasks")
            cluster.kill("n2")
            cluster.kill("n3")
            for client in (run, once, twice):
                client.send_signal(signal.SIGTERM)

            read_until(twice, "checking the tasks")
            twice.send_signal(signal.SIGTERM)
            out, err = twice.communicate(timeout=60 * SLOW)
            assert twice.returncode == 1 and b"FAILED" in out, err
            assert re.search(UNCHECKED, err.decode()), err

            (result,) = json.loads(once.communicate(timeout=60 * SLOW)[0])
            assert once.returncode == 1 and not result["passed"] and result["lost"] == 0, result
            assert re.match("the cluster did not answer .*" + UNCHECKED, result["example"]), result

            # On a stalled machine, this drill may have finished before the nodes were killed.
            out, err = timed.communicate(timeout=60 * SLOW)
            assert b"VERDICT" in out, err

            said = read_until(run, "is not cancelled yet; trying again")
            cluster.start("n2")
            said += run.communicate(timeout=60 * SLOW)[1].decode()
            assert run.returncode == 128 + signal.SIGTERM, said
            assert said.count("not cancelled yet") == 1 and "may have been applied" not in said
        finally:
            for client in clients:
                client.kill()
