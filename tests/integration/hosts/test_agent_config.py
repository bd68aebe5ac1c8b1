"""A mistake in the agent's configuration file is reported, and does not lock the host out."""

import os
import pathlib
import re
import signal
import socket
import subprocess
from collections.abc import Iterator

import pytest

from harness import BIN, SLOW, Cluster, new_id, wait_for
from http_client import Api


class Host:
    """An agent that starts from a configuration file."""

    def __init__(self, cluster: Cluster, directory: pathlib.Path) -> None:
        self.cluster, self.id = cluster, new_id("h")
        self.file, self.log = directory / "agent.conf", directory / "agent.log"
        self.state, token = cluster.dir / self.id[:12], directory / "token"
        self.copy = self.state / "last-working.conf"
        assert cluster.nl("agent", "token", "create", self.id, "--out", token).returncode == 0
        self.good = (
            f"agent-id = {self.id}\nservers = {cluster.addr('n1')}\ntoken-file = {token}\n"
            f'tls-ca-file = {cluster.ca}\nstate-dir = "{self.state}"  # a comment\n'
            "stable-after = 100ms\nsupervisor-idle-exit = 5s\ntask-users = root\n"
        )
        self.file.write_text(self.good)
        self.start()
        wait_for("the copy", self.copy.exists)

    def start(self) -> None:
        with self.log.open("a") as log:
            command = [BIN / "nodelink-agent", "--config", self.file]
            self.process = subprocess.Popen(command, stderr=log, env={"HOME": str(self.state)})

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(30 * SLOW)

    def restart_with(self, text: str, encoding: str = "utf-8") -> None:
        epoch = self.shown()["epoch"]
        self.stop()
        self.file.write_text(text, encoding)
        self.start()
        wait_for("a new connection", lambda: self.shown()["epoch"] > epoch)

    def reload_with(self, text: str) -> None:
        self.file.write_text(text)
        self.process.send_signal(signal.SIGHUP)

    def shown(self) -> dict:
        return self.cluster.json("agent", "show", self.id)

    def run(self, *flags: str) -> subprocess.CompletedProcess:
        return self.cluster.nl("run", self.id, *flags, "--", "true")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as started:
        yield started


@pytest.fixture
def host(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Host]:
    started = Host(cluster, tmp_path)
    yield started
    started.stop()
    print(started.log.read_text())
    wait_for("the supervisor exits", lambda: not (started.state / "supervisor.pid").exists())
    wait_for("its deletion", lambda: cluster.nl("agent", "delete", started.id).returncode == 0)


def test_rejected_reload_is_visible_until_it_is_fixed(cluster: Cluster, host: Host) -> None:
    host.reload_with(host.good + "spool-kept = 7d\n")
    error = wait_for("the error", lambda: host.shown()["config_error"])
    assert error == f"{host.file}:9: spool-kept: no such setting; did you mean spool-keep?"
    assert "configuration rejected" in cluster.nl("agent", "list", host.id).stdout
    assert f"rejected their configuration file: 1 ({host.id})" in cluster.nl("status").stdout
    assert b"\nnodelink_agents_config_error 1\n" in Api(cluster, "n1").get("/metrics").body
    assert host.run().returncode == 0

    host.reload_with(host.good + "label = fixed=yes\n")
    wait_for("the fix", lambda: host.shown()["labels"] == {"fixed": "yes"})
    assert host.shown()["config_error"] == "" and "rejected" not in cluster.nl("status").stdout
    wait_for("the new copy", lambda: "fixed=yes" in host.copy.read_text())


@pytest.mark.skipif(os.geteuid() != 0, reason="--as needs root")
def test_restrictions_outlast_a_reload(host: Host) -> None:
    host.reload_with(host.good + "label = reloaded=yes\n")
    wait_for("the reload", lambda: host.shown()["labels"])
    assert host.run("--as", "root").returncode == 0
    assert "task-users" in host.run("--as", "nobody").stderr


def test_reload_reports_settings_that_need_a_restart(cluster: Cluster, host: Host) -> None:
    tighter = host.good.replace("task-users = root", "task-users = none") + "docker = off\n"
    expected = "task-users, docker: not applied by a reload; restart the agent"
    for number in "12":  # the second reload must still compare with the settings from startup
        host.reload_with(tighter + f"label = reload={number}\n")
        wait_for("the reload", lambda: host.shown()["labels"] == {"reload": number})
        wait_for("the report", lambda: host.shown()["config_error"] == expected)
    status = cluster.nl("status").stdout
    assert f"need a restart of the agent to apply a setting: 1 ({host.id})" in status
    assert "rejected" not in status and expected in cluster.nl("agent", "list", host.id).stdout
    host.reload_with(host.good)
    wait_for("the end of the report", lambda: host.shown()["config_error"] == "")
    host.restart_with(tighter)
    assert host.shown()["config_error"] == ""


