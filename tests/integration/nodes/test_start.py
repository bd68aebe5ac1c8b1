"""A node that can't start says what is wrong and what to do, and changes nothing."""

import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

import pytest

from harness import BIN, ROOT, SLOW, Cluster, adopted, alive, wait_for
from http_client import Api
from node_control import config_of, data_dir, digest, start
from ports import free_port


@pytest.fixture
def stopped():
    """A cluster that was used, then n3 ended; the others run on."""
    with Cluster(agents=1) as c:
        assert c.nl("run", "a1", "--", "true").returncode == 0
        c.kill("n3")
        yield c


@pytest.mark.parametrize(
    "text,words",
    [
        ("no-such-key = 1\n", [":1: no such setting"]),
        ("node-id = 1\nnode-id = 2\n", ["node-id", ":2"]),
        ("node-id = x\n", ["node-id", ":1"]),
        ("heartbeat = fast\n", ["heartbeat", ":1"]),
        ("just words\n", [":1"]),
        ("grpc-address = nohost\n", ["grpc-address"]),
    ],
)
def test_bad_config(tmp_path, text, words):
    conf = tmp_path / "bad.conf"
    conf.write_text(text)
    for args in (["validate", conf], ["--config", conf]):
        r = start(*args)
        assert r.returncode == 2, r.stderr
        for w in ["bad.conf", *words]:
            assert w in r.stderr + r.stdout, (w, r.stderr)


def test_good_config_validates(stopped):
    r = start("validate", config_of(stopped, "n1"))
    assert r.returncode == 0, r.stderr + r.stdout


@pytest.mark.parametrize("flag", ["--help", "-h"])
@pytest.mark.parametrize("program", ["nodelinkd", "nodelink-agent"])
def test_every_command_that_the_help_names_has_a_help(program, flag):
    def help_of(*command):
        r = subprocess.run([BIN / program, *command, flag], capture_output=True, text=True)
        assert (r.returncode, r.stderr) == (0, ""), command
        return r.stdout

    commands = re.findall(rf"^ +{program} ([a-z]+)", help_of(), re.M)
    assert "validate" in commands
    for command in commands:
        assert f"{program} {command}" in help_of(command)


def test_examples_name_the_same_ports():
    """Who copies all of deploy/ has agents that find the nodes, and a Prometheus that does."""
    node, agent, scrape = (
        (ROOT / "deploy" / name).read_text()
        for name in (
            "nodelinkd.conf.example",
            "nodelink-agent.conf.example",
            "prometheus/prometheus.yml.example",
        )
    )
    grpc = re.search(r"^members = .*:(\d+)$", node, re.M)[1]
    assert set(re.findall(r":(\d+)", re.search(r"^servers = .*", agent, re.M)[0])) == {grpc}
    for text, job in ((node, "nodelink"), (agent, "agents")):
        http = re.search(r"^# http-listen = .*:(\d+)$", text, re.M)[1]
        targets = re.search(rf"job_name: {job}\n.*\n.*targets: \[(.*)\]", scrape)[1]
        assert set(re.findall(r":(\d+)", targets)) == {http}


@pytest.mark.parametrize("program", ["nodelinkd", "nodelink-agent"])
def test_examples_have_every_setting_with_its_default(program):
    example = (ROOT / "deploy" / f"{program}.conf.example").read_text()
    said = dict(re.findall(r"(?m)^(?:# )?([a-z][a-z0-9-]+) = (.*)$", example))
    r = subprocess.run([BIN / program, "--help"], capture_output=True, text=True, check=True)
    keys = dict(re.findall(r"(?m)^ +(?:-\w, )?--([a-z0-9-]+)(?:.*\[default: (.*?)\])?", r.stdout))
    assert not set(keys) - set(said) - {"help", "version", "dev", "node-name", "insecure"}
    assert not set(said) - set(keys)
    # What an example sets on purpose, or only shows.
    chosen = {"cluster-name", "bootstrap", "tls-client-auth", "log-level", "log-format", "insecure"}
    for key in set(said) - chosen:
        assert keys[key] in ("", said[key]), key


