"""The CMake build as a packager runs it, and a lint run that lacks a tool."""

import json
import os
import shutil
import subprocess

import pytest
from harness import ROOT, Cluster
from test_guards import needs_mount


def run(*command, code=0, **options):
    r = subprocess.run(command, text=True, capture_output=True, **options)
    assert r.returncode == code, r.stdout[-3000:] + r.stderr[-3000:]
    return " ".join((r.stdout + r.stderr).split())


@pytest.mark.parametrize("tool", ["flake8", "mypy"])
def test_lint_fails_without_a_tool(tmp_path, tool):
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.modules['{tool}'] = None\n")
    output = run(ROOT / "scripts/lint", code=1, env=dict(os.environ, PYTHONPATH=str(tmp_path)))
    assert f"{tool} is missing" in output and "lint: ok" not in output


@pytest.mark.slow
def test_an_untested_grpc_is_refused(tmp_path):
    (tmp_path / "grpc.pc").write_text("Name: gRPC\nDescription:\nVersion: 50.0.0\nLibs: -lgrpc\n")
    env = dict(os.environ, PKG_CONFIG_PATH=str(tmp_path))
    configure = ["cmake", "-S", ROOT, "-B", tmp_path / "build", "-DBUILD_TESTING=OFF"]
    assert "Found gRPC core 50.0.0" in run(*configure, code=1, env=env)
    run(*configure, "-DNL_UNTESTED_GRPC=ON", env=env)


@pytest.mark.slow
@pytest.mark.timeout(3000)
@needs_mount
def test_offline_build_installs_working_programs(tmp_path):
    source, prefix = tmp_path / "source", tmp_path / "prefix"
    shutil.copytree(ROOT, source, symlinks=True, ignore=lambda folder, _: (
        ["build", ".deps", ".git"] if str(folder) == str(ROOT) else []))
    archive = os.environ.get("NL_RAFT_ARCHIVE") or next((ROOT / ".deps").glob("raft_*.tar.gz"))

    def cmake(*args, code=0):
        return run("unshare", "--net", "cmake", *args, cwd=source, code=code)

    assert "SHA-256" in cmake("-B", "build", "-DNL_RAFT_ARCHIVE=README.md", code=1)
    cmake("-B", "build", f"-DNL_RAFT_ARCHIVE={archive}", "-DBUILD_TESTING=OFF",
          "-DCMAKE_BUILD_TYPE=RelWithDebInfo", "-DNL_SHARED_DEPS=ON")
    for unit in json.loads((source / "build/compile_commands.json").read_text()):
        command = unit["command"]
        assert not unit["file"].startswith(f"{source}/tests/"), unit
        assert command.rfind("-UNDEBUG") > command.rfind("-DNDEBUG"), command
        assert "-fstack-protector-strong" in command and "-D_FORTIFY_SOURCE=2" in command, command
    cmake("--build", "build", "-j", str(os.cpu_count()))
    cmake("--install", "build", "--prefix", prefix)
    shutil.rmtree(source)
    assert "libgrpc.so" in run("ldd", prefix / "bin/nodelink-agent")
    cluster = Cluster(nodes=1, agents=1)
    cluster.bin = prefix / "bin"
    with cluster:
        assert os.readlink(f"/proc/{cluster.node('n1')['pid']}/exe") == f"{cluster.bin}/nodelinkd"
        assert cluster.nl("run", "a1", "--", "echo installed").stdout == "installed\n"
