"""Tests the shell that runs a command: what other processes see of it, --shell and --login."""

import contextlib
import json
import os
import pathlib
import pwd
import shutil
import signal
import tempfile

import pytest

from harness import BIN, DISTANT_CRON, Cluster, new_id, processes_with, stubs, wait_for
from http_client import Api
from private_users import PrivateCluster, wrapper
from terminal import Terminal

USER = "nlt"
LOGIN = ("--login", "--as", USER)
PROFILE = "export FROM_PROFILE=yes BOTH=profile\ngreet() { echo hello; }\n"
PADDING = "#" * 130_000 + "\n"  # makes the client upload a script
IS_BASH = '[ -n "$BASH_VERSION" ]'


@pytest.fixture(scope="module")
def home():
    path = pathlib.Path(tempfile.mkdtemp(prefix="nl-home-"))
    (path / ".profile").write_text(PROFILE)
    path.chmod(0o777)
    yield path
    shutil.rmtree(path)


@pytest.fixture(scope="module")
def c(home, tmp_path_factory):
    """Agents in a mount namespace that has its own accounts and PAM rules."""
    uid = max(p.pw_uid for p in pwd.getpwall() if p.pw_uid < 60000) + 1000
    shells = {USER: "/bin/bash", "nlservice": "/usr/sbin/nologin", "nlbarred": "/bin/sh",
              "nlfish": shutil.which("fish")}
    passwd = f"root:*:0:0::{home}:/bin/sh\n" + "".join(
        f"{name}:*:{uid + i}:1::{home}:{shell}\n" for i, (name, shell) in enumerate(shells.items()))
    directory = tmp_path_factory.mktemp("shells")
    program = wrapper(directory, passwd)
    files = {
        "environment": "FROM_PAM=yes\n",
        "profile": "PATH=/usr/bin:/bin:/from/profile\n",
        "limits": f"{USER} - nofile 777\n",
        "pam.d/su-l": "auth sufficient pam_rootok.so\n"
                      "account required pam_succeed_if.so quiet user != nlbarred\n"
                      "session required pam_env.so\n"
                      "session required pam_limits.so conf=/etc/limits\n"
                      "session required pam_umask.so umask=027 nousergroups\n"
                      f"session required pam_exec.so {home}/log-session\n"}
    (home / "log-session").write_text(f'#!/bin/sh\necho "$PAM_TYPE" >>{home}/sessions\n')
    (home / "log-session").chmod(0o755)
    (directory / "etc/pam.d").mkdir()
    for name, text in files.items():
        (directory / "etc" / name).write_text(text)
    with PrivateCluster(program, agents=2) as cluster:
        yield cluster


def run(c, *args, **kw):
    r = c.nl("run", "a1", *args, **kw)
    assert r.returncode == 0, r.stderr
    return r.stdout


def do(c, *args, **kw):
    r = c.nl(*args, **kw)
    assert r.returncode == 0, r.stderr
    return r.stdout


@contextlib.contextmanager
def mounted(c, *args):
    """Mounts something in the agent's namespace. The last argument is the mount point."""
    assert run(c, "--", "readlink", "/proc/self/ns/mnt").strip() != os.readlink("/proc/self/ns/mnt")
    run(c, "--", "mount", *args)
    try:
        yield
    finally:
        run(c, "--", "umount", "--lazy", args[-1])


def system_shell(c, directory, program):
    (directory / "sh").symlink_to(shutil.which(program))
    binaries = os.path.realpath("/bin")
    return mounted(c, "-t", "overlay", "-o", f"lowerdir={directory}:{binaries}", "bin", binaries)


def without_bash(c):
    return mounted(c, "--bind", "/dev/null", shutil.which("bash"))


def absent():
    """Returns a command line that succeeds only if no process has it among its arguments."""
    return f"pgrep -f {new_id('absent')}; [ $? = 1 ]"


@pytest.mark.parametrize("flags", [(), ("--shell", "bash"), ("--as", USER), LOGIN,
                                   (*LOGIN, "--shell", "sh")])
