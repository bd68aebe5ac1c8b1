"""A real HTTP proxy that allows one port."""

import socket
import subprocess

from harness import SLOW, wait_for
from ports import free_ports

PASSWORD = "correct-horse"
PROXY_HOST = "127.0.0.9"  # no node's certificate names it


class Proxy:
    def __init__(self, directory, allowed_port):
        self.port, self.process = free_ports(1), None
        self.url = f"http://alice@{PROXY_HOST}:{self.port}"
        self.conf, self.log = directory / "tinyproxy.conf", directory / "tinyproxy.log"
        self.password = directory / "password"
        self.password.touch(0o600)
        self.password.write_text(PASSWORD + "\n")
        self.start(allowed_port)

    def start(self, allowed_port, password=PASSWORD, denied_hosts=()):
        denied = self.conf.with_name("denied")
        denied.write_text("".join(f"^{host}$\n" for host in denied_hosts))
        self.conf.write_text(
            f"Listen {PROXY_HOST}\nPort {self.port}\nConnectPort {allowed_port}\n"
            f'MaxClients 100\nTimeout 600\nLogLevel Connect\nFilter "{denied}"\n'
            + (f"BasicAuth alice {password}\n" if password else "")
        )
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(["tinyproxy", "-d", "-c", self.conf], stdout=log)
        wait_for("the proxy", self.listens)

    def listens(self):
        with socket.socket() as probe:
            return probe.connect_ex((PROXY_HOST, self.port)) == 0

    def stop(self):
        self.process.kill()
        self.process.wait(30 * SLOW)

    def flags(self):
        return ["--proxy", self.url, "--proxy-password-file", self.password]
