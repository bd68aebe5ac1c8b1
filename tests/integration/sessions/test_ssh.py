"""`nodelink ssh`, with the real rsync, git, scp, sftp and Ansible."""

import contextlib
import json
import os
import pty
import select
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from fake_agents import Job, JournalAgent, T
from harness import SLOW, alive, new_id, wait_for
from ssh_helpers import (
    assert_nothing_is_kept, cluster_at_home, no_fault, node_killed, run, start_cat, streams,
    succeeds)

SSH = "nodelink-ssh"


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def cluster(home):
    with cluster_at_home(home, nodes=3, agents=2, agent_sets=["label=zone=eu"]) as c:
        yield c


def test_the_command_line_reaches_a_shell_unchanged_and_stays_private(cluster, home):
    secret = new_id("secret")
    line = f"printf '%s|' 'a\\nb' \"two\nlines\" '\\c' {secret} \"$PWD\" \"$LC_X\" \"$OTHER\"; cat"
    env = {"LC_X": f"it's\n{secret}", "OTHER": "not sent"}
    out = succeeds(cluster, SSH, "-p22", "-oSendEnv LC_*", "a1", "-C", *line.split(" "), env=env,
                   input=b"\0input")
    assert out == f"a\\nb|two\nlines|\\c|{secret}|{home}|{env['LC_X']}||\0input".encode()
    assert cluster.json("task", "list") == []
    assert streams(cluster, "ssh")[0]["cmd"] == "(ssh) printf [private command line]"
    assert "(ssh) printf" in cluster.nl("audit").stdout
    assert succeeds(cluster, SSH, "a1", f"X={secret}", "printenv X") == f"{secret}\n".encode()
    assert succeeds(cluster, SSH, "a1", input=b"echo shell") == b"shell\n"
    assert succeeds(cluster, SSH, "-n", "ssh://a1:22", "cat", input=b"unread") == b""
    assert_nothing_is_kept(cluster, secret.encode())


def test_a_full_local_disk_is_reported(cluster) -> None:
    with open("/dev/full", "wb") as full:
        done = subprocess.run([cluster.bin / SSH, "-n", "a1", "echo lost"], env=cluster.env,
                              stdout=full, stderr=subprocess.PIPE, timeout=60 * SLOW)
    assert done.returncode == 255
    assert done.stderr.count(b"can't write the output: No space left on device") == 1


@pytest.mark.parametrize("arguments, code, said", [
    (["a1", "exit 126"], 126, ""),
    (["a1", "kill -9 $$"], 255, "signal 9"),
    (["nobody-here", "true"], 255, "nobody-here"),
    (["no-such-user@a1", "true"], 255, "no-such-user"),
    (["-L", "1:a:1", "a1"], 255, "nodelink forward"),
    (["-o", "RemoteForward=1 a:1", "a1"], 255, "RemoteForward"),
    (["-s", "a1", "netconf"], 255, "sftp"),
    (["-l"], 255, "needs a value"),
    (["--cluster", "x", "a1"], 255, "before 'ssh'"),
    (["-Jjump", "-oHostName=other", "-p2222", "a1", "true"], 0, "ignoring -J, -o HostName, -p;"),
    (["-tt", "a1", "true"], 0, "no terminal"),
    (["-qtt", "-oForwardAgent=yes", "a1", "true"], 0, ""),
    (["-ikey", "-oForwardAgent=no", "-oControlPersist=60s", "-oPort=22", "a1", "true"], 0, ""),
    (["-G", "-p", "1", "nobody-here"], 0, ""),
])
def test_only_its_own_failures_exit_with_255(cluster, arguments, code, said):
    done = run(cluster, "nodelink", "ssh", *arguments)
    assert done.returncode == code and said in done.stderr.decode(), done
    assert said or not done.stderr


class RefusingAgent(JournalAgent):
    """A fake agent that refuses a task's input first, and reports its refusal of the task only
    afterwards."""

    hello = {"input": True}
    result = None

    def on_shell_execute(self, request):
        self.jobs[request.task_id] = Job()

    def on_input_open(self, request):
        self.say(epoch=self.epoch, input_taken=T.InputTaken(
            sub=request.input_open.sub, end=T.InputTaken.REFUSED, message="no such task"))

    def on_input_data(self, request):
        pass

    on_input_close = on_input_data

    def on_task_cancel(self, request):
        self.jobs[request.task_id].result = self.result
        self.say_result(request.task_id)


