"""The container images of scripts/package, deploy/compose and its guide, on a real engine."""

import contextlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import compose_guide
import manual
from compose_project import AGENTS, COMPOSE, NODES, IsolatedEngine, Project, assert_both_agents_work
from docker_engine import API, missing
from harness import BIN, ROOT, contents_below, wait_for
from static_programs import link, output

PROBLEM = missing() or ("" if COMPOSE else "docker-compose is missing; run scripts/bootstrap test")
pytestmark = pytest.mark.skipif(bool(PROBLEM), reason=PROBLEM)


def package(directory: Path) -> Path:
    """Uses the objects of the tested build, so nothing is compiled again."""
    link()
    return Path(output(ROOT / "scripts/package", "--format", "image", "--build", BIN.parent,
                       "--dir", directory, env={**os.environ, "COMPRESSION": "gzip"}).strip())


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return package(tmp_path_factory.mktemp("packages"))


@pytest.fixture(scope="module")
def engine() -> Iterator[IsolatedEngine]:
    with IsolatedEngine() as started:
        yield started


@contextlib.contextmanager
def new_project(engine: IsolatedEngine, archive: Path, home: Path) -> Iterator[Project]:
    project = Project(engine, home)
    (home / "build").mkdir()
    (home / "build/packages").symlink_to(archive.parent)
    if engine.ask("GET", f"{API}/images/nodelink/json")[0] != 200:
        project.run("docker", "load", "-i", archive)
    try:
        yield project
    finally:
        if project.volumes():
            print(project.logs())
            project.compose("down", "-v", "-t", "0")


@pytest.fixture
def project(engine: IsolatedEngine, archive: Path, tmp_path: Path) -> Iterator[Project]:
    with new_project(engine, archive, tmp_path) as made:
        yield made


def start_waiting_command(project: Project, agent: str, name: str) -> str:
    """Starts a command that runs until /tmp/NAME.go exists, and returns its task ID."""
    script = (f"echo before; echo started >>/tmp/{name};"
              f"until [ -e /tmp/{name}.go ]; do sleep 0.1; done; echo after")
    task = project.nodelink("run", agent, "--detach", "--", script).strip()
    wait_for("the command's start",
             lambda: project.execute(agent, "cat", f"/tmp/{name}", check=False).stdout)
    return task


def finished(project: Project, task: str) -> dict:
    wait_for("the task's end", lambda: project.read("task", "show", task)["finished_ms"])
    return project.read("task", "show", task)


def test_guide(project: Project) -> None:
    """Starts with the guide's section about prebuilt images. test_dockerfile.py builds instead."""
    compose_guide.follow(project, start="docker load")