def test_no_shell_shows_its_command(c, flags):
    # Standard input and a saved job keep the text out of the client's own arguments.
    for first, args in (("", ()), ("", ("x",)), ("#!/bin/sh\n", ("x",)), ("#!/bin/bash\n", ("x",))):
        if not first or "--shell" not in flags:
            assert run(c, *flags, "--", "-", *args, input=first + absent()) == ""
    job = new_id("job")
    do(c, "job", "set", job, "--on", "a1", *flags, "--verify", absent(), "--", absent())
    do(c, "job", "run", job)


@pytest.mark.parametrize("program", ["dash", "bash", "busybox"])
def test_what_a_command_line_observes(c, tmp_path, program):
    shell = "/bin/bash" if program == "bash" else "/bin/sh"
    with (system_shell(c, tmp_path, program),
          contextlib.nullcontext() if program == "bash" else without_bash(c)):
        line = "echo $0 $#; cat; set | grep -c '^_nl'; ls /proc/$$/fd; exit 7"
        r = c.nl("run", "a1", "-i", "--", line, input="input\n")
        assert (r.returncode, r.stdout.split()) == (7, f"{shell} 0 input 0 0 1 2".split())
        assert run(c, "--", "-", "a b", input='echo "$0:$1"') == "script:a b\n"
        assert c.nl("run", "a1", "--", "-", input=f"pgrep -f {new_id('absent')}").returncode == 1
        assert run(c, "--", "-", input=f"! pgrep -f {new_id('absent')}") == ""
        assert c.nl("run", "a1", "--", "if then").returncode == 2
        if program != "dash":  # these shells replace themselves with a single program
            task = c.submit("a1", "perl -e 'kill 9, $$'")
            assert c.wait_task(task)["signal"] == signal.SIGKILL


@pytest.mark.parametrize("flags", [(), LOGIN, ("--shell", "python3")])
def test_the_longest_command_line(c, flags):
    start = "print('é')" if "python3" in flags else "echo 'é'"
    line = f"{start} #".encode().ljust(128 * 1024 - 1, b"'").decode()
    assert run(c, *flags, "--", line) == "é\n"


def test_a_check_in_bash_syntax_can_fail(c, tmp_path):
    def rollout(check, *flags, timeout="1s"):
        return c.nl("run", "--all", *flags, "--verify", check, "--verify-timeout", timeout, "--",
                    "true")

    def between(check):
        return c.nl("run", "--all", "--batch", "1", "--check", check, "--", "true")

    with system_shell(c, tmp_path, "dash"):
        assert rollout("false &>/dev/null").returncode != 0
        assert "[bash-syntax]" in rollout("false &>/dev/null", "--shell", "sh").stderr
        assert rollout("false &>/dev/null", "--shell", "sh", "--no-warn", "bash-syntax",
                       timeout="1h").returncode == 0
        assert between("false &>/dev/null").returncode != 0
        assert between("true &>/dev/null").returncode == 0
        with without_bash(c):
            assert between("true &>/dev/null").returncode != 0
        assert "this host has no bash" in json.dumps(c.json("task", "list"))


@pytest.mark.parametrize("flags", [(), ("--as", USER), LOGIN, ("--login",)])
def test_a_guard_is_not_skipped(c, flags):
    """The login shell of root is /bin/sh here."""
    guard = "if [[ -e / ]]; then exit 3; fi"
    for line, code in ((guard, 3), ("#!/bin/bash -e\nfalse", 1), ("\n#!/bin/sh -e\nfalse", 1),
                       ("#!/usr/bin/env perl\nexit 2 * 2;\n__END__", 4)):
        r = c.nl("run", "a1", *flags, "--", f"{line}\necho ran")
        assert (r.returncode, r.stdout) == (code, "") and "warning" not in r.stderr, r.stderr
    assert c.nl("run", "a1", *flags, "--", "-", "x", input=guard).returncode == 3


def test_bash_is_the_default_everywhere(c):
    run(c, "--", "-", input=PADDING + IS_BASH)
    run(c, "--", f"#!/bin/sh\n! {IS_BASH}")
    assert run(c, "-i", "--", "#!/bin/bash -e\ncat", input="input") == "input"
    hooks = [word for flag in ("--before", "--after", "--verify") for word in (flag, IS_BASH)]
    do(c, "job", "set", "in-bash", "--on", "a1", "--hooks-on", "a2", *hooks, "--secret", "s=-",
       "--", f"#!/bin/bash -e\n{IS_BASH}; test -s $NODELINK_SECRETS/s", input="value")
    do(c, "job", "run", "in-bash")


