"""Lets a test control the address that a host name resolves to, for one program and its children.

The program runs in its own mount namespace with the test's /etc/hosts and /etc/resolv.conf. No DNS
query is sent, because those files contain the name and refer to no other source."""

import functools
import os
import subprocess

NAME = "node.test"
# The shell execs the program, so the test can kill it like any other process.
ENTER = ["unshare", "--mount", "--map-root-user", "sh", "-c",
         'mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf && shift 2 && '
         'exec "$@"', "sh"]


@functools.cache
def impossible():
    """Returns why this host cannot create the mount namespace, or an empty string if it can."""
    command = [*ENTER, "/etc/hosts", "/etc/resolv.conf", "true"]
    r = subprocess.run(command, capture_output=True, text=True, check=False)
    return r.stderr.strip()


class Name:
    def __init__(self, directory):
        self.hosts, self.resolver = directory / "hosts", directory / "resolv.conf"
        self.resolver.write_text("lookup file\n")
        self.lead_to("127.0.0.1")

    def command(self, *args):
        return [*ENTER, self.hosts, self.resolver, *args]

    def lead_to(self, address):
        """Points the name at `address`. Overwrites the hosts file in place, because the bind mount
        refers to this inode and the name must never be missing."""
        fd = os.open(self.hosts, os.O_WRONLY | os.O_CREAT, 0o644)
        os.pwrite(fd, f"{address} {NAME}\n".encode(), 0)
        os.close(fd)
