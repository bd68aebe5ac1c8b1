"""Orphans that read standard input, and requests that are repeated while their orphan runs."""

import hashlib
import os
import signal
import subprocess

import pytest
from harness import SLOW, Cluster, Evidence, wait_for

SETS = ["unreachable-after=1s", "disconnect-grace=4s", "leave-orphans=true"]
UPLOAD = os.urandom(12 << 20)  # more than an agent buffers
BUFFERED = b"x" * 200_000  # more than a pipe holds, and less than an agent buffers


def start_client(c, *args, stdin=subprocess.PIPE):
    return subprocess.Popen([c.bin / "nodelink", *map(str, args)], env=c.env, stdin=stdin,
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def gated(c, key, rest):
    return Evidence(c.dir).command(key, f"until [ -e {c.dir}/{key}.go ]; do sleep .3; done; {rest}")


def keyed_request(c, key, hosts):
    return ["run", hosts, "--idempotency-key", key, "--", gated(c, key, "exit 3")]


@pytest.fixture(scope="module", name="c")
def cluster_with_orphans():
    """Starts the commands of all tests, and then loses their agent once."""
    with Cluster(nodes=1, agents=1, sets=SETS) as c:
        (c.dir / "upload").write_bytes(UPLOAD)
        with open(c.dir / "upload", "rb") as upload:
            command = gated(c, "stored", f"sha256sum >{c.dir}/stored.out")
            stored = start_client(c, "run", "a1", "--lock", "db", "-i", "--", command, stdin=upload)

        # The command reads up to its end of file before it waits.
        command = f"cat >{c.dir}/complete.out; " + gated(c, "complete", "true")
        complete = start_client(c, "run", "a1", "-i", "--task-id", "complete", "--", command)
        complete.stdin.write(BUFFERED)
        complete.stdin.close()
        command = Evidence(c.dir).command("cut", f"trap '' TERM; cat; touch {c.dir}/cut.eof")
        cut = start_client(c, "run", "a1", "-i", "--task-id", "cut", "--kill-grace", "1s", "--",
                           command)
        clients = [stored, complete, cut]
        for key, hosts in (("stop", "a1*"), ("await", "a1*"), ("single", "a1")):
            clients.append(start_client(c, *keyed_request(c, key, hosts), stdin=subprocess.DEVNULL))
        try:
            wait_for("all have started", lambda: len(Evidence(c.dir).starts()) == len(clients))
            c.kill("a1")
            for client in clients:
                assert client.wait(60 * SLOW) != 0
        finally:
            for client in clients:
                client.kill()
            cut.stdin.close()
        c.start("a1")
        wait_for("the agent is back", lambda: c.task("complete")["still_running"])
        yield c


def late_result_of(c, task):
    wait_for(f"the late result of {task}", lambda: c.task(task)["late_result"])
    return c.task(task)["late_result"]


def test_the_rest_of_an_upload_is_delivered(c):
    (c.dir / "stored.go").touch()
    run = next(r["id"] for r in c.json("run", "list") if "stored.out" in r["cmd"])
    assert late_result_of(c, f"{run}-1")["exit_code"] == 0
    assert (c.dir / "stored.out").read_text().split()[0] == hashlib.sha256(UPLOAD).hexdigest()
    assert c.nl("run", "a1", "--lock", "db", "--", "true").returncode == 0


def test_an_orphan_with_all_its_input_finishes(c):
    wait_for("the agent's answer", lambda: any(
        "an orphan needs no more input" in path.read_text(errors="replace")
        for path in c.log_files()))
    (c.dir / "complete.go").touch()
    assert late_result_of(c, "complete")["exit_code"] == 0
    assert (c.dir / "complete.out").read_bytes() == BUFFERED


def test_an_orphan_with_incomplete_input_is_stopped(c):
    """P22: the command does not see an end of file, even if it ignores SIGTERM."""
    reason = "its standard input was incomplete when its agent was lost"
    assert reason in late_result_of(c, "cut")["reason"]
    assert f"cancelled: {reason}" in c.nl("task", "show", "cut").stdout
    assert not (c.dir / "cut.eof").exists()


def repeat_request(c, key, hosts, act):
    """Calls `act` when the client reports the running orphan. Returns the exit code and stderr."""
    path = c.dir / f"{key}.err"
    with open(path, "wb") as stderr:
        client = subprocess.Popen([c.bin / "nodelink", *keyed_request(c, key, hosts)], env=c.env,
                                  stdin=subprocess.DEVNULL, stderr=stderr)
    try:
        wait_for("the notice", lambda: "the command is still running" in path.read_text())
        act(client)
        return client.wait(60 * SLOW), path.read_text()
    finally:
        client.kill()


@pytest.mark.parametrize("key, hosts, expected", [("stop", "a1*", 1), ("single", "a1", 127)])
def test_interrupting_a_repeated_request_stops_its_orphan(c, key, hosts, expected):
    code, stderr = repeat_request(c, key, hosts, lambda client: client.send_signal(signal.SIGTERM))
    assert code == expected and "late result: cancelled: interrupted by the user" in stderr, stderr
    assert Evidence(c.dir).starts()[key] == 1


def test_a_repeated_request_reports_the_late_result(c):
    late = "recorded as failed because its agent was lost; late result: failed, exit code 3"
    code, stderr = repeat_request(c, "await", "a1*", lambda _: (c.dir / "await.go").touch())
    assert code == 1 and late in stderr, stderr
    again = c.nl(*keyed_request(c, "await", "a1*"))
    assert again.returncode == 1 and late in again.stderr, again.stderr
    assert Evidence(c.dir).starts()["await"] == 1