@pytest.mark.parametrize("program", ["dash", "busybox"])
def test_a_host_without_bash_runs_only_what_it_understands(c, tmp_path, program):
    with system_shell(c, tmp_path, program), without_bash(c):
        r = c.nl("run", "a1", "--", "((1)) && exit; echo ran")
        assert (r.returncode, r.stdout) == (125, "") and "this host has no bash" in r.stderr
        assert (c.nl("run", "a1", "--", "[[ -e / ]]").returncode == 0) == (program == "busybox")


def test_the_agent_reports_its_shell(c):
    name = os.path.basename(os.path.realpath("/bin/sh"))
    assert c.json("agent", "show", "a1")["facts"]["sh"] == name
    assert ["sh", name] in [line.split() for line in do(c, "agent", "show", "a1").splitlines()]


def test_shell_interprets_lines_and_scripts(c):
    assert run(c, "--shell", "bash", "--", "echo {a,b}") == "a b\n"
    assert run(c, "--shell", "perl", "--", "print 6 * 7") == "42"
    assert run(c, "--shell", "perl", "--", "-", "a b", input="print $ARGV[0]") == "a b"
    for args in ((), ("x",)):
        script = f'{PADDING}print "perl @ARGV"'
        assert run(c, "--shell", "perl", "--", "-", *args, input=script).split() == ["perl", *args]
        script = f'#!/bin/sh\n{PADDING}echo sh "$@"'
        assert run(c, "--shell", "perl", "--", "-", *args, input=script).split() == ["sh", *args]
    assert "nosuch" in c.nl("run", "a1", "--shell", "nosuch", "--", "true").stderr


def test_an_unused_or_malformed_shell_is_refused(c):
    for args, script in ((("--", "echo", "a"), None), (("--", "-"), "#!/bin/sh\ntrue"),
                         (("--", "-"), "#!/bin/bash\ntrue")):
        r = c.nl("run", "a1", "--shell", "bash", *args, input=script)
        assert r.returncode != 0 and "shell applies only" in r.stderr
    assert "shell applies only" in c.nl("job", "set", "j", "--shell", "bash", "--", "a", "b").stderr
    assert "without arguments" in c.nl("run", "a1", "--shell", "bash -e", "--", "true").stderr


def test_checks_inherit_and_retries_keep_both(c, home):
    flag = home / new_id("flag")
    check = f'{IS_BASH} && [ "$FROM_PAM" = yes ]'
    r = c.nl("run", "--all", "--batch", "1", "--shell", "bash", "--login", "--check", check,
             "--secret", f"s={home}/.profile", "--verify", f"{check} && cat $NODELINK_SECRETS/s",
             "--", "test", "-e", flag)
    assert r.returncode != 0
    failed = c.json("run", "list")[0]["id"]
    flag.touch()
    do(c, "run", "--retry-failed", failed)
    do(c, "task", "rerun", f"{failed}-1")
    task = c.submit("a1", check, options=("--shell", "bash", "--login"))
    shown = c.wait_task(task)
    assert (shown["state"], shown["shell"], shown["login"]) == ("completed", "bash", True)
    do(c, "task", "rerun", task)


def test_definitions_and_http(c, tmp_path):
    check = f'{IS_BASH} && [ "$FROM_PAM" = yes ]'
    do(c, "job", "set", "edited", "--on", "a1", "--", check)
    assert c.nl("job", "run", "edited").returncode != 0
    do(c, "job", "edit", "edited", "--shell", "bash", "--login")
    do(c, "job", "run", "edited")
    do(c, "schedule", "add", "yearly", "a1", "--cron", DISTANT_CRON, "--shell", "bash", "--login",
       "--", check)
    exported = do(c, "export")
    assert "shell: bash" in exported.split("yearly")[1]
    (tmp_path / "all.yaml").write_text(exported)
    do(c, "schedule", "remove", "yearly")
    do(c, "apply", "-f", tmp_path / "all.yaml")
    assert do(c, "export") == exported
    body = {"agent": "a1", "cmd": check, "shell": "bash", "login": True}
    task = Api(c, "n1").ask("POST", "/v1/tasks", body).json()["id"]
    assert c.wait_task(task)["state"] == "completed"