def test_unusable_log_or_port_does_not_lock_the_host_out(host: Host) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        mistakes = {"supervisor-log": host.state / "missing/log",
                    "http-listen": f"127.0.0.1:{taken.getsockname()[1]}"}
        for key, value in mistakes.items():
            host.restart_with(host.good + f"{key} = {value}\n")
            assert host.shown()["config_error"].startswith(f"{key}: ")
            assert host.run().returncode == 0
    host.restart_with(host.good)
    assert host.shown()["config_error"] == ""


def test_start_uses_the_last_working_file(host: Host) -> None:
    assert host.copy.stat().st_mode & 0o777 == 0o600
    mistakes = {
        "statedir: no such setting": host.good.replace("state-dir", "statedir"),
        "tls-ca-file": host.good.replace("ca.pem", "ca.pen"),
        "3: token-file: ": host.good.replace("/token\n", "/tokn\n"),
        ":9: the line is not of the form key = value": host.good + "pasted'secret\n",
    }
    for error, text in mistakes.items():
        host.restart_with(text)
        assert error in host.shown()["config_error"]
        assert host.run().returncode == 0
        assert "statedir" not in host.copy.read_text() and "pasted" not in host.copy.read_text()

    host.restart_with(host.good + "docker = off\n")  # a valid file clears the error
    assert host.shown()["config_error"] == ""
    wait_for("the new copy", lambda: "docker = off" in host.copy.read_text())


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be"])
def test_a_file_in_utf_16_does_not_lock_the_host_out(host: Host, encoding: str) -> None:
    host.restart_with(host.good.replace("\n", "\r\n"), encoding)
    assert "save it as UTF-8" in host.shown()["config_error"]
    assert host.run().returncode == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="--as needs root")
def test_the_fallback_keeps_changes_that_await_a_restart(host: Host) -> None:
    """The old values could name a proxy that is gone, or allow what the operator has forbidden."""
    token = host.file.with_name("token")
    moved = token.rename(token.with_name("moved"))
    edited = host.good.replace(str(token), str(moved)).replace("users = root", "users = none")
    edited += "label = edited=yes\n"
    host.reload_with(edited)
    wait_for("the new copy", lambda: "edited" in host.copy.read_text())
    assert host.copy.read_text().partition("\n")[2] == edited
    host.restart_with(edited + "typo\n")
    assert host.shown()["labels"] == {"edited": "yes"}
    assert host.run().returncode == 0
    assert "task-users" in host.run("--as", "root").stderr


def test_a_secret_given_as_a_path_is_not_reported(host: Host) -> None:
    token = str(host.file.with_name("token"))
    mistakes = {
        "3: token-file: [path not shown]: not found": host.good.replace(token, "hunter2"),
        "9: proxy: password file [path not shown]: not found":
            host.good + "proxy = http://me@127.0.0.1:1\nproxy-password-file = hunter2\n",
        "10: trace-headers-file: [path not shown]: not found":
            host.good + "trace-endpoint = http://127.0.0.1:1\ntrace-headers-file = hunter2\n",
        "10: tls-key-file: [path not shown] does not exist; check the path":
            host.good + f"tls-cert-file = {host.cluster.ca}\ntls-key-file = hunter2\n",
    }
    for error, text in mistakes.items():
        host.reload_with(text)
        expected = f"{host.file}:{error}"
        wait_for(expected, lambda: host.shown()["config_error"].endswith(expected))
        assert "hunter2" not in host.shown()["config_error"] + host.log.read_text()


@pytest.mark.parametrize("line", ["aHVudGVyMg==", "proxy-password-file hunter2=",
                                  "proxy: http://me:hunter'2=@127.0.0.1:1"])
def test_a_secret_before_an_equals_sign_is_not_reported(host: Host, line: str) -> None:
    host.reload_with(f"{host.good}{line}\n")
    error = wait_for("the error", lambda: host.shown()["config_error"])
    assert error.startswith(f"{host.file}:9: ") and "hunter" not in error and "aHVu" not in error


@pytest.mark.skipif(os.geteuid() != 0, reason="--as needs root")
def test_restrictions_follow_a_file_whose_connection_settings_fail(host: Host) -> None:
    wrong = host.good.replace("users = root", "users = none") + "tls-server-name = wrong\n"
    host.reload_with(wrong)
    wait_for("the new copy", lambda: "wrong" in host.copy.read_text())
    host.restart_with(wrong + "typo\n")
    wait_for("both causes", lambda: re.search("does not name wrong.*; also .*:10: ",
                                              host.shown()["config_error"]))
    assert host.run().returncode == 0
    assert "task-users" in host.run("--as", "root").stderr


def test_copy_is_used_only_for_its_own_file(host: Host) -> None:
    def exit_code() -> int:
        host.start()
        return host.process.wait(30 * SLOW)

    host.stop()
    own = host.file
    own.unlink()
    assert exit_code() == 2
    host.file = own.with_name("other.conf")
    host.file.write_text(host.good + "typo = 1\n")
    assert exit_code() == 2
    host.file = host.file.rename(own)
    host.copy.chmod(0o666)
    assert exit_code() == 2
