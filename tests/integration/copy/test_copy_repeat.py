"""A copy of a directory that is retried or repeated writes to the target of its first try."""

import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from harness import BIN, Cluster
from http_client import Api

FILES = ["index", "sub/page"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=2) as made:
        yield made


@pytest.fixture(name="build")
def make_build(tmp_path: pathlib.Path) -> pathlib.Path:
    (tmp_path / "build/sub").mkdir(parents=True)
    for name in FILES:
        (tmp_path / "build" / name).write_bytes(b"x" * 600_000)
    return tmp_path / "build"


def files(root: pathlib.Path) -> list[str]:
    return sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())


def copy(cluster: Cluster, *args: Any, code: int = 0) -> str:
    result = cluster.nl("cp", *args)
    assert result.returncode == code, result.stderr
    return str(result.stderr)


def stream_of(source: pathlib.Path) -> bytes:
    return subprocess.run([BIN / "nodelink-agent", "send", "--", source], check=True,
                          capture_output=True, timeout=60).stdout


def cut_off(source: pathlib.Path, target: pathlib.Path) -> None:
    result = subprocess.run([BIN / "nodelink-agent", "receive", "--", target], check=False,
                            input=stream_of(source)[:700_000], capture_output=True, timeout=60)
    assert b"cut off" in result.stderr and len(files(target)) == 1


@pytest.mark.parametrize("source, target", [("", "a1:"), ("", "a1*:"), ("a1:", "")])
def test_an_interrupted_copy_is_completed(
        cluster: Cluster, build: pathlib.Path, source: str, target: str) -> None:
    app = build.parent / "app"
    cut_off(build, app)
    operands = [f"{source}{build}", f"{target}{app}"]
    assert "app/build" not in copy(cluster, "--strict", "--dry-run", *operands)
    copy(cluster, "--strict", *operands)
    assert files(app) == FILES
    (build / "index").write_text("new")
    assert "app/build" not in copy(cluster, "--strict", "--dry-run", *operands)
    copy(cluster, "--strict", *operands)
    assert files(app) == FILES and (app / "index").read_text() == "new"
    assert sorted(os.listdir(build.parent)) == ["app", "build"]
    copy(cluster, "--strict", operands[0], operands[1] + "/")
    assert files(app / "build") == FILES


@pytest.mark.parametrize("source, target", [("", "a1:"), ("a1:", "")])
def test_other_copies_go_into_an_unfinished_directory(
        cluster: Cluster, build: pathlib.Path, source: str, target: str) -> None:
    app, other = build.parent / "app", build.parent / "other"
    shutil.copytree(build, other)
    os.mkfifo(build / "pipe")
    copy(cluster, f"{source}{build}", f"{target}{app}", code=1)
    assert "[nested-copy]" in copy(cluster, f"{source}{other}", f"{target}{app}", code=1)
    copy(cluster, f"{source}{other}", f"{target}{app}/")
    copy(cluster, f"{source}{other}/index", f"{target}{app}")
    (build / "pipe").unlink()
    copy(cluster, f"{source}{build}", f"{target}{app}")
    assert files(app) == ["index", "other/index", "other/sub/page", "sub/page"]
    assert sorted(os.listdir(build.parent)) == ["app", "build", "other"]
    (build.parent / "current").symlink_to(app)
    for nested in (app, build.parent / "current"):
        assert "[nested-copy]" in copy(cluster, f"{source}{build}/sub", f"{target}{nested}", code=1)
    copy(cluster, "--no-warn", "nested-copy", f"{source}{build}/sub", f"{target}{app}")


def test_a_download_does_not_replace_that_of_another_host(
        cluster: Cluster, build: pathlib.Path) -> None:
    app = build.parent / "app"
    copy(cluster, f"a1:{build}", app)
    assert "[nested-copy]" in copy(cluster, f"a2:{build}", app, code=1)
    assert cluster.json("cp", f"a1:{build}", app)["unchanged"] == len(FILES)
    assert files(app) == FILES


def test_a_host_that_the_survey_skipped_refuses_to_nest(
        cluster: Cluster, build: pathlib.Path) -> None:
    app = build.parent / "www/build"
    app.mkdir(parents=True)
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        copy(cluster, build, f"a2*:{app}", code=1)
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    retry = cluster.nl("run", "--retry-failed", cluster.json("run", "list")[0]["id"])
    assert retry.returncode != 0 and "[nested-copy]" in retry.stderr + retry.stdout
    assert os.listdir(app) == []


def test_a_recreated_directory_is_an_ordinary_one(cluster: Cluster, build: pathlib.Path) -> None:
    app = build.parent / "app"
    cut_off(build, app)
    shutil.rmtree(app)
    app.mkdir()
    copy(cluster, build, f"a1:{app}")
    assert files(app) == [f"build/{name}" for name in FILES]


def test_a_retried_run_keeps_its_target(cluster: Cluster, build: pathlib.Path) -> None:
    app = build.parent / "app"
    os.mkfifo(build / "pipe")
    copy(cluster, build, f"a1*:{app}", code=1)
    (app / "index").unlink()
    cluster.nl("run", "--retry-failed", cluster.json("run", "list")[0]["id"])
    assert files(app) == FILES


