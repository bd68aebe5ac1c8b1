"""The CMake build as a packager runs it, and checks that must not pass by mistake."""

import json
import os
import re
import shutil
import subprocess
import sys

import pytest
from disk_faults import needs_mount
from harness import BIN, ROOT, Cluster


def run(*command, code=0, **options):
    r = subprocess.run(command, text=True, capture_output=True, **options)
    assert r.returncode == code, r.stdout[-3000:] + r.stderr[-3000:]
    return " ".join((r.stdout + r.stderr).split())


@pytest.mark.parametrize("tool", ["flake8", "mypy"])
def test_lint_fails_without_a_tool(tmp_path, tool):
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.modules['{tool}'] = None\n")
    output = run(ROOT / "scripts/lint", code=1, env=dict(os.environ, PYTHONPATH=str(tmp_path)))
    assert f"{tool} is missing" in output and "lint: ok" not in output


def with_programs(folder, programs):
    """An environment in which shell scripts replace the named programs."""
    for name, script in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)
    return dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}")


def copy_source(source):
    shutil.copytree(ROOT, source, symlinks=True, ignore=lambda folder, _: (
        ["build", ".deps", ".git"] if str(folder) == str(ROOT) else []))


def test_lint_reports_a_broken_tool(tmp_path):
    lint = [ROOT / "scripts/lint", tmp_path]
    env = with_programs(tmp_path, {"clang-tidy-22": "true"})
    assert "clang-tidy is missing or does not start" in run(*lint, code=1, env=env)
    with_programs(tmp_path, {"clang-tidy-22": '[ "$1" = --version ] || kill -9 $$; echo 22.1.8'})
    assert "compile_commands.json is missing" in run(*lint, code=1, env=env)
    for units in [], [{"file": "/another/checkout/common/base/log.c"}]:
        (tmp_path / "compile_commands.json").write_text(json.dumps(units))
        assert "is not a build of" in run(*lint, code=1, env=env)
    units = [{"file": f"{ROOT}/common/base/log.c"}]
    (tmp_path / "compile_commands.json").write_text(json.dumps(units))
    assert "a.c: failed with status -9" in run(*lint, "--c", "a.c", code=1, env=env)


def test_another_clang_format_is_skipped_and_does_not_pass(tmp_path):
    env = with_programs(tmp_path, {"clang-format": "echo clang-format version 19.1.7"})
    assert "not checked" in run(ROOT / "scripts/format", "--check", code=77, env=env)
    assert "name the files" in run(ROOT / "scripts/format", code=77, env=env)
    with_programs(tmp_path, {"clang-format": "true"})
    assert "does not report" in run(ROOT / "scripts/format", "--check", code=1, env=env)
    with_programs(tmp_path, {"clang-format": '[ "$1" = --version ] || kill -9 $$; echo version 14'})
    assert "failed with status 137" in run(ROOT / "scripts/format", "--check", code=1, env=env)


