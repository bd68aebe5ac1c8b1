"""The agent and client work on Linux 4.18. A seccomp filter makes all newer system calls fail.
Another filter shows that the node works without the kernel's asynchronous I/O."""

import ctypes
import errno
import os
import pathlib
import signal
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from disk_faults import Inject
from harness import BIN, SLOW, Cluster, alive, open_files, wait_for

# The calls that were added after Linux 4.18 have the same numbers on x86-64 and arm64.
FIRST_NEW_CALL = 424
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
IO_SETUP = {"x86_64": 206, "aarch64": 0}
LOAD, JUMP_IF_EQUAL, JUMP_IF_AT_LEAST, RETURN = 0x20, 0x15, 0x35, 0x06
FAIL, ALLOW = 0x00050000, 0x7FFF0000


def forbid(comparison, call):
    """Installs the seccomp filter for this thread and the processes that it starts."""
    steps = [(LOAD, 0, 0, 0), (comparison, 0, 1, call),
             (RETURN, 0, 0, FAIL | errno.ENOSYS), (RETURN, 0, 0, ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    libc = ctypes.CDLL(None)
    assert libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    assert libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0) == 0


def forbid_new_calls():
    forbid(JUMP_IF_AT_LEAST, FIRST_NEW_CALL)
    with pytest.raises(OSError, match="not implemented"):
        os.pidfd_open(os.getpid())


class OldKernelCluster(Cluster):
    """Every program of this cluster runs under the filter."""

    def __init__(self, install_filter=forbid_new_calls, **options):
        super().__init__(**options)
        self.thread = ThreadPoolExecutor(1, initializer=install_filter)

    def nl(self, *args, **options):
        return self.thread.submit(super().nl, *args, **options).result()

    def popen(self, *args, **options):
        return self.thread.submit(subprocess.Popen, list(map(str, args)), **options).result()


@pytest.fixture(scope="module")
def cluster():
    with OldKernelCluster(nodes=1, agents=1) as c:
        yield c


def test_cancel_reaches_a_process_in_another_session(cluster, tmp_path):
    file = tmp_path / "pid"
    task = cluster.submit("a1", f"setsid sh -c 'echo $$ >{file}; exec sleep 600' & wait")
    pid = int(wait_for("the process", lambda: file.exists() and file.read_text()))
    assert "Seccomp:\t2" in pathlib.Path(f"/proc/{pid}/status").read_text()
    assert cluster.nl("task", "cancel", task).returncode == 0
    assert cluster.wait_task(task)["state"] == "cancelled"
    wait_for("the process ends", lambda: not alive(pid))


def test_copy_of_a_directory(cluster, tmp_path):
    (tmp_path / "from/a/b").mkdir(parents=True)
    (tmp_path / "from/a/b/file").write_text("content")
    (tmp_path / "there/real").mkdir(parents=True)
    (tmp_path / "there/a").symlink_to("real")
    for source, target in [(f"{tmp_path}/from/.", f"a1:{tmp_path}/there"),
                           (f"a1:{tmp_path}/there", f"{tmp_path}/back")]:
        r = cluster.nl("cp", source, target)
        assert r.returncode == 0, r.stderr
    assert (tmp_path / "back/real/b/file").read_text() == "content"


def test_a_node_without_kernel_aio_syncs_its_log():
    def forbid_aio():
        forbid(JUMP_IF_EQUAL, IO_SETUP[os.uname().machine])

    with OldKernelCluster(forbid_aio, nodes=1, agents=0) as c:
        assert c.nl("job", "set", "kept", "--", "true").returncode == 0
        c.kill("n1")
        c.start("n1")
        c.wait_healthy()
        assert c.nl("job", "show", "kept").returncode == 0
        pid = c.node("n1")["pid"]
        assert "[aio]" not in pathlib.Path(f"/proc/{pid}/maps").read_text()
        segments = [path for path in open_files(pid).values() if "/raft/open-" in path]
        assert segments
        with Inject(pid, "fdatasync:error=EIO", paths=segments):
            assert c.nl("job", "set", "unsynced", "--timeout", "3s", "--", "true").returncode != 0


@pytest.mark.parametrize("heir", ["link", "supervisor"])
def test_inherited_descriptors_are_not_passed_on(cluster, tmp_path, heir):
    """File descriptors that the agent inherits must not leak from the link process to the
    supervisor, or from the supervisor to a task."""
    token, state, leak = tmp_path / "token", tmp_path / "state", tmp_path / "leak"
    assert cluster.nl("agent", "token", "create", heir, "--out", token).returncode == 0
    state.mkdir(0o700)
    common = [f"--agent-id={heir}", f"--state-dir={state}"]
    # Open more descriptors than one read of /proc/self/fd returns.
    fds = [os.open(leak, os.O_CREAT | os.O_RDONLY) for _ in range(200)]
    if heir == "supervisor":
        supervisor = cluster.popen(BIN / "nodelink-agent", "supervisor", *common, pass_fds=fds)
        wait_for("the supervisor", (state / "supervisor.pid").exists)
    link = cluster.popen(BIN / "nodelink-agent", *common, f"--token-file={token}",
                         cluster.agent_tls_flag, f"--servers={cluster.addr('n1')}", pass_fds=fds)
    try:
        r = cluster.nl("run", heir, "--wait-for-agent", "1m", "--", "ls", "-l", "/proc/self/fd/")
        assert r.returncode == 0 and "pipe:" in r.stdout, r.stderr
        assert str(leak) not in r.stdout
        files = open_files(int((state / "supervisor.pid").read_text()))
        assert files
        held = list(files.values()).count(str(leak))
        assert held == (len(fds) if heir == "supervisor" else 0)
    finally:
        link.send_signal(signal.SIGQUIT)
        link.wait(30 * SLOW)
        if heir == "supervisor":
            supervisor.terminate()
            supervisor.wait(30 * SLOW)
        for fd in fds:
            os.close(fd)
