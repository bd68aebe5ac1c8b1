"""What shells, pipes, full disks and Ctrl-C do to the command line: it says so, and its exit code
does not lie."""

import fcntl
import json
import os
import signal
import socket
import stat
import struct
import subprocess
import termios
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from harness import BIN, SLOW, Cluster, new_id, wait_for, with_enough_time
from ports import free_port
from proxy import Proxy


@pytest.fixture(scope="module")
def small():
    with Cluster(nodes=1, agents=2) as c:
        yield c


def shell(cluster, line, timeout=30):
    """Runs a line as a person types it."""
    return subprocess.run(
        ["bash", "-c", line],
        env=dict(cluster.env, PATH=f"{BIN}:{os.environ['PATH']}"),
        capture_output=True,
        text=True,
        timeout=timeout * SLOW,
    )


@pytest.mark.parametrize(
    "args,code",
    [
        ("logs {task}", 141),
        ("logs -f {task}", 141),
        ("logs {task} -o json", 141),
        ("run a1 -- seq 1000", 141),
        ("run --all -- seq 1000", 141),
        ("run --all --no-prefix -- seq 1000", 141),
        ("task list", 1),
        ("task list -o json", 1),
    ],
)
def test_a_full_disk_is_no_success(small, args, code):
    task = small.submit("a1", "seq 1000")
    small.wait_task(task)
    r = shell(small, f"nodelink {args.format(task=task)} >/dev/full")
    assert r.returncode == code and "No space left on device" in r.stderr, r


@pytest.mark.parametrize("flags", ["", "-o json"])
def test_logs_end_when_nobody_reads(small, flags):
    task = small.submit("a1", "while sleep 0.1; do echo x; done")
    r = shell(small, f"nodelink logs -f {task} {flags} | head -n 1; exit ${{PIPESTATUS[0]}}")
    assert r.returncode == 141 and "x" in r.stdout and r.stderr == "", r
    assert small.task(task)["state"] == "running"
    small.nl("task", "cancel", task)


def catches(pid, number):
    with open(f"/proc/{pid}/status") as f:
        mask = next(int(line.split()[1], 16) for line in f if line.startswith("SigCgt"))
    return mask >> (number - 1) & 1


def test_detached_but_interrupted_does_not_run(small):
    """Ctrl-C before the cluster has answered: said to be cancelled, so it is."""
    assert small.local("pause", "n1").returncode == 0
    run = small.spawn("run", "a1", "--detach", "--", "sleep 60")
    try:
        wait_for("Ctrl-C would be heard", lambda: catches(run.pid, signal.SIGINT), every=0.001)
        run.send_signal(signal.SIGINT)
        assert b"cancelling" in run.stderr.readline()
    finally:
        small.local("resume", "n1")
    run.communicate(timeout=30 * SLOW)
    assert run.returncode == 130
    running = ["--state", "pending", "--state", "dispatched", "--state", "running"]
    # That of the test before may still be on its way out.
    assert [t for t in small.json("task", "list", *running) if t["cmd"] == "sleep 60"] == []


@pytest.mark.parametrize("stderr", ["apart", "too"])
@pytest.mark.parametrize("agents", ["a1", "--all"])
def test_interrupted_while_its_reader_waits(small, agents, stderr):
    """As `less` does when its page is full: the command is cancelled all the same."""
    sizes = []

    def is_stuck():
        size = struct.unpack("i", fcntl.ioctl(run.stdout, termios.FIONREAD, b"\0" * 4))[0]
        sizes.append(size)
        return size > 0 and sizes[-5:] == [size] * 5

    running = ["--state", "dispatched", "--state", "running"]
    run = subprocess.Popen(
        [BIN / "nodelink", "run", agents, "--", "yes | head -c 500000; sleep 60"],
        env=small.env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT if stderr == "too" else subprocess.PIPE,
    )
    wait_for("nobody reads, so it can't write", is_stuck)
    run.send_signal(signal.SIGINT)
    wait_for("cancelled", lambda: small.json("task", "list", *running) == [])
    run.communicate(timeout=30 * SLOW)
    assert run.returncode == (130 if agents == "a1" else 1)


def test_every_attempt_on_every_agent(small):
    """All output of all attempts, also when the task had ended before it was looked at."""
    args = ["run", "--all", "--idempotency-key", new_id(), "--attempts", 2, "--retry-delay", "0s"]
    for _ in range(2):
        r = small.nl(*args, "--", "printf at$NODELINK_ATTEMPT; exit 1")
        lines = ["a1 | at1", "a1 | at2", "a2 | at1", "a2 | at2"]
        assert r.returncode == 1 and sorted(r.stdout.splitlines()) == lines, r


def test_detached_on_all_is_no_success_yet(small):
    args = ["run", "--all", "--detach", "--", "sleep 1; exit 1"]
    table = small.nl(*args).stderr
    assert "2 of 2 submitted" in table and " 0 " not in table
    assert json.loads(small.nl("-o", "json", *args).stdout)["outcome"] == "submitted"