class TestRunningCluster:
    @pytest.fixture(scope="class")
    def started(self, engine: IsolatedEngine, archive: Path,
                tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
        """Starts from what an interrupted start leaves: each step lacks its last file. One node
        then starts long after the others have a quorum, and one agent long after the other."""
        with new_project(engine, archive, tmp_path_factory.mktemp("checkout")) as project:
            project.compose("run", "--rm", "-T", "setup-n1")
            volumes = project.volumes()
            shutil.rmtree(volumes["admin"] / ".config")
            (volumes["web"] / "tls").rename(volumes["web"] / "new")
            (volumes["n1-config"] / "nodelinkd.conf").unlink()
            (volumes["admin"] / "n1.used").unlink()
            project.compose("up", "-d", "n1", "n2")
            project.compose("up", "-d", "--no-deps", "join-tokens")
            wait_for("a token without n3",
                     lambda: (project.volumes()["a2-config"] / "join.token").exists(), 60)
            project.compose("up", "-d", "admin", "a1")
            wait_for("a1 is healthy", lambda: project.passes_health_check("a1"), 60)
            project.compose("up", "-d", "--no-deps", "samples")
            wait_for("the samples' start", lambda: project.docker("logs", "samples"))
            assert project.read("schedule", "list") == [], "it could be due before a2 has joined"
            project.compose("up", "-d")
            yield project

    @pytest.fixture
    def project(self, started: Project) -> Project:
        started.wait_until_ready()
        return started

    def test_up_completes_an_interrupted_start(self, project: Project) -> None:
        assert_both_agents_work(project)
        project.wait_for_health("healthy", *NODES, *AGENTS)

    def test_the_samples_work_and_are_created_once(self, project: Project) -> None:
        # This fails while the schedule is running because it was due.
        run = wait_for("a run", lambda: project.execute(
            "admin", "nodelink", "schedule", "run-now", "disk-space", check=False).stdout.strip())
        assert project.nodelink("run", "follow", run).count("Filesystem") == 2
        project.nodelink("job", "run", "deploy", "version=2", "--strict")
        assert project.execute("a2", "cat", "/tmp/deployed").stdout == "version 2\n"
        project.nodelink("job", "set", "deploy", "--on", "a1", "--", "echo", "edited")
        project.nodelink("schedule", "remove", "disk-space")
        assert "nodelink ui --print" in project.compose("run", "--rm", "-T", "--no-deps", "samples")
        assert "edited" in project.nodelink("job", "show", "deploy")
        assert project.read("schedule", "list") == []

    def test_nodes_are_unprivileged_and_published_on_loopback(self, project: Project) -> None:
        for node in NODES:
            status = Path(f"/proc/{project.inspect(node)['State']['Pid']}/status").read_text()
            for line in (r"Name:\tnodelinkd", r"Uid:(\t10001)+", r"NSpid:.*\t1", r"CapBnd:\t0+"):
                assert re.search(f"(?m)^{line}$", status), status
        listening = {line.split()[3] for line in project.run("ss", "-Hltn").stdout.splitlines()}
        assert listening == {f"127.0.0.1:{port}" for port in NODES.values()}

    def test_each_container_has_only_its_own_secrets(self, project: Project) -> None:
        volumes = project.volumes()
        readers = {"admin/demo/ca.key": {"admin"}, "admin/demo/admin.token": {"admin"},
                   "web/tls/web.key": {*NODES}, "n1-config/cluster.secret": {"admin", *NODES},
                   "n1-config/node.key": {"admin", "n1"}, "a1-config/agent.token": {"a1"},
                   "a2-config/agent.key": {"a2"}}
        visible = {service: [data for mount in project.inspect(service)["Mounts"] if mount["Source"]
                             for data in contents_below(mount["Source"]).values()]
                   for service in ("admin", *NODES, *AGENTS)}
        public = project.logs() + json.dumps([project.inspect(s) for s in project.containers()])
        for name, expected in readers.items():
            volume, path = name.split("/", 1)
            file = volumes[volume] / path
            secret = max(file.read_bytes().split(), key=len)
            assert file.stat().st_mode & 0o077 == 0 and secret.decode() not in public, name
            assert {service for service, files in visible.items()
                    if any(secret in data for data in files)} == expected, name
        assert "nlj_" not in public
        assert [file for a in AGENTS for file in volumes[f"{a}-config"].glob("join*")] == []

    def test_orphans_are_reaped(self, project: Project) -> None:
        """Process 1 adopts this process, because it is no descendant of the supervisor."""
        pid = project.execute("a1", "sh", "-c", "sleep 3600 >/dev/null 2>&1 & echo $!").stdout
        status = f"/proc/{int(pid)}/status"
        assert "PPid:\t1\n" in project.execute("a1", "cat", status).stdout
        project.execute("a1", "kill", pid.strip())
        wait_for("no zombie", lambda: project.execute("a1", "cat", status, check=False).returncode)

    def test_a_command_survives_its_node(self, project: Project) -> None:
        task = start_waiting_command(project, "a1", "survivor")
        node = wait_for("the agent's node", lambda: project.read("agent", "list")[0]["node"])
        project.docker("kill", node)
        project.execute("a1", "touch", "/tmp/survivor.go")
        assert finished(project, task)["state"] == "completed"
        assert project.nodelink("task", "logs", task) == "before\nafter\n"
        assert project.execute("a1", "cat", "/tmp/survivor").stdout == "started\n"
        project.docker("start", node)

    def test_health_checks_fail_without_a_cluster(self, project: Project) -> None:
        project.docker("stop", "n2", "n3")
        wait_for("n1 is not ready", lambda: not project.passes_health_check("n1"))
        assert project.inspect("n1")["State"]["Running"]
        project.docker("stop", "n1")
        assert [project.inspect(node)["State"]["ExitCode"] for node in NODES] == [0, 0, 0]
        wait_for("a1 is not healthy", lambda: not project.passes_health_check("a1"))
        assert project.inspect("a1")["State"]["Running"]
        project.docker("start", *NODES)

    def test_new_containers_keep_data_and_agents(self, project: Project) -> None:
        def identities() -> list:
            agents = [(a["id"], a["created_ms"]) for a in project.read("agent", "list")]
            return agents + sorted(t["id"] for t in project.read("agent", "join-token", "list"))

        project.nodelink("schedule", "add", "leap", "a1", "--cron", "0 4 29 2 *",
                         "--timezone", "Europe/Berlin", "--", "true")
        done = project.nodelink("run", "a1", "--detach", "--", "seq 50000").strip()
        finished(project, done)
        stopped, killed = (start_waiting_command(project, agent, "long") for agent in AGENTS)
        before, old = identities(), set(project.containers().values())
        project.docker("kill", "a2")
        project.compose("down")
        project.use_subnet("10.202.0.0/24")
        project.compose("up", "-d")

        assert not old & set(project.containers().values())
        assert_both_agents_work(project)
        for service in (*NODES, *AGENTS):
            (network,) = project.inspect(service)["NetworkSettings"]["Networks"].values()
            assert network["IPAddress"].startswith("10.202.")
        assert identities() == before
        assert "Europe/Berlin" in project.nodelink("schedule", "show", "leap")
        assert project.nodelink("task", "logs", done) == output("seq", "50000")
        assert finished(project, stopped)["reason"].startswith("the host shut down")
        assert finished(project, killed)["state"] == "failed"
        for agent in AGENTS:  # neither command has started again
            project.execute(agent, "test", "!", "-e", "/tmp/long")

    def test_a_node_without_data_must_rejoin(self, project: Project) -> None:
        project.docker("stop", "n1")
        shutil.rmtree(project.volumes()["n1-data"] / "nodelinkd")
        project.compose("up", "-d", "n1")
        wait_for("the node's advice", lambda: "nodelinkd rejoin" in project.docker("logs", "n1"))
        project.docker("stop", "n1")
        project.shell(manual.read("compose", "rejoin"))
        project.compose("up", "-d", "n1")
        wait_for("three voters", lambda: "HEALTHY  quorum 3/3" in project.execute(
            "admin", "nodelink", "status", check=False).stdout, 60)

    def test_a_node_without_volumes_must_be_replaced(self, project: Project) -> None:
        project.compose("down")
        project.run("docker", "volume", "rm", "nodelink_n1-config", "nodelink_n1-data")
        assert project.run(COMPOSE, "up", "-d", check=False).returncode != 0
        project.compose("up", "-d", "n2", "n3", "admin")
        project.nodelink("status", "--wait", "quorum", "--timeout", "5m")
        project.execute("admin", "sh", "-ec",
                        manual.read("compose", "node replace") + "\nrm n1.used")
        project.compose("up", "-d")
        wait_for("three voters", lambda: "HEALTHY  quorum 3/3" in project.execute(
            "admin", "nodelink", "status", check=False).stdout, 60)

    def test_join_does_not_kill_its_own_container(self, project: Project) -> None:
        """This case is the last one, because it renames an agent."""
        project.read("agent", "token", "revoke", "a1")
        token = project.volumes()["a1-config"] / "new.token"
        token.touch(0o600)
        token.write_text(project.read("agent", "join-token")["token"])
        join = ["nodelink-agent", "join", "n1,n2,n3", "--token-file", "/etc/nodelink/new.token",
                "--wait", "5m"]
        done = project.execute("a1", *join, check=False)
        assert done.returncode == 1 and "Stop the container" in done.stderr, done
        project.docker("stop", "a1")
        project.compose("run", "--rm", "-T", "--no-deps", "a1", *join)
        project.docker("start", "a1")
        project.wait_until_ready()


def test_lost_volumes_do_not_create_another_cluster(project: Project) -> None:
    project.compose("run", "--rm", "-T", "setup-n1")
    project.compose("down")
    for service, volumes in (("setup-n1", ["n1-config", "n1-data"]), ("init", ["admin"])):
        project.run("docker", "volume", "rm", *(f"nodelink_{name}" for name in volumes))
        done = project.run(COMPOSE, "run", "--rm", "-T", "--no-deps", service, check=False)
        assert done.returncode == 1 and "down -v" in done.stdout + done.stderr, done


def test_a_starting_node_stops_as_process_1(project: Project) -> None:
    """The node waits for its configuration here, so it has no event loop yet."""
    container = project.run("docker", "run", "-di", "--network=none", "nodelinkd",
                            "--config", "/dev/stdin").stdout.strip()
    try:
        process = Path(f"/proc/{project.engine.inspect(container)['State']['Pid']}")

        def is_reading() -> bool:
            with contextlib.suppress(FileNotFoundError):
                return ((process / "comm").read_text() == "nodelinkd\n"
                        and (process / "fd/3").samefile(process / "fd/0"))
            return False

        wait_for("the node has opened its configuration", is_reading)
        project.run("docker", "stop", "-t", "3600", container)
        assert project.engine.inspect(container)["State"]["ExitCode"] == 143
    finally:
        project.engine.remove(container)


@pytest.mark.parametrize("service", ["init", "setup-n2", "n1", "join-tokens", "a1"])
def test_first_start_killed_at_each_step(project: Project, service: str) -> None:
    def has_started() -> bool:
        # The engine lists a new container before it can be inspected.
        return any(container["Labels"].get("com.docker.compose.service") == service
                   and container["State"] != "created" for container in project.engine.containers())

    with subprocess.Popen([*project.engine.enter, str(COMPOSE), "up", "-d"], cwd=project.dir,
                          env=project.env) as up:
        try:
            wait_for(service, has_started, 60, every=0.005)
        finally:
            up.kill()
    project.run("docker", "kill", *project.containers().values(), check=False)
    # The engine may still be creating a container for the killed Compose.
    wait_for("up", lambda: project.run(COMPOSE, "up", "-d", check=False).returncode == 0, 60)
    assert_both_agents_work(project)


def test_openssl_and_gnutls_keep_their_own_code_in_the_node() -> None:
    link()
    symbols = output("nm", BIN.parent / "static/nodelinkd").split()
    assert {"sha256_block_data_order", "nl_gnutls_sha256_block_data_order"} <= set(symbols)


def test_the_archive_is_reproducible(archive: Path, tmp_path: Path) -> None:
    assert subprocess.run(["cmp", archive, package(tmp_path)]).returncode == 0
