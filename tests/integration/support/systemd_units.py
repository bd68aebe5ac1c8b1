"""Installs the programs and their systemd units on a test machine."""

import os
import subprocess

from harness import BIN

PREFIX = "/opt/x"


def install(tree):
    env = {**os.environ, "DESTDIR": str(tree)}
    command = ["cmake", "--install", BIN.parent, "--prefix", PREFIX]
    r = subprocess.run(command, env=env, capture_output=True, text=True)
    assert r.returncode == 0, r.stderr


def write(tree, name, text, mode=0o644):
    path = tree / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(mode)
    path.write_text(text)
