"""Input that would be lost or empty is refused, and exit code 0 means whole output."""

import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from harness import BIN, SLOW, Cluster, wait_for


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1, agent_sets=["spool-keep=1s", "docker-socket=/dev/null/x"]) as c:
        yield c


def shell(cluster: Cluster, line: str, folder: pathlib.Path) -> subprocess.CompletedProcess[str]:
    """Runs the line as a CI job does, with an idle pipe as its input."""
    script = f"PATH={BIN}:$PATH; mkfifo idle; exec <>idle; {line}; exit $?"
    return subprocess.run(["bash", "-c", script], cwd=folder, env=cluster.env, text=True,
                          capture_output=True, timeout=60 * SLOW)


@pytest.mark.parametrize("line, code, warns", [
    ("echo row | nodelink run a1 -- wc -l", 2, True),
    ("mkfifo slow; nodelink run a1 -- wc -l <>slow", 2, True),
    ("echo row | nodelink run a1 --no-warn ignored-input -- wc -l", 0, False),
    ("nodelink run a1 -- wc -l", 0, True),
    ("nodelink run a1 --strict -- uname", 0, False),
    ("printf 'a1\\na1\\n' | while read h; do nodelink run $h -- wc -l || exit; done", 0, True),
])
def test_only_input_for_this_command_is_refused(
        cluster: Cluster, tmp_path: pathlib.Path, line: str, code: int, warns: bool) -> None:
    done = shell(cluster, line, tmp_path)
    assert (done.returncode, "[ignored-input]" in done.stderr) == (code, warns), done


def test_a_slow_producer_that_fails_empties_no_file(
        cluster: Cluster, tmp_path: pathlib.Path) -> None:
    (tmp_path / "backup").write_text("good")
    command = f"'echo saving; cat >{tmp_path}/backup'"
    done = shell(cluster, f"sleep 2 | nodelink run -i a1 -- {command}", tmp_path)
    assert done.returncode == 2 and "[empty-input]" in done.stderr, done
    assert (tmp_path / "backup").read_text() == "good"


@pytest.mark.parametrize("line, message", [
    (": | nodelink run -it a1 -- \"cat >$PWD/f\"", "[empty-input]"),
    ("nodelink run -i -n a1 -- true", "remove one of the two"),
    ("nodelink run a1 --retry-unknown -- true", "needs --retry-failed"),
    ("echo 'groups: [{name: g, selection: \"a1,role=db\"}]' | "
     "nodelink apply -f - --no-warn wide-selector", "add wide-selector to its list no_warn"),
])
def test_no_flag_is_ignored(
        cluster: Cluster, tmp_path: pathlib.Path, line: str, message: str) -> None:
    done = shell(cluster, line, tmp_path)
    assert done.returncode == 2 and message in done.stderr, done


def test_a_producer_may_wait_for_a_prompt(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    command = [BIN / "nodelink", "run", "-i", "a1", "--", f"echo ready; cat >{tmp_path}/answer"]
    with subprocess.Popen(command, env=cluster.env, text=True, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as client:
        assert client.stdout and client.stdout.readline() == "ready\n"
        client.communicate("yes", timeout=60 * SLOW)
    assert client.returncode == 0 and (tmp_path / "answer").read_text() == "yes"


def test_expired_output_is_a_failure(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    run = cluster.submit("a1", "seq 200000", options=["--batch", "1"])
    task = f"{run}-1"
    wait_for("the expiry", lambda: "are gone" in cluster.nl("logs", task).stderr)
    (tmp_path / "a1@stderr@partial").touch()
    for args in (["logs", task], ["logs", "-f", task], ["logs", run], ["run", "follow", run],
                 ["run", "follow", run, "--output-dir", str(tmp_path)]):
        done = cluster.nl(*args)
        assert done.returncode == 1 and "is incomplete" in done.stderr, (args, done.stderr)
    assert [path.name for path in tmp_path.iterdir()] == ["a1@partial"]
    done = cluster.nl("logs", task, "--tail", "1")
    assert (done.returncode, done.stdout, done.stderr) == (0, "200000\n", "")


def test_long_json_output_is_whole_in_a_file(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    done = cluster.nl("run", "a1", "-o", "json", "--", "seq 200000")
    assert done.returncode == 1 and "too long for -o json" in done.stderr
    done = cluster.nl("run", "a1", "-o", "json", "--output-dir", tmp_path, "--", "seq 200000")
    assert done.returncode == 0 and (tmp_path / "a1").read_text().endswith("\n200000\n")


def test_a_detached_container_needs_an_engine(cluster: Cluster) -> None:
    done = cluster.nl("docker", "run", "a1", "busybox", "-d")
    assert (done.returncode, done.stdout) == (1, "") and "Docker" in done.stderr, done