def test_missing_config_file(tmp_path):
    r = start("--config", tmp_path / "none.conf")
    assert r.returncode == 2 and "none.conf" in r.stderr


def test_directory_in_use(stopped):
    r = start("--config", config_of(stopped, "n1"))
    assert r.returncode == 1 and r.stderr.strip()
    assert stopped.nl("run", "a1", "--", "true").returncode == 0


@pytest.mark.parametrize("host,families", [("0.0.0.0", "4"), ("[::]", "46")])
def test_all_addresses_of_one_family_or_both(host, families):
    """gRPC, Raft and HTTP take the same of the two for the same address."""
    with Cluster(nodes=1, agents=0) as c:
        ports = {key: free_port() for key in ("grpc-address", "raft-address", "http-listen")}
        c.kill("n1")
        conf = config_of(c, "n1")
        lines = [l for l in conf.read_text().splitlines() if l.split(" ")[0] not in ports]
        conf.write_text("\n".join(lines + [f"{k} = {host}:{p}" for k, p in ports.items()]) + "\n")
        log = conf.parent / "families.log"
        with open(log, "wb") as out:
            node = subprocess.Popen([BIN / "nodelinkd", "--config", conf], stderr=out)
        try:
            wait_for("serving", lambda: "serving" in log.read_text())
            for key, port in ports.items():
                assert f"{host}:{port}" in log.read_text(), key
                taken = ""
                for family, loopback in (("4", "127.0.0.1"), ("6", "::1")):
                    try:
                        socket.create_connection((loopback, port), 10).close()
                        taken += family
                    except ConnectionRefusedError:
                        pass
                assert taken == families, key
        finally:
            node.kill()
            node.wait()


def test_port_in_use(stopped, tmp_path):
    used = stopped.addr("n1")
    conf = tmp_path / "n3.conf"
    text = config_of(stopped, "n3").read_text()
    conf.write_text(
        "\n".join(
            f"grpc-address = {used}" if l.startswith("grpc-address") else l
            for l in text.splitlines()
        )
        + "\n"
    )
    before = digest(data_dir(stopped, "n3"))
    r = start("--config", conf)
    assert r.returncode == 1 and used in r.stderr, r.stderr
    assert digest(data_dir(stopped, "n3")) == before


def test_started_twice_by_mistake(tmp_path):
    """The pid file goes on naming the one that runs."""
    path = tmp_path / "pid"
    with Cluster(nodes=1, agents=0, sets=[f"pid-file={path}"]) as c:
        pid = c.node("n1")["pid"]
        r = start("--config", config_of(c, "n1"))
        assert r.returncode == 1 and str(path) in r.stderr and str(pid) in r.stderr, r
        assert path.read_text() == f"{pid}\n"
        c.kill("n1")
        c.start("n1")
        wait_for("its pid", lambda: path.read_text() == f"{c.node('n1')['pid']}\n")


def test_another_nodes_directory(stopped, tmp_path):
    """A node started on another node's data would vote twice: refused, nothing changed."""
    copy = tmp_path / "copy"
    shutil.copytree(data_dir(stopped, "n3"), copy)
    conf = tmp_path / "n3.conf"
    text = config_of(stopped, "n3").read_text()
    conf.write_text(
        "\n".join(
            "node-id = 2"
            if l.startswith("node-id")
            else "node-name = n2"
            if l.startswith("node-name")
            else f"data-dir = {copy}"
            if l.startswith("data-dir")
            else l
            for l in text.splitlines()
        )
        + "\n"
    )
    before = digest(copy)
    r = start("--config", conf)
    assert r.returncode in (1, 2) and r.stderr.strip(), r.stderr
    assert digest(copy) == before


def test_empty_directory_without_bootstrap(stopped, tmp_path):
    """A wiped node must not vote again under its old id."""
    conf = tmp_path / "n3.conf"
    text = config_of(stopped, "n3").read_text()
    conf.write_text(
        "\n".join(
            f"data-dir = {tmp_path / 'new'}" if l.startswith("data-dir") else l
            for l in text.splitlines()
            if not l.startswith("bootstrap")
        )
        + "\n"
    )
    r = start("--config", conf)
    assert r.returncode == 1 and "bootstrap" in r.stderr, r.stderr


