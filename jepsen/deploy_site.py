"""The service of `jepsen/deployments`: HAProxy, its visitor, the applications, and the programs
that the jobs run. It follows "Deploy behind a load balancer" in docs/guides/jobs.md."""

import collections
import contextlib
import http.client
import http.server
import pathlib
import socket
import subprocess
import threading
import typing

import manual
from deploy_guide import HAPROXY, PAGE, WEB, Application, localize
from harness import ROOT, SLOW, wait_for
from ports import free_ports

FIRST_VERSION = "v0"
REQUEST_EVERY_S = 0.02
# The file COMMAND-HOST.fail makes a command fail on that host. COMMAND-HOST.hold makes it wait
# before its end, so that a cancellation arrives at a known point. With COMMAND-HOST.cure,
# `configure` and `restart` repair a broken application; otherwise they leave it as it was.
#
# HOST.down makes requests and the check `healthy` fail. The weaker check `running` fails only with
# HOST.crashed, which a failed or interrupted command leaves behind.
PRELUDE = """#!/bin/sh
cd "$(dirname "$0")"
host=$NODELINK_AGENT_ID
note() { echo "$@" >>journal; }
fail() { note failed $1 $host; exit 1; }
hold() { while [ -e $1.hold ]; do : >held; sleep 0.1; done; }
stop() { for f in $host.down $host.crashed; do [ -e $f ] || made="$made $f"; : >$f; done; }
start() { rm -f $made; [ ! -e $1-$host.cure ] || rm -f $host.down $host.crashed; }
"""
PROGRAMS = {
    # VERSION.gate delays a release, so that the operator can first note the end of the last one.
    "migrate": """while [ -e $1.gate ]; do : >$1.arrived; sleep 0.05; done
                  note migrate $host $1
                  hold migrate-$host
                  [ ! -e migrate-$host.fail ] || fail migrate
                  note migrated $host $1""",
    # With verify-HOST.fail, the command succeeds but the application does not start.
    "deploy": """note deploy $host $1
                 stop
                 sleep 0.1
                 hold deploy-$host
                 [ ! -e deploy-$host.fail ] || fail deploy
                 echo $1 >$host.version
                 rm $host.crashed
                 [ -e verify-$host.fail ] || rm $host.down
                 note deployed $host $1""",
    "healthy": """hold verify-$host
                  [ ! -e $host.down ] || fail verify
                  note verified $host""",
    "configure": """note configure $host
                    stop
                    sleep 0.05
                    hold configure-$host
                    [ ! -e configure-$host.fail ] || fail configure
                    start configure""",
    "running": """[ ! -e $host.crashed ] || fail probe
                  note probed $host""",
    "restart": """note restart $host
                  stop
                  sleep 0.05
                  start restart""",
    "lb": """note "$@"
             state=$1; shift
             for host; do [ ! -e $state-$host.fail ] || fail $state; done
             ./haproxy-lb $state "$@" || exit
             for host; do hold $state-$host; done
             [ $state = drain ] || note readied "$@" """,
}


class Server(http.server.ThreadingHTTPServer):
    def __init__(self, folder: pathlib.Path, host: str) -> None:
        super().__init__(("127.0.0.1", 0), Application)
        self.folder, self.host = folder, host
        (folder / f"{host}.version").write_text(FIRST_VERSION)


class Site:
    def __init__(self, folder: pathlib.Path) -> None:
        self.folder, self.port = folder, free_ports(1)
        self.requests: collections.Counter[str] = collections.Counter()
        self.closed = threading.Event()
        folder.mkdir()
        scripts = {name: f"{PRELUDE}{body}\n" for name, body in PROGRAMS.items()}
        hook = manual.blocks((ROOT / PAGE).read_text(), "python")[0]
        for name, text in {**scripts, "haproxy-lb": localize(hook, folder)}.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)

    def note(self, *words: object) -> None:
        with open(self.folder / "journal", "a") as journal:
            journal.write(" ".join(map(str, words)) + "\n")

    def journal(self) -> list[str]:
        return (self.folder / "journal").read_text().splitlines()

    def out_of_service(self) -> list[str]:
        with socket.socket(socket.AF_UNIX) as api:
            api.connect(str(self.folder / "admin.sock"))
            api.sendall(b"show stat\n")
            rows = [line.split(",") for line in api.makefile().read().strip().splitlines()]
        status = rows[0].index("status")
        return [row[1] for row in rows if row[1] in WEB and row[status] != "no check"]

    def get(self) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30 * SLOW)
        with contextlib.closing(connection):
            try:
                connection.request("GET", "/")
                reply = connection.getresponse()
                reply.read()
                return str(reply.status)
            except (OSError, http.client.HTTPException) as error:
                return repr(error)

    def visit(self) -> None:
        while not self.closed.wait(REQUEST_EVERY_S):
            self.requests[self.get()] += 1

    @contextlib.contextmanager
    def running(self) -> typing.Iterator[None]:
        config = HAPROXY.format(folder=self.folder, port=self.port)
        with contextlib.ExitStack() as stack:
            for host in WEB:
                server = stack.enter_context(Server(self.folder, host))
                threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
                stack.callback(server.shutdown)
                config += f"    server {host} 127.0.0.1:{server.server_port}\n"
            (self.folder / "haproxy.cfg").write_text(config)
            # HAProxy prints each change of a server's state before it answers the hook.
            journal = stack.enter_context(open(self.folder / "journal", "a"))
            proxy = subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg"],
                                     cwd=self.folder, stderr=journal)
            stack.callback(proxy.wait)
            stack.callback(proxy.kill)
            wait_for("HAProxy", lambda: self.get() == "200")
            visitor = threading.Thread(target=self.visit, daemon=True)
            visitor.start()
            stack.callback(visitor.join)
            stack.callback(self.closed.set)
            yield
