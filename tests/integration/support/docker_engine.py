"""A Docker engine for tests: its own containerd, socket and data; an image made of busybox."""

import http.client
import io
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.parse

from harness import SLOW, wait_for

API = "/v1.41"
IMAGE = "nl/busybox:t1"
TOOLS = (
    "sh cat cut dd echo env false head id kill ls printf pwd seq sha256sum sleep stty tail test "
    "touch true tr wc"
)


def missing():
    """Why no engine can be started here, or None."""
    if os.geteuid() != 0:
        return "a Docker engine needs root"
    for program in ("dockerd", "containerd", "runc", "busybox"):
        if not shutil.which(program, path=os.environ["PATH"] + ":/usr/sbin:/sbin"):
            return f"{program} is not installed (scripts/bootstrap installs it)"
    return None


def busybox():
    """A root file system as a tar archive: busybox and links to it."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name in ("bin", "tmp"):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777
            tar.addfile(entry)
        tar.add(shutil.which("busybox"), "bin/busybox")
        for name in TOOLS.split():
            entry = tarfile.TarInfo(f"bin/{name}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
    return data.getvalue()


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path, timeout=20):
        super().__init__("docker", timeout=timeout)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self.path))


class Engine:
    def __init__(self, *flags):
        self.flags = flags
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="nl-docker-"))
        self.socket = self.dir / "docker.sock"
        self.containerd = self.dockerd = None

    def __enter__(self):
        try:
            self.start_containerd()
            self.start()
            self.import_image()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    # ---- processes

    def _popen(self, name, *args, before=(), **options):
        log = open(self.dir / f"{name}.log", "ab")
        path = os.environ["PATH"] + ":/usr/sbin:/sbin"
        program = shutil.which(name, path=path)
        return subprocess.Popen(
            [*before, program, *map(str, args)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            # GOGC: the engine's many short-lived helpers then end before their first collection.
            env=dict(os.environ, PATH=path, CONTAINERS_CONF=str(self.dir / "containers.conf"),
                     GOGC="800"),
            **options,
        )

    def start_containerd(self):
        d = self.dir
        config = d / "containerd.toml"
        config.write_text('version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n')
        sock = d / "containerd.sock"
        self.containerd = self._popen(
            "containerd", "--config", config, "--address", sock, "--root", d / "ctrd", "--state",
            d / "ctrd-run",
        )  # fmt: skip
        wait_for("containerd", sock.exists, 20)

    def start(self):
        d = self.dir
        # The pid file of a killed one names a pid that may be another's by now.
        (d / "dockerd.pid").unlink(missing_ok=True)
        self.dockerd = self._popen(
            "dockerd", "-H", self.host(), "--containerd", d / "containerd.sock",
            "--data-root", d / "data", "--exec-root", d / "run", "-p", d / "dockerd.pid",
            "--storage-driver=overlay2", "--iptables=false", "--ip6tables=false",
            "--ip-forward=false", "--ip-masq=false", "--bridge=none", *self.flags, **self.options(),
        )  # fmt: skip
        wait_for("the Docker engine", self.answers, 30)

    def host(self):
        return f"unix://{self.socket}"

    def options(self):
        return {}

    def answers(self):
        assert self.dockerd.poll() is None, (self.dir / "dockerd.log").read_text()[-3000:]
        try:
            return self.ask("GET", "/_ping")[0] == 200
        except OSError:
            return False

    def kill(self):
        self.dockerd.send_signal(signal.SIGKILL)
        self.dockerd.wait()

    def stop(self):
        """Deletes the containers and ends the engine. The images remain for the next start."""
        if self.dockerd and self.dockerd.poll() is None:
            for c in self.containers():
                self.ask("DELETE", f"{API}/containers/{c['Id']}?force=1&v=1")
            self.dockerd.terminate()
            try:
                self.dockerd.wait(timeout=20 * SLOW)
            except subprocess.TimeoutExpired:
                self.kill()
        if self.containerd:
            self.containerd.terminate()
            self.containerd.wait()

    def close(self):
        self.stop()
        for mount in reversed(pathlib.Path("/proc/mounts").read_text().splitlines()):
            where = mount.split()[1]
            if where.startswith(str(self.dir)):
                subprocess.run(["umount", "-l", where], check=False)
        shutil.rmtree(self.dir, ignore_errors=True)

    # ---- the engine's API, as an independent client

    def ask(self, method, path, body=None, kind="application/json", timeout=20):
        connection = UnixConnection(self.socket, timeout)
        try:
            data = json.dumps(body) if isinstance(body, (dict, list)) else body
            connection.request(method, path, body=data, headers={"Content-Type": kind})
            answer = connection.getresponse()
            return answer.status, answer.read()
        finally:
            connection.close()

    def import_image(self):
        repo, tag = IMAGE.split(":")
        path = f"{API}/images/create?fromSrc=-&repo={repo}&tag={tag}"
        status, answer = self.ask("POST", path, busybox(), "application/x-tar")
        assert status == 200 and b"sha256:" in answer, answer
        status, answer = self.ask("POST", f"{API}/images/{IMAGE}/tag?repo=busybox&tag=latest")
        assert status == 201, answer

    def containers(self, task=None):
        label = {"label": [f"nodelink.task={task}"]} if task else {}
        query = urllib.parse.quote(json.dumps(label))
        status, answer = self.ask("GET", f"{API}/containers/json?all=1&filters={query}")
        assert status == 200, answer
        return json.loads(answer)

    def running(self, task):
        return [c for c in self.containers(task) if c["State"] == "running"]

    def inspect(self, container):
        status, answer = self.ask("GET", f"{API}/containers/{container}/json")
        assert status == 200, answer
        return json.loads(answer)

    def events(self, container):
        query = urllib.parse.quote(json.dumps({"container": [container]}))
        status, answer = self.ask("GET", f"{API}/events?since=1&until={time.time():.0f}"
                                         f"&filters={query}")
        assert status == 200, answer
        return [json.loads(line)["Action"] for line in answer.splitlines()]

    def remove(self, container):
        status, answer = self.ask("DELETE", f"{API}/containers/{container}?force=1&v=1")
        assert status in (204, 404), answer

    def wait_gone(self, task):
        wait_for(f"no container of {task}", lambda: not self.containers(task), 20)


class HeldEngine(Engine):
    """Its socket outlives it, as one that systemd holds: who asks meanwhile waits."""

    held = None
    AS_SYSTEMD = (
        "import os, sys; os.dup2(int(sys.argv[1]), 3);"
        "os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS='1');"
        "os.execv(sys.argv[2], sys.argv[2:])"
    )

    def host(self):
        return "fd://"

    def options(self):
        if self.held is None:
            self.held = socket.socket(socket.AF_UNIX)
            self.held.bind(str(self.socket))
            self.held.listen(64)
        fd = self.held.fileno()
        return {"before": [sys.executable, "-c", self.AS_SYSTEMD, str(fd)], "pass_fds": [fd]}

    def close(self):
        super().close()
        if self.held:
            self.held.close()


class Podman(Engine):
    """Podman's service, which speaks the engine's API."""

    def start_containerd(self):
        pass

    def start(self):
        d = self.dir
        # Its own defaults are more than tests may have here.
        limits = 'default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]'
        (d / "containers.conf").write_text(f"[containers]\n{limits}\n")
        self.dockerd = self._popen(
            "podman", "--root", d / "data", "--runroot", d / "run", "--tmpdir", d / "tmp",
            "--cgroup-manager=cgroupfs", "--events-backend=file", "system", "service", "--time=0",
            f"unix://{self.socket}",
        )  # fmt: skip
        wait_for("Podman", self.answers, 30)

    def import_image(self):
        repo, tag = IMAGE.split(":")
        path = f"{API}/images/create?fromSrc=-&repo={repo}"
        status, answer = self.ask("POST", path, busybox(), "application/x-tar")
        assert status == 200, answer
        status, answer = self.ask("POST", f"{API}/images/{repo}:latest/tag?repo={repo}&tag={tag}")
        assert status == 201, answer