def test_the_reason_for_a_refused_task_outranks_that_for_its_input(cluster):
    agent = RefusingAgent(cluster, "refuser").join("n1")
    try:
        for command in ([SSH, "refuser"], ["nodelink", "run", "-i", "refuser", "--"]):
            agent.result = T.TaskResult(kind=T.TaskResult.NOT_STARTED, reason="not allowed here")
            said = run(cluster, *command, "true").stderr
            assert b"not allowed here" in said and b"no such task" not in said, said
            agent.result = T.TaskResult(kind=T.TaskResult.CANCELLED)
            done = run(cluster, *command, "true")
            assert done.returncode != 0 and b"no such task" in done.stderr, done
    finally:
        agent.leave()
        assert cluster.nl("agent", "delete", "refuser", "--force").returncode == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="only an agent that is root can change the user")
def test_the_user_is_the_host_user(cluster):
    for how in (["nobody@a1"], ["-l", "nobody", "a1"], ["-o", 'User="nobody"', "a1"]):
        assert succeeds(cluster, SSH, *how, "id -un") == b"nobody\n"


def test_only_a_person_gets_a_terminal(cluster):
    assert run(cluster, SSH, "-tt", "a1", "test -t 1").returncode == 1
    master, slave = pty.openpty()
    with open(master, "rb"), open(slave, "rb"):
        done = subprocess.run([SSH, "-t", "a1", "test -t 1 && exit 7"], env=cluster.env,
                              stdin=slave, stdout=slave, timeout=60 * SLOW)
    assert done.returncode == 7


def test_a_hangup_ends_a_stream_silently(cluster):
    with start_cat(cluster, SSH, "a1", "cat") as process:
        process.send_signal(signal.SIGHUP)
        assert process.stderr.read() == b""
    wait_for("the task to end", lambda: not cluster.open_work())
    task = streams(cluster, "ssh")[0]
    assert task["state"] == "cancelled" and "hung up" in task["reason"]


def test_a_hangup_leaves_no_task_waiting_for_an_end_of_file(cluster):
    for _ in range(3):
        with start_cat(cluster, "nodelink", "run", "-i", "a1", "--", "cat") as process:
            process.stdin.close()
            process.send_signal(signal.SIGHUP)
    wait_for("the tasks to end", lambda: not cluster.open_work())


def test_a_reader_that_leaves_ends_the_command(cluster):
    assert succeeds(cluster, "sh", "-c", f"{SSH} a1 yes | head -1") == b"y\n"
    wait_for("the task to end", lambda: not cluster.open_work())


def test_input_flows_while_the_output_is_not_read(cluster):
    size = 24 << 20
    with subprocess.Popen([SSH, "a1", f"head -c {size} /dev/zero & wc -c >&2; wait"],
                          env=cluster.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE) as process:
        process.stdin.write(bytes(size))
        out, err = process.communicate(timeout=120 * SLOW)
    assert (process.returncode, len(out), int(err)) == (0, size, size)


def read_to_end(fd):
    data = b""
    while select.select([fd], [], [], 60 * SLOW)[0]:
        if not (more := os.read(fd, 1 << 20)):
            return data
        data += more
    raise AssertionError(f"no end of file after {len(data)} bytes")


def client(cluster, kind):
    """Returns a client's command line. `nodelink ssh` connects to the agent's node, while `run -i`
    is sent through another node."""
    if kind == "ssh":
        return [SSH, "a1"]
    owner = cluster.owner("a1")
    other = next(name for name in cluster.names() if name != owner)
    addresses = ",".join(map(cluster.addr, [other, *cluster.names()]))
    return ["nodelink", "run", "-i", "a1", "--addr", addresses, "--"]


