"""Shutdowns and crashes of a host, with the packaged unit under a real systemd (machine.py).

The machine's reboot.target stops every service as usual, but then leaves systemd running. A boot
is a new kernel boot ID and a start of the agent. The node runs outside systemd, so it stays up."""

import json
import pathlib
import re
import shutil
import subprocess
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from debian_packages import SEARCHED, opaque
from harness import BIN, ROOT, SLOW, TERMINAL, new_id, wait_for
from machine import Machine, impossible
from systemd_units import write

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

SHUTDOWN = "the host shut down"
EXITED_WELL = (f"{SHUTDOWN}; the command exited with code 0 after SIGTERM, "
               "so its work may be incomplete")
CRASH = "the host rebooted without an orderly shutdown"
ENV = {"HOME": "/root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
REBOOT = "systemctl start --no-block reboot.target"
REBOOT_TARGET = "[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n"
# Stands for the service that provides a target, and notes when it is stopped.
PROVIDER = """[Unit]
Wants={name}.target
Before={name}.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=/bin/sh -c 'echo {name} >>/tmp/order'
"""
PROVIDED = ("network", "remote-fs")
DROP_IN = "/units/nodelink-agent.service.d/test.conf"
SERVICE = """[Service]
Restart=no
Environment=NODELINK_AGENT_BACKOFF_CAP=1s LC_TIME=C.UTF-8 LANGUAGE=de
"""
RELEASED_UNIT = "ExecStop=\n"


class Host:
    """The agent `web` and its cluster."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine

    def sh(self, line: str) -> str:
        return str(self.machine.run("sh", "-ec", f"cd /root; {line}", env=ENV).stdout)

    def json(self, *args: str) -> Any:
        done = self.machine.run("nodelink", *args, "-o", "json", env=ENV, check=False)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def attach(self, command: str, *flags: str) -> "subprocess.Popen[str]":
        """Starts a client, and waits until its command has run the lines before `started`."""
        mark = f"/tmp/{new_id()}"
        script = f"started() {{ touch {mark}; }}; {command}"
        argv = [*self.machine.enter(), "nodelink", "run", "web", "-n", *flags, "--", script]
        client = subprocess.Popen(argv, env=ENV, text=True, stdin=subprocess.DEVNULL,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        wait_for("the command has started", self.machine.path(mark).exists)
        return client

    def wait_ended(self, task: str) -> Any:
        wait_for(f"{task} ends", lambda: self.json("task", "show", task)["state"] in TERMINAL)
        return self.json("task", "show", task)

    def last_run(self) -> Any:
        return self.json("run", "show", self.json("run", "list")[0]["id"])

    def failures(self, name: str) -> list[tuple[str, str]]:
        rows = self.json("failures")
        return [(row["result"], row["reason"]) for row in rows if row["id"] == name]

    def wait_down(self) -> None:
        wait_for("the shutdown is complete",
                 lambda: self.machine.unit("reboot.target")["ActiveState"] == "active")

    def wait_lost(self) -> None:
        wait_for("web is lost", lambda: self.json("agent", "show", "web")["state"] == "lost")

    def kill_all(self) -> None:
        """Ends the agent and its commands at once, as a power cut does."""
        self.sh("systemctl kill -s STOP nodelink-agent; systemctl kill -s KILL nodelink-agent; "
                "systemctl stop nodelink-agent")

    def boot(self, settings: str = "") -> None:
        self.machine.path("/run/boot_id").write_text(f"{uuid.uuid4()}\n")
        self.machine.path("/tmp/order").write_text("")
        self.machine.path(DROP_IN).write_text(SERVICE + settings)
        self.sh("systemctl daemon-reload; systemctl stop reboot.target; "
                f"systemctl start {' '.join(PROVIDED)} nodelink-agent; "
                f"nodelink run web --wait-for-agent {30 * SLOW}s -- true")

    def set_grace(self, grace: str) -> None:
        self.sh(f"sed -i '/^disconnect-grace/d' /etc/nodelink/nodelinkd.conf; "
                f"echo 'disconnect-grace = {grace}' >>/etc/nodelink/nodelinkd.conf; "
                "if [ -e node.pid ]; then kill $(cat node.pid); "
                "while [ -e /proc/$(cat node.pid)/exe ]; do sleep 0.1; done; fi; "
                "nodelinkd --config /etc/nodelink/nodelinkd.conf >>node.log 2>&1 & "
                f"echo $! >node.pid; nodelink status --wait healthy --timeout {30 * SLOW}s")


def finish(client: "subprocess.Popen[str]") -> tuple[int, str]:
    output = client.communicate(timeout=60 * SLOW)[0]
    return client.returncode, output


def fill(tree: pathlib.Path) -> None:
    tree.chmod(0o755)
    for name in (*SEARCHED, "etc/nodelink", "var/lib/nodelink-agent"):
        opaque(tree, name)
    (tree / "usr/bin").mkdir()
    for program in ("nodelink", "nodelinkd", "nodelink-agent"):
        shutil.copy(BIN / program, tree / "usr/bin")
    unit = (ROOT / "deploy/nodelink-agent.service.in").read_text()
    write(tree, f"{SEARCHED[1]}/nodelink-agent.service", unit.replace("@NL_BIN_DIR@", "/usr/bin"))
    write(tree, DROP_IN[1:], SERVICE)
    write(tree, "units/reboot.target", REBOOT_TARGET)
    for name in PROVIDED:
        write(tree, f"units/{name}.target", "[Unit]\nDefaultDependencies=no\n"
              "Conflicts=shutdown.target\n")
        write(tree, f"units/{name}.service", PROVIDER.format(name=name))
    with open("/etc/passwd") as known:
        write(tree, "etc/passwd", known.read() + "deploy:x:902:902::/nonexistent:/bin/sh\n")


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    tree = tmp_path_factory.mktemp("machine")
    fill(tree)
    with Machine(tree, [f"/{name}" for name in SEARCHED]) as machine:
        made = Host(machine)
        made.sh("ip link set lo up; hostname web; id=/proc/sys/kernel/random/boot_id; "
                "cat $id >/run/boot_id; mount --bind /run/boot_id $id; "
                "nodelinkd init --name prod --node n1=127.0.0.1; "
                "nodelinkd setup prod/n1.node --user root --no-start")
        made.set_grace("1h")
        made.sh("nodelink-agent join 127.0.0.1 --no-start --token $(nodelink agent join-token)")
        made.boot()
        yield made
        print(machine.said.decode(errors="replace"))


def test_commands_get_the_locale(host: Host) -> None:
    for flags in ("", "--as deploy"):
        assert host.sh(f"nodelink run web {flags} -- 'echo $LC_TIME $LANGUAGE'") == "C.UTF-8 de\n"


def test_a_restart_leaves_commands_running(host: Host) -> None:
    client = host.attach("started; until [ -e /tmp/go ]; do sleep 0.1; done")
    host.sh("systemctl restart nodelink-agent; systemctl stop nodelink-agent; "
            "systemctl start nodelink-agent; touch /tmp/go")
    assert finish(client)[0] == 0


@pytest.mark.parametrize("settings", ["", RELEASED_UNIT], ids=["packaged-unit", "released-unit"])
def test_a_shutdown_stops_commands_first_and_reports_the_cause(host: Host, settings: str) -> None:
    host.machine.path(DROP_IN).write_text(SERVICE + settings)
    host.sh("systemctl daemon-reload")
    tidy, deaf, again = new_id(), new_id(), new_id()
    trap = "trap 'sleep 1; echo command >>/tmp/order; echo bye; exit 0' TERM"
    clients = [
        host.attach(f"{trap}; started; sleep 1000 & wait", "--task-id", tidy, "--kill-grace", "1h",
                    "--attempts", "2"),
        host.attach("trap '' TERM; started; sleep 1000", "--task-id", deaf, "--kill-grace", "1s"),
        host.attach("started; [ $NODELINK_ATTEMPT = 2 ] || sleep 1000", "--task-id", again,
                    "--attempts", "2"),
    ]
    host.sh(REBOOT)
    code, output = finish(clients[0])
    assert code == 0 and "bye" in output and EXITED_WELL in output, output
    code, output = finish(clients[1])
    assert code == 137 and SHUTDOWN in output, output
    host.wait_down()
    order = host.machine.path("/tmp/order").read_text().split()
    assert order[0] == "command" and sorted(order[1:]) == sorted(PROVIDED)
    task = host.json("task", "show", tidy)
    assert (task["state"], task["attempt"], task["reason"]) == ("completed", 1, EXITED_WELL)
    assert host.failures(tidy) == []
    assert host.failures(deaf) == [("failed", SHUTDOWN)]
    host.boot()
    assert finish(clients[2])[0] == 0  # the shutdown has not used up the second attempt


def test_a_command_that_systemd_stops_before_the_agent(host: Host) -> None:
    """This happens to a login session. The agent's own stop is held back here."""
    task = new_id()
    client = host.attach("echo $$ >/tmp/pid; started; exec sleep 1000", "--task-id", task)
    host.machine.path("/units/first.service").write_text(
        "[Unit]\nAfter=nodelink-agent.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n"
        "ExecStop=/bin/sh -c 'kill $$(cat /tmp/pid); until [ -e /tmp/next ]; do sleep 0.1; done'\n")
    host.sh(f"systemctl daemon-reload; systemctl start first; {REBOOT}")
    code, output = finish(client)
    assert code == 143 and SHUTDOWN in output, output
    host.sh("touch /tmp/next")
    host.wait_down()
    host.boot()


@pytest.mark.parametrize("rest", ["", "; sleep 1000"], ids=["exits", "is-stopped"])
def test_an_orderly_reboot_succeeds(host: Host, rest: str) -> None:
    client = host.attach(f"started; {REBOOT}{rest}", "--reboot")
    host.wait_down()
    host.boot()
    code, output = finish(client)
    run = host.last_run()
    assert (code, run["verdict"], host.failures(run["id"])) == (0, "succeeded", []), output


def test_a_reboot_keeps_the_commands_own_exit_code(host: Host) -> None:
    failed, well = [host.attach(f"trap 'exit {code}' TERM; started; sleep 1000 & wait", "--reboot")
                    for code in (3, 0)]
    host.sh(REBOOT)
    code, output = finish(failed)
    assert code == 1 and f"{SHUTDOWN}; the command exited with code 3" in output, output
    assert re.search(r"^web +failed +3 ", output, re.MULTILINE), output
    host.wait_down()
    host.boot()
    code, output = finish(well)
    assert code == 0 and EXITED_WELL in output, output


def test_a_signal_without_a_shutdown_is_a_failure(host: Host) -> None:
    code, output = finish(host.attach("started; kill $$", "--reboot", "--reboot-timeout", "1h"))
    assert code != 0 and "killed by signal 15" in output, output
    assert host.last_run()["agents"]["failed"] == 1


def assert_crash_is_reported(host: Host, client: "subprocess.Popen[str]") -> None:
    code, output = finish(client)
    assert code != 0 and CRASH in output and "0 of 1 succeeded" in output, output
    assert re.search(r"^web +unknown ", output, re.MULTILINE), output
    run = host.last_run()
    assert (run["verdict"], run["agents"]["unknown"]) == ("failed", 1)
    assert host.json("task", "show", f"{run['id']}-1")["reason"].startswith(CRASH)
    [(result, reason)] = host.failures(run["id"])
    assert result == "unknown" and reason.startswith(CRASH)


def test_a_crash_is_no_reboot(host: Host) -> None:
    client = host.attach("started; sleep 1000", "--reboot")
    host.kill_all()
    host.boot()
    assert_crash_is_reported(host, client)


def test_a_shutdown_that_does_not_wait_for_the_result(host: Host) -> None:
    client = host.attach(f"trap : TERM; started; {REBOOT}; "
                         "while :; do sleep 0.1; done", "--reboot", "--kill-grace", "1h")
    record = host.machine.path("/var/lib/nodelink-agent/boot")
    wait_for("the shutdown is recorded", lambda: record.read_bytes()[-1] == 1)
    host.kill_all()
    host.wait_down()
    host.boot()
    code, output = finish(client)
    assert code == 0, output
    assert host.wait_ended(f"{host.last_run()['id']}-1")["reason"].startswith(SHUTDOWN)


def test_an_agent_without_root_or_dbus(host: Host) -> None:
    host.sh(REBOOT)
    host.wait_down()
    host.sh("nodelink-agent join 127.0.0.1 --no-start --user deploy "
            "--token $(nodelink agent join-token)")
    host.boot()
    client = host.attach("id -un; started; sleep 1000")
    host.sh(REBOOT)
    code, output = finish(client)
    assert code == 143 and "deploy" in output and SHUTDOWN in output, output
    host.wait_down()
    host.boot()


def test_boots_that_outlast_the_disconnect_grace(host: Host) -> None:
    host.set_grace(f"{2 * SLOW}s")
    host.sh(f"nodelink run web --wait-for-agent {30 * SLOW}s -- true")
    crashed = host.attach("started; sleep 1000", "--reboot")
    alone = new_id()
    other = host.attach("started; sleep 1000", "--task-id", alone)
    host.kill_all()
    host.wait_lost()
    assert finish(other)[0] != 0
    assert host.failures(alone) == [("unknown", "agent disconnected")]
    host.boot()
    assert_crash_is_reported(host, crashed)
    wait_for("the late cause", lambda: host.failures(alone)[0][1].startswith(CRASH))

    # Another init system stops the agent first, and sends SIGTERM to the remaining processes last.
    ended = host.attach("echo $$ >/tmp/last; started; exec sleep 1000", "--reboot")
    supervisor = host.sh("cat /var/lib/nodelink-agent/supervisor.pid").strip()
    host.sh("systemctl stop nodelink-agent; mv /run/systemd/system /run/away; "
            "kill $(cat /tmp/last)")
    wait_for("the supervisor exits",
             lambda: not host.machine.path(f"/proc/{supervisor}/stat").exists())
    host.sh("mv /run/away /run/systemd/system")
    host.wait_lost()
    host.boot()
    code, output = finish(ended)
    run = host.last_run()
    assert (code, run["verdict"]) == (0, "succeeded"), output
    assert host.json("task", "show", f"{run['id']}-1")["reason"] == SHUTDOWN


def test_retries_when_the_boot_outlasts_the_disconnect_grace(host: Host) -> None:
    host.set_grace(f"{2 * SLOW}s")
    host.sh(f"nodelink run web --wait-for-agent {30 * SLOW}s -- true")
    command, task = "started; [ $NODELINK_ATTEMPT = 2 ] || sleep 1000", new_id()
    impatient = host.attach(command, "--attempts", "2", "--task-id", task)
    patient = host.attach(command, "--attempts", "2", "--wait-for-agent", "1h")
    host.sh(REBOOT)
    host.wait_down()
    code, output = finish(impatient)
    assert code == 143 and f"{SHUTDOWN}; not retried" in output, output
    [(result, reason)] = host.failures(task)
    assert result == "failed" and reason.startswith(f"{SHUTDOWN}; not retried")
    host.boot()
    code, output = finish(patient)
    assert code == 0, output