def test_token_goes_into_files_only(small, tmp_path):
    """What is no file is not replaced by one, and no token is made that can't be kept."""
    link = tmp_path / "link"
    link.symlink_to("/dev/null")
    for path, word in ((link, "not a regular file"), (tmp_path / "none" / "token", "not found")):
        r = small.nl("agent", "token", "create", "fresh", "--out", path)
        assert r.returncode != 0 and word in r.stderr, r
    assert link.is_symlink()
    assert small.nl("agent", "show", "fresh").returncode == 1  # nothing was made
    kept = tmp_path / "token"
    assert small.nl("agent", "token", "create", "fresh", "--out", kept).returncode == 0
    assert kept.read_text().startswith("nla_") and stat.S_IMODE(kept.stat().st_mode) == 0o600


def test_finish_by_is_named(small):
    r = small.nl("run", "a1", "--finish-by", f"{SLOW}s", "--", "sleep 60")
    assert r.returncode == 124 and "time to finish" in r.stderr and "0ms" not in r.stderr, r


def test_a_part_of_a_script_is_not_run(small):
    """A command that ends somewhere in the middle may do anything."""
    r = small.nl("run", "a1", "--", "-", input="echo one\n\0echo two\n")
    assert r.returncode == 2 and r.stdout == "" and "NUL" in r.stderr, r
    r = shell(small, "nodelink run a1 -- - </")
    assert r.returncode == 2 and "Is a directory" in r.stderr, r


def test_a_long_name_is_passed_over(small):
    """Too long for DNS, so that nobody is asked for it."""
    addresses = f"{'a' * 130}:7000,{small.addr('n1')}"
    r = small.nl("run", "a1", "--", "echo there", env={"NODELINK_ADDR": addresses})
    assert (r.returncode, r.stdout) == (0, "there\n"), r


@pytest.mark.parametrize("slow", [1, 2])
def test_a_slow_handshake_is_not_final(small, slow):
    with Proxy(small.addr("n1")) as proxy:
        proxy.limit["down"] = 0
        p = small.spawn("agent", "list", "--addr", proxy.address, "--timeout", "1h")
        wait_for("another attempt", lambda: len(proxy.sockets) > 2 * slow or p.poll() is not None)
        proxy.limit.clear()
        out, err = p.communicate(timeout=30 * SLOW)
    assert p.returncode == 0 and b"a1" in out, err


@pytest.mark.parametrize("command", ["agent list", "run a1 -- echo a1"])
def test_a_node_that_starts_slowly_is_waited_for(small, command):
    """A restarting node first refuses connections. It then accepts them, but completes no
    handshake until it has read its data."""
    with Proxy(small.addr("n1")) as proxy, socket.create_server(("127.0.0.1", 0)) as down:
        down.settimeout(30 * SLOW)
        node, proxy.target = proxy.target, down.getsockname()
        words = command.split()
        p = small.spawn(*words[:2], "--addr", proxy.address, *words[2:])
        with down.accept()[0]:
            proxy.target = node
            proxy.limit["down"] = 0
        wait_for("two slow attempts", lambda: len(proxy.sockets) > 6 or p.poll() is not None)
        proxy.limit.clear()
        out, err = p.communicate(timeout=30 * SLOW)
    assert p.returncode == 0 and b"a1" in out, err


def test_a_deadline_during_a_reconnect_reports_the_failure_to_connect(small):
    """The client stands still between two tries, so its last try has no time left. The timeout
    and the connection error then race, which is why the test uses many clients."""
    timeout = 2 * SLOW

    def delayed_client(_):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(30 * SLOW)
            address = f"127.0.0.1:{listener.getsockname()[1]}"
            p = small.spawn("whoami", "--addr", address, "--timeout", f"{timeout}s")
            listener.accept()[0].close()
            listener.accept()[0].close()
        time.sleep(0.1)  # aims at the client's pause; any other moment must give the same result
        p.send_signal(signal.SIGSTOP)
        time.sleep(timeout)
        p.send_signal(signal.SIGCONT)
        _, err = p.communicate(timeout=60 * SLOW)
        assert p.returncode == 3 and f"can't connect to {address}" in err.decode(), err

    with ThreadPoolExecutor(12) as pool:
        list(pool.map(delayed_client, range(24)))


class StoppingNode(grpc.GenericRpcHandler):
    """Cancels every call, as gRPC does while its server shuts down."""

    def __init__(self, on_call):
        self.calls, self.on_call = 0, on_call

    def service(self, _):
        self.calls += 1
        self.on_call()
        return grpc.stream_stream_rpc_method_handler(
            lambda _, call: call.abort(grpc.StatusCode.CANCELLED, "CANCELLED"))