def test_a_retry_recognizes_a_success_that_was_not_recorded(build: pathlib.Path) -> None:
    app, stream = build.parent / "app", stream_of(build)
    for _ in range(2):
        subprocess.run([BIN / "nodelink-agent", "receive", "--", app],
                       check=True, input=stream, capture_output=True, timeout=60)
        assert files(app) == FILES


def test_hosts_that_had_finished_keep_their_target(cluster: Cluster, build: pathlib.Path) -> None:
    app = build.parent / "app"
    copy(cluster, build, f"a1*:{app}")
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        result = cluster.nl("cp", "--strict", build, f"a1,a2:{app}")
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    assert "1 of 2 copied" in result.stderr and files(app) == FILES, result.stderr


@pytest.mark.parametrize("finished", [False, True])
def test_another_source_of_the_same_name_is_no_retry(
        cluster: Cluster, build: pathlib.Path, finished: bool) -> None:
    app, other = build.parent / "app", build.parent / "other/build"
    other.mkdir(parents=True)
    (other / "index").write_text("other")
    if not finished:
        os.mkfifo(build / "pipe")
    copy(cluster, build, f"a1*:{app}", code=0 if finished else 1)
    assert cluster.nl("agent", "pause", "a2").returncode == 0
    try:
        assert "[nested-copy]" in copy(cluster, other, f"a1,a2:{app}", code=2)
        cluster.nl("cp", "--no-warn", "nested-copy", other, f"a1,a2:{app}")
    finally:
        assert cluster.nl("agent", "resume", "a2").returncode == 0
    assert (app / "build/index").read_text() == "other"
    assert (app / "index").read_bytes() == (build / "index").read_bytes()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to give a host its own directory")
def test_a_target_that_only_some_hosts_have_is_refused(build: pathlib.Path) -> None:
    srv = build.parent / "srv"
    srv.mkdir()
    with Cluster(nodes=1, agents=2) as cluster:
        cluster.kill("a2")
        cluster.kill("a2", "--supervisor")
        subprocess.run(["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"',
                        srv, BIN / "nodelink", "local", "start", "a2", "--dir", cluster.dir],
                       env=cluster.env, check=True, timeout=60)
        assert cluster.nl("run", "a2", "--", "true").returncode == 0
        (srv / "app").mkdir()
        refusal = copy(cluster, build, f"a*:{srv}/app", code=2)
        assert "become the target on a2" in refusal and "existing target on a1" in refusal
        copy(cluster, build, f"a1:{srv}/own")
        copy(cluster, "--strict", build, f"a*:{srv}/own")
        assert files(srv / "own") == FILES
        copy(cluster, "--strict", build, f"a*:{srv}")
        copy(cluster, "--strict", f"{build}/.", f"a*:{srv}/app")
        assert cluster.nl("run", "a*", "--", "test", "-f", srv / "app/index").returncode == 0


@pytest.mark.parametrize("source, target", [("", "a1:"), ("", "a1*:"), ("a1:", "")])
@pytest.mark.parametrize("inner", [False, True])
def test_a_nested_copy_is_refused(
        cluster: Cluster, build: pathlib.Path, source: str, target: str, inner: bool) -> None:
    if inner:
        (build / "build").mkdir()
    www = build.parent / "www"
    (www / "build").mkdir(parents=True)
    operands = [f"{source}{build}", f"{target}{www}/build"]
    rsync_habit = [operand + "/" for operand in operands]
    assert "[nested-copy]" in copy(cluster, "--strict", *rsync_habit, code=2)
    assert "www/build/build" in copy(cluster, *operands, code=2)
    copy(cluster, "--strict", operands[0] + "/.", operands[1])
    copy(cluster, "--strict", operands[0], f"{target}{www}")
    copy(cluster, "--strict", f"{source}{build}/index", f"{target}{www}/index/")
    assert files(www / "build") == FILES
    copy(cluster, "--strict", "--no-warn", "nested-copy", *operands)
    assert files(www / "build/build") == FILES
    copy(cluster, *operands, code=2)
    copy(cluster, "--strict", operands[0], operands[1] + "/")


def test_the_http_api_refuses_a_nested_copy(cluster: Cluster, build: pathlib.Path) -> None:
    route = f"/v1/agents/a1/files?path={build.parent}/www/app&format=tree"
    (build.parent / "www").mkdir()
    api = Api(cluster, "n1")
    assert api.ask("PUT", route, stream_of(build)).status == 201
    (build / "index").write_text("new")
    assert api.ask("PUT", route, stream_of(build)).status == 201
    assert (build.parent / "www/app/index").read_text() == "new"
    build = build.rename(build.parent / "other")
    refusal = api.ask("PUT", route, stream_of(build))
    assert refusal.status == 400 and b"nested-copy" in refusal.body
    assert files(build.parent / "www/app") == FILES
    assert api.ask("PUT", route + "&no-warn=nested-copy", stream_of(build)).status == 201
    assert files(build.parent / "www/app/other") == FILES
