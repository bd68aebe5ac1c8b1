"""scripts/stalls.py, which stalls the processes and the disk of a command."""

import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys

import pytest

from harness import ROOT, wait_for

SCRIPTS = ROOT / "scripts"
sys.path.append(str(SCRIPTS))
import stalls

TOOL = [sys.executable, "-B", str(SCRIPTS / "stalls.py")]
KINDS = ["processor", "disk"]
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


@pytest.fixture(scope="module")
def sandbox():
    with contextlib.ExitStack() as cleanup:
        yield stalls.Sandbox(cleanup)


def require(sandbox, kind):
    if kind not in sandbox.stalls:
        pytest.skip(f"{kind} stalls need root, control groups (v2) and loop devices")


def state(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return None


def wait_until_frozen(group):
    wait_for("a frozen group", lambda: "frozen 1" in (group / "cgroup.events").read_text())


def link_shell(folder):
    """Returns a PATH without mkfs."""
    (folder / "sh").symlink_to("/bin/sh")
    return folder


def start(sandbox, script):
    command = [*sandbox.prefix, "sh", "-ec", f"echo ready; read -r _; {script}"]
    process = subprocess.Popen(command, env={**os.environ, **sandbox.variables}, **PIPES)
    assert process.stdout.readline() == "ready\n"
    return process


@pytest.mark.parametrize("kind", KINDS)
def test_a_stall_delays_the_command_and_nothing_else(sandbox, kind, tmp_path):
    require(sandbox, kind)
    file = pathlib.Path(sandbox.variables.get("TMPDIR", tmp_path), kind)
    with start(sandbox, f"echo written >{file}") as process:
        with sandbox.stalls[kind]():
            if kind == "processor":
                wait_until_frozen(sandbox.group)
            print(file=process.stdin, flush=True)
            with pytest.raises(subprocess.TimeoutExpired):
                process.wait(0.3)
            assert not file.exists()
            (tmp_path / "outside").write_text("not stalled")
        assert process.wait() == 0
    assert file.read_text() == "written\n"


def test_a_processor_stall_does_not_resume_a_stopped_process(sandbox):
    require(sandbox, "processor")
    with start(sandbox, "true") as process:
        try:
            process.send_signal(signal.SIGSTOP)
            wait_for("a stopped process", lambda: state(process.pid) == "T")
            with sandbox.stall_processor():
                wait_until_frozen(sandbox.group)
            wait_for("a process that is still stopped", lambda: state(process.pid) == "T")
        finally:
            process.kill()


@pytest.mark.parametrize("script, code", [("true", 0), ("exit 7", 7), ("kill -KILL $$", 137)])
def test_the_exit_code_is_the_commands(sandbox, script, code):
    require(sandbox, "processor")
    result = subprocess.run([*TOOL, "--seed", "5", "--pause", "3600", "3600", "sh", "-c", script],
                            capture_output=True, text=True)
    assert result.returncode == code
    lines = result.stderr.splitlines()
    assert lines[0] == "stalls: seed 5"
    assert lines[-1] == "stalls: injected 0 processor stalls and 0 disk stalls with seed 5"


def test_the_command_runs_if_the_disk_cannot_be_created(sandbox, tmp_path):
    require(sandbox, "processor")
    result = subprocess.run([*TOOL, "sh", "-c", 'echo "$TMPDIR"'], capture_output=True, text=True,
                            env={"PATH": str(link_shell(tmp_path)), "TMPDIR": str(tmp_path)})
    assert (result.returncode, result.stdout) == (0, f"{tmp_path}\n")
    assert "stalls: cannot inject disk stalls: " in result.stderr


def test_a_run_that_could_not_stall_fails(tmp_path):
    result = subprocess.run([*TOOL, "--only", "disk", "/bin/true"], capture_output=True, text=True,
                            env={"PATH": str(link_shell(tmp_path))})
    assert result.returncode == 1 and "no stall can be injected" in result.stderr


def guard_of(tool):
    """Returns the guard's pid, mount point and control group."""
    for pid in pathlib.Path(f"/proc/{tool.pid}/task/{tool.pid}/children").read_text().split():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the child has exited
            words = pathlib.Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            if words[3:4] == ["guard"]:
                return pid, words[4], words[5]
    raise AssertionError("the tool has no guard")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_nothing_is_left_after_a_signal_during_a_stall(sandbox, kind, name, tmp_path):
    require(sandbox, kind)
    number = signal.Signals[name]
    options = ["--only", kind, "--pause", "0.2", "0.2", "--length", "3600", "3600"]
    script = 'while [ -d "$TMPDIR" ] && : >"$TMPDIR/file"; do sleep 0.1; done'
    with subprocess.Popen([*TOOL, *options, "sh", "-c", script], stderr=subprocess.PIPE, text=True,
                          env={**os.environ, "TMPDIR": str(tmp_path)}, process_group=0) as tool:
        try:
            line = next(line for line in tool.stderr if " stall of " in line)
            assert re.fullmatch(rf"stalls: \d\d:\d\d:\d\d\.\d+ {kind} stall of 3600.0 s\n", line)
            guard, disk, group = guard_of(tool)
        finally:
            os.killpg(tool.pid, number)
        rest = tool.stderr.read()  # ends when the command has exited
    if number == signal.SIGKILL:
        wait_for("the guard's exit", lambda: state(guard) in (None, "Z"))
    else:
        assert tool.returncode == 128 + number
        assert f" 1 {kind} stalls" in rest
    assert not os.path.exists(disk) and not os.path.exists(group)

    def loop_files():
        return subprocess.check_output(["losetup", "--list", "--output", "BACK-FILE"], text=True)

    if "disk" in sandbox.stalls:  # a frozen file system would keep its device
        wait_for("a free loop device", lambda: disk not in loop_files())
