"""Unix users that exist only for the processes of a test. Needs root.

The processes run in a mount namespace with a read-only overlay on /etc. A bind mount on /etc/passwd
is not enough: it disappears when any program on the machine replaces that file, as useradd does,
and then `~` is the real home directory again.
"""

import os
import pathlib
import shlex
import subprocess

from harness import SLOW, Cluster


def wrapper(directory, passwd, group=None, home=None):
    """Returns a program that runs its arguments with this /etc/passwd, /etc/group and HOME."""
    etc, program = pathlib.Path(directory) / "etc", pathlib.Path(directory) / "private"
    etc.mkdir()
    etc.chmod(0o755)
    for name, text in (("passwd", passwd), ("group", group)):
        if text is not None:
            (etc / name).write_text(text)
            (etc / name).chmod(0o644)
    inside = f'mount -t overlay -o lowerdir={etc}:/etc etc /etc && exec "$@"'
    program.write_text(f'#!/bin/sh\nHOME={home or directory} '
                       f'exec unshare --mount sh -c {shlex.quote(inside)} sh "$@"\n')
    program.chmod(0o755)
    return program


class PrivateCluster(Cluster):
    """One node and its agents, started through a program from wrapper()."""

    def __init__(self, program, agents=1, **options):
        super().__init__(nodes=1, agents=agents, **options)
        self.program = program

    def local(self, *args, timeout=60):
        if args[0] not in ("up", "start"):
            return super().local(*args, timeout=timeout)
        command = [self.program, self.bin / "nodelink", "local", *args, "--dir", self.dir]
        return subprocess.run(
            command, env=self.env, capture_output=True, text=True, timeout=timeout * SLOW)


def powerless():
    """Returns a command prefix that makes file permissions apply to root too."""
    rights = "-dac_override,-dac_read_search"
    return ["setpriv", "--bounding-set", rights] if os.geteuid() == 0 else []