def test_limited_users_and_repeated_keys(c):
    do(c, "role", "add", "exact", "--verb", "run", "--", "true")
    do(c, "user", "add", "limited", "--role", "exact")
    env = {"NODELINK_TOKEN": do(c, "token", "create", "--user", "limited").strip()}
    run(c, "--", "true", env=env)
    run(c, "--idempotency-key", "once", "--", "true")
    for flags in (("--shell", "bash"), ("--login",)):
        assert "allows nothing but" in c.nl("run", "a1", *flags, "--", "true", env=env).stderr
        assert c.nl("run", "a1", "--idempotency-key", "once", *flags, "--", "true").returncode != 0


def test_secrets_are_bound_to_both(c, home):
    task = c.submit("a1", "true", options=("--secret", f"s={home}/.profile"))
    assert c.wait_task(task)["state"] == "completed"
    control, messages = c.control("n1"), stubs()["control"]
    for change, opens in (({}, True), ({"shell": "bash"}, False), ({"login": True}, False)):
        spec = control.GetTask(messages.GetTaskRequest(task_id=task)).task.spec
        spec.MergeFrom(type(spec)(**change))
        copy = control.SubmitTask(messages.SubmitTaskRequest(spec=spec)).task_id
        assert (c.wait_task(copy)["state"] == "completed") == opens


def test_login_matches_su(c, home):
    probe = "id; pwd; umask; ulimit -Hn; greet; env | grep -v '^NODELINK_\\|^_=\\|^SHLVL=' | sort"
    (home / "sessions").write_text("")
    out = run(c, *LOGIN, "--", probe)
    assert (home / "sessions").read_text().split() == ["open_session", "close_session"]
    assert out == run(c, "--", "env", "-i", "su", "-", USER, "-c", probe)
    assert {str(home), "0027", "777", "hello", "FROM_PAM=yes", "FROM_PROFILE=yes"} <= set(
        out.splitlines())


@pytest.mark.parametrize("user", [USER, "nlservice"])
def test_login_keeps_the_settings_of_a_task(c, home, user):
    value = f"it's\n$HOME {new_id('value')}"
    (home / "secret").write_text("hidden\n")
    (home / "pattern").write_text(value.split()[-1])
    line = ('echo "$BOTH"; pwd; cat - "$NODELINK_SECRETS/s"; echo $NODELINK_AGENT_ID $FROM_PROFILE;'
            "ls /proc/$$/fd; env | grep -c ^_nl; for p in $$ $PPID $(pgrep -P $PPID); do "
            f"grep -f {home}/pattern /proc/$p/cmdline 2>/dev/null; done; exit 9")
    for command in ((line,), ("sh", "-c", line)):
        r = c.nl("run", "a1", "--login", "--as", user, "--env", f"BOTH={value}", "--cwd", "/usr",
                 "--secret", f"s={home}/secret", "-i", "--", *command, input="input\n")
        assert r.stdout == f"{value}\n/usr\ninput\nhidden\na1 yes\n0\n1\n2\n0\n", r.stderr
        assert r.returncode == 9


def test_a_service_account_gets_bash(c):
    run(c, "--login", "--as", "nlservice", "--", IS_BASH)


def test_login_with_a_shell_of_another_syntax(c):
    line = "echo (math 1 + 2) $FROM_PAM"
    assert run(c, "--login", "--as", "nlfish", "--", line) == "3 yes\n"
    value = "it's \\n é"
    out = run(c, "--login", "--as", "nlfish", "--env", f"A={value}", "--", "printenv", "A")
    assert out == value + "\n"


def test_login_reports_signals(c):
    for command in (("kill -USR1 $$",), ("perl -e 'kill 10, $$'",), ("sh", "-c", "kill -USR1 $$")):
        task = c.submit("a1", *command, options=LOGIN)
        assert c.wait_task(task)["signal"] == signal.SIGUSR1


def test_cancel_honors_the_grace_period_in_a_login(c, home):
    """P6. su itself would kill its command two seconds after the SIGTERM."""
    ready, done = home / new_id("ready"), home / new_id("done")
    line = f"trap 'sleep 2.5; touch {done}; exit' TERM; setsid sleep 600 & touch {ready}; wait"
    task = c.submit("a1", line, options=(*LOGIN, "--kill-grace", "1h"))
    wait_for("the command", ready.exists)
    do(c, "task", "cancel", task)
    assert c.wait_task(task)["state"] == "cancelled"
    assert done.exists()
    assert not processes_with(f"NODELINK_TASK_ID={task}")


