"""The benchmark refuses to start Nomad outside its own loopback-only network namespace. These tests
use a program name that does not exist, so they never start Nomad."""

import os
import pathlib
import socket
import subprocess
import sys

import pytest

from harness import ROOT

sys.path.append(str(ROOT / "tests/bench"))

import nomad


def test_refused_in_the_callers_namespace(tmp_path: pathlib.Path) -> None:
    with pytest.raises(nomad.NotIsolated, match="that this script created"):
        nomad.Nomad(str(tmp_path / "absent"), tmp_path)


def test_refused_beside_another_interface(tmp_path: pathlib.Path) -> None:
    environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
    add_bridge = ["ip", "link", "add", "extra", "type", "bridge"]
    if subprocess.run(["unshare", "--net", *add_bridge], env=environment).returncode != 0:
        pytest.skip("network namespaces with a bridge cannot be created here")
    before = socket.if_nameindex()
    with nomad.private_network():
        subprocess.run(add_bridge, env=environment, check=True)
        with pytest.raises(nomad.NotIsolated, match="other interfaces: .*extra"):
            nomad.Nomad(str(tmp_path / "absent"), tmp_path)
    assert socket.if_nameindex() == before
