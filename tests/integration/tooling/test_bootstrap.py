"""scripts/bootstrap chooses its packages by /etc/os-release. apt-get only records its arguments."""

import shutil

import pytest

from harness import ROOT
from machine import Machine, impossible
from systemd_units import write

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

STUBS = {
    "stubs/apt-get": 'echo "$*" >>/tmp/apt; case "$*" in *install*) exit "${APT_CODE:-0}";; '
                     '*"Codename: trixie Origin"*) echo http://mirror.invalid/;; esac',
    "stubs/cmake": 'echo "cmake version $CMAKE"',
    "stubs/dpkg-query": "echo installed patch",
    "source/scripts/build-raft": "echo libraft is built",
    "source/scripts/fetch-npm": "echo npm packages are fetched",
}


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    tree = tmp_path_factory.mktemp("machine")
    tree.chmod(0o755)
    (tree / "units").mkdir()
    for name, script in STUBS.items():
        write(tree, name, f"#!/bin/sh\n{script}\n", 0o755)
    shutil.copy(ROOT / "scripts/bootstrap", tree / "source/scripts")
    with Machine(tree, []) as made:
        yield made


def bootstrap(machine, system, version, *groups, apt_code=0, cmake="4.4.0"):
    """Returns the finished process, and the words that apt-get received."""
    machine.run("sh", "-ec", f"printf 'ID={system}\\nVERSION_ID=\"{version}\"\\n' >/etc/os-release;"
                             ": >/tmp/apt")
    env = {"PATH": "/stubs:/usr/sbin:/usr/bin", "APT_CODE": str(apt_code), "CMAKE": cmake}
    done = machine.run("/source/scripts/bootstrap", *groups, env=env, check=False)
    return done, set(machine.path("/tmp/apt").read_text().split())


def test_ubuntu_gets_the_build_dependencies(machine):
    on_debian, for_debian = bootstrap(machine, "debian", "12")
    on_ubuntu, for_ubuntu = bootstrap(machine, "ubuntu", "24.04")
    assert (on_debian.returncode, on_ubuntu.returncode) == (0, 0), on_ubuntu.stderr
    assert "libgrpc-dev" in for_ubuntu and "patch" not in for_ubuntu
    assert for_ubuntu == for_debian - {"debian-archive-keyring"} | {"curl"}
    assert "untested" in on_ubuntu.stdout and "untested" not in on_debian.stdout
    assert "libraft is built" in on_ubuntu.stdout


def test_npm_is_installed_only_if_it_is_missing(machine):
    machine.run("ln", "-s", "/bin/true", "/stubs/npm")
    assert "npm" not in bootstrap(machine, "debian", "12")[1]
    machine.run("rm", "-f", "/stubs/npm", "/usr/bin/npm")
    done, installed = bootstrap(machine, "debian", "12")
    assert "npm" in installed and "npm packages are fetched" in done.stdout


def test_ubuntu_gets_only_a_list_of_the_test_tools(machine):
    done, installed = bootstrap(machine, "ubuntu", "24.04", "build", "test")
    assert done.returncode == 0 and "libgrpc-dev" in installed
    assert "haproxy" in done.stdout and "haproxy" not in installed


def test_a_failure_on_ubuntu_names_universe(machine):
    done, _ = bootstrap(machine, "ubuntu", "24.04", apt_code=100)
    assert done.returncode == 1 and "universe" in done.stderr


@pytest.mark.parametrize("cmake, code", [("", 1), ("3.25.1", 1), ("4.3.9", 1), ("4.10.0", 0)])
def test_an_old_cmake_is_reported_before_anything_is_installed(machine, cmake, code):
    done, installed = bootstrap(machine, "debian", "12", cmake=cmake)
    assert done.returncode == code
    assert ("needs CMake 4.4" in done.stderr) == (not installed) == bool(code)


def test_the_toolchain_comes_from_debian_13(machine):
    done, installed = bootstrap(machine, "debian", "12", "toolchain", cmake="")
    assert done.returncode == 1 and "needs Debian 13" in done.stderr and not installed
    source = machine.path("/etc/apt/sources.list.d/trixie-backports.list")
    assert "clang-22" in bootstrap(machine, "debian", "13", "toolchain")[1] and not source.exists()
    assert "cmake/trixie-backports" in bootstrap(machine, "debian", "13", "toolchain", cmake="")[1]
    assert source.read_text().endswith("] http://mirror.invalid/ trixie-backports main\n")


def test_another_release_gets_nothing(machine):
    done, installed = bootstrap(machine, "ubuntu", "22.04")
    assert "ubuntu-22.04 is untested" in done.stdout and not installed