@contextlib.contextmanager
def started(cluster, command, **pipes):
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE) | pipes
    with subprocess.Popen(command, env=cluster.env, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.terminate()


@pytest.mark.parametrize("kind", ["ssh", "run"])
def test_the_output_ends_while_input_and_errors_continue(cluster, kind):
    script = "seq 500000; exec >&-; cat >&2; exit 3"
    with started(cluster, [*client(cluster, kind), script]) as process:
        assert read_to_end(process.stdout.fileno()).split() == [
            b"%d" % n for n in range(1, 500001)]
        process.stdin.write(b"still open")
        process.stdin.close()
        assert read_to_end(process.stderr.fileno()) == b"still open"
        assert process.wait(60 * SLOW) == 3


@pytest.mark.parametrize("kind", ["ssh", "run"])
def test_the_output_ends_on_a_socket_that_is_also_the_input(cluster, kind):
    ours, theirs = socket.socketpair()
    command = [*client(cluster, kind), "echo hi; exec >&-; cat >&2"]
    with ours, theirs, started(cluster, command, stdin=theirs, stdout=theirs) as process:
        assert read_to_end(ours.fileno()) == b"hi\n"
        ours.sendall(b"still open")
        ours.shutdown(socket.SHUT_WR)
        assert read_to_end(process.stderr.fileno()) == b"still open"
        assert process.wait(60 * SLOW) == 0


@pytest.mark.parametrize("names", [["stdout"], ["stdin", "stdout", "stderr"]])
def test_a_socket_stays_open_for_its_other_writers(cluster, names):
    """The client must not shut down a socket that its caller or its standard error also uses."""
    ours, theirs = socket.socketpair()
    command = [*client(cluster, "run"), "exec >&-; read line"]
    with ours, theirs, started(cluster, command, **dict.fromkeys(names, theirs)) as process:
        wait_for("the close", lambda: os.readlink(f"/proc/{process.pid}/fd/1") == "/dev/null")
        theirs.sendall(b"more")
        assert ours.recv(4) == b"more"
        os.write((process.stdin or ours).fileno(), b"\n")
        assert process.wait(60 * SLOW) == 0


@contextlib.contextmanager
def link_killed(cluster, agent):
    pid = cluster.agent(agent)["pid"]
    os.kill(pid, signal.SIGKILL)
    wait_for("the link process to end", lambda: not alive(pid))
    try:
        yield
    finally:
        cluster.start(agent)
        cluster.wait_healthy()


@pytest.mark.parametrize("fault", [node_killed, link_killed])
@pytest.mark.parametrize("kind", ["ssh", "run"])
def test_the_end_of_the_output_survives_a_failure(cluster, tmp_path, kind, fault):
    """The command closes its output during the first fault. After the second fault, the end of
    output is reported again, and the input must still be open."""
    go, closed = tmp_path / "go", tmp_path / "closed"
    script = (f"printf 1; until [ -e {go} ]; do sleep 0.05; done; printf 2; exec >&-; "
              f"touch {closed}; cat > {tmp_path}/input; exit 3")
    with started(cluster, [*client(cluster, kind), script]) as process:
        assert process.stdout.read(1) == b"1"
        with fault(cluster, "a1"):
            go.touch()
            wait_for("the close", closed.exists)
        assert read_to_end(process.stdout.fileno()) == b"2"
        with fault(cluster, "a1"):
            process.stdin.write(b"still open")
        process.stdin.close()
        assert process.wait(60 * SLOW) == 3, process.stderr.read()
    assert (tmp_path / "input").read_text() == "still open"


def test_overlapping_commands_leave_a_shared_pipe_blocking(cluster):
    reader, writer = os.pipe()
    with open(reader, "rb"), open(writer, "wb"), contextlib.ExitStack() as stack:
        clients = []
        for _ in range(2):
            command = [SSH, "a1", "echo; cat"]
            clients.append(stack.enter_context(started(cluster, command, stdout=writer)))
            assert os.read(reader, 1) == b"\n"
        for process in clients:
            process.communicate(timeout=60 * SLOW)
        assert os.get_blocking(writer)


def test_scp_starts_in_the_home_directory(cluster, home):
    assert str(home).encode() in succeeds(cluster, "sftp", "-S", SSH, "-b-", "a1", input=b"pwd\n")
    succeeds(cluster, "scp", "-S", SSH, __file__, "a1:~/uploaded")
    assert (home / "uploaded").exists()


def test_a_restricted_shell_gets_no_sftp(tmp_path):
    with cluster_at_home(tmp_path, shell="/bin/rbash", nodes=1, agents=1) as cluster:
        done = run(cluster, "sftp", "-S", SSH, "-b-", "a1", input=b"pwd\n")
    assert done.returncode != 0 and b"restricted" in done.stderr


def test_streams_do_not_push_commands_out_of_the_history(tmp_path):
    with cluster_at_home(tmp_path, nodes=1, agents=1, sets=["retention-count=4"]) as cluster:
        succeeds(cluster, "nodelink", "run", "a1", "--", "true")
        for _ in range(8):
            succeeds(cluster, SSH, "a1", "true")
        wait_for("the pruning", lambda: len(streams(cluster, "ssh")) <= 4)
        assert len(cluster.json("task", "list")) == 1


def with_ansibles_rsync(cluster, source, target):
    """Runs rsync the way Ansible's synchronize module does."""
    inventory = json.loads(cluster.nl("agent", "list", "-o", "ansible").stdout)
    succeeds(cluster, inventory["nodelink"]["vars"]["ansible_rsync_path"], "--archive",
             "--rsh=/missing/ssh -S none -o StrictHostKeyChecking=no", source, f"a1:{target}")


def with_rsync(cluster, source, target):
    succeeds(cluster, "rsync", "-a", "-e", SSH, source, f"a1:{target}")


def with_scp(cluster, source, target):
    succeeds(cluster, "scp", "-S", SSH, source, f"a1:{target}")


def with_legacy_scp(cluster, source, target):
    succeeds(cluster, "scp", "-O", "-S", SSH, f"a1:{source}", target)


def with_sftp(cluster, source, target):
    succeeds(cluster, "sftp", "-S", SSH, "-b", "-", "a1", input=f"get {source} {target}\n".encode())


def with_git(cluster, source, target):
    git = ["git", "-C", source.parent, "-c", "user.name=a", "-c", "user.email=a@example.org"]
    # Random data does not compress, so the attempt would only take time.
    for command in (["init"], ["config", "core.compression", "0"], ["add", source.name],
                    ["commit", "-m", "one"]):
        succeeds(cluster, *git, *command)
    succeeds(cluster, "git", "clone", f"a1:{source.parent}", target.parent,
             env={"GIT_SSH_COMMAND": SSH})


TOOLS = [with_rsync, with_ansibles_rsync, with_scp, with_legacy_scp, with_sftp, with_git]


def transfer(cluster, tmp_path, tool, size):
    source, target, marker = tmp_path / "from/data", tmp_path / "to/data", new_id("data").encode()
    source.parent.mkdir()
    target.parent.mkdir()
    source.write_bytes(marker + os.urandom(size) + marker)
    tool(cluster, source, target)
    assert target.read_bytes() == source.read_bytes()
    return marker


@pytest.mark.parametrize("tool", TOOLS)
def test_tools_transfer_a_file(cluster, tmp_path, tool):
    assert_nothing_is_kept(cluster, transfer(cluster, tmp_path, tool, 300_000))


# A wrapper around nodelink-ssh that pauses each direction once, after its first 100 kB.
GATE = """#!/usr/bin/python3 -S
import os, subprocess, sys, threading, time
here = os.path.dirname(sys.argv[0])
child = subprocess.Popen([{ssh!r}, *sys.argv[1:]], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
def pump(source, target):
    total = 0
    with target:
        while data := os.read(source, 65536):
            target.write(data)
            target.flush()
            total += len(data)
            while total > 100_000 and not os.path.exists(here + "/continue"):
                open(here + "/paused", "w").close()
                time.sleep(0.05)
threading.Thread(target=pump, args=(0, child.stdin), daemon=True).start()
pump(child.stdout.fileno(), sys.stdout.buffer)
os._exit(child.wait())
"""


@pytest.mark.parametrize("tool", TOOLS)
def test_a_transfer_survives_the_death_of_the_agents_node(cluster, tmp_path, tool, monkeypatch):
    gate = tmp_path / SSH
    gate.write_text(GATE.format(ssh=str(cluster.bin / SSH)))
    gate.chmod(0o755)
    monkeypatch.setitem(cluster.env, "PATH", f"{tmp_path}:{cluster.env['PATH']}")
    with ThreadPoolExecutor(1) as pool:
        marker = pool.submit(transfer, cluster, tmp_path, tool, 12 << 20)
        try:
            wait_for("the transfer", lambda: marker.done() or (tmp_path / "paused").exists())
            with node_killed(cluster, "a1"):
                assert not marker.done()
                (tmp_path / "continue").touch()
                marker.result()
        finally:
            (tmp_path / "continue").touch()
    assert_nothing_is_kept(cluster, marker.result())


def test_the_inventory_has_a_group_for_each_label(cluster):
    assert cluster.nl("agent", "label", "a1", "role=web-1", "note={{ 1 + 1 }}").returncode == 0
    inventory = json.loads(cluster.nl("agent", "list", "-o", "ansible").stdout)
    assert inventory["nodelink"]["hosts"] == inventory["declared_zone_eu"]["hosts"] == ["a1", "a2"]
    assert inventory["role_web_1"]["hosts"] == ["a1"] and "zone_eu" not in inventory
    labels = inventory["_meta"]["hostvars"]["a1"]["nodelink_labels"]
    assert labels["note"] == {"__ansible_unsafe": "{{ 1 + 1 }}"}
    assert cluster.nl("task", "list", "-o", "ansible").returncode == 2


def test_the_inventory_script(cluster):
    def script(*args):
        return subprocess.run([cluster.bin / "nodelink-inventory", *args], env=cluster.env,
                              capture_output=True, text=True)

    assert json.loads(script("--list").stdout)["nodelink"]["hosts"] == ["a1", "a2"]
    assert json.loads(script("a2", "--list").stdout)["nodelink"]["hosts"] == ["a2"]
    assert json.loads(script("--host", "a1").stdout) == {}
    assert "ansible-playbook -i" in script("--help").stdout
    refused = script("--lst")
    assert (refused.returncode, refused.stdout) == (2, "") and "--lst" in refused.stderr


PLAYBOOK = """
- hosts: role_web_1
  gather_facts: false
  tasks:
    - copy: {{content: "{secret} {{{{ nodelink_labels.note }}}}", dest: "{dir}/copied"}}
      no_log: true
    - shell: touch {dir}/paused; until [ -e {dir}/continue ]; do sleep 0.1; done; printenv TOKEN
      environment: {{TOKEN: {secret}}}
      become: true
      become_method: su
      register: printed
    - raw: echo {secret} > {dir}/raw
    - assert: {{that: ["printed.stdout == '{secret}'", "nodelink_facts.cpus > 0",
                       "nodelink_facts.kernel == '{kernel}'"]}}
    - fetch: {{src: "{dir}/copied", dest: "{dir}/fetched", flat: true}}
"""


@pytest.mark.parametrize("pipelining, fault", [
    ("true", no_fault), ("true", node_killed), ("false", node_killed)])
def test_a_playbook_runs(cluster, tmp_path, pipelining, fault):
    secret = new_id("secret")
    assert cluster.nl("agent", "label", "a1", "role=web-1", "note={{ 1 + 1 }}").returncode == 0
    (tmp_path / "play.yml").write_text(
        PLAYBOOK.format(secret=secret, dir=tmp_path, kernel=os.uname().release))
    variables = {"ansible_pipelining": pipelining, "ansible_remote_tmp": str(tmp_path / "remote"),
                 "ansible_python_interpreter": "/usr/bin/python3",
                 "ansible_become_user": "root" if os.geteuid() == 0 else os.environ["USER"]}
    inventory = cluster.bin / "nodelink-inventory"
    command = ["ansible-playbook", "-i", inventory, "-e", json.dumps(variables), "play.yml"]
    env = dict(cluster.env, LC_ALL="C.UTF-8", ANSIBLE_HOME=str(tmp_path / "ansible"),
               ANSIBLE_CONFIG=str(tmp_path / "ansible.cfg"))
    # By default, Ansible polls its workers a thousand times per second.
    (tmp_path / "ansible.cfg").write_text("[defaults]\ninternal_poll_interval = 0.05\n")
    with subprocess.Popen(command, cwd=tmp_path, env=env, stdin=subprocess.DEVNULL, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as play:
        try:
            wait_for("the second task",
                     lambda: play.poll() is not None or (tmp_path / "paused").exists(), 60)
            with fault(cluster, "a1"):
                (tmp_path / "continue").touch()
                said = play.communicate(timeout=120 * SLOW)[0]
        finally:
            (tmp_path / "continue").touch()
    assert play.returncode == 0, said
    assert (tmp_path / "fetched").read_text() == secret + " {{ 1 + 1 }}"
    assert (tmp_path / "raw").read_text() == secret + "\n"
    assert_nothing_is_kept(cluster, secret.encode())