def test_format_covers_the_source_and_skips_build_directories(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    script = tmp_path / "scripts/format"
    env = with_programs(tmp_path, {"clang-format": 'echo version 14 "$@"'})
    assert "found no C files" in run(script, "--check", code=1, env=env)
    for name in ("server/store/a.c", "server/build/b.h", "build/c.c", "jepsen/store/d.c",
                 "build-clang/CMakeCache.txt", "build-clang/gen/e.c"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    assert run(script, env=env) == "version 14 -i server/build/b.h server/store/a.c"


def test_a_fuzzer_that_does_not_start_is_not_a_finding(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "tests/fuzz").mkdir(parents=True)
    (tmp_path / "tests/fuzz/fuzz_control.c").touch()
    assert "failed without a finding" in run(tmp_path / "scripts/fuzz", "--one", "control", code=1)


@pytest.mark.parametrize("command, message", [
    ("fuzz 1 control contrl", "unknown target 'contrl'"),
    ("fuzz --one contrl", "unknown target 'contrl'"),
    ("fuzz 10m control", "'10m' is not a number of seconds"),
    ("fuzz 0 control", "'0' is not a number of seconds above 0"),
    ("format README.md", "'README.md' is not a C file"),
    ("format --chek", "'--chek' is not a C file or an option"),
    ("check-promises", "required: BUILD_DIR"),
    ("check-promises /nonexistent", "/nonexistent is not a build directory"),
    ("check-style --compile-commands /nonexistent", "/nonexistent is missing"),
    ("lint --shalow", "unrecognized arguments: --shalow"),
    ("lint --c", "expected at least one argument"),
    ("tiers.py --ful", "unknown argument '--ful'"),
    ("tiers.py --shard 3/2", "'3/2' is not I/N"),
    ("tiers.py --rest --full", "--rest cannot be combined"),
    ("test-parts asan", "unknown part 'asan'"),
    ("tiers.py -R failover backup", "unknown argument 'backup'"),
])
def test_a_misspelled_argument_is_refused(tmp_path, command, message):
    # The copy has nothing to build, so a script that accepts the argument starts no real tests.
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts",
                    ignore=shutil.ignore_patterns("build", "bootstrap"))
    shutil.copy(ROOT / ".clang-tidy", tmp_path)
    (tmp_path / "tests/fuzz").mkdir(parents=True)
    for name in "junit.py", "lists.py", "allowed-skips.txt", "tiers.txt":
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")
    (tmp_path / "tests/fuzz/fuzz_control.c").touch()
    script, *arguments = command.split()
    shell = "bash" if script in ("fuzz", "format") else sys.executable
    assert message in run(shell, tmp_path / "scripts" / script, *arguments, code=2)


def test_ctest_options_are_accepted_and_lint_is_reported_as_left_out(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "tests").mkdir()
    for name in "junit.py", "lists.py", "allowed-skips.txt", "tiers.txt":
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")
    with_programs(tmp_path / "scripts", {"build": "mkdir -p build/$1"})
    (tmp_path / "build/release").mkdir(parents=True)
    (tmp_path / "build/release/CTestTestfile.cmake").write_text(
        "add_test(one /bin/true)\nset_tests_properties(one PROPERTIES LABELS ci)\n")
    output = run(sys.executable, tmp_path / "scripts/tiers.py", "--full", "-R", "one", "-j2", "-V",
                 "--repeat", "until-fail:2", "--no-tests=ignore")
    assert "Lint did not run" in output and output.endswith("1 passed, 0 failed, 0 skipped")


def test_windows_and_macos_can_check_out_every_file():
    """Git for Windows refuses the whole checkout if one name is reserved."""
    if not (ROOT / ".git").exists():
        pytest.skip("the source is not a git checkout")
    listed = subprocess.check_output(["git", "ls-files", "-sz"], cwd=ROOT, text=True)
    modes = {entry.split("\t")[1]: entry.split()[0] for entry in listed.split("\0") if entry}
    reserved = re.compile(r'(?i)[<>:"\\|?*]|[. ](/|$)|(^|/)(aux|con|nul|prn|com\d|lpt\d)([./]|$)')
    assert [name for name, mode in modes.items() if reserved.search(name) or mode == "120000"] == []
    assert len({name.lower() for name in modes}) == len(modes)
    assert run("git", "check-attr", "text", "scripts/package", cwd=ROOT).endswith("text: unset")


def test_the_image_writer_refuses_an_instruction_that_it_would_ignore(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    for line in "RUN true", "COPY README.md /", "ENV A=$B", "CMD nodelink":
        (tmp_path / "Dockerfile").write_text(f"{(ROOT / 'Dockerfile').read_text()}{line}\n")
        assert f"Dockerfile: {line}: " in run(
            tmp_path / "scripts/write-images", "stage", "1", "amd64", tmp_path / "images", code=1)


def test_a_changed_patch_rebuilds_libraft(tmp_path):
    source, calls = tmp_path / "source dir", tmp_path / "calls"
    copy_source(source)
    (source / ".deps").symlink_to(ROOT / ".deps")
    with_programs(source / "scripts", {"build-raft": f"echo >>'{calls}'"})
    run("cmake", "-G", "Ninja", "-B", "build", "-DBUILD_TESTING=OFF", cwd=source)

    def calls_after_a_build():
        run("cmake", "--build", "build", "--target", "gen/nodelink/version.h", cwd=source)
        return calls.read_text().count("\n")

    patch = source / "scripts/raft/99-new.patch"
    assert calls_after_a_build() == 1
    patch.write_text("new")
    assert calls_after_a_build() == 2
    patch.write_text("changed")
    assert calls_after_a_build() == 3
    patch.unlink()
    assert calls_after_a_build() == 4


def test_the_build_script_configures_again_only_when_needed(tmp_path):
    def configures(**variables):
        (tmp_path / "configured").unlink(missing_ok=True)
        run(tmp_path / "scripts/build", env={**os.environ, "NL_WERROR": "OFF", **variables})
        return (tmp_path / "configured").exists()

    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    with_programs(tmp_path / "scripts", {"bootstrap": ""})
    shutil.copy(ROOT / "CMakePresets.json", tmp_path)
    (tmp_path / "CMakeLists.txt").write_text(
        'cmake_minimum_required(VERSION 4.4)\n'
        'project(p NONE)\noption(NL_WERROR "")\nfile(TOUCH ${PROJECT_SOURCE_DIR}/configured)\n')
    assert configures() and not configures()
    (tmp_path / ".deps/raft-unpatched").mkdir(parents=True)
    (tmp_path / ".deps/raft-unpatched/stamp").touch()
    assert configures()
    (tmp_path / "build/release/CMakeCache.txt").unlink()
    assert configures() and configures(NL_WERROR="ON")


def test_an_old_compiler_is_refused(tmp_path):
    """The compiler reports the previous version of GCC or Clang."""
    script = '"$@" -w -D__GNUC__=15'
    if "clang" in os.environ.get("CC", ""):
        script = '"$@" -w -D__clang_major__=21'
    with_programs(tmp_path, {"old-cc": f"exec {os.environ.get('CC', 'cc')} {script}"})
    output = run("cmake", "-S", ROOT, "-B", tmp_path / "build", code=1,
                 env=dict(os.environ, CC=str(tmp_path / "old-cc")))
    assert "needs GCC 16 or Clang 22" in " ".join(output.split())


def test_options_keep_the_hardening(tmp_path):
    for option, fortified in [("-DNL_SANITIZE=OFF", True), ("-DCMAKE_BUILD_TYPE=None", False)]:
        run("cmake", "-S", ROOT, "-B", tmp_path, "-G", "Ninja", "-DBUILD_TESTING=OFF", option)
        assert "-z,relro,-z,now" in (tmp_path / "build.ninja").read_text()
        for unit in json.loads((tmp_path / "compile_commands.json").read_text()):
            assert "-fstack-protector-strong" in unit["command"], unit
            assert ("-D_FORTIFY_SOURCE=2" in unit["command"]) == fortified, unit
            is_gcc = "clang" not in os.environ.get("CC", "")
            assert ("-fzero-init-padding-bits=all" in unit["command"]) == is_gcc, unit


def test_packages_are_built_with_full_debug_information(tmp_path):
    run("cmake", "--preset", "package", "-B", tmp_path, cwd=ROOT)
    for unit in json.loads((tmp_path / "compile_commands.json").read_text()):
        assert [word for word in unit["command"].split() if word[:2] in ("-g", "-O")] == [
            "-O2", "-g"], unit


def test_units_escape_the_prefix(tmp_path):
    build, prefix = tmp_path / "build", tmp_path / "a b%h"
    run("cmake", "-S", ROOT, "-B", build, "-DBUILD_TESTING=OFF")
    shutil.copy(BIN / "nodelinkd", build / "bin")
    run("cmake", "--install", build, "--prefix", prefix, "--component", "nodelinkd")
    unit = (prefix / "lib/systemd/system/nodelinkd.service").read_text()
    assert f"\nExecStart={tmp_path}/a\\x20b%%h/bin/nodelinkd --config " in unit


def test_a_distribution_chooses_flags_and_the_program_directory(tmp_path):
    build = tmp_path / "build"
    for bindir, expected in [("sbin", "/usr/sbin"), ("/opt/b", "/opt/b")]:
        run("cmake", "-S", ROOT, "-B", build, "-G", "Ninja", "-DBUILD_TESTING=OFF",
            "-DCMAKE_C_FLAGS=-fstack-protector-all", "-DCMAKE_C_FLAGS_RELEASE=-Os",
            f"-DCMAKE_INSTALL_BINDIR={bindir}")
        for program in BIN.glob("nodelink*"):
            shutil.copy(program, build / "bin")
        run("cmake", "--install", build, "--prefix", "/usr",
            env=dict(os.environ, DESTDIR=str(tmp_path)))
        for name in "nodelinkd", "nodelink-agent":
            unit = (tmp_path / f"usr/lib/systemd/system/{name}.service").read_text()
            assert f"\nExecStart={expected}/{name} --config " in unit
            assert os.path.exists(f"{tmp_path}{expected}/{name}")
    assert (tmp_path / "usr/share/doc/nodelink/guides/images/web-ui.png").exists()
    for unit in json.loads((build / "compile_commands.json").read_text()):
        words = unit["command"].split()
        assert "-Os" in words and "-fstack-protector-strong" not in words, unit
        assert "-fstack-protector-all" in words and "-D_FORTIFY_SOURCE=2" in words, unit


def test_an_untested_grpc_is_refused(tmp_path):
    (tmp_path / "grpc.pc").write_text("Name: gRPC\nDescription:\nVersion: 50.0.0\nLibs: -lgrpc\n")
    env = dict(os.environ, PKG_CONFIG_PATH=str(tmp_path))
    configure = ["cmake", "-S", ROOT, "-B", tmp_path / "build", "-DBUILD_TESTING=OFF"]
    assert "Found gRPC core 50.0.0" in run(*configure, code=1, env=env)
    run(*configure, "-DNL_UNTESTED_GRPC=ON", env=env)
    missing = run(*configure, f"-DNL_GRPC_PREFIX={tmp_path}", code=1)
    assert "its lib directory has no gRPC" in " ".join(missing.split())


def npm_archives() -> dict[str, str]:
    files = {"NL_XTERM_ARCHIVE": "xterm-xterm-*", "NL_XTERM_UNICODE_ARCHIVE": "xterm-addon-*",
             "NL_ESBUILD_ARCHIVE": "esbuild-linux-*"}
    return {name: os.environ.get(name) or str(max((ROOT / ".deps").glob(pattern)))
            for name, pattern in files.items()}


def test_npm_packages_are_verified_and_have_notices(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    fetch, notices = tmp_path / "scripts/fetch-npm", [tmp_path / "scripts/notices", "--web"]
    archives = npm_archives()
    env = with_programs(tmp_path, {"npm": "exit 1"}) | dict.fromkeys(archives, "")
    assert "or set NL_XTERM_ARCHIVE to a copy" in run(fetch, code=1, env=env)
    for name in archives:
        assert "SHA-256" in run(fetch, code=1, env=env | archives | {name: __file__})
    with_programs(tmp_path, {"npm": "echo changed >xterm-xterm-6.0.0.tgz"})
    assert "SHA-256" in run(fetch, code=1, env=env)
    assert "xterm.js is missing" in run(*notices, code=1)
    run(fetch, env=env | archives)
    assert run(fetch, env=env) == ""
    text = run(*notices)
    assert "@xterm/xterm 6.0.0" in text and text.count("Permission is hereby granted") == 2


@pytest.mark.timeout(3000)
@needs_mount
def test_offline_build_installs_working_programs(tmp_path):
    source, prefix = tmp_path / "source", tmp_path / "prefix"
    copy_source(source)
    archive = os.environ.get("NL_RAFT_ARCHIVE") or next((ROOT / ".deps").glob("raft_*.tar.gz"))

    def cmake(*args, code=0):
        return run("unshare", "--net", "cmake", *args, cwd=source, code=code)

    assert "SHA-256" in cmake("-B", "build", "-DNL_RAFT_ARCHIVE=README.md", code=1)
    cmake("-B", "build", f"-DNL_RAFT_ARCHIVE={archive}", "-DBUILD_TESTING=OFF",
          "-DCMAKE_BUILD_TYPE=RelWithDebInfo", "-DNL_SHARED_DEPS=ON",
          *(f"-D{name}={path}" for name, path in npm_archives().items()))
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