def test_corrupt_log(stopped):
    directory = data_dir(stopped, "n3")
    segments = sorted(
        p
        for p in directory.rglob("*")
        if p.is_file()
        and (p.name.startswith("open-") or "-" in p.name and p.name.replace("-", "").isdigit())
        and p.stat().st_size > 4096
    )
    assert segments, list(directory.rglob("*"))
    with open(segments[0], "r+b") as f:
        f.seek(48)
        byte = f.read(8)
        f.seek(48)
        f.write(bytes(b ^ 0xFF for b in byte))
    before = digest(directory)
    for _ in range(15):  # the other nodes' calls reach a node that is refusing at any moment
        r = start("--config", config_of(stopped, "n3"))
        assert r.returncode == 1 and str(directory) in r.stderr, (r.returncode, r.stderr)
        assert digest(directory) == before
    assert stopped.nl("run", "a1", "--", "true").returncode == 0


def test_secret_file_open_to_others(stopped, tmp_path):
    text = config_of(stopped, "n3").read_text()
    path = next(
        l.split("=", 1)[1].strip() for l in text.splitlines() if l.startswith("cluster-secret-file")
    )
    copy = tmp_path / "secret"
    shutil.copy(path, copy)
    copy.chmod(0o644)
    conf = tmp_path / "n3.conf"
    conf.write_text(text.replace(path, str(copy)))
    r = start("--config", conf)
    assert r.returncode != 0 and str(copy) in r.stderr
    assert copy.read_text().strip() not in r.stderr


def test_plain_needs_to_be_said(stopped, tmp_path):
    text = config_of(stopped, "n3").read_text()
    conf = tmp_path / "n3.conf"
    conf.write_text("\n".join(l for l in text.splitlines() if not l.startswith("tls-")) + "\n")
    r = start("--config", conf)
    assert r.returncode == 2 and "insecure" in r.stderr and "tls" in r.stderr.lower()