@pytest.mark.parametrize("args", [("agent", "list"), ("run", "a1", "--", "echo a1")])
def test_a_call_that_a_stopping_node_cancels_goes_to_the_next_node(small, args):
    # The second address is blocked at first, so the client stays with the first one if that stalls.
    second = Proxy(small.addr("n1"))
    second.limit["up"] = 0
    stopping = StoppingNode(second.limit.clear)
    server = grpc.server(ThreadPoolExecutor(2), [stopping])
    address = small.listen(server)
    server.start()
    try:
        with second:
            r = small.nl(*args, env={"NODELINK_ADDR": f"{address},{second.address}"})
    finally:
        server.stop(0).wait()
    assert r.returncode == 0 and "a1" in r.stdout and stopping.calls > 0, r


def test_status_does_not_need_the_advertised_address():
    """As for a client that uses IP addresses during a DNS outage."""
    with Cluster(nodes=1, agents=0) as c:
        c.kill("n1")
        conf = c.dir / "n1/nodelinkd.conf"
        closed = f"127.0.0.1:{free_port()}"
        conf.write_text(conf.read_text().replace(f"/{c.addr('n1')}", f"/{closed}"))
        c.start("n1")
        c.wait_healthy(10)
        assert c.status()["nodes"][0]["address"] == closed


def test_a_wrong_token_is_no_silence(small):
    r = small.nl("cluster", "verify", env={"NODELINK_TOKEN": "wrong"})
    assert r.returncode == 3 and "wrong token" in r.stderr and "no answer" not in r.stderr, r
    # As a file with Windows' ends of lines gives it.
    r = small.nl("task", "list", env={"NODELINK_TOKEN": small.env["NODELINK_TOKEN"] + "\r"})
    assert r.returncode == 2 and "NODELINK_TOKEN" in r.stderr, r


def test_closed_standard_input_is_empty(small):
    assert shell(small, "nodelink run a1 -i -- wc -c <&-").stdout == "0\n"


@pytest.mark.parametrize("closed", [">&-", "<&- >&- 2>&-"])
def test_closed_descriptors(small, closed):
    """Some schedulers start programs without them: our own files must not get their numbers."""
    task = new_id()
    r = shell(small, f"nodelink run a1 --task-id {task} -- 'echo out; exit 7' {closed}")
    assert r.returncode == 7 and small.task(task)["exit_code"] == 7, r


def test_an_agent_out_of_service_is_no_part_of_all():
    """Its record stays for its tasks; a command on all agents must be able to succeed again."""
    with Cluster(nodes=1, agents=2) as c:
        assert c.nl("run", "--all", "--", "true").returncode == 0
        assert c.nl("agent", "token", "revoke", "a2").returncode == 0
        r = c.nl("run", "--all", "--", "echo here")
        assert (r.returncode, r.stdout) == (0, "a1 | here\n"), r.stderr


def test_a_refusal_names_flags(small):
    """The API names its fields; what helps here is what to type."""
    assert small.nl("agent", "token", "create", "ghost").returncode == 0
    r = small.nl("run", "ghost", "--", "true")
    assert r.returncode == 126 and "a time to wait (--wait-for-agent)" in r.stderr, r
    r = small.nl("run", "ghost", "-o", "json", "--", "true")
    assert "a time to wait (--wait-for-agent)" in r.stdout, r
    assert "wait_for_agent_ms" not in r.stderr, r


def test_stale_needs_no_quorum():
    """P4: only who asks for it gets it, and it says so."""
    with Cluster(nodes=3, agents=1) as c:
        task = c.submit("a1", "echo", "here")
        c.wait_task(task)
        left = c.owner("a1")
        for name in ("n1", "n2", "n3"):
            if name != left:
                c.kill(name)
        asks = {
            ("task", "list"): task,
            ("task", "show", task): task,
            ("task", "logs", task): "here",
            ("agent", "list"): "a1",
            ("agent", "show", "a1"): "a1",
        }
        for ask, answer in asks.items():
            at = (*ask, "--addr", c.addr(left))
            if ask[1] != "logs":
                r = with_enough_time(lambda limit: c.nl(*at, "--timeout", limit),
                                     lambda r: r.returncode == 0 or "quorum" in r.stderr, seconds=2)
                assert r.returncode == 1 and "quorum" in r.stderr, r
            r = c.nl(*at, "--stale")
            assert r.returncode == 0 and answer in r.stdout and "stale" in r.stderr, r
            r = c.nl(*at, "--stale", "-o", "json")
            assert r.returncode == 0 and '"stale": true' in r.stdout and not r.stderr, r
        # What is tried for long says why at once.
        waiting = [c.spawn("backup", c.dir / "backup"), c.spawn("node", "lead", "n1")]
        r = c.nl("backup", c.dir / "backup", "--timeout", "4s", timeout=30)
        assert r.returncode == 1 and "has no quorum" in r.stderr, r
        assert not (c.dir / "backup").exists()
        for process in waiting:
            line = process.stderr.readline().decode()
            process.kill()
            process.communicate()
            assert line.startswith("nodelink: retrying for up to ") and "no quorum" in line, line
