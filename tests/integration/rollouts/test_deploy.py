"""The deployment of docs/guides/jobs.md, behind a real HAProxy."""

import contextlib
import http.client
import http.server
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import manual
from deploy_guide import HAPROXY, PAGE, WEB, Application, localize
from harness import ROOT, SLOW, Cluster, wait_for
from ports import free_ports

# The application is down from the start of a deployment until a health check has failed once.
PROGRAMS = {
    "migrate": """echo migrate $NODELINK_AGENT_ID $1 >>journal
                  until [ -e migrated ]; do sleep 0.1; done""",
    "deploy": """touch $NODELINK_AGENT_ID.down
                 echo deploy $NODELINK_AGENT_ID $1 >>journal
                 until [ -e $NODELINK_AGENT_ID.go ]; do sleep 0.1; done
                 echo $1 >$NODELINK_AGENT_ID.version""",
    "healthy": "! rm $NODELINK_AGENT_ID.down",
}


class Site:
    """HAProxy, the application of each web host, and the answers that their visitors got."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.port = folder, free_ports(1)
        self.answers: list[str] = []
        self.closed = threading.Event()

    def get(self, path: str = "/") -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=120 * SLOW)
        with contextlib.closing(connection):
            try:
                connection.request("GET", path)
                reply = connection.getresponse()
                return reply.read().decode().strip() if reply.status == 200 else "failed"
            except (OSError, http.client.HTTPException) as error:
                return f"failed: {error!r}"

    def visit(self) -> None:
        while not self.closed.is_set():
            self.answers.append(self.get())
            time.sleep(0.02)

    def serving(self) -> set[str]:
        """The distinct answers to the visitor's next requests."""
        start = len(self.answers) + 1
        wait_for("more requests", lambda: len(self.answers) >= start + 3 * len(WEB))
        return set(self.answers[start:])

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        config = HAPROXY.format(folder=self.folder, port=self.port)
        with contextlib.ExitStack() as stack:
            for host in WEB:
                (self.folder / f"{host}.version").write_text("old")
                server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Application)
                server.folder, server.host = self.folder, host
                stack.enter_context(server)
                threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
                stack.callback(server.shutdown)
                config += f"    server {host} 127.0.0.1:{server.server_port}\n"
            (self.folder / "haproxy.cfg").write_text(config)
            proxy = subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg"],
                                     cwd=self.folder)
            stack.callback(proxy.wait)
            stack.callback(proxy.kill)
            stack.callback(self.closed.set)
            wait_for("HAProxy", lambda: self.get().endswith("old"))
            yield


def install_programs(folder: Path) -> None:
    scripts = {name: f"#!/bin/sh\ncd {folder}\n{body}\n" for name, body in PROGRAMS.items()}
    scripts["haproxy-lb"] = localize(manual.blocks((ROOT / PAGE).read_text(), "python")[0], folder)
    scripts["lb"] = f'#!/bin/sh\necho "$@" >>{folder}/journal\nexec {folder}/haproxy-lb "$@"\n'
    for name, text in scripts.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    (folder / "journal").touch()


def test_a_release_survives_its_client_and_the_leader() -> None:
    with Cluster(nodes=3, agents=5) as c:
        folder = c.dir / "site"  # short enough for the path of a socket
        folder.mkdir()
        install_programs(folder)
        site = Site(folder)
        with site.running():
            (folder / "a1.down").touch()
            assert "failed" in [site.get() for _ in WEB], "the test cannot see a missing drain"
            (folder / "a1.down").unlink()
            release(c, site)


def release(c: Cluster, site: Site) -> None:
    folder = site.folder

    def journal() -> list[str]:
        return (folder / "journal").read_text().splitlines()

    def reach(*lines: str) -> None:
        wait_for(f"{lines} in the journal", lambda: set(lines) <= set(journal()), 60)

    setup, start = (localize(block, folder) for block in
                    manual.shell_blocks(PAGE, "Deploy behind a load balancer")[:2])
    assert c.nl("agent", "label", ",".join(WEB), "role=web").returncode == 0
    done = subprocess.run(["sh", "-ec", setup], env=c.env, capture_output=True, text=True,
                          stdin=subprocess.DEVNULL, timeout=60 * SLOW)
    assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
    dana = {"NODELINK_TOKEN": done.stdout.split()[-1]}
    for other in (["run", "a5", "--", "true"], ["job", "run", "deploy", "version=1"]):
        assert c.nl(*other, env=dana).returncode != 0

    # The first batch must wait for this request before it stops the application.
    wait_for("the turn of a1", lambda: site.get().startswith("a4"))
    slow = threading.Thread(target=lambda: site.answers.append(site.get("/slow")), daemon=True)
    slow.start()
    wait_for("the slow request", (folder / "slow").exists)
    threading.Thread(target=site.visit, daemon=True).start()

    with subprocess.Popen(["sh", "-c", f"exec {start}"], env=c.env | dana,
                          stdin=subprocess.DEVNULL) as client:
        try:
            migration = wait_for("the migration", journal)[0]
        finally:
            client.kill()
    run = c.json("run", "list", env=dana)[0]["id"]
    for step in ("migrate", "deploy"):
        assert "lock web" in c.nl("job", "run", step, "version=1").stderr
    (folder / "migrated").touch()
    reach("drain a1 a2")
    wait_for("the drain", lambda: site.serving() == {"a3 old", "a4 old"})
    assert (folder / "slow").read_text() == "a1" and journal()[-1] == "drain a1 a2"
    (folder / "finish").touch()
    reach("deploy a1 1.4.2", "deploy a2 1.4.2")
    c.kill(c.leader())
    for host in ("a1", "a2"):
        (folder / f"{host}.go").touch()
    reach("deploy a3 1.4.2", "deploy a4 1.4.2")
    assert site.serving() == {"a1 1.4.2", "a2 1.4.2"}
    for host in ("a3", "a4"):
        (folder / f"{host}.go").touch()

    followed = c.nl("run", "follow", run, env=dana)
    assert followed.returncode == 0, followed.stderr
    assert site.serving() == {f"{host} 1.4.2" for host in WEB}
    slow.join()
    assert not [answer for answer in site.answers if answer.startswith("failed")]
    assert migration in [f"migrate {host} 1.4.2" for host in WEB]
    lines = journal()
    assert [lines[0], lines[1], *sorted(lines[2:4]), *lines[4:6], *sorted(lines[6:8]),
            *lines[8:]] == [
        migration,
        "drain a1 a2", "deploy a1 1.4.2", "deploy a2 1.4.2", "ready a1 a2",
        "drain a3 a4", "deploy a3 1.4.2", "deploy a4 1.4.2", "ready a3 a4",
    ]
    shown = c.json("run", "show", run, env=dana)
    assert (shown["state"], shown["submitted_by"], shown["job"]) == ("completed", "dana", "release")