def test_only_the_command_enters_the_cgroup(c, home):
    """A file stands in for cgroup.procs, which the supervisor passes as descriptor 4."""
    helper = f"{BIN}/nodelink-agent login {shutil.which('su')} {USER} /bin/sh /bin/sh sh"
    pid = run(c, "--", f"{helper} -c 'echo $$' 4>{home}/procs")
    assert pid == (home / "procs").read_text() + "\n"
    r = c.nl("run", "a1", "--", f"{helper} -c 'echo ran' 4>/dev/full")
    assert (r.returncode, r.stdout) == (126, "") and "resource limits" in r.stderr


def test_login_on_a_terminal(c):
    with Terminal(c, "ssh", "-o", "Login=yes", f"{USER}@a1") as terminal:
        terminal.wait_raw()
        assert terminal.ask("echo $FROM_PAM $FROM_PROFILE $TERM") == "yes yes xterm-256color"
        terminal.type("sh -c 'echo sl\"\"eeping >/dev/tty; exec sleep 600'\r")
        terminal.wait("sleeping\r\n")
        terminal.type("\x03")
        assert terminal.ask("echo $?") == "130"
        terminal.type("exit 3\r")
        assert terminal.end() == 3


def test_ssh_gets_the_session_but_not_the_profile(c):
    command = (f"{USER}@a1", "echo $FROM_PAM-$FROM_PROFILE; cat")
    assert do(c, "ssh", *command) == "-\n"
    assert do(c, "ssh", "-o", "Login=yes", *command, input="input") == "yes-\ninput"
    assert do(c, "ssh", *command, env={"NODELINK_SSH_LOGIN": "yes"}) == "yes-\n"
    assert do(c, "ssh", "-o", "Login=no", *command, env={"NODELINK_SSH_LOGIN": "yes"}) == "-\n"
    assert "yes or no" in c.nl("ssh", "-o", "Login=maybe", *command).stderr


@pytest.mark.parametrize("line", ["exec /bin/sh", "exit 0"])
def test_a_profile_that_ends_the_shell_fails_the_task(c, home, line):
    (home / ".profile").write_text(line)
    try:
        r = c.nl("run", "a1", *LOGIN, "--", "echo ran")
    finally:
        (home / ".profile").write_text(PROFILE)
    assert (r.returncode, r.stdout) == (126, "") and "the command did not start" in r.stderr


def test_login_failures_are_explained(c):
    def failure(*flags):
        r = c.nl("run", "a1", "--login", *flags, "--", "echo ran")
        assert r.returncode != 0 and r.stdout == ""
        return r.stderr

    assert "could not open a login session for user 'nlbarred'" in failure("--as", "nlbarred")
    assert "/no/such" in failure("--cwd", "/no/such")
    assert "cannot set the variable 'a.b'" in failure("--env", "a.b=c")
    with mounted(c, "--bind", "/dev/null", shutil.which("su")):
        assert run(c, *LOGIN, "--", "echo $FROM_PROFILE") == "yes\n"  # through runuser
        with mounted(c, "--bind", "/dev/null", shutil.which("runuser")):
            assert "this host has neither" in failure()


def test_a_requested_locale_is_not_overridden_by_the_host(monkeypatch):
    host = {"LANG": "POSIX", "LANGUAGE": "de", "LC_TIME": "C.UTF-8"}
    for name in [name for name in os.environ if name.startswith("LC_")]:
        monkeypatch.delenv(name)
    for name, value in host.items():
        monkeypatch.setenv(name, value)
    with Cluster(nodes=1, agents=1) as cluster:
        for entry, expected in [("OTHER=1", "POSIX,de,C.UTF-8"), ("LANG=C", "C,,"),
                                ("LC_ALL=C", "POSIX,,C.UTF-8"), ("LC_TIME=C", "POSIX,de,C")]:
            printed = do(cluster, "run", "a1", "-e", entry, "--", 'echo "$LANG,$LANGUAGE,$LC_TIME"')
            assert printed == expected + "\n"