def test_dev_mode():
    p = subprocess.Popen(
        [BIN / "nodelinkd", "--dev"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    try:
        text = ""
        while "NODELINK_TOKEN" not in text or "NODELINK_ADDR" not in text:
            line = p.stdout.readline()
            assert line, text
            text += line
    finally:
        p.send_signal(signal.SIGTERM)
        rest, _ = p.communicate(timeout=30 * SLOW)
    assert p.returncode == 0, text + rest


def test_closed_descriptors(tmp_path):
    """Some schedulers start programs without them: our own files must not get their numbers."""
    with Cluster(nodes=1, agents=0) as c:
        c.kill("n1")
        line = 'exec "$0" --config "$1" <&- >&- 2>&-'
        p = subprocess.Popen(["bash", "-c", line, BIN / "nodelinkd", config_of(c, "n1")])
        wait_for("healthy", lambda: c.nl("status").returncode == 0)
        p.terminate()
        assert p.wait(timeout=30 * SLOW) == 0


def test_configuration_through_a_pipe(tmp_path):
    """It is read once: a hangup does not hold the node until somebody writes again."""
    pipe, log = tmp_path / "pipe", tmp_path / "log"
    os.mkfifo(pipe)
    with Cluster(nodes=1, agents=0) as c:
        c.kill("n1")
        text = config_of(c, "n1").read_text()
        with open(log, "w") as out:
            p = subprocess.Popen([BIN / "nodelinkd", "--config", pipe], stderr=out)
        try:
            pipe.write_text(text)
            wait_for("healthy", lambda: c.nl("status").returncode == 0)
            p.send_signal(signal.SIGHUP)
            wait_for("a line", lambda: "configuration not reloaded" in log.read_text(), 5)
            assert f"{pipe}: can't be reloaded" in log.read_text()
            assert c.nl("status").returncode == 0
            p.terminate()
            assert p.wait(timeout=30 * SLOW) == 0
        finally:
            p.kill()


def test_error_in_a_configuration_through_a_pipe(tmp_path):
    """The place of an error is looked up in files only."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    p = subprocess.Popen([BIN / "nodelinkd", "validate", pipe], stderr=subprocess.PIPE, text=True)
    try:
        pipe.write_text("node-id = 1\ngrpc-address = nohost\n")
        assert "grpc-address" in p.communicate(timeout=10 * SLOW)[1]
        assert p.returncode == 2
    finally:
        p.kill()


def test_terminate_drains(stopped):
    """SIGTERM to a node: exit 0, its agents are elsewhere, and nobody sees a failed command."""
    owner = stopped.owner("a1")
    stopped.start("n3")
    stopped.wait_healthy()
    pid = stopped.node(owner)["pid"]
    command = "for i in $(seq 1 60); do echo $i; sleep 0.05; done"
    p = stopped.spawn("run", "a1", "--", command, bufsize=0)
    first = p.stdout.readline()
    os.kill(pid, signal.SIGTERM)
    out, err = p.communicate(timeout=60 * SLOW)
    assert (first + out).decode() == "".join(
        f"{i}\n" for i in range(1, 61)
    ) and p.returncode == 0, err
    wait_for("ended", lambda: not alive(pid))
    assert stopped.owner("a1") != owner


def test_notice_before_a_stop():
    """drain-notice: a balancer has the time to see it while whatever comes is served."""
    with adopted(), Cluster(agents=1) as c:
        node = c.owner("a1")
        config = pathlib.Path(config_of(c, node))
        plain = config.read_text()
        config.write_text(plain + "drain-notice = 10m\n")
        os.kill(c.node(node)["pid"], signal.SIGHUP)
        wait_for("read again", lambda: "configuration reloaded" in c.logs())
        api = Api(c, node)
        wait_for("ready", lambda: api.get("/readyz").status == 200)
        c.terminate(node)
        wait_for("not ready", lambda: api.get("/readyz").status == 503)
        with api.events("/v1/events?cursor=0-0") as events:
            assert next(iter(events))
        wait_for("a1 is elsewhere", lambda: c.owner("a1") != node)
        r = c.nl("run", "a1", "--addr", c.addr(node), "--", "echo served")
        assert (r.returncode, r.stdout) == (0, "served\n"), r.stderr
        assert api.get("/readyz").status == 503
        c.kill(node)
        config.write_text(plain + "drain-notice = 2s\n")
        c.start(node)
        c.wait_healthy()
        start = time.monotonic()
        c.terminate(node)
        assert c.exit_code(node) == 0 and time.monotonic() - start >= 2


@pytest.mark.parametrize("name", ["n1", "a1"])
def test_a_reload_during_the_start_does_not_end_the_process(tmp_path, name):
    """The pipe holds the process at the point where it reads its configuration."""
    pipe, log = tmp_path / "pipe", tmp_path / "log"
    os.mkfifo(pipe)
    with Cluster(nodes=1, agents=1) as c:
        c.kill(name)
        argv, text = [BIN / "nodelinkd"], config_of(c, "n1").read_text()
        if name == "a1":
            agent = c.agent(name)
            argv = [BIN / "nodelink-agent", c.agent_tls_flag, "--servers", c.addr("n1"),
                    "--state-dir", agent["dir"], "--token-file", agent["token_file"]]
            text = "agent-id = a1\n"
        with open(log, "w") as out:
            p = subprocess.Popen([*argv, "--config", pipe], stderr=out)
        try:
            with open(pipe, "w") as writer:
                p.send_signal(signal.SIGHUP)
                writer.write(text)
            wait_for("the reload is tried", lambda: "can't be reloaded" in log.read_text())
            c.wait_healthy()
            p.terminate()
            assert p.wait(timeout=30 * SLOW) == 0
        finally:
            p.kill()


def test_a_reload_does_not_wait_for_a_list_of_servers_in_a_pipe(tmp_path):
    servers = tmp_path / "servers"
    servers.touch()
    with Cluster(nodes=1, agents=1, agent_sets=[f"servers-file={servers}"]) as c:
        servers.unlink()
        os.mkfifo(servers)
        os.kill(c.agent("a1")["pid"], signal.SIGHUP)
        wait_for("the reload is refused", lambda: f"{servers}: can't be reloaded" in c.logs())
        assert c.nl("run", "a1", "--", "true").returncode == 0
